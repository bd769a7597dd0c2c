//! Pictures of actors for the explorer's page. The pictures show an acceptor's promise and votes, a leader's stance and
//! known decrees, the outcomes of a client's requests, and the state of any other actor as text.

use std::ops::Range;

use synod_checker::story::{Cell, Picture};
use synod_paxos::{
    Ballot, Decree, Instance, Outcome, Record, Role, Settled, State, Storage, Vote, leader,
};

use crate::findings::Choice;

fn cell_of_vote(vote: &Vote) -> Cell {
    cell(vote.instance, Some(vote.ballot), &vote.decree)
}

/// Creates the cell for a chosen decree, with the ballot under which a quorum voted for the decree.
pub fn cell_of_choice(choice: &Choice<'_>) -> Cell {
    Cell { voters: choice.3.to_string(), ..cell(choice.0, Some(choice.2), choice.1) }
}

fn cell(instance: Instance, ballot: Option<Ballot>, decree: &Decree) -> Cell {
    let ballot = ballot.map(|ballot| ballot.to_string());
    Cell { instance: instance.0, ballot, decree: decree.to_string(), voters: String::new() }
}

pub fn of(role: &Role, state: Option<&State>, storage: Option<&Storage>) -> Picture {
    match (state, role) {
        (Some(state), _) => of_state(state, &(Instance(0)..Instance(u64::MAX))),
        (None, Role::Leader(_)) => Picture::no_leader(),
        (None, Role::Acceptor(_)) => match storage {
            Some(disk) => of_disk(disk),
            None => no_acceptor(),
        },
        (None, Role::Client(_)) => Picture::Client { up: false, told: Vec::new() },
    }
}

/// Creates the picture of a running actor. The picture shows only the given instances.
pub fn of_state(state: &State, instances: &Range<Instance>) -> Picture {
    match state {
        State::Leader(leader) => of_leader(leader, instances),
        State::Acceptor(acceptor) => {
            let votes = acceptor.votes_from(instances.start);
            let votes = votes.take_while(|vote| vote.instance < instances.end);
            Picture::Acceptor {
                up: true,
                promised: acceptor.promised().to_string(),
                votes: votes.map(|vote| cell_of_vote(&vote)).collect(),
                trimmed: acceptor.trimmed().0,
            }
        }
        State::Client(client) => {
            let told = |it: &Settled| format!("{}: {}", name(it.id), outcome(&it.outcome));
            Picture::Client { up: true, told: client.outcomes().iter().map(told).collect() }
        }
    }
}

/// Creates the picture of an acceptor that is down, from the contents of its disk.
fn of_disk(disk: &Storage) -> Picture {
    let mut promised = Ballot::NONE;
    let (mut votes, mut trimmed) = (Vec::new(), 0);
    for record in &disk.0 {
        match record.parts().1 {
            // The picture shows the last epoch.
            Record::Began(epoch) => {
                (promised, votes, trimmed) = (Ballot::NONE, Vec::new(), epoch.begin.0)
            }
            Record::In(..) | Record::Released(_) => {}
            Record::Promised(ballot) => promised = promised.max(*ballot),
            Record::Voted(_) | Record::VotedBatch(_) => {
                for vote in record.votes() {
                    promised = promised.max(vote.ballot);
                    votes.push(cell_of_vote(&vote));
                }
            }
            Record::Trimmed(until) => trimmed = until.0,
            Record::Round(_) | Record::Snapshot(_) | Record::Machine(_) => {}
        }
    }
    Picture::Acceptor { up: false, promised: promised.to_string(), votes, trimmed }
}

/// The picture of an acceptor that has never been up.
pub fn no_acceptor() -> Picture {
    of_disk(&Storage::default())
}

/// Creates the picture of an acceptor or a leader of which nothing is known. It is not shown as down.
pub fn not_recorded(is_acceptor: bool) -> Picture {
    const WORDS: &str = "not recorded";
    if is_acceptor {
        return Picture::Acceptor {
            up: true,
            promised: WORDS.to_owned(),
            votes: Vec::new(),
            trimmed: 0,
        };
    }
    let (promises, chosen) = (Vec::new(), Vec::new());
    Picture::Leader { up: true, stance: WORDS, ballot: None, promises, chosen, trimmed: 0 }
}

fn of_leader(leader: &leader::State, instances: &Range<Instance>) -> Picture {
    let (stance, ballot) = leader.stance_name();
    let learner = leader.learner();
    let from = instances.start.max(learner.trimmed());
    let held = (from.0..instances.end.min(learner.end()).0).map(Instance);
    let chosen = held.filter_map(|instance| Some((instance, learner.get(instance)?)));
    Picture::Leader {
        up: true,
        stance,
        ballot: ballot.map(|ballot| ballot.to_string()),
        promises: leader.stance().promises().iter().map(|acceptor| acceptor.to_string()).collect(),
        chosen: chosen
            .map(|(instance, decree)| cell(instance, None, &Decree::copy_of(decree)))
            .collect(),
        trimmed: learner.trimmed().0,
    }
}

fn name(id: Option<synod_paxos::RequestId>) -> String {
    id.map_or_else(|| "a request".to_owned(), |id| id.to_string())
}

fn outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Done(done) => format!("done at {}", done.instance),
        Outcome::Rejected(why) => format!("rejected: {why}"),
        Outcome::Unknown(why) => format!("unknown: {why}"),
    }
}
