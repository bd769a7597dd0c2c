//! Keeps the **cluster's time**, which a primary writes into the log.
//!
//! Like a wall clock, the cluster's time counts from 1970. But a wall clock can **step**: it jumps when NTP or an
//! operator sets it, and leases and keys would then expire too early or too late. So the cluster's time advances with
//! the monotonic clock. Followers copy the time from the primary, so it does not jump at an election either.
//!
//! If the cluster's time differs from the primary's wall clock, it jumps to the wall clock only if no timeout would be
//! affected. Otherwise it **slews**: it runs slightly fast or slow until the two agree.
//!
//! The primary and its followers read each other's clocks by sending a **question**: a status request with a number as
//! its id. The answer repeats that number.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use super::clock_file::ClockFile;
use crate::env::Environment;
use crate::membership::party::Party;
use crate::status::{ClockConcerns, Clocks};

/// The shortest interval between two comparisons of the cluster's time with the wall clock.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The interval at which a member asks its peers for their clock readings.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long the followers have to copy and save a jump of the cluster's time. They need one and a half round trips, and
/// then up to [`CHECK_INTERVAL`].
const SETTLING_TIME: Duration = Duration::from_millis(500);

/// The status output stops showing the offset of a peer's clock once the measurement is this old.
const MAX_OFFSET_AGE: Duration = Duration::from_secs(5);

/// If the cluster's time is this close to the wall clock, it is simply set to the wall clock. Small
/// differences are normal, because two clocks cannot be read at exactly the same moment.
const TOLERANCE: Duration = Duration::from_millis(100);

/// The cluster's time approaches the wall clock by running slightly fast or slow. Its rate is then off by one part in
/// this many.
const SLEW_DIVISOR: u32 = 1000;

/// A jump of the wall clock, or a difference between two clocks, is reported to the operator only if
/// it is at least this many milliseconds.
const MIN_NOTABLE_MILLIS: u64 = 1000;

/// The status output stops showing a jump of the wall clock once the jump is this old.
const MAX_STEP_AGE: Duration = Duration::from_secs(3600);

/// The readings of this machine's monotonic clock and wall clock, taken together.
#[derive(Clone, Copy, Debug)]
pub(super) struct Now {
    pub(super) monotonic: Instant,
    pub(super) wall: Duration,
}

/// One member's copy of the cluster's time: a shared clock that counts from 1970, but does not jump when a wall clock
/// is set.
#[derive(Debug)]
pub(super) struct SteadyClock {
    /// When the cluster's time was last compared with the wall clock.
    checked_at: Now,
    /// The cluster's time at `checked_at`.
    time: Duration,
    /// True once this member has copied the cluster's time from a peer, or has established that time as primary. Until
    /// then, `time` is only a guess from this machine's own clock.
    is_set: bool,
    /// When this member last made the cluster's time jump to its wall clock.
    jumped_at: Option<Instant>,
    /// When this member last asked a peer for its clock readings.
    asked_at: Option<Now>,
    /// True if the wall clock or the cluster's time has just jumped. The peers are then asked for their clock readings
    /// without waiting for the next interval.
    must_poll: bool,
    /// The wall clock's last jump of at least [`MIN_NOTABLE_MILLIS`]: its size in milliseconds, and when it was
    /// noticed.
    step: Option<(i64, Instant)>,
    /// For each peer: how many milliseconds its wall clock is ahead of this machine's, and when that was measured. An
    /// offset that is too small for a warning is stored as 0.
    offsets: BTreeMap<Party, (i64, Instant)>,
    file: Option<ClockFile>,
}

/// Returns `one - other` in milliseconds, which is negative if `one` is earlier.
fn ahead(one: Duration, other: Duration) -> i64 {
    let millis = i64::try_from(one.abs_diff(other).as_millis()).unwrap_or(i64::MAX);
    if one < other { -millis } else { millis }
}

fn is_notable(millis: i64) -> bool {
    millis.unsigned_abs() >= MIN_NOTABLE_MILLIS
}

/// Estimates what a peer's clock shows now, from the reading `reported` that the peer has sent.
///
/// The reading is at most `round_trip` old, so the true value lies in a range. Returns the value in that range that is
/// closest to the local reading `own`. Network delay is then not mistaken for a difference of clocks.
fn estimate_remote(own: Duration, reported: Duration, round_trip: Duration) -> Duration {
    own.clamp(reported, reported.saturating_add(round_trip))
}

impl Now {
    pub(super) fn of(environment: &Environment) -> Self {
        Now { monotonic: environment.now(), wall: environment.since_1970() }
    }

    /// Returns the id for a request for a peer's clock readings, if sent at this moment. The id is even, because
    /// [`SteadyClock::ask_back`] uses the lowest bit as a flag.
    fn question(self) -> u64 {
        (self.wall.as_micros() as u64) << 1
    }
}

impl SteadyClock {
    /// Starts the cluster's time at the wall clock, plus the offset that is saved in `file`.
    pub(super) fn new(now: Now, file: Option<ClockFile>) -> Self {
        let ahead = file.as_ref().map_or(0, ClockFile::ahead);
        let offset = Duration::from_millis(ahead.unsigned_abs());
        let is_behind = ahead < 0;
        let time = if is_behind {
            now.wall.saturating_sub(offset)
        } else {
            now.wall.saturating_add(offset)
        };
        SteadyClock {
            checked_at: now,
            time,
            is_set: false,
            jumped_at: None,
            asked_at: None,
            must_poll: false,
            step: None,
            offsets: BTreeMap::new(),
            file,
        }
    }

    /// Returns the cluster's time at `now`, as a duration since 1970.
    pub(super) fn time(&self, now: Instant) -> Duration {
        self.time.saturating_add(self.since_check(now))
    }

    fn since_check(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.checked_at.monotonic)
    }

    pub(super) fn is_check_due(&self, now: Instant) -> bool {
        now >= self.checked_at.monotonic + CHECK_INTERVAL
    }

    /// Returns true if the cluster's time has just jumped, so that the followers may still have the old time.
    pub(super) fn is_settling(&self, now: Instant) -> bool {
        self.jumped_at.is_some_and(|at| now < at + SETTLING_TIME)
    }

    /// Moves the cluster's time towards the wall clock, but never below `min_time`. A large difference is closed
    /// gradually, unless `may_jump` returns true for the cluster's time.
    ///
    /// If the wall clock itself has jumped by at least [`MIN_NOTABLE_MILLIS`] since the last check, returns the size of
    /// the jump in milliseconds.
    pub(super) fn check(
        &mut self,
        now: Now,
        min_time: Duration,
        may_jump: impl FnOnce(Duration) -> bool,
    ) -> Option<i64> {
        let passed = self.since_check(now.monotonic);
        let time = self.time(now.monotonic);
        let is_near = time.abs_diff(now.wall) <= TOLERANCE;
        let jumps = !is_near && may_jump(time);
        let adjusted = if is_near || jumps {
            now.wall
        } else {
            let max_slew = passed / SLEW_DIVISOR;
            now.wall.clamp(time.saturating_sub(max_slew), time.saturating_add(max_slew))
        };
        let step = ahead(now.wall, self.checked_at.wall.saturating_add(passed));
        self.time = min_time.max(adjusted);
        self.checked_at = now;
        if jumps {
            self.jumped_at = Some(now.monotonic);
            // After a jump, new timeouts count from the new time. Mark the time as set, or `on_answer` would copy the
            // old time back from a follower.
            self.is_set = true;
        }
        self.must_poll |= jumps || is_notable(step);
        if !is_notable(step) {
            return None;
        }
        self.step = Some((step, now.monotonic));
        Some(step)
    }

    /// Saves the offset between the cluster's time and the wall clock, so that it survives a restart.
    pub(super) fn save(&mut self) -> io::Result<()> {
        match &mut self.file {
            Some(file) => file.save(ahead(self.time, self.checked_at.wall)),
            None => Ok(()),
        }
    }

    /// Decides whether to ask all peers for their clock readings now, and if so, returns the id of the request.
    ///
    /// A primary asks regularly. A follower asks regularly only until it has learned the cluster's time. Afterwards,
    /// the follower only [asks back](Self::ask_back) whenever the primary asks.
    pub(super) fn poll(&mut self, is_primary: bool, now: Now) -> Option<u64> {
        let is_due =
            self.asked_at.is_none_or(|asked| now.monotonic >= asked.monotonic + POLL_INTERVAL);
        // The peers have had a whole interval to tell this primary the cluster's time. If none has done so, the
        // primary's own guess becomes the cluster's time.
        if is_primary && is_due && self.asked_at.is_some() {
            self.is_set = true;
        }
        let must_poll = std::mem::take(&mut self.must_poll);
        if (is_due || must_poll) && (is_primary || !self.is_set) {
            Some(self.ask(now))
        } else {
            None
        }
    }

    /// Lets a follower ask for the primary's clock readings, after the primary has asked for the follower's in the
    /// request `question`. Returns the id of the follower's request, which is odd.
    ///
    /// Returns `None` if `question` is itself odd. Otherwise two members that each take the other for the primary would
    /// ask each other for ever.
    pub(super) fn ask_back(&mut self, question: u64, now: Now) -> Option<u64> {
        if question.is_multiple_of(2) { Some(self.ask(now) | 1) } else { None }
    }

    /// Records that a request for a peer's clock readings is sent now, and returns the request's id.
    fn ask(&mut self, now: Now) -> u64 {
        self.asked_at = Some(now);
        now.question()
    }

    /// Returns this member's clock readings, to answer the request with the id `question`. Leaves out the cluster's
    /// time if this member is not primary and has not learned that time yet.
    pub(super) fn answer(&self, question: u64, is_primary: bool, now: Now) -> Clocks {
        let time = if self.is_set || is_primary { Some(self.time(now.monotonic)) } else { None };
        Clocks { question, wall: now.wall, time }
    }

    /// Handles a peer's answer to the latest request for clock readings, and ignores any other answer. Copies the
    /// cluster's time from the answer if the peer is the primary, or if this member has not learned that time yet.
    ///
    /// If the peer's wall clock has just begun to disagree with this machine's, returns how many milliseconds the
    /// peer's is ahead. Returns `Some(0)` if the two clocks have just come to agree again.
    pub(super) fn on_answer(
        &mut self,
        from: Party,
        is_from_primary: bool,
        clocks: Clocks,
        now: Now,
    ) -> Option<i64> {
        let asked_at = self.asked_at?;
        if asked_at.question() != clocks.question & !1 {
            return None;
        }
        let round_trip = now.monotonic.saturating_duration_since(asked_at.monotonic);
        if let Some(reported) = clocks.time
            && (is_from_primary || !self.is_set)
        {
            let time = estimate_remote(self.time(now.monotonic), reported, round_trip);
            self.time = time.saturating_sub(self.since_check(now.monotonic));
            self.is_set = true;
        }
        let offset = ahead(estimate_remote(now.wall, clocks.wall, round_trip), now.wall);
        let disagreed = self.offsets.get(&from).is_some_and(|(previous, _)| *previous != 0);
        // Once two clocks disagree, their offset must fall below half of the warning threshold before they count as
        // agreeing. Otherwise an offset near the threshold would be logged again and again.
        let disagrees = is_notable(offset) || (disagreed && is_notable(offset.saturating_mul(2)));
        let offset = if disagrees { offset } else { 0 };
        self.offsets.insert(from, (offset, now.monotonic));
        (disagreed != disagrees).then_some(offset)
    }

    pub(super) fn peers(&self) -> impl Iterator<Item = Party> {
        self.offsets.keys().copied()
    }

    pub(super) fn retain_peers(&mut self, keeps: impl Fn(Party) -> bool) {
        self.offsets.retain(|peer, _| keeps(*peer));
    }

    /// Returns the clock problems for the status output: peers whose wall clocks disagree with this machine's, a recent
    /// jump of this machine's wall clock, and a large gap between that clock and the cluster's time.
    pub(super) fn concerns(&self, now: Now) -> ClockConcerns {
        let age = |at: Instant| now.monotonic.saturating_duration_since(at);
        let offsets = self
            .offsets
            .iter()
            .filter(|(_, (offset, at))| *offset != 0 && age(*at) < MAX_OFFSET_AGE)
            .map(|(peer, (offset, _))| (*peer, *offset))
            .collect();
        let step = match self.step {
            Some((step, at)) if age(at) < MAX_STEP_AGE => Some((step, age(at).as_secs())),
            _ => None,
        };
        let time_ahead = ahead(self.time(now.monotonic), now.wall);
        ClockConcerns { offsets, step, time_ahead: is_notable(time_ahead).then_some(time_ahead) }
    }
}

#[cfg(test)]
mod tests {
    use synod_paxos::LeaderId;

    use super::*;

    #[test]
    fn a_new_primary_whose_time_has_jumped_does_not_take_the_old_time_from_a_follower() {
        let hour = Duration::from_secs(3600);
        let start = Now { monotonic: Instant::now(), wall: 1000 * hour };
        let mut primary = SteadyClock::new(start, None);

        let now = Now { monotonic: start.monotonic + CHECK_INTERVAL, wall: start.wall - hour };
        primary.check(now, Duration::ZERO, |_| true);
        assert_eq!(primary.time(now.monotonic), now.wall);

        let question = primary.poll(true, now).unwrap();
        let answer = Clocks { question, wall: now.wall, time: Some(start.wall) };
        primary.on_answer(Party::Leader(LeaderId(1)), false, answer, now);
        assert_eq!(primary.time(now.monotonic), now.wall);
    }
}
