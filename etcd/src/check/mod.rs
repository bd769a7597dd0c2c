//! The command `check`, which tells before the switch from etcd what would go wrong. It changes nothing, and takes none of
//! etcd's ports, so etcd may run meanwhile.

mod store;
mod udp;

use std::ffi::OsString;
use std::fmt::Display;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde_json::json;

use crate::Error;
use crate::database::{self, Tell};
use crate::options::Options;
use crate::peers::advice::for_shell;
use crate::peers::options::{ClusterState, InitialCluster, PeerOptions};
use crate::peers::start::certificates;
use crate::peers::urls::{PeerUrls, texts};
use crate::settings::{Mode, Settings};
use crate::tls::Acceptor;

/// Say what would go wrong in the switch from etcd.
///
/// Give it this member's options for etcd: as flags, as variables or with --config-file. Run it on all machines at the same
/// time, because they send each other UDP. etcd may keep running. The exit code is 1 if there is a problem.
#[derive(Args)]
#[command(after_help = "Example:
  etcdctl snapshot save store.db
  synod-etcd check --from store.db --config-file /etc/etcd/etcd.yml")]
pub struct Check {
    /// A snapshot of the running etcd. It tells who the members are, and is imported into TMPDIR as a trial
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
    /// How long to wait for the other machines
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    wait: u16,
    /// Print one object of JSON
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Ok,
    Warning,
    Problem,
}

impl Verdict {
    fn word(self) -> &'static str {
        match self {
            Verdict::Ok => "ok",
            Verdict::Warning => "warning",
            Verdict::Problem => "PROBLEM",
        }
    }
}

#[derive(Debug, Default)]
pub struct Report {
    rows: Vec<(Verdict, &'static str, String)>,
    /// The command that fills this member's folder.
    restore: Option<String>,
}

impl Check {
    pub fn run(&self, arguments: Vec<OsString>, tell: Tell) -> Report {
        let mut report = Report::default();
        let read = || -> Result<_, Error> {
            let mut settings = Settings::read(Mode::Peer, arguments, std::env::vars_os())?;
            Ok((settings.options()?, settings.peer_options()?, settings))
        };
        let Some((options, peer, settings)) = report.unless_problem("options", read()) else {
            return report;
        };
        if report.unless_problem("options", options.retention()).is_some() {
            report.add(Verdict::Ok, "options", "none is refused");
        }
        for warning in settings.warnings() {
            report.add(Verdict::Warning, "options", warning);
        }
        check_clients(&options, &mut report);

        let data_dir = settings.folder_of_peer(&peer.name);
        let mut members = peer.initial_cluster.clone().unwrap_or_default();
        // The member will start from a restored folder, and so join nothing.
        let mut peer = PeerOptions { initial_cluster_state: ClusterState::New, ..peer };
        match &self.from {
            Some(snapshot) => {
                store::check(snapshot, &data_dir, options.limits.quota(), tell, &mut report);
                // The option counts only at the first start, so it is often out of date.
                if let Some(current) = database::members(snapshot) {
                    members = current;
                    peer.initial_cluster = Some(members.clone());
                }
            }
            None => {
                report.add(Verdict::Warning, "store", "not checked: add --from with a snapshot")
            }
        }
        let Some(urls) = report.unless_problem("peers", PeerUrls::new(&peer, None, None)) else {
            return report;
        };
        if members.0.is_empty() {
            members.0.insert(peer.name.clone(), urls.own.clone());
        }
        if report.unless_problem("peers", check_peers(&peer, &urls, &members)).is_some() {
            report.add(
                Verdict::Ok,
                "peers",
                format_args!("{} is reached at {}", peer.name, urls.own[0]),
            );
            let wait = Duration::from_secs(self.wait.into());
            udp::check(&peer.name, &urls, &members, wait, tell, &mut report);
            report.restore =
                Some(restore_command(&data_dir.to_string_lossy(), &peer.name, &members));
        }
        report
    }

    pub fn print(&self, report: &Report, out: &mut impl Write) -> io::Result<()> {
        if self.json {
            let rows = report.rows.iter().map(|(verdict, subject, text)| {
                json!({"verdict": verdict.word().to_lowercase(), "subject": subject, "text": text})
            });
            let rows: Vec<_> = rows.collect();
            let all = json!({"ok": report.is_ok(), "checks": rows, "restore": report.restore});
            return writeln!(out, "{all}");
        }
        for (verdict, subject, text) in &report.rows {
            writeln!(out, "{:8} {subject:8} {text}", verdict.word())?;
        }
        match &report.restore {
            Some(command) if report.is_ok() => writeln!(
                out,
                "\nThis member can switch. Once etcd has stopped and its folder is moved away, restore the last \
                 snapshot with:\n{command}"
            ),
            _ => writeln!(out, "\nSolve each problem, and check again."),
        }
    }
}

impl Report {
    pub fn is_ok(&self) -> bool {
        self.rows.iter().all(|(verdict, ..)| *verdict != Verdict::Problem)
    }

    fn add(&mut self, verdict: Verdict, subject: &'static str, text: impl Display) {
        self.rows.push((verdict, subject, text.to_string()));
    }

    fn unless_problem<T>(
        &mut self,
        subject: &'static str,
        result: Result<T, impl Display>,
    ) -> Option<T> {
        let add = |why: &_| {
            // After an empty line, clap goes on with advice for a command line.
            for line in ToString::to_string(why).lines().take_while(|line| !line.is_empty()) {
                self.add(Verdict::Problem, subject, line.trim_prefix("error: "));
            }
        };
        result.inspect_err(add).ok()
    }
}

fn check_clients(options: &Options, report: &mut Report) {
    if options.needs_own_certificate() {
        return;
    }
    let load = || -> Result<_, Error> { options.tls()?.map(Acceptor::new).transpose() };
    if let Some(Some(acceptor)) = report.unless_problem("clients", load()) {
        report.add(Verdict::Ok, "clients", "the files for TLS can be used");
        for warning in acceptor.warnings().into_iter().chain(acceptor.expiry()) {
            report.add(Verdict::Warning, "clients", warning);
        }
    }
}

fn check_peers(
    options: &PeerOptions,
    urls: &PeerUrls,
    members: &InitialCluster,
) -> Result<(), Error> {
    let own = &urls.own[0];
    members.check_place(&options.name, own)?;
    members.others(&options.name, own)?;
    // A member that is alone shows its certificate to nobody.
    if let Some(certificates) = certificates(options, own)?.filter(|_| members.0.len() > 1) {
        certificates.expect(&urls.own);
        certificates.look_up();
        let address: SocketAddr = own.look_up()?;
        let checked = certificates.check_own(address.ip());
        checked.map_err(|why| {
            format!("the others would refuse this member at {}: {why}", address.ip())
        })?;
    }
    Ok(())
}

fn restore_command(data_dir: &str, name: &str, members: &InitialCluster) -> String {
    let urls = members.0.iter().flat_map(|(name, urls)| urls.iter().map(move |url| (name, url)));
    let all: Vec<String> = urls.map(|(name, url)| format!("{name}={url}")).collect();
    let own = texts(&members.0[name]);
    format!(
        "etcdutl snapshot restore store.db --data-dir {} --name {} --initial-advertise-peer-urls {} --initial-cluster {}",
        for_shell(data_dir),
        for_shell(name),
        for_shell(&own.join(",")),
        for_shell(&all.join(","))
    )
}
