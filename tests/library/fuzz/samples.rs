//! Random valid values of all types that the decoders read.

use crate::env::counters::Counts;
use crate::host::handshake::Handshake;
use crate::machine::kv::{KvCommand, KvReply};
use crate::membership::identity::{ClusterId, ClusterIdentity, Founder};
use crate::net::udp::Network;
use crate::paxos::limits::{MAX_COMMAND, MAX_DATAGRAM, MAX_REPLY, PAGE};
use crate::paxos::{
    AcceptorId, Answer, Ballot, Batch, ClientId, Command, Decree, Done, Epoch, Instance, LeaderId,
    Message, Record, Refusal, RequestId, Vote,
};
use crate::status::{
    AcceptorStatus, BacklogReport, LeaderStatus, Noticed, Page, Report, RoleStatus, SlowDisk,
    Status, StatusRequest, StoreStatus, Versions,
};
use crate::status::{HealthState, MachineDigest, RoleFinding, Work, topic};
use crate::storage::history_hash::HistoryDigest;
use crate::storage::journal::JournalStats;
use crate::storage::journal::identity::JournalId;
use crate::storage::journal::peers::Remembered;
use crate::wire::notice::Notice;
use fastrand::Rng;
use serde::Serialize;
use serde_bytes::ByteBuf;

const EACH: usize = 1000;

pub(crate) struct Samples {
    pub(crate) messages: Vec<Message>,
    pub(crate) inquiries: Vec<StatusRequest>,
    pub(crate) reports: Vec<Report>,
    pub(crate) handshakes: Vec<Handshake>,
    pub(crate) notices: Vec<Notice>,
    pub(crate) commands: Vec<KvCommand>,
    pub(crate) replies: Vec<KvReply>,
    /// Lists of byte strings. A ledger stores such a list, and a key-value store uses the strings as keys.
    pub(crate) lists: Vec<Vec<Vec<u8>>>,
    pub(crate) records: Vec<Vec<Record>>,
    pub(crate) clusters: Vec<String>,
}

pub(crate) fn samples(seed: u64) -> Samples {
    let random = &mut Rng::with_seed(seed);
    Samples {
        messages: some(random, message),
        inquiries: some(random, inquiry),
        reports: some(random, report),
        handshakes: some(random, handshake),
        notices: some(random, notice),
        commands: some(random, kv_command),
        replies: some(random, kv_reply),
        lists: some(random, |random| many(random, 20, bytes)),
        records: some(random, |random| many(random, 40, record)),
        clusters: some(random, |random| identity(random).to_string()),
    }
}

pub(crate) fn encoded(value: &impl Serialize) -> Vec<u8> {
    bincode::serde::encode_to_vec(value, bincode::config::standard()).unwrap()
}

fn some<T>(random: &mut Rng, one: impl Fn(&mut Rng) -> T) -> Vec<T> {
    (0..EACH).map(|_| one(random)).collect()
}

fn list<T>(random: &mut Rng, most: usize, one: impl Fn(&mut Rng) -> T) -> Vec<T> {
    let most = if random.u8(..16) == 0 { most } else { 4 };
    (0..random.usize(..=most)).map(|_| one(random)).collect()
}

/// Creates a list like `list`, but rarely a list with thousands of equal elements.
fn many<T: Clone>(random: &mut Rng, most: usize, one: impl Fn(&mut Rng) -> T) -> Vec<T> {
    match random.u8(..64) {
        0 => vec![one(random); random.usize(..3000)],
        _ => list(random, most, one),
    }
}

fn number(random: &mut Rng) -> u64 {
    random.u64(..) >> random.u32(..64)
}

/// Creates a random byte string, which is rarely long.
fn bytes(random: &mut Rng) -> Vec<u8> {
    let most = if random.u8(..64) == 0 { MAX_COMMAND / 4 } else { 60 };
    (0..random.usize(..=most)).map(|_| random.u8(..)).collect()
}

/// Creates a byte string like `bytes`, but sometimes one at the limit `max`, or at a limit of the encoding of lengths.
fn payload(random: &mut Rng, max: usize) -> Vec<u8> {
    match random.u8(..32) {
        0 => vec![7; random.choice([0, 250, 251, max - 1, max]).unwrap()],
        1 => vec![0; random.usize(..=max)],
        _ => bytes(random),
    }
}

/// Creates a list that ends at the latest with the item that fills a page.
fn page<T>(random: &mut Rng, one: impl Fn(&mut Rng) -> T, size: impl Fn(&T) -> usize) -> Vec<T> {
    let mut items = list(random, 200, one);
    let mut left = PAGE;
    items.retain(|item| {
        let fits = left > 0;
        left = left.saturating_sub(size(item));
        fits
    });
    items
}

fn maybe<T>(random: &mut Rng, one: impl Fn(&mut Rng) -> T) -> Option<T> {
    random.bool().then(|| one(random))
}

fn instance(random: &mut Rng) -> Instance {
    Instance(number(random))
}

fn ballot(random: &mut Rng) -> Ballot {
    Ballot { round: number(random) as u32, leader: LeaderId(random.u16(..)) }
}

fn client_number(random: &mut Rng) -> u128 {
    random.u128(..) >> random.u32(..128)
}

fn id(random: &mut Rng) -> RequestId {
    let client = ClientId { lease_start: instance(random), number: client_number(random) };
    RequestId { client, sequence: number(random) }
}

fn command(random: &mut Rng) -> Command {
    let (id, acknowledged) = (id(random), number(random));
    Command { id, acknowledged, payload: payload(random, MAX_COMMAND).into() }
}

fn decree(random: &mut Rng) -> Decree {
    if random.bool() { Decree::Noop } else { Decree::Command(command(random)) }
}

fn vote(random: &mut Rng) -> Vote {
    Vote { instance: instance(random), ballot: ballot(random), decree: decree(random) }
}

fn batch(random: &mut Rng) -> Batch {
    let decrees = page(random, decree, Decree::size).into_iter().collect();
    Batch { ballot: ballot(random), first: instance(random), decrees }
}

fn record(random: &mut Rng) -> Record {
    match random.u8(..5) {
        0 => Record::Round(number(random) as u32),
        1 => Record::Promised(ballot(random)),
        2 => Record::Trimmed(instance(random)),
        _ => Record::Voted(vote(random)),
    }
}

/// Creates the decrees of a page. Some pages have only no-ops, which need the most memory compared with their encoded
/// size. A few pages are larger than leaders send, but still fit into a datagram.
fn decrees(random: &mut Rng) -> Vec<Decree> {
    match random.u8(..64) {
        0 => vec![Decree::Noop; random.usize(..MAX_DATAGRAM / Decree::Noop.size())],
        1..8 => vec![Decree::Noop; random.usize(..PAGE / Decree::Noop.size())],
        _ => page(random, decree, Decree::size),
    }
}

fn answer(random: &mut Rng) -> Answer {
    match random.u8(..5) {
        0 => Answer::TooLong(number(random)),
        2 => Answer::NotKept(number(random)),
        1 => Answer::Panicked,
        _ => Answer::Reply(payload(random, MAX_REPLY).into()),
    }
}

pub(crate) fn message_of_seed(seed: u64) -> Message {
    message(&mut Rng::with_seed(seed))
}

/// Creates a message that fits into a datagram.
fn message(random: &mut Rng) -> Message {
    let (one, two) = (ballot(random), ballot(random));
    let (from, until) = (instance(random), instance(random));
    match random.u8(..24) {
        0 => Message::Request(command(random)),
        1 => {
            let done = Done { instance: from, position: number(random), answer: answer(random) };
            Message::Reply { id: id(random), done }
        }
        2 => Message::Redirect { id: id(random), primary: maybe(random, |r| LeaderId(r.u16(..))) },
        3 => Message::Refused { id: id(random), reason: Refusal::Overloaded },
        4 => Message::Prepare { ballot: one, from, pages: number(random) as u32 },
        5 => {
            let votes = page(random, vote, |vote| vote.decree.size());
            Message::Promise {
                ballot: one,
                from,
                votes,
                next: maybe(random, instance),
                end: maybe(random, instance),
            }
        }
        6 => Message::Accept(batch(random)),
        7 => Message::Accepted(batch(random)),
        8 => Message::Nack { ballot: one, promised: two },
        9 => Message::Heartbeat { ballot: one, chosen: from },
        10 => Message::CatchUp { from, until },
        11 => Message::Open { number: client_number(random) },
        12 => Message::Opened(id(random).client),
        13 => {
            let primary = maybe(random, |r| LeaderId(r.u16(..)));
            Message::NotOpened { number: client_number(random), primary }
        }
        14 => Message::Candidacy { ballot: one },
        15 => Message::Handover { ballot: one },
        16 => Message::Kept { until },
        17 => Message::Trimmed { until },
        18 => message(random).into_parts().1.in_epoch(random.u32(1..)),
        19 => Message::Begin(Epoch {
            number: random.u32(..),
            begin: from,
            close: bytes(random).into(),
        }),
        20 => Message::NotBegun,
        21 => Message::Confirm { ballot: one, poll: random.u64(..) },
        22 => Message::Confirmed { ballot: one, poll: random.u64(..) },
        _ => Message::Chosen { first: from, decrees: decrees(random).into_iter().collect(), until },
    }
}

const KINDS: usize = 24;

fn kind_of(message: &Message) -> usize {
    match message {
        Message::Request(_) => 0,
        Message::Reply { .. } => 1,
        Message::Redirect { .. } => 2,
        Message::Refused { .. } => 3,
        Message::Prepare { .. } => 4,
        Message::Promise { .. } => 5,
        Message::Accept(_) => 6,
        Message::Accepted(_) => 7,
        Message::Nack { .. } => 8,
        Message::Candidacy { .. } => 9,
        Message::Heartbeat { .. } => 10,
        Message::CatchUp { .. } => 11,
        Message::Chosen { .. } => 12,
        Message::Open { .. } => 13,
        Message::Opened(_) => 14,
        Message::NotOpened { .. } => 15,
        Message::Handover { .. } => 16,
        Message::Kept { .. } => 17,
        Message::Trimmed { .. } => 18,
        Message::In { .. } => 19,
        Message::Begin(_) => 20,
        Message::NotBegun => 21,
        Message::Confirm { .. } => 22,
        Message::Confirmed { .. } => 23,
        Message::Snapshot(_) => unreachable!("it is fetched in pieces"),
    }
}

/// This test fails after someone adds a kind of message without a sample.
#[test]
fn every_kind_of_message_has_a_sample() {
    let mut random = Rng::with_seed(1);
    let tried = (0..1000).map(|_| kind_of(&message(&mut random)));
    assert_eq!(tried.collect::<std::collections::BTreeSet<_>>().len(), KINDS);
}

/// Otherwise one datagram could overflow the stack.
#[test]
fn a_message_names_only_one_epoch() {
    let once = crate::codec::to_vec(&Message::NotBegun.in_epoch(1), 100).unwrap();
    let bare = crate::codec::to_vec(&Message::NotBegun, 100).unwrap();
    for depth in [1, 2, 30_000] {
        let bytes = [once.strip_suffix(&*bare).unwrap().repeat(depth), bare.clone()].concat();
        assert_eq!(crate::codec::take::<Message>(&mut &*bytes).is_ok(), depth == 1);
    }
}

fn inquiry(random: &mut Rng) -> StatusRequest {
    match random.u8(..6) {
        0 => StatusRequest::Status,
        1 => StatusRequest::Log(instance(random)),
        2 => StatusRequest::Versions,
        3 => StatusRequest::Noticed,
        4 => StatusRequest::MachineDigest(instance(random)),
        _ => StatusRequest::Digest(instance(random)),
    }
}

fn journal(random: &mut Rng) -> JournalStats {
    let (bytes, syncs) = (number(random), number(random));
    let last_sync_ms_ago = maybe(random, number);
    JournalStats { bytes, syncs, last_sync_ms_ago, ..JournalStats::default() }
}

fn noticed(random: &mut Rng) -> Noticed {
    let slow_disk =
        maybe(random, |random| SlowDisk { sync_ms: number(random), seconds: number(random) });
    let silent = list(random, 9, |random| (AcceptorId(random.u8(..)), number(random)));
    let store =
        maybe(random, |random| StoreStatus { bytes: number(random), limit: number(random) });
    let refused = list(random, 3, |random| format!("n{}/leader", random.u8(..)));
    Noticed { slow_disk, silent, store, refused, ..Noticed::default() }
}

fn finding(random: &mut Rng) -> RoleFinding {
    let state = if random.bool() { HealthState::Degraded } else { HealthState::Down };
    RoleFinding::new(topic::BEHIND, "stuck", state, "word ".repeat(random.usize(..9)))
}

fn report(random: &mut Rng) -> Report {
    if random.u8(..16) == 0 {
        return Report::Findings(list(random, 3, finding));
    }
    if random.u8(..16) == 0 {
        let backlog = BacklogReport { applied: instance(random), window: number(random) };
        return if random.bool() { Report::Backlog(backlog) } else { Report::SlowDisk };
    }
    if random.u8(..16) == 0 {
        return Report::MachineDigest(MachineDigest {
            at: instance(random),
            digest: number(random),
        });
    }
    if random.u8(..16) == 0 {
        let [reads, commits, commit_us] = [(); 3].map(|()| number(random));
        return Report::Work(Work { reads, commits, commit_us });
    }
    if random.u8(..8) == 0 {
        return Report::Noticed(noticed(random));
    }
    if random.u8(..4) == 0 {
        let digest = maybe(random, |random| {
            HistoryDigest(number(random).to_le_bytes().repeat(2).try_into().unwrap())
        });
        return Report::Digest(instance(random), digest);
    }
    if random.u8(..8) == 0 {
        let versions =
            |random: &mut Rng| Versions { newest: random.u32(..), active: random.u32(..) };
        return Report::Versions(maybe(random, versions));
    }
    let counts = Counts { received: number(random), sent: number(random), ..Counts::default() };
    let role = match random.u8(..4) {
        0 => RoleStatus::Client,
        1 => {
            let (promised, trimmed) = (ballot(random), instance(random));
            RoleStatus::Acceptor(AcceptorStatus { promised, votes: number(random), trimmed })
        }
        2 => RoleStatus::Leader(LeaderStatus {
            current: random.bool(),
            stance: "candidate".to_owned(),
            primary: maybe(random, |random| LeaderId(random.u16(..))),
            ballot: ballot(random),
            first_unchosen: instance(random),
            applied: number(random),
            beyond: number(random),
            gaps: number(random),
            sessions: number(random),
            snapshot: instance(random),
            trimmed: instance(random),
        }),
        _ => {
            let entries = decrees(random).into_iter().map(|decree| (decree, true)).collect();
            let (first, first_unchosen) = (instance(random), instance(random));
            return Report::Log(Page { asked: first, first, entries, first_unchosen });
        }
    };
    let (journal, waits_for) = (maybe(random, journal), list(random, 9, text));
    let network = Network { dropped: maybe(random, number), ..Network::default() };
    Report::Status(Box::new(Status { role, counts, network, journal, waits_for }))
}

fn text(random: &mut Rng) -> String {
    (0..random.usize(..40)).map(|_| random.alphanumeric()).collect()
}

fn journal_id(random: &mut Rng) -> JournalId {
    JournalId(random.u128(..) >> random.u32(..128))
}

fn handshake(random: &mut Rng) -> Handshake {
    let remembered = |random: &mut Rng| {
        let (journal, incarnation, entry_count) =
            (journal_id(random), random.u128(..), number(random));
        Remembered { journal, incarnation, entry_count }
    };
    let (journal, remembers) = (journal_id(random), maybe(random, remembered));
    let (incarnation, began) = (random.u128(..), number(random));
    Handshake { epoch: 0, journal, incarnation, began, remembers, asks: random.bool() }
}

pub(crate) fn identity(random: &mut Rng) -> ClusterIdentity {
    let member = |random: &mut Rng| Founder {
        name: text(random),
        leader: random.bool(),
        acceptor: random.bool(),
    };
    ClusterIdentity {
        id: ClusterId(random.u128(..)),
        name: text(random),
        machine: text(random),
        lease: number(random),
        reply_bytes: number(random),
        quorums: (random.usize(..99), random.usize(..99)),
        begins: None,
        members: list(random, 9, member),
    }
}

fn notice(random: &mut Rng) -> Notice {
    Notice { here: text(random), cluster: identity(random).brief() }
}

fn kv_command(random: &mut Rng) -> KvCommand {
    let (key, value) = (bytes(random), bytes(random));
    match random.u8(..5) {
        0 => KvCommand::Get { key },
        1 => KvCommand::Put { key, value },
        2 => KvCommand::Delete { key },
        3 => KvCommand::List { prefix: key, after: maybe(random, bytes), limit: number(random) },
        _ => KvCommand::CompareAndSet { key, expected: maybe(random, bytes), value },
    }
}

fn kv_reply(random: &mut Rng) -> KvReply {
    let value = maybe(random, bytes);
    match random.u8(..5) {
        0 => KvReply::Value(value),
        1 => KvReply::Replaced(value),
        2 => KvReply::Differs(value),
        3 => KvReply::Keys {
            keys: list(random, 9, |random| ByteBuf::from(bytes(random))),
            more: random.bool(),
        },
        _ => KvReply::NoCommand,
    }
}
