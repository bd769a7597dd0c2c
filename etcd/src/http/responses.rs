//! Sends the responses of a call and its final status, in gRPC or in JSON.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, Response, StatusCode};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::CallPermit;
use super::delivery::{Encoding, Recipient, deliver};
use crate::api::Message;
use crate::api::framing::Format;
use crate::api::pieces::Pieces;
use crate::api::status::*;
use crate::front::Front;
use crate::front::response_memory::Reservation;
use crate::front::workers::Lane;
use crate::metrics::calls::SENT_BYTES;

/// The end into which a call sends its responses.
pub struct Responses {
    /// The memory for the next response.
    pub reservation: Reservation,
    format: Format,
    body: mpsc::Sender<Bytes>,
    recipient: Arc<Recipient>,
    encoders: Lane,
}

impl Responses {
    /// Sends a message. It first waits for memory, unless the call has reserved that.
    pub async fn send(&mut self, message: impl Message) -> Result<()> {
        if self.reservation.is_empty() {
            self.reservation.reserve(message.encoded_len()).await;
        }
        self.send_all(std::iter::once(message)).await
    }

    /// Sends messages that are small together, or for which the call has reserved memory.
    pub async fn send_all<M: Message>(
        &mut self,
        messages: impl Iterator<Item = M> + Send + 'static,
    ) -> Result<()> {
        let format = self.format;
        let Some(grant) = self.reservation.take_grant() else {
            for message in messages {
                self.body.send(format.encode(&message).into()).await.map_err(|_| STOPPED)?;
            }
            return Ok(());
        };
        let encoding: Encoding = if format == Format::JsonStream && self.recipient.is_http1 {
            // Each piece becomes a chunk, and clients such as etcd3gw decode each chunk by itself.
            Box::new(messages.map(move |message| format.encode(&message)))
        } else {
            Box::new(messages.flat_map(move |message| Pieces::new(format, message)))
        };
        let recipient = Arc::clone(&self.recipient);
        let delivery =
            deliver(encoding, grant, self.body.clone(), recipient, self.encoders.clone());
        // A task of its own, because the pieces hold their memory even if the call ends first.
        tokio::spawn(delivery).await.map_err(|_| STOPPED)
    }
}

/// The body of an HTTP response: the messages of a call, and then how it has ended.
pub struct Outgoing {
    format: Format,
    /// The bytes that were awaited before the head was sent, because an early error changes the head.
    first: Option<Bytes>,
    /// `None` once all its messages are taken.
    call: Option<RunningCall>,
    /// `None` once the end of the call is sent.
    permit: Option<CallPermit>,
}

struct RunningCall {
    messages: mpsc::Receiver<Bytes>,
    end: End,
}

enum End {
    /// The call has ended before the head of its response was sent.
    Known(Result<()>),
    /// The call goes on in this task. Dropping this ends it, as when the client leaves.
    Awaited(JoinHandle<Result<()>>),
}

impl Drop for End {
    fn drop(&mut self) {
        if let End::Awaited(task) = self {
            task.abort();
        }
    }
}

/// Polls a call, and turns a panic into its error.
fn poll_guarded(
    call: Pin<&mut impl Future<Output = Result<()>>>,
    context: &mut Context<'_>,
) -> Poll<Result<()>> {
    catch_unwind(AssertUnwindSafe(|| call.poll(context))).unwrap_or(Poll::Ready(Err(PANICKED)))
}

impl Outgoing {
    /// Runs a call, and returns once it has its first response or has ended.
    ///
    /// Most calls end with their first response. Only the others get a task of their own: each hand-over between tasks
    /// waits for all others that are ready to run.
    pub async fn start<F: Future<Output = Result<()>> + Send + 'static>(
        format: Format,
        front: &Front,
        recipient: Arc<Recipient>,
        permit: CallPermit,
        call: impl FnOnce(Responses) -> F,
    ) -> Response<Outgoing> {
        let (sender, mut messages) = mpsc::channel(1);
        let mut call = Box::pin(call(Responses {
            reservation: front.response_memory.reservation(),
            format,
            body: sender,
            recipient,
            encoders: front.workers.encoders.clone(),
        }));
        let (first, end) = tokio::select! {
            biased;
            ended = poll_fn(|context| poll_guarded(call.as_mut(), context)) => match ended {
                Err(why) if messages.is_empty() => return Outgoing::error(format, &why),
                ended => (None, End::Known(ended)),
            },
            Some(first) = messages.recv() => {
                SENT_BYTES.add(first.len() as u64);
                (Some(first), End::Awaited(tokio::spawn(call)))
            }
        };
        let call = Some(RunningCall { messages, end });
        Outgoing { format, first, call, permit: Some(permit) }.with_head(200)
    }

    pub fn json(status: u16, value: &serde_json::Value) -> Response<Outgoing> {
        Outgoing::text(status, "application/json", value.to_string().into())
    }

    pub fn text(status: u16, content_type: &'static str, text: Bytes) -> Response<Outgoing> {
        let body = Outgoing { format: Format::Json, first: Some(text), call: None, permit: None };
        let mut response = body.with_head(status);
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        response
    }

    /// Returns the response of a call that has failed before its first message.
    pub fn error(format: Format, why: &Status) -> Response<Outgoing> {
        if format != Format::Grpc {
            return Outgoing::json(why.http(), &error_in_json(format, why));
        }
        // gRPC calls this "trailers only": there is no body, and the head has the status.
        let mut response =
            Outgoing { format, first: None, call: None, permit: None }.with_head(200);
        response.headers_mut().extend(trailers(why));
        response
    }

    fn with_head(self, status: u16) -> Response<Outgoing> {
        let content_type =
            if self.format == Format::Grpc { "application/grpc" } else { "application/json" };
        Response::builder()
            .status(status)
            .header("content-type", content_type)
            .body(self)
            .expect("the status and the header are valid")
    }

    pub async fn next_frame(&mut self) -> Option<Frame<Bytes>> {
        let Ok(frame) = poll_fn(|context| Pin::new(&mut *self).poll_frame(context)).await?;
        Some(frame)
    }

    /// Polls for the call's next bytes. Returns `None` or an error once the call has ended.
    fn poll_call(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>>> {
        let Some(call) = &mut self.call else { return Poll::Ready(Ok(None)) };
        if let Some(bytes) = ready!(call.messages.poll_recv(context)) {
            SENT_BYTES.add(bytes.len() as u64);
            return Poll::Ready(Ok(Some(bytes)));
        }
        let ended = match &mut call.end {
            End::Known(ended) => ended.clone(),
            End::Awaited(task) => ready!(Pin::new(task).poll(context)).unwrap_or(Err(PANICKED)),
        };
        self.call = None;
        Poll::Ready(ended.map(|()| None))
    }

    /// Returns the frame that tells how the call has ended. JSON has none for success.
    fn last_frame(&self, error: Option<Status>) -> Option<Frame<Bytes>> {
        if self.format == Format::Grpc {
            let status = error.unwrap_or(Status::new(OK, ""));
            return Some(Frame::trailers(trailers(&status)));
        }
        let line = format!("{}\n", error_in_json(self.format, &error?));
        Some(Frame::data(line.into()))
    }
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = !;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, !>>> {
        if let Some(bytes) = self.first.take() {
            return Poll::Ready(Some(Ok(Frame::data(bytes))));
        }
        if self.is_end_stream() {
            return Poll::Ready(None);
        }
        let error = match ready!(self.poll_call(context)) {
            Ok(Some(bytes)) => return Poll::Ready(Some(Ok(Frame::data(bytes)))),
            Ok(None) => None,
            Err(why) => Some(why),
        };
        self.permit = None;
        Poll::Ready(self.last_frame(error).map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_none() && self.permit.is_none()
    }
}

fn trailers(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", status.code.into());
    if status.code != OK
        && let Ok(message) = percent_encode(&status.message).try_into()
    {
        trailers.insert("grpc-message", message);
    }
    trailers
}

/// Encodes the text of an error as gRPC demands for a header.
fn percent_encode(text: &str) -> String {
    let mut encoded = String::new();
    for byte in text.bytes() {
        if (b' '..=b'~').contains(&byte) && byte != b'%' {
            encoded.push(char::from(byte));
        } else {
            encoded.push_str(&format!("%{byte:02X}"));
        }
    }
    encoded
}

/// Returns an error in the form of etcd's gateway, which has another for streams.
fn error_in_json(format: Format, why: &Status) -> serde_json::Value {
    let Status { code, message } = why;
    if format != Format::JsonStream {
        return json!({"error": message, "code": code, "message": message});
    }
    let http = why.http();
    let reason = StatusCode::from_u16(http).ok().and_then(|status| status.canonical_reason());
    json!({"error": {"grpc_code": code, "http_code": http, "message": message, "http_status": reason}})
}
