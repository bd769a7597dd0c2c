//! House rules that keep the log and the state within the memory.

use std::sync::Arc;

use super::bench::*;
use crate::paxos::*;

/// A state machine whose size grows by this percentage of each command.
#[derive(Clone)]
struct Rows {
    bytes: u64,
    percent: u64,
}

impl StateMachine for Rows {
    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        self.bytes += command.len() as u64;
        Vec::new()
    }

    fn size(&self) -> u64 {
        self.bytes * self.percent / 100
    }

    fn snapshot(&self) -> Vec<u8> {
        self.bytes.to_le_bytes().to_vec()
    }

    fn restore(_: &[u8]) -> Result<Self, RestoreError> {
        Err(RestoreError::new("nobody asks for that"))
    }
}

#[test]
fn a_state_gets_snapshots_however_fast_it_grows() {
    let snapshots = |percent| {
        let limits = Limits { snapshot: 2000, ..Limits::default() };
        let setup =
            Arc::new(Setup { block: 1000, ..switched(three(limits), Switch::Blocks, true) });
        let machine = AnyStateMachine::new(Rows { bytes: 0, percent });
        let role = Role::Leader(Leader { machine, ..a_leader(0, Start::Follow, setup) });
        let (mut bench, mut ends) = (Bench::start(role, Saving::Changes, None), Vec::new());
        for at in 0..60 {
            let decree = Decree::Command(Command { payload: [0; 1000].into(), ..command(at) });
            bench.hear(leader(1), chosen(at, &[decree], at + 1));
            ends.extend(bench.as_leader().snapshots().saving().map(|it| it.until.0));
            bench.fire(Timer::Snapshot);
        }
        ends
    };
    assert_eq!(snapshots(0).len(), 30);
    assert_eq!(snapshots(50), [2, 4, 8, 16, 31, 59]);
    assert_eq!(snapshots(110), [2, 7, 22]);
    assert_eq!(snapshots(1000), [2, 40]);
}

/// A command that leaves the state as small as it is still makes the log longer.
#[test]
fn every_command_waits_while_the_log_outgrows_a_snapshot_that_is_being_written() {
    let executor = Executor::new(crate::Machine::Kv.start());
    let delete = crate::KvCommand::Delete { key: Vec::new() }.encode().unwrap();
    assert_eq!(executor.has_memory(&delete, false, 0), Ok(()));
    assert_eq!(executor.has_memory(&delete, true, 0), Err(Refusal::Overloaded));
}
