//! The systems that the model checker exhausts have the settings of a running member.

use std::sync::Arc;

use synod_paxos::{Acceptor, Leader, Node, Paxos, Reductions, Role, Rulebook, Saving, Setup};
use synod_systems::system::System;
use synod_systems::systems::{LARGE, LARGEST, systems};

use super::script::{Script, members};

/// The settings of the leader and of the acceptor of a member, as they run in their hosts.
fn setups_of_a_running_member() -> Vec<Arc<Setup>> {
    let mut cluster = Script::new(members(3));
    let primary = cluster.primary();
    let roles = cluster.members[primary].roles.iter();
    roles.filter_map(|role| setup_of(&role.running.as_ref()?.host.core.actor.node)).collect()
}

fn setup_of<R: Rulebook>(node: &Node<R>) -> Option<Arc<Setup>> {
    match node.role() {
        Role::Leader(Leader { setup, .. }) | Role::Acceptor(Acceptor { setup, .. }) => {
            Some(Arc::clone(setup))
        }
        Role::Client(_) => None,
    }
}

/// The pattern names every field, so a new setting cannot pass this test unseen.
#[test]
fn systems_differ_from_a_member_only_in_bounds_and_in_the_reductions_that_they_name() {
    let members = setups_of_a_running_member();
    let [member, acceptor] = &members[..] else { panic!("{members:?}") };
    assert_eq!(format!("{member:?}"), format!("{acceptor:?}"));
    assert_eq!(member.reductions, Reductions::NONE);
    let setups = |system: &'static System| {
        let (nodes, _) = system.bounds.nodes(&Paxos, Saving::Changes).unwrap();
        nodes.into_iter().filter_map(move |node| Some((system, setup_of(&node)?)))
    };
    for (system, setup) in systems().chain(&LARGE).chain(&LARGEST).flat_map(setups) {
        // Who the members are, and how much of each thing there may be, are the bounds of a system.
        let Setup {
            members: _,
            may_be_member: _,
            limits: _,
            reads: _,
            polls: _,
            successors: _,
            sends_ahead: _,
            disk: _,
            ref capacities,
            store,
            trims,
            block: _,
            reductions,
        } = *setup;
        assert_eq!(*capacities, member.capacities, "{}", system.name);
        assert_eq!(trims, member.trims, "{}", system.name);
        assert!(store >= member.store, "the store of a system is never full");
        assert_eq!(reductions, system.bounds.reductions);
        assert_eq!(reductions == member.reductions, system.name.starts_with("member"));
    }
}
