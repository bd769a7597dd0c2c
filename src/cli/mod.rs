//! The command line: parses arguments, runs commands, and prints tables for people or JSON for programs.

mod application;
mod auth;
pub(crate) mod bytes;
pub(crate) mod config;
mod dashboard;
mod demo;
mod gateway;
mod help;
mod ignored;
mod init;
mod inspect;
mod kv;
mod load;
mod log;
mod log_queue;
mod logging;
mod member;
mod metrics;
mod node;
pub(crate) mod output;
mod rates;
mod recover;
mod restore;
mod snapshot;
mod status;
pub(crate) mod table;
mod terms;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::{Shell, generate};

pub use self::application::Application;
pub use self::ignored::misspelt_variables;
pub use crate::advice::Remedy;
use logging::{Format, LOG_VARIABLE};
use output::{EXIT_CODES, Exit, Verdict, fail, fail_by};

#[cfg(feature = "full")]
use crate::model::commands;
use crate::system::require_unix;

/// A replicated log with Multi-Paxos, whose model-checked code is the code that runs.
#[derive(Debug, Parser)]
#[command(version, propagate_version = true, after_help = "Logs: SYNOD_LOG=debug synod demo")]
struct Cli {
    /// off, error, warn, info, debug or trace.
    ///
    /// The default is the level in SYNOD_LOG. Without it, the default is info for `synod node`, off for
    /// `synod simulate` and `synod explore`, and warn for all other commands.
    #[arg(long, global = true, value_name = "LEVEL")]
    log: Option<String>,
    /// The format of the log.
    #[arg(long, global = true, value_name = "FORMAT", default_value = "text")]
    log_format: Format,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Demo(demo::Args),
    Init(init::Args),
    Node(node::Args),
    Gateway(gateway::Args),
    Inspect(inspect::Args),
    Put(kv::PutArgs),
    Get(kv::GetArgs),
    Delete(kv::DeleteArgs),
    Cas(kv::CasArgs),
    Keys(kv::KeysArgs),
    Propose(kv::ProposeArgs),
    Log(log::Args),
    Status(status::Args),
    Member(member::Args),
    Auth(auth::Args),
    Snapshot(snapshot::Args),
    Recover(recover::Args),
    Load(load::Args),
    #[cfg(feature = "full")]
    #[command(flatten)]
    Laboratory(commands::Command),
    Completions(CompletionsArgs),
    Manpages(ManpagesArgs),
}

impl Command {
    /// The name of a command that writes journals or keys, or runs members.
    fn needs_unix(&self) -> Option<&'static str> {
        match self {
            Command::Init(_) => Some("`synod init`"),
            Command::Node(_) => Some("`synod node`"),
            Command::Auth(_) => Some("`synod auth`"),
            Command::Recover(_) => Some("`synod recover`"),
            #[cfg(feature = "full")]
            Command::Laboratory(commands::Command::Chaos(_)) => Some("`synod chaos`"),
            _ => None,
        }
    }
}

/// The definition of the whole command line. Each help text ends with the exit codes, and the values of options may be
/// negative numbers.
pub(crate) fn command() -> clap::Command {
    complete(help::grouped(Cli::command()))
}

fn complete(command: clap::Command) -> clap::Command {
    let examples = command.get_after_help().map(|help| format!("{help}\n\n"));
    let help = format!("{}{EXIT_CODES}", examples.unwrap_or_default());
    command.after_help(help).mut_args(with_negative_numbers).mut_subcommands(complete)
}

/// Allows an option to have a negative value such as -5, which would otherwise be read as an unknown option.
fn with_negative_numbers(arg: clap::Arg) -> clap::Arg {
    let takes_values = arg.get_action().takes_values();
    arg.allow_negative_numbers(takes_values)
}

/// Parses the arguments and runs the command.
pub fn main() -> ExitCode {
    main_of(command(), std::env::args_os().collect(), Application::SYNOD)
}

fn main_of(
    mut command: clap::Command,
    arguments: Vec<OsString>,
    application: Application,
) -> ExitCode {
    crate::advice::use_command_line();
    log_queue::start();
    // macOS allows 256, and a role has a socket for each role that it sends to.
    crate::system::process::allow_files(1024);
    let matches = command.try_get_matches_from_mut(arguments);
    let verdict = match matches.and_then(|matches| Ok((Cli::from_arg_matches(&matches)?, matches)))
    {
        Ok((cli, matches)) => {
            let warnings = ignored::warnings(&command, &matches);
            run(cli, application, &warnings).unwrap_or_else(|verdict| verdict)
        }
        Err(error) => output::explain(&error),
    };
    output::end(verdict).into()
}

fn run(cli: Cli, application: Application, warnings: &[String]) -> Exit {
    // A value that is not UTF-8 is refused below, like any other unknown level.
    let variable = || Some(std::env::var_os(LOG_VARIABLE)?.to_string_lossy().into_owned());
    let wanted = cli.log.clone().or_else(variable).filter(|wanted| !wanted.is_empty());
    let usual = match cli.command {
        Command::Node(_) => "info",
        // Stateright's runtime knows only the error that Unix has for a timeout, and would warn at every timer.
        Command::Demo(_) if cfg!(windows) => "warn,stateright=error",
        #[cfg(feature = "full")]
        Command::Laboratory(ref command) => command.usual_log_level(),
        _ => "warn",
    };
    logging::start(wanted.as_deref().unwrap_or(usual), cli.log_format)
        .map_err(fail_by(Verdict::BadUse))?;
    for warning in warnings {
        output::warn(format_args!("{}: {warning}", application.name));
    }
    cli.command.needs_unix().map_or(Ok(()), require_unix).map_err(fail_by(Verdict::BadUse))?;
    match cli.command {
        Command::Demo(args) => demo::run(&args),
        Command::Init(args) => init::run(&args, &application),
        Command::Node(args) => node::run(&args, application),
        Command::Gateway(args) => gateway::run(&args),
        Command::Inspect(args) => inspect::run(&args),
        Command::Put(args) => kv::put(args),
        Command::Get(args) => kv::get(args),
        Command::Delete(args) => kv::delete(args),
        Command::Cas(args) => kv::cas(args),
        Command::Keys(args) => kv::keys(args),
        Command::Propose(args) => kv::propose(args, &application),
        Command::Log(args) => log::run(&args),
        Command::Status(args) => status::run(&args),
        Command::Snapshot(args) => snapshot::run(&args, &application),
        Command::Member(args) => member::run(&args),
        Command::Auth(args) => auth::run(&args),
        Command::Recover(args) => recover::run(&args, &application),
        Command::Load(args) => load::run(&args),
        #[cfg(feature = "full")]
        Command::Laboratory(command) => Ok(commands::run(command)),
        Command::Completions(args) => {
            let mut script = Vec::new();
            generate(args.shell, &mut command(), "synod", &mut script);
            output::say_bytes(&script);
            Ok(Verdict::Holds)
        }
        Command::Manpages(args) => write_manpages(&args),
    }
}

/// Write a manual page for each command.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod manpages ~/.local/share/man/man1")]
struct ManpagesArgs {
    /// The folder for the pages, which is created if necessary.
    folder: PathBuf,
}

fn write_manpages(ManpagesArgs { folder }: &ManpagesArgs) -> Exit {
    let written =
        std::fs::create_dir_all(folder).and_then(|()| help::write_manpages(command(), folder));
    written.map(|()| Verdict::Holds).map_err(|error| {
        fail(format_args!("cannot write into {}: {error}", folder.display()), Verdict::NotDone)
    })
}

/// Print a completion script for a shell.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod completions bash > ~/.local/share/bash-completion/completions/synod
  synod completions zsh > ~/.zfunc/_synod       with ~/.zfunc in fpath
  synod completions fish > ~/.config/fish/completions/synod.fish")]
struct CompletionsArgs {
    /// The shell that will use the completions.
    #[arg(value_enum)]
    shell: Shell,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        command().debug_assert();
    }

    fn help_of_all(command: &mut clap::Command, seen: &mut Vec<String>) {
        let help = command.render_long_help().to_string();
        assert!(help.contains("  3  outcome unknown"), "{}: {help}", command.get_name());
        seen.push(command.get_name().to_owned());
        // clap adds the command `help`.
        let ours = command.get_subcommands_mut().filter(|command| command.get_name() != "help");
        ours.for_each(|command| help_of_all(command, seen));
    }

    #[test]
    fn every_help_names_the_exit_codes() {
        let mut seen = Vec::new();
        help_of_all(&mut command(), &mut seen);
        assert!(seen.len() > 20 && seen.contains(&"swarm".to_owned()), "{seen:?}");
    }
}
