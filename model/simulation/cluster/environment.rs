//! The simulated environment, with virtual time, seeded randomness and in-memory disks.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::{Duration, Instant};

use synod_paxos::Invariants;

use super::disk::Disk;
use super::machine_folder::MachineFolder;
use crate::env::folder::{FileSystem, Folder};
use crate::env::tree::Tree;
use crate::env::{Clock, Environment, Random};

/// The virtual time since the run began.
pub type Time = Duration;

/// Creates an environment with this clock and these disks, whose randomness follows from `seed`.
pub fn environment(clock: &VirtualClock, seed: u64, disks: &Disks) -> Environment {
    Environment::new(Arc::new(clock.clone()), Arc::new(Seeded::new(seed)), Arc::new(disks.clone()))
}

#[derive(Clone, Debug)]
pub struct VirtualClock {
    base: Instant,
    nanos: Arc<AtomicU64>,
    /// How far the wall clock is ahead, in milliseconds.
    ahead: Arc<AtomicI64>,
    ticker: Arc<Mutex<Option<Weak<dyn Ticker>>>>,
    /// The time of the background thread whose work is being done, if any. It may be ahead of this clock, or behind.
    beside: Arc<Mutex<Option<Duration>>>,
}

/// A thread that wakes at a fixed interval while the owner of a clock is held up.
pub trait Ticker: Debug + Send + Sync {
    fn interval(&self) -> Duration;

    fn tick(&self, now: Instant);
}

impl Default for VirtualClock {
    fn default() -> Self {
        VirtualClock {
            base: Instant::now(),
            nanos: Arc::default(),
            ahead: Arc::default(),
            ticker: Arc::default(),
            beside: Arc::default(),
        }
    }
}

impl VirtualClock {
    /// Holds up the thread whose work is being done: the clock's owner, or a [background thread](Self::run_thread).
    pub fn pass(&self, time: Duration) {
        if let Some(of_thread) = &mut *self.beside() {
            *of_thread += time;
            return;
        }
        let end = self.elapsed() + time;
        let ticker = self.ticker().as_ref().and_then(Weak::upgrade);
        if let Some(ticker) = ticker {
            let interval = ticker.interval().as_nanos();
            for tick in self.elapsed().as_nanos() / interval + 1..=end.as_nanos() / interval {
                self.set(Duration::from_nanos((tick * interval) as u64));
                ticker.tick(self.now());
            }
        }
        self.set(end);
    }

    /// Like [`pass`](Self::pass), up to a time that may be past already.
    pub fn pass_until(&self, end: Duration) {
        self.pass(end.saturating_sub(self.time_of_thread()));
    }

    /// Returns how far the thread whose work is being done has got.
    pub fn time_of_thread(&self) -> Duration {
        self.beside().unwrap_or_else(|| self.elapsed())
    }

    /// Does the work of a background thread that has got as far as the time `from`. Returns the time at which it is done.
    pub fn run_thread(&self, from: Duration, work: impl FnOnce()) -> Duration {
        let of_caller = self.beside().replace(from);
        work();
        std::mem::replace(&mut *self.beside(), of_caller).unwrap_or(from)
    }

    fn beside(&self) -> MutexGuard<'_, Option<Duration>> {
        self.beside.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn ticker(&self) -> MutexGuard<'_, Option<Weak<dyn Ticker>>> {
        self.ticker.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Calls this ticker while time [passes](Self::pass), for as long as it exists.
    pub fn call(&self, ticker: Weak<dyn Ticker>) {
        *self.ticker() = Some(ticker);
    }

    pub fn set(&self, elapsed: Duration) {
        self.nanos.store(elapsed.as_nanos() as u64, Ordering::Relaxed);
    }

    /// Lets the wall clock jump by this many milliseconds.
    pub fn step(&self, by: i64) {
        self.ahead.fetch_add(by, Ordering::Relaxed);
    }

    pub fn elapsed(&self) -> Duration {
        Duration::from_nanos(self.nanos.load(Ordering::Relaxed))
    }

    pub fn until(&self, then: Instant) -> Duration {
        then.saturating_duration_since(self.base)
    }
}

/// When each run begins, in milliseconds since 1970.
const BEGINNING: u64 = 1_800_000_000_000;

/// The worst resolution that a coarse clock may have, so that time slices overrun as far as real ones can.
const COARSE_RESOLUTION: Duration = Duration::from_millis(10);

impl Clock for VirtualClock {
    fn now(&self) -> Instant {
        self.base + self.elapsed()
    }

    fn coarse_time(&self) -> Option<u64> {
        Some((self.elapsed().as_nanos() / COARSE_RESOLUTION.as_nanos()) as u64 + 1)
    }

    fn since_1970(&self) -> Duration {
        let began = BEGINNING.saturating_add_signed(self.ahead.load(Ordering::Relaxed));
        Duration::from_millis(began) + self.elapsed()
    }

    fn run_beside(&self, work: Box<dyn FnOnce() + '_>) -> Instant {
        self.base + self.run_thread(self.elapsed(), work)
    }
}

#[derive(Debug)]
pub struct Seeded(Mutex<fastrand::Rng>);

impl Seeded {
    pub fn new(seed: u64) -> Self {
        Seeded(Mutex::new(fastrand::Rng::with_seed(seed)))
    }

    fn draw<T>(&self, draw: impl FnOnce(&mut fastrand::Rng) -> T) -> T {
        draw(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Random for Seeded {
    fn unique(&self) -> io::Result<u128> {
        Ok(self.draw(|random| random.u128(..)))
    }

    fn fraction(&self) -> f64 {
        self.draw(fastrand::Rng::f64)
    }
}

/// The disks of one machine, each stored under the path of its folder.
#[derive(Clone, Debug, Default)]
pub struct Disks {
    by_path: Arc<Mutex<BTreeMap<PathBuf, Disk>>>,
    /// Is created when a state machine on disk first asks for it.
    machine_folder: Arc<OnceLock<Arc<MachineFolder>>>,
}

impl Disks {
    fn all(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Disk>> {
        self.by_path.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks that no power cut could damage the folder of a state machine on disk.
    pub fn invariants(&self) -> Invariants {
        self.machine_folder.get().map_or(Ok(()), |folder| folder.invariants())
    }

    pub fn at(&self, path: &Path) -> Disk {
        self.all().entry(path.to_owned()).or_default().clone()
    }

    pub fn mount(&self, path: &Path, disk: &Disk) {
        self.all().insert(path.to_owned(), disk.clone());
    }
}

impl FileSystem for Disks {
    fn create(&self, path: &Path) -> io::Result<()> {
        self.at(path);
        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Folder>> {
        let disks = self.all();
        let disk = disks.get(path).ok_or(io::ErrorKind::NotFound)?;
        Ok(Box::new(disk.lock().ok_or(io::ErrorKind::WouldBlock)?))
    }

    fn look(&self, path: &Path) -> Box<dyn Folder> {
        Box::new(self.at(path))
    }

    fn share(&self, path: &Path) -> io::Result<Box<dyn Folder>> {
        self.lock(path)
    }

    fn open_tree(&self, _: &Path) -> io::Result<Arc<dyn Tree>> {
        if let Some(folder) = self.machine_folder.get() {
            folder.reopen();
            return Ok(folder.clone());
        }
        let created = Arc::new(MachineFolder::create()?);
        Ok(self.machine_folder.get_or_init(|| created).clone())
    }

    fn root_of_tree(&self, _: &Path) -> PathBuf {
        self.machine_folder.get().map(|folder| folder.root().to_owned()).unwrap_or_default()
    }

    fn is_folder(&self, path: &Path) -> bool {
        self.all().keys().any(|known| known.starts_with(path))
    }
}
