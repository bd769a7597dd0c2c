//! Detects a state machine that is not deterministic, by comparing [digests](crate::StateMachine::digest) (hashes) of
//! its state on all replicas.
//!
//! Each replica is called a **leader**, even while it only follows. The elected one (Raft's leader) is the **primary**.
//! A leader's **peers** are the other leaders.
//!
//! A mismatch is reported to the operator, but stops nothing. The digest is computed by the application's code, and a
//! bug in that code must not stop the cluster.
//!
//! Two digests can be compared only if they were taken at the same log position. So each **round** goes like this:
//!
//! 1. The primary picks the end of its log as the position, and sends its peers all chosen (committed) commands before
//!    that position.
//! 2. It asks the peers for a digest at that position. The request usually arrives before any later command, so even
//!    under load the peers have not passed the position yet. A peer that has passed it misses the round.
//! 3. Each leader computes its digest on a background thread, and sends it to all others.
//! 4. Each leader reports a mismatch unless its own digest is in the majority among the digests that it has.
//!
//! An idle primary keeps asking for the same position. Its peers then resend their digests, and only a peer that has
//! restarted computes its digest again.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::outbox::{Outbox, Parcel};
use super::view::{Soundness, View};
use crate::env::background::{Panicked, Pending};
use crate::env::buggify::{Limit, Site};
use crate::membership::names::Names;
use crate::membership::party::Party;
use crate::paxos::{AnyStateMachine, Instance, Invariants, holds};
use crate::status::{HealthState, MachineDigest, Report, RoleFinding, StatusRequest, topic};

/// The interval at which the primary asks its peers for digests (hashes of their state). Each leader also waits at
/// least this long for its peers' digests before it compares without them.
const INTERVAL: Limit<Duration> =
    Limit::new(Duration::from_secs(2), Site::FrequentDigests, Duration::from_millis(200));

/// The primary's pause between two digests, as a multiple of the time that the last digest took to compute. So hashing
/// uses at most about 1 % of a CPU core.
const PAUSE_FACTOR: u32 = 100;

/// A digest (a hash of the state machine) that a background thread is computing.
#[derive(Debug)]
struct Job {
    /// The log position at which the state is hashed.
    at: Instance,
    /// Receives the digest, and how long it took to compute.
    result: Pending<(Result<Option<u64>, String>, Duration)>,
}

/// Compares hashes of this leader's state with those of its peers, and reports a mismatch. The default value is
/// disabled, and computes no digests.
#[derive(Debug, Default)]
pub struct Digests {
    /// False if the state machine is known not to support digests.
    is_enabled: bool,
    /// The log position at which the primary wants a hash of the state; `None` once this leader has reached it.
    wanted: Option<Instance>,
    job: Option<Job>,
    /// The latest digest of this leader's own state.
    own: Option<MachineDigest>,
    /// The latest digest that each peer has sent.
    peers: BTreeMap<Party, MachineDigest>,
    /// The deadline for the peers' digests. After the deadline, the comparison uses only the digests that have arrived.
    compare_at: Option<Instant>,
    /// When the primary next asks its peers for their digests; `None` means at once.
    next_request: Option<Instant>,
    /// The earliest time at which the primary may compute a new digest; `None` means at once.
    pause_until: Option<Instant>,
    /// The warning for the operator, if this leader's digest was not in the majority at the last comparison.
    mismatch: Option<RoleFinding>,
    /// The error message, if the last attempt to compute a digest has failed.
    failure: Option<String>,
}

impl Digests {
    /// Creates the service for a state machine that has not applied anything yet.
    pub fn new(initial: &AnyStateMachine) -> Self {
        // Find out now whether an in-memory state machine supports digests, by trying to compute one. The attempt
        // clones the state, which is cheap only while the state is empty.
        let is_on_disk = initial.has_applied().is_some();
        let is_enabled = is_on_disk || initial.digest_job().and_then(|job| job()) != Ok(None);
        Digests { is_enabled, ..Digests::default() }
    }

    /// Handles the primary's request for a digest of the state at the log position `at`.
    pub(super) fn on_request(&mut self, at: Instance, view: View<'_>, out: &mut Outbox) {
        if self.own.is_some_and(|own| own.at == at) {
            self.broadcast(view, out);
        } else if self.is_enabled && view.is_admitted {
            self.wanted = Some(at);
            self.after_step(view);
        }
    }

    /// Stores a peer's digest. Then compares the digests, unless this leader is still waiting for those of other peers.
    pub(super) fn on_digest(&mut self, from: Party, digest: MachineDigest, view: View<'_>) {
        self.peers.insert(from, digest);
        self.forget_former_members(view);
        self.compare_if_complete(view);
    }

    pub(super) fn forget_former_members(&mut self, view: View<'_>) {
        self.peers.retain(|peer, _| view.other_leaders().any(|leader| leader == *peer));
    }

    pub(super) fn invariants(&self, view: View<'_>) -> Invariants {
        let are_members = self.peers.keys().all(|peer| view.has_role(*peer));
        holds(are_members, "the digest of a former member is kept")?;
        let end = view.end();
        holds(self.wanted.is_none_or(|at| end < at), "a digest is wanted that the log has passed")?;
        let mut begun = self.own.iter().map(|own| own.at).chain(self.job.iter().map(|job| job.at));
        holds(begun.all(|at| at <= end), "a digest is ahead of the log")
    }

    /// Starts to compute the digest that the primary has requested, if the log has just reached the requested position.
    /// Drops the request if the log has passed that position.
    #[inline]
    pub(super) fn after_step(&mut self, view: View<'_>) {
        let Some(at) = self.wanted else { return };
        let end = view.end();
        if at <= end {
            self.wanted = None;
        }
        if at == end {
            self.start_job(view);
        }
    }

    /// Does the periodic work: compares digests once their deadline has passed, collects a digest from the background
    /// thread, and lets the primary request digests from its peers.
    pub(super) fn poll(&mut self, soundness: Soundness, view: View<'_>, out: &mut Outbox) {
        if !self.is_enabled {
            return;
        }
        if self.compare_at.is_some_and(|at| at <= view.now) {
            self.compare(view);
        }
        self.finish_job(view, out);
        let is_current = view.leader().is_some_and(|leader| leader.is_current());
        let is_request_due = self.next_request.is_none_or(|at| at <= view.now);
        if is_current && soundness == Soundness::Sound && is_request_due {
            self.next_request = Some(view.now + view.limit(INTERVAL));
            self.request_digests(view, out);
        }
    }

    /// Returns the problems to show to the operator: a mismatch of digests, and a failure to compute one.
    pub(super) fn findings(&self) -> impl Iterator<Item = RoleFinding> {
        let failure = self.failure.as_ref().map(|why| {
            let words = format!("its state machine gives no digest, so nobody compares it: {why}");
            RoleFinding::new(topic::STATE, "no-digest", HealthState::Degraded, words)
        });
        self.mismatch.clone().into_iter().chain(failure)
    }

    /// Asks the peers for digests at the log position of the primary's latest digest, finished or not. If the log has
    /// grown and `pause_until` has passed, first starts a new digest at the end of the log.
    fn request_digests(&mut self, view: View<'_>, out: &mut Outbox) {
        if view.other_leaders().next().is_none() {
            self.mismatch = None;
            return;
        }
        let has_changed = self.own.is_none_or(|own| own.at != view.end());
        let is_pause_over = self.pause_until.is_none_or(|at| at <= view.now);
        if has_changed && is_pause_over {
            self.start_job(view);
        }
        let running = self.job.as_ref().map(|job| job.at);
        let Some(at) = running.or(self.own.map(|own| own.at)) else { return };
        // Send the chosen commands at once. If they were batched with later ones, the followers would execute past `at`
        // in one step, and could not hash their state at `at`.
        out.is_urgent = true;
        for leader in view.other_leader_ids() {
            out.send(leader, Parcel::StatusRequest(StatusRequest::MachineDigest(at)));
        }
        if running.is_none() {
            self.broadcast(view, out);
        }
    }

    /// Starts to hash the current state on a background thread. Does nothing while an earlier hash is being computed.
    /// Also does nothing while a state machine on disk already contains commands beyond the end of this leader's log,
    /// as it can after a restart.
    fn start_job(&mut self, view: View<'_>) {
        let Some(leader) = view.leader() else { return };
        let machine = leader.executor().machine();
        if self.job.is_some() || machine.is_ahead_of(view.end()) {
            return;
        }
        let job = machine.digest_job();
        let environment = view.environment.clone();
        let work = move || {
            let began = environment.now();
            let digest = job.and_then(|job| job());
            (digest, environment.now().saturating_duration_since(began))
        };
        match view.environment.in_background("synod-digest", work) {
            Ok(result) => self.job = Some(Job { at: view.end(), result }),
            Err(error) => self.failure = Some(error.to_string()),
        }
    }

    /// Collects the digest from the background thread if it is ready, and sends it to the peers.
    fn finish_job(&mut self, view: View<'_>, out: &mut Outbox) {
        let Some(job) = &self.job else { return };
        let Some(result) = job.result.poll(view.environment) else { return };
        let at = job.at;
        let (digest, took) =
            result.unwrap_or_else(|Panicked| (Err("it has panicked".to_owned()), Duration::ZERO));
        self.job = None;
        self.pause_until = Some(view.now + took * PAUSE_FACTOR);
        match digest {
            Ok(Some(digest)) => {
                // Run the comparison for this leader's previous digest before the new one replaces it. While a peer is
                // down, each comparison waits for its deadline. A new digest might always come first, and then none
                // would ever be compared.
                self.compare(view);
                self.own = Some(MachineDigest { at, digest });
                self.failure = None;
                self.compare_at = Some(view.now + view.limit(INTERVAL).max(took));
                self.broadcast(view, out);
                self.compare_if_complete(view);
            }
            // The state machine does not support digests, so disable the service.
            Ok(None) => *self = Digests::default(),
            Err(why) => self.failure = Some(why),
        }
    }

    fn broadcast(&self, view: View<'_>, out: &mut Outbox) {
        let Some(own) = self.own else { return };
        for leader in view.other_leader_ids() {
            out.send(leader, Parcel::Report(Report::MachineDigest(own)));
        }
    }

    /// Compares the digests once all peers have sent theirs, or the deadline has passed. An earlier comparison could
    /// blame a correct leader that has so far heard only from a peer with a wrong state.
    fn compare_if_complete(&mut self, view: View<'_>) {
        let Some(own) = self.own else { return };
        let has_answered = |peer| self.peers.get(&peer).is_some_and(|digest| digest.at == own.at);
        if self.compare_at.is_none() || view.other_leaders().all(has_answered) {
            self.compare(view);
        }
    }

    /// Compares this leader's digest with the peers' digests of the same log position. Records a mismatch unless this
    /// leader's digest is in the majority. Keeps the previous result if no peer has a digest of that position.
    fn compare(&mut self, view: View<'_>) {
        self.compare_at = None;
        let Some(own) = self.own else { return };
        let comparable = self.peers.iter().filter(|(_, digest)| digest.at == own.at);
        let (equal, different): (Vec<_>, Vec<_>) =
            comparable.partition(|(_, digest)| **digest == own);
        if equal.is_empty() && different.is_empty() {
            return;
        }
        let is_in_majority = equal.len() + 1 > different.len();
        if is_in_majority {
            self.mismatch = None;
            return;
        }
        let names = Names::of(view.membership());
        let others: Vec<String> = different.iter().map(|(peer, _)| names.party(**peer)).collect();
        let words = format!(
            "has another state than {} before instance {}, after the same commands: the state machine is not \
             deterministic, or its files were changed. It still serves. Read \"A member has another state\" in \
             docs/recovery.md",
            others.join(" and "),
            own.at
        );
        self.mismatch =
            Some(RoleFinding::new(topic::STATE, "differs", HealthState::Inconsistent, words));
    }
}
