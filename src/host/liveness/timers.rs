//! Keeps the running timers of a leader or an acceptor, and extends them while disks or the network are slow.
//!
//! Some timeouts, such as the election timeout, must outlast a disk sync. They are extended according to the [disk
//! latency](super::disk_latency). Each update computes the extension again from the current latency. So a timer that
//! was set while a disk was slow becomes short again as soon as the disk recovers.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use synod_paxos::{Invariants, Timer, holds};

use super::disk_latency::DiskLatency;
use crate::host::outbox::TimerOrder;
use crate::host::underway::NetworkDelay;
use crate::host::view::View;

#[derive(Debug, Default)]
pub(crate) struct Timers {
    running: BTreeMap<Timer, Running>,
    /// Invariant: this is the earliest time at which a running timer expires.
    deadline: Option<Instant>,
    /// The network delay by which the running timers are currently extended, in addition to the disk latency.
    network: NetworkDelay,
}

#[derive(Clone, Copy, Debug)]
struct Running {
    /// When the timer would expire without any extension; `None` for a timer that is never extended.
    unextended: Option<Instant>,
    /// When the timer expires, including the time that is currently added for slow disks and a slow network.
    ends: Instant,
}

impl Timers {
    /// Sets and cancels timers as `orders` says, and empties `orders`. Then recomputes how much each running timer is
    /// extended for slow disks and a slow network.
    pub(crate) fn update(
        &mut self,
        orders: &mut BTreeMap<Timer, TimerOrder>,
        latency: &DiskLatency,
        network: NetworkDelay,
        view: View<'_>,
    ) {
        self.network = network;
        let exact = |after: Duration| Running { unextended: None, ends: view.now + after };
        while let Some((timer, order)) = orders.pop_first() {
            match order {
                TimerOrder::Set(after) => {
                    let spread = after.end.saturating_sub(after.start);
                    let ends = view.now + after.start + spread.mul_f64(view.environment.fraction());
                    self.running.insert(timer, Running { unextended: Some(ends), ends });
                }
                TimerOrder::SetExactly(after) => {
                    self.running.insert(timer, exact(after));
                }
                TimerOrder::Start(after) => {
                    self.running.entry(timer).or_insert(exact(after));
                }
                TimerOrder::Cancel => {
                    self.running.remove(&timer);
                }
            }
        }
        let awaits_acceptors = view.leader().is_some_and(|leader| leader.awaits_acceptors());
        for (timer, running) in &mut self.running {
            if let Some(unextended) = running.unextended {
                running.ends = unextended
                    + latency.extension(*timer, awaits_acceptors)
                    + network.extension(*timer, awaits_acceptors);
            }
        }
        self.deadline = self.ends().min();
    }

    /// Removes and returns the timers that have expired by `now`. The caller must consume the whole
    /// iterator.
    pub(crate) fn take(&mut self, now: Instant) -> impl Iterator<Item = Timer> {
        let mut expired = None;
        if self.deadline <= Some(now) {
            self.deadline = self.ends().filter(|ends| *ends > now).min();
            expired = Some(self.running.extract_if(.., move |_, running| running.ends <= now));
        }
        expired.into_iter().flatten().map(|(timer, _)| timer)
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    fn ends(&self) -> impl Iterator<Item = Instant> {
        self.running.values().map(|running| running.ends)
    }

    pub(crate) fn invariants(&self, latency: &DiskLatency, view: View<'_>) -> Invariants {
        let awaits_acceptors = view.leader().is_some_and(|leader| leader.awaits_acceptors());
        for (timer, running) in &self.running {
            let extension = latency.extension(*timer, awaits_acceptors)
                + self.network.extension(*timer, awaits_acceptors);
            let is_current = running.unextended.is_none_or(|end| end + extension == running.ends);
            holds(is_current, "a timer is extended by a latency that is over")?;
        }
        holds(view.is_admitted || self.running.is_empty(), "a timer is set before it takes part")?;
        holds(self.deadline == self.ends().min(), "another timer is the next")
    }
}
