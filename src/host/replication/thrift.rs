//! Sends new proposals and leadership checks to the fastest quorum at once, and to the other acceptors a moment later,
//! in bulk.
//!
//! The **primary** (Raft's leader) proposes log entries under its **ballot** (Raft's term), and the **acceptors** store
//! them. A leadership check, called a **poll** in the code, is a `Confirm` message. With it, the primary makes sure
//! that it still leads before it answers reads.
//!
//! A command needs only a quorum. Each further acceptor would cost a datagram, a thread wake-up and an fsync for every
//! batch. If an acceptor of the quorum is late, the delayed messages are sent at once, and the quorum is chosen again.
//! So if an acceptor in another member (server) becomes slow or dies, commands are held up only once, by a few
//! milliseconds.
//!
//! To the protocol, this looks like a network that delays messages, and that loses a leadership check if a later check
//! replaces it.

use std::time::{Duration, Instant};

use stateright::actor::Id;
use synod_paxos::{Ballot, Instance, Invariants, Message, holds};

use super::joining::{WaitingBatches, join};
use crate::env::buggify::{Buggify, Limit, Site};
use crate::env::earlier;
use crate::wire::me::Me;

/// The longest time by which a message to an acceptor outside the fastest quorum is delayed.
const MAX_DELAY: Duration = Duration::from_millis(5);

/// The maximum size of the proposals that are delayed for one acceptor, in bytes.
const MAX_BYTES: Limit = Limit::new(64 << 10, Site::EarlyProposals, 256);

/// An acceptor's answer counts as late after twice the acceptor's usual response time, but never before this minimum. A
/// lower minimum would wake a thread more often to check for late answers.
const MIN_ANSWER_TIMEOUT: Duration = Duration::from_millis(3);

/// What an acceptor has answered.
#[derive(Clone, Copy, Debug)]
pub enum Answered {
    /// The acceptor has stored a batch of log entries under this ballot. The batch ends before this log position.
    Votes(Ballot, Instance),
    /// The acceptor has confirmed that this ballot still leads, in answer to the leadership check with this number.
    Poll(Ballot, u64),
}

/// Ranks the acceptors by response time, and delays the primary's messages to the acceptors that are not needed for a
/// quorum.
#[derive(Debug, Default)]
pub struct Thrift {
    /// The current epoch (membership version). Messages of any other epoch are never delayed.
    epoch: u32,
    /// The number of acceptors that must store a log entry before it is committed.
    quorum: usize,
    /// All acceptors. The first `quorum` of them are the fastest quorum.
    acceptors: Vec<Acceptor>,
    /// When the oldest delayed message was queued; `None` if no message is delayed.
    delayed_since: Option<Instant>,
    /// True if the next call of `flush_if_due` must send all delayed messages.
    must_flush: bool,
    buggify: Buggify,
}

/// The delayed messages and the response time of one acceptor.
#[derive(Debug)]
struct Acceptor {
    id: Id,
    /// True if this acceptor runs in the primary's own member. Messages to it are never delayed,
    /// because they cost no datagram.
    is_own: bool,
    /// The ballot and the end position of the newest proposal to this acceptor, whether sent or delayed.
    proposed: (Ballot, Instance),
    /// The ballot and the number of the newest leadership check for this acceptor, whether sent or delayed.
    polled: (Ballot, u64),
    delayed_batches: WaitingBatches,
    has_delayed_poll: bool,
    /// The moving average of this acceptor's response times.
    response_time: Duration,
    measurement: Option<Measurement>,
}

/// A running measurement of an acceptor's response time. It ends when the acceptor answers the
/// measured message, or any message that was sent later.
#[derive(Debug)]
struct Measurement {
    sent_at: Instant,
    /// An acknowledgement of log entries ends the measurement if its ballot and end position are at least this pair.
    votes: (Ballot, Instance),
    /// An answer to a leadership check ends the measurement if its ballot and number are at least this pair.
    poll: (Ballot, u64),
}

impl Measurement {
    fn is_ended_by(&self, answered: Answered) -> bool {
        match answered {
            Answered::Votes(ballot, end) => (ballot, end) >= self.votes,
            Answered::Poll(ballot, poll) => (ballot, poll) >= self.poll,
        }
    }
}

impl Acceptor {
    fn new(id: Id, is_own: bool, buggify: Buggify) -> Self {
        Acceptor {
            id,
            is_own,
            proposed: Default::default(),
            polled: Default::default(),
            delayed_batches: WaitingBatches::new(buggify.limit(MAX_BYTES)),
            has_delayed_poll: false,
            response_time: Duration::ZERO,
            measurement: None,
        }
    }

    /// Records `message` and returns true if it is a new proposal or a new leadership check (`Confirm`). Returns false
    /// for resends, for pre-votes (a `Confirm` with the number 0), and for all other kinds of message.
    fn record_if_new(&mut self, message: &Message) -> bool {
        match message {
            Message::Accept(batch) if (batch.ballot, batch.first) >= self.proposed => {
                self.proposed = (batch.ballot, batch.end());
                true
            }
            &Message::Confirm { ballot, poll } if poll > 0 && (ballot, poll) > self.polled => {
                self.polled = (ballot, poll);
                true
            }
            _ => false,
        }
    }

    /// Starts to time this acceptor's answer to the newest leadership check if `is_poll` is true, or else to the newest
    /// proposal. Does nothing if an answer is already being timed.
    fn start_measurement(&mut self, is_poll: bool, now: Instant) {
        if self.measurement.is_some() {
            return;
        }
        let mut measurement = Measurement { sent_at: now, votes: self.proposed, poll: self.polled };
        // When timing a leadership check, ignore answers to earlier proposals. When timing a proposal, ignore answers
        // to earlier checks. Such an answer would end the measurement too soon, and the acceptor would seem faster than
        // it is.
        if is_poll {
            measurement.votes.1 = measurement.votes.1.plus(1);
        } else {
            measurement.poll.1 = measurement.poll.1.saturating_add(1);
        }
        self.measurement = Some(measurement);
    }

    /// Returns when the awaited answer of this acceptor becomes late; `None` if none is awaited.
    fn late_at(&self) -> Option<Instant> {
        let measurement = self.measurement.as_ref()?;
        Some(measurement.sent_at + (2 * self.response_time).max(MIN_ANSWER_TIMEOUT))
    }

    /// Estimates this acceptor's next response time. Normally the estimate is its average response time. If an answer
    /// is overdue, the estimate is how long that answer has been awaited.
    fn expected_response_time(&self, now: Instant) -> Duration {
        match &self.measurement {
            Some(measurement) if self.late_at() <= Some(now) => {
                now.saturating_duration_since(measurement.sent_at)
            }
            _ => self.response_time,
        }
    }
}

impl Thrift {
    pub fn new(me: &Me, buggify: Buggify) -> Self {
        let membership = me.membership();
        let own_role = membership.active().find(|role| role.party == me.party());
        let mut acceptors = Vec::new();
        for role in membership.acceptors() {
            if let Some(id) = role.party.id() {
                let is_own = own_role.is_some_and(|own| own.member == role.member);
                acceptors.push(Acceptor::new(id, is_own, buggify));
            }
        }
        acceptors.sort_by_key(|acceptor| !acceptor.is_own);
        let epoch = membership.epoch.number;
        let (_, quorum) = membership.sizes();
        Thrift { epoch, quorum, acceptors, buggify, ..Thrift::default() }
    }

    /// Checks that only a primary delays messages, and only to acceptors outside the fastest quorum. Also checks that
    /// no delayed message was already overdue at `began`, when the event loop's last iteration started.
    pub fn invariants(&self, is_primary: bool, began: Instant) -> Invariants {
        let mut any_waits = false;
        for (rank, acceptor) in self.acceptors.iter().enumerate() {
            acceptor.delayed_batches.invariants("too many proposed bytes wait for an acceptor")?;
            let waits = acceptor.has_delayed_poll || !acceptor.delayed_batches.is_empty();
            let may_wait = is_primary && rank >= self.quorum && !acceptor.is_own;
            holds(may_wait || !waits, "a message waits that must go at once")?;
            any_waits |= waits;
        }
        holds(any_waits == self.delayed_since.is_some(), "a message waits without a deadline")?;
        let is_in_time = self.delayed_since.is_none_or(|since| began < since + MAX_DELAY);
        holds(is_in_time, "a message waits too long")
    }

    /// Delays an outgoing message if it is a new proposal or leadership check for an acceptor outside the fastest
    /// quorum. Returns true if the message was delayed. The caller must then not send it:
    /// [`flush_if_due`](Self::flush_if_due) does so later.
    #[inline]
    pub fn try_delay(&mut self, to: Id, message: &Message, now: Instant) -> bool {
        let mut ranked = self.acceptors.iter_mut().enumerate();
        let Some((rank, acceptor)) = ranked.find(|(_, acceptor)| acceptor.id == to) else {
            return false;
        };
        let (epoch, message) = message.parts();
        if epoch != self.epoch || !acceptor.record_if_new(message) {
            // This message is sent at once. Flush the delayed messages first, or it would overtake them.
            self.must_flush = true;
            return false;
        }
        if rank < self.quorum || acceptor.is_own || self.must_flush {
            let is_poll = matches!(message, Message::Confirm { .. });
            acceptor.start_measurement(is_poll, now);
            return false;
        }
        if let Message::Accept(batch) = message {
            acceptor.delayed_batches.push_overfilling(batch.clone());
        } else {
            acceptor.has_delayed_poll = true;
        }
        self.must_flush = acceptor.delayed_batches.is_overfull();
        self.delayed_since.get_or_insert(now);
        true
    }

    /// Updates the average response time of the acceptor `from`, if this answer is the one that was
    /// being timed.
    pub fn on_answer(&mut self, from: Id, epoch: u32, answered: Answered, now: Instant) {
        if epoch == self.epoch
            && let Some(acceptor) = self.acceptors.iter_mut().find(|it| it.id == from)
            && let Some(measurement) = acceptor.measurement.take_if(|it| it.is_ended_by(answered))
        {
            let took = now.saturating_duration_since(measurement.sent_at).as_nanos() as u64;
            let average = acceptor.response_time.as_nanos() as u64;
            acceptor.response_time = Duration::from_nanos(average - average / 4 + took / 4);
        }
    }

    /// Returns when the delayed messages must be sent: after [`MAX_DELAY`], or as soon as an acceptor of the fastest
    /// quorum is late with its answer. Returns `None` if no message is delayed.
    pub fn deadline(&self) -> Option<Instant> {
        let mut deadline = Some(self.delayed_since? + MAX_DELAY);
        for acceptor in self.acceptors.iter().take(self.quorum) {
            deadline = earlier(deadline, acceptor.late_at());
        }
        deadline
    }

    /// If the delayed messages are due, inserts them at the front of `messages`, and chooses the fastest quorum again.
    /// Delayed messages are always due if `is_primary` is false.
    pub fn flush_if_due(
        &mut self,
        is_primary: bool,
        now: Instant,
        messages: &mut Vec<(Id, Message)>,
    ) {
        let is_late = self.deadline().is_some_and(|deadline| deadline <= now);
        let must_flush = std::mem::take(&mut self.must_flush);
        let has_stepped_down = !is_primary && self.delayed_since.is_some();
        if !(must_flush || is_late || has_stepped_down) {
            return;
        }
        let mut due = Vec::new();
        for acceptor in &mut self.acceptors {
            let has_batches = !acceptor.delayed_batches.is_empty();
            for batch in join(acceptor.delayed_batches.drain(), self.buggify) {
                due.push((acceptor.id, Message::Accept(batch).in_epoch(self.epoch)));
            }
            let has_poll = std::mem::take(&mut acceptor.has_delayed_poll);
            if has_poll {
                let (ballot, poll) = acceptor.polled;
                due.push((acceptor.id, Message::Confirm { ballot, poll }.in_epoch(self.epoch)));
            }
            if !is_primary {
                acceptor.measurement = None;
            } else if has_batches || has_poll {
                acceptor.start_measurement(!has_batches, now);
            }
        }
        messages.splice(..0, due);
        self.delayed_since = None;
        self.choose_quorum(now);
    }

    /// Sorts the acceptors so that the fastest quorum comes first. An acceptor replaces one in the
    /// quorum only if it is faster by a quarter, so that equally fast ones do not keep swapping.
    fn choose_quorum(&mut self, now: Instant) {
        let quorum: Vec<Id> = self.acceptors.iter().take(self.quorum).map(|it| it.id).collect();
        self.acceptors.sort_by_key(|acceptor| {
            let weight = if quorum.contains(&acceptor.id) { 3 } else { 4 };
            acceptor.expected_response_time(now) * weight
        });
    }
}

#[cfg(all(test, feature = "full"))]
mod tests {
    use std::sync::Arc;

    use synod_paxos::Batch;
    use synod_paxos::{AcceptorId, Command, Decree, LeaderId};

    use super::*;
    use crate::fixtures::common::identity_of;
    use crate::membership::party::Party;

    const BALLOT: Ballot = Ballot { round: 1, leader: LeaderId(1) };

    fn id(acceptor: usize) -> Id {
        Party::Acceptor(AcceptorId(acceptor as u8)).id().unwrap()
    }

    fn accept(instances: std::ops::Range<u64>, bytes: usize) -> Message {
        let command =
            Command { id: Default::default(), acknowledged: 0, payload: vec![7; bytes].into() };
        let first = Instance(instances.start);
        let decrees = instances.map(|_| Decree::Command(command.clone()));
        Message::Accept(Batch { ballot: BALLOT, first, decrees: decrees.collect() })
    }

    /// The member n2 as the primary of a cluster of `size` members, with a simulated clock.
    struct Primary {
        thrift: Thrift,
        now: Instant,
        size: usize,
    }

    impl Primary {
        fn new(size: usize) -> Self {
            let names: Vec<String> = (1..=size).map(|n| format!("n{n}")).collect();
            let cluster =
                identity_of(&names.iter().map(|it| (&**it, true, true)).collect::<Vec<_>>());
            let me = Me::new(Party::Leader(LeaderId(1)), Arc::new(cluster));
            Primary { thrift: Thrift::new(&me, Buggify::NONE), now: Instant::now(), size }
        }

        /// Addresses each message in `all` to every acceptor, and returns the messages that are sent without delay.
        fn commit(&mut self, all: &[Message]) -> Vec<(Id, Message)> {
            let to_all = |message: &Message| {
                (0..self.size).map(|to| (id(to), message.clone())).collect::<Vec<_>>()
            };
            let mut messages: Vec<_> = all.iter().flat_map(to_all).collect();
            messages.retain(|(to, message)| !self.thrift.try_delay(*to, message, self.now));
            self.thrift.flush_if_due(true, self.now, &mut messages);
            messages
        }

        /// Proposes a command at log position `at`, and returns the microseconds until two of three acceptors have
        /// acknowledged it. `micros` has the response time of each acceptor.
        fn put(&mut self, at: u64, micros: [u64; 3]) -> u64 {
            let mut votes = Vec::new();
            let mut voted = 0;
            let mut sent = self.commit(&[accept(at..at + 1, 0)]);
            for passed in (10..).step_by(10) {
                for (to, message) in sent {
                    let Message::Accept(batch) = message else { unreachable!() };
                    let took = (0..3).find(|it| id(*it) == to).map(|it| micros[it]).unwrap();
                    votes.push((
                        passed - 10 + took,
                        to,
                        Answered::Votes(BALLOT, batch.end()),
                        batch.end().0 > at,
                    ));
                }
                self.now += Duration::from_micros(10);
                for (_, from, answered, counts) in votes.extract_if(.., |it| it.0 <= passed) {
                    self.thrift.on_answer(from, 0, answered, self.now);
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
            assert_eq!(primary.thrift.deadline(), None);
        }
    }

    #[test]
    fn what_waits_is_bounded_in_time_and_in_bytes_and_leaves_with_the_office() {
        let waiting = || {
            let mut primary = Primary::new(3);
            primary.commit(&[accept(0..1, MAX_BYTES.usual / 2)]);
            for from in 0..2 {
                primary.thrift.on_answer(
                    id(from),
                    0,
                    Answered::Votes(BALLOT, Instance(1)),
                    primary.now,
                );
            }
            primary
        };
        let mut primary = waiting();
        let waited = (id(2), accept(0..1, MAX_BYTES.usual / 2));
        assert_eq!(primary.thrift.deadline(), Some(primary.now + MAX_DELAY));
        primary.now += MAX_DELAY - Duration::from_nanos(1);
        assert_eq!(primary.commit(&[]), []);
        primary.now += Duration::from_nanos(1);
        assert_eq!(primary.commit(&[]), std::slice::from_ref(&waited));
        assert!(waiting().commit(&[accept(1..2, MAX_BYTES.usual / 2)]).contains(&waited));
        let mut messages = Vec::new();
        waiting().thrift.flush_if_due(false, primary.now, &mut messages);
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
