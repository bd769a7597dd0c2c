//! The event loop of a simulated run, which executes all events in the order of virtual time, in one thread. This
//! module also judges the end of a run.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;
use std::time::Duration;

use fastrand::Rng;
use rustc_hash::FxHasher;

use super::backups::BackupClient;
use super::changes::Administrator;
use super::client::Client;
use super::judge::{Cases, Judges};
use super::member::{
    Member, Past, Refusal, Role, Running, Standing, Start, StartOptions, fragile_machine,
};
use super::network::{Links, Net, Place, Sent, address};
use super::operator::OngoingMistake;
use super::scenario::{self, Fault, Scenario, Time};
use super::trace::Tracer;
use super::watched::{ActiveRules, Learned, Step};
use super::{Failure, Options};
use crate::cluster::config::ClusterConfig;
use crate::cluster::member::MemberError;
use crate::lab::chaos::verdict::{Exchange, History, Told, judge};
use crate::lab::chaos::workload::StoreWorkload;
use crate::paxos::leader::{self, Stance};
use crate::paxos::{Ballot, Decree, Instance, State};
use crate::runtime::host::HostError;
use crate::runtime::identity::{ClusterId, Party};
use crate::runtime::pump::{BATCH, Datagram, Turn};
use crate::runtime::wire::VERSION;

#[derive(Debug)]
pub(super) enum Event {
    Arrive(Place, Datagram),
    /// A party takes its planned turn. If the party's turn has been moved to another time, this event does nothing.
    Wake(Place),
    /// The fault with this number begins.
    Begin(usize),
    /// An operator makes the mistake that belongs to the fault with this number.
    Mistaken(usize),
    /// The fault with this number ends.
    End(usize),
    /// A supervisor starts the member with this number, unless a fault keeps the member down.
    Start(usize),
    Calm,
}

/// The maximum number of datagrams in flight. With more datagrams in flight, each message would cause further messages,
/// and the run would never end.
const MOST_UNDER_WAY: usize = 50_000;

/// The duration of a turn, not including its datagrams and file syncs. Each datagram in a turn adds [`DATAGRAM`] to the
/// duration of the turn, and file syncs add their own duration.
const TURN: Duration = Duration::from_micros(4);
const DATAGRAM: Duration = Duration::from_micros(2);

#[derive(Debug)]
pub(super) struct World<'s> {
    pub(super) scenario: &'s Scenario,
    pub(super) config: ClusterConfig,
    pub(super) now: Time,
    pub(super) random: Rng,
    pub(super) members: Vec<Member>,
    pub(super) clients: Vec<Client>,
    /// The client that makes backups, whose place follows the places of all other clients.
    backups: Option<BackupClient>,
    /// The administrator has that place instead, in runs whose members change.
    administrator: Option<Administrator>,
    pub(super) links: Links,
    /// The rounds in which leaders have campaigned since the faults ended.
    late_rounds: BTreeSet<u32>,
    /// The time at which the effects of the last fault have ended.
    pub(super) calm: Time,
    pub(super) trial: Option<OngoingMistake>,
    events: BTreeMap<(Time, u64), Event>,
    planned: u64,
    /// For each role, indexed by its place in the run: the number of its member, and the index of the role within that
    /// member.
    roles: Vec<(usize, usize)>,
    pub(super) net: Net,
    pub(super) past: Past,
    pub(super) judge: Judges,
    /// All decrees that leaders have learned, each with a flag that is true if a leader has applied the decree.
    learned_log: BTreeMap<Instance, (Decree, bool)>,
    /// The digest of all arrived datagrams with their arrival times.
    digest: u64,
    pub(super) rules: ActiveRules,
    pub(super) tracer: Tracer,
    pub(super) turns: u64,
    pub(super) datagrams: u64,
    /// The maximum number of events that were planned at the same time. Nearly all planned events are datagrams in
    /// flight.
    pub(super) under_way: usize,
    pub(super) primaries: Vec<(Time, Ballot)>,
}

fn placed(members: &[Member], places: usize) -> Vec<(usize, usize)> {
    let mut roles = vec![(0, 0); places];
    for (number, member) in members.iter().enumerate() {
        for (index, role) in member.roles.iter().enumerate() {
            if let Some(at) = roles.get_mut(role.place) {
                *at = (number, index);
            }
        }
    }
    roles
}

fn machines(
    scenario: &Scenario,
    all: &ClusterConfig,
    net: &Net,
) -> Result<Vec<Member>, MemberError> {
    let new =
        all.members.iter().zip(&scenario.machines).map(|(member, machine)| {
            Member::new((&member.name, *machine, scenario.seed), all, net)
        });
    let mut members = new.collect::<Result<Vec<_>, _>>()?;
    members
        .iter_mut()
        .skip(scenario.file.members.len())
        .for_each(|spare| spare.standing = Standing::Spare);
    Ok(members)
}

impl<'s> World<'s> {
    pub(super) fn new(
        scenario: &'s Scenario,
        options: &Options,
        cases: &mut Vec<Cases>,
    ) -> Result<Self, Failure> {
        let config = scenario.config().map_err(Failure::new)?;
        let roster = config.roster().map_err(Failure::new)?;
        let all: ClusterConfig =
            scenario.all_machines().to_string().parse().map_err(Failure::new)?;
        let net = Net::new(&all, options.fault);
        let members = machines(scenario, &all, &net).map_err(Failure::new)?;
        let roles = placed(&members, net.places.len());
        let client = |number: usize, config: &ClusterConfig| {
            let who = (number as u64, scenario.seed.wrapping_add(1_000 + number as u64));
            Client::new(who, config, scenario.load, (&net, options.rules)).map_err(Failure::new)
        };
        let numbers = 0..scenario.load.clients;
        let mut clients: Vec<_> =
            numbers.map(|number| client(number, &config)).collect::<Result<_, _>>()?;
        if scenario.has_stranger {
            let other = ClusterConfig { id: ClusterId(config.id.0 ^ 1), ..config.clone() };
            clients.push(client(clients.len(), &other)?);
        }
        let backups = scenario.backups.map(|full| {
            let full = members.get(full).into_iter().flat_map(Member::disks);
            full.for_each(|(_, disk)| disk.refuse_snapshots(true));
            BackupClient::new(scenario.seed, &config, &net)
        });
        let past = Past::new(scenario.past, &scenario.gaps);
        let administrator = (!scenario.spares.is_empty())
            .then(|| Administrator::new(scenario.seed, &config, all.members, &net));
        let mut world = World {
            scenario,
            now: Time::ZERO,
            random: Rng::with_seed(scenario.seed ^ 0x5eed),
            members,
            clients,
            backups,
            administrator,
            links: Links::new(scenario.network, scenario.seed ^ 0x7a11),
            late_rounds: BTreeSet::new(),
            calm: scenario.calm,
            trial: None,
            events: BTreeMap::new(),
            planned: 0,
            roles,
            net,
            judge: Judges::new(roster, &past, std::mem::take(cases)),
            past,
            learned_log: BTreeMap::new(),
            digest: 0,
            rules: options.rules,
            tracer: Tracer::new(options.level, &config).map_err(Failure::new)?,
            turns: 0,
            datagrams: 0,
            under_way: 0,
            primaries: Vec::new(),
            config,
        };
        world.plan_all();
        Ok(world)
    }

    fn plan_all(&mut self) {
        (0..self.members.len()).for_each(|member| self.plan(Time::ZERO, Event::Start(member)));
        (0..=self.clients.len()).for_each(|client| self.wake_client(client, Time::ZERO));
        for (number, planned) in self.scenario.faults.iter().enumerate() {
            self.plan(planned.at, Event::Begin(number));
            self.plan(planned.at + planned.lasts, Event::End(number));
        }
        self.plan(self.scenario.calm, Event::Calm);
    }

    pub(super) fn plan(&mut self, at: Time, event: Event) {
        self.planned += 1;
        self.events.insert((at, self.planned), event);
    }

    pub(super) fn trace(&mut self, words: impl FnOnce() -> String) {
        self.tracer.event(self.now, words);
    }

    pub(super) fn digest(&self) -> u64 {
        self.digest
    }

    fn note(&mut self, when: u64, what: u64) {
        let mut hasher = FxHasher::default();
        [self.digest, when, what].into_iter().for_each(|word| hasher.write_u64(word));
        self.digest = hasher.finish();
    }

    pub(super) fn go_on(&mut self, until: Time) -> Result<(), Failure> {
        while let Some(next) = self.events.first_entry()
            && next.key().0 <= until
        {
            let ((at, _), event) = next.remove_entry();
            self.now = at;
            self.under_way = self.under_way.max(self.events.len());
            if self.under_way > MOST_UNDER_WAY {
                let words = format!("{MOST_UNDER_WAY} datagrams are under way: they are ever more");
                return Err(Failure::new(words).at(at));
            }
            self.happen(event).map_err(|failure| failure.at(at))?;
            let roles = self.members.iter().flat_map(|member| &member.roles);
            let ended = roles.filter(|role| role.running.is_none()).map(|role| role.party);
            self.tracer.ends(at, ended);
        }
        self.now = until;
        Ok(())
    }

    fn happen(&mut self, event: Event) -> Result<(), Failure> {
        match event {
            Event::Arrive(place, datagram) => self.arrive(place, datagram),
            Event::Wake(place) if place >= self.roles.len() => {
                self.client_turn(place - self.roles.len())?;
            }
            Event::Wake(place) => self.turn(place)?,
            Event::Begin(number) => self.begin(number)?,
            Event::Mistaken(number) => self.mistaken(number)?,
            Event::End(number) => self.end(number)?,
            Event::Start(member) => self.start(member)?,
            Event::Calm if self.now < self.calm => self.plan(self.calm, Event::Calm),
            Event::Calm => {
                self.late_rounds.clear();
                self.links.calm();
                let patience = self.patience();
                self.clients.iter_mut().for_each(|client| client.conclude(self.now, patience));
                self.backups.iter_mut().for_each(BackupClient::conclude);
                let disks = self.members.iter().flat_map(Member::disks);
                disks.for_each(|(_, disk)| disk.refuse_snapshots(false));
                (0..self.clients.len()).for_each(|client| self.wake_client(client, self.now));
            }
        }
        Ok(())
    }

    fn arrive(&mut self, place: Place, datagram: Datagram) {
        let checksum = datagram.bytes.first_chunk().map_or(0, |first| u32::from_le_bytes(*first));
        self.note(self.now.as_nanos() as u64, (place as u64) << 32 | u64::from(checksum));
        self.datagrams += 1;
        if let Some(number) = place.checked_sub(self.roles.len()) {
            let backups = self
                .backups
                .as_ref()
                .map(|client| &client.end)
                .or(self.administrator.as_ref().map(|it| &it.end));
            let end = self.clients.get(number).map(|client| &client.end).or(backups);
            if let Some(end) = end {
                end.bring(datagram);
            }
            return self.wake_client(number, self.now);
        }
        let now = self.now;
        let Some((is_paused, running)) = self.running(place) else { return };
        // The queue drops the datagram if it is full.
        running.inbox.push(datagram);
        let at = running.free_at.max(now);
        if !is_paused {
            self.wake(place, at);
        }
    }

    /// Returns the role that is running at a place, with a flag that is true if the role's member is paused.
    fn running(&mut self, place: Place) -> Option<(bool, &mut Running)> {
        let (member, role) = *self.roles.get(place)?;
        let member = self.members.get_mut(member)?;
        Some((member.is_paused, member.roles.get_mut(role)?.running.as_mut()?))
    }

    /// Plans a turn of a role, unless an earlier turn of the same role is already planned.
    pub(super) fn wake(&mut self, place: Place, at: Time) {
        let Some((_, running)) = self.running(place) else { return };
        if running.wakes_at.is_none_or(|planned| at < planned) {
            running.wakes_at = Some(at);
            self.plan(at, Event::Wake(place));
        }
    }

    fn turn(&mut self, place: Place) -> Result<(), Failure> {
        let now = self.now;
        let Some((member_number, role_number)) = self.roles.get(place).copied() else {
            return Ok(());
        };
        let Some(member) = self.members.get_mut(member_number) else { return Ok(()) };
        let local = member.local(now);
        let is_paused = member.is_paused;
        let Some(role) = member.roles.get_mut(role_number) else { return Ok(()) };
        role.set_clock(local);
        let clock = role.clock().clone();
        let Some(running) = role.running.as_mut().filter(|it| it.wakes_at == Some(now)) else {
            return Ok(());
        };
        running.wakes_at = None;
        if is_paused {
            return Ok(());
        }
        if running.inbox.len() > self.scenario.queue {
            let count = running.inbox.len();
            return Err(Failure::new(format!("{count} datagrams wait, which is beyond the bound")));
        }
        let mut batch = Vec::new();
        running.inbox.fill(&mut batch);
        let count = batch.len();
        let before = round(running.host.state());
        let turned = running.host.turn(&mut batch);
        self.late_rounds.extend(round(running.host.state()).filter(|it| Some(*it) != before));
        let took = clock.elapsed() - local + TURN + DATAGRAM * count as u32;
        running.free_at = now + took;
        let has_more = running.inbox.len() > 0;
        let deadline = running.host.deadline().map(|at| clock.until(at));
        let (sent, record) = (running.end.take_sent(), running.record.clone());
        running.end.has_never_waited()?;
        let leads = leads_under(running.host.state());
        let by = running.host.party().id().unwrap_or_default();
        if !std::mem::replace(&mut running.leads, leads.is_some()) {
            self.primaries.extend(leads.map(|ballot| (now, ballot)));
        }
        let next = deadline.map(|at| member.global(at)).filter(|_| !has_more);
        let next = next.map_or(now + took, |at| at.max(now + took));
        self.turns += 1;
        let steps = record.take_steps();
        let steps = if turned.is_ok() { steps } else { Step::cut_off(steps, &sent) };
        self.carry((place, member_number, local), sent);
        for step in steps.into_iter().map(|step| Step { by, ..step }) {
            let member = self.members.get(member_number);
            let name = || member.map(|member| member.name.clone()).unwrap_or_default();
            self.tracer.step(now, name, &step);
            self.record_learned(&step.learned)?;
            self.judge.see(step)?;
        }
        if turned.is_ok() {
            record.invariants().map_err(Failure::new)?;
            if has_more || deadline.is_some() {
                self.wake(place, next);
            }
        }
        turned.or_else(|error| self.has_ended(member_number, Refusal::End(error)))
    }

    /// Records the decrees that a leader has learned. All leaders must apply the same commands.
    fn record_learned(&mut self, learned: &[Learned]) -> Result<(), Failure> {
        for (at, decree, applied) in learned {
            let new = || (decree.clone(), *applied);
            let known = self.learned_log.entry(*at).or_insert_with(new);
            if known.1 != *applied {
                let words =
                    format!("{decree} at {at} is applied by one leader, and not by another");
                return Err(Failure::new(words));
            }
        }
        Ok(())
    }

    fn trace_member(&mut self, member: usize, words: &str) {
        let name = self.members.get(member).map(|member| member.name.clone()).unwrap_or_default();
        self.trace(|| format!("{name} {words}"));
    }

    /// Sends the datagrams of a party through the simulated network. The argument `local` is the time that the party's
    /// clock showed when the party's turn began.
    pub(super) fn carry(
        &mut self,
        (from, member, local): (Place, usize, Duration),
        sent: Vec<Sent>,
    ) {
        for Sent { at, to, bytes } in sent {
            let addressee =
                self.roles.get(to).map_or(self.members.len() + to, |(member, _)| *member);
            let sent_at = self.now + at.saturating_sub(local);
            for after in self.links.carry((member, addressee), bytes.len()) {
                let mut bytes = bytes.clone();
                self.links.spoil(&mut bytes);
                let datagram = Datagram::new(address(from).into(), bytes);
                self.plan(sent_at + after, Event::Arrive(to, datagram));
            }
        }
    }

    fn wake_client(&mut self, number: usize, at: Time) {
        let backups = self
            .backups
            .as_mut()
            .map(|client| &mut client.wakes_at)
            .or(self.administrator.as_mut().map(|it| &mut it.wakes_at));
        let client = self.clients.get_mut(number).map(|client| &mut client.wakes_at);
        let Some(wakes_at) = client.or(backups) else { return };
        if wakes_at.is_none_or(|planned| at < planned) {
            *wakes_at = Some(at);
            self.plan(at, Event::Wake(self.roles.len() + number));
        }
    }

    fn client_turn(&mut self, number: usize) -> Result<(), Failure> {
        let now = self.now;
        if number >= self.clients.len() {
            self.administrator_turn(number)?;
            return self.backup_turn(number);
        }
        let client = self.clients.get_mut(number).filter(|client| client.wakes_at == Some(now));
        let Some(client) = client else { return Ok(()) };
        client.wakes_at = None;
        let next = client.turn(now).map_err(Failure::new)?;
        client.invariants().map_err(Failure::new)?;
        let (sent, place) = (client.end.take_sent(), self.roles.len() + number);
        self.carry((place, self.members.len() + place, now), sent);
        next.into_iter().for_each(|at| self.wake_client(number, at));
        Ok(())
    }

    fn administrator_turn(&mut self, number: usize) -> Result<(), Failure> {
        let now = self.now;
        let Some(mut admin) = self.administrator.take_if(|it| it.wakes_at == Some(now)) else {
            return Ok(());
        };
        admin.wakes_at = None;
        let (next, place) = (self.administer(&mut admin)?, self.roles.len() + number);
        self.carry((place, self.members.len() + place, now), admin.end.take_sent());
        self.administrator = Some(admin);
        next.into_iter().for_each(|at| self.wake_client(number, at));
        Ok(())
    }

    fn backup_turn(&mut self, number: usize) -> Result<(), Failure> {
        let now = self.now;
        let client = self.backups.as_mut().filter(|client| client.wakes_at == Some(now));
        let Some(client) = client else { return Ok(()) };
        client.wakes_at = None;
        let known = self.learned_log.last_key_value().map_or(Instance(0), |(at, _)| at.next());
        let next = client.turn(now, known).map_err(Failure::new)?;
        let (sent, place) = (client.end.take_sent(), self.roles.len() + number);
        self.carry((place, self.members.len() + place, now), sent);
        self.wake_client(number, next);
        Ok(())
    }
}

/// The ballot of this leader, if it is the primary; `None` for all other actors.
fn round(state: &State) -> Option<u32> {
    state.as_leader().map(leader::State::round)
}

fn leads_under(state: &State) -> Option<Ballot> {
    let (stance, ballot) = state.as_leader()?.stance_name();
    ballot.filter(|_| stance == "primary")
}

/// The time after which a supervisor restarts a member that ended by itself.
const AGAIN: Duration = Duration::from_secs(1);

impl World<'_> {
    pub(super) fn start(&mut self, number: usize) -> Result<(), Failure> {
        let is_new = match self.members.get(number) {
            Some(Member { standing: Standing::Spare | Standing::Lost, .. }) => return Ok(()),
            Some(member) if member.kept_down == 0 && !member.is_up => !member.is_made,
            _ => return Ok(()),
        };
        let config = self.config.clone();
        let started =
            self.start_with(number, &config, StartOptions { is_new, ..StartOptions::default() });
        started.or_else(|refusal| self.has_ended(number, refusal))
    }

    /// Starts a second process of a running member. The second process must refuse to start.
    pub(super) fn start_again(&mut self, number: usize) -> Result<(), Failure> {
        let start = self.conditions(&self.config, StartOptions::default());
        let Some(member) = self.members.get(number).filter(|member| member.is_up) else {
            return Ok(());
        };
        match member.start_again(&start) {
            Err(Refusal::Start(MemberError::InUse { .. })) => Ok(()),
            Err(refusal) => {
                Err(Failure::new(format!("a second process is refused by '{refusal}'")))
            }
            Ok(()) => Err(Failure::new(format!("two processes of {} run", member.name))),
        }
    }

    fn conditions<'a>(&'a self, config: &'a ClusterConfig, options: StartOptions) -> Start<'a> {
        Start {
            config,
            queue: self.scenario.queue,
            segment: self.scenario.segment,
            rules: self.rules,
            level: self.tracer.level(),
            net: &self.net,
            past: &self.past,
            options,
        }
    }

    pub(super) fn start_with(
        &mut self,
        number: usize,
        config: &ClusterConfig,
        options: StartOptions,
    ) -> Result<(), Refusal> {
        let mut members = std::mem::take(&mut self.members);
        let started = members
            .get_mut(number)
            .map_or(Ok(()), |member| member.start(&self.conditions(config, options), self.now));
        self.members = members;
        let Some(member) = self.members.get(number) else { return Ok(()) };
        let all: Vec<Place> = member.roles.iter().map(|role| role.place).collect();
        self.trace_member(number, if started.is_ok() { "is started" } else { "cannot start" });
        all.into_iter().for_each(|place| self.wake(place, self.now));
        started
    }

    /// Handles a member that ended by itself, or that failed to start.
    pub(super) fn has_ended(&mut self, number: usize, refusal: Refusal) -> Result<(), Failure> {
        let now = self.now;
        self.trace_member(number, &format!("ends: {refusal}"));
        let Some(member) = self.members.get_mut(number) else { return Ok(()) };
        let was_killed = member.disks().any(|(_, disk)| disk.has_ended());
        member.end();
        if let Some(trial) = self.trial.as_mut().filter(|trial| trial.member == number) {
            trial.refused = Some(refusal.to_string());
            return Ok(());
        }
        if member.standing != Standing::Listed
            && matches!(refusal, Refusal::End(HostError::Lost { .. }))
        {
            return Ok(());
        }
        let is_outdated =
            member.speaks == VERSION && refusal.to_string().contains("start the newer program");
        member.speaks += u8::from(is_outdated);
        if !was_killed && !is_outdated && !refusal.is_of_disk() {
            let name = &member.name;
            return Err(Failure::new(format!("{name} has ended, and should not have: {refusal}")));
        }
        self.plan(now + AGAIN, Event::Start(number));
        Ok(())
    }
}

/// If leaders remember each client for at least this number of instances, no leader forgets a client that is waiting
/// for an answer.
const ROOMY: u64 = 1000;

/// The maximum number of campaigns after the last fault. Several leaders may campaign at the same time, and this may
/// even happen a few times in a row.
const MOST_CAMPAIGNS: u32 = 8;

/// The interval between two checks of the cluster's recovery.
const EVERY: Duration = Duration::from_millis(50);

impl World<'_> {
    /// Runs until the cluster has recovered, and judges the answers to all clients.
    pub(super) fn end_well(&mut self) -> Result<(), Failure> {
        self.go_on(self.calm)?;
        let patience = self.patience();
        let limit = self.now + patience;
        loop {
            self.go_on(self.now + EVERY)?;
            if !self.all_take_part() || self.change().is_some() {
                // If a quorum needs the slowest member, no leader stays primary until that member takes part.
                self.late_rounds.clear();
            }
            let Some(missing) = self.missing() else { break };
            if self.now > limit {
                let waited = patience.as_secs();
                let what = format!("{waited} s after the last fault, {missing}");
                return Err(Failure::new(what).at(self.now));
            }
        }
        if self.late_rounds() > MOST_CAMPAIGNS {
            let what = format!("{} campaigns since the last fault", self.late_rounds());
            return Err(Failure::new(what).at(self.now));
        }
        self.verdict().map_err(|failure| failure.at(self.now))
    }

    pub(super) fn patience(&self) -> Duration {
        let election = self.config.timing.election.as_ref().map_or(Duration::ZERO, |it| it.end);
        let slowest = self.scenario.machines.iter().map(|it| it.sync).max().unwrap_or_default();
        // A new primary proposes the past again, and then the open requests, one window at a time.
        let asked = self.clients.iter().flat_map(|client| &client.exchanges);
        let open = asked.clone().filter(|it| it.told == Told::Unknown).count() as u64;
        let scenario::Network { delay, jitter, .. } = self.scenario.network;
        let windows = (self.scenario.past + open) / self.config.limits.window.max(1);
        let again = 3 * (2 * delay + jitter + slowest).mul_f64(windows as f64);
        // Each acceptor votes for all these proposals, and saves one batch with each sync.
        let again = again + 2 * slowest * (self.scenario.past / BATCH as u64) as u32;
        // A member that lacks the whole log fetches a part of it after each heartbeat.
        let again = again + Duration::from_micros(50) * self.scenario.past as u32;
        // Votes are sent in pages. A short queue drops some pages, so the time limit allows for a megabyte per second.
        let told = Duration::from_micros(asked.map(|it| it.command.len() as u64).sum());
        // Until its next sync, a member still treats its disk as slow.
        let slow = self.scenario.faults.iter().map(|planned| match planned.fault {
            Fault::Slow(_, time) => time,
            _ => Duration::ZERO,
        });
        let remembered = 10 * slow.max().unwrap_or_default();
        Duration::from_secs(10) + 10 * election + 40 * slowest + again + told + remembered
    }

    /// Splits the clients into the clients of this cluster, and the client of another cluster, if there is such a
    /// client.
    fn own_clients(&self) -> (&[Client], &[Client]) {
        self.clients.split_at(self.scenario.load.clients.min(self.clients.len()))
    }

    fn listed(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.standing == Standing::Listed)
    }

    pub(super) fn listed_roles(&self) -> impl Iterator<Item = &Role> {
        self.listed().flat_map(|member| &member.roles)
    }

    /// Says what the last change of members or of versions still waits for.
    fn change(&self) -> Option<String> {
        if let Some(words) = self.administrator.as_ref()?.waits_for() {
            return Some(format!("a change waits: {words}"));
        }
        let version = self.listed().map(|member| member.speaks).min()?;
        let mut known =
            self.listed_roles().filter_map(|role| Some(role.running.as_ref()?.host.membership()));
        let last = (self.judge.closed() as u32, true);
        known.find(|it| (it.stage(), it.version) != (last, version)).map(|it| {
            format!(
                "a member is at {:?} with version {}, and not at {last:?} with {version}",
                it.stage(),
                it.version
            )
        })
    }

    pub(super) fn all_take_part(&self) -> bool {
        self.listed_roles().all(|role| role.running.as_ref().is_some_and(|it| it.host.takes_part()))
    }

    /// Returns the number of campaigns since the time at which the faults had ended and all members took part again.
    pub(super) fn late_rounds(&self) -> u32 {
        self.late_rounds.len() as u32
    }

    fn leaders(&self) -> impl Iterator<Item = Option<&leader::State>> {
        let roles = self.listed_roles();
        let leads = |role: &&Role| matches!(role.party, Party::Leader(_));
        roles.filter(leads).map(|role| role.state().and_then(State::as_leader))
    }

    /// Describes the first unmet condition for the cluster's recovery.
    fn missing(&self) -> Option<String> {
        if let Some(member) = self.listed().find(|member| !member.is_up) {
            return Some(format!("{} is down", member.name));
        }
        let primaries =
            self.leaders().flatten().filter(|it| matches!(it.stance(), Stance::Primary(_)));
        match primaries.count() {
            1 => {}
            count => return Some(format!("{count} leaders are primary")),
        }
        if let Some(words) = self.change() {
            return Some(words);
        }
        if let Some(client) = self.own_clients().0.iter().position(|client| !client.is_done()) {
            return Some(format!("client {client} has requests without an outcome"));
        }
        if self.backups.as_ref().is_some_and(|client| !client.is_done()) {
            return Some("no backup was saved".to_owned());
        }
        let known = |leader: &leader::State| leader.learner().first_unchosen();
        let ends: Vec<Instance> = self.leaders().flatten().map(known).collect();
        let end = ends.iter().max().copied().unwrap_or_default();
        if ends.iter().any(|known| *known != end) {
            return Some(format!("leaders know the histories up to {ends:?}"));
        }
        let votes = |role: &Role| match role.state() {
            Some(State::Acceptor(acceptor)) => {
                Some(acceptor.trimmed().0 + acceptor.votes_cast() as u64)
            }
            _ => None,
        };
        let roles = self.listed_roles();
        let votes: Vec<u64> = roles.filter_map(votes).collect();
        let is_short = votes.iter().any(|votes| *votes < end.0);
        is_short
            .then(|| format!("acceptors have votes at {votes:?} of {end} instances"))
            .or_else(|| self.lost_vote())
    }

    /// Finds a vote that would give a rescue from this one disk another log than the leaders have.
    fn lost_vote(&self) -> Option<String> {
        let logs = self.leaders().flatten().map(leader::State::learner);
        let log = logs.max_by_key(|log| log.trimmed())?;
        self.listed_roles().find_map(|role| {
            let State::Acceptor(acceptor) = role.state()? else { return None };
            let mut votes = acceptor.votes_from(log.trimmed());
            let lost = votes.find(|vote| log.get(vote.instance) != Some(vote.decree.view()))?;
            Some(format!("{} keeps a vote at {} that has lost", role.party, lost.instance))
        })
    }

    /// Returns the log of a leader: all chosen decrees, each with a flag that is true if the leader applied the decree.
    /// If the leader has deleted log entries, the missing entries come from `learned_log`.
    fn history(&self, leader: &leader::State) -> History {
        let (applied, known) = (leader.executor().applied(), leader.learner());
        let trimmed = self.learned_log.range(..known.trimmed()).map(|(_, learned)| learned.clone());
        let decrees = known.chosen();
        let held = decrees
            .map(|(at, decree)| (Decree::copy_of(decree), applied.binary_search(&at).is_ok()));
        trimmed.chain(held).collect()
    }

    fn verdict(&self) -> Result<(), Failure> {
        let (own, strangers) = self.own_clients();
        let told = strangers.iter().flat_map(|client| &client.exchanges).map(|it| &it.told);
        if let Some(told) = told.into_iter().find(|told| matches!(told, Told::Done(_))) {
            return Err(Failure::new(format!("a client of another cluster was told {told:?}")));
        }
        let undone: usize = own.iter().map(|client| client.undone).sum();
        // If the lease is short, the commands of many clients make each other's sessions expire.
        if undone > 0 && self.config.limits.lease >= ROOMY {
            return Err(Failure::new(format!(
                "{undone} requests after the last fault are not done"
            )));
        }
        let histories: Vec<History> =
            self.leaders().flatten().map(|leader| self.history(leader)).collect();
        let exchanges = own.iter().flat_map(|client| client.exchanges.iter().cloned());
        let exchanges: Vec<Exchange> = exchanges.chain(self.past.requests()).collect();
        let judged = judge(&StoreWorkload::new(1).on(fragile_machine()), &exchanges, &histories);
        if !judged.verdict.holds() {
            let problems: Vec<String> = judged.problems().collect();
            let what = format!("what clients were told is not true: {}", problems.join("; "));
            let instance = judged.wrong.map(|(instance, _)| instance);
            return Err(Failure { instance, ..Failure::new(what) });
        }
        let mut remembered = self.leaders().flatten().map(|leader| {
            let executor = leader.executor();
            (executor.count(), executor.sessions(), executor.machine())
        });
        let first = remembered.next();
        match remembered.all(|other| Some(other) == first) {
            true => Ok(()),
            false => Err(Failure::new("leaders with equal logs remember different things")),
        }
    }
}
