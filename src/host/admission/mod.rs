//! The handshake between the roles of members. The handshake detects a member that has lost its disk, or that runs from
//! an older copy of its disk, before this member breaks a promise.
//!
//! A member cannot detect by itself that its disk was lost or replaced by an older copy. After the loss of its disk,
//! the member looks like a new member. An older copy of a journal looks like an intact journal. Each role remembers the
//! journals of all other roles and the entry counts of these journals ([`Peers`]), and reports them in handshakes. A
//! role stops before it sends any protocol message if a peer remembers a different journal for this role, or more
//! entries than the journal has.
//!
//! Each start of a role begins a new **incarnation**, which has a name of 128 random bits. A handshake contains the
//! number of entries that the sender's journal had when its incarnation began. If a peer remembers a larger number of
//! entries from an earlier incarnation, then entries are missing, even if the journal has since grown past that number.
//!
//! # When a role may take part
//!
//! A role takes part in the protocol only after enough roles of other members have confirmed its journal. A
//! confirmation counts only if it names the role's current incarnation.
//!
//! **Architecture invariant: without enough confirmations, a role does not take part, however long it waits.**
//!
//! - **At the first start of a role**, more than half of the roles of other members must have saved the id of its
//!   journal, and must not remember a different journal for the new role. Any two majorities have a role in common, so
//!   if the member has run before with another journal, at least one of the answering roles remembers that journal and
//!   objects. The old journal goes unnoticed only if each answering role that remembered it has lost its disk as well.
//! - **At later starts**, the role needs answers from some of the other members, and from all roles of each of these
//!   members. The answering members and the role's own member must together include a leader, and as many acceptors as
//!   the smaller quorum needs. Waiting for so many members costs nothing, because the cluster could not make progress
//!   without them anyway. A role does not wait for other members if its own member forms a quorum by itself.
//!
//! The roles of one member are likely to share a disk, so a role does not count confirmations from its own member. One
//! objection is enough to stop a role, even an objection from the other role of its own member. With the option
//! `--without`, an operator can exclude members that will never answer. Excluded members do not count, so two
//! majorities may no longer have a role in common.
//!
//! # Each start makes a journal older
//!
//! Once a role that has run before is admitted, it adds an entry to its journal, and sends handshakes until each peer
//! remembers this entry. These peers then notice any copy from before the start, even if the role saves nothing else.
//!
//! If the role has started from a copy, the peers refuse the original from then on. A copy of a member's disk may be
//! out of date for only one of its roles. So the roles of a member are admitted together or not at all, and a refused
//! start leaves the original disk valid.
//!
//! # Changes of members
//!
//! Roles shake hands only if they know the same epoch, and forget the journals that it has replaced. A role that joins
//! is named by the id of its journal, so it follows the rule for later starts. A founder's first start is only
//! confirmed by founders, because later members may never have met its lost journal.
//!
//! # Limits
//!
//! - Every datagram contains the entry count of the sender's journal. A role remembers the highest journal entry count
//!   that it has received from another role, but only if the sender has sent a handshake in the same incarnation. The
//!   role saves this entry count within [`LAG`], or at an orderly stop.
//! - A copy that was made after the last start lacks only the entries since then. Peers that were away when these
//!   entries were written cannot tell that they are missing. The role can take part if no peer that remembers the
//!   missing entries answers in time. Such a peer objects when it comes back, but the messages that the role has sent
//!   until then cannot be undone.
//! - If a role has sent a handshake with one journal, its peers refuse any other journal for this role, even if the
//!   role has promised nothing with the first journal. A peer forgets all journals if its file `peers` is deleted while
//!   the peer is down.
//! - A member that is alone in the last epoch on its disk asks nobody. Only the epoch in its file can tell that it has
//!   run before, or that the disk is an older copy.
//! - Each member trusts the others to tell the truth.
//!
//! The handshake is not part of the protocol, and the actors do not notice it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::handshake::Handshake;
use super::outbox::{Outbox, Parcel};
use super::stop::Stop;
use super::view::View;
use crate::env::rate_limit::RateLimit;
use crate::membership::party::Party;
use crate::membership::{MemberRole, Membership, Stage};
use crate::paxos::{DiskId, Invariants, holds};
use crate::storage::journal::identity::JournalId;
use crate::storage::journal::peers::{LAG, Peers, Remembered};
use crate::wire::Header;
use crate::wire::notice::Notice;

/// The interval at which a waiting role sends handshakes.
const WAITING_INTERVAL: Duration = Duration::from_millis(50);
/// The interval at which a role sends handshakes after it has started to take part. These handshakes go only to the
/// roles that have not confirmed its journal.
const RUNNING_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which a role polls the other role of its member, if it waits for nobody else.
const GLANCE: Duration = Duration::from_millis(5);
/// The interval at which a waiting role logs what it is waiting for.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The journal of a role, as it was when the role started.
#[derive(Clone, Copy, Debug)]
pub struct OpenedJournal {
    pub journal: JournalId,
    /// The name of the role's new incarnation: 128 random bits.
    pub incarnation: u128,
    /// The number of entries that the journal had at the start.
    pub began: u64,
}

/// Decides when a role may take part in the protocol, and whether it must stop.
#[derive(Debug)]
pub struct Admission {
    own: OpenedJournal,
    peers: Peers,
    others: BTreeMap<Party, Other>,
    /// The last epoch that the role knows.
    epoch: u32,
    /// The stage whose members `others` are; `None` until the role is named.
    followed: Option<Stage>,
    /// True while the journal gets the entry that makes it older.
    marks: bool,
    /// The rule that must be met before the role takes part.
    rule: Rule,
    /// True once enough peers have confirmed the journal. The other role of the member reads it, too.
    is_confirmed: Arc<AtomicBool>,
    /// The other role of the member, if both are admitted together: its name, and its `is_confirmed`.
    sibling: Option<(String, Arc<AtomicBool>)>,
    /// False if no epoch had named the role when it started, as for the acceptor of a learner.
    pub(super) was_named: bool,
    /// The disk of the sibling, if that was not named. The role waits for it only once an epoch names it.
    sibling_joins: Option<DiskId>,
    /// The time at which the role next checks whether the journal of its sibling is confirmed.
    glances_at: Option<Instant>,
    /// The entry count that a peer must remember to confirm the journal; 0 until the start has made the journal older.
    announced: u64,
    /// True once the role takes part. Other threads read it, too.
    takes_part: Arc<AtomicBool>,
    /// True once the role has learned that a member of this cluster has a different configuration file.
    disputed: bool,
    /// The time of the next handshakes to roles that have not confirmed the journal.
    asks_at: Instant,
    /// The time of the next log line about what the role is waiting for.
    logs_at: Instant,
    warnings: RateLimit,
}

#[derive(Debug)]
struct Other {
    name: String,
    disk: DiskId,
    /// True if the other role has confirmed this role's journal in this incarnation, and the other role's journal is
    /// intact.
    confirmed: bool,
    heard: Heard,
    /// The name of the other role's state machine, if it is not the state machine of this role's member.
    machine: Option<String>,
}

/// What is known about another role's journal from that role's handshakes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Heard {
    /// The other role has not sent a handshake yet.
    Nothing,
    /// The other role has the remembered journal, and no entry is missing.
    Sound {
        /// The current incarnation of the other role.
        incarnation: u128,
        /// The number of entries that its journal had when this incarnation began.
        began: u64,
    },
    /// The other role's journal is not the remembered one, or is an older copy of it.
    Unsound,
}

impl Other {
    fn new(role: &MemberRole) -> Self {
        Other {
            name: role.name(),
            disk: role.disk,
            confirmed: false,
            heard: Heard::Nothing,
            machine: None,
        }
    }
}

impl Admission {
    /// Creates the admission for the role `me`. The members in `without` will never answer.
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
        let first = own.began == 0 && !peers.joined();
        let rule = Rule::new(first, me, founding, without);
        Admission {
            own,
            peers,
            others,
            rule,
            epoch: 0,
            followed: None,
            marks: false,
            is_confirmed: Arc::default(),
            sibling: None,
            was_named: true,
            sibling_joins: None,
            glances_at: None,
            announced: 0,
            takes_part: Arc::default(),
            disputed: false,
            asks_at: now,
            logs_at: now + LOG_INTERVAL / 10,
            warnings: RateLimit::default(),
        }
    }

    /// The admission of a role whose journal was made to join the cluster.
    pub fn joining(mut self) -> Self {
        self.rule.first_time = false;
        self
    }

    /// Continues with these members, among which this role has the place `me`.
    fn follow(&mut self, me: Party, membership: &Membership, now: Instant) {
        let mut before = std::mem::take(&mut self.others);
        for listed in membership.needed().filter(|listed| listed.party != me) {
            let same = before
                .remove(&listed.party)
                .filter(|it| (&it.name, it.disk) == (&listed.name(), listed.disk));
            self.others.insert(listed.party, same.unwrap_or_else(|| Other::new(listed)));
        }
        if membership.epoch.number != self.epoch && !self.takes_part() {
            // The peers that know most have ignored the handshakes so far, and must get their chance to object.
            self.others.values_mut().for_each(|other| other.confirmed = false);
            self.is_confirmed.store(false, Ordering::Relaxed);
        }
        if membership.epoch.number > 0 {
            self.peers.retain(|role, journal| {
                [DiskId::FOUNDER, DiskId(journal.0)]
                    .iter()
                    .any(|disk| membership.role(role, *disk).is_some())
            });
        }
        if !self.rule.first_time {
            self.rule = Rule::new(false, me, membership.clone(), &self.rule.excused);
        }
        (self.epoch, self.asks_at) = (membership.epoch.number, now);
    }

    /// False if this founder starts for the first time, and the other role has joined later.
    fn counts(&self, other: &Other) -> bool {
        !self.rule.first_time || other.disk == DiskId::FOUNDER
    }

    /// Admits the roles of one member only together. A role that has never run needs more answers, so the other role
    /// does not wait for it.
    pub fn together<'a>(roles: impl Iterator<Item = &'a mut Admission>) {
        let mut roles = roles.filter(|role| !role.rule.first_time);
        let (Some(one), Some(other)) = (roles.next(), roles.next()) else { return };
        // A role is admitted, and gets its first entry, before it has saved the epoch that names it.
        let is_new = |role: &Admission| !role.was_named && role.own.began == 0;
        if is_new(one) && is_new(other) {
            return;
        }
        let joins = |role: &Admission| is_new(role).then_some(DiskId(role.own.journal.0));
        (one.sibling_joins, other.sibling_joins) = (joins(other), joins(one));
        let of =
            |role: &Admission| (role.peers.member().to_owned(), Arc::clone(&role.is_confirmed));
        (one.sibling, other.sibling) = (Some(of(other)), Some(of(one)));
    }

    /// A flag that becomes true once the role takes part.
    pub(crate) fn taking_part(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.takes_part)
    }

    fn takes_part(&self) -> bool {
        self.takes_part.load(Ordering::Relaxed)
    }

    /// The names of the roles that must still answer before this role takes part; empty if it may take part. If a role
    /// takes part, but too many others have restarted with another state machine, they must answer again.
    pub(super) fn waits_for(&self) -> Vec<String> {
        if self.disputed {
            return vec!["an operator, as other members have another file".to_owned()];
        }
        if self.rule.first_time && self.epoch > 0 && !self.unconfirmed().is_empty() {
            return vec!["an operator, as the members have changed: empty its data directory, and start it with --join".to_owned()];
        }
        if let Some(words) = self.other_machine() {
            return vec![format!("an operator, as {words}")];
        }
        let silent: Vec<String> = self.silent().map(|other| other.name.clone()).collect();
        let is_named = |disk| self.others.values().any(|other| other.disk == disk);
        let sibling = self.sibling.iter().filter(|(_, is_confirmed)| {
            !is_confirmed.load(Ordering::Relaxed) && self.sibling_joins.is_none_or(is_named)
        });
        if silent.is_empty() { sibling.map(|(name, _)| name.clone()).collect() } else { silent }
    }

    /// The roles whose journal is not the remembered one, or is an older copy of it.
    pub(super) fn refused(&self) -> Vec<String> {
        let refused = self.others.values().filter(|other| other.heard == Heard::Unsound);
        refused.map(|other| other.name.clone()).collect()
    }

    /// The roles that must still answer.
    fn silent(&self) -> impl Iterator<Item = &Other> {
        self.unconfirmed().into_iter().filter_map(|role| self.others.get(&role))
    }

    fn unconfirmed(&self) -> Vec<Party> {
        let answers = |other: &Other| match self.takes_part() {
            true => other.machine.is_none(),
            false => other.confirmed,
        };
        self.rule.missing(|role| self.others.get(&role).is_some_and(answers))
    }

    /// Names a member that must answer, and runs another state machine than this member.
    fn other_machine(&self) -> Option<String> {
        let (name, machine) =
            self.silent().find_map(|other| Some((&other.name, other.machine.as_ref()?)))?;
        Some(format!("{name} runs the state machine {machine}, and not {}", self.peers.machine()))
    }

    /// Lets the role take part if enough peers have confirmed its journal, which has this entry count. The decision is
    /// saved before the call returns.
    fn decide(&mut self, entry_count: u64, now: Instant) -> Result<Decision, Stop> {
        if self.takes_part() {
            return Ok(Decision::TakePart);
        }
        if self.marks {
            (self.marks, self.announced, self.asks_at) = (false, entry_count, now);
            self.others.values_mut().for_each(|other| other.confirmed = false);
        } else {
            let is_confirmed = self.silent().next().is_none();
            self.is_confirmed.fetch_or(is_confirmed, Ordering::Relaxed);
            self.glances_at = None;
            if !self.waits_for().is_empty() {
                self.glances_at = (is_confirmed && self.sibling.is_some()).then_some(now + GLANCE);
                self.log_waiting(now);
                return Ok(Decision::Wait);
            }
            self.peers.join().map_err(Stop::Journal)?;
            // A copy from before the first start must pass the stricter rule for first starts.
            if !self.rule.first_time {
                self.marks = true;
                return Ok(Decision::MarkStart);
            }
        }
        self.takes_part.store(true, Ordering::Relaxed);
        self.rule.first_time = false;
        Ok(Decision::TakePart)
    }

    /// Logs at regular intervals what the role is waiting for.
    fn log_waiting(&mut self, now: Instant) {
        if now < self.logs_at {
            return;
        }
        self.logs_at = now + LOG_INTERVAL;
        tracing::warn!("{}", self.waiting_in_words());
    }

    /// Says what the role is waiting for, and what an operator can do.
    fn waiting_in_words(&self) -> String {
        let member = self.peers.member();
        if self.disputed {
            return format!(
                "{member} does not take part: members that are up have another file. Copy their cluster.toml to this \
                 machine. Do not copy this one to them: they would not start with it. If their file does not have \
                 {member}, add it with `synod member add`"
            );
        }
        if let Some(words) = self.other_machine() {
            return format!(
                "{member} does not take part: {words}. Start the same program on all members"
            );
        }
        if self.rule.first_time && self.epoch > 0 {
            return format!(
                "{member} does not take part: it waits for {}",
                self.waits_for().join(", ")
            );
        }
        if let (Some((sibling, _)), None) = (&self.sibling, self.silent().next()) {
            return format!(
                "{member} does not take part yet: it waits for {sibling}, whose lines in this log say why"
            );
        }
        let why = self.rule.words();
        format!(
            "{member} does not take part yet: {why}. No answer from {}. Start those that are down. Those that are up \
             may be slow, or may not reach {member}: if it has moved, restart them with the file that has its new \
             address, which after a change of members must come from `synod member list --file`. A member that \
             will never answer can be named in `without`; read docs/recovery.md first",
            self.waits_for().join(", ")
        )
    }

    /// The time at which the admission must run even if no datagram arrives.
    fn due_at(&self) -> Option<Instant> {
        let asks = self.missing().next().map(|_| self.asks_at);
        asks.into_iter().chain(self.peers.save_at()).chain(self.glances_at).min()
    }

    /// The handshakes that the role must send now, with their addressees.
    fn due(&mut self, now: Instant) -> Vec<(Party, Handshake)> {
        if now < self.asks_at {
            return Vec::new();
        }
        self.asks_at = now + if self.takes_part() { RUNNING_INTERVAL } else { WAITING_INTERVAL };
        self.missing().map(|(role, other)| (*role, self.handshake(&other.name, true))).collect()
    }

    /// Returns false if another role's journal is not the remembered one, or is an older copy of it. A role ignores all
    /// messages from a role whose journal is wrong or too old.
    fn is_sound(&self, from: Party) -> bool {
        self.others.get(&from).is_none_or(|other| other.heard != Heard::Unsound)
    }

    /// The tag of this role's current incarnation, which is in the header of each datagram that the role sends.
    pub(super) fn incarnation(&self) -> u32 {
        tag(self.own.incarnation)
    }

    /// Stores the entry count of another role's journal; each datagram from that role contains this entry count in its
    /// header. If the sender has not sent a handshake in its current incarnation, the entry count is ignored, and the
    /// next handshakes also go to the sender.
    fn note(&mut self, from: Party, incarnation: u32, entry_count: u64, now: Instant) {
        let Some(other) = self.others.get_mut(&from) else { return };
        match other.heard {
            Heard::Sound { incarnation: greeted, began } if tag(greeted) == incarnation => {
                self.peers.note(&other.name, (greeted, began), entry_count, now);
            }
            Heard::Sound { .. } => other.confirmed = false,
            Heard::Nothing | Heard::Unsound => {}
        }
    }

    /// Handles a notice. If the notice shows that a member of this cluster has a different configuration file, a role
    /// that has never run does not take part. An operator may have added the new role to the configuration file by
    /// hand.
    pub(super) fn on_notice(&mut self, Notice { here, cluster }: &Notice) {
        let own = self.peers.cluster().with_machine(self.peers.machine());
        if let Some(machine) = cluster.other_machine(&own) {
            let named = self.others.values_mut().find(|other| other.name == *here);
            return named.into_iter().for_each(|other| other.machine = Some(machine.clone()));
        }
        self.disputed |= self.rule.first_time && cluster.is_of(&own) && *cluster != own.brief();
    }

    /// Another role has sent a handshake with another identity. The other role may have restarted with another state
    /// machine, so the next handshakes also go to this role, which answers with a notice.
    pub(super) fn on_foreign(&mut self, from: Party) {
        let takes_part = self.takes_part();
        let other = self.others.get_mut(&from).filter(|_| takes_part);
        other.into_iter().for_each(|other| other.confirmed = false);
    }

    /// Handles a handshake from another role, whose journal has this entry count. Returns the answer, if any. An error
    /// means that this role must stop.
    fn hear(
        &mut self,
        from: Party,
        entry_count: u64,
        handshake: &Handshake,
        now: Instant,
    ) -> Result<Answer, Stop> {
        if handshake.epoch != self.epoch {
            return Ok(Answer::Nothing);
        }
        let counts = self.others.get(&from).is_some_and(|other| self.counts(other));
        let Some(other) = self.others.get_mut(&from) else { return Ok(Answer::Rejected) };
        let peer = other.name.clone();
        if let Some(known) = handshake.remembers {
            let role = self.peers.member().to_owned();
            if known.journal != self.own.journal {
                return Err(Stop::Lost { role, peer });
            }
            if known.incarnation != self.own.incarnation && known.entry_count > self.own.began {
                let (remembered, found) = (known.entry_count, self.own.began);
                return Err(Stop::WentBack { role, peer, remembered, found });
            }
        }
        if !counts {
            return Ok(Answer::Nothing);
        }
        let Handshake { journal, incarnation, began, .. } = *handshake;
        let known = self.peers.remember(&peer, Remembered { journal, incarnation, entry_count });
        let known = known.map_err(Stop::Journal)?;
        let sound = known.journal == journal
            && (known.incarnation == incarnation || began >= known.entry_count);
        if sound {
            self.peers.note(&peer, (incarnation, began), entry_count, now);
        } else if self.warnings.allows(now) {
            tracing::warn!(
                "{peer} has journal {journal}, of {began} entries when it started, and is known to have \
                 {} of {}: its disk is lost or is an older copy; nothing that it says is believed",
                known.journal,
                known.entry_count,
            );
        }
        other.machine = None;
        other.heard = if sound { Heard::Sound { incarnation, began } } else { Heard::Unsound };
        // A handshake that names an earlier incarnation may be late, and the peer may know more by now.
        let is_fresh = |known: &Remembered| known.incarnation == self.own.incarnation;
        let knows =
            handshake.remembers.filter(is_fresh).is_some_and(|it| it.entry_count >= self.announced);
        other.confirmed = sound && (other.confirmed || knows);
        let confirmed = other.confirmed;
        // A role must learn that its journal is refused, even if the role expects no answer.
        Ok(match handshake.asks || !sound {
            true => Answer::Handshake(self.handshake(&peer, !confirmed)),
            false => Answer::Nothing,
        })
    }

    pub(super) fn is_confirmed_by_all(&self) -> bool {
        self.missing().next().is_none()
    }

    /// The roles that have not confirmed this role's journal.
    fn missing(&self) -> impl Iterator<Item = (&Party, &Other)> {
        self.others.iter().filter(|(_, other)| !other.confirmed && self.counts(other))
    }

    fn handshake(&self, to: &str, asks: bool) -> Handshake {
        let OpenedJournal { journal, incarnation, began } = self.own;
        Handshake {
            epoch: self.epoch,
            journal,
            incarnation,
            began,
            remembers: self.peers.of(to),
            asks,
        }
    }
}

/// The service.
impl Admission {
    /// Returns false while no epoch has named the role.
    fn look_at_members(&mut self, view: View<'_>) -> bool {
        let stage = view.me.since.map(|_| view.membership().stage());
        if std::mem::replace(&mut self.followed, stage) != stage {
            self.follow(view.me.party(), view.membership(), view.now);
        }
        stage.is_some()
    }

    /// Notes the entry count in a header. Returns false if the sender's journal is lost, or is an older copy.
    pub(super) fn trusts(&mut self, header: &Header, view: View<'_>) -> bool {
        self.look_at_members(view);
        self.note(header.from, header.incarnation, header.entry_count, view.now);
        self.is_sound(header.from)
    }

    pub(super) fn on_handshake(
        &mut self,
        &Header { from, entry_count, .. }: &Header,
        handshake: &Handshake,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Result<(), Stop> {
        let answer = match self.look_at_members(view) {
            true => self.hear(from, entry_count, handshake, view.now)?,
            false => Answer::Rejected,
        };
        match (answer, from.id()) {
            (Answer::Handshake(answer), Some(to)) => out.send(to, Parcel::Handshake(answer)),
            (Answer::Nothing, _) => {}
            _ => out.reject(from, handshake),
        }
        Ok(())
    }

    /// Sends the handshakes that are due, and returns true if the role takes part. `entry_count` is that of its
    /// journal.
    pub(super) fn poll(
        &mut self,
        entry_count: u64,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Result<bool, Stop> {
        if !self.look_at_members(view) {
            return Ok(false);
        }
        if self.peers.save_at().is_some_and(|at| at <= view.now) {
            let began = view.environment.now();
            match self.peers.save(view.now) {
                Ok(_) => out.synced = Some(view.environment.now().saturating_duration_since(began)),
                Err(error) if self.warnings.allows(view.now) => {
                    tracing::warn!("{UNSAVED}: {error}")
                }
                Err(_) => {}
            }
        }
        let decision = self.decide(entry_count, view.now)?;
        out.marks_start = decision == Decision::MarkStart;
        for (to, handshake) in if out.marks_start { Vec::new() } else { self.due(view.now) } {
            to.id().into_iter().for_each(|to| out.send(to, Parcel::Handshake(handshake.clone())));
        }
        Ok(decision == Decision::TakePart)
    }

    pub(super) fn invariants(&self, began: Instant, view: View<'_>) -> Invariants {
        holds(self.takes_part() == view.takes_part, "a role takes part, and is not admitted")?;
        holds(!self.marks, "the mark of a start is left for the next turn")?;
        let is_sound =
            |other: &Other| !other.confirmed || matches!(other.heard, Heard::Sound { .. });
        holds(self.others.values().all(is_sound), "a peer without a sound journal has confirmed")?;
        let is_next = |at: Instant| began <= at && at <= view.now + LAG;
        holds(self.peers.save_at().is_none_or(is_next), "the peers' entry counts are saved late")?;
        // The admission follows a change of members at its next call.
        if self.followed == Some(view.membership().stage()) {
            let are_members = self.others.keys().all(|peer| view.has_role(*peer));
            holds(are_members, "a former member is asked for its confirmation")?;
        }
        Ok(())
    }

    pub(super) fn deadline(&self, view: View<'_>) -> Option<Instant> {
        view.me.since.and(self.due_at())
    }

    /// Saves the entry counts of the peers' journals. After an orderly stop, this role thus detects any older copy of
    /// them.
    pub(super) fn on_stop(&mut self) {
        if let Err(error) = self.peers.save_now() {
            tracing::warn!("{UNSAVED}: {error}");
        }
    }
}

const UNSAVED: &str = "cannot save how old the others' journals are";

/// The bits of an incarnation's name that every header contains, which are enough to distinguish two incarnations of a
/// role.
fn tag(incarnation: u128) -> u32 {
    incarnation as u32
}

#[derive(Debug, PartialEq, Eq)]
enum Decision {
    Wait,
    /// The journal must get one more entry. The next decision is to take part.
    MarkStart,
    TakePart,
}

#[derive(Debug, PartialEq, Eq)]
enum Answer {
    /// The role sends this handshake as its answer.
    Handshake(Handshake),
    /// The role sends no answer.
    Nothing,
    /// The role sends no answer, because the sender is not allowed to send handshakes.
    Rejected,
}

/// The rule that decides which answers a role needs before it takes part, as described at the top of this file.
#[derive(Clone, Debug)]
struct Rule {
    /// True if the role has never taken part.
    first_time: bool,
    membership: Membership,
    /// The name of the role's member.
    own: Option<String>,
    /// The members that will never answer.
    excused: BTreeSet<String>,
}

impl Rule {
    /// Creates the rule for the role `me`, either for its first start or for a later one.
    fn new(
        first_time: bool,
        me: Party,
        membership: Membership,
        without: &BTreeSet<String>,
    ) -> Self {
        let own = membership.needed().find(|role| role.party == me).map(|role| role.member.clone());
        Rule { first_time, membership, own, excused: without.clone() }
    }

    fn words(&self) -> &'static str {
        match self.first_time {
            true => {
                "its journal is empty, and more than half of the roles of other members must say that \
                 they have not known another"
            }
            false => "enough others must say that its journal is not older than they remember",
        }
    }

    /// The roles that have not confirmed the journal; empty if enough roles have confirmed.
    fn missing(&self, confirmed: impl Fn(Party) -> bool) -> Vec<Party> {
        let (own, mut others): (Vec<&MemberRole>, Vec<&MemberRole>) =
            self.membership.active().partition(|role| Some(&role.member) == self.own.as_ref());
        others.retain(|role| !self.excused.contains(&role.member));
        let silent: Vec<&MemberRole> =
            others.iter().copied().filter(|role| !confirmed(role.party)).collect();
        let enough = match self.first_time {
            true => 2 * silent.len() < others.len(),
            false => self.is_enough_again(&own, &others, &silent),
        };
        silent.iter().filter(|_| !enough).map(|role| role.party).collect()
    }

    /// Decides whether a role that has run before has enough answers.
    fn is_enough_again(
        &self,
        own: &[&MemberRole],
        others: &[&MemberRole],
        silent: &[&MemberRole],
    ) -> bool {
        let is_whole = |role: &&MemberRole| silent.iter().all(|it| it.member != role.member);
        let answered: Vec<&MemberRole> = others.iter().copied().filter(is_whole).collect();
        let leaders = |roles: &[&MemberRole]| roles.iter().filter(|role| role.is_leader()).count();
        let acceptors = |roles: &[&MemberRole]| roles.len() - leaders(roles);
        let (phase1, phase2) = self.membership.sizes();
        let beside = phase1.min(phase2).saturating_sub(acceptors(own));
        let alone = phase1.max(phase2) <= 1 && leaders(own) > 0 && acceptors(own) > 0;
        let needs_leader = leaders(own) == 0 && leaders(others) > 0;
        acceptors(&answered) >= beside.min(acceptors(others))
            && (leaders(&answered) > 0 || !needs_leader)
            && (!answered.is_empty() || alone)
    }
}

#[cfg(all(test, feature = "full"))]
mod system;
#[cfg(test)]
mod tests;
