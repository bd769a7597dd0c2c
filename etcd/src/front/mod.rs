//! Serves requests at one member. It proposes writes to the log, and answers reads from views of the member's store.
//!
//! It runs on a thread of its own, and the member never waits for it.

mod cluster;
mod compactor;
mod election;
mod findings;
mod hub;
mod kv;
mod lease;
pub mod response_memory;
pub mod span_index;
mod watch;
pub mod watchers;
pub mod workers;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use prost::Message as _;
use synod::{
    Answer, ClusterConfig, Instance, Look, LookError, Outcome, Reader, Rejected, Seen, SharedClient,
};
use tokio::sync::{Semaphore, watch as latest};
use tokio::time::timeout;

pub use self::compactor::{Retention, Schedule};
pub use self::election::Observer;
pub use self::lease::MAX_RENEWALS;
use self::response_memory::ResponseMemory;
pub use self::watch::WatchStream;
use self::workers::Workers;
use crate::api::*;
use crate::options::Limits;
use crate::store::{Command, Reply, Store, id_of};

/// How long a request waits for the cluster, as in etcd.
const PATIENCE: Duration = Duration::from_secs(7);
/// A command counts as at least this many bytes, so that one budget keeps to both limits of synod's client.
const SMALLEST: usize = synod::MOST_BYTES / synod::MOST_REQUESTS;

pub type View = Seen<Store>;

pub struct Front {
    pub limits: Limits,
    pub response_memory: Arc<ResponseMemory>,
    pub workers: Workers,
    /// The size of the store at which this member, as the primary, refuses writes whatever the quota is.
    memory_limit: u64,
    config: ClusterConfig,
    name: String,
    cluster_id: u64,
    member_id: u64,
    client: SharedClient,
    reader: Reader<Store>,
    reporter: synod::Reporter,
    hub: hub::Hub,
    /// The bytes of commands that may still be proposed.
    proposing: Semaphore,
    /// The last instance of a command from here. No view lacks it, so clients see their own writes.
    floor: AtomicU64,
    /// False until the member has all that it had before its start.
    is_ready: latest::Sender<bool>,
    pub has_quorum: latest::Sender<bool>,
    members: latest::Sender<Option<synod::Event>>,
    /// It has a receiver for each call of `Lock` or `Campaign` that waits, or is being withdrawn.
    candidates: latest::Sender<()>,
}

impl Front {
    pub fn new(
        member: &synod::Member,
        config: &ClusterConfig,
        limits: Limits,
    ) -> Result<Self, crate::Error> {
        let client = SharedClient::new(config)?;
        client.gather();
        Ok(Front {
            limits,
            response_memory: Arc::new(ResponseMemory::new(limits.unread_responses())),
            workers: Workers::default(),
            memory_limit: config.store_limit_of(member.name())?,
            config: config.clone(),
            name: member.name().into(),
            cluster_id: id_of(config.id.to_string().as_bytes()),
            member_id: cluster::member_id(config, member.name()),
            client,
            reader: member.reader(),
            reporter: member.reporter(),
            hub: hub::Hub::default(),
            proposing: Semaphore::new(synod::MOST_BYTES / 4 * 3),
            floor: AtomicU64::new(0),
            is_ready: latest::Sender::new(false),
            has_quorum: latest::Sender::new(true),
            members: latest::Sender::new(None),
            candidates: latest::Sender::new(()),
        })
    }

    /// Does what no request asks for. `urls` are those at which clients reach this member.
    pub async fn run(&self, urls: Vec<String>, retention: Option<Retention>) {
        let once_ready = async {
            self.publish(urls).await;
            self.is_ready.send_replace(true);
            tracing::info!("ready for clients");
            crate::systemd::notify_ready();
            self.compact_by(retention).await;
        };
        tokio::join!(once_ready, self.follow_store(), self.probe(), self.report_health());
    }

    fn header(&self, revision: i64, raft_term: u64) -> Header {
        Some(ResponseHeader {
            cluster_id: self.cluster_id,
            member_id: self.member_id,
            revision,
            raft_term,
        })
    }

    fn header_of(&self, store: &Store) -> Header {
        self.header(store.keys.revision, store.meta.term)
    }

    /// The quota for commands that add something.
    fn growing(&self) -> Command {
        Command { quota: self.limits.quota(), member: self.member_id, ..default() }
    }

    async fn propose(&self, command: Command) -> Result<(Header, Reply)> {
        let length = command.encoded_len();
        require(length <= self.limits.max_request_bytes as usize + 64, TOO_LARGE)?;
        let turn =
            timeout(PATIENCE, self.proposing.acquire_many(length.max(SMALLEST) as u32)).await;
        let _turn = turn.map_err(|_| TOO_MANY_REQUESTS)?;
        let proposed = propose(&self.client, &command, PATIENCE).await;
        if proposed.as_ref().is_err_and(|why| *why == NO_SPACE) && self.has_no_alarm().await {
            // The primary is short of memory before the quota is reached.
            let alarm =
                AlarmRequest { action: ACTIVATE, member_id: self.member_id, alarm: NOSPACE };
            let _ =
                propose(&self.client, &Command { alarm: Some(alarm), ..default() }, PATIENCE).await;
        }
        let (instance, reply) = proposed?;
        self.floor.fetch_max(instance.0, Relaxed);
        reply.result().map(|reply| (self.header(reply.revision, reply.term), reply))
    }

    async fn has_no_alarm(&self) -> bool {
        self.local().await.is_ok_and(|view| view.meta.alarms.is_empty())
    }

    /// A view that may be stale, but has the commands from here. It needs no quorum.
    async fn local(&self) -> Result<View> {
        if !*self.is_ready.borrow() {
            timeout(PATIENCE, self.is_ready.subscribe().wait_for(|it| *it))
                .await
                .map_err(|_| NO_LEADER)?
                .map_err(|_| STOPPED)?;
        }
        look(self.reader.after(Instance(self.floor.load(Relaxed)))).await
    }

    /// A view that has all commands that were answered anywhere.
    async fn current(&self) -> Result<View> {
        look(self.reader.current()).await
    }

    /// Waits until this member's store meets the condition.
    async fn until(&self, condition: impl Fn(&Store) -> bool) -> Result<View> {
        let mut view = self.local().await?;
        while !condition(&view) {
            view = look(self.reader.after(view.end())).await?;
        }
        Ok(view)
    }
}

async fn look(look: Look<Store>) -> Result<View> {
    let view = timeout(PATIENCE, look).await.map_err(|_| TIMEOUT)?;
    view.map_err(|why| if why == LookError::Differs { CORRUPT } else { STOPPED })
}

/// Gets a command into the log. The store's own errors are in the reply.
pub async fn propose(
    client: &SharedClient,
    command: &Command,
    within: Duration,
) -> Result<(Instance, Reply)> {
    let mut pending = client.submit(&command.encode_to_vec(), within).map_err(|why| match why {
        synod::ClientError::Full { .. } => TOO_MANY_REQUESTS,
        _ => Status::new(UNAVAILABLE, why),
    })?;
    match (&mut pending).await {
        Outcome::Done(synod::Done { instance, answer: Answer::Reply(bytes), .. }) => {
            Ok((instance, Reply::decode(&*bytes).map_err(|_| RESPONSE_LOST)?))
        }
        Outcome::Done(synod::Done { answer: Answer::Panicked, .. }) => {
            Err(Status::new(INTERNAL, "synod-etcd: the request has hit a bug, and has no effect"))
        }
        Outcome::Done(_) => Err(RESPONSE_LOST),
        _ if pending.store_full().is_some() => Err(NO_SPACE),
        Outcome::Rejected(Rejected::TooLarge) => Err(TOO_LARGE),
        Outcome::Rejected(Rejected::NoRoom) => Err(TOO_MANY_REQUESTS),
        Outcome::Rejected(_) => Err(NO_LEADER),
        Outcome::Unknown(_) => Err(TIMEOUT),
    }
}

impl Reply {
    pub fn result(self) -> Result<Reply> {
        if self.code == 0 { Ok(self) } else { Err(Status::new(self.code, self.error)) }
    }
}
