//! Tells a slow role from a dead one, so that a cluster has a primary soon, and keeps a good one.
//!
//! Safety rests on nothing here: the protocol is correct whenever a timer fires.
//!
//! | module | contents |
//! | --- | --- |
//! | [`timers`], [`timeouts`] | the running timers, and how long they run |
//! | [`quiet`] | fewer heartbeats while nothing is written |
//! | [`disk_latency`] | how long the disks of this member and of the acceptors take |
//! | [`time_slice`] | how long the state machine may work in one turn |
//! | [`keep_alive`] | speaks for a role whose turn is held up |
//! | [`silence`] | which acceptors do not answer |
//! | [`handover`], [`packet_loss`], [`reachability`] | when a primary asks another leader to take over |

pub mod disk_latency;
pub mod handover;
pub mod keep_alive;
pub mod packet_loss;
pub mod quiet;
pub mod reachability;
pub mod silence;
pub mod time_slice;
pub mod timeouts;
pub mod timers;

use std::time::{Duration, Instant};

use stateright::actor::Id;
use synod_paxos::{Invariants, Timer};

use self::disk_latency::DiskLatency;
use self::keep_alive::{KeepAlive, Signs};
use self::packet_loss::PacketLoss;
use self::quiet::Quiet;
use self::reachability::Reachability;
use self::silence::Silence;
use self::timeouts::{Timeouts, Way};
use self::timers::Timers;
use super::outbox::{Input, Outbox, TimerOrder};
use super::view::View;
use crate::env::earlier;

#[derive(Debug)]
pub struct Liveness {
    timers: Timers,
    timeouts: Timeouts,
    pub quiet: Quiet,
    pub disks: DiskLatency,
    pub signs: Signs,
    pub silence: Silence,
    pub packet_loss: PacketLoss,
    pub reachability: Reachability,
}

impl Liveness {
    pub fn new(heartbeat: Option<Duration>, election: Option<Duration>, view: View<'_>) -> Self {
        Liveness {
            timers: Timers::default(),
            timeouts: Timeouts::new(heartbeat),
            quiet: Quiet::new(heartbeat, election, view),
            disks: DiskLatency::default(),
            signs: Signs::default(),
            silence: Silence::new(view.membership()),
            packet_loss: PacketLoss::default(),
            reachability: Reachability::default(),
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        earlier(self.timers.deadline(), self.disks.next_probe())
    }

    /// Submits the timers that have expired by `now`.
    pub fn fire_timers(&mut self, now: Instant, view: View<'_>, out: &mut Outbox) {
        for timer in self.timers.take(now) {
            if !self.timeouts.postpones(timer, view, out) {
                out.submit(Input::Timer(timer));
            }
        }
    }

    /// Sets the timers that the outbox asks for, and fits all of them to the present disks and network.
    /// `is_due_within` tells whether the primary will submit a command of its own in so much time.
    pub fn set_timers(
        &mut self,
        way_to: impl Fn(Id) -> Way,
        is_far_behind: impl FnOnce() -> bool,
        is_due_within: impl FnOnce(Duration) -> bool,
        view: View<'_>,
        out: &mut Outbox,
    ) {
        self.disks.update(view);
        self.timeouts.measure(way_to, view);
        if let Some(TimerOrder::Set(_)) = out.timers.get(&Timer::Election) {
            self.timeouts.on_election_timer(is_far_behind(), view);
        }
        self.quiet.follow_log(view);
        if let Some(TimerOrder::Set(_)) = out.timers.get(&Timer::Heartbeat) {
            // An acceptor counts as silent only after several questions.
            let has_work = |time| self.silence.is_any_late(time, view.now) || is_due_within(time);
            self.quiet.on_heartbeat(has_work, view.now);
        }
        let duration = |timer, asked: &_, began| {
            let usual = self.timeouts.duration(timer, asked, &self.disks, view);
            usual.max(self.quiet.min_duration(timer, began, view))
        };
        self.timers.update(&mut out.timers, duration, view);
    }

    pub fn invariants(&self, keep_alive: &KeepAlive, began: Instant, view: View<'_>) -> Invariants {
        self.timers.invariants(view)?;
        self.disks.invariants(began, view)?;
        self.signs.invariants(keep_alive, view)?;
        self.silence.invariants(view.membership())
    }
}
