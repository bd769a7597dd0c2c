//! With ten times the keys, watchers or connections, a member needs about ten times the memory. Its processor time is
//! only printed.

use std::ops::Range;
use std::time::Duration;

use rustix::process::{Resource, getrlimit, setrlimit};
use synod_etcd::api::*;
use synod_etcd::client::Stream;
use tokio::task::JoinSet;

use crate::common::cluster::*;
use crate::common::*;
use crate::load::{fill, open};
use crate::timing::{median, rounds};

/// Each item of the larger job may need this many times as much memory. Growth with the square would give 10.
const MAX_GROWTH: f64 = 2.0;

/// Otherwise a small job would fit into memory that the allocator has kept from the start, and seem to need none.
const EXACT_MEMORY: [(&str, &str); 2] =
    [("MIMALLOC_ALLOW_THP", "0"), ("MIMALLOC_PURGE_DELAY", "0")];

const WATCHERS_OF_STREAM: usize = 2_500;

#[derive(Clone, Copy, Debug)]
enum Job {
    /// Writes keys, and lists them.
    Keys,
    /// Creates watchers, and gives each an event.
    Watchers,
    /// Opens connections, and watches a key on each, which then changes.
    Connections,
}

fn key(number: usize) -> String {
    format!("key{number:08}")
}

/// Opens a stream with a watcher for each of these keys, and waits until all are created.
async fn watch(etcd: &Etcd, numbers: Range<usize>) -> Stream {
    let watcher = |number| WatchCreateRequest { key: bytes(&key(number)), ..default() };
    let mut stream = open(etcd, numbers.clone().map(watcher)).await;
    for _ in numbers {
        assert!(next(&mut stream).await.created);
    }
    stream
}

async fn read_events(mut stream: Stream, count: usize) -> Stream {
    for _ in 0..count {
        assert_eq!(next(&mut stream).await.events.len(), 1);
    }
    stream
}

impl Job {
    /// Returns the streams that must stay open while the memory is measured.
    async fn run(self, cluster: &Cluster, count: usize) -> Vec<Stream> {
        let etcd = cluster.client(0).await;
        let mut streams = Vec::new();
        match self {
            Job::Keys => {}
            Job::Watchers => {
                for first in (0..count).step_by(WATCHERS_OF_STREAM) {
                    streams.push(watch(&etcd, first..first + WATCHERS_OF_STREAM).await);
                }
            }
            Job::Connections => {
                for number in 0..count {
                    streams.push(watch(&cluster.client(0).await, number..number + 1).await);
                }
            }
        }
        let each = count.checked_div(streams.len()).unwrap_or(0);
        // One stream may fall behind the others, and h2 ends a connection on which too many small frames stay unread.
        let readers: JoinSet<_> = streams.into_iter().map(|it| read_events(it, each)).collect();
        fill(&etcd, count, |number| put(&key(number), [7; 64])).await;
        let streams = readers.join_all().await;
        assert_eq!(etcd.range(get_all()).await.unwrap().kvs.len(), count);
        streams
    }

    /// Returns the median of the processor time, and the megabytes by which the member has grown in the last round.
    async fn measure(self, count: usize) -> (Duration, u64) {
        let mut times = Vec::new();
        let mut grown = 0;
        for _ in 0..rounds() {
            let mut cluster = Cluster::empty(1, &[]).for_peers();
            cluster.variables = EXACT_MEMORY.into();
            cluster.start_all().await;
            let time = cluster.processor_time(0);
            let memory = cluster.memory(0, "RssAnon");
            let _streams = self.run(&cluster, count).await;
            times.push(cluster.processor_time(0) - time);
            grown = cluster.memory(0, "RssAnon").saturating_sub(memory);
        }
        (median(times), grown)
    }
}

#[tokio::test]
async fn memory_grows_no_faster_than_the_job() {
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files).unwrap();
    for (job, count) in [(Job::Keys, 50_000), (Job::Watchers, 10_000), (Job::Connections, 800)] {
        let (time, memory) = job.measure(count).await;
        let (more_time, more_memory) = job.measure(10 * count).await;
        println!(
            "{job:?}: {count} take {time:.2?} and {memory} MB, ten times as many {more_time:.2?} and {more_memory} MB"
        );
        assert!(more_memory as f64 <= 10.0 * MAX_GROWTH * memory as f64);
    }
}
