//! House rule: an acceptor corrects its votes for proposals that have lost.

use super::bench::*;
use crate::paxos::*;

/// An acceptor that has voted in three instances under the first ballot, and has restarted.
fn restarted() -> Bench {
    let mut bench = Bench::acceptor(Limits::default());
    (0..3).for_each(|at| drop(bench.hear(leader(0), accept(ballot(1, 0), at, decree(at)))));
    bench.crash()
}

/// What the acceptor asks after a heartbeat of this ballot's leader.
fn questions(bench: &mut Bench, ballot: Ballot, chosen: u64) -> Vec<Message> {
    let primary = leader(ballot.leader.0.into());
    let sent = bench.hear(primary, heartbeat(ballot, chosen)).into_iter();
    sent.filter(|(to, _)| *to == primary).map(|(_, message)| message).collect()
}

#[test]
fn a_vote_for_an_earlier_primary_is_checked_and_saved_again_only_if_it_has_lost() {
    let (mut bench, next) = (restarted(), ballot(2, 1));
    assert_eq!(questions(&mut bench, next, 2), [catch_up(0, 2), catch_up(2, 3)]);
    let before = bench.disk();
    assert_eq!(bench.hear(leader(1), accept(next, 0, decree(0))), []);
    assert_eq!(bench.disk(), before);
    assert_eq!(questions(&mut bench, next, 2), [catch_up(1, 2), catch_up(2, 3)]);
    bench.hear(leader(1), accept(next, 1, decree(7)));
    let needed = bench.hear(leader(1), accept(next, 2, decree(2)));
    assert_eq!(needed, [(leader(1), accepted(next, 2, decree(2)))], "this one is undecided");
    assert_eq!(questions(&mut bench, next, 3), []);
    let votes: Vec<Decree> = bench.crash().as_acceptor().votes().map(|it| it.decree).collect();
    assert_eq!(votes, [0, 7, 2].map(decree));
}

#[test]
fn the_next_primary_is_asked_only_for_what_the_last_has_not_told() {
    let mut bench = restarted();
    assert_eq!(questions(&mut bench, ballot(1, 0), 2), []);
    assert_eq!(questions(&mut bench, ballot(2, 1), 3), [catch_up(2, 3)]);
    bench.hear(leader(2), accept(ballot(1, 2), 0, decree(9)));
    assert_eq!(questions(&mut bench, ballot(2, 1), 3), [catch_up(0, 3)], "a late proposal");
}

#[test]
fn a_primary_decides_no_ops_up_to_a_vote_beyond_the_log_within_its_window() {
    let mut bench = Bench::primary(0, Limits { window: 2, ..Limits::default() });
    let no_op = |at| to_acceptors(&[0, 1, 2], &accept(ballot(1, 0), at, Decree::Noop));
    assert_eq!(bench.hear(acceptor(2), catch_up(1, u64::MAX)), [no_op(0), no_op(1)].concat());
    bench.hear_votes(2, &vote(ballot(1, 0), 0, Decree::Noop));
    let sent = bench.hear(client(0), request(0));
    assert_eq!(sent, to_acceptors(&[0, 1, 2], &accept(ballot(1, 0), 2, decree(0))));
}

#[test]
fn a_primary_that_has_restarted_hears_of_snapshots_below_the_trim_point() {
    let mut bench = Bench::follower(1, Limits { snapshot: 1, ..Limits::default() });
    let until = Instance(1);
    bench.hear(leader(0), chosen(0, &[decree(0)], 1));
    bench.fire(Timer::Snapshot);
    bench.hear(leader(0), Message::Trimmed { until });
    let sent = bench.hear(leader(0), heartbeat(ballot(2, 0), 1));
    assert_eq!(sent, [(leader(0), Message::Kept { until })]);
}
