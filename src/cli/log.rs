//! `synod log`: prints the history of a running cluster.

use std::ffi::OsString;
use std::time::{Duration, Instant};
use std::{fmt, thread};

use clap::Parser;
use serde::Serialize;
use serde_json::{Map, Value};
use synod_machine::Machine;
use synod_machine::batch::{KvCondition, KvOperation};
use synod_machine::kv::KvCommand;
use synod_paxos::payload::Payload;
use synod_paxos::pieces::Piece;
use synod_paxos::{Decree, Instance};

use super::bytes::{JsonBytes, word};
use super::config::{ConfigFile, check_leader};
use super::output::{Exit, Verdict, fail, fail_by, is_lost, json, say, warn};
use crate::client::RequestName;
use crate::client::cursor::{Cursor, Seen};
use crate::client::status_client::{Endpoint, StatusClient, StatusError};
use crate::config::ClusterConfig;
use crate::status::Page;

/// Print the history of a running cluster: the chosen commands, instance by instance.
///
/// The history is read from leaders, which may not know the latest commands yet, but the printed part of the history
/// never changes. If no leader has kept instances that belong into the output, a line with the operation "gap" takes
/// their place, whatever --prefix says. Its field `last` is the last missing instance. Without --follow, the exit code
/// is then 1. It is 3 if no quorum confirms that the output has all commands that were done, unless --leader is given.
///
/// With --json, the output has one object for each instance. The field `operation` of each object is "put", "get",
/// "delete", "cas", "list", "no-op" or "propose". The operation "propose" stands for bytes that are not a command of
/// the key-value store. The fields `key`, `value`, `expected`, `prefix`, `after`, `limit` and `bytes` contain the
/// operands. Keys and values are strings if they are UTF-8, and {"hex": "00ff"} otherwise. The field `command` contains
/// the operation and its operands as text. The field `request` contains the name of the request. The field `applied` is
/// false for a no-op, and for a command that was already applied in an earlier instance.
///
/// Writes with an expiry, those of the gateway, and the deletion of expired keys have the operation "batch". Its field
/// `operations` lists objects of the same form, which may also have `condition` and `expire_ms`.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod log --config local/cluster.toml
  synod log --config local/cluster.toml --from 1000 --follow
  synod log --config local/cluster.toml --leader n2 --json > backup.json")]
pub(super) struct Args {
    #[command(flatten)]
    file: ConfigFile,
    /// The first instance to print. With 0, the output begins with the first instance that is kept.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Also print new commands when they are chosen, until interrupted.
    #[arg(long)]
    follow: bool,
    /// Print only the commands that may change keys with this prefix. A command with a condition may have changed
    /// nothing.
    #[arg(long)]
    prefix: Option<OsString>,
    /// Read the history of this member, which must be a leader. The default is any leader that has the instances.
    #[arg(long)]
    leader: Option<String>,
    /// Wait at most this many seconds for an answer.
    #[arg(long, default_value_t = 5.0, value_parser = super::config::seconds)]
    timeout: f64,
    /// Print one line of JSON for each instance.
    #[arg(long)]
    json: bool,
}

/// The time between two requests when there is nothing new in the history.
const REST: Duration = Duration::from_millis(100);
/// With `--follow`, the command asks another leader if it gets no answer or no new commands for this time, because the
/// current leader may be down or cut off. The waiting time grows as long as no leader answers.
const TURN: Duration = Duration::from_millis(300);
/// The longest wait for the list of members, and for the other leaders if one has trimmed what is asked for.
const SEARCH: Duration = Duration::from_secs(1);

pub(super) fn run(args: &Args) -> Exit {
    let file = args.file.read_for_client().map_err(fail_by(Verdict::BadUse))?;
    let (config, mut end) = file.current_with_end(SEARCH);
    check_leader(&config, args.leader.as_deref()).map_err(fail_by(Verdict::BadUse))?;
    let mut printer = Printer {
        args,
        within: Duration::from_secs_f64(args.timeout),
        config,
        cursor: Cursor::at(Instance(args.from)),
        has_gap: false,
    };
    if !args.follow {
        printer.print().map_err(fail_by(Verdict::NotDone))?;
        if end.is_none() && args.leader.is_none() && !is_lost() {
            // An election may have been under way.
            end = file.current_with_end(printer.within).1;
            if end.is_some() {
                printer.print().map_err(fail_by(Verdict::NotDone))?;
            }
        }
        if end.is_none_or(|end| printer.cursor.next() < end) && args.leader.is_none() && !is_lost()
        {
            warn(
                "synod: no quorum has confirmed the end of this log, so later commands may be missing",
            );
            return Ok(Verdict::Unknown);
        }
        return Ok((!printer.has_gap).into());
    }
    while let Some(later) = printer.follow().map_err(fail_by(Verdict::NotDone))? {
        check_leader(&later, args.leader.as_deref()).map_err(|words| {
            fail(format_args!("the members have changed: {words}"), Verdict::NotDone)
        })?;
        printer.config = later;
    }
    Ok(Verdict::Holds)
}

struct Printer<'a> {
    args: &'a Args,
    within: Duration,
    config: ClusterConfig,
    cursor: Cursor,
    has_gap: bool,
}

impl Printer<'_> {
    fn print(&mut self) -> Result<(), StatusError> {
        let client = StatusClient::new(&self.config)?;
        let furthest = client.most_advanced_leader(self.args.leader.as_deref(), self.within)?;
        let mut leader = furthest;
        while !is_lost() {
            let (source, page) = self.page(&client, leader, self.within)?;
            self.show(&page);
            leader = match page.entries.is_empty() {
                true if source == furthest => break,
                true => furthest,
                false => source,
            };
        }
        Ok(())
    }

    /// Prints the history, and then all new commands, until the members change. Returns their configuration, or `None`
    /// if nobody reads the output any more.
    ///
    /// If the leader does not answer soon, or has had no new commands for a while, the next request goes to the leader
    /// with the longest history. If no leader answers, the wait for an answer grows, because the network may be slow.
    fn follow(&mut self) -> Result<Option<ClusterConfig>, StatusError> {
        let (client, within) = (StatusClient::new(&self.config)?, self.within);
        let (mut turn, mut watch_at) = (TURN.min(within), Instant::now());
        let (mut heard, mut news, mut leader) = (Instant::now(), Instant::now(), None);
        while !is_lost() {
            if Instant::now() >= watch_at {
                if let Some(later) = client.later_config(&self.config) {
                    return Ok(Some(later));
                }
                client.watch_members()?;
                watch_at = Instant::now() + REST;
            }
            let at = match leader {
                Some(at) => Ok(at),
                None => client.most_advanced_leader(self.args.leader.as_deref(), turn),
            };
            match at.and_then(|at| self.page(&client, at, turn)) {
                Ok((at, page)) => {
                    let (now, from) = (Instant::now(), self.cursor.next());
                    (heard, turn) = (now, TURN.min(within));
                    self.show(&page);
                    if self.cursor.next() > from || leader.is_none() {
                        news = now;
                    }
                    leader = (news.elapsed() < TURN).then_some(at);
                    if self.cursor.next() == from {
                        thread::sleep(REST);
                    }
                }
                Err(error @ (StatusError::Silence(_) | StatusError::Stranger(_))) => {
                    if heard.elapsed() >= within {
                        warn(format_args!("synod: {error}"));
                        if let Some(later) = self.later_file() {
                            return Ok(Some(later));
                        }
                        heard = Instant::now();
                    }
                    (leader, turn) = (None, (turn * 2).min(within));
                    thread::sleep(REST);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// All known members may have gone while this process was stopped or cut off. Only a new file tells of others.
    fn later_file(&self) -> Option<ClusterConfig> {
        let file = self.args.file.read_for_client().ok()?;
        (file.identity() == self.config.identity() && file.epoch() > self.config.epoch())
            .then_some(file)
    }

    /// The next page, and its leader. Leaders trim at different times, so another may have what this one lacks.
    fn page<'c>(
        &self,
        client: &'c StatusClient,
        leader: &'c Endpoint,
        within: Duration,
    ) -> Result<(&'c Endpoint, Page), StatusError> {
        let page = client.page(leader, self.cursor.next(), within)?;
        let other = match self.cursor.is_skipped_by(&page) && self.args.leader.is_none() {
            true => client.earliest_page(self.cursor.next(), self.within.min(SEARCH))?,
            false => None,
        };
        Ok(other.filter(|(_, other)| other.first < page.first).unwrap_or((leader, page)))
    }

    fn show(&mut self, page: &Page) {
        let json_or_text = |line: Line<'_>| if self.args.json { json(&line) } else { say(line) };
        for seen in self.cursor.pass(page) {
            match &seen {
                Seen::Trimmed(instances) | Seen::Gap(instances) => {
                    let (first, last) = (instances.start.0, instances.end.0 - 1);
                    warn(format_args!(
                        "synod: instances {first} to {last} are in a snapshot, and not kept"
                    ));
                    if matches!(seen, Seen::Gap(_)) {
                        json_or_text(Line::gap(first, last));
                        self.has_gap = true;
                    }
                }
                Seen::Entry(instance, decree, applied) => {
                    let mut line = Line::new(self.config.machine, instance.0, decree, *applied);
                    let prefix = self.args.prefix.as_ref();
                    if prefix.is_none_or(|prefix| line.keep_writes(prefix.as_encoded_bytes())) {
                        json_or_text(line);
                    }
                }
            }
        }
    }
}

/// The output for one instance of the history.
#[derive(Debug, Serialize)]
struct Line<'d> {
    instance: u64,
    /// False for a no-op, and for a command that was already applied in an earlier instance.
    applied: bool,
    /// The name of the request; `None` for a no-op.
    request: Option<String>,
    #[serde(flatten)]
    shown: Shown<'d>,
}

/// A decree as the state machine reads it. The field `command` has the same text as in earlier versions.
#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Shown<'d> {
    NoOp {
        operation: &'static str,
        command: (),
    },
    /// The instances from that of the line up to `last` are not kept.
    Gap {
        operation: &'static str,
        command: (),
        last: u64,
    },
    Kv(#[serde(serialize_with = "operands")] KvCommand<&'d [u8]>),
    Batch {
        operation: &'static str,
        command: String,
        operations: Vec<Part>,
    },
    /// A part of a large command that version 0.1 has stored. It is applied with its last part.
    Piece {
        operation: &'static str,
        command: (),
        /// The same for all pieces of a command.
        label: String,
        offset: usize,
        size: usize,
        #[serde(serialize_with = "as_json")]
        bytes: &'d [u8],
    },
    Bytes {
        operation: &'static str,
        #[serde(serialize_with = "as_json")]
        bytes: &'d [u8],
        #[serde(serialize_with = "as_text")]
        command: &'d [u8],
    },
}

impl Shown<'_> {
    fn batch(operations: Vec<Part>) -> Self {
        let commands: Vec<&str> = operations.iter().map(|part| &*part.command).collect();
        Shown::Batch { operation: "batch", command: commands.join("; "), operations }
    }
}

/// One operation of a batch.
#[derive(Debug, Default, Serialize)]
struct Part {
    operation: &'static str,
    command: String,
    #[serde(flatten)]
    operands: Map<String, Value>,
    #[serde(skip)]
    writes: Option<Vec<u8>>,
}

impl Part {
    fn of(of: &KvOperation) -> Self {
        let named = |operation: &'static str| Part {
            operation,
            command: operation.to_owned(),
            ..Part::default()
        };
        let on = |operation, key: &[u8]| Part {
            writes: (!of.is_read()).then(|| key.to_vec()),
            ..named(operation).with("key", key)
        };
        match of {
            KvOperation::Get(key) => on("get", key),
            KvOperation::Expiry(key) => on("expiry", key),
            KvOperation::List { prefix, .. } => named("list").with("prefix", prefix),
            KvOperation::Delete { key, condition } => on("delete", key).under(condition),
            KvOperation::Start { .. } => named("start-timers"),
            KvOperation::Expire { key, .. } => on("expire", key),
            KvOperation::Set { key, value, condition, expire } => {
                let mut part = on("put", key).with("value", value).under(condition);
                if let Some(time) = expire {
                    part.command += &format!(" for {time:?}");
                    part.operands.insert("expire_ms".to_owned(), (time.as_millis() as u64).into());
                }
                part
            }
            _ => named("other"),
        }
    }

    fn with(mut self, name: &str, bytes: &[u8]) -> Self {
        self.command += &format!(" {}", word(bytes));
        self.operands.insert(
            name.to_owned(),
            serde_json::to_value(JsonBytes::from(bytes)).unwrap_or_default(),
        );
        self
    }

    fn under(mut self, condition: &KvCondition) -> Self {
        let name = match condition {
            KvCondition::Always => return self,
            KvCondition::Absent => "absent",
            KvCondition::Present => "present",
            KvCondition::Equal(_) => "equal",
            _ => "other",
        };
        self.command += &format!(" if {name}");
        self.operands.insert("condition".to_owned(), name.into());
        if let KvCondition::Equal(value) = condition { self.with("expected", value) } else { self }
    }
}

/// A command of the key-value store, as JSON.
#[derive(Serialize)]
struct Operands {
    operation: &'static str,
    command: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<JsonBytes>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<JsonBytes>,
    /// The expected value of a compare-and-set. An inner `None` means that the key must not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    expected: Option<Option<JsonBytes>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix: Option<JsonBytes>,
    #[serde(skip_serializing_if = "Option::is_none")]
    after: Option<Option<JsonBytes>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<u64>,
}

fn as_json<S: serde::Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    JsonBytes::from(bytes).serialize(serializer)
}

fn as_text<S: serde::Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&bytes.escape_ascii())
}
fn operands<S: serde::Serializer>(
    command: &KvCommand<&[u8]>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let mut all = Operands {
        operation: operation(command),
        command: command.to_string(),
        key: None,
        value: None,
        expected: None,
        prefix: None,
        after: None,
        limit: None,
    };
    match *command {
        KvCommand::Get { key } | KvCommand::Delete { key } => all.key = Some(key.into()),
        KvCommand::Put { key, value } => {
            (all.key, all.value) = (Some(key.into()), Some(value.into()));
        }
        KvCommand::CompareAndSet { key, expected, value } => {
            (all.key, all.value) = (Some(key.into()), Some(value.into()));
            all.expected = Some(expected.map(JsonBytes::from));
        }
        KvCommand::List { prefix, after, limit } => {
            (all.prefix, all.limit) = (Some(prefix.into()), Some(limit));
            all.after = Some(after.map(JsonBytes::from));
        }
    }
    all.serialize(serializer)
}

fn operation(command: &KvCommand<&[u8]>) -> &'static str {
    match command {
        KvCommand::Get { .. } => "get",
        KvCommand::Put { .. } => "put",
        KvCommand::Delete { .. } => "delete",
        KvCommand::CompareAndSet { .. } => "cas",
        KvCommand::List { .. } => "list",
    }
}

impl<'d> Line<'d> {
    /// Describes a decree. `machine` is the state machine that the cluster replicates.
    fn new(machine: Machine, instance: u64, decree: &'d Decree, applied: bool) -> Line<'d> {
        let command = decree.command();
        let shown = match command.map(|command| Payload::decode(&command.payload)) {
            None => Shown::NoOp { operation: "no-op", command: () },
            Some(Payload::Piece(Piece { label, offset, whole, bytes })) => {
                let label = format!("{:032x}.{}", label.0, label.1);
                Shown::Piece { operation: "piece", command: (), label, offset, size: whole, bytes }
            }
            Some(Payload::Command(bytes) | Payload::Conditional(_, bytes)) => {
                match KvCommand::decode(bytes).filter(|_| machine == Machine::Kv) {
                    Some(command) => Shown::Kv(command),
                    None => match KvOperation::decode(bytes).filter(|_| machine == Machine::Kv) {
                        Some(batch) => Shown::batch(batch.iter().map(Part::of).collect()),
                        None => Shown::Bytes { operation: "propose", bytes, command: bytes },
                    },
                }
            }
        };
        let request = command.map(|command| RequestName(command.id).to_string());
        Line { instance, applied, request, shown }
    }

    fn gap(first: u64, last: u64) -> Self {
        let shown = Shown::Gap { operation: "gap", command: (), last };
        Line { instance: first, applied: false, request: None, shown }
    }

    /// Removes the operations that cannot change a key with this prefix. Returns true if any is left.
    fn keep_writes(&mut self, prefix: &[u8]) -> bool {
        self.applied
            && match &mut self.shown {
                Shown::Kv(
                    KvCommand::Put { key, .. }
                    | KvCommand::Delete { key }
                    | KvCommand::CompareAndSet { key, .. },
                ) => key.starts_with(prefix),
                Shown::Batch { operations, .. } => {
                    operations.retain(|part| {
                        part.writes.as_ref().is_some_and(|key| key.starts_with(prefix))
                    });
                    let is_left = !operations.is_empty();
                    self.shown = Shown::batch(std::mem::take(operations));
                    is_left
                }
                _ => false,
            }
    }
}

impl fmt::Display for Line<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Line { instance, applied, request, shown } = self;
        write!(f, "{instance:>10}  ")?;
        if let Some(request) = request {
            write!(f, "{request}  ")?;
        }
        match shown {
            Shown::NoOp { operation, .. } => return f.write_str(operation),
            Shown::Gap { operation, last, .. } => {
                return write!(f, "{operation}: the instances up to {last} are not kept");
            }
            Shown::Bytes { operation, bytes, .. } => write!(f, "{operation} {}", word(bytes))?,
            Shown::Piece { operation, offset, size, .. } => {
                write!(f, "{operation} at {offset} of {size} bytes")?
            }
            Shown::Kv(command) => words(command, f)?,
            Shown::Batch { command, .. } => f.write_str(command)?,
        }
        if *applied { Ok(()) } else { f.write_str("  (not applied here)") }
    }
}

/// Writes a command in the form of command-line arguments of `synod`. Long values are shortened.
fn words(command: &KvCommand<&[u8]>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_str(operation(command))?;
    match *command {
        KvCommand::Get { key } | KvCommand::Delete { key } => write!(f, " {}", word(key)),
        KvCommand::Put { key, value } => write!(f, " {} {}", word(key), word(value)),
        KvCommand::CompareAndSet { key, expected, value } => {
            write!(f, " {} {}", word(key), word(value))?;
            expected.map_or(Ok(()), |expected| write!(f, " --expect {}", word(expected)))
        }
        KvCommand::List { prefix, after, limit } => {
            write!(f, " {} --limit {limit}", word(prefix))?;
            let rest = |after: &[u8]| word(&[prefix, after].concat());
            after.map_or(Ok(()), |after| write!(f, " --after {}", rest(after)))
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use serde_json::Value;
    use synod_machine::kv::Bytes;
    use synod_paxos::{Command, RequestId};

    use super::*;

    /// Commands whose keys and values are text, or any bytes.
    fn commands() -> impl Strategy<Value = KvCommand> {
        let bytes = || prop_oneof![vec(any::<u8>(), 0..60), vec(0x20u8..0x7f, 0..60)];
        let parts = (bytes(), proptest::option::of(bytes()), bytes(), any::<u64>());
        (0..5, parts).prop_map(|(kind, (key, other, value, limit))| match kind {
            0 => KvCommand::Get { key },
            1 => KvCommand::Put { key, value },
            2 => KvCommand::Delete { key },
            3 => KvCommand::CompareAndSet { key, expected: other, value },
            _ => KvCommand::List { prefix: key, after: other, limit },
        })
    }

    fn decree(payload: &[u8]) -> Decree {
        Decree::Command(Command {
            id: RequestId::default(),
            acknowledged: 0,
            payload: payload.into(),
        })
    }

    fn bytes(value: &Value) -> Bytes {
        if let Some(text) = value.as_str() {
            return text.as_bytes().to_vec();
        }
        let hex = value["hex"].as_str().unwrap();
        let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        (0..hex.len()).step_by(2).map(byte).collect()
    }

    fn command(line: &Value) -> KvCommand {
        let of = |name: &str| bytes(&line[name]);
        let maybe = |name: &str| {
            let value = line.get(name).unwrap();
            (!value.is_null()).then(|| bytes(value))
        };
        match line["operation"].as_str().unwrap() {
            "get" => KvCommand::Get { key: of("key") },
            "put" => KvCommand::Put { key: of("key"), value: of("value") },
            "delete" => KvCommand::Delete { key: of("key") },
            "cas" => KvCommand::CompareAndSet {
                key: of("key"),
                expected: maybe("expected"),
                value: of("value"),
            },
            "list" => KvCommand::List {
                prefix: of("prefix"),
                after: maybe("after"),
                limit: line["limit"].as_u64().unwrap(),
            },
            other => unreachable!("{other}"),
        }
    }

    fn shown(machine: Machine, payload: &[u8]) -> (Value, String) {
        let decree = decree(payload);
        let line = Line::new(machine, 7, &decree, true);
        let json = serde_json::to_string(&line).unwrap();
        assert!(!json.contains('\n'));
        (serde_json::from_str(&json).unwrap(), line.to_string())
    }

    proptest! {
        #[test]
        fn json_is_the_command_that_was_put_in(
            made in commands(),
        ) {
            let (line, words) = shown(Machine::Kv, &made.encode().unwrap());
            prop_assert_eq!(command(&line), made);
            prop_assert!(!words.chars().any(char::is_control));
        }

        #[test]
        fn json_is_the_bytes_that_were_put_in(
            payload in vec(any::<u8>(), 0..60),
        ) {
            let (line, words) = shown(Machine::Ledger, &payload);
            prop_assert_eq!(&line["operation"], "propose");
            prop_assert_eq!(bytes(&line["bytes"]), payload);
            prop_assert!(!words.chars().any(char::is_control));
        }
    }

    #[test]
    fn two_commands_do_not_look_the_same() {
        let put = |key: &str, value: &str| {
            let command = KvCommand::Put { key: key.into(), value: value.into() };
            shown(Machine::Kv, &command.encode().unwrap())
        };
        let ((one, in_words), (other, differently)) = (put("a b", "c d"), put("a", "b c d"));
        assert_ne!(one, other);
        assert!(in_words.ends_with("put \"a b\" \"c d\""), "{in_words}");
        assert!(differently.ends_with("put a \"b c d\""), "{differently}");
        assert!(put("ключ", "🦀").1.ends_with("put ключ 🦀"));
        assert!(put("k", &"x".repeat(32_000)).1.len() < 200);
    }

    /// Programs written for earlier versions read each command as a single text.
    #[test]
    fn json_has_the_command_as_text_like_earlier_versions() {
        let put = KvCommand::Put { key: b"k".to_vec(), value: b"a b".to_vec() };
        assert_eq!(shown(Machine::Kv, &put.encode().unwrap()).0["command"], "put k a b");
        assert_eq!(shown(Machine::Ledger, b"any\n").0["command"], "any\\n");
        let json = serde_json::to_value(Line::new(Machine::Kv, 7, &Decree::Noop, false)).unwrap();
        assert_eq!(json.get("command"), Some(&Value::Null));
    }
}
