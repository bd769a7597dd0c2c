//! Accepts connections, and turns their requests into calls.
//!
//! One port speaks gRPC over HTTP/2, and the JSON of etcd's gateway over HTTP/1 and HTTP/2.

pub mod authority;
mod calls;
mod connections;
pub mod delivery;
mod http1;
mod http2;
mod pages;
mod port;
pub mod probes;
mod requests;
mod responses;
mod routes;
pub mod timeout;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{self, sleep};

use self::authority::Lenient;
use self::connections::{Slot, Slots};
use self::delivery::{MeteredSocket, Recipient};
pub use self::port::Port;
pub use self::routes::{Route, routes_in_grpc};
use crate::front::Front;
use crate::socket::{Listening, Stream};
use crate::store::auth::MAX_NAME;
use crate::throttle::Throttle;
use crate::tls;

const MAX_CONNECTIONS: u64 = 8192;
/// The connections at `--listen-metrics-urls`. They count as the member's own files.
const MAX_MONITORS: u32 = 64;
/// The requests that each of them may have under way.
const MAX_CALLS_OF_MONITOR: u32 = 4;
/// The number of file descriptors that connections must leave for the member's own files.
const RESERVED_FILES: u64 = 512;
/// The time that a client has for its handshake, and for sending the rest of a request that it has begun.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The memory for all requests, in bytes. The first bytes of each do not count.
const REQUEST_MEMORY: usize = 128 << 20;
/// At a stop, the time for brief calls to finish and for candidates to withdraw.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// The time after that for clients to read their responses and disconnect.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// The longest time that [`Server::stop`] takes.
pub const STOP_TIME: Duration = DRAIN_TIMEOUT.saturating_add(CLOSE_TIMEOUT);

/// Whom a server serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    Clients {
        /// Whether the common name of a client's certificate identifies a user.
        has_certified_users: bool,
    },
    /// They get only pages. Their server has limits of its own: a probe must pass while clients have all connections, and
    /// a port without TLS must not take connections from clients.
    Monitors,
    /// They get only the [calls of peers](crate::peers::ask) and the version, within the limits of monitors.
    Peers,
}

impl Audience {
    pub fn is_clients(self) -> bool {
        matches!(self, Audience::Clients { .. })
    }
}

pub struct Server {
    front: Arc<Front>,
    pub audience: Audience,
    slots: Arc<Slots>,
    max_calls: usize,
    calls: CallLimits,
    /// Has a permit for each byte that requests may still take.
    request_memory: Arc<Semaphore>,
    /// Has a permit for each further page of metrics.
    scrapes: Arc<Semaphore>,
    is_stopping: watch::Sender<bool>,
    refusals: Throttle,
    lack_of_slots: Throttle,
}

/// Limits the number of calls. Those that may last, such as watches, count apart, or they could keep out all others.
struct CallLimits {
    brief: Arc<Semaphore>,
    lasting: Arc<Semaphore>,
}

impl CallLimits {
    fn new(max_calls: usize) -> Self {
        CallLimits {
            brief: Arc::new(Semaphore::new(max_calls)),
            lasting: Arc::new(Semaphore::new(max_calls)),
        }
    }

    fn try_acquire(&self, may_last: bool) -> Option<OwnedSemaphorePermit> {
        let semaphore = if may_last { &self.lasting } else { &self.brief };
        Arc::clone(semaphore).try_acquire_owned().ok()
    }
}

/// Counts a call in the limits of the member and of its connection, until it is dropped.
pub struct CallPermit {
    _of_member: OwnedSemaphorePermit,
    _of_connection: OwnedSemaphorePermit,
}

struct Connection {
    port: Arc<Port>,
    /// They are three quarters of the member's, so that one connection cannot keep out all others.
    calls: CallLimits,
    scrapes: Arc<Semaphore>,
    recipient: Arc<Recipient>,
    /// The user that the client's certificate names, or an empty string.
    certified_user: String,
    /// When a write was last refused unread.
    refused_at: Mutex<Option<time::Instant>>,
}

impl Connection {
    fn refused_at(&self) -> MutexGuard<'_, Option<time::Instant>> {
        self.refused_at.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Raises the process's limit of open files as far as is useful and allowed. Returns how many connections fit into it.
fn raise_file_limit() -> u32 {
    let mut limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.unwrap_or(u64::MAX).min(MAX_CONNECTIONS + RESERVED_FILES);
    limit.current = limit.current.map(|current| current.max(wanted));
    let _ = setrlimit(Resource::Nofile, limit);
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    files.saturating_sub(RESERVED_FILES).clamp(16, MAX_CONNECTIONS) as u32
}

impl Server {
    pub fn new(front: Arc<Front>, audience: Audience) -> Self {
        let (slots, max_calls) = match audience {
            Audience::Clients { .. } => {
                (Slots::new(raise_file_limit()), front.limits.max_concurrent_streams)
            }
            Audience::Monitors | Audience::Peers => {
                (Slots::without_proofs(MAX_MONITORS), MAX_CALLS_OF_MONITOR)
            }
        };
        Server {
            front,
            audience,
            slots,
            max_calls: max_calls as usize,
            calls: CallLimits::new(max_calls as usize),
            scrapes: Arc::new(Semaphore::new(pages::MAX_SCRAPES)),
            request_memory: Arc::new(Semaphore::new(REQUEST_MEMORY)),
            is_stopping: watch::Sender::new(false),
            refusals: Throttle::default(),
            lack_of_slots: Throttle::default(),
        }
    }

    /// Takes no more connections, tells clients to go elsewhere, ends the calls that may last, and lets the others
    /// finish. The member must still run: a candidate that is not withdrawn gets the lock later, unknown to its client.
    pub async fn stop(&self) {
        self.is_stopping.send_replace(true);
        let drain = async {
            if self.audience.is_clients() {
                self.front.wait_for_candidates().await;
            }
            // This polls, because waiting for all permits would take them from the calls that are still arriving.
            while self.calls.brief.available_permits() < self.max_calls {
                sleep(Duration::from_millis(5)).await;
            }
        };
        if time::timeout(DRAIN_TIMEOUT, drain).await.is_err() {
            tracing::warn!(
                "stops with calls unfinished: the key of a waiting Lock or Campaign may stay until its lease ends"
            );
        }
        let _ = time::timeout(CLOSE_TIMEOUT, self.slots.all_free()).await;
    }

    /// Waits until the server begins to stop.
    async fn stopping(&self) {
        let _ = self.is_stopping.subscribe().wait_for(|is_stopping| *is_stopping).await;
    }

    /// Returns `None` if the member or the connection has too many calls of this kind.
    fn admit(&self, connection: &Connection, may_last: bool) -> Option<CallPermit> {
        Some(CallPermit {
            _of_member: self.calls.try_acquire(may_last)?,
            _of_connection: connection.calls.try_acquire(may_last)?,
        })
    }

    /// Serves the connections of one socket, until the server stops.
    pub async fn listen(self: Arc<Self>, listener: Listening, port: Arc<Port>) {
        tokio::select! {
            () = self.stopping() => {}
            () = self.accept(listener, port) => {}
        }
    }

    async fn accept(self: &Arc<Self>, listener: Listening, port: Arc<Port>) {
        loop {
            let Ok(socket) = listener.accept().await else {
                // The process may be out of files, and trying again at once would spin.
                sleep(Duration::from_millis(50)).await;
                continue;
            };
            if self.slots.is_full() && self.audience.is_clients() {
                self.lack_of_slots.warn(format_args!(
                    "all {} connections are taken: a new one replaces the oldest that has shown neither a certificate \
                     nor a request, or is closed",
                    self.slots.count
                ));
            }
            let Some(slot) = self.slots.take().await else { continue };
            let server = Arc::clone(self);
            let port = Arc::clone(&port);
            tokio::spawn(async move {
                tokio::select! {
                    () = slot.evicted() => {}
                    () = server.handshake_and_serve(socket, port, &slot) => {}
                }
            });
        }
    }

    async fn handshake_and_serve(self: Arc<Self>, socket: Stream, port: Arc<Port>, slot: &Slot) {
        let Some(tls) = port.tls.clone() else {
            return self.serve(socket, port, String::new(), slot).await;
        };
        let peer = socket.to_string();
        let address = socket.peer_ip();
        let generation = tls.generation();
        let handshake = async {
            // Each handshake reads the certificates' files again. A peer that sends nothing must not cause that.
            socket.readable().await?;
            tls.current().accept(socket).await
        };
        match self.before_first_request(handshake).await {
            Some(Ok(socket)) => {
                let chain = socket.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
                if self.audience == Audience::Peers {
                    let chain: Vec<&[u8]> = chain.iter().map(|der| &**der).collect();
                    if !address.is_some_and(|address| self.front.admits_peer(&chain, address)) {
                        return;
                    }
                }
                let mut user = String::new();
                if let Some(certificate) = chain.first() {
                    slot.mark_proven();
                    if self.audience == (Audience::Clients { has_certified_users: true }) {
                        let name = tls::common_name(certificate);
                        user = name.filter(|name| name.len() <= MAX_NAME).unwrap_or_default();
                    }
                }
                tokio::select! {
                    biased;
                    why = tls.revocation(&chain, generation) => {
                        self.refusals.warn(format_args!("the connection of {peer} is closed: {why}"));
                    }
                    () = Arc::clone(&self).serve(socket, port, user, slot) => {}
                }
            }
            Some(Err(why)) => {
                if let Some(why) = tls::explain(&why) {
                    self.refusals
                        .warn(format_args!("the TLS handshake of {peer} has failed: {why}"));
                }
            }
            None => {}
        }
    }

    /// Waits for a step before the first request. Returns `None` if it takes too long, or the server stops.
    async fn before_first_request<T>(&self, step: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            done = time::timeout(READ_TIMEOUT, step) => done.ok(),
            () = self.stopping() => None,
        }
    }

    async fn serve(
        self: Arc<Self>,
        socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        port: Arc<Port>,
        certified_user: String,
        slot: &Slot,
    ) {
        let (input, output) = tokio::io::split(socket);
        let Some(Ok(input)) = self.before_first_request(Lenient::new(input)).await else { return };
        let is_http2 = input.is_http2();
        let connection = Arc::new(Connection {
            port,
            calls: CallLimits::new(self.max_calls - self.max_calls / 4),
            scrapes: Arc::new(Semaphore::new(pages::MAX_SCRAPES_OF_CONNECTION)),
            recipient: Arc::new(if is_http2 {
                Recipient::default()
            } else {
                Recipient::over_http1()
            }),
            certified_user,
            refused_at: Mutex::default(),
        });
        let output = MeteredSocket::new(output, Arc::clone(&connection.recipient));
        let socket = tokio::io::join(input, output);
        let served = async {
            if is_http2 {
                http2::serve(&self, socket, &connection, slot).await;
            } else {
                http1::serve(&self, socket, &connection, slot).await;
            }
        };
        tokio::select! {
            () = served => {}
            () = connection.recipient.must_close.notified() => {
                tracing::warn!("a connection is closed, because it does not read responses for which others wait");
            }
        }
    }
}
