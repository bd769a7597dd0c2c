//! `synod node`: runs a member of a cluster.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use clap::Parser;
use crossbeam_channel::{Receiver, Select, bounded, unbounded};

use super::config::{AddressArgs, ConfigFile, listen_at};
use super::output::{Exit, Verdict, announce, fail, fail_by, warn};
use super::{Application, logging, metrics};
use crate::config::{ClusterConfig, MemberConfig};
use crate::env::task;
use crate::member::{Conditions, FailedRole, Member, MemberError, RunningRole};
use crate::membership::VERSION;
use crate::net::lossy::Losses;
use crate::system::signals::{Signalled, on_signals};
use crate::web::hosts::host_name;

/// After a signal, a start has this long to end, so that the member can stop in good order. A second signal within this
/// time is taken for a copy of the first: `timeout` and terminals signal a whole group of processes.
const GRACE: Duration = Duration::from_secs(1);

/// Run one member of a cluster until it gets SIGTERM or SIGINT.
///
/// The member saves its promises and votes in its data directory, and does not start if this data is missing. A member
/// that forgets its promises and votes could undo a decision of the cluster. If the path of the data directory is
/// relative, it starts at the folder of the configuration file.
///
/// Exit code 1 means that the member cannot run now, for example because a port is in use or the disk is full: start
/// the member again. Exit code 2 or 4 means that you must solve a problem before you start the member again: the
/// configuration cannot be used, or the journal is missing or damaged, is an older copy, or belongs to another member.
/// docs/recovery.md says what to do. A member that has been removed stops with exit code 4.
///
/// A second SIGTERM or SIGINT ends a member at once if it is slow to stop, with exit code 1. That is as safe as a crash.
/// SIGUSR1 raises the log level by one, and SIGUSR2 sets it back.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod node n1 --config local/cluster.toml
  synod node n1 --config cluster.toml --new      the first time ever
  synod node n3 --join                           with a new disk; see `synod member`
  synod node n1 --record recordings              see `synod replay`")]
pub(super) struct Args {
    /// The name of the member in the configuration.
    name: String,
    #[command(flatten)]
    file: ConfigFile,
    /// Create new journals first. Use this option only for a member that has never run.
    #[arg(long)]
    new: bool,
    /// If there are no journals, create them, and wait until `synod member add` or `synod member replace` names them.
    /// Unlike --new, this option is safe at every start.
    #[arg(long, conflicts_with = "new")]
    join: bool,
    #[command(flatten)]
    addresses: AddressArgs,
    /// The data directory, instead of that in the file. For a member that the file lacks, the default is data/NAME
    /// beside the file.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// The address of this machine to listen at, instead of `bind` in the file.
    #[arg(long, value_name = "IP")]
    bind: Option<std::net::IpAddr>,
    /// The port to listen at, if the network maps the member's port to another one, as for a container. The member's
    /// roles must share one address.
    #[arg(long, value_name = "PORT", requires = "bind")]
    bind_port: Option<u16>,
    /// Do not wait for MEMBER, because it will never answer. Read docs/recovery.md first if MEMBER is only slow or
    /// unreachable: without the answer of MEMBER, the member that starts may not notice that its own disk was lost.
    /// Repeat the option for several members.
    #[arg(long, value_name = "MEMBER")]
    without: Vec<String>,
    /// Record all inputs of the member's roles in this folder. `synod replay` repeats the inputs and checks the
    /// results. The folder keeps the last eight runs, with at most 256 MiB for each run of a role.
    #[arg(long, value_name = "FOLDER")]
    record: Option<PathBuf>,
    /// Serve metrics for Prometheus at this address, under /metrics, and a page that shows the cluster under /. A port
    /// alone is on 127.0.0.1.
    #[arg(long, value_name = "ADDRESS", value_parser = listen_at)]
    metrics: Option<std::net::SocketAddr>,
    /// Show the page of --metrics under this DNS name too, for example behind a proxy. Without this option, a page on
    /// loopback refuses names with a dot, which a foreign site could point there. Repeat the option for several names.
    #[arg(long, value_name = "NAME", value_parser = host_name, requires = "metrics")]
    allow_host: Vec<String>,
    /// For experiments: read commands from the standard input. The command `n2 100` drops all messages from member n2
    /// to this member, and `n2 0` drops none. The member stops when the standard input ends.
    #[cfg(feature = "lab")]
    #[arg(long)]
    faults: bool,
    /// For experiments: also speak the next version of the protocol, which is not final. Once all members do, they need this option
    /// for ever.
    #[cfg(feature = "lab")]
    #[arg(long, hide = true)]
    made_up_version: bool,
}

impl Args {
    /// The cluster's file, with what the options say about this member.
    fn config(&self) -> Result<ClusterConfig, String> {
        let mut config = self.file.read()?;
        if let Some(mut member) = self.addresses.member(&self.name, &config)? {
            member.bind = self.bind.or(member.bind);
            config = config.with_member(member).map_err(|error| error.what)?;
        }
        let Some(member) = config.members.iter_mut().find(|member| member.name == self.name) else {
            return if self.join {
                Err(format!("{} is not in the file: say where it runs, with --host", self.name))
            } else {
                Ok(config)
            };
        };
        member.bind = self.bind.or(member.bind);
        member.bind_port = self.bind_port;
        if self.bind_port.is_some() && member.addresses().min() != member.addresses().max() {
            return Err(format!("--bind-port is one port, and {} has two addresses", self.name));
        }
        if let Some(data) = &self.data {
            member.data = std::path::absolute(data).map_err(|error| format!("--data: {error}"))?;
        }
        Ok(config)
    }

    fn speaks(&self) -> u8 {
        #[cfg(feature = "lab")]
        if self.made_up_version {
            return VERSION + 1;
        }
        VERSION
    }
}

pub(super) fn run(args: &Args, mut application: Application) -> Exit {
    let mut config = args.config().map_err(fail_by(Verdict::BadUse))?;
    application.sign(&mut config);
    if args.without.contains(&args.name) {
        let words = format!("{} cannot do without itself: --without is for others", args.name);
        return Err(fail(words, Verdict::BadUse));
    }
    preflight(args, &config, &mut application)?;
    let signals = listen()?;
    let base = args.file.folder();
    let machine = application.machine(&config);
    let made = match (args.new, args.join) {
        (true, _) => Member::create(&config, base, &args.name),
        (_, true) => Member::join(&config, base, &args.name),
        _ => Ok(()),
    };
    let losses = losses(args, &config).map_err(|error| {
        fail(format_args!("cannot read the standard input: {error}"), Verdict::NotDone)
    })?;
    let without = args.without.iter().cloned().collect();
    let conditions = Conditions { without, losses, recordings: args.record.clone() };
    let start = {
        let config = config.clone();
        let base = base.to_owned();
        let name = args.name.clone();
        let speaks = args.speaks();
        move || Member::start_speaking(&config, &base, &name, &machine, &conditions, speaks)
    };
    if !args.without.is_empty() {
        warn(format_args!(
            "{}: is not waiting for {}: if it has run before, they cannot say so; see docs/recovery.md",
            args.name,
            args.without.join(", ")
        ));
    }
    let member = made.and_then(|()| start_until(&signals, start)).map_err(|error| {
        let is_unknown = matches!(error, MemberError::Unknown(_));
        let verdict = if is_unknown { Verdict::BadUse } else { verdict(error.may_pass()) };
        fail(error, verdict)
    })?;
    let Some(member) = member else {
        announce("stopped before the start was complete");
        return Ok(Verdict::Holds);
    };
    member.roles().iter().for_each(|role| introduce(&args.name, role));
    serve_metrics(args, member.config(), &member)?;
    application
        .beside
        .map_or(Ok(()), |start| start(&member, member.config()))
        .map_err(fail_by(Verdict::Fails))?;
    if let Some(finish) = application.before_stop {
        member.wait_for_end(&signals);
        finish();
    }
    Ok(wait(&signals, member))
}

fn serve_metrics(args: &Args, config: &ClusterConfig, member: &Member) -> Result<(), Verdict> {
    let Some(at) = args.metrics else { return Ok(()) };
    let at = metrics::serve(at, &args.allow_host, config, member).map_err(|error| {
        fail(format_args!("cannot serve metrics at {at}: {error}"), Verdict::Fails)
    })?;
    announce(format_args!("{}: metrics at http://{at}/metrics", args.name));
    announce(format_args!("{}: the cluster is shown at http://{at}/", args.name));
    Ok(())
}

/// Starts the member, which takes as long as restoring its state. Returns `None` if a signal comes first. The start is
/// then abandoned as in a crash, and the process must end.
fn start_until<T: Send + 'static>(
    signals: &Receiver<i32>,
    start: impl FnOnce() -> Result<T, MemberError> + Send + 'static,
) -> Result<Option<T>, MemberError> {
    let (sender, started) = bounded(1);
    let thread = thread::Builder::new().name("synod-start".to_owned()).stack_size(task::STACK);
    let thread = thread.spawn(move || drop(sender.send(start()))).map_err(MemberError::Thread)?;
    // The signal stays in its channel, and stops a member that does start in time.
    let mut select = Select::new();
    select.recv(signals);
    select.recv(&started);
    select.ready();
    match started.recv_timeout(GRACE) {
        Ok(member) => member.map(Some),
        Err(error) if error.is_timeout() => Ok(None),
        Err(_) => thread.join().map(|()| None).map_err(|panic| std::panic::resume_unwind(panic)),
    }
}

/// Warns of settings that have no effect, and lets the application check its own.
fn preflight(
    args: &Args,
    config: &ClusterConfig,
    application: &mut Application,
) -> Result<(), Verdict> {
    let mut warnings = Vec::from_iter(config.overruled_key_file());
    if let (Some(check), Ok(own)) = (application.preflight.take(), config.member(&args.name)) {
        let member = MemberConfig { data: args.file.folder().join(&own.data), ..own.clone() };
        warnings.extend(check(&member).map_err(fail_by(Verdict::BadUse))?);
    }
    for warning in warnings {
        warn(format_args!("{}: {warning}", application.name));
    }
    Ok(())
}

/// The messages that this member drops in an experiment.
#[cfg(feature = "lab")]
fn losses(args: &Args, config: &ClusterConfig) -> io::Result<Option<Arc<Losses>>> {
    args.faults.then(|| crate::model::lab::member::losses_from_stdin(config)).transpose()
}

#[cfg(not(feature = "lab"))]
fn losses(_: &Args, _: &ClusterConfig) -> io::Result<Option<Arc<Losses>>> {
    Ok(None)
}

/// The verdict on a member that has failed. A supervisor such as systemd can restart the member if the exit code is
/// that of [`Verdict::Fails`], so this verdict is only for errors that may disappear by themselves.
fn verdict(may_pass: bool) -> Verdict {
    if may_pass { Verdict::Fails } else { Verdict::NotDone }
}

/// Returns a channel that receives each SIGTERM and SIGINT. SIGUSR1 and SIGUSR2 change the log level.
pub(super) fn listen() -> Result<Receiver<i32>, Verdict> {
    let cannot = |error| fail(format_args!("cannot wait for signals: {error}"), Verdict::NotDone);
    let (told, listens) = unbounded();
    let mut first_signal = None;
    let obey = move |request| match request {
        Signalled::End(signal) => {
            if first_signal.get_or_insert_with(Instant::now).elapsed() > GRACE {
                warn("stopped at once, by a second signal");
                std::process::exit(1);
            }
            let _ = told.send(signal);
        }
        Signalled::LogMore | Signalled::LogAsBefore => {
            logging::change_level(request == Signalled::LogMore)
                .inspect(|it| warn(format_args!("the log level is {it}")));
        }
    };
    on_signals(true, obey).map_err(cannot)?;
    Ok(listens)
}

fn introduce(name: &str, RunningRole { kind, recovered, running }: &RunningRole) {
    let entries = recovered.entries;
    announce(format_args!("{name}: {} at {}, {entries} entries", kind.name(), running.address()));
    if recovered.torn > 0 {
        warn(format_args!(
            "{name}: {}: its last write was cut short, as by a crash, a power failure or a full disk; {} bytes \
             that nobody was told of were cleared",
            kind.name(),
            recovered.torn
        ));
    }
}

/// Runs the member until a signal comes, or until a role fails.
fn wait(signals: &Receiver<i32>, member: Member) -> Verdict {
    let failed = member.run_until(signals);
    failed.iter().for_each(|role| warn(format_args!("synod: {role}")));
    if failed.is_empty() {
        announce("stopped");
        return Verdict::Holds;
    }
    // If one role must not start again, the whole member must not start again.
    verdict(failed.iter().all(FailedRole::may_pass))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signal_ends_a_start_that_takes_long() {
        let (signal, signals) = unbounded();
        assert_eq!(start_until(&signals, || Ok(7)).unwrap(), Some(7));

        signal.send(15).unwrap();
        assert_eq!(start_until(&signals, || Ok(7)).unwrap(), Some(7));
        assert_eq!(signals.len(), 1, "the signal is left for the member");

        let (_keeps_it_waiting, never) = bounded::<()>(0);
        assert!(start_until(&signals, move || Ok(never.recv())).unwrap().is_none());
    }
}
