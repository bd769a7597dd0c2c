//! The store in synod's simulator, with watchers, leases, users and plans for members.
//! `SYNOD_SEEDS` sets the number of seeds.

mod common;

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use common::users::permission;
use common::{all_from, draw::Draw, put};
use prost::Message as _;
use synod::lab::{Exchange, Simulation, Told, Workload};
use synod::{Answer, AnyStateMachine, Context, DiskError, DiskMachine, DiskSync, Instance};
use synod_etcd::api::*;
use synod_etcd::store::budget::Budget;
use synod_etcd::store::history_index::HistoryIndex;
use synod_etcd::store::plans::{ADDED, STARTED, WITHDRAWN};
use synod_etcd::store::watcher::{Step, Watcher};
use synod_etcd::store::{AuthChange, Caller, Command, Machine, PROBE, Plan, Reply, Store, User};

/// Begins a query for the events from a revision on. No command begins so.
const WATCH: u8 = 0;
static EVENTS: AtomicU64 = AtomicU64::new(0);
static ENDED: AtomicU64 = AtomicU64::new(0);
static INTERRUPTED: AtomicU64 = AtomicU64::new(0);
static PERMITTED: AtomicU64 = AtomicU64::new(0);
static REVOKED: AtomicU64 = AtomicU64::new(0);
static KEPT_OUT: AtomicU64 = AtomicU64::new(0);

const MILLISECOND: u64 = 1_000_000;
/// Marks the replies from before leases have a clock of their own.
const OLD_RULES: &str = "version 0";

/// The store, with watchers as queries, since the simulator has no front.
struct Watched(Machine);

impl DiskMachine for Watched {
    const NAME: &str = Machine::NAME;
    const VERSION: u32 = Machine::VERSION;
    const READS_TIME: bool = true;
    const SYNC: Option<DiskSync<Store>> = Machine::SYNC;

    type View = Store;

    fn applied(&self) -> Result<Instance, DiskError> {
        self.0.applied()
    }

    fn upgrade(&mut self, version: u32) {
        self.0.upgrade(version);
    }

    fn apply(&mut self, context: Context, command: &[u8]) -> Result<Vec<u8>, DiskError> {
        if let Some(events) = self.query(command)? {
            // The machine must have each command that is in the log.
            return self.0.apply(context, PROBE).map(|_| events);
        }
        let mut reply = self.0.apply(context, command)?;
        if self.view()?.meta.lease_clock.is_none() {
            Reply { error: OLD_RULES.into(), ..default() }.encode(&mut reply)?;
        }
        Ok(reply)
    }

    fn query(&self, command: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        let [WATCH, start @ ..] = command else { return Ok(None) };
        let keys = self.view()?.keys;
        let mut watcher = Watcher::new(&all_from(i64::decode(start)?), &keys);
        let mut response = WatchResponse::default();
        match watcher.step(&keys, &HistoryIndex::default(), &mut Budget::of(30_000)) {
            Step::Events { events, .. } => response.events = events,
            Step::Compacted => response.compact_revision = keys.compacted,
            Step::NeedsBytes(_) | Step::NeedsKeys => {}
        }
        Ok(Some(response.encode_to_vec()))
    }

    fn view(&self) -> Result<Store, DiskError> {
        self.0.view()
    }

    fn save(view: &Store, to: &mut dyn Write) -> Result<(), DiskError> {
        Machine::save(view, to)
    }

    fn restore(folder: &Path, from: &mut dyn Read) -> Result<(), DiskError> {
        Machine::restore(folder, from)
    }

    fn digest(view: &Store) -> Result<Option<u64>, DiskError> {
        Machine::digest(view)
    }

    fn due(&self, time: Duration) -> Option<Vec<u8>> {
        self.0.due(time)
    }

    fn elected(&self, member: &str) -> Option<Vec<u8>> {
        self.0.elected(member)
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
    /// The number of its commands about users.
    steps_on_users: u64,
    /// The number of its commands about members.
    steps_on_plans: u64,
}

fn as_user(user: &str, command: Command) -> Command {
    Command { caller: Some(Caller { user: user.into(), ..default() }), ..command }
}

/// Returns a step in the lives of a client's users. Each gets a permission once, uses it, loses it, and tries again.
fn step_on_users(client: u64, step: u64) -> Command {
    const STEPS_OF_A_USER: u64 = 11;
    let name = format!("user {} of {client}", step / STEPS_OF_A_USER);
    let add = |name: &str| Some(User { name: name.into(), ..default() });
    let grant = |name: &str| Some(GrantRoleRequest { user: name.into(), role: name.into() });
    let mut change = AuthChange::default();
    match step % STEPS_OF_A_USER {
        0 => change.add_user = add("root"),
        1 => change.grant_role = grant("root"),
        2 => change.enable = true,
        3 => change.add_user = add(&name),
        4 => change.add_role = Some(NameRequest { name }),
        5 => change.grant_role = grant(&name),
        6 => {
            let perm = Some(permission(WRITE, "a", ""));
            change.grant_permission = Some(GrantPermissionRequest { name, perm });
        }
        8 => change.revoke_role = Some(RevokeRoleRequest { role: name.clone(), name }),
        _ => {
            return as_user(
                &name,
                Command { txn: Some(TxnRequest::of(put("a", ""))), ..default() },
            );
        }
    }
    as_user("root", Command { auth: Some(change), ..default() })
}

/// Looks for a write that has succeeded although its user's role was known to be revoked when it was sent.
fn find_write_after_revocation(exchanges: &[Exchange]) -> Option<String> {
    let mut enabled = u64::MAX;
    let mut revoked = BTreeMap::new();
    let mut writes = Vec::new();
    for exchange in exchanges {
        let Some((command, Some(reply))) = decoded(exchange) else { continue };
        let user = command.caller.unwrap_or_default().user;
        if user.starts_with("user") {
            writes.push((user, exchange.asked, reply.code));
        } else if let Some(change) = command.auth
            && reply.code == OK
            && reply.error != OLD_RULES
        {
            if change.enable {
                enabled = enabled.min(exchange.answered);
            }
            revoked.extend(change.revoke_role.map(|request| (request.name, exchange.answered)));
        }
    }
    for (user, asked, code) in writes.into_iter().filter(|(_, asked, _)| *asked > enabled) {
        if revoked.get(&user).is_none_or(|revoked| asked <= *revoked) {
            PERMITTED.fetch_add(u64::from(code == OK), Relaxed);
        } else if code == DENIED {
            REVOKED.fetch_add(1, Relaxed);
        } else {
            return Some(format!("{user} is not denied a write after its role was revoked"));
        }
    }
    None
}

/// Returns a step in the plans for a client's members. Each is added, starts, is removed, and tries to start again.
fn step_on_plans(client: u64, step: u64) -> Command {
    const STAGES: [i32; 4] = [ADDED, STARTED, WITHDRAWN, STARTED];
    let name = format!("member {} of {client}", step as usize / STAGES.len());
    let stage = STAGES[step as usize % STAGES.len()];
    Command {
        plan: Some(Plan { peer_urls: vec![name.clone()], name, stage, ..default() }),
        ..default()
    }
}

/// Looks for a member that may start although it was known to be removed when it asked.
fn find_start_after_removal(exchanges: &[Exchange]) -> Option<String> {
    let mut steps: Vec<_> = exchanges
        .iter()
        .filter_map(|exchange| {
            let (command, reply) = decoded(exchange)?;
            let reply = reply.filter(|reply| reply.error != OLD_RULES)?;
            Some((exchange, command.plan?, reply.code == OK))
        })
        .collect();
    steps.sort_by_key(|(exchange, ..)| exchange.asked);
    // Requests that are open together may be applied in any order, and one without an answer at any time. So a step
    // counts only if the one before it was answered first.
    let mut last_steps = BTreeMap::new();
    for (exchange, Plan { name, stage, .. }, is_done) in steps {
        let known = last_steps.get(&name).filter(|(_, answered)| *answered <= exchange.asked);
        match (known.map(|(stage, _)| *stage), stage, is_done) {
            (_, ADDED, true) | (Some(ADDED), WITHDRAWN, true) => {
                last_steps.insert(name, (stage, exchange.answered));
            }
            (Some(WITHDRAWN), STARTED, true) => {
                return Some(format!("{name} starts after its removal"));
            }
            (Some(WITHDRAWN), STARTED, false) => _ = KEPT_OUT.fetch_add(1, Relaxed),
            _ => {}
        }
    }
    None
}

impl Workload for Client {
    fn machine(&self) -> AnyStateMachine {
        AnyStateMachine::on_disk(|folder| Machine::new(Store::open(folder)?).map(Watched))
    }

    fn command(&mut self, client: u64, number: u64, random: &mut dyn FnMut(u64) -> u64) -> Vec<u8> {
        let (mut draw, mut command) =
            (Draw { revision: self.revision, ..Draw::new(random(u64::MAX)) }, Command::default());
        self.is_watching = random(4) == 0;
        // Such a client lets each of its leases end.
        let is_dead = client.is_multiple_of(2);
        match random(8) {
            _ if self.is_watching => {
                return [vec![WATCH], (self.watched.max(1) + 1).encode_to_vec()].concat();
            }
            0 if self.lease == 0 || (!is_dead && random(10) == 0) => {
                self.lease = ((client + 1) << 32 | number) as i64;
                command.grant = Some(LeaseGrantRequest { ttl: 2, id: self.lease });
            }
            0 => command.time_to_live = Some(LeaseId { id: self.lease }),
            1 if !is_dead && random(10) == 0 => command.renew = vec![self.lease],
            2 | 3 => {
                self.steps_on_users += 1;
                return step_on_users(client, self.steps_on_users - 1).encode_to_vec();
            }
            4 if random(2) == 0 => {
                command = step_on_plans(client, self.steps_on_plans);
                self.steps_on_plans += 1;
            }
            _ => command = draw.command(),
        }
        as_user("root", command).encode_to_vec()
    }

    fn is_read(&self, command: &[u8]) -> bool {
        command.first() == Some(&WATCH)
    }

    fn on_answer(&mut self, answer: &Answer) {
        let Answer::Reply(bytes) = answer else { return };
        if !self.is_watching {
            let Ok(reply) = Reply::decode(&**bytes) else { return };
            self.revision = reply.revision;
            if reply.leases.iter().any(|lease| lease.id == self.lease && lease.ttl < 0) {
                self.lease = 0;
            }
        } else if let Ok(response) = WatchResponse::decode(&**bytes) {
            let last =
                response.events.iter().flat_map(|it| &it.kv).map(|it| it.mod_revision).next_back();
            self.watched = last.unwrap_or(self.watched.max(response.compact_revision - 1));
        }
    }

    /// All watchers see the same events for a revision, and skip none. No lease ends early or late by the clocks of
    /// clients. No user writes after a revocation, and no member starts after its removal.
    fn judge(&self, exchanges: &[Exchange]) -> Option<String> {
        let (mut revisions, mut promised, mut ended) =
            (BTreeMap::new(), BTreeMap::new(), Vec::new());
        for exchange in exchanges {
            let Told::Done(synod::Done { answer, .. }) = &exchange.told else { continue };
            if decoded(exchange).and_then(|it| it.1).is_some_and(|it| it.result() == Err(NO_EFFECT))
            {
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
        if let Some(words) = find_overdue_lease(exchanges)
            .or_else(|| find_write_after_revocation(exchanges))
            .or_else(|| find_start_after_removal(exchanges))
        {
            return Some(words);
        }
        ended.into_iter().find_map(|(id, asked, answered)| {
            let renewed =
                promised.get(&id)?.iter().filter(|it| it.1 <= asked).map(|it| it.0).max()?;
            ENDED.fetch_add(1, Relaxed);
            (answered - renewed < 2_000_000_000)
                .then(|| format!("lease {id} has ended after {} ns", answered - renewed))
        })
    }
}

/// Returns the command of an exchange, and its reply if it has one. Queries of watchers have neither.
fn decoded(exchange: &Exchange) -> Option<(Command, Option<Reply>)> {
    let command = Command::decode(&exchange.command[..]).ok()?;
    let Told::Done(synod::Done { answer: Answer::Reply(bytes), .. }) = &exchange.told else {
        return Some((command, None));
    };
    Some((command, Reply::decode(&**bytes).ok()))
}

/// Returns the times in which one primary has answered write after write without delay.
fn times_of_service(exchanges: &[Exchange]) -> Vec<Range<u64>> {
    const PROMPT: u64 = 100 * MILLISECOND;
    let mut writes: Vec<_> = exchanges
        .iter()
        .filter(|exchange| exchange.answered - exchange.asked <= PROMPT)
        .filter_map(|exchange| {
            Some((exchange.asked, exchange.answered, decoded(exchange)?.1?.term))
        })
        .collect();
    writes.sort_unstable();
    writes
        .chunk_by(|(_, answered, term), (asked, _, next_term)| {
            *asked <= answered + PROMPT && term == next_term
        })
        .map(|run| run[0].1..run[run.len() - 1].0)
        .collect()
}

/// Looks for a lease that has more time left than the cluster's service allows, however often that was interrupted.
fn find_overdue_lease(exchanges: &[Exchange]) -> Option<String> {
    /// The time to live and the grace.
    const LIFE: u64 = 2250 * MILLISECOND;
    /// An outage may count from a tick and a heartbeat before its beginning.
    const UNCERTAIN: u64 = 350 * MILLISECOND;

    let service = times_of_service(exchanges);
    let mut renewed = BTreeMap::new();
    let mut alive = Vec::new();
    for exchange in exchanges {
        let Some((command, reply)) = decoded(exchange) else { continue };
        // A renewal without an answer may be applied at any time.
        let is_known = reply.as_ref().is_some_and(|reply| reply.error != OLD_RULES);
        for id in command.grant.iter().map(|grant| grant.id).chain(command.renew) {
            let last = renewed.entry(id).or_insert(0);
            *last = if is_known { exchange.answered.max(*last) } else { u64::MAX };
        }
        if let Some(LeaseId { id }) = command.time_to_live
            && let Some(lease) = reply.and_then(|mut reply| reply.leases.pop())
            && lease.ttl >= 0
        {
            let max_age = LIFE - lease.ttl as u64 * 1000 * MILLISECOND;
            alive.push((id, exchange.asked, max_age));
        }
    }
    alive.into_iter().find_map(|(id, asked, max_age)| {
        let since = *renewed.get(&id)?;
        let parts: Vec<u64> = service
            .iter()
            .map(|time| time.end.min(asked).saturating_sub(time.start.max(since)))
            .filter_map(|length| length.checked_sub(UNCERTAIN))
            .collect();
        INTERRUPTED.fetch_add(u64::from(parts.len() > 1), Relaxed);
        let served: u64 = parts.iter().sum();
        (served > max_age)
            .then(|| format!("lease {id} has aged too little in {served} ns of service"))
    })
}

#[test]
fn the_store_survives_all_faults() {
    let seeds = std::env::var("SYNOD_SEEDS").map_or(200, |it| it.parse().unwrap());
    let report = Simulation::new(Client::default()).run(0..seeds).unwrap();
    println!("{report:?}; watched revisions: {EVENTS:?}; leases seen to have ended: {ENDED:?}");
    println!("leases seen alive across an interruption: {INTERRUPTED:?}");
    assert!(EVENTS.load(Relaxed) > seeds && ENDED.load(Relaxed) > 0);
    assert!(INTERRUPTED.load(Relaxed) > 0);
    println!(
        "writes of users that were permitted: {PERMITTED:?}; denied after a revocation: {REVOKED:?}"
    );
    assert!(PERMITTED.load(Relaxed) > seeds && REVOKED.load(Relaxed) > seeds);
    println!("members that were kept out after their removal: {KEPT_OUT:?}");
    assert!(KEPT_OUT.load(Relaxed) > seeds);
}
