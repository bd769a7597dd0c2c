//! Scenarios, which contain everything that a seed decides before a run begins. A scenario describes the cluster and
//! its limits, the machines, the network, the load and the faults.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;

use super::faults::REST;
pub use super::faults::{Fault, Planned};
use super::keys::Holder;
use super::machines::Program;
use super::own::Simulation;
pub use super::reduction::Reduction;
use super::staying;
use crate::config::{ClusterConfig, ConfigError};
use crate::machine::kv::{KvStore, MAX_ENTRY};
use crate::member::run::QUEUE;
use crate::membership::identity::ClusterId;
use crate::model::lab::chaos::plan::{File, FileMember, Mistake};
use crate::model::lab::chaos::workload::Workload;
use crate::paxos::{AnyStateMachine, Limits};
use crate::storage::journal::segment::{SEGMENT, SMALLEST_SEGMENT};

/// The virtual time since the run began.
pub type Time = Duration;

#[derive(Clone, Debug)]
pub struct Scenario {
    /// The seed of the scenario. All random choices during the run also follow from the scenario's seed.
    pub seed: u64,
    pub file: File,
    /// Further machines, for new members. The members change only in runs that have some.
    pub spares: Vec<FileMember>,
    pub machines: Vec<Machine>,
    pub network: Network,
    pub load: Load,
    /// True if there is also a client that belongs to another cluster, but has the addresses of this cluster.
    pub has_stranger: bool,
    /// The number of the member whose disk has no room for snapshots while there are faults, if there is such a member;
    /// `None` if no client makes backups in this run.
    pub backups: Option<usize>,
    pub uses: Uses,
    /// The planned faults.
    pub faults: Vec<Planned>,
    /// The time at which the last fault has ended.
    pub calm: Time,
    /// The size of journal segments, in bytes.
    pub segment: usize,
    /// The capacity of a role's queue, in datagrams.
    pub queue: usize,
    /// The number of instances that leaders proposed before the run.
    pub past: u64,
    /// A number for each acceptor: the acceptor lacks its votes at all instances that are multiples of this number. An
    /// acceptor with the number 0, or without a number, lacks no votes.
    pub gaps: Vec<u64>,
    /// The user's state machine and workload, instead of the key-value store.
    pub own: Option<Simulation>,
}

/// What a cluster uses, beside puts and gets.
#[derive(Clone, Copy, Debug, Default)]
pub struct Uses {
    pub keys: bool,
    /// A client whose key does not let it write.
    pub intruder: Option<Holder>,
    pub watcher: bool,
    /// True if the members run the key-value store itself, and not one that panics at some commands.
    pub plain_store: bool,
    /// True if the members record their steps, which are replayed at the end.
    pub recordings: bool,
    /// True if clients keep most of their commands for the moments at which faults begin and end.
    pub bursts: bool,
    /// True if the state machine reads the time.
    pub time: bool,
    /// True if members get a program with a new version of the state machine, each at a time of its own.
    pub versions: bool,
    /// True if the hosts are [narrow](crate::host::services::Services::narrow).
    pub narrow_hosts: bool,
    /// True if programs look at the state of their members.
    pub readers: bool,
    /// True if some commands go in pieces.
    pub pieces: bool,
    /// True if the state machine is on disk.
    pub on_disk: bool,
    /// True if new members begin as learners, and if primaries are told to hand over.
    pub learners: bool,
    /// True if each request must be answered [soon](super::stalls) after the fault that has held it up.
    pub deadlines: bool,
}

impl Uses {
    fn draw(random: &mut Rng) -> Self {
        let (keys, plain_store) = (random.bool(), random.u8(..4) == 0);
        Uses {
            keys,
            intruder: random.choice(Holder::INTRUDERS).filter(|_| keys && random.u8(..3) > 0),
            watcher: random.u8(..3) == 0,
            plain_store,
            recordings: plain_store && random.bool(),
            bursts: random.u8(..4) > 0,
            time: !plain_store && random.u8(..4) == 0,
            versions: !plain_store && random.u8(..3) == 0,
            narrow_hosts: random.bool(),
            ..Uses::default()
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Machine {
    /// The drift of the machine's clock, in microseconds per second. A clock with positive drift runs fast.
    pub drift: i64,
    pub sync: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Network {
    /// The minimum delay of a datagram.
    pub delay: Duration,
    /// The maximum additional delay of a datagram.
    pub jitter: Duration,
    /// The number of datagrams in 1,000 that the network loses, while there are faults.
    pub lost: u32,
    /// The number of datagrams in 1,000 that the network duplicates.
    pub repeated: u32,
    /// The number of datagrams in 1,000 that get an additional delay of up to [`LATEST`], while there are faults.
    pub late: u32,
    /// The number of datagrams in 1,000 in which the network flips a bit, while there are faults.
    pub spoiled: u32,
    /// The size of the largest datagram that the network carries, in bytes.
    pub mtu: usize,
}

/// The maximum delay of a datagram, which is longer than an election.
pub(super) const LATEST: Duration = Duration::from_secs(2);

/// A disk is slow if a sync takes longer than this.
pub(super) const SLOW: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug)]
pub struct Load {
    pub clients: usize,
    pub at_once: usize,
    /// The maximum number of commands of each client before the faults have ended.
    pub commands: u64,
    /// The maximum pause of a client between two requests.
    pub rest: Duration,
    pub keys: u64,
    /// The size of the largest value, in bytes.
    pub value: usize,
    /// True if some commands are about locks, which expire.
    pub locks: bool,
}

/// The first seed that may have an application.
pub const FIRST_APPLICATION: u64 = 1000;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Chooses a random number from a range, so that each order of magnitude is equally likely.
pub(super) fn magnitude(random: &mut Rng, least: u64, most: u64) -> u64 {
    let (low, high) = ((least.max(1) as f64).ln(), (most.max(1) as f64).ln());
    let drawn = (low + random.f64() * (high - low)).exp().round() as u64;
    drawn.clamp(least, most)
}

fn micros(random: &mut Rng, least: u64, most: u64) -> Duration {
    Duration::from_micros(magnitude(random, least, most))
}

impl Machine {
    /// Chooses the properties of a machine at random. Each file sync on this machine takes at most `slowest`
    /// microseconds.
    pub(super) fn draw(random: &mut Rng, slowest: u64) -> Self {
        Machine {
            drift: random.i64(-200..=200) * i64::from(random.bool()),
            sync: micros(random, 50, slowest),
        }
    }
}

impl Network {
    /// Makes the network so slow, and the log so long, that a campaign takes longer than the default election timeout.
    /// Returns the number of log entries that exist before the run begins.
    fn set_apart(&mut self, random: &mut Rng, history: Range<u64>, delay: Range<u64>) -> u64 {
        let history = random.u64(history);
        self.delay = Duration::from_millis(random.u64(delay));
        (self.jitter, self.late) = (self.delay / 4, 0);
        history
    }
}

impl Scenario {
    /// True if the faults of [`Fault::hide_copy`] are planned, which alone have a restart without a pause.
    pub(crate) fn hides_a_copy(&self) -> bool {
        self.faults.iter().any(|planned| planned.lasts.is_zero())
    }

    pub fn draw(seed: u64) -> Self {
        let random = &mut Rng::with_seed(seed);
        let members = members(random);
        let acceptors = members.iter().filter(|member| member.acceptor.is_some()).count();
        let mut network = network(random);
        let mut settings = settings(random, &network);
        let kind = random.u8(..60);
        let mut past = match kind {
            0 => network.set_apart(random, 15_000..30_000, 10..25),
            1..7 => magnitude(random, 1, 20_000),
            7..10 => network.set_apart(random, 1_000..10_000, 40..55),
            _ => 0,
        };
        if matches!(kind, 0 | 7..10) {
            settings = format!("[network]\ndatagram = {}\n", network.mtu);
        }
        // Each acceptor sends all of its votes to each candidate.
        let leaders = members.iter().filter(|member| member.leader.is_some()).count();
        past /= (leaders * acceptors / 9).max(1) as u64;
        let quorums = quorums(random, acceptors);
        let id = ClusterId(random.u128(..));
        let slow = if random.u8(..10) == 0 { 500_000 } else { 5_000 };
        let machines: Vec<Machine> = members.iter().map(|_| Machine::draw(random, slow)).collect();
        let file = File { id, members, quorums, settings: with_snapshots(seed, settings) };
        let load = load(random);
        let (faults, calm) = match kind {
            // Without faults, the campaigns of the first election count as campaigns after the last fault.
            7..10 => (Vec::new(), Time::ZERO),
            _ => Fault::draw_all(random, &file),
        };
        let faults = with_other_machines(seed, faults);
        let is_slow = machines.iter().any(|machine| machine.sync > SLOW);
        let segment = segment(random, is_slow);
        let queue = match random.u8(..8) {
            // The queue has room for all parts of several large frames.
            0 if past == 0 => magnitude(random, 1024, QUEUE as u64) as usize,
            _ => QUEUE,
        };
        let gaps = file.members.iter().filter(|member| member.acceptor.is_some());
        let gaps = gaps.map(|_| random.choice([0, 0, 0, 1, 2, 10]).unwrap_or_default()).collect();
        let has_stranger = random.u8(..8) == 0;
        let backups = backups(seed, file.members.len());
        let scenario = Scenario {
            seed,
            file,
            spares: Vec::new(),
            machines,
            network,
            load,
            has_stranger,
            backups,
            uses: Uses::draw(random),
            faults,
            calm,
            segment,
            queue,
            past,
            gaps,
            own: None,
        };
        if Self::is_stall(seed) {
            return scenario.into_stall();
        }
        scenario.with_theme().with_application()
    }

    fn with_theme(self) -> Self {
        match Self::changes_members(self.seed) {
            true => self.with_changes().with_stalls(),
            false if Self::is_duel(self.seed) => self.into_duel(),
            false => self.with_stalls().with_panics().with_faults_that_stay(),
        }
    }

    /// In some runs, the cluster serves an application. The first seeds have none: they are those of the gate, which
    /// `tests/faults.patch` measures.
    fn with_application(mut self) -> Self {
        let random = &mut Rng::with_seed(self.seed ^ 0x0a99_11ca);
        if self.seed < FIRST_APPLICATION || random.bool() {
            return self;
        }
        let is_fragile = !self.uses.plain_store;
        (self.uses.readers, self.uses.learners) = (random.bool(), !self.spares.is_empty());
        (self.uses.pieces, self.uses.on_disk) =
            (is_fragile && random.u8(..3) == 0, is_fragile && random.bool());
        if self.uses.pieces { self.with_long_leases() } else { self }
    }

    /// Keeps pieces from expiring, which the judges do not follow.
    pub(super) fn with_long_leases(mut self) -> Self {
        let lines = self.file.settings.lines().filter(|line| !line.starts_with("lease = "));
        self.file.settings = lines.flat_map(|line| [line, "\n"]).collect();
        self
    }

    /// In some runs, one member begins with a state machine that panics at every put. The other leaders must be able to
    /// object within a second, so this needs a fast network, and ends before the first storm.
    fn with_panics(mut self) -> Self {
        let random = &mut Rng::with_seed(self.seed ^ 0x009a_41c5);
        let leaders = self.file.members.iter().filter(|member| member.leader.is_some()).count();
        // A command is lost with any of its datagrams.
        let Network { lost, spoiled, mtu, .. } = self.network;
        let is_fast = self.network.late == 0
            && (lost + spoiled) as usize * (self.load.value / mtu) < 500
            && self.network.delay < Duration::from_millis(5)
            && self.machines.iter().all(|machine| machine.sync < SLOW / 5);
        if leaders > 1 && !self.uses.plain_store && is_fast && self.past == 0 && random.u8(..3) == 0
        {
            let fault = Fault::Panics(random.usize(..leaders));
            self.faults.push(Planned { at: Time::ZERO, lasts: REST * 3 / 4, fault });
        }
        self
    }

    /// In some runs, the faults of one more storm stay at a minority of the members.
    fn with_faults_that_stay(mut self) -> Self {
        let random = &mut Rng::with_seed(self.seed ^ 0x0057_a750);
        if !self.calm.is_zero()
            && random.bool()
            && let Some((faults, end)) = staying::draw(random, &self.file, self.calm)
        {
            self.faults.extend(faults);
            self.calm = end + REST;
        }
        self
    }

    /// True if the members record. After a mistake, or with a log from before the run, a replay would rightly object.
    pub(super) fn is_recorded(&self) -> bool {
        self.uses.recordings && self.past == 0 && !self.has_mistakes()
    }

    /// False if a wall clock jumps in a run in which leaders may also miss each other. Keys may then expire at any
    /// time.
    pub(super) fn keeps_time(&self) -> bool {
        let steps = self.faults.iter().filter(|it| matches!(it.fault, Fault::Step(..))).count();
        let Network { lost, late, spoiled, .. } = self.network;
        let is_fast = self.machines.iter().all(|machine| machine.sync < SLOW);
        steps == 0
            || steps == self.faults.len()
                && lost + late + spoiled == 0
                && is_fast
                && self.spares.is_empty()
    }

    /// The newest program of this run; `None` if the members run the plain store.
    pub(super) fn program(&self) -> Option<Program> {
        let Uses { time, versions, plain_store, on_disk, .. } = self.uses;
        (!plain_store && self.own.is_none()).then_some(Program {
            on_disk,
            reads_time: time,
            is_upgraded: versions,
            is_ailing: false,
        })
    }

    pub(super) fn machine(&self) -> AnyStateMachine {
        let machine = self
            .program()
            .map(Program::machine)
            .or_else(|| Some(self.own.as_ref()?.workload.machine()));
        machine.unwrap_or_else(|| AnyStateMachine::new(KvStore::default()))
    }

    /// The times at which the machine with this number starts the old program: before its upgrade, or after an operator
    /// has gone back. The member may then end, so the second is not mixed with mistakes, which need all others.
    pub(crate) fn old_program_of(&self, machine: usize) -> Range<Time> {
        let random = &mut Rng::with_seed(self.seed ^ (machine as u64 + 1) << 40);
        let (kind, at) = (random.u8(..6), self.calm.mul_f64(random.f64()));
        match kind {
            0 | 1 => Time::ZERO..at,
            2 if !self.has_mistakes() => at / 2..self.calm,
            _ => Range::default(),
        }
    }

    fn has_mistakes(&self) -> bool {
        self.faults.iter().any(|it| matches!(it.fault, Fault::Mistake(..) | Fault::Flip(_)))
    }

    /// The time that clients wait for an answer while there are faults. In one run of ten it is about as short as a
    /// round trip or an election, so that many requests are given up.
    pub(super) fn client_timeout(&self) -> Duration {
        match self.seed % 10 {
            0 => micros(&mut Rng::with_seed(self.seed ^ 0x91fe), 1_000, 1_000_000),
            _ => TIMEOUT,
        }
    }

    pub fn changes_members(seed: u64) -> bool {
        seed % 3 == 2
    }

    /// Adds spare machines, and draws faults for all machines. The only mistakes are with lost and old disks.
    fn with_changes(mut self) -> Self {
        let random = &mut Rng::with_seed(self.seed ^ 0x0c4a_96e5);
        for (number, like) in
            (101..).zip([self.file.members.first(), self.file.members.last()].into_iter().flatten())
        {
            let (leader, acceptor) =
                (like.leader.and(Some(7000 + number)), like.acceptor.and(Some(8000 + number)));
            self.spares.push(FileMember { name: format!("spare{number}"), leader, acceptor });
            self.machines.push(Machine::draw(random, 5_000));
        }
        (self.faults, self.calm) = Fault::draw_all(random, &self.all_machines());
        self.faults.retain(|it| !it.lasts.is_zero());
        for Planned { fault, .. } in &mut self.faults {
            if let Fault::Mistake(member, _) | Fault::Flip(member) = *fault {
                let mistake = if random.bool() { Mistake::MadeAnew } else { Mistake::OlderCopy };
                *fault = Fault::Mistake(member, mistake);
            }
        }
        Scenario { past: self.past.min(2_000), ..self }
    }

    /// A file that lists the spare machines too.
    pub(super) fn all_machines(&self) -> File {
        File {
            members: [&self.file.members[..], &self.spares].concat(),
            quorums: None,
            ..self.file.clone()
        }
    }

    /// True if a campaign takes longer than the default election timeout.
    pub(super) fn is_far_apart(&self) -> bool {
        self.past > 0 && self.network.delay >= Duration::from_millis(10)
    }

    pub fn kinds(&self) -> BTreeSet<&'static str> {
        let Scenario { file, network, load, .. } = self;
        let apart = |member: &FileMember| member.leader.is_none() || member.acceptor.is_none();
        let kinds = [
            ("one or two members", file.members.len() < 3),
            ("more than three members", file.members.len() > 3),
            ("leaders and acceptors apart", file.members.iter().any(apart)),
            ("quorums other than majorities", file.quorums.is_some()),
            ("a history", self.past > 0),
            ("snapshots", file.settings.contains("snapshot")),
            ("disks with syncs over 50 ms", self.machines.iter().any(|it| it.sync > SLOW)),
            ("round trips over 10 ms", network.delay > Duration::from_millis(5)),
            ("datagrams lost", network.lost > 0),
            ("datagrams repeated", network.repeated > 0),
            ("datagrams late by up to 2 s", network.late > 0),
            ("datagrams changed on their way", network.spoiled > 0),
            ("values over 1,000 bytes", load.value > 1_000),
            ("a client of another cluster", self.has_stranger),
            ("clients that give up soon", self.client_timeout() < TIMEOUT),
            ("backups", self.backups.is_some()),
            ("keys", self.uses.keys),
            ("a client that must not write", self.uses.intruder.is_some()),
            ("a state machine that reads the time", self.uses.time),
            ("a new version of the state machine", self.uses.versions),
            ("readers at members", self.uses.readers),
            ("commands in pieces", self.uses.pieces),
            ("a state machine on disk", self.uses.on_disk),
            ("learners and handovers", self.uses.learners),
            ("a watcher", self.uses.watcher),
            ("locks that expire", load.locks),
            ("a store that gets full", file.settings.contains("store")),
            ("recordings", self.is_recorded()),
            ("duels of primaries", Self::is_duel(self.seed)),
            ("requests with deadlines", self.uses.deadlines),
            ("changes of members", !self.spares.is_empty()),
        ];
        let is_so = kinds.into_iter().filter(|(_, is_so)| *is_so).map(|(kind, _)| kind);
        is_so.chain(self.faults.iter().map(|planned| planned.fault.kind())).collect()
    }

    /// False if all commands together, and also all replies together, certainly have fewer bytes than this limit.
    pub(super) fn may_exceed(&self, limit: impl Fn(&Limits) -> u64) -> bool {
        self.config().is_ok_and(|config| self.may_exceed_limit(limit(&config.limits)))
    }

    pub(super) fn may_exceed_limit(&self, limit: u64) -> bool {
        let Load { clients, commands, value, .. } = self.load;
        // A compare-and-set has two values, and a command may be chosen twice. Clients send a few more commands after
        // the faults.
        let most = clients as u64 * (commands + 10) * (4 * value as u64 + 600) + 200 * self.past;
        // Each change of members has a Close in the log, and each retry may add a tick.
        self.uses.time
            || self.has_large_commands()
            || self.uses.on_disk
            || limit <= most + 100_000 * self.spares.len() as u64
    }

    pub(super) fn has_large_commands(&self) -> bool {
        self.uses.pieces || self.own.is_some()
    }

    pub fn config(&self) -> Result<ClusterConfig, ConfigError> {
        self.file.to_string().parse()
    }
}

/// Chooses the members at random: usually three members with both roles, and sometimes members with only one role each.
fn members(random: &mut Rng) -> Vec<FileMember> {
    let member = |letter: &str, number: usize, leads: bool, votes: bool| FileMember {
        name: format!("{letter}{number}"),
        leader: leads.then_some(7000 + number as u16),
        acceptor: votes.then_some(8000 + number as u16),
    };
    let sizes = [1, 2, 3, 3, 3, 3, 3, 3, 3, 4, 5, 5, 5, 5, 7, 9];
    let size = random.choice(sizes).unwrap_or(3);
    if random.u8(..4) > 0 {
        return (1..=size).map(|number| member("n", number, true, true)).collect();
    }
    // If there is only one leader, no other leader can replace it, so it must recover its own state after a crash.
    let leaders = (1..=random.choice([1, 1, 2, 3]).unwrap_or(1))
        .map(|number| member("l", number, true, false));
    leaders.chain((1..=size).map(|number| member("a", number, false, true))).collect()
}

fn segment(random: &mut Rng, is_slow: bool) -> usize {
    match random.u16(..400) {
        0 => SEGMENT,
        // A new segment needs several syncs, so slow disks get large segments.
        _ if is_slow => 1 << 20,
        _ => magnitude(random, SMALLEST_SEGMENT as u64, 1 << 18) as usize,
    }
}

pub(super) fn network(random: &mut Rng) -> Network {
    let delay = match random.u8(..10) {
        0 => micros(random, 5_000, 75_000),
        1..4 => micros(random, 500, 5_000),
        _ => micros(random, 20, 500),
    };
    let of_a_thousand = |random: &mut Rng| match random.u8(..3) {
        0 => random.u32(..100),
        1 => random.u32(..5),
        _ => 0,
    };
    let jitter = delay.mul_f64(random.f64() * 2.0) + Duration::from_micros(20);
    let (lost, repeated) = (of_a_thousand(random), of_a_thousand(random));
    let mtu = random.choice([512, 1232, 1232, 1452, 8192, 65_507]).unwrap_or(1232);
    // Very late datagrams cause unusual orders of events. Without very late datagrams, runs reach fewer states of a
    // system than plain random walks do.
    let late = if random.bool() { random.u32(..800) } else { 0 };
    let spoiled = if random.u8(..4) == 0 { random.u32(..50) } else { 0 };
    Network { delay, jitter, lost, repeated, late, spoiled, mtu }
}

/// Chooses timeouts that suit the network, and limits between tiny values and the defaults.
pub(super) fn settings(random: &mut Rng, network: &Network) -> String {
    let round_trip = (2 * network.delay + network.jitter).as_millis() as u64;
    let heartbeat = round_trip.clamp(30, 150);
    let (election, resend, retry) =
        ((8 * round_trip).max(4 * heartbeat), (2 * round_trip).max(20), (4 * round_trip).max(50));
    // Sometimes all limits are tiny, so that requests are refused, and replies and clients are forgotten.
    let are_tiny = random.u8(..6) == 0;
    let some = |random: &mut Rng, most: u64| match random.u8(..3) {
        _ if are_tiny => magnitude(random, 1, 16),
        0 => magnitude(random, 1, most),
        _ => most,
    };
    let (window, waiting, client) = (some(random, 4096), some(random, 8192), some(random, 4096));
    let lease = some(random, 1 << 18).max(window).max(client);
    let replies = match random.u8(..3) {
        _ if are_tiny => 32 << 10,
        0 => magnitude(random, 32 << 10, 32 << 20),
        _ => 32 << 20,
    };
    format!(
        "[timing]\nheartbeat = {heartbeat}\nelection = {election}\nresend = {resend}\nretry = {retry}\n\
         [limits]\nwindow = {window}\nwaiting = {waiting}\nclient_window = {client}\nlease = {lease}\n\
         reply_bytes = {replies}\n[network]\ndatagram = {}\n",
        network.mtu
    )
}

/// Lets leaders make snapshots in some runs, and lets the store get full in a few. A separate random number generator
/// decides this, so that the rest of the scenario stays the same for each seed.
pub(super) fn with_snapshots(seed: u64, settings: String) -> String {
    let (random, mut limits) = (&mut Rng::with_seed(seed ^ 0x0005_a9e0), "[limits]".to_owned());
    if random.bool() {
        limits += &format!("\nsnapshot = {}", magnitude(random, 60, 100_000));
    }
    if random.u8(..12) == 0 {
        limits += &format!("\nstore = {}", magnitude(random, 100, 10_000));
    }
    settings.replace("[limits]", &limits)
}

/// Replaces some of an operator's mistakes by a program with another state machine. As for snapshots, the rest of the
/// scenario stays the same for each seed.
fn with_other_machines(seed: u64, mut faults: Vec<Planned>) -> Vec<Planned> {
    let random = &mut Rng::with_seed(seed ^ 0x0a11_0c8e);
    for planned in &mut faults {
        if let Fault::Mistake(_, mistake) = &mut planned.fault
            && random.u8(..8) == 0
        {
            *mistake = Mistake::OtherMachine;
        }
    }
    faults
}

/// Chooses a member whose disk has no room for snapshots, in the runs that also make backups. A separate random number
/// generator decides about backups, so that the rest of the scenario stays the same for each seed.
fn backups(seed: u64, members: usize) -> Option<usize> {
    let random = &mut Rng::with_seed(seed ^ 0x00ba_c0b5);
    (random.u8(..6) == 0).then(|| random.usize(..members))
}

fn load(random: &mut Rng) -> Load {
    let value = match random.u8(..8) {
        0 => magnitude(random, 1_000, MAX_ENTRY as u64 - 64) as usize,
        1..4 => magnitude(random, 1, 1_000) as usize,
        _ => 0,
    };
    Load {
        clients: magnitude(random, 1, 12) as usize,
        at_once: magnitude(random, 1, 8) as usize,
        commands: magnitude(random, 1, 400),
        rest: micros(random, 100, 500_000),
        keys: magnitude(random, 1, 20),
        value,
        locks: random.u8(..3) == 0,
    }
}

/// In some runs, the sizes of the quorums of phase 1 and of phase 2 are set.
fn quorums(random: &mut Rng, acceptors: usize) -> Option<(usize, usize)> {
    (random.u8(..5) == 0).then(|| {
        let phase2 = random.usize(1..=acceptors);
        (acceptors - phase2 + 1, phase2)
    })
}
