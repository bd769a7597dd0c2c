//! Leaders and acceptors with a member's settings, behind the real cursors, references and trim points of their hosts.
//!
//! The two roles of a member share memory. Here each has a copy, and sends it to the other after each change. That
//! allows all that two threads can do, and more: a copy may be late, lost, or come again.

use std::borrow::Cow;
use std::collections::BTreeSet;

use stateright::actor::{Actor, Command, Id, Out};
use synod_checker::engine::observe::{Judged, Observer, Scope};
use synod_checker::engine::universe::{DiskModel, Universe};
use synod_paxos::spans::{places, span};
use synod_paxos::{Batch, Instance, Message, Node, Paxos, Quorums, Saving, State, Storage, Timer};
use synod_systems::facts::{Fact, Facts};
use synod_systems::journal::append;
use synod_systems::properties::{Kind, PROPERTIES};
use synod_systems::property_observer::PropertyObserver;
use synod_systems::system::{Bounds, Crashes, LeaderBounds};
use synod_systems::systems::{BASE, follower, founder};

use super::hosted::{Carried, Effects, Host, Hosted, Members};
use crate::fixtures::exhausted::{Exhausted, exhaust};
use crate::host::peers::cursor::Window;
use crate::host::peers::receiver::Receiver;
use crate::host::peers::sender::Settings;
use crate::host::peers::shared::{Common, Shared};
use crate::wire::log::{LogMessage, Reference};

/// No window fills. [`cursors`](super::cursors) checks those, and the probes.
const WINDOW: Window = Window { bytes: 1 << 20, probes: 1 };

const SETTINGS: Settings = Settings {
    live: WINDOW,
    bulk: WINDOW,
    acceptor_lag: 0,
    follower_lag: 0,
    joined_bytes: 0,
    ranges: 2,
    patience: 0,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    /// A reference also stands for all earlier instances.
    Widened,
    NoHoldBack,
}

#[derive(Clone, Debug)]
struct Role {
    hosted: Hosted,
    mutant: Option<Mutant>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Packet {
    /// With the message that it stands for, if any. Only the properties see that.
    Carried(Carried, Option<Message>),
    Shared(Common),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct RoleState {
    host: Host,
    common: Common,
    /// True once the host has made a message that was never sent.
    has_forged: bool,
}

impl Role {
    /// Sends what a turn has left, and tells the other role of the same member what has changed.
    fn emit(&self, state: &mut RoleState, effects: Effects, shared: &Shared, out: &mut Out<Self>) {
        let common = shared.lock();
        for effect in effects.others {
            match effect {
                Command::Save(storage) => out.save(storage),
                Command::SetTimer(timer, range) => out.set_timer(timer, range),
                Command::CancelTimer(timer) => out.cancel_timer(timer),
                Command::Send(..) | Command::ChooseRandom(..) => unreachable!(),
            }
        }
        for (to, carried) in effects.sent {
            if !matches!(carried, Carried::Log(LogMessage::Probe(_))) {
                let meant = meaning(&carried, &state.host.actor, &common);
                out.send(to, Packet::Carried(carried, meant));
            }
        }
        if let Some(sibling) = self.hosted.sibling().filter(|_| *common != state.common) {
            out.send(sibling, Packet::Shared(common.clone()));
        }
        state.common = common.clone();
    }
}

/// Returns the message that its sender means: with the chosen decrees of its log, or with those that its member has.
fn meaning(carried: &Carried, sender: &State, common: &Common) -> Option<Message> {
    let batch = |reference: &Reference| {
        let votes = common.proposals.get(reference).flat_map(|it| it.votes().collect::<Vec<_>>());
        let decrees = votes.map(|vote| vote.decree).collect();
        Batch { ballot: reference.ballot, first: reference.instances.start, decrees }
    };
    match carried {
        Carried::Plain(message) | Carried::Log(LogMessage::Whole(message)) => Some(message.clone()),
        Carried::Log(LogMessage::Accept(ballot, reference)) => {
            Some(Message::Accept(Batch { ballot: *ballot, ..batch(reference) }))
        }
        Carried::Log(LogMessage::Accepted(reference)) => Some(Message::Accepted(batch(reference))),
        Carried::Log(LogMessage::Chosen(Reference { instances, .. })) => {
            let (first, until) = (instances.start, instances.end);
            let decrees = sender.as_leader()?.learner().page(first, until, usize::MAX);
            Some(Message::Chosen { first, decrees, until })
        }
        Carried::Log(_) => None,
    }
}

/// A message with several decrees means the same as one message for each.
fn is_part_of(part: &Message, whole: &Message) -> bool {
    match (part, whole) {
        (Message::Accept(part), Message::Accept(whole))
        | (Message::Accepted(part), Message::Accepted(whole)) => {
            whole.part(part.instances()).as_ref() == Some(part)
        }
        (
            Message::Chosen { first, decrees, .. },
            Message::Chosen { first: start, decrees: all, .. },
        ) => start <= first && all.slice(places(*start, &span(*first, decrees))) == *decrees,
        _ => part == whole,
    }
}

impl Actor for Role {
    type Msg = Packet;
    type Timer = Timer;
    type State = RoleState;
    type Storage = Storage;
    type Random = ();

    fn on_start(&self, _: Id, storage: &Option<Storage>, out: &mut Out<Self>) -> RoleState {
        let common = self.hosted.common();
        let shared = Shared::new(common.clone());
        let (host, effects) = self.hosted.start(storage.clone(), &shared);
        let mut state = RoleState { host, common, has_forged: false };
        self.emit(&mut state, effects, &shared, out);
        state
    }

    fn on_msg(
        &self,
        _: Id,
        state: &mut Cow<RoleState>,
        src: Id,
        packet: Packet,
        out: &mut Out<Self>,
    ) {
        let state = state.to_mut();
        let (mut carried, meant) = match packet {
            Packet::Shared(common) => return state.common = common,
            Packet::Carried(carried, meant) => (carried, meant),
        };
        if self.mutant == Some(Mutant::Widened)
            && let Carried::Log(LogMessage::Accepted(reference) | LogMessage::Chosen(reference)) =
                &mut carried
        {
            reference.instances.start = Instance(0);
        }
        let shared = Shared::new(state.common.clone());
        let observe = |message: &mut Message, actor: &State| {
            state.has_forged |= !meant.as_ref().is_some_and(|meant| is_part_of(message, meant));
            if self.mutant != Some(Mutant::NoHoldBack) {
                Receiver::hold_back(message, actor, &shared);
            }
        };
        let effects = self.hosted.hear(&mut state.host, (src, carried), &shared, observe);
        self.emit(state, effects, &shared, out);
    }

    fn on_timeout(&self, _: Id, state: &mut Cow<RoleState>, timer: &Timer, out: &mut Out<Self>) {
        let state = state.to_mut();
        let shared = Shared::new(state.common.clone());
        let effects = self.hosted.time_out(&mut state.host, *timer, &shared);
        self.emit(state, effects, &shared, out);
    }
}

/// A property of the protocol, judged behind the hosts.
struct Behind(PropertyObserver);

impl Observer<Role> for Behind {
    type Fact = Fact;

    fn core(
        &self,
        actor: usize,
        state: Option<&RoleState>,
        storage: Option<&Storage>,
        timers: &[Timer],
    ) -> Vec<Fact> {
        Observer::<Node>::core(
            &self.0,
            actor,
            state.map(|state| &state.host.actor),
            storage,
            timers,
        )
    }

    fn message(&self, from: usize, to: usize, packet: &Packet) -> Vec<Fact> {
        match packet {
            Packet::Carried(_, Some(meant)) => Observer::<Node>::message(&self.0, from, to, meant),
            _ => Vec::new(),
        }
    }

    fn looks_at(&self) -> Scope {
        self.0.property.looks_at()
    }

    fn judge(&self, facts: &Facts) -> Judged {
        self.0.judge(facts).bare()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Sign {
    Forged,
    ChosenByReference,
    /// The acceptor with this sibling has trimmed below this instance.
    Trimmed(Id, Instance),
    Kept(Id, Instance),
}

/// Finds the states whose signs satisfy a predicate.
struct Signs(Vec<Role>, fn(&BTreeSet<Sign>) -> bool);

impl Observer<Role> for Signs {
    type Fact = Sign;

    fn core(
        &self,
        actor: usize,
        state: Option<&RoleState>,
        _: Option<&Storage>,
        _: &[Timer],
    ) -> Vec<Sign> {
        let own = state.and_then(|state| match &state.host.actor {
            State::Leader(leader) => {
                Some(Sign::Kept(actor.into(), leader.snapshots().kept_until()))
            }
            State::Acceptor(it) => {
                Some(Sign::Trimmed(self.0[actor].hosted.sibling()?, it.trimmed()))
            }
            State::Client(_) => None,
        });
        own.into_iter()
            .chain(state.filter(|state| state.has_forged).map(|_| Sign::Forged))
            .collect()
    }

    fn message(&self, _: usize, _: usize, packet: &Packet) -> Vec<Sign> {
        let is_it = matches!(packet, Packet::Carried(Carried::Log(LogMessage::Chosen(_)), _));
        Vec::from_iter(is_it.then_some(Sign::ChosenByReference))
    }

    fn judge(&self, signs: &BTreeSet<Sign>) -> Judged {
        if self.1(signs) { Judged::Found(()) } else { Judged::Clear }
    }
}

fn is_forged(signs: &BTreeSet<Sign>) -> bool {
    signs.contains(&Sign::Forged)
}

/// In these systems no acceptor misses a vote, so each waits for the snapshot of its own member.
fn has_hole(signs: &BTreeSet<Sign>) -> bool {
    signs.iter().any(|sign| match sign {
        Sign::Trimmed(leader, until) => {
            signs.range(Sign::Kept(*leader, Instance(0))..Sign::Kept(*leader, *until)).count() > 0
        }
        _ => false,
    })
}

fn has_trimmed(signs: &BTreeSet<Sign>) -> bool {
    signs.iter().any(|sign| matches!(sign, Sign::Trimmed(_, until) if *until > Instance(0)))
}

struct System {
    bounds: Bounds,
    members: Members,
}

impl System {
    fn exhaust<T: Send>(
        &self,
        mutant: Option<Mutant>,
        judge: impl FnOnce(&mut Exhausted<'_, Role>, Vec<Role>) -> T + Send,
    ) -> T {
        let hosted = Hosted::all(&self.bounds, self.members, SETTINGS).into_iter();
        let hosted: Vec<Role> = hosted.map(|hosted| Role { hosted, mutant }).collect();
        let faults = self.bounds.faults(DiskModel::Sound);
        let universe = Universe::with_journals(hosted.clone(), faults, Some(append)).unwrap();
        exhaust(universe, |all| judge(all, hosted))
    }

    /// Checks all properties, and that some state has the example. Returns the number of states.
    fn check(&self, example: fn(&BTreeSet<Sign>) -> bool) -> String {
        let (nodes, members) = self.bounds.nodes(&Paxos, Saving::Changes).unwrap();
        self.exhaust(None, |all, hosted| {
            all.never("a host restores only what was sent", Signs(hosted.clone(), is_forged));
            for property in PROPERTIES.iter().take_while(|it| it.kind == Kind::Always) {
                all.never(property.name, Behind(PropertyObserver::new(property, &members, &nodes)));
            }
            all.never("a member's disk has the whole state", Signs(hosted.clone(), has_hole));
            assert!(all.finds(Signs(hosted, example)), "the example is not reached");
            all.count().to_string()
        })
    }

    fn finds(&self, mutant: Mutant, violation: fn(&BTreeSet<Sign>) -> bool) -> bool {
        self.exhaust(Some(mutant), |all, hosted| all.finds(Signs(hosted, violation)))
    }
}

const BOTH: [(&str, bool, bool); 3] = [("n1", true, true), ("n2", true, true), ("n3", true, true)];

const fn snapshotter(bounds: LeaderBounds) -> LeaderBounds {
    LeaderBounds { timers: &[Timer::Heartbeat, Timer::Snapshot], ..bounds }
}

/// The first primary stays primary while it learns its rival's decree, and the third member has only its proposal.
#[test]
fn references_stand_for_what_was_sent_among_rivals() {
    const LEADERS: &[LeaderBounds] =
        &[founder(&[1, 3], 1), founder(&[1, 2], 1), follower(&[], &[])];
    let system = System { bounds: Bounds { leaders: LEADERS, ..BASE }, members: &BOTH };
    assert_eq!(system.check(|signs| signs.contains(&Sign::ChosenByReference)), "326363668");
}

#[test]
fn references_stand_for_parts_of_blocks() {
    const LEADERS: &[LeaderBounds] = &[founder(&[1, 2], 3), follower(&[], &[])];
    let quorums = &Quorums::Sizes { phase1: 2, phase2: 1 };
    let bounds =
        Bounds { leaders: LEADERS, acceptors: 2, quorums, instances: 3, window: 2, ..BASE };
    let system = System { bounds, members: &BOTH[..2] };
    assert_eq!(system.check(|signs| signs.contains(&Sign::ChosenByReference)), "7445488");
    assert!(system.finds(Mutant::Widened, is_forged));
}

/// A vote for the first ballot may arrive after the leader has proposed again under the second.
#[test]
fn references_stand_for_votes_of_earlier_ballots() {
    const LEADERS: &[LeaderBounds] = &[founder(&[1, 2], 1), follower(&[], &[])];
    let crashes = Crashes { who: &["L1"], total: 1 };
    let bounds = Bounds { leaders: LEADERS, acceptors: 2, rounds: 2, crashes, ..BASE };
    let system = System { bounds, members: &BOTH[..2] };
    assert_eq!(system.check(|signs| signs.contains(&Sign::ChosenByReference)), "22293744");
}

/// The two other leaders are enough to trim.
#[test]
fn an_acceptor_waits_for_the_snapshot_of_its_own_member() {
    const LEADERS: &[LeaderBounds] = &[
        snapshotter(founder(&[1], 1)),
        snapshotter(follower(&[], &[])),
        snapshotter(follower(&[], &[])),
    ];
    let bounds = Bounds { leaders: LEADERS, acceptors: 1, snapshot: 1, ..BASE };
    let system =
        System { bounds, members: &[("n1", true, false), ("n2", true, false), ("n3", true, true)] };
    assert_eq!(system.check(has_trimmed), "6852816");
    assert!(system.finds(Mutant::NoHoldBack, has_hole));
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn an_acceptor_waits_for_the_others_if_its_own_member_is_ahead() {
    const LEADERS: &[LeaderBounds] =
        &[snapshotter(founder(&[1], 2)), snapshotter(follower(&[], &[]))];
    let bounds =
        Bounds { leaders: LEADERS, acceptors: 1, instances: 2, window: 1, snapshot: 1, ..BASE };
    let system = System { bounds, members: &[("n1", true, true), ("n2", true, false)] };
    assert_eq!(system.check(has_trimmed), "9899077684");
}
