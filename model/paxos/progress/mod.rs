//! Ties the [proof of progress](synod_proofs::progress) to the real actors, and looks for dead ends.
//!
//! A system ends at its bounds, and its network never loses anything for good. So it cannot show by itself that a leader
//! repeats a proposal, or that a cluster recovers in the round after its last. These checks therefore take each state that
//! a system reaches, and go on from there with the same actors and without the bounds.
//!
//! | file | what it holds |
//! | --- | --- |
//! | this file | the properties |
//! | [`unbounded`] | the actors of a system without its bounds, in the states that the system reaches |
//! | `probes` | short experiments on one actor, one for each hypothesis about the code |
//! | `calm` | lets all actors run on without faults, until they have served a new client |

mod calm;
mod probes;
pub mod unbounded;

use synod_checker::engine::observe::Judged;
use synod_paxos::{Members, Reductions, Timer};

use self::probes::{acceptor, candidate, catch_up, primary, queue};
use self::unbounded::{Local, Subject};
use super::facts::{Fact, Facts, Topic};
use super::properties::{Find, Kind, Property};
use super::system::{Bounds, System};

macro_rules! probes {
    ($($name:literal: $probe:path,)*) => {
        [$(Property::that(
            $name,
            Kind::Always,
            &[Topic::Probed],
            Find::InEachActor(|_, facts| run_probe(facts, $probe)),
        )),*]
    };
}

/// Each has the name of a hypothesis of the proof. The last three have the names of parts of its invariant, and check the
/// guards of the actions.
pub static PROBES: [Property; 18] = probes![
    "a candidate asks again": candidate::asks_again,
    "an acceptor promises": acceptor::promises,
    "a candidate takes a page": candidate::takes_page,
    "promises elect": candidate::is_elected,
    "what is known is applied": catch_up::applies_backlog,
    "a gap is proposed": primary::proposes_gaps,
    "a command is proposed": primary::proposes_command,
    "a primary proposes again": primary::proposes_again,
    "an acceptor votes": acceptor::votes,
    "a primary counts a vote": primary::counts_votes,
    "votes decide": primary::decides,
    "heartbeats go on": catch_up::sends_heartbeats,
    "a follower asks": catch_up::asks,
    "a primary answers": catch_up::answers,
    "a follower learns": catch_up::learns,
    "proposals leave no hole": queue::leaves_no_hole,
    "nobody overtakes": queue::keeps_order,
    "no command is lost": queue::loses_nothing,
];

/// From each reachable state, the cluster can still choose a new command, and answer its client.
pub static NO_DEAD_END: Property =
    Property::that("no dead end", Kind::Always, &[Topic::Calm], Find::InStates(dead_end));

/// Returns all properties of progress.
pub fn properties() -> impl Iterator<Item = &'static Property> {
    PROBES.iter().chain([&NO_DEAD_END])
}

/// Returns the properties of progress that must hold in a system. Reductions leave out parts of the protocol without which
/// an election need not end, so only a system with a member's settings must have no dead end.
pub fn properties_of(system: &System) -> impl Iterator<Item = &'static Property> + use<> {
    let is_member = system.bounds.reductions == Reductions::NONE;
    PROBES.iter().chain(is_member.then_some(&NO_DEAD_END))
}

/// Returns why a probe may have nothing to judge within these bounds. Any other probe that judges nothing fails the check.
pub(super) fn why_left_out(property: &Property, bounds: &Bounds) -> Option<&'static str> {
    let has_backlogs = bounds.leaders.iter().any(|leader| leader.timers.contains(&Timer::Apply));
    let has_peers = match bounds.epochs {
        Some(epochs) => epochs.leaders > 1 || epochs.closes.iter().any(|it| it.leaders.len() > 1),
        None => bounds.leaders.len() > 1,
    };
    match property.name {
        "what is known is applied" if !has_backlogs => Some("leaders apply each decree at once"),
        "heartbeats go on" | "a follower asks" | "a primary answers" if !has_peers => {
            Some("no epoch has two leaders")
        }
        "nobody overtakes" if bounds.waiting < 2 => Some("only one command may wait"),
        // The bounds do not tell these two. A test asserts that some system has such states.
        "a gap is proposed" => Some("no primary finds a gap"),
        "a follower learns" => Some("no leader follows another"),
        _ => None,
    }
}

fn run_probe(facts: &Facts, probe: fn(Subject) -> Judged<String>) -> Judged<String> {
    let mut judged = Judged::Nothing;
    for local in locals(facts) {
        match probe(local.subject()) {
            Judged::Found(words) => {
                return Judged::Found(format!("in a probe from this state, {words}"));
            }
            Judged::Clear => judged = Judged::Clear,
            Judged::Nothing => {}
        }
    }
    judged
}

fn dead_end(_: &Members, facts: &Facts) -> Judged<String> {
    calm::judge(&locals(facts).collect::<Vec<_>>())
}

/// Each state of a symmetric system has an image in which this is true.
pub(super) fn has_sorted_acceptors(facts: &Facts) -> bool {
    locals(facts).filter_map(|local| local.rank).is_sorted()
}

fn locals(facts: &Facts) -> impl Iterator<Item = &Local> {
    facts.iter().filter_map(|fact| match fact {
        Fact::Local(local) => Some(local),
        _ => None,
    })
}
