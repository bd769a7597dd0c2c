//! Tests that one client cannot take the whole of a primary: its window, its turns, its sessions or its store.

use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use synod_machine::batch::{KvCondition, KvOperation};
use synod_machine::kv::{KvCommand, KvStore};
use synod_paxos::{
    AnyStateMachine, ClientId, Command, Instance, Limits, Message, Refusal, RequestId,
    RestoreError, StateMachine, StoreFull, Timing,
};

use super::peers::{ACCEPTOR, Peers, agreements, datagrams, messages_of};
use crate::membership::party::Party;
use crate::model::simulation::cluster::environment::VirtualClock;
use crate::net::pump::Turn;
use crate::status::StatusRequest;
use crate::wire::datagram::Datagram;
use crate::wire::keys::Quota;
use crate::wire::log::LogMessage;
use crate::wire::receipt::Receipt;
use crate::wire::{Header, Kind, open};

fn request(client: u128, sequence: u64, payload: &[u8]) -> Message {
    let id = RequestId { client: ClientId { lease_start: Instance(0), number: client }, sequence };
    Message::Request(Command { id, acknowledged: 0, payload: payload.into() })
}

fn put(key: &str, length: usize) -> Vec<u8> {
    KvCommand::Put { key: key.into(), value: vec![7; length] }.encode().unwrap()
}

/// A primary whose only acceptor answers when the test says so.
struct Primary {
    peers: Peers,
    /// The answers of the acceptor that are on their way.
    answers: Vec<LogMessage>,
    /// The number of status reports so far.
    reports: usize,
    receipts: Vec<Receipt>,
}

impl Primary {
    /// Returns the primary, and the header of frames from its clients.
    fn new(limits: Limits) -> (Self, Header) {
        Primary::with(limits, KvStore::default())
    }

    fn with(limits: Limits, machine: impl StateMachine) -> (Self, Header) {
        let timing = Timing { propose: Some(Duration::ZERO..Duration::ZERO), ..Timing::NEVER };
        let peers = Peers::of_primary(limits, AnyStateMachine::new(machine), timing);
        let header = peers.header(Party::Client);
        let mut primary = Primary { peers, answers: Vec::new(), reports: 0, receipts: Vec::new() };
        primary.ask(Vec::new());
        (primary, header)
    }

    /// Runs one turn, and returns the messages to clients.
    fn turn(&mut self, batch: Vec<Datagram>) -> Vec<Message> {
        self.peers.wire.clock.pass(Duration::from_millis(1));
        self.peers.turn(batch);
        let mut told = Vec::new();
        for (to, frame) in self.peers.frames() {
            self.reports += usize::from(open(&frame).unwrap().kind == Kind::Report);
            self.receipts.extend(messages_of::<Receipt>(&frame));
            if to == ACCEPTOR {
                self.answers.extend(agreements(&frame));
            } else {
                told.extend(messages_of::<Message>(&frame));
            }
        }
        told
    }

    /// Lets the acceptor's answers arrive.
    fn round_trip(&mut self) -> Vec<Message> {
        let answers = std::mem::take(&mut self.answers);
        self.turn(datagrams(self.peers.header(ACCEPTOR), 0, answers))
    }

    /// Runs turns until the primary has nothing more to do.
    fn ask(&mut self, batch: Vec<Datagram>) -> Vec<Message> {
        let mut told = self.turn(batch);
        while !self.answers.is_empty() || self.peers.host.deadline().is_some() {
            told.extend(self.round_trip());
        }
        told
    }
}

fn is_reply_to(client: u128) -> impl Fn(&Message) -> bool {
    move |message| matches!(message, Message::Reply { id, .. } if id.client.number == client)
}

#[test]
fn a_request_overtakes_a_flood_and_all_of_the_flood_is_answered_once() {
    for (requests, length) in [(16_000, 8), (500, 30_000)] {
        let (mut primary, header) = Primary::new(Limits::default());
        let put = put("k", length);
        let flood =
            || datagrams(header, 1, (2..2 + requests).map(|client| request(client, 0, &put)));
        let mut told =
            primary.turn([flood(), flood(), datagrams(header, 2, [request(1, 0, &put)])].concat());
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
    let (mut primary, header) = Primary::new(Limits::default());
    let flood = datagrams(header, 1, (2..40_000).map(|client| request(client, 0, &[])));
    let told = primary.ask([flood, datagrams(header, 2, [request(1, 0, &[])])].concat());
    // A new primary takes 16 commands at once, and one client gets half of the queue.
    assert_eq!((told.len(), told.iter().any(is_reply_to(1))), (16 + 16_384 + 1, true));
}

#[test]
fn long_replies_to_reads_are_spread_over_turns() {
    let (mut primary, header) = Primary::new(Limits::default());
    let get = KvCommand::Get { key: b"k".to_vec() }.encode().unwrap();
    let read = |it| {
        Message::Request(Command {
            id: RequestId::of_read(1, it),
            acknowledged: 0,
            payload: get[..].into(),
        })
    };
    primary.ask(datagrams(header, 1, [request(1, 0, &put("k", 30_000))]));
    primary.turn(datagrams(header, 1, (0..300).map(read)));
    let replies: Vec<usize> = (0..9).map(|_| primary.round_trip().len()).collect();
    assert!(
        replies.iter().sum::<usize>() == 300 && replies.iter().all(|it| *it < 150),
        "{replies:?}"
    );
}

#[test]
fn a_sender_gets_a_bounded_number_of_reports_in_a_turn() {
    let (mut primary, header) = Primary::new(Limits::default());
    let asks = |machine| datagrams(header, machine, [StatusRequest::Status]);
    primary.turn([vec![asks(1); 1000].concat(), asks(2)].concat());
    assert_eq!(primary.reports, 32 + 1);
    primary.turn(asks(1));
    assert_eq!(primary.reports, 32 + 2);
}

#[test]
fn once_sessions_are_scarce_a_machine_opens_them_at_a_bounded_rate() {
    let (mut primary, header) = Primary::new(Limits { lease: 40, ..Limits::default() });
    let opened = |primary: &mut Primary, machine, numbers: Range<u128>| {
        primary
            .turn(datagrams(header, machine, numbers.map(|number| Message::Open { number })))
            .len()
    };
    assert_eq!(opened(&mut primary, 1, 0..3000), 3000);
    primary.ask(datagrams(header, 1, (0..11).map(|client| request(client, 0, &[]))));
    assert_eq!([1, 1, 2].map(|machine| opened(&mut primary, machine, 0..3000)), [1024, 0, 1024]);
    primary.peers.wire.clock.pass(Duration::from_millis(250));
    assert_eq!(opened(&mut primary, 1, 0..1), 1);
}

#[test]
fn a_quota_confines_writes_to_its_prefix_and_bounds_their_size() {
    let (mut primary, header) = Primary::new(Limits::default());
    primary.ask(datagrams(header, 2, [request(2, 0, &put("b", 5000))]));
    let quota = Quota { prefix: "a/".to_owned(), bytes: 1000 };
    let (own, quota) = (quota.client_number(1), Some(Arc::new(quota)));
    let mut stolen = datagrams(header, 1, [request(2, 1, &put("a/1", 1))]);
    stolen[0].quota.clone_from(&quota);
    assert!(
        matches!(primary.ask(stolen)[..], [Message::Refused { .. }]),
        "the name is of another client"
    );
    let mut refusal = |sequence, payload: &[u8]| {
        // A frame with other messages takes another path.
        let messages = [request(own, sequence, payload), Message::Open { number: 1 }];
        let mut batch = datagrams(header, 1, messages.into_iter().take(1 + sequence as usize % 2));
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
    let (mut primary, header) = Primary::new(Limits::default());
    let mut most = 0;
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
        primary.turn(datagrams(header, 1, (1..=16).map(write)));
        primary.peers.wire.clock.pass(Duration::from_millis(10));
        primary.round_trip();
        let machine = primary.peers.leader().executor().machine();
        let keys = machine.downcast_ref::<KvStore>().unwrap().count();
        most = if round < 15 { 0 } else { most.max(keys) };
    }
    assert!((1..=5 * 16 * 30).contains(&most), "{most} keys");
}

const MILLI: Duration = Duration::from_millis(1);

/// Takes 10 ms on this clock for each command.
#[derive(Clone, Default)]
struct Slow(Arc<OnceLock<VirtualClock>>);

impl StateMachine for Slow {
    fn apply(&mut self, _: &[u8]) -> Vec<u8> {
        self.0.get().unwrap().pass(10 * MILLI);
        Vec::new()
    }

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(_: &[u8]) -> Result<Self, RestoreError> {
        Ok(Slow::default())
    }
}

/// Returns a primary that has measured its slow state machine.
fn slow_primary() -> (Primary, Header) {
    let machine = Slow::default();
    let (mut primary, header) = Primary::with(Limits::default(), machine.clone());
    machine.0.get_or_init(|| primary.peers.wire.clock.clone());
    for client in 1000..1004 {
        primary.ask(datagrams(header, 1, [request(client, 0, &[])]));
    }
    (primary, header)
}

#[test]
fn a_slow_primary_takes_a_fifth_of_a_second_from_one_client_and_refuses_the_rest_at_once() {
    let (mut primary, header) = slow_primary();
    let requests = (0..300).map(|client| request(client, 0, &[]));
    primary.turn(datagrams(header.with_timeout(60_000 * MILLI), 1, requests));
    let (in_flight, _) = primary.peers.leader().unanswered(false);
    assert!((2..=10).contains(&in_flight), "{in_flight}");
    let (taken, refused): (Vec<Receipt>, Vec<Receipt>) =
        primary.receipts.iter().partition(|receipt| receipt.is_taken);
    assert!(taken.last().is_some_and(|last| last.wait() > 200 * MILLI), "{taken:?}");
    assert_eq!(refused.len(), 300 - in_flight - 21);
    assert!(refused.iter().all(|receipt| receipt.wait() == 105 * MILLI), "{refused:?}");
    assert_eq!(primary.ask(Vec::new()).len(), in_flight + 21, "what was taken is finished");
}

#[test]
fn a_slow_primary_takes_the_first_request_of_a_client_if_it_can_answer_within_the_timeout() {
    let answered = |timeout: Option<Duration>| {
        let (mut primary, header) = slow_primary();
        let header = timeout.map_or(header, |timeout| header.with_timeout(timeout));
        let of_client = |client: u8| datagrams(header, client, [request(client.into(), 0, &[])]);
        let began = primary.peers.wire.clock.elapsed();
        let answers = primary.ask((1..=200).flat_map(of_client).collect()).len();
        let took = primary.peers.wire.clock.elapsed() - began;
        assert!(timeout.is_none_or(|timeout| took <= timeout), "{took:?}");
        assert_eq!(
            primary.receipts.is_empty(),
            timeout.is_none(),
            "a client without a timeout gets none"
        );
        answers
    };
    assert!((80..100).contains(&answered(Some(1000 * MILLI))));
    assert_eq!([answered(Some(3000 * MILLI)), answered(None)], [200, 200]);
}

#[test]
fn a_queued_request_is_not_proposed_after_its_client_has_given_up() {
    let (mut primary, header) = slow_primary();
    let requests = (0..20).map(|client| request(client, 0, &[]));
    primary.turn(datagrams(header.with_timeout(1000 * MILLI), 1, requests));
    let (in_flight, _) = primary.peers.leader().unanswered(false);
    assert!(in_flight < 20 && primary.receipts.iter().all(|receipt| receipt.is_taken));
    primary.peers.wire.clock.pass(1000 * MILLI);
    assert_eq!(primary.ask(Vec::new()).len(), in_flight);
}
