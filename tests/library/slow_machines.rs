//! Tests that a slow state machine silences nobody, and that a primary waits for its followers.

use std::assert_matches;
use std::io::{Read, Write};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use synod_machine::kv::KvCommand;
use synod_paxos::{
    AnyStateMachine, ClientId, Command, Context, Instance, Message, Outcome, RequestId,
    RestoreError, Stance, StateMachine,
};

use super::script::{MILLI, SECOND, Script, members, scenario};
use crate::client::Client;
use crate::client::status_client::StatusClient;
use crate::env::buggify::{Buggify, Site};
use crate::fixtures::common::Cluster;
use crate::host::liveness::keep_alive::MAX_BUSY;
use crate::model::simulation::Options;
use crate::model::simulation::clients::client::Pace;
use crate::model::simulation::cluster::machines::Program;
use crate::model::simulation::cluster::settings::Settings;
use crate::model::simulation::mutants::ShellFault;
use crate::status::Report;
use crate::storage::disk_machine::{DiskError, DiskMachine};

/// With these sites, a few dozen commands fill a backlog.
const SMALL_BACKLOG: [Site; 4] =
    [Site::FewEarlyDecrees, Site::ShortPages, Site::ShortResends, Site::ShortSlices];

/// Starts three members with the timing of a file that names none, of which the first is primary. They take these times
/// for a command.
fn taking(times: [Duration; 3], fault: Option<ShellFault>) -> Script {
    let mut settings = members(3);
    for (machine, time) in settings.machines.iter_mut().zip(times) {
        machine.apply = time;
    }
    let mut options = Options::default();
    options.0.fault = fault;
    let mut cluster = Script::of(&scenario(settings), options);
    set_times(&mut cluster, [Duration::ZERO; 3]);
    cluster.elect(0);
    set_times(&mut cluster, times);
    cluster
}

fn set_times(cluster: &mut Script, times: [Duration; 3]) {
    for (member, time) in cluster.members.iter_mut().zip(times) {
        member.machine.apply = time;
    }
}

/// Adds a client that keeps this number of requests open.
fn add_load(cluster: &mut Script, at_once: usize, pause: Duration) {
    cluster.add_client(Pace { at_once, pause, ..Pace::PROBE });
}

/// Returns how many decrees a follower has applied less than the first leader.
fn lag(cluster: &Script, member: usize) -> u64 {
    let end = |member| cluster.leader(member).learner().first_unchosen().0;
    end(0).saturating_sub(end(member))
}

/// Lets the third member miss more than a thousand decrees, and repairs its links.
fn fall_behind(cluster: &mut Script) {
    cluster.elect(0);
    let links = cluster.isolate(2);
    cluster.add_client(Pace { at_once: 8, commands: 3000, pause: MILLI, ..Pace::PROBE });
    cluster.until(|cluster| cluster.done().count() == 3000);
    assert!(lag(cluster, 2) > 1000);
    cluster.repair(&links);
}

fn findings(reports: Vec<Report>) -> Vec<String> {
    let all = reports.into_iter().filter_map(|report| match report {
        Report::Noticed(noticed) => Some(noticed.findings),
        _ => None,
    });
    all.flatten().map(|finding| finding.name).collect()
}

#[test]
fn a_primary_with_a_long_command_is_not_deposed() {
    let has_stayed = |fault| {
        let mut cluster = taking([2 * SECOND; 3], fault);
        let elections = cluster.elections().len();
        add_load(&mut cluster, 4, MILLI);
        let is_sound = cluster.try_pass(9 * SECOND).is_ok();
        is_sound && cluster.done().count() >= 3 && cluster.elections().len() == elections
    };
    assert!(has_stayed(None));
    assert!(!has_stayed(Some(ShellFault::NoKeepAlive)));
}

/// Without a bound for a step, the first answer would wait for the last command of its batch.
#[test]
fn a_primary_with_many_commands_answers_each_as_it_goes() {
    let longest_pause = |fault| {
        let mut cluster = taking([Duration::ZERO; 3], fault);
        let elections = cluster.elections().len();
        // Only after quick commands does a primary take many at once.
        cluster.add_client(Pace { at_once: 300, commands: 600, pause: MILLI / 100, ..Pace::PROBE });
        cluster.until(|cluster| cluster.done().count() == 600);
        set_times(&mut cluster, [10 * MILLI; 3]);
        add_load(&mut cluster, 300, MILLI / 100);
        cluster.pass(4 * SECOND);
        assert_eq!(cluster.elections().len(), elections, "{fault:?}: {:?}", cluster.elections());
        let mut answers: Vec<Duration> = cluster.done().map(|(_, done)| done).collect();
        answers.sort_unstable();
        answers.push(cluster.now());
        answers.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap()
    };
    assert!(longest_pause(None) < 50 * MILLI);
    assert!(longest_pause(Some(ShellFault::UnboundedSteps)) > SECOND / 2);
}

/// Each command that it takes must be applied, also after its client has given up, and again after a restart.
#[test]
fn a_primary_that_has_applied_nothing_yet_takes_few_commands() {
    let mut cluster = taking([80 * MILLI; 3], None);
    add_load(&mut cluster, 300, MILLI / 100);
    let mut most = 0;
    for _ in 0..100 {
        cluster.pass(10 * MILLI);
        most = most.max(cluster.leader(0).unanswered(false).0);
    }
    assert!((2..=32).contains(&most), "{most}");
}

/// Once it wins, it proposes them all. Later commands would wait until those are applied.
#[test]
fn a_candidate_takes_as_few_commands_as_a_primary() {
    let mut cluster = taking([80 * MILLI; 3], None);
    for member in 1..3 {
        cluster.slow_down(member, 100 * MILLI);
    }
    cluster.kill(0);
    let candidate = |cluster: &Script| {
        (1..3).find(|member| matches!(cluster.leader(*member).stance(), Stance::Candidate(_)))
    };
    cluster.until(|cluster| candidate(cluster).is_some());
    let member = candidate(&cluster).unwrap();
    let put = KvCommand::Put { key: b"key".to_vec(), value: Vec::new() }.encode().unwrap();
    for sequence in 0..300 {
        let id = RequestId { client: ClientId::original(7), sequence };
        let command = Command { id, acknowledged: 0, payload: put.clone().into() };
        cluster.send(member, &Message::Request(command));
    }
    // The first one is its own takeover.
    cluster.until(|cluster| cluster.leader(member).unanswered(false).0 > 1);
    cluster.pass(20 * MILLI);
    let leader = cluster.leader(member);
    assert_matches!(leader.stance(), Stance::Candidate(_));
    let (taken, _) = leader.unanswered(false);
    assert!((2..=32).contains(&taken), "{taken}");
}

#[test]
fn a_slow_primary_answers_a_repeated_read_once() {
    let mut cluster = taking([2 * SECOND; 3], None);
    let get = KvCommand::Get { key: b"key".to_vec() }.encode().unwrap();
    let read = |sequence| {
        let id = RequestId::of_read(7, sequence);
        Message::Request(Command { id, acknowledged: 0, payload: get.clone().into() })
    };
    for sequence in 0..3 {
        cluster.send(0, &read(sequence));
    }
    for _ in 0..20 {
        cluster.pass(20 * MILLI);
        cluster.send(0, &read(2));
    }
    cluster.pass(5 * SECOND);
    assert_eq!(cluster.answers::<Message>().len(), 3);
}

#[test]
fn a_leader_tells_its_status_in_the_middle_of_a_command() {
    let mut cluster = taking([2 * SECOND; 3], None);
    add_load(&mut cluster, 4, MILLI);
    cluster.pass(SECOND);
    assert_eq!(findings(cluster.reports(0)), ["busy"]);
}

#[test]
fn a_primary_that_hangs_in_a_command_is_replaced_after_ten_seconds() {
    let mut cluster = taking([3 * MAX_BUSY, Duration::ZERO, Duration::ZERO], None);
    let elections = cluster.elections().len();
    add_load(&mut cluster, 1, SECOND);
    let took = cluster.until(|cluster| cluster.elections().len() > elections);
    assert!((MAX_BUSY..MAX_BUSY + 3 * SECOND).contains(&took), "{took:?}");
}

#[test]
fn a_primary_waits_for_two_slow_followers_and_hurries_on_once_they_are_fast() {
    let mut cluster = taking([Duration::ZERO, 20 * MILLI, 20 * MILLI], None);
    add_load(&mut cluster, 8, 2 * MILLI);
    cluster.pass(SECOND);
    let burst = lag(&cluster, 1);
    assert!(burst > 100, "{burst}");
    assert!(findings(cluster.reports(0)).contains(&"held-back".to_owned()));

    let done = cluster.done().count();
    cluster.until(|cluster| lag(cluster, 1) < 60);
    assert!(cluster.done().count() > done, "it serves while they catch up");
    for _ in 0..50 {
        cluster.pass(100 * MILLI);
        assert!((10..=70).contains(&lag(&cluster, 1)), "{}", lag(&cluster, 1));
    }

    set_times(&mut cluster, [Duration::ZERO; 3]);
    cluster.pass(2 * SECOND);
    let done = cluster.done().count();
    cluster.pass(200 * MILLI);
    assert!(cluster.done().count() > done + 100);
}

#[test]
fn a_primary_serves_while_a_follower_that_has_restarted_applies_its_log_again() {
    let mut settings = members(2);
    settings.machines.iter_mut().for_each(|machine| machine.apply = 50 * MILLI);
    let mut cluster = Script::new(settings);
    cluster.elect(0);
    for _ in 0..60 {
        cluster.put();
    }
    cluster.members[1].machine.apply = 100 * MILLI;
    add_load(&mut cluster, 4, MILLI);
    cluster.pass(4 * SECOND);
    assert!(findings(cluster.reports(0)).contains(&"held-back".to_owned()));
    cluster.restart(1);
    cluster.pass(SECOND);
    let took = cluster.put();
    assert!(took < 2 * SECOND && lag(&cluster, 1) > 20, "{took:?}");
}

/// Their windows shrink, so the log is suddenly far beyond what they have room for.
#[test]
fn a_primary_serves_while_followers_that_have_become_slower_apply_their_backlogs() {
    let mut cluster = taking([Duration::ZERO, 20 * MILLI, 20 * MILLI], None);
    add_load(&mut cluster, 1, 10 * MILLI);
    cluster.pass(6 * SECOND);
    set_times(&mut cluster, [Duration::ZERO, 150 * MILLI, 150 * MILLI]);
    cluster.pass(SECOND);
    let (before, done) = (lag(&cluster, 1), cluster.done().count());
    cluster.pass(3 * SECOND);
    assert!(cluster.done().count() >= done + 5, "{}", cluster.done().count() - done);
    assert!((15..before).contains(&lag(&cluster, 1)), "{} after {before}", lag(&cluster, 1));
}

#[test]
fn one_slow_follower_holds_nobody_back_and_does_not_become_primary() {
    for is_orderly in [false, true] {
        let mut cluster = taking([Duration::ZERO, Duration::ZERO, 100 * MILLI], None);
        add_load(&mut cluster, 8, 4 * MILLI);
        cluster.pass(2 * SECOND);
        assert!(lag(&cluster, 2) > 300, "{}", lag(&cluster, 2));
        if is_orderly {
            cluster.stop(0);
        } else {
            cluster.kill(0);
        }
        assert!(cluster.put() < SECOND);
        assert_eq!(cluster.primary(), 1);
    }
}

/// If it dropped the pages beyond the limit of its backlog, it would get one page for each repetition of the answer.
#[test]
fn a_follower_with_a_full_backlog_takes_all_that_it_has_asked_for() {
    let buggify = Buggify::of(SMALL_BACKLOG);
    let mut cluster = Script::new(Settings { buggify, ..members(3) });
    fall_behind(&mut cluster);
    let took = cluster.until(|cluster| lag(cluster, 2) == 0);
    assert!(took < SECOND / 2, "{took:?}");
}

/// The last page of an answer often overtakes others. A timeout after each such answer would add up to seconds.
#[test]
fn a_follower_catches_up_quickly_over_a_link_that_reorders() {
    let mut settings = Settings { buggify: Buggify::of(SMALL_BACKLOG), ..members(3) };
    settings.network.jitter = MILLI;
    let mut cluster = Script::new(settings);
    fall_behind(&mut cluster);
    let took = cluster.until(|cluster| lag(cluster, 2) == 0);
    assert!(took < SECOND / 2, "{took:?}");
}

/// It asks for more as soon as it has room, and does not wait for a heartbeat.
#[test]
fn a_follower_with_a_full_backlog_never_runs_dry() {
    let buggify = Buggify::of(SMALL_BACKLOG);
    let mut cluster = Script::new(Settings { buggify, ..members(3) });
    fall_behind(&mut cluster);
    let behind = lag(&cluster, 2) as u32;
    cluster.members[2].machine.apply = MILLI / 2;
    let took = cluster.until(|cluster| lag(cluster, 2) == 0);
    assert!(took < behind * MILLI / 2 + 100 * MILLI, "{took:?} for {behind} decrees");
}

/// A machine on disk that only lists the sizes of its batches.
struct Batches {
    open: usize,
    finished: Arc<Mutex<Vec<usize>>>,
}

impl DiskMachine for Batches {
    const NAME: &str = "batches";
    type View = ();

    fn applied(&self) -> Result<Instance, DiskError> {
        Ok(Instance(0))
    }

    fn apply(&mut self, _: Context, _: &[u8]) -> Result<Vec<u8>, DiskError> {
        self.open += 1;
        Ok(Vec::new())
    }

    fn finish_batch(&mut self) -> Result<(), DiskError> {
        self.finished.lock().unwrap().push(std::mem::take(&mut self.open));
        Ok(())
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

#[test]
fn a_machine_on_disk_finishes_a_batch_of_commands_in_the_turn_that_answers_them() {
    let finished = Arc::new(Mutex::new(Vec::new()));
    let list = Arc::clone(&finished);
    let machine =
        AnyStateMachine::on_disk(move |_| Ok(Batches { open: 0, finished: Arc::clone(&list) }));
    let mut cluster = Script::new(Settings { program: Program::Given(machine), ..members(1) });
    cluster.primary();
    add_load(&mut cluster, 8, MILLI / 100);
    for _ in 0..200 {
        cluster.pass(MILLI / 4);
        let stored: usize = finished.lock().unwrap().iter().sum();
        assert_eq!(stored as u64, cluster.leader(0).executor().count());
    }
    assert!(finished.lock().unwrap().iter().any(|commands| *commands > 1));
}

/// A [`Blocked`] machine waits for this lock in each command.
static BLOCK: Mutex<()> = Mutex::new(());

#[derive(Clone, Debug)]
struct Blocked;

impl StateMachine for Blocked {
    fn apply(&mut self, _: &[u8]) -> Vec<u8> {
        drop(BLOCK.lock());
        Vec::new()
    }

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(_: &[u8]) -> Result<Self, RestoreError> {
        Ok(Blocked)
    }
}

/// The simulator has no threads, so this runs real members.
#[test]
fn the_thread_of_the_keep_alive_answers_for_a_leader() {
    let within = 30 * SECOND;
    let cluster = Cluster::start("blocked", Blocked);
    let status = StatusClient::new(&cluster.config).unwrap();
    let mut client = Client::new(&cluster.config).unwrap();
    let blocked = BLOCK.lock().unwrap();
    let asking = std::thread::spawn(move || client.propose(b"wait", within));
    let began = Instant::now();
    let is_busy = || {
        let health = status.check_up(SECOND).unwrap().health(&cluster.config);
        health.findings.iter().any(|finding| finding.words.contains("busy with its state machine"))
    };
    let mut has_answered = false;
    while !has_answered && began.elapsed() < within {
        has_answered = is_busy();
    }
    drop(blocked);
    assert!(has_answered);
    assert_matches!(asking.join().unwrap(), Ok(Outcome::Done(_)));
}
