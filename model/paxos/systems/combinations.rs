//! Systems with a member's settings in which what applications need meets the other features of the protocol.
//!
//! The first system has local reads, a learner, a named successor, pieces and a state machine on disk at once. That is
//! too large to add anything to, so each of the others has two or three of them beside some further features.

use synod_paxos::Timer::{Election, Handover, Heartbeat, Resend, Snapshot};

use super::applications::{LOCAL_READER, NO_CAMPAIGN, REACHED, WHOLE, WITH_LEARNER, to_second};
use super::members::{
    CHOSEN, CLOSE, DECIDES, LISTENER, ONE, READER, TOO_LATE, TRIMS, WRITER_AND_READER, crash_of,
    founded, ticking, with,
};
use super::reads::SEES;
use super::{
    CLIENT, NONE_BIND, NONE_FINAL, NONE_OVER, NONE_REJECTED, NONE_TRUE, NONE_UNKNOWN, SYSTEM,
    follower, founder,
};
use crate::application::{Kept, LARGE};
use crate::system::{Bounds, Close, LeaderBounds, LeftOut, System};

const UP_TO_INSTANCE: &str = "a read shows the log up to its instance";

/// The second leader becomes a learner. It is a founder, because the client of a system knows only the founders.
const SECOND_LEARNS: Close = Close { learners: &[2], ..CLOSE };

/// A state machine on disk is flushed by the same timer that makes snapshots durable.
const FLUSHING_LISTENER: LeaderBounds = with(&[Snapshot], LISTENER);

/// The second leader crashes, and comes back with what its state machine has flushed.
const SECOND_RESTARTS: Bounds =
    Bounds { tally: Some(Kept::OnDisk), crashes: crash_of(&["L2"]), ..ONE };

/// Gives a leader the two pieces of a large command as its own commands.
const fn with_pieces(leader: LeaderBounds) -> LeaderBounds {
    LeaderBounds { commands: 2, pieces_of: Some(&LARGE), ..leader }
}

pub(super) static COMBINATIONS: [System; 9] = [
    System {
        name: "member-applications",
        about: "a learner is asked to take over, applies a large command on disk, crashes, and answers a local read",
        bounds: Bounds {
            leaders: &[
                to_second(with_pieces(with(&[Handover], founder(&[1], 0)))),
                FLUSHING_LISTENER,
            ],
            instances: 3,
            rounds: 2,
            clients: &[LOCAL_READER],
            epochs: founded(2, 1, &[SECOND_LEARNS]),
            ..SECOND_RESTARTS
        },
        also: &[SEES, UP_TO_INSTANCE, WHOLE],
        states: 1_698_561_236,
        ..SYSTEM
    },
    System {
        name: "member-learner-resends",
        about: "a primary resends from a full window and names a successor, while a learner answers a local read",
        bounds: Bounds {
            leaders: &[to_second(with(&[Resend, Handover], founder(&[1], 3))), LISTENER],
            instances: 3,
            window: 1,
            rounds: 2,
            clients: &[LOCAL_READER],
            epochs: founded(2, 1, &[SECOND_LEARNS]),
            ..ONE
        },
        also: &[SEES, DECIDES],
        states: 4_964_248_880,
        ..SYSTEM
    },
    System {
        name: "member-learner-leases",
        about: "clients read from a learner and from the primary, which has a clock and names a successor",
        bounds: Bounds {
            leaders: &[to_second(ticking(with(&[Handover], founder(&[2, 3], 2)))), LISTENER],
            acceptors: 3,
            instances: 4,
            lease: 1,
            rounds: 2,
            polls: 2,
            clients: &[LOCAL_READER, READER],
            epochs: founded(2, 3, &[Close { after: 1, acceptors: &[1, 2, 3], ..SECOND_LEARNS }]),
            ..ONE
        },
        also: &[SEES, DECIDES],
        states: 817_324_282_560,
        ..SYSTEM
    },
    System {
        name: "member-learner-handover",
        about: "an elected primary adds a member and a learner, and asks both to take over",
        bounds: Bounds {
            leaders: &[
                LeaderBounds { commands: 2, ..follower(&[1], &[Election, Handover]) },
                follower(&[1], &[]),
                LISTENER,
            ],
            instances: 3,
            rounds: 2,
            page: 1,
            epochs: founded(1, 1, WITH_LEARNER),
            ..ONE
        },
        also: &[DECIDES, NO_CAMPAIGN],
        states: 41_466_184,
        ..SYSTEM
    },
    System {
        name: "member-local-handover",
        about: "a client reads from a follower that is named as the successor, trims the log, and hands over in turn",
        bounds: Bounds {
            leaders: &[
                to_second(LeaderBounds {
                    commands: 2,
                    ..follower(&[1], &[Election, Handover, Snapshot])
                }),
                follower(&[1], &[Handover, Heartbeat, Snapshot]),
            ],
            instances: 2,
            snapshot: 1,
            page: 1,
            clients: &[LOCAL_READER],
            ..ONE
        },
        also: &[SEES, TRIMS],
        left_out: no_clients_and![NONE_FINAL, NONE_TRUE],
        states: 435_585_760,
        ..SYSTEM
    },
    System {
        name: "member-local-on-disk",
        about: "a client reads from a follower whose state machine on disk may be ahead of its log",
        bounds: Bounds {
            leaders: &[founder(&[1], 0), FLUSHING_LISTENER],
            // A command of the primary itself would be below every read index.
            clients: &[LOCAL_READER, CLIENT],
            ..SECOND_RESTARTS
        },
        also: &[SEES, UP_TO_INSTANCE, REACHED, "a machine has each command once"],
        left_out: &[NONE_REJECTED, NONE_UNKNOWN, NONE_BIND, NONE_FINAL, NONE_TRUE, NONE_OVER],
        states: 77_680,
        ..SYSTEM
    },
    System {
        name: "member-pieces-on-disk",
        about: "leaders on disk make snapshots between the pieces of a command, and the follower crashes",
        bounds: Bounds {
            leaders: &[
                with_pieces(with(&[Heartbeat, Snapshot], founder(&[2, 3], 0))),
                FLUSHING_LISTENER,
            ],
            acceptors: 3,
            instances: 2,
            snapshot: 1,
            ..SECOND_RESTARTS
        },
        also: &[WHOLE, TRIMS],
        left_out: no_clients_and![NONE_BIND, NONE_FINAL, NONE_TRUE, NONE_OVER],
        states: 1_307_224_812,
        ..SYSTEM
    },
    System {
        name: "member-pieces-handover",
        about: "an elected primary on disk hands over between the pieces of a command, and crashes",
        bounds: Bounds {
            leaders: &[
                with_pieces(follower(&[1], &[Election, Handover, Snapshot])),
                follower(&[1], &[Heartbeat, Resend]),
            ],
            instances: 2,
            page: 1,
            tally: Some(Kept::OnDisk),
            crashes: crash_of(&["L1"]),
            ..ONE
        },
        also: &[WHOLE, CHOSEN],
        states: 3_553_967,
        ..SYSTEM
    },
    System {
        name: "member-pieces-leases",
        about: "leases end after a large command, while a client writes and reads, and a follower on disk crashes",
        bounds: Bounds {
            leaders: &[
                with_pieces(LeaderBounds { ticks: &[0, 30_000], ..founder(&[1], 0) }),
                FLUSHING_LISTENER,
            ],
            instances: 5,
            window: 2,
            lease: 2,
            clients: &[WRITER_AND_READER],
            ..SECOND_RESTARTS
        },
        also: &[WHOLE, SEES, UP_TO_INSTANCE],
        left_out: &[
            LeftOut { property: "done is chosen and applied", why: TOO_LATE },
            LeftOut { property: "one answer per request", why: TOO_LATE },
            NONE_REJECTED,
            NONE_BIND,
            NONE_FINAL,
            NONE_TRUE,
            NONE_OVER,
        ],
        states: 8_075_630,
        ..SYSTEM
    },
];
