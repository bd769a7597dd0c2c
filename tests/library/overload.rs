//! Tests that clients and a primary slow down under overload, and recover once it is over.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use synod_machine::kv::KvCommand;
use synod_paxos::{Limits, RestoreError, StateMachine};

use super::script::{MILLI, NO_SNAPSHOTS, SECOND, Script, members, three_with};
use crate::env::buggify::{Buggify, Site};
use crate::model::lab::chaos::verdict::{Exchange, Told};
use crate::model::simulation::clients::client::Pace;
use crate::model::simulation::cluster::settings::Settings;

/// Lets a new client send this number of puts of 30,000 bytes at once.
fn send_large_puts(cluster: &mut Script, count: usize) {
    let client = cluster.add_client(Pace::default());
    let put = KvCommand::Put { key: b"key".to_vec(), value: vec![7; 30_000] }.encode().unwrap();
    cluster.world.clients.own[client].given.extend(vec![put; count]);
}

/// Returns the number of bytes that are sent until this number of requests is done.
fn bytes_until_done(cluster: &mut Script, count: usize) -> u64 {
    let sent = |cluster: &Script| {
        cluster.statistics.bytes_from_clients + cluster.statistics.bytes_between_members
    };
    let before = sent(cluster);
    cluster.until(|cluster| cluster.done().count() == count);
    sent(cluster) - before
}

#[test]
fn a_retry_timer_that_expires_early_repeats_no_large_put() {
    let bytes = |buggify| {
        let mut settings = Settings { buggify, ..members(3) };
        settings.network.delay = 5 * MILLI;
        let mut cluster = Script::new(settings);
        cluster.elect(0);
        send_large_puts(&mut cluster, 20);
        bytes_until_done(&mut cluster, 20)
    };
    let usual = bytes(Buggify::NONE);
    let hasty = bytes(Buggify::of([Site::HastyRetries]));
    assert!(hasty < usual * 5 / 4, "{hasty} bytes instead of {usual}");
}

#[test]
fn large_puts_follow_a_failover_at_once_and_do_not_go_round_the_leaders() {
    let mut cluster = Script::new(members(3));
    cluster.elect(0);
    send_large_puts(&mut cluster, 8);
    let usual = bytes_until_done(&mut cluster, 8);

    let client = cluster.world.clients.own.last_mut().unwrap();
    client.given.extend(client.exchanges.iter().map(|exchange| exchange.command.clone()));
    let place = client.socket.place;
    let now = cluster.now();
    cluster.kill(0);
    cluster.wake_client(place, now);
    let with_failover = bytes_until_done(&mut cluster, 16);
    let (elected_at, _) = *cluster.elections().last().unwrap();
    assert!(elected_at > now && cluster.now() < elected_at + 40 * MILLI, "{:?}", cluster.now());
    assert!(with_failover < 2 * usual, "{with_failover} bytes instead of {usual}");
}

/// Takes any command, and counts its queries.
#[derive(Clone, Debug, Default)]
struct NeverRead;

static QUERIES: AtomicUsize = AtomicUsize::new(0);

impl StateMachine for NeverRead {
    fn apply(&mut self, _: &[u8]) -> Vec<u8> {
        Vec::new()
    }

    fn query(&self, _: &[u8], _: &mut Vec<u8>) -> bool {
        QUERIES.fetch_add(1, Ordering::Relaxed);
        false
    }

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(_: &[u8]) -> Result<Self, RestoreError> {
        Ok(NeverRead)
    }
}

#[test]
fn a_client_that_looks_for_the_primary_asks_no_state_machine() {
    let mut cluster = Script::new(three_with(3, NO_SNAPSHOTS, NeverRead));
    cluster.elect(0);
    send_large_puts(&mut cluster, 1);
    bytes_until_done(&mut cluster, 1);
    // The tool that has moved the primary has confirmed that by reads.
    let before = QUERIES.load(Ordering::Relaxed);
    let client = cluster.world.clients.own.last_mut().unwrap();
    client.given.push_back(client.exchanges[0].command.clone());
    let place = client.socket.place;
    let now = cluster.now();
    cluster.kill(0);
    cluster.wake_client(place, now);
    bytes_until_done(&mut cluster, 2);
    assert_eq!(QUERIES.load(Ordering::Relaxed), before);
}

/// A cluster that does 20 commands a second, because each needs a sync of 50 ms.
fn slow_cluster() -> Script {
    slow_cluster_with(Limits::default().client_window)
}

fn slow_cluster_with(client_window: u64) -> Script {
    let mut settings = Settings { buggify: Buggify::of([Site::NarrowWindow]), ..members(1) };
    settings.limits.window = 2;
    settings.limits.client_window = client_window;
    settings.machines[0].sync = 50 * MILLI;
    let mut cluster = Script::new(settings);
    cluster.put();
    cluster
}

/// Lets each of these clients send puts at this mean interval, with a timeout of one second, until all have an outcome.
/// Returns how many are asked for, and how many are done, from the second to the fifth second.
fn asked_and_done(cluster: &mut Script, clients: usize, interval: Duration) -> (usize, usize) {
    let commands = (5 * SECOND).div_duration_f64(interval) as u64;
    let total = cluster.world.clients.exchanges().count() + clients * commands as usize;
    for _ in 0..clients {
        cluster.add_client(Pace {
            at_once: usize::MAX,
            commands,
            pause: 2 * interval,
            timeout: SECOND,
            named: u32::MAX,
            ..Pace::PROBE
        });
    }
    let period = cluster.now() + SECOND..cluster.now() + 5 * SECOND;
    cluster.pass(5 * SECOND);
    cluster.until(|cluster| cluster.world.clients.exchanges().count() == total);

    let is_in_period = |nanos| period.contains(&Duration::from_nanos(nanos));
    let exchanges = || cluster.world.clients.exchanges();
    let asked = exchanges().filter(|exchange| is_in_period(exchange.asked));
    let writes = exchanges().filter(|exchange| exchange.id.is_some_and(|id| !id.is_read()));
    let done =
        writes.filter(|write| matches!(write.told, Told::Done(_)) && is_in_period(write.answered));
    (asked.count(), done.count())
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn at_ten_times_its_rate_a_cluster_answers_in_time_and_is_quick_again_afterwards() {
    let capacity = 4 * 20;
    for (clients, interval) in [(1, 3 * MILLI), (25, 75 * MILLI)] {
        let mut cluster = slow_cluster();
        let usual = cluster.put();
        let (asked, done) = asked_and_done(&mut cluster, clients, interval);
        assert!(asked >= 10 * capacity, "only {asked} were asked for");
        assert!(done >= capacity * 8 / 10, "{done} are done for {clients} clients");
        cluster.pass(SECOND);
        let took = cluster.put();
        assert!(took < usual + 10 * MILLI, "{took:?} instead of {usual:?}");
    }
}

/// A request waits unread while a command runs, and its client's timeout runs meanwhile.
#[test]
fn a_primary_with_long_turns_spends_them_on_commands_that_it_answers_in_time() {
    let mut settings = members(1);
    settings.machines[0].apply = 150 * MILLI;
    let mut cluster = Script::new(settings);
    cluster.put();
    // The primary must first measure its state machine.
    asked_and_done(&mut cluster, 10, 50 * MILLI);
    cluster.pass(SECOND);
    let (_, done) = asked_and_done(&mut cluster, 10, 50 * MILLI);
    assert!(done >= 20, "{done} are done in four seconds, of at most 26");
}

#[test]
fn clients_with_long_timeouts_are_served_in_order_and_repeat_little() {
    let mut cluster = slow_cluster();
    let before = cluster.statistics.datagrams;
    for _ in 0..25 {
        cluster.add_client(Pace { pause: MILLI, named: u32::MAX, ..Pace::PROBE });
    }
    cluster.pass(3 * SECOND);
    let longest = cluster.done().map(|(asked, done)| done - asked).max().unwrap();
    assert!((SECOND..2 * SECOND).contains(&longest), "{longest:?}");
    let datagrams = cluster.statistics.datagrams - before;
    assert!(datagrams < 25 * cluster.done().count() as u64, "{datagrams}");
}

/// The primary never sees the surplus, so it cannot refuse it.
#[test]
fn a_client_with_a_short_window_sends_the_commands_that_have_most_of_their_time_left() {
    let mut cluster = slow_cluster_with(2);
    let (asked, done) = asked_and_done(&mut cluster, 1, 3 * MILLI);
    assert!(asked >= 800 && done >= 64, "{done} of {asked} are done");
    let is_slow_write = |it: &&Exchange| {
        let is_write = matches!(it.told, Told::Done(_)) && it.id.is_some_and(|id| !id.is_read());
        is_write && Duration::from_nanos(it.answered - it.asked) > SECOND / 2
    };
    let slow = cluster.world.clients.exchanges().filter(is_slow_write).count();
    assert!(slow < done / 4, "{slow} of {done} are slow");
}

/// Each command waits for about half of its timeout, and each outcome brings a fresh one that could pass it.
#[test]
fn no_command_expires_in_a_backlog_that_can_be_sent_in_time() {
    let mut cluster = slow_cluster_with(2);
    cluster.add_client(Pace {
        at_once: 24,
        commands: 200,
        pause: Duration::ZERO,
        timeout: 2 * SECOND,
        named: u32::MAX,
        ..Pace::PROBE
    });
    cluster.until(|cluster| cluster.world.clients.exchanges().count() == 201);
    assert_eq!(cluster.done().count(), 201);
    let waited = cluster.done().filter(|(asked, done)| *done - *asked > SECOND / 2).count();
    assert!(waited > 50, "only {waited} have waited for a quarter of their timeout");
}

/// Returns three members whose state machines do eight commands a second.
fn with_slow_machines() -> Script {
    let mut settings = members(3);
    settings.machines.iter_mut().for_each(|machine| machine.apply = 125 * MILLI);
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    cluster.put();
    cluster
}

/// Returns a client that asks at this mean interval, and gives each request a second.
fn impatient(interval: Duration) -> Pace {
    Pace {
        at_once: usize::MAX,
        pause: 2 * interval,
        timeout: SECOND,
        named: u32::MAX,
        ..Pace::PROBE
    }
}

fn is_write(exchange: &Exchange) -> bool {
    exchange.id.is_some_and(|id| !id.is_read())
}

#[test]
fn four_tasks_that_share_a_socket_all_get_on_beside_clients_that_overload_a_slow_machine() {
    let mut cluster = with_slow_machines();
    for _ in 0..7 {
        cluster.add_client(Pace { pause: MILLI, named: u32::MAX, ..Pace::PROBE });
    }
    let shared =
        cluster.add_client(Pace { at_once: 4, pause: MILLI, named: u32::MAX, ..Pace::PROBE });
    cluster.pass(20 * SECOND);
    let exchanges = &cluster.world.clients.own[shared].exchanges;
    let longest = exchanges.iter().map(|it| Duration::from_nanos(it.answered - it.asked)).max();
    let writes = exchanges.iter().filter(|it| is_write(it)).count();
    // Its share is an eighth of 160 commands.
    assert!(writes >= 16 && longest < Some(5 * SECOND), "{writes} writes, up to {longest:?}");
}

#[test]
fn an_overloaded_slow_machine_works_only_for_clients_that_still_wait() {
    let mut cluster = with_slow_machines();
    let clients: Vec<usize> = (0..10).map(|_| cluster.add_client(impatient(80 * MILLI))).collect();
    cluster.pass(3 * SECOND);
    let steady = cluster.now();
    cluster.pass(7 * SECOND);
    let applied: Vec<_> = cluster.world.checkers.ledger.applied().map(|it| it.id).collect();
    let exchanges = clients.iter().flat_map(|client| &cluster.world.clients.own[*client].exchanges);
    let (done, late): (Vec<_>, Vec<_>) = exchanges
        .filter(|it| Duration::from_nanos(it.asked) > steady)
        .filter(|it| it.id.is_some_and(|id| applied.contains(&id)))
        .partition(|it| matches!(it.told, Told::Done(_)));
    assert!(done.len() >= 25 && late.len() <= done.len() / 4, "{} and {}", done.len(), late.len());
}

#[test]
fn heartbeats_ticks_and_polls_do_not_grow_with_the_load_on_a_slow_machine() {
    let bytes_at = |interval: Duration| {
        let mut cluster = with_slow_machines();
        (0..4).for_each(|_| _ = cluster.add_client(impatient(interval)));
        cluster.pass(2 * SECOND);
        let before = cluster.statistics.bytes_between_members;
        cluster.pass(4 * SECOND);
        cluster.statistics.bytes_between_members - before
    };
    let [full, overloaded] = [300 * MILLI, 30 * MILLI].map(bytes_at);
    assert!(overloaded < full * 5 / 4, "{overloaded} and {full}");
}

#[test]
fn a_read_is_not_refused_for_seconds_because_earlier_ones_of_its_socket_wait() {
    let mut settings = Settings { buggify: Buggify::of([Site::NarrowWindow]), ..members(3) };
    settings.network.delay = 20 * MILLI;
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    cluster.put();
    for at_once in [1, 1, 1, 16] {
        cluster.add_client(Pace { at_once, pause: MILLI, named: u32::MAX, ..Pace::PROBE });
    }
    cluster.pass(10 * SECOND);
    cluster.finish();
    let reads = cluster.world.clients.exchanges().filter(|it| !is_write(it));
    let longest = reads.map(|it| Duration::from_nanos(it.answered - it.asked)).max();
    assert!(longest < Some(3 * SECOND), "{longest:?}");
}
