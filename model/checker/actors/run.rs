//! Plays a run on the user's model itself, without the tables of a search, and tells it.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::sync::Arc;

use stateright::actor::{ActorModel, ActorModelState, Envelope, Id, Network};
use stateright::{Expectation, Model};

use super::fairness::{DutyOf, duty};
use super::report::{Error, kind};
use super::tables::{Action, envelopes};
use super::{ActorCheck, Checkable, History};
use crate::page::page_with_stories;
use crate::story::{Frame, Held, Message, Picture, Story, Verdict};

/// A run that violates a property, or that is an example of a `Sometimes` property. It prints as numbered steps.
#[derive(Clone)]
pub struct Run {
    property: &'static str,
    is_example: bool,
    steps: Vec<String>,
    /// The number of steps before the cycle, or of all steps.
    stem: usize,
    story: Arc<Story>,
}

/// What happened when the steps of a run were played again.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Replayed {
    /// The number of steps that were played. The step after them, if there is one, is not possible in this model.
    pub played: usize,
    /// The `Always` properties that a state violates, and the `Eventually` properties that the run ends without, or
    /// that it avoids in a fair cycle.
    pub violated: Vec<&'static str>,
    /// The `Sometimes` and `Eventually` properties that a state satisfies.
    pub reached: Vec<&'static str>,
}

impl Run {
    /// Each step in words. [`ActorCheck::replay`] takes them.
    pub fn steps(&self) -> &[String] {
        &self.steps
    }

    /// The last steps, if they lead back to where they began. A fair run can repeat them for ever, and so never
    /// satisfies an `Eventually` property. Empty for all other runs.
    pub fn cycle(&self) -> &[String] {
        &self.steps[self.stem..]
    }

    /// The explorer's page for this run: one HTML document that needs no server.
    pub fn page(&self) -> String {
        page_with_stories(std::slice::from_ref(&self.story))
    }

    /// The source of a test that plays this run again. It calls your function `check()`, which returns the
    /// [`ActorCheck`]. For a counterexample, the test fails until the fault is mended.
    pub fn test(&self) -> String {
        let Run { property, steps, .. } = self;
        let name =
            property.to_lowercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
        let name: Vec<&str> = name.split('_').filter(|word| !word.is_empty()).collect();
        let (name, count) = (name.join("_"), steps.len());
        let mut test =
            format!("#[test]\nfn replay_{name}() {{\n    let steps: [&str; {count}] = [\n");
        steps.iter().for_each(|step| _ = writeln!(test, "        {step:?},"));
        let list = if self.is_example { "replayed.reached" } else { "!replayed.violated" };
        test + &format!(
            "    ];
    let replayed = check().replay(&steps).unwrap();
    if replayed.played == steps.len() {{
        assert!({list}.contains(&{property:?}));
    }} else {{
        // The steps are no longer possible in these words, so only a new search can tell.
        let report = check().run().unwrap();
        assert!(report.verdict({property:?}).is_some_and(|it| it.passes()), \"{{report}}\");
    }}
}}
"
        )
    }
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Story { actors, frames, .. } = &*self.story;
        for (number, frame) in frames.iter().enumerate() {
            if number == self.stem + 1 {
                writeln!(f, "  These steps can repeat for ever:")?;
            }
            writeln!(
                f,
                "{number:>4}. {}",
                if number == 0 { "the actors start" } else { &frame.event }
            )?;
            for saved in &frame.saved {
                writeln!(f, "        saves {saved}")?;
            }
            for Message { from, to, words, .. } in &frame.sent {
                let from = if number == 0 { format!("{} ", actors[*from]) } else { String::new() };
                writeln!(f, "        {from}sends to {}: {words}", actors[*to])?;
            }
        }
        write!(f, "  In the end:")?;
        for (name, actor) in actors.iter().zip(frames.last().iter().flat_map(|frame| &frame.actors))
        {
            match actor {
                Picture::Actor { up: true, state, .. } => write!(f, "\n        {name}: {state}")?,
                _ => write!(f, "\n        {name} is down")?,
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.steps.fmt(f)
    }
}

pub(super) fn name<A: Checkable, C, H: History>(model: &ActorModel<A, C, H>, id: Id) -> String {
    let name = model.actors.get(usize::from(id)).map(A::name).filter(|name| !name.is_empty());
    format!("{} {}", name.as_deref().unwrap_or("actor"), usize::from(id))
}

pub(super) fn words<A: Checkable, C, H: History>(
    model: &ActorModel<A, C, H>,
    action: &Action<A>,
) -> String {
    let name = |id: &Id| name(model, *id);
    match action {
        Action::<A>::Deliver { src, dst, msg } => {
            format!("{} hears from {}: {msg:?}", name(dst), name(src))
        }
        Action::<A>::Drop(Envelope { src, dst, msg }) => {
            format!("the network loses a message from {} to {}: {msg:?}", name(src), name(dst))
        }
        Action::<A>::Timeout(id, timer) => format!("{} times out: {timer:?}", name(id)),
        Action::<A>::Crash(id) => format!("{} crashes", name(id)),
        Action::<A>::Recover(id) => format!("{} recovers", name(id)),
        Action::<A>::SelectRandom { actor, key, random } => {
            format!("{} chooses {key}: {random:?}", name(actor))
        }
    }
}

fn is_inside<A: Checkable, C, H: History>(
    check: &ActorCheck<A, C, H>,
    state: &ActorModelState<A, H>,
) -> bool {
    let mut each = state.actor_states.iter().enumerate();
    Model::within_boundary(&check.model, state)
        && check
            .within
            .as_ref()
            .is_none_or(|within| each.all(|(actor, own)| within(actor.into(), own)))
}

/// The model's initial state.
pub(super) fn start<A: Checkable, C, H: History>(
    check: &ActorCheck<A, C, H>,
) -> Result<ActorModelState<A, H>, Error> {
    let mut starts = check.model.init_states();
    if starts != check.model.init_states() {
        return Err(Error::NotDeterministic { steps: Vec::new() });
    }
    starts.pop().filter(|start| is_inside(check, start)).ok_or(Error::StartsOutside)
}

/// The most bytes of states and messages that a run keeps as text, apart from its steps and its last state.
const MOST_TOLD: usize = 16_000_000;

fn text(value: &dyn fmt::Debug, told: &mut usize) -> String {
    let text = if *told < MOST_TOLD { format!("{value:?}") } else { "(left out)".to_owned() };
    *told += text.len();
    text
}

fn pictures<A: Checkable, H>(
    state: &ActorModelState<A, H>,
    mut text: impl FnMut(&dyn fmt::Debug) -> String,
) -> Vec<Picture> {
    let picture = |(actor, own): (usize, &Arc<A::State>)| {
        let mut timers: Vec<_> = state.timers_set[actor].iter().map(|timer| text(timer)).collect();
        timers.sort();
        let storage = state.actor_storages[actor].as_ref().map(|saved| text(saved));
        let picture = Picture::Actor { up: true, state: text(own), storage, timers };
        if state.crashed[actor] { picture.ended() } else { picture }
    };
    state.actor_states.iter().enumerate().map(picture).collect()
}

/// A run that is being played.
struct Player<'c, A: Checkable, C, H: History> {
    check: &'c ActorCheck<A, C, H>,
    state: ActorModelState<A, H>,
    frames: Vec<Frame>,
    /// For each property, the first step after which its condition has the value that a search looks for.
    found: Vec<Option<usize>>,
    /// The numbers of the copies of each message in the network, and the number of messages so far.
    flying: BTreeMap<Envelope<A::Msg>, Vec<usize>>,
    messages: usize,
    /// The bytes of the texts in the frames.
    told: usize,
    /// The states before each step, for as long as an `Eventually` property is open.
    passed: Vec<Passed<A, H>>,
}

struct Passed<A: Checkable, H> {
    state: ActorModelState<A, H>,
    possible: Vec<DutyOf<A>>,
    done: Option<DutyOf<A>>,
}

impl<'c, A: Checkable, C, H: History> Player<'c, A, C, H> {
    fn new(check: &'c ActorCheck<A, C, H>) -> Result<Self, Error> {
        let (state, found) = (start(check)?, vec![None; check.properties.len()]);
        let mut player = Player {
            check,
            state,
            frames: Vec::new(),
            found,
            flying: BTreeMap::new(),
            messages: 0,
            told: 0,
            passed: Vec::new(),
        };
        player.show(Frame::default());
        Ok(player)
    }

    fn actions(&self) -> Vec<Action<A>> {
        let mut actions = Vec::new();
        self.check.model.actions(&self.state, &mut actions);
        actions
    }

    fn after(&self, action: Action<A>) -> Option<ActorModelState<A, H>> {
        self.check
            .model
            .next_state(&self.state, action)
            .filter(|state| is_inside(self.check, state))
    }

    /// The duties that are possible now. A run may end where there is none.
    fn duties(&self) -> Vec<DutyOf<A>> {
        let possible = self.actions().into_iter().filter(|it| self.after(it.clone()).is_some());
        possible.filter_map(duty::<A>).collect()
    }

    /// The step after which a fair cycle begins that leads to the current state, if there is one.
    fn cycle(&self) -> Option<usize> {
        let stem = self.passed.iter().position(|it| it.state == self.state)?;
        let cycle = &self.passed[stem..];
        let is_owed = |duty| {
            cycle.iter().all(|it| it.possible.contains(duty) && it.done.as_ref() != Some(duty))
        };
        (!cycle[0].possible.iter().any(is_owed)).then_some(stem)
    }

    /// Notes the current state and the step that leaves it.
    fn pass(&mut self, action: &Action<A>) {
        let mut each = self.check.properties.iter().zip(&self.found);
        if each.any(|(it, found)| it.expectation == Expectation::Eventually && found.is_none()) {
            let (possible, done) = (self.duties(), duty::<A>(action.clone()));
            self.passed.push(Passed { state: self.state.clone(), possible, done });
        }
    }

    /// Takes the first possible step that `is_meant`. Returns false if there is none.
    fn step(&mut self, is_meant: impl Fn(&Action<A>) -> bool) -> bool {
        let mut meant = self.actions().into_iter().filter(is_meant);
        let Some((state, action)) = meant.find_map(|it| Some((self.after(it.clone())?, it))) else {
            return false;
        };
        self.pass(&action);
        let mut frame = Frame { event: words(&self.check.model, &action), ..Frame::default() };
        let actor = match action {
            Action::<A>::Drop(envelope) => {
                frame.gone.extend(self.flying.get_mut(&envelope).and_then(Vec::pop));
                None
            }
            Action::<A>::Deliver { src, dst, msg } => {
                let copies = self.flying.entry(Envelope { src, dst, msg }).or_default();
                frame.heard = copies.first().copied();
                if !matches!(state.network, Network::UnorderedDuplicating(..)) {
                    frame.gone.extend(copies.drain(..copies.len().min(1)));
                }
                Some(dst)
            }
            Action::<A>::Timeout(actor, _)
            | Action::<A>::Crash(actor)
            | Action::<A>::Recover(actor)
            | Action::<A>::SelectRandom { actor, .. } => Some(actor),
        };
        frame.actor = actor.map(usize::from);
        if let Some(actor) = frame.actor {
            frame.down = state.crashed[actor];
            let saved = state.actor_storages[actor].iter();
            let new =
                saved.filter(|saved| Some(*saved) != self.state.actor_storages[actor].as_ref());
            frame.saved = new.map(|saved| text(saved, &mut self.told)).collect();
        }
        self.state = state;
        self.show(frame);
        true
    }

    /// Completes a frame with the current state.
    fn show(&mut self, mut frame: Frame) {
        let (state, model) = (&self.state, &self.check.model);
        let mut copies = BTreeMap::<_, usize>::new();
        let exists = |id: Id| usize::from(id) < model.actors.len();
        for envelope in envelopes(&state.network).filter(|it| exists(it.src) && exists(it.dst)) {
            *copies.entry(envelope.to_cloned_msg()).or_default() += 1;
        }
        for (envelope, copies) in copies {
            let known = self.flying.get(&envelope).map_or(0, Vec::len);
            for number in self.messages..self.messages + copies.saturating_sub(known) {
                let (from, to) = (envelope.src.into(), envelope.dst.into());
                frame.sent.push(Message {
                    number,
                    from,
                    to,
                    words: text(&envelope.msg, &mut self.told),
                });
                self.flying.entry(envelope.clone()).or_default().push(number);
                self.messages += 1;
            }
        }
        frame.actors = pictures(state, |value| text(value, &mut self.told));
        for (property, found) in self.check.properties.iter().zip(&mut self.found) {
            let is_found = found.is_some() || property.is_true(model, state) == property.wanted();
            *found = found.or(is_found.then_some(self.frames.len()));
            let since = || format!("in step {}", found.unwrap_or_default());
            frame.verdicts.push(match (property.wanted(), is_found) {
                (false, false) => Verdict::Holds,
                (false, true) => Verdict::Violated(since()),
                (true, false) => Verdict::NotYet,
                (true, true) => Verdict::Reached(since()),
            });
        }
        self.frames.push(frame);
    }

    /// True if the run so far violates a property, or is an example of a `Sometimes` property.
    fn shows(&self, place: usize) -> bool {
        match self.check.properties[place].expectation {
            Expectation::Eventually => {
                self.found[place].is_none() && (self.duties().is_empty() || self.cycle().is_some())
            }
            Expectation::Always | Expectation::Sometimes => self.found[place].is_some(),
        }
    }
}

/// The error for a run of a search that the model does not repeat.
pub(super) fn not_repeated<A: Checkable, C, H: History>(
    check: &ActorCheck<A, C, H>,
    actions: &[Action<A>],
) -> Error {
    Error::NotDeterministic { steps: actions.iter().map(|it| words(&check.model, it)).collect() }
}

/// True if the model can take these actions, but leaves its boundary on the way.
pub(super) fn leaves_boundary<A: Checkable, C, H: History>(
    check: &ActorCheck<A, C, H>,
    actions: &[Action<A>],
) -> bool {
    let Ok(start) = start(check) else { return false };
    let step = |state: &mut ActorModelState<A, H>, action: &Action<A>| {
        *state = check.model.next_state(state, action.clone())?;
        Some(is_inside(check, state))
    };
    actions.iter().scan(start, step).any(|is_inside| !is_inside)
}

/// Plays actions until they show what a search looks for with this property. `None` if they do not.
pub(super) fn confirm<A: Checkable, C, H: History>(
    check: &ActorCheck<A, C, H>,
    place: usize,
    actions: &[Action<A>],
) -> Result<Option<Run>, Error> {
    let (mut player, mut actions) = (Player::new(check)?, actions.iter());
    let is_eventually = check.properties[place].expectation == Expectation::Eventually;
    // To look for a cycle after each step would take quadratic time.
    while is_eventually && actions.len() > 0 || !player.shows(place) {
        if !actions.next().is_some_and(|action| player.step(|possible| possible == action)) {
            return Ok(None);
        }
    }
    if let Some(last) = player.frames.last_mut() {
        last.actors = pictures(&player.state, |value| format!("{value:?}"));
    }
    let property = &check.properties[place];
    let held = check.properties.iter().map(|it| Held {
        name: it.name,
        kind: kind(&it.expectation),
        proved: false,
    });
    let is_example = property.expectation == Expectation::Sometimes;
    let last = player.frames.len() - 1;
    let stem = is_eventually.then(|| player.cycle()).flatten().unwrap_or(last);
    let mut story = Story {
        system: property.name.to_owned(),
        about: if is_example { "an example" } else { "a counterexample" }.to_owned(),
        actors: (0..check.model.actors.len())
            .map(|actor| name(&check.model, actor.into()))
            .collect(),
        properties: held.collect(),
        frames: player.frames,
        ..Story::default()
    };
    if is_eventually && stem < last {
        story.miss_for_ever(property.name, stem);
    } else if is_eventually {
        story.violate(property.name, "no step is possible, and it has not happened".to_owned());
    }
    let steps = story.frames.iter().skip(1).map(|frame| frame.event.clone()).collect();
    Ok(Some(Run { property: property.name, is_example, steps, stem, story: Arc::new(story) }))
}

pub(super) fn replay<A: Checkable, C, H: History>(
    check: &ActorCheck<A, C, H>,
    steps: &[impl AsRef<str>],
) -> Result<Replayed, Error> {
    let mut player = Player::new(check)?;
    let is_played = |step: &&_| {
        player.step(|action| words(&check.model, action) == AsRef::<str>::as_ref(*step))
    };
    let played = steps.iter().take_while(is_played).count();
    let mut replayed = Replayed { played, violated: Vec::new(), reached: Vec::new() };
    for (place, property) in check.properties.iter().enumerate() {
        if property.wanted() && player.found[place].is_some() {
            replayed.reached.push(property.name);
        } else if player.shows(place) {
            replayed.violated.push(property.name);
        }
    }
    Ok(replayed)
}
