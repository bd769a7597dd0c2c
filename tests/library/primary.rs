//! What the host of a primary adds to its actor: votes without decrees, blocks that grow with the load, and ticks.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::common::environment;
use super::host::{Sent, received};
use super::unlike::Watch;
use crate::config::ClusterConfig;
use crate::env::Clock;
use crate::host::Host;
use crate::host::services::Prepared;
use crate::membership::party::Party;
use crate::model::simulation::cluster::environment::VirtualClock;
use crate::net::pump::Turn;
use crate::paxos::*;
use crate::status::{Report, StatusRequest};
use crate::storage::journal::MemoryJournal;
use crate::wire::me::Me;
use crate::wire::reference::Reference;
use crate::wire::{Framed, encode_one, open};

const LEADER: Party = Party::Leader(LeaderId(0));
const ACCEPTOR: Party = Party::Acceptor(AcceptorId(0));
const BALLOT: Ballot = Ballot { round: 1, leader: LeaderId(0) };

/// The primary of a cluster with one acceptor.
struct Primary {
    config: ClusterConfig,
    host: Host<Node, Sent, MemoryJournal>,
    sent: Sent,
    clock: VirtualClock,
}

impl Primary {
    fn new(limits: Limits) -> Self {
        Self::with(limits, AnyStateMachine::default())
    }

    fn with(limits: Limits, machine: AnyStateMachine) -> Self {
        let mut config: ClusterConfig =
            ClusterConfig::sample("one", 1, 7101).unwrap().parse().unwrap();
        config.limits = limits;
        let role = config.role(LEADER, Default::default(), machine).unwrap();
        let actor = Node::new(role, Saving::Changes, config.timing.clone());
        let (sent, clock) = (Sent::default(), VirtualClock::default());
        let ready = Prepared::new(
            Me::new(LEADER, Arc::new(config.identity())),
            actor,
            MemoryJournal::default(),
            &environment(&clock, 1),
        );
        let host =
            Host::start(ready, sent.clone(), Arc::default(), environment(&clock, 1)).unwrap();
        let mut primary = Primary { config, host, sent, clock };
        primary.wait(Duration::from_secs(1));
        primary.hear(ACCEPTOR, &Message::Confirmed { ballot: BALLOT, poll: 0 });
        let (from, votes) = (Instance(0), Vec::new());
        primary.hear(
            ACCEPTOR,
            &Message::Promise { ballot: BALLOT, from, votes, next: None, end: None },
        );
        primary
    }

    fn wait(&mut self, time: Duration) {
        self.clock.pass(time);
        self.host.turn(&mut Vec::new()).unwrap();
    }

    fn hear(&mut self, from: Party, message: &impl Framed) {
        let header = Me::new(from, Arc::new(self.config.identity())).header(LEADER, 0);
        self.host.turn(&mut vec![received(encode_one(header, message).unwrap())]).unwrap();
    }

    /// Sends the first request of each of these clients, each in a turn of its own.
    fn request(&mut self, clients: Range<u128>) {
        for client in clients.map(ClientId::original) {
            let id = RequestId { client, sequence: 0 };
            self.hear(
                Party::Client,
                &Message::Request(Command { id, acknowledged: 0, payload: [].into() }),
            );
        }
    }

    /// Returns the number of instances that are chosen after these votes.
    fn vote(&mut self, from: Party, ballot: Ballot, Range { start, end }: Range<u64>) -> u64 {
        self.hear(from, &Reference { epoch: 0, ballot, instances: Instance(start)..Instance(end) });
        self.host.state().as_leader().unwrap().learner().first_unchosen().0
    }

    fn said<M: Framed>(&self) -> impl Iterator<Item = M> {
        self.sent
            .take()
            .into_iter()
            .flat_map(|(_, bytes)| open(&bytes).unwrap().messages().unwrap_or_default())
    }

    /// The lengths of the blocks that were proposed since the last call.
    fn proposed(&self) -> Vec<usize> {
        let length = |message| {
            if let Message::Accept(run) = message { Some(run.decrees.len()) } else { None }
        };
        self.said().filter_map(length).collect()
    }
}

#[test]
fn votes_count_only_for_what_was_proposed_under_their_ballot_in_their_instances() {
    let mut primary = Primary::new(Limits::default());
    assert_eq!(primary.vote(ACCEPTOR, BALLOT, 0..u64::MAX), 0, "nothing is proposed");
    primary.request(0..2);
    assert_eq!(primary.vote(ACCEPTOR, Ballot { round: 2, ..BALLOT }, 0..2), 0);
    assert_eq!(primary.vote(Party::Client, BALLOT, 0..2), 0);
    assert_eq!(
        primary.vote(Party::Acceptor(AcceptorId(1)), BALLOT, 0..2),
        0,
        "there is no such acceptor"
    );
    assert_eq!(primary.vote(ACCEPTOR, BALLOT, Range { start: 2, end: 0 }), 0);
    assert_eq!(primary.vote(ACCEPTOR, BALLOT, 1..2), 0);
    assert_eq!(primary.vote(ACCEPTOR, BALLOT, 0..1), 2);
}

#[test]
fn commands_share_a_block_while_the_acceptors_are_busy() {
    let mut primary = Primary::new(Limits::default());
    primary.request(0..9);
    assert_eq!(primary.proposed(), [1, 1]);
    primary.vote(ACCEPTOR, BALLOT, 0..1);
    assert_eq!(primary.proposed(), [7], "as soon as a block is decided");
    for client in 9..13 {
        primary.request(client..client + 1);
        primary.wait(Duration::from_micros(250));
    }
    assert_eq!(primary.proposed(), [4], "after a millisecond, however many more come");
}

/// Each request fills the queue, which must not keep a tick out.
#[test]
fn only_a_busy_primary_adds_ticks_and_users_see_them_as_no_ops() {
    let mut primary = Primary::new(Limits { lease: 64, waiting: 1, ..Limits::default() });
    primary.hear(Party::Client, &Message::Request(Command::tick(1, Instance(0))));
    for client in 0..9 {
        primary.request(client..client + 1);
        primary.vote(ACCEPTOR, BALLOT, 0..u64::MAX);
        primary.wait(Duration::from_secs(1));
    }
    assert_eq!(primary.proposed(), [1, 1, 1, 1, 2, 1, 1, 1, 2]);
    primary.hear(Party::Client, &StatusRequest::Log(Instance(5)));
    let Some(Report::Log(page)) = primary.said().next() else { panic!("no page") };
    assert_eq!(page.entries[0], (Decree::Noop, false));
}

#[test]
fn repeated_requests_do_not_fill_the_queue_with_ticks() {
    let mut primary =
        Primary::with(Limits { window: 1, ..Limits::default() }, AnyStateMachine::new(Watch));
    for _ in 0..20 {
        primary.request(0..1);
        primary.wait(Duration::from_millis(log_time::RESOLUTION));
    }
    primary.request(1..2);
    let (pending, _) = primary.host.state().as_leader().unwrap().unanswered(false);
    assert_eq!(pending, 4, "two commands, each after a tick");
}

/// Has an alarm, which only the time of the log can end. Notes each command with that time.
#[derive(Clone, Default)]
struct Alarm {
    rings_at: Option<Duration>,
    applied: Vec<(Vec<u8>, Duration)>,
}

impl StateMachine for Alarm {
    fn apply(&mut self, _: &[u8]) -> Vec<u8> {
        unreachable!("members know the context")
    }

    fn apply_at(&mut self, context: Context, command: &[u8], _: &mut Vec<u8>) {
        self.applied.push((command.to_vec(), context.time));
        match command {
            b"elected" => self.rings_at = Some(context.time + Duration::from_secs(5)),
            _ => self.rings_at = self.rings_at.filter(|at| context.time < *at),
        }
    }

    fn due(&self, time: Duration) -> Option<Vec<u8>> {
        self.rings_at.filter(|at| *at <= time).map(|_| b"ring".to_vec())
    }

    fn elected(&self, _: &str) -> Option<Vec<u8>> {
        Some(b"elected".to_vec())
    }

    fn reads_time() -> bool {
        true
    }

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(_: &[u8]) -> Result<Self, RestoreError> {
        Ok(Alarm::default())
    }
}

#[test]
fn the_commands_of_elected_and_due_get_a_fresh_time_without_any_client() {
    let mut primary = Primary::with(Limits::default(), AnyStateMachine::new(Alarm::default()));
    let elected_at = primary.clock.since_1970();
    for _ in 0..300 {
        primary.vote(ACCEPTOR, BALLOT, 0..u64::MAX);
        primary.hear(ACCEPTOR, &Message::Confirmed { ballot: BALLOT, poll: 0 });
        primary.wait(Duration::from_millis(20));
    }
    let machine = primary.host.state().as_leader().unwrap().executor().machine();
    let expected = [
        (b"elected".to_vec(), elected_at),
        (b"ring".to_vec(), elected_at + Duration::from_secs(5)),
    ];
    assert_eq!(machine.downcast_ref::<Alarm>().unwrap().applied, expected);
}

#[test]
fn the_repetitions_that_pile_up_during_a_stall_get_few_replies() {
    let mut primary = Primary::new(Limits::default());
    primary.request(0..1);
    primary.vote(ACCEPTOR, BALLOT, 0..1);
    primary.sent.take();
    let id = RequestId { client: ClientId::original(0), sequence: 0 };
    let request = Message::Request(Command { id, acknowledged: 0, payload: [].into() });
    let header = Me::new(Party::Client, Arc::new(primary.config.identity())).header(LEADER, 0);
    primary.host.turn(&mut vec![received(encode_one(header, &request).unwrap()); 200]).unwrap();
    assert_eq!(primary.said().filter(|it| matches!(it, Message::Reply { .. })).count(), 2);
}

#[test]
fn the_window_has_a_limit_in_bytes() {
    let mut primary = Primary::new(Limits::default());
    for client in (0..300).map(ClientId::original) {
        let (id, payload) =
            (RequestId { client, sequence: 0 }, vec![0; limits::MAX_COMMAND].into());
        // The requests of clients would first wait for the host's smaller window.
        primary.hear(LEADER, &Message::Request(Command { id, acknowledged: 0, payload }));
    }
    primary.wait(Duration::from_millis(1));
    assert_eq!(primary.proposed().len(), limits::WINDOW_BYTES / limits::MAX_COMMAND);
    primary.vote(ACCEPTOR, BALLOT, 0..3);
    assert_eq!(primary.proposed().len(), 3);
}
