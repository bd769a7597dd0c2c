//! A program embeds members with the builder, typed commands and readers. These clusters are real, on loopback.

use std::assert_matches;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::env::task::{block_for, block_on};
use crate::fixtures::common::Temporary;
use crate::model::lab::processes::free_ports;
use crate::model::simulation::cluster::environment::Seeded;
use crate::net::lossy::Losses;
use crate::*;

const WITHIN: Duration = Duration::from_secs(60);

/// Keeps the numbers that it gets, in order.
#[derive(Default, Serialize, Deserialize)]
struct Notes {
    numbers: Vec<u32>,
    #[serde(skip)]
    clones: Arc<AtomicUsize>,
}

impl Clone for Notes {
    fn clone(&self) -> Self {
        self.clones.fetch_add(1, Ordering::Relaxed);
        Notes { numbers: self.numbers.clone(), clones: Arc::clone(&self.clones) }
    }
}

#[derive(Serialize, Deserialize)]
enum Ask {
    Add(u32),
    Time,
}

impl TypedMachine for Notes {
    const NAME: &str = "notes";
    type Command = Ask;
    /// The number of notes, or the time in milliseconds.
    type Reply = u64;

    fn apply(&mut self, context: Context, command: Ask) -> u64 {
        let Ask::Add(number) = command else { return context.time.as_millis() as u64 };
        self.numbers.push(number);
        self.numbers.len() as u64
    }

    fn query(&self, context: Context, command: &Ask) -> Option<u64> {
        matches!(command, Ask::Time).then_some(context.time.as_millis() as u64)
    }
}

fn notes() -> Typed<Notes> {
    Typed(Notes::default())
}

fn client_of(member: &Member) -> TypedClient<Ask, u64> {
    member.client().unwrap().typed().with_timeout(WITHIN)
}

fn numbers_at(member: &Member) -> Vec<u32> {
    member.reader::<Typed<Notes>>().read(|notes, _| notes.numbers.clone()).wait(WITHIN).unwrap()
}

/// Four machines, each with an address and a folder.
struct Site {
    folder: Temporary,
    addresses: BTreeMap<&'static str, String>,
    key: SecretKey,
}

const FOUNDERS: [&str; 3] = ["n1", "n2", "n3"];

impl Site {
    fn new() -> Self {
        let addresses = free_ports(4).unwrap().into_iter().map(|port| format!("127.0.0.1:{port}"));
        let addresses = ["n1", "n2", "n3", "n4"].into_iter().zip(addresses).collect();
        Site { folder: Temporary::new("site"), addresses, key: SecretKey::generate().unwrap() }
    }

    fn builder(&self) -> ClusterBuilder {
        ClusterConfig::builder("notes").key(self.key.clone())
    }

    fn founders(&self) -> ClusterBuilder {
        FOUNDERS
            .iter()
            .fold(self.builder(), |builder, name| builder.founder(name, &self.addresses[name]))
    }

    fn contact(&self, name: &str) -> ClusterBuilder {
        self.builder().contact(&self.addresses[name])
    }

    fn start(&self, builder: &ClusterBuilder, name: &str) -> Task<Result<Member, MemberError>> {
        builder.start(name, &self.addresses[name], self.folder.join(name), notes())
    }

    fn found(&self) -> [Member; 3] {
        FOUNDERS.map(|name| self.start(&self.founders(), name).wait().unwrap())
    }

    fn found_alone(&self, builder: &ClusterBuilder) -> Result<Member, MemberError> {
        builder.found_alone("n1", &self.addresses["n1"], self.folder.join("n1"), notes()).wait()
    }

    fn join(&self, builder: &ClusterBuilder, name: &str) -> Member {
        let member = self.start(builder, name).wait().unwrap();
        member.ask_to_join(WITHIN).wait().unwrap();
        assert!(member.takes_part(WITHIN).unwrap());
        member
    }

    fn lose_disk(&self, member: Member) {
        let folder = self.folder.join(member.name());
        drop(member);
        fs::remove_dir_all(folder).unwrap();
    }
}

#[track_caller]
fn assert_says(error: impl ToString, words: &str) {
    let error = error.to_string();
    assert!(error.contains(words), "{error}");
    assert!(
        !error.contains("synod ") && !error.contains(" --join"),
        "it advises a command: {error}"
    );
}

#[test]
fn one_call_founds_restarts_joins_and_comes_back_with_a_new_disk() {
    let site = Site::new();
    let [n1, n2, n3] = site.found();
    assert_eq!(client_of(&n1).propose(&Ask::Add(7)).wait().unwrap(), 1);

    // The socket and the folder are free while the stopped member still exists.
    n2.shutdown().wait();
    let n2 = site.join(&site.builder(), "n2");

    site.lose_disk(n3);
    let n3 = site.start(&site.founders(), "n3").wait().unwrap();
    assert!(!n3.takes_part(Duration::ZERO).unwrap());
    n3.ask_to_join(WITHIN).wait().unwrap();
    n3.ask_to_join(WITHIN).wait().unwrap();

    let n4 = site.join(&site.contact("n3"), "n4");
    assert_eq!([&n2, &n3, &n4].map(numbers_at), [[7]; 3]);
    let namesake = Site::new();
    let copy = namesake.start(&site.contact("n3"), "n2").wait().unwrap();
    assert_says(copy.ask_to_join(WITHIN).wait().unwrap_err(), "another n2 runs at");
    let misnamed = site.builder().start("n5", "127.0.0.1:1", site.folder.join("n4"), notes());
    assert_says(misnamed.wait().unwrap_err(), "another member than n5");
    let saved = fs::read_to_string(site.folder.join("n4/cluster.toml")).unwrap();
    assert!(!(saved + &n4.config().to_toml()).contains(&site.key.reveal()));

    let config = site.contact("n4").ask(WITHIN).wait().unwrap();
    let left = Admin::new(&config).change(Change::remove("n1"), WITHIN).wait().unwrap();
    assert_eq!(left.members.len(), 3);
    let health = n2.admin().check_up(WITHIN).wait().unwrap();
    assert_ne!(health.verdict, HealthState::Down, "{health:?}");
    for failure in [block_on(n1.while_primary(|_| async {})), block_on(n1.ready()).unwrap_err()] {
        assert!(failure.is_removed());
        assert_says(failure, "was removed");
    }
}

#[test]
fn a_lost_disk_that_nobody_could_tell_of_is_refused_later_and_joins_at_its_next_start() {
    let site = Site::new();
    let [n1, n2, n3] = site.found();
    assert!([&n1, &n2, &n3].iter().all(|member| member.takes_part(WITHIN).unwrap()));
    drop((n1, n2));
    site.lose_disk(n3);
    let [n3, _n1] = ["n3", "n1"].map(|name| site.start(&site.founders(), name).wait().unwrap());
    let failure = block_for(WITHIN, n3.failure()).unwrap();
    assert!(!failure.is_removed());
    assert_says(failure, "its disk is lost");
    drop(n3);
    let _n2 = site.start(&site.founders(), "n2").wait().unwrap();
    site.join(&site.founders(), "n3");
}

#[test]
fn founders_may_restart_before_the_last_one_comes() {
    let site = Site::new();
    let quorums = Quorums::Sizes { phase1: 3, phase2: 2 };
    let builder = site.founders().adjust(move |config| config.quorums = quorums.clone());
    let start = |name| site.start(&builder, name).wait().unwrap();
    let [n1, n2] = ["n1", "n2"].map(start);
    let peers = site.folder.join("n2/data/n2/leader/peers");
    while !fs::read_to_string(&peers).is_ok_and(|remembered| remembered.contains("n1/leader")) {
        assert!(!n1.takes_part(Duration::from_millis(10)).unwrap());
    }
    drop(n1);
    let members = [start("n1"), n2, start("n3")];
    assert!(members.iter().all(|member| member.takes_part(WITHIN).unwrap()));
}

#[test]
fn a_first_start_that_was_cut_short_is_repeated() {
    let site = Site::new();
    let n1 = site.folder.join("n1");
    let interrupted = site.builder().founder("n1", &site.addresses["n1"]).build().unwrap();
    Member::create(&interrupted, &n1, "n1").unwrap();
    let _n1 = site.found_alone(&site.builder()).unwrap();

    drop(site.start(&site.contact("n1"), "n2").wait().unwrap());
    fs::remove_file(site.folder.join("n2/cluster.toml")).unwrap();
    site.join(&site.contact("n1"), "n2");
}

#[test]
fn a_cluster_of_one_is_founded_only_on_request_and_goes_on_from_its_backup() {
    let site = Site::new();
    let alone = site.builder().founder("n1", &site.addresses["n1"]);
    assert_says(site.start(&alone, "n1").wait().unwrap_err(), "`found_alone`");
    drop(site.found_alone(&alone).unwrap());
    assert_says(site.found_alone(&alone).unwrap_err(), "has a member already");

    let n1 = site.start(&alone, "n1").wait().unwrap();
    client_of(&n1).propose(&Ask::Add(7)).wait().unwrap();
    let backup = site.folder.join("backup");
    n1.admin().save_backup(&backup, WITHIN).wait().unwrap();
    let id = n1.config().id;
    site.lose_disk(n1);

    let restore = |machine: AnyStateMachine| {
        alone.restore(&backup, "n1", &site.addresses["n1"], site.folder.join("n1"), machine).wait()
    };
    assert_says(restore(AnyStateMachine::new(KvStore::default())).unwrap_err(), "notes");
    let n1 = restore(notes().into()).unwrap();
    assert_ne!(n1.config().id, id);
    assert_eq!(numbers_at(&site.join(&site.contact("n1"), "n2")), [7]);
}

#[test]
fn founders_restart_at_new_addresses() {
    let mut site = Site::new();
    let members = site.found();
    client_of(&members[0]).propose(&Ask::Add(7)).wait().unwrap();
    drop(members);
    site.addresses = Site::new().addresses;
    assert_eq!(site.found().each_ref().map(numbers_at), [[7]; 3]);
}

#[test]
fn mistakes_in_a_builder_are_named() {
    let site = Site::new();
    let _n1 = site.found_alone(&site.builder()).unwrap();
    let n1 = &site.addresses["n1"];
    let other_key = SecretKey::generate().unwrap();
    for (builder, name, words) in [
        (ClusterConfig::builder("notes").contact(n1), "n2", "no keys"),
        (site.contact("n1").key(other_key), "n2", "does not accept the key"),
        (ClusterConfig::builder("other").key(site.key.clone()).contact(n1), "n2", "cluster notes"),
        (site.builder().contact("nowhere"), "n2", "'nowhere' is no address"),
        (site.contact("n1").adjust(|config| config.limits.window = 0), "n2", "window = 0"),
        (site.builder(), "n1", "is in use"),
    ] {
        assert_says(site.start(&builder, name).wait().unwrap_err(), words);
    }
    assert_says(site.founders().founder("n1", "127.0.0.1:1").build().unwrap_err(), "twice");
    assert_says("abc".parse::<SecretKey>().unwrap_err(), "64 hexadecimal digits");
    assert_eq!(format!("{}\r\n", site.key.reveal()).parse(), Ok(site.key.clone()));
    let [one, other] = [["a", "b"], ["b", "a"]].map(|names| {
        let founder =
            |builder: ClusterBuilder, name: &&str| builder.founder(name, &format!("{name}:1"));
        names.iter().fold(site.builder(), founder).build().unwrap()
    });
    assert_eq!(one, other);
}

#[test]
fn members_admit_each_other_by_pem_files() {
    let site = Site::new();
    let fixture =
        |name: &str| Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/pem").join(name);
    let load = |names: [&str; 3]| {
        let [authorities, chain, key] = names.map(fixture);
        PemCertificates::load(authorities, chain, key)
    };
    assert_says(load(["ca.pem", "member.pem", "stranger.key"]).unwrap_err(), "does not go with");
    assert_says(load(["ca.pem", "stranger.pem", "stranger.key"]).unwrap_err(), "would refuse it");
    assert_says(load(["member.key", "member.pem", "member.key"]).unwrap_err(), "BEGIN CERTIFICATE");

    // As an editor on Windows saves it.
    let authorities = site.folder.join("ca.pem");
    let text = fs::read_to_string(fixture("ca.pem")).unwrap();
    fs::write(&authorities, format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
    let own = PemCertificates::load(&authorities, fixture("member.pem"), fixture("member.key"));
    let own = Arc::new(own.unwrap());
    let builder = site.contact("n1").certificates(own.clone());
    let _n1 = site.found_alone(&builder).unwrap();
    let _n2 = site.join(&builder, "n2");

    let both = text + &fs::read_to_string(fixture("stranger.pem")).unwrap();
    let trusted_by_stranger = site.folder.join("both.pem");
    fs::write(&trusted_by_stranger, &both).unwrap();
    let stranger = PemCertificates::load(
        trusted_by_stranger,
        fixture("stranger.pem"),
        fixture("stranger.key"),
    );
    let stranger = builder.certificates(Arc::new(stranger.unwrap()));
    assert_says(stranger.ask(WITHIN).wait().unwrap_err(), "certificate");
    fs::write(&authorities, both).unwrap();
    own.reload().unwrap();
    assert_eq!(stranger.ask(WITHIN).wait().unwrap().members.len(), 2);
}

#[test]
fn bytes_that_are_no_command_never_reach_the_log_and_reads_get_the_time() {
    let site = Site::new();
    let member = site.found_alone(&site.builder()).unwrap();
    let client = client_of(&member);
    let reader = member.reader::<Typed<Notes>>();
    let written = client.propose(&Ask::Time).wait().unwrap();

    let stranger = member.client().unwrap().typed::<String, u64>();
    for proposal in [stranger.propose(&"Drop".to_owned()), stranger.read(&"Drop".to_owned())] {
        assert_matches!(proposal.wait(), Err(ProposeError::Rejected(Rejected::Malformed)));
    }
    let end = || reader.read(|_, context| context.instance).wait(WITHIN).unwrap();
    let before = end();
    // The time goes on although the log does not grow.
    while client.read(&Ask::Time).wait().unwrap() <= written + 100 {
        assert_eq!(end(), before);
    }
    let history = |client: &StatusClient| client.history(&client.members()[0], WITHIN);
    let (_, log) = member.admin().status(history).wait().unwrap();
    assert_eq!(log.iter().filter(|(decree, _)| decree.command().is_some()).count(), 1);
    assert!(
        member
            .metrics()
            .text()
            .contains("synod_primary{cluster=\"notes\",member=\"n1\",role=\"leader\"} 1\n")
    );
}

#[test]
fn a_reader_s_function_sees_the_state_without_a_clone() {
    let site = Site::new();
    let member = site.found_alone(&site.builder()).unwrap();
    let client = client_of(&member);
    let reader = member.reader::<Typed<Notes>>();
    let clones =
        || reader.read(|notes, _| notes.clones.load(Ordering::Relaxed)).wait(WITHIN).unwrap();
    let before = clones();
    let third = reader.wait_for(|notes, _| notes.numbers.get(2).copied());
    for number in [5, 6, 7] {
        client.propose(&Ask::Add(number)).wait().unwrap();
    }
    assert_eq!(third.wait(WITHIN), Ok(7));
    assert_eq!(clones(), before);

    let panics = reader.read_stale(|notes, _| notes.numbers[3]);
    assert_eq!(panics.wait(WITHIN), Err(LookError::Panicked));
    assert_matches!(
        member.reader::<Notes>().read(|_, _| ()).wait(WITHIN),
        Err(LookError::OtherType(_))
    );
    let capture = Arc::new(());
    let captured = Arc::clone(&capture);
    let given_up = reader.wait_for(move |_, _| (Arc::strong_count(&captured) == 0).then_some(()));
    // Orders are served in turn, and the log stands still. So the member is done with the first one after this.
    reader.read_stale(|_, _| ()).wait(WITHIN).unwrap();
    drop(given_up);
    assert_eq!(Arc::strong_count(&capture), 1);

    let never = reader.wait_for(|_, _| None::<()>);
    member.shutdown().wait();
    assert_eq!(never.wait(WITHIN), Err(LookError::Ended));
}

/// Stores the instance of a command, where it should store the next one. `Ask::Time` makes it panic.
struct OffByOne(Instance);

impl TypedDiskMachine for OffByOne {
    const NAME: &str = "notes";
    type Command = Ask;
    type Reply = u64;
    type View = ();

    fn applied(&self) -> Result<Instance, DiskError> {
        Ok(self.0)
    }

    fn apply(&mut self, context: Context, command: Ask) -> Result<u64, DiskError> {
        assert!(matches!(command, Ask::Add(_)), "no time");
        self.0 = context.instance;
        Ok(0)
    }

    fn view(&self) -> Result<(), DiskError> {
        Ok(())
    }

    fn save((): &(), _: &mut dyn std::io::Write) -> Result<(), DiskError> {
        Ok(())
    }

    fn restore(_: &Path, _: &mut dyn std::io::Read) -> Result<(), DiskError> {
        Ok(())
    }
}

#[test]
fn the_failure_of_a_machine_on_disk_names_its_cause() {
    for (command, words) in
        [(Ask::Add(1), "store `context.instance.next()`"), (Ask::Time, "panicked: no time")]
    {
        let site = Site::new();
        let machine = Typed::on_disk(|_| Ok(OffByOne(Instance(0))));
        let member =
            site.builder().found_alone("n1", &site.addresses["n1"], &*site.folder, machine);
        let member = member.wait().unwrap();
        let _unanswered = client_of(&member).propose(&command);
        assert_says(block_for(WITHIN, member.failure()).unwrap(), words);
    }
}

/// The primary is cut off, so its commands wait, and reach its successor once the cut has healed.
#[test]
fn a_deposed_primary_s_commands_are_not_applied_after_those_of_its_successor() {
    let site = Site::new();
    let losses = FOUNDERS.map(|_| Arc::new(Losses::new(Arc::new(Seeded::new(1)))));
    let members = [0, 1, 2].map(|place| {
        let conditions =
            Conditions { losses: Some(Arc::clone(&losses[place])), ..Conditions::default() };
        site.start(&site.founders().conditions(conditions), FOUNDERS[place]).wait().unwrap()
    });
    let cut_off = |place: usize, percent| {
        for (from, to) in (0..3)
            .filter(|other| *other != place)
            .flat_map(|other| [(place, other), (other, place)])
        {
            for kind in [RoleKind::Leader, RoleKind::Acceptor] {
                losses[to].set(kind.party(from), percent);
            }
        }
    };
    let (began, terms) = crossbeam_channel::unbounded();
    let (dropped, has_dropped) = crossbeam_channel::unbounded();
    thread::scope(|scope| {
        for (place, member) in members.iter().enumerate() {
            let (began, dropped) = (&began, &dropped);
            let work = move |term| async move {
                let _guard = Tells(dropped, place);
                began.send((place, term)).unwrap();
                std::future::pending().await
            };
            scope.spawn(move || block_on(member.while_primary(work)));
        }
        let _stops = StopsAll(&members);
        let add = |place: usize, term: Term| {
            client_of(&members[place]).propose_in(term, &Ask::Add(place as u32))
        };
        let (first, old) = terms.recv_timeout(WITHIN).unwrap();
        add(first, old).wait().unwrap();

        cut_off(first, 100);
        let stranded: Vec<_> = (0..5).map(|_| add(first, old)).collect();
        let (second, new) = terms.recv_timeout(WITHIN).unwrap();
        assert!(second != first && new > old);
        add(second, new).wait().unwrap();
        assert_eq!(has_dropped.recv_timeout(WITHIN), Ok(first));
        cut_off(first, 0);

        for proposal in stranded.into_iter().chain([add(second, old)]) {
            assert_matches!(proposal.wait(), Err(ProposeError::Rejected(Rejected::Deposed)));
        }
        assert_eq!(numbers_at(&members[first]), [first as u32, second as u32]);
    });
}

/// Sends its value when it is dropped.
struct Tells<'a>(&'a crossbeam_channel::Sender<usize>, usize);

impl Drop for Tells<'_> {
    fn drop(&mut self) {
        self.0.send(self.1).unwrap();
    }
}

/// Ends the threads that wait for these members, even if the test fails.
struct StopsAll<'a>(&'a [Member]);

impl Drop for StopsAll<'_> {
    fn drop(&mut self) {
        for member in self.0 {
            member.shutdown().wait();
        }
    }
}
