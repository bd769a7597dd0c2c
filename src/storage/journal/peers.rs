//! Remembers the ids and entry counts of the other roles' journals, in a small text file beside the role's own journal.
//!
//! A member that has lost its disk cannot know that it has run before. A member that runs from an older copy of its
//! disk cannot know that entries are missing. The peers of a member remember its journal, and report in the
//! [`handshake`](crate::host::membership::admission) what they remember.
//!
//! The remembered journal of a role changes only with an epoch, and its entry count never decreases. The size of the
//! file depends only on the number of members. Before a role confirms the journal of another role, it saves the id of
//! that journal. New entry counts of journals are saved later, within [`LAG`].
//!
//! | version | contents |
//! | --- | --- |
//! | 1 | the ids of journals |
//! | 2 | also the incarnations and entry counts of journals |
//! | 3 | also the name of the state machine, if the member runs another one than the configuration file names |
//! | 4 | the same. It keeps synod 0.1 away from a folder in which a later version of the protocol has run |

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use synod_machine::{UNNAMED, is_built_in};
use thiserror::Error;

use super::disk::advice;
use super::identity::{
    BadText, Bound, JournalId, Label, MAX_TEXT, PEERS as FILE, bind_if_unbound, seal, unseal,
};
use crate::env::folder::Folder;
use crate::membership::identity::ClusterIdentity;

#[derive(Debug, Error)]
pub enum PeersError {
    #[error("cannot use the file '{FILE}': {0}{advice}", advice = advice(.0))]
    Io(#[from] io::Error),
    /// The checksum or the contents of the file are wrong.
    #[error(
        "the file '{FILE}' is damaged: its checksum is wrong. It has the journals of the other members, \
         to detect a member that has lost its disk or runs from an older copy. If there is no such \
         member, remove the file: it is written again when the others answer"
    )]
    Damaged,
    /// The file has a newer format than this program can read.
    #[error(
        "the file '{FILE}' was written by a newer version of synod: it is of version {version}, and this \
         program reads up to {VERSION}. Start the member with the newer program; nothing is lost, and \
         nothing here was changed"
    )]
    Newer {
        /// The version of the file's format.
        version: u32,
    },
    #[error("the file '{FILE}' is that of {0}: look whether data directories were exchanged")]
    OtherMember(String),
    #[error(
        "the file '{FILE}' is of another cluster, or of this one by another file: use the file that the \
         journal beside it was made with"
    )]
    OtherCluster,
    /// The member has taken part with another state machine.
    #[error(
        "this member has taken part with the state machine {found}, and this program runs {running}: start the \
         program whose state machine is {found}"
    )]
    OtherMachine {
        /// The name of the state machine with which the member has taken part.
        found: String,
        /// The name of the state machine that the member would run.
        running: String,
    },
}

const TITLE: &str = "synod peers";
/// The newest version of the file's format.
const VERSION: u32 = 4;

/// The maximum time until a new entry count is written to the file system. After a power cut, the entry counts in the
/// file may be out of date by more than this time, because file systems delay the renaming of files. Each write of the
/// file costs one disk sync, in addition to the disk syncs of the journal.
pub const LAG: Duration = Duration::from_secs(2);

/// True if the role has ever taken part. The result is also true if the file is damaged.
pub(super) fn has_joined(folder: &dyn Folder) -> io::Result<bool> {
    match folder.read(FILE, MAX_TEXT) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        read => Ok(Known::decode(&read?).map_or(true, |known| known.joined)),
    }
}

/// Returns an error if the role is known to have taken part with another state machine. Changes nothing.
pub fn check_machine(folder: &dyn Folder, machine: &str) -> Result<(), PeersError> {
    let known = folder.read(FILE, MAX_TEXT).ok().and_then(|bytes| Known::decode(&bytes).ok());
    known.map_or(Ok(()), |known| known.admits(machine))
}

#[derive(Debug)]
pub struct Peers {
    folder: Box<dyn Folder>,
    owner: Label,
    /// The name of the state machine that the role's member runs.
    machine: String,
    known: Known,
    /// The time at which new entry counts of the peers' journals must be saved; `None` if all entry counts are saved.
    save_at: Option<Instant>,
}

/// What a role remembers about another role's journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remembered {
    pub journal: JournalId,
    /// The last incarnation that is known to have written to the journal, or else the first one that was heard; 0 if the
    /// file was written by version 1.
    pub incarnation: u128,
    /// The highest known entry count of the journal, in any incarnation.
    pub entry_count: u64,
}

/// The contents of the file about remembered journals.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Known {
    /// The version of the file; 0 if there is none.
    version: u32,
    cluster: Bound,
    member: String,
    /// The name of the state machine with which the role has taken part; `None` if it is the name in the configuration
    /// file, or if the role has never taken part.
    machine: Option<String>,
    /// True once the role has taken part, even if its journal has no entry yet.
    joined: bool,
    /// The remembered journals by role name, such as "n2/acceptor".
    peers: BTreeMap<String, Remembered>,
}

impl Peers {
    /// Reads which journals the role `owner` remembers. If there is no file, the role remembers no journals. The
    /// argument `folder` must be the folder of the role's own journal, and the caller must have locked this folder.
    pub fn open(mut folder: Box<dyn Folder>, owner: &Label) -> Result<Self, PeersError> {
        let cluster = Bound::To(owner.cluster.digest());
        let known = match folder.read(FILE, MAX_TEXT) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let (member, peers) = (owner.member.clone(), BTreeMap::new());
                Known {
                    version: 0,
                    cluster: cluster.clone(),
                    member,
                    machine: None,
                    joined: false,
                    peers,
                }
            }
            read => Known::decode(&read?)?,
        };
        if !known.cluster.admits(&owner.cluster) {
            return Err(PeersError::OtherCluster);
        }
        if known.member != owner.member {
            return Err(PeersError::OtherMember(known.member));
        }
        // The process that wrote the file may have ended before it made the name durable.
        folder.sync()?;
        let known = Known { cluster, ..known };
        let (owner, machine) = (owner.clone(), owner.cluster.machine.clone());
        Ok(Peers { folder, owner, machine, known, save_at: None })
    }

    /// Sets the name of the state machine that the role's member runs. If the member has taken part with the name in
    /// the configuration file, or as [`UNNAMED`], its state machine may still get a name of its own. That name
    /// never changes.
    pub fn with_machine(self, machine: &str) -> Result<Self, PeersError> {
        self.known.admits(machine)?;
        Ok(Peers { machine: machine.to_owned(), ..self })
    }

    /// Writes the file in the newest version, unless it has that. A role must not start before this has returned.
    pub fn upgrade(&mut self) -> io::Result<()> {
        if self.known.version == VERSION { Ok(()) } else { self.change(|_| ()) }
    }

    /// The name of the role that remembers these journals, such as "n1/leader".
    pub fn member(&self) -> &str {
        &self.owner.member
    }

    pub fn cluster(&self) -> &ClusterIdentity {
        &self.owner.cluster
    }

    /// The name of the state machine that the role's member runs.
    pub fn machine(&self) -> &str {
        &self.machine
    }

    /// What the role remembers about another role's journal, if anything.
    pub fn of(&self, peer: &str) -> Option<Remembered> {
        self.known.peers.get(peer).copied()
    }

    /// Forgets the journals that an epoch has replaced or removed. The file follows with the next save.
    pub fn retain(&mut self, keeps: impl Fn(&str, JournalId) -> bool) {
        self.known.peers.retain(|role, known| keeps(role, known.journal));
    }

    pub fn joined(&self) -> bool {
        self.known.joined
    }

    /// Stores the fact that the role takes part from now on, and the name of its state machine. Both are durable when
    /// the call returns. A journal of version 1 does not name its cluster, so this call also binds the journal to the
    /// cluster.
    pub fn join(&mut self) -> io::Result<()> {
        bind_if_unbound(&mut *self.folder, &self.owner.cluster)?;
        let named =
            Some(&self.machine).filter(|name| **name != self.owner.cluster.machine).cloned();
        match self.known.joined && self.known.machine == named {
            true => Ok(()),
            false => self.change(|known| (known.joined, known.machine) = (true, named)),
        }
    }

    /// Remembers the journal of another role, unless one is already remembered for it. Returns the remembered journal,
    /// whose id is durable when the call returns.
    pub fn remember(&mut self, peer: &str, heard: Remembered) -> io::Result<Remembered> {
        if self.of(peer).is_none() {
            self.change(|known| {
                known.peers.insert(peer.to_owned(), heard);
            })?;
        }
        Ok(self.of(peer).unwrap_or(heard))
    }

    /// Stores the incarnation of another role, and the entry count of its journal, which was `began` at the start of
    /// this incarnation. The first entry of an incarnation is saved at the next call of [`save`](Peers::save), and
    /// everything else within [`LAG`].
    pub fn note(
        &mut self,
        peer: &str,
        (incarnation, began): (u128, u64),
        entry_count: u64,
        now: Instant,
    ) {
        let Some(known) = self.known.peers.get_mut(peer) else { return };
        if (known.incarnation, known.entry_count)
            != (incarnation, known.entry_count.max(entry_count))
        {
            let is_new_start = known.entry_count <= began && began < entry_count;
            let due = if is_new_start { now } else { now + LAG };
            (known.incarnation, known.entry_count) =
                (incarnation, known.entry_count.max(entry_count));
            self.save_at = Some(self.save_at.map_or(due, |at| at.min(due)));
        }
    }

    pub fn save_at(&self) -> Option<Instant> {
        self.save_at
    }

    /// Saves new entry counts of the peers' journals if a save is due. Returns true if they were saved. After an error,
    /// the next attempt follows after [`LAG`].
    pub fn save(&mut self, now: Instant) -> io::Result<bool> {
        if self.save_at.is_none_or(|at| at > now) {
            return Ok(false);
        }
        self.save_at = Some(now + LAG);
        self.folder.replace_soon(FILE, self.known.encode().as_bytes())?;
        self.save_at = None;
        Ok(true)
    }

    /// Saves new entry counts of the peers' journals immediately. They are durable when the call returns.
    pub fn save_now(&mut self) -> io::Result<()> {
        if self.save_at.is_some() { self.change(|_| ()) } else { Ok(()) }
    }

    /// Saves a change to disk, and then applies it in memory.
    fn change(&mut self, change: impl FnOnce(&mut Known)) -> io::Result<()> {
        let mut known = self.known.clone();
        change(&mut known);
        known.version = VERSION;
        self.folder.replace(FILE, known.encode().as_bytes())?;
        (self.known, self.save_at) = (known, None);
        Ok(())
    }
}

impl Known {
    fn admits(&self, machine: &str) -> Result<(), PeersError> {
        if self.machine.as_deref() == Some(UNNAMED) && !is_built_in(machine) {
            return Ok(());
        }
        match self.machine.clone().filter(|found| found != machine) {
            Some(found) => Err(PeersError::OtherMachine { found, running: machine.to_owned() }),
            None => Ok(()),
        }
    }

    fn encode(&self) -> String {
        let Known { cluster, member, machine, joined, peers, .. } = self;
        let cluster = match cluster {
            Bound::InWords(words) => words.clone(),
            Bound::To(digest) => digest.to_string(),
        };
        let machine =
            machine.as_ref().map(|machine| format!("machine {machine}\n")).unwrap_or_default();
        let mut text = format!(
            "{TITLE} {VERSION}\ncluster {cluster}\nmember {member}\n{machine}joined {joined}\n"
        );
        for (peer, Remembered { journal, incarnation, entry_count }) in peers {
            text.push_str(&format!("peer {peer} {journal} {incarnation:032x} {entry_count}\n"));
        }
        seal(&text)
    }

    fn decode(bytes: &[u8]) -> Result<Self, PeersError> {
        match unseal(bytes, TITLE, VERSION) {
            Ok((version, text)) => Known::parse(text, version).ok_or(PeersError::Damaged),
            Err(BadText::Newer { version, .. }) => Err(PeersError::Newer { version }),
            Err(BadText::Damaged) => Err(PeersError::Damaged),
        }
    }

    fn parse(text: &str, version: u32) -> Option<Self> {
        let in_words = version == 1;
        let mut lines = text.lines().skip(1).peekable();
        let mut value = |name: &str| {
            lines.next_if(|line| line.starts_with(name))?.strip_prefix(name)?.strip_prefix(' ')
        };
        let cluster = value("cluster")?;
        let cluster = match in_words {
            true => Bound::InWords(cluster.to_owned()),
            false => Bound::To(cluster.parse().ok()?),
        };
        let member = value("member")?.to_owned();
        let machine = value("machine").map(str::to_owned);
        let joined = if in_words { false } else { value("joined")?.parse().ok()? };
        let peer = |line: &str| {
            let line = line.strip_prefix("peer ")?;
            // A program may have founded its cluster with a space in a name, which ends with a slash and the role.
            let role = line.rfind('/').unwrap_or_default();
            let (name, numbers) = line.split_at(role + line.get(role..)?.find(' ')?);
            let name = name.to_owned();
            let mut words = numbers.split(' ').skip(1);
            let journal = words.next()?.parse().ok()?;
            let (incarnation, entry_count) = match in_words {
                true => (0, 0),
                false => {
                    let incarnation = u128::from_str_radix(words.next()?, 16).ok()?;
                    (incarnation, words.next()?.parse().ok()?)
                }
            };
            words
                .next()
                .is_none()
                .then_some((name, Remembered { journal, incarnation, entry_count }))
        };
        let peers = lines.map(peer).collect::<Option<_>>()?;
        Some(Known { version, cluster, member, machine, joined, peers })
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::fs;

    use proptest::prelude::*;

    use super::*;
    use crate::env::folder::Directory;
    use crate::fixtures::common::Temporary;
    use crate::membership::identity::{ClusterDigest, ClusterId};

    fn names() -> impl Strategy<Value = String> {
        "[a-zA-Z0-9_-]{1,32}/(leader|acceptor)"
    }

    fn knowledge(most: usize) -> impl Strategy<Value = Known> {
        let peer = (any::<u128>(), any::<u128>(), any::<u64>()).prop_map(
            |(journal, incarnation, entry_count)| Remembered {
                journal: JournalId(journal),
                incarnation,
                entry_count,
            },
        );
        let peers = proptest::collection::btree_map(names(), peer, 0..=most);
        let machine = proptest::option::of("[a-zA-Z0-9_-]{1,32}");
        (any::<[u8; 16]>(), names(), machine, any::<bool>(), peers).prop_map(
            |(digest, member, machine, joined, peers)| {
                let cluster = Bound::To(ClusterDigest(digest));
                Known { version: VERSION, cluster, member, machine, joined, peers }
            },
        )
    }

    proptest! {
        /// The largest files in this test have the size that a cluster of 128 members needs.
        #[test]
        fn what_is_written_is_read(known in knowledge(256)) {
            let text = known.encode();
            prop_assert!(text.len() <= MAX_TEXT);
            prop_assert_eq!(Known::decode(text.as_bytes()).unwrap(), known);
        }

        #[test]
        fn a_flipped_bit_or_a_missing_end_is_noticed(
            known in knowledge(9),
            at in any::<prop::sample::Index>(),
        ) {
            let mut bytes = known.encode().into_bytes();
            prop_assert!(Known::decode(&bytes[..at.index(bytes.len())]).is_err());
            let bit = at.index(bytes.len() * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(Known::decode(&bytes).is_err());
        }

        #[test]
        fn no_text_panics(text in "(synod peers [1-4]\n)?(cluster a\n)?(peer |[a-z] ?|\n|é){0,20}") {
            let _ = Known::decode(text.as_bytes());
            let _ = Known::decode(seal(&text).as_bytes());
        }
    }

    fn owner(member: &str) -> Label {
        let cluster = ClusterIdentity {
            id: ClusterId(1),
            name: "test".to_owned(),
            machine: "kv".to_owned(),
            lease: 7,
            reply_bytes: 1,
            quorums: (2, 2),
            begins: None,
            members: Vec::new(),
        };
        Label { cluster, member: member.to_owned() }
    }

    fn at(journal: u128, incarnation: u128, entry_count: u64) -> Remembered {
        Remembered { journal: JournalId(journal), incarnation, entry_count }
    }

    #[test]
    fn remembered_journals_never_change_and_survive_a_restart() {
        let path = Temporary::new("stays");
        let open = || Peers::open(Box::new(Directory::look(&path)), &owner("n1/leader")).unwrap();
        let mut peers = open();
        assert_eq!((peers.of("n2/leader"), peers.joined()), (None, false));
        assert_eq!(peers.remember("n2/leader", at(7, 1, 3)).unwrap(), at(7, 1, 3));
        assert_eq!(peers.remember("n3/leader", at(8, 1, 0)).unwrap(), at(8, 1, 0));
        peers.join().unwrap();
        let mut peers = open();
        assert!(peers.joined());
        assert_eq!(peers.remember("n2/leader", at(9, 2, 90)).unwrap(), at(7, 1, 3));
        assert_eq!(peers.of("n3/leader"), Some(at(8, 1, 0)));
        fs::remove_dir_all(&*path).unwrap();
        assert!(peers.remember("n4/leader", at(1, 1, 1)).is_err());
        assert_eq!(peers.of("n4/leader"), None, "what is not durable is not known");
    }

    #[test]
    fn ages_only_grow_and_are_saved_within_the_lag_or_at_the_end() {
        let path = Temporary::new("ages");
        let open = || Peers::open(Box::new(Directory::look(&path)), &owner("n1/leader")).unwrap();
        let known = |peers: &Peers| peers.of("n2/leader").unwrap();
        let (mut peers, now) = (open(), Instant::now());
        peers.remember("n2/leader", at(7, 1, 3)).unwrap();
        assert_eq!(peers.save_at(), None);
        peers.note("n2/leader", (1, 0), 5, now);
        peers.note("n2/leader", (1, 0), 4, now + LAG / 2);
        peers.note("n3/leader", (1, 0), 9, now);
        assert_eq!((known(&peers), peers.save_at()), (at(7, 1, 5), Some(now + LAG)));
        peers.save(now + LAG / 2).unwrap();
        assert_eq!(known(&open()), at(7, 1, 3));
        peers.save(now + LAG).unwrap();
        assert_eq!((known(&open()), peers.save_at()), (at(7, 1, 5), None));
        assert_eq!(open().of("n3/leader"), None);
        peers.note("n2/leader", (2, 5), 4, now);
        assert_eq!(known(&peers), at(7, 2, 5), "another life, which has the age of the last");
        peers.save_now().unwrap();
        assert_eq!((known(&open()), peers.save_at()), (at(7, 2, 5), None));
        fs::remove_dir_all(&*path).unwrap();
        peers.note("n2/leader", (2, 5), 9, now);
        assert_eq!(peers.save_at(), Some(now), "the first entry of a life is saved at once");
        assert!(peers.save(now + LAG).is_err());
        assert_eq!(peers.save_at(), Some(now + LAG + LAG), "it is tried again");
    }

    #[test]
    fn a_file_of_version_1_is_read_if_it_is_of_this_cluster() {
        let path = Temporary::new("version-1");
        let write = |lease| {
            let words = format!("test (kv, lease {lease})");
            let journal = "0000000000000007";
            let text = format!(
                "synod peers 1\ncluster {words}\nmember n1/leader\npeer n2/leader {journal}\n"
            );
            fs::write(path.join(FILE), seal(&text)).unwrap();
        };
        let open = || Peers::open(Box::new(Directory::look(&path)), &owner("n1/leader"));
        write(7);
        let known = open().unwrap().of("n2/leader");
        assert_eq!(known, Some(at(7, 0, 0)));
        open().unwrap().join().unwrap();
        assert_eq!(open().unwrap().of("n2/leader"), known);
        write(8);
        assert_matches!(open(), Err(PeersError::OtherCluster));
        fs::write(path.join(FILE), seal("synod peers 5\n")).unwrap();
        assert_matches!(open(), Err(PeersError::Newer { version: 5 }));
    }

    /// A member that has taken part with a name of its own cannot go back to the name in the file, or change its name.
    #[test]
    fn a_machine_gets_a_name_once_and_when_the_role_takes_part() {
        let path = Temporary::new("machine");
        let open = |machine: &str| {
            let peers = Peers::open(Box::new(Directory::look(&path)), &owner("n1/leader")).unwrap();
            peers.with_machine(machine).map_err(|error| error.to_string())
        };
        open("kv").unwrap().join().unwrap();
        open("typo").unwrap().remember("n2/leader", at(7, 1, 3)).unwrap();
        open("bank").unwrap().join().unwrap();
        assert!(open("bank").unwrap().joined());
        for other in ["kv", "typo"] {
            let error = open(other).unwrap_err();
            let words = format!("with the state machine bank, and this program runs {other}");
            assert!(error.contains(&words), "{error}");
        }
    }

    #[test]
    fn damaged_and_foreign_files_are_refused_with_advice() {
        let path = Temporary::new("refused");
        let open = |member| Peers::open(Box::new(Directory::look(&path)), &owner(member));
        open("n1/leader").unwrap().remember("n2/leader", at(7, 1, 0)).unwrap();
        let error = open("n2/leader").unwrap_err().to_string();
        assert!(error.contains("is that of n1/leader: look"), "{error}");
        let mut bytes = fs::read(path.join(FILE)).unwrap();
        bytes[50] ^= 4;
        fs::write(path.join(FILE), bytes).unwrap();
        let error = open("n1/leader").unwrap_err().to_string();
        assert!(
            error.contains("checksum is wrong") && error.contains("remove the file"),
            "{error}"
        );
        let huge = vec![b'x'; MAX_TEXT + 1];
        fs::write(path.join(FILE), huge).unwrap();
        assert_matches!(open("n1/leader"), Err(PeersError::Io(_)));
    }
}
