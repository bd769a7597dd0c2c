//! The members of a cluster, and its quorums. A quorum is a set of acceptors that suffices for
//! phase 1 or for phase 2.

use std::fmt;

use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use thiserror::Error;

use super::message::{Ballot, LeaderId};

/// The index of an acceptor among the cluster's acceptors, counted from 0. Acceptors are displayed
/// as `A1`, `A2` and so on.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct AcceptorId(pub u8);

impl fmt::Display for AcceptorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "A{}", u16::from(self.0) + 1)
    }
}

/// The maximum number of acceptors in a cluster. Each acceptor is one bit of an [`AcceptorSet`].
pub const MAX_ACCEPTORS: usize = 64;

/// A set of acceptors. Votes and promises are counted with sets of acceptors, so an acceptor that
/// answers twice counts once.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AcceptorSet(pub(super) u64);

impl AcceptorSet {
    pub fn all(count: usize) -> Self {
        (0..count.min(MAX_ACCEPTORS)).map(|i| AcceptorId(i as u8)).collect()
    }

    pub fn insert(&mut self, acceptor: AcceptorId) {
        self.0 |= Self::bit(acceptor);
    }

    pub fn contains(self, acceptor: AcceptorId) -> bool {
        self.0 & Self::bit(acceptor) != 0
    }

    pub fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn includes(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    pub fn meets(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub fn iter(self) -> impl Iterator<Item = AcceptorId> {
        (0..MAX_ACCEPTORS as u8).map(AcceptorId).filter(move |a| self.contains(*a))
    }

    /// An acceptor beyond [`MAX_ACCEPTORS`] has no bit, so it is never in a set.
    fn bit(acceptor: AcceptorId) -> u64 {
        1u64.checked_shl(u32::from(acceptor.0)).unwrap_or(0)
    }
}

impl FromIterator<AcceptorId> for AcceptorSet {
    fn from_iter<I: IntoIterator<Item = AcceptorId>>(acceptors: I) -> Self {
        let mut set = Self::default();
        for acceptor in acceptors {
            set.insert(acceptor);
        }
        set
    }
}

impl fmt::Display for AcceptorSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<String> = self.iter().map(|acceptor| acceptor.to_string()).collect();
        f.write_str(&if names.is_empty() { "nobody".to_owned() } else { names.join(" and ") })
    }
}

impl fmt::Debug for AcceptorSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The quorum system: which sets of acceptors are quorums.
///
/// Safety requires that every phase-1 quorum has an acceptor in common with every phase-2 quorum
/// ("Flexible Paxos", theorem 1). [`Quorums::check`] verifies that a quorum system is safe.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Quorums {
    /// Any majority of the acceptors is a quorum, in both phases.
    Majority,
    /// Any `phase1` acceptors are a phase-1 quorum, and any `phase2` acceptors are a phase-2
    /// quorum. If `phase1` is 1 and `phase2` is the number of acceptors, this is the
    /// read-one-write-all system.
    Sizes {
        /// The number of acceptors that must promise.
        phase1: usize,
        /// The number of acceptors that must vote.
        phase2: usize,
    },
    /// A list of the minimal quorums of each phase, for example for a grid of acceptors.
    Sets {
        /// The phase-1 quorums.
        phase1: Vec<AcceptorSet>,
        /// The phase-2 quorums.
        phase2: Vec<AcceptorSet>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum QuorumError {
    /// Two quorums of these sizes may have no acceptor in common.
    #[error(
        "quorums of {phase1} in phase 1 and {phase2} in phase 2 need not meet among {acceptors} \
         acceptors, so two values could be chosen: the sizes must add up to more than {acceptors}"
    )]
    Disjoint {
        /// The configured size of phase-1 quorums.
        phase1: usize,
        /// The configured size of phase-2 quorums.
        phase2: usize,
        /// The number of acceptors.
        acceptors: usize,
    },
    /// Two of the listed quorums have no acceptor in common.
    #[error(
        "phase-1 quorum {phase1} and phase-2 quorum {phase2} have no acceptor in common, so \
         two values could be chosen"
    )]
    DisjointSets {
        /// The phase-1 quorum.
        phase1: AcceptorSet,
        /// The phase-2 quorum.
        phase2: AcceptorSet,
    },
    /// A quorum needs more acceptors than the cluster has.
    #[error("a quorum of {size} can never be reached with {acceptors} acceptors")]
    Unreachable {
        /// The number of acceptors that the quorum needs.
        size: usize,
        /// The number of acceptors.
        acceptors: usize,
    },
    /// No quorum is listed for this phase.
    #[error("phase {0} has no quorum, so nothing could ever be decided")]
    Missing(u8),
}

impl Quorums {
    /// The sizes of the smallest phase-1 quorum and the smallest phase-2 quorum.
    pub fn sizes(&self, acceptors: usize) -> (usize, usize) {
        let fewest = |sets: &[AcceptorSet]| sets.iter().map(|set| set.len()).min().unwrap_or(0);
        match self {
            Quorums::Majority => (acceptors / 2 + 1, acceptors / 2 + 1),
            Quorums::Sizes { phase1, phase2 } => (*phase1, *phase2),
            Quorums::Sets { phase1, phase2 } => (fewest(phase1), fewest(phase2)),
        }
    }

    /// Whether this set contains a phase-1 quorum.
    pub fn phase1(&self, set: AcceptorSet, acceptors: usize) -> bool {
        match self {
            Quorums::Majority => set.len() > acceptors / 2,
            Quorums::Sizes { phase1, .. } => set.len() >= *phase1,
            Quorums::Sets { phase1, .. } => phase1.iter().any(|quorum| set.includes(*quorum)),
        }
    }

    /// Whether this set contains a phase-2 quorum. The votes of a phase-2 quorum choose a decree.
    pub fn phase2(&self, set: AcceptorSet, acceptors: usize) -> bool {
        match self {
            Quorums::Majority => set.len() > acceptors / 2,
            Quorums::Sizes { phase2, .. } => set.len() >= *phase2,
            Quorums::Sets { phase2, .. } => phase2.iter().any(|quorum| set.includes(*quorum)),
        }
    }

    /// Checks that every phase-1 quorum has an acceptor in common with every phase-2 quorum, and
    /// that the cluster has enough acceptors for each quorum.
    pub fn check(&self, acceptors: usize) -> Result<(), QuorumError> {
        match self {
            Quorums::Majority => Ok(()),
            Quorums::Sizes { phase1, phase2 } => check_sizes(*phase1, *phase2, acceptors),
            Quorums::Sets { phase1, phase2 } => check_sets(phase1, phase2, acceptors),
        }
    }
}

fn check_sizes(phase1: usize, phase2: usize, acceptors: usize) -> Result<(), QuorumError> {
    if let Some(size) = [phase1, phase2].into_iter().find(|size| *size > acceptors) {
        return Err(QuorumError::Unreachable { size, acceptors });
    }
    if phase1 + phase2 <= acceptors {
        return Err(QuorumError::Disjoint { phase1, phase2, acceptors });
    }
    Ok(())
}

fn check_sets(
    phase1: &[AcceptorSet],
    phase2: &[AcceptorSet],
    acceptors: usize,
) -> Result<(), QuorumError> {
    for (phase, quorums) in [(1, phase1), (2, phase2)] {
        if quorums.is_empty() {
            return Err(QuorumError::Missing(phase));
        }
        let everyone = AcceptorSet::all(acceptors);
        if let Some(quorum) = quorums.iter().find(|quorum| !everyone.includes(**quorum)) {
            return Err(QuorumError::Unreachable { size: quorum.len(), acceptors });
        }
    }
    for &phase1 in phase1 {
        if let Some(&phase2) = phase2.iter().find(|phase2| !phase1.meets(**phase2)) {
            return Err(QuorumError::DisjointSets { phase1, phase2 });
        }
    }
    Ok(())
}

/// The members of one epoch, which are the same at every node.
///
/// The protocol does not interpret an [`Id`]. An id is an index in the model, and a socket address
/// over UDP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Members {
    leaders: Vec<Id>,
    acceptors: Vec<Id>,
    /// The place of each leader and of each acceptor. Removed members leave gaps.
    leader_places: Vec<LeaderId>,
    acceptor_places: Vec<AcceptorId>,
    /// The leaders that only follow: they never campaign, and their snapshots do not count.
    learners: Vec<LeaderId>,
    quorums: Quorums,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum MembersError {
    /// No member has the role that this field names.
    #[error("a cluster needs at least one {0}")]
    Nobody(&'static str),
    /// A role has more members than the protocol can number.
    #[error("{count} {role}s are too many: at most {most} are possible")]
    TooMany {
        /// The kind of the role: "leader" or "acceptor".
        role: &'static str,
        /// The number of members that have this role.
        count: usize,
        /// The maximum number of members.
        most: usize,
    },
    /// Two members have the same address.
    #[error("two members have the same address {0}: each needs one of its own")]
    Twice(Id),
    /// The quorum system is unsafe, or one of the phases can never reach a quorum.
    #[error(transparent)]
    Quorums(#[from] QuorumError),
}

impl Members {
    /// Checks that these members can form a safe cluster.
    pub fn new(
        leaders: Vec<Id>,
        acceptors: Vec<Id>,
        quorums: Quorums,
    ) -> Result<Self, MembersError> {
        let roles =
            [("leader", &leaders, usize::from(u16::MAX)), ("acceptor", &acceptors, MAX_ACCEPTORS)];
        for (role, ids, most) in roles {
            if ids.is_empty() {
                return Err(MembersError::Nobody(role));
            }
            if ids.len() > most {
                return Err(MembersError::TooMany { role, count: ids.len(), most });
            }
        }
        let mut ids: Vec<Id> = leaders.iter().chain(&acceptors).copied().collect();
        ids.sort_unstable();
        if let Some(id) = ids.windows(2).find(|pair| pair.first() == pair.last()) {
            return Err(MembersError::Twice(id.first().copied().unwrap_or_default()));
        }
        quorums.check(acceptors.len())?;
        let leader_places = (0..leaders.len() as u16).map(LeaderId).collect();
        let acceptor_places = (0..acceptors.len() as u8).map(AcceptorId).collect();
        Ok(Members {
            leaders,
            acceptors,
            leader_places,
            acceptor_places,
            learners: Vec::new(),
            quorums,
        })
    }

    /// The same members in these places.
    pub(super) fn at(self, leader_places: Vec<LeaderId>, acceptor_places: Vec<AcceptorId>) -> Self {
        Members { leader_places, acceptor_places, ..self }
    }

    pub fn leader_places(&self) -> impl DoubleEndedIterator<Item = LeaderId> + Clone {
        self.leader_places.iter().copied()
    }

    /// The same members, of which these leaders only follow.
    pub(super) fn with_learners(self, learners: Vec<LeaderId>) -> Self {
        Members { learners, ..self }
    }

    /// The leaders that are no learners.
    pub fn electable(&self) -> impl DoubleEndedIterator<Item = LeaderId> + Clone {
        self.leader_places().filter(|leader| !self.learners.contains(leader))
    }

    pub fn is_electable(&self, leader: LeaderId) -> bool {
        self.electable().any(|it| it == leader)
    }

    pub fn quorums(&self) -> &Quorums {
        &self.quorums
    }

    pub fn leaders(&self) -> &[Id] {
        &self.leaders
    }

    /// The number of leaders that must have a snapshot before log entries that the snapshot covers
    /// are trimmed. The required number is a majority, so every majority of leaders includes at
    /// least one leader with the snapshot. Learners do not count.
    pub fn copies(&self) -> usize {
        self.electable().count() / 2 + 1
    }

    /// The address of each acceptor, in order of places.
    pub fn acceptors(&self) -> &[Id] {
        &self.acceptors
    }

    pub fn leader(&self, leader: LeaderId) -> Option<Id> {
        self.leaders.get(self.leader_places().position(|place| place == leader)?).copied()
    }

    /// The address of the leader that owns this ballot. `None` if the round is 0, or if there is no
    /// such leader.
    pub fn owner(&self, ballot: Ballot) -> Option<Id> {
        if ballot.round > 0 { self.leader(ballot.leader) } else { None }
    }

    pub fn owns(&self, id: Id, ballot: Ballot) -> bool {
        self.owner(ballot) == Some(id)
    }

    pub fn leader_at(&self, id: Id) -> Option<LeaderId> {
        self.leader_places().nth(self.leaders.iter().position(|leader| *leader == id)?)
    }

    pub fn acceptor_at(&self, id: Id) -> Option<AcceptorId> {
        self.numbered_acceptors().find(|(_, acceptor)| *acceptor == id).map(|(place, _)| place)
    }

    pub fn numbered_acceptors(&self) -> impl Iterator<Item = (AcceptorId, Id)> + '_ {
        self.acceptor_places.iter().copied().zip(self.acceptors.iter().copied())
    }

    /// Whether this set contains a phase-1 quorum. A candidate needs the promises of a phase-1
    /// quorum before it can propose.
    pub fn phase1(&self, set: AcceptorSet) -> bool {
        self.quorums.phase1(set, self.acceptors.len())
    }

    /// Whether this set contains a phase-2 quorum. The votes of a phase-2 quorum choose a decree.
    pub fn phase2(&self, set: AcceptorSet) -> bool {
        self.quorums.phase2(set, self.acceptors.len())
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use proptest::prelude::*;

    fn set(members: &[u8]) -> AcceptorSet {
        members.iter().map(|a| AcceptorId(*a)).collect()
    }

    #[test]
    fn a_majority_is_more_than_half_and_only_nobody_is_empty() {
        let sizes = [1, 4, 5].map(|acceptors| Quorums::Majority.sizes(acceptors));
        assert_eq!(sizes, [(1, 1), (3, 3), (3, 3)]);
        assert!(set(&[]).is_empty() && !set(&[0]).is_empty());
    }

    /// The explorer shows states in this form.
    #[test]
    fn a_set_is_shown_by_the_names_of_its_acceptors() {
        assert_eq!(format!("{:?}", [set(&[0, 2]), set(&[])]), "[A1 and A3, nobody]");
    }

    #[test]
    fn the_same_acceptor_twice_is_one_acceptor() {
        let twice = set(&[1, 1]);
        assert_eq!(twice.len(), 1);
        assert!(!Quorums::Majority.phase2(twice, 3));
        assert!(Quorums::Majority.phase2(set(&[1, 2]), 3));
    }

    #[test]
    fn a_majority_is_more_than_half() {
        assert!(!Quorums::Majority.phase1(set(&[0, 1]), 4));
        assert!(Quorums::Majority.phase1(set(&[0, 1, 2]), 4));
    }

    #[test]
    fn read_one_write_all_is_a_quorum_system() {
        let rowa = Quorums::Sizes { phase1: 1, phase2: 3 };
        assert_eq!(rowa.check(3), Ok(()));
        assert!(rowa.phase1(set(&[2]), 3) && !rowa.phase2(set(&[0, 1]), 3));
    }

    #[test]
    fn quorums_that_need_not_meet_are_refused_with_the_reason() {
        let error = Quorums::Sizes { phase1: 2, phase2: 2 }.check(4).unwrap_err();
        assert!(error.to_string().contains("need not meet among 4 acceptors"), "{error}");
        let grid = Quorums::Sets { phase1: vec![set(&[0, 1])], phase2: vec![set(&[2, 3])] };
        assert_matches!(grid.check(4), Err(QuorumError::DisjointSets { .. }));
        let empty = Quorums::Sets { phase1: vec![set(&[])], phase2: vec![set(&[0])] };
        assert_matches!(empty.check(1), Err(QuorumError::DisjointSets { .. }));
        let none = Quorums::Sets { phase1: vec![], phase2: vec![set(&[0])] };
        assert_eq!(none.check(1), Err(QuorumError::Missing(1)));
    }

    #[test]
    fn quorums_that_can_never_be_reached_are_refused() {
        let all_of_four = Quorums::Sizes { phase1: 4, phase2: 1 };
        assert_matches!(all_of_four.check(3), Err(QuorumError::Unreachable { .. }));
    }

    proptest! {
        /// Safety depends on the property that every phase-1 quorum shares an acceptor with every
        /// phase-2 quorum, which is tested with sets of up to six acceptors.
        #[test]
        fn quorums_that_pass_the_check_always_meet(
            n in 1usize..=6, phase1 in 0usize..=6, phase2 in 0usize..=6,
            one in 0u64..64, two in 0u64..64,
        ) {
            let (one, two) = (AcceptorSet(one & ((1 << n) - 1)), AcceptorSet(two & ((1 << n) - 1)));
            for quorums in [Quorums::Majority, Quorums::Sizes { phase1, phase2 }] {
                if quorums.check(n).is_ok() && quorums.phase1(one, n) && quorums.phase2(two, n) {
                    prop_assert!(one.meets(two));
                }
            }
        }
    }

    fn ids(range: std::ops::Range<usize>) -> Vec<Id> {
        range.map(Id::from).collect()
    }

    #[test]
    fn members_that_cannot_form_a_safe_cluster_are_refused() {
        let new = |leaders, acceptors| Members::new(leaders, acceptors, Quorums::Majority);
        assert_eq!(new(vec![], ids(0..3)), Err(MembersError::Nobody("leader")));
        assert_eq!(new(ids(0..2), vec![]), Err(MembersError::Nobody("acceptor")));
        assert_eq!(new(ids(0..2), ids(1..4)), Err(MembersError::Twice(Id::from(1))));
        assert_matches!(new(ids(0..2), ids(2..67)), Err(MembersError::TooMany { .. }));
        let split = Quorums::Sizes { phase1: 1, phase2: 2 };
        assert_matches!(
            Members::new(ids(0..1), ids(1..4), split),
            Err(MembersError::Quorums(QuorumError::Disjoint { .. }))
        );
    }

    #[test]
    fn a_ballot_belongs_to_the_leader_that_it_names() {
        let members = Members::new(ids(0..2), ids(2..5), Quorums::Majority).unwrap();
        let ballot = Ballot { round: 3, leader: LeaderId(1) };
        assert!(members.owns(Id::from(1), ballot));
        assert!(!members.owns(Id::from(0), ballot));
        for round in [0, 1] {
            let nobodys = Ballot { round, leader: LeaderId(2) };
            assert_eq!(members.owner(nobodys), None);
        }
        assert_eq!(members.owner(Ballot { round: 0, leader: LeaderId(1) }), None);
        assert!(!members.owns(Id::from(0), Ballot::NONE));
    }
}
