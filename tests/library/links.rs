//! Tests of clusters whose frames go by QUIC: on slow and on distant links, and with members that cannot be dialled.

use std::time::Duration;

use synod_machine::kv::KvCommand;
use synod_paxos::Limits;

use super::script::{MILLI, SECOND, Script, members, scenario};
use crate::membership::party::RoleKind;
use crate::model::simulation::Options;
use crate::model::simulation::clients::administrator::Plan;
use crate::model::simulation::clients::client::Pace;
use crate::model::simulation::cluster::links::Noise;
use crate::model::simulation::cluster::settings::{Settings, Timing, Uplink};
use crate::model::simulation::failure::Failure;
use crate::model::simulation::mutants::ShellFault;
use crate::storage::journal::segment::SEGMENT;

const VALUE: usize = 32_000;

fn with_quic() -> Settings {
    Settings { has_keys: true, has_quic: true, ..members(3) }
}

fn with_uplink(megabits_per_second: u32, queue: Duration) -> Settings {
    let mut settings = with_quic();
    settings.network.uplink = Some(Uplink { megabits_per_second, queue });
    settings
}

/// Lets a new client send this number of large puts at once.
fn send_large_puts(cluster: &mut Script, count: usize) {
    let client = cluster.add_client(Pace::default());
    // The answer to a put would have the old value of its key.
    let put = |key: usize| KvCommand::Put { key: key.to_string().into(), value: vec![7; VALUE] };
    let puts = (0..count).map(|key| put(key).encode().unwrap());
    cluster.world.clients.own[client].given.extend(puts);
}

/// What it has taken to bring large puts to both followers.
#[derive(Debug)]
struct Cost {
    /// The bytes between members, as a multiple of two copies of each value.
    bytes: f64,
    /// The part of the primary's uplink that these two copies have taken.
    use_of_link: f64,
    elections: usize,
}

fn cost_of_large_puts(settings: Settings) -> Cost {
    const COUNT: usize = 128;
    let uplink = settings.network.uplink.unwrap();
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    let elections = cluster.elections().len();
    let (began, before) = (cluster.now(), cluster.statistics.bytes_between_members);
    send_large_puts(&mut cluster, COUNT);
    let are_level = |cluster: &Script| {
        let end = |member| cluster.leader(member).learner().first_unchosen();
        end(1) == end(0) && end(2) == end(0)
    };
    while cluster.leader(0).executor().count() < COUNT as u64 || !are_level(&cluster) {
        assert!(cluster.now() < began + 120 * SECOND, "the puts never arrive");
        cluster.pass(MILLI);
    }
    let needed = 2 * COUNT * VALUE;
    Cost {
        bytes: (cluster.statistics.bytes_between_members - before) as f64 / needed as f64,
        use_of_link: uplink.time_for(needed).div_duration_f64(cluster.now() - began),
        elections: cluster.elections().len() - elections,
    }
}

#[test]
fn large_puts_fill_a_slow_link_and_cross_it_once() {
    for (megabits, queue, delay) in [(10, 50, 0), (100, 50, 0), (100, 3, 0), (10, 50, 40)] {
        let mut settings = with_uplink(megabits, queue * MILLI);
        settings.network.delay += delay * MILLI;
        // Each change of a segment takes syncs, and the simulator's usual segments are tiny.
        settings.segment = SEGMENT;
        let cost = cost_of_large_puts(settings);
        // The time includes the round trips before the first put and after the last.
        let min_use = if delay == 0 { 0.8 } else { 0.75 };
        let is_cheap = cost.bytes < 1.2 && cost.use_of_link > min_use && cost.elections == 0;
        assert!(is_cheap, "{megabits} Mbit/s, queue {queue} ms, delay {delay} ms: {cost:?}");
    }
}

#[test]
fn bursts_that_fill_a_deep_queue_depose_nobody() {
    let mut cluster = Script::new(with_uplink(10, 250 * MILLI));
    cluster.elect(0);
    let elections = cluster.elections().len();
    for burst in 1..=10 {
        send_large_puts(&mut cluster, 5);
        let took = cluster.until(|cluster| cluster.done().count() == 5 * burst);
        assert!(took > 120 * MILLI, "the burst is shorter than an election timeout: {took:?}");
        cluster.pass(500 * MILLI);
    }
    assert_eq!(cluster.elections().len(), elections);
}

#[test]
fn large_replies_to_many_clients_cross_a_slow_link_once() {
    const CLIENTS: usize = 16;
    const GETS: usize = 8;
    let use_of_link = |options: Options| {
        let settings = with_uplink(10, 50 * MILLI);
        let uplink = settings.network.uplink.unwrap();
        let mut cluster = Script::of(&scenario(settings), options);
        cluster.elect(0);
        send_large_puts(&mut cluster, 1);
        cluster.until(|cluster| cluster.done().count() == 1);
        let get = KvCommand::Get { key: b"0".to_vec() }.encode().unwrap();
        for _ in 0..CLIENTS {
            let client = cluster.add_client(Pace::default());
            cluster.world.clients.own[client].given.extend(vec![get.clone(); GETS]);
        }
        let began = cluster.now();
        while cluster.done().count() < 1 + CLIENTS * GETS {
            cluster.try_pass(MILLI)?;
        }
        Ok::<_, Failure>(
            uplink.time_for(CLIENTS * GETS * VALUE).div_duration_f64(cluster.now() - began),
        )
    };
    let own = use_of_link(Options::default()).unwrap();
    assert!(own > 0.8, "{own}");
    match use_of_link(Options::default().with_fault(ShellFault::RepeatsUnderway)) {
        Ok(with_repeats) => assert!(with_repeats < 0.8 * own, "{with_repeats}"),
        Err(failure) => assert!(failure.what.contains("has waited"), "{failure:?}"),
    }
}

#[test]
fn a_snapshot_fills_a_long_link_and_crosses_it_once() {
    let (count, mut settings) = (400, with_uplink(100, 50 * MILLI));
    settings.network.delay = 40 * MILLI;
    settings.limits.snapshot = (count * VALUE) as u64;
    let uplink = settings.network.uplink.unwrap();
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    cluster.kill(2);
    send_large_puts(&mut cluster, count);
    cluster.until(|cluster| cluster.leader(0).learner().trimmed().0 > 0);
    cluster.pass(3 * SECOND);

    let before = cluster.statistics.bytes_between_members;
    cluster.start(2);
    cluster.pass(MILLI);
    let took = cluster.until(|cluster| cluster.leader(2).snapshots().kept().is_some());
    let bytes = cluster.statistics.bytes_between_members - before;
    // Most of the excess is lost at the end of QUIC's slow start.
    assert!(bytes < (count * VALUE) as u64 * 7 / 5, "{bytes} bytes in {took:?}");
    // The admission, the handshakes and the growth of the congestion window take some twenty round trips.
    assert!(took < uplink.time_for(count * VALUE) + 2 * SECOND, "{bytes} bytes in {took:?}");
}

const MISSED_PUTS: usize = 1000;

/// Returns a cluster on a link of 400 Mbit/s with a round trip of 80 ms. Its last member has missed 32 MB of the log,
/// which the others have in increments.
fn with_missed_log(jitter: Duration) -> Script {
    let mut settings = with_uplink(400, 100 * MILLI);
    (settings.network.delay, settings.network.jitter) = (40 * MILLI, jitter);
    settings.limits.snapshot = 2 << 20;
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    cluster.kill(2);
    send_large_puts(&mut cluster, MISSED_PUTS);
    cluster.until(|cluster| cluster.done().count() == MISSED_PUTS);
    cluster.pass(3 * SECOND);
    assert!(cluster.leader(0).learner().trimmed().0 > 0, "the log is still in memory");
    cluster
}

/// Asserts that the last member gets the log in half the time that a round trip for each answer would take, and once.
#[track_caller]
fn assert_catches_up(cluster: &mut Script) {
    let end = cluster.leader(0).learner().first_unchosen();
    let before = cluster.statistics.bytes_between_members;
    let has_log = |cluster: &Script| {
        let leader = cluster.members[2].leader();
        leader.is_some_and(|leader| leader.learner().first_unchosen() >= end)
    };
    let took = cluster.until(has_log);
    let bytes = (cluster.statistics.bytes_between_members - before) as usize;
    let needed = MISSED_PUTS * VALUE;
    let in_turns = 80 * MILLI * (needed / Limits::default().resend) as u32;
    assert!(took < in_turns / 2, "{took:?}");
    assert!((needed..needed * 7 / 5).contains(&bytes), "{bytes} bytes");
}

/// The new primary proposes every tenth command again, and learns the others from the promises. The queue of its link is
/// too short for a burst.
#[test]
fn a_log_that_a_new_primary_has_learned_in_tiny_parts_reaches_the_followers_in_few_bytes() {
    const COMMANDS: u64 = 3000;
    let bytes_for_each_command = |delay: u32| {
        let mut settings = Settings { past: COMMANDS, ..with_uplink(14, 2 * MILLI) };
        settings.network.delay = delay * MILLI;
        for machine in &mut settings.machines[1..] {
            machine.vote_gap = 10;
        }
        let mut cluster = Script::new(settings);
        let has_log = |cluster: &Script, member: usize| {
            let leader = cluster.members[member].leader();
            leader.is_some_and(|leader| leader.learner().first_unchosen().0 >= COMMANDS)
        };
        cluster.until(|cluster| (0..3).all(|member| has_log(cluster, member)));
        cluster.statistics.bytes_between_members / COMMANDS
    };
    let bytes = [5, 15, 25].map(bytes_for_each_command);
    assert!(bytes.iter().sum::<u64>() < 3 * 490, "{bytes:?}");
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn a_member_that_was_down_waits_for_no_round_trip_after_each_answer() {
    let mut cluster = with_missed_log(Duration::ZERO);
    cluster.start(2);
    assert_catches_up(&mut cluster);
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn a_new_member_takes_the_log_from_a_link_that_reorders() {
    let mut cluster = with_missed_log(2 * MILLI);
    cluster.start(2);
    cluster.begin_change(Plan::Replace(2));
    assert_catches_up(&mut cluster);
}

#[test]
fn the_default_timing_works_at_a_round_trip_of_150_ms() {
    let mut settings = with_quic();
    settings.network.delay = 75 * MILLI;
    let mut cluster = Script::new(settings);
    let primary = cluster.primary();
    cluster.put();
    let elections = cluster.elections().len();
    send_large_puts(&mut cluster, 20);
    cluster.until(|cluster| cluster.done().count() == 21);
    assert_eq!(cluster.elections().len(), elections);

    cluster.kill(primary);
    let failover = cluster.until(|cluster| cluster.current_primary().is_some());
    assert!(failover < 2 * SECOND, "{failover:?}");
    cluster.put();
}

#[test]
fn a_member_is_back_soon_after_a_cut_of_seven_seconds() {
    let mut cluster = Script::new(with_quic());
    cluster.elect(0);
    cluster.add_load(20 * MILLI);
    let cut = cluster.isolate(2);
    cluster.pass(7 * SECOND);
    cluster.repair(&cut);
    let end = cluster.leader(0).learner().first_unchosen();
    let took = cluster.until(|cluster| cluster.leader(2).learner().first_unchosen() >= end);
    assert!(took < 750 * MILLI, "{took:?}");
    cluster.finish();
}

#[test]
fn a_follower_soon_stops_waiting_for_an_acceptor_that_cannot_be_reached() {
    let mut cluster = Script::new(with_quic());
    cluster.elect(0);
    cluster.add_load(20 * MILLI);
    cluster.narrow_link(2, RoleKind::Acceptor, 0);
    cluster.pass(3 * SECOND);
    let end = cluster.leader(0).learner().first_unchosen();
    let lag = cluster.until(|cluster| cluster.leader(2).learner().first_unchosen() >= end);
    assert!(end.0 > 50 && lag < 50 * MILLI, "{lag:?} at {end}");
}

/// Asserts that a cluster under load has had this many elections, and has kept nobody waiting.
fn assert_calm(cluster: &mut Script, elections: usize) {
    cluster.finish();
    assert_eq!(cluster.elections().len(), elections);
    let longest = cluster.done().map(|(asked, done)| done - asked).max().unwrap();
    assert!(longest < 200 * MILLI, "{longest:?}");
}

#[test]
fn a_rotation_of_keys_causes_no_election() {
    let mut cluster = Script::new(with_quic());
    cluster.elect(0);
    let elections = cluster.elections().len();
    cluster.add_load(5 * MILLI);
    for _ in 0..6 {
        cluster.change_keys();
        cluster.pass(SECOND);
    }
    assert_calm(&mut cluster, elections);
}

#[test]
fn a_member_that_only_can_dial_votes_soon_at_each_new_address_and_does_not_stay_primary() {
    for has_one_port in [true, false] {
        let mut cluster = Script::new(Settings { displaced: Some(2), has_one_port, ..with_quic() });
        cluster.elect(0);
        cluster.put();
        cluster.pass(3 * SECOND);
        cluster.kill(1);
        for _ in 0..2 {
            cluster.restart(2);
            let began = cluster.now();
            cluster.put();
            assert!(cluster.now() - began < 500 * MILLI, "{:?}", cluster.now() - began);
        }
        cluster.start(1);
        cluster.pass(3 * SECOND);
        for _ in 0..8 {
            let primary = cluster.primary();
            cluster.restart(primary);
            cluster.pass(2 * SECOND);
            assert_ne!(cluster.primary(), 2);
        }
        assert!(
            cluster.elections().iter().any(|(_, ballot)| ballot.leader.0 == 2),
            "it was never elected"
        );
        cluster.put();
        cluster.finish();
    }
}

/// It would hand over again at once, maybe to the leader that has asked it.
#[test]
fn a_member_that_only_can_dial_does_not_take_over() {
    let mut cluster = Script::new(Settings { displaced: Some(2), ..with_quic() });
    cluster.elect(0);
    cluster.pass(3 * SECOND);
    let elections = cluster.elections().len();
    cluster.stop(0);
    cluster.pass(3 * SECOND);
    let elected = cluster.elections()[elections..].iter().map(|(_, ballot)| ballot.leader.0);
    assert_eq!(Vec::from_iter(elected), [1]);
}

#[test]
fn a_primary_hands_over_if_it_loses_two_packets_in_five_and_not_for_one_bad_link() {
    for (links, stays) in [(&[(0, 1), (0, 2)][..], false), (&[(0, 1)], true)] {
        let mut cluster = Script::new(Settings { timing: Timing::Tolerant, ..with_quic() });
        cluster.elect(0);
        cluster.add_load(10 * MILLI);
        cluster.links.cut(links, 40);
        cluster.pass(9 * SECOND);
        assert_eq!(cluster.primary() == 0, stays);
    }
}

#[test]
fn members_stop_handing_over_if_all_links_are_bad() {
    let mut cluster = Script::new(Settings { timing: Timing::Tolerant, ..with_quic() });
    cluster.elect(0);
    cluster.links.noise = Noise { lost: 330, ..Noise::default() };
    cluster.pass(60 * SECOND);
    let elections = cluster.elections().len();
    assert!(elections > 1);
    cluster.pass(30 * SECOND);
    assert_eq!(cluster.elections().len(), elections);
}
