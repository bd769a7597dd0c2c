//! One host whose peers and clients a test plays, turn by turn.
//!
//! The test may give the host a made-up actor or journal, and may say what no member would say. So no checker of the
//! simulator watches. Tests of whole members use a [`Script`](super::script::Script).

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use stateright::actor::Id;
use synod_paxos::{
    AcceptorId, AnyStateMachine, Instance, LeaderId, Limits, Message, Node, Saving, Timing, leader,
};

use crate::config::ClusterConfig;
use crate::env::counters::Counters;
use crate::fixtures::common::environment;
use crate::host::Host;
use crate::host::actor::HostedActor;
use crate::host::prepared::Prepared;
use crate::host::stop::Stop;
use crate::membership::party::Party;
use crate::model::simulation::cluster::endpoint::whole_messages;
use crate::model::simulation::cluster::environment::VirtualClock;
use crate::net::pump::Turn;
use crate::net::quic::Class;
use crate::net::udp::Transport;
use crate::storage::journal::{Journal, MemoryJournal};
use crate::wire::datagram::Datagram;
use crate::wire::log::{LogMessage, Reference};
use crate::wire::me::Me;
use crate::wire::{BUNDLE, Frame, Framed, Header, Kind, open};

pub(super) const LEADER: Party = Party::Leader(LeaderId(0));
pub(super) const ACCEPTOR: Party = Party::Acceptor(AcceptorId(0));

/// Frames, each with its addressee.
pub(super) type Frames = Vec<(Party, Vec<u8>)>;

/// The network and the clock of a host.
#[derive(Clone, Default)]
pub(super) struct Wire {
    pub(super) clock: VirtualClock,
    /// The frames that the test has not taken yet.
    pub(super) sent: Arc<Mutex<Frames>>,
}

impl Transport for Wire {
    fn id(&self, address: SocketAddr) -> Id {
        match address {
            SocketAddr::V4(address) => Id::from(address),
            SocketAddr::V6(_) => panic!("{address} is no address of these tests"),
        }
    }

    fn send_as(&self, to: Id, frame: &[u8], _: Class) -> io::Result<()> {
        let opened = open(frame).unwrap();
        // A refusal goes to the address that has called, which has the id of a client.
        let is_refusal = opened.kind == Kind::Handshake && Party::of(to) == Party::Client;
        assert!(is_refusal || opened.header.to == Party::of(to), "{:?}", opened.header);
        self.sent.lock().unwrap().push((Party::of(to), frame.to_vec()));
        Ok(())
    }
}

/// Returns a frame as it arrives from the machine 1.
pub(super) fn received(frame: Vec<u8>) -> Datagram {
    Datagram::new(([10, 0, 0, 1], 9).into(), frame)
}

/// Packs messages into as few datagrams as possible, which come from this machine.
pub(super) fn datagrams(
    header: Header,
    machine: u8,
    messages: impl IntoIterator<Item = impl Framed>,
) -> Vec<Datagram> {
    let mut frame = Frame::new(header, BUNDLE);
    let mut frames: Vec<_> =
        messages.into_iter().filter_map(|message| frame.push(&message).unwrap()).collect();
    frames.extend(frame.finish());
    let from = ([10, 0, 0, machine], 9).into();
    frames.into_iter().map(|frame| Datagram::new(from, frame)).collect()
}

/// Returns the answer of an acceptor that has no votes, and agrees to everything.
pub(super) fn agreement(message: &Message) -> Option<Message> {
    match *message {
        Message::Prepare { ballot, from, .. } => {
            Some(Message::Promise { ballot, from, votes: Vec::new(), next: None, end: None })
        }
        Message::Accept(ref batch) => Some(Message::Accepted(batch.clone())),
        Message::Confirm { ballot, poll } => Some(Message::Confirmed { ballot, poll }),
        _ => None,
    }
}

/// Returns what the host of such an acceptor, in the primary's member, answers to a frame.
pub(super) fn agreements(frame: &[u8]) -> Vec<LogMessage> {
    let whole = whole_messages(frame);
    let mut answers = Vec::from_iter(whole.iter().filter_map(agreement).map(LogMessage::Whole));
    for message in messages_of(frame) {
        match message {
            LogMessage::Accept(_, reference) => answers.push(LogMessage::Accepted(reference)),
            LogMessage::Probe(probe) => answers.push(LogMessage::Answer(probe, None)),
            _ => {}
        }
    }
    answers
}

pub(super) struct Peers<A = Node, J = MemoryJournal> {
    pub(super) host: Host<A, Wire, J>,
    pub(super) wire: Wire,
    pub(super) counters: Arc<Counters>,
}

impl<A: HostedActor, J: Journal> Peers<A, J> {
    pub(super) fn of(prepared: Prepared<A, J>) -> Self {
        Peers::on(Wire::default(), prepared)
    }

    pub(super) fn on(wire: Wire, prepared: Prepared<A, J>) -> Self {
        let counters = Arc::default();
        let environment = environment(&wire.clock, 1);
        let host = Host::start(prepared, wire.clone(), Arc::clone(&counters), environment).unwrap();
        Peers { host, wire, counters }
    }

    pub(super) fn try_turn(&mut self, mut batch: Vec<Datagram>) -> Result<(), Stop> {
        self.host.turn(&mut batch)?;
        assert!(batch.is_empty(), "a turn takes all datagrams");
        Ok(())
    }

    #[track_caller]
    pub(super) fn turn(&mut self, batch: Vec<Datagram>) {
        self.try_turn(batch).unwrap();
    }

    /// Lets time pass, and then gives the host one turn.
    pub(super) fn wait(&mut self, time: Duration) {
        self.wire.clock.pass(time);
        self.turn(Vec::new());
    }

    /// Returns the header of a frame from this party to the host.
    pub(super) fn header(&self, from: Party) -> Header {
        let me = self.host.me();
        Me::new(from, Arc::new(me.cluster().clone())).header(me.party(), 0)
    }

    /// Gives the host a turn with this one message.
    #[track_caller]
    pub(super) fn hear(&mut self, from: Party, message: impl Framed) {
        self.turn(datagrams(self.header(from), 1, [message]));
    }

    /// Takes the frames that the host has sent since the last call.
    pub(super) fn frames(&self) -> Frames {
        std::mem::take(&mut self.wire.sent.lock().unwrap())
    }

    /// Takes the frames, and returns for each its addressee and its messages of the protocol.
    pub(super) fn sent(&self) -> Vec<(Party, Vec<Message>)> {
        self.frames().into_iter().map(|(to, frame)| (to, whole_messages(&frame))).collect()
    }

    /// Takes the frames, and returns their messages of this type.
    pub(super) fn said<M: Framed>(&self) -> Vec<M> {
        self.frames().iter().flat_map(|(_, frame)| messages_of(frame)).collect()
    }

    /// Takes the frames, and returns the messages of the protocol that they carry whole.
    pub(super) fn messages(&self) -> Vec<Message> {
        self.sent().into_iter().flat_map(|(_, messages)| messages).collect()
    }

    pub(super) fn leader(&self) -> &leader::State {
        self.host.state().as_leader().unwrap()
    }
}

/// Returns no messages if the frame has another kind.
pub(super) fn messages_of<M: Framed>(frame: &[u8]) -> Vec<M> {
    open(frame).unwrap().messages().unwrap_or_default()
}

impl Peers {
    /// Starts the leader of a cluster with one member, and plays its acceptor until it is primary, and its takeover is
    /// chosen at instance 0.
    pub(super) fn of_primary(limits: Limits, machine: AnyStateMachine, timing: Timing) -> Self {
        let mut config: ClusterConfig =
            ClusterConfig::sample("one", 1, 7101).unwrap().parse().unwrap();
        config.limits = limits;
        let role = config.role(LEADER, Default::default(), machine).unwrap();
        let election = config.timing.election.clone();
        let actor = Node::new(role, Saving::Changes, Timing { election, ..timing });
        let me = Me::new(LEADER, Arc::new(config.identity()));
        let wire = Wire::default();
        let prepared =
            Prepared::new(me, actor, MemoryJournal::default(), &environment(&wire.clock, 1));
        let mut peers = Peers::on(wire, prepared);
        peers.wait(Duration::from_secs(1));
        // A pre-vote comes before phase 1.
        for _ in 0..2 {
            for answer in peers.said().iter().filter_map(agreement) {
                peers.hear(ACCEPTOR, answer);
            }
        }
        assert!(peers.leader().is_current());
        let reference = Reference {
            epoch: 0,
            ballot: peers.leader().stance().ballot().unwrap(),
            instances: Instance(0)..Instance(1),
        };
        peers.wait(Duration::ZERO);
        peers.frames();
        peers.hear(ACCEPTOR, LogMessage::Accepted(reference));
        assert!(peers.leader().executor().term().is_some());
        peers
    }
}
