//! Keeps a host's [`Membership`] up to date, and proposes Closes.
//!
//! A host learns of an epoch from its own actor, or from a [`Greeting`]. It greets each role until that role has the
//! same stage. It also greets one role in turn each second, so a removed member finds out although nobody knows its
//! address any more.
//!
//! Greetings name the newest version of the protocol that their sender speaks. Once all roles speak a newer version
//! than their epoch, the primary closes the epoch, and the next one has that version.

mod trials;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use stateright::actor::Id;

use self::trials::Trials;
use super::references::References;
use super::{Effects, Host, HostError, HostedActor};
use crate::env::folder::Folder;
use crate::membership::names::Names;
use crate::membership::party::Party;
use crate::membership::{Membership, Post, Stage, VERSION};
use crate::net::udp::Transport;
use crate::paxos::{Command, DiskId, Epoch, LeaderId, Message, Stance, State};
use crate::storage::epoch;
use crate::storage::journal::Journal;
use crate::wire::greeting::Greeting;
use crate::wire::trial::{Findings, Room, Trial};
use crate::wire::{Header, encode_one};

/// The time between two rounds of greetings. It begins with `SOON` after each change, and doubles up to `RARELY`.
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
    /// The newest version of the protocol that this role speaks.
    pub speaks: u8,
    pub observer: Option<Box<dyn Observer>>,
    folder: Box<dyn Folder>,
    disk: DiskId,
    /// The first epoch that has named this disk; `None` while it waits for one.
    since: Option<u32>,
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
    greets_at: Instant,
    interval: Duration,
    rounds: usize,
}

impl Gossip {
    /// `folder` is the folder of the role's journal.
    pub fn new(folder: Box<dyn Folder>, disk: DiskId, now: Instant) -> Self {
        let found = epoch::load(&*folder);
        Gossip {
            speaks: VERSION,
            observer: None,
            since: (disk == DiskId::FOUNDER).then_some(0),
            saved: found.as_ref().map_or((0, true), Membership::stage),
            folder,
            disk,
            found,
            stages: BTreeMap::new(),
            versions: BTreeMap::new(),
            seeds: Vec::new(),
            trials: Trials::default(),
            primary: None,
            greets_at: now,
            interval: SOON,
            rounds: 0,
        }
    }

    /// True if an epoch has named this disk, now or earlier.
    pub fn was_named(&self) -> bool {
        self.since.is_some() || self.saved.0 > 0
    }

    pub(super) fn deadline(&self) -> Instant {
        self.greets_at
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

impl<A: HostedActor, T: Transport, J: Journal> Host<A, T, J> {
    /// The last membership that this host has heard of.
    pub fn membership(&self) -> &Membership {
        self.me.membership()
    }

    /// The first epoch of this role; `None` while it waits to join.
    pub(super) fn since(&self) -> Option<u32> {
        self.gossip.as_ref().map_or(Some(0), |gossip| gossip.since)
    }

    pub(super) fn speaks(&self) -> u8 {
        self.gossip.as_ref().map_or(VERSION, |gossip| gossip.speaks)
    }

    pub(super) fn recall_members(&mut self) -> Result<(), HostError> {
        let found = self.gossip.as_mut().and_then(|gossip| gossip.found.take());
        self.adopt(found.unwrap_or_else(|| self.membership().clone()))?;
        self.follow_actor()
    }

    /// Adopts the actor's epoch, so that its messages find their addressees.
    pub(super) fn follow_actor(&mut self) -> Result<(), HostError> {
        let known = self.membership().stage();
        let later = reached(&self.state)
            .filter(|(epoch, is_released)| (epoch.number, *is_released) > known);
        match later.and_then(|(epoch, is_released)| Membership::of(epoch, is_released)) {
            Some(membership) => self.adopt(membership),
            None => Ok(()),
        }
    }

    fn adopt(&mut self, membership: Membership) -> Result<(), HostError> {
        let is_next = membership.epoch != self.membership().epoch;
        if is_next {
            self.announce_all();
            // A replay knows only the founders.
            self.recorder.stop_recording();
        }
        let Some(gossip) = &mut self.gossip else { return Ok(()) };
        let (name, number, now) = (self.me.name(), membership.epoch.number, self.environment.now());
        // A disk that was removed and named again may have another place, under which its old votes must not count.
        let own = membership.post(&name, gossip.disk);
        let own = own.filter(|post| gossip.since.is_none_or(|since| since == post.since));
        if own.is_none() && gossip.was_named() {
            // With the file, the next start is refused even if nobody answers.
            if membership.post(&name, gossip.disk).is_none() {
                let _ = epoch::save(&membership, &mut *gossip.folder);
            }
            return Err(HostError::unnamed(name, number));
        }
        if membership.version > gossip.speaks {
            return Err(HostError::outdated(membership.version, gossip.speaks));
        }
        let party = own.map_or(self.me.party(), |post| post.party);
        (gossip.since, gossip.greets_at, gossip.interval) = (own.map(|post| post.since), now, SOON);
        gossip.seeds =
            gossip.observer.iter_mut().flat_map(|it| it.on_members(&membership)).collect();
        gossip.trials.on_members();
        gossip.versions.clear();
        if let (Some(admission), Some(_)) = (&mut self.admission, own) {
            admission.follow(party, &membership, now);
        }
        self.me = self.me.clone().with_members(party, membership);
        self.id = party.id().unwrap_or_default();
        if is_next {
            gossip.stages.clear();
            let membership = self.me.membership();
            tracing::info!(
                event = "epoch",
                role = name,
                "{name}: epoch {number} begins at instance {}, with {} and version {} of the protocol",
                membership.epoch.begin,
                membership.members().join(", "),
                membership.version
            );
            self.references = References::new(&self.me);
            self.monitor.follow(membership);
            self.disk_latency.follow(membership);
        }
        Ok(())
    }

    fn greeting(&self) -> Greeting {
        Greeting {
            role: self.me.name(),
            disk: self.gossip.as_ref().map(|gossip| gossip.disk).unwrap_or_default(),
            machine: self.me.running().machine.clone(),
            speaks: self.speaks(),
            stage: self.membership().stage(),
            reached: reached(&self.state)
                .filter(|_| self.takes_part())
                .map(|(epoch, _)| epoch.number),
            is_primary: self.is_primary(),
            ..Greeting::default()
        }
    }

    /// Answers go to the source address, because the addressee may not know this role.
    fn greet(&self, to: Id, greeting: &Greeting) {
        match encode_one(self.me.header(Party::Client, 0), greeting) {
            Ok(bytes) => self.count_sent(to, self.transport.ask(to, &bytes)),
            Err(error) => self.cannot_send(to, &error),
        }
    }

    /// Tells the members to a client whose header names an earlier epoch. Returns true if it has done so.
    #[inline]
    pub(super) fn update_client(&self, from: SocketAddr, header: &Header) -> bool {
        let epoch = &self.membership().epoch;
        let is_behind = header.from == Party::Client
            && (1..=u64::from(epoch.number)).contains(&header.age)
            && self.me.is_of_cluster(header);
        if is_behind {
            self.greet(
                self.transport.id(from),
                &Greeting { epoch: Some(epoch.clone()), ..self.greeting() },
            );
        }
        is_behind
    }

    pub(super) fn on_greeting(
        &mut self,
        (address, from): (SocketAddr, Party),
        heard: &Greeting,
        effects: &mut Effects,
    ) -> Result<(), HostError> {
        // A probe is no answer to this role, so it must not count among the roles that this one hears.
        if let (Some(Trial::Probe(number)), Some(gossip)) = (&heard.trial, &mut self.gossip) {
            let sender = self.me.membership().post(&heard.role, heard.disk);
            sender.into_iter().for_each(|post| gossip.trials.on_probe(*number, post.name()));
            return Ok(());
        }
        let trial = heard.trial.as_ref().and_then(|trial| self.on_trial(trial));
        if from == Party::Client {
            let next = self.membership().after(&heard.close);
            if next.is_some_and(|next| next.version == self.membership().version) {
                self.propose_close(&heard.close, effects);
            }
        } else if let Some(membership) = heard.news(self.membership()) {
            self.adopt(membership)?;
        }
        let (membership, takes_part) = (self.me.membership(), self.takes_part());
        let Some(gossip) = &mut self.gossip else { return Ok(()) };
        let sender = membership.post(&heard.role, heard.disk).map(|post| post.party);
        if let Some(sender) = sender {
            let stage = gossip.stages.entry(sender).or_default();
            *stage = heard.stage.max(*stage);
            gossip.versions.extend(heard.reached.map(|_| (sender, heard.speaks)));
        }
        let is_heard = |post: &&Post| {
            from == Party::Client && !takes_part && gossip.stages.contains_key(&post.party)
        };
        let hears = membership.needed().filter(is_heard).map(Post::name).collect();
        // The role with the earlier stage gets the epoch in the next greeting or the one after, and that ends it.
        if heard.asks || heard.stage != membership.stage() && heard.epoch.is_none() {
            let epoch = (heard.stage < membership.stage()).then(|| membership.epoch.clone());
            let answer = Greeting { epoch, hears, trial, token: heard.token, ..self.greeting() };
            self.greet(self.transport.id(address), &answer);
        }
        self.upgrade(effects);
        Ok(())
    }

    /// Sends the probes that a tool asks for, and returns the answer to the tool.
    fn on_trial(&mut self, trial: &Trial) -> Option<Trial> {
        let Trial::Ask { number, addresses } = trial else { return None };
        let Gossip { trials, observer, .. } = self.gossip.as_mut()?;
        let observer = observer.as_mut()?;
        let place = || observer.on_trial(self.me.membership(), addresses);
        let probed = trials.on_ask(addresses, self.environment.now(), place);
        let machine = self.state.as_leader().map(|leader| leader.executor().machine());
        let state =
            machine.map(|it| Room { memory: it.footprint().max(it.size()), disk: it.size() });
        let (reached_by, room) = (trials.reached_by(*number), observer.room());
        let silent = self.monitor.silent(self.environment.now());
        let silent = silent.into_iter().map(|(acceptor, _)| acceptor).collect();
        let found = Findings { number: *number, reached_by, silent, state, room };
        let probe = Greeting { trial: Some(Trial::Probe(*number)), ..self.greeting() };
        if let Ok(bytes) = encode_one(self.me.header(Party::Client, 0), &probe) {
            for to in probed.into_iter().filter_map(Party::id) {
                self.count_sent(to, self.transport.send(to, &bytes));
            }
        }
        Some(Trial::Found(found))
    }

    fn propose_close(&mut self, close: &[u8], effects: &mut Effects) {
        if let Some(leader) = self.state.as_leader().filter(|leader| leader.is_current()) {
            let close = Command::close(close, leader.learner().first_unchosen());
            self.tell(self.id, Message::Request(close), effects);
        }
    }

    fn may_upgrade(&self) -> bool {
        self.speaks() > self.membership().version
            && self.membership().is_released
            && self.is_primary()
    }

    /// Proposes the newest version that all roles speak, if it is newer than the version of the epoch.
    fn upgrade(&mut self, effects: &mut Effects) {
        let (may_upgrade, membership) = (self.may_upgrade(), self.me.membership());
        let Some(gossip) = self.gossip.as_mut().filter(|_| may_upgrade) else { return };
        let others = membership.active().filter(|post| post.party != self.me.party());
        let versions =
            others.map(|post| gossip.versions.get(&post.party).copied().unwrap_or_default());
        let version = versions.fold(gossip.speaks, u8::min);
        if version > membership.version
            && let Some(close) = (Membership { version, ..membership.draft() }).close()
        {
            gossip.versions.clear();
            self.propose_close(&close, effects);
        }
    }

    /// Reports another primary, and sends the greetings that are due.
    pub(super) fn gossip(&mut self, now: Instant) {
        let (greets_all, me) = (self.may_upgrade(), self.me.party());
        let (Some(gossip), membership) = (&mut self.gossip, self.me.membership()) else { return };
        let primary = self.state.as_leader().and_then(|leader| match leader.stance() {
            Stance::Follower(primary) => *primary,
            Stance::Candidate(_) => None,
            Stance::Primary(_) => Some(LeaderId(me.place())),
        });
        if std::mem::replace(&mut gossip.primary, primary) != primary
            && let Some(observer) = &mut gossip.observer
        {
            observer.on_primary(primary.map(|primary| Names::of(membership).leader(primary)));
        }
        if now < gossip.greets_at {
            return;
        }
        if gossip.trials.expire(now)
            && let Some(observer) = &mut gossip.observer
        {
            observer.on_trial(membership, &[]);
        }
        let is_recent = gossip.interval < RARELY;
        // The first round comes when the next epoch is about to be elected, and must not wait for the disk.
        let saves =
            gossip.interval > SOON && gossip.since.is_some() && gossip.saved < membership.stage();
        (gossip.greets_at, gossip.interval) =
            (now + gossip.interval, RARELY.min(2 * gossip.interval));
        gossip.rounds += 1;
        gossip.versions.clear();
        let posts = membership
            .posts
            .iter()
            .filter(|it| is_recent || !it.is_leaving || !membership.is_released);
        let others: Vec<Party> =
            posts.map(|post| post.party).filter(|it| *it != me || gossip.since.is_none()).collect();
        let in_turn = others.get(gossip.rounds % others.len().max(1));
        let is_due = |other: &&Party| {
            greets_all
                || Some(*other) == in_turn
                || gossip.stages.get(other) < Some(&membership.stage())
        };
        let due: Vec<Id> =
            others.iter().filter(is_due).chain(&gossip.seeds).filter_map(|it| it.id()).collect();
        if saves {
            match epoch::save(&membership, &mut *gossip.folder) {
                Ok(()) => gossip.saved = membership.stage(),
                Err(error) if self.warnings.allows(now) => {
                    tracing::warn!("cannot save who the members are: {error}")
                }
                Err(_) => {}
            }
        }
        if gossip.since.is_none() && gossip.rounds % LOGGED == LOGGED / 2 {
            tracing::warn!(
                "{}: this disk is new, and votes for nothing. It waits for {}",
                self.me.name(),
                self.invitation()
            );
        }
        let greeting = Greeting { asks: true, ..self.greeting() };
        due.into_iter().for_each(|to| self.greet(to, &greeting));
    }

    /// What a role waits for that no epoch has named.
    pub(super) fn invitation(&self) -> String {
        if self.gossip.as_ref().is_some_and(|gossip| gossip.stages.is_empty()) {
            return "an answer from any member: see whether they are up at the addresses in the file. A cluster that has \
                    never run is started with --new, on empty data directories".to_owned();
        }
        let name = self.me.name();
        let member = name.split('/').next().unwrap_or_default();
        let verb = if self.membership().members().contains(&member) { "replace" } else { "add" };
        format!("`synod member {verb} {member}`")
    }
}
