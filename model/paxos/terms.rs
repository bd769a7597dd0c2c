//! Judges commands that are conditional on a [term](synod_paxos::term).

use synod_checker::engine::observe::Judged;
use synod_paxos::payload::Payload;
use synod_paxos::{Decree, Instance, LeaderId, Members, Term};

use super::facts::{Fact, Facts};
use super::findings::learned;

fn condition(decree: &Decree) -> Option<Term> {
    match Payload::decode(decree.view()?.payload) {
        Payload::Conditional(term, _) => Some(term),
        Payload::Command(_) | Payload::Piece(_) => None,
    }
}

fn takeover(decree: &Decree) -> Option<Term> {
    decree.view()?.takes_over()
}

/// Returns the instances of the commands whose term is not the highest one before them. It looks only at the log, and not
/// at what leaders remember.
pub(super) fn out_of_term(chosen: &[Decree]) -> Vec<Instance> {
    let is_out = |(at, decree): &(usize, &Decree)| {
        let highest = chosen.iter().take(*at).filter_map(takeover).max();
        condition(decree).is_some_and(|term| Some(term) != highest)
    };
    chosen.iter().enumerate().filter(is_out).map(|(at, _)| Instance(at as u64)).collect()
}

/// Returns the conditional commands that each leader has applied, in the order of its log.
fn applied(facts: &Facts) -> Vec<(LeaderId, Instance, Term)> {
    let learned = learned(facts);
    let conditional = |fact: &Fact| {
        let Fact::Applied(leader, _, at) = *fact else { return None };
        Some((leader, at, condition(learned.get(&(leader, at))?)?))
    };
    facts.iter().filter_map(conditional).collect()
}

/// Finds a conditional command that is applied after the takeover of a later primary. A command of that primary is only
/// applied after its takeover, so none of the two can be applied in the wrong order either.
pub(super) fn applied_out_of_term(_: &Members, facts: &Facts) -> Judged<String> {
    let learned = learned(facts);
    let each = applied(facts).into_iter().map(|(leader, at, term)| {
        let before = learned.range((leader, Instance(0))..(leader, at));
        match before.filter_map(|(_, decree)| takeover(decree)).max() {
            Some(highest) if highest == term => None,
            Some(highest) => Some(format!(
                "{leader} has applied a command of the term {term} at {at}, in the term {highest}"
            )),
            None => Some(format!("{leader} has applied a command at {at}, before its term {term}")),
        }
    });
    each.collect()
}

/// Finds a log in which the commands of two terms are applied.
pub(super) fn two_terms_work(_: &Members, facts: &Facts) -> Judged<String> {
    let applied = applied(facts);
    let each = applied.array_windows().map(|[(one, _, first), (other, _, second)]| {
        (one == other && first != second)
            .then(|| format!("{one} has applied commands of the terms {first} and {second}"))
    });
    each.collect()
}
