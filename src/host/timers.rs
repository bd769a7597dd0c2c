//! The running timers of an actor.
//!
//! A timer that covers a disk sync runs out later, by what the [disk latency](super::disk_latency) is now. What it was
//! when the timer was set does not matter, so a slow moment does not outlive itself in a timer.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::disk_latency::DiskLatency;
use super::outbox::TimerOrder;
use super::view::View;
use crate::paxos::{Invariants, Timer, holds};

#[derive(Debug, Default)]
pub(super) struct Timers {
    running: BTreeMap<Timer, Running>,
    /// Invariant: this is the earliest end of a running timer.
    deadline: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Running {
    /// The end of the timer if disks took no time; `None` if it is never extended.
    unextended: Option<Instant>,
    ends: Instant,
}

impl Timers {
    /// Carries out these orders, and extends all timers by the current latency.
    pub(super) fn update(
        &mut self,
        orders: &mut BTreeMap<Timer, TimerOrder>,
        latency: &DiskLatency,
        view: View<'_>,
    ) {
        let exact = |after: Duration| Running { unextended: None, ends: view.now + after };
        while let Some((timer, order)) = orders.pop_first() {
            match order {
                TimerOrder::Set(after) => {
                    let spread = after.end.saturating_sub(after.start);
                    let ends = view.now + after.start + spread.mul_f64(view.environment.fraction());
                    self.running.insert(timer, Running { unextended: Some(ends), ends });
                }
                TimerOrder::SetExactly(after) => _ = self.running.insert(timer, exact(after)),
                TimerOrder::Start(after) => _ = self.running.entry(timer).or_insert(exact(after)),
                TimerOrder::Cancel => _ = self.running.remove(&timer),
            }
        }
        let awaits_acceptors = view.leader().is_some_and(|leader| leader.awaits_acceptors());
        for (timer, running) in &mut self.running {
            if let Some(unextended) = running.unextended {
                running.ends = unextended + latency.extension(*timer, awaits_acceptors);
            }
        }
        self.deadline = self.ends().min();
    }

    /// Removes the timers that had run out at this time.
    pub(super) fn take(&mut self, now: Instant) -> impl Iterator<Item = Timer> {
        let due = (self.deadline <= Some(now)).then(|| {
            self.deadline = self.ends().filter(|ends| *ends > now).min();
            self.running.extract_if(.., move |_, running| running.ends <= now)
        });
        due.into_iter().flatten().map(|(timer, _)| timer)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    fn ends(&self) -> impl Iterator<Item = Instant> {
        self.running.values().map(|running| running.ends)
    }

    pub(super) fn invariants(&self, latency: &DiskLatency, view: View<'_>) -> Invariants {
        let awaits_acceptors = view.leader().is_some_and(|leader| leader.awaits_acceptors());
        for (timer, running) in &self.running {
            let extension = latency.extension(*timer, awaits_acceptors);
            let is_current = running.unextended.is_none_or(|end| end + extension == running.ends);
            holds(is_current, "a timer is extended by a latency that is over")?;
        }
        holds(view.takes_part || self.running.is_empty(), "a timer is set before it takes part")?;
        holds(self.deadline == self.ends().min(), "another timer is the next")
    }
}
