//! Tests of metrics and logs. `.ci/alerts` tests the alert rules.

use std::io::{Read, Write};
use std::net::TcpStream;

use synod::lab::free_ports;

use crate::common::{Cluster, Log, Member, wait_until};

fn scrape(port: &u16) -> String {
    let (mut stream, mut text) = (TcpStream::connect(("127.0.0.1", *port)).unwrap(), String::new());
    stream.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").unwrap();
    stream.read_to_string(&mut text).unwrap();
    assert!(text.ends_with("# EOF\n"), "{text}");
    text
}

#[test]
fn metrics_count_what_happens_and_the_log_is_json_at_any_level() {
    let (cluster, log, ports) = (Cluster::new("metrics"), Log::new(), free_ports(3).unwrap());
    let start = |(name, port): (&'static str, &u16)| {
        let mut command = cluster.node(name);
        command.args(["--metrics", &port.to_string(), "--log-format", "json"]);
        let member = Member::spawn(name, command, &log);
        log.wait_for("metrics at");
        member
    };
    let members: Vec<Member> = ["n1", "n2", "n3"].into_iter().zip(&ports).map(start).collect();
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
