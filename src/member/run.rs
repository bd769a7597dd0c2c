//! Runs one role of a member, or a client, on its own threads and over a real socket.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, TryRecvError, bounded, select};
use synod_paxos::State;
use synod_paxos::limits::MAX_DATAGRAM;

use crate::env::Environment;
use crate::env::bell::Bell;
use crate::env::counters::Counters;
use crate::env::histogram::Histogram;
use crate::env::threads::Native;
use crate::host::Host;
use crate::host::actor::HostedActor;
use crate::host::error::{HostError, copy_io_error};
use crate::host::liveness::keep_alive::{KeepAlive, MIN_BUSY};
use crate::host::membership::admission::Admission;
use crate::host::prepared::Prepared;
use crate::host::stop::Stop;
use crate::host::telemetry::meter::LastReading;
use crate::membership::party::Party;
use crate::net::pump::door::Door;
use crate::net::pump::{End, Pump, Source, Turn};
use crate::net::udp::timer::QuicTimer;
use crate::net::udp::{Network, Udp};
use crate::storage::journal::Journal;

/// The maximum number of datagrams that wait between the socket and the actor.
pub const QUEUE: usize = 4 * 1024;

/// A running role, which stops when this value is dropped; the drop waits until the role has ended.
pub struct Running {
    address: SocketAddr,
    probe: Probe,
    takes_part: Arc<AtomicBool>,
    thread: Arc<RoleThread>,
    /// A copy of the reason why the role has ended. It stays empty after a panic.
    end: Arc<OnceLock<End<HostError>>>,
    ended: Receiver<()>,
}

/// The thread of a role, which any other thread can stop. It has the function that tells the role to stop. That keeps the
/// socket open, so it goes once the thread is joined.
pub(crate) struct RoleThread(Mutex<Option<(Box<TellToStop>, JoinHandle<Ended>)>>);

type TellToStop = dyn Fn() + Send;

impl RoleThread {
    /// Stops the role, and waits until it has ended. Only the first caller gets the result.
    pub(crate) fn stop(&self) -> Option<Ended> {
        let mut running = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (tell_to_stop, handle) = running.take()?;
        tell_to_stop();
        handle.join().ok()
    }
}

/// What another thread can see of a role. It does not keep the socket open.
#[derive(Clone, Debug)]
pub struct Probe {
    pub counters: Arc<Counters>,
    pub reading: LastReading,
    pub socket: Weak<Udp>,
    /// `None` for an acceptor.
    pub snapshot_syncs: Option<Arc<Mutex<Histogram>>>,
}

/// The reason why a role ended, and its last state.
#[derive(Debug)]
pub struct Ended {
    /// The reason why the role ended.
    pub end: End<HostError>,
    /// The last state of the role; `None` if the role could not start or has panicked.
    pub state: Option<State>,
}

/// Starts a role of a member, or a client, on this socket. Datagrams come from `source`, which is either the socket
/// itself or a layer in front of it, such as a lossy network. If the member has both roles, `doors` lead to this one
/// and to the other.
pub fn run<A: HostedActor, S: Source>(
    role: Prepared<A, impl Journal + 'static>,
    socket: Arc<Udp>,
    source: Arc<S>,
    doors: Option<[Door<Native>; 2]>,
    environment: Environment,
) -> io::Result<Running> {
    let address = socket.address();
    let counters = doors.as_ref().map(|[own, _]| Arc::clone(own.counters())).unwrap_or_default();
    let takes_part = role.services.membership.admission.as_ref().map(Admission::taking_part);
    let takes_part = takes_part.unwrap_or_else(|| Arc::new(AtomicBool::new(true)));
    let name = format!("synod-{}", role.actor.name());
    let counted = Arc::clone(&counters);
    let (alive, ended) = bounded(0);
    let (clock, ear) = (environment.clone(), Arc::clone(&socket));
    // An acceptor waits for its disk in most turns, and the socket's buffer could overflow in that time.
    let Network { buffer, buffer_wanted, .. } = socket.network();
    let needs_one_reader = matches!(role.me.party(), Party::Leader(_)) && buffer >= buffer_wanted;
    let reading = LastReading::default();
    let probe = Probe {
        counters: Arc::clone(&counters),
        reading: Arc::clone(&reading),
        socket: Arc::downgrade(&socket),
        snapshot_syncs: role.services.role.leader().and_then(|it| it.snapshots.snapshotter.syncs()),
    };
    let bell = role.services.bell.clone();
    let keep_alive = Arc::clone(&role.services.keep_alive);
    let party = role.me.party();
    let interval = KeepAlive::interval(party, role.actor.heartbeat_interval());
    let start = move || {
        let mut host = Host::start(role, socket, counted, environment)?;
        host.telemetry.last_reading = Some(reading);
        Ok(host)
    };
    let pump: Pump<Native, S> = Pump::new(source, QUEUE, Arc::clone(&counters)).with_doors(doors);
    let mut pump = if needs_one_reader { pump.with_one_reader() } else { pump };
    let stopper = pump.stopper();
    let speaker = Speaker {
        keep_alive: Arc::clone(&keep_alive),
        party,
        door: pump.side_door(),
        socket: Arc::downgrade(&ear),
        clock: clock.clone(),
    };
    let speaker = speaker.start(interval)?;
    let quic_timer = if ear.is_owner() { Some(QuicTimer::start(Arc::clone(&ear))?) } else { None };
    let end = Arc::<OnceLock<_>>::default();
    let own_end = Arc::clone(&end);
    let body = move || {
        let _alive = (alive, RingsAtEnd(bell));
        let _threads = (speaker, quic_timer);
        let ended = live(pump, start, |host| redirect_clients(host, &ear, &clock));
        own_end.get_or_init(|| copy_of(&ended.end));
        ended
    };
    let handle = thread::Builder::new().name(name).spawn(body)?;
    let stop = Box::new(move || {
        keep_alive.stop();
        stopper.stop();
    });
    let thread = Arc::new(RoleThread(Mutex::new(Some((stop, handle)))));
    Ok(Running { address, probe, takes_part, thread, end, ended })
}

/// Copies the reason for an end, so that each task which waits for the role can be told.
fn copy_of(end: &End<HostError>) -> End<HostError> {
    match end {
        End::Stopped => End::Stopped,
        End::Source(error) => End::Source(copy_io_error(error)),
        End::Turn(error) => End::Turn(error.copy()),
        End::Panicked => End::Panicked,
        End::Thread(error) => End::Thread(copy_io_error(error)),
    }
}

/// The thread that runs a role's [`KeepAlive`].
struct Speaker {
    keep_alive: Arc<KeepAlive>,
    party: Party,
    door: Door<Native>,
    socket: Weak<Udp>,
    clock: Environment,
}

/// Ends a [`Speaker`] when it is dropped, and waits for that: the socket must be free once the role has ended.
struct RunningSpeaker(Option<(Sender<()>, JoinHandle<()>)>);

impl Speaker {
    fn start(self, interval: Duration) -> io::Result<RunningSpeaker> {
        let (runs, ended) = bounded(0);
        let body = move || {
            loop {
                select! {
                    recv(ended) -> _ => return,
                    recv(self.keep_alive.work_begun()) -> _ => self.watch_work(interval, &ended),
                }
            }
        };
        let thread = thread::Builder::new().name("synod-keep-alive".to_owned()).spawn(body)?;
        Ok(RunningSpeaker(Some((runs, thread))))
    }

    /// Speaks for the role whenever that is due, until it has no more work, or has ended.
    fn watch_work(&self, interval: Duration, ended: &Receiver<()>) {
        let mut pause = interval.min(MIN_BUSY);
        while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            self.speak();
            if !self.keep_alive.has_work() {
                return;
            }
            pause = interval;
        }
    }

    fn speak(&self) {
        let Some(busy_for) = self.keep_alive.busy_for(self.party, self.clock.now()) else { return };
        let Some(socket) = self.socket.upgrade() else { return };
        self.keep_alive.repeat(&socket);
        self.door.serve_waiting(&mut self.keep_alive.answerer(busy_for, &socket));
    }
}

impl Drop for RunningSpeaker {
    fn drop(&mut self) {
        if let Some((runs, thread)) = self.0.take() {
            drop(runs);
            let _ = thread.join();
        }
    }
}

struct RingsAtEnd(Bell);

impl Drop for RingsAtEnd {
    fn drop(&mut self) {
        self.0.ring();
    }
}

fn live<A: HostedActor, S: Source, J: Journal + 'static>(
    pump: Pump<Native, S>,
    start: impl FnOnce() -> Result<Host<A, Arc<Udp>, J>, Stop>,
    redirect_clients: impl FnOnce(&mut Host<A, Arc<Udp>, J>),
) -> Ended {
    match start() {
        Err(stop) => Ended { end: End::Turn(stop.into()), state: None },
        Ok(host) => {
            let (end, mut host) = pump.run(host);
            if let (End::Stopped, Some(host)) = (&end, &mut host) {
                match host.hand_over().map_err(HostError::from) {
                    Ok(true) => redirect_clients(host),
                    Ok(false) => {}
                    Err(error) => tracing::warn!("{}: cannot hand over: {error}", host.me().name()),
                }
            }
            Ended { end: end.map(HostError::from), state: host.map(Host::into_state) }
        }
    }
}

/// The time for which a leader still answers clients after it has handed over to another leader.
const REDIRECT_TIME: Duration = Duration::from_millis(30);

/// Tells clients to contact another leader after a handover. Without a redirect, a client might send its next request
/// to the stopped leader, and would have to wait for the timeout.
fn redirect_clients<A: HostedActor, J: Journal>(
    host: &mut Host<A, Arc<Udp>, J>,
    socket: &Udp,
    clock: &Environment,
) {
    let (until, mut buffer) = (clock.now() + REDIRECT_TIME, vec![0; MAX_DATAGRAM + 1]);
    while clock.now() < until
        && let Ok(received) = socket.receive_by(&mut buffer, until)
    {
        let mut batch = Vec::new();
        socket.admit(received, &buffer, &mut batch);
        if !batch.is_empty() && host.turn(&mut batch).is_err() {
            return;
        }
    }
}

impl Running {
    /// The local address of the role's socket.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The counters of the role.
    pub fn counters(&self) -> Arc<Counters> {
        Arc::clone(&self.probe.counters)
    }

    pub(crate) fn probe(&self) -> Probe {
        self.probe.clone()
    }

    /// True once the role takes part in the cluster. Until then, it waits for answers from other members.
    pub fn takes_part(&self) -> bool {
        self.takes_part.load(Ordering::Relaxed)
    }

    /// A channel that closes when the role has ended, for any reason.
    pub fn ended(&self) -> &Receiver<()> {
        &self.ended
    }

    /// Stops the role after it has handled all datagrams in its queue. A leader ends the command that it is applying,
    /// and leaves a backlog to its next start. Returns `None` if the role panicked.
    pub fn stop(self) -> Option<Ended> {
        self.thread.stop().or_else(|| Some(Ended { end: copy_of(self.end.get()?), state: None }))
    }

    /// Returns why the role has ended; `None` while it runs.
    pub(crate) fn end(&self) -> Option<End<HostError>> {
        let has_ended = self.ended.try_recv() == Err(TryRecvError::Disconnected);
        has_ended.then(|| self.end.get().map_or(End::Panicked, copy_of))
    }

    pub(crate) fn thread(&self) -> Arc<RoleThread> {
        Arc::clone(&self.thread)
    }
}

/// Stops the role and waits until it has ended, as [`Running::stop`] does. The drop also waits for the end of a disk
/// sync, and until a snapshot that the role has fetched is read. Once the role has stopped, the socket and the data
/// directory are free again.
impl Drop for Running {
    fn drop(&mut self) {
        self.thread.stop();
    }
}

impl fmt::Debug for Running {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Running({})", self.address)
    }
}
