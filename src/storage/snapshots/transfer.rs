//! The messages by which a snapshot file is copied, and the receiver's side of a copy.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use synod_paxos::{Instance, Invariants, holds};

use crate::env::buggify::{Buggify, Limit, Site};
use crate::env::folder::Medium;
use crate::read_ahead::ReadAhead;
use crate::wire::{Framed, Kind};

/// The size of a piece of a snapshot file, in bytes.
pub const PIECE: u64 = 16 * 1024;
pub(super) const PIECE_SIZE: Limit<u64> = Limit::new(PIECE, Site::ShortTransfers, 512);

/// The maximum number of pieces in one request.
pub const MOST: u32 = 64;

/// The number of pieces that may be under way: at the start, and at most. The latter fills a link of 400 Mbit/s at
/// a round trip of 80 ms.
const MIN_PIECES: usize = 8;
pub(super) const MAX_PIECES: usize = 256;

/// The shortest time to wait for an answer. The waiting time doubles after each request without an answer.
const FIRST_WAIT: Duration = Duration::from_millis(100);
pub(super) const LONGEST_WAIT: Duration = Duration::from_secs(3);

/// The longest wait for a sender that still offers the file. A piece takes many datagrams, so a few per cent of lost
/// datagrams lose every other piece.
const WAIT_AFTER_OFFER: Duration = Duration::from_millis(400);

/// The shortest time without a piece after which a fetch gives way to another offer.
const MIN_PATIENCE: Duration = Duration::from_millis(700);

/// So many bytes are soon fetched again.
const CHEAP_BYTES: u64 = 1 << 20;

/// A message about a snapshot file, between two leaders, or between a leader and a client that makes a backup.
///
/// The leader that has the file keeps no lasting state about a transfer: the receiver asks for each piece. If two
/// leaders have a snapshot file for the same instance, these files are equal, and each ends with a digest. The pieces
/// of a snapshot can come from any leader, and an interrupted transfer can continue where it stopped. The files of a
/// state machine on disk may differ. The digest then refuses a mixture, and the transfer begins again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Transfer {
    /// A client asks for a snapshot that covers at least the history before this instance. If the leader has no
    /// snapshot that covers this history, it makes a new snapshot.
    Want(Instance),
    /// The snapshot is not ready, but has progressed since the leader's last answer. The client must ask again.
    Soon,
    /// The sender has a snapshot that the addressee lacks.
    Offer {
        /// The first instance after the snapshot.
        until: Instance,
        /// The size of the snapshot file, in bytes.
        bytes: u64,
    },
    /// The sender asks for pieces of a snapshot file.
    Ask {
        /// The first instance after the snapshot.
        until: Instance,
        /// The offset of the first requested piece.
        at: u64,
        /// The number of requested pieces.
        pieces: u32,
    },
    /// A piece of a snapshot file.
    Piece {
        /// The first instance after the snapshot.
        until: Instance,
        /// The offset of the piece in the file.
        at: u64,
        /// The contents of the piece.
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
    },
    /// To a client: the leader lacks a part of the history that it wants, from this instance on. To a leader: the
    /// snapshot with this end is gone.
    Behind(Instance),
    /// To a client: the leader cannot make the snapshot, for this reason. To a leader: the file that it has sent is
    /// damaged.
    Failed(String),
}

impl Framed for Transfer {
    const KIND: Kind = Kind::Transfer;
}

/// A snapshot file that is being fetched.
#[derive(Debug)]
pub struct Fetch {
    until: Instance,
    bytes: u64,
    file: Box<dyn Medium>,
    /// The size of a piece, which must be that of the sender.
    piece_size: u64,
    /// The leader from which the pieces are requested.
    from: Id,
    /// The offset before which all bytes have arrived.
    at: u64,
    /// The offsets of later pieces that have already arrived.
    beyond: BTreeSet<u64>,
    /// The offset at which the requested pieces end.
    asked: u64,
    /// The offset of the next gap to ask for again, after a timeout.
    next_gap: Option<u64>,
    wait: Duration,
    /// The time of the next request, if no answer arrives before.
    due: Instant,
    /// True if the sender has said that it no longer has the file.
    is_gone: bool,
    /// The senders of the unfinished fetches that have led to this one, each giving way to the next.
    former_senders: BTreeSet<Id>,
    began_at: Instant,
    /// The last time at which a leader has offered this file again.
    offered_at: Option<Instant>,
    /// The time at which the last piece has arrived, new or not, or else at which the fetch has begun.
    last_piece_at: Instant,
    /// The longest time that a piece has taken, once one has arrived.
    longest_gap: Option<Duration>,
    /// True if the link has taken longer than [`WAIT_AFTER_OFFER`] for a piece. Then pieces are late rather than lost.
    is_link_slow: bool,
    /// Further pieces are requested before the last have arrived.
    read_ahead: ReadAhead,
}

impl Fetch {
    pub fn new(until: Instance, bytes: u64, file: Box<dyn Medium>, from: Id, now: Instant) -> Self {
        let (at, asked, beyond) = (0, 0, BTreeSet::new());
        Fetch {
            until,
            bytes,
            file,
            from,
            at,
            beyond,
            asked,
            next_gap: None,
            piece_size: PIECE,
            wait: FIRST_WAIT,
            due: now,
            is_gone: false,
            former_senders: BTreeSet::new(),
            began_at: now,
            offered_at: None,
            last_piece_at: now,
            longest_gap: None,
            is_link_slow: false,
            read_ahead: ReadAhead::new(MAX_PIECES - MIN_PIECES),
        }
    }

    /// For a fetch to which another has given way.
    pub fn in_place_of(self, former: Fetch) -> Self {
        let mut former_senders = former.former_senders;
        former_senders.insert(former.from);
        Fetch { former_senders, ..self }
    }

    pub fn buggified(self, buggify: Buggify) -> Self {
        Fetch { piece_size: buggify.limit(PIECE_SIZE), ..self }
    }

    pub fn invariants(&self) -> Invariants {
        let waits = FIRST_WAIT..=LONGEST_WAIT;
        holds(waits.contains(&self.wait), "the wait for the pieces of a file is out of range")?;
        let ahead = self.at + 1..self.at + MAX_PIECES as u64 * self.piece_size;
        let are_ahead = self.beyond.iter().all(|offset| ahead.contains(offset));
        holds(are_ahead, "a piece of a file is noted that was not asked for, or is not early")
    }

    pub fn until(&self) -> Instance {
        self.until
    }

    pub fn from(&self) -> Id {
        self.from
    }

    pub fn began_at(&self) -> Instant {
        self.began_at
    }

    /// Remembers that another leader offers the same snapshot file. If the current leader does not answer, the next
    /// requests go to the other leader.
    pub fn offered_by(&mut self, from: Id, now: Instant) {
        self.offered_at = Some(now);
        if self.wait > FIRST_WAIT {
            self.from = from;
        }
        if !self.is_link_slow {
            let excess = self.wait.saturating_sub(WAIT_AFTER_OFFER);
            (self.wait, self.due) = (self.wait - excess, self.due - excess);
        }
    }

    /// Notes that a leader no longer has the file.
    pub fn on_gone(&mut self, from: Id) {
        self.is_gone |= from == self.from;
    }

    /// True if this leader's offer of another file must be taken: the present file is gone, or several requests in a row
    /// got no answer for too long.
    pub fn gives_way_to(&self, leader: Id, now: Instant) -> bool {
        let is_silent =
            self.wait >= WAIT_AFTER_OFFER && now >= self.last_piece_at + self.patience(leader, now);
        !self.is_whole() && self.is_gone || is_silent
    }

    /// The time without a piece after which this fetch gives way to an offer of this leader.
    fn patience(&self, leader: Id, now: Instant) -> Duration {
        let is_untried = leader != self.from && !self.former_senders.contains(&leader);
        let for_piece = match self.longest_gap {
            _ if self.at >= CHEAP_BYTES => LONGEST_WAIT,
            // A slow link cannot be told from a sender that is gone. To try each leader once costs little.
            _ if is_untried => MIN_PATIENCE,
            Some(gap) => (2 * gap).clamp(MIN_PATIENCE, LONGEST_WAIT),
            // On a very slow link, each fetch would otherwise give way to the next before its first piece.
            None if !self.former_senders.is_empty() => LONGEST_WAIT,
            None => MIN_PATIENCE,
        };
        if self.offered_at.is_none_or(|at| now >= at + for_piece) {
            return for_piece;
        }
        // The sender is alive, so the link loses pieces, and may lose those of another file too. If each run of losses
        // ended a fetch, no large file would ever arrive. So wait for as long as it would take to get this far again.
        for_piece.max(self.last_piece_at.saturating_duration_since(self.began_at))
    }

    pub fn is_whole(&self) -> bool {
        self.at >= self.bytes
    }

    /// The number of bytes that have arrived without a gap, counted from the start of the file.
    pub fn has_come(&self) -> u64 {
        self.at.min(self.bytes)
    }

    /// The size of the file, in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn finish(mut self) -> io::Result<()> {
        self.file.sync()
    }

    pub fn due(&self) -> Instant {
        self.due
    }

    /// Writes a piece to the file. If the write fails, the piece is requested again.
    pub fn add(&mut self, at: u64, bytes: &[u8], now: Instant) -> io::Result<()> {
        let expected = self.piece_size.min(self.bytes.saturating_sub(at));
        let is_piece = at.is_multiple_of(self.piece_size) && bytes.len() as u64 == expected;
        let gap = now.saturating_duration_since(self.last_piece_at);
        self.last_piece_at = now;
        self.longest_gap = self.longest_gap.max(Some(gap));
        // A second copy that comes long after the first has waited behind it on the link.
        self.is_link_slow |= at < self.at && gap > WAIT_AFTER_OFFER;
        if !is_piece || at < self.at || at >= self.asked || self.beyond.contains(&at) {
            return Ok(());
        }
        let offset = usize::try_from(at).map_err(io::Error::other)?;
        self.file.write_at(offset, bytes)?;
        self.is_gone = false;
        self.read_ahead.on_arrival(now);
        self.beyond.insert(at);
        while self.beyond.remove(&self.at) {
            self.at += self.piece_size;
        }
        self.wait = FIRST_WAIT;
        self.due = if self.is_whole() { now } else { now + self.wait };
        Ok(())
    }

    /// Asks for each gap again if nothing has come for too long, or else for more if a quarter of the window is free.
    pub fn next_question(&mut self, now: Instant) -> Option<Transfer> {
        let window = (MIN_PIECES + self.read_ahead.parts(now)) as u64;
        if self.is_whole() {
            return None;
        }
        let mut gap = self.next_gap.take().and_then(|from| self.gap_from(from));
        if gap.is_none() && self.at < self.asked && now >= self.due {
            self.wait = (self.wait * 2).min(LONGEST_WAIT);
            gap = self.gap_from(self.at);
        }
        let wanted = if let Some(gap) = gap {
            self.next_gap = self.gap_from(gap.end).map(|next| next.start);
            gap
        } else {
            let window_end = self.at + window * self.piece_size;
            if self.asked >= self.bytes || window_end < self.asked + window / 4 * self.piece_size {
                return None;
            }
            self.asked..window_end
        };
        let pieces = ((wanted.end - wanted.start) / self.piece_size).min(MOST.into()) as u32;
        self.asked = self.asked.max(wanted.start + u64::from(pieces) * self.piece_size);
        self.due = if self.next_gap.is_some() { now } else { now + self.wait };
        Some(Transfer::Ask { until: self.until, at: wanted.start, pieces })
    }

    /// Returns the first run of pieces from this offset on that were asked for, and have not arrived.
    fn gap_from(&self, from: u64) -> Option<Range<u64>> {
        let asked = from.max(self.at)..self.asked.min(self.bytes);
        let start = asked.step_by(self.piece_size as usize).find(|at| !self.beyond.contains(at))?;
        Some(start..self.beyond.range(start..).next().copied().unwrap_or(self.asked))
    }
}
