//! Keeps a host's [`Membership`] up to date, and proposes Closes.
//!
//! A host learns of an epoch from its own actor, or from a [`GossipMessage`]. It greets each role until that role has
//! the same stage. It also greets one role in turn each second, so a removed member finds out although nobody knows its
//! address any more.
//!
//! Gossip messages name the newest version of the protocol that their sender speaks. Once all roles speak a newer
//! version than their epoch, the primary closes the epoch, and the next one has that version.

mod trials;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use self::trials::Trials;
use super::outbox::{Input, Outbox, Parcel};
use super::stop::Stop;
use super::view::View;
use crate::env::folder::Folder;
use crate::env::rate_limit::RateLimit;
use crate::membership::names::Names;
use crate::membership::party::Party;
use crate::membership::{MemberRole, Membership, Stage};
use crate::paxos::{
    AcceptorId, Command, DiskId, Epoch, Invariants, LeaderId, Stance, State, Timer, holds,
};
use crate::storage::epoch;
use crate::wire::gossip::GossipMessage;
use crate::wire::me::Me;
use crate::wire::trial::{Findings, Room, Trial};

/// The time between two rounds of gossip messages. It begins with `SOON` after each change, and doubles up to `RARELY`.
const SOON: Duration = Duration::from_millis(25);
const RARELY: Duration = Duration::from_secs(1);

/// The number of rounds between two log lines of a role that waits to be named.
const LOGGED: usize = 10;

/// Whoever runs a host, and must follow its cluster.
pub trait Observer: Debug + Send {
    /// Gives the addresses of these members to the host's transport. Returns the parties under which the transport
    /// reaches further addresses that may know a later epoch.
    fn on_members(&mut self, membership: &Membership) -> Vec<Party>;

    /// Gives these addresses to the transport, beside those of the members and instead of those of the last trial.
    /// Returns the parties under which the transport reaches them.
    fn on_trial(&mut self, membership: &Membership, addresses: &[String]) -> Vec<Party>;

    fn room(&self) -> Room {
        Room::UNKNOWN
    }

    /// The primary has changed, as far as this role knows.
    fn on_primary(&mut self, _member: Option<String>) {}
}

#[derive(Debug)]
pub struct Gossip {
    pub observer: Option<Box<dyn Observer>>,
    folder: Box<dyn Folder>,
    disk: DiskId,
    /// The membership in the role's folder, until the host has started.
    found: Option<Membership>,
    saved: Stage,
    /// The highest stage that each role has named since the last change.
    stages: BTreeMap<Party, Stage>,
    /// The newest version of each role that takes part, as told since the last round.
    versions: BTreeMap<Party, u8>,
    seeds: Vec<Party>,
    trials: Trials,
    primary: Option<LeaderId>,
    sends_at: Instant,
    interval: Duration,
    rounds: usize,
    warnings: RateLimit,
    refusals: RateLimit,
}

impl Gossip {
    /// `folder` is the folder of the role's journal.
    pub fn new(folder: Box<dyn Folder>, disk: DiskId, now: Instant) -> Self {
        let found = epoch::load(&*folder);
        Gossip {
            observer: None,
            warnings: RateLimit::default(),
            refusals: RateLimit::default(),
            saved: found.as_ref().map_or((0, true), Membership::stage),
            folder,
            disk,
            found,
            stages: BTreeMap::new(),
            versions: BTreeMap::new(),
            seeds: Vec::new(),
            trials: Trials::default(),
            primary: None,
            sends_at: now,
            interval: SOON,
            rounds: 0,
        }
    }

    /// True if an epoch has named this disk, now or earlier.
    pub fn was_named(&self, me: &Me) -> bool {
        me.since.is_some() || self.saved.0 > 0
    }

    pub(super) fn deadline(&self) -> Instant {
        self.sends_at
    }
}

/// The epoch in which an actor acts, and whether the actor knows it to be released.
fn reached(state: &State) -> Option<(&Epoch, bool)> {
    match state {
        State::Leader(leader) => Some((leader.epoch(), leader.is_released())),
        State::Acceptor(acceptor) => Some((acceptor.epoch(), false)),
        State::Client(_) => None,
    }
}

fn may_upgrade(view: View<'_>) -> bool {
    view.me.speaks > view.membership().version && view.membership().is_released && view.is_primary()
}

/// The learners that may become primary in a later membership.
fn promoted<'m>(before: &'m Membership, after: &Membership) -> Vec<&'m str> {
    let is_electable = |name: &&str| after.electable().any(|role| role.member == *name);
    before.learners().filter(is_electable).collect()
}

fn submit_close(close: &[u8], view: View<'_>, out: &mut Outbox) {
    if view.leader().is_some_and(|leader| leader.is_current()) {
        out.submit(Input::Own(Command::close(close, view.end())));
    }
}

/// The service.
impl Gossip {
    pub(super) fn invariants(&self, began: Instant, view: View<'_>) -> Invariants {
        let mut peers = self.stages.keys().chain(self.versions.keys());
        holds(peers.all(|peer| view.has_role(*peer)), "the gossip of a former member is kept")?;
        let is_next = began <= self.sends_at && self.interval <= RARELY;
        holds(is_next, "the next round of gossip is overdue, or too far off")?;
        let stage = view.membership().stage();
        holds(self.saved <= stage, "the members are older than the saved ones")?;
        self.trials.invariants()
    }

    /// The members with which the role starts.
    pub(super) fn recall(&mut self, view: View<'_>) -> Membership {
        self.found.take().unwrap_or_else(|| view.membership().clone())
    }

    /// The members of the actor's epoch, if they are news. Without them, its messages would not find their addressees.
    pub(super) fn news_of_actor(view: View<'_>) -> Option<Membership> {
        let (epoch, is_released) = reached(view.state)?;
        ((epoch.number, is_released) > view.membership().stage())
            .then(|| Membership::of(epoch, is_released))?
    }

    /// Returns the role's place among these members. Fails if the role must not go on with them.
    pub(super) fn adopt(&mut self, membership: Membership, view: View<'_>) -> Result<Me, Stop> {
        let (me, role, epoch) = (view.me, view.me.name(), membership.epoch.number);
        // A disk that was removed and named again may have another place, under which its old votes must not count.
        let named = membership.role(&role, self.disk);
        let own = named.filter(|listed| me.since.is_none_or(|since| since == listed.since));
        if own.is_none() && self.was_named(me) {
            // With the file, the next start is refused even if nobody answers.
            if named.is_none() {
                let _ = epoch::save(&membership, &mut *self.folder);
            }
            return Err(Stop::Unnamed { role, epoch });
        }
        if membership.version > me.speaks {
            return Err(Stop::OldProtocol { version: membership.version, speaks: me.speaks });
        }
        (self.sends_at, self.interval) = (view.now, SOON);
        self.seeds = self.observer.iter_mut().flat_map(|it| it.on_members(&membership)).collect();
        self.trials.on_members();
        self.versions.clear();
        if membership.epoch != view.membership().epoch {
            self.stages.clear();
            tracing::info!(
                event = "epoch",
                role,
                "{role}: epoch {epoch} begins at instance {}, with {} and version {} of the protocol",
                membership.epoch.begin,
                membership.members().join(", "),
                membership.version
            );
            // A primary of 0.1.2 lets a tool of that version promote learners, and neither says so.
            for name in promoted(view.membership(), &membership) {
                tracing::info!(
                    event = "epoch",
                    role,
                    "{role}: {name} is no longer a learner, and may become primary"
                );
            }
        }
        let (party, since) =
            (own.map_or(me.party(), |listed| listed.party), own.map(|listed| listed.since));
        let mut me = me.clone().with_members(party, membership);
        me.since = since;
        Ok(me)
    }

    fn own_message(&self, view: View<'_>) -> GossipMessage {
        GossipMessage {
            role: view.me.name(),
            disk: self.disk,
            machine: view.me.running().machine.clone(),
            speaks: view.me.speaks,
            stage: view.membership().stage(),
            reached: reached(view.state).filter(|_| view.takes_part).map(|(epoch, _)| epoch.number),
            is_primary: view.is_primary(),
            ..GossipMessage::default()
        }
    }

    /// Tells the members to a client that names an earlier epoch.
    pub(super) fn update_client(&self, client: SocketAddr, view: View<'_>, out: &mut Outbox) {
        let epoch = Some(view.membership().epoch.clone());
        out.answer(client, Parcel::Gossip(GossipMessage { epoch, ..self.own_message(view) }));
    }

    /// Handles a gossip message whose news the role has adopted. `silent` gives the acceptors that do not answer this
    /// leader.
    pub(super) fn hear(
        &mut self,
        address: SocketAddr,
        from: Party,
        heard: &GossipMessage,
        silent: impl FnOnce() -> Vec<(AcceptorId, u64)>,
        view: View<'_>,
        out: &mut Outbox,
    ) {
        let membership = view.membership();
        let sender = membership.role(&heard.role, heard.disk);
        let trial = match &heard.trial {
            // A probe is no answer to this role, so it must not count among the roles that this one hears.
            Some(Trial::Probe(number)) => {
                return sender.into_iter().for_each(|it| self.trials.on_probe(*number, it.name()));
            }
            Some(Trial::Ask { number, addresses }) => {
                self.try_out(*number, addresses, silent(), view, out)
            }
            _ => None,
        };
        if from == Party::Client {
            self.on_change(heard, view, out);
        }
        if let Some(successor) =
            heard.successor.filter(|_| from == Party::Client && view.is_primary())
        {
            out.submit(Input::Timer(Timer::HandoverTo(successor)));
        }
        if let Some(sender) = sender.map(|role| role.party) {
            let stage = self.stages.entry(sender).or_default();
            *stage = heard.stage.max(*stage);
            self.versions.extend(heard.reached.map(|_| (sender, heard.speaks)));
        }
        // The role with the earlier stage gets the epoch in the next gossip message or the one after, and that ends it.
        if heard.asks || heard.stage != membership.stage() && heard.epoch.is_none() {
            let is_heard = |role: &&MemberRole| {
                from == Party::Client && !view.takes_part && self.stages.contains_key(&role.party)
            };
            let hears = membership.needed().filter(is_heard).map(MemberRole::name).collect();
            let epoch = (heard.stage < membership.stage()).then(|| membership.epoch.clone());
            let end = (trial.is_some() && view.leader().is_some()).then(|| view.end());
            let answer = GossipMessage {
                epoch,
                hears,
                trial,
                end,
                token: heard.token,
                ..self.own_message(view)
            };
            // It goes to the source address, because this role may not know the sender.
            out.answer(address, Parcel::Gossip(answer));
        }
        self.upgrade(view, out);
    }

    /// Submits the Close that a tool has sent, if there is one, unless it changes more than the tool knows of.
    fn on_change(&mut self, heard: &GossipMessage, view: View<'_>, out: &mut Outbox) {
        let membership = view.membership();
        let Some(next) = membership.after(&heard.close) else { return };
        if next.version != membership.version {
            return;
        }
        // Trials came with learners, and since then each change has one. An older tool writes a Close without learners.
        let promoted = promoted(membership, &next);
        if heard.trial.is_some() || promoted.is_empty() {
            submit_close(&heard.close, view, out);
        } else if self.refusals.allows(view.now) {
            let role = view.me.name();
            tracing::warn!(
                event = "epoch",
                role,
                "{role}: refuses a change of members from synod 0.1.2, which knows no learners and would promote {}. \
                 Make the change with a newer program",
                promoted.join(", ")
            );
        }
    }

    /// Sends the probes that a tool asks for, and returns the answer to the tool.
    fn try_out(
        &mut self,
        number: u64,
        addresses: &[String],
        silent: Vec<(AcceptorId, u64)>,
        view: View<'_>,
        out: &mut Outbox,
    ) -> Option<Trial> {
        let probe = GossipMessage { trial: Some(Trial::Probe(number)), ..self.own_message(view) };
        let observer = self.observer.as_mut()?;
        let place = || observer.on_trial(view.membership(), addresses);
        for to in self.trials.on_ask(addresses, view.now, place).into_iter().filter_map(Party::id) {
            out.send(to, Parcel::Probe(probe.clone()));
        }
        let machine = view.leader().map(|leader| leader.executor().machine());
        Some(Trial::Found(Findings {
            number,
            reached_by: self.trials.reached_by(number),
            silent: silent.into_iter().map(|(acceptor, _)| acceptor).collect(),
            state: machine.map(|it| {
                let in_memory = if it.has_applied().is_some() { 0 } else { it.size() };
                Room { memory: it.footprint().max(in_memory), disk: 2 * it.size() - in_memory }
            }),
            room: observer.room(),
        }))
    }

    /// Submits the newest version that all roles speak, if it is newer than the version of the epoch.
    fn upgrade(&mut self, view: View<'_>, out: &mut Outbox) {
        let membership = view.membership();
        let others = membership.active().filter(|role| role.party != view.me.party());
        let versions =
            others.map(|role| self.versions.get(&role.party).copied().unwrap_or_default());
        let version = versions.fold(view.me.speaks, u8::min);
        if may_upgrade(view)
            && version > membership.version
            && let Some(close) = (Membership { version, ..membership.draft() }).close()
        {
            self.versions.clear();
            submit_close(&close, view, out);
        }
    }

    /// Reports another primary, and sends the gossip messages that are due.
    pub(super) fn poll(&mut self, view: View<'_>, out: &mut Outbox) {
        let (membership, now) = (view.membership(), view.now);
        let primary = view.leader().and_then(|leader| match leader.stance() {
            Stance::Follower(primary) => *primary,
            Stance::Candidate(_) => None,
            Stance::Primary(_) => Some(LeaderId(view.me.party().place())),
        });
        if std::mem::replace(&mut self.primary, primary) != primary
            && let Some(observer) = &mut self.observer
        {
            observer.on_primary(primary.map(|primary| Names::of(membership).leader(primary)));
        }
        if now < self.sends_at {
            return;
        }
        if self.trials.expire(now)
            && let Some(observer) = &mut self.observer
        {
            observer.on_trial(membership, &[]);
        }
        // The first round comes when the next epoch is about to be elected, and must not wait for the disk.
        if self.interval > SOON && view.me.since.is_some() && self.saved < membership.stage() {
            match epoch::save(membership, &mut *self.folder) {
                Ok(()) => self.saved = membership.stage(),
                Err(error) if self.warnings.allows(now) => {
                    tracing::warn!("cannot save who the members are: {error}")
                }
                Err(_) => {}
            }
        }
        self.rounds += 1;
        if view.me.since.is_none() && self.rounds % LOGGED == LOGGED / 2 && !view.is_spare() {
            let (name, invitation) = (view.me.name(), self.invitation(view));
            tracing::warn!(
                "{name}: this disk is new, and votes for nothing. It waits for {invitation}"
            );
        }
        self.greet(view, out);
        (self.sends_at, self.interval) = (now + self.interval, RARELY.min(2 * self.interval));
        self.versions.clear();
    }

    /// Greets the roles that may lack the last stage, and one more in turn.
    fn greet(&self, view: View<'_>, out: &mut Outbox) {
        let (membership, me, is_recent) = (view.membership(), view.me, self.interval < RARELY);
        let roles = membership
            .roles
            .iter()
            .filter(|it| is_recent || !it.is_leaving || !membership.is_released);
        let others: Vec<Party> = roles
            .map(|role| role.party)
            .filter(|it| *it != me.party() || me.since.is_none())
            .collect();
        let in_turn = others.get(self.rounds % others.len().max(1));
        let is_due = |other: &&Party| {
            may_upgrade(view)
                || Some(*other) == in_turn
                || self.stages.get(other) < Some(&membership.stage())
        };
        for to in others.iter().filter(is_due).chain(&self.seeds).filter_map(|it| it.id()) {
            out.send(to, Parcel::Gossip(GossipMessage { asks: true, ..self.own_message(view) }));
        }
    }

    /// What a role waits for that no epoch has named.
    pub(super) fn invitation(&self, view: View<'_>) -> String {
        if self.stages.is_empty() {
            return "an answer from any member: see whether they are up at the addresses in the file. A cluster that has \
                    never run is started with --new, on empty data directories".to_owned();
        }
        let name = view.me.name();
        let member = name.split('/').next().unwrap_or_default();
        let verb = if view.membership().members().contains(&member) { "replace" } else { "add" };
        format!("`synod member {verb} {member}`")
    }
}
