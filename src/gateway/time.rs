//! The cluster's time at the gateway. Deadlines of keys are in this time, which need not be that of any wall clock.

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant, SystemTime};
use std::{io, thread};

use crate::client::status_client::StatusClient;
use crate::config::ClusterConfig;
use crate::membership::party::RoleKind;

/// The time between two questions, and the longest wait for an answer.
const POLL: Duration = Duration::from_secs(1);

/// The last time that a leader has told, and when the answer came.
type Told = Mutex<Option<(Duration, Instant)>>;

#[derive(Debug, Default)]
pub(super) struct ClusterTime(Arc<Told>);

impl ClusterTime {
    /// Asks the leaders in the background, for as long as this value lives.
    pub(super) fn follow(&self, config: &ClusterConfig) -> io::Result<()> {
        let (told, config) = (Arc::downgrade(&self.0), config.clone());
        thread::Builder::new().name("synod-time".to_owned()).spawn(move || ask(&told, config))?;
        Ok(())
    }

    /// The time since 1970; by this machine's clock until a leader has answered.
    pub(super) fn now(&self) -> Duration {
        match *self.0.lock().unwrap_or_else(PoisonError::into_inner) {
            Some((time, at)) => time.saturating_add(at.elapsed()),
            None => SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(),
        }
    }
}

fn ask(told: &Weak<Told>, mut config: ClusterConfig) {
    let mut questions = 0..;
    let mut question = || questions.next().unwrap_or_default();
    while told.strong_count() > 0 {
        if let Ok(client) = StatusClient::new(&config) {
            for leader in client.members().iter().filter(|it| it.part == RoleKind::Leader) {
                while let Some((time, told)) =
                    client.time(leader, question(), POLL).zip(told.upgrade())
                {
                    *told.lock().unwrap_or_else(PoisonError::into_inner) =
                        Some((time, Instant::now()));
                    thread::sleep(POLL);
                }
            }
        }
        thread::sleep(POLL);
        config = config.current();
    }
}
