//! Scenarios, which contain everything that a seed decides before a run begins. A scenario describes the cluster and
//! its limits, the machines, the network, the load and the faults.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;

use super::{Options, Simulator};
use crate::cluster::config::{ClusterConfig, ConfigError};
use crate::lab::chaos::plan::{File, FileMember, Mistake};
use crate::machine::kv::MAX_ENTRY;
use crate::paxos::Limits;
use crate::runtime::identity::ClusterId;
use crate::runtime::journal::segment::{SEGMENT, SMALLEST_SEGMENT};
use crate::runtime::run::QUEUE;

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
    /// The number of the member whose disk has no room for snapshots while there are faults; `None` if no client makes
    /// backups in this run.
    pub backups: Option<usize>,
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
}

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
    fn draw(random: &mut Rng, slowest: u64) -> Self {
        Machine {
            drift: random.i64(-200..=200) * i64::from(random.bool()),
            sync: micros(random, 50, slowest),
        }
    }
}

impl Network {
    /// Makes the network so slow, and the log so long, that a campaign takes longer than the default election timeout.
    /// Returns the number of log entries that exist before the run begins.
    fn set_apart(&mut self, random: &mut Rng, (history, delay): (Range<u64>, Range<u64>)) -> u64 {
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
            0 => network.set_apart(random, (15_000..30_000, 10..25)),
            1..7 => magnitude(random, 1, 20_000),
            7..10 => network.set_apart(random, (1_000..10_000, 40..55)),
            _ => 0,
        };
        if matches!(kind, 0 | 7..10) {
            settings = format!("[network]\ndatagram = {}\n", network.mtu);
        }
        // Each acceptor sends all of its votes to each candidate.
        let leaders = members.iter().filter(|member| member.leader.is_some()).count();
        past /= (leaders * acceptors / 9).max(1) as u64;
        let quorums = (random.u8(..5) == 0).then(|| {
            let phase2 = random.usize(1..=acceptors);
            (acceptors - phase2 + 1, phase2)
        });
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
            faults,
            calm,
            segment,
            queue,
            past,
            gaps,
        };
        if Self::changes_members(seed) { scenario.with_changes() } else { scenario.with_panics() }
    }

    /// In some runs, one member begins with a state machine that panics at every put. The other leaders must be able to
    /// object within a second, so this needs a fast network, and ends before the first storm.
    fn with_panics(mut self) -> Self {
        let random = &mut Rng::with_seed(self.seed ^ 0x009a_41c5);
        let leaders = self.file.members.iter().filter(|member| member.leader.is_some()).count();
        let is_fast = self.network.late == 0
            && self.network.delay < Duration::from_millis(5)
            && self.machines.iter().all(|machine| machine.sync < SLOW / 5);
        if leaders > 1 && is_fast && self.past == 0 && random.u8(..3) == 0 {
            let fault = Fault::Panics(random.usize(..leaders));
            self.faults.push(Planned { at: Time::ZERO, lasts: REST * 3 / 4, fault });
        }
        self
    }

    pub fn changes_members(seed: u64) -> bool {
        seed % 3 == 2
    }

    /// Adds spare machines, and draws faults for all machines. Mistakes and backups need fixed members, and are left out.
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
        self.faults.retain(|it| {
            !it.lasts.is_zero() && !matches!(it.fault, Fault::Mistake(..) | Fault::Flip(_))
        });
        Scenario { backups: None, past: self.past.min(2_000), ..self }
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
            ("backups", self.backups.is_some()),
            ("changes of members", !self.spares.is_empty()),
        ];
        let is_so = kinds.into_iter().filter(|(_, is_so)| *is_so).map(|(kind, _)| kind);
        is_so.chain(self.faults.iter().map(|planned| planned.fault.kind())).collect()
    }

    /// False if all commands together, and also all replies together, certainly have fewer bytes than this limit.
    pub(super) fn may_exceed(&self, limit: impl Fn(&Limits) -> u64) -> bool {
        let Load { clients, commands, value, .. } = self.load;
        // A compare-and-set has two values, and a command may be chosen twice. Clients send a few more commands after
        // the faults.
        let most = clients as u64 * (commands + 10) * (4 * value as u64 + 200) + 200 * self.past;
        self.config().is_ok_and(|config| limit(&config.limits) <= most)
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
fn settings(random: &mut Rng, network: &Network) -> String {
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

/// Lets leaders make snapshots in some runs. A separate random number generator decides whether leaders make snapshots,
/// so that the rest of the scenario stays the same for each seed.
fn with_snapshots(seed: u64, settings: String) -> String {
    let random = &mut Rng::with_seed(seed ^ 0x0005_a9e0);
    if random.u8(..3) > 0 {
        return settings;
    }
    let bytes = magnitude(random, 60, 100_000);
    settings.replace("[limits]", &format!("[limits]\nsnapshot = {bytes}"))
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
    }
}

/// A fault of a simulated run. Members are numbered as in the configuration file.
#[derive(Clone, Debug)]
pub enum Fault {
    /// Kills a member's process after the member's disk has handled this number of further system calls.
    Kill(usize, usize),
    /// Shuts a member down cleanly.
    Stop(usize),
    /// Cuts the power of these members. The members may lose any part of their unsynced data.
    Power(Vec<usize>),
    Pause(usize),
    /// Makes these links between members lose this percentage of their datagrams.
    Cut(Vec<(usize, usize)>, u32),
    /// Sets the time that each sync of a member's disk takes.
    Slow(usize, Duration),
    Full(usize),
    Fail(usize),
    /// Flips a bit on the disk of a member while the member is down.
    Flip(usize),
    /// Sends this number of random datagrams to each role of a member, all at the same time.
    Flood(usize, usize),
    /// An operator starts a second process of a running member.
    Twice(usize),
    Mistake(usize, Mistake),
    /// The state machine of a member panics at every put, until an operator restarts the member.
    Panics(usize),
}

#[derive(Clone, Debug)]
pub struct Planned {
    pub at: Time,
    /// The duration of the fault. When the fault ends, the simulator undoes its effect, and starts the member if the
    /// member is down.
    pub lasts: Duration,
    pub fault: Fault,
}

/// An operator makes mistakes only in clusters of at least this number of members. In a smaller cluster, there may be
/// too few other members to refuse a member after an operator's mistake.
const ENOUGH: usize = 3;

/// The pause between two storms, which are groups of faults that happen at about the same time. During the pause
/// between two storms of faults, all members are up and connected.
const REST: Duration = Duration::from_secs(2);

impl Fault {
    /// Chooses the faults of a run at random. Most faults come in storms, in which several faults happen at about the
    /// same time. An operator may make a single mistake between two storms of faults, because then the other members
    /// are up and can refuse the member. The function also returns the time at which the last fault ends.
    fn draw_all(random: &mut Rng, file: &File) -> (Vec<Planned>, Time) {
        let (mut all, mut now) = (Vec::new(), REST);
        for _ in 0..random.usize(0..=6) {
            let length = Duration::from_millis(magnitude(random, 200, 10_000));
            if random.u8(..4) == 0 && file.members.len() >= ENOUGH {
                let lasts = Duration::from_secs(6);
                let fault = Fault::of_operator(random, file);
                // Another member, maybe the primary, may fail at the time when the mistaken member would take part.
                if let (Fault::Mistake(member, mistake), true) = (&fault, random.bool()) {
                    let other = (member + random.usize(1..file.members.len())) % file.members.len();
                    let delay = Duration::from_millis(random.u64(1..1_000));
                    let failure = match random.bool() {
                        true => Fault::Pause(other),
                        false => Fault::Kill(other, 0),
                    };
                    match (mistake, file.members.len()) {
                        (Mistake::OlderCopy, 3) => {
                            let hidden =
                                Fault::hide_copy((*member, other), (now, lasts), delay / 20);
                            all.extend(hidden);
                        }
                        _ => {
                            let at = now + lasts / 2 + delay;
                            all.push(Planned { at, lasts: lasts / 6, fault: failure });
                        }
                    }
                }
                all.push(Planned { at: now, lasts, fault });
                now += lasts + REST;
                continue;
            }
            for _ in 0..random.usize(1..=5) {
                let at = now + length.mul_f64(random.f64());
                let lasts = match random.u8(..3) {
                    // This fault is shorter than an election, as if a supervisor restarted the member quickly.
                    0 => Duration::from_millis(magnitude(random, 1, 100)),
                    _ => (now + length - at).mul_f64(random.f64()),
                };
                all.push(Planned { at, lasts, fault: Fault::draw(random, file) });
            }
            now += length + if random.bool() { REST } else { Duration::ZERO };
        }
        all.sort_by_key(|planned| planned.at);
        (all, now + REST)
    }

    /// The faults that hide an older copy in a cluster of three. The member is down while its disks are copied, and
    /// then starts again. The third member is up for this moment, so that it can hear of the start, and is then down
    /// while the member saves more. When the member starts from the copy, the third member comes back, and the member
    /// `other`, which knows what is missing, is paused.
    fn hide_copy(
        (member, other): (usize, usize),
        (now, lasts): (Time, Time),
        moment: Time,
    ) -> [Planned; 3] {
        let third = 3 - member - other;
        let planned = |at, lasts, fault| Planned { at, lasts, fault };
        [
            planned(now, Time::ZERO, Fault::Kill(member, 0)),
            planned(now + moment, lasts / 2 - moment, Fault::Stop(third)),
            planned(now + lasts / 2, lasts / 2, Fault::Pause(other)),
        ]
    }

    pub fn kind(&self) -> &'static str {
        match self {
            Fault::Kill(..) | Fault::Stop(_) => "processes killed or stopped",
            Fault::Power(_) => "power cuts",
            Fault::Pause(_) => "processes paused",
            Fault::Cut(..) => "links cut",
            Fault::Slow(..) => "disks slow for a while",
            Fault::Full(_) | Fault::Fail(_) => "disks full or failing",
            Fault::Flood(..) => "floods of noise",
            Fault::Flip(_) => "bits flipped on disk",
            Fault::Twice(_) | Fault::Mistake(..) => "operators' mistakes",
            Fault::Panics(_) => "panics at one member",
        }
    }

    fn draw(random: &mut Rng, file: &File) -> Fault {
        let members = file.members.len();
        let one = random.usize(..members);
        match random.u8(..17) {
            0..3 => Fault::Kill(one, magnitude(random, 1, 100) as usize - 1),
            // Sometimes there are more datagrams than the largest queue can hold.
            3 => Fault::Flood(one, magnitude(random, 100, 3 * QUEUE as u64) as usize),
            4 => Fault::Stop(one),
            5 => Fault::Power((0..members).collect()),
            6 | 7 => Fault::Power(vec![one]),
            8 | 9 => Fault::Pause(one),
            10..13 => Fault::cut(random, members),
            13 => Fault::Slow(one, Duration::from_millis(magnitude(random, 5, 5_000))),
            14 => Fault::Full(one),
            15 => Fault::Twice(one),
            _ => Fault::Fail(one),
        }
    }

    fn cut(random: &mut Rng, members: usize) -> Fault {
        let all = (0..members).flat_map(|from| (0..members).map(move |to| (from, to)));
        let one = random.usize(..members);
        let side: Vec<bool> = (0..members).map(|_| random.bool()).collect();
        let on = |member: usize| side.get(member).copied().unwrap_or_default();
        let kind = random.u8(..5);
        let is_cut = |(from, to): &(usize, usize)| match kind {
            // All links lose some datagrams.
            0 => true,
            // A member is cut off.
            1 => *from == one || *to == one,
            // A member receives nothing, or nobody receives from it.
            2 => *to == one,
            3 => *from == one,
            // The network splits the members into two groups.
            _ => on(*from) != on(*to),
        };
        let links = all.filter(is_cut).collect();
        Fault::Cut(links, if kind == 0 { random.u32(5..50) } else { 100 })
    }

    fn of_operator(random: &mut Rng, file: &File) -> Fault {
        let member = random.usize(..file.members.len());
        match random.choice(Mistake::ALL) {
            Some(mistake) if random.u8(..10) > 0 => Fault::Mistake(member, mistake),
            _ => Fault::Flip(member),
        }
    }
}

impl fmt::Display for Planned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Planned { at, lasts, fault } = self;
        write!(f, "{:.3} s, for {:.3} s: {fault:?}", at.as_secs_f64(), lasts.as_secs_f64())
    }
}

/// A reduction of a scenario, which keeps the seed, but has fewer faults, clients and commands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reduction {
    /// The numbers of the remaining faults; `None` if all faults remain.
    pub faults: Option<Vec<usize>>,
    /// The reduced number of clients, or `None` to keep the original number.
    pub clients: Option<usize>,
    /// The reduced maximum number of commands of each client, or `None` to keep the original number.
    pub commands: Option<u64>,
    /// The reduced number of instances that were chosen before the run, or `None` to keep the original number.
    pub past: Option<u64>,
}

impl Reduction {
    pub fn of(&self, seed: u64) -> Scenario {
        let mut scenario = Scenario::draw(seed);
        if let Some(kept) = &self.faults {
            let numbered = std::mem::take(&mut scenario.faults).into_iter().enumerate();
            let left = numbered.filter(|(number, _)| kept.contains(number));
            scenario.faults = left.map(|(_, planned)| planned).collect();
        }
        let load = &mut scenario.load;
        load.clients = self.clients.unwrap_or(load.clients);
        load.commands = self.commands.unwrap_or(load.commands);
        scenario.past = self.past.unwrap_or(scenario.past);
        scenario
    }

    /// Finds a small reduction with which this seed still fails. The search stops when `may_go_on` returns false.
    pub fn find(
        simulator: &mut Simulator,
        (seed, options): (u64, &Options),
        mut may_go_on: impl FnMut() -> bool,
    ) -> Self {
        let whole = Scenario::draw(seed);
        let mut best = Reduction {
            faults: Some((0..whole.faults.len()).collect()),
            clients: Some(whole.load.clients),
            commands: Some(whole.load.commands),
            past: Some(whole.past),
        };
        loop {
            let smaller = best.smaller().into_iter().find(|smaller| {
                may_go_on() && simulator.run(&smaller.of(seed), options).failure.is_some()
            });
            match smaller {
                Some(smaller) => best = smaller,
                None => return best,
            }
        }
    }

    /// Returns all reductions that are one step smaller than this reduction, smallest first.
    fn smaller(&self) -> Vec<Reduction> {
        let faults = self.faults.clone().unwrap_or_default();
        let less = |number: Option<u64>| number.filter(|number| *number > 0);
        let mut all = Vec::new();
        if faults.len() > 1 {
            let (first, last) = faults.split_at(faults.len() / 2);
            all.extend([first, last].map(|half| self.with_faults(half.to_vec())));
        }
        for number in &faults {
            let others = faults.iter().copied().filter(|other| other != number).collect();
            all.push(self.with_faults(others));
        }
        if let Some(past) = less(self.past) {
            all.push(Reduction { past: Some(past / 2), ..self.clone() });
        }
        if let Some(clients) = self.clients.filter(|clients| *clients > 1) {
            all.push(Reduction { clients: Some(clients / 2), ..self.clone() });
        }
        if let Some(commands) = less(self.commands) {
            all.push(Reduction { commands: Some(commands / 2), ..self.clone() });
        }
        all
    }

    fn with_faults(&self, faults: Vec<usize>) -> Reduction {
        Reduction { faults: Some(faults), ..self.clone() }
    }
}

impl fmt::Display for Reduction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(faults) = &self.faults {
            let numbers: Vec<String> = faults.iter().map(ToString::to_string).collect();
            let numbers = if numbers.is_empty() { "none".to_owned() } else { numbers.join(",") };
            write!(f, " --faults {numbers}")?;
        }
        let clients = self.clients.map(|clients| clients as u64);
        let counts = [("clients", clients), ("commands", self.commands), ("past", self.past)];
        counts.into_iter().try_for_each(|(name, count)| match count {
            Some(count) => write!(f, " --{name} {count}"),
            None => Ok(()),
        })
    }
}
