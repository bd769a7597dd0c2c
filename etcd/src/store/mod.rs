//! The replicated state machine. It does no IO, and its only clock is the log's time. Clones share their memory.
//!
//! | version | after an outage or an election, a lease |
//! | --- | --- |
//! | 0 | has its whole time again |
//! | 1 | has the time that it had before |

pub mod budget;
mod commands;
mod deletion;
pub mod history_index;
pub mod keys;
mod lease_clock;
pub mod leases;
mod response;
mod snapshot;
pub mod span;
mod txn;
pub mod watcher;

use std::time::Duration;

use prost::Message as _;
use synod::{Context, Instance, RestoreError, StateMachine};

use self::budget::Budget;
pub use self::commands::*;
use self::keys::Keys;
use self::leases::Leases;
use crate::api::*;

/// The most leases or changes that one command of the store's own deals with, so that it takes a few milliseconds.
const BATCH: usize = 1000;
/// The number of deleted keys that each command settles. A primary that has none left proposes no command for them.
const SETTLED_PER_COMMAND: usize = 8;
/// What is compacted stays for this many milliseconds, for responses and watchers that are about to need it.
const SWEEPS_AFTER: u64 = 1000;
/// In version 0, a lease that is overdue by this many milliseconds without any command shows an outage.
const OUTAGE: u64 = 1000;
/// The highest revision that an import or a restore may set. It leaves room for all later writes.
const MAX_REVISION: i64 = i64::MAX / 2;
/// The most members whose addresses are kept, and the most alarms.
const MOST_MEMBERS: usize = 256;

#[derive(Clone, Debug, Default)]
pub struct Store {
    pub keys: Keys,
    pub leases: Leases,
    pub meta: Meta,
    /// The active version. Snapshots lack it, since a member tells it after each restore.
    version: u32,
}

/// A positive number that depends on all these bytes (FNV-1a).
pub fn id_of(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    (bytes.iter().fold(0xcbf2_9ce4_8422_2325, step) & u64::MAX >> 1).max(1)
}

impl Store {
    fn run(&mut self, command: Command, length: usize, context: Context) -> Result<Reply> {
        let now = (context.time.as_millis() as u64).max(command.tidies_at).max(self.meta.time);
        self.pass_time(now, context.instance);
        self.keys.settle(SETTLED_PER_COMMAND);
        let mut reply = Reply::default();
        if command.elected {
            self.meta.term += 1;
            self.meta.is_new_term = true;
            if let Some(clock) = &mut self.meta.lease_clock {
                clock.has_election = true;
            }
        } else if let Some(member) = command.publish {
            self.meta.members.retain(|it| it.name != member.name);
            self.meta.members.insert(0, member);
            self.meta.members.truncate(MOST_MEMBERS);
        } else if let Some(step) = command.import {
            self.import(step, self.lease_time(now))?;
        } else if let Some(request) = command.alarm {
            reply.alarms.extend(self.alarm(&request));
        } else {
            require(self.meta.import == 0, IMPORTING)?;
            self.check_quota(&command, length)?;
            return self.serve(command, now, context);
        }
        Ok(reply)
    }

    /// Moves the store to the time and the place of the next command.
    fn pass_time(&mut self, now: u64, instance: Instance) {
        let last_command = std::mem::replace(&mut self.meta.time, now);
        let Some(clock) = &mut self.meta.lease_clock else {
            let idle_since = last_command.max(self.leases.next_deadline());
            if self.meta.is_new_term || now.saturating_sub(idle_since) > OUTAGE {
                self.leases.all_renewed = now;
            }
            return;
        };
        if self.leases.is_empty() {
            // There are no pulses without leases, so this gap is no outage.
            *clock = LeaseClock::start(clock.time, now, instance);
        } else if clock.is_restored(instance) {
            // Holders count on renewals that came after the backup.
            self.leases.all_renewed = clock.time_at(now);
            clock.instance = instance.0;
        }
    }

    /// Returns the time by which leases age, at the log's time `now`.
    fn lease_time(&self, now: u64) -> u64 {
        self.meta.lease_clock.as_ref().map_or(now, |clock| clock.time_at(now))
    }

    fn is_pulse_due(&self, now: u64) -> bool {
        match &self.meta.lease_clock {
            Some(clock) => !self.leases.is_empty() && clock.is_pulse_due(now),
            None => self.version >= 1,
        }
    }

    /// Runs the command that the primary proposes when something is due.
    fn tidy(&mut self, now: u64, instance: Instance) {
        match &mut self.meta.lease_clock {
            Some(clock) => clock.on_pulse(now, instance),
            // An upgrade has no time of its own, and the idle time before it must not pass for an outage.
            None if self.version >= 1 => {
                self.meta.lease_clock = Some(LeaseClock::start(now, now, instance));
            }
            None => {}
        }
        self.meta.is_new_term = false;
        self.expire(self.lease_time(now));
        if self.may_sweep_more(now) {
            self.keys.kept = self.meta.sweeps_to.min(self.keys.compacted);
            self.plan_sweep(now);
        }
        self.keys.settle(BATCH);
        self.keys.sweep(BATCH);
    }

    /// Runs a command about keys or leases.
    fn serve(&mut self, command: Command, now: u64, context: Context) -> Result<Reply> {
        self.check_lease(command.needs_lease)?;
        let mut reply = Reply::default();
        let lease_time = self.lease_time(now);
        let told = |id, ttl| LeaseResponse { id, ttl, ..default() };
        if let Some(txn) = command.txn {
            let trace = self.execute(&txn)?;
            reply.txn = self.answer(&txn, &trace, &mut { Budget::SMALL }).ok();
            reply.trace = reply.txn.is_none().then_some(trace);
        } else if let Some(CompactionRequest { revision, .. }) = command.compact {
            require(revision > self.keys.compacted, COMPACTED)?;
            require(revision <= self.keys.revision, FUTURE_REVISION)?;
            self.keys.compacted = revision;
            self.plan_sweep(now);
        } else if let Some(LeaseGrantRequest { ttl, id }) = command.grant {
            require(ttl <= leases::LONGEST, TTL_TOO_LARGE)?;
            let drawn = (0..).map(|n| {
                id_of(&[context.instance.0, now, n].map(u64::to_le_bytes).concat()) as i64
            });
            let id = if id == 0 {
                drawn.into_iter().find(|id| self.leases.get(*id).is_none())
            } else {
                Some(id)
            };
            let id = id.filter(|id| self.leases.get(*id).is_none()).ok_or(LEASE_EXISTS)?;
            reply.leases.push(told(id, self.leases.set(id, ttl, lease_time).ttl));
        } else if let Some(LeaseId { id }) = command.revoke {
            self.leases.get(id).ok_or(LEASE_NOT_FOUND)?;
            self.revoke(id);
        } else if let Some(LeaseId { id }) = command.time_to_live {
            reply.leases.push(self.leases.get(id).map_or(told(id, -1), |lease| {
                let passed = lease_time.saturating_sub(lease.renewed).div_ceil(1000) as i64;
                LeaseResponse { granted_ttl: lease.ttl, ..told(id, (lease.ttl - passed).max(0)) }
            }));
        } else if command.tidies_at > 0 {
            self.tidy(now, context.instance);
        }
        for id in command.renew {
            let ttl = self
                .leases
                .get(id)
                .map_or(0, |lease| self.leases.set(id, lease.ttl, lease_time).ttl);
            reply.leases.push(told(id, ttl));
        }
        Ok(reply)
    }

    fn may_sweep_more(&self, now: u64) -> bool {
        self.meta.sweeps_to > self.keys.kept.max(0) && self.meta.sweeps_at <= now
    }

    fn plan_sweep(&mut self, now: u64) {
        if self.meta.sweeps_to <= self.keys.kept.max(0) {
            (self.meta.sweeps_to, self.meta.sweeps_at) =
                (self.keys.compacted, now.saturating_add(SWEEPS_AFTER));
        }
    }

    fn check_quota(&mut self, command: &Command, length: usize) -> Result<()> {
        let is_raised = self.meta.alarms.iter().any(|it| it.alarm == NOSPACE);
        if command.quota == 0 || (!is_raised && self.size() + length as u64 <= command.quota) {
            return Ok(());
        } else if !is_raised {
            self.alarm(&AlarmRequest {
                action: ACTIVATE,
                member_id: command.member,
                alarm: NOSPACE,
            });
        }
        Err(NO_SPACE)
    }

    /// Returns the alarm that is raised or cleared.
    fn alarm(&mut self, request: &AlarmRequest) -> Option<AlarmMember> {
        let (alarm, all) = (
            AlarmMember { member_id: request.member_id, alarm: request.alarm },
            &mut self.meta.alarms,
        );
        let cleared = all.iter().position(|it| *it == alarm).map(|at| all.remove(at));
        if request.action != ACTIVATE || alarm.alarm != NOSPACE {
            return cleared;
        }
        all.insert(0, alarm.clone());
        all.truncate(MOST_MEMBERS);
        Some(alarm)
    }

    fn revoke(&mut self, id: i64) {
        self.keys.delete_keys_of_lease(id, self.keys.revision + 1);
        self.leases.remove(id);
    }

    fn expire(&mut self, lease_time: u64) {
        let last = self.keys.end + BATCH as u64;
        for _ in 0..BATCH {
            if self.leases.next_deadline() > lease_time || self.keys.end >= last {
                return;
            } else if let Some(id) = self.leases.next_ended(lease_time) {
                self.revoke(id);
            }
        }
    }

    fn import(&mut self, step: Import, lease_time: u64) -> Result<()> {
        if step.begins {
            let is_new = self.keys.end == 0 && self.leases.size() == 0;
            require(is_new || self.meta.import != 0, NOT_NEW)?;
            (self.keys, self.leases, self.meta.import) =
                (Keys::default(), Leases::default(), step.id);
        }
        require(
            step.id != 0 && step.id == self.meta.import,
            Status::new(PRECONDITION, "another import has taken over"),
        )?;
        for LeaseGrantRequest { id, ttl } in step.leases {
            self.leases.set(id, ttl, lease_time);
        }
        step.keys.into_iter().filter(|it| !it.is_deletion()).for_each(|it| self.keys.load(it));
        if step.ends_at > 0 {
            // The gap in the points tells watchers of the empty store that they have missed something.
            let keys = &mut self.keys;
            (keys.first, keys.swept, keys.end) = (1, 1, 1);
            [keys.revision, keys.compacted, keys.kept] = [step.ends_at.min(MAX_REVISION); 3];
            (self.meta.import, self.leases.all_renewed) = (0, lease_time);
        }
        Ok(())
    }
}

impl StateMachine for Store {
    fn name() -> Option<&'static str> {
        Some("etcd")
    }

    fn version() -> u32 {
        1
    }

    fn upgrade(&mut self, version: u32) {
        self.version = version;
    }

    fn bump_revision(&mut self, by: u64) -> Option<u64> {
        if by > 0 {
            self.keys.revision =
                self.keys.revision.checked_add_unsigned(by).filter(|it| *it <= MAX_REVISION)?;
            // Watchers and caches must not take the history for what they have seen.
            self.keys.compacted = self.keys.revision;
            self.plan_sweep(self.meta.time);
        }
        Some(self.keys.revision as u64)
    }

    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        let mut reply = Vec::new();
        self.apply_at(
            Context::new(Default::default(), Duration::from_millis(self.meta.time)),
            command,
            &mut reply,
        );
        reply
    }

    fn apply_at(&mut self, context: Context, command: &[u8], out: &mut Vec<u8>) {
        let decoded = Command::decode(command)
            .map_err(|_| Status::new(INVALID, "this is no command of synod-etcd"));
        let failed = |why: Status| Reply { code: why.code, error: why.message.into(), ..default() };
        let reply =
            decoded.and_then(|it| self.run(it, command.len(), context)).unwrap_or_else(failed);
        let reply = Reply { revision: self.keys.revision, term: self.meta.term, ..reply };
        reply.encode(out).expect("a vector grows");
    }

    fn reads_time() -> bool {
        true
    }

    fn due(&self, time: Duration) -> Option<Vec<u8>> {
        let now = time.as_millis() as u64;
        let for_leases = self.meta.is_new_term
            || self.is_pulse_due(now)
            || self.leases.next_deadline() <= self.lease_time(now);
        let for_keys =
            self.may_sweep_more(now) || !self.keys.is_swept() || self.keys.unsettled() > 0;
        let is_due = for_leases || for_keys;
        let tidy = || Command { tidies_at: now, ..default() }.encode_to_vec();
        (is_due && self.meta.import == 0).then(tidy)
    }

    fn elected(&self, _member: &str) -> Option<Vec<u8>> {
        Some(Command { elected: true, ..default() }.encode_to_vec())
    }

    fn largest_command(&self) -> usize {
        synod::LARGEST_COMMAND
    }

    /// A command that has a quota begins with the key of this field.
    fn may_grow(&self, command: &[u8]) -> bool {
        command.first() == Some(&(1 << 3))
    }

    fn size(&self) -> u64 {
        self.keys.size + self.leases.size()
    }

    /// The length and the checksum of a snapshot, which has all that makes up the state.
    fn digest(&self) -> Option<u64> {
        let mut checksum = crc32fast::Hasher::new();
        let mut length = 0_u64;
        for piece in self.pieces() {
            checksum.update(&piece);
            length += piece.len() as u64;
        }
        Some(length << 32 | u64::from(checksum.finalize()))
    }

    fn snapshot_interval(&self) -> u64 {
        self.size() / 32
    }

    fn snapshot(&self) -> Vec<u8> {
        self.pieces().flatten().collect()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, RestoreError> {
        snapshot::read(std::iter::once(snapshot))
    }

    fn pieces(&self) -> impl Iterator<Item = Vec<u8>> {
        snapshot::write(self)
    }

    fn assemble(pieces: impl Iterator<Item = Vec<u8>>) -> Result<Self, RestoreError> {
        snapshot::read(pieces)
    }
}
