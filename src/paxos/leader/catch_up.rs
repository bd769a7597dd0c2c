//! Catching up: a leader or an acceptor that has missed chosen decrees asks for them.
//!
//! A leader gets them as they are, or gets a snapshot. For an acceptor, the primary proposes them again under its own
//! ballot. It stops doing so once one of its own proposals has lost, so that its ballot never has two decrees in one
//! instance.

use std::ops::Range;
use std::sync::Arc;

use stateright::actor::Id;

use super::{Leader, Stance, State};
use crate::block::Block;
use crate::limits::Limits;
use crate::message::{Instance, LeaderId, Message};
use crate::node::{Step, Timer};
use crate::setup::Setup;
use crate::spans::span;

impl State {
    /// Whether this leader's backlog is so short that it asks for more decrees.
    pub fn has_room_for_decrees(&self, setup: &Setup) -> bool {
        self.learner.backlog_is_below(setup.capacities.beyond_bytes)
    }
}

impl Leader {
    /// Asks a leader for the decrees before `until` that this one lacks, as soon as its backlog has room for them.
    pub(crate) fn catch_up(&self, state: &mut State, peer: Id, until: Instance, step: &mut Step) {
        let from = state.learner.backlog_end();
        if from >= until {
            return;
        }
        match &state.postponed_catch_up {
            // Pages of the last answer are missing. A request for more than these would start a second series.
            Some((_, rest)) if from < rest.start => {
                step.send(peer, Message::CatchUp { from, until: until.min(rest.start) });
            }
            _ if state.has_room_for_decrees(&self.setup) => {
                state.postponed_catch_up = None;
                step.send(peer, Message::CatchUp { from, until });
            }
            _ => state.postponed_catch_up = Some((peer, from..until)),
        }
    }

    /// Answers another leader that lacks the decrees in these instances. This leader sends up to
    /// [`Limits::resend`] bytes of them, in pages. After the last page, the other leader asks for
    /// the remaining decrees. If the first decree is trimmed, this leader sends its last snapshot
    /// instead.
    pub(super) fn send_decrees(
        &self,
        state: &State,
        to: LeaderId,
        instances: Range<Instance>,
        step: &mut Step,
    ) {
        let Some(peer) = self.setup.members.leader(to) else { return };
        let Range { start: from, end: until } = instances;
        if from < state.learner.trimmed()
            && let Some(snapshot) = state.snapshots.kept()
        {
            return step.send(peer, Message::Snapshot(Arc::clone(snapshot)));
        }
        let Limits { page, resend, .. } = self.setup.limits;
        let mut decrees = (step.rules.page)(&state.learner, from, until, resend);
        // A follower is asked by one that cannot reach the primary, and which may have the faster state machine.
        if let Stance::Follower(_) = state.stance {
            decrees = state.learner.with_backlog(decrees, from..until, resend);
        }
        let end = span(from, &decrees).end;
        if self.setup.sends_ahead && from < end && end < until {
            step.set(Timer::SendAhead { to, from: end, until });
        }
        for page in pages(from..until, decrees, page) {
            step.send(peer, page);
        }
    }

    /// Learns one page of chosen decrees. Ignores decrees for which the learner has no room, as if the message had been
    /// lost.
    ///
    /// The last page of an answer says if more is left. It may overtake other pages, so the next request waits for
    /// those. A page without new decrees causes no request, because that would start a second series.
    pub(crate) fn on_chosen(
        &self,
        state: &mut State,
        src: Id,
        first: Instance,
        decrees: Block,
        until: Instance,
        step: &mut Step,
    ) {
        // Relays of each other would pass the pages of followers around for ever.
        let sender = self.setup.members.leader_at(src);
        if matches!(state.stance, Stance::Follower(primary) if primary == sender)
            && state.forward_page(first, &decrees, until, step)
            && state.learner.backlog_end() < first
        {
            // This page lies ahead of the relay's own log, so it must not steer the relay's own requests.
            return;
        }
        let before = state.learner.first_unchosen();
        let rest = span(first, &decrees).end..until;
        if !rest.is_empty() && state.learner.backlog_end() < rest.start {
            state.postponed_catch_up = Some((src, rest));
        }
        let Setup { capacities, limits, .. } = &*self.setup;
        let under_way = limits.under_way();
        let decrees = state.learner.with_room(first, decrees, capacities.beyond_bytes, under_way);
        state.learner.learn(first, &decrees);
        self.close_proposals(state, span(first, &decrees));
        self.advance(state, before, step);
        self.continue_campaign(state, step);
        self.resume_catch_up(state, step);
    }

    /// Sends the postponed request, if its time has come.
    pub(super) fn resume_catch_up(&self, state: &mut State, step: &mut Step) {
        let State { postponed_catch_up, learner, .. } = state;
        let due = postponed_catch_up.take_if(|(_, rest)| rest.start <= learner.backlog_end());
        if let Some((peer, rest)) = due {
            self.catch_up(state, peer, rest.end, step);
        }
    }

    /// An acceptor has missed the decrees in the instances `from..until`. The primary asks the
    /// acceptor to vote for the missed decrees, so that as many acceptors as possible store these
    /// decrees.
    ///
    /// Proposing a chosen decree again is safe even in an instance whose votes phase 1 has not
    /// reported: no other decree can be chosen there, and a quorum has promised this ballot. The
    /// proof calls this step "propose what is chosen".
    pub(crate) fn on_missed(
        &self,
        state: &State,
        src: Id,
        from: Instance,
        until: Instance,
        step: &mut Step,
    ) {
        let Stance::Primary(primary) = &state.stance else { return };
        if !(step.rules.proposes_chosen)(primary.is_outvoted) {
            return;
        }
        // After a restart, the log begins at the own snapshot, which may be above the trim point.
        if from < state.learner.trimmed() {
            self.ask_for_snapshots(state, step);
        }
        let from = from.max(state.learner.trimmed());
        let limit = self.setup.limits.resend;
        let decrees = (step.rules.page)(&state.learner, from, until, limit);
        for batch in self.batches(primary.ballot, from.number(decrees.iter()), step) {
            step.send(src, Message::Accept(batch));
        }
    }
}

/// The answer to a leader that has asked for these instances: the decrees of the first of them, in
/// pages of this size.
pub fn pages(asked: Range<Instance>, decrees: Block, page: usize) -> impl Iterator<Item = Message> {
    let mut first = asked.start;
    let mut rest = decrees;
    std::iter::from_fn(move || {
        let decrees = rest.up_to(page);
        if decrees.is_empty() {
            return None;
        }
        let instances = span(first, &decrees);
        first = instances.end;
        rest = rest.slice(decrees.len()..usize::MAX);
        // Only the last page tells the leader that more is left.
        let until = if rest.is_empty() { asked.end } else { instances.end };
        Some(Message::Chosen { first: instances.start, decrees, until })
    })
}
