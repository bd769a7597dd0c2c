//! Checks the proof's hypotheses about handlers and timers on the real actors.
//!
//! A **probe** gets one actor in a state that a system has reached. It plays the actor's peers, fires its timers, and checks
//! that the actor does what the hypothesis says. Where a hypothesis says "again and again", the probe asks for it twice,
//! and the timer must be set each time. Leaders have unlimited patience here, as in the proof.

pub(super) mod acceptor;
pub(super) mod candidate;
pub(super) mod catch_up;
pub(super) mod primary;
pub(super) mod queue;

use stateright::actor::Id;
use synod_checker::engine::observe::Judged;
use synod_paxos::{
    AcceptorId, Ballot, Batch, ClientId, Command, Instance, Members, Message, RequestId, Stance,
    Timer, leader,
};

use super::unbounded::{CLIENT, CLIENT_NUMBER, Reaction, Subject};

/// How often a probe lets an actor do what it must do again and again.
const AGAIN: usize = 2;

/// A probe waits for at most this many timeouts. A candidate waits as many as its longest round trip has taken.
const MAX_TIMEOUTS: usize = 32;

/// A probe follows a primary through at most this many instances. No system has as many.
const MAX_INSTANCES: usize = 16;

/// A leader that its epoch names, and the members of that epoch.
#[derive(Clone)]
struct ProbedLeader {
    subject: Subject,
    members: Members,
    epoch: u32,
}

impl ProbedLeader {
    fn of(subject: Subject) -> Option<Self> {
        let epoch = subject.leader()?.epoch().number;
        let members = subject.members()?;
        let is_founder = subject.node().leader_setup()?.disk == synod_paxos::DiskId::FOUNDER;
        let is_named = members.leader_at(subject.id()).is_some() && (epoch > 0 || is_founder);
        is_named.then_some(ProbedLeader { subject, members, epoch })
    }

    /// Returns a candidate with its ballot.
    fn candidate(subject: Subject) -> Option<(Self, Ballot)> {
        let leader = ProbedLeader::of(subject)?;
        let ballot = leader.state().stance().ballot()?;
        (!leader.is_primary()).then_some((leader, ballot))
    }

    /// Returns a primary with its ballot. A candidate first gets the last pages that it lacks, without votes.
    fn primary(subject: Subject) -> Option<(Self, Ballot)> {
        let mut leader = ProbedLeader::of(subject)?;
        let ballot = leader.state().stance().ballot()?;
        for (acceptor, from) in leader.state().missing_pages() {
            leader.hear_page(acceptor, ballot, from, None);
        }
        leader.leads(ballot).then_some((leader, ballot))
    }

    #[allow(clippy::expect_used, reason = "only a leader is probed in this way")]
    fn state(&self) -> &leader::State {
        self.subject.leader().expect("it is a leader")
    }

    fn name(&self) -> String {
        self.subject.name()
    }

    fn is_primary(&self) -> bool {
        matches!(self.state().stance(), Stance::Primary(_))
    }

    /// Returns true while the leader is primary under this ballot, in the same epoch. The proof assumes that it is.
    fn leads(&self, ballot: Ballot) -> bool {
        let state = self.state();
        self.is_primary()
            && state.stance().ballot() == Some(ballot)
            && state.epoch().number == self.epoch
    }

    /// Returns the first instance that the leader has not applied.
    fn end(&self) -> Instance {
        self.state().learner().first_unchosen()
    }

    fn knows(&self, instance: Instance) -> bool {
        self.state().learner().knows(instance)
    }

    fn peers(&self) -> Vec<Id> {
        self.members.leaders().iter().copied().filter(|id| *id != self.subject.id()).collect()
    }

    fn acceptors(&self) -> Vec<(AcceptorId, Id)> {
        self.members.numbered_acceptors().collect()
    }

    /// Returns the open proposal in this instance.
    fn proposal(&self, ballot: Ballot, instance: Instance) -> Option<Batch> {
        self.state().proposed(ballot, instance..instance.next()).pop()
    }

    fn hear(&mut self, from: Id, message: Message) -> Reaction {
        self.subject.hear(from, message.in_epoch(self.epoch))
    }

    fn fire(&mut self, timer: Timer) -> Reaction {
        self.subject.fire(timer)
    }

    /// Delivers a page of a promise without votes, which covers the instances `from..next`.
    fn hear_page(
        &mut self,
        acceptor: AcceptorId,
        ballot: Ballot,
        from: Instance,
        next: Option<Instance>,
    ) {
        if let Some((_, id)) = self.acceptors().into_iter().find(|(place, _)| *place == acceptor) {
            self.hear(id, Message::Promise { ballot, from, votes: Vec::new(), next, end: next });
        }
    }

    /// Sends the first command of a new client. The leader may refuse it.
    fn submit(&mut self, client: u128) -> RequestId {
        let client = ClientId { lease_start: self.end(), number: CLIENT_NUMBER + client };
        let id = RequestId { client, sequence: 0 };
        let command = Command { id, acknowledged: 0, payload: b"0"[..].into() };
        self.subject.hear(CLIENT.into(), Message::Request(command));
        id
    }

    /// Lets a primary apply its backlog, and then propose what it has gathered.
    fn work(&mut self) {
        self.fire(Timer::Apply);
        self.fire(Timer::Propose);
    }

    /// Delivers the votes of all acceptors for the proposal at the end of the log, and returns that proposal.
    fn decide_next(&mut self, ballot: Ballot) -> Option<Batch> {
        let proposal = self.proposal(ballot, self.end()).filter(|_| self.leads(ballot))?;
        for (_, id) in self.acceptors() {
            self.hear(id, Message::Accepted(proposal.clone()));
        }
        Some(proposal)
    }

    /// Fires a timer until it has sent this peer a wanted message [`AGAIN`] times. Returns false if it does not.
    fn repeats(&mut self, timer: Timer, to: Id, is_wanted: impl Fn(&Message) -> bool) -> bool {
        let reactions = (0..MAX_TIMEOUTS).map(|_| self.fire(timer));
        reactions.filter(|reaction| reaction.to(to).any(&is_wanted)).take(AGAIN).count() == AGAIN
    }
}

/// Returns the finding of one experiment, unless it has gone as it should.
fn unless(holds: bool, finding: impl FnOnce() -> String) -> Option<String> {
    if holds { None } else { Some(finding()) }
}

/// Returns the verdict on a single experiment.
fn verdict(holds: bool, finding: impl FnOnce() -> String) -> Judged<String> {
    [unless(holds, finding)].into_iter().collect()
}
