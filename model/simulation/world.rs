//! The event loop of a simulated run, which executes all events in the order of virtual time, in one thread.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;
use std::time::Duration;

use fastrand::Rng;
use rustc_hash::FxHasher;
use stateright::actor::Id;

use super::backups::BackupClient;
use super::carrier::Carrier;
use super::changes::Administrator;
use super::client::Client;
use super::disk::{Copies, Disk};
use super::judge::{Cases, Judges};
use super::ledger::Ledger;
use super::machines::Program;
use super::member::{Cause, Member, Past, Reader, Refusal, Running, Standing, Start, StartOptions};
use super::moments::{Glance, Moment};
use super::network::{CLIENTS, Links, Net, Place, Sent, address};
use super::operator::OngoingMistake;
use super::recovery::{Home, Rehearsals};
use super::scenario::{Fault, SLOW, Scenario, Time, magnitude};
use super::trace::Tracer;
use super::watched::{ActiveRules, Step};
use super::watcher::Watcher;
use super::{Failure, Options};
use crate::config::ClusterConfig;
use crate::member::MemberError;
use crate::membership::VERSION;
use crate::net::pump::Turn;
use crate::paxos::{AnyStateMachine, Ballot};
use crate::wire::datagram::Datagram;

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
    /// Clients may issue one more of so many parts of their commands.
    Burst(u64),
    /// A program orders a view of its member's state.
    Look,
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
    pub(super) backups: Option<BackupClient>,
    pub(super) administrator: Option<Administrator>,
    pub(super) watcher: Option<Watcher>,
    /// The next turn of each [visitor](super::visitors).
    pub(super) visits: BTreeMap<Place, Time>,
    /// The state machine of all members, before the first command.
    pub(super) machine: AnyStateMachine,
    pub(super) recordings: Disk,
    pub(super) links: Links,
    /// The rounds in which leaders have campaigned since the faults ended.
    pub(super) late_rounds: BTreeSet<u32>,
    /// The time at which the effects of the last fault have ended.
    pub(super) calm: Time,
    pub(super) trial: Option<OngoingMistake>,
    /// The faults that have begun and not ended, and those that wait for their moment, each with its number.
    pub(super) ongoing: BTreeMap<usize, Fault>,
    pub(super) ambushes: Vec<(Moment, usize)>,
    /// True once all founders have taken part.
    pub(super) has_begun: bool,
    events: BTreeMap<(Time, u64), Event>,
    planned: u64,
    /// For each role, indexed by its place in the run: the number of its member, and the index of the role within that
    /// member.
    pub(super) roles: Vec<(usize, usize)>,
    pub(super) net: Net,
    pub(super) past: Past,
    pub(super) judge: Judges,
    pub(super) ledger: Ledger,
    pub(super) carrier: Carrier,
    pub(super) rehearsals: Rehearsals,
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
    recordings: &Disk,
) -> Result<Vec<Member>, MemberError> {
    let new = all.members.iter().zip(&scenario.machines).map(|(member, machine)| {
        Member::new(&member.name, *machine, scenario.seed, all, net, recordings)
    });
    let mut members = new.collect::<Result<Vec<_>, _>>()?;
    members
        .iter_mut()
        .skip(scenario.file.members.len())
        .for_each(|spare| spare.standing = Standing::Spare);
    (0..).zip(&mut members).for_each(|(number, it)| it.runs_old = scenario.old_program_of(number));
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
        let net = Net::new(&all, options.fault).with_keys(scenario.uses.keys);
        let (recordings, past) = (Disk::default(), Past::new(scenario.past, &scenario.gaps));
        let members = machines(scenario, &all, &net, &recordings).map_err(Failure::new)?;
        let roles = placed(&members, net.places.len());
        let mut world = World {
            scenario,
            now: Time::ZERO,
            random: Rng::with_seed(scenario.seed ^ 0x5eed),
            members,
            clients: Vec::new(),
            backups: None,
            administrator: None,
            watcher: None,
            visits: BTreeMap::new(),
            machine: scenario.machine(),
            recordings,
            links: Links::new(scenario.network, scenario.seed ^ 0x7a11),
            late_rounds: BTreeSet::new(),
            calm: scenario.calm,
            trial: None,
            ongoing: BTreeMap::new(),
            ambushes: Vec::new(),
            has_begun: false,
            events: BTreeMap::new(),
            planned: 0,
            roles,
            net,
            judge: Judges::new(roster, &past, std::mem::take(cases)),
            past,
            ledger: Ledger::new(scenario),
            carrier: Carrier::default(),
            rehearsals: Rehearsals::new(scenario),
            digest: 0,
            rules: options.rules,
            tracer: Tracer::new(options.level, &config).map_err(Failure::new)?,
            turns: 0,
            datagrams: 0,
            under_way: 0,
            primaries: Vec::new(),
            config,
        };
        world.invite(all.members)?;
        world.plan_all();
        Ok(world)
    }

    fn plan_all(&mut self) {
        (0..self.members.len()).for_each(|member| self.plan(Time::ZERO, Event::Start(member)));
        let mut bursts = vec![Time::ZERO];
        for (number, planned) in self.scenario.faults.iter().enumerate() {
            let (begins, ends) = (planned.at, planned.at + planned.lasts);
            self.plan(begins, Event::Begin(number));
            self.plan(ends, Event::End(number));
            let before = Duration::from_micros(magnitude(&mut self.random, 10, 300_000));
            let around = [begins, ends].map(|at| at.saturating_sub(before));
            bursts.extend(around.into_iter().filter(|_| self.scenario.uses.bursts));
        }
        bursts.iter().for_each(|at| self.plan(*at, Event::Burst(bursts.len() as u64)));
        self.plan(self.scenario.calm, Event::Calm);
        if self.scenario.uses.readers {
            self.plan(Time::ZERO, Event::Look);
        }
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
        // An acceptor that is behind gets its votes again with each heartbeat, until all fragments of one arrive.
        let has_fragments = self.scenario.load.value > self.scenario.network.mtu
            || self.scenario.has_large_commands();
        let most = if has_fragments { 4 * MOST_UNDER_WAY } else { MOST_UNDER_WAY };
        while let Some(next) = self.events.first_entry()
            && next.key().0 <= until
        {
            let ((at, _), event) = next.remove_entry();
            self.now = at;
            self.under_way = self.under_way.max(self.events.len());
            if self.under_way > most {
                let words = format!("{most} datagrams are under way: they are ever more");
                return Err(Failure::new(words).at(at));
            }
            self.happen(event).map_err(|failure| failure.at(at))?;
            let roles = self.members.iter().flat_map(|member| &member.roles);
            let ended = roles.filter(|role| role.running.is_none()).map(|role| role.party);
            self.tracer.ends(at, ended);
            self.has_begun = self.has_begun || self.all_take_part();
        }
        self.now = until;
        Ok(())
    }

    fn happen(&mut self, event: Event) -> Result<(), Failure> {
        match event {
            Event::Arrive(place, datagram) => self.arrive(place, datagram),
            Event::Wake(place) if place >= self.roles.len() => self.visit(place)?,
            Event::Wake(place) => self.turn(place)?,
            Event::Begin(number) => self.begin(number)?,
            Event::Mistaken(number) => self.mistaken(number)?,
            Event::End(number) => self.end_as_planned(number)?,
            Event::Burst(parts) => {
                self.clients.iter_mut().for_each(|client| client.allow(parts));
                self.wake_visitors();
            }
            Event::Start(member) => self.start(member)?,
            Event::Look => self.look(),
            Event::Calm if self.now < self.calm => self.plan(self.calm, Event::Calm),
            Event::Calm => {
                self.late_rounds.clear();
                self.links.calm();
                let patience = self.patience();
                self.clients.iter_mut().for_each(|client| client.conclude(self.now, patience));
                self.backups.iter_mut().for_each(BackupClient::conclude);
                let disks = self.members.iter().flat_map(Member::disks);
                disks.for_each(|(_, disk)| disk.refuse_snapshots(false));
                self.watcher.iter_mut().for_each(|watcher| watcher.conclude(self.now));
                self.wake_visitors();
            }
        }
        Ok(())
    }

    fn arrive(&mut self, place: Place, datagram: Datagram) {
        // A frame begins with its checksum, and a sealed one ends with its tag.
        let ends =
            [datagram.bytes.first_chunk(), datagram.bytes.last_chunk()].into_iter().flatten();
        let checksum = ends.fold(0, |sum, it| sum ^ u32::from_le_bytes(*it));
        self.note(self.now.as_nanos() as u64, (place as u64) << 32 | u64::from(checksum));
        self.datagrams += 1;
        if place >= self.roles.len() {
            return self.arrive_at_visitor(place, datagram);
        }
        let now = self.now;
        let Some((is_paused, running)) = self.running(place) else { return };
        let Some(datagram) = running.end.open(datagram) else { return };
        // The queue drops the datagram if it is full.
        running.inbox.push(datagram);
        let at = running.reads_at(now);
        if !is_paused {
            self.wake(place, at);
        }
    }

    /// Returns the role that is running at a place, with a flag that is true if the role's member is paused.
    pub(super) fn running(&mut self, place: Place) -> Option<(bool, &mut Running)> {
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
        let Some((number, index)) = self.roles.get(place).copied() else { return Ok(()) };
        let Some(member) = self.members.get_mut(number) else { return Ok(()) };
        let (local, is_paused) = (member.local(now), member.is_paused);
        let neighbour = member.roles.iter().map(|it| it.place).find(|it| *it != place);
        let Some(role) = member.roles.get_mut(index) else { return Ok(()) };
        role.set_clock(local);
        let clock = role.clock().clone();
        let Some(running) = role.running.as_mut().filter(|it| it.wakes_at == Some(now)) else {
            return Ok(());
        };
        running.wakes_at = None;
        if is_paused {
            return Ok(());
        }
        let mut batch = running.next_batch(self.scenario.queue)?;
        let (count, before) = (batch.len(), Glance::of(running.host.state()));
        role.disk.watch(self.rehearsals.next_turn(role.kind));
        let turned = running.host.turn(&mut batch);
        let (copies, after) = (role.disk.watched(), Glance::of(running.host.state()));
        let took = clock.elapsed() - local + TURN + DATAGRAM * count as u32;
        running.free_at = now + took;
        let has_more = running.inbox.len() > 0;
        let deadline = running.host.deadline().map(|at| clock.until(at));
        running.count_spins(count == 0 && deadline.is_some_and(|at| at <= local))?;
        let calls_on = neighbour.filter(|it| running.send_local(*it)).filter(|_| !has_more);
        let (sent, record) = (running.end.take_sent(), running.record.clone());
        running.end.has_never_waited()?;
        let by = running.host.me().id();
        self.carrier.see(running.host.me(), running.host.state())?;
        let next = deadline.map(|at| member.global(at)).filter(|_| !has_more);
        let next = next.map_or(now + took, |at| at.max(now + took));
        self.turns += 1;
        neighbour
            .into_iter()
            .for_each(|it| self.follow_visits(place, it, calls_on.is_some(), now + took));
        let steps = record.take_steps();
        self.judge_steps(
            number,
            by,
            if turned.is_ok() { steps } else { Step::cut_off(steps, &sent) },
        )?;
        record.traffic(|traffic| self.carrier.judge(by, traffic))?;
        self.late_rounds.extend((before.round != after.round).then_some(after.round));
        self.primaries
            .extend(after.leads.filter(|_| before.leads.is_none()).map(|ballot| (now, ballot)));
        if turned.is_ok() {
            record.invariants().map_err(Failure::new)?;
            if Moment::Choice.lies_between(&before, &after) {
                self.judge_memory((number, index))?;
            }
            self.judge_disk(number, index, &before, &after, copies)?;
            self.judge_looks(place)?;
            self.ambush(number, &before, &after)?;
            if has_more || deadline.is_some() {
                self.wake(place, next);
            }
        }
        self.carry((place, number, local), sent);
        turned.or_else(|error| self.has_ended(number, error.into()))
    }

    /// The turn of a role, which ends at this time, also ends a visit of its neighbour's reader. If it `calls`, it may
    /// begin a visit of its own reader.
    fn follow_visits(&mut self, own: Place, neighbour: Place, calls: bool, end: Time) {
        #[cfg(test)]
        let is_held = self.net.fault == Some(super::mutants::ShellFault::HeldInVisit);
        let Some((_, other)) = self.running(neighbour) else { return };
        if other.reader == Reader::Leaving {
            other.reader = Reader::BackAt(end);
            #[cfg(test)]
            if is_held {
                (other.free_at, other.wakes_at) = (other.free_at.max(end), None);
                let at = other.free_at;
                return self.wake(neighbour, at);
            }
        }
        if calls && other.free_at <= end && other.host.is_quick() {
            self.running(own).into_iter().for_each(|(_, it)| it.reader = Reader::Leaving);
        }
    }

    fn judge_steps(&mut self, member: usize, by: Id, steps: Vec<Step>) -> Result<(), Failure> {
        for step in steps.into_iter().map(|step| Step { by, ..step }) {
            let name = || self.members.get(member).map(|it| it.name.clone()).unwrap_or_default();
            self.tracer.step(self.now, name, &step);
            self.ledger.learn(&step.learned, self.now)?;
            self.judge.see(step)?;
        }
        Ok(())
    }

    fn judge_memory(&mut self, (number, index): (usize, usize)) -> Result<(), Failure> {
        let leader =
            self.members.get(number).and_then(|it| it.roles.get(index)?.state()?.as_leader());
        leader.map_or(Ok(()), |leader| self.ledger.judge_memory(leader, &self.config.limits))
    }

    /// Judges what a turn has left on a role's disk. `copies` are from within a turn that is rehearsed.
    fn judge_disk(
        &mut self,
        number: usize,
        index: usize,
        before: &Glance,
        after: &Glance,
        copies: Copies,
    ) -> Result<(), Failure> {
        if copies.is_empty() && before.trimmed == after.trimmed {
            return Ok(());
        }
        let is_odd = |it: &Fault| matches!(it, Fault::Mistake(at, _) | Fault::Flip(at) | Fault::Panics(at) if *at == number);
        let member = self.members.get(number).filter(|_| !self.ongoing.values().any(is_odd));
        let Some((member, role)) = member.and_then(|it| Some((it, it.roles.get(index)?))) else {
            return Ok(());
        };
        let home = Home::of(member, &self.config, &self.machine);
        if before.trimmed < after.trimmed {
            home.judge_trim(before, after)?;
        }
        self.rehearsals.after_turn(&home, role, before, copies)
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
        for Sent { at, to, mut bytes } in sent {
            let addressee = self.roles.get(to).map_or(CLIENTS, |(member, _)| *member);
            let sent_at = self.now + at.saturating_sub(local);
            let mut delays = self.links.carry((member, addressee), bytes.len()).peekable();
            while let Some(after) = delays.next() {
                let mut bytes = if delays.peek().is_some() {
                    bytes.clone()
                } else {
                    std::mem::take(&mut bytes)
                };
                self.links.spoil(&mut bytes);
                let datagram = Datagram::new(address(from).into(), bytes);
                self.plan(sent_at + after, Event::Arrive(to, datagram));
            }
        }
    }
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
            Err(Refusal { cause: Cause::InUse, .. }) => Ok(()),
            Err(Refusal { words, .. }) => {
                Err(Failure::new(format!("a second process is refused by '{words}'")))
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
            machine: &self.machine,
            records: self.scenario.is_recorded(),
            is_narrow: self.scenario.uses.narrow_hosts,
            has_readers: self.scenario.uses.readers,
            options,
        }
    }

    /// The program that the machine with this number would start now.
    pub(super) fn program_of(&self, number: usize) -> Option<Program> {
        let (newest, member) = (self.scenario.program()?, self.members.get(number)?);
        Some(Program {
            is_upgraded: newest.is_upgraded && !member.runs_old.contains(&self.now),
            ..newest
        })
    }

    pub(super) fn start_with(
        &mut self,
        number: usize,
        config: &ClusterConfig,
        options: StartOptions,
    ) -> Result<(), Refusal> {
        let machine = options.machine.or_else(|| self.program_of(number).map(Program::machine));
        let options = StartOptions { machine, ..options };
        let mut members = std::mem::take(&mut self.members);
        let started = members
            .get_mut(number)
            .map_or(Ok(()), |member| member.start(&self.conditions(config, options), self.now));
        self.members = members;
        let Some(member) = self.members.get(number) else { return Ok(()) };
        let (now, local) = (self.now, member.local(self.now));
        let all: Vec<(Place, Duration)> =
            member.roles.iter().map(|it| (it.place, it.clock().elapsed() - local)).collect();
        self.trace_member(number, if started.is_ok() { "is started" } else { "cannot start" });
        for (place, took) in all {
            // A slow disk has advanced the role's clock. An earlier turn would set it back.
            let free_at = if took > SLOW { now + took } else { now };
            self.running(place).into_iter().for_each(|(_, running)| running.free_at = free_at);
            self.wake(place, free_at);
        }
        started
    }

    /// Handles a member that ended by itself, or that failed to start.
    pub(super) fn has_ended(&mut self, number: usize, refusal: Refusal) -> Result<(), Failure> {
        let Refusal { cause, words } = refusal;
        let now = self.now;
        self.trace_member(number, &format!("ends: {words}"));
        let Some(member) = self.members.get_mut(number) else { return Ok(()) };
        let was_killed = member.disks().any(|(_, disk)| disk.has_ended());
        member.end();
        if let Some(trial) = self.trial.as_mut().filter(|trial| trial.member == number) {
            trial.refused = Some(words);
            return Ok(());
        }
        let lacks_version = cause == Cause::OldMachine;
        let was_rolled_back = lacks_version && !member.runs_old.start.is_zero();
        // Nobody waits for a former member when the state machine gets a new version. One that is only being removed
        // may still be needed for its Close.
        let is_needed = member.standing == Standing::Listed
            || member.standing == Standing::Leaving && was_rolled_back;
        if !is_needed && (lacks_version || cause == Cause::Unknown) {
            return Ok(());
        }
        if was_rolled_back {
            member.runs_old.end = member.runs_old.start;
        }
        let is_outdated = member.speaks == VERSION && cause == Cause::OldProtocol;
        member.speaks += u8::from(is_outdated);
        if !was_killed
            && !is_outdated
            && !was_rolled_back
            && !matches!(cause, Cause::Disk | Cause::InUse)
        {
            let name = &member.name;
            return Err(Failure::new(format!("{name} has ended, and should not have: {words}")));
        }
        self.plan(now + AGAIN, Event::Start(number));
        Ok(())
    }
}
