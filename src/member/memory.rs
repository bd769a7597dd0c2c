//! The memory that a member may use, which determines the default size of its store.

use std::fs;
use std::path::Path;

use synod_paxos::AnyStateMachine;

use super::MemberError;
use crate::config::{ClusterConfig, MemberConfig};
use crate::env::panics::holding_panics;
use crate::system::memory_of_bsd;

/// The memory that a member needs for each byte of its store: two versions of the store while a snapshot is written or
/// fetched, and a quarter each for the leader's log, the acceptor's votes, the last increment and the allocator.
/// docs/figures.md has measurements.
const FACTOR: u64 = 3;

/// The memory that a member needs in addition, for clients, queues, and the log of a small store.
const BASE: u64 = 384 << 20;

/// The address space that a member needs for each byte of memory, because the allocator reserves space for each thread.
const RESERVED: u64 = 2;

/// The address space that Linux leaves to a process of 32 bits.
const SPACE_OF_32_BITS: u64 = 3 << 30;

/// The smallest default size of a store, in bytes.
const LEAST: u64 = 16 << 20;

impl ClusterConfig {
    /// The [size of the state machine](crate::StateMachine::footprint) at which this member refuses commands that may make
    /// it larger, if it runs on this machine. That is [`store_limit`](Self::store_limit), or else what its memory allows.
    pub fn store_limit_of(&self, member: &str) -> Result<u64, MemberError> {
        let member = self.member(member)?;
        Ok(self.store_limit().unwrap_or_else(|| self.memory_allows(member)))
    }

    /// Returns this configuration with a limit for the store of this member. If the configuration has no limit, the
    /// limit follows from the memory of the machine, provided that the state machine was written for a limit.
    pub(super) fn with_store_limit(
        &self,
        name: &str,
        machine: &AnyStateMachine,
    ) -> Result<Self, MemberError> {
        let (member, mut config) = (self.member(name)?, self.clone());
        if config.store_limit().is_none() && holding_panics(|| machine.expects_limit()) {
            let store = Some(self.memory_allows(member));
            config.settings.store = store;
        }
        Ok(config)
    }

    /// The largest store that the memory of this machine allows a member, beside the others that run here.
    pub(super) fn memory_allows(&self, member: &MemberConfig) -> u64 {
        let host = |member: &MemberConfig| member.addresses().next().map(|at| at.host().to_owned());
        store_limit(self.members.iter().filter(|other| host(other) == host(member)).count() as u64)
    }
}

/// The default limit for the store of a member on a machine with this number of members, in bytes. Returns `u64::MAX`
/// if the operating system does not say how much memory there is.
pub fn store_limit(members: u64) -> u64 {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let groups = of_groups(Path::new("/sys/fs/cgroup"), &read("/proc/self/cgroup"));
    let all = total(&read("/proc/meminfo")).or_else(memory_of_bsd).into_iter().chain(groups);
    let shared = all.min().map(|bytes| bytes / members.max(1));
    let of_pointers = (usize::BITS == 32).then_some(SPACE_OF_32_BITS);
    let own = address_space(&read("/proc/self/limits")).into_iter().chain(of_pointers);
    let own = own.map(|bytes| bytes / RESERVED);
    shared.into_iter().chain(own).min().map_or(u64::MAX, limit)
}

fn limit(memory: u64) -> u64 {
    (memory.saturating_sub(BASE) / FACTOR).max(LEAST)
}

/// The total memory in the text of `/proc/meminfo`.
fn total(text: &str) -> Option<u64> {
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    total.trim().strip_suffix(" kB")?.parse::<u64>().ok().map(|kilobytes| kilobytes * 1024)
}

/// The soft limit of the address space in the text of `/proc/self/limits`; `None` if there is no limit.
fn address_space(text: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix("Max address space"))?;
    line.split_whitespace().next()?.parse().ok()
}

/// The folder, the group and the names of the files with a control group's memory limits, for a line of
/// `/proc/self/cgroup`. Control groups have two versions, and the first version has a folder for each controller. Above
/// `memory.high`, the kernel nearly stops a process that cannot give memory back.
fn limit_files(line: &str) -> Option<(&str, &str, &[&str])> {
    let (_, rest) = line.split_once(':')?;
    match rest.split_once(':')? {
        ("", group) => Some(("", group, &["memory.max", "memory.high"])),
        ("memory", group) => Some(("memory", group, &["memory.limit_in_bytes"])),
        _ => None,
    }
}

/// The lowest memory limit of this process's control group and of the groups that contain it.
fn of_groups(root: &Path, text: &str) -> Option<u64> {
    let limits = text.lines().filter_map(limit_files).flat_map(|(folder, group, files)| {
        let folder = &root.join(folder);
        let group = folder.join(group.trim_start_matches('/'));
        let groups = group.ancestors().take_while(|group| group.starts_with(folder));
        let files = groups.flat_map(|group| files.iter().map(|file| group.join(file)));
        let limits = files.map(|file| fs::read_to_string(file).ok()?.trim().parse().ok());
        limits.flatten().collect::<Vec<u64>>()
    });
    limits.min()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::lab::cleanup::Scratch;

    #[test]
    fn the_limits_are_read_as_the_system_writes_them() {
        let limits = "Limit                     Soft Limit           Hard Limit           Units     \n\
                      Max cpu time              unlimited            unlimited            seconds   \n\
                      Max address space         900000000            unlimited            bytes     \n";
        assert_eq!(address_space(limits), Some(900_000_000));
        assert_eq!(address_space(&limits.replace("900000000", "unlimited")), None);
        assert_eq!(total("MemTotal:        2048 kB\nMemFree:          96 kB\n"), Some(2 << 20));
        assert_eq!((address_space(""), total("")), (None, None));
    }

    #[test]
    fn the_lowest_limit_of_all_enclosing_groups_counts() {
        let scratch = Scratch::new(&std::env::temp_dir(), "groups").unwrap();
        let root = scratch.path();
        for (file, limit) in [
            ("a:b/memory.max", "900\n"),
            ("a:b/memory.high", "max\n"),
            ("a:b/c/memory.max", "max\n"),
            ("a:b/c/memory.high", "700\n"),
            ("memory/x/memory.limit_in_bytes", "500\n"),
        ] {
            fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
            fs::write(root.join(file), limit).unwrap();
        }
        let lines = ["0::/a:b", "0::/a:b/c", "0::/a:b/c/d", "4:memory:/x", "7:blkio:/x", ""];
        let limits = [Some(900), Some(700), Some(700), Some(500), None, None];
        assert_eq!(lines.map(|line| of_groups(root, line)), limits);
    }

    #[test]
    fn a_small_machine_has_a_small_store() {
        assert_eq!(limit(0), LEAST);
        assert_eq!(limit(BASE + FACTOR * (1 << 30)), 1 << 30);
    }
}
