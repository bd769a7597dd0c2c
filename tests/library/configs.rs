//! Tests of the configuration file: its settings, its errors, and the identity of the cluster.

use proptest::prelude::*;
use synod_paxos::limits::MAX_DATAGRAM;
use synod_paxos::{Limits, Quorums, Timing};

use crate::config::{Address, ClusterConfig, ConfigError, MAX_FILE, MAX_MEMBERS, MemberConfig};
use crate::net::quic::USUAL_PACKET;
use crate::net::udp::loopback_path;

fn parse(text: &str) -> Result<ClusterConfig, ConfigError> {
    text.parse()
}

#[test]
fn the_sample_is_a_cluster_with_the_defaults() {
    let config = parse(&ClusterConfig::sample("local", 3, 7101).unwrap()).unwrap();
    assert_eq!((config.cluster.as_str(), config.members.len()), ("local", 3));
    let last = config.members.last().unwrap();
    assert_eq!(last.leader.as_ref().unwrap().to_string(), "127.0.0.1:7105");
    assert_eq!(last.acceptor.as_ref().unwrap().to_string(), "127.0.0.1:7106");
    let defaults = (Quorums::Majority, Timing::default(), Limits::default());
    assert_eq!((config.quorums, config.timing, config.limits), defaults);
}

const GOOD: &str = "cluster = 'c'
id = '0123456789abcdef0123456789abcdef'
[[member]]
name = 'n1'
data = 'one'
leader = 'localhost:7101'
[[member]]
name = 'a1'
data = 'two'
acceptor = '[::1]:7102'
";

#[test]
fn each_error_names_a_line_and_a_remedy() {
    parse(GOOD).unwrap();
    let bad: [(&str, &str, usize, &str); _] = [
        ("id = '0123456789abcdef0123456789abcdef'\n", "", 1, "add this line to the file"),
        ("'0123456789abcdef", "'123456789abcdef", 2, "32 hexadecimal digits"),
        ("cluster = 'c'", "cluster = 'a b'", 1, "up to 32 letters"),
        ("cluster = 'c'", "cluster = 7", 1, "expected a string"),
        ("cluster = 'c'\n", "", 1, "missing field `cluster`"),
        ("'a1'", "'n1'", 8, "stands in line 4 already: give each a name of its own"),
        ("'two'", "'one'", 9, "give each a data directory of its own"),
        ("'[::1]:7102'", "'localhost:7101'", 10, "stands in line 6 already"),
        ("'[::1]:7102'", "'[::1]'", 10, "say host:port"),
        ("'[::1]:7102'", "'::1:7102'", 10, "[::1]:7101"),
        ("'[::1]:7102'", "'[::1]:0'", 10, "is no address"),
        ("'localhost:7101'", "'local host:7101'", 6, "is no address"),
        ("'localhost:7101'", "'127.000.000.010:7101'", 6, "leading zeros, which many systems"),
        ("'localhost:7101'", "'\u{ff11}27.0.0.1:7101'", 6, "\\u{ff11}27.0.0.1:7101' is no address"),
        ("acceptor = '[::1]:7102'", "", 8, "has no role"),
        ("acceptor = ", "leader = ", 11, "no member is acceptor"),
        ("acceptor = ", "aceptor = ", 10, "unknown field `aceptor`"),
        ("7102'\n", "7102'\n[quorums]\nphase1 = 2\nphase2 = 1\n", 11, "2"),
        ("7102'\n", "7102'\n[timing]\nelection = 50\n", 11, "take an election of at least 60"),
        ("7102'\n", "7102'\n[limits]\nwindow = 0\n", 12, "take 1 to 1048576"),
        ("7102'\n", "7102'\n[limits]\nlease = 4095\n", 12, "take a lease of at least 4096"),
        ("7102'\n", "7102'\n[limits]\nwindow = 9\nlease = 9\n", 13, "a client_window of at most 9"),
        (
            "7102'\n",
            "7102'\n[limits]\nreply_bytes = 32767\n",
            12,
            "32767: take 32768 to 34359738368",
        ),
    ];
    for (old, new, line, remedy) in bad {
        assert!(GOOD.contains(old), "{old}");
        let error = parse(&GOOD.replace(old, new)).unwrap_err();
        assert!(error.what.contains(remedy), "{new}: {error}");
        assert_eq!(error.line, line, "{new}: {error}");
    }
}

/// Editors save files with other line ends, with byte-order marks, or in other encodings.
#[test]
fn a_file_is_read_as_editors_save_it_or_the_line_is_named() {
    let config = parse(GOOD).unwrap();
    let read = ClusterConfig::from_bytes;
    let wide = |text: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    };
    let (commented, marked) = (format!("# für uns\n{GOOD}"), format!("\u{feff}{GOOD}"));
    for bytes in [
        GOOD.replace('\n', "\r\n").into_bytes(),
        marked.clone().into_bytes(),
        commented.clone().into_bytes(),
        wide(&marked, u16::to_le_bytes),
        wide(&marked, u16::to_be_bytes),
    ] {
        assert_eq!(read(&bytes).as_ref(), Ok(&config), "{bytes:02x?}");
    }
    let latin: Vec<u8> = format!("{GOOD}{commented}").chars().map(|c| c as u8).collect();
    let error = read(&latin).unwrap_err();
    assert_eq!(error.line, GOOD.lines().count() + 1);
    assert!(error.what.contains("is not UTF-8: save the file"), "{error}");
    let unmarked = read(&wide(GOOD, u16::to_le_bytes)).unwrap_err();
    assert!(unmarked.line == 1 && unmarked.what.contains("save the file"), "{unmarked}");
    let long = wide(&format!("{marked}{}", "#".repeat(MAX_FILE / 2)), u16::to_le_bytes);
    assert!(read(&long).unwrap_err().what.contains("and this has more"));
}

/// Even the file of the largest possible cluster is far smaller than the maximum size.
#[test]
fn a_file_and_its_members_have_bounds() {
    let file = |members: usize, comment: usize| {
        let mut text = GOOD.lines().take(2).collect::<Vec<_>>().join("\n") + "\n";
        for n in 0..members {
            let (name, host) = (format!("{n:032}"), "h".repeat(200));
            let role = if n % 2 == 0 { "leader" } else { "acceptor" };
            text.push_str(&format!(
                "[[member]]\nname = '{name}'\ndata = '{}'\n{role} = '{host}:{}'\n",
                format!("/{n}").repeat(100),
                n + 1
            ));
        }
        text + &"#".repeat(comment)
    };
    for members in [127, 128, 129] {
        let parsed = parse(&file(members, 0));
        assert_eq!(parsed.is_ok(), members <= MAX_MEMBERS, "{members}");
        if let Err(error) = parsed {
            assert!(error.what.contains("129 members are too many"), "{error}");
        }
    }
    let least = file(128, 0).len();
    for (bytes, fits) in [(MAX_FILE - 1, true), (MAX_FILE, true), (MAX_FILE + 1, false)] {
        let parsed = parse(&file(128, bytes - least));
        assert_eq!(parsed.is_ok(), fits, "{bytes} bytes");
    }
}

#[test]
fn limits_may_be_set_within_their_bounds() {
    let small = [("window", 1), ("client_window", 1), ("lease", 1), ("waiting", 1)];
    let with = |name: &str, value: u64| {
        let others = small.iter().filter(|(other, _)| *other != name);
        let others: String = others.map(|(other, _)| format!("{other} = 1\n")).collect();
        // The lease must not be shorter than either window.
        let lease = format!("lease = {value}\n");
        let others =
            if name.ends_with("window") { others.replace("lease = 1\n", &lease) } else { others };
        parse(&format!("{GOOD}[limits]\n{others}{name} = {value}\n"))
    };
    let bounds = small.map(|(name, least)| (name, least, 1 << 20));
    for (name, least, most) in bounds.into_iter().chain([("reply_bytes", 32 << 10, 32 << 30)]) {
        assert!(with(name, least - 1).is_err() && with(name, most + 1).is_err(), "{name}");
        for value in [least, least + 1, most - 1, most] {
            let limits = with(name, value).unwrap().limits;
            let Limits { window, waiting, client_window, lease, reply_bytes, .. } = limits;
            let all = [window, waiting as u64, client_window, lease, reply_bytes];
            assert!(all.contains(&value), "{name} = {value}: {all:?}");
        }
    }
}

#[test]
fn hosts_may_be_names_and_addresses_of_both_kinds() {
    for (text, there) in [
        ("127.0.0.1:1", true),
        ("[2001:db8::1]:65535", true),
        ("node-1.example.org:80", true),
        ("1.example.org:80", true),
        ("node.1:80", true),
        ("0xbad.example:80", true),
        ("[::1:7]:x", false),
        ("[nonsense]:7", false),
        (":7", false),
        ("host:65536", false),
    ] {
        assert_eq!(text.parse::<Address>().is_ok(), there, "{text}");
    }
    let resolved = "[::1]:7101".parse::<Address>().unwrap().resolve().unwrap();
    assert!(resolved.is_ipv6() && resolved.port() == 7101);
}

#[test]
fn a_short_address_is_read_as_the_system_reads_it() {
    let resolved = "127.1:7101".parse::<Address>().unwrap().resolve().unwrap();
    assert_eq!(resolved.to_string(), "127.0.0.1:7101");
}

const BOTH: &str = "cluster = 'c'
id = '0123456789abcdef0123456789abcdef'
[[member]]
name = 'n1'
data = 'one'
leader = 'ONE:7101'
acceptor = 'ONE:7201'
BIND1
[[member]]
name = 'n2'
data = 'two'
leader = 'TWO:7102'
BIND2
";

/// Each error message names a remedy, and the parser accepts files with this remedy.
#[test]
fn members_that_cannot_reach_one_another_are_refused() {
    let parse = |one: &str, bind1: &str, two: &str, bind2: &str| {
        let bind = |ip: &str| if ip.is_empty() { String::new() } else { format!("bind = '{ip}'") };
        let text = BOTH.replace("ONE", one).replace("TWO", two);
        parse(&text.replace("BIND1", &bind(bind1)).replace("BIND2", &bind(bind2)))
    };
    let (v4, v6) = ("192.0.2.1", "[2001:db8::1]");
    for (one, bind1, two, bind2, line, what) in [
        ("0.0.0.0", "", v4, "", 6, "write the address that they reach"),
        (v4, "", "[::]", "", 12, "write the address that they reach"),
        (v4, "", "224.0.0.1", "", 12, "not the address of one machine"),
        ("255.255.255.255", "", v4, "", 6, "not the address of one machine"),
        (v4, "", v6, "", 4, "bind = \"::\""),
        (v6, "", v4, "", 4, "bind = \"::\""),
        (v4, "::", v6, "", 10, "bind = \"::\""),
        (v4, "0.0.0.0", v6, "::", 4, "bind = \"::\""),
        (v6, "0.0.0.0", v6, "", 4, "take a bind of the same kind"),
        ("127.0.0.1", "", v4, "", 4, "the address that n2 reaches"),
        ("127.0.0.1", "0.0.0.0", v4, "", 4, "the address that n2 reaches"),
        ("127.0.0.1", "::", v6, "", 4, "the address that n2 reaches"),
        ("[fe80::1]", "", v6, "", 6, "the same for all"),
        (v4, "", "[::1]", "::", 4, "bind = \"::\""),
        (v4, "nonsense", v4, "", 8, "no address to listen at"),
        (v4, "0.0.0.0:7101", v4, "", 8, "without a port"),
    ] {
        let error = parse(one, bind1, two, bind2).unwrap_err();
        assert!(error.line == line && error.what.contains(what), "{one} {bind1} {two}: {error}");
    }
    for (one, bind1, two, bind2) in [
        (v4, "", "192.0.2.2", ""),
        (v4, "0.0.0.0", "192.0.2.2", ""),
        (v4, "::", v6, "::"),
        (v6, "::", v4, "::"),
        ("127.0.0.1", "", "127.0.0.2", ""),
        ("127.0.0.1", "", "localhost", ""),
        ("node-1", "", v6, ""),
        ("node-1", "0.0.0.0", "node-2", ""),
    ] {
        let config = parse(one, bind1, two, bind2).unwrap();
        assert_eq!(config.members[0].bind.is_some(), !bind1.is_empty());
    }
}

/// If all members are on one machine, datagrams have the maximum size of the loopback interface. Otherwise a datagram
/// fits into an Ethernet frame.
#[test]
fn the_text_of_a_sample_keeps_its_key() {
    let sample = ClusterConfig::sample("keyed", 1, 7101).unwrap();
    let key = sample.lines().find(|line| line.starts_with("key = ")).unwrap();
    assert!(parse(&sample).unwrap().to_toml().contains(key));
}

#[test]
fn the_length_of_datagrams_depends_on_where_the_members_are() {
    let path = |text: &str| parse(text).unwrap().max_packet();
    let local = ClusterConfig::sample("local", 3, 7101).unwrap();
    assert_eq!(path(&local), loopback_path());
    assert_eq!(path(&local.replace("127.0.0.1:7104", "node-2:7104")), USUAL_PACKET);
    assert_eq!(path(&local.replace("127.0.0.1", "192.0.2.1")), USUAL_PACKET);
    let with = |bytes: usize| format!("{local}[network]\ndatagram = {bytes}\n");
    for bytes in [512, 513, 9000, MAX_DATAGRAM - 1, MAX_DATAGRAM] {
        assert_eq!(path(&with(bytes)), bytes);
    }
    for bytes in [0, 511, MAX_DATAGRAM + 1] {
        assert!(parse(&with(bytes)).unwrap_err().what.contains("take 512 to 65507"));
    }
}

/// Each machine runs one member. Usually a member listens at its own address. A member with a host name listens at all
/// addresses, because the name may mean a loopback address on the member's own machine. If the cluster uses both IPv4
/// and IPv6, all members listen at all addresses.
#[test]
fn the_file_for_several_machines_is_a_cluster() {
    let binds = |hosts: [&str; 3]| {
        let at = |host, port| format!("{host}:{port}").parse().unwrap();
        let machines = hosts.map(|host| (at(host, 7101), at(host, 7102)));
        let text = ClusterConfig::sample_on("prod", &machines).unwrap();
        let config = parse(&text).unwrap_or_else(|error| panic!("{error}: {text}"));
        assert_eq!(config.max_packet(), USUAL_PACKET, "datagrams for machines");
        assert_eq!(config.timing.election.clone().unwrap().start.as_millis(), 1000);
        assert_eq!(config.members[2].name, "n3");
        assert_eq!(config.members[2].acceptor.as_ref().unwrap(), &at(hosts[2], 7102));
        let bind = |member: &MemberConfig| member.bind.map_or(String::new(), |ip| ip.to_string());
        config.members.iter().map(bind).collect::<Vec<_>>()
    };
    let four = ["192.0.2.1", "192.0.2.2", "192.0.2.3"];
    assert_eq!(binds(four), ["", "", ""]);
    assert_eq!(binds(["[2001:db8::1]", "[2001:db8::2]", "[2001:db8::3]"]), ["", "", ""]);
    assert_eq!(binds(["node-1", "node-2", "192.0.2.3"]), ["::", "::", ""]);
    assert_eq!(binds(["node-1", "192.0.2.2", "[2001:db8::3]"]), ["::", "::", "::"]);
}

/// The identity contains all settings that must be equal for all members. Other settings may differ or change later:
/// addresses, folders, timeouts and windows.
#[test]
fn the_identity_of_a_cluster_is_what_its_members_agree_on() {
    let file = format!("{GOOD}[timing]\nelection = 200\n[limits]\nwindow = 512\n");
    let identity = |old: &str, new: &str| {
        assert!(file.contains(old), "{old}");
        parse(&file.replace(old, new)).unwrap().identity()
    };
    let same = identity("", "");
    for (old, new) in [
        ("localhost:7101", "node-1:80"),
        ("data = 'one'", "data = 'elsewhere'"),
        ("election = 200", "election = 300"),
        ("window = 512", "window = 4096"),
    ] {
        assert_eq!(identity(old, new), same, "{new}");
    }
    for (old, new) in [
        ("id = '0", "id = '1"),
        ("cluster = 'c'", "cluster = 'd'"),
        ("cluster = 'c'", "cluster = 'c'\nmachine = 'ledger'"),
        ("name = 'n1'", "name = 'n9'"),
        ("leader = ", "acceptor = 'node-1:81'\nleader = "),
        ("window = 512", "window = 512\nlease = 300000"),
        ("window = 512", "window = 512\nreply_bytes = 65536"),
    ] {
        assert_ne!(identity(old, new), same, "{new}");
    }
}

proptest! {
    /// After a random change, the file is either still valid, or the error names one of its lines.
    #[test]
    fn no_text_panics(
        at in any::<prop::sample::Index>(),
        length in 0usize..9,
        new in "[ -~\n]{0,9}|\\PC{0,4}",
    ) {
        let mut text = ClusterConfig::sample("local", 3, 7101).unwrap();
        let at = at.index(text.len());
        let end = (at + length).min(text.len());
        text.replace_range(at..end, &new);
        if let Err(error) = parse(&text) {
            prop_assert!((1..=text.matches('\n').count() + 1).contains(&error.line));
        }
    }
}
