//! A member's key that the program keeps itself, and not in a key file.

use std::fmt;
use std::io;
use std::str::FromStr;

use super::ConfigError;
use super::key_file::draw_secret;
use crate::wire::keys::{Access, Key};

/// A secret whose holder may do all that a member may. Its text has 64 hexadecimal digits, as from `openssl rand -hex 32`.
///
/// It cannot be rotated while the cluster runs. For that, and for readers and writers, use a
/// [key file](crate::ClusterBuilder::key_file). A file with this key is:
///
/// ```toml
/// [[key]]
/// name = "member"
/// role = "member"
/// secret = "the 64 digits"
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct SecretKey(pub(crate) Key);

impl SecretKey {
    /// Draws a new key from the system's random numbers.
    pub fn generate() -> io::Result<Self> {
        Ok(SecretKey(Key::new(draw_secret()?, Access::Member)))
    }

    /// Returns the secret as text, which [`parse`](str::parse) reads again.
    pub fn reveal(&self) -> String {
        blake3::Hash::from(self.0.secret).to_string()
    }
}

/// Ignores white space around the digits, such as the end of a line.
impl FromStr for SecretKey {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        match blake3::Hash::from_hex(text.trim()) {
            Ok(secret) => Ok(SecretKey(Key::new(secret.into(), Access::Member))),
            Err(_) => Err(ConfigError::in_code(
                "a secret key has 64 hexadecimal digits: make one with `openssl rand -hex 32`",
            )),
        }
    }
}

/// Shows only the key's id.
impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretKey({:?})", self.0)
    }
}
