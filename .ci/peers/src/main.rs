//! Loads another replicated log with commands of 64 bytes, and prints what `synod load --json` would.

mod omni;

use std::time::Duration;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const WARM_UP: Duration = Duration::from_millis(500);
const MEASURED: Duration = Duration::from_secs(1);

fn main() -> Result<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let mut latencies = match &words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["omnipaxos", clients] => omni::load(clients.parse()?)?,
        _ => return Err("usage: peers omnipaxos CLIENTS".into()),
    };
    latencies.sort_unstable();
    let median = latencies.get(latencies.len() / 2).ok_or("nothing was answered")?;
    let (rate, micros) =
        (latencies.len() as f64 / MEASURED.as_secs_f64(), median.as_secs_f64() * 1e6);
    println!(r#"{{"commands_per_s": {rate}, "latency_us": {{"p50": {micros}}}}}"#);
    Ok(())
}
