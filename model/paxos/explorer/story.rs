//! Tells the run of a system as a story.

use stateright::actor::Id;
use synod_checker::engine::observe::Judged;
use synod_checker::engine::replay::{Replay, Sent};
use synod_checker::engine::universe::{Event, MessageId};
use synod_checker::story::{Choice, Frame, Held, Message, Story, Verdict};
use synod_paxos::Node;

use super::picture;
use super::position::{Position, Possible};
use crate::error::CheckError;
use crate::findings::chosen;
use crate::mutants::Mutant;
use crate::properties::{Kind, Property};
use crate::property_observer::{PropertyObserver, RunJudge};
use crate::refinement::EXPLAINED;
use crate::system::Bounds;
use crate::trace::{event_in_words, saved_since, step_in_words};

type Actor = Node<&'static Mutant>;

/// Returns the properties that a story judges, each with true if it is one of the proofs.
fn properties(at: &Position, with_proofs: bool) -> Vec<(&'static Property, bool)> {
    let of_proofs = if with_proofs { at.properties_of_proofs() } else { Vec::new() };
    at.properties().map(|p| (p, false)).chain(of_proofs.into_iter().map(|p| (p, true))).collect()
}

pub(super) fn of(at: &mut Position, with_proofs: bool) -> Result<Story, CheckError> {
    let possible = at.possible();
    let held = properties(at, with_proofs);
    let (frames, sent) = frames(at, &held)?;
    let Position { system, fault, universe, left, .. } = &*at;
    let bounds = &system.bounds;
    // Users may deliver a message to see that it is ignored.
    let next = possible.iter().filter(|next| next.matters || matches!(next.event, Event::Hear(..)));
    let numbered = |(message, code)| Some((number(at, &sent, message)?, code));
    Ok(Story {
        system: system.name.to_owned(),
        about: system.about.to_owned(),
        legend: format!("{bounds}. C101#0 is the first command of client 101"),
        fault: fault.name.to_owned(),
        fault_is: fault.fault.to_owned(),
        actors: (0..universe.actors().len()).map(|a| bounds.name(Id::from(a))).collect(),
        properties: held.iter().map(|(p, proved)| held_of(p, *proved)).collect(),
        frames,
        next: next.map(|next| choice(next, bounds, &sent)).collect(),
        losses: at.losable().filter_map(numbered).collect(),
        left: *left,
        cycle: None,
    })
}

/// Replays the run to a position. Returns its frames, and all messages in the order of their numbers.
fn frames(
    at: &Position,
    held: &[(&'static Property, bool)],
) -> Result<(Vec<Frame>, Vec<Sent<Actor>>), CheckError> {
    let Position { system, members, universe, run, losses, codes, .. } = at;
    let judge =
        |property| RunJudge::new(PropertyObserver::new(property, members, universe.actors()));
    let mut judges: Vec<_> = held.iter().map(|(property, _)| judge(property)).collect();
    let mut explains = judge(&EXPLAINED);
    let mut state = |replay: &Replay<'_, Actor>, actor| {
        let judged = judges.iter_mut().map(|judge| judge.judge(replay, actor));
        let verdicts = held.iter().zip(judged).map(|((p, _), judged)| {
            let left_out = system.left_out.iter().find(|out| out.property == p.name);
            verdict(p, judged, left_out.map(|out| out.why))
        });
        let explained = explains.judge(replay, actor).found().unwrap_or_default();
        let nodes = universe.actors().iter().zip(&replay.actors);
        let pictures =
            nodes.map(|(node, it)| picture::of(node.role(), it.state.as_ref(), it.storage()));
        Frame {
            actor,
            down: actor.is_some_and(|a| replay.actors.get(a).is_some_and(|a| a.state.is_none())),
            actors: pictures.collect(),
            chosen: chosen(members, explains.facts()).iter().map(picture::cell_of_choice).collect(),
            verdicts: verdicts.collect(),
            explained: explained.lines().map(str::to_owned).collect(),
            ..Frame::default()
        }
    };
    let bounds = &system.bounds;
    let mut frames = Vec::new();
    let mut on_disk = vec![None; universe.actors().len()];
    let mut steps = 0;
    let end = Replay::new(universe, run, |replay, happened, sent| {
        let step = happened.as_ref();
        frames.push(Frame {
            event: step.map_or_else(String::new, |step| step_in_words(bounds, step, false)),
            heard: step.and_then(|(to, event, _)| heard(&replay.sent, *to, event)),
            saved: saved_since(bounds, &mut on_disk, replay),
            sent: messages(&replay.sent, sent),
            ..state(replay, step.map(|(actor, ..)| *actor))
        });
        for loss in losses.iter().filter(|loss| loss.after == steps) {
            let (from, to, text) = universe.message(loss.message);
            let [from, to] = [from, to].map(|actor| bounds.name(Id::from(actor)));
            frames.push(Frame {
                event: format!("lost on its way from {from} to {to}: {text}"),
                gone: number(at, &replay.sent, loss.message).into_iter().collect(),
                ..state(replay, None)
            });
        }
        steps += 1;
    })?;
    // The first codes may be those of crashes in the start, which have no frames.
    for (frame, code) in frames.iter_mut().skip(1).rev().zip(codes.iter().rev()) {
        frame.code.clone_from(code);
    }
    Ok((frames, end.sent))
}

fn choice(next: &Possible, bounds: &Bounds, sent: &[Sent<Actor>]) -> Choice {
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

pub fn held_of(property: &Property, proved: bool) -> Held {
    let kind = if property.is_of_progress() { "probe" } else { property.kind.name() };
    Held { name: property.name, kind, proved }
}

fn verdict(property: &Property, judged: Judged<String>, left_out: Option<&'static str>) -> Verdict {
    match (property.kind, judged) {
        (Kind::Always | Kind::AlwaysWithHistory, Judged::Found(words)) => Verdict::Violated(words),
        (Kind::Always | Kind::AlwaysWithHistory, Judged::Clear) => Verdict::Holds,
        (Kind::Always | Kind::AlwaysWithHistory, Judged::Nothing) => {
            Verdict::Nothing(left_out.unwrap_or("nothing has happened yet that it is about"))
        }
        (_, Judged::Found(words)) => Verdict::Reached(words),
        _ => Verdict::NotYet,
    }
}

fn heard(sent: &[Sent<Actor>], to: usize, event: &Event<Actor>) -> Option<usize> {
    let Event::Hear(from, text) = event else { return None };
    sent.iter().position(|(f, t, other)| (*f, *t) == (usize::from(*from), to) && other == text)
}

fn number(at: &Position, sent: &[Sent<Actor>], message: MessageId) -> Option<usize> {
    let meant = at.universe.message(message);
    sent.iter().position(|(from, to, text)| (*from, *to, text) == meant)
}

fn messages(all: &[Sent<Actor>], numbers: &[usize]) -> Vec<Message> {
    let message = |&number: &usize| {
        let (from, to, text) = all.get(number)?;
        Some(Message { number, from: *from, to: *to, words: text.to_string() })
    };
    numbers.iter().filter_map(message).collect()
}
