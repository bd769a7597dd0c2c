//! The environment of a member provides time, randomness, files and background threads.
//!
//! By default, the operating system provides time, randomness, files and threads. A simulator provides its own
//! environment. In a simulated environment, the same code runs in one thread and in virtual time, and a seed reproduces
//! each run.
//!
//! **Architecture invariant: members and clients take time, randomness and files only from here.**
//! `tests/program/house.rs` lists the few files that call the operating system directly.

pub mod background;
pub mod bell;
pub mod buggify;
pub mod counters;
pub mod folder;
pub mod histogram;
pub mod panics;
pub mod rate_limit;
pub mod recent;
pub mod task;
pub mod threads;
pub mod tree;

use std::fmt::Debug;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use crossbeam_channel::bounded;

use self::background::Pending;
use self::buggify::{Buggify, Site};
use self::folder::{FileSystem, Folder, SystemFiles};
use self::tree::Tree;

/// The maximum time to wait for an outcome: a year.
pub const LONGEST: Duration = Duration::from_secs(365 * 24 * 3600);

/// The earlier of two deadlines.
#[inline]
pub fn earlier(one: Option<Instant>, other: Option<Instant>) -> Option<Instant> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        _ => one.or(other),
    }
}

/// The maximum pause of a background thread. Whoever stops the thread may have to wait for this long.
const LONGEST_REST: Duration = Duration::from_millis(200);

/// A monotonic clock.
pub trait Clock: Debug + Send + Sync {
    fn now(&self) -> Instant;

    /// Returns a positive number that changes at least every 10 ms, if the clock has one that is cheaper than the time.
    fn coarse_time(&self) -> Option<u64> {
        None
    }

    /// The time since 1970, by the machine's wall clock. The wall clock may be wrong, and may jump. Use the wall clock
    /// only for display, and to merge the recordings of several machines.
    fn since_1970(&self) -> Duration {
        SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
    }

    /// Does the work of another thread in the calling one, and returns the time at which that thread would have
    /// finished. On a simulated clock, no time passes for the caller.
    fn run_beside(&self, work: Box<dyn FnOnce() + '_>) -> Instant {
        work();
        self.now()
    }
}

pub trait Random: Debug + Send + Sync {
    /// A random number of 128 bits, which serves as a unique name. The number must not depend on the time, because
    /// several machines may start at the same moment.
    fn unique(&self) -> io::Result<u128>;

    /// A random number in `0.0..1.0`. Only the timing of a program may depend on this number.
    fn fraction(&self) -> f64;
}

#[derive(Clone, Copy, Debug)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Instant {
        Instant::now()
    }

    /// The coarse clock advances with the kernel's timer, 100 to 1,000 times a second. Unlike the exact clock, it does
    /// not make the processor wait for all earlier instructions.
    #[cfg(all(target_os = "linux", feature = "operator"))]
    fn coarse_time(&self) -> Option<u64> {
        let time = rustix::time::clock_gettime(rustix::time::ClockId::MonotonicCoarse);
        Some(time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64)
    }
}

#[derive(Clone, Copy, Debug)]
pub struct SystemRandom;

impl Random for SystemRandom {
    fn unique(&self) -> io::Result<u128> {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
        Ok(u128::from_le_bytes(bytes))
    }

    fn fraction(&self) -> f64 {
        // If the operating system provides no random number, the result is one half, which is the middle of a timer's
        // range.
        let bits = getrandom::u64().unwrap_or(1 << 63);
        (bits >> 11) as f64 / (1_u64 << 53) as f64
    }
}

/// The clock, randomness and files of one member.
#[derive(Clone, Debug)]
pub struct Environment {
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    files: Arc<dyn FileSystem>,
    /// False in a simulation, where everything runs in one thread.
    has_threads: bool,
    buggify: Buggify,
    checks_invariants: bool,
}

impl Environment {
    /// Creates an environment from these parts. Everything in this environment runs in one thread.
    pub fn new(clock: Arc<dyn Clock>, random: Arc<dyn Random>, files: Arc<dyn FileSystem>) -> Self {
        Environment {
            clock,
            random,
            files,
            has_threads: false,
            buggify: Buggify::NONE,
            checks_invariants: cfg!(debug_assertions),
        }
    }

    /// Returns the same environment for code under test. That code takes the rare branches at these sites, and hosts
    /// check their invariants in release builds too.
    pub fn under_test(self, buggify: Buggify) -> Self {
        Environment { buggify, checks_invariants: true, ..self }
    }

    #[inline]
    pub fn buggify(&self) -> Buggify {
        self.buggify
    }

    /// Returns true with this probability if the site is on, and never otherwise.
    #[inline]
    pub fn happens(&self, site: Site, probability: f64) -> bool {
        self.buggify.has(site) && self.fraction() < probability
    }

    /// Returns true if a host must check its invariants after each turn.
    #[inline]
    pub fn checks_invariants(&self) -> bool {
        self.checks_invariants
    }

    pub fn system() -> Self {
        let (clock, random) = (Arc::new(SystemClock), Arc::new(SystemRandom));
        Environment { has_threads: true, ..Environment::new(clock, random, Arc::new(SystemFiles)) }
    }

    /// Runs `work` on a thread with this name. A simulation runs it at once, and holds its result back for as long as a
    /// thread would have taken.
    pub fn in_background<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<Pending<T>> {
        let (tell, result) = bounded(1);
        let work = move || drop(tell.send(work()));
        if !self.has_threads {
            return Ok(Pending { result, ready_at: Some(self.clock.run_beside(Box::new(work))) });
        }
        thread::Builder::new().name(name.to_owned()).spawn(work)?;
        Ok(Pending { result, ready_at: None })
    }

    /// Pauses a background thread, so that others can use the processors and the disk. The pause is `times` times as
    /// long as the time since `since`, but at most [`LONGEST_REST`]. In a simulation there is no pause.
    pub fn rest(&self, since: Instant, times: u32) {
        if self.has_threads {
            thread::sleep(self.now().duration_since(since).saturating_mul(times).min(LONGEST_REST));
        }
    }

    pub fn now(&self) -> Instant {
        self.clock.now()
    }

    /// See [`Clock::coarse_time`].
    #[inline]
    pub fn coarse_time(&self) -> Option<u64> {
        self.clock.coarse_time()
    }

    pub fn since_1970(&self) -> Duration {
        self.clock.since_1970()
    }

    pub fn unique(&self) -> io::Result<u128> {
        self.random.unique()
    }

    pub fn fraction(&self) -> f64 {
        self.random.fraction()
    }

    pub fn create_folder(&self, path: &Path) -> io::Result<()> {
        self.files.create(path)
    }

    pub fn lock_folder(&self, path: &Path) -> io::Result<Box<dyn Folder>> {
        self.files.lock(path)
    }

    pub fn share_folder(&self, path: &Path) -> io::Result<Box<dyn Folder>> {
        self.files.share(path)
    }

    /// Opens the folder of a state machine on disk, as described at [`FileSystem::open_tree`].
    pub fn open_tree(&self, path: &Path) -> io::Result<Arc<dyn Tree>> {
        self.files.open_tree(path)
    }

    /// See [`FileSystem::root_of_tree`].
    pub fn root_of_tree(&self, path: &Path) -> std::path::PathBuf {
        self.files.root_of_tree(path)
    }

    pub fn is_folder(&self, path: &Path) -> bool {
        self.files.is_folder(path)
    }

    /// Opens a folder without locking it, as described at [`FileSystem::look`].
    pub fn look_at_folder(&self, path: &Path) -> Box<dyn Folder> {
        self.files.look(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(all(target_os = "linux", feature = "operator"))]
    fn the_coarse_time_advances_in_steps_of_at_most_10_ms() {
        let resolution = rustix::time::clock_getres(rustix::time::ClockId::MonotonicCoarse);
        assert!(resolution.tv_sec == 0 && resolution.tv_nsec <= 10_000_000, "{resolution:?}");
        let first = SystemClock.coarse_time().unwrap();
        let advances = (0..1_000_000_000).any(|_| SystemClock.coarse_time() > Some(first));
        assert!(first > 0 && advances);
    }

    #[test]
    fn unique_numbers_use_all_bits() {
        let drawn: Vec<u128> = (0..64).map(|_| SystemRandom.unique().unwrap()).collect();
        let (some, all) = drawn.iter().fold((0, u128::MAX), |(or, and), it| (or | it, and & it));
        assert_eq!((some, all), (u128::MAX, 0), "each bit is drawn as 0 and as 1");
    }

    #[test]
    fn fractions_spread_over_the_whole_range_and_stay_in_it() {
        let drawn: Vec<f64> = (0..1000).map(|_| SystemRandom.fraction()).collect();
        assert!(drawn.iter().all(|it| (0.0..1.0).contains(it)));
        assert!(drawn.iter().any(|it| *it < 0.1) && drawn.iter().any(|it| *it > 0.9));
    }
}
