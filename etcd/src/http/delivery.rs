//! Sends a large response piece by piece, and closes a connection that has stopped reading it.
//!
//! A response holds its [memory](crate::front::response_memory) until the client has read it. A slow client keeps it for
//! as long as it takes: if its connection were closed, it would ask again, and the work so far would be lost. Only a
//! client that takes nothing is closed, and only while other responses wait for the memory.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::AsyncWrite;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::sleep;

use crate::front::response_memory::{Grant, MAX_LARGE};
use crate::front::workers::Lane;

/// The time between two checks of a client's progress.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A connection is closed after this many checks in a row at which it has taken nothing at all.
///
/// Checks are counted in place of time. While the member is busy or paused, it neither sends nor checks, so its own delay
/// is never blamed on a client.
const MAX_IDLE_CHECKS: u32 = 50;
/// The same for a response that stands still while others on its connection move. They may share a slow link.
const MAX_STARVED_CHECKS: u32 = 600;
/// The number of pieces that a worker encodes at a time.
const BATCH: usize = 8;

/// The encoding of a response, which is produced as it is asked for.
pub type Encoding = Box<dyn Iterator<Item = Vec<u8>> + Send>;

/// A connection, as the reader of large responses.
#[derive(Debug, Default)]
pub struct Recipient {
    /// Grows with each piece that it has taken, and with each write to its socket.
    taken: AtomicU64,
    /// Tells the connection's task to close it.
    pub must_close: Notify,
    /// HTTP/1 sends one response at a time, and each piece as a chunk.
    pub is_http1: bool,
}

impl Recipient {
    pub fn over_http1() -> Self {
        Recipient { is_http1: true, ..Recipient::default() }
    }
}

/// The socket of a connection, whose writes count as progress. Pieces alone would not do: HTTP/2 interleaves the frames
/// of all responses, so megabytes may cross a slow link before any piece is whole.
pub struct MeteredSocket<W> {
    socket: W,
    recipient: Arc<Recipient>,
}

impl<W> MeteredSocket<W> {
    pub fn new(socket: W, recipient: Arc<Recipient>) -> Self {
        MeteredSocket { socket, recipient }
    }

    fn count(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if matches!(written, Poll::Ready(Ok(1..))) {
            self.recipient.taken.fetch_add(1, Relaxed);
        }
        written
    }
}

impl<W: AsyncWrite + Unpin> AsyncWrite for MeteredSocket<W> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write(context, bytes);
        self.count(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write_vectored(context, slices);
        self.count(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

/// Counts the pieces of one response.
#[derive(Default)]
struct Progress {
    offered: AtomicU64,
    taken: AtomicU64,
}

/// A response that is being sent. Each of its pieces keeps it alive, and with it the memory.
struct InFlight {
    progress: Arc<Progress>,
    recipient: Arc<Recipient>,
    _grant: Grant,
    /// Dropping it tells that the last piece is gone.
    _is_gone: oneshot::Sender<()>,
}

/// A piece that the connection has not written to its socket yet. The connection drops it once it has.
struct Piece {
    bytes: Vec<u8>,
    response: Arc<InFlight>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        self.response.progress.taken.fetch_add(1, Relaxed);
        self.response.recipient.taken.fetch_add(1, Relaxed);
    }
}

/// Sends a response into the body of its call. Returns once the connection has taken all of it, or is closed.
pub async fn deliver(
    encoding: Encoding,
    grant: Grant,
    body: mpsc::Sender<Bytes>,
    recipient: Arc<Recipient>,
    encoders: Lane,
) {
    let is_contended = grant.contention();
    // Even the first piece of such a response takes long, because it needs the length of the whole.
    let encoders = (grant.bytes > MAX_LARGE).then_some(encoders);
    let progress = Arc::new(Progress::default());
    let (is_gone_sender, is_gone) = oneshot::channel();
    let response = Arc::new(InFlight {
        progress: Arc::clone(&progress),
        recipient: Arc::clone(&recipient),
        _grant: grant,
        _is_gone: is_gone_sender,
    });
    let send = async {
        match encoders {
            Some(encoders) => send_from_workers(encoding, response, &body, &encoders).await,
            None => {
                send_pieces(encoding, &response, &body).await;
                drop(response);
            }
        }
        let _ = is_gone.await;
    };
    tokio::select! {
        () = send => {}
        () = close_when_stalled(&progress, &recipient, is_contended) => {}
    }
}

/// Returns false if the call has ended before all pieces were sent.
async fn send_pieces(
    pieces: impl IntoIterator<Item = Vec<u8>>,
    response: &Arc<InFlight>,
    body: &mpsc::Sender<Bytes>,
) -> bool {
    for bytes in pieces {
        response.progress.offered.fetch_add(1, Relaxed);
        let piece = Piece { bytes, response: Arc::clone(response) };
        if body.send(Bytes::from_owner(piece)).await.is_err() {
            return false;
        }
        // Other calls get their turn, even if the client reads as fast as this encodes.
        tokio::task::yield_now().await;
    }
    true
}

async fn send_from_workers(
    mut encoding: Encoding,
    response: Arc<InFlight>,
    body: &mpsc::Sender<Bytes>,
    encoders: &Lane,
) {
    loop {
        let Ok(worker) = encoders.enter().await else { return };
        let encode = move || (encoding.by_ref().take(BATCH).collect::<Vec<_>>(), encoding);
        let Ok((pieces, rest)) = worker.run(encode).await else { return };
        encoding = rest;
        let is_last = pieces.len() < BATCH;
        if !send_pieces(pieces, &response, body).await {
            break;
        }
        if is_last {
            return;
        }
    }
    // Freeing the rest of a list of a million keys takes long too.
    if let Ok(worker) = encoders.enter().await {
        let _ = worker.run(move || drop(encoding)).await;
    }
}

/// Closes the connection if it has stalled while other responses wait. Never returns.
async fn close_when_stalled(
    progress: &Progress,
    recipient: &Recipient,
    is_contended: impl Fn() -> bool,
) {
    let mut of_response = Standstill::default();
    let mut of_connection = Standstill::default();
    loop {
        sleep(CHECK_INTERVAL).await;
        let taken = progress.taken.load(Relaxed);
        // With nothing to take, the client waits for the member.
        let has_offer = taken < progress.offered.load(Relaxed);
        let starved_checks = of_response.check(taken, has_offer);
        let idle_checks = of_connection.check(recipient.taken.load(Relaxed), has_offer);
        // In HTTP/1, whatever the connection takes is of this response, whose one piece may take long.
        let is_starved = !recipient.is_http1 && starved_checks >= MAX_STARVED_CHECKS;
        let is_stalled = idle_checks >= MAX_IDLE_CHECKS || is_starved;
        if is_stalled && is_contended() {
            recipient.must_close.notify_one();
        }
    }
}

/// Measures for how long a count of taken pieces has not changed.
#[derive(Default)]
struct Standstill {
    taken: u64,
    checks: u32,
}

impl Standstill {
    /// Returns the number of checks in a row at which a piece was on offer and none had been taken.
    fn check(&mut self, taken: u64, has_offer: bool) -> u32 {
        let stands_still = has_offer && taken == self.taken;
        self.checks = if stands_still { self.checks.saturating_add(1) } else { 0 };
        self.taken = taken;
        self.checks
    }
}
