//! Decides which decrees a leader sends to each peer, when, and in which form. No other file outside the actors does.
//!
//! The actor sends all to everybody at once, and repeats whatever is not answered. Here each peer has a [`Cursor`]. A decree
//! leaves only if it is the next one, and the window has room. All others are dropped, because **the log is the queue:**
//! once there is room, the actor is asked to send from there.
//!
//! To the protocol, this is a network that delays, loses and repeats messages, and that may deliver a part of a batch or of
//! a request. The code has no clock, so the model checker runs it: see `tests/library/cursors.rs`.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Instant;

use stateright::actor::Id;
use synod_paxos::spans::{ALL, places, span};
use synod_paxos::{
    Ballot, Batch, Block, Instance, Invariants, LeaderId, Message, Setup, Stance, Timer, holds,
    leader,
};

use super::cursor::{Cursor, Window};
use super::proposals::{Proposals, join};
use super::ranges::Ranges;
use super::thrift::{Question, Thrift};
use crate::host::outbox::{Input, Shipments};
use crate::wire::log::{Flow, Holdings, LogMessage, Position, Probe, Reference};

/// The maximum number of an acceptor's requests that are taken at a time. One heartbeat causes at most six.
const MAX_REQUESTS: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Settings {
    /// The window for new proposals.
    pub live: Window,
    /// The window for chosen decrees, and that for the proposals that an acceptor has missed.
    pub bulk: Window,
    /// An acceptor outside the fastest quorum lags by at most so many bytes.
    pub acceptor_lag: usize,
    /// A follower without readers lags by at most so many bytes, and by at most one heartbeat.
    pub follower_lag: usize,
    /// Proposals that have lagged are joined up to this size.
    pub joined_bytes: usize,
    /// The maximum number of ranges in which an acceptor's votes are remembered.
    pub ranges: usize,
    /// A follower stops waiting for its own acceptor once that is silent for so many heartbeats.
    pub patience: u8,
}

/// What a [`Sender`] reads, and the state that it shares with the rest of the host.
#[derive(Debug)]
pub struct Context<'a> {
    pub leader: &'a leader::State,
    pub proposals: &'a mut Proposals,
    pub thrift: &'a mut Thrift,
    pub now: Instant,
}

/// The cursors of one leader in one epoch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Sender {
    common: Common,
    acceptors: Vec<Acceptor>,
    followers: Vec<Follower>,
}

/// What all cursors have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Common {
    settings: Settings,
    epoch: u32,
    /// The last ballot under which this leader was primary.
    ballot: Ballot,
    is_primary: bool,
    /// The end of its proposals.
    proposed: Instance,
    /// No message spans this instance, because followers must stop there to compute a digest.
    digest_at: Instance,
}

/// An acceptor, as a primary sees it.
///
/// It has a second cursor for what it has missed. So it votes on new proposals at once, however far behind it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Acceptor {
    id: Id,
    /// True if it is in the primary's own member, which has all proposals.
    is_own: bool,
    /// Sends the proposals from `matched` to `end`. It repeats those that are lost.
    live: Cursor<Instance>,
    matched: Instance,
    end: Instance,
    /// The size of the proposals that lag.
    lag: usize,
    voted: Ranges,
    /// The end of the proposals whose votes should have come, if a probe has just been answered.
    settled: Option<Instance>,
    /// The last poll for reads, and whether it lags.
    poll: u64,
    has_lagging_poll: bool,

    /// Sends what the acceptor has asked for, which is in `missed`.
    repair: Cursor<Instance>,
    missed: VecDeque<Range<Instance>>,
    holdings: Holdings,
    /// True from a request to the actor until its answer is routed.
    is_pulling: bool,
}

/// Another leader, which gets chosen decrees. It takes from its own acceptor what that has, so it waits for that one's vote.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Follower {
    id: Id,
    place: LeaderId,
    /// The acceptor in the same member.
    acceptor: Option<Id>,
    state: FollowerState,
    cursor: Cursor<Instance>,
    /// The end of the decrees that are due.
    until: Instance,
    /// The size of the chosen decrees after those.
    lag: usize,
    /// What its member has: by its last report, and by the votes of its acceptor.
    holdings: Holdings,
    voted: Ranges,
    /// How often it has asked for what its acceptor should get, since that was last heard.
    waits: u8,
    is_pulling: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum FollowerState {
    /// Its position is unknown, or it has no room. Nothing is sent until it asks.
    Probe,
    Replicate,
    /// The log lacks its next decree. Each of its requests is answered with the offer of a snapshot.
    Snapshot,
}

impl Sender {
    /// Creates the cursors of the leader `me`. `acceptor_of` returns the acceptor in the same member as a leader.
    pub fn new(
        me: Id,
        (leader, setup): (&leader::State, &Setup),
        acceptor_of: impl Fn(Id) -> Option<Id>,
        settings: Settings,
    ) -> Self {
        let epoch = leader.epoch().number;
        let mut acceptors = Vec::new();
        for &id in setup.members.acceptors() {
            let is_own = acceptor_of(me) == Some(id);
            acceptors.push(Acceptor { id, is_own, ..Acceptor::default() });
        }
        let mut followers = Vec::new();
        for place in setup.members.leader_places() {
            let Some(id) = setup.members.leader(place).filter(|id| *id != me) else { continue };
            let acceptor = acceptor_of(id);
            let expected_from = acceptor.and(Some(Instance(0)));
            followers.push(Follower {
                id,
                place,
                acceptor,
                state: FollowerState::Probe,
                cursor: Cursor::default(),
                until: Instance(0),
                lag: 0,
                holdings: Holdings { epoch, held: Vec::new(), expected_from },
                voted: Ranges::default(),
                waits: 0,
                is_pulling: false,
            });
        }
        let common = Common {
            settings,
            epoch,
            ballot: Ballot::NONE,
            is_primary: false,
            proposed: Instance(0),
            digest_at: Instance(0),
        };
        Sender { common, acceptors, followers }
    }

    pub fn epoch(&self) -> u32 {
        self.common.epoch
    }

    pub fn stop_at(&mut self, digest_at: Instance) {
        self.common.digest_at = digest_at;
    }

    /// Returns the decrees that a leader needs next.
    pub fn wanted_by(&self, leader: Id) -> Option<Range<Instance>> {
        let follower = self.followers.iter().find(|follower| follower.id == leader)?;
        Some(follower.cursor.next()..follower.until)
    }

    fn acceptor(&mut self, id: Id) -> Option<&mut Acceptor> {
        self.acceptors.iter_mut().find(|acceptor| acceptor.id == id)
    }

    fn follower(&mut self, id: Id) -> Option<&mut Follower> {
        self.followers.iter_mut().find(|follower| follower.id == id)
    }

    fn follower_beside(&mut self, acceptor: Id) -> Option<&mut Follower> {
        self.followers.iter_mut().find(|follower| follower.acceptor == Some(acceptor))
    }

    pub fn invariants(&self) -> Invariants {
        let Settings { live, bulk, .. } = self.common.settings;
        for acceptor in &self.acceptors {
            acceptor.live.invariants(live)?;
            acceptor.repair.invariants(bulk)?;
            holds(acceptor.missed.len() <= MAX_REQUESTS, "too many requests of an acceptor wait")?;
            holds(!acceptor.is_pulling, "an answer of the actor is not routed")?;
        }
        for follower in &self.followers {
            follower.cursor.invariants(bulk)?;
            holds(!follower.is_pulling, "an answer of the actor is not routed")?;
        }
        Ok(())
    }
}

/// What peers say.
impl Sender {
    /// Handles what a peer's host says. The [receiver](super::receiver) makes the actor's messages of it.
    pub fn on_log_message(
        &mut self,
        from: Id,
        message: &LogMessage,
        thrift: &mut Thrift,
        now: Instant,
    ) {
        let common = self.common;
        if let Some(follower) = self.follower_beside(from) {
            follower.waits = 0;
        }
        match message {
            LogMessage::Accepted(votes)
                if (votes.epoch, votes.ballot) == (common.epoch, common.ballot) =>
            {
                thrift.on_answer(from, Question::Votes(votes.ballot, votes.instances.end), now);
                if let Some(acceptor) = self.acceptor(from) {
                    acceptor.voted.insert(votes.instances.clone(), common.settings.ranges);
                }
                if let Some(follower) = self.follower_beside(from) {
                    follower.voted.insert(votes.instances.clone(), common.settings.ranges);
                }
            }
            LogMessage::Holdings(holdings) if holdings.epoch == common.epoch => {
                if let Some(acceptor) = self.acceptor(from) {
                    acceptor.holdings.clone_from(holdings);
                } else if let Some(follower) = self.follower(from) {
                    follower.holdings.clone_from(holdings);
                }
            }
            &LogMessage::Answer(probe, position) => {
                if let Some(acceptor) = self.acceptor(from) {
                    acceptor.on_answer(probe, common);
                } else if let Some((follower, position)) = self.follower(from).zip(position) {
                    follower.on_answer(probe, position, common);
                }
            }
            _ => {}
        }
    }

    /// Handles a message for the actor. Returns false if that must not get it now.
    #[inline]
    pub fn on_message(
        &mut self,
        from: Id,
        message: &Message,
        (leader, thrift): (&leader::State, &mut Thrift),
        now: Instant,
    ) -> bool {
        let common = self.common;
        match message.parts() {
            (epoch, &Message::CatchUp { from: first, until }) if epoch == common.epoch => {
                if let Some(acceptor) = self.acceptor(from) {
                    acceptor.on_request(first..until, common);
                    return false;
                }
                if let Some(follower) = self.follower(from) {
                    return follower.on_request(first..until, common, leader);
                }
            }
            (epoch, &Message::Confirmed { ballot, poll }) if epoch == common.epoch => {
                thrift.on_answer(from, Question::Poll(ballot, poll), now);
            }
            (_, Message::Request(read))
                if read.view().is_local_read() && self.follower(from).is_some() =>
            {
                thrift.on_read(from, now);
            }
            _ => {}
        }
        true
    }
}

/// What the actor says.
impl Sender {
    /// Takes the decrees out of the actor's messages, and puts those into `out` that may leave now. If `is_urgent` is true,
    /// no cursor may lag.
    pub fn route(
        &mut self,
        messages: &mut Vec<(Id, Message)>,
        mut is_urgent: bool,
        context: &mut Context<'_>,
        out: &mut Shipments,
    ) {
        self.follow_stance(context, out);
        let mut pages = Vec::new();
        let mut are_acceptors_due = context.thrift.deadline().is_some_and(|at| at <= context.now);
        messages.retain(|(to, message)| {
            let (epoch, message) = message.parts();
            let common = &mut self.common;
            let acceptor = self.acceptors.iter_mut().find(|acceptor| acceptor.id == *to);
            let is_own = |ballot| common.is_primary && ballot == common.ballot;
            match (message, acceptor) {
                _ if epoch != common.epoch => return true,
                (Message::Accept(batch), Some(acceptor)) if is_own(batch.ballot) => {
                    acceptor.on_proposal(batch, common, context, out);
                }
                (&Message::Confirm { ballot, poll }, Some(acceptor))
                    if is_own(ballot) && poll > acceptor.poll =>
                {
                    acceptor.poll = poll;
                    acceptor.has_lagging_poll = true;
                }
                (&Message::Chosen { first, ref decrees, until }, None) => {
                    pages.push((*to, Page { first, decrees: decrees.clone(), until }));
                }
                (message, acceptor) => {
                    // A peer that hears a heartbeat would ask for what lags.
                    is_urgent |=
                        matches!(message, Message::Heartbeat { .. } | Message::Handover { .. });
                    are_acceptors_due |= acceptor.is_some();
                    return true;
                }
            }
            false
        });
        if self.common.is_primary {
            self.serve_acceptors(is_urgent || are_acceptors_due, messages, context, out);
        }
        for follower in &mut self.followers {
            let id = follower.id;
            let pages = pages.iter().filter(|(to, _)| *to == id).map(|(_, page)| page);
            let is_urgent = is_urgent || context.thrift.has_readers(id, context.now);
            follower.serve(pages, is_urgent, self.common, context, out);
        }
    }

    fn serve_acceptors(
        &mut self,
        is_urgent: bool,
        messages: &mut Vec<(Id, Message)>,
        context: &mut Context<'_>,
        out: &mut Shipments,
    ) {
        let common = self.common;
        let is_too_far_behind = |acceptor: &Acceptor| {
            acceptor.lag > common.settings.acceptor_lag
                && acceptor.live.has_room(common.settings.live)
                && context.thrift.may_lag(acceptor.id)
        };
        let are_due = is_urgent || self.acceptors.iter().any(is_too_far_behind);
        for acceptor in &mut self.acceptors {
            let may_lag = !are_due && context.thrift.may_lag(acceptor.id);
            let mut beside = self.followers.iter().filter(|it| it.acceptor == Some(acceptor.id));
            let has_readers = beside.any(|it| context.thrift.has_readers(it.id, context.now));
            acceptor.repeat_lost(common, context, out);
            if !may_lag || has_readers {
                acceptor.send_proposals(common, context, out);
            }
            if !may_lag {
                acceptor.send_poll(common, context, messages);
            }
            if acceptor.lags(common) {
                context.thrift.on_lag(context.now);
            }
            acceptor.end_repair();
            acceptor.send_probes(common, out);
        }
        if are_due {
            context.thrift.on_level(context.now);
        }
    }

    /// Starts or ends a common as primary.
    fn follow_stance(&mut self, context: &mut Context<'_>, out: &mut Shipments) {
        let stance = context.leader.stance();
        let ballot = if matches!(stance, Stance::Primary(_)) { stance.ballot() } else { None };
        if self.common.is_primary && ballot != Some(self.common.ballot) {
            self.resign(context, out);
        }
        let Some(ballot) = ballot.filter(|_| !self.common.is_primary) else { return };
        let end = context.leader.learner().first_unchosen();
        self.common = Common { ballot, is_primary: true, proposed: end, ..self.common };
        for acceptor in &mut self.acceptors {
            acceptor.begin_term(end);
        }
        for follower in &mut self.followers {
            follower.begin_term(end);
        }
    }

    /// Sends what lags, and lets the followers wait for no more votes.
    fn resign(&mut self, context: &mut Context<'_>, out: &mut Shipments) {
        self.common.is_primary = false;
        for acceptor in &mut self.acceptors {
            acceptor.send_proposals(self.common, context, out);
            acceptor.send_probes(self.common, out);
            acceptor.missed.clear();
            acceptor.is_pulling = false;
        }
        for follower in &mut self.followers {
            follower.until = context.leader.learner().first_unchosen();
        }
        context.thrift.on_resignation();
    }

    /// Sends the rest of an epoch that is closed, as far as the windows reach. The actor would not send it to a leader that
    /// is no member any more.
    pub fn finish(mut self, context: &mut Context<'_>, out: &mut Shipments) {
        if !self.common.is_primary {
            return;
        }
        self.resign(context, out);
        let learner = context.leader.learner();
        let end = context.leader.epoch().begin;
        for follower in &mut self.followers {
            follower.until = end;
            let blocks = learner.blocks(follower.cursor.next()..end);
            for (first, decrees) in blocks {
                let until = span(first, &decrees).end;
                follower.send_references(self.common, context, out);
                follower.send_page(
                    &Page { first, decrees, until },
                    self.common,
                    context.leader,
                    out,
                );
            }
        }
    }

    /// Returns true if [`pull`](Self::pull) has something to ask for.
    pub fn can_pull(&self, leader: &leader::State) -> bool {
        let common = self.common;
        self.acceptors.iter().any(|acceptor| acceptor.wanted(common).is_some())
            || self.followers.iter().any(|follower| follower.wanted(common, leader).is_some())
    }

    /// Asks the actor to send from its log to each peer that has room. Its answers must be [routed](Self::route) next.
    pub fn pull(&mut self, leader: &leader::State, inputs: &mut VecDeque<Input<'static>>) {
        let common = self.common;
        for acceptor in &mut self.acceptors {
            if let Some(Range { start: from, end: until }) = acceptor.wanted(common) {
                acceptor.is_pulling = true;
                acceptor.repair.move_to(from);
                let request = Message::CatchUp { from, until }.in_epoch(common.epoch);
                inputs.push_back(Input::Message(acceptor.id, request));
            }
        }
        for follower in &mut self.followers {
            if let Some(Range { start: from, end: until }) = follower.wanted(common, leader) {
                follower.is_pulling = true;
                inputs.push_back(Input::Timer(Timer::SendAhead {
                    to: follower.place,
                    from,
                    until,
                }));
            }
        }
    }
}

impl Common {
    fn reference(self, instances: Range<Instance>) -> Reference {
        Reference { epoch: self.epoch, ballot: self.ballot, instances }
    }

    /// Returns true if this leader is primary, and each decree that it has proposed is chosen or still open.
    fn has_won_all(self, leader: &leader::State) -> bool {
        self.is_primary && leader.epoch().number == self.epoch && !leader.is_outvoted()
    }

    /// Returns true if a batch of chosen decrees is known to be what its ballot has proposed.
    fn is_proposal(self, chosen: &Batch, context: &Context<'_>) -> bool {
        (chosen.ballot == self.ballot && self.has_won_all(context.leader))
            || context.proposals.has(self.epoch, chosen)
    }
}

/// New proposals.
impl Acceptor {
    fn begin_term(&mut self, end: Instance) {
        let mut live = std::mem::take(&mut self.live);
        live.move_to(end);
        let repair = std::mem::take(&mut self.repair);
        let Acceptor { id, is_own, .. } = *self;
        *self = Acceptor { id, is_own, live, repair, matched: end, end, ..Acceptor::default() };
    }

    /// Handles an `Accept` of the actor.
    fn on_proposal(
        &mut self,
        batch: &Batch,
        common: &mut Common,
        context: &mut Context<'_>,
        out: &mut Shipments,
    ) {
        if batch.first < context.leader.learner().first_unchosen() {
            self.send_missed(batch, *common, context, out);
        } else if batch.first < self.end {
            self.live.doubt();
        } else {
            if batch.first >= common.proposed {
                common.proposed = batch.end();
                context.proposals.add(common.epoch, batch);
            }
            self.end = batch.end();
            self.lag += batch.decrees.size();
        }
    }

    fn lags(&self, common: Common) -> bool {
        self.has_lagging_poll
            || (self.live.next() < self.end && self.live.has_room(common.settings.live))
    }

    fn send_proposals(&mut self, common: Common, context: &mut Context<'_>, out: &mut Shipments) {
        if self.live.next() >= self.end {
            return;
        }
        let unsent = context.proposals.get(&common.reference(self.live.next()..self.end));
        for batch in join(unsent, if self.is_own { 0 } else { common.settings.joined_bytes }) {
            if !self.live.has_room(common.settings.live) {
                return;
            }
            let question = Question::Votes(common.ballot, batch.end());
            context.thrift.on_asked(self.id, question, context.now);
            self.live.on_sent(batch.end(), batch.decrees.size());
            let message = if self.is_own {
                LogMessage::Accept(common.ballot, Reference::of(common.epoch, &batch))
            } else {
                LogMessage::Whole(Message::Accept(batch).in_epoch(common.epoch))
            };
            out.live.push((self.id, message));
        }
        self.live.move_to(self.end);
        self.lag = 0;
    }

    fn send_poll(
        &mut self,
        common: Common,
        context: &mut Context<'_>,
        messages: &mut Vec<(Id, Message)>,
    ) {
        if std::mem::take(&mut self.has_lagging_poll) {
            let question = Question::Poll(common.ballot, self.poll);
            context.thrift.on_asked(self.id, question, context.now);
            let poll = Message::Confirm { ballot: common.ballot, poll: self.poll };
            messages.push((self.id, poll.in_epoch(common.epoch)));
        }
    }

    fn send_probes(&mut self, common: Common, out: &mut Shipments) {
        if let Some(number) = self.live.take_probe(common.settings.live) {
            out.live.push((self.id, LogMessage::Probe(Probe { flow: Flow::Proposals, number })));
        }
        if let Some(number) = self.repair.take_probe(common.settings.bulk) {
            out.bulk.push((self.id, LogMessage::Probe(Probe { flow: Flow::Repair, number })));
        }
    }

    fn on_answer(&mut self, Probe { flow, number }: Probe, common: Common) {
        match flow {
            Flow::Proposals => {
                self.settled = self.settled.max(self.live.on_answer(number, common.settings.live));
            }
            Flow::Repair => _ = self.repair.on_answer(number, common.settings.bulk),
            Flow::Decrees => {}
        }
    }

    /// Sends the proposals again whose votes have not come before the answer to a probe.
    ///
    /// Those that are chosen meanwhile are repeated only once, and only if they are few. Otherwise the acceptor was away.
    /// It then gets the open ones first, and asks for the others.
    fn repeat_lost(&mut self, common: Common, context: &Context<'_>, out: &mut Shipments) {
        let Some(settled) = self.settled.take() else { return };
        let first_open = context.leader.learner().first_unchosen();
        let chosen = self.voted.gaps(self.matched..settled.min(first_open));
        let chosen =
            chosen.into_iter().flat_map(|gap| context.proposals.get(&common.reference(gap)));
        let mut lost: Vec<Batch> = chosen.collect();
        self.matched = self.matched.max(settled.min(first_open));
        let bytes: usize = lost.iter().map(|batch| batch.decrees.size()).sum();
        if bytes > common.settings.acceptor_lag {
            lost.clear();
            self.matched = first_open;
            self.live.move_to(self.live.next().max(first_open));
        }
        for gap in self.voted.gaps(first_open..settled) {
            lost.extend(context.leader.proposed(common.ballot, gap));
        }
        for batch in join(lost, common.settings.joined_bytes) {
            if !self.live.has_room(common.settings.live) {
                return;
            }
            self.live.on_sent(self.live.next(), batch.decrees.size());
            out.live
                .push((self.id, LogMessage::Whole(Message::Accept(batch).in_epoch(common.epoch))));
        }
    }
}

/// Missed proposals.
impl Acceptor {
    /// Handles a request for proposals. It is repeated at each heartbeat, so it is taken only while no answer is on its way.
    fn on_request(&mut self, mut asked: Range<Instance>, common: Common) {
        if !common.is_primary {
            return;
        }
        if self.matched.max(asked.start) < self.end.min(asked.end) {
            self.live.doubt();
            asked = if asked.start < self.matched {
                asked.start..self.matched
            } else {
                self.end..asked.end
            };
        }
        if asked.is_empty() {
            return;
        }
        let overlaps = |other: &Range<Instance>| asked.start < other.end && other.start < asked.end;
        if !self.repair.is_idle() {
            self.repair.doubt();
        } else if self.missed.len() < MAX_REQUESTS && !self.missed.iter().any(overlaps) {
            self.missed.push_back(asked);
        }
    }

    /// Returns the instances that the actor should propose again now.
    fn wanted(&self, common: Common) -> Option<Range<Instance>> {
        if self.repair.has_room(common.settings.bulk) { self.missed.front().cloned() } else { None }
    }

    /// Sends a proposal of chosen decrees, if the actor was asked for it.
    fn send_missed(
        &mut self,
        batch: &Batch,
        common: Common,
        context: &Context<'_>,
        out: &mut Shipments,
    ) {
        if !self.is_pulling || batch.first < self.repair.next() {
            return;
        }
        self.repair.on_sent(batch.end(), batch.decrees.size());
        // After a restart, an acceptor asks even for its votes of earlier ballots, to see that they were for chosen decrees.
        let held =
            self.holdings.held.iter().find(|(_, instances)| {
                instances.start <= batch.first && batch.end() <= instances.end
            });
        let held = held.map(|(ballot, _)| Batch { ballot: *ballot, ..batch.clone() });
        let message = match held {
            Some(held) if common.is_proposal(&held, context) => {
                LogMessage::Accept(common.ballot, Reference::of(common.epoch, &held))
            }
            _ => LogMessage::Whole(Message::Accept(batch.clone()).in_epoch(common.epoch)),
        };
        out.bulk.push((self.id, message));
    }

    /// Notes how far the actor's answer has reached.
    fn end_repair(&mut self) {
        if !std::mem::take(&mut self.is_pulling) {
            return;
        }
        let next = self.repair.next();
        match self.missed.front_mut() {
            Some(missed) if missed.start < next && next < missed.end => missed.start = next,
            _ => _ = self.missed.pop_front(),
        }
        if self.missed.is_empty() && !self.repair.is_idle() {
            self.repair.doubt();
        }
    }
}

/// The contents of a `Chosen` message.
struct Page {
    first: Instance,
    decrees: Block,
    until: Instance,
}

impl Follower {
    fn begin_term(&mut self, end: Instance) {
        self.state = FollowerState::Replicate;
        self.cursor.move_to(end);
        self.until = end;
        self.lag = 0;
        self.voted = Ranges::default();
    }

    /// Handles a request for decrees. Returns true if the actor should answer it.
    fn on_request(
        &mut self,
        asked: Range<Instance>,
        common: Common,
        leader: &leader::State,
    ) -> bool {
        let end = if common.is_primary { leader.learner().first_unchosen() } else { asked.end };
        self.until = self.until.max(end);
        if self.cursor.next() < self.until && self.whole_until(common, leader).is_none() {
            self.waits = self.waits.saturating_add(1).min(common.settings.patience);
        }
        if !self.cursor.on_request(asked.start, common.settings.bulk) {
            return false;
        }
        self.state = FollowerState::Replicate;
        self.cursor.has_room(common.settings.bulk)
    }

    fn on_answer(&mut self, probe: Probe, Position { end, has_room }: Position, common: Common) {
        let Some(is_rewound) = self.cursor.on_position(probe.number, end, common.settings.bulk)
        else {
            return;
        };
        self.state = if has_room { FollowerState::Replicate } else { FollowerState::Probe };
        if is_rewound {
            // It may have lacked the decrees of a reference. Its holdings have come with the answer.
            self.voted = Ranges::default();
        }
    }

    /// Returns the end of the decrees that may be sent next in one message.
    fn limit(&self, common: Common) -> Instance {
        if self.cursor.next() < common.digest_at {
            self.until.min(common.digest_at)
        } else {
            self.until
        }
    }

    /// Returns the first proposals of its member that end after the cursor, with their ballot.
    fn next_held(&self, common: Common) -> Option<(Ballot, Range<Instance>)> {
        let next = self.cursor.next();
        let shares_votes = self.holdings.expected_from.is_some();
        let voted = self.voted.next(next).filter(|_| shares_votes);
        let voted = voted.map(|instances| (common.ballot, instances.clone()));
        let reported = self.holdings.held.iter().find(|(_, instances)| next < instances.end);
        voted.into_iter().chain(reported.cloned()).min_by_key(|(_, held)| held.start.max(next))
    }

    /// Returns how far the next decrees must be sent in full, unless a reference does. Returns `None` if its acceptor will
    /// get them.
    fn whole_until(&self, common: Common, leader: &leader::State) -> Option<Instance> {
        let next = self.cursor.next();
        let held = self.next_held(common).map_or(ALL.end..ALL.end, |(_, instances)| instances);
        if held.contains(&next) {
            return Some(self.limit(common).min(held.end));
        }
        let first_proposable = leader.learner().trimmed().max(leader.epoch().begin);
        let expected = match self.holdings.expected_from {
            Some(from) if common.has_won_all(leader) && self.waits < common.settings.patience => {
                from.max(first_proposable)
            }
            _ => ALL.end,
        };
        (next < expected).then(|| self.limit(common).min(expected).min(held.start))
    }

    fn may_send(&self, common: Common) -> bool {
        self.state != FollowerState::Probe
            && self.cursor.next() < self.until
            && self.cursor.has_room(common.settings.bulk)
    }

    /// Returns the decrees that the actor should send now.
    fn wanted(&self, common: Common, leader: &leader::State) -> Option<Range<Instance>> {
        let is_known = self.cursor.next() < leader.learner().backlog_end();
        if self.state != FollowerState::Replicate || !self.may_send(common) || !is_known {
            return None;
        }
        Some(self.cursor.next()..self.whole_until(common, leader)?)
    }

    /// Sends what is due. `pages` are the actor's messages to this follower.
    fn serve<'a>(
        &mut self,
        pages: impl Iterator<Item = &'a Page> + Clone,
        is_urgent: bool,
        common: Common,
        context: &Context<'_>,
        out: &mut Shipments,
    ) {
        if common.is_primary {
            let announced = pages.clone().filter(|page| page.first >= self.until);
            self.lag += announced.map(|page| page.decrees.size()).sum::<usize>();
            if is_urgent || self.lag >= common.settings.follower_lag {
                self.until = context.leader.learner().first_unchosen();
                self.lag = 0;
            }
        }
        let before = self.cursor.next();
        self.send_references(common, context, out);
        for page in pages {
            if self.send_page(page, common, context.leader, out) {
                self.send_references(common, context, out);
            }
        }
        if std::mem::take(&mut self.is_pulling) && self.cursor.next() == before {
            self.state = FollowerState::Snapshot;
        }
        if let Some(number) = self.cursor.take_probe(common.settings.bulk) {
            out.bulk.push((self.id, LogMessage::Probe(Probe { flow: Flow::Decrees, number })));
        }
    }

    /// Sends references for as long as its member has the next decrees.
    fn send_references(&mut self, common: Common, context: &Context<'_>, out: &mut Shipments) {
        while self.may_send(common)
            && let Some((ballot, held)) = self.next_held(common)
            && held.contains(&self.cursor.next())
        {
            let start = self.cursor.next();
            let instances = start..held.end.min(self.limit(common));
            for (first, decrees) in context.leader.learner().blocks(instances) {
                let batch = Batch { ballot, first, decrees };
                let is_next = first == self.cursor.next() && self.may_send(common);
                if !is_next || !common.is_proposal(&batch, context) {
                    break;
                }
                self.cursor.on_sent(batch.end(), batch.decrees.size());
            }
            let instances = start..self.cursor.next();
            if instances.is_empty() {
                return;
            }
            let reference = Reference { epoch: common.epoch, ballot, instances };
            out.bulk.push((self.id, LogMessage::Chosen(reference)));
        }
    }

    /// Sends the part of a page that is next. Returns false if there is none.
    fn send_page(
        &mut self,
        page: &Page,
        common: Common,
        leader: &leader::State,
        out: &mut Shipments,
    ) -> bool {
        let first = self.cursor.next();
        let instances = span(page.first, &page.decrees);
        if !instances.contains(&first) || !self.may_send(common) {
            return false;
        }
        let Some(limit) = self.whole_until(common, leader) else { return false };
        let decrees = page.decrees.slice(places(page.first, &(first..limit)));
        let until = if limit < instances.end { limit } else { page.until };
        self.state = FollowerState::Replicate;
        self.cursor.on_sent(span(first, &decrees).end, decrees.size());
        let message = Message::Chosen { first, decrees, until }.in_epoch(common.epoch);
        out.bulk.push((self.id, LogMessage::Whole(message)));
        true
    }
}
