//! Tests that a primary with nothing to do sends few heartbeats, and that nothing else waits for these.

use std::time::Duration;

use synod_paxos::AnyStateMachine;

use super::script::{MILLI, SECOND, Script, members};
use crate::fixtures::machines::Alarm;
use crate::model::simulation::cluster::machines::Program;
use crate::model::simulation::cluster::settings::{Settings, Timing};
use crate::status::Report;

const HEARTBEAT: Duration = Duration::from_millis(38);
const QUIET_HEARTBEAT: Duration = Duration::from_millis(250);

fn for_real_machines() -> Settings {
    Settings { timing: Timing::Tolerant, ..members(3) }
}

/// Returns a cluster that has been idle for a while, and its primary.
fn idle(settings: Settings) -> (Script, usize) {
    let mut cluster = Script::new(settings);
    let primary = cluster.primary();
    cluster.pass(3 * SECOND);
    (cluster, primary)
}

fn applied(cluster: &Script, member: usize) -> u64 {
    cluster.leader(member).learner().first_unchosen().0
}

/// Returns the number of moments in the next second at which members send heartbeats or check their quorum.
fn beats_in_a_second(cluster: &mut Script) -> usize {
    cluster.counts_upkeep = true;
    let mut was_sending = false;
    let mut beats = 0;
    for _ in 0..200 {
        let before = cluster.statistics.bytes_of_upkeep;
        cluster.pass(5 * MILLI);
        let is_sending = cluster.statistics.bytes_of_upkeep > before;
        beats += usize::from(is_sending && !was_sending);
        was_sending = is_sending;
    }
    beats
}

#[test]
fn an_idle_primary_sends_four_heartbeats_in_an_election_timeout() {
    let (mut cluster, _) = idle(for_real_machines());
    assert_eq!(beats_in_a_second(&mut cluster), 4);
    cluster.add_load(20 * MILLI);
    assert!(beats_in_a_second(&mut cluster) > 20);
}

#[test]
fn followers_learn_of_a_write_after_a_pause_within_a_usual_heartbeat() {
    let (mut cluster, primary) = idle(for_real_machines());
    for pause in [400, 470, 540, 610] {
        cluster.pass(pause * MILLI);
        cluster.put();
        let end = applied(&cluster, primary);
        let took = cluster.until(|cluster| (0..3).all(|member| applied(cluster, member) == end));
        assert!(took <= HEARTBEAT + MILLI, "{took:?}");
    }
}

#[test]
fn a_member_that_catches_up_gets_frequent_heartbeats() {
    let (mut cluster, primary) = idle(for_real_machines());
    let follower = (primary + 1) % 3;
    let links = cluster.deafen(follower);
    cluster.put();
    cluster.pass(2 * QUIET_HEARTBEAT);
    cluster.repair(&links);
    cluster.until(|cluster| applied(cluster, follower) == applied(cluster, primary));
    assert!(beats_in_a_second(&mut cluster) > 8);
}

#[test]
fn a_due_command_does_not_wait_for_a_rare_heartbeat() {
    let program = Program::Given(AnyStateMachine::new(Alarm::default()));
    let (mut cluster, primary) = idle(Settings { program, ..for_real_machines() });
    let log = |cluster: &Script| {
        let machine = cluster.leader(primary).executor().machine();
        machine.downcast_ref::<Alarm>().unwrap().applied.clone()
    };
    cluster.until(|cluster| log(cluster).len() == 2);
    let [(_, set_at), (_, rung_at)] = log(&cluster)[..] else { unreachable!() };
    assert!(rung_at <= set_at + 5 * SECOND + HEARTBEAT, "{:?}", rung_at - set_at);
}

/// After its start, a leader waits for a primary only for 240 to 360 ms. This one misses all heartbeats in that time.
#[test]
fn a_leader_that_starts_between_two_heartbeats_deposes_no_primary() {
    let (mut cluster, primary) = idle(for_real_machines());
    let follower = (primary + 1) % 3;
    let elections = cluster.elections().len();
    for deaf_for in (200..400).step_by(20) {
        cluster.kill(follower);
        cluster.start(follower);
        cluster.pass(30 * MILLI);
        let links = cluster.deafen(follower);
        cluster.pass(deaf_for * MILLI);
        cluster.repair(&links);
        cluster.pass(SECOND);
    }
    assert_eq!(cluster.elections().len(), elections);
}

#[test]
fn a_dead_primary_is_replaced_after_one_election_timeout() {
    let (mut cluster, primary) = idle(for_real_machines());
    cluster.kill(primary);
    let took = cluster.until(|cluster| cluster.current_primary().is_some());
    assert!((SECOND - QUIET_HEARTBEAT..SECOND * 3 / 2).contains(&took), "{took:?}");
}

#[test]
fn an_idle_primary_soon_finds_a_silent_acceptor() {
    let (mut cluster, primary) = idle(for_real_machines());
    cluster.kill((primary + 1) % 3);
    cluster.pass(5 * SECOND);
    let [Report::Noticed(noticed)] = &cluster.reports(primary)[..] else { panic!("no report") };
    assert_eq!(noticed.silent.len(), 1);
    assert_eq!(beats_in_a_second(&mut cluster), 4);
}
