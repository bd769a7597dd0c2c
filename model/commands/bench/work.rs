//! `synod bench work`: measures the processor time that members and clients need for a put, not counting the operating
//! system.

use std::path::PathBuf;

use clap::Parser;
use serde::Serialize;

use super::datagrams::DatagramArgs;
use crate::cli::output::{Verdict, fail, grouped, json, say, table};
use crate::load::LONGEST;
use crate::model::lab::bench::Datagrams;
use crate::model::lab::cleanup::Scratch;
use crate::model::simulation::cost::{Commands, Cost, measure};

/// Measure the processor time that each put costs in the protocol, the encoding, the journal and the sessions.
///
/// A cluster and its clients run in one thread, with an in-memory network. The measurement excludes the system's
/// network and all other threads, so the same puts always execute the same instructions. A profiler, or a tool that
/// counts instructions, shows what a change to the code costs, even on a busy machine. The measurement includes writing
/// and syncing the journals.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod bench work --data /dev/shm
  valgrind --tool=cachegrind --cache-sim=no synod bench work --commands 20000")]
pub(crate) struct Args {
    /// The number of clients, each with one request in flight at a time.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=4096))]
    clients: u16,
    /// The size of each value, in bytes.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=LONGEST as i64))]
    value: u16,
    /// The number of members, each with a leader and an acceptor.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    members: u16,
    /// The number of measured puts. Before the measurement, a warm-up sends a tenth of this number of puts.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    commands: u64,
    #[command(flatten)]
    datagrams: DatagramArgs,
    /// The folder for journals. By default, the journals are in the system's temporary folder.
    #[arg(long)]
    data: Option<PathBuf>,
    /// Print one line of JSON instead of a table.
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Json {
    members: u16,
    clients: u16,
    value: u16,
    #[serde(flatten)]
    datagrams: Datagrams,
    #[serde(flatten)]
    cost: Cost,
}

pub(super) fn run(args: &Args) -> Verdict {
    let &Args { clients, value, members, commands: count, .. } = args;
    let folder = args.data.clone().unwrap_or_else(std::env::temp_dir);
    let folder = match Scratch::new(&folder, "work") {
        Ok(folder) => folder,
        Err(error) => return fail(error, Verdict::BadUse),
    };
    let datagrams = args.datagrams.into();
    let commands =
        Commands { members, clients: clients.into(), count, value: value.into(), datagrams };
    let cost = match measure(&commands, folder.path()) {
        Ok(cost) => cost,
        Err(error) => return fail(error, Verdict::NotDone),
    };
    if args.json {
        json(&Json { members, clients, value, datagrams, cost });
        return Verdict::Holds;
    }
    let headings = ["members", "clients", "bytes", "puts", "members us", "clients us", "datagrams"];
    let mut lines = table(headings, &[0, 1, 2, 3, 4, 5, 6]);
    lines.add_row([
        members.to_string(),
        grouped(clients),
        grouped(value),
        grouped(cost.puts),
        format!("{:.2}", cost.members_us),
        format!("{:.2}", cost.clients_us),
        format!("{:.2}", cost.datagrams),
    ]);
    say(lines);
    say("us: of all members and all clients, for each put, with the time that journals take.");
    Verdict::Holds
}
