//! Keeps a member out of the protocol if it has lost its disk, or runs from an older copy of it. Such a member has
//! forgotten promises and votes, and could break them.
//!
//! A member cannot detect this by itself: an empty disk looks like that of a new member, and an older copy looks
//! intact. So its peers remember its journals, and tell it in a [`Handshake`] what they remember.
//!
//! # Terms
//!
//! - Each role has its own
//!   journal (a write-ahead log), which has a random id. The two roles of one member are **siblings**.
//! - An **incarnation** is one run of a role, from its start to its stop. It has a random id of 128 bits.
//! - A peer **confirms** a journal by reporting that it remembers this journal, in the current incarnation.
//! - The **founders** are the members of epoch 0.
//!
//! Each role saves the id and the entry count of every peer's journal ([`Peers`]). A role stops in two cases:
//!
//! - A peer remembers a journal with another id for this role. The role has then lost its disk.
//! - A peer remembers, from an earlier incarnation, more entries than the journal had when the current incarnation
//!   began. The role then runs from an older copy. It has lost entries, even if the journal has since grown past that
//!   count.
//!
//! # When a role is admitted
//!
//! **Architecture invariant: without enough confirmations, a role does not take part, however long it waits.**
//!
//! - **At its first start**, a role needs confirmations from more than half of the roles of other members. Any two
//!   majorities overlap. So if the role has run before with another journal, at least one of these peers remembers that
//!   journal, and objects. The loss goes unnoticed only if each peer in the overlap has lost its disk as well.
//! - **At a restart**, a role needs only a quorum. Its own member counts, and so does each other member whose roles
//!   have all confirmed. These members must include a leader, and enough acceptors for the phase 1 quorum or the phase
//!   2 quorum, whichever is smaller. Waiting for them costs nothing, because the cluster could not make progress with
//!   fewer. A member that is a quorum by itself waits for nobody.
//!
//! Siblings are likely to share a disk, and to lose it together, so a sibling's confirmation does not count. But one
//! objection is enough to stop a role, even an objection from its sibling.
//!
//! With `--without`, an operator can exclude members that will never answer. The majorities of two first starts may
//! then no longer overlap.
//!
//! # Each restart adds an entry to the journal
//!
//! A restarted role appends an empty entry, the **start marker**, just before it is admitted. It then sends handshakes
//! until each peer remembers this entry. These peers thus detect any copy from before the restart, even if the role
//! saves nothing else.
//!
//! The marker also works against the original disk: once a role is admitted with a copy, the peers refuse the original,
//! which lacks the marker. Now suppose that a copy is up to date for the leader, but not for the acceptor. If the
//! leader were admitted alone, neither disk could run the member: the peers would refuse the copy's acceptor and the
//! original's leader. Siblings are therefore admitted together or not at all, so that the original disk stays valid
//! after a refused start.
//!
//! # A copy beside its original
//!
//! **Architecture invariant: an incarnation that was never admitted does not disturb one that is.**
//!
//! Only an admitted incarnation adds entries. So a peer remembers a count only from the incarnation that has added
//! them, the journal's **writer**. If it took the count from a copy, the running original would seem to lack those
//! entries. The peer believes the writer even while it refuses a copy, and sends the refusal to where the copy runs.
//!
//! # Changes of membership
//!
//! - A role ignores a handshake unless the sender is in the same epoch.
//! - When a new membership removes a peer, or lists it with a new journal, a role forgets that peer's old journal.
//! - A role that joins later follows the rule for restarts even at its first start. The membership lists the id of its
//!   journal, so a replaced disk is noticed without a majority.
//! - Only founders can confirm a founder's first start, because later members may never have seen a journal that it has
//!   lost.
//!
//! # Limits
//!
//! - Every datagram contains the entry count of the sender's journal. The receiver remembers the highest count, but
//!   only after a handshake from the same incarnation. It saves the count within [`LAG`], or at an orderly stop.
//! - A copy that was made after the last start lacks only the entries since then. Peers that were away when these
//!   entries were written cannot tell that they are missing. The role is admitted if no peer that remembers the missing
//!   entries answers in time. Such a peer objects when it comes back, but the messages that the role has sent until
//!   then cannot be undone.
//! - If a role has sent a handshake with one journal, its peers refuse any other journal for this role, even if the
//!   role has promised nothing with the first journal. A peer forgets all journals if its file `peers` is deleted while
//!   the peer is down.
//! - A member asks no peer if the last epoch on its disk has no other member. It may still have lost its disk, or run
//!   from an older copy. The only evidence of that is a later epoch in its configuration file.
//! - Each member trusts the others to tell the truth.
//!
//! The handshake is not part of Paxos. The actors, which implement Paxos, never see it.

mod rule;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use synod_paxos::{DiskId, Invariants, holds};

use self::rule::Rule;
use super::handshake::Handshake;
use crate::advice::{Remedy, advice, current_file, either, replace_disk};
use crate::env::rate_limit::RateLimit;
use crate::host::outbox::{Outbox, Parcel};
use crate::host::stop::Stop;
use crate::host::view::View;
use crate::membership::party::Party;
use crate::membership::{MemberRole, Membership, Stage};
use crate::storage::journal::identity::JournalId;
use crate::storage::journal::peers::{LAG, Peers, Remembered};
use crate::wire::Header;
use crate::wire::notice::Notice;

/// How often a starting role asks its peers to confirm its journal, until the role is admitted to the protocol.
const WAITING_INTERVAL: Duration = Duration::from_millis(50);
/// How often a role that is already admitted to the protocol asks the remaining peers to confirm its journal.
const RUNNING_INTERVAL: Duration = Duration::from_secs(1);
/// How often a starting leader checks whether the same member's acceptor is ready, and the reverse. The checks begin
/// once enough peers have answered.
const SIBLING_INTERVAL: Duration = Duration::from_millis(5);
/// How often a starting role logs what it is waiting for, until it is admitted to the protocol.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
const FIRST_LOG_DELAY: Duration = Duration::from_secs(1);

/// The warning that is logged if the entry counts of the peers' journals cannot be written to disk.
const SAVE_FAILED: &str = "cannot save how old the others' journals are";

/// The journal (write-ahead log) of a leader or an acceptor, as it was at startup.
#[derive(Clone, Copy, Debug)]
pub struct OpenedJournal {
    pub journal: JournalId,
    /// A random id that distinguishes this run of the role from all its other runs.
    pub incarnation: u128,
    /// The number of entries that the journal had at the start.
    pub began: u64,
}

impl OpenedJournal {
    /// Compares this journal with what `peer` remembers of it. Fails if the comparison shows that `role` has lost its
    /// disk, or has started from an older copy of the disk.
    fn check(&self, remembered: Remembered, role: &str, peer: &str) -> Result<(), Stop> {
        if remembered.journal != self.journal {
            return Err(Stop::Lost { role: role.to_owned(), peer: peer.to_owned() });
        }
        if remembered.incarnation != self.incarnation && remembered.entry_count > self.began {
            return Err(Stop::WentBack {
                role: role.to_owned(),
                peer: peer.to_owned(),
                remembered: remembered.entry_count,
                found: self.began,
            });
        }
        Ok(())
    }
}

/// Admits a starting role (a leader or an acceptor) to the protocol once its peers have confirmed that its journal is
/// complete. Stops the role if a peer remembers another journal, or a longer one.
#[derive(Debug)]
pub struct Admission {
    own: OpenedJournal,
    /// The id and the entry count of each peer's journal. They are kept on disk, and survive a restart.
    peers: Peers,
    /// What the exchange of journal ids and lengths has shown about each peer. It is kept only in memory.
    others: BTreeMap<Party, Other>,
    /// The number of the latest membership that this role knows.
    epoch: u32,
    /// The version of the membership from which `others` was built; `None` until this role is in the membership.
    membership_version: Option<Stage>,
    /// True while the host appends the empty entry that records this start in the journal.
    is_marking_start: bool,
    rule: Rule,
    /// True once enough peers have confirmed that the journal is up to date. The flag is shared between the leader and
    /// the acceptor of this member.
    is_confirmed: Arc<AtomicBool>,
    /// This member's other role (its acceptor or its leader), if the two must be admitted to the protocol together.
    sibling: Option<Sibling>,
    /// True if this role was in the membership at its start, or earlier. It is false, for example, for the acceptor of
    /// a learner (a non-voting member) that has not been promoted yet.
    pub was_named: bool,
    /// When to check again whether this member's other role (its acceptor or its leader) is ready to start.
    next_sibling_check: Option<Instant>,
    /// A peer's answer confirms this role's journal only if the peer remembers at least this many entries. The value is
    /// 0 until an entry that records this start has been appended to the journal.
    required_entry_count: u64,
    /// True once this role may take part in Paxos. The flag is shared with other threads.
    is_admitted: Arc<AtomicBool>,
    /// True if, at its first start, this role has heard from a member with a different configuration file.
    has_config_conflict: bool,
    /// When to ask again the peers that have not yet confirmed that this role's journal is up to date.
    next_handshakes: Instant,
    /// When to log again what the role is waiting for.
    next_log: Instant,
    warnings: RateLimit,
}

/// The other role of the same member: the acceptor for a leader, and the leader for an acceptor.
#[derive(Debug)]
struct Sibling {
    name: String,
    /// True once enough peers have confirmed that the other role's journal is up to date.
    is_confirmed: Arc<AtomicBool>,
    /// The id of the other role's disk, if that role has yet to join the cluster. Its sibling waits for it only once
    /// the membership contains this disk.
    joining_disk: Option<DiskId>,
}

/// What this role and one peer have found out about each other's journals.
#[derive(Debug)]
struct Other {
    name: String,
    disk: DiskId,
    /// True if, since this role started, the peer has confirmed that this role's journal is up to date. Never true
    /// unless the peer's own journal is intact.
    has_confirmed: bool,
    journal: PeerJournal,
    /// The name of the peer's state machine, if it is known to differ from the one that this member runs.
    different_machine: Option<String>,
}

/// Whether a peer's journal, as the peer last described it, matches what this role remembers of that journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PeerJournal {
    /// The peer has not described its journal yet.
    Unknown,
    /// The peer has the journal that this role remembers, and no entry is missing.
    Intact {
        /// The id of the peer's current run.
        incarnation: u128,
        /// The number of entries that the peer's journal had when this run began.
        began: u64,
    },
    /// The peer has a different journal than this role remembers, or an older copy of the remembered one.
    Refused,
}

/// Whether a starting leader or acceptor may take part in Paxos now.
#[derive(Debug, PartialEq, Eq)]
enum Decision {
    Wait,
    /// The host must first append an empty entry to the journal, so that peers can tell the journal from any copy that
    /// was made before this start. The next decision is then `Admit`.
    MarkStart,
    Admit,
}

/// How a role responds to a handshake, the message by which peers check each other's journals.
#[derive(Debug, PartialEq, Eq)]
enum Answer {
    Handshake(Handshake),
    /// The handshake tells the sender that its journal is lost or out of date.
    Refusal(Handshake),
    Nothing,
    /// The handshake is dropped and counted, because its sender or its receiver is not in the membership.
    Rejected,
}

impl Other {
    fn new(role: &MemberRole) -> Self {
        Other {
            name: role.name(),
            disk: role.disk,
            has_confirmed: false,
            journal: PeerJournal::Unknown,
            different_machine: None,
        }
    }
}

// Start, and changes of membership.
impl Admission {
    /// Creates the startup check of the journal of the role `me`. It will not wait for the members in `without`.
    pub fn new(
        me: Party,
        own: OpenedJournal,
        peers: Peers,
        without: &BTreeSet<String>,
        now: Instant,
    ) -> Self {
        let founding = Membership::from(peers.cluster());
        let others = founding
            .active()
            .filter(|role| role.party != me)
            .map(|role| (role.party, Other::new(role)))
            .collect();
        let is_first_start = own.began == 0 && !peers.joined();
        let rule = Rule::new(is_first_start, me, founding, without);
        Admission {
            own,
            peers,
            others,
            rule,
            epoch: 0,
            membership_version: None,
            is_marking_start: false,
            is_confirmed: Arc::default(),
            sibling: None,
            was_named: true,
            next_sibling_check: None,
            required_entry_count: 0,
            is_admitted: Arc::default(),
            has_config_conflict: false,
            next_handshakes: now,
            next_log: now + FIRST_LOG_DELAY,
            warnings: RateLimit::default(),
        }
    }

    /// Marks the role as one that joins an existing cluster. Such a role does not need the majority of confirmations
    /// that a first start otherwise needs: the membership lists its journal's id, so a replaced disk is noticed anyway.
    pub fn joining(mut self) -> Self {
        self.rule.is_first_start = false;
        self
    }

    /// Links the leader and the acceptor of one member, so that neither takes part in Paxos before peers have confirmed
    /// that both journals are complete.
    ///
    /// A role that starts for the first time is not linked: it waits for more peers than at a restart, and would
    /// delay the other role.
    pub fn together<'a>(roles: impl Iterator<Item = &'a mut Admission>) {
        let mut roles = roles.filter(|role| !role.rule.is_first_start);
        let Some(one) = roles.next() else { return };
        let Some(other) = roles.next() else { return };
        if one.joining_disk().is_some() && other.joining_disk().is_some() {
            return;
        }
        one.sibling = Some(other.as_sibling());
        other.sibling = Some(one.as_sibling());
    }

    fn as_sibling(&self) -> Sibling {
        Sibling {
            name: self.peers.member().to_owned(),
            is_confirmed: Arc::clone(&self.is_confirmed),
            joining_disk: self.joining_disk(),
        }
    }

    /// Returns the id of this role's disk if the role has yet to join the cluster.
    fn joining_disk(&self) -> Option<DiskId> {
        // `was_named` alone is not enough: it is also false if the role has joined, and crashed before it saved the
        // membership. Joining adds a journal entry, so a role whose journal was not empty at this start has joined.
        let has_yet_to_join = !self.was_named && self.own.began == 0;
        has_yet_to_join.then_some(DiskId(self.own.journal.0))
    }

    /// Switches to the host's membership if that has changed. Returns false while this role is not in the membership.
    fn refresh_membership(&mut self, view: View<'_>) -> bool {
        let is_member = view.me.since.is_some();
        let version = is_member.then_some(view.membership().stage());
        if self.membership_version != version {
            self.membership_version = version;
            self.set_membership(view.me.party(), view.membership(), view.now);
        }
        is_member
    }

    /// Switches to a new membership, in which this role is `me`. Keeps the state of the peers that stay.
    fn set_membership(&mut self, me: Party, membership: &Membership, now: Instant) {
        let mut previous = std::mem::take(&mut self.others);
        for role in membership.needed().filter(|role| role.party != me) {
            let other = match previous.remove(&role.party) {
                Some(other) if other.name == role.name() && other.disk == role.disk => other,
                _ => Other::new(role),
            };
            self.others.insert(role.party, other);
        }
        if membership.epoch.number != self.epoch && !self.is_admitted() {
            // Collect the confirmations again. Peers that were already in the new epoch have ignored this role's
            // handshakes so far, and they may be the only ones who can tell that its journal is out of date.
            self.forget_confirmations();
            self.is_confirmed.store(false, Ordering::Relaxed);
        }
        if membership.epoch.number > 0 {
            self.peers.retain(|role, journal| is_in_membership(role, journal, membership));
        }
        if !self.rule.is_first_start {
            self.rule = Rule::new(false, me, membership.clone(), &self.rule.excluded);
        }
        self.epoch = membership.epoch.number;
        // A role that has just been named has not been able to ask anybody yet.
        self.next_log = self.next_log.max(now + FIRST_LOG_DELAY);
        self.next_handshakes = now;
    }

    fn forget_confirmations(&mut self) {
        for other in self.others.values_mut() {
            other.has_confirmed = false;
        }
    }
}

/// Returns true if the membership contains this role, either as an initial member or with this journal.
fn is_in_membership(role: &str, journal: JournalId, membership: &Membership) -> bool {
    membership.role(role, DiskId::FOUNDER).is_some()
        || membership.role(role, DiskId(journal.0)).is_some()
}

// Deciding whether a starting role may take part in Paxos.
impl Admission {
    /// Admits this role to the protocol once enough peers have confirmed that its journal is up to date, and asks the
    /// remaining peers when due. Returns true if the role is admitted. `entry_count` is the journal's current length.
    pub fn poll(
        &mut self,
        entry_count: u64,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Result<bool, Stop> {
        if !self.refresh_membership(view) {
            return Ok(false);
        }
        if self.peers.save_at().is_some_and(|at| at <= view.now) {
            self.save_entry_counts(view, out);
        }
        let decision = self.decide(entry_count, view.now)?;
        out.marks_start = decision == Decision::MarkStart;
        if !out.marks_start {
            for (peer, handshake) in self.due_handshakes(view.now) {
                if let Some(to) = peer.id() {
                    out.send(to, Parcel::Handshake(handshake));
                }
            }
        }
        Ok(decision == Decision::Admit)
    }

    /// Writes the entry counts of the peers' journals to disk, and tells the host how long the write took.
    fn save_entry_counts(&mut self, view: View<'_>, out: &mut Outbox) {
        let began = view.environment.now();
        match self.peers.save(view.now) {
            Ok(_) => out.synced = Some(view.environment.now().saturating_duration_since(began)),
            Err(error) => {
                if self.warnings.allows(view.now) {
                    tracing::warn!("{SAVE_FAILED}: {error}");
                }
            }
        }
    }

    /// Decides whether this role may take part in Paxos now. A positive decision is saved to disk before it is
    /// returned. `entry_count` is the current number of entries in the role's journal.
    fn decide(&mut self, entry_count: u64, now: Instant) -> Result<Decision, Stop> {
        if self.is_admitted() {
            return Ok(Decision::Admit);
        }
        if self.is_marking_start {
            // The journal now has an entry that records this start. Ask all peers again until each remembers that
            // entry. Otherwise they would accept a copy of the journal from before this start.
            self.is_marking_start = false;
            self.required_entry_count = remembered_count(self.own.began, entry_count);
            self.next_handshakes = now;
            self.forget_confirmations();
        } else {
            if self.must_wait(now) {
                self.log_waiting(now);
                return Ok(Decision::Wait);
            }
            self.peers.join().map_err(Stop::Journal)?;
            // Record each restart in the journal, so that peers can detect an older copy of the data directory. A first
            // start needs no record. A copy that was made before that start has an empty journal, so a role that runs
            // from the copy must ask a majority, in which some peer remembers the real journal.
            if !self.rule.is_first_start {
                self.is_marking_start = true;
                return Ok(Decision::MarkStart);
            }
        }
        self.is_admitted.store(true, Ordering::Relaxed);
        self.rule.is_first_start = false;
        Ok(Decision::Admit)
    }

    /// Returns true if this role may not take part in Paxos yet. Also sets the flag that tells this member's other role
    /// (its acceptor or its leader) that enough peers have confirmed this role's journal.
    fn must_wait(&mut self, now: Instant) -> bool {
        let is_confirmed = self.awaited_peers().next().is_none();
        self.is_confirmed.fetch_or(is_confirmed, Ordering::Relaxed);
        let must_wait = !self.waits_for().is_empty();
        // Check again soon: no message arrives when this member's other role (acceptor or leader) becomes ready.
        let polls_sibling = must_wait && is_confirmed && self.sibling.is_some();
        self.next_sibling_check = polls_sibling.then_some(now + SIBLING_INTERVAL);
        must_wait
    }

    /// Returns a shared flag that becomes true once this role may take part in Paxos.
    pub fn taking_part(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.is_admitted)
    }

    /// Returns the journal that this role remembers of the role with this name.
    pub fn journal_of(&self, role: &str) -> Option<JournalId> {
        self.peers.of(role).map(|remembered| remembered.journal)
    }

    fn is_admitted(&self) -> bool {
        self.is_admitted.load(Ordering::Relaxed)
    }

    /// Lists whom this role is waiting for before it may take part in Paxos: peers, or an operator who must fix
    /// something. The list is empty if the role need not wait.
    ///
    /// For a role that is already admitted, the list is empty unless too many peers run a different state machine.
    pub fn waits_for(&self) -> Vec<String> {
        if self.has_config_conflict {
            return vec!["an operator, as other members have another file".to_owned()];
        }
        if self.rule.is_first_start && self.epoch > 0 && !self.awaited_parties().is_empty() {
            let advice = replace_disk();
            return vec![format!("an operator, as the members have changed: {advice}")];
        }
        if let Some(words) = self.describe_machine_conflict() {
            return vec![format!("an operator, as {words}")];
        }
        let mut names: Vec<String> = self.awaited_peers().map(|other| other.name.clone()).collect();
        if names.is_empty()
            && let Some(sibling) = self.awaited_sibling()
        {
            names.push(sibling.name.clone());
        }
        names
    }

    /// Returns this member's other role (its acceptor or its leader), if this role must still wait until peers have
    /// confirmed the other role's journal.
    fn awaited_sibling(&self) -> Option<&Sibling> {
        let sibling = self.sibling.as_ref()?;
        let is_member = match sibling.joining_disk {
            Some(disk) => self.others.values().any(|other| other.disk == disk),
            None => true,
        };
        let is_awaited = is_member && !sibling.is_confirmed.load(Ordering::Relaxed);
        is_awaited.then_some(sibling)
    }

    /// Returns the peers whose answers this role is waiting for, or none if enough peers have answered.
    fn awaited_peers(&self) -> impl Iterator<Item = &Other> {
        self.awaited_parties().into_iter().filter_map(|party| self.others.get(&party))
    }

    /// Returns the ids of the peers whose answers this role is waiting for, or none if enough peers have answered.
    ///
    /// Once this role takes part in Paxos, only peers that run a different state machine count as missing.
    fn awaited_parties(&self) -> Vec<Party> {
        let is_admitted = self.is_admitted();
        self.rule.missing(|party| match self.others.get(&party) {
            Some(other) if is_admitted => other.different_machine.is_none(),
            Some(other) => other.has_confirmed,
            None => false,
        })
    }

    /// Returns the names of the peers that this role ignores, because they have lost their journal or run from an
    /// older copy of it.
    pub fn refused(&self) -> Vec<String> {
        let refused = self.others.values().filter(|other| other.journal == PeerJournal::Refused);
        refused.map(|other| other.name.clone()).collect()
    }

    /// Returns a message for the operator if this role is waiting for a peer that runs a different state machine.
    fn describe_machine_conflict(&self) -> Option<String> {
        for other in self.awaited_peers() {
            if let Some(machine) = &other.different_machine {
                let name = &other.name;
                let own = self.peers.machine();
                return Some(format!("{name} runs the state machine {machine}, and not {own}"));
            }
        }
        None
    }

    /// Logs what the role is waiting for, at most once per [`LOG_INTERVAL`].
    fn log_waiting(&mut self, now: Instant) {
        if now < self.next_log {
            return;
        }
        self.next_log = now + LOG_INTERVAL;
        tracing::warn!("{}", self.describe_wait());
    }

    /// Returns the log message that says why this role may not take part in Paxos yet, and what an operator can do.
    fn describe_wait(&self) -> String {
        let member = self.peers.member();
        if self.has_config_conflict {
            return format!(
                "{member} does not take part: members that are up have another file. Copy their cluster.toml to this \
                 machine. Do not copy this one to them: they would not start with it. If their file does not have \
                 {member}, add it with {}",
                either("`synod member add`", "`Change::add`")
            );
        }
        if let Some(words) = self.describe_machine_conflict() {
            return format!(
                "{member} does not take part: {words}. Start the same program on all members"
            );
        }
        if self.rule.is_first_start && self.epoch > 0 {
            return format!(
                "{member} does not take part: it waits for {}",
                self.waits_for().join(", ")
            );
        }
        if let Some(Sibling { name: sibling, .. }) = &self.sibling
            && self.awaited_peers().next().is_none()
        {
            return format!(
                "{member} does not take part yet: it waits for {sibling}, whose lines in this log say why"
            );
        }
        let why = self.rule.describe();
        let advice = advice(
            if self.rule.is_first_start { Remedy::CompleteFounding } else { Remedy::RegainQuorum },
            format_args!(
                "Those that are up may be slow, or may not reach {member}: if it has moved, restart them with the file \
                 that has its new address, which after a change of members must be {}. \
                 A member that will never answer can be named with {}; read docs/recovery.md first",
                current_file(),
                either("--without", "`Conditions::without`")
            ),
        );
        format!(
            "{member} does not take part yet: {why}. No answer from {}. Start those that are down. {advice}",
            self.waits_for().join(", ")
        )
    }

    /// Returns when the host must next call [`Self::poll`], even if no datagram arrives. Returns `None` while this role
    /// is not in the membership.
    pub fn deadline(&self, view: View<'_>) -> Option<Instant> {
        if view.me.since.is_some() { self.next_timeout() } else { None }
    }

    fn next_timeout(&self) -> Option<Instant> {
        let handshakes = if self.is_confirmed_by_all() { None } else { Some(self.next_handshakes) };
        [handshakes, self.peers.save_at(), self.next_sibling_check].into_iter().flatten().min()
    }

    /// Saves the latest known lengths of the peers' journals at an orderly stop. Otherwise this role could fail to
    /// notice, after its restart, that a peer runs from a slightly older copy of its journal.
    pub fn on_stop(&mut self) {
        if let Err(error) = self.peers.save_now() {
            tracing::warn!("{SAVE_FAILED}: {error}");
        }
    }

    /// Checks the invariants of this service, after a turn that started at `began`.
    pub fn invariants(&self, began: Instant, view: View<'_>) -> Invariants {
        holds(self.is_admitted() == view.is_admitted, "a role takes part, and is not admitted")?;
        holds(!self.is_marking_start, "the mark of a start is left for the next turn")?;
        let is_timely = self.peers.save_at().is_none_or(|at| began <= at && at <= view.now + LAG);
        holds(is_timely, "the peers' entry counts are saved late")?;
        // Right after a change of membership, `others` may still contain former members. They are removed at the next
        // call of `refresh_membership`.
        let is_current = self.membership_version == Some(view.membership().stage());
        for (peer, other) in &self.others {
            let is_intact = matches!(other.journal, PeerJournal::Intact { .. });
            holds(
                is_intact || !other.has_confirmed,
                "a peer without a sound journal has confirmed",
            )?;
            holds(
                !is_current || view.has_role(*peer),
                "a former member is asked for its confirmation",
            )?;
        }
        Ok(())
    }
}

// The exchange of handshakes, the messages by which peers check each other's journals.
impl Admission {
    /// Returns a request for each peer that has not yet confirmed this role's journal, and schedules the next requests.
    /// Returns nothing if no requests are due yet.
    fn due_handshakes(&mut self, now: Instant) -> Vec<(Party, Handshake)> {
        if now < self.next_handshakes {
            return Vec::new();
        }
        let interval = if self.is_admitted() { RUNNING_INTERVAL } else { WAITING_INTERVAL };
        self.next_handshakes = now + interval;
        self.peers_to_ask().map(|(party, _)| (*party, self.handshake(*party, true))).collect()
    }

    pub fn is_confirmed_by_all(&self) -> bool {
        self.peers_to_ask().next().is_none()
    }

    /// Returns the peers that may confirm that this role's journal is up to date, and have not done so yet.
    fn peers_to_ask(&self) -> impl Iterator<Item = (&Party, &Other)> {
        self.others.iter().filter(|(_, other)| {
            !other.has_confirmed && self.rule.accepts_confirmation_from(other.disk)
        })
    }

    /// Builds the message that describes this role's journal to the peer `to`, and says what this role remembers of the
    /// peer's journal. If `asks` is true, the peer must answer.
    fn handshake(&self, to: Party, asks: bool) -> Handshake {
        let OpenedJournal { journal, incarnation, began } = self.own;
        Handshake {
            epoch: self.epoch,
            journal,
            incarnation,
            began,
            remembers: self.remembered(to),
            asks,
        }
    }

    /// Returns what this role tells `peer` about the peer's journal. An incarnation whose journal is intact gets its own
    /// id back, which confirms it. That id comes without a count until the incarnation has written, because the writer
    /// may still run, and get this handshake too.
    fn remembered(&self, peer: Party) -> Option<Remembered> {
        let other = self.others.get(&peer)?;
        let known = self.peers.of(&other.name)?;
        match other.journal {
            PeerJournal::Intact { incarnation, began }
                if incarnation != known.incarnation && began >= known.entry_count =>
            {
                Some(Remembered { incarnation, entry_count: 0, ..known })
            }
            _ => Some(known),
        }
    }

    /// Handles a handshake, by which a peer and this role check each other's journals. Sends the answer, if any. Fails
    /// if this role must stop.
    pub fn on_handshake(
        &mut self,
        source: SocketAddr,
        header: &Header,
        handshake: &Handshake,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Result<(), Stop> {
        let from = header.from;
        let answer = if self.refresh_membership(view) {
            self.receive(from, header.entry_count, handshake, view.now)?
        } else {
            Answer::Rejected
        };
        match (answer, from.id()) {
            (Answer::Handshake(answer), Some(to)) => out.send(to, Parcel::Handshake(answer)),
            (Answer::Refusal(answer), Some(to)) => out.answer(source, Parcel::Refusal(to, answer)),
            (Answer::Nothing, _) => {}
            (Answer::Rejected, _) | (_, None) => out.reject(from, handshake),
        }
        Ok(())
    }

    /// Compares the peer's journal and this role's journal with what the other side remembers, and returns the answer.
    /// `entry_count` is the current number of entries in the peer's journal.
    ///
    /// If this role's journal is not what the peer remembers, the call fails, and this role must stop. If the peer's
    /// journal is not what this role remembers, the peer's Paxos messages are ignored.
    fn receive(
        &mut self,
        from: Party,
        entry_count: u64,
        handshake: &Handshake,
        now: Instant,
    ) -> Result<Answer, Stop> {
        if handshake.epoch != self.epoch {
            return Ok(Answer::Nothing);
        }
        let Some(other) = self.others.get_mut(&from) else { return Ok(Answer::Rejected) };
        let peer = other.name.clone();
        if let Some(remembered) = handshake.remembers {
            self.own.check(remembered, self.peers.member(), &peer)?;
        }
        if !self.rule.accepts_confirmation_from(other.disk) {
            return Ok(Answer::Nothing);
        }

        let Handshake { journal, incarnation, began, .. } = *handshake;
        let written = remembered_count(began, entry_count);
        let reported = Remembered { journal, incarnation, entry_count: written };
        let known = self.peers.remember(&peer, reported).map_err(Stop::Journal)?;
        let is_intact = known.journal == journal
            && (known.incarnation == incarnation || began >= known.entry_count);
        if is_intact {
            if written > 0 {
                self.peers.note(&peer, (incarnation, began), entry_count, now);
            }
            other.journal = PeerJournal::Intact { incarnation, began };
        } else {
            if self.warnings.allows(now) {
                tracing::warn!(
                    "{peer} has journal {journal}, of {began} entries when it started, and is known to have \
                     {} of {}: its disk is lost or is an older copy; nothing that it says is believed",
                    known.journal,
                    known.entry_count,
                );
            }
            other.journal = PeerJournal::Refused;
        }
        other.different_machine = None;

        // A handshake that remembers only an earlier incarnation of this role confirms nothing. It may have been
        // delayed in the network, and the peer may have seen more of this role's entries since sending it.
        let confirms = handshake.remembers.is_some_and(|remembered| {
            remembered.incarnation == self.own.incarnation
                && remembered.entry_count >= self.required_entry_count
        });
        other.has_confirmed = is_intact && (other.has_confirmed || confirms);
        let needs_confirmation = !other.has_confirmed;

        // If the peer's journal is lost or out of date, answer even unasked, so that the peer finds out and stops.
        if !is_intact {
            Ok(Answer::Refusal(self.handshake(from, needs_confirmation)))
        } else if handshake.asks {
            Ok(Answer::Handshake(self.handshake(from, needs_confirmation)))
        } else {
            Ok(Answer::Nothing)
        }
    }

    /// Records the length of the sender's journal from a datagram's header. Returns false if the datagram must be
    /// ignored, because the sender has lost its journal or runs from an older copy of it.
    pub fn trusts(&mut self, header: &Header, view: View<'_>) -> bool {
        self.refresh_membership(view);
        self.record_entry_count(header.from, header.incarnation, header.entry_count, view.now);
        self.is_trusted(header.from, header.incarnation)
    }

    /// Returns false if `peer` is known to have lost its journal, or to run from an older copy of it. The journal's
    /// writer has neither fault, whatever another incarnation has said under its name.
    fn is_trusted(&self, peer: Party, tag: u32) -> bool {
        let Some(other) = self.others.get(&peer) else { return true };
        other.journal != PeerJournal::Refused || writer(&self.peers, other, tag).is_some()
    }

    /// Records how many entries a peer's journal has, as reported in the header of a datagram. The count is ignored
    /// unless it comes from an incarnation whose journal has been found intact.
    fn record_entry_count(&mut self, from: Party, tag: u32, entry_count: u64, now: Instant) {
        let Some(other) = self.others.get_mut(&from) else { return };
        match other.journal {
            PeerJournal::Intact { incarnation, began } if tag_of(incarnation) == tag => {
                if entry_count > began {
                    self.peers.note(&other.name, (incarnation, began), entry_count, now);
                }
            }
            PeerJournal::Unknown => {}
            // The last handshake was of another incarnation. Ask for a new one, which repeats the check.
            PeerJournal::Intact { .. } | PeerJournal::Refused => {
                other.has_confirmed = false;
                if let Some(incarnation) = writer(&self.peers, other, tag) {
                    self.peers.note(&other.name, (incarnation, 0), entry_count, now);
                }
            }
        }
    }

    /// Returns a random id that changes at each restart of this role. It goes into the header of each datagram.
    pub fn incarnation(&self) -> u32 {
        tag_of(self.own.incarnation)
    }

    /// Handles a peer's notice that it has dropped a datagram from this role. The notice describes the peer's cluster
    /// configuration, so it shows how the two configurations differ.
    pub fn on_notice(&mut self, notice: &Notice) {
        let Notice { here: sender, cluster } = notice;
        let own = self.peers.cluster().with_machine(self.peers.machine());
        if let Some(machine) = cluster.other_machine(&own) {
            if let Some(other) = self.others.values_mut().find(|other| other.name == *sender) {
                other.different_machine = Some(machine);
            }
        } else if self.rule.is_first_start && cluster.is_of(&own) && *cluster != own.brief() {
            // The peer is in the same cluster, but has a different configuration file. An operator may have added this
            // role to the file by hand, without a change of membership. So keep this role out of Paxos.
            self.has_config_conflict = true;
        }
    }

    /// Handles a handshake whose header does not match this role's cluster configuration. The sender may have restarted
    /// with a different state machine. To find out, an admitted role sends it a handshake again. The sender then
    /// answers with a notice that describes its configuration.
    pub fn on_foreign(&mut self, from: Party) {
        if self.is_admitted()
            && let Some(other) = self.others.get_mut(&from)
        {
            other.has_confirmed = false;
        }
    }
}

/// Returns the entry count that peers remember for an incarnation, which is zero until it has written.
fn remembered_count(began: u64, entry_count: u64) -> u64 {
    if entry_count > began { entry_count } else { 0 }
}

/// Returns the incarnation that has last written to the peer's journal, if it has this tag.
fn writer(peers: &Peers, peer: &Other, tag: u32) -> Option<u128> {
    let incarnation = peers.of(&peer.name)?.incarnation;
    (tag_of(incarnation) == tag).then_some(incarnation)
}

/// Shortens the random id of a role's run to the 32 bits that fit into a datagram's header. These are enough to tell
/// two runs of one role apart.
fn tag_of(incarnation: u128) -> u32 {
    incarnation as u32
}

#[cfg(all(test, feature = "full"))]
mod system;
#[cfg(test)]
mod tests;
