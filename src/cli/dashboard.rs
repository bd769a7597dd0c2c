//! What the page of a member shows: the cluster as `synod status` finds it. It has no keys and no values.
//!
//! One thread asks the members, and only while somebody looks. So no number of visitors causes more than a few
//! check-ups a second, and none of them waits for one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{io, thread};

use crossbeam_channel::{Receiver, Sender, bounded};
use serde::Serialize;

use super::rates::{RateMeter, Rates};
use super::terms::{in_terms, replacements};
use crate::client::health::Health;
use crate::client::status_client::{Checkup, Found, StatusClient, StatusError};
use crate::config::ClusterConfig;
use crate::status::RoleStatus;

/// The time for which a role may be silent before the page shows it as down.
const WITHIN: Duration = Duration::from_millis(500);
/// The least time from the start of one check-up to the start of the next.
const PERIOD: Duration = Duration::from_millis(200);
/// A view of this age is not shown any more. The list of members is asked for as often.
const STALE: Duration = Duration::from_secs(5);

type Latest = Arc<Mutex<Option<(Instant, String)>>>;

#[derive(Debug)]
pub(super) struct Dashboard {
    latest: Latest,
    wanted: Sender<()>,
}

#[derive(Serialize)]
struct View<'a> {
    cluster: &'a str,
    /// The member that serves the page.
    own: &'a str,
    #[serde(flatten)]
    health: Health,
    members: Vec<Row<'a>>,
    rates: Option<Rates>,
    /// The words that the page shows in the place of those of Paxos.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    terms: BTreeMap<&'static str, &'static str>,
}

#[derive(Default, Serialize)]
struct Row<'a> {
    name: &'a str,
    /// The state of each role, by its kind.
    roles: BTreeMap<&'static str, &'a str>,
    /// The number of instances that its leader lacks.
    lag: Option<u64>,
    /// The time of the last sync of its acceptor.
    sync_us: Option<u64>,
}

impl Dashboard {
    pub fn start(config: ClusterConfig, own: String) -> io::Result<Self> {
        let (latest, (wanted, asked)) = (Latest::default(), bounded(1));
        let shared = Arc::clone(&latest);
        thread::Builder::new()
            .name("synod-page".to_owned())
            .spawn(move || watch(config, &own, &asked, &shared))?;
        Ok(Dashboard { latest, wanted })
    }

    /// The latest view, or `null` until there is one.
    pub fn json(&self) -> String {
        let _ = self.wanted.try_send(());
        let latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        latest
            .as_ref()
            .filter(|(at, _)| at.elapsed() < STALE)
            .map_or("null", |(_, it)| it)
            .to_owned()
    }
}

fn watch(mut config: ClusterConfig, own: &str, asked: &Receiver<()>, latest: &Latest) {
    let (mut meter, mut client) = (RateMeter::default(), None::<(Instant, StatusClient)>);
    let mut began = Instant::now();
    while asked.recv().is_ok() {
        if began.elapsed() > STALE {
            meter = RateMeter::default();
        }
        began = Instant::now();
        let mut look = || -> Result<_, StatusError> {
            let known = match client.take().filter(|(at, _)| at.elapsed() < STALE) {
                Some(known) => known,
                None => {
                    config = config.current();
                    (Instant::now(), StatusClient::new(&config)?)
                }
            };
            let checkup = known.1.check_up(WITHIN)?;
            if let Some(later) = known.1.later_config(&config) {
                config = later;
                return Ok("null".to_owned());
            }
            client = Some(known);
            let (mut health, rates) =
                (checkup.health(&config), meter.measure(&checkup, Instant::now()));
            for finding in &mut health.findings {
                finding.words = in_terms(&finding.words, &config);
            }
            let terms = replacements().iter().copied().collect();
            let view = View {
                cluster: &config.cluster,
                own,
                health,
                members: rows(&checkup),
                rates,
                terms,
            };
            Ok(serde_json::to_string(&view).unwrap_or_default())
        };
        let json = look()
            .unwrap_or_else(|error| serde_json::json!({ "error": error.to_string() }).to_string());
        *latest.lock().unwrap_or_else(PoisonError::into_inner) = Some((Instant::now(), json));
        thread::sleep(PERIOD.saturating_sub(began.elapsed()));
    }
}

fn rows(checkup: &Checkup) -> Vec<Row<'_>> {
    let end = |found: &Found| Some(found.leader()?.first_unchosen.0);
    let furthest = checkup.found.iter().filter_map(|(_, found)| end(found)).max().unwrap_or(0);
    let members = checkup.found.chunk_by(|(one, _), (other, _)| one.member == other.member);
    let mut rows = Vec::new();
    for roles in members {
        let mut row = Row::default();
        for (asked, found) in roles {
            let state = match found {
                Found::Silence => "no answer",
                Found::Stranger(_) => "a stranger",
                Found::Up(status) if !status.waits_for.is_empty() => "waits",
                Found::Up(status) => match &status.role {
                    RoleStatus::Leader(leader) => &leader.stance,
                    RoleStatus::Acceptor(_) | RoleStatus::Client => {
                        row.sync_us = status.journal.as_ref().map(|it| it.last_sync_us);
                        "takes part"
                    }
                },
            };
            (row.name, row.lag) = (&asked.member, row.lag.or(end(found).map(|it| furthest - it)));
            row.roles.insert(asked.part.name(), state);
        }
        rows.push(row);
    }
    rows
}
