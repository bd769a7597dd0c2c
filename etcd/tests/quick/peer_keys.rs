//! Members without certificates learn each other's keys once, and then admit nobody else.

use std::fs;
use std::time::Duration;

use synod_etcd::api::*;
use synod_etcd::peers::places::{Place, Places};

use crate::common::cluster::*;
use crate::common::*;

const NOW: Duration = Duration::from_secs(1_000_000);

fn place(name: &str, url: &str, key: &str) -> Place {
    Place { name: name.into(), url: url.into(), key: key.into(), removed_at: 0 }
}

#[test]
fn an_open_place_goes_to_the_first_who_answers_at_its_url() {
    let mut places = Places::open_at(&["a".into(), "b".into()]);
    places.on_answer(&place("n1", "elsewhere", "stranger"));
    assert!(places.keys().is_empty());
    places.on_answer(&place("n1", "a", "first"));
    places.on_answer(&place("n1", "a", "second"));
    assert_eq!((places.keys(), places.open_urls()), (vec!["first".into()], vec!["b".into()]));
}

#[test]
fn a_place_keeps_its_key_when_its_member_moves_and_whatever_a_store_says() {
    let mut places = Places(vec![place("n1", "a", "own")]);
    places.add_recorded(&[place("n1", "a", "other")]);
    places.follow(&[place("n1", "b", "other")], NOW);
    assert_eq!(places.0, [place("n1", "b", "own")]);
}

#[test]
fn a_removed_member_is_admitted_for_a_while_and_its_successor_gets_an_open_place() {
    let mut places = Places(vec![place("n1", "a", "removed")]);
    let members = [place("n2", "a", "")];
    places.follow(&members, NOW);
    assert_eq!((places.keys(), places.open_urls()), (vec!["removed".into()], vec!["a".into()]));
    places.follow(&members, NOW + Duration::from_hours(1));
    assert_eq!(places.0, members);
}

/// Copies a member's folder without its key, and gives it that of an unrelated cluster. Returns the option for tools.
async fn stranger_beside(cluster: &Cluster) -> String {
    let unrelated = Cluster::of_peers(1, &[]).await;
    fs::create_dir(cluster.path("stranger")).unwrap();
    for (of, file) in
        [(cluster, "cluster.toml"), (cluster, "member.json"), (&unrelated, "member.key")]
    {
        fs::copy(of.data_dir(0).join("synod").join(file), cluster.path("stranger").join(file))
            .unwrap();
    }
    "--config=stranger/cluster.toml".to_owned()
}

#[tokio::test]
async fn a_stranger_with_all_options_and_the_id_gets_nothing_and_takes_no_open_place() {
    let mut cluster = Cluster::empty(4, &[]).for_peers();
    for n in 0..3 {
        cluster.run_among(n, &[0, 1, 2], &[]);
    }
    let etcd = cluster.client(0).await;
    etcd.put(put("secret", "1")).await.unwrap();
    let stranger = stranger_beside(&cluster).await;
    let own = format!("--config={}/synod/cluster.toml", cluster.data_dir(0).display());
    let saves = |file: &str| {
        cluster.output(&["snapshot", "save", "backup", file, "--timeout=2"]).status.success()
    };
    assert!(!saves(&stranger));

    let peer_urls = vec![cluster.peer_url(3)];
    etcd.add_member(MemberAddRequest { peer_urls, is_learner: true }).await.unwrap();
    let open = format!("has an open place at {}", cluster.peer_url(3));
    let status = || String::from_utf8(cluster.output(&["status", &own]).stdout).unwrap();
    eventually("the status names the place", async || status().contains(&open).then_some(())).await;
    assert!(!saves(&stranger) && !cluster.path("backup").exists());
    assert!(saves(&own));

    cluster.run(3, &[EXISTING]);
    assert_eq!(cluster.client(3).await.range(get("secret")).await.unwrap().count, 1);
    let status = || String::from_utf8(cluster.output(&["status", &own]).stdout).unwrap();
    eventually("the place is closed", async || (!status().contains("open place")).then_some(()))
        .await;
}
