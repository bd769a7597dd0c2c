//! Accepts connections, and turns their requests into calls. One port speaks gRPC over HTTP/2, and JSON over both versions.

pub mod authority;
mod requests;
mod responses;
mod routes;

use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use rustix::net::sockopt::{set_socket_keepalive, set_tcp_keepidle};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

use self::authority::Lenient;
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

pub struct Server {
    front: Arc<Front>,
    builder: Builder<TokioExecutor>,
    connections: Arc<Semaphore>,
    places: Places,
    input: Arc<Semaphore>,
    /// When a failed handshake was last logged.
    warned: Mutex<Option<Instant>>,
}

/// For brief calls, and for those that may last, which must not keep out the others.
type Places = [Arc<Semaphore>; 2];
/// A call's place at the member, and at its connection.
type Place = [OwnedSemaphorePermit; 2];

struct Connection {
    /// Three quarters of those of the member.
    places: Places,
    close: Notify,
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
        let connections =
            room(files.saturating_sub(MEMBERS_FILES).clamp(16, MOST_CONNECTIONS) as usize);
        let places = [most as usize; 2].map(room);
        Server { front, builder, connections, places, input: room(INPUT), warned: Mutex::default() }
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
        loop {
            let Ok((socket, _)) = listener.accept().await else {
                sleep(Duration::from_millis(50)).await;
                continue;
            };
            let Ok(place) = Arc::clone(&self.connections).try_acquire_owned() else { continue };
            let (server, tls) = (Arc::clone(&self), tls.clone());
            tokio::spawn(async move { (server.greet(socket, tls).await, place) });
        }
    }

    async fn greet(self: Arc<Self>, socket: TcpStream, tls: Option<Arc<Acceptor>>) {
        let _ = socket.set_nodelay(true);
        // HTTP/1 has no pings, so a quiet watch of a host that is gone would stay for ever.
        let _ = set_socket_keepalive(&socket, true).and(set_tcp_keepidle(&socket, GREETING));
        let Some(tls) = tls else { return self.serve(socket).await };
        let Ok(peer) = socket.peer_addr() else { return };
        match timeout(GREETING, tls.current().accept(socket)).await {
            Ok(Ok(socket)) => self.serve(socket).await,
            Ok(Err(why)) => {
                let Some(why) = tls::explain(&why) else { return };
                let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
                if warned.is_none_or(|it| it.elapsed() > GREETING / 3) {
                    *warned = Some(Instant::now());
                    tracing::warn!("the TLS handshake of {peer} has failed: {why}");
                }
            }
            _ => {}
        }
    }

    async fn serve(self: Arc<Self>, socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) {
        let (input, output) = tokio::io::split(socket);
        let Ok(Ok(input)) = timeout(GREETING, Lenient::new(input)).await else { return };
        let socket = tokio::io::join(input, output);
        let most = self.front.limits.max_concurrent_streams as usize;
        let connection =
            Arc::new(Connection { places: [most - most / 4; 2].map(room), close: Notify::new() });
        let service = service_fn(|request| {
            let answer = routes::answer(Arc::clone(&self), request, Arc::clone(&connection));
            async { Ok::<_, Infallible>(answer.await) }
        });
        tokio::select! {
            _ = self.builder.serve_connection(TokioIo::new(socket), service) => {}
            () = connection.close.notified() => tracing::warn!("a connection is closed, because it does not read responses for which others wait"),
        }
    }
}
