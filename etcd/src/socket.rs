//! The sockets of clients, over TCP or in the file system, under one type.

use std::io::{self, ErrorKind, IoSlice};
use std::net::IpAddr;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, fs};

use rustix::net::sockopt::{set_socket_keepalive, set_tcp_keepidle};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

/// The silence after which TCP asks whether a client's host is still there.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// A socket that listens. It belongs to the runtime in which it was made.
pub enum Listening {
    Tcp(TcpListener),
    /// The file is removed when this is dropped.
    Unix(UnixListener, PathBuf),
}

pub enum Stream {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl Listening {
    /// Listens at a path. Unlike etcd, it replaces only a socket at which nobody listens, as a crash leaves it.
    pub fn at_path(path: &Path) -> io::Result<Self> {
        if fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket())
            && std::os::unix::net::UnixStream::connect(path)
                .is_err_and(|why| why.kind() == ErrorKind::ConnectionRefused)
        {
            fs::remove_file(path)?;
        }
        Ok(Listening::Unix(UnixListener::bind(path)?, path.to_owned()))
    }

    pub async fn accept(&self) -> io::Result<Stream> {
        match self {
            Listening::Tcp(listener) => {
                let (socket, _) = listener.accept().await?;
                configure(&socket);
                Ok(Stream::Tcp(socket))
            }
            Listening::Unix(listener, _) => Ok(Stream::Unix(listener.accept().await?.0)),
        }
    }
}

impl Drop for Listening {
    fn drop(&mut self) {
        if let Listening::Unix(_, path) = self {
            let _ = fs::remove_file(path);
        }
    }
}

fn configure(socket: &TcpStream) {
    let _ = socket.set_nodelay(true);
    // HTTP/1 has no pings, so a quiet watch of a host that is gone would stay for ever.
    let _ = set_socket_keepalive(socket, true);
    let _ = set_tcp_keepidle(socket, KEEPALIVE);
    // Otherwise the kernel takes megabytes at a time, and a slow client seems to read nothing in between.
    #[cfg(target_os = "linux")]
    let _ = socket2::SockRef::from(socket).set_tcp_notsent_lowat(128 << 10);
}

/// Evaluates the same expression for either kind of socket.
macro_rules! either {
    ($stream:expr, $socket:ident => $expression:expr) => {
        match $stream {
            Stream::Tcp($socket) => $expression,
            Stream::Unix($socket) => $expression,
        }
    };
}

impl Stream {
    pub fn peer_ip(&self) -> Option<IpAddr> {
        match self {
            Stream::Tcp(socket) => Some(socket.peer_addr().ok()?.ip().to_canonical()),
            Stream::Unix(_) => None,
        }
    }

    pub async fn readable(&self) -> io::Result<()> {
        either!(self, socket => socket.readable().await)
    }
}

/// Names the client, for the log.
impl fmt::Display for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Stream::Tcp(socket) => match socket.peer_addr() {
                Ok(address) => address.fmt(f),
                Err(_) => f.write_str("a client that has left"),
            },
            Stream::Unix(_) => f.write_str("a client at a Unix socket"),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        either!(self.get_mut(), socket => Pin::new(socket).poll_read(context, buffer))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        either!(self.get_mut(), socket => Pin::new(socket).poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        either!(self.get_mut(), socket => Pin::new(socket).poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        either!(self, socket => socket.is_write_vectored())
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self.get_mut(), socket => Pin::new(socket).poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self.get_mut(), socket => Pin::new(socket).poll_shutdown(context))
    }
}
