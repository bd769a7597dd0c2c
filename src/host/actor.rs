//! The interface through which a host drives its actor.
//!
//! The actor is the Paxos logic of one leader or acceptor, without any IO. Real members run a [`Node`]. The interface
//! is a trait so that tests and the simulator can wrap the node, or replace it.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use stateright::actor::{Actor, Id, Out};
use synod_paxos::budget::Budget;
use synod_paxos::{CommandRef, Message, Node, Setup, State, Storage, Timer};

/// A Paxos actor, with the methods that a host needs beyond those of Stateright's [`Actor`].
pub trait HostedActor:
    Actor<Msg = Message, Timer = Timer, State = State, Storage = Storage, Random = ()> + Send + 'static
{
    /// Returns true if the sender `src` is allowed to send this message to the actor.
    fn admits(&self, src: Id, message: &Message) -> bool;

    /// Handles a message from `src`. The caller must have checked the message with [`admits`](HostedActor::admits).
    fn on_admitted(&self, state: &mut Cow<State>, src: Id, message: Message, out: &mut Out<Self>);

    /// Handles several requests of one client at once. This saves building a [`Message`] for each request.
    fn on_requests(
        &self,
        state: &mut Cow<State>,
        src: Id,
        commands: &[CommandRef<'_>],
        out: &mut Out<Self>,
    );

    /// Limits the work that the actor gives the state machine while it handles one input.
    fn set_budget(&mut self, budget: Arc<dyn Budget>);

    /// Returns the minimum election timeout; `None` if the actor has no election timer.
    fn election_timeout(&self) -> Option<Duration> {
        None
    }

    /// Returns the minimum interval between a primary's heartbeats; `None` if the actor sends no heartbeats.
    fn heartbeat_interval(&self) -> Option<Duration> {
        None
    }

    /// Returns the actor's settings, such as its size limits, if it is a leader; `None` for other roles.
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

    fn set_budget(&mut self, budget: Arc<dyn Budget>) {
        Node::set_budget(self, budget);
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
