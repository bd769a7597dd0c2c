//! Tests of what an application does beside its member, on real sockets and disks.

use std::fs;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::common::{Cluster, three_members};
use super::members::run;
use crate::model::lab::processes::free_ports;
use crate::storage::disk_machine::OnDisk;
use crate::*;

const WITHIN: Duration = Duration::from_secs(30);

/// Lists the size of each command, and the primaries.
#[derive(Clone, Debug, Default)]
struct Sizes(Vec<String>);

impl StateMachine for Sizes {
    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        let name = command.strip_prefix(b"elected ").map(|name| name.escape_ascii().to_string());
        self.0.push(name.unwrap_or_else(|| command.len().to_string()));
        blake3::hash(command).as_bytes().to_vec()
    }

    fn elected(&self, member: &str) -> Option<Vec<u8>> {
        Some(format!("elected {member}").into_bytes())
    }

    fn largest_command(&self) -> usize {
        LARGEST_COMMAND
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.join(" ").into_bytes()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        Ok(Sizes(String::from_utf8_lossy(snapshot).split_whitespace().map(str::to_owned).collect()))
    }
}

fn done(client: &mut Client, command: &[u8]) -> Done {
    match client.propose(command, WITHIN).unwrap() {
        Outcome::Done(done) => done,
        other => panic!("{other:?}"),
    }
}

fn last(member: &Member) -> String {
    member.reader::<Sizes>().current().wait(WITHIN).unwrap().0.last().unwrap().clone()
}

#[test]
fn each_member_shows_what_is_done_and_without_a_quorum_only_what_it_has() {
    let mut cluster = Cluster::start("looks", Sizes::default());
    assert!(run(cluster.members.iter_mut().map(Member::ready)).iter().all(Result::is_ok));
    let mut client = Client::new(&cluster.config).unwrap();
    for size in 1..20 {
        let instance = done(&mut client, &vec![0; size]).instance;
        assert_eq!(last(&cluster.members[size % 3]), size.to_string());
        let looks = run(cluster.members.iter().map(|it| it.reader::<Sizes>().after(instance)));
        assert!(looks.iter().all(|it| it.as_ref().unwrap().0.contains(&size.to_string())));
    }
    cluster.members.truncate(1);
    let reader = cluster.members[0].reader::<Sizes>();
    assert!(reader.stale().wait(WITHIN).unwrap().0.contains(&"19".to_owned()));
    let mistaken = cluster.members[0].reader::<KvStore>().stale().wait(WITHIN);
    assert!(matches!(mistaken, Err(LookError::OtherType(_))));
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
        assert!(large.members.iter().all(|member| last(member) == size.to_string()));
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
    let mut places =
        free_ports(2).unwrap().into_iter().map(|port| format!("127.0.0.1:{port}").parse().unwrap());
    let n4 = MemberConfig::new("n4", places.next(), places.next());
    let own = cluster.config.with_member(n4.clone()).unwrap();
    Member::join(&own, &cluster.folder, "n4").unwrap();
    let mut learner = Member::start(&own, &cluster.folder, "n4", &cluster.machine).unwrap();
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
}

/// A file with the instance of each command.
pub(super) struct Listed(PathBuf, Arc<Mutex<Probe>>);

impl Listed {
    pub(super) fn machine(probe: Arc<Mutex<Probe>>) -> AnyStateMachine {
        AnyStateMachine::on_disk(move |folder| Ok(Listed(folder.join("list"), Arc::clone(&probe))))
    }
}

impl DiskMachine for Listed {
    const NAME: &str = "listed";
    type View = Vec<u64>;

    fn applied(&self) -> Result<Instance, DiskError> {
        Ok(Instance(self.view()?.last().map_or(0, |last| last + 1)))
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
        Ok(Vec::new())
    }

    fn view(&self) -> Result<Vec<u64>, DiskError> {
        Ok(fs::read_to_string(&self.0)
            .unwrap_or_default()
            .lines()
            .map(str::parse)
            .collect::<Result<_, _>>()?)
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
