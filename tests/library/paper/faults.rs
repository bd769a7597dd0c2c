//! Regression tests for faults that this project once had. Each comment describes the former fault.

use super::bench::*;
use crate::paxos::*;

const MINE: Ballot = Ballot { round: 1, leader: LeaderId(1) };

/// Clients followed a redirect to a leader that does not exist, and leaders yielded to the ballot of such a leader.
#[test]
fn nobody_believes_in_leaders_that_do_not_exist() {
    let setup = three(Limits::default());
    let client = Client::new(0, LeaderId(0), 1, 1, setup);
    let mut asking = Bench::start(Role::Client(client), Saving::Nothing, None);
    assert_eq!(asking.hear(leader(0), redirect(0, Some(u16::MAX))), []);
    asking.fire(Timer::Retry);
    assert!(matches!(&asking.fire(Timer::Retry)[..], [(to, _)] if *to == leader(1)));

    let stranger = ballot(7, u16::MAX);
    let mut primary = Bench::primary(1, Limits::default());
    primary.hear(acceptor(0), nack(MINE, stranger));
    primary.hear(acceptor(0), accepted(stranger, 0, decree(0)));
    primary.hear(acceptor(0), promise(stranger, &[]));
    assert!(primary.is_primary());
}

/// A leader refused a command for good, although an older proposal of that command could still be chosen.
#[test]
fn a_command_is_refused_for_good_only_when_every_instance_is_taken() {
    let mut bench = Bench::primary(1, Limits { instances: 1, ..Limits::default() });
    bench.hear(client(0), request(0));
    assert_eq!(bench.hear(client(0), request(1)), [], "instance 0 may yet become anything");
    let sent = bench.hear_votes(2, &vote(MINE, 0, decree(0)));
    let full = (client(0), refused(1, Refusal::HistoryFull));
    assert_eq!(sent, [(client(0), reply(0, 0, 0)), full]);
}

/// After a single vote at a very high instance, a new primary planned proposals for all lower instances at once.
#[test]
fn a_vote_far_ahead_costs_a_new_primary_no_more_than_its_window() {
    let mut bench = Bench::candidate(1, Limits { window: 4, ..Limits::default() });
    let far = vote(ballot(1, 0), u64::MAX / 2, decree(0));
    bench.hear(acceptor(0), promise(MINE, &[far]));
    bench.hear(acceptor(1), promise(MINE, &[]));
    assert_eq!(bench.sent.len(), 4 * 3);
}

/// An acceptor voted at instances beyond the maximum length of the log.
#[test]
fn nobody_votes_beyond_the_end_of_the_history() {
    let mut bench = Bench::acceptor(Limits { instances: 2, ..Limits::default() });
    assert_eq!(bench.hear(leader(1), accept(MINE, 1, decree(0))).len(), 1);
    assert_eq!(bench.hear(leader(1), accept(MINE, 2, decree(0))), []);
}

/// When the first page of a promise arrived again late, the leader requested all pages again.
#[test]
fn a_page_that_comes_again_asks_for_nothing() {
    let mut bench = Bench::candidate(1, Limits::default());
    let first = page(MINE, 0, &[vote(ballot(1, 0), 0, decree(0))], Some(1));
    assert_eq!(bench.hear(acceptor(0), first.clone()), [(acceptor(0), prepare_pages(MINE, 1, 2))]);
    assert_eq!(bench.hear(acceptor(0), page(MINE, 1, &[], None)), []);
    assert_eq!(bench.hear(acceptor(0), first), []);
    assert!(bench.is_candidate());
}

/// A client acknowledged an answer that it did not have yet, and then sent the request. The leader kept that request
/// forever.
#[test]
fn a_request_that_its_client_has_given_up_is_not_kept() {
    let mut bench = Bench::primary(1, Limits { window: 1, ..Limits::default() });
    let ahead = Command { acknowledged: 1, ..command(1) };
    bench.hear(client(0), Message::Request(ahead.clone()));
    bench.hear(client(0), request(0));
    let sent = bench.hear_votes(2, &vote(MINE, 0, Decree::Command(ahead)));
    let forgotten = (client(0), refused(0, Refusal::Forgotten));
    assert_eq!(sent, [(client(0), reply(1, 0, 0)), forgotten]);
    assert_eq!(bench.as_leader().forgotten(), []);
}

/// When the heartbeats of two primaries crossed, both primaries yielded. One primary yielded to the higher ballot, and
/// the other to the higher leader id. Each primary then redirected its clients to the other.
#[test]
fn of_two_primaries_exactly_one_yields() {
    let old = Bench::primary(2, Limits::default());
    let mut new = Bench::primary(1, Limits::default());
    new.hear(acceptor(0), nack(MINE, ballot(1, 2)));
    new.fire(Timer::Election);
    for number in 0..2 {
        new.hear(acceptor(number), promise(ballot(2, 1), &[]));
    }
    let mut both = [(old, heartbeat(ballot(2, 1), 0), 1), (new, heartbeat(ballot(1, 2), 0), 2)];
    let yields = both.each_mut().map(|(bench, heard, from)| {
        bench.hear(leader(*from), heard.clone());
        bench.is_follower()
    });
    assert_eq!(yields, [true, false]);
}

/// Followers accepted the heartbeat of a deposed primary. So these followers did not campaign, and redirected their
/// clients to the deposed primary.
#[test]
fn the_heartbeat_of_a_deposed_primary_counts_for_nothing() {
    let mut bench = Bench::follower(1, Limits::default());
    bench.hear(leader(0), heartbeat(ballot(2, 0), 0));
    bench.timers.clear();
    bench.hear(leader(2), heartbeat(ballot(1, 2), 9));
    assert!(bench.sent.is_empty() && bench.timers.is_empty());
    assert_eq!(bench.hear(client(0), request(0)), [(client(0), redirect(0, Some(0)))]);
}

/// A primary that could not reach the acceptors never stepped down. The other leaders and the clients could still reach
/// this primary, and waited forever.
#[test]
fn a_primary_that_does_not_reach_a_quorum_steps_down() {
    let mut bench = Bench::primary(1, Limits { patience: 3, ..Limits::default() });
    (0..9).for_each(|_| drop(bench.fire(Timer::Resend)));
    assert!(bench.is_primary(), "nothing is open");
    bench.hear(client(0), request(0));
    bench.fire(Timer::Resend);
    for _ in 0..3 {
        assert_eq!(
            bench.fire(Timer::Resend),
            to_acceptors(&[0, 1, 2], &accept(MINE, 0, decree(0)))
        );
    }
    assert_eq!(bench.fire(Timer::Resend), [(client(0), redirect(0, None))]);
    assert!(bench.is_follower() && bench.timers.contains(&Timer::Election));
}

/// A primary steps down after several resend timeouts without progress. Any progress restarts the count.
#[test]
fn a_primary_that_makes_progress_does_not_step_down() {
    let mut bench = Bench::primary(1, Limits { patience: 1, window: 1, ..Limits::default() });
    (0..9).for_each(|n| drop(bench.hear(client(0), request(n))));
    for n in 0..9 {
        bench.fire(Timer::Resend);
        bench.fire(Timer::Resend);
        assert!(bench.is_primary());
        bench.hear_votes(2, &vote(MINE, n, decree(n)));
    }
    assert!(bench.is_primary());
}

/// After a crash, a leader received a vote for its own old ballot, and then redirected its clients to itself.
#[test]
fn a_recovered_leader_does_not_name_itself() {
    let mut bench = Bench::follower(1, Limits::default());
    bench.hear(acceptor(0), accepted(MINE, 0, decree(0)));
    assert_eq!(bench.hear(client(0), request(1)), [(client(0), redirect(1, None))]);
}

/// When two followers redirected a client to each other, the client never tried the third leader.
#[test]
fn wrong_hints_do_not_keep_a_client_from_any_leader() {
    let setup = three(Limits::default());
    let client = Client::new(0, LeaderId(1), 1, 1, setup);
    let mut asking = Bench::start(Role::Client(client), Saving::Nothing, None);
    let mut asked = std::collections::BTreeSet::new();
    asking.fire(Timer::Retry);
    for _ in 0..4 {
        let sent = asking.fire(Timer::Retry);
        asked.extend(sent.iter().map(|(to, _)| *to));
        asking.hear(leader(1), redirect(0, Some(0)));
        asking.hear(leader(0), redirect(0, Some(1)));
    }
    assert_eq!(asked, (0..3).map(leader).collect());
}

/// Anyone could send a forged request that acknowledged all answers of a client. Leaders then refused all requests of
/// that client.
#[test]
fn nobody_acknowledges_what_was_never_asked() {
    let mut bench = Bench::primary(1, Limits::default());
    bench.hear(client(0), request(0));
    bench.hear_votes(2, &vote(MINE, 0, decree(0)));
    for (sequence, acknowledged) in [(u64::MAX, u64::MAX), (1, 2), (1 << 40, 1 << 40)] {
        let command = Command { acknowledged, ..command(sequence) };
        let refused = (client(0), refused(sequence, Refusal::WindowExceeded));
        assert_eq!(bench.hear(client(0), Message::Request(command)), [refused]);
    }
}

/// With a maximum page size of 0 bytes, pages were empty. Each page named its own start as the start of the next page,
/// so the leader requested pages forever.
#[test]
fn a_page_holds_at_least_one_vote() {
    let mut bench = Bench::acceptor(Limits { page: 0, ..Limits::default() });
    bench.hear(leader(1), accept(MINE, 0, decree(0)));
    bench.hear(leader(1), accept(MINE, 1, decree(1)));
    let (from, one) = (ballot(2, 1), vote(MINE, 0, decree(0)));
    let sent = bench.hear(leader(1), prepare(from, 0));
    assert_eq!(sent, [(leader(1), page(from, 0, &[one], Some(1)))]);
}

/// A client without any commands kept setting its retry timer.
#[test]
fn a_client_that_wants_nothing_sets_no_timer() {
    let setup = three(Limits::default());
    let client = Client::new(0, LeaderId(0), 0, 1, setup);
    assert!(Bench::start(Role::Client(client), Saving::Nothing, None).timers.is_empty());
}

/// A leader learned that another command was chosen at the instance of its own proposal, while an earlier instance was
/// still open. The leader then did not propose its command again until the next event.
#[test]
fn a_command_that_lost_its_instance_is_proposed_again_at_once() {
    let mut bench = Bench::primary(1, Limits::default());
    bench.hear(client(0), request(0));
    bench.hear(client(0), request(1));
    let sent = bench.hear(leader(2), chosen(1, &[decree(9)], 2));
    assert_eq!(sent, to_acceptors(&[0, 1, 2], &accept(MINE, 2, decree(1))));
}

/// In builds with overflow checks, a message with the last possible instance made a leader panic.
#[test]
fn no_forged_number_makes_an_actor_panic() {
    let numbers = [0, 1, u64::MAX - 1, u64::MAX];
    let limits = Limits::default;
    let benches: [fn(Limits) -> Bench; 4] = [
        Bench::acceptor,
        |limits| Bench::follower(1, limits),
        |limits| Bench::candidate(1, limits),
        |limits| Bench::primary(1, limits),
    ];
    for (one, other) in numbers.iter().flat_map(|one| numbers.map(|other| (*one, other))) {
        let (client_id, two) = (ClientId::original(0), [decree(0), decree(1)]);
        let client_id = ClientId { lease_start: Instance(one), ..client_id };
        let id = RequestId { client: client_id, sequence: other };
        let run =
            |ballot| Run { ballot, first: Instance(one), decrees: two.iter().cloned().collect() };
        let theirs = ballot(u32::MAX, 0);
        let forged = [
            (client(0), Message::Request(Command { id, acknowledged: other, ..command(0) })),
            (leader(0), catch_up(one, other)),
            (acceptor(0), catch_up(one, other)),
            (leader(0), heartbeat(theirs, one)),
            (leader(0), chosen(one, &two, other)),
            (leader(0), prepare(theirs, one)),
            (leader(0), Message::Accept(run(theirs))),
            (acceptor(0), Message::Accepted(run(MINE))),
            (acceptor(0), page(MINE, one, &[vote(MINE, other, decree(0))], Some(other))),
            (leader(0), Message::Kept { until: Instance(one) }),
            (leader(0), Message::Trimmed { until: Instance(one) }),
        ];
        for (from, message) in forged {
            benches.iter().for_each(|bench| drop(bench(limits()).hear(from, message.clone())));
        }
    }
}
