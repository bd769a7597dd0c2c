//! Tests of the explorer: it shows what the checking engine has found, and a link always leads to the same state.

use stateright::Model;
use synod_checker::page::page_with_stories;
use synod_checker::story::{Frame, Held, Message, Picture, Story, Verdict};

use synod_systems::backend::Backend;
use synod_systems::explorer::aim::Aim;
use synod_systems::explorer::questions::{Answer, Question, answer, reply};
use synod_systems::explorer::{ExploreError, Place, ReplayedRunError, replay_run};
use synod_systems::hunt::{Sought, search};
use synod_systems::mutants::{Mutant, mutants};
use synod_systems::properties::{Kind, property};
use synod_systems::systems::system;

fn place(system: &str, fault: &str, run: &str) -> Place {
    Place { system: system.into(), fault: fault.into(), run: run.into() }
}

fn story(at: &Place, refinement: bool) -> Story {
    match answer(&Question::Story { at: at.clone(), refinement }).unwrap() {
        Answer::Story(story) => story,
        _ => panic!("no story"),
    }
}

fn violated(story: &Story) -> Vec<&'static str> {
    story.violated_at_the_end().map(|held| held.name).collect()
}

fn and_then(at: &Place, code: &str) -> Place {
    Place { run: format!("{}.{code}", at.run), ..at.clone() }
}

/// Takes the first step whose description has these words.
#[track_caller]
fn take(at: &Place, words: &str) -> Place {
    let next = story(at, false).next;
    and_then(at, &next.iter().find(|it| it.words.contains(words)).expect(words).code)
}

/// Loses all messages that begin with these words.
fn lose(at: &Place, words: &str) -> Place {
    let story = story(at, false);
    let sent = story.frames.iter().flat_map(|frame| &frame.sent);
    let meant: Vec<usize> =
        sent.filter(|it| it.words.starts_with(words)).map(|it| it.number).collect();
    assert!(!meant.is_empty(), "{words}");
    let codes = story.losses.iter().filter(|(number, _)| meant.contains(number));
    codes.fold(at.clone(), |at, (_, code)| and_then(&at, code))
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

/// Checks that "What can still go wrong?" finds a violation where `synod check` does, and that the page shows it. Also
/// checks that Stateright's Explorer has the violated property, and finds it violated at the end of the run.
fn agrees_with_the_check(mutant: &'static Mutant) {
    let name = mutant.name;
    let (system, property) = (system(mutant.system).unwrap(), property(mutant.property).unwrap());
    let checked = search(system, &mutant, mutant.machine, property, Backend::Symbolic, &|_| {});
    let Sought { bridge, run, cycle, .. } = checked.unwrap();
    let run = run.unwrap();
    let listed = bridge.properties().into_iter().find(|it| it.name == property.name);
    let end = bridge.path(&run).unwrap().last_state().clone();
    assert!(!(listed.expect(name).condition)(&bridge, &end), "{name}");

    let start = place(mutant.system, name, "");
    let found = start.search(&Aim::Wrong).unwrap();
    let shown = story(&Place { run: found.run.expect(name), ..start }, found.proved);
    assert!(shown.left == 0 && violated(&shown).contains(&found.property), "{name}");
    if found.property == property.name {
        assert_eq!(found.steps, run.steps.len() + cycle.len(), "{name}");
    } else if property.kind == Kind::Always {
        assert!(found.steps <= run.steps.len(), "{name}: {}", found.property);
    }
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn the_explorers_agree_with_the_check_on_every_mutant() {
    mutants().for_each(agrees_with_the_check);
}

/// A search that began with an empty memory would miss a stale read, or blame the protocol for a read that is only slow.
#[test]
fn a_search_remembers_the_run_before_it() {
    let (Place { system, fault, run }, steps) = caught("old-poll-counts");
    let codes: Vec<&str> = run.split('.').collect();
    for done in 0..=steps {
        let at = place(&system, &fault, &codes[..done].join("."));
        let found = at.search(&Aim::Wrong).unwrap();
        assert_eq!((found.property, found.steps), ("reads see all that was applied", steps - done));
        let sound = Place { fault: String::new(), ..at };
        assert_eq!(sound.search(&Aim::Wrong).unwrap().run, None, "after {done} steps");
    }
}

/// No property of these systems sees these faults, but `synod check --progress` or `--refinement` does.
#[test]
fn a_search_covers_progress_and_refinement_and_names_what_it_covers() {
    for (system, fault, property) in [
        ("deaf-primary", "duplicate-votes-count", "a primary counts a vote"),
        ("progress", "no-phase-one-after-crash", "lower ballots are over"),
    ] {
        let start = place(system, fault, "");
        let found = start.search(&Aim::Wrong).unwrap();
        assert_eq!((found.property, found.proved), (property, true));
        assert!(
            violated(&story(&Place { run: found.run.unwrap(), ..start }, true)).contains(&property)
        );
    }
    let sound = place("member-cut-off", "", "").search(&Aim::Wrong).unwrap();
    assert!(sound.run.is_none() && sound.unsearched.is_empty());
    for name in
        ["a primary can still lose its quorum", "no dead end", "acceptors vote as specified"]
    {
        assert!(sound.searched.contains(&name), "{name}");
    }
}

#[test]
fn a_goal_that_is_out_of_reach_is_shown_with_what_the_fault_prevents() {
    let (at, _) = caught("lost-vote-stays");
    let story = story(&at, false);
    let (_, _, words) = story.violation().unwrap();
    assert!(
        words.contains("Without the fault") && words.contains("the fault prevents this"),
        "{words}"
    );
}

#[test]
fn a_lost_message_arrives_only_after_it_is_sent_again() {
    let primary = take(&take(&place("member-cut-off", "", ""), "Prepare"), "Promise");
    let can_deliver =
        |at: &Place| story(at, false).next.iter().any(|it| it.words.contains("Accept "));
    assert!(can_deliver(&primary));
    let at = lose(&primary, "Accept ");
    assert!(!can_deliver(&at));
    let lost = story(&at, false).frames.pop().unwrap();
    assert!(lost.event.starts_with("lost on its way from L1 to A1") && lost.gone.len() == 1);

    let found = at.search(&Aim::Property("a command is chosen".to_owned())).unwrap();
    let way = story(&Place { run: found.run.unwrap(), ..at }, false);
    let more = &way.frames[way.frames.len() - found.steps..];
    let again = more.iter().position(|it| it.sent.iter().any(|it| it.number == lost.gone[0]));
    let heard = more.iter().position(|it| it.heard == Some(lost.gone[0]));
    assert!(way.left == 0 && again.is_some() && again < heard, "{again:?}, {heard:?}");
}

/// These leaders never send a Prepare again. That is a bound of the system, and no fault of the protocol.
#[test]
fn a_search_delivers_nothing_that_is_lost_and_blames_no_loss_on_the_protocol() {
    let at = lose(&place("dueling", "stale-accept", ""), "Prepare 1.L2");
    assert_eq!(at.search(&Aim::Property("one value per instance".to_owned())).unwrap().run, None);

    let at = lose(&place("progress", "", ""), "Prepare");
    assert_eq!(at.search(&Aim::Right).unwrap().run, None);
    assert_eq!(at.search(&Aim::Wrong).unwrap().run, None);
    assert_eq!(replay_run(&at.system, None, &at.run).unwrap().reached, [""; 0]);
    let found = Place { fault: "silent-reject".to_owned(), ..at }.search(&Aim::Wrong).unwrap();
    assert!(found.run.is_none() && found.needs_lost, "{found:?}");
}

/// Only a whole run shows that a primary never steps down.
#[test]
fn a_run_that_never_ends_is_shown_with_its_loop() {
    let (at, steps) = caught("deaf-primary-stays");
    let whole = story(&at, false);
    assert!(whole.cycle.is_some_and(|first| (2..=steps).contains(&first)), "{:?}", whole.cycle);
    assert_eq!(whole.violation().unwrap().1, "a leader without a quorum steps down");

    // Without the fault, the same steps leave something to do.
    assert_eq!(story(&Place { fault: String::new(), ..at }, false).cycle, None);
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
    assert_eq!(saved, include_str!("../../../tests/fixtures/ping-pong.json").trim_end());
}
