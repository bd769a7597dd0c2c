//! Tests when a leader that has fallen behind asks for decrees, and for which.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use synod_paxos::{
    Answer, Ballot, Command, Decree, Done, Instance, LeaderId, Limits, Message, RequestId, Timing,
};

use super::hosts::{follower_with, setup};
use super::peers::Peers;
use crate::fixtures::common::{environment, identity_of};
use crate::host::machine::readers::{Desk, Readers, Wanted};
use crate::host::prepared::Prepared;
use crate::membership::party::Party;
use crate::model::simulation::cluster::environment::VirtualClock;
use crate::storage::journal::MemoryJournal;
use crate::wire::me::Me;

const PRIMARY: Party = Party::Leader(LeaderId(0));
const FOLLOWER: Party = Party::Leader(LeaderId(1));
const RELAY: Party = Party::Leader(LeaderId(2));

/// The end of the primary's log.
const END: u64 = 100;
/// A follower repeats a read within this time.
const TIMEOUT: Duration = Duration::from_millis(100);

/// Starts a follower without timers, for which each page is full. It has asked the primary for the whole log.
/// Also returns the desk at which its program orders views.
fn laggard() -> (Peers, Arc<Desk>) {
    let node = follower_with(setup(3, Limits { page: 1, ..Limits::default() }), Timing::NEVER);
    let identity = identity_of(&[("n1", true, true), ("n2", true, false), ("n3", true, false)]);
    let me = Me::new(FOLLOWER, Arc::new(identity));
    let environment = environment(&VirtualClock::default(), 1);
    let mut prepared = Prepared::new(me, node, MemoryJournal::default(), &environment);
    let readers = Readers::new(7);
    let desk = Arc::clone(&readers.desk);
    prepared.services.role.leader_mut().unwrap().readers = readers;
    let mut peers = Peers::of(prepared);
    assert_eq!(request(&mut peers, PRIMARY, heartbeat()), Some(0..END));
    (peers, desk)
}

fn heartbeat() -> Message {
    Message::Heartbeat { ballot: Ballot { round: 1, leader: LeaderId(0) }, chosen: Instance(END) }
}

/// A page with one decree. The last page of an answer names the end of the request, and each other one its own end.
fn page(instance: u64, until: u64) -> Message {
    let decrees = [Decree::Noop].into_iter().collect();
    Message::Chosen { first: Instance(instance), decrees, until: Instance(until) }
}

/// Delivers a message, and returns the instances for which the follower then asks.
fn request(peers: &mut Peers, from: Party, message: Message) -> Option<Range<u64>> {
    peers.hear(from, message);
    let mut requests = peers.messages().into_iter().filter_map(|message| match message {
        Message::CatchUp { from, until } => Some(from.0..until.0),
        _ => None,
    });
    let first = requests.next();
    assert_eq!(requests.next(), None);
    first
}

#[test]
fn the_next_request_follows_the_whole_answer_in_any_order() {
    let answer = [page(0, 1), page(1, 2), page(2, END)];
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let (mut peers, _) = laggard();
        let mut deliver = |index: usize| request(&mut peers, PRIMARY, answer[index].clone());
        assert_eq!(order.map(&mut deliver), [None, None, Some(3..END)], "{order:?}");
        assert_eq!(order.map(&mut deliver), [None, None, None], "{order:?} again");
    }
}

#[test]
fn a_lost_page_starts_no_second_series_of_requests() {
    let (mut peers, _) = laggard();
    assert_eq!(request(&mut peers, PRIMARY, page(0, 1)), None);
    assert_eq!(request(&mut peers, PRIMARY, page(2, END)), None);
    assert_eq!(request(&mut peers, PRIMARY, heartbeat()), Some(1..3));
    assert_eq!(request(&mut peers, PRIMARY, page(1, 2)), Some(3..END));
    assert_eq!(request(&mut peers, PRIMARY, page(2, 3)), None);
}

#[test]
fn a_follower_asks_for_no_relay_while_the_primary_is_only_late() {
    let reads = |peers: &mut Peers, wait| {
        peers.wait(wait);
        let read = |message| match message {
            Message::Request(read) => Some(read),
            _ => None,
        };
        peers.messages().into_iter().filter_map(read).collect::<Vec<_>>()
    };
    let is_relayed = |read: &Command| read.view().is_relayed_read();
    for late_answers in [1, 2] {
        let (mut peers, desk) = laggard();
        let _order = desk.order(Wanted::Current, None);
        let id = reads(&mut peers, Duration::ZERO)[0].id;
        for _ in 0..late_answers {
            assert!(reads(&mut peers, 2 * TIMEOUT).iter().any(is_relayed));
            let done =
                Done { instance: Instance(END), position: 0, answer: Answer::Reply([].into()) };
            peers.hear(PRIMARY, Message::Reply { id, done });
        }

        assert_eq!(reads(&mut peers, 2 * TIMEOUT).iter().any(is_relayed), late_answers == 1);
        assert!(reads(&mut peers, 4 * TIMEOUT).iter().any(is_relayed));
    }
}

/// The follower of these tests is the relay here, and the third leader is cut off from the primary.
#[test]
fn a_relay_without_the_log_speaks_only_for_the_primary() {
    const CUT_OFF: Party = RELAY;
    let id = RequestId::of_read(9, 0);
    let done = Done { instance: Instance(END), position: 0, answer: Answer::Reply([].into()) };
    let index = Message::Reply { id, done };
    let is_answered = |peers: &mut Peers| {
        peers.hear(CUT_OFF, Message::Request(Command::relayed_read(id)));
        peers.messages().contains(&index)
    };
    let (mut peers, _) = laggard();
    assert!(!is_answered(&mut peers));
    for _ in 0..2 {
        peers.hear(PRIMARY, index.clone());
        assert_eq!([is_answered(&mut peers), is_answered(&mut peers)], [true, false]);
    }

    let catch_up = Message::CatchUp { from: Instance(50), until: Instance(END) };
    assert_eq!(request(&mut peers, CUT_OFF, catch_up), Some(50..END));
    for (sender, is_forwarded) in [(PRIMARY, true), (CUT_OFF, false)] {
        peers.hear(sender, page(50, END));
        assert_eq!(peers.messages().contains(&page(50, END)), is_forwarded);
    }
}
