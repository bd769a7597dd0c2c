//! Limits that keep the log, the state and the messages within the memory.

use std::assert_matches;
use std::sync::Arc;

use super::bench::*;
use crate::limits::Capacities;
use crate::tests::machines::{Rows, Tape};
use crate::*;

#[test]
fn a_state_gets_snapshots_however_fast_it_grows() {
    let snapshots = |percent| {
        let limits = Limits { snapshot: 2000, ..Limits::default() };
        let reductions = PLAIN.with(&[Switch::Blocks]);
        let setup = Arc::new(Setup { block: 1000, reductions, ..Setup::clone(&three(limits)) });
        let machine = AnyStateMachine::new(Rows { bytes: 0, percent });
        let role = Role::Leader(Leader { machine, ..a_leader(0, Start::Follow, setup) });
        let (mut bench, mut ends) = (Bench::start(role, Saving::Changes, None), Vec::new());
        for at in 0..60 {
            let decree = Decree::Command(Command { payload: [0; 1000].into(), ..command(at) });
            bench.hear(leader(1), chosen(at, &[decree], at + 1));
            ends.extend(bench.as_leader().snapshots().saving().map(|it| it.until.0));
            bench.fire(Timer::Snapshot);
        }
        ends
    };
    assert_eq!(snapshots(0).len(), 30);
    assert_eq!(snapshots(50), [2, 4, 8, 16, 31, 59]);
    assert_eq!(snapshots(110), [2, 7, 22]);
    assert_eq!(snapshots(1000), [2, 40]);
}

/// Acceptors that have missed the trim point can elect a leader that lacks the trimmed instances.
#[test]
fn a_primary_below_the_trim_point_steps_down_and_asks_for_what_it_lacks() {
    let (until, reductions) = (Instance(9), PLAIN.with(&[Switch::QuorumChecks]));
    let setup = Arc::new(Setup { reductions, ..Setup::clone(&three(Limits::default())) });
    let mut bench = Bench::leader(0, Start::Campaign, setup).elected();
    bench.hear(acceptor(2), Message::Trimmed { until });
    let sent = bench.fire(Timer::Heartbeat);
    assert!(sent.contains(&(leader(1), Message::CatchUp { from: Instance(0), until })));
    assert!(!bench.is_primary());
}

/// A command that leaves the state as small as it is still makes the log longer.
#[test]
fn every_command_waits_while_the_log_outgrows_a_snapshot_that_is_being_written() {
    let executor = Executor::new(AnyStateMachine::new(Tape::default()));
    let delete = [];
    assert_eq!(executor.takes(&delete, false, 0), Ok(()));
    assert_eq!(executor.takes(&delete, true, 0), Err(Refusal::Overloaded));
}

/// The commands that a leader has taken and not yet answered have a maximum total size.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn a_primary_with_too_many_waiting_bytes_refuses_more() {
    let mut bench = Bench::primary(0, Limits { window: 1, ..Limits::default() });
    let long =
        |sequence| Command { payload: vec![7; limits::MAX_COMMAND].into(), ..command(sequence) };
    let fit = (limits::PENDING_BYTES / limits::MAX_COMMAND) as u64;
    for n in 0..fit {
        let sent = bench.hear(client(0), Message::Request(long(n)));
        assert!(sent.iter().all(|(_, message)| matches!(message, Message::Accept(_))), "{n}");
    }
    assert_eq!(
        bench.hear(client(0), request(fit)),
        [(client(0), refused(fit, Refusal::Overloaded))]
    );
    assert_eq!(bench.hear(client(0), Message::Request(long(1))), [], "it is waiting already");
    bench.hear_votes(2, &vote(ballot(1, 0), 0, Decree::Command(long(0))));
    assert_eq!(bench.hear(client(0), request(fit)), [], "there is room again");
}

/// A primary whose log outgrows the memory waits for its snapshot. After the snapshot, the primary keeps
/// only the last decrees for other leaders.
#[test]
fn the_log_does_not_outgrow_the_memory_while_a_snapshot_is_written() {
    let setup = Setup::clone(&three(Limits { snapshot: 1, ..Limits::default() }));
    let mut bench = Bench::leader(0, Start::Campaign, Arc::new(Setup { store: 1, ..setup }));
    let payload: Arc<[u8]> = vec![7; limits::MAX_COMMAND].into();
    let long =
        |sequence| Decree::Command(Command { payload: Arc::clone(&payload), ..command(sequence) });
    let count = limits::LOG_SLACK / limits::MAX_COMMAND as u64 + 1;
    let decrees: Vec<Decree> = (0..count).map(long).collect();
    bench.hear(leader(1), chosen(0, &decrees, count));
    let mine = ballot(1, 0);
    (0..2).for_each(|n| drop(bench.hear(acceptor(n), promise(mine, &[]))));
    let overloaded = [(client(0), refused(count, Refusal::Overloaded))];
    assert_eq!(bench.hear(client(0), request(count)), overloaded);
    bench.fire(Timer::Snapshot);
    assert_eq!(bench.hear(client(0), request(count)).len(), 3, "it is proposed");

    bench.hear_votes(2, &vote(mine, count, decree(count)));
    bench.fire(Timer::Snapshot);
    let until = Instance(count + 1);
    bench.hear(leader(1), Message::Kept { until });
    bench.fire(Timer::Heartbeat);
    let kept = bench.as_leader().learner().prefix().count() as u64;
    assert!((2..=limits::KEPT_BYTES / limits::MAX_COMMAND as u64 + 1).contains(&kept), "{kept}");
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn a_follower_that_hears_of_no_trim_point_does_not_keep_all_that_it_learns() {
    let mut bench = Bench::leader(0, Start::Follow, three(Limits::default()));
    let payload: Arc<[u8]> = vec![7; limits::MAX_COMMAND].into();
    for at in 0..2 * limits::LOG_SLACK / limits::MAX_COMMAND as u64 {
        let decree = Decree::Command(Command { payload: Arc::clone(&payload), ..command(at) });
        bench.hear(leader(1), chosen(at, &[decree], at + 1));
        bench.fire(Timer::Snapshot);
        assert!(bench.as_leader().learner().bytes() < limits::LOG_SLACK, "{at}");
    }
}

/// A primary with a full state machine refuses commands that may make the state larger, but answers
/// repeated requests. The limit of another leader makes no difference to the result of a command.
#[test]
fn a_full_store_takes_what_cannot_make_it_larger() {
    let setup = Arc::new(Setup { store: 200, ..Setup::clone(&three(Limits::default())) });
    let machine = AnyStateMachine::new(Tape::default());
    let leader = Leader { machine, ..a_leader(0, Start::Campaign, setup) };
    let mut bench = Bench::start(Role::Leader(leader), Saving::Changes, None).elected();
    let mine = ballot(1, 0);
    let put = |sequence| Command { payload: [7; 228].into(), ..command(sequence) };
    let is_taken =
        |sent: Sent| sent.iter().all(|(_, message)| matches!(message, Message::Accept(_)));
    assert!(is_taken(bench.hear(client(0), Message::Request(put(0)))));
    assert!(
        is_taken(bench.hear(client(0), Message::Request(put(1)))),
        "the first is not applied yet"
    );
    bench.hear_votes(2, &vote(mine, 0, Decree::Command(put(0))));
    let full = |n| {
        [(
            client(0),
            refused(n, Refusal::StoreFull(StoreFull { bytes: 228, limit: 200, is_quota: false })),
        )]
    };
    assert_eq!(bench.hear(client(0), Message::Request(put(2))), full(2));
    assert_eq!(bench.hear(client(0), Message::Request(put(1))), [], "it is proposed already");
    let answered = bench.hear(client(0), Message::Request(put(0)));
    assert_matches!(answered[..], [(_, Message::Reply { .. })]);
    let delete = Command { payload: [].into(), ..command(4) };
    assert!(is_taken(bench.hear(client(0), Message::Request(delete.clone()))));
    for (instance, command) in (1..).zip([put(1), delete]) {
        bench.hear_votes(2, &vote(mine, instance, Decree::Command(command)));
    }
    assert!(is_taken(bench.hear(client(0), Message::Request(put(5)))), "there is room again");
}

/// The first answer to a request has the complete reply. Later answers may only confirm that the command
/// was applied. After the lease has ended, the leader knows nothing about the request. In all cases, the command is
/// applied only once.
#[test]
fn a_client_that_asks_again_is_told_what_is_still_remembered() {
    let limits = Limits { lease: 3, reply_bytes: 1, ..Limits::default() };
    let (mine, mut leader) = (ballot(1, 0), a_leader(0, Start::Campaign, three(limits)));
    leader.machine = AnyStateMachine::new(Rows { bytes: 0, percent: 0 });
    let mut bench = Bench::start(Role::Leader(leader), Saving::Changes, None).elected();
    let answer = |n: u64, answer| {
        let done = Done { instance: Instance(n), position: n, answer };
        (client(0), Message::Reply { id: id(n), done })
    };
    let mut done = |n: u64| {
        bench.hear(client(0), request(n));
        let sent = bench.hear_votes(2, &vote(mine, n, decree(n)));
        assert_eq!(sent, [answer(n, Answer::Reply([0].into()))]);
        bench.hear(client(0), request(0))
    };
    assert_eq!(done(0), [answer(0, Answer::Reply([0].into()))]);
    assert_eq!(done(1), [answer(0, Answer::NotKept(1))]);
    assert_eq!(done(2), [answer(0, Answer::NotKept(1))]);
    assert_eq!(done(3), [(client(0), refused(0, Refusal::Forgotten))]);
    assert_eq!(bench.as_leader().executor().applied().len(), 4);
}

/// A leader that lacks an earlier decree keeps a limited number of later ones. It requests the others once
/// it has the earlier decree.
#[test]
fn decrees_beyond_a_gap_are_kept_up_to_a_limit() {
    const ALL: u64 = 400;
    let payload: Arc<[u8]> = vec![0; limits::MAX_COMMAND].into();
    let large = |n| Decree::Command(Command { payload: Arc::clone(&payload), ..command(n) });
    let mut bench = Bench::follower(2, Limits { snapshot: u64::MAX, ..Limits::default() });
    (1..ALL).for_each(|n| drop(bench.hear(leader(1), chosen(n, &[large(n)], n + 1))));
    let kept = bench.as_leader().learner().beyond() as u64;
    assert!(
        (100..=limits::BEYOND as u64 / limits::MAX_COMMAND as u64 + 1).contains(&kept),
        "{kept}"
    );
    let sent = bench.hear(leader(1), chosen(0, &[large(0)], ALL));
    assert_eq!(sent, [(leader(1), catch_up(kept + 1, ALL))]);
    let rest: Vec<Decree> = (kept + 1..ALL).map(large).collect();
    bench.hear(leader(1), chosen(kept + 1, &rest, ALL));
    assert_eq!(bench.as_leader().learner().first_unchosen(), Instance(ALL));
}

/// While no page is lost, the leader requests more and more pages at a time.
#[test]
fn pages_are_asked_for_ahead_and_never_twice() {
    let limits = Limits { page: 1, pages: 4, ..Limits::default() };
    let mut voter = Bench::acceptor(limits.clone());
    let votes: Vec<Vote> = (0..30).map(|i| vote(ballot(1, 0), i, decree(i))).collect();
    for vote in &votes {
        voter.hear(leader(0), accept(vote.ballot, vote.instance.0, vote.decree.clone()));
    }
    let (b, mut bench) = (ballot(1, 1), Bench::candidate(1, limits));
    bench.hear(acceptor(1), promise(b, &[]));
    let (mut questions, mut told) = (vec![prepare(b, 0)], Vec::new());
    let mut under_way = std::collections::VecDeque::new();
    loop {
        for question in questions.drain(..) {
            under_way.extend(voter.hear(leader(1), question));
        }
        let Some((_, answer)) = under_way.pop_front() else { break };
        let Message::Promise { from, .. } = &answer else { unreachable!("{answer}") };
        told.push(from.0);
        assert!(under_way.len() < 8, "no more than two answers are under way");
        let sent = bench.hear(acceptor(0), answer);
        questions.extend(
            sent.into_iter()
                .map(|(_, said)| said)
                .filter(|said| matches!(said, Message::Prepare { .. })),
        );
    }
    assert!(told.iter().copied().eq(0..30), "each once, and in order: {told:?}");
    assert!(bench.is_primary());
}

#[test]
fn a_command_has_a_maximum_size() {
    let request =
        |bytes| Message::Request(Command { payload: vec![0; bytes].into(), ..command(0) });
    let mut bench = Bench::primary(0, Limits::default());
    assert_eq!(
        bench.hear(client(0), request(limits::MAX_COMMAND + 1)),
        [(client(0), refused(0, Refusal::TooLarge))]
    );
    assert_eq!(bench.hear(client(0), request(limits::MAX_COMMAND)).len(), 3, "it is proposed");
}

/// A primary answers with all decrees of a request, up to its limit, and these delay its other messages.
#[test]
fn an_acceptor_with_gaps_does_not_ask_for_a_long_run_of_its_own_votes() {
    let asked = |gaps: &[u64], end: u64| {
        let mut voter = Bench::acceptor(Limits { missed: 2, ..Limits::default() });
        let voted = (0..end).filter(|at| !gaps.contains(at));
        let votes: Vec<Vote> = voted.map(|at| vote(ballot(1, 0), at, decree(at))).collect();
        for batch in runs_of(&votes) {
            voter.hear(leader(0), Message::Accept(batch));
        }
        let sent = voter.hear(leader(0), heartbeat(ballot(1, 0), end));
        let requests = sent.into_iter().filter_map(|(_, message)| match message {
            Message::CatchUp { from, until } => Some((from.0, until.0)),
            _ => None,
        });
        requests.collect::<Vec<_>>()
    };
    assert_eq!(asked(&[0, 100, 102, 110, 290], 300), [(0, 1), (100, 111)]);
    let scanned = Capacities::default().scanned_votes as u64;
    assert_eq!(asked(&[7], scanned + 100), [(7, 8)]);
}
