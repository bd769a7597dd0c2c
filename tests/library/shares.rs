//! Tests that one client cannot take the whole of a primary: its window, its turns, its sessions or its store.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use stateright::actor::Id;

use super::common::{environment, identity_of};
use crate::host::Host;
use crate::host::services::Prepared;
use crate::machine::batch::{KvCondition, KvOperation};
use crate::machine::kv::{KvCommand, KvStore};
use crate::membership::party::Party;
use crate::model::simulation::cluster::environment::VirtualClock;
use crate::net::pump::Turn;
use crate::net::udp::Transport;
use crate::paxos::{
    AcceptorId, AcceptorSet, AnyStateMachine, ClientId, Command, Instance, Leader, LeaderId,
    Limits, Members, Message, Node, Quorums, Refusal, RequestId, Role, Saving, Setup, Start,
    StoreFull, Timing,
};
use crate::status::StatusRequest;
use crate::storage::journal::MemoryJournal;
use crate::wire::datagram::Datagram;
use crate::wire::keys::Quota;
use crate::wire::me::Me;
use crate::wire::{BUNDLE, Frame, Framed, Kind, open};

const LEADER: Party = Party::Leader(LeaderId(0));
const ACCEPTOR: Party = Party::Acceptor(AcceptorId(0));

/// The frames that the primary has sent. The id of a client is the last byte of its IP address.
#[derive(Clone, Default)]
struct Sent(Arc<Mutex<Vec<Vec<u8>>>>);

impl Transport for Sent {
    fn id(&self, address: SocketAddr) -> Id {
        let SocketAddr::V4(address) = address else { unreachable!() };
        Id::from(usize::from(address.ip().octets()[3]))
    }

    fn send(&self, _: Id, bytes: &[u8]) -> io::Result<()> {
        self.0.lock().unwrap().push(bytes.to_vec());
        Ok(())
    }
}

fn me(party: Party) -> Me {
    Me::new(party, Arc::new(identity_of(&[("n1", true, false), ("n2", false, true)])))
}

fn datagrams(
    party: Party,
    machine: u8,
    messages: impl IntoIterator<Item = impl Framed>,
) -> Vec<Datagram> {
    let mut frame = Frame::new(me(party).header(LEADER, 0), BUNDLE);
    let full: Vec<_> = messages.into_iter().filter_map(|it| frame.push(&it).unwrap()).collect();
    let from = ([10, 0, 0, machine], 9).into();
    full.into_iter().chain(frame.finish()).map(|bytes| Datagram::new(from, bytes)).collect()
}

fn request(client: u128, sequence: u64, payload: &[u8]) -> Message {
    let id = RequestId { client: ClientId { lease_start: Instance(0), number: client }, sequence };
    Message::Request(Command { id, acknowledged: 0, payload: payload.into() })
}

fn put(key: &str, length: usize) -> Vec<u8> {
    KvCommand::Put { key: key.into(), value: vec![7; length] }.encode().unwrap()
}

/// A primary whose only acceptor answers when the test says so.
struct Primary {
    host: Host<Node, Sent, MemoryJournal>,
    clock: VirtualClock,
    sent: Sent,
    /// The answers of the acceptor that are on their way.
    answers: VecDeque<Message>,
    /// The number of status reports so far.
    reports: usize,
}

impl Primary {
    fn new(limits: Limits) -> Self {
        let [leaders, acceptors] = [LEADER, ACCEPTOR].map(|party| vec![party.id().unwrap()]);
        let members = Members::new(leaders, acceptors, Quorums::Majority).unwrap();
        let role = Role::Leader(Leader {
            me: LeaderId(0),
            start: Start::Campaign,
            asks: AcceptorSet::all(1),
            backlog: Vec::new(),
            machine: AnyStateMachine::new(KvStore::default()),
            setup: Arc::new(Setup::new(members, limits)),
        });
        let timing = Timing { propose: Some(Duration::ZERO..Duration::ZERO), ..Timing::NEVER };
        let (sent, clock) = (Sent::default(), VirtualClock::default());
        let ready = Prepared::new(
            me(LEADER),
            Node::new(role, Saving::Changes, timing),
            MemoryJournal::default(),
            &environment(&clock, 1),
        );
        let host =
            Host::start(ready, sent.clone(), Arc::default(), environment(&clock, 1)).unwrap();
        let mut primary = Primary { host, clock, sent, answers: VecDeque::new(), reports: 0 };
        primary.ask(Vec::new());
        assert!(primary.host.state().as_leader().unwrap().is_current());
        primary
    }

    /// Runs one turn, and returns the messages to clients.
    fn turn(&mut self, mut batch: Vec<Datagram>) -> Vec<Message> {
        self.clock.pass(Duration::from_millis(1));
        self.host.turn(&mut batch).unwrap();
        let mut told = Vec::new();
        for bytes in std::mem::take(&mut *self.sent.0.lock().unwrap()) {
            let opened = open(&bytes).unwrap();
            self.reports += usize::from(opened.kind == Kind::Report);
            for message in opened.messages().unwrap_or_default() {
                match message {
                    Message::Prepare { ballot, from, .. } => {
                        self.answers.push_back(Message::Promise {
                            ballot,
                            from,
                            votes: Vec::new(),
                            next: None,
                            end: None,
                        })
                    }
                    Message::Accept(run) => self.answers.push_back(Message::Accepted(run)),
                    Message::Confirm { ballot, poll } => {
                        self.answers.push_back(Message::Confirmed { ballot, poll })
                    }
                    other => told.push(other),
                }
            }
        }
        told
    }

    /// Lets the acceptor's answers arrive.
    fn round_trip(&mut self) -> Vec<Message> {
        let answers = std::mem::take(&mut self.answers);
        self.turn(datagrams(ACCEPTOR, 0, answers))
    }

    /// Runs turns until the primary has nothing more to do.
    fn ask(&mut self, batch: Vec<Datagram>) -> Vec<Message> {
        let mut told = self.turn(batch);
        while !self.answers.is_empty() || self.host.deadline().is_some() {
            told.extend(self.round_trip());
        }
        told
    }
}

fn from_client(machine: u8, messages: impl IntoIterator<Item = impl Framed>) -> Vec<Datagram> {
    datagrams(Party::Client, machine, messages)
}

fn is_reply_to(client: u128) -> impl Fn(&Message) -> bool {
    move |message| matches!(message, Message::Reply { id, .. } if id.client.number == client)
}

#[test]
fn a_request_overtakes_a_flood_and_all_of_the_flood_is_answered_once() {
    for (requests, length) in [(16_000, 8), (500, 30_000)] {
        let (mut primary, put) = (Primary::new(Limits::default()), put("k", length));
        let flood = || from_client(1, (2..2 + requests).map(|client| request(client, 0, &put)));
        let mut told =
            primary.turn([flood(), flood(), from_client(2, [request(1, 0, &put)])].concat());
        told.extend((0..2).flat_map(|_| primary.round_trip()));
        let reply = told.iter().find(|it| is_reply_to(1)(it));
        let Some(Message::Reply { done, .. }) = reply else {
            panic!("no reply in two round trips")
        };
        assert!(u128::from(done.position) < requests / 3, "{done:?}");
        told.extend(primary.ask(Vec::new()));
        assert!(told.iter().all(|it| matches!(it, Message::Reply { .. })));
        assert_eq!(told.len() as u128, requests + 1);
    }
}

#[test]
fn what_exceeds_a_share_is_dropped_and_others_still_get_in() {
    let mut primary = Primary::new(Limits::default());
    let flood = from_client(1, (2..40_000).map(|client| request(client, 0, &[])));
    let told = primary.ask([flood, from_client(2, [request(1, 0, &[])])].concat());
    assert_eq!((told.len(), told.iter().any(is_reply_to(1))), (4096 + 16_384 + 1, true));
}

#[test]
fn long_replies_to_reads_are_spread_over_turns() {
    let mut primary = Primary::new(Limits::default());
    let get = KvCommand::Get { key: b"k".to_vec() }.encode().unwrap();
    let read = |it| {
        Message::Request(Command {
            id: RequestId::of_read(1, it),
            acknowledged: 0,
            payload: get[..].into(),
        })
    };
    primary.ask(from_client(1, [request(1, 0, &put("k", 30_000))]));
    primary.turn(from_client(1, (0..300).map(read)));
    let replies: Vec<usize> = (0..9).map(|_| primary.round_trip().len()).collect();
    assert!(
        replies.iter().sum::<usize>() == 300 && replies.iter().all(|it| *it < 150),
        "{replies:?}"
    );
}

#[test]
fn a_sender_gets_a_bounded_number_of_reports_in_a_turn() {
    let mut primary = Primary::new(Limits::default());
    let asks = |machine| from_client(machine, [StatusRequest::Status]);
    primary.turn([vec![asks(1); 1000].concat(), asks(2)].concat());
    assert_eq!(primary.reports, 32 + 1);
    primary.turn(asks(1));
    assert_eq!(primary.reports, 32 + 2);
}

#[test]
fn once_sessions_are_scarce_a_machine_opens_them_at_a_bounded_rate() {
    let mut primary = Primary::new(Limits { lease: 40, ..Limits::default() });
    let opened = |primary: &mut Primary, machine, numbers: Range<u128>| {
        primary.turn(from_client(machine, numbers.map(|number| Message::Open { number }))).len()
    };
    assert_eq!(opened(&mut primary, 1, 0..3000), 3000);
    primary.ask(from_client(1, (0..11).map(|client| request(client, 0, &[]))));
    assert_eq!([1, 1, 2].map(|machine| opened(&mut primary, machine, 0..3000)), [1024, 0, 1024]);
    primary.clock.pass(Duration::from_millis(250));
    assert_eq!(opened(&mut primary, 1, 0..1), 1);
}

#[test]
fn a_quota_confines_writes_to_its_prefix_and_bounds_their_size() {
    let mut primary = Primary::new(Limits::default());
    primary.ask(from_client(2, [request(2, 0, &put("b", 5000))]));
    let quota = Quota { prefix: "a/".to_owned(), bytes: 1000 };
    let (own, quota) = (quota.client_number(1), Some(Arc::new(quota)));
    let mut stolen = from_client(1, [request(2, 1, &put("a/1", 1))]);
    stolen[0].quota.clone_from(&quota);
    assert!(
        matches!(primary.ask(stolen)[..], [Message::Refused { .. }]),
        "the name is of another client"
    );
    let mut refusal = |sequence, payload: &[u8]| {
        // A frame with other messages takes another path.
        let messages = [request(own, sequence, payload), Message::Open { number: 1 }];
        let mut batch = from_client(1, messages.into_iter().take(1 + sequence as usize % 2));
        batch[0].quota.clone_from(&quota);
        match primary.ask(batch).iter().find(|it| !matches!(it, Message::Opened(_))) {
            Some(Message::Refused { reason: Refusal::StoreFull(full), .. }) => Some(*full),
            Some(Message::Reply { .. }) => None,
            other => panic!("{other:?}"),
        }
    };
    let delete =
        |key: &str| KvOperation::Delete { key: key.into(), condition: KvCondition::Always };
    let batch = |operations: &[KvOperation]| KvOperation::encode(operations).unwrap();
    let expire = KvOperation::Expire { key: b"a/1".to_vec(), time: u64::MAX };
    let outside =
        [put("a", 1), put("b", 1), batch(&[delete("a/1"), delete("b")]), batch(&[expire])];
    for (sequence, payload) in (0..).zip(outside) {
        assert_eq!(refusal(sequence, &payload), Some(StoreFull::FORBIDDEN));
    }
    assert_eq!([refusal(4, &put("a/1", 737)), refusal(5, &put("a/2", 1))], [None, None]);
    assert_eq!(
        refusal(6, &put("a/3", 1)),
        Some(StoreFull { bytes: 1000, limit: 1000, is_quota: true })
    );
    assert_eq!(refusal(5, &put("a/2", 1)), None, "a repeated request gets its answer");
    assert_eq!(refusal(7, &put("a/2", 0)), None, "it needs no room");
    assert_eq!([refusal(8, &batch(&[delete("a/1")])), refusal(9, &put("a/3", 1))], [None, None]);
}

/// The client fills the window in each round trip, with keys that expire at once.
#[test]
fn expiry_keeps_up_with_writes() {
    let (mut primary, mut most) = (Primary::new(Limits::default()), 0);
    for round in 0..20 {
        let write = |client| {
            let set = |number| KvOperation::Set {
                key: format!("{round:1000}/{client}/{number}").into(),
                value: Vec::new(),
                condition: KvCondition::Always,
                expire: Some(Duration::from_millis(1)),
            };
            request(client, round, &KvOperation::encode(&Vec::from_iter((0..30).map(set))).unwrap())
        };
        primary.turn(from_client(1, (1..=16).map(write)));
        primary.clock.pass(Duration::from_millis(10));
        primary.round_trip();
        let machine = primary.host.state().as_leader().unwrap().executor().machine();
        let keys = machine.downcast_ref::<KvStore>().unwrap().count();
        most = if round < 15 { 0 } else { most.max(keys) };
    }
    assert!((1..=5 * 16 * 30).contains(&most), "{most} keys");
}
