//! The commands that check the product and experiment with it: checks, proof, simulator, chaos experiments and
//! benchmarks.

mod bench;
mod chaos;
mod check;
mod explore;
mod mutants;
mod output_file;
mod page_server;
mod prove;
mod replay;
mod simulate;
mod swarm;
mod worker;

use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;

use clap::Subcommand;

use super::lab::cleanup::end_on_signals;
use crate::cli::output::Verdict;

/// A command that checks the product, or experiments with it.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Check(check::Args),
    Mutants(mutants::Args),
    Prove(prove::Args),
    Bench(bench::Args),
    Chaos(chaos::Args),
    Simulate(simulate::Args),
    Replay(replay::Args),
    Explore(explore::Args),
}

impl Command {
    pub(crate) fn usual_log_level(&self) -> &'static str {
        match self {
            // Simulated members log many warnings about injected faults, so their log is off by default.
            Command::Simulate(_) | Command::Explore(_) => "off",
            _ => "warn",
        }
    }
}

pub(crate) fn run(command: Command) -> Verdict {
    // These commands start child processes, which must end when a signal ends this process.
    if let Command::Check(_)
    | Command::Prove(_)
    | Command::Bench(_)
    | Command::Chaos(_)
    | Command::Explore(_) = command
    {
        end_on_signals();
    }
    let ended = match command {
        Command::Check(args) => check::run(&args),
        Command::Mutants(args) => mutants::run(&args),
        Command::Prove(args) => Ok(prove::run(&args)),
        Command::Bench(args) => Ok(bench::run(&args)),
        Command::Chaos(args) => chaos::run(&args),
        Command::Simulate(args) => simulate::run(&args),
        Command::Replay(args) => replay::run(&args),
        Command::Explore(args) => explore::run(&args),
    };
    ended.unwrap_or_else(|verdict| verdict)
}

/// Applies `work` to each item, with as many threads as there are processors. The results have the same order as the
/// items.
fn in_parallel<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let results = Mutex::new(Vec::new());
    let workers = thread::available_parallelism().map_or(1, NonZeroUsize::get);
    thread::scope(|scope| {
        for _ in 0..workers.min(items.len()) {
            scope.spawn(|| {
                while let index = next.fetch_add(1, Ordering::Relaxed)
                    && let Some(item) = items.get(index)
                {
                    let result = work(item);
                    let mut results = results.lock().unwrap_or_else(PoisonError::into_inner);
                    results.push((index, result));
                }
            });
        }
    });
    let mut results = results.into_inner().unwrap_or_else(PoisonError::into_inner);
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn results_come_in_the_order_of_the_items() {
        let items: Vec<u64> = (0..100).collect();
        let squares: Vec<u64> = items.iter().map(|n| n * n).collect();
        assert_eq!(super::in_parallel(&items, |n| n * n), squares);
    }
}
