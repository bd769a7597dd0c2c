//! The timers of keys that expire.
//!
//! The store reads no clock. A write only numbers its timer. Once the primary has applied the write, it proposes a
//! command with its time that starts the timer, and later one that deletes the key. So all leaders delete a key at the
//! same instance. However long these commands are delayed, a key does not expire early.
//!
//! That time is not the date: it stands still while no leader runs. The host keeps it, by stamps in the log.

use std::slice;
use std::time::Duration;

use synod_paxos::RestoreError;
use synod_paxos::machine::timer_lag::timer_time;

use super::batch::{BatchBuilder, KvExpiry, KvOperation};
use super::kv::Bytes;
use super::shared_map::SharedMap;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Timers {
    /// The encoded timer of each key.
    pub(super) by_key: SharedMap,
    /// Each encoded timer followed by its key: first those that wait for their start, then the others by deadline.
    queue: SharedMap,
    /// The number of timers that were ever set.
    pub(super) count: u64,
}

#[derive(Clone, Copy, Debug)]
struct Timer {
    /// [`RUNNING`] once the timer is started.
    number: u64,
    /// The duration, and from the start on the deadline since 1970.
    millis: u64,
}

const RUNNING: u64 = u64::MAX;
static FIRST_RUNNING: [u8; 8] = RUNNING.to_be_bytes();

/// The size of an encoded timer without its key, in bytes.
pub(super) const TIMER: usize = 16;

impl Timer {
    fn encode(self, key: &[u8]) -> Bytes {
        [&self.number.to_be_bytes(), &self.millis.to_be_bytes(), key].concat()
    }

    fn decode(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (number, rest) = bytes.split_first_chunk()?;
        let (millis, key) = rest.split_first_chunk()?;
        Some((
            Timer { number: u64::from_be_bytes(*number), millis: u64::from_be_bytes(*millis) },
            key,
        ))
    }
}

impl Timers {
    fn of(&self, key: &[u8]) -> Option<Timer> {
        Some(Timer::decode(self.by_key.get(key)?)?.0)
    }

    fn insert(&mut self, key: &[u8], timer: Timer) {
        self.cancel(key);
        self.by_key.insert(key, &timer.encode(&[]), |_| ());
        self.queue.insert(&timer.encode(key), &[], |_| ());
    }

    /// Adds an entry of `by_key` from a snapshot.
    pub(super) fn restore(&mut self, key: &[u8], timer: &[u8]) -> Result<(), RestoreError> {
        let (timer, _) =
            Timer::decode(timer).ok_or_else(|| RestoreError::new("a timer is cut short"))?;
        self.insert(key, timer);
        Ok(())
    }

    pub(super) fn get(&self, key: &[u8]) -> KvExpiry {
        match self.of(key) {
            None => KvExpiry::Never,
            Some(Timer { number: RUNNING, millis }) => KvExpiry::At(Duration::from_millis(millis)),
            Some(Timer { millis, .. }) => KvExpiry::After(Duration::from_millis(millis)),
        }
    }

    pub(super) fn set(&mut self, key: &[u8], after: Duration) {
        let millis = after.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX);
        self.insert(key, Timer { number: self.count, millis });
        self.count = self.count.saturating_add(1);
    }

    #[inline]
    pub(super) fn cancel(&mut self, key: &[u8]) {
        if self.by_key.len() > 0
            && let Some(timer) = self.of(key)
        {
            self.queue.remove(&timer.encode(key));
            self.by_key.remove(key);
        }
    }

    /// Starts the timers with lower numbers. Returns true if there were any.
    pub(super) fn start(&mut self, below: u64, time: u64) -> bool {
        let waiting = self
            .queue
            .iter()
            .map_while(|(it, _)| Timer::decode(it).filter(|(it, _)| it.number < below));
        let waiting: Vec<(u64, Bytes)> =
            waiting.map(|(timer, key)| (timer.millis, key.to_vec())).collect();
        for (millis, key) in &waiting {
            self.insert(key, Timer { number: RUNNING, millis: time.saturating_add(*millis) });
        }
        !waiting.is_empty()
    }

    /// Times are rounded down, so a timer runs out only after the millisecond of its deadline.
    pub(super) fn has_run_out(&self, key: &[u8], time: u64) -> bool {
        self.of(key).is_some_and(|timer| timer.number == RUNNING && timer.millis < time)
    }

    /// The batches that start the new timers, and delete the expired keys.
    pub(super) fn due(&self, date: u64) -> impl Iterator<Item = Bytes> {
        let mut operations = self.operations(date).into_iter().flatten().peekable();
        std::iter::from_fn(move || {
            operations.peek()?;
            let mut batch = BatchBuilder::default();
            while operations.next_if(|next| batch.push(slice::from_ref(next)).is_ok()).is_some() {}
            (batch.operations > 0).then_some(batch.bytes)
        })
    }

    /// `None` without timers.
    fn operations(&self, date: u64) -> Option<impl Iterator<Item = KvOperation>> {
        if self.queue.len() == 0 {
            return None;
        }
        let time = timer_time(date);
        let (first, _) = Timer::decode(self.queue.iter().next()?.0)?;
        let start =
            (first.number < RUNNING).then_some(KvOperation::Start { timers: self.count, time });
        let expired = self
            .queue
            .from(&FIRST_RUNNING)
            .map_while(move |(it, _)| Timer::decode(it).filter(|(it, _)| it.millis < time))
            .map(move |(_, key)| KvOperation::Expire { key: key.to_vec(), time });
        Some(start.into_iter().chain(expired))
    }
}

#[cfg(test)]
mod tests {
    use synod_paxos::StateMachine;

    use super::*;
    use crate::batch::{KvCondition, KvResult, MAX_BATCH};
    use crate::kv::{KvCommand, KvStore, MAX_ENTRY};

    fn set(key: &[u8], millis: u64) -> KvOperation {
        let expire = Some(Duration::from_millis(millis));
        KvOperation::Set {
            key: key.to_vec(),
            value: Vec::new(),
            condition: KvCondition::Always,
            expire,
        }
    }

    fn run(store: &mut KvStore, batch: &[KvOperation]) -> Vec<KvResult> {
        KvResult::decode(&store.apply(&KvOperation::encode(batch).unwrap())).unwrap()
    }

    /// The number of keys that are left at this time. The store goes through both kinds of snapshots.
    fn left_at(store: &mut KvStore, millis: u64) -> usize {
        assert_eq!(KvStore::restore(&store.snapshot()).as_ref(), Ok(&*store));
        assert_eq!(KvStore::assemble(store.pieces()).as_ref(), Ok(&*store));
        while let Some(command) = store.due(Duration::from_millis(millis)) {
            store.apply(&command);
        }
        store.count()
    }

    #[test]
    fn a_key_expires_after_its_time_unless_it_is_written_again() {
        let store = &mut KvStore::default();
        run(store, &[set(b"a", 10), set(b"b", 20), set(b"kept", 1), set(b"long", u64::MAX)]);
        assert_eq!(left_at(store, 1000), 4);
        store.apply(&KvCommand::Put { key: b"kept".to_vec(), value: Vec::new() }.encode().unwrap());
        assert_eq!([5, 1010, 1011, 1020, 1021].map(|time| left_at(store, time)), [4, 4, 3, 3, 2]);
    }

    #[test]
    fn delayed_commands_of_a_primary_do_not_touch_a_later_write() {
        let store = &mut KvStore::default();
        run(store, &[set(b"lock", 10)]);
        let start = store.due(Duration::ZERO).unwrap();
        store.apply(&start);
        let expire = store.due(Duration::from_millis(50)).unwrap();
        run(store, &[set(b"lock", 10)]);
        store.apply(&start);
        store.apply(&expire);
        assert_eq!([60, 70, 71].map(|time| left_at(store, time)), [1, 1, 0]);
    }

    #[test]
    fn the_longest_key_and_many_keys_expire() {
        let store = &mut KvStore::default();
        run(store, &[set(&[0; MAX_ENTRY], 1)]);
        assert_eq!(run(store, &[set(&[0; MAX_ENTRY + 1], 1)]), [KvResult::TooLong]);
        (0..3 * MAX_BATCH).for_each(|key| drop(run(store, &[set(&key.to_le_bytes(), 1)])));
        assert_eq!([1 << 41, 1 << 42].map(|time| left_at(store, time)), [3 * MAX_BATCH + 1, 0]);
        assert_eq!(store.footprint(), 0);
    }

    #[test]
    fn a_write_is_reported_however_much_was_read_before_it() {
        let store = &mut KvStore::default();
        store.apply(&KvCommand::Put { key: Vec::new(), value: vec![7; 100] }.encode().unwrap());
        let results = run(
            store,
            &[vec![KvOperation::Get(Vec::new()); MAX_BATCH - 1], vec![set(b"a", 1)]].concat(),
        );
        assert_eq!(results[0], KvResult::Value(Some(vec![7; 100])));
        assert!(results.contains(&KvResult::TooLong));
        assert_eq!(results[MAX_BATCH - 1], KvResult::Changed(true));
    }
}
