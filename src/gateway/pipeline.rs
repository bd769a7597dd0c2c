//! Decides when the commands of one connection are sent to the cluster, and when their time is up. It does no IO.
//!
//! The commands of a connection must take effect in order, and concurrent requests to a cluster need not. So a
//! connection has one request at a time: a batch of the commands of one [`RequestKind`] that have arrived in a row.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use synod_machine::batch::{BatchBuilder, KvResult};
use synod_machine::kv::Bytes;

use super::commands::{Cursors, Request, RequestKind};
use super::output::Output;
use super::resp::{Reply, TOO_LONG};
use super::time::ClusterTime;

/// No more input is read while the commands that wait take this much memory, in bytes.
const WINDOW: usize = 512 * 1024;

/// A pipeline may be longer than any cluster can do in the time. So it gets its time anew after so many answers.
const ROUND_TRIPS: u32 = 16;

/// After a refusal, so many `SET`s must succeed alone before writes share a request again.
const ALONE: usize = 256;

const LATE: &[u8] =
    b"-ERR not done: its time ran out behind earlier commands or unread replies\r\n";

/// What the pipelines of a gateway have in common.
#[derive(Debug)]
pub(super) struct Pipelines {
    timeout: Duration,
    pub(super) cursors: Cursors,
    pub(super) time: ClusterTime,
    unread: Arc<AtomicUsize>,
    /// The number of writes that are still sent alone.
    alone: AtomicUsize,
}

impl Pipelines {
    pub(super) fn new(timeout: Duration, cursors: Cursors) -> Self {
        let (time, unread, alone) = Default::default();
        Pipelines { timeout, cursors, time, unread, alone }
    }
}

/// A request for the cluster.
#[derive(Debug)]
pub(super) struct Question {
    pub(super) batch: BatchBuilder,
    pub(super) is_read: bool,
    pub(super) within: Duration,
}

/// Why a [`Question`] has no results, with the words for the client.
#[derive(Debug)]
pub(super) enum Failure {
    /// The request was never sent, so its commands may be tried one by one.
    Unsent(String),
    /// The store has no room. A copy of the request may still be applied, so none of its commands may be sent again.
    Full(String),
    Other(String),
}

#[derive(Debug)]
enum Step {
    Reply(Bytes),
    Ask { request: Request, is_resp3: bool, arrived: Instant },
}

impl Step {
    fn request(&self) -> Option<&Request> {
        match self {
            Step::Ask { request, .. } => Some(request),
            Step::Reply(_) => None,
        }
    }
}

#[derive(Debug)]
pub(super) struct Pipeline {
    shared: Arc<Pipelines>,
    pub(super) output: Output,
    /// The number of commands before the queue whose time ran out. Their replies are all the same, so a client that
    /// reads nothing until it has sent everything can go on sending, at no cost.
    late: u64,
    /// Each step with the memory that it takes.
    queue: VecDeque<(Step, usize)>,
    bytes: usize,
    /// The number of commands at the front of the queue that the cluster is being asked.
    asked: usize,
    /// The maximum number of commands in the next batch.
    most: usize,
    /// The number of answers since the last renewal, or since nothing was waiting.
    answers: u32,
    renewed: Option<Instant>,
    /// Since when input may have waited unread. It counts as arrived then, or each window of it would wait in turn.
    held: Option<Instant>,
    /// When the gateway was told to stop. No command has more time than one that arrived then.
    pub(super) stopped: Option<Instant>,
}

impl Pipeline {
    pub(super) fn new(shared: Arc<Pipelines>) -> Self {
        Pipeline {
            output: Output::new(Arc::clone(&shared.unread)),
            shared,
            late: 0,
            queue: VecDeque::new(),
            bytes: 0,
            asked: 0,
            most: usize::MAX,
            answers: 0,
            renewed: None,
            held: None,
            stopped: None,
        }
    }

    pub(super) fn wants_input(&self) -> bool {
        self.bytes < WINDOW
    }

    pub(super) fn is_done(&self) -> bool {
        self.queue.is_empty() && self.late == 0 && self.output.is_empty()
    }

    /// Ends a backlog once no more input waits. If its time is up, more of it may be on the way until the client reads.
    pub(super) fn catch_up(&mut self, now: Instant, has_input: impl FnOnce() -> bool) {
        let may_end = |held| now < self.too_late(held) || self.output.is_empty();
        if self.held.is_some_and(may_end) && self.wants_input() && !has_input() {
            self.held = None;
        }
    }

    pub(super) fn reply(&mut self, reply: &Reply, is_resp3: bool, now: Instant) {
        let mut bytes = Vec::new();
        reply.write(is_resp3, &mut bytes);
        let size = bytes.capacity();
        self.push(Step::Reply(bytes), size, now);
    }

    pub(super) fn ask(&mut self, request: Request, is_resp3: bool, now: Instant) {
        // A stream of commands without a pause must reach a cluster that has come back.
        let held = self.held.filter(|held| now < self.deadline(*held) + self.shared.timeout);
        self.held = held;
        let size = request.size();
        self.push(Step::Ask { request, is_resp3, arrived: held.unwrap_or(now) }, size, now);
    }

    fn push(&mut self, step: Step, size: usize, now: Instant) {
        let size = size + size_of::<Step>();
        self.queue.push_back((step, size));
        self.bytes += size;
        if !self.wants_input() {
            self.held.get_or_insert(now);
        }
    }

    fn pop(&mut self) {
        self.bytes -= self.queue.pop_front().map_or(0, |(_, size)| size);
        if self.queue.is_empty() && self.held.is_none() {
            (self.most, self.answers) = (usize::MAX, 0);
        }
    }

    fn deadline(&self, arrived: Instant) -> Instant {
        let start = self.renewed.map_or(arrived, |renewed| renewed.max(arrived));
        self.stopped.map_or(start, |stopped| stopped.min(start)) + self.shared.timeout
    }

    /// The time after which a command is not sent any more: in the moment that is left, it would only become unknown.
    fn too_late(&self, arrived: Instant) -> Instant {
        self.deadline(arrived) - self.shared.timeout / 32
    }

    /// The time at which [`advance`](Self::advance) has something to do, even if nothing else happens.
    pub(super) fn alarm(&self) -> Option<Instant> {
        match self.queue.front() {
            Some((Step::Ask { arrived, .. }, _)) if self.asked == 0 => {
                Some(self.too_late(*arrived))
            }
            _ => None,
        }
    }

    /// Writes the replies that are known. Returns the next request, which needs an [`answer`](Self::answer).
    pub(super) fn advance(&mut self, now: Instant) -> Option<Question> {
        while self.asked == 0 {
            let has_room = self.output.has_room();
            if has_room && self.late > 0 {
                self.output.push(|out| out.extend(LATE));
                self.late -= 1;
                continue;
            }
            match &self.queue.front()?.0 {
                Step::Ask { arrived, .. } if self.too_late(*arrived) <= now => self.late += 1,
                _ if !has_room => return None,
                Step::Reply(bytes) => self.output.push(|out| out.extend(bytes)),
                Step::Ask { request, arrived, .. } => {
                    let (kind, within) = (request.kind(), self.deadline(*arrived) - now);
                    let batch = self.batch(kind);
                    if self.asked > 0 {
                        return Some(Question {
                            batch,
                            is_read: kind == RequestKind::Read,
                            within,
                        });
                    }
                    self.output.push(|out| Reply::Error(TOO_LONG.into()).write(false, out));
                }
            }
            self.pop();
        }
        None
    }

    fn batch(&mut self, kind: RequestKind) -> BatchBuilder {
        let is_alone = kind.needs_room() && self.shared.alone.load(Ordering::Relaxed) > 0;
        let mut batch = BatchBuilder::default();
        self.asked = (self.queue.iter().map_while(|(step, _)| step.request()))
            .take(if is_alone { 1 } else { self.most })
            .take_while(|it| it.kind() == kind && batch.push(&it.operations).is_ok())
            .count();
        batch
    }

    /// Takes the outcome of the last [`Question`]: one result for each operation, or a failure.
    pub(super) fn answer(&mut self, results: Result<Vec<KvResult>, Failure>, now: Instant) {
        let count = std::mem::take(&mut self.asked);
        self.most = self.most.saturating_add(self.most / 4 + 1);
        self.note(&results, now);
        let mut results = match results {
            Err(Failure::Unsent(_)) if count > 1 => return self.most = 1,
            Err(Failure::Unsent(words) | Failure::Full(words) | Failure::Other(words)) => {
                Err(words)
            }
            Ok(results) => Ok(VecDeque::from(results)),
        };
        for place in 0..count {
            let Some((Step::Ask { request, is_resp3, .. }, _)) = self.queue.front() else { break };
            let reply = match (&mut results, ..request.operations.len()) {
                (Err(words), _) => Reply::Error(words.clone()),
                (Ok(results), own) if results.range(own).all(|it| *it != KvResult::TooLong) => {
                    request.reply(results.drain(own), &self.shared.cursors, &self.shared.time)
                }
                // The other reads have taken its room.
                _ if request.kind() == RequestKind::Read && count > 1 => {
                    return self.most = place.max(1);
                }
                (Ok(results), own) => {
                    results.drain(own);
                    Reply::Error(TOO_LONG.into())
                }
            };
            self.output.push(|out| reply.write(*is_resp3, out));
            self.pop();
        }
    }

    /// Learns from an outcome whether the cluster works, and whether it has room.
    fn note(&mut self, results: &Result<Vec<KvResult>, Failure>, now: Instant) {
        let kind = self.queue.front().and_then(|(step, _)| step.request()).map(Request::kind);
        let alone = &self.shared.alone;
        match results {
            Err(Failure::Unsent(_) | Failure::Other(_)) => return,
            Err(Failure::Full(_)) => alone.store(ALONE, Ordering::Relaxed),
            Ok(_) if kind == Some(RequestKind::Set) => {
                alone.store(alone.load(Ordering::Relaxed).saturating_sub(1), Ordering::Relaxed);
            }
            Ok(_) => {}
        }
        self.answers = (self.answers + 1) % ROUND_TRIPS;
        if self.answers == 0 {
            self.renewed = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gateway::output::SHARED;

    const TIMEOUT: Duration = Duration::from_secs(3);

    /// A pipeline whose time passes only when the test says so.
    struct Bench {
        pipeline: Pipeline,
        now: Instant,
    }

    impl Bench {
        fn new() -> Self {
            let pipeline = Pipeline::new(Arc::new(Pipelines::new(TIMEOUT, Cursors::new(0))));
            Bench { pipeline, now: Instant::now() }
        }

        fn send(&mut self, commands: &str) {
            for command in commands.split(", ") {
                let mut words: Vec<Bytes> = command.split(' ').map(Bytes::from).collect();
                let (name, arguments) = words.split_first_mut().unwrap();
                let request = Request::parse(name, arguments, &self.pipeline.shared.cursors);
                self.pipeline.ask(request.unwrap(), false, self.now);
            }
        }

        fn fill(&mut self, command: &str) -> usize {
            std::iter::from_fn(|| self.pipeline.wants_input().then(|| self.send(command))).count()
        }

        /// Lets the cluster succeed after this time. Returns the number of operations that it was asked.
        fn succeed(&mut self, after: Duration) -> Option<usize> {
            let operations = self.pipeline.advance(self.now)?.batch.operations;
            self.now += after;
            self.pipeline.answer(Ok(vec![KvResult::Changed(true); operations]), self.now);
            Some(operations)
        }

        fn sizes(&mut self) -> Vec<usize> {
            std::iter::from_fn(|| self.succeed(Duration::ZERO)).collect()
        }

        fn fail(&mut self, failure: fn(String) -> Failure) {
            self.pipeline.advance(self.now).unwrap();
            self.pipeline.answer(Err(failure("UNKNOWN".into())), self.now);
        }

        fn stay_silent(&mut self) {
            self.now += self.pipeline.advance(self.now).unwrap().within;
            self.pipeline.answer(Err(Failure::Other("UNKNOWN".into())), self.now);
        }

        /// The first word of each reply.
        fn read(&mut self) -> Vec<String> {
            let mut all = Vec::new();
            while self.pipeline.advance(self.now).is_none() && !self.pipeline.output.is_empty() {
                all.extend(self.pipeline.output.front());
                self.pipeline.output.consume(self.pipeline.output.front().len());
            }
            let first = |line: &str| line.split(' ').next().unwrap().to_owned();
            String::from_utf8(all).unwrap().lines().map(first).collect()
        }
    }

    #[test]
    fn each_command_has_one_deadline_from_its_arrival() {
        let mut bench = Bench::new();
        bench.send("SET a 1, GET a, SET a 2");
        bench.now += TIMEOUT / 3;
        bench.send("GET b");
        let arrived = bench.now;
        bench.succeed(TIMEOUT / 3);
        assert_eq!(bench.pipeline.output.front(), b"+OK\r\n", "a reply waits for no later one");
        bench.stay_silent();
        assert_eq!(bench.now, arrived - TIMEOUT / 3 + TIMEOUT);
        bench.stay_silent();
        assert_eq!(bench.now, arrived + TIMEOUT);
        assert_eq!(bench.read(), ["+OK", "-UNKNOWN", "-ERR", "-UNKNOWN"]);
    }

    #[test]
    fn input_that_was_held_back_does_not_wait_again() {
        let mut bench = Bench::new();
        let first = bench.fill("GET a");
        bench.stay_silent();
        assert_eq!(bench.read().len(), first);
        bench.pipeline.catch_up(bench.now, || true);
        let second = bench.fill("GET a");
        assert_eq!(bench.read(), vec!["-ERR"; second]);
        bench.pipeline.catch_up(bench.now, || false);
        bench.send("SET a 1");
        assert_eq!(bench.sizes(), [1]);
    }

    #[test]
    fn a_stream_without_a_pause_reaches_the_cluster_again() {
        let mut bench = Bench::new();
        bench.fill("GET a");
        bench.stay_silent();
        bench.read();
        bench.now += TIMEOUT;
        bench.send("SET a 1");
        assert_eq!(bench.sizes(), [1]);
    }

    #[test]
    fn a_pipeline_that_keeps_the_cluster_busy_is_done_whole() {
        let mut bench = Bench::new();
        bench.send(&["SET a 1, DEL a"; 100].join(", "));
        while bench.succeed(TIMEOUT / 20).is_some() {}
        assert_eq!(bench.read(), ["+OK", ":1"].repeat(100));
        for _ in 0..20 {
            let sent = bench.fill("SET a 1");
            while bench.succeed(TIMEOUT / 20).is_some() {}
            assert_eq!(bench.read(), vec!["+OK"; sent]);
        }
    }

    #[test]
    fn a_client_that_does_not_read_can_send_on_and_gets_a_reply_to_each_command() {
        let mut bench = Bench::new();
        let unread = Arc::clone(&bench.pipeline.shared.unread);
        bench.pipeline.output.push(|out| out.extend(b"+".repeat(5 << 20).iter().chain(b" \r\n")));
        assert!(bench.pipeline.output.has_room());
        unread.fetch_add(SHARED, Ordering::Relaxed);
        let (before, mut sent) = (unread.load(Ordering::Relaxed), bench.fill("GET a"));
        assert!(bench.pipeline.advance(bench.now).is_none() && !bench.pipeline.wants_input());
        bench.now = bench.pipeline.alarm().unwrap();
        for _ in 0..3 {
            assert!(bench.pipeline.advance(bench.now).is_none() && bench.pipeline.wants_input());
            sent += bench.fill("GET a");
        }
        assert_eq!(unread.load(Ordering::Relaxed), before);
        assert_eq!(bench.read()[1..], vec!["-ERR"; sent]);
        bench.pipeline.output.push(|out| out.extend(LATE));
        drop(bench);
        assert_eq!(unread.load(Ordering::Relaxed), SHARED);
    }

    #[test]
    fn writes_that_a_full_store_treats_differently_share_no_request() {
        let mut bench = Bench::new();
        bench.send("SET a 1, SETNX b 1, DEL a, UNLINK b, SET c 1 XX, SET c 1 IFEQ 1, SET a 1");
        assert_eq!(bench.sizes(), [2, 2, 2, 1]);
        bench.send("SET a 1");
        bench.fail(Failure::Full);
        bench.send("DEL a, DEL b");
        bench.send(&["SET a 1"; ALONE + 5].join(", "));
        assert_eq!(bench.sizes(), [vec![2], vec![1; ALONE], vec![5]].concat());
    }

    #[test]
    fn only_a_request_that_was_never_sent_is_tried_again_in_parts() {
        let mut bench = Bench::new();
        bench.send("SET a 1, SET b 1, SET c 1");
        bench.fail(Failure::Unsent);
        bench.fail(Failure::Unsent);
        assert_eq!(bench.sizes(), [2]);
        bench.send("SET a 1, SET b 1");
        bench.fail(Failure::Full);
        assert_eq!(bench.read(), ["-UNKNOWN", "+OK", "+OK", "-UNKNOWN", "-UNKNOWN"]);
    }
}
