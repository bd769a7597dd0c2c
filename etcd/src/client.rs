//! A small gRPC client, for imports and tests.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::{HeaderMap, Request};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_rustls::TlsConnector;

use crate::api::framing::{Decoder, Format};
use crate::api::status::{UNAVAILABLE, UNKNOWN};
use crate::api::{Message, Result, Status};
use crate::options::Url;
use crate::{Error, tls};

#[derive(Clone, Debug)]
pub struct Client {
    url: Url,
    sender: SendRequest<Queue>,
    /// The headers that are sent with each call.
    pub metadata: HeaderMap,
    unsent_calls: Arc<AtomicUsize>,
}

/// The bytes of a request, which count as unsent until they are dropped.
struct Unsent {
    bytes: Vec<u8>,
    count: Arc<AtomicUsize>,
}

impl Unsent {
    fn new(bytes: Vec<u8>, count: &Arc<AtomicUsize>) -> Self {
        count.fetch_add(1, Relaxed);
        Unsent { bytes, count: Arc::clone(count) }
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        self.count.fetch_sub(1, Relaxed);
    }
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The body of a request: the messages that the caller has sent.
#[derive(Debug)]
struct Queue(mpsc::UnboundedReceiver<Bytes>);

impl Body for Queue {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(context).map(|bytes| bytes.map(Frame::data).map(Ok))
    }
}

fn broken(why: impl std::fmt::Display) -> Status {
    Status::new(UNAVAILABLE, why)
}

/// Returns the error that the head or the trailers of a response report.
fn check_status(headers: &HeaderMap) -> Result<()> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    match text("grpc-status").unwrap_or("0").parse().unwrap_or(UNKNOWN) {
        0 => Ok(()),
        code => Err(Status::new(code, text("grpc-message").unwrap_or(""))),
    }
}

async fn handshake(
    socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> hyper::Result<SendRequest<Queue>> {
    let (sender, connection) =
        Builder::new(TokioExecutor::new()).handshake(TokioIo::new(socket)).await?;
    tokio::spawn(connection);
    Ok(sender)
}

impl Client {
    pub async fn connect(url: &Url, tls: Option<TlsConnector>) -> Result<Self, Error> {
        let socket = TcpStream::connect((url.bare_host(), url.port)).await?;
        socket.set_nodelay(true)?;
        // Otherwise megabytes of requests would wait in the kernel, and count as sent.
        #[cfg(target_os = "linux")]
        let _ = socket2::SockRef::from(&socket).set_tcp_notsent_lowat(128 << 10);
        let sender = match tls {
            Some(tls) => {
                let secured = tls.connect(url.bare_host().to_owned().try_into()?, socket).await;
                let explain = |why| tls::explain(&why).unwrap_or_else(|| why.to_string());
                handshake(secured.map_err(explain)?).await?
            }
            None => handshake(socket).await?,
        };
        Ok(Client {
            url: url.clone(),
            sender,
            metadata: HeaderMap::new(),
            unsent_calls: Arc::default(),
        })
    }

    /// Returns the number of calls on this connection whose first request still waits for the socket.
    pub fn unsent_calls(&self) -> usize {
        self.unsent_calls.load(Relaxed)
    }

    /// Makes a call with one request and one response. `method` is a name such as `etcdserverpb.KV/Range`.
    pub async fn call<R: Message>(&self, method: &str, request: &impl Message) -> Result<R> {
        let mut stream = self.start(method, request, false).await?;
        let response = stream.next().await?.ok_or_else(|| broken("there is no response"))?;
        // The status follows the response.
        stream.next::<R>().await?;
        Ok(response)
    }

    /// Begins a call that takes further requests.
    pub async fn open(&self, method: &str, first: &impl Message) -> Result<Stream> {
        self.start(method, first, true).await
    }

    async fn start(&self, method: &str, first: &impl Message, stays_open: bool) -> Result<Stream> {
        let (sender, queue) = mpsc::unbounded_channel();
        let first = Unsent::new(Format::Grpc.encode(first), &self.unsent_calls);
        let _ = sender.send(Bytes::from_owner(first));
        let sender = stays_open.then_some(sender);
        let mut request = Request::post(format!("{}/{method}", self.url))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(Queue(queue))
            .map_err(broken)?;
        request.headers_mut().extend(self.metadata.clone());
        let (head, body) =
            self.sender.clone().send_request(request).await.map_err(broken)?.into_parts();
        check_status(&head.headers)?;
        Ok(Stream { sender, body, decoder: Decoder::new(Format::Grpc, usize::MAX) })
    }
}

/// A call that is under way.
#[derive(Debug)]
pub struct Stream {
    /// `None` if the call takes no further requests.
    sender: Option<mpsc::UnboundedSender<Bytes>>,
    body: Incoming,
    decoder: Decoder,
}

impl Stream {
    pub fn send(&self, request: &impl Message) {
        if let Some(sender) = &self.sender {
            // If the call has ended, `next` says why.
            let _ = sender.send(Format::Grpc.encode(request).into());
        }
    }

    pub async fn next<R: Message>(&mut self) -> Result<Option<R>> {
        loop {
            if let Some(response) = self.decoder.take()? {
                return Ok(Some(response));
            }
            let Some(frame) = poll_fn(|context| Pin::new(&mut self.body).poll_frame(context)).await
            else {
                return Ok(None);
            };
            let frame = frame.map_err(broken)?;
            if let Some(trailers) = frame.trailers_ref() {
                check_status(trailers)?;
            }
            if let Some(bytes) = frame.data_ref() {
                self.decoder.buffer.extend_from_slice(bytes);
            }
        }
    }
}
