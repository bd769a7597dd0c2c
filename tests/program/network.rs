//! Tests of clusters on several machines: host names that do not resolve, IPv4 together with IPv6, separate listening
//! addresses, and small datagrams.

use std::fs;
use std::net::UdpSocket;

use serde_json::Value;

use crate::common::{CONFIG, Cluster, Log, Member, err, out};

fn stop(members: Vec<Member>) {
    members.into_iter().for_each(|member| assert_eq!(member.terminate(), Some(0)));
}

/// Checks that all members start, and that clients can put and get a value.
fn works(cluster: &Cluster) {
    let members = cluster.start(&Log::new());
    cluster.put("colour", "blue");
    assert_eq!(cluster.done(&["get", "colour"]), "blue");
    cluster.done(&["status"]);
    stop(members);
}

/// Replaces the host in the addresses of one member.
fn moved(file: &str, member: usize, host: &str) -> String {
    let mut sections: Vec<String> = file.split("[[member]]").map(str::to_owned).collect();
    sections[member] = sections[member].replace("127.0.0.1", host);
    sections.join("[[member]]")
}

/// Makes all members listen at this address.
fn with_bind(file: String, ip: &str) -> String {
    (1..=3).fold(file, |file, member| {
        let name = format!("name = \"n{member}\"\n");
        file.replace(&name, &format!("{name}bind = \"{ip}\"\n"))
    })
}

#[test]
#[ignore = "long: .ci/run runs it"]
fn a_log_whose_end_no_quorum_confirms_does_not_pass_for_complete() {
    let (cluster, log) = (Cluster::new("unconfirmed"), Log::new());
    let mut members = cluster.start(&log);
    cluster.put("colour", "blue");
    assert!(cluster.done(&["log"]).contains("blue"));
    stop(members.split_off(1));
    let output = cluster.synod(&[&["log", "--timeout", "1"][..], &CONFIG].concat());
    assert_eq!(output.status.code(), Some(3), "{}", err(&output));
    assert!(err(&output).contains("later commands may be missing"), "{}", err(&output));
}

/// The host name of one member does not resolve, so this member is down. The other members start, and all commands
/// work. After the file is corrected, the member returns, and the others need not restart.
#[test]
#[ignore = "long: .ci/run runs it"]
fn a_name_without_an_address_stops_nobody_else() {
    let (cluster, log) = (Cluster::new("nameless"), Log::new());
    let members = cluster.start(&log);
    cluster.put("colour", "blue");
    stop(members);
    let right = fs::read_to_string(cluster.folder.join(CONFIG[1])).unwrap();
    cluster.edit(|file| moved(&file, 3, "nowhere.invalid"));
    let mut members = Vec::from(["n1", "n2"].map(|name| Member::start(&cluster, name, &log)));
    let (_, line) = log.wait_for("nowhere.invalid");
    assert!(line.contains("has no address"), "{line}");
    // A client that gets its answer does not report the unresolved name.
    let put = cluster.ask(&["put", "colour", "red"]);
    assert_eq!((put.status.code(), err(&put)), (Some(0), String::new()));
    assert_eq!(cluster.done(&["get", "colour"]), "red");
    assert!(cluster.done(&["log"]).contains("red"));
    let status = cluster.synod(&[&["status", "--timeout", "1"][..], &CONFIG].concat());
    assert_eq!(status.status.code(), Some(1), "one is down");
    assert!(out(&status).contains("n1"), "{}", err(&status));
    // A member cannot start if its own host name does not resolve.
    let refused = cluster.cannot_start(&["n3", CONFIG[0], CONFIG[1]], 1);
    assert!(refused.contains("bind = \"0.0.0.0\""), "{refused}");
    fs::write(cluster.folder.join(CONFIG[1]), right).unwrap();
    members.push(Member::start(&cluster, "n3", &log));
    assert_eq!(cluster.done(&["get", "colour"]), "red");
    stop(members);

    cluster.edit(|file| file.replace("127.0.0.1", "nowhere.invalid"));
    let put = [&["put", "colour", "grey", "--timeout", "0.3"][..], &CONFIG].concat();
    let put = cluster.synod(&put);
    assert_eq!(put.status.code(), Some(4), "nobody was asked");
    assert!(err(&put).contains("no address is known of nowhere.invalid"), "{}", err(&put));
}

#[test]
fn members_may_be_known_by_names_and_listen_at_all_addresses() {
    let cluster = Cluster::new("named");
    cluster.edit(|file| with_bind(file.replace("127.0.0.1", "localhost"), "0.0.0.0"));
    works(&cluster);
}

/// Some members have IPv4 addresses and others have IPv6 addresses. All members listen at addresses of both versions.
#[test]
fn members_may_have_addresses_of_both_versions_of_ip() {
    if let Err(error) = UdpSocket::bind("[::1]:0") {
        return eprintln!("skipped, as this machine has no IPv6: {error}");
    }
    let cluster = Cluster::new("both");
    cluster.edit(|file| moved(&file, 2, "[::1]"));
    let refused = cluster.cannot_start(&["n1", CONFIG[0], CONFIG[1]], 2);
    assert!(refused.contains("at n1, write bind = \"::\""), "{refused}");
    cluster.edit(|file| with_bind(file, "::"));
    works(&cluster);
}

/// Commands, replies, votes, and pages of promises or of the log may be larger than a packet. A file of 0.1.4 may ask for
/// smaller packets than QUIC has.
#[test]
fn large_messages_travel_in_the_smallest_packets() {
    let (cluster, log) = (Cluster::new("parts"), Log::new());
    cluster.edit(|file| format!("{file}[network]\ndatagram = 512\n"));
    let members = cluster.start(&log);
    let values = [0, 1, 300, 512, 1400, 9000, 30_000].map(|bytes| "v".repeat(bytes));
    for (n, value) in values.iter().enumerate() {
        cluster.put(&format!("k{n}"), value);
    }
    stop(members);
    let _members = cluster.start(&log);
    for (n, value) in values.iter().enumerate() {
        assert_eq!(&cluster.done(&["get", &format!("k{n}")]), value);
    }
    let history = cluster.done(&["log", "--json"]);
    assert!(values.iter().all(|value| history.contains(value)), "the history is short");
    let status: Value = serde_json::from_str(&cluster.done(&["status", "--json"])).unwrap();
    assert!(status.to_string().contains("\"datagram\":1200"), "{status}");
}

/// On many systems, a machine's own host name resolves to a loopback address, which other machines cannot reach. A
/// member also cannot listen at the address of another machine.
#[test]
fn a_member_does_not_listen_where_nobody_else_reaches_it() {
    let cluster = Cluster::new("own-name");
    cluster.edit(|file| moved(&moved(&file, 1, "localhost"), 2, "node2.invalid"));
    let refused = || cluster.cannot_start(&["n1", CONFIG[0], CONFIG[1]], 4);
    let words = "where no other machine reaches it: write bind = \"::\"";
    assert!(refused().contains(words), "{}", refused());
    cluster.edit(|file| file.replace("localhost", "192.0.2.1").replace("127.0.0.1", "192.0.2.3"));
    assert!(refused().contains("it is no address of this machine"), "{}", refused());
}
