//! The cluster's time, which a primary writes into the log. It is the time since 1970, but does not follow the steps of
//! a wall clock, so that a duration stays that duration.
//!
//! The time runs by the monotonic clock. Followers take it over from the primary, so it goes on after an election. It
//! returns to the primary's wall clock at once if nothing waits for it, and otherwise by one part in [`SLEW`].

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use super::clock_file::ClockFile;
use crate::env::Environment;
use crate::membership::party::Party;
use crate::status::{ClockConcerns, Clocks};

/// The shortest time between two comparisons with the wall clock.
const LOOK: Duration = Duration::from_millis(100);

/// The time between two questions to other leaders, and the time for which an answer counts.
const POLL: Duration = Duration::from_secs(1);
const VALID: Duration = Duration::from_secs(5);

/// A wall clock that is this near is simply followed, because reading two clocks is not exact.
const NEAR: Duration = Duration::from_millis(100);

const SLEW: u32 = 1000;

/// Smaller steps and differences are not reported, in milliseconds.
const NOTABLE: u64 = 1000;

/// The time for which a step is reported.
const RECENT: Duration = Duration::from_secs(3600);

/// Both clocks of a machine, read together.
#[derive(Clone, Copy, Debug)]
pub(super) struct Now {
    pub(super) monotonic: Instant,
    pub(super) wall: Duration,
}

#[derive(Debug)]
pub(super) struct SteadyClock {
    /// The last look, and the cluster's time then.
    looked: Now,
    time: Duration,
    /// True once the time comes from another leader, or this leader has been primary.
    is_set: bool,
    /// The last question.
    asked: Option<Now>,
    is_urgent: bool,
    /// The last notable step of the wall clock, in milliseconds, with its time.
    step: Option<(i64, Instant)>,
    /// How far the wall clocks of other leaders are ahead, in milliseconds, each with the time of the answer.
    offsets: BTreeMap<Party, (i64, Instant)>,
    file: Option<ClockFile>,
}

/// How far one time is ahead of another, in milliseconds.
fn ahead(one: Duration, other: Duration) -> i64 {
    let millis = i64::try_from(one.abs_diff(other).as_millis()).unwrap_or(i64::MAX);
    if one < other { -millis } else { millis }
}

fn is_notable(millis: i64) -> bool {
    millis.unsigned_abs() >= NOTABLE
}

impl Now {
    pub(super) fn of(environment: &Environment) -> Self {
        Now { monotonic: environment.now(), wall: environment.since_1970() }
    }

    fn question(self) -> u64 {
        (self.wall.as_micros() as u64) << 1
    }
}

impl SteadyClock {
    pub(super) fn new(now: Now, file: Option<ClockFile>) -> Self {
        let ahead = file.as_ref().map_or(0, ClockFile::ahead);
        let by = Duration::from_millis(ahead.unsigned_abs());
        let time =
            if ahead < 0 { now.wall.saturating_sub(by) } else { now.wall.saturating_add(by) };
        let (looked, offsets) = (now, BTreeMap::new());
        let (is_set, is_urgent) = (false, false);
        SteadyClock { looked, time, is_set, asked: None, is_urgent, step: None, offsets, file }
    }

    pub(super) fn time(&self, now: Instant) -> Duration {
        self.time.saturating_add(now.saturating_duration_since(self.looked.monotonic))
    }

    pub(super) fn must_look(&self, now: Instant) -> bool {
        now >= self.looked.monotonic + LOOK
    }

    /// Compares the time with the wall clock. The time is never less than `least`, and jumps only if `may_jump` allows
    /// it for this time. Returns the step that the wall clock has made, if it is notable.
    pub(super) fn look(
        &mut self,
        now: Now,
        least: Duration,
        may_jump: impl FnOnce(Duration) -> bool,
    ) -> Option<i64> {
        let passed = now.monotonic.saturating_duration_since(self.looked.monotonic);
        let (time, slew) = (self.time(now.monotonic), passed / SLEW);
        let is_near = time.abs_diff(now.wall) <= NEAR;
        let jumps = !is_near && may_jump(time);
        let reach = now.wall.clamp(time.saturating_sub(slew), time.saturating_add(slew));
        let step = ahead(now.wall, self.looked.wall.saturating_add(passed));
        self.time = least.max(if is_near || jumps { now.wall } else { reach });
        self.looked = now;
        self.is_urgent |= jumps || is_notable(step);
        is_notable(step).then(|| self.step.insert((step, now.monotonic)).0)
    }

    /// Saves what the last look has found.
    pub(super) fn save(&mut self) -> io::Result<()> {
        let ahead = ahead(self.time, self.looked.wall);
        self.file.as_mut().map_or(Ok(()), |file| file.keep(ahead))
    }

    /// The number of a question to all other leaders, if one is due. A primary asks regularly, and the others ask it in
    /// return. They ask by themselves only until their time is set.
    pub(super) fn poll(&mut self, is_primary: bool, now: Now) -> Option<u64> {
        let is_due = self.asked.is_none_or(|asked| now.monotonic >= asked.monotonic + POLL);
        // Those who know better have had their time to answer.
        self.is_set |= is_primary && is_due && self.asked.is_some();
        let is_urgent = std::mem::take(&mut self.is_urgent);
        ((is_due || is_urgent) && (is_primary || !self.is_set)).then(|| self.ask(now))
    }

    /// The number of a question in return for this one. It is odd, and gets no question in return: two leaders may each
    /// take the other for the primary.
    pub(super) fn ask_back(&mut self, question: u64, now: Now) -> Option<u64> {
        question.is_multiple_of(2).then(|| self.ask(now) | 1)
    }

    fn ask(&mut self, now: Now) -> u64 {
        self.asked.insert(now).question()
    }

    pub(super) fn answer(&self, question: u64, is_primary: bool, now: Now) -> Clocks {
        let time = (self.is_set || is_primary).then(|| self.time(now.monotonic));
        Clocks { question, wall: now.wall, time }
    }

    /// Takes an answer, which was true at some moment since the question. Returns how far the other wall clock is ahead,
    /// if that has just become notable, or has ceased to be.
    pub(super) fn hear(
        &mut self,
        from: Party,
        is_primary: bool,
        clocks: Clocks,
        now: Now,
    ) -> Option<i64> {
        let asked = self.asked.filter(|asked| asked.question() == clocks.question & !1)?;
        let round_trip = now.monotonic.saturating_duration_since(asked.monotonic);
        let nearest =
            |own: Duration, told: Duration| own.clamp(told, told.saturating_add(round_trip));
        if let Some(told) = clocks.time.filter(|_| is_primary || !self.is_set) {
            let passed = now.monotonic.saturating_duration_since(self.looked.monotonic);
            self.time = nearest(self.time(now.monotonic), told).saturating_sub(passed);
            self.is_set = true;
        }
        let offset = ahead(nearest(now.wall, clocks.wall), now.wall);
        let before = self.offsets.get(&from).map_or(0, |(before, _)| *before);
        // A difference near the threshold must not be reported again and again.
        let counts = is_notable(offset) || before != 0 && is_notable(offset.saturating_mul(2));
        let offset = if counts { offset } else { 0 };
        self.offsets.insert(from, (offset, now.monotonic));
        ((before != 0) != counts).then_some(offset)
    }

    pub(super) fn peers(&self) -> impl Iterator<Item = Party> {
        self.offsets.keys().copied()
    }

    pub(super) fn retain_peers(&mut self, keeps: impl Fn(Party) -> bool) {
        self.offsets.retain(|peer, _| keeps(*peer));
    }

    pub(super) fn concerns(&self, now: Now) -> ClockConcerns {
        let age = |at: Instant| now.monotonic.saturating_duration_since(at);
        let offsets = self.offsets.iter().filter(|(_, (by, at))| *by != 0 && age(*at) < VALID);
        let step = self.step.filter(|(_, at)| age(*at) < RECENT);
        ClockConcerns {
            offsets: offsets.map(|(peer, (by, _))| (*peer, *by)).collect(),
            step: step.map(|(by, at)| (by, age(at).as_secs())),
            time_ahead: Some(ahead(self.time(now.monotonic), now.wall))
                .filter(|it| is_notable(*it)),
        }
    }
}
