//! Fetches a snapshot from another leader, and restores the state machine from it.

use std::io;
use std::time::{Duration, Instant};

use stateright::actor::Id;
use synod_paxos::{Instance, RestoreError};

use super::Snapshotter;
use super::background::Background;
use super::progress::{Progress, Task, TaskProgress, Trouble};
use super::snapshot_dir::{Form, SnapshotDir, SnapshotError, Stored};
use super::transfer::{Fetch, Transfer};
use crate::env::buggify::{Buggify, Limit, Site};

/// The pause after a restore has failed. It doubles with each further failure, up to [`MAX_RESTORE_PAUSE`].
const FIRST_RESTORE_PAUSE: Limit<Duration> =
    Limit::new(Duration::from_secs(2), Site::FailedRestores, Duration::from_millis(50));
const MAX_RESTORE_PAUSE: Duration = Duration::from_secs(30);

/// The first pause if the file was damaged, or a system call has failed. It is short, because another leader probably
/// has a sound file, and the next call may succeed.
const FIRST_SHORT_PAUSE: Duration = Duration::from_millis(125);

/// Only another attempt shows whether a disk is mended. So after a failed system call, the pause is at most this many
/// times as long as the attempt, which leaves most of the link to others. But it may always grow to [`CHEAP_PAUSE`].
const PAUSE_PER_ATTEMPT: u32 = 4;
const CHEAP_PAUSE: Duration = Duration::from_millis(500);

/// The interval at which the leader checks whether a background thread has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The failures on the way to a snapshot from another leader. They are forgotten once the leader has that state.
#[derive(Debug, Default)]
pub(super) struct Setbacks {
    /// The first instance after the last snapshot that the leader has tried to fetch.
    until: Instance,
    /// Why the file cannot be written.
    pub(super) fetch: Option<Trouble>,
    pub(super) restore: Option<Trouble>,
    /// No restore begins before this time, and a file that was refused is not fetched again.
    rests_until: Option<Instant>,
    /// The leader that has sent a damaged file, until it is told so.
    sender_of_damaged: Option<Id>,
}

impl Setbacks {
    fn on_write<T>(&mut self, written: io::Result<T>) -> io::Result<T> {
        match &written {
            Ok(_) => self.fetch = None,
            Err(error) => Trouble::note(&mut self.fetch, Task::Fetch, error),
        }
        written
    }

    fn failed_restores(&self) -> u32 {
        self.restore.as_ref().map_or(0, |trouble| trouble.failures)
    }

    fn on_failed_restore(
        &mut self,
        file: Fetched,
        error: &SnapshotError,
        now: Instant,
        buggify: Buggify,
    ) {
        let growth = 2_u32.saturating_pow(self.failed_restores());
        let pause = match error {
            SnapshotError::Damaged => FIRST_SHORT_PAUSE.saturating_mul(growth),
            SnapshotError::File(_) => {
                let attempt = now - file.began_at;
                let longest = CHEAP_PAUSE.max(PAUSE_PER_ATTEMPT * attempt);
                FIRST_SHORT_PAUSE.saturating_mul(growth).min(longest)
            }
            _ => buggify.limit(FIRST_RESTORE_PAUSE).saturating_mul(growth),
        };
        self.rests_until = Some(now + pause.min(MAX_RESTORE_PAUSE));
        Trouble::note(&mut self.restore, Task::Restore, error);
    }
}

/// A snapshot that this leader is receiving from another leader.
#[derive(Debug)]
pub(super) enum Incoming {
    Fetch(Fetch),
    /// The file is complete, and waits for the next attempt to restore it.
    Waiting {
        file: Fetched,
        due: Instant,
    },
    /// A background thread restores the file. At `poll_at`, the leader checks whether the thread has ended.
    Restore {
        file: Fetched,
        thread: Background<Stored, SnapshotError>,
        poll_at: Instant,
    },
}

/// A snapshot file that has arrived completely.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fetched {
    /// The leader that has sent it.
    from: Id,
    until: Instance,
    bytes: u64,
    /// When its fetch has begun.
    began_at: Instant,
}

impl Snapshotter {
    /// Handles a message from another leader about a file that it has.
    pub fn hear(&mut self, from: Id, transfer: Transfer, known: Instance) -> io::Result<()> {
        let Some(dir) = &self.dir else { return Ok(()) };
        let now = dir.environment().now();
        match (transfer, &mut self.incoming) {
            (Transfer::Offer { until, bytes }, Some(Incoming::Fetch(fetch)))
                if (until, bytes) == (fetch.until(), fetch.bytes()) =>
            {
                if fetch.gives_way_to(from, now) {
                    fetch.turn_to(from, now);
                }
            }
            (Transfer::Offer { until, bytes }, incoming) if until > known => {
                match incoming {
                    Some(Incoming::Fetch(fetch)) if fetch.gives_way_to(from, now) => {
                        dir.remove(Form::Fetched, fetch.until());
                    }
                    // A later state saves the increments in between, and may not have what the machine refuses. But a
                    // second attempt costs less than another fetch.
                    Some(Incoming::Waiting { file, .. })
                        if until > file.until && self.setbacks.failed_restores() > 1 =>
                    {
                        dir.remove(Form::Fetched, file.until);
                    }
                    Some(_) => return Ok(()),
                    None if self.setbacks.rests_until > Some(now) => return Ok(()),
                    None => {}
                }
                let former = self.incoming.take();
                self.setbacks.until = until;
                let file = self.setbacks.on_write(dir.begin(until))?;
                let fetch = Fetch::new(until, bytes, file, from, now);
                let fetch = match former {
                    Some(Incoming::Fetch(former)) => fetch.in_place_of(&former),
                    _ => fetch,
                };
                self.incoming = Some(Incoming::Fetch(fetch));
            }
            (Transfer::Copying(bytes), _) => self.awaited = Some(bytes),
            // Otherwise this leader would offer the same damaged file until its next snapshot is due.
            (Transfer::Failed(_), _) => {
                self.compaction.is_wanted = self.compaction.writing.is_none()
            }
            (transfer, Some(Incoming::Fetch(fetch))) => {
                let written = fetch.hear(from, &transfer, now);
                if !matches!(written, Ok(false)) {
                    self.setbacks.on_write(written)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// A number that changes while a snapshot is on its way to this leader.
    pub fn transferred(&self) -> Option<u64> {
        self.progress().map(|progress| progress.done).or(self.awaited)
    }

    /// The fetch or the restore that is under way.
    pub fn progress(&self) -> Option<TaskProgress> {
        let (task, done, total) = match self.incoming.as_ref()? {
            Incoming::Fetch(fetch) => (Task::Fetch, fetch.has_come(), fetch.bytes()),
            Incoming::Waiting { .. } => return None,
            Incoming::Restore { file, thread, .. } => {
                (Task::Restore, thread.progress.bytes(), file.bytes)
            }
        };
        Some(TaskProgress { task, done, total })
    }

    pub fn deadline(&self) -> Option<Instant> {
        Some(match self.incoming.as_ref()? {
            Incoming::Fetch(fetch) => fetch.due(),
            Incoming::Waiting { due, .. } => *due,
            Incoming::Restore { poll_at, .. } => *poll_at,
        })
    }

    /// The next request to another leader, if one is due. The argument `known` is the first instance whose chosen
    /// decree this leader does not know. If the leader has learned everything in the snapshot, the fetch ends.
    pub fn next_question(&mut self, known: Instance) -> io::Result<Option<(Id, Transfer)>> {
        if self.setbacks.until <= known {
            self.setbacks = Setbacks::default();
        }
        if let Some(sender) = self.setbacks.sender_of_damaged.take() {
            return Ok(Some((sender, Transfer::Failed(SnapshotError::Damaged.to_string()))));
        }
        let (Some(dir), Some(incoming)) = (&self.dir, &mut self.incoming) else { return Ok(None) };
        let now = dir.environment().now();
        let file = match incoming {
            Incoming::Fetch(fetch) => Fetched {
                from: fetch.from(),
                until: fetch.until(),
                bytes: fetch.bytes(),
                began_at: fetch.began_at(),
            },
            Incoming::Waiting { file, .. } => *file,
            Incoming::Restore { .. } => return Ok(None),
        };
        if file.until <= known {
            self.incoming = None;
            dir.remove(Form::Fetched, file.until);
            return Ok(None);
        }
        if let Incoming::Fetch(fetch) = incoming
            && !fetch.is_whole()
        {
            return Ok(fetch.next_message(now).map(|question| (file.from, question)));
        }
        if let Some(due) = self.setbacks.rests_until.filter(|due| now < *due) {
            *incoming = Incoming::Waiting { file, due };
            return Ok(None);
        }
        let fails = dir.buggify().has(Site::FailedRestores) && self.setbacks.restore.is_none();
        let restore = move |dir: &SnapshotDir, progress: &Progress| {
            if fails {
                return Err(RestoreError::new("the first attempt fails on purpose").into());
            }
            dir.take_on(file.until, progress)
        };
        match Background::begin(dir, restore) {
            Ok(thread) => *incoming = Incoming::Restore { file, thread, poll_at: now },
            Err(error) => {
                let due = now + dir.buggify().limit(FIRST_RESTORE_PAUSE);
                self.setbacks.rests_until = Some(due);
                *incoming = Incoming::Waiting { file, due };
                return Err(error);
            }
        }
        Ok(None)
    }

    /// Returns a snapshot that was fetched and is durable, with the leader that sent the snapshot. After an error, the
    /// snapshotter tries again later.
    pub fn take_fetched(&mut self) -> Result<Option<(Id, Stored)>, SnapshotError> {
        let Some((dir, Incoming::Restore { file, thread, poll_at })) =
            self.dir.as_ref().zip(self.incoming.as_mut())
        else {
            return Ok(None);
        };
        let now = dir.environment().now();
        let Some(restored) = thread.result() else {
            *poll_at = now + POLL_INTERVAL;
            return Ok(None);
        };
        let file = *file;
        self.incoming = None;
        let error = match restored {
            Ok(stored) => {
                self.compaction.follow(None);
                self.compaction.trouble = None;
                self.setbacks = Setbacks::default();
                return Ok(Some((file.from, stored)));
            }
            Err(error) => error,
        };
        self.setbacks.on_failed_restore(file, &error, now, dir.buggify());
        if matches!(error, SnapshotError::Damaged) {
            self.setbacks.sender_of_damaged = Some(file.from);
        }
        match (&error, self.setbacks.rests_until) {
            // The file's digest is correct, so another fetch would bring the same bytes.
            (SnapshotError::Machine(_), Some(due)) => {
                self.incoming = Some(Incoming::Waiting { file, due });
            }
            // This includes a failed sync: a second one may succeed although the bytes are lost.
            _ => dir.remove(Form::Fetched, file.until),
        }
        Err(error)
    }
}
