//! Limits the size of a response and the work for it.

use crate::api::{RESPONSE_TOO_LARGE, Result, TOO_MANY_KEYS};

/// What a response may still cost.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    /// The size that it may still grow by.
    pub bytes: usize,
    /// The number of keys that may still be examined.
    pub keys: usize,
}

impl Budget {
    /// Fits a reply of the state machine, and takes less than a millisecond. It decides what such a reply contains, so
    /// all members must have the same numbers.
    pub const SMALL: Budget = Budget { bytes: 16 << 10, keys: 2000 };

    /// The most keys that a read may examine.
    pub const MAX_KEYS: usize = 50_000_000;

    /// What a key counts in a response beyond its own bytes and those of its value. It counts more in the quota, so
    /// whatever fits the quota can be listed.
    pub const KEY_OVERHEAD: usize = 128;

    /// Returns the budget of a read whose response may have this size.
    pub fn of(bytes: usize) -> Self {
        Budget { bytes, keys: Budget::MAX_KEYS }
    }

    /// Returns the bytes that a version counts in a response.
    pub fn size_of(key: &[u8], value_length: usize) -> usize {
        key.len() + value_length + Budget::KEY_OVERHEAD
    }

    pub fn spend_bytes(&mut self, bytes: usize) -> Result<()> {
        self.bytes = self.bytes.checked_sub(bytes).ok_or(RESPONSE_TOO_LARGE)?;
        Ok(())
    }

    pub fn spend_keys(&mut self, count: usize) -> Result<()> {
        self.keys = self.keys.checked_sub(count).ok_or(TOO_MANY_KEYS)?;
        Ok(())
    }

    /// Counts the work of reading a value that is only compared.
    pub fn spend_on_reading(&mut self, value_length: usize) -> Result<()> {
        self.spend_keys(value_length / 4096)
    }

    /// Counts work that is done already, for a caller that stops by itself when `keys` is zero.
    pub fn count_keys(&mut self, count: usize) {
        self.keys = self.keys.saturating_sub(count);
    }
}
