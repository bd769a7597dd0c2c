//! Lets async tasks do what an operator does.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::backup::{Backup, BackupError};
use super::census::MemberList;
use super::change::{Change, ChangeError};
use super::health::Health;
use super::status_client::{StatusClient, StatusError, VersionError};
use crate::config::ClusterConfig;
use crate::env::task::Task;

/// Lists and changes the members, asks for their health, and makes backups. Each call is a [`Task`].
///
/// ```no_run
/// # use std::time::Duration;
/// # async fn run(member: &synod::Member) -> Result<(), Box<dyn std::error::Error>> {
/// let (admin, within) = (member.admin(), Duration::from_secs(30));
/// admin.save_backup("monday.snapshot", within).await?;
/// let left = admin.change(synod::Change::remove("n3"), within).await?;
/// println!("{} members are left", left.members.len());
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Admin(Arc<ClusterConfig>);

impl Admin {
    /// Creates the handle for a program that runs no member. A member has [`admin`](crate::Member::admin).
    pub fn new(config: &ClusterConfig) -> Self {
        Admin(Arc::new(config.clone()))
    }

    /// Lists the current members and their states: see [`MemberList::ask`].
    pub fn members(&self, within: Duration) -> Task<Result<MemberList, StatusError>> {
        let config = Arc::clone(&self.0);
        Task::spawn(move || MemberList::ask(&config, within), |error| Err(error.into()))
    }

    /// Changes the members: see [`Change::apply`].
    pub fn change(
        &self,
        change: Change,
        within: Duration,
    ) -> Task<Result<MemberList, ChangeError>> {
        let config = Arc::clone(&self.0);
        Task::spawn(move || change.apply_logged(&config, within), |error| Err(refused(error)))
    }

    /// Saves the cluster's state to a new file: see [`Backup::save`]. `within` is the longest time without progress.
    pub fn save_backup(
        &self,
        path: impl Into<PathBuf>,
        within: Duration,
    ) -> Task<Result<(), BackupError>> {
        let config = Arc::clone(&self.0);
        let path = path.into();
        let save = move || {
            Backup { config: &config, leader: None, within }.save(&path, |_, _| {}).map(drop)
        };
        Task::spawn(save, |error| Err(StatusError::from(error).into()))
    }

    /// Judges the health of the current members. It waits at most `within` for the answers to each of its questions.
    pub fn check_up(&self, within: Duration) -> Task<Result<Health, StatusError>> {
        let config = Arc::clone(&self.0);
        let judge = move || {
            let mut config = ClusterConfig::clone(&config);
            let (checkup, _) = config.check_up_current(within)?;
            Ok(checkup.health(&config))
        };
        Task::spawn(judge, |error| Err(error.into()))
    }

    /// Waits until the cluster runs this version of its state machine: see [`StatusClient::wait_for_version`].
    pub fn wait_for_version(
        &self,
        version: u32,
        within: Duration,
    ) -> Task<Result<(), VersionError>> {
        self.status(move |client| client.wait_for_version(version, within))
    }

    /// Makes any calls of a [`StatusClient`] for the current members.
    pub fn status<T, E>(
        &self,
        ask: impl FnOnce(&StatusClient) -> Result<T, E> + Send + 'static,
    ) -> Task<Result<T, E>>
    where
        T: Send + 'static,
        E: From<StatusError> + Send + 'static,
    {
        let config = Arc::clone(&self.0);
        let work = move || ask(&StatusClient::new(&config.current()).map_err(StatusError::from)?);
        Task::spawn(work, |error| Err(StatusError::from(error).into()))
    }
}

impl Change {
    pub(crate) fn apply_logged(
        &self,
        config: &ClusterConfig,
        within: Duration,
    ) -> Result<MemberList, ChangeError> {
        self.apply(config, within, |step| tracing::debug!(event = "epoch", "{step}"))
    }
}

/// Returns the error of a change that has not begun.
pub(crate) fn refused(why: impl Into<StatusError>) -> ChangeError {
    ChangeError::Refused(why.into().to_string())
}
