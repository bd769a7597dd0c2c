//! Tests that the checks detect every fault, and that every property can fail.

use std::collections::BTreeSet;

use synod_checker::engine::universe::DiskModel;
use synod_paxos::{
    Ballot, ClientId, Command, Decree, Instance, LeaderId, PAXOS, Quorums, RequestId, Rules, Start,
    Switch, Timer,
};

use synod_systems::backend::Backend;
use synod_systems::catch::catch;
use synod_systems::hunt::{Hunt, hunt};
use synod_systems::mutants::{Mutant, SOUND, mutant, mutants};
use synod_systems::properties::{Kind, PROPERTIES, property};
use synod_systems::system::{Bounds, ClientBounds, Effort, LeaderBounds, System};
use synod_systems::systems::{BASIC, REDUCED, system};

/// Faults that show only after many steps in a system with millions of states. Here only the symbolic back end looks
/// for these faults. The script `.ci/deep systems` also uses the explicit back end.
const DEEP: [&str; 4] =
    ["full-hides-done", "promise-forgotten", "send-before-save", "last-save-lost"];

/// Checks that both back ends detect a mutant with a shortest run of this length. The length changes only if the
/// protocol, the system or the property changes.
fn caught(name: &str, steps: usize) {
    let one_by_one = (!DEEP.contains(&name)).then_some(Backend::Explicit);
    for backend in [Backend::Symbolic].into_iter().chain(one_by_one) {
        let hunt = catch(mutant(name).unwrap(), backend, &|_| {}).unwrap();
        let by = backend.name();
        let trace = hunt.trace.unwrap_or_else(|| panic!("{name} is not caught by {by}"));
        assert_eq!(trace.steps.len(), steps, "{by}: {trace}");
        let found = trace.finding.strip_prefix(&format!("violates '{}': ", hunt.property.name));
        assert!(found.is_some_and(|found| !found.is_empty()), "{trace}");
    }
}

/// The maximum length of a run that stock Stateright finds within seconds.
const SHORT: usize = 20;

/// Checks that stock Stateright also detects the mutant, if it can visit all states of the system.
fn caught_by_stock(name: &str, steps: usize) {
    let mutant = mutant(name).unwrap();
    let stock = system(mutant.system).unwrap().stock;
    if stock.is_none() || steps > SHORT || mutant.machine != DiskModel::Sound {
        return;
    }
    let trace = catch(mutant, Backend::Stateright, &|_| {}).unwrap().trace.unwrap();
    // If a crash interrupts a step, stock Stateright counts two steps: the step and the crash.
    assert!((steps..=steps + 1).contains(&trace.steps.len()), "{trace}");
}

macro_rules! mutants {
    ($($(#[$slow:meta])? $test:ident: $name:literal in $steps:literal;)*) => {
        mod each {
            $(#[test] $(#[$slow])? fn $test() {
                super::caught($name, $steps);
                super::caught_by_stock($name, $steps);
            })*
        }
        #[test]
        fn every_mutant_is_caught() {
            let tested = BTreeSet::from([$($name),*]);
            assert_eq!(tested, mutants().map(|mutant| mutant.name).collect());
        }
    };
}

mutants! {
    swapped_ballot_order: "swapped-ballot-order" in 9;
    stale_accept: "stale-accept" in 12;
    promise_reports_wrong_ballot: "promise-reports-wrong-ballot" in 14;
    only_last_promise_counts: "only-last-promise-counts" in 12;
    part_of_a_promise_counts: "part-of-a-promise-counts" in 14;
    duplicate_votes_count: "duplicate-votes-count" in 7;
    amnesia: "amnesia" in 13;
    ballot_reuse: "ballot-reuse" in 8;
    lost_command: "lost-command" in 9;
    double_decide: "double-decide" in 21;
    no_op_is_a_value: "no-op-is-a-value" in 9;
    silent_reject: "silent-reject" in 1;
    late_gap: "late-gap" in 5;
    send_before_save: "send-before-save" in 13;
    last_save_lost: "last-save-lost" in 13;
    promise_forgotten: "promise-forgotten" in 13;
    quorums_that_do_not_meet: "quorums-that-do-not-meet" in 8;
    one_vote_is_enough: "one-vote-is-enough" in 6;
    no_phase_one_after_crash: "no-phase-one-after-crash" in 9;
    runs_over_gaps: "runs-over-gaps" in 13;
    part_of_a_run: "part-of-a-run" in 5;
    run_one_too_far: "run-one-too-far" in 5;
    outvoted_proposes_again: "outvoted-proposes-again" in 17;
    block_half_applied: "block-half-applied" in 6;
    answer_from_lost_block: "answer-from-lost-block" in 8;
    catch_up_trusts_votes: "catch-up-trusts-votes" in 15;
    evicted_sessions_open_again: "evicted-sessions-open-again" in 13;
    expired_sessions_open_again: "expired-sessions-open-again" in 25;
    answer_lost_with_its_reply: "answer-lost-with-its-reply" in 11;
    forgotten_not_acknowledged: "forgotten-not-acknowledged" in 17;
    only_primaries_keep_replies: "only-primaries-keep-replies" in 7;
    done_before_chosen: "done-before-chosen" in 1;
    expired_is_rejected: "expired-is-rejected" in 10;
    forgotten_is_rejected: "forgotten-is-rejected" in 16;
    overloaded_is_rejected: "overloaded-is-rejected" in 10;
    expired_is_asked_again: "expired-is-asked-again-under-a-new-name" in 15;
    given_up_is_rejected: "given-up-is-rejected" in 6;
    never_sent_is_unknown: "never-sent-is-unknown" in 1;
    sequence_starts_anew: "sequence-starts-anew" in 14;
    unanswered_is_acknowledged: "unanswered-is-acknowledged" in 0;
    resumed_acknowledges_all: "resumed-acknowledges-all" in 0;
    trimmed_looks_empty: "trimmed-looks-empty" in 20;
    trimmed_counts_as_told: "trimmed-counts-as-told" in 20;
    trim_by_one: "trim-by-one" in 9;
    trim_before_durable: "trim-before-durable" in 12;
    sessions_left_out: "sessions-left-out" in 12;
    #[ignore = "slow: .ci/deep runs it"]
    snapshot_goes_back: "snapshot-goes-back" in 22;
    applies_past_close: "applies-past-close" in 9;
    any_close_ends: "any-close-ends" in 11;
    begins_at_close: "begins-at-close" in 6;
    old_messages_count: "old-messages-count" in 9;
    void_votes_are_kept: "void-votes-are-kept" in 9;
    old_quorum_counts: "old-quorum-counts" in 9;
    unnamed_disk_votes: "unnamed-disk-votes" in 9;
    released_at_once: "released-at-once" in 6;
    only_founders_act: "only-founders-act" in 0;
    released_by_one: "released-by-one" in 10;
    released_begins_again: "released-begins-again" in 25;
    snapshot_forgets_epoch: "snapshot-forgets-epoch" in 6;
    deposed_primary_reads: "deposed-primary-reads" in 14;
    one_confirms: "one-confirms" in 16;
    confirms_any_ballot: "confirms-any-ballot" in 18;
    old_poll_counts: "old-poll-counts" in 14;
    old_ballot_confirms: "old-ballot-confirms" in 18;
    read_overtakes_proposal: "read-overtakes-proposal" in 12;
    full_hides_done: "full-hides-done" in 25;
    deaf_primary_stays: "deaf-primary-stays" in 4;
    deaf_follower_campaigns: "deaf-follower-campaigns" in 3;
    lost_vote_stays: "lost-vote-stays" in 5;
    log_ends_before_vote: "log-ends-before-vote" in 5;
    follower_reads_early: "follower-reads-early" in 12;
    relay_answers_at_once: "relay-answers-at-once" in 10;
    learner_campaigns: "learner-campaigns" in 11;
    learner_keeps_the_log: "learner-keeps-the-log" in 16;
    resigns_early: "resigns-early" in 8;
    command_as_a_piece: "command-as-a-piece" in 6;
    half_a_command: "half-a-command" in 7;
    piece_as_a_command: "piece-as-a-command" in 4;
    disk_ahead_applies_again: "disk-ahead-applies-again" in 8;
    disk_behind_goes_on: "disk-behind-goes-on" in 14;
    trim_before_sync: "trim-before-sync" in 7;
    backlog_skipped: "backlog-skipped" in 4;
    follower_reads_ahead: "follower-reads-ahead" in 19;
    pieces_left_out: "pieces-left-out" in 19;
    any_term_will_do: "any-term-will-do" in 7;
    last_takeover_wins: "last-takeover-wins" in 12;
    newest_first: "newest-first" in 0;
    only_the_newest_is_resent: "only-the-newest-is-resent" in 0;
    gaps_wait_for_commands: "gaps-wait-for-commands" in 5;
    idle_primary_is_silent: "idle-primary-is-silent" in 4;
    idle_after_handover: "idle-after-handover" in 8;
}

/// No single state shows these faults. Only a whole run can show that something never happens.
#[test]
fn the_check_of_fair_runs_catches_what_stops_progress() {
    let chosen = property("a stable leader's commands are chosen").unwrap();
    let idle = Rules { still_waiting: |waiting, _| waiting.retain(|_| false), ..PAXOS };
    for (rules, steps) in [(mutant("silent-reject").unwrap().rules, 5), (idle, 9)] {
        let (comeback, backend) = (system("comeback").unwrap(), Backend::Explicit);
        let hunt = hunt(comeback, &mutant_with(rules), DiskModel::Sound, chosen, backend, &|_| {})
            .unwrap();
        let trace = hunt.trace.unwrap();
        assert_eq!(trace.steps.len(), steps, "{trace}");
    }
}

/// This fault needs three leaders, and so more states than the explicit back end can visit.
#[test]
fn a_primary_whose_proposal_has_lost_must_not_vouch_for_it() {
    let (rules, lost) = (Rules { vouches: |chosen, _| chosen, ..PAXOS }, system("lost-vote"));
    let hunt = look_for("all votes can still become right", rules, lost.unwrap());
    assert_eq!(hunt.trace.unwrap().steps.len(), 17);
}

/// Creates a mutant with these rules. All mutants have the same type, so that the engine is compiled only once.
pub(crate) fn mutant_with(rules: Rules) -> &'static Mutant {
    Box::leak(Box::new(Mutant { rules, ..SOUND }))
}

pub(super) fn look_for(name: &str, rules: Rules, in_system: &'static System) -> Hunt {
    let (rulebook, property) = (mutant_with(rules), property(name).unwrap());
    hunt(in_system, &rulebook, DiskModel::Sound, property, Backend::Symbolic, &|_| {}).unwrap()
}

/// For each property that must always hold, some fault violates the property.
#[test]
fn no_property_is_trivial() {
    let rules_of = |name| mutant(name).unwrap().rules;
    let forged = Rules {
        adopt: |adopted, _| {
            let id = RequestId { client: ClientId::original(9), sequence: 9 };
            let command = Command { id, acknowledged: 0, payload: [][..].into() };
            let ballot = Ballot { round: 9, leader: LeaderId(0) };
            adopted.insert(Instance(0), (ballot, Decree::Command(command)));
        },
        ..PAXOS
    };
    let breakers = [
        ("one value per ballot", rules_of("ballot-reuse"), "leader-crash"),
        ("memory never goes back", rules_of("amnesia"), "acceptor-crash"),
        ("only what is chosen is learned", rules_of("duplicate-votes-count"), "dueling"),
        ("done is chosen and applied", rules_of("duplicate-votes-count"), "retry"),
        ("only what was submitted is chosen", forged, "dueling"),
        ("one answer per request", rules_of("double-decide"), "retry"),
        ("one snapshot per instance", rules_of("sessions-left-out"), "taken-on"),
        ("what was chosen stays chosen", rules_of("amnesia"), "acceptor-crash"),
        ("reads see all that was applied", rules_of("old-poll-counts"), "checked-and-read"),
        (
            "a client reads what it was told",
            Rules { read_index: |_, _| Instance(0), ..PAXOS },
            "member",
        ),
        (
            "what is done has reached the machine",
            Rules { has_command: |_, _| true, ..PAXOS },
            "member-local-on-disk",
        ),
        ("a primary can still lose its quorum", rules_of("deaf-primary-stays"), "member-cut-off"),
        ("clients see one order", rules_of("double-decide"), "retry"),
        ("a stable leader's commands are chosen", rules_of("silent-reject"), "comeback"),
        ("every request is answered", Rules { is_chosen: |_, _| false, ..PAXOS }, "retry"),
    ];
    let mut broken: BTreeSet<&str> = mutants().map(|mutant| mutant.property).collect();
    for (name, rules, in_system) in breakers {
        let in_system = system(in_system).unwrap();
        assert!(look_for(name, rules, in_system).trace.is_some(), "nothing breaks '{name}'");
        broken.insert(name);
    }
    let always = PROPERTIES.iter().filter(|property| property.kind != Kind::Sometimes);
    always.for_each(|p| assert!(broken.contains(p.name), "nothing breaks '{}'", p.name));
}

pub(super) const TWO_INSTANCES: &str = "a command is chosen at two instances";

/// The system `retry` with two acceptors instead of three. One promise is enough for phase 1, but phase 2 needs both
/// votes.
const RETRY: System = System {
    name: "retry with two acceptors",
    about: "a client that gets no answer asks the other leader",
    bounds: Bounds {
        leaders: &[RETRY_LEADER, RETRY_LEADER],
        acceptors: 2,
        instances: 2,
        reductions: BASIC.with(&[Switch::DistinguishedLearner]),
        clients: &[RETRYING],
        quorums: &Quorums::Sizes { phase1: 1, phase2: 2 },
        ..REDUCED
    },
    also: &[],
    left_out: &[],
    states: 0,
    effort: Effort::Seconds,
    stock: None,
};

const RETRYING: ClientBounds = ClientBounds {
    reads: 0,
    first: LeaderId(0),
    commands: 1,
    payloads: &[],
    at_once: 1,
    timers: &[Timer::Retry],
    is_original: true,
    resumes: &[],
    reads_locally: false,
    works_for: None,
};

/// A copy of the system `RETRY` in which leaders keep no replies.
static RETRY_WITHOUT_REPLIES: System =
    System { bounds: Bounds { reply_bytes: 0, ..RETRY.bounds }, ..RETRY };

/// A system in which one leader has a command of its own, and a client sends one command after another.
pub(super) static IN_TURN: System = System {
    name: "in turn with one acceptor",
    about: "a client that gets no answer asks the other leader",
    bounds: Bounds {
        leaders: &[
            LeaderBounds { commands: 1, asks: &[1], ..RETRY_LEADER },
            LeaderBounds { asks: &[1], ..RETRY_LEADER },
        ],
        acceptors: 1,
        quorums: &Quorums::Majority,
        clients: &[ClientBounds { commands: 2, ..RETRYING }],
        ..RETRY.bounds
    },
    ..RETRY
};

const RETRY_LEADER: LeaderBounds = LeaderBounds {
    start: Start::Campaign,
    asks: &[1, 2],
    commands: 0,
    ticks: &[],
    timers: &[],
    joins: false,
    pieces_of: None,
    successors: &[],
    takes_over: false,
};

/// Phase 1 can force a new primary to propose a command, and a faulty primary may then propose this command a second
/// time. The command can then be chosen at two instances, but is still applied only once.
#[test]
fn a_command_that_is_chosen_twice_is_applied_once() {
    let careless = Rules { still_waiting: |_, _| {}, ..PAXOS };
    assert!(look_for(TWO_INSTANCES, careless, &RETRY).trace.is_some());
    for name in ["nothing is applied twice", "one value per instance"] {
        let hunt = look_for(name, careless, &RETRY);
        assert!(hunt.trace.is_none(), "{}", hunt.trace.unwrap());
    }
    // To recognise a command, a leader must remember that it has applied the command, but need not keep the reply.
    let in_system = |rules| look_for("nothing is applied twice", rules, &RETRY_WITHOUT_REPLIES);
    let hunt = in_system(careless);
    assert!(hunt.trace.is_none(), "{}", hunt.trace.unwrap());
    assert!(in_system(Rules { without_reply: |_| None, ..careless }).trace.is_some());
}

#[test]
fn a_counterexample_is_told_in_the_words_of_paxos() {
    let trace = catch(mutant("lost-command").unwrap(), Backend::Explicit, &|_| {});
    let trace = trace.unwrap().trace.unwrap();
    let expected = "    At the start
          L1 saves: round 1\n          L2 saves: round 1\n          L1 sends A1 and A2: Prepare 1.L1 from 0
          L2 sends A2 and A3: Prepare 1.L2 from 0
  1. A1 hears from L1: Prepare 1.L1 from 0
          A1 saves: promised 1.L1\n          A1 sends L1: Promise 1.L1, no votes
  2. L1 hears from A1: Promise 1.L1, no votes
  3. A2 hears from L1: Prepare 1.L1 from 0
          A2 saves: promised 1.L1\n          A2 sends L1: Promise 1.L1, no votes
  4. L1 hears from A2: Promise 1.L1, no votes
          L1 sends A1 and A2: Accept 1.L1 at 0: C101#0
  5. A3 hears from L2: Prepare 1.L2 from 0
          A3 saves: promised 1.L2\n          A3 sends L2: Promise 1.L2, no votes
  6. L2 hears from A3: Promise 1.L2, no votes
  7. A2 hears from L1: Accept 1.L1 at 0: C101#0
          A2 saves: voted in 0 under 1.L1 for C101#0\n          A2 sends L1 and L2: Accepted 1.L1 at 0: C101#0
  8. A2 hears from L2: Prepare 1.L2 from 0
          A2 saves: promised 1.L2\n          A2 sends L2: Promise 1.L2, voted 1.L1 at 0: C101#0
  9. L2 hears from A2: Promise 1.L2, voted 1.L1 at 0: C101#0
          L2 sends A2 and A3: Accept 1.L2 at 0: C101#0
  => violates 'no request is forgotten': L2 has taken C102#0 on, but neither waits to propose it, nor has \
                    proposed it, nor knows it to be chosen";
    assert_eq!(trace.to_string(), expected);
}
