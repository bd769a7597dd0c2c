//! Conversations with a gateway in front of real members.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use synod::lab::free_ports;

use crate::common::{CONFIG, Cluster, Log, Member};

fn connect(address: SocketAddr) -> BufReader<TcpStream> {
    let (stream, patience) = (TcpStream::connect(address).unwrap(), Some(Duration::from_secs(30)));
    stream.set_read_timeout(patience).and_then(|()| stream.set_write_timeout(patience)).unwrap();
    BufReader::new(stream)
}

/// A command as clients send it. Only so can a line be long.
fn encoded(words: &[&str]) -> String {
    let all: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    format!("*{}\r\n{all}", words.len())
}

struct Gateway {
    process: Member,
    address: SocketAddr,
    stream: BufReader<TcpStream>,
}

impl Gateway {
    fn start(cluster: &Cluster, options: &[&str]) -> Self {
        Gateway::start_by(options, |args| cluster.command(args))
    }

    fn start_by(options: &[&str], command: impl FnOnce(&[&str]) -> Command) -> Self {
        let (address, log) = (format!("127.0.0.1:{}", free_ports(1).unwrap()[0]), Log::new());
        let command = command(&[&["gateway", "--redis", &address], options, &CONFIG].concat());
        let process = Member::spawn("gateway", command, &log);
        log.wait_for("are served");
        let address = address.parse().unwrap();
        Gateway { process, address, stream: connect(address) }
    }

    fn reconnect(&mut self) {
        self.stream = connect(self.address);
    }

    fn send(&mut self, text: &str) {
        self.stream.get_mut().write_all(text.as_bytes()).unwrap();
    }

    fn reply(&mut self) -> String {
        let mut line = String::new();
        self.stream.read_line(&mut line).unwrap();
        let count = match line.trim_end().split_at_checked(1) {
            Some(("$", length)) if length != "-1" => 1,
            Some(("*", count)) => count.parse().unwrap(),
            Some(("%", count)) => 2 * count.parse::<usize>().unwrap(),
            _ => return line.trim_end().to_owned(),
        };
        (0..count).map(|_| self.reply()).collect::<Vec<_>>().join(" ")
    }

    /// Sends all commands at once. A reply that ends with dots may be longer. Returns the last reply.
    fn converse(&mut self, script: &str) -> String {
        let (lines, mut reply) =
            (script.lines().map(|line| line.trim().split_once(" => ").unwrap()), String::new());
        let commands: String = lines.clone().map(|(command, _)| format!("{command}\r\n")).collect();
        self.send(&commands);
        for (command, expected) in lines {
            reply = self.reply();
            let fits = expected
                .strip_suffix("...")
                .map_or(reply == expected, |start| reply.starts_with(start));
            assert!(fits, "{command}: {reply:.200}");
        }
        reply
    }
}

#[test]
#[ignore = "long: .ci/run runs it"]
fn a_pipeline_is_answered_in_order_and_an_unknown_outcome_leaves_it_open() {
    let (cluster, log) = (Cluster::new("gateway"), Log::new());
    let (members, long) = (cluster.start(&log), "x".repeat(32_700));
    cluster.put("long", &long);
    let mut gateway = Gateway::start(&cluster, &["--no-password"]);
    let page = gateway.converse(
        "SET a 1 XX => $-1
        set a 1 nx ex 1000 => +OK
        SET a 2 NX => $-1
        SET a 2 IFEQ 1 NX => $-1
        SET a 1 IFEQ 0 IFEQ 1 XX EX 0 EX 1000 => +OK
        SET a 2 IFEQ 1 => +OK
        TTL a => :-1
        TTL b => :-2
        SETEX ab 777777 3 => +OK
        TTL ab => :7777...
        MGET a b ab => 2 $-1 3
        EXISTS a a b => :2
        DELEX a IFEQ 1 => :0
        SET a 4 EX 0 => -ERR invalid expire time
        SET a 4 KEEPTTL => -ERR syntax error at 'KEEPTTL'...
        MULTI => +OK
        SET a 5 => -ERR synod has no transactions...
        EXEC => -EXECABORT...
        EVAL x 0 => -ERR unknown command 'EVAL'...
        MGET long long => -ERR too long...
        GET a => 2
        GET b => $-1
        HELLO 3 => server synod...
        GET b => _
        SCAN 0 MATCH *a* => -ERR MATCH takes only a prefix...
        SCAN 7 => -ERR invalid cursor...
        SCAN 0 MATCH a* COUNT 1 => ...",
    );
    gateway.converse(&format!("SCAN {} MATCH a* => 0 ab", page.strip_suffix(" a").unwrap()));
    gateway.converse(&format!("GET long => {long}\nGET a => 2\n").repeat(200));
    gateway.converse("DELEX a IFEQ 2 => :1\nDEL a ab long => :2");
    drop(members);
    gateway.converse("SET a 6 => -UNKNOWN outcome...\nPING => +PONG");
}

#[test]
fn it_starts_without_a_password_only_if_told_so_even_on_loopback() {
    let (cluster, log) = (Cluster::new("no-password"), Log::new());
    let port = free_ports(1).unwrap()[0].to_string();
    let command = cluster.command(&[&["gateway", "--redis", &port][..], &CONFIG].concat());
    let _process = Member::spawn("gateway", command, &log);
    log.wait_for("say --password-file FILE, or --no-password");
    TcpStream::connect(format!("127.0.0.1:{port}")).unwrap_err();
}

#[test]
fn nothing_is_done_without_the_password_or_for_a_browser() {
    let cluster = Cluster::new("password");
    std::fs::write(cluster.folder.join("password"), "\u{feff}secret\r\n").unwrap();
    let mut gateway = Gateway::start(&cluster, &["--password-file", "password"]);
    gateway.converse(
        "GET a => -NOAUTH...
        AUTH wrong => -WRONGPASS...
        HELLO 3 => -NOAUTH...
        HELLO 2 AUTH default secret SETNAME me => server...
        AUTH wrong => -WRONGPASS...
        CLIENT GETNAME => me
        POST / HTTP/1.1 => -ERR this is no web server",
    );
    assert_eq!(gateway.reply(), "");
}

#[test]
fn a_client_without_the_password_is_given_little() {
    let cluster = Cluster::new("stranger");
    std::fs::write(cluster.folder.join("password"), "secret").unwrap();
    let mut gateway = Gateway::start(&cluster, &["--password-file", "password"]);
    gateway.converse(&"PING => -NOAUTH...\n".repeat(129));
    assert_eq!(gateway.reply(), "");
    gateway.reconnect();
    gateway.converse("*11 => -ERR Protocol error: unauthenticated multibulk length");
    assert_eq!(gateway.reply(), "");
    gateway.reconnect();
    let long = "x".repeat(20_000);
    gateway.send(&(encoded(&["AUTH", "secret"]) + &encoded(&["ECHO", &long])));
    assert_eq!([gateway.reply(), gateway.reply()], ["+OK", &long]);
}

#[test]
fn mistakes_get_the_errors_of_redis() {
    let cluster = Cluster::new("mistakes");
    Gateway::start(&cluster, &["--no-password"]).converse(
        "ECHO => -ERR wrong number of arguments for 'echo' command
        SELECT => -ERR wrong number of arguments for 'select' command
        AUTH => -ERR wrong number of arguments for 'auth' command
        CLIENT => -ERR wrong number of arguments for 'client' command
        CLIENT SETNAME => -ERR wrong number of arguments for 'client|setname' command
        UNLINK => -ERR wrong number of arguments for 'unlink' command
        MULTI now => -ERR wrong number of arguments for 'multi' command
        EXEC => -ERR EXEC without MULTI
        DISCARD => -ERR DISCARD without MULTI
        SETEX a +9 1 => -ERR value is not an integer or out of range
        SET a 1 PX 9223372036854775807 => -ERR invalid expire time
        COMMAND COUNT => :22",
    );
}

/// A client whose pipeline takes longer, or whose connection ends, would send all of it again.
#[test]
fn a_pipeline_is_answered_within_the_timeout_while_the_cluster_is_down() {
    let cluster = Cluster::new("down");
    let mut gateway = Gateway::start(&cluster, &["--no-password", "--timeout", "0.5"]);
    let start = Instant::now();
    gateway.send(&"SET a 1\r\nGET a\r\n".repeat(10_000));
    for _ in 0..20_000 {
        assert!(gateway.reply().starts_with("-ERR not done"));
        assert!(start.elapsed() < Duration::from_secs(10));
    }
}

#[test]
fn neither_a_huge_value_nor_many_unread_replies_stop_a_pipeline() {
    let (cluster, log) = (Cluster::new("huge"), Log::new());
    let _members = cluster.start(&log);
    let mut gateway = Gateway::start(&cluster, &["--no-password", "--timeout", "30"]);
    let (huge, long) = ("x".repeat(2 << 20), "x".repeat(1 << 19));
    gateway.send(&(encoded(&["SETNX", "a", "1"]) + &encoded(&["SET", "b", &huge])));
    gateway.send(&(encoded(&["ECHO", &long]).repeat(100) + "UNLINK a b\r\n"));
    assert_eq!(gateway.reply(), ":1");
    assert!(gateway.reply().starts_with("-ERR too long"));
    assert!((0..100).all(|_| gateway.reply() == long));
    assert_eq!(gateway.reply(), ":1");
}

#[test]
fn a_key_is_taken_only_if_a_listing_can_go_on_after_it() {
    let (cluster, log) = (Cluster::new("long-key"), Log::new());
    let _members = cluster.start(&log);
    let mut gateway = Gateway::start(&cluster, &["--no-password", "--timeout", "30"]);
    let (longest, longer) = ("a".repeat(32_746), "a".repeat(32_757));
    for (key, reply) in [(&*longer, "-ERR too long"), (&longest, "+OK"), ("a~", "+OK")] {
        gateway.send(&encoded(&["SET", key, ""]));
        assert!(gateway.reply().starts_with(reply));
    }
    assert_eq!(cluster.ask(&["put", &longer, ""]).status.code(), Some(2));
    let most = i64::MAX;
    assert_eq!(cluster.done(&["keys"]).lines().count(), 2);
    let page = gateway.converse("SCAN 0 COUNT 1 => ...");
    gateway.converse(&format!("SCAN {} COUNT {most} => 0 a~", page.split(' ').next().unwrap()));
}

#[test]
fn a_full_store_refuses_a_set_but_not_its_neighbours() {
    let (cluster, log) = (Cluster::new("neighbours"), Log::new());
    cluster.edit(|file| file.replace("# store = 1000000000", "store = 65536"));
    let _members = cluster.start(&log);
    let mut gateway = Gateway::start(&cluster, &["--no-password", "--timeout", "30"]);
    gateway.converse("SET small 1 => +OK");
    ["a", "b", "c"].iter().for_each(|key| cluster.put(key, &"x".repeat(30_000)));
    gateway.converse(
        "SET new 1 => -UNKNOWN outcome: refused...
        DEL small => :1
        DEL a => :1
        SET new 1 => +OK",
    );
}

/// A socket for both versions of IP cannot send to itself there.
#[test]
#[cfg(target_os = "linux")]
fn commands_are_answered_where_ipv6_is_switched_off() {
    use crate::common::{err, out};

    let cluster = Cluster::new("without-ipv6");
    cluster.edit(|file| file.replace("127.0.0.1", "localhost"));
    let prepare = "ip link set lo up && echo 1 > /proc/sys/net/ipv6/conf/lo/disable_ipv6";
    let apart = |script: &str| {
        let mut command = Command::new("unshare");
        command.args(["-rn", "bash", "-c", script, env!("CARGO_BIN_EXE_synod")]).args(CONFIG);
        command.current_dir(&*cluster.folder).output()
    };
    if !apart(prepare).is_ok_and(|output| output.status.success()) {
        return eprintln!("skipped, as this machine gives no network namespace with IPv6");
    }
    let ask = r#"
        exec 4< <(exec "$0" gateway --no-password --timeout 0.1 "$@" 2>&1)
        trap 'kill $!' EXIT
        grep -q 'are served' <&4 && exec 3<> /dev/tcp/127.0.0.1/6379
        for _ in 1 2; do echo GET k >&3 && read -r -t 20 <&3 && echo "$REPLY"; done"#;
    let output = apart(&format!("{prepare}{ask}")).unwrap();
    assert_eq!(out(&output).matches("-ERR not done").count(), 2, "{}", err(&output));
}

#[test]
fn strangers_give_way_however_few_files_may_be_open() {
    let cluster = Cluster::new("few-files");
    std::fs::write(cluster.folder.join("password"), "secret").unwrap();
    let mut gateway = Gateway::start_by(&["--password-file", "password"], |args| {
        let mut command = Command::new("sh");
        command.args(["-c", r#"ulimit -n 48 && exec "$0" "$@""#, env!("CARGO_BIN_EXE_synod")]);
        command.args(args).current_dir(&*cluster.folder);
        command
    });
    let _strangers = [(); 60].map(|()| connect(gateway.address));
    gateway.reconnect();
    gateway.converse("AUTH secret => +OK");
}

#[test]
fn a_gateway_that_is_stopped_answers_what_it_has_taken() {
    let cluster = Cluster::new("stopped-gateway");
    let mut gateway = Gateway::start(&cluster, &["--no-password", "--timeout", "1"]);
    gateway.converse("PING => +PONG");
    gateway.send("SET a 1\r\nGET a\r\n");
    gateway.process.signal("TERM");
    assert!((0..2).all(|_| gateway.reply().starts_with("-ERR not done")));
    assert_eq!(gateway.reply(), "");
    assert_eq!(gateway.process.wait(), Some(0));
}
