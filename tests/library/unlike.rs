//! Tests of whole members whose machines are unlike: their clocks differ or step, or only some state machines panic.
//! In a [`Lab`], time is virtual, and each datagram takes a millisecond.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use stateright::actor::Id;

use super::common::{Cluster, three_members};
use crate::env::folder::Folder;
use crate::env::{Clock, Environment};
use crate::host::Host;
use crate::host::services::Prepared;
use crate::member::Installation;
use crate::membership::party::Party;
use crate::model::simulation::cluster::environment::{Disks, Seeded, VirtualClock};
use crate::net::pump::Turn;
use crate::net::udp::Transport;
use crate::paxos::{Command, Message, Node, leader};
use crate::status::{Concerns, Report, RoleFinding, StatusRequest};
use crate::storage::journal::disk::DiskJournal;
use crate::storage::snapshots::{Transfer, is_snapshot};
use crate::wire::datagram::Datagram;
use crate::wire::me::Me;
use crate::wire::{Framed, encode_one, open};
use crate::*;

const DAY: i64 = 86_400_000;

/// A clock whose wall time is ahead by so many milliseconds.
#[derive(Clone, Debug)]
struct Wall(VirtualClock, Arc<AtomicI64>);

impl Clock for Wall {
    fn now(&self) -> Instant {
        self.0.now()
    }

    fn since_1970(&self) -> Duration {
        let ahead = 1000 * DAY + self.1.load(Ordering::Relaxed);
        self.0.elapsed() + Duration::from_millis(ahead as u64)
    }
}

#[derive(Clone, Default)]
struct Wire(Arc<Mutex<Vec<Vec<u8>>>>);

impl Transport for Wire {
    fn id(&self, _: SocketAddr) -> Id {
        Id::from(1)
    }

    fn send(&self, _: Id, bytes: &[u8]) -> io::Result<()> {
        self.0.lock().unwrap().push(bytes.to_vec());
        Ok(())
    }
}

struct Computer {
    wall: Wall,
    disks: Disks,
    environment: Environment,
    /// The leader first, if there is one; empty while the member is down.
    hosts: Vec<Host<Node, Wire, DiskJournal>>,
}

pub(super) struct Lab {
    pub(super) config: ClusterConfig,
    /// Frames to these roles are lost if they have more than so many bytes.
    pub(super) narrow: BTreeMap<Party, usize>,
    clock: VirtualClock,
    wire: Wire,
    computers: Vec<Computer>,
    /// The frames that have reached the client.
    inbox: Vec<Vec<u8>>,
    requests: u64,
}

impl Lab {
    /// Three members, which do not run yet. The first of them have leaders.
    pub(super) fn new(leaders: usize, snapshot: u64) -> Self {
        let mut config: ClusterConfig =
            ClusterConfig::sample("lab", 3, 7000).unwrap().parse().unwrap();
        config.members.iter_mut().skip(leaders).for_each(|member| member.leader = None);
        config.limits.snapshot = snapshot;
        let clock = VirtualClock::default();
        let computer = |(seed, member): (u64, &MemberConfig)| {
            let (wall, disks) = (Wall(clock.clone(), Arc::default()), Disks::default());
            let random = Arc::new(Seeded::new(seed));
            let environment =
                Environment::new(Arc::new(wall.clone()), random, Arc::new(disks.clone()));
            let installed = Installation::new(&config, Path::new("/"), &member.name, &environment);
            installed.unwrap().create_journals().unwrap();
            Computer { wall, disks, environment, hosts: Vec::new() }
        };
        let computers = (0..).zip(&config.members).map(computer).collect();
        let (narrow, wire) = Default::default();
        Lab { config, narrow, clock, wire, computers, inbox: Vec::new(), requests: 0 }
    }

    pub(super) fn start(&mut self, member: usize, machine: impl StateMachine) {
        let Computer { environment, hosts, .. } = &mut self.computers[member];
        hosts.clear();
        let (name, machine) = (&self.config.members[member].name, AnyStateMachine::new(machine));
        let installed = Installation::new(&self.config, Path::new("/"), name, environment).unwrap();
        let prepare = |(kind, _)| installed.prepare(kind, &machine, &[].into()).unwrap().role;
        let mut roles: Vec<_> = installed.roles().map(prepare).collect();
        Prepared::together(roles.iter_mut().collect());
        let start =
            |role| Host::start(role, self.wire.clone(), Arc::default(), environment.clone());
        hosts.extend(roles.into_iter().map(|role| start(role).unwrap()));
    }

    pub(super) fn stop(&mut self, member: usize) {
        self.computers[member].hosts.clear();
    }

    pub(super) fn pass(&mut self, millis: u64) {
        for _ in 0..millis {
            self.clock.pass(Duration::from_millis(1));
            let frames = std::mem::take(&mut *self.wire.0.lock().unwrap());
            let mut frames: Vec<_> =
                frames.iter().map(|it| (open(it).unwrap().header.to, it)).collect();
            frames.retain(|(to, frame)| self.narrow.get(to).is_none_or(|max| frame.len() <= *max));
            let to =
                |party| frames.iter().filter(move |(to, _)| *to == party).map(|it| it.1.clone());
            self.inbox.extend(to(Party::Client));
            for host in self.computers.iter_mut().flat_map(|it| &mut it.hosts) {
                let from = ([10, 0, 0, 1], 9).into();
                let mut batch: Vec<_> =
                    to(host.me().party()).map(|it| Datagram::new(from, it)).collect();
                if !batch.is_empty() || host.deadline().is_some_and(|at| at <= self.clock.now()) {
                    host.turn(&mut batch).unwrap();
                    host.take_local(&mut batch);
                    self.wire.0.lock().unwrap().extend(batch.into_iter().map(|it| it.bytes));
                }
            }
        }
    }

    pub(super) fn actors(&self, member: usize) -> impl Iterator<Item = &Node> {
        self.computers[member].hosts.iter().map(|host| &host.core.actor)
    }

    pub(super) fn leader(&self, member: usize) -> Option<&leader::State> {
        self.computers[member].hosts.first()?.state().as_leader()
    }

    pub(super) fn primary(&self) -> Option<usize> {
        (0..3).find(|member| self.leader(*member).is_some_and(leader::State::is_current))
    }

    /// Lets the primary hand over until this member is primary.
    pub(super) fn elect(&mut self, member: usize) {
        for _ in 0..50 {
            self.pass(300);
            match self.primary() {
                Some(primary) if primary == member => return,
                Some(primary) => drop(self.computers[primary].hosts[0].hand_over()),
                None => {}
            }
        }
        panic!("{member} is not elected");
    }

    /// Sends a client's message to the leader of this member.
    pub(super) fn send(&self, member: usize, message: &impl Framed) {
        let client = Me::new(Party::Client, Arc::new(self.config.identity()));
        let header = client.header(RoleKind::Leader.party(member), 0);
        self.wire.send(Id::from(1), &encode_one(header, message).unwrap()).unwrap();
    }

    /// Sends a message to the leaders of these members, and returns the answers of the next milliseconds.
    fn exchange<T: Framed>(&mut self, to: &[usize], message: &impl Framed, millis: u64) -> Vec<T> {
        to.iter().for_each(|member| self.send(*member, message));
        self.pass(millis);
        self.inbox
            .drain(..)
            .flat_map(|it| open(&it).unwrap().messages().unwrap_or_default())
            .collect()
    }

    /// Repeats a request to all leaders for up to two seconds.
    pub(super) fn ask(&mut self, payload: &[u8]) -> Option<Answer> {
        let id = RequestId { client: ClientId::original(1), sequence: self.requests };
        let request =
            Message::Request(Command { id, acknowledged: id.sequence, payload: payload.into() });
        self.requests += 1;
        (0..100).find_map(|_| {
            self.exchange(&[0, 1, 2], &request, 20).into_iter().find_map(|answer| match answer {
                Message::Reply { id: of, done } if of == id => Some(done.answer),
                _ => None,
            })
        })
    }

    fn concerns(&mut self, member: usize) -> Concerns {
        match self.exchange(&[member], &StatusRequest::Noticed, 3).into_iter().next() {
            Some(Report::Concerns(concerns)) => concerns,
            _ => Concerns::default(),
        }
    }

    /// What the leader of this member reports, apart from good news.
    pub(super) fn findings(&mut self, member: usize) -> Vec<RoleFinding> {
        let reports = self.exchange(&[member], &StatusRequest::Noticed, 3);
        let findings = reports.into_iter().find_map(|report| match report {
            Report::Findings(findings) => Some(findings),
            _ => None,
        });
        let mut findings = findings.expect("the leader answers");
        findings.retain(|finding| finding.state > HealthState::Healthy);
        findings
    }

    fn differing(&mut self) -> Vec<usize> {
        self.pass(100);
        (0..3).filter(|member| self.concerns(*member).differs.is_some()).collect()
    }

    pub(super) fn leaders_disk(
        &self,
        member: usize,
    ) -> crate::model::simulation::cluster::disk::Disk {
        let data = Path::new("/").join(&self.config.members[member].data);
        self.computers[member].disks.at(&data.join("leader"))
    }

    fn step(&self, member: usize, millis: i64) {
        self.computers[member].wall.1.fetch_add(millis, Ordering::Relaxed);
    }
}

/// Counts commands. It panics at "poison", and at "large" if its disk is full.
#[derive(Clone)]
struct Count<const IS_FULL: bool>(u8);

const WELL: Count<false> = Count(0);
const FULL: Count<true> = Count(0);

impl<const IS_FULL: bool> StateMachine for Count<IS_FULL> {
    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        if command == b"poison" || IS_FULL && command == b"large" {
            resume_unwind(Box::new("this prints nothing"));
        }
        self.0 += 1;
        vec![self.0]
    }

    fn snapshot(&self) -> Vec<u8> {
        vec![self.0]
    }

    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        Ok(Count(snapshot[0]))
    }
}

fn count(count: u8) -> Option<Answer> {
    Some(Answer::Reply([count].into()))
}

/// A cluster in which these members have a full disk, and that has counted to 1.
fn counting(leaders: usize, snapshot: u64, full: &[usize], primary: usize) -> Lab {
    let mut lab = Lab::new(leaders, snapshot);
    for member in 0..3 {
        if full.contains(&member) { lab.start(member, FULL) } else { lab.start(member, WELL) }
    }
    lab.elect(primary);
    assert_eq!(lab.ask(b"small"), count(1));
    lab
}

#[test]
fn whoever_panics_where_another_leader_applies_differs_and_a_restart_mends_it() {
    for (leaders, full) in [(2, &[1][..]), (2, &[0]), (3, &[0]), (3, &[0, 1]), (3, &[1, 2])] {
        let mut lab = counting(leaders, 1, full, 0);
        assert_eq!([lab.ask(b"large"), lab.ask(b"small")], [count(2), count(3)], "{full:?}");
        assert_eq!(lab.differing(), full);
        let backup = lab.exchange(&full[..1], &Transfer::Want(Instance(0)), 3);
        assert!(matches!(&backup[..], [Transfer::Failed(why)] if why.contains("another state")));
        full.iter().for_each(|member| lab.start(*member, WELL));
        lab.elect(full[0]);
        assert_eq!((lab.ask(b"small"), lab.differing()), (count(4), vec![]), "{full:?}");
    }
}

#[test]
fn a_leader_that_differs_serves_nobody_even_alone_and_after_a_restart() {
    let mut lab = counting(2, 1 << 20, &[1], 0);
    assert_eq!((lab.ask(b"large"), lab.differing()), (count(2), vec![1]));
    lab.stop(0);
    assert_eq!((lab.ask(b"small"), lab.primary()), (None, None));
    lab.start(1, FULL);
    assert_eq!((lab.ask(b"small"), lab.differing()), (None, vec![1]));
    lab.start(1, WELL);
    assert!(matches!(lab.ask(b"small"), Some(Answer::Reply(it)) if it[0] >= 3));
    assert_eq!(lab.leader(1).unwrap().executor().panics().1, 0);
}

#[test]
fn a_panic_at_all_leaders_is_an_answer_and_a_silent_leader_delays_it_once() {
    let mut lab = counting(3, 1, &[], 0);
    let poison = |lab: &mut Lab| {
        let began = lab.clock.elapsed();
        assert_eq!(lab.ask(b"poison"), Some(Answer::Panicked));
        (lab.clock.elapsed() - began).as_millis() / 100
    };
    assert_eq!(poison(&mut lab), 0);
    lab.stop(2);
    assert_eq!([poison(&mut lab), poison(&mut lab)], [10, 0]);
    lab.start(2, WELL);
    lab.elect(2);
    assert_eq!((lab.ask(b"small"), lab.differing()), (count(2), vec![]));
}

/// Its client was told that the command has no effect, and never will have one.
#[test]
fn a_panic_of_most_leaders_is_final() {
    let mut lab = counting(3, 1 << 20, &[0, 1], 0);
    lab.stop(2);
    assert_eq!(lab.ask(b"large"), Some(Answer::Panicked));
    lab.start(0, WELL);
    lab.elect(0);
    assert_eq!((lab.ask(b"small"), lab.differing()), (count(2), vec![]));
    lab.start(2, WELL);
    lab.pass(500);
    assert_eq!(lab.differing(), [2]);
    lab.start(2, WELL);
    lab.elect(2);
    assert_eq!((lab.ask(b"small"), lab.differing()), (count(3), vec![]));
}

#[test]
fn a_snapshot_with_a_difference_keeps_its_leader_out_until_it_is_removed() {
    let mut lab = counting(2, 1 << 20, &[1], 1);
    lab.stop(0);
    lab.config.limits.snapshot = 1;
    lab.start(1, FULL);
    assert_eq!(lab.ask(b"large"), Some(Answer::Panicked), "nobody knows better");
    assert_eq!(lab.ask(b"small"), count(2));
    lab.start(0, WELL);
    lab.pass(1500);
    assert_eq!(lab.differing(), [1]);
    lab.start(1, WELL);
    lab.pass(500);
    assert_eq!(lab.differing(), [1]);
    lab.stop(1);
    let mut disk = lab.leaders_disk(1);
    disk.files().keys().filter(|it| is_snapshot(it)).for_each(|it| disk.remove(it).unwrap());
    lab.start(1, WELL);
    lab.elect(1);
    assert_eq!((lab.ask(b"small"), lab.differing()), (count(4), vec![]));
}

#[test]
fn a_snapshot_from_after_the_mending_restart_is_not_doubted() {
    let mut lab = counting(2, 1, &[1], 0);
    assert_eq!((lab.ask(b"large"), lab.differing()), (count(2), vec![1]));
    let kept = |lab: &Lab| lab.leader(1).unwrap().snapshots().kept_until();
    let before = kept(&lab);
    lab.start(1, WELL);
    lab.pass(300);
    assert!(kept(&lab) > before);
    lab.start(1, WELL);
    assert_eq!((lab.ask(b"small"), lab.differing()), (count(3), vec![]));
}

#[test]
fn a_state_that_differs_is_not_rescued() {
    let mut config = three_members("rescue");
    config.members.truncate(1);
    let mut cluster = Cluster::start_with(config, WELL);
    let done = Client::new(&cluster.config).unwrap().propose(b"large", Duration::from_secs(60));
    let Ok(Outcome::Done(Done { instance, .. })) = done else { panic!("{done:?}") };
    cluster.stop();
    let file = cluster.folder.join(&cluster.config.members[0].data).join("leader/panics");
    std::fs::write(file, format!("differs {}\n", instance.0)).unwrap();
    let read = |machine| Rescued::read(&cluster.config, &cluster.folder, "n1", &machine, false);
    assert!(matches!(read(AnyStateMachine::new(FULL)), Err(RescueError::Differs(..))));
    assert_eq!(read(AnyStateMachine::new(WELL)).unwrap().commands, 1);
}

/// A host checks at each turn that its chain ends where its log ends.
#[test]
fn a_backup_in_the_turn_of_a_snapshot_leaves_it_the_right_chain() {
    let mut lab = counting(3, 1, &[], 0);
    let end = lab.leader(0).unwrap().learner().first_unchosen();
    for number in [2, 3] {
        let id = RequestId { client: ClientId::original(number), sequence: 0 };
        lab.send(0, &Message::Request(Command { id, acknowledged: 0, payload: [][..].into() }));
    }
    for _ in 0..20 {
        lab.exchange::<Transfer>(&[0], &Transfer::Want(end.plus(2)), 1);
    }
    assert_eq!(lab.leader(0).unwrap().snapshots().kept_until(), end.next());
    lab.start(0, WELL);
    lab.elect(0);
    assert_eq!(lab.ask(b"small"), count(4));
}

/// A cluster whose first member is primary, and that has just given out a lock for four seconds.
fn locked(ahead: [i64; 3]) -> Lab {
    let mut lab = Lab::new(3, 1 << 20);
    for (member, ahead) in ahead.into_iter().enumerate() {
        lab.step(member, ahead);
        lab.start(member, KvStore::default());
    }
    lab.elect(0);
    lab.pass(1200);
    let (key, value, expire) = (b"lock".into(), Vec::new(), Some(Duration::from_secs(4)));
    let lock = KvOperation::Set { key, value, condition: KvCondition::Absent, expire };
    assert!(lab.ask(&KvOperation::encode(&[lock]).unwrap()).is_some());
    lab
}

/// Checks that the lock ends four seconds after this time.
fn lasts_its_time(lab: &mut Lab, began: Duration) {
    let keys = |lab: &Lab| {
        let machine = lab.leader(lab.primary().unwrap()).unwrap().executor().machine();
        machine.downcast_ref::<KvStore>().unwrap().count()
    };
    lab.pass(3900 - (lab.clock.elapsed() - began).as_millis() as u64);
    assert_eq!(keys(lab), 1);
    lab.pass(200);
    assert_eq!(keys(lab), 0);
}

#[test]
fn a_lock_lasts_its_time_when_all_clocks_step_and_the_primary_restarts() {
    for step in [-DAY, DAY] {
        let mut lab = locked([0; 3]);
        let began = lab.clock.elapsed();
        (0..3).for_each(|member| lab.step(member, step));
        lab.pass(200);
        let clocks = lab.concerns(0).clocks;
        assert_eq!(clocks.step, Some((step, 0)));
        assert!(clocks.time_ahead.is_some_and(|ahead| (ahead + step).abs() < 10), "{clocks:?}");
        lab.start(0, KvStore::default());
        lab.elect(0);
        lasts_its_time(&mut lab, began);
        lab.pass(200);
        assert_eq!(lab.concerns(0).clocks.time_ahead, None, "nothing waits for the time any more");
    }
}

#[test]
fn a_lock_lasts_its_time_when_all_members_restart_after_a_step() {
    for step in [-DAY, DAY] {
        let mut lab = locked([0; 3]);
        let began = lab.clock.elapsed();
        (0..3).for_each(|member| lab.step(member, step));
        lab.pass(200);
        (0..3).for_each(|member| lab.start(member, KvStore::default()));
        lasts_its_time(&mut lab, began);
    }
}

#[test]
fn a_lock_lasts_its_time_under_a_primary_with_another_clock_and_that_is_reported() {
    for ahead in [-DAY, DAY] {
        let mut lab = locked([0, ahead, 0]);
        let began = lab.clock.elapsed();
        let offsets = lab.concerns(0).clocks.offsets;
        assert!(
            matches!(offsets[..], [(Party::Leader(LeaderId(1)), by)] if (by - ahead).abs() < 10)
        );
        lab.elect(1);
        lasts_its_time(&mut lab, began);
    }
}

/// Replies with the time of the log.
#[derive(Clone)]
pub(super) struct Watch;

impl StateMachine for Watch {
    fn apply(&mut self, _: &[u8]) -> Vec<u8> {
        unreachable!("members know the context")
    }

    fn apply_at(&mut self, context: Context, _: &[u8], reply: &mut Vec<u8>) {
        reply.extend(context.time.as_secs().to_le_bytes());
    }

    fn reads_time() -> bool {
        true
    }

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(_: &[u8]) -> Result<Self, RestoreError> {
        Ok(Watch)
    }
}

#[test]
fn a_tick_leaves_the_only_waiting_place_to_its_command() {
    let mut lab = Lab::new(3, 1 << 20);
    lab.config.limits.waiting = 1;
    (0..3).for_each(|member| lab.start(member, Watch));
    lab.elect(0);
    assert!(lab.ask(b"").is_some());
}

#[test]
fn the_time_of_the_log_goes_on_evenly_through_steps_and_restarts() {
    let mut lab = Lab::new(3, 1 << 20);
    (0..3).for_each(|member| lab.start(member, Watch));
    let mut seconds = Vec::new();
    for (step, restarts) in [(0, false), (DAY, false), (-2 * DAY, false), (0, true), (0, false)] {
        (0..3).for_each(|member| lab.step(member, step));
        (0..3).filter(|_| restarts).for_each(|member| lab.start(member, Watch));
        lab.pass(2000);
        let Some(Answer::Reply(time)) = lab.ask(b"") else { panic!("no time") };
        seconds.push(u64::from_le_bytes(time[..].try_into().unwrap()));
    }
    assert!(seconds.windows(2).all(|it| (it[0] + 1..=it[0] + 3).contains(&it[1])), "{seconds:?}");
}

#[test]
fn a_command_that_waits_for_a_new_cluster_gets_the_newest_version() {
    let mut lab = Lab::new(3, u64::MAX);
    for member in 0..3 {
        lab.start(member, super::common::Sum::<2>::default());
    }
    let id = RequestId { client: ClientId::original(1), sequence: 0 };
    let request = Message::Request(Command { id, acknowledged: 0, payload: [].into() });
    let first_reply = (0..2000).find_map(|_| {
        lab.exchange(&[0, 1, 2], &request, 1).into_iter().find_map(|answer| match answer {
            Message::Reply { done, .. } => Some(done.answer),
            _ => None,
        })
    });
    let in_version_2 = [&2_u32.to_le_bytes()[..], &2_u64.to_le_bytes()].concat();
    assert_eq!(first_reply, Some(Answer::Reply(in_version_2.into())));
}
