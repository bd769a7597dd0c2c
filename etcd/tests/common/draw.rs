//! Random requests about a few keys and leases, with all options, and now and then a wrong one.

use bytes::Bytes;
use fastrand::Rng;
use synod_etcd::api::*;
use synod_etcd::store::span::Span;
use synod_etcd::store::{AuthChange, Caller, Command, User};

use super::bytes;

pub struct Draw {
    pub random: Rng,
    /// The store's revision, as far as it is known.
    pub revision: i64,
    /// Whether a range may end before it begins.
    pub has_empty_ranges: bool,
}

impl Draw {
    pub fn new(seed: u64) -> Self {
        Draw { random: Rng::with_seed(seed), revision: 1, has_empty_ranges: true }
    }

    pub fn one_in(&mut self, count: u32) -> bool {
        self.random.u32(..count) == 0
    }

    fn sometimes<T: Default>(&mut self, one_in: u32, draw: impl FnOnce(&mut Self) -> T) -> T {
        if self.one_in(one_in) { draw(self) } else { T::default() }
    }

    pub fn key(&mut self) -> Bytes {
        let key = self.random.choice(["a", "a\0", "ab", "b", "c", "d", "e", "\u{ff}"]).unwrap();
        bytes(if self.one_in(300) { "" } else { key })
    }

    fn end_after(&mut self, key: &Bytes) -> Bytes {
        let end = self.sometimes(2, |it| if it.one_in(3) { bytes("\0") } else { it.key() });
        if !self.has_empty_ranges && Span::new(key, &end).is_empty() { Bytes::new() } else { end }
    }

    fn value(&mut self) -> Bytes {
        "v".repeat(if self.one_in(40) { 9000 } else { self.random.usize(..4) }).into()
    }

    pub fn lease(&mut self) -> i64 {
        self.random.choice([1, 2, -3]).unwrap()
    }

    pub fn past(&mut self) -> i64 {
        (self.revision + self.random.i64(-12..=1)).max(0)
    }

    pub fn range(&mut self) -> RangeRequest {
        let key = self.key();
        RangeRequest {
            range_end: self.end_after(&key),
            key,
            limit: self.sometimes(3, |it| it.random.i64(-1..4)),
            revision: if self.one_in(100) { -1 } else { self.sometimes(4, Draw::past) },
            sort_order: self.sometimes(3, |it| it.random.i32(0..3)),
            sort_target: self.sometimes(3, |it| it.random.i32(0..5)),
            serializable: self.one_in(5),
            keys_only: self.one_in(5),
            count_only: self.one_in(10),
            min_mod_revision: self.sometimes(12, Draw::past),
            max_mod_revision: self.sometimes(12, Draw::past),
            min_create_revision: self.sometimes(12, Draw::past),
            max_create_revision: self.sometimes(12, Draw::past),
        }
    }

    pub fn put(&mut self) -> PutRequest {
        let (ignore_value, ignore_lease) = (self.one_in(12), self.one_in(12));
        PutRequest {
            key: self.key(),
            value: self.sometimes(if ignore_value { 10 } else { 1 }, Draw::value),
            lease: self.sometimes(if ignore_lease { 10 } else { 5 }, Draw::lease),
            prev_kv: self.one_in(2),
            ignore_value,
            ignore_lease,
        }
    }

    pub fn delete(&mut self) -> DeleteRangeRequest {
        let key = self.key();
        DeleteRangeRequest {
            range_end: self.sometimes(2, |it| it.end_after(&key)),
            key,
            prev_kv: self.one_in(2),
        }
    }

    fn compare(&mut self) -> Compare {
        let (result, target) = (self.random.i32(0..4), self.random.i32(0..5));
        let key = self.key();
        let mut it = Compare { result, target, range_end: self.end_after(&key), key, ..default() };
        match target {
            0 => it.version = self.random.i64(0..3),
            1 => it.create_revision = self.sometimes(2, Draw::past),
            2 => it.mod_revision = self.past(),
            3 => it.value = self.value(),
            _ => it.lease = self.sometimes(2, Draw::lease),
        }
        it
    }

    fn branch(&mut self, depth: u32) -> Vec<RequestOp> {
        let op = |it: &mut Self| match it.random.u32(..if depth == 0 { 6 } else { 7 }) {
            0..2 => it.range().into(),
            2..5 => it.put().into(),
            5 => it.delete().into(),
            _ => it.txn(depth - 1).into(),
        };
        (0..self.random.u32(..4)).map(|_| op(self)).collect()
    }

    pub fn txn(&mut self, depth: u32) -> TxnRequest {
        let compare = (0..self.random.u32(..3)).map(|_| self.compare()).collect();
        TxnRequest { compare, success: self.branch(depth), failure: self.branch(depth) }
    }

    pub fn watch(&mut self) -> WatchCreateRequest {
        let key = self.key();
        WatchCreateRequest {
            range_end: self.end_after(&key),
            key,
            start_revision: self.sometimes(2, Draw::past),
            filters: self.sometimes(4, |it| vec![it.random.i32(0..2)]),
            prev_kv: self.one_in(2),
            watch_id: self.sometimes(4, |it| it.random.i64(6..9)),
            fragment: self.one_in(4),
            progress_notify: false,
        }
    }

    pub fn permission(&mut self) -> Permission {
        let kind = self.random.i32(0..3);
        let key = self.key();
        Permission { kind, range_end: self.end_after(&key), key }
    }

    /// The name of a user or of a role.
    pub fn name(&mut self) -> String {
        let name = self.random.choice(["alice", "bob"]).unwrap();
        if self.one_in(15) { self.random.choice(["root", ""]).unwrap() } else { name }.into()
    }

    /// A change of users or roles, which more often adds than removes.
    pub fn auth_change(&mut self) -> AuthChange {
        let name = self.name();
        let role = self.name();
        let permission = self.permission();
        let mut change = AuthChange::default();
        match self.random.u32(..32) {
            0 => change.delete_user = Some(NameRequest { name }),
            1 => change.delete_role = Some(RoleRequest { role }),
            2 => change.set_password = Some(User { name, ..default() }),
            3..5 => change.revoke_role = Some(RevokeRoleRequest { name, role }),
            5..8 => change.add_user = Some(User { name, ..default() }),
            8..11 => change.add_role = Some(NameRequest { name }),
            11..16 => change.grant_role = Some(GrantRoleRequest { user: name, role }),
            16..24 => {
                let Permission { key, range_end, .. } = permission;
                change.revoke_permission = Some(RevokePermissionRequest { role, key, range_end });
            }
            _ => {
                change.grant_permission =
                    Some(GrantPermissionRequest { name, perm: Some(permission) })
            }
        }
        change
    }

    /// A command of some user, or a change of users by root.
    pub fn command_of_user(&mut self) -> Command {
        let (user, command) = if self.one_in(4) {
            ("root".into(), Command { auth: Some(self.auth_change()), ..default() })
        } else {
            (self.name(), self.command())
        };
        Command { caller: Some(Caller { user, ..default() }), ..command }
    }

    /// A command that a front would propose.
    pub fn command(&mut self) -> Command {
        let mut command = Command::default();
        match self.random.u32(..24) {
            0 => {
                command.compact = Some(CompactionRequest { revision: self.past(), physical: false })
            }
            1..4 => {
                command.grant =
                    Some(LeaseGrantRequest { ttl: self.random.i64(1..4), id: self.lease() })
            }
            4 => command.revoke = Some(LeaseId { id: self.lease() }),
            5 => command.renew = vec![self.lease()],
            6..12 => command.txn = Some(TxnRequest::of(self.put())),
            _ => command.txn = Some(self.txn(2)),
        }
        let is_refused = command.txn.as_ref().is_some_and(|it| check::txn(it, 128).is_err());
        if is_refused { self.command() } else { command }
    }
}
