//! Recognises a folder that `etcdutl snapshot restore` has made, and in which etcd has not run since.
//!
//! Once etcd has run, its database may lack writes that only its log has. The log of a restored folder is one file. It has
//! one entry for each member, all of term 1, and then a snapshot. Any election or write adds a record of a later term.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use prost::Message as _;
use serde_json::Value;
use synod::AnyStateMachine;

use super::load::{Tell, load_database, machine_with};
use crate::api::messages;
use crate::peers::options::InitialCluster;
use crate::url::Url;

/// The records of such a log end far earlier. The rest of its file is zeros.
const MAX_LOG: u64 = 1 << 20;

/// The kinds of a [`Record`].
const METADATA: i64 = 1;
const ENTRY: i64 = 2;
const STATE: i64 = 3;
const SNAPSHOT: i64 = 5;

messages! {
    Record {
        kind: i64 = 1, int64;
        data: Bytes = 3, bytes;
    }
    Metadata {
        member_id: u64 = 1, uint64;
        cluster_id: u64 = 2, uint64;
    }
    Entry {
        term: u64 = 2, uint64;
        data: Bytes = 4, bytes;
    }
    /// The data of an entry that adds a member.
    Addition {
        member_id: u64 = 3, uint64;
        json: Bytes = 4, bytes;
    }
    State { term: u64 = 1, uint64; }
    Snapshot { index: u64 = 1, uint64; }
}

/// What was given to `etcdutl`.
#[derive(Debug, Default)]
pub struct Restored {
    /// Invariant: `members` has this name, and each member has a URL.
    pub name: String,
    pub members: InitialCluster,
    /// etcd derives it from the peer URLs and the token.
    pub cluster_id: u64,
    pub database: PathBuf,
}

impl Restored {
    /// Returns `None` for any other folder.
    pub fn find(data_dir: &Path, wal_dir: Option<&Path>) -> Option<Self> {
        let wal_dir = wal_dir.map_or_else(|| data_dir.join("member/wal"), Path::to_owned);
        let files = fs::read_dir(wal_dir).ok()?.map(|file| Some(file.ok()?.path()));
        let mut files: Vec<PathBuf> = files.collect::<Option<_>>()?;
        files.retain(|path| path.extension().is_some_and(|extension| extension == "wal"));
        let [log] = &files[..] else { return None };
        let mut bytes = Vec::new();
        File::open(log).ok()?.take(MAX_LOG).read_to_end(&mut bytes).ok()?;
        let database = data_dir.join("member/snap/db");
        // A log on another disk stays behind when the database is imported.
        if !database.is_file() {
            return None;
        }
        Some(Restored { database, ..Restored::parse(&bytes)? })
    }

    pub fn parse(mut log: &[u8]) -> Option<Self> {
        let mut metadata = Metadata::default();
        let mut name = None;
        let mut members = InitialCluster::default();
        let mut snapshot_index = 0;
        while let Some(Record { kind, data }) = next_record(&mut log)? {
            match kind {
                METADATA => metadata = Metadata::decode(data).ok()?,
                ENTRY => {
                    let entry = Entry::decode(data).ok().filter(|entry| entry.term == 1)?;
                    let addition = Addition::decode(entry.data).ok()?;
                    let added = add_member(&mut members, &addition.json)?;
                    if addition.member_id == metadata.member_id {
                        name = Some(added);
                    }
                }
                STATE if State::decode(data.clone()).ok()?.term != 1 => return None,
                SNAPSHOT => snapshot_index = Snapshot::decode(data).ok()?.index,
                _ => {}
            }
        }
        // The log of a member that etcd itself has founded begins alike, but lacks this snapshot.
        if snapshot_index != members.0.len() as u64 {
            return None;
        }
        Some(Restored {
            name: name?,
            members,
            cluster_id: metadata.cluster_id,
            database: PathBuf::new(),
        })
    }

    pub fn load(&self, tell: Tell) -> Result<AnyStateMachine, String> {
        let path = self.database.clone();
        let machine = machine_with(move |store| {
            let file = File::open(&path)?;
            let length = file.metadata()?.len();
            load_database(file, length, store, tell)
        });
        machine.map_err(|why| format!("{}: {why}", self.database.display()))
    }
}

/// Takes a record from the front of the log. Returns `Some(None)` at its end, and `None` if it is malformed.
fn next_record(log: &mut &[u8]) -> Option<Option<Record>> {
    let (head, rest) = log.split_first_chunk()?;
    let head = u64::from_le_bytes(*head);
    if head == 0 {
        return Some(None);
    }
    // The highest byte tells how many bytes pad the record to a multiple of eight.
    let length = usize::try_from(head & u64::MAX >> 8).ok()?;
    let padding = (head >> 56 & 7) as usize;
    let (record, rest) = rest.split_at_checked(length)?;
    *log = rest.get(padding..)?;
    Record::decode(record).ok().map(Some)
}

/// Adds the member that this JSON describes, and returns its name.
pub(super) fn add_member(members: &mut InitialCluster, json: &[u8]) -> Option<String> {
    let member: Value = serde_json::from_slice(json).ok()?;
    let name = member["name"].as_str()?.to_owned();
    let urls = member["peerURLs"].as_array().filter(|urls| !urls.is_empty())?;
    let urls = urls.iter().map(|url| Url::of_peer(url.as_str()?).ok()).collect::<Option<_>>()?;
    members.0.insert(name.clone(), urls).is_none().then_some(name)
}
