//! The responses of a call and its end, in either format.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame};
use hyper::{HeaderMap, Response, StatusCode};
use serde_json::json;
use tokio::sync::mpsc;

use super::Place;
use super::delivery::{Recipient, deliver};
use crate::api::Message;
use crate::api::framing::Format;
use crate::api::pieces::Pieces;
use crate::api::status::*;
use crate::front::Front;
use crate::front::response_memory::Reservation;
use crate::front::workers::Lane;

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
        let encoding = Box::new(messages.flat_map(move |message| Pieces::new(format, message)));
        let recipient = Arc::clone(&self.recipient);
        let delivery =
            deliver(encoding, grant, self.body.clone(), recipient, self.encoders.clone());
        // A task of its own, because the pieces hold their memory even if the call ends first.
        tokio::spawn(delivery).await.map_err(|_| STOPPED)
    }
}

/// The body of a response: its messages, and then how the call has ended.
pub struct Outgoing {
    format: Format,
    first: Option<Bytes>,
    rest: Option<(mpsc::Receiver<Bytes>, tokio::task::JoinHandle<Result<()>>)>,
    place: Option<Place>,
}

impl Outgoing {
    /// Runs a call until it ends or its client leaves, and returns once the call has a response or an error.
    pub async fn of<F: Future<Output = Result<()>> + Send + 'static>(
        format: Format,
        front: &Front,
        recipient: Arc<Recipient>,
        place: Place,
        call: impl FnOnce(Responses) -> F,
    ) -> Response<Outgoing> {
        let (sender, receiver) = mpsc::channel(1);
        let task = tokio::spawn(call(Responses {
            reservation: front.response_memory.reservation(),
            format,
            body: sender,
            recipient,
            encoders: front.workers.encoders.clone(),
        }));
        let mut body =
            Outgoing { format, first: None, rest: Some((receiver, task)), place: Some(place) };
        match poll_fn(|context| body.poll_next(context)).await {
            Err(why) => Outgoing::error(format, &why),
            Ok(first) => {
                body.first = first;
                body.respond(200)
            }
        }
    }

    pub fn json(status: u16, value: &serde_json::Value) -> Response<Outgoing> {
        Outgoing {
            format: Format::Json,
            first: Some(value.to_string().into()),
            rest: None,
            place: None,
        }
        .respond(status)
    }

    pub fn error(format: Format, why: &Status) -> Response<Outgoing> {
        if format != Format::Grpc {
            return Outgoing::json(why.http(), &as_json(format, why));
        }
        let mut response = Outgoing { format, first: None, rest: None, place: None }.respond(200);
        response.headers_mut().extend(trailers(why));
        response
    }

    fn respond(self, status: u16) -> Response<Outgoing> {
        let kind =
            if self.format == Format::Grpc { "application/grpc" } else { "application/json" };
        Response::builder()
            .status(status)
            .header("content-type", kind)
            .body(self)
            .expect("both are valid")
    }

    /// The next message, or how the call has ended.
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>>> {
        let Some((receiver, task)) = &mut self.rest else { return Poll::Ready(Ok(None)) };
        if let Some(bytes) = ready!(receiver.poll_recv(context)) {
            return Poll::Ready(Ok(Some(bytes)));
        }
        let ended = ready!(Pin::new(task).poll(context));
        self.rest = None;
        Poll::Ready(ended.unwrap_or_else(|why| Err(Status::new(INTERNAL, why))).map(|()| None))
    }
}

impl Drop for Outgoing {
    fn drop(&mut self) {
        self.rest.iter().for_each(|(_, task)| task.abort());
    }
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let next = match self.first.take() {
            None if self.is_end_stream() => return Poll::Ready(None),
            None => ready!(self.poll_next(context)),
            first => Ok(first),
        };
        let frame = match next {
            Ok(Some(bytes)) => return Poll::Ready(Some(Ok(Frame::data(bytes)))),
            _ if self.format == Format::Grpc => {
                Some(Frame::trailers(trailers(&next.err().unwrap_or(Status::new(0, "")))))
            }
            _ => next
                .err()
                .map(|why| Frame::data(format!("{}\n", as_json(self.format, &why)).into())),
        };
        self.place = None;
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_none() && self.place.is_none()
    }
}

fn trailers(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", status.code.into());
    let escape = |byte: u8| match byte {
        b' '..=b'~' if byte != b'%' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    if status.code != 0
        && let Ok(text) = status.message.bytes().map(escape).collect::<String>().try_into()
    {
        trailers.insert("grpc-message", text);
    }
    trailers
}

fn as_json(format: Format, why: &Status) -> serde_json::Value {
    let (Status { code, message }, http) = (why, why.http());
    let reason = StatusCode::from_u16(http).ok().and_then(|it| it.canonical_reason());
    match format {
        Format::JsonStream => {
            json!({"error": {"grpc_code": code, "http_code": http, "message": message, "http_status": reason}})
        }
        _ => json!({"error": message, "code": code, "message": message}),
    }
}
