//! Bounds the connections that others have dialled and their buffers, and decides which of them must make room.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

use quinn_proto::ConnectionHandle;

use crate::wire::keys::KeyId;

/// The number of handshakes that have begun and not finished. Each takes about 40 KB, like a connection.
pub(super) const MAX_UNFINISHED: usize = 512;

/// The number of established connections.
pub(super) const MAX_ESTABLISHED: usize = 8192;

/// The number of clients' connections that may have large windows at the same time.
const MAX_WIDE: usize = 40;

/// A key may have this many large windows for each one that is still free. So one key gets 32, and leaves 8.
const WIDE_PER_FREE: usize = 4;

/// The connections of one key from one machine.
type Group = (KeyId, IpAddr);

#[derive(Debug, Default)]
pub(super) struct Accepted {
    /// The oldest connection comes first, here and in each group.
    unfinished: VecDeque<ConnectionHandle>,
    /// Invariant: no group is empty.
    groups: BTreeMap<Group, VecDeque<ConnectionHandle>>,
    /// Invariant: this has the number of connections in the groups of each key.
    per_key: BTreeMap<KeyId, usize>,
    /// Invariant: this has exactly the connections of `groups`.
    group_of: BTreeMap<ConnectionHandle, Group>,
    /// The established connections of clients that have large windows.
    wide: Vec<(ConnectionHandle, KeyId)>,
}

impl Accepted {
    pub(super) fn unfinished(&self) -> usize {
        self.unfinished.len()
    }

    pub(super) fn len(&self) -> usize {
        self.unfinished.len() + self.group_of.len()
    }

    /// Adds a handshake. Returns the oldest one if that must make room.
    pub(super) fn on_begun(&mut self, handle: ConnectionHandle) -> Option<ConnectionHandle> {
        self.unfinished.push_back(handle);
        if self.unfinished.len() > MAX_UNFINISHED { self.unfinished.front().copied() } else { None }
    }

    /// Notes the end of a handshake. If a connection must make room, returns the oldest one of the key and the machine
    /// that have most. The key comes first, because one client may have any number of addresses.
    pub(super) fn on_established(
        &mut self,
        handle: ConnectionHandle,
        group: Group,
    ) -> Option<ConnectionHandle> {
        self.remove(handle);
        self.groups.entry(group).or_default().push_back(handle);
        self.group_of.insert(handle, group);
        *self.per_key.entry(group.0).or_default() += 1;
        if self.group_of.len() <= MAX_ESTABLISHED {
            return None;
        }
        let (key, _) = self.per_key.iter().max_by_key(|(_, count)| **count)?;
        let of_key = self.groups.iter().filter(|((id, _), _)| id == key);
        of_key.map(|(_, handles)| handles).max_by_key(|handles| handles.len())?.front().copied()
    }

    /// Grants large windows to an established connection until it ends. Returns false if its key has its share.
    pub(super) fn widen(&mut self, handle: ConnectionHandle) -> bool {
        let Some(&(key, _)) = self.group_of.get(&handle) else { return false };
        let of_key = self.wide.iter().filter(|(_, other)| *other == key).count();
        let has_room = of_key < WIDE_PER_FREE * (MAX_WIDE - self.wide.len());
        if has_room {
            self.wide.push((handle, key));
        }
        has_room
    }

    pub(super) fn remove(&mut self, handle: ConnectionHandle) {
        self.wide.retain(|(other, _)| *other != handle);
        let Some(group) = self.group_of.remove(&handle) else {
            self.unfinished.retain(|other| *other != handle);
            return;
        };
        if let Some(count) = self.per_key.get_mut(&group.0) {
            *count -= 1;
        }
        self.per_key.retain(|_, count| *count > 0);
        if let Some(handles) = self.groups.get_mut(&group) {
            handles.retain(|other| *other != handle);
            if handles.is_empty() {
                self.groups.remove(&group);
            }
        }
    }
}
