//! Tests of what an application does beside its member, on real sockets and disks.

use std::assert_matches;
use std::fs;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::members::run;
use crate::env::Environment;
use crate::fixtures::common::{Cluster, Temporary, three_members};
use crate::fixtures::machines::Sizes;
use crate::member::Installation;
use crate::model::lab::processes::free_ports;
use crate::storage::disk_machine::OnDisk;
use crate::storage::snapshots::{PREFIX, is_snapshot};
use crate::*;

const WITHIN: Duration = Duration::from_secs(30);

fn done(client: &mut Client, command: &[u8]) -> Done {
    match client.propose(command, WITHIN).unwrap() {
        Outcome::Done(done) => done,
        other => panic!("{other:?}"),
    }
}

fn last(member: &Member) -> String {
    member.reader::<Sizes>().current().wait(WITHIN).unwrap().0.last().unwrap().clone()
}

/// An election may have followed the last command, and has an entry too.
fn last_size(member: &Member) -> usize {
    let view = member.reader::<Sizes>().current().wait(WITHIN).unwrap();
    view.0.iter().rev().find_map(|it| it.parse().ok()).unwrap()
}

#[test]
fn each_member_shows_what_is_done_and_without_a_quorum_only_what_it_has() {
    let mut cluster = Cluster::start("looks", Sizes::default());
    assert!(run(cluster.members.iter().map(Member::ready)).iter().all(Result::is_ok));
    let mut client = Client::new(&cluster.config).unwrap();
    for size in 1..20 {
        let instance = done(&mut client, &vec![0; size]).instance;
        assert_eq!(last_size(&cluster.members[size % 3]), size);
        let looks = run(cluster.members.iter().map(|it| it.reader::<Sizes>().after(instance)));
        assert!(looks.iter().all(|it| it.as_ref().unwrap().0.contains(&size.to_string())));
    }
    cluster.members.truncate(1);
    let reader = cluster.members[0].reader::<Sizes>();
    assert!(reader.stale().wait(WITHIN).unwrap().0.contains(&"19".to_owned()));
    let mistaken = cluster.members[0].reader::<KvStore>().stale().wait(WITHIN);
    assert_matches!(mistaken, Err(LookError::OtherType(_)));
    assert_eq!(reader.current().wait(Duration::from_millis(50)).unwrap_err(), LookError::Timeout);
    let waiting = reader.current();
    cluster.members.clear();
    assert_eq!(waiting.wait(WITHIN).unwrap_err(), LookError::Ended);
    assert_eq!(reader.stale().wait(WITHIN).unwrap_err(), LookError::Ended);
}

#[test]
fn a_command_arrives_whole_up_to_the_limit_of_its_machine() {
    let (large, usual) =
        (Cluster::start("large", Sizes::default()), Cluster::start("usual", KvStore::default()));
    let command = |size| (0..size).map(|at| (at % 251) as u8).collect::<Vec<_>>();
    let mut client = Client::new(&large.config).unwrap();
    for size in [32_768, 32_769, 32_800, LARGEST_COMMAND - 1, LARGEST_COMMAND] {
        let hash = blake3::hash(&command(size));
        assert_eq!(
            done(&mut client, &command(size)).answer,
            Answer::Reply(hash.as_bytes()[..].into())
        );
        assert!(large.members.iter().all(|member| last_size(member) == size));
    }
    for (config, size) in
        [(&large.config, LARGEST_COMMAND + 1), (&usual.config, 32_769), (&usual.config, 100_000)]
    {
        let outcome = Client::new(config).unwrap().propose(&command(size), WITHIN).unwrap();
        assert_eq!(outcome, Outcome::Rejected(Rejected::TooLarge), "{size}");
    }
}

#[test]
fn a_learner_becomes_primary_only_once_it_is_promoted() {
    let cluster = Cluster::start("learner", Sizes::default());
    let (n4, own) = new_learner(&cluster);
    let learner = Member::start(&own, &cluster.folder, "n4", &cluster.machine).unwrap();
    let apply = |change: Change| change.apply(&cluster.config, WITHIN, |_| {});

    let list = apply(Change::add_learner(&n4)).unwrap();
    assert!(list.members[3].learner && list.members[3].acceptor.is_none());
    assert!(learner.takes_part(WITHIN).unwrap());
    for name in ["n2", "n1", "n3"] {
        apply(Change::hand_over(name)).unwrap();
        assert_eq!(last(&learner), name);
    }
    let refused = apply(Change::hand_over("n4")).unwrap_err().to_string();
    assert!(refused.contains("promote"), "{refused}");

    let list = apply(Change::promote(&n4)).unwrap();
    assert!(!list.members[3].learner && list.members[3].acceptor.is_some());
    apply(Change::hand_over("n4")).unwrap();
    assert_eq!(last(&cluster.members[0]), "n4");
}

/// What a test sees of its machines on disk, and does to them.
#[derive(Default)]
pub(super) struct Probe {
    /// The member and the instance of each call of `apply` that has succeeded.
    calls: Vec<(String, u64)>,
    full: Option<&'static str>,
    /// The number of the next calls of `view` that fail.
    failing_views: usize,
}

/// A file with the instance of each command.
pub(super) struct Listed(PathBuf, Arc<Mutex<Probe>>);

impl Listed {
    pub(super) fn machine(probe: Arc<Mutex<Probe>>) -> AnyStateMachine {
        AnyStateMachine::on_disk(move |folder| Ok(Listed(folder.join("list"), Arc::clone(&probe))))
    }

    fn list(&self) -> Result<Vec<u64>, DiskError> {
        let text = fs::read_to_string(&self.0).unwrap_or_default();
        Ok(text.lines().map(str::parse).collect::<Result<_, _>>()?)
    }
}

impl DiskMachine for Listed {
    const NAME: &str = "listed";
    type View = Vec<u64>;

    fn applied(&self) -> Result<Instance, DiskError> {
        Ok(Instance(self.list()?.last().map_or(0, |last| last + 1)))
    }

    fn apply(&mut self, context: Context, _: &[u8]) -> Result<Vec<u8>, DiskError> {
        let member =
            self.0.ancestors().nth(3).and_then(|it| it.file_name()?.to_str()).unwrap_or("");
        let mut probe = self.1.lock().unwrap();
        if probe.full == Some(member) {
            return Err("no space is left".into());
        }
        probe.calls.push((member.to_owned(), context.instance.0));
        writeln!(
            fs::File::options().create(true).append(true).open(&self.0)?,
            "{}",
            context.instance.0
        )?;
        Ok(context.instance.to_string().into_bytes())
    }

    fn query(&self, command: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        match command {
            b"panic" => panic!("a fault of the state machine"),
            b"fail" => Err("a fault of the state machine".into()),
            _ => Ok(None),
        }
    }

    fn view(&self) -> Result<Vec<u64>, DiskError> {
        let mut probe = self.1.lock().unwrap();
        if probe.failing_views > 0 {
            probe.failing_views -= 1;
            return Err("too many open files".into());
        }
        self.list()
    }

    fn save(view: &Vec<u64>, to: &mut dyn Write) -> Result<(), DiskError> {
        Ok(view.iter().try_for_each(|instance| writeln!(to, "{instance}"))?)
    }

    fn restore(folder: &Path, from: &mut dyn Read) -> Result<(), DiskError> {
        Ok(std::io::copy(from, &mut fs::File::create(folder.join("list"))?).map(drop)?)
    }
}

#[test]
fn a_machine_on_disk_gets_only_what_it_lacks_and_its_failure_stops_one_member() {
    let (probe, mut config) = (Arc::new(Mutex::new(Probe::default())), three_members("on-disk"));
    config.limits.snapshot = 2_000;
    let mut cluster = Cluster::start_any(config, Listed::machine(Arc::clone(&probe)));
    let (mut client, mut all) = (Client::new(&cluster.config).unwrap(), Vec::new());
    let mut add = |count| {
        all.extend((0..count).map(|_| done(&mut client, &[0; 100]).instance.0));
        all.clone()
    };
    let list =
        |member: &Member| Vec::clone(&member.reader::<Vec<u64>>().current().wait(WITHIN).unwrap());

    assert_eq!(add(50), list(&cluster.members[0]));
    probe.lock().unwrap().full = Some("n1");
    add(1);
    let failed = run([cluster.members[0].failure()]).remove(0);
    assert!(failed.to_string().contains("no space is left") && failed.may_pass(), "{failed}");
    add(3);
    probe.lock().unwrap().full = None;
    cluster.restart(0);
    assert_eq!(add(50), list(&cluster.members[0]));
    let calls = std::mem::take(&mut probe.lock().unwrap().calls);
    assert!(calls.iter().filter(|(member, _)| member == "n1").is_sorted_by(|one, next| one < next));

    // The machine loses all of its files, and then the member misses what the others trim.
    for missed in [0, 100] {
        drop(cluster.members.remove(0));
        fs::remove_dir_all(cluster.folder.join("data/n1/machine")).unwrap();
        let expected = add(missed);
        cluster.members.insert(0, cluster.member(0));
        assert_eq!(expected, list(&cluster.members[0]));
    }
}

#[test]
fn a_read_that_fails_stops_no_member() {
    let cluster = Cluster::start_any(three_members("failed-read"), Listed::machine(Arc::default()));
    let mut client = Client::new(&cluster.config).unwrap();
    for read in [&b"panic"[..], b"fail"] {
        let Outcome::Done(answered) = client.read(read, WITHIN).unwrap() else { panic!() };
        assert_eq!(answered.answer, Answer::Panicked);
    }
    let instance = done(&mut client, b"").instance;
    for member in &cluster.members {
        assert_eq!(*member.reader::<Vec<u64>>().current().wait(WITHIN).unwrap(), [instance.0]);
    }
}

#[test]
fn a_snapshot_whose_view_fails_takes_a_later_one() {
    let probe = Arc::new(Mutex::new(Probe { failing_views: 2, ..Probe::default() }));
    let mut machine = Listed::machine(probe);
    machine.apply(b"").unwrap();
    let frozen = machine.frozen();
    let on_disk = OnDisk::of(&frozen).unwrap();
    let error = on_disk.save(&mut |_| Ok(())).unwrap_err();
    assert_eq!((error.to_string().as_str(), on_disk.failure()), ("too many open files", None));
    assert_eq!(frozen.snapshot(), b"0\n");
}

/// Panics in all functions that change nothing, and that a leader calls between commands.
#[derive(Clone)]
struct Brittle;

impl StateMachine for Brittle {
    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        command.to_vec()
    }

    fn query(&self, _: &[u8], _: &mut Vec<u8>) -> bool {
        panic!("query")
    }

    fn due(&self, _: Duration) -> Option<Vec<u8>> {
        panic!("due")
    }

    fn elected(&self, _: &str) -> Option<Vec<u8>> {
        panic!("elected")
    }

    fn may_grow(&self, _: &[u8]) -> bool {
        panic!("may_grow")
    }

    fn footprint(&self) -> u64 {
        panic!("footprint")
    }

    fn size(&self) -> u64 {
        panic!("size")
    }

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(_: &[u8]) -> Result<Self, RestoreError> {
        Ok(Brittle)
    }
}

#[test]
fn a_panic_in_a_function_that_changes_nothing_stops_no_member() {
    let mut config = three_members("brittle");
    config.limits.snapshot = 100;
    let cluster = Cluster::start_with(config, Brittle);
    let mut client = Client::new(&cluster.config).unwrap();
    let Outcome::Done(read) = client.read(b"", WITHIN).unwrap() else { panic!() };
    assert_eq!(read.answer, Answer::Panicked);
    assert_eq!(done(&mut client, &[7; 200]).answer, Answer::Reply([7; 200].into()));
    for member in &cluster.members {
        member.reader::<Brittle>().current().wait(WITHIN).unwrap();
    }
}

#[test]
fn a_rolling_restart_keeps_the_replies_of_a_machine_on_disk() {
    let mut cluster = Cluster::start_any(three_members("replies"), Listed::machine(Arc::default()));
    let mut client = Client::new(&cluster.config).unwrap();
    let first = done(&mut client, b"");
    let name = client.last_request().unwrap();
    for place in 0..3 {
        cluster.members[place].reader::<Vec<u64>>().current().wait(WITHIN).unwrap();
        cluster.restart(place);
    }
    let again = Client::new(&cluster.config).unwrap().ask_again(name, b"", WITHIN).unwrap();
    assert_eq!(again, Outcome::Done(first));
}

/// A learner of this cluster, which has not been started.
fn new_learner(cluster: &Cluster) -> (MemberConfig, ClusterConfig) {
    let mut places =
        free_ports(2).unwrap().into_iter().map(|port| format!("127.0.0.1:{port}").parse().unwrap());
    let n4 = MemberConfig::new("n4", places.next(), places.next());
    let own = cluster.config.with_member(n4.clone()).unwrap();
    Member::join(&own, &cluster.folder, "n4").unwrap();
    (n4, own)
}

#[test]
fn a_learner_that_runs_an_acceptor_gets_a_new_disk() {
    let cluster = Cluster::start("new-disk", Sizes::default());
    let (n4, own) = new_learner(&cluster);
    let start = || Member::start(&own, &cluster.folder, "n4", &cluster.machine).unwrap();
    let learner = start();
    Change::add_learner(&n4).apply(&cluster.config, WITHIN, |_| {}).unwrap();
    drop(learner);
    fs::remove_dir_all(cluster.folder.join(&n4.data)).unwrap();
    Member::join(&own, &cluster.folder, "n4").unwrap();
    let _learner = start();
    let list = Change::replace_at(&n4).apply(&cluster.config, WITHIN, |_| {}).unwrap();
    assert!(list.members[3].learner && list.members[3].acceptor.is_none());
}

/// Sends commands until this member has a snapshot on disk.
fn await_snapshot(cluster: &Cluster, name: &str) {
    let folder = cluster.folder.join("data").join(name).join("leader");
    let is_full = |entry: fs::DirEntry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        name.starts_with(PREFIX) && is_snapshot(&name)
    };
    let mut client = Client::new(&cluster.config).unwrap();
    let deadline = Instant::now() + WITHIN;
    while !fs::read_dir(&folder).unwrap().flatten().any(is_full) {
        assert!(Instant::now() < deadline);
        done(&mut client, &[0; 200]);
    }
}

/// A state machine that cannot be restored until [`HAS_ROOM`] is set. Only one test uses it.
#[derive(Clone)]
struct Bulky;

static HAS_ROOM: AtomicBool = AtomicBool::new(false);

impl StateMachine for Bulky {
    fn apply(&mut self, _: &[u8]) -> Vec<u8> {
        Vec::new()
    }

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(_: &[u8]) -> Result<Self, RestoreError> {
        HAS_ROOM.load(Ordering::Relaxed).then_some(Bulky).ok_or(RestoreError::new("no room"))
    }
}

/// Other refusals are final after three seconds, so this test needs more. It only waits in that time.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn a_promotion_waits_for_a_learner_that_is_behind() {
    let mut config = three_members("slow-learner");
    config.limits.snapshot = 100;
    let mut cluster = Cluster::start_with(config, Bulky);
    // After a restart, the leaders have only their snapshots to give.
    HAS_ROOM.store(true, Ordering::Relaxed);
    ["n1", "n2", "n3"].into_iter().for_each(|name| await_snapshot(&cluster, name));
    cluster.stop();
    cluster.start_all();
    HAS_ROOM.store(false, Ordering::Relaxed);

    let (n4, own) = new_learner(&cluster);
    let _learner = Member::start(&own, &cluster.folder, "n4", &cluster.machine).unwrap();
    let deadline = Instant::now() + WITHIN;
    while MemberList::ask(&cluster.config, WITHIN).unwrap().members.len() < 4 {
        assert!(Instant::now() < deadline);
        Change::add_learner(&n4)
            .apply(&cluster.config, Duration::from_secs(1), |_| {})
            .unwrap_err();
    }
    let mistaken = Change::add(&n4).apply(&cluster.config, WITHIN, |_| {}).unwrap_err();
    assert!(mistaken.to_string().contains("Change::promote"), "{mistaken}");
    let began = Instant::now();
    let within = Duration::from_secs(4);
    let refused = Change::promote(&n4).apply(&cluster.config, within, |_| {}).unwrap_err();
    assert!(
        began.elapsed() >= within && refused.to_string().contains("n4 has not caught up"),
        "{refused}"
    );

    HAS_ROOM.store(true, Ordering::Relaxed);
    let list = Change::promote(&n4).apply(&cluster.config, WITHIN, |_| {}).unwrap();
    assert!(!list.members[3].learner);
}

#[test]
fn a_start_without_room_for_the_state_may_pass_and_keeps_its_snapshot() {
    let mut config = three_members("no-room");
    config.limits.snapshot = 100;
    let mut cluster = Cluster::start_any(config, Listed::machine(Arc::default()));
    await_snapshot(&cluster, "n1");
    drop(cluster.members.remove(0));
    fs::remove_dir_all(cluster.folder.join("data/n1/machine")).unwrap();

    // An empty machine opens, and a restored one does not.
    let cramped = AnyStateMachine::on_disk(|folder| match folder.join("list") {
        list if list.exists() => Err("no space is left".into()),
        list => Ok(Listed(list, Arc::default())),
    });
    let error = Member::start(&cluster.config, &cluster.folder, "n1", &cramped).unwrap_err();
    let words = error.to_string();
    assert!(
        error.may_pass() && words.contains("no space is left") && !words.contains("remove"),
        "{words}"
    );
    assert!(!cluster.member(0).reader::<Vec<u64>>().current().wait(WITHIN).unwrap().is_empty());
}

#[test]
fn the_folder_of_a_view_outlasts_its_machine() {
    let (sender, folders) = crossbeam_channel::unbounded();
    let machine = AnyStateMachine::on_disk(move |folder| {
        sender.send(folder.to_owned())?;
        Ok(Listed(folder.join("list"), Arc::default()))
    });
    let place = OnDisk::of(&machine).and_then(OnDisk::place);
    drop(machine);
    let folder = folders.recv().unwrap();
    assert!(folder.exists());
    drop(place);
    assert!(!folder.exists());
}

#[test]
fn a_configuration_from_code_is_checked_as_a_file_is() {
    type Mistake = fn(&mut ClusterConfig);
    let in_identity: [(Mistake, &str); 3] = [
        (
            |config| config.members[1].name = "node 0".to_owned(),
            "'node 0' cannot be the name of a member",
        ),
        (|config| config.cluster = "a.b".to_owned(), "'a.b' cannot be the name of a cluster"),
        (|config| config.limits.lease = 1, "take a lease of at least"),
    ];
    let elsewhere: [(Mistake, &str); 4] = [
        (|config| config.members[1].data = "data/n1".into(), "data = \"data/n1\" is given twice"),
        (|config| config.limits.window = 0, "window = 0: 0: take 1 to"),
        (|config| config.datagram = Some(10), "datagram = 10"),
        (|config| config.timing.heartbeat = Some(WITHIN..WITHIN), "take an election of at least"),
    ];
    let mut good = three_members("checked");
    good.set_store_limit(u64::MAX);
    let base = Temporary::new("checked");
    let refuses = |(mistake, words): (Mistake, &str),
                   call: &dyn Fn(&ClusterConfig) -> Result<(), MemberError>| {
        let mut config = good.clone();
        mistake(&mut config);
        let error = call(&config).unwrap_err().to_string();
        assert!(error.contains(words) && !error.contains("line "), "{error}");
    };
    for case in in_identity.into_iter().chain(elsewhere) {
        refuses(case, &|config| Member::create(config, &base, "n1"));
    }
    for case in elsewhere {
        refuses(case, &|config| Member::join(config, &base, "n1"));
    }
    assert!(!base.join("data").exists());
    Member::create(&good, &base, "n1").unwrap();
    for case in elsewhere {
        refuses(case, &|config| {
            Member::start(config, &base, "n1", &AnyStateMachine::default()).map(drop)
        });
    }
}

#[test]
fn a_cluster_that_was_founded_without_a_check_opens_again() {
    let mut config = three_members("unchecked");
    config.limits.snapshot = 1;
    for (number, member) in config.members.iter_mut().enumerate() {
        member.name = format!("shop.node {number}");
    }
    let folder = Temporary::new("unchecked");
    for member in &config.members {
        let environment = Environment::system();
        Installation::new(&config, &folder, &member.name, &environment)
            .unwrap()
            .create_journals()
            .unwrap();
    }
    let machine = AnyStateMachine::new(Sizes::default());
    let mut cluster = Cluster { config, members: Vec::new(), machine, folder };
    cluster.start_all();
    done(&mut Client::new(&cluster.config).unwrap(), b"one");
    Change::hand_over("shop.node 2").apply(&cluster.config, WITHIN, |_| {}).unwrap();
    cluster.stop();

    cluster.config.limits.waiting = 1 << 21;
    Member::join(&cluster.config, &cluster.folder, "shop.node 0").unwrap();
    cluster.members = vec![cluster.member(0), cluster.member(1)];
    let sizes = cluster.members[0].reader::<Sizes>().current().wait(WITHIN).unwrap();
    assert!(sizes.0.contains(&"3".to_owned()));
    let mut new = cluster.config.members[2].clone();
    new.name = "n4".to_owned();
    assert!(cluster.config.with_member(new.clone()).is_ok());
    new.name = "n.4".to_owned();
    assert!(cluster.config.with_member(new).is_err());
}
