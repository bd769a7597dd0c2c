//! The running timers of a role.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use synod_paxos::{Invariants, Timer, holds};

use super::timeouts::Asked;
use crate::host::outbox::TimerOrder;
use crate::host::view::View;

#[derive(Debug, Default)]
pub struct Timers {
    running: BTreeMap<Timer, Running>,
    /// Invariant: this is the earliest time at which a running timer expires.
    deadline: Option<Instant>,
}

#[derive(Clone, Debug)]
struct Running {
    began: Instant,
    asked: Asked,
    ends: Instant,
}

impl Timers {
    /// Carries out the orders, and computes again when each running timer ends.
    pub fn update(
        &mut self,
        orders: &mut BTreeMap<Timer, TimerOrder>,
        duration: impl Fn(Timer, &Asked, Instant) -> Duration,
        view: View<'_>,
    ) {
        let begin = |range, fraction| Running {
            began: view.now,
            asked: Asked { range, fraction },
            ends: view.now,
        };
        while let Some((timer, order)) = orders.pop_first() {
            match order {
                TimerOrder::Set(range) => {
                    self.running.insert(timer, begin(range, view.environment.fraction()));
                }
                TimerOrder::Start(after) => {
                    self.running.entry(timer).or_insert(begin(after..after, 0.0));
                }
                TimerOrder::Cancel => {
                    self.running.remove(&timer);
                }
            }
        }
        for (timer, running) in &mut self.running {
            running.ends = running.began + duration(*timer, &running.asked, running.began);
        }
        self.deadline = self.ends().min();
    }

    /// Removes and returns the timers that have expired by `now`. The caller must consume the whole iterator.
    pub fn take(&mut self, now: Instant) -> impl Iterator<Item = Timer> {
        let mut expired = None;
        if self.deadline <= Some(now) {
            self.deadline = self.ends().filter(|ends| *ends > now).min();
            expired = Some(self.running.extract_if(.., move |_, running| running.ends <= now));
        }
        expired.into_iter().flatten().map(|(timer, _)| timer)
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    fn ends(&self) -> impl Iterator<Item = Instant> {
        self.running.values().map(|running| running.ends)
    }

    pub fn invariants(&self, view: View<'_>) -> Invariants {
        holds(view.is_admitted || self.running.is_empty(), "a timer is set before it takes part")?;
        holds(self.deadline == self.ends().min(), "another timer is the next")
    }
}
