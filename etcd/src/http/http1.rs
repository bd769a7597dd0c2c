//! Serves a connection of HTTP/1.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

use super::connections::Slot;
use super::requests::RequestBody;
use super::{Connection, Server, routes};

/// An idle connection is closed after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns when the connection has ended.
pub async fn serve(
    server: &Arc<Server>,
    socket: impl AsyncRead + AsyncWrite + Unpin,
    connection: &Arc<Connection>,
    slot: &Slot,
) {
    let service = service_fn(|request| {
        slot.mark_proven();
        let request = request.map(RequestBody::Http1);
        let answer =
            routes::answer(Arc::clone(server), request, Instant::now(), Arc::clone(connection));
        async { Ok::<_, !>(answer.await) }
    });
    let mut builder = Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).max_buf_size(64 << 10);
    let mut served = pin!(builder.serve_connection(TokioIo::new(socket), service));
    tokio::select! {
        _ = &mut served => {}
        () = server.stopping() => {
            served.as_mut().graceful_shutdown();
            let _ = served.await;
        }
    }
}
