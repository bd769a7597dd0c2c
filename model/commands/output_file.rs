//! Files that commands write at the end of their work, which may take hours. Each command checks at its start whether
//! it can write its output files, and changes an existing file only at its end.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use serde::Serialize;
use synod_machine::kv::{Bytes, KvCommand, KvReply};
use synod_paxos::Answer;

use crate::model::lab::chaos::verdict::{Exchange, Told};

/// A file that a command will write later.
#[derive(Debug)]
pub(super) struct NewFile {
    path: PathBuf,
    /// A temporary file, which replaces the file at `path` once it is complete; `None` if `path` is a terminal or a
    /// pipe.
    aside: Option<PathBuf>,
}

impl NewFile {
    /// Prepares to write a file at this path. Returns an error if the file cannot be written.
    pub(super) fn at(path: &Path) -> Result<Self, String> {
        let cannot = |error: io::Error| {
            format!(
                "cannot write {}: {error}; name a file that may be written, in a folder that is there",
                path.display()
            )
        };
        let file = NewFile::find(path).map_err(cannot)?;
        file.try_out().map_err(cannot)?;
        Ok(file)
    }

    fn find(path: &Path) -> io::Result<Self> {
        match fs::metadata(path) {
            Ok(there) if there.is_dir() => Err(ErrorKind::IsADirectory.into()),
            Ok(there) if !there.is_file() => Ok(NewFile { path: path.to_owned(), aside: None }),
            // If the path is a symbolic link, write the file behind it.
            Ok(_) => NewFile::beside(fs::canonicalize(path)?),
            Err(error) if error.kind() == ErrorKind::NotFound => NewFile::beside(path.to_owned()),
            Err(error) => Err(error),
        }
    }

    fn beside(path: PathBuf) -> io::Result<Self> {
        let name = path.file_name().ok_or(ErrorKind::InvalidFilename)?.to_string_lossy();
        let aside = path.with_file_name(format!(".{name}.{}.part", std::process::id()));
        Ok(NewFile { path, aside: Some(aside) })
    }

    /// Checks that the existing file can be opened, and that a temporary file can be created in the same folder.
    fn try_out(&self) -> io::Result<()> {
        let Some(aside) = &self.aside else { return Ok(()) };
        if self.path.exists() {
            OpenOptions::new().append(true).open(&self.path)?;
        }
        File::create(aside)?;
        fs::remove_file(aside)
    }

    pub(super) fn write(&self, text: &str) -> Result<(), String> {
        let cannot = |error: &dyn Display| format!("cannot write {}: {error}", self.path.display());
        let Some(aside) = &self.aside else {
            return fs::write(&self.path, text).map_err(|error| cannot(&error));
        };
        let written = self.write_aside(aside, text);
        if let Err(error) = written {
            let _ = fs::remove_file(aside);
            return Err(cannot(&error));
        }
        fs::rename(aside, &self.path)
            .map_err(|error| format!("{}; it is in {}", cannot(&error), aside.display()))
    }

    fn write_aside(&self, aside: &Path, text: &str) -> io::Result<()> {
        let mut file = File::create(aside)?;
        if let Ok(there) = fs::metadata(&self.path) {
            file.set_permissions(there.permissions())?;
        }
        file.write_all(text.as_bytes())?;
        file.sync_all()
    }
}

/// An event in the history of a client, which is either a request or its outcome. For Jepsen's checker Knossos, history
/// events are written as EDN. For other checkers, such as Porcupine, history events are written as lines of JSON.
#[derive(Debug, Serialize)]
struct Event {
    /// The type of the event: "invoke" for a request, and "ok", "fail" or "info" for an outcome. The type "info" means
    /// that the outcome is unknown.
    #[serde(rename = "type")]
    kind: &'static str,
    /// The operation of the request: "read", "write" or "cas" (compare-and-set). Deleting a key counts as a write
    /// without a value.
    f: &'static str,
    key: String,
    value: Value,
    /// The process that sends the request, where "process" has the meaning that Jepsen gives it. Each Jepsen process
    /// has only one request at a time. After a request with an unknown outcome, a Jepsen process sends no more
    /// requests, because that request is still open. The client then continues under the number of a new Jepsen
    /// process.
    process: u64,
    /// The time of the event, in nanoseconds since the experiment began.
    time: u64,
}

#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
enum Value {
    One(Option<String>),
    /// The expected value and the new value of a compare-and-set.
    Two(Option<String>, Option<String>),
}

fn text(bytes: impl AsRef<[u8]>) -> String {
    bytes.as_ref().escape_ascii().to_string()
}

/// The name, the key and the value of the operation that a command requests. Returns `None` for commands that list
/// keys, and for invalid commands.
fn operation(command: &[u8]) -> Option<(&'static str, String, Value)> {
    Some(match KvCommand::decode_owned(command)? {
        KvCommand::Get { key } => ("read", text(key), Value::One(None)),
        KvCommand::Put { key, value } => ("write", text(key), Value::One(Some(text(value)))),
        KvCommand::Delete { key } => ("write", text(key), Value::One(None)),
        KvCommand::CompareAndSet { key, expected, value } => {
            ("cas", text(key), Value::Two(expected.map(text), Some(text(value))))
        }
        KvCommand::List { .. } => return None,
    })
}

/// The type of the event that ends a request, and, for a read, the value that the client has read.
fn end(told: &Told, f: &str) -> (&'static str, Option<Option<Bytes>>) {
    let reply = match told {
        Told::Done(done) => match &done.answer {
            Answer::Reply(bytes) => KvReply::decode(bytes),
            Answer::Panicked => return ("fail", None),
            Answer::TooLong(_) | Answer::NotKept(_) => None,
        },
        Told::Rejected => return ("fail", None),
        Told::Unknown => return ("info", None),
    };
    match (reply, f) {
        (Some(KvReply::Value(value)), _) => ("ok", Some(value)),
        (Some(KvReply::Differs(_)), _) => ("fail", None),
        // The cluster has applied the command, but no longer has the reply.
        (None, "read" | "cas") => ("info", None),
        _ => ("ok", None),
    }
}

fn events(exchanges: &[Exchange]) -> Vec<Event> {
    let mut ordered: Vec<&Exchange> = exchanges.iter().collect();
    ordered.sort_by_key(|exchange| exchange.asked);
    // For each process, its client, and the time after which the process can send its next request.
    let (mut processes, mut events): (Vec<(u64, u64)>, _) = (Vec::new(), Vec::new());
    for exchange in ordered {
        let Some((f, key, value)) = operation(&exchange.command) else { continue };
        let (kind, read) = end(&exchange.told, f);
        let free_at = if kind == "info" { u64::MAX } else { exchange.answered };
        let may_ask = |(by, at): &(u64, u64)| *by == exchange.client && *at <= exchange.asked;
        let process = processes.iter().position(may_ask).unwrap_or(processes.len());
        match processes.get_mut(process) {
            Some(known) => known.1 = free_at,
            None => processes.push((exchange.client, free_at)),
        }
        let process = process as u64;
        let found = read.map_or_else(|| value.clone(), |read| Value::One(read.map(text)));
        let (key_again, asked, answered) = (key.clone(), exchange.asked, exchange.answered);
        events.push(Event { kind: "invoke", f, key, value, process, time: asked });
        events.push(Event { kind, f, key: key_again, value: found, process, time: answered });
    }
    events.sort_by_key(|event| event.time);
    events
}

/// Writes the history of each key as a vector of its own, because Knossos judges one register at a time. Each history
/// begins with a write of `:absent`, because the registers of Knossos begin with an unknown value.
fn edn(events: Vec<Event>) -> String {
    let process = events.iter().map(|event| event.process + 1).max().unwrap_or_default();
    let mut histories: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for event in events {
        let history = histories.entry(event.key.clone()).or_insert_with(|| {
            let (f, key, value) = ("write", &event.key, Value::One(None));
            let begin =
                |kind| Event { kind, f, key: key.clone(), value: value.clone(), process, time: 0 };
            ["invoke", "ok"].map(|kind| begin(kind).to_string()).into()
        });
        history.push(event.to_string());
    }
    histories.into_values().map(|events| format!("[{}]\n", events.join("\n "))).collect()
}

impl Display for Event {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Event { kind, f: name, key, value, process, time } = self;
        write!(f, "{{:type :{kind}, :f :{name}, :value ")?;
        // In the value of a read, `nil` means that the client does not know the value.
        match (*name, *kind) {
            ("read", "invoke" | "fail" | "info") => f.write_str("nil")?,
            _ => value.fmt(f)?,
        }
        write!(f, ", :key {key:?}, :process {process}, :time {time}}}")
    }
}

impl Display for Value {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let one = |value: &Option<String>| match value {
            Some(text) => format!("{text:?}"),
            None => ":absent".to_owned(),
        };
        match self {
            Value::One(value) => f.write_str(&one(value)),
            Value::Two(expected, new) => write!(f, "[{} {}]", one(expected), one(new)),
        }
    }
}

/// A file for the histories of all clients. The file has the EDN format if its name ends with `.edn`, and otherwise
/// lines of JSON.
#[derive(Debug)]
pub(super) struct HistoryFile {
    file: NewFile,
    is_edn: bool,
}

impl HistoryFile {
    pub(super) fn at(path: &Path) -> Result<Self, String> {
        let is_edn = path.extension().is_some_and(|extension| extension == "edn");
        Ok(HistoryFile { file: NewFile::at(path)?, is_edn })
    }

    pub(super) fn write(&self, exchanges: &[Exchange]) -> Result<(), String> {
        let events = events(exchanges);
        if self.is_edn {
            return self.file.write(&edn(events));
        }
        let line = |event: &Event| serde_json::to_string(event).map(|line| line + "\n");
        let lines: Result<String, _> = events.iter().map(line).collect();
        self.file.write(&lines.map_err(|error| error.to_string())?)
    }
}

#[cfg(test)]
mod tests {
    use synod_paxos::{Done, Instance};

    use super::*;
    use crate::fixtures::common::Temporary;

    #[test]
    fn what_was_there_stays_until_the_new_text_is_written() {
        let folder = Temporary::new("new-file");
        let path = folder.join("page");
        for before in [None, Some("before")] {
            before.into_iter().for_each(|text| fs::write(&path, text).unwrap());
            let file = NewFile::at(&path).unwrap();
            assert_eq!(fs::read_to_string(&path).ok().as_deref(), before);
            file.write("after").unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), "after");
            assert_eq!(fs::read_dir(&*folder).unwrap().count(), 1, "nothing is left beside it");
        }
        let link = folder.join("link");
        std::os::unix::fs::symlink(&path, &link).unwrap();
        NewFile::at(&link).unwrap().write("through the link").unwrap();
        assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
        assert_eq!(fs::read_to_string(&path).unwrap(), "through the link");
    }

    #[test]
    fn a_file_that_cannot_be_is_refused_before_anything_is_written() {
        let folder = Temporary::new("no-file");
        for path in [folder.to_path_buf(), folder.join("missing/page"), "/".into(), "".into()] {
            let error = NewFile::at(&path).unwrap_err();
            assert!(error.contains("name a file that may be written"), "{error}");
        }
        assert_eq!(fs::read_dir(&*folder).unwrap().count(), 0);
        assert!(NewFile::at(Path::new("/dev/null")).unwrap().write("nothing").is_ok());
    }

    fn exchange(client: u64, at: u64, command: KvCommand, told: Told) -> Exchange {
        let command = command.encode().unwrap();
        Exchange { client, command, asked: at, answered: at + 5, id: None, told }
    }

    fn done(reply: &KvReply) -> Told {
        let answer = Answer::Reply(reply.encode().into());
        Told::Done(Done { instance: Instance(0), position: 0, answer })
    }

    /// After a request with an unknown outcome, the client continues as another process, as Jepsen requires.
    #[test]
    fn a_history_has_the_shape_that_knossos_judges() {
        let (key, other, value) = (b"k".to_vec(), b"other".to_vec(), b"\"1".to_vec());
        let put = KvCommand::Put { key: key.clone(), value: value.clone() };
        let cas =
            KvCommand::CompareAndSet { key: key.clone(), expected: None, value: b"2".to_vec() };
        let panics = KvCommand::Put { key: other.clone(), value: b"3".to_vec() };
        let panicked = Done { instance: Instance(0), position: 0, answer: Answer::Panicked };
        let found = |value| done(&KvReply::Value(value));
        let exchanges = [
            exchange(1, 20, KvCommand::Get { key: key.clone() }, found(Some(value.clone()))),
            exchange(1, 0, put, Told::Unknown),
            exchange(0, 8, cas, done(&KvReply::Differs(Some(value)))),
            exchange(0, 30, KvCommand::Delete { key: key.clone() }, done(&KvReply::Replaced(None))),
            exchange(0, 40, KvCommand::Get { key }, found(None)),
            exchange(0, 50, panics, Told::Done(panicked)),
            exchange(0, 60, KvCommand::Get { key: other }, Told::Rejected),
        ];
        let expected = r#"[{:type :invoke, :f :write, :value :absent, :key "k", :process 3, :time 0}
 {:type :ok, :f :write, :value :absent, :key "k", :process 3, :time 0}
 {:type :invoke, :f :write, :value "\\\"1", :key "k", :process 0, :time 0}
 {:type :info, :f :write, :value "\\\"1", :key "k", :process 0, :time 5}
 {:type :invoke, :f :cas, :value [:absent "2"], :key "k", :process 1, :time 8}
 {:type :fail, :f :cas, :value [:absent "2"], :key "k", :process 1, :time 13}
 {:type :invoke, :f :read, :value nil, :key "k", :process 2, :time 20}
 {:type :ok, :f :read, :value "\\\"1", :key "k", :process 2, :time 25}
 {:type :invoke, :f :write, :value :absent, :key "k", :process 1, :time 30}
 {:type :ok, :f :write, :value :absent, :key "k", :process 1, :time 35}
 {:type :invoke, :f :read, :value nil, :key "k", :process 1, :time 40}
 {:type :ok, :f :read, :value :absent, :key "k", :process 1, :time 45}]
[{:type :invoke, :f :write, :value :absent, :key "other", :process 3, :time 0}
 {:type :ok, :f :write, :value :absent, :key "other", :process 3, :time 0}
 {:type :invoke, :f :write, :value "3", :key "other", :process 1, :time 50}
 {:type :fail, :f :write, :value "3", :key "other", :process 1, :time 55}
 {:type :invoke, :f :read, :value nil, :key "other", :process 1, :time 60}
 {:type :fail, :f :read, :value nil, :key "other", :process 1, :time 65}]
"#;
        assert_eq!(edn(events(&exchanges)), expected);
        let json = serde_json::to_string(&events(&exchanges)[2]).unwrap();
        let expected =
            r#"{"type":"invoke","f":"cas","key":"k","value":[null,"2"],"process":1,"time":8}"#;
        assert_eq!(json, expected);
    }
}
