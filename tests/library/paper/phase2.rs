//! Tests of phase 2: what a primary proposes, when a decree is chosen, how leaders learn it, and when clients get their
//! answers.

use std::sync::Arc;

use crate::machine::Ledger;
use crate::machine::kv::{KvCommand, KvStore};
use crate::paxos::*;
use crate::tests::common::Touchy;

use super::bench::*;

const MINE: Ballot = Ballot { round: 2, leader: LeaderId(0) };

/// Creates a candidate with the ballot `MINE`, which has restarted once.
fn candidate(limits: Limits) -> Bench {
    Bench::candidate(0, limits).crash()
}

/// Creates a primary with the ballot `MINE`, which phase 1 does not force to propose anything.
fn primary(limits: Limits) -> Bench {
    let mut bench = candidate(limits);
    (0..2).for_each(|n| drop(bench.hear(acceptor(n), promise(MINE, &[]))));
    bench
}

/// The messages to all acceptors that propose these requests. Each pair has an instance and a sequence number.
fn proposals(proposed: &[(u64, u64)]) -> Sent {
    let accept = |(instance, sequence)| accept(MINE, instance, decree(sequence));
    proposed.iter().flat_map(|p| to_acceptors(&[0, 1, 2], &accept(*p))).collect()
}

/// PMS 3: a leader "can propose command 142 before it learns that its proposed command 141 has been
/// chosen".
#[test]
fn a_primary_does_not_wait_for_one_command_to_propose_the_next() {
    let mut bench = primary(Limits::default());
    for n in 0..3 {
        assert_eq!(bench.hear(client(0), request(n)), proposals(&[(n, n)]));
    }
}

/// PMS 2.3: "a learner must find out that a proposal has been accepted by a majority of acceptors". Only votes under
/// the same ballot count together, and each acceptor counts once.
#[test]
fn a_decree_is_chosen_by_a_quorum_under_one_ballot() {
    let vote = |b| accepted(b, 0, decree(0));
    let mut bench = Bench::follower(0, Limits::default());
    let told = [(0, ballot(2, 1)), (0, ballot(2, 1)), (1, ballot(2, 0)), (1, ballot(2, 2))];
    for (n, b) in told {
        bench.hear(acceptor(n), vote(b));
        assert_eq!(Vec::from_iter(bench.as_leader().learner().prefix()), []);
    }
    bench.hear(acceptor(1), vote(ballot(2, 1)));
    assert_eq!(Vec::from_iter(bench.as_leader().learner().prefix()), [decree(0)]);
    assert!(bench.as_leader().learner().voters(Instance(0), ballot(2, 1)).is_empty(), "counted");
    let before = bench.state.clone();
    bench.hear(acceptor(2), vote(ballot(2, 1)));
    assert_eq!(bench.state, before, "one more vote changes nothing");
}

/// Flexible Paxos, "Majority quorums", "Simple quorums" and "Grid quorums": a phase 2 quorum need not be a majority.
/// Two phase 2 quorums need not intersect.
#[test]
fn a_phase_2_quorum_chooses_and_less_does_not() {
    let set = |acceptors: [u8; 2]| acceptors.into_iter().map(AcceptorId).collect();
    let grid = Quorums::Sets { phase1: vec![set([0, 1])], phase2: vec![set([0, 2]), set([1, 3])] };
    let cases = [
        (Quorums::Majority, vec![0, 1, 2]),
        (Quorums::Sizes { phase1: 3, phase2: 2 }, vec![0, 3]),
        (Quorums::Sizes { phase1: 4, phase2: 1 }, vec![2]),
        (Quorums::Sizes { phase1: 1, phase2: 4 }, vec![3, 2, 1, 0]),
        (grid.clone(), vec![0, 3, 2]),
        (grid, vec![1, 0, 3]),
    ];
    for (quorums, needed) in cases {
        let mut bench = Bench::leader(0, Start::Follow, setup(4, quorums, Limits::default()));
        for (n, votes) in needed.iter().zip(1..) {
            bench.hear(acceptor(*n), accepted(MINE, 0, decree(0)));
            let chosen = bench.as_leader().learner().first_unchosen() == Instance(1);
            assert_eq!(chosen, votes == needed.len(), "{votes} of {needed:?}");
        }
    }
}

/// PMMC 2.1: a replica answers a client after it has performed the command. A replica performs commands in slot order.
#[test]
fn a_client_is_answered_once_its_command_is_chosen_and_applied() {
    let mut bench = primary(Limits::default());
    (0..2).for_each(|n| drop(bench.hear(client(n), request(n as u64))));
    assert_eq!(bench.hear_votes(1, &vote(MINE, 0, decree(0))), [], "not chosen");
    assert_eq!(bench.hear_votes(2, &vote(MINE, 1, decree(1))), [], "chosen, but not applied");
    assert_eq!(bench.as_leader().commands().count(), 0);
    let sent = bench.hear_votes(2, &vote(MINE, 0, decree(0)));
    assert_eq!(sent, [(client(0), reply(0, 0, 0)), (client(1), reply(1, 1, 1))]);
    assert!(bench.as_leader().commands().eq([command(0).view(), command(1).view()]));
}

/// PMMC 3: a client repeats a request until it gets a response. PMMC 2.1: `perform` recognises a repeated command.
#[test]
fn a_request_sent_again_gets_the_same_reply_and_is_applied_once() {
    let mut bench = primary(Limits::default());
    bench.hear(client(0), request(0));
    assert_eq!(bench.hear(client(1), request(0)), [], "in flight: not proposed again");
    let sent = bench.hear_votes(2, &vote(MINE, 0, decree(0)));
    assert_eq!(sent, [(client(1), reply(0, 0, 0))], "to whoever asked last");
    for _ in 0..2 {
        assert_eq!(bench.hear(client(0), request(0)), [(client(0), reply(0, 0, 0))]);
    }
    assert_eq!(bench.as_leader().executor().applied(), [Instance(0)]);
}

/// PMMC 2.1: a command may be decided for several slots, but a replica performs it only in the first of them. PMS 3:
/// the no-op "leaves the state unchanged".
#[test]
fn a_command_that_is_chosen_twice_is_applied_once_and_a_no_op_never() {
    let mut bench = Bench::follower(0, Limits::default());
    let history = [Decree::Noop, decree(0), Decree::Noop, decree(0), decree(1)];
    for (decree, i) in history.iter().zip(0..) {
        bench.hear_votes(2, &vote(MINE, i, decree.clone()));
    }
    assert_eq!(Vec::from_iter(bench.as_leader().learner().prefix()), history);
    assert_eq!(bench.as_leader().executor().applied(), [Instance(1), Instance(4)]);
    for (n, instance) in [(0, 1), (1, 4)] {
        assert_eq!(bench.hear(client(0), request(n)), [(client(0), reply(n, instance, n))]);
    }
}

/// House rule: after an acknowledgement, a leader forgets the reply, but still recognises the request. A later decree
/// with a lower acknowledgement does not change this.
#[test]
fn an_acknowledged_request_is_never_applied_again() {
    let mut bench = Bench::follower(0, Limits::default());
    let history = [(0, 0), (2, 1), (1, 0), (0, 0)];
    for ((sequence, acknowledged), i) in history.into_iter().zip(0..) {
        let decree = Decree::Command(Command { acknowledged, ..command(sequence) });
        bench.hear_votes(2, &vote(MINE, i, decree));
    }
    assert_eq!(bench.as_leader().executor().applied(), [Instance(0), Instance(1), Instance(2)]);
}

/// PMMC 2.1: a replica proposes its command for a new slot if another command was decided for the old slot.
#[test]
fn a_command_that_lost_its_instance_is_proposed_for_another() {
    let mut bench = primary(Limits::default());
    (0..2).for_each(|n| drop(bench.hear(client(0), request(n))));
    let sent = bench.hear(leader(1), chosen(0, &[decree(7)], 1));
    assert_eq!(sent, proposals(&[(2, 0)]));
    bench.hear_votes(2, &vote(MINE, 1, decree(1)));
    assert_eq!(bench.hear_votes(2, &vote(MINE, 2, decree(0))), [(client(0), reply(0, 2, 2))]);
}

/// PMMC 2.1: a command that lost its slot is proposed again before the waiting commands. A waiting command that has
/// been decided in the meantime is not proposed.
#[test]
fn a_command_that_lost_its_instance_comes_first() {
    let mut bench = primary(Limits { window: 1, ..Limits::default() });
    (0..3).for_each(|n| drop(bench.hear(client(0), request(n))));
    let sent = bench.hear(leader(1), chosen(0, &[decree(1)], 1));
    assert_eq!(sent, [vec![(client(0), reply(1, 0, 0))], proposals(&[(1, 0)])].concat());
    let sent = bench.hear_votes(2, &vote(MINE, 1, decree(0)));
    assert_eq!(sent, [vec![(client(0), reply(0, 1, 1))], proposals(&[(2, 2)])].concat());
}

/// PMS 3: a leader "can propose commands i + 1 through i + alpha commands after commands 1 through i are chosen". PMMC
/// 2.1 has the same limit, `slot_in < slot_out + WINDOW`.
#[test]
fn a_primary_gets_no_more_than_the_window_ahead() {
    let mut bench = primary(Limits { window: 2, ..Limits::default() });
    for (n, proposed) in [(0, vec![(0, 0)]), (1, vec![(1, 1)]), (2, vec![]), (3, vec![])] {
        assert_eq!(bench.hear(client(0), request(n)), proposals(&proposed), "{n}");
    }
    assert_eq!(bench.hear_votes(2, &vote(MINE, 1, decree(1))), [], "0 is still open");
    let sent = bench.hear_votes(2, &vote(MINE, 0, decree(0)));
    let replies = vec![(client(0), reply(0, 0, 0)), (client(0), reply(1, 1, 1))];
    assert_eq!(sent, [replies, proposals(&[(2, 2), (3, 3)])].concat());
}

/// PMS 3: the limit of alpha commands also holds for the proposals that phase 1 requires.
#[test]
fn repairs_stay_within_the_window_and_come_before_new_commands() {
    let mut bench = candidate(Limits { window: 2, ..Limits::default() });
    bench.hear(client(0), request(9));
    let reported = [0, 1, 2, 3].map(|i| vote(ballot(1, 0), i, decree(i)));
    bench.hear(acceptor(0), promise(MINE, &reported));
    assert_eq!(bench.hear(acceptor(1), promise(MINE, &[])), proposals(&[(0, 0), (1, 1)]));
    assert_eq!(bench.fire(Timer::Resend), [], "too new to have stalled");
    assert_eq!(bench.hear_votes(2, &vote(MINE, 0, decree(0))), proposals(&[(2, 2)]));
    assert_eq!(bench.hear(leader(1), chosen(3, &[decree(3)], 4)), [], "one repair less");
    assert_eq!(bench.hear_votes(2, &vote(MINE, 1, decree(1))), []);
    assert_eq!(bench.hear_votes(2, &vote(MINE, 2, decree(2))), proposals(&[(4, 9)]));
}

/// House rule: a primary with a full queue does not refuse a repeated request whose command is already waiting.
#[test]
fn a_primary_with_too_many_waiting_commands_refuses_more() {
    let mut bench = primary(Limits { window: 1, waiting: 2, ..Limits::default() });
    assert_eq!(bench.hear(client(0), request(0)), proposals(&[(0, 0)]));
    let overloaded = |n| [(client(0), refused(n, Refusal::Overloaded))];
    for (n, answer) in [(1, &[][..]), (2, &[]), (3, &overloaded(3)), (2, &[]), (0, &[])] {
        assert_eq!(bench.hear(client(0), request(n)), answer, "{n}");
    }
    let sent = bench.hear_votes(2, &vote(MINE, 0, decree(0)));
    assert_eq!(sent, [vec![(client(0), reply(0, 0, 0))], proposals(&[(1, 1)])].concat());
    assert_eq!(bench.hear(client(0), request(3)), [], "there is room again");
}

/// House rule: the commands that a leader has taken and not yet answered have a maximum total size.
#[test]
fn a_primary_with_too_many_waiting_bytes_refuses_more() {
    let mut bench = primary(Limits { window: 1, ..Limits::default() });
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
    bench.hear_votes(2, &vote(MINE, 0, Decree::Command(long(0))));
    assert_eq!(bench.hear(client(0), request(fit)), [], "there is room again");
}

/// House rule: a primary whose log outgrows the memory waits for its snapshot. After the snapshot, the primary keeps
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

/// House rule: a primary with a full state machine refuses commands that may make the state larger, but answers
/// repeated requests. The limit of another leader makes no difference to the result of a command.
#[test]
fn a_full_store_takes_what_cannot_make_it_larger() {
    let setup = Arc::new(Setup { store: 200, ..Setup::clone(&three(Limits::default())) });
    let machine = AnyStateMachine::new(KvStore::default());
    let leader = Leader { machine, ..a_leader(0, Start::Campaign, setup) };
    let mut bench = Bench::start(Role::Leader(leader), Saving::Changes, None);
    let mine = ballot(1, 0);
    (0..2).for_each(|n| drop(bench.hear(acceptor(n), promise(mine, &[]))));
    let key = || b"k".to_vec();
    let ask = |sequence, command: KvCommand| Command {
        payload: command.encode().unwrap().into(),
        ..super::bench::command(sequence)
    };
    let put = |sequence| ask(sequence, KvCommand::Put { key: key(), value: vec![7; 99] });
    let set = KvCommand::CompareAndSet { key: key(), expected: None, value: vec![7; 100] };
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
    assert_eq!(bench.hear(client(0), Message::Request(ask(2, set))), full(2));
    assert_eq!(bench.hear(client(0), Message::Request(put(1))), [], "it is proposed already");
    let answered = bench.hear(client(0), Message::Request(put(0)));
    assert!(matches!(answered[..], [(_, Message::Reply { .. })]), "{answered:?}");
    assert!(is_taken(
        bench.hear(client(0), Message::Request(ask(3, KvCommand::Get { key: key() })))
    ));
    let delete = ask(4, KvCommand::Delete { key: key() });
    assert!(is_taken(bench.hear(client(0), Message::Request(delete.clone()))));
    for (instance, command) in (1..).zip([put(1), ask(3, KvCommand::Get { key: key() }), delete]) {
        bench.hear_votes(2, &vote(mine, instance, Decree::Command(command)));
    }
    assert!(is_taken(bench.hear(client(0), Message::Request(put(5)))), "there is room again");
}

/// House rule: the log has a maximum length.
#[test]
fn a_full_history_takes_no_more() {
    let mut bench = primary(Limits { instances: 2, window: 1, ..Limits::default() });
    assert_eq!(bench.hear(client(0), request(0)), proposals(&[(0, 0)]));
    (1..3).for_each(|n| assert_eq!(bench.hear(client(0), request(n)), []));
    let sent = bench.hear_votes(2, &vote(MINE, 0, decree(0)));
    let full = |n| vec![(client(0), refused(n, Refusal::HistoryFull))];
    assert_eq!(sent, [vec![(client(0), reply(0, 0, 0))], proposals(&[(1, 1)])].concat());
    let sent = bench.hear_votes(2, &vote(MINE, 1, decree(1)));
    assert_eq!(sent, [vec![(client(0), reply(1, 1, 1))], full(2)].concat());
    assert_eq!(bench.hear(client(0), request(3)), full(3));
    assert_eq!(bench.hear(client(0), request(1)), [(client(0), reply(1, 1, 1))]);
}

/// House rule: a leader needs the whole log to count the unanswered requests of a client. Without the whole log, the
/// leader neither refuses a client's request for good nor proposes this request.
#[test]
fn a_leader_that_does_not_know_the_history_judges_no_client() {
    let limits = Limits { client_window: 2, ..Limits::default() };
    let far = Message::Request(Command { acknowledged: 7, ..command(7) });
    let first = vote(ballot(1, 0), 0, decree(0));
    let mut bench = Bench::follower(0, limits.clone());
    bench.hear_votes(2, &first);
    assert_eq!(bench.hear(client(0), far.clone()), [(client(0), redirect(7, None))]);
    let later = [(client(0), refused(7, Refusal::Overloaded))];
    let mut bench = candidate(limits.clone());
    bench.hear_votes(2, &first);
    assert_eq!(bench.hear(client(0), far.clone()), later);
    bench.hear(acceptor(0), promise(MINE, &[vote(ballot(1, 0), 3, decree(6))]));
    bench.hear(acceptor(1), promise(MINE, &[]));
    assert!(bench.is_primary());
    assert_eq!(bench.hear(client(0), far.clone()), later, "it has not come to the end yet");
    let mut bench = primary(limits.clone());
    bench.hear_votes(2, &first);
    let never = [(client(0), refused(7, Refusal::WindowExceeded))];
    assert_eq!(bench.hear(client(0), far.clone()), never, "nothing was there before");
    let mut bench = primary(limits);
    let taken = to_acceptors(
        &[0, 1, 2],
        &accept(MINE, 0, Decree::Command(Command { acknowledged: 7, ..command(7) })),
    );
    assert_eq!(bench.hear(client(0), far), taken, "a client without a session counts on");
}

/// House rule: leaders remember a client until its lease ends, counted from its last command. After that, they refuse
/// the client's old requests, and do not apply them even if they are chosen. The client then needs a new client id.
#[test]
fn a_forgotten_client_is_told_so_and_nothing_is_done_twice() {
    let mut bench = primary(Limits { lease: 2, ..Limits::default() });
    let of = |born, number| RequestId {
        client: ClientId { lease_start: Instance(born), number },
        sequence: 0,
    };
    let asked = |id| Command { id, acknowledged: 0, payload: b"x"[..].into() };
    let (one, two, again) = (of(0, 1), of(0, 2), of(2, 1));
    let chosen = [one, two, one, two, two, again];
    let expired = |id| Message::Refused { id, reason: Refusal::Expired };
    let learn = |bench: &mut Bench, instance: usize| {
        let decree = Decree::Command(asked(chosen[instance]));
        bench.hear_votes(2, &vote(MINE, instance as u64, decree))
    };
    // The cluster applies the requests of both clients, and then forgets the first client. The first request is chosen
    // again, but this does not renew the client's lease.
    (0..3).for_each(|instance| drop(learn(&mut bench, instance)));
    assert_eq!(bench.as_leader().executor().applied(), [0, 1].map(Instance));
    assert_eq!(bench.hear(client(0), Message::Request(asked(one))), [(client(0), expired(one))]);
    // These requests arrive before the clients' leases end, but are chosen after the leases have ended.
    let known = bench.hear(client(1), Message::Request(asked(two)));
    assert!(matches!(known[..], [(_, Message::Reply { .. })]));
    bench.hear(client(0), Message::Request(asked(again)));
    (3..5).for_each(|instance| drop(learn(&mut bench, instance)));
    let sent = learn(&mut bench, 5);
    assert_eq!(sent.first(), Some(&(client(0), expired(again))));
    assert_eq!(bench.as_leader().executor().applied(), [0, 1].map(Instance));
}

/// House rule: the first answer to a request has the complete reply. Later answers may only confirm that the command
/// was applied. After the lease has ended, the leader knows nothing about the request. In all cases, the command is
/// applied only once.
#[test]
fn a_client_that_asks_again_is_told_what_is_still_remembered() {
    let limits = Limits { lease: 3, reply_bytes: 1, ..Limits::default() };
    let (mine, mut leader) = (ballot(1, 0), a_leader(0, Start::Campaign, three(limits)));
    leader.machine = AnyStateMachine::new(Ledger::default());
    let mut bench = Bench::start(Role::Leader(leader), Saving::Changes, None);
    (0..2).for_each(|n| drop(bench.hear(acceptor(n), promise(mine, &[]))));
    let answer = |n: u64, answer| {
        let done = Done { instance: Instance(n), position: n, answer };
        (client(0), Message::Reply { id: id(n), done })
    };
    let mut done = |n: u64| {
        bench.hear(client(0), request(n));
        let sent = bench.hear_votes(2, &vote(mine, n, decree(n)));
        assert_eq!(sent, [answer(n, Answer::Reply(n.to_string().into_bytes().into()))]);
        bench.hear(client(0), request(0))
    };
    assert_eq!(done(0), [answer(0, Answer::Reply(b"0"[..].into()))]);
    assert_eq!(done(1), [answer(0, Answer::NotKept(1))]);
    assert_eq!(done(2), [answer(0, Answer::NotKept(1))]);
    assert_eq!(done(3), [(client(0), refused(0, Refusal::Forgotten))]);
    assert_eq!(bench.as_leader().executor().applied().len(), 4);
}

/// House rule: a request exactly at a limit is still proposed.
#[test]
fn requests_beyond_the_bounds_are_refused() {
    let limits = Limits { client_window: 2, lease: 4, ..Limits::default() };
    let from = |client, sequence, acknowledged, bytes| {
        let client = ClientId { lease_start: Instance(0), number: client };
        let id = RequestId { client, sequence };
        Message::Request(Command { id, acknowledged, payload: vec![0; bytes].into() })
    };
    let cases = [
        (from(0, 5, 5, limits::MAX_COMMAND - 1), None),
        (from(0, 5, 5, limits::MAX_COMMAND), None),
        (from(0, 5, 5, limits::MAX_COMMAND + 1), Some(Refusal::TooLarge)),
        (from(0, 5, 5, 0), None),
        (from(0, 5, 4, 0), None),
        (from(0, 5, 3, 0), Some(Refusal::WindowExceeded)),
        (from(0, 2, 2, 0), Some(Refusal::Forgotten)),
        (from(0, 3, 3, 0), None),
        (from(1, 0, 0, 0), None),
    ];
    for (message, refusal) in cases {
        let mut bench = primary(limits.clone());
        let Message::Request(applied) = from(0, 4, 3, 0) else { unreachable!() };
        bench.hear_votes(2, &vote(MINE, 0, Decree::Command(applied)));
        let sent = bench.hear(client(0), message);
        let answer = sent.iter().find_map(|(_, message)| match message {
            Message::Refused { reason, .. } => Some(*reason),
            _ => None,
        });
        assert_eq!(answer, refusal);
        assert_eq!(sent.len(), if refusal.is_some() { 1 } else { 3 }, "refused or proposed");
    }
}

/// PMS 2.1: messages "can be lost". PMMC 3: lost messages are retransmitted. At each timeout, the primary repeats the
/// proposals that were already open at the previous timeout.
#[test]
fn stalled_proposals_are_sent_again_to_those_that_have_not_voted() {
    let room_for_three = 2 * decree(0).size() + 1;
    let mut bench = primary(Limits { resend: room_for_three, ..Limits::default() });
    (0..2).for_each(|n| drop(bench.hear(client(0), request(n))));
    assert_eq!(bench.fire(Timer::Resend), [], "too new");
    assert!(bench.timers.contains(&Timer::Resend));
    (2..4).for_each(|n| drop(bench.hear(client(0), request(n))));
    bench.hear(acceptor(1), accepted(MINE, 0, decree(0)));
    let first = to_acceptors(&[0, 2], &accept(MINE, 0, decree(0)));
    let by_acceptor = |mut sent: Sent| {
        sent.sort_by_key(|(acceptor, _)| *acceptor);
        sent
    };
    let again = by_acceptor([first.clone(), proposals(&[(1, 1)])].concat());
    assert_eq!(bench.fire(Timer::Resend), again, "2 and 3 are too new");
    let again = by_acceptor([first, proposals(&[(1, 1), (2, 2)])].concat());
    assert_eq!(bench.fire(Timer::Resend), again, "as many as may be");
    bench.hear_votes(2, &vote(MINE, 0, decree(0)));
    let again = by_acceptor(proposals(&[(1, 1), (2, 2), (3, 3)]));
    assert_eq!(bench.fire(Timer::Resend), again, "0 is chosen");
}

const FIRST: Ballot = Ballot { round: 1, leader: LeaderId(0) };

/// A run with these requests at consecutive instances.
fn run(first: u64, sequences: &[u64]) -> Run {
    let decrees = sequences.iter().map(|sequence| decree(*sequence)).collect();
    Run { ballot: FIRST, first: Instance(first), decrees }
}

/// Creates a primary that collects commands into runs of up to this number of bytes.
fn gathering(run: usize) -> Bench {
    let limits = Limits { run, ..Limits::default() };
    let setup = Setup { limits, ..switched(three(Limits::default()), Switch::Gathering, true) };
    let mut bench = Bench::leader(0, Start::Campaign, Arc::new(setup));
    (0..2).for_each(|n| drop(bench.hear(acceptor(n), promise(FIRST, &[]))));
    bench
}

/// The proposals for three commands that arrive together, with this maximum size of a run.
fn proposed(bytes: usize) -> Sent {
    let mut bench = gathering(bytes);
    (0..3).for_each(|n| assert_eq!(bench.hear(client(0), request(n)), []));
    assert!(bench.timers.contains(&Timer::Propose));
    let sent = bench.fire(Timer::Propose);
    assert!(!bench.timers.contains(&Timer::Propose));
    sent
}

#[test]
fn commands_that_come_together_are_proposed_together_as_far_as_a_run_has_room() {
    let to_all = |runs: &[Run]| -> Sent {
        let accepts =
            runs.iter().map(|run| to_acceptors(&[0, 1, 2], &Message::Accept(run.clone())));
        accepts.flatten().collect()
    };
    let (size, one_by_one) = (decree(0).size(), [run(0, &[0]), run(1, &[1]), run(2, &[2])]);
    assert_eq!(proposed(3 * size), to_all(&[run(0, &[0, 1, 2])]));
    assert_eq!(proposed(3 * size - 1), to_all(&[run(0, &[0, 1]), run(2, &[2])]));
    assert_eq!(proposed(2 * size - 1), to_all(&one_by_one));
    assert_eq!(proposed(0), to_all(&one_by_one), "what is larger than a run travels alone");
}

#[test]
fn an_acceptor_votes_for_a_whole_run_or_for_none_of_it() {
    let mut bench = Bench::acceptor(Limits { instances: 4, ..Limits::default() });
    let accepted = Message::Accepted(run(1, &[1, 2, 3]));
    let told = [(leader(0), accepted)];
    assert_eq!(bench.hear(leader(0), Message::Accept(run(1, &[1, 2, 3]))), told);
    let votes = (1..4).map(|n| Record::Voted(vote(FIRST, n, decree(n)))).collect();
    assert_eq!(bench.saved, [Storage(votes)], "a record for each vote, saved at once");

    let before = bench.state.clone();
    assert_eq!(bench.hear(leader(0), Message::Accept(run(1, &[1, 2, 3, 4]))), [], "too far");
    assert_eq!(bench.hear(leader(0), Message::Accept(run(1, &[]))), [], "nothing");
    assert_eq!(bench.hear(leader(1), Message::Accept(run(0, &[0]))), [], "of another's ballot");
    assert_eq!((&bench.state, bench.saved.len()), (&before, 1));
    bench.hear(leader(1), prepare(ballot(2, 1), 0));
    let sent = bench.hear(leader(0), Message::Accept(run(0, &[0, 1])));
    assert_eq!(sent, [(leader(0), nack(FIRST, ballot(2, 1)))]);
    assert_eq!(bench.saved.len(), 2, "the promise, and no vote");
}

#[test]
fn votes_in_runs_that_overlap_are_counted_for_each_instance() {
    let mut bench = Bench::follower(1, Limits::default());
    bench.hear(acceptor(0), Message::Accepted(run(0, &[0, 1])));
    bench.hear(acceptor(1), Message::Accepted(run(1, &[1, 2])));
    assert_eq!(Vec::from_iter(bench.as_leader().learner().prefix()), []);
    bench.hear(acceptor(2), Message::Accepted(run(0, &[0])));
    assert_eq!(Vec::from_iter(bench.as_leader().learner().prefix()), [decree(0), decree(1)]);
}

fn decrees(range: std::ops::Range<u64>) -> Vec<Decree> {
    range.map(decree).collect()
}

/// Creates a follower that knows the chosen decrees of the first `known` instances.
fn knowing(known: u64, limits: Limits) -> Bench {
    let mut bench = Bench::follower(0, limits);
    bench.hear(leader(1), chosen(0, &decrees(0..known), known));
    assert_eq!(bench.as_leader().learner().first_unchosen(), Instance(known));
    bench
}

/// PMS 2.3: acceptors "respond to all learners". A follower also applies the commands in order, but does not answer
/// clients.
#[test]
fn every_leader_learns_from_votes() {
    let mut bench = Bench::follower(2, Limits::default());
    assert_eq!(bench.hear_votes(2, &vote(ballot(1, 0), 1, decree(1))), []);
    assert_eq!(bench.as_leader().learner().chosen().count(), 1);
    assert_eq!(bench.as_leader().commands().count(), 0, "instance 0 comes first");
    assert_eq!(bench.hear_votes(2, &vote(ballot(1, 0), 0, decree(0))), []);
    assert!(bench.as_leader().commands().eq([command(0).view(), command(1).view()]));
}

/// PMS 2.1: "Only a single value is chosen".
#[test]
fn a_chosen_decree_never_changes() {
    let mut bench = knowing(1, Limits::default());
    bench.hear_votes(2, &vote(ballot(1, 0), 2, decree(2)));
    let before = bench.as_leader().learner().clone();
    bench.hear(leader(1), chosen(0, &[decree(9)], 1));
    bench.hear(leader(1), chosen(2, &[decree(9)], 3));
    bench.hear_votes(3, &vote(ballot(2, 1), 0, decree(9)));
    assert_eq!(bench.as_leader().learner(), &before);
}

/// House rule: a leader ignores votes at instances beyond its window.
#[test]
fn votes_beyond_the_window_are_not_kept() {
    for (instance, kept) in [(3, true), (4, true), (5, false), (6, false)] {
        let mut bench = knowing(2, Limits { window: 3, ..Limits::default() });
        bench.hear_votes(2, &vote(ballot(1, 1), instance, decree(instance)));
        assert_eq!(bench.as_leader().learner().chosen().count() == 3, kept, "{instance}");
    }
}

/// House rule: a leader that lacks an earlier decree keeps a limited number of later ones. It requests the others once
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

/// PMS 2.3: "a value could be chosen with no learner ever finding out".
#[test]
fn a_heartbeat_that_shows_more_makes_a_follower_catch_up() {
    for (told, asked) in
        [(1, None), (2, None), (3, Some(catch_up(2, 3))), (9, Some(catch_up(2, 9)))]
    {
        let mut bench = knowing(2, Limits::default());
        let sent = bench.hear(leader(1), heartbeat(ballot(1, 1), told));
        assert!(sent.into_iter().eq(asked.map(|message| (leader(1), message))), "{told}");
    }
}

/// PMS 2.3: a learner that knows a chosen value "in turn informs the other learners". Here leaders also inform other
/// leaders on request.
#[test]
fn a_leader_tells_what_it_knows_to_be_chosen() {
    let cases = [(0, 2, 0..2), (1, 3, 1..3), (2, 9, 2..3), (2, 3, 2..3), (2, 2, 0..0)];
    let silent = [(3, 9, 0..0), (4, 9, 0..0), (2, 1, 0..0)];
    for (from, until, told) in cases.into_iter().chain(silent) {
        let mut bench = knowing(3, Limits::default());
        bench.hear_votes(2, &vote(ballot(1, 1), 4, decree(4)));
        let answer = (!told.is_empty()).then(|| (leader(2), chosen(from, &decrees(told), until)));
        let sent = bench.hear(leader(2), catch_up(from, until));
        assert!(sent.into_iter().eq(answer), "{from}..{until}");
    }
}

/// PMS 2.3: acceptors "respond with their acceptances to a distinguished learner, which in turn informs the other
/// learners when a value has been chosen". Here the distinguished learner is the primary, which informs the other
/// leaders as soon as the chosen decrees fill a page.
#[test]
fn a_primary_tells_the_other_leaders_what_was_chosen() {
    let one = decree(0).size();
    // The size of a page in bytes, and the range of instances in each page that the primary sends.
    let cases: [(usize, &[(u64, u64)]); 4] = [
        (1, &[(0, 1), (1, 2), (2, 3), (3, 4)]),
        (one + 1, &[(0, 2), (2, 4)]),
        (3 * one, &[(0, 3)]),
        (9 * one, &[]),
    ];
    for (page, told) in cases {
        let mut bench = Bench::primary(0, Limits { page, ..Limits::default() });
        let sent = (0..4).flat_map(|n| {
            bench.hear(client(0), request(n));
            bench.hear_votes(2, &vote(ballot(1, 0), n, decree(n)))
        });
        let news = sent.filter(|(_, message)| matches!(message, Message::Chosen { .. }));
        let pages = told.iter().flat_map(|&(from, until)| {
            let page = chosen(from, &decrees(from..until), until);
            [(leader(1), page.clone()), (leader(2), page)]
        });
        assert!(news.eq(pages), "{page}");
    }
}

/// House rule: a leader sends missed decrees in pages, several pages at a time. After the last page, the follower
/// requests more. A repeated page does not cause another request.
#[test]
fn catching_up_goes_on_until_all_is_known() {
    let one = decree(0).size();
    // The sizes of a page and of an answer in bytes, and then the numbers of decrees in a page and in an answer.
    let cases = [
        ((1, 1), (1, 1)),
        ((one, one + 1), (1, 2)),
        ((one + 1, one + 1), (2, 2)),
        ((2 * one, 3 * one), (2, 3)),
        ((9 * one, 9 * one), (5, 5)),
    ];
    for ((page, resend), (per_page, per_answer)) in cases {
        let limits = Limits { page, resend, ..Limits::default() };
        let (mut knows, mut lags) = (knowing(5, limits.clone()), Bench::follower(2, limits));
        let mut ask = lags.hear(leader(0), heartbeat(ballot(1, 0), 5));
        for from in (0..5).step_by(per_answer) {
            assert_eq!(ask, [(leader(0), catch_up(from, 5))]);
            let end = 5.min(from + per_answer as u64);
            let pages = (from..end).step_by(per_page).map(|first| {
                let last = end.min(first + per_page as u64);
                let until = if last == end { 5 } else { last };
                (leader(2), chosen(first, &decrees(first..last), until))
            });
            let told = knows.hear(leader(2), catch_up(from, 5));
            assert_eq!(told, pages.collect::<Vec<_>>());
            ask = Vec::new();
            for (_, page) in told {
                ask.extend(lags.hear(leader(0), page.clone()));
                assert_eq!(lags.hear(leader(0), page), [], "the same page again");
            }
            assert_eq!(lags.as_leader().learner().first_unchosen(), Instance(end));
        }
        assert_eq!(ask, []);
        assert_eq!(lags.as_leader().commands().count(), 5);
    }
}

/// House rule: the first decrees of a page may already be known, or there may be a gap before the page.
#[test]
fn only_the_new_decrees_of_a_page_are_learned() {
    for (first, known) in [(1, 5), (2, 6), (3, 2)] {
        let mut bench = knowing(2, Limits::default());
        bench.hear(leader(1), chosen(first, &decrees(first..first + 4), 0));
        assert_eq!(bench.as_leader().learner().first_unchosen(), Instance(known), "{first}");
        bench.hear(leader(1), chosen(2, &decrees(2..3), 0));
        let end = Instance(first + 4);
        assert_eq!(bench.as_leader().learner().first_unchosen(), end);
    }
}

/// PMS 3: a primary also learns chosen decrees from other leaders, and then continues at the next free instance.
#[test]
fn a_primary_that_learns_from_another_answers_and_moves_on() {
    let mut bench = Bench::primary(0, Limits::default());
    bench.hear(client(0), request(0));
    let sent = bench.hear(leader(1), chosen(0, &decrees(0..2), 2));
    assert_eq!(sent, [(client(0), reply(0, 0, 0))]);
    let sent = bench.hear(client(0), request(2));
    assert_eq!(sent, to_acceptors(&[0, 1, 2], &accept(ballot(1, 0), 2, decree(2))));
}

/// House rule: if an acceptor has missed chosen decrees, the primary proposes them to this acceptor again. Other
/// leaders do not.
#[test]
fn acceptors_are_asked_to_vote_for_what_they_missed() {
    let limits = Limits { resend: 2 * decree(0).size(), ..Limits::default() };
    let (b, mut bench) = (ballot(2, 0), knowing(9, limits));
    bench.hear_votes(2, &vote(ballot(1, 0), 11, decree(11)));
    assert_eq!(bench.hear(acceptor(2), catch_up(0, 3)), []);
    bench.fire(Timer::Election);
    (0..2).for_each(|n| drop(bench.hear(acceptor(n), page(b, 9, &[], None))));
    assert!(bench.is_primary());
    let asked = |range: std::ops::Range<u64>| -> Sent {
        range.map(|i| (acceptor(2), accept(b, i, decree(i)))).collect()
    };
    assert_eq!(bench.hear(acceptor(2), catch_up(3, 4)), asked(3..4));
    assert_eq!(bench.hear(acceptor(2), catch_up(0, 9)), asked(0..2), "so much at a time");
    assert_eq!(bench.hear(acceptor(2), catch_up(8, 12)), asked(8..9), "9 is not chosen");
    assert_eq!(bench.hear(acceptor(2), catch_up(9, 12)), []);
}

/// Creates a leader whose state machine panics at request 1, in a cluster with three acceptors.
fn leader_of(me: u16, start: Start, setup: &Arc<Setup>) -> Bench {
    let machine = AnyStateMachine::new(Touchy::new(|command| command == [1]));
    let role = Role::Leader(Leader { machine, ..a_leader(me, start, Arc::clone(setup)) });
    Bench::start(role, Saving::Changes, None)
}

fn told(sequence: u64, instance: u64, answer: Answer) -> Message {
    let done = Done { instance: Instance(instance), position: instance, answer };
    Message::Reply { id: id(sequence), done }
}

/// House rule: a panic of the state machine is a valid outcome of a command. Every leader gives the client the same
/// answer, and restores the state from before the command.
#[test]
fn a_command_that_panics_is_applied_once_without_effect_by_every_leader() {
    let setup = three(Limits::default());
    let mut primary = leader_of(0, Start::Campaign, &setup);
    (0..2).for_each(|n| drop(primary.hear(acceptor(n), promise(ballot(1, 0), &[]))));
    let [mut passive, mut behind] = [1, 2].map(|me| leader_of(me, Start::Follow, &setup));
    let replies = [Answer::Reply([0].into()), Answer::Panicked, Answer::Reply([0, 2].into())];
    for (n, answer) in (0..).zip(&replies) {
        primary.hear(client(0), request(n));
        let vote = vote(ballot(1, 0), n, decree(n));
        let sent = primary.hear_votes(2, &vote);
        assert_eq!(sent, [(client(0), told(n, n, answer.clone()))]);
        passive.hear_votes(2, &vote);
    }
    behind.hear(leader(0), chosen(0, &[0, 1, 2].map(decree), 3));
    let panicked = told(1, 1, Answer::Panicked);
    let again = primary.hear(client(0), request(1));
    assert_eq!(again, [(client(0), panicked.clone())]);
    let histories = [&primary, &passive, &behind].map(|bench| bench.as_leader().executor());
    for history in histories {
        assert_eq!(history, histories[0]);
        assert_eq!(history.machine().snapshot(), [0, 2]);
        assert_eq!(history.applied(), [0, 1, 2].map(Instance));
        let panic = Panic { instance: Instance(1), again: false };
        assert_eq!(history.panics(), (&[panic][..], 1));
        assert_eq!(history.reply(id(1)), Some(panicked.clone()));
    }
}

/// After a restart, the leader learns and applies all commands again.
#[test]
fn a_leader_that_restarts_comes_to_the_same_outcome() {
    let mut bench = leader_of(0, Start::Follow, &three(Limits::default()));
    bench.hear(leader(1), chosen(0, &[0, 1, 2].map(decree), 3));
    let before = bench.as_leader().executor().clone();
    let mut bench = bench.crash();
    bench.hear(leader(1), chosen(0, &[0, 1, 2].map(decree), 3));
    assert_eq!(*bench.as_leader().executor(), before);
    assert_eq!(bench.as_leader().executor().reply(id(1)), before.reply(id(1)));
}
