//! Tests of which reads a primary takes, and of what a local read shows.

use std::sync::Arc;

use super::bench::*;
use crate::*;

/// Returns the epoch after a Close in this instance, with the same members.
fn next_epoch(close: Instance) -> Epoch {
    let seats = |id: fn(usize) -> _| {
        let seat = |place| Participant { place, id: id(place.into()), disk: DiskId::FOUNDER };
        (0..3).map(seat).collect()
    };
    let roster = Roster {
        number: 1,
        leaders: seats(leader),
        acceptors: seats(acceptor),
        quorums: Quorums::Majority,
        learners: Vec::new(),
        details: Vec::new(),
    };
    Epoch::after(close, &roster.encode()).unwrap()
}

/// The follower misses the Close in instance 0, and learns a void decree in instance 1. The next epoch decides that
/// instance anew, and the read must see it.
#[test]
fn a_void_decree_after_a_snapshot_does_not_count_for_a_read() {
    let mut follower = Bench::follower(1, Limits::default());
    follower.hear(leader(0), heartbeat(ballot(1, 0), 0));
    follower.hear_votes(2, &vote(ballot(1, 0), 1, decree(0)));
    let id = RequestId::of_read(7, 0);
    let read = Message::Request(Command::local_read(id, &[]));
    assert_eq!(follower.hear(client(0), read.clone()), [(leader(0), read)]);
    let done = Done { instance: Instance(2), position: 0, answer: Answer::Reply([].into()) };
    follower.hear(leader(0), Message::Reply { id, done });

    let (until, epoch) = (Instance(1), next_epoch(Instance(0)));
    let snapshot = Snapshot { until, epoch, ..follower.as_leader().back_up() };
    let sent = follower.hear(leader(0), Message::Snapshot(Arc::new(snapshot)));

    assert_eq!(follower.as_leader().epoch().number, 1);
    assert!(sent.iter().all(|(to, _)| *to != client(0)), "{sent:?}");
}

#[test]
fn the_reads_of_others_keep_out_neither_a_leader_nor_the_clients() {
    // The clients count as one sender, because the host makes them take turns.
    let senders = [client(0), leader(0), leader(1), leader(2)];
    let setup = Arc::new(Setup { reads: 64, ..Setup::clone(&three(Limits::default())) });
    for first in senders {
        let mut primary = Bench::leader(0, Start::Campaign, Arc::clone(&setup)).elected();
        let mut numbers = 0..;
        let mut is_taken = |sender| {
            let id = RequestId::of_read(7, numbers.next().unwrap());
            let sent = primary.hear(sender, Message::Request(Command::local_read(id, &[])));
            sent != [(sender, Message::Refused { id, reason: Refusal::Overloaded })]
        };
        assert!((0..setup.reads).all(|_| is_taken(first)));
        for sender in senders {
            assert_eq!(is_taken(sender), sender != first);
            assert!(!is_taken(sender));
        }
        assert!(!is_taken(client(1)));
    }
}
