//! `synod bench quorums`: compares quorum sizes by their speed, and by the number of failures that they tolerate.

use std::path::PathBuf;

use clap::Parser;

use crate::cli::output::{Bars, Verdict, fail, grouped, json, say, table};
use crate::model::lab::ExperimentError;
use crate::model::lab::bench::{Experiment, Pace, Row, Sizes};

/// Compare quorum sizes: majorities, fewer votes, and "read one, write all".
///
/// The command measures each choice with all members running, and with some members down. Each member is a process on
/// the loopback interface, and syncs to disk. A cluster that gives no answer for three seconds counts as stopped.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod bench quorums
  synod bench quorums --members 3 --commands 50000 --json")]
pub(crate) struct Args {
    /// The number of members, each with a leader and an acceptor.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(3..=9))]
    members: u16,
    /// The number of clients, each with one request in flight at a time.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=4096))]
    clients: u16,
    /// The number of puts for each set of running members.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    commands: u64,
    /// The folder for journals during the measurement. By default, the journals are in the system's temporary folder.
    #[arg(long)]
    data: Option<PathBuf>,
    /// Print one line of JSON instead of a table.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &Args) -> Verdict {
    let experiment = Experiment {
        members: args.members,
        clients: usize::from(args.clients),
        commands: args.commands,
        data: args.data.clone().unwrap_or_else(std::env::temp_dir),
    };
    let choices = Sizes::of(args.members);
    let bar = Bars::new(!args.json).add("clusters", Some(choices.len() as u64));
    let rows = choices.into_iter().map(|sizes| experiment.run(sizes).inspect(|_| bar.inc(1)));
    let rows = rows.collect::<Result<Vec<Row>, ExperimentError>>();
    bar.finish_and_clear();
    match rows {
        Err(error) => fail(error, Verdict::NotDone),
        Ok(rows) => {
            if args.json {
                json(&rows);
            } else {
                show(&rows);
            }
            Verdict::Holds
        }
    }
}

fn show(rows: &[Row]) {
    let headings =
        ["promises", "votes", "all up", "one down", "two down", "primary down", "median, all up"];
    let mut lines = table(headings, &[0, 1, 2, 3, 4, 5, 6]);
    lines.may_leave_out(&[6]);
    let pace = |pace: Option<Pace>| match pace {
        Some(pace) => format!("{}/s", grouped(pace.commands_per_s as u64)),
        None => "stops".to_owned(),
    };
    for Row { sizes, all_up, one_down, two_down, primary_down } in rows {
        let median = all_up.map_or(String::new(), |pace| format!("{} us", grouped(pace.p50_us)));
        lines.add_row([
            sizes.phase1.to_string(),
            sizes.phase2.to_string(),
            pace(*all_up),
            pace(*one_down),
            pace(*two_down),
            pace(*primary_down),
            median,
        ]);
    }
    say(lines);
    say("Puts answered per second. A command is chosen once so many acceptors have voted for it.");
}
