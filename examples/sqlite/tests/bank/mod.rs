//! A workload: clients move money between accounts, and add it up.

use synod::AnyStateMachine;
use synod::lab::Workload;

const TABLE: &str = "CREATE TABLE IF NOT EXISTS moves (account, amount, note)";
pub const BALANCES: &str = "SELECT account, sum(amount), count(*) FROM moves GROUP BY 1";

#[derive(Clone)]
pub struct Bank(pub AnyStateMachine);

impl Workload for Bank {
    fn machine(&self) -> AnyStateMachine {
        self.0.clone()
    }

    fn command(&mut self, client: u64, number: u64, random: &mut dyn FnMut(u64) -> u64) -> Vec<u8> {
        let (from, to, amount) = (random(4), random(4), random(100));
        let note =
            format!("{client}-{number}{}", " ".repeat(if random(200) == 0 { 50_000 } else { 0 }));
        let sql = match random(10) {
            0 => BALANCES.to_owned(),
            1 => format!("DELETE FROM moves WHERE account = {from} AND amount < {amount}"),
            2 => format!("INSERT INTO moves VALUES ({to}, {amount}, ''); SELECT a mistake"),
            _ => format!(
                "INSERT INTO moves VALUES ({from}, -{amount}, ''), ({to}, {amount}, '{note}') RETURNING rowid"
            ),
        };
        format!("{TABLE}; {sql}").into_bytes()
    }

    fn is_read(&self, command: &[u8]) -> bool {
        command.ends_with(BALANCES.as_bytes())
    }
}
