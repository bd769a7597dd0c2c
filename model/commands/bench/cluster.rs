//! `synod bench cluster`: measures clusters of processes.

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use indicatif::ProgressBar;
use serde::Serialize;

use super::datagrams::DatagramArgs;
use super::plot::{Panel, plot};
use crate::cli::output::{Bars, Verdict, fail, grouped, json, say, table};
use crate::load::{KEYS, LONGEST, Load};
use crate::model::commands::output_file::NewFile;
use crate::model::lab::bench::{Bench, Report, run as measure};
use crate::model::lab::processes::ExperimentError;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Measure clusters on this machine: puts per second, latencies, and the cost of a put.
///
/// Measures a cluster for each combination of --members, --clients and --value. Each member is a process on the
/// loopback interface, and syncs to disk. As between machines, datagrams have tags and at most 1,232 bytes. A put is
/// answered once a quorum of acceptors has it on disk, and does not return the old value. Before the measurement, a
/// warm-up sends a tenth of the number of measured puts. After the measurement, all members are killed and restarted.
/// After the restart, the command checks that each member has applied every answered put exactly once.
///
/// Each client has one request in flight at a time. All clients share one socket, so that one datagram can carry the
/// requests of many clients. With --independent, each client has its own socket, like clients on different machines.
/// With --rate, clients send at a fixed rate, even if answers are late. With --rate, each latency starts at the time at
/// which the put was due, so a pause of the cluster counts for all puts that were due during the pause.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod bench cluster
  synod bench cluster --clients 64 --independent --rounds 5
  synod bench cluster --clients 1024 --rate 20000
  synod bench cluster --members 3,5,7,9 --clients 256 --plot members.svg
  synod bench cluster --clients 1024 --data /dev/shm     without a disk to wait for")]
pub(crate) struct Args {
    /// The numbers of clients, each with one request in flight at a time.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 64, 1024],
        value_parser = clap::value_parser!(u16).range(1..=4096))]
    clients: Vec<u16>,
    /// The sizes of the values, in bytes.
    #[arg(long, value_delimiter = ',', default_values_t = [64],
        value_parser = clap::value_parser!(u16).range(1..=LONGEST as i64))]
    value: Vec<u16>,
    /// The numbers of members, each with a leader and an acceptor.
    #[arg(long, value_delimiter = ',', default_values_t = [3],
        value_parser = clap::value_parser!(u16).range(1..=9))]
    members: Vec<u16>,
    /// The number of puts for each measurement. By default, each client sends 5,000 puts, but all clients together send
    /// no more than 200,000.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    commands: Option<u64>,
    /// Give each client its own socket.
    #[arg(long)]
    independent: bool,
    /// Send this many puts per second, as long as clients are free.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    rate: Option<u32>,
    #[command(flatten)]
    datagrams: DatagramArgs,
    /// Repeat all measurements this many times, and show the median.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=99))]
    rounds: u16,
    /// The folder for journals during the measurement, on the disk to measure. By default, the journals are in the
    /// system's temporary folder.
    #[arg(long)]
    data: Option<PathBuf>,
    /// The SVG file for a chart of the puts per second and the latencies.
    #[arg(long)]
    plot: Option<PathBuf>,
    /// Print one line of JSON instead of a table.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct Json {
    rounds: u16,
    clusters: Vec<Report>,
}

/// Runs the measurements that the options describe.
pub(super) fn run(args: &Args) -> Verdict {
    let drawing = match args.plot.as_deref().map(NewFile::at).transpose() {
        Ok(drawing) => drawing,
        Err(error) => return fail(error, Verdict::BadUse),
    };
    let benches = benches(args);
    let puts: u64 = benches.iter().map(|bench| bench.load.commands).sum();
    let bar = Bars::new(!args.json).add("puts", Some(puts * u64::from(args.rounds)));
    let measured = measure_all(&benches, args.rounds, &bar);
    bar.finish_and_clear();
    let clusters = match measured {
        Ok(clusters) => clusters,
        Err(error) => return fail(error, Verdict::NotDone),
    };
    let drawn = drawing.map_or(Ok(()), |file| {
        file.write(&draw(&clusters).map_err(|error| format!("cannot draw: {error}"))?)
    });
    let are_sound = clusters.iter().all(|report| report.verified);
    if args.json {
        json(&Json { rounds: args.rounds, clusters });
    } else {
        show(&clusters);
    }
    match drawn {
        Ok(()) => Verdict::from(are_sound),
        Err(error) => fail(error, Verdict::NotWritten),
    }
}

fn benches(args: &Args) -> Vec<Bench> {
    let data = args.data.clone().unwrap_or_else(std::env::temp_dir);
    let mut all = Vec::new();
    for &members in &args.members {
        for &clients in &args.clients {
            for &value in &args.value {
                let usual = (5_000 * u64::from(clients)).min(200_000);
                let load = Load {
                    reads: false,
                    clients: usize::from(clients),
                    independent: args.independent,
                    commands: args.commands.unwrap_or(usual),
                    value: usize::from(value),
                    keys: KEYS,
                    rate: args.rate,
                    patience: TIMEOUT,
                };
                all.push(Bench {
                    load,
                    members,
                    datagrams: args.datagrams.into(),
                    data: data.clone(),
                });
            }
        }
    }
    all
}

/// Runs all benchmarks one after another, repeats this series in each round, and returns the median report of each
/// benchmark. If a benchmark lost commands in any round, the function returns the report of that round instead of the
/// median report.
fn measure_all(
    benches: &[Bench],
    rounds: u16,
    bar: &ProgressBar,
) -> Result<Vec<Report>, ExperimentError> {
    let mut all: Vec<Vec<Report>> = benches.iter().map(|_| Vec::new()).collect();
    let is_shown = !bar.is_hidden();
    for _ in 0..rounds {
        for (bench, reports) in benches.iter().zip(&mut all) {
            reports.push(measure(bench, |_| {
                if is_shown {
                    bar.inc(1)
                }
            })?);
        }
    }
    let median = |mut reports: Vec<Report>| {
        reports.sort_by(|one, other| {
            let pace = |report: &Report| (report.verified, report.load.commands_per_s);
            pace(one).partial_cmp(&pace(other)).unwrap_or(std::cmp::Ordering::Equal)
        });
        let is_sound = reports.first().is_some_and(|report| report.verified);
        let middle = if is_sound { (reports.len() - 1) / 2 } else { 0 };
        reports.into_iter().nth(middle)
    };
    Ok(all.into_iter().filter_map(median).collect())
}

fn show(clusters: &[Report]) {
    let headings = [
        "members",
        "clients",
        "sockets",
        "bytes",
        "puts/s",
        "p50 us",
        "p99 us",
        "p99.9 us",
        "processor us",
        "syncs/s",
        "first us",
        "last us",
        "restart ms",
        "verified",
    ];
    let mut lines = table(headings, &[0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12]);
    lines.may_leave_out(&[9, 2, 12, 10, 11]);
    for report in clusters {
        let load = &report.load;
        lines.add_row([
            report.members.to_string(),
            grouped(load.clients),
            grouped(load.sockets),
            grouped(report.value),
            grouped(load.commands_per_s as u64),
            grouped(load.latency_us.p50),
            grouped(load.latency_us.p99),
            grouped(load.latency_us.p999),
            report.processor_us.map_or("-".to_owned(), |us| format!("{us:.1}")),
            grouped(report.syncs_per_s as u64),
            format!("{:.1}", report.first_us),
            format!("{:.1}", report.last_us),
            format!("{:.0}", report.restart_ms),
            if report.verified { "yes" } else { "NO" }.to_owned(),
        ]);
    }
    say(lines);
    say(
        "processor: of all members, for each put. first, last: the time for each put, over up to 10,000 of them.",
    );
    for report in clusters {
        if let Some(problem) = &report.problem {
            say(format_args!("{problem}; the members' files are in {}", report.folder.display()));
        }
    }
}

type Size = fn(&Report) -> usize;

fn draw(clusters: &[Report]) -> Result<String, Box<dyn std::error::Error>> {
    let sizes: [(&str, Size); 3] = [
        ("members", |it| it.members.into()),
        ("clients", |it| it.load.clients),
        ("bytes", |it| it.value),
    ];
    // Labels show only parameters that differ.
    let varies = |of: Size| clusters.windows(2).any(|it| it.first().map(of) != it.last().map(of));
    let sizes: Vec<_> = sizes.into_iter().filter(|(_, of)| varies(*of)).collect();
    let names: Vec<&str> = sizes.iter().map(|(name, _)| *name).collect();
    let by = if names.is_empty() { String::new() } else { format!(", by {}", names.join(" and ")) };
    let label = |x: &u32| {
        let values = |it: &Report| {
            sizes.iter().map(|(_, of)| of(it).to_string()).collect::<Vec<_>>().join(" ")
        };
        clusters.get(*x as usize).map_or(String::new(), values)
    };
    let line = |of: fn(&Report) -> f64| (0..).zip(clusters.iter().map(of)).collect();
    let panels = [
        Panel {
            title: format!("puts per second{by}"),
            range: 1e1..1e7,
            lines: vec![("puts", line(|it| it.load.commands_per_s))],
        },
        Panel {
            title: format!("latency in us{by}"),
            range: 1e1..1e7,
            lines: vec![
                ("median", line(|it| it.load.latency_us.p50 as f64)),
                ("99.9 of 100", line(|it| it.load.latency_us.p999 as f64)),
            ],
        },
    ];
    plot(&panels, 2, 480, 310, &label)
}
