//! Tests of clusters on real sockets, with this project's own runtime and with Stateright's. The tests stop members,
//! and send hostile datagrams.

use std::assert_matches;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use synod_machine::kv::{KvCommand, KvReply, KvStore};
use synod_paxos::{
    Answer, Ballot, Batch, ClientId, Command, Decree, Done, Instance, LeaderId, Message, Outcome,
    Quorums, RequestId, Vote,
};

use crate::client::Client;
use crate::client::backup::{Backup, BackupError};
use crate::client::status_client::StatusClient;
use crate::demo::{Cluster, Config, DemoMember, DemoReport, Runtime, run};
use crate::fixtures::common::{Cluster as Members, Temporary};
use crate::member::Member;
use crate::membership::identity::ClusterIdentity;
use crate::membership::party::Party;
use crate::net::pump::Source;
use crate::net::udp::{Transport, Udp};
use crate::wire::keys::Keyring;
use crate::wire::me::Me;
use crate::wire::{Header, encode_one};
use synod_paxos::limits::MAX_DATAGRAM;

const TIMEOUT: Duration = Duration::from_secs(20);

fn demo(config: &Config) -> DemoReport {
    run(config, TIMEOUT, |_| {}, |_| {}).unwrap()
}

fn assert_holds(report: &DemoReport) {
    assert!(report.holds(), "{report:#?}");
}

#[test]
fn the_pump_orders_the_commands_of_the_demo() {
    let report = demo(&Config::default());
    assert_holds(&report);
    let pump = report.pump.unwrap();
    assert_eq!(pump.received, pump.queued + pump.dropped);
    assert_eq!((pump.malformed, pump.rejected, pump.abandoned), (0, 0, 0));
}

#[test]
fn staterights_runtime_orders_the_commands_of_the_demo() {
    let report = demo(&Config { runtime: Runtime::Spawn, ..Config::default() });
    assert_holds(&report);
    assert!(report.pump.is_none());
}

#[test]
fn no_command_is_lost_with_lost_repeated_and_reordered_datagrams() {
    let report = demo(&Config { adversarial: true, ..Config::default() });
    assert_holds(&report);
    let adversary = report.adversary.unwrap();
    assert!(adversary.lost > 0 && adversary.repeated > 0 && adversary.overtaken > 0);
}

#[test]
fn four_leaders_agree_too() {
    assert_holds(&demo(&Config { leaders: 4, commands: 500, ..Config::default() }));
}

#[test]
fn one_leader_and_one_acceptor_are_a_cluster() {
    assert_holds(&demo(&Config { leaders: 1, acceptors: 1, failed: 0, ..Config::default() }));
}

#[test]
fn a_demo_without_commands_ends_at_once() {
    assert_holds(&demo(&Config { commands: 0, ..Config::default() }));
}

#[test]
fn with_write_quorums_of_all_acceptors_no_failure_is_survived() {
    let rowa = Quorums::Sizes { phase1: 1, phase2: 3 };
    let config = Config { acceptors: 3, failed: 0, quorums: rowa, ..Config::default() };
    assert_holds(&demo(&config));
    let config = Config { failed: 1, ..config };
    let report = run(&config, Duration::from_millis(500), |_| {}, |_| {}).unwrap();
    assert_eq!(report.decided, 0);
}

#[test]
fn quorums_that_need_not_meet_are_refused_at_the_start() {
    let quorums = Quorums::Sizes { phase1: 2, phase2: 3 };
    let error = Cluster::start(&Config { quorums, ..Config::default() }).unwrap_err();
    assert!(error.to_string().contains("two values could be chosen"), "{error}");
}

fn under_way(config: &Config) -> Cluster {
    let cluster = Cluster::start(config).unwrap();
    let start = std::time::Instant::now();
    while cluster.answered() < 1000 {
        assert!(start.elapsed() < TIMEOUT, "the cluster does not get under way");
        std::thread::yield_now();
    }
    cluster
}

#[test]
fn no_command_is_lost_when_the_primary_dies() {
    let config = Config { acceptors: 3, failed: 0, commands: 150_000, ..Config::default() };
    let mut cluster = under_way(&config);
    let primary = |handle: &&DemoMember| handle.view.is_primary();
    // During an election there may be no primary for a moment.
    let killed = std::iter::repeat_with(|| cluster.leaders().find(primary)).flatten().next();
    let killed = killed.unwrap().name.clone();
    cluster.kill(&killed);
    assert!(cluster.answered() < config.commands, "all was done before the primary was killed");
    assert!(cluster.wait_until_answered(TIMEOUT, |_| {}));
    cluster.stop();
    let heir = cluster.leaders().find(|leader| leader.name != killed).unwrap();
    let state = heir.last_state().unwrap().as_leader().unwrap();
    let mut ids: Vec<_> = state.commands().map(|command| command.id.sequence).collect();
    ids.sort_unstable();
    assert_eq!(ids, (0..config.commands).collect::<Vec<_>>());
}

#[test]
fn all_commands_are_answered_when_a_minority_of_the_acceptors_dies() {
    let config = Config { failed: 0, commands: 20_000, ..Config::default() };
    let mut cluster = under_way(&config);
    cluster.kill("A1");
    cluster.kill("A4");
    assert!(cluster.wait_until_answered(TIMEOUT, |_| {}));
    cluster.stop();
}

const SALVO: u64 = 2_000;

/// The number of datagrams that the test sends before it waits for the receiver. If it sent more at once, the operating
/// system would drop some of them.
const VOLLEY: u64 = 50;

/// Forged messages, which do harm if a receiver believes them. Most of them may come only from members.
fn forgeries() -> Vec<Message> {
    let ballot = Ballot { round: 1_000, leader: LeaderId(0) };
    let id = RequestId { client: ClientId::original(0), sequence: 0 };
    let payload = b"forged"[..].into();
    let decree = Decree::Command(Command { id, acknowledged: 0, payload });
    let instance = Instance(0);
    vec![
        Message::Prepare { ballot, from: instance, pages: 1 },
        Message::Accept(Batch::of(Vote { ballot, instance, decree: decree.clone() })),
        Message::Promise { ballot, from: instance, votes: Vec::new(), next: None, end: None },
        Message::Accepted(Batch::of(Vote { ballot, instance, decree: decree.clone() })),
        Message::Nack { ballot, promised: ballot },
        Message::Heartbeat { ballot, chosen: Instance(u64::MAX) },
        Message::Chosen {
            first: instance,
            decrees: vec![decree; 3].into_iter().collect(),
            until: Instance(u64::MAX),
        },
        Message::CatchUp { from: instance, until: Instance(u64::MAX) },
        Message::Trimmed { until: Instance(u64::MAX) },
        Message::Kept { until: Instance(u64::MAX) },
        Message::Reply {
            id,
            done: Done { instance, position: 0, answer: Answer::TooLong(u64::MAX) },
        },
        // This request acknowledges all answers. A leader that believes it forgets the client's requests.
        Message::Request(Command {
            id: RequestId { client: ClientId::original(0), sequence: u64::MAX },
            acknowledged: u64::MAX,
            payload: b"forged"[..].into(),
        }),
    ]
}

/// Creates a hostile datagram: random bytes, a truncated frame, a frame with a flipped bit, or a complete forged frame.
fn hostile(random: &mut fastrand::Rng, frames: &[Vec<u8>]) -> Vec<u8> {
    let mut frame = random.choice(frames).cloned().unwrap();
    match random.u8(..4) {
        0 => (0..random.usize(..2000)).map(|_| random.u8(..)).collect(),
        1 => frame[..random.usize(..frame.len())].to_vec(),
        2 => {
            let bit = random.usize(..frame.len() * 8);
            frame[bit / 8] ^= 1 << (bit % 8);
            frame
        }
        _ => frame,
    }
}

/// The headers of a client of this cluster, and of a member of another cluster.
fn headers(cluster: &Cluster, handle: &DemoMember) -> [Header; 2] {
    let mut roles = cluster.identity.roles().map(|(party, name, _)| (party, name));
    let to = roles.find(|(_, name)| name.starts_with(&format!("{}/", handle.name)));
    let to = to.map_or(Party::Client, |(party, _)| party);
    let me = Me::new(Party::Client, Arc::clone(&cluster.identity));
    let mut other = ClusterIdentity::clone(&cluster.identity);
    other.members.reverse();
    let stranger = Me::new(Party::Leader(LeaderId(0)), Arc::new(other));
    match handle.counts() {
        // Under Stateright's runtime, headers do not name the sender and the receiver.
        None => [Header::NOBODYS; 2],
        Some(_) => [me.header(to, 0), stranger.header(to, u64::MAX)],
    }
}

fn bombard(cluster: &Cluster, seed: u64) {
    let mut random = fastrand::Rng::with_seed(seed);
    let is_reached =
        |handle: &&DemoMember| handle.counts().is_none() || !handle.name.starts_with('C');
    for handle in cluster.handles.iter().filter(is_reached) {
        let frames: Vec<Vec<u8>> = headers(cluster, handle)
            .into_iter()
            .flat_map(|header| {
                forgeries().into_iter().map(move |m| encode_one(header, &m).unwrap())
            })
            .collect();
        let noticed =
            || handle.counts().map(|counts| counts.malformed + counts.rejected + counts.foreign);
        let keys = handle.counts().map(|_| &cluster.keys);
        salvo(Sender::new(handle.address, keys), || hostile(&mut random, &frames), noticed);
    }
}

/// A socket that sends any bytes to one port.
enum Sender {
    /// Stateright's runtime takes plain datagrams.
    Plain(UdpSocket, SocketAddr),
    Quic(Arc<Udp>),
}

impl Sender {
    const RECEIVER: Party = Party::Leader(LeaderId(0));

    fn new(to: SocketAddr, keys: Option<&Arc<Keyring>>) -> Self {
        let Some(keys) = keys else {
            let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
            crate::system::sockets::allow_large_datagrams(&socket2::SockRef::from(&socket))
                .unwrap();
            return Sender::Plain(socket, to);
        };
        let socket = Udp::bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap().with_keys(keys, None);
        socket.addresses().place(Sender::RECEIVER, to);
        Sender::Quic(Arc::new(socket))
    }

    fn send(&self, bytes: &[u8]) {
        match self {
            Sender::Plain(socket, to) => drop(socket.send_to(bytes, to).unwrap()),
            Sender::Quic(socket) => socket.send(Sender::RECEIVER.id().unwrap(), bytes).unwrap(),
        }
    }

    /// Lets QUIC go on, and drops the answers.
    fn pause(&self) {
        if let Sender::Quic(socket) = self {
            let mut buffer = vec![0; MAX_DATAGRAM + 1];
            socket.run_timers();
            let received = socket.receive_before(&mut buffer, Instant::now()).unwrap();
            socket.admit(received, &buffer, &mut Vec::new());
        }
        std::thread::yield_now();
    }
}

/// If `taken` reports how many datagrams the receiver has handled, the function waits for the receiver.
fn salvo(sender: Sender, mut next: impl FnMut() -> Vec<u8>, taken: impl Fn() -> Option<u64>) {
    for volley in 0..SALVO / VOLLEY {
        for _ in 0..VOLLEY {
            sender.send(&next());
        }
        let enough = || taken().is_none_or(|taken| taken >= (volley + 1) * VOLLEY * 3 / 4);
        let start = Instant::now();
        while !enough() && start.elapsed() < Duration::from_millis(100) {
            sender.pause();
        }
    }
}

fn assert_unharmed(mut cluster: Cluster, commands: u64) {
    assert!(cluster.wait_until_answered(Duration::from_secs(20), |_| {}), "a command was lost");
    assert!(cluster.wait_until_caught_up(Duration::from_secs(20)), "a leader was lost");
    cluster.stop();
    for leader in cluster.leaders() {
        let state = leader.last_state().unwrap().as_leader().unwrap();
        assert_eq!(state.commands().count() as u64, commands, "{}", leader.name);
        assert!(state.commands().all(|command| command.payload != b"forged"));
        assert!(state.round() < 1_000, "{} has believed a forged ballot", leader.name);
    }
}

#[test]
fn hostile_datagrams_do_no_harm_under_the_pump() {
    let commands = 40_000;
    let config = Config { commands, ..Config::default() };
    let cluster = Cluster::start(&config).unwrap();
    bombard(&cluster, 1);
    // Nobody can dial the client, which comes last.
    let (_, members) = cluster.handles.split_last().unwrap();
    for handle in members.iter().filter(|handle| !handle.has_failed()) {
        let name = &handle.name;
        // On a busy machine, a member may still have datagrams in its queue.
        let start = Instant::now();
        let counts = loop {
            let counts = handle.counts().unwrap();
            let [malformed, others] = [SALVO / 3, SALVO / 16];
            if counts.malformed > malformed && counts.rejected.min(counts.foreign) > others {
                break counts;
            }
            assert!(start.elapsed() < Duration::from_secs(20), "{name}: {counts:?}");
            std::thread::yield_now();
        };
        let all = counts.malformed + counts.rejected + counts.foreign;
        assert!(all <= SALVO, "{name}: {counts:?}");
    }
    assert_unharmed(cluster, commands);
}

#[test]
fn hostile_datagrams_do_no_harm_under_staterights_runtime() {
    let config = Config { commands: 2_000, runtime: Runtime::Spawn, ..Config::default() };
    let cluster = Cluster::start(&config).unwrap();
    bombard(&cluster, 2);
    assert_unharmed(cluster, config.commands);
}

/// Creates a random payload for the key-value store: random bytes, or a command with a wrong length field.
fn poison(random: &mut fastrand::Rng) -> Vec<u8> {
    let (key, value) = (vec![b'k'; random.usize(..9)], vec![b'v'; random.usize(..300)]);
    let command = match random.u8(..6) {
        0 => return (0..random.usize(..60)).map(|_| random.u8(..)).collect(),
        1 => KvCommand::Get { key },
        2 => KvCommand::Put { key, value },
        3 => KvCommand::Delete { key },
        4 => KvCommand::List { prefix: key, after: Some(value), limit: u64::MAX },
        _ => KvCommand::CompareAndSet { key, expected: Some(value.clone()), value },
    };
    let mut bytes = command.encode().unwrap();
    let at = random.usize(..bytes.len());
    let claimed = random.choice([1 << 16, 1 << 32, 1 << 63, u64::MAX]).unwrap();
    bytes.splice(at..=at, [&[0xfd][..], &claimed.to_le_bytes()].concat());
    bytes
}

/// Clients may send any bytes as a command, and all leaders apply them. Clients may also ask for any part of the log.
#[test]
fn poisoned_commands_leave_a_store_that_answers() {
    let mut cluster = Members::start("poison", KvStore::default());
    let mut client = Client::new(&cluster.config).unwrap();
    let mut ask = |command: KvCommand| {
        let payload = command.encode().unwrap();
        match client.propose(&payload, Duration::from_secs(20)).unwrap() {
            Outcome::Done(Done { answer: Answer::Reply(bytes), position, .. }) => {
                (KvReply::decode(&bytes), position)
            }
            other => panic!("{other:?}"),
        }
    };
    let (key, value) = (b"colour".to_vec(), b"blue".to_vec());
    let put = KvCommand::Put { key: key.clone(), value: value.clone() };
    assert_eq!(ask(put).0, Some(KvReply::Replaced(None)));
    let status_client = StatusClient::new(&cluster.config).unwrap();
    let leader = status_client.most_advanced_leader(None, TIMEOUT).unwrap();
    let beyond = status_client.page(leader, Instance(u64::MAX), TIMEOUT).unwrap();
    assert!(beyond.entries.is_empty());

    let mut random = fastrand::Rng::with_seed(3);
    let keys = cluster.config.client_keys().unwrap();
    let me = Me::new(Party::Client, Arc::new(cluster.config.identity()));
    let leaders = cluster.config.members.iter().filter_map(|member| member.leader.as_ref());
    let leaders = (0..).zip(leaders.map(|address| address.resolve().unwrap()));
    // A busy machine drops much of a salvo, so all leaders get further ones until enough poison is applied.
    for (count, (place, leader)) in (1..).zip(leaders.cycle()) {
        let header = me.header(Party::Leader(LeaderId(place)), 0);
        let forged: Vec<Vec<u8>> =
            forgeries().iter().map(|m| encode_one(header, m).unwrap()).collect();
        let next = || {
            if random.u8(..4) == 0 {
                return hostile(&mut random, &forged);
            }
            let client = ClientId { lease_start: Instance(0), number: random.u128(1..) };
            let payload = poison(&mut random).into();
            let id = RequestId { client, sequence: 0 };
            let request = Message::Request(Command { id, acknowledged: 0, payload });
            encode_one(header, &request).unwrap()
        };
        let mut roles = cluster.members.iter().flat_map(Member::roles);
        let role = roles.find(|it| it.running.address() == leader).unwrap();
        salvo(Sender::new(leader, Some(&keys)), next, || {
            Some(role.running.counters().read().received)
        });
        let (reply, applied) = ask(KvCommand::Get { key: key.clone() });
        assert_eq!(reply, Some(KvReply::Value(Some(value.clone()))));
        if count >= 3 && applied > SALVO / 4 {
            break;
        }
        assert!(count < 30, "only {applied} commands are applied");
    }
    let states = cluster.stop();
    assert_eq!(states.iter().filter_map(|state| state.as_leader()).count(), 3);
}

/// Two processes save a backup under the same name, and a third one creates a file with this name meanwhile. No process
/// changes the file of another one.
#[test]
fn a_backup_replaces_nothing_that_others_write() {
    let cluster = Members::start("same-name", KvStore::default());
    let (folder, within) = (Temporary::new("same-name-backup"), Duration::MAX);
    let (config, path) = (&cluster.config, folder.join("backup"));
    let backup = Backup { config, leader: None, within };
    let refused = backup.save(&path, |_, _| {
        if !path.exists() {
            let second = backup.save(&path, |_, _| ()).unwrap_err();
            assert!(second.to_string().contains("another process saves"), "{second}");
            fs::write(&path, "mine").unwrap();
        }
    });
    assert_matches!(refused, Err(BackupError::Exists(_)));
    assert_eq!(fs::read(&path).unwrap(), b"mine");
    fs::remove_file(&path).unwrap();
    // An earlier process has left an incomplete file.
    fs::write(folder.join("backup.unfinished"), vec![7; 100_000]).unwrap();
    assert_eq!(backup.save(&path, |_, _| ()).unwrap().applied(), 0);
    assert_eq!(fs::read_dir(&*folder).unwrap().count(), 1);
}
