//! `synod chaos`: runs a real cluster under load, injects faults, and judges the answers to clients.

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use serde::Serialize;
use synod_paxos::Limits;

use super::output_file::HistoryFile;
use crate::cli::bytes::for_shell;
use crate::cli::output::{Bars, Exit, Verdict, fail, fail_by, grouped, json, say, table};
use crate::config::ClusterConfig;
use crate::env::Environment;
use crate::model::lab::chaos::workload::StoreWorkload;
use crate::model::lab::chaos::{Chaos, Report};
use crate::model::lab::cleanup::Scratch;
use crate::model::lab::member::Program;
use crate::model::lab::processes::ExperimentError;
use crate::model::simulation::cluster::traced::TraceLevel;
use crate::model::simulation::replay::Replay;

/// Kill, pause and cut off members of a real cluster under load, and check the answers that its clients get.
///
/// Each member is a process, with both roles as far as their numbers allow. Each round kills some processes with
/// `kill -9`: a minority of the acceptors, and at most half of the leaders. Some rounds also pause other processes for
/// a while, or make links between members lose datagrams. In some rounds, an operator makes a mistake with a member
/// that is down. The operator may, for example, use another configuration file, or an older copy of the data directory.
/// After an operator's mistake, the member must refuse to start.
///
/// At the end, no acknowledged command may be lost, and no command may be applied twice. All leaders must have the same
/// log, and the answers to clients must be linearizable. Members record all inputs to their actors. After each round,
/// the command replays the recorded steps and judges them, as `synod replay` does.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod chaos
  synod chaos --rounds 200 --seed 7
  synod chaos --rounds 20 --acceptors 5 --json
  synod chaos --snapshot 6000
  synod chaos --history history.edn")]
pub(crate) struct Args {
    /// The number of rounds.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
    rounds: u64,
    /// The seed of the fault schedule. By default, the seed is random. Two runs with the same seed still differ,
    /// because the operating system decides when datagrams arrive.
    #[arg(long)]
    seed: Option<u64>,
    /// The number of leaders.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(2..=9))]
    leaders: u16,
    /// The number of acceptors.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(3..=9))]
    acceptors: u16,
    /// The number of clients that send requests at the same time.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..=64))]
    clients: u64,
    /// The number of keys that clients use.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// The total size of new commands after which a leader makes a snapshot, in bytes. After making a snapshot, the
    /// leader deletes the commands that the snapshot covers. If a leader restarts from a snapshot, its steps are not
    /// judged one by one.
    #[arg(long, value_name = "BYTES", default_value_t = Limits::default().snapshot, value_parser = clap::value_parser!(u64).range(1..=1 << 40))]
    snapshot: u64,
    /// The folder for the members' files during the run. By default, the files are in the system's temporary folder.
    #[arg(long)]
    data: Option<PathBuf>,
    /// Write all client requests and their outcomes to this file, for other checkers. The file contains EDN for
    /// Jepsen's checker Knossos if its name ends with .edn, and otherwise lines of JSON.
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
    /// Print one line of JSON instead of a table.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args) -> Exit {
    let history = args
        .history
        .as_deref()
        .map(HistoryFile::at)
        .transpose()
        .map_err(fail_by(Verdict::BadUse))?;
    let chaos = Chaos {
        rounds: args.rounds,
        seed: args.seed.unwrap_or_else(|| fastrand::u64(..1_000_000)),
        leaders: args.leaders,
        acceptors: args.acceptors,
        clients: args.clients,
        snapshot: args.snapshot,
        data: args.data.clone().unwrap_or_else(std::env::temp_dir),
    };
    let recordings = Scratch::new(&chaos.data, "recordings")
        .map_err(|error| fail(format_args!("cannot make a folder: {error}"), Verdict::NotDone))?;
    let bar = Bars::new(!args.json).add("rounds", Some(args.rounds));
    let workload = StoreWorkload::new(args.keys);
    let mut steps = Steps { folder: recordings.path().to_owned(), replay: None };
    let report = std::env::current_exe().map_err(ExperimentError::Program).and_then(|own| {
        let program = Program::synod(own).recording_in(recordings.path());
        chaos.run_alone(program, &workload, |round, config| {
            round.into_iter().for_each(|round| bar.set_position(round));
            // Members write their recordings at different times. A step that is recorded after this moment may depend
            // on a message that another member has not recorded yet.
            let now = Environment::system().since_1970();
            steps.judge(config, round.map(|_| now))
        })
    });
    bar.finish_and_clear();
    let report = report.map_err(fail_by(Verdict::NotDone))?;
    let (steps, trusted) = steps.judged();
    let judged = Judged { report, steps, trusted };
    if let Some(history) = history {
        history.write(&judged.report.exchanges).map_err(fail_by(Verdict::NotWritten))?;
    }
    if args.json {
        json(&judged);
    } else {
        show(&judged);
    }
    Ok(match judged.report.holds() {
        true => Verdict::Holds,
        false => explain(&judged.report, &chaos, args, recordings),
    })
}

/// Tells the user what the problem is and how to investigate it, and keeps the recordings that the members have made.
fn explain(report: &Report, chaos: &Chaos, args: &Args, recordings: Scratch) -> Verdict {
    let recordings = recordings.keep();
    let what = report.problem.as_deref().unwrap_or("see above");
    let again = format!(
        "synod chaos --rounds {} --seed {} --leaders {} --acceptors {} --clients {} --keys {} --snapshot {}",
        chaos.rounds,
        chaos.seed,
        chaos.leaders,
        chaos.acceptors,
        chaos.clients,
        args.keys,
        chaos.snapshot
    );
    let kept = report.folder.display();
    let recordings = for_shell(recordings.display());
    let file = for_shell(report.folder.join("cluster.toml").display());
    fail(
        format_args!(
            "{what}\nThe members' files and logs are in {kept}. The last steps of all members: synod replay \
             {recordings} --config {file}. The same again: {again}"
        ),
        Verdict::Fails,
    )
}

/// The replay of all members' recordings, which judges each step.
struct Steps {
    folder: PathBuf,
    replay: Option<Replay>,
}

#[derive(Serialize)]
struct Judged {
    #[serde(flatten)]
    report: Report,
    steps: u64,
    /// The number of messages that no recording explains.
    trusted: u64,
}

impl Steps {
    /// Replays and judges all steps recorded since the last call, up to the time `until`. Returns a description of the
    /// failure, if there is one.
    fn judge(&mut self, config: &ClusterConfig, until: Option<Duration>) -> Option<String> {
        let judged = match &mut self.replay {
            Some(replay) => replay.go_on(until).map(|replayed| replayed.failure.clone()),
            none => Replay::new(config, std::slice::from_ref(&self.folder), TraceLevel::Nothing)
                .and_then(|it| {
                    none.insert(it).go_on(until).map(|replayed| replayed.failure.clone())
                }),
        };
        judged.unwrap_or_else(|error| Some(error.to_string()))
    }

    fn judged(&self) -> (u64, u64) {
        let replayed = self.replay.as_ref().map(Replay::replayed);
        replayed.map_or((0, 0), |replayed| (replayed.steps, replayed.trusted))
    }
}

fn show(Judged { report, steps, trusted }: &Judged) {
    let mut lines = table(["chaos", ""], &[1]);
    let yes = |holds: bool| if holds { "yes" } else { "NO" }.to_owned();
    let millis = |ms: Option<f64>| ms.map_or("not measured".to_owned(), |ms| format!("{ms:.0} ms"));
    let failover = &report.failover_ms;
    let rows = [
        ("seed", report.seed.to_string()),
        ("rounds", grouped(report.rounds)),
        ("members killed", grouped(report.kills)),
        ("members stopped for a while", grouped(report.pauses)),
        ("rounds with a bad network", grouped(report.cuts)),
        ("mistakes of an operator, all refused", grouped(report.mistakes)),
        ("commands acknowledged", grouped(report.acknowledged)),
        ("commands that may have been done", grouped(report.unknown)),
        ("acknowledged and lost", grouped(report.lost)),
        ("applied twice", grouped(report.applied_twice)),
        ("steps of members, taken again and judged", grouped(*steps)),
        ("messages that no recording explains", grouped(*trusted)),
        ("linearizable", yes(report.linearizable)),
        ("histories equal", yes(report.histories_equal)),
        ("the primary was killed, and nothing else happened", grouped(failover.count)),
        ("from its end to the next request done, median", millis(failover.median)),
        ("the longest", millis(failover.max)),
    ];
    for (name, value) in rows {
        lines.add_row([name.to_owned(), value]);
    }
    say(lines);
}
