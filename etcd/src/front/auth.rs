//! The calls of the service Auth that read and change users and roles.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use super::login::now;
use super::{Front, View};
use crate::api::*;
use crate::store::auth::Access;
use crate::store::span::Span;
use crate::store::{AuthChange, Caller, Command, User};

impl Front {
    /// Fails if users are enabled, and the caller is anonymous. This needs no quorum.
    pub async fn check_login(&self, caller: &Caller) -> Result<()> {
        let view = self.local_for(caller).await?;
        view.rights(caller, now(&view)).map(drop)
    }

    /// Fails if users are enabled, and the caller lacks the role root. This needs no quorum.
    pub async fn check_root(&self, caller: &Caller) -> Result<()> {
        let view = self.local_for(caller).await?;
        view.rights(caller, now(&view))?.check_root()
    }

    /// Fails unless the caller may write this key, as far as this member knows.
    pub(super) async fn check_write(&self, caller: &Caller, key: &Bytes) -> Result<()> {
        let span = Span::new(key, &Bytes::new());
        let view = self.local_for(caller).await?;
        view.rights(caller, now(&view))?.check_span(&span, Access::Write)
    }

    /// Returns a view for a linearizable read that only root may make.
    pub(super) async fn current_for_root(&self, caller: &Caller) -> Result<View> {
        let view = self.current().await?;
        view.rights(caller, now(&view))?.check_root()?;
        Ok(view)
    }

    pub async fn change_auth(
        &self,
        caller: &Caller,
        change: AuthChange,
    ) -> Result<Acknowledgement> {
        // A store of version 0 would ignore the change, and report success.
        require(self.local().await?.supports_users(), NOT_UPGRADED)?;
        let (header, _) = self.propose(caller, Command { auth: Some(change), ..default() }).await?;
        Ok(Acknowledgement { header })
    }

    pub async fn auth_status(&self, caller: &Caller) -> Result<AuthStatusResponse> {
        let view = self.current_for_root(caller).await?;
        Ok(AuthStatusResponse {
            header: self.header_of(&view),
            enabled: view.auth.is_enabled,
            auth_revision: view.auth.revision(),
        })
    }

    pub async fn add_user(
        &self,
        caller: &Caller,
        request: UserAddRequest,
    ) -> Result<Acknowledgement> {
        let UserAddRequest { name, password, options, hashed_password } = request;
        let mut user = User { name, options: Some(options.unwrap_or_default()), ..default() };
        if user.has_password() {
            user.password = self.hash_for_root(caller, password, &hashed_password).await?;
        }
        self.change_auth(caller, AuthChange { add_user: Some(user), ..default() }).await
    }

    pub async fn change_password(
        &self,
        caller: &Caller,
        request: ChangePasswordRequest,
    ) -> Result<Acknowledgement> {
        let ChangePasswordRequest { name, password, hashed_password } = request;
        let mut user = User { name, ..default() };
        // As at etcd, a change to an empty password leaves the user with none that works.
        if !password.is_empty() || !hashed_password.is_empty() {
            user.password = self.hash_for_root(caller, password, &hashed_password).await?;
        }
        self.change_auth(caller, AuthChange { set_password: Some(user), ..default() }).await
    }

    /// Returns the hash of the password, or the given hash if there is no password.
    async fn hash_for_root(&self, caller: &Caller, password: String, hash: &str) -> Result<Bytes> {
        // The store checks the caller too, but by then anybody could have kept the worker for passwords busy.
        self.current_for_root(caller).await?;
        if !password.is_empty() || hash.is_empty() {
            return self.hash_password(password).await;
        }
        let invalid =
            || Status::new(INVALID, "hashedPassword: expected a hash of bcrypt, in base64");
        let hash = STANDARD.decode(hash).map_err(|_| invalid())?;
        String::from_utf8_lossy(&hash).parse::<bcrypt::HashParts>().map_err(|_| invalid())?;
        Ok(hash.into())
    }

    pub async fn user(&self, caller: &Caller, request: NameRequest) -> Result<RolesResponse> {
        let view = self.current().await?;
        view.rights(caller, now(&view))?.check_root_or(|user| user.name == request.name)?;
        let roles = view.auth.user(&request.name)?.roles.clone();
        Ok(RolesResponse { header: self.header_of(&view), roles })
    }

    pub async fn role(&self, caller: &Caller, request: RoleRequest) -> Result<RoleGetResponse> {
        let view = self.current().await?;
        view.rights(caller, now(&view))?.check_root_or(|user| user.has_role(&request.role))?;
        let perm = view.auth.role(&request.role)?.permissions.clone();
        Ok(RoleGetResponse { header: self.header_of(&view), perm })
    }

    pub async fn users(&self, caller: &Caller) -> Result<UserListResponse> {
        let view = self.current_for_root(caller).await?;
        let users = view.auth.users().map(|user| user.name.clone()).collect();
        Ok(UserListResponse { header: self.header_of(&view), users })
    }

    pub async fn roles(&self, caller: &Caller) -> Result<RolesResponse> {
        let view = self.current_for_root(caller).await?;
        let roles = view.auth.roles().map(|role| role.name.clone()).collect();
        Ok(RolesResponse { header: self.header_of(&view), roles })
    }
}
