//! Draws the faults of a run, as one episode after the other.

use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;

use super::Theme;
use super::coincidence::Coincidence;
use super::features::has_early_snapshots;
use super::hardware::draw_noise;
use super::surge::STEADY;
use crate::member::run::QUEUE;
use crate::model::lab::chaos::plan::Mistake;
use crate::model::simulation::clients::Load;
use crate::model::simulation::clients::reckless::NOTICE_TIME;
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::links::{CLIENTS, Link, Noise};
use crate::model::simulation::cluster::machines::Program;
use crate::model::simulation::cluster::settings::{SLOW_SYNC, Settings};
use crate::model::simulation::faults::fault::{Fault, Moment, Planned};
use crate::model::simulation::faults::mistakes::MIN_MEMBERS;
use crate::model::simulation::random::{magnitude, micros, millis, one_in, one_of, up_to};
use crate::wire::Kind;

/// The time without faults at the beginning of a run, between most episodes, and at its end.
pub const REST: Duration = Duration::from_secs(2);

/// The time at which a duel begins, and its length.
const DUEL_BEGINS: Time = Duration::from_millis(500);
const DUEL_LENGTH: Duration = Duration::from_secs(5);

/// The length of an episode with an operator's mistake.
const MISTAKE_LENGTH: Duration = Duration::from_secs(6);

/// A time that is longer than the usual bound on progress.
const OUTAGE_LENGTH: Duration = Duration::from_secs(6);

/// The time that belongs to the change of [`Coincidence::MissedEpoch`], and to the outage after it.
pub(super) const MISSED_CHANGE: Range<Time> = Duration::from_millis(2_100)..Duration::from_secs(12);

struct Timeline<'a> {
    random: &'a mut Rng,
    cluster: &'a Settings,
    load: &'a Load,
    /// The number of machines.
    members: usize,
    /// The noise during each storm, if there is none all the time.
    storm_noise: Option<Noise>,
    faults: Vec<Planned>,
    /// The time at which the next episode begins.
    now: Time,
}

/// Returns the faults, and the time at which the cluster has had its last rest.
pub(super) fn draw(
    random: &mut Rng,
    theme: Theme,
    coincidence: Option<Coincidence>,
    cluster: &Settings,
    load: &Load,
) -> (Vec<Planned>, Time) {
    let mut noise = draw_noise(random);
    let mut is_always_noisy = one_in(random, 3) && coincidence.is_none();
    match theme {
        // The campaigns of the first election then count as campaigns after the last fault.
        Theme::FarApart if !one_in(random, 4) => return (Vec::new(), Time::ZERO),
        Theme::FarApart => noise.late = 0,
        Theme::Duel => {
            noise =
                Noise { lost: random.u32(..50), late: random.u32(..300), corrupted: 0, ..noise };
            is_always_noisy = true;
        }
        Theme::Storms | Theme::Clocks => {}
    }
    let storm_noise = (!is_always_noisy && random.bool()).then_some(noise);
    let members = cluster.machines.len();
    let mut timeline =
        Timeline { random, cluster, load, members, storm_noise, faults: Vec::new(), now: REST };
    match coincidence {
        Some(Coincidence::MissedEpoch) => timeline.missed_epoch(),
        Some(Coincidence::SurgeWithFaults) => timeline.storms_until(STEADY.end),
        Some(Coincidence::LogOutgrowsMemory) => timeline.primary_without_snapshots(),
        Some(Coincidence::ExpiredElection | Coincidence::Surge) | None => {}
    }
    match theme {
        Theme::Clocks => {
            let sign = one_of(timeline.random, &[1, -1]);
            timeline.clock_step(sign);
            timeline.clock_step(-sign);
            return (timeline.faults, timeline.now);
        }
        Theme::Duel => timeline.duel(),
        Theme::Storms | Theme::FarApart => timeline.episodes(is_always_noisy),
    }
    if is_always_noisy {
        timeline.add(Time::ZERO, timeline.now, Fault::Noise(noise));
    }
    timeline.background();
    timeline.restarts();
    if coincidence == Some(Coincidence::ExpiredElection) {
        // Each candidate then begins at its last snapshot.
        timeline.add(timeline.now, Duration::ZERO, Fault::Reboot(timeline.all_members()));
    } else if timeline.may_show_stuck_fetch() {
        timeline.silent_sender();
    } else if timeline.random.bool() {
        timeline.storm_that_stays();
    } else if cluster.has_spares() || theme == Theme::Storms && one_in(timeline.random, 4) {
        timeline.laggard_in_quorum();
    } else if cluster.has_readers && timeline.leaders() >= 3 {
        timeline.link_that_stays_cut();
    }
    timeline.damage_in_transfer();
    timeline.restart_in_confirmation();
    if coincidence == Some(Coincidence::Surge) {
        timeline.postpone(STEADY.end + REST);
    }
    timeline.faults.sort_by_key(|planned| planned.at);
    (timeline.faults, timeline.now + REST)
}

/// Returns the times at which clients send their commands: at the start, and shortly before faults begin or end.
pub(super) fn bursts(random: &mut Rng, faults: &[Planned]) -> Vec<Time> {
    let mut bursts = vec![Time::ZERO];
    for planned in faults {
        let before = micros(random, 10, 300_000);
        bursts.extend([planned.at, planned.ends_at()].map(|at| at.saturating_sub(before)));
    }
    bursts.sort_unstable();
    bursts
}

impl Timeline<'_> {
    fn add(&mut self, at: Time, lasts: Duration, fault: Fault) {
        self.faults.push(Planned::new(at, lasts, fault));
    }

    fn add_aimed(&mut self, at: Time, lasts: Duration, fault: Fault, moment: Moment) {
        self.faults.push(Planned { trigger: Some(moment), ..Planned::new(at, lasts, fault) });
    }

    /// Lets all faults come later by this time. Those that concern the first start are left out.
    fn postpone(&mut self, by: Duration) {
        self.faults.retain(|planned| !planned.at.is_zero());
        for planned in &mut self.faults {
            planned.at += by;
        }
        self.now += by;
    }

    fn storms_until(&mut self, end: Time) {
        while self.now < end {
            self.storm();
        }
    }

    fn any_member(&mut self) -> usize {
        self.random.usize(..self.members)
    }

    fn all_members(&self) -> Vec<usize> {
        (0..self.members).collect()
    }

    fn leaders(&self) -> usize {
        self.cluster.founders().iter().filter(|machine| machine.has_leader).count()
    }

    fn episodes(&mut self, is_always_noisy: bool) {
        if self.cluster.past == 0 && one_in(self.random, 6) {
            let member = self.any_member();
            let calls = self.random.usize(..60);
            self.add(Time::ZERO, REST / 4, Fault::KillInStart(member, calls));
        } else if self.cluster.past == 0 && !is_always_noisy && self.may_panic() {
            // The first command fails at the first primary. All that it has heard from its peers is about that instance.
            self.add_aimed(Time::ZERO, REST / 2, Fault::Panics(0), Moment::Election);
        }
        for _ in 0..self.random.usize(0..=5) {
            match self.random.u8(..28) {
                0..5 if self.members >= MIN_MEMBERS => self.mistake(),
                5 => {
                    let sign = one_of(self.random, &[1, -1]);
                    self.clock_step(sign);
                }
                6..8 => self.stall(),
                8..13 => self.laggard(),
                13..17 if !is_always_noisy && self.may_panic() => self.panics(),
                _ => self.storm(),
            }
        }
        if is_always_noisy {
            return;
        }
        if self.may_panic() && !self.cluster.has_spares() {
            for _ in 0..self.random.usize(..5) {
                self.brief_panics();
            }
        }
        if self.load.has_reckless_administrator && self.cluster.founding_acceptors() == 5 {
            self.long_isolation();
        }
    }

    /// Returns true if the other leaders can object to a panic within a second.
    fn may_panic(&self) -> bool {
        let cluster = self.cluster;
        self.leaders() > 1
            && matches!(cluster.program, Program::Fragile(_))
            && cluster.network.delay < Duration::from_millis(5)
            && cluster.slowest_sync() < SLOW_SYNC / 5
            && cluster.past <= 100
    }

    /// The state machine of one member fails at every put, as if its disk were full.
    fn panics(&mut self) {
        self.now += REST / 2;
        let lasts = REST * 3 / 4;
        let member = self.random.usize(..self.leaders());
        self.add(self.now, lasts, Fault::Panics(member));
        if one_in(self.random, 3) {
            let after = up_to(self.random, lasts);
            self.add(self.now + after, Duration::ZERO, Fault::Reboot(vec![member]));
        }
        self.now += REST;
    }

    /// Like [`panics`](Self::panics), but short. Most mistakes are made in the moment after the first panic.
    fn brief_panics(&mut self) {
        self.now += REST / 2;
        let lasts = REST / 8;
        if self.cluster.program.features().on_disk {
            // The member ends at the failure. The second restart shows what it has saved then.
            let member = self.random.usize(..self.leaders());
            let after = lasts + up_to(self.random, lasts);
            self.add(self.now, lasts, Fault::Panics(member));
            self.add(self.now + after, Duration::ZERO, Fault::Reboot(vec![member]));
        } else {
            // Only a primary tells clients of a panic.
            self.add_aimed(self.now, lasts, Fault::Panics(0), Moment::Leading);
        }
        self.now += 2 * lasts;
    }

    /// A member is cut off from the others for so long that the primary knows it.
    fn long_isolation(&mut self) {
        let member = self.any_member();
        let lasts = NOTICE_TIME + REST / 2;
        self.add(self.now, lasts, Fault::Cut(self.links_of(member, true, true), 100));
        self.now += lasts;
    }

    /// Several faults come at about the same time, and some wait for their moment.
    fn storm(&mut self) {
        let length = millis(self.random, 200, 10_000);
        for _ in 0..self.random.usize(..4) {
            let lasts = up_to(self.random, length);
            let fault = self.failure_of(0);
            let moment = one_of(self.random, &Moment::ALL);
            self.add_aimed(self.now, lasts, fault, moment);
        }
        self.scatter_faults(length);
        self.now += length + if self.random.bool() { REST } else { Duration::ZERO };
    }

    /// Adds some faults that begin and end within this time.
    fn scatter_faults(&mut self, length: Duration) {
        for _ in 0..self.random.usize(1..=5) {
            let after = up_to(self.random, length);
            let lasts = if one_in(self.random, 3) {
                // This is shorter than an election, as if a supervisor had restarted the member quickly.
                millis(self.random, 1, 100)
            } else {
                up_to(self.random, length - after)
            };
            let fault = self.any_fault();
            self.add(self.now + after, lasts, fault);
        }
        if let Some(noise) = self.storm_noise {
            self.add(self.now, length, Fault::Noise(noise));
        }
    }

    /// A member misses a part of the log. Just when it comes back, the primary fails.
    fn laggard(&mut self) {
        let absence = millis(self.random, 500, 4_000);
        let member = self.any_member();
        let fault = self.failure_of(member);
        self.add(self.now, absence, fault);
        if one_in(self.random, 3) {
            // The laggard needs this snapshot.
            self.add_aimed(
                self.now + absence * 9 / 10,
                absence / 10,
                Fault::DamageSnapshot(0),
                Moment::Leading,
            );
            self.now += absence;
            return;
        }
        self.now += absence - micros(self.random, 100, 100_000);
        let lasts = millis(self.random, 300, 3_000);
        let fault = self.failure_of(0);
        self.add_aimed(self.now, lasts, fault, Moment::Leading);
        self.now += lasts + REST / 2;
    }

    /// A founder is down while a member is added. The primary fails before the founder comes back.
    fn missed_epoch(&mut self) {
        let member = self.random.usize(..self.leaders());
        let fails_at = MISSED_CHANGE.end - OUTAGE_LENGTH;
        let absence = fails_at - self.now + millis(self.random, 50, 500);
        self.add(self.now, absence, Fault::Kill(member, 0));
        self.add_aimed(fails_at, OUTAGE_LENGTH, Fault::Kill(0, 0), Moment::Leading);
        self.now = MISSED_CHANGE.end + REST;
    }

    /// The primary's disk has no room for snapshots, for so long that its log grows too long, and an outage would show.
    fn primary_without_snapshots(&mut self) {
        let lasts = 3 * OUTAGE_LENGTH;
        self.add_aimed(self.now, lasts, Fault::NoSnapshots(0), Moment::Leading);
        self.now += lasts + REST;
    }

    /// All disks stall, or are slow. A long rest or a long outage of the primary then shows whether that still counts.
    fn stall(&mut self) {
        let lasts = Duration::from_millis(self.random.u64(200..6_000));
        if one_in(self.random, 3) {
            for member in 0..self.members {
                self.add(self.now, lasts, Fault::Slow(member, lasts / 3));
            }
        } else {
            self.add(self.now, lasts, Fault::Stall);
        }
        self.now += lasts;
        if self.random.bool() {
            self.now += up_to(self.random, REST);
            let fault = self.lasting_failure();
            self.add_aimed(self.now, OUTAGE_LENGTH, fault, Moment::Leading);
        }
        self.now += OUTAGE_LENGTH;
    }

    fn clock_step(&mut self, sign: i64) {
        let lasts = millis(self.random, 3_000, 6_000);
        let by = magnitude(self.random, 200, 100_000_000) as i64 * sign;
        let members =
            if one_in(self.random, 4) { vec![self.any_member()] } else { self.all_members() };
        for member in members {
            self.add(self.now, lasts, Fault::Step(member, by));
        }
        if !one_in(self.random, 8) {
            // Then only the disks know how far the cluster's time is from the wall clocks.
            let after = millis(self.random, 500, 1_500);
            self.add(self.now + after, Duration::ZERO, Fault::Reboot(self.all_members()));
        }
        self.now += lasts + REST;
    }

    /// An operator makes one mistake while the other members are up, so that they can refuse the member.
    fn mistake(&mut self) {
        let member = self.any_member();
        let fault = if self.cluster.has_spares() {
            // The other mistakes concern the file of the founders.
            Fault::Mistake(member, one_of(self.random, &[Mistake::MadeAnew, Mistake::OlderCopy]))
        } else if one_in(self.random, 6) {
            Fault::DamageJournal(member)
        } else if one_in(self.random, 8) && self.load.mix.own.is_none() {
            Fault::Mistake(member, Mistake::OtherMachine)
        } else {
            Fault::Mistake(member, one_of(self.random, &Mistake::ALL))
        };
        if matches!(fault, Fault::Mistake(..)) && self.random.bool() {
            let other = (member + self.random.usize(1..self.members)) % self.members;
            let delay = Duration::from_millis(self.random.u64(1..1_000));
            if matches!(fault, Fault::Mistake(_, Mistake::OlderCopy))
                && self.members == 3
                && !self.cluster.has_spares()
            {
                self.hide_copy(member, other, delay / 20);
            } else {
                // Another member, maybe the primary, fails at the time when the mistaken one would take part.
                let failure = one_of(self.random, &[Fault::Pause(other), Fault::Kill(other, 0)]);
                self.add(self.now + MISTAKE_LENGTH / 2 + delay, MISTAKE_LENGTH / 6, failure);
            }
        }
        self.add(self.now, MISTAKE_LENGTH, fault);
        self.now += MISTAKE_LENGTH + REST;
    }

    /// Hides an older copy in a cluster of three. The member is down while its disks are copied, and starts again. The
    /// third member is up for one `moment`, so that it can hear of that start, and is then down while the member saves
    /// more. When the member starts from the copy, the third one comes back, and `other`, which knows better, is paused.
    fn hide_copy(&mut self, member: usize, other: usize, moment: Duration) {
        let half = MISTAKE_LENGTH / 2;
        self.add(self.now, Duration::ZERO, Fault::Kill(member, 0));
        self.add(self.now + moment, half - moment, Fault::Stop(3 - member - other));
        self.add(self.now + half, half, Fault::Pause(other));
    }

    /// Each fault lasts for about one election, and the next one does not wait for its end.
    fn duel(&mut self) {
        use Moment::{Campaign, Choice, Election, Promise, Proposal, Read};
        self.now = DUEL_BEGINS;
        while self.now < DUEL_BEGINS + DUEL_LENGTH {
            let lasts = Duration::from_millis(self.random.u64(150..600));
            let fault = match self.random.u8(..8) {
                0 => Fault::Kill(0, self.random.usize(..4)),
                1 => Fault::Power(vec![0]),
                2 | 3 => Fault::Pause(0),
                _ => Fault::Cut(self.links_of(0, true, true), 100),
            };
            if one_in(self.random, 5) {
                let cut = self.any_cut();
                self.add(self.now, lasts, cut);
            } else {
                let moments =
                    [Proposal, Proposal, Proposal, Read, Choice, Election, Campaign, Promise];
                let moment = one_of(self.random, &moments);
                self.add_aimed(self.now, lasts, fault, moment);
            }
            self.now += Duration::from_millis(self.random.u64(100..500));
        }
    }

    /// Adds what goes on beside the episodes.
    fn background(&mut self) {
        if self.load.backup_pause.is_some() && self.random.bool() {
            let member = self.any_member();
            self.add(Time::ZERO, self.now, Fault::NoSnapshots(member));
        }
        if self.cluster.has_keys && one_in(self.random, 3) {
            let at = up_to(self.random, self.now / 2);
            self.add(at, self.now / 2, Fault::RotateKeys);
        }
        let has_versions =
            matches!(self.cluster.program, Program::Fragile(features) if features.has_versions);
        // A member that an operator has rolled back may end, and a mistake needs all others.
        let may_roll_back = !self.faults.iter().any(|planned| planned.fault.is_mistake());
        for member in (0..self.members).filter(|_| has_versions) {
            let at = up_to(self.random, self.now);
            match self.random.u8(..6) {
                0 | 1 => self.add(Time::ZERO, at, Fault::OldProgram(member)),
                2 if may_roll_back => {
                    self.add(at / 2, self.now - at / 2, Fault::OldProgram(member))
                }
                // At a later time, the old program would find the new version in a snapshot, and not start at all.
                3 if may_roll_back => {
                    self.add_aimed(Time::ZERO, self.now, Fault::RollBack(0), Moment::Activation)
                }
                _ => {}
            }
        }
    }

    /// Adds restarts that wait for a rare moment, however long that takes. Sometimes all members restart at the end, so
    /// that the run goes on from what its faults have left on the disks.
    fn restarts(&mut self) {
        for _ in 0..self.random.usize(..6) {
            let at = up_to(self.random, self.now * 3 / 4);
            let fault = match self.random.u8(..6) {
                0 => Fault::Reboot(self.all_members()),
                1 => Fault::KillInStart(0, magnitude(self.random, 1, 60) as usize - 1),
                _ => Fault::Reboot(vec![0]),
            };
            let moment = one_of(self.random, &Moment::RARE);
            self.add_aimed(at, self.now - at, fault, moment);
        }
        if one_in(self.random, 3) {
            self.add(self.now, Duration::ZERO, Fault::Reboot(self.all_members()));
            self.now += REST / 4;
        }
    }

    /// Damages a snapshot just when it is offered to a peer. A leader with a machine on disk keeps no view of that
    /// state, so it must replace the file by a later one.
    fn damage_in_transfer(&mut self) {
        // Members do not change any more once a snapshot is damaged.
        if self.cluster.program.features().on_disk
            && !self.cluster.has_spares()
            && self.random.bool()
        {
            let moment = Moment::Frame(Kind::Transfer);
            self.add_aimed(Time::ZERO, self.now, Fault::DamageSnapshot(0), moment);
        }
    }

    /// Restarts a primary that has just begun to tell a client how much a backup must contain. It then knows less.
    fn restart_in_confirmation(&mut self) {
        if self.load.backup_pause.is_some() && self.random.bool() {
            let at = up_to(self.random, self.now / 2);
            self.add_aimed(at, self.now / 4, Fault::Reboot(vec![0]), Moment::Confirmation);
        }
    }

    /// A member misses a part of the log, and maybe some epochs. Just before it comes back, the primary fails for good.
    /// So the others need the laggard, and nobody is there who would bring it up to date unasked.
    fn laggard_in_quorum(&mut self) {
        let member = self.random.usize(..self.cluster.founders().len());
        let absence = millis(self.random, 500, 2_500);
        let fault = self.failure_of(member);
        self.add(self.now, absence, fault);
        self.now += absence - micros(self.random, 30_000, 100_000);
        self.add_failure_that_stays(Duration::ZERO, Moment::Leading);
    }

    /// Returns true if a laggard soon needs a snapshot, two leaders can send one, and somebody waits for the laggard.
    fn may_show_stuck_fetch(&self) -> bool {
        let cluster = self.cluster;
        let makes_snapshots = has_early_snapshots(cluster) && self.load.probe_pause.is_some();
        makes_snapshots && self.leaders() >= 3 && cluster.has_readers
    }

    /// A leader misses a part of the log, and is not heard any more just when it begins to fetch a snapshot. The others
    /// make later snapshots. Before it is heard again, the sender is cut off for good.
    fn silent_sender(&mut self) {
        let member = self.random.usize(1..self.leaders());
        let absence = millis(self.random, 1_000, 2_500);
        self.add(self.now, absence, Fault::Stop(member));
        self.now += absence;
        let offer = Moment::Frame(Kind::Transfer);
        let moment = one_of(self.random, &[Moment::Chunk, offer, offer]);
        self.add_aimed(self.now, REST, Fault::Cut(self.links_of(member, false, true), 100), moment);
        self.now += REST * 9 / 10;
        let planned = Planned::new(self.now, REST, Fault::Cut(self.links_of(0, true, true), 100));
        self.faults.push(Planned { trigger: Some(Moment::Leading), stays: true, ..planned });
    }

    /// A follower is cut off from the primary alone, for good. Only a relay can serve its readers.
    fn link_that_stays_cut(&mut self) {
        let member = self.random.usize(1..self.leaders());
        let both = [(0, member), (member, 0)];
        let links = one_of(self.random, &[&both[..], &both[..1], &both[1..]]);
        let planned = Planned::new(self.now, REST, Fault::Cut(links.to_vec(), 100));
        self.faults.push(Planned { trigger: Some(Moment::Leading), stays: true, ..planned });
    }

    /// Adds a failure that waits for its moment, and outlasts the rest after the last fault.
    fn add_failure_that_stays(&mut self, length: Duration, moment: Moment) {
        let fault = self.lasting_failure();
        let planned = Planned::new(self.now, length + REST, fault);
        self.faults.push(Planned { trigger: Some(moment), stays: true, ..planned });
        self.now += length;
    }

    /// The faults of a last storm stay at a minority of the members, as in the liveness mode of TigerBeetle's simulator.
    /// A fault that ends by itself hides a member that keeps the others from working, such as a deaf primary.
    fn storm_that_stays(&mut self) {
        let length = millis(self.random, 100, 3_000);
        if self.random.bool() {
            let moment = match self.random.u8(..3) {
                0 | 1 if self.load.has_learners => Moment::Handover,
                0 => one_of(self.random, &Moment::ALL),
                _ => Moment::Leading,
            };
            self.add_failure_that_stays(length, moment);
            return;
        }
        let minority = self.minority();
        let first = self.faults.len();
        self.scatter_faults(length);
        for member in &minority {
            if !one_in(self.random, 6) {
                let after = up_to(self.random, length);
                let fault = self.failure_of(*member);
                self.add(self.now + after, length - after, fault);
            }
        }
        for planned in &mut self.faults[first..] {
            planned.stays = concerns_only(&planned.fault, &minority);
        }
        self.now += length;
    }

    /// Draws founders without which the others have both quorums of acceptors, and a majority of the leaders.
    fn minority(&mut self) -> Vec<usize> {
        let founders = self.cluster.founders();
        let acceptors = self.cluster.founding_acceptors();
        let quorum =
            self.cluster.quorums.map_or(acceptors / 2 + 1, |(phase1, phase2)| phase1.max(phase2));
        let mut spare_leaders = (self.leaders() - 1) / 2;
        let mut spare_acceptors = acceptors - quorum;
        let mut members: Vec<usize> = (0..founders.len()).collect();
        self.random.shuffle(&mut members);
        members.retain(|member| {
            let leaders = usize::from(founders[*member].has_leader);
            let acceptors = usize::from(founders[*member].has_acceptor);
            let is_spare = leaders <= spare_leaders && acceptors <= spare_acceptors;
            if is_spare {
                spare_leaders -= leaders;
                spare_acceptors -= acceptors;
            }
            is_spare
        });
        members
    }

    /// Draws a failure of member 0 that is meant to last. Often the member is deaf: the others still hear it, and it has no
    /// request that would show it that something is wrong.
    fn lasting_failure(&mut self) -> Fault {
        if !one_in(self.random, 3) {
            return self.failure_of(0);
        }
        Fault::Cut([self.links_of(0, true, false), vec![(CLIENTS, 0)]].concat(), 100)
    }

    /// Draws a fault that takes this member out.
    fn failure_of(&mut self, member: usize) -> Fault {
        match self.random.u8(..9) {
            0 => Fault::Kill(member, self.random.usize(..4)),
            1 => Fault::Power(vec![member]),
            2 => Fault::Stop(member),
            3 => Fault::Pause(member),
            _ => {
                let (is_deaf, is_mute) =
                    one_of(self.random, &[(true, true), (true, false), (false, true)]);
                let mut links = self.links_of(member, is_deaf, is_mute);
                if self.random.bool() {
                    links.extend(is_deaf.then_some((CLIENTS, member)));
                    links.extend(is_mute.then_some((member, CLIENTS)));
                }
                Fault::Cut(links, 100)
            }
        }
    }

    /// Returns the links to a member from the others, those from it to the others, or both.
    fn links_of(&self, member: usize, inbound: bool, outbound: bool) -> Vec<Link> {
        self.links(|from, to| inbound && to == member || outbound && from == member)
    }

    fn links(&self, includes: impl Fn(usize, usize) -> bool) -> Vec<Link> {
        let all = (0..self.members).flat_map(|from| (0..self.members).map(move |to| (from, to)));
        all.filter(|(from, to)| from != to && includes(*from, *to)).collect()
    }

    fn any_fault(&mut self) -> Fault {
        let member = self.any_member();
        match self.random.u8(..38) {
            0..6 => Fault::Kill(member, magnitude(self.random, 1, 100) as usize - 1),
            // Sometimes there are more datagrams than the largest queue can hold.
            6..8 => Fault::Flood(member, magnitude(self.random, 100, 3 * QUEUE as u64) as usize),
            8..10 => Fault::Stop(member),
            10..12 => Fault::Power(self.all_members()),
            12..16 => Fault::Power(vec![member]),
            16..20 => Fault::Pause(member),
            20..27 => self.any_cut(),
            27..29 => Fault::Slow(member, millis(self.random, 5, 5_000)),
            29 => Fault::Stall,
            30..32 => Fault::Full(member),
            32..34 => Fault::Twice(member),
            34..36 => Fault::Fail(member),
            _ => Fault::DamageSnapshot(member),
        }
    }

    fn any_cut(&mut self) -> Fault {
        let one = self.any_member();
        let other = self.any_member();
        let sides: Vec<bool> = (0..self.members).map(|_| self.random.bool()).collect();
        let links = match self.random.u8(..6) {
            0 => return Fault::Cut(self.links(|_, _| true), self.random.u32(5..50)),
            1 => self.links_of(one, true, true),
            2 => self.links_of(one, true, false),
            3 => self.links_of(one, false, true),
            4 => vec![(one, other), (other, one)],
            _ => self.links(|from, to| sides[from] != sides[to]),
        };
        Fault::Cut(links, 100)
    }
}

/// Returns true for a fault that can last, and that leaves all members but these sound and connected.
fn concerns_only(fault: &Fault, members: &[usize]) -> bool {
    match fault {
        Fault::Power(all) => all.iter().all(|member| members.contains(member)),
        Fault::Cut(links, _) => {
            links.iter().all(|(from, to)| members.contains(from) || members.contains(to))
        }
        Fault::Kill(member, _)
        | Fault::Stop(member)
        | Fault::Pause(member)
        | Fault::Slow(member, _)
        | Fault::Full(member) => members.contains(member),
        _ => false,
    }
}
