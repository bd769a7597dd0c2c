//! Decides what a caller may do. The rules are those of etcd 3.5.33.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::ROOT;
use crate::api::*;
use crate::store::span::Span;
use crate::store::{Caller, Command, Store, User};

#[derive(Clone, Copy, Debug)]
pub enum Access {
    Read,
    Write,
}

/// What one caller may do in one state of the store.
#[derive(Clone, Copy, Debug)]
pub struct Rights<'a> {
    store: &'a Store,
    holder: Holder<'a>,
}

#[derive(Clone, Copy, Debug)]
enum Holder<'a> {
    /// A user with the role root, a member, or anybody while users are not enabled.
    Unrestricted,
    User(&'a User),
    /// The holder of a trusted certificate that names no user.
    Stranger,
}

impl Store {
    /// Identifies a caller, and fails if it is anonymous or its login has ended. `now` is the cluster's time, in
    /// milliseconds since 1970.
    pub fn rights(&self, caller: &Caller, now: u64) -> Result<Rights<'_>> {
        if !self.auth.is_enabled || caller.is_member {
            return Ok(Rights { store: self, holder: Holder::Unrestricted });
        }
        let user = if !caller.token.is_empty() {
            Some(self.auth.owner_of(&caller.token, now.max(self.meta.time))?)
        } else if let Some(password_revision) = caller.password_revision {
            Some(self.auth.logged_in(&caller.user, password_revision)?)
        } else {
            require(!caller.user.is_empty(), USER_EMPTY)?;
            self.auth.user(&caller.user).ok()
        };
        let holder = match user {
            Some(user) if user.has_role(ROOT) => Holder::Unrestricted,
            Some(user) => Holder::User(user),
            None => Holder::Stranger,
        };
        Ok(Rights { store: self, holder })
    }

    /// Fails unless the command's caller may give it.
    pub(in crate::store) fn authorize(&self, command: &Command, now: u64) -> Result<()> {
        // No call of etcd's API leads to the first four, and a login has had its password checked.
        let has_no_caller = command.elected
            || command.tick_time > 0
            || command.publish.is_some()
            || command.import.is_some()
            || command.auth.as_ref().is_some_and(|change| change.log_in.is_some());
        if !self.auth.is_enabled || has_no_caller {
            return Ok(());
        }
        let rights = self.rights(command.caller.as_ref().ok_or(USER_EMPTY)?, now)?;
        if command.compact.is_some()
            || command.alarm.is_some()
            || command.auth.is_some()
            || command.plan.is_some()
        {
            rights.check_root()?;
        }
        if let Some(txn) = &command.txn {
            rights.check_txn(txn)?;
        }
        // Whoever ends a lease deletes its keys, and whoever renews it keeps them.
        let revoked = command.revoke.iter().map(|lease| lease.id);
        rights.check_leases(revoked.chain(command.renew.iter().copied()).collect())
    }
}

impl<'a> Rights<'a> {
    pub fn is_unrestricted(self) -> bool {
        matches!(self.holder, Holder::Unrestricted)
    }

    pub fn check_root(self) -> Result<()> {
        match self.holder {
            Holder::Unrestricted => Ok(()),
            Holder::User(_) => Err(PERMISSION_DENIED),
            Holder::Stranger => Err(USER_NOT_FOUND),
        }
    }

    /// Fails unless the caller is root, or a user that meets the condition.
    pub fn check_root_or(self, condition: impl FnOnce(&User) -> bool) -> Result<()> {
        match self.holder {
            Holder::User(user) if condition(user) => Ok(()),
            _ => self.check_root(),
        }
    }

    /// Returns a span around this key, to which one of the caller's roles gives access.
    fn permitted_around(self, key: &Bytes, access: Access) -> Result<&'a Span> {
        let Holder::User(user) = self.holder else { return Err(PERMISSION_DENIED) };
        let mut roles = user.roles.iter().filter_map(|name| self.store.auth.roles.get(name));
        let span = roles.find_map(|role| match access {
            Access::Read => role.readable.find(key),
            Access::Write => role.writable.find(key),
        });
        span.ok_or(PERMISSION_DENIED)
    }

    /// Fails unless the caller's roles together cover the span. An empty span counts as its start.
    pub fn check_span(self, span: &Span, access: Access) -> Result<()> {
        if self.is_unrestricted() {
            return Ok(());
        }
        let mut from = &span.start;
        while let Some(end) = &self.permitted_around(from, access)?.end
            && span.ends_after(end)
        {
            from = end;
        }
        Ok(())
    }

    /// Fails unless the caller has access to all keys of the lease.
    pub fn check_lease(self, id: i64, access: Access) -> Result<()> {
        if self.is_unrestricted() {
            return Ok(());
        }
        // This skips the keys of each permitted span. Otherwise, filling a lease would take quadratic time.
        let mut from = Bytes::new();
        while let Some(key) = self.store.keys.of_lease(id, from).next()
            && let Some(end) = &self.permitted_around(&key, access)?.end
        {
            from = end.clone();
        }
        Ok(())
    }

    /// Fails unless the caller may write all keys of these leases. It takes a set, so that each is checked once.
    fn check_leases(self, ids: BTreeSet<i64>) -> Result<()> {
        ids.into_iter().try_for_each(|id| self.check_lease(id, Access::Write))
    }

    /// Checks all branches, also of nested transactions, whichever of them will run.
    pub fn check_txn(self, txn: &TxnRequest) -> Result<()> {
        if self.is_unrestricted() {
            return Ok(());
        }
        let mut leases = BTreeSet::new();
        self.check_keys(txn, &mut leases)?;
        // The owner of a lease could not revoke it any more, if a foreign key were attached to it.
        self.check_leases(leases)
    }

    /// Checks the keys that a transaction names, and collects the leases of its puts.
    fn check_keys(self, txn: &TxnRequest, leases: &mut BTreeSet<i64>) -> Result<()> {
        for compare in &txn.compare {
            self.check_span(&Span::new(&compare.key, &compare.range_end), Access::Read)?;
        }
        for op in txn.ops() {
            match op {
                Op::Range(range) => {
                    self.check_span(&Span::new(&range.key, &range.range_end), Access::Read)?;
                }
                Op::Put(put) => {
                    self.check_write(&Span::new(&put.key, &Bytes::new()), put.prev_kv)?;
                    leases.insert(put.lease);
                }
                Op::Delete(delete) => {
                    self.check_write(&Span::new(&delete.key, &delete.range_end), delete.prev_kv)?;
                }
                Op::Txn(nested) => self.check_keys(nested, leases)?,
            }
        }
        Ok(())
    }

    fn check_write(self, span: &Span, returns_previous: bool) -> Result<()> {
        self.check_span(span, Access::Write)?;
        if returns_previous { self.check_span(span, Access::Read) } else { Ok(()) }
    }
}
