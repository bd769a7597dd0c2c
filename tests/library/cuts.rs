//! Tests that a majority that can talk serves, whichever member is cut off, and in whichever direction.

use std::assert_matches;
use std::time::Duration;

use synod_machine::kv::KvCommand;
use synod_paxos::AcceptorId;
use synod_systems::mutants::mutant;

use super::script::{MILLI, SECOND, Script, members, scenario};
use crate::model::simulation::Options;
use crate::model::simulation::clients::reckless::NOTICE_TIME;
use crate::model::simulation::cluster::environment::Time;
use crate::status::Report;

const WITHIN: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Cut {
    Inbound,
    Outbound,
    /// In both directions, from the next member only.
    OnePeer,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    size: usize,
    is_busy: bool,
    member: usize,
    cut: Cut,
}

impl Case {
    /// Only a primary that has lost its quorum is replaced, and soon. Its return deposes nobody.
    fn check(self, options: Options) -> Result<(), String> {
        let Case { size, is_busy, member, cut } = self;
        let mut cluster = Script::of(&scenario(members(size)), options);
        if is_busy {
            cluster.add_load(20 * MILLI);
        }
        cluster.pass(2 * SECOND);
        let must_go = cluster.primary() == member && cut != Cut::OnePeer;
        let began = cluster.now();
        let links = match cut {
            Cut::Inbound => cluster.deafen(member),
            Cut::Outbound => cluster.mute(member),
            Cut::OnePeer => cluster.separate(member, (member + 1) % size),
        };
        cluster.try_pass(5 * SECOND).map_err(|failure| failure.what)?;
        cluster.repair(&links);
        cluster
            .try_pass(WITHIN)
            .and_then(|()| cluster.try_finish())
            .map_err(|failure| failure.what)?;

        let elected: Vec<Time> =
            cluster.elections().iter().map(|(at, _)| *at).filter(|at| *at > began).collect();
        let done: Vec<Time> = cluster.done().map(|(_, done)| done).collect();
        let pause = done.windows(2).map(|two| two[1] - two[0]).max();
        if elected.is_empty() == must_go
            || elected.last() > Some(&(began + WITHIN))
            || pause >= Some(WITHIN)
        {
            return Err(format!("{:?}, pause {pause:?}", cluster.elections()));
        }
        Ok(())
    }
}

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn the_others_serve_whoever_is_cut_off() {
    for (size, is_busy) in [(3, true), (3, false), (5, true), (5, false)] {
        for member in 0..size {
            for cut in [Cut::Inbound, Cut::Outbound, Cut::OnePeer] {
                let case = Case { size, is_busy, member, cut };
                assert_eq!(case.check(Options::default()), Ok(()), "{case:?}");
            }
        }
    }
}

#[test]
fn both_checks_of_the_quorum_are_needed() {
    for name in ["deaf-primary-stays", "deaf-follower-campaigns"] {
        let options = Options::default().with_rules(&mutant(name).unwrap().rules);
        let mut cases =
            (0..3).map(|member| Case { size: 3, is_busy: false, member, cut: Cut::Inbound });
        assert!(cases.any(|case| case.check(options).is_err()), "{name}");
    }
}

/// It asks the primary again and again to confirm its journal, which must not pass for an answer.
#[test]
fn an_acceptor_that_has_not_heard_the_primary_since_its_start_counts_as_silent() {
    let mut cluster = Script::new(members(3));
    cluster.elect(0);
    cluster.add_load(20 * MILLI);
    cluster.links.cut(&[(0, 2)], 100);
    cluster.restart(2);
    cluster.pass(NOTICE_TIME);
    assert_eq!(cluster.primary(), 0);
    assert!(cluster.members[2].roles.iter().all(|role| role.is_admitted()));
    let Some(Report::Noticed(noticed)) = cluster.reports(0).pop() else { panic!("no report") };
    assert_matches!(noticed.silent[..], [(AcceptorId(2), _)]);
}

/// Otherwise, the simulator would count the majority as cut off, and forbid the removal of the deposed primary.
#[test]
fn the_checkers_follow_the_later_of_two_primaries() {
    let mut cluster = Script::new(members(3));
    cluster.elect(0);
    cluster.pause(0);
    cluster.until(|cluster| cluster.leaders().filter(|leader| leader.is_current()).count() == 2);
    assert_matches!(cluster.current_primary(), Some(1 | 2));
}

/// The last proposals of the primary lose. The checkers see the backups meanwhile, and the votes at the end.
#[test]
fn a_deposed_primary_spoils_no_backup_and_keeps_no_vote_that_has_lost() {
    let failure = |options| {
        let mut scenario = scenario(members(3));
        scenario.load.backup_pause = Some(SECOND);
        let mut cluster = Script::of(&scenario, options);
        // The next primary would give the commands of a single client the same instances.
        for _ in 0..5 {
            cluster.add_load(100 * MILLI);
        }
        cluster.pass(2 * SECOND);
        let primary = cluster.primary();
        let links = cluster.isolate(primary);
        // A few proposals that the acceptor has missed would come unasked.
        for key in 0..4 {
            cluster
                .ask(&KvCommand::Put { key: vec![key], value: vec![7; 30_000] }.encode().unwrap());
        }
        cluster.pass(WITHIN);
        cluster.repair(&links);
        cluster.try_finish().err().map(|failure| failure.what)
    };
    assert_eq!(failure(Options::default()), None);
    let found = failure(Options::default().with_rules(&mutant("lost-vote-stays").unwrap().rules));
    assert!(found.as_ref().is_some_and(|what| what.contains("that has lost")), "{found:?}");
}
