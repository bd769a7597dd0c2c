//! Rare cases that the simulator has found, each as a script that asserts that its case has happened.

use std::task::Waker;

use synod_machine::kv::KvCommand;
use synod_paxos::{Instance, Limits};
use synod_systems::mutants::mutant;

use super::script::{MILLI, SECOND, Script, members, scenario};
use crate::env::buggify::{Buggify, Site};
use crate::host::liveness::handover::MAX_WAIT;
use crate::host::machine::readers::Wanted;
use crate::host::membership::handshake::Handshake;
use crate::membership::party::RoleKind;
use crate::model::simulation::Options;
use crate::model::simulation::clients::administrator::Plan;
use crate::model::simulation::clients::client::Pace;
use crate::model::simulation::cluster::disk::Disk;
use crate::model::simulation::cluster::keys::Holder;
use crate::model::simulation::cluster::links::Noise;
use crate::model::simulation::cluster::machines::{Features, Program};
use crate::model::simulation::cluster::member::Member;
use crate::model::simulation::cluster::role::Role;
use crate::model::simulation::cluster::settings::{Machine, Settings};
use crate::model::simulation::mutants::ShellFault;
use crate::status::{Report, StatusRequest};
use crate::storage::journal::Journal as _;
use crate::storage::snapshots::{RETRY_AFTER, Transfer, is_snapshot};

/// The number of the spare machine of [`with_spare`].
const SPARE: usize = 3;

/// Starts three members, beside a machine that is free.
fn with_spare() -> Script {
    let mut settings = members(4);
    settings.machines[SPARE].is_spare = true;
    Script::new(settings)
}

fn put_bytes(cluster: &mut Script, bytes: usize) {
    let put = KvCommand::Put { key: b"key".to_vec(), value: vec![7; bytes] };
    assert!(cluster.ask(&put.encode().unwrap()).is_some());
}

fn wait_until_all_know_each_other(cluster: &mut Script) {
    cluster.until(|cluster| cluster.listed_roles().all(Role::is_known_to_all));
}

/// Starts a member from a copy of its disks for a second, and then from its own disks again. Returns the failure of
/// the simulator in that second, which has the member's message if it refuses to run.
fn refusal_of_copy(cluster: &mut Script, member: usize, copy: &[Disk]) -> Option<String> {
    cluster.restart(member);
    let own = cluster.members[member].copy_disks();
    cluster.members[member].restore_disks(copy);
    cluster.members[member].is_tampered = true;
    let refusal = cluster.try_pass(SECOND).err().map(|failure| failure.what);
    cluster.restart(member);
    cluster.members[member].restore_disks(&own);
    cluster.members[member].is_tampered = false;
    refusal
}

/// Only n2 knows that the copy lacks a vote, and n2 is paused. n3 knows only of a start at which n1 has saved nothing.
#[test]
fn a_copy_from_before_the_last_start_is_noticed_by_a_member_that_was_there() {
    let run = |options| {
        let mut cluster = Script::of(&scenario(members(3)), options);
        cluster.elect(1);
        cluster.put();
        cluster.pass(200 * MILLI);
        let copy = cluster.members[0].copy_disks();
        cluster.restart(0);
        wait_until_all_know_each_other(&mut cluster);
        cluster.stop(2);
        cluster.put();
        cluster.pause(1);
        cluster.start(2);
        (refusal_of_copy(&mut cluster, 0, &copy), cluster)
    };
    let (refusal, mut cluster) = run(Options::default());
    let refusal = refusal.unwrap();
    assert!(refusal.contains("and n3/") && refusal.contains("this is an older copy"), "{refusal}");
    cluster.resume(1);
    cluster.finish();

    let (failure, _) = run(Options::default().with_fault(ShellFault::StartUnmarked));
    assert!(failure.unwrap().contains("no vote is left out"));
}

/// The test plays a copy of n1's acceptor at another address, which greets n2. It is as long as the original, and later
/// out of date.
#[test]
fn a_copy_beside_its_running_original_is_refused_and_stops_nobody() {
    let mut cluster = Script::new(members(3));
    cluster.put();
    cluster.pass(200 * MILLI);
    let original = &cluster.members[0].roles[1].running.as_ref().unwrap().host;
    let journal = &original.outbound.journal.journal;
    let began = journal.entry_count();
    let header = original.me().header(cluster.members[1].roles[0].party, began);
    let journal = journal.id();
    let greeting =
        Handshake { epoch: 0, journal, incarnation: 7, began, remembers: None, asks: true };

    cluster.send_as(Holder::Administrator, header, 1, &greeting);
    cluster.pass(2 * SECOND);
    assert_eq!(cluster.answers::<Handshake>(), []);
    cluster.put();
    cluster.pass(2 * SECOND);

    cluster.send_as(Holder::Administrator, header, 1, &greeting);
    cluster.pass(2 * SECOND);
    let refusals = cluster.answers::<Handshake>();
    assert!(refusals[0].remembers.unwrap().entry_count > began, "{refusals:?}");
    assert!(cluster.all_are_admitted());
    cluster.finish();
}

/// Promotes the learner, and starts it from this earlier copy, in which only the acceptor is out of date. If its leader
/// were admitted alone, the others would refuse the promoted disk from then on.
fn copy_of_learner_is_refused(mut cluster: Script, copy: &[Disk]) {
    cluster.change(Plan::Promote(SPARE));
    cluster.put();
    wait_until_all_know_each_other(&mut cluster);
    let refusal = refusal_of_copy(&mut cluster, SPARE, copy).unwrap();
    assert!(refusal.contains("n4/acceptor") && refusal.contains("older copy"), "{refusal}");
    cluster.finish();
}

#[test]
fn a_refused_copy_of_a_learner_leaves_the_promoted_disk_valid() {
    let mut cluster = with_spare();
    cluster.change(Plan::AddLearner(SPARE));
    let copy = cluster.members[SPARE].copy_disks();
    copy_of_learner_is_refused(cluster, &copy);
}

/// A role gets its first entry before it saves the epoch that names it.
#[test]
fn a_refused_copy_from_the_admission_of_a_learner_leaves_the_promoted_disk_valid() {
    let mut cluster = with_spare();
    cluster.begin_change(Plan::AddLearner(SPARE));
    cluster.until(|cluster| cluster.members[SPARE].roles[0].is_admitted());
    assert_eq!(cluster.leader(SPARE).epoch().number, 0);
    let copy = cluster.members[SPARE].copy_disks();
    cluster.finish_change();
    copy_of_learner_is_refused(cluster, &copy);
}

/// The other leader has no snapshot, so the trim point stays below the snapshot from which the primary restarts.
#[test]
fn an_acceptor_gets_the_part_of_a_gap_that_the_primary_has() {
    let mut settings = Settings::new(vec![Machine::USUAL, Machine::USUAL, Machine::ACCEPTOR]);
    settings.limits.snapshot = 2000;
    let mut cluster = Script::new(settings);
    cluster.members[1].roles[0].disk.refuse_snapshots(true);
    cluster.elect(0);
    cluster.kill(2);
    put_bytes(&mut cluster, 2000);
    cluster.put();
    cluster.restart(0);
    cluster.elect(0);
    cluster.start(2);
    cluster.pass(SECOND);
    let log = cluster.leader(0).learner();
    assert!(cluster.acceptor(2).first_missing() < log.trimmed());
    assert_eq!(log.first_unchosen(), log.trimmed().plus(2), "the put, and the takeover");
    assert_eq!(cluster.acceptor(2).votes_from(log.trimmed()).count(), 2);
}

/// Nobody writes any more, so no later snapshot takes the place of the damaged one.
#[test]
fn a_primary_replaces_a_damaged_snapshot_that_a_follower_needs() {
    for on_disk in [false, true] {
        let mut settings = members(3);
        settings.limits.snapshot = 1000;
        settings.program = Program::Fragile(Features { on_disk, ..Features::default() });
        let mut cluster = Script::new(settings);
        cluster.elect(0);
        cluster.kill(2);
        for _ in 0..4 {
            put_bytes(&mut cluster, 2000);
        }
        cluster.pass(SECOND);
        let disk = cluster.members[0].roles[0].disk.clone();
        for name in disk.files().keys().filter(|name| is_snapshot(name)) {
            disk.corrupt(name, |bytes| bytes[20] ^= 1);
        }
        cluster.members[0].has_damaged_snapshot = true;
        cluster.start(2);
        let end = cluster.leader(0).learner().first_unchosen();
        let has_caught_up = |member: &Member| {
            member.leader().is_some_and(|leader| leader.learner().first_unchosen() >= end)
        };
        let took = cluster.until(|cluster| has_caught_up(&cluster.members[2]));
        assert!((125 * MILLI..SECOND).contains(&took), "one fetch must fail: {took:?}");
        assert_eq!(cluster.primary(), 0);
        cluster.finish();
    }
}

/// The other leader has only a later snapshot, so the follower must give up its fetch.
#[test]
fn a_follower_catches_up_though_the_sender_of_its_snapshot_falls_silent() {
    // The follower has no acceptor from which it could take the decrees.
    let mut settings = members(4);
    settings.machines[2].has_acceptor = false;
    settings.machines[3].has_leader = false;
    settings.limits.snapshot = 1000;
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    cluster.narrow_link(2, RoleKind::Leader, 1000);
    while !cluster.members[2].roles[0].disk.has_fetched() {
        assert!(cluster.now() < 60 * SECOND, "the follower never fetches a snapshot");
        put_bytes(&mut cluster, 2000);
    }
    cluster.power_off(0, 0.5);
    for _ in 0..6 {
        put_bytes(&mut cluster, 2000);
    }
    cluster.narrow.clear();
    let end = cluster.leader(1).learner().first_unchosen();
    let took = cluster.until(|cluster| cluster.leader(2).learner().first_unchosen() >= end);
    assert!((SECOND / 4..SECOND).contains(&took), "it first waits for the sender: {took:?}");
}

/// Starts the third member again after it has missed these large puts. The links now lose so many packets in a
/// thousand.
fn back_on_a_lossy_link(mut settings: Settings, puts: u8, lost: u32) -> Script {
    settings.has_quic = true;
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    cluster.kill(2);
    for key in 0..puts {
        let put = KvCommand::Put { key: vec![key], value: vec![7; 32_000] };
        assert!(cluster.ask(&put.encode().unwrap()).is_some());
    }
    cluster.pass(SECOND);
    cluster.links.noise = Noise { lost, ..Noise::default() };
    cluster.start(2);
    cluster
}

/// A piece takes fourteen packets, so every second one loses some.
#[test]
fn a_follower_soon_fetches_a_snapshot_over_a_lossy_link() {
    let mut settings = members(3);
    settings.limits.snapshot = 1000;
    let mut cluster = back_on_a_lossy_link(settings, 6, 40);
    cluster.until(|cluster| cluster.members[2].roles[0].disk.has_fetched());
    let end = cluster.leader(0).snapshots().kept_until();
    let took = cluster.until(|cluster| cluster.leader(2).learner().first_unchosen() >= end);
    assert!(took < 3 * SECOND, "{took:?}");
}

/// A vote takes about thirty packets, so only one in twenty arrives without a loss.
#[test]
fn an_acceptor_gets_missed_votes_though_each_copy_of_them_loses_packets() {
    let mut cluster = back_on_a_lossy_link(members(3), 12, 100);
    cluster.until(|cluster| cluster.members[2].roles.iter().all(|role| role.state().is_some()));
    let votes = |cluster: &Script, member| cluster.acceptor(member).votes_from(Instance(0)).count();
    let took = cluster.until(|cluster| votes(cluster, 2) == votes(cluster, 0));
    assert!(took < 3 * SECOND, "{took:?}");
}

#[test]
fn a_snapshot_with_many_slow_syncs_holds_up_no_command() {
    let mut settings = Settings { buggify: Buggify::of([Site::ShortSnapshotParts]), ..members(1) };
    settings.limits.snapshot = 25_000;
    settings.machines[0].sync = 50 * MILLI;
    let mut cluster = Script::new(settings);
    put_bytes(&mut cluster, 32_000);
    let is_kept = |cluster: &Script| cluster.leader(0).snapshots().kept_until().0 > 0;
    assert!(cluster.put() < 120 * MILLI && !is_kept(&cluster));
    assert!(cluster.until(is_kept) > 200 * MILLI, "the snapshot still waits for its syncs");
}

/// The commands of both elections have one session. For one of these logs, that expires just before the second command.
#[test]
fn a_state_machine_hears_of_an_election_though_the_session_of_the_last_one_expires() {
    for puts in 3..12 {
        let mut settings = members(1);
        settings.program = Program::Fragile(Features { on_disk: true, ..Features::default() });
        settings.limits = Limits { window: 4, client_window: 4, lease: 10, ..Limits::default() };
        let mut cluster = Script::new(settings);
        for _ in 0..puts {
            cluster.put();
        }
        cluster.restart(0);
        cluster.pass(SECOND);
        assert_eq!(cluster.leader(0).executor().count(), puts + 2, "after {puts} puts");
    }
}

/// Only the deaf primary has applied the Close. It announces the next epoch at each of its timeouts.
#[test]
fn a_deaf_leader_of_a_later_epoch_puts_off_no_election() {
    let mut cluster = Script::new(members(5));
    cluster.elect(0);
    cluster.begin_change(Plan::Remove(4));
    while cluster.leader(0).epoch().number == 0 {
        assert!(cluster.now() < 10 * SECOND, "the epoch is never closed");
        cluster.pass(MILLI / 100);
    }
    cluster.kill(4);
    for member in 1..4 {
        cluster.narrow_link(member, RoleKind::Leader, 0);
    }
    cluster.until(|cluster| cluster.leader(0).is_current());
    cluster.deafen(0);
    for member in 1..4 {
        cluster.kill(member);
    }
    cluster.until(|cluster| !cluster.leader(0).is_current());
    cluster.pass(60 * MILLI);
    cluster.narrow.clear();
    for member in 1..4 {
        cluster.start(member);
    }
    cluster.pass(100 * MILLI);
    assert!((1..4).all(|member| cluster.leader(member).epoch().number == 0));
    assert!(cluster.put() < 3 * SECOND);
    assert_ne!(cluster.primary(), 0);
}

#[test]
fn a_follower_that_is_cut_off_from_the_primary_reads_through_another() {
    for (links, change) in [
        (&[(0, 2)][..], None),
        (&[(2, 0)], None),
        (&[(0, 2), (2, 0)], None),
        (&[(0, 2), (2, 0)], Some(Plan::Remove(1))),
    ] {
        let mut cluster = Script::new(members(5));
        cluster.settings.has_readers = true;
        cluster.elect(0);
        wait_until_all_know_each_other(&mut cluster);
        cluster.links.cut(links, 100);
        if let Some(change) = change {
            cluster.change(change);
        }
        cluster.kill(1);
        put_bytes(&mut cluster, 2000);
        let end = cluster.leader(0).learner().first_unchosen();
        let order = cluster.order_view(2, Wanted::Current);
        let took = cluster.until(|_| order.poll(Waker::noop()).is_ready());
        assert!(took < SECOND / 4, "{took:?} without {links:?}");
        assert!(cluster.leader(2).learner().first_unchosen() >= end);
        assert_eq!(cluster.primary(), 0);
    }
}

#[test]
fn a_follower_does_not_wait_for_a_relay_that_is_slower_than_itself() {
    for is_behind_relay in [false, true] {
        let mut cluster = Script::new(members(3));
        cluster.settings.has_readers = true;
        cluster.elect(0);
        wait_until_all_know_each_other(&mut cluster);
        if is_behind_relay {
            cluster.separate(0, 2);
        }
        cluster.members[1].machine.apply = 100 * MILLI;
        cluster.add_client(Pace { at_once: 40, commands: 40, pause: MILLI, ..Pace::PROBE });
        cluster.until(|cluster| cluster.done().count() == 40);
        cluster.pass(100 * MILLI);
        cluster.separate(0, 2);
        cluster.put();

        let order = cluster.order_view(2, Wanted::Current);
        cluster.until(|_| order.poll(Waker::noop()).is_ready());
        assert!(cluster.leader(1).learner().has_backlog(), "behind: {is_behind_relay}");
    }
}

#[test]
fn a_follower_does_not_wait_for_a_relay_that_has_no_room_for_the_log() {
    let buggify = Buggify::of([Site::FewEarlyDecrees, Site::ShortResends]);
    let mut cluster = Script::new(Settings { buggify, has_readers: true, ..members(3) });
    cluster.elect(0);
    wait_until_all_know_each_other(&mut cluster);
    cluster.members[1].machine.apply = 100 * MILLI;
    for _ in 0..100 {
        put_bytes(&mut cluster, 2000);
    }
    cluster.separate(0, 2);
    // The follower needs several answers of the primary for these.
    for _ in 0..10 {
        put_bytes(&mut cluster, 2000);
    }
    let end = cluster.leader(0).learner().first_unchosen();
    assert!(cluster.leader(2).learner().first_unchosen() < end);

    let order = cluster.order_view(2, Wanted::Current);
    cluster.until(|_| order.poll(Waker::noop()).is_ready());
    assert!(cluster.leader(2).learner().first_unchosen() >= end);
    assert!(cluster.leader(1).learner().backlog_end() < end, "it has waited for the relay");
}

/// Lets the first member write a backup. Returns the first instance after it.
fn begin_backup(cluster: &mut Script) -> Instance {
    let offer = |_| match cluster.exchange(0, &Transfer::Want(Instance(1)))[..] {
        [Transfer::Offer { until, .. }] => Some(until),
        _ => None,
    };
    (0..100).find_map(offer).expect("no backup is offered")
}

/// The file takes a second to read, and the client asks three times.
#[test]
fn a_primary_serves_while_it_reads_a_backup_from_a_slow_disk() {
    let mut cluster = Script::new(members(3));
    cluster.elect(0);
    for key in 0..20 {
        let put = KvCommand::Put { key: vec![key], value: vec![7; 32_000] };
        assert!(cluster.ask(&put.encode().unwrap()).is_some());
    }
    let until = begin_backup(&mut cluster);
    let offer = cluster.exchange(0, &Transfer::Want(Instance(1)));
    let [Transfer::Offer { bytes, .. }] = offer[..] else { panic!("{offer:?}") };
    let elections = cluster.elections().len();
    cluster.members[0].roles[0].disk.snapshots_take(3 * MILLI / 2);
    for _ in 0..3 {
        cluster.send(0, &Transfer::Ask { until, at: 0 });
    }
    cluster.pass(10 * MILLI);
    let took = cluster.put();
    assert!(took < 20 * MILLI, "{took:?}");
    let chunks = |cluster: &mut Script| {
        let answers = cluster.answers::<Transfer>().into_iter();
        answers.filter(|answer| matches!(answer, Transfer::Chunk { .. })).count()
    };
    assert_eq!(chunks(&mut cluster), 0, "the disk is quick");
    cluster.pass(2 * SECOND);
    assert_eq!(chunks(&mut cluster) as u64, bytes.div_ceil(16 << 10));
    assert_eq!(cluster.elections().len(), elections);
}

/// No further command makes a snapshot due.
#[test]
fn an_acceptor_does_not_wait_for_decrees_that_a_restarted_primary_lacks() {
    let mut settings = members(3);
    settings.limits.snapshot = 1500;
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    let refuse_snapshots = |cluster: &Script, refuses| {
        for follower in &cluster.members[1..] {
            follower.roles[0].disk.refuse_snapshots(refuses);
        }
    };
    // The followers skip the second snapshot, because they have not saved the first.
    refuse_snapshots(&cluster, true);
    put_bytes(&mut cluster, 2000);
    let first = cluster.leader(0).learner().first_unchosen();
    cluster.until(|cluster| cluster.leader(0).snapshots().kept().is_some());
    cluster.kill(2);
    put_bytes(&mut cluster, 2000);
    cluster.until(|cluster| cluster.leader(0).snapshots().kept_until() > first);
    refuse_snapshots(&cluster, false);
    cluster.until(|cluster| cluster.leader(1).snapshots().kept().is_some());
    cluster.kill(0);
    cluster.start(0);
    cluster.elect(0);
    let second = cluster.leader(0).learner().trimmed();
    assert!(cluster.leader(1).snapshots().kept_until() < second);

    cluster.members[2].roles[0].disk.refuse_snapshots(true);
    cluster.start(2);
    cluster.until(|cluster| cluster.members[2].is_up());
    assert!(cluster.acceptor(2).first_missing() < second);
    cluster.until(|cluster| cluster.acceptor(2).first_missing() >= second);
}

/// A follower with a local read catches up by a snapshot that ends with a Close, and answers before any decree follows.
#[test]
fn a_snapshot_answers_a_local_read() {
    let mut settings = members(4);
    settings.limits.snapshot = 1500;
    let mut cluster = Script::new(settings);
    // The members get desks, but no program orders views at random.
    cluster.settings.has_readers = true;
    cluster.elect(0);
    for kind in [RoleKind::Leader, RoleKind::Acceptor] {
        cluster.narrow_link(2, kind, 1000);
    }
    put_bytes(&mut cluster, 2000);
    let order = cluster.order_view(2, Wanted::Current);
    cluster.change(Plan::Remove(3));
    cluster.pass(2 * SECOND);
    assert!(order.poll(Waker::noop()).is_pending());

    cluster.narrow.clear();
    cluster.until(|cluster| cluster.leader(2).learner().trimmed().0 > 0);
    let log = cluster.leader(2).learner();
    assert_eq!([log.trimmed(), log.first_unchosen()], [cluster.leader(0).epoch().begin; 2]);
    assert!(order.poll(Waker::noop()).is_ready());
}

/// Its sync takes longer than an election timeout. If the primary stepped down at once, a faster leader would win.
#[test]
fn a_successor_with_a_slow_disk_becomes_primary() {
    let elections = |options| {
        let mut cluster = Script::of(&scenario(members(3)), options);
        cluster.elect(0);
        let before = cluster.elections().len();
        cluster.slow_down(1, SECOND);
        cluster.begin_change(Plan::HandOver(1));
        cluster.until(|cluster| cluster.elections().len() > before);
        cluster.elections()[before].1.leader.0
    };
    assert_eq!(elections(Options::default()), 1);
    assert_ne!(
        elections(Options::default().with_rules(&mutant("resigns-early").unwrap().rules)),
        1
    );
}

// In the remaining cases the product is right, and the simulator must not report a failure.

#[test]
fn campaigns_during_faults_do_not_count_as_late() {
    let mut cluster = Script::new(members(1));
    for _ in 0..10 {
        cluster.primary();
        cluster.restart(0);
    }
    cluster.finish();
    assert_eq!(cluster.elections().len(), 11);
    assert_eq!(cluster.world.checkers.elections.late_campaigns(), 1);
}

/// The start takes several slow syncs, after which the member's clock must not go back.
#[test]
fn a_member_that_a_quorum_needs_may_start_slowly() {
    let mut cluster = Script::new(Settings { quorums: Some((1, 3)), ..members(3) });
    cluster.put();
    cluster.slow_down(2, 4 * SECOND);
    cluster.restart(2);
    cluster.pass(MILLI);
    cluster.speed_up(2);
    assert!(cluster.put() > 3 * SECOND);
    cluster.finish();
}

/// It restarts with an old program before its Close is chosen. The operator must give it the new one again.
#[test]
fn a_member_that_is_being_removed_is_still_needed() {
    let program = Program::Fragile(Features { has_versions: true, ..Features::default() });
    let mut cluster = Script::new(Settings { program, ..members(2) });
    cluster.put();
    cluster.until(|cluster| cluster.leader(0).executor().machine().active() == 1);
    cluster.begin_change(Plan::Remove(0));
    cluster.install_old_program(0);
    cluster.restart(0);
    cluster.finish();
    assert!(!cluster.members[0].software.is_old, "the old program has never ended");
}

/// The old program passes over the put, and ends. The new one applies it, and is killed before its next checkpoint.
#[test]
fn an_old_program_saves_no_replies_to_commands_that_it_has_not_applied() {
    let features = Features { has_versions: true, on_disk: true, ..Features::default() };
    let mut cluster = Script::new(Settings { program: Program::Fragile(features), ..members(3) });
    cluster.elect(0);
    cluster.until(|cluster| cluster.leader(0).executor().machine().active() == 1);
    cluster.kill(2);
    cluster.put();
    let after_put = cluster.leader(0).learner().first_unchosen();
    cluster.install_old_program(2);
    cluster.start(2);
    cluster.until(|cluster| !cluster.members[2].software.is_old);
    cluster.add_load(20 * MILLI);
    cluster.pass(2 * SECOND);
    cluster.restart(2);
    cluster.until(|cluster| cluster.members[2].is_up());
    assert!(cluster.leader(2).executor().machine().is_ahead_of(after_put));
    assert!(cluster.leader(2).learner().first_unchosen() < after_put);
    cluster.finish();
}

/// The disks refuse a snapshot in the last moment before they have room again.
#[test]
fn a_change_of_members_waits_for_a_snapshot_that_is_tried_again() {
    let mut cluster = with_spare();
    let refuse_snapshots = |cluster: &Script, refuses| {
        for member in &cluster.members {
            member.roles[0].disk.refuse_snapshots(refuses);
        }
    };
    refuse_snapshots(&cluster, true);
    cluster.begin_change(Plan::Add(SPARE));
    cluster.until(|cluster| cluster.leader(0).epoch().number == 1);
    cluster.pass(100 * MILLI);
    refuse_snapshots(&cluster, false);
    let healed_at = cluster.now();
    cluster.finish();
    assert!(cluster.now() - healed_at > RETRY_AFTER - SECOND);
}

/// Returns the settings of members that have room for a short log.
fn members_with_little_memory(count: usize) -> Settings {
    let buggify = Buggify::of([Site::LogSlack]);
    let mut settings = Settings { buggify, store_limit: Some(1000), ..members(count) };
    settings.limits.snapshot = 1000;
    settings
}

/// Starts three members with room for a short log, beside a machine that is free. The first is primary.
fn with_little_memory() -> Script {
    let mut settings = members_with_little_memory(4);
    settings.machines[SPARE].is_spare = true;
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    cluster
}

/// Writes until the member's log has a quarter of the store's limit and the slack. It must then wait for its snapshot.
fn fill_log(cluster: &mut Script, member: usize) {
    let kept = cluster.leader(member).snapshots().kept_until();
    while cluster.leader(member).learner().bytes() <= 1000 / 4 + 4096 {
        put_bytes(cluster, 300);
    }
    assert_eq!(cluster.leader(member).snapshots().kept_until(), kept);
}

#[test]
fn a_primary_that_cannot_save_a_snapshot_hands_over_to_a_follower_that_can() {
    let mut cluster = with_little_memory();
    let elections = cluster.elections().len();
    for member in &cluster.members[..2] {
        member.roles[0].disk.refuse_snapshots(true);
    }
    fill_log(&mut cluster, 0);
    assert!(cluster.put() < SECOND / 2);
    assert_eq!((cluster.primary(), cluster.elections().len()), (2, elections + 1));
}

#[test]
fn a_primary_that_cannot_save_a_snapshot_hands_over_to_a_member_that_is_no_founder() {
    let mut cluster = with_little_memory();
    cluster.change(Plan::Add(SPARE));
    cluster.elect(0);
    cluster.pass(SECOND);
    for member in &cluster.members[..SPARE] {
        member.roles[0].disk.refuse_snapshots(true);
    }
    fill_log(&mut cluster, 0);
    assert!(cluster.until(|cluster| cluster.current_primary() == Some(SPARE)) < SECOND / 2);
}

#[test]
fn a_primary_whose_snapshot_hangs_hands_over_to_a_follower_that_is_up() {
    let mut cluster = with_little_memory();
    let let_syncs_take = |cluster: &Script, time| {
        let leader = &cluster.members[0].roles[0];
        leader.disk.syncs_take(&leader.clock, time);
    };
    // Only the thread that writes the snapshot hangs.
    let_syncs_take(&cluster, 3600 * SECOND);
    while cluster.leader(0).snapshots().saving().is_none() {
        put_bytes(&mut cluster, 300);
    }
    let_syncs_take(&cluster, MILLI);
    fill_log(&mut cluster, 0);
    cluster.kill(1);
    let took = cluster.until(|cluster| cluster.current_primary() == Some(2));
    assert!((MAX_WAIT..MAX_WAIT + SECOND).contains(&took), "{took:?}");
}

/// The checker of elections must not take the second campaign for a needless one.
#[test]
fn a_new_primary_whose_snapshot_has_failed_hands_over_at_once() {
    let mut settings = members_with_little_memory(3);
    // On a faster network, the two campaigns would be so close that they count as simultaneous.
    settings.network.delay = 10 * MILLI;
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    cluster.members[1].roles[0].disk.refuse_snapshots(true);
    fill_log(&mut cluster, 1);
    cluster.members[1].roles[0].disk.refuse_snapshots(false);

    let before = cluster.elections().len();
    cluster.begin_change(Plan::HandOver(1));
    cluster.until(|cluster| cluster.elections().len() == before + 2);
    let [(first, _), (second, _)] = cluster.elections()[before..] else { unreachable!() };
    let timeout = cluster.config.timing.election.as_ref().unwrap().start;
    assert!(second - first < timeout, "{:?}", second - first);
}

#[test]
fn no_election_follows_if_no_leader_can_save_a_snapshot() {
    let mut cluster = with_little_memory();
    let elections = cluster.elections().len();
    for member in &cluster.members {
        member.roles[0].disk.refuse_snapshots(true);
    }
    fill_log(&mut cluster, 0);
    cluster.pass(MAX_WAIT + SECOND);
    assert_eq!(cluster.elections().len(), elections);
}

#[test]
fn writes_that_wait_for_a_snapshot_go_on_as_soon_as_the_disk_has_room() {
    let mut cluster = with_little_memory();
    for member in &cluster.members {
        member.roles[0].disk.refuse_snapshots(true);
    }
    fill_log(&mut cluster, 0);
    cluster.pass(SECOND);
    for member in &cluster.members {
        member.roles[0].disk.refuse_snapshots(false);
    }
    let took = cluster.until(|cluster| cluster.leader(0).snapshots().saving().is_none());
    assert!(took < SECOND / 4, "{took:?}");
    assert!(cluster.put() < SECOND / 4);
}

/// A primary that has restarted from a later snapshot cannot fill an acceptor's gap. So it asks the others for a snapshot.
#[test]
fn a_snapshot_that_the_primary_asks_for_keeps_the_log_before_a_change_of_members() {
    let mut cluster = with_spare();
    cluster.elect(0);
    cluster.put();
    cluster.change(Plan::Add(SPARE));
    cluster.pass(SECOND);
    let kept = |cluster: &Script, member| cluster.leader(member).snapshots().kept_until();
    let for_change = kept(&cluster, 1);
    cluster.kill(2);
    let usual = std::mem::replace(&mut cluster.config.limits.snapshot, 1);
    cluster.restart(0);
    cluster.put();
    cluster.until(|cluster| kept(cluster, 0) > for_change);
    cluster.config.limits.snapshot = usual;
    cluster.restart(0);
    cluster.elect(0);
    cluster.start(2);
    cluster.until(|cluster| kept(cluster, 1) > for_change);
    cluster.pass(SECOND);

    let mut next = Instance(0);
    while next < kept(&cluster, 1) {
        let pages = cluster.exchange(1, &StatusRequest::Log(next));
        let [Report::Log(page)] = &pages[..] else { panic!("{pages:?}") };
        assert_eq!(page.first, next);
        next = next.plus(page.entries.len() as u64);
    }
}

/// The pre-vote needs its answer, and no primary is left to tell it of the epoch.
#[test]
fn a_pre_vote_tells_an_acceptor_of_the_epoch_that_it_has_missed() {
    let mut cluster = with_spare();
    cluster.elect(0);
    wait_until_all_know_each_other(&mut cluster);
    cluster.kill(2);
    cluster.change(Plan::Add(SPARE));
    cluster.pass(SECOND);
    let primary = cluster.primary();
    cluster.kill(primary);
    cluster.pass(SECOND);
    cluster.start(2);
    assert!(cluster.put() < SECOND);
}
