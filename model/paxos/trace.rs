//! Describes a counterexample in the terms of Paxos, with the messages of each step, and with the violated property.

use std::collections::{BTreeMap, HashSet};
use std::fmt;

use stateright::actor::{ActorModelAction, Id};
use synod_checker::engine::bridge::Words;
use synod_checker::engine::replay::Replay;
use synod_checker::engine::run::{Run, RunStep};
use synod_checker::engine::universe::{Event, Universe};
use synod_paxos::{Members, Message, Node, Rulebook, Storage, Timer};

use super::error::CheckError;
use super::properties::{Kind, Property};
use super::property_observer::{PropertyObserver, RunJudge};
use super::system::{Bounds, System};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceStep {
    pub event: String,
    pub saved: Vec<String>,
    pub sent: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trace {
    /// What the actors saved and sent before the first step, in words.
    pub start: Vec<String>,
    pub steps: Vec<TraceStep>,
    /// The steps that can then repeat for ever, if that is how the run violates its property.
    pub cycle: Vec<TraceStep>,
    pub finding: String,
}

impl Trace {
    /// Replays a run on the real actors, and describes the run in words. To decide whether the run ends in a violation,
    /// the replay checks the property in the states of the real actors. Returns an error if the actors cannot repeat
    /// the run, or if the replayed run does not show the finding.
    pub fn of_run<R: Rulebook>(
        system: &System,
        universe: &Universe<Node<R>>,
        members: &Members,
        run: &Run,
        property: &'static Property,
    ) -> Result<Self, CheckError> {
        let bounds = &system.bounds;
        let mut judge = RunJudge::new(PropertyObserver::new(property, members, universe.actors()));
        let (mut found, mut heard) = (None, HashSet::new());
        let (mut start, mut steps) = (Vec::new(), Vec::new());
        let mut on_disk: Vec<Option<Storage>> = vec![None; universe.actors().len()];
        Replay::new(universe, run, |replay, happened, sent| {
            let saved = saved_since(bounds, &mut on_disk, replay);
            found = judge.judge(replay, happened.as_ref().map(|(actor, ..)| *actor)).found();
            let sent: Vec<_> = sent.iter().filter_map(|at| replay.sent.get(*at)).cloned().collect();
            let sent = in_words(bounds, &sent);
            let Some(step) = happened else {
                start = [saved, sent].concat();
                return;
            };
            let again = match &step.1 {
                Event::Hear(from, text) => !heard.insert((step.0, *from, text.clone())),
                _ => false,
            };
            let event = step_in_words(bounds, &step, again);
            steps.push(TraceStep { event, saved, sent });
        })?;
        let at_the_end =
            matches!(property.kind, Kind::Always | Kind::AlwaysWithHistory | Kind::Sometimes);
        if found.is_none() && at_the_end {
            return Err(CheckError::NotShown(property.name));
        }
        Ok(Trace { start, steps, cycle: Vec::new(), finding: finding(property, found) })
    }

    /// Like [`of_run`](Self::of_run), for a run that goes on with a cycle.
    pub fn of_lasso<R: Rulebook>(
        system: &System,
        universe: &Universe<Node<R>>,
        members: &Members,
        stem: &Run,
        cycle: &[RunStep],
        property: &'static Property,
    ) -> Result<Self, CheckError> {
        let mut trace = Trace::of_run(system, universe, members, &stem.then(cycle), property)?;
        trace.cycle = trace.steps.split_off(stem.steps.len());
        Ok(trace)
    }
}

#[derive(Debug)]
pub struct InWords(pub &'static Bounds);

impl<R: Rulebook> Words<Node<R>> for InWords {
    fn actor(&self, actor: usize) -> String {
        self.0.name(Id::from(actor))
    }

    fn message(&self, message: &Message) -> String {
        message.to_string()
    }

    fn event(&self, actor: usize, event: &Event<Node<R>>) -> String {
        event_in_words(self.0, actor, event, false)
    }
}

pub fn finding(property: &Property, found: Option<String>) -> String {
    let found = match property.kind {
        Kind::AlwaysReachable => "from here on, nothing that may happen leads there".to_owned(),
        Kind::Eventually => "from here on, the actors may go on for ever without it".to_owned(),
        _ => found.unwrap_or_default(),
    };
    match property.kind {
        Kind::Sometimes => format!("'{}': {found}", property.name),
        _ => format!("violates '{}': {found}", property.name),
    }
}

pub(crate) fn event_in_words<R: Rulebook>(
    bounds: &Bounds,
    actor: usize,
    event: &Event<Node<R>>,
    again: bool,
) -> String {
    let id = Id::from(actor);
    let action = match event {
        Event::Recover => ActorModelAction::Recover(id),
        Event::Crash => ActorModelAction::Crash(id),
        Event::Fire(timer) => ActorModelAction::Timeout(id, *timer),
        Event::Hear(src, text) => {
            ActorModelAction::Deliver { src: *src, dst: id, msg: text.clone() }
        }
    };
    event_of(bounds, &action, again)
}

pub(super) fn event_of(
    bounds: &Bounds,
    action: &ActorModelAction<Message, Timer, ()>,
    again: bool,
) -> String {
    let name = |id: &Id| bounds.name(*id);
    match action {
        ActorModelAction::Deliver { src, dst, msg } => {
            let again = if again { " (once more)" } else { "" };
            format!("{} hears from {}: {msg}{again}", name(dst), name(src))
        }
        ActorModelAction::Drop(envelope) => format!("lost: {}", envelope.msg),
        ActorModelAction::Timeout(id, timer) => {
            let timer = match timer {
                Timer::Election => "has heard no heartbeat for too long",
                Timer::Heartbeat => "is due to send a heartbeat",
                Timer::Resend => "looks for stalled proposals",
                Timer::Retry => "looks for requests without an answer",
                Timer::Handover => "is about to stop",
                Timer::HandoverTo(to) => &format!("is told to hand over to {to}"),
                Timer::Flush => "has its state machine's changes on disk",
                Timer::Apply => "applies the next command",
                Timer::SendAhead { to, .. } => &format!("sends {to} its next answer unasked"),
                Timer::Propose => "proposes what it has gathered",
                Timer::GiveUp => "gives up its oldest request",
                Timer::Idle => "lets its lease go",
                Timer::Snapshot => "has its snapshot on disk",
            };
            format!("{} {timer}", name(id))
        }
        ActorModelAction::Crash(id) => format!("{} crashes", name(id)),
        ActorModelAction::Recover(id) => format!("{} recovers", name(id)),
        ActorModelAction::SelectRandom { actor, .. } => format!("{} chooses", name(actor)),
    }
}

/// Describes the event of a replayed step. The argument `again` is true if the step delivers a message that was
/// delivered before.
pub(crate) fn step_in_words<R: Rulebook>(
    bounds: &Bounds,
    (actor, event, crashed): &(usize, Event<Node<R>>, bool),
    again: bool,
) -> String {
    let within = if *crashed { ", and crashes in the middle of it" } else { "" };
    format!("{}{within}", event_in_words(bounds, *actor, event, again))
}

/// Describes the records that are new on the actors' disks since `before`, and then stores the current state of the
/// disks in `before`.
pub(crate) fn saved_since<R: Rulebook>(
    bounds: &Bounds,
    before: &mut Vec<Option<Storage>>,
    replay: &Replay<'_, Node<R>>,
) -> Vec<String> {
    let now: Vec<_> = replay.actors.iter().map(|actor| actor.storage().cloned()).collect();
    let saved = newly_saved(bounds, before, &now);
    *before = now;
    saved
}

pub(super) fn newly_saved(
    bounds: &Bounds,
    before: &[Option<Storage>],
    after: &[Option<Storage>],
) -> Vec<String> {
    let records = |of: &[Option<Storage>], actor: usize| {
        let storage = of.get(actor).and_then(Option::as_ref);
        storage.map_or(Vec::new(), |storage| storage.vote_by_vote().0)
    };
    let new = |actor: usize| {
        let (old, name) = (records(before, actor), bounds.name(Id::from(actor)));
        let new = records(after, actor).into_iter().filter(move |record| !old.contains(record));
        new.map(move |record| format!("{name} saves: {record}"))
    };
    (0..after.len()).flat_map(new).collect()
}

/// Describes messages with their senders and addressees. If the same message goes to several actors, there is only one
/// description for it.
pub(super) fn in_words(bounds: &Bounds, messages: &[(usize, usize, Message)]) -> Vec<String> {
    let mut sent: BTreeMap<(usize, &Message), Vec<usize>> = BTreeMap::new();
    for (from, to, message) in messages {
        sent.entry((*from, message)).or_default().push(*to);
    }
    let name = |actor: usize| bounds.name(Id::from(actor));
    let in_words = |((from, message), mut to): ((usize, &Message), Vec<usize>)| {
        to.sort_unstable();
        let to: Vec<String> = to.into_iter().map(name).collect();
        format!("{} sends {}: {message}", name(from), to.join(" and "))
    };
    sent.into_iter().map(in_words).collect()
}

impl fmt::Display for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "    At the start")?;
        self.start.iter().try_for_each(|sent| writeln!(f, "          {sent}"))?;
        for (number, step) in (1..).zip(self.steps.iter().chain(&self.cycle)) {
            if number == self.steps.len() + 1 {
                writeln!(f, "    These steps can repeat for ever")?;
            }
            writeln!(f, "{number:3}. {}", step.event)?;
            let news = step.saved.iter().chain(&step.sent);
            news.into_iter().try_for_each(|news| writeln!(f, "          {news}"))?;
        }
        write!(f, "  => {}", self.finding)
    }
}
