//! Connects a leader to its [`Divergence`]: asks the other leaders, and keeps a state that differs from spreading.

use stateright::actor::Id;

use super::divergence::{Divergence, Own};
use super::{Effects, Host, HostedActor};
use crate::membership::party::Party;
use crate::net::udp::Transport;
use crate::paxos::limits::LOG_SLACK;
use crate::paxos::{Instance, Message, Timer};
use crate::status::{Report, StatusRequest, differs_in_words};
use crate::storage::journal::Journal;

impl<A: HostedActor, T: Transport, J: Journal> Host<A, T, J> {
    pub(super) fn other_leaders(&self) -> Vec<Party> {
        let leaders = self.membership().active().filter(|post| post.is_leader());
        leaders.map(|post| post.party).filter(|it| *it != self.me.party()).collect()
    }

    /// The instance at which this leader's state has begun to differ from that of the others.
    pub(super) fn differs(&self) -> Option<Instance> {
        self.divergence.as_ref()?.differs()
    }

    /// Whether the state after the history before `end` may go into a snapshot or a backup.
    pub(super) fn vouches_for(&self, end: Instance) -> bool {
        self.divergence.as_ref().is_none_or(|it| it.vouches_for(end))
    }

    /// A leader that differs does not lead, and learns only as much as fits into its memory.
    #[inline]
    pub(super) fn ignores(&self, message: &Message) -> bool {
        self.differs().is_some()
            && match message.parts().1 {
                Message::Handover { .. } => true,
                Message::Chosen { .. } => self.is_full(),
                _ => false,
            }
    }

    fn is_full(&self) -> bool {
        self.state.as_leader().is_some_and(|leader| leader.learner().bytes() > LOG_SLACK)
    }

    pub(super) fn resign_if_differing(&mut self, effects: &mut Effects) {
        if self.differs().is_some() && self.is_primary() {
            self.time_out(Timer::Handover, effects);
        }
    }

    pub(super) fn panics_report(&self) -> Option<Report> {
        let (divergence, leader) =
            self.divergence.as_ref().zip(self.state.as_leader()).filter(|_| self.takes_part())?;
        let (machine, end) = (leader.executor().machine(), leader.learner().first_unchosen());
        Some(Report::Panics(divergence.report(machine.skipped(), end)))
    }

    /// Judges the state from which these messages come, and leaves only those that may be sent. Returns the leaders that
    /// must be asked afterwards.
    pub(super) fn compare_panics(&mut self, sends: &mut Vec<(Id, Message)>) -> Vec<Party> {
        let Some(leader) = self.state.as_leader().filter(|_| self.takes_part()) else {
            return Vec::new();
        };
        let Some(mut divergence) = self.divergence.take() else { return Vec::new() };
        let (executor, end) = (leader.executor(), leader.learner().first_unchosen());
        let (now, before, mut asked) = (self.environment.now(), divergence.differs(), Vec::new());
        if divergence.must_look(executor.panics().1, end, now) {
            let (skipped, peers) = (executor.machine().skipped(), &self.other_leaders());
            let own = Own { skipped, end, replays: self.monitor.replays(now), peers };
            asked = divergence.look(&own, now);
            self.keep(&mut divergence, before);
        }
        divergence.filter(sends, end, self.is_full());
        self.divergence = Some(divergence);
        asked
    }

    fn keep(&mut self, divergence: &mut Divergence, before: Option<Instance>) {
        let name = self.me.name();
        if let (None, Some(at)) = (before, divergence.differs()) {
            tracing::error!(event = "state", role = name, "{}", differs_in_words(&name, at));
            // A replay would get the messages that this leader ignores.
            self.recorder.stop_recording();
        }
        if let Err(error) = divergence.save()
            && self.warnings.allows(self.environment.now())
        {
            tracing::warn!("{name}: cannot save what it knows about panics: {error}");
        }
    }

    pub(super) fn ask_about_panics(&mut self, leaders: Vec<Party>) {
        let Some(own) = leaders.first().and_then(|_| self.panics_report()) else { return };
        // They can answer only for decrees that they know to be chosen.
        self.announce_all();
        for to in leaders.into_iter().filter_map(Party::id) {
            self.send_one(to, &own);
            self.send_one(to, &StatusRequest::Panics);
        }
    }
}
