//! Systems with the code of hosts in them: whatever a host decides that matters to the protocol.
//!
//! The system of admission needs private fields, so it is a module of `host::admission`.

mod references;

use std::fmt::Debug;

use num_bigint::BigUint;

use crate::model::checker::engine::observe::{Monitor, Observer};
use crate::model::checker::engine::symbolic::{Symbolic, deep_thread};
use crate::model::checker::engine::universe::{CheckableActor, Event, Universe};

/// All reachable states of a system.
pub(crate) struct Exhausted<'u, A: CheckableActor> {
    symbolic: Symbolic<'u, A>,
    states: crate::model::checker::engine::diagram::Node,
}

/// Finds all states of a universe, and lets `judge` look at them.
pub(crate) fn exhaust<A: CheckableActor, T: Send>(
    mut universe: Universe<A>,
    judge: impl FnOnce(&mut Exhausted<'_, A>) -> T + Send,
) -> T
where
    Universe<A>: Send + Sync,
{
    let thread = deep_thread(universe.actors().len());
    let search = || {
        let mut symbolic = Symbolic::new(&mut universe);
        let states = symbolic.reach().unwrap();
        assert!(symbolic.is_closed(states, |_| ()).0);
        judge(&mut Exhausted { symbolic, states })
    };
    std::thread::scope(|scope| thread.spawn_scoped(scope, search).unwrap().join().unwrap())
}

impl<A: CheckableActor<Timer: Debug>> Exhausted<'_, A> {
    pub(crate) fn count(&self) -> BigUint {
        self.symbolic.count(self.states)
    }

    /// Whether the observer finds something in any state.
    pub(crate) fn finds(&self, observer: impl Observer<A>) -> bool {
        self.symbolic.finds(self.states, &mut Monitor::new(observer))
    }

    /// Fails with a shortest run to a finding, if there is one.
    pub(crate) fn never(&mut self, what: &str, observer: impl Observer<A>) {
        let mut watch = Monitor::new(observer);
        if !self.symbolic.finds(self.states, &mut watch) {
            return;
        }
        let run = self.symbolic.shortest(&mut watch, &mut |_| ()).unwrap().unwrap();
        let steps = run.steps.iter().map(|step| {
            let event = match self.symbolic.universe().describe(step.actor, step.stimulus) {
                Event::Recover => "recovers".to_owned(),
                Event::Crash => "crashes".to_owned(),
                Event::Fire(timer) => format!("has {timer:?}"),
                Event::Hear(from, message) => format!("hears from {from:?}: {message:?}"),
            };
            format!("\n  actor {} {event}", step.actor)
        });
        panic!("'{what}' is violated:{}", steps.collect::<String>());
    }
}
