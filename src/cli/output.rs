//! Output of commands: lines, tables, JSON, progress bars, and the exit code.

use std::fmt::Display;
use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::OnceLock;
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde::Serialize;
pub(crate) use synod_base::text::grouped;

use super::application::for_operator;
use super::config::key_refusal;
use super::log_queue::{self, Stream};
use super::logging::line;
use super::table::TextTable;

/// The exit codes of all commands, for the help texts.
pub(crate) const EXIT_CODES: &str = "\
Exit codes:
  0  done, or everything that was checked holds
  1  the answer is no: no such key, not the expected value, or a check has failed
  2  bad use: wrong arguments, or a file that cannot be used
  3  outcome unknown: it may have been done, or may be done later
  4  not done, and never will be: no leader answered, it was refused, or a member must not start
  5  the output could not be written, whatever else was done";

/// The result of a command. Each result has its own exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The command was done, or everything that the command has checked is true.
    Holds,
    /// The answer is no: no such key, not the expected value, or a check has failed.
    Fails,
    /// The arguments or a file cannot be used.
    BadUse,
    /// The outcome is unknown: the command may have been done, or may be done later.
    Unknown,
    /// The command was not done, and never will be.
    NotDone,
    /// The output, or a file, could not be written.
    NotWritten,
}

impl From<bool> for Verdict {
    fn from(holds: bool) -> Self {
        if holds { Verdict::Holds } else { Verdict::Fails }
    }
}

impl From<Verdict> for ExitCode {
    fn from(verdict: Verdict) -> Self {
        ExitCode::from(match verdict {
            Verdict::Holds => 0,
            Verdict::Fails => 1,
            Verdict::BadUse => 2,
            Verdict::Unknown => 3,
            Verdict::NotDone => 4,
            Verdict::NotWritten => 5,
        })
    }
}

/// The first error that occurred while writing to the standard output.
static FAILED: OnceLock<io::Error> = OnceLock::new();

/// Remembers the first error that occurs while writing to the standard output.
fn remember(written: io::Result<()>) {
    if let Err(error) = written {
        FAILED.get_or_init(|| error);
    }
}

/// Writes a line to the standard output, after all log lines so far. Writes nothing after an earlier error, which
/// [`end`] reports.
pub(crate) fn say(text: impl Display) {
    if !is_lost() {
        log_queue::flush();
        remember(writeln!(io::stdout(), "{text}"));
    }
}

pub(crate) fn say_bytes(bytes: &[u8]) {
    if !is_lost() {
        remember(io::stdout().write_all(bytes));
    }
}

/// Writes a line to the standard output, but waits only for a moment if nobody reads it.
pub(crate) fn announce(text: impl Display) {
    log_queue::put(Stream::Output, &line("INFO", &text.to_string()));
    log_queue::flush();
}

/// Writes text to the standard output. Returns false if that failed, now or earlier.
pub(crate) fn write_out(text: &[u8]) -> bool {
    if !is_lost() {
        remember(io::stdout().write_all(text).and_then(|()| io::stdout().flush()));
    }
    !is_lost()
}

/// Whether writing to the standard output has failed. Once writing has failed, no more output is possible, so a command
/// may stop early.
pub(crate) fn is_lost() -> bool {
    FAILED.get().is_some()
}

/// Prints the help text, the version, or an error about the arguments.
pub(crate) fn explain(error: &clap::Error) -> Verdict {
    if error.use_stderr() {
        let _ = error.print();
        return Verdict::BadUse;
    }
    remember(error.print());
    Verdict::Holds
}

/// The final verdict of a command, which is `NotWritten` if output was lost. A closed pipe, as with `| head`, is not an
/// error.
pub(crate) fn end(verdict: Verdict) -> Verdict {
    if !log_queue::flush() {
        // Nobody reads the output, and the thread that writes it may hold the standard output.
        return verdict;
    }
    remember(io::stdout().flush());
    match FAILED.get() {
        Some(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            let words = "cannot write the output";
            fail(
                format_args!("{words}: {error}; what was printed is not complete"),
                Verdict::NotWritten,
            )
        }
        _ => verdict,
    }
}

/// Writes a line to the standard error, but waits only for a moment if nobody reads it.
pub(crate) fn warn(text: impl Display) {
    log_queue::put(Stream::Error, &line("WARN", &text.to_string()));
    log_queue::flush();
}

/// An error of the library as text for users of the command line, with an option in place of the library's call.
pub(crate) fn with_options(error: impl Display) -> String {
    error
        .to_string()
        .replace("call `Member::create`", "start it with --new")
        .replace("`Member::create`", "--new")
        .replace("call `Member::join`", "start it with --join")
}

/// Writes an error to the standard error, and returns the verdict. To a client, a refused key looks like silence, so it
/// is named after each error that silence can cause.
pub(crate) fn fail(error: impl Display, verdict: Verdict) -> Verdict {
    warn(format_args!("synod: {}", with_options(error)));
    if let (Verdict::NotDone | Verdict::Unknown, Some(refusal)) = (verdict, key_refusal()) {
        warn(format_args!("synod: {refusal}"));
    }
    verdict
}

/// Returns a function for `map_err` that calls [`fail`] with this verdict.
pub(crate) fn fail_by<E: Display>(verdict: Verdict) -> impl FnOnce(E) -> Verdict {
    move |error| fail(error, verdict)
}

/// The verdict of a command, in an `Err` if the command had to stop early and has already printed the error message.
pub(crate) type Exit = Result<Verdict, Verdict>;

pub(crate) fn json(value: &impl Serialize) {
    match serde_json::to_string(value) {
        Ok(text) => say(text),
        Err(error) => warn(format_args!("synod: cannot write JSON: {error}")),
    }
}

/// Prints JSON that describes members, with the operator's names for them.
pub(crate) fn json_of_members(value: &impl Serialize) {
    match serde_json::to_string(value) {
        Ok(text) => say(for_operator(&text)),
        Err(error) => warn(format_args!("synod: cannot write JSON: {error}")),
    }
}

pub(crate) fn table<const N: usize>(headings: [&str; N], right: &[usize]) -> TextTable {
    TextTable::new(&headings, right)
}

/// Progress bars on the standard error.
pub(crate) struct Bars(MultiProgress);

impl Bars {
    /// Creates an empty set of progress bars, which appear only if `shown` is true, and only on a terminal.
    pub(crate) fn new(shown: bool) -> Self {
        let target =
            if shown { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
        Bars(MultiProgress::with_draw_target(target))
    }

    /// Adds a line for a message that says what a command waits for.
    pub(crate) fn spinner(&self) -> ProgressBar {
        let spinner = self.0.add(ProgressBar::new_spinner());
        spinner.enable_steady_tick(Duration::from_millis(250));
        spinner
    }

    /// Adds a bar. `size` is the amount of work, if it is known.
    pub(crate) fn add(&self, name: &str, size: Option<u64>) -> ProgressBar {
        let template = match size {
            Some(_) => "{prefix:28} {wide_bar} {human_pos} of {human_len} in {elapsed}",
            None => "{prefix:28} {spinner} {human_pos} states in {elapsed}",
        };
        let bar = size.map_or_else(ProgressBar::no_length, ProgressBar::new);
        let bar = self.0.add(bar);
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        bar.set_prefix(name.to_owned());
        bar.enable_steady_tick(Duration::from_millis(250));
        bar
    }
}
