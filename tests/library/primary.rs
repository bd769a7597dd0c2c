//! What the host of a primary adds to its actor: votes without decrees, blocks that grow with the load, and ticks.

use std::ops::Range;
use std::time::Duration;

use synod_paxos::*;

use super::peers::{ACCEPTOR, LEADER, Peers, datagrams};
use crate::config::ClusterConfig;
use crate::env::Clock;
use crate::fixtures::common::first_request;
use crate::fixtures::machines::{Alarm, Diary};
use crate::membership::party::Party;
use crate::status::{Report, StatusRequest};
use crate::wire::log::{LogMessage, Reference};

const BALLOT: Ballot = Ballot { round: 1, leader: LeaderId(0) };

/// Starts a primary with the timing of a member.
fn primary_with(limits: Limits, machine: impl StateMachine) -> Peers {
    let config: ClusterConfig = ClusterConfig::sample("one", 1, 7101).unwrap().parse().unwrap();
    Peers::of_primary(limits, AnyStateMachine::new(machine), config.timing)
}

/// Sends the first request of each of these clients, each in a turn of its own.
fn request(primary: &mut Peers, clients: Range<u128>) {
    for client in clients {
        primary.hear(Party::Client, first_request(client, &[]));
    }
}

/// The instance after the takeover. The tests count from it.
const FIRST: Instance = Instance(1);

/// Returns the number of instances that are chosen after these votes.
fn vote(primary: &mut Peers, from: Party, ballot: Ballot, instances: Range<u64>) -> u64 {
    let instances = FIRST.plus(instances.start)..FIRST.plus(instances.end);
    primary.hear(from, LogMessage::Accepted(Reference { epoch: 0, ballot, instances }));
    primary.leader().learner().first_unchosen().0 - FIRST.0
}

/// Returns the lengths of the blocks that were proposed since the last call.
fn proposed(primary: &Peers) -> Vec<usize> {
    let length = |message| match message {
        LogMessage::Accept(_, Reference { instances, .. }) => {
            Some((instances.end.0 - instances.start.0) as usize)
        }
        _ => None,
    };
    primary.said().into_iter().filter_map(length).collect()
}

#[test]
fn votes_count_only_for_what_was_proposed_under_their_ballot_in_their_instances() {
    let mut primary = primary_with(Limits::default(), ());
    assert_eq!(vote(&mut primary, ACCEPTOR, BALLOT, 0..u64::MAX), 0, "nothing is proposed");
    request(&mut primary, 0..2);
    assert_eq!(vote(&mut primary, ACCEPTOR, Ballot { round: 2, ..BALLOT }, 0..2), 0);
    assert_eq!(vote(&mut primary, Party::Client, BALLOT, 0..2), 0);
    assert_eq!(
        vote(&mut primary, Party::Acceptor(AcceptorId(1)), BALLOT, 0..2),
        0,
        "there is no such acceptor"
    );
    assert_eq!(vote(&mut primary, ACCEPTOR, BALLOT, Range { start: 2, end: 0 }), 0);
    assert_eq!(vote(&mut primary, ACCEPTOR, BALLOT, 1..2), 0);
    assert_eq!(vote(&mut primary, ACCEPTOR, BALLOT, 0..1), 2);
}

#[test]
fn commands_share_a_block_while_the_acceptors_are_busy() {
    let mut primary = primary_with(Limits::default(), ());
    request(&mut primary, 0..9);
    assert_eq!(proposed(&primary), [1, 1]);
    vote(&mut primary, ACCEPTOR, BALLOT, 0..1);
    assert_eq!(proposed(&primary), [7], "as soon as a block is decided");
    for client in 9..13 {
        request(&mut primary, client..client + 1);
        primary.wait(Duration::from_micros(250));
    }
    assert_eq!(proposed(&primary), [4], "after a millisecond, however many more come");
}

/// Each request fills the queue, which must not keep a tick out.
#[test]
fn only_a_busy_primary_adds_ticks_and_users_see_them_as_no_ops() {
    let mut primary = primary_with(Limits { lease: 64, waiting: 1, ..Limits::default() }, ());
    primary.hear(Party::Client, Message::Request(Command::tick(1, Instance(0))));
    for client in 0..9 {
        request(&mut primary, client..client + 1);
        vote(&mut primary, ACCEPTOR, BALLOT, 0..u64::MAX);
        primary.wait(Duration::from_secs(1));
    }
    assert_eq!(proposed(&primary), [1, 1, 1, 2, 1, 1, 1, 2, 1]);
    primary.hear(Party::Client, StatusRequest::Log(Instance(5)));
    let Some(Report::Log(page)) = primary.said().into_iter().next() else { panic!("no page") };
    assert_eq!(page.entries[0], (Decree::Noop, false));
}

#[test]
fn repeated_requests_do_not_fill_the_queue_with_ticks() {
    let mut primary = primary_with(Limits { window: 1, ..Limits::default() }, Diary::default());
    for _ in 0..20 {
        request(&mut primary, 0..1);
        primary.wait(Duration::from_millis(log_time::RESOLUTION));
    }
    request(&mut primary, 1..2);
    let (pending, _) = primary.leader().unanswered(false);
    assert_eq!(pending, 4, "two commands, each after a tick");
}

#[test]
fn the_commands_of_elected_and_due_get_a_fresh_time_without_any_client() {
    let mut primary = primary_with(Limits::default(), Alarm::default());
    let elected_at = primary.wire.clock.since_1970();
    for _ in 0..300 {
        vote(&mut primary, ACCEPTOR, BALLOT, 0..u64::MAX);
        primary.hear(ACCEPTOR, Message::Confirmed { ballot: BALLOT, poll: 0 });
        primary.wait(Duration::from_millis(20));
    }
    let machine = primary.leader().executor().machine();
    let expected = [
        (b"elected".to_vec(), elected_at),
        (b"ring".to_vec(), elected_at + Duration::from_secs(5)),
    ];
    assert_eq!(machine.downcast_ref::<Alarm>().unwrap().applied, expected);
}

/// Answers each command and each read with its time.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Watch;

impl crate::TypedMachine for Watch {
    const NAME: &str = "watch";
    type Command = ();
    type Reply = Duration;

    fn apply(&mut self, context: Context, (): ()) -> Duration {
        context.time
    }

    fn query(&self, context: Context, (): &()) -> Option<Duration> {
        Some(context.time)
    }
}

#[test]
fn a_read_gets_no_later_time_than_a_command_that_is_applied_after_it() {
    let mut primary = primary_with(Limits { window: 2, ..Limits::default() }, crate::Typed(Watch));
    let payload = crate::encode(&()).unwrap();
    for client in 0..5 {
        primary.hear(Party::Client, first_request(client, &payload));
    }
    primary.wait(Duration::from_millis(50));
    let read = Command { id: RequestId::of_read(9, 0), acknowledged: 0, payload: payload.into() };
    primary.hear(Party::Client, Message::Request(read));
    primary.wait(Duration::from_millis(1));
    primary.hear(ACCEPTOR, Message::Confirmed { ballot: BALLOT, poll: 1 });
    for _ in 0..5 {
        vote(&mut primary, ACCEPTOR, BALLOT, 0..u64::MAX);
    }
    let timed = |message| match message {
        Message::Reply { id, done: Done { answer: Answer::Reply(time), .. } } => {
            Some((id.is_read(), crate::decode::<Duration>(&time).unwrap()))
        }
        _ => None,
    };
    let answers: Vec<_> = primary.messages().into_iter().filter_map(timed).collect();
    assert!(answers.len() == 6 && !answers[5].0, "the read passes a command: {answers:?}");
    assert!(answers.is_sorted_by_key(|(_, time)| *time), "{answers:?}");
}

#[test]
fn a_client_cannot_send_pieces() {
    let mut primary = primary_with(Limits::default(), ());
    let piece = pieces::Piece::of(&[7; 40_000], (0, 0), limits::MAX_COMMAND, 0);
    primary.hear(Party::Client, first_request(0, &piece));
    assert_eq!(primary.counters.rejected.get(), 1);
}

#[test]
fn the_repetitions_that_pile_up_during_a_stall_get_few_replies() {
    let mut primary = primary_with(Limits::default(), ());
    request(&mut primary, 0..1);
    vote(&mut primary, ACCEPTOR, BALLOT, 0..1);
    primary.frames();
    let request = datagrams(primary.header(Party::Client), 1, [first_request(0, &[])]).remove(0);
    primary.turn(vec![request; 200]);
    let is_reply = |message: &Message| matches!(message, Message::Reply { .. });
    assert_eq!(primary.said().into_iter().filter(is_reply).count(), 2);
}

#[test]
fn the_window_has_a_limit_in_bytes() {
    let mut primary = primary_with(Limits::default(), ());
    for client in 0..300 {
        // The requests of clients would first wait for the host's smaller window.
        primary.hear(LEADER, first_request(client, &[0; limits::MAX_COMMAND]));
    }
    primary.wait(Duration::from_millis(1));
    let open = |primary: &Peers| {
        let batches = primary.leader().proposed(BALLOT, spans::ALL);
        batches[0].first.0 - FIRST.0..batches[batches.len() - 1].end().0 - FIRST.0
    };
    let window = (limits::WINDOW_BYTES / limits::MAX_COMMAND) as u64;
    assert_eq!(open(&primary), 0..window);
    vote(&mut primary, ACCEPTOR, BALLOT, 0..3);
    assert_eq!(open(&primary), 3..window + 3);
}
