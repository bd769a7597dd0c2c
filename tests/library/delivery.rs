//! Tests that hosts keep what the proof of progress assumes of the network: what is sent again and again is heard.
//!
//! A real leader gives up before the checker of delivery objects, so most of these leaders have unlimited patience.

use std::collections::BTreeSet;

use super::script::{MILLI, SECOND, Script, members, scenario};
use crate::model::simulation::Options;
use crate::model::simulation::cluster::links::Noise;
use crate::model::simulation::cluster::settings::Settings;
use crate::model::simulation::mutants::ShellFault;
use crate::model::simulation::repeatable::Repeatable::{self, *};

const KINDS: [Repeatable; 7] = [Prepare, Promise, Proposal, Vote, Heartbeat, Question, Answer];

fn patient(has_quic: bool) -> Settings {
    Settings { is_patient: true, has_quic, ..members(3) }
}

/// The primary is cut off again and again, and the others elect a new one on lossy links.
#[test]
fn each_kind_of_message_is_heard_after_it_was_lost() {
    for has_quic in [false, true] {
        let mut cluster = Script::new(patient(has_quic));
        cluster.primary();
        cluster.add_load(20 * MILLI);
        for _ in 0..6 {
            for cut in [Script::isolate, Script::mute] {
                let primary = cluster.primary();
                let links = cut(&mut cluster, primary);
                cluster.links.noise = Noise { lost: 300, ..Noise::default() };
                cluster.pass(2 * SECOND);
                cluster.repair(&links);
                cluster.pass(SECOND);
                cluster.links.noise = Noise::default();
                cluster.put();
            }
        }
        cluster.finish();
        let heard_late = &cluster.world.checkers.delivery.heard_late;
        assert_eq!(*heard_late, BTreeSet::from(KINDS), "QUIC: {has_quic}");
    }
}

#[test]
fn a_host_that_withholds_one_kind_of_message_is_found() {
    for kind in KINDS {
        let options = Options::default().with_fault(ShellFault::Withheld(kind));
        let mut settings = patient(false);
        // A follower need not ask for what its own acceptor has.
        if kind == Answer || kind == Question {
            for machine in &mut settings.machines[1..] {
                machine.has_acceptor = false;
            }
        }
        let mut cluster = Script::of(&scenario(settings), options);
        let mut run = || {
            cluster.try_pass(SECOND)?;
            cluster.add_load(20 * MILLI);
            cluster.try_pass(SECOND)?;
            // A member that has missed decrees asks for them.
            let behind = if cluster.current_primary() == Some(1) { 2 } else { 1 };
            let links = cluster.isolate(behind);
            cluster.try_pass(100 * MILLI)?;
            cluster.repair(&links);
            cluster.try_pass(10 * SECOND)
        };
        let failure = run().expect_err(&format!("{kind:?} is not missed")).what;
        assert!(failure.contains(&format!("never hears a {kind:?} ")), "{kind:?}: {failure}");
    }
}
