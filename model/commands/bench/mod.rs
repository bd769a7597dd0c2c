//! The command `synod bench`, which runs measurements.

mod cluster;
mod datagrams;
mod engine;
mod plot;
mod pump;
mod quorums;
mod work;

use clap::{Parser, Subcommand};

use crate::cli::output::Verdict;

/// Measure clusters, quorum systems, the message pump, the work for each put, or the checking engine.
#[derive(Debug, Parser)]
pub(crate) struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    Engine(engine::Args),
    Cluster(cluster::Args),
    Quorums(quorums::Args),
    Pump(pump::Args),
    Work(work::Args),
}

pub(crate) fn run(args: &Args) -> Verdict {
    match &args.what {
        What::Engine(args) => engine::run(args),
        What::Cluster(args) => cluster::run(args),
        What::Quorums(args) => quorums::run(args),
        What::Pump(args) => pump::run(args),
        What::Work(args) => work::run(args),
    }
}
