//! Leaders and acceptors with a member's settings, behind the real [`References`] and the real
//! [`hold_back`](Common::hold_back).
//!
//! The two roles of a member share memory. Here each has a copy, and sends it to the other after each change. That
//! allows all that two threads can do, and more: a copy may be late, lost, or come again.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use stateright::actor::{Actor, Command, Id, Out, model_timeout};
use synod_checker::engine::observe::{Judged, Observer, Scope};
use synod_checker::engine::universe::{DiskModel, Universe};
use synod_paxos::{Instance, Message, Node, Paxos, Quorums, Saving, State, Storage, Timer};
use synod_systems::facts::{Fact, Facts};
use synod_systems::journal::append;
use synod_systems::properties::{Kind, PROPERTIES};
use synod_systems::property_observer::PropertyObserver;
use synod_systems::system::{Bounds, Crashes, LeaderBounds};
use synod_systems::systems::{BASE, follower, founder};

use crate::env::buggify::Buggify;
use crate::fixtures::common::identity_of;
use crate::fixtures::exhausted::{Exhausted, exhaust};
use crate::host::replication::references::{References, Route};
use crate::host::replication::shared::{Common, Shared};
use crate::membership::party::Party;
use crate::wire::me::Me;
use crate::wire::reference::Reference;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    /// A reference also stands for all earlier instances.
    Widened,
    NoHoldBack,
}

#[derive(Clone, Debug)]
struct Hosted {
    node: Node,
    me: Me,
    /// The party of each actor.
    parties: Arc<[Party]>,
    /// The other role of the same member.
    sibling: Option<Id>,
    mutant: Option<Mutant>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Packet {
    Whole(Message),
    /// With the message that it stands for, which only the properties see.
    Reference(Reference, Message),
    Shared(Common),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Host {
    actor: State,
    references: References,
    common: Common,
    /// True once the host has made a message that was never sent.
    has_forged: bool,
}

/// A host announces waiting blocks by size and by time. Here it does so whenever this timer fires.
const ANNOUNCE: Timer = Timer::Idle;

impl Hosted {
    fn id_of(&self, party: Id) -> Id {
        self.parties.iter().position(|it| it.id() == Some(party)).unwrap().into()
    }

    /// Lets the actor take a step, and routes its messages.
    fn step(
        &self,
        state: &mut Cow<Host>,
        out: &mut Out<Self>,
        act: impl FnOnce(&mut Host, &Shared, &mut Out<Node>),
    ) {
        let (host, mut effects) = (state.to_mut(), Out::new());
        let shared = Shared::new(host.common.clone());
        act(host, &shared, &mut effects);
        for effect in effects {
            match effect {
                Command::Send(to, message) => {
                    let party = self.parties[usize::from(to)].id().unwrap();
                    match host.references.route(party, &message, &shared) {
                        Route::Whole => out.send(to, Packet::Whole(message)),
                        Route::Reference(it) => out.send(to, Packet::Reference(it, message)),
                        Route::Later => out.set_timer(ANNOUNCE, model_timeout()),
                    }
                }
                Command::Save(storage) => out.save(storage),
                Command::SetTimer(timer, range) => out.set_timer(timer, range),
                Command::CancelTimer(timer) => out.cancel_timer(timer),
                Command::ChooseRandom(..) => unreachable!(),
            }
        }
        let mut common = shared.lock();
        host.actor
            .as_leader()
            .into_iter()
            .for_each(|it| common.on_kept(it.snapshots().kept_until()));
        if let Some(sibling) = self.sibling.filter(|_| *common != host.common) {
            out.send(sibling, Packet::Shared(common.clone()));
        }
        host.common = common.clone();
    }

    fn deliver(&self, host: &mut Host, id: Id, src: Id, message: Message, out: &mut Out<Node>) {
        let mut actor = Cow::Borrowed(&host.actor);
        self.node.on_msg(id, &mut actor, src, message, out);
        host.actor = actor.into_owned();
    }
}

/// A message with a run means the same as one message for each decree.
fn is_part_of(part: &Message, whole: &Message) -> bool {
    match (part, whole) {
        (Message::Accepted(part), Message::Accepted(whole)) => {
            whole.part(part.instances()).as_ref() == Some(part)
        }
        _ => part == whole,
    }
}

impl Actor for Hosted {
    type Msg = Packet;
    type Timer = Timer;
    type State = Host;
    type Storage = Storage;
    type Random = ();

    fn on_start(&self, id: Id, storage: &Option<Storage>, out: &mut Out<Self>) -> Host {
        let mut effects = Out::new();
        let mut host = Cow::Owned(Host {
            actor: self.node.on_start(id, storage, &mut effects),
            references: References::new(&self.me, Buggify::NONE),
            common: Common { kept: self.sibling.and(Some(Instance(0))), ..Common::default() },
            has_forged: false,
        });
        self.step(&mut host, out, |_, _, all| all.append(&mut effects));
        host.into_owned()
    }

    fn on_msg(&self, id: Id, state: &mut Cow<Host>, src: Id, packet: Packet, out: &mut Out<Self>) {
        match packet {
            Packet::Shared(common) => state.to_mut().common = common,
            Packet::Whole(mut message) => self.step(state, out, |host, shared, out| {
                if let State::Acceptor(acceptor) = &host.actor
                    && self.mutant != Some(Mutant::NoHoldBack)
                {
                    shared.lock().hold_back(&mut message, acceptor);
                }
                if let Message::Accept(run) = &message {
                    shared.lock().proposals.add(0, run);
                }
                self.deliver(host, id, src, message, out);
            }),
            Packet::Reference(mut reference, sent) => self.step(state, out, |host, shared, out| {
                if self.mutant == Some(Mutant::Widened) {
                    reference.instances.start = Instance(0);
                }
                let (from, leader) = (self.parties[usize::from(src)], host.actor.as_leader());
                for message in host.references.restore(from, reference, leader, shared).unwrap() {
                    host.has_forged |= !is_part_of(&message, &sent);
                    self.deliver(host, id, src, message, out);
                }
            }),
        }
    }

    fn on_timeout(&self, id: Id, state: &mut Cow<Host>, timer: &Timer, out: &mut Out<Self>) {
        if *timer != ANNOUNCE {
            return self.step(state, out, |host, _, out| {
                let mut actor = Cow::Borrowed(&host.actor);
                self.node.on_timeout(id, &mut actor, timer, out);
                host.actor = actor.into_owned();
            });
        }
        for (to, message, reference) in state.to_mut().references.due(|_| true, |_, _| false) {
            let packet = match reference {
                Some(reference) => Packet::Reference(reference, message),
                None => Packet::Whole(message),
            };
            out.send(self.id_of(to), packet);
        }
    }
}

/// A property of the protocol, judged behind the hosts.
struct Behind(PropertyObserver);

impl Observer<Hosted> for Behind {
    type Fact = Fact;

    fn core(
        &self,
        actor: usize,
        host: Option<&Host>,
        storage: Option<&Storage>,
        timers: &[Timer],
    ) -> Vec<Fact> {
        Observer::<Node>::core(&self.0, actor, host.map(|host| &host.actor), storage, timers)
    }

    fn message(&self, from: usize, to: usize, packet: &Packet) -> Vec<Fact> {
        match packet {
            Packet::Whole(it) | Packet::Reference(_, it) => {
                Observer::<Node>::message(&self.0, from, to, it)
            }
            Packet::Shared(_) => Vec::new(),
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
struct Signs(Vec<Hosted>, fn(&BTreeSet<Sign>) -> bool);

impl Observer<Hosted> for Signs {
    type Fact = Sign;

    fn core(
        &self,
        actor: usize,
        host: Option<&Host>,
        _: Option<&Storage>,
        _: &[Timer],
    ) -> Vec<Sign> {
        let own = host.and_then(|host| match &host.actor {
            State::Leader(leader) => {
                Some(Sign::Kept(actor.into(), leader.snapshots().kept_until()))
            }
            State::Acceptor(it) => Some(Sign::Trimmed(self.0[actor].sibling?, it.trimmed())),
            State::Client(_) => None,
        });
        own.into_iter().chain(host.filter(|host| host.has_forged).map(|_| Sign::Forged)).collect()
    }

    fn message(&self, _: usize, _: usize, packet: &Packet) -> Vec<Sign> {
        let is_it = matches!(packet, Packet::Reference(_, Message::Chosen { .. }));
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
    /// Each member's name, and whether it has a leader and an acceptor.
    members: &'static [(&'static str, bool, bool)],
}

impl System {
    fn exhaust<T: Send>(
        &self,
        mutant: Option<Mutant>,
        judge: impl FnOnce(&mut Exhausted<'_, Hosted>, Vec<Hosted>) -> T + Send,
    ) -> T {
        let (cluster, (nodes, _)) = (
            Arc::new(identity_of(self.members)),
            self.bounds.nodes(&Paxos, Saving::Changes).unwrap(),
        );
        let roles: Vec<_> = cluster.roles().map(|(party, _, member)| (party, member)).collect();
        let parties: Arc<[Party]> = roles.iter().map(|(party, _)| *party).collect();
        let hosted = nodes.into_iter().zip(&roles).map(|(node, (party, member))| {
            let sibling = roles.iter().position(|other| other.1 == *member && other.0 != *party);
            let (me, parties) = (Me::new(*party, Arc::clone(&cluster)), Arc::clone(&parties));
            Hosted { node, me, parties, sibling: sibling.map(Id::from), mutant }
        });
        let (hosted, faults): (Vec<_>, _) =
            (hosted.collect(), self.bounds.faults(DiskModel::Sound));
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
    assert_eq!(system.check(|signs| signs.contains(&Sign::ChosenByReference)), "5087172");
}

#[test]
fn references_stand_for_parts_of_blocks() {
    const LEADERS: &[LeaderBounds] = &[founder(&[1, 2], 3), follower(&[], &[])];
    let quorums = &Quorums::Sizes { phase1: 2, phase2: 1 };
    let bounds =
        Bounds { leaders: LEADERS, acceptors: 2, quorums, instances: 3, window: 2, ..BASE };
    let system = System { bounds, members: &BOTH[..2] };
    assert_eq!(system.check(|signs| signs.contains(&Sign::ChosenByReference)), "254656");
    assert!(system.finds(Mutant::Widened, is_forged));
}

/// A vote for the first ballot may arrive after the leader has proposed again under the second.
#[test]
fn references_stand_for_votes_of_earlier_ballots() {
    const LEADERS: &[LeaderBounds] = &[founder(&[1, 2], 1), follower(&[], &[])];
    let crashes = Crashes { who: &["L1"], total: 1 };
    let bounds = Bounds { leaders: LEADERS, acceptors: 2, rounds: 2, crashes, ..BASE };
    let system = System { bounds, members: &BOTH[..2] };
    assert_eq!(system.check(|signs| signs.contains(&Sign::ChosenByReference)), "1024678");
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
    assert_eq!(system.check(has_trimmed), "97728");
    assert!(system.finds(Mutant::NoHoldBack, has_hole));
}

#[test]
fn an_acceptor_waits_for_the_others_if_its_own_member_is_ahead() {
    const LEADERS: &[LeaderBounds] =
        &[snapshotter(founder(&[1], 2)), snapshotter(follower(&[], &[]))];
    let bounds =
        Bounds { leaders: LEADERS, acceptors: 1, instances: 2, window: 1, snapshot: 1, ..BASE };
    let system = System { bounds, members: &[("n1", true, true), ("n2", true, false)] };
    assert_eq!(system.check(has_trimmed), "2819444");
}
