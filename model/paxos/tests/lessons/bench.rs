//! Runs that a test can ask about, and texts in which each word must be accounted for.

use std::cell::RefCell;

use serde_json::Value;
use synod_checker::story::{Cell, Picture, Story};

use synod_systems::explorer::Place;
use synod_systems::explorer::aim::Aim;
use synod_systems::explorer::questions::{Answer, Question, answer};

/// The lessons and the notation, as the page reads them.
pub fn all() -> Value {
    serde_json::from_str(include_str!("../../../checker/page/lessons.json")).unwrap()
}

/// What is left of a text after the test has checked some of its words.
pub struct Text(RefCell<String>);

fn strings(value: &Value) -> String {
    match value {
        Value::Array(all) => all.iter().map(strings).collect(),
        Value::Object(all) => all.values().map(strings).collect(),
        Value::String(text) => format!("{text} "),
        _ => String::new(),
    }
}

impl Text {
    /// The text of all strings in this value.
    pub fn of(value: &Value) -> Self {
        Text(RefCell::new(strings(value)))
    }

    /// Checks that the text has these words, and that they are true.
    #[track_caller]
    pub fn says(&self, words: &str, is_true: bool) {
        assert!(is_true, "the engine does not show that '{words}'");
        self.explains(words);
    }

    /// Accounts for words that claim nothing about a run: a definition, a reason or a task.
    #[track_caller]
    pub fn explains(&self, words: &str) {
        let mut text = self.0.borrow_mut();
        assert!(text.contains(words), "'{words}' is not in: {text}");
        *text = text.replacen(words, "", 1);
    }
}

impl Drop for Text {
    fn drop(&mut self) {
        let left = self.0.get_mut();
        let is_checked = !left.contains(char::is_alphanumeric);
        assert!(is_checked || std::thread::panicking(), "nothing checks these words: {left}");
    }
}

/// A lesson with its run. Dropping it fails the test if some of its words are not accounted for.
pub struct Lesson {
    pub run: Run,
    /// All texts but the notes.
    pub text: Text,
    notes: Vec<Text>,
}

impl Lesson {
    pub fn new(number: usize) -> Self {
        Self::of(&all()["lessons"][number], Run::of_lesson(number))
    }

    /// The run of a lesson without its fault, which has only notes.
    pub fn without_fault(number: usize) -> Self {
        let it = &all()["lessons"][number];
        let [system, run] = [&it["system"], &it["sound"]["run"]].map(|it| it.as_str().unwrap());
        Self::of(&it["sound"], Run::new(system, "", run))
    }

    fn of(it: &Value, run: Run) -> Self {
        let right =
            it["right"].as_u64().map_or(&Value::Null, |right| &it["guesses"][right as usize]);
        let texts = [&it["text"], &it["question"], right, &it["answer"], &it["hints"]];
        let notes = (0..=run.last()).map(|step| Text::of(&it["notes"][step.to_string()]));
        let steps = it["notes"].as_object().into_iter().flat_map(|notes| notes.keys());
        assert!(steps.map(|step| step.parse::<usize>().unwrap()).all(|step| step <= run.last()));
        Lesson {
            text: Text::of(&texts.into_iter().cloned().collect()),
            notes: notes.collect(),
            run,
        }
    }

    /// Checks the note at a step against that step of the run.
    #[track_caller]
    pub fn notes(&self, step: usize, words: &str, is_true: impl Fn(Step) -> bool) {
        self.notes[step].says(words, is_true(self.run.at(step)));
    }

    /// Accounts for words of the note at a step that claim nothing about the run.
    #[track_caller]
    pub fn explains(&self, step: usize, words: &str) {
        self.notes[step].explains(words);
    }
}

/// A run, replayed on the actors.
pub struct Run {
    pub place: Place,
    pub story: Story,
}

impl Run {
    pub fn new(system: &str, fault: &str, run: &str) -> Self {
        let place = Place { system: system.into(), fault: fault.into(), run: run.into() };
        let question = Question::Story { at: place.clone(), refinement: false };
        let Answer::Story(story) = answer(&question).unwrap() else { panic!() };
        assert_eq!(story.left, 0, "some steps are not possible any more: {place:?}");
        Run { place, story }
    }

    pub fn of_lesson(number: usize) -> Self {
        let it = &all()["lessons"][number];
        let field = |name| it[name].as_str().unwrap_or_default();
        Self::new(field("system"), field("fault"), field("run"))
    }

    pub fn last(&self) -> usize {
        self.story.steps()
    }

    pub fn at(&self, step: usize) -> Step<'_> {
        Step { story: &self.story, step }
    }

    pub fn end(&self) -> Step<'_> {
        self.at(self.last())
    }

    /// The codes of the first steps.
    pub fn codes(&self, steps: usize) -> String {
        self.place.run.split('.').take(steps).collect::<Vec<_>>().join(".")
    }

    /// The first steps of this run.
    pub fn until(&self, step: usize) -> Self {
        Self::new(&self.place.system, &self.place.fault, &self.codes(step))
    }

    /// The first steps of this run, without the fault.
    pub fn by_the_rules(&self, step: usize) -> Self {
        Self::new(&self.place.system, "", &self.codes(step))
    }

    /// Continues the run with the whole steps whose descriptions begin with these words.
    pub fn then(&self, steps: &[&str]) -> Self {
        steps.iter().fold(self.until(self.last()), |run, words| {
            let mut whole = run.story.next.iter().filter(|next| next.crashes_after.is_none());
            let next = whole.find(|next| next.words.starts_with(words)).expect(words);
            let Place { system, fault, run } = &run.place;
            Self::new(system, fault, format!("{run}.{}", next.code).trim_start_matches('.'))
        })
    }

    /// The actors that may crash next.
    pub fn may_crash(&self) -> Vec<&str> {
        self.story.next.iter().filter_map(|next| next.words.strip_suffix(" crashes")).collect()
    }

    /// True if no continuation of the run violates a property.
    pub fn is_safe(&self) -> bool {
        self.place.search(&Aim::Wrong).unwrap().run.is_none()
    }

    /// The length of a shortest run from the start that reaches or violates this property, if there is one.
    pub fn shortest(&self, property: &str) -> Option<usize> {
        let start = Place { run: String::new(), ..self.place.clone() };
        let found = start.search(&Aim::Property(property.to_owned())).unwrap();
        found.run.map(|_| found.steps)
    }
}

/// A step of a run, and the state after it.
#[derive(Clone, Copy)]
pub struct Step<'s> {
    story: &'s Story,
    step: usize,
}

fn decrees(cells: &[Cell]) -> Vec<&str> {
    cells.iter().map(|cell| cell.decree.as_str()).collect()
}

impl<'s> Step<'s> {
    pub fn before(self) -> Self {
        Step { step: self.step - 1, ..self }
    }

    /// True if the description of the step has these words.
    pub fn is(self, words: &str) -> bool {
        self.story.frames[self.step].event.contains(words)
    }

    pub fn saved(self) -> &'s [String] {
        &self.story.frames[self.step].saved
    }

    /// The addressees of the messages that this step sends, and that begin with these words.
    pub fn sends(self, words: &str) -> Vec<&'s str> {
        let sent = self.story.frames[self.step].sent.iter();
        let meant = sent.filter(|message| message.words.starts_with(words));
        meant.map(|message| self.story.actors[message.to].as_str()).collect()
    }

    /// The number of messages that begin with these words, and have been heard so far.
    pub fn heard(self, words: &str) -> usize {
        (0..=self.step).filter(|&step| Step { step, ..self }.is(&format!(": {words}"))).count()
    }

    /// The actors that have taken a step so far.
    pub fn acted(self) -> Vec<&'s str> {
        let frames = &self.story.frames[..=self.step];
        let has_acted = |actor| frames.iter().any(|frame| frame.actor == Some(actor));
        let all = self.story.actors.iter().enumerate();
        all.filter(|(actor, _)| has_acted(*actor)).map(|(_, name)| name.as_str()).collect()
    }

    pub fn chosen(self) -> Vec<&'s str> {
        let mut chosen = decrees(&self.story.frames[self.step].chosen);
        chosen.sort_unstable();
        chosen
    }

    /// The acceptors that have chosen this decree.
    pub fn chosen_by(self, decree: &str) -> &'s str {
        let mut chosen = self.story.frames[self.step].chosen.iter();
        chosen.find(|cell| cell.decree == decree).map_or("", |cell| &cell.voters)
    }

    fn actor(self, name: &str) -> &'s Picture {
        let actor = self.story.actors.iter().position(|other| other == name).unwrap();
        &self.story.frames[self.step].actors[actor]
    }

    pub fn promised(self, acceptor: &str) -> &'s str {
        let Picture::Acceptor { promised, .. } = self.actor(acceptor) else { panic!() };
        promised
    }

    /// The last votes of A1, A2 and A3. The text is empty for an acceptor without a vote.
    pub fn votes(self) -> [String; 3] {
        ["A1", "A2", "A3"].map(|acceptor| {
            let Picture::Acceptor { votes, .. } = self.actor(acceptor) else { panic!() };
            let vote = |it: &Cell| format!("{} under {}", it.decree, it.ballot.as_ref().unwrap());
            votes.iter().map(vote).collect()
        })
    }

    /// What a leader is, followed by the acceptors whose promises it holds as a candidate.
    pub fn stance(self, leader: &str) -> String {
        let Picture::Leader { stance, promises, .. } = self.actor(leader) else { panic!() };
        format!("{stance} {}", promises.join(" ")).trim().to_owned()
    }

    /// The decrees that a leader takes to be chosen.
    pub fn learned(self, leader: &str) -> Vec<&'s str> {
        let Picture::Leader { chosen, .. } = self.actor(leader) else { panic!() };
        decrees(chosen)
    }

    /// True if this step makes the leader primary.
    pub fn elects(self, leader: &str) -> bool {
        self.stance(leader) == "primary" && self.before().stance(leader) != "primary"
    }

    /// True if this step chooses the decree.
    pub fn chooses(self, decree: &str) -> bool {
        self.chosen().contains(&decree) && !self.before().chosen().contains(&decree)
    }
}
