//! The machine in simulated clusters.

mod bank;

use synod::AnyStateMachine;
use synod::lab::Simulation;
use synod_sqlite::Sqlite;

#[test]
#[ignore = "slow: .ci/deep runs it"]
fn sqlite_survives_all_faults() {
    let bank = bank::Bank(AnyStateMachine::on_disk(Sqlite::open));
    let report = Simulation::new(bank).comparing([bank::BALANCES]).run(0..20).unwrap();
    assert!(report.requests() > 1_000 && report.faults() > 20, "{report:?}");
}
