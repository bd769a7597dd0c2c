//! How a new cluster continues the saved state of an old one.
//!
//! Users fence with instances, and the name of a request contains an instance. So the new cluster numbers its log above
//! all that the old one can have used, even after the state was saved. Every old name then has a lease that has ended,
//! and is answered with "forgotten". The count of commands and the time of the log go on too.
//!
//! All leaders must begin alike, so the value `begins` of the cluster's identity determines all this:
//!
//! ```text
//! begins = first instance (64 bits), checksum of this instance and of what is taken from the file (64 bits)
//! ```
//!
//! Clusters that were founded before 0.1.3 have the digest of the state there, and begin at [`BEGINNING`].

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use synod_machine::Machine;
use synod_paxos::executor::Sessions;
use synod_paxos::learner::Learner;
use synod_paxos::log_time::Stamp;
use synod_paxos::{AnyStateMachine, Command, Decree, Epoch, Instance, Retention, Snapshot};

use super::Origin;
use super::snapshot_dir::{Observer, SnapshotError, SnapshotFile, Stored};
use crate::membership::identity::{ClusterId, ClusterIdentity, StateDigest};
use crate::storage::history_hash::Chain;

/// No cluster that begins with a given state decides an instance below this one.
pub const BEGINNING: Instance = Instance(1);

/// The least distance between the end of a saved state and the first instance of a new cluster, whatever the clock says.
/// It may put a cluster ahead of the clock by as many microseconds, so it is no larger.
const MARGIN: u64 = 1_000_000_000;

impl SnapshotFile {
    /// The value of `begins` for a cluster that is founded with this state, at this time since 1970.
    pub fn begins(&self, now: Duration) -> StateDigest {
        self.begins_at(self.first_instance(now))
    }

    /// The clock keeps apart clusters that are founded with the same file one after the other, and covers a file of any
    /// age, because no cluster decides an instance every microsecond for long.
    pub(crate) fn first_instance(&self, now: Duration) -> Instance {
        let clock = u64::try_from(now.as_micros()).unwrap_or_default();
        self.until().plus(MARGIN).max(Instance(clock))
    }

    fn begins_at(&self, first: Instance) -> StateDigest {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.digest().0.to_le_bytes());
        for number in [first.0, self.applied(), self.time(), self.active().into()] {
            hasher.update(&number.to_le_bytes());
        }
        StateDigest(u128::from(first.0) << 64 | StateDigest::of(&hasher).0 >> 64)
    }

    /// The first snapshot of the cluster with this value of `begins`, which must have been made for this file.
    pub(super) fn first_snapshot(
        &self,
        begins: StateDigest,
        machine: &AnyStateMachine,
        retention: Retention,
        observe: Observer<'_>,
    ) -> Result<Stored, SnapshotError> {
        let first = Instance((begins.0 >> 64) as u64);
        let (first, applied, time, stamp) = match begins {
            _ if begins == self.digest() => (BEGINNING, 0, 0, None),
            _ if begins == self.begins_at(first) => {
                (first, self.applied(), self.time(), self.stamp())
            }
            _ => {
                let found = self.digest();
                let words = format!("it has state {found}, and the cluster begins with another");
                return Err(SnapshotError::Foreign(words));
            }
        };
        let own_name = machine.name().unwrap_or(&self.cluster().machine);
        self.origin().check(own_name).map_err(SnapshotError::Foreign)?;
        // The last instance before the first one stands for the state, and brings the time into the log.
        let until = Instance(first.0.saturating_sub(1));
        let decree =
            if time > 0 { Decree::Command(Command::tick(time, until)) } else { Decree::Noop };
        let (mut log, mut chain) = (Learner::after(until), Chain::after(until));
        log.learn(until, &[decree].into_iter().collect());
        chain.follow(&log, first);
        let machine = Arc::new(self.machine_observed(machine, observe)?);
        let mut sessions = Sessions::default();
        // Keys keep the time that they had left.
        sessions.time.stamp = stamp.map(|stamp| Stamp { instance: until, ..stamp });
        if machine.is_ahead_of(first) {
            let words =
                "a state machine on disk needs the value of `begins(now)`, and not its digest";
            return Err(SnapshotError::Foreign(words.to_owned()));
        }
        let before = Snapshot { until, applied, sessions, machine, epoch: Epoch::default() };
        Ok(Stored { snapshot: Arc::new(before.followed_by(&log, retention)), chain: chain.end() })
    }
}

impl SnapshotFile {
    /// Copies this backup to `to`, for a new cluster of this machine, and returns the value of its `begins`. The machine's
    /// revisions, if it has any, go on above all that the old cluster can have had at the time `now`.
    pub(crate) fn copy_to_begin(
        &self,
        machine: &AnyStateMachine,
        to: &Path,
        now: Duration,
    ) -> Result<StateDigest, SnapshotError> {
        let own_name = machine.name().unwrap_or(&self.cluster().machine);
        self.origin().check(own_name).map_err(SnapshotError::Foreign)?;
        let mut state = self.load(machine)?;
        state.raise_revision(now).map_err(io::Error::other)?;
        state.save_as(to, &self.origin().added_to(self.cluster()))?;
        Ok(SnapshotFile::at(to)?.begins(now))
    }
}

impl Stored {
    /// Returns a state that no cluster has had, in its newest version, and the identity for its file. A new cluster takes
    /// only `machine` from that identity.
    pub(crate) fn foreign(
        machine: AnyStateMachine,
        program: Option<&str>,
    ) -> (Self, ClusterIdentity) {
        let cluster = ClusterIdentity {
            id: ClusterId(0),
            name: "foreign".to_owned(),
            machine: Machine::Kv.to_string(),
            lease: 0,
            reply_bytes: 0,
            quorums: (0, 0),
            members: Vec::new(),
            begins: None,
        };
        let cluster = Origin::of(&cluster, &machine, program).added_to(&cluster);
        let newest = machine.version();
        let snapshot = Snapshot {
            until: BEGINNING,
            applied: 0,
            sessions: Default::default(),
            machine: Arc::new(machine.with_active(newest)),
            epoch: Default::default(),
        };
        (Stored { snapshot: Arc::new(snapshot), chain: Chain::default() }, cluster)
    }

    /// Returns more revisions than the cluster can have had after this state, at this time since 1970. As with instances,
    /// that is the margin, and one for each microsecond. So a later recovery from the same disk goes on higher.
    pub(crate) fn max_later_revisions(&self, now: Duration) -> u64 {
        let age = now.saturating_sub(Duration::from_millis(self.snapshot.sessions.time.now()));
        MARGIN.saturating_add(u64::try_from(age.as_micros()).unwrap_or_default())
    }

    /// Raises the revision above all that the cluster can have had at the time `now`, and returns it. Returns `None` if the state
    /// machine has no revisions.
    pub(crate) fn raise_revision(&mut self, now: Duration) -> Result<Option<u64>, String> {
        if !self.snapshot.machine.has_revision() {
            return Ok(None);
        }
        self.bump_revision(self.max_later_revisions(now)).map(Some)
    }

    /// Raises the revision of the state machine, and returns the new one.
    pub(crate) fn bump_revision(&mut self, by: u64) -> Result<u64, String> {
        // A clone, because a frozen state machine on disk would be saved as it was before.
        let mut machine = AnyStateMachine::clone(&self.snapshot.machine);
        let revision = machine.bump_revision(by).and_then(|revision| {
            revision.ok_or_else(|| "the state machine refuses that".to_owned())
        });
        let revision = revision.map_err(|why| format!("cannot raise the revision: {why}"))?;
        Arc::make_mut(&mut self.snapshot).machine = Arc::new(machine);
        Ok(revision)
    }
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::*;
    use crate::fixtures::common::Temporary;
    use crate::storage::disk_machine::DiskError;

    const RETENTION: Retention = Retention { lease: 8, reply_bytes: 0 };

    /// A saved state of three commands whose log ends at 500, and has the time 77.
    fn saved(path: &Path) -> SnapshotFile {
        let (at, machine) = (Instance(499), Arc::default());
        let (sessions, epoch) = Default::default();
        let mut log = Learner::after(at);
        log.learn(
            at,
            &[Decree::Command(Command::tick(77, at).stamped(Some(66)))].into_iter().collect(),
        );
        let before = Snapshot { until: at, applied: 3, sessions, machine, epoch };
        let snapshot = Arc::new(before.followed_by(&log, RETENTION));
        let cluster = ClusterIdentity {
            id: ClusterId(1),
            name: "old".to_owned(),
            machine: "kv".to_owned(),
            lease: 8,
            reply_bytes: 0,
            quorums: (1, 1),
            members: Vec::new(),
            begins: None,
        };
        Stored { snapshot, chain: Chain::default() }.save_as(path, &cluster).unwrap();
        SnapshotFile::at(path).unwrap()
    }

    fn begin(file: &SnapshotFile, begins: StateDigest) -> Result<Stored, SnapshotError> {
        file.first_snapshot(begins, &AnyStateMachine::default(), RETENTION, &mut |_| Ok(()))
    }

    #[test]
    fn instances_commands_and_time_go_on_whatever_the_clock_says() {
        let folder = Temporary::new("goes-on");
        let path = folder.join("backup");
        let file = saved(&path);
        for (seconds, first) in [(0, 500 + MARGIN), (2_000, 2 * MARGIN)] {
            let begins = file.begins(Duration::from_secs(seconds));
            let Stored { snapshot, chain } = begin(&file, begins).unwrap();
            let found = (snapshot.until.0, snapshot.applied, snapshot.sessions.time.now());
            assert_eq!(found, (first, 3, 77));
            assert_eq!(snapshot.sessions.time.stamp.map(|stamp| stamp.millis), Some(66));
            assert_eq!(chain.invariants(snapshot.until), Ok(()));
            assert!(begin(&file, StateDigest(begins.0 + (1 << 64))).is_err(), "a typing error");
        }
    }

    /// Has only a revision, in a file.
    struct Revision(PathBuf);

    impl crate::DiskMachine for Revision {
        const NAME: &str = "revision";
        type View = u64;

        fn applied(&self) -> Result<Instance, DiskError> {
            Ok(Instance(0))
        }

        fn apply(&mut self, _: crate::Context, _: &[u8]) -> Result<Vec<u8>, DiskError> {
            Ok(Vec::new())
        }

        fn view(&self) -> Result<u64, DiskError> {
            Ok(std::fs::read_to_string(&self.0).map_or(Ok(7), |text| text.parse())?)
        }

        fn save(view: &u64, to: &mut dyn std::io::Write) -> Result<(), DiskError> {
            Ok(write!(to, "{view}")?)
        }

        fn restore(_: &Path, _: &mut dyn std::io::Read) -> Result<(), DiskError> {
            Err("nobody asks for that".into())
        }

        fn bump_revision(&mut self, by: u64) -> Result<Option<u64>, DiskError> {
            let revision = self.view()? + by;
            std::fs::write(&self.0, revision.to_string())?;
            Ok(Some(revision))
        }
    }

    #[test]
    fn a_recovery_skips_more_revisions_the_later_it_is_also_on_disk() {
        let folder = Temporary::new("bump");
        let path = folder.join("backup");
        let mut state = saved(&path).load(&AnyStateMachine::default()).unwrap();
        std::fs::remove_file(path).unwrap();
        let skipped = [0, 77, 1077].map(|ms| state.max_later_revisions(Duration::from_millis(ms)));
        assert_eq!(skipped, [MARGIN, MARGIN, MARGIN + 1_000_000]);
        assert!(!state.snapshot.machine.has_revision() && state.bump_revision(5).is_err());

        let machine = AnyStateMachine::on_disk(|folder| Ok(Revision(folder.join("revision"))));
        assert!(machine.has_revision());
        Arc::make_mut(&mut state.snapshot).machine = Arc::new(machine.frozen());
        assert_eq!(state.bump_revision(5), Ok(12));
        assert_eq!(state.snapshot.machine.snapshot(), b"12");
    }

    #[test]
    fn a_cluster_that_an_earlier_release_has_founded_begins_as_it_did() {
        let folder = Temporary::new("earlier");
        let path = folder.join("backup");
        let file = saved(&path);
        let Stored { snapshot, chain } = begin(&file, file.digest()).unwrap();
        assert_eq!((snapshot.until, snapshot.applied), (Instance(1), 0));
        assert_eq!(snapshot.sessions, Sessions::default());
        let (mut history, mut earlier) = (Learner::default(), Chain::default());
        history.learn(Instance(0), &[Decree::Noop].into_iter().collect());
        earlier.follow(&history, Instance(1));
        assert_eq!(chain, earlier);
    }
}
