//! Accepts connections, and turns their requests into calls. One port speaks gRPC over HTTP/2, and JSON over both versions.

pub mod authority;
mod connections;
pub mod delivery;
pub mod probes;
mod requests;
mod responses;
mod routes;
pub mod timeout;

use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use rustix::net::sockopt::{set_socket_keepalive, set_tcp_keepidle};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{self, sleep};

use self::authority::Lenient;
use self::connections::{Seat, Seats};
use self::delivery::Recipient;
use crate::front::Front;
use crate::tls::{self, Acceptor};

const MOST_CONNECTIONS: u64 = 8192;
/// The open files that connections leave to the member.
const MEMBERS_FILES: u64 = 512;
/// The time for a connection to say what it speaks, and for a request to arrive.
const GREETING: Duration = Duration::from_secs(30);
/// The bytes that a client may send on a connection before they are read. The crate h2 also derives from it how many small
/// messages may arrive at once: 32,768.
const WINDOW: u32 = 16 << 20;
/// The memory for requests, in bytes. The first bytes of each do not count.
const INPUT: usize = 128 << 20;
/// At a stop, the time for brief calls to finish and for candidates to withdraw.
const DRAIN: Duration = Duration::from_secs(3);
/// The time after that for clients to take their responses and leave.
const FAREWELL: Duration = Duration::from_millis(500);
/// The longest time that [`Server::stop`] takes.
pub const STOP_TIME: Duration = DRAIN.saturating_add(FAREWELL);

pub struct Server {
    front: Arc<Front>,
    builder: Builder<TokioExecutor>,
    seats: Arc<Seats>,
    places: Places,
    input: Arc<Semaphore>,
    is_stopping: watch::Sender<bool>,
    failed_handshakes: Throttle,
    lack_of_seats: Throttle,
}

/// Keeps clients from filling the log with one warning. It has the time of the last one.
#[derive(Default)]
struct Throttle(Mutex<Option<Instant>>);

impl Throttle {
    const PAUSE: Duration = Duration::from_secs(10);

    fn warn(&self, warning: std::fmt::Arguments<'_>) {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if last.is_none_or(|last| last.elapsed() > Throttle::PAUSE) {
            *last = Some(Instant::now());
            tracing::warn!("{warning}");
        }
    }
}

/// For brief calls, and for those that may last, which must not keep out the others.
type Places = [Arc<Semaphore>; 2];
/// A call's place at the member, and at its connection.
type Place = [OwnedSemaphorePermit; 2];

struct Connection {
    /// Three quarters of those of the member.
    places: Places,
    recipient: Arc<Recipient>,
}

fn room(size: usize) -> Arc<Semaphore> {
    Arc::new(Semaphore::new(size))
}

impl Server {
    pub fn new(front: Arc<Front>) -> Self {
        let (limit, most) = (getrlimit(Resource::Nofile), front.limits.max_concurrent_streams);
        let wanted = limit.maximum.unwrap_or(u64::MAX).min(MOST_CONNECTIONS + MEMBERS_FILES);
        let _ = setrlimit(
            Resource::Nofile,
            Rlimit { current: limit.current.map(|it| it.max(wanted)), ..limit },
        );
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .http1()
            .timer(TokioTimer::new())
            .header_read_timeout(10 * GREETING)
            .max_buf_size(64 << 10);
        (builder.http2().timer(TokioTimer::new()))
            .keep_alive_interval(4 * GREETING)
            .keep_alive_timeout(GREETING)
            .max_concurrent_streams(4 * most)
            // A client that gives up many calls at once is no attack.
            .max_pending_accept_reset_streams(most as usize)
            .initial_connection_window_size(WINDOW)
            .initial_stream_window_size(WINDOW / 16)
            .max_send_buf_size(16 << 10);
        Server {
            front,
            builder,
            seats: Seats::new(
                files.saturating_sub(MEMBERS_FILES).clamp(16, MOST_CONNECTIONS) as u32
            ),
            places: [most as usize; 2].map(room),
            input: room(INPUT),
            is_stopping: watch::Sender::new(false),
            failed_handshakes: Throttle::default(),
            lack_of_seats: Throttle::default(),
        }
    }

    /// Takes no more connections, tells clients to go elsewhere, ends the calls that may last, and lets the others
    /// finish. The member must still run: a candidate that is not withdrawn gets the lock later, unknown to its client.
    pub async fn stop(&self) {
        self.is_stopping.send_replace(true);
        let [brief, _] = &self.places;
        let drain = async {
            self.front.without_candidates().await;
            // Waiting in the semaphore's queue would refuse the calls that are still on their way here.
            while brief.available_permits() < self.front.limits.max_concurrent_streams as usize {
                sleep(Duration::from_millis(5)).await;
            }
        };
        if time::timeout(DRAIN, drain).await.is_err() {
            tracing::warn!(
                "stops with calls unfinished: the key of a waiting Lock or Campaign may stay until its lease ends"
            );
        }
        let _ = time::timeout(FAREWELL, self.seats.empty()).await;
    }

    /// Waits until the server begins to stop.
    async fn stopping(&self) {
        let _ = self.is_stopping.subscribe().wait_for(|is_stopping| *is_stopping).await;
    }

    fn place(&self, connection: &Connection, may_last: bool) -> Option<Place> {
        let take = |all: &Places| Arc::clone(&all[usize::from(may_last)]).try_acquire_owned().ok();
        Some([take(&self.places)?, take(&connection.places)?])
    }

    pub async fn listen(self: Arc<Self>, listener: TcpListener, tls: Option<Arc<Acceptor>>) {
        if let (Some(tls), Ok(address)) = (&tls, listener.local_addr()) {
            for warning in tls.warnings() {
                tracing::warn!("https://{address}: {warning}");
            }
        }
        tokio::select! {
            () = self.stopping() => {}
            () = self.accept(listener, tls) => {}
        }
    }

    async fn accept(self: &Arc<Self>, listener: TcpListener, tls: Option<Arc<Acceptor>>) {
        loop {
            let Ok((socket, _)) = listener.accept().await else {
                sleep(Duration::from_millis(50)).await;
                continue;
            };
            if self.seats.is_full() {
                self.lack_of_seats.warn(format_args!(
                    "all {} connections are taken: a new one replaces the oldest that has shown neither a certificate \
                     nor a request, or is closed",
                    self.seats.count
                ));
            }
            let Some(seat) = self.seats.take().await else { continue };
            let server = Arc::clone(self);
            let tls = tls.clone();
            tokio::spawn(async move {
                tokio::select! {
                    () = seat.lost() => {}
                    () = server.greet(socket, tls, &seat) => {}
                }
            });
        }
    }

    async fn greet(self: Arc<Self>, socket: TcpStream, tls: Option<Arc<Acceptor>>, seat: &Seat) {
        let _ = socket.set_nodelay(true);
        // HTTP/1 has no pings, so a quiet watch of a host that is gone would stay for ever.
        let _ = set_socket_keepalive(&socket, true).and(set_tcp_keepidle(&socket, GREETING));
        // Otherwise the kernel takes megabytes at a time, and a slow client seems to read nothing in between.
        #[cfg(target_os = "linux")]
        let _ = socket2::SockRef::from(&socket).set_tcp_notsent_lowat(128 << 10);
        let Some(tls) = tls else { return self.serve(socket, seat).await };
        let Ok(peer) = socket.peer_addr() else { return };
        let handshake = async {
            // The files are read only for a peer that says something.
            socket.readable().await?;
            tls.current().accept(socket).await
        };
        match self.greeting(handshake).await {
            Some(Ok(socket)) => {
                if socket.get_ref().1.peer_certificates().is_some() {
                    seat.keep();
                }
                self.serve(socket, seat).await;
            }
            Some(Err(why)) => {
                if let Some(why) = tls::explain(&why) {
                    self.failed_handshakes
                        .warn(format_args!("the TLS handshake of {peer} has failed: {why}"));
                }
            }
            None => {}
        }
    }

    /// Waits for a step before the first request. Returns `None` if it takes too long, or the server stops.
    async fn greeting<T>(&self, step: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            done = time::timeout(GREETING, step) => done.ok(),
            () = self.stopping() => None,
        }
    }

    async fn serve(
        self: Arc<Self>,
        socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        seat: &Seat,
    ) {
        let (input, output) = tokio::io::split(socket);
        let Some(Ok(input)) = self.greeting(Lenient::new(input)).await else { return };
        let socket = tokio::io::join(input, output);
        let most = self.front.limits.max_concurrent_streams as usize;
        let connection = Arc::new(Connection {
            places: [most - most / 4; 2].map(room),
            recipient: Arc::default(),
        });
        let service = service_fn(|request| {
            seat.keep();
            let answer = routes::answer(Arc::clone(&self), request, Arc::clone(&connection));
            async { Ok::<_, Infallible>(answer.await) }
        });
        let mut served = pin!(self.builder.serve_connection(TokioIo::new(socket), service));
        tokio::select! {
            _ = &mut served => {}
            () = connection.recipient.must_close.notified() => tracing::warn!("a connection is closed, because it does not read responses for which others wait"),
            () = self.stopping() => {
                // In HTTP/2 this sends GOAWAY, so that clients make their next calls elsewhere.
                served.as_mut().graceful_shutdown();
                let _ = served.await;
            }
        }
    }
}
