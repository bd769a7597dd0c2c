//! Reads a snapshot of etcd into a new store.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use prost::Message as _;
use synod::AnyStateMachine;

use self::LoadError::Damaged;
use super::bolt::{Reader, starts_like_database};
use super::restored::add_member;
use super::*;
use crate::Error;
use crate::api::{KeyValue, Status, default};
use crate::peers::options::InitialCluster;
use crate::store::auth::Auth;
use crate::store::{MAX_REVISION, Machine, Role, Store, User};
use crate::throttle::Progress;

/// Each size of a page is a multiple of this. So the length of a file tells whether it has a checksum.
const SECTOR: u64 = 512;

#[derive(Debug)]
pub enum LoadError {
    Io(io::Error),
    NoChecksum,
    Damaged(&'static str),
    /// The user or role with this name is beyond a limit.
    Refused(String, Status),
    /// etcd takes any bytes for the name of a user or a role.
    NotText(&'static str, Vec<u8>),
}

impl std::fmt::Display for LoadError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            LoadError::Io(why) => write!(f, "cannot read it: {why}"),
            LoadError::NoChecksum => f.write_str(
                "this database of etcd has no checksum at its end. Either it is cut short, or it is a copy from etcd's \
                 folder, which may lack writes: take a file of `etcdctl snapshot save`",
            ),
            Damaged(how) => write!(f, "this snapshot of etcd is damaged: {how}"),
            LoadError::Refused(name, why) => write!(f, "{name:.100?} does not fit ({why})"),
            LoadError::NotText(kind, name) => write!(
                f,
                "the name of the {kind} '{:.200}' is not UTF-8. Replace it at etcd by one that is, and take another snapshot",
                name.escape_ascii().to_string()
            ),
        }
    }
}

impl std::error::Error for LoadError {}

impl From<io::Error> for LoadError {
    fn from(why: io::Error) -> Self {
        LoadError::Io(why)
    }
}

impl From<prost::DecodeError> for LoadError {
    fn from(_: prost::DecodeError) -> Self {
        Damaged("a value cannot be decoded")
    }
}

/// Tells the operator how far a long import is.
pub type Tell = fn(&str);

/// Returns `None` if the file is no database of etcd, or cannot be opened.
pub fn load_file(path: &Path, tell: Tell) -> Result<Option<AnyStateMachine>, Error> {
    let Ok(mut file) = File::open(path) else { return Ok(None) };
    let mut start = [0; 64];
    if file.read_exact(&mut start).is_err() || !starts_like_database(&start) {
        return Ok(None);
    }
    machine_with(move |store| load(&file, store, tell)).map(Some)
}

/// Returns a state machine in a temporary folder, with what `fill` loads.
pub(super) fn machine_with(
    fill: impl Fn(&mut Store) -> Result<(), LoadError> + Send + Sync + 'static,
) -> Result<AnyStateMachine, Error> {
    let machine = AnyStateMachine::on_disk(move |folder| {
        let mut store = Store::open(folder)?;
        store.attempt(&fill)??;
        Machine::new(store)
    });
    machine.view_as::<Store>()?;
    Ok(machine)
}

/// Returns the members that have started in the cluster of a snapshot, or `None` if it names none.
pub fn members(path: &Path) -> Option<InitialCluster> {
    let mut members = InitialCluster::default();
    let read = open_unchecked(path).ok()?.read_bucket(MEMBERS, |_, json| {
        add_member(&mut members, json);
        Ok(())
    });
    (read.is_ok() && !members.0.is_empty()).then_some(members)
}

fn open_unchecked(path: &Path) -> Result<Reader<File>, LoadError> {
    let file = File::open(path)?;
    let length = file.metadata()?.len();
    Reader::open(file, length - length % SECTOR)
}

/// Returns true if this snapshot, or the database that was restored from it, was taken without a quorum.
pub fn may_be_stale(path: &Path) -> bool {
    let mut is_marked = false;
    let mut read = || -> Result<bool, LoadError> {
        open_unchecked(path)?.read_bucket(META, |key, _| {
            is_marked |= key == MAY_BE_STALE;
            Ok(())
        })
    };
    // Whoever loads the file reports what is wrong with it.
    read().is_ok() && is_marked
}

/// Fills an empty store from a snapshot.
pub fn load(mut file: impl Read + Seek, store: &mut Store, tell: Tell) -> Result<(), LoadError> {
    let length = verify_checksum(&mut file)?;
    load_database(file, length, store, tell)
}

pub(super) fn load_database(
    file: impl Read + Seek,
    length: u64,
    store: &mut Store,
    tell: Tell,
) -> Result<(), LoadError> {
    let mut reader = Reader::open(file, length)?;
    load_keys(&mut reader, store, tell)?;
    store.auth = load_auth(&mut reader)?;
    reader.read_bucket(LEASES, |_, value| {
        let LeaseEntry { id, ttl } = LeaseEntry::decode(value)?;
        store.leases.set(id, ttl, 0);
        store.make_room_for_loading();
        Ok(())
    })?;
    // This gives each lease its whole time from the first command on.
    store.meta.is_new_term = true;
    store.finish_loading();
    Ok(())
}

/// Returns the length of the database, without the checksum.
fn verify_checksum(file: &mut (impl Read + Seek)) -> Result<u64, LoadError> {
    let whole = file.seek(SeekFrom::End(0))?;
    if whole % SECTOR != SHA256_OUTPUT_LEN as u64 {
        return Err(LoadError::NoChecksum);
    }
    let length = whole - SHA256_OUTPUT_LEN as u64;
    file.rewind()?;
    let mut hash = Context::new(&SHA256);
    let mut buffer = vec![0; 64 << 10];
    let mut left = length;
    while left > 0 {
        let part = &mut buffer[..left.min(64 << 10) as usize];
        file.read_exact(part)?;
        hash.update(part);
        left -= part.len() as u64;
    }
    let mut checksum = [0; SHA256_OUTPUT_LEN];
    file.read_exact(&mut checksum)?;
    if hash.finish().as_ref() != checksum {
        return Err(Damaged("its checksum is wrong"));
    }
    Ok(length)
}

fn decode_position(bytes: &[u8]) -> Result<Position, LoadError> {
    let position = Position::decode(bytes).filter(|it| (0..=MAX_REVISION).contains(&it.revision));
    position.ok_or(Damaged("a revision is not valid"))
}

fn load_keys(
    reader: &mut Reader<impl Read + Seek>,
    store: &mut Store,
    tell: Tell,
) -> Result<(), LoadError> {
    let keys = &mut store.keys;
    let has_meta = reader.read_bucket(META, |key, value| {
        if key == SCHEDULED_COMPACTION || key == FINISHED_COMPACTION {
            keys.compacted = keys.compacted.max(decode_position(value)?.revision);
        }
        Ok(())
    })?;
    keys.kept = keys.compacted;
    keys.revision = keys.revision.max(keys.compacted);
    let mut progress = Progress::default();
    let mut count = 0_u64;
    let has_keys = reader.read_bucket(KEYS, |key, value| {
        let position = decode_position(key)?;
        store.keys.revision = store.keys.revision.max(position.revision);
        // `etcdutl snapshot restore --bump-revision` leaves an entry without a value.
        if value.is_empty() {
            return Ok(());
        }
        let version = decode_version(position, value)?;
        if position.revision >= store.keys.compacted {
            store.keys.change(version);
        } else {
            // If etcd has not finished its compaction, a key may have several such versions. The last one counts.
            store.keys.load(version);
        }
        count += 1;
        if store.make_room_for_loading() && progress.is_due() {
            tell(&format!(
                "has read {count} versions of keys, with {} MB",
                store.size() / 1_000_000
            ));
        }
        Ok(())
    })?;
    if has_meta && has_keys { Ok(()) } else { Err(Damaged("it lacks etcd's buckets")) }
}

fn decode_version(position: Position, value: &[u8]) -> Result<KeyValue, LoadError> {
    let version = KeyValue::decode(value)?;
    if position.is_deletion {
        Ok(KeyValue { key: version.key, mod_revision: position.revision, ..default() })
    } else if version.mod_revision == position.revision && version.version > 0 {
        Ok(version)
    } else {
        Err(Damaged("a version of a key does not match its place"))
    }
}

fn load_auth(reader: &mut Reader<impl Read + Seek>) -> Result<Auth, LoadError> {
    for (bucket, kind) in [(USERS, "user"), (ROLES, "role")] {
        reader.read_bucket(bucket, |name, _| {
            str::from_utf8(name).map(drop).map_err(|_| LoadError::NotText(kind, name.to_vec()))
        })?;
    }
    let mut auth = Auth::default();
    reader.read_bucket(USERS, |_, value| {
        let user = User { password_revision: 0, ..User::decode(value)? };
        let name = user.name.clone();
        auth.load_user(user).map_err(|why| LoadError::Refused(name, why))
    })?;
    reader.read_bucket(ROLES, |_, value| {
        let role = Role::decode(value)?;
        let name = role.name.clone();
        auth.load_role(role).map_err(|why| LoadError::Refused(name, why))
    })?;
    reader.read_bucket(AUTH, |key, value| {
        if key == AUTH_ENABLED && value == [1] {
            auth.enable().map_err(|_| Damaged("users are enabled, but root is missing"))?;
        } else if key == AUTH_REVISION {
            let bytes = value.try_into().map_err(|_| Damaged("a revision is not valid"))?;
            auth.changes = u64::from_be_bytes(bytes).saturating_sub(1);
        }
        Ok(())
    })?;
    Ok(auth)
}
