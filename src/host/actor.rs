//! What a host needs of its actor.

use std::borrow::Cow;
use std::time::Duration;

use stateright::actor::{Actor, Id, Out};

use crate::paxos::{CommandRef, Message, Node, Setup, State, Storage, Timer};

pub trait HostedActor:
    Actor<Msg = Message, Timer = Timer, State = State, Storage = Storage, Random = ()> + Send + 'static
{
    /// True if the sender `src` is allowed to send this message to the actor.
    fn admits(&self, src: Id, message: &Message) -> bool;

    /// Handles a message that [`admits`](HostedActor::admits) has allowed.
    fn on_admitted(&self, state: &mut Cow<State>, src: Id, message: Message, out: &mut Out<Self>);

    /// Handles requests, without a message for each of them.
    fn on_requests(
        &self,
        state: &mut Cow<State>,
        src: Id,
        commands: &[CommandRef<'_>],
        out: &mut Out<Self>,
    );

    /// The shortest time after which a leader that hears no primary campaigns; `None` if that never happens.
    fn election_timeout(&self) -> Option<Duration> {
        None
    }

    /// The shortest time between two heartbeats of a primary; `None` if there are none.
    fn heartbeat_interval(&self) -> Option<Duration> {
        None
    }

    /// The settings of a leader whose host reports the size of its store, and tells it the time.
    fn leader_setup(&self) -> Option<&Setup> {
        None
    }
}

impl HostedActor for Node {
    fn admits(&self, src: Id, message: &Message) -> bool {
        Node::admits(self, src, message)
    }

    fn on_admitted(&self, state: &mut Cow<State>, src: Id, message: Message, out: &mut Out<Self>) {
        Node::on_admitted(self, state, src, message, out);
    }

    fn on_requests(
        &self,
        state: &mut Cow<State>,
        src: Id,
        commands: &[CommandRef<'_>],
        out: &mut Out<Self>,
    ) {
        Node::on_requests(self, state, src, commands, out);
    }

    fn election_timeout(&self) -> Option<Duration> {
        self.timing().election.as_ref().map(|range| range.start)
    }

    fn heartbeat_interval(&self) -> Option<Duration> {
        self.timing().heartbeat.as_ref().map(|range| range.start)
    }

    fn leader_setup(&self) -> Option<&Setup> {
        Node::leader_setup(self)
    }
}
