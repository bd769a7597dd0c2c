//! Scenarios for the pump, with the sums that the pump's counters must match at the end of each scenario.

use std::assert_matches;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use synod::internals::env::threads::{Lock, Threads};
use synod::internals::net::pump::{Pump, Source, Turn};
use synod::internals::wire::datagram::Datagram;
use synod::{Counters, Counts, End};

use super::FAR;

/// The environment of a scenario: its threads, and a socket that follows a script.
pub(crate) trait World: Threads + Sized {
    type Script: Scripted;

    fn begin() -> Instant;

    fn spawn_stopper(body: impl FnOnce() + Send + 'static);
}

/// A socket that delivers a given number of datagrams, numbered from 0, and then either fails or stays silent.
pub(crate) trait Scripted: Source {
    fn new(datagrams: u8, then_fails: bool) -> Self;

    /// Lets one more datagram arrive.
    fn add(&self);
}

/// Defines the socket that follows a script. The definition uses the `Mutex` and the `Condvar` that are in scope.
macro_rules! script {
    () => {
        use std::io;
        use synod::internals::net::pump::{Received, Source};

        #[derive(Debug)]
        pub(crate) struct Script {
            inner: Mutex<Inner>,
            changed: Condvar,
        }

        #[derive(Debug)]
        struct Inner {
            next: u8,
            datagrams: u8,
            then_fails: bool,
            /// The number of wake-ups that have been sent but have not ended a wait yet.
            wake_ups: u8,
        }

        impl super::Scripted for Script {
            fn new(datagrams: u8, then_fails: bool) -> Self {
                let inner = Inner { next: 0, datagrams, then_fails, wake_ups: 0 };
                let (inner, changed) = (Mutex::new(inner), Condvar::new());
                Script { inner, changed }
            }

            fn add(&self) {
                self.inner.lock().unwrap().datagrams += 1;
                self.changed.notify_all();
            }
        }

        impl Source for Script {
            fn receive(&self, buffer: &mut [u8]) -> io::Result<Received> {
                let mut inner = self.inner.lock().unwrap();
                loop {
                    if inner.next < inner.datagrams {
                        buffer[0] = inner.next;
                        inner.next += 1;
                        return Ok(Received::one(1, super::sender()));
                    }
                    if inner.then_fails {
                        return Err(io::Error::other("the socket is gone"));
                    }
                    if inner.wake_ups > 0 {
                        inner.wake_ups -= 1;
                        return Ok(Received::Nothing);
                    }
                    inner = self.changed.wait(inner).unwrap();
                }
            }

            fn has_more(&self) -> bool {
                let inner = self.inner.lock().unwrap();
                inner.next < inner.datagrams || inner.then_fails
            }

            fn wake(&self) {
                self.inner.lock().unwrap().wake_ups += 1;
                self.changed.notify_all();
            }
        }
    };
}

pub(crate) mod with_loom {
    use loom::sync::{Condvar, Mutex};
    script!();
}

pub(crate) mod with_std {
    use std::sync::{Condvar, Mutex};
    script!();
}

fn sender() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, 9).into()
}

/// An actor that remembers which datagrams it has received.
#[derive(Debug, Default)]
struct Memory {
    seen: Vec<u8>,
    /// The number of datagrams after which the actor's turn fails, or `None` if no turn fails.
    gives_up_at: Option<usize>,
    /// The time at which the actor needs a turn even if no datagram arrives. The second value is true if the turn at
    /// this time fails.
    due: Option<(Instant, bool)>,
}

impl Turn for Memory {
    type Error = ();

    fn deadline(&self) -> Option<Instant> {
        self.due.map(|(at, _)| at)
    }

    fn turn(&mut self, batch: &mut Vec<Datagram>) -> Result<(), ()> {
        let fails = batch.is_empty() && self.due.take().expect("a turn is due").1;
        self.seen.extend(batch.drain(..).map(|datagram| datagram.bytes[0]));
        let enough = self.gives_up_at.is_some_and(|count| self.seen.len() >= count);
        if enough || fails { Err(()) } else { Ok(()) }
    }
}

pub(crate) struct Panics;

impl Turn for Panics {
    type Error = ();

    fn deadline(&self) -> Option<Instant> {
        None
    }

    fn turn(&mut self, _: &mut Vec<Datagram>) -> Result<(), ()> {
        panic!("as the test wants it");
    }
}

/// Runs a pump on a socket that follows this script. The threads that stop the pump may act at any time.
fn run<W: World>(
    script: W::Script,
    queue: usize,
    stoppers: usize,
    actor: Memory,
) -> (End<()>, Counts, Memory) {
    let counters = Arc::new(Counters::default());
    let pump = Pump::<W, _>::new(Arc::new(script), queue, Arc::clone(&counters));
    for _ in 0..stoppers {
        let stopper = pump.stopper();
        W::spawn_stopper(move || stopper.stop());
    }
    let (end, actor) = pump.run(actor);
    (end, counters.read(), actor.unwrap())
}

/// Asserts that the pump's counters have the right sums, no matter how the pump ends. Every received datagram is
/// counted either as queued or as dropped. Every queued datagram is counted either as handled or as abandoned. The
/// actor has seen each handled datagram exactly once. If several datagrams are read at the same time, the actor may see
/// them in any order.
fn settle(counts: Counts, actor: &mut Memory) {
    assert_eq!(counts.received, counts.queued + counts.dropped, "{counts:?}");
    assert_eq!(counts.queued, counts.handled + counts.abandoned, "{counts:?}");
    assert_eq!(counts.handled, actor.seen.len() as u64, "{counts:?}");
    actor.seen.sort_unstable();
    assert!(actor.seen.is_sorted_by(|a, b| a < b), "{:?}", actor.seen);
}

/// Asserts the same sums as `settle`, and also that no datagram was lost between the socket and the actor.
fn settle_without_loss(counts: Counts, mut actor: Memory) {
    settle(counts, &mut actor);
    assert_eq!((counts.dropped, counts.abandoned), (0, 0), "{counts:?}");
    assert_eq!(actor.seen, (0..counts.received as u8).collect::<Vec<_>>());
}

/// The actor handles every received datagram, no matter when the pump is stopped.
pub(crate) fn stop_at_any_time<W: World>() {
    let (end, counts, actor) = run::<W>(W::Script::new(2, false), 2, 1, Memory::default());
    assert_matches!(end, End::Stopped);
    settle_without_loss(counts, actor);
}

pub(crate) fn stop_beside_one_datagram<W: World>() {
    let (end, counts, actor) = run::<W>(W::Script::new(1, false), 1, 1, Memory::default());
    assert_matches!(end, End::Stopped);
    settle_without_loss(counts, actor);
}

pub(crate) fn stop_before_it_runs<W: World>() {
    let counters = Arc::new(Counters::default());
    let pump = Pump::<W, _>::new(Arc::new(W::Script::new(2, false)), 2, Arc::clone(&counters));
    pump.stopper().stop();
    assert_matches!(pump.run(Memory::default()).0, End::Stopped);
    assert_eq!(counters.read(), Counts::default());
}

pub(crate) fn two_stops_at_once<W: World>() {
    let (end, counts, actor) = run::<W>(W::Script::new(1, false), 1, 2, Memory::default());
    assert_matches!(end, End::Stopped);
    settle_without_loss(counts, actor);
}

/// The actor handles every received datagram even if the socket fails.
pub(crate) fn the_socket_ends<W: World>() {
    let (end, counts, actor) = run::<W>(W::Script::new(2, true), 2, 0, Memory::default());
    assert_matches!(end, End::Source(_));
    assert_eq!(counts.received, 2);
    settle_without_loss(counts, actor);
}

/// A single reader handles what it has taken, even if the pump is stopped or the socket fails before the turn.
pub(crate) fn one_reader_takes_several<W: World>() {
    let counters = Arc::new(Counters::default());
    let pump = Pump::<W, _>::new(Arc::new(W::Script::new(3, true)), 3, Arc::clone(&counters));
    let stopper = pump.stopper();
    W::spawn_stopper(move || stopper.stop());
    let due = Some((W::begin(), false));
    let (end, actor) = pump.with_one_reader().run(Memory { due, ..Memory::default() });
    let counts = counters.read();
    assert!(matches!((&end, counts.received), (End::Stopped, 0) | (End::Source(_), 3)), "{end:?}");
    settle_without_loss(counts, actor.unwrap());
}

/// During a long turn, a heartbeat arrives, and the election timer runs out. The next turn must have the heartbeat.
pub(crate) fn one_reader_is_ahead_of_the_timers<W: World>() {
    struct Follower<W: World>(Arc<W::Script>, Option<Instant>);
    impl<W: World> Turn for Follower<W> {
        /// The number of datagrams in the second turn.
        type Error = usize;

        fn deadline(&self) -> Option<Instant> {
            self.1
        }

        fn turn(&mut self, batch: &mut Vec<Datagram>) -> Result<(), usize> {
            self.0.add();
            self.1.replace(W::begin()).map_or(Ok(()), |_| Err(batch.len()))
        }
    }
    let script = Arc::new(W::Script::new(1, false));
    let pump = Pump::<W, _>::new(Arc::clone(&script), 2, Arc::default()).with_one_reader();
    let (end, _) = pump.run(Follower::<W>(script, None));
    assert_matches!(end, End::Turn(1));
}

/// The actor fails, so all threads end, and the remaining datagrams count as abandoned.
pub(crate) fn the_actor_gives_up<W: World>() {
    let actor = Memory { gives_up_at: Some(1), ..Memory::default() };
    let (end, counts, mut actor) = run::<W>(W::Script::new(3, false), 2, 0, actor);
    assert_matches!(end, End::Turn(()));
    settle(counts, &mut actor);
}

/// The actor fails when it handles the only datagram. Nobody stops the pump, so the failing thread must wake the other
/// threads.
pub(crate) fn the_actor_gives_up_at_once<W: World>() {
    let actor = Memory { gives_up_at: Some(1), ..Memory::default() };
    let (end, counts, actor) = run::<W>(W::Script::new(1, false), 1, 0, actor);
    assert_matches!(end, End::Turn(()));
    settle_without_loss(counts, actor);
}

/// More datagrams arrive than fit into the queue. The pump must count the dropped datagrams exactly.
pub(crate) fn the_queue_is_full<W: World>() {
    let (end, counts, mut actor) = run::<W>(W::Script::new(3, true), 1, 0, Memory::default());
    assert_matches!(end, End::Source(_));
    assert_eq!(counts.received, 3);
    assert_eq!(counts.abandoned, 0);
    settle(counts, &mut actor);
}

/// The actor's deadline has already passed while datagrams arrive and the pump is stopped.
pub(crate) fn a_deadline_passes<W: World>() {
    stop_with_deadline::<W>(Duration::ZERO);
}

/// The actor's deadline is so near that a thread waits for it.
pub(crate) fn a_deadline_comes_soon<W: World>() {
    stop_with_deadline::<W>(Duration::from_micros(50));
}

pub(crate) fn a_deadline_is_far<W: World>() {
    stop_with_deadline::<W>(2 * FAR);
}

fn stop_with_deadline<W: World>(after: Duration) {
    let actor = Memory { due: Some((W::begin() + after, false)), ..Memory::default() };
    let (end, counts, actor) = run::<W>(W::Script::new(1, false), 1, 1, actor);
    assert_matches!(end, End::Stopped);
    settle_without_loss(counts, actor);
}

/// A datagram keeps the actor busy while a deadline comes near. The pump stops only because the turn at this deadline
/// fails.
pub(crate) fn a_deadline_is_kept<W: World>() {
    let due = Some((W::begin() + Duration::from_micros(50), true));
    let actor = Memory { due, ..Memory::default() };
    let (end, counts, mut actor) = run::<W>(W::Script::new(1, false), 1, 0, actor);
    assert_matches!(end, End::Turn(()));
    assert_eq!(actor.due, None);
    settle(counts, &mut actor);
}

/// Another thread asks for a turn, as a reader does, while a datagram keeps the actor busy. Only that turn ends the pump.
pub(crate) fn another_thread_asks_for_a_turn<W: World>() {
    struct Asked<W: World>(Arc<W::Lock<Option<Instant>>>);
    impl<W: World> Turn for Asked<W> {
        type Error = ();

        fn deadline(&self) -> Option<Instant> {
            self.0.with(|due| *due)
        }

        fn set_waker(&mut self, waker: Waker) {
            let (due, now) = (Arc::clone(&self.0), W::begin());
            W::spawn_stopper(move || {
                due.with(|due| *due = Some(now));
                waker.wake();
            });
        }

        fn turn(&mut self, _: &mut Vec<Datagram>) -> Result<(), ()> {
            self.deadline().map_or(Ok(()), |_| Err(()))
        }
    }
    let pump = Pump::<W, _>::new(Arc::new(W::Script::new(1, false)), 1, Arc::default());
    let (end, _) = pump.with_one_reader().run(Asked::<W>(Arc::new(Lock::new(None))));
    assert_matches!(end, End::Turn(()));
}
