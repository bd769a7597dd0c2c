//! The store in synod's simulator, with watchers and leases. `SYNOD_SEEDS` sets the number of seeds.

mod common;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use common::{all_from, draw::Draw};
use prost::Message as _;
use synod::lab::{Exchange, Simulation, Told, Workload};
use synod::{Answer, AnyStateMachine, Context, RestoreError, StateMachine};
use synod_etcd::api::*;
use synod_etcd::store::watcher::{Step, Watcher};
use synod_etcd::store::{Command, Reply, Store};

/// Begins a query for the events from a revision on. No command begins so.
const WATCH: u8 = 0;
static EVENTS: AtomicU64 = AtomicU64::new(0);
static ENDED: AtomicU64 = AtomicU64::new(0);

/// The store, with watchers as queries, since the simulator has no front.
#[derive(Clone, Default)]
struct Watched(Store);

impl StateMachine for Watched {
    fn apply(&mut self, _: &[u8]) -> Vec<u8> {
        unreachable!("leaders tell the time")
    }

    fn apply_at(&mut self, context: Context, command: &[u8], reply: &mut Vec<u8>) {
        if !self.query(command, reply) {
            self.0.apply_at(context, command, reply);
        }
    }

    fn query(&self, command: &[u8], reply: &mut Vec<u8>) -> bool {
        let [WATCH, start @ ..] = command else { return false };
        let mut watcher = Watcher::new(&all_from(i64::decode(start).unwrap()), &self.0.keys);
        let mut response = WatchResponse::default();
        match watcher.step(&self.0.keys, 30_000) {
            Step::Events { events, .. } => response.events = events,
            Step::Compacted => response.compact_revision = self.0.keys.compacted,
            Step::Needs(_) => {}
        }
        response.encode(reply).is_ok()
    }

    fn due(&self, time: Duration) -> Option<Vec<u8>> {
        self.0.due(time)
    }

    fn elected(&self, member: &str) -> Option<Vec<u8>> {
        self.0.elected(member)
    }

    fn reads_time() -> bool {
        true
    }

    fn largest_command(&self) -> usize {
        self.0.largest_command()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.snapshot()
    }

    fn restore(snapshot: &[u8]) -> std::result::Result<Self, RestoreError> {
        Store::restore(snapshot).map(Watched)
    }

    fn pieces(&self) -> impl Iterator<Item = Vec<u8>> {
        self.0.pieces()
    }

    fn assemble(pieces: impl Iterator<Item = Vec<u8>>) -> std::result::Result<Self, RestoreError> {
        Store::assemble(pieces).map(Watched)
    }
}

#[derive(Clone, Default)]
struct Client {
    revision: i64,
    /// The last revision that its watcher has had.
    watched: i64,
    /// A lease that only this client knows, and that nobody revokes.
    lease: i64,
    is_watching: bool,
}

impl Workload for Client {
    fn machine(&self) -> AnyStateMachine {
        AnyStateMachine::new(Watched::default())
    }

    fn command(&mut self, client: u64, number: u64, random: &mut dyn FnMut(u64) -> u64) -> Vec<u8> {
        let (mut draw, mut command) =
            (Draw { revision: self.revision, ..Draw::new(random(u64::MAX)) }, Command::default());
        self.is_watching = random(4) == 0;
        match random(8) {
            _ if self.is_watching => {
                return [vec![WATCH], (self.watched.max(1) + 1).encode_to_vec()].concat();
            }
            0 if self.lease == 0 || random(10) == 0 => {
                self.lease = ((client + 1) << 32 | number) as i64;
                command.grant = Some(LeaseGrantRequest { ttl: 2, id: self.lease });
            }
            0 => command.time_to_live = Some(LeaseId { id: self.lease }),
            1 if random(10) == 0 => command.renew = vec![self.lease],
            _ => command = draw.command(),
        }
        command.encode_to_vec()
    }

    fn is_read(&self, command: &[u8]) -> bool {
        command.first() == Some(&WATCH)
    }

    fn on_answer(&mut self, answer: &Answer) {
        let Answer::Reply(bytes) = answer else { return };
        if !self.is_watching {
            self.revision = Reply::decode(&**bytes).map_or(self.revision, |it| it.revision);
        } else if let Ok(response) = WatchResponse::decode(&**bytes) {
            let last =
                response.events.iter().flat_map(|it| &it.kv).map(|it| it.mod_revision).next_back();
            self.watched = last.unwrap_or(self.watched.max(response.compact_revision - 1));
        }
    }

    /// All watchers see the same events for a revision, and skip none. No lease ends early by the clocks of clients.
    fn judge(&self, exchanges: &[Exchange]) -> Option<String> {
        let (mut revisions, mut promised, mut ended) =
            (BTreeMap::new(), BTreeMap::new(), Vec::new());
        for exchange in exchanges {
            let Told::Done(synod::Done { answer, .. }) = &exchange.told else { continue };
            if *answer == Answer::Panicked {
                return Some("the store has panicked".into());
            }
            let Answer::Reply(bytes) = answer else { continue };
            if let [WATCH, start @ ..] = &exchange.command[..] {
                let changes: Vec<_> = WatchResponse::decode(&**bytes)
                    .unwrap()
                    .events
                    .into_iter()
                    .flat_map(|it| it.kv)
                    .collect();
                for (revision, all) in (i64::decode(start).unwrap()..)
                    .zip(changes.chunk_by(|a, b| a.mod_revision == b.mod_revision))
                {
                    if all[0].mod_revision != revision
                        || revisions.entry(revision).or_insert(all.to_vec()) != all
                    {
                        return Some(format!(
                            "a watcher lacks revision {revision}, or has other events for it"
                        ));
                    }
                }
                continue;
            }
            let is_question =
                Command::decode(&exchange.command[..]).unwrap().time_to_live.is_some();
            for lease in
                Reply::decode(&**bytes).unwrap().leases.iter().filter(|it| it.id >= 1 << 32)
            {
                if is_question && lease.ttl < 0 {
                    ended.push((lease.id, exchange.asked, exchange.answered));
                } else if !is_question && lease.ttl > 0 {
                    promised
                        .entry(lease.id)
                        .or_insert(Vec::new())
                        .push((exchange.asked, exchange.answered));
                }
            }
        }
        EVENTS.fetch_add(revisions.len() as u64, Relaxed);
        ended.into_iter().find_map(|(id, asked, answered)| {
            let renewed =
                promised.get(&id)?.iter().filter(|it| it.1 <= asked).map(|it| it.0).max()?;
            ENDED.fetch_add(1, Relaxed);
            (answered - renewed < 2_000_000_000)
                .then(|| format!("lease {id} has ended after {} ns", answered - renewed))
        })
    }
}

#[test]
fn the_store_survives_all_faults() {
    let seeds = std::env::var("SYNOD_SEEDS").map_or(200, |it| it.parse().unwrap());
    let report = Simulation::new(Client::default()).run(0..seeds).unwrap();
    println!("{report:?}; watched revisions: {EVENTS:?}; leases seen to have ended: {ENDED:?}");
    assert!(EVENTS.load(Relaxed) > seeds && ENDED.load(Relaxed) > 0);
}
