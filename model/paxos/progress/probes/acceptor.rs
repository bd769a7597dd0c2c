//! Probes an acceptor, in each epoch that it serves.

use stateright::actor::Id;
use synod_checker::engine::observe::Judged;
use synod_paxos::{
    Ballot, Batch, Decree, DiskId, Instance, Members, Message, Role, State, Vote, acceptor,
};

use super::{AGAIN, Subject, unless};

/// A leader whose ballot the acceptor must not refuse, and an instance that the acceptor has not trimmed.
struct Case<'s> {
    state: &'s acceptor::State,
    leader: Id,
    ballot: Ballot,
    instance: Instance,
}

/// Returns the cases with the promised ballot or the next of any leader, in each instance up to the one after the last vote.
fn cases(subject: &Subject) -> Vec<Case<'_>> {
    let (Role::Acceptor(role), State::Acceptor(all)) = (subject.node().role(), subject.state())
    else {
        return Vec::new();
    };
    let mut cases = Vec::new();
    for state in all.epochs() {
        let members: Option<Members> = match state.epoch().roster() {
            Some(roster) => roster.members(),
            None => (role.setup.disk == DiskId::FOUNDER).then(|| role.setup.members.clone()),
        };
        let Some(members) = members else { continue };
        let promised = state.promised();
        let next = members.leader_places().filter_map(|leader| Ballot::next(leader, 0, promised));
        let end = state.votes().last().map_or(state.trimmed(), |vote| vote.instance.next());
        for ballot in next.chain([promised]) {
            let Some(leader) = members.owner(ballot) else { continue };
            let instances = (state.trimmed().0..=end.0).map(Instance);
            cases.extend(instances.map(|instance| Case { state, leader, ballot, instance }));
        }
    }
    cases
}

impl Case<'_> {
    /// Returns true if a copy of the acceptor gives a wanted answer each time that it gets this question.
    fn is_answered(
        &self,
        subject: &Subject,
        question: Message,
        is_wanted: impl Fn(&Message) -> bool,
    ) -> bool {
        let mut subject = subject.clone();
        let question = question.in_epoch(self.state.epoch().number);
        (0..AGAIN)
            .all(|_| subject.hear(self.leader, question.clone()).to(self.leader).any(&is_wanted))
    }
}

pub(crate) fn promises(subject: Subject) -> Judged<String> {
    let each = cases(&subject).into_iter().map(|case| {
        let Case { ballot, instance, .. } = case;
        let is_page = |answer: &Message| {
            matches!(answer, Message::Promise { ballot: to, from, .. } if (*to, *from) == (ballot, instance))
        };
        let prepare = Message::Prepare { ballot, from: instance, pages: 1 };
        unless(case.is_answered(&subject, prepare, is_page), || {
            let name = subject.name();
            format!("{name} does not answer each Prepare {ballot} from {instance} with that page")
        })
    });
    each.collect()
}

pub(crate) fn votes(subject: Subject) -> Judged<String> {
    // A primary that has said that it knows an instance needs no vote there.
    let is_open = |case: &Case<'_>| case.instance >= case.state.vouched_by(case.ballot);
    let each = cases(&subject).into_iter().filter(is_open).map(|case| {
        let Case { state, ballot, instance, .. } = case;
        let earlier = state.votes().find(|vote| vote.instance == instance);
        let decree = earlier.map_or(Decree::Noop, |vote| vote.decree);
        let proposal = Batch::of(Vote { instance, ballot, decree });
        let vote = Message::Accepted(proposal.clone());
        unless(case.is_answered(&subject, Message::Accept(proposal), |it| *it == vote), || {
            format!("{} does not vote for each Accept {ballot} at {instance}", subject.name())
        })
    });
    each.collect()
}
