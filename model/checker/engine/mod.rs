//! The checking engine explores the reachable states of any Stateright actors. Where possible, the engine computes
//! whole sets of states instead of visiting states one by one.
//!
//! The engine numbers the local configurations of each actor, and the number of a local configuration is called its
//! **id**. A local configuration is the actor's local state, its timers, its storage, whether it is down, and every
//! message that it has sent. A state of the system is a list with one id for each actor: the id of the actor's local
//! configuration.
//!
//! The network is the set of all messages ever sent. The set of sent messages only grows, so the model includes
//! unbounded loss, delay, reordering and duplication. A lost message, for example, is simply a message that is never
//! delivered. When a message is delivered, the engine reads the ids of the sender's and the receiver's local
//! configurations, and replaces only the receiver's local configuration. An actor's message handler runs only once for
//! each pair of local state and message.
//!
//! | file | what it holds |
//! | --- | --- |
//! | [`universe`] | actors, messages and cores as integers; the steps between cores; crashes and the disk |
//! | [`observe`] | the facts of states and steps, and the judgement of observers |
//! | [`run`], [`replay`] | runs step by step, and their replay on the actors themselves |
//! | [`local_states`] | local configurations as integers, their successors, and the steps to these successors |
//! | [`explicit`] | visits reachable states one by one, as machine words |
//! | [`symmetry`] | symmetry reduction: permutations of actors |
//! | [`liveness`] | checks that every fair run reaches a goal |
//! | [`swarm`] | explores systems by random walks if they have too many states to visit them all |
//! | [`diagram`] | sets of states as decision diagrams |
//! | [`symbolic`] | computes all reachable states at once, using decision diagrams |
//! | [`weight`] | the memory that values take, for limits |
//! | [`bridge`] | the same states for Stateright's own checkers and its Explorer |
//!
//! **Architecture invariant: one function determines all states that can follow a state.** A run is shown only after it
//! has been repeated with the actors themselves.
//!
//! **Architecture invariant: both back ends find exactly the states that a simple search finds.**

#![allow(
    clippy::indexing_slicing,
    reason = "ids index the tables that handed them out, and nothing else"
)]

pub mod bridge;
pub mod diagram;
pub mod explicit;
pub mod liveness;
pub mod local_states;
pub mod observe;
pub mod replay;
pub mod run;
#[cfg(feature = "swarm")]
pub mod swarm;
pub mod symbolic;
pub mod symmetry;
pub mod universe;
pub mod weight;
