//! Tests of a leader whose log begins at a snapshot.

use std::sync::Arc;

use super::bench::*;
use crate::*;

#[test]
fn a_primary_asks_for_snapshots_of_the_decrees_that_it_cannot_give_an_acceptor() {
    let until = Instance(3);
    let mut bench = Bench::follower(0, Limits::default());
    let snapshot = Snapshot { until, ..bench.as_leader().back_up() };
    bench.hear(leader(1), Message::Snapshot(Arc::new(snapshot)));
    bench.fire(Timer::Snapshot);
    bench.fire(Timer::Election);
    for number in 0..2 {
        bench.hear(acceptor(number), page(ballot(1, 0), 3, &[], None));
    }
    assert!(bench.is_primary());

    let kept = Message::Kept { until };
    assert_eq!(
        bench.hear(acceptor(2), catch_up(0, 3)),
        [(leader(1), kept.clone()), (leader(2), kept)]
    );
    bench.hear(acceptor(0), Message::Trimmed { until });
    assert_eq!(bench.hear(acceptor(2), catch_up(0, 3)), [], "others have such snapshots by now");
}

#[test]
fn a_machine_on_disk_has_the_commands_before_its_end_and_no_other() {
    let has = [3, 4, 5].map(|instance| (PAXOS.has_command)(Instance(instance), Instance(4)));
    assert_eq!(has, [true, false, false]);
}
