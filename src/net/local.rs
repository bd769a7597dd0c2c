//! Carries frames between the roles of a member and the clients in its process, without a socket.
//!
//! To all of them the link is a network like any other: it is bounded, and may lose frames. So sessions, flow control and
//! the fair queue work as they do for other clients. It has addresses at `0.0.0.0`, which no peer can have.
//!
//! The clients have one address, and also share the member's socket. Each has a **channel**, which its frames and their
//! answers name.

use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Waker;

use stateright::actor::Id;
use synod_paxos::epoch::actor_id;

use crate::membership::party::{MAX_CHANNEL, Party, ROLE_KINDS, RoleKind, without_channel};
use crate::wire::datagram::{BATCH_BYTES, Datagram};
use crate::wire::keys::Access;
use crate::wire::{Kind, addressee, channel, sender};

/// The maximum size of the frames that wait for one receiver, in bytes. A role handles all of them in one turn.
const MAX_QUEUED_BYTES: usize = BATCH_BYTES;

/// The address of all clients.
pub const CLIENTS: SocketAddr = address(0);

const fn address(port: u16) -> SocketAddr {
    SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, port))
}

fn bit(kind: RoleKind) -> u16 {
    match kind {
        RoleKind::Leader => 1,
        RoleKind::Acceptor => 2,
    }
}

/// Returns the address of one role, or of two that share a port.
pub fn address_of(roles: impl IntoIterator<Item = RoleKind>) -> SocketAddr {
    address(roles.into_iter().map(bit).sum())
}

pub fn is_local(address: SocketAddr) -> bool {
    address.ip() == Ipv4Addr::UNSPECIFIED
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The frames that wait for one receiver.
#[derive(Debug, Default)]
struct Mailbox {
    state: Mutex<MailboxState>,
    /// Lets the receiver avoid the lock while there are no frames.
    has_frames: AtomicBool,
    /// True once the role has ended.
    is_closed: AtomicBool,
}

#[derive(Debug, Default)]
struct MailboxState {
    frames: Vec<Datagram>,
    bytes: usize,
    receiver: Option<Waker>,
}

impl Mailbox {
    /// Queues a frame, and wakes the receiver. Fails like a full socket if there is no room.
    fn push(&self, frame: Datagram) -> io::Result<()> {
        if self.is_closed.load(Ordering::SeqCst) {
            return Err(io::ErrorKind::NotConnected.into());
        }
        let mut state = lock(&self.state);
        if state.bytes >= MAX_QUEUED_BYTES {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        state.bytes += frame.bytes.len();
        state.frames.push(frame);
        let had_frames = self.has_frames.swap(true, Ordering::SeqCst);
        if !had_frames && let Some(receiver) = &state.receiver {
            receiver.wake_by_ref();
        }
        Ok(())
    }

    fn has_frames(&self) -> bool {
        self.has_frames.load(Ordering::SeqCst)
    }

    fn take(&self, frames: &mut impl Extend<Datagram>) {
        if !self.has_frames() {
            return;
        }
        let mut state = lock(&self.state);
        self.has_frames.store(false, Ordering::SeqCst);
        state.bytes = 0;
        frames.extend(state.frames.drain(..));
    }
}

/// What the roles of a member and its clients share.
#[derive(Debug, Default)]
pub struct LocalLink {
    leader: Mailbox,
    acceptor: Mailbox,
    /// The client at index `i` has the channel `i + 1`.
    clients: Mutex<Vec<Weak<Mailbox>>>,
}

impl LocalLink {
    fn mailbox(&self, kind: RoleKind) -> &Mailbox {
        match kind {
            RoleKind::Leader => &self.leader,
            RoleKind::Acceptor => &self.acceptor,
        }
    }

    pub fn has_frames_for(&self, kind: RoleKind) -> bool {
        self.mailbox(kind).has_frames()
    }

    /// Returns true if a role of the member has ended.
    pub fn is_closed(&self) -> bool {
        ROLE_KINDS.iter().any(|kind| self.mailbox(*kind).is_closed.load(Ordering::SeqCst))
    }

    /// Sends a frame from one local address to another. A client's frame is answered on its channel, whatever `from` is.
    pub fn send(&self, from: SocketAddr, to: SocketAddr, frame: &[u8]) -> io::Result<()> {
        if to == CLIENTS {
            return self.send_to_client(Datagram::new(from, frame.to_vec()));
        }
        let from = if sender(frame) == Some(Party::Client) { CLIENTS } else { from };
        let roles = match addressee(frame) {
            Some(Party::Leader(_)) if to == address_of(ROLE_KINDS) => bit(RoleKind::Leader),
            Some(Party::Acceptor(_)) if to == address_of(ROLE_KINDS) => bit(RoleKind::Acceptor),
            _ => to.port(),
        };
        for kind in ROLE_KINDS {
            if roles & bit(kind) != 0 {
                self.mailbox(kind).push(Datagram::new(from, frame.to_vec()))?;
            }
        }
        Ok(())
    }

    fn send_to_client(&self, frame: Datagram) -> io::Result<()> {
        let index = usize::from(channel(&frame.bytes)).checked_sub(1);
        let mailbox = index.and_then(|index| lock(&self.clients).get(index)?.upgrade());
        mailbox.ok_or(io::ErrorKind::NotConnected)?.push(frame)
    }

    /// Gives the clients their answers, out of the frames from the index `first` on, which the member's socket has received.
    #[inline]
    pub fn divert_answers(&self, frames: &mut Vec<Datagram>, first: usize) {
        let is_answer = |frame: &mut Datagram| {
            channel(&frame.bytes) != 0
                && frame.access == Access::Member
                && (frame.is_of_member() || Kind::of(&frame.bytes) == Some(Kind::Notice))
        };
        for answer in frames.extract_if(first.., is_answer) {
            // The client asks again if it still waits.
            let _ = self.send_to_client(answer);
        }
    }
}

/// A role's end of a [`LocalLink`].
#[derive(Debug)]
pub struct RoleEnd {
    link: Arc<LocalLink>,
    kind: RoleKind,
}

impl RoleEnd {
    pub fn new(link: Arc<LocalLink>, kind: RoleKind) -> Self {
        link.mailbox(kind).is_closed.store(false, Ordering::SeqCst);
        RoleEnd { link, kind }
    }

    /// Sets the waker that is called when a frame arrives.
    pub fn set_waker(&self, waker: Waker) {
        lock(&self.link.mailbox(self.kind).state).receiver = Some(waker);
    }

    pub fn has_frames(&self) -> bool {
        self.link.has_frames_for(self.kind)
    }

    /// Appends the frames that have arrived to those of a turn. An acceptor leaves them for its next turn if all together
    /// might not fit into a segment of its journal.
    pub fn receive(&self, frames: &mut Vec<Datagram>) {
        let mailbox = self.link.mailbox(self.kind);
        if self.kind == RoleKind::Acceptor && mailbox.has_frames() {
            let of_socket: usize = frames.iter().map(|frame| frame.bytes.len()).sum();
            if of_socket > 0 && of_socket + lock(&mailbox.state).bytes > BATCH_BYTES {
                return;
            }
        }
        mailbox.take(frames);
    }

    /// Sends an answer. Returns `None` if `to` is not the id of a local address.
    #[inline]
    pub fn answer(&self, to: Id, frame: &[u8]) -> Option<io::Result<()>> {
        // The id of an IPv4 address has the port in its lowest bits, and the host above them.
        let port = u16::try_from(actor_id::number_of(without_channel(to))).ok()?;
        Some(self.link.send(address_of([self.kind]), address(port), frame))
    }
}

impl Drop for RoleEnd {
    fn drop(&mut self) {
        let mailbox = self.link.mailbox(self.kind);
        mailbox.is_closed.store(true, Ordering::SeqCst);
        mailbox.take(&mut Vec::new());
    }
}

/// A client's end of a [`LocalLink`].
#[derive(Debug)]
pub struct ClientEnd {
    pub channel: u16,
    mailbox: Arc<Mailbox>,
}

impl ClientEnd {
    /// Connects a client. `waker` is called when a frame arrives.
    pub fn new(link: &LocalLink, waker: Waker) -> io::Result<Self> {
        let mailbox = Arc::new(Mailbox::default());
        lock(&mailbox.state).receiver = Some(waker);
        let mut clients = lock(&link.clients);
        let unused = clients.iter().position(|client| client.strong_count() == 0);
        let index = unused.unwrap_or(clients.len());
        if index >= usize::from(MAX_CHANNEL) {
            return Err(io::Error::other(format!(
                "a member has at most {MAX_CHANNEL} clients of its own"
            )));
        }
        match clients.get_mut(index) {
            Some(client) => *client = Arc::downgrade(&mailbox),
            None => clients.push(Arc::downgrade(&mailbox)),
        }
        Ok(ClientEnd { channel: index as u16 + 1, mailbox })
    }

    pub fn has_frames(&self) -> bool {
        self.mailbox.has_frames()
    }

    /// Appends the frames that have arrived.
    pub fn receive(&self, frames: &mut VecDeque<Datagram>) {
        self.mailbox.take(frames);
    }
}

#[cfg(test)]
mod tests {
    use synod_paxos::{AcceptorId, LeaderId};

    use super::*;
    use crate::membership::party::on_channel;
    use crate::status::StatusRequest;
    use crate::wire::{Header, encode_one};

    const LEADER: Party = Party::Leader(LeaderId(1));
    const ACCEPTOR: Party = Party::Acceptor(AcceptorId(1));

    fn frame(from: Party, to: Party, channel: u16) -> Vec<u8> {
        encode_one(Header { from, to, channel, ..Header::NOBODYS }, &StatusRequest::Status).unwrap()
    }

    fn connect(link: &LocalLink) -> ClientEnd {
        ClientEnd::new(link, Waker::noop().clone()).unwrap()
    }

    #[test]
    fn frames_reach_the_roles_at_their_address_up_to_a_limit_and_while_these_run() {
        let link = Arc::<LocalLink>::default();
        let roles = ROLE_KINDS.map(|kind| RoleEnd::new(Arc::clone(&link), kind));
        let reached = |address, to| {
            link.send(CLIENTS, address, &frame(Party::Client, to, 1)).unwrap();
            roles.each_ref().map(|role| {
                let mut frames = Vec::new();
                role.receive(&mut frames);
                frames.len()
            })
        };
        let both = address_of(ROLE_KINDS);
        let leader = address_of([RoleKind::Leader]);
        assert_eq!(reached(both, LEADER), [1, 0]);
        assert_eq!(reached(both, ACCEPTOR), [0, 1]);
        assert_eq!(reached(both, Party::Client), [1, 1]);
        assert_eq!(reached(leader, ACCEPTOR), [1, 0]);

        link.send(CLIENTS, leader, &vec![0; MAX_QUEUED_BYTES]).unwrap();
        assert_eq!(
            link.send(CLIENTS, leader, b"full").unwrap_err().kind(),
            io::ErrorKind::WouldBlock
        );
        assert!(!link.is_closed());
        drop(roles);
        assert!(link.is_closed() && link.send(CLIENTS, leader, b"ended").is_err());
    }

    #[test]
    fn each_client_gets_its_own_answers_and_leaves_its_channel_to_the_next() {
        let link = Arc::<LocalLink>::default();
        let [first, second] = [connect(&link), connect(&link)];
        let leader = RoleEnd::new(Arc::clone(&link), RoleKind::Leader);
        let channel = second.channel;
        let answer = frame(LEADER, Party::Client, channel);
        let asker = on_channel(Id::from(0), channel);
        leader.answer(asker, &answer).unwrap().unwrap();
        assert!(second.has_frames() && !first.has_frames());

        drop(second);
        assert!(leader.answer(asker, &answer).unwrap().is_err(), "it must not go to a socket");
        assert_eq!(connect(&link).channel, channel);
        let remote = Id::from(SocketAddrV4::new([10, 0, 0, 1].into(), 2));
        assert!(leader.answer(remote, &answer).is_none());
    }

    #[test]
    fn only_the_answers_of_members_are_taken_from_the_frames_of_a_socket() {
        let link = LocalLink::default();
        let client = connect(&link);
        let received =
            |from, to, channel| Datagram::new(([10, 0, 0, 1], 2).into(), frame(from, to, channel));
        let answer = received(LEADER, Party::Client, client.channel);
        let others = vec![
            received(Party::Client, LEADER, client.channel),
            received(LEADER, Party::Client, 0),
            Datagram { access: Access::Writer, ..answer.clone() },
        ];
        let mut frames = [&others[..], std::slice::from_ref(&answer)].concat();
        link.divert_answers(&mut frames, 0);
        let mut answers = VecDeque::new();
        client.receive(&mut answers);
        assert_eq!((frames, answers), (others, [answer].into()));
    }
}
