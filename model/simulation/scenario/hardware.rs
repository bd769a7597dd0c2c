//! Draws the machines and the network of a cluster, and the timing and the limits in its file.

use std::time::Duration;

use fastrand::Rng;
use synod_paxos::Limits;
use synod_paxos::limits::MAX_REPLY;

use super::Theme;
use crate::member::run::QUEUE;
use crate::membership::identity::ClusterId;
use crate::model::simulation::clients::Load;
use crate::model::simulation::cluster::links::Noise;
use crate::model::simulation::cluster::settings::{Machine, Network, SLOW_SYNC, Settings, Timing};
use crate::model::simulation::random::{magnitude, micros, one_in, one_of, up_to};
use crate::storage::journal::segment::{SEGMENT, SMALLEST_SEGMENT};

/// The longest sync of a fast disk and of a slow one, in microseconds.
const FAST_DISK: u64 = 5_000;
const SLOW_DISK: u64 = 500_000;

/// The time for which a state machine applies the commands of the usual clients, at most.
const MAX_APPLYING: Duration = Duration::from_secs(10);

pub(super) fn draw(random: &mut Rng, theme: Theme, changes_members: bool) -> Settings {
    let is_slow = theme == Theme::Storms && one_in(random, 10);
    let slowest_sync = if is_slow { SLOW_DISK } else { FAST_DISK };
    let founders = draw_roles(random, theme);
    let mut machines: Vec<Machine> =
        founders.iter().map(|roles| draw_machine(random, *roles, slowest_sync)).collect();
    if changes_members {
        for like in [founders[0], founders[founders.len() - 1]] {
            machines.push(Machine { is_spare: true, ..draw_machine(random, like, FAST_DISK) });
        }
    }

    let leaders = founders.iter().filter(|machine| machine.has_leader).count();
    let acceptors = founders.iter().filter(|machine| machine.has_acceptor).count();
    let mut settings = Settings::new(machines);
    settings.id = ClusterId(random.u128(..));
    settings.network = draw_network(random);
    match theme {
        Theme::Storms => {
            settings.past = if one_in(random, 10) { magnitude(random, 1, 20_000) } else { 0 }
        }
        Theme::Clocks => {}
        Theme::Duel => {
            settings.network.delay = micros(random, 200, 8_000);
            settings.network.jitter = 2 * settings.network.delay;
        }
        Theme::FarApart => {
            let (past, delay) =
                if one_in(random, 4) { (15_000..30_000, 10..25) } else { (1_000..10_000, 40..55) };
            settings.past = random.u64(past);
            settings.network.delay = Duration::from_millis(random.u64(delay));
            settings.network.jitter = settings.network.delay / 4;
        }
    }
    // Each acceptor sends all of its votes to each candidate, and each new member needs them.
    settings.past /= (leaders * acceptors / 9).max(1) as u64;
    settings.past = settings.past.min(if changes_members { 2_000 } else { u64::MAX });
    if theme != Theme::FarApart {
        settings.timing = draw_timing(random, theme, settings.network);
        settings.limits = draw_limits(random);
    }
    if theme != Theme::Duel && one_in(random, 5) {
        let phase2 = random.usize(1..=acceptors);
        settings.quorums = Some((acceptors - phase2 + 1, phase2));
    }
    settings.segment = draw_segment(random, settings.slowest_sync());
    if settings.past == 0 && one_in(random, 8) {
        settings.queue = magnitude(random, 256, QUEUE as u64) as usize;
    }
    settings
}

/// Draws the founders: usually three with both roles, and sometimes members with one role each.
fn draw_roles(random: &mut Rng, theme: Theme) -> Vec<Machine> {
    if theme == Theme::Duel {
        return vec![Machine::USUAL; one_of(random, &[3, 3, 3, 5])];
    }
    // The time of a run grows with the square of its members.
    let sizes: &[usize] =
        if one_in(random, 25) { &[7, 9] } else { &[1, 2, 3, 3, 3, 3, 3, 3, 3, 3, 3, 4, 5, 5] };
    let size = one_of(random, sizes);
    if !one_in(random, 4) {
        return vec![Machine::USUAL; size];
    }
    // Nobody can replace an only leader, so it must recover its own state after a crash.
    let leaders = one_of(random, &[1, 1, 2, 3]);
    [vec![Machine::LEADER; leaders], vec![Machine::ACCEPTOR; size]].concat()
}

fn draw_machine(random: &mut Rng, roles: Machine, slowest_sync: u64) -> Machine {
    Machine {
        drift: if random.bool() { random.i64(-200..=200) } else { 0 },
        sync: micros(random, 50, slowest_sync),
        copies_on_write: random.bool(),
        background_calls: random.usize(..4),
        vote_gap: one_of(random, &[0, 0, 0, 1, 2, 10]),
        ..roles
    }
}

/// Lets the state machines of some clusters take time: all the same, or each its own.
pub(super) fn draw_processors(random: &mut Rng, cluster: &mut Settings, load: &mut Load) {
    if cluster.past > 100 || !one_in(random, 5) {
        return;
    }
    // Now and then one command takes longer than an election timeout.
    let slowest = if one_in(random, 6) {
        micros(random, 50_000, 400_000)
    } else {
        micros(random, 100, 30_000)
    };
    let are_equal = random.bool();
    for machine in &mut cluster.machines {
        machine.apply =
            if are_equal || random.bool() { slowest } else { slowest / random.u32(2..100) };
    }
    // A member applies all commands again after a restart without a snapshot, and no run may take long.
    let max_commands = MAX_APPLYING.div_duration_f64(slowest) as u64 / load.clients as u64;
    load.pace.commands = load.pace.commands.min(max_commands.max(1));
}

pub fn draw_network(random: &mut Rng) -> Network {
    let delay = match random.u8(..10) {
        0 => micros(random, 5_000, 75_000),
        1..4 => micros(random, 500, 5_000),
        _ => micros(random, 20, 500),
    };
    let jitter = up_to(random, 2 * delay) + Duration::from_micros(20);
    let mtu = one_of(random, &[1200, 1232, 1232, 1452, 8192, 65_507]);
    Network { delay, jitter, mtu, uplink: None }
}

pub fn draw_noise(random: &mut Rng) -> Noise {
    let per_mille = |random: &mut Rng| match random.u8(..3) {
        0 => random.u32(..100),
        1 => random.u32(..5),
        _ => 0,
    };
    Noise {
        lost: per_mille(random),
        repeated: per_mille(random),
        // Without very late datagrams, runs reach fewer states of a system than plain random walks do.
        late: if random.bool() { random.u32(..800) } else { 0 },
        corrupted: if one_in(random, 4) { random.u32(..50) } else { 0 },
    }
}

/// Draws timeouts that suit the network.
fn draw_timing(random: &mut Rng, theme: Theme, network: Network) -> Timing {
    let round_trip = (2 * network.delay + network.jitter).as_millis() as u64;
    if theme == Theme::Storms && round_trip < 30 && one_in(random, 12) {
        return Timing::Tolerant;
    }
    let heartbeat = round_trip.clamp(30, 150);
    Timing::Millis {
        heartbeat,
        election: (8 * round_trip).max(4 * heartbeat),
        resend: (2 * round_trip).max(20),
        retry: (4 * round_trip).max(50),
    }
}

/// Draws limits between tiny ones and the defaults. Sometimes all are tiny, so that requests are refused, and replies
/// and clients are forgotten.
fn draw_limits(random: &mut Rng) -> Limits {
    let are_tiny = one_in(random, 6);
    let mut draw = |min: u64, default: u64| {
        if are_tiny {
            magnitude(random, min, min.max(16))
        } else if one_in(random, 3) {
            magnitude(random, min, default)
        } else {
            default
        }
    };
    let default = Limits::default();
    let window = draw(1, default.window);
    let client_window = draw(1, default.client_window);
    Limits {
        window,
        client_window,
        waiting: draw(1, default.waiting as u64) as usize,
        lease: draw(1, default.lease).max(window).max(client_window),
        reply_bytes: draw(MAX_REPLY as u64, default.reply_bytes),
        ..default
    }
}

fn draw_segment(random: &mut Rng, slowest_sync: Duration) -> usize {
    if one_in(random, 400) {
        SEGMENT
    } else if slowest_sync > SLOW_SYNC {
        // A new segment needs several syncs.
        1 << 20
    } else {
        magnitude(random, SMALLEST_SEGMENT as u64, 1 << 18) as usize
    }
}
