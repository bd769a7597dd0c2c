//! A recording contains the inputs that an actor received in one incarnation, from its start to its end. A checker can
//! replay the actor's steps from a recording, and judge them.
//!
//! A recording is a file that consists of blocks. Each block contains the inputs of some steps, and a digest of the
//! records and messages that these steps produced. The recorder writes a block after the records of its steps are
//! durable, but before any message of these steps is sent to other members. Every message that a member has received
//! can be traced to a recorded step, except votes: a vote can be sent before its block is written, because the next
//! incarnation finds the vote in the journal.

use std::borrow::Cow;
use std::hash::{Hash, Hasher};
use std::io;
use std::path::Path;
use std::time::Duration;

use rustc_hash::FxHasher;
use serde::{Deserialize, Serialize};
use stateright::actor::{Command, Id};
use synod_base::codec::{self, DecodeError};
use synod_paxos::epoch::actor_id::number_of;
use synod_paxos::{CommandRef, Message, Record, Storage, Timer};

use crate::env::Environment;
use crate::env::buggify::{Limit, Site};
use crate::env::folder::Medium;
use crate::membership::party::Party;
use crate::wire::me::Me;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordedInput {
    /// The first input of an incarnation: the digest of the cluster's identity, and the name of the role, such as
    /// "n1/leader".
    Incarnation([u8; 16], String),
    /// Some of the records that the role found on disk; the next input may contain more of them.
    Found(Vec<Record>),
    /// The actor starts with the records from all earlier inputs. The value is false if the actor had no storage at
    /// all.
    Start(bool),
    /// The actor receives a message from the sender with this actor id.
    Heard(u64, Message),
    TimedOut(Timer),
    /// The last input of an incomplete recording, which has reached its maximum size.
    Full,
    /// The actor proposes and trims with the limits for blocks. This input follows the start in recordings of version
    /// 0.1.2.
    Blocks,
    /// The actor has all settings of version 0.1.3. This input follows the start in place of [`RecordedInput::Blocks`].
    Contact,
    /// The step of the input before this one has stopped early.
    Interrupted(Interruption),
}

/// How often the [budget](synod_paxos::budget) of a step had allowed a command, and a read, before it was spent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interruption {
    pub applies: u32,
    pub queries: u32,
}

/// An entry of a block, in its encoded form.
#[derive(Debug, Serialize, Deserialize)]
enum Entry<'a> {
    Input(Cow<'a, RecordedInput>),
    /// The messages of one frame as the actor received them, with the actor id of the sender. Only versions before
    /// 0.1.3 write them.
    Frame(u64, #[serde(borrow, with = "serde_bytes")] Cow<'a, [u8]>),
}

impl Entry<'_> {
    fn add_to(self, inputs: &mut Vec<RecordedInput>) -> Result<(), DecodeError> {
        match self {
            Entry::Input(input) => inputs.push(input.into_owned()),
            Entry::Frame(from, messages) => {
                let mut rest = &*messages;
                while !rest.is_empty() {
                    inputs.push(RecordedInput::Heard(from, codec::take(&mut rest)?));
                }
            }
        }
        Ok(())
    }
}

/// A block of a recording, which contains the inputs of some steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedBlock {
    /// The wall-clock time at which the block was written, as the time since 1970.
    pub at: Duration,
    /// The digest of the records and messages that the steps in this block produced.
    pub digest: u64,
    pub inputs: Vec<RecordedInput>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordingError {
    /// The checksum of a block is wrong.
    #[error("a block is damaged")]
    Damaged,
    /// A block is valid, but this version of the program cannot decode it.
    #[error("a block cannot be read: {0}")]
    Unknown(#[from] DecodeError),
}

/// The number of bytes before the body of a block, which contain its length and its checksum.
const FRAME: usize = 8;
/// The number of bytes in a body before the inputs, which contain the time in microseconds and the digest.
const HEAD: usize = 16;

impl RecordedBlock {
    /// Reserves space for the header of a block.
    fn begin(bytes: &mut Vec<u8>) {
        bytes.clear();
        bytes.resize(FRAME + HEAD, 0);
    }

    /// Writes the header of a block into the reserved space.
    fn finish(bytes: &mut [u8], at: Duration, digest: u64) {
        let Some((frame, body)) = bytes.split_at_mut_checked(FRAME) else { return };
        let numbers = (at.as_micros() as u64).to_le_bytes().into_iter().chain(digest.to_le_bytes());
        body.iter_mut().zip(numbers).for_each(|(byte, number)| *byte = number);
        let (length, checksum) = (body.len() as u32, crc32fast::hash(body));
        let numbers = length.to_le_bytes().into_iter().chain(checksum.to_le_bytes());
        frame.iter_mut().zip(numbers).for_each(|(byte, number)| *byte = number);
    }

    /// Decodes the next block, and moves `bytes` past this block. Returns `None` if no complete block is left.
    pub fn next(bytes: &mut &[u8]) -> Result<Option<RecordedBlock>, RecordingError> {
        let Some((length, rest)) = bytes.split_first_chunk() else { return Ok(None) };
        let Some((checksum, rest)) = rest.split_first_chunk() else { return Ok(None) };
        let length = u32::from_le_bytes(*length) as usize;
        let Some((body, rest)) = rest.split_at_checked(length) else { return Ok(None) };
        let is_sound = crc32fast::hash(body) == u32::from_le_bytes(*checksum);
        let (Some((at, body)), true) = (body.split_first_chunk(), is_sound) else {
            return Err(RecordingError::Damaged);
        };
        let Some((digest, mut body)) = body.split_first_chunk() else {
            return Err(RecordingError::Damaged);
        };
        let mut inputs = Vec::new();
        while !body.is_empty() {
            codec::take::<Entry>(&mut body)?.add_to(&mut inputs)?;
        }
        *bytes = rest;
        let at = Duration::from_micros(u64::from_le_bytes(*at));
        Ok(Some(RecordedBlock { at, digest: u64::from_le_bytes(*digest), inputs }))
    }
}

/// A digest of the records and messages that steps produce. The digest covers only one step in [`SAMPLED`], which is
/// enough because an actor with a fault deviates in many steps.
#[derive(Clone, Copy, Debug, Default)]
pub struct Digest {
    steps: u64,
    digest: u64,
}

/// The digest covers one step out of this many steps.
const SAMPLED: u64 = 8;

impl Digest {
    /// Adds the effects of a step to the digest.
    pub fn add<'a>(
        &mut self,
        effects: impl IntoIterator<Item = &'a Command<Message, Timer, (), Storage>>,
    ) {
        self.steps += 1;
        if self.steps.is_multiple_of(SAMPLED) {
            self.digest = after(self.digest, effects);
        }
    }

    /// Returns the digest of all steps since the last call.
    pub fn take(&mut self) -> u64 {
        std::mem::take(&mut self.digest)
    }
}

fn after<'a>(
    before: u64,
    effects: impl IntoIterator<Item = &'a Command<Message, Timer, (), Storage>>,
) -> u64 {
    let (mut digest, mut last) = (FxHasher::default(), None);
    digest.write_u64(before);
    for effect in effects {
        match effect {
            Command::Send(to, message) => {
                digest.write_u64(number_of(*to));
                // A message that goes to several members is hashed once.
                if last.replace(message) != Some(message) {
                    message.hash(&mut digest);
                }
            }
            Command::Save(storage) => storage.vote_by_vote().hash(&mut digest),
            // The durations of timers are not part of the protocol.
            Command::SetTimer(..) | Command::CancelTimer(_) | Command::ChooseRandom(..) => {}
        }
    }
    digest.finish()
}

/// The file name of a recording, such as "n1.leader.3.recording".
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordingName {
    /// The name of the role, such as "n1.leader".
    pub role: String,
    /// The number of the role's incarnation, counted from 1.
    pub incarnation: u64,
}

impl RecordingName {
    /// Parses the file name of a recording. Returns `None` if the file is not a recording.
    pub fn parse(file: &str) -> Option<Self> {
        let (role, incarnation) = file.strip_suffix(".recording")?.rsplit_once('.')?;
        Some(RecordingName { role: role.to_owned(), incarnation: incarnation.parse().ok()? })
    }
}

impl std::fmt::Display for RecordingName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}.recording", self.role, self.incarnation)
    }
}

/// The maximum size of a recording, in bytes. The recorder omits all inputs that would exceed this size.
pub const MOST: usize = 256 << 20;
/// The number of recordings to keep for each role.
pub const INCARNATIONS: u64 = 8;
/// The size in bytes at which a block is written even if no message depends on the block.
const FULL_BLOCK: Limit = Limit::new(64 << 10, Site::ShortRecordings, 256);
/// The maximum number of records in one entry of a recording.
const RECORDS_PER_ENTRY: Limit = Limit::new(256, Site::ShortRecordings, 2);

/// Writes a recording of the inputs that an actor receives in one incarnation. By default, a recorder records nothing.
/// After an error, or once the recording is full, the recorder stops recording. The node never stops because of its
/// recording.
#[derive(Debug, Default)]
pub struct Recorder(Option<Writer>);

#[derive(Debug)]
struct Writer {
    name: String,
    medium: Box<dyn Medium>,
    environment: Environment,
    written: usize,
    most: usize,
    /// The next block, with reserved space for its header, and with the inputs so far.
    block: Vec<u8>,
    /// True if the block must be written before the next messages are sent.
    is_due: bool,
    digest: Digest,
}

impl Recorder {
    /// Starts to record an incarnation of this role, in a new file of at most `most` bytes in `folder`.
    pub fn begin(
        environment: &Environment,
        folder: &Path,
        me: &Me,
        most: usize,
    ) -> io::Result<Self> {
        environment.create_folder(folder)?;
        let (mut folder, role) = (environment.look_at_folder(folder), me.name().replace('/', "."));
        let names = folder.names()?;
        let lives = names.iter().filter_map(|name| RecordingName::parse(name));
        let lives: Vec<u64> =
            lives.filter(|name| name.role == role).map(|it| it.incarnation).collect();
        let incarnation = lives.iter().max().map_or(1, |last| last + 1);
        for old in lives.into_iter().filter(|old| old + INCARNATIONS <= incarnation) {
            folder.remove(&RecordingName { role: role.clone(), incarnation: old }.to_string())?;
        }
        let name = RecordingName { role, incarnation }.to_string();
        let mut writer = Writer {
            medium: folder.make(&name)?,
            name,
            environment: environment.clone(),
            written: 0,
            most,
            block: Vec::new(),
            is_due: false,
            digest: Digest::default(),
        };
        RecordedBlock::begin(&mut writer.block);
        writer.add(&RecordedInput::Incarnation(me.cluster().digest().0, me.name()))?;
        Ok(Recorder(Some(writer)))
    }

    fn with(&mut self, act: impl FnOnce(&mut Writer) -> io::Result<()>) {
        let Some(writer) = &mut self.0 else { return };
        if let Err(error) = act(writer) {
            tracing::warn!("{} ends here: {error}", writer.name);
            self.0 = None;
        }
    }

    /// Stops recording, because the next input is too large.
    pub fn stop_recording(&mut self) {
        self.with(Writer::stop_recording);
        self.0 = None;
    }

    /// Adds the start of the actor to the recording, with the records that the actor found on disk. An incarnation that
    /// begins with a snapshot is not recorded.
    pub fn start(&mut self, storage: Option<&Storage>) {
        let mut found = storage.iter().flat_map(|storage| &storage.0);
        if found.any(|record| matches!(record, Record::Snapshot(_) | Record::Machine(_))) {
            return self.stop_recording();
        }
        self.with(|writer| {
            let per_entry = writer.environment.buggify().limit(RECORDS_PER_ENTRY);
            for records in storage.iter().flat_map(|storage| storage.0.chunks(per_entry)) {
                writer.add(&RecordedInput::Found(records.to_vec()))?;
            }
            writer.add(&RecordedInput::Start(storage.is_some()))?;
            writer.add(&RecordedInput::Contact)
        });
    }

    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    pub fn time_out(&mut self, timer: Timer) {
        self.with(|writer| writer.add(&RecordedInput::TimedOut(timer)));
    }

    pub fn interrupt(&mut self, interruption: Interruption) {
        self.with(|writer| writer.add(&RecordedInput::Interrupted(interruption)));
    }

    pub fn hear_request(&mut self, from: Id, request: CommandRef<'_>) {
        if self.is_on() {
            self.hear(from, &Message::Request(request.to_command()));
        }
    }

    /// A snapshot is too large, and ends the recording.
    #[inline]
    pub fn hear(&mut self, from: Id, message: &Message) {
        match message.parts().1 {
            _ if !self.is_on() => {}
            Message::Snapshot(_) => self.stop_recording(),
            _ => self
                .with(|writer| writer.add(&RecordedInput::Heard(number_of(from), message.clone()))),
        }
    }

    pub fn note<'a>(
        &mut self,
        effects: impl Iterator<Item = &'a Command<Message, Timer, (), Storage>> + Clone,
    ) {
        self.with(|writer| {
            writer.is_due = writer.is_due || effects.clone().any(needs_explanation);
            writer.digest.add(effects);
            Ok(())
        });
    }

    /// Ends a turn after its records have become durable. The recorder writes the block to the file if a message
    /// depends on it. Otherwise the block may continue to grow in the next turn.
    pub fn end_turn(&mut self) {
        self.with(|writer| {
            let is_full = writer.block.len() >= writer.environment.buggify().limit(FULL_BLOCK);
            if writer.is_due || is_full { writer.write_block() } else { Ok(()) }
        });
    }
}

/// True if other members will notice this effect, and only the recording can explain why the effect happened. A vote
/// needs no explanation from the recording, because the journal contains the vote.
fn needs_explanation(effect: &Command<Message, Timer, (), Storage>) -> bool {
    match effect {
        Command::Send(_, Message::Accepted(_)) => false,
        Command::Send(to, _) => Party::of(*to) != Party::Client,
        _ => false,
    }
}

impl Writer {
    fn add(&mut self, input: &RecordedInput) -> io::Result<()> {
        self.write(&Entry::Input(Cow::Borrowed(input)))
    }

    fn write(&mut self, entry: &Entry<'_>) -> io::Result<()> {
        let room = self.most.saturating_sub(self.written + self.block.len());
        codec::encode(entry, room, &mut self.block).map_err(|error| match error {
            codec::EncodeError::TooLong(_) => {
                let most = self.most >> 20;
                let _ = self.stop_recording();
                io::Error::new(
                    io::ErrorKind::FileTooLarge,
                    format!("it has {most} MiB; the next start of the member begins another"),
                )
            }
            error => io::Error::other(error.to_string()),
        })
    }

    /// Marks the recording as full, and stops recording.
    fn stop_recording(&mut self) -> io::Result<()> {
        RecordedBlock::begin(&mut self.block);
        self.digest.take();
        let full = Entry::Input(Cow::Borrowed(&RecordedInput::Full));
        codec::encode(&full, self.most, &mut self.block)
            .map_err(|error| io::Error::other(error.to_string()))?;
        self.write_block()
    }

    fn write_block(&mut self) -> io::Result<()> {
        self.is_due = false;
        let digest = self.digest.take();
        RecordedBlock::finish(&mut self.block, self.environment.since_1970(), digest);
        self.medium.write_at(self.written, &self.block)?;
        self.written += self.block.len();
        RecordedBlock::begin(&mut self.block);
        Ok(())
    }
}
