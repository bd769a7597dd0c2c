//! Detects a state machine that is not deterministic, by comparing [digests](crate::StateMachine::digest) (hashes) of
//! its state on all replicas.
//!
//! If more than half of all voting leaders agree on a digest, each leader gets a [`Verdict`], and one with another
//! digest stops serving. Without such a majority nobody knows which state is right, so all go on serving, and report
//! the mismatch. A bug in the application's digest thus never stops a majority.
//!
//! Two digests can be compared only if they were taken at the same log position. So each **round** goes like this:
//!
//! 1. The primary picks the end of its log as the position, and sends its peers all chosen commands before
//!    that position.
//! 2. It asks the peers for a digest at that position. The request usually arrives before any later command, so even
//!    under load the peers have not passed the position yet. A peer that has passed it misses the round.
//! 3. Each leader computes its digest on a background thread, and sends it to all others.
//! 4. Each leader compares its own digest with those that it has got.
//!
//! An idle primary keeps asking for the same position. Its peers then resend their digests, and only a peer that has
//! restarted computes its digest again.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use synod_paxos::{AnyStateMachine, Instance, Invariants, holds};

use crate::env::background::{Panicked, Pending};
use crate::env::buggify::{Limit, Site};
use crate::host::outbox::{Outbox, Parcel};
use crate::host::view::{Soundness, Verdict, View};
use crate::membership::names::Names;
use crate::membership::party::Party;
use crate::status::{
    HealthState, MachineDigest, Report, RoleFinding, StatusRequest, outvoted_in_words, topic,
};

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
    /// The warning for the operator, if the digests differed at the last comparison, and none had a majority.
    mismatch: Option<String>,
    /// The last verdict, until it is [taken](Self::take_verdict).
    verdict: Option<Verdict>,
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
    pub fn on_request(
        &mut self,
        at: Instance,
        soundness: Soundness,
        view: View<'_>,
        out: &mut Outbox,
    ) {
        if !soundness.may_keep(at) {
            return;
        }
        if self.own.is_some_and(|own| own.at == at) {
            self.broadcast(view, out);
        } else if self.is_enabled && view.is_admitted {
            self.wanted = Some(at);
            self.after_step(view);
        }
    }

    /// Stores a peer's digest. Then compares the digests, unless this leader must wait for those of other peers.
    pub fn on_digest(&mut self, from: Party, digest: MachineDigest, view: View<'_>) {
        self.peers.insert(from, digest);
        self.forget_former_members(view);
        self.compare_if_complete(view);
    }

    pub fn forget_former_members(&mut self, view: View<'_>) {
        self.peers.retain(|peer, _| view.other_leaders().any(|leader| leader == *peer));
    }

    pub fn invariants(&self, view: View<'_>) -> Invariants {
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
    pub fn after_step(&mut self, view: View<'_>) {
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
    pub fn poll(&mut self, soundness: Soundness, view: View<'_>, out: &mut Outbox) {
        // A state that lacks a command after a panic has no vote. Two such leaders would outvote the sound one.
        if !self.is_enabled || !soundness.may_keep(view.end()) {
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

    pub fn take_verdict(&mut self) -> Option<Verdict> {
        self.verdict.take()
    }

    /// Returns the problems to show to the operator: a mismatch of digests, and a failure to compute one.
    pub fn findings(&self, soundness: Soundness) -> impl Iterator<Item = RoleFinding> {
        let failure = self.failure.as_ref().map(|why| {
            let words = format!("its state machine gives no digest, so nobody compares it: {why}");
            RoleFinding::new(topic::STATE, "no-digest", HealthState::Degraded, words)
        });
        let words = match soundness {
            Soundness::Outvoted(at) => Some(outvoted_in_words(at)),
            _ => self.mismatch.clone(),
        };
        let mismatch = words.map(|words| {
            RoleFinding::new(topic::STATE, "differs", HealthState::Inconsistent, words)
        });
        mismatch.into_iter().chain(failure)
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
        out.is_urgent = true;
        out.digest_at = Some(at);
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

    /// Compares the digests once a majority agrees, or the deadline has passed, or all peers have sent theirs. An earlier
    /// comparison could blame a correct leader that has so far heard only from a peer with a wrong state.
    fn compare_if_complete(&mut self, view: View<'_>) {
        let Some(own) = self.own else { return };
        let has_answered = |peer| self.peers.get(&peer).is_some_and(|digest| digest.at == own.at);
        if self.compare_at.is_none()
            || view.other_leaders().all(has_answered)
            || self.majority(own, view).is_some()
        {
            self.compare(view);
        }
    }

    /// Returns the digest at the position of `own` on which more than half of all voting leaders agree.
    fn majority(&self, own: MachineDigest, view: View<'_>) -> Option<MachineDigest> {
        let voters = view.membership().electable().map(|role| role.party);
        let digest_of = |voter| {
            if voter == view.me.party() { Some(own) } else { self.peers.get(&voter).copied() }
        };
        let votes = voters.clone().filter_map(digest_of).filter(|digest| digest.at == own.at);
        let count = |digest: &MachineDigest| votes.clone().filter(|vote| vote == digest).count();
        votes.clone().find(|digest| 2 * count(digest) > voters.clone().count())
    }

    /// Compares this leader's digest with the peers' digests of the same log position. Keeps the previous result if no
    /// peer has a digest of that position.
    fn compare(&mut self, view: View<'_>) {
        self.compare_at = None;
        let Some(own) = self.own else { return };
        if let Some(majority) = self.majority(own, view) {
            self.verdict = Some(Verdict { at: own.at, agrees: majority == own });
            self.mismatch = None;
            return;
        }
        let comparable = self.peers.iter().filter(|(_, digest)| digest.at == own.at);
        if comparable.clone().next().is_none() {
            return;
        }
        let names = Names::of(view.membership());
        let different = comparable.filter(|(_, digest)| **digest != own);
        let others: Vec<String> = different.map(|(peer, _)| names.party(*peer)).collect();
        self.mismatch = (!others.is_empty()).then(|| {
            format!(
                "has another state than {} before instance {}, after the same commands: the state machine is not \
                 deterministic, or its files were changed. No state has a majority, so all still serve. Read \"A \
                 member has another state\" in docs/recovery.md",
                others.join(" and "),
                own.at
            )
        });
    }
}
