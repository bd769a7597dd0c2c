//! Makes replication cheaper, by deciding when each protocol message is sent, and in which form.
//!
//! The protocol sends every decree (log entry) in full, at once, and to everybody. This service saves most of that
//! traffic. To the protocol, the service looks like a network that delays and loses messages, so the protocol needs to
//! know nothing about it.
//!
//! | module | contents |
//! | --- | --- |
//! | [`thrift`] | sends proposals to the fastest quorum first, and to the other acceptors later |
//! | [`references`] | leaves out the decrees that the receiving member already has |
//! | [`joining`] | merges small batches that were delayed together |
//! | [`shared`] | the state that the leader and the acceptor of one member share |
//!
//! A member (one server) may run two roles. Its **acceptor** stores proposed entries, and acknowledges them with a
//! **vote**. Its **leader** learns and applies the log, either as the **primary** (Raft's leader) or as a follower.
//!
//! An **announcement** is a `Chosen` message, by which the primary tells a follower which entries are committed.
//! Announcements are delayed and sent in bulk, except to followers that serve reads.

mod joining;
pub mod references;
pub mod shared;
mod thrift;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use stateright::actor::Id;
use synod_paxos::limits::PAGE;
use synod_paxos::{Batch, Invariants, Message, State, holds};

use self::references::{References, Route};
use self::shared::Shared;
use self::thrift::{Answered, Thrift};
use super::outbox::Outbox;
use super::underway::Underway;
use super::view::View;
use crate::env::buggify::Buggify;
use crate::membership::party::Party;
use crate::wire::me::Me;
use crate::wire::reference::Reference;

/// How long a member that is catching up waits for the next page (one message full of log entries). After this timeout,
/// a heartbeat may make the member repeat its request.
const NEXT_PAGE_TIMEOUT: Duration = Duration::from_millis(100);

/// For this long after a follower has forwarded a read, the primary tells that follower of committed entries without
/// delay. If an application reads a follower's state directly, that follower keeps forwarding reads, often enough that
/// this time does not run out.
const WATCH_TIME: Duration = Duration::from_millis(1500);

/// The service that saves replication traffic. It delays outgoing messages, and strips them of log entries that the
/// receiver already has. It also puts those entries back into incoming messages.
#[derive(Debug, Default)]
pub struct Replication {
    references: References,
    thrift: Thrift,
    shared: Shared,
    /// When this member last received a full page (a maximum-size message) of committed entries that left no gap in its
    /// log.
    last_page_at: Option<Instant>,
    /// The followers that have recently forwarded a read, each with a deadline. Until its deadline, a follower is told
    /// of committed entries without delay, because its reads wait for those entries.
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

    /// Inspects an incoming message before the protocol handles it. May rewrite a `Trimmed` message, which tells an
    /// acceptor to delete old log entries, so that the acceptor deletes fewer.
    ///
    /// Returns false if the caller must drop any `CatchUp` (a request for missing log entries) that the message causes.
    /// A lagging member repeats its `CatchUp` at each heartbeat, in case the answer was lost. While answers keep
    /// arriving, the repetitions are dropped: on a slow link, duplicate answers would crowd out new ones.
    #[inline]
    pub fn hear(&mut self, from: Id, message: &mut Message, view: View<'_>) -> bool {
        match (message.parts(), view.state) {
            ((epoch, Message::Accept(batch)), _) => self.shared.lock().proposals.add(epoch, batch),
            ((epoch, Message::Accepted(batch)), _) => {
                let answered = Answered::Votes(batch.ballot, batch.end());
                self.thrift.on_answer(from, epoch, answered, view.now);
            }
            ((epoch, &Message::Confirmed { ballot, poll }), _) => {
                self.thrift.on_answer(from, epoch, Answered::Poll(ballot, poll), view.now);
            }
            ((_, Message::Request(read)), _) if read.view().is_local_read() => {
                self.watched.insert(from, view.now + WATCH_TIME);
            }
            ((_, Message::Trimmed { .. }), State::Acceptor(acceptor)) => {
                self.shared.lock().hold_back(message, acceptor);
            }
            ((_, Message::Chosen { first, decrees, .. }), State::Leader(leader)) => {
                let page_size = view.setup.map_or(PAGE, |setup| setup.limits.page);
                if decrees.size() >= page_size && *first <= leader.learner().backlog_end() {
                    self.last_page_at = Some(view.now);
                }
            }
            ((_, Message::Heartbeat { .. } | Message::Begin(_) | Message::Reply { .. }), _) => {
                return self.last_page_at.is_none_or(|at| view.now >= at + NEXT_PAGE_TIMEOUT);
            }
            _ => {}
        }
        true
    }

    /// Removes the requests for missing log entries (`CatchUp`) from the outbox. Leaves the first `after` messages
    /// alone.
    pub fn drop_requests(out: &mut Outbox, after: usize) {
        let is_catch_up =
            |(_, message): &mut (Id, Message)| matches!(message.parts().1, Message::CatchUp { .. });
        out.messages.extract_if(after.., is_catch_up).for_each(drop);
    }

    /// Rebuilds full messages from `reference`, which has only the positions of their log entries. The result is empty
    /// if this member lacks those entries, or if `from` may not send such a message.
    pub fn restore(
        &mut self,
        from: Party,
        reference: Reference,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Vec<Message> {
        self.follow_epoch(view, out);
        // Record the acceptor's response time now. If it acknowledges entries that are already committed, no message is
        // rebuilt below. `Self::hear` would then miss the answer, and the acceptor would seem dead.
        if let Some(from) = from.id() {
            let answered = Answered::Votes(reference.ballot, reference.instances.end);
            self.thrift.on_answer(from, reference.epoch, answered, view.now);
        }
        match self.references.restore(from, reference.clone(), view.leader(), &self.shared) {
            Some(messages) => messages,
            None => {
                out.reject(from, &reference);
                Vec::new()
            }
        }
    }

    /// Prepares the messages in the outbox for sending. Strips them of log entries that the receiver already has,
    /// delays the messages that can wait, and adds the delayed messages that are now due.
    ///
    /// Also drops duplicate requests for missing entries (`CatchUp`). While a member waits for a slow disk, heartbeats
    /// queue up, and each causes the same request. The answer to each duplicate would give the slow disk still more to
    /// save.
    pub fn route(&mut self, underway: &Underway, view: View<'_>, out: &mut Outbox) {
        self.follow_epoch(view, out);
        if let Some(leader) = view.leader() {
            self.shared.lock().on_kept(leader.snapshots().kept_until());
        }
        if let Some(at) = out.digest_at.take() {
            self.references.digest_at = at;
        }
        let own_id = view.me.id();
        let mut catch_ups = BTreeSet::new();
        let mut is_urgent = std::mem::take(&mut out.is_urgent) || !view.is_primary();
        out.messages.retain(|(to, message)| {
            // Drop a message to this leader's own id. It answers a command that this process has submitted internally,
            // so no client waits for it on the network.
            if *to == own_id {
                return false;
            }
            match message.parts().1 {
                Message::CatchUp { from, .. } => return catch_ups.insert((*to, *from)),
                Message::Heartbeat { .. } | Message::Handover { .. } => is_urgent = true,
                // Drop this answer to a follower's request, because a delayed announcement covers its first entry.
                // That announcement only waits for the vote of the acceptor in the follower's member.
                Message::Chosen { first, .. } if self.references.is_waiting(*to, *first) => {
                    return false;
                }
                _ => {}
            }
            let route = self.references.route(*to, message, &self.shared);
            if self.thrift.try_delay(*to, message, view.now) {
                return false;
            }
            match route {
                Route::Whole => true,
                Route::Reference(reference) => {
                    out.references.push((*to, reference));
                    false
                }
                Route::Later => false,
            }
        });
        if view.leader().is_none() {
            return;
        }
        self.thrift.flush_if_due(view.is_primary(), view.now, &mut out.messages);
        if !self.watched.is_empty() {
            self.watched.retain(|_, until| view.now < *until);
        }
        let epoch = self.references.epoch();
        let is_coming = |acceptor, batch: &Batch| {
            view.is_primary() && underway.is_vote_near(acceptor, epoch, batch, view.now)
        };
        self.announce(is_urgent, is_coming, out);
    }

    /// Resets this service if the membership has changed, which begins a new epoch. First sends all messages that were
    /// delayed in the old epoch, because the reset would lose them.
    fn follow_epoch(&mut self, view: View<'_>, out: &mut Outbox) {
        if self.references.epoch() != view.membership().epoch.number {
            self.announce(true, |_, _| false, out);
            self.thrift.flush_if_due(false, view.now, &mut out.messages);
            self.references = References::new(view.me, view.environment.buggify());
            self.thrift = Thrift::new(view.me, view.environment.buggify());
        }
    }

    /// Puts the delayed announcements (`Chosen`) that are due into the outbox. If `is_urgent` is true, all of them are
    /// due, with one exception: an announcement still waits while its entries are in flight to the acceptor in the
    /// follower's member, as `is_coming` reports.
    fn announce(
        &mut self,
        is_urgent: bool,
        is_coming: impl Fn(Id, &Batch) -> bool,
        out: &mut Outbox,
    ) {
        let is_urgent = |follower| is_urgent || self.watched.contains_key(&follower);
        let due = self.references.due(is_urgent, is_coming);
        let mut whole = Vec::new();
        for (to, message, reference) in due {
            match reference {
                Some(reference) => out.references.push((to, reference)),
                None => whole.push((to, message)),
            }
        }
        // Put the messages with committed entries at the front of the outbox. If a heartbeat overtook them, the
        // follower would see that it is behind, and would request the same entries again.
        if !whole.is_empty() {
            out.messages.splice(..0, whole);
        }
    }
}
