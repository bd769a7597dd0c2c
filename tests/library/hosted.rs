//! An actor behind the real [`Sender`] and [`Receiver`] of a host, as a value that a model checker can compare.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use stateright::actor::{Actor, Command, Id, Out};
use synod_paxos::{Instance, Message, Node, Paxos, Saving, State, Storage, Timer};
use synod_systems::system::Bounds;

use crate::fixtures::common::identity_of;
use crate::host::outbox::{Input, Shipments};
use crate::host::peers::receiver::Receiver;
use crate::host::peers::sender::{Context, Sender, Settings};
use crate::host::peers::shared::{Common, Shared};
use crate::host::peers::thrift::Thrift;
use crate::wire::log::LogMessage;

/// Each member's name, and whether it has a leader and an acceptor.
pub type Members = &'static [(&'static str, bool, bool)];

#[derive(Clone, Debug)]
pub struct Hosted {
    pub id: Id,
    pub node: Node,
    /// For each actor, the other role of the same member.
    siblings: Arc<[Option<Id>]>,
    settings: Settings,
    /// False if the cursors may lag until a heartbeat.
    pub is_urgent: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Host {
    pub actor: State,
    sender: Option<Sender>,
    receiver: Receiver,
}

/// What a host gets or sends.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Carried {
    Plain(Message),
    Log(LogMessage),
}

/// The effects of a turn.
#[derive(Debug, Default)]
pub struct Effects {
    pub sent: Vec<(Id, Carried)>,
    /// The actor's records and timers.
    pub others: Vec<Command<Message, Timer, (), Storage>>,
}

impl Hosted {
    pub fn all(bounds: &Bounds, members: Members, settings: Settings) -> Vec<Self> {
        let (nodes, _) = bounds.nodes(&Paxos, Saving::Changes).unwrap();
        let cluster = identity_of(members);
        let roles: Vec<_> = cluster.roles().map(|(party, _, member)| (party, member)).collect();
        let sibling = |(party, member): &(_, _)| {
            roles.iter().position(|other| other.1 == *member && other.0 != *party).map(Id::from)
        };
        let siblings: Arc<[_]> = roles.iter().map(sibling).collect();
        let hosted = |(index, node): (usize, Node)| {
            let siblings = Arc::clone(&siblings);
            Hosted { id: index.into(), node, siblings, settings, is_urgent: true }
        };
        nodes.into_iter().enumerate().map(hosted).collect()
    }

    pub fn sibling(&self) -> Option<Id> {
        self.siblings[usize::from(self.id)]
    }

    /// Returns what the two roles share at a start.
    pub fn common(&self) -> Common {
        Common { kept: self.sibling().and(Some(Instance(0))), ..Common::default() }
    }

    pub fn start(&self, storage: Option<Storage>, shared: &Shared) -> (Host, Effects) {
        let mut out = Out::new();
        let actor = self.node.on_start(self.id, &storage, &mut out);
        let sender = actor.as_leader().zip(self.node.leader_setup()).map(|leader| {
            Sender::new(self.id, leader, |id| self.siblings[usize::from(id)], self.settings)
        });
        if let State::Acceptor(acceptor) = &actor {
            shared.lock().proposals.add_votes(acceptor);
        }
        let mut host = Host { actor, sender, receiver: Receiver::default() };
        let effects = self.commit(&mut host, out, shared);
        (host, effects)
    }

    /// Takes a turn with one message. `observe` gets each message that it stands for, and may change it.
    pub fn hear(
        &self,
        host: &mut Host,
        (from, carried): (Id, Carried),
        shared: &Shared,
        mut observe: impl FnMut(&mut Message, &State),
    ) -> Effects {
        let mut thrift = Thrift::default();
        let messages = match carried {
            Carried::Plain(message) => vec![message],
            Carried::Log(message) => {
                if let Some(sender) = &mut host.sender {
                    sender.on_log_message(from, &message, &mut thrift, Instant::now());
                }
                host.receiver.receive(from, message, &host.actor, shared).into_vec()
            }
        };
        let mut out = Out::new();
        for mut message in messages {
            observe(&mut message, &host.actor);
            let is_heard = match host.sender.as_mut().zip(host.actor.as_leader()) {
                Some((sender, leader)) => {
                    sender.on_message(from, &message, (leader, &mut thrift), Instant::now())
                }
                None => true,
            };
            if is_heard {
                self.step(host, Input::Message(from, message), &mut out);
            }
        }
        self.commit(host, out, shared)
    }

    pub fn time_out(&self, host: &mut Host, timer: Timer, shared: &Shared) -> Effects {
        let mut out = Out::new();
        self.step(host, Input::Timer(timer), &mut out);
        self.commit(host, out, shared)
    }

    fn step(&self, host: &mut Host, input: Input<'_>, out: &mut Out<Node>) {
        let mut actor = Cow::Borrowed(&host.actor);
        match input {
            Input::Message(from, message) => {
                self.node.on_msg(self.id, &mut actor, from, message, out)
            }
            Input::Timer(timer) => self.node.on_timeout(self.id, &mut actor, &timer, out),
            Input::Requests(..) | Input::Own(_) => unreachable!(),
        }
        if let Cow::Owned(actor) = actor {
            host.actor = actor;
        }
    }

    /// Routes the actor's messages, and lets it send from its log for as long as a peer has room.
    fn commit(&self, host: &mut Host, mut out: Out<Node>, shared: &Shared) -> Effects {
        let mut effects = Effects::default();
        loop {
            let mut messages = Vec::new();
            for effect in std::mem::take(&mut out) {
                match effect {
                    Command::Send(to, message) => messages.push((to, message)),
                    other => effects.others.push(other),
                }
            }
            let Shipments { live, bulk } = self.route(host, &mut messages, &mut shared.lock());
            let of_log = live.into_iter().chain(bulk);
            effects.sent.extend(of_log.map(|(to, message)| (to, Carried::Log(message))));
            effects.sent.extend(messages.into_iter().map(|(to, it)| (to, Carried::Plain(it))));

            let mut inputs = VecDeque::new();
            if let Some((sender, leader)) = host.sender.as_mut().zip(host.actor.as_leader()) {
                assert_eq!(sender.invariants(), Ok(()));
                sender.pull(leader, &mut inputs);
            }
            if inputs.is_empty() {
                return effects;
            }
            for input in inputs {
                self.step(host, input, &mut out);
            }
        }
    }

    fn route(
        &self,
        Host { actor, sender, receiver }: &mut Host,
        messages: &mut Vec<(Id, Message)>,
        common: &mut Common,
    ) -> Shipments {
        let mut out = Shipments::default();
        let setup = self.node.leader_setup();
        if let (Some(sender), Some(leader), Some(setup)) = (sender, actor.as_leader(), setup) {
            let acceptors = setup.members.acceptors();
            let (_, quorum) = setup.members.quorums().sizes(acceptors.len());
            let thrift = &mut Thrift::new(acceptors.iter().copied(), self.sibling(), quorum);
            let proposals = &mut common.proposals;
            let mut context = Context { leader, proposals, thrift, now: Instant::now() };
            sender.route(messages, self.is_urgent, &mut context, &mut out);
        }
        receiver.route(messages, (actor, setup), common, &mut out);
        out
    }
}
