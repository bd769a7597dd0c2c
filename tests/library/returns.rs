//! Tests what it costs to bring members up to date: each entry crosses the network once for each member that lacks it.

use std::time::Duration;

use synod_machine::kv::KvCommand;
use synod_paxos::Instance;

use super::script::{MILLI, SECOND, Script, members};
use crate::model::simulation::clients::administrator::Plan;
use crate::model::simulation::clients::client::Pace;
use crate::model::simulation::cluster::settings::{Settings, Uplink};

fn with_quic(count: usize) -> Settings {
    Settings { has_keys: true, has_quic: true, ..members(count) }
}

fn on_link(count: usize, megabits_per_second: u32, delay: Duration) -> Settings {
    let mut settings = with_quic(count);
    settings.network.uplink = Some(Uplink { megabits_per_second, queue: 50 * MILLI });
    settings.network.delay = delay;
    settings
}

/// Lets a new client send these puts, and waits until they are done.
fn put_all(cluster: &mut Script, count: usize, value: usize) {
    let done = cluster.done().count() + count;
    let client = cluster.add_client(Pace::default());
    let put = |key: usize| KvCommand::Put { key: key.to_string().into(), value: vec![7; value] };
    cluster.world.clients.own[client]
        .given
        .extend((0..count).map(|key| put(key).encode().unwrap()));
    cluster.until(|cluster| cluster.done().count() == done);
}

fn end(cluster: &Script, member: usize) -> Option<Instance> {
    Some(cluster.members[member].leader()?.learner().first_unchosen())
}

/// Waits until these members have the log of the primary. Returns the time, and the bytes between all members beyond those
/// of an idle cluster.
fn cost_of_catching_up(cluster: &mut Script, members: &[usize]) -> (Duration, usize) {
    let bytes = |cluster: &Script| cluster.statistics.bytes_between_members as usize;
    let (began, before) = (cluster.now(), bytes(cluster));
    cluster.pass(MILLI);
    let primary = cluster.primary();
    let goal = end(cluster, primary);
    cluster.until(|cluster| members.iter().all(|member| end(cluster, *member) >= goal));
    let took = cluster.now() - began;
    // Copies would come later.
    cluster.pass(SECOND);
    let after = bytes(cluster);
    cluster.pass(took + SECOND);
    (took, (after - before).saturating_sub(bytes(cluster) - after))
}

#[test]
fn a_follower_that_restarts_gets_only_what_it_has_missed() {
    const PUTS: usize = 250;
    const VALUE: usize = 10_000;
    let mut cluster = Script::new(with_quic(3));
    cluster.elect(0);
    cluster.kill(1);
    put_all(&mut cluster, PUTS, VALUE);
    cluster.pass(SECOND);
    cluster.start(1);
    let (_, bytes) = cost_of_catching_up(&mut cluster, &[1]);
    assert!((PUTS * VALUE..PUTS * VALUE * 5 / 4).contains(&bytes), "{bytes}");
    for member in [1, 2] {
        cluster.restart(member);
        let (_, bytes) = cost_of_catching_up(&mut cluster, &[member]);
        assert!(bytes < 100_000, "{bytes} for member {member}");
    }
    cluster.restart(0);
    let (_, bytes) = cost_of_catching_up(&mut cluster, &[0]);
    assert!(bytes < 100_000, "{bytes} for the former primary");
}

#[test]
fn four_followers_catch_up_at_once_through_a_limited_link() {
    const PUTS: usize = 100;
    const VALUE: usize = 5_000;
    let settings = Settings { has_one_port: true, ..on_link(9, 20, 2 * MILLI) };
    let uplink = settings.network.uplink.unwrap();
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    (5..9).for_each(|member| cluster.kill(member));
    put_all(&mut cluster, PUTS, VALUE);
    (5..9).for_each(|member| cluster.start(member));
    let (took, _) = cost_of_catching_up(&mut cluster, &[5, 6, 7, 8]);
    let needed = 4 * PUTS * VALUE;
    assert!(took < uplink.time_for(needed) * 5 / 4 + SECOND / 2, "{took:?}");
}

#[test]
fn several_members_fetch_snapshots_at_once_through_a_full_link() {
    const PUTS: usize = 60;
    const VALUE: usize = 10_000;
    let mut settings = on_link(6, 11, 2 * MILLI);
    settings.machines[5].is_spare = true;
    settings.limits.snapshot = 100_000;
    let uplink = settings.network.uplink.unwrap();
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    (3..5).for_each(|member| cluster.kill(member));
    put_all(&mut cluster, PUTS, VALUE);
    cluster.pass(SECOND);
    assert!(cluster.leader(0).learner().trimmed() > Instance(0));
    (3..5).for_each(|member| cluster.start(member));
    cluster.begin_change(Plan::Add(5));
    let has_snapshot = |cluster: &Script, member: usize| {
        cluster.members[member].leader().is_some_and(|leader| leader.snapshots().kept().is_some())
    };
    let took = cluster.until(|cluster| (3..6).all(|member| has_snapshot(cluster, member)));
    assert!(took < uplink.time_for(3 * PUTS * VALUE) * 5 / 4 + SECOND, "{took:?}");
    cluster.finish_change();
    cluster.finish();
}

#[test]
fn thousands_of_entries_reach_a_follower_after_an_election_on_a_slow_link_that_reorders() {
    const COMMANDS: u64 = 4000;
    let mut settings = Settings { past: COMMANDS, ..on_link(3, 10, 10 * MILLI) };
    settings.network.jitter = 2 * MILLI;
    settings.machines[2].vote_gap = 2;
    let mut cluster = Script::new(settings);
    cluster.primary();
    let least = |cluster: &Script| (0..3).map(|member| end(cluster, member)).min().flatten();
    while let before = least(&cluster)
        && before < Some(Instance(COMMANDS))
    {
        let pause = cluster.until(|cluster| least(cluster) > before);
        assert!(pause < SECOND, "{pause:?} at {before:?}");
    }
    cluster.finish();
}

/// It reads the heartbeats that have passed the decrees, and asks for these.
#[test]
fn an_overloaded_follower_gets_no_decree_twice() {
    const PUTS: usize = 400;
    const VALUE: usize = 5_000;
    let mut settings = with_quic(3);
    settings.machines[2].apply = 5 * MILLI;
    settings.machines[2].receive = MILLI;
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    let before = cluster.statistics.bytes_between_members;
    put_all(&mut cluster, PUTS, VALUE);
    assert!(end(&cluster, 2) < end(&cluster, 0));
    cost_of_catching_up(&mut cluster, &[2]);
    let bytes = (cluster.statistics.bytes_between_members - before) as usize;
    assert!(bytes < 2 * PUTS * VALUE * 5 / 4, "{bytes}");
}

#[test]
fn jumbo_packets_that_overflow_a_short_queue_hold_no_write_up() {
    let mut settings = on_link(5, 15, 2 * MILLI);
    settings.network.uplink = Some(Uplink { megabits_per_second: 15, queue: 20 * MILLI });
    settings.network.mtu = 8192;
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    let elections = cluster.elections().len();
    cluster.add_client(Pace { pause: 50 * MILLI, ..Pace::PROBE });
    for _ in 0..10 {
        let client = cluster.add_client(Pace::default());
        let put = KvCommand::Put { key: client.to_string().into(), value: vec![7; 30_000] };
        cluster.world.clients.own[client].given.push_back(put.encode().unwrap());
        cluster.pass(200 * MILLI);
    }
    cluster.finish();
    let longest = cluster.done().map(|(asked, done)| done - asked).max().unwrap();
    assert!(longest < 2 * SECOND, "{longest:?}");
    assert_eq!(cluster.elections().len(), elections);
}
