//! Searches a user's model on decision diagrams.
//!
//! The search cannot apply the model's `within_boundary`, which reads whole states. It may therefore find more states
//! than the model has, but never fewer. What holds in all of them holds in the model, and each run that is found is
//! played on the model before it counts.

use std::panic::resume_unwind;
use std::thread;

use num_bigint::BigUint;
use stateright::Expectation;
use stateright::actor::{Id, LossyNetwork, Network};
use synod_base::text::grouped;

use super::report::{End, Error, Finding, LATE, Report};
use super::run::{confirm, leaves_boundary, name, not_repeated};
use super::tables::Action;
use super::{ActorCheck, Checkable};
use crate::engine::observe::{Monitor, Observer};
use crate::engine::run::Run;
use crate::engine::symbolic::{Symbolic, deep_thread};
use crate::engine::universe::{Event, Faults, MOST_ACTORS, Universe, UniverseError};
use crate::engine::weight::MOST_ALIKE;

const CLOSURE: &str = "diagrams cannot judge a closure over the whole state: state it by facts, or leave out on_diagrams";
const EVENTUALLY: &str = "diagrams do not judge what happens eventually: leave out on_diagrams";
const OUTSIDE: &str = "the shortest run to such a state leaves the boundary. Diagrams do not see \
                       within_boundary: bound each actor with ActorCheck::within";
const TOO_FAR: &str =
    "the diagram has such a state, but the search for a run to it reached the memory limit";

const MANY_FACTS: &str = "its distinct sets of facts reached the memory limit: state fewer facts, such as values without \
                          the actors that have them";

pub(super) fn search<A: Checkable<State: Eq, Storage: Eq> + Clone, C: Sync>(
    check: &ActorCheck<A, C>,
) -> Result<Report, Error> {
    let thread = deep_thread(check.model.actors.len().min(MOST_ACTORS));
    thread::scope(|scope| match thread.spawn_scoped(scope, || search_here(check)) {
        Ok(thread) => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
        Err(_) => search_here(check),
    })
}

fn search_here<A: Checkable<State: Eq, Storage: Eq> + Clone, C: Sync>(
    check: &ActorCheck<A, C>,
) -> Result<Report, Error> {
    let mut universe = universe(check)?;
    let progress = |states: &BigUint| (check.progress)(states.try_into().unwrap_or(u128::MAX));
    let mut symbolic = Symbolic::new(&mut universe);
    symbolic.report_to(&progress);
    let reach = match symbolic.reach() {
        Ok(reach) => reach,
        Err(UniverseError::Full { actor, cores, messages }) => {
            let [cores, messages] = [cores, messages].map(grouped);
            let actor = name(&check.model, actor.into());
            let sizes = format!("states of {actor}: {cores}; distinct messages: {messages}");
            return Ok(unfinished(check, symbolic.bytes(), End::Memory(sizes)));
        }
        Err(UniverseError::Late) => return Ok(unfinished(check, symbolic.bytes(), End::Time)),
        Err(error) => return Err(error.into()),
    };
    let states = symbolic.count(reach).try_into().unwrap_or(u128::MAX);
    let mut watches: Vec<_> =
        check.properties.iter().map(|it| it.observer(Some(&())).map(Monitor::new)).collect();
    if check.model.lossy_network == LossyNetwork::Yes {
        refuse_facts_of_messages(symbolic.universe(), watches.iter().flatten())?;
    }
    let (is_closed, found) = symbolic.is_closed(reach, |symbolic| {
        let share = check.most_bytes.saturating_sub(symbolic.bytes()) / watches.len();
        let finds = |watch: &mut Option<_>| symbolic.finds_within(reach, watch.as_mut()?, share);
        watches.iter_mut().map(finds).collect::<Vec<_>>()
    });
    if !is_closed {
        return Err(Error::Engine("a step leads out of the states that were found".to_owned()));
    }
    let (mut findings, mut runs) = (Vec::new(), Vec::new());
    for (place, watch) in watches.iter_mut().enumerate() {
        findings.push(match watch {
            _ if check.properties[place].expectation == Expectation::Eventually => {
                Finding::Unknown(EVENTUALLY)
            }
            None => Finding::Unknown(CLOSURE),
            Some(_) if found[place].is_none() => Finding::Unknown(MANY_FACTS),
            Some(watch) if found[place] == Some(false) => {
                Finding::None { has_judged: watch.looked() > 0 }
            }
            Some(watch) => match symbolic.shortest(watch, &mut |_| ()) {
                Err(UniverseError::Full { .. }) => Finding::Unknown(TOO_FAR),
                Err(UniverseError::Late) => Finding::Unknown(LATE),
                run => {
                    let run = actions(symbolic.universe(), &run?.ok_or(UniverseError::LostRun)?);
                    let finding = match confirm(check, place, &run)? {
                        Some(run) => Finding::Run(run),
                        None if leaves_boundary(check, &run) => Finding::Unknown(OUTSIDE),
                        None => return Err(not_repeated(check, &run)),
                    };
                    runs.push(run);
                    finding
                }
            },
        });
    }
    judge_closures(check, &runs, &mut findings);
    Ok(Report::new(check, states, symbolic.bytes(), End::Exhausted, findings))
}

fn unfinished<A: Checkable, C>(check: &ActorCheck<A, C>, bytes: usize, end: End) -> Report {
    let findings = check.properties.iter().map(|_| Finding::None { has_judged: true });
    Report::new(check, 0, bytes, end, findings.collect())
}

/// Judges the closures along the runs that the facts have found.
fn judge_closures<A: Checkable, C>(
    check: &ActorCheck<A, C>,
    runs: &[Vec<Action<A>>],
    findings: &mut [Finding],
) {
    for (place, finding) in findings.iter_mut().enumerate() {
        if matches!(finding, Finding::Unknown(CLOSURE)) {
            let shown = runs.iter().filter_map(|actions| confirm(check, place, actions).ok()?);
            let shortest = shown.min_by_key(|run| run.steps().len());
            *finding = shortest.map_or(Finding::Unknown(CLOSURE), Finding::Run);
        }
    }
}

fn universe<A: Checkable<State: Eq, Storage: Eq> + Clone, C>(
    check: &ActorCheck<A, C>,
) -> Result<Universe<A>, Error> {
    let model = &check.model;
    let refusal = match &model.init_network {
        Network::UnorderedNonDuplicating(_) => Some("a network that delivers each message once"),
        Network::Ordered(_) => Some("an ordered network"),
        Network::UnorderedDuplicating(all, _) if !all.is_empty() => {
            Some("messages that no actor has sent")
        }
        _ if check.most_steps < usize::MAX => Some("max_steps"),
        _ if model.actors.is_empty() => Some("a model without actors"),
        Network::UnorderedDuplicating(..) => None,
    };
    if let Some(what) = refusal {
        return Err(Error::NotOnDiagrams(what.to_owned()));
    }
    let total = model.max_crashes.min(model.actors.len()).min(u8::MAX.into()) as u8;
    let faults =
        Faults { crashes: vec![1; model.actors.len()], total, at_once: true, ..Faults::default() };
    let mut universe = Universe::new(model.actors.clone(), faults)?;
    universe.bound(check.within.clone(), check.most_bytes, check.deadline());
    Ok(universe)
}

/// On diagrams a message stays in the network. That includes its loss for the actors, but not for a property that
/// looks at the network.
fn refuse_facts_of_messages<'w, A: Checkable<State: Eq, Storage: Eq> + 'w, O: Observer<A> + 'w>(
    universe: &Universe<A>,
    mut watches: impl Iterator<Item = &'w Monitor<A, O>>,
) -> Result<(), Error> {
    let all = || {
        (0..universe.actors().len())
            .flat_map(|to| universe.inbox(to))
            .map(|it| universe.message(*it))
    };
    if watches.any(|watch| {
        all().any(|(from, to, text)| !watch.observer().message(from, to, text).is_empty())
    }) {
        let what = "facts of messages that leave a lossy network (without lossy_network, a lost message is one that \
                    stays there and is never delivered)";
        return Err(Error::NotOnDiagrams(what.to_owned()));
    }
    Ok(())
}

fn actions<A: Checkable<State: Eq, Storage: Eq>>(
    universe: &Universe<A>,
    run: &Run,
) -> Vec<Action<A>> {
    let each = run
        .steps
        .iter()
        .map(|step| (Id::from(step.actor), universe.describe(step.actor, step.stimulus)));
    each.map(|(actor, event)| match event {
        Event::Recover => Action::<A>::Recover(actor),
        Event::Crash => Action::<A>::Crash(actor),
        Event::Fire(timer) => Action::<A>::Timeout(actor, timer),
        Event::Hear(src, msg) => Action::<A>::Deliver { src, dst: actor, msg },
    })
    .collect()
}

impl From<UniverseError> for Error {
    fn from(error: UniverseError) -> Self {
        match error {
            UniverseError::NotDeterministic { actor, input } => {
                Error::NotDeterministic { steps: vec![format!("{actor}: {input}")] }
            }
            UniverseError::Panicked { actor, input } => Error::Panicked {
                message: "its message is on standard error".to_owned(),
                steps: vec![format!("{actor}: {input}")],
            },
            UniverseError::Random(actor) => {
                Error::NotOnDiagrams(format!("the random choices of {actor}"))
            }
            UniverseError::TooMany { most: MOST_ALIKE, .. } => Error::WeakHash,
            UniverseError::TooMany { actor, what, most } => {
                Error::NotOnDiagrams(format!("more than {most} {what} of {actor}"))
            }
            error => Error::Engine(error.to_string()),
        }
    }
}
