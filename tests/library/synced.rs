//! Stories of clusters whose state machine on disk is its own snapshot.

use std::fs;
use std::io::{Read, Write};
use std::path::Path;

use synod_machine::kv::KvCommand;
use synod_paxos::{AnyStateMachine, Context, Instance};

use super::script::{MILLI, SECOND, Script, members};
use crate::env::buggify::{Buggify, Site};
use crate::env::folder::Folder;
use crate::env::tree::{TemporaryTree, Tree, copy_folder};
use crate::model::simulation::cluster::machines::{Features, Program};
use crate::model::simulation::cluster::settings::Settings;
use crate::storage::disk_machine::{DiskError, DiskMachine, DiskSync};
use crate::storage::snapshots::{FETCHED_FOR, INCREMENT_PREFIX, PREFIX};

fn on_disk(can_sync: bool) -> Program {
    Program::Fragile(Features { on_disk: true, can_sync, ..Features::default() })
}

/// Returns three members that make a snapshot after every second put, and keep one put in memory for each other.
fn three(program: Program) -> Script {
    let buggify = Buggify::of([Site::ShortKeptLog]);
    let mut settings = Settings { program, buggify, ..members(3) };
    settings.limits.snapshot = 800;
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    cluster
}

fn put(cluster: &mut Script, count: usize) {
    let put = KvCommand::Put { key: b"key".to_vec(), value: vec![7; 400] };
    for _ in 0..count {
        assert!(cluster.ask(&put.encode().unwrap()).is_some());
        cluster.pass(50 * MILLI);
    }
}

fn files(cluster: &Script, member: usize, prefix: &str) -> usize {
    let names = cluster.members[member].roles[0].disk.file_names();
    names.iter().filter(|name| name.starts_with(prefix)).count()
}

fn has_fetched(cluster: &Script, member: usize) -> bool {
    cluster.members[member].roles[0].disk.has_fetched()
}

fn start_and_catch_up(cluster: &mut Script, member: usize) {
    let end = cluster.leaders().map(|leader| leader.learner().first_unchosen()).max();
    cluster.start(member);
    cluster.until(|cluster| {
        cluster.members[member].leader().map(|leader| leader.learner().first_unchosen()) >= end
    });
}

#[test]
fn the_log_is_trimmed_without_a_copy_of_the_state_and_all_members_restart_with_it() {
    let mut cluster = three(on_disk(true));
    put(&mut cluster, 10);
    for member in 0..3 {
        assert!(cluster.acceptor(member).trimmed() > Instance(5));
        assert_eq!(files(&cluster, member, PREFIX), 0);
        assert_eq!(
            files(&cluster, member, INCREMENT_PREFIX) * member,
            0,
            "only a primary has a tail"
        );
        cluster.kill(member);
    }
    (0..3).for_each(|member| cluster.start(member));
    put(&mut cluster, 1);
    cluster.finish();
}

#[test]
fn a_member_that_was_down_gets_the_tail_which_is_deleted_afterwards() {
    let mut cluster = three(on_disk(true));
    put(&mut cluster, 4);
    cluster.kill(2);
    put(&mut cluster, 20);
    assert!(files(&cluster, 0, INCREMENT_PREFIX) > 5);
    start_and_catch_up(&mut cluster, 2);
    assert!(!has_fetched(&cluster, 2));
    cluster.pass(FETCHED_FOR);
    put(&mut cluster, 4);
    assert!(files(&cluster, 0, INCREMENT_PREFIX) <= 2);
    cluster.finish();
}

#[test]
fn a_member_that_has_missed_more_than_the_tail_gets_a_copy_which_is_deleted_afterwards() {
    let mut cluster = three(on_disk(true));
    cluster.kill(2);
    put(&mut cluster, 56);
    // The primary has sent the tail into the void, and takes it for fetched.
    cluster.pass(FETCHED_FOR);
    put(&mut cluster, 4);
    let mut tail = cluster.members[0].roles[0].disk.files();
    tail.retain(|name, _| name.starts_with(INCREMENT_PREFIX));
    let bytes: usize = tail.values().map(Vec::len).sum();
    assert!((14 * 800..17 * 800).contains(&bytes), "{bytes} in {:?}", tail.keys());
    start_and_catch_up(&mut cluster, 2);
    assert!(has_fetched(&cluster, 2));
    assert_eq!(files(&cluster, 0, PREFIX), 1);
    cluster.pass(FETCHED_FOR + SECOND);
    assert_eq!([0, 2].map(|member| files(&cluster, member, PREFIX)), [0, 0]);
    cluster.finish();
}

#[test]
fn a_tail_with_a_gap_is_not_sent() {
    let mut cluster = three(on_disk(true));
    cluster.kill(2);
    put(&mut cluster, 24);
    let mut disk = cluster.members[0].roles[0].disk.clone();
    let mut tail = disk.file_names();
    tail.retain(|name| name.starts_with(INCREMENT_PREFIX));
    disk.remove(&tail[tail.len() - 2]).unwrap();
    cluster.start(2);
    let mut known = Instance(0);
    cluster.until(|cluster| {
        assert!(known < Instance(6), "it has got the decrees before {known}");
        known = cluster.members[2].leader().map_or(known, |it| it.learner().first_unchosen());
        has_fetched(cluster, 2)
    });
    cluster.finish();
}

#[test]
fn a_copy_that_has_failed_is_soon_tried_again() {
    let mut cluster = three(on_disk(true));
    cluster.kill(2);
    put(&mut cluster, 10);
    // No primary has a tail now.
    (0..2).for_each(|member| cluster.kill(member));
    for member in 0..2 {
        let mut disk = cluster.members[member].roles[0].disk.clone();
        for name in disk.file_names().iter().filter(|name| name.starts_with(INCREMENT_PREFIX)) {
            disk.remove(name).unwrap();
        }
        cluster.start(member);
    }
    let primary = cluster.primary();
    let disk = cluster.members[primary].roles[0].disk.clone();
    disk.refuse_snapshots(true);
    cluster.start(2);
    cluster.pass(SECOND);
    assert!(!has_fetched(&cluster, 2));
    disk.refuse_snapshots(false);
    let took = cluster.until(|cluster| has_fetched(cluster, 2));
    assert!(took < SECOND, "{took:?}");
    cluster.finish();
}

#[test]
fn a_program_that_is_too_old_for_the_last_checkpoint_does_not_start_from_an_earlier_one() {
    let features = Features { has_versions: true, ..on_disk(true).features() };
    let mut cluster = three(Program::Fragile(features));
    put(&mut cluster, 10);
    assert_eq!(cluster.leader(2).snapshots().kept().unwrap().machine.active(), 1);
    let kept = cluster.leader(2).snapshots().kept_until();
    cluster.kill(2);
    cluster.members[2].software.is_old = true;
    cluster.members[2].software.was_rolled_back = true;
    cluster.start(2);
    cluster.until(|cluster| cluster.members[2].is_up());
    assert!(!cluster.members[2].software.is_old, "the operator was told to upgrade");
    assert_eq!(cluster.leader(2).snapshots().kept_until(), kept);
}

#[test]
fn a_member_whose_machine_is_lost_gets_a_copy() {
    let mut cluster = three(on_disk(true));
    put(&mut cluster, 10);
    cluster.kill(2);
    let folder = cluster.members[2].machine_folder().unwrap();
    fs::remove_dir_all(&folder).and_then(|()| fs::create_dir(&folder)).unwrap();
    cluster.members[2].has_damaged_snapshot = true;
    start_and_catch_up(&mut cluster, 2);
    assert!(has_fetched(&cluster, 2));
    cluster.finish();
}

/// The leader has caught up from the log while it restored a copy, and was killed before it could delete that.
#[test]
fn a_later_generation_with_fewer_commands_does_not_replace_the_machine() {
    let mut cluster = three(on_disk(true));
    put(&mut cluster, 4);
    let folder = cluster.members[2].machine_folder().unwrap();
    let first = fs::read_dir(&folder).unwrap().next().unwrap().unwrap().path();
    let earlier = TemporaryTree::create(&std::env::temp_dir()).unwrap();
    copy_folder(&first, earlier.root()).unwrap();
    put(&mut cluster, 10);
    // A checkpoint that is still being written could outlast the kill.
    cluster.pass(2 * SECOND);
    let kept = cluster.leader(2).snapshots().kept_until();
    cluster.kill(2);
    let later = format!("{}0", first.display());
    copy_folder(earlier.root(), Path::new(&later)).unwrap();
    cluster.start(2);
    cluster.pass(MILLI);
    assert_eq!(cluster.leader(2).snapshots().kept_until(), kept);
    assert!(!Path::new(&later).exists());
    cluster.finish();
}

#[test]
fn a_program_can_begin_to_offer_the_sync_and_can_stop() {
    let mut cluster = three(on_disk(false));
    for can_sync in [true, false] {
        put(&mut cluster, 10);
        for member in 0..3 {
            cluster.kill(member);
            cluster.members[member].software.machine = Some(on_disk(can_sync).machine());
        }
        (0..3).for_each(|member| cluster.start(member));
        cluster.pass(MILLI);
        for member in 0..3 {
            assert_eq!(files(&cluster, member, PREFIX) == 0, can_sync);
        }
    }
    put(&mut cluster, 1);
    cluster.finish();
}

/// Keeps nothing on disk. Its sync succeeds nonetheless, or fails.
struct Forgetful<const FAILS: bool>(Instance);

impl<const FAILS: bool> DiskMachine for Forgetful<FAILS> {
    const NAME: &str = "forgetful";
    const SYNC: Option<DiskSync<()>> =
        Some(|()| if FAILS { Err("no disk".into()) } else { Ok(()) });
    type View = ();

    fn applied(&self) -> Result<Instance, DiskError> {
        Ok(self.0)
    }

    fn apply(&mut self, context: Context, _: &[u8]) -> Result<Vec<u8>, DiskError> {
        self.0 = context.instance.next();
        Ok(Vec::new())
    }

    fn view(&self) -> Result<(), DiskError> {
        Ok(())
    }

    fn save((): &(), _: &mut dyn Write) -> Result<(), DiskError> {
        Ok(())
    }

    fn restore(_: &Path, _: &mut dyn Read) -> Result<(), DiskError> {
        Ok(())
    }
}

/// Returns what the simulator says to a cluster of such machines under load.
fn failure_of<const FAILS: bool>() -> String {
    let machine = AnyStateMachine::on_disk(|_| Ok(Forgetful::<FAILS>(Instance(0))));
    let mut cluster = three(Program::Given(machine));
    cluster.add_load(5 * MILLI);
    cluster.try_pass(SECOND).and_then(|()| cluster.try_finish()).unwrap_err().what
}

#[test]
fn the_simulator_finds_a_sync_that_saves_nothing() {
    let failure = failure_of::<false>();
    assert!(failure.contains("fails now, it has another snapshot"), "{failure}");
}

#[test]
fn a_sync_that_fails_stops_its_member() {
    let failure = failure_of::<true>();
    assert!(
        failure.contains("has ended") && failure.contains("it cannot sync: no disk"),
        "{failure}"
    );
}
