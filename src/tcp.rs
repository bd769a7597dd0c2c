//! Serves a bounded number of TCP connections on one thread.

use std::io::{self, Write};
use std::net::{self, SocketAddr};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};

/// The pause after `accept` has failed, mostly for lack of file descriptors.
const PAUSE: Duration = Duration::from_millis(100);

/// After this much silence, the system finds out whether the other machine is still there.
const KEEPALIVE: Duration = Duration::from_secs(60);

/// Listens until the process ends, and returns the address. Beyond `most` connections, a new one gets `refusal`.
pub fn serve<F: Future<Output = io::Result<()>> + Send + 'static>(
    address: SocketAddr,
    (most, refusal): (usize, &'static str),
    handle: impl Fn(TcpStream) -> F + Send + 'static,
) -> io::Result<SocketAddr> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let listener = net::TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    let listener = runtime.block_on(async { TcpListener::from_std(listener) })?;
    let (address, open) = (listener.local_addr()?, Arc::new(()));
    let accept = async move {
        loop {
            match listener.accept().await {
                Err(_) => tokio::time::sleep(PAUSE).await,
                Ok((stream, _)) if Arc::strong_count(&open) > most => {
                    let _ = stream
                        .into_std()
                        .and_then(|mut stream| stream.write_all(refusal.as_bytes()));
                }
                Ok((stream, from)) => {
                    let _ = stream.set_nodelay(true);
                    let _ = SockRef::from(&stream)
                        .set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE));
                    let (served, counted) = (handle(stream), Arc::clone(&open));
                    tokio::spawn(async move {
                        served.await.unwrap_or_else(
                            |error| tracing::debug!(%from, %error, "a connection ends"),
                        );
                        drop(counted);
                    });
                }
            }
        }
    };
    thread::Builder::new().name("synod-tcp".to_owned()).spawn(move || runtime.block_on(accept))?;
    Ok(address)
}
