//! Lets the two roles of a member share one port.
//!
//! The acceptor reads the socket, and puts the frames for the leader into an [`Inlet`]. It has two readers, of which a
//! sync holds at most one, so the leader keeps hearing its peers. The reverse would let a long command delay the votes.
//!
//! Both roles send through the same connections. Each keeps its own addresses, because their epochs may differ.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::traffic::Traffic;
use super::{TIMEOUT, Udp, Warnings};
use crate::env::counters::Counter;
use crate::membership::party::Party;
use crate::net::floods::Floods;
use crate::net::pump::{Queue, Received};
use crate::wire::addressee;
use crate::wire::datagram::Datagram;

/// The number of frames that may wait for the leader's reader. It stands in for the socket's receive buffer.
const MAX_FRAMES: usize = 4 * 1024;

/// How the frames of a role reach it.
#[derive(Debug)]
pub(super) enum Reading {
    /// The role has the socket to itself.
    Alone,
    /// The role is an acceptor, and reads for its leader too.
    ForBoth(Arc<Inlet>),
    /// The role is a leader, and must never read the socket.
    Through(Arc<Inlet>),
}

/// The frames that an acceptor has read for its leader.
#[derive(Debug)]
pub(super) struct Inlet {
    waiting: Mutex<Waiting>,
    has_changed: Condvar,
    dropped: Counter,
}

#[derive(Debug)]
struct Waiting {
    frames: Queue,
    /// The number of waits that must still end early.
    wake_ups: usize,
}

/// Takes the leader's frames out of those from the index `first` on, and leaves the acceptor's. A frame that names no role,
/// such as gossip, is for both.
pub(crate) fn take_leaders_frames(frames: &mut Vec<Datagram>, first: usize) -> Vec<Datagram> {
    let is_for_leader =
        |frame: &mut Datagram| matches!(addressee(&frame.bytes), Some(Party::Leader(_)));
    let mut taken: Vec<Datagram> = frames.extract_if(first.., is_for_leader).collect();
    let is_for_both = |frame: &&Datagram| addressee(&frame.bytes) == Some(Party::Client);
    taken.extend(frames.iter().skip(first).filter(is_for_both).cloned());
    taken
}

impl Inlet {
    fn new() -> Self {
        Inlet {
            waiting: Mutex::new(Waiting { frames: Queue::new(MAX_FRAMES), wake_ups: 0 }),
            has_changed: Condvar::new(),
            dropped: Counter::default(),
        }
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues the [leader's frames](take_leaders_frames) among those from the index `first` on.
    pub(super) fn divert(&self, frames: &mut Vec<Datagram>, first: usize) {
        let diverted = take_leaders_frames(frames, first);
        if diverted.is_empty() {
            return;
        }
        let mut waiting = self.waiting();
        for frame in diverted {
            if !waiting.frames.push(frame) {
                self.dropped.add(1);
            }
        }
        drop(waiting);
        self.has_changed.notify_one();
    }

    /// Waits until there are frames. They are in no buffer, so the result only says that [`take`](Self::take) has some.
    pub(super) fn wait(&self, timeout: Duration) -> Received {
        let is_idle = |waiting: &mut Waiting| waiting.frames.len() == 0 && waiting.wake_ups == 0;
        let waited = self.has_changed.wait_timeout_while(self.waiting(), timeout, is_idle);
        let (mut waiting, _) = waited.unwrap_or_else(PoisonError::into_inner);
        if waiting.frames.len() > 0 {
            return Received::one(0, SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)));
        }
        waiting.wake_ups = waiting.wake_ups.saturating_sub(1);
        Received::Nothing
    }

    /// Appends the oldest frames, as many as one turn can handle.
    pub(super) fn take(&self, frames: &mut Vec<Datagram>) {
        let mut batch = Vec::new();
        self.waiting().frames.fill(&mut batch);
        frames.append(&mut batch);
    }

    pub(super) fn has_frames(&self) -> bool {
        self.waiting().frames.len() > 0
    }

    pub(super) fn wake(&self) {
        self.waiting().wake_ups += 1;
        self.has_changed.notify_one();
    }
}

impl Udp {
    /// Returns the leader's side of this socket, which becomes the acceptor's. Call this after
    /// [`with_keys`](Self::with_keys) and [`set_local_link`](Self::set_local_link).
    pub fn share_with_leader(&mut self) -> io::Result<Udp> {
        let inlet = Arc::new(Inlet::new());
        let of_leader = Udp {
            socket: self.socket.try_clone()?,
            address: self.address,
            addresses: Arc::default(),
            buffer: self.buffer,
            patience: Mutex::new(TIMEOUT),
            offload: Arc::clone(&self.offload),
            quic: Arc::clone(&self.quic),
            alarm: Arc::clone(&self.alarm),
            local: self.local.clone(),
            floods: Floods::new(self.buffer),
            warnings: Warnings::default(),
            reading: Reading::Through(Arc::clone(&inlet)),
            unauthenticated: Counter::default(),
            unconnected: Counter::default(),
            traffic: Traffic::default(),
        };
        self.reading = Reading::ForBoth(inlet);
        Ok(of_leader)
    }

    /// Returns the inlet, if this is the leader's side of a shared socket.
    #[inline]
    pub(super) fn inlet(&self) -> Option<&Inlet> {
        match &self.reading {
            Reading::Through(inlet) => Some(inlet),
            Reading::Alone | Reading::ForBoth(_) => None,
        }
    }

    /// Returns false if another role reads this socket, and runs the timers of its connections.
    pub fn is_owner(&self) -> bool {
        self.inlet().is_none()
    }

    /// The number of frames for this role for which its inlet had no room.
    pub fn dropped_at_inlet(&self) -> u64 {
        self.inlet().map_or(0, |inlet| inlet.dropped.get())
    }
}

#[cfg(test)]
mod tests {
    use synod_paxos::{AcceptorId, LeaderId};

    use super::*;
    use crate::net::pump::Source;
    use crate::status::StatusRequest;
    use crate::wire::{Header, encode_one};

    const LEADER: Party = Party::Leader(LeaderId(1));
    const ACCEPTOR: Party = Party::Acceptor(AcceptorId(2));

    fn frame(to: Party) -> Vec<u8> {
        encode_one(Header { to, ..Header::NOBODYS }, &StatusRequest::Status).unwrap()
    }

    #[test]
    fn a_frame_reaches_the_role_that_it_names_or_else_both() {
        let mut acceptor = Udp::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let leader = acceptor.share_with_leader().unwrap();
        let addressees = |frames: &[Datagram]| {
            frames.iter().map(|frame| addressee(&frame.bytes)).collect::<Vec<_>>()
        };
        let received = [frame(LEADER), frame(ACCEPTOR), frame(Party::Client), b"garbage".to_vec()];
        let mut frames = received.map(|bytes| Datagram::new(acceptor.address(), bytes)).to_vec();
        leader.inlet().unwrap().divert(&mut frames, 0);
        assert_eq!(addressees(&frames), [Some(ACCEPTOR), Some(Party::Client), None]);
        assert!(leader.has_more() && !acceptor.has_more());
        frames.clear();
        leader.admit(leader.receive(&mut []).unwrap(), &[], &mut frames);
        assert_eq!(addressees(&frames), [Some(LEADER), Some(Party::Client)]);

        leader.wake();
        assert_eq!(leader.inlet().unwrap().wait(Duration::from_secs(600)), Received::Nothing);
        assert!(!acceptor.has_more(), "the wake-up has gone to the wrong role");
    }

    #[test]
    fn a_leader_that_does_not_read_loses_frames_and_these_are_counted() {
        let inlet = Inlet::new();
        let datagram = |to| Datagram::new(([127, 0, 0, 1], 9).into(), frame(to));
        let mut frames = vec![datagram(LEADER); 1 + 2 * MAX_FRAMES];
        frames.push(datagram(ACCEPTOR));
        inlet.divert(&mut frames, 1);
        assert_eq!(frames, [datagram(LEADER), datagram(ACCEPTOR)]);
        let kept = inlet.waiting().frames.len();
        assert!((1..=MAX_FRAMES).contains(&kept));
        assert_eq!(inlet.dropped.get() as usize + kept, 2 * MAX_FRAMES);
    }
}
