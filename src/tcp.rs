//! Serves a bounded number of TCP connections on one thread. Strangers cannot keep others out.

use std::future::poll_fn;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::task::{Poll, Waker};
use std::thread;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinHandle;

/// The pause after `accept` has failed, mostly for lack of file descriptors.
const PAUSE: Duration = Duration::from_millis(100);

/// After this much silence, the system finds out whether the other machine is still there.
const KEEPALIVE: Duration = Duration::from_secs(60);

/// The number of connections that may wait to be accepted. All clients of a server that has restarted come at once.
const BACKLOG: u32 = 1024;

/// Any thread may raise it, and one task may wait for that.
#[derive(Debug, Default)]
struct Flag(Mutex<(bool, Option<Waker>)>);

impl Flag {
    fn raise(&self) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *state, (true, None)).1.into_iter().for_each(Waker::wake);
    }

    fn raised(&self) -> impl Future<Output = ()> {
        poll_fn(|context| {
            let (is_raised, waker) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
            *waker = Some(context.waker().clone());
            if *is_raised { Poll::Ready(()) } else { Poll::Pending }
        })
    }
}

/// A running server. It goes on if this value is dropped.
#[derive(Debug)]
pub struct Server {
    pub address: SocketAddr,
    stop: Arc<Flag>,
    /// Closes when the last connection has ended.
    ended: mpsc::Receiver<()>,
}

impl Server {
    /// Takes no more connections, tells the open ones, and waits at most this long until they have ended.
    pub fn stop(self, within: Duration) {
        self.stop.raise();
        let _ = self.ended.recv_timeout(within);
    }
}

/// The place of a connection. Until it is [kept](Self::keep), a full server gives it to a new connection.
#[derive(Clone, Debug, Default)]
pub struct Seat {
    is_kept: Arc<AtomicBool>,
    stop: Arc<Flag>,
}

impl Seat {
    pub fn keep(&self) {
        self.is_kept.store(true, Ordering::Relaxed);
    }

    /// Waits until the server [stops](Server::stop).
    pub fn stopped(&self) -> impl Future<Output = ()> {
        self.stop.raised()
    }
}

/// The open connections, the oldest first.
#[derive(Default)]
struct Open(Vec<(JoinHandle<()>, Seat)>);

impl Open {
    /// Returns false if all of `most` seats are kept.
    async fn make_room(&mut self, most: usize) -> bool {
        self.0.retain(|(task, _)| !task.is_finished());
        if self.0.len() < most {
            return true;
        }
        let stranger = self.0.iter().position(|(_, seat)| !seat.is_kept.load(Ordering::Relaxed));
        let Some((task, _)) = stranger.map(|place| self.0.remove(place)) else { return false };
        task.abort();
        // Only then is its socket closed.
        let _ = task.await;
        true
    }

    async fn close(self) {
        self.0.iter().for_each(|(_, seat)| seat.stop.raise());
        for (task, _) in self.0 {
            let _ = task.await;
        }
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // On Windows, this option would let another program take the port.
    socket.set_reuseaddr(cfg!(unix))?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        // FreeBSD and Windows take no IPv4 there by default.
        socket2::SockRef::from(&socket).set_only_v6(false)?;
    }
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Listens until it is stopped. Beyond `most` kept seats, a new connection gets `refusal`.
pub fn serve<F: Future<Output = io::Result<()>> + Send + 'static>(
    address: SocketAddr,
    (most, refusal): (usize, &'static str),
    handle: impl Fn(TcpStream, Seat) -> F + Send + 'static,
) -> io::Result<Server> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let listener = runtime.block_on(async { listen(address) })?;
    let (stop, (running, ended)) = (Arc::<Flag>::default(), mpsc::channel());
    let server = Server { address: listener.local_addr()?, stop: Arc::clone(&stop), ended };
    let mut open = Open::default();
    let accept = async move {
        loop {
            let accepted = tokio::select! {
                () = stop.raised() => break,
                accepted = listener.accept() => accepted,
            };
            let Ok((stream, from)) = accepted else {
                tokio::time::sleep(PAUSE).await;
                continue;
            };
            if !open.make_room(most).await {
                let _ = stream.into_std().and_then(|mut it| it.write_all(refusal.as_bytes()));
                continue;
            }
            let _ = stream.set_nodelay(true);
            let _ =
                SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE));
            let seat = Seat::default();
            let served = handle(stream, seat.clone());
            let task = tokio::spawn(async move {
                served
                    .await
                    .unwrap_or_else(|error| tracing::debug!(%from, %error, "a connection ends"));
            });
            open.0.push((task, seat));
        }
        drop(listener);
        open.close().await;
        drop(running);
    };
    thread::Builder::new().name("synod-tcp".to_owned()).spawn(move || runtime.block_on(accept))?;
    Ok(server)
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Other systems cut the backlog down to 128 by default.
    #[test]
    #[cfg(target_os = "linux")]
    fn hundreds_of_connections_may_wait_to_be_accepted() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
        let listener = runtime.block_on(async { listen(([127, 0, 0, 1], 0).into()) }).unwrap();
        let address = listener.local_addr().unwrap();
        for _ in 0..500 {
            net::TcpStream::connect_timeout(&address, Duration::from_secs(10)).unwrap();
        }
    }

    #[test]
    fn a_full_server_closes_its_oldest_stranger_and_refuses_only_if_it_has_none() {
        let echo = |mut stream: TcpStream, seat: Seat| async move {
            loop {
                let byte = stream.read_u8().await?;
                seat.keep();
                stream.write_u8(byte).await?;
            }
        };
        let address = serve(([127, 0, 0, 1], 0).into(), (3, "full"), echo).unwrap().address;
        let connect = || net::TcpStream::connect(address).unwrap();
        let talk = |mut stream: &net::TcpStream| {
            stream.write_all(b"a").and_then(|()| stream.read_exact(&mut [0])).unwrap()
        };
        let known = connect();
        talk(&known);
        let [oldest, younger, new] = [(); 3].map(|()| connect());
        assert_eq!(io::read_to_string(oldest).unwrap(), "");
        [&known, &younger, &new].into_iter().for_each(talk);
        assert_eq!(io::read_to_string(connect()).unwrap(), "full");
    }
}
