//! Frames: a header with its messages. [QUIC](crate::net::quic) carries each frame whole.
//!
//! ```text
//! 0..4    CRC-32 of all bytes that follow
//! 4..6    the kind of the contents: "sy" protocol messages, "si" status request, "sr" report,
//!         "sh" handshake, "sn" notice, "st" transfer of a snapshot, "sl" messages of the log,
//!         "sg" gossip message, "sc" receipts
//! 6       version of the protocol
//! 7..23   digest of the cluster's identity
//! 23..26  the sender: its role, and its index among the members with that role (u16)
//! 26..29  the addressee, in the same form
//! 29..31  the channel of the client that sends or gets the frame (u16)
//! 31..35  of a role: the low bits of its incarnation (u32)
//! 35..43  of a role: the entry count of its journal (u64)
//! 43..45  of a role: the duration of its slowest recent disk sync, in milliseconds (u16)
//! 45..49  of a client: the milliseconds for which it will wait for answers, or 0 (u32)
//! 49..53  of a client: 1 more than the last epoch that it knows, or 0 (u32)
//! 53..    one or more messages, each written by the codec
//! ```
//!
//! All numbers are little-endian. Decoding malformed bytes results in an error, but never in a panic. All kinds of
//! frames have the same header, so a receiver knows the sender, the addressee, the cluster and the kind before it
//! decodes the contents.
//!
//! **Architecture invariant: members recognise each other by the header, and never by the source address.** That
//! address only says where answers can go.
//!
//! **Architecture invariant: every byte from outside is hostile.** A datagram with one wrong bit is dropped and
//! counted, and all sizes in it have limits.

pub mod certificates;
pub mod datagram;
pub mod gossip;
pub mod introduction;
pub mod keys;
pub mod log;
pub mod me;
pub mod notice;
pub mod receipt;
pub mod requests;
pub mod trial;

use std::marker::PhantomData;
use std::net::SocketAddr;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_base::codec::checksum::crc;
use synod_base::codec::{self, DecodeError, EncodeError};
use synod_paxos::Message;
use synod_paxos::limits::{MAX_DATAGRAM, MAX_FRAME};
use thiserror::Error;

use self::datagram::Datagram;
use crate::membership::VERSION;
use crate::membership::identity::{ClusterDigest, DIGEST};
use crate::membership::party::{MAX_CHANNEL, PARTY, Party};

/// A type of message that is sent in frames.
pub trait Framed: Serialize + DeserializeOwned {
    const KIND: Kind;

    /// Appends the encoded message to a frame.
    fn write(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        codec::encode(self, BODY, out)
    }

    /// Decodes a message, and removes it from the front of `bytes`.
    fn take(bytes: &mut &[u8]) -> Result<Self, DecodeError> {
        codec::take(bytes)
    }
}

impl Framed for Message {
    const KIND: Kind = Kind::Protocol;

    #[inline]
    fn write(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        if requests::write(self, out) { Ok(()) } else { codec::encode(self, BODY, out) }
    }

    #[inline]
    fn take(bytes: &mut &[u8]) -> Result<Self, DecodeError> {
        requests::take_reply(bytes).map_or_else(|| codec::take(bytes), Ok)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Protocol,
    StatusRequest,
    Report,
    Handshake,
    /// The frame contains a notice, which is the answer to a stranger.
    Notice,
    /// The frame contains a message about a snapshot file.
    Transfer,
    Log,
    Gossip,
    Receipts,
    Introduction,
}

impl Kind {
    pub const ALL: [Kind; 10] = [
        Kind::Protocol,
        Kind::StatusRequest,
        Kind::Report,
        Kind::Handshake,
        Kind::Notice,
        Kind::Transfer,
        Kind::Log,
        Kind::Gossip,
        Kind::Receipts,
        Kind::Introduction,
    ];

    /// The kind that a frame claims to have. Nothing is checked.
    pub fn of(frame: &[u8]) -> Option<Kind> {
        Kind::ALL.into_iter().find(|kind| frame.get(4..6) == Some(&kind.name()))
    }

    const fn name(self) -> [u8; 2] {
        match self {
            Kind::Protocol => *b"sy",
            Kind::StatusRequest => *b"si",
            Kind::Report => *b"sr",
            Kind::Handshake => *b"sh",
            Kind::Notice => *b"sn",
            Kind::Transfer => *b"st",
            Kind::Log => *b"sl",
            Kind::Gossip => *b"sg",
            Kind::Receipts => *b"sc",
            Kind::Introduction => *b"sw",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    pub cluster: ClusterDigest,
    pub from: Party,
    pub to: Party,
    /// Tells apart the clients that share a socket: see [`local`](crate::net::local). An answer repeats it.
    pub channel: u16,
    /// The low bits of the name of the sender's incarnation; see [`handshake`](crate::host::membership::admission).
    pub incarnation: u32,
    /// The entry count of the sender's journal, which is the number of entries ever written to it. Records become
    /// durable before messages are sent, so a journal of this entry count contains all records on which the messages in
    /// the frame depend.
    pub entry_count: u64,
    /// The duration of the sender's slowest recent disk sync, in milliseconds.
    pub sync: u16,
    /// How long a client will wait for answers to this frame, in milliseconds; 0 if it does not say.
    pub timeout_millis: u32,
    /// The last epoch that a client knows; `None` if it does not follow changes of members.
    pub epoch: Option<u32>,
}

impl Header {
    /// The header of frames without a cluster. Notices have this header, and so do the messages that Stateright's
    /// runtime exchanges between plain addresses.
    pub const NOBODYS: Header = Header {
        cluster: ClusterDigest([0; DIGEST]),
        from: Party::Client,
        to: Party::Client,
        incarnation: 0,
        entry_count: 0,
        sync: 0,
        channel: 0,
        timeout_millis: 0,
        epoch: None,
    };

    /// Returns this header of a client, which will wait for answers to the frame for at most `timeout`.
    pub fn with_timeout(self, timeout: Duration) -> Header {
        Header { timeout_millis: millis(timeout), ..self }
    }

    /// Returns how long a client will wait for answers to its frame; `None` if it does not say.
    pub fn timeout(&self) -> Option<Duration> {
        (self.timeout_millis != 0).then(|| Duration::from_millis(self.timeout_millis.into()))
    }
}

/// Returns a duration in whole milliseconds, rounded up to at least one.
fn millis(duration: Duration) -> u32 {
    let seconds = u32::try_from(duration.as_secs()).unwrap_or(u32::MAX);
    seconds.saturating_mul(1000).saturating_add(duration.subsec_nanos().div_ceil(1_000_000)).max(1)
}

/// The number of bytes before the digest, which contain the checksum, the kind and the version.
const PREFIX: usize = 7;
/// The number of bytes before the first message of a frame.
pub const HEADER: usize = PREFIX + DIGEST + 2 * PARTY + 2 + 4 + 8 + 2 + 4 + 4;

/// The size up to which a frame needs no stream, in bytes. With QUIC's overhead it fills a packet that each path carries.
pub const SMALL_FRAME: usize = 1200 - 38;

/// The maximum size of a frame with several messages, in bytes. It is large enough to spread the cost of a frame over
/// many messages.
pub const BUNDLE: usize = 16 * 1024;

/// How large a frame with several messages may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Width {
    /// It fits into one packet, and so waits for no other.
    Narrow,
    /// It takes a stream, whose packets share their system calls.
    Wide,
}

impl Width {
    pub fn bytes(self) -> usize {
        if self == Width::Wide { BUNDLE } else { SMALL_FRAME }
    }
}

/// The reason why bytes are not a valid frame, or why a message does not fit into a frame.
#[derive(Debug, Error)]
pub enum WireError {
    /// There are fewer bytes than a header has.
    #[error("{0} bytes are too few for a frame")]
    Short(usize),
    /// The bytes have another format, or have changed on the way.
    #[error("not a frame: the checksum is wrong")]
    Checksum,
    /// The frame has an unsupported version of the format.
    #[error("a frame has version {0} of the protocol, and this program speaks version {VERSION}")]
    Version(u8),
    #[error("the header cannot be read")]
    Header,
    #[error("a frame of kind {0:?}, which is not expected here")]
    Kind(Kind),
    #[error("the frame cannot be decoded: {0}")]
    Decode(#[from] DecodeError),
    /// The frame contains several messages where only one is expected.
    #[error("{0} messages in a frame that should hold one")]
    Count(usize),
    /// The message cannot be encoded, or is larger than any frame.
    #[error("the message cannot be encoded: {0}")]
    Encode(#[from] EncodeError),
    /// An actor tried to save a record under Stateright's runtime, which cannot save records safely.
    #[error("nothing may be saved here: memory only")]
    NoStorage,
    #[error("{0} bytes are more than the {MAX_FRAME} of a frame")]
    TooLarge(usize),
}

/// The maximum size of all messages in a frame, in bytes.
pub(super) const BODY: usize = MAX_FRAME - HEADER;

/// A frame that is being filled with messages to one destination.
#[derive(Debug)]
pub struct Frame<T = Message> {
    header: Header,
    /// The maximum size of a frame with several messages, in bytes.
    bundle: usize,
    /// The reserved space for the header, followed by the messages. The frame's buffer is empty before the first
    /// message.
    bytes: Vec<u8>,
    holds: PhantomData<T>,
}

impl<T: Framed> Frame<T> {
    /// Creates an empty frame. Several messages can share the frame up to a size of `bundle` bytes, but a single
    /// message may be larger.
    pub fn new(header: Header, bundle: usize) -> Self {
        Frame { header, bundle, bytes: Vec::new(), holds: PhantomData }
    }

    pub fn set_header(&mut self, header: Header) {
        self.header = header;
    }

    /// Adds a message to the frame. If the message does not fit, the message starts the next frame, and the bytes of
    /// the full frame are returned.
    #[inline]
    pub fn push(&mut self, message: &T) -> Result<Option<Vec<u8>>, WireError> {
        let end = self.end();
        message.write(&mut self.bytes)?;
        let is_full = end > HEADER && self.bytes.len() > self.bundle;
        Ok(if is_full { self.close_at(end) } else { None })
    }

    /// The offset at which the next message begins.
    #[inline]
    fn end(&mut self) -> usize {
        if self.bytes.is_empty() {
            self.bytes = Vec::with_capacity(codec::USUAL);
            self.bytes.extend_from_slice(&[0; HEADER]);
        } else if self.bytes.capacity() < self.bundle.min(BUNDLE / 2) {
            self.bytes.reserve_exact(self.bundle.min(BUNDLE / 2));
        }
        self.bytes.len()
    }

    /// Moves the last message, which begins at `end`, to the next frame. Returns the bytes of the full frame.
    fn close_at(&mut self, end: usize) -> Option<Vec<u8>> {
        let mut next = Vec::with_capacity(self.bytes.len());
        next.resize(HEADER, 0);
        next.extend_from_slice(self.bytes.get(end..)?);
        self.bytes.truncate(end);
        seal(T::KIND, self.header, std::mem::replace(&mut self.bytes, next))
    }

    /// Returns the bytes of the frame, and empties it. Returns `None` if the frame contains no message.
    pub fn finish(&mut self) -> Option<Vec<u8>> {
        seal(T::KIND, self.header, std::mem::take(&mut self.bytes))
    }
}

/// Writes the header into the reserved space at the start of `bytes`. Returns `None` if no message follows the header.
pub(crate) fn seal(kind: Kind, header: Header, mut bytes: Vec<u8>) -> Option<Vec<u8>> {
    if bytes.len() <= HEADER {
        return None;
    }
    let [one, two] = kind.name();
    let mut rest = bytes.get_mut(4..HEADER)?;
    let mut put =
        |field: &[u8]| rest.split_off_mut(..field.len()).map(|it| it.copy_from_slice(field));
    put(&[one, two, VERSION])?;
    put(&header.cluster.0)?;
    put(&header.from.encode())?;
    put(&header.to.encode())?;
    put(&header.channel.to_le_bytes())?;
    put(&header.incarnation.to_le_bytes())?;
    put(&header.entry_count.to_le_bytes())?;
    put(&header.sync.to_le_bytes())?;
    put(&header.timeout_millis.to_le_bytes())?;
    put(&header.epoch.map_or(0, |epoch| epoch.saturating_add(1)).to_le_bytes())?;
    write_checksum(&mut bytes);
    Some(bytes)
}

fn write_checksum(frame: &mut [u8]) {
    if let Some((checksum, checked)) = frame.split_first_chunk_mut() {
        *checksum = crc(&[checked]).to_le_bytes();
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Opened<'a> {
    pub kind: Kind,
    pub header: Header,
    /// The bytes after the header, of which there is at least one.
    pub(super) body: &'a [u8],
}

/// A datagram that owns its bytes, with a decoded header.
#[derive(Clone, Debug)]
pub struct OpenedDatagram {
    /// The source address of the datagram, which may be forged.
    pub from: SocketAddr,
    kind: Kind,
    header: Header,
    bytes: Vec<u8>,
}

impl OpenedDatagram {
    pub fn new(datagram: Datagram) -> Result<Self, WireError> {
        let Datagram { from, bytes, .. } = datagram;
        let Opened { kind, header, .. } = open(&bytes)?;
        Ok(OpenedDatagram { from, kind, header, bytes })
    }

    pub fn opened(&self) -> Opened<'_> {
        let body = self.bytes.get(HEADER..).unwrap_or_default();
        Opened { kind: self.kind, header: self.header, body }
    }
}

/// The sender that a frame claims to have. Nothing is checked.
pub(crate) fn sender(bytes: &[u8]) -> Option<Party> {
    Party::decode(*bytes.get(PREFIX + DIGEST..)?.first_chunk()?)
}

/// The addressee that a frame names. Nothing is checked.
pub(crate) fn addressee(bytes: &[u8]) -> Option<Party> {
    Party::decode(*bytes.get(PREFIX + DIGEST + PARTY..)?.first_chunk()?)
}

/// The channel that a frame names; 0 if it is too short. Nothing is checked.
pub(crate) fn channel(bytes: &[u8]) -> u16 {
    let field = bytes.get(PREFIX + DIGEST + 2 * PARTY..).and_then(<[u8]>::first_chunk);
    field.map_or(0, |field| u16::from_le_bytes(*field))
}

/// Checks the checksum of a frame, and decodes the header. The messages in the frame are decoded later.
pub fn open(bytes: &[u8]) -> Result<Opened<'_>, WireError> {
    if bytes.len() > MAX_FRAME {
        return Err(WireError::TooLarge(bytes.len()));
    }
    let short = WireError::Short(bytes.len());
    let Some((checksum, checked)) = bytes.split_first_chunk::<4>() else { return Err(short) };
    if bytes.len() <= HEADER {
        return Err(short);
    }
    if *checksum != crc(&[checked]).to_le_bytes() {
        return Err(WireError::Checksum);
    }
    match checked.get(2) {
        Some(&VERSION) => read_header(checked).ok_or(WireError::Header),
        version => Err(WireError::Version(version.copied().unwrap_or_default())),
    }
}

/// Decodes the bytes after the checksum.
#[inline]
fn read_header(checked: &[u8]) -> Option<Opened<'_>> {
    let (name, rest) = checked.split_first_chunk::<2>()?;
    let (_version, rest) = rest.split_first()?;
    let (digest, rest) = rest.split_first_chunk()?;
    let (from, rest) = rest.split_first_chunk()?;
    let (to, rest) = rest.split_first_chunk()?;
    let (channel, rest) = rest.split_first_chunk()?;
    let (incarnation, rest) = rest.split_first_chunk()?;
    let (entry_count, rest) = rest.split_first_chunk()?;
    let (sync, rest) = rest.split_first_chunk()?;
    let (timeout, rest) = rest.split_first_chunk()?;
    let (epoch, body) = rest.split_first_chunk()?;
    let header = Header {
        cluster: ClusterDigest(*digest),
        from: Party::decode(*from)?,
        to: Party::decode(*to)?,
        channel: Some(u16::from_le_bytes(*channel)).filter(|channel| *channel <= MAX_CHANNEL)?,
        incarnation: u32::from_le_bytes(*incarnation),
        entry_count: u64::from_le_bytes(*entry_count),
        sync: u16::from_le_bytes(*sync),
        timeout_millis: u32::from_le_bytes(*timeout),
        epoch: u32::from_le_bytes(*epoch).checked_sub(1),
    };
    let kind = Kind::ALL.into_iter().find(|kind| kind.name() == *name)?;
    Some(Opened { kind, header, body })
}

impl<'a> Opened<'a> {
    pub fn body(&self) -> &'a [u8] {
        self.body
    }

    pub fn messages<T: Framed>(&self) -> Result<Vec<T>, WireError> {
        if self.kind != T::KIND {
            return Err(WireError::Kind(self.kind));
        }
        let bundled = self.body.len().min(BUNDLE);
        let mut messages = Vec::with_capacity(bundled.div_ceil(size_of::<T>().max(1)));
        let mut body = self.body;
        while !body.is_empty() {
            // Many small messages would take much more memory than their frame.
            if self.body.len() - body.len() > MAX_DATAGRAM {
                return Err(WireError::Count(messages.len() + 1));
            }
            messages.push(T::take(&mut body)?);
        }
        Ok(messages)
    }

    /// Decodes the only message of the frame. Returns an error if the frame contains several messages.
    pub fn message<T: Framed>(&self) -> Result<T, WireError> {
        let mut messages = self.messages()?;
        match (messages.pop(), messages.len()) {
            (Some(message), 0) => Ok(message),
            (_, more) => Err(WireError::Count(more + 1)),
        }
    }
}

pub fn encode_one<T: Framed>(header: Header, message: &T) -> Result<Vec<u8>, WireError> {
    let mut frame = Frame::new(header, BUNDLE);
    frame.push(message)?;
    frame.finish().ok_or(WireError::Short(0))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use proptest::prelude::*;
    use synod_paxos::limits::{LARGEST_COMMAND, MAX_COMMAND, MAX_REPLY, PAGE};
    use synod_paxos::payload::Payload;
    use synod_paxos::{
        AcceptorId, Answer, Ballot, ClientId, Command, Decree, Done, Instance, LeaderId, RequestId,
        Vote,
    };

    use super::*;
    use crate::fixtures::samples::message_of_seed;
    use crate::status::StatusRequest;

    fn messages() -> impl Strategy<Value = Message> {
        any::<u64>().no_shrink().prop_map(message_of_seed)
    }

    const HEADERS: Header = Header {
        channel: 9,
        timeout_millis: 500,
        epoch: Some(0),
        cluster: ClusterDigest(*b"identity of test"),
        from: Party::Leader(LeaderId(2)),
        to: Party::Acceptor(AcceptorId(1)),
        incarnation: 1 << 31,
        entry_count: 1 << 40,
        sync: 300,
    };

    fn decode<T: Framed>(bytes: &[u8]) -> Result<Vec<T>, WireError> {
        open(bytes)?.messages()
    }

    /// A header and some bytes, with a correct checksum.
    fn sealed(header: &[u8], body: &[u8]) -> Vec<u8> {
        let checked = [header, body].concat();
        [&crc(&[&checked]).to_le_bytes(), &checked[..]].concat()
    }

    fn frames(messages: &[Message]) -> Vec<Vec<u8>> {
        let mut frame = Frame::new(HEADERS, BUNDLE);
        let mut full: Vec<_> =
            messages.iter().filter_map(|message| frame.push(message).unwrap()).collect();
        full.extend(frame.finish());
        full
    }

    proptest! {
        #[test]
        fn frames_round_trip(
            messages in proptest::collection::vec(messages(), 0..200),
        ) {
            let frames = frames(&messages);
            prop_assert!(frames.iter().all(|frame| frame.len() <= MAX_DATAGRAM));
            let decoded: Vec<_> = frames.iter().flat_map(|f| decode::<Message>(f).unwrap()).collect();
            prop_assert_eq!(decoded, messages);
        }

        /// Messages must be encoded to the same bytes as in the previous version of the program.
        #[test]
        fn the_bytes_are_those_of_bincode(
            message in messages(),
            at in any::<prop::sample::Index>(),
            byte in any::<u8>(),
        ) {
            let standard = bincode::config::standard();
            let mut bytes = bincode::serde::encode_to_vec(&message, standard).unwrap();
            prop_assert_eq!(&codec::to_vec(&message, BODY).unwrap(), &bytes);
            let at = at.index(bytes.len().min(60));
            bytes[at] = byte;
            // Without a limit, bincode allocates as much as a length says.
            let limited = standard.with_limit::<{ 1 << 24 }>();
            let theirs = bincode::serde::decode_from_slice::<Message, _>(&bytes, limited).ok();
            let mut rest = &*bytes;
            let ours = codec::take::<Message>(&mut rest).ok();
            prop_assert_eq!(ours.map(|ours| (ours, bytes.len() - rest.len())), theirs);
        }

        #[test]
        fn a_flipped_bit_is_noticed(message in messages(), bit in any::<prop::sample::Index>()) {
            let mut bytes = encode_one(HEADERS, &message).unwrap();
            let bit = bit.index(bytes.len() * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(decode::<Message>(&bytes).is_err());
        }

        #[test]
        fn a_truncated_frame_is_noticed(message in messages(), at in any::<prop::sample::Index>()) {
            let bytes = encode_one(HEADERS, &message).unwrap();
            prop_assert!(decode::<Message>(&bytes[..at.index(bytes.len())]).is_err());
        }

        #[test]
        fn no_bytes_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            prop_assert!(decode::<Message>(&bytes).is_err());
            let good = encode_one(HEADERS, &Message::Nack {
                ballot: Ballot::NONE,
                promised: Ballot::NONE,
            }).unwrap();
            let _: Result<Vec<Message>, _> = decode(&sealed(&good[4..HEADER], &bytes));
            let _: Result<Vec<Message>, _> = decode(&sealed(&[], &bytes));
        }
    }

    #[test]
    fn the_largest_page_of_the_usual_commands_fits_a_datagram() {
        let payload = vec![0; MAX_COMMAND].into();
        let client = ClientId { lease_start: Instance(u64::MAX), number: u128::MAX };
        let id = RequestId { client, sequence: u64::MAX };
        let decree = Decree::Command(Command { id, acknowledged: u64::MAX, payload });
        let count = PAGE.div_ceil(decree.size());
        let last = Instance(u64::MAX);
        let ballot = Ballot { round: u32::MAX, leader: LeaderId(u16::MAX) };
        let vote = Vote { instance: last, ballot, decree: decree.clone() };
        let promise = Message::Promise {
            ballot,
            from: last,
            votes: vec![vote; count],
            next: Some(last),
            end: None,
        };
        assert!(encode_one(HEADERS, &promise).unwrap().len() <= MAX_DATAGRAM);
        let chosen = Message::Chosen {
            first: last,
            decrees: vec![decree; count].into_iter().collect(),
            until: last,
        };
        assert!(encode_one(HEADERS, &chosen).unwrap().len() <= MAX_DATAGRAM);
    }

    #[test]
    fn the_longest_reply_fits_a_datagram() {
        let client = ClientId { lease_start: Instance(u64::MAX), number: u128::MAX };
        let id = RequestId { client, sequence: u64::MAX };
        let answer = Answer::Reply(vec![0; MAX_REPLY].into());
        let instance = Instance(u64::MAX);
        let done = Done { instance, position: u64::MAX, answer };
        let reply = Message::Reply { id, done };
        assert!(encode_one(HEADERS, &reply).unwrap().len() <= MAX_DATAGRAM);
    }

    #[test]
    fn a_page_of_the_smallest_decrees_fits_a_frame_even_if_the_largest_ends_it() {
        let ballot = Ballot { round: u32::MAX, leader: LeaderId(u16::MAX) };
        let vote = Vote { instance: Instance(u64::MAX), ballot, decree: Decree::Noop };
        let count = PAGE.div_ceil(Decree::Noop.size());
        let (from, next) = (Instance(u64::MAX), None);
        let payload = Payload::encode(
            vec![0xff; LARGEST_COMMAND].into(),
            Some(synod_paxos::Term::new(0, Default::default())),
        );
        let largest =
            Decree::Command(Command { id: RequestId::default(), acknowledged: 0, payload });
        let mut votes = vec![vote.clone(); count];
        votes.push(Vote { decree: largest, ..vote });
        let promise = Message::Promise { ballot, from, votes, next, end: None };
        assert!(encode_one(HEADERS, &promise).unwrap().len() <= MAX_FRAME);
    }

    /// A receiver can read the longest message that can be sent, and longer messages are refused.
    #[test]
    fn a_message_fits_a_frame_to_the_byte() {
        let request = |payload: usize| {
            let payload = vec![7; payload].into();
            Message::Request(Command { id: RequestId::default(), acknowledged: 0, payload })
        };
        let fixed = codec::to_vec(&request(1 << 20), BODY).unwrap().len() - (1 << 20);
        for less in 0..2 {
            let message = request(BODY - fixed - less);
            let frame = encode_one(HEADERS, &message).unwrap();
            assert_eq!(frame.len(), MAX_FRAME - less);
            assert_eq!(
                open(&frame).unwrap().message::<Message>().ok().map(|it| it == message),
                Some(true)
            );
        }
        for more in 1..3 {
            let error = encode_one(HEADERS, &request(BODY - fixed + more)).unwrap_err();
            assert!(matches!(error, WireError::Encode(EncodeError::TooLong(BODY))), "{error}");
            let read = decode::<Message>(&vec![0; MAX_FRAME + more]);
            assert_matches!(read, Err(WireError::TooLarge(_)));
        }
    }

    #[test]
    fn only_a_single_message_makes_a_frame_large() {
        let request = Command { id: RequestId::default(), acknowledged: 0, payload: [].into() };
        let one = codec::to_vec(&Message::Request(request), BODY).unwrap();
        let header = &encode_one(HEADERS, &StatusRequest::Panics).unwrap()[4..HEADER];
        let header = [&Kind::Protocol.name(), &header[2..]].concat();
        let flood = one.repeat(MAX_DATAGRAM);
        assert_matches!(decode::<Message>(&sealed(&header, &flood)), Err(WireError::Count(_)));
        assert!(requests::commands(&flood).is_none());
    }

    #[test]
    fn several_messages_are_not_one() {
        let from = Instance(0);
        let prepare = Message::Prepare { ballot: Ballot::NONE, from, pages: 1 };
        let frames = frames(&[prepare.clone(), prepare]);
        let one = open(&frames[0]).unwrap().message::<Message>();
        assert_matches!(one, Err(WireError::Count(2)));
    }

    #[test]
    fn headers_round_trip_and_errors_name_other_versions_and_kinds() {
        let prepare = Message::Prepare { ballot: Ballot::NONE, from: Instance(0), pages: 1 };
        let bytes = encode_one(HEADERS, &prepare).unwrap();
        let opened = open(&bytes).unwrap();
        assert_eq!((opened.kind, opened.header), (Kind::Protocol, HEADERS));
        let changed = |at: usize, byte: u8| {
            let mut bytes = bytes.clone();
            bytes[at] = byte;
            open(&sealed(&bytes[4..], &[])).map(|opened| opened.kind)
        };
        assert_matches!(changed(6, 1), Err(WireError::Version(1)));
        assert_matches!(changed(4, b'z'), Err(WireError::Header));
        assert!(matches!(changed(23, 9), Err(WireError::Header)), "no such role");
        assert_matches!(changed(5, b'i'), Ok(Kind::StatusRequest));
        assert_matches!(opened.messages::<StatusRequest>(), Err(WireError::Kind(Kind::Protocol)));
        assert_matches!(open(&bytes[..HEADER]), Err(WireError::Short(HEADER)));
    }
}
