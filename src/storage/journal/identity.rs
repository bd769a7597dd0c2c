//! The label of a journal, and the names of the files in the journal's folder. The label names the role to which the
//! journal belongs.
//!
//! The label of a journal consists of two small text files, which people can read too.
//!
//! | file | contents | since |
//! | --- | --- | --- |
//! | `identity` | the member, the layout, and the digest of the cluster's identity | version 1, which has the cluster's name instead of the digest |
//! | `cluster` | the whole identity of the cluster | version 2 |
//!
//! Version 3 is version 2 for a journal that was made to join a running cluster.
//!
//! Every checksum in the journal includes the bytes of the file `identity`, so this file never changes. A journal of
//! version 1 has no file `cluster`: this program adds the file when the role takes part, and the journal belongs to the
//! role's cluster from then on.
//!
//! The label is written last. A journal without one was never finished, and `synod node --new` creates it anew.

use std::fmt;
use std::io;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use synod_base::codec::checksum::crc;

use super::disk::{JournalError, at, damaged};
use super::segment::SMALLEST_SEGMENT;
use crate::env::folder::{Folder, LOCK, SPARE, UNFINISHED};
use crate::membership::identity::{self as cluster, ClusterDigest, ClusterIdentity};
use crate::storage::snapshots::{PREFIX as SNAPSHOT, is_snapshot, is_temporary};

/// The role that a journal belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Label {
    /// The cluster of the role.
    pub cluster: ClusterIdentity,
    /// The name of the role, such as "n1/leader".
    pub member: String,
}

/// The id of a journal: 128 random bits. The id distinguishes several journals that were created for the same role,
/// such as a lost journal and its replacement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalId(pub u128);

impl fmt::Display for JournalId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// Reads an id of 128 bits. Ids from version 1 have 64 bits, and are also accepted.
impl FromStr for JournalId {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u128::from_str_radix(text, 16).map(JournalId)
    }
}

/// The maximum size of a text file, in bytes.
pub(super) const MAX_TEXT: usize = 64 * 1024;
/// The allowed sizes of a segment, in bytes.
pub(super) const SEGMENTS: std::ops::RangeInclusive<usize> = 1024..=1 << 30;

const TITLE: &str = "synod journal";
/// The newest version of the label's format.
const VERSION: u32 = 3;

/// The contents of the file `identity`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LabelFile {
    pub(super) cluster: Bound,
    pub(super) member: String,
    /// The [full size](super::segment) of a segment, in bytes.
    pub(super) segment: usize,
    pub(super) id: JournalId,
    /// True unless this is the first journal of a founder.
    pub(super) joins: bool,
}

/// The cluster to which a journal belongs, as the label describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Bound {
    /// In version 1, the label contains the name, the state machine and the lease of the cluster, as text.
    InWords(String),
    /// In version 2, the label contains the digest of the cluster's identity.
    To(ClusterDigest),
}

impl Bound {
    /// Describes a cluster in the text form of version 1.
    pub(super) fn in_words(cluster: &ClusterIdentity) -> String {
        let ClusterIdentity { name, machine, lease, .. } = cluster;
        format!("{name} ({machine}, lease {lease})")
    }

    /// True if the journal may belong to this cluster.
    pub(super) fn admits(&self, cluster: &ClusterIdentity) -> bool {
        match self {
            Bound::InWords(words) => *words == Bound::in_words(cluster),
            Bound::To(digest) => *digest == cluster.digest(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BadText {
    /// The file has a newer format than this program can read.
    Newer {
        /// The version of the file's format.
        version: u32,
        /// The newest format version that this program can read.
        known: u32,
    },
    /// The checksum or the contents of the file are wrong.
    Damaged,
}

impl BadText {
    /// Converts this error to a [`JournalError`] about the file with this name.
    pub(super) fn of(self, file: &str) -> JournalError {
        match self {
            BadText::Newer { version, known } => {
                JournalError::Newer { file: file.to_owned(), version, known }
            }
            BadText::Damaged => damaged(file, 0, "its checksum is wrong"),
        }
    }
}

impl LabelFile {
    pub(super) fn encode(&self) -> String {
        let LabelFile { cluster, member, segment, id, joins } = self;
        let rest = format!("member {member}\nsegment {segment}\nid {id}\n");
        seal(&match cluster {
            Bound::InWords(words) => format!("{TITLE} 1\ncluster {words}\n{rest}"),
            Bound::To(digest) if *joins => format!("{TITLE} 3\ncluster {digest}\n{rest}"),
            Bound::To(digest) => format!("{TITLE} 2\ncluster {digest}\n{rest}"),
        })
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, BadText> {
        let (version, text) = unseal(bytes, TITLE, VERSION)?;
        LabelFile::parse(text, version).ok_or(BadText::Damaged)
    }

    fn parse(text: &str, version: u32) -> Option<Self> {
        let mut lines = text.lines().skip(1);
        let mut value = |name: &str| lines.next()?.strip_prefix(name)?.strip_prefix(' ');
        let cluster = value("cluster")?;
        let cluster = match version {
            1 => Bound::InWords(cluster.to_owned()),
            _ => Bound::To(cluster.parse().ok()?),
        };
        let member = value("member")?.to_owned();
        let segment = value("segment")?.parse().ok().filter(|size| SEGMENTS.contains(size))?;
        let id = value("id")?.parse().ok()?;
        Some(LabelFile { cluster, member, segment, id, joins: version >= 3 })
    }
}

/// Appends a line with the checksum to a text.
pub(super) fn seal(text: &str) -> String {
    format!("{text}crc {:08x}\n", crc(&[text.as_bytes()]))
}

/// Checks the checksum of a text file. Returns the version of the file, and the text without its checksum.
///
/// In every version, the first line contains the title and the version number. The version number is read before the
/// checksum, because a newer version may use another kind of checksum. If the checksum would be correct with a known
/// version number in the first line, then the version number itself is damaged.
pub(super) fn unseal<'a>(
    bytes: &'a [u8],
    title: &str,
    known: u32,
) -> Result<(u32, &'a str), BadText> {
    let version = version(bytes, title).ok_or(BadText::Damaged)?;
    if version > known {
        let flipped = (1..=known).any(|other| {
            let rest =
                bytes.iter().position(|byte| *byte == b'\n').and_then(|end| bytes.get(end..));
            let as_other =
                [format!("{title} {other}").as_bytes(), rest.unwrap_or_default()].concat();
            open_seal(&as_other).is_some()
        });
        return Err(if flipped { BadText::Damaged } else { BadText::Newer { version, known } });
    }
    open_seal(bytes).map(|text| (version, text)).ok_or(BadText::Damaged)
}

/// Reads the version number in the first line; `None` if that line has an unexpected form.
fn version(bytes: &[u8], title: &str) -> Option<u32> {
    let end = bytes.iter().position(|byte| *byte == b'\n')?;
    let number = bytes.get(..end)?.strip_prefix(title.as_bytes())?.strip_prefix(b" ")?;
    let number = str::from_utf8(number).ok()?;
    number.parse().ok().filter(|version: &u32| *version > 0 && version.to_string() == number)
}

/// Returns the text without its checksum, or `None` if the checksum is wrong.
fn open_seal(bytes: &[u8]) -> Option<&str> {
    let text = str::from_utf8(bytes).ok()?;
    let (sealed, _) = text.split_at_checked(text.rfind("crc ")?)?;
    (seal(sealed) == text).then_some(sealed)
}

/// Creates the label for a new journal, whose segments have this full size in bytes.
pub(super) fn new_label(
    identity: &Label,
    segment: usize,
    id: JournalId,
) -> Result<LabelFile, JournalError> {
    if !(SMALLEST_SEGMENT..=*SEGMENTS.end()).contains(&segment) {
        return Err(JournalError::SegmentSize(segment));
    }
    let Label { cluster, member } = identity;
    Ok(LabelFile {
        cluster: Bound::To(cluster.digest()),
        member: member.clone(),
        segment,
        id,
        joins: false,
    })
}

/// Writes the label of a journal. A folder becomes a journal only with its label, so callers must write all other files
/// first.
pub(super) fn write_label(folder: &mut dyn Folder, label: &LabelFile) -> Result<(), JournalError> {
    folder.replace(IDENTITY, label.encode().as_bytes()).map_err(at(IDENTITY))
}

/// Writes the file `cluster`, which is only for people and for error messages.
pub(super) fn bind(folder: &mut dyn Folder, cluster: &ClusterIdentity) -> Result<(), JournalError> {
    folder.replace(CLUSTER, seal(&cluster.to_string()).as_bytes()).map_err(at(CLUSTER))
}

/// Binds a journal of version 1 to the cluster in which its role takes part. A journal that is already bound to a
/// cluster does not change.
pub(super) fn bind_if_unbound(
    folder: &mut dyn Folder,
    cluster: &ClusterIdentity,
) -> io::Result<()> {
    let bound = folder.names()?.iter().any(|name| name == CLUSTER);
    if bound { Ok(()) } else { folder.replace(CLUSTER, seal(&cluster.to_string()).as_bytes()) }
}

/// The label of a journal, as it was read from disk.
pub(super) struct Owner {
    /// The bytes of the file `identity`, which every checksum of the journal includes.
    pub(super) bytes: Vec<u8>,
    pub(super) label: LabelFile,
    /// The contents of the file `cluster`, or `None` if the file is missing or unreadable. For a journal of version 1,
    /// the contents are also `None` until this program has added the file.
    pub(super) cluster: Option<ClusterIdentity>,
}

/// Reads the label of a journal. If `expected` is given, the journal must belong to that role of that cluster.
pub(super) fn read_label(
    folder: &dyn Folder,
    listing: &Listing,
    expected: Option<&Label>,
) -> Result<Owner, JournalError> {
    let bytes = folder.read(IDENTITY, MAX_TEXT).map_err(at(IDENTITY))?;
    let label = LabelFile::decode(&bytes).map_err(|bad| bad.of(IDENTITY))?;
    let cluster = match read_cluster(folder, listing) {
        // From version 2 on the file `identity` decides, and `cluster` is only for display.
        Err(error) if matches!(label.cluster, Bound::InWords(_)) => return Err(error),
        read => read.ok().flatten().filter(|cluster| label.cluster.admits(cluster)),
    };
    if let Some(expected) = expected {
        check(&label, cluster.as_ref(), expected)?;
    }
    Ok(Owner { bytes, label, cluster })
}

fn read_cluster(
    folder: &dyn Folder,
    listing: &Listing,
) -> Result<Option<ClusterIdentity>, JournalError> {
    if !listing.cluster {
        return Ok(None);
    }
    let bytes = folder.read(CLUSTER, MAX_TEXT).map_err(at(CLUSTER))?;
    let (_, text) =
        unseal(&bytes, cluster::TITLE, cluster::FORMAT).map_err(|bad| bad.of(CLUSTER))?;
    let parsed = text.parse().map_err(|_| damaged(CLUSTER, 0, "it is no cluster's identity"));
    parsed.map(Some)
}

/// Checks that a journal belongs to this role of this cluster.
fn check(
    label: &LabelFile,
    cluster: Option<&ClusterIdentity>,
    expected: &Label,
) -> Result<(), JournalError> {
    let differences = match cluster {
        Some(found) => ClusterIdentity::differences(found, &expected.cluster),
        None => Vec::new(),
    };
    if !differences.is_empty() || !label.cluster.admits(&expected.cluster) {
        let differences = match (differences.is_empty(), &label.cluster) {
            (true, Bound::InWords(words)) => {
                format!("it is of {words} and not of {}", Bound::in_words(&expected.cluster))
            }
            (true, Bound::To(digest)) => {
                format!("its digest is {digest} and not {}", expected.cluster.digest())
            }
            _ => differences.join("; "),
        };
        return Err(JournalError::OtherCluster { differences });
    }
    if label.member != expected.member {
        let (found, expected) = (label.member.clone(), expected.member.clone());
        return Err(JournalError::OtherMember { found, expected });
    }
    Ok(())
}

/// The name of the file that contains the label.
pub(crate) const IDENTITY: &str = "identity";
/// The name of the file that contains the identity of the cluster as text.
const CLUSTER: &str = "cluster";
/// The name of the file about the journals of other roles. The module [`peers`](super::peers) describes this file.
pub(super) const PEERS: &str = "peers";
/// The name of the file with the last [membership](crate::membership) that the role has heard of.
pub(crate) const EPOCH: &str = "epoch";
/// What a leader knows about the panics of its state machine.
pub(crate) const PANICS: &str = "panics";
/// How far the cluster's time is ahead of a leader's wall clock.
pub(crate) const CLOCK: &str = "clock";

/// The number of a journal's first segment.
pub(super) const FIRST: u64 = 1;

/// The prefix in the file names of segments.
const SEGMENT: &str = "journal-";

pub(crate) fn segment_name(number: u64) -> String {
    format!("{SEGMENT}{number:08}")
}

/// The files in a journal's folder, by kind.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Listing {
    pub(super) segments: Vec<u64>,
    pub(super) identity: bool,
    pub(super) cluster: bool,
    pub(super) peers: bool,
    pub(super) epoch: bool,
    pub(super) snapshots: bool,
    /// Files that were still incomplete when the process ended. Incomplete files contain no useful information.
    pub(super) leftovers: Vec<String>,
    /// Files that do not belong to the journal, such as `lost+found` or an editor's backup.
    pub(super) foreign: Vec<String>,
}

impl Listing {
    /// Sorts file names by kind.
    pub(super) fn of(names: Vec<String>) -> Self {
        let mut listing = Listing::default();
        for name in names {
            if let Some(number) = segment_number(&name) {
                listing.segments.push(number);
                continue;
            }
            match name.as_str() {
                IDENTITY => listing.identity = true,
                CLUSTER => listing.cluster = true,
                PEERS => listing.peers = true,
                EPOCH => listing.epoch = true,
                LOCK | PANICS | CLOCK => {}
                SPARE => listing.leftovers.push(name),
                _ if is_temporary(&name) => listing.leftovers.push(name),
                _ if is_snapshot(&name) => listing.snapshots = true,
                _ if name.strip_suffix(UNFINISHED).is_some_and(is_own) => {
                    listing.leftovers.push(name);
                }
                _ => listing.foreign.push(name),
            }
        }
        listing.segments.sort_unstable();
        listing
    }

    /// The numbers of all segments after the last gap in the numbering.
    pub(super) fn last_segments(&self) -> Vec<u64> {
        let mut numbers: Vec<u64> = Vec::new();
        for number in self.segments.iter().rev().copied() {
            if numbers.last().is_some_and(|next| number + 1 != *next) {
                break;
            }
            numbers.push(number);
        }
        numbers.reverse();
        numbers
    }

    /// The name of a file, or of a copy of a file, that exists only if the member has run. Returns `None` if there is
    /// no such file.
    pub(super) fn trace(&self) -> Option<&str> {
        let copy = |name: &&String| {
            [SEGMENT, IDENTITY, CLUSTER, PEERS, SNAPSHOT].iter().any(|own| name.starts_with(own))
        };
        let peers = self.peers.then_some(PEERS).or(self.snapshots.then_some(SNAPSHOT));
        peers.or(self.epoch.then_some(EPOCH)).or(self.foreign.iter().find(copy).map(String::as_str))
    }

    /// True if the folder contains no file of a journal.
    pub(super) fn is_empty(&self) -> bool {
        self.segments.is_empty() && !self.identity && !self.cluster && !self.peers
    }
}

fn is_own(name: &str) -> bool {
    [IDENTITY, CLUSTER, PEERS, EPOCH, PANICS, CLOCK].contains(&name)
        || segment_number(name).is_some()
}

/// The number of the segment with this file name; `None` if the name does not belong to a segment.
fn segment_number(name: &str) -> Option<u64> {
    let number = name.strip_prefix(SEGMENT)?.parse().ok()?;
    (segment_name(number) == name).then_some(number)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::fs;

    use proptest::prelude::*;

    use super::*;
    use crate::env::folder::Directory;
    use crate::fixtures::common::Temporary;
    use crate::membership::identity::{ClusterId, Founder};
    use crate::storage::journal::disk::{DiskJournal, create};
    use crate::storage::journal::peers::Peers;
    use crate::storage::journal::segment::{self, Position};

    fn labels() -> impl Strategy<Value = LabelFile> {
        let bound = prop_oneof![
            "[a-z]{1,9} \\([a-z]{1,9}, lease [0-9]{1,9}\\)".prop_map(Bound::InWords),
            any::<[u8; 16]>().prop_map(|digest| Bound::To(ClusterDigest(digest))),
        ];
        let member = "[a-zA-Z0-9_-]{1,32}/(leader|acceptor)";
        (bound, member, SEGMENTS, any::<u128>()).prop_map(|(cluster, member, segment, id)| {
            LabelFile {
                joins: matches!(cluster, Bound::To(_)) && id % 2 == 0,
                cluster,
                member,
                segment,
                id: JournalId(id),
            }
        })
    }

    proptest! {
        #[test]
        fn what_is_written_is_read(label in labels()) {
            let text = label.encode();
            prop_assert!(text.len() <= MAX_TEXT);
            prop_assert_eq!(LabelFile::decode(text.as_bytes()), Ok(label));
        }

        #[test]
        fn no_text_panics(text in "(synod journal [0-9]\n)?(cluster a\n)?(\\PC{0,9}\n){0,5}") {
            let _ = LabelFile::decode(text.as_bytes());
            prop_assert!(LabelFile::decode(seal(&text).as_bytes()).is_err());
        }
    }

    #[test]
    fn a_newer_version_is_not_damage_whatever_its_checksum() {
        let newer = |version| Err(BadText::Newer { version, known: 3 });
        for (text, version) in [
            (seal("synod journal 4\nanything\n"), 4),
            ("synod journal 4\nblake 00\n".to_owned(), 4),
            ("synod journal 4294967295\n".to_owned(), u32::MAX),
        ] {
            assert_eq!(LabelFile::decode(text.as_bytes()), newer(version), "{text}");
        }
        assert_eq!(LabelFile::decode(b"synod journal 7\n\xff\xfe\0"), newer(7));
        for text in [
            "synod journal 3",
            "synod journal 0\n",
            "synod journal 03\n",
            "synod journal +3\n",
            "synod journal 4294967296\n",
            "synod journal three\n",
            "synod peers 3\n",
            "synod journal 2\nblake 00\n",
        ] {
            for text in [text.to_owned(), seal(text)] {
                assert_eq!(LabelFile::decode(text.as_bytes()), Err(BadText::Damaged), "{text}");
            }
        }
    }

    proptest! {
        /// Any flipped bit in the label is reported as damage, even a bit in the version number.
        #[test]
        fn a_flipped_bit_is_damage(label in labels(), bit in any::<prop::sample::Index>()) {
            let mut bytes = label.encode().into_bytes();
            let bit = bit.index(bytes.len() * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(LabelFile::decode(&bytes), Err(BadText::Damaged));
        }
    }

    #[test]
    fn sizes_beyond_the_bounds_are_damage() {
        let label = |segment: usize| {
            seal(&format!("synod journal 1\ncluster c\nmember m\nsegment {segment}\nid 7\n"))
        };
        for (segment, sound) in
            [(1023, false), (1024, true), (1 << 30, true), ((1 << 30) + 1, false)]
        {
            assert_eq!(LabelFile::decode(label(segment).as_bytes()).is_ok(), sound, "{segment}");
        }
    }

    fn cluster(id: u128) -> ClusterIdentity {
        let member = Founder { name: "n1".to_owned(), leader: true, acceptor: true };
        ClusterIdentity {
            id: ClusterId(id << 96),
            name: "test".to_owned(),
            machine: "kv".to_owned(),
            lease: 7,
            reply_bytes: 1,
            quorums: (1, 1),
            begins: None,
            members: vec![member],
        }
    }

    /// An empty journal in the format of version 1.
    fn version_1(name: &str) -> Temporary {
        let path = Temporary::new(name);
        let (cluster, member) =
            (Bound::InWords("test (kv, lease 7)".to_owned()), "n1/leader".to_owned());
        let label =
            LabelFile { cluster, member, segment: 4096, id: JournalId(5), joins: false }.encode();
        assert!(label.contains("synod journal 1\ncluster test (kv, lease 7)\n"), "{label}");
        let mut bytes = segment::head(
            label.as_bytes(),
            Position { number: 1, first: 1, oldest: 1, size: None },
        );
        bytes.resize(4096, 0);
        fs::write(path.join("journal-00000001"), bytes).unwrap();
        fs::write(path.join(IDENTITY), label).unwrap();
        path
    }

    #[test]
    fn a_journal_of_version_1_is_bound_to_the_cluster_that_admits_its_role() {
        let path = version_1("binds");
        let open = |cluster| {
            let identity = Label { cluster, member: "n1/leader".to_owned() };
            DiskJournal::open(Box::new(Directory::lock(&path).unwrap()), &identity)
                .map(|(it, _)| it.id())
        };
        let other_lease = ClusterIdentity { lease: 8, ..cluster(1) };
        let error = open(other_lease).unwrap_err().to_string();
        assert!(
            error.contains("it is of test (kv, lease 7) and not of test (kv, lease 8)"),
            "{error}"
        );
        assert_eq!(open(cluster(1)).unwrap(), JournalId(5));
        assert_eq!(open(cluster(2)).unwrap(), JournalId(5), "it is bound when its role takes part");
        for _ in 0..2 {
            bind_if_unbound(&mut Directory::look(&path), &cluster(1)).unwrap();
            assert_eq!(open(cluster(1)).unwrap(), JournalId(5));
        }
        let error = open(cluster(2)).unwrap_err().to_string();
        assert!(
            error.contains("it is cluster 'test' (id 00000001...) and not 'test' (id 00000002"),
            "{error}"
        );
        let text = fs::read_to_string(path.join(CLUSTER)).unwrap();
        fs::write(path.join(CLUSTER), text.replace("member n1", "member n2")).unwrap();
        assert_matches!(open(cluster(1)), Err(JournalError::Damaged { .. }));
    }

    /// If an old journal was started with the wrong cluster's file, an operator must remove two files beside it.
    #[test]
    fn a_wrongly_bound_journal_of_version_1_starts_without_its_files_cluster_and_peers() {
        let path = version_1("wrong-file");
        let start = |cluster| -> Result<(), String> {
            let identity = Label { cluster, member: "n1/leader".to_owned() };
            let lock = Box::new(Directory::lock(&path).unwrap());
            DiskJournal::open(lock, &identity).map_err(|error| error.to_string())?;
            let peers = Peers::open(Box::new(Directory::look(&path)), &identity);
            peers.map_err(|error| error.to_string())?.join().unwrap();
            Ok(())
        };
        start(cluster(2)).unwrap();
        assert!(start(cluster(1)).unwrap_err().contains("it is cluster 'test'"));
        fs::remove_file(path.join(CLUSTER)).unwrap();
        assert!(start(cluster(1)).unwrap_err().contains("the file 'peers' is of another cluster"));
        fs::remove_file(path.join(PEERS)).unwrap();
        start(cluster(1)).unwrap();
    }

    /// The file `identity` alone decides to which role a journal belongs, and the file `cluster` is only for display.
    #[test]
    fn a_journal_opens_without_its_file_cluster_but_not_for_others() {
        let path = Temporary::new("words");
        let identity = |cluster| Label { cluster, member: "n1/leader".to_owned() };
        let lock = || Directory::lock(&path).unwrap();
        create(&mut lock(), &identity(cluster(1)), SMALLEST_SEGMENT, JournalId(1)).unwrap();
        let open = |cluster| DiskJournal::open(Box::new(lock()), &identity(cluster)).map(|_| ());
        let text = fs::read(path.join(CLUSTER)).unwrap();
        for words in [None, Some(&text[..60]), Some(&[0xff; 9][..])] {
            fs::remove_file(path.join(CLUSTER)).unwrap();
            fs::write(path.join(CLUSTER), words.unwrap_or_default()).unwrap();
            if words.is_none() {
                fs::remove_file(path.join(CLUSTER)).unwrap();
            }
            open(cluster(1)).unwrap();
            let refused = open(cluster(2)).unwrap_err().to_string();
            assert!(refused.contains("its digest is "), "{refused}");
            fs::write(path.join(CLUSTER), &text).unwrap();
        }
    }

    #[test]
    fn file_names_are_sorted_by_kind() {
        let own = [
            "identity",
            "cluster",
            "peers",
            "lock",
            "journal-00000001",
            "journal-100000000",
            "snapshot-00000000000000000007",
        ];
        let leftovers = [
            "spare.unfinished",
            "identity.unfinished",
            "journal-00000007.unfinished",
            "snapshot-00000000000000000007.unfinished",
            "snapshot-00000000000000000007.fetched.unfinished",
            "snapshot-00000000000000000007.backup.unfinished",
        ];
        let foreign = [
            "journal-00000001.bak",
            "journal-1",
            "journal-000000001",
            "journal-00000001~",
            "journal-+0000001",
            "snapshot-7",
            "journal-",
            ".identity.swp",
            "#peers#",
            "lost+found",
            "notes.unfinished",
            "snapshot-7.backup.unfinished",
            "Journal-00000001",
        ];
        let names = own.iter().chain(&leftovers).chain(&foreign).map(|name| (*name).to_owned());
        let strings = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let expected = Listing {
            epoch: false,
            segments: vec![1, 100_000_000],
            snapshots: true,
            identity: true,
            cluster: true,
            peers: true,
            leftovers: strings(&leftovers),
            foreign: strings(&foreign),
        };
        assert_eq!(Listing::of(names.collect()), expected);
    }

    #[test]
    fn a_trace_is_a_file_that_only_a_member_that_has_run_leaves() {
        let trace = |names: &[&str]| {
            let listing = Listing::of(names.iter().map(|name| (*name).to_owned()).collect());
            listing.trace().map(ToOwned::to_owned)
        };
        for none in [&["lost+found", "README"][..], &["identity.unfinished"], &[]] {
            assert_eq!(trace(none), None);
        }
        for some in ["peers", "journal-00000001.bak", "identity~", "cluster.old"] {
            assert_eq!(trace(&["lock", "lost+found", some]).as_deref(), Some(some));
        }
    }
}
