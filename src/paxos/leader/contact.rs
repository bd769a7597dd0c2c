//! A leader leads or campaigns only while it hears a quorum (Ongaro's dissertation on Raft, 6.2 and 9.6).
//!
//! A leader that sends but receives nothing would otherwise keep a healthy majority from serving: as a primary, by its
//! heartbeats, and as a candidate, by ever higher ballots. Two checks prevent this:
//!
//! - **Check of the quorum.** A primary that has heard no phase-2 quorum for too long steps down. Votes count, so only
//!   an idle primary has to ask.
//! - **Pre-vote.** After an election timeout, a follower first asks whether a phase-1 quorum would promise its next
//!   ballot. Asking changes nothing at an acceptor, so it deposes nobody.
//!
//! Both ask with [`Message::Confirm`]. Neither uses the number of a poll that has not begun, so no answer confirms a
//! later [read](super::reads). Safety depends on neither check.

use super::{Leader, Primary, Stance, State};
use crate::message::{Ballot, Message};
use crate::node::{Step, Timer};
use crate::quorum::{AcceptorId, AcceptorSet};
use crate::setup::Switch;

/// What a primary has heard since it has last heard a quorum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Contact {
    pub(crate) heard: AcceptorSet,
    /// The number of resend timeouts since then.
    quiet: u32,
}

/// A follower's question whether it could win an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PreVote {
    ballot: Ballot,
    pub(crate) heard: AcceptorSet,
    /// Whether another election timeout has passed without a quorum.
    is_overdue: bool,
}

impl State {
    /// False for a primary that has nothing open, and whose last check of the quorum is not overdue.
    pub fn awaits_acceptors(&self) -> bool {
        let Stance::Primary(primary) = &self.stance else { return true };
        // The second resend timeout asks, and the third finds the answers.
        primary.contact.quiet > 2 || primary.open.first().is_some() || self.unanswered(true).0 > 0
    }
}

impl Leader {
    /// An acceptor has answered a message of this ballot, with a vote or with a confirmation.
    #[inline]
    pub(crate) fn on_contact(
        &self,
        state: &mut State,
        acceptor: AcceptorId,
        ballot: Ballot,
        step: &mut Step,
    ) {
        match &mut state.stance {
            Stance::Primary(own)
                if self.setup.has(Switch::QuorumChecks) && own.ballot == ballot =>
            {
                own.contact.heard.insert(acceptor);
            }
            Stance::Follower(_) => self.count_pre_vote(state, acceptor, ballot, step),
            Stance::Primary(_) | Stance::Candidate(_) => {}
        }
    }

    /// Counts a resend timeout, and asks the acceptors if no votes have come. Returns true if the primary must step
    /// down. No request waits for these answers, so it has twice its usual patience.
    pub(crate) fn has_lost_quorum(&self, primary: &mut Primary, step: &mut Step) -> bool {
        let Primary { ballot, contact, reads, .. } = primary;
        if !self.setup.has(Switch::QuorumChecks)
            || (step.rules.may_lead)(&self.setup.members, contact.heard)
        {
            *contact = Contact::default();
            return false;
        }
        if contact.quiet / 2 > self.setup.limits.patience {
            return true;
        }
        if contact.quiet > 0 {
            self.ask_all_but(contact.heard, *ballot, reads.last_poll(), step);
        }
        contact.quiet += 1;
        false
    }

    /// Handles the election timeout of a follower whose next campaign would have this ballot.
    pub(crate) fn pre_vote(&self, state: &mut State, ballot: Ballot, step: &mut Step) {
        let asked = state.pre_vote;
        let heard = asked.map(|asked| asked.heard).unwrap_or_default();
        if (step.rules.may_campaign)(&self.setup.members, heard) {
            return self.campaign(state, step);
        }
        if asked.is_some() {
            state.stance = Stance::Follower(None);
        }
        state.pre_vote = Some(PreVote { ballot, heard, is_overdue: asked.is_some() });
        self.announce_epoch(state, step);
        // An acceptor that has missed the beginning of the epoch does not answer the question.
        if state.is_released() && state.epoch().number > 0 {
            self.send_to_acceptors(&Message::Begin(state.epoch().clone()), step);
        }
        self.resend_pre_vote(state, step);
        step.set_longer(Timer::Election, state.failed);
    }

    pub(crate) fn resend_pre_vote(&self, state: &State, step: &mut Step) {
        let Some(PreVote { ballot, heard, .. }) = state.pre_vote else { return };
        if !(step.rules.may_campaign)(&self.setup.members, heard) {
            self.ask_all_but(heard, ballot, 0, step);
            step.set(Timer::Resend);
        }
    }

    /// Campaigns once a quorum has answered. If that has taken long, this leader was probably cut off, and first
    /// listens for a primary for one more election timeout.
    fn count_pre_vote(&self, state: &mut State, from: AcceptorId, ballot: Ballot, step: &mut Step) {
        let may_campaign = |heard| (step.rules.may_campaign)(&self.setup.members, heard);
        let is_open = |asked: &&mut PreVote| asked.ballot == ballot && !may_campaign(asked.heard);
        let Some(asked) = state.pre_vote.as_mut().filter(is_open) else { return };
        asked.heard.insert(from);
        if !may_campaign(asked.heard) {
            return;
        }
        if asked.is_overdue {
            step.set(Timer::Election);
        } else {
            self.campaign(state, step);
        }
    }

    fn ask_all_but(&self, heard: AcceptorSet, ballot: Ballot, poll: u64, step: &mut Step) {
        for (_, id) in self.acceptors().filter(|(acceptor, _)| !heard.contains(*acceptor)) {
            step.send(id, Message::Confirm { ballot, poll });
        }
    }
}
