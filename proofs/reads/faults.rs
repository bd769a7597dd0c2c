//! Bugs with which a read misses a write. Each has the name of a mutant of the code.

use super::{BEGAN, CLEARED, CONFIRMED, R, S, reads};
use crate::logic::exists;
use crate::spec::faults::{ALWAYS, Fault, weaken};
use crate::spec::vocabulary::{B, J, MEMBER2, N};

pub static FAULTS: [Fault; 6] = [
    Fault {
        name: "one-confirms",
        words: "a primary answers a read once a single acceptor has confirmed its ballot",
        of: reads,
        put: |s| {
            let one = exists([N], MEMBER2.of([N, S]) & CONFIRMED.of([N, R, B]));
            weaken(s, "clear", "a quorum has confirmed", one);
        },
    },
    Fault {
        name: "confirms-any-ballot",
        words: "an acceptor confirms a ballot although it has promised a higher one",
        of: reads,
        put: |s| weaken(s, "confirm", "it has no higher ballot", ALWAYS),
    },
    Fault {
        name: "old-poll-counts",
        words: "a confirmation counts for a read that has begun after it",
        of: reads,
        put: |s| weaken(s, "confirm", "the read has begun", ALWAYS),
    },
    Fault {
        name: "read-overtakes-proposal",
        words: "the read index leaves out the primary's open proposals",
        of: reads,
        put: |s| weaken(s, "poll", "the index is after its proposals", ALWAYS),
    },
    Fault {
        name: "follower-reads-early",
        words: "a follower answers before its log has reached the index",
        of: reads,
        put: |s| weaken(s, "answer", "it has reached the index", CLEARED.of([R, J])),
    },
    Fault {
        name: "relay-answers-at-once",
        words: "a relay names the end of its own log, without the primary's index",
        of: reads,
        put: |s| weaken(s, "pass on", "it has reached the index", BEGAN.of([R])),
    },
];
