//! Tests of members that run inside another program, and of a client that many threads and tasks share.

use std::assert_matches;
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::thread;
use std::time::{Duration, Instant};

use synod_machine::Ledger;
use synod_machine::kv::{KvCommand, KvStore};
use synod_paxos::{Answer, AnyStateMachine, Outcome, Rejected, RequestId, State, Unknown};

use crate::client::change::Change;
use crate::client::driver::ClientError;
use crate::client::health::judge;
use crate::client::status_client::StatusClient;
use crate::client::{Client, MOST_BYTES, MOST_REQUESTS, Pending, SharedClient};
use crate::env::SystemRandom;
use crate::fixtures::common::{Cluster, Temporary, alone, three_members};
use crate::fixtures::machines::{Bank, Diary, Touchy, WELL};
use crate::host::error::HostError;
use crate::member::{Conditions, Member};
use crate::membership::party::Party;
use crate::net::lossy::Losses;
use crate::net::pump::End;

/// A member saves some data when it stops. Dropping the member waits for this, so the member can start again at once.
#[test]
fn members_that_are_dropped_start_again_at_once() {
    let mut cluster = Cluster::start("dropped", KvStore::default());
    let mut client = Client::new(&cluster.config).unwrap();
    for round in 0..6_u8 {
        let put = KvCommand::Put { key: b"round".to_vec(), value: vec![round] };
        let outcome = client.propose(&put.encode().unwrap(), WITHIN).unwrap();
        assert!(matches!(outcome, Outcome::Done(_)), "round {round}: {outcome:?}");
        let place = usize::from(round % 3);
        drop(cluster.members.remove(place));
        let member = cluster.member(place);
        cluster.members.insert(place, member);
    }
}

/// The disk of a member is lost. The new journal of this member is refused by the others.
#[test]
fn a_program_learns_whether_its_member_takes_part() {
    let (config, folder) = (three_members("admitted"), Temporary::new("admitted"));
    let machine = AnyStateMachine::new(KvStore::default());
    let start = |name: &str| {
        Member::create(&config, &folder, name).unwrap();
        Member::start(&config, &folder, name, &machine).unwrap()
    };
    let mut first = start("n1");
    assert!(!first.takes_part(Duration::from_millis(10)).unwrap(), "it is alone");
    let mut others = ["n2", "n3"].map(start);
    for member in others.iter_mut().chain([&mut first]) {
        assert!(member.takes_part(WITHIN).unwrap());
    }
    drop(first);
    std::fs::remove_dir_all(folder.join("data/n1")).unwrap();
    let missing = Member::start(&config, &folder, "n1", &machine).unwrap_err().to_string();
    assert!(missing.contains("call `Member::create` once") && !missing.contains("--"), "{missing}");
    let refused = start("n1").takes_part(WITHIN).unwrap_err();
    assert!(matches!(refused.end, End::Turn(HostError::Lost { .. })), "{refused}");
    assert!(!refused.may_pass());
}

#[test]
fn a_machine_sees_the_same_place_and_time_after_a_restart() {
    let now = || std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    let (began, mut cluster) = (now(), Cluster::start("diary", Diary::default()));
    let (mut client, mut known) = (Client::new(&cluster.config).unwrap(), Vec::new());
    for _ in 0..3 {
        let Outcome::Done(done) = client.propose(b"note", WITHIN).unwrap() else {
            panic!("not done")
        };
        let Answer::Reply(reply) = done.answer else { panic!("no reply") };
        let told: Vec<u64> = String::from_utf8_lossy(&reply)
            .split_whitespace()
            .map(|it| it.parse().unwrap())
            .collect();
        let Some(&[instance, time]) = told.strip_prefix(&*known) else {
            panic!("{told:?} after {known:?}")
        };
        assert!(
            instance == done.instance.0 && (began..=now()).contains(&time),
            "{told:?} since {began}"
        );
        known = told;
        cluster.stop();
        cluster.start_all();
    }
}

#[test]
fn members_whose_roles_share_a_port_grow_from_one_to_three() {
    for has_keys in [false, true] {
        let mut members = three_members("ports").members;
        for member in &mut members {
            member.acceptor = member.leader.clone();
        }
        let port = members[0].leader.as_ref().unwrap().port();
        let file = crate::ClusterConfig::sample_at("shared", 1, || port).unwrap();
        let mut config: crate::ClusterConfig = file.parse().unwrap();
        let keys = Temporary::new("shared-keys");
        if has_keys {
            crate::config::key_file::KeyFile::draw(None)
                .unwrap()
                .write(&keys.join("keys"))
                .unwrap();
            config.set_key_file(&keys.join("keys"));
        }
        let mut cluster = Cluster::start_with(config, KvStore::default());
        for member in &members[1..] {
            let own = cluster.config.with_member(member.clone()).unwrap();
            Member::join(&own, &cluster.folder, &member.name).unwrap();
            cluster.members.push(
                Member::start(&own, &cluster.folder, &member.name, &cluster.machine).unwrap(),
            );
            cluster.config =
                Change::add(member).apply(&cluster.config, WITHIN, |_| {}).unwrap().config;
        }
        let found = StatusClient::new(&cluster.config).unwrap().status(WITHIN).unwrap();
        assert_eq!(found.iter().flatten().count(), 6);
        Change::remove("n1").without_spare().apply(&cluster.config, WITHIN, |_| {}).unwrap();
        let put = KvCommand::Put { key: b"a".to_vec(), value: Vec::new() }.encode().unwrap();
        let outcome = Client::new(&cluster.config).unwrap().propose(&put, WITHIN).unwrap();
        assert_matches!(outcome, Outcome::Done(_));
    }
}

#[test]
fn a_program_adds_and_removes_members_and_hears_of_it() {
    let mut cluster = Cluster::start("events", Touchy::new(|_| false));
    cluster.members.iter_mut().for_each(|member| assert!(member.takes_part(WITHIN).unwrap()));
    ask(&cluster, &[(b"one ", Some(b"one "))]);
    let spare = three_members("spare").members.remove(0);
    let fourth = crate::MemberConfig::new("n4", spare.leader, spare.acceptor);
    let own = cluster.config.with_member(fourth.clone()).unwrap();
    Member::join(&own, &cluster.folder, "n4").unwrap();
    let member = Member::start(&own, &cluster.folder, "n4", &cluster.machine).unwrap();
    Change::add(&fourth).apply(&cluster.config, WITHIN, |_| {}).unwrap();
    let list = Change::remove("n1").apply(&cluster.config, WITHIN, |_| {}).unwrap();
    assert_eq!(
        list.config.to_toml().parse::<crate::ClusterConfig>().unwrap().listed(),
        list.config.listed()
    );

    let listener = member.subscribe();
    let mut events = std::iter::repeat_with(|| listener.channel().recv_timeout(WITHIN).unwrap());
    let led =
        events.find(|it| it.epoch == 2 && it.primary.as_ref().is_some_and(|name| name != "n1"));
    assert_eq!(led.unwrap().members, ["n2", "n3", "n4"]);
    let outdated = StatusClient::new(&cluster.config).unwrap();
    outdated.survey(Duration::from_secs(2)).unwrap();
    assert!(outdated.later_config(&cluster.config).unwrap().member("n4").is_ok());
    cluster.members.drain(..2);
    ask(&cluster, &[(b"two", Some(b"one two"))]);
}

/// Sends commands, and checks each reply. The reply is `None` if the command makes the state machine panic.
fn ask(cluster: &Cluster, commands: &[(&[u8], Option<&[u8]>)]) {
    let mut client = Client::new(&cluster.config).unwrap();
    for (command, reply) in commands {
        let expected = reply.map_or(Answer::Panicked, |reply| Answer::Reply(reply.into()));
        match client.propose(command, WITHIN).unwrap() {
            Outcome::Done(done) => assert_eq!(done.answer, expected),
            other => panic!("{other:?}"),
        }
    }
}

const RESTART: &str = "all members start again";

#[test]
fn panics_at_earlier_commands_are_not_printed_again_after_a_restart() {
    let test = "panics_at_earlier_commands_are_not_printed_again_after_a_restart";
    let printed = alone(module_path!(), test, || {
        let mut cluster = Cluster::start("replayed", Touchy::new(|command| command == b"boom"));
        ask(&cluster, &[(b"one ", Some(b"one ")), (b"boom", None)]);
        cluster.stop();
        eprintln!("{RESTART}");
        cluster.start_all();
        ask(&cluster, &[(b"two", Some(b"one two"))]);
        cluster.stop();
    });
    let Some(printed) = printed else { return };
    let (before, after) = printed.split_once(RESTART).unwrap();
    let panics = |text: &str| text.matches("a command that this machine cannot stand").count();
    assert!(panics(before) > 0 && panics(after) == 0, "{printed}");
}

const WITHIN: Duration = Duration::from_secs(60);

/// Waits until a finding about the cluster's health contains these words.
fn wait_for_finding(cluster: &Cluster, words: &str) {
    let (status_client, start) = (StatusClient::new(&cluster.config).unwrap(), Instant::now());
    loop {
        let found = status_client.survey(Duration::from_secs(1)).unwrap();
        let found: Vec<_> = status_client.members().iter().cloned().zip(found).collect();
        let health = judge((&cluster.config.identity(), 4096), &found, &[]);
        if health.findings.iter().any(|finding| finding.words.contains(words)) {
            return;
        }
        assert!(start.elapsed() < WITHIN, "'{words}': {health:#?}");
    }
}

/// The state machine of a running cluster gets a name. The members restart one after the other, and at each time, only
/// members with the same name take part.
#[test]
fn members_with_different_machines_never_take_part_together() {
    let mut cluster = Cluster::start("machines", Ledger::default());
    let mut client = Client::new(&cluster.config).unwrap();
    let mut is_done = || matches!(client.propose(b"command", WITHIN).unwrap(), Outcome::Done(_));
    assert!(is_done());
    cluster.machine = AnyStateMachine::new(Bank::default());
    cluster.restart(0);
    let refused = "n1 does not take part before it has heard from an operator, as n2/leader runs the state machine \
                   kv, and not bank";
    wait_for_finding(&cluster, refused);
    assert!(is_done(), "by n2 and n3");
    cluster.restart(1);
    let refused = "n3 does not take part before it has heard from an operator, as n1/leader runs the state machine \
                   bank, and not kv";
    wait_for_finding(&cluster, refused);
    assert!(is_done(), "by n1 and n2");
    cluster.restart(2);
    wait_for_finding(&cluster, "3 of 3 acceptors answer");
    assert!(is_done());

    drop(cluster.members.pop());
    let kv = AnyStateMachine::new(Ledger::default());
    let refused = Member::start(&cluster.config, &cluster.folder, "n3", &kv).unwrap_err();
    let words = "with the state machine bank, and this program runs kv";
    assert!(refused.to_string().contains(words), "{refused}");
}

/// `synod init` tells to start `synod node`, which would apply an embedder's commands to a key-value store.
#[test]
fn a_machine_without_a_name_is_not_taken_for_the_key_value_store() {
    let mut cluster = Cluster::start("unnamed", WELL);
    wait_for_finding(&cluster, "3 of 3 acceptors answer");
    drop(cluster.members.pop());
    let start = |machine| Member::start(&cluster.config, &cluster.folder, "n3", &machine);
    let refused = start(AnyStateMachine::new(KvStore::default())).unwrap_err().to_string();
    assert!(refused.contains("state machine unnamed, and this program runs kv"), "{refused}");

    // It may still get a name, and then waits for a quorum of that name.
    let _named = start(AnyStateMachine::new(Bank::default())).unwrap();
    wait_for_finding(&cluster, "runs the state machine unnamed, and not bank");
}

/// Stops all members. Returns the commands that each leader has applied, in order.
fn histories(mut cluster: Cluster) -> Vec<Vec<Vec<u8>>> {
    let history = |state: State| {
        let leader = state.as_leader().unwrap();
        let payload = |instance| {
            let decree = leader.learner().get(instance).unwrap();
            decree.unwrap().payload.to_vec()
        };
        leader.executor().applied().iter().copied().map(payload).collect()
    };
    cluster.stop().into_iter().map(history).collect()
}

/// Waits until the background thread of a dropped client has ended.
fn has_ended<T>(thread: &Weak<T>) {
    let start = Instant::now();
    while thread.strong_count() > 0 {
        assert!(start.elapsed() < WITHIN, "the thread goes on");
        thread::yield_now();
    }
}

/// Each thread waits for an answer before it sends its next request. A datagram can carry requests of several threads.
#[test]
fn the_requests_of_eight_threads_are_done_once_and_in_order() {
    let cluster = Cluster::start("shared", Ledger::default());
    let client = SharedClient::new(&cluster.config).unwrap();
    thread::scope(|scope| {
        for number in 0..8 {
            let client = client.clone();
            scope.spawn(move || {
                for round in 0..250 {
                    let command = format!("{number} {round}").into_bytes();
                    let pending = client.submit(&command, WITHIN).unwrap();
                    let outcome = pending.wait();
                    assert!(matches!(outcome, Outcome::Done(_)), "{number} {round}: {outcome:?}");
                    assert!(pending.request().is_some());
                }
            });
        }
    });
    drop(client);
    let histories = histories(cluster);
    let longest = histories.iter().max_by_key(|history| history.len()).unwrap();
    let mut rounds: BTreeMap<&[u8], Vec<&[u8]>> = BTreeMap::new();
    for command in longest {
        let (number, round) = command.split_at(2);
        rounds.entry(number).or_default().push(round);
    }
    let all: Vec<String> = (0..250).map(|round| round.to_string()).collect();
    assert_eq!((longest.len(), rounds.len()), (2_000, 8));
    assert!(rounds.values().all(|it| it.iter().copied().eq(all.iter().map(|it| it.as_bytes()))));
}

/// At first no datagram of a client arrives, so only the primary's own client can be served.
#[test]
fn a_member_s_client_reaches_it_without_a_socket_and_the_others_with_one() {
    let config = three_members("own-client");
    let folder = Temporary::new("own-client");
    let losses = Arc::new(Losses::new(Arc::new(SystemRandom)));
    losses.set(Party::Client, 100);
    let conditions = Conditions { losses: Some(Arc::clone(&losses)), ..Conditions::default() };
    let machine = AnyStateMachine::new(Ledger::default());
    let members = ["n1", "n2", "n3"].map(|name| {
        Member::create(&config, &folder, name).unwrap();
        Member::start_with(&config, &folder, name, &machine, &conditions).unwrap()
    });
    let clients = members.each_ref().map(|member| member.client().unwrap());
    let mut pending = clients.each_ref().map(|client| client.submit(b"one", WITHIN).unwrap());
    let first = run([poll_fn(|context| {
        let mut polled = pending.iter_mut().map(|pending| Pin::new(pending).poll(context));
        polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
    })]);
    assert_matches!(first[..], [Outcome::Done(_)]);

    losses.set(Party::Client, 0);
    let mut positions = pending.map(|pending| match pending.wait() {
        Outcome::Done(done) => done.position,
        other => panic!("{other:?}"),
    });
    positions.sort_unstable();
    assert_eq!(positions, [0, 1, 2]);

    let [stopped, _others @ ..] = members;
    drop(stopped);
    let outcome = clients[0].submit(b"two", WITHIN).unwrap().wait();
    assert_matches!(&outcome, Outcome::Done(done) if done.position == 3);
}

/// Wakes this test's executor, and tells it which task to poll.
struct Task(usize, Sender<usize>);

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        // The send fails if the executor has already ended.
        let _ = self.1.send(self.0);
    }
}

/// Polls each future when it is woken, until all futures are ready.
pub(super) fn run<T>(futures: impl IntoIterator<Item = impl Future<Output = T>>) -> Vec<T> {
    let (tell, woken): (_, Receiver<usize>) = channel();
    let mut futures: Vec<_> = futures.into_iter().map(|it| Some(Box::pin(it))).collect();
    (0..futures.len()).for_each(|task| tell.send(task).unwrap());
    let mut ready = BTreeMap::new();
    while ready.len() < futures.len() {
        let task = woken.recv_timeout(WITHIN).expect("nobody is woken");
        let waker = Waker::from(Arc::new(Task(task, tell.clone())));
        let Some(future) = &mut futures[task] else { continue };
        if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            futures[task] = None;
            ready.insert(task, value);
        }
    }
    ready.into_values().collect()
}

#[test]
fn any_executor_can_poll_a_request_and_a_dropped_one_is_done_too() {
    let cluster = Cluster::start("futures", Ledger::default());
    let client = SharedClient::new(&cluster.config).unwrap();
    let tasks = (0..50_u8).map(|number| {
        let client = client.clone();
        async move {
            let first = client.submit(&[number, 0], WITHIN).unwrap().await;
            drop(client.submit(&[number, 1], WITHIN).unwrap());
            let last = client.submit(&[number, 2], WITHIN).unwrap().await;
            [first, last]
        }
    });
    let outcomes = run(tasks);
    assert_eq!(outcomes.len(), 50);
    assert!(outcomes.iter().flatten().all(|it| matches!(it, Outcome::Done(_))), "{outcomes:?}");
    // The client's thread ends only after the dropped requests have been answered too.
    let thread = client.thread();
    drop(client);
    has_ended(&thread);
    let histories = histories(cluster);
    assert_eq!(histories.iter().map(Vec::len).max(), Some(150));
}

#[test]
fn a_shared_client_tells_why_a_full_store_refuses() {
    let mut config = three_members("shared-full");
    config.members.truncate(1);
    config.set_store_limit(1_000);
    let cluster = Cluster::start_with(config, KvStore::default());
    let client = SharedClient::new(&cluster.config).unwrap();
    let refusal = |key: &[u8]| {
        let put = KvCommand::Put { key: key.to_vec(), value: vec![0; 2_000] }.encode().unwrap();
        let pending = client.submit(&put, WITHIN).unwrap();
        assert_eq!(matches!(pending.wait(), Outcome::Done(_)), pending.store_full().is_none());
        pending.store_full()
    };
    assert_eq!(refusal(b"first"), None);
    let full = refusal(b"second").expect("the first put has filled the store");
    assert!(full.bytes > 2_000 && full.limit == 1_000 && !full.is_quota, "{full:?}");
}

/// In this test, no member is running.
#[test]
fn requests_without_an_answer_end_in_time_and_so_does_the_thread() {
    let client = SharedClient::new(&three_members("nobody")).unwrap();
    let start = Instant::now();
    let within = [400, 10, 200].map(Duration::from_millis);
    let pending = within.map(|within| client.submit(b"command", within).unwrap());
    let thread = client.thread();
    drop(client);
    for index in [1, 2, 0] {
        assert_eq!(pending[index].wait(), Outcome::Rejected(Rejected::Unreachable));
        let late = start.elapsed().saturating_sub(within[index]);
        assert!(start.elapsed() >= within[index] && late < Duration::from_secs(5), "{late:?}");
        assert_eq!(pending[index].request(), None);
    }
    has_ended(&thread);
}

/// In this test, no member is running, and two callers wait for the same request.
#[test]
fn each_caller_of_a_request_has_a_deadline_of_its_own() {
    let soon = Duration::from_millis(50);
    for within in [[soon, WITHIN], [WITHIN, soon]] {
        let client = SharedClient::new(&three_members("impatient")).unwrap();
        let name = RequestId::default();
        let both = within.map(|within| client.ask_again(name, b"once", within).unwrap());
        let (hasty, patient) = if within[0] == soon { (0, 1) } else { (1, 0) };
        let start = Instant::now();
        while both[hasty].request().is_none() {
            assert!(start.elapsed() < WITHIN / 2, "it waits for the other's deadline");
            thread::yield_now();
        }
        assert_eq!(both[hasty].wait(), Outcome::Unknown(Unknown::Silence));
        assert_eq!(both[patient].request(), None, "it still waits");
    }
}

#[test]
fn waiting_requests_are_bounded_in_number_and_in_bytes() {
    let client = SharedClient::new(&three_members("bounded")).unwrap();
    let submit = |client: &SharedClient, size| client.submit(&vec![0; size], WITHIN);
    let large = 32 * 1024;
    let some: Vec<Pending> =
        (0..MOST_BYTES / large).map(|_| submit(&client, large).unwrap()).collect();
    let refused = submit(&client, 1).unwrap_err();
    assert!(matches!(refused, ClientError::Full { bytes: MOST_BYTES, .. }), "{refused}");
    let more = (some.len()..MOST_REQUESTS).map(|_| submit(&client, 0).unwrap());
    let all: Vec<Pending> = some.into_iter().chain(more.collect::<Vec<_>>()).collect();
    let refused = submit(&client, 0).unwrap_err();
    assert!(matches!(refused, ClientError::Full { requests: MOST_REQUESTS, .. }), "{refused}");
    drop(all);

    // Requests that have ended no longer count.
    let client = SharedClient::new(&three_members("roomy")).unwrap();
    for _ in 0..2 {
        let at_once = Duration::ZERO;
        let all = (0..MOST_REQUESTS).map(|_| client.submit(b"", at_once).unwrap());
        let all: Vec<Pending> = all.collect();
        assert!(all.iter().all(|pending| matches!(pending.wait(), Outcome::Rejected(_))));
    }
}

/// Another client repeats the request, as a client does after a restart. The test repeats one request that has ended,
/// and one that is still in progress.
#[test]
fn a_request_that_is_asked_again_by_its_name_is_done_once() {
    let cluster = Cluster::start("named", Ledger::default());
    let client = SharedClient::new(&cluster.config).unwrap();
    let first = client.submit(b"once", WITHIN).unwrap();
    let done = first.wait();
    let name = first.request().unwrap();
    assert_matches!(done, Outcome::Done(_));
    drop(client);
    let client = SharedClient::new(&cluster.config).unwrap();
    let both = [(); 2].map(|()| client.ask_again(name, b"once", WITHIN).unwrap());
    assert_eq!(both.map(|pending| pending.wait()), [done.clone(), done.clone()]);
    let mut other = Client::new(&cluster.config).unwrap();
    assert_eq!(other.ask_again(name, b"once", WITHIN).unwrap(), done);
    assert_eq!(other.last_request(), Some(name));
    let named = other.name(WITHIN).unwrap();
    let more = client.ask_again(named, b"more", WITHIN).unwrap();
    let done = more.wait();
    assert_matches!(done, Outcome::Done(_));
    assert_eq!(
        (other.ask_again(named, b"more", WITHIN).unwrap(), more.request()),
        (done, Some(named))
    );
    drop(client);
    let histories = histories(cluster);
    assert_eq!(histories.iter().map(Vec::len).max(), Some(2));
}
