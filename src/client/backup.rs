//! Copies a snapshot from a running cluster to a file, as a backup.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use stateright::actor::Id;
use synod_paxos::Instance;
use thiserror::Error;

use super::census::Census;
use super::net::{Inbox, Net};
use super::status_client::{Endpoint, StatusClient, StatusError};
use crate::advice;
use crate::config::ClusterConfig;
use crate::env::LONGEST;
use crate::env::folder::{Directory, Folder, Medium, UNFINISHED};
use crate::membership::identity::shown;
use crate::membership::party::Party;
use crate::storage::snapshots::{Fetch, SnapshotError, SnapshotFile, Transfer};
use crate::system::files::{is_at, let_read, private};
use crate::wire::{Kind, OpenedDatagram, WireError, encode_one};

/// The time between two requests for a snapshot.
const AGAIN: Duration = Duration::from_millis(50);

/// The reason why a backup failed.
#[derive(Debug, Error)]
pub enum BackupError {
    /// No member answered a request for its status.
    #[error(transparent)]
    Status(#[from] StatusError),
    /// No primary leader that this client reaches is confirmed by a quorum.
    #[error("there is no primary now that a quorum confirms; {} tells why", advice::status())]
    NoPrimary,
    /// The leader has made no progress in time.
    #[error(
        "the leader has sent nothing new in time; try again, and allow more time if its disk or the network is slow"
    )]
    Silence,
    /// The backup file exists already.
    #[error("{path} exists already; nothing was changed; take another name", path = .0.display())]
    Exists(PathBuf),
    /// The backup file cannot be written.
    #[error("cannot write {path}: {source}", path = path.display())]
    File {
        /// The path of the backup file.
        path: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The received snapshot is damaged.
    #[error("what has come is not sound: {0}; try again")]
    Snapshot(#[from] SnapshotError),
    /// A request to a member cannot be encoded.
    #[error(transparent)]
    Wire(#[from] WireError),
}

/// A backup of a running cluster's state.
#[derive(Debug)]
pub struct Backup<'a> {
    /// The configuration of the cluster.
    pub config: &'a ClusterConfig,
    /// The name of the member whose leader sends the snapshot; `None` for the leader with the longest history.
    pub leader: Option<&'a str>,
    /// The maximum time without progress.
    pub within: Duration,
}

impl Backup<'_> {
    /// Saves the cluster's state to a new file, which is durable when the call returns. The saved state includes all
    /// commands that were acknowledged before the call. The function `progress` is called with the number of
    /// received bytes and the total number of bytes.
    pub fn save(
        &self,
        path: &Path,
        mut progress: impl FnMut(u64, u64),
    ) -> Result<SnapshotFile, BackupError> {
        let failed = |source| BackupError::File { path: path.to_owned(), source };
        if path.exists() {
            return Err(BackupError::Exists(path.to_owned()));
        }
        let (mut folder, name) = Directory::of(path).map_err(failed)?;
        let (config, below) = &self.confirm()?;
        let status_client = StatusClient::new(config).map_err(StatusError::from)?;
        let (net, mut inbox) = (Net::new(config).map_err(StatusError::from)?, Inbox::default());
        let leader = status_client.most_advanced_leader(self.leader, self.within())?;
        let unfinished = path.with_file_name(format!("{name}{UNFINISHED}"));
        let file = create(&unfinished).map_err(failed)?;
        // The file stays locked until this handle is closed.
        let lock = file.try_clone().map_err(failed)?;
        let time = (self.within(), net.now());
        let download = Download::new((&leader.member, *below), (path, Box::new(file)), time);
        let fetched = fetch(download, &net, &mut inbox, leader, &mut progress);
        let saved = fetched.and_then(|()| {
            let_read(&lock);
            let file = SnapshotFile::at(&unfinished)?;
            rename_new(&unfinished, path).map_err(|error| match error.kind() {
                io::ErrorKind::AlreadyExists => BackupError::Exists(path.to_owned()),
                _ => failed(error),
            })?;
            folder.sync().map_err(failed)?;
            Ok(file.renamed(&name))
        });
        saved.inspect_err(|_| drop(fs::remove_file(&unfinished)))
    }

    fn within(&self) -> Duration {
        self.within.min(LONGEST)
    }

    /// Waits for a confirmed read. Returns the current members, and the instance before which the backup must have all.
    fn confirm(&self) -> Result<(ClusterConfig, Instance), BackupError> {
        let census = Census::take(self.config, self.within, |it| it.confirmed().is_some());
        let census = census.map_err(|error| match error {
            StatusError::Silence(_) => BackupError::NoPrimary,
            error => error.into(),
        })?;
        let confirmed = census.confirmed().ok_or(BackupError::NoPrimary)?;
        Ok((census.list().config, confirmed.until))
    }
}

/// Creates the file that receives a backup, and locks it, because another process may save a backup under the same
/// name. If an earlier process has left an incomplete file, that file is used again.
fn create(path: &Path) -> io::Result<File> {
    let file = private().create(true).truncate(false).open(path)?;
    // Some file systems have no locks.
    let is_locked = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
    // The other process may have finished since this process opened the file. The file is then its backup.
    if is_locked || !is_at(&file, path)? {
        let why = "another process saves a backup under this name";
        return Err(io::Error::new(io::ErrorKind::ResourceBusy, why));
    }
    file.set_len(0)?;
    Ok(file)
}

/// Renames a file. Returns the error [`AlreadyExists`](io::ErrorKind::AlreadyExists) if there is a file with the new
/// name.
fn rename_new(from: &Path, to: &Path) -> io::Result<()> {
    match fs::hard_link(from, to) {
        Ok(()) => fs::remove_file(from),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Err(error),
        // Some file systems have no hard links.
        Err(_) if to.exists() => Err(io::ErrorKind::AlreadyExists.into()),
        Err(_) => fs::rename(from, to),
    }
}

/// Sends a request to a leader.
pub(crate) fn ask(net: &Net, leader: Party, question: &Transfer) -> Result<(), WireError> {
    net.send(leader, &encode_one(net.me().header(leader, 0), question)?);
    Ok(())
}

/// The answer in a datagram; `None` if the datagram is not an answer of this leader.
pub(crate) fn answer(net: &Net, leader: Party, datagram: &OpenedDatagram) -> Option<Transfer> {
    let opened = datagram.opened();
    let is_answer = opened.kind == Kind::Transfer && opened.header.from == leader;
    opened.message().ok().filter(|_| is_answer && net.me().is_meant(&opened.header))
}

/// Fetches a backup from a leader.
fn fetch(
    mut download: Download,
    net: &Net,
    inbox: &mut Inbox,
    leader: &Endpoint,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<(), BackupError> {
    while !download.is_whole() {
        if let Some(question) = download.next_question(net.now())? {
            ask(net, leader.party, &question)?;
        }
        let Some(datagram) = net.receive(inbox, download.due()).map_err(StatusError::from)? else {
            continue;
        };
        if let Some(answer) = answer(net, leader.party, &datagram) {
            download.hear(answer, net.now())?;
            download.fetch.iter().for_each(|fetch| progress(fetch.has_come(), fetch.bytes()));
        }
    }
    download.finish()
}

/// The client's side of a backup, without the network: it decides what to ask a leader, and handles the answers.
#[derive(Debug)]
pub struct Download {
    /// The name of the leader's member.
    leader: String,
    /// The backup must contain the history before this instance.
    below: Instance,
    /// The path of the backup, for errors.
    path: PathBuf,
    /// The file that receives the backup; `None` once `fetch` has it.
    file: Option<Box<dyn Medium>>,
    /// The transfer of the file; `None` until the leader has a snapshot.
    fetch: Option<Fetch>,
    /// The time of the next request for a snapshot.
    asks_at: Instant,
    /// The maximum time without progress.
    within: Duration,
    /// The time at which the client gives up, unless there is progress before.
    gives_up_at: Instant,
    /// The first instance that the leader does not know; `None` if the leader knows enough.
    behind: Option<Instance>,
}

impl Download {
    pub fn new(
        (leader, below): (&str, Instance),
        (path, file): (&Path, Box<dyn Medium>),
        (within, now): (Duration, Instant),
    ) -> Self {
        Download {
            leader: leader.to_owned(),
            below,
            path: path.to_owned(),
            file: Some(file),
            fetch: None,
            asks_at: now,
            within,
            gives_up_at: now + within,
            behind: None,
        }
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.fetch.as_ref().is_some_and(Fetch::is_whole)
    }

    /// The time at which to call [`next_question`](Self::next_question), if no answer arrives before.
    pub(crate) fn due(&self) -> Instant {
        self.fetch.as_ref().map_or(self.asks_at, Fetch::due).min(self.gives_up_at)
    }

    /// The next request to the leader, if one is due. Returns an error if there was no progress for too long.
    pub fn next_question(&mut self, now: Instant) -> Result<Option<Transfer>, BackupError> {
        if now >= self.gives_up_at {
            let Some(known) = self.behind else { return Err(BackupError::Silence) };
            let lacks = self.below.0.saturating_sub(known.0);
            return Err(self.refused(format_args!(
                "{} lacks {lacks} instances that the primary knows, and does not catch up; take another leader, or see {}",
                self.leader,
                advice::status()
            )));
        }
        if let Some(fetch) = &mut self.fetch {
            return Ok(fetch.next_message(now));
        }
        if now < self.asks_at {
            return Ok(None);
        }
        self.asks_at = now + AGAIN;
        Ok(Some(Transfer::Want(self.below)))
    }

    /// The error for a leader that cannot give the backup. `BackupError` is a public exhaustive enum, so it cannot gain
    /// a variant.
    fn refused(&self, reason: std::fmt::Arguments<'_>) -> BackupError {
        BackupError::File { path: self.path.clone(), source: io::Error::other(reason.to_string()) }
    }

    /// Handles an answer of the leader.
    pub fn hear(&mut self, answer: Transfer, now: Instant) -> Result<(), BackupError> {
        let is_progress = match (answer, &mut self.fetch) {
            (Transfer::Soon, None) => {
                self.behind = None;
                true
            }
            (Transfer::Behind(known), None) => {
                let before = self.behind;
                self.behind = before.max(Some(known));
                self.behind > before
            }
            (Transfer::Failed(reason), None) => {
                return Err(self.refused(format_args!(
                    "{} cannot write a snapshot: {}; mend its disk, or take another leader",
                    self.leader,
                    shown(&reason)
                )));
            }
            // A late answer to an earlier backup may offer a state that lacks acknowledged commands.
            (Transfer::Offer { until, bytes }, None) if until >= self.below => {
                let file = self.file.take();
                self.fetch = file.map(|file| Fetch::new(until, bytes, file, Id::default(), now));
                true
            }
            (transfer, Some(fetch)) => {
                let before = fetch.has_come();
                let failed = |source| BackupError::File { path: self.path.clone(), source };
                fetch.hear(fetch.from(), &transfer, now).map_err(failed)?;
                fetch.has_come() > before
            }
            _ => false,
        };
        if is_progress {
            self.gives_up_at = now + self.within;
        }
        Ok(())
    }

    /// Makes the received file durable.
    pub(crate) fn finish(self) -> Result<(), BackupError> {
        let synced = self.fetch.map_or(Ok(()), Fetch::finish);
        synced.map_err(|source| BackupError::File { path: self.path, source })
    }
}
