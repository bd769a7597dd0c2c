//! A small gRPC client, for imports and tests.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use h2::client::{Builder, SendRequest};
use h2::{RecvStream, SendStream};
use hyper::header::{CONTENT_TYPE, HeaderValue, TE};
use hyper::http::uri::{Authority, Scheme};
use hyper::{HeaderMap, Request, Uri};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsConnector;

use crate::api::framing::{Decoder, Format};
use crate::api::status::{UNAVAILABLE, UNKNOWN};
use crate::api::{Message, Result, Status};
use crate::url::Url;
use crate::{Error, tls};

/// The bytes that the server may send before they are read: for one call, and on the whole connection.
const STREAM_WINDOW: u32 = 2 << 20;
const WINDOW: u32 = 5 << 20;

#[derive(Clone, Debug)]
pub struct Client {
    scheme: Scheme,
    authority: Authority,
    sender: SendRequest<Bytes>,
    /// Its other end lives as long as the connection.
    connection: watch::Receiver<()>,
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
) -> Result<(SendRequest<Bytes>, watch::Receiver<()>), h2::Error> {
    let (sender, connection) = Builder::new()
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(WINDOW)
        .enable_push(false)
        .handshake(socket)
        .await?;
    let (is_open, watcher) = watch::channel(());
    tokio::spawn(async move {
        // Calls report the error.
        let _ = connection.await;
        drop(is_open);
    });
    Ok((sender, watcher))
}

impl Client {
    /// Waits until the connection has ended.
    pub async fn closed(&mut self) {
        let _ = self.connection.changed().await;
    }

    pub async fn connect(url: &Url, tls: Option<TlsConnector>) -> Result<Self, Error> {
        let socket = TcpStream::connect((url.bare_host(), url.port)).await?;
        socket.set_nodelay(true)?;
        // Otherwise megabytes of requests would wait in the kernel, and count as sent.
        #[cfg(target_os = "linux")]
        let _ = socket2::SockRef::from(&socket).set_tcp_notsent_lowat(128 << 10);
        let (sender, connection) = match tls {
            Some(tls) => {
                let secured = tls.connect(url.bare_host().to_owned().try_into()?, socket).await;
                let explain = |why| tls::explain(&why).unwrap_or_else(|| why.to_string());
                handshake(secured.map_err(explain)?).await?
            }
            None => handshake(socket).await?,
        };
        Ok(Client {
            scheme: if url.is_tls { Scheme::HTTPS } else { Scheme::HTTP },
            authority: format!("{}:{}", url.host, url.port).parse()?,
            sender,
            connection,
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
        let uri = Uri::builder()
            .scheme(self.scheme.clone())
            .authority(self.authority.clone())
            .path_and_query(format!("/{method}"));
        let mut request = Request::post(uri.build().map_err(broken)?).body(()).map_err(broken)?;
        let headers = request.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(TE, HeaderValue::from_static("trailers"));
        headers.extend(self.metadata.clone());

        let first = Unsent::new(Format::Grpc.encode(first), &self.unsent_calls);
        let mut sender = self.sender.clone().ready().await.map_err(broken)?;
        let (response, mut requests) = sender.send_request(request, false).map_err(broken)?;
        // If the call has ended, the response says why.
        let _ = requests.send_data(Bytes::from_owner(first), !stays_open);
        let (head, responses) = response.await.map_err(broken)?.into_parts();
        check_status(&head.headers)?;
        Ok(Stream { requests, responses, decoder: Decoder::new(Format::Grpc, usize::MAX) })
    }
}

/// A call that is under way.
#[derive(Debug)]
pub struct Stream {
    requests: SendStream<Bytes>,
    responses: RecvStream,
    decoder: Decoder,
}

impl Stream {
    pub fn send(&mut self, request: &impl Message) {
        self.send_together(std::slice::from_ref(request));
    }

    /// Sends requests in one frame, as far as they fit.
    pub fn send_together(&mut self, requests: &[impl Message]) {
        let bytes: Vec<_> = requests.iter().map(|request| Format::Grpc.encode(request)).collect();
        // If the call has ended, `next` says why.
        let _ = self.requests.send_data(bytes.concat().into(), false);
    }

    pub async fn next<R: Message>(&mut self) -> Result<Option<R>> {
        loop {
            if let Some(response) = self.decoder.take()? {
                return Ok(Some(response));
            }
            let Some(bytes) = self.responses.data().await.transpose().map_err(broken)? else {
                let trailers = self.responses.trailers().await.map_err(broken)?;
                return trailers.as_ref().map_or(Ok(()), check_status).map(|()| None);
            };
            self.responses.flow_control().release_capacity(bytes.len()).map_err(broken)?;
            self.decoder.buffer.extend_from_slice(&bytes);
        }
    }
}
