//! Phase 2b: a leader counts votes, executes the chosen decrees in the order of the log, and answers their clients.

use std::ops::Range;

use super::{Leader, Primary, Stance, State};
use crate::budget::Work;
use crate::message::{Batch, Instance, Message};
use crate::node::{Step, Timer};
use crate::quorum::AcceptorId;
use crate::setup::{Setup, Switch};
use crate::spans::{places, span};

impl Leader {
    /// Phase 2b: an acceptor has voted for the decrees of a batch.
    pub(crate) fn on_accepted(
        &self,
        state: &mut State,
        acceptor: AcceptorId,
        batch: &Batch,
        step: &mut Step,
    ) {
        self.on_sign_of_life(state, batch.ballot, step);
        self.on_contact(state, acceptor, batch.ballot, step);
        let before = state.learner.first_unchosen();
        let Setup { members, limits, .. } = &*self.setup;
        state.learner.count(acceptor, batch, limits.window, members, step.rules);
        let is_undecided =
            state.learner.unknown(batch.instances()).next() == Some(batch.instances());
        if !is_undecided {
            self.close_proposals(state, batch.instances());
            self.advance(state, before, step);
            // A promise need not cover what is known to be chosen, so this vote may have completed one.
            self.count_promises(state, step);
        }
    }

    /// Closes the proposals of the decided instances in this range. If another decree was chosen in
    /// an instance, the proposed command waits for a new instance. The executor applies the command
    /// only once, even if it is chosen twice.
    pub(super) fn close_proposals(&self, state: &mut State, instances: Range<Instance>) {
        let State { stance: Stance::Primary(primary), learner, .. } = state else { return };
        let Some(oldest) = primary.open.first() else { return };
        for (first, chosen) in learner.blocks(instances.start.max(oldest)..instances.end) {
            for (from, (), proposed) in primary.open.spans(span(first, &chosen)) {
                let chosen = chosen.slice(places(first, &span(from, &proposed)));
                if chosen != proposed {
                    primary.is_outvoted = self.setup.has(Switch::AcceptorRepair);
                    let lost =
                        proposed.iter().zip(chosen.iter()).filter(|(own, other)| own != other);
                    for command in lost.filter_map(|(own, _)| own) {
                        primary.pending.waiting.push_front(command);
                    }
                }
            }
            primary.open.remove(span(first, &chosen));
        }
    }

    /// Executes newly chosen decrees, starting at instance `before`, and answers the clients that
    /// sent the commands.
    pub(crate) fn advance(&self, state: &mut State, before: Instance, step: &mut Step) {
        self.execute(state, before, step);
        self.follow_up(state, before, step);
    }

    /// Executes the decrees from `before` on, until the budget is spent. The rest becomes the backlog.
    #[inline]
    fn execute(&self, state: &mut State, before: Instance, step: &mut Step) {
        let State { stance, learner, executor, snapshots, .. } = state;
        let mut deferred = None;
        let limits = &self.setup.limits;
        let retention = (step.rules.retention)(limits, stance);
        let log = |i| learner.get(i).flatten();
        'log: for (first, decrees) in learner.blocks(before..learner.first_unchosen()) {
            for (instance, decree) in first.number((step.rules.executed)(&decrees).iter()) {
                if let Some(command) = decree
                    && !(step.rules.is_noop)(command.payload)
                {
                    if !step.begins(Work::Apply) {
                        deferred = Some(instance);
                        break 'log;
                    }
                    if executor.execute(instance, command, log, retention, step.rules) {
                        break 'log;
                    }
                    if let Some(pending) = stance.pending_mut() {
                        pending.answer(command.id, executor.verdict(command.id), step);
                    }
                }
                snapshots.executed(instance, decree, executor, &self.setup, step);
            }
        }
        if let Some(from) = deferred {
            (step.rules.defer)(learner, from);
        }
    }

    /// Does all that has waited for the decrees from `before` on, which are now executed.
    #[inline]
    fn follow_up(&self, state: &mut State, before: Instance, step: &mut Step) {
        if state.executor.machine().has_applied() > Some(before) {
            step.set(Timer::Flush);
        }
        if state.is_closed() {
            (step.rules.void)(&mut state.learner, state.executor.epoch().begin);
            state.serve_local_reads(step);
            return self.announce_chosen(state, before, step);
        }
        if state.learner.has_backlog() {
            step.set(Timer::Apply);
        }
        state.serve_local_reads(step);
        self.announce_chosen(state, before, step);
        self.propose(state, step);
    }

    /// Goes on with the backlog.
    pub(crate) fn on_apply_timeout(&self, state: &mut State, step: &mut Step) {
        let before = state.learner.first_unchosen();
        (step.rules.resume)(&mut state.learner);
        self.advance(state, before, step);
        self.continue_campaign(state, step);
        self.resume_catch_up(state, step);
    }

    /// Sends newly chosen decrees to the other leaders, starting at instance `before`, block by
    /// block or page by page (PMS 2.3, the "distinguished learner"). Leaders that already have
    /// the chosen decrees can take over at once.
    fn announce_chosen(&self, state: &mut State, before: Instance, step: &mut Step) {
        let learner = &state.learner;
        let Stance::Primary(Primary { unannounced, .. }) = &mut state.stance else { return };
        if !self.setup.has(Switch::BroadcastCommits) {
            return;
        }
        if self.setup.has(Switch::Blocks) {
            for (first, decrees) in learner.blocks(before..learner.first_unchosen()) {
                let until = span(first, &decrees).end;
                step.broadcast(self.others(), &Message::Chosen { first, decrees, until });
            }
            return;
        }
        let page = self.setup.limits.page;
        for (mut until, mut rest) in learner.blocks(before..learner.first_unchosen()) {
            while !rest.is_empty() {
                let first = if unannounced.bytes == 0 { until } else { unannounced.from };
                let part = rest.up_to(page - unannounced.bytes);
                *unannounced = Unannounced { from: first, bytes: unannounced.bytes + part.size() };
                until = span(until, &part).end;
                rest = rest.slice(part.len()..usize::MAX);
                if unannounced.bytes >= page {
                    let decrees = (step.rules.page)(learner, first, until, usize::MAX);
                    step.broadcast(self.others(), &Message::Chosen { first, decrees, until });
                    *unannounced = Unannounced::default();
                }
            }
        }
    }
}

/// The chosen decrees that a primary has not sent to the other leaders yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Unannounced {
    from: Instance,
    bytes: usize,
}
