//! Asks the engine whether the lessons of the explorer are true.
//!
//! Each word of a lesson's text, question, right guess, notes, answer and hints stands in a test here: with the fact
//! that makes it true, or as an explanation that claims nothing about a run. A lesson names the steps of its run, so it
//! does not matter which of several shortest runs the engine finds.

mod bench;

use synod_paxos::{Ballot, LeaderId};

use self::bench::{Lesson, Run, Step, Text, all};
use synod_systems::explorer::Violation;
use synod_systems::systems::system;

/// The values of L1 and L2.
const FIRST: &str = "C101#0";
const SECOND: &str = "C102#0";

/// The votes for these values under the leaders' ballots, and the requests for these votes.
const FOR_FIRST: &str = "C101#0 under 1.L1";
const FOR_SECOND: &str = "C102#0 under 1.L2";
const ACCEPT_FIRST: &str = "Accept 1.L1 at 0: C101#0";
const ACCEPT_SECOND: &str = "Accept 1.L2 at 0: C102#0";

const ALL: [&str; 3] = ["A1", "A2", "A3"];

/// The acceptors that L1 asks, and those that L2 asks.
fn asked(run: &Run) -> [Vec<&str>; 2] {
    ["Prepare 1.L1", "Prepare 1.L2"].map(|prepare| run.at(0).sends(prepare))
}

fn proposes(step: Step, accept: &str) -> bool {
    !step.sends(accept).is_empty()
}

fn has_two_values(step: Step) -> bool {
    step.chosen() == [FIRST, SECOND]
}

#[test]
fn each_run_begins_with_a_shortest_solution_of_its_exercise() {
    for number in 1..=7 {
        let (run, all) = (Run::of_lesson(number), all());
        let property = all["lessons"][number]["property"].as_str().unwrap();
        let shortest = run.shortest(property).unwrap();
        // Lessons 1 and 2 go on, to show their answers.
        let more = [2, 4].get(number - 1).unwrap_or(&0);
        assert_eq!(run.last(), shortest + more, "{number}");
        let run = run.until(shortest);
        let violates = run.story.violations().any(|(_, violated, _)| violated == property);
        assert!(violates || run.story.reached().contains(&property), "{number}");
    }
}

#[test]
#[should_panic(expected = "nothing checks these words")]
fn a_word_that_nothing_checks_is_noticed() {
    Text::of(&"Two votes choose. One does too.".into()).says("Two votes choose.", true);
}

#[test]
fn the_notation_is_that_of_the_runs() {
    let text = Text::of(&all()["notation"]);
    let [zero, one, two, three, six] = [0, 1, 2, 3, 6].map(Run::of_lesson);
    text.says("L1 is a leader, or proposer, which proposes values.", proposes(one.at(4), "Accept"));
    text.says("A1 is an acceptor, which votes on them.", one.at(5).votes()[0] == FOR_FIRST);
    text.says("This is the value that L1 wants to have chosen:", proposes(two.at(4), ACCEPT_FIRST));
    let legend = "the first command of client 101.";
    text.says(legend, format!("{}.", one.story.legend).contains(&format!("{FIRST} is {legend}")));
    text.says("L2 wants C102#0.", proposes(two.at(8), ACCEPT_SECOND));
    text.explains("The place in a log that the value is for.");
    let instances = |it| system(&Run::of_lesson(it).place.system).unwrap().bounds.instances;
    text.says("The lessons have only this one:", (0..=8).all(|lesson| instances(lesson) == 1));
    let is_named = one.at(1).is("from 0") && one.at(5).is("at 0");
    let is_named = is_named && one.at(5).saved()[0].contains("in 0");
    text.says("'at 0', 'in 0' and 'from 0' all name it.", is_named);
    let ballot = |round, number: u16| Ballot { round, leader: LeaderId(number - 1) };
    let is_written = ballot(1, 2).to_string() == "1.L2";
    text.says("A ballot, or proposal number: round 1 of leader L2.", is_written);
    text.says("Rounds are compared first, and then leaders,", ballot(1, 2) < ballot(2, 1));
    text.says("so 1.L1 is below 1.L2.", ballot(1, 1) < ballot(1, 2));
    text.explains("Phase 1. A leader asks for a promise not to vote under lower ballots.");
    let tells = six.at(7).sends("Promise 1.L2, voted 1.L1 at 0: C101#0") == ["L2"];
    text.says("The promise tells the acceptor's last vote.", tells);
    text.explains("Phase 2. A leader asks for a vote.");
    text.says("The acceptor votes, and says so.", one.at(5).sends("Accepted").contains(&"L1"));
    let refuses = zero.end().sends("Nack 1.L1, promised 1.L2") == ["L1"];
    text.says("A refusal: the acceptor has promised a higher ballot.", refuses);
    let collects = one.at(3).stance("L1") == "candidate A1";
    text.says("A leader is a candidate while it collects promises.", collects);
    text.says("With enough of them it is primary, and proposes.", one.at(4).elects("L1"));
    let is_majority = one.at(6).chooses(FIRST) && one.at(6).votes() == [FOR_FIRST, FOR_FIRST, ""];
    text.says("A majority has voted for the value under one ballot.", is_majority);
    let stays = three.at(11).votes()[1] == FOR_SECOND && three.at(11).chosen() == [FIRST];
    text.says("That cannot be undone, even if the voters vote again later.", stays);
    let steps = ["A2 hears from L1", "A2 crashes", "A2 recovers"];
    let survives = Run::new("acceptor-crash", "", "").then(&steps).end().promised("A2") == "1.L1";
    text.says("The actor writes to its disk, which survives a crash.", survives);
}

#[test]
fn lesson_0_shows_a_refusal() {
    let lesson @ Lesson { run, text, .. } = &Lesson::new(0);
    text.explains("A run is one order in which things can happen.");
    let hears = (1..=run.last()).all(|step| run.at(step).is(" hears from "));
    text.says("In each step one actor hears one message,", hears);
    text.explains("and may save something and send new messages.");
    let repeats = run.story.next.iter().any(|next| next.hears == run.story.frames[1].heard);
    text.says("The network may delay, lose or repeat any message.", repeats);
    text.explains("The notation explains the words of the page.");
    let end = run.end();
    text.says("A2 has promised 1.L2.", end.before().promised("A2") == "1.L2");
    text.says("Then it hears Prepare 1.L1.", end.is("A2 hears from L1: Prepare 1.L1"));
    text.says("What does it do? It refuses", end.sends("Nack") == ["L1"]);
    let keeps = end.promised("A2") == "1.L2" && end.sends("Promise").is_empty();
    text.says("1.L1 is below 1.L2, so A2 refuses, and keeps its promise.", keeps);
    lesson.notes(0, "Both leaders have sent Prepare, and four messages are on their way.", |it| {
        asked(run).iter().all(|asked| asked.len() == 2) && it.sends("").len() == 4
    });
    lesson.explains(0, "In the diagram, time runs down, and they are the dots on dotted lines.");
    lesson.explains(1, "A message that has arrived is an arrow.");
    lesson.notes(1, "A2 saves its promise, and sends it.", |it| {
        it.saved() == ["A2 saves: promised 1.L2"] && it.sends("Promise") == ["L2"]
    });
    lesson.explains(1, "The table marks what has changed.");
    lesson.notes(2, "L2 has one promise, and is still a candidate.", |it| {
        it.stance("L2") == "candidate A2"
    });
    lesson.notes(3, "The Prepare of L1 was on its way all the time.", |it| {
        it.before().heard("Prepare 1.L1") == 0 && asked(run)[0].contains(&"A2")
    });
    lesson.notes(3, "A2 answers it with a Nack.", |it| it.sends("Nack") == ["L1"]);
}

#[test]
fn lesson_1_chooses_a_value_with_six_messages() {
    let lesson @ Lesson { run, text, .. } = &Lesson::new(1);
    text.explains("A few computers are to agree on one value, although messages get lost.");
    let actors = run.story.actors == ["L1", "L2", "A1", "A2", "A3"];
    text.says("Here two leaders compete, and there are three acceptors.", actors);
    text.says("A leader first asks for promises.", run.at(0).sends("Accept").is_empty());
    text.says("Once a majority has promised, it asks for votes.", proposes(run.at(4), "Accept"));
    text.explains("To keep the runs small,");
    let is_split = asked(run) == [["A1", "A2"], ["A2", "A3"]];
    text.says("L1 asks only A1 and A2, and L2 asks only A2 and A3.", is_split);
    let least = run.shortest("a command is chosen");
    text.says(
        "How many messages must arrive, at the least, until a value is chosen? 6",
        least == Some(6),
    );
    let heard = ["Prepare", "Promise", "Accept "].map(|kind| run.at(6).heard(kind));
    text.says("Six: two Prepare, two Promise and two Accept,", heard == [2; 3]);
    text.says("all between one leader and two acceptors.", run.at(6).acted() == ["L1", "A1", "A2"]);
    let learns = run.at(7).learned("L1").is_empty() && run.at(8).learned("L1") == [FIRST];
    let tell = learns && run.at(8).heard("Accepted") == 2;
    text.says("Two more messages, the two Accepted, tell L1 that the value is chosen.", tell);
    lesson.notes(2, "A1 and A2 have promised, but L1 has not heard it yet.", |it| {
        ALL.map(|name| it.promised(name)) == ["1.L1", "1.L1", "none"] && it.heard("Promise") == 0
    });
    lesson.notes(4, "Two of three are a majority: L1 is primary.", |it| it.elects("L1"));
    lesson.notes(4, "No promise told of a vote, so L1 proposes its own value.", |it| {
        it.heard("Promise 1.L1, no votes") == 2 && proposes(it, ACCEPT_FIRST)
    });
    lesson.notes(5, "One vote chooses nothing.", |it| {
        it.votes() == [FOR_FIRST, "", ""] && it.chosen().is_empty()
    });
    lesson.notes(6, "The second vote chooses C101#0.", |it| it.chooses(FIRST));
    lesson.notes(6, "No leader knows it yet.", |it| {
        ["L1", "L2"].iter().all(|leader| it.learned(leader).is_empty())
    });
    lesson
        .notes(8, "L1 has heard of both votes, and so learns that its value is chosen.", |_| tell);
}

/// Checks the note that L1 has become primary in step 4, and has got no vote for its proposal.
fn l1_has_proposed(lesson: &Lesson) {
    lesson.notes(4, "L1 is primary, and its Accept messages are on their way.", |it| {
        it.elects("L1") && proposes(it, ACCEPT_FIRST) && it.heard("Accept") == 0
    });
}

#[test]
fn lesson_2_has_two_primaries_that_do_no_harm() {
    let lesson @ Lesson { run, text, .. } = &Lesson::new(2);
    text.explains("A silent leader may have crashed, or its messages may be late.");
    text.explains("Nobody can tell which, so another leader may take over at any time.");
    text.says("Each works under a ballot of its own.", asked(run).iter().all(|it| !it.is_empty()));
    let late = run.at(10);
    let refuses = late.is("A2 hears from L1: Accept") && late.sends("Nack") == ["L1"];
    let refuses = refuses && late.votes()[1].is_empty();
    text.says("Whoever has promised 1.L2 does not vote under 1.L1 any more.", refuses);
    text.says("So it refuses the Accept of L1.", refuses);
    let both = ["L1", "L2"].map(|leader| run.at(8).stance(leader)) == ["primary"; 2];
    text.says("Can both leaders be primary at once? Yes,", both);
    let is_safe = run.until(0).is_safe();
    text.says("but only one value can be chosen", is_safe);
    let counts = run.at(4).is("L1 hears from A2: Promise") && run.at(7).is("L2 hears from A2");
    text.says("A2 is in both majorities,", counts);
    text.says("and has promised the higher ballot last.", run.end().promised("A2") == "1.L2");
    text.says("No other order does harm either.", is_safe);
    text.says(
        "Press 'What can still go wrong?' at any step, and the engine finds nothing.",
        is_safe,
    );
    l1_has_proposed(lesson);
    lesson.notes(5, "A2 has promised 1.L1, and now promises the higher 1.L2.", |it| {
        [it.before().promised("A2"), it.promised("A2")] == ["1.L1", "1.L2"]
    });
    lesson.notes(8, "L2 is primary too, and L1 has not noticed.", |it| it.elects("L2") && both);
    lesson.notes(8, "Each has proposed its own value.", |it| proposes(it, ACCEPT_SECOND));
    lesson.notes(9, "A1 has not heard of L2, and votes for C101#0.", |it| {
        it.promised("A1") == "1.L1" && it.votes() == [FOR_FIRST, "", ""]
    });
    lesson.notes(10, "A2 has promised 1.L2, and refuses.", |_| refuses);
    lesson.notes(10, "C101#0 cannot get its second vote.", |it| {
        asked(run)[0] == ["A1", "A2"] && refuses && it.stance("L2") == "primary"
    });
    lesson.notes(12, "C102#0 is chosen, and nothing else.", |it| it.chosen() == [SECOND]);
}

#[test]
fn lesson_3_breaks_a_promise() {
    let lesson @ Lesson { run, text, .. } = &Lesson::new(3);
    text.says("Now the protocol has a fault, stale-accept:", run.place.fault == "stale-accept");
    let is_stale = run.at(9).promised("A2") == "1.L2" && run.at(10).votes()[1] == FOR_FIRST;
    let fault =
        "an acceptor votes whenever it is asked to, although it has promised a higher ballot.";
    text.says(fault, is_stale);
    let is_same = run.place.run == Run::of_lesson(2).place.run;
    text.says("The messages arrive in the same order as in lesson 2.", is_same);
    text.explains("What is the worst that can happen?");
    text.says("Two different values are chosen", has_two_values(run.end()));
    text.explains("A promise says two things: these are my votes so far,");
    text.explains("and I cast no more under lower ballots.");
    let is_own =
        run.at(8).heard("Promise 1.L2, no votes") == 2 && proposes(run.at(8), ACCEPT_SECOND);
    text.says("L2 proposed its own value because it heard of no vote.", is_own);
    let is_late = is_stale && run.at(9).votes()[1].is_empty();
    text.says("A2 voted for the value of L1 afterwards,", is_late);
    text.says("too late for L2 to hear of it in a promise.", run.at(8).elects("L2"));
    let voters = [FIRST, SECOND].map(|value| run.end().chosen_by(value));
    let meet = voters == ["A1 and A2", "A2 and A3"];
    text.says("So both values got a majority, with A2 in both.", meet);
    lesson.notes(5, "A2 promises 1.L2, and tells L2 that it has no votes.", |it| {
        it.is("A2 hears") && it.sends("Promise 1.L2, no votes") == ["L2"]
    });
    lesson.notes(8, "L2 has heard of no vote, so it proposes its own value.", |_| is_own);
    lesson.notes(8, "It relies on A2 not to vote under 1.L1 from now on.", |_| {
        run.by_the_rules(8).is_safe() && !run.until(8).is_safe()
    });
    lesson.notes(10, "A2 breaks its promise, and C101#0 is chosen.", |it| it.chooses(FIRST));
    lesson.notes(10, "Without the fault, A2 would refuse.", |_| {
        run.by_the_rules(10).end().sends("Nack") == ["L1"]
    });
    lesson.notes(11, "A2 votes again, under 1.L2. Its row shows only the last vote,", |it| {
        it.votes()[1] == FOR_SECOND
    });
    lesson.notes(11, "but C101#0 stays chosen.", |it| it.chosen() == [FIRST]);
    lesson.notes(12, "Now C102#0 is chosen too.", |it| it.chooses(SECOND));
}

#[test]
fn lesson_4_has_quorums_that_do_not_meet() {
    let lesson @ Lesson { run, text, .. } = &Lesson::new(4);
    text.explains("A group that is large enough to promise, or to choose, is a quorum.");
    text.says("In this lesson both leaders ask all three acceptors.", asked(run) == [ALL; 2]);
    let is_enough = run.at(2).heard("Promise") == 1 && proposes(run.at(2), ACCEPT_FIRST);
    text.says("Now we add a fault: one promise is enough to propose.", is_enough);
    let takes_two = run.at(4).heard("Accept") == 2 && run.at(4).chooses(FIRST);
    text.says("It still takes two votes to choose.", takes_two);
    text.says("Can two different values be chosen? Yes:", has_two_values(run.end()));
    let misses = run.at(5).chosen() == [FIRST] && proposes(run.at(6), ACCEPT_SECOND);
    text.says("a leader can miss a chosen value", misses);
    let keeps = |step| {
        let (now, before) = (run.at(step), run.at(step).before());
        !now.is("Accept 1.L1") || ALL.iter().all(|name| before.promised(name) != "1.L2")
    };
    text.says("No acceptor has broken a promise.", (1..=run.last()).all(keeps));
    let alone = run.at(6).is("L2 hears from A3: Promise 1.L2, no votes");
    let alone = alone && run.end().heard("Promise 1.L2") == 1;
    let apart = "The group that promised L2 has no member in common with the group that chose,";
    text.says(apart, alone && run.at(6).chosen_by(FIRST) == "A1 and A2");
    text.says(
        "so L2 heard nothing of the chosen value.",
        alone && run.end().heard("Accepted") == 0,
    );
    let voters = [FIRST, SECOND].map(|value| run.end().chosen_by(value));
    text.says("The two groups of voters do share A2.", voters == ["A1 and A2", "A2 and A3"]);
    let again = "That does not help, because A2 may vote again, even for a leader that it has not promised.";
    text.says(again, run.at(6).promised("A2") == "1.L1" && run.at(7).votes()[1] == FOR_SECOND);
    text.explains("Every quorum that promises must meet every quorum that chooses.");
    text.says("Majorities are one way to have that.", run.by_the_rules(0).is_safe());
    lesson.notes(2, "One promise makes L1 primary.", |it| it.elects("L1"));
    lesson.notes(4, "A1 and A2 have chosen C101#0.", |it| it.chosen_by(FIRST) == "A1 and A2");
    lesson.notes(4, "A3 has heard nothing.", |it| !it.acted().contains(&"A3"));
    lesson.notes(6, "L2 has the promise of A3 alone, which tells of no vote.", |_| alone);
    lesson.notes(6, "So it proposes its own value.", |it| proposes(it, ACCEPT_SECOND));
    lesson.notes(7, "A2 may vote again, because 1.L2 is above all that it has promised.", |it| {
        it.before().promised("A2") == "1.L1" && it.votes()[1] == FOR_SECOND
    });
    lesson.notes(8, "Both values are chosen.", has_two_values);
}

#[test]
fn lesson_5_forgets_a_promise_that_was_sent() {
    let lesson @ Lesson { run, text, .. } = &Lesson::new(5);
    let sound = run.by_the_rules(6);
    let recalls = sound.at(6).is("A2 recovers") && sound.at(6).promised("A2") == "1.L2";
    text.says("An acceptor that crashes comes back with what is on its disk.", recalls);
    text.explains("So a promise or a vote must be on disk before anybody hears of it.");
    let is_unsaved = run.at(5).sends("Promise 1.L2") == ["L2"] && run.at(5).saved().is_empty();
    text.says("Now we add a fault: messages leave first.", is_unsaved);
    text.says("Both leaders ask all three acceptors,", asked(run) == [ALL; 2]);
    let once = run.until(0).may_crash() == ALL && run.may_crash().is_empty();
    text.says("and one acceptor may crash, once.", once);
    let is_enough = once && has_two_values(run.end());
    text.says("Is one crash enough to have two different values chosen? Yes", is_enough);
    let voters = [FIRST, SECOND].map(|value| run.end().chosen_by(value));
    text.says("The two majorities have only A2 in common,", voters == ["A1 and A2", "A2 and A3"]);
    text.explains("so everything depends on its memory.");
    let crash = sound.at(5);
    let is_unsent = crash.saved() == ["A2 saves: promised 1.L2"] && crash.sends("").is_empty();
    text.says(
        "Without the fault, the same crash leaves the promise saved and not sent,",
        is_unsent,
    );
    text.says("and nobody relies on it.", sound.is_safe());
    l1_has_proposed(lesson);
    lesson.notes(5, "A2 sends L2 its promise, and crashes before the promise is on disk.", |it| {
        it.is("A2 hears from L2") && it.is("crashes") && is_unsaved
    });
    lesson.notes(6, "A2 comes back with the older promise, 1.L1.", |it| {
        it.is("A2 recovers") && it.promised("A2") == "1.L1"
    });
    lesson.notes(9, "L2 counts the promise that A2 has forgotten,", |it| {
        it.before().stance("L2") == "candidate A2" && it.elects("L2") && it.promised("A2") == "1.L1"
    });
    lesson.notes(9, "and proposes its own value.", |it| proposes(it, ACCEPT_SECOND));
    lesson.notes(11, "A2 votes under 1.L1, which it had promised not to do.", |it| {
        it.is("A2 hears") && it.votes()[1] == FOR_FIRST
    });
    lesson.notes(11, "C101#0 is chosen.", |it| it.chooses(FIRST));
    lesson.notes(13, "Now C102#0 is chosen too.", |it| it.chooses(SECOND));
}

#[test]
fn lesson_6_overlooks_a_chosen_value() {
    let lesson @ Lesson { run, text, .. } = &Lesson::new(6);
    let adopts = proposes(run.by_the_rules(10).end(), "Accept 1.L2 at 0: C101#0");
    text.says("If promises tell of votes, the new leader must propose the value", adopts);
    text.explains("of the vote with the highest ballot, because that value may be chosen already.");
    let other = run.until(8).then(&["L2 hears from A3: Promise", "L2 hears from A2: Promise"]);
    let overlooks = proposes(run.at(10), "Accept 1.L2 at 0: no-op");
    let only_last = overlooks && proposes(other.end(), "Accept 1.L2 at 0: C101#0");
    let fault =
        "Now we add a fault: the leader looks only at the promise that completes its majority.";
    text.says(fault, only_last);
    text.says("A1 and A2 have chosen a value.", run.at(6).chosen_by(FIRST) == "A1 and A2");
    let promised = ALL.map(|name| run.at(8).promised(name));
    text.says("Then A2 and A3 promise L2.", promised == ["1.L1", "1.L2", "1.L2"]);
    let in_order = run.at(9).is("L2 hears from A2") && run.at(10).is("L2 hears from A3");
    let harms = in_order && run.end().chosen().len() == 2;
    text.says("Which order of their promises does harm? First A2, then A3", harms);
    let only = asked(run)[1] == ["A2", "A3"] && run.at(8).votes()[2].is_empty();
    text.says("Only the promise of A2 can tell L2 of the chosen value.", only);
    text.says("If it comes first, L2 overlooks the vote.", in_order && overlooks);
    text.says("In the other order, nothing can go wrong any more.", other.is_safe());
    lesson.notes(6, "C101#0 is chosen.", |it| it.chooses(FIRST));
    lesson.notes(7, "The promise of A2 tells of its vote.", |it| {
        it.is("A2 hears") && it.sends("Promise 1.L2, voted 1.L1 at 0: C101#0") == ["L2"]
    });
    lesson.notes(8, "The promise of A3 tells of none.", |it| {
        it.is("A3 hears") && it.sends("Promise 1.L2, no votes") == ["L2"]
    });
    lesson.notes(10, "L2 knows that instance 0 is in use,", |it| {
        it.heard("Promise 1.L2, voted") == 1
    });
    lesson.notes(10, "but seeks its value only in the promise of A3.", |_| only_last);
    lesson.notes(10, "It finds none, and fills the gap with no-op, an empty value.", |_| overlooks);
    lesson.notes(12, "Now no-op is chosen too.", |it| it.chooses("no-op"));
}

#[test]
fn lesson_7_learns_what_is_not_chosen() {
    let lesson @ Lesson { run, text, .. } = &Lesson::new(7);
    let asks = run.at(0).sends("Prepare 1.L3") == ["A1", "A3"];
    text.says("Here a third leader, L3, asks A1 and A3.", asks);
    text.explains("Their promises may tell of different values,");
    text.explains("so each vote must be told with the ballot that it was cast under.");
    let seem = run.end().heard("Promise 1.L3, voted 1.L3") == 2;
    text.says(
        "Now we add a fault: a promise names the ballot that is being promised instead.",
        seem,
    );
    let are_two = run.end().votes() == [FOR_FIRST, "", FOR_SECOND];
    text.says("A1 and A3 have voted for different values, and nobody else has voted.", are_two);
    let learns = run.at(13).learned("L3").is_empty() && run.at(14).learned("L3") == [FIRST];
    text.says("What does L3 conclude from their promises? That a value is chosen already", learns);
    text.says("Both votes seem to be under one ballot.", seem);
    let first = run.at(13).is("L3 hears from A1") && learns;
    text.says(
        "L3 does not compare the values, and counts two votes for the one that it heard of first.",
        first,
    );
    let steps = [
        "A1 hears from L2: Prepare",
        "A2 hears from L2: Prepare",
        "L2 hears from A1: Promise",
        "L2 hears from A2: Promise",
    ];
    let told = Run::new("passive", "", &Run::of_lesson(1).codes(6)).then(&steps);
    text.explains("These leaders take a shortcut that a lecture may leave out:");
    let rule = "if a majority of promises tells of votes under one ballot, their value is chosen.";
    text.says(rule, told.end().learned("L2") == [FIRST] && told.end().heard("Accepted") == 0);
    text.says("Only the ballots are compared, because a ballot has only one value.", learns);
    let sound = run.by_the_rules(12).then(&["L3 hears from A1", "L3 hears from A3"]);
    let adopts = proposes(sound.end(), "Accept 1.L3 at 0: C102#0");
    text.says("Without the fault, it would propose C102#0, whose ballot is higher.", adopts);
    let two = Run::new(&Run::of_lesson(1).place.system, &run.place.fault, "");
    let never = two.shortest("only what is chosen is learned").is_none();
    text.says(
        "With the two leaders of lesson 1, no leader comes to such a wrong conclusion.",
        never,
    );
    text.explains("That makes the fault easy to overlook.");
    lesson.notes(5, "C101#0 has one vote, under 1.L1.", |it| it.votes() == [FOR_FIRST, "", ""]);
    lesson.notes(10, "C102#0 has one vote, under 1.L2.", |it| it.votes() == run.end().votes());
    let misleads = |it: Step, acceptor| it.is(acceptor) && proposes(it, "Promise 1.L3, voted 1.L3");
    lesson.notes(11, "A1 tells of its vote as if it were under 1.L3.", |it| misleads(it, "A1"));
    lesson.notes(12, "So does A3.", |it| misleads(it, "A3"));
    lesson.notes(14, "L3 takes C101#0 to be chosen, but nothing is chosen.", |it| {
        learns && it.chosen().is_empty()
    });
}

#[test]
fn without_the_faults_the_runs_go_well() {
    let [three, four, five, six, seven] = [3, 4, 5, 6, 7].map(Lesson::without_fault);
    let refuses = |it: Step| it.is("A2 hears") && it.sends("Nack 1.L1, promised 1.L2") == ["L1"];
    let adopts = |it: Step| proposes(it, "Accept 1.L2 at 0: C101#0");
    three.notes(10, "A2 keeps its promise, and refuses.", refuses);
    three.notes(12, "Only C102#0 is chosen.", |it| it.chosen() == [SECOND]);

    four.notes(2, "One promise is not enough.", |it| it.stance("L1") == "candidate A1");
    four.notes(6, "A1 and A2 have chosen C101#0.", |it| it.chosen_by(FIRST) == "A1 and A2");
    four.notes(8, "L2 must wait for a second promise, which can only come from A1 or A2.", |it| {
        it.stance("L2") == "candidate A3"
    });
    four.notes(10, "That promise tells of C101#0,", |it| it.is("voted 1.L1 at 0: C101#0"));
    four.notes(10, "so L2 proposes it instead of its own value.", adopts);

    five.notes(5, "A2 saves its promise, and crashes before it is sent.", |it| {
        it.is("crashes") && it.saved() == ["A2 saves: promised 1.L2"] && it.sends("").is_empty()
    });
    five.notes(6, "A2 comes back with the promise 1.L2.", |it| {
        it.is("A2 recovers") && it.promised("A2") == "1.L2"
    });
    five.notes(10, "A2 remembers its promise, and refuses.", refuses);

    six.notes(9, "L2 hears of the vote for C101#0.", |it| it.is("L2 hears") && it.is(FIRST));
    six.notes(10, "L2 proposes C101#0 instead of its own value.", adopts);
    six.explains(10, "This is the central rule of Paxos.");
    six.notes(12, "The same value is chosen again, under 1.L2.", |it| it.chosen() == [FIRST; 2]);
    six.notes(12, "That does no harm.", |_| six.run.is_safe());

    seven.notes(11, "A1 tells of C101#0 under 1.L1.", |it| {
        it.is("A1 hears") && it.sends("Promise 1.L3, voted 1.L1 at 0: C101#0") == ["L3"]
    });
    seven.notes(12, "A3 tells of C102#0 under 1.L2.", |it| {
        it.is("A3 hears") && it.sends("Promise 1.L3, voted 1.L2 at 0: C102#0") == ["L3"]
    });
    seven.notes(14, "L3 proposes C102#0, whose ballot is higher.", |it| {
        proposes(it, "Accept 1.L3 at 0: C102#0")
    });
}

#[test]
fn the_hints_of_the_last_exercise_lead_to_a_solution() {
    let Lesson { run, text, .. } = &Lesson::new(8);
    let is_new = (0..8).all(|lesson| all()["lessons"][lesson]["fault"] != "amnesia");
    text.says("No lesson has shown this fault, amnesia.", is_new && run.place.fault == "amnesia");
    let is_split = asked(run) == [["A1", "A2"], ["A2", "A3"]];
    text.says("L1 asks A1 and A2, L2 asks A2 and A3,", is_split);
    let once = run.then(&["A2 crashes", "A2 recovers"]);
    let twice = once.then(&["A2 crashes", "A2 recovers"]);
    text.says("and only A2 may crash,", run.may_crash() == ["A2"]);
    text.says("twice at most.", once.may_crash() == ["A2"] && twice.may_crash().is_empty());
    text.says("Only A2 can tell one leader what the other has done.", is_split);
    text.explains("What must it forget?");
    text.says("A2 is the only acceptor in both majorities.", is_split);
    let first = Run::new(&run.place.system, "amnesia", &Run::of_lesson(1).codes(6));
    text.says("Let L1 have its value chosen.", first.end().chosen() == [FIRST]);
    let end = first.then(&["A2 crashes", "A2 recovers", "A2 hears from L2", "A3 hears from L2"]);
    let end = end.then(&["L2 hears from A2", "L2 hears from A3"]);
    let end = end.then(&["A2 hears from L2: Accept", "A3 hears from L2: Accept"]);
    let solves = has_two_values(end.end());
    text.says("Then crash A2, and let it recover before it hears from L2.", solves);
    let why = "Once it forgets what it has saved, nothing keeps the two leaders from choosing different values.";
    text.says(why, solves && run.by_the_rules(0).shortest("one value per instance").is_none());

    // `examples/lessons.rs` must see the solution, although the run violates another property first.
    let violated = Violation::all(&end.place.system, Some("amnesia"), &end.place.run).unwrap();
    let property = |violation: &Violation| violation.property == all()["lessons"][8]["property"];
    assert!(violated.iter().position(property) > Some(0), "{violated:?}");
}
