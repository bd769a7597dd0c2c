//! Carries frames between a member's leader and the clients in the same process, without a socket.
//!
//! To both ends the link is a network like any other: it is bounded, and may lose frames. So sessions, flow control and
//! the fair queue work as they do for other clients. The frames need no tags, and no fragments.

use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Waker;

use stateright::actor::Id;
use synod_paxos::epoch::actor_id;

use crate::membership::party::Party;
use crate::wire::datagram::{BATCH_BYTES, Datagram};

/// The maximum size of the frames that wait for one receiver, in bytes. A leader handles all of them in one turn.
const MAX_QUEUED_BYTES: usize = BATCH_BYTES;

/// A leader, and the number of the epoch in which it has this place. In another epoch, the same place may belong to a
/// leader of another process.
pub type Seat = (Party, u32);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The frames that wait for one receiver.
#[derive(Debug, Default)]
struct Mailbox {
    state: Mutex<MailboxState>,
    /// Lets the receiver avoid the lock while there are no frames.
    has_frames: AtomicBool,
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
        let mut state = lock(&self.state);
        if state.bytes + frame.bytes.len() > MAX_QUEUED_BYTES {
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

    fn take(&self, frames: &mut impl Extend<Datagram>) {
        if !self.has_frames.load(Ordering::SeqCst) {
            return;
        }
        let mut state = lock(&self.state);
        self.has_frames.store(false, Ordering::SeqCst);
        state.bytes = 0;
        frames.extend(state.frames.drain(..));
    }
}

/// What a leader and its local clients share.
#[derive(Debug, Default)]
pub struct LocalLink {
    /// `None` while the leader does not run, or is not admitted.
    seat: Mutex<Option<Seat>>,
    to_leader: Mailbox,
    /// The client at index `i` has the address `0.0.0.0:i+1`, which no socket has.
    to_clients: Mutex<Vec<Weak<Mailbox>>>,
}

impl LocalLink {
    /// Returns true if frames wait for the leader.
    pub fn has_frames(&self) -> bool {
        self.to_leader.has_frames.load(Ordering::SeqCst)
    }
}

/// The leader's end of a [`LocalLink`]. Once it is dropped, clients use their sockets.
#[derive(Debug)]
pub struct LeaderEnd {
    link: Arc<LocalLink>,
    seat: Option<Seat>,
}

impl LeaderEnd {
    pub fn new(link: Arc<LocalLink>) -> Self {
        LeaderEnd { link, seat: None }
    }

    /// Sets the waker that is called when a frame arrives.
    pub fn set_waker(&self, waker: Waker) {
        lock(&self.link.to_leader.state).receiver = Some(waker);
    }

    /// Tells the clients which of their frames are for this leader.
    pub fn publish(&mut self, seat: Option<Seat>) {
        if self.seat != seat {
            self.seat = seat;
            *lock(&self.link.seat) = seat;
        }
    }

    pub fn has_frames(&self) -> bool {
        self.link.has_frames()
    }

    /// Appends the frames that have arrived.
    pub fn receive(&self, frames: &mut Vec<Datagram>) {
        self.link.to_leader.take(frames);
    }

    /// Sends a frame to a local client. Returns `None` if `to` is not the id of such a client.
    #[inline]
    pub fn send(&self, to: Id, frame: &[u8]) -> Option<io::Result<()>> {
        // The id of an IPv4 address has the port in its lowest bits, and the host above them.
        let port = u16::try_from(actor_id::number_of(to)).ok()?;
        let index = usize::from(port).checked_sub(1)?;
        let mailbox = lock(&self.link.to_clients).get(index)?.upgrade();
        Some(match mailbox {
            Some(mailbox) => mailbox.push(Datagram::new(address(0), frame.to_vec())),
            None => Err(io::ErrorKind::NotConnected.into()),
        })
    }
}

impl Drop for LeaderEnd {
    fn drop(&mut self) {
        self.publish(None);
        self.receive(&mut Vec::new());
    }
}

fn address(port: u16) -> SocketAddr {
    (Ipv4Addr::UNSPECIFIED, port).into()
}

/// A client's end of a [`LocalLink`].
#[derive(Debug)]
pub struct ClientEnd {
    link: Arc<LocalLink>,
    address: SocketAddr,
    mailbox: Arc<Mailbox>,
}

impl ClientEnd {
    /// Connects a client. `waker` is called when a frame arrives.
    pub fn new(link: Arc<LocalLink>, waker: Waker) -> io::Result<Self> {
        let mailbox = Arc::new(Mailbox::default());
        lock(&mailbox.state).receiver = Some(waker);
        let mut clients = lock(&link.to_clients);
        let unused = clients.iter().position(|client| client.strong_count() == 0);
        let index = unused.unwrap_or(clients.len());
        let port = u16::try_from(index + 1).map_err(|_| io::ErrorKind::AddrInUse)?;
        match clients.get_mut(index) {
            Some(client) => *client = Arc::downgrade(&mailbox),
            None => clients.push(Arc::downgrade(&mailbox)),
        }
        drop(clients);
        Ok(ClientEnd { link, address: address(port), mailbox })
    }

    /// Sends a frame to the leader. Returns `None` if `to` is not the seat of the local leader.
    pub fn send(&self, to: Seat, frame: &[u8]) -> Option<io::Result<()>> {
        if *lock(&self.link.seat) != Some(to) {
            return None;
        }
        Some(self.link.to_leader.push(Datagram::new(self.address, frame.to_vec())))
    }

    /// Appends the frames that have arrived.
    pub fn receive(&self, frames: &mut VecDeque<Datagram>) {
        self.mailbox.take(frames);
    }
}

#[cfg(test)]
mod tests {
    use synod_paxos::LeaderId;

    use super::*;

    const SEAT: Seat = (Party::Leader(LeaderId(1)), 3);

    fn id_of(frame: &Datagram) -> Id {
        let SocketAddr::V4(from) = frame.from else { panic!("{frame:?}") };
        Id::from(from)
    }

    fn connect(link: &Arc<LocalLink>) -> ClientEnd {
        ClientEnd::new(Arc::clone(link), Waker::noop().clone()).unwrap()
    }

    #[test]
    fn only_frames_for_the_running_leader_in_its_epoch_pass_and_only_up_to_a_limit() {
        let link = Arc::default();
        let client = connect(&link);
        let mut leader = LeaderEnd::new(link);
        assert!(client.send(SEAT, b"not admitted").is_none());
        leader.publish(Some(SEAT));
        assert!(client.send((SEAT.0, 4), b"another epoch").is_none());
        assert!(client.send((Party::Leader(LeaderId(0)), 3), b"another leader").is_none());

        client.send(SEAT, &vec![0; MAX_QUEUED_BYTES]).unwrap().unwrap();
        let error = client.send(SEAT, b"full").unwrap().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
        leader.receive(&mut Vec::new());
        client.send(SEAT, b"empty again").unwrap().unwrap();
        drop(leader);
        assert!(client.send(SEAT, b"ended").is_none());
    }

    #[test]
    fn each_client_gets_its_own_answers_and_leaves_its_address_to_the_next() {
        let link = Arc::default();
        let first = connect(&link);
        let second = connect(&link);
        let mut leader = LeaderEnd::new(Arc::clone(&link));
        leader.publish(Some(SEAT));
        second.send(SEAT, b"question").unwrap().unwrap();
        let mut questions = Vec::new();
        leader.receive(&mut questions);
        let asker = id_of(&questions[0]);
        leader.send(asker, b"answer").unwrap().unwrap();
        let mut answers = VecDeque::new();
        first.receive(&mut answers);
        assert!(answers.is_empty());
        second.receive(&mut answers);
        assert_eq!(answers[0].bytes, b"answer");

        drop(second);
        assert!(leader.send(asker, b"too late").unwrap().is_err(), "it must not go to a socket");
        assert_eq!(connect(&link).address, questions[0].from);
        let remote = Datagram::new(([10, 0, 0, 1], 2).into(), Vec::new());
        assert!(leader.send(id_of(&remote), b"for a socket").is_none());
    }
}
