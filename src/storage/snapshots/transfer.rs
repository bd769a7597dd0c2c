//! The messages by which a snapshot file is copied, and the receiver's side of a copy.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use synod_paxos::{Instance, Invariants, holds};

use crate::env::folder::Medium;
use crate::wire::{Framed, Kind};

/// The interval at which a receiver says how far it is.
pub const ASK_INTERVAL: Duration = Duration::from_millis(100);

/// A fetch gives way to another leader once its sender is silent for this time. The time doubles with each change, because a
/// slow link cannot be told from a sender that is gone.
const MIN_PATIENCE: Duration = Duration::from_millis(700);
const MAX_PATIENCE: Duration = Duration::from_secs(6);

/// The maximum number of chunks that are kept beyond a gap.
const MAX_EARLY_CHUNKS: usize = 1024;

/// A message about a snapshot file, between two leaders, or between a leader and a client that makes a backup. `until` is
/// the first instance after the snapshot.
///
/// The files of two leaders with the same end are equal, so a transfer can go on with another sender. Those of a state
/// machine on disk may differ. Their digest then refuses a mixture, and the transfer begins again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Transfer {
    /// A client asks for a snapshot that covers at least the log before this instance. The leader makes one if necessary.
    Want(Instance),
    /// The snapshot is not ready, but has progressed since the last answer. The client must ask again.
    Soon,
    /// The leader lacks a part of the log that the client wants, from this instance on.
    Behind(Instance),
    /// To a client: the leader cannot make the snapshot, for this reason. To a leader: the file that it has sent is damaged.
    Failed(String),
    /// The sender has a file of so many bytes.
    Offer { until: Instance, bytes: u64 },
    /// Asks for a file from this offset on. It is repeated until the file is complete.
    Ask { until: Instance, at: u64 },
    Chunk {
        until: Instance,
        at: u64,
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
    },
    /// Follows the chunks that were sent so far.
    Probe { until: Instance, probe: u8 },
    /// Answers a probe with the first offset that the receiver lacks.
    Position { until: Instance, probe: u8, at: u64 },
    /// The sender cannot read this file.
    Gone(Instance),
    /// The sender has written so many bytes of the file that it is going to offer.
    Copying(u64),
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
    /// The leader that is asked.
    from: Id,
    /// The offset before which all bytes have arrived.
    at: u64,
    /// The start and the end of the later chunks that have arrived.
    early: BTreeMap<u64, u64>,
    /// The last probe, until it is answered.
    probe: Option<u8>,
    asks_at: Instant,
    began_at: Instant,
    /// When the sender was last heard; `None` if it has said that the file is gone.
    heard_at: Option<Instant>,
    patience: Duration,
}

impl Fetch {
    pub fn new(until: Instance, bytes: u64, file: Box<dyn Medium>, from: Id, now: Instant) -> Self {
        Fetch {
            until,
            bytes,
            file,
            from,
            at: 0,
            early: BTreeMap::new(),
            probe: None,
            asks_at: now,
            began_at: now,
            heard_at: Some(now),
            patience: MIN_PATIENCE,
        }
    }

    /// For a fetch to which another has given way.
    pub fn in_place_of(self, former: &Fetch) -> Self {
        Fetch { patience: former.next_patience(), ..self }
    }

    fn next_patience(&self) -> Duration {
        if self.is_gone() { self.patience } else { (2 * self.patience).min(MAX_PATIENCE) }
    }

    pub fn invariants(&self) -> Invariants {
        holds(self.early.len() <= MAX_EARLY_CHUNKS, "too many chunks are noted beyond a gap")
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

    pub fn is_gone(&self) -> bool {
        self.heard_at.is_none()
    }

    /// Returns true if this leader's offer must be taken. A sender that still makes offers is alive, and is only slow.
    pub fn gives_way_to(&self, leader: Id, now: Instant) -> bool {
        let is_silent = |heard_at| leader != self.from && now >= heard_at + self.patience;
        !self.is_whole() && self.heard_at.is_none_or(is_silent)
    }

    /// Asks another leader for the rest of the same file.
    pub fn turn_to(&mut self, leader: Id, now: Instant) {
        self.patience = self.next_patience();
        self.from = leader;
        self.heard_at = Some(now);
        self.asks_at = now;
    }

    pub fn is_whole(&self) -> bool {
        self.at >= self.bytes
    }

    /// The number of bytes that have arrived without a gap.
    pub fn has_come(&self) -> u64 {
        self.at
    }

    /// The size of the file, in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn finish(mut self) -> io::Result<()> {
        self.file.sync()
    }

    /// Returns when [`next_message`](Self::next_message) has something, if nothing arrives before.
    pub fn due(&self) -> Instant {
        self.asks_at
    }

    /// Handles a message of a leader. Returns true if it has written to the file. A chunk whose write fails is lost.
    pub fn hear(&mut self, from: Id, transfer: &Transfer, now: Instant) -> io::Result<bool> {
        if from == self.from {
            match *transfer {
                Transfer::Gone(until) if until == self.until => self.heard_at = None,
                Transfer::Probe { until, probe } if until == self.until => {
                    self.heard_at = Some(now);
                    self.probe = Some(probe);
                }
                // The chunks of an earlier file may come first.
                Transfer::Chunk { .. } if !self.is_gone() => self.heard_at = Some(now),
                _ => {}
            }
        }
        match transfer {
            Transfer::Chunk { until, at, bytes } if *until == self.until => self.add(*at, bytes),
            _ => Ok(false),
        }
    }

    fn add(&mut self, at: u64, bytes: &[u8]) -> io::Result<bool> {
        let end = at.saturating_add(bytes.len() as u64);
        let has_room = at <= self.at || self.early.len() < MAX_EARLY_CHUNKS;
        if end <= self.at || end > self.bytes || !has_room {
            return Ok(false);
        }
        self.file.write_at(usize::try_from(at).map_err(io::Error::other)?, bytes)?;
        self.early.insert(at, end);
        while let Some(next) = self.early.first_entry().filter(|next| *next.key() <= self.at) {
            self.at = self.at.max(next.remove());
        }
        Ok(true)
    }

    /// Returns the answer to a probe, or else the request if that is due.
    pub fn next_message(&mut self, now: Instant) -> Option<Transfer> {
        let Fetch { until, at, .. } = *self;
        if let Some(probe) = self.probe.take() {
            return Some(Transfer::Position { until, probe, at });
        }
        if self.is_whole() || now < self.asks_at {
            return None;
        }
        self.asks_at = now + ASK_INTERVAL;
        Some(Transfer::Ask { until, at })
    }
}
