//! What a simulated cluster consists of: machines, a network, a program and a configuration file.

use std::fmt::Write;
use std::time::Duration;

use synod_paxos::{AcceptorId, AcceptorSet, Limits, Quorums};

use super::environment::Time;
use super::machines::Program;
use crate::config::sample::TOLERANT_TIMING;
use crate::env::buggify::Buggify;
use crate::member::run::QUEUE;
use crate::membership::identity::ClusterId;
use crate::model::lab::chaos::plan::{File, FileMember};
use crate::storage::journal::segment::SMALLEST_SEGMENT;

/// A disk is slow if a sync takes longer than this.
pub const SLOW_SYNC: Duration = Duration::from_millis(50);

#[derive(Clone, Debug)]
pub struct Settings {
    pub id: ClusterId,
    /// The machines of the founders, and then the spare ones.
    pub machines: Vec<Machine>,
    /// The sizes of the quorums of both phases; `None` for majorities.
    pub quorums: Option<(usize, usize)>,
    /// True if the configuration lists each quorum of these sizes, as only a program can.
    pub names_quorums: bool,
    pub timing: Timing,
    /// Only the limits that a configuration file can name have an effect.
    pub limits: Limits,
    /// The size at which the store is full, in bytes; `None` for the default.
    pub store_limit: Option<u64>,
    pub network: Network,
    pub program: Program,
    pub has_keys: bool,
    /// True if frames go by QUIC, as in a real cluster. Otherwise the links carry them [whole](super::whole).
    pub has_quic: bool,
    /// A member that the others cannot dial, and that calls them from another address after each start: it is behind a NAT,
    /// or it has moved and their name server lags. Clients reach it. This needs QUIC.
    pub displaced: Option<usize>,
    /// True if certificates take the place of keys. This needs QUIC.
    pub has_certificates: bool,
    /// True if the leader and the acceptor of a member share one port.
    pub has_one_port: bool,
    /// True if leaders never give up for lack of answers, as in the proof of progress.
    pub is_patient: bool,
    /// The bytes that the [tenant](super::keys::Holder::Tenant) may store.
    pub quota: u64,
    /// True if the members record their steps.
    pub records: bool,
    /// The sites at which members and clients take rare branches on purpose.
    pub buggify: Buggify,
    /// True if a program beside each leader may read its state.
    pub has_readers: bool,
    /// The size of journal segments, in bytes.
    pub segment: usize,
    /// The capacity of a role's queue, in datagrams.
    pub queue: usize,
    /// The number of commands from [before the run](super::past).
    pub past: u64,
    /// True if these commands are in a backup with which the cluster begins, and not in the votes of its acceptors.
    pub begins_with_backup: bool,
    /// True if the first two of them are the pieces of a large command, as version 0.1 has stored it.
    pub has_stored_pieces: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct Machine {
    pub has_leader: bool,
    pub has_acceptor: bool,
    /// True if the machine is not in use until a new member needs it.
    pub is_spare: bool,
    /// How much faster than true time its clock runs, in microseconds per second.
    pub drift: i64,
    /// The usual duration of a sync.
    pub sync: Duration,
    /// The processor time of each command of its state machine. A read takes a part of it.
    pub apply: Duration,
    /// The processor time for each KiB of a datagram that a role receives, or part of one.
    pub receive: Duration,
    /// The processor time for each KiB of a snapshot that its leader reads, to restore it or to send it.
    pub restore: Duration,
    /// True if every write needs free space, as on btrfs.
    pub copies_on_write: bool,
    /// The number of system calls that the journal's background thread makes before each call of its role.
    pub background_calls: usize,
    /// Its acceptor lacks the votes from before the run at all multiples of this instance; 0 if it lacks none.
    pub vote_gap: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timing {
    /// The timing of a file that names none.
    Default,
    /// The timing of a new cluster of real machines.
    Tolerant,
    Millis {
        heartbeat: u64,
        election: u64,
        resend: u64,
        retry: u64,
    },
}

/// A network without faults.
#[derive(Clone, Copy, Debug)]
pub struct Network {
    /// The minimum delay of a datagram.
    pub delay: Duration,
    /// The maximum additional delay of a datagram.
    pub jitter: Duration,
    /// The size of the largest datagram that the network carries, in bytes.
    pub mtu: usize,
    /// `None` if machines can send any amount at once, as they can without QUIC.
    pub uplink: Option<Uplink>,
}

/// The way from each machine to all others. The clients share one machine.
#[derive(Clone, Copy, Debug)]
pub struct Uplink {
    pub megabits_per_second: u32,
    /// A datagram is dropped if it would have to wait for longer than this.
    pub queue: Duration,
}

impl Uplink {
    pub fn time_for(self, bytes: usize) -> Duration {
        Duration::from_nanos(8_000 * bytes as u64 / u64::from(self.megabits_per_second))
    }
}

impl Network {
    pub fn longest_round_trip(&self) -> Duration {
        2 * (self.delay + self.jitter)
    }
}

impl Machine {
    /// A machine with both roles, an exact clock and a fast disk.
    pub const USUAL: Machine = Machine {
        has_leader: true,
        has_acceptor: true,
        is_spare: false,
        drift: 0,
        sync: Duration::from_millis(1),
        apply: Duration::ZERO,
        receive: Duration::ZERO,
        restore: Duration::ZERO,
        copies_on_write: false,
        background_calls: 1,
        vote_gap: 0,
    };
    pub const LEADER: Machine = Machine { has_acceptor: false, ..Machine::USUAL };
    pub const ACCEPTOR: Machine = Machine { has_leader: false, ..Machine::USUAL };

    fn entry(&self, index: usize, has_one_port: bool) -> FileMember {
        let number = index as u16 + 1;
        let prefix = match (self.has_leader, self.has_acceptor) {
            _ if self.is_spare => "spare",
            (true, true) => "n",
            (true, false) => "l",
            (false, _) => "a",
        };
        FileMember {
            name: format!("{prefix}{number}"),
            leader: self.has_leader.then_some(7000 + number),
            acceptor: self.has_acceptor.then_some(if has_one_port { 7000 } else { 8000 } + number),
        }
    }

    /// Returns what the machine's clock shows at this time.
    pub(super) fn local(&self, now: Time) -> Duration {
        let nanos = now.as_nanos() as i64;
        Duration::from_nanos((nanos + nanos / 1_000_000 * self.drift) as u64)
    }

    /// Returns a time by which the machine's clock shows `local`, despite the rounding of [`local`](Self::local).
    pub(super) fn global(&self, local: Duration) -> Time {
        let nanos = local.as_nanos() as i128;
        let at = nanos * 1_000_000 / (1_000_000 + i128::from(self.drift));
        Duration::from_nanos(at as u64 + 2_000)
    }
}

impl Settings {
    /// A cluster of the key-value store on these machines, with default settings, in one data center.
    pub fn new(machines: Vec<Machine>) -> Self {
        let delay = Duration::from_micros(250);
        Settings {
            id: ClusterId(7),
            machines,
            quorums: None,
            names_quorums: false,
            timing: Timing::Default,
            limits: Limits::default(),
            store_limit: None,
            network: Network { delay, jitter: Duration::ZERO, mtu: 1232, uplink: None },
            program: Program::Store,
            has_keys: false,
            has_quic: false,
            displaced: None,
            has_certificates: false,
            has_one_port: false,
            is_patient: false,
            quota: u64::MAX,
            records: false,
            buggify: Buggify::NONE,
            has_readers: false,
            segment: 8 * SMALLEST_SEGMENT,
            queue: QUEUE,
            past: 0,
            begins_with_backup: false,
            has_stored_pieces: false,
        }
    }

    pub fn founders(&self) -> &[Machine] {
        &self.machines[..self.machines.partition_point(|machine| !machine.is_spare)]
    }

    pub fn founding_acceptors(&self) -> usize {
        self.founders().iter().filter(|machine| machine.has_acceptor).count()
    }

    pub(super) fn named_quorums(&self) -> Option<Quorums> {
        let (phase1, phase2) = self.quorums.filter(|_| self.names_quorums)?;
        let acceptors = self.founding_acceptors();
        Some(Quorums::Sets {
            phase1: subsets(acceptors, phase1),
            phase2: subsets(acceptors, phase2),
        })
    }

    pub fn has_spares(&self) -> bool {
        self.founders().len() < self.machines.len()
    }

    /// Returns the longest usual sync of any machine.
    pub fn slowest_sync(&self) -> Duration {
        self.machines.iter().map(|machine| machine.sync).max().unwrap_or_default()
    }

    /// Returns the longest time that any machine takes for a command.
    pub fn slowest_apply(&self) -> Duration {
        self.machines.iter().map(|machine| machine.apply).max().unwrap_or_default()
    }

    /// Returns the configuration file of the founders.
    pub fn file(&self) -> File {
        self.file_of(self.founders(), self.quorums)
    }

    /// Returns a file that has the addresses of the spare machines too.
    pub fn file_of_all_machines(&self) -> File {
        self.file_of(&self.machines, None)
    }

    fn file_of(&self, machines: &[Machine], quorums: Option<(usize, usize)>) -> File {
        let entry = |(index, machine): (usize, &Machine)| machine.entry(index, self.has_one_port);
        let members = machines.iter().enumerate().map(entry);
        File { id: self.id, members: members.collect(), quorums, settings: self.tables() }
    }

    fn tables(&self) -> String {
        let timing = match self.timing {
            Timing::Default => String::new(),
            Timing::Tolerant => TOLERANT_TIMING.to_owned(),
            Timing::Millis { heartbeat, election, resend, retry } => format!(
                "heartbeat = {heartbeat}\nelection = {election}\nresend = {resend}\nretry = {retry}\n"
            ),
        };
        let Limits { window, waiting, client_window, lease, reply_bytes, snapshot, .. } =
            self.limits;
        let mut text = format!(
            "[timing]\n{timing}[network]\ndatagram = {}\n[limits]\nwindow = {window}\nwaiting = {waiting}\n\
             client_window = {client_window}\nlease = {lease}\nreply_bytes = {reply_bytes}\nsnapshot = {snapshot}\n",
            self.network.mtu
        );
        if let Some(store) = self.store_limit {
            let _ = writeln!(text, "store = {store}");
        }
        text
    }
}

/// Returns all sets of `size` of the acceptors.
fn subsets(acceptors: usize, size: usize) -> Vec<AcceptorSet> {
    let set_of = |bits: u32| {
        let chosen = (0..acceptors as u8).filter(|number| bits >> number & 1 == 1);
        chosen.map(AcceptorId).collect::<AcceptorSet>()
    };
    (0..1 << acceptors).map(set_of).filter(|set| set.len() == size).collect()
}
