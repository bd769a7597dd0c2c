//! Serves a connection of HTTP/2.
//!
//! This uses the crate h2 without hyper, which cannot change a connection's window. That window is how a member pushes
//! back: headers pass it freely, so a surplus write can be refused while its value is still in the client.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use h2::server::{Builder, SendResponse};
use h2::{Ping, PingPong, Reason, SendStream};
use hyper::Response;
use hyper::body::Body;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep, timeout};

use super::connections::Slot;
use super::requests::RequestBody;
use super::responses::Outgoing;
use super::{Connection, Server, routes};
use crate::options::Limits;

/// The bytes that a client may send before they are read: for one call, and on the whole connection.
const STREAM_WINDOW: u32 = 1 << 20;
const WINDOW: u32 = 4 << 20;
/// The window of a connection after one of its writes was refused, for [`NARROW_TIME`] or until no write waits.
const NARROW_WINDOW: u32 = 64 << 10;
const NARROW_TIME: Duration = Duration::from_secs(2);
/// h2 charges up to 256 bytes of this for each small message that is not read yet. So 32,768 may arrive at once.
const SMALL_FRAME_BUDGET: usize = 8 << 20;
const MAX_HEADER_BYTES: u32 = 16 << 10;

fn builder(max_calls: u32) -> Builder {
    let mut builder = Builder::new();
    builder
        // Above our own limits, so that a call beyond them gets an error, and does not wait in its client.
        .max_concurrent_streams(4 * max_calls)
        // By default, h2 would close the connection of a client that gives up many calls at once.
        .max_pending_accept_reset_streams(max_calls as usize)
        .initial_window_size(STREAM_WINDOW)
        .data_frame_budget(SMALL_FRAME_BUDGET)
        .max_header_list_size(MAX_HEADER_BYTES)
        .max_send_buffer_size(16 << 10);
    builder
}

/// Returns when the connection has ended, or its client does not answer pings.
pub async fn serve(
    server: &Arc<Server>,
    socket: impl AsyncRead + AsyncWrite + Unpin,
    connection: &Arc<Connection>,
    slot: &Slot,
) {
    let handshake = builder(server.max_calls as u32).handshake(socket);
    let Some(Ok(mut streams)) = server.before_first_request(handshake).await else { return };
    let pings = streams.ping_pong().expect("it is taken only here");
    let mut silence = pin!(ping_until_silent(pings, &server.front.limits));
    let mut stopping = pin!(server.stopping());
    let mut is_stopping = false;
    loop {
        let accept = poll_fn(|context| {
            streams.set_target_window_size(window(server, connection));
            streams.poll_accept(context)
        });
        tokio::select! {
            accepted = accept => {
                let Some(Ok((request, responder))) = accepted else { return };
                slot.mark_proven();
                let request = request.map(RequestBody::Http2);
                let connection = Arc::clone(connection);
                let answer = routes::answer(Arc::clone(server), request, Instant::now(), connection);
                tokio::spawn(respond(Box::pin(answer), responder));
            }
            () = &mut stopping, if !is_stopping => {
                is_stopping = true;
                // This sends GOAWAY, so that the client makes its next calls elsewhere.
                streams.graceful_shutdown();
            }
            () = &mut silence => return,
        }
    }
}

fn window(server: &Server, connection: &Connection) -> u32 {
    let was_refused = connection.refused_at().is_some_and(|at| at.elapsed() < NARROW_TIME);
    if was_refused && server.front.has_waiting_writes() { NARROW_WINDOW } else { WINDOW }
}

async fn ping_until_silent(mut client: PingPong, limits: &Limits) {
    loop {
        sleep(limits.grpc_keepalive_interval).await;
        let Ok(Ok(_)) = timeout(limits.grpc_keepalive_timeout, client.ping(Ping::opaque())).await
        else {
            return;
        };
    }
}

/// Sends the response of one call. If the client resets the stream, the call is dropped, which ends it.
async fn respond(
    answer: impl Future<Output = Response<Outgoing>>,
    mut responder: SendResponse<Bytes>,
) -> Result<(), h2::Error> {
    let (head, mut body) = tokio::select! {
        biased;
        reason = poll_fn(|context| responder.poll_reset(context)) => return Err(reason?.into()),
        response = answer => response.into_parts(),
    };
    let mut stream =
        responder.send_response(Response::from_parts(head, ()), body.is_end_stream())?;
    while !body.is_end_stream() {
        let frame = tokio::select! {
            biased;
            reason = poll_fn(|context| stream.poll_reset(context)) => return Err(reason?.into()),
            frame = body.next_frame() => frame,
        };
        let Some(frame) = frame else { return stream.send_data(Bytes::new(), true) };
        match frame.into_data() {
            Ok(bytes) => {
                wait_for_room(&mut stream).await?;
                stream.send_data(bytes, body.is_end_stream())?;
            }
            Err(frame) => return stream.send_trailers(frame.into_trailers().unwrap_or_default()),
        }
    }
    Ok(())
}

/// Waits until the client has taken most of what was sent. h2 would buffer any amount.
async fn wait_for_room(stream: &mut SendStream<Bytes>) -> Result<(), h2::Error> {
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        poll_fn(|context| stream.poll_capacity(context)).await.ok_or(Reason::CANCEL)??;
    }
    Ok(())
}
