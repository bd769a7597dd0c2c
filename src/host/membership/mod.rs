//! Decides which disks take part, and spreads who the members are.
//!
//! | module | contents |
//! | --- | --- |
//! | [`admission`], [`handshake`] | a role takes part only once its peers have confirmed its journal |
//! | [`gossip`] | spreads the latest epoch |

pub mod admission;
pub mod gossip;
pub mod handshake;

use std::time::Instant;

use synod_paxos::Invariants;

use self::admission::Admission;
use self::gossip::Gossip;
use super::outbox::{Origin, Outbox, Parcel};
use super::view::View;
use crate::env::earlier;
use crate::membership::MemberRole;
use crate::status::{HealthState, RoleFinding, topic};
use crate::wire::Header;
use crate::wire::introduction::{Asker, Introduction};

/// Both are `None` without a data directory. The role then takes part at once, and the members never change.
#[derive(Debug, Default)]
pub struct MembershipServices {
    pub admission: Option<Admission>,
    pub gossip: Option<Gossip>,
}

impl MembershipServices {
    pub(super) fn deadline(&self, view: View<'_>) -> Option<Instant> {
        let admission = self.admission.as_ref().and_then(|admission| admission.deadline(view));
        earlier(admission, self.gossip.as_ref().map(Gossip::deadline))
    }

    /// Returns false if the sender of this header has lost its journal, or runs from an older copy.
    pub(super) fn trusts(&mut self, header: &Header, view: View<'_>) -> bool {
        self.admission.as_mut().is_none_or(|admission| admission.trusts(header, view))
    }

    /// Tells the holder of a member's key what the cluster is, and whether its member may still found it. A role that waits to
    /// be added knows too little for that.
    pub(super) fn introduce(&self, to: Origin, asker: &Asker, view: View<'_>, out: &mut Outbox) {
        let (Some(admission), Some(gossip), Some(_)) =
            (&self.admission, &self.gossip, view.me.since)
        else {
            return;
        };
        let membership = view.membership();
        let Some(config) = gossip.observer.as_ref().and_then(|it| it.config(membership)) else {
            return;
        };
        let founders = membership.members();
        let mut roles = membership.active().filter(|role| role.member == asker.member);
        let is_lost = |role: &MemberRole| {
            admission.journal_of(&role.name()).is_some_and(|id| !asker.journals.contains(&id.0))
        };
        // Once the members have changed, the founders that could confirm a first start may be gone.
        let may_found = membership.epoch.number == 0
            && founders.len() > 1
            && founders.contains(&asker.member.as_str())
            && !roles.any(is_lost);
        out.answer(to, Parcel::Introduction(Introduction::Answer { config, may_found }));
    }

    /// Returns whom this role waits for before it takes part: peers, or an operator.
    pub(super) fn waits_for(&self, view: View<'_>) -> Vec<String> {
        if let Some(gossip) = &self.gossip
            && view.me.since.is_none()
        {
            let invitation = gossip.invitation(view);
            return vec![format!("an operator, as its disk is new and needs {invitation}")];
        }
        self.admission.as_ref().map(Admission::waits_for).unwrap_or_default()
    }

    pub(super) fn finding(&self, view: View<'_>) -> Option<RoleFinding> {
        if view.is_admitted || view.is_spare() {
            return None;
        }
        let words = format!("waits for {}", self.waits_for(view).join(", "));
        Some(RoleFinding::new(topic::WAITS, "admission", HealthState::Degraded, words))
    }

    pub(super) fn invariants(&self, began: Instant, view: View<'_>) -> Invariants {
        if let Some(admission) = &self.admission {
            admission.invariants(began, view)?;
        }
        self.gossip.as_ref().map_or(Ok(()), |gossip| gossip.invariants(began, view))
    }
}
