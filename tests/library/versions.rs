//! Tests of state machines that get a new version while their cluster is running.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::RecvTimeoutError;
use synod_paxos::{Answer, AnyStateMachine, Done, Outcome, RestoreError, StateMachine};

use crate::client::Client;
use crate::client::status_client::StatusClient;
use crate::config::ClusterConfig;
use crate::fixtures::common::{Cluster, Temporary, three_members};
use crate::fixtures::machines::Sum;
use crate::member::Member;
use crate::net::pump::End;
use crate::status::{RoleStatus, Status};

const WITHIN: Duration = Duration::from_secs(60);

/// The instance of a command, with the version and the sum in its answer.
type Told = (u64, u32, u64);

fn told(client: &mut Client) -> Told {
    let (instance, reply) = match client.propose(b"command", WITHIN).unwrap() {
        Outcome::Done(Done { instance, answer: Answer::Reply(reply), .. }) => (instance, reply),
        other => panic!("{other:?}"),
    };
    let (version, sum) = reply.split_at(4);
    let version = u32::from_le_bytes(version.try_into().unwrap());
    (instance.0, version, u64::from_le_bytes(sum.try_into().unwrap()))
}

/// Sends one command after another until the flag is set, and then ten more.
fn load(config: &ClusterConfig, is_over: &AtomicBool) -> Vec<Told> {
    let (mut client, start, mut all) = (Client::new(config).unwrap(), Instant::now(), Vec::new());
    while !is_over.load(Ordering::Relaxed) && start.elapsed() < 3 * WITHIN {
        all.push(told(&mut client));
    }
    all.extend((0..10).map(|_| told(&mut client)));
    all
}

/// Replaces version 1 by version 2 in a running cluster that makes a snapshot after this number of bytes. Returns the
/// cluster, and the first instance at which version 2 has applied a command.
fn roll_out(name: &str, snapshot: u64) -> (Cluster, u64) {
    let mut config = three_members(name);
    config.limits.snapshot = snapshot;
    let mut cluster = Cluster::start_with(config.clone(), Sum::<1>::default());
    let status_client = StatusClient::new(&config).unwrap();
    status_client.wait_for_version(1, WITHIN).unwrap();
    let is_over = AtomicBool::new(false);
    let all = thread::scope(|scope| {
        let load = scope.spawn(|| load(&config, &is_over));
        // The primary keeps the old program until the end, and the others restart twice.
        let primary = status_client.primary(WITHIN).unwrap();
        let last = primary.map_or(2, |(_, leader)| usize::from(leader.0));
        cluster.machine = AnyStateMachine::new(Sum::<2>::default());
        for place in (0..3).chain(0..3).filter(|place| *place != last) {
            cluster.restart(place);
        }
        let (start, words) = (Instant::now(), format!("n{} has version 1", last + 1));
        loop {
            let early = status_client.wait_for_version(2, Duration::ZERO).unwrap_err().to_string();
            if early.ends_with(&format!("yet: {words}")) {
                break;
            }
            assert!(start.elapsed() < WITHIN, "{early}");
        }
        cluster.restart(last);
        status_client.wait_for_version(2, WITHIN).unwrap();
        is_over.store(true, Ordering::Relaxed);
        load.join().unwrap()
    });
    let mut before = 0;
    for (instance, version, sum) in &all {
        assert_eq!(*sum, before + u64::from(*version), "instance {instance}");
        before = *sum;
    }
    let versions: Vec<u32> = all.iter().map(|(_, version, _)| *version).collect();
    assert!(versions.is_sorted() && versions[0] == 1, "{versions:?}");
    assert!(versions[versions.len() - 10..].iter().all(|version| *version == 2), "{versions:?}");
    let first = all.iter().find(|(_, version, _)| *version == 2).unwrap();
    (cluster, first.0)
}

const REFUSAL: &str =
    "the cluster runs version 2 of sum, and this program has version 1: start the newer program";

/// Without snapshots, an older program learns of the new version from the log.
#[test]
fn an_older_program_stops_where_the_log_activates_a_newer_version() {
    let (mut cluster, _) = roll_out("versions-log", 1 << 40);
    cluster.machine = AnyStateMachine::new(Sum::<1>::default());
    cluster.restart(0);
    let member = cluster.members.remove(0);
    let ended = member.ended().next().unwrap().recv_timeout(WITHIN);
    assert_eq!(ended, Err(RecvTimeoutError::Disconnected), "the leader goes on");
    let (_, ended) = member.stop().remove(0);
    match ended.unwrap().end {
        End::Turn(error) => assert!(error.to_string().ends_with(REFUSAL), "{error}"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_older_program_does_not_start_from_a_snapshot_of_a_newer_version() {
    let (mut cluster, first) = roll_out("versions-snapshot", 2_000);
    let (mut client, start) = (Client::new(&cluster.config).unwrap(), Instant::now());
    let status_client = StatusClient::new(&cluster.config).unwrap();
    let has_snapshot = |status: &Status| match &status.role {
        RoleStatus::Leader(leader) => leader.snapshot.0 > first,
        _ => false,
    };
    while !status_client.status(WITHIN).unwrap()[0].as_ref().is_some_and(has_snapshot) {
        assert_eq!(told(&mut client).1, 2);
        assert!(start.elapsed() < WITHIN, "n1 makes no snapshot");
    }
    drop(cluster.members.remove(0));
    let older = AnyStateMachine::new(Sum::<1>::default());
    let refused = Member::start(&cluster.config, &cluster.folder, "n1", &older).unwrap_err();
    assert_eq!(refused.to_string(), REFUSAL);
}

/// Members without a name of their own may run a program that does not know versions.
#[test]
fn a_machine_with_versions_needs_a_name() {
    #[derive(Clone)]
    struct Nameless;

    impl StateMachine for Nameless {
        fn version() -> u32 {
            1
        }

        fn apply(&mut self, _: &[u8]) -> Vec<u8> {
            Vec::new()
        }

        fn snapshot(&self) -> Vec<u8> {
            Vec::new()
        }

        fn restore(_: &[u8]) -> Result<Self, RestoreError> {
            Ok(Nameless)
        }
    }

    let (config, folder) = (three_members("nameless"), Temporary::new("nameless"));
    Member::create(&config, &folder, "n1").unwrap();
    let machine = AnyStateMachine::new(Nameless);
    let refused = Member::start(&config, &folder, "n1", &machine).unwrap_err().to_string();
    assert!(refused.contains("needs a name of its own, and not unnamed"), "{refused}");
}
