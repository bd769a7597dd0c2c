//! Programs may build the released types field by field, and match all their variants. A new field or variant would
//! break such a program, and this file would no longer compile. Never add one to these lists.

use std::assert_matches;

use synod::*;

macro_rules! fields {
    ($($type:ty: $($field:ident),+;)+) => {$(
        const _: fn($type) = |value| {
            type Released = $type;
            let Released { $($field: _),+ } = value;
        };
    )+};
}

macro_rules! variants {
    ($($type:ty: $($variant:ident $({ $($field:ident),+ })?),+;)+) => {$(
        const _: fn($type) = |value| {
            type Released = $type;
            match value {
                $(Released::$variant { .. } => {
                    $(let _ = matches!(value, Released::$variant { $($field: _),+ });)?
                })+
            }
        };
    )+};
}

fields! {
    AcceptorStatus: promised, votes, trimmed;
    Backup<'static>: config, leader, within;
    Ballot: round, leader;
    ClientId: lease_start, number;
    ClusterConfig: id, cluster, machine, members, quorums, timing, limits, datagram, begins;
    Conditions: without, losses, recordings;
    ConfigError: line, what;
    Counters: received, queued, dropped, handled, abandoned, malformed, foreign, incomplete, rejected, sent, unsent;
    Counts: received, queued, dropped, handled, abandoned, malformed, foreign, incomplete, rejected, sent, unsent;
    Done: instance, position, answer;
    Ended: end, state;
    Endpoint: member, part, party, address;
    Finding: about, state, words;
    Health: verdict, findings;
    LeaderStatus: stance, primary, ballot, current, first_unchosen, applied, beyond, gaps, sessions, snapshot,
        trimmed;
    Limits: rounds, instances, window, waiting, client_window, lease, reply_bytes, snapshot, page, run, pages, resend,
        missed, patience, backoff;
    MemberConfig: name, data, leader, acceptor, bind;
    Recovered: storage, entries, segments, torn, foreign;
    RequestId: client, sequence;
    RunningRole: kind, recovered, running;
    Status: role, counts, network, journal, waits_for;
    Timing: election, heartbeat, handover, propose, resend, retry, give_up, idle, snapshot;
    check::Applied<'static, ()>: before, command, answer, after;
    check::CheckReport: bounds, states, elapsed, properties;
    check::Checked: name, verdict;
    check::ReplayedRun: steps, reached;
    check::Violation: step, property, words;
    lab::Chaos: rounds, seed, leaders, acceptors, clients, snapshot, data;
    lab::Exchange: client, command, asked, answered, id, told;
    lab::Failover: median, max, count;
    lab::Report: rounds, kills, pauses, cuts, mistakes, acknowledged, unknown, lost, applied_twice, linearizable,
        histories_equal, failover_ms, seed, problem, folder, exchanges;
    lab::Verdict: acknowledged, unknown, lost, applied_twice, done_after_all, wrong_answers, histories_equal,
        out_of_order, doubt;
    types::ClusterIdentity: id, name, machine, lease, reply_bytes, quorums, members, begins;
    types::Command: id, acknowledged, payload;
    types::JournalStats: bytes, used, entries, syncs, late_segments, last_sync_us, last_sync_ms_ago;
    types::Network: datagram, together, buffer_wanted, buffer, dropped;
    types::Page: asked, first, entries, first_unchosen;
}

variants! {
    Answer: Reply, TooLong, Panicked, NotKept;
    BackupError: Status, NoPrimary, Silence, Exists, File { path, source }, Snapshot, Wire;
    ClientError: Network, Wire, Full { requests, bytes }, Unnamed, Ended;
    Decree: Noop, Command;
    End<()>: Stopped, Source, Turn, Panicked, Thread;
    Found: Up, Stranger, Silence;
    HealthState: Healthy, Degraded, Down, Inconsistent;
    KvCommand: Get { key }, Put { key, value }, Delete { key }, CompareAndSet { key, expected, value }, List { prefix,
        after, limit };
    KvReply: Value, Replaced, Differs, NoCommand, Keys { keys, more };
    Machine: Kv, Ledger;
    MemberError: Unknown, Resolve { address, source }, Bind { address, source }, Loopback { address, ip }, Folder {
        path, source }, InUse { path }, Journal { path, source }, Peers { path, source }, Snapshot { path, source },
        Members, Random, Thread;
    Outcome: Done, Rejected, Unknown;
    Quorums: Majority, Sizes { phase1, phase2 }, Sets { phase1, phase2 };
    Rejected: TooLarge, HistoryFull, Unreachable, NoPrimary, NoRoom;
    RoleKind: Leader, Acceptor;
    RoleStatus: Leader, Acceptor, Client;
    StatusError: Network, Wire, Stranger, Silence;
    Unknown: Silence, Forgotten;
    check::CheckVerdict: Holds, Fails, NothingToJudge;
    check::ExploreError: Unknown, TooLarge, Check, Json;
    check::ReplayedRunError: Violation, Explore;
    lab::ExperimentError: Processes, Client, StatusRequest, TooLong, Load, Stuck, Program, Histogram;
    lab::ProcessError: System { what, source }, Config, Member;
    lab::Told: Done, Rejected, Unknown;
    types::CheckError: Members, Universe, Replay, NotShown, Panicked, Unfinished, Misnamed { mutant, missing }, NotAlike,
        NotInStock, StepsInStock;
    types::JournalError: Io { what, source }, Missing, HalfMade, Exists, OtherMember { found, expected }, OtherCluster {
        differences }, Newer { file, version, known }, Unreadable { file, at, why }, SegmentSize, Damaged { file, at, why,
        sound };
    types::LoadError: Client, TooLong, Histogram, NoPrimary, Panicked;
    types::MembersError: Nobody, TooMany { role, count, most }, Twice, Quorums;
    types::Party: Client, Leader, Acceptor;
    types::PeersError: Io, Damaged, Newer { version }, OtherMember, OtherCluster, OtherMachine { found, running };
    types::QuorumError: Disjoint { phase1, phase2, acceptors }, DisjointSets { phase1, phase2 }, Unreachable { size,
        acceptors }, Missing;
    types::SnapshotError: File, Newer, Damaged, Foreign, Undecodable, Nobodys, Unsound, Machine, Outdated;
    types::WireError: Short, Checksum, Version, Header, Kind, Decode, Count, Encode, NoStorage, Fragment, TooLarge;
}

/// A saved run names its steps by their contents, so even the bytes of a system's commands are released.
#[test]
fn a_saved_run_with_pieces_still_shows_its_fault() {
    let run = "c29af2e7.e6e5278c.7c92c894.2739ad63.4cdff.7cea2a4c.2c13865d";
    let replayed = check::replay_run("member-lost-piece", Some("half-a-command"), run);
    assert_matches!(replayed, Err(check::ReplayedRunError::Violation(_)));
}
