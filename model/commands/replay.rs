//! `synod replay`: replays the recorded steps of members, and judges them.

use std::path::PathBuf;

use clap::Parser;

use crate::cli::bytes::for_shell;
use crate::cli::config::ConfigFile;
use crate::cli::output::{Exit, Verdict, fail_by, grouped, json, say, table, warn};
use crate::model::simulation::replay::{Replayed, replay};

/// Replay the recordings of members that ran with --record, and judge each step.
///
/// Each step must have the same effects as when it was recorded, must satisfy the properties of `synod check`, and must
/// be an action of the specification that `synod prove` proves. If the recordings of some members are missing, the
/// replay assumes that the messages of these members are true.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod node n1 --record recordings      and the same for the other members
  synod replay recordings
  synod replay from-n1 from-n2 from-n3   of members on several machines")]
pub(crate) struct Args {
    /// The folders with the recordings.
    #[arg(required = true, value_name = "FOLDER")]
    folders: Vec<PathBuf>,
    #[command(flatten)]
    file: ConfigFile,
    /// Print one line of JSON instead of a table.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args) -> Exit {
    let config = args.file.read().map_err(fail_by(Verdict::BadUse))?;
    let replayed = replay(&config, &args.folders).map_err(fail_by(Verdict::BadUse))?;
    if args.json {
        json(&replayed);
    } else {
        show(&replayed);
        let folders: Vec<_> = args.folders.iter().map(|it| for_shell(it.display())).collect();
        let (folders, file) = (folders.join(" "), args.file.option());
        warn(format_args!("\nSee it: synod explore --replay {folders}{file}"));
    }
    Ok(Verdict::from(replayed.failure.is_none()))
}

fn show(replayed: &Replayed) {
    let mut lines = table(["replay", ""], &[1]);
    let rows = [
        ("lives of roles", replayed.lives),
        ("steps", replayed.steps),
        ("acts judged", replayed.acts_judged),
        ("messages of roles without a recording, taken for true", replayed.trusted),
    ];
    for (name, count) in rows {
        lines.add_row([name.to_owned(), grouped(count)]);
    }
    say(lines);
    if let Some(failure) = &replayed.failure {
        say("");
        replayed.words.iter().for_each(say);
        say(format_args!("\nThis must not be: {failure}"));
    }
}
