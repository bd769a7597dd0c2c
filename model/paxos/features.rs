//! Which features of the protocol meet in the states of a system.
//!
//! A feature counts only where a state shows that it is used, not where a system allows it. Two features **meet** if
//! one state shows both, so some run has used both. Sent messages are part of a state, and show what has happened
//! earlier.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use stateright::actor::{Actor, Command, Out};
use synod_checker::engine::symbolic::Marks;
use synod_checker::engine::universe::{CoreId, MessageId, Universe};
use synod_paxos::spans::ALL;
use synod_paxos::{
    Answer, Leader, Message, Node, Role, Rulebook, Stance, Start, State, Timer, leader,
};

use super::application::Tally;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Feature {
    /// An acceptor has voted.
    Votes,
    /// A leader has sent chosen decrees.
    BroadcastCommits,
    Nacks,
    Candidacies,
    /// An acceptor has passed a heartbeat on, or has asked for what it missed.
    AcceptorRepair,
    /// A primary has requests that wait for its timer.
    Batching,
    /// A leader has sent several chosen decrees in one message.
    Blocks,
    /// An acceptor has answered a pre-vote, or a check of the quorum.
    QuorumChecks,
    /// An acceptor doubts a vote.
    Audits,
    /// An acceptor has voted for several decrees at once.
    Runs,
    /// A leader that began as a follower, with an election timer, has become primary.
    Elections,
    /// A primary's next heartbeat is due.
    Heartbeats,
    /// A leader is about to repeat a prepare or a proposal.
    Resending,
    /// A primary has asked all other leaders to take over.
    Handovers,
    /// A promise has had several pages.
    Pages,
    /// A command waits, because the window is full.
    Window,
    /// Enough leaders have snapshots, and the primary has said so.
    Snapshots,
    /// An acceptor has voted in a later epoch.
    Epochs,
    /// A leader has answered a client's command.
    Writes,
    /// A primary has answered a read that is not a local one.
    Reads,
    /// A leader has forgotten a client.
    Leases,
    /// A leader has executed a tick.
    Ticks,
    /// An actor has come back from a crash.
    Crashes,
    /// A third acceptor has voted.
    ThreeAcceptors,
    /// A primary has confirmed a read that a follower has passed on.
    LocalReads,
    /// A learner has learned a decree of the epoch in which it is one.
    Learners,
    /// A primary has asked one leader by name to take over.
    Successors,
    /// A state machine has got a command that came in pieces.
    Pieces,
    /// A leader has restarted with a state machine on disk that was ahead of its log.
    DiskMachines,
}

impl Feature {
    pub const ALL: [Feature; Feature::DiskMachines as usize + 1] = {
        use Feature::*;
        [
            Votes,
            BroadcastCommits,
            Nacks,
            Candidacies,
            AcceptorRepair,
            Batching,
            Blocks,
            QuorumChecks,
            Audits,
            Runs,
            Elections,
            Heartbeats,
            Resending,
            Handovers,
            Pages,
            Window,
            Snapshots,
            Epochs,
            Writes,
            Reads,
            Leases,
            Ticks,
            Crashes,
            ThreeAcceptors,
            LocalReads,
            Learners,
            Successors,
            Pieces,
            DiskMachines,
        ]
    };
}

const _: () = assert!(Feature::ALL.len() <= Marks::BITS as usize);

/// The pairs of features that have met.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Matrix(pub(super) [Marks; Marks::BITS as usize]);

impl Matrix {
    pub fn meet(&self, one: Feature, other: Feature) -> bool {
        self.0.get(one as usize).is_some_and(|row| row >> other as u32 & 1 == 1)
    }

    /// The features that any state shows.
    pub fn features(self) -> impl Iterator<Item = Feature> {
        Feature::ALL.into_iter().filter(move |it| self.meet(*it, *it))
    }

    pub fn union(mut self, other: Matrix) -> Matrix {
        self.0.iter_mut().zip(other.0).for_each(|(row, more)| *row |= more);
        self
    }

    /// The pairs that have not met.
    pub fn empty_cells(&self) -> Vec<(Feature, Feature)> {
        let pairs = Feature::ALL.into_iter().flat_map(|one| Feature::ALL.map(|other| (one, other)));
        pairs.filter(|(one, other)| one < other && !self.meet(*one, *other)).collect()
    }
}

fn marks(signs: impl IntoIterator<Item = (Feature, bool)>) -> Marks {
    signs
        .into_iter()
        .fold(0, |marks, (feature, shown)| marks | Marks::from(shown) << feature as u32)
}

/// The features that a sent message shows.
pub(super) fn of_message<R: Rulebook>(universe: &Universe<Node<R>>, message: MessageId) -> Marks {
    let (from, to, message) = universe.message(message);
    let Some(sender) = universe.actors().get(from) else { return 0 };
    let (epoch, message) = message.parts();
    match (sender.role(), message) {
        (Role::Acceptor(acceptor), Message::Accepted(run)) => marks([
            (Feature::Votes, true),
            (Feature::Runs, run.decrees.len() > 1),
            (Feature::Epochs, epoch > 0),
            (Feature::ThreeAcceptors, acceptor.me.0 >= 2),
        ]),
        (Role::Acceptor(_), Message::Heartbeat { .. } | Message::CatchUp { .. }) => {
            marks([(Feature::AcceptorRepair, true)])
        }
        (Role::Leader(leader), Message::Heartbeat { .. }) => {
            let waits = leader.start == Start::Follow && sender.timing().election.is_some();
            marks([(Feature::Elections, waits)])
        }
        (Role::Leader(_), Message::Trimmed { .. }) => marks([(Feature::Snapshots, true)]),
        (_, Message::Chosen { decrees, .. }) => {
            marks([(Feature::BroadcastCommits, true), (Feature::Blocks, decrees.len() > 1)])
        }
        (_, Message::Reply { id, .. }) if id.is_read() => {
            match universe.actors().get(to).map(Node::role) {
                Some(Role::Client(client)) => {
                    marks([(Feature::Reads, !client.script.reads_locally)])
                }
                _ => marks([(Feature::LocalReads, true)]),
            }
        }
        (_, Message::Reply { .. }) => marks([(Feature::Writes, true)]),
        (_, Message::Confirmed { poll, .. }) => marks([(Feature::QuorumChecks, *poll == 0)]),
        (_, Message::Promise { next, .. }) => marks([(Feature::Pages, next.is_some())]),
        (_, Message::Nack { .. }) => marks([(Feature::Nacks, true)]),
        (_, Message::Candidacy { .. }) => marks([(Feature::Candidacies, true)]),
        (Role::Leader(leader), Message::Handover { .. }) => {
            let is_by_name = !leader.setup.successors.is_empty();
            marks([(Feature::Handovers, !is_by_name), (Feature::Successors, is_by_name)])
        }
        _ => 0,
    }
}

/// The features that an actor's core shows.
pub(super) fn of_core<R: Rulebook>(
    universe: &Universe<Node<R>>,
    actor: usize,
    core: CoreId,
) -> Marks {
    let (Some(node), (Some(state), _)) = (universe.actors().get(actor), universe.view(actor, core))
    else {
        return 0;
    };
    // A repeated message looks like the first one, so only the timer tells.
    let would_send = |timer: Timer, is_it: fn(&Message) -> bool| {
        let mut out = Out::new();
        if universe.timers(actor, core).any(|set| *set == timer) {
            node.on_timeout(actor.into(), &mut Cow::Owned(state.clone()), &timer, &mut out);
        }
        out.iter().any(|it| matches!(it, Command::Send(_, message) if is_it(message.parts().1)))
    };
    let of_leader = match (node.role(), state) {
        (Role::Leader(leader), State::Leader(state)) => {
            of_log(state, leader.setup.limits.window) | of_application(leader, state)
        }
        _ => 0,
    };
    marks([
        (Feature::Crashes, universe.crashes(actor, core) > 0),
        (Feature::Audits, matches!(state, State::Acceptor(acceptor) if acceptor.has_doubts())),
        (Feature::Batching, would_send(Timer::Propose, |_| true)),
        (Feature::Heartbeats, would_send(Timer::Heartbeat, |_| true)),
        (
            Feature::Resending,
            would_send(Timer::Resend, |it| {
                matches!(it, Message::Prepare { .. } | Message::Accept(_))
            }),
        ),
    ]) | of_leader
}

fn of_application(leader: &Leader, state: &leader::State) -> Marks {
    let end = state.learner().first_unchosen();
    let epoch = state.epoch();
    let is_learner = epoch.roster().is_some_and(|roster| roster.learners.contains(&leader.me));
    let machine = state.executor().machine();
    // Once the log has caught up, only the lack of a reply shows that the machine had the command already.
    let mut answers = state.executor().sessions().answers();
    let was_ahead = machine.has_applied().is_some()
        && answers.any(|(_, done)| done.answer == Answer::NotKept(0));
    marks([
        (Feature::Learners, is_learner && end > epoch.begin),
        (Feature::Pieces, machine.downcast_ref().is_some_and(Tally::has_large_command)),
        (Feature::DiskMachines, machine.is_ahead_of(end) || was_ahead),
    ])
}

fn of_log(leader: &leader::State, window: u64) -> Marks {
    let sessions = leader.executor().sessions();
    let open = leader.proposed(leader.stance().ballot().unwrap_or_default(), ALL);
    let open: usize = open.iter().map(|run| run.decrees.len()).sum();
    let waits = matches!(leader.stance(), Stance::Primary(_)) && leader.unanswered(false).0 > open;
    marks([
        (Feature::Window, waits && open as u64 >= window),
        (Feature::Leases, leader.commands().any(|it| !sessions.remembers(it.id.client))),
        (Feature::Ticks, sessions.time.last_tick().is_some()),
    ])
}
