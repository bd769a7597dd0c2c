//! Decides in which form the protocol's messages travel, and when. To the actors, it is a network that delays and loses
//! messages.

mod joining;
pub mod references;
pub mod shared;
mod thrift;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use stateright::actor::Id;

use self::references::{References, Route};
use self::shared::Shared;
use self::thrift::{Reach, Thrift};
use super::outbox::Outbox;
use super::view::View;
use crate::env::buggify::Buggify;
use crate::membership::party::Party;
use crate::paxos::limits::PAGE;
use crate::paxos::{Invariants, Message, State, holds};
use crate::wire::me::Me;
use crate::wire::reference::Reference;

/// The time for which a leader waits for the next page of decrees before it asks again.
const NEXT_PAGE: Duration = Duration::from_millis(100);

/// The time after a follower's local read for which it counts as watched. Its readers remind the primary more often.
const WATCHED: Duration = Duration::from_millis(1500);

#[derive(Debug, Default)]
pub struct Replication {
    references: References,
    thrift: Thrift,
    shared: Shared,
    /// The time at which the last full page of decrees arrived in order.
    paged_at: Option<Instant>,
    /// The followers that get all announcements at once, each until this time.
    watched: BTreeMap<Id, Instant>,
}

impl Replication {
    pub fn new(me: &Me, shared: Shared, buggify: Buggify) -> Self {
        let references = References::new(me, buggify);
        let thrift = Thrift::new(me, buggify);
        Replication { references, thrift, shared, ..Replication::default() }
    }

    pub fn invariants(&self, began: Instant, view: View<'_>) -> Invariants {
        let epoch = view.membership().epoch.number;
        holds(self.references.epoch() == epoch, "messages are routed as in an earlier epoch")?;
        let are_watched = self.watched.values().all(|until| began < *until);
        holds(are_watched, "a follower without readers stays watched")?;
        self.references.invariants(view.is_primary())?;
        self.thrift.invariants(view.is_primary(), began)?;
        self.shared.lock().proposals.invariants()
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.thrift.deadline()
    }

    /// Looks at a message before the actor gets it. Returns false if the actor must not ask for decrees in answer to
    /// it.
    ///
    /// A leader that is behind asks after each answer, and also at each heartbeat, in case an answer is lost. On a slow
    /// link, the repeated answers would leave no room for new ones.
    #[inline]
    pub fn hear(&mut self, from: Id, message: &mut Message, view: View<'_>) -> bool {
        match (message.parts(), view.state) {
            ((epoch, Message::Accept(batch)), _) => self.shared.lock().proposals.add(epoch, batch),
            ((epoch, Message::Accepted(batch)), _) => {
                self.thrift.hear(from, epoch, Reach::Votes(batch.ballot, batch.end()), view.now);
            }
            ((epoch, &Message::Confirmed { ballot, poll }), _) => {
                self.thrift.hear(from, epoch, Reach::Poll(ballot, poll), view.now);
            }
            ((_, Message::Request(read)), _) if read.view().is_local_read() => {
                self.watched.insert(from, view.now + WATCHED);
            }
            ((_, Message::Trimmed { .. }), State::Acceptor(acceptor)) => {
                self.shared.lock().hold_back(message, acceptor);
            }
            ((_, Message::Chosen { first, decrees, .. }), State::Leader(_))
                if *first <= view.end()
                    && decrees.size() >= view.setup.map_or(PAGE, |setup| setup.limits.page) =>
            {
                self.paged_at = Some(view.now);
            }
            ((_, Message::Heartbeat { .. } | Message::Begin(_)), _) => {
                return self.paged_at.is_none_or(|at| view.now >= at + NEXT_PAGE);
            }
            _ => {}
        }
        true
    }

    /// Drops the requests for decrees that follow this many messages in the outbox.
    pub fn drop_requests(out: &mut Outbox, after: usize) {
        let asks = |(_, it): &mut (Id, Message)| matches!(it.parts().1, Message::CatchUp { .. });
        out.messages.extract_if(after.., asks).for_each(drop);
    }

    /// The messages that a reference stands for, as far as the member has their decrees.
    pub fn restore(
        &mut self,
        from: Party,
        reference: Reference,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Vec<Message> {
        self.follow(view, out);
        // A vote that the primary does not need any more stands for no message.
        if let Some(from) = from.id() {
            let reach = Reach::Votes(reference.ballot, reference.instances.end);
            self.thrift.hear(from, reference.epoch, reach, view.now);
        }
        let restored =
            self.references.restore(from, reference.clone(), view.leader(), &self.shared);
        restored.unwrap_or_else(|| {
            out.reject(from, &reference);
            Vec::new()
        })
    }

    /// Replaces messages by references, holds back proposals and chosen blocks, and adds those that are due.
    ///
    /// It also drops repeated requests for the same decrees. While a member waits for a slow disk, heartbeats queue up,
    /// and each causes such a request. Each answer would give the disk even more to save.
    pub fn route(&mut self, view: View<'_>, out: &mut Outbox) {
        self.follow(view, out);
        if let Some(leader) = view.leader() {
            self.shared.lock().on_kept(leader.snapshots().kept_until());
        }
        let (own, mut asked) = (view.me.id(), BTreeSet::new());
        let mut is_urgent = std::mem::take(&mut out.is_urgent) || !view.is_primary();
        out.messages.retain(|(to, message)| {
            match message.parts().1 {
                // Nobody waits for the answers to the leader's own commands.
                _ if *to == own => return false,
                Message::CatchUp { from, .. } => return asked.insert((*to, *from)),
                Message::Heartbeat { .. } | Message::Handover { .. } => is_urgent = true,
                _ => {}
            }
            match self.references.route(*to, message, &self.shared) {
                _ if self.thrift.holds(*to, message, view.now) => {}
                Route::Whole => return true,
                Route::Reference(reference) => out.references.push((*to, reference)),
                Route::Later => {}
            }
            false
        });
        if view.leader().is_none() {
            return;
        }
        self.thrift.due(view.is_primary(), view.now, &mut out.messages);
        if !self.watched.is_empty() {
            self.watched.retain(|_, until| view.now < *until);
        }
        self.announce(is_urgent, out);
    }

    /// Continues with the members of the last epoch, after sending what has waited in the one before.
    fn follow(&mut self, view: View<'_>, out: &mut Outbox) {
        if self.references.epoch() != view.membership().epoch.number {
            self.announce(true, out);
            self.thrift.due(false, view.now, &mut out.messages);
            self.references = References::new(view.me, view.environment.buggify());
            self.thrift = Thrift::new(view.me, view.environment.buggify());
        }
    }

    /// Adds the chosen blocks that are due, or all of them. They go before the heartbeat that would make followers ask.
    fn announce(&mut self, all: bool, out: &mut Outbox) {
        let mut whole = Vec::new();
        for (to, message, reference) in
            self.references.due(|to| all || self.watched.contains_key(&to))
        {
            match reference {
                Some(reference) => out.references.push((to, reference)),
                None => whole.push((to, message)),
            }
        }
        if !whole.is_empty() {
            out.messages.splice(..0, whole);
        }
    }
}
