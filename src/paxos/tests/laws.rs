//! Properties that must hold for every sequence of messages, and what the checks read of an actor.

use std::borrow::Cow;

use super::bench::*;
use crate::*;
use proptest::prelude::*;
use stateright::actor::{Actor, Id, Out};

/// Small limits, so that random messages often concern the same instances.
const TIGHT: Limits = Limits {
    rounds: 4,
    instances: 5,
    window: 2,
    waiting: 2,
    client_window: 3,
    lease: 3,
    reply_bytes: 2,
    snapshot: 100,
    page: 60,
    run: 80,
    pages: 2,
    resend: 2,
    missed: 2,
    patience: 2,
    backoff: 2,
};

fn ballots() -> impl Strategy<Value = Ballot> {
    (1u32..4, 0u16..3).prop_map(|(round, leader)| ballot(round, leader))
}

fn decrees() -> impl Strategy<Value = Decree> {
    prop_oneof![Just(Decree::Noop), (0u64..4).prop_map(decree)]
}

fn votes() -> impl Strategy<Value = Vote> {
    (ballots(), 0u64..6, decrees()).prop_map(|(b, i, decree)| vote(b, i, decree))
}

/// Generates runs, which have the decrees of one to three consecutive instances.
fn runs() -> impl Strategy<Value = Batch> {
    (ballots(), 0u64..6, prop::collection::vec(decrees(), 1..4)).prop_map(
        |(ballot, first, decrees)| Batch {
            ballot,
            first: Instance(first),
            decrees: decrees.into_iter().collect(),
        },
    )
}

/// Generates messages from leaders to an acceptor. Each leader uses only its own ballots.
fn proposals() -> impl Strategy<Value = (Id, Message)> {
    prop_oneof![
        (ballots(), 0u64..6, 0u32..4).prop_map(|(ballot, from, pages)| (
            ballot,
            Message::Prepare { ballot, from: Instance(from), pages }
        )),
        (ballots(), 0u64..7).prop_map(|(b, chosen)| (b, heartbeat(b, chosen))),
        runs().prop_map(|run| (run.ballot, Message::Accept(run))),
    ]
    .prop_map(|(b, message)| (leader(b.leader.0.into()), message))
}

/// Generates messages from all other parties to leader 1.
fn to_a_leader() -> impl Strategy<Value = (Id, Message)> {
    let acceptors = || (0usize..3).prop_map(acceptor);
    let peers = || prop::sample::select(vec![leader(0), leader(2)]);
    let reported = prop::collection::vec(votes(), 0..3);
    let told = prop::collection::vec(decrees(), 1..3);
    prop_oneof![
        3 => (0usize..2, 0u64..4, 0u64..2).prop_map(|(n, sequence, acknowledged)| {
            let command = Command { acknowledged, ..command(sequence) };
            (client(n), Message::Request(command))
        }),
        4 => (acceptors(), ballots(), reported, 0u64..2, prop::option::weighted(0.2, 1u64..4))
            .prop_map(|(id, b, votes, from, next)| (id, page(b, from, &votes, next))),
        4 => (acceptors(), runs()).prop_map(|(id, run)| (id, Message::Accepted(run))),
        1 => (acceptors(), ballots()).prop_map(|(id, b)| (id, nack(ballot(1, 1), b))),
        1 => (ballots(), 0u64..6)
            .prop_map(|(b, i)| (leader(b.leader.0.into()), heartbeat(b, i))),
        1 => ballots().prop_map(|b| (leader(b.leader.0.into()), Message::Candidacy { ballot: b })),
        1 => (acceptors(), ballots(), 0u64..6).prop_map(|(id, b, i)| (id, heartbeat(b, i))),
        1 => (acceptors(), 0u64..6, 0u64..6)
            .prop_map(|(id, from, until)| (id, catch_up(from, until))),
        1 => (peers(), 0u64..6, told, 0u64..6)
            .prop_map(|(id, i, told, until)| (id, chosen(i, &told, until))),
        1 => (peers(), 0u64..6, 0u64..6).prop_map(|(id, from, until)| (id, catch_up(from, until))),
    ]
}

/// The next input of a leader: a message, or a timer that fires.
#[derive(Clone, Debug)]
enum Event {
    Hear(Id, Message),
    Fire(Timer),
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let timers = vec![Timer::Election, Timer::Election, Timer::Resend, Timer::Heartbeat];
    let event = prop_oneof![
        6 => to_a_leader().prop_map(|(from, message)| Event::Hear(from, message)),
        1 => prop::sample::select(timers).prop_map(Event::Fire),
    ];
    prop::collection::vec(event, 0..40)
}

proptest! {
    /// PMS 2.5, "stable storage": an acceptor may save only the changes of each step, or its whole state. Both kinds of
    /// saving restore the same state after a crash. PMMC 2.2, A1: the ballot of an acceptor only grows.
    #[test]
    fn saving_changes_is_as_good_as_saving_everything(
        said in prop::collection::vec(proposals(), 0..30)
    ) {
        let mut changes = Bench::acceptor(TIGHT);
        let role = changes.node.role().clone();
        let mut everything = Bench::start(role.clone(), Saving::Everything, None);
        let mut nothing = Bench::start(role, Saving::Nothing, None);
        for (from, message) in said {
            let before = changes.as_acceptor().promised();
            let sent = changes.hear(from, message.clone());
            prop_assert!(changes.as_acceptor().promised() >= before);
            prop_assert_eq!(&everything.hear(from, message.clone()), &sent);
            prop_assert_eq!(nothing.hear(from, message), sent);
            let durable = changes.state.durable();
            prop_assert!(nothing.saved.is_empty());
            prop_assert_eq!(everything.saved.is_empty(), changes.saved.is_empty());
            prop_assert!(everything.saved.is_empty() || everything.saved == durable.0);
        }
        prop_assert_eq!(changes.restart(changes.disk()).state.durable(), changes.state.durable());
    }

    /// PMS 2.1: messages "can be duplicated". An acceptor answers a duplicate in the same way, and its state stays the
    /// same. Each vote that it sends is also in its state.
    #[test]
    fn an_acceptor_that_hears_twice_is_as_if_it_heard_once(
        said in prop::collection::vec(proposals(), 0..30)
    ) {
        let mut bench = Bench::acceptor(TIGHT);
        for (from, message) in said {
            let sent = bench.hear(from, message.clone());
            for (_, answer) in &sent {
                let Message::Accepted(told) = answer else { continue };
                let is_cast = |told: Vote| bench.as_acceptor().votes().any(|vote| vote == told);
                prop_assert!(told.votes().all(is_cast));
            }
            let state = bench.state.clone();
            prop_assert_eq!(bench.hear(from, message), sent);
            prop_assert_eq!((&bench.state, bench.saved.len()), (&state, 0));
        }
    }

    /// PMS 2.1: messages "can be duplicated". A duplicate does not change the state of a leader, or make it propose
    /// anything again. Only an acceptor that asks for decrees gets proposals each time.
    #[test]
    fn a_leader_that_hears_twice_is_as_if_it_heard_once(events in events()) {
        let mut bench = Bench::candidate(1, TIGHT);
        for event in events {
            let (from, message) = match event {
                Event::Fire(timer) => {
                    bench.fire(timer);
                    continue;
                }
                Event::Hear(from, message) => (from, message),
            };
            bench.hear(from, message.clone());
            if matches!(message, Message::CatchUp { .. }) && (0..3).map(acceptor).any(|id| id == from) {
                continue;
            }
            let state = bench.state.clone();
            let again = bench.hear(from, message);
            prop_assert_eq!((&bench.state, bench.saved.len()), (&state, 0));
            let accepts = again.iter().any(|(_, m)| matches!(m, Message::Accept(_)));
            prop_assert!(!accepts, "proposed again");
        }
    }

    /// House rule: the model lends a state to an actor, which copies the state only to change it. Chosen decrees never
    /// change, and rounds never decrease.
    #[test]
    fn a_lent_state_and_an_owned_one_come_out_the_same(events in events()) {
        let mut bench = Bench::candidate(1, TIGHT);
        for event in events {
            let before = bench.state.clone();
            let (mut lent, mut out) = (Cow::Borrowed(&before), Out::new());
            match event {
                Event::Fire(timer) => {
                    bench.node.on_timeout(Id::default(), &mut lent, &timer, &mut out);
                    bench.fire(timer);
                }
                Event::Hear(from, message) => {
                    let heard = message.clone();
                    bench.node.on_msg(Id::default(), &mut lent, from, heard, &mut out);
                    bench.hear(from, message);
                }
            }
            prop_assert_eq!(matches!(lent, Cow::Borrowed(_)), bench.state == before);
            prop_assert_eq!(&*lent, &bench.state);
            let (old, new) = (before.as_leader().unwrap(), bench.as_leader());
            prop_assert!(new.round() >= old.round());
            prop_assert!(old.learner().chosen().all(|(at, it)| new.learner().get(at) == Some(it)));
            prop_assert_eq!(new.neglected(), []);
        }
    }
}

#[test]
fn a_primary_with_too_many_open_bytes_is_noticed() {
    let mut primary = Bench::primary(0, Limits::default());
    for sequence in 0..3 {
        primary.hear(client(0), request(sequence));
    }
    let is_within = |open_bytes| {
        let mut setup = Setup::new(members(3, Quorums::Majority), Limits::default());
        setup.capacities.open_bytes = open_bytes;
        primary.as_leader().is_within(&setup).is_ok()
    };
    let before_the_last = 2 * Decree::size_of(Some(command(0).view()));
    assert!(is_within(before_the_last) && !is_within(before_the_last - 1));
}

#[test]
fn an_acceptor_remembers_how_far_the_latest_primary_knows_the_log() {
    let mut acceptor = Bench::acceptor(Limits::default());
    acceptor.hear(leader(1), heartbeat(ballot(2, 1), 7));
    let vouched =
        [ballot(2, 1), ballot(1, 0)].map(|ballot| acceptor.as_acceptor().vouched_by(ballot));
    assert_eq!(vouched, [Instance(7), Instance(0)]);
}

#[test]
fn a_report_names_the_switches_that_are_off() {
    let names = Reductions::NONE.without(&[Switch::Nacks]).names();
    assert_eq!(Vec::from_iter(names), ["refusals"]);
}

/// A journal deletes a segment once its last vote is trimmed.
#[test]
fn a_record_names_its_last_vote_in_any_epoch() {
    let vote = vote(ballot(1, 0), 4, decree(0));
    for record in [Record::Voted(vote.clone()), Record::VotedBatch(Batch::of(vote))] {
        assert_eq!(record.in_epoch(1).last_vote(), Some(Instance(4)));
    }
    assert_eq!(Record::Promised(ballot(1, 0)).last_vote(), None);
}
