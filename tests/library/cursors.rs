//! Stateright exhausts two members behind the real cursors, whose windows hold one decree.
//!
//! Their link keeps the order of the log's messages, as QUIC does, but for a few faults: it loses, repeats or reorders a
//! message, or the second member restarts. From each state, the members must get the whole log once the faults end.

use std::collections::VecDeque;

use stateright::actor::{Command, Id};
use stateright::{Checker, Model, Property};
use synod_paxos::{Instance, Message, Quorums, State, Timer};
use synod_systems::system::{Bounds, LeaderBounds};
use synod_systems::systems::{BASE, follower, founder};

use super::hosted::{Carried, Effects, Host, Hosted};
use crate::host::peers::cursor::Window;
use crate::host::peers::sender::Settings;
use crate::host::peers::shared::{Common, Shared};
use crate::wire::log::LogMessage;

const COMMANDS: u64 = 2;
const WINDOW: Window = Window { bytes: 1, probes: 1 };

/// The actors are the two leaders, and then their acceptors.
const PRIMARY: usize = 0;

fn member_of(actor: Id) -> usize {
    usize::from(actor) % 2
}

struct System {
    hosted: Vec<Hosted>,
    faults: u8,
    timeouts: u8,
    /// A mutant: no probe is sent.
    loses_probes: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Cluster {
    hosts: Vec<Host>,
    commons: [Common; 2],
    /// What is on its way to each member, with its sender and its addressee.
    links: [VecDeque<(Id, Id, Carried)>; 2],
    /// The number of decrees that have crossed the link in full, until the first fault.
    decrees_sent: u64,
    faults: u8,
    timeouts: u8,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    /// These concern the first message to this member.
    Deliver(usize),
    Lose(usize),
    Repeat(usize),
    Delay(usize),
    Restart,
    TimeOut(Timer),
}

impl System {
    fn new(quorums: &'static Quorums) -> Self {
        const LEADERS: &[LeaderBounds] = &[founder(&[1, 2], COMMANDS as _), follower(&[], &[])];
        let bounds = Bounds {
            leaders: LEADERS,
            acceptors: 2,
            quorums,
            instances: COMMANDS,
            window: 1,
            ..BASE
        };
        let settings = Settings {
            live: WINDOW,
            bulk: WINDOW,
            acceptor_lag: 64,
            follower_lag: 64,
            joined_bytes: 0,
            ranges: 1,
            patience: u8::MAX,
        };
        let mut hosted = Hosted::all(&bounds, &[("n1", true, true), ("n2", true, true)], settings);
        for hosted in &mut hosted {
            hosted.is_urgent = false;
        }
        System { hosted, faults: 1, timeouts: 1, loses_probes: false }
    }

    /// Lets a role take a turn. Its messages to the other role of its member arrive at once.
    fn turn(
        &self,
        cluster: &mut Cluster,
        actor: Id,
        act: impl FnOnce(&Hosted, &mut Host, &Shared) -> Effects,
    ) {
        let member = member_of(actor);
        let shared = Shared::new(std::mem::take(&mut cluster.commons[member]));
        let index = usize::from(actor);
        let effects = act(&self.hosted[index], &mut cluster.hosts[index], &shared);
        cluster.commons[member] = std::mem::take(&mut shared.lock());
        assert!(!effects.others.iter().any(|it| matches!(it, Command::SetTimer(Timer::Apply, _))));
        let mut own = Vec::new();
        for (to, carried) in effects.sent {
            match &carried {
                Carried::Log(LogMessage::Probe(_)) if self.loses_probes => {}
                _ if member_of(to) == member => own.push((actor, to, carried)),
                _ => {
                    cluster.decrees_sent +=
                        if cluster.faults == 0 { decrees_in(&carried) } else { 0 };
                    cluster.links[member_of(to)].push_back((actor, to, carried));
                }
            }
        }
        for message in own {
            self.deliver(cluster, message);
        }
    }

    fn deliver(&self, cluster: &mut Cluster, (from, to, carried): (Id, Id, Carried)) {
        self.turn(cluster, to, |hosted, host, shared| {
            hosted.hear(host, (from, carried), shared, |_, _| {})
        });
    }

    fn deliver_all(&self, cluster: &mut Cluster) {
        while let Some(message) = cluster.links.iter_mut().find_map(VecDeque::pop_front) {
            self.deliver(cluster, message);
        }
    }

    fn time_out(&self, cluster: &mut Cluster, timer: Timer) {
        self.turn(cluster, PRIMARY.into(), |hosted, host, shared| {
            hosted.time_out(host, timer, shared)
        });
    }

    fn start(&self, cluster: &mut Cluster, member: usize, is_restart: bool) {
        cluster.commons[member] = self.hosted[member].common();
        for actor in [member + 2, member] {
            self.turn(cluster, actor.into(), |hosted, host, shared| {
                let effects;
                (*host, effects) = hosted.start(is_restart.then(|| host.actor.durable()), shared);
                effects
            });
        }
    }

    /// Goes on without faults. Returns true if all roles get the whole log.
    fn recovers(&self, cluster: &Cluster) -> bool {
        let mut cluster = cluster.clone();
        for timer in [Timer::Heartbeat, Timer::Resend].repeat(5) {
            self.deliver_all(&mut cluster);
            if cluster.is_level() {
                return true;
            }
            self.time_out(&mut cluster, timer);
        }
        false
    }
}

fn decrees_in(carried: &Carried) -> u64 {
    match carried {
        Carried::Plain(message) | Carried::Log(LogMessage::Whole(message)) => match message {
            Message::Accept(batch) | Message::Accepted(batch) => batch.decrees.len() as u64,
            Message::Chosen { decrees, .. } => decrees.len() as u64,
            _ => 0,
        },
        Carried::Log(_) => 0,
    }
}

impl Cluster {
    fn is_level(&self) -> bool {
        self.hosts.iter().all(|host| match &host.actor {
            State::Leader(leader) => leader.learner().first_unchosen() == Instance(COMMANDS),
            State::Acceptor(acceptor) => acceptor.first_missing() == Instance(COMMANDS),
            State::Client(_) => unreachable!(),
        })
    }
}

impl Model for System {
    type State = Cluster;
    type Action = Action;

    /// Begins once the primary has its promises.
    fn init_states(&self) -> Vec<Cluster> {
        let start = |hosted: &Hosted| hosted.start(None, &Shared::default()).0;
        let mut cluster = Cluster {
            hosts: self.hosted.iter().map(start).collect(),
            commons: Default::default(),
            links: Default::default(),
            decrees_sent: 0,
            faults: 0,
            timeouts: 0,
        };
        self.start(&mut cluster, 1, false);
        self.start(&mut cluster, 0, false);
        for member in [1, 0] {
            while let Some(message) = cluster.links[member].pop_front() {
                self.deliver(&mut cluster, message);
            }
        }
        assert_eq!(cluster.hosts[PRIMARY].actor.as_leader().unwrap().stance_name().0, "primary");
        vec![cluster]
    }

    fn actions(&self, cluster: &Cluster, actions: &mut Vec<Action>) {
        let may_fail = cluster.faults < self.faults;
        for (member, link) in cluster.links.iter().enumerate() {
            let Some((.., first)) = link.front() else { continue };
            actions.push(Action::Deliver(member));
            if may_fail && matches!(first, Carried::Log(_)) {
                actions.extend([Action::Lose(member), Action::Repeat(member)]);
                actions.extend((link.len() > 1).then_some(Action::Delay(member)));
            }
        }
        actions.extend(may_fail.then_some(Action::Restart));
        if cluster.timeouts < self.timeouts {
            actions.extend([Timer::Heartbeat, Timer::Resend].map(Action::TimeOut));
        }
    }

    fn next_state(&self, before: &Cluster, action: Action) -> Option<Cluster> {
        let mut cluster = before.clone();
        match action {
            Action::Deliver(_) => {}
            Action::TimeOut(_) => cluster.timeouts += 1,
            _ => {
                cluster.faults += 1;
                cluster.decrees_sent = 0;
            }
        }
        match action {
            Action::Deliver(member) => {
                let message = cluster.links[member].pop_front()?;
                self.deliver(&mut cluster, message);
            }
            Action::Lose(member) => drop(cluster.links[member].pop_front()),
            Action::Repeat(member) => {
                let copy = cluster.links[member].front()?.clone();
                cluster.links[member].push_back(copy);
            }
            Action::Delay(member) => cluster.links[member].rotate_left(1),
            Action::Restart => self.start(&mut cluster, 1, true),
            Action::TimeOut(timer) => self.time_out(&mut cluster, timer),
        }
        Some(cluster)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("no dead end", |system: &System, cluster| system.recovers(cluster)),
            Property::always(
                "without faults, a decree crosses the link once",
                |_, it: &Cluster| it.decrees_sent <= COMMANDS,
            ),
            Property::sometimes("all roles have the log", |_, it: &Cluster| it.is_level()),
        ]
    }
}

/// Returns the number of states.
fn check(system: System) -> usize {
    let checker = system.checker().threads(2).spawn_bfs().join();
    checker.assert_properties();
    checker.unique_state_count()
}

#[test]
fn the_cursors_have_no_dead_end_if_each_vote_is_needed() {
    assert_eq!(check(System::new(&Quorums::Majority)), 5717);
}

#[test]
fn the_cursors_have_no_dead_end_if_an_acceptor_can_fall_behind() {
    assert_eq!(check(System::new(&Quorums::Sizes { phase1: 2, phase2: 1 })), 5520);
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn the_cursors_have_no_dead_end_after_two_faults() {
    let system = System::new(&Quorums::Sizes { phase1: 2, phase2: 1 });
    assert_eq!(check(System { faults: 2, ..system }), 90_395);
}

#[test]
fn cursors_without_probes_have_a_dead_end() {
    let system = System { timeouts: 0, loses_probes: true, ..System::new(&Quorums::Majority) };
    assert!(system.checker().spawn_bfs().join().discovery("no dead end").is_some());
}
