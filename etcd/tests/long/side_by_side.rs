//! Runs one load on three members of etcd and on three of synod-etcd, and prints their figures as a table.
//!
//! Both start with the same options, on one disk, with TLS to clients and between members. Each round gets new clusters,
//! and the two take turns.

use crate::common::cluster::{Cluster, PROGRAM};
use crate::setting;
use crate::timing::median;

pub const MEMBERS: usize = 3;
const OPTIONS: &[&str] = &["--quota-backend-bytes=8000000000"];

/// What a round has measured, with the name of each number.
pub type Figures = Vec<(&'static str, f64)>;

/// Returns the median of the rounds, with the lowest and the highest.
fn with_spread(rounds: impl Iterator<Item = f64>) -> String {
    let rounds: Vec<f64> = rounds.collect();
    let lowest = rounds.iter().copied().fold(f64::INFINITY, f64::min);
    let highest = rounds.iter().copied().fold(0.0, f64::max);
    let median = median(rounds);
    let decimals = match median {
        ..10.0 => 2,
        ..100.0 => 1,
        _ => 0,
    };
    format!("{median:.decimals$} ({lowest:.decimals$} to {highest:.decimals$})")
}

fn empty() -> Cluster {
    Cluster::empty(MEMBERS, OPTIONS).with_tls()
}

/// `SYNOD_PROGRAM` takes the place of the synod-etcd that cargo has built for the test.
pub fn of_synod_etcd() -> Cluster {
    let program = std::env::var("SYNOD_PROGRAM").unwrap_or_else(|_| PROGRAM.to_owned());
    empty().for_peers().with_program(&program)
}

pub struct Table {
    rounds: u64,
    /// Another build of synod-etcd, which takes the place of etcd.
    baseline: Option<String>,
}

impl Table {
    /// Reads `SYNOD_ROUNDS` and `SYNOD_BASELINE`, and prints the heading.
    pub fn begin(default_rounds: u64) -> Self {
        let baseline = std::env::var("SYNOD_BASELINE").ok();
        let peer = if baseline.is_some() { "baseline" } else { "etcd" };
        println!("\n| load | figure | {peer} | synod-etcd | ratio |");
        println!("| --- | --- | ---: | ---: | ---: |");
        Table { rounds: setting("SYNOD_ROUNDS", default_rounds), baseline }
    }

    fn peer(&self) -> Cluster {
        match &self.baseline {
            Some(program) => empty().for_peers().with_program(program),
            None => empty().for_etcd(),
        }
    }

    /// Runs all rounds of a load, and prints a row for each of its figures. `SYNOD_LOAD` picks the loads whose names
    /// contain it.
    pub async fn compare(&self, name: &str, load: impl AsyncFn(&Cluster) -> Figures) {
        if std::env::var("SYNOD_LOAD").is_ok_and(|wanted| !name.contains(&wanted)) {
            return;
        }
        let measure = async |mut cluster: Cluster| {
            cluster.start_all().await;
            load(&cluster).await
        };
        let mut rounds = Vec::new();
        for _ in 0..self.rounds {
            let theirs = measure(self.peer()).await;
            let ours = measure(of_synod_etcd()).await;
            rounds.push((theirs, ours));
        }
        for (row, (figure, _)) in rounds[0].0.iter().enumerate() {
            let pairs = || rounds.iter().map(|(theirs, ours)| (theirs[row].1, ours[row].1));
            println!(
                "| {} | {figure} | {} | {} | {} |",
                if row == 0 { name } else { "" },
                with_spread(pairs().map(|(theirs, _)| theirs)),
                with_spread(pairs().map(|(_, ours)| ours)),
                with_spread(pairs().map(|(theirs, ours)| ours / theirs)),
            );
        }
    }
}
