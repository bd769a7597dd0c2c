//! A simulated member: a machine with disks and clocks, and the process that runs on it.

use std::path::{Path, PathBuf};

use fastrand::Rng;
use synod_paxos::{AnyStateMachine, leader};

use super::Variant;
use super::disk::Disk;
use super::endpoint::{Endpoint, Topology};
use super::environment::{Disks, Time, VirtualClock, environment};
use super::exit::Exit;
use super::past::Past;
use super::role::Role;
use super::settings::{Machine, Settings};
use crate::config::ClusterConfig;
use crate::env::Environment;
use crate::env::buggify::Buggify;
use crate::host::prepared::Prepared;
use crate::host::stop::Stop;
use crate::member::{Installation, MemberError, PreparedRole};
use crate::membership::identity::ClusterIdentity;
use crate::storage::disk_machine;
use crate::storage::journal::Journal;

/// The folder at which the paths of the configuration begin.
pub fn base() -> &'static Path {
    Path::new("/")
}

#[derive(Debug)]
pub struct Member {
    pub name: String,
    pub machine: Machine,
    /// The leader comes first, if there is one.
    pub roles: Vec<Role>,
    pub standing: Standing,
    pub software: Software,
    /// The file of a member that is started with `--join`.
    pub joins_with: Option<ClusterConfig>,
    /// The number of members that this machine has had.
    pub installations: u32,
    /// True once all its roles have been admitted, even if they are down now.
    pub was_admitted: bool,
    /// True while it has the files or the options of an operator's mistake.
    pub is_tampered: bool,
    /// True once a bit of one of its snapshot files has flipped.
    pub has_damaged_snapshot: bool,
    /// The time of its last start.
    pub started_at: Time,
    /// Counts the starts of its process, in a circle.
    pub(super) starts: u16,
    /// All its files, among them those of a state machine on disk.
    pub(super) files: Disks,
    pub(super) is_paused: bool,
    /// The number of faults that keep the member down.
    pub(super) kept_down: usize,
    /// Its disks are slower than usual until this time.
    pub(super) slow_until: Time,
}

/// What a machine is to the administrator. The cluster needs nothing from the first two kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
pub enum Standing {
    /// The machine is not in use.
    Spare,
    /// Its member has been removed or replaced, and may still run.
    Former,
    /// Its member is being removed.
    Leaving,
    /// Its member is down, and is being replaced on another machine.
    Lost,
    Listed,
}

/// The program with which a member starts next.
#[derive(Clone, Debug)]
pub struct Software {
    /// The newest version of the protocol that it speaks.
    pub protocol: u8,
    /// True if it lacks the newest version of the state machine.
    pub is_old: bool,
    /// True if an operator has ever gone back to such a program.
    pub was_rolled_back: bool,
    /// True if its state machine fails at every put.
    pub is_ailing: bool,
    /// Its state machine, if that is not the one of the cluster's settings.
    pub machine: Option<AnyStateMachine>,
}

impl Software {
    pub fn speaking(protocol: u8) -> Self {
        Software {
            protocol,
            is_old: false,
            was_rolled_back: false,
            is_ailing: false,
            machine: None,
        }
    }
}

/// How one start differs from the usual one.
#[derive(Clone, Debug, Default)]
pub struct StartOptions {
    /// True if the member creates new journals, as with `--new`.
    pub is_new: bool,
    /// The identity of the cluster to which the member believes it belongs, if that is not the one of its file.
    pub identity: Option<ClusterIdentity>,
    /// True if the member does not ask its peers whether it may take part.
    pub skips_admission: bool,
    /// The state machine, if that is not the one of the member's software.
    pub machine: Option<AnyStateMachine>,
}

/// All that a start needs from outside the member.
#[derive(Debug)]
pub(super) struct Launch<'a> {
    /// The file of a founder.
    pub(super) config: &'a ClusterConfig,
    pub(super) settings: &'a Settings,
    pub(super) variant: Variant,
    pub(super) topology: &'a Topology,
    pub(super) past: &'a Past,
    pub(super) options: StartOptions,
}

impl Member {
    /// Creates the machine of this member of `all`, which is a file of all machines.
    pub(super) fn new(
        name: &str,
        machine: Machine,
        all: &ClusterConfig,
        topology: &Topology,
        disks: &Disks,
        buggify: Buggify,
        random: &mut Rng,
    ) -> Result<Self, MemberError> {
        let system = Environment::system();
        let installation = Installation::new(all, base(), name, &system)?;
        let mut roles = Vec::new();
        for (kind, _) in installation.roles() {
            let party = installation.party(kind);
            let clock = VirtualClock::default();
            let disk = disks.at(&installation.path(kind));
            disk.syncs_take(&clock, machine.sync);
            disk.snapshots_take(machine.restore);
            disk.suffer(topology.fault);
            disk.helps(&[machine.background_calls]);
            if machine.copies_on_write {
                disk.copy_on_write();
            }
            let environment = environment(&clock, random.u64(..), disks).under_test(buggify);
            let place = topology.places[&party];
            let local_link = Default::default();
            roles.push(Role {
                place,
                party,
                kind,
                clock,
                environment,
                disk,
                local_link,
                running: None,
            });
        }
        Ok(Member {
            name: name.to_owned(),
            machine,
            roles,
            standing: if machine.is_spare { Standing::Spare } else { Standing::Listed },
            software: Software::speaking(all.id.first_version()),
            joins_with: None,
            installations: 0,
            was_admitted: false,
            is_tampered: false,
            has_damaged_snapshot: false,
            started_at: Time::ZERO,
            starts: 0,
            files: disks.clone(),
            is_paused: false,
            kept_down: 0,
            slow_until: Time::ZERO,
        })
    }

    pub fn is_up(&self) -> bool {
        self.roles.iter().all(|role| role.running.is_some())
    }

    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Returns true if the member runs, and no fault hinders it. A fault that only waits to end the process does not.
    pub fn is_sound(&self, now: Time) -> bool {
        let is_hindered = self.is_paused
            || self.is_tampered
            || self.has_damaged_snapshot
            || self.software.is_ailing
            || self.disks().any(Disk::has_flaked)
            || self.is_slowed(now);
        self.is_up() && !is_hindered && self.disks().all(Disk::has_room)
    }

    /// Returns true if a fault slows its disks down, or a sync of such a fault has not returned yet.
    pub fn is_slowed(&self, now: Time) -> bool {
        now < self.slow_until
    }

    /// Returns the state of the member's leader, if it has one that runs.
    pub fn leader(&self) -> Option<&leader::State> {
        self.roles[0].leader()
    }

    pub fn disks(&self) -> impl Iterator<Item = &Disk> {
        self.roles.iter().map(|role| &role.disk)
    }

    pub fn copy_disks(&self) -> Vec<Disk> {
        self.disks().map(Disk::copy).collect()
    }

    pub fn restore_disks(&self, copies: &[Disk]) {
        for (disk, copy) in self.disks().zip(copies) {
            disk.restore(copy);
        }
    }

    /// Returns the real folder of a state machine on disk, if there is one.
    pub fn machine_folder(&self) -> Option<PathBuf> {
        let root = self.roles[0].environment.root_of_tree(Path::new(disk_machine::FOLDER));
        root.exists().then_some(root)
    }

    pub fn empty_disks(&self) {
        for disk in self.disks() {
            disk.restore(&Disk::default());
        }
    }

    pub(super) fn start(&mut self, launch: &Launch<'_>, now: Time) -> Result<(), Exit> {
        let local = self.machine.local(now);
        for role in &self.roles {
            role.clock.set(local);
        }
        self.started_at = now;
        self.starts = self.starts.wrapping_add(1) % 1000;
        if launch.options.is_new {
            self.installation(&self.roles[0], launch)?.create_journals()?;
        } else if self.joins_with.is_some() {
            self.installation(&self.roles[0], launch)?.create_to_join()?;
        }
        if self.installations == 0 {
            self.write_past(launch)?;
            self.installations = 1;
        }

        let prepared = self.roles.iter().map(|role| self.prepare(role, launch));
        let mut prepared = prepared.collect::<Result<Vec<_>, _>>()?;
        Prepared::together(prepared.iter_mut().map(|prepared| &mut prepared.role).collect());
        let config = self.joins_with.as_ref().unwrap_or(launch.config);
        let mut shared: Option<Endpoint> = None;
        for (role, prepared) in self.roles.iter_mut().zip(prepared) {
            let endpoint = match &shared {
                Some(first) => first.share(&role.clock),
                None => Endpoint::of_role(&role.clock, launch.topology, prepared.role.me.name()),
            };
            shared = launch.settings.has_one_port.then(|| endpoint.clone());
            role.run(prepared.role, endpoint, launch, config, self.software.protocol)?;
        }
        Ok(())
    }

    fn write_past(&self, launch: &Launch<'_>) -> Result<(), Exit> {
        for role in &self.roles {
            let mut journal = self.prepare(role, launch)?.role.journal;
            let records = launch.past.records(role.party, self.machine.vote_gap);
            journal.append(records).map_err(Stop::Journal)?;
        }
        Ok(())
    }

    fn installation<'a>(
        &'a self,
        role: &'a Role,
        launch: &'a Launch<'_>,
    ) -> Result<Installation<'a>, Exit> {
        let config = self.joins_with.as_ref().unwrap_or(launch.config);
        let installation = Installation::new(config, base(), &self.name, &role.environment)?
            .with_segments(launch.settings.segment);
        Ok(match &launch.options.identity {
            Some(identity) => installation.with_identity(identity.clone()),
            None => installation,
        })
    }

    /// Opens the files of a role, as a start does.
    pub(super) fn prepare(&self, role: &Role, launch: &Launch<'_>) -> Result<PreparedRole, Exit> {
        let machine = match launch.options.machine.as_ref().or(self.software.machine.as_ref()) {
            Some(machine) => machine.clone(),
            None => launch.settings.program.build(self.software.is_old),
        };
        Ok(self.installation(role, launch)?.prepare(role.kind, &machine, &Default::default())?)
    }

    /// Ends the process at once, if it runs.
    pub fn end(&mut self) {
        self.is_paused = false;
        for role in &mut self.roles {
            role.running = None;
            role.disk.works(None);
            role.disk.end_watch();
        }
    }
}
