//! Elections: phase 1, heartbeats, the handover to another leader, and stepping down.
//!
//! A candidate announces its campaign as long as acceptors tell it something new, and a leader that
//! hears of a campaign does not start one. A candidate that learns nothing new gives up, and waits
//! for a random time, which may grow with each failure. It does not ask about instances that it
//! knows to be chosen, so a new campaign uses what a failed one has learned. Nor does a new primary
//! propose these again, so a restart of the whole cluster writes almost nothing.
//!
//! Acceptors forward the primary's heartbeats, and votes for its proposals are signs of life too.
//! So two leaders that cannot reach each other do not keep deposing each other.

use std::collections::BTreeMap;

use stateright::actor::Id;

use super::contact::Contact;
use super::learning::Unannounced;
use super::pending::PendingRequests;
use super::promise_pages::{PageRequest, PromisePages};
use super::proposing::Stall;
use super::reads::Reads;
use super::{Candidate, Leader, Primary, Stance, State};
use crate::learner::Learner;
use crate::message::{Ballot, Command, Decree, Instance, LeaderId, Message, Vote, runs_of};
use crate::node::{Step, Timer};
use crate::quorum::{AcceptorId, AcceptorSet};
use crate::rules::{Adopted, Rules};
use crate::setup::Switch;
use crate::spans::Spans;
use crate::storage::Record;

/// Phase 1.
impl Leader {
    pub(crate) fn on_election_timeout(&self, state: &mut State, step: &mut Step) {
        match (&state.stance, self.next_ballot(state, step.rules)) {
            (Stance::Follower(_), Some(ballot)) if self.setup.has(Switch::QuorumChecks) => {
                self.pre_vote(state, ballot, step);
            }
            (Stance::Follower(_), _) => self.campaign(state, step),
            _ => {}
        }
    }

    /// Phase 1a: asks the acceptors to promise a ballot that was never used before. The leader
    /// saves the round before it uses the ballot, so the ballot is new even after a crash (PMS
    /// 2.5).
    pub(crate) fn campaign(&self, state: &mut State, step: &mut Step) {
        self.campaign_with(PendingRequests::default(), state, step);
    }

    pub(crate) fn campaign_with(
        &self,
        waiting: PendingRequests,
        state: &mut State,
        step: &mut Step,
    ) {
        self.announce_epoch(state, step);
        let Some(ballot) = self.next_ballot(state, step.rules) else {
            return self.restart_election_timer(state, step);
        };
        state.pre_vote = None;
        state.round = ballot.round;
        state.seen = ballot;
        step.save(Record::Round(ballot.round));
        let from = state.learner.first_unchosen();
        state.stance = Stance::Candidate(Candidate {
            ballot,
            promised: AcceptorSet::default(),
            pages: self.acceptors().map(|(a, _)| (a, PromisePages::new(from))).collect(),
            quiet: 0,
            adopted: Adopted::new(),
            pending: self.with_own_commands(waiting, state, step.rules),
        });
        self.send_to_acceptors(&Message::Prepare { ballot, from, pages: 1 }, step);
        self.announce_candidacy(ballot, step);
        step.cancel(Timer::Election);
        step.set(Timer::Resend);
        self.become_primary(state, step);
    }

    /// The ballot of this leader's next campaign; `None` if it may not campaign.
    fn next_ballot(&self, state: &State, rules: &Rules) -> Option<Ballot> {
        let stands = self.is_member() && (rules.stands)(&self.setup.members, self.me);
        Ballot::next(self.me, state.round, state.seen)
            .filter(|ballot| stands && ballot.round <= self.setup.limits.rounds)
    }

    /// Phase 1b: an acceptor has promised the ballot, and reports one page of its votes.
    ///
    /// Votes that a promise reports count like any other votes. If a quorum reports votes for a
    /// decree under one ballot, the decree is already chosen (PMS 2.3), and need not be proposed
    /// again. A promise is complete once its pages cover all instances that are not known to be
    /// chosen.
    pub(crate) fn on_promise(
        &self,
        state: &mut State,
        src: Id,
        acceptor: AcceptorId,
        ballot: Ballot,
        PromisePage { from, votes, next, end }: PromisePage,
        step: &mut Step,
    ) {
        let State { stance: Stance::Candidate(candidate), learner, .. } = state else { return };
        if candidate.ballot != ballot {
            return;
        }
        let Some(pages) = candidate.pages.get_mut(&acceptor) else { return };
        if !(step.rules.takes_page)(pages, from, next) {
            return;
        }
        let before = learner.first_unchosen();
        for batch in runs_of(&votes) {
            learner.count(acceptor, &batch, u64::MAX, &self.setup.members, step.rules);
        }
        (step.rules.adopt)(&mut candidate.adopted, votes);
        let request = pages.next_request(end, learner, self.setup.limits.pages);
        if let Some(PageRequest { from, pages }) = request {
            step.send(src, Message::Prepare { ballot, from, pages });
        }
        self.advance(state, before, step);
        self.continue_campaign(state, step);
    }

    /// Continues a campaign after a new page has come, or after more decrees are known to be
    /// chosen.
    pub(crate) fn continue_campaign(&self, state: &mut State, step: &mut Step) {
        if let State { stance: Stance::Candidate(candidate), learner, .. } = state {
            // Instances that are known to be chosen need no proposal.
            candidate.adopted = candidate.adopted.split_off(&learner.first_unchosen());
        }
        self.count_promises(state, step);
    }

    /// Lets a candidate count the promises that have become complete, and become primary if they are enough.
    #[inline]
    pub(crate) fn count_promises(&self, state: &mut State, step: &mut Step) {
        if !state.is_closed()
            && let State { stance: Stance::Candidate(candidate), learner, .. } = state
        {
            candidate.count_complete(learner, step.rules);
            self.become_primary(state, step);
        }
    }

    /// Becomes primary once a quorum has promised the leader's ballot. In each instance that may
    /// have votes, proposes the decree of the highest reported vote, or a no-op if no vote was
    /// reported (PMS 3). Proposes new commands only after the last instance that may have votes.
    fn become_primary(&self, state: &mut State, step: &mut Step) {
        let Stance::Candidate(candidate) = &mut state.stance else { return };
        let Candidate { ballot, promised, .. } = *candidate;
        if !(step.rules.may_propose)(&self.setup.members, promised, ballot) {
            return;
        }
        let adopted = std::mem::take(&mut candidate.adopted);
        let mut pending = std::mem::take(&mut candidate.pending);
        let learner = &state.learner;
        let next = learner.first_unchosen();
        let voted = adopted.keys().next_back().map_or(next, |last| last.next());
        let end = learner.end().max(voted);
        let gaps = (step.rules.gaps)(next, end);
        let forced: BTreeMap<Instance, Decree> = adopted
            .into_iter()
            .filter(|(instance, _)| gaps.contains(&instance.0) && !learner.knows(*instance))
            .map(|(instance, (_, decree))| (instance, decree))
            .collect();
        (step.rules.still_waiting)(&mut pending.waiting, &forced);
        for command in forced.values().filter_map(Decree::command) {
            pending.note(command);
        }
        state.failed = 0;
        state.stance = Stance::Primary(Primary {
            ballot,
            forced,
            gaps,
            end,
            open: Spans::default(),
            next,
            stall: Stall::default(),
            contact: Contact::default(),
            unannounced: Unannounced::default(),
            is_outvoted: false,
            close: None,
            reads: Reads::default(),
            pending,
        });
        if self.setup.successors.is_empty() {
            step.set(Timer::Handover);
        }
        for successor in self.setup.successors {
            step.set(Timer::HandoverTo(*successor));
        }
        if self.setup.has(Switch::Candidacies) {
            // The other leaders are waiting for the campaign to end. If messages are slow, these
            // leaders should not have to wait for the next regular heartbeat too.
            self.on_heartbeat_timeout(state, step);
        } else {
            step.set(Timer::Heartbeat);
        }
        self.propose(state, step);
    }

    /// Requests lost pages again. If new pages have come, tells the other leaders that the campaign
    /// makes progress. If no page has come for too long, the candidate steps down, because another
    /// leader may reach a quorum.
    pub(crate) fn resend_prepares(&self, state: &mut State, step: &mut Step) {
        let State { stance: Stance::Candidate(candidate), learner, .. } = state else { return };
        let ballot = candidate.ballot;
        if candidate.pages.values().any(PromisePages::has_news) {
            candidate.quiet = 0;
            self.announce_candidacy(ballot, step);
        } else if candidate.quiet >= self.setup.limits.patience {
            return self.step_down(state, None, step);
        } else {
            candidate.quiet += 1;
        }
        let first = learner.first_unchosen();
        let promised = candidate.promised;
        let most = self.setup.limits.pages;
        for (acceptor, id) in self.acceptors().filter(|(a, _)| !promised.contains(*a)) {
            let Some(pages) = candidate.pages.get_mut(&acceptor) else { continue };
            let lost = (step.rules.asks_again)(pages, first, learner, most);
            for PageRequest { from, pages } in lost {
                step.send(id, Message::Prepare { ballot, from, pages });
            }
        }
        step.set(Timer::Resend);
    }

    fn with_own_commands(
        &self,
        mut pending: PendingRequests,
        state: &State,
        rules: &Rules,
    ) -> PendingRequests {
        let is_due = |command: &&Command| {
            if command.view().is_close() {
                (rules.closes)(state.epoch(), Instance(0), &command.payload).is_some()
            } else {
                !state.executor.has(command.id)
            }
        };
        for command in self.backlog.iter().filter(is_due) {
            pending.note(command);
            pending.waiting.push_back(command.view());
        }
        pending
    }

    /// Tells the other leaders about the campaign, so that they do not start campaigns of their
    /// own.
    fn announce_candidacy(&self, ballot: Ballot, step: &mut Step) {
        if self.setup.has(Switch::Candidacies) {
            step.broadcast(self.others(), &Message::Candidacy { ballot });
        }
    }
}

/// One page of a promise, from [`Message::Promise`].
#[derive(Debug)]
pub(crate) struct PromisePage {
    pub(crate) from: Instance,
    pub(crate) votes: Vec<Vote>,
    pub(crate) next: Option<Instance>,
    pub(crate) end: Option<Instance>,
}

impl Candidate {
    /// Adds acceptors to `promised` once their promises are complete.
    fn count_complete(&mut self, learner: &Learner, rules: &Rules) {
        let first = learner.first_unchosen();
        let Candidate { pages, promised, .. } = self;
        pages.retain(|acceptor, pages| {
            let is_whole = (rules.is_whole)(pages, first, learner);
            if is_whole {
                (rules.count)(promised, *acceptor);
            }
            !is_whole
        });
    }
}

/// Heartbeats, and the end of a ballot.
impl Leader {
    pub(crate) fn on_heartbeat_timeout(&self, state: &mut State, step: &mut Step) {
        let Stance::Primary(primary) = &state.stance else { return };
        let chosen = state.learner.first_unchosen();
        let heartbeat = Message::Heartbeat { ballot: primary.ballot, chosen };
        if (step.rules.beats)(primary.open.first().is_none()) {
            step.broadcast(self.others(), &heartbeat);
        }
        if self.setup.has(Switch::AcceptorRepair) {
            let ballot = primary.ballot;
            let chosen = self.vouched(state, step.rules);
            self.send_to_acceptors(&Message::Heartbeat { ballot, chosen }, step);
        }
        self.announce_trimmed(state, step);
        let from = state.learner.backlog_end();
        let until = state.snapshots.trimmed();
        if from < until && self.setup.has(Switch::QuorumChecks) {
            // Its promises came from acceptors that lag too. The others no longer vote for what it proposes.
            step.broadcast(self.others(), &Message::CatchUp { from, until });
            return self.step_down(state, None, step);
        }
        step.set(Timer::Heartbeat);
    }

    /// Another leader claims to be primary. Of two primaries, the one with the lower ballot steps
    /// down. A heartbeat below the highest ballot seen comes from a former primary, and is ignored.
    pub(crate) fn on_heartbeat(
        &self,
        state: &mut State,
        src: Id,
        peer: LeaderId,
        ballot: Ballot,
        chosen: Instance,
        step: &mut Step,
    ) {
        self.observe_ballot(state, ballot, step);
        if ballot < state.seen {
            return;
        }
        state.stance = Stance::Follower(Some(peer));
        state.failed = 0;
        self.restart_election_timer(state, step);
        self.announce_snapshot(state, src, step);
        self.catch_up(state, src, (step.rules.catches_up_to)(chosen), step);
    }

    /// Handles a sign of life, which counts as a heartbeat from the owner of this ballot. The owner
    /// of the ballot is alive and reaches acceptors, because an acceptor has voted under the ballot
    /// or has forwarded a heartbeat.
    pub(crate) fn on_sign_of_life(&self, state: &mut State, ballot: Ballot, step: &mut Step) {
        self.observe_ballot(state, ballot, step);
        // A pre-vote may have given the primary up.
        if ballot == state.seen && state.pre_vote.is_some() && ballot.leader != self.me {
            state.stance = Stance::Follower(Some(ballot.leader));
        }
        if ballot == state.seen && matches!(state.stance, Stance::Follower(Some(_))) {
            state.failed = 0;
            self.restart_election_timer(state, step);
        }
    }

    /// When another leader starts a campaign or makes progress with its campaign, this leader
    /// restarts its own election timer, so that the campaign can finish.
    pub(crate) fn on_candidacy(&self, state: &mut State, ballot: Ballot, step: &mut Step) {
        self.observe_ballot(state, ballot, step);
        if ballot == state.seen && matches!(state.stance, Stance::Follower(_)) {
            self.restart_election_timer(state, step);
        }
    }

    /// Remembers a ballot from a message. If the ballot is higher than all ballots seen before, a
    /// candidate or primary steps down. A leader stops proposing when an acceptor refuses because
    /// of a higher ballot (PMS 2.2).
    pub(crate) fn observe_ballot(&self, state: &mut State, ballot: Ballot, step: &mut Step) {
        if ballot <= state.seen {
            return;
        }
        state.seen = ballot;
        let primary = Some(ballot.leader).filter(|leader| *leader != self.me);
        match &mut state.stance {
            Stance::Follower(known) => {
                *known = primary;
                self.restart_election_timer(state, step);
            }
            _ => self.step_down(state, primary, step),
        }
    }

    /// Restarts the election timer, and ends a pre-vote. Each failed campaign doubles the random
    /// range of the timer, so that two candidates do not campaign at the same time again and again.
    fn restart_election_timer(&self, state: &mut State, step: &mut Step) {
        state.pre_vote = None;
        step.set_longer(Timer::Election, state.failed);
    }

    /// Stops proposing or campaigning, and redirects waiting clients to the new primary, if it is
    /// known. Commands that this leader has proposed may still be chosen. If a client resends such
    /// a command, the executor still applies it only once.
    pub(crate) fn step_down(&self, state: &mut State, primary: Option<LeaderId>, step: &mut Step) {
        if let Stance::Candidate(Candidate { pending, .. })
        | Stance::Primary(Primary { pending, .. }) = &state.stance
        {
            for (&id, &(client, _)) in pending.in_flight.sorted() {
                if let Some(client) = client {
                    step.send(client, (step.rules.abandoned)(state, id, primary));
                }
            }
        }
        if let Stance::Primary(own) = &state.stance {
            own.reads.redirect(primary, step);
        }
        if matches!(state.stance, Stance::Candidate(_)) {
            state.failed = (state.failed + 1).min(self.setup.limits.backoff);
        }
        state.stance = Stance::Follower(primary);
        step.cancel(Timer::Heartbeat);
        step.cancel(Timer::Handover);
        step.cancel(Timer::Resend);
        self.restart_election_timer(state, step);
    }
}

/// Handovers.
impl Leader {
    /// If this leader is primary, asks the other leaders to take over, because this member is about
    /// to stop. After a handover, all other leaders campaign, because the primary does not know
    /// which of them are alive. If several leaders campaign at once, the leader with the highest
    /// index wins, because its ballot is the highest.
    pub(crate) fn hand_over(&self, state: &mut State, step: &mut Step) {
        let Stance::Primary(Primary { ballot, .. }) = state.stance else { return };
        step.broadcast(self.others(), &Message::Handover { ballot });
        let mut all = self.setup.members.electable().rev();
        self.step_down(state, all.find(|leader| *leader != self.me), step);
    }

    /// If this leader is primary, asks one other leader to take over (Ongaro's dissertation on Raft, 3.10). It leads
    /// until it hears of that one's campaign. Otherwise the others would campaign too, while a slow disk holds it up.
    pub(crate) fn hand_over_to(&self, state: &mut State, successor: LeaderId, step: &mut Step) {
        let Stance::Primary(primary) = &mut state.stance else { return };
        let Some(to) = self.setup.members.leader(successor) else { return };
        if successor == self.me {
            return;
        }
        step.send(to, Message::Handover { ballot: primary.ballot });
        primary.close = (step.rules.awaited_close)(primary.close);
        if (step.rules.resigns)() {
            self.step_down(state, Some(successor), step);
        }
    }

    /// The primary has asked for a successor, so this leader campaigns at once.
    pub(crate) fn take_over(&self, state: &mut State, ballot: Ballot, step: &mut Step) {
        self.observe_ballot(state, ballot, step);
        if ballot == state.seen && matches!(state.stance, Stance::Follower(_)) {
            self.campaign(state, step);
        }
    }
}
