//! Warnings about settings that have no effect: misspelt variables, and options that another option makes idle.

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};

const PREFIX: &str = "SYNOD_";

/// The variables that have an effect, without the prefix, each with the beginnings of names that people take for it.
/// The systemd units pass `OPTIONS` on as arguments.
const VARIABLES: [(&str, &[&str]); 4] = [
    ("CONFIG", &["CONF", "CFG"]),
    ("KEY_FILE", &["KEY"]),
    ("LOG", &["LOG"]),
    ("OPTIONS", &["OPT", "ARGS"]),
];

/// Returns a warning for each environment variable that looks like a misspelt one of synod, such as `SYNOD_CONFG`.
///
/// [`Application`](super::Application) prints these itself. This function is for the other commands of a program.
/// Names that resemble none of synod's get no warning, because scripts and applications have variables of their own.
pub fn misspelt_variables() -> Vec<String> {
    variables().iter().filter_map(|name| misspelt(name)).collect()
}

/// Returns all warnings for the command that these arguments select.
pub(super) fn warnings(program: &Command, matches: &ArgMatches) -> Vec<String> {
    let options = options(program, matches);
    let variables = variables();
    let of_variables =
        variables.iter().filter_map(|name| as_option(name, &options).or_else(|| misspelt(name)));
    of_variables.chain(idle_option(matches).map(str::to_owned)).collect()
}

/// Returns the names of the variables that may be meant as settings.
fn variables() -> Vec<String> {
    let mut names = Vec::new();
    for (name, value) in std::env::vars_os() {
        // Kubernetes sets SYNOD_PORT=udp://... for a service with the name synod.
        let value = value.to_string_lossy();
        let is_of_service = value.starts_with("udp://") || value.starts_with("tcp://");
        if !value.is_empty() && !is_of_service {
            names.push(name.to_string_lossy().into_owned());
        }
    }
    names.sort();
    names
}

/// Returns the long options of the selected command, and of the commands above it.
fn options<'a>(command: &'a Command, matches: &ArgMatches) -> Vec<&'a str> {
    let mut all: Vec<&str> = command.get_arguments().filter_map(clap::Arg::get_long).collect();
    // Scripts that install synod often set SYNOD_VERSION.
    all.retain(|option| *option != "version");
    if let Some((name, matches)) = matches.subcommand()
        && let Some(subcommand) = command.find_subcommand(name)
    {
        all.extend(options(subcommand, matches));
    }
    all
}

fn is_known(name: &str) -> bool {
    VARIABLES.iter().any(|(known, _)| name.strip_prefix(PREFIX) == Some(known))
}

/// Warns of a variable that is named after an option without one, such as `SYNOD_METRICS`.
fn as_option(name: &str, options: &[&str]) -> Option<String> {
    let option = name.strip_prefix(PREFIX)?.to_ascii_lowercase().replace('_', "-");
    if is_known(name) || !options.contains(&option.as_str()) {
        return None;
    }
    Some(format!("the variable {name} has no effect; use the option --{option}"))
}

fn misspelt(name: &str) -> Option<String> {
    if is_known(name) {
        return None;
    }
    let upper = name.to_ascii_uppercase();
    let rest = upper.strip_prefix(PREFIX).unwrap_or_default();
    let (meant, _) = VARIABLES.iter().find(|(known, beginnings)| {
        let max_edits = if known.len() > 4 { 2 } else { 1 };
        strsim::osa_distance(&upper, &format!("{PREFIX}{known}")) <= max_edits
            || beginnings.iter().any(|beginning| rest.starts_with(beginning))
    })?;
    let shown = name.escape_debug();
    Some(format!("the variable {shown} has no effect; did you mean {PREFIX}{meant}?"))
}

/// Warns of a combination of options that is accepted, although one of them does nothing.
fn idle_option(matches: &ArgMatches) -> Option<&'static str> {
    let (command, matches) = matches.subcommand()?;
    let has = |option| matches.value_source(option) == Some(ValueSource::CommandLine);
    match command {
        "demo" if has("seed") && !has("adversarial") => {
            Some("--seed has no effect without --adversarial")
        }
        "load" if has("value") && has("reads") => {
            Some("--value has no effect with --reads, which reads what the store has")
        }
        _ => None,
    }
}
