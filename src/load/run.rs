//! The clients of a load, and what they measure.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use serde::Serialize;
use synod_base::codec::fields::Writer;
use synod_machine::batch::{ALWAYS_FOR_EVER, MARK, SET};
use synod_machine::kv::{GET, MAX_ENTRY, TooLong};
use synod_paxos::limits::{LARGEST_COMMAND, MAX_COMMAND};
use synod_paxos::{Outcome, Rejected, RequestId, StoreFull, Unknown};

use super::LoadError;
use crate::client::driver::{ClientError, Driver, EndedRequest, SessionKey};
use crate::client::net::Net;
use crate::config::ClusterConfig;
use crate::wire::keys::Access;

/// The prefix of all keys.
const PREFIX: &str = "synod-load/";

/// The maximum size of a value in bytes, which leaves room for the key in the same command.
pub const LONGEST: usize = MAX_ENTRY - PREFIX.len() - 8;

/// Like [`LONGEST`], for a state machine that takes large commands.
pub const MAX_LARGE_VALUE: usize = LARGEST_COMMAND - (MAX_COMMAND - LONGEST);

/// The default number of keys.
pub const KEYS: u64 = 10_000;

#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// The number of clients. Each client has one request at a time.
    pub clients: usize,
    /// Whether each client has a socket of its own, instead of one socket for all clients.
    pub independent: bool,
    /// The number of puts.
    pub commands: u64,
    /// Whether the clients read the keys instead of writing them.
    pub reads: bool,
    /// The size of each value, in bytes.
    pub value: usize,
    /// The number of keys. The puts write to the keys in turn.
    pub keys: u64,
    /// The number of puts per second, as long as a client is free. Without a fixed rate, each client sends its next put
    /// as soon as its last put is answered.
    pub rate: Option<u32>,
    /// The time after which a client gives up a put.
    pub patience: Duration,
}

#[derive(Clone, Debug, Serialize)]
pub struct LoadReport {
    pub clients: usize,
    pub sockets: usize,
    /// The number of puts that were applied.
    pub done: u64,
    /// The number of puts that were not applied, and never will be.
    pub not_done: u64,
    /// The number of puts with an unknown outcome, which may have been applied or may be applied later.
    pub unknown: u64,
    /// The number of puts that were not sent, because the cluster had stopped answering.
    pub not_asked: u64,
    /// Why a member has refused a put, if one has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
    /// The time from the first request to the last answer.
    pub seconds: f64,
    /// Applied puts per second.
    pub commands_per_s: f64,
    /// The time from a put to its answer, in microseconds. If the load has a fixed rate, the measurement starts at the
    /// time when the put was due.
    pub latency_us: Latency,
}

/// Latencies in microseconds.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Latency {
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p999: u64,
    pub max: u64,
}

impl Latency {
    pub(crate) fn of(histogram: &Histogram<u64>) -> Self {
        Latency {
            p50: histogram.value_at_quantile(0.5),
            p90: histogram.value_at_quantile(0.9),
            p99: histogram.value_at_quantile(0.99),
            p999: histogram.value_at_quantile(0.999),
            max: histogram.max(),
        }
    }
}

/// The measurements of all clients.
struct Seen {
    latency: Histogram<u64>,
    last: Instant,
    /// The reason why a put was never sent.
    unsent: Option<Rejected>,
    /// The reason why a put was refused.
    refused: Option<StoreFull>,
}

impl Load {
    fn generators(&self, config: &ClusterConfig) -> Result<Vec<LoadGenerator>, ClientError> {
        let (sockets, each) = if self.independent { (self.clients, 1) } else { (1, self.clients) };
        // Each socket gets an equal share of the rate.
        let every = self.rate.map(|rate| Duration::from_secs(sockets as u64) / rate.max(1));
        let generators = (0..sockets).map(|_| {
            Ok(LoadGenerator {
                reads: self.reads,
                ..LoadGenerator::new(config, each)?.with_one_every(every)
            })
        });
        generators.collect()
    }

    /// Encodes the request with this number, which may have `max_length` bytes. The argument `command` is a buffer.
    pub(super) fn command(
        &self,
        number: u64,
        max_length: usize,
        command: &mut Vec<u8>,
    ) -> Result<Arc<[u8]>, TooLong> {
        command.clear();
        match self.reads {
            true => write_key(GET, number, self.keys, command),
            false => write_put(number, self.keys, self.value, max_length, command)?,
        }
        Ok(command[..].into())
    }
}

/// Encodes a command or an operation up to the end of its key.
#[inline]
fn write_key(variant: u8, number: u64, keys: u64, out: &mut Vec<u8>) {
    let (mut rest, mut digits, mut length) = (number % keys.max(1), [b'0'; 20], 0);
    for digit in digits.iter_mut().rev() {
        (*digit, rest, length) = (b'0' + (rest % 10) as u8, rest / 10, length + 1);
        if rest == 0 {
            break;
        }
    }
    let (_, digits) = digits.split_at(digits.len() - length.max(8));
    Writer(out).variant(variant).u64((PREFIX.len() + digits.len()) as u64);
    out.extend_from_slice(PREFIX.as_bytes());
    out.extend_from_slice(digits);
}

/// Encodes the put with this number into an empty buffer, with a value of `size` bytes. It does not ask for the old value.
#[inline]
fn write_put(
    number: u64,
    keys: u64,
    size: usize,
    max_length: usize,
    out: &mut Vec<u8>,
) -> Result<(), TooLong> {
    out.extend_from_slice(MARK);
    write_key(SET, number, keys, out);
    let end = Writer(out).u64(size as u64).0.len().saturating_add(size);
    let length = end.saturating_add(ALWAYS_FOR_EVER.len());
    if length > max_length {
        return Err(TooLong(length));
    }
    while out.len() < end {
        out.extend_from_slice([number.to_le_bytes(); 8].as_flattened());
    }
    out.truncate(end);
    out.extend_from_slice(&ALWAYS_FOR_EVER);
    Ok(())
}

/// The puts with these numbers, each with a value of `size` bytes.
pub fn puts(
    numbers: std::ops::Range<u64>,
    keys: u64,
    size: usize,
) -> Result<impl Iterator<Item = Arc<[u8]>>, TooLong> {
    let mut put = Vec::new();
    write_put(0, keys, size, MAX_COMMAND, &mut put)?;
    Ok(numbers.map_while(move |number| {
        put.clear();
        write_put(number, keys, size, MAX_COMMAND, &mut put).ok().map(|()| put[..].into())
    }))
}

/// Runs the load on a cluster. Calls `told` for each put when the put has an outcome.
pub fn run(
    load: &Load,
    config: &ClusterConfig,
    told: impl Fn(&SettledPut) + Sync,
) -> Result<LoadReport, LoadError> {
    write_put(0, load.keys, load.value, MAX_COMMAND, &mut Vec::new())?;
    let generators = load.generators(config)?;
    let sockets = generators.len();
    let start = Instant::now();
    let latency = Histogram::new_with_bounds(1, 3_600_000_000, 3)?;
    let seen = Mutex::new(Seen { latency, last: start, unsent: None, refused: None });
    let next = AtomicU64::new(0);
    let work = |mut load_generator: LoadGenerator| {
        let numbers = std::iter::from_fn(|| {
            let number = next.fetch_add(1, Ordering::Relaxed);
            (number < load.commands).then_some(number)
        });
        // The encoding cannot fail: the size was checked above.
        let mut buffer = Vec::new();
        let puts = numbers.map_while(|number| load.command(number, MAX_COMMAND, &mut buffer).ok());
        load_generator.run(puts, load.patience, |settled| {
            told(&settled);
            let Ok(mut seen) = seen.lock() else { return };
            match settled.outcome {
                Outcome::Done(_) => {
                    seen.latency.saturating_record(settled.latency.as_micros() as u64);
                    seen.last = seen.last.max(settled.at);
                }
                Outcome::Rejected(why) if settled.id.is_none_or(|id| id.is_read()) => {
                    seen.unsent = Some(why)
                }
                Outcome::Unknown(_) => seen.refused = settled.full.or(seen.refused),
                Outcome::Rejected(_) => {}
            }
        })
    };
    let tallies: Result<Vec<Outcomes>, LoadError> = thread::scope(|scope| {
        let work = &work;
        let threads =
            generators.into_iter().map(|load_generator| scope.spawn(move || work(load_generator)));
        let threads: Vec<_> = threads.collect();
        let joined = threads.into_iter().map(|thread| thread.join());
        joined.map(|tally| Ok(tally.map_err(|_| LoadError::Panicked)??)).collect()
    });
    let tallies = tallies?;
    let sum = |of: fn(&Outcomes) -> u64| tallies.iter().map(of).sum::<u64>();
    let (done, all) = (sum(|tally| tally.done), sum(Outcomes::all));
    let Seen { latency, last, unsent, refused } =
        seen.into_inner().map_err(|_| LoadError::Panicked)?;
    let (rejected, unknown) = (sum(|tally| tally.rejected), sum(|tally| tally.unknown));
    if done + unknown == 0 && unsent.is_some() {
        return Err(LoadError::NoPrimary(load.patience));
    }
    let seconds = last.duration_since(start).as_secs_f64();
    Ok(LoadReport {
        clients: load.clients,
        sockets,
        done,
        not_done: rejected,
        unknown,
        not_asked: load.commands.saturating_sub(all),
        refused: refused.map(|why| why.to_string()),
        seconds,
        commands_per_s: done as f64 / seconds.max(1e-9),
        latency_us: Latency::of(&latency),
    })
}

/// Clients that share a socket.
#[derive(Debug)]
pub struct LoadGenerator {
    driver: Driver,
    clients: Vec<SessionKey>,
    reads: bool,
    /// The time between two commands. If this time is `None`, each client sends its next command as soon as its last
    /// command is answered.
    every: Option<Duration>,
}

/// A request with its outcome.
#[derive(Debug)]
pub struct SettledPut {
    /// The request's name; `None` if it was never sent.
    pub id: Option<RequestId>,
    /// The time from the proposal of a command to its outcome. With a fixed rate, the measurement starts when the
    /// command was due, even if all clients were busy then; otherwise the results would hide the time that commands
    /// wait because of slow answers (coordinated omission).
    pub latency: Duration,
    /// The time at which the outcome became known.
    pub at: Instant,
    pub outcome: Outcome,
    /// The reason why the command was refused, if the store is full.
    pub full: Option<StoreFull>,
}

/// The number of requests by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outcomes {
    /// The number of requests that were applied.
    pub done: u64,
    /// The number of requests that were not applied, and never will be.
    pub rejected: u64,
    /// The number of requests that may have been applied.
    pub unknown: u64,
}

impl Outcomes {
    pub(super) fn count(&mut self, outcome: &Outcome) {
        match outcome {
            Outcome::Done(_) => self.done += 1,
            Outcome::Rejected(_) => self.rejected += 1,
            Outcome::Unknown(_) => self.unknown += 1,
        }
    }

    pub fn all(&self) -> u64 {
        self.done + self.rejected + self.unknown
    }
}

/// True if no more commands should be sent, because nobody answers or the store is full.
fn is_given_up(outcome: &Outcome) -> bool {
    let unsent = [Rejected::Unreachable, Rejected::NoPrimary, Rejected::NoRoom];
    match outcome {
        Outcome::Rejected(reason) => unsent.contains(reason),
        Outcome::Unknown(reason) => *reason != Unknown::Forgotten,
        Outcome::Done(_) => false,
    }
}

impl LoadGenerator {
    pub fn new(config: &ClusterConfig, clients: usize) -> Result<Self, ClientError> {
        LoadGenerator::over(Arc::new(Net::new(config)?), config, clients)
    }

    pub(crate) fn over(
        net: Arc<Net>,
        config: &ClusterConfig,
        clients: usize,
    ) -> Result<Self, ClientError> {
        let mut driver = Driver::new(net, config);
        let clients = (0..clients).map(|_| driver.new_session()).collect::<Result<_, _>>()?;
        Ok(LoadGenerator { driver, clients, reads: false, every: None })
    }

    /// Sets the time between two commands. A command waits if no client is free.
    pub fn with_one_every(self, every: Option<Duration>) -> Self {
        LoadGenerator { every, ..self }
    }

    /// Sends all commands, and calls `settled` with each outcome. A request times out after the time `patience`. After
    /// the first timeout or refusal, no more commands are sent.
    pub fn run(
        &mut self,
        commands: impl IntoIterator<Item = Arc<[u8]>>,
        patience: Duration,
        mut settled: impl FnMut(SettledPut),
    ) -> Result<Outcomes, ClientError> {
        self.driver.net().may(if self.reads { Access::Reader } else { Access::Writer })?;
        let mut commands = commands.into_iter().peekable();
        let mut idle: VecDeque<SessionKey> = self.clients.iter().copied().collect();
        let (mut tally, mut goes_on) = (Outcomes::default(), true);
        let (every, mut due) = (self.every.unwrap_or_default(), self.driver.now());
        // Both variables are used only if there is a rate. They tell whether all clients were busy, and how long each
        // client's command had waited for a free client.
        let (mut all_wait, mut waited) = (false, BTreeMap::new());
        loop {
            let now = self.driver.now();
            let deadline = now + patience;
            while goes_on
                && due <= now
                && let Some(client) = idle.front().copied()
                && let Some(command) = commands.next()
            {
                match self.reads {
                    true => self.driver.read(now, client, command, deadline)?,
                    false => self.driver.propose_at(now, client, None, command, deadline)?,
                };
                idle.pop_front();
                if self.every.is_some() {
                    waited.insert(client, if all_wait { now - due } else { Duration::ZERO });
                    due += every;
                }
            }
            let has_more = goes_on && commands.peek().is_some();
            if !has_more && idle.len() == self.clients.len() {
                return Ok(tally);
            }
            all_wait = idle.is_empty();
            self.driver.turn(if has_more && !all_wait { due.min(deadline) } else { deadline })?;
            let at = self.driver.now();
            while let Some(EndedRequest { session, settled: ended, took, full }) =
                self.driver.next_ended()
            {
                idle.push_back(session);
                tally.count(&ended.outcome);
                goes_on &= !is_given_up(&ended.outcome);
                let latency = self
                    .every
                    .and_then(|_| waited.remove(&session))
                    .map_or(took, |waited| waited + took);
                settled(SettledPut { id: ended.id, latency, at, outcome: ended.outcome, full });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use synod_machine::batch::{KvCondition, KvOperation};

    use super::*;

    #[test]
    fn a_put_is_encoded_like_any_other() {
        for (number, size) in
            [(0, 0), (9_999, 13), (123_456_789, 300), (u64::MAX - 1, LONGEST), (1, 40_000)]
        {
            let key = format!("{PREFIX}{number:08}").into_bytes();
            let value = number.to_le_bytes().into_iter().cycle().take(size).collect();
            let set = KvOperation::Set { key, value, condition: KvCondition::Always, expire: None };
            assert_eq!(
                puts(number..number + 1, u64::MAX, size).map(|mut it| it.next().unwrap()),
                KvOperation::encode(&[set]).map(Arc::from)
            );
        }
    }
}
