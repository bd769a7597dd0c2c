//! Tells the run of a system as a story.

use stateright::actor::Id;

use super::position::{Position, Possible};
use crate::model::checker::engine::observe::Judged;
use crate::model::checker::engine::replay::{Replay, Sent};
use crate::model::checker::engine::universe::Event;
use crate::model::checker::story::{Cell, Choice, Frame, Held, Message, Picture, Story, Verdict};
use crate::model::paxos::error::CheckError;
use crate::model::paxos::findings::chosen;
use crate::model::paxos::mutants::Mutant;
use crate::model::paxos::properties::{Kind, Property};
use crate::model::paxos::property_observer::{PropertyObserver, RunJudge};
use crate::model::paxos::refinement::{EXPLAINED, STATES, steps_of};
use crate::model::paxos::system::Bounds;
use crate::model::paxos::trace::{event_in_words, saved_since, step_in_words};
use crate::paxos::Node;

type Actor = Node<&'static Mutant>;

/// Returns the properties that a story judges, each with true if it is one of the specification.
fn properties(at: &Position, refinement: bool) -> Vec<(&'static Property, bool)> {
    let of_proof = STATES.iter().chain(steps_of(at.system)).filter(|_| refinement);
    at.properties().map(|p| (p, false)).chain(of_proof.map(|p| (p, true))).collect()
}

impl Story {
    pub(super) fn of(at: &mut Position, refinement: bool) -> Result<Self, CheckError> {
        let possible = at.possible();
        let held = properties(at, refinement);
        let Position { system, fault, members, universe, run, codes, left, .. } = at;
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
            let pictures =
                nodes.map(|(node, it)| Picture::of(node.role(), it.state.as_ref(), it.storage()));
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
                actors: pictures.collect(),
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
            cycle: None,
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
