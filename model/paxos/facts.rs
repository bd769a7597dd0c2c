//! Defines facts, which are observations about actors and messages. Properties are defined on facts.
//!
//! A property sees only facts, so it does not depend on how the checker stores and explores states. Facts come from two
//! sources: the state and storage of an actor, and the messages that the actor has sent. Each kind of fact has the same
//! name as in the proof.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use stateright::actor::Id;
use synod_paxos::leader::{self, Stance};
use synod_paxos::{
    Acceptor, AcceptorId, Ballot, ClientId, Command, Decree, DiskId, Done, Epoch, Executor, Handle,
    Instance, Leader, LeaderId, Members, Message, Outcome, Record, Refusal, RequestId, Role,
    Session, Settled, Snapshot, State, Storage, Vote, client,
};

use super::application::Tally;
use super::progress::unbounded::Local;
use super::terms::out_of_term;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Memory {
    /// The fact comes from the acceptor's state in memory, while the acceptor is up.
    Live,
    /// The fact comes from the acceptor's storage on disk, from which the acceptor recovers after a crash.
    Saved,
}

/// A topic about which a property may need facts. The checker observes only the topics that some property needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// The topic of [`Fact::Promised`] and [`Fact::SaidPromised`].
    Promised,
    /// The topic of [`Fact::Voted`], [`Fact::Trimmed`] and [`Fact::SaidVoted`].
    Voted,
    Pledged,
    /// The topic that covers only [`Fact::SaidVoted`].
    Told,
    Page,
    Cast,
    Recovered,
    Learned,
    Applied,
    /// The topic of [`Fact::Late`], [`Fact::Waived`], [`Fact::OutOfTerm`] and [`Fact::Deferred`].
    Late,
    Executed,
    Primary,
    Follower,
    /// The topic of [`Fact::Campaigned`] and [`Fact::Confirmed`]. Only systems that name a property with this topic
    /// have it, because a leader campaigns without a pre-vote after a handover, after a Close, and at the start of a
    /// model.
    Campaigns,
    Neglected,
    Forgotten,
    Proposed,
    Submitted,
    Insisted,
    Requested,
    Answered,
    Refused,
    Settled,
    /// The topic of [`Fact::Queried`] and [`Fact::Read`].
    Reads,
    /// The topic of [`Fact::Polled`] and [`Fact::Confirmed`]. With it, an answer to another leader is no [`Fact::Read`], but
    /// [`Fact::PassedOn`] and [`Fact::Cleared`].
    Polls,
    /// The topic of [`Fact::Local`], for leaders whose patience has no limit.
    Probed,
    /// The same, for leaders with a member's patience.
    Calm,
    /// The topic of [`Fact::WasTold`]. Only systems that name a property with this topic have it.
    OwnReads,
    /// The topic of [`Fact::Holds`]. Only systems that name a property with this topic have it.
    Machine,
    /// The topic of [`Fact::Showed`]. Only systems that name a property with this topic have it.
    Shown,
    /// The topic of no fact of its own. Only systems that name a property with this topic have that property.
    Terms,
    /// The topic of [`Fact::Kept`], [`Fact::Resumed`] and [`Fact::Trimmed`].
    Snapshots,
    /// The topic of [`Fact::InPrefix`] and [`Fact::Reached`].
    Log,
    /// The topic of [`Fact::Serves`]. A property with this topic sees all epochs at once.
    Epochs,
}

impl Topic {
    /// True if the facts of this topic have a meaning only among the members of one epoch.
    pub(super) fn is_of_one_epoch(self) -> bool {
        use Topic::{Cast, Page, Pledged, Polls, Promised, Proposed, Snapshots, Told, Voted};
        matches!(
            self,
            Promised | Voted | Pledged | Told | Page | Cast | Proposed | Snapshots | Polls
        )
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fact {
    Promised(AcceptorId, Memory, Ballot),
    Voted(AcceptorId, Memory, Vote),
    /// The acceptor has deleted its votes for all instances below this instance.
    Trimmed(AcceptorId, Memory, Instance),
    /// The leader has this snapshot on disk.
    Kept(LeaderId, Arc<Snapshot>),
    /// The leader has restored its state from a snapshot, and has decrees only from this instance on.
    Resumed(LeaderId, Instance),
    /// The acceptor has cast this vote: the vote is in the acceptor's state or storage, or in a message that the
    /// acceptor has sent.
    Cast(AcceptorId, Vote),
    SaidPromised(AcceptorId, Ballot),
    SaidVoted(AcceptorId, Vote),
    /// The acceptor has sent a promise for this ballot.
    Pledged(AcceptorId, Ballot),
    /// One page of a promise that the acceptor has sent. The first of the fact's two instances is the instance at which
    /// the page starts. The second of the fact's two instances, if there is one, is the instance at which the next page
    /// starts. The list in the fact contains the votes that the page reports.
    Page(AcceptorId, Ballot, Instance, Option<Instance>, Vec<Vote>),
    /// After a crash, the acceptor has restored this promise.
    Recovered(AcceptorId, Ballot),
    Learned(LeaderId, Instance, Decree),
    /// The leader has applied the command of this instance, which has this position in the leader's history.
    Applied(LeaderId, u64, Instance),
    /// The leader knows that the command of this instance came too late: either the client's session had expired, or a
    /// later request of the client was already forgotten.
    Late(LeaderId, Instance),
    /// The leader's backlog begins at this instance.
    Deferred(LeaderId, Instance),
    /// The leader knows that the client had already acknowledged the command of this instance. The client had put the
    /// acknowledgement into another command, which was chosen at an earlier instance.
    Waived(LeaderId, Instance),
    /// The leader knows that the command of this instance is conditional on another term than that of the log.
    OutOfTerm(LeaderId, Instance),
    /// The leader has executed the decrees in this list, starting at instance 0, and has got this result.
    Executed(LeaderId, Arc<(Vec<Decree>, Executor)>),
    Primary(LeaderId, Ballot),
    Follower(LeaderId),
    /// A leader has asked for promises for this ballot.
    Campaigned(Ballot),
    /// In answer to the poll with this number, the acceptor has said that it had promised no higher ballot than this one.
    Confirmed(AcceptorId, Ballot, u64),
    /// The leader is primary, and would leave this instance undecided for ever.
    Neglected(LeaderId, Instance),
    /// The leader has accepted this request, but will neither propose nor answer it.
    Forgotten(LeaderId, RequestId),
    Proposed(Vote),
    /// A client has submitted this command, or a leader has submitted it as one of its own commands.
    Submitted(Command),
    /// This command was submitted by a leader that campaigns again whenever it hears from no other leader.
    Insisted(Command),
    Requested(RequestId),
    Answered(RequestId, Done),
    Refused(RequestId, Refusal),
    /// A client believes that one of its requests has this outcome.
    Settled {
        asker: u128,
        name: RequestName,
        /// The outcome that the client believes to be true.
        outcome: Outcome,
    },
    /// A remembered fact: this decree was chosen at this instance at some time during the run.
    WasChosen(Instance, Decree),
    /// A remembered fact: the first request was answered before the second request was sent.
    Precedes(RequestId, RequestId),
    /// A client has sent this read.
    Queried(RequestId),
    /// A leader has answered this read from the state before this instance.
    Read(RequestId, Instance),
    /// The primary of this ballot has begun the poll with this number for the read, and has noted this read index.
    Polled(RequestId, Ballot, u64, Instance),
    /// A leader has told another one that the log before this instance is enough for the read.
    PassedOn(RequestId, Instance),
    /// The same, as a fact of all epochs.
    Cleared(RequestId, Instance),
    /// A remembered fact: when the read was sent, a leader had applied everything before this instance.
    MustSee(RequestId, Instance),
    /// A request of this client was done, and has shown it the log before this instance. The flag is true for a read.
    WasTold(u128, Handle, bool, Instance),
    /// The leader knows this decree and all before it, so it has applied the decree.
    InPrefix(LeaderId, Instance, Decree),
    /// The leader has applied everything before this instance, and acts in this epoch.
    Reached(LeaderId, Instance, Epoch),
    /// The leader's state machine has these commands. Its log ends at this instance, after so many applied commands.
    Holds(LeaderId, Tally, Instance, u64),
    /// A leader has answered this read from the state before this instance, in which its machine had these commands.
    Showed(RequestId, Instance, Tally),
    Serves(AcceptorId, DiskId, Epoch),
    /// The whole state of a leader or an acceptor, from which the checks of progress go on.
    Local(Local),
    /// Somebody takes this later epoch to have begun.
    Began(Epoch),
    /// A fact about this later epoch.
    In(u32, Box<Fact>),
}

impl Fact {
    pub(super) fn in_epoch(self, number: u32) -> Fact {
        if number == 0 { self } else { Fact::In(number, Box::new(self)) }
    }

    pub(super) fn parts(&self) -> (u32, &Fact) {
        if let Fact::In(number, inner) = self { (*number, inner) } else { (0, self) }
    }

    /// Restricts a proposal or a page to one ballot and instance, and leaves other facts unchanged. Returns `None` if
    /// the fact says nothing about the given ballot and instance.
    pub(super) fn at(self, (ballot, instance): Place) -> Option<Fact> {
        match self {
            Fact::Proposed(vote) if (vote.ballot, vote.instance) != (ballot, instance) => None,
            Fact::Page(_, to, ..) if to != ballot => None,
            // The page does not cover this instance, but the promise applies to all instances.
            Fact::Page(acceptor, to, from, next, _)
                if instance < from || next.is_some_and(|next| next <= instance) =>
            {
                Some(Fact::Pledged(acceptor, to))
            }
            Fact::Page(acceptor, to, _, _, mut votes) => {
                votes.retain(|vote| vote.instance == instance);
                Some(Fact::Page(acceptor, to, instance, Some(instance.next()), votes))
            }
            Fact::In(number, inner) => Some(inner.at((ballot, instance))?.in_epoch(number)),
            other => Some(other),
        }
    }
}

pub type Facts = BTreeSet<Fact>;

#[derive(Clone, Copy, Debug)]
pub struct Observed<'a> {
    pub role: &'a Role,
    /// The actor's volatile state, or `None` while the actor is down.
    pub state: Option<&'a State>,
    pub storage: Option<&'a Storage>,
}

impl Observed<'_> {
    pub fn observe(&self, topics: &[Topic], facts: &mut Facts) {
        match self.role {
            Role::Leader(leader) => {
                if topics.contains(&Topic::Snapshots) {
                    let saved = self.storage.iter().flat_map(|storage| &storage.0);
                    let on_disk = saved.clone().rev().find_map(|record| match record {
                        Record::Machine(machine) => Some(&**machine),
                        _ => None,
                    });
                    facts.extend(saved.filter_map(|record| match record {
                        Record::Snapshot(snapshot) if snapshot.is_whole_with(on_disk) => {
                            Some(Fact::Kept(leader.me, snapshot.clone()))
                        }
                        _ => None,
                    }));
                }
                if topics.contains(&Topic::Submitted) {
                    facts.extend(leader.backlog.iter().cloned().map(Fact::Submitted));
                }
                if let Some(State::Leader(state)) = self.state {
                    in_epoch(state.epoch(), facts, |facts| {
                        topics
                            .iter()
                            .for_each(|topic| observe_leader(*topic, leader, state, facts));
                    });
                }
            }
            Role::Acceptor(acceptor) => {
                let saved = self.storage.map_or(&[][..], |storage| &storage.0);
                observe_epochs(acceptor, Memory::Saved, saved, topics, facts);
                if let Some(State::Acceptor(state)) = self.state {
                    let live = state.durable();
                    observe_epochs(acceptor, Memory::Live, &live.0, topics, facts);
                    if topics.contains(&Topic::Recovered) {
                        facts.extend(state.recovered().map(|b| Fact::Recovered(acceptor.me, b)));
                    }
                }
            }
            Role::Client(client) => {
                if topics.contains(&Topic::Settled)
                    && let Some(State::Client(state)) = self.state
                {
                    observe_outcomes(&client.session, state, facts);
                }
                if topics.contains(&Topic::OwnReads)
                    && let Some(State::Client(state)) = self.state
                {
                    let told = state.outcomes().iter().filter_map(|it| told(&client.session, it));
                    facts.extend(told);
                }
            }
        }
    }
}

/// A ballot and an instance. For each pair of a ballot and an instance, at most one decree is proposed.
pub type Place = (Ballot, Instance);

fn in_epoch(epoch: &Epoch, facts: &mut Facts, observe: impl FnOnce(&mut Facts)) {
    if epoch.number == 0 {
        return observe(facts);
    }
    let mut own = Facts::new();
    observe(&mut own);
    facts.extend(own.into_iter().map(|fact| fact.in_epoch(epoch.number)));
    facts.insert(Fact::Began(epoch.clone()));
}

fn observe_epochs(
    acceptor: &Acceptor,
    memory: Memory,
    records: &[Record],
    topics: &[Topic],
    facts: &mut Facts,
) {
    let founding = (!matches!(records.last(), Some(Record::Released(_)))).then(Epoch::default);
    let later = records
        .iter()
        .filter_map(|record| if let Record::Began(epoch) = record { Some(epoch) } else { None });
    for epoch in founding.iter().chain(later) {
        let own = records
            .iter()
            .map(Record::parts)
            .filter(|(of, _)| *of == epoch.number)
            .map(|(_, record)| record);
        // A release deletes the votes before the epoch.
        let released = records
            .contains(&Record::Released(epoch.number))
            .then_some(Record::Trimmed(epoch.begin));
        in_epoch(epoch, facts, |facts| {
            observe_memory(acceptor.me, memory, own.chain(&released), topics, facts)
        });
        if epoch.number > 0 && topics.contains(&Topic::Epochs) {
            facts.insert(Fact::Serves(acceptor.me, acceptor.setup.disk, epoch.clone()));
        }
    }
}

fn observe_memory<'r>(
    me: AcceptorId,
    memory: Memory,
    records: impl Iterator<Item = &'r Record>,
    topics: &[Topic],
    facts: &mut Facts,
) {
    let mut promised = Ballot::NONE;
    for record in records {
        match record {
            Record::Round(_) | Record::Snapshot(_) | Record::Machine(_) => {}
            Record::In(..) | Record::Began(_) | Record::Released(_) => {}
            Record::Trimmed(until) => {
                if topics.iter().any(|topic| matches!(topic, Topic::Voted | Topic::Snapshots)) {
                    facts.insert(Fact::Trimmed(me, memory, *until));
                }
            }
            Record::Promised(ballot) => promised = promised.max(*ballot),
            Record::Voted(_) | Record::VotedBatch(_) => {
                for vote in record.votes() {
                    promised = promised.max(vote.ballot);
                    if topics.contains(&Topic::Voted) {
                        facts.insert(Fact::Voted(me, memory, vote.clone()));
                    }
                    if topics.contains(&Topic::Cast) {
                        facts.insert(Fact::Cast(me, vote.clone()));
                    }
                }
            }
        }
    }
    if topics.contains(&Topic::Promised) {
        facts.insert(Fact::Promised(me, memory, promised));
    }
}

/// Observes why a leader has not applied some chosen commands.
fn observe_unapplied(leader: &Leader, state: &leader::State, facts: &mut Facts) {
    let me = leader.me;
    let prefix = executed(state);
    let late = expired(&prefix, leader.setup.limits.lease).into_iter();
    facts.extend(late.map(|i| Fact::Late(me, i)));
    facts.extend(waived(&prefix).into_iter().map(|i| Fact::Waived(me, i)));
    facts.extend(out_of_term(&prefix).into_iter().map(|i| Fact::OutOfTerm(me, i)));
    if state.learner().has_backlog() {
        facts.insert(Fact::Deferred(me, state.learner().first_unchosen()));
    }
}

fn observe_polls(state: &leader::State, facts: &mut Facts) {
    let Some(ballot) = state.stance().ballot() else { return };
    let polled = state.polled_reads().into_iter();
    facts.extend(polled.map(|(read, poll, index)| Fact::Polled(read, ballot, poll, index)));
}

fn observe_leader(topic: Topic, leader: &Leader, state: &leader::State, facts: &mut Facts) {
    let me = leader.me;
    match topic {
        Topic::Learned => {
            let chosen = state.learner().chosen();
            facts.extend(chosen.map(|(i, decree)| Fact::Learned(me, i, Decree::copy_of(decree))));
        }
        Topic::Log => {
            let learner = state.learner();
            facts.extend(
                learner
                    .trimmed()
                    .number(learner.prefix())
                    .map(|(at, it)| Fact::InPrefix(me, at, it)),
            );
            facts.insert(Fact::Reached(me, learner.first_unchosen(), state.epoch().clone()));
        }
        Topic::Applied => {
            let (executor, applied) = (state.executor(), state.executor().applied());
            let applied = (executor.count() - applied.len() as u64..).zip(applied);
            facts.extend(applied.map(|(position, i)| Fact::Applied(me, position, *i)));
        }
        Topic::Late => observe_unapplied(leader, state, facts),
        Topic::Executed => {
            let (log, history) = (executed(state), state.executor().clone());
            if log.len() as u64 == state.learner().first_unchosen().0 {
                facts.insert(Fact::Executed(me, Arc::new((log, history))));
            }
        }
        Topic::Snapshots => {
            let (since, snapshots) = (state.learner().trimmed(), state.snapshots());
            let mut own = snapshots.kept().into_iter().chain(snapshots.saving());
            if own.any(|snapshot| snapshot.until == since) {
                facts.insert(Fact::Resumed(me, since));
            }
        }
        Topic::Primary if matches!(state.stance(), Stance::Primary(_)) => {
            facts.extend(state.stance().ballot().map(|ballot| Fact::Primary(me, ballot)));
        }
        Topic::Follower if matches!(state.stance(), Stance::Follower(_)) => {
            facts.insert(Fact::Follower(me));
        }
        Topic::Machine => {
            let (executor, end) = (state.executor(), state.learner().first_unchosen());
            let tally = executor.machine().downcast_ref().cloned();
            facts.extend(tally.map(|tally| Fact::Holds(me, tally, end, executor.count())));
        }
        Topic::Polls => observe_polls(state, facts),
        Topic::Neglected => {
            facts.extend(state.neglected().into_iter().map(|i| Fact::Neglected(me, i)));
        }
        Topic::Forgotten => {
            facts.extend(state.forgotten().into_iter().map(|id| Fact::Forgotten(me, id)));
        }
        _ => {}
    }
}

/// Returns the decrees that a leader has executed, starting at instance 0. The result is empty if the leader has
/// trimmed its history.
fn executed(state: &leader::State) -> Vec<Decree> {
    let learner = state.learner();
    let whole = learner.trimmed() == Instance(0);
    learner.prefix().filter(|_| whole).collect()
}

/// Returns the facts that a sent message shows about the given topics. The facts that a message shows do not depend on
/// when the actor sent the message.
pub fn said(members: &Members, src: Id, message: &Message, topics: &[Topic]) -> Vec<Fact> {
    // The acceptors of a system have consecutive ids, and the founders come first.
    let place = members
        .acceptors()
        .first()
        .and_then(|first| usize::from(src).checked_sub(usize::from(*first)));
    let (number, message) = message.parts();
    if let Message::Begin(epoch) = message {
        return vec![Fact::Began(epoch.clone())];
    }
    let facts = said_by(place.map(|place| AcceptorId(place as u8)), message, topics);
    facts.into_iter().map(|fact| fact.in_epoch(number)).collect()
}

fn said_by(acceptor: Option<AcceptorId>, message: &Message, topics: &[Topic]) -> Vec<Fact> {
    let shown = |topic, fact: Option<Fact>| fact.filter(|_| topics.contains(&topic));

    let facts = match message {
        Message::Request(query) if query.id.is_read() => {
            [shown(Topic::Reads, Some(Fact::Queried(query.id))), None]
        }
        Message::Reply { id, done } if id.is_read() => {
            let tally = Tally::from_answer(&done.answer);
            [
                shown(Topic::Reads, Some(Fact::Read(*id, done.instance))),
                shown(Topic::Shown, tally.map(|tally| Fact::Showed(*id, done.instance, tally))),
            ]
        }
        Message::Request(command) => [
            shown(Topic::Submitted, Some(Fact::Submitted(command.clone()))),
            shown(Topic::Requested, Some(Fact::Requested(command.id))),
        ],
        Message::Reply { id, done } => {
            [shown(Topic::Answered, Some(Fact::Answered(*id, done.clone()))), None]
        }
        Message::Refused { id, reason } => {
            [shown(Topic::Refused, Some(Fact::Refused(*id, *reason))), None]
        }
        Message::Prepare { ballot, .. } => {
            [shown(Topic::Campaigns, Some(Fact::Campaigned(*ballot))), None]
        }
        &Message::Confirmed { ballot, poll } => [Topic::Campaigns, Topic::Polls]
            .map(|topic| shown(topic, acceptor.map(|it| Fact::Confirmed(it, ballot, poll)))),
        Message::Accept(run) if topics.contains(&Topic::Proposed) => {
            return run.votes().map(Fact::Proposed).collect();
        }
        Message::Promise { ballot, from, votes, next, .. } => {
            let Some(a) = acceptor else { return Vec::new() };
            let promised = shown(Topic::Promised, Some(Fact::SaidPromised(a, *ballot)));
            let pledged = shown(Topic::Pledged, Some(Fact::Pledged(a, *ballot)));
            let page = Fact::Page(a, *ballot, *from, *next, votes.clone());
            let facts = [promised, pledged, shown(Topic::Page, Some(page))];
            let told = votes.iter().flat_map(|vote| said_vote(Some(a), vote, topics));
            return facts.into_iter().flatten().chain(told).collect();
        }
        Message::Accepted(run) => {
            return run.votes().flat_map(|vote| said_vote(acceptor, &vote, topics)).collect();
        }
        _ => [None, None],
    };
    facts.into_iter().flatten().collect()
}

/// The facts about a vote that an acceptor has sent, either in an `Accepted` message or later in a promise.
fn said_vote(acceptor: Option<AcceptorId>, vote: &Vote, topics: &[Topic]) -> Vec<Fact> {
    let Some(acceptor) = acceptor else { return Vec::new() };
    let tells = topics.iter().any(|topic| matches!(topic, Topic::Voted | Topic::Told));
    let said = tells.then(|| Fact::SaidVoted(acceptor, vote.clone()));
    let cast = topics.contains(&Topic::Cast).then(|| Fact::Cast(acceptor, vote.clone()));
    said.into_iter().chain(cast).collect()
}

/// The permanent name of a request, which does not depend on the client's lease. The name of a request consists of the
/// client's number and the request's sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestName {
    number: u128,
    sequence: u64,
}

impl From<RequestId> for RequestName {
    fn from(id: RequestId) -> Self {
        RequestName { number: id.client.number, sequence: id.sequence }
    }
}

impl fmt::Display for RequestName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let client = ClientId::original(self.number);
        RequestId { client, sequence: self.sequence }.fmt(f)
    }
}

/// Adds the outcomes of a client's requests to a set of facts. The client's state keeps all outcomes, so the facts also
/// show whether the client assigned a reply to the wrong request. Keeping all outcomes adds hardly any states, since a
/// client nearly always gets the same answer to the same request.
fn observe_outcomes(client: &Session, state: &client::State, facts: &mut Facts) {
    let asker = client.number();
    let commands = state.outcomes().iter().filter(|it| it.id.is_none_or(|id| !id.is_read()));
    let settled = commands.map(|Settled { handle, id, outcome }| {
        let unsent = RequestName { number: asker, sequence: handle.0 };
        let name = id.map_or(unsent, RequestName::from);
        Fact::Settled { asker, name, outcome: outcome.clone() }
    });
    facts.extend(settled);
}

fn told(client: &Session, Settled { handle, id, outcome }: &Settled) -> Option<Fact> {
    let Outcome::Done(Done { instance, .. }) = outcome else { return None };
    let is_read = id.is_some_and(|id| id.is_read());
    let end = if is_read { *instance } else { instance.next() };
    Some(Fact::WasTold(client.number(), *handle, is_read, end))
}

/// Returns the instances of all commands that came too late. A command comes too late if the client's session has
/// expired, or if a later request of the client is already forgotten. The function looks only at the order of all
/// commands, not at what leaders remember.
fn expired(chosen: &[Decree], lease: u64) -> Vec<Instance> {
    let mut late = Vec::new();
    let mut ends: BTreeMap<RequestId, Instance> = BTreeMap::new();
    for (instance, decree) in (0..).map(Instance).zip(chosen) {
        let Some(id) = decree.command().map(|command| command.id) else { continue };
        let of_client = ends.iter().filter(|(done, _)| done.client == id.client);
        let last = of_client.clone().map(|(_, end)| *end).max();
        let end = last.unwrap_or_default().max(id.client.lease_start.plus(lease));
        let forgotten = of_client.clone().any(|(done, end)| *done > id && *end <= instance);
        if instance >= end || instance < id.client.lease_start || forgotten {
            late.push(instance);
        } else {
            ends.entry(id).or_insert(instance.plus(lease));
        }
    }
    late
}

/// Returns the instances of all commands that their clients had already given up. A client gives up a command by
/// acknowledging it in another command, which is chosen at an earlier instance. Like [`expired`], the function looks
/// only at the order of all commands.
fn waived(chosen: &[Decree]) -> Vec<Instance> {
    let mut acknowledged: BTreeMap<ClientId, u64> = BTreeMap::new();
    let mut waived = Vec::new();
    for (instance, decree) in (0..).map(Instance).zip(chosen) {
        let Some(command) = decree.command() else { continue };
        let below = acknowledged.entry(command.id.client).or_default();
        if command.id.sequence < *below {
            waived.push(instance);
        }
        *below = command.acknowledged.max(*below);
    }
    waived
}
