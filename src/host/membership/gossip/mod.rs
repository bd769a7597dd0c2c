//! Spreads changes of membership to all roles (the leaders and acceptors), and proposes such changes.
//!
//! The membership is decided in the log. But a role that was down, has just joined, or has been removed may not get
//! that part of the log, and may not even know the addresses of the current members. So roles also tell each other in a
//! [`GossipMessage`] which [`Membership`] they know. Gossip never decides who votes.
//!
//! # Terms
//!
//! - A **Close** is the log entry that ends an epoch,
//!   and lists the members of the next.
//! - An epoch is **released** once the cluster no longer needs the members of earlier epochs. Removed members may then
//!   stop.
//! - The **membership version** ([`Stage`]) is the number of the epoch, and whether it is released. It only grows.
//! - A **tool** is an operator's command, such as `synod member add`. It sends gossip messages too: to run a
//!   [preflight check](trials), to submit a Close, or to make the primary hand over.
//! - A **learner** is a member that follows the log, but does not vote and cannot become primary.
//!
//! # Rounds
//!
//! In each round, a role sends a gossip message to every peer that is not known to have its membership version. Rounds
//! are frequent after a change, and slow down to one per second.
//!
//! Every third round also goes to some further peers, round-robin, even if they seem up to date. This is how a member finds out
//! that it was removed while it was away: nobody knows its address any more, but its own messages are still answered. It
//! also keeps the connections open that only this role can dial.
//!
//! # Upgrades of the protocol
//!
//! A gossip message also has the newest protocol version that its sender supports. Once all roles support a newer
//! version than the cluster uses, the primary proposes a Close with the same members and that version.

mod trials;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::{Duration, Instant};

use synod_paxos::{
    AcceptorId, AnyStateMachine, Command, DiskId, Epoch, Invariants, LeaderId, Stance, State, Term,
    Timer, holds, leader,
};

use self::trials::Trials;
use crate::advice::{Remedy, advice, either};
use crate::env::folder::Folder;
use crate::env::rate_limit::RateLimit;
use crate::host::outbox::{Input, Origin, Outbox, Parcel};
use crate::host::stop::Stop;
use crate::host::view::View;
use crate::membership::names::Names;
use crate::membership::party::Party;
use crate::membership::{MemberRole, Membership, Stage};
use crate::storage::epoch;
use crate::wire::gossip::GossipMessage;
use crate::wire::me::Me;
use crate::wire::trial::{Findings, Room, Trial};

/// The interval between rounds of gossip right after a change of membership. It doubles with each round.
const MIN_INTERVAL: Duration = Duration::from_millis(25);
/// The longest interval between rounds of gossip.
const MAX_INTERVAL: Duration = Duration::from_secs(1);

/// Peers that seem up to date get gossip once in so many rounds, unless the last change is recent. Their connections would
/// count as idle after eight.
const ROUNDS_PER_REMINDER: usize = 3;
/// The number of such peers in one round.
const PEERS_PER_REMINDER: usize = 24;

/// A role that is not in the membership yet logs a hint for the operator once in this many rounds of gossip.
const ROUNDS_PER_HINT: usize = 10;

/// Callbacks that tell the host's owner about changes of membership and primary.
pub trait Observer: Debug + Send {
    /// Gives the addresses of a new membership to the host's transport. Returns the ids of any further addresses to
    /// which gossip should go, because a process there may know a later membership.
    fn on_members(&mut self, membership: &Membership) -> Vec<Party>;

    /// Gives the transport the addresses whose reachability is to be tested before a change of membership. They replace
    /// the addresses of the previous test. Returns the ids under which the host can send to them.
    fn on_trial(&mut self, membership: &Membership, addresses: &[String]) -> Vec<Party>;

    /// Returns the cluster's file with these members, and without any secret.
    fn config(&self, _membership: &Membership) -> Option<String> {
        None
    }

    /// Returns how much memory and disk space this member has for the state machine.
    fn room(&self) -> Room {
        Room::UNKNOWN
    }

    /// Reports the name of the member that this role now believes to be primary; `None` if it knows of no primary.
    /// The term is that of this primary, once it has begun in the applied log.
    fn on_primary(&mut self, _member: Option<String>, _term: Option<Term>) {}
}

/// Keeps a role's copy of the membership up to date, by exchanging gossip messages with its peers.
#[derive(Debug)]
pub struct Gossip {
    pub observer: Option<Box<dyn Observer>>,
    /// The role's data directory, in which the membership is saved.
    folder: Box<dyn Folder>,
    /// The id by which the membership identifies this role's disk.
    disk: DiskId,
    /// The membership that was read from disk. The host takes it when it starts.
    loaded: Option<Membership>,
    /// The version of the membership that is saved on disk.
    saved_version: Stage,
    /// The highest membership version that each peer has reported since the members last changed.
    membership_versions: BTreeMap<Party, Stage>,
    /// The newest protocol version that each peer supports, as reported since the last round of gossip. Peers that do
    /// not take part in Paxos yet are left out.
    protocol_versions: BTreeMap<Party, u8>,
    /// Further addresses that get gossip in each round. They come from a configuration file that is newer than the
    /// membership that this role knows.
    seeds: Vec<Party>,
    trials: Trials,
    /// The primary and the term that were last reported to the observer.
    primary: (Option<LeaderId>, Option<Term>),
    next_round: Instant,
    /// The pause that will follow the next round of gossip.
    interval: Duration,
    /// How long all roles must support a newer protocol version before this role proposes it.
    pub upgrade_delay: Duration,
    /// When this role first saw that all roles support a newer protocol version; `None` if a role has since reported
    /// that it does not.
    upgradable_since: Option<Instant>,
    /// The number of rounds of gossip since the start.
    rounds: usize,
    save_warnings: RateLimit,
    refusal_warnings: RateLimit,
}

// This role's own copy of the membership.
impl Gossip {
    /// Creates the service, and reads the last saved membership from `folder`, the folder of the role's journal.
    pub fn new(folder: Box<dyn Folder>, disk: DiskId, now: Instant) -> Self {
        let loaded = epoch::load(&*folder);
        Gossip {
            observer: None,
            saved_version: loaded.as_ref().map_or((0, true), Membership::stage),
            folder,
            disk,
            loaded,
            membership_versions: BTreeMap::new(),
            protocol_versions: BTreeMap::new(),
            seeds: Vec::new(),
            trials: Trials::default(),
            primary: (None, None),
            next_round: now,
            interval: MIN_INTERVAL,
            upgrade_delay: Duration::ZERO,
            upgradable_since: None,
            rounds: 0,
            save_warnings: RateLimit::default(),
            refusal_warnings: RateLimit::default(),
        }
    }

    /// Returns true if this role is in the membership, or has been in it before.
    pub fn was_named(&self, me: &Me) -> bool {
        let (saved_epoch, _) = self.saved_version;
        me.since.is_some() || saved_epoch > 0
    }

    /// Returns the membership with which the role starts: the one saved on disk, or else the initial one.
    pub fn recall(&mut self, view: View<'_>) -> Membership {
        self.loaded.take().unwrap_or_else(|| view.membership().clone())
    }

    /// Returns the Paxos actor's membership if it is newer than the host's. The host must switch to it before sending
    /// the actor's messages, because the host would otherwise lack the addresses of new members.
    pub fn news_of_actor(view: View<'_>) -> Option<Membership> {
        let (epoch, is_released) = epoch_of_actor(view.state)?;
        if (epoch.number, is_released) > view.membership().stage() {
            Membership::of(epoch, is_released)
        } else {
            None
        }
    }

    /// Switches to a new membership, and returns this role's identity in it. Fails if the role has been removed, or if
    /// the cluster now uses a protocol version that this program does not support.
    pub fn adopt(&mut self, membership: Membership, view: View<'_>) -> Result<Me, Stop> {
        let me = view.me;
        let own_role = self.find_own_role(&membership, me)?;
        let party = own_role.map_or(me.party(), |role| role.party);
        let since = own_role.map(|role| role.since);
        if membership.version > me.speaks {
            return Err(Stop::OldProtocol { version: membership.version, speaks: me.speaks });
        }

        self.next_round = view.now;
        self.interval = MIN_INTERVAL;
        self.seeds = match &mut self.observer {
            Some(observer) => observer.on_members(&membership),
            None => Vec::new(),
        };
        self.trials.on_members();
        self.upgradable_since = None;
        self.protocol_versions.clear();
        if membership.epoch != view.membership().epoch {
            self.membership_versions.clear();
            log_new_epoch(&membership, view);
        }

        let mut me = me.clone().with_members(party, membership);
        me.since = since;
        Ok(me)
    }

    /// Returns this role's entry in a new membership; `None` if the role is still waiting to be added. Fails if the
    /// role has been removed.
    fn find_own_role<'m>(
        &mut self,
        membership: &'m Membership,
        me: &Me,
    ) -> Result<Option<&'m MemberRole>, Stop> {
        let name = me.name();
        let listed = membership.role(&name, self.disk);
        // A role that was removed and then added again counts as removed. It may have got another id in the protocol,
        // and its old votes must not count under that id.
        let own_role = listed.filter(|role| me.since.is_none_or(|since| since == role.since));
        if own_role.is_none() && self.was_named(me) {
            if listed.is_none() {
                // Save the membership that lacks this role, so that its next start fails even if no peer answers.
                let _ = epoch::save(membership, &mut *self.folder);
            }
            let is_replaced = membership.active().any(|role| role.name() == name);
            return Err(Stop::Removed { role: name, epoch: membership.epoch.number, is_replaced });
        }
        Ok(own_role)
    }

    /// Writes the membership to disk if the saved one is older, and this role is a member. After an error, the next
    /// call tries again.
    fn save_membership(&mut self, view: View<'_>) {
        let membership = view.membership();
        if view.me.since.is_none() || self.saved_version >= membership.stage() {
            return;
        }
        match epoch::save(membership, &mut *self.folder) {
            Ok(()) => self.saved_version = membership.stage(),
            Err(error) => {
                if self.save_warnings.allows(view.now) {
                    tracing::warn!("cannot save who the members are: {error}");
                }
            }
        }
    }

    /// Checks the invariants of this service, after a turn that started at `began`.
    pub fn invariants(&self, began: Instant, view: View<'_>) -> Invariants {
        let mut peers = self.membership_versions.keys().chain(self.protocol_versions.keys());
        holds(peers.all(|peer| view.has_role(*peer)), "the gossip of a former member is kept")?;
        let is_timely = began <= self.next_round && self.interval <= MAX_INTERVAL;
        holds(is_timely, "the next round of gossip is overdue, or too far off")?;
        let version = view.membership().stage();
        holds(self.saved_version <= version, "the members are older than the saved ones")?;
        self.trials.invariants()
    }
}

/// Returns the epoch in which a Paxos actor currently works, and whether the actor knows that the epoch is released.
fn epoch_of_actor(state: &State) -> Option<(&Epoch, bool)> {
    match state {
        State::Leader(leader) => Some((leader.epoch(), leader.is_released())),
        State::Acceptor(acceptor) => Some((acceptor.epoch(), false)),
        State::Client(_) => None,
    }
}

fn log_new_epoch(membership: &Membership, view: View<'_>) {
    let role = view.me.name();
    let epoch = membership.epoch.number;
    tracing::info!(
        event = "epoch",
        role,
        "{role}: epoch {epoch} begins at instance {}, with {} and version {} of the protocol",
        membership.epoch.begin,
        membership.members().join(", "),
        membership.version
    );
}

// Sending gossip.
impl Gossip {
    /// Returns when the next round of gossip is due.
    pub fn deadline(&self) -> Instant {
        self.next_round
    }

    /// Tells the observer if the primary has changed, and runs a round of gossip if one is due.
    pub fn poll(&mut self, view: View<'_>, out: &mut Outbox) {
        self.report_primary(view);
        if view.now < self.next_round {
            return;
        }
        if self.trials.expire(view.now)
            && let Some(observer) = &mut self.observer
        {
            observer.on_trial(view.membership(), &[]);
        }
        // Skip the fsync in the first round after a change of membership: it would delay the election that follows.
        if self.interval > MIN_INTERVAL {
            self.save_membership(view);
        }
        self.rounds += 1;
        let is_hint_due = self.rounds % ROUNDS_PER_HINT == ROUNDS_PER_HINT / 2;
        if view.me.since.is_none() && is_hint_due && !view.is_spare() {
            let name = view.me.name();
            let invitation = self.invitation(view);
            tracing::warn!(
                "{name}: this disk is new, and votes for nothing. It waits for {invitation}"
            );
        }
        self.send_round(view, out);
        self.next_round = view.now + self.interval;
        self.interval = MAX_INTERVAL.min(2 * self.interval);
        self.protocol_versions.clear();
    }

    /// Tells the observer who the primary is, if that has changed since the last call.
    fn report_primary(&mut self, view: View<'_>) {
        let primary = view.leader().and_then(|leader| match leader.stance() {
            Stance::Follower(primary) => *primary,
            Stance::Candidate(_) => None,
            Stance::Primary(_) => Some(LeaderId(view.me.party().place())),
        });
        let term = view.leader().and_then(leader::State::term_of_primary);
        if (primary, term) == self.primary {
            return;
        }
        self.primary = (primary, term);
        if let Some(observer) = &mut self.observer {
            let name = primary.map(|primary| Names::of(view.membership()).leader(primary));
            observer.on_primary(name, term);
        }
    }

    /// Sends a gossip message to each peer that may lack the latest membership, to some more peers (round-robin), and to
    /// the extra addresses in `seeds`. A primary that could upgrade the protocol asks all peers which versions they
    /// support.
    fn send_round(&self, view: View<'_>, out: &mut Outbox) {
        let peers = self.peers(view);
        let first = self.rounds / ROUNDS_PER_REMINDER * PEERS_PER_REMINDER % peers.len().max(1);
        let in_turn: Vec<Party> =
            peers.iter().copied().cycle().skip(first).take(PEERS_PER_REMINDER).collect();
        // A role that is no member gets no rounds of the others.
        let needs_answers = self.interval < MAX_INTERVAL || view.me.since.is_none();
        let is_reminder_due = needs_answers || self.rounds.is_multiple_of(ROUNDS_PER_REMINDER);
        let asks_all = may_upgrade(view);
        let mut send = |to: Party, asks| {
            if let Some(to) = to.id() {
                out.send(to, Parcel::Gossip(GossipMessage { asks, ..self.own_message(view) }));
            }
        };
        for peer in peers {
            if asks_all || self.may_be_behind(peer, view) {
                send(peer, true);
            } else if is_reminder_due && in_turn.contains(&peer) {
                // The peer answers unasked if it knows another membership.
                send(peer, needs_answers);
            }
        }
        for seed in &self.seeds {
            send(*seed, true);
        }
    }

    /// Returns the peers with which this role gossips. Removed peers that are no longer needed are included only
    /// shortly after the change of membership, to tell them that they can stop.
    fn peers(&self, view: View<'_>) -> Vec<Party> {
        let membership = view.membership();
        let is_change_recent = self.interval < MAX_INTERVAL;
        let mut peers = Vec::new();
        for role in &membership.roles {
            let is_needed = !role.is_leaving || !membership.is_released;
            let is_me = view.me.since.is_some() && role.party == view.me.party();
            if (is_needed || is_change_recent) && !is_me {
                peers.push(role.party);
            }
        }
        peers
    }

    /// Returns true unless `peer` has reported a membership that is at least as new as this role's.
    fn may_be_behind(&self, peer: Party, view: View<'_>) -> bool {
        let own_version = view.membership().stage();
        self.membership_versions.get(&peer).is_none_or(|version| *version < own_version)
    }

    /// Returns a gossip message that describes this role, and neither asks nor answers anything.
    fn own_message(&self, view: View<'_>) -> GossipMessage {
        let reached = match epoch_of_actor(view.state) {
            Some((epoch, _)) if view.is_admitted => Some(epoch.number),
            _ => None,
        };
        GossipMessage {
            role: view.me.name(),
            disk: self.disk,
            machine: view.me.running().machine.clone(),
            speaks: view.me.speaks,
            stage: view.membership().stage(),
            reached,
            is_primary: view.is_primary(),
            ..GossipMessage::default()
        }
    }

    /// Sends the current membership to a client whose own copy is out of date.
    pub fn update_client(&self, client: Origin, view: View<'_>, out: &mut Outbox) {
        let epoch = Some(view.membership().epoch.clone());
        out.answer(client, Parcel::Gossip(GossipMessage { epoch, ..self.own_message(view) }));
    }

    /// Returns a hint for the operator while this role is not a member yet. The hint says what the role is waiting for:
    /// an answer from the cluster, or the command that adds the role.
    pub fn invitation(&self, view: View<'_>) -> String {
        if self.membership_versions.is_empty() {
            let advice = advice(
                Remedy::CompleteJoin,
                format_args!(
                    "see whether they are up at the addresses in the file. A cluster that has never run is started {}, on empty \
                     data directories",
                    either("with --new", "after `Member::create`")
                ),
            );
            return format!("an answer from any member: {advice}");
        }
        let name = view.me.name();
        let member = name.split('/').next().unwrap_or_default();
        let verb = if view.membership().members().contains(&member) { "replace" } else { "add" };
        let call = format_args!("`Member::ask_to_join`, or `Change::{verb}`");
        advice(Remedy::AwaitAddition, either(format_args!("`synod member {verb} {member}`"), call))
    }
}

// Receiving gossip.
impl Gossip {
    /// Handles a gossip message from a peer or from an operator's command, and answers if necessary. If the message
    /// contains a newer membership, the host must have switched to that membership before this call.
    ///
    /// `silent` returns the acceptors that have stopped answering this role. It is called only if the message asks for
    /// the preflight check that precedes a change of membership.
    pub fn hear(
        &mut self,
        origin: Origin,
        from: Party,
        message: &GossipMessage,
        silent: impl FnOnce() -> Vec<(AcceptorId, u64)>,
        view: View<'_>,
        out: &mut Outbox,
    ) {
        let membership = view.membership();
        let sender = membership.role(&message.role, message.disk);
        let findings = match &message.trial {
            Some(Trial::Probe(number)) => {
                if let Some(sender) = sender {
                    self.trials.on_probe(*number, sender.name());
                }
                // Do not record the sender as a peer that answers. This test message shows only that the sender can
                // reach this role, and not that this role can reach the sender.
                return;
            }
            Some(Trial::Ask { number, addresses }) => {
                self.run_preflight(*number, addresses, silent(), view, out)
            }
            Some(Trial::Found(_)) | None => None,
        };
        if from == Party::Client {
            self.submit_requested_change(message, view, out);
            if let Some(successor) = message.successor
                && view.is_primary()
            {
                out.submit(Input::Timer(Timer::HandoverTo(successor)));
            }
        }
        if let Some(sender) = sender {
            self.record_versions(sender.party, message);
            if message.speaks <= membership.version {
                self.upgradable_since = None;
            }
        }
        // If the two sides know different memberships, answer even unasked, so that the older side gets the newer one.
        // But do not answer unasked if the message already carries a membership, or the exchange might never end.
        let must_reconcile = message.stage != membership.stage() && message.epoch.is_none();
        if message.asks || must_reconcile {
            let answer = self.answer_to(from, message, findings, view);
            // Answer to the datagram's source address, because the sender may not be in this role's membership.
            out.answer(origin, Parcel::Gossip(answer));
        }
        self.upgrade_protocol(view, out);
    }

    /// Records which membership `peer` knows. If the peer takes part in Paxos, also records the newest protocol version
    /// that the peer supports.
    fn record_versions(&mut self, peer: Party, message: &GossipMessage) {
        let version = self.membership_versions.entry(peer).or_default();
        *version = message.stage.max(*version);
        let is_admitted = message.reached.is_some();
        if is_admitted {
            self.protocol_versions.insert(peer, message.speaks);
        }
    }

    /// Builds the answer to a gossip message. The answer includes this role's membership if the sender's is older.
    /// `findings` is the result of a preflight check for a change of membership, if the message has asked for one.
    fn answer_to(
        &self,
        from: Party,
        message: &GossipMessage,
        findings: Option<Trial>,
        view: View<'_>,
    ) -> GossipMessage {
        let membership = view.membership();
        let mut answer = self.own_message(view);
        answer.token = message.token;
        if message.stage < membership.stage() {
            answer.epoch = Some(membership.epoch.clone());
        }
        if from == Party::Client && !view.is_admitted {
            // This role cannot take part in Paxos yet. Tell the operator's command which peers it has heard from.
            answer.hears = membership
                .needed()
                .filter(|role| self.membership_versions.contains_key(&role.party))
                .map(MemberRole::name)
                .collect();
        }
        if findings.is_some() && view.leader().is_some() {
            answer.end = Some(view.end());
        }
        answer.trial = findings;
        answer
    }

    /// Proposes the change of membership that an operator's command requests in `message`, if any. Refuses a change
    /// that would alter the protocol version.
    fn submit_requested_change(
        &mut self,
        message: &GossipMessage,
        view: View<'_>,
        out: &mut Outbox,
    ) {
        let membership = view.membership();
        let Some(next) = membership.after(&message.close) else { return };
        let role = view.me.name();
        if next.version != membership.version {
            if self.refusal_warnings.allows(view.now) {
                tracing::warn!(
                    event = "epoch",
                    role,
                    "{role}: refuses a change of members that names version {} of the protocol, and not {}. Make the \
                     change with a newer program",
                    next.version,
                    membership.version
                );
            }
            return;
        }
        submit_close(&message.close, view, out);
    }

    /// Does this role's part of the preflight check `number`, which an operator's command runs before it changes the
    /// membership. Sends a test message to each of the new `addresses`, and returns this role's results.
    fn run_preflight(
        &mut self,
        number: u64,
        addresses: &[String],
        silent: Vec<(AcceptorId, u64)>,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Option<Trial> {
        let probe = GossipMessage { trial: Some(Trial::Probe(number)), ..self.own_message(view) };
        let observer = self.observer.as_mut()?;
        let register = || observer.on_trial(view.membership(), addresses);
        let targets = self.trials.on_ask(addresses, view.now, register);
        for to in targets.into_iter().filter_map(Party::id) {
            out.send(to, Parcel::Gossip(probe.clone()));
        }
        Some(Trial::Found(Findings {
            number,
            reached_by: self.trials.reached_by(number),
            silent: silent.into_iter().map(|(acceptor, _)| acceptor).collect(),
            state: view.leader().map(|leader| room_needed_by(leader.executor().machine())),
            room: observer.room(),
        }))
    }

    /// Proposes a newer protocol version for the cluster, if this role is the primary and all peers have reported that
    /// they support that version.
    fn upgrade_protocol(&mut self, view: View<'_>, out: &mut Outbox) {
        if !may_upgrade(view) {
            return;
        }
        let membership = view.membership();
        let mut version = view.me.speaks;
        for peer in membership.active().filter(|role| role.party != view.me.party()) {
            let supported = self.protocol_versions.get(&peer.party).copied().unwrap_or_default();
            version = version.min(supported);
        }
        if version <= membership.version {
            return;
        }
        if view.now < *self.upgradable_since.get_or_insert(view.now) + self.upgrade_delay {
            return;
        }
        let upgraded = Membership { version, ..membership.draft() };
        if let Some(close) = upgraded.close() {
            self.protocol_versions.clear();
            submit_close(&close, view, out);
        }
    }
}

/// Estimates how much memory and disk space a new member needs to hold a copy of this state machine.
fn room_needed_by(machine: &AnyStateMachine) -> Room {
    let is_on_disk = machine.has_applied().is_some();
    let in_memory = if is_on_disk { 0 } else { machine.size() };
    Room { memory: machine.footprint().max(in_memory), disk: 2 * machine.size() - in_memory }
}

/// Returns true if this role is the primary, supports a newer protocol version than the cluster uses, and no change of
/// membership is in progress.
fn may_upgrade(view: View<'_>) -> bool {
    view.me.speaks > view.membership().version && view.membership().is_released && view.is_primary()
}

/// Proposes `close`, the log entry that changes the membership. Does nothing unless this role is the primary, and has
/// learned all log entries that were chosen before its election.
fn submit_close(close: &[u8], view: View<'_>, out: &mut Outbox) {
    if view.leader().is_some_and(|leader| leader.is_current()) {
        out.submit(Input::Own(Command::close(close, view.end())));
    }
}
