//! The machine in simulated clusters, and what it refuses.

mod bank;

use synod::AnyStateMachine;
use synod::lab::Simulation;
use synod_sqlite::Sqlite;

#[test]
fn sqlite_survives_all_faults() {
    let bank = bank::Bank(AnyStateMachine::on_disk(Sqlite::open));
    let report = Simulation::new(bank).comparing([bank::BALANCES]).run(0..20).unwrap();
    assert!(report.requests() > 1_000 && report.faults() > 20, "{report:?}");
}

#[test]
fn a_bad_command_has_no_effect_and_stops_nobody() {
    let mut machine = AnyStateMachine::on_disk(Sqlite::open);
    let mut reply = |sql: &str| machine.apply(sql.as_bytes()).unwrap().to_string();
    reply("CREATE TABLE t (a UNIQUE, at DEFAULT CURRENT_TIMESTAMP); INSERT INTO t VALUES (1, 0)");
    for sql in [
        "SELECT random()",
        "INSERT INTO t (a) VALUES (3)",
        "INSERT OR ROLLBACK INTO t VALUES (1, 0)",
        "COMMIT",
        "PRAGMA user_version = 7",
        "ATTACH ':memory:' AS other",
        "CREATE TEMP TABLE u (a)",
        "CREATE TABLE u (a INTEGER PRIMARY KEY AUTOINCREMENT)",
        "SELECT zeroblob(1e9)",
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION SELECT i + 1 FROM n) SELECT i FROM n",
    ] {
        let answer = reply(&format!("INSERT INTO t VALUES (2, 0); {sql}"));
        assert!(answer.contains("error: "), "{sql}: {answer}");
        assert_eq!(reply("SELECT a FROM t"), reply("SELECT 1"), "{sql}");
    }
}
