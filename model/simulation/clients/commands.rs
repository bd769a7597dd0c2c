//! The commands that simulated clients send: those of a workload, and some that are hard on a cluster.

use std::time::Duration;

use fastrand::Rng;
use synod_machine::batch::{KvCondition, KvOperation};
use synod_machine::kv::{Bytes, KvCommand};
use synod_paxos::Answer;
use synod_paxos::limits::{LARGEST_COMMAND, MAX_COMMAND};
use synod_paxos::pieces::Piece;

use super::workload::AnyWorkload;
use crate::model::lab::chaos::verdict::Exchange;
use crate::model::lab::chaos::workload::{StoreWorkload, Workload};
use crate::model::simulation::checkers::store::{is_below_prefix, may_write};
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::keys::{Holder, TENANT_PREFIX};
use crate::model::simulation::cluster::machines::{command_that_panics, read_that_panics};
use crate::model::simulation::random::one_in;

/// The beginning of a get whose length field claims that the key is huge.
const FALSE_LENGTH: [u8; 10] = [0, 0xfd, 255, 255, 255, 255, 255, 255, 255, 255];

/// The maximum size of a large command, in bytes.
const MAX_LARGE_COMMAND: usize = 100_000;

/// One in this many commands is large, if any is.
const LARGE_INTERVAL: u32 = 20;

/// The lifetime of a key that nobody touches, so that it is still there when the first faults come.
const LONG_LIFETIME: Duration = Duration::from_secs(10);

/// An intruder's values have up to this many bytes, so that some of its requests take several datagrams.
const INTRUDER_VALUE: usize = 4_000;

/// The kinds of commands in a run.
#[derive(Clone, Debug, Default)]
pub struct Mix {
    /// The number of keys for puts and gets.
    pub keys: u64,
    /// The size of the largest value, in bytes.
    pub value: usize,
    /// True if some commands are malformed, or make the state machine panic.
    pub has_hostile: bool,
    /// True if some commands are about locks, which expire.
    pub has_locks: bool,
    /// True if some commands exceed a datagram.
    pub has_large: bool,
    /// A user's workload, which replaces the puts and gets.
    pub own: Option<AnyWorkload>,
}

impl Mix {
    /// Returns the same mix with only small puts and gets, or only the user's commands.
    pub fn plain(&self) -> Mix {
        Mix { keys: self.keys, own: self.own.clone(), ..Mix::default() }
    }

    /// Returns the mean size of a command, roughly. Half of the commands have a value.
    pub fn mean_size(&self) -> usize {
        let of_large =
            if self.has_large { MAX_LARGE_COMMAND / 2 / LARGE_INTERVAL as usize } else { 0 };
        self.value / 4 + of_large
    }

    /// Returns the size of the largest command, in bytes. That of a user's workload is unknown.
    pub fn largest_command(&self) -> usize {
        // A compare-and-set has two values.
        if self.has_large || self.own.is_some() { MAX_LARGE_COMMAND } else { 2 * self.value }
    }
}

/// The commands of one client.
#[derive(Debug)]
pub struct Commands {
    /// The number of the client.
    pub client: u64,
    pub holder: Holder,
    mix: Mix,
    workload: AnyWorkload,
    /// True if the client's key has a quota that it can fill.
    has_quota: bool,
    count: u64,
}

impl Commands {
    pub fn new(client: u64, holder: Holder, mix: &Mix, cluster: &Cluster) -> Self {
        let mut mix = mix.clone();
        if holder != Holder::Writer {
            mix.value = mix.value.max(INTRUDER_VALUE);
            mix.has_large = false;
        }
        let store = || AnyWorkload::new(StoreWorkload::new(mix.keys).with_values_of(mix.value));
        let workload = mix.own.clone().unwrap_or_else(store);
        let has_quota = holder == Holder::Tenant && cluster.settings.quota < u64::MAX;
        Commands { client, holder, mix, workload, has_quota, count: 0 }
    }

    pub fn is_of_user(&self) -> bool {
        self.mix.own.is_some()
    }

    pub fn next(&mut self, random: &mut Rng) -> Vec<u8> {
        let number = self.count;
        self.count += 1;
        if self.mix.has_locks && self.client == 0 && number == 0 && !one_in(random, 4) {
            let set = KvOperation::Set {
                key: b"lasting".to_vec(),
                value: Vec::new(),
                condition: KvCondition::Always,
                expire: Some(LONG_LIFETIME),
            };
            return KvOperation::encode(&[set]).unwrap_or_default();
        }
        if self.mix.has_hostile && self.mix.has_large && self.client == 0 && number == 1 {
            // No state machine takes this, so the client itself must refuse it.
            return vec![0xff; LARGEST_COMMAND + 1];
        }
        if self.mix.has_hostile && one_in(random, 60) {
            return match random.u8(..4) {
                0 => FALSE_LENGTH.to_vec(),
                1 => read_that_panics(),
                _ => command_that_panics(self.client << 32 | number),
            };
        }
        if self.mix.has_large && one_in(random, LARGE_INTERVAL) {
            let words = random.usize(MAX_COMMAND + 8..=MAX_LARGE_COMMAND) as u64 / 8;
            let word = |index: u64| !(self.client << 48 | number << 24 | index);
            let command: Vec<u8> = (0..words).map(word).flat_map(u64::to_be_bytes).collect();
            if one_in(random, 4) {
                return Piece::of(&command, (self.client.into(), number), MAX_COMMAND, 1).to_vec();
            }
            return command;
        }
        if self.has_quota && random.bool() {
            let key = format!("{TENANT_PREFIX}{number}").into_bytes();
            return KvCommand::Put { key, value: vec![b'.'; 50] }.encode().unwrap_or_default();
        }
        let mut draw = |below: u64| random.u64(..below.max(1));
        if self.mix.has_locks && draw(5) < 2 {
            return lock_command(self.client, &mut draw);
        }
        self.workload.command(self.client, number, &mut draw)
    }

    pub fn is_read(&self, command: &[u8]) -> bool {
        self.workload.is_read(command) || self.mix.has_locks && is_batch_read(command)
    }

    pub fn on_answer(&mut self, answer: &Answer) {
        self.workload.on_answer(answer);
    }

    /// Returns true if the client's key allows this request.
    pub fn key_permits(&self, exchange: &Exchange) -> bool {
        match self.holder {
            Holder::Member | Holder::Administrator | Holder::Writer => true,
            Holder::Tenant => !may_write(&exchange.command) || is_below_prefix(&exchange.command),
            Holder::Reader => exchange.id.is_some_and(|id| id.is_read()),
            Holder::Forger | Holder::Nobody => false,
        }
    }
}

/// Takes, prolongs, steals, frees or reads one of a few locks, which are keys that expire.
fn lock_command(client: u64, draw: &mut impl FnMut(u64) -> u64) -> Vec<u8> {
    let key = format!("lock-{}", draw(3)).into_bytes();
    let value = client.to_string().into_bytes();
    match draw(16) {
        0 => KvCommand::Put { key, value }.encode(),
        1 => KvCommand::Delete { key }.encode(),
        2 => {
            KvOperation::encode(&[(); 3].map(|()| lock_operation(key.clone(), value.clone(), draw)))
        }
        _ => KvOperation::encode(&[lock_operation(key, value, draw)]),
    }
    .unwrap_or_default()
}

fn lock_operation(key: Bytes, value: Bytes, draw: &mut impl FnMut(u64) -> u64) -> KvOperation {
    let expire = (draw(8) > 0).then(|| Duration::from_millis(1 << draw(12)));
    let own = KvCondition::Equal(value.clone());
    let prefix = b"lock-".to_vec();
    match draw(11) {
        0..3 => KvOperation::Set { key, value, condition: KvCondition::Absent, expire },
        3 => KvOperation::Set { key, value, condition: own, expire },
        4 => KvOperation::Set { key, value, condition: KvCondition::Present, expire },
        5 | 6 => KvOperation::Set { key, value, condition: KvCondition::Always, expire },
        7 => KvOperation::Delete { key, condition: own },
        8 => KvOperation::Get(key),
        9 => KvOperation::Expiry(key),
        _ => {
            let after = (draw(2) == 0).then(|| b"0".to_vec());
            KvOperation::List { prefix, after, limit: 2, values: draw(2) == 0 }
        }
    }
}

fn is_batch_read(command: &[u8]) -> bool {
    KvOperation::decode(command).is_some_and(|batch| batch.iter().all(KvOperation::is_read))
}
