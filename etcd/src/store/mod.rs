//! The replicated state machine: keys with their history, leases, users, alarms and the addresses of members.
//!
//! It is on [disk], and its only clock is the time that the log gives each command. A clone is cheap, so readers and
//! snapshots work on clones, which are called views.
//!
//! Whatever happens without a client happens in a **tick**: a command that the primary proposes when something is
//! [due](Store::due). A tick ends leases and sweeps compacted history, a batch at a time.
//!
//! | version | what it adds |
//! | --- | --- |
//! | 0 | After an outage or an election, a lease has its whole time again. The ids of leases look random. |
//! | 1 | A lease has the time that it had before, and ids grow. Users, roles and plans for members take effect. |
//! | 2 | Puts sweep too. A comparison of a large value counts as several. |

pub mod auth;
pub mod budget;
mod commands;
mod commit;
mod deletion;
pub mod disk;
pub mod history_index;
pub mod keys;
mod lease_clock;
pub mod leases;
mod machine;
pub mod plans;
mod response;
mod snapshot;
pub mod span;
mod txn;
mod versions;
pub mod watcher;

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use synod::{Context, Instance};

use self::auth::Auth;
use self::budget::Budget;
pub use self::commands::*;
use self::disk::Disk;
use self::disk::table::Table;
use self::keys::Keys;
use self::leases::Leases;
pub use self::machine::Machine;
use crate::api::*;

/// The newest version of the state machine.
pub const VERSION: u32 = 2;
/// The most leases or changes that one tick deals with, so that it takes a few milliseconds.
const BATCH: usize = 1000;
/// The number of changes that each put sweeps. It makes one, and may later cause a deletion, so any greater number keeps up
/// with all writes. Ticks alone would not: each takes a round trip.
const SWEPT_PER_PUT: usize = 3;
/// Compacted history is freed only after this many milliseconds, for responses and watchers that are about to need it.
const SWEEP_DELAY: u64 = 1000;
/// The low bits of a lease's id, which are those of its position in the log. The others hold the time until the year 2109.
const INSTANCE_BITS: u32 = 21;
/// In version 0, there has been an outage if a lease is overdue by this many milliseconds without any command.
const OUTAGE: u64 = 1000;
/// The highest revision that an import or a restore may set. It leaves room for all later writes.
pub const MAX_REVISION: i64 = i64::MAX / 2;
/// The most members whose addresses are kept, and the most alarms.
const MAX_MEMBERS: usize = 256;
/// The empty [`Command`], with which a member finds out whether it reaches the primary. It needs no entry in the log.
pub const PROBE: &[u8] = &[];

#[derive(Clone, Debug)]
pub struct Store {
    pub keys: Keys,
    pub leases: Leases,
    pub auth: Auth,
    pub meta: Meta,
    /// The position in the log after the last command.
    pub applied: Instance,
    /// The most memory that the changes may take for which no commit has begun, in bytes.
    pub max_recent_bytes: usize,
    /// The active version of the state machine. It is not stored, because the member tells it at each start.
    version: u32,
    /// The stored form of all that is in no other table.
    small: Table<u8, Bytes>,
    /// True if `auth` has changed since the last commit has begun.
    is_auth_recent: bool,
    /// True if the last commit has only a part of a command.
    is_partial: bool,
    /// The number of commits from which this store has gone on.
    commits: u64,
    disk: Arc<Disk>,
    /// The machine of which this is the state, or a view.
    machine: Weak<machine::Shared>,
}

pub fn fnv_1a(bytes: &[u8]) -> u64 {
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    for byte in bytes {
        hash = (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    }
    hash
}

/// Derives an id from these bytes. It is positive also as an `i64`.
pub fn id_of(bytes: &[u8]) -> u64 {
    (fnv_1a(bytes) & i64::MAX as u64).max(1)
}

fn lease_response(id: i64, ttl: i64) -> LeaseResponse {
    LeaseResponse { id, ttl, ..default() }
}

impl Store {
    /// Returns true once all members know users and roles.
    pub fn supports_users(&self) -> bool {
        self.version >= 1
    }

    /// Returns true once all members know [plans].
    pub fn supports_plans(&self) -> bool {
        self.version >= 1
    }

    /// Runs a command whose encoding has this length.
    fn run(&mut self, command: Command, length: usize, context: Context) -> Result<Reply> {
        let now = (context.time.as_millis() as u64).max(command.tick_time).max(self.meta.time);
        self.advance_time(now, context.instance);
        self.authorize(&command, now)?;
        let mut reply = Reply::default();
        if command.elected {
            self.on_election();
        } else if let Some(member) = command.publish {
            self.meta.publish(member);
        } else if self.supports_plans()
            && let Some(plan) = command.plan
        {
            self.meta.advance_plan(plan)?;
        } else if let Some(step) = command.import {
            self.import(step, self.lease_time(now))?;
        } else if let Some(request) = command.alarm {
            reply.alarms.extend(self.set_alarm(&request));
        } else if self.supports_users()
            && let Some(change) = command.auth
        {
            self.is_auth_recent = true;
            self.auth.change(change, now)?;
        } else {
            require(self.meta.import == 0, IMPORTING)?;
            self.check_quota(&command, length)?;
            return self.run_on_data(command, now, context.instance);
        }
        Ok(reply)
    }

    /// Runs a command about keys or leases.
    fn run_on_data(&mut self, command: Command, now: u64, instance: Instance) -> Result<Reply> {
        self.check_lease(command.needs_lease)?;
        let mut reply = Reply::default();
        let lease_time = self.lease_time(now);
        if let Some(txn) = command.txn {
            let trace = self.execute(&txn)?;
            let mut budget = Budget::SMALL;
            match self.answer(&txn, &trace, &mut budget) {
                Ok(response) => reply.txn = Some(response),
                // The member that has the client builds the response from the trace.
                Err(_) => reply.trace = Some(trace),
            }
        } else if let Some(CompactionRequest { revision, .. }) = command.compact {
            require(revision > self.keys.compacted, COMPACTED)?;
            require(revision <= self.keys.revision, FUTURE_REVISION)?;
            self.keys.compacted = revision;
            self.plan_sweep(now);
        } else if let Some(LeaseGrantRequest { ttl, id }) = command.grant {
            require(ttl <= leases::MAX_TTL, TTL_TOO_LARGE)?;
            let id = if id == 0 { self.unused_lease_id(instance, now) } else { id };
            require(self.leases.get(id).is_none(), LEASE_EXISTS)?;
            let lease = self.leases.set(id, ttl, lease_time);
            reply.leases.push(lease_response(id, lease.ttl));
        } else if let Some(LeaseId { id }) = command.revoke {
            require(self.leases.get(id).is_some(), LEASE_NOT_FOUND)?;
            self.revoke(id);
        } else if let Some(LeaseId { id }) = command.time_to_live {
            reply.leases.push(self.time_to_live(id, lease_time));
        } else if command.tick_time > 0 {
            self.tick(now, instance);
        }
        for id in command.renew {
            // As at etcd, a time of zero tells the client that its lease has ended.
            let ttl = match self.leases.get(id) {
                Some(lease) => self.leases.set(id, lease.ttl, lease_time).ttl,
                None => 0,
            };
            reply.leases.push(lease_response(id, ttl));
        }
        Ok(reply)
    }

    fn on_election(&mut self) {
        self.meta.term += 1;
        self.meta.is_new_term = true;
        if let Some(clock) = &mut self.meta.lease_clock {
            clock.has_election = true;
        }
    }

    /// Moves the store to the time and the log position of the next command. Extends the leases if their holders could
    /// not renew them.
    fn advance_time(&mut self, now: u64, instance: Instance) {
        let last_command = std::mem::replace(&mut self.meta.time, now);
        let Some(clock) = &mut self.meta.lease_clock else {
            let idle_since = last_command.max(self.leases.next_deadline());
            if self.meta.is_new_term || now.saturating_sub(idle_since) > OUTAGE {
                self.leases.all_renewed = now;
            }
            return;
        };
        if self.leases.is_empty() {
            // Without leases, the primary proposes no regular ticks, so this gap is no outage.
            *clock = LeaseClock::start(clock.time, now, instance);
        } else if clock.is_restored(instance) {
            // The backup lacks the later renewals, on which the holders count.
            self.leases.all_renewed = clock.time_at(now);
            clock.instance = instance.0;
        }
    }

    /// Returns the time by which leases age, at the log's time `now`.
    fn lease_time(&self, now: u64) -> u64 {
        self.meta.lease_clock.as_ref().map_or(now, |clock| clock.time_at(now))
    }

    fn is_tick_due(&self, now: u64) -> bool {
        let for_clock = match &self.meta.lease_clock {
            Some(clock) => !self.leases.is_empty() && clock.is_tick_due(now),
            // The first tick of version 1 starts the clock.
            None => self.version >= 1,
        };
        let for_leases =
            self.meta.is_new_term || self.leases.next_deadline() <= self.lease_time(now);
        let for_keys = self.is_sweep_due(now) || !self.keys.is_swept();
        // A tick would be refused during an import.
        (for_clock || for_leases || for_keys) && self.meta.import == 0
    }

    fn tick(&mut self, now: u64, instance: Instance) {
        match &mut self.meta.lease_clock {
            Some(clock) => clock.on_tick(now, instance),
            // The upgrade cannot start the clock: it is not told the time, so the idle time before it would count as an
            // outage.
            None if self.version >= 1 => {
                self.meta.lease_clock = Some(LeaseClock::start(now, now, instance));
            }
            None => {}
        }
        self.meta.is_new_term = false;
        self.expire_leases(self.lease_time(now));
        if self.is_sweep_due(now) {
            self.keys.kept = self.meta.sweeps_to.min(self.keys.compacted);
            self.plan_sweep(now);
        }
        self.keys.sweep(BATCH);
    }

    fn has_planned_sweep(&self) -> bool {
        self.meta.sweeps_to > self.keys.kept.max(0)
    }

    fn is_sweep_due(&self, now: u64) -> bool {
        self.has_planned_sweep() && self.meta.sweeps_at <= now
    }

    /// Plans to free what is compacted now. An earlier plan stays, or frequent compactions would put it off for ever.
    fn plan_sweep(&mut self, now: u64) {
        if !self.has_planned_sweep() {
            self.meta.sweeps_to = self.keys.compacted;
            self.meta.sweeps_at = now.saturating_add(SWEEP_DELAY);
        }
    }

    /// Refuses a command that adds data while the alarm NOSPACE is raised, and raises it if the command does not fit.
    fn check_quota(&mut self, command: &Command, length: usize) -> Result<()> {
        if command.quota == 0 {
            return Ok(());
        }
        let is_raised = self.meta.alarms.iter().any(|raised| raised.alarm == NOSPACE);
        require(!is_raised, NO_SPACE)?;
        if self.size() + length as u64 > command.quota {
            let member_id = command.member;
            self.set_alarm(&AlarmRequest { action: ACTIVATE, member_id, alarm: NOSPACE });
            return Err(NO_SPACE);
        }
        Ok(())
    }

    /// Raises or clears an alarm, and returns it. Returns `None` if there was none to clear.
    fn set_alarm(&mut self, request: &AlarmRequest) -> Option<AlarmMember> {
        let alarm = AlarmMember { member_id: request.member_id, alarm: request.alarm };
        let alarms = &mut self.meta.alarms;
        let index = alarms.iter().position(|raised| *raised == alarm);
        if let Some(index) = index {
            alarms.remove(index);
        }
        if request.action == ACTIVATE && alarm.alarm == NOSPACE {
            alarms.insert(0, alarm.clone());
            alarms.truncate(MAX_MEMBERS);
        } else if index.is_none() {
            return None;
        }
        Some(alarm)
    }

    /// Chooses an id that is the same at all members. As at etcd, it grows with the time, so leases that end together do
    /// so in the order of their grants. If a client has taken it, or in version 0, it looks random.
    fn unused_lease_id(&self, instance: Instance, now: u64) -> i64 {
        let growing = (now << INSTANCE_BITS | instance.0 & ((1 << INSTANCE_BITS) - 1)) as i64;
        if self.version >= 1 && growing > 0 && self.leases.get(growing).is_none() {
            return growing;
        }
        let mut attempt = 0;
        loop {
            let id = id_of(&[instance.0, now, attempt].map(u64::to_le_bytes).concat()) as i64;
            if self.leases.get(id).is_none() {
                return id;
            }
            attempt += 1;
        }
    }

    /// As at etcd, a lease that does not exist has a time of -1.
    fn time_to_live(&self, id: i64, lease_time: u64) -> LeaseResponse {
        let Some(lease) = self.leases.get(id) else { return lease_response(id, -1) };
        let seconds_passed = lease_time.saturating_sub(lease.renewed).div_ceil(1000) as i64;
        let seconds_left = (lease.ttl - seconds_passed).max(0);
        LeaseResponse { granted_ttl: lease.ttl, ..lease_response(id, seconds_left) }
    }

    fn revoke(&mut self, id: i64) {
        self.delete_keys_of_lease(id, self.keys.revision + 1);
        self.leases.remove(id);
    }

    /// Revokes the leases whose time is over, until it has checked a batch of leases or deleted a batch of keys.
    fn expire_leases(&mut self, lease_time: u64) {
        let max_end = self.keys.end + BATCH as u64;
        for _ in 0..BATCH {
            if self.leases.next_deadline() > lease_time || self.keys.end >= max_end {
                return;
            }
            if let Some(id) = self.leases.check_next(lease_time) {
                self.revoke(id);
            }
        }
    }

    fn import(&mut self, step: Import, lease_time: u64) -> Result<()> {
        if step.begins {
            let is_new = self.keys.end == 0 && self.leases.is_empty();
            require(is_new || self.meta.import != 0, NOT_NEW)?;
            self.discard_import();
            self.meta.import = step.id;
        }
        if step.id == 0 || step.id != self.meta.import {
            return Err(Status::new(PRECONDITION, "another import has taken over"));
        }
        for LeaseGrantRequest { id, ttl } in step.leases {
            self.leases.set(id, ttl, lease_time);
        }
        for version in step.keys {
            if !version.is_deletion() {
                self.keys.load(version);
                self.make_room();
            }
        }
        if step.ends_at > 0 {
            // Skipping change 0 tells the watchers of the empty store that they have missed something.
            self.keys.start_history_at(1);
            let revision = step.ends_at.min(MAX_REVISION);
            self.keys.revision = revision;
            self.keys.compacted = revision;
            self.keys.kept = revision;
            self.meta.import = 0;
            self.leases.all_renewed = lease_time;
        }
        Ok(())
    }
}

/// What its [`Machine`] calls.
impl Store {
    pub fn upgrade(&mut self, version: u32) {
        self.version = version;
    }

    /// See [`synod::StateMachine::bump_revision`].
    pub fn bump_revision(&mut self, by: u64) -> Option<u64> {
        if by > 0 {
            let revision = self.keys.revision.checked_add_unsigned(by)?;
            if revision > MAX_REVISION {
                return None;
            }
            self.keys.revision = revision;
            // Clients may have seen changes that the backup lacks. A compaction makes their watchers list again.
            self.keys.compacted = revision;
            self.plan_sweep(self.meta.time);
            // Only the state of a new cluster is raised, which must not wait for members that the old one has added.
            self.meta.plans.clear();
            self.meta.members.clear();
        }
        Some(self.keys.revision as u64)
    }

    /// Applies an encoded [`Command`], and returns the encoded [`Reply`].
    pub fn apply(&mut self, context: Context, command: Bytes) -> Vec<u8> {
        self.version = context.version;
        self.applied = context.instance.next();
        let length = command.len();
        let result = match Command::decode(command) {
            Ok(decoded) => self.run(decoded, length, context),
            Err(_) => Err(Status::new(INVALID, "this is no command of synod-etcd")),
        };
        self.encode_reply(result)
    }

    fn encode_reply(&self, result: Result<Reply>) -> Vec<u8> {
        let mut reply = match result {
            Ok(reply) => reply,
            Err(why) => Reply { code: why.code, error: why.message.into(), ..default() },
        };
        reply.revision = self.keys.revision;
        reply.term = self.meta.term;
        reply.encode_to_vec()
    }

    /// Returns a tick, if one is due.
    pub fn due(&self, time: Duration) -> Option<Vec<u8>> {
        let now = time.as_millis() as u64;
        self.is_tick_due(now).then(|| Command { tick_time: now, ..default() }.encode_to_vec())
    }

    /// Returns what the store counts in the quota, in bytes.
    pub fn size(&self) -> u64 {
        self.keys.size + self.leases.size()
    }
}
