//! etcd's configuration file means what the same flags mean.

use std::assert_matches;
use std::fs;

use fastrand::Rng;
use synod_etcd::settings::{Mode, file, peer_options_of_tool};
use tempfile::NamedTempFile;

use crate::decoders::{rounds, spoil};
use crate::settings::{Started, folder_with, start};

const FILE: &str = "\
# A comment
data-dir: 007
wal-dir:
Listen-Client-URLs: https://a:1,unix:///run/etcd.sock
quota-backend-bytes: 0
auto-compaction-retention: \"1\"
experimental-watch-progress-notify-interval: 5000000000
proxy: off
pre-vote: yes
metrics: extensive
log-outputs: [stderr]
client-transport-security:
  cert-file: 'a b'
  key-file: key
  client-cert-auth: On
  trusted-ca-file: ca
  allowed-cn:
  allowed-hostname:
    - one
    - two
peer-transport-security:
socket-options: {reuse-address: true}
";

fn start_with(contents: impl AsRef<[u8]>, line: &str) -> Result<Started, String> {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, contents).unwrap();
    start(Mode::Alone, &format!("--config-file {} {line}", file.path().display()))
}

#[test]
fn a_file_has_the_effect_of_its_flags_however_it_is_saved() {
    let flags = "--data-dir 007 --listen-client-urls https://a:1,unix:///run/etcd.sock --auto-compaction-retention 1 \
                 --watch-progress-notify-interval 5s --metrics extensive --log-outputs stderr --cert-file CERT --key-file key \
                 --client-cert-auth --trusted-ca-file ca --client-cert-allowed-hostname one,two";
    let expected = start(Mode::Alone, flags).unwrap();
    let utf16 = |unit: fn(u16) -> [u8; 2]| {
        format!("\u{feff}{FILE}").encode_utf16().flat_map(unit).collect()
    };
    let files: [Vec<u8>; 6] = [
        FILE.into(),
        format!("\u{feff}{FILE}").into(),
        FILE.replace('\n', "\r\n").into(),
        format!("---\n{FILE}---\n").into(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ];
    for file in files {
        let started = start_with(file, "").unwrap();
        assert_eq!(started.effect, expected.effect.replace("CERT", "a b"));
        assert_eq!(started.warnings, expected.warnings);
    }
    assert_eq!(
        start_with("# Nothing\n", "").unwrap().effect,
        start(Mode::Alone, "").unwrap().effect
    );
}

#[test]
fn numbers_and_aliases_are_those_of_yaml() {
    let effect = |flags| start(Mode::Alone, flags).unwrap().effect;
    for number in ["8.589934592e+09", "8_589_934_592", "0x200000000", "0100000000000"] {
        let started = start_with(format!("quota-backend-bytes: {number}"), "").unwrap();
        assert_eq!(started.effect, effect("--quota-backend-bytes 8589934592"), "{number}");
    }
    let file = "a: &tls {cert-file: &b b, allowed-cn: [c]}\nclient-transport-security: {<<: *tls, key-file: *b}";
    assert_eq!(
        start_with(file, "").unwrap().effect,
        effect("--cert-file b --key-file b --client-cert-allowed-cn c")
    );
    let started = start_with("grpc-keepalive-timeout: 2e+10", "").unwrap();
    assert_eq!(started.effect, effect("--grpc-keepalive-timeout 20s"));
}

#[test]
fn a_tool_takes_the_certificates_of_peers_from_the_file() {
    let file = NamedTempFile::new().unwrap();
    fs::write(
        &file,
        "name: a\npeer-transport-security: {cert-file: b, key-file: c, trusted-ca-file: d}",
    )
    .unwrap();
    let arguments = vec!["status".into(), "--config-file".into(), file.path().into()];
    let (options, others) = peer_options_of_tool(arguments, []).unwrap();
    assert_eq!(
        (options.tls.files().unwrap().unwrap().server.key, others),
        ("c".into(), vec!["status".into()])
    );
}

#[test]
fn what_has_no_effect_is_named() {
    let expected = start(Mode::Alone, "--max-txn-ops 5").unwrap().effect;
    for (more, line, words) in [
        ("", "--max-txn-ops 6", "--max-txn-ops has no effect: with --config-file"),
        (
            "",
            "ETCD_MAX_TXN_OPS=5 ETCD_DATA_DIR=d",
            "ETCD_DATA_DIR has no effect: with --config-file",
        ),
        ("max-txn-ops: 4", "", "line 2 overrules it"),
        ("snapshot-count: 9", "", "snapshot-count in the configuration file has no effect"),
        ("inital-cluster: [{a: b}]", "", "did you mean initial-cluster?"),
        (
            "client_transport_security: {cert-file: a}",
            "",
            "did you mean client-transport-security?",
        ),
        ("peer-transport-security: {allowed-cn: [a]}", "", "peer-transport-security.allowed-cn in"),
        ("config-file: other.yml", "", "a file cannot name another"),
    ] {
        let started = start_with(format!("{more}\nmax-txn-ops: 5"), line).unwrap();
        assert_matches!(&started.warnings[..], [only] if only.contains(words));
        assert_eq!(started.effect, expected);
    }
}

#[test]
fn a_file_that_cannot_be_obeyed_is_refused_with_the_cause() {
    let deep = format!("a: {}", "[".repeat(500_000));
    let repeated: String = (1..40).map(|n| format!("- &{n} [*{0}, *{0}]\n", n - 1)).collect();
    let repeated = format!("a:\n- &0 a\n{repeated}");
    let unknown: String = (0..50_000).map(|number| format!("key{number}: 1\n")).collect();
    for (contents, words) in [
        (&b"name: a\n  data-dir: b"[..], "line 2"),
        (b"ETCD_NAME=a\nETCD_DATA_DIR=b", "`name: value`"),
        (b"name: caf\xe9", "save it as UTF-8"),
        (b"n\0a\0m\0e\0", "save it as UTF-8"),
        (b"name: a\n---\ndata-dir: b", "line 3: a second document"),
        (b"name: a\ndata-dir: &a [*a]", "line 2: an alias is within"),
        (repeated.as_bytes(), "aliases repeat more than"),
        (b"<<: [{data-dir: a}]", "cannot be merged"),
        (b"ClientTLSInfo: {CRLFile: a}", "checks of certificates"),
        (b"data-dir: {a: b}", "must be text"),
        (b"client-transport-security: true", "must have settings below it"),
        (b"proxy: on", "proxy in the configuration file is refused"),
        (b"initial-cluster: a=http://a:1,b=http://b:1", "names other members"),
        (&vec![b' '; 2 << 20], "more than 1 MiB"),
        (deep.as_bytes(), "line 1"),
        (unknown.as_bytes(), "is this a file of etcd?"),
    ] {
        let why = start_with(contents, "").unwrap_err();
        assert!(why.contains(words), "{words}: {why}");
    }
}

#[test]
fn a_file_overrules_neither_a_store_nor_the_check_of_clients() {
    let why = start_with("name: a", "ETCD_TRUSTED_CA_FILE=ca").unwrap_err();
    assert!(why.starts_with("ETCD_TRUSTED_CA_FILE would keep out no client"), "{why}");
    let store = folder_with("etcd/cluster.toml");
    let flag = format!("--data-dir {}", store.path().display());
    assert!(start_with("data-dir: other", &flag).unwrap_err().contains("has a store"));
    start_with(format!("data-dir: {}/.", store.path().display()), &flag).unwrap();
}

#[test]
fn changed_files_are_read_without_a_panic() {
    let mut random = Rng::with_seed(1);
    let tries = rounds() / 10;
    let read = (0..tries).filter(|_| file::parse(&spoil(FILE.into(), &mut random)).is_ok()).count();
    assert!((1..tries as usize).contains(&read), "{read} of {tries}");
}
