//! Tests that send random and mutated bytes to every decoder. No decoder may panic, or allocate much more memory than
//! its input takes.
//!
//! The command `SYNOD_FUZZ=100000000 cargo test --release --test library fuzz` runs 100 million inputs on all processors.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use fastrand::Rng;
use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_machine::Ledger;
use synod_machine::kv::{KvCommand, KvReply, KvStore};
use synod_paxos::{Message, Record, StateMachine};

use crate::config::ClusterConfig;
use crate::env::folder::{Folder, Helper, Maker, Medium, OpenFile};
use crate::fixtures::samples::{Samples, encoded, identity, samples};
use crate::host::membership::handshake::Handshake;
use crate::membership::Membership;
use crate::membership::identity::ClusterIdentity;
use crate::model::simulation::cluster::disk::Disk;
use crate::status::{Report, StatusRequest};
use crate::storage::journal::disk::{JournalError, create, inspect};
use crate::storage::journal::identity::{JournalId, Label};
use crate::storage::journal::segment::SMALLEST_SEGMENT;
use crate::wire::gossip::GossipMessage;
use crate::wire::log::{Flow, Holdings, LogMessage, Position, Probe, Reference};
use crate::wire::notice::Notice;
use crate::wire::{Framed, Header, WireError, encode_one, open};

/// The maximum number of allocated bytes for each input byte. A no-op takes one byte in a page, but about eighty bytes
/// in memory. A growing list allocates up to four times its size.
const FACTOR: u64 = 384;
/// The number of bytes that every decoder may allocate in addition, for a first element or an error.
const FIRST: u64 = 1024;

#[derive(Default)]
struct Readings {
    accepted: AtomicU64,
    refused: AtomicU64,
    /// The number of inputs that did not reach the decoder.
    outside: AtomicU64,
    /// The highest number of allocated bytes for each input byte, without the fixed allowance.
    worst: AtomicU64,
}

/// Decodes these bytes. Returns an error if the decoder panics, or allocates too much memory.
fn judge(target: &Target, bytes: &[u8], tally: &Readings) -> Result<Read, String> {
    let mut read = None;
    let info = allocation_counter::measure(|| {
        read = catch_unwind(AssertUnwindSafe(|| (target.read)(bytes))).ok();
    });
    let shown = || {
        let start = &bytes[..bytes.len().min(200)];
        format!("{} of {} bytes, which begin with {start:02x?}", target.name, bytes.len())
    };
    let read = read.ok_or_else(|| format!("a panic: {}", shown()))?;
    let (length, free) = (bytes.len() as u64, target.fixed + FIRST);
    let allocated = info.bytes_total.saturating_sub(free);
    if allocated > FACTOR * length {
        return Err(format!("{} bytes allocated: {}", info.bytes_total, shown()));
    }
    tally.worst.fetch_max(allocated.div_ceil(length.max(1)), Ordering::Relaxed);
    let count = match read {
        Read::Accepted => &tally.accepted,
        Read::Refused => &tally.refused,
        Read::Outside => &tally.outside,
    };
    count.fetch_add(1, Ordering::Relaxed);
    Ok(read)
}

/// Decodes random inputs. From time to time, calls `told` with the number of inputs since the last call.
fn fuzz(targets: &[Target], tallies: &[Readings], seed: u64, count: u64, told: impl Fn(u64)) {
    let mut random = fastrand::Rng::with_seed(seed);
    let mutators: Vec<Mutator> = targets.iter().map(|it| Mutator::new(&it.bodies)).collect();
    let all: u32 = targets.iter().map(|target| target.weight).sum();
    for done in 1..=count {
        let mut at = random.u32(..all);
        let is_it = |target: &Target| {
            let found = at < target.weight;
            at = at.saturating_sub(target.weight);
            found
        };
        let which = targets.iter().position(is_it).unwrap();
        let body = mutators[which].next(&mut random);
        let bytes = (targets[which].wrap)(&body);
        if let Err(what) = judge(&targets[which], &bytes, &tallies[which]) {
            panic!("seed {seed}, input {done}: {what}");
        }
        if done % (1 << 20) == 0 {
            told(1 << 20);
        }
    }
}

fn wanted() -> Option<u64> {
    std::env::var("SYNOD_FUZZ").ok().map(|wanted| wanted.parse().unwrap())
}

#[test]
fn no_bytes_make_a_decoder_panic_or_allocate_more_than_they_hold() {
    let targets = targets(&samples(1));
    let tallies: Vec<Readings> = targets.iter().map(|_| Readings::default()).collect();
    let count = wanted().unwrap_or(200_000);
    let threads = std::thread::available_parallelism().unwrap().get() as u64;
    let (start, done) = (Instant::now(), AtomicU64::new(0));
    let told = |more| {
        let done = done.fetch_add(more, Ordering::Relaxed) + more;
        if wanted().is_some() && done.is_multiple_of(8 << 20) {
            let seconds = start.elapsed().as_secs();
            eprintln!("{done} of {count} after {seconds} s");
        }
    };
    std::thread::scope(|scope| {
        for seed in 0..threads {
            let share = count / threads + u64::from(seed < count % threads);
            let (targets, tallies) = (&targets, &tallies);
            scope.spawn(move || fuzz(targets, tallies, seed, share, told));
        }
    });
    for (target, tally) in targets.iter().zip(&tallies) {
        let count = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let (accepted, refused) = (count(&tally.accepted), count(&tally.refused));
        let (outside, worst) = (count(&tally.outside), count(&tally.worst));
        let name = target.name;
        println!(
            "{name}: {accepted} accepted, {refused} refused, {outside} not reached; {worst} x"
        );
        // The test computes correct checksums, so nearly all inputs must reach the decoder.
        assert!(accepted > 0 && refused > 0, "{name}");
        assert!(outside <= (accepted + refused) / 20, "{name}: {outside} came to no decoder");
    }
}

#[test]
fn valid_bytes_are_accepted() {
    for target in targets(&samples(2)) {
        for body in &target.bodies {
            let read = judge(&target, &(target.wrap)(body), &Readings::default());
            assert_eq!(read, Ok(Read::Accepted), "{}", target.name);
        }
    }
}

/// This project once decoded with `bincode` and without a limit. Such a decoder panics, or allocates as much memory as
/// a length field says.
#[test]
fn a_decoder_that_believes_a_length_is_caught() {
    let samples = samples(3);
    let old = [
        the_old_way::<KvCommand>("command", &samples.commands),
        the_old_way::<KvReply>("reply", &samples.replies),
        the_old_way::<Message>("message", &samples.messages),
        the_old_way::<Vec<Record>>("records", &samples.records),
    ];
    for target in &old {
        let caught = |lies: &[u64]| {
            let small = target.bodies.iter().filter(|body| body.len() < 300);
            let tries = small.flat_map(|body| every_claim(body, lies));
            let mut errors = tries.filter_map(|it| judge(target, &it, &Readings::default()).err());
            errors.next().unwrap_or_default()
        };
        let allocates = caught(&[1 << 20, 1 << 24]);
        assert!(allocates.contains("bytes allocated"), "{}: {allocates}", target.name);
    }
    let ends = |target: &Target| {
        let get = [&[0, 0xfd][..], &LIES[LIES.len() - 1].to_le_bytes()].concat();
        judge(target, &get, &Readings::default()).unwrap_err()
    };
    assert!(ends(&old[0]).contains("a panic: command of 10 bytes"), "ten bytes ended a leader");
}

/// Length fields that are wrong, whatever bytes follow them.
const LIES: [u64; 6] = [251, 1 << 16, 1 << 32, 1 << 62, 1 << 63, u64::MAX];

/// The maximum length of an input with only random bytes.
const NOISE: usize = 64;

/// Creates mutated inputs from valid encodings of one type.
struct Mutator<'a>(&'a [Vec<u8>]);

fn number(number: u64) -> Vec<u8> {
    bincode::serde::encode_to_vec(number, bincode::config::standard()).unwrap()
}

/// Creates copies of these bytes. In each copy, one of the numbers in `claims` replaces one byte.
fn every_claim(bytes: &[u8], claims: &[u64]) -> Vec<Vec<u8>> {
    let at = |at: usize| {
        claims.iter().map(move |claim| [&bytes[..at], &number(*claim), &bytes[at + 1..]].concat())
    };
    (0..bytes.len()).flat_map(at).collect()
}

impl<'a> Mutator<'a> {
    fn new(bodies: &'a [Vec<u8>]) -> Self {
        Mutator(bodies)
    }

    /// Creates an input, which is either random bytes, or a valid encoding with a few changes.
    fn next(&self, random: &mut Rng) -> Vec<u8> {
        if random.u8(..8) == 0 {
            return (0..random.usize(..NOISE)).map(|_| random.u8(..)).collect();
        }
        let mut bytes = self.any(random).to_vec();
        for _ in 0..random.u8(1..5) {
            self.change(&mut bytes, random);
        }
        bytes
    }

    fn any(&self, random: &mut Rng) -> &'a [u8] {
        &self.0[random.usize(..self.0.len())]
    }

    fn change(&self, bytes: &mut Vec<u8>, random: &mut Rng) {
        let at = place(bytes, random);
        let Some(byte) = bytes.get_mut(at) else { return bytes.push(random.u8(..)) };
        match random.u8(..10) {
            0 => *byte ^= 1 << random.u8(..8),
            1 => *byte = random.u8(..),
            // Small numbers are common as tags and lengths.
            2 => *byte = random.u8(..8),
            3 | 4 => {
                let claimed = claim(bytes.len() - at - 1, random);
                drop(bytes.splice(at..=at, claimed));
            }
            5 => bytes.truncate(at),
            6 => drop(bytes.remove(at)),
            7 => bytes.insert(at, random.u8(..)),
            8 => {
                let end = (at + random.usize(..40)).min(bytes.len());
                bytes.extend_from_within(at..end);
            }
            _ => {
                let other = self.any(random);
                bytes.truncate(at);
                bytes.extend_from_slice(&other[place(other, random)..]);
            }
        }
    }
}

/// Chooses a random position, often near the beginning, where tags and lengths are.
fn place(bytes: &[u8], random: &mut Rng) -> usize {
    let end = if random.bool() { bytes.len() } else { bytes.len().min(24) };
    if end == 0 { 0 } else { random.usize(..end) }
}

/// Creates a length field that is often nearly right. The argument `left` is the number of bytes after the field.
fn claim(left: usize, random: &mut Rng) -> Vec<u8> {
    let near = [0, left.saturating_sub(1) as u64, left as u64, left as u64 + 1];
    match random.u8(..10) {
        0..4 => number(near[random.usize(..near.len())]),
        4..9 => number(LIES[random.usize(..LIES.len())]),
        _ => number(random.u64(..)),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Read {
    Accepted,
    Refused,
    /// A check before the decoder refused the bytes, for example because of a wrong checksum.
    Outside,
}

impl Read {
    fn of<T>(read: Option<T>) -> Self {
        if read.is_some() { Read::Accepted } else { Read::Refused }
    }
}

type Wrap = Box<dyn Fn(&[u8]) -> Vec<u8> + Sync>;
type Reader = Box<dyn Fn(&[u8]) -> Read + Sync>;

struct Target {
    name: &'static str,
    /// The weight of this decoder when the test chooses a decoder for the next input.
    weight: u32,
    bodies: Vec<Vec<u8>>,
    wrap: Wrap,
    read: Reader,
    /// The number of bytes that the decoder always needs, whatever the input.
    fixed: u64,
}

fn targets(samples: &Samples) -> Vec<Target> {
    let sorted = |list: &Vec<Vec<u8>>| -> BTreeMap<Vec<u8>, Vec<u8>> {
        list.iter().cloned().map(|key| (key, vec![7; 3])).collect()
    };
    let stores: Vec<_> = samples.lists.iter().map(sorted).collect();
    vec![
        header(&samples.handshakes),
        framed::<Message>("message", 400, &samples.messages),
        framed::<StatusRequest>("inquiry", 40, &samples.inquiries),
        framed::<Report>("report", 100, &samples.reports),
        framed::<Handshake>("handshake", 60, &samples.handshakes),
        framed::<LogMessage>("log", 100, &log_messages(&samples.messages)),
        framed::<Notice>("notice", 40, &samples.notices),
        bare("greeting", 40, &greetings(), |mut bytes| {
            let known = Membership::from(&crate::fixtures::common::identity().cluster);
            Read::of(GossipMessage::take(&mut bytes).ok().and_then(|it| it.news(&known)))
        }),
        // An empty store needs memory too.
        Target {
            fixed: 512,
            ..bare("command", 200, &samples.commands, |bytes| {
                let _reply = KvStore::default().apply(bytes);
                Read::of(KvCommand::decode(bytes))
            })
        },
        bare("reply", 100, &samples.replies, |bytes| Read::of(KvReply::decode(bytes))),
        bare("store", 45, &stores, |bytes| Read::of(KvStore::restore(bytes).ok())),
        bare("ledger", 45, &samples.lists, |bytes| Read::of(Ledger::restore(bytes).ok())),
        journal(&samples.records),
        text("cluster", &samples.clusters, |text| Read::of(text.parse::<ClusterIdentity>().ok())),
        // The TOML parser needs memory for its syntax tree, and for the line that an error message quotes.
        Target {
            fixed: 1 << 16,
            ..text("cluster.toml", &files(), |text| Read::of(text.parse::<ClusterConfig>().ok()))
        },
        label(),
    ]
}

/// Creates a target that reads text. Bytes that are not valid UTF-8 are replaced.
fn text(name: &'static str, samples: &[String], read: fn(&str) -> Read) -> Target {
    let bodies = samples.iter().map(|text| text.clone().into_bytes()).collect();
    let read = move |bytes: &[u8]| read(&String::from_utf8_lossy(bytes));
    let wrap = Box::new(<[u8]>::to_vec);
    Target { name, weight: 20, bodies, wrap, read: Box::new(read), fixed: 0 }
}

/// Valid configuration files of clusters.
fn files() -> Vec<String> {
    let members = [0, 1, 2, 3, 5, 9];
    let file = |members| ClusterConfig::sample("some", members, 7101).unwrap();
    let set = "timing = { heartbeat = 20, election = 200 }\nquorums = { phase1 = 3, phase2 = 2 }\n";
    let files = members.into_iter().flat_map(|it| [file(it), format!("{set}{}", file(it))]);
    files.filter(|file| file.parse::<ClusterConfig>().is_ok()).collect()
}

/// Creates a target that reads the identity file of a journal. The test adds the checksum.
fn label() -> Target {
    let empty = empty_journal();
    let label = String::from_utf8(empty.0[LABEL].clone()).unwrap();
    let (label, _) = label.split_at(label.rfind("crc ").unwrap());
    let bodies = vec![label.as_bytes().to_vec()];
    let read = move |bytes: &[u8]| {
        let mut disk = empty.clone();
        disk.0.insert(LABEL.to_owned(), bytes.to_vec());
        // If the changed file names another journal, the segment is refused, but the file itself was read.
        match inspect(&disk) {
            Err(JournalError::Newer { .. }) => Read::Refused,
            Err(JournalError::Damaged { file, .. }) if file == LABEL => Read::Refused,
            _ => Read::Accepted,
        }
    };
    let wrap = |label: &[u8]| {
        let crc = u32::from_le_bytes(crc(&[label]));
        [label, format!("crc {crc:08x}\n").as_bytes()].concat()
    };
    let fixed = 4 * SMALLEST_SEGMENT as u64;
    Target { name: "label", weight: 5, bodies, wrap: Box::new(wrap), read: Box::new(read), fixed }
}

/// Creates a target that decodes with `bincode` and without a limit, as this project once did.
fn the_old_way<T>(name: &'static str, samples: &[T]) -> Target
where
    T: Serialize + DeserializeOwned + 'static,
{
    bare(name, 1, samples, |bytes| {
        let read = bincode::serde::decode_from_slice::<T, _>(bytes, bincode::config::standard());
        Read::of(read.ok())
    })
}

fn bare<T: Serialize>(
    name: &'static str,
    weight: u32,
    samples: &[T],
    read: fn(&[u8]) -> Read,
) -> Target {
    let bodies = samples.iter().map(encoded).collect();
    let (wrap, read) = (Box::new(<[u8]>::to_vec), Box::new(read));
    Target { name, weight, bodies, wrap, read, fixed: 0 }
}

fn crc(parts: &[&[u8]]) -> [u8; 4] {
    crc32fast::hash(&parts.concat()).to_le_bytes()
}

fn framed<T: Framed>(name: &'static str, weight: u32, samples: &[T]) -> Target {
    let bodies: Vec<Vec<u8>> = samples.iter().map(encoded).collect();
    // A frame consists of a checksum, the rest of the header, and the body. The checksum covers everything after it.
    let frame = encode_one(Header::NOBODYS, &samples[0]).unwrap();
    let header = frame[4..frame.len() - bodies[0].len()].to_vec();
    let wrap = move |body: &[u8]| [&crc(&[&header, body])[..], &header, body].concat();
    let read = |bytes: &[u8]| match open(bytes).and_then(|opened| opened.messages::<T>()) {
        Ok(_) => Read::Accepted,
        Err(WireError::Decode(_) | WireError::Short(_)) => Read::Refused,
        Err(_) => Read::Outside,
    };
    Target { name, weight, bodies, wrap: Box::new(wrap), read: Box::new(read), fixed: 0 }
}

fn log_messages(messages: &[Message]) -> Vec<LogMessage> {
    let probe = Probe { flow: Flow::Decrees, number: 3 };
    let position = Position { end: Default::default(), has_room: true };
    let mut all = vec![LogMessage::Probe(probe), LogMessage::Answer(probe, Some(position))];
    for message in messages {
        if let Message::Accept(batch) | Message::Accepted(batch) = message {
            let reference = Reference::of(0, batch);
            let held = vec![(batch.ballot, batch.instances())];
            all.extend([
                LogMessage::Whole(message.clone()),
                LogMessage::Accept(batch.ballot, reference.clone()),
                LogMessage::Accepted(reference.clone()),
                LogMessage::Chosen(reference),
                LogMessage::Holdings(Holdings { epoch: 0, held, expected_from: Some(batch.first) }),
            ]);
        }
    }
    all
}

/// Gossip messages that tell of the next epoch.
fn greetings() -> [GossipMessage; 2] {
    let members = [("n1", true, true), ("n2", true, false), ("n3", false, true)];
    let founding = Membership::from(&crate::fixtures::common::identity_of(&members));
    let epoch = founding.after(&founding.close().unwrap()).map(|next| next.epoch);
    [false, true].map(|is_released| GossipMessage {
        stage: (1, is_released),
        epoch: epoch.clone(),
        ..GossipMessage::default()
    })
}

/// Creates a target that reads a whole frame. The test adds the checksum.
fn header(samples: &[Handshake]) -> Target {
    let frame = |sample| encode_one(Header::NOBODYS, sample).unwrap()[4..].to_vec();
    let bodies = samples.iter().map(frame).collect();
    let wrap = |checked: &[u8]| [&crc(&[checked])[..], checked].concat();
    let read = |bytes: &[u8]| match open(bytes) {
        Ok(opened) => Read::of(opened.messages::<Handshake>().ok()),
        Err(WireError::Checksum) => Read::Outside,
        Err(_) => Read::Refused,
    };
    let (wrap, read) = (Box::new(wrap), Box::new(read));
    Target { name: "header", weight: 100, bodies, wrap, read, fixed: 0 }
}

/// The files of a journal in memory.
#[derive(Clone, Debug, Default)]
struct Memory(BTreeMap<String, Vec<u8>>);

impl Folder for Memory {
    fn names(&self) -> io::Result<Vec<String>> {
        Ok(self.0.keys().cloned().collect())
    }

    fn read(&self, name: &str, most: usize) -> io::Result<Vec<u8>> {
        let bytes = self.0.get(name).filter(|bytes| bytes.len() <= most);
        bytes.cloned().ok_or(io::ErrorKind::NotFound.into())
    }

    fn open_to_read(&self, _: &str) -> io::Result<Box<dyn OpenFile>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn make(&mut self, _: &str) -> io::Result<Box<dyn Medium>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn open(&mut self, _: &str) -> io::Result<Box<dyn Medium>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn rename(&mut self, _: &str, _: &str) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn remove(&mut self, _: &str) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync(&mut self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn maker(&self) -> Box<dyn Maker> {
        Box::new(Helper::default())
    }
}

const LABEL: &str = "identity";
const SEGMENT: &str = "journal-00000001";
/// The position of the first entry in a segment.
const START: usize = 512;

/// Encodes the first entry of a journal, with this payload and correct checksums.
fn entry(owner: &[u8], payload: &[u8]) -> Vec<u8> {
    let mut groups = Vec::new();
    for part in payload.chunks(15) {
        groups.extend_from_slice(part);
        groups.resize(groups.len().next_multiple_of(16) - 1, 0);
        groups.push(0xa5);
    }
    if groups.len() % 32 != 0 {
        groups.extend_from_slice(&[[0; 15].as_slice(), &[0xa5]].concat());
    }
    let mut header = b"syne".to_vec();
    header.extend_from_slice(&(payload.len() as u32).to_le_bytes());
    header.extend_from_slice(&1u64.to_le_bytes());
    header.extend_from_slice(&1u64.to_le_bytes());
    header.extend_from_slice(&crc(&[&groups]));
    let checksum = crc(&[owner, &header]);
    [&header[..], &checksum, &groups].concat()
}

fn empty_journal() -> Memory {
    let cluster = identity(&mut fastrand::Rng::with_seed(1));
    let identity = Label { cluster, member: "A1".to_owned() };
    let mut disk = Disk::default();
    create(&mut disk, &identity, SMALLEST_SEGMENT, JournalId(7)).unwrap();
    Memory(disk.files())
}

fn journal(samples: &[Vec<synod_paxos::Record>]) -> Target {
    let empty = empty_journal();
    let owner = empty.0[LABEL].clone();
    // An entry without records would mark the end of the segment. A longer entry would not fit into the segment.
    let fits = |body: &Vec<u8>| body.len() > 1 && body.len() < 40_000;
    let bodies = samples.iter().map(encoded).filter(fits).collect();
    let read = move |bytes: &[u8]| {
        let mut disk = empty.clone();
        let segment = disk.0.get_mut(SEGMENT).unwrap();
        let bytes = &bytes[..bytes.len().min(segment.len() - START)];
        segment[START..START + bytes.len()].copy_from_slice(bytes);
        match inspect(&disk) {
            Ok(_) => Read::Accepted,
            Err(JournalError::Unreadable { .. }) => Read::Refused,
            Err(_) => Read::Outside,
        }
    };
    Target {
        name: "journal",
        weight: 10,
        bodies,
        wrap: Box::new(move |body| entry(&owner, body)),
        read: Box::new(read),
        // The test copies the whole segment, and then reads it.
        fixed: 3 * SMALLEST_SEGMENT as u64,
    }
}
