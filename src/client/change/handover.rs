//! Asks the primary to hand over to a named member.
//!
//! The tool only tells the primary when to ask. So that clients wait for no more than one campaign, it does so once the
//! successor has caught up. If another leader wins all the same, the tool asks that one.

use synod_base::text::unknown;
use synod_paxos::LeaderId;

use super::ChangeError::{self, Invalid, Refused};
use super::{Changing, Next, SURVEY};
use crate::client::census::Census;
use crate::membership::MemberRole;

/// Whether a leader has all that the primary had a round ago.
pub(super) fn has_caught_up(leader: &MemberRole, census: &Census) -> bool {
    let is_in_epoch = |reached| reached == Some(census.membership.epoch.number);
    let own = census.of(leader).filter(|it| is_in_epoch(it.reached)).and_then(|it| it.end);
    own.zip(census.earlier_end()).is_some_and(|(own, primarys)| own >= primarys)
}

impl Changing {
    pub(super) fn hand_over(&mut self) -> Result<Next, ChangeError> {
        let (name, census) = (&self.change.member.name, &mut self.census);
        let wait = |words: &str| Ok(Next::Wait(words.to_owned()));
        census.successor = None;
        let (members, is_early) = (&census.membership, census.now() < self.began + SURVEY);
        if census.is_confirming() || census.primary().is_none() && (is_early || self.is_half_made) {
            return wait("no quorum has confirmed a primary yet");
        }
        let Some(primary) = census.primary() else {
            return Err(self.change.without_primary(census));
        };
        let Some(successor) = members.electable().find(|role| role.member == *name) else {
            return Err(Invalid(match members.members().contains(&&**name) {
                true if members.learners().any(|it| it == name) => {
                    format!("{name} is a learner: promote it first")
                }
                true => format!("{name} has no leader, so it cannot be primary"),
                false => unknown("member", name, members.members()),
            }));
        };
        if primary.role == successor.name() {
            return Ok(Next::Return);
        }
        if census.of(successor).is_none() {
            return Err(Refused(format!("{name} does not answer. Start it first")));
        }
        if !has_caught_up(successor, census) {
            return wait(&format!("{name} has not caught up yet"));
        }
        (census.successor, self.is_half_made) = (Some(LeaderId(successor.party.place())), true);
        wait(&format!("{name} is not primary yet"))
    }
}
