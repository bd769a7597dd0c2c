//! Prepares a saved state for a new cluster: converts it or checks that it is this program's, and raises its revision.
//!
//! The revision is raised once, in the file with which the cluster begins. So all founders get the same state.

use std::fs;
use std::path::{Path, PathBuf};

use synod_machine::Machine;
use synod_paxos::AnyStateMachine;

use super::Application;
use super::output::{Verdict, fail, grouped, say, warn};
use crate::env::Environment;
use crate::membership::identity::ClusterIdentity;
use crate::storage::snapshots::{SnapshotFile, Stored};

/// A file in the current folder, which is removed when this value is dropped.
pub(super) struct StateFile(PathBuf);

impl StateFile {
    pub(super) fn write(state: &Stored, cluster: &ClusterIdentity) -> Result<Self, Verdict> {
        StateFile::write_for("restore", state, cluster)
    }

    fn write_for(
        purpose: &str,
        state: &Stored,
        cluster: &ClusterIdentity,
    ) -> Result<Self, Verdict> {
        let path = PathBuf::from(format!(".{purpose}-{}.snapshot", std::process::id()));
        state.save_as(&path, cluster).map_err(|error| {
            fail(format_args!("cannot write {}: {error}", path.display()), Verdict::NotWritten)
        })?;
        Ok(StateFile(path))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for StateFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

/// Turns the backup of another program into one of synod. Returns `None` if the application does not know its format.
pub(super) fn convert(
    path: &Path,
    application: &Application,
) -> Result<Option<StateFile>, Verdict> {
    let Some(read) = &application.read_foreign else { return Ok(None) };
    let refuse =
        |why| fail(format_args!("{}: {why}. Nothing was made", path.display()), Verdict::Fails);
    let Some(machine) = read(path).map_err(refuse)? else { return Ok(None) };
    let (state, cluster) = Stored::foreign(machine, Some(application.name));
    StateFile::write_for("convert", &state, &cluster).map(Some)
}

/// A backup, and the program that founds a cluster with it.
pub(super) struct Restore<'a> {
    pub(super) path: &'a Path,
    pub(super) backup: &'a SnapshotFile,
    pub(super) application: &'a Application,
}

impl Restore<'_> {
    fn refuse(&self, why: impl std::fmt::Display) -> Verdict {
        fail(format_args!("{}: {why}. Nothing was made", self.path.display()), Verdict::BadUse)
    }

    /// Names the command that can restore the backup.
    fn advice(&self) -> String {
        match &self.backup.origin().program {
            Some(program) if program != self.application.name => {
                format!("use the program {program}")
            }
            _ => "use the program that has run the cluster".to_owned(),
        }
    }

    /// Refuses a backup with which this program's members could not start.
    pub(super) fn check(&self) -> Result<(), Verdict> {
        let origin = self.backup.origin();
        let machine = self.application.own_machine();
        let own_name = machine.and_then(AnyStateMachine::name);
        if let Err(why) = origin.check(own_name.unwrap_or(&self.backup.cluster().machine)) {
            if machine.is_some() || origin.program.is_some() {
                return Err(self.refuse(format_args!("{why}: {}", self.advice())));
            }
            // A program without synod's command line has no other way to restore its backups.
            let path = self.path.display();
            warn(format_args!(
                "{path}: {why}: start the members with the program that has run the cluster."
            ));
        }
        let Some(machine) = machine else { return Ok(()) };
        machine.knows(self.backup.active()).map_err(|why| self.refuse(why))?;
        // Without both names, only an attempt tells. A state on disk may be too large for this machine.
        let is_in_doubt = origin.machine.is_none() || own_name.is_none();
        if is_in_doubt && machine.has_applied().is_none() {
            self.load(machine)?;
        }
        Ok(())
    }

    fn load(&self, machine: &AnyStateMachine) -> Result<Stored, Verdict> {
        self.backup.load(machine).map_err(|why| {
            self.refuse(format_args!(
                "{} cannot begin with it: {why}; {}",
                self.application.name,
                self.advice()
            ))
        })
    }

    /// Writes the state with a revision that is higher by this much, or else above all that the old cluster can have
    /// had. Returns that revision too.
    pub(super) fn bumped(&self, by: Option<u64>) -> Result<(StateFile, u64), Verdict> {
        let Some(machine) = self.application.own_machine().filter(|it| it.has_revision()) else {
            let name = self.application.name;
            let is_built_in = [Machine::Kv, Machine::Ledger]
                .iter()
                .any(|built_in| self.backup.origin().machine == Some(built_in.to_string()));
            let advice = match self.application.own_machine() {
                None if !is_built_in => self.advice(),
                _ => {
                    "leave the option out, for instances go on above the old ones anyway".to_owned()
                }
            };
            return Err(self.refuse(format_args!(
                "--bump-revision would have no effect, because the state machine of {name} has no revisions: {advice}"
            )));
        };
        let mut state = self.load(machine)?;
        let by =
            by.unwrap_or_else(|| state.max_later_revisions(Environment::system().since_1970()));
        let revision = state.bump_revision(by).map_err(|why| self.refuse(why))?;
        let cluster = self.backup.origin().added_to(self.backup.cluster());
        Ok((StateFile::write(&state, &cluster)?, revision))
    }
}

pub(super) fn explain_revision(revision: u64) {
    say(format_args!(
        "The revision goes on at {}. All earlier ones are compacted.",
        grouped(revision)
    ));
}
