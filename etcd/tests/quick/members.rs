//! Members start as those of etcd do, and change through etcd's API.

use std::fs;

use synod_etcd::api::*;
use synod_etcd::peers::{founder_name, numbered_name};
use synod_etcd::store::plans::{ADDED, DONE, MOVING, STARTED, WITHDRAWN};
use synod_etcd::store::{Command, Plan};

use crate::common::cluster::*;
use crate::common::*;
use crate::services::http_text;
use crate::store::Log;

async fn listed(etcd: &Etcd) -> Vec<(String, Vec<String>, bool)> {
    let members = etcd.members(MemberListRequest { linearizable: true }).await.unwrap().members;
    members.into_iter().map(|it| (it.name, it.peer_urls, it.is_learner)).collect()
}

#[tokio::test]
async fn founders_need_only_etcds_options_and_an_empty_one_is_refused_later() {
    let mut cluster = Cluster::of_peers(3, &[]).await;
    let etcd = cluster.client(0).await;
    etcd.put(put("a", "1")).await.unwrap();
    let mut members = listed(&etcd).await;
    members.sort();
    let expected = [0, 1, 2].map(|n| (peer_name(n), vec![cluster.peer_url(n)], false));
    assert_eq!(members, expected);
    let file = format!("{}.etcd/synod/cluster.toml", peer_name(0));
    assert!(cluster.must(&["member", "list", "--config", &file]).contains("leader"));

    // A later start needs no list.
    let line = format!(
        "--name={} --listen-client-urls={} --listen-peer-urls={}",
        peer_name(1),
        cluster.url(1),
        cluster.peer_url(1)
    );
    cluster.spawn(1, PROGRAM, &line.split(' ').collect::<Vec<_>>());
    assert_eq!(cluster.client(1).await.range(get("a")).await.unwrap().count, 1);

    cluster.wipe(2);
    for (option, words) in [
        ("--initial-cluster-state=new", "remembers that this member has run before"),
        ("--initial-cluster-state=existing", "has run before, and its data is not here"),
        ("--initial-cluster-token=other", "belongs to another cluster"),
    ] {
        cluster.run(2, &[option]);
        assert_eq!(cluster.exit_code(2).await, Some(2));
        assert!(cluster.log(2).contains(words), "{option}: {}", cluster.log(2));
        assert!(!cluster.data_dir(2).join("synod").exists());
    }
    cluster.replace_by_api(2).await;
    assert_eq!(cluster.client(2).await.range(get("a")).await.unwrap().count, 1);
}

#[tokio::test]
async fn a_cluster_of_one_grows_and_shrinks_in_etcds_order() {
    let mut cluster = Cluster::empty(3, &[]).for_peers();
    cluster.run_among(0, &[0], &[]);
    let etcd = cluster.client(0).await;
    etcd.put(put("a", "1")).await.unwrap();
    let first = MemberId { id: etcd.status().await.unwrap().leader };
    assert_eq!(etcd.remove_member(first.clone()).await, Err(NOT_ENOUGH_MEMBERS));

    cluster.run_among(1, &[0, 1], &[EXISTING]);
    assert_eq!(cluster.exit_code(1).await, Some(2));
    assert!(cluster.log(1).contains("the cluster expects no member at"));

    let add = |n, is_learner| MemberAddRequest { peer_urls: vec![cluster.peer_url(n)], is_learner };
    let (second, third) = (add(1, true), add(2, false));
    assert_eq!(etcd.add_member(add(0, false)).await, Err(PEER_URL_EXISTS));
    let peer_urls = vec![cluster.peer_url(1).replace("http", "https")];
    assert_eq!(
        etcd.add_member(MemberAddRequest { peer_urls, ..default() }).await,
        Err(OTHER_SCHEME)
    );
    let learner =
        MemberId { id: etcd.add_member(second.clone()).await.unwrap().member.unwrap().id };
    assert_eq!(etcd.add_member(second.clone()).await, Err(PEER_URL_EXISTS));
    assert_eq!(etcd.promote_member(learner.clone()).await, Err(LEARNER_NOT_READY));
    // At etcd, a second voter that has not started stops the cluster.
    etcd.add_member(third.clone()).await.unwrap();
    etcd.put(put("b", "2")).await.unwrap();
    let unstarted =
        [(String::new(), second.peer_urls, true), (String::new(), third.peer_urls, false)];
    assert_eq!(listed(&etcd).await[1..], unstarted);

    cluster.run_among(1, &[0, 1], &[EXISTING]);
    let status = cluster.client(1).await.status().await.unwrap();
    assert_eq!((status.is_learner, status.header.unwrap().member_id), (true, learner.id));
    cluster.log_with(1, "ready for clients").await;
    for (n, path, status) in [
        (0, "readyz", 200),
        (1, "readyz", 503),
        (1, "readyz?exclude=non_learner", 200),
        (1, "health", 200),
    ] {
        let answer = http_text(&cluster.url(n), &format!("GET /{path}"), "").await;
        assert_eq!(answer.0, status, "{path}");
    }
    eventually("a promotion", async || etcd.promote_member(learner.clone()).await.ok()).await;
    assert_eq!(etcd.promote_member(learner.clone()).await, Err(NOT_LEARNER));
    let elsewhere = MemberUpdateRequest { id: learner.id, peer_urls: vec![cluster.peer_url(5)] };
    assert_eq!(etcd.update_member(elsewhere).await, Err(CANNOT_MOVE));

    cluster.run(2, &[EXISTING]);
    let all = [0, 1, 2].map(|n| (peer_name(n), vec![cluster.peer_url(n)], false));
    eventually("three voters", async || (listed(&etcd).await == all).then_some(())).await;

    // Without the first, the second would be no quorum.
    cluster.kill(2);
    let other = cluster.client(1).await;
    assert_eq!(other.remove_member(first.clone()).await, Err(UNHEALTHY));
    cluster.run(2, &[]);
    let left =
        eventually("a removal", async || other.remove_member(first.clone()).await.ok()).await;
    assert_eq!(left.members.len(), 2);
    assert_eq!(cluster.exit_code(0).await, Some(4));
    assert_eq!(other.remove_member(first).await, Err(MEMBER_NOT_FOUND));
    assert_eq!(cluster.client(2).await.range(get_all()).await.unwrap().count, 2);

    // The founder's address is free for a new cluster, which the others must not follow.
    cluster.wipe(0);
    cluster.run_among(0, &[0], &[]);
    let fresh = cluster.client(0).await.range(get_all()).await.unwrap();
    assert_ne!(fresh.header.unwrap().cluster_id, left.header.unwrap().cluster_id);
}

#[tokio::test]
async fn two_join_at_once_and_a_removed_one_does_not_return_with_its_old_data() {
    let mut cluster = Cluster::empty(3, &[]).for_peers();
    cluster.run_among(0, &[0], &[]);
    let etcd = cluster.client(0).await;
    etcd.put(put("a", "1")).await.unwrap();
    let [second, third] = [1, 2]
        .map(|n| MemberAddRequest { peer_urls: vec![cluster.peer_url(n)], is_learner: false });
    let (_, added) =
        tokio::try_join!(etcd.add_member(second), etcd.add_member(third.clone())).unwrap();
    for n in [1, 2] {
        cluster.run(n, &[EXISTING]);
    }
    for n in [1, 2] {
        assert_eq!(cluster.client(n).await.range(get("a")).await.unwrap().count, 1);
    }
    let all = [0, 1, 2].map(|n| (peer_name(n), vec![cluster.peer_url(n)], false));
    let are_all_voters = async || {
        let mut members = listed(&etcd).await;
        members.sort();
        (members == all).then_some(())
    };
    eventually("three voters", are_all_voters).await;

    // It is down during its removal, so its data does not tell of that.
    cluster.kill(2);
    let old = MemberId { id: added.member.unwrap().id };
    eventually("a removal", async || etcd.remove_member(old.clone()).await.ok()).await;
    cluster.run(2, &[EXISTING]);
    assert_eq!(cluster.exit_code(2).await, Some(4));
    etcd.add_member(third).await.unwrap();
    cluster.run(2, &[EXISTING]);
    eventually("three voters again", are_all_voters).await;
    let status = cluster.client(2).await.status().await.unwrap();
    assert_ne!(status.header.unwrap().member_id, old.id);
    assert!(cluster.data_dir(2).join("synod.old-1").is_dir());
}

#[tokio::test]
async fn another_member_may_fail_as_soon_as_a_new_voter_passes_a_probe() {
    for path in ["GET /readyz", "GET /health"] {
        let mut cluster = Cluster::empty(3, &[]).for_peers();
        for n in 0..2 {
            cluster.run_among(n, &[0, 1], &[]);
        }
        let etcd = cluster.client(0).await;
        let add = MemberAddRequest { peer_urls: vec![cluster.peer_url(2)], is_learner: false };
        etcd.add_member(add).await.unwrap();
        cluster.run(2, &[EXISTING]);
        cluster.log_with(2, "serves etcd's API").await;
        let passes = async || (http_text(&cluster.url(2), path, "").await.0 == 200).then_some(());
        eventually(path, passes).await;
        cluster.kill(1);
        eventually("two of three serve", async || etcd.put(put("a", "1")).await.ok()).await;
    }
}

/// etcd has had trouble with this: 3505, 6103 and 16798.
#[tokio::test]
async fn beside_a_dead_member_another_is_added_in_vain_and_both_are_removed() {
    let mut cluster = Cluster::of_peers(3, &[]).await;
    let dead = cluster.client(2).await.status().await.unwrap().header.unwrap().member_id;
    cluster.kill(2);
    let etcd = cluster.client(0).await;
    eventually("two members serve", async || etcd.put(put("a", "1")).await.ok()).await;
    let add = MemberAddRequest { peer_urls: vec![cluster.peer_url(5)], is_learner: false };
    let unstarted = etcd.add_member(add).await.unwrap().member.unwrap().id;
    for id in [dead, unstarted] {
        etcd.put(put("a", "2")).await.unwrap();
        eventually("a removal", async || etcd.remove_member(MemberId { id }).await.ok()).await;
    }
    assert_eq!(listed(&etcd).await.len(), 2);
}

#[tokio::test]
async fn a_member_gets_its_new_url_before_it_moves_there() {
    let mut cluster = Cluster::of_peers(3, &[]).await;
    let etcd = cluster.client(0).await;
    let id = cluster.client(2).await.status().await.unwrap().header.unwrap().member_id;
    let update = |url: &str| MemberUpdateRequest { id, peer_urls: vec![url.into()] };
    assert_eq!(etcd.update_member(update(&cluster.peer_url(1))).await, Err(PEER_URL_EXISTS));
    for bad in ["", "127.0.0.1:1", "http://127.0.0.1", "http://127.0.0.1:0", "http://a:1/path"] {
        assert_eq!(etcd.update_member(update(bad)).await, Err(BAD_PEER_URLS), "{bad}");
    }
    let new = cluster.peer_url(5);
    let members = etcd.update_member(update(&new)).await.unwrap().members;
    assert!(members.iter().any(|member| member.id == id && member.peer_urls == [new.clone()]));

    let line = format!(
        "--name={} --listen-client-urls={} --listen-peer-urls={new} --initial-advertise-peer-urls={new}",
        peer_name(2),
        cluster.url(2)
    );
    cluster.spawn(2, PROGRAM, &line.split(' ').collect::<Vec<_>>());
    cluster.log_with(2, "epoch 1 begins").await;
    cluster.client(2).await;
    cluster.kill(1);
    eventually("the moved member votes", async || etcd.put(put("a", "1")).await.ok()).await;
}

#[tokio::test]
async fn a_member_moves_to_a_name_of_its_own_address() {
    let cluster = Cluster::of_peers(3, &[]).await;
    let id = cluster.client(2).await.status().await.unwrap().header.unwrap().member_id;
    let peer_urls = vec![cluster.peer_url(2).replace("127.0.0.1", "localhost")];
    cluster.client(0).await.update_member(MemberUpdateRequest { id, peer_urls }).await.unwrap();
    cluster.log_with(2, "epoch 1 begins").await;
}

#[tokio::test]
async fn peers_may_have_different_versions_of_ip() {
    if std::net::UdpSocket::bind("[::1]:0").is_err() {
        return eprintln!("skipped: this machine has no IPv6");
    }
    let mut cluster = Cluster::empty(2, &[]).for_peers();
    let urls = [cluster.peer_url(0), cluster.peer_url(1).replace("127.0.0.1", "[::1]")];
    let list =
        format!("--initial-cluster={}={},{}={}", peer_name(0), urls[0], peer_name(1), urls[1]);
    for (n, url) in urls.iter().enumerate() {
        cluster.run_among(n, &[], &[&list, &format!("--listen-peer-urls={url}")]);
    }
    for n in 0..2 {
        cluster.client(n).await.put(put("a", "1")).await.unwrap();
    }
}

/// Linux has all addresses of 127.0.0.0/8.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn the_log_says_if_only_tcp_gets_through() {
    use tokio::net::{TcpListener, TcpStream};

    let mut cluster = Cluster::empty(2, &[]).for_peers();
    let ports = [8, 9].map(|offset| cluster.port + offset);
    // One direction would be enough for the members.
    for port in ports {
        let firewall = TcpListener::bind(("127.0.0.2", port)).await.unwrap();
        tokio::spawn(async move {
            while let Ok((mut outside, _)) = firewall.accept().await {
                if let Ok(mut inside) = TcpStream::connect(("127.0.0.1", port)).await {
                    tokio::spawn(async move {
                        tokio::io::copy_bidirectional(&mut outside, &mut inside).await
                    });
                }
            }
        });
    }
    let [one, other] = [0, 1].map(|n| format!("{}=http://127.0.0.2:{}", peer_name(n), ports[n]));
    let list = format!("--initial-cluster={one},{other}");
    for n in 0..2 {
        cluster.run_among(n, &[], &[&list]);
    }
    cluster
        .log_with(0, &format!("http://127.0.0.2:{} answers over TCP, but not over UDP", ports[1]))
        .await;
}

#[tokio::test]
async fn options_that_contradict_each_other_found_nothing() {
    let mut cluster = Cluster::empty(1, &[]).for_peers();
    let own = cluster.peer_url(0);
    let secure = own.replace("http", "https");
    for (line, words) in [
        (format!("--initial-cluster=other={own}"), "--initial-cluster lacks \"default\""),
        (
            format!(
                "--initial-cluster=default=http://127.0.0.1:1,b=http://b:1 --initial-advertise-peer-urls={own}"
            ),
            "the others will look for \"default\" at",
        ),
        (
            format!("--initial-cluster=default={own},b=https://127.0.0.1:1"),
            "must have http, or all https",
        ),
        (format!("--initial-cluster=default={own},b={own}"), "give each an address of its own"),
        (format!("--initial-advertise-peer-urls={secure}"), "must have http, or all https"),
        (format!("--initial-cluster=default={own} {EXISTING}"), "must name a running member"),
        ("--initial-cluster=default".into(), "NAME=URL"),
    ] {
        let line = format!("{line} --listen-peer-urls={own}");
        cluster.spawn(0, PROGRAM, &line.split(' ').collect::<Vec<_>>());
        assert_eq!(cluster.exit_code(0).await, Some(2));
        assert!(cluster.log(0).contains(words), "{line}: {}", cluster.log(0));
        assert_eq!(fs::read_dir(cluster.path("default.etcd")).into_iter().flatten().count(), 0);
        fs::remove_file(cluster.path("0.log")).unwrap();
    }
}

#[test]
fn any_name_of_etcd_gives_a_name_for_synod() {
    assert_eq!(founder_name("infra-1"), "infra-1");
    let long = "x".repeat(33);
    let odd =
        ["ip-10-0-0-1.ec2.internal", "ip-10-0-0-1_ec2.internal", "", "-a", "../a", "ключ", &long];
    let names: std::collections::BTreeSet<String> = odd.into_iter().map(founder_name).collect();
    assert_eq!(names.len(), odd.len());
    for name in names.into_iter().chain([numbered_name("::1", 0)]) {
        let text = format!(
            "cluster = '{name}'\nid = '{:032}'\n[[member]]\nname = '{name}'\ndata = 'd'\nleader = 'a:1'\nacceptor = 'a:1'",
            0
        );
        text.parse::<synod::ClusterConfig>().expect(&name);
    }
}

fn advance(log: &mut Log, name: &str, stage: i32, url: &str) -> Result<Option<i32>> {
    let plan = Plan { name: name.into(), stage, peer_urls: vec![url.into()], ..default() };
    log.run(Command { plan: Some(plan), ..default() })?;
    Ok(log.clone().store.meta.plan(name).map(|plan| plan.stage))
}

#[test]
fn a_plan_never_goes_back_and_their_number_is_bounded() {
    assert_eq!(advance(&mut Log::of_version(0), "a", ADDED, "u"), Ok(None), "0.1.3 ignores it");
    let log = &mut Log::of_version(1);
    for (name, stage, url, expected) in [
        ("a", STARTED, "", Err(MEMBER_NOT_FOUND)),
        ("a", ADDED, "u", Ok(Some(ADDED))),
        ("b", ADDED, "u", Err(PEER_URL_EXISTS)),
        ("a", DONE, "u", Ok(Some(ADDED))),
        ("a", STARTED, "", Ok(Some(STARTED))),
        ("a", WITHDRAWN, "", Ok(Some(WITHDRAWN))),
        ("a", DONE, "u", Ok(Some(WITHDRAWN))),
        ("a", STARTED, "", Err(MEMBER_NOT_FOUND)),
        ("b", MOVING, "u", Ok(Some(MOVING))),
        ("b", MOVING, "v", Ok(Some(MOVING))),
        ("b", DONE, "u", Ok(Some(MOVING))),
        ("b", DONE, "v", Ok(None)),
    ] {
        assert_eq!(advance(log, name, stage, url), expected, "{name} {stage} {url}");
    }
    assert_eq!(log.store.meta.published("b").unwrap().peer_urls, ["v"]);
    let names = (0..100).map(|number| number.to_string());
    assert_eq!(names.filter(|name| advance(log, name, ADDED, name).is_ok()).count(), 64);
    assert_eq!(advance(log, "c", ADDED, "w"), Err(TOO_MANY_PLANS));
}
