//! Tests how much memory a leader needs to remember its clients, and which state machines get a limit. The first test
//! runs in a process of its own, because it measures the memory of the whole process.

use std::borrow::Cow;
use std::fs;
use std::sync::Arc;

use stateright::actor::{Actor, Id, Out};
use synod_machine::kv::{KvCommand, KvStore};
use synod_paxos::limits::REMEMBERED;
use synod_paxos::*;

use crate::fixtures::common::alone;

/// The memory that each instance takes in the log, in bytes. This test does not trim the log.
const LOGGED: u64 = 304;

/// A leader that learns chosen commands.
struct Learning {
    node: Node,
    state: Option<State>,
    next: u64,
}

impl Learning {
    fn new() -> Self {
        let acceptors = (1..4).map(Id::from).collect();
        let members = Members::new(vec![Id::from(0)], acceptors, Quorums::Majority).unwrap();
        let leader = Leader {
            me: LeaderId(0),
            start: Start::Follow,
            asks: AcceptorSet::all(3),
            backlog: Vec::new(),
            machine: AnyStateMachine::new(KvStore::default()),
            setup: Arc::new(Setup {
                reductions: Reductions::NONE.without(&[Switch::Batching]),
                ..Setup::new(members, Limits::default())
            }),
        };
        let node = Node::new(Role::Leader(leader), Saving::Nothing, Timing::NEVER);
        let state = node.on_start(Id::from(0), &None, &mut Out::new());
        Learning { node, state: Some(state), next: 0 }
    }

    /// Lets the leader learn a command from a new client.
    fn learn(&mut self, command: &KvCommand) {
        let instance = Instance(self.next);
        // Real client ids are random, so the ids here are not in order.
        let number = (self.next as u32).wrapping_mul(0x9e37_79b9);
        let client = ClientId { lease_start: instance, number: number.into() };
        let payload = command.encode().unwrap().into();
        let id = RequestId { client, sequence: 0 };
        let decree = Decree::Command(Command { id, acknowledged: 0, payload });
        let ballot = Ballot { round: 1, leader: LeaderId(0) };
        for acceptor in [1, 2].map(Id::from) {
            let accepted =
                Message::Accepted(Batch::of(Vote { instance, ballot, decree: decree.clone() }));
            let mut state = Cow::Owned(self.state.take().unwrap());
            self.node.on_msg(Id::from(0), &mut state, acceptor, accepted, &mut Out::new());
            self.state = Some(state.into_owned());
        }
        self.next += 1;
    }

    /// Lets one client put a large value, and lets this number of other clients read it. Returns what the leader
    /// remembers about its clients.
    fn serve(&mut self, value: usize, clients: u64) -> &synod_paxos::executor::Sessions {
        let (key, value) = (|| b"big".to_vec(), vec![7; value]);
        self.learn(&KvCommand::Put { key: key(), value });
        (0..clients).for_each(|_| self.learn(&KvCommand::Get { key: key() }));
        let leader = self.state.as_ref().unwrap().as_leader().unwrap();
        assert_eq!(leader.executor().applied().len() as u64, clients + 1);
        leader.executor().sessions()
    }
}

/// The memory of this process without its code, in bytes. Returns `None` if the operating system does not report it.
fn resident() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    line.trim().strip_suffix(" kB")?.parse::<u64>().ok().map(|kilobytes| kilobytes * 1024)
}

/// A regression test: leaders once kept each reply until the lease ended, so 10,000 reads of 32 KB took 314 MB.
#[test]
fn clients_that_never_acknowledge_take_no_more_than_the_stated_ceiling() {
    const NAME: &str = "clients_that_never_acknowledge_take_no_more_than_the_stated_ceiling";
    alone(module_path!(), NAME, keep_to_the_ceiling);
}

fn keep_to_the_ceiling() {
    let (limits, before) = (Limits::default(), resident());
    // The first case uses about 4 % of a lease, and the second uses more than a whole lease.
    for (value, clients) in [(32_000, 10_000), (1_000, limits.lease + 40_000)] {
        let mut leader = Learning::new();
        let sessions = leader.serve(value, clients);
        let answers = sessions.answers().count() as u64;
        assert_eq!(answers, limits.lease.min(clients + 1));
        let bytes = sessions.reply_bytes();
        assert!(bytes <= limits.reply_bytes && bytes + 32_100 > limits.reply_bytes, "{bytes}");
        let ceiling = limits.reply_bytes + answers * REMEMBERED as u64;
        assert!(ceiling <= limits.session_bytes());
        let (Some(before), Some(after)) = (before, resident()) else {
            println!("this system does not tell how much memory a process takes");
            continue;
        };
        let (taken, log) = (after.saturating_sub(before), clients * LOGGED);
        assert!(taken <= ceiling + log, "{taken} bytes for {clients} clients, not {ceiling}");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn only_a_machine_that_was_written_for_a_limit_gets_one_unasked() {
    /// A state machine that is larger than any memory, and tells it in one of these ways.
    macro_rules! huge {
        ($name:ident, $($methods:tt)*) => {
            #[derive(Clone)]
            struct $name;

            impl StateMachine for $name {
                fn apply(&mut self, _: &[u8]) -> Vec<u8> {
                    Vec::new()
                }

                fn snapshot(&self) -> Vec<u8> {
                    Vec::new()
                }

                fn restore(_: &[u8]) -> Result<Self, RestoreError> {
                    Ok($name)
                }

                fn size(&self) -> u64 {
                    1 << 60
                }

                $($methods)*
            }
        };
    }

    huge!(SizeOnly,);
    huge!(
        WithFootprint,
        fn footprint(&self) -> u64 {
            self.size()
        }
    );
    huge!(
        WithMayGrow,
        fn may_grow(&self, _: &[u8]) -> bool {
            true
        }
    );

    fn is_served(machine: impl StateMachine, limit: Option<u64>) -> bool {
        let mut config = crate::fixtures::common::three_members("huge");
        config.members.truncate(1);
        limit.into_iter().for_each(|limit| config.set_store_limit(limit));
        let cluster = crate::fixtures::common::Cluster::start_with(config, machine);
        let mut client = crate::Client::new(&cluster.config).unwrap();
        let outcome = client.propose(b"read", std::time::Duration::from_secs(60)).unwrap();
        assert_eq!(matches!(outcome, Outcome::Done(_)), client.store_full().is_none());
        client.store_full().is_none()
    }
    assert!(is_served(SizeOnly, None));
    assert!(!is_served(SizeOnly, Some(1000)));
    assert!(!is_served(WithFootprint, None));
    assert!(!is_served(WithMayGrow, None));
}
