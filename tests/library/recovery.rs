//! Tests of what a member finds in its data directory when it starts. The journal may be truncated, half created, or
//! written by an earlier version. The directory may also have unrelated files.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use synod_paxos::{Ballot, ClientId, Command, Decree, Instance, LeaderId, Record, RequestId, Vote};

use crate::env::folder::{Directory, Folder};
use crate::fixtures::common::{Temporary, identity, open, vote};
use crate::model::simulation::cluster::disk::{Disk, Flakiness};
use crate::storage::journal::Journal;
use crate::storage::journal::disk::{DiskJournal, JournalError, create, inspect, is_made};
use crate::storage::journal::identity::{JournalId, Label};
use crate::storage::journal::segment::SMALLEST_SEGMENT;

const SECTOR: usize = 512;
/// The free space in the first segment, in bytes, for a journal that should end in the second segment.
const LEFT: usize = 8 * 1024 - SECTOR;

/// Creates a vote with a payload of this size. If the size is even, the payload is all zeros, like sectors that were
/// never written.
fn vote_of(instance: u64, bytes: usize) -> Record {
    vote(instance, vec![(bytes % 2) as u8; bytes])
}

fn votes(sizes: &[&[usize]]) -> Vec<Vec<Record>> {
    let mut instances = 0..;
    let mut next = |bytes: &usize| vote_of(instances.next().unwrap(), *bytes);
    sizes.iter().map(|batch| batch.iter().map(&mut next).collect()).collect()
}

/// A journal with several batches in a real directory. The test treats the last batch as not acknowledged, as if its
/// sync had not returned.
struct Written {
    folder: Temporary,
    batches: Vec<Vec<Record>>,
    /// For each batch, its segment file, and the positions in this file at which the batch begins and ends.
    places: Vec<(PathBuf, usize, usize)>,
}

impl Written {
    fn new(name: &str, batches: Vec<Vec<Record>>) -> Self {
        let folder = Temporary::new(name);
        let lock = || Directory::lock(&folder).unwrap();
        create(&mut lock(), &identity(), SMALLEST_SEGMENT, JournalId(7)).unwrap();
        let (mut journal, _) = DiskJournal::open(Box::new(lock()), &identity()).unwrap();
        let mut places: Vec<(PathBuf, usize, usize)> = Vec::new();
        for batch in &batches {
            journal.append(batch.clone()).unwrap();
            let last = last_segment(&folder);
            let bytes = fs::read(&last).unwrap();
            let end = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
            let begin = places.last().filter(|place| place.0 == last).map_or(SECTOR, |it| it.2);
            places.push((last, begin, end));
        }
        Written { folder, batches, places }
    }

    /// The last segment file with three positions in it: the beginning of the last three records, and the beginning and
    /// the end of the unacknowledged batch.
    fn end(&self) -> (&Path, usize, usize, usize) {
        let (file, unsaid, end) = self.places.last().unwrap();
        let mut records = 0;
        let mut begin = *unsaid;
        for (batch, place) in self.batches.iter().zip(&self.places).rev() {
            if records < 3 && place.0 == *file {
                begin = place.1;
            }
            records += batch.len();
        }
        (file, begin, *unsaid, *end)
    }

    /// All records in the first batches, up to this number of batches.
    fn first(&self, batches: usize) -> Vec<Record> {
        self.batches[..batches].concat()
    }

    /// Replaces the contents of the last segment, and returns the journal's folder.
    fn with_end(&self, last: &[u8]) -> &Path {
        let file = OpenOptions::new().write(true).open(self.end().0).unwrap();
        file.write_all_at(last, 0).unwrap();
        file.set_len(last.len() as u64).unwrap();
        &self.folder
    }

    /// True if the recovered records start with all records of this number of batches. Any further records must be the
    /// next written ones, in order.
    fn keeps(&self, batches: usize, recovered: &[Record]) -> bool {
        recovered.starts_with(&self.first(batches))
            && self.first(self.batches.len()).starts_with(recovered)
    }
}

/// Reads the records of a journal without changing the journal.
fn look(path: &Path) -> Result<Vec<Record>, JournalError> {
    let inspected = inspect(&Directory::look(path))?;
    Ok(inspected.recovered.storage.unwrap_or_default().0)
}

/// Opens the journal as a starting member does, and returns the records. Opening a journal removes incomplete writes.
fn start(path: &Path) -> Result<Vec<Record>, JournalError> {
    let (_, recovered) = DiskJournal::open(Box::new(Directory::lock(path).unwrap()), &identity())?;
    Ok(recovered.storage.unwrap_or_default().0)
}

fn last_segment(folder: &Path) -> PathBuf {
    let files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let is_segment = |file: &PathBuf| file.to_string_lossy().contains("journal-0");
    files.filter(is_segment).max().unwrap()
}

/// Creates journals that end in different ways. The last three records are small or large, in one entry or in several,
/// and in the first segment or in a later one.
fn journals(name: &str) -> Vec<Written> {
    /// A record of this size fills the first segment except for `LEFT` bytes.
    const FULL: usize = (SMALLEST_SEGMENT - SECTOR - LEFT - 32) / 16 * 15 - 20;
    let ends: [&[&[usize]]; 7] = [
        &[&[5], &[40], &[0], &[701], &[1400]],
        &[&[3], &[1400], &[30, 701], &[0]],
        &[&[9, 9], &[8, 1500, 33]],
        &[&[FULL], &[2800], &[2801], &[1500], &[31], &[600], &[2]],
        &[&[FULL], &[2800], &[2801], &[1500], &[33], &[1024]],
        &[&[FULL], &[2800], &[2801], &[700], &[1800]],
        // The last batch needs two segments.
        &[&[3], &[62_000, 7_000, 5]],
    ];
    let written = |(number, end): (usize, &&[&[usize]])| {
        Written::new(&format!("{name}-{number}"), votes(end))
    };
    ends.iter().enumerate().map(written).collect()
}

#[test]
fn the_journals_end_where_they_are_meant_to() {
    let segments: Vec<bool> = journals("ends")
        .iter()
        .map(|written| written.end().0.ends_with("journal-00000002"))
        .collect();
    assert_eq!(segments, [false, false, false, true, true, true, true]);
}

/// A power cut cannot make these files shorter, because they have their full size from the start.
#[test]
#[ignore = "slow: .ci/deep runs it"]
fn a_journal_truncated_anywhere_in_its_last_three_records_is_refused() {
    for written in journals("truncated") {
        let (file, begin, _, end) = written.end();
        let bytes = fs::read(file).unwrap();
        for length in begin..=end {
            let cut = written.with_end(&bytes[..length]);
            assert!(look(cut).is_err(), "{length} bytes");
            let refused = start(cut).unwrap_err();
            let said = refused.to_string();
            assert!(matches!(refused, JournalError::Damaged { .. }), "{length} bytes: {said}");
            assert!(said.contains(&format!("damaged at byte {length}: it ends here")), "{said}");
        }
        assert!(written.keeps(written.batches.len(), &start(written.with_end(&bytes)).unwrap()));
    }
}

/// After a power cut, the end of a journal may be all zeros. The journal then recovers all batches before the zeros, or
/// reports damage. If the zeros cover only whole sectors of the unacknowledged batch, the journal must not report
/// damage.
#[test]
fn a_journal_that_ends_in_zeros_is_recovered_up_to_them_or_refused() {
    for written in journals("zeros") {
        let (file, begin, unsaid, end) = written.end();
        let bytes = fs::read(file).unwrap();
        let acknowledged = written.batches.len() - 1;
        for from in begin..=end {
            let mut zeros = bytes.clone();
            zeros[from..].fill(0);
            let is_before = |place: &&(PathBuf, usize, usize)| place.0 != *file || place.2 <= from;
            let before = written.places.iter().filter(is_before).count();
            assert!(from < unsaid || before >= acknowledged);
            let cut = written.with_end(&zeros);
            let found = look(cut);
            // Opening the journal syncs the disk. Doing this for each byte would take minutes.
            if from % SECTOR == 0 || from == end {
                assert_eq!(start(cut).ok(), found.as_ref().ok().cloned(), "from {from}");
                assert_eq!(look(cut).ok(), found.as_ref().ok().cloned(), "from {from}, again");
            }
            match found {
                Ok(recovered) => assert!(written.keeps(before, &recovered), "from {from}"),
                Err(error) => {
                    let whole = from % SECTOR == 0 || from == end || from == unsaid;
                    assert!(from < unsaid || !whole, "from {from}: {error}");
                }
            }
        }
    }
}

/// Shows that the tests above would detect lost, changed, added and reordered records.
#[test]
fn a_wrong_recovery_is_noticed() {
    let written = Written::new("wrong", votes(&[&[5, 6], &[40], &[0], &[701, 2]]));
    let (acknowledged, all) = (written.first(3), written.first(4));
    assert!(written.keeps(3, &acknowledged) && written.keeps(3, &all));
    assert!(written.keeps(3, &all[..5]), "the unacknowledged batch may be there in part");
    for lost in 0..acknowledged.len() {
        assert!(!written.keeps(3, &acknowledged[..lost]), "only {lost} records");
        let mut without = acknowledged.clone();
        without.remove(lost);
        assert!(!written.keeps(3, &without), "without record {lost}");
    }
    let added = [&acknowledged[..], &[vote_of(9, 9)]].concat();
    assert!(!written.keeps(3, &added));
    let mut reordered = all.clone();
    reordered.swap(0, 1);
    assert!(!written.keeps(3, &reordered));
}

fn make(disk: &Disk) -> Result<(), JournalError> {
    create(&mut disk.clone(), &identity(), SMALLEST_SEGMENT, JournalId(7))
}

fn promised() -> Vec<Record> {
    vec![Record::Promised(Ballot { round: 3, leader: LeaderId(0) })]
}

/// Checks that a new member can start, with or without `--new`, and that its promises then survive a power cut.
fn can_begin(disk: &Disk, words: &str) {
    match open(disk) {
        Ok((_, found)) => assert_eq!(found, [], "{words}"),
        Err(JournalError::Missing | JournalError::HalfMade) => {}
        Err(other) => panic!("{words}: {other}"),
    }
    make(disk).unwrap_or_else(|error| panic!("{words}: {error}"));
    let (mut journal, _) = open(disk).unwrap();
    journal.append(promised()).unwrap();
    drop(journal);
    let disk = disk.cut_power(|_| false);
    assert_eq!(open(&disk).unwrap().1, promised(), "{words}");
    assert!(matches!(make(&disk), Err(JournalError::Exists(_))), "{words}");
}

/// The test interrupts the creation of a journal at each system call, and then interrupts the second attempt in the
/// same way.
#[test]
fn a_half_made_journal_is_made_again() {
    let keeps: [fn(usize) -> bool; 4] = [|_| false, |_| true, |n| n % 2 == 0, |n| n % 3 == 1];
    let disk = Disk::default();
    make(&disk).unwrap();
    let calls = disk.calls();
    assert!(calls > 12, "{calls}");
    for first in 0..=calls {
        for second in (0..=calls).chain([usize::MAX]) {
            let disk = Disk::default();
            let mut half_made = Vec::new();
            for works in [first, second] {
                disk.works(Some(works));
                assert!(make(&disk).is_err() || is_whole(&disk), "{works}");
                disk.works(None);
                half_made.push(disk.cut_power(|_| true));
                half_made.extend(keeps.map(|keeps| disk.cut_power(keeps)));
            }
            for (number, disk) in half_made.iter().enumerate() {
                can_begin(disk, &format!("{first} calls, then {second}, {number}"));
            }
        }
    }
}

/// Any other error would tell the operator that the member has run, or that its files are damaged.
#[test]
fn a_failed_read_of_a_new_journal_is_reported_as_such() {
    let disk = Disk::default();
    make(&disk).unwrap();
    let flakiness = Flakiness { only: None, percent: 20, spares_journal: false };
    disk.set_flakiness(Some((flakiness, fastrand::Rng::with_seed(1))));
    let mut unread = BTreeSet::new();
    for _ in 0..200 {
        match is_made(&disk, &identity()) {
            Err(JournalError::Io { what, .. }) => _ = unread.insert(what),
            made => assert!(matches!(made, Ok(true)), "{made:?}"),
        }
    }
    assert!(unread.contains("identity") && unread.contains("peers"), "{unread:?}");
}

#[test]
fn each_start_makes_the_journal_older_and_changes_nothing_else() {
    let disk = Disk::default();
    make(&disk).unwrap();
    for entry_count in 0..3 {
        let (mut journal, found) = open(&disk).unwrap();
        assert_eq!((journal.entry_count(), found), (entry_count, Vec::new()));
        journal.mark_start().unwrap();
        assert_eq!(journal.entry_count(), entry_count + 1);
    }
    let disk = disk.cut_power(|_| false);
    let (mut journal, _) = open(&disk).unwrap();
    assert_eq!(journal.entry_count(), 3, "it is durable");
    journal.append(promised()).unwrap();
    journal.mark_start().unwrap();
    drop(journal);
    assert_eq!(open(&disk).unwrap().1, promised());
    assert!(make(&disk).is_err());
}

fn is_whole(disk: &Disk) -> bool {
    is_made(disk, &identity()).unwrap()
}

/// In this test, some files of the member are missing.
#[test]
fn a_member_that_has_run_is_never_taken_for_new() {
    let disk = Disk::default();
    make(&disk).unwrap();
    let (mut journal, _) = open(&disk).unwrap();
    journal.append(promised()).unwrap();
    drop(journal);
    let names: Vec<String> = disk.files().into_keys().collect();
    for gone in 0..1 << names.len() {
        let left: Vec<&String> =
            names.iter().enumerate().filter(|(at, _)| gone >> at & 1 == 0).map(|it| it.1).collect();
        let mut some = disk.cut_power(|_| true);
        for name in names.iter().filter(|name| !left.contains(name)) {
            some.remove(name).unwrap();
        }
        let segment = left.iter().any(|name| name.starts_with("journal-"));
        let identity = left.iter().any(|name| *name == "identity");
        // These files look like an empty disk, or like a new journal after a power cut.
        if !segment && !identity {
            continue;
        }
        assert!(make(&some).is_err(), "{left:?}");
        assert!(some.files() == files_of(&disk, &left), "{left:?}: something was changed");
    }
    // A member may have taken part in the cluster without saving any records.
    let disk = Disk::default();
    make(&disk).unwrap();
    for (peers, new) in [("joined true", false), ("joined false", true), ("rubbish", false)] {
        let digest = identity().cluster.digest();
        let peers = format!("synod peers 2\ncluster {digest}\nmember n1/acceptor\n{peers}\n");
        let sealed = format!("{peers}crc {:08x}\n", crc32fast::hash(peers.as_bytes()));
        assert_eq!(make(&disk.add("peers", sealed.as_bytes())).is_ok(), new, "{peers}");
    }
}

fn files_of(disk: &Disk, names: &[&String]) -> BTreeMap<String, Vec<u8>> {
    disk.files().into_iter().filter(|(name, _)| names.contains(&name)).collect()
}

#[test]
fn the_journal_of_another_member_is_not_taken() {
    let disk = Disk::default();
    make(&disk).unwrap();
    let other = Label { member: "n2/acceptor".to_owned(), ..identity() };
    let refused = create(&mut disk.clone(), &other, SMALLEST_SEGMENT, JournalId(7));
    assert_matches!(refused, Err(JournalError::OtherMember { .. }));
}

/// The journal neither reads nor changes unrelated files, whatever their names are.
#[test]
fn foreign_files_are_left_alone_and_named() {
    let disk = Disk::default();
    make(&disk).unwrap();
    let (mut journal, _) = open(&disk).unwrap();
    journal.append(promised()).unwrap();
    drop(journal);
    let names = ["journal-00000001.bak", "journal-2", "identity~", ".peers.swp", "lost+found", "é"];
    for name in names {
        let disk = disk.add(name, b"anything");
        let (_, recovered) = DiskJournal::open(Box::new(disk.clone()), &identity()).unwrap();
        assert_eq!(recovered.foreign, [name]);
        assert_eq!(recovered.storage.unwrap().0, promised());
        assert_eq!(disk.files()[name], b"anything");
    }
    // If the directory has no other files, a copy of a journal file shows that a member has run here.
    for (name, copy) in names.iter().zip([true, true, true, false, false, false]) {
        let disk = Disk::default().add(name, b"anything");
        assert!(matches!(open(&disk), Err(JournalError::Missing)), "{name}");
        assert_eq!(make(&disk).is_err(), copy, "{name}");
    }
}

/// A file from a newer version causes a specific error, whatever follows the version number.
#[test]
fn a_newer_version_is_not_taken_for_damage() {
    let disk = Disk::default();
    make(&disk).unwrap();
    let newer = |disk: &Disk, version, known| {
        let error = open(disk).unwrap_err();
        let words = error.to_string();
        assert!(words.contains("by a newer version of synod"), "{words}");
        assert!(words.contains(&format!("version {version}")), "{words}");
        assert!(words.contains(&format!("reads up to {known}")), "{words}");
        assert!(!words.contains("must not vote"), "{words}");
    };
    for rest in [&b""[..], b"\xff\xfe\0", b"digest 12\n", &[7; 500]] {
        let label = [b"synod journal 4\n", rest].concat();
        newer(&disk.change("identity", |bytes| *bytes = label.clone()), 4, 3);
        // The header of a newer version may have any length, and its segments may have another size.
        let head = [b"synj\x04\0\0\0", rest].concat();
        newer(&disk.change("journal-00000001", Vec::clear).add("journal-00000001", &head), 4, 3);
        newer(&disk.change("journal-00000001", |bytes| bytes[4..].fill(9)), 0x0909_0909, 3);
    }
    // A single flipped bit in the version number counts as damage.
    for bit in 0..32 {
        let flipped = disk.change("journal-00000001", |bytes| bytes[4 + bit / 8] ^= 1 << (bit % 8));
        assert!(matches!(open(&flipped), Err(JournalError::Damaged { .. })), "bit {bit}");
    }
}

/// Checks that this version reads these records from the journal of an earlier version, and can add records to that
/// journal.
///
/// The fixtures were created by 0.1.0 with that version's `create`, `open` and `append`. All files except
/// `identity` are stored as the output of `od -A d -t x1`.
fn is_read(name: &str, expected: Vec<Record>) {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name);
    let folder = Temporary::new(name);
    for file in fs::read_dir(fixture).unwrap().map(|file| file.unwrap().path()) {
        let to = folder.join(file.file_stem().unwrap());
        match file.extension() {
            None => drop(fs::copy(&file, to).unwrap()),
            Some(_) => fs::write(to, bytes(&fs::read_to_string(&file).unwrap())).unwrap(),
        }
    }
    assert!(look(&folder).unwrap() == expected);
    let lock = Directory::lock(&folder).unwrap();
    let (mut journal, recovered) = DiskJournal::open(Box::new(lock), &identity()).unwrap();
    assert!(recovered.storage.unwrap().0 == expected);
    journal.mark_start().unwrap();
    let more = vec![noop(9), Record::Round(4)];
    journal.append(more.clone()).unwrap();
    drop(journal);
    assert!(start(&folder).unwrap() == [expected, more].concat());
}

/// Converts the output of `od` back to bytes. A star stands for repetitions of the previous line.
fn bytes(text: &str) -> Vec<u8> {
    let mut bytes: Vec<u8> = Vec::new();
    let mut line: Vec<u8> = Vec::new();
    for row in text.lines().filter(|row| *row != "*") {
        let (at, row) = row.split_once(' ').unwrap_or((row, ""));
        while bytes.len() < at.parse().unwrap() {
            bytes.extend_from_slice(&line);
        }
        line = row.split_whitespace().map(|byte| u8::from_str_radix(byte, 16).unwrap()).collect();
        bytes.extend_from_slice(&line);
    }
    bytes
}

fn old_vote(instance: u64, payload: usize) -> Record {
    let client = ClientId { lease_start: Instance(1000), number: u128::from(u64::MAX - 7) };
    let id = RequestId { client, sequence: 300 };
    let payload = vec![instance as u8; payload].into();
    let decree = Decree::Command(Command { id, acknowledged: 299, payload });
    let ballot = Ballot { round: 70_000, leader: LeaderId(2) };
    Record::Voted(Vote { instance: Instance(instance), ballot, decree })
}

fn noop(instance: u64) -> Record {
    let ballot = Ballot { round: 1, leader: LeaderId(0) };
    Record::Voted(Vote { instance: Instance(instance), ballot, decree: Decree::Noop })
}

#[test]
fn a_journal_of_an_earlier_version_opens() {
    let promised = Record::Promised(Ballot { round: 70_000, leader: LeaderId(2) });
    let mut records = vec![Record::Round(3), promised];
    records.extend([old_vote(1, 0), old_vote(2, 250), old_vote(3, 251), noop(300)]);
    records.extend([old_vote(4, 32 * 1024), old_vote(5, 32 * 1024), noop(u64::MAX - 1)]);
    is_read("journal-readable", records);
}

/// This journal has an entry with 48,000 votes. The earlier version acknowledged these votes, but reported damage after
/// a restart.
#[test]
fn a_journal_that_its_own_version_could_not_open_opens() {
    let records = [vec![Record::Round(3)], vec![noop(7); 48_000]].concat();
    is_read("journal-unreadable", records);
}
