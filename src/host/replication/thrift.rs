//! Sends new proposals and polls to the fastest quorum first, and to the other acceptors a moment later, together.
//!
//! A command needs only a quorum. Each further acceptor would cost a datagram, a thread that wakes, and a sync for each
//! block. What waits is sent as soon as an answer of that quorum is late, so a slow or dead acceptor of another
//! member costs a few milliseconds, once. To the actors, this is a network that delays messages, and loses polls that a
//! later one replaces.

use std::time::{Duration, Instant};

use stateright::actor::Id;

use super::joining::{WaitingBatches, join};
use crate::env::buggify::{Buggify, Limit, Site};
use crate::env::earlier;
use crate::membership::MemberRole;
use crate::paxos::{Ballot, Instance, Invariants, Message, holds};
use crate::wire::me::Me;

/// The longest time for which a message waits, and the most bytes that wait for one acceptor.
const LONGEST: Duration = Duration::from_millis(5);
const MAX_BYTES: Limit = Limit::new(64 << 10, Site::EarlyProposals, 256);

/// An answer is late after twice its usual time, but not before this one. A thread wakes that often to look.
const LEAST_LATE: Duration = Duration::from_millis(3);

/// How far messages reach: the end of the instances of a proposal or a vote, or the number of a poll.
#[derive(Clone, Copy, Debug)]
pub enum Reach {
    Votes(Ballot, Instance),
    Poll(Ballot, u64),
}

#[derive(Debug, Default)]
pub struct Thrift {
    /// The messages of all other epochs go at once.
    epoch: u32,
    quorum: usize,
    /// The acceptors of the fastest quorum come first.
    acceptors: Vec<Acceptor>,
    /// The time since which the oldest message has waited.
    since: Option<Instant>,
    /// True if all must be sent in this commit.
    is_due: bool,
    buggify: Buggify,
}

#[derive(Debug)]
struct Acceptor {
    id: Id,
    /// The acceptor of the primary's own member gets all at once, because that costs no datagram.
    is_own: bool,
    /// How far the messages so far reach, whether they are sent or wait.
    proposed: (Ballot, Instance),
    polled: (Ballot, u64),
    waiting: WaitingBatches,
    has_poll: bool,
    /// The smoothed time of its answers.
    usual: Duration,
    timed: Option<Timed>,
}

/// The one message whose answer is being timed. The answer to any later message counts too.
#[derive(Debug)]
struct Timed {
    at: Instant,
    votes: (Ballot, Instance),
    poll: (Ballot, u64),
}

impl Acceptor {
    fn new(id: Id, is_own: bool, buggify: Buggify) -> Self {
        Acceptor {
            id,
            is_own,
            proposed: Default::default(),
            polled: Default::default(),
            waiting: WaitingBatches::new(buggify.limit(MAX_BYTES)),
            has_poll: false,
            usual: Duration::ZERO,
            timed: None,
        }
    }

    /// Returns false for all but new proposals and new polls.
    fn advance(&mut self, message: &Message) -> bool {
        match message {
            Message::Accept(batch) if (batch.ballot, batch.first) >= self.proposed => {
                self.proposed = (batch.ballot, batch.end());
            }
            &Message::Confirm { ballot, poll } if poll > 0 && (ballot, poll) > self.polled => {
                self.polled = (ballot, poll);
            }
            _ => return false,
        }
        true
    }

    /// Notes that the last proposal, or the last poll, is sent now.
    fn time(&mut self, is_poll: bool, at: Instant) {
        let ((ballot, end), (polled, poll)) = (self.proposed, self.polled);
        self.timed.get_or_insert(Timed {
            at,
            votes: (ballot, end.plus(is_poll.into())),
            poll: (polled, poll.saturating_add((!is_poll).into())),
        });
    }

    fn late_at(&self) -> Option<Instant> {
        Some(self.timed.as_ref()?.at + (2 * self.usual).max(LEAST_LATE))
    }

    /// The time that its next answer will probably take.
    fn expected(&self, now: Instant) -> Duration {
        let late = self.timed.as_ref().filter(|_| self.late_at() <= Some(now));
        late.map_or(self.usual, |timed| now.saturating_duration_since(timed.at))
    }
}

impl Thrift {
    pub fn new(me: &Me, buggify: Buggify) -> Self {
        let membership = me.membership();
        let own = membership.active().find(|it| it.party == me.party()).map(|it| &it.member);
        let acceptor = |role: &MemberRole| {
            let is_own = Some(&role.member) == own;
            Some(Acceptor::new(role.party.id()?, is_own, buggify))
        };
        let mut acceptors: Vec<Acceptor> = membership.acceptors().filter_map(acceptor).collect();
        acceptors.sort_by_key(|it| !it.is_own);
        let (epoch, quorum) = (membership.epoch.number, membership.sizes().1);
        Thrift { epoch, quorum, acceptors, buggify, ..Thrift::default() }
    }

    /// Checks the state after a turn that `began` at this time.
    pub fn invariants(&self, is_primary: bool, began: Instant) -> Invariants {
        let mut any_waits = false;
        for (rank, acceptor) in self.acceptors.iter().enumerate() {
            acceptor.waiting.invariants("too many proposed bytes wait for an acceptor")?;
            let waits = acceptor.has_poll || !acceptor.waiting.is_empty();
            let may_wait = is_primary && rank >= self.quorum && !acceptor.is_own;
            holds(may_wait || !waits, "a message waits that must go at once")?;
            any_waits |= waits;
        }
        holds(any_waits == self.since.is_some(), "a message waits without a deadline")?;
        holds(self.since.is_none_or(|since| began < since + LONGEST), "a message waits too long")
    }

    /// Returns true if this message waits, and [`due`](Self::due) returns it later.
    #[inline]
    pub fn holds(&mut self, to: Id, message: &Message, now: Instant) -> bool {
        let Some((rank, acceptor)) = self.acceptors.iter_mut().enumerate().find(|it| it.1.id == to)
        else {
            return false;
        };
        let (epoch, message) = message.parts();
        // No message overtakes another.
        if epoch != self.epoch || !acceptor.advance(message) {
            self.is_due = true;
            return false;
        }
        if rank < self.quorum || acceptor.is_own || self.is_due {
            acceptor.time(matches!(message, Message::Confirm { .. }), now);
            return false;
        }
        if let Message::Accept(batch) = message {
            acceptor.waiting.push_overfilling(batch.clone());
        } else {
            acceptor.has_poll = true;
        }
        self.is_due = acceptor.waiting.is_overfull();
        self.since.get_or_insert(now);
        true
    }

    /// Notes an answer of an acceptor.
    pub fn hear(&mut self, from: Id, epoch: u32, reach: Reach, now: Instant) {
        let answers = |timed: &mut Timed| match reach {
            Reach::Votes(ballot, end) => (ballot, end) >= timed.votes,
            Reach::Poll(ballot, poll) => (ballot, poll) >= timed.poll,
        };
        if let Some(acceptor) =
            self.acceptors.iter_mut().find(|it| it.id == from && epoch == self.epoch)
            && let Some(timed) = acceptor.timed.take_if(answers)
        {
            let took = now.saturating_duration_since(timed.at);
            let (usual, took) = (acceptor.usual.as_nanos() as u64, took.as_nanos() as u64);
            acceptor.usual = Duration::from_nanos(usual - usual / 4 + took / 4);
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        let latest = self.since? + LONGEST;
        self.acceptors.iter().take(self.quorum).map(Acceptor::late_at).fold(Some(latest), earlier)
    }

    /// Puts all that has waited before these messages if it is due, and then chooses the quorum anew. Nothing waits at
    /// a leader that is not primary.
    pub fn due(&mut self, is_primary: bool, now: Instant, messages: &mut Vec<(Id, Message)>) {
        let is_late = self.deadline().is_some_and(|at| at <= now);
        if !std::mem::take(&mut self.is_due) && !is_late && (is_primary || self.since.is_none()) {
            return;
        }
        let mut due = Vec::new();
        for acceptor in &mut self.acceptors {
            let (id, (ballot, poll)) = (acceptor.id, acceptor.polled);
            let (has_batches, has_poll) = (!acceptor.waiting.is_empty(), acceptor.has_poll);
            let confirm = has_poll.then_some(Message::Confirm { ballot, poll });
            let all =
                join(acceptor.waiting.drain(), self.buggify).map(Message::Accept).chain(confirm);
            due.extend(all.map(|message| (id, message.in_epoch(self.epoch))));
            acceptor.has_poll = false;
            if !is_primary {
                acceptor.timed = None;
            } else if has_batches || has_poll {
                acceptor.time(!has_batches, now);
            }
        }
        messages.splice(..0, due);
        self.since = None;
        self.choose(now);
    }

    /// An acceptor takes the place of another only if it is faster by a quarter, so that equal ones do not take turns.
    fn choose(&mut self, now: Instant) {
        let chosen: Vec<Id> = self.acceptors.iter().take(self.quorum).map(|it| it.id).collect();
        self.acceptors
            .sort_by_key(|it| it.expected(now) * if chosen.contains(&it.id) { 3 } else { 4 });
    }
}

#[cfg(all(test, feature = "full"))]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::membership::party::Party;
    use crate::paxos::Batch;
    use crate::paxos::{AcceptorId, Command, Decree, LeaderId};
    use crate::tests::common::identity_of;

    const BALLOT: Ballot = Ballot { round: 1, leader: LeaderId(1) };

    fn id(acceptor: usize) -> Id {
        Party::Acceptor(AcceptorId(acceptor as u8)).id().unwrap()
    }

    fn accept(instances: std::ops::Range<u64>, bytes: usize) -> Message {
        let command =
            Command { id: Default::default(), acknowledged: 0, payload: vec![7; bytes].into() };
        let (first, decrees) =
            (Instance(instances.start), instances.map(|_| Decree::Command(command.clone())));
        Message::Accept(Batch { ballot: BALLOT, first, decrees: decrees.collect() })
    }

    /// The primary n2 of a cluster of this size.
    struct Primary(Thrift, Instant, usize);

    impl Primary {
        fn new(size: usize) -> Self {
            let names: Vec<String> = (1..=size).map(|n| format!("n{n}")).collect();
            let cluster =
                identity_of(&names.iter().map(|it| (&**it, true, true)).collect::<Vec<_>>());
            let me = Me::new(Party::Leader(LeaderId(1)), Arc::new(cluster));
            Primary(Thrift::new(&me, Buggify::NONE), Instant::now(), size)
        }

        /// What leaves in a commit that has these messages for all acceptors.
        fn commit(&mut self, all: &[Message]) -> Vec<(Id, Message)> {
            let to_all =
                |it: &Message| (0..self.2).map(|to| (id(to), it.clone())).collect::<Vec<_>>();
            let mut messages: Vec<_> = all.iter().flat_map(to_all).collect();
            messages.retain(|(to, message)| !self.0.holds(*to, message, self.1));
            self.0.due(true, self.1, &mut messages);
            messages
        }

        /// Proposes in one instance. Returns the microseconds until two acceptors of three have voted.
        fn put(&mut self, at: u64, micros: [u64; 3]) -> u64 {
            let (mut votes, mut voted) = (Vec::new(), 0);
            let mut sent = self.commit(&[accept(at..at + 1, 0)]);
            for passed in (10..).step_by(10) {
                for (to, message) in sent {
                    let Message::Accept(batch) = message else { unreachable!() };
                    let took = (0..3).find(|it| id(*it) == to).map(|it| micros[it]).unwrap();
                    votes.push((
                        passed - 10 + took,
                        to,
                        Reach::Votes(BALLOT, batch.end()),
                        batch.end().0 > at,
                    ));
                }
                self.1 += Duration::from_micros(10);
                for (_, from, reach, counts) in votes.extract_if(.., |it| it.0 <= passed) {
                    self.0.hear(from, 0, reach, self.1);
                    voted += u8::from(counts);
                }
                if voted >= 2 {
                    return passed;
                }
                sent = self.commit(&[]);
            }
            unreachable!()
        }
    }

    #[test]
    fn a_quorum_with_the_own_acceptor_is_asked_at_once() {
        for (size, quorum) in [(2, 2), (3, 2), (4, 3), (9, 5)] {
            let sent = Primary::new(size).commit(&[accept(0..1, 0)]);
            assert!(sent.len() == quorum && sent.iter().any(|(to, _)| *to == id(1)), "{sent:?}");
        }
    }

    #[test]
    fn the_others_get_the_proposals_joined_and_the_last_poll_before_any_other_message() {
        let poll = |poll| Message::Confirm { ballot: BALLOT, poll };
        let heartbeat = Message::Heartbeat { ballot: BALLOT, chosen: Instance(2) };
        for other in [heartbeat, accept(1..2, 0), poll(2), accept(3..4, 0).in_epoch(1)] {
            let mut primary = Primary::new(3);
            let new = [accept(0..1, 0), poll(1), accept(1..2, 0), poll(2)];
            assert!(primary.commit(&new).iter().all(|(to, _)| *to != id(2)));
            let sent = primary.commit(&[other.clone(), accept(2..3, 0)]);
            let third = sent.into_iter().filter(|(to, _)| *to == id(2)).map(|it| it.1);
            assert!(third.eq([accept(0..2, 0), poll(2), other, accept(2..3, 0)]));
            assert_eq!(primary.0.deadline(), None);
        }
    }

    #[test]
    fn what_waits_is_bounded_in_time_and_in_bytes_and_leaves_with_the_office() {
        let waiting = || {
            let mut primary = Primary::new(3);
            primary.commit(&[accept(0..1, MAX_BYTES.usual / 2)]);
            (0..2).for_each(|from| {
                primary.0.hear(id(from), 0, Reach::Votes(BALLOT, Instance(1)), primary.1)
            });
            primary
        };
        let (mut primary, waited) = (waiting(), (id(2), accept(0..1, MAX_BYTES.usual / 2)));
        assert_eq!(primary.0.deadline(), Some(primary.1 + LONGEST));
        primary.1 += LONGEST - Duration::from_nanos(1);
        assert_eq!(primary.commit(&[]), []);
        primary.1 += Duration::from_nanos(1);
        assert_eq!(primary.commit(&[]), std::slice::from_ref(&waited));
        assert!(waiting().commit(&[accept(1..2, MAX_BYTES.usual / 2)]).contains(&waited));
        let mut messages = Vec::new();
        waiting().0.due(false, primary.1, &mut messages);
        assert_eq!(messages, [waited]);
    }

    #[test]
    fn an_acceptor_that_dies_or_slows_down_delays_one_put() {
        for micros in [[u64::MAX / 2, 50, 100], [20_000, 50, 100], [100, 20_000, 100]] {
            let mut primary = Primary::new(3);
            assert!((0..10).all(|at| primary.put(at, [100, 50, 100]) == 100));
            let times: Vec<u64> = (10..200).map(|at| primary.put(at, micros)).collect();
            assert!(times[0] <= 3_100 && times[1..].iter().all(|it| *it == 100), "{times:?}");
        }
    }
}
