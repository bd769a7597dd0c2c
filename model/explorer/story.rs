//! A story is a run as the explorer's page shows it, step by step. A story is plain data, so any source of runs can
//! create a story.
//!
//! This module creates stories from two sources: the run of a system up to some place, and a countermodel that the
//! prover found.

use serde::Serialize;
use stateright::actor::Id;

use super::picture::{Cell, Picture};
use super::position::{Position, Possible};
use crate::model::engine::observe::Judged;
use crate::model::engine::replay::{Replay, Sent};
use crate::model::engine::universe::Event;
use crate::model::error::CheckError;
use crate::model::findings::chosen;
use crate::model::mutants::Mutant;
use crate::model::properties::{Kind, Property};
use crate::model::property_observer::{PropertyObserver, RunJudge};
use crate::model::refinement::{EXPLAINED, STATES, STEPS};
use crate::model::system::Bounds;
use crate::model::trace::{event_in_words, saved_since, step_in_words};
use crate::paxos::Node;
use crate::proof::countermodel::{Countermodel, Explanation};
use crate::proof::logic::{Element, Relation, Structure, Valuation};
use crate::proof::obligation::Obligation;
use crate::proof::spec::vocabulary::{
    BALLOT, LEFT, MEMBER2, N, NODE, PROMISED, QUORUM2, VALUE, VOTED,
};
use crate::proof::spec::{Named, Specification};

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
    /// The number of steps that were left out: the first impossible step of the link, and all steps after it.
    pub left: usize,
}

#[derive(Debug, Serialize)]
pub struct Held {
    pub name: &'static str,
    pub kind: &'static str,
    /// True if the property is part of the specification that is proved.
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
    /// No other message in the network has this number at the same time.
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

type Actor = Node<&'static Mutant>;

impl Story {
    pub(super) fn of(at: &mut Position, refinement: bool) -> Result<Self, CheckError> {
        let possible = at.possible();
        let Position { system, fault, members, universe, run, codes, left, .. } = at;
        let of_proof = STATES.iter().chain(&STEPS).filter(|_| refinement);
        let held: Vec<(&Property, bool)> =
            system.properties().map(|p| (p, false)).chain(of_proof.map(|p| (p, true))).collect();
        let judge =
            |property| RunJudge::new(PropertyObserver::new(property, members, universe.actors()));
        let mut judges: Vec<_> = held.iter().map(|(property, _)| judge(property)).collect();
        let mut explains = judge(&EXPLAINED);
        let (mut frames, mut sent) = (Vec::new(), Vec::new());
        let bounds = &system.bounds;
        let mut on_disk = vec![None; universe.actors().len()];
        let in_start = codes.len().saturating_sub(run.steps.len());
        Replay::new(universe, run, |replay, happened, before| {
            let saved = saved_since(bounds, &mut on_disk, replay);
            let actor = happened.as_ref().map(|(actor, ..)| *actor);
            let judged = judges.iter_mut().map(|judge| judge.judge(replay, actor));
            let verdicts = held.iter().zip(judged).map(|((p, _), judged)| {
                let left_out = system.left_out.iter().find(|out| out.property == p.name);
                Verdict::of(p, judged, left_out.map(|out| out.why))
            });
            let explained = explains.judge(replay, actor).found().unwrap_or_default();
            let nodes = universe.actors().iter().zip(&replay.actors);
            let code = frames.len().checked_sub(1).and_then(|step| codes.get(in_start + step));
            frames.push(Frame {
                at: None,
                code: code.cloned().unwrap_or_default(),
                event: happened
                    .as_ref()
                    .map_or_else(String::new, |step| step_in_words(bounds, step, false)),
                actor,
                heard: happened.as_ref().and_then(|(to, event, _)| heard(&replay.sent, *to, event)),
                down: actor
                    .is_some_and(|a| replay.actors.get(a).is_some_and(|a| a.state.is_none())),
                saved,
                sent: messages(&replay.sent, before),
                gone: Vec::new(),
                actors: nodes.map(|(node, actor)| Picture::of(node.role(), actor)).collect(),
                chosen: chosen(members, explains.facts()).iter().map(Cell::of_choice).collect(),
                verdicts: verdicts.collect(),
                explained: explained.lines().map(str::to_owned).collect(),
            });
            sent.clone_from(&replay.sent);
        })?;
        // Users may deliver a message to see that it is ignored.
        let next =
            possible.iter().filter(|next| next.matters || matches!(next.event, Event::Hear(..)));
        Ok(Story {
            system: system.name.to_owned(),
            about: system.about.to_owned(),
            legend: format!("{bounds}. C101#0 is the first command of client 101"),
            fault: fault.name.to_owned(),
            fault_is: fault.fault.to_owned(),
            actors: (0..universe.actors().len()).map(|a| bounds.name(Id::from(a))).collect(),
            properties: held.iter().map(|(p, proved)| Held::of(p, *proved)).collect(),
            frames,
            next: next.map(|next| Choice::of(next, bounds, &sent)).collect(),
            left: *left,
        })
    }
}

impl Choice {
    fn of(next: &Possible, bounds: &Bounds, sent: &[Sent<Actor>]) -> Self {
        let (actor, event) = (next.step.actor, &next.event);
        Choice {
            code: next.code.clone(),
            actor,
            words: event_in_words(bounds, actor, event, false),
            hears: heard(sent, actor, event),
            crashes_within: next.step.cut.is_some(),
            crashes_after: next.step.cut,
            matters: next.matters,
        }
    }
}

impl Held {
    pub fn of(property: &Property, proved: bool) -> Self {
        Held { name: property.name, kind: property.kind.name(), proved }
    }
}

impl Verdict {
    fn of(property: &Property, judged: Judged<String>, left_out: Option<&'static str>) -> Self {
        match (property.kind, judged) {
            (Kind::Always | Kind::AlwaysWithHistory, Judged::Found(words)) => {
                Verdict::Violated(words)
            }
            (Kind::Always | Kind::AlwaysWithHistory, Judged::Clear) => Verdict::Holds,
            (Kind::Always | Kind::AlwaysWithHistory, Judged::Nothing) => {
                Verdict::Nothing(left_out.unwrap_or("nothing has happened yet that it is about"))
            }
            (_, Judged::Found(words)) => Verdict::Reached(words),
            _ => Verdict::NotYet,
        }
    }
}

fn heard(sent: &[Sent<Actor>], to: usize, event: &Event<Actor>) -> Option<usize> {
    let Event::Hear(from, text) = event else { return None };
    sent.iter().position(|(f, t, other)| (*f, *t) == (usize::from(*from), to) && other == text)
}

fn messages(sent: &[Sent<Actor>], before: usize) -> Vec<Message> {
    let message = |(number, (from, to, text)): (usize, &Sent<Actor>)| Message {
        number,
        from: *from,
        to: *to,
        words: text.to_string(),
    };
    sent.iter().enumerate().skip(before).map(message).collect()
}

/// A countermodel, with its specification and its explanation.
struct Told<'s> {
    specification: &'s Specification,
    countermodel: &'s Countermodel,
    explanation: Explanation<'s>,
}

impl Story {
    /// Creates the story of a countermodel for a proof obligation of this specification. The story of a countermodel
    /// has only one step: the invariant holds before this step, the step performs the action, and some properties are
    /// violated after the step.
    pub fn of_countermodel(
        specification: &Specification,
        obligation: &Obligation,
        countermodel: &Countermodel,
    ) -> Self {
        let explanation = Explanation::new(specification, obligation, countermodel);
        let told = Told { specification, countermodel, explanation };
        let before = &countermodel.structure;
        let mut frames = vec![told.frame("A state", before, &Structure::new([]))];
        if let Some(action) = told.explanation.action() {
            let after = action.perform(before, &countermodel.values);
            let parameter = |(var, _): &&(_, Element)| action.parameters.contains(var);
            let parameters: Valuation =
                countermodel.values.iter().filter(parameter).copied().collect();
            let values = told.explanation.values(&parameters);
            let event = format!("{} ({}), where {values}", action.words, action.name);
            let actor = parameters.iter().find(|(var, _)| *var == N);
            let actor = actor.map(|(_, node)| usize::from(*node));
            frames.push(Frame { actor, ..told.frame(&event, &after, before) });
        }
        Story {
            system: obligation.to_string(),
            about: "a smallest state that the proof cannot rule out, and one action in it"
                .to_owned(),
            legend: format!("There are {}", told.explanation.things()),
            actors: told.nodes().map(|node| told.explanation.name(NODE, node)).collect(),
            properties: told.judged().map(held).collect(),
            frames,
            ..Story::default()
        }
    }
}

fn held(named: &Named) -> Held {
    Held { name: named.name, kind: "always", proved: false }
}

impl Told<'_> {
    fn nodes(&self) -> impl Iterator<Item = Element> {
        self.countermodel.structure.elements(NODE)
    }

    /// Returns all conjuncts of the invariant, and the safety properties that follow from them.
    fn judged(&self) -> impl Iterator<Item = &Named> {
        self.specification.invariant.iter().chain(&self.specification.safety)
    }

    fn frame(&self, event: &str, now: &Structure, before: &Structure) -> Frame {
        let only = |one: &Structure, other: &Structure| -> Vec<String> {
            let of = |relation: &&'static Relation| {
                let tuples = one.tuples(relation).filter(|tuple| !other.has(relation, tuple));
                tuples.map(|tuple| self.in_words(relation, tuple)).collect::<Vec<_>>()
            };
            self.specification.state.iter().flat_map(of).collect()
        };
        let gone = only(before, now).into_iter().map(|words| format!("no longer: {words}"));
        Frame {
            event: event.to_owned(),
            saved: only(now, before).into_iter().chain(gone).collect(),
            actors: self.nodes().map(|node| self.acceptor(now, node)).collect(),
            chosen: self.chosen(now),
            verdicts: self.judged().map(|named| self.verdict(now, named)).collect(),
            ..Frame::default()
        }
    }

    fn verdict(&self, now: &Structure, named: &Named) -> Verdict {
        let values = &self.countermodel.values;
        match now.refutation(&named.formula, values) {
            None => Verdict::Holds,
            Some(found) => {
                let found = self.explanation.values(found.get(values.len()..).unwrap_or_default());
                Verdict::Violated(format!(
                    "it should be that {}, but not so for {found}",
                    named.words
                ))
            }
        }
    }

    fn in_words(&self, relation: &Relation, tuple: &[Element]) -> String {
        let sorts = relation.sorts.iter().zip(tuple);
        let names: Vec<String> =
            sorts.map(|(sort, it)| self.explanation.name(*sort, *it)).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        match (relation.name, &names[..]) {
            ("submitted", [v]) => format!("{v} was asked for"),
            ("proposed", [b, i, v]) => format!("{v} is proposed at {i} under {b}"),
            ("promised", [n, b]) => format!("{n} has promised {b}"),
            ("left", [n, x]) => format!("{n} has promised not to vote under {x}"),
            ("reported", [n, b, i, x, v]) => {
                format!("{n} tells {b} of its vote for {v} at {i} under {x}")
            }
            ("abstained", [n, b, i, x]) => {
                format!("{n} tells {b} that it has no vote at {i} under {x}")
            }
            ("voted", [n, b, i, v]) => format!("{n} votes for {v} at {i} under {b}"),
            ("learned", [i, v]) => format!("a leader learns that {v} is chosen at {i}"),
            _ => format!("{}({})", relation.name, names.join(", ")),
        }
    }

    fn cell(&self, [ballot, instance, value]: [Element; 3], voters: String) -> Cell {
        Cell {
            instance: u64::from(instance) + 1,
            ballot: Some(self.explanation.name(BALLOT, ballot)),
            decree: self.explanation.name(VALUE, value),
            voters,
        }
    }

    fn acceptor(&self, now: &Structure, node: Element) -> Picture {
        let of = |relation| now.tuples(relation).filter(move |it| it.first() == Some(&node));
        let ballots = |relation| {
            let names = of(relation).filter_map(|it| it.get(1));
            let mut names: Vec<String> = names.map(|b| self.explanation.name(BALLOT, *b)).collect();
            names.sort();
            names
        };
        let left = ballots(&LEFT).pop().map(|left| format!("more than {left}"));
        let promised = ballots(&PROMISED).pop().or(left).unwrap_or_else(|| "nothing".to_owned());
        let votes = of(&VOTED).filter_map(|it| match *it {
            [_, b, i, v] => Some(self.cell([b, i, v], String::new())),
            _ => None,
        });
        Picture::Acceptor { up: true, promised, votes: votes.collect(), trimmed: 0 }
    }

    fn chosen(&self, now: &Structure) -> Vec<Cell> {
        let mut chosen = Vec::new();
        for quorum in now.elements(QUORUM2) {
            let members: Vec<Element> =
                now.elements(NODE).filter(|node| now.has(&MEMBER2, &[*node, quorum])).collect();
            let names = members.iter().map(|node| self.explanation.name(NODE, *node));
            let names = names.collect::<Vec<_>>().join(", ");
            for vote in now.tuples(&VOTED).filter(|it| it.first() == members.first()) {
                let [_, b, i, v] = *vote else { continue };
                if members.iter().all(|node| now.has(&VOTED, &[*node, b, i, v])) {
                    chosen.push(self.cell([b, i, v], names.clone()));
                }
            }
        }
        chosen
    }
}
