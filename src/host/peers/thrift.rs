//! Knows which peers are in no hurry. Their cursors may lag, and then send more at once.
//!
//! A command or a read needs only a quorum. Each further acceptor would cost a packet, a wake-up and a sync for each batch.
//! So only the fastest quorum is asked at once. If one of its acceptors is late, the others are asked too, and the quorum is
//! chosen again. An acceptor that dies or becomes slow thus holds commands up only once, by a few milliseconds.
//!
//! A follower is in a hurry only while its program reads its state.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use stateright::actor::Id;
use synod_paxos::{Ballot, Instance};

use crate::env::earlier;

/// The longest time by which an acceptor outside the fastest quorum lags.
pub const MAX_LAG: Duration = Duration::from_millis(5);

/// An answer is late after twice the acceptor's usual response time, but never before this time. A lower one would wake a
/// thread more often.
const MIN_ANSWER_TIMEOUT: Duration = Duration::from_millis(3);

/// A follower is in a hurry for this long after it has forwarded a read. One whose program watches its state keeps doing so.
const WATCH_TIME: Duration = Duration::from_millis(1500);

/// What an acceptor is asked, or has answered.
#[derive(Clone, Copy, Debug)]
pub enum Question {
    /// The proposals of this ballot that end before this instance.
    Votes(Ballot, Instance),
    /// The poll with this number, by which a primary confirms reads.
    Poll(Ballot, u64),
}

#[derive(Debug, Default)]
pub struct Thrift {
    /// The size of a phase 2 quorum.
    quorum: usize,
    /// The fastest quorum comes first.
    acceptors: Vec<Acceptor>,
    /// Since when an acceptor has lagged.
    lags_since: Option<Instant>,
    /// When each follower has last forwarded a read.
    reads: BTreeMap<Id, Instant>,
}

#[derive(Debug)]
struct Acceptor {
    id: Id,
    /// The member's own acceptor never lags, because it costs no packet.
    is_own: bool,
    /// The last questions of both kinds that were sent.
    proposed: (Ballot, Instance),
    polled: (Ballot, u64),
    /// A moving average.
    response_time: Duration,
    measurement: Option<Measurement>,
}

/// A running measurement of a response time. It ends with the answer to the measured question, or to any later one.
#[derive(Debug)]
struct Measurement {
    sent_at: Instant,
    votes: (Ballot, Instance),
    poll: (Ballot, u64),
}

impl Measurement {
    fn is_ended_by(&self, answered: Question) -> bool {
        match answered {
            Question::Votes(ballot, end) => (ballot, end) >= self.votes,
            Question::Poll(ballot, poll) => (ballot, poll) >= self.poll,
        }
    }
}

impl Acceptor {
    fn on_asked(&mut self, question: Question, now: Instant) {
        // The answer to an earlier question of the other kind would end the measurement too soon.
        let mut votes = (self.proposed.0, self.proposed.1.plus(1));
        let mut poll = (self.polled.0, self.polled.1.saturating_add(1));
        match question {
            Question::Votes(ballot, end) => {
                self.proposed = (ballot, end);
                votes = self.proposed;
            }
            Question::Poll(ballot, number) => {
                self.polled = (ballot, number);
                poll = self.polled;
            }
        }
        self.measurement.get_or_insert(Measurement { sent_at: now, votes, poll });
    }

    fn late_at(&self) -> Option<Instant> {
        let measurement = self.measurement.as_ref()?;
        Some(measurement.sent_at + (2 * self.response_time).max(MIN_ANSWER_TIMEOUT))
    }

    /// Returns the average response time, or else for how long an answer that is late has been awaited.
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
    pub fn new(acceptors: impl Iterator<Item = Id>, own: Option<Id>, quorum: usize) -> Self {
        let new = |id| Acceptor {
            id,
            is_own: Some(id) == own,
            proposed: Default::default(),
            polled: Default::default(),
            response_time: Duration::ZERO,
            measurement: None,
        };
        let mut acceptors: Vec<Acceptor> = acceptors.map(new).collect();
        acceptors.sort_by_key(|acceptor| !acceptor.is_own);
        Thrift { quorum, acceptors, ..Thrift::default() }
    }

    fn acceptor(&mut self, id: Id) -> Option<&mut Acceptor> {
        self.acceptors.iter_mut().find(|acceptor| acceptor.id == id)
    }

    pub fn may_lag(&self, id: Id) -> bool {
        self.acceptors.iter().skip(self.quorum).any(|other| other.id == id && !other.is_own)
    }

    pub fn on_asked(&mut self, id: Id, question: Question, now: Instant) {
        if let Some(acceptor) = self.acceptor(id) {
            acceptor.on_asked(question, now);
        }
    }

    pub fn on_answer(&mut self, id: Id, answered: Question, now: Instant) {
        let Some(acceptor) = self.acceptor(id) else { return };
        if let Some(measurement) = acceptor.measurement.take_if(|own| own.is_ended_by(answered)) {
            let took = now.saturating_duration_since(measurement.sent_at).as_nanos() as u64;
            let average = acceptor.response_time.as_nanos() as u64;
            acceptor.response_time = Duration::from_nanos(average - average / 4 + took / 4);
        }
    }

    /// Records that an acceptor lags.
    pub fn on_lag(&mut self, now: Instant) {
        self.lags_since.get_or_insert(now);
    }

    /// Returns when no acceptor may lag any more: after [`MAX_LAG`], or once an answer of the fastest quorum is late.
    pub fn deadline(&self) -> Option<Instant> {
        let mut deadline = Some(self.lags_since? + MAX_LAG);
        for acceptor in self.acceptors.iter().take(self.quorum) {
            deadline = earlier(deadline, acceptor.late_at());
        }
        deadline
    }

    /// Records that no acceptor lags, and chooses the fastest quorum again. An acceptor replaces another one only if it is
    /// faster by a quarter, so that equally fast ones do not keep swapping.
    pub fn on_level(&mut self, now: Instant) {
        self.lags_since = None;
        let quorum: Vec<Id> = self.acceptors.iter().take(self.quorum).map(|own| own.id).collect();
        self.acceptors.sort_by_key(|acceptor| {
            let weight = if quorum.contains(&acceptor.id) { 3 } else { 4 };
            acceptor.expected_response_time(now) * weight
        });
    }

    /// Gives up the running measurements, because a former primary gets no answers.
    pub fn on_resignation(&mut self) {
        self.lags_since = None;
        for acceptor in &mut self.acceptors {
            acceptor.measurement = None;
        }
    }

    pub fn on_read(&mut self, follower: Id, now: Instant) {
        self.reads.insert(follower, now);
    }

    pub fn has_readers(&self, follower: Id, now: Instant) -> bool {
        self.reads.get(&follower).is_some_and(|at| now < *at + WATCH_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BALLOT: Ballot = Ballot::NONE;
    const OWN: usize = 1;

    fn thrift(size: usize) -> Thrift {
        Thrift::new((0..size).map(Id::from), Some(OWN.into()), size / 2 + 1)
    }

    #[test]
    fn a_quorum_with_the_own_acceptor_never_lags() {
        for (size, quorum) in [(2, 2), (3, 2), (4, 3), (9, 5)] {
            let thrift = thrift(size);
            let prompt: Vec<usize> = (0..size).filter(|id| !thrift.may_lag((*id).into())).collect();
            assert!(prompt.len() == quorum && prompt.contains(&OWN), "{prompt:?}");
        }
    }

    /// Proposes in one instance, and returns the microseconds until two of three acceptors have voted.
    fn put(thrift: &mut Thrift, now: &mut Instant, instance: u64, micros: [u64; 3]) -> u64 {
        let question = Question::Votes(BALLOT, Instance(instance + 1));
        let mut asked_at = [None; 3];
        for passed in (0..).step_by(10) {
            let is_due = thrift.deadline().is_some_and(|deadline| deadline <= *now);
            let mut votes = 0;
            for (index, asked_at) in asked_at.iter_mut().enumerate() {
                if asked_at.is_none() && (is_due || !thrift.may_lag(index.into())) {
                    thrift.on_asked(index.into(), question, *now);
                    *asked_at = Some(passed);
                }
                match asked_at {
                    None => thrift.on_lag(*now),
                    Some(at) if *at + micros[index] <= passed => {
                        thrift.on_answer(index.into(), question, *now);
                        votes += 1;
                    }
                    Some(_) => {}
                }
            }
            if is_due {
                thrift.on_level(*now);
            }
            if votes >= 2 {
                return passed;
            }
            *now += Duration::from_micros(10);
        }
        unreachable!()
    }

    #[test]
    fn an_acceptor_that_dies_or_slows_down_delays_one_put() {
        for micros in [[u64::MAX / 2, 50, 100], [20_000, 50, 100], [100, 20_000, 100]] {
            let mut thrift = thrift(3);
            let mut now = Instant::now();
            assert!((0..10).all(|at| put(&mut thrift, &mut now, at, [100, 50, 100]) == 100));
            let times: Vec<u64> =
                (10..200).map(|at| put(&mut thrift, &mut now, at, micros)).collect();
            assert!(times[0] <= 3_100 && times[1..].iter().all(|time| *time == 100), "{times:?}");
        }
    }
}
