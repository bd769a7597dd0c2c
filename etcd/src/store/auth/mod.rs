//! Users, roles and tokens.
//!
//! A command names its [`Caller`], and each member checks that caller's [`Rights`] when it applies the command. So no
//! write succeeds after the command that has revoked its permission. Reads are checked against the view that answers them.

mod rights;
mod span_set;
pub mod tokens;

use std::sync::Arc;

use imbl::OrdMap;
use prost::Message as _;

pub use self::rights::{Access, Rights};
use self::span_set::SpanSet;
use self::tokens::Tokens;
use super::span::Span;
use super::{AuthChange, Caller, Role, Token, User};
use crate::api::*;

/// The name of the role that may do everything, and of a user that must have it while users are enabled.
pub const ROOT: &str = "root";
/// The length of the longest name of a user or a role, in bytes. A command has room for such a caller.
pub const MAX_NAME: usize = 512;
/// The size of the largest user or role, and of all together, in bytes.
const MAX_ENTRY_BYTES: usize = 1 << 20;
const MAX_BYTES: usize = 16 << 20;
/// What a user, a role and each item of their lists count beyond their encoding, in bytes.
const OVERHEAD: usize = 128;

#[derive(Clone, Debug, Default)]
pub struct Auth {
    pub is_enabled: bool,
    /// The number of changes to users and roles. As at etcd, disabling counts, and enabling does not.
    pub changes: u64,
    pub tokens: Tokens,
    users: OrdMap<String, Arc<User>>,
    roles: OrdMap<String, Arc<IndexedRole>>,
    /// What all users and roles count towards [`MAX_BYTES`].
    bytes: usize,
}

/// A role, with its permissions in a form for lookups.
#[derive(Debug)]
struct IndexedRole {
    role: Role,
    readable: SpanSet,
    writable: SpanSet,
}

impl IndexedRole {
    fn new(role: Role) -> Self {
        let spans_of = |kind| {
            // A snapshot of an old etcd may have a permission from the empty key on, which grants nothing there.
            let permissions = role.permissions.iter().filter(|it| !it.key.is_empty());
            let matching = permissions.filter(|it| it.kind == kind || it.kind == READ_WRITE);
            SpanSet::new(matching.map(|it| Span::new(&it.key, &it.range_end)).collect())
        };
        IndexedRole { readable: spans_of(READ), writable: spans_of(WRITE), role }
    }
}

impl Role {
    fn size(&self) -> usize {
        self.encoded_len() + (1 + self.permissions.len()) * OVERHEAD
    }
}

impl User {
    fn size(&self) -> usize {
        self.encoded_len() + (1 + self.roles.len()) * OVERHEAD
    }

    pub fn has_role(&self, role: &str) -> bool {
        self.roles.binary_search_by(|own| own.as_str().cmp(role)).is_ok()
    }

    /// Returns false for a user that only a certificate can identify.
    pub fn has_password(&self) -> bool {
        !self.options.as_ref().is_some_and(|options| options.no_password)
    }
}

impl Caller {
    /// Returns the caller of the commands that a member proposes on its own account.
    pub fn member() -> Self {
        Caller { is_member: true, ..default() }
    }
}

/// Reading.
impl Auth {
    /// Returns the number that clients get as `authRevision`.
    pub fn revision(&self) -> u64 {
        self.changes.saturating_add(1)
    }

    pub fn user(&self, name: &str) -> Result<&User> {
        self.users.get(name).map(Arc::as_ref).ok_or(USER_NOT_FOUND)
    }

    pub fn role(&self, name: &str) -> Result<&Role> {
        self.roles.get(name).map(|indexed| &indexed.role).ok_or(ROLE_NOT_FOUND)
    }

    /// Returns the users in the order of their names.
    pub fn users(&self) -> impl Iterator<Item = &User> {
        self.users.values().map(Arc::as_ref)
    }

    /// Returns the roles in the order of their names.
    pub fn roles(&self) -> impl Iterator<Item = &Role> {
        self.roles.values().map(|indexed| &indexed.role)
    }

    /// Returns the user that has logged in with the password of this revision, unless that has changed since.
    fn logged_in(&self, name: &str, password_revision: u64) -> Result<&User> {
        let user = self.user(name).ok().filter(|user| user.password_revision == password_revision);
        user.ok_or(INVALID_TOKEN)
    }

    /// Returns the user that has got the token with this digest.
    pub fn owner_of(&self, digest: &[u8], now: u64) -> Result<&User> {
        let token = self.tokens.get(digest, now).ok_or(INVALID_TOKEN)?;
        self.logged_in(&token.user, token.password_revision)
    }
}

/// Changing. The errors and their order are etcd's.
impl Auth {
    /// Makes a change whose caller has been checked.
    pub fn change(&mut self, change: AuthChange, now: u64) -> Result<()> {
        if let Some(token) = change.log_in {
            self.log_in(token, now)
        } else if change.enable {
            self.enable()
        } else if change.disable {
            self.disable();
            Ok(())
        } else if let Some(user) = change.add_user {
            self.add_user(user)
        } else if let Some(NameRequest { name }) = change.delete_user {
            self.delete_user(&name)
        } else if let Some(User { name, password, .. }) = change.set_password {
            self.set_password(&name, password)
        } else if let Some(GrantRoleRequest { user, role }) = change.grant_role {
            self.grant_role(&user, role)
        } else if let Some(RevokeRoleRequest { name, role }) = change.revoke_role {
            self.revoke_role(&name, &role)
        } else if let Some(NameRequest { name }) = change.add_role {
            self.add_role(name)
        } else if let Some(RoleRequest { role }) = change.delete_role {
            self.delete_role(&role)
        } else if let Some(GrantPermissionRequest { name, perm }) = change.grant_permission {
            self.grant_permission(&name, perm.ok_or(PERMISSION_NOT_GIVEN)?)
        } else if let Some(request) = change.revoke_permission {
            self.revoke_permission(&request)
        } else {
            for digest in change.renew_tokens {
                self.tokens.renew(&digest, now);
            }
            Ok(())
        }
    }

    /// Records a token. The password was checked before the command was proposed, so it may have changed since.
    fn log_in(&mut self, token: Token, now: u64) -> Result<()> {
        require(self.is_enabled, AUTH_NOT_ENABLED)?;
        self.logged_in(&token.user, token.password_revision).map_err(|_| AUTH_FAILED)?;
        self.tokens.issue(token, now);
        Ok(())
    }

    pub fn enable(&mut self) -> Result<()> {
        let root = self.user(ROOT).map_err(|_| NO_ROOT_USER)?;
        require(root.has_role(ROOT), NO_ROOT_ROLE)?;
        self.is_enabled = true;
        Ok(())
    }

    fn disable(&mut self) {
        if self.is_enabled {
            self.is_enabled = false;
            self.tokens = Tokens::default();
            self.count_change();
        }
    }

    fn add_user(&mut self, user: User) -> Result<()> {
        require(!user.name.is_empty(), USER_EMPTY)?;
        require(!self.users.contains_key(&user.name), USER_EXISTS)?;
        self.put_user(User { password_revision: self.revision(), ..user })
    }

    fn delete_user(&mut self, name: &str) -> Result<()> {
        require(!self.is_enabled || name != ROOT, INVALID_AUTH_CHANGE)?;
        self.bytes -= self.users.remove(name).ok_or(USER_NOT_FOUND)?.size();
        self.count_change();
        Ok(())
    }

    fn set_password(&mut self, name: &str, hash: bytes::Bytes) -> Result<()> {
        let mut user = self.user(name)?.clone();
        if user.has_password() {
            user.password = hash;
        }
        user.password_revision = self.revision();
        self.put_user(user)
    }

    fn grant_role(&mut self, name: &str, role: String) -> Result<()> {
        let mut user = self.user(name)?.clone();
        // The role root works without being added.
        require(role == ROOT || self.roles.contains_key(&role), ROLE_NOT_FOUND)?;
        if user.has_role(&role) {
            return Ok(());
        }
        user.roles.push(role);
        self.put_user(user)
    }

    fn revoke_role(&mut self, name: &str, role: &str) -> Result<()> {
        require(!self.is_enabled || name != ROOT || role != ROOT, INVALID_AUTH_CHANGE)?;
        let mut user = self.user(name)?.clone();
        require(user.has_role(role), ROLE_NOT_GRANTED)?;
        user.roles.retain(|own| own != role);
        self.put_user(user)
    }

    fn add_role(&mut self, name: String) -> Result<()> {
        require(!name.is_empty(), ROLE_EMPTY)?;
        require(!self.roles.contains_key(&name), ROLE_EXISTS)?;
        self.put_role(Role { name, permissions: Vec::new() })
    }

    fn delete_role(&mut self, name: &str) -> Result<()> {
        require(!self.is_enabled || name != ROOT, INVALID_AUTH_CHANGE)?;
        self.bytes -= self.roles.remove(name).ok_or(ROLE_NOT_FOUND)?.role.size();
        let holders: Vec<User> = self.users().filter(|user| user.has_role(name)).cloned().collect();
        for mut user in holders {
            user.roles.retain(|own| own != name);
            self.load_user(user).expect("a smaller user fits");
        }
        self.count_change();
        Ok(())
    }

    fn grant_permission(&mut self, name: &str, permission: Permission) -> Result<()> {
        let Permission { key, range_end, .. } = &permission;
        require(!key.is_empty() && !Span::new(key, range_end).is_empty(), INVALID_AUTH_CHANGE)?;
        let mut role = self.role(name)?.clone();
        role.permissions.retain(|old| old.key != key || old.range_end != range_end);
        let place = role.permissions.partition_point(|old| old.key <= key);
        role.permissions.insert(place, permission);
        self.put_role(role)
    }

    fn revoke_permission(&mut self, request: &RevokePermissionRequest) -> Result<()> {
        let mut role = self.role(&request.role)?.clone();
        let count = role.permissions.len();
        role.permissions.retain(|old| old.key != request.key || old.range_end != request.range_end);
        require(role.permissions.len() < count, PERMISSION_NOT_GRANTED)?;
        self.put_role(role)
    }

    fn put_user(&mut self, user: User) -> Result<()> {
        self.load_user(user)?;
        self.count_change();
        Ok(())
    }

    fn put_role(&mut self, role: Role) -> Result<()> {
        self.load_role(role)?;
        self.count_change();
        Ok(())
    }

    fn count_change(&mut self) {
        self.changes = self.changes.saturating_add(1);
    }

    /// Adds or replaces a user, and does not count that as a change.
    pub fn load_user(&mut self, mut user: User) -> Result<()> {
        user.roles.sort();
        let replaced = self.user(&user.name).map_or(0, User::size);
        self.make_room(&user.name, user.size(), replaced)?;
        self.users.insert(user.name.clone(), Arc::new(user));
        Ok(())
    }

    /// Adds or replaces a role, and does not count that as a change.
    pub fn load_role(&mut self, role: Role) -> Result<()> {
        let replaced = self.role(&role.name).map_or(0, Role::size);
        self.make_room(&role.name, role.size(), replaced)?;
        self.roles.insert(role.name.clone(), Arc::new(IndexedRole::new(role)));
        Ok(())
    }

    fn make_room(&mut self, name: &str, size: usize, replaced: usize) -> Result<()> {
        require(name.len() <= MAX_NAME, NAME_TOO_LONG)?;
        let bytes = self.bytes - replaced + size;
        require(size <= MAX_ENTRY_BYTES && bytes <= MAX_BYTES, TOO_MANY_USERS)?;
        self.bytes = bytes;
        Ok(())
    }
}
