//! A user's workload, without its type.

use std::fmt;

use synod_paxos::{Answer, AnyStateMachine};

use crate::model::lab::chaos::verdict::Exchange;
use crate::model::lab::chaos::workload::Workload;

/// A [`Workload`] of any type.
pub struct AnyWorkload(Box<dyn Object>);

trait Object: Send {
    fn machine(&self) -> AnyStateMachine;
    fn command(&mut self, client: u64, number: u64, random: &mut dyn FnMut(u64) -> u64) -> Vec<u8>;
    fn is_read(&self, command: &[u8]) -> bool;
    fn on_answer(&mut self, answer: &Answer);
    fn judge(&self, exchanges: &[Exchange]) -> Option<String>;
    fn copy(&self) -> AnyWorkload;
}

impl<W: Workload> Object for W {
    fn machine(&self) -> AnyStateMachine {
        W::machine(self)
    }

    fn command(&mut self, client: u64, number: u64, random: &mut dyn FnMut(u64) -> u64) -> Vec<u8> {
        W::command(self, client, number, random)
    }

    fn is_read(&self, command: &[u8]) -> bool {
        W::is_read(self, command)
    }

    fn on_answer(&mut self, answer: &Answer) {
        W::on_answer(self, answer);
    }

    fn judge(&self, exchanges: &[Exchange]) -> Option<String> {
        W::judge(self, exchanges)
    }

    fn copy(&self) -> AnyWorkload {
        AnyWorkload::new(self.clone())
    }
}

impl AnyWorkload {
    pub fn new(workload: impl Workload) -> Self {
        AnyWorkload(Box::new(workload))
    }
}

impl Clone for AnyWorkload {
    fn clone(&self) -> Self {
        self.0.copy()
    }
}

impl fmt::Debug for AnyWorkload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Workload")
    }
}

impl Workload for AnyWorkload {
    fn machine(&self) -> AnyStateMachine {
        self.0.machine()
    }

    fn command(&mut self, client: u64, number: u64, random: &mut dyn FnMut(u64) -> u64) -> Vec<u8> {
        self.0.command(client, number, random)
    }

    fn is_read(&self, command: &[u8]) -> bool {
        self.0.is_read(command)
    }

    fn on_answer(&mut self, answer: &Answer) {
        self.0.on_answer(answer);
    }

    fn judge(&self, exchanges: &[Exchange]) -> Option<String> {
        self.0.judge(exchanges)
    }
}
