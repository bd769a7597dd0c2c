//! A story is a run as the explorer's page shows it, step by step. It is plain data, so any source of runs can make one.

use std::collections::BTreeMap;

use serde::Serialize;

/// A run as the explorer's page shows it.
#[derive(Debug, Default, Serialize)]
pub struct Story {
    /// The name of the system, or another title for the story.
    pub system: String,
    pub about: String,
    /// The bounds of the system, with an explanation of the notation.
    pub legend: String,
    /// The name of the fault, which is empty if the system has no fault.
    pub fault: String,
    pub fault_is: String,
    pub actors: Vec<String>,
    pub properties: Vec<Held>,
    /// The initial state, followed by each step with the state after the step.
    pub frames: Vec<Frame>,
    pub next: Vec<Choice>,
    /// For the number of each message that the network can lose next, the code of that step.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub losses: BTreeMap<usize, String>,
    /// The number of steps that were left out: the first impossible step of the link, and all steps after it.
    pub left: usize,
    /// The first of the last steps, if these can repeat for ever without reaching a goal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cycle: Option<usize>,
}

#[derive(Debug, Serialize)]
pub struct Held {
    pub name: &'static str,
    pub kind: &'static str,
    /// True if the property ties the code to a proof.
    pub proved: bool,
}

#[derive(Debug, Default, Serialize)]
pub struct Frame {
    /// The time of the step, in seconds; `None` for a model-checked system, which has no clock.
    pub at: Option<f64>,
    /// The code that stands for the step in a link. The start has an empty code.
    pub code: String,
    /// A description of the event. The start has an empty description.
    pub event: String,
    /// The index of the acting actor, or `None` for the start.
    pub actor: Option<usize>,
    /// The number of the message that this step delivers, or `None` if the step delivers no message.
    pub heard: Option<usize>,
    pub down: bool,
    pub saved: Vec<String>,
    /// The messages that enter the network in this step. They stay there until a frame lists them as gone.
    pub sent: Vec<Message>,
    /// The numbers of the messages that leave the network in this step: those that are lost, and the one that is heard
    /// if the network delivers it only once. A message that is heard and not gone may arrive again.
    pub gone: Vec<usize>,
    pub actors: Vec<Picture>,
    pub chosen: Vec<Cell>,
    /// The verdicts of the judged properties, in the same order as the properties.
    pub verdicts: Vec<Verdict>,
    /// The names of the actions of the specification that this step performs.
    pub explained: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct Message {
    /// No other message in the network has this number at the same time. A message that is sent again may keep it.
    pub number: usize,
    pub from: usize,
    pub to: usize,
    pub words: String,
}

#[derive(Debug, Serialize)]
#[serde(tag = "is", content = "words", rename_all = "kebab-case")]
pub enum Verdict {
    Holds,
    Violated(String),
    /// The run has reached the goal or example of the property, as this text describes.
    Reached(String),
    NotYet,
    /// The property has nothing to judge, for the reason that this text gives.
    Nothing(&'static str),
}

#[derive(Debug, Serialize)]
pub struct Choice {
    pub code: String,
    pub actor: usize,
    pub words: String,
    pub hears: Option<usize>,
    /// Whether `crashes_after` is set. Programs that were written against a release read this field.
    pub crashes_within: bool,
    /// The number of commands that the actor performs before it crashes; `None` if it completes the step.
    pub crashes_after: Option<usize>,
    /// False if the step changes nothing.
    pub matters: bool,
}

impl Story {
    /// Returns the violations in the order of the steps: the number of the step, the name of the property, and a
    /// description.
    pub fn violations(&self) -> impl Iterator<Item = (usize, &'static str, &str)> {
        let each = self.frames.iter().enumerate().flat_map(|(step, frame)| {
            let verdicts = self.properties.iter().zip(&frame.verdicts);
            verdicts.map(move |(property, verdict)| (step, property.name, verdict))
        });
        each.filter_map(|(step, property, verdict)| match verdict {
            Verdict::Violated(words) => Some((step, property, words.as_str())),
            _ => None,
        })
    }

    /// Returns the first of the violations.
    pub fn violation(&self) -> Option<(usize, &'static str, &str)> {
        self.violations().next()
    }

    /// Returns the properties that are violated in the last state.
    pub fn violated_at_the_end(&self) -> impl Iterator<Item = &Held> {
        let last = self.frames.last().into_iter().flat_map(|frame| &frame.verdicts);
        let all = self.properties.iter().zip(last);
        all.filter(|(_, verdict)| matches!(verdict, Verdict::Violated(_))).map(|(held, _)| held)
    }

    /// Marks a property as violated in the last state. If the story does not list the property yet, the function adds
    /// the property.
    pub fn violate(&mut self, property: &'static str, words: String) {
        let known = self.properties.iter().position(|held| held.name == property);
        let place = known.unwrap_or(self.properties.len());
        if known.is_none() {
            self.properties.push(Held { name: property, kind: "always", proved: false });
            let unjudged = || Verdict::Nothing("it is judged of the whole run");
            self.frames.iter_mut().for_each(|frame| frame.verdicts.push(unjudged()));
        }
        let last = self.frames.last_mut().and_then(|frame| frame.verdicts.get_mut(place));
        last.into_iter().for_each(|verdict| *verdict = Verdict::Violated(words.clone()));
    }

    /// Marks a goal as missed, because the steps after the first `stem` can repeat for ever.
    pub fn miss_for_ever(&mut self, property: &'static str, stem: usize) {
        if stem == self.steps() {
            let words = "it has not happened, and nothing more has to happen";
            return self.violate(property, words.to_owned());
        }
        let first = stem + 1;
        self.cycle = Some(first);
        let words =
            format!("it has not happened, and the steps from {first} on can repeat for ever");
        self.violate(property, words);
    }

    /// Returns true if any state of the run has reached this goal.
    pub fn has_ever_reached(&self, property: &str) -> bool {
        let mut verdicts =
            self.frames.iter().flat_map(|it| self.properties.iter().zip(&it.verdicts));
        verdicts
            .any(|(held, verdict)| held.name == property && matches!(verdict, Verdict::Reached(_)))
    }

    pub fn reached(&self) -> Vec<&'static str> {
        let last = self.frames.last().into_iter().flat_map(|frame| &frame.verdicts);
        let reached = self.properties.iter().zip(last);
        let reached = reached.filter(|(_, verdict)| matches!(verdict, Verdict::Reached(_)));
        reached.map(|(property, _)| property.name).collect()
    }

    pub fn steps(&self) -> usize {
        self.frames.len().saturating_sub(1)
    }
}

/// A decree at an instance, as the page shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Cell {
    pub instance: u64,
    /// The ballot of the vote; `None` if the cell shows a decree that a leader knows to be chosen.
    pub ballot: Option<String>,
    pub decree: String,
    /// The names of the acceptors in the quorum that has chosen the decree. The list of acceptors is empty for a single
    /// vote, and for a decree that a leader knows to be chosen.
    pub voters: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "role", rename_all = "kebab-case")]
pub enum Picture {
    /// The actor is a leader, which is both a proposer and a learner.
    Leader {
        up: bool,
        stance: &'static str,
        ballot: Option<String>,
        promises: Vec<String>,
        chosen: Vec<Cell>,
        /// The first instance that is not part of the leader's snapshot.
        trimmed: u64,
    },
    /// The actor is an acceptor. An acceptor keeps its memory on disk, so the memory survives a crash.
    Acceptor {
        up: bool,
        promised: String,
        votes: Vec<Cell>,
        /// The first instance whose votes the acceptor has not deleted.
        trimmed: u64,
    },
    Client {
        up: bool,
        /// The outcomes of the client's requests, in order.
        told: Vec<String>,
    },
    /// The actor has no role in Paxos. If all actors of a story are of this kind, the page shows nothing about Paxos.
    Actor {
        up: bool,
        /// The state as text, of any length.
        state: String,
        /// What the actor has saved, as text; `None` if the actor has saved nothing.
        storage: Option<String>,
        /// The timers that are set.
        timers: Vec<String>,
    },
}

impl Picture {
    pub fn no_leader() -> Self {
        Picture::Leader {
            up: false,
            stance: "down",
            ballot: None,
            promises: Vec::new(),
            chosen: Vec::new(),
            trimmed: 0,
        }
    }

    pub fn is_up(&self) -> bool {
        let (Picture::Leader { up, .. }
        | Picture::Acceptor { up, .. }
        | Picture::Client { up, .. }
        | Picture::Actor { up, .. }) = self;
        *up
    }

    /// Returns the picture of the same actor after the actor has stopped. A leader that stops loses everything that its
    /// picture shows; an acceptor does not.
    pub fn ended(self) -> Self {
        match self {
            Picture::Leader { .. } => Self::no_leader(),
            Picture::Acceptor { promised, votes, trimmed, .. } => {
                Picture::Acceptor { up: false, promised, votes, trimmed }
            }
            Picture::Client { told, .. } => Picture::Client { up: false, told },
            Picture::Actor { storage, .. } => {
                Picture::Actor { up: false, state: String::new(), storage, timers: Vec::new() }
            }
        }
    }

    /// Returns an acceptor's votes, or the decrees that a leader knows to be chosen.
    pub fn cells(&mut self) -> &mut [Cell] {
        match self {
            Picture::Leader { chosen: cells, .. } | Picture::Acceptor { votes: cells, .. } => cells,
            Picture::Client { .. } | Picture::Actor { .. } => &mut [],
        }
    }
}
