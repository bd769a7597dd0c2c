//! A simulated client that follows the log with the cursor of `synod log`, and asks for what `synod status` shows.
//!
//! It must see each instance as the leaders have learned it, or be told of a gap. A leader may lack instances only if a
//! snapshot was due by its size, or if the leader has fetched one.

use std::collections::BTreeMap;
use std::time::Duration;

use fastrand::Rng;
use synod_paxos::{Decree, Instance};

use crate::client::cursor::{Cursor, Seen};
use crate::client::net::{Inbox, Net};
use crate::env::Clock;
use crate::env::buggify::Site;
use crate::membership::party::Party;
use crate::model::simulation::checkers::Checkers;
use crate::model::simulation::checkers::ledger::Ledger;
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::endpoint::{Place, place_of};
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::keys::Holder;
use crate::model::simulation::cluster::member::Standing;
use crate::model::simulation::cluster::sockets::Socket;
use crate::model::simulation::failure::{Failure, fail};
use crate::model::simulation::random::{millis, up_to};
use crate::status::{Page, Report, StatusRequest};
use crate::storage::history_hash::HistoryDigest;
use crate::storage::snapshots::MOST_HISTORIES;
use crate::wire::encode_one;

/// A role that the watcher can ask.
#[derive(Clone, Copy, Debug)]
struct Source {
    party: Party,
    place: Place,
    may_lack_instances: bool,
}

#[derive(Debug)]
pub struct Watcher {
    pub(super) socket: Socket,
    net: Net,
    inbox: Inbox,
    random: Rng,
    cursor: Cursor,
    /// The instance after the last one that the watcher has seen, or knows to have missed.
    pub(super) seen: Instance,
    digests: BTreeMap<Instance, HistoryDigest>,
    /// The longest pause between two questions.
    pause: Duration,
    asks_at: Time,
}

/// Returns the running roles of the members.
fn sources(cluster: &Cluster, checkers: &Checkers) -> Vec<Source> {
    let may_trim = checkers.ledger.may_exceed(cluster.config.limits.snapshot)
        || checkers.steps.closed() as usize > MOST_HISTORIES
        || cluster.settings.buggify.has(Site::OneHistory)
        || cluster.settings.begins_with_backup
        // Such a machine decides by itself when it wants a snapshot.
        || cluster.new_state_machine().has_applied().is_some();
    let mut sources = Vec::new();
    for member in cluster.members.iter().filter(|member| member.standing >= Standing::Leaving) {
        for role in &member.roles {
            let Some(me) = role.me() else { continue };
            let may_lack_instances =
                may_trim || member.has_damaged_snapshot || role.disk.has_fetched();
            sources.push(Source { party: me.party(), place: role.place, may_lack_instances });
        }
    }
    sources
}

impl Watcher {
    pub(super) fn new(cluster: &mut Cluster, mut random: Rng) -> Self {
        let socket = cluster.connect(Holder::Reader);
        Watcher {
            net: socket.net(&cluster.config),
            socket,
            inbox: Inbox::default(),
            cursor: Cursor::at(Instance(0)),
            seen: Instance(0),
            digests: BTreeMap::new(),
            pause: millis(&mut random, 100, 10_000),
            random,
            asks_at: Time::ZERO,
        }
    }

    /// Lets the watcher catch up, because the faults have ended.
    pub(super) fn conclude(&mut self, cluster: &mut Cluster) {
        self.pause = Duration::from_millis(100);
        self.asks_at = cluster.now();
        cluster.wake_client(self.socket.place, self.asks_at);
    }

    /// Checks the answers that have come, and asks again if it is time. Returns the time of the next turn.
    pub(super) fn take_turn(
        &mut self,
        cluster: &Cluster,
        checkers: &Checkers,
    ) -> Result<Time, Failure> {
        let sources = sources(cluster, checkers);
        while self.socket.endpoint.has_news() {
            let soon = self.socket.clock.now() + Duration::from_nanos(1);
            let frame = self.net.receive_once(&mut self.inbox, soon).map_err(Failure::new)?;
            if let Some(frame) = frame
                && let Some(source) =
                    sources.iter().find(|source| source.place == place_of(frame.from))
                && let Ok(report) = frame.opened().message()
                && let Err(words) = self.hear(source, report, &checkers.ledger)
            {
                fail!("{} {words}", source.party);
            }
        }
        if cluster.now() >= self.asks_at {
            self.asks_at =
                cluster.now() + self.pause / 4 + up_to(&mut self.random, self.pause * 3 / 4);
            let leaders = sources.iter().filter(|source| matches!(source.party, Party::Leader(_)));
            if let Some(leader) = self.random.choice(leaders.collect::<Vec<_>>()) {
                self.ask(leader, StatusRequest::Log(self.cursor.next()));
            }
            let others =
                [StatusRequest::Status, StatusRequest::Noticed, StatusRequest::Digest(self.seen)];
            if let Some((source, other)) =
                self.random.choice(&sources).zip(self.random.choice(others))
            {
                self.ask(source, other);
            }
        }
        Ok(self.asks_at)
    }

    fn ask(&self, source: &Source, request: StatusRequest) {
        if let Ok(frame) = encode_one(self.net.me().header(source.party, 0), &request) {
            self.socket.endpoint.send_to(source.place, &frame);
        }
    }

    fn hear(&mut self, source: &Source, report: Report, ledger: &Ledger) -> Result<(), String> {
        match report {
            Report::Log(page) if page.asked == self.cursor.next() => {
                self.read(source, &page, ledger)?;
                if self.seen < page.first_unchosen && !page.entries.is_empty() {
                    self.ask(source, StatusRequest::Log(self.cursor.next()));
                }
            }
            Report::Digest(at, Some(digest))
                if *self.digests.entry(at).or_insert(digest) != digest =>
            {
                return Err(format!(
                    "has another digest of the log before {at} than another leader"
                ));
            }
            Report::Status(status)
                if status
                    .as_leader()
                    .is_some_and(|leader| leader.first_unchosen > ledger.end()) =>
            {
                return Err("reports a longer log than is chosen".to_owned());
            }
            _ => {}
        }
        Ok(())
    }

    fn read(&mut self, source: &Source, page: &Page, ledger: &Ledger) -> Result<(), String> {
        if self.cursor.is_skipped_by(page) && !source.may_lack_instances {
            return Err(format!(
                "lets a watcher skip the instances from {} to {}",
                page.asked, page.first
            ));
        }
        for seen in self.cursor.pass(page) {
            let instances = match seen {
                Seen::Trimmed(instances) if self.seen == Instance(0) => instances,
                Seen::Trimmed(_) => continue,
                Seen::Gap(instances) => instances,
                Seen::Entry(at, decree, is_applied) => {
                    let right =
                        ledger.get(at).map(|(own, applied)| (Decree::shown(own.view()), applied));
                    if right != Some((decree.clone(), is_applied)) {
                        return Err(format!(
                            "shows a watcher {decree} at {at}, and the log has {right:?}"
                        ));
                    }
                    at..at.next()
                }
            };
            if std::mem::replace(&mut self.seen, instances.end) != instances.start {
                return Err(format!(
                    "leaves a watcher with a silent gap before {}",
                    instances.start
                ));
            }
        }
        Ok(())
    }
}
