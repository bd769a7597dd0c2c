//! Members know each other by certificates, and nobody else gets in at their port.

use std::assert_matches;
use std::fs;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use synod::Certificates;
use synod_etcd::api::*;
use synod_etcd::peers::ask::{self, Failure};
use synod_etcd::settings::{Mode, Settings};
use synod_etcd::tls::files::Kind;
use synod_etcd::tls::peers::PeerCertificates;
use tempfile::TempDir;

use crate::certificates::der;
use crate::common::certificates::Holder;
use crate::common::cluster::*;
use crate::common::users::CHEAP_PASSWORDS;
use crate::common::*;

/// Writes the files of a peer, and returns its options.
fn save(folder: &TempDir, name: &str, holder: &Holder, trusted: &[&Holder]) -> Vec<String> {
    let trusted: String = trusted.iter().map(|holder| &*holder.pem).collect();
    let files = [
        ("cert", holder.pem.clone()),
        ("key", holder.key.serialize_pem()),
        ("trusted-ca", trusted),
    ];
    let write = |(option, text)| {
        let path = folder.path().join(format!("{name}.{option}"));
        fs::write(&path, text).unwrap();
        format!("--peer-{option}-file={}", path.display())
    };
    files.map(write).into()
}

fn certificates(options: &[String]) -> Arc<PeerCertificates> {
    let settings =
        Settings::read(Mode::Peer, options.iter().map(Into::into).collect(), []).unwrap();
    PeerCertificates::start(settings.peer_options().unwrap().tls.files().unwrap().unwrap()).unwrap()
}

fn words(options: &[String]) -> Vec<&str> {
    options.iter().map(String::as_str).collect()
}

#[test]
fn a_peer_needs_the_authority_an_allowed_name_and_its_address() {
    let folder = TempDir::new().unwrap();
    let root = Holder::root("root");
    let named = |name, hosts| root.issue_for(name, hosts);
    let revoked = root.issue("revoked");
    fs::write(folder.path().join("crl"), root.revoke(&revoked)).unwrap();
    let crl = format!("--peer-crl-file={}", folder.path().join("crl").display());
    let skip = "--peer-skip-client-san-verification";
    let own = save(&folder, "own", &root.issue("own"), &[&root]);
    // Whether the holder is admitted at 127.0.0.1: as a client, and as a server.
    for (option, holder, expected) in [
        ("", root.issue("peer"), [true, true]),
        ("", named("peer", &["localhost"]), [true, true]),
        // etcd had this bug: 8206.
        ("", named("peer", &["*.etcd.invalid", "127.0.0.1"]), [true, true]),
        ("", Holder::root("other").issue("peer"), [false, false]),
        ("", named("peer", &["192.0.2.1"]), [false, false]),
        (skip, named("peer", &["192.0.2.1"]), [true, false]),
        ("", named("alice", &[]), [false, false]),
        ("--peer-cert-allowed-cn=a,peer", named("peer", &[]), [true, false]),
        ("--peer-cert-allowed-cn=a,peer", named("peer", &["192.0.2.1"]), [false, false]),
        ("--peer-cert-allowed-cn=a,peer", root.issue("alice"), [false, false]),
        ("--peer-cert-allowed-hostname=etcd", named("peer", &["etcd", "127.0.0.1"]), [true, true]),
        ("--peer-cert-allowed-hostname=etcd", root.issue("peer"), [false, false]),
        (&crl, root.issue("peer"), [true, true]),
        (&crl, revoked, [false, false]),
    ] {
        let mut options = own.clone();
        options.extend(option.split_whitespace().map(String::from));
        let peer = certificates(&options);
        peer.expect(&["https://localhost:1".parse().unwrap()]);
        peer.look_up();
        let chain = der(&holder.pem, Kind::Certificate);
        let admits = |is_client| peer.admits(&[&chain], IpAddr::from([127, 0, 0, 1]), is_client);
        assert_eq!([true, false].map(admits), expected, "{option} {}", holder.pem);
    }
}

/// So does a member reach itself if its own name has the address 127.0.1.1, as at Debian.
#[test]
fn a_name_of_loopback_has_all_its_addresses() {
    let folder = TempDir::new().unwrap();
    let root = Holder::root("root");
    let holder = root.issue_for("peer", &["localhost"]);
    let member = certificates(&save(&folder, "own", &root.issue("own"), &[&root]));
    member.expect(&["https://localhost:1".parse().unwrap()]);
    member.look_up();
    let chain = der(&holder.pem, Kind::Certificate);
    let admits = |address| member.admits(&[&chain], IpAddr::from(address), true);
    assert_eq!([[127, 0, 1, 1], [192, 0, 2, 1]].map(admits), [true, false]);
}

#[test]
fn a_certificate_is_checked_even_if_the_member_has_the_same() {
    let folder = TempDir::new().unwrap();
    let root = Holder::root("root");
    let revoked = root.issue("revoked");
    fs::write(folder.path().join("crl"), root.revoke(&revoked)).unwrap();
    let crl = format!("--peer-crl-file={}", folder.path().join("crl").display());
    let expired = Holder::new("expired", Some(&root), |params| {
        params.not_after = rcgen::date_time_ymd(2020, 1, 1);
    });
    for (holder, expected) in [
        (root.issue("good"), true),
        (revoked, false),
        (expired, false),
        (root.issue_for("elsewhere", &["192.0.2.1"]), false),
        (Holder::new("untrusted", None, |_| ()), false),
    ] {
        let mut options = save(&folder, "own", &holder, &[&root]);
        options.push(crl.clone());
        let member = certificates(&options);
        let chain = der(&holder.pem, Kind::Certificate);
        let admits = |is_client| member.admits(&[&chain], IpAddr::from([127, 0, 0, 1]), is_client);
        assert_eq!([true, false].map(admits), [expected; 2], "{}", holder.pem);
    }
}

#[tokio::test]
async fn a_revoked_peer_loses_its_open_connections_and_is_not_asked_over_tcp() {
    let mut cluster = Cluster::empty(3, &[]).for_peers().with_https_for_peers();
    let root = Holder::root("root");
    let [stays, leaves] = ["stays", "leaves"].map(|name| root.issue(name));
    fs::write(cluster.path("crl"), root.revoke(&root.issue("nobody"))).unwrap();
    let mut options = save(&cluster.folder, "stays", &stays, &[&root]);
    options.push(format!("--peer-crl-file={}", cluster.path("crl").display()));
    for n in 0..2 {
        cluster.run(n, &words(&options));
    }
    cluster.run(2, &words(&save(&cluster.folder, "leaves", &leaves, &[&root])));
    let (etcd, revoked) = (cluster.client(0).await, cluster.client(2).await);
    let url = cluster.peer_url(2).parse().unwrap();
    ask::identify(&url, Some(&certificates(&options))).await.unwrap();

    fs::write(cluster.path("next"), root.revoke(&leaves)).unwrap();
    fs::rename(cluster.path("next"), cluster.path("crl")).unwrap();
    let is_cut_off = async || revoked.status().await.ok().filter(|status| status.leader == 0);
    eventually("the revoked member is cut off", is_cut_off).await;
    eventually("the others serve", async || etcd.put(put("secret", "1")).await.ok()).await;
    assert_eq!(revoked.range(get("secret")).await, Err(TIMEOUT));
    let refused = ask::identify(&url, Some(&certificates(&options))).await;
    assert_matches!(refused, Err(Failure::Stranger(why)) if why.contains("is revoked"));
}

#[tokio::test]
async fn a_user_with_a_certificate_of_the_same_authority_gets_nothing_at_the_peer_port() {
    let mut cluster = Cluster::empty(1, &[CHEAP_PASSWORDS]).for_peers().with_https_for_peers();
    let root = Holder::root("root");
    let member = save(&cluster.folder, "member", &root.issue("member"), &[&root]);
    cluster.run(0, &words(&member));
    let etcd = cluster.client(0).await;
    etcd.put(put("secret", "1")).await.unwrap();
    etcd.enable_users().await;

    let file = format!("--config={}/synod/cluster.toml", cluster.data_dir(0).display());
    let alice = save(&cluster.folder, "alice", &root.issue_for("alice", &[]), &[&root]);
    let peer = save(&cluster.folder, "peer", &root.issue("peer"), &[&root]);
    let tool = |command: &[&str], options: &[String]| {
        cluster
            .output(&[command, &[&file, "--timeout=2"], &words(options)].concat())
            .status
            .success()
    };
    for command in
        [&["log"][..], &["snapshot", "save", "backup"], &["member", "handover", "member-1"]]
    {
        assert!(!tool(command, &alice) && !tool(command, &[]), "{command:?}");
    }
    assert!(cluster.log(0).contains("the certificate of \"alice\" names neither that address"));
    assert!(!cluster.path("backup").exists());
    assert!(tool(&["snapshot", "save", "backup"], &peer) && cluster.path("backup").exists());

    let url = cluster.peer_url(0).parse().unwrap();
    let refused = ask::identify(&url, Some(&certificates(&alice))).await;
    assert_matches!(refused, Err(Failure::Stranger(_) | Failure::Unreachable(_)));
    ask::identify(&url, Some(&certificates(&peer))).await.unwrap();
    let for_clients = ask::identify(&cluster.url(0), None).await;
    assert_matches!(for_clients, Err(Failure::Refused(Status { code: UNIMPLEMENTED, .. })));

    // Without its certificates, the member does not run with an open port instead.
    cluster.kill(0);
    let name = synod_etcd::peers::founder_name(&peer_name(0));
    let refusal = cluster.output(&["node", &name, &file]);
    assert!(String::from_utf8_lossy(&refusal.stderr).contains("has had keys"));
}

#[tokio::test]
async fn a_running_member_takes_a_new_authority_and_shows_its_new_certificate() {
    let mut cluster = Cluster::empty(2, &[]).for_peers().with_https_for_peers();
    let (old, new) = (Holder::root("old"), Holder::root("new"));
    let first = save(&cluster.folder, "first", &old.issue("first"), &[&old]);
    let second = save(&cluster.folder, "second", &old.issue("second"), &[&old]);
    cluster.run(0, &words(&first));
    cluster.run(1, &words(&second));
    cluster.client(0).await.put(put("a", "1")).await.unwrap();
    cluster.client(1).await;

    cluster.kill(1);
    save(&cluster.folder, "second", &new.issue("second"), &[&new]);
    cluster.run(1, &words(&second));
    cluster.log_with(1, "leads to no trusted authority").await;
    assert_eq!(cluster.log(1).matches("ready for clients").count(), 1);

    save(&cluster.folder, "first", &new.issue("first"), &[&new]);
    assert_eq!(cluster.client(1).await.range(get("a")).await.unwrap().count, 1);
}

/// The others refuse the connections that the follower opens. Theirs carry its writes too.
#[tokio::test]
async fn a_follower_that_cannot_dial_writes_on_the_connections_of_the_others() {
    let mut cluster = Cluster::empty(3, &[]).for_peers().with_https_for_peers();
    let root = Holder::root("root");
    fs::write(cluster.path("crl"), root.revoke(&root.issue("nobody"))).unwrap();
    let as_server = save(&cluster.folder, "server", &root.issue("server"), &[&root]);
    let as_clients = ["a", "b", "c"].map(|name| root.issue(name));
    let mut all_options = Vec::new();
    for (n, holder) in as_clients.iter().enumerate() {
        let files = save(&cluster.folder, &peer_name(n), holder, &[]);
        let mut options = vec!["--peer-crl-file=crl".to_owned()];
        options.extend(files[..2].iter().map(|option| option.replace("--peer-", "--peer-client-")));
        options.extend(as_server.iter().cloned());
        cluster.run(n, &words(&options));
        all_options.push(options);
    }
    let follower = (cluster.primary().await + 1) % 3;
    cluster.log_with(follower, "ready for clients").await;

    fs::write(cluster.path("next"), root.revoke(&as_clients[follower])).unwrap();
    fs::rename(cluster.path("next"), cluster.path("crl")).unwrap();
    cluster.run(follower, &words(&all_options[follower]));
    cluster.log_with((follower + 1) % 3, "is revoked").await;
    let etcd = cluster.client(follower).await;
    eventually("the follower writes", async || etcd.put(put("a", "1")).await.ok()).await;
}

#[tokio::test]
async fn a_member_warns_before_its_certificate_expires() {
    let mut cluster = Cluster::empty(1, &[]).for_peers().with_https_for_peers();
    let root = Holder::root("root");
    let expiring = Holder::new("member", Some(&root), |params| {
        params.not_after = (SystemTime::now() + Duration::from_hours(24)).into();
    });
    cluster.run(0, &words(&save(&cluster.folder, "member", &expiring, &[&root])));
    cluster.log_with(0, "expires at").await;
}
