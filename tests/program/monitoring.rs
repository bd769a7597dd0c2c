//! Tests of a member's page, metrics and logs. `.ci/scenarios BUILD alerts` tests the alert rules.

use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use synod::lab::free_ports;

use crate::browser::{Browser, PHONE, has_no_errors, has_one_scroll_area, text};
use crate::common::{CONFIG, Cluster, Log, Member, wait_until};

fn get(port: u16, path: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\n\r\n").unwrap();
    std::io::read_to_string(stream).unwrap().split_once("\r\n\r\n").unwrap().1.to_owned()
}

fn scrape(port: &u16) -> String {
    let text = get(*port, "/metrics");
    assert!(text.ends_with("# EOF\n"), "{text}");
    text
}

fn start(cluster: &Cluster, log: &Log) -> (Vec<Member>, Vec<u16>) {
    let ports = free_ports(3).unwrap();
    let start = |(name, port): (&'static str, &u16)| {
        let mut command = cluster.node(name);
        command.args(["--metrics", &port.to_string(), "--log-format", "json"]);
        let member = Member::spawn(name, command, log);
        log.wait_for("metrics at");
        member
    };
    (["n1", "n2", "n3"].into_iter().zip(&ports).map(start).collect(), ports)
}

#[test]
fn each_member_shows_the_cluster_with_rates_and_without_keys_or_values() {
    let (cluster, log) = (Cluster::new("view"), Log::new());
    let (mut members, ports) = start(&cluster, &log);
    let view = |port: u16| {
        let text = get(port, "/page.json");
        assert!(!text.contains("secret"), "{text}");
        serde_json::from_str::<Value>(&text).unwrap()
    };
    for port in &ports {
        wait_until("rates", || {
            cluster.put("secret-key", "secret-value");
            cluster.done(&["get", "secret-key"]);
            let view = view(*port);
            let has = |rate: &str| view["rates"][rate].as_f64() > Some(0.0);
            let has_all =
                ["commands_per_second", "reads_per_second", "commit_ms"].into_iter().all(has);
            (view["verdict"] == "healthy" && has_all).then_some(())
        });
    }
    drop(members.pop());
    let silent = json!({ "leader": "no answer", "acceptor": "no answer" });
    wait_until("n3 is down", || (view(ports[0])["members"][2]["roles"] == silent).then_some(()));
}

#[test]
fn the_page_of_a_member_that_waits_to_join_agrees_with_status() {
    let (cluster, log) = (Cluster::new("joiner"), Log::new());
    let mut members = cluster.start(&log);
    cluster.put("k", "v");
    let ports = free_ports(3).unwrap();
    let mut command = cluster.node("n4");
    command.args(["--join", "--metrics", &ports[2].to_string()]);
    command.args(["--leader", &format!("127.0.0.1:{}", ports[0])]);
    command.args(["--acceptor", &format!("127.0.0.1:{}", ports[1])]);
    let _joiner = Member::spawn("n4", command, &log);
    log.wait_for("metrics at");
    drop(members.pop());
    let quorum = |it: &Value| {
        let mut findings = it["findings"].as_array()?.iter();
        Some((it["verdict"].clone(), findings.find(|it| it["about"] == "quorum")?.clone()))
    };
    let status = wait_until("status misses n3", || {
        let status =
            crate::common::json(&cluster.synod(&["status", "--json", CONFIG[0], CONFIG[1]]));
        quorum(&status).filter(|(verdict, quorum)| {
            verdict == "degraded" && quorum["words"].to_string().contains("2 of 3")
        })
    });
    let view = wait_until("the page agrees with status", || {
        let view: Value = serde_json::from_str(&get(ports[2], "/page.json")).unwrap();
        (quorum(&view)? == status).then_some(view)
    });
    assert_eq!(view["members"].as_array().unwrap().len(), 3);

    let Some(mut page) = Browser::open("joiner-page", PHONE) else { return };
    page.go(&format!("http://127.0.0.1:{}/", ports[2]));
    page.wait("document.body.innerText.includes('n4 serves this page, and is no member')");
}

#[test]
fn the_page_is_kept_from_foreign_pages_and_metrics_are_served_under_any_name() {
    let (cluster, log) = (Cluster::new("hosts"), Log::new());
    let port = free_ports(1).unwrap()[0];
    let mut command = cluster.node("n1");
    command.args(["--metrics", &port.to_string(), "--allow-host", "own.example"]);
    let _member = Member::spawn("n1", command, &log);
    log.wait_for("metrics at");
    for (path, headers, status) in [
        ("/page.json", "Host: other.example", "403"),
        ("/page.json", "Host: localhost\r\nOrigin: http://other.example", "403"),
        ("/page.json", "Host: own.example:8080", "200"),
        ("/metrics", "Host: other.example", "200"),
        ("/metrics", "Host: localhost\r\nOrigin: http://other.example", "403"),
    ] {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\n{headers}\r\n\r\n").unwrap();
        let response = std::io::read_to_string(stream).unwrap();
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{headers}: {response}");
    }
}

#[test]
fn a_member_that_is_killed_turns_grey_within_two_seconds() {
    let Some(mut page) = Browser::open("grey", PHONE) else { return };
    let (cluster, log) = (Cluster::new("grey-cluster"), Log::new());
    let (mut members, ports) = start(&cluster, &log);
    let address = format!("http://127.0.0.1:{}/", ports[0]);
    page.go(&address);
    page.wait("document.querySelector('.member.primary') && document.querySelector('h1 .healthy')");
    has_one_scroll_area(&mut page);
    let is_grey = |name| format!("document.querySelector('.member.down[data-member={name}]')");
    let killed = Instant::now();
    drop(members.pop());
    page.wait(&is_grey("n3"));
    assert!(killed.elapsed() < Duration::from_secs(2), "{:?}", killed.elapsed());
    page.suits_everybody();
    let names = "{ const name = '<img src=x>'; \
        drawView({ cluster: name, verdict: name, findings: [{ words: name }], members: [{ name, roles: { leader: name } }] }); \
        [document.images.length, document.body.innerText.split(name).length > 5] }";
    assert_eq!(page.eval(names), json!([0, true]));
    has_no_errors(&page, &address);
    drop(members);
    page.wait(&is_grey("n1"));
    assert!(text(&mut page, "#findings").contains("does not answer"));
}

#[test]
fn metrics_count_what_happens_and_the_log_is_json_at_any_level() {
    let (cluster, log) = (Cluster::new("metrics"), Log::new());
    let (members, ports) = start(&cluster, &log);
    let connect = || TcpStream::connect(("127.0.0.1", ports[0])).unwrap();
    let _silent = [(); 40].map(|()| connect());
    let mut head = connect();
    head.write_all(b"HEAD /metrics HTTP/1.1\r\n\r\n").unwrap();
    let head = std::io::read_to_string(head).unwrap();
    assert!(head.starts_with("HTTP/1.1 200") && head.ends_with("\r\n\r\n"), "{head}");
    cluster.put("k", "v");
    cluster.done(&["get", "k"]);
    let sum = |name: &str| -> u64 {
        let (text, name): (String, _) =
            (ports.iter().map(scrape).collect(), format!("synod_{name}{{"));
        let lines = text.lines().filter(|line| line.starts_with(&name));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    };
    for (name, expected) in
        [("applied", 3), ("primary", 1), ("peer_up", 9), ("keys_required", 6), ("lag", 0)]
    {
        wait_until(name, || (sum(name) == expected).then_some(()));
    }
    for name in [
        "reads_total",
        "elections_total",
        "commit_seconds_count",
        "sync_seconds_count",
        "store_bytes",
    ] {
        wait_until(name, || (sum(name) > 0).then_some(()));
    }
    assert!(scrape(&ports[0]).contains("le=\"+Inf\""), "Prometheus needs it for quantiles");

    members[0].signal("USR1");
    log.wait_for("\"the log level is debug\"");
    members[0].signal("USR2");
    log.wait_for("\"the log level is info\"");
    log.says("\"event\":\"election\"");
}
