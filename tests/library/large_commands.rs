//! Tests that a large command is one decree, also on slow links and in an emergency.

use std::time::Duration;

use synod_paxos::limits::{LARGEST_COMMAND, MAX_COMMAND};
use synod_paxos::pieces::Piece;
use synod_paxos::{Answer, Instance};

use super::script::{MILLI, NO_SNAPSHOTS, SECOND, Script, scenario, three_with};
use crate::fixtures::machines::Sizes;
use crate::membership::party::RoleKind;
use crate::model::simulation::Options;
use crate::model::simulation::clients::client::Pace;
use crate::model::simulation::cluster::settings::{Settings, Uplink};
use crate::model::simulation::scenario::Scenario;
use crate::storage::journal::segment::segment_for;

fn command(size: usize) -> Vec<u8> {
    (0..size).map(|at| (at % 251) as u8).collect()
}

fn taking(largest: usize, snapshot: u64) -> Settings {
    let settings = three_with(3, snapshot, Sizes::default());
    Settings { segment: segment_for(largest), has_keys: true, has_quic: true, ..settings }
}

fn on_slow_link(largest: usize) -> Script {
    let mut settings = taking(largest, NO_SNAPSHOTS);
    settings.network.uplink = Some(Uplink { megabits_per_second: 10, queue: 50 * MILLI });
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    cluster
}

/// Returns how long the command has taken.
#[track_caller]
fn assert_arrives_whole(cluster: &mut Script, command: &[u8]) -> Duration {
    let began = cluster.now();
    let digest = Answer::Reply(blake3::hash(command).as_bytes()[..].into());
    assert_eq!(cluster.ask(command), Some(digest));
    cluster.now() - began
}

fn end(cluster: &Script, member: usize) -> Instance {
    cluster.leader(member).learner().first_unchosen()
}

#[test]
fn a_large_command_takes_one_instance_and_no_more_round_trips_than_a_small_one() {
    let mut settings = taking(100_000, NO_SNAPSHOTS);
    settings.network.delay = 40 * MILLI;
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    // The congestion windows must grow first.
    for _ in 0..8 {
        assert_arrives_whole(&mut cluster, &command(100_000));
    }
    let small = assert_arrives_whole(&mut cluster, b"small");
    let before = end(&cluster, 0);
    let large = assert_arrives_whole(&mut cluster, &command(100_000));
    assert_eq!(end(&cluster, 0), before.next());
    assert!(large < small + 30 * MILLI, "{large:?} and {small:?}");
}

#[test]
fn a_command_that_looks_like_a_piece_is_applied_as_it_is_also_after_a_restart() {
    let mut cluster = Script::new(taking(100_000, NO_SNAPSHOTS));
    for index in 0..2 {
        assert_arrives_whole(
            &mut cluster,
            &Piece::of(&command(40_000), (1, 0), MAX_COMMAND, index),
        );
    }
    (0..3).for_each(|member| cluster.restart(member));
    assert_arrives_whole(&mut cluster, b"small");
    let primary = cluster.primary();
    let Sizes(sizes) = cluster.leader(primary).executor().machine().downcast_ref().unwrap();
    assert_eq!(sizes.iter().filter(|size| *size == "32800").count(), 2, "{sizes:?}");
}

#[test]
fn the_pieces_in_a_stored_log_are_joined_at_all_members() {
    let settings = Settings { past: 2, has_stored_pieces: true, ..taking(100_000, NO_SNAPSHOTS) };
    let mut cluster = Script::new(settings);
    cluster.until(|cluster| cluster.leaders().filter(|it| it.executor().count() >= 2).count() == 3);
    for leader in cluster.leaders() {
        let Sizes(sizes) = leader.executor().machine().downcast_ref().unwrap();
        assert_eq!(sizes[0], (MAX_COMMAND + 800).to_string());
    }
}

#[test]
fn a_command_that_takes_seconds_on_its_link_crosses_it_once_and_deposes_nobody() {
    const SIZE: usize = 1 << 20;
    let mut cluster = on_slow_link(SIZE);
    let (elections, before) = (cluster.elections().len(), cluster.statistics);
    let took = assert_arrives_whole(&mut cluster, &command(SIZE));
    cluster.until(|cluster| (1..3).all(|member| end(cluster, member) == end(cluster, 0)));
    assert!(took > 2 * SECOND, "{took:?}");
    assert_eq!(cluster.elections().len(), elections);
    let between_members = cluster.statistics.bytes_between_members - before.bytes_between_members;
    assert!(between_members < 2 * SIZE as u64 * 5 / 4, "{between_members}");
    assert!(
        cluster.statistics.bytes_from_clients - before.bytes_from_clients < SIZE as u64 * 5 / 4
    );
}

/// Heartbeats would wait in that queue if a whole congestion window left at once.
#[test]
fn large_commands_on_a_link_with_a_deep_queue_depose_nobody() {
    let mut settings = taking(1 << 20, NO_SNAPSHOTS);
    settings.network.uplink = Some(Uplink { megabits_per_second: 10, queue: 250 * MILLI });
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    let elections = cluster.elections().len();
    for size in [100_000, 100_000, 100_000, 200_000, 200_000, 1 << 20, 200_000] {
        assert_arrives_whole(&mut cluster, &command(size));
        cluster.pass(SECOND);
    }
    assert_eq!(cluster.elections().len(), elections);
}

/// The vote takes longer to reach a candidate than any election timeout lasts.
#[test]
fn a_candidate_waits_for_a_large_vote_and_so_do_its_rivals() {
    const SIZE: usize = 3 << 20;
    let mut cluster = on_slow_link(SIZE);
    // The checker of progress does not know how long so many bytes take.
    let client =
        cluster.add_client(Pace { timeout: 3500 * MILLI, named: u32::MAX, ..Pace::default() });
    cluster.world.clients.own[client].given.push_back(command(SIZE));
    cluster.until(|cluster| (1..3).any(|member| cluster.acceptor(member).bytes() > SIZE));
    cluster.kill(0);
    let round = |cluster: &Script| (1..3).map(|member| cluster.leader(member).round()).max();
    let (began, before) = (cluster.now(), cluster.leader(1).seen().round);
    // The leader beside the vote would get it in memory, so the other one must campaign first.
    let beside = (1..3).find(|member| cluster.acceptor(*member).bytes() > SIZE).unwrap();
    cluster.narrow_link(beside, RoleKind::Leader, 0);
    cluster.until(|cluster| cluster.leaders().any(|leader| leader.stance().ballot().is_some()));
    cluster.narrow.clear();
    cluster.primary();
    assert!(cluster.now() > began + 3 * SECOND);
    assert!(round(&cluster) <= Some(before + 2), "{:?} after {before}", round(&cluster));
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn the_largest_command_reaches_a_member_that_was_down_and_outlasts_a_restart_of_all() {
    for snapshot in [NO_SNAPSHOTS, 1 << 20] {
        // The checkers must not take this machine for the key-value store.
        let queries = Some([].into());
        let scenario = Scenario { queries, ..scenario(taking(LARGEST_COMMAND, snapshot)) };
        let mut cluster = Script::of(&scenario, Options::default());
        cluster.elect(0);
        cluster.kill(2);
        for _ in 0..2 {
            assert_arrives_whole(&mut cluster, &command(LARGEST_COMMAND));
        }
        cluster.start(2);
        cluster.pass(MILLI);
        cluster.until(|cluster| end(cluster, 2) == end(cluster, 0));
        (0..3).for_each(|member| cluster.restart(member));
        assert_arrives_whole(&mut cluster, b"small");
        cluster.finish();
    }
}
