//! Drops most repetitions of the news that a later epoch has begun, if their sender says nothing else.
//!
//! A leader that hears such news steps down, asks the sender for the log, and waits for a whole election timeout. A deaf
//! sender never answers, and repeats the news at each of its own timeouts. So nobody would campaign, though a campaign in
//! the old epoch would find the Close too.

use std::collections::BTreeMap;

use stateright::actor::Id;

use super::view::View;
use crate::paxos::Message;

/// At least one of so many repetitions passes, because the sender may have the only copy of the log.
const MAX_INTERVAL: u64 = 8;

#[derive(Debug, Default)]
pub(super) struct Announcements {
    /// How often each leader has announced a later epoch since its last other message.
    counts: BTreeMap<Id, u64>,
}

impl Announcements {
    /// Returns true if this message of another member must be dropped.
    #[inline]
    pub(super) fn is_repetition(&mut self, src: Id, message: &Message, view: View<'_>) -> bool {
        let (epoch, Message::Begin(_)) = message.parts() else {
            if !self.counts.is_empty() {
                self.counts.remove(&src);
            }
            return false;
        };
        if view.leader().is_none_or(|leader| leader.epoch().number >= epoch) {
            self.counts.clear();
            return false;
        }
        let count = self.counts.entry(src).or_default();
        *count += 1;
        !count.is_power_of_two() && !count.is_multiple_of(MAX_INTERVAL)
    }
}
