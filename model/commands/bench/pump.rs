//! `synod bench pump`: measures how many messages of a burst are lost, depending on which thread reads the socket.

use std::io;
use std::time::Duration;

use clap::Parser;
use serde::Serialize;

use crate::cli::output::{Bars, Verdict, fail, grouped, json, say, table};
use crate::model::lab::burst::{Burst, Delivery, WAYS, Way};

/// Send bursts of messages to one actor, and count the lost messages.
///
/// The messages go over UDP with a separate reader thread, over UDP without a separate reader thread, and over TCP. A
/// thread sends messages over the loopback interface as fast as it can, while the actor spends --work microseconds on
/// each message. UDP drops messages when the socket buffer and the reader's queue are full. TCP makes the sender wait.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod bench pump
  synod bench pump --messages 20000 --work 10 --json")]
pub(crate) struct Args {
    /// The numbers of messages in a burst.
    #[arg(long, value_delimiter = ',', default_values_t = [1_000, 10_000, 100_000, 1_000_000],
        value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    messages: Vec<u64>,
    /// The size of each message, in bytes.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=32_768))]
    size: u16,
    /// The time that the actor spends on each message, in microseconds.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(..=1_000_000))]
    work: u32,
    /// Print one line of JSON instead of a table.
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Json {
    size: u16,
    work_us: u32,
    bursts: Vec<Delivery>,
}

pub(super) fn run(args: &Args) -> Verdict {
    let (size, work) = (usize::from(args.size), Duration::from_micros(u64::from(args.work)));
    let bar = Bars::new(!args.json).add("bursts", Some((args.messages.len() * WAYS.len()) as u64));
    let bursts = args.messages.iter().map(|&messages| Burst { messages, size, work });
    let each = bursts.flat_map(|burst| WAYS.map(|way| (burst, way)));
    let outcomes = each.map(|(burst, way)| burst.run(way).inspect(|_| bar.inc(1)));
    let outcomes = outcomes.collect::<io::Result<Vec<Delivery>>>();
    bar.finish_and_clear();
    match outcomes {
        Err(error) => fail(format_args!("cannot use the network: {error}"), Verdict::NotDone),
        Ok(bursts) => {
            if args.json {
                json(&Json { size: args.size, work_us: args.work, bursts });
            } else {
                show(&bursts);
            }
            Verdict::Holds
        }
    }
}

fn show(bursts: &[Delivery]) {
    let mut rows = table(["messages", "way", "handled", "lost", "ms"], &[0, 2, 3, 4]);
    for Delivery { way, sent, handled, ms } in bursts {
        let way = match way {
            Way::Alone => "UDP, read by the actor",
            Way::Reader => "UDP, read by two threads",
            Way::Tcp => "TCP",
        };
        let lost = format!("{:.1} %", (sent - handled) as f64 * 100.0 / *sent as f64);
        rows.add_row([grouped(*sent), way.to_owned(), grouped(*handled), lost, format!("{ms:.1}")]);
    }
    say(rows);
}
