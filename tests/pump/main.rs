//! Proves that the message pump never loses a datagram that it has received. The proof covers every order in which the
//! pump's threads can take their steps, no matter which thread stops first.
//!
//! Each scenario runs the production code (`src/net/pump`) on loom's threads, which explore all interleavings. Each scenario
//! also runs on the operating system's threads. For each fault seeded into the pump, some scenario must fail.

mod keep_alive;
mod neighbours;
mod scenarios;

use std::fmt::Debug;
use std::io;
use std::marker::PhantomData;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use loom::sync::{Mutex, Notify};
use synod::End;
use synod::internals::env::threads::{Fault, Lock, Native, Sleeper, Threads};
use synod::internals::net::pump::Pump;
use synod::internals::net::pump::door::GLANCE;

use self::scenarios::World;

/// All scenarios.
mod all {
    pub(crate) use super::keep_alive::*;
    pub(crate) use super::neighbours::*;
    pub(crate) use super::scenarios::*;
}

/// The number of runs of each scenario on the operating system's threads.
const REPEATS: usize = 300;

impl World for Native {
    type Script = scenarios::with_std::Script;

    fn begin() -> Instant {
        Instant::now()
    }

    fn spawn_stopper(body: impl FnOnce() + Send + 'static) {
        std::thread::spawn(body);
    }
}

impl<F: Seeded> World for Loom<F> {
    type Script = scenarios::with_loom::Script;

    fn begin() -> Instant {
        *BEGIN
    }

    fn spawn_stopper(body: impl FnOnce() + Send + 'static) {
        loom::thread::spawn(body);
    }
}

/// Runs a scenario in every interleaving with at most `preemptions` preemptions. Returns what it has printed, as an
/// error if it has failed.
///
/// Loom cannot always clean up after a failure, and two explorations in one process wait for each other whenever they
/// map a stack. So the scenario runs in a child process, which runs this same test again.
fn explore(
    test: &str,
    preemptions: Option<usize>,
    scenario: impl Fn() + Send + Sync + 'static,
) -> Result<String, String> {
    const CHILD: &str = "SYNOD_UNDER_LOOM";
    if std::env::var(CHILD).is_ok() {
        let runs = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&runs);
        let mut builder = loom::model::Builder::new();
        builder.preemption_bound = preemptions;
        builder.check(move || {
            count.fetch_add(1, Ordering::Relaxed);
            scenario();
        });
        let runs = runs.load(Ordering::Relaxed);
        assert!(runs > 1, "{test} has only one interleaving: it shows nothing");
        eprintln!("{test}: {runs} interleavings");
        std::process::exit(0);
    }
    let mut child = Command::new(std::env::current_exe().unwrap());
    let child = child.args(["--exact", test, "--nocapture"]).env(CHILD, test).output().unwrap();
    let output = String::from_utf8_lossy(&child.stderr).into_owned();
    if child.status.success() && output.contains(" interleavings") {
        Ok(output)
    } else {
        Err(output)
    }
}

macro_rules! scenarios {
    ($($scenario:ident: $preemptions:expr;)*) => {
        mod under_loom {
            use super::*;
            $(#[test] fn $scenario() {
                let test = concat!("under_loom::", stringify!($scenario));
                let explored = explore(test, $preemptions, all::$scenario::<Loom<Faultless>>);
                print!("{}", explored.unwrap_or_else(|output| panic!("{output}")));
            })*
        }
        mod on_os_threads {
            use super::*;
            $(#[test] fn $scenario() {
                (0..REPEATS).for_each(|_| all::$scenario::<Native>());
            })*
        }
    };
}

scenarios! {
    // The pump has three threads, and another thread may stop them. Without a limit on preemptions, the scenarios take
    // hours.
    stop_at_any_time: Some(2);
    stop_beside_one_datagram: Some(2);
    stop_before_it_runs: Some(3);
    two_stops_at_once: Some(1);
    the_socket_ends: Some(2);
    one_reader_is_ahead_of_the_timers: Some(3);
    one_reader_takes_several: Some(3);
    the_actor_gives_up: Some(3);
    the_actor_gives_up_at_once: Some(3);
    the_queue_is_full: Some(2);
    a_deadline_passes: Some(2);
    a_deadline_comes_soon: Some(2);
    a_deadline_is_far: Some(2);
    a_deadline_is_kept: Some(3);
    another_thread_asks_for_a_turn: Some(3);
    a_long_turn_leaves_no_question_waiting: Some(2);
    a_look_at_the_socket_steals_nothing: Some(2);
    // Two pumps have four threads.
    a_vote_comes_back: Some(1);
    a_stalled_disk_stops_no_heartbeat: Some(1);
    a_stop_waits_for_the_visitor: Some(1);
    a_visit_fails: Some(1);
}

macro_rules! seed {
    ($name:ident) => {
        #[derive(Debug)]
        struct $name;
        impl Seeded for $name {
            const FAULT: Option<Fault> = Some(Fault::$name);
        }
    };
}

seed!(UncountedDrop);
seed!(LeavesQueued);
seed!(LooksTooEarly);
seed!(LostWakeUp);
seed!(SilentEnd);
seed!(LateAlarm);
seed!(DeafInVisit);
seed!(VisitorLeavesQueued);
seed!(VisitorForgotten);
seed!(TwoReadAtOnce);

/// Asserts that loom finds an interleaving in which the scenario fails with a message that contains `words`.
fn assert_fails(test: &str, scenario: impl Fn() + Send + Sync + 'static, words: &str) {
    let output = explore(test, Some(2), scenario).expect_err("the fault went unnoticed");
    assert!(output.contains(words), "failed for another reason:\n{output}");
}

macro_rules! noticed {
    ($($test:ident: $fault:ident in $scenario:ident by $words:literal;)*) => {
        $(#[test] fn $test() {
            assert_fails(stringify!($test), all::$scenario::<Loom<$fault>>, $words);
        })*
    };
}

noticed! {
    a_drop_that_is_not_counted: UncountedDrop in the_queue_is_full by "dropped: 0";
    a_turn_after_which_nobody_looks_again: LeavesQueued in stop_at_any_time by "left: (0, ";
    a_last_look_that_comes_too_early: LooksTooEarly in stop_at_any_time by "left: (0, ";
    a_stop_that_does_not_wake_who_waits: LostWakeUp in stop_at_any_time by "deadlock";
    an_end_in_silence: SilentEnd in the_actor_gives_up by "deadlock";
    an_alarm_that_comes_too_late: LateAlarm in a_deadline_is_kept by "deadlock";
    a_reader_that_waits_in_vain: LateAlarm in another_thread_asks_for_a_turn by "deadlock";
    a_socket_that_nobody_reads: DeafInVisit in a_stalled_disk_stops_no_heartbeat by "deadlock";
    a_visitor_that_wakes_nobody: VisitorLeavesQueued in a_stalled_disk_stops_no_heartbeat by "deadlock";
    a_second_reader_of_the_socket: TwoReadAtOnce in a_look_at_the_socket_steals_nothing by "deadlock";
    an_end_without_the_visitor: VisitorForgotten in a_stop_waits_for_the_visitor by "the actor is lost";
}

#[test]
fn a_turn_that_panics_ends_all_threads() {
    let source = Arc::new(<scenarios::with_std::Script as scenarios::Scripted>::new(1, false));
    let pump = Pump::<Native, _>::new(Arc::clone(&source), 1, Arc::default());
    let ended = std::panic::catch_unwind(|| pump.run(scenarios::Panics));
    assert!(matches!(ended, Err(_) | Ok((End::Panicked, None))));
    let start = Instant::now();
    while Arc::strong_count(&source) > 1 {
        assert!(start.elapsed() < Duration::from_secs(20), "a thread is still there");
        std::thread::yield_now();
    }
}

#[test]
fn the_threads_of_the_operating_system_have_no_fault() {
    assert_eq!(<Native as Threads>::FAULT, None);
}

/// A type that represents the fault seeded into the pump.
pub(crate) trait Seeded: std::fmt::Debug + 'static {
    const FAULT: Option<Fault>;
}

/// The type that represents a pump without any fault.
#[derive(Debug)]
pub(crate) struct Faultless;

impl Seeded for Faultless {
    const FAULT: Option<Fault> = None;
}

/// Threads and locks that loom controls.
#[derive(Debug)]
pub(crate) struct Loom<F>(PhantomData<F>);

/// A thread that sleeps until it receives a token. The type replaces `thread::park` and `thread::unpark` for loom's
/// threads, and includes spurious wake-ups. Loom's own `thread::unpark` is not suitable, because it would also end a
/// `join`, and because loom does not switch threads at this call.
#[derive(Clone, Debug)]
pub(crate) struct LoomSleeper {
    token: Arc<Notify>,
    /// The virtual time that has passed for this thread. Only the thread itself changes its virtual time.
    passed: Arc<std::sync::Mutex<Duration>>,
}

/// A duration so long that it never passes during a scenario.
pub(crate) const FAR: Duration = Duration::from_secs(3600);

/// The time at which every run begins. The virtual time advances only while a thread sleeps until a deadline.
pub(crate) static BEGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

impl<F: Seeded> Threads for Loom<F> {
    type Lock<V: Debug + Send + 'static> = LoomLock<V>;
    type Sleeper = LoomSleeper;
    type Handle<R: Send + 'static> = loom::thread::JoinHandle<R>;

    const FAULT: Option<Fault> = F::FAULT;

    fn spawn<R: Send + 'static>(
        _name: &str,
        body: impl FnOnce() -> R + Send + 'static,
    ) -> io::Result<loom::thread::JoinHandle<R>> {
        Ok(loom::thread::spawn(body))
    }

    fn join<R: Send + 'static>(handle: loom::thread::JoinHandle<R>) -> Option<R> {
        handle.join().ok()
    }
}

#[derive(Debug)]
pub(crate) struct LoomLock<V>(Mutex<V>);

impl<V: Debug + Send + 'static> Lock<V> for LoomLock<V> {
    fn new(value: V) -> Self {
        LoomLock(Mutex::new(value))
    }

    fn with<R>(&self, work: impl FnOnce(&mut V) -> R) -> R {
        work(&mut self.0.lock().unwrap())
    }
}

impl Sleeper for LoomSleeper {
    fn current() -> Self {
        LoomSleeper { token: Arc::new(Notify::new()), passed: Arc::default() }
    }

    fn now(&self) -> Instant {
        *BEGIN + *self.passed.lock().unwrap()
    }

    /// Sleeps until a deadline, or until another thread wakes this thread. If the deadline is near, the sleep ends
    /// immediately, and the virtual time advances to the deadline. Loom tries every order of events, so the tests cover
    /// every moment at which a sleep could end. If the deadline is far, the sleep ends only when the thread receives a
    /// token.
    fn sleep(&self, most: Option<Duration>) {
        match most.filter(|most| *most < FAR) {
            Some(soon) => {
                *self.passed.lock().unwrap() += soon;
                // A timekeeper glances at the socket for as long as a visit lasts, so the visitor must get on.
                if soon == GLANCE {
                    loom::thread::yield_now();
                }
            }
            None => self.token.wait(),
        }
    }

    fn wake(&self) {
        self.token.notify();
    }
}
