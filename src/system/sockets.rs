//! The calls on UDP sockets whose limits, flags or errors depend on the system.

use std::io::{self, ErrorKind, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};

use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use socket2::{SockRef, Socket};

/// The largest datagram that every system sends over its loopback interface with a socket that nobody has set up. macOS
/// and the BSDs refuse more than 9,216 bytes.
pub const PLAIN_DATAGRAM: usize = 8 * 1024;

/// The kernel's setting that limits receive buffers.
pub const BUFFER_SETTING: &str =
    if cfg!(target_os = "linux") { "net.core.rmem_max" } else { "kern.ipc.maxsockbuf" };

/// The least value of [`BUFFER_SETTING`] that allows a buffer of this size. The BSDs count their own overhead too.
pub fn setting_for(buffer: usize) -> usize {
    if cfg!(target_os = "linux") { buffer } else { buffer.saturating_mul(2) }
}

/// A send buffer with room for any datagram.
const SEND_BUFFER: usize = 128 * 1024;

/// Windows has no flag for it, and seldom lets a send of a datagram wait.
#[cfg(windows)]
const DONT_WAIT: i32 = 0;
#[cfg(unix)]
const DONT_WAIT: i32 = libc::MSG_DONTWAIT;

/// The address of this machine from which a datagram leaves, unless the system may choose it, and its destination.
pub type Way = (Option<IpAddr>, SocketAddr);

/// The system's interface for sending and receiving several datagrams at once, if it has one.
#[derive(Debug)]
pub struct Offload {
    state: Option<UdpSocketState>,
    /// True once the way to some address has refused several datagrams at once, and has taken them one by one.
    is_refused: AtomicBool,
}

impl Offload {
    /// May make the socket non-blocking.
    pub fn new(socket: &UdpSocket) -> io::Result<Self> {
        let state = match UdpSocketState::new(socket.into()) {
            // Wine lacks some of the options. Linux may already join datagrams, which a plain receive cannot separate.
            Err(_) if !cfg!(target_os = "linux") => None,
            state => Some(state?),
        };
        allow_fragments(socket);
        Ok(Offload { state, is_refused: AtomicBool::new(false) })
    }

    /// The most datagrams that [`send`](Self::send) sends by one system call.
    pub fn together(&self) -> usize {
        let can = cfg!(target_os = "linux") && !self.is_refused.load(Ordering::Relaxed);
        self.state.as_ref().filter(|_| can).map_or(1, UdpSocketState::max_gso_segments)
    }

    /// Sends datagrams that follow each other directly, and fails instead of waiting. All but the last have `each` bytes.
    pub fn send(&self, socket: &UdpSocket, all: &[u8], each: usize, way: Way) -> io::Result<()> {
        let singly = || all.chunks(each).try_for_each(|one| self.send_one(socket, one, way));
        if all.len() <= each || self.together() == 1 {
            return singly();
        }
        match send_message(socket, all, Some(each), way) {
            // Some devices and tunnels cannot do it. A datagram that is too large gets its own error this way.
            Err(error) if is_refusal_of_segments(&error) => {
                singly().map(|()| self.is_refused.store(true, Ordering::Relaxed))
            }
            sent => sent,
        }
    }

    fn send_one(&self, socket: &UdpSocket, datagram: &[u8], (from, to): Way) -> io::Result<()> {
        match (from, &self.state) {
            (Some(_), _) if cfg!(target_os = "linux") => {
                send_message(socket, datagram, None, (from, to))
            }
            // On these systems, a send of UDP does not wait for room.
            (Some(_), Some(state)) => {
                let transmit = Transmit {
                    destination: to,
                    ecn: None,
                    contents: datagram,
                    segment_size: None,
                    src_ip: from,
                };
                state.try_send(socket.into(), &transmit)
            }
            _ => send_now(socket, datagram, to),
        }
    }

    /// Receives one datagram, or several of one sender.
    pub fn receive(&self, socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<RecvMeta> {
        let mut came = RecvMeta::default();
        if let Some(state) = &self.state {
            state.recv(
                socket.into(),
                &mut [IoSliceMut::new(buffer)],
                std::slice::from_mut(&mut came),
            )?;
        } else {
            (came.len, came.addr) = socket.recv_from(buffer)?;
            came.stride = came.len;
        }
        Ok(came)
    }
}

/// Lets routers cut a packet of IPv4 that a link cannot carry. quinn-udp forbids that, but QUIC has no packets below 1,200
/// bytes. A datagram that is too large for the own interface still fails: see `IP_PMTUDISC_INTERFACE` in Linux.
#[cfg(all(target_os = "linux", feature = "operator"))]
fn allow_fragments(socket: &UdpSocket) {
    use rustix::net::sockopt::{Ipv4PathMtuDiscovery, set_ip_mtu_discover};
    if let Err(error) = set_ip_mtu_discover(socket, Ipv4PathMtuDiscovery::INTERFACE) {
        tracing::debug!(%error, "cannot allow fragments");
    }
}

#[cfg(not(all(target_os = "linux", feature = "operator")))]
fn allow_fragments(_: &UdpSocket) {}

/// Lets Linux cut `all` into datagrams of `each` bytes, and sets their source: see `UDP_SEGMENT` in udp(7), and `IP_PKTINFO`
/// in ip(7). quinn-udp would wait at a blocking socket.
#[cfg(target_os = "linux")]
fn send_message(
    socket: &UdpSocket,
    all: &[u8],
    each: Option<usize>,
    (from, to): Way,
) -> io::Result<()> {
    const WORD: usize = size_of::<usize>();
    const ANY_INTERFACE: [u8; 4] = [0; 4];
    let mut control = smallvec::SmallVec::<u8, 64>::new();
    // A `cmsghdr` has its length, its level and its type. The value follows, and is padded to a word.
    let mut add = |level: i32, kind: i32, fields: &[&[u8]]| {
        let length = WORD + 8 + fields.iter().map(|field| field.len()).sum::<usize>();
        control.extend(length.to_ne_bytes());
        control.extend([level, kind].map(i32::to_ne_bytes).as_flattened());
        for field in fields {
            control.extend(*field);
        }
        control.resize(control.len().next_multiple_of(WORD), 0);
    };
    if let Some(each) = each {
        add(libc::SOL_UDP, libc::UDP_SEGMENT, &[&(each as u16).to_ne_bytes()]);
    }
    match from.map(|from| from.to_canonical()) {
        Some(IpAddr::V4(from)) => {
            add(libc::IPPROTO_IP, libc::IP_PKTINFO, &[&ANY_INTERFACE, &from.octets(), &[0; 4]])
        }
        Some(IpAddr::V6(from)) => {
            add(libc::IPPROTO_IPV6, libc::IPV6_PKTINFO, &[&from.octets(), &ANY_INTERFACE])
        }
        None => {}
    }
    let to = to.into();
    let all = [io::IoSlice::new(all)];
    let message = socket2::MsgHdr::new().with_addr(&to).with_buffers(&all).with_control(&control);
    SockRef::from(socket).sendmsg(&message, DONT_WAIT).map(drop)
}

#[cfg(not(target_os = "linux"))]
fn send_message(_: &UdpSocket, _: &[u8], _: Option<usize>, _: Way) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

fn is_refusal_of_segments(error: &io::Error) -> bool {
    const EIO: i32 = 5;
    matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported)
        || error.raw_os_error() == Some(EIO)
        || quinn_udp::is_msg_size_err(error)
}

/// Asks for a receive buffer of `wanted` bytes, and returns the size that the socket has got.
pub fn grow_receive_buffer(socket: &UdpSocket, wanted: usize) -> io::Result<usize> {
    let socket = SockRef::from(socket);
    // Linux reports twice the usable size, because it includes the space for its own overhead.
    let doubled = if cfg!(target_os = "linux") { 2 } else { 1 };
    let usual = socket.recv_buffer_size()? / doubled;
    // Linux reduces a size that is too large. The BSDs refuse it, and FreeBSD would leave the socket 41 KiB.
    let mut size = wanted;
    while socket.set_recv_buffer_size(size).is_err() && size / 2 > usual {
        size /= 2;
    }
    Ok(socket.recv_buffer_size()? / doubled)
}

/// Lets a socket send datagrams of any size. macOS and the BSDs refuse those that are larger than the send buffer.
pub fn allow_large_datagrams(socket: &Socket) -> io::Result<()> {
    match socket.send_buffer_size()? < SEND_BUFFER {
        true => socket.set_send_buffer_size(SEND_BUFFER),
        false => Ok(()),
    }
}

/// Sends a datagram from a blocking socket, and fails instead of waiting.
pub fn send_now(socket: &UdpSocket, datagram: &[u8], to: SocketAddr) -> io::Result<()> {
    // On macOS, a send of UDP never waits for room, and the flag would make it fail while another thread sends.
    let flags = if cfg!(target_vendor = "apple") { 0 } else { DONT_WAIT };
    SockRef::from(socket).send_to_with_flags(datagram, &to.into(), flags).map(drop)
}

/// True if a send has failed only because earlier datagrams fill the socket's buffer, or the queue of the interface.
pub fn is_full(error: &io::Error) -> bool {
    #[cfg(unix)]
    const NO_BUFFERS: i32 = libc::ENOBUFS;
    // WSAENOBUFS.
    #[cfg(windows)]
    const NO_BUFFERS: i32 = 10055;
    error.kind() == ErrorKind::WouldBlock || error.raw_os_error() == Some(NO_BUFFERS)
}

/// True if a datagram is known to wait at a blocking socket.
pub fn has_datagram(socket: &UdpSocket) -> bool {
    // On macOS and the BSDs, a receive of no bytes succeeds even if the socket is empty.
    let one_byte = &mut [MaybeUninit::uninit()];
    // MSG_PEEK is 2 on every system.
    cfg!(unix) && SockRef::from(socket).recv_with_flags(one_byte, 2 | DONT_WAIT).is_ok()
}

/// True if a socket still works after a receive has failed with this error: no datagram has come, or one was lost, or the
/// system tells what became of one that was sent.
pub fn is_passing(error: &io::Error) -> bool {
    #[cfg(unix)]
    const WITHOUT_KIND: [i32; 3] = [libc::EHOSTDOWN, libc::ENOBUFS, libc::EMSGSIZE];
    // WSAENETRESET (the time to live has run out), WSAENOBUFS, WSAEMSGSIZE.
    #[cfg(windows)]
    const WITHOUT_KIND: [i32; 3] = [10052, 10055, 10040];
    matches!(
        error.kind(),
        ErrorKind::WouldBlock
            | ErrorKind::TimedOut
            | ErrorKind::Interrupted
            | ErrorKind::ConnectionRefused
            | ErrorKind::ConnectionReset
            | ErrorKind::HostUnreachable
            | ErrorKind::NetworkUnreachable
    ) || error.raw_os_error().is_some_and(|code| WITHOUT_KIND.contains(&code))
}

/// The MTU of the loopback interface in the network namespace of this process, if the system tells it.
pub fn mtu_of_loopback() -> Option<usize> {
    std::fs::read_to_string("/proc/sys/net/ipv6/conf/lo/mtu").ok()?.trim().parse().ok()
}

/// Lets sockets of the same user have this socket's port, if they ask for it. A second member does not.
#[cfg(target_os = "linux")]
pub fn share_port(socket: &Socket, shares: bool) -> io::Result<()> {
    socket.set_reuse_port(shares)
}

/// The option has other meanings on the BSDs, and Windows lacks it.
#[cfg(not(target_os = "linux"))]
pub fn share_port(_: &Socket, _: bool) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// The number of datagrams that the system has dropped at this socket, if it tells.
#[cfg(target_os = "linux")]
pub fn dropped(socket: &UdpSocket) -> Option<u64> {
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::MetadataExt;

    let inode = std::fs::metadata(format!("/proc/self/fd/{}", socket.as_raw_fd())).ok()?.ino();
    let table = if socket.local_addr().ok()?.is_ipv6() { "udp6" } else { "udp" };
    let table = std::fs::read_to_string(format!("/proc/self/net/{table}")).ok()?;
    // The tenth field of a line is the inode, and the last is the number of drops.
    table.lines().find_map(|line| {
        let mut fields = line.split_ascii_whitespace();
        let is_it = fields.nth(9)?.parse() == Ok(inode);
        fields.last()?.parse().ok().filter(|_| is_it)
    })
}

#[cfg(not(target_os = "linux"))]
pub fn dropped(_: &UdpSocket) -> Option<u64> {
    None
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    /// Linux takes at most 128 segments at once, and refuses more as it does on a device without offload.
    #[test]
    fn offload_is_given_up_after_its_first_refusal() {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let offload = Offload::new(&socket).unwrap();
        offload.send(&socket, &[7; 200], 1, (None, socket.local_addr().unwrap())).unwrap();
        assert_eq!(offload.together(), 1);
        assert_eq!(socket.recv(&mut [0; 200]).unwrap(), 1);
    }

    #[test]
    fn datagrams_dropped_by_the_kernel_are_counted() {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        assert_eq!(dropped(&socket), Some(0));
        assert_eq!(grow_receive_buffer(&socket, 4096).unwrap(), 4096);
        let (to, mut received) = (socket.local_addr().unwrap(), 0);
        for _ in 0..100 {
            socket.send_to(&[0; 1000], to).unwrap();
        }
        while has_datagram(&socket) {
            assert_eq!(socket.recv(&mut [0; 1000]).unwrap(), 1000);
            received += 1;
        }
        assert_eq!(dropped(&socket), Some(100 - received));
        assert!((1..100).contains(&received));
    }
}
