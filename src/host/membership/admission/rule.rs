//! Decides whether enough peers have confirmed that the journal of a starting leader or acceptor is up to date.
//!
//! There is one rule
//! for the first start of a role, and one for restarts. The [parent module](super) gives the reasons.

use std::collections::BTreeSet;

use synod_paxos::DiskId;

use crate::membership::party::Party;
use crate::membership::{MemberRole, Membership};

/// Which peers must confirm that a starting role's journal is up to date before the role may take part in Paxos.
#[derive(Clone, Debug)]
pub(super) struct Rule {
    /// True if the role belongs to the initial membership, and has never taken part in Paxos before.
    pub(super) is_first_start: bool,
    membership: Membership,
    /// The name of the member to which the starting role belongs, such as "n1".
    own_member: Option<String>,
    /// The members that the operator has excluded with `--without`, because they will never answer.
    pub(super) excluded: BTreeSet<String>,
}

impl Rule {
    /// Creates the rule for the role `me`, which will not wait for the members in `excluded`.
    pub(super) fn new(
        is_first_start: bool,
        me: Party,
        membership: Membership,
        excluded: &BTreeSet<String>,
    ) -> Self {
        let own_role = membership.needed().find(|role| role.party == me);
        let own_member = own_role.map(|role| role.member.clone());
        Rule { is_first_start, membership, own_member, excluded: excluded.clone() }
    }

    /// Returns true if the peer with this disk may confirm that the starting role's journal is up to date.
    ///
    /// Only the initial members may confirm a first start. A member that was added later may never have seen the
    /// role's previous journal, so it could not tell that the role has lost its disk.
    pub(super) fn accepts_confirmation_from(&self, disk: DiskId) -> bool {
        !self.is_first_start || disk == DiskId::FOUNDER
    }

    /// Describes the rule, for the log line that tells the operator why a role is waiting.
    pub(super) fn describe(&self) -> &'static str {
        if self.is_first_start {
            "its journal is empty, and more than half of the roles of other members must say that \
             they have not known another"
        } else {
            "enough others must say that its journal is not older than they remember"
        }
    }

    /// Returns the peers that have not yet confirmed the starting role's journal, or an empty list if enough have.
    pub(super) fn missing(&self, has_confirmed: impl Fn(Party) -> bool) -> Vec<Party> {
        let is_own = |role: &&MemberRole| Some(&role.member) == self.own_member.as_ref();
        let (own, mut others): (Vec<_>, Vec<_>) = self.membership.active().partition(is_own);
        others.retain(|role| !self.excluded.contains(&role.member));
        let silent: Vec<&MemberRole> =
            others.iter().copied().filter(|role| !has_confirmed(role.party)).collect();
        let is_enough = if self.is_first_start {
            2 * silent.len() < others.len()
        } else {
            self.is_enough_for_restart(&own, &others, &silent)
        };
        if is_enough {
            return Vec::new();
        }
        silent.iter().map(|role| role.party).collect()
    }

    /// Returns true if enough peers have confirmed a restarting role's journal. The role's own member and the members
    /// that have confirmed must together have a leader, and enough acceptors for the phase 1 quorum or the phase 2
    /// quorum, whichever is smaller.
    ///
    /// `own` are the roles (leader and acceptor) of the restarting member, and `others` are the roles of all other
    /// members. `silent` are those among `others` that have not confirmed.
    fn is_enough_for_restart(
        &self,
        own: &[&MemberRole],
        others: &[&MemberRole],
        silent: &[&MemberRole],
    ) -> bool {
        // A member counts only once all of its roles (leader and acceptor) have confirmed the journal.
        let is_silent = |member: &str| silent.iter().any(|role| role.member == member);
        let confirmed: Vec<&MemberRole> =
            others.iter().copied().filter(|role| !is_silent(&role.member)).collect();

        let (phase1, phase2) = self.membership.sizes();
        let lacking_acceptors = phase1.min(phase2).saturating_sub(count_acceptors(own));
        let needed_acceptors = lacking_acceptors.min(count_acceptors(others));
        let needs_leader = count_leaders(own) == 0 && count_leaders(others) > 0;
        let is_quorum_alone =
            phase1.max(phase2) <= 1 && count_leaders(own) > 0 && count_acceptors(own) > 0;

        count_acceptors(&confirmed) >= needed_acceptors
            && (count_leaders(&confirmed) > 0 || !needs_leader)
            && (!confirmed.is_empty() || is_quorum_alone)
    }
}

fn count_leaders(roles: &[&MemberRole]) -> usize {
    roles.iter().filter(|role| role.is_leader()).count()
}

fn count_acceptors(roles: &[&MemberRole]) -> usize {
    roles.len() - count_leaders(roles)
}
