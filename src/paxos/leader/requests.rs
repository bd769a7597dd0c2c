//! A leader takes the requests of clients. Only a candidate or a primary queues them.

use stateright::actor::Id;

use super::{Candidate, Leader, Primary, Stance, State};
use crate::message::{ClientId, CommandRef, Message, Refusal};
use crate::node::{Step, Timer};
use crate::setup::Switch;

impl Leader {
    /// The only way for requests into a leader.
    pub(crate) fn on_requests(
        &self,
        state: &mut State,
        src: Id,
        commands: &[CommandRef<'_>],
        step: &mut Step,
    ) {
        self.act(state, step, |leader, state, step| {
            for command in commands.iter().filter(|it| leader.may_request(src, **it)) {
                leader.on_request(state, src, *command, step);
            }
        });
    }

    /// Only the leader itself may tell the time, activate a version, or close the epoch.
    #[inline]
    pub(crate) fn may_request(&self, src: Id, command: CommandRef<'_>) -> bool {
        !command.is_reserved() || self.setup.members.leader_at(src) == Some(self.me)
    }

    #[inline]
    fn on_request(&self, state: &mut State, src: Id, command: CommandRef<'_>, step: &mut Step) {
        let id = command.id;
        if id.is_read() {
            return self.on_read(state, src, command, step);
        }
        if let Some(reply) = (step.rules.answer)(&state.executor, id) {
            return step.send(src, reply);
        }
        let limits = &self.setup.limits;
        let first = state.learner.first_unchosen();
        let is_current = state.is_current();
        let admitted = state.executor.admit(command, first, limits, step.rules);
        let must_wait = state.must_wait_for_snapshot(&self.setup);
        let taken = match (admitted, &mut state.stance) {
            (
                Ok(()) | Err(Refusal::WindowExceeded | Refusal::Overloaded),
                Stance::Follower(primary),
            ) => {
                return step.send(src, Message::Redirect { id, primary: *primary });
            }
            // A leader that has restarted knows few clients, so it cannot tell whether a high
            // sequence is valid.
            (Err(Refusal::WindowExceeded), _) if !is_current => Err(Refusal::Overloaded),
            (Err(reason), _) => Err(reason),
            (Ok(()), Stance::Candidate(Candidate { pending, .. }))
            | (Ok(()), Stance::Primary(Primary { pending, .. })) => {
                pending.take(src, command, &state.executor, must_wait, &self.setup, step.rules)
            }
        };
        match taken {
            Ok(()) if !self.setup.has(Switch::Batching) => self.propose(state, step),
            Ok(()) if matches!(state.stance, Stance::Primary(_)) => step.set(Timer::Propose),
            Ok(()) => {}
            // A primary with a newer program may have taken the command. This leader will find it in phase 1.
            Err(Refusal::Malformed) if !is_current => {
                step.send(src, Message::Refused { id, reason: Refusal::Overloaded });
            }
            Err(reason) => step.send(src, Message::Refused { id, reason }),
        }
    }

    /// Handles a client's request for a lease. The lease starts at the end of the log, which only a
    /// current primary knows. If a lease started too early, it could expire before the client uses
    /// it.
    pub(crate) fn on_open(&self, state: &State, src: Id, number: u128, step: &mut Step) {
        let lease_start = state.learner.first_unchosen();
        let answer = match &state.stance {
            _ if state.is_current() => Message::Opened(ClientId { lease_start, number }),
            Stance::Follower(primary) => Message::NotOpened { number, primary: *primary },
            Stance::Candidate(_) | Stance::Primary(_) => {
                Message::NotOpened { number, primary: None }
            }
        };
        step.send(src, answer);
    }
}
