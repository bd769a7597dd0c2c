//! Linearizable reads from the state of any leader (Ongaro's dissertation on Raft, 6.4).
//!
//! A follower passes a local read on to the primary, without its query. The primary confirms it like any other
//! [read](super::reads), and names the end of its log. The follower answers once it has applied that much.
//!
//! A follower may be cut off from the primary alone. So if its client repeats the read, it asks the other followers to
//! **relay** it. A relay treats the read as its own, and passes the answer on once it knows the log up to there. If a
//! relay answers before the primary does, the follower catches up from that relay. A relay asks only the primary, so no
//! read circles.
//!
//! A relay may itself be far behind, as after a restart with a slow state machine. So at the next repetition, it answers
//! even without the log. It then **forwards** the follower's requests for decrees to the primary, and the pages back.
//!
//! The name of a read does not exist before its client asks. So any answer under this name is late enough, whichever
//! leader has given it, and even if the follower has restarted since.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use stateright::actor::Id;

use super::reads::answer;
use super::{Leader, Stance, State};
use crate::block::Block;
use crate::message::{Command, CommandRef, Instance, LeaderId, Message, RequestId};
use crate::node::Step;
use crate::spans::span;

/// The local reads that a follower has not answered yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LocalReads {
    /// The reads of its own clients, oldest first.
    own: VecDeque<LocalRead>,
    /// The last read that each other leader has asked it to relay.
    relayed: BTreeMap<Id, LocalRead>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct LocalRead {
    client: Id,
    query: Command,
    /// The end of the log, once another leader has named it.
    index: Option<Instance>,
    /// True if relays were asked, and nobody has answered since.
    awaits_relay: bool,
    /// At a relay: true if it has answered without the log, and the primary has not answered it since.
    awaits_primary: bool,
    /// At a relay: the instances for which it has last asked the primary on the follower's behalf.
    forwarded: Option<Range<Instance>>,
}

impl LocalRead {
    fn new(client: Id, query: CommandRef<'_>) -> Self {
        LocalRead {
            client,
            query: query.to_command(),
            index: None,
            awaits_relay: false,
            awaits_primary: false,
            forwarded: None,
        }
    }
}

impl LocalReads {
    /// The number of the reads of own clients.
    pub(crate) fn count(&self) -> usize {
        self.own.len()
    }
}

impl Leader {
    pub(super) fn on_local_read(
        &self,
        state: &mut State,
        client: Id,
        query: CommandRef<'_>,
        primary: LeaderId,
        step: &mut Step,
    ) {
        let reads = &mut state.local_reads.own;
        let Some(read) = reads.iter_mut().find(|read| read.query.id == query.id) else {
            reads.push_back(LocalRead::new(client, query));
            if reads.len() > self.setup.capacities.local_reads.min(self.setup.reads) {
                reads.pop_front();
            }
            // Nothing else removes a read that its client has given up, so the new one must not be the one that is lost.
            debug_assert!(reads.iter().any(|read| read.query.id == query.id));
            return self.ask_for_index(query.id, primary, step);
        };

        if read.index.is_none_or(|index| state.learner.backlog_end() < index) {
            let address = self.setup.members.leader(primary);
            for relay in self.others().filter(|other| Some(**other) != address) {
                read.awaits_relay = true;
                step.send(*relay, Message::Request(Command::relayed_read(query.id)));
            }
        }
        if read.index.is_none() || read.awaits_relay {
            self.ask_for_index(query.id, primary, step);
        }
        state.serve_local_reads(step);
    }

    /// Another follower asks this one to relay a read.
    pub(super) fn on_relayed_read(
        &self,
        state: &mut State,
        peer: Id,
        query: CommandRef<'_>,
        primary: LeaderId,
        step: &mut Step,
    ) {
        // If the peer is cut off from the primary, nobody else tells it of a new epoch.
        if state.epoch().number > 0 {
            step.send(peer, Message::Begin(state.epoch().clone()));
        }
        let relayed = &mut state.local_reads.relayed;
        relayed.retain(|client, read| {
            if *client == peer {
                read.query.id == query.id
            } else {
                self.others().any(|other| other == client)
            }
        });
        debug_assert!(relayed.len() <= self.others().count(), "too many relayed reads wait");
        let read = relayed.entry(peer).or_insert_with(|| LocalRead::new(peer, query));
        read.index = (step.rules.relays_with)(read.index);
        match read.index {
            Some(index) if state.learner.backlog_end() < index => {
                // A relay that has lost the primary would always answer first, and keep the follower from a better one.
                if !std::mem::replace(&mut read.awaits_primary, true) {
                    step.send(peer, answer(query, index, &state.executor, &mut Vec::new()));
                }
                self.ask_for_index(query.id, primary, step);
            }
            Some(_) => state.serve_local_reads(step),
            None => self.ask_for_index(query.id, primary, step),
        }
    }

    /// Another leader asks for the decrees of these instances. A relay that lacks them asks the primary.
    pub(crate) fn on_catch_up(
        &self,
        state: &mut State,
        peer: LeaderId,
        instances: Range<Instance>,
        step: &mut Step,
    ) {
        let members = &self.setup.members;
        if state.learner.backlog_end() <= instances.start
            && let Stance::Follower(Some(primary)) = state.stance
            && let Some(primary) = members.leader(primary)
            && let Some(read) =
                members.leader(peer).and_then(|peer| state.local_reads.relayed.get_mut(&peer))
            && read.index.is_some()
        {
            step.send(primary, Message::CatchUp { from: instances.start, until: instances.end });
            read.forwarded = Some(instances);
        } else {
            self.send_decrees(state, peer, instances, step);
        }
    }

    fn ask_for_index(&self, id: RequestId, primary: LeaderId, step: &mut Step) {
        if let Some(primary) = self.setup.members.leader(primary) {
            step.send(primary, Message::Request(Command::local_read(id, &[])));
        }
    }

    /// A primary has confirmed a read, or a relay has answered it.
    pub(crate) fn on_read_index(
        &self,
        state: &mut State,
        src: Id,
        id: RequestId,
        index: Instance,
        step: &mut Step,
    ) {
        let LocalReads { own, relayed } = &mut state.local_reads;
        let mut reads = own.iter_mut().chain(relayed.values_mut());
        let Some(read) = reads.find(|read| read.query.id == id) else { return };
        let until = *read.index.get_or_insert(index);
        read.awaits_primary = false;
        let is_first_answer = std::mem::take(&mut read.awaits_relay);
        let sender = self.setup.members.leader_at(src);
        if is_first_answer && matches!(state.stance, Stance::Follower(it) if it != sender) {
            self.catch_up(state, src, until, step);
        }
        state.serve_local_reads(step);
    }
}

impl State {
    /// Passes a page of the primary on to the followers for which this relay has asked for it. Returns true if there are any.
    pub(super) fn forward_page(
        &self,
        first: Instance,
        decrees: &Block,
        until: Instance,
        step: &mut Step,
    ) -> bool {
        let end = span(first, decrees).end;
        let mut is_forwarded = false;
        for (peer, read) in &self.local_reads.relayed {
            if read.forwarded.as_ref().is_some_and(|asked| first < asked.end && asked.start < end) {
                step.send(*peer, Message::Chosen { first, decrees: decrees.clone(), until });
                is_forwarded = true;
            }
        }
        is_forwarded
    }

    #[inline]
    pub(super) fn serve_local_reads(&mut self, step: &mut Step) {
        let State { local_reads: LocalReads { own, relayed }, learner, executor, .. } = self;
        if own.is_empty() && relayed.is_empty() {
            return;
        }
        let end = learner.first_unchosen();
        own.retain(|LocalRead { client, query, index, .. }| {
            let is_due = index.is_some_and(|index| (step.rules.may_read)(end, index))
                && (step.rules.is_readable)(executor.machine(), end);
            if is_due {
                step.send(*client, answer(query.view(), end, executor, &mut Vec::new()));
            }
            !is_due
        });
        // A relay does not wait for its own state machine. The two followers can then apply their backlogs side by side.
        relayed.retain(|_, LocalRead { client, query, index, .. }| {
            let Some(index) = index.filter(|index| *index <= learner.backlog_end()) else {
                return true;
            };
            step.send(*client, answer(query.view(), end.max(index), executor, &mut Vec::new()));
            false
        });
    }
}
