//! Conversations with a gateway in front of real members.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use synod::lab::free_ports;

use crate::common::{CONFIG, Cluster, Log, Member};

struct Gateway {
    _process: Member,
    stream: BufReader<TcpStream>,
}

impl Gateway {
    fn start(cluster: &Cluster, options: &[&str]) -> Self {
        let (address, log) = (format!("127.0.0.1:{}", free_ports(1).unwrap()[0]), Log::new());
        let command =
            cluster.command(&[&["gateway", "--redis", &address], options, &CONFIG].concat());
        let _process = Member::spawn("gateway", command, &log);
        log.wait_for("are served");
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        Gateway { _process, stream: BufReader::new(stream) }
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
        self.stream.get_mut().write_all(commands.as_bytes()).unwrap();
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
fn a_pipeline_is_answered_in_order_and_an_unknown_outcome_leaves_it_open() {
    let (cluster, log) = (Cluster::new("gateway"), Log::new());
    let (members, long) = (cluster.start(&log), "x".repeat(32_700));
    cluster.put("long", &long);
    let mut gateway = Gateway::start(&cluster, &[]);
    let page = gateway.converse(
        "SET a 1 XX => $-1
        set a 1 nx ex 1000 => +OK
        SET a 2 NX => $-1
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
fn nothing_is_done_without_the_password_or_for_a_browser() {
    let cluster = Cluster::new("password");
    std::fs::write(cluster.folder.join("password"), "\u{feff}secret\r\n").unwrap();
    let mut gateway = Gateway::start(&cluster, &["--password-file", "password"]);
    gateway.converse(
        "GET a => -NOAUTH...
        AUTH wrong => -WRONGPASS...
        HELLO 3 => -NOAUTH...
        HELLO 2 AUTH default secret SETNAME me => server...
        CLIENT GETNAME => me
        POST / HTTP/1.1 => -ERR this is no web server",
    );
    assert_eq!(gateway.reply(), "");
}
