//! The tokens of the users that have logged in. Times are those of the log, in milliseconds since 1970.
//!
//! The store has only a digest of each token, so neither the log nor a backup lets anybody log in. A token lasts for its
//! time to live from its last use. It is issued and renewed for half as long again, so that only a rare use needs a
//! command of the log.

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};

use crate::store::Token;

/// Beyond this number, a new token replaces the one that would expire first.
pub const MAX_TOKENS: usize = 65_536;
/// The most expired tokens that one login frees. Any number above one keeps up with the logins.
const FREED_PER_LOGIN: usize = 8;

#[derive(Clone, Debug, Default)]
pub struct Tokens {
    by_digest: OrdMap<Bytes, Token>,
    /// The expiry and the digest of each token.
    by_expiry: OrdSet<(u64, Bytes)>,
}

impl Tokens {
    /// Returns all tokens, also the expired ones that are not freed yet.
    pub fn iter(&self) -> impl Iterator<Item = &Token> {
        self.by_digest.values()
    }

    /// Returns the token with this digest, unless it has expired.
    pub fn get(&self, digest: &[u8], now: u64) -> Option<&Token> {
        self.by_digest.get(digest).filter(|token| now < token.expires)
    }

    /// Returns true if the token is valid, but has less than its time to live left.
    pub fn needs_renewal(&self, digest: &[u8], now: u64) -> bool {
        self.get(digest, now).is_some_and(|token| token.expires - now < token.ttl)
    }

    pub fn issue(&mut self, token: Token, now: u64) {
        for _ in 0..FREED_PER_LOGIN {
            let Some((expires, digest)) = self.by_expiry.get_min().cloned() else { break };
            if now < expires && self.by_digest.len() < MAX_TOKENS {
                break;
            }
            self.by_expiry.remove_min();
            self.by_digest.remove(&digest);
        }
        self.extend(token, now);
    }

    pub fn renew(&mut self, digest: &[u8], now: u64) {
        if let Some(token) = self.get(digest, now) {
            self.extend(token.clone(), now);
        }
    }

    fn extend(&mut self, token: Token, now: u64) {
        let expires = now.saturating_add(token.ttl).saturating_add(token.ttl / 2);
        self.load(Token { expires, ..token });
    }

    /// Adds or replaces a token with the expiry that it has.
    pub fn load(&mut self, token: Token) {
        let entry = (token.expires, token.digest.clone());
        if let Some(old) = self.by_digest.insert(token.digest.clone(), token) {
            self.by_expiry.remove(&(old.expires, old.digest));
        }
        self.by_expiry.insert(entry);
    }
}
