//! Limits the work that one step gives the state machine.
//!
//! A command or a read may take any time. A leader that did all its work in one step would neither send nor hear a
//! heartbeat meanwhile. So it asks a [`Budget`] before each piece of work, and leaves the rest to a later step.
//!
//! The answers of the budget are inputs of a step, like a timeout: the protocol is correct whatever they are.

use std::fmt::Debug;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// Applying a chosen command.
    Apply,
    /// Answering a read.
    Query,
}

pub trait Budget: Debug + Send + Sync {
    /// Returns true if the step should begin no more work of this kind.
    fn is_spent(&self, work: Work) -> bool;

    /// Notes that the step begins one piece of work.
    fn spend(&self, _work: Work) {}
}

/// The budget of checked systems whose leaders are slow. A leader then applies one command at each
/// [`Timer::Apply`](super::Timer::Apply), and none in other steps. Every other budget only joins such steps.
#[derive(Clone, Copy, Debug)]
pub struct NoBudget;

impl Budget for NoBudget {
    fn is_spent(&self, _: Work) -> bool {
        true
    }
}
