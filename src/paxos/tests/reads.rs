//! Tests of which reads a primary takes, and of what a local read shows.

use std::sync::Arc;

use stateright::actor::Id;

use super::bench::*;
use crate::*;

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

/// The answer that the log ends at this instance.
fn index(id: RequestId, end: u64) -> Message {
    Message::Reply {
        id,
        done: Done { instance: Instance(end), position: 0, answer: Answer::Reply([].into()) },
    }
}

/// Returns a follower of L1 with an empty log. It has got this read, and L1 has said that the log has two decrees.
fn behind_on(from: Id, read: &Command) -> Bench {
    let mut follower = Bench::follower(1, Limits::default());
    follower.hear(leader(0), heartbeat(ballot(1, 0), 0));
    follower.hear(from, Message::Request(read.clone()));
    follower.hear(leader(0), index(read.id, 2));
    follower
}

#[test]
fn a_follower_that_lacks_the_log_for_a_repeated_read_asks_a_relay() {
    let read = Command::local_read(RequestId::of_read(7, 0), &[]);
    let relayed = Message::Request(Command::relayed_read(read.id));
    let sent = behind_on(client(0), &read).hear(client(0), Message::Request(read));
    assert!(sent.contains(&(leader(2), relayed)), "{sent:?}");
}

#[test]
fn a_relay_without_the_log_answers_once_for_each_answer_of_the_primary() {
    let read = Command::relayed_read(RequestId::of_read(7, 0));
    let answer = (leader(2), index(read.id, 2));
    let mut relay = behind_on(leader(2), &read);
    for is_answered in [true, false] {
        assert_eq!(
            relay.hear(leader(2), Message::Request(read.clone())).contains(&answer),
            is_answered
        );
    }
}

#[test]
fn a_read_waits_until_a_quorum_has_confirmed_the_primary() {
    let mut primary = Bench::primary(0, Limits::default());
    let id = RequestId::of_read(7, 0);
    primary.hear(client(0), Message::Request(Command::local_read(id, &[])));
    for number in 0..2 {
        assert_eq!(Vec::from_iter(primary.as_leader().waiting_reads()), [(client(0), id)]);
        primary.hear(acceptor(number), Message::Confirmed { ballot: ballot(1, 0), poll: 1 });
    }
    assert_eq!(primary.sent, [(client(0), index(id, 0))]);
    assert_eq!(primary.as_leader().waiting_reads().count(), 0);
}

/// The log may have grown since the primary has answered the earlier read.
#[test]
fn a_relay_asks_the_primary_anew_for_the_next_read_of_a_follower() {
    let [first, next] = [0, 1].map(|number| Command::relayed_read(RequestId::of_read(7, number)));
    let asked = Message::Request(Command::local_read(next.id, &[]));
    let sent = behind_on(leader(2), &first).hear(leader(2), Message::Request(next));
    assert_eq!(sent, [(leader(0), asked)]);
}
