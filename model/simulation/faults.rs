//! The faults of a scenario, and how a seed draws them.

use std::fmt;
use std::time::Duration;

use fastrand::Rng;

use super::moments::Moment;
use super::network::CLIENTS;
use super::scenario::{Time, magnitude};
use crate::member::run::QUEUE;
use crate::model::lab::chaos::plan::{File, Mistake};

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
    /// No sync of any disk returns before the fault ends.
    Stall,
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
    /// The wall clock of a member is ahead by this many milliseconds.
    Step(usize, i64),
    /// The fault waits for this moment, and hits the member that has it.
    At(Moment, Box<Fault>),
    /// The fault ends only once the other members have served all clients.
    Stays(Box<Fault>),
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
pub(super) const ENOUGH: usize = 3;

/// The pause between two storms, which are groups of faults that happen at about the same time. During the pause
/// between two storms of faults, all members are up and connected.
pub(super) const REST: Duration = Duration::from_secs(2);

impl Fault {
    /// Chooses the faults of a run at random. Most faults come in storms, in which several faults happen at about the
    /// same time. An operator may make a single mistake between two storms of faults, because then the other members
    /// are up and can refuse the member. The function also returns the time at which the last fault ends.
    pub(super) fn draw_all(random: &mut Rng, file: &File) -> (Vec<Planned>, Time) {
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
                            let hidden = Fault::hide_copy(*member, other, now, lasts, delay / 20);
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
            if random.u8(..12) == 0 {
                let by =
                    magnitude(random, 200, 100_000_000) as i64 * if random.bool() { 1 } else { -1 };
                let fault = Fault::Step(random.usize(..file.members.len()), by);
                all.push(Planned { at: now, lasts: length, fault });
                now += length + REST;
                continue;
            }
            all.extend(Fault::ambushes(random, now, length));
            all.extend(Fault::storm(random, file, now, length));
            now += length + if random.bool() { REST } else { Duration::ZERO };
        }
        all.sort_by_key(|planned| planned.at);
        (all, now + REST)
    }

    /// Some faults that begin and end within this time.
    pub(super) fn storm(
        random: &mut Rng,
        file: &File,
        now: Time,
        length: Duration,
    ) -> Vec<Planned> {
        let mut all = Vec::new();
        for _ in 0..random.usize(1..=5) {
            let at = now + length.mul_f64(random.f64());
            let lasts = match random.u8(..3) {
                // This fault is shorter than an election, as if a supervisor restarted the member quickly.
                0 => Duration::from_millis(magnitude(random, 1, 100)),
                _ => (now + length - at).mul_f64(random.f64()),
            };
            all.push(Planned { at, lasts, fault: Fault::draw(random, file) });
        }
        all
    }

    /// Some faults that wait for their moment within this time.
    fn ambushes(random: &mut Rng, now: Time, lasts: Duration) -> Vec<Planned> {
        let count = random.usize(..4);
        let ambush = |_| {
            let fault = match random.u8(..6) {
                0 => Fault::Kill(0, random.usize(..4)),
                1 => Fault::Power(Vec::new()),
                2 => Fault::Stop(0),
                3 => Fault::Pause(0),
                _ => Fault::Cut(Vec::new(), 100),
            };
            let fault = Fault::At(random.choice(Moment::ALL)?, Box::new(fault));
            Some(Planned { at: now, lasts: lasts.mul_f64(random.f64()), fault })
        };
        (0..count).filter_map(ambush).collect()
    }

    /// The same kind of fault for this member. A cut separates it from the other members, but not from clients.
    pub(super) fn aimed_at(&self, member: usize, members: usize) -> Fault {
        match self {
            Fault::Kill(_, calls) => Fault::Kill(member, *calls),
            Fault::Power(_) => Fault::Power(vec![member]),
            Fault::Stop(_) => Fault::Stop(member),
            Fault::Pause(_) => Fault::Pause(member),
            _ => {
                Fault::Cut((0..members).flat_map(|it| [(it, member), (member, it)]).collect(), 100)
            }
        }
    }

    /// A member receives nothing, or nobody receives from it, or both: neither members nor clients.
    pub(super) fn cut_off(random: &mut Rng, member: usize, members: usize) -> Fault {
        let (others, kind) = ((0..members).chain([CLIENTS]), random.u8(..3));
        let inbound = others.clone().map(|it| (it, member)).filter(|_| kind != 0);
        Fault::Cut(
            inbound.chain(others.map(|it| (member, it)).filter(|_| kind != 1)).collect(),
            100,
        )
    }

    /// The fault without its timing.
    pub(super) fn bare(&self) -> &Fault {
        if let Fault::At(_, fault) | Fault::Stays(fault) = self { fault } else { self }
    }

    /// The faults that hide an older copy in a cluster of three. The member is down while its disks are copied, and
    /// then starts again. The third member is up for this moment, so that it can hear of the start, and is then down
    /// while the member saves more. When the member starts from the copy, the third member comes back, and the member
    /// `other`, which knows what is missing, is paused.
    fn hide_copy(
        member: usize,
        other: usize,
        now: Time,
        lasts: Time,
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
            Fault::Stall => "all disks stalled",
            Fault::Full(_) | Fault::Fail(_) => "disks full or failing",
            Fault::Flood(..) => "floods of noise",
            Fault::Flip(_) => "bits flipped on disk",
            Fault::Twice(_) | Fault::Mistake(..) => "operators' mistakes",
            Fault::Panics(_) => "panics at one member",
            Fault::Step(..) => "clocks that jump",
            Fault::At(..) => "faults aimed at a moment",
            Fault::Stays(_) => "faults that stay",
        }
    }

    pub(super) fn draw(random: &mut Rng, file: &File) -> Fault {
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

    pub(super) fn cut(random: &mut Rng, members: usize) -> Fault {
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

impl Planned {
    /// A fault that begins just before the clients' last requests at the time `calm`, and stays until these are done.
    pub fn until_served(fault: Fault, calm: Time) -> Self {
        let lasts = Duration::from_millis(1);
        Planned { at: calm - lasts, lasts, fault: Fault::Stays(Box::new(fault)) }
    }
}

impl fmt::Display for Planned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Planned { at, lasts, fault } = self;
        write!(f, "{:.3} s, for {:.3} s: {fault:?}", at.as_secs_f64(), lasts.as_secs_f64())
    }
}
