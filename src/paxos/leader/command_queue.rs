//! A queue of commands whose payloads share one buffer, so that a command costs no allocation.

use std::collections::VecDeque;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Range;

use crate::message::{CommandRef, RequestId};

/// Two queues are equal if they have the same commands in the same order.
#[derive(Clone, Default)]
pub struct CommandQueue {
    entries: VecDeque<Entry>,
    payloads: Vec<u8>,
    /// The number of bytes in `payloads` that belong to no entry any more.
    waste: usize,
}

#[derive(Clone)]
struct Entry {
    id: RequestId,
    acknowledged: u64,
    payload: Range<usize>,
}

impl CommandQueue {
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    #[inline]
    fn read(&self, entry: &Entry) -> CommandRef<'_> {
        let payload = self.payloads.get(entry.payload.clone()).unwrap_or_default();
        CommandRef { id: entry.id, acknowledged: entry.acknowledged, payload }
    }

    #[inline]
    fn write(&mut self, CommandRef { id, acknowledged, payload }: CommandRef<'_>) -> Entry {
        if self.entries.is_empty() {
            self.payloads.clear();
            self.waste = 0;
        } else if self.waste > self.payloads.len() / 2 {
            self.retain(|_| true);
        }
        let start = self.payloads.len();
        self.payloads.extend_from_slice(payload);
        Entry { id, acknowledged, payload: start..self.payloads.len() }
    }

    #[inline]
    pub fn push_back(&mut self, command: CommandRef<'_>) {
        let entry = self.write(command);
        self.entries.push_back(entry);
    }

    pub fn push_front(&mut self, command: CommandRef<'_>) {
        let entry = self.write(command);
        self.entries.push_front(entry);
    }

    #[inline]
    pub fn pop_front(&mut self) -> Option<CommandRef<'_>> {
        let entry = self.entries.pop_front()?;
        self.waste += entry.payload.len();
        Some(self.read(&entry))
    }

    pub fn pop_back(&mut self) -> Option<CommandRef<'_>> {
        let entry = self.entries.pop_back()?;
        self.waste += entry.payload.len();
        Some(self.read(&entry))
    }

    pub fn back(&self) -> Option<CommandRef<'_>> {
        self.entries.back().map(|entry| self.read(entry))
    }

    pub fn retain(&mut self, keeps: impl FnMut(&CommandRef<'_>) -> bool) {
        for command in std::mem::take(self).iter().filter(keeps) {
            self.push_back(command);
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = CommandRef<'_>> {
        self.entries.iter().map(|entry| self.read(entry))
    }
}

impl PartialEq for CommandQueue {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for CommandQueue {}

impl Hash for CommandQueue {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.len().hash(hasher);
        for command in self.iter() {
            command.hash(hasher);
        }
    }
}

impl fmt::Debug for CommandQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter().map(|command| command.id)).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_that_is_never_empty_keeps_its_order_and_does_not_grow() {
        let (mut queue, mut list) = (CommandQueue::default(), VecDeque::new());
        for sequence in 0..1_000 {
            let payload = &vec![sequence as u8; sequence as usize % 11];
            let command = CommandRef {
                id: RequestId { sequence, ..Default::default() },
                acknowledged: sequence / 2,
                payload,
            };
            if sequence % 7 == 0 {
                queue.push_front(command);
                list.push_front(command.to_command());
            } else {
                queue.push_back(command);
                list.push_back(command.to_command());
            }
            if list.len() > 4 {
                assert_eq!(queue.pop_front().map(CommandRef::to_command), list.pop_front());
            }
            assert!(queue.payloads.len() <= 100);
        }
    }
}
