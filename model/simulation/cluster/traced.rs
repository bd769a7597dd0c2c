//! What a step tells about itself if the run has a trace.

use std::fmt;
use std::ops::Range;

use stateright::actor::Command as Effect;
use synod_checker::story::Picture;
use synod_paxos::{Instance, Message, Record, State, Storage, Timer};
use synod_systems::explorer::picture;

use crate::membership::party::Party;

/// A story shows its own instance, and this number of neighbouring instances on each side.
const BESIDE: u64 = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TraceLevel {
    #[default]
    Nothing,
    /// The simulator describes every event in words, and keeps the latest lines, up to this number.
    Words(usize),
    Story(Instance),
}

/// Returns the instances that the story of this instance shows.
pub fn shown_around(at: Instance) -> Range<Instance> {
    Instance(at.0.saturating_sub(BESIDE))..Instance(at.0.saturating_add(BESIDE + 1))
}

#[derive(Clone, Debug)]
pub enum Cause {
    Start,
    Heard(Party, Message),
    Waited(Timer),
}

impl Cause {
    pub fn in_words(&self, by: impl fmt::Display) -> String {
        match self {
            Cause::Start => format!("{by} starts"),
            Cause::Heard(from, message) => format!("{by} hears from {from}: {message}"),
            Cause::Waited(timer) => format!("{by} has waited: {timer:?}"),
        }
    }
}

#[derive(Clone, Debug)]
pub struct TracedStep {
    pub cause: Cause,
    pub saved: Vec<Record>,
    pub sent: Vec<(Party, Message)>,
    /// The state of the actor after the step, reduced to the instances that a story shows.
    pub after: Option<Picture>,
}

impl TracedStep {
    pub(super) fn new(
        level: TraceLevel,
        cause: Cause,
        state: &State,
        effects: &[Effect<Message, Timer, (), Storage>],
    ) -> Self {
        let mut saved = Vec::new();
        let mut sent = Vec::new();
        for effect in effects {
            match effect {
                Effect::Save(storage) => saved.extend(storage.vote_by_vote().0),
                Effect::Send(to, message) => sent.push((Party::of(*to), message.clone())),
                _ => {}
            }
        }
        let after = match level {
            TraceLevel::Story(at) => Some(picture::of_state(state, &shown_around(at))),
            TraceLevel::Nothing | TraceLevel::Words(_) => None,
        };
        TracedStep { cause, saved, sent, after }
    }

    /// Returns this step without what is unknown because its turn has failed: what the actor has saved, and the messages
    /// that are not in `sent`.
    pub(super) fn cut_off(self, sent: &[Message]) -> Self {
        let left = self.sent.into_iter().filter(|(_, message)| sent.contains(message));
        TracedStep { cause: self.cause, saved: Vec::new(), sent: left.collect(), after: None }
    }

    pub fn lines(&self, member: &str) -> Vec<String> {
        let mut lines = vec![self.cause.in_words(member)];
        for record in &self.saved {
            lines.push(format!("{member}       saves: {record}"));
        }
        for (to, message) in &self.sent {
            lines.push(format!("{member}       sends {to}: {message}"));
        }
        lines
    }
}
