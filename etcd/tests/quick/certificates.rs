//! Which files of certificates are taken, and whom they admit. Handshakes run in memory.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use fastrand::Rng;
use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose,
    date_time_ymd,
};
use synod_etcd::api::WatchResponse;
use synod_etcd::client::Client;
use synod_etcd::settings::{Mode, Settings};
use synod_etcd::tls::files::{Kind, objects};
use synod_etcd::tls::x509::{Certificate, RevocationList};
use synod_etcd::tls::{self, Acceptor, Files};
use tempfile::TempDir;

use crate::common::certificates::{Holder, authority, critical, critical_policy};
use crate::common::cluster::*;
use crate::common::{all_from, get, put};
use crate::decoders::{rounds, spoil};

fn expired(params: &mut CertificateParams) {
    authority(params);
    params.not_after = date_time_ymd(2020, 1, 1);
}

fn for_servers(params: &mut CertificateParams) {
    authority(params);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
}

pub fn der(pem: &str, kind: Kind) -> Vec<u8> {
    objects(pem.as_bytes(), kind).unwrap().remove(0).der
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// The files of a server, whose certificate is self-signed as by `openssl req -x509`.
struct Folder(TempDir);

impl Folder {
    fn new(trusted: &[&Holder]) -> Self {
        let folder = Folder(TempDir::new().unwrap());
        folder.renew();
        folder.write("trusted", trusted.iter().map(|holder| &*holder.pem).collect::<String>());
        folder
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) -> PathBuf {
        let path = self.path(name);
        fs::write(&path, bytes).unwrap();
        // As a package or `cp -p` may leave it.
        fs::File::open(&path).unwrap().set_modified(UNIX_EPOCH).unwrap();
        path
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn renew(&self) {
        let server = Holder::root("server");
        self.write("cert", &server.pem);
        self.write("key", server.key.serialize_pem());
        self.write("expected", &server.pem);
    }

    fn start(&self) -> Result<Acceptor, String> {
        self.start_with("")
    }

    /// Takes further flags, separated by spaces.
    fn start_with(&self, flags: &str) -> Result<Acceptor, String> {
        let flags = format!("--cert-file a --key-file b --trusted-ca-file c {flags}");
        let flags = flags.split_whitespace().map(Into::into).collect();
        let options = Settings::read(Mode::Node, flags, []).unwrap().options().unwrap();
        let files = Files {
            policy: options.tls().unwrap().unwrap().policy,
            cert: self.path("cert"),
            key: self.path("key"),
            trusted: Some(self.path("trusted")),
            revoked: Some(self.path("revoked")).filter(|path| path.exists()),
        };
        Acceptor::new(files).map_err(|why| why.to_string())
    }

    /// Returns what the side that refuses has to say.
    async fn connect(&self, server: &Acceptor, client: &Holder) -> Result<(), String> {
        let own = self.write("client", client.pem.clone() + &client.key.serialize_pem());
        let connector = tls::connector(&self.path("expected"), Some((&own, &own))).unwrap();
        let (near, far) = tokio::io::duplex(1 << 16);
        let connect = connector.connect("127.0.0.1".try_into().unwrap(), near);
        let (connected, accepted) = tokio::join!(connect, server.current().accept(far));
        connected.map(drop).and(accepted.map(drop)).map_err(|why| tls::explain(&why).unwrap())
    }
}

#[track_caller]
fn assert_refused<T>(result: Result<T, String>, words: &str) {
    let why = result.err().unwrap_or_else(|| panic!("not refused: {words}"));
    assert!(why.contains(words), "{why}");
}

#[tokio::test]
async fn every_list_of_a_joined_file_counts() {
    let [a, b] = ["a", "b"].map(Holder::root);
    let [friend, of_a, of_b] = [a.issue("friend"), a.issue("of a"), b.issue("of b")];
    let [first, second] = [a.revoke(&of_a), b.revoke(&of_b)];
    let folder = Folder::new(&[&a, &b]);
    for joined in [
        format!("{first}{second}").into_bytes(),
        format!("\u{feff}Issuer: Zoë\n{first}{}", second.replace('\n', "\r\n")).into_bytes(),
        utf16(&format!("{first}{second}")),
        [&first, &second].map(|list| der(list, Kind::RevocationList)).concat(),
        // Like etcd, it does not ask who has issued a list.
        [b.revoke(&of_a), Holder::root("other").revoke(&of_b)].concat().into_bytes(),
    ] {
        folder.write("revoked", joined);
        let server = folder.start().unwrap();
        folder.connect(&server, &friend).await.unwrap();
        assert_refused(folder.connect(&server, &of_a).await, "\"of a\" is revoked");
        assert_refused(folder.connect(&server, &of_b).await, "\"of b\" is revoked");
    }
    for hidden in [
        format!("{}{second}", first.trim_end()).into_bytes(),
        format!("{first}\u{feff}{second}").into_bytes(),
        format!("{first}  {}", second.replace('\n', "\n  ")).into_bytes(),
    ] {
        folder.write("revoked", hidden);
        assert_refused(folder.start(), "must each begin a line");
    }
    fs::remove_file(folder.path("revoked")).unwrap();
    folder.write("trusted", [&a.pem[..], &first, &b.pem].concat());
    let server = folder.start().unwrap();
    folder.connect(&server, &of_b).await.unwrap();
    assert_refused(folder.connect(&server, &of_a).await, "is revoked");
}

#[test]
fn a_file_with_a_part_that_cannot_be_read_is_refused() {
    let root = Holder::root("root");
    let list = root.revoke(&root.issue("client"));
    let binary = der(&list, Kind::RevocationList);
    let folder = Folder::new(&[&root]);
    for (second, words) in [
        (list[..list.len() / 2].into(), "cut short"),
        (list[..9].into(), "part 2 is cut short"),
        (list[..12].into(), "part 2"),
        (list[9..].into(), "only 1 of its 2 parts"),
        (format!("# {list}").into_bytes(), "only 1 of its 2 parts"),
        (list.replace("X509 CRL", "PKCS7").into_bytes(), "only 1 of its 2 parts"),
        (list.replacen("\nM", "\n?", 1).into_bytes(), "base64"),
        (root.pem.replace("CERTIFICATE", "X509 CRL").into_bytes(), "malformed"),
        (vec![0; list.len()], "cut short"),
        (utf16(&list), "mixes"),
        (binary.clone(), "mixes"),
    ] {
        folder.write("revoked", [list.as_bytes(), &second].concat());
        assert_refused(folder.start(), words);
    }
    folder.write("revoked", [&binary, &binary[..100]].concat());
    assert_refused(folder.start(), "cut short");
    folder.write("revoked", "");
    assert_refused(folder.start(), "has no list");
    let key = root.key.serialize_pem();
    folder.write("key", &key);
    assert_refused(folder.start(), "another certificate");
    folder.write("key", key.replace("PRIVATE", "ENCRYPTED PRIVATE"));
    assert_refused(folder.start(), "password");
}

#[tokio::test]
async fn files_are_read_again_until_they_load_and_each_by_itself() {
    let [old, new] = ["old", "new"].map(Holder::root);
    let [stays, leaves, comes] = [old.issue("stays"), old.issue("leaves"), new.issue("comes")];
    let folder = Folder::new(&[&old]);
    folder.write("revoked", old.revoke(&old.issue("nobody")));
    let server = folder.start().unwrap();
    let earlier = fs::read(folder.path("cert")).unwrap();
    folder.renew();
    folder.write("expected", earlier);
    folder.write("trusted", [&*old.pem, &new.pem].concat());
    folder.write("revoked", old.revoke(&leaves));
    let away = |name: &str| folder.path(&format!("{name}.away"));
    for name in ["key", "trusted", "revoked"] {
        fs::rename(folder.path(name), away(name)).unwrap();
    }
    // One file is missing. The others have the time of the renewal, and keep it when they become readable, as by
    // `chown`. Until then a folder stands in for each, because root can read a file without permission.
    let renewed = UNIX_EPOCH + Duration::from_secs(60);
    for name in ["key", "revoked"] {
        fs::create_dir(folder.path(name)).unwrap();
        for path in [folder.path(name), away(name)] {
            fs::File::open(path).unwrap().set_modified(renewed).unwrap();
        }
    }
    let make_readable = |name: &str| {
        fs::remove_dir(folder.path(name)).unwrap();
        fs::rename(away(name), folder.path(name)).unwrap();
        assert_eq!(folder.path(name).metadata().unwrap().modified().unwrap(), renewed);
    };
    // The list that cannot be read may revoke anybody.
    assert_refused(folder.connect(&server, &leaves).await, "new connections are refused");
    assert!(server.problem().unwrap().contains("revoked: Is a directory"));

    make_readable("revoked");
    assert_refused(folder.connect(&server, &leaves).await, "is revoked");
    assert_refused(folder.connect(&server, &comes).await, "no trusted authority");
    fs::rename(away("trusted"), folder.path("trusted")).unwrap();
    folder.connect(&server, &comes).await.unwrap();
    assert!(server.problem().unwrap().contains("key: Is a directory"));
    make_readable("key");
    assert_refused(folder.connect(&server, &stays).await, "\"server\" is self-signed");
    fs::copy(folder.path("cert"), folder.path("expected")).unwrap();
    folder.connect(&server, &stays).await.unwrap();
    assert_eq!(server.problem(), None);
}

#[tokio::test]
async fn a_certificate_may_be_trusted_by_itself() {
    let [own, twin, revoked] = ["own", "own", "revoked"].map(Holder::root);
    let plain = Holder::new("plain", None, |_| ());
    let issued = Holder::root("unknown").issue("issued");
    let old = Holder::new("old", None, expired);
    let server_only = Holder::new("server only", None, for_servers);
    let folder = Folder::new(&[&own, &revoked, &plain, &issued, &old, &server_only]);
    folder.write("revoked", revoked.revoke(&revoked));
    let server = folder.start().unwrap();
    for client in [&own, &plain, &issued] {
        folder.connect(&server, client).await.unwrap();
    }
    assert_refused(folder.connect(&server, &twin).await, "self-signed");
    assert_refused(folder.connect(&server, &revoked).await, "is revoked");
    assert_refused(folder.connect(&server, &old).await, "has expired at 2020-01-01");
    assert_refused(folder.connect(&server, &server_only).await, "lacks clientAuth");

    let elsewhere = Holder::new("server", None, |params| params.subject_alt_names.clear());
    folder.write("cert", &elsewhere.pem);
    folder.write("expected", &elsewhere.pem);
    folder.write("key", elsewhere.key.serialize_der());
    assert_refused(folder.connect(&server, &own).await, "not valid for the name");
}

#[tokio::test]
async fn only_a_valid_authority_admits_others() {
    type Change = fn(&mut CertificateParams);
    let signs_no_certificates: Change = |params| {
        authority(params);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    };
    let restricted: Change = |params| {
        authority(params);
        let mut extension = rcgen::CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
        extension.set_criticality(true);
        params.custom_extensions.push(extension);
    };
    let root = Holder::root("root");
    for (change, words) in [
        ((|_| ()) as Change, "not that of an authority"),
        (signs_no_certificates, "not that of an authority"),
        (expired, "has expired"),
        (restricted, "critical extension"),
        (for_servers, "lacks clientAuth"),
    ] {
        let trusted = Holder::new("trusted", None, change);
        let folder = Folder::new(&[&trusted, &root]);
        let server = folder.start().unwrap();
        assert_refused(folder.connect(&server, &trusted.issue("client")).await, words);
        let between = Holder::new("between", Some(&root), change);
        folder.connect(&server, &between.issue("client")).await.unwrap_err();
    }
    let short = Holder::new("short", None, |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    });
    let folder = Folder::new(&[&short]);
    let mut earlier = root.params.clone();
    expired(&mut earlier);
    let earlier = earlier.self_signed(&root.key).unwrap().pem();
    folder.write("trusted", [&*short.pem, &earlier, &root.pem].concat());
    let server = folder.start().unwrap();
    let below = |root| Holder::new("between", Some(root), authority).issue("client");
    folder.connect(&server, &below(&root)).await.unwrap();
    folder.connect(&server, &short.issue("client")).await.unwrap();
    assert_refused(folder.connect(&server, &below(&short)).await, "authorities below it");
}

#[tokio::test]
async fn a_trusted_authority_is_revoked_by_its_issuer_even_if_no_client_shows_it() {
    let root = Holder::root("root");
    let mut between = Holder::new("between", Some(&root), authority);
    between.is_root = true;
    let folder = Folder::new(&[&root, &between]);
    folder.write("revoked", root.revoke(&between) + &root.revoke(&root));
    let server = folder.start().unwrap();
    assert_refused(folder.connect(&server, &between.issue("a")).await, "\"between\" is revoked");
    folder.connect(&server, &root.issue("b")).await.unwrap();
}

/// `.ci/installers chains` has many more, with etcd as the judge.
#[tokio::test]
async fn the_extensions_of_a_chain_count_as_at_etcd() {
    const MAIL: u8 = 0x81;
    const HOST: u8 = 0x82;
    const URI: u8 = 0x86;
    let tagged = |tag: u8, content: &[u8]| [&[tag, content.len() as u8], content].concat();
    let name = |kind, text: &str| critical(17, &tagged(0x30, &tagged(kind, text.as_bytes())));
    let constraint = |list, kind, text: &str| {
        critical(30, &tagged(0x30, &tagged(list, &tagged(0x30, &tagged(kind, text.as_bytes())))))
    };
    let permits = |kind, text| constraint(0xa0, kind, text);
    let excludes = |kind, text| constraint(0xa1, kind, text);
    let any_purpose = || critical(37, &[0x30, 6, 6, 4, 0x55, 0x1d, 0x25, 0]);
    let demands_policy = || critical(36, &[0x30, 3, 0x80, 1, 0]);
    let root = Holder::root("root");
    let folder = Folder::new(&[&root]);
    let server = folder.start().unwrap();
    for (of_issuer, of_holder, refusal) in [
        (vec![any_purpose()], any_purpose(), None),
        (vec![], critical(19, &[0x30, 3, 1, 1, 0xff]), None),
        (vec![], critical_policy(), None),
        (vec![demands_policy(), critical_policy()], critical_policy(), None),
        (vec![demands_policy(), critical_policy()], any_purpose(), Some("lacks a policy")),
        (vec![demands_policy()], critical_policy(), Some("lacks a policy")),
        (vec![permits(URI, "example.org")], name(URI, "spiffe://example.org/a"), None),
        (
            vec![permits(URI, "example.org")],
            name(URI, "spiffe://example.com/a"),
            Some("does not allow"),
        ),
        (vec![excludes(URI, "example.org")], name(URI, "urn:a"), Some("does not allow")),
        (vec![permits(MAIL, "example.org")], name(MAIL, "a@example.org"), None),
        (vec![permits(MAIL, "b@example.org")], name(MAIL, "a@example.org"), Some("does not allow")),
        (vec![permits(HOST, "example.org")], name(HOST, "badexample.org"), Some("does not allow")),
        (
            vec![excludes(HOST, "a.example.org")],
            name(HOST, "*.example.org"),
            Some("does not allow"),
        ),
    ] {
        let issuer = Holder::new("issuer", Some(&root), |params| {
            authority(params);
            params.custom_extensions = of_issuer;
        });
        let holder = Holder::new("holder", Some(&issuer), |params| {
            params.subject_alt_names.clear();
            params.custom_extensions = vec![of_holder];
        });
        let outcome = folder.connect(&server, &holder).await;
        match refusal {
            None => outcome.unwrap(),
            Some(words) => assert_refused(outcome, words),
        }
    }
}

#[tokio::test]
async fn names_are_compared_only_with_a_bounded_number_of_constraints_of_real_authorities() {
    let root = Holder::root("root");
    let folder = Folder::new(&[&root]);
    let server = folder.start().unwrap();
    let hosts: Vec<String> = (0..600).map(|number| format!("h{number}")).collect();
    let below = |issuer: &Holder| {
        let constrained = Holder::new("constrained", Some(issuer), |params| {
            authority(params);
            let permitted_subtrees =
                hosts.iter().cloned().map(rcgen::GeneralSubtree::DnsName).collect();
            params.name_constraints =
                Some(rcgen::NameConstraints { permitted_subtrees, excluded_subtrees: vec![] });
        });
        constrained.issue_for("client", &Vec::from_iter(hosts.iter().map(String::as_str)))
    };
    assert_refused(folder.connect(&server, &below(&root)).await, "too many constraints");
    assert_refused(
        folder.connect(&server, &below(&root.issue("holder"))).await,
        "not that of an authority",
    );
}

#[tokio::test]
async fn an_issuer_with_a_trusted_name_and_another_key_admits_nobody() {
    let folder = Folder::new(&[&Holder::root("root")]);
    let mut forged = Holder::root("root");
    forged.is_root = false;
    let outcome = folder.connect(&folder.start().unwrap(), &forged.issue("client")).await;
    assert_refused(outcome, "leads to no trusted authority");
}

/// Replaces some bytes of a certificate or a list by as many others.
fn patched(der: &[u8], old: &[u8], new: &[u8]) -> Vec<u8> {
    let at = der.windows(old.len()).rposition(|found| found == old).unwrap();
    [&der[..at], new, &der[at + old.len()..]].concat()
}

#[test]
fn a_common_name_is_decoded_by_its_type_and_the_last_one_counts() {
    const UTF8: u8 = 12;
    const NUMERIC: u8 = 18;
    const PRINTABLE: u8 = 19;
    const TELETEX: u8 = 20;
    const IA5: u8 = 22;
    const UNIVERSAL: u8 = 28;
    const UTF16: u8 = 30;
    const OCTETS: u8 = 4;
    const CONTEXT_SPECIFIC: u8 = 0x80;
    let holder = Holder::new("first", None, |params| {
        params.distinguished_name.push(rcgen::DnType::CustomDnType(vec![2, 5, 4, 3]), "last");
    });
    let certificate = der(&holder.pem, Kind::Certificate);
    for (tag, bytes, expected) in [
        (UTF8, b"root", Some("root")),
        (UTF8, b"r\xc3\xbct", Some("rüt")),
        (UTF8, b"r\xfcot", None),
        (PRINTABLE, b"root", Some("root")),
        (PRINTABLE, b"r\xc3\xbct", None),
        (IA5, b"root", Some("root")),
        (IA5, b"r\xc3\xbct", None),
        (NUMERIC, b"12 3", Some("12 3")),
        (NUMERIC, b"root", None),
        (TELETEX, b"r\xfcot", Some("rüot")),
        (UTF16, b"root", Some("\u{726f}\u{6f74}")),
        (UTF16, b"\0m\0\xfc", Some("mü")),
        (UTF16, b"\0m\0\0", Some("m")),
        (UNIVERSAL, b"root", None),
        (OCTETS, b"root", None),
        (CONTEXT_SPECIFIC | UTF8, b"root", None),
    ] {
        let changed = patched(&certificate, b"\x0c\x04last", &[&[tag, 4], &bytes[..]].concat());
        assert_eq!(tls::common_name(&changed.into()).as_deref(), expected, "{tag} {bytes:?}");
    }
}

#[test]
fn a_list_with_a_malformed_entry_is_not_taken_for_an_empty_one() {
    let root = Holder::root("root");
    let list = der(&root.revoke(&root.issue("client")), Kind::RevocationList);
    assert_eq!(RevocationList::parse(&list).unwrap().serials.len(), 1);
    assert!(RevocationList::parse(&patched(&list, b"200101", b"20xx01")).is_none());
}

#[tokio::test]
async fn a_revoked_client_loses_its_open_connection_and_others_keep_theirs() {
    let root = Holder::root("root");
    let [stays, leaves] = ["stays", "leaves"].map(|name| root.issue(name));
    let folder = Folder::new(&[&root]);
    folder.write("revoked", root.revoke(&root.issue("nobody")));
    let files =
        [("cert", "cert"), ("key", "key"), ("trusted-ca", "trusted"), ("client-crl", "revoked")];
    let options =
        files.map(|(option, name)| format!("--{option}-file={}", folder.path(name).display()));
    let mut cluster = Cluster::empty(1, &options.each_ref().map(String::as_str));
    let url = cluster.url(0).to_string().replace("http", "https");
    cluster.spawn(0, PROGRAM, &["--listen-client-urls", &url]);
    cluster.log_with(0, "ready for clients").await;
    let connect = async |holder: &Holder| {
        let own = folder.write("client", holder.pem.clone() + &holder.key.serialize_pem());
        let tls = tls::connector(&folder.path("expected"), Some((&own, &own))).unwrap();
        Etcd(Client::connect(&url.parse().unwrap(), Some(tls)).await.unwrap())
    };
    let (of_stays, of_leaves) = (connect(&stays).await, connect(&leaves).await);
    of_stays.range(get("a")).await.unwrap();
    let mut watch = of_leaves.watch(all_from(0)).await.unwrap();

    fs::rename(folder.write("next", root.revoke(&leaves)), folder.path("revoked")).unwrap();
    cluster.log_with(0, "is closed: the certificate of \"leaves\" is revoked").await;
    of_stays.put(put("a", "1")).await.unwrap();
    watch.next::<WatchResponse>().await.unwrap_err();
}

/// Gives a certificate another algorithm, by replacing the last byte of its identifier.
fn with_algorithm(holder: &Holder, id: &[u8], last: u8) -> String {
    use base64::Engine;
    let mut bytes = der(&holder.pem, Kind::Certificate);
    while let Some(at) = bytes.windows(id.len()).position(|found| found == id) {
        bytes[at + id.len() - 1] = last;
    }
    let text = base64::engine::general_purpose::STANDARD.encode(bytes);
    format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")
}

#[tokio::test]
async fn an_algorithm_that_is_not_supported_is_named() {
    const ECDSA_WITH_SHA256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];
    const P384: &[u8] = &[6, 5, 0x2b, 0x81, 4, 0, 34];
    let root = Holder::root("root");
    let mut sha224 = root.issue("client");
    sha224.pem = with_algorithm(&sha224, ECDSA_WITH_SHA256, 1);
    let mut p224 = Holder::root("small");
    p224.key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap();
    p224.pem = p224.params.self_signed(&p224.key).unwrap().pem();
    p224.pem = with_algorithm(&p224, P384, 33);

    let folder = Folder::new(&[&root, &p224]);
    let server = folder.start().unwrap();
    assert!(server.warnings().concat().contains("\"small\" has a key of the type P-224"));
    assert_refused(folder.connect(&server, &sha224).await, "ECDSA with SHA-224");
    assert_refused(folder.connect(&server, &p224.issue("client")).await, "P-224");
    folder.write("cert", &p224.pem);
    assert_refused(folder.start(), "P-224");
}

#[tokio::test]
async fn https_without_an_authority_is_warned_of_and_can_be_imported_from() {
    let folder = Folder::new(&[]);
    let [cert, key] = ["cert", "key"].map(|name| folder.path(name).display().to_string());
    let mut source = Cluster::empty(1, &["--cert-file", &cert, "--key-file", &key]);
    let url = source.url(0).to_string().replace("http", "https");
    source.spawn(0, PROGRAM, &["--listen-client-urls", &url]);
    let target = Cluster::start(1, &[]).await;
    let has_warned = async || {
        let log = fs::read_to_string(source.path("0.log")).unwrap();
        log.contains("clients need no certificate").then_some(())
    };
    eventually("a warning", has_warned).await;
    target.must(&["import", "--from", &url, "--cacert", &cert]);
}

#[test]
fn no_file_makes_a_parser_panic_or_lose_a_list() {
    let root = Holder::new("root", None, for_servers);
    let list = root.revoke(&root);
    let certificate = der(&root.pem, Kind::Certificate);
    let binary = der(&list, Kind::RevocationList);
    let mut random = Rng::with_seed(1);
    let mut taken = 0;
    for _ in 0..rounds() / 3 {
        if let Some(parsed) = Certificate::parse(&spoil(certificate.clone(), &mut random)) {
            let _ = (parsed.is_signed_by(&parsed), parsed.constraints.violation(&parsed.names));
        }
        RevocationList::parse(&spoil(binary.clone(), &mut random));
        let _ = objects(&spoil(binary.repeat(2), &mut random), Kind::RevocationList);
        let joined = [spoil(list.clone().into_bytes(), &mut random), list.clone().into_bytes()];
        if let Ok(found) = objects(&joined.concat(), Kind::RevocationList) {
            assert!(found.last().unwrap().der == binary);
            taken += 1;
        }
    }
    assert!(taken > 0);
}

#[tokio::test]
async fn only_clients_with_an_allowed_name_are_served() {
    let root = Holder::root("root");
    let folder = Folder::new(&[&root]);
    let server =
        folder.start_with("--client-cert-allowed-hostname api.example.org,::1,a.etcd").unwrap();
    let connect = async |name: &str| {
        let names = CertificateParams::new([name.into()]).unwrap().subject_alt_names;
        // As at etcd, the common name does not count.
        let client = Holder::new("api.example.org", Some(&root), |it| it.subject_alt_names = names);
        folder.connect(&server, &client).await
    };
    for name in ["api.example.org", "*.example.org", "::1", "*.Etcd"] {
        connect(name).await.unwrap();
    }
    for name in ["web.example.org", "example.org", "127.0.0.1", "*.org", "*"] {
        assert_refused(connect(name).await, "--client-cert-allowed-hostname");
    }
}

#[tokio::test]
async fn versions_and_suites_are_those_that_the_options_leave() {
    let client = Holder::root("client");
    let folder = Folder::new(&[&client]);
    let own = folder.write("client", client.pem.clone() + &client.key.serialize_pem());
    let connector = tls::connector(&folder.path("expected"), Some((&own, &own))).unwrap();
    let suite = async |flags: &str| {
        let server = folder.start_with(flags).unwrap();
        let (near, far) = tokio::io::duplex(1 << 16);
        let connect = connector.connect("127.0.0.1".try_into().unwrap(), near);
        let (_client, accepted) = tokio::join!(connect, server.current().accept(far));
        accepted.unwrap().get_ref().1.negotiated_cipher_suite().unwrap().suite().as_str().unwrap()
    };
    let chacha = "--cipher-suites TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305,TLS_RSA_WITH_RC4_128_SHA";
    assert!(suite(chacha).await.starts_with("TLS13_"));
    assert!(suite("--tls-max-version TLS1.2").await.starts_with("TLS_ECDHE_ECDSA_WITH_AES"));
    assert!(
        suite(&format!("--tls-max-version TLS1.2 {chacha}")).await.contains("ECDSA_WITH_CHACHA20")
    );
    for lower in ["--tls-min-version TLS1.3", "--cipher-suites TLS_RSA_WITH_RC4_128_SHA"] {
        assert_refused(
            folder.start_with(&format!("{lower} --tls-max-version TLS1.2")),
            "leave no cipher suite",
        );
    }
}
