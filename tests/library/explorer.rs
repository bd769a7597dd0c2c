//! Tests of the explorer: it shows what the checking engine has found, and a link always leads to the same state.

use crate::model::checker::page::page_with_stories;
use crate::model::checker::story::{Frame, Held, Message, Picture, Story, Verdict};
use crate::model::explorer::aim::Aim;
use crate::model::explorer::questions::{Answer, Question, answer, reply};
use crate::model::explorer::{ExploreError, Place, ReplayedRunError, replay_run};
use crate::model::paxos::mutants::mutants;
use crate::model::paxos::properties::{Kind, property};
use crate::model::paxos::systems::system;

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

/// Only a whole run shows that a primary never steps down.
#[test]
fn a_run_that_never_ends_is_shown_with_its_loop() {
    let (at, steps) = caught("deaf-primary-stays");
    let story = |at| match answer(&Question::Story { at, refinement: false }).unwrap() {
        Answer::Story(story) => story,
        _ => panic!("no story"),
    };
    let whole = story(at.clone());
    assert!(whole.cycle.is_some_and(|first| (2..=steps).contains(&first)), "{:?}", whole.cycle);
    assert_eq!(whole.violation().unwrap().1, "a leader without a quorum steps down");

    // Without the fault, the same steps leave something to do.
    assert_eq!(story(Place { fault: String::new(), ..at }).cycle, None);
}

#[test]
fn a_test_that_an_earlier_release_has_saved_finds_its_fault() {
    let run = "9116cf49.f4686214.11cb3d90.b5981e76.e9283d1f.310f5433.c29af2e7.e6e5278c.7395f319.c43f4199.ed0f8155.67a969d5";
    let error = replay_run("dueling", Some("stale-accept"), run).unwrap_err();
    assert!(matches!(&error, ReplayedRunError::Violation(it) if it.step == 12), "{error}");
    assert_eq!(replay_run("dueling", None, run).unwrap().steps, 12);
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
fn a_changed_link_leads_as_far_as_it_can_and_fails_as_a_test() {
    let (Place { run, .. }, steps) = caught("stale-accept");
    let broken = run.replacen('.', ".0.", 3);
    let played = |system, run: &str| {
        let is_refused = matches!(replay_run(system, None, run), Err(ReplayedRunError::Explore(_)));
        assert!(is_refused, "a saved test with {run} passes");
        let question = Question::Story { at: place(system, "", run), refinement: false };
        let Answer::Story(story) = answer(&question).unwrap() else { panic!() };
        story.steps()
    };
    assert_eq!(played("dueling", &broken), 1);
    assert_eq!(played("dueling", "s0x99.s9x1.s.sx.\u{fffd}."), 0);
    for code in ["s9x1", "s0x0", "s0x99", "s18446744073709551615x1", "s-1x1", "sx", "s"] {
        assert_eq!(played("leader-crash", code), 0, "{code}");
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

#[test]
fn a_choice_keeps_its_released_field() {
    let answer = reply(br#"{"ask": "story", "system": "acceptor-crash"}"#).unwrap();
    let answer = String::from_utf8(answer).unwrap();
    assert!(answer.contains(r#""crashes_within":true,"crashes_after":1"#));
    assert!(answer.contains(r#""crashes_within":false,"crashes_after":null"#));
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
