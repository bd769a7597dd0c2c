//! Tests of whole members whose machines are unlike: their clocks differ or step, or only some state machines panic.

use std::assert_matches;
use std::time::Duration;

use synod_paxos::{Message, leader};

use super::script::{MILLI, NO_SNAPSHOTS, SECOND, Script, members, three_with};
use crate::fixtures::common::{Cluster, first_request, three_members};
use crate::fixtures::machines::{Diary, FULL, Sum, WELL};
use crate::membership::party::Party;
use crate::model::simulation::cluster::machines::{Features, Program};
use crate::status::{Concerns, Report, StatusRequest};
use crate::storage::snapshots::Transfer;
use crate::*;

const DAY: i64 = 86_400_000;

fn concerns(cluster: &mut Script, member: usize) -> Concerns {
    match cluster.reports(member).into_iter().next() {
        Some(Report::Noticed(noticed)) => noticed.concerns,
        _ => Concerns::default(),
    }
}

/// Returns the members that say that their state differs.
fn differing(cluster: &mut Script) -> Vec<usize> {
    cluster.pass(100 * MILLI);
    (0..3).filter(|member| concerns(cluster, *member).differs.is_some()).collect()
}

/// Returns true if any leader is primary, or answers a request, within two seconds.
fn is_served(cluster: &mut Script) -> bool {
    (0..100).any(|_| {
        for member in 0..3 {
            cluster.send(member, &first_request(1, b"small"));
        }
        cluster.pass(20 * MILLI);
        cluster.answers().iter().any(|answer| matches!(answer, Message::Reply { .. }))
            || cluster.leaders().any(leader::State::is_current)
    })
}

fn count(count: u8) -> Option<Answer> {
    Some(Answer::Reply([count].into()))
}

/// A cluster in which these members have a full disk, and that has counted to 1.
fn counting(leaders: usize, snapshot: u64, full: &[usize], primary: usize) -> Script {
    let mut cluster = Script::new(three_with(leaders, snapshot, WELL));
    for member in full {
        cluster.start_with_machine(*member, FULL);
    }
    cluster.elect(primary);
    assert_eq!(cluster.ask(b"small"), count(1));
    cluster
}

#[test]
fn whoever_panics_where_another_leader_applies_differs_and_a_restart_mends_it() {
    for (leaders, full) in [(2, &[1][..]), (2, &[0]), (3, &[0]), (3, &[0, 1]), (3, &[1, 2])] {
        let mut cluster = counting(leaders, 1, full, 0);
        assert_eq!(
            [cluster.ask(b"large"), cluster.ask(b"small")],
            [count(2), count(3)],
            "{full:?}"
        );
        assert_eq!(differing(&mut cluster), full);
        let backup = cluster.exchange(full[0], &Transfer::Want(Instance(0)));
        assert_matches!(&backup[..], [Transfer::Failed(why)] if why.contains("another state"));
        for member in full {
            cluster.start_with_machine(*member, WELL);
        }
        cluster.elect(full[0]);
        assert_eq!(
            (cluster.ask(b"small"), differing(&mut cluster)),
            (count(4), vec![]),
            "{full:?}"
        );
    }
}

#[test]
fn leaders_that_have_panicked_do_not_outvote_the_sound_one_with_their_digests() {
    let mut cluster = counting(3, NO_SNAPSHOTS, &[1, 2], 0);
    assert_eq!(cluster.ask(b"large"), count(2));
    cluster.pass(5 * SECOND);
    assert_eq!((cluster.ask(b"small"), differing(&mut cluster)), (count(3), vec![1, 2]));
}

#[test]
fn a_leader_that_differs_serves_nobody_even_alone_and_after_a_restart() {
    let mut cluster = counting(2, 1 << 20, &[1], 0);
    assert_eq!((cluster.ask(b"large"), differing(&mut cluster)), (count(2), vec![1]));
    cluster.kill(0);
    assert!(!is_served(&mut cluster));
    cluster.start_with_machine(1, FULL);
    assert!(!is_served(&mut cluster));
    assert_eq!(differing(&mut cluster), [1]);
    cluster.start_with_machine(1, WELL);
    assert_matches!(cluster.ask(b"small"), Some(Answer::Reply(it)) if it[0] >= 3);
    assert_eq!(cluster.leader(1).executor().panics().1, 0);
}

#[test]
fn a_panic_at_all_leaders_is_an_answer_and_a_silent_leader_delays_it_once() {
    let mut cluster = counting(3, 1, &[], 0);
    let poison = |cluster: &mut Script| {
        let began = cluster.now();
        assert_eq!(cluster.ask(b"poison"), Some(Answer::Panicked));
        (cluster.now() - began).as_millis() / 100
    };
    assert_eq!(poison(&mut cluster), 0);
    cluster.kill(2);
    assert_eq!([poison(&mut cluster), poison(&mut cluster)], [10, 0]);
    cluster.start_with_machine(2, WELL);
    cluster.elect(2);
    assert_eq!((cluster.ask(b"small"), differing(&mut cluster)), (count(2), vec![]));
}

/// Its client was told that the command has no effect, and never will have one.
#[test]
fn a_panic_of_most_leaders_is_final() {
    let mut cluster = counting(3, 1 << 20, &[0, 1], 0);
    cluster.kill(2);
    assert_eq!(cluster.ask(b"large"), Some(Answer::Panicked));
    cluster.start_with_machine(0, WELL);
    cluster.elect(0);
    assert_eq!((cluster.ask(b"small"), differing(&mut cluster)), (count(2), vec![]));
    cluster.start_with_machine(2, WELL);
    cluster.pass(500 * MILLI);
    assert_eq!(differing(&mut cluster), [2]);
    cluster.start_with_machine(2, WELL);
    cluster.elect(2);
    assert_eq!((cluster.ask(b"small"), differing(&mut cluster)), (count(3), vec![]));
}

#[test]
fn a_snapshot_with_a_difference_keeps_its_leader_out_until_it_is_removed() {
    let mut cluster = counting(2, 1 << 20, &[1], 1);
    cluster.kill(0);
    cluster.config.limits.snapshot = 1;
    cluster.start_with_machine(1, FULL);
    assert_eq!(cluster.ask(b"large"), Some(Answer::Panicked), "nobody knows better");
    assert_eq!(cluster.ask(b"small"), count(2));
    cluster.start_with_machine(0, WELL);
    cluster.pass(1500 * MILLI);
    assert_eq!(differing(&mut cluster), [1]);
    cluster.start_with_machine(1, WELL);
    cluster.pass(500 * MILLI);
    assert_eq!(differing(&mut cluster), [1]);
    let links = cluster.isolate(1);
    cluster.start_with_machine(1, WELL);
    assert_eq!(differing(&mut cluster), [1], "readers get its state before any peer has answered");
    cluster.repair(&links);
    cluster.kill(1);
    cluster.remove_snapshots(1);
    cluster.start_with_machine(1, WELL);
    cluster.elect(1);
    assert_eq!((cluster.ask(b"small"), differing(&mut cluster)), (count(4), vec![]));
}

#[test]
fn a_snapshot_from_after_the_mending_restart_is_not_doubted() {
    let mut cluster = counting(2, 1, &[1], 0);
    assert_eq!((cluster.ask(b"large"), differing(&mut cluster)), (count(2), vec![1]));
    let kept = |cluster: &Script| cluster.leader(1).snapshots().kept_until();
    let before = kept(&cluster);
    cluster.start_with_machine(1, WELL);
    cluster.pass(300 * MILLI);
    assert!(kept(&cluster) > before);
    cluster.start_with_machine(1, WELL);
    assert_eq!((cluster.ask(b"small"), differing(&mut cluster)), (count(3), vec![]));
}

#[test]
fn a_state_that_differs_is_not_rescued() {
    let mut config = three_members("rescue");
    config.members.truncate(1);
    let mut cluster = Cluster::start_with(config, WELL);
    let done = Client::new(&cluster.config).unwrap().propose(b"large", Duration::from_secs(60));
    let Ok(Outcome::Done(Done { instance, .. })) = done else { panic!("{done:?}") };
    cluster.stop();
    let file = cluster.folder.join(&cluster.config.members[0].data).join("leader/panics");
    std::fs::write(&file, format!("differs {}\n", instance.0)).unwrap();
    let read = |machine| Rescued::read(&cluster.config, &cluster.folder, "n1", &machine, false);
    assert_matches!(read(AnyStateMachine::new(FULL)), Err(RescueError::Differs(..)));
    assert_eq!(read(AnyStateMachine::new(WELL)).unwrap().commands, 1);
    std::fs::write(file, format!("outvoted {}\n", instance.0)).unwrap();
    assert_matches!(read(AnyStateMachine::new(WELL)), Err(RescueError::Differs(..)));
}

/// A host checks at each turn that its chain ends where its log ends.
#[test]
fn a_backup_in_the_turn_of_a_snapshot_leaves_it_the_right_chain() {
    let mut cluster = counting(3, 1, &[], 0);
    cluster.pass(100 * MILLI);
    let end = cluster.leader(0).learner().first_unchosen();
    for client in [2, 3] {
        cluster.send(0, &first_request(client, b""));
    }
    // The votes and the request for a backup wait for the same turn.
    cluster.pass(MILLI);
    cluster.pause(0);
    cluster.pass(5 * MILLI);
    cluster.send(0, &Transfer::Want(end.plus(2)));
    cluster.pass(MILLI);
    assert_eq!(cluster.leader(0).learner().first_unchosen(), end);
    cluster.resume(0);
    cluster.pass(20 * MILLI);
    assert_eq!(cluster.answers::<Transfer>(), [Transfer::Soon]);
    assert_eq!(cluster.leader(0).snapshots().kept_until(), end.next());
    cluster.restart(0);
    cluster.elect(0);
    assert_eq!(cluster.ask(b"small"), count(4));
}

/// A cluster whose first member is primary, and that has just given out a lock for four seconds.
fn locked(ahead: [i64; 3]) -> Script {
    let mut cluster = Script::new(members(3));
    for (member, ahead) in ahead.into_iter().enumerate() {
        cluster.step_clock(member, ahead);
    }
    cluster.elect(0);
    cluster.pass(1200 * MILLI);
    lock(&mut cluster);
    cluster
}

/// Takes a lock for four seconds.
fn lock(cluster: &mut Script) {
    let lock = KvOperation::Set {
        key: b"lock".into(),
        value: Vec::new(),
        condition: KvCondition::Absent,
        expire: Some(4 * SECOND),
    };
    assert!(cluster.ask(&KvOperation::encode(&[lock]).unwrap()).is_some());
}

/// Returns the number of keys at the primary.
fn keys(cluster: &Script) -> usize {
    let primary = cluster.leaders().find(|leader| leader.is_current()).unwrap();
    primary.executor().machine().downcast_ref::<KvStore>().unwrap().count()
}

fn step_clocks(cluster: &mut Script, millis: i64) {
    for member in 0..3 {
        cluster.step_clock(member, millis);
    }
}

fn restart_all(cluster: &mut Script) {
    for member in 0..3 {
        cluster.restart(member);
    }
}

/// Checks that the lock ends four seconds after this time.
fn lasts_its_time(cluster: &mut Script, began: Duration) {
    cluster.pass(began + 3900 * MILLI - cluster.now());
    assert_eq!(keys(cluster), 1);
    cluster.pass(200 * MILLI);
    assert_eq!(keys(cluster), 0);
}

#[test]
fn a_lock_lasts_its_time_when_all_clocks_step_and_the_primary_restarts() {
    for step in [-DAY, DAY] {
        let mut cluster = locked([0; 3]);
        let began = cluster.now();
        step_clocks(&mut cluster, step);
        cluster.pass(200 * MILLI);
        let clocks = concerns(&mut cluster, 0).clocks;
        assert_eq!(clocks.step, Some((step, 0)));
        assert!(clocks.time_ahead.is_some_and(|ahead| (ahead + step).abs() < 10), "{clocks:?}");
        cluster.restart(0);
        cluster.elect(0);
        lasts_at_least_its_time(&mut cluster, began);
        assert_eq!(
            concerns(&mut cluster, 0).clocks.time_ahead,
            None,
            "nothing waits for the time any more"
        );
    }
}

/// Returns the time by which the gateway tells how long a key has left.
fn time_for_clients(cluster: &mut Script) -> Duration {
    let primary = cluster.primary();
    match cluster.exchange(primary, &StatusRequest::Clocks(0))[..] {
        [Report::Clocks(clocks)] => clocks.time.unwrap(),
        _ => panic!("no time"),
    }
}

/// Checks that the lock ends four seconds after this time, or at most a stamp and an election later.
fn lasts_at_least_its_time(cluster: &mut Script, began: Duration) {
    cluster.pass(began + 3990 * MILLI - cluster.now());
    assert_eq!(keys(cluster), 1);
    cluster.pass(1500 * MILLI);
    assert_eq!(keys(cluster), 0);
}

#[test]
fn an_outage_extends_a_lock_whatever_the_clocks_say_afterwards() {
    for (step, snapshot) in [(-DAY, NO_SNAPSHOTS), (0, NO_SNAPSHOTS), (DAY, NO_SNAPSHOTS), (DAY, 1)]
    {
        let mut settings = members(3);
        settings.limits.snapshot = snapshot;
        let mut cluster = Script::new(settings);
        lock(&mut cluster);
        let began = cluster.now();
        cluster.pass(2500 * MILLI);
        let before = time_for_clients(&mut cluster);
        for member in 0..3 {
            cluster.kill(member);
        }
        let outage = 10 * SECOND;
        cluster.pass(outage);
        step_clocks(&mut cluster, step);
        for member in 0..3 {
            cluster.start(member);
        }
        assert!(time_for_clients(&mut cluster).abs_diff(before) < SECOND);
        lasts_at_least_its_time(&mut cluster, began + outage);
        cluster.finish();
        let end = cluster.leader(0).learner().first_unchosen();
        cluster.pass(3 * SECOND);
        assert_eq!(cluster.leader(0).learner().first_unchosen(), end, "no stamps without timers");
    }
}

#[test]
fn a_timer_from_a_log_without_stamps_keeps_its_deadline() {
    let mut cluster = Script::new(members(3));
    let date = time_for_clients(&mut cluster);
    let set = KvOperation::Set {
        key: b"lock".into(),
        value: Vec::new(),
        condition: KvCondition::Always,
        expire: Some(64 * SECOND),
    };
    let a_minute_ago = (date - 60 * SECOND).as_millis() as u64;
    let start = KvOperation::Start { timers: 1, time: a_minute_ago };
    assert!(cluster.ask(&KvOperation::encode(&[set, start]).unwrap()).is_some());
    let began = cluster.now();
    lasts_its_time(&mut cluster, began);
}

/// The followers may or may not have copied the jump of the cluster's time. Each round restarts them later.
#[test]
fn a_lock_lasts_its_time_when_all_members_restart_just_after_the_time_has_jumped() {
    for (step, delay) in
        [-DAY, DAY].into_iter().flat_map(|step| [20, 300, 550].map(|it| (step, it)))
    {
        let mut cluster = locked([0; 3]);
        step_clocks(&mut cluster, step);
        cluster.pass(3900 * MILLI);
        assert!(concerns(&mut cluster, 0).clocks.time_ahead.is_some());
        // The time jumps to the wall clock once the first lock has expired.
        while concerns(&mut cluster, 0).clocks.time_ahead.is_some() {
            cluster.pass(MILLI);
        }
        lock(&mut cluster);
        let began = cluster.now();
        cluster.pass(delay * MILLI);
        cluster.kill(0);
        for follower in [1, 2] {
            cluster.restart(follower);
        }
        lasts_at_least_its_time(&mut cluster, began);
    }
}

#[test]
fn a_lock_lasts_its_time_under_a_primary_with_another_clock_and_that_is_reported() {
    for ahead in [-DAY, DAY] {
        let mut cluster = locked([0, ahead, 0]);
        let began = cluster.now();
        let offsets = concerns(&mut cluster, 0).clocks.offsets;
        assert!(
            matches!(offsets[..], [(Party::Leader(LeaderId(1)), by)] if (by - ahead).abs() < 10)
        );
        cluster.elect(1);
        lasts_its_time(&mut cluster, began);
    }
}

#[test]
fn a_tick_leaves_the_only_waiting_place_to_its_command() {
    let mut settings = three_with(3, 1 << 20, Diary::default());
    settings.limits.waiting = 1;
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    assert!(cluster.ask(b"").is_some());
}

#[test]
fn the_time_of_the_log_goes_on_evenly_through_steps_and_restarts() {
    let mut cluster = Script::new(three_with(3, 1 << 20, Diary::default()));
    let mut seconds = Vec::new();
    for (step, restarts) in [(0, false), (DAY, false), (-2 * DAY, false), (0, true), (0, false)] {
        step_clocks(&mut cluster, step);
        if restarts {
            restart_all(&mut cluster);
        }
        cluster.pass(2 * SECOND);
        let Some(Answer::Reply(diary)) = cluster.ask(b"") else { panic!("no time") };
        let millis = str::from_utf8(&diary).unwrap().split_whitespace().next_back().unwrap();
        seconds.push(millis.parse::<u64>().unwrap() / 1000);
    }
    let is_even = |pair: &[u64]| (pair[0] + 1..=pair[0] + 3).contains(&pair[1]);
    assert!(seconds.windows(2).all(is_even), "{seconds:?}");
}

#[test]
fn a_command_that_waits_for_a_new_cluster_gets_the_newest_version() {
    let mut cluster = Script::new(three_with(3, NO_SNAPSHOTS, Sum::<2>::default()));
    let first_reply = (0..2000).find_map(|_| {
        for member in 0..3 {
            cluster.send(member, &first_request(1, b""));
        }
        cluster.pass(MILLI);
        cluster.answers().into_iter().find_map(|answer| match answer {
            Message::Reply { done, .. } => Some(done.answer),
            _ => None,
        })
    });
    let in_version_2 = [&2_u32.to_le_bytes()[..], &2_u64.to_le_bytes()].concat();
    assert_eq!(first_reply, Some(Answer::Reply(in_version_2.into())));
}

/// It may have applied the command before its restart, so the primary cannot go on without its word.
#[test]
fn after_a_panic_the_primary_waits_no_longer_than_its_only_follower_applies_its_log() {
    let mut cluster = counting(3, 1 << 20, &[], 0);
    // With the takeover, the log has a hundred entries.
    for _ in 0..99 {
        cluster.ask(b"small");
    }
    cluster.isolate(2);
    cluster.members[1].machine.apply = 60 * MILLI;
    cluster.start_with_machine(1, WELL);
    let began = cluster.now();
    assert_eq!(cluster.ask(b"poison"), Some(Answer::Panicked));
    let took = cluster.now() - began;
    // It gives the silent leader a second more.
    assert!((6000 * MILLI..7200 * MILLI).contains(&took), "{took:?}");
}

/// Otherwise it would save its wrong state in a snapshot, and a restart would not mend it.
#[test]
fn a_leader_whose_commands_panic_the_second_time_differs_though_no_peer_remembers_them() {
    let mut settings = members(3);
    settings.program = Program::Fragile(Features::default());
    settings.limits.snapshot = 2000;
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    cluster.members[2].machine.apply = 200 * MILLI;
    for _ in 0..40 {
        cluster.put();
    }
    cluster.pass(200 * MILLI);
    (0..2).for_each(|member| cluster.restart(member));
    cluster.pass(MILLI);
    cluster.primary();
    let since = |member| cluster.leader(member).executor().machine().skipped().since();
    let remembered_from = since(0).min(since(1));
    cluster.members[2].software.is_ailing = true;
    cluster.until(|cluster| cluster.leader(2).executor().panics().0.iter().any(|it| it.again));
    cluster.members[2].software.is_ailing = false;
    cluster.members[2].machine.apply = Duration::ZERO;
    cluster.pass(3 * SECOND);
    let differs = concerns(&mut cluster, 2).differs;
    assert!(differs.is_some_and(|at| at < remembered_from), "{differs:?} {remembered_from}");
    cluster.restart(2);
    cluster.finish();
}
