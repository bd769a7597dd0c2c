//! Epochs: parts of the log that one set of members decides.
//!
//! The founders of a cluster decide epoch 0. A **Close** is a command that lists the members of the
//! next epoch. Once a leader has applied it, that epoch decides all later instances. Whatever the
//! old epoch chooses above its Close is **void**, and is never applied.
//!
//! Each epoch is a Paxos of its own, with its own promises, votes and quorums. So the members of two
//! epochs need not overlap. [`succession`](super::succession) moves the roles from epoch to epoch.
//!
//! ```text
//! Close   = number of the next epoch, leaders, acceptors, quorums, details for the runtime, learners
//! seats   = their count, and for each: place, actor id, low and high half of the disk's id
//! quorums = 0 (majorities) | 1, two sizes | 2, two lists of sets, each after its length
//! learners = nothing | their places, their count, "learners"
//! ```
//!
//! All numbers are little-endian and have 64 bits. Leaders must agree on which commands close an
//! epoch, so this format never changes. Stored commands may have any details, so a Close never
//! fails for its learners.

pub mod actor_id;

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use stateright::actor::Id;

use self::actor_id::{id_of, number_of};
use super::message::{Instance, LeaderId};
use super::quorum::{AcceptorId, AcceptorSet, MAX_ACCEPTORS, Members, Quorums};

/// Distinguishes the disks that a role has had. A role that joins a cluster draws it at random.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct DiskId(pub u128);

impl DiskId {
    /// The disk with which a founder has begun.
    pub const FOUNDER: DiskId = DiskId(0);
}

/// One role in an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Participant {
    /// The [`LeaderId`] or [`AcceptorId`]. A role keeps it for as long as it is a member.
    pub place: u16,
    pub id: Id,
    /// The only disk that may act in this place.
    pub disk: DiskId,
}

/// The contents of a Close: who decides the next epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Roster {
    pub number: u32,
    /// In order of places, like the acceptors.
    pub leaders: Vec<Participant>,
    pub acceptors: Vec<Participant>,
    pub quorums: Quorums,
    /// The leaders that only follow.
    pub learners: Vec<LeaderId>,
    /// Names and addresses, which the protocol does not read.
    pub details: Vec<u8>,
}

impl Roster {
    /// Returns `None` unless these roles can form a safe cluster.
    pub fn members(&self) -> Option<Members> {
        let ids = |seats: &[Participant]| seats.iter().map(|seat| seat.id).collect();
        let are_below = |seats: &[Participant], end: u16| {
            seats.iter().map(|seat| seat.place).chain([end]).is_sorted_by(|one, next| one < next)
        };
        let Roster { leaders, acceptors, quorums, .. } = self;
        if !are_below(leaders, LeaderId::NOBODY.0) || !are_below(acceptors, MAX_ACCEPTORS as u16) {
            return None;
        }
        let members = Members::new(ids(leaders), ids(acceptors), quorums.clone()).ok()?;
        Some(members.with_learners(self.learners.clone()).at(
            leaders.iter().map(|seat| LeaderId(seat.place)).collect(),
            acceptors.iter().map(|seat| AcceptorId(seat.place as u8)).collect(),
        ))
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut words = vec![u64::from(self.number)];
        for seats in [&self.leaders, &self.acceptors] {
            words.push(seats.len() as u64);
            words.extend(seats.iter().flat_map(|Participant { place, id, disk }| {
                [u64::from(*place), number_of(*id), disk.0 as u64, (disk.0 >> 64) as u64]
            }));
        }
        match &self.quorums {
            Quorums::Majority => words.push(0),
            Quorums::Sizes { phase1, phase2 } => words.extend([1, *phase1 as u64, *phase2 as u64]),
            Quorums::Sets { phase1, phase2 } => {
                words.push(2);
                for sets in [phase1, phase2] {
                    words.push(sets.len() as u64);
                    words.extend(sets.iter().map(|set| set.0));
                }
            }
        }
        let mut bytes: Vec<u8> = words.into_iter().flat_map(u64::to_le_bytes).collect();
        bytes.extend(&self.details);
        if !self.learners.is_empty() {
            let words =
                self.learners.iter().map(|it| it.0.into()).chain([self.learners.len() as u64]);
            bytes.extend(words.flat_map(u64::to_le_bytes).chain(*LEARNERS));
        }
        bytes
    }

    /// Returns `None` unless the bytes describe a safe cluster.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let from = &mut Words(bytes);
        let seat = |from: &mut Words<'_>| {
            let place = from.take()?;
            let id = id_of(from.take()?);
            let disk = DiskId(from.take::<u128>()? | from.take::<u128>()? << 64);
            Some(Participant { place, id, disk })
        };
        let set = |from: &mut Words<'_>| from.take().map(AcceptorSet);
        let number = from.take()?;
        let leaders = from.list(seat)?;
        let acceptors = from.list(seat)?;
        let quorums = match from.take::<u8>()? {
            0 => Quorums::Majority,
            1 => Quorums::Sizes { phase1: from.take()?, phase2: from.take()? },
            2 => Quorums::Sets { phase1: from.list(set)?, phase2: from.list(set)? },
            _ => return None,
        };
        let (details, learners) = split_learners(from.0, &leaders).unwrap_or((from.0, Vec::new()));
        let roster =
            Roster { number, leaders, acceptors, quorums, learners, details: details.to_vec() };
        roster.members().map(|_| roster)
    }
}

const LEARNERS: &[u8; 8] = b"learners";

/// Splits the end of a Close into details and learners; `None` unless it has learners, and some leader is none.
fn split_learners<'a>(end: &'a [u8], leaders: &[Participant]) -> Option<(&'a [u8], Vec<LeaderId>)> {
    let (rest, count) = end.strip_suffix(LEARNERS)?.split_last_chunk::<8>()?;
    let count = usize::from(Words(count).take::<u16>()?);
    let (details, places) = rest.split_at_checked(rest.len().checked_sub(8 * count)?)?;
    let places = places.chunks(8).map(|place| Words(place).take().map(LeaderId));
    let learners: Vec<LeaderId> = places.collect::<Option<_>>()?;
    let is_led = leaders.iter().any(|seat| !learners.contains(&LeaderId(seat.place)));
    (count > 0 && is_led).then_some((details, learners))
}

struct Words<'a>(&'a [u8]);

impl Words<'_> {
    fn take<N: TryFrom<u64>>(&mut self) -> Option<N> {
        let (word, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        u64::from_le_bytes(*word).try_into().ok()
    }

    fn list<T>(&mut self, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..self.take::<u16>()?).map(|_| item(self)).collect()
    }
}

/// An epoch that has begun. The default is epoch 0.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Epoch {
    pub number: u32,
    /// The instance after the Close.
    pub begin: Instance,
    /// The payload of the Close; empty in epoch 0.
    #[serde(with = "crate::encoding::bytes")]
    pub close: Arc<[u8]>,
}

impl Epoch {
    /// The epoch that begins if this Close is applied at this instance; `None` if it is malformed.
    pub fn after(instance: Instance, close: &[u8]) -> Option<Self> {
        let number = Roster::decode(close)?.number;
        Some(Epoch { number, begin: instance.next(), close: close.into() })
    }

    /// `None` in epoch 0, whose members are in each role's [`Setup`](super::Setup).
    pub fn roster(&self) -> Option<Roster> {
        Roster::decode(&self.close).filter(|roster| roster.number == self.number)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "epoch {} from {}", self.number, self.begin)
    }
}

impl fmt::Debug for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn roster(quorums: Quorums) -> Roster {
        let seat =
            |place, id: usize, disk| Participant { place, id: id.into(), disk: DiskId(disk) };
        let (leaders, acceptors) = (vec![seat(2, 5, 0)], vec![seat(0, 6, 7 | 8 << 64)]);
        Roster {
            number: 3,
            leaders,
            acceptors,
            quorums,
            learners: Vec::new(),
            details: b"more".to_vec(),
        }
    }

    #[test]
    fn the_format_of_a_close_never_changes() {
        let one = || vec![AcceptorSet::all(1)];
        for (quorums, words) in [
            (Quorums::Majority, &[0][..]),
            (Quorums::Sizes { phase1: 1, phase2: 1 }, &[1, 1, 1]),
            (Quorums::Sets { phase1: one(), phase2: one() }, &[2, 1, 1, 1, 1]),
        ] {
            let words = [&[3, 1, 2, 5, 0, 0, 1, 0, 6, 7, 8], words].concat();
            let bytes: Vec<u8> =
                words.into_iter().flat_map(u64::to_le_bytes).chain(*b"more").collect();
            assert_eq!(roster(quorums.clone()).encode(), bytes);
            assert_eq!(Roster::decode(&bytes), Some(roster(quorums)));
        }
    }

    #[test]
    fn learners_follow_the_details_and_never_make_a_close_fail() {
        let mut plain = roster(Quorums::Majority);
        plain.leaders.push(Participant { place: 4, id: 9.into(), disk: DiskId(1) });
        let with = |places: &[u16]| Roster {
            learners: places.iter().copied().map(LeaderId).collect(),
            ..plain.clone()
        };
        assert!(with(&[4]).encode().starts_with(&plain.encode()));
        let read = Roster::decode(&with(&[4]).encode()).unwrap();
        assert_eq!((&read, read.members().unwrap().copies()), (&with(&[4]), 1));
        assert_eq!(Roster::decode(&with(&[2, 4]).encode()).unwrap().learners, []);
    }

    #[test]
    fn an_unsafe_roster_closes_nothing() {
        let faults: [fn(&mut Roster); 4] = [
            |it| it.quorums = Quorums::Sizes { phase1: 0, phase2: 1 },
            |it| it.leaders.clear(),
            |it| it.acceptors[0].place = 64,
            |it| it.acceptors.push(Participant { id: 9.into(), ..it.acceptors[0] }),
        ];
        for fault in faults {
            let mut roster = roster(Quorums::Majority);
            fault(&mut roster);
            assert_eq!(Epoch::after(Instance(0), &roster.encode()), None, "{roster:?}");
        }
    }

    proptest! {
        #[test]
        fn changed_bytes_are_refused_or_mean_what_they_say(at: prop::sample::Index, byte: u8) {
            let mut bytes = roster(Quorums::Sizes { phase1: 1, phase2: 1 }).encode();
            *at.get_mut(&mut bytes) = byte;
            prop_assert!(Roster::decode(&bytes).is_none_or(|read| read.encode() == bytes));
        }
    }
}
