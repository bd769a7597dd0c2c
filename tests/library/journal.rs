//! Tests of the journal on simulated disks that lose power, flip bits, fill up and fail. A background helper prepares
//! the next segment, and the journal deletes old segments once no record in them is needed.

use std::assert_matches;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use proptest::prelude::*;
use synod_paxos::limits::{MAX_COMMAND, MAX_DATAGRAM};
use synod_paxos::{Ballot, Decree, Instance, LeaderId, Record, Standing, Vote};

use crate::env::folder::{Directory, Folder};
use crate::fixtures::common::{Temporary, identity, new_journal, open, vote};
use crate::host::error::HostError;
use crate::model::simulation::cluster::disk::{Disk, SECTOR};
use crate::storage::journal::Journal;
use crate::storage::journal::disk::{DiskJournal, JournalError, create, inspect};
use crate::storage::journal::identity::{JournalId, Label};
use crate::storage::journal::segment::{SEGMENT, SMALLEST_SEGMENT};
use crate::wire::datagram::BATCH_BYTES;

/// Creates a journal with these batches, in segments of the minimum size.
fn journal_with(batches: &[Vec<Record>]) -> (Disk, DiskJournal) {
    journal_of(SMALLEST_SEGMENT, batches)
}

fn journal_of(segment: usize, batches: &[Vec<Record>]) -> (Disk, DiskJournal) {
    let disk = new_journal(segment);
    let (mut journal, _) = open(&disk).unwrap();
    batches.iter().for_each(|batch| journal.append(batch.clone()).unwrap());
    (disk, journal)
}

/// Generates batches with few or many votes, and payloads of all lengths. Some payloads are all zeros, like sectors
/// that were never written. Some batches need several segments.
fn random_batches(count: usize) -> impl Strategy<Value = Vec<Vec<Record>>> {
    let votes =
        |payload| (0u64..9, payload).prop_map(|(instance, payload)| vote(instance, payload));
    let tiny = votes(proptest::collection::vec(any::<u8>(), 0..9).boxed());
    let edge = proptest::sample::select(vec![0, 250, 251, MAX_COMMAND - 1, MAX_COMMAND]);
    let payload = prop_oneof![
        30 => proptest::collection::vec(any::<u8>(), 0..40),
        20 => (0usize..1500).prop_map(|length| vec![0; length]),
        2 => (0..=MAX_COMMAND, any::<u8>()).prop_map(|(length, byte)| vec![byte; length]),
        1 => edge.prop_map(|length| vec![0; length]),
    ];
    let any = votes(payload.boxed());
    let large = votes((20_000..=MAX_COMMAND).prop_map(|length| vec![7; length]).boxed());
    let batch = prop_oneof![
        40 => proptest::collection::vec(any, 1..4),
        1 => proptest::collection::vec(tiny, 1..3000),
        1 => proptest::collection::vec(large, 1..7),
    ];
    proptest::collection::vec(batch, 1..count)
}

/// Generates a schedule for the helper that prepares the next segment. Each number says how many calls the helper makes
/// before the next call of the journal.
fn schedule() -> impl Strategy<Value = Vec<usize>> {
    proptest::collection::vec(0usize..3, 1..20)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn saved_batches_are_there_after_a_restart(batches in random_batches(30)) {
        let (disk, _) = journal_with(&batches);
        let (_, found) = open(&disk).unwrap();
        prop_assert_eq!(found, batches.concat());
    }

    /// The power may fail at any moment, even while the journal starts or seals a segment. After a restart, the journal
    /// has all acknowledged batches, and perhaps the first part of the next batch. The journal can also save new
    /// records.
    #[test]
    fn acknowledged_batches_survive_a_power_cut(
        batches in random_batches(40),
        works in 0usize..130,
        keeps in proptest::collection::vec(any::<bool>(), 64),
        schedule in schedule(),
    ) {
        let (disk, mut journal) = journal_with(&[]);
        disk.helps(&schedule);
        disk.works(Some(works));
        let acknowledged = batches.iter().take_while(|b| journal.append(b.to_vec()).is_ok()).count();
        let disk = disk.cut_power(|number| keeps[number % keeps.len()]);
        let (mut journal, found) = open(&disk).unwrap();
        let all = batches[..batches.len().min(acknowledged + 1)].concat();
        let acknowledged = batches[..acknowledged].concat();
        prop_assert!(found.starts_with(&acknowledged) && all.starts_with(&found));
        journal.append(vec![Record::Round(7)]).unwrap();
        let (_, again) = open(&disk).unwrap();
        prop_assert_eq!(again, [found, vec![Record::Round(7)]].concat());
    }

    /// A process ends between a write and its sync, and restarts while the power is on. The new process may read data
    /// that is only in memory, and depend on it. So this data must survive a later power cut.
    #[test]
    fn recovered_batches_survive_a_later_power_cut(
        batches in random_batches(40),
        works in 0usize..130,
        keeps in proptest::collection::vec(any::<bool>(), 64),
        schedule in schedule(),
    ) {
        let (disk, mut journal) = journal_with(&[]);
        disk.helps(&schedule);
        disk.works(Some(works));
        batches.iter().take_while(|batch| journal.append(batch.to_vec()).is_ok()).count();
        drop(journal);
        disk.works(None);
        let (mut journal, found) = open(&disk).unwrap();
        let (_, again) = open(&disk.cut_power(|number| keeps[number % keeps.len()])).unwrap();
        prop_assert_eq!(&again, &found);
        journal.append(vec![Record::Round(7)]).unwrap();
        let (_, again) = open(&disk.cut_power(|_| false)).unwrap();
        prop_assert_eq!(again, [found, vec![Record::Round(7)]].concat());
    }

    /// If a later batch was written, all earlier sectors must have been written too. So a missing sector is damage.
    #[test]
    fn a_lost_sector_is_noticed(batches in random_batches(12), sector in any::<prop::sample::Index>()) {
        let (disk, mut journal) = journal_with(&batches);
        let (file, before) = ("journal-00000001", disk.used("journal-00000001"));
        journal.append(vec![Record::Round(7)]).unwrap();
        prop_assume!(disk.segments() == 1 && before / SECTOR > 1);
        let at = (1 + sector.index(before / SECTOR - 1)) * SECTOR;
        let damaged = disk.change(file, |bytes| bytes[at..at + SECTOR].fill(0));
        prop_assert!(open(&damaged).is_err(), "the sector at {at}");
    }

    #[test]
    fn a_flipped_bit_is_noticed_wherever_it_is(
        batches in random_batches(30),
        file in any::<prop::sample::Index>(),
        bit in any::<prop::sample::Index>(),
        in_use in any::<bool>(),
    ) {
        let (disk, _) = journal_with(&batches);
        let names = deciding(&disk);
        let file = &names[file.index(names.len())];
        let bytes = if in_use { disk.used(file) } else { disk.read(file, SEGMENT).unwrap().len() };
        let bit = bit.index(bytes * 8);
        let damaged = disk.change(file, |bytes| bytes[bit / 8] ^= 1 << (bit % 8));
        prop_assert!(open(&damaged).is_err(), "{file}, bit {bit}");
        prop_assert!(inspect(&damaged).is_err());
    }
}

/// A segment file has its full size from the start, so a power cut cannot make it shorter.
#[test]
fn a_journal_that_was_cut_off_is_refused() {
    let batches: Vec<_> = (0..6).map(|instance| vec![vote(instance, vec![7; 60])]).collect();
    let (disk, _) = journal_with(&batches);
    let file = "journal-00000001";
    let used = disk.used(file);
    for length in (used - 3 * 160..used + 100).chain(SMALLEST_SEGMENT - 100..SMALLEST_SEGMENT) {
        let cut = disk.change(file, |bytes| bytes.truncate(length));
        assert!(matches!(open(&cut), Err(JournalError::Damaged { .. })), "{length} bytes");
    }
}

#[test]
fn missing_files_and_journals_of_others_are_refused() {
    let batches: Vec<_> = (0..40).map(|instance| vec![vote(instance, vec![7; 14_000])]).collect();
    let (disk, _) = journal_with(&batches);
    assert!(disk.segments() > 1, "several segments");
    assert_matches!(open(&Disk::default()), Err(JournalError::Missing));
    for file in deciding(&disk) {
        let less = open(&disk.without(&file));
        assert!(matches!(less, Err(JournalError::Damaged { .. })), "without {file}");
    }
    let other = Label { member: "n2/acceptor".to_owned(), ..identity() };
    let foreign = DiskJournal::open(Box::new(disk.clone()), &other).map(|_| ());
    let error = foreign.unwrap_err().to_string();
    assert!(error.contains("the journal of n1/acceptor, not of n2/acceptor"), "{error}");
    assert_matches!(
        create(&mut disk.clone(), &identity(), SMALLEST_SEGMENT, JournalId(7)),
        Err(JournalError::Exists(_))
    );
}

/// The files that the journal needs when it opens. The description of the cluster and an unfinished segment do not
/// count.
fn deciding(disk: &Disk) -> Vec<String> {
    let mut names = disk.names().unwrap();
    names.retain(|name| !["cluster", "spare.unfinished"].contains(&name.as_str()));
    assert_eq!(names.len(), disk.segments() + 1);
    names
}

/// After an error, it is unknown which data is durable. So the journal refuses to save anything else.
#[test]
fn a_disk_that_fails_once_is_not_trusted_again() {
    for works in 0..2 {
        let (disk, mut journal) = journal_with(&[vec![vote(0, vec![1])]]);
        disk.works(Some(works));
        assert!(journal.append(vec![vote(1, vec![2])]).is_err());
        disk.works(None);
        assert!(journal.append(vec![vote(2, vec![3])]).is_err());
    }
}

/// A regression test: an earlier version acknowledged most of these batches, but could not open the journal afterwards.
#[test]
fn batches_of_any_shape_are_read() {
    // The number of records in each batch, and the size of their payloads.
    let shapes =
        [(4096, 200), (1100, 1000), (2000, 1000), (4096, 1000), (20_000, 10), (40, 30_000)];
    for segment in [SMALLEST_SEGMENT, SEGMENT] {
        for (count, payload) in shapes {
            let batch: Vec<_> = (0..count).map(|n| vote(n, vec![7; payload])).collect();
            let (disk, _) = journal_of(segment, std::slice::from_ref(&batch));
            let (_, found) = open(&disk).unwrap_or_else(|e| panic!("{count} of {payload}: {e}"));
            assert!(found == batch, "{count} votes of {payload} bytes");
        }
    }
}

/// A record of a command is never longer than its message. The journal saves all records of
/// a turn with a single sync, unless they need several segments.
#[test]
fn the_largest_turn_is_saved_and_read() {
    let ballot = Ballot { round: 1, leader: LeaderId(0) };
    let instance = Instance(7);
    let tiny = Record::Voted(Vote { instance, ballot, decree: Decree::Noop });
    let turn = BATCH_BYTES / MAX_DATAGRAM * (MAX_DATAGRAM - 7);
    for (record, bytes) in [(tiny, 5), (vote(7, vec![7; MAX_COMMAND]), MAX_COMMAND + 13)] {
        for segment in [SMALLEST_SEGMENT, SEGMENT] {
            let (disk, mut journal) = journal_of(segment, &[]);
            let count = turn / bytes;
            journal.append(vec![record.clone(); count]).unwrap();
            let (syncs, segments) = (journal.stats().unwrap().syncs, disk.segments());
            drop(journal);
            let (_, found) = open(&disk).unwrap();
            assert_eq!(found.len(), count);
            assert!(found.iter().all(|found| *found == record));
            assert_eq!(syncs, segments as u64, "a batch for each segment");
            assert!((segments == 1) == (segment == SEGMENT), "{segments}");
        }
    }
}

/// The journal writes no record of the refused batch, and can still be used.
#[test]
fn a_record_that_is_too_long_is_refused_and_the_journal_is_as_it_was() {
    for segment in [SMALLEST_SEGMENT, SMALLEST_SEGMENT + 1, 1 << 20, SEGMENT] {
        let (disk, mut journal) = journal_of(segment, &[vec![Record::Round(1)]]);
        let append = |journal: &mut DiskJournal, payload: usize| {
            journal.append(vec![vote(1, vec![7; 9]), vote(2, vec![7; payload])])
        };
        let (mut fits, mut too_long) = (MAX_DATAGRAM - 13, segment.max(1 << 20));
        append(&mut journal, fits).unwrap();
        let mut sizes = vec![9, fits];
        while too_long - fits > 1 {
            let middle = fits.midpoint(too_long);
            let before = disk.files();
            match append(&mut journal, middle) {
                Ok(()) => {
                    sizes.extend([9, middle]);
                    fits = middle;
                }
                Err(error) => {
                    assert_eq!(error.kind(), io::ErrorKind::InvalidInput);
                    assert!(error.to_string().contains("takes more than"), "{error}");
                    assert!(disk.files() == before, "something was written");
                    too_long = middle;
                }
            }
        }
        let (_, found) = open(&disk).unwrap();
        let payloads = found.iter().filter_map(|record| match record {
            Record::Voted(Vote { decree: Decree::Command(command), .. }) => {
                Some(command.payload.len())
            }
            _ => None,
        });
        assert!(payloads.eq(sizes), "in segments of {segment}");
    }
}

#[test]
fn the_smallest_segment_has_room_for_the_largest_datagram() {
    let mut disk = Disk::default();
    let refused = create(&mut disk, &identity(), SMALLEST_SEGMENT - 1, JournalId(7)).unwrap_err();
    assert!(matches!(refused, JournalError::SegmentSize(_)), "{refused}");
    assert!(disk.names().unwrap().is_empty(), "nothing was made");
    let (disk, mut journal) = journal_with(&[]);
    let longest = vote(7, vec![7; MAX_DATAGRAM - 13]);
    journal.append(vec![longest.clone(); 2]).unwrap();
    assert_eq!(open(&disk).unwrap().1, [longest.clone(), longest]);
}

/// While one process holds the lock, other processes can still inspect the journal.
#[test]
fn a_directory_is_locked_by_one_process() {
    let path = Temporary::new("journal");
    let batches: Vec<_> = (0..40).map(|instance| vec![vote(instance, vec![7; 14_000])]).collect();
    let open =
        || DiskJournal::open(Box::new(Directory::lock(&path).unwrap()), &identity()).unwrap();
    create(&mut Directory::lock(&path).unwrap(), &identity(), SMALLEST_SEGMENT, JournalId(7))
        .unwrap();
    let (mut journal, _) = open();
    batches.iter().for_each(|batch| journal.append(batch.clone()).unwrap());
    let taken = Directory::lock(&path).unwrap_err();
    assert_eq!(taken.kind(), io::ErrorKind::WouldBlock);
    let looked = inspect(&Directory::look(&path)).unwrap();
    assert_eq!((looked.member, looked.segment), (identity().member, SMALLEST_SEGMENT));
    assert_eq!(looked.cluster, "'test' (id 00000001...)");
    assert_eq!((looked.recovered.entries, looked.recovered.torn), (40, 0));
    drop(journal);
    let (_, found) = open();
    assert_eq!(found, looked.recovered);
    assert_eq!(found.storage.unwrap().0, batches.concat());
}

/// Which file systems keep holes is their own affair, so a file with a hole is the measure.
#[test]
fn after_large_batches_a_segment_is_not_written_twice() {
    const SIZE: usize = 1 << 20;
    let taken = |bytes: usize| {
        let path = Temporary::new(&format!("holes-{bytes}"));
        create(&mut Directory::lock(&path).unwrap(), &identity(), SEGMENT, JournalId(7)).unwrap();
        let open =
            || DiskJournal::open(Box::new(Directory::lock(&path).unwrap()), &identity()).unwrap();
        let (mut journal, mut saved) = (open().0, Vec::new());
        while journal.stats().unwrap().bytes == SIZE as u64 {
            saved.push(vote(saved.len() as u64, vec![7; bytes]));
            journal.append(saved[saved.len() - 1..].to_vec()).unwrap();
        }
        drop(journal);
        assert_eq!(open().1.storage.unwrap().0, saved);
        fs::File::create(path.join("hole")).unwrap().set_len(SIZE as u64).unwrap();
        ["journal-00000002", "hole"]
            .map(|name| fs::metadata(path.join(name)).unwrap().blocks() * 512)
    };
    let ([after_small, hole], [after_large, _]) = (taken(16_000), taken(32_000));
    match hole == 0 && after_small >= SIZE as u64 {
        true => assert!(after_large < SIZE as u64 / 4, "{after_large}"),
        false => eprintln!("skipped, as this file system has no holes, or compresses zeros"),
    }
}

const SPARE: &str = "spare.unfinished";

/// Returns the size of each segment.
fn sizes(disk: &Disk) -> Vec<usize> {
    let segments = disk.files().into_iter().filter(|(name, _)| name.starts_with("journal-"));
    segments.map(|(_, bytes)| bytes.len()).collect()
}

#[test]
fn segments_begin_small_and_double_up_to_their_full_size() {
    let disk = new_journal(6 * SMALLEST_SEGMENT);
    let mut saved = Vec::new();
    while disk.segments() < 5 {
        let (mut journal, found) = open(&disk).unwrap();
        assert_eq!(found, saved);
        saved.push(vote(saved.len() as u64, vec![7; 20_000]));
        journal.append(saved[saved.len() - 1..].to_vec()).unwrap();
        assert_eq!(journal.stats().unwrap().bytes, sizes(&disk).iter().sum::<usize>() as u64);
    }
    assert_eq!(sizes(&disk), [1, 2, 4, 6, 6].map(|factor| factor * SMALLEST_SEGMENT));
    assert_eq!(sizes(&new_journal(SEGMENT)), [1 << 20]);
}

#[test]
fn a_small_segment_keeps_the_size_in_its_head() {
    let (disk, _) = journal_of(2 * SMALLEST_SEGMENT, &[vec![vote(0, vec![7])]]);
    let refusal = |change: fn(&mut Vec<u8>)| {
        open(&disk.change("journal-00000001", change)).unwrap_err().to_string()
    };
    assert!(refusal(|bytes| bytes.truncate(SMALLEST_SEGMENT / 2)).contains("it ends here"));
    assert!(refusal(|bytes| bytes.resize(2 * SMALLEST_SEGMENT, 0)).contains("it ends here"));
    assert!(refusal(|bytes| bytes[33] ^= 1).contains("its head"));
}

/// The first segment is half full, so the journal is preparing one that is too small for the next batch.
#[test]
fn a_batch_that_is_too_large_for_the_next_segment_survives_whichever_call_is_the_last() {
    let first = vec![vote(0, vec![7; 20_000]), vote(1, vec![7; 20_000])];
    let large = Vec::from_iter((2..12).map(|instance| vote(instance, vec![7; 20_000])));
    let all = [first.clone(), large.clone()].concat();
    for works in 0.. {
        let (disk, mut journal) = journal_of(4 * SMALLEST_SEGMENT, std::slice::from_ref(&first));
        assert!(disk.files().contains_key(SPARE));
        disk.works(Some(works));
        let is_saved = journal.append(large.clone()).is_ok();
        for keeps in KEEPS {
            let (_, found) = open(&disk.cut_power(keeps)).unwrap();
            assert!(found == all || (!is_saved && found == first), "{works} calls");
        }
        if is_saved {
            return assert_eq!(sizes(&disk), [SMALLEST_SEGMENT, 4 * SMALLEST_SEGMENT]);
        }
    }
}

/// Creates an empty journal whose helper prepares segments by this schedule.
fn helped(schedule: &[usize]) -> Disk {
    let disk = new_journal(SMALLEST_SEGMENT);
    disk.helps(schedule);
    disk
}

/// Batches that fill more than two segments of the minimum size.
fn batches() -> Vec<Vec<Record>> {
    (0..9)
        .map(|number| vec![vote(number, vec![7; 18_000]), vote(100 + number, vec![7; 40])])
        .collect()
}

/// Schedules for the helper: it never works, it always works at once, or it works with longer and longer delays.
fn schedules() -> Vec<Vec<usize>> {
    let late = (1..7).map(|calls| [vec![0; calls], vec![1]].concat());
    [vec![0], vec![9]].into_iter().chain(late).collect()
}

/// For each power cut, a function that decides which unsynced writes survive.
const KEEPS: [fn(usize) -> bool; 5] = [
    |_| false,
    |_| true,
    |number| number % 2 == 0,
    |number| number % 2 == 1,
    |number| (number * 7) % 5 < 2,
];

/// Checks that the journal still has all acknowledged batches, and can be used again.
fn recovers(disk: &Disk, acknowledged: usize, words: &str) {
    let all = batches();
    let (mut journal, found) = open(disk).unwrap();
    let must = all[..acknowledged].concat();
    let may = all[..all.len().min(acknowledged + 1)].concat();
    assert!(found.starts_with(&must) && may.starts_with(&found), "{words}");
    journal.append(vec![Record::Round(7)]).unwrap();
    drop(journal);
    let (_, again) = open(&disk.cut_power(|_| false)).unwrap();
    assert_eq!(again, [found, vec![Record::Round(7)]].concat(), "{words}");
}

/// The test lets the process end, or the power fail, at each call of the journal or the helper.
#[test]
fn nothing_acknowledged_is_lost_whichever_call_is_the_last() {
    for schedule in schedules() {
        let disk = helped(&schedule);
        let before = disk.calls();
        let (mut journal, _) = open(&disk).unwrap();
        batches().into_iter().for_each(|batch| journal.append(batch).unwrap());
        let calls = disk.calls() - before;
        assert!(disk.segments() > 2 && calls > 30, "{calls}");
        for works in 0..=calls {
            let disk = helped(&schedule);
            disk.works(Some(works));
            let mut acknowledged = 0;
            if let Ok((mut journal, _)) = open(&disk) {
                let appended = |batch: Vec<Record>| journal.append(batch).is_ok();
                acknowledged = batches().into_iter().map(appended).take_while(|it| *it).count();
            }
            let words = format!("{works} calls, {schedule:?}");
            for (number, keeps) in KEEPS.into_iter().enumerate() {
                recovers(&disk.cut_power(keeps), acknowledged, &format!("{words}, {number}"));
            }
            disk.works(None);
            recovers(&disk, acknowledged, &words);
        }
    }
}

/// Shows that the test above would detect a segment that gets its final name before its contents are durable.
#[test]
fn a_segment_that_is_renamed_before_it_is_durable_is_noticed() {
    let mut disk = helped(&[0]);
    let (mut journal, _) = open(&disk).unwrap();
    batches().into_iter().take(2).for_each(|batch| journal.append(batch).unwrap());
    assert!(disk.names().unwrap().iter().any(|name| name == SPARE), "it was begun");
    disk.rename(SPARE, "journal-00000002").unwrap();
    disk.sync().unwrap();
    drop(journal);
    assert!(open(&disk.cut_power(|_| false)).is_err());
}

#[test]
fn an_unfinished_segment_is_removed_whatever_is_in_it() {
    let disk = helped(&[0]);
    let (mut journal, _) = open(&disk).unwrap();
    journal.append(vec![vote(1, vec![7; 9])]).unwrap();
    drop(journal);
    let first = disk.files()["journal-00000001"].clone();
    for contents in [&[][..], &[0; 7], &[0xff; 4096], &first, &first[..SECTOR]] {
        let disk = disk.add(SPARE, contents);
        let (_, found) = open(&disk).unwrap();
        assert_eq!(found, [vote(1, vec![7; 9])]);
        assert!(!disk.files().contains_key(SPARE));
    }
    for name in ["identity", "peers", "journal-00000002"] {
        let disk = disk.add(&format!("{name}.unfinished"), b"half");
        open(&disk).unwrap();
        assert_eq!(disk.files().len(), 3, "{name}");
    }
}

#[test]
fn a_turn_that_waits_for_a_segment_is_counted() {
    for (schedule, late) in [(vec![9], 0), (vec![0], 2)] {
        let disk = helped(&schedule);
        let (mut journal, _) = open(&disk).unwrap();
        batches().into_iter().for_each(|batch| journal.append(batch).unwrap());
        let stats = journal.stats().unwrap();
        assert_eq!((disk.segments(), stats.late_segments), (3, late), "{schedule:?}");
    }
    // If a single batch fills several segments, the helper has no time to prepare them.
    let disk = helped(&[9]);
    let (mut journal, _) = open(&disk).unwrap();
    journal.append(batches().concat()).unwrap();
    assert_eq!(journal.stats().unwrap().late_segments, disk.segments() as u64 - 1);
}

/// So a member that saves little needs only one segment file.
#[test]
fn the_next_segment_is_begun_once_half_of_one_is_full() {
    let disk = helped(&[0]);
    let (mut journal, _) = open(&disk).unwrap();
    let has_spare = || disk.files().contains_key(SPARE);
    for number in 0.. {
        let half = disk.used("journal-00000001") >= SMALLEST_SEGMENT / 2;
        assert_eq!(has_spare(), half, "{number}");
        if half {
            break;
        }
        journal.append(vec![vote(number, vec![7; 5_000])]).unwrap();
    }
    // After a restart, the helper prepares the next segment again.
    drop(journal);
    let disk = disk.cut_power(|_| true);
    assert!(disk.files()[SPARE].is_empty());
    let (journal, _) = open(&disk).unwrap();
    assert!(disk.files().contains_key(SPARE));
    drop(journal);
}

/// If there is enough space again before the journal needs the next segment, no save fails.
#[test]
fn a_disk_without_room_for_the_next_segment_fails_only_once_that_is_needed() {
    for mended in [true, false] {
        let disk = helped(&[0]);
        let (mut journal, _) = open(&disk).unwrap();
        let mut batches = batches().into_iter();
        // After the second batch, the helper starts to prepare a segment, and its first write fails.
        batches.by_ref().take(2).for_each(|batch| journal.append(batch).unwrap());
        disk.helps(&[1, 0, 0, 0, 0]);
        disk.works(Some(0));
        assert!(disk.clone().open("identity").is_err(), "a call, beside which the helper fails");
        disk.works(mended.then_some(1_000));
        if !mended {
            disk.works(Some(2));
        }
        let third = journal.append(batches.next().unwrap());
        assert!(third.is_ok(), "the segment has room for it");
        let fourth = journal.append(batches.next().unwrap());
        assert_eq!(fourth.is_ok(), mended);
        if let Err(error) = fourth {
            assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        }
    }
}

/// On btrfs, for example, a write needs free space even if it overwrites a part of a prepared segment.
#[test]
fn a_member_without_room_for_an_overwrite_starts_again_once_there_is_room() {
    let (disk, mut journal) = journal_with(&[]);
    disk.fill(true);
    journal.append(vec![vote(0, vec![7])]).unwrap();
    disk.copy_on_write();
    let error = HostError::Journal(journal.append(vec![vote(1, vec![7])]).unwrap_err());
    drop(journal);
    let refused = open(&disk).unwrap_err();
    for words in [error.to_string(), refused.to_string()] {
        assert!(
            words.ends_with("Make room, then start the member again: nothing is lost"),
            "{words}"
        );
    }
    assert!(error.may_pass() && matches!(refused, JournalError::Io { .. }));
    disk.fill(false);
    assert_eq!(open(&disk).unwrap().1, [vote(0, vec![7])]);
}

/// The number of threads in this process that prepare segments.
fn makers() -> usize {
    let tasks = fs::read_dir("/proc/self/task").unwrap();
    let name =
        |task: io::Result<fs::DirEntry>| fs::read_to_string(task.unwrap().path().join("comm"));
    tasks.map(name).filter(|it| it.as_ref().is_ok_and(|it| it.trim() == "synod-segment")).count()
}

/// On a real disk, a thread prepares each segment before the journal needs it. When the journal is dropped, the thread
/// ends and the lock is released, even if a segment is unfinished.
#[test]
fn the_thread_that_makes_segments_ends_with_the_journal() {
    if !cfg!(target_os = "linux") {
        return eprintln!("left out: only Linux lists the threads of a process");
    }
    let folder = Temporary::new("segments");
    create(&mut Directory::lock(&folder).unwrap(), &identity(), SEGMENT, JournalId(7)).unwrap();
    let open = || {
        let lock = Directory::lock(&folder).unwrap();
        let (journal, recovered) = DiskJournal::open(Box::new(lock), &identity()).unwrap();
        (journal, recovered.storage.unwrap_or_default().0.iter().flat_map(Record::votes).count())
    };
    // After a thread has ended, the operating system still lists it for a moment. Other tests may also run such
    // threads.
    let wait_until = |what: &str, is: &dyn Fn() -> bool| {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !is() {
            assert!(Instant::now() < deadline, "{what}");
            thread::yield_now();
        }
    };
    let batch = || vec![vote(1, vec![7; 32_000]); 64];
    let (mut journal, _) = open();
    let size = || fs::metadata(folder.join(SPARE)).map_or(0, |spare| spare.size() as usize);
    let mut batches = 0;
    while size() == 0 {
        journal.append(batch()).unwrap();
        batches += 1;
    }
    drop(journal);
    wait_until("the thread goes on without its journal", &|| makers() == 0);
    let (mut journal, found) = open();
    assert_eq!(found, batches * 64);
    wait_until("no segment is made", &|| makers() == 0 && size() >= SEGMENT);
    // If that thread was slow at first, the journal has several segments already.
    let mut segments = (2..).map(|number| folder.join(format!("journal-{number:08}")));
    let next = segments.find(|segment| !segment.exists()).unwrap();
    while !next.exists() {
        journal.append(batch()).unwrap();
        batches += 1;
    }
    assert_eq!((journal.stats().unwrap().late_segments, size()), (0, 0));
    drop(journal);
    assert_eq!(open().1, batches * 64);
}

/// Creates a vote for a long log, in which the ballot increases every 50 instances.
fn later_vote(instance: u64, bytes: usize) -> Record {
    let Record::Voted(vote) = vote(instance, vec![7; bytes]) else { unreachable!() };
    let ballot = Ballot { round: 1 + instance as u32 / 50, ..vote.ballot };
    Record::Voted(Vote { ballot, ..vote })
}

/// Returns the information in these records that a member still needs: the latest round and promise, and the votes that
/// are not trimmed.
fn memory(records: &[Record]) -> (Standing, BTreeMap<Instance, Vote>) {
    let mut standing = Standing::default();
    records.iter().for_each(|record| standing.add(record));
    let votes = records.iter().flat_map(Record::votes).map(|vote| (vote.instance, vote));
    let is_needed = |(instance, _): &(Instance, _)| Some(*instance) >= standing.trimmed();
    (standing.clone(), votes.filter(is_needed).collect())
}

/// Creates votes at consecutive instances. From time to time, a record trims all votes that are more than `lag`
/// instances old.
fn history(sizes: &[usize], lag: u64) -> Vec<Record> {
    let records = (0u64..).zip(sizes).flat_map(|(instance, bytes)| {
        let until = Instance(instance.saturating_sub(lag));
        let is_due = instance.is_multiple_of(7) && until.0 > 0;
        [Some(later_vote(instance, *bytes)), is_due.then_some(Record::Trimmed(until))]
    });
    records.flatten().collect()
}

/// A leader has no trim point, and saves a round at each campaign.
#[test]
fn a_journal_without_votes_keeps_only_its_last_segment() {
    let (disk, mut journal) = journal_with(&[]);
    let mut round = 0;
    while !disk.files().contains_key("journal-00000003") {
        let rounds = (round..round + 1000).map(|round| Record::Round(round + 1));
        journal.append(rounds.collect()).unwrap();
        round += 1000;
        assert_eq!(disk.segments(), 1);
    }
    // Marks of starts fill a segment that has no round of its own.
    while !disk.files().contains_key("journal-00000004") {
        journal.append(vec![Record::Round(0); 10_000]).unwrap();
    }
    assert_eq!(open(&disk.copy()).unwrap().1, [Record::Round(round)]);
}

#[test]
fn a_probe_reaches_the_disk_and_changes_nothing() {
    let (disk, mut journal) = journal_with(&[vec![vote(0, vec![7; 100])]]);
    let before = (disk.files(), journal.entry_count());
    let calls = disk.calls();
    journal.probe().unwrap();
    assert_eq!(disk.calls(), calls + 2, "a write and a sync");
    assert!((disk.files(), journal.entry_count()) == before);

    disk.fail_sync();
    journal.probe().unwrap_err();
    journal.append(vec![vote(1, Vec::new())]).expect_err("the journal has failed");
}

#[test]
fn a_journal_does_not_grow_as_long_as_its_history_is_trimmed() {
    let (disk, mut journal) = journal_with(&[]);
    let all = history(&[5_000; 600], 20);
    for record in &all {
        journal.append(vec![record.clone()]).unwrap();
        assert!(disk.segments() <= 4, "{}", disk.segments());
        assert_eq!(journal.invariants(), Ok(()));
    }
    let bytes = journal.stats().unwrap().bytes;
    assert_eq!(bytes, (disk.segments() * SMALLEST_SEGMENT) as u64);
    drop(journal);
    let (journal, found) = open(&disk).unwrap();
    assert_eq!(memory(&found), memory(&all));
    assert!(journal.entry_count() > 600, "its age goes on");
    let first = disk.files().into_keys().find(|name| name.starts_with("journal-")).unwrap();
    assert_ne!(first, "journal-00000001");
    let lost = open(&disk.without(&first)).unwrap_err().to_string();
    assert!(lost.contains(&first) && lost.contains("missing"), "{lost}");
}

/// Checks that the journal notices the loss of each of its segments, unless it loses no needed record by that.
fn misses_what_it_needs(disk: &Disk, words: &str) {
    let (_, all) = open(&disk.copy()).unwrap();
    for name in disk.files().into_keys().filter(|name| name.starts_with("journal-")) {
        if let Ok((_, rest)) = open(&disk.without(&name)) {
            assert!(memory(&rest) == memory(&all), "{words}, without {name}");
        }
    }
}

/// The head of a new segment says that the earlier ones are obsolete, before its first batch has repeated the promise.
#[test]
fn a_lost_segment_is_noticed_whichever_call_was_the_last() {
    let trimmed_vote =
        |instance| vec![later_vote(instance, 25_000), Record::Trimmed(Instance(instance + 1))];
    let mut interrupted_segments = 0;
    for works in 0.. {
        let (disk, mut journal) = journal_with(&[vec![Record::Round(3)]]);
        disk.works(Some(works));
        if (0..6).all(|instance| journal.append(trimmed_vote(instance)).is_ok()) {
            break;
        }
        let disk = disk.cut_power(|_| false);
        misses_what_it_needs(&disk, &format!("after {works} calls"));
        let entries = inspect(&disk).unwrap().recovered.entries;
        let (mut journal, _) = open(&disk).unwrap();
        interrupted_segments += inspect(&disk).unwrap().recovered.entries - entries;
        journal.mark_start().unwrap();
        misses_what_it_needs(&disk, &format!("after {works} calls and a restart"));
    }
    assert!(interrupted_segments > 0);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    /// The power may fail at any moment, even while the journal starts or deletes a segment. Afterwards, the journal
    /// still has all acknowledged records that are needed, and can be used again.
    #[test]
    fn needed_records_survive_a_power_cut(
        sizes in proptest::collection::vec(0..12_000_usize, 20..120),
        lag in 0..30_u64,
        works in 0..500_usize,
        keeps in proptest::collection::vec(any::<bool>(), 64),
    ) {
        let (disk, mut journal) = journal_with(&[]);
        disk.works(Some(works));
        let all = history(&sizes, lag);
        let saved = all.iter().take_while(|it| journal.append(vec![(*it).clone()]).is_ok()).count();
        let disk = disk.cut_power(|number| keeps[number % keeps.len()]);
        let (mut journal, found) = open(&disk).unwrap();
        let next = all.len().min(saved + 1);
        let is_there = [saved, next].iter().any(|count| memory(&found) == memory(&all[..*count]));
        prop_assert!(is_there, "{saved} of {}", all.len());
        let later = history(&[9_000; 40], 2);
        later.iter().for_each(|record| journal.append(vec![record.clone()]).unwrap());
        let (_, again) = open(&disk.cut_power(|_| false)).unwrap();
        let expected = [found, later].concat();
        prop_assert_eq!(memory(&again), memory(&expected));
    }
}
