//! Tests of the explorer: it shows what the checking engine has found, and a link always leads to the same state.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::model::explorer::page::page_with_stories;
use crate::model::explorer::picture::Picture;
use crate::model::explorer::story::{Frame, Held, Message, Story, Verdict};
use crate::model::explorer::{
    Aim, Answer, ExploreError, Place, Question, ReplayedRunError, answer, replay_run, reply,
};
use crate::model::mutants::mutants;
use crate::model::properties::{Kind, property};
use crate::model::systems::system;

fn place(system: &str, fault: &str, run: &str) -> Place {
    Place { system: system.into(), fault: fault.into(), run: run.into() }
}

/// Searches for a run in which this fault violates its property. Returns the run and its number of steps.
fn caught(fault: &str) -> (Place, usize) {
    let mutant = mutants().find(|mutant| mutant.name == fault).unwrap();
    let start = place(mutant.system, fault, "");
    let found = start.search(&Aim::Property(mutant.property.to_owned())).unwrap();
    (Place { run: found.run.unwrap(), ..start }, found.steps)
}

/// Without the fault, the same steps violate no property.
#[test]
fn each_fault_shows_at_the_end_of_its_run() {
    let small = |name| system(name).is_some_and(|system| system.states < 100_000);
    let in_a_state = |name| property(name).is_some_and(|property| property.kind == Kind::Always);
    let mut seen = 0;
    for mutant in mutants().filter(|it| small(it.system) && in_a_state(it.property)) {
        let (Place { system, fault, run }, steps) = caught(mutant.name);
        let codes =
            run.split('.').filter(|code| !code.starts_with('s') && !code.is_empty()).count();
        assert_eq!(codes, steps, "{fault}");
        let error = replay_run(&system, Some(&fault), &run).unwrap_err();
        let ReplayedRunError::Violation(violation) = &error else { panic!("{fault}: {error}") };
        assert!(violation.step <= steps, "{fault}: {error}");
        assert!(replay_run(&system, None, &run).unwrap().steps <= steps, "{fault}");
        seen += 1;
    }
    assert!(seen >= 10, "{seen}");
}

/// From each state on a shortest run, the search finds the rest of that run.
#[test]
fn a_search_goes_on_from_the_place_shown() {
    let (Place { run, .. }, steps) = caught("stale-accept");
    let codes: Vec<&str> = run.split('.').collect();
    for done in 0..=steps {
        let at = place("dueling", "stale-accept", &codes[..done].join("."));
        let aim = Aim::Property("one value per instance".to_owned());
        let found = at.search(&aim).unwrap();
        assert_eq!(found.steps, steps - done);
        assert!(found.run.unwrap().starts_with(&at.run));
        let sound = Place { fault: String::new(), ..at };
        assert_eq!(sound.search(&Aim::Wrong).unwrap().run, None);
    }
    let right = place("dueling", "", codes[0]).search(&Aim::Right).unwrap();
    assert!(right.run.is_some() && right.steps > 0, "{right:?}");
}

#[test]
fn a_changed_link_leads_as_far_as_it_can() {
    let (Place { run, .. }, steps) = caught("stale-accept");
    let broken = run.replacen('.', ".0.", 3);
    assert_eq!(replay_run("dueling", None, &broken).unwrap().steps, 1);
    assert_eq!(replay_run("dueling", None, "s0x99.s9x1.s.sx.�.").unwrap().steps, 0);
    for code in ["s9x1", "s0x0", "s0x99", "s18446744073709551615x1", "s-1x1", "sx", "s"] {
        assert_eq!(replay_run("leader-crash", None, code).unwrap().steps, 0, "{code}");
    }
    for (system, fault) in [("duelling", ""), ("dueling", "stale-accent")] {
        let error = place(system, fault, &run).search(&Aim::Wrong).unwrap_err();
        assert!(matches!(error, ExploreError::Unknown(..)), "{error}");
    }
    assert!(steps > 3);
}

/// A link cannot add more crashes than the system allows.
#[test]
fn a_link_crashes_a_start_once() {
    let question = br#"{"ask": "story", "system": "leader-crash", "run": "s0x1.s0x1"}"#;
    let story: serde_json::Value = serde_json::from_slice(&reply(question).unwrap()).unwrap();
    assert_eq!(story["left"], 1);
}

/// A link can also describe a crash in the middle of an actor's start.
#[test]
fn a_run_that_begins_with_a_crash_has_a_link() {
    let start = place("leader-crash", "", "s0x1");
    let question = Question::Story { at: start, refinement: true };
    let Answer::Story(story) = answer(&question).unwrap() else { panic!() };
    assert_eq!((story.steps(), story.violation()), (0, None));
}

/// A run of actors that know nothing of Paxos. One message is delivered once, and one is lost.
fn ping_pong() -> Story {
    let actor = |state: &str| Picture::Actor {
        up: true,
        state: state.to_owned(),
        storage: None,
        timers: Vec::new(),
    };
    let pinger = Picture::Actor {
        up: true,
        state: format!("Pinger {{ name: \"<b>1.L2</b>\", key: {} }}", "f".repeat(120)),
        storage: Some("Saved(7)".to_owned()),
        timers: vec!["Resend".to_owned()],
    };
    let message = |number, from, to, words: &str| Message { number, from, to, words: words.into() };
    let frame = |event: &str, first: &Picture, count: &str, verdict| Frame {
        event: event.to_owned(),
        actors: vec![first.clone(), actor(count)],
        verdicts: vec![verdict],
        ..Frame::default()
    };
    let pings = vec![message(0, 0, 1, "Ping(b1)"), message(1, 0, 1, "Ping(b2)")];
    let start = Frame { sent: pings, ..frame("", &pinger, "Count(0)", Verdict::Holds) };
    let heard = Frame {
        actor: Some(1),
        heard: Some(0),
        gone: vec![0],
        sent: vec![message(2, 1, 0, "Pong(b1)")],
        ..frame("Ponger hears Ping(b1)", &pinger, "Count(1)", Verdict::Holds)
    };
    let lost = frame("Ping(b2) is lost", &pinger, "Count(1)", Verdict::Holds);
    let violated = Verdict::Violated("Pinger is down".to_owned());
    let crash = frame("Pinger crashes", &pinger.ended(), "Count(1)", violated);
    let crash = Frame { actor: Some(0), down: true, ..crash };
    Story {
        system: "ping-pong".to_owned(),
        about: "one actor asks, and one answers".to_owned(),
        actors: vec!["Pinger".to_owned(), "Ponger".to_owned()],
        properties: vec![Held { name: "all are up", kind: "always", proved: false }],
        frames: vec![start, heard, Frame { gone: vec![1], ..lost }, crash],
        ..Story::default()
    }
}

/// `tests/program/page.rs` shows the same fixture in a browser.
#[test]
fn a_page_holds_a_story_of_any_actors() {
    let page = page_with_stories(&[ping_pong()]);
    let (_, saved) = page.split_once("id=\"saved\">").unwrap();
    let (saved, _) = saved.split_once("</script>").unwrap();
    assert_eq!(saved, include_str!("../fixtures/ping-pong.json").trim_end());
}

/// A lesson of the explorer's page, with the run that the engine finds for it.
struct Lesson {
    text: String,
    /// The last place of the run.
    end: Place,
    /// The state at the start, and after each step.
    frames: Vec<Value>,
}

/// Reads a lesson from the page's script, and lets the engine answer it. The lessons are numbered from 1.
fn lesson(number: usize) -> Lesson {
    let script = include_str!("../../model/explorer/page/lessons.js");
    let (lessons, _) = script.split_once("];\n").unwrap();
    let text = lessons.split("title: ").nth(number).unwrap();
    let field = |name: &str| {
        let (_, value) = text.split_once(&format!("{name}: '")).unwrap();
        value.split_once('\'').unwrap().0
    };
    let start = place(field("system"), field("fault"), "");
    let found = start.search(&Aim::Property(field("property").to_owned())).unwrap();
    let end = Place { run: found.run.unwrap(), ..start };
    let question = Question::Story { at: end.clone(), refinement: false };
    let story = serde_json::to_value(answer(&question).unwrap()).unwrap();
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    Lesson { text, end, frames: story["frames"].as_array().unwrap().clone() }
}

impl Lesson {
    /// Checks that the lesson says these words, and that they are true.
    fn says(&self, words: &str, is_true: bool) {
        assert!(self.text.contains(words), "no lesson says '{words}': {}", self.text);
        assert!(is_true, "the run does not show that '{words}': {:#?}", self.events());
    }

    /// What happens in each step.
    fn events(&self) -> Vec<&str> {
        self.frames.iter().map(|frame| frame["event"].as_str().unwrap()).collect()
    }

    /// The number of the first step that this text describes.
    fn step(&self, words: &str) -> usize {
        let found = self.events().iter().position(|event| event.contains(words));
        found.unwrap_or_else(|| panic!("no step '{words}': {:#?}", self.events()))
    }

    /// The decrees that are chosen after this step.
    fn chosen(&self, step: usize) -> Vec<&str> {
        let chosen = self.frames[step]["chosen"].as_array().unwrap();
        chosen.iter().map(|cell| cell["decree"].as_str().unwrap()).collect()
    }

    fn last(&self) -> usize {
        self.frames.len() - 1
    }

    /// What the actor saves in the whole run.
    fn saved(&self, actor: &str) -> Vec<&str> {
        let all = self.frames.iter().flat_map(|frame| frame["saved"].as_array().unwrap());
        all.filter_map(|line| line.as_str()?.strip_prefix(actor)?.strip_prefix(" saves: "))
            .collect()
    }

    /// The state of all leaders at the end.
    fn leaders(&self) -> impl Iterator<Item = &Value> {
        let actors = self.frames[self.last()]["actors"].as_array().unwrap();
        actors.iter().filter(|actor| actor["role"] == "leader")
    }
}

fn is_primary(leader: &Value) -> bool {
    leader["stance"] == "primary"
}

/// True if the leader takes a decree to be chosen.
fn has_learned(leader: &Value) -> bool {
    leader["chosen"] != json!([])
}

/// The commands of the two leaders, which are their own clients.
const FIRST: &str = "C101#0";
const SECOND: &str = "C102#0";

/// The votes for these commands under the leaders' first ballots.
const VOTES: [&str; 2] = ["voted in 0 under 1.L1 for C101#0", "voted in 0 under 1.L2 for C102#0"];

#[test]
fn the_first_lesson_shows_six_messages_that_choose_a_value() {
    let lesson = lesson(1);
    let sent = lesson.frames[0]["sent"].as_array().unwrap();
    let senders: BTreeSet<_> = sent.iter().map(|message| message["from"].as_u64()).collect();
    lesson.says("two leaders compete", senders.len() == 2);
    let events = lesson.events().concat();
    let named = |names: &[&str]| names.iter().filter(|name| events.contains(**name)).count();
    let (leaders, acceptors) = (named(&["L1", "L2"]), named(&["A1", "A2", "A3"]));
    lesson.says("between one leader and two acceptors", (leaders, acceptors) == (1, 2));
    let is_chosen = |step| !lesson.chosen(step).is_empty();
    lesson.says("six", lesson.last() == 6 && is_chosen(6) && !is_chosen(5));
    lesson.says("No leader knows yet", !lesson.leaders().any(has_learned));
}

#[test]
fn the_second_lesson_shows_two_primaries_that_do_no_harm() {
    let lesson = lesson(2);
    lesson.says("two leaders both hold promises", lesson.leaders().all(is_primary));
    let both = ["promised 1.L1", "promised 1.L2"];
    lesson.says("promised to both, the higher ballot last", lesson.saved("A2") == both);
    let wrong = lesson.end.search(&Aim::Wrong).unwrap().run;
    lesson.says("what can still go wrong from here: nothing", wrong.is_none());
}

#[test]
fn the_third_lesson_shows_an_acceptor_that_breaks_its_promise() {
    let lesson = lesson(3);
    lesson.says("votes twice, for different values", lesson.saved("A2").ends_with(&VOTES));
    let asked = lesson.step("L2 hears from A2: Promise 1.L2, no votes");
    let votes = lesson.step("A2 hears from L1: Accept 1.L1");
    lesson.says("had asked it before, and heard of no vote", asked < votes);
    lesson.says("Can two different values be chosen", lesson.chosen(lesson.last()).len() == 2);
}

#[test]
fn the_fourth_lesson_shows_quorums_that_do_not_meet() {
    let lesson = lesson(4);
    lesson.says("that has not voted", lesson.saved("A1") == ["promised 1.L2"]);
    let promise = lesson.step("L2 hears from A1: Promise 1.L2, no votes");
    let votes = lesson.step("A3 hears from L1: Accept 1.L1");
    lesson.says("hears nothing of the first leader's value", votes < promise);
    let asks = |event: &&str| event.contains("hears from L2: Prepare");
    lesson.says("have promised it nothing", lesson.events().into_iter().filter(asks).count() == 1);
    let votes = |acceptor| VOTES.iter().all(|vote| lesson.saved(acceptor).contains(vote));
    lesson.says("They vote for both values", votes("A2") && votes("A3"));
    lesson.says("both are chosen", lesson.chosen(lesson.last()) == [FIRST, SECOND]);
}

#[test]
fn the_fifth_lesson_shows_one_acceptor_that_forgets() {
    let lesson = lesson(5);
    let crashes = lesson.events().iter().filter(|event| event.contains("crashes")).count();
    lesson.says("One acceptor has promised, crashes", crashes == 1);
    let promise = lesson.step("A3 hears from L2: Prepare 1.L2 from 0, and crashes");
    lesson.says("before the promise is on disk", lesson.frames[promise]["saved"] == json!([]));
    let recovered = &lesson.frames[lesson.step("A3 recovers")]["actors"][4];
    lesson.says("comes back without it", recovered["promised"] == "none");
    lesson.says("Then it votes under a ballot", lesson.saved("A3").contains(&VOTES[0]));
}

#[test]
fn the_sixth_lesson_shows_a_value_that_is_chosen_later() {
    let lesson = lesson(6);
    let told = lesson.step("L2 hears from A2: Promise 1.L2, voted 1.L1 at 0: C101#0");
    let last = lesson.step("L2 hears from A3: Promise 1.L2, no votes");
    lesson.says("The first promise told of a vote, and the last one did not", told < last);
    let other = lesson.step("A2 hears from L2: Accept 1.L2 at 0: no-op");
    lesson.says("proposes something else, which is chosen", lesson.chosen(other) == ["no-op"]);
    let second_vote = lesson.step("A1 hears from L1: Accept 1.L1");
    lesson.says("The older value had one vote then", other < second_vote);
    let saved = lesson.saved("A1");
    lesson.says("has promised the new leader nothing", saved == ["promised 1.L1", VOTES[0]]);
    lesson.says("is chosen too", lesson.chosen(lesson.last()) == [FIRST, "no-op"]);
}

#[test]
fn the_seventh_lesson_shows_a_leader_that_learns_what_is_not_chosen() {
    let lesson = lesson(7);
    let is_wrong = lesson.leaders().any(has_learned) && lesson.chosen(lesson.last()).is_empty();
    lesson.says("It takes a value to be chosen that is not", is_wrong);
    let each = [("A1", VOTES[0]), ("A3", VOTES[1])];
    let each = each.iter().all(|(acceptor, vote)| lesson.saved(acceptor).contains(vote));
    lesson.says("Each value has one vote, under a ballot of its own", each);
    let seems = |event: &&str| event.contains("Promise 1.L3, voted 1.L3");
    let seem = lesson.events().into_iter().filter(seems).count();
    lesson.says("both votes seem to be under the third leader's ballot", seem == 2);
    let two = place("dueling", "promise-reports-wrong-ballot", "");
    let learned = Aim::Property("only what is chosen is learned".to_owned());
    lesson.says("It takes three ballots", two.search(&learned).unwrap().run.is_none());
}
