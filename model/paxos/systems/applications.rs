//! Systems with a member's settings, for what applications need.

use synod_paxos::LeaderId;
use synod_paxos::Timer::{Apply, Election, Handover, Heartbeat, Snapshot};

use super::members::{
    ANSWERED, CHOSEN, CLOSE, DECIDES, LISTENER, ONE, ONE_ANSWERS_ALL, OWN_READS, READER, TRIMS,
    WRITER_AND_READER, crash_of, founded, with,
};
use super::reads::{FRESH, SEES};
use super::{
    ALONE, CLIENT, NONE_BIND, NONE_FINAL, NONE_OVER, NONE_REJECTED, NONE_TRUE, NONE_UNKNOWN,
    RETRYING, SYSTEM, campaigner, follower, founder,
};
use crate::application::{EVEN, Kept, LARGE, LIKE_A_PIECE};
use crate::system::{Bounds, ClientBounds, Close, Crashes, LeaderBounds, LeftOut, System};

pub(super) const WHOLE: &str = "half a command is never applied";
pub(super) const REACHED: &str = "what is done has reached the machine";
pub(super) const NO_CAMPAIGN: &str = "a learner never campaigns";
const IN_TERM: &str = "a deposed primary's work has no effect";
const CAN_BEGIN: &str = "the next epoch can begin";

/// Reads once, at any time, from the state of the second leader.
pub(super) const LOCAL_READER: ClientBounds =
    ClientBounds { first: LeaderId(1), reads_locally: true, ..READER };

/// Lets a leader hand over to the second leader by name, instead of to all.
pub(super) const fn to_second(leader: LeaderBounds) -> LeaderBounds {
    LeaderBounds { successors: &[LeaderId(1)], ..leader }
}

const fn taking_over(leader: LeaderBounds) -> LeaderBounds {
    LeaderBounds { takes_over: true, ..leader }
}

/// Lets a client do the work of this leader's first term.
const fn task_of(leader: LeaderId, client: ClientBounds) -> ClientBounds {
    ClientBounds { first: leader, works_for: Some(leader), ..client }
}

/// The only founder adds two leaders, of which the last one only follows.
pub(super) const WITH_LEARNER: &[Close] = &[Close { leaders: &[1, 2, 3], learners: &[3], ..CLOSE }];

const NO_COMMANDS: &[LeftOut] = no_clients_and![
    LeftOut { property: "nothing is applied twice", why: "there is only a Close" },
    LeftOut { property: "every chosen command is applied", why: "there is only a Close" },
    NONE_BIND,
    NONE_FINAL,
    NONE_TRUE,
    NONE_OVER,
];

const ONE_LEADER: &[LeftOut] =
    &[NONE_REJECTED, NONE_UNKNOWN, ALONE, NONE_FINAL, NONE_TRUE, NONE_OVER];

pub(super) static APPLICATIONS: [System; 19] = [
    System {
        name: "member-terms",
        about: "two primaries take over, and the task of each sends a command of its term; the first one's may reach the second",
        bounds: Bounds {
            leaders: &[taking_over(founder(&[1], 0)), taking_over(founder(&[1], 0))],
            instances: 4,
            clients: &[task_of(LeaderId(0), RETRYING), task_of(LeaderId(1), CLIENT)],
            ..ONE
        },
        also: &[IN_TERM, "two primaries work in turn", "a request is rejected"],
        left_out: &[NONE_UNKNOWN],
        states: 200_105_590,
        ..SYSTEM
    },
    System {
        name: "member-late-takeover",
        about: "the takeover of a deposed primary is chosen after that of its successor, and then a command of its term",
        bounds: Bounds {
            leaders: &[
                taking_over(with(&[Election], founder(&[1], 0))),
                taking_over(founder(&[1], 0)),
            ],
            instances: 3,
            rounds: 2,
            clients: &[task_of(LeaderId(0), CLIENT)],
            ..ONE
        },
        also: &[IN_TERM, "a request is rejected"],
        left_out: &[NONE_UNKNOWN],
        states: 852_078_086,
        ..SYSTEM
    },
    System {
        name: "member-local-read",
        about: "a client reads from the state of a follower",
        bounds: Bounds {
            leaders: &[founder(&[1], 1), follower(&[1], &[])],
            clients: &[LOCAL_READER],
            ..ONE
        },
        also: &[FRESH, SEES],
        left_out: no_clients_and![NONE_BIND, NONE_FINAL, NONE_TRUE, NONE_OVER],
        states: 1_600,
        ..SYSTEM
    },
    System {
        name: "member-relayed-read",
        about: "a client reads from the state of a follower, which asks another follower to relay the read",
        bounds: Bounds {
            leaders: &[founder(&[1], 1), follower(&[1], &[]), follower(&[1], &[])],
            clients: &[LOCAL_READER],
            ..ONE
        },
        also: &[FRESH, SEES],
        left_out: no_clients_and![NONE_BIND, NONE_FINAL, NONE_TRUE, NONE_OVER],
        states: 249_056,
        ..SYSTEM
    },
    System {
        name: "member-local-twice",
        about: "a client reads twice from a follower that has room for one read, while another client writes",
        bounds: Bounds {
            leaders: &[founder(&[1], 0), LISTENER],
            // A command of the primary itself would be below the index of both reads.
            clients: &[ClientBounds { reads: 2, ..LOCAL_READER }, CLIENT],
            ..ONE
        },
        also: &[FRESH, SEES],
        left_out: &[NONE_REJECTED, NONE_UNKNOWN, NONE_BIND, NONE_FINAL, NONE_TRUE, NONE_OVER],
        states: 13_120,
        ..SYSTEM
    },
    System {
        name: "member-local-restart",
        about: "a client writes, and reads from the state of a leader that may have restarted as a follower",
        bounds: Bounds {
            leaders: &[founder(&[1], 0), follower(&[1], &[Election])],
            clients: &[ClientBounds { commands: 1, reads_locally: true, ..READER }],
            crashes: crash_of(&["L1"]),
            ..ONE
        },
        also: &[ANSWERED, OWN_READS],
        left_out: &[NONE_REJECTED, NONE_UNKNOWN],
        states: 40_956_519,
        ..SYSTEM
    },
    System {
        name: "member-learner",
        about: "a learner joins, misses heartbeats, and is the first to have a snapshot",
        bounds: Bounds {
            leaders: &[
                with(&[Heartbeat, Snapshot], founder(&[1], 0)),
                with(&[Snapshot], LISTENER),
                follower(&[1], &[Election, Snapshot]),
            ],
            rounds: 2,
            snapshot: 1,
            epochs: founded(1, 1, WITH_LEARNER),
            ..ONE
        },
        also: &[TRIMS, NO_CAMPAIGN],
        left_out: NO_COMMANDS,
        states: 144_728,
        ..SYSTEM
    },
    System {
        name: "member-successor",
        about: "a primary is told to hand over to a member, or to a learner",
        bounds: Bounds {
            leaders: &[
                LeaderBounds {
                    successors: &[LeaderId(1), LeaderId(2)],
                    ..with(&[Handover], founder(&[1], 0))
                },
                LeaderBounds { commands: 1, ..follower(&[1], &[]) },
                follower(&[1], &[]),
            ],
            instances: 2,
            rounds: 2,
            epochs: founded(1, 1, WITH_LEARNER),
            ..ONE
        },
        also: &[CAN_BEGIN, DECIDES, NO_CAMPAIGN],
        left_out: no_clients_and![NONE_FINAL, NONE_TRUE, NONE_OVER],
        states: 2_983_738,
        ..SYSTEM
    },
    System {
        name: "member-failed-handover",
        about: "a primary names a learner as its successor, and must go on deciding and trimming without it",
        bounds: Bounds {
            leaders: &[
                to_second(with(&[Heartbeat, Handover, Snapshot], founder(&[1], 0))),
                LISTENER,
            ],
            instances: 2,
            rounds: 2,
            snapshot: 1,
            clients: &[CLIENT],
            epochs: founded(1, 1, &[Close { learners: &[2], ..CLOSE }]),
            ..ONE
        },
        also: &[CAN_BEGIN, DECIDES, TRIMS, NO_CAMPAIGN],
        left_out: &[NONE_REJECTED, NONE_UNKNOWN],
        states: 770_312,
        ..SYSTEM
    },
    System {
        name: "member-large-command",
        about: "a client sends a large command that looks like a piece, and the leader restarts from a snapshot",
        bounds: Bounds {
            leaders: &[with(&[Snapshot], founder(&[1], 0))],
            instances: 2,
            rounds: 2,
            snapshot: 1,
            tally: Some(Kept::InMemory),
            clients: &[ClientBounds { payloads: &[&LIKE_A_PIECE], ..CLIENT }],
            crashes: crash_of(&["L1"]),
            ..ONE
        },
        also: &[WHOLE, ANSWERED, REACHED],
        left_out: ONE_LEADER,
        states: 1_219,
        ..SYSTEM
    },
    System {
        name: "member-lost-piece",
        about: "the last piece of a command is chosen, and a rival fills the place of the first with a no-op",
        bounds: Bounds {
            leaders: &[
                LeaderBounds { pieces_of: Some(&LARGE), ..campaigner(&[1], 2) },
                founder(&[1], 0),
            ],
            instances: 2,
            tally: Some(Kept::InMemory),
            ..ONE
        },
        also: &[WHOLE, CHOSEN, "a gap is filled by a no-op"],
        states: 5_788,
        ..SYSTEM
    },
    System {
        name: "member-even-pieces",
        about: "the pieces of a command have more than 32 KiB each, and a rival may fill their places with no-ops",
        bounds: Bounds {
            leaders: &[
                LeaderBounds { pieces_of: Some(&EVEN), ..campaigner(&[1], 2) },
                founder(&[1], 0),
            ],
            instances: 2,
            tally: Some(Kept::InMemory),
            ..ONE
        },
        also: &[WHOLE, CHOSEN, "a gap is filled by a no-op"],
        states: 5_788,
        ..SYSTEM
    },
    System {
        name: "member-on-disk",
        about: "a leader crashes twice, and its state machine on disk is ahead of its snapshot, or behind it",
        bounds: Bounds {
            leaders: &[with(&[Snapshot], founder(&[1], 0))],
            instances: 2,
            rounds: 3,
            snapshot: 1,
            tally: Some(Kept::OnDisk),
            clients: &[ClientBounds { commands: 2, ..CLIENT }],
            crashes: Crashes { who: &["L1"], total: 2 },
            ..ONE
        },
        also: &["a machine has each command once", "a reply is not kept"],
        left_out: ONE_LEADER,
        states: 33_309_706,
        ..SYSTEM
    },
    System {
        name: "member-own-snapshot",
        about: "a leader whose state machine is its own snapshot trims the log, crashes, and campaigns again",
        bounds: Bounds {
            leaders: &[with(&[Heartbeat, Snapshot], founder(&[1], 2))],
            instances: 2,
            rounds: 2,
            snapshot: 1,
            tally: Some(Kept::OwnSnapshot),
            crashes: crash_of(&["L1"]),
            ..ONE
        },
        also: &[TRIMS, "a machine has each command once"],
        left_out: no_clients_and![ALONE, NONE_FINAL, NONE_TRUE, NONE_OVER],
        states: 10_459,
        ..SYSTEM
    },
    System {
        name: "member-own-snapshot-fetched",
        about: "a follower whose state machine is its own snapshot crashes, and takes the state of a primary that has restarted",
        bounds: Bounds {
            leaders: &[with(&[Heartbeat, Snapshot], founder(&[1], 1)), with(&[Snapshot], LISTENER)],
            instances: 1,
            rounds: 2,
            snapshot: 1,
            tally: Some(Kept::OwnSnapshot),
            crashes: Crashes { who: &["L1", "L2"], total: 2 },
            ..ONE
        },
        also: &[TRIMS, "a machine has each command once"],
        left_out: no_clients_and![NONE_FINAL, NONE_TRUE, NONE_OVER],
        states: 1_249_203,
        ..SYSTEM
    },
    System {
        name: "member-slow",
        about: "two leaders apply each command in a step of its own, and a successor takes over with a backlog",
        bounds: Bounds {
            leaders: &[
                to_second(with(&[Apply, Handover], founder(&[1], 2))),
                follower(&[1], &[Apply]),
            ],
            instances: 2,
            ..ONE
        },
        also: &[CHOSEN],
        left_out: no_clients_and![NONE_FINAL, NONE_TRUE, NONE_OVER],
        states: 18_608,
        ..SYSTEM
    },
    System {
        name: "member-slow-relay",
        about: "a follower relays a read, and hands on entries that it has not applied yet",
        bounds: Bounds {
            leaders: &[founder(&[1], 2), follower(&[1], &[]), follower(&[1], &[Apply])],
            clients: &[LOCAL_READER],
            instances: 2,
            ..ONE
        },
        also: &[FRESH, SEES],
        left_out: no_clients_and![NONE_BIND, NONE_FINAL, NONE_TRUE, NONE_OVER],
        states: 870_560,
        ..SYSTEM
    },
    System {
        name: "member-slow-read",
        about: "a client writes and reads, while a command of the primary itself waits in its backlog",
        bounds: Bounds {
            leaders: &[with(&[Apply], founder(&[1], 1))],
            instances: 2,
            clients: &[WRITER_AND_READER],
            ..ONE
        },
        also: &[FRESH, SEES, OWN_READS, "every request is answered"],
        left_out: ONE_ANSWERS_ALL,
        states: 600,
        ..SYSTEM
    },
    System {
        name: "member-slow-close",
        about: "a Close waits in the backlog of a primary and of the leader that it adds",
        bounds: Bounds {
            leaders: &[with(&[Apply], founder(&[1], 1)), follower(&[1], &[Apply])],
            instances: 2,
            rounds: 2,
            epochs: founded(1, 1, &[Close { leaders: &[1, 2], ..CLOSE }]),
            ..ONE
        },
        also: &[CAN_BEGIN, DECIDES],
        left_out: no_clients_and![NONE_FINAL, NONE_TRUE, NONE_OVER],
        states: 2_556,
        ..SYSTEM
    },
];
