//! Tests that a setting without an effect gets a warning.

use std::fs;
use std::process::Output;

use crate::common::{CONFIG, Cluster, Log, Member, err, out};

fn run_with(cluster: &Cluster, variables: &[(&str, &str)], args: &[&str]) -> Output {
    cluster.command(args).envs(variables.iter().copied()).output().unwrap()
}

#[test]
fn a_misspelt_variable_gets_a_suggestion_and_others_get_nothing() {
    let cluster = Cluster::of("misspelt", "1");
    let list = ["auth", "list", "--json", CONFIG[0], CONFIG[1]];
    let plain = cluster.synod(&list);
    let misspelt = [
        ("SYNOD_CONFG", "did you mean SYNOD_CONFIG?"),
        ("SYNDO_CONFIG", "did you mean SYNOD_CONFIG?"),
        ("synod_config", "did you mean SYNOD_CONFIG?"),
        ("SYNOD_CONFIG_FILE", "did you mean SYNOD_CONFIG?"),
        ("SYNOD_KEYFILE", "did you mean SYNOD_KEY_FILE?"),
        ("SYNOD_KEYS", "did you mean SYNOD_KEY_FILE?"),
        ("SYNOD_LOG_LEVEL", "did you mean SYNOD_LOG?"),
        ("SYNOD_OPTS", "did you mean SYNOD_OPTIONS?"),
        ("SYNOD_LOG_FORMAT", "use the option --log-format"),
        ("SYNOD_JSON", "use the option --json"),
    ];
    let warned = run_with(&cluster, &misspelt.map(|(name, _)| (name, "secret")), &list);
    for (name, advice) in misspelt {
        let line = format!("synod: the variable {name} has no effect; {advice}\n");
        assert!(err(&warned).contains(&line), "{name}: {}", err(&warned));
    }
    assert!(!err(&warned).contains("secret"));
    assert_eq!((warned.status.code(), out(&warned)), (Some(0), out(&plain)));

    let others = [
        ("SYNOD", "synod"),
        ("SYNOD_OPTIONS", "--join"),
        ("SYNOD_LOG", "warn"),
        ("SYNOD_ETCD", "synod-etcd"),
        ("SYNOD_OLD", "synod"),
        ("SYNOD_OFF", "inside"),
        ("SYNOD_VERSION", "1"),
        ("SYNOD_SERVICE_HOST", "10.0.0.1"),
        ("SYNOD_KEYS", ""),
    ];
    assert_eq!(err(&run_with(&cluster, &others, &list)), err(&plain));
    let service = run_with(&cluster, &[("SYNOD_PORT", "udp://10.0.0.1:7101")], &["node", "n1"]);
    assert!(!err(&service).contains("SYNOD_PORT"), "{}", err(&service));
}

#[test]
fn the_warning_has_the_format_of_the_log_and_no_level_hides_it() {
    let cluster = Cluster::of("misspelt-json", "1");
    let args = ["node", "n1", "--log", "off", "--log-format", "json"];
    let output = run_with(&cluster, &[("SYNOD_CONFG", CONFIG[1])], &args);
    let first: serde_json::Value =
        serde_json::from_str(err(&output).lines().next().unwrap()).unwrap();
    assert_eq!(first["level"], "WARN");
    assert!(first["message"].as_str().unwrap().contains("SYNOD_CONFG"), "{first}");
}

#[test]
fn an_option_that_another_makes_idle_is_named() {
    let cluster = Cluster::of("idle-option", "1");
    // Each command ends at once, for another reason.
    let said = |line: &str| err(&cluster.synod(&line.split(' ').collect::<Vec<_>>()));
    assert!(said("demo --failed 9 --seed 1").contains("--seed has no effect"));
    assert!(!said("demo --failed 9 --seed 1 --adversarial").contains("no effect"));
    assert!(said("load --reads --value 9").contains("--value has no effect"));
    assert!(!said("load --reads").contains("no effect"));
}

#[test]
fn a_member_says_that_other_keys_beside_the_file_win_over_key_file() {
    let cluster = Cluster::of("hidden-keys", "1");
    let other = Cluster::of("hidden-keys-other", "1");
    let path = cluster.folder.join(CONFIG[1]);
    let text = fs::read_to_string(&path).unwrap();
    let named = text.lines().find(|line| line.starts_with("key_file")).unwrap();
    let edited = format!("key_file = {:?}", other.folder.join("test/cluster.keys"));
    fs::write(&path, text.replace(named, &edited)).unwrap();
    let log = Log::new();
    let _member = Member::start(&cluster, "n1", &log);
    log.says("has no effect, because cluster.keys beside the configuration has other keys");
}
