//! The load of a chaos experiment: a workload that chooses commands, and the clients that send them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, unbounded};
use synod_machine::batch::KvOperation;
use synod_machine::kv::{Bytes, KvCommand, KvReply, KvStore};
use synod_paxos::{Answer, AnyStateMachine, Done, LeaderId, Outcome};

use super::verdict::{Exchange, Told};
use crate::client::Client;
use crate::client::driver::ClientError;
use crate::config::ClusterConfig;

/// A workload, which provides the clients' commands and the state machine that applies them. Each client has its own
/// copy of the workload.
///
/// The experiment judges the answers of every workload by the final log. Each applied command must belong to a request
/// of its own, and each acknowledged command must be at the log position that its acknowledgement names. Clients must
/// have got the same answers that the state machine from [`machine`](Workload::machine) gives when it applies the log.
/// The order of the log must respect real time. If all these checks succeed, the answers to clients are linearizable.
pub trait Workload: Clone + Send + 'static {
    /// Creates the members' state machine, in its initial state.
    fn machine(&self) -> AnyStateMachine;

    /// Creates the next command of a client. Clients and their commands are numbered from 0. The function `random(n)`
    /// returns a random number below `n`.
    fn command(&mut self, client: u64, number: u64, random: &mut dyn FnMut(u64) -> u64) -> Vec<u8>;

    /// Whether a client sends this command with [`Client::read`].
    fn is_read(&self, _command: &[u8]) -> bool {
        false
    }

    /// Tells this client's workload which answer the client has received.
    fn on_answer(&mut self, _answer: &Answer) {}

    /// Performs additional checks on the outcomes of all requests, without using the log. Returns a description of the
    /// problem, if there is one.
    fn judge(&self, _exchanges: &[Exchange]) -> Option<String> {
        None
    }
}

/// A workload for the key-value store, in which clients put, get, delete, and compare-and-set a few keys.
#[derive(Clone, Debug)]
pub struct StoreWorkload {
    keys: u64,
    /// The last value that this client has read, which is also the value that the client's next compare-and-set
    /// expects.
    seen: Option<Bytes>,
    /// Values are padded up to this size, in bytes.
    value: usize,
    machine: AnyStateMachine,
}

impl StoreWorkload {
    /// Creates a workload that uses this number of keys.
    pub fn new(keys: u64) -> Self {
        let machine = AnyStateMachine::new(KvStore::default());
        StoreWorkload { keys, seen: None, value: 0, machine }
    }

    /// Returns the same workload, but with values of up to this number of bytes.
    pub fn with_values_of(self, bytes: usize) -> Self {
        StoreWorkload { value: bytes, ..self }
    }

    /// Returns the same workload, but for members that run another state machine. The given state machine must accept
    /// the commands of the key-value store.
    pub fn on(self, machine: AnyStateMachine) -> Self {
        StoreWorkload { machine, ..self }
    }
}

impl Workload for StoreWorkload {
    fn machine(&self) -> AnyStateMachine {
        self.machine.clone()
    }

    /// Each value is written only once, so that a wrong answer cannot look right by chance.
    fn command(&mut self, client: u64, number: u64, random: &mut dyn FnMut(u64) -> u64) -> Vec<u8> {
        let key = format!("key-{}", random(self.keys)).into_bytes();
        let mut value = format!("{client}-{number}").into_bytes();
        value.resize(value.len().max(random(self.value as u64 + 1) as usize), b'.');
        let command = match random(10) {
            0..4 => KvCommand::Put { key, value },
            4..8 => KvCommand::Get { key },
            8 => KvCommand::Delete { key },
            _ => KvCommand::CompareAndSet { key, expected: self.seen.clone(), value },
        };
        // The commands are short enough to be encoded.
        command.encode().unwrap_or_default()
    }

    fn is_read(&self, command: &[u8]) -> bool {
        matches!(KvCommand::decode(command), Some(KvCommand::Get { .. }))
    }

    fn on_answer(&mut self, answer: &Answer) {
        if let Some(KvReply::Value(value) | KvReply::Differs(value)) = reply(answer) {
            self.seen = value;
        }
    }

    /// Checks each answer without running the store. The store must be able to give the answer to this command, and if
    /// the answer has a value, some request must have written this value to this key.
    fn judge(&self, exchanges: &[Exchange]) -> Option<String> {
        let (mut written, mut replies) = (BTreeSet::new(), Vec::new());
        for exchange in exchanges {
            let reply = match &exchange.told {
                // These commands have no effect.
                Told::Rejected | Told::Done(Done { answer: Answer::Panicked, .. }) => continue,
                Told::Done(done) => reply(&done.answer),
                Told::Unknown => None,
            };
            let Some(command) = KvCommand::decode(&exchange.command) else { continue };
            if let KvCommand::Put { key, value } | KvCommand::CompareAndSet { key, value, .. } =
                command
                && !matches!(reply, Some(KvReply::Differs(_)))
            {
                written.insert((key, value));
            }
            replies.extend(reply.map(|reply| (exchange, command, reply)));
        }
        let batches: Vec<_> =
            exchanges.iter().filter_map(|it| KvOperation::decode(&it.command)).collect();
        for operation in batches.iter().flatten() {
            if let KvOperation::Set { key, value, .. } = operation {
                written.insert((key, value));
            }
        }
        replies.iter().find_map(|(exchange, command, reply)| {
            let why = match found(command, reply) {
                None => "got an answer that the store never gives to this command",
                Some(Some(entry)) if !written.contains(&entry) => "found a value that nobody wrote",
                Some(_) => return None,
            };
            Some(format!("{} {why}", exchange.in_words()))
        })
    }
}

/// Decodes a reply of the store. Returns `None` if the answer has no reply, or if the reply comes from another state
/// machine.
fn reply(answer: &Answer) -> Option<KvReply> {
    match answer {
        Answer::Reply(bytes) => KvReply::decode(bytes),
        _ => None,
    }
}

/// The key and the value that a command must have found to get this reply, or `Some(None)` if it found no value.
/// Returns `None` if the store never gives this reply to this command.
fn found<'a>(
    command: &KvCommand<&'a [u8]>,
    reply: &'a KvReply,
) -> Option<Option<(&'a [u8], &'a [u8])>> {
    let (key, value) = match (command, reply) {
        (KvCommand::Get { key }, KvReply::Value(value)) => (key, value),
        (KvCommand::Put { key, .. } | KvCommand::Delete { key }, KvReply::Replaced(value)) => {
            (key, value)
        }
        (KvCommand::CompareAndSet { key, expected, .. }, KvReply::Replaced(value))
            if value.as_deref() == *expected =>
        {
            (key, value)
        }
        (KvCommand::CompareAndSet { key, expected, .. }, KvReply::Differs(value))
            if value.as_deref() != *expected =>
        {
            (key, value)
        }
        (KvCommand::List { .. }, KvReply::Keys { .. }) => return Some(None),
        _ => return None,
    };
    Some(value.as_deref().map(|value| (*key, value)))
}

/// The pause of a client after each answer, which keeps the log of a long experiment short.
const REST: Duration = Duration::from_millis(1);
/// If a request gets no answer for this long, its outcome counts as unknown.
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
pub(super) struct Acknowledged {
    pub(super) asked: Instant,
    /// The time at which the client got the answer.
    pub(super) at: Instant,
    /// The leader that gave the answer, as far as the client knows.
    pub(super) by: LeaderId,
}

#[derive(Debug)]
pub(super) struct Load {
    stop: Arc<AtomicBool>,
    clients: Vec<JoinHandle<Result<Vec<Exchange>, ClientError>>>,
    pub(super) acknowledged: Receiver<Acknowledged>,
}

impl Load {
    pub(super) fn start(
        config: &ClusterConfig,
        clients: u64,
        workload: &impl Workload,
        seed: u64,
    ) -> Result<Self, ClientError> {
        let (stop, (tell, acknowledged)) = (Arc::new(AtomicBool::new(false)), unbounded());
        let start = Instant::now();
        let worker = |number: u64| {
            let random = fastrand::Rng::with_seed(seed.wrapping_add(number));
            let worker = Worker {
                client: Client::new(config)?,
                number,
                workload: workload.clone(),
                random,
                start,
                tell: tell.clone(),
            };
            let stop = Arc::clone(&stop);
            Ok(thread::Builder::new()
                .name(format!("synod-client-{number}"))
                .spawn(move || worker.work(&stop))?)
        };
        let clients = (0..clients).map(worker).collect::<Result<_, ClientError>>()?;
        Ok(Load { stop, clients, acknowledged })
    }

    /// Lets all clients finish their current request, and returns all requests. Returns `None` if a client has
    /// panicked.
    pub(super) fn finish(mut self) -> Result<Option<Vec<Exchange>>, ClientError> {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Vec::new();
        for client in std::mem::take(&mut self.clients) {
            let Ok(asked) = client.join() else { return Ok(None) };
            all.extend(asked?);
        }
        Ok(Some(all))
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

struct Worker<W> {
    client: Client,
    number: u64,
    workload: W,
    random: fastrand::Rng,
    start: Instant,
    tell: Sender<Acknowledged>,
}

impl<W: Workload> Worker<W> {
    fn work(mut self, stop: &AtomicBool) -> Result<Vec<Exchange>, ClientError> {
        let mut all = Vec::new();
        while !stop.load(Ordering::Relaxed) {
            all.push(self.ask(all.len() as u64)?);
            thread::sleep(REST);
        }
        Ok(all)
    }

    /// Sends the client's next command, and waits for the outcome.
    fn ask(&mut self, number: u64) -> Result<Exchange, ClientError> {
        let random = &mut self.random;
        let mut draw = |below: u64| random.u64(..below.max(1));
        let command = self.workload.command(self.number, number, &mut draw);
        let (since, asked) = (Instant::now(), self.now());
        let outcome = match self.workload.is_read(&command) {
            true => self.client.read(&command, TIMEOUT)?,
            false => self.client.propose(&command, TIMEOUT)?,
        };
        let answered = self.now();
        if let Outcome::Done(done) = &outcome {
            let by = self.client.leader();
            // The send fails if nobody waits for acknowledgements any more.
            let _ = self.tell.send(Acknowledged { asked: since, at: Instant::now(), by });
            self.workload.on_answer(&done.answer);
        }
        let (client, id) = (self.number, self.client.last_request());
        Ok(Exchange { client, command, asked, answered, id, told: outcome.into() })
    }

    fn now(&self) -> u64 {
        self.start.elapsed().as_nanos() as u64
    }
}
