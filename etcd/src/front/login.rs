//! Passwords and tokens: how a client becomes a [`Caller`].
//!
//! A password stays at the member that has received it. Only its hash and the digests of tokens go into the log.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use tokio::time::sleep;

use super::{Front, View};
use crate::api::*;
use crate::store::auth::tokens::MAX_TOKENS;
use crate::store::{AuthChange, Caller, Token};

/// bcrypt ignores all later bytes of a password.
const MAX_PASSWORD_BYTES: usize = 72;
/// The time between two renewals of the tokens that are in use. It is well below half of the shortest time to live.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(250);
/// The most tokens that one command renews. Their digests fit into the smallest `--max-request-bytes`.
const MAX_RENEWED_TOKENS: usize = 30;

/// The digests of the tokens that calls have shown since the last renewal.
#[derive(Default)]
pub(super) struct UsedTokens(Mutex<BTreeSet<Bytes>>);

impl UsedTokens {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<Bytes>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the time by which tokens expire, in milliseconds since 1970. It is the cluster's time, by which the store has
/// set their expiry. This machine's clock may differ from it by any step, and the time of an idle store stands still.
pub(super) fn now(view: &View) -> u64 {
    view.time().as_millis() as u64
}

fn digest_of(token: &[u8]) -> Bytes {
    Bytes::copy_from_slice(digest(&SHA256, token).as_ref())
}

fn random_bytes<const COUNT: usize>() -> Result<[u8; COUNT]> {
    let mut bytes = [0; COUNT];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| Status::new(INTERNAL, "synod-etcd: the system gives no random bytes"))?;
    Ok(bytes)
}

impl Front {
    /// Returns the caller of a request with this token, or else with a certificate of this user. Either may be empty.
    pub fn caller(&self, token: &[u8], certified_user: &str) -> Caller {
        if token.is_empty() {
            return Caller { user: certified_user.into(), ..default() };
        }
        if self.limits.token_ttl().is_none() {
            // No login gets an empty token, so the store refuses this one while users are enabled.
            return Caller { token: digest_of(b""), ..default() };
        }
        let token = digest_of(token.trim_prefix(b"Bearer "));
        let mut used = self.used_tokens.lock();
        if used.is_empty() {
            self.has_used_token.notify_one();
        }
        if used.len() < MAX_TOKENS {
            used.insert(token.clone());
        }
        Caller { token, ..default() }
    }

    /// Returns a view for a serializable read of this caller. If that view lacks the caller's token, the login may have
    /// been at another member a moment ago, so this member catches up first.
    pub(super) async fn local_for(&self, caller: &Caller) -> Result<View> {
        let view = self.local().await?;
        let lacks_token = view.rights(caller, now(&view)).is_err_and(|why| why == INVALID_TOKEN);
        if lacks_token && *self.has_quorum.borrow() { self.current().await } else { Ok(view) }
    }

    /// Replaces a valid token by its user, for a call that may outlast the token. A new password still ends the call.
    pub async fn for_lasting_call(&self, caller: Caller) -> Result<Caller> {
        if caller.token.is_empty() {
            return Ok(caller);
        }
        let view = self.local_for(&caller).await?;
        let Ok(user) = view.auth.owner_of(&caller.token, now(&view)) else { return Ok(caller) };
        let password_revision = Some(user.password_revision);
        Ok(Caller { user: user.name.clone(), password_revision, ..default() })
    }

    pub async fn authenticate(&self, request: AuthenticateRequest) -> Result<AuthenticateResponse> {
        let AuthenticateRequest { name, password } = request;
        let _permit = self.logins.try_acquire().map_err(|_| TOO_MANY_REQUESTS)?;
        let view = self.current().await?;
        // At exactly this error, etcd's clients go on without their password.
        require(view.auth.is_enabled, AUTH_NOT_ENABLED)?;
        let ttl = self.limits.token_ttl().ok_or(AUTH_FAILED)?;
        let user = view.auth.user(&name).map_err(|_| AUTH_FAILED)?.clone();
        drop(view);
        require(user.has_password(), USER_WITHOUT_PASSWORD)?;
        let hash = String::from_utf8_lossy(&user.password).into_owned();
        let verify = move || bcrypt::verify(password, &hash).unwrap_or(false);
        require(self.workers.passwords.enter().await?.run(verify).await?, AUTH_FAILED)?;

        let token = URL_SAFE_NO_PAD.encode(random_bytes::<24>()?);
        let log_in = Token {
            digest: digest_of(token.as_bytes()),
            user: name,
            password_revision: user.password_revision,
            ttl: ttl.as_millis() as u64,
            expires: 0,
        };
        let change = AuthChange { log_in: Some(log_in), ..default() };
        let header = self.change_auth(&Caller::default(), change).await?.header;
        Ok(AuthenticateResponse { header, token })
    }

    pub(super) async fn hash_password(&self, password: String) -> Result<Bytes> {
        require(password.len() <= MAX_PASSWORD_BYTES, PASSWORD_TOO_LONG)?;
        let salt = random_bytes()?;
        let cost = self.limits.bcrypt_cost();
        let hash = move || bcrypt::hash_with_salt(password, cost, salt);
        let hash = self.workers.passwords.enter().await?.run(hash).await?;
        let hash = hash.map_err(|why| Status::new(INTERNAL, why))?;
        // etcd writes this version too.
        Ok(hash.format_for_version(bcrypt::Version::TwoA).into())
    }

    /// Keeps the tokens that are in use from expiring.
    pub(super) async fn renew_tokens(&self) {
        if self.limits.token_ttl().is_none() {
            tracing::warn!(
                "--auth-token switches passwords and all tokens off, also JWTs of other programs: a user needs a certificate"
            );
            return;
        }
        loop {
            self.has_used_token.notified().await;
            sleep(RENEWAL_INTERVAL).await;
            let used = std::mem::take(&mut *self.used_tokens.lock());
            let Ok(view) = self.local().await else { continue };
            let now = now(&view);
            let is_due = |digest: &Bytes| view.auth.tokens.needs_renewal(digest, now);
            let due: Vec<Bytes> = used.into_iter().filter(is_due).collect();
            drop(view);
            for digests in due.chunks(MAX_RENEWED_TOKENS) {
                let change = AuthChange { renew_tokens: digests.to_vec(), ..default() };
                if self.change_auth(&Caller::member(), change).await.is_err() {
                    // The tokens are still due at their next use.
                    break;
                }
            }
        }
    }
}
