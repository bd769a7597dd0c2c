//! The format and the level of the log. [`log_queue`](super::log_queue) writes its lines.

use std::io::{self, IsTerminal};
use std::sync::OnceLock;

use tracing_subscriber::filter::{LevelFilter, Targets, filter_fn};
use tracing_subscriber::fmt::format::{Writer, debug_fn};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, fmt, reload};

use super::log_queue::LogWriter;

pub(super) const LOG_VARIABLE: &str = "SYNOD_LOG";

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    Text,
    Json,
}

/// The format and the filter at the start, and the current filter.
static LOG: OnceLock<(Format, Targets, reload::Handle<Targets, Registry>)> = OnceLock::new();

/// Starts to log to the standard error. `wanted` is a level, or a list with levels for single modules, such as
/// `warn,synod::runtime=debug`. The log has colours only on a terminal.
pub(super) fn start(wanted: &str, format: Format) -> Result<(), String> {
    let first = filter(wanted).map_err(|why| {
        format!("--log or {LOG_VARIABLE} is not understood: {why}; take off, error, warn, info, debug or trace")
    })?;
    let colours = io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    // Otherwise, an error would be printed directly to the standard error.
    let lines =
        fmt::layer().with_target(false).with_writer(|| LogWriter).log_internal_errors(false);
    let lines = match format {
        Format::Text => lines.with_ansi(colours).fmt_fields(debug_fn(as_text)).boxed(),
        Format::Json => lines.json().flatten_event(true).boxed(),
    };
    let (filter, current) = reload::Layer::new(first.clone());
    // Anybody on the network can make quinn warn, at any rate. So it logs only if it is named.
    let shows_quinn = wanted.contains("quinn");
    let quiet = filter_fn(move |line| shows_quinn || !line.target().starts_with("quinn_proto"));
    tracing_subscriber::registry().with(filter).with(quiet).with(lines).init();
    LOG.get_or_init(|| (format, first, current));
    Ok(())
}

/// Text leaves out the fields that only repeat the message for programs.
fn as_text(
    out: &mut Writer<'_>,
    field: &tracing::field::Field,
    value: &dyn std::fmt::Debug,
) -> std::fmt::Result {
    let text = match field.name() {
        "event" | "role" => return Ok(()),
        "message" => format!("{value:?}"),
        name => format!(" {name}={value:?}"),
    };
    out.write_str(&text.replace(char::is_control, " "))
}

fn filter(wanted: &str) -> Result<Targets, String> {
    // `Targets` would read an unknown word as the name of a module.
    let is_level = |word: &&str| word.contains('=') || word.parse::<LevelFilter>().is_ok();
    if let Some(word) = wanted.split(',').find(|word| !is_level(word)) {
        return Err(format!("'{}' is no level", word.escape_debug()));
    }
    wanted.parse::<Targets>().map_err(|error| error.to_string())
}

/// Logs one level more, or as at the start again. Returns the new filter in words.
pub(super) fn change_level(is_more: bool) -> Option<String> {
    let (_, first, current) = LOG.get()?;
    let level = current.with_current(Targets::default_level).ok()?;
    let mut levels = [LevelFilter::INFO, LevelFilter::DEBUG].into_iter();
    let next = levels.find(|next| Some(*next) > level).unwrap_or(LevelFilter::TRACE);
    let filter = if is_more { first.clone().with_default(next) } else { first.clone() };
    current.reload(filter.clone()).ok().map(|()| filter.to_string())
}

/// A line in the format of the log, for words that no level hides.
pub(super) fn line(level: &str, words: &str) -> String {
    let Some((Format::Json, ..)) = LOG.get() else { return format!("{words}\n") };
    let time = format!("{:.6}", jiff::Timestamp::now());
    format!(
        "{}\n",
        serde_json::json!({ "timestamp": time, "level": level, "message": words.trim() })
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_that_is_no_level_is_refused() {
        for wanted in ["warn", "off", "INFO", "warn,synod::runtime=debug"] {
            assert!(filter(wanted).is_ok(), "{wanted}");
        }
        for wanted in ["nonsense", "warn,nonsense", "synod=loud"] {
            assert!(filter(wanted).is_err(), "{wanted}");
        }
    }
}
