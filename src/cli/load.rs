//! `synod load`: measures the throughput and the latencies of a running cluster.

use std::time::Duration;

use clap::Parser;

use super::config::{ConfigFile, seconds};
use super::output::{Bars, Exit, Verdict, fail, fail_by, grouped, json, say, table, warn};
use crate::load::{
    KEYS, LONGEST, Load, LoadError, LoadReport, MAX_LARGE_VALUE, run as put_load, run_open_loop,
};

/// Put load on a running cluster, and measure its throughput and latencies.
///
/// Each client puts one value after another. The keys begin with synod-load/, and stay in the store. By default, all
/// clients share one socket, so that one datagram can carry the requests or answers of many clients. With
/// --independent, each client has a socket of its own, like clients on different machines.
///
/// With --open-loop, puts are sent at the given rate even if the cluster cannot keep up. Those that have no answer after
/// --timeout are given up, and the load goes on.
///
/// The exit code is 0 if all puts were done, 1 if some puts were not done, 3 if the outcome of some puts is unknown,
/// and 4 if no put was done.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod load --config local/cluster.toml
  synod load --clients 16 --independent --commands 20000 --value 1000 --json
  synod load --open-loop --rate 500000 --commands 2000000 --timeout 1")]
pub(super) struct Args {
    #[command(flatten)]
    file: ConfigFile,
    /// The number of clients. Each client has one request at a time.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=1024))]
    clients: u16,
    /// Give each client a socket of its own.
    #[arg(long)]
    independent: bool,
    /// Read the keys instead of writing them.
    #[arg(long)]
    reads: bool,
    /// The number of puts or reads.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    commands: u64,
    /// The size of each value, in bytes. The key-value store takes about 32,000. With --open-loop, it may be up to 10 MiB,
    /// for a state machine that takes large commands.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=MAX_LARGE_VALUE as i64))]
    value: u32,
    /// The number of keys. The puts write to the keys in turn.
    #[arg(long, default_value_t = KEYS, value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    keys: u64,
    /// Send this many puts per second, as long as a client is free. With --rate, the latency of a put is measured from
    /// the time at which the put was due. Without --rate, each client sends its next put as soon as its last put is
    /// answered.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    rate: Option<u32>,
    /// Keep to --rate without waiting for answers, as one client with many requests at a time.
    #[arg(long, requires = "rate", conflicts_with_all = ["clients", "independent"])]
    open_loop: bool,
    /// Give up after this many seconds without an answer.
    #[arg(long, default_value_t = 5.0, value_parser = seconds)]
    timeout: f64,
    /// Print one line of JSON instead of a table.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &Args) -> Exit {
    let value = args.value as usize;
    if value > LONGEST && !args.open_loop {
        let words = format!("--value can be at most {LONGEST}, except with --open-loop");
        return Err(fail(words, Verdict::BadUse));
    }
    let config = args.file.read_for_client().map_err(fail_by(Verdict::BadUse))?;
    let load = Load {
        clients: usize::from(args.clients),
        independent: args.independent,
        commands: args.commands,
        reads: args.reads,
        value,
        keys: args.keys,
        rate: args.rate,
        patience: Duration::from_secs_f64(args.timeout),
    };
    let what = if args.reads { "reads" } else { "puts" };
    let bar = Bars::new(!args.json).add(what, Some(args.commands));
    let report = match args.rate {
        Some(rate) if args.open_loop => {
            run_open_loop(&load, rate, &config, |due| bar.set_position(due))
        }
        _ => put_load(&load, &config, |_| bar.inc(1)),
    };
    bar.finish_and_clear();
    let report = report.map_err(|error| match error {
        LoadError::TooLong(_) => fail(error, Verdict::BadUse),
        _ => fail(error, Verdict::NotDone),
    })?;
    if args.json {
        json(&report);
    } else {
        show(&report, what, args.open_loop);
    }
    Ok(judge(&report))
}

fn judge(report: &LoadReport) -> Verdict {
    let LoadReport { done, not_done, unknown, not_asked, .. } = *report;
    if not_done + unknown + not_asked > 0 {
        let why = report.refused.as_deref();
        let why = why.unwrap_or("no answers came in time; synod status says who is up");
        warn(format_args!(
            "synod: of the puts, {} were not done, of {} the outcome is unknown, and {} were not asked for, since \
             {why}",
            grouped(not_done),
            grouped(unknown),
            grouped(not_asked)
        ));
    }
    match (done, unknown, not_done + not_asked) {
        (_, 1.., _) => Verdict::Unknown,
        (0, ..) => Verdict::NotDone,
        (_, _, others) => (others == 0).into(),
    }
}

fn show(report: &LoadReport, what: &str, is_open_loop: bool) {
    let clients = if is_open_loop { "clients" } else { "clients, one request each at a time" };
    let mut lines = table(["load", ""], &[1]);
    let micros = |us: u64| format!("{} us", grouped(us));
    let rows = [
        (&*format!("{what} done"), grouped(report.done)),
        ("not done", grouped(report.not_done)),
        ("outcome unknown", grouped(report.unknown)),
        (clients, grouped(report.clients)),
        ("sockets", grouped(report.sockets)),
        ("seconds", format!("{:.2}", report.seconds)),
        (&*format!("{what} per second"), grouped(report.commands_per_s as u64)),
        ("latency, median", micros(report.latency_us.p50)),
        ("latency, 90 of 100", micros(report.latency_us.p90)),
        ("latency, 99 of 100", micros(report.latency_us.p99)),
        ("latency, 999 of 1,000", micros(report.latency_us.p999)),
        ("latency, longest", micros(report.latency_us.max)),
    ];
    for (name, value) in rows {
        lines.add_row([name.to_owned(), value]);
    }
    say(lines);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::Latency;

    #[test]
    fn the_verdict_is_of_all_puts() {
        let judged = |done, not_done, unknown, not_asked| {
            let latency_us = Latency::default();
            let (clients, sockets, seconds, commands_per_s) = (1, 1, 1.0, 1.0);
            judge(&LoadReport {
                clients,
                sockets,
                done,
                not_done,
                unknown,
                not_asked,
                refused: None,
                seconds,
                commands_per_s,
                latency_us,
            })
        };
        assert_eq!(judged(9, 0, 0, 0), Verdict::Holds);
        assert_eq!(judged(9, 1, 0, 0), Verdict::Fails);
        assert_eq!(judged(0, 9, 0, 0), Verdict::NotDone);
        assert_eq!(judged(8, 0, 1, 4), Verdict::Unknown);
        assert_eq!(judged(0, 0, 1, 4), Verdict::Unknown);
    }
}
