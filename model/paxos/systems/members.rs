//! Systems with a member's settings. With those of `applications` and `combinations`, they let every pair of
//! [features](crate::features) meet.
//!
//! The states multiply with each acceptor that is asked, so most of these systems ask one or two.

use synod_paxos::Timer::{self, Election, Handover, Heartbeat, Idle, Resend, Snapshot};

use super::{
    ALONE, BASE, CLIENT, NONE_BIND, NONE_FINAL, NONE_OVER, NONE_REJECTED, NONE_TRUE, NONE_UNKNOWN,
    RETRYING, SYSTEM, campaigner, follower, founder,
};
use crate::system::{Bounds, ClientBounds, Close, Crashes, Epochs, LeaderBounds, LeftOut, System};

pub(super) const CHOSEN: &str = "a command is chosen";
pub(super) const ANSWERED: &str = "a request is answered";
pub(super) const DECIDES: &str = "the next epoch decides";
pub(super) const TRIMS: &str = "an acceptor trims";
pub(super) const OWN_READS: &str = "a client reads what it was told";

const ALL_ANSWERED: &[LeftOut] = &[NONE_REJECTED, NONE_UNKNOWN];

pub(super) const ONE_ANSWERS_ALL: &[LeftOut] =
    &[NONE_REJECTED, NONE_UNKNOWN, ALONE, NONE_BIND, NONE_FINAL, NONE_TRUE, NONE_OVER];

const fn of_commands(property: &'static str) -> LeftOut {
    LeftOut { property, why: "the lease of each command ends before it is chosen" }
}

pub(super) const ONE: Bounds = Bounds { acceptors: 1, ..BASE };

/// Leaders have a clock, and leases last for one instance.
const TICKING: Bounds = Bounds { instances: 3, lease: 1, ..ONE };

/// Reads once, at any time.
pub(super) const READER: ClientBounds =
    ClientBounds { commands: 0, reads: 1, timers: &[Idle], ..CLIENT };

pub(super) const WRITER_AND_READER: ClientBounds = ClientBounds { commands: 1, ..READER };

/// Learns what the primary tells it, and asks no acceptor.
pub(super) const LISTENER: LeaderBounds = follower(&[], &[]);

/// The first leader closes epoch 0 before it proposes anything else.
pub(super) const CLOSE: Close = Close {
    by: &[1],
    after: 0,
    number: 1,
    leaders: &[1, 2],
    acceptors: &[1],
    lost: &[],
    learners: &[],
};

pub(super) const fn founded(
    leaders: usize,
    acceptors: usize,
    closes: &'static [Close],
) -> Option<Epochs> {
    Some(Epochs { leaders, acceptors, closes })
}

pub(super) const fn crash_of(who: &'static [&'static str]) -> Crashes {
    Crashes { who, total: 1 }
}

pub(super) const fn with(timers: &'static [Timer], leader: LeaderBounds) -> LeaderBounds {
    LeaderBounds { timers, ..leader }
}

pub(super) const fn ticking(leader: LeaderBounds) -> LeaderBounds {
    LeaderBounds { ticks: &[0], ..leader }
}

pub(super) static MEMBERS: [System; 15] = [
    System {
        name: "member",
        about: "a client writes and reads, while a second leader is elected and an acceptor crashes",
        bounds: Bounds {
            leaders: &[founder(&[1, 2], 0), follower(&[2, 3], &[Election])],
            clients: &[WRITER_AND_READER],
            crashes: crash_of(&["A2"]),
            ..BASE
        },
        also: &[ANSWERED, OWN_READS, "a primary steps down", "a recovered acceptor votes"],
        left_out: ALL_ANSWERED,
        states: 304_650_424,
        ..SYSTEM
    },
    System {
        name: "member-first-tick",
        about: "a client retries a command whose lease has ended before the first tick",
        bounds: Bounds {
            leaders: &[founder(&[1], 0), ticking(founder(&[1], 1))],
            instances: 4,
            clients: &[RETRYING],
            ..TICKING
        },
        also: &[ANSWERED, "a session has expired"],
        left_out: &[NONE_REJECTED],
        states: 402_688,
        ..SYSTEM
    },
    System {
        name: "member-window",
        about: "one client reads, while another sends three commands into a window of one",
        bounds: Bounds {
            leaders: &[founder(&[1], 0)],
            instances: 3,
            window: 1,
            clients: &[READER, ClientBounds { commands: 3, at_once: 3, ..CLIENT }],
            ..ONE
        },
        also: &[ANSWERED],
        left_out: ONE_ANSWERS_ALL,
        states: 350_364,
        ..SYSTEM
    },
    System {
        name: "member-handover",
        about: "a primary with a clock resends and hands over, promises come in pages, and a client reads",
        bounds: Bounds {
            leaders: &[ticking(with(&[Resend, Handover], founder(&[1], 2))), follower(&[1], &[])],
            window: 2,
            page: 1,
            clients: &[READER],
            ..TICKING
        },
        also: &[CHOSEN],
        left_out: no_clients_and![NONE_FINAL, NONE_TRUE,],
        states: 13_794_088,
        ..SYSTEM
    },
    System {
        name: "member-elected",
        about: "an elected primary hands over while its window is full",
        bounds: Bounds {
            leaders: &[
                ticking(LeaderBounds { commands: 1, ..follower(&[1], &[Election, Handover]) }),
                LeaderBounds { commands: 2, ..follower(&[1], &[Heartbeat, Resend]) },
            ],
            instances: 3,
            window: 1,
            page: 1,
            ..ONE
        },
        also: &[CHOSEN],
        states: 19_001_810,
        ..SYSTEM
    },
    System {
        name: "member-snapshots",
        about: "a primary makes snapshots, resends and hands over, and an acceptor crashes",
        bounds: Bounds {
            leaders: &[
                ticking(with(&[Heartbeat, Handover, Resend, Snapshot], founder(&[2, 3], 2))),
                with(&[Snapshot], LISTENER),
            ],
            instances: 3,
            window: 1,
            snapshot: 1,
            page: 1,
            crashes: crash_of(&["A3"]),
            ..BASE
        },
        also: &[TRIMS],
        left_out: no_clients_and![NONE_BIND, NONE_FINAL, NONE_TRUE, NONE_OVER,],
        states: 209_500_805_729_316,
        ..SYSTEM
    },
    System {
        name: "member-ahead",
        about: "a primary sends answers ahead to a leader that catches up, and trims its log meanwhile",
        bounds: Bounds {
            leaders: &[with(&[Heartbeat, Snapshot], founder(&[1], 3)), with(&[Snapshot], LISTENER)],
            instances: 3,
            snapshot: 1,
            answer: Some(1),
            ..ONE
        },
        also: &[TRIMS],
        left_out: no_clients_and![NONE_BIND, NONE_FINAL, NONE_TRUE, NONE_OVER,],
        states: 85_976,
        ..SYSTEM
    },
    System {
        name: "member-change-ahead",
        about: "a primary sends answers ahead to a leader that has missed the end of its epoch",
        bounds: Bounds {
            leaders: &[with(&[Heartbeat], founder(&[1], 2)), LISTENER],
            instances: 3,
            rounds: 2,
            answer: Some(1),
            epochs: founded(2, 1, &[Close { after: 1, ..CLOSE }]),
            ..ONE
        },
        also: &[DECIDES],
        states: 26_448,
        ..SYSTEM
    },
    System {
        name: "member-leases",
        about: "a client retries while its lease ends, two clocks differ, and leaders make snapshots",
        bounds: Bounds {
            leaders: &[
                ticking(with(&[Heartbeat, Snapshot], founder(&[1], 1))),
                LeaderBounds { ticks: &[30_000], ..follower(&[1], &[Election, Snapshot]) },
            ],
            snapshot: 1,
            clients: &[RETRYING],
            ..TICKING
        },
        also: &[ANSWERED, TRIMS, "a session has expired"],
        left_out: &[],
        states: 6_154_030_708,
        ..SYSTEM
    },
    System {
        name: "member-change",
        about: "an elected primary closes the epoch and releases it, while a client writes and reads",
        bounds: Bounds {
            leaders: &[
                follower(&[1], &[Election, Heartbeat, Snapshot]),
                with(&[Snapshot], LISTENER),
            ],
            instances: 2,
            rounds: 2,
            snapshot: 1,
            clients: &[WRITER_AND_READER],
            epochs: founded(2, 1, &[CLOSE]),
            ..ONE
        },
        also: &[DECIDES, ANSWERED, OWN_READS],
        left_out: ALL_ANSWERED,
        states: 25_510_828,
        ..SYSTEM
    },
    System {
        name: "member-change-handover",
        about: "an elected primary closes the epoch and hands over, while a client writes",
        bounds: Bounds {
            leaders: &[follower(&[1], &[Election, Handover]), follower(&[1], &[Heartbeat, Resend])],
            instances: 2,
            rounds: 2,
            page: 1,
            clients: &[CLIENT],
            epochs: founded(2, 1, &[CLOSE]),
            ..ONE
        },
        also: &[DECIDES, ANSWERED],
        left_out: ALL_ANSWERED,
        states: 14_458_816_084,
        ..SYSTEM
    },
    System {
        name: "member-change-rivals",
        about: "each command fills a block, a rival gets a void decree chosen, and leaders make snapshots",
        bounds: Bounds {
            leaders: &[
                with(&[Heartbeat, Snapshot], campaigner(&[1], 1)),
                with(&[Snapshot], campaigner(&[1], 1)),
            ],
            instances: 3,
            rounds: 3,
            snapshot: 1,
            epochs: founded(2, 1, &[Close { after: 1, ..CLOSE }]),
            ..ONE
        },
        also: &[DECIDES, "a void decree is chosen"],
        states: 170_709_032,
        ..SYSTEM
    },
    System {
        name: "member-change-crash",
        about: "a primary crashes between two epochs of three acceptors, and its window fills",
        bounds: Bounds {
            leaders: &[ticking(founder(&[2, 3], 2)), LISTENER],
            acceptors: 3,
            instances: 4,
            window: 2,
            rounds: 3,
            page: 1,
            crashes: crash_of(&["L1"]),
            epochs: founded(2, 3, &[Close { acceptors: &[1, 2, 3], ..CLOSE }]),
            ..TICKING
        },
        also: &[DECIDES],
        left_out: no_clients_and![
            of_commands("nothing is applied twice"),
            of_commands("every chosen command is applied"),
        ],
        states: 436_393_942,
        ..SYSTEM
    },
    System {
        name: "member-change-expired",
        about: "a client's lease ends before its command is chosen, and the primary crashes around a Close",
        bounds: Bounds {
            leaders: &[ticking(with(&[Resend], founder(&[1], 2))), LISTENER],
            instances: 4,
            window: 2,
            rounds: 2,
            clients: &[WRITER_AND_READER],
            crashes: crash_of(&["L1"]),
            epochs: founded(2, 1, &[Close { after: 3, ..CLOSE }]),
            ..TICKING
        },
        also: &[CHOSEN],
        left_out: &[
            LeftOut { property: "done is chosen and applied", why: TOO_LATE },
            LeftOut { property: "one answer per request", why: TOO_LATE },
        ],
        states: 1_609_139_091,
        ..SYSTEM
    },
    System {
        name: "member-change-late",
        about: "a client comes late, needs a lease, and retries in the next epoch",
        bounds: Bounds {
            leaders: &[LeaderBounds { ticks: &[1], ..founder(&[2, 3], 0) }],
            acceptors: 3,
            instances: 4,
            rounds: 2,
            clients: &[ClientBounds { commands: 2, is_original: false, ..RETRYING }],
            epochs: founded(1, 3, &[Close { leaders: &[1], acceptors: &[1, 2, 3], ..CLOSE }]),
            ..TICKING
        },
        also: &[DECIDES, "a client that came late is served"],
        left_out: &[NONE_REJECTED, ALONE],
        states: 102_772_880,
        ..SYSTEM
    },
];

pub(super) const TOO_LATE: &str = "the client's lease ends before its command is chosen";
