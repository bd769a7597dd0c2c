//! Packs a client's messages into frames, and keeps those for which the socket has no room.
//!
//! A full socket means that the link is busy with earlier frames, and not that the leader is unreachable. So a frame
//! waits, and [flow control](super::flow) sends no more requests to its leader meanwhile.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use synod_paxos::{LeaderId, Message};

use super::SessionKey;
use crate::client::net::{Net, SendResult};
use crate::membership::party::Party;
use crate::wire::{BUNDLE, Frame, Header, WireError, encode_one};

/// A full socket is tried again after this time, which doubles while it stays full. An answer ends the wait early.
const FIRST_PAUSE: Duration = Duration::from_millis(1);

/// If the socket stays full beyond a pause of this length, its frames count as lost. The operating system keeps
/// datagrams to a machine that is off for seconds.
const MAX_PAUSE: Duration = Duration::from_millis(256);

/// The maximum number of frames that wait for one leader. Only small messages are added once one frame waits.
const MAX_UNSENT: usize = 8;

/// The primary counts as busy for this time after a receipt.
const BUSY_TIME: Duration = Duration::from_secs(2);

/// A frame to a busy primary has only requests whose times left differ from the first one's by at most this part.
const DEADLINE_PRECISION: u32 = 16;

/// The messages that wait to be sent to each leader.
#[derive(Debug, Default)]
pub(super) struct Frames {
    outgoing: BTreeMap<LeaderId, Outgoing>,
    /// The last time at which a primary has said that requests must wait.
    receipt_at: Option<Instant>,
}

#[derive(Debug)]
struct Outgoing {
    to: Party,
    header: Header,
    frame: Frame,
    /// The latest deadline of the requests in `frame`.
    deadline: Option<Instant>,
    /// The deadline of the first request since the last call of `finish`, if deadlines must be exact.
    first_deadline: Option<Instant>,
    /// The sessions that have added messages since the last flush.
    from: Vec<SessionKey>,
    /// True if the operating system has refused a frame since the last flush.
    is_refused: bool,
    /// The frames for which the socket had no room, and when they are tried again.
    unsent: VecDeque<Vec<u8>>,
    resumes_at: Option<Instant>,
    pause: Duration,
}

/// A message, and what its frame must know about it.
pub(super) struct Envelope<'a> {
    pub(super) from: SessionKey,
    pub(super) to: LeaderId,
    pub(super) message: &'a Message,
    /// No caller waits for the answer beyond this time.
    pub(super) deadline: Option<Instant>,
}

impl Outgoing {
    fn new(net: &Net, leader: LeaderId) -> Self {
        let to = Party::Leader(leader);
        let header = net.header(to);
        Outgoing {
            to,
            header,
            frame: Frame::new(header, BUNDLE),
            deadline: None,
            first_deadline: None,
            from: Vec::new(),
            is_refused: false,
            unsent: VecDeque::new(),
            resumes_at: None,
            pause: FIRST_PAUSE,
        }
    }

    /// Tells the leader in the frame's header how long the client will wait.
    fn set_deadline(&mut self, deadline: Option<Instant>, now: Instant) {
        self.deadline = deadline;
        self.frame.set_header(match deadline {
            Some(deadline) => self.header.with_timeout(deadline.saturating_duration_since(now)),
            None => self.header,
        });
    }

    /// Returns true if the open frame has requests with about this deadline, or none.
    fn suits(&self, deadline: Option<Instant>, now: Instant) -> bool {
        let (Some(first), Some(new)) = (self.first_deadline, deadline) else { return true };
        let [first, new] = [first, new].map(|at| at.saturating_duration_since(now));
        first.abs_diff(new) <= first / DEADLINE_PRECISION
    }

    /// Sends the open frame.
    fn finish(&mut self, net: &Net, now: Instant) {
        self.first_deadline = None;
        if let Some(frame) = self.frame.finish() {
            self.set_deadline(None, now);
            self.send(frame, net, now);
        }
    }

    fn send(&mut self, frame: Vec<u8>, net: &Net, now: Instant) {
        if self.unsent.len() < MAX_UNSENT {
            self.unsent.push_back(frame);
        }
        if self.resumes_at.is_none() {
            self.send_unsent(net, now);
        }
    }

    fn send_unsent(&mut self, net: &Net, now: Instant) {
        self.resumes_at = None;
        while let Some(frame) = self.unsent.front() {
            match net.try_send(self.to, frame) {
                SendResult::Sent => {}
                SendResult::Full if self.pause <= MAX_PAUSE => {
                    self.resumes_at = Some(now + self.pause);
                    self.pause *= 2;
                    return;
                }
                SendResult::Full => {
                    self.is_refused = true;
                    self.unsent.clear();
                }
                SendResult::Refused => self.is_refused = true,
            }
            self.unsent.pop_front();
            self.pause = FIRST_PAUSE;
        }
    }
}

impl Frames {
    pub(super) fn on_receipt(&mut self, now: Instant) {
        self.receipt_at = Some(now);
    }

    /// Returns true while the primary is busy. It would then work for callers that have left, if a frame stated a later
    /// deadline than theirs. At other times, it is better to have few frames.
    #[inline]
    pub(super) fn are_deadlines_exact(&self, now: Instant) -> bool {
        self.receipt_at.is_some_and(|at| now < at + BUSY_TIME)
    }

    /// Adds a message to its leader's frame, and sends the frame if it is full.
    #[inline]
    pub(super) fn push(
        &mut self,
        net: &Net,
        Envelope { from, to, message, deadline }: Envelope<'_>,
        now: Instant,
    ) -> Result<(), WireError> {
        let is_exact = self.are_deadlines_exact(now);
        let outgoing = self.outgoing.entry(to).or_insert_with(|| Outgoing::new(net, to));
        if is_exact {
            if !outgoing.suits(deadline, now) {
                outgoing.finish(net, now);
            }
            outgoing.first_deadline = outgoing.first_deadline.or(deadline);
        }
        outgoing.from.push(from);
        if deadline > outgoing.deadline {
            outgoing.set_deadline(deadline, now);
        }
        if let Some(full) = outgoing.frame.push(message)? {
            // The message is the first of the next frame.
            outgoing.set_deadline(deadline, now);
            outgoing.send(full, net, now);
        }
        Ok(())
    }

    /// Sends a probe. No session is told if they cannot be sent, because the others may arrive.
    pub(super) fn send_probe(
        &mut self,
        net: &Net,
        to: LeaderId,
        probe: &Message,
        now: Instant,
    ) -> Result<(), WireError> {
        let outgoing = self.outgoing.entry(to).or_insert_with(|| Outgoing::new(net, to));
        // The probe gets a frame of its own, so that it does not wait for the lost packets of a large one.
        outgoing.finish(net, now);
        outgoing.send(encode_one(outgoing.header, probe)?, net, now);
        Ok(())
    }

    /// Sends the frames to all leaders. Calls `report` for each session that has added a message since the last call,
    /// with the leader, and with true if the operating system has refused to send to it.
    pub(super) fn flush(
        &mut self,
        net: &Net,
        now: Instant,
        mut report: impl FnMut(SessionKey, LeaderId, bool),
    ) {
        for (leader, outgoing) in &mut self.outgoing {
            outgoing.finish(net, now);
            let is_refused = std::mem::take(&mut outgoing.is_refused);
            for session in outgoing.from.drain(..) {
                report(session, *leader, is_refused);
            }
        }
    }

    /// Tries the frames again whose pause is over.
    pub(super) fn resume(&mut self, net: &Net, now: Instant) {
        for outgoing in self.outgoing.values_mut() {
            if outgoing.resumes_at.is_some_and(|at| at <= now) {
                outgoing.send_unsent(net, now);
            }
        }
    }

    /// Ends the pause for a leader that has answered, because what it has answered has left the socket.
    pub(super) fn on_answer(&mut self, leader: LeaderId, now: Instant) {
        if let Some(outgoing) = self.outgoing.get_mut(&leader)
            && outgoing.resumes_at.is_some()
        {
            outgoing.resumes_at = Some(now);
            outgoing.pause = FIRST_PAUSE;
        }
    }

    /// Returns true if the socket has no room for this leader's frames.
    #[inline]
    pub(super) fn is_full(&self, leader: LeaderId) -> bool {
        self.outgoing.get(&leader).is_some_and(|outgoing| outgoing.resumes_at.is_some())
    }

    /// Returns when a full socket is tried again.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.outgoing.values().filter_map(|outgoing| outgoing.resumes_at).min()
    }

    /// Gives later frames the header of the current members.
    pub(super) fn renew_headers(&mut self, net: &Net, now: Instant) {
        for outgoing in self.outgoing.values_mut() {
            outgoing.header = net.header(outgoing.to);
            outgoing.set_deadline(outgoing.deadline, now);
        }
    }
}
