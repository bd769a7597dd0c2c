//! Invariants of each state and of each step, which hold even if messages are lost or repeated, and
//! even if the log is trimmed.
//!
//! The model checker checks the invariants in debug builds, under the correct rules of Paxos.
//! Running nodes and randomized tests check the invariants too.

use std::collections::{BTreeMap, BTreeSet};

use super::leader;
use super::message::{Decree, DecreeRef, Instance};
use super::node::State;
use super::setup::{Setup, Switch};
use super::spans::ALL;

/// `Ok`, or an error that names the first broken invariant.
pub type Invariants = Result<(), &'static str>;

/// Returns an error with the text `words` if `is_so` is false.
pub fn holds(is_so: bool, words: &'static str) -> Invariants {
    if is_so { Ok(()) } else { Err(words) }
}

impl State {
    /// Checks the invariants of this state.
    pub fn invariants(&self) -> Invariants {
        match self {
            State::Leader(leader) => leader.invariants(),
            State::Acceptor(acceptor) => acceptor.invariants(),
            State::Client(client) => client.session.invariants(),
        }
    }

    /// Checks the invariants of one or more steps from the state `before` to this state. The node
    /// must not have restarted between the two states.
    pub fn follows(&self, before: &State) -> Invariants {
        match (before, self) {
            (State::Leader(before), State::Leader(after)) => after.follows(before),
            (State::Acceptor(before), State::Acceptor(after)) => after.follows(before),
            (State::Client(before), State::Client(after)) => after.session.follows(&before.session),
            _ => Err("a role has become another"),
        }
    }

    /// Checks that replaying a leader's log gives the state of its machine. The check takes as long
    /// as applying the commands did.
    pub fn replay(&self) -> Invariants {
        let Some(leader) = self.as_leader() else { return Ok(()) };
        leader.executor.replay(|instance| leader.learner.get(instance)?)
    }

    /// The number of elements that [`invariants`](State::invariants) checks.
    fn size(&self) -> usize {
        match self {
            State::Leader(leader) => {
                let learner = &leader.learner;
                let executor = &leader.executor;
                let known = learner.stored();
                known + executor.sessions().answers().count() + executor.sessions().clients()
            }
            State::Acceptor(acceptor) => acceptor.votes_cast(),
            State::Client(_) => 0,
        }
    }
}

impl leader::State {
    /// Checks that the leader's buffers are within the bounds of its settings. The check takes constant time.
    pub fn is_within(&self, setup: &Setup) -> Invariants {
        let capacities = &setup.capacities;
        holds(self.local_reads.count() <= capacities.local_reads, "too many local reads wait")?;
        let leader::Stance::Primary(primary) = &self.stance else { return Ok(()) };
        let (reads, bytes) = primary.reads.unanswered();
        // One sender fills all places, and each other one has a place beyond them.
        let most_reads = setup.reads + setup.members.leaders().len();
        holds(reads <= most_reads && bytes <= capacities.pending_bytes, "too many reads wait")?;
        let open = &primary.open;
        holds(
            open.len() as u64 <= setup.limits.window,
            "more instances are open than the window has",
        )?;
        // The last proposal may exceed the bound.
        let last = open.end().and_then(|end| open.get(Instance(end.0.checked_sub(1)?)));
        let bytes = open.size() - last.map_or(0, |((), decree)| Decree::size_of(decree));
        holds(
            bytes <= capacities.open_bytes || !setup.has(Switch::Blocks),
            "too many bytes are open",
        )
    }

    fn invariants(&self) -> Invariants {
        holds(!self.is_closed(), "it acts in an epoch that is closed")?;
        let acts = self.stance.ballot();
        let highest = |ballot| self.seen == ballot && self.round == ballot.round;
        holds(
            acts.is_none_or(highest),
            "it acts under a ballot that is not its last one, or not the highest that it has heard of",
        )?;
        holds(
            self.forgotten().is_empty(),
            "a request was taken on, and is neither open nor waits",
        )?;
        holds(
            self.neglected().is_empty(),
            "an instance was passed, and is neither open nor chosen",
        )?;
        match &self.stance {
            leader::Stance::Follower(_) => {}
            leader::Stance::Candidate(candidate) => candidate.invariants()?,
            leader::Stance::Primary(primary) => {
                let known = |instance| self.learner.knows(instance);
                let open = || primary.open.entries(ALL).map(|(at, ..)| at);
                holds(!open().any(known), "an instance is open, and known to be chosen")?;
                holds(open().all(|at| at < primary.next), "an instance is open that is ahead")?;
                primary.pending.invariants()?;
                primary.reads.invariants()?;
            }
        }
        self.learner.invariants()?;
        self.snapshots.invariants(&self.learner)?;
        self.executor.sessions().invariants()?;
        let applied = self.executor.applied();
        holds(applied.is_sorted_by(|one, next| one < next), "commands are applied out of order")?;
        // Both are in order, so one pass finds them all.
        let history =
            self.learner.chosen().take_while(|(at, _)| *at < self.learner.first_unchosen());
        let mut commands = history.filter_map(|(at, decree)| decree.and(Some(at)));
        let are_chosen = applied.iter().all(|at| commands.any(|chosen| chosen == *at));
        holds(are_chosen, "something was applied that is not chosen")
    }

    fn follows(&self, before: &leader::State) -> Invariants {
        holds(self.round >= before.round, "the last round has gone back")?;
        let epoch = self.epoch().number;
        let earlier = before.epoch().number;
        holds(
            (epoch, self.seen) >= (earlier, before.seen),
            "the highest ballot heard of has gone back",
        )?;
        let stands = |(at, then): (Instance, DecreeRef<'_>)| {
            let known = self.learner.get(at);
            known.map_or(at < self.learner.trimmed(), |now| now == then)
        };
        let known = before
            .learner
            .chosen()
            .filter(|(at, _)| epoch == earlier || *at < before.learner.first_unchosen())
            .all(stands);
        holds(known, "what was known to be chosen is not any more")?;
        let applied = |of: &leader::State| {
            let count = of.executor.count();
            let applied = of.executor.applied();
            let first = count - applied.len() as u64;
            applied.iter().copied().zip(first..).collect::<BTreeMap<_, _>>()
        };
        let now = applied(self);
        let then = applied(before);
        let stands = |(at, place): (&Instance, &u64)| {
            *at < self.learner.trimmed() || now.get(at) == Some(place)
        };
        holds(then.iter().all(stands), "what was applied is not any more")
    }
}

impl leader::Candidate {
    fn invariants(&self) -> Invariants {
        let both = self.pages.keys().any(|acceptor| self.promised.contains(*acceptor));
        holds(!both, "an acceptor has told all, and is asked for more")?;
        self.pages.values().try_for_each(|pages| pages.invariants())?;
        self.pending.invariants()
    }
}

impl leader::pending::PendingRequests {
    fn invariants(&self) -> Invariants {
        let waiting: BTreeSet<_> = self.waiting.iter().map(|command| command.id).collect();
        holds(waiting.len() == self.waiting.len(), "a request waits twice")?;
        let bytes = self.in_flight.sum(|(_, bytes)| *bytes);
        holds(bytes == self.bytes, "the pending commands have another number of bytes")
    }
}

/// Checks the invariants of a growing state at a constant average cost per step. A small state is
/// checked after every step, and a large state less often.
#[derive(Debug, Default)]
pub struct Checks {
    /// The number of steps until the next check.
    left: usize,
}

/// The maximum number of elements to check per step, on average.
const PER_STEP: usize = 4;

impl Checks {
    /// Checks a state after a step, if a check is due.
    pub fn check(&mut self, state: &State) -> Invariants {
        if let Some(left) = self.left.checked_sub(1) {
            self.left = left;
            return Ok(());
        }
        self.left = state.size() / PER_STEP;
        state.invariants()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Client;
    use crate::leader::promise_pages::PromisePages;
    use crate::leader::{Candidate, Leader, Primary, Stance, Start};
    use crate::message::{ClientId, Command, Decree, Instance, RequestId};
    use crate::quorum::{AcceptorId, AcceptorSet};
    use crate::tests::machines::Tape;
    use crate::{
        AnyStateMachine, Ballot, Batch, LeaderId, Limits, Members, Message, Node, Quorums, Role,
        Saving, Setup, Timing, Vote,
    };
    use stateright::actor::{Actor, Id, Out};
    use std::borrow::Cow;
    use std::sync::Arc;

    fn command(sequence: u64) -> Command {
        let id = RequestId { client: ClientId::original(1), sequence };
        Command { id, acknowledged: 0, payload: [7].into() }
    }

    fn setup() -> Arc<Setup> {
        let acceptors = vec![Id::from(1), Id::from(2)];
        let members = Members::new(vec![Id::from(0)], acceptors, Quorums::Majority).unwrap();
        let reductions = crate::Reductions::NONE.without(&[crate::Switch::Batching]);
        Arc::new(Setup { reductions, ..Setup::new(members, Limits::default()) })
    }

    /// Returns two states of a leader: one as a candidate without promises, and one as primary. The
    /// primary has one open command, and one command that was chosen and applied.
    fn states() -> (leader::State, leader::State) {
        let leader = Leader {
            me: LeaderId(0),
            start: Start::Campaign,
            asks: AcceptorSet::all(2),
            backlog: Vec::new(),
            machine: AnyStateMachine::new(Tape::default()),
            setup: setup(),
        };
        let node = Node::new(Role::Leader(leader), Saving::Changes, Timing::NEVER);
        let candidate = node.on_start(Id::from(0), &None, &mut Out::new());
        let mut state = Cow::Owned(candidate.clone());
        let mut hear = |from, message| {
            node.on_msg(Id::from(0), &mut state, Id::from(from), message, &mut Out::new());
        };
        let ballot = Ballot { round: 1, leader: LeaderId(0) };
        for acceptor in [1, 2] {
            let (from, votes) = (Instance(0), Vec::new());
            hear(acceptor, Message::Promise { ballot, from, votes, next: None, end: None });
        }
        (0..2).for_each(|sequence| hear(9, Message::Request(command(sequence))));
        for acceptor in [1, 2] {
            let (instance, decree) = (Instance(0), Decree::Command(command(0)));
            hear(acceptor, Message::Accepted(Batch::of(Vote { instance, ballot, decree })));
        }
        match (candidate, state.into_owned()) {
            (State::Leader(candidate), State::Leader(primary)) => (candidate, primary),
            _ => unreachable!(),
        }
    }

    fn primary(state: &mut leader::State) -> &mut Primary {
        match &mut state.stance {
            Stance::Primary(primary) => primary,
            _ => unreachable!(),
        }
    }

    /// Breaks a state, and returns the invariant that the check reports as broken.
    fn broken(mut state: leader::State, breaks: impl FnOnce(&mut leader::State)) -> &'static str {
        assert_eq!(State::Leader(state.clone()).invariants(), Ok(()));
        breaks(&mut state);
        State::Leader(state).invariants().unwrap_err()
    }

    #[test]
    fn a_broken_primary_is_found() {
        let (_, sound) = states();
        let broken = |breaks: fn(&mut leader::State)| broken(sound.clone(), breaks);
        assert!(broken(|it| it.round += 1).contains("not its last one"));
        assert!(broken(|it| it.seen.round += 1).contains("not the highest"));
        let forgets = |it: &mut leader::State| {
            primary(it).pending.note(&command(7));
        };
        assert!(broken(forgets).contains("neither open nor waits"));
        assert!(broken(|it| primary(it).open.remove(ALL)).contains("neither open nor"));
        let opens = |at: u64| {
            move |it: &mut leader::State| {
                primary(it).open.insert(Instance(at), (), &[Decree::Noop].into_iter().collect());
            }
        };
        let opened = |at| self::broken(sound.clone(), opens(at));
        assert!(opened(0).contains("known to be chosen"));
        assert!(opened(9).contains("ahead"));
        let twice = |it: &mut leader::State| {
            (0..2).for_each(|_| primary(it).pending.waiting.push_back(command(7).view()));
        };
        assert!(broken(twice).contains("waits twice"));
        let unchosen = |it: &mut leader::State| it.learner = Default::default();
        let words = broken(|it| {
            primary(it).next = Instance(0);
            primary(it).open.remove(ALL);
            primary(it).pending = Default::default();
            it.learner = Default::default();
        });
        assert!(words.contains("is not chosen"), "{words}");
        let mut before = sound.clone();
        unchosen(&mut before);
        let follows = |after: &leader::State, before: &leader::State| {
            State::Leader(after.clone()).follows(&State::Leader(before.clone()))
        };
        assert_eq!(follows(&sound, &sound), Ok(()));
        assert!(follows(&before, &sound).unwrap_err().contains("was known"));
        type Break = fn(&mut leader::State);
        let steps: [(Break, &str); 3] = [
            (|it| it.round -= 1, "last round"),
            (|it| it.seen = Ballot::NONE, "heard of"),
            (|it| it.executor = Default::default(), "was applied"),
        ];
        for (breaks, words) in steps {
            let mut after = sound.clone();
            breaks(&mut after);
            assert!(follows(&after, &sound).unwrap_err().contains(words), "{words}");
        }
    }

    #[test]
    fn a_broken_candidate_is_found() {
        let (sound, _) = states();
        let words = broken(sound, |it| {
            let Stance::Candidate(Candidate { promised, pages, .. }) = &mut it.stance else {
                unreachable!()
            };
            *promised = AcceptorSet::all(1);
            pages.insert(AcceptorId(0), PromisePages::new(Instance(0)));
        });
        assert!(words.contains("is asked for more"), "{words}");
    }

    #[test]
    fn a_machine_that_its_history_does_not_make_is_found() {
        let (_, mut state) = states();
        assert_eq!(State::Leader(state.clone()).replay(), Ok(()));
        state.learner = Default::default();
        assert!(State::Leader(state).replay().is_err());
    }

    #[test]
    fn a_role_stays_what_it_is() {
        let client = Client::new(1, LeaderId(0), 1, 1, setup());
        let node = Node::new(Role::Client(client), Saving::Changes, Timing::NEVER);
        let client = node.on_start(Id::from(9), &None, &mut Out::new());
        let leader = State::Leader(states().1);
        assert_eq!(client.follows(&client), Ok(()));
        assert!(leader.follows(&client).unwrap_err().contains("another"));
    }

    #[test]
    fn checks_take_a_constant_time_per_step() {
        let mut large = crate::acceptor::State::default();
        assert_eq!(State::Acceptor(large.clone()).size(), 0);
        let (_, mut broken) = states();
        broken.round += 1;
        let mut checks = Checks::default();
        (0..9).for_each(|_| assert!(checks.check(&State::Leader(broken.clone())).is_err()));
        large.cast(0..10 * PER_STEP as u64);
        assert_eq!(checks.check(&State::Acceptor(large)), Ok(()));
        let found = (0..11).map(|_| checks.check(&State::Leader(broken.clone())).is_err());
        assert_eq!(found.filter(|found| *found).count(), 1);
    }
}
