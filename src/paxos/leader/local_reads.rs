//! Linearizable reads from the state of any leader (Ongaro's dissertation on Raft, 6.4).
//!
//! A follower passes a local read on to the primary, without its query. The primary confirms it like any other
//! [read](super::reads), and names the end of its log. The follower answers once it has applied that much.
//!
//! The name of a read does not exist before its client asks. So any answer under this name is late enough, whichever
//! primary has given it, and even if the follower has restarted since.

use std::collections::VecDeque;

use stateright::actor::Id;

use super::reads::answer;
use super::{Leader, State};
use crate::paxos::message::{Command, CommandRef, Instance, LeaderId, Message, RequestId};
use crate::paxos::node::Step;

/// The local reads that a follower has not answered yet, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LocalReads(VecDeque<LocalRead>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct LocalRead {
    client: Id,
    query: Command,
    /// The end of the log, once a primary has named it.
    index: Option<Instance>,
}

impl LocalReads {
    pub(crate) fn count(&self) -> usize {
        self.0.len()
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
        let LocalReads(reads) = &mut state.local_reads;
        match reads.iter().find(|read| read.query.id == query.id) {
            Some(LocalRead { index: Some(_), .. }) => return state.serve_local_reads(step),
            Some(_) => {}
            None => reads.push_back(LocalRead { client, query: query.to_command(), index: None }),
        }
        if reads.len() > self.setup.capacities.local_reads.min(self.setup.reads) {
            reads.pop_front();
        }
        // Nothing else removes a read that its client has given up, so the new one must not be the one that is lost.
        debug_assert!(reads.iter().any(|read| read.query.id == query.id));
        if let Some(primary) = self.setup.members.leader(primary) {
            step.send(primary, Message::Request(Command::local_read(query.id, &[])));
        }
    }
}

impl State {
    /// A primary has confirmed a read.
    pub(crate) fn on_read_index(&mut self, id: RequestId, index: Instance, step: &mut Step) {
        if let Some(read) = self.local_reads.0.iter_mut().find(|read| read.query.id == id) {
            read.index.get_or_insert(index);
            self.serve_local_reads(step);
        }
    }

    #[inline]
    pub(super) fn serve_local_reads(&mut self, step: &mut Step) {
        let State { local_reads: LocalReads(reads), learner, executor, .. } = self;
        let end = learner.first_unchosen();
        reads.retain(|LocalRead { client, query, index }| {
            let is_due = index.is_some_and(|index| (step.rules.may_read)(end, index))
                && (step.rules.is_readable)(executor.machine(), end);
            if is_due {
                step.send(*client, answer(query.view(), end, executor, &mut Vec::new()));
            }
            !is_due
        });
    }
}
