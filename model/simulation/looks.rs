//! The program beside each member, which looks at the member's state now and then, and judges what it sees.

use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use super::Failure;
use super::ledger::Claim;
use super::member::Running;
use super::network::Place;
use super::scenario::magnitude;
use super::world::{Event, World};
use crate::host::readers::{Desk, Failure as NoView, Order, Wanted};
use crate::machine::kv::KvStore;
use crate::paxos::{AnyStateMachine, Instance};

/// The readers of one leader.
#[derive(Debug)]
pub(super) struct Looks {
    desk: Arc<Desk>,
    _token: Arc<()>,
    /// Each order, with the end of the log that it must see.
    open: Vec<(Arc<Order>, Instance)>,
}

impl Looks {
    pub(super) fn new(desk: &Arc<Desk>) -> Self {
        Looks { desk: Arc::clone(desk), _token: Arc::clone(&desk.token), open: Vec::new() }
    }
}

impl World<'_> {
    /// Orders a view at some leader, and plans the next order.
    pub(super) fn look(&mut self) {
        if self.now < self.scenario.calm {
            let rest = Duration::from_micros(magnitude(&mut self.random, 1_000, 300_000));
            self.plan(self.now + rest, Event::Look);
        }
        let (place, end) = (self.random.usize(..self.roles.len()), self.ledger.end());
        let (wanted, least) = match self.random.u8(..4) {
            0 => (Wanted::Until(end), end),
            1 => (Wanted::Until(Instance(0)), Instance(0)),
            _ => (Wanted::Current, end),
        };
        let Some((_, Running { looks: Some(looks), free_at, .. })) = self.running(place) else {
            return;
        };
        looks.open.push((looks.desk.order(wanted), least));
        let at = *free_at;
        self.wake(place, at.max(self.now));
    }

    /// Judges the views that a turn has delivered.
    pub(super) fn judge_looks(&mut self, place: Place) -> Result<(), Failure> {
        let Some((_, Running { looks: Some(looks), .. })) = self.running(place) else {
            return Ok(());
        };
        let mut seen = Vec::new();
        looks.open.retain(|(order, least)| match order.poll(Waker::noop()) {
            Poll::Ready(delivery) => {
                seen.push((delivery, *least));
                false
            }
            Poll::Pending => true,
        });
        for (delivery, least) in seen {
            match delivery {
                Ok((_, end, _)) if end < least => {
                    return Err(Failure::new(format!(
                        "a reader sees the log below {end}, and must see it below {least}"
                    )));
                }
                Ok((view, until, _)) => {
                    let Some(machine) =
                        view.downcast_ref::<KvStore>().cloned().map(AnyStateMachine::new)
                    else {
                        continue;
                    };
                    self.ledger.claim(Claim {
                        by: "a reader".to_owned(),
                        until,
                        applied: None,
                        machine,
                    });
                }
                Err(NoView::Machine(words)) => {
                    return Err(Failure::new(format!("a reader gets no view: {words}")));
                }
                Err(NoView::Differs | NoView::Ended) => {}
            }
        }
        Ok(())
    }

    pub(super) fn has_open_looks(&self) -> bool {
        let mut all = self.listed_roles().filter_map(|role| role.running.as_ref()?.looks.as_ref());
        all.any(|looks| !looks.open.is_empty())
    }
}
