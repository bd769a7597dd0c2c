//! Released types keep their shape: programs build them field by field, and match all their variants. Only this file
//! knows how they carry what came later.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use synod_paxos::Quorums;
use thiserror::Error;

use crate::advice::{Remedy, advice};
use crate::membership::identity::{ClusterId, Founder};
use crate::storage::journal::disk;
use crate::wire::certificates::Certificates;

/// A host and a port, such as `node1.example.org:7101`, `127.0.0.1:7101` or `[::1]:7101`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    pub(crate) host: String,
    pub(crate) port: u16,
    later: Later,
}

/// An address is the only part of a configuration that has private fields, so it carries what is newer than the first
/// releases. Comparisons ignore it. Errors contain addresses, so large things are behind pointers.
#[derive(Clone, Debug, Default, Eq)]
struct Later {
    settings: Settings,
    /// The cluster from whose file the address was read; `None` if a program has made it.
    file_of: Option<Arc<ClusterId>>,
    /// The index of the role at this address; `None` for its position in the configuration.
    place: Option<u16>,
    /// True if a member was told to run at this address, whatever any epoch says.
    is_given: bool,
}

/// The settings of a cluster for which `ClusterConfig` has no fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    pub store: Option<u64>,
    pub keys: Option<Arc<KeySource>>,
    /// The epoch whose members the configuration lists.
    pub epoch: u32,
    /// `None` if the configuration lists the founders themselves.
    pub founders: Option<Arc<Founders>>,
    /// The name of the program, for its backups, if it has synod's command line.
    pub program: Option<Arc<String>>,
}

/// The members and the quorums of epoch 0.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Founders {
    pub members: Vec<Founder>,
    pub quorums: Quorums,
}

/// The places where the keys may be.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeySource {
    /// From an option or a call. No other file will do.
    pub given: Option<Arc<Path>>,
    /// The folder of the configuration file, if it is known.
    pub folder: Option<Arc<Path>>,
    /// `key_file` of the configuration file.
    pub named: Option<Arc<Path>>,
    /// They take the place of any file.
    pub certificates: Option<GivenCertificates>,
}

/// Is compared by its address.
#[derive(Clone, Debug)]
pub(crate) struct GivenCertificates(pub Arc<dyn Certificates>);

impl Ord for GivenCertificates {
    fn cmp(&self, other: &Self) -> Ordering {
        Arc::as_ptr(&self.0).addr().cmp(&Arc::as_ptr(&other.0).addr())
    }
}

impl PartialOrd for GivenCertificates {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for GivenCertificates {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for GivenCertificates {}

impl Settings {
    /// Gathers the settings from the addresses of a configuration.
    pub fn of<'a>(addresses: impl Iterator<Item = &'a Address>) -> Self {
        addresses.map(|address| &address.later.settings).fold(Settings::default(), |all, one| {
            Settings {
                store: all.store.or(one.store),
                keys: all.keys.or_else(|| one.keys.clone()),
                epoch: all.epoch.max(one.epoch),
                founders: all.founders.or_else(|| one.founders.clone()),
                program: all.program.or_else(|| one.program.clone()),
            }
        })
    }

    /// Changes the settings in the addresses of a configuration.
    pub fn change<'a>(
        addresses: impl Iterator<Item = &'a mut Address>,
        change: impl Fn(&mut Settings),
    ) {
        addresses.for_each(|address| change(&mut address.later.settings));
    }
}

impl Address {
    pub(crate) fn new(host: String, port: u16) -> Self {
        Address { host, port, later: Later::default() }
    }

    /// Takes the host and the port of another address, and keeps all else.
    pub(crate) fn move_to(&mut self, Address { host, port, .. }: Address) {
        (self.host, self.port, self.later.is_given) = (host, port, true);
    }

    pub(crate) fn place(&self) -> Option<u16> {
        self.later.place
    }

    pub(crate) fn with_place(mut self, place: Option<u16>) -> Self {
        self.later.place = place;
        self
    }

    /// The same address for a member that is told to run there.
    pub(crate) fn given(mut self) -> Self {
        self.later.is_given = true;
        self
    }

    /// Whether this address counts, and not the one that this epoch has set for the same role.
    pub(crate) fn overrules(&self, epoch: u32) -> bool {
        self.later.is_given || self.later.settings.epoch >= epoch
    }

    pub(crate) fn was_read_from(&mut self, file_of: ClusterId) {
        self.later.file_of = Some(Arc::new(file_of));
    }
}

impl PartialEq for Later {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Ord for Later {
    fn cmp(&self, _: &Self) -> Ordering {
        Ordering::Equal
    }
}

impl PartialOrd for Later {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The keys and the limit of the store that this process has last set for a cluster. A program that replaces all
/// addresses of a configuration would otherwise lose them.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastSettings {
    pub keys: KeySource,
    pub store: Option<u64>,
}

fn all_remembered() -> MutexGuard<'static, BTreeMap<ClusterId, LastSettings>> {
    static ALL: Mutex<BTreeMap<ClusterId, LastSettings>> = Mutex::new(BTreeMap::new());
    ALL.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn remember(cluster: ClusterId, set: impl FnOnce(&mut LastSettings)) {
    set(all_remembered().entry(cluster).or_default());
}

/// What a configuration with these addresses may have lost. It has lost nothing while it has an address of its file.
pub(crate) fn remembered<'a>(
    cluster: ClusterId,
    mut addresses: impl Iterator<Item = &'a Address>,
) -> LastSettings {
    let is_whole = addresses.any(|it| it.later.file_of.as_deref() == Some(&cluster));
    all_remembered().get(&cluster).filter(|_| !is_whole).cloned().unwrap_or_default()
}

/// The error with which a leader or an acceptor has stopped.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum HostError {
    /// The journal could not make a record durable.
    #[error("cannot save, so nothing more is sent: {0}{remedy}", remedy = remedy(.0))]
    Journal(#[source] io::Error),
    /// The program has violated one of its own invariants, which only debug builds and simulations check, or it is
    /// older than the version that the cluster runs.
    #[error("{blame}{0}", blame = blame(.0))]
    Broken(&'static str),
    /// A peer remembers a different journal for this role.
    #[error(
        "{member} has run before with another journal ({peer} remembers it): its disk is lost, and so is what it \
         promised, so it must not vote again. {advice}",
        advice = put_back()
    )]
    Lost {
        /// The name of the role that has run before.
        member: String,
        /// The name of the role that remembers a different journal.
        peer: String,
    },
    /// A change of members has removed this role, or has given it another disk.
    #[error(
        "{member} {fate} in epoch {epoch} or before. {advice}",
        fate = if *is_replaced { "has got another disk" } else { "was removed from the cluster" },
        advice = advice(
            Remedy::Rejoin,
            "Switch the machine off, or empty its data directory and start it with --join"
        )
    )]
    Removed {
        /// The name of the role.
        member: String,
        /// The first epoch without this disk that the role has heard of.
        epoch: u32,
        /// True if that epoch has a role of the same name.
        is_replaced: bool,
    },
    /// A peer remembers more entries than this role's journal has.
    #[error(
        "{member} began with a journal of {found} entries, and {peer} remembers that it had {remembered}: \
         this is an older copy, such as a backup, and the promises made since are missing in it, so it must \
         not vote again. {advice}",
        advice = put_back()
    )]
    WentBack {
        /// The name of the role whose journal is an older copy.
        member: String,
        /// The name of the peer that remembers more entries.
        peer: String,
        /// The number of entries that the peer remembers.
        remembered: u64,
        /// The number of entries that the journal had at the start.
        found: u64,
    },
}

fn put_back() -> String {
    advice(
        Remedy::Rejoin,
        "If you still have its latest data directory, put that back. If not, start it with --join on an empty one, and \
         say `synod member replace`. If most members run from older copies, say `synod recover` with the newest. See \
         docs/recovery.md",
    )
}

fn blame(words: &str) -> &'static str {
    if words.starts_with("the cluster ") {
        ""
    } else {
        "this is a fault of the program, so nothing more is sent: "
    }
}

/// What an operator can do after an error of the journal, as the end of a sentence.
fn remedy(error: &io::Error) -> &'static str {
    match disk::advice(error) {
        "" => ". Mend the disk, then start the member again",
        advice => advice,
    }
}

impl HostError {
    /// `words` begin with "the cluster". The role ends with this error, so it leaks at most one text.
    pub(crate) fn outdated(words: String) -> Self {
        HostError::Broken(words.leak())
    }

    /// True if the member may be started again. False if the other members refuse the member's journal, or if the
    /// program has a fault.
    #[doc(alias = "is transient")]
    pub fn may_pass(&self) -> bool {
        match self {
            HostError::Journal(_) => true,
            HostError::Broken(_)
            | HostError::Lost { .. }
            | HostError::Removed { .. }
            | HostError::WentBack { .. } => false,
        }
    }
}
