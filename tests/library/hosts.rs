//! Tests of the host, which runs one actor. The host saves records before it sends messages, and counts messages that
//! it rejects. The host also exchanges handshakes with all other roles. If a handshake shows that this role has lost
//! its journal, or runs on an older copy, the host stops.

use std::assert_matches;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{fs, io};

use stateright::actor::{Actor, Id, Out};
use synod_machine::kv::KvStore;
use synod_paxos::budget::Budget;
use synod_paxos::limits::{MAX_COMMAND, MAX_DATAGRAM};
use synod_paxos::{
    Acceptor, AcceptorId, AcceptorSet, AnyStateMachine, Ballot, Batch, ClientId, Command, Decree,
    Instance, Leader, LeaderId, Limits, Members, Message, Node, Quorums, Record, RequestId, Role,
    Saving, Setup, Start, State, Storage, Timer, Timing, Vote,
};

use super::peers::{ACCEPTOR, Frames, LEADER, Peers, Wire, received};
use super::snapshots::{Gate, Incremental, numbered_put, stored};
use crate::env::Environment;
use crate::env::folder::Directory;
use crate::fixtures::common::{
    Temporary, environment, first_request, identity_of, new_journal, open as open_journal,
};
use crate::host::actor::HostedActor;
use crate::host::error::HostError;
use crate::host::machine::snapshots::Snapshots;
use crate::host::membership::admission::{Admission, OpenedJournal};
use crate::host::membership::handshake::Handshake;
use crate::host::prepared::Prepared;
use crate::host::stop::Stop;
use crate::membership::party::Party;
use crate::model::simulation::cluster::environment::{Disks, Seeded, VirtualClock};
use crate::status::{Report, StatusRequest};
use crate::storage::journal::identity::{JournalId, Label};
use crate::storage::journal::peers::{Peers as PeersFile, Remembered};
use crate::storage::journal::segment::SEGMENT;
use crate::storage::journal::{Journal, MemoryJournal};
use crate::storage::snapshots::{SnapshotDir, Snapshotter, Stored, Transfer};
use crate::wire::datagram::{BATCH_BYTES, Datagram};
use crate::wire::keys::Access;
use crate::wire::me::Me;
use crate::wire::notice::Notice;
use crate::wire::{BUNDLE, Frame, Framed, Header, encode_one, open};

/// A journal that notes for each save how many frames have been sent before it.
#[derive(Clone, Default)]
struct Noted {
    wire: Wire,
    saves: Arc<Mutex<Vec<(usize, Storage)>>>,
}

impl Journal for Noted {
    fn append(&mut self, records: Vec<Record>) -> io::Result<()> {
        let sent = self.wire.sent.lock().unwrap().len();
        self.saves.lock().unwrap().push((sent, Storage(records)));
        Ok(())
    }
}

/// A journal whose disk is full after this number of saves.
struct Full(usize);

impl Journal for Full {
    fn append(&mut self, _: Vec<Record>) -> io::Result<()> {
        self.0 = self.0.checked_sub(1).ok_or(io::ErrorKind::StorageFull)?;
        Ok(())
    }
}

fn leader(place: u16) -> Party {
    Party::Leader(LeaderId(place))
}

/// The identity of one role in a cluster with two leaders and one acceptor.
fn me(party: Party) -> Me {
    let members = [("n1", true, true), ("n2", true, false)];
    Me::new(party, Arc::new(identity_of(&members)))
}

/// The settings of a cluster with this number of leaders, and one acceptor.
pub(super) fn setup(leaders: u16, limits: Limits) -> Arc<Setup> {
    let id = |party: Party| party.id().unwrap();
    let leaders = (0..leaders).map(|place| id(leader(place))).collect();
    let members = Members::new(leaders, vec![id(ACCEPTOR)], Quorums::Majority).unwrap();
    Arc::new(Setup::new(members, limits))
}

fn acceptor() -> Node {
    let setup = setup(2, Limits::default());
    let role = Role::Acceptor(Acceptor { me: AcceptorId(0), setup });
    Node::new(role, Saving::Changes, Timing::NEVER)
}

fn ballot(leader: u16) -> Ballot {
    Ballot { round: 1, leader: LeaderId(leader) }
}

/// A datagram from this leader to the acceptor. The network address of the sender makes no difference.
fn datagram(by: u16, messages: &[Message]) -> Datagram {
    from(me(leader(by)).header(ACCEPTOR, 0), messages)
}

fn from(header: Header, messages: &[Message]) -> Datagram {
    let mut frame = Frame::new(header, BUNDLE);
    messages.iter().for_each(|message| assert!(frame.push(message).unwrap().is_none()));
    received(frame.finish().unwrap())
}

fn prepare(leader: u16) -> Message {
    Message::Prepare { ballot: ballot(leader), from: Instance(0), pages: 1 }
}

fn accept(leader: u16) -> Message {
    Message::Accept(Batch {
        ballot: ballot(leader),
        first: Instance(0),
        decrees: vec![Decree::Noop].into_iter().collect(),
    })
}

fn prepared<A, J>(party: Party, actor: A, journal: J) -> Prepared<A, J> {
    Prepared::new(me(party), actor, journal, &environment(&VirtualClock::default(), 1))
}

/// The second leader, with these snapshots.
fn with_snapshots<J>(
    snapshotter: Snapshotter,
    last: Option<Stored>,
    journal: J,
) -> Prepared<Node, J> {
    let mut prepared = prepared(leader(1), follower(Timing::NEVER), journal);
    prepared.storage = last.as_ref().map(|it| Storage(vec![Record::Snapshot(it.snapshot.clone())]));
    prepared.services.role.leader_mut().unwrap().snapshots = Snapshots::new(snapshotter, last);
    prepared
}

fn acceptor_with<J: Journal>(journal: J) -> Peers<Node, J> {
    Peers::of(prepared(ACCEPTOR, acceptor(), journal))
}

/// The second leader, without timers.
fn prepared_follower() -> Prepared<Node, MemoryJournal> {
    prepared(leader(1), follower(Timing::NEVER), MemoryJournal::default())
}

#[test]
fn a_batch_is_saved_once_before_anything_is_sent() {
    let journal = Noted::default();
    let mut peers =
        Peers::on(journal.wire.clone(), prepared(ACCEPTOR, acceptor(), journal.clone()));
    peers.turn(vec![datagram(0, &[prepare(0), accept(0)]), datagram(1, &[prepare(1)])]);
    let vote = Vote { instance: Instance(0), ballot: ballot(0), decree: Decree::Noop };
    let saved = vec![
        Record::Promised(ballot(0)),
        Record::VotedBatch(Batch::of(vote)),
        Record::Promised(ballot(1)),
    ];
    assert_eq!(*journal.saves.lock().unwrap(), [(0, Storage(saved))]);
    let destinations: Vec<Party> = peers.frames().into_iter().map(|(to, _)| to).collect();
    assert_eq!(destinations, [leader(0), leader(0), leader(1)], "votes have a frame of their own");
}

/// While the disk is slow, many heartbeats may arrive before the next turn.
#[test]
fn an_acceptor_asks_once_a_turn_for_what_it_has_missed() {
    let mut peers = acceptor_with(MemoryJournal::default());
    let beat = |chosen| Message::Heartbeat { ballot: ballot(0), chosen: Instance(chosen) };
    peers.turn(vec![datagram(0, &[beat(3)]), datagram(0, &[beat(3), beat(4)])]);
    let mut asked = peers.messages();
    asked.retain(|message| matches!(message, Message::CatchUp { .. }));
    assert_eq!(asked, [Message::CatchUp { from: Instance(0), until: Instance(4) }]);
}

/// A message must not be sent if the records that it depends on cannot be saved.
#[test]
fn a_disk_that_fails_stops_the_node_before_it_speaks() {
    for saves in 0..2 {
        let mut peers = acceptor_with(Full(saves));
        for message in [prepare(0), accept(0)].into_iter().take(saves) {
            peers.turn(vec![datagram(0, &[message])]);
        }
        assert_eq!(peers.sent().len(), saves, "each is answered");
        let error = HostError::from(peers.try_turn(vec![datagram(1, &[prepare(1)])]).unwrap_err());
        assert_matches!(error, HostError::Journal(_));
        assert!(error.to_string().contains("nothing more is sent"), "{error}");
        assert_eq!(peers.sent(), vec![]);
    }
}

#[test]
fn a_member_that_cannot_save_says_what_to_do_before_the_next_start() {
    for (error, advice) in [
        (io::ErrorKind::StorageFull.into(), "Make room, then"),
        (io::ErrorKind::QuotaExceeded.into(), "raise the quota, then"),
        (io::ErrorKind::ReadOnlyFilesystem.into(), "mount it for writing, then"),
        (io::Error::from_raw_os_error(5), "to a sound disk, then"),
        (io::Error::other("anything"), "Mend the disk, then"),
    ] {
        let said = HostError::Journal(error).to_string();
        assert!(said.contains(&format!("{advice} start the member again")), "{said}");
    }
}

/// One turn may bring many large votes, or very many small ones.
#[test]
fn the_largest_turn_is_in_the_journal_that_the_host_leaves() {
    let accept = |n, decree| {
        Message::Accept(Batch {
            ballot: ballot(0),
            first: Instance(n),
            decrees: vec![decree].into_iter().collect(),
        })
    };
    let large = |n: u64| {
        let id = RequestId { client: ClientId::original(1), sequence: n };
        let payload = vec![7_u8; MAX_COMMAND].into();
        vec![accept(n, Decree::Command(Command { id, acknowledged: 0, payload }))]
    };
    let small =
        |n: u64| (n * 120..(n + 1) * 120).map(|n| accept(n, Decree::Noop)).collect::<Vec<_>>();
    for messages in [&large as &dyn Fn(u64) -> Vec<Message>, &small] {
        let disk = new_journal(SEGMENT);
        let mut peers = acceptor_with(open_journal(&disk).unwrap().0);
        let datagrams = 0..(BATCH_BYTES / MAX_DATAGRAM) as u64;
        peers.turn(datagrams.clone().map(|n| datagram(0, &messages(n))).collect());
        drop(peers);
        let asked = datagrams.flat_map(messages).map(|message| match message {
            Message::Accept(run) => Record::VotedBatch(run),
            _ => unreachable!(),
        });
        assert!(open_journal(&disk).unwrap().1.into_iter().eq(asked));
    }
}

#[test]
fn an_acceptor_remembers_over_a_crash_what_it_has_promised_and_voted() {
    let journal = MemoryJournal::default();
    let mut first = acceptor_with(journal.clone());
    first.turn(vec![datagram(1, &[prepare(1), accept(1)])]);
    drop(first);
    let storage = journal.storage();
    let mut peers = Peers::of(Prepared { storage, ..prepared(ACCEPTOR, acceptor(), journal) });
    peers.turn(vec![datagram(0, &[prepare(0)])]);
    let nack = Message::Nack { ballot: ballot(0), promised: ballot(1) };
    assert_eq!(peers.sent(), vec![(leader(0), vec![nack])]);
    peers.turn(vec![datagram(1, &[prepare(1)])]);
    let vote = Vote { instance: Instance(0), ballot: ballot(1), decree: Decree::Noop };
    let (ballot, from) = (ballot(1), Instance(0));
    let promise = Message::Promise { ballot, from, votes: vec![vote], next: None, end: None };
    assert_eq!(peers.sent(), vec![(leader(1), vec![promise])]);
}

#[test]
fn malformed_and_forged_messages_are_counted_and_the_rest_is_heard() {
    let mut peers = acceptor_with(MemoryJournal::default());
    let noise = received(vec![7; 40]);
    let v6 = Datagram::new("[::1]:9".parse().unwrap(), noise.bytes.clone());
    let forged = datagram(1, &[prepare(0), prepare(1)]);
    peers.turn(vec![noise, v6, forged]);
    let counts = peers.counters.read();
    assert_eq!((counts.malformed, counts.rejected, counts.sent), (2, 1, 1));
    assert_matches!(&peers.sent()[..], [(to, _)] if *to == leader(1));
}

/// The host ignores datagrams from members of other clusters. The host tells clients of other clusters which cluster
/// this is, but only a limited number of times per second.
#[test]
fn strangers_are_counted_and_their_clients_are_told_who_is_here() {
    let mut peers = acceptor_with(MemoryJournal::default());
    let mut other = identity_of(&[("n1", true, true), ("n2", true, false)]);
    other.members.swap(0, 1);
    let other = Arc::new(other);
    let by = |party| Me::new(party, Arc::clone(&other)).header(ACCEPTOR, 0);
    let misled = Header { to: leader(1), ..me(leader(0)).header(ACCEPTOR, 0) };
    let silent = [from(by(leader(0)), &[prepare(0)]), from(misled, &[prepare(0)])];
    peers.turn(silent.to_vec());
    assert_eq!((peers.counters.read().foreign, peers.sent()), (2, vec![]));

    let notice = Notice { here: "n9/leader".to_owned(), cluster: other.brief() };
    let notice = encode_one(Header::NOBODYS, &notice).unwrap();
    let notice = received(notice);
    peers.turn(vec![notice]);
    assert_eq!(
        (peers.counters.read().foreign, peers.sent()),
        (3, vec![]),
        "notices are not answered"
    );

    let ask = from(by(Party::Client), &[prepare(0)]);
    peers.turn(vec![ask; 100]);
    assert_eq!(peers.counters.read().foreign, 103);
    let told = peers.sent();
    assert_eq!(told.len(), 10, "in one second");
    assert!(told.iter().all(|event| *event == (Party::Client, Vec::new())));
}

/// A leader that saves a record at every client request.
struct SavesRequests(Node);

impl Actor for SavesRequests {
    type Msg = Message;
    type State = State;
    type Timer = Timer;
    type Random = ();
    type Storage = Storage;

    fn on_start(&self, id: Id, storage: &Option<Storage>, out: &mut Out<Self>) -> State {
        let mut of_node = Out::new();
        let state = self.0.on_start(id, storage, &mut of_node);
        out.append(&mut of_node);
        state
    }

    fn on_timeout(&self, id: Id, state: &mut Cow<'_, State>, timer: &Timer, out: &mut Out<Self>) {
        let mut of_node = Out::new();
        self.0.on_timeout(id, state, timer, &mut of_node);
        out.append(&mut of_node);
    }
}

impl HostedActor for SavesRequests {
    fn set_budget(&mut self, budget: Arc<dyn Budget>) {
        self.0.set_budget(budget);
    }

    fn on_requests(
        &self,
        _: &mut Cow<'_, State>,
        _: Id,
        commands: &[synod_paxos::CommandRef<'_>],
        out: &mut Out<Self>,
    ) {
        commands.iter().for_each(|_| out.save(Storage(vec![Record::Promised(ballot(0))])));
    }

    fn admits(&self, src: Id, message: &Message) -> bool {
        self.0.admits(src, message)
    }

    fn on_admitted(
        &self,
        state: &mut Cow<'_, State>,
        src: Id,
        message: Message,
        out: &mut Out<Self>,
    ) {
        if matches!(message, Message::Request(_)) {
            return out.save(Storage(vec![Record::Promised(ballot(0))]));
        }
        let mut of_node = Out::new();
        self.0.on_admitted(state, src, message, &mut of_node);
        out.append(&mut of_node);
    }
}

/// A disk whose syncs take longer than an election timeout.
struct Slow(VirtualClock);

const ELECTION: Duration = Duration::from_millis(20);

impl Journal for Slow {
    fn append(&mut self, _: Vec<Record>) -> io::Result<()> {
        self.0.pass(3 * ELECTION);
        Ok(())
    }
}

/// The second of two leaders, which starts as a follower.
fn follower(timing: Timing) -> Node {
    follower_with(setup(2, Limits::default()), timing)
}

pub(super) fn follower_with(setup: Arc<Setup>, timing: Timing) -> Node {
    let role = Role::Leader(Leader {
        me: LeaderId(1),
        start: Start::Follow,
        asks: AcceptorSet::all(1),
        backlog: Vec::new(),
        machine: AnyStateMachine::default(),
        setup,
    });
    Node::new(role, Saving::Changes, timing)
}

/// While a follower saves a record on its slow disk, heartbeats arrive and its election timer expires. The follower
/// must handle the heartbeats first, so that it does not campaign against a working primary.
#[test]
fn messages_that_came_during_a_save_are_heard_before_timers_fire() {
    let timing = Timing { election: Some(ELECTION..2 * ELECTION), ..Timing::NEVER };
    let node = SavesRequests(follower(timing));
    let wire = Wire::default();
    let journal = Slow(wire.clock.clone());
    let mut peers = Peers::on(wire, prepared(leader(1), node, journal));
    peers.hear(Party::Client, first_request(1, &[]));
    assert_eq!(peers.wire.clock.elapsed(), 3 * ELECTION);
    peers.hear(leader(0), Message::Heartbeat { ballot: ballot(0), chosen: Instance(0) });
    // A campaign begins with a pre-vote.
    let campaigns = |sent: Vec<Message>| {
        sent.iter().filter(|message| matches!(message, Message::Confirm { .. })).count()
    };
    assert_eq!(campaigns(peers.said()), 0);
    // Without further heartbeats, the follower campaigns after an election timeout, which includes the duration of
    // several syncs.
    peers.wait(20 * ELECTION);
    assert_eq!(campaigns(peers.said()), 1);
}

/// A request for a lease has two bytes in a datagram, and its answer takes fifty times as much memory until it is sent.
#[test]
fn a_turn_with_many_short_requests_sends_its_answers_before_they_pile_up() {
    let used = |datagrams: usize| {
        let mut peers = Peers::of(prepared_follower());
        let mut frame = Frame::new(me(Party::Client).header(leader(1), 0), usize::MAX);
        (0..20_000).for_each(|_| drop(frame.push(&Message::Open { number: 1 }).unwrap()));
        let batch = vec![received(frame.finish().unwrap()); datagrams];
        allocation_counter::measure(|| peers.turn(batch)).bytes_max
    };
    let (one, five) = (used(1), used(5));
    assert!(five < 2 * one, "{one} bytes for one datagram, and {five} for five");
}

#[test]
fn a_client_gets_wide_frames_only_while_it_sends_them() {
    let mut peers = Peers::of(prepared_follower());
    let request = |sequence| {
        let id = RequestId { client: ClientId::original(u128::MAX / 3), sequence };
        Message::Request(Command { id, acknowledged: 0, payload: [][..].into() })
    };
    let (header, requests) =
        (me(Party::Client).header(leader(1), 0), (0..120).map(request).collect::<Vec<_>>());
    let mut answering_frames = |each| {
        peers.turn(requests.chunks(each).map(|it| from(header, it)).collect());
        peers.sent().iter().filter(|it| matches!(it, (Party::Client, _))).count()
    };
    assert_eq!([120, 10, 120].map(&mut answering_frames), [1, 3, 1]);
}

/// While a follower fetches a snapshot, it learns decrees after that snapshot. After each turn, debug builds check that
/// the hash chain covers all decrees that the leader knows.
#[test]
fn a_follower_knows_the_decrees_after_a_fetched_snapshot_at_once() {
    let (clock, disks) = (Arc::new(VirtualClock::default()), Arc::new(Disks::default()));
    let environment = Environment::new(clock, Arc::new(Seeded::new(1)), disks);
    let cluster = Arc::new(me(ACCEPTOR).cluster().clone());
    let [own, other] = ["own", "other"].map(|path| {
        let machine = AnyStateMachine::new(KvStore::default());
        SnapshotDir::new(&environment, Path::new(path), &cluster, &machine)
    });
    other.put(&stored(5, 100), None).unwrap();
    let (mut other, snapshotter) = (Snapshotter::new(other), Snapshotter::new(own));
    let ready = with_snapshots(snapshotter, None, MemoryJournal::default());
    let mut peers = Peers::of(ready);

    let header = me(leader(0)).header(leader(1), 0);
    let decrees = vec![Decree::Noop; 4];
    let later = Message::Chosen {
        first: Instance(5),
        decrees: decrees.into_iter().collect(),
        until: Instance(9),
    };
    peers.turn(vec![from(header, &[later])]);
    let known = |peers: &Peers| peers.leader().learner().first_unchosen();
    assert_eq!(known(&peers), Instance(0));
    let ask = Transfer::Ask { until: Instance(5), at: 0 };
    let pieces = super::snapshots::answers(&mut other, leader(0).id().unwrap(), ask);
    for transfer in other.offer(Instance(5)).into_iter().chain(pieces) {
        let bytes = encode_one(header, &transfer).unwrap();
        peers.turn(vec![received(bytes)]);
    }
    peers.turn(Vec::new());
    assert_eq!(known(&peers), Instance(9));
}

#[test]
fn a_leader_sends_trimmed_decrees_from_its_increments() {
    let (clock, disks) = (Arc::new(VirtualClock::default()), Arc::new(Disks::default()));
    let environment = Environment::new(clock, Arc::new(Seeded::new(1)), disks);
    let (cluster, machine) =
        (Arc::new(me(ACCEPTOR).cluster().clone()), AnyStateMachine::new(KvStore::default()));
    let mut saved =
        Incremental::new(&SnapshotDir::new(&environment, Path::new("own"), &cluster, &machine));
    saved.apply(4, 5);
    let ready = with_snapshots(saved.snapshotter, Some(saved.last), MemoryJournal::default());
    let mut peers = Peers::of(ready);

    let (first, until) = (Instance(3), Instance(9));
    let header = me(leader(0)).header(leader(1), 0);
    peers.turn(vec![from(header, &[Message::CatchUp { from: first, until }])]);
    let page =
        Message::Chosen { first, decrees: (3..5).map(|at| numbered_put(at, 5)).collect(), until };
    assert_matches!(&peers.sent()[..], [(_, sent)] if *sent == [page]);
}

/// A backup changes neither the state of the leader nor the snapshot from which the leader starts again.
#[test]
fn a_backup_leaves_the_log_as_it_is() {
    let clock = Arc::new(VirtualClock::default());
    let environment = Environment::new(clock, Arc::new(Seeded::new(1)), Arc::new(Disks::default()));
    let (cluster, machine) = (Arc::new(me(ACCEPTOR).cluster().clone()), AnyStateMachine::default());
    let dir = SnapshotDir::new(&environment, Path::new("own"), &cluster, &machine);
    let snapshotter = Snapshotter::new(dir.clone());
    let ready = with_snapshots(snapshotter, None, MemoryJournal::default());
    let mut peers = Peers::of(ready);
    let decrees = vec![Decree::Noop; 4];
    let chosen = Message::Chosen {
        first: Instance(0),
        decrees: decrees.into_iter().collect(),
        until: Instance(4),
    };
    peers.turn(vec![from(me(leader(0)).header(leader(1), 0), &[chosen])]);
    let before = peers.host.state().clone();
    let mut want = |below| {
        peers.frames();
        peers.hear(Party::Client, Transfer::Want(Instance(below)));
        peers.said::<Transfer>().remove(0)
    };
    assert_eq!(want(5), Transfer::Behind(Instance(4)));
    assert_eq!(want(4), Transfer::Soon);
    assert_matches!(want(4), Transfer::Offer { until: Instance(4), .. });
    assert_eq!(*peers.host.state(), before);
    assert!(dir.last().unwrap().is_none());
}

/// A journal that opens a gate when its folder is unlocked.
struct Unlocks(Gate);

impl Journal for Unlocks {
    fn append(&mut self, _: Vec<Record>) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Unlocks {
    fn drop(&mut self) {
        self.0.open();
    }
}

/// A member that starts again in the same process must not find threads of the old one in its folder.
#[test]
fn a_folder_is_unlocked_after_its_snapshot_threads_have_ended() {
    let folder = Temporary::new("unlocked");
    for reads in [false, true] {
        let (gate, snapshotter) = Gate::snapshotter(&folder, reads);
        let ready = with_snapshots(snapshotter, None, Unlocks(gate.clone()));
        drop(Peers::of(ready));
        assert!(!gate.was_in_time(), "reads: {reads}");
    }
}

/// Only debug builds check that each sent message follows from saved records.
#[test]
#[cfg(debug_assertions)]
fn a_host_stops_before_it_says_what_it_has_not_saved() {
    let Role::Acceptor(role) = acceptor().role().clone() else { unreachable!() };
    let actor = Node::new(Role::Acceptor(role), Saving::Nothing, Timing::NEVER);
    let storage = Some(Storage(vec![Record::Promised(ballot(0))]));
    let ready = Prepared { storage, ..prepared(ACCEPTOR, actor, MemoryJournal::default()) };
    let mut peers = Peers::of(ready);
    peers.turn(vec![datagram(0, &[prepare(0)])]);
    assert_eq!(peers.sent().len(), 1, "that was saved in an earlier life");
    let broken = peers.try_turn(vec![datagram(1, &[prepare(1)])]);
    assert_matches!(broken, Err(Stop::Broken(_)));
    assert_eq!(peers.sent(), []);
}

#[derive(Clone, Default)]
struct Counted(MemoryJournal, Arc<Mutex<u64>>);

impl Journal for Counted {
    fn append(&mut self, records: Vec<Record>) -> io::Result<()> {
        *self.1.lock().unwrap() += 1;
        self.0.append(records)
    }

    fn entry_count(&self) -> u64 {
        *self.1.lock().unwrap()
    }
}

const PEER: Party = Party::Leader(LeaderId(1));

/// The header of a datagram from n2/leader to the acceptor. The argument is the entry count of the sender's journal.
fn header(entry_count: u64) -> Header {
    me(PEER).header(ACCEPTOR, entry_count)
}

fn handshake() -> Handshake {
    Handshake {
        epoch: 0,
        journal: JournalId(1),
        incarnation: 11,
        began: 4,
        remembers: None,
        asks: true,
    }
}

/// A record that n2/leader keeps about the acceptor's journal.
fn remembers(journal: u128, entry_count: u64) -> Option<Remembered> {
    Some(Remembered { journal: JournalId(journal), incarnation: INCARNATION, entry_count })
}

const INCARNATION: u128 = 33;

/// The record that the acceptor keeps about the journal of n2/leader.
fn known(entry_count: u64) -> Option<Remembered> {
    Some(Remembered { journal: JournalId(1), incarnation: 11, entry_count })
}

fn accept_at(instance: u64) -> Message {
    let ballot = Ballot { round: 1, leader: LeaderId(1) };
    Message::Accept(Batch {
        ballot,
        first: Instance(instance),
        decrees: vec![Decree::Noop].into_iter().collect(),
    })
}

/// An acceptor whose journal has the id 3. The acceptor asks all other roles what they remember about this journal.
struct AcceptorHost {
    peers: Peers<Node, Counted>,
    journal: Counted,
    folder: Temporary,
}

/// Starts the acceptor with a journal of this entry count.
fn acceptor_host(name: &str, entry_count: u64) -> AcceptorHost {
    let folder = Temporary::new(&format!("hears-{name}"));
    let (me, node) = (me(ACCEPTOR), acceptor());
    let owner = Label { cluster: me.cluster().clone(), member: "n1/acceptor".to_owned() };
    let file = PeersFile::open(Box::new(Directory::look(&folder)), &owner).unwrap();
    let opened =
        OpenedJournal { journal: JournalId(3), incarnation: INCARNATION, began: entry_count };
    let admission = Admission::new(ACCEPTOR, opened, file, &BTreeSet::new(), Instant::now());
    let journal = Counted::default();
    *journal.1.lock().unwrap() = entry_count;
    let mut ready = prepared(ACCEPTOR, node, journal.clone());
    ready.services.membership.admission = Some(admission);
    // The clock does not advance in these tests.
    let peers = Peers::of(ready);
    let hello = peers.frames();
    let to: Vec<Party> = hello.iter().map(|(to, _)| *to).collect();
    assert_eq!(to, [LEADER, PEER], "it asks all others once");
    let hello = open(&hello[1].1).unwrap();
    assert_eq!(
        (hello.header.from, hello.header.to, hello.header.entry_count),
        (ACCEPTOR, PEER, entry_count)
    );
    let asks = Handshake {
        epoch: 0,
        journal: JournalId(3),
        incarnation: INCARNATION,
        began: entry_count,
        remembers: None,
        asks: true,
    };
    assert_eq!(hello.message::<Handshake>().unwrap(), asks);
    AcceptorHost { peers, journal, folder }
}

impl AcceptorHost {
    /// Delivers a message from n2/leader, whose journal has this entry count.
    fn hear(&mut self, entry_count: u64, message: &impl Framed) -> Result<(), Stop> {
        self.peers.try_turn(vec![received(encode_one(header(entry_count), message).unwrap())])
    }

    /// The datagrams to n2/leader since the last call, without the repeated questions about the acceptor's journal.
    fn said(&self) -> Frames {
        let mut sent = self.peers.frames();
        let asks = |handshake: Handshake| handshake.asks && handshake.remembers.is_none();
        sent.retain(|(to, bytes)| {
            let question = open(bytes).unwrap().message::<Handshake>().is_ok_and(asks);
            !question && *to != LEADER
        });
        sent
    }

    /// The only datagram since the last call, which must be a handshake.
    fn answer(&self) -> (Party, Handshake) {
        let sent = self.said();
        let [(to, answer)] = &sent[..] else { panic!("{} datagrams", sent.len()) };
        (*to, open(answer).unwrap().message().unwrap())
    }
}

#[test]
fn handshakes_of_strangers_are_counted_and_not_answered() {
    let mut acceptor = acceptor_host("strangers", 7);
    let nobody = me(Party::Leader(LeaderId(9))).header(ACCEPTOR, 0);
    let itself = me(ACCEPTOR).header(ACCEPTOR, 0);
    let client = me(Party::Client).header(ACCEPTOR, 0);
    let mut two = Frame::new(header(0), BUNDLE);
    two.push(&handshake()).unwrap();
    two.push(&handshake()).unwrap();
    let mut cut = encode_one(header(0), &handshake()).unwrap();
    cut.pop();
    let forged = Handshake { remembers: remembers(9, 0), ..handshake() };
    let rejected = [nobody, itself, client].map(|header| encode_one(header, &forged).unwrap());
    let batch = rejected.into_iter().chain([two.finish().unwrap(), cut]).map(received);
    acceptor.peers.turn(batch.collect());
    let counts = acceptor.peers.counters.read();
    assert_eq!((counts.rejected, counts.malformed, counts.foreign), (3, 2, 0));
    assert!(acceptor.said().is_empty());
    let file = fs::read_to_string(acceptor.folder.join("peers")).unwrap_or_default();
    assert!(!file.contains("\npeer "), "nobody was remembered");
}

#[test]
fn a_handshake_is_durable_before_it_is_answered_once() {
    let mut acceptor = acceptor_host("answer", 7);
    acceptor.hear(5, &handshake()).unwrap();
    let file = fs::read_to_string(acceptor.folder.join("peers")).unwrap();
    assert!(file.contains(&format!("peer n2/leader {:032x} {:032x} 5\n", 1, 11)), "{file}");
    let (to, answer) = acceptor.answer();
    assert_eq!((to, answer.remembers), (PEER, known(5)));
    let confirms = Handshake { remembers: remembers(3, 7), asks: false, ..handshake() };
    acceptor.hear(5, &confirms).unwrap();
    assert!(acceptor.said().is_empty());
    // A role that comes with another journal, or with an older copy, gets an answer that says so. The acceptor does not
    // remember that journal.
    acceptor.hear(9, &Handshake { journal: JournalId(2), ..confirms.clone() }).unwrap();
    let (to, refusal) = acceptor.answer();
    assert_eq!(
        (to, refusal.remembers),
        (Party::Client, known(5)),
        "it goes to the caller's address"
    );
    acceptor.hear(4, &Handshake { incarnation: 12, ..confirms }).unwrap();
    assert_eq!(acceptor.answer().1.remembers, known(5));
}

#[test]
fn an_empty_acceptor_promises_nothing_before_it_is_confirmed() {
    let mut acceptor = acceptor_host("waits", 0);
    acceptor.hear(0, &prepare(1)).unwrap();
    assert!(acceptor.said().is_empty() && acceptor.journal.0.storage().is_none());
    assert_eq!(acceptor.peers.counters.read().rejected, 1);
    acceptor.hear(0, &Handshake { remembers: remembers(3, 0), ..handshake() }).unwrap();
    acceptor.peers.frames();
    acceptor.hear(0, &prepare(1)).unwrap();
    let [(_, promise)] = &acceptor.said()[..] else { panic!("it does not answer once") };
    let promise = open(promise).unwrap();
    assert_matches!(promise.message().unwrap(), Message::Promise { .. });
    assert_eq!(promise.header.entry_count, 1, "the promise is in the journal");
}

/// The acceptor remembers the entry count of the sender's journal. So the acceptor notices if the sender later returns
/// with an older copy.
#[test]
fn the_age_of_the_journal_in_each_datagram_is_remembered() {
    let mut acceptor = acceptor_host("ages", 7);
    acceptor.hear(5, &Handshake { remembers: remembers(3, 7), ..handshake() }).unwrap();
    acceptor.hear(6, &prepare(1)).unwrap();
    acceptor.hear(90, &accept_at(0)).unwrap();
    acceptor.hear(50, &accept_at(1)).unwrap();
    acceptor.peers.frames();
    acceptor.hear(90, &handshake()).unwrap();
    assert_eq!(acceptor.answer().1.remembers, known(90));
}

/// The acceptor also ignores snapshots from a leader that returns with another journal.
#[test]
fn a_leader_that_comes_with_another_journal_is_not_answered() {
    let mut acceptor = acceptor_host("another", 7);
    let offer = Transfer::Offer { until: Instance(9), bytes: 99 };
    acceptor.hear(5, &Handshake { remembers: remembers(3, 7), ..handshake() }).unwrap();
    acceptor.hear(5, &offer).unwrap();
    assert_eq!(acceptor.peers.counters.read().rejected, 0);
    acceptor.hear(5, &Handshake { journal: JournalId(2), ..handshake() }).unwrap();
    acceptor.peers.frames();
    acceptor.hear(5, &prepare(1)).unwrap();
    acceptor.hear(5, &offer).unwrap();
    assert!(acceptor.said().is_empty());
    assert_eq!(acceptor.peers.counters.read().rejected, 2);
}

/// The host also drops earlier messages of the same turn: it neither saves their records nor answers them.
#[test]
fn a_member_that_has_lost_something_says_nothing_more() {
    for entry_count in [0, 7] {
        for (journal, remembered, words) in [
            (9, 0, "has run before with another journal (n2/leader remembers it)"),
            (3, 8, "n2/leader remembers that it had 8: this is an older copy"),
        ] {
            let mut acceptor =
                acceptor_host(&format!("objection-{entry_count}-{journal}"), entry_count);
            let before =
                remembers(journal, remembered).map(|it| Remembered { incarnation: 32, ..it });
            let objection = Handshake { remembers: before, ..handshake() };
            let first = received(encode_one(header(0), &prepare(1)).unwrap());
            let second = received(encode_one(header(0), &objection).unwrap());
            let error = HostError::from(acceptor.peers.try_turn(vec![first, second]).unwrap_err())
                .to_string();
            assert!(error.contains(words), "{error}");
            assert!(error.contains("`Member::ask_to_join`"), "{error}");
            assert!(acceptor.said().is_empty() && acceptor.journal.0.storage().is_none());
        }
    }
}

/// `synod status` compares the histories of leaders by these digests.
#[test]
fn leaders_with_different_histories_report_different_digests() {
    let id = RequestId { client: ClientId::original(1), sequence: 0 };
    let command = Decree::Command(Command { id, acknowledged: 0, payload: [].into() });
    let [one, other] = [Decree::Noop, command].map(|last| {
        let mut peers = Peers::of(prepared_follower());
        let decrees = vec![Decree::Noop, last];
        let chosen = Message::Chosen {
            first: Instance(0),
            decrees: decrees.into_iter().collect(),
            until: Instance(2),
        };
        peers.turn(vec![from(me(leader(0)).header(leader(1), 0), &[chosen])]);
        [1, 2].map(|until| {
            peers.frames();
            peers.hear(Party::Client, StatusRequest::Digest(Instance(until)));
            match peers.said().remove(0) {
                Report::Digest(_, digest) => digest.unwrap(),
                report => panic!("{report:?}"),
            }
        })
    });
    assert_eq!(one[0], other[0]);
    assert_ne!(one[1], other[1]);
}

#[test]
fn the_key_of_a_client_does_not_speak_for_a_member() {
    let mut peers = acceptor_with(MemoryJournal::default());
    for access in [Access::Reader, Access::Writer, Access::Member] {
        peers.turn(vec![Datagram { access, ..datagram(0, &[prepare(0)]) }]);
        assert_eq!(peers.sent().is_empty(), access < Access::Member);
    }
}
