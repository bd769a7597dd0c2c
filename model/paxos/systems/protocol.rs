//! Systems that focus on leaders and acceptors. Some of these systems also have clients.

use synod_paxos::Switch::{
    AcceptorRepair, Batching, Blocks, BroadcastCommits, Candidacies, DistinguishedLearner, Nacks,
};
use synod_paxos::{LeaderId, Quorums, Start, Timer};

use super::{
    ALONE, BASIC, CLIENT, NONE_FINAL, NONE_OVER, NONE_REJECTED, NONE_TRUE, NONE_UNKNOWN, REDUCED,
    RETRYING, SYSTEM, campaigner, elector,
};
use crate::system::{Bounds, ClientBounds, Crashes, Effort, LeaderBounds, System};

/// Systems that stock Stateright can also explore completely, in seconds.
pub(super) static SMALL: [System; 12] = [
    System {
        name: "dueling",
        about: "two leaders campaign at once and fight over one instance",
        bounds: Bounds { leaders: &[campaigner(&[1, 2], 1), campaigner(&[2, 3], 1)], ..REDUCED },
        also: &["a command is chosen", "two primaries at once"],
        states: 7_861,
        stock: Some(57_749),
        ..SYSTEM
    },
    System {
        name: "gap",
        about: "a new primary finds a vote above an instance that nobody has voted in",
        bounds: Bounds {
            leaders: &[campaigner(&[1], 2), campaigner(&[1], 0)],
            acceptors: 1,
            instances: 2,
            reductions: BASIC.with(&[DistinguishedLearner]),
            ..REDUCED
        },
        also: &["a command is chosen", "a gap is filled by a no-op"],
        states: 293,
        stock: Some(1_297),
        ..SYSTEM
    },
    System {
        name: "acceptor-crash",
        about: "the acceptor that both quorums share crashes and recovers",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2], 1), campaigner(&[2, 3], 1)],
            crashes: Crashes { who: &["A2"], total: 2 },
            reductions: BASIC.with(&[DistinguishedLearner]),
            ..REDUCED
        },
        also: &[
            "a command is chosen",
            "a recovered acceptor votes",
            "what was chosen stays chosen",
        ],
        states: 34_915,
        stock: Some(117_256),
        ..SYSTEM
    },
    System {
        name: "leader-crash",
        about: "a leader crashes, recovers and campaigns again, and never reuses a ballot",
        bounds: Bounds {
            leaders: &[campaigner(&[1], 0)],
            acceptors: 1,
            rounds: 2,
            clients: &[ClientBounds { commands: 2, at_once: 2, ..CLIENT }],
            crashes: Crashes { who: &["L1"], total: 1 },
            ..REDUCED
        },
        also: &["a command is chosen", "a request is answered", "clients see one order"],
        left_out: &[ALONE, NONE_UNKNOWN],
        states: 1_359,
        stock: Some(49_386),
        ..SYSTEM
    },
    System {
        name: "retry",
        about: "a client that gets no answer asks the other leader",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2], 0), campaigner(&[2, 3], 0)],
            instances: 2,
            clients: &[RETRYING],
            reductions: BASIC.with(&[DistinguishedLearner]),
            ..REDUCED
        },
        also: &["a command is chosen", "a request is answered", "clients see one order"],
        left_out: &[NONE_REJECTED, NONE_UNKNOWN],
        states: 30_292,
        stock: Some(250_932),
        ..SYSTEM
    },
    System {
        name: "election",
        about: "two leaders elect a primary by heartbeats; the lower one steps down",
        bounds: Bounds {
            leaders: &[elector(&[1, 2], 1), elector(&[2, 3], 0)],
            reductions: BASIC.with(&[DistinguishedLearner]).without(&[Nacks]),
            ..REDUCED
        },
        also: &["a command is chosen", "two primaries at once", "a primary steps down"],
        states: 7_661,
        stock: Some(48_596),
        ..SYSTEM
    },
    System {
        name: "takeover",
        about: "two leaders take over from one another, and the higher id does not always win",
        bounds: Bounds {
            leaders: &[elector(&[1], 1), elector(&[1], 0)],
            acceptors: 1,
            rounds: 2,
            reductions: BASIC.with(&[DistinguishedLearner]).without(&[Nacks]),
            ..REDUCED
        },
        also: &["a command is chosen", "two primaries at once", "a primary steps down"],
        states: 1_297,
        stock: Some(3_373),
        ..SYSTEM
    },
    System {
        name: "progress",
        about: "a refused leader tries again under a higher ballot, so that a decision stays possible",
        bounds: Bounds {
            leaders: &[
                LeaderBounds { timers: &[Timer::Election], ..campaigner(&[1], 1) },
                campaigner(&[1], 0),
            ],
            acceptors: 1,
            rounds: 2,
            reductions: BASIC.with(&[DistinguishedLearner]),
            ..REDUCED
        },
        also: &["a command is chosen", "every command can still be chosen"],
        states: 367,
        stock: Some(1_372),
        ..SYSTEM
    },
    System {
        name: "comeback",
        about: "a refused leader comes back under a higher ballot and learns from the other's votes",
        bounds: Bounds {
            leaders: &[
                LeaderBounds { timers: &[Timer::Election], ..campaigner(&[1], 1) },
                campaigner(&[1], 1),
            ],
            acceptors: 1,
            instances: 2,
            rounds: 2,
            reductions: BASIC.with(&[DistinguishedLearner]),
            ..REDUCED
        },
        also: &["a command is chosen", "a stable leader's commands are chosen"],
        states: 1_195,
        stock: Some(5_310),
        ..SYSTEM
    },
    System {
        name: "three-ballots",
        about: "a third leader finds two different votes and has to take the one of the higher ballot",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2], 1), campaigner(&[2, 3], 1), campaigner(&[1, 3], 0)],
            reductions: BASIC.with(&[DistinguishedLearner]).without(&[Nacks]),
            ..REDUCED
        },
        also: &["a command is chosen"],
        states: 31_881,
        stock: Some(203_031),
        ..SYSTEM
    },
    System {
        name: "two-clients",
        about: "two clients ask two leaders, which campaign at once",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2], 0), campaigner(&[2, 3], 0)],
            instances: 2,
            clients: &[CLIENT, ClientBounds { first: LeaderId(1), ..CLIENT }],
            reductions: BASIC.with(&[DistinguishedLearner]).without(&[Nacks]),
            ..REDUCED
        },
        also: &["a command is chosen", "a request is answered", "clients see one order"],
        left_out: &[NONE_REJECTED, NONE_UNKNOWN],
        states: 28_996,
        stock: Some(250_893),
        ..SYSTEM
    },
    System {
        name: "clients-in-turn",
        about: "a client asks for one thing after another, while another client asks too",
        bounds: Bounds {
            leaders: &[campaigner(&[1], 0), campaigner(&[1], 0)],
            acceptors: 1,
            instances: 3,
            clients: &[
                ClientBounds { commands: 2, ..CLIENT },
                ClientBounds { first: LeaderId(1), ..CLIENT },
            ],
            reductions: BASIC.with(&[DistinguishedLearner]).without(&[Nacks]),
            ..REDUCED
        },
        also: &["a command is chosen", "a request is answered", "clients see one order"],
        left_out: &[NONE_REJECTED, NONE_UNKNOWN],
        states: 408,
        stock: Some(1_701),
        ..SYSTEM
    },
];

/// Systems that only the checking engine explores. In most of these systems, every leader asks every acceptor.
pub(super) static FULL: [System; 22] = [
    System {
        name: "passive",
        about: "two leaders ask all acceptors, and all leaders learn from every vote",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2, 3], 1), campaigner(&[1, 2, 3], 1)],
            reductions: BASIC.without(&[Nacks]),
            ..REDUCED
        },
        also: &["a command is chosen", "two primaries at once"],
        states: 431_984,
        ..SYSTEM
    },
    System {
        name: "heartbeats",
        about: "the same, with elections by heartbeats and with refusals",
        bounds: Bounds { leaders: &[elector(&[1, 2, 3], 1), elector(&[1, 2, 3], 1)], ..REDUCED },
        also: &["a command is chosen", "two primaries at once", "a primary steps down"],
        states: 26_552_045,
        ..SYSTEM
    },
    System {
        name: "three-leaders",
        about: "three leaders ask all acceptors",
        bounds: Bounds {
            leaders: &[
                campaigner(&[1, 2, 3], 1),
                campaigner(&[1, 2, 3], 1),
                campaigner(&[1, 2, 3], 0),
            ],
            reductions: BASIC.without(&[Nacks]),
            ..REDUCED
        },
        also: &["a command is chosen", "two primaries at once"],
        states: 1_341_102_256,
        ..SYSTEM
    },
    System {
        name: "acceptor-crashes-once",
        about: "any acceptor crashes, within a step too",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2, 3], 1), campaigner(&[1, 2, 3], 1)],
            crashes: Crashes { who: &["A1", "A2", "A3"], total: 1 },
            ..REDUCED
        },
        also: &["a command is chosen", "a recovered acceptor votes"],
        states: 76_809_623,
        ..SYSTEM
    },
    System {
        name: "acceptor-crashes",
        about: "two crashes of any acceptors, within a step too",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2, 3], 1), campaigner(&[1, 2, 3], 1)],
            crashes: Crashes { who: &["A1", "A2", "A3"], total: 2 },
            ..REDUCED
        },
        also: &["a command is chosen", "a recovered acceptor votes"],
        states: 634_319_519,
        ..SYSTEM
    },
    System {
        name: "leader-crashes",
        about: "a leader crashes, within a step too, and campaigns again beside another",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2, 3], 1), campaigner(&[1, 2, 3], 1)],
            rounds: 2,
            crashes: Crashes { who: &["L1"], total: 1 },
            reductions: BASIC.without(&[Nacks]),
            ..REDUCED
        },
        also: &["a command is chosen", "two primaries at once"],
        states: 116_587_608,
        ..SYSTEM
    },
    System {
        name: "five-acceptors",
        about: "two leaders ask five acceptors",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2, 3, 4, 5], 1), campaigner(&[1, 2, 3, 4, 5], 1)],
            acceptors: 5,
            reductions: BASIC.without(&[Nacks]),
            ..REDUCED
        },
        also: &["a command is chosen", "two primaries at once"],
        states: 21_030_058_048,
        ..SYSTEM
    },
    System {
        name: "five-acceptors-heartbeats",
        about: "two leaders ask five acceptors, with elections by heartbeats and with refusals",
        bounds: Bounds {
            leaders: &[elector(&[1, 2, 3, 4, 5], 1), elector(&[1, 2, 3, 4, 5], 1)],
            acceptors: 5,
            ..REDUCED
        },
        also: &["a command is chosen", "two primaries at once", "a primary steps down"],
        states: 3_015_531_837_825,
        effort: Effort::Minutes,
        ..SYSTEM
    },
    System {
        name: "three-leaders-refused",
        about: "three leaders ask all acceptors, which refuse aloud",
        bounds: Bounds {
            leaders: &[
                campaigner(&[1, 2, 3], 1),
                campaigner(&[1, 2, 3], 1),
                campaigner(&[1, 2, 3], 0),
            ],
            ..REDUCED
        },
        also: &["a command is chosen", "two primaries at once"],
        states: 908_685_460_096,
        effort: Effort::Minutes,
        ..SYSTEM
    },
    System {
        name: "heartbeats-and-crashes",
        about: "elections and refusals, and two crashes of any acceptors, within a step too",
        bounds: Bounds {
            leaders: &[elector(&[1, 2, 3], 1), elector(&[1, 2, 3], 1)],
            crashes: Crashes { who: &["A1", "A2", "A3"], total: 2 },
            ..REDUCED
        },
        also: &["a command is chosen", "a primary steps down", "a recovered acceptor votes"],
        states: 4_402_643_930,
        ..SYSTEM
    },
    System {
        name: "flexible",
        about: "four acceptors: three must promise, but two votes choose",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2, 3, 4], 1), campaigner(&[1, 2, 3, 4], 1)],
            acceptors: 4,
            quorums: &Quorums::Sizes { phase1: 3, phase2: 2 },
            ..REDUCED
        },
        also: &["a command is chosen", "two primaries at once"],
        states: 74_593_889,
        ..SYSTEM
    },
    System {
        name: "read-one-write-all",
        about: "one promise suffices to propose, and all must vote",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2, 3], 1), campaigner(&[1, 2, 3], 1)],
            quorums: &Quorums::Sizes { phase1: 1, phase2: 3 },
            ..REDUCED
        },
        also: &["a command is chosen", "two primaries at once"],
        states: 157_080_969,
        ..SYSTEM
    },
    System {
        name: "retries",
        about: "a client that gets no answer asks the other leader; everybody asks all acceptors",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2, 3], 0), campaigner(&[1, 2, 3], 0)],
            instances: 2,
            clients: &[RETRYING],
            ..REDUCED
        },
        also: &["a command is chosen", "a request is answered"],
        left_out: &[NONE_REJECTED, NONE_UNKNOWN],
        states: 2_020_170_064,
        ..SYSTEM
    },
    System {
        name: "answers",
        about: "one leader comes back after every refusal, and every request is answered",
        bounds: Bounds {
            leaders: &[
                LeaderBounds { timers: &[Timer::Election], ..campaigner(&[1], 0) },
                campaigner(&[1], 1),
            ],
            acceptors: 1,
            instances: 2,
            rounds: 2,
            clients: &[RETRYING],
            ..REDUCED
        },
        also: &["a command is chosen", "a request is answered", "every request is answered"],
        left_out: &[NONE_REJECTED, NONE_UNKNOWN],
        states: 493_506,
        ..SYSTEM
    },
    System {
        name: "one-by-one",
        about: "a client asks for one thing after another, and asks the other leader if need be",
        bounds: Bounds {
            leaders: &[campaigner(&[1], 0), campaigner(&[1], 0)],
            acceptors: 1,
            instances: 2,
            clients: &[ClientBounds { commands: 2, ..RETRYING }],
            reductions: BASIC.with(&[DistinguishedLearner]),
            ..REDUCED
        },
        also: &["a command is chosen", "a request is answered", "clients see one order"],
        left_out: &[NONE_REJECTED, NONE_UNKNOWN],
        states: 15_672,
        ..SYSTEM
    },
    System {
        name: "expiry",
        about: "a client is forgotten after one instance, and asks again",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2], 0), campaigner(&[2, 3], 1)],
            instances: 3,
            lease: 1,
            clients: &[RETRYING],
            reductions: BASIC.with(&[DistinguishedLearner]),
            ..REDUCED
        },
        also: &[
            "a command is chosen",
            "a request is answered",
            "a session has expired",
            "two leaders have equal logs",
        ],
        left_out: &[NONE_REJECTED],
        states: 1_100_124,
        ..SYSTEM
    },
    System {
        name: "short-memory",
        about: "an answer is remembered for three instances, one byte of replies is kept, requests come again",
        bounds: Bounds {
            leaders: &[campaigner(&[1], 0), campaigner(&[1], 0)],
            acceptors: 1,
            instances: 5,
            window: 1,
            lease: 3,
            reply_bytes: 1,
            clients: &[ClientBounds { commands: 4, at_once: 4, ..CLIENT }],
            reductions: BASIC.with(&[DistinguishedLearner]).without(&[Nacks]),
            ..REDUCED
        },
        also: &[
            "a command is chosen",
            "a request is answered",
            "a session has expired",
            "a reply is not kept",
            "an answer is forgotten",
            "two leaders have equal logs",
        ],
        left_out: &[NONE_REJECTED, NONE_FINAL, NONE_TRUE, NONE_OVER],
        states: 1_194_633,
        ..SYSTEM
    },
    System {
        name: "window",
        about: "two instances, of which one may be open at a time",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2, 3], 2), campaigner(&[1, 2, 3], 1)],
            instances: 2,
            window: 1,
            reductions: BASIC.without(&[Nacks]),
            ..REDUCED
        },
        also: &["a command is chosen"],
        states: 231_403_600,
        ..SYSTEM
    },
    System {
        name: "two-commands",
        about: "two leaders with two commands each, and a gap between them",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2, 3], 2), campaigner(&[1, 2, 3], 2)],
            instances: 2,
            reductions: BASIC.without(&[Nacks]),
            ..REDUCED
        },
        also: &["a command is chosen", "a gap is filled by a no-op"],
        states: 21_089_570_624,
        effort: Effort::Minutes,
        ..SYSTEM
    },
    System {
        name: "catch-up",
        about: "a leader that hears of no vote learns from the primary what was chosen",
        bounds: Bounds {
            leaders: &[elector(&[1, 2, 3], 2), elector(&[1, 2, 3], 0)],
            instances: 2,
            reductions: BASIC.with(&[DistinguishedLearner]).without(&[Nacks]),
            ..REDUCED
        },
        also: &["a command is chosen"],
        states: 31_888_256_289,
        ..SYSTEM
    },
    System {
        name: "two-rounds",
        about: "two leaders, two rounds each, with elections by heartbeats",
        bounds: Bounds {
            leaders: &[elector(&[1, 2, 3], 1), elector(&[1, 2, 3], 1)],
            rounds: 2,
            reductions: BASIC.without(&[Nacks]),
            ..REDUCED
        },
        also: &["a command is chosen", "two primaries at once", "a primary steps down"],
        states: 176_307_747_249,
        effort: Effort::Minutes,
        ..SYSTEM
    },
    System {
        name: "two-rounds-refused",
        about: "two rounds each, heartbeats and refusals; each leader asks a majority",
        bounds: Bounds {
            leaders: &[elector(&[1, 2], 1), elector(&[2, 3], 1)],
            rounds: 2,
            ..REDUCED
        },
        also: &["a command is chosen", "two primaries at once", "a primary steps down"],
        states: 4_128_296_714,
        ..SYSTEM
    },
];

/// Systems in which promises consist of several pages, or in which leaders and acceptors send more messages than are
/// needed for safety.
pub(super) static UPKEEP: [System; 14] = [
    System {
        name: "pages",
        about: "a promise has a page for each vote; two are asked for at a time",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2], 3), campaigner(&[1, 2], 1)],
            acceptors: 2,
            instances: 3,
            page: 1,
            pages: 2,
            reductions: BASIC.with(&[DistinguishedLearner]).without(&[Nacks]),
            ..REDUCED
        },
        also: &["a command is chosen", "a gap is filled by a no-op"],
        states: 43_299_649,
        ..SYSTEM
    },
    System {
        name: "pages-resent",
        about: "leaders ask again for pages and votes, and an acceptor may crash between two pages",
        bounds: Bounds {
            leaders: &[
                LeaderBounds { timers: &[Timer::Resend], ..campaigner(&[1, 2], 2) },
                LeaderBounds { timers: &[Timer::Resend], ..campaigner(&[1, 2], 1) },
            ],
            acceptors: 2,
            instances: 2,
            page: 1,
            pages: 2,
            crashes: Crashes { who: &["A1", "A2"], total: 1 },
            reductions: BASIC.with(&[DistinguishedLearner]).without(&[Nacks]),
            ..REDUCED
        },
        also: &["a command is chosen", "a gap is filled by a no-op", "a recovered acceptor votes"],
        states: 2_590_624_587,
        ..SYSTEM
    },
    System {
        name: "pages-of-three",
        about: "a promise has a page for each vote, and all leaders ask all acceptors",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2, 3], 2), campaigner(&[1, 2, 3], 1)],
            instances: 2,
            page: 1,
            reductions: BASIC.without(&[Nacks]),
            ..REDUCED
        },
        also: &["a command is chosen", "a gap is filled by a no-op"],
        states: 11_006_904_704,
        effort: Effort::Minutes,
        ..SYSTEM
    },
    System {
        name: "candidacies",
        about: "leaders hear of one another's campaigns",
        bounds: Bounds {
            leaders: &[elector(&[1, 2, 3], 1), elector(&[1, 2, 3], 1)],
            reductions: BASIC.with(&[Candidacies]),
            ..REDUCED
        },
        also: &["a command is chosen", "two primaries at once", "a primary steps down"],
        states: 7_095_477,
        ..SYSTEM
    },
    System {
        name: "three-electors",
        about: "three leaders elect a primary by heartbeats, and hear of one another's campaigns",
        bounds: Bounds {
            leaders: &[elector(&[1], 1), elector(&[1], 1), elector(&[1], 0)],
            acceptors: 1,
            reductions: BASIC.with(&[Candidacies]).without(&[Nacks]),
            ..REDUCED
        },
        also: &["a command is chosen", "two primaries at once", "a primary steps down"],
        states: 29_653,
        ..SYSTEM
    },
    System {
        name: "missed-votes",
        about: "acceptors pass heartbeats on, and are asked to vote for what was chosen without them",
        bounds: Bounds {
            leaders: &[elector(&[1, 2, 3], 1), elector(&[1, 2, 3], 1)],
            reductions: BASIC.with(&[DistinguishedLearner, AcceptorRepair]),
            ..REDUCED
        },
        also: &["a command is chosen", "an acceptor makes up for a vote"],
        states: 2_191_312_917,
        ..SYSTEM
    },
    System {
        name: "outvoted",
        about: "a primary is told that its proposal has lost, and an acceptor has missed that instance",
        bounds: Bounds {
            leaders: &[elector(&[1, 2], 1), campaigner(&[2, 3], 1)],
            page: 1,
            reductions: BASIC.with(&[DistinguishedLearner, AcceptorRepair, BroadcastCommits]),
            ..REDUCED
        },
        also: &["a command is chosen", "two primaries at once"],
        states: 25_466,
        ..SYSTEM
    },
    System {
        name: "missed-by-one",
        about: "one vote chooses, and the other acceptor is asked to vote for what was chosen without it",
        bounds: Bounds {
            leaders: &[elector(&[1, 2], 1), elector(&[1, 2], 0)],
            acceptors: 2,
            quorums: &Quorums::Sizes { phase1: 2, phase2: 1 },
            reductions: BASIC.with(&[AcceptorRepair]).without(&[Nacks]),
            ..REDUCED
        },
        also: &["a command is chosen", "an acceptor makes up for a vote"],
        states: 40_696,
        ..SYSTEM
    },
    System {
        name: "runs",
        about: "a new leader proposes again in one message, but for what it knows to be decided between",
        bounds: Bounds {
            leaders: &[
                campaigner(&[1, 2], 3),
                LeaderBounds { joins: true, ..campaigner(&[1, 2], 0) },
            ],
            acceptors: 2,
            instances: 3,
            reductions: BASIC.without(&[Nacks]),
            ..REDUCED
        },
        also: &["a command is chosen"],
        states: 53_312_217,
        ..SYSTEM
    },
    System {
        name: "gathered",
        about: "commands that come together are proposed, voted for and learned together",
        bounds: Bounds {
            leaders: &[
                LeaderBounds { joins: true, ..campaigner(&[1], 0) },
                LeaderBounds { joins: true, ..campaigner(&[1], 1) },
            ],
            acceptors: 1,
            instances: 3,
            clients: &[ClientBounds { commands: 2, at_once: 2, ..CLIENT }],
            reductions: BASIC.with(&[Batching]),
            ..REDUCED
        },
        also: &["a command is chosen", "a request is answered"],
        left_out: &[NONE_UNKNOWN],
        states: 938_561,
        ..SYSTEM
    },
    System {
        name: "blocks",
        about: "a primary announces chosen blocks of one or two commands, while another leader takes over",
        bounds: Bounds {
            leaders: &[
                LeaderBounds { joins: true, ..campaigner(&[1], 0) },
                LeaderBounds { joins: true, ..campaigner(&[1], 1) },
            ],
            acceptors: 1,
            instances: 3,
            clients: &[ClientBounds { commands: 2, at_once: 2, ..CLIENT }],
            reductions: BASIC.with(&[DistinguishedLearner, BroadcastCommits, Batching, Blocks]),
            ..REDUCED
        },
        also: &["a command is chosen", "a request is answered"],
        left_out: &[NONE_UNKNOWN],
        states: 552_603,
        ..SYSTEM
    },
    System {
        name: "told",
        about: "acceptors answer the primary alone, which tells the other leader what was chosen",
        bounds: Bounds {
            leaders: &[elector(&[1, 2, 3], 2), elector(&[1, 2, 3], 1)],
            instances: 2,
            page: 1,
            reductions: BASIC.with(&[DistinguishedLearner, BroadcastCommits]).without(&[Nacks]),
            ..REDUCED
        },
        also: &["a command is chosen", "two primaries at once", "a primary steps down"],
        states: 16_069_259_849,
        ..SYSTEM
    },
    System {
        name: "told-by-two",
        about: "two leaders tell a third one what was chosen, which nobody else tells",
        bounds: Bounds {
            leaders: &[campaigner(&[1, 2, 3], 1), campaigner(&[1, 2, 3], 1), campaigner(&[], 0)],
            page: 1,
            reductions: BASIC.with(&[DistinguishedLearner, BroadcastCommits]).without(&[Nacks]),
            ..REDUCED
        },
        also: &["a command is chosen"],
        states: 167_472,
        ..SYSTEM
    },
    System {
        name: "handover",
        about: "a primary that is about to stop asks the others to take over, and both do at once",
        bounds: Bounds {
            leaders: &[
                LeaderBounds { timers: &[Timer::Handover], ..campaigner(&[1], 1) },
                LeaderBounds { start: Start::Follow, ..campaigner(&[1], 1) },
                LeaderBounds { start: Start::Follow, ..campaigner(&[1], 0) },
            ],
            acceptors: 1,
            instances: 2,
            rounds: 2,
            ..REDUCED
        },
        also: &["a command is chosen", "a primary steps down"],
        states: 16_551,
        ..SYSTEM
    },
];
