//! Lets threads and tasks wait for a member: until it takes part, is primary, fails, or has stopped.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use synod_paxos::Term;

use super::events::Events;
use super::{FailedRole, Member, RunningRole};
use crate::client::admin::refused;
use crate::client::census::Census;
use crate::client::change::{Change, ChangeError};
use crate::env::task::{Task, block_for};
use crate::membership::party::RoleKind;

/// A member with a new disk waits this long for the one that it would replace.
const NAMESAKE_ANSWERS: Duration = Duration::from_secs(2);

impl Member {
    /// Waits until all roles take part in the cluster, under any async runtime, and without a limit of time.
    ///
    /// A role may end before it takes part, for example because the other members remember a newer journal. The error
    /// then contains the reason. Stop the member in this case. This method also reports a role that has ended later.
    pub async fn ready(&self) -> Result<(), FailedRole> {
        self.news.bell.until(|| self.readiness()).await
    }

    /// Like [`ready`](Member::ready), for a thread. Returns false if a role still waits after the time `within`.
    pub fn takes_part(&self, within: Duration) -> Result<bool, FailedRole> {
        let ready = block_for(within, self.ready()).transpose()?;
        Ok(ready.is_some())
    }

    /// Waits until a role has ended, under any async runtime. Stop the member then.
    pub async fn failure(&self) -> FailedRole {
        self.news.bell.until(|| self.failed_role()).await
    }

    fn failed_role(&self) -> Option<FailedRole> {
        let failed =
            |role: &RunningRole| Some(FailedRole { kind: role.kind, end: role.running.end()? });
        self.roles.iter().find_map(failed)
    }

    /// `None` while a role waits. The acceptor of a learner waits for a promotion, and does not count.
    fn readiness(&self) -> Option<Result<(), FailedRole>> {
        let is_spare =
            |role: &RunningRole| role.kind == RoleKind::Acceptor && self.news.is_learner();
        let is_ready = self.roles.iter().all(|role| role.running.takes_part() || is_spare(role));
        self.failed_role().map(Err).or(is_ready.then_some(Ok(())))
    }

    /// Lets the cluster take this member's disk, if that is new: as a further member, or in place of the lost disk with the
    /// same name, unless that still answers. For a member that has been named before, it does nothing. So a program may call it after each start.
    ///
    /// The member then votes. To decide on each new member yourself, or to add a learner, make a [`Change`] instead.
    pub fn ask_to_join(&self, within: Duration) -> Task<Result<(), ChangeError>> {
        let config = self.config().clone();
        let name = self.name.clone();
        let new_disks = self.new_disks.clone();
        let join = move || {
            let (Some(disks), Ok(own)) = (new_disks, config.member(&name)) else { return Ok(()) };
            let census =
                Census::take(&config, within, |it| it.primary().is_some()).map_err(refused)?;
            let membership = &census.membership;
            let is_lost =
                membership.active().any(|role| role.member == name && !disks.contains(&role.disk));
            let change = if is_lost {
                if let Some(address) =
                    census.find_elsewhere(own, NAMESAKE_ANSWERS).map_err(refused)?
                {
                    return Err(ChangeError::Refused(format!(
                        "another {name} runs at {address}: give this member a name of its own, or stop that one"
                    )));
                }
                Change::replace_at(own)
            } else if membership.learners().any(|learner| learner == name) {
                return Ok(());
            } else {
                Change::add(own)
            };
            change.apply_logged(&config, within).map(drop)
        };
        Task::spawn(join, |error| Err(refused(error)))
    }

    /// Runs `work` whenever this member is primary, and drops its future when the term is over. Returns the member's
    /// [failure](Self::failure), once it has ended. Work that returns is not started again before the next term.
    ///
    /// A term begins once this member has applied all commands of earlier terms. **A deposed primary may not know it yet,** so
    /// make each command conditional on the term, with [`propose_in`](crate::TypedClient::propose_in) or
    /// [`submit_in`](crate::SharedClient::submit_in). To let another system refuse late work too, give it the
    /// [`instance`](crate::Context::instance) of such a command: instances grow even across a restore, and terms begin anew.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn run(member: &synod::Member) -> Result<(), synod::ClientError> {
    /// let client = &member.client()?;
    /// member
    ///     .while_primary(|term| async move {
    ///         while let Ok(pending) = client.submit_in(term, b"clean up", Duration::from_secs(5)) {
    ///             println!("{:?}", pending.await);
    ///         }
    ///     })
    ///     .await;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn while_primary<F: Future<Output = ()>>(
        &self,
        mut work: impl FnMut(Term) -> F,
    ) -> FailedRole {
        let mut events = self.subscribe();
        let mut own = None;
        loop {
            let mut running = pin!(own.map(&mut work));
            let mut changed = pin!(self.other_term(&mut events, own));
            let next = poll_fn(|context| {
                let next = changed.as_mut().poll(context);
                if next.is_pending()
                    && let Some(future) = running.as_mut().as_pin_mut()
                    && future.poll(context) == Poll::Ready(())
                {
                    running.set(None);
                }
                next
            });
            match next.await {
                Some(term) => own = term,
                None => break,
            }
        }
        self.failure().await
    }

    /// Waits until this member's own term is no longer `own`, and returns the new one; `None` once the member has ended.
    async fn other_term(&self, events: &mut Events, own: Option<Term>) -> Option<Option<Term>> {
        loop {
            let event = events.next_event().await?;
            let latest = events.channel().try_iter().last().unwrap_or(event);
            let term = latest.term.filter(|_| latest.primary.as_ref() == Some(&self.name));
            if term != own {
                return Some(term);
            }
        }
    }

    /// Stops the member through a shared reference, as [`stop`](Member::stop) does. A primary hands over first. Once the task
    /// is done, the sockets and folders are free, and dropping the member does not block.
    pub fn shutdown(&self) -> Task<()> {
        let threads: Vec<_> = self.roles.iter().map(|role| role.running.thread()).collect();
        let port = self.config().settings.own_port.clone();
        let stop = move || {
            for thread in threads {
                thread.stop();
            }
            if let Some(port) = port {
                port.close();
            }
        };
        let without_thread = stop.clone();
        Task::spawn(stop, |_| without_thread())
    }
}
