//! What becomes of each flag and variable. These tests start no process.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use fastrand::Rng;
use synod::MemberConfig;
use synod_etcd::options::Options;
use synod_etcd::peers::options::PeerOptions;
use synod_etcd::settings::table::{Rule, entries};
use synod_etcd::settings::{Mode, Settings, go};
use tempfile::TempDir;

use crate::decoders::{rounds, spoil};

/// What a start has come to.
#[derive(Debug)]
pub struct Started {
    /// The options for clients, and the arguments for synod.
    pub effect: String,
    pub warnings: Vec<String>,
}

fn member(data: &Path) -> MemberConfig {
    let mut member = MemberConfig::new("n1", "127.0.0.1:1".parse().ok(), None);
    member.data = data.into();
    member
}

/// Words that begin with a capital letter and have a `=` are variables.
fn read(mode: Mode, line: &str) -> Result<Settings, String> {
    let (variables, flags): (Vec<&str>, Vec<&str>) = line
        .split_whitespace()
        .partition(|word| word.starts_with(char::is_uppercase) && word.contains('='));
    let variables = variables.iter().filter_map(|word| word.split_once('='));
    let variables = variables.map(|(name, value)| (name.into(), value.into()));
    let flags = flags.iter().map(OsString::from).collect();
    Settings::read(mode, flags, variables).map_err(|why| why.to_string())
}

pub fn start(mode: Mode, line: &str) -> Result<Started, String> {
    let mut settings = read(mode, line)?;
    let options = settings.options().map_err(|why| why.to_string())?;
    let effect = format!("{options:?} {:?} {:?}", settings.others, settings.log_outputs);
    let warnings = settings.check_member(&member(Path::new("nowhere"))).unwrap();
    Ok(Started { effect, warnings })
}

/// Starts with one setting, and returns the word that flags.txt has for the result.
fn outcome(mode: Mode, (base, before): (&str, &Started), setting: &str) -> &'static str {
    let label = setting.split(['=', ' ']).next().unwrap();
    let begins = |text: &str| text.starts_with(&format!("{label} "));
    match start(mode, &format!("{base} {setting}")) {
        Err(why) if begins(&why) => "refused",
        Err(why) => panic!("{setting}: {why}"),
        Ok(after) => match (after.effect != before.effect, &after.warnings[..]) {
            (true, []) => "obeyed",
            (false, [warning]) if begins(warning) => "warned",
            (false, []) => "ignored in silence",
            _ => panic!("{setting}: {after:?}"),
        },
    }
}

#[test]
fn each_option_of_etcd_is_obeyed_refused_or_warned_of() {
    let list: Vec<&str> =
        include_str!("flags.txt").lines().filter(|it| !it.starts_with('#')).collect();
    assert_eq!(list.len(), 158);
    // What other options need to have an effect.
    let needed =
        ["--cert-file=a", "--key-file=b", "--trusted-ca-file=c", "--auto-compaction-retention=1"];
    for line in list {
        let [alone, node, flag] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let (name, value) = flag.split_once('=').unwrap_or((flag, "true"));
        let mut base = needed.map(|it| if it.starts_with(&format!("--{name}=")) { "" } else { it });
        if alone != "obeyed" {
            base = [""; 4];
        }
        let variable = format!("ETCD_{}={value}", name.to_uppercase().replace('-', "_"));
        for (mode, expected) in [(Mode::Alone, alone), (Mode::Node, node)] {
            let base = base.join(" ");
            // Without one that the others need, there is no start to compare with.
            let before = start(mode, &base).or_else(|_| start(mode, "")).unwrap();
            for setting in [&format!("--{flag}"), &variable] {
                assert_eq!(
                    outcome(mode, (&base, &before), setting),
                    expected,
                    "{mode:?} {setting}"
                );
            }
        }
    }
}

#[test]
fn the_table_has_each_name_once_and_obeys_exactly_the_options_for_clients() {
    let names: BTreeSet<_> = entries().map(|(_, entry)| entry.name).collect();
    assert_eq!(names.len(), entries().count());
    let command = Options::augment_args(clap::Command::new(""));
    let own: BTreeSet<_> = command.get_arguments().filter_map(clap::Arg::get_long).collect();
    let obeyed = entries().filter(|(group, _)| group.rule == Rule::Obey);
    assert_eq!(own, obeyed.map(|(_, it)| it.name.trim_start_matches("experimental-")).collect());
}

#[test]
fn a_member_with_peers_obeys_all_options_for_them() {
    let command = PeerOptions::augment_args(clap::Command::new(""));
    let own: BTreeSet<_> = command.get_arguments().filter_map(clap::Arg::get_long).collect();
    let rules = [Rule::Peer, Rule::Name, Rule::InitialCluster, Rule::ClusterState];
    let of_peers = entries().filter(|(group, _)| rules.contains(&group.rule));
    assert_eq!(own, of_peers.map(|(_, it)| it.name.trim_start_matches("experimental-")).collect());

    let line =
        "ETCD_NAME=b -election-timeout 5000 ETCD_EXPERIMENTAL_PEER_SKIP_CLIENT_SAN_VERIFICATION=T";
    let settings = read(Mode::Peer, line).unwrap();
    let options = settings.peer_options().unwrap();
    assert_eq!((&*options.name, options.election_timeout), ("b", 5000));
    assert_eq!(settings.warnings(), [""; 0]);
}

#[test]
fn a_member_without_a_command_goes_on_as_it_has_begun() {
    let peers = "--listen-peer-urls=http://127.0.0.1:1";
    for (file, option, expected) in [
        ("lost+found/file", "--name=a", Mode::Alone),
        ("lost+found/file", peers, Mode::Peer),
        ("lost+found/file", "--initial-cluster-state=existing", Mode::Peer),
        ("etcd/cluster.toml", peers, Mode::Alone),
        ("synod/cluster.toml", "--name=a", Mode::Peer),
    ] {
        let folder = folder_with(file);
        let flags = vec!["--data-dir".into(), folder.path().into(), option.into()];
        assert_eq!(Settings::read(None, flags, []).unwrap().mode, expected, "{file} {option}");
    }
}

#[test]
fn what_asks_for_nothing_gets_no_warning() {
    let plain = start(Mode::Alone, "").unwrap().effect;
    let empty: Vec<String> = entries().map(|(_, entry)| entry.variable() + "=").collect();
    for line in [
        &empty.join(" "),
        "ETCD_UNKNOWN= --cert-file= --config-file=",
        "--max-concurrent-streams 4294967295 --max-txn-ops 0200 --max-request-bytes 0x18_0000 --logger zap",
        "--initial-cluster-state new --proxy off --host-whitelist * --name n1",
        "ETCD_PRE_VOTE=T ETCD_ENABLE_V2=False ETCD_UNSAFE_NO_FSYNC=0 --pre-vote=T",
        "ETCDCTL_API=3 ETCDCTL_ENDPOINTS=a ETCD=etcd SYNOD_ETCD=synod-etcd",
        "ETCD_SERVICE_HOST=10.0.0.1 ETCD_SERVICE_PORT=2379 ETCD_SERVICE_PORT_CLIENT=2379 ETCD_PORT=tcp://10.0.0.1:2379",
        "ETCD_PORT_2379_TCP=tcp://10.0.0.1:2379 ETCD_PORT_2379_TCP_ADDR=10.0.0.1 ETCD_CLIENT_PORT=tcp://10.0.0.1:2379",
        "ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL=0s",
    ] {
        let started = start(Mode::Alone, line).unwrap();
        assert_eq!((started.effect, started.warnings), (plain.clone(), vec![]), "{line}");
    }
}

#[test]
fn what_is_misspelt_overruled_or_idle_gets_a_warning_without_its_value() {
    for (line, words) in [
        ("ETCD_INITAL_CLUSTER=secret", "did you mean ETCD_INITIAL_CLUSTER?"),
        ("Etcd_data_dir=secret", "did you mean ETCD_DATA_DIR?"),
        ("SYNOD_ETCD_DATA_DIR=secret", "did you mean ETCD_DATA_DIR?"),
        ("ETCD_ROOT_PASSWORD=secret", "ETCD_ROOT_PASSWORD has no effect: there is no such option"),
        ("ETCD_VERSION=secret", "ETCD_VERSION has no effect"),
        ("ETCD_CONFIG=secret", "ETCD_CONFIG has no effect"),
        ("--discovery-password secret", "--discovery-password has no effect"),
        ("ETCD_MAX_TXN_OPS=secret -max-txn-ops 5", "--max-txn-ops overrules it"),
        ("ETCD_LOG_LEVEL=secret", "take error, warn, info or debug"),
        ("ETCD_LOG_LEVEL=debug SYNOD_LOG=info", "SYNOD_LOG overrules it"),
        ("ETCD_LOG_LEVEL=debug --log info", "--log overrules it"),
        ("ETCD_LOG_FORMAT=secret", "take json or console"),
        ("ETCD_METRICS=secret", "ETCD_METRICS has no effect"),
        ("--metrics=Basic", "take basic or extensive"),
        ("--max-request-bytes 33554432", "counts as 10485760"),
        ("--cert-file a --listen-client-urls http://a:1", "--cert-file has no effect"),
        ("--key-file a", "set SYNOD_KEY_FILE"),
        ("--client-cert-auth", "at http://127.0.0.1:2379, which serves all"),
        ("--cert-file a --client-cert-auth", "each authority of the system"),
        ("--cert-file a --client-cert-allowed-hostname a", "--trusted-ca-file would demand"),
        (
            "--auto-compaction-mode revision --auto-compaction-retention 1h",
            "Take the mode `periodic`",
        ),
        ("ETCD_TLS_MIN_VERSION=TLS1.3", "no URL has https"),
        ("--cert-file a --cipher-suites TLS_RSA_WITH_RC4_128_SHA", "not offered: TLS_RSA_WITH_RC4"),
        (
            "--cert-file a --trusted-ca-file b --listen-client-urls https://a:1,http://a:2",
            "at http://a:2",
        ),
        ("--auto-compaction-mode revision", "without --auto-compaction-retention"),
        ("--initial-cluster a=http://a:1,a=http://b:1", "--initial-cluster has no effect"),
    ] {
        let warnings = start(Mode::Alone, line).unwrap().warnings;
        assert!(matches!(&warnings[..], [only] if only.contains(words)), "{line}: {warnings:?}");
        assert!(!warnings[0].contains("secret"));
    }
    let acceptor = MemberConfig::new("w", None, "127.0.0.1:1".parse().ok());
    let warnings = read(Mode::Node, "--max-txn-ops 5").unwrap().check_member(&acceptor).unwrap();
    assert!(warnings[0].contains("w is only an acceptor"));
}

#[test]
fn no_spelling_gets_past_a_refusal() {
    for (line, words) in [
        ("-initial-cluster a=http://a:1,b=http://b:1", "Take another --data-dir"),
        ("ETCD_NAME=b ETCD_INITIAL_CLUSTER=a=http://a:1", "names other members"),
        ("ETCD_INITIAL_CLUSTER=\"a=http://a:1,b=http://b:1\"", "names other members"),
        ("--initial-cluster-state new --initial-cluster-state existing", "other members"),
        ("--name --discovery=http://a:1", "--name needs a value"),
        ("--name -discovery http://a:1", "--name needs a value"),
        ("--cors", "--cors needs a value"),
        ("--client-cert-auth=", "--client-cert-auth needs a value"),
        ("ETCD_CLIENT_CERT_AUTH=yes", "take true or false"),
        ("--max-txn-ops 08", "take a whole number"),
        ("--max-txn-ops -1", "out of range"),
        ("ETCD_TLS_MIN_VERSION=1.3", "TLS1.3"),
        ("--advertise-version 3.6", "such as 3.5."),
    ] {
        let why = start(Mode::Alone, line).unwrap_err();
        assert!(why.contains(words), "{line}: {why}");
    }
}

#[test]
fn the_last_of_repeated_flags_counts() {
    for (first, last) in [
        ("--listen-client-urls http://a:1", "-listen-client-urls=http://b:1"),
        ("--listen-metrics-urls http://a:1", "--listen-metrics-urls="),
        ("--max-txn-ops 1", "--max-txn-ops 2"),
        ("--data-dir a", "--data-dir b"),
        ("--metrics 9101", "--metrics basic"),
        ("--metrics 9101", "--metrics 9102"),
        ("--force-new-cluster", "--force-new-cluster=false"),
        ("--watch-progress-notify-interval 1s", "--experimental-watch-progress-notify-interval 2s"),
    ] {
        let both = start(Mode::Alone, &format!("{first} {last}")).unwrap();
        assert_eq!(both.effect, start(Mode::Alone, last).unwrap().effect, "{first} {last}");
    }
    let line = "--listen-peer-urls http://a:1 --listen-peer-urls http://b:1";
    assert_eq!(read(Mode::Peer, line).unwrap().peer_options().unwrap().listen_peer_urls.len(), 1);
}

#[test]
fn synods_own_arguments_pass() {
    let line = "n1 --metrics 9101 --name n1 --config f --log-format console --join --data d -- --v";
    let others = read(Mode::Node, line).unwrap().others.join(" ".as_ref());
    assert_eq!(others, "--log-format=text --metrics 9101 n1 --config f --join --data d -- --v");
}

#[test]
fn durations_are_gos() {
    let seconds = |text| go::duration(text).ok().map(|it| it.as_secs_f64());
    for (text, expected) in [
        ("1h30m", 5400.0),
        ("1.5h", 5400.0),
        ("0.001h", 3.6),
        (".5s", 0.5),
        ("+1.s", 1.0),
        ("250000\u{b5}s", 0.25),
        ("0", 0.0),
        ("-1s", 0.0),
    ] {
        assert_eq!(seconds(text), Some(expected), "{text}");
    }
    for text in
        ["", "h", "2days", "1", "1h5", "--1s", "1.2.3s", ".s", "1e9s", "99999999999999999999h"]
    {
        assert_eq!(seconds(text), None, "{text}");
    }
    assert_eq!(go::duration("100ms"), Ok(Duration::from_millis(100)));
}

#[test]
fn changed_settings_are_read_without_a_panic() {
    let mut random = Rng::with_seed(1);
    let mut changed = |text: &str| spoil(text.into(), &mut random);
    let mut read = 0;
    for _ in 0..rounds() {
        read +=
            u64::from(go::duration(&String::from_utf8_lossy(&changed("+1.5h30m9\u{b5}s"))).is_ok());
    }
    for _ in 0..rounds() / 30 {
        let line = changed(
            "-name a --initial-cluster=a=http://a:1 --pre-vote --metrics basic --log-level warn",
        );
        let flags = line.split(|byte| *byte == b' ').map(|word| OsString::from_vec(word.into()));
        let variable = [changed("ETCD_NAME"), changed("b")].map(OsString::from_vec).into();
        read += u64::from(Settings::read(Mode::Alone, flags.collect(), [variable]).is_ok());
    }
    assert!(read > rounds() / 30);
}

pub fn folder_with(file: &str) -> TempDir {
    let folder = TempDir::new().unwrap();
    add(&folder, file);
    folder
}

fn add(folder: &TempDir, file: &str) {
    let path = folder.path().join(file);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, "").unwrap();
}

fn alone_in(folder: &Path, line: &str) -> Result<Vec<String>, String> {
    let mut settings = read(Mode::Alone, line)?;
    settings.check_alone(folder).map_err(|why| why.to_string())?;
    Ok(settings.check_member(&member(folder)).unwrap())
}

fn node_in(folder: &Path, line: &str) -> Result<Vec<String>, String> {
    read(Mode::Node, line)?.check_member(&member(folder)).map_err(|why| why.to_string())
}

#[test]
fn no_new_store_is_served_in_the_place_of_etcds() {
    let empty = folder_with("lost+found/file");
    let empty = empty.path();
    let refused =
        |result: Result<_, String>| result.is_err_and(|why| why.contains("synod-etcd import"));
    for file in
        ["member/snap/db", "member/wal/0.tmp", "proxy/cluster", "snap/db", "wal/0.wal", "0.wal"]
    {
        let of_etcd = folder_with(file);
        let path = of_etcd.path();
        let shown = path.display();
        assert!(refused(alone_in(path, "--data-dir x")), "{file}");
        assert!(refused(alone_in(empty, &format!("--wal-dir {shown}"))), "{file}");
        assert!(refused(node_in(path, "")), "{file}");
        assert!(refused(node_in(empty, &format!("ETCD_DATA_DIR={shown}"))), "{file}");
        assert!(refused(node_in(empty, &format!("ETCD_WAL_DIR={shown}"))), "{file}");
    }
    // Without --data-dir, etcd has its data in NAME.etcd.
    let beside = folder_with("a.etcd/member/snap/db");
    let name = format!("--name {}/a", beside.path().display());
    assert!(refused(alone_in(empty, &name)));
    alone_in(empty, &format!("{name} --data-dir x")).unwrap();
    assert_eq!(alone_in(empty, "--data-dir x"), Ok(vec![]));

    // Nobody can tell which of two stores is meant.
    let both = folder_with("member/snap/db");
    add(&both, "etcd/cluster.toml");
    add(&both, "leader/identity");
    let line = format!("--data-dir {}", both.path().display());
    for result in [alone_in(both.path(), &line), node_in(both.path(), &line)] {
        assert!(result.unwrap_err().contains("has another one of etcd"));
    }
}

#[test]
fn no_store_is_served_in_the_place_of_another_members() {
    let empty = TempDir::new().unwrap();
    for file in ["cluster.toml", "acceptor/identity"] {
        let why = alone_in(folder_with(file).path(), "--data-dir x").unwrap_err();
        assert!(why.contains("belongs to a cluster that exists"), "{why}");
    }
    for file in ["etcd/cluster.toml", "leader/identity"] {
        let other = folder_with(file);
        let line = format!("ETCD_DATA_DIR={}", other.path().display());
        assert!(node_in(empty.path(), &line).unwrap_err().contains("data of another member"));
    }
    let one = folder_with("etcd/cluster.toml");
    add(&one, "etcd/data/n1/leader/identity");
    let shown = one.path().display();
    node_in(&one.path().join("etcd/data/n1"), &format!("ETCD_DATA_DIR={shown}")).unwrap();
    let with = |config: &str| alone_in(one.path(), &format!("--data-dir x SYNOD_CONFIG={config}"));
    assert_eq!(with(&format!("{shown}/etcd/cluster.toml")), Ok(vec![]));
    assert!(with("three/cluster.toml").unwrap()[0].starts_with("SYNOD_CONFIG has no effect"));
}
