//! The information that a running role gives about itself: its status, pages of its history, and its counters.
//!
//! Any program may send a status request. Status requests are not part of the protocol. The host answers status
//! requests from the state of its actor and from its own counters.

mod finding;

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_base::codec::extensible;
use synod_paxos::limits::PAGE;
use synod_paxos::machine::Skipped;
use synod_paxos::{AcceptorId, Ballot, Block, Decree, Instance, LeaderId, Stance, State};

pub use self::finding::{HealthState, RoleFinding, topic};
use crate::env::counters::Counts;
use crate::membership::party::Party;
use crate::net::udp::Network;
use crate::storage::history_hash::HistoryDigest;
use crate::storage::journal::JournalStats;
use crate::wire::{Framed, Kind};

/// A request that a running role answers with a [`Report`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StatusRequest {
    Status,
    /// Asks for a page of the chosen decrees, starting at this instance.
    Log(Instance),
    /// Asks for the digest of all decrees before this instance.
    Digest(Instance),
    /// Asks for the versions of the state machine.
    Versions,
    /// Asks what the role has noticed about its disk and about other members.
    Noticed,
    /// Asks a leader for the panics of its state machine.
    Panics,
    /// Asks a leader for its clocks, with a number that the answer repeats.
    Clocks(u64),
    /// The primary asks a leader to send the digest of its state before this instance to all leaders.
    MachineDigest(Instance),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Report {
    Status(#[serde(with = "extensible")] Box<Status>),
    /// A page of the history. The page is empty if the role that answers is an acceptor.
    Log(Page),
    /// The digest of all decrees before this instance. The digest is `None` if the history does not reach this
    /// instance, if this instance was trimmed, or if the role that answers is an acceptor.
    Digest(Instance, Option<HistoryDigest>),
    /// The versions of the leader's state machine; `None` if the role that answers is an acceptor.
    Versions(Option<Versions>),
    Noticed(#[serde(with = "extensible")] Noticed),
    Panics(Panics),
    Clocks(Clocks),
    MachineDigest(MachineDigest),
    /// A slow follower tells the primary how much it can take.
    Backlog(BacklogReport),
    /// An acceptor with a slow disk tells the leaders that it repeats this report while it syncs.
    SlowDisk,
}

/// See [`backlog`](crate::host::clients::backlog).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BacklogReport {
    /// The first instance that the follower has not applied.
    pub applied: Instance,
    /// The number of decrees from there on that it can apply soon.
    pub window: u64,
}

impl BacklogReport {
    /// Returns true if the follower cannot apply the log up to `goal` soon.
    pub fn is_far_from(self, goal: Instance) -> bool {
        goal.0.saturating_sub(self.applied.0) > self.window.saturating_mul(2)
    }
}

/// The [digest](crate::StateMachine::digest) of a leader's state after all decrees before the instance `at`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineDigest {
    pub at: Instance,
    pub digest: u64,
}

/// The versions of a leader's state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versions {
    /// The newest version that the leader's program has.
    pub newest: u32,
    /// The version that the leader runs.
    pub active: u32,
}

impl Versions {
    /// Returns `None` unless the role is a leader.
    pub(crate) fn of(state: &State) -> Option<Self> {
        let machine = state.as_leader()?.executor().machine();
        Some(Versions { newest: machine.version(), active: machine.active() })
    }
}

impl Framed for StatusRequest {
    const KIND: Kind = Kind::StatusRequest;
}

impl Framed for Report {
    const KIND: Kind = Kind::Report;
}

/// The status of a running role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The state of the role, which depends on its kind.
    pub role: RoleStatus,
    /// The values of the role's counters since its start.
    pub counts: Counts,
    /// The state of the role's socket.
    pub network: Network,
    /// The size of the role's journal and the costs of writing it; `None` if the role has no journal on disk.
    pub journal: Option<JournalStats>,
    /// The names of the roles that must answer before this role takes part; empty once this role takes part.
    pub waits_for: Vec<String>,
}

impl Status {
    pub(crate) fn as_leader(&self) -> Option<&LeaderStatus> {
        match &self.role {
            RoleStatus::Leader(leader) => Some(leader),
            RoleStatus::Acceptor(_) | RoleStatus::Client => None,
        }
    }
}

/// The size of a leader's state machine, and its limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreStatus {
    /// The approximate memory that the state takes, in bytes.
    pub bytes: u64,
    /// The size at which this leader, if it is primary, refuses commands that may make the state larger.
    pub limit: u64,
}

/// The kind of a role, with the state of a leader or an acceptor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RoleStatus {
    /// The role is a leader.
    Leader(LeaderStatus),
    /// The role is an acceptor.
    Acceptor(AcceptorStatus),
    /// The role is a client, which reports no state.
    Client,
}

/// The state of a leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderStatus {
    /// The stance of the leader: "follower", "candidate" or "primary".
    pub stance: String,
    /// The leader that this leader considers to be the primary, if any.
    pub primary: Option<LeaderId>,
    /// The ballot of a candidate or a primary. A follower reports the highest ballot that it has seen.
    pub ballot: Ballot,
    /// True for a primary that has learned all decrees that were chosen before its election.
    pub current: bool,
    /// The first instance whose chosen decree the leader does not know. The leader has applied the decrees of all
    /// earlier instances.
    pub first_unchosen: Instance,
    /// The number of commands that the leader has applied. No-ops and repeated commands do not count.
    pub applied: u64,
    /// The number of instances after `first_unchosen` whose chosen decrees the leader knows.
    pub beyond: u64,
    /// The number of decrees that the leader lacks before the last instance whose chosen decree it knows.
    pub gaps: u64,
    /// The number of clients that have a session at the leader.
    pub sessions: u64,
    /// The first instance after the leader's last durable snapshot; 0 if there is no snapshot.
    pub snapshot: Instance,
    /// The first instance whose decree the leader still has.
    pub trimmed: Instance,
}

/// The state of an acceptor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptorStatus {
    /// The ballot that the acceptor has promised. The acceptor no longer votes under lower ballots.
    pub promised: Ballot,
    /// The number of instances for which the acceptor has voted, except trimmed instances.
    pub votes: u64,
    /// The first instance whose vote the acceptor still has.
    pub trimmed: Instance,
}

/// What a role notices about its disk, about other members and about its memory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Noticed {
    /// `None` as long as the role's disk is fast enough for the timeouts of leaders.
    pub slow_disk: Option<SlowDisk>,
    /// The acceptors that do not answer this leader, each with the time since its last answer, in seconds.
    pub silent: Vec<(AcceptorId, u64)>,
    /// The size of a leader's state machine; `None` for other roles.
    pub store: Option<StoreStatus>,
    /// The roles that last started with an empty disk or an older copy of their disk, such as "n1/acceptor".
    pub refused: Vec<String>,
    #[doc(hidden)]
    pub concerns: Concerns,
    #[doc(hidden)]
    pub work: Work,
    #[doc(hidden)]
    pub findings: Vec<RoleFinding>,
}

/// What a leader has done as the primary since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Work {
    pub reads: u64,
    pub commits: u64,
    /// The time from proposal to answer of all commits together, in microseconds.
    pub commit_us: u64,
}

/// What is amiss with a leader's state or its time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Concerns {
    /// The instance at which the state has begun to differ from that of the other leaders.
    pub differs: Option<Instance>,
    pub clocks: ClockConcerns,
}

/// Steps and differences of clocks, in milliseconds. Those below a second are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockConcerns {
    /// How far the wall clocks of other leaders are ahead of this leader's.
    pub offsets: Vec<(Party, i64)>,
    /// The last step of the wall clock within the last hour, and its age in seconds.
    pub step: Option<(i64, u64)>,
    /// How far the cluster's time is ahead of the wall clock.
    pub time_ahead: Option<i64>,
}

pub(crate) fn differs_in_words(name: &str, at: Instance) -> String {
    format!(
        "{name} has another state than the other leaders, and serves nobody: the command of instance {at} has made \
         only some of their state machines panic. Read \"A member has another state\" in docs/recovery.md"
    )
}

pub(crate) fn outvoted_in_words(at: Instance) -> String {
    format!(
        "has another state than most leaders before instance {at}, and serves nobody: the state machine is not \
         deterministic, or its files were changed. Read \"A member has another state\" in docs/recovery.md"
    )
}

/// How far one clock is ahead of another, such as "2.5 s behind".
pub(crate) fn offset_in_words(millis: i64) -> String {
    let side = if millis < 0 { "behind" } else { "ahead of" };
    format!("{:.1} s {side}", millis.unsigned_abs() as f64 / 1e3)
}

/// A disk whose syncs take longer than a leader waits for the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowDisk {
    /// The duration of the slowest recent sync, in milliseconds.
    pub sync_ms: u64,
    /// The time for which the disk has been slow, in seconds.
    pub seconds: u64,
}

/// A page of a leader's history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    pub asked: Instance,
    /// The instance of the first entry on this page. The first entry is later than `asked` if the leader has trimmed
    /// the requested instance.
    pub first: Instance,
    /// The chosen decrees, with one entry for each instance. The flag of an entry is true if the leader applied the
    /// decree at this instance. The flag is false for no-ops and repeated commands.
    pub entries: Vec<(Decree, bool)>,
    pub first_unchosen: Instance,
}

impl Report {
    /// The answer from the state of the actor alone; `None` if it needs more.
    pub fn of(request: StatusRequest, state: &State) -> Option<Self> {
        match request {
            StatusRequest::Log(from) => Some(Report::Log(Page::of(state, from))),
            StatusRequest::Digest(at) => Some(Report::Digest(at, None)),
            StatusRequest::Versions => Some(Report::Versions(Versions::of(state))),
            _ => None,
        }
    }
}

impl RoleStatus {
    pub(crate) fn of(state: &State) -> Self {
        match state {
            State::Client(_) => RoleStatus::Client,
            State::Acceptor(acceptor) => RoleStatus::Acceptor(AcceptorStatus {
                promised: acceptor.promised(),
                votes: acceptor.votes_cast() as u64,
                trimmed: acceptor.trimmed(),
            }),
            State::Leader(leader) => {
                let (learner, (stance, ballot)) = (leader.learner(), leader.stance_name());
                let beyond = learner.beyond() as u64;
                let first_unchosen = learner.first_unchosen();
                let known_until = learner.known_until();
                RoleStatus::Leader(LeaderStatus {
                    stance: stance.to_owned(),
                    primary: match leader.stance() {
                        Stance::Follower(primary) => *primary,
                        Stance::Candidate(_) => None,
                        Stance::Primary(_) => ballot.map(|ballot| ballot.leader),
                    },
                    ballot: ballot.unwrap_or(leader.seen()),
                    current: leader.is_current(),
                    first_unchosen,
                    applied: leader.executor().count(),
                    beyond,
                    gaps: known_until.0.saturating_sub(first_unchosen.0).saturating_sub(beyond),
                    sessions: leader.executor().sessions().clients() as u64,
                    snapshot: leader.snapshots().kept_until(),
                    trimmed: learner.trimmed(),
                })
            }
        }
    }
}

impl Page {
    fn of(state: &State, from: Instance) -> Self {
        let Some(leader) = state.as_leader() else {
            return Page { asked: from, first: from, ..Page::default() };
        };
        let (first_unchosen, applied) =
            (leader.learner().first_unchosen(), leader.executor().applied());
        let first = from.max(leader.learner().trimmed());
        let decrees = leader.learner().page(first, first_unchosen, PAGE);
        Page::new(from, first, &decrees, applied, first_unchosen)
    }

    pub fn new(
        asked: Instance,
        first: Instance,
        decrees: &Block,
        applied: &[Instance],
        first_unchosen: Instance,
    ) -> Self {
        let was_applied = |instance| applied.binary_search(&instance).is_ok();
        let numbered = first.number(decrees.iter().map(Decree::shown));
        let entries = numbered.map(|(at, decree)| (decree, was_applied(at))).collect();
        Page { asked, first, entries, first_unchosen }
    }
}

/// A leader's answer to a question about its clocks. Times are since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clocks {
    /// The number of the question.
    pub question: u64,
    pub wall: Duration,
    /// The cluster's time; `None` if the leader has only its own machine to go by.
    pub time: Option<Duration>,
}

/// What a leader tells the other leaders.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Panics {
    pub skipped: Skipped,
    /// The first instance that the leader has not executed.
    pub end: Instance,
    pub finals: BTreeSet<Instance>,
    pub differs: bool,
}
