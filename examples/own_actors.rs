//! Checks Stateright's own example of single-decree Paxos: by Stateright, and in three ways by `ActorCheck`.
//!
//!     cargo run --release --example own_actors            three clients; about 20 seconds
//!     cargo run --release --example own_actors -- 2       two clients
//!     cargo run --release --example own_actors -- fault   a counterexample in words, as a page and as a test
//!
//! The actor and the model are those of Stateright's `examples/paxos.rs`, without its comments, and with a switch for
//! the fault. Copyright (c) 2018 Jonathan Nadal and other Stateright contributors, under the MIT licence.

use std::borrow::Cow;
use std::error::Error;
use std::time::Instant;

use stateright::Expectation::{Always, Sometimes};
use stateright::actor::register::RegisterMsg::{Get, GetOk, Internal, Put, PutOk};
use stateright::actor::register::{RegisterActor, RegisterActorState, RegisterMsg};
use stateright::actor::{Actor, ActorModel, Envelope, Id, Network, Out, majority, model_peers};
use stateright::semantics::register::Register;
use stateright::semantics::{ConsistencyTester, LinearizabilityTester};
use stateright::util::{HashableHashMap, HashableHashSet};
use stateright::{Checker, Model};
use synod::check::ActorCheck;
use synod::check::actors::Part;

use self::PaxosMsg::{Accept, Accepted, Decided, Prepare, Prepared};

type Node = RegisterActor<PaxosActor>;
type Tester = LinearizabilityTester<Id, Register<char>>;

fn main() -> Result<(), Box<dyn Error>> {
    let clients = match std::env::args().nth(1).as_deref() {
        None => 3,
        Some("fault") => return show_a_fault(),
        Some(number) => number.parse().map_err(|_| "give a number of clients, or 'fault'")?,
    };
    let model = || model(actors(3, clients, false));

    let start = Instant::now();
    let threads = std::thread::available_parallelism()?.get();
    let theirs = model().checker().threads(threads).spawn_bfs().join();
    theirs.assert_properties();
    let (states, seconds) = (theirs.unique_state_count(), start.elapsed().as_secs_f64());
    println!("By Stateright:\n{states} states in {seconds:.2} s");

    let report = ActorCheck::of(model()).run()?;
    println!("\nThe same model:\n{report}");
    report.assert_properties();

    // Few histories are distinct. As facts, each one is judged once.
    let verdict = |part: Part<'_, Node, Tester>| match part {
        Part::History(history) => Some(history.is_consistent()),
        _ => None,
    };
    let report = ActorCheck::of(model())
        .facts(Always, "linearizable", verdict, |verdicts| !verdicts.contains(&false))
        .facts(Sometimes, "value chosen", value_read, |values| !values.is_empty())
        .run()?;
    println!("\nThe same properties, stated by facts:\n{report}");
    report.assert_properties();

    // Diagrams need a network that repeats, which is the default, and no history.
    let decided = |part: Part<'_, Node>| match part {
        Part::State(_, RegisterActorState::Server(it)) if it.is_decided => {
            it.accepted.map(|it| it.1)
        }
        _ => None,
    };
    let report = ActorCheck::of(ActorModel::new((), ()).actors(actors(5, 2, false)))
        .facts(Always, "one decision", decided, |proposals| proposals.len() <= 1)
        .facts(Sometimes, "value chosen", value_read, |values| !values.is_empty())
        .on_diagrams()
        .run()?;
    println!("\nFive servers and two clients on a network that repeats, on diagrams:\n{report}");
    report.assert_properties();
    Ok(())
}

fn value_read<H>(part: Part<'_, Node, H>) -> Option<char> {
    match part {
        Part::Message(Envelope { msg: GetOk(_, value), .. }) if *value != '\0' => Some(*value),
        _ => None,
    }
}

fn show_a_fault() -> Result<(), Box<dyn Error>> {
    let report = ActorCheck::of(model(actors(3, 2, true))).run()?;
    let run = report.discovery("linearizable").ok_or("the fault was not found")?;
    let page = std::env::temp_dir().join("linearizable.html");
    std::fs::write(&page, run.page())?;
    println!("{report}\n\n{}\nSee it in a browser: {}", run.test(), page.display());
    Ok(())
}

fn actors(servers: usize, clients: usize, forgets: bool) -> impl Iterator<Item = Node> {
    let server = move |me| Node::Server(PaxosActor { peer_ids: model_peers(me, servers), forgets });
    let client = move |_| Node::Client { put_count: 1, server_count: servers };
    (0..servers).map(server).chain((0..clients).map(client))
}

fn model(actors: impl Iterator<Item = Node>) -> ActorModel<Node, (), Tester> {
    ActorModel::new((), Tester::new(Register('\0')))
        .actors(actors)
        .init_network(Network::new_unordered_nonduplicating([]))
        .property(Always, "linearizable", |_, state| state.history.serialized_history().is_some())
        .property(Sometimes, "value chosen", |_, state| {
            let mut all = state.network.iter_deliverable();
            all.any(|it| matches!(it.msg, GetOk(_, value) if *value != '\0'))
        })
        .record_msg_in(RegisterMsg::record_returns)
        .record_msg_out(RegisterMsg::record_invocations)
}

type Ballot = (u32, Id);
/// A request's number, its client, and its value.
type Proposal = (u64, Id, char);

#[derive(Clone, Debug, Eq, Hash, PartialEq, PartialOrd, Ord)]
enum PaxosMsg {
    Prepare { ballot: Ballot },
    Prepared { ballot: Ballot, last_accepted: Option<(Ballot, Proposal)> },
    Accept { ballot: Ballot, proposal: Proposal },
    Accepted { ballot: Ballot },
    Decided { ballot: Ballot, proposal: Proposal },
}

#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
struct PaxosState {
    ballot: Ballot,
    proposal: Option<Proposal>,
    prepares: HashableHashMap<Id, Option<(Ballot, Proposal)>>,
    accepts: HashableHashSet<Id>,
    accepted: Option<(Ballot, Proposal)>,
    is_decided: bool,
}

#[derive(Clone)]
struct PaxosActor {
    peer_ids: Vec<Id>,
    /// The fault: a leader proposes its own value, whatever was accepted before.
    forgets: bool,
}

impl Actor for PaxosActor {
    type Msg = RegisterMsg<u64, char, PaxosMsg>;
    type State = PaxosState;
    type Timer = ();
    type Random = ();
    type Storage = ();

    fn on_start(&self, _: Id, _: &Option<()>, _: &mut Out<Self>) -> PaxosState {
        PaxosState::default()
    }

    fn on_msg(
        &self,
        id: Id,
        state: &mut Cow<PaxosState>,
        src: Id,
        msg: Self::Msg,
        o: &mut Out<Self>,
    ) {
        if state.is_decided {
            if let (Get(request), Some((_, (_, _, value)))) = (msg, state.accepted) {
                o.send(src, GetOk(request, value));
            }
            return;
        }
        let quorum = majority(self.peer_ids.len() + 1);
        match msg {
            Put(request, value) if state.proposal.is_none() => {
                let state = state.to_mut();
                state.proposal = Some((request, src, value));
                state.prepares = Default::default();
                state.accepts = Default::default();
                state.ballot = (state.ballot.0 + 1, id);
                state.prepares.insert(id, state.accepted);
                o.broadcast(&self.peer_ids, &Internal(Prepare { ballot: state.ballot }));
            }
            Internal(Prepare { ballot }) if state.ballot < ballot => {
                state.to_mut().ballot = ballot;
                o.send(src, Internal(Prepared { ballot, last_accepted: state.accepted }));
            }
            Internal(Prepared { ballot, last_accepted }) if ballot == state.ballot => {
                let state = state.to_mut();
                state.prepares.insert(src, last_accepted);
                if state.prepares.len() == quorum {
                    let latest = state.prepares.values().max().and_then(|it| *it);
                    let latest = latest.filter(|_| !self.forgets).map(|(_, proposal)| proposal);
                    let proposal = latest.or(state.proposal).expect("a leader has a proposal");
                    state.proposal = Some(proposal);
                    state.accepted = Some((ballot, proposal));
                    state.accepts.insert(id);
                    o.broadcast(&self.peer_ids, &Internal(Accept { ballot, proposal }));
                }
            }
            Internal(Accept { ballot, proposal }) if state.ballot <= ballot => {
                let state = state.to_mut();
                state.ballot = ballot;
                state.accepted = Some((ballot, proposal));
                o.send(src, Internal(Accepted { ballot }));
            }
            Internal(Accepted { ballot }) if ballot == state.ballot => {
                let state = state.to_mut();
                state.accepts.insert(src);
                if state.accepts.len() == quorum {
                    state.is_decided = true;
                    let proposal = state.proposal.expect("a leader has a proposal");
                    o.broadcast(&self.peer_ids, &Internal(Decided { ballot, proposal }));
                    o.send(proposal.1, PutOk(proposal.0));
                }
            }
            Internal(Decided { ballot, proposal }) => {
                let state = state.to_mut();
                state.ballot = ballot;
                state.accepted = Some((ballot, proposal));
                state.is_decided = true;
            }
            _ => {}
        }
    }
}
