//! The programs beside the members, which order views of their member's state, and check what they see.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Poll, Waker};

use fastrand::Rng;
use synod_paxos::Instance;
use synod_paxos::machine::AnyView;

use crate::host::machine::readers::{Failure as NoView, Order, Visitor, Wanted};
use crate::model::simulation::checkers::ledger::Ledger;
use crate::model::simulation::checkers::progress::{Wait, Waiter};
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::endpoint::Place;
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::keys::Holder;
use crate::model::simulation::cluster::machines::snapshot_of;
use crate::model::simulation::cluster::member::Standing;
use crate::model::simulation::cluster::turn::Turn;
use crate::model::simulation::failure::{Failure, fail};
use crate::model::simulation::random::{micros, one_in};

#[derive(Debug)]
pub struct Readers {
    /// The place of a socket that serves only as their alarm clock.
    pub(super) place: Place,
    random: Rng,
    open: Vec<OpenOrder>,
    /// The end of the last view from each leader since its start. Another view with that end is not compared.
    last_ends: BTreeMap<Place, Instance>,
    is_concluding: bool,
}

#[derive(Debug)]
struct OpenOrder {
    order: Arc<Order>,
    member: usize,
    /// The place of the member's leader.
    place: Place,
    /// The view must have all instances before this one.
    least: Instance,
    /// The time of the order, or the last time at which its member has caught up with a part of `least`.
    since: Time,
    /// True if it must be confirmed by a quorum. Any other order waits until its member has caught up.
    is_current: bool,
}

impl Readers {
    pub(super) fn new(cluster: &mut Cluster, random: Rng) -> Self {
        let place = cluster.connect(Holder::Nobody).place;
        Readers {
            place,
            random,
            open: Vec::new(),
            last_ends: BTreeMap::new(),
            is_concluding: false,
        }
    }

    /// Lets each member order one last view.
    pub(super) fn conclude(&mut self, cluster: &mut Cluster) {
        self.is_concluding = true;
        cluster.wake_client(self.place, cluster.now());
    }

    /// Orders a view at some member, and returns the time of the next order.
    pub(super) fn order(&mut self, cluster: &mut Cluster, ledger: &Ledger) -> Option<Time> {
        let end = ledger.end();
        if self.is_concluding {
            for member in 0..cluster.members.len() {
                self.order_at(cluster, member, Wanted::Current, end);
            }
            return None;
        }
        let member = self.random.usize(..cluster.members.len());
        match self.random.u8(..4) {
            0 => self.order_at(cluster, member, Wanted::Until(end), end),
            1 => self.order_at(cluster, member, Wanted::Until(Instance(0)), Instance(0)),
            _ => self.order_at(cluster, member, Wanted::Current, end),
        }
        Some(cluster.now() + micros(&mut self.random, 1_000, 300_000))
    }

    fn order_at(&mut self, cluster: &mut Cluster, member: usize, wanted: Wanted, least: Instance) {
        let role = &cluster.members[member].roles[0];
        let Some((desk, _)) = role.running.as_ref().and_then(|running| running.desk.as_ref())
        else {
            return;
        };
        let place = role.place;
        let is_current = matches!(wanted, Wanted::Current);
        // Some readers wait with a function that sees each state, and need no view.
        let order = if !is_current && self.random.bool() {
            let visitor = Visitor(Box::new(move |_, context| {
                (context.instance >= least).then(|| Arc::new(()) as AnyView)
            }));
            desk.order(Wanted::Until(Instance(0)), Some(visitor))
        } else {
            desk.order(wanted, None)
        };
        // Some readers give up at once.
        if self.is_concluding || !one_in(&mut self.random, 8) {
            self.open.push(OpenOrder {
                order,
                member,
                place,
                least,
                since: cluster.now(),
                is_current,
            });
        }
        cluster.wake(place);
    }

    /// Checks the views that a turn has delivered, and forgets the orders of its role's earlier processes.
    pub(super) fn check_views(
        &mut self,
        cluster: &mut Cluster,
        turn: &Turn,
        ledger: &mut Ledger,
    ) -> Result<(), Failure> {
        let now = cluster.now();
        if turn.number == 0 && cluster.role_at(turn.place).leader().is_some() {
            // Only in the moments after a start can a state machine be ahead of the log.
            let member = cluster.member_at(turn.place);
            self.order_at(cluster, member, Wanted::Until(Instance(0)), Instance(0));
            self.last_ends.remove(&turn.place);
        }
        let mut delivered = Vec::new();
        self.open.retain_mut(|open| {
            if open.place != turn.place {
                return true;
            }
            if turn.before.chosen < turn.after.chosen.min(open.least) {
                open.since = now;
            }
            let Poll::Ready(delivery) = open.order.poll(Waker::noop()) else { return true };
            delivered.push((delivery, open.least));
            false
        });
        for (delivery, least) in delivered {
            match delivery {
                Ok((_, end, ..)) if end < least => {
                    fail!("a reader sees the log below {end}, and must see it below {least}")
                }
                Ok((view, ..)) if view.is::<()>() => {}
                Ok((view, until, ..)) => {
                    let is_new = self.last_ends.insert(turn.place, until) != Some(until);
                    if is_new && let Some(snapshot) = snapshot_of(&view) {
                        ledger.claim_view(until, &snapshot);
                    }
                }
                Err(NoView::Machine(words)) => fail!("a reader gets no view: {words}"),
                Err(NoView::Panicked) => fail!("the function of a reader has panicked"),
                Err(NoView::Differs | NoView::Ended) => {}
            }
        }
        Ok(())
    }

    pub(super) fn waits(&self) -> impl Iterator<Item = Wait<'_>> {
        self.open.iter().filter(|open| open.is_current).map(|open| Wait {
            who: Waiter::Reader(open.member),
            what: "a view",
            since: open.since,
        })
    }

    pub(super) fn is_done(&self, cluster: &Cluster) -> bool {
        self.open.iter().all(|open| cluster.members[open.member].standing != Standing::Listed)
    }
}
