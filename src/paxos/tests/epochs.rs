//! Tests of how one actor passes from an epoch to the next.

use std::sync::Arc;

use super::bench::*;
use crate::budget::NoBudget;
use crate::*;

#[test]
fn an_acceptor_votes_in_an_epoch_that_it_has_begun_also_after_a_crash() {
    let epoch = next_epoch(Instance(4));
    let setup =
        Arc::new(Setup { may_be_member: |_| true, ..Setup::clone(&three(Limits::default())) });
    let role = Role::Acceptor(Acceptor { me: AcceptorId(0), setup });
    let mut acceptor = Bench::start(role, Saving::Changes, None);
    acceptor.hear(leader(0), Message::Begin(epoch.clone()).in_epoch(1));
    let mut acceptor = acceptor.restart(acceptor.disk());
    assert_eq!(
        (acceptor.as_acceptor().epoch(), acceptor.as_acceptor().trimmed()),
        (&epoch, Instance(5))
    );

    let sent = acceptor.hear(leader(0), accept(ballot(1, 0), 5, decree(0)).in_epoch(1));
    assert_eq!(sent, [(leader(0), Message::In(1, Box::new(accepted(ballot(1, 0), 5, decree(0)))))]);
}

#[test]
fn a_slow_leader_takes_no_page_of_a_later_epoch_while_a_close_waits_in_its_backlog() {
    let mut follower = Bench::follower(1, Limits::default());
    follower.node.set_budget(Arc::new(NoBudget));
    follower.hear(leader(0), chosen(0, &[decree(0)], 1));
    assert!(follower.as_leader().takes_page_of_later_epoch(Instance(1)));

    let close = Command::close(&next_epoch(Instance(1)).close, Instance(1));
    follower.hear(leader(0), chosen(1, &[Decree::Command(close)], 2));
    assert_eq!(follower.as_leader().epoch().number, 0);
    assert!(!follower.as_leader().takes_page_of_later_epoch(Instance(2)));
}

#[test]
fn a_leader_campaigns_among_the_acceptors_of_its_epoch() {
    let mut roster = next_epoch(Instance(0)).roster().unwrap();
    roster.acceptors.truncate(1);
    let close = Command::close(&roster.encode(), Instance(0));
    let mut follower = Bench::follower(1, Limits::default());
    follower.hear(leader(0), chosen(0, &[Decree::Command(close)], 1));

    let mut sent = follower.fire(Timer::Election);
    sent.retain(|(_, message)| matches!(message.parts().1, Message::Prepare { .. }));
    assert_eq!(sent, [(acceptor(0), prepare(ballot(1, 1), 1).in_epoch(1))]);
}
