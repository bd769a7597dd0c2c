//! A simulated client that follows the log with the cursor of `synod log`, and asks for what `synod status` shows.
//!
//! It must see each instance as the leaders have learned it, or be told of a gap. A leader may lack instances only if a
//! snapshot was due by its size, or if the leader has fetched one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;

use super::environment::{Disks, Seeded, VirtualClock};
use super::keys::Holder;
use super::ledger::Ledger;
use super::network::{End, Net as Network, Place, place_of};
use super::scenario::{Time, magnitude};
use crate::client::cursor::{Cursor, Seen};
use crate::client::net::{Inbox, Net};
use crate::config::ClusterConfig;
use crate::env::{Clock, Environment};
use crate::membership::party::Party;
use crate::paxos::{Decree, Instance};
use crate::status::{Page, Report, StatusRequest};
use crate::storage::history_hash::HistoryDigest;
use crate::wire::encode_one;

/// A role that the watcher can ask.
#[derive(Clone, Copy, Debug)]
pub(super) struct Source {
    pub(super) party: Party,
    pub(super) place: Place,
    pub(super) may_lack_instances: bool,
}

#[derive(Debug)]
pub(super) struct Watcher {
    clock: VirtualClock,
    pub(super) end: End,
    net: Net,
    inbox: Inbox,
    random: Rng,
    cursor: Cursor,
    /// The instance after the last one that the watcher has seen, or knows to have missed.
    seen: Instance,
    digests: BTreeMap<Instance, HistoryDigest>,
    /// The longest pause between two questions, in milliseconds.
    pause: u64,
    asks_at: Time,
}

impl Watcher {
    pub(super) fn new(seed: u64, config: &ClusterConfig, network: &Network) -> Self {
        let (clock, mut random) = (VirtualClock::default(), Rng::with_seed(seed ^ 0x3a7c_4e40));
        let end = End::new(&clock, network, Holder::Reader);
        let (seeded, disks) = (Arc::new(Seeded::new(seed)), Arc::new(Disks::default()));
        let environment = Environment::new(Arc::new(clock.clone()), seeded, disks);
        Watcher {
            net: Net::over(Box::new(end.clone()), config, environment),
            clock,
            end,
            inbox: Inbox::default(),
            cursor: Cursor::at(Instance(0)),
            seen: Instance(0),
            digests: BTreeMap::new(),
            pause: magnitude(&mut random, 100, 10_000),
            random,
            asks_at: Time::ZERO,
        }
    }

    /// Lets the watcher catch up, because the faults have ended.
    pub(super) fn conclude(&mut self, now: Time) {
        (self.pause, self.asks_at) = (100, now);
    }

    pub(super) fn seen(&self) -> Instance {
        self.seen
    }

    /// Judges the answers that have come, and asks again if it is time. Returns the time of the next turn.
    pub(super) fn turn(
        &mut self,
        now: Time,
        sources: &[Source],
        ledger: &Ledger,
    ) -> Result<Time, String> {
        self.clock.set(now);
        while self.end.has_news() {
            let frame =
                self.net.receive_once(&mut self.inbox, self.clock.now() + Duration::from_nanos(1));
            let Some(frame) = frame.map_err(|error| error.to_string())? else { continue };
            let source = sources.iter().find(|it| it.place == place_of(frame.from));
            if let (Some(source), Ok(report)) = (source, frame.opened().message()) {
                self.hear(source, report, ledger)
                    .map_err(|words| format!("{} {words}", source.party))?;
            }
        }
        if now >= self.asks_at {
            self.asks_at = now + Duration::from_millis(self.random.u64(self.pause / 4..self.pause));
            let leaders = sources.iter().filter(|it| matches!(it.party, Party::Leader(_)));
            if let Some(leader) = self.random.choice(leaders.collect::<Vec<_>>()) {
                self.ask(leader, StatusRequest::Log(self.cursor.next()));
            }
            let others =
                [StatusRequest::Status, StatusRequest::Noticed, StatusRequest::Digest(self.seen)];
            if let Some((source, other)) =
                self.random.choice(sources).zip(self.random.choice(others))
            {
                self.ask(source, other);
            }
        }
        Ok(self.asks_at)
    }

    fn ask(&self, source: &Source, request: StatusRequest) {
        if let Ok(frame) = encode_one(self.net.me().header(source.party, 0), &request) {
            let _ = self.end.send_to(source.place, None, &frame);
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
            Report::Status(it)
                if it.as_leader().is_some_and(|it| it.first_unchosen > ledger.end()) =>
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
                        ledger.get(at).map(|(it, applied)| (Decree::shown(it.view()), applied));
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
