//! `synod status`: shows the health of a running cluster, and the state of each member.

use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use clap::Parser;
use serde::Serialize;
use serde_json::Value;

use super::application::for_operator;
use super::config::ConfigFile;
use super::output::{
    Exit, Verdict, fail, fail_by, grouped, is_lost, json_of_members, say, table, warn,
};
use super::rates::{RateMeter, Rates};
use super::table::{columns, wrap};
use super::terms::{are_of_raft, in_terms, term};
use crate::client::census::MemberList;
use crate::client::health::{Finding, Health, State};
use crate::client::status_client::{Endpoint, Found, Place};
use crate::config::ClusterConfig;
use crate::membership::names::Names;
use crate::membership::party::RoleKind;
use crate::status::{Noticed, RoleStatus, SlowDisk, Status};
use crate::storage::journal::JournalStats;

/// Show the health of a running cluster, and the state of each member.
///
/// The exit code is 0 if the cluster is healthy: all members answer, one leader is primary, and all histories are
/// equal. If the cluster is not healthy, the exit code is 1, and the lines below the verdict give the reasons.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  synod status --config local/cluster.toml
  synod status --config local/cluster.toml --watch        until Ctrl-C
  synod status --config local/cluster.toml --json")]
pub(super) struct Args {
    #[command(flatten)]
    file: ConfigFile,
    /// Wait at most this many seconds for answers.
    #[arg(long, default_value_t = 1.0, value_parser = super::config::seconds)]
    timeout: f64,
    /// Show the status again after every SECONDS seconds, until interrupted, with rates. On a terminal it has colours,
    /// unless NO_COLOR is set.
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "2",
        value_parser = super::config::seconds)]
    watch: Option<f64>,
    /// Print one line of JSON instead of tables.
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Json<'a> {
    cluster: &'a str,
    #[serde(flatten)]
    health: &'a Health,
    members: Vec<Row<'a>>,
    /// Only with `--watch`, from the second line on.
    #[serde(skip_serializing_if = "Option::is_none")]
    rates: Option<Rates>,
}

#[derive(Serialize)]
struct Row<'a> {
    member: &'a str,
    part: &'static str,
    address: String,
    /// The role's status; `None` if the role does not answer.
    status: Option<Value>,
    /// A description of another process that has answered at this address, with advice.
    #[serde(skip_serializing_if = "Option::is_none")]
    stranger: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    slow_disk: Option<SlowDisk>,
}

pub(super) fn run(args: &Args) -> Exit {
    let file = args.file.read_for_client().map_err(fail_by(Verdict::BadUse))?;
    let mut config = file.clone();
    let (within, mut meter) = (Duration::from_secs_f64(args.timeout), RateMeter::default());
    loop {
        let (checkup, status_client) =
            config.check_up_current(within).map_err(fail_by(Verdict::NotDone))?;
        let (health, found) = (checkup.health(&config), &checkup.found);
        let rates = meter.measure(&checkup, Instant::now());
        if args.json {
            let names = Names::of(&config.listed());
            let members = found
                .iter()
                .map(|found| Row::new(found, checkup.noticed.get(&found.0.party), &names))
                .collect();
            json_of_members(&Json { cluster: &config.cluster, health: &health, members, rates });
        } else if status_client.is_refused() && found.iter().all(|(_, it)| *it == Found::Silence) {
            let words = "cannot tell: the members ask for a valid key. Name one with --key-file";
            return Err(fail(words, Verdict::Fails));
        } else {
            let drawn = args.watch.is_some() && io::stdout().is_terminal();
            let colours = drawn && std::env::var_os("NO_COLOR").is_none_or(|it| it.is_empty());
            let text = text(&config, &health, found, rates, colours);
            // Overwrites the last output. Moves the cursor to the upper left corner, and clears the rest of each line
            // and of the screen.
            say(match drawn {
                true => format!("\u{1b}[H{}\u{1b}[K\u{1b}[J", text.replace('\n', "\u{1b}[K\n")),
                false if args.watch.is_some() => format!("{text}\n"),
                false => text,
            });
        }
        if health.verdict != State::Healthy && config.epoch() > file.epoch() {
            let misplaced = MemberList::ask(&file, within).ok().and_then(|list| list.misplaced);
            misplaced.into_iter().for_each(|words| warn(format_args!("synod: {words}")));
        }
        match args.watch {
            Some(seconds) if !is_lost() => std::thread::sleep(Duration::from_secs_f64(seconds)),
            _ => return Ok((health.verdict == State::Healthy).into()),
        }
    }
}

impl<'a> Row<'a> {
    fn new(
        (asked, found): &'a (Endpoint, Found),
        noticed: Option<&Noticed>,
        names: &Names,
    ) -> Self {
        let (status, stranger, slow_disk) = match found {
            Found::Up(status) => (
                Some(named(status, noticed, names)),
                None,
                noticed.and_then(|noticed| noticed.slow_disk),
            ),
            Found::Stranger(words) => (None, Some(words.as_str()), None),
            Found::Silence => (None, None, None),
        };
        let Endpoint { member, part, address, .. } = asked;
        let (part, address) = (part.name(), address.to_string());
        Row { member, part, address, status, stranger, slow_disk }
    }
}

/// A status as JSON, with the names of members instead of their indexes.
fn named(status: &Status, noticed: Option<&Noticed>, names: &Names) -> Value {
    let mut value = serde_json::to_value(status).unwrap_or_default();
    let ballot = |ballot| serde_json::to_value(names.ballot(ballot)).unwrap_or_default();
    let store = noticed.and_then(|noticed| noticed.store);
    if let (Some(store), Value::Object(fields)) = (store, &mut value) {
        fields.insert("store".to_owned(), serde_json::to_value(store).unwrap_or_default());
    }
    let mut put = |at: &str, named: Value| {
        value.pointer_mut(at).into_iter().for_each(|place| *place = named.clone());
    };
    match &status.role {
        RoleStatus::Leader(leader) => {
            let primary = leader.primary.map(|primary| names.leader(primary));
            put("/role/leader/primary", primary.into());
            put("/role/leader/ballot", ballot(leader.ballot));
        }
        RoleStatus::Acceptor(acceptor) => put("/role/acceptor/promised", ballot(acceptor.promised)),
        RoleStatus::Client => {}
    }
    value
}

/// Puts the colour of a state around a text.
fn paint(text: &str, state: State) -> String {
    let colour = match state {
        State::Healthy => 32,
        State::Degraded => 33,
        State::Down | State::Inconsistent => 31,
    };
    format!("\u{1b}[{colour}m{text}\u{1b}[m")
}

fn text(
    config: &ClusterConfig,
    health: &Health,
    found: &[Place],
    rates: Option<Rates>,
    colours: bool,
) -> String {
    let paint = |text: &str, state| if colours { paint(text, state) } else { text.to_owned() };
    let mut lines =
        vec![format!("{} is {}", config.cluster, paint(health.verdict.name(), health.verdict))];
    let width = columns().unwrap_or(usize::MAX);
    for Finding { state, words, .. } in &health.findings {
        for (number, line) in wrap(&for_operator(&in_terms(words, config)), width.saturating_sub(2))
            .into_iter()
            .enumerate()
        {
            lines.push(match (state, number) {
                (State::Healthy, _) => format!("  {line}"),
                (_, 0) => paint(&format!("! {line}"), *state),
                _ => paint(&format!("  {line}"), *state),
            });
        }
    }
    lines.extend(
        rates
            .iter()
            .flat_map(|it| wrap(&it.to_string(), width.saturating_sub(2)))
            .map(|it| format!("  {it}")),
    );
    let names = Names::of(&config.listed());
    format!("{}\n\n{}\n\n{}", lines.join("\n"), leaders(found, &names), acceptors(found, &names))
}

fn leaders(places: &[Place], names: &Names) -> String {
    let headings =
        ["leader", "stance", "primary", "ballot", "chosen", "commands", "gaps", "dropped"];
    let mut rows = table(headings.map(term), &[4, 5, 6, 7]);
    rows.may_leave_out(&[5, 7]);
    for (asked, found) in places.iter().filter(|(asked, _)| asked.part == RoleKind::Leader) {
        let mut cells = vec![asked.member.clone()];
        match taking_part(found) {
            Err(words) => cells.push(words),
            Ok(status) => {
                let RoleStatus::Leader(leader) = &status.role else { continue };
                let primary = leader.primary.map(|primary| names.leader(primary));
                let votes = places
                    .iter()
                    .any(|(it, _)| it.member == asked.member && it.part == RoleKind::Acceptor);
                let stance = if are_of_raft() && !votes { "learner" } else { term(&leader.stance) };
                cells.extend([
                    stance.to_owned(),
                    primary.unwrap_or_else(|| "not known".to_owned()),
                    names.ballot_in_words(leader.ballot),
                    grouped(leader.first_unchosen.0),
                    grouped(leader.applied),
                    grouped(leader.gaps),
                    grouped(dropped(status)),
                ]);
            }
        }
        rows.add_row(cells.iter().map(|cell| for_operator(cell)));
    }
    rows.to_string()
}

fn acceptors(found: &[Place], names: &Names) -> String {
    let headings = ["acceptor", "state", "promised", "votes", "dropped", "journal", "last sync"];
    let mut rows = table(headings.map(term), &[3, 4, 5]);
    rows.may_leave_out(&[6, 4]);
    for (asked, found) in found.iter().filter(|(asked, _)| asked.part == RoleKind::Acceptor) {
        let mut cells = vec![asked.member.clone()];
        match taking_part(found) {
            Err(words) => cells.push(words),
            Ok(status) => {
                let RoleStatus::Acceptor(acceptor) = &status.role else { continue };
                cells.extend([
                    "takes part".to_owned(),
                    names.ballot_in_words(acceptor.promised),
                    grouped(acceptor.votes),
                    grouped(dropped(status)),
                ]);
                cells.extend(status.journal.iter().flat_map(on_disk));
            }
        }
        rows.add_row(cells.iter().map(|cell| for_operator(cell)));
    }
    rows.to_string()
}

/// The status of a role that takes part in the cluster, or the reason why the role does not take part.
fn taking_part(found: &Found) -> Result<&Status, String> {
    match found {
        Found::Silence => Err("no answer".to_owned()),
        Found::Stranger(_) => Err("a stranger".to_owned()),
        Found::Up(status) if status.waits_for.is_empty() => Ok(status),
        Found::Up(status) => Err(format!("waits for {}", status.waits_for.join(", "))),
    }
}

/// The number of datagrams that the role's queue or the operating system has dropped.
fn dropped(status: &Status) -> u64 {
    status.counts.dropped.saturating_add(status.network.dropped.unwrap_or(0))
}

/// The size of a journal, and the duration and age of its last disk sync.
fn on_disk(journal: &JournalStats) -> [String; 2] {
    let used = match journal.used {
        bytes if bytes < 10 << 10 => format!("{bytes} B"),
        bytes if bytes < 10 << 20 => format!("{} KiB", bytes >> 10),
        bytes => format!("{} MiB", grouped(bytes >> 20)),
    };
    let ago = journal.last_sync_ms_ago.map(|ms| Duration::from_millis(ms).as_secs_f64());
    let took = journal.last_sync_us;
    [used, ago.map_or("none yet".to_owned(), |s| format!("{took} us, {s:.1} s ago"))]
}
