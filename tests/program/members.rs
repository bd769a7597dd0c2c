//! Tests of `synod member`, `synod node --join` and `synod recover`, and of upgrades, mostly under load.

use std::collections::BTreeMap;
use std::fs;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use fastrand::Rng;
use serde_json::Value;
use synod::lab::free_ports;
use synod::{Answer, Client, KvCommand, KvReply, Outcome};

use crate::common::{CONFIG, Cluster, Log, Member, Spawned, err, json, out, wait_until};

/// The only clients of a cluster. Each counts up its own key, and never gets a new file.
pub(crate) struct Load {
    ends: Arc<AtomicBool>,
    clients: Vec<JoinHandle<Vec<u64>>>,
}

impl Load {
    pub(crate) fn on(cluster: &Cluster) -> Self {
        let ends = Arc::new(AtomicBool::new(false));
        let start = |key| {
            let (client, ends) = (Client::new(&cluster.config()).unwrap(), Arc::clone(&ends));
            thread::spawn(move || count_up(client, key, &ends))
        };
        Load { clients: (0..3).map(start).collect(), ends }
    }

    /// A command that is lost gives its position to another. One that is applied twice takes a position that no client
    /// is told.
    pub(crate) fn was_applied_once(self, cluster: &Cluster) {
        self.ends.store(true, Ordering::Relaxed);
        let mut positions: Vec<u64> =
            self.clients.into_iter().flat_map(|it| it.join().unwrap()).collect();
        positions.sort_unstable();
        assert_eq!((0..).zip(&positions).find(|(due, told)| due != *told), None);
        wait_until("all leaders have applied just these commands, in equal histories", || {
            let status = json(&cluster.ask(&["status", "--json"]));
            let roles = status["members"].as_array()?.iter();
            let whole =
                roles.filter(|it| it["status"]["role"]["leader"]["applied"] == positions.len());
            (whole.count() == 3 && status.to_string().contains("histories agree, of 3"))
                .then_some(())
        });
        println!("{} commands, none lost, none twice", positions.len());
    }
}

/// Returns the positions of the commands.
fn count_up(mut client: Client, key: u8, ends: &AtomicBool) -> Vec<u64> {
    let (mut positions, mut last, mut is_over) = (Vec::new(), None, false);
    while !is_over {
        is_over = ends.load(Ordering::Relaxed);
        let value = positions.len().to_le_bytes().to_vec();
        let put = KvCommand::Put { key: vec![key], value: value.clone() }.encode().unwrap();
        let outcome = client.propose(&put, Duration::from_secs(60)).unwrap();
        let Outcome::Done(done) = outcome else { panic!("{outcome:?}") };
        assert_eq!(
            done.answer,
            Answer::Reply(KvReply::Replaced(last.replace(value)).encode().into())
        );
        positions.push(done.position);
    }
    positions
}

pub(crate) fn node(cluster: &Cluster, name: &'static str, options: &[&str], log: &Log) -> Member {
    let mut command = cluster.node(name);
    command.args(options);
    Member::spawn(name, command, log)
}

/// Waits until three members take part, and returns their list.
pub(crate) fn all_take_part(cluster: &Cluster) -> Value {
    wait_until("three of three take part", || {
        let list: Value =
            serde_json::from_slice(&cluster.ask(&["member", "list", "--json"]).stdout).ok()?;
        let count = |state| list.to_string().matches(&format!(r#""state":"{state}""#)).count();
        (count("up") == 5 && count("primary") == 1 && list["released"] == true).then_some(list)
    })
}

pub(crate) fn refusal(cluster: &Cluster, args: &[&str], code: i32, words: &str) {
    let output = cluster.ask(&[&["member"], args].concat());
    assert!(
        output.status.code() == Some(code) && err(&output).contains(words),
        "{args:?}: {output:?}"
    );
}

#[test]
fn a_lost_disk_is_replaced_and_is_refused_when_it_comes_back() {
    let (cluster, log) = (Cluster::new("replaced"), Log::new());
    let (mut members, load) = (cluster.start(&log), Load::on(&cluster));
    all_take_part(&cluster);
    members.pop();
    fs::rename(cluster.data("n3"), cluster.data("lost")).unwrap();
    let new = node(&cluster, "n3", &["--join"], &log);
    log.says("It waits for `synod member replace n3`");
    for _ in 0..2 {
        cluster.done(&["member", "replace", "n3"]);
        assert_eq!(all_take_part(&cluster)["epoch"], 1);
    }
    load.was_applied_once(&cluster);

    drop(new);
    let words = cluster.cannot_start(&["n3", CONFIG[0], CONFIG[1], "--data", "test/data/lost"], 4);
    assert!(words.contains("has got another disk in epoch 1"), "{words}");
    members[0] = node(&cluster, "n3", &["--join"], &log);
    cluster.put("decided by", "n2 and the new n3");
}

#[test]
#[ignore = "long: .ci/run runs it"]
fn a_change_that_would_stop_the_cluster_is_refused() {
    let (cluster, log) = (Cluster::new("refused-changes"), Log::new());
    let mut members = cluster.start(&log);
    all_take_part(&cluster);
    refusal(&cluster, &["remove", "n7"], 2, "n7");
    refusal(&cluster, &["move", "n2"], 2, "say where n2 runs");
    refusal(&cluster, &["remove", "n2"], 4, "the next failure would stop the cluster");
    members.pop();
    refusal(&cluster, &["remove", "n2"], 4, "no quorum without n3");
    assert!(cluster.done(&["member", "remove", "n3"]).contains("Switch it off"));
    members.pop();
    // Without a quorum, nobody knows whether n3 has been added again.
    refusal(&cluster, &["remove", "n3"], 3, "no quorum confirms");
}

#[test]
#[ignore = "long: .ci/run runs it"]
fn a_member_that_still_runs_gets_no_address_of_another_process() {
    let (cluster, log) = (Cluster::new("runs-twice"), Log::new());
    let _members = cluster.start(&log);
    all_take_part(&cluster);
    let ports = free_ports(2).unwrap();
    let [leader, acceptor] = [0, 1].map(|it| format!("127.0.0.1:{}", ports[it]));
    let at = ["--leader", &leader, "--acceptor", &acceptor];
    let _second = node(&cluster, "n3", &[&["--join", "--data", "second"], &at[..]].concat(), &log);
    log.says("It waits for `synod member replace n3");
    refusal(&cluster, &[&["replace", "n3"], &at[..]].concat(), 4, "answers at its old address too");
}

/// The other members still have the file with the old addresses.
#[test]
fn a_member_moves_to_addresses_that_the_operators_file_has_already() {
    let (cluster, log) = (Cluster::new("moved"), Log::new());
    let mut members = cluster.start(&log);
    all_take_part(&cluster);
    members.pop();
    let (old, ports) = (cluster.config().members.remove(2), free_ports(2).unwrap());
    for (address, port) in [old.leader, old.acceptor].iter().flatten().zip(&ports) {
        cluster.edit(|file| file.replace(&address.to_string(), &format!("127.0.0.1:{port}")));
    }
    members.push(Member::start(&cluster, "n3", &log));
    cluster.done(&["member", "move", "n3", "--host", "127.0.0.1"]);
    members.remove(0);
    cluster.put("decided by", "n2 and the moved n3");
}

#[test]
#[ignore = "long: .ci/run runs it"]
fn a_learner_is_added_and_promoted_and_the_primacy_is_handed_to_it() {
    let (cluster, log) = (Cluster::new("learner"), Log::new());
    let (mut members, load) = (cluster.start(&log), Load::on(&cluster));
    all_take_part(&cluster);
    let ports = free_ports(2).unwrap().into_iter().map(|port| format!("127.0.0.1:{port}"));
    let [leader, acceptor] = Vec::from_iter(ports).try_into().unwrap();
    let place = ["--leader", &leader, "--acceptor", &acceptor];
    members.push(node(&cluster, "n4", &[&["--join"][..], &place].concat(), &log));
    let say = |words: &[&str]| cluster.done(&[&["member"], words, &place].concat());
    for _ in 0..2 {
        assert!(say(&["add", "n4", "--learner"]).contains("learner"));
    }
    refusal(&cluster, &["handover", "n4"], 2, "promote it first");
    refusal(&cluster, &[&["add", "n4"][..], &place].concat(), 2, "synod member promote n4");
    for _ in 0..2 {
        assert!(!say(&["promote", "n4"]).contains("learner"));
    }
    for name in ["n4", "n4", "n2"] {
        let list = json(&cluster.ask(&["member", "handover", name, "--json"]));
        let mut all = list["members"].as_array().unwrap().iter();
        assert_eq!(all.find(|it| it["leader"]["state"] == "primary").unwrap()["name"], name);
    }
    cluster.done(&["member", "remove", "n4"]);
    load.was_applied_once(&cluster);
}

/// Changes the members, and meanwhile kills any of them, or the command itself.
struct Turmoil<'a> {
    cluster: &'a Cluster,
    /// The arguments and the process of each member.
    running: BTreeMap<String, (String, Member)>,
    ports: Vec<u16>,
    machines: usize,
    kills: usize,
    random: Rng,
}

impl Turmoil<'_> {
    /// Starts a member with a copy of today's file, which it keeps for good.
    fn install(&mut self, name: &str, options: &str) {
        let file = format!("test/{name}.toml");
        fs::copy(self.cluster.folder.join(CONFIG[1]), self.cluster.folder.join(&file)).unwrap();
        self.start(name, format!("--log error node {name} --config {file} {options}"));
    }

    fn start(&mut self, name: &str, args: String) {
        let command = self.cluster.command(&args.split_whitespace().collect::<Vec<_>>());
        self.running.insert(
            name.to_owned(),
            (args, Member::logging_to(command, Stdio::null(), Stdio::inherit())),
        );
    }

    fn scrap(&mut self, name: &str) {
        self.running.remove(name);
        fs::remove_dir_all(self.cluster.data(name)).unwrap();
    }

    fn on_new_machine(&mut self, verb: &str, name: &str) {
        self.machines += 1;
        let place =
            format!("--host 127.0.0.1 --port {}", self.ports[2 * self.machines % self.ports.len()]);
        self.install(name, &format!("--join {place}"));
        self.change(&format!("{verb} {name} {place}"));
    }

    fn change(&mut self, words: &str) {
        let args: Vec<&str> =
            ["member"].into_iter().chain(words.split(' ')).chain(CONFIG).collect();
        let mut command = self.cluster.command(&args);
        let mut tool = Spawned::new(command.stdout(Stdio::null()));
        let most = self.kills + 3;
        wait_until(words, || {
            match tool.try_wait().unwrap() {
                Some(status) if status.success() => return Some(()),
                Some(_) => tool = Spawned::new(&mut command),
                None if self.kills < most && self.random.u8(..10) == 0 => {
                    self.kills += 1;
                    match self.running.keys().nth(self.random.usize(..=self.running.len())).cloned()
                    {
                        Some(name) => {
                            let args = self.running.remove(&name).unwrap().0;
                            self.start(&name, args);
                        }
                        None => tool.kill().unwrap(),
                    }
                }
                None => {}
            }
            None
        });
        tool.wait().unwrap();
        self.cluster.edit(|_| self.cluster.done(&["member", "list", "--file"]));
    }
}

/// Each round goes from three members to five and back, and ends on other machines. `.ci/release members` sets more rounds.
#[test]
#[ignore = "long: .ci/run runs it"]
fn all_machines_are_exchanged_while_anybody_is_killed() {
    let rounds: usize = std::env::var("SYNOD_ROUNDS").map_or(2, |it| it.parse().unwrap());
    let (cluster, ports) = (&Cluster::new("turmoil"), free_ports(16).unwrap());
    let (running, random) = (BTreeMap::new(), Rng::with_seed(rounds as u64));
    let mut turmoil = Turmoil { cluster, running, ports, machines: 0, kills: 0, random };
    for name in ["n1", "n2", "n3"] {
        turmoil.install(name, "");
    }
    all_take_part(cluster);
    let load = Load::on(cluster);
    for round in 0..rounds {
        let [a, b, c, d, e] = [1, 2, 3, 4, 5].map(|n| format!("n{}", 2 * round + n));
        turmoil.on_new_machine("add", &d);
        turmoil.on_new_machine("add", &e);
        for old in [a, b] {
            turmoil.change(&format!("remove {old}"));
            turmoil.scrap(&old);
        }
        turmoil.scrap(&c);
        turmoil.on_new_machine("replace", &c);
    }
    // An addition takes two epochs while a member is down.
    let epoch = all_take_part(cluster)["epoch"].as_u64().unwrap() as usize;
    assert!((5 * rounds..=7 * rounds).contains(&epoch), "epoch {epoch}");
    println!("{rounds} rounds, {} kills", turmoil.kills);
    load.was_applied_once(cluster);
}

#[test]
#[ignore = "long: .ci/run runs it"]
fn an_upgrade_can_be_undone_until_all_members_have_it_and_no_request_fails() {
    let (cluster, log) = (Cluster::new("upgraded"), Log::new());
    let (mut members, load) = (cluster.start(&log), Load::on(&cluster));
    let old = all_take_part(&cluster)["version"].as_u64().unwrap();
    members.pop();
    fs::remove_dir_all(cluster.data("n3")).unwrap();
    members.push(node(&cluster, "n3", &["--join"], &log));
    cluster.done(&["member", "replace", "n3"]);
    let mut restart = |place: usize, is_new: bool| {
        assert_eq!(members.remove(place).terminate(), Some(0));
        let options = is_new.then_some("--made-up-version");
        members.insert(place, node(&cluster, ["n1", "n2", "n3"][place], options.as_slice(), &log));
        let list = all_take_part(&cluster);
        assert_eq!(list["members"][place]["leader"]["speaks"], old + u64::from(is_new));
        list["version"].clone()
    };
    for (place, is_new) in [(0, true), (1, true), (0, false), (1, false), (2, true), (1, true)] {
        assert_eq!(restart(place, is_new), old);
    }
    restart(0, true);
    wait_until("the cluster moves on", || {
        (all_take_part(&cluster)["version"] == old + 1).then_some(())
    });
    // The last change may be said again, although the upgrade has closed another epoch.
    cluster.done(&["member", "replace", "n3"]);
    load.was_applied_once(&cluster);
    members.pop();
    let words = cluster.cannot_start(&["n3", CONFIG[0], CONFIG[1]], 4);
    assert!(words.contains("start the newer program"), "{words}");
}

/// The survivor has one key in its snapshot, and the other only in a vote of the next epoch.
#[test]
#[ignore = "long: .ci/run runs it"]
fn a_new_cluster_has_all_that_the_survivor_had() {
    let (cluster, log) = (Cluster::new("recovered"), Log::new());
    let mut members = cluster.start(&log);
    all_take_part(&cluster);
    cluster.put("early", "1");
    members.pop();
    fs::remove_dir_all(cluster.data("n3")).unwrap();
    members.push(node(&cluster, "n3", &["--join"], &log));
    cluster.done(&["member", "replace", "n3"]);
    members.pop();
    cluster.put("late", "2");

    let port = free_ports(6).unwrap()[0].to_string();
    let recover = || {
        cluster.synod(&[
            "recover",
            "again",
            "--from",
            "test/data/n2",
            "--port",
            &port,
            CONFIG[0],
            CONFIG[1],
        ])
    };
    members.pop();
    let too_early = err(&recover());
    assert!(too_early.contains("n1, n2 are a quorum"), "{too_early}");
    members.pop();
    let told = recover();
    for words in [
        "state of n2 after 2 commands",
        "It may lack what the others decided",
        "It may have too much",
    ] {
        assert!(out(&told).contains(words), "{told:?}");
    }
    fs::remove_dir_all(cluster.folder.join("test")).unwrap();
    fs::rename(cluster.folder.join("again"), cluster.folder.join("test")).unwrap();
    let _members = cluster.start(&log);
    assert_eq!(
        ["early", "late"].map(|key| cluster.done(&["get", key]).trim().to_owned()),
        ["1", "2"]
    );
}
