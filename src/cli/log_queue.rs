//! The queue of log lines.
//!
//! A member must neither end nor wait because of its log, although the reader of a pipe may be gone or may not read,
//! and the log's disk may be full. So the lines wait in a bounded queue, and one thread writes them. Lines that do not
//! fit into the queue, or that cannot be written, are counted, and the log contains their number once it can be written
//! again.
//!
//! **Architecture invariant: logging never blocks a member.**

use std::backtrace::{Backtrace, BacktraceStatus};
use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use std::{mem, panic, thread};

use super::application::for_operator;
use super::logging;
use super::output::write_out;

/// The maximum size of all lines in the queue, in bytes.
const CAPACITY: usize = 1 << 20;

/// The maximum time for which [`flush`] waits.
const TIMEOUT: Duration = Duration::from_secs(1);

static QUEUE: LogQueue = LogQueue::new();

/// Takes the place of the standard error.
pub(super) static DESTINATION: OnceLock<Mutex<Box<dyn Write + Send>>> = OnceLock::new();

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stream {
    Output,
    Error,
}

#[derive(Debug)]
struct Line {
    stream: Stream,
    text: Vec<u8>,
    /// The number of lines directly before this line that are missing in the log.
    missing: u64,
}

impl Line {
    /// The memory that the line needs, in bytes.
    fn size(&self) -> usize {
        size_of::<Line>() + self.text.len()
    }
}

#[derive(Debug)]
struct Waiting {
    /// The lines that are not written yet, with the oldest first. A line stays here while it is being written.
    lines: VecDeque<Line>,
    /// The size of all lines, in bytes.
    size: usize,
    /// The number of missing lines after the last line.
    missing: u64,
    /// True once a thread writes the lines. Without this thread, no line waits in the queue.
    has_thread: bool,
    /// True if [`flush`] has waited in vain, and no line has been written since.
    is_stuck: bool,
}

#[derive(Debug)]
struct LogQueue {
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

/// Starts the thread that writes the log, and makes panics a part of the log.
pub(super) fn start() {
    let body = || {
        loop {
            QUEUE.wait_for_line();
            QUEUE.write_next(write);
        }
    };
    let started = thread::Builder::new().name("synod-log".to_owned()).spawn(body);
    QUEUE.lock().has_thread = started.is_ok();
    // The default hook writes directly to the standard error, and would wait until somebody reads it.
    panic::set_hook(Box::new(|panic| {
        let backtrace = Backtrace::capture();
        let backtrace = match backtrace.status() {
            BacktraceStatus::Captured => format!("{backtrace}\n"),
            _ => String::new(),
        };
        let thread = thread::current();
        let name = thread.name().unwrap_or("without a name");
        put(
            Stream::Error,
            &logging::line("ERROR", format!("\nthread '{name}' {panic}\n{backtrace}").trim_end()),
        );
        // After a panic of the main thread, the process ends.
        if name == "main" {
            flush();
        }
    }));
}

/// Adds text to the log. The text ends with a line break.
pub(super) fn put(stream: Stream, text: &str) {
    let text = for_operator(text).into_bytes();
    let has_thread = QUEUE.lock().has_thread;
    if has_thread {
        QUEUE.push(stream, text);
    } else {
        write(stream, &text);
    }
}

/// Waits until the log is written, but only for a moment. Returns false if something is not written yet.
pub(super) fn flush() -> bool {
    QUEUE.flush()
}

/// Writes to the standard output or the standard error. Returns false if that failed.
fn write(stream: Stream, text: &[u8]) -> bool {
    match (stream, DESTINATION.get()) {
        (Stream::Output, _) => write_out(text),
        (Stream::Error, None) => io::stderr().write_all(text).is_ok(),
        (Stream::Error, Some(own)) => own.lock().is_ok_and(|mut own| own.write_all(text).is_ok()),
    }
}

/// Passes each line of the log to the queue.
#[derive(Debug)]
pub(super) struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        put(Stream::Error, &String::from_utf8_lossy(line));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl LogQueue {
    const fn new() -> Self {
        let lines = VecDeque::new();
        let waiting = Waiting { lines, size: 0, missing: 0, has_thread: false, is_stuck: false };
        LogQueue { waiting: Mutex::new(waiting), changed: Condvar::new() }
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a line to the queue, or only counts the line if the queue is full.
    fn push(&self, stream: Stream, text: Vec<u8>) {
        let mut waiting = self.lock();
        let line = Line { stream, text, missing: waiting.missing };
        if waiting.size + line.size() > CAPACITY {
            waiting.missing += 1;
        } else {
            waiting.missing = 0;
            waiting.size += line.size();
            waiting.lines.push_back(line);
            self.changed.notify_all();
        }
    }

    fn wait_for_line(&self) {
        drop(self.changed.wait_while(self.lock(), |waiting| waiting.lines.is_empty()));
    }

    /// Writes the oldest line, after a note about the lines that are missing before it. Returns false if the queue is
    /// empty.
    fn write_next(&self, write: impl FnOnce(Stream, &[u8]) -> bool) -> bool {
        let taken = self.lock().lines.front_mut().map(|line| {
            let size = line.size();
            (size, line.stream, mem::take(&mut line.text), line.missing)
        });
        let Some((size, stream, text, missing)) = taken else { return false };
        let is_written = match missing {
            0 => write(stream, &text),
            // The last line may be incomplete, so the note begins with a line break.
            _ => {
                let note =
                    logging::line("WARN", &format!("synod: log lines missing here: {missing}"));
                write(stream, &[b"\n", note.as_bytes(), &text].concat())
            }
        };
        let mut waiting = self.lock();
        let Waiting { lines, missing: after, is_stuck, .. } = &mut *waiting;
        lines.pop_front();
        *is_stuck = false;
        if !is_written {
            let next = lines.front_mut().map_or(after, |next| &mut next.missing);
            *next += missing + u64::from(!text.is_empty());
        }
        waiting.size -= size;
        let is_last = is_written && waiting.lines.is_empty() && waiting.missing > 0;
        self.changed.notify_all();
        drop(waiting);
        if is_last {
            // The note about the missing lines does not wait for the next line.
            self.push(Stream::Error, Vec::new());
        }
        true
    }

    fn flush(&self) -> bool {
        let waiting = self.lock();
        if waiting.is_stuck {
            return false;
        }
        let is_busy = |waiting: &mut Waiting| !waiting.lines.is_empty();
        let waited = self.changed.wait_timeout_while(waiting, TIMEOUT, is_busy);
        let (mut waiting, result) = waited.unwrap_or_else(PoisonError::into_inner);
        waiting.is_stuck = result.timed_out();
        !result.timed_out()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(queue: &LogQueue, text: &str) {
        queue.push(Stream::Error, text.into());
    }

    /// Writes all lines in the queue, and returns them as one text.
    fn written(queue: &LogQueue) -> String {
        let mut log = Vec::new();
        let mut append = |text: &[u8]| {
            log.extend_from_slice(text);
            true
        };
        while queue.write_next(|_, text| append(text)) {}
        String::from_utf8(log).unwrap()
    }

    #[test]
    fn what_does_not_fit_is_counted_where_it_is_missing() {
        let queue = LogQueue::new();
        let half = "x".repeat(CAPACITY / 2);
        push(&queue, &half);
        push(&queue, &half);
        push(&queue, &half);
        push(&queue, "short\n");
        let log = written(&queue);
        assert_eq!(log, format!("{half}\nsynod: log lines missing here: 2\nshort\n"));
        let waiting = queue.lock();
        assert_eq!((waiting.size, waiting.missing), (0, 0));
    }

    /// The number of missing lines is logged although no other line follows.
    #[test]
    fn a_log_that_is_read_again_says_at_once_what_is_missing() {
        let queue = LogQueue::new();
        push(&queue, &"x".repeat(CAPACITY - 100));
        push(&queue, &"y".repeat(100));
        assert!(written(&queue).ends_with("x\nsynod: log lines missing here: 1\n"));
        assert_eq!(written(&queue), "");
    }

    #[test]
    fn lines_that_cannot_be_written_are_counted_until_the_log_has_room() {
        let queue = LogQueue::new();
        for line in ["one\n", "two\n", "three\n"] {
            push(&queue, line);
        }
        assert!(queue.write_next(|_, _| false) && queue.write_next(|_, _| false));
        assert_eq!(written(&queue), "\nsynod: log lines missing here: 2\nthree\n");
        push(&queue, "four\n");
        assert!(queue.write_next(|_, _| false));
        assert!(!queue.write_next(|_, _| false), "a full disk is not tried again and again");
        push(&queue, "five\n");
        assert_eq!(written(&queue), "\nsynod: log lines missing here: 1\nfive\n");
    }
}
