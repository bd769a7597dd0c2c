//! Phase 2a: the primary proposes one decree in each instance, and sends it again until it is chosen.
//!
//! Where phase 1 has found votes, the primary has no choice: an earlier ballot may have chosen that decree. New commands
//! get the instances after the last one with a vote.

use super::{Leader, Primary, Stance, State};
use crate::executor::Executor;
use crate::learner::Learner;
use crate::message::{
    Ballot, Batch, BatchesBuilder, Decree, DecreeRef, Instance, Message, batches,
};
use crate::node::{Step, Timer};
use crate::rules::Rules;
use crate::setup::{Setup, Switch};

impl Leader {
    /// Phase 2a: proposes the decrees that phase 1 has found, and then new commands, until the window is full.
    pub(crate) fn propose(&self, state: &mut State, step: &mut Step) {
        let State { stance: Stance::Primary(primary), learner, executor, .. } = state else {
            return;
        };
        let mut proposals = Proposals::new(primary, learner, &self.setup, step.rules);
        while proposals.have_room_for(primary.next) {
            let instance = primary.next;
            if learner.knows(instance) {
                // It is chosen, and needs no more votes.
            } else if let Some(decree) = primary.forced_decree(instance) {
                proposals.add(instance, decree.view());
            } else if instance >= primary.end {
                let open = |command: DecreeRef<'_>| proposals.add(instance, command);
                if !primary.pending.open_next(executor, step, open) {
                    break;
                }
            }
            primary.next = instance.next();
        }
        primary.close = proposals.close;
        for batch in proposals.batches.finish() {
            primary.open.insert(batch.first, (), &batch.decrees);
            self.send_to_acceptors(&Message::Accept(batch), step);
        }
        if learner.first_unchosen().0 >= self.setup.limits.instances {
            self.refuse_waiting(primary, executor, learner, step);
        }
        self.serve_reads(state, step);
    }

    /// Answers the waiting commands of a log that has reached its last instance.
    fn refuse_waiting(
        &self,
        primary: &mut Primary,
        executor: &Executor,
        learner: &Learner,
        step: &mut Step,
    ) {
        for command in std::mem::take(&mut primary.pending.waiting).iter() {
            let answer =
                (step.rules.beyond_history)(executor, learner, command, &self.setup.limits);
            primary.pending.answer(command.id, answer, step);
        }
    }

    /// Resends prepares and proposals that were not answered. A primary whose oldest proposal stays
    /// stalled is evidently not reaching a quorum, so it steps down and lets another leader try. So
    /// does an idle primary that has [lost its quorum](crate::leader::contact).
    pub(crate) fn on_resend_timeout(&self, state: &mut State, step: &mut Step) {
        match &mut state.stance {
            Stance::Follower(_) => return self.resend_pre_vote(state, step),
            Stance::Candidate(_) => return self.resend_prepares(state, step),
            Stance::Primary(primary) => {
                let polls = self.resend_poll(primary.ballot, &mut primary.reads, step);
                let is_stalled = primary.count_stalled().max(polls) > self.setup.limits.patience;
                if is_stalled || self.has_lost_quorum(primary, step) {
                    return self.step_down(state, None, step);
                }
                self.resend_accepts(primary, &state.learner, step);
            }
        }
        step.set(Timer::Resend);
    }

    fn resend_accepts(&self, primary: &mut Primary, learner: &Learner, step: &mut Step) {
        let mut stalled = Vec::new();
        let mut size = 0;
        for (at, (), decree) in primary.open.entries((step.rules.resent)(primary.stall.below)) {
            stalled.push((at, decree, learner.voters(at, primary.ballot)));
            size += Decree::size_of(decree);
            if size >= self.setup.limits.resend {
                break;
            }
        }
        for (acceptor, id) in self.acceptors() {
            let missing = stalled.iter().filter(|(_, _, voters)| !voters.contains(acceptor));
            for batch in
                self.batches(primary.ballot, missing.map(|(at, decree, _)| (*at, *decree)), step)
            {
                step.send(id, Message::Accept(batch));
            }
        }
        primary.stall.below = primary.next;
    }

    /// Groups resent proposals into batches. The batches are short, because the network has lost longer ones.
    pub(super) fn batches<'a>(
        &self,
        ballot: Ballot,
        proposals: impl Iterator<Item = (Instance, DecreeRef<'a>)>,
        step: &Step,
    ) -> Vec<Batch> {
        let proposals = proposals.map(|(instance, decree)| (instance, ballot, decree));
        batches(proposals, self.setup.limits.run, step.rules.continues)
    }
}

impl State {
    /// Whether a primary steps down at its next resend timeout, unless its oldest proposal is decided before.
    pub fn is_out_of_patience(&self, setup: &Setup) -> bool {
        let Stance::Primary(primary) = &self.stance else { return false };
        primary.stall.oldest.is_some_and(|(instance, times)| {
            times >= setup.limits.patience && primary.open.first() == Some(instance)
        })
    }
}

impl Primary {
    /// Takes the decree that phase 1 requires in this instance: a forced decree or a no-op.
    fn forced_decree(&mut self, instance: Instance) -> Option<Decree> {
        let gap = self.gaps.contains(&instance.0).then_some(Decree::Noop);
        self.forced.remove(&instance).or(gap)
    }

    /// Returns the number of timeouts in a row at which the oldest open proposal was stalled.
    fn count_stalled(&mut self) -> u32 {
        let oldest = self.open.first().filter(|oldest| *oldest < self.stall.below);
        let before = self.stall.oldest.filter(|(instance, _)| Some(*instance) == oldest);
        let times = before.map_or(0, |(_, times)| times) + 1;
        self.stall.oldest = oldest.map(|oldest| (oldest, times));
        if oldest.is_some() { times } else { 0 }
    }
}

/// The stalled proposals that the last resend timeout has found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Stall {
    /// Every open proposal below this instance was already open at the last timeout.
    below: Instance,
    /// The oldest stalled proposal, and the number of timeouts in a row at which it was stalled.
    oldest: Option<(Instance, u32)>,
}

/// The proposals of one step, within the window of instances and bytes that may be open at once.
struct Proposals {
    ballot: Ballot,
    first_unchosen: Instance,
    /// The first instance beyond the window.
    until: Instance,
    /// The bytes that the window has left.
    room: usize,
    /// See [`Primary::close`].
    close: Option<Instance>,
    batches: BatchesBuilder,
}

impl Proposals {
    #[inline]
    fn new(primary: &Primary, learner: &Learner, setup: &Setup, rules: &Rules) -> Self {
        let Setup { limits, capacities, .. } = setup;
        let first_unchosen = learner.first_unchosen();
        let until = first_unchosen.plus(limits.window).min(Instance(limits.instances));
        let (batch_bytes, room) = if setup.has(Switch::Blocks) {
            (setup.block, capacities.open_bytes.saturating_sub(primary.open.size()))
        } else {
            (limits.run, usize::MAX)
        };
        let block = primary.pending.builder(batch_bytes);
        Proposals {
            ballot: primary.ballot,
            first_unchosen,
            until: (rules.proposes_until)(until, primary.pending.waiting.len()),
            room,
            close: primary.close,
            batches: BatchesBuilder::new(batch_bytes, rules.continues, block),
        }
    }

    #[inline]
    fn have_room_for(&self, instance: Instance) -> bool {
        let awaits_close = self.close.is_some_and(|close| close >= self.first_unchosen);
        instance < self.until && self.room > 0 && !awaits_close
    }

    #[inline]
    fn add(&mut self, instance: Instance, decree: DecreeRef<'_>) {
        self.room = self.room.saturating_sub(Decree::size_of(decree));
        self.batches.push(instance, self.ballot, decree);
        if decree.is_some_and(|command| command.is_close()) {
            self.close = Some(instance);
        }
    }
}
