//! A hash chain over a leader's history. Leaders' histories can be compared by their digests, without sending the
//! histories.
//!
//! Two histories of the same length have equal digests exactly if the histories are equal. At regular intervals, the
//! chain stores a digest, called a mark. Marks make it cheap to compute the digest of all decrees before any instance.

use std::fmt;

use serde::{Deserialize, Serialize};
use synod_paxos::learner::Learner;
use synod_paxos::{ClientId, CommandRef, Decree, DecreeRef, Instance, Invariants, holds};

/// The first 128 bits of the BLAKE3 hash of a history.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HistoryDigest(pub [u8; 16]);

impl HistoryDigest {
    fn of(bytes: &[u8]) -> Self {
        let mut digest = [0; 16];
        digest.iter_mut().zip(blake3::hash(bytes).as_bytes()).for_each(|(to, from)| *to = *from);
        HistoryDigest(digest)
    }
}

impl fmt::Display for HistoryDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl fmt::Debug for HistoryDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The chain sets a mark after this many bytes of decrees, or after this many instances.
const BYTES: usize = 64 * 1024;
const INSTANCES: u64 = 1024;

/// The hash chain of a growing history.
///
/// The chain hashes decrees only when a mark is due, and then hashes all decrees since the last mark at once. Hashing
/// many decrees at once is several times as fast as hashing each decree separately.
///
/// Invariant: the positions of the marks depend only on the history, so equal histories have equal digests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chain {
    /// The marks in order, except the marks in the trimmed part of the history.
    marks: Vec<Mark>,
    /// The total size of the decrees since the last mark, in bytes.
    size: usize,
    /// The input of the next hash: the digest of the last mark, followed by all decrees since that mark.
    #[serde(with = "serde_bytes")]
    since: Vec<u8>,
    /// The first instance that the chain does not cover yet.
    end: u64,
}

/// A mark: the digest of all decrees before an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Mark {
    at: u64,
    /// The digest; `None` before the first decree.
    digest: Option<HistoryDigest>,
}

/// Writes the bytes that identify a decree.
fn write(decree: DecreeRef<'_>, bytes: &mut Vec<u8>) {
    let Some(CommandRef { id, payload, .. }) = decree else { return bytes.push(0) };
    let ClientId { lease_start, number } = id.client;
    let words = [
        (number as u64).to_le_bytes(),
        ((number >> 64) as u64).to_le_bytes(),
        lease_start.0.to_le_bytes(),
        id.sequence.to_le_bytes(),
        (payload.len() as u64).to_le_bytes(),
    ];
    bytes.push(1);
    bytes.extend_from_slice(words.as_flattened());
    bytes.extend_from_slice(payload);
}

impl Chain {
    /// The chain of a history that begins at this instance.
    pub fn after(begin: Instance) -> Self {
        let marks = (begin.0 > 0).then_some(Mark { at: begin.0, digest: None });
        Chain { marks: marks.into_iter().collect(), end: begin.0, ..Chain::default() }
    }

    fn last_mark(&self) -> Mark {
        self.marks.last().copied().unwrap_or_default()
    }

    fn is_mark_due(&self) -> bool {
        self.size >= BYTES || self.end.saturating_sub(self.last_mark().at) >= INSTANCES
    }

    fn add(&mut self, decree: DecreeRef<'_>) {
        self.size += Decree::size_of(decree);
        write(decree, &mut self.since);
        self.end += 1;
        if self.is_mark_due() {
            let digest = self.digest();
            self.marks.push(Mark { at: self.end, digest: Some(digest) });
            self.since.clear();
            self.since.extend(digest.0);
            self.size = 0;
        }
    }

    /// Adds the decrees of a history to the chain, up to an instance. A backlog is not history yet: the decrees after a
    /// Close in it are void.
    pub fn follow(&mut self, history: &Learner, until: Instance) {
        let until = until.min(history.first_unchosen());
        for (first, decrees) in history.blocks(Instance(self.end)..until) {
            if first.0 != self.end {
                break;
            }
            decrees.iter().for_each(|decree| self.add(decree));
        }
        // The marks in the trimmed part of the history are no longer needed, because nobody can ask for a digest there.
        if self.marks.first().is_some_and(|first| first.at < history.trimmed().0) {
            let old = self.marks.partition_point(|mark| mark.at < history.trimmed().0);
            self.marks.drain(..old.min(self.marks.len() - 1));
        }
    }

    /// A copy of the chain with only the last mark. The last mark is enough to continue the chain.
    pub fn end(&self) -> Chain {
        Chain { marks: self.marks.last().copied().into_iter().collect(), ..self.clone() }
    }

    /// The [`end`](Self::end) that the chain would have after following this history up to an instance.
    pub fn ahead(&self, history: &Learner, until: Instance) -> Chain {
        let mut ahead = self.end();
        ahead.follow(history, until);
        ahead.end()
    }

    /// Checks that the chain covers a history up to the instance `end`, and that its marks are at the right positions.
    pub fn invariants(&self, end: Instance) -> Invariants {
        holds(self.end == end.0, "the digests do not cover the history that is known")?;
        let in_order = self.marks.is_sorted_by(|one, next| one.at < next.at);
        let is_due = self.is_mark_due() || !in_order || self.last_mark().at > self.end;
        holds(!is_due, "a mark is not where it is due")
    }

    /// The digest of all decrees before this instance. Returns `None` if the history does not reach this instance, or
    /// if this instance was trimmed.
    pub fn at(&self, instance: Instance, history: &Learner) -> Option<HistoryDigest> {
        if instance.0 == self.end {
            return Some(self.digest());
        }
        // Within a turn, the history may be ahead of the chain, and marks may be due in between.
        if instance.0 > self.end {
            let ahead = self.ahead(history, instance);
            return (ahead.end == instance.0).then(|| ahead.digest());
        }
        let after = self.marks.partition_point(|mark| mark.at <= instance.0);
        let mark = after.checked_sub(1).and_then(|last| self.marks.get(last));
        let mark = mark.copied().unwrap_or_default();
        let mut since = mark.digest.map_or(Vec::new(), |digest| digest.0.to_vec());
        for instance in (mark.at..instance.0).map(Instance) {
            write(history.get(instance)?, &mut since);
        }
        Some(HistoryDigest::of(&since))
    }

    /// The digest of all decrees that the chain covers.
    pub fn digest(&self) -> HistoryDigest {
        HistoryDigest::of(&self.since)
    }

    #[cfg(feature = "operator")]
    pub fn of(history: &Learner) -> HistoryDigest {
        let mut chain = Chain::default();
        chain.follow(history, history.first_unchosen());
        chain.digest()
    }
}

#[cfg(test)]
mod tests {
    use synod_paxos::{ClientId, Command, RequestId};

    use super::*;

    /// A learner that knows these decrees, starting at the first instance.
    fn knows(history: &[Decree]) -> Learner {
        let mut learner = Learner::default();
        (0..).zip(history).for_each(|(at, decree)| {
            learner.learn(Instance(at), &[decree.clone()].into_iter().collect())
        });
        learner
    }

    fn follow(chain: &mut Chain, history: &Learner) {
        chain.follow(history, history.first_unchosen());
    }

    fn decree(number: u64) -> Decree {
        let id = RequestId { client: ClientId::original(1), sequence: number };
        let payload = vec![7; (number % 97 * 50) as usize].into();
        if number.is_multiple_of(11) {
            return Decree::Noop;
        }
        Decree::Command(Command { id, acknowledged: 0, payload })
    }

    /// Two chains agree at every instance, even if their decrees were added in different steps.
    #[test]
    fn equal_histories_have_equal_digests_at_every_instance() {
        let history: Vec<Decree> = (0..5000).map(decree).collect();
        let (whole, part) = (knows(&history), knows(&history[..3000]));
        let (mut slow, mut fast) = (Chain::default(), Chain::default());
        follow(&mut fast, &whole);
        for known in (0..=3000).step_by(7).chain([3000]) {
            slow.follow(&part, Instance(known));
        }
        assert!(fast.marks.len() > 100, "{}", fast.marks.len());
        let mut one_by_one = Chain::default();
        for at in (0..=3000).chain([3001, 4999, 5000]) {
            one_by_one.follow(&whole, Instance(at));
            let same = slow.at(Instance(at), &part);
            assert_eq!(same.is_some(), at <= 3000, "{at}");
            let digest = fast.at(Instance(at), &whole).unwrap();
            assert!(same.is_none_or(|same| same == digest), "{at}");
            assert_eq!(one_by_one.digest(), digest, "{at}");
        }
        assert_eq!(fast.at(Instance(5000), &whole), Some(Chain::of(&whole)));
        assert_eq!(slow.at(Instance(5000), &whole), Some(Chain::of(&whole)), "it is behind");
        assert_eq!(fast.at(Instance(5001), &whole), None);
        assert_eq!(fast.at(Instance(u64::MAX), &whole), None);
    }

    #[test]
    fn a_chain_continues_from_its_end_after_trimming() {
        let history: Vec<Decree> = (0..5000).map(decree).collect();
        let whole = knows(&history);
        let mut chain = Chain::default();
        chain.follow(&whole, Instance(2222));
        let mut later = chain.end();
        assert_eq!(later.marks.len(), 1);
        let mut trimmed = Learner::after(Instance(2222));
        (2222..5000)
            .for_each(|at| trimmed.learn(Instance(at), &[decree(at)].into_iter().collect()));
        follow(&mut later, &trimmed);
        follow(&mut chain, &whole);
        assert_eq!(later.invariants(Instance(5000)), Ok(()));
        assert!(later.marks.len() < chain.marks.len());
        for at in [0, 2000, 2221, 2222, 2223, 3000, 4999, 5000] {
            let digest = later.at(Instance(at), &trimmed);
            assert!(digest.is_none_or(|it| Some(it) == chain.at(Instance(at), &whole)), "{at}");
            // Every chain knows the digest of the empty history.
            assert_eq!(digest.is_some(), at == 0 || at >= 3000, "{at}");
        }
    }

    #[test]
    fn a_backlog_has_no_digest() {
        let mut history = knows(&(0..10).map(decree).collect::<Vec<_>>());
        history.defer(Instance(4));
        let has_digest = |at| Chain::default().at(Instance(at), &history).is_some();
        assert_eq!([4, 5, 10].map(has_digest), [true, false, false]);
    }

    #[test]
    fn a_broken_chain_is_found() {
        let history = knows(&(0..1500).map(decree).collect::<Vec<_>>());
        let mut chain = Chain::default();
        follow(&mut chain, &history);
        assert_eq!(chain.invariants(Instance(1500)), Ok(()));
        assert!(chain.invariants(Instance(1501)).unwrap_err().contains("do not cover"));
        let (mut late, mut mixed) = (chain.clone(), chain);
        late.marks.clear();
        mixed.marks.swap(0, 1);
        for broken in [late, mixed] {
            assert!(broken.invariants(Instance(1500)).unwrap_err().contains("where it is due"));
        }
    }

    #[test]
    fn one_different_decree_changes_all_later_digests() {
        let history: Vec<Decree> = (0..3000).map(decree).collect();
        let mut other = history.clone();
        other[1500] = Decree::Noop;
        let (history, other) = (knows(&history), knows(&other));
        let (mut one, mut two) = (Chain::default(), Chain::default());
        follow(&mut one, &history);
        follow(&mut two, &other);
        for at in [0, 1, 1499, 1500, 1501, 1502, 2000, 2999, 3000] {
            let (one, two) = (one.at(Instance(at), &history), two.at(Instance(at), &other));
            assert_eq!(one == two, at <= 1500, "{at}");
        }
    }
}
