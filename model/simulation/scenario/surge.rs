//! Draws a surge: slow processors, and clients that offer ten times what these can do, without waiting for answers.

use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use synod_paxos::Limits;

use super::timeline::REST;
use crate::env::buggify::{Buggify, Site};
use crate::model::simulation::clients::client::Pace;
use crate::model::simulation::clients::commands::Mix;
use crate::model::simulation::clients::{Load, Surge};
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::machines::Program;
use crate::model::simulation::cluster::settings::Settings;
use crate::model::simulation::random::{magnitude, micros, millis, one_of};

/// A surge begins after the first rest of a run, and lasts about this long.
const LENGTH: Duration = Duration::from_secs(7);

/// In this time, clients and members have measured each other, and all clients still send.
pub(super) const STEADY: Range<Time> = Duration::from_secs(5)..Duration::from_secs(9);

/// The requests in the time of one command. Four in ten are reads, which cost little.
const REQUESTS_PER_COMMAND: u32 = 16;

/// The usual clients send at most this many commands in all, because each restart may apply them again.
const MAX_OTHER_COMMANDS: u64 = 60;

pub(super) fn draw(random: &mut Rng, cluster: &mut Settings, load: &mut Load) {
    let fastest = millis(random, 30, 60);
    for machine in &mut cluster.machines {
        machine.apply = fastest.mul_f64(one_of(random, &[1.0, 1.0, 1.0, 1.5]));
        machine.receive = micros(random, 1, 50);
        machine.restore = micros(random, 10, 2_000);
    }
    let clients = magnitude(random, 1, 30) as u32;
    let interval = fastest * clients / REQUESTS_PER_COMMAND;
    let pace = Pace {
        at_once: usize::MAX,
        commands: LENGTH.div_duration_f64(interval) as u64,
        pause: 2 * interval,
        timeout: millis(random, 800, 1_500),
        lifetime: u32::MAX,
        named: u32::MAX,
        bursts: vec![REST],
    };
    let mix = Mix { value: load.mix.value.min(4_000), ..load.mix.plain() };
    load.surge = Some(Surge { clients: clients as usize, pace, mix, is_checked: false });
    load.pace.commands = load.pace.commands.min(MAX_OTHER_COMMANDS / load.clients as u64);
    load.probe_pause = Some(Pace::PROBE.pause);
}

/// Takes out all that is meant to make requests fail or messages repeat, so that only the load can.
pub(super) fn isolate(cluster: &mut Settings, load: &mut Load) {
    let wastes = |site: &Site| {
        matches!(site, Site::EarlyAbandonment | Site::HastyRetries | Site::HastyFollowers)
    };
    cluster.buggify = Buggify::of(cluster.buggify.sites().filter(|site| !wastes(site)));
    cluster.store_limit = None;
    // This machine refuses each read.
    if matches!(cluster.program, Program::Minimal) {
        cluster.program = Program::Store;
    }
    cluster.limits.lease = Limits::default().lease;
    if let Some(surge) = &mut load.surge {
        surge.is_checked = true;
    }
}
