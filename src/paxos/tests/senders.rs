//! Tests of who may send which message.

use crate::*;
use stateright::actor::Id;

use super::bench::*;

/// The ids of all leaders and acceptors, and of one client.
fn everybody() -> [Id; 7] {
    [leader(0), leader(1), leader(2), acceptor(0), acceptor(1), acceptor(2), client(0)]
}

/// An example of each kind of message, with the role that receives it, and the parties that may send it. The receivers
/// are leader 1, acceptor 0 and client 0.
fn one_of_each() -> [(Message, &'static str, Vec<Id>); 18] {
    let (b, owner) = (ballot(3, 2), vec![leader(2)]);
    let leaders = vec![leader(0), leader(1), leader(2)];
    let peers = vec![leader(0), leader(2)];
    let acceptors = vec![acceptor(0), acceptor(1), acceptor(2)];
    [
        (request(0), "leader", everybody().to_vec()),
        (reply(0, 0, 0), "client", leaders.clone()),
        (redirect(0, Some(1)), "client", leaders.clone()),
        (refused(0, Refusal::HistoryFull), "client", leaders.clone()),
        (Message::Open { number: 0 }, "leader", everybody().to_vec()),
        (Message::Opened(ClientId::original(0)), "client", leaders.clone()),
        (Message::NotOpened { number: 0, primary: None }, "client", leaders),
        (prepare(b, 0), "acceptor", owner.clone()),
        (promise(ballot(1, 1), &[]), "leader", acceptors.clone()),
        (accept(b, 0, decree(0)), "acceptor", owner.clone()),
        (accepted(b, 0, decree(0)), "leader", acceptors.clone()),
        (nack(ballot(1, 1), b), "leader", acceptors.clone()),
        (Message::Candidacy { ballot: b }, "leader", owner.clone()),
        (heartbeat(b, 1), "leader", [owner.clone(), acceptors.clone()].concat()),
        (heartbeat(b, 1), "acceptor", owner),
        (heartbeat(ballot(3, 1), 1), "acceptor", vec![leader(1)]),
        (catch_up(0, 1), "leader", [peers.clone(), acceptors].concat()),
        (chosen(0, &[decree(0)], 1), "leader", peers),
    ]
}

fn role(bench: &Bench) -> &'static str {
    match bench.node.role() {
        Role::Leader(_) => "leader",
        Role::Acceptor(_) => "acceptor",
        Role::Client(_) => "client",
    }
}

fn a_client() -> Bench {
    let setup = three(Limits::default());
    let client = Client::new(0, LeaderId(0), 1, 1, setup);
    Bench::start(Role::Client(client), Saving::Changes, None)
}

/// PMS 2.1: each kind of message belongs to one role of the sender. The test sends each kind of message from every
/// party to every role.
#[test]
fn a_message_from_the_wrong_sender_is_ignored() {
    let members = || {
        let mut knowing = Bench::follower(1, Limits::default());
        knowing.hear_votes(2, &vote(ballot(1, 1), 0, decree(0)));
        let candidate = Bench::candidate(1, Limits::default());
        let primary = Bench::primary(1, Limits::default());
        [Bench::acceptor(Limits::default()), knowing, candidate, primary, a_client()]
    };
    let all = one_of_each();
    for (message, ..) in &all {
        for from in everybody() {
            for mut bench in members() {
                let may = |(said, hearer, speakers): &(Message, &str, Vec<Id>)| {
                    said == message && *hearer == role(&bench) && speakers.contains(&from)
                };
                let heard = all.iter().any(may);
                assert_eq!(bench.node.admits(from, message), heard, "{message} by {from:?}");
                let before = bench.state.clone();
                let is_quiet = bench.hear(from, message.clone()).is_empty()
                    && bench.saved.is_empty()
                    && bench.timers.is_empty();
                assert!(heard || is_quiet && bench.state == before, "{message} by {from:?}");
            }
        }
    }
}

/// PMS 2.5: "disjoint sets of numbers". An actor ignores a message if its ballot does not belong to the sending leader,
/// or is the lowest ballot.
#[test]
fn only_the_owner_of_a_ballot_may_use_it() {
    let acceptor = Bench::acceptor(Limits::default());
    let follower = Bench::follower(0, Limits::default());
    for (from, b) in [(0, ballot(1, 0)), (1, ballot(1, 1)), (1, ballot(1, 0)), (0, Ballot::NONE)] {
        let owns = b != Ballot::NONE && b.leader == LeaderId(from);
        for message in [prepare(b, 0), accept(b, 0, decree(0))] {
            assert_eq!(acceptor.node.admits(leader(from.into()), &message), owns, "{message}");
        }
        let peer = owns && from != 0;
        assert_eq!(follower.node.admits(leader(from.into()), &heartbeat(b, 0)), peer);
    }
}

#[test]
fn no_forged_number_makes_an_actor_panic() {
    let numbers = [0, 1, u64::MAX - 1, u64::MAX];
    let limits = Limits::default;
    let benches: [fn(Limits) -> Bench; 4] = [
        Bench::acceptor,
        |limits| Bench::follower(1, limits),
        |limits| Bench::candidate(1, limits),
        |limits| Bench::primary(1, limits),
    ];
    for (one, other) in numbers.iter().flat_map(|one| numbers.map(|other| (*one, other))) {
        let (client_id, two) = (ClientId::original(0), [decree(0), decree(1)]);
        let client_id = ClientId { lease_start: Instance(one), ..client_id };
        let id = RequestId { client: client_id, sequence: other };
        let run =
            |ballot| Batch { ballot, first: Instance(one), decrees: two.iter().cloned().collect() };
        let theirs = ballot(u32::MAX, 0);
        let forged = [
            (client(0), Message::Request(Command { id, acknowledged: other, ..command(0) })),
            (leader(0), catch_up(one, other)),
            (acceptor(0), catch_up(one, other)),
            (leader(0), heartbeat(theirs, one)),
            (leader(0), chosen(one, &two, other)),
            (leader(0), prepare(theirs, one)),
            (leader(0), Message::Accept(run(theirs))),
            (acceptor(0), Message::Accepted(run(ballot(1, 1)))),
            (
                acceptor(0),
                page(ballot(1, 1), one, &[vote(ballot(1, 1), other, decree(0))], Some(other)),
            ),
            (leader(0), Message::Kept { until: Instance(one) }),
            (leader(0), Message::Trimmed { until: Instance(one) }),
        ];
        for (from, message) in forged {
            benches.iter().for_each(|bench| drop(bench(limits()).hear(from, message.clone())));
        }
    }
}
