//! Sends messages on behalf of a role whose thread is blocked, so that its peers can tell a slow role from a dead one.
//!
//! A leader is held up by a long command of its state machine. An acceptor is held up by a slow disk. Another thread calls [`KeepAlive::repeat`] at a fixed
//! interval during that time, and sleeps while the role has no such work. The call sends the role's last **signs of life** again:
//!
//! | role | sign of life | what would happen without it |
//! | --- | --- | --- |
//! | primary, candidate | its heartbeat or its candidacy | The followers would campaign. |
//! | slow follower | its [backlog](crate::host::clients::backlog) of unapplied commands | The primary would let it fall further behind. |
//! | acceptor | that its [disk is slow](super::disk_latency) | A leader could not tell a slow acceptor from a lost one. |
//!
//! While a leader is held up, the other thread also answers `synod status`, with the status that the leader last
//! published.
//!
//! **Architecture invariant: the keep-alive sends no message of the protocol that the actor has not sent.** The actor
//! is the role's Paxos logic. The keep-alive only duplicates its messages, as any network may.
//!
//! The keep-alive sends nothing while a leader writes its journal (write-ahead log), because another leader can serve
//! in place of one whose disk hangs.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, bounded};
use stateright::actor::Id;
use synod_paxos::{Ballot, Invariants, holds};

use super::time_slice::SLICE;
use crate::host::events::Said;
use crate::host::outbox::{Outbox, Parcel, To};
use crate::host::view::View;
use crate::membership::party::Party;
use crate::net::udp::Transport;
use crate::status::{
    HealthState, Noticed, Report, RoleFinding, Status, StatusRequest, Versions, topic,
};
use crate::wire::datagram::Datagram;
use crate::wire::me::Me;
use crate::wire::{Framed, Header, Kind, encode_one, open};

/// A leader that is held up for longer than this counts as hung. Its keep-alive then stops sending, so that the
/// followers replace a hung primary.
pub const MAX_BUSY: Duration = Duration::from_secs(10);

/// Work that is shorter than this needs no keep-alive, because the role soon sends its own messages again.
pub const MIN_BUSY: Duration = SLICE.saturating_mul(2);

/// A leader's keep-alive runs once per heartbeat interval, but at least this often. That bounds how long `synod status`
/// waits for an answer.
const MAX_LEADER_INTERVAL: Duration = Duration::from_millis(100);

/// How often an acceptor's keep-alive runs. Leaders stop allowing for the acceptor's slow disk once they have heard
/// nothing from it for several of these intervals.
const ACCEPTOR_INTERVAL: Duration = Duration::from_millis(200);

/// The maximum number of status requests answered per interval. A flood of requests must not delay the signs of life.
const MAX_ANSWERS: usize = 64;

#[derive(Debug)]
pub struct KeepAlive {
    /// When the role first began work that could hold it up. `busy_since` counts from this time.
    origin: OnceLock<Instant>,
    /// When the current work began, in nanoseconds since the origin, plus one; 0 if the role is not held up.
    busy_since: AtomicU64,
    /// Holds a token if work has begun since the other thread last took one.
    work_begun: (Sender<()>, Receiver<()>),
    is_stopping: AtomicBool,
    published: Mutex<Published>,
}

impl Default for KeepAlive {
    fn default() -> Self {
        KeepAlive {
            origin: OnceLock::new(),
            busy_since: AtomicU64::new(0),
            work_begun: bounded(1),
            is_stopping: AtomicBool::new(false),
            published: Mutex::default(),
        }
    }
}

#[derive(Debug, Default)]
struct Published {
    /// The last sign of life to each peer, encoded and ready to send.
    signs: BTreeMap<Id, Vec<u8>>,
    status: Option<LastStatus>,
}

/// What a leader would have told `synod status` a moment ago.
#[derive(Debug)]
pub struct LastStatus {
    pub me: Me,
    pub status: Status,
    pub noticed: Noticed,
    pub versions: Option<Versions>,
}

/// The methods that the role's own thread calls.
impl KeepAlive {
    fn published(&self) -> MutexGuard<'_, Published> {
        self.published.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that the role begins work that may hold it up.
    pub fn begin_work(&self, now: Instant) {
        let origin = *self.origin.get_or_init(|| now);
        let nanos = now.saturating_duration_since(origin).as_nanos() as u64;
        self.busy_since.store(nanos + 1, Relaxed);
        // If the channel is full, the other thread looks anyway.
        let _ = self.work_begun.0.try_send(());
    }

    pub fn end_work(&self) {
        self.busy_since.store(0, Relaxed);
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Relaxed)
    }

    pub fn publish_status(&self, status: LastStatus) {
        self.published().status = Some(status);
    }
}

/// The methods that other threads call.
impl KeepAlive {
    /// Returns the interval at which [`repeat`](Self::repeat) must be called for this role.
    pub fn interval(party: Party, heartbeat: Option<Duration>) -> Duration {
        match party {
            Party::Leader(_) => heartbeat.unwrap_or(Duration::MAX).min(MAX_LEADER_INTERVAL),
            Party::Acceptor(_) | Party::Client => ACCEPTOR_INTERVAL,
        }
    }

    /// Returns the channel on which the other thread waits while it [has nothing to watch](Self::has_work).
    pub fn work_begun(&self) -> &Receiver<()> {
        &self.work_begun.1
    }

    /// Returns true if the role is at work that may hold it up, or has begun some since the last call.
    pub fn has_work(&self) -> bool {
        self.work_begun().try_recv().is_ok() || self.busy_since.load(Relaxed) != 0
    }

    /// Tells the role to begin no more work for its state machine.
    pub fn stop(&self) {
        self.is_stopping.store(true, Relaxed);
    }

    /// Returns how long the role has been busy. Returns `None` if that is less than [`MIN_BUSY`], or if the role is a
    /// leader that has been busy for [`MAX_BUSY`] and so counts as hung.
    pub fn busy_for(&self, party: Party, now: Instant) -> Option<Duration> {
        let nanos = self.busy_since.load(Relaxed).checked_sub(1)?;
        let busy_for =
            now.saturating_duration_since(*self.origin.get()? + Duration::from_nanos(nanos));
        let hangs = busy_for >= MAX_BUSY && matches!(party, Party::Leader(_));
        (busy_for >= MIN_BUSY && !hangs).then_some(busy_for)
    }

    /// Sends the role's last signs of life again.
    pub fn repeat(&self, transport: &impl Transport) {
        for (to, frame) in &self.published().signs {
            // Ignore a failed send: the frame is sent again in the next interval.
            let _ = transport.send(*to, frame);
        }
    }

    /// Returns a function that answers up to [`MAX_ANSWERS`] status requests from clients. That function returns false
    /// for a datagram that the role must handle itself.
    pub fn answerer(
        &self,
        busy_for: Duration,
        transport: &impl Transport,
    ) -> impl FnMut(&Datagram) -> bool {
        let mut left = MAX_ANSWERS;
        move |datagram| {
            let is_answered = left > 0 && self.answer(datagram, busy_for, transport);
            left -= usize::from(is_answered);
            is_answered
        }
    }

    fn answer(&self, datagram: &Datagram, busy_for: Duration, transport: &impl Transport) -> bool {
        if Kind::of(&datagram.bytes) != Some(Kind::StatusRequest) {
            return false;
        }
        let published = self.published();
        let (Some(last), Ok(opened)) = (&published.status, open(&datagram.bytes)) else {
            return false;
        };
        let is_permitted = opened.header.from == Party::Client
            && last.me.is_meant(&opened.header)
            && datagram.access.permits(&opened);
        if !is_permitted {
            return false;
        }
        let Some(report) = opened.message().ok().and_then(|asked| last.answer(asked, busy_for))
        else {
            return false;
        };
        let channel = opened.header.channel;
        if let Ok(frame) =
            encode_one(Header { channel, ..last.me.header(Party::Client, 0) }, &report)
        {
            // Ignore a failed send: the client asks again.
            let _ = transport.send(transport.id(datagram.from), &frame);
        }
        true
    }
}

impl LastStatus {
    fn answer(&self, request: StatusRequest, busy_for: Duration) -> Option<Report> {
        match request {
            StatusRequest::Status => Some(Report::Status(Box::new(self.status.clone()))),
            StatusRequest::Noticed => {
                let words = format!(
                    "is alive, and has been busy with its state machine for {:.1} s",
                    busy_for.as_secs_f64()
                );
                let busy = RoleFinding::new(topic::STATE, "busy", HealthState::Healthy, words);
                let mut noticed = self.noticed.clone();
                noticed.findings.push(busy);
                Some(Report::Noticed(noticed))
            }
            StatusRequest::Versions => Some(Report::Versions(self.versions)),
            // Only the role's own thread has the log from which to compute a digest. Answer that there is none, or the
            // client would wait until its timeout.
            StatusRequest::Digest(at) => Some(Report::Digest(at, None)),
            _ => None,
        }
    }
}

/// Picks the signs of life from what a role sends, and withdraws them once they are no longer true.
#[derive(Debug, Default)]
pub struct Signs {
    /// What the published signs say; `None` if there are none.
    claim: Option<Claim>,
}

/// What a role tells its peers about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// The role is candidate or primary in this epoch, with this ballot.
    Leads(u32, Ballot),
    /// The role has a backlog or a slow disk, in this epoch.
    IsSlow(u32),
}

impl Claim {
    /// Returns what the keep-alive may tell peers about this role: that it leads or campaigns, or else that it is slow.
    /// `is_slow` is true if the role reports a backlog or a slow disk.
    pub fn of(view: View<'_>, is_slow: bool) -> Option<Claim> {
        let epoch = view.membership().epoch.number;
        match view.leader().and_then(|leader| leader.stance().ballot()) {
            Some(ballot) => Some(Claim::Leads(epoch, ballot)),
            None => is_slow.then_some(Claim::IsSlow(epoch)),
        }
    }
}

impl Signs {
    /// Copies the signs of life from the outbox to the keep-alive, so that it can repeat them. `header` returns the
    /// header of a frame for each peer.
    #[inline]
    pub fn update(
        &mut self,
        keep_alive: &KeepAlive,
        claim: Option<Claim>,
        out: &Outbox,
        header: impl Fn(Id) -> Header,
    ) {
        if self.claim != claim {
            self.claim = claim;
            keep_alive.published().signs.clear();
        }
        match claim {
            Some(Claim::Leads(epoch, own)) => {
                for (to, message) in &out.messages {
                    if let (of, Said::Heartbeat(ballot) | Said::Candidacy(ballot)) =
                        Said::of(message)
                        && (of, ballot) == (epoch, own)
                    {
                        publish(keep_alive, *to, header(*to), message);
                    }
                }
            }
            Some(Claim::IsSlow(_)) => {
                for parcel in &out.parcels {
                    if let (
                        To::Id(to),
                        Parcel::Report(report @ (Report::Backlog(_) | Report::SlowDisk)),
                    ) = parcel
                    {
                        publish(keep_alive, *to, header(*to), report);
                    }
                }
            }
            None => {}
        }
    }

    pub fn invariants(&self, keep_alive: &KeepAlive, view: View<'_>) -> Invariants {
        holds(keep_alive.busy_since.load(Relaxed) == 0, "a role is busy between two turns")?;
        let signs = keep_alive.published().signs.len();
        holds(signs == 0 || self.claim.is_some(), "a sign of life is not withdrawn")?;
        holds(signs <= view.membership().roles.len(), "there are more signs of life than peers")
    }
}

fn publish(keep_alive: &KeepAlive, to: Id, header: Header, sign: &impl Framed) {
    if let Ok(frame) = encode_one(header, sign) {
        keep_alive.published().signs.insert(to, frame);
    }
}
