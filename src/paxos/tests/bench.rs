//! A test bench for one real actor. A test delivers messages to the actor, and fires its timers. The bench records what
//! the actor saves and sends, and which timers it sets.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::leader::{self, Stance};
use crate::*;
use stateright::actor::{Actor, Command as Effect, Id, Out};

/// The id of a leader. The three leaders have the lowest ids, then come the acceptors. The ids of clients start at 100.
pub(crate) fn leader(number: usize) -> Id {
    Id::from(number)
}

pub(crate) fn acceptor(number: usize) -> Id {
    Id::from(3 + number)
}

pub(crate) fn client(number: usize) -> Id {
    Id::from(100 + number)
}

pub(crate) type Sent = Vec<(Id, Message)>;

pub(crate) struct Bench {
    pub(crate) node: Node,
    pub(crate) state: State,
    disk: Vec<Record>,
    /// What the actor has done in its last step. A timer without a duration is cancelled.
    pub(crate) saved: Vec<Record>,
    pub(crate) sent: Sent,
    pub(crate) timers: BTreeMap<Timer, Option<Range<Duration>>>,
}

impl Bench {
    pub(crate) fn start(role: Role, saving: Saving, storage: Option<Storage>) -> Self {
        let node = Node::new(role, saving, Timing::default());
        let mut out = Out::new();
        let state = node.on_start(Id::default(), &storage, &mut out);
        let (saved, sent, timers) = Default::default();
        let mut bench =
            Bench { node, state, disk: storage.unwrap_or_default().0, saved, sent, timers };
        bench.record(out);
        bench
    }

    /// Creates the first acceptor of a cluster with three acceptors.
    pub(crate) fn acceptor(limits: Limits) -> Self {
        let role = Role::Acceptor(Acceptor { me: AcceptorId(0), setup: three(limits) });
        Bench::start(role, Saving::Changes, None)
    }

    pub(crate) fn leader(me: u16, start: Start, setup: Arc<Setup>) -> Self {
        let role = Role::Leader(a_leader(me, start, setup));
        Bench::start(role, Saving::Changes, None)
    }

    /// Creates a follower, which waits for a heartbeat, in a cluster with three acceptors.
    pub(crate) fn follower(me: u16, limits: Limits) -> Self {
        Bench::leader(me, Start::Follow, three(limits))
    }

    /// Creates a candidate that has just requested promises for the ballot `(1, me)`.
    pub(crate) fn candidate(me: u16, limits: Limits) -> Self {
        Bench::leader(me, Start::Campaign, three(limits))
    }

    pub(crate) fn primary(me: u16, limits: Limits) -> Self {
        Bench::candidate(me, limits).elected()
    }

    /// Gives a candidate the promises of the first two acceptors, without votes.
    pub(crate) fn elected(mut self) -> Self {
        let ballot = self.as_leader().stance().ballot().unwrap();
        (0..2).for_each(|number| drop(self.hear(acceptor(number), promise(ballot, &[]))));
        assert!(self.is_primary());
        self
    }

    pub(crate) fn hear(&mut self, from: Id, message: Message) -> Sent {
        let (mut state, mut out) = (Cow::Owned(self.state.clone()), Out::new());
        self.node.on_msg(Id::default(), &mut state, from, message, &mut out);
        self.take(state.into_owned());
        self.record(out)
    }

    pub(crate) fn fire(&mut self, timer: Timer) -> Sent {
        let (mut state, mut out) = (Cow::Owned(self.state.clone()), Out::new());
        self.node.on_timeout(Id::default(), &mut state, &timer, &mut out);
        self.take(state.into_owned());
        self.record(out)
    }

    fn take(&mut self, after: State) {
        assert_eq!(after.invariants().and_then(|()| after.follows(&self.state)), Ok(()));
        self.state = after;
    }

    /// Delivers this vote from each of the first `votes` acceptors. Returns the messages that the leader sends after
    /// the last vote.
    pub(crate) fn hear_votes(&mut self, votes: usize, vote: &Vote) -> Sent {
        (0..votes)
            .for_each(|n| drop(self.hear(acceptor(n), Message::Accepted(Batch::of(vote.clone())))));
        self.sent.clone()
    }

    /// Checks the order of effects in a step: the actor saves at most once, then sends messages, and then sets timers.
    /// PMS 2.5: "records its intended response in stable storage before actually sending the response".
    fn record(&mut self, out: Out<Node>) -> Sent {
        (self.saved, self.sent, self.timers) = Default::default();
        for effect in out {
            match effect {
                Effect::Save(storage) => {
                    assert!(
                        self.saved.is_empty() && self.sent.is_empty() && self.timers.is_empty(),
                        "saved late"
                    );
                    self.saved = storage.vote_by_vote().0;
                }
                Effect::Send(to, message) => {
                    assert!(self.timers.is_empty(), "sent after a timer was changed");
                    self.sent.push((to, message));
                }
                Effect::SetTimer(timer, after) => drop(self.timers.insert(timer, Some(after))),
                Effect::CancelTimer(timer) => drop(self.timers.insert(timer, None)),
                Effect::ChooseRandom(..) => unreachable!("the protocol is deterministic"),
            }
        }
        self.disk.extend(self.saved.iter().cloned());
        self.sent.clone()
    }

    pub(crate) fn disk(&self) -> Storage {
        Storage(self.disk.clone())
    }

    /// Starts the same role again, from these records.
    pub(crate) fn restart(&self, disk: Storage) -> Self {
        Bench::start(self.node.role().clone(), Saving::Changes, Some(disk))
    }

    pub(crate) fn as_leader(&self) -> &leader::State {
        self.state.as_leader().unwrap()
    }

    pub(crate) fn as_acceptor(&self) -> &acceptor::State {
        match &self.state {
            State::Acceptor(state) => state,
            _ => unreachable!("not an acceptor"),
        }
    }

    pub(crate) fn is_primary(&self) -> bool {
        matches!(self.as_leader().stance(), Stance::Primary(_))
    }
}

/// Leaders campaign without a pre-vote or an announcement, and propose each command alone and at once.
pub(crate) const PLAIN: Reductions = Reductions::NONE.without(&[
    Switch::Batching,
    Switch::Blocks,
    Switch::Candidacies,
    Switch::QuorumChecks,
]);

pub(crate) fn members(acceptors: usize, quorums: Quorums) -> Members {
    Members::new((0..3).map(leader).collect(), (0..acceptors).map(acceptor).collect(), quorums)
        .unwrap()
}

/// A cluster with three acceptors, where any two are a quorum.
pub(crate) fn three(limits: Limits) -> Arc<Setup> {
    let setup = Setup::new(members(3, Quorums::Majority), Limits { run: 0, ..limits });
    Arc::new(Setup { reductions: PLAIN, ..setup })
}

pub(crate) fn a_leader(me: u16, start: Start, setup: Arc<Setup>) -> Leader {
    let asks = AcceptorSet::all(setup.members.acceptors().len());
    Leader {
        me: LeaderId(me),
        start,
        asks,
        backlog: Vec::new(),
        machine: AnyStateMachine::default(),
        setup,
    }
}

pub(crate) fn ballot(round: u32, leader: u16) -> Ballot {
    Ballot { round, leader: LeaderId(leader) }
}

pub(crate) fn id(sequence: u64) -> RequestId {
    RequestId { client: ClientId::original(0), sequence }
}

pub(crate) fn command(sequence: u64) -> Command {
    Command { id: id(sequence), acknowledged: 0, payload: [sequence as u8].into() }
}

pub(crate) fn decree(sequence: u64) -> Decree {
    Decree::Command(command(sequence))
}

pub(crate) fn vote(ballot: Ballot, instance: u64, decree: Decree) -> Vote {
    Vote { ballot, instance: Instance(instance), decree }
}

pub(crate) fn prepare(ballot: Ballot, from: u64) -> Message {
    Message::Prepare { ballot, from: Instance(from), pages: 1 }
}

/// A complete promise in one page, which starts at instance 0.
pub(crate) fn promise(ballot: Ballot, votes: &[Vote]) -> Message {
    page(ballot, 0, votes, None)
}

pub(crate) fn page(ballot: Ballot, from: u64, votes: &[Vote], next: Option<u64>) -> Message {
    let (from, next) = (Instance(from), next.map(Instance));
    Message::Promise { ballot, from, votes: votes.to_vec(), next, end: next }
}

pub(crate) fn accept(ballot: Ballot, instance: u64, decree: Decree) -> Message {
    Message::Accept(Batch::of(vote(ballot, instance, decree)))
}

pub(crate) fn accepted(ballot: Ballot, instance: u64, decree: Decree) -> Message {
    Message::Accepted(Batch::of(vote(ballot, instance, decree)))
}

pub(crate) fn nack(ballot: Ballot, promised: Ballot) -> Message {
    Message::Nack { ballot, promised }
}

pub(crate) fn request(sequence: u64) -> Message {
    Message::Request(command(sequence))
}

pub(crate) fn reply(sequence: u64, instance: u64, position: u64) -> Message {
    let answer = Answer::Reply([][..].into());
    let instance = Instance(instance);
    Message::Reply { id: id(sequence), done: Done { instance, position, answer } }
}

pub(crate) fn redirect(sequence: u64, primary: Option<u16>) -> Message {
    Message::Redirect { id: id(sequence), primary: primary.map(LeaderId) }
}

pub(crate) fn refused(sequence: u64, reason: Refusal) -> Message {
    Message::Refused { id: id(sequence), reason }
}

pub(crate) fn heartbeat(ballot: Ballot, chosen: u64) -> Message {
    Message::Heartbeat { ballot, chosen: Instance(chosen) }
}

pub(crate) fn catch_up(from: u64, until: u64) -> Message {
    Message::CatchUp { from: Instance(from), until: Instance(until) }
}

pub(crate) fn chosen(first: u64, decrees: &[Decree], until: u64) -> Message {
    let (first, until) = (Instance(first), Instance(until));
    Message::Chosen { first, decrees: decrees.iter().cloned().collect(), until }
}

/// Returns the epoch after a Close in this instance, with the same members.
pub(crate) fn next_epoch(close: Instance) -> Epoch {
    let seats = |id: fn(usize) -> _| {
        let seat = |place| Participant { place, id: id(place.into()), disk: DiskId::FOUNDER };
        (0..3).map(seat).collect()
    };
    let roster = Roster {
        number: 1,
        leaders: seats(leader),
        acceptors: seats(acceptor),
        quorums: Quorums::Majority,
        learners: Vec::new(),
        details: Vec::new(),
    };
    Epoch::after(close, &roster.encode()).unwrap()
}
