//! The key-value store as its documentation describes it, in the plainest way. The real store must give the same replies,
//! and must not let a key expire early.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_bytes::ByteBuf;
use synod_machine::batch::{KvCondition, KvExpiry, KvOperation, KvResult};
use synod_machine::kv::{Bytes, KvCommand, KvReply};

use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::keys::TENANT_PREFIX;

/// How much earlier than asked a key may expire. Clocks drift, and a new primary's time may be a round trip ahead.
const EARLY: Duration = Duration::from_millis(20);

pub fn may_write(command: &[u8]) -> bool {
    match KvCommand::decode(command) {
        Some(command) => !matches!(command, KvCommand::Get { .. } | KvCommand::List { .. }),
        None => KvOperation::decode(command)
            .is_some_and(|batch| !batch.iter().all(KvOperation::is_read)),
    }
}

/// Returns true for a put below the prefix of the tenant.
pub fn is_below_prefix(command: &[u8]) -> bool {
    let prefix = TENANT_PREFIX.as_bytes();
    matches!(KvCommand::decode(command), Some(KvCommand::Put { key, .. }) if key.starts_with(prefix))
}

#[derive(Debug)]
pub(super) struct PlainStore {
    /// Each value, with the time until which it must stay if it expires.
    entries: BTreeMap<Bytes, (Bytes, Option<Time>)>,
    /// The longest round trip.
    slack: Duration,
}

impl PlainStore {
    pub(super) fn new(slack: Duration) -> Self {
        PlainStore { entries: BTreeMap::new(), slack }
    }

    /// Applies a command that was chosen at this time, and checks the real store's reply.
    pub(super) fn check(&mut self, command: &[u8], reply: &[u8], at: Time) -> Result<(), String> {
        if let Some(command) = KvCommand::decode(command) {
            let right = self.perform(&command);
            if right.is_some() && right != KvReply::decode(reply) {
                return Err(format!("'{command:.80}' gets a wrong reply"));
            }
            return Ok(());
        }
        let Some(batch) = KvOperation::decode(command) else { return Ok(()) };
        let mut results = KvResult::decode(reply).unwrap_or_default().into_iter();
        batch.into_iter().try_for_each(|operation| match results.next() {
            Some(result) if self.allows(&operation, &result, at)? => Ok(()),
            result => Err(format!("{operation:?} gets the wrong result {result:?}")),
        })
    }

    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.entries.get(key).map(|(value, _)| value.clone())
    }

    fn perform(&mut self, command: &KvCommand<&[u8]>) -> Option<KvReply> {
        let before = match *command {
            KvCommand::Get { key } => return Some(KvReply::Value(self.get(key))),
            KvCommand::CompareAndSet { key, expected, .. }
                if self.get(key).as_deref() != expected =>
            {
                return Some(KvReply::Differs(self.get(key)));
            }
            KvCommand::Put { key, value } | KvCommand::CompareAndSet { key, value, .. } => {
                self.entries.insert(key.to_vec(), (value.to_vec(), None))
            }
            KvCommand::Delete { key } => self.entries.remove(key),
            KvCommand::List { .. } => return None,
        };
        Some(KvReply::Replaced(before.map(|(value, _)| value)))
    }

    fn meets(&self, key: &[u8], condition: &KvCondition) -> bool {
        match condition {
            KvCondition::Always => true,
            KvCondition::Absent => self.get(key).is_none(),
            KvCondition::Present => self.get(key).is_some(),
            KvCondition::Equal(value) => self.get(key).as_ref() == Some(value),
            _ => false,
        }
    }

    /// Performs an operation, and says whether it may have this result.
    fn allows(
        &mut self,
        operation: &KvOperation,
        result: &KvResult,
        at: Time,
    ) -> Result<bool, String> {
        let right = match operation {
            KvOperation::Get(key) => KvResult::Value(self.get(key)),
            KvOperation::Expiry(key) => {
                let KvResult::Expiry(expiry) = result else { return Ok(false) };
                let stays = self.entries.get(key).map(|(_, until)| until.is_none());
                return Ok(expiry.map(|it| it == KvExpiry::Never) == stays);
            }
            KvOperation::List { prefix, after, limit, values } => {
                let after = after.as_ref().map(|after| [&prefix[..], after].concat());
                let all = self
                    .entries
                    .iter()
                    .filter(|(key, _)| key.starts_with(prefix) && Some(*key) > after.as_ref());
                let mut all = all.map(|(key, (value, _))| {
                    (ByteBuf::from(&key[..]), ByteBuf::from(if *values { &value[..] } else { &[] }))
                });
                KvResult::Entries(
                    all.by_ref().take(*limit as usize).collect(),
                    all.next().is_some(),
                )
            }
            KvOperation::Set { key, value, condition, expire } => {
                let meets = self.meets(key, condition);
                if meets {
                    self.entries
                        .insert(key.clone(), (value.clone(), expire.map(|lasts| at + lasts)));
                }
                KvResult::Changed(meets)
            }
            KvOperation::Delete { key, condition } => {
                KvResult::Changed(self.meets(key, condition) && self.entries.remove(key).is_some())
            }
            KvOperation::Expire { key, .. } if *result == KvResult::Changed(true) => {
                return self.expire(key, at).map(|()| true);
            }
            KvOperation::Expire { .. } | KvOperation::Start { .. } => return Ok(true),
            _ => return Err(format!("this checker does not know {operation:?}")),
        };
        Ok(*result == right)
    }

    fn expire(&mut self, key: &[u8], at: Time) -> Result<(), String> {
        let until = self.entries.remove(key).and_then(|(_, until)| until);
        let name = key.escape_ascii();
        let early = until
            .ok_or_else(|| format!("the key {name} expires without a lifetime"))?
            .saturating_sub(at);
        match early > EARLY + self.slack {
            true => Err(format!("the key {name} expires {early:?} early")),
            false => Ok(()),
        }
    }
}
