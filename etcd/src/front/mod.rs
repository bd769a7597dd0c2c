//! Runs the calls of etcd's services at one member.
//!
//! A write is proposed to the log as a [`Command`]. A read is answered from a **view**: a clone of the member's store,
//! which later commands do not change. All calls share one serving thread, and hand long jobs to [`workers`]. The member
//! never waits for either.

pub mod admission;
mod auth;
mod backup;
mod chores;
mod cluster;
mod compactor;
pub mod deadline;
mod defragment;
mod election;
pub mod findings;
mod health;
mod hub;
mod kv;
mod lease;
mod login;
mod members;
mod peers;
mod planner;
mod proposal;
pub mod response_memory;
mod scrape;
pub mod span_index;
mod watch;
pub mod watchers;
pub mod workers;
mod write_rate;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use prost::Message as _;
use synod::{ClusterConfig, Instance, Look, LookError, Reader, Seen, SharedClient};
use tokio::sync::{Notify, Semaphore, watch as latest};
use tokio::time::timeout;

use self::admission::{Admission, Ticket};
pub use self::backup::Backup;
pub use self::cluster::member_id;
pub use self::compactor::{Retention, Schedule};
pub use self::election::Observer;
pub use self::lease::MAX_RENEWALS;
use self::proposal::Proposal;
pub use self::proposal::propose;
use self::response_memory::ResponseMemory;
pub use self::watch::WatchStream;
use self::workers::Workers;
use crate::api::*;
use crate::metrics::Metrics;
use crate::options::Limits;
use crate::peers::Peers;
use crate::store::{Caller, Command, Reply, Store, id_of};

/// synod's client limits both the bytes and the number of commands in flight. If each command counts as at least this
/// many bytes, one budget keeps within both limits.
const MIN_COMMAND_BYTES: usize = synod::MOST_BYTES / synod::MOST_REQUESTS;
/// The bytes by which a command may exceed `--max-request-bytes`, for the fields around the client's request.
const COMMAND_OVERHEAD: usize = 64;
/// The bytes of the writes, and of the other commands, that are being proposed. Both together fit into synod's client.
const WINDOW: usize = synod::MOST_BYTES / 4;
const UPKEEP_WINDOW: usize = synod::MOST_BYTES / 8;

pub type View = Seen<Store>;

/// What all calls at one member share.
pub struct Front {
    pub limits: Limits,
    pub response_memory: Arc<ResponseMemory>,
    pub workers: Workers,
    pub metrics: Metrics,
    /// How long a request waits for the cluster.
    request_timeout: Duration,
    config: ClusterConfig,
    name: String,
    /// `None` unless the member was started with options for peers.
    peers: Option<Arc<Peers>>,
    cluster_id: u64,
    member_id: u64,
    client: SharedClient,
    reader: Reader<Store>,
    own_disk: synod::OwnDisk,
    reporter: synod::Reporter,
    hub: hub::Hub,
    /// Admits the writes of keys.
    admission: Admission,
    /// Admits all other commands. Leases must not end, nor compactions fail, because too many keys are written.
    upkeep: Admission,
    /// The log position of the last command that this member has proposed. Each view must include it, so that clients
    /// see their own writes.
    last_write: AtomicU64,
    /// False until the member has caught up after its start. Until then, even a stale read could go back in time.
    is_ready: latest::Sender<bool>,
    /// False while a write at this member would not reach a primary with a quorum. etcd would say that it has no leader.
    pub has_quorum: latest::Sender<bool>,
    health: health::Health,
    /// The number of this member's roles: a leader, and most often an acceptor.
    roles: usize,
    /// The last news of the members and the primary.
    membership: latest::Sender<Option<synod::Event>>,
    /// Counts the calls of `Lock` or `Campaign` that wait or are being withdrawn: each holds a receiver.
    candidates: latest::Sender<()>,
    used_tokens: login::UsedTokens,
    has_used_token: Notify,
    chores_are_due: Notify,
    /// Has a permit for each further login that may wait. Logins are slow, so they could take the places of all calls.
    logins: Semaphore,
    /// Has a permit for each further backup that may be sent.
    backups: Arc<Semaphore>,
}

impl Front {
    pub fn new(
        member: &synod::Member,
        config: &ClusterConfig,
        limits: Limits,
        metrics: Metrics,
        peers: Option<Arc<Peers>>,
    ) -> Result<Self, crate::Error> {
        let client = member.client()?;
        client.gather();
        Ok(Front {
            limits,
            response_memory: Arc::new(ResponseMemory::new(limits.unread_responses())),
            workers: Workers::default(),
            metrics,
            request_timeout: deadline::request_timeout(config),
            config: config.clone(),
            name: member.name().into(),
            peers,
            cluster_id: id_of(config.id.to_string().as_bytes()),
            member_id: member_id(config, member.name()),
            client,
            reader: member.reader(),
            own_disk: member.own_disk(),
            reporter: member.reporter(),
            hub: hub::Hub::default(),
            admission: Admission::new(WINDOW),
            upkeep: Admission::new(UPKEEP_WINDOW),
            last_write: AtomicU64::new(0),
            is_ready: latest::Sender::new(false),
            has_quorum: latest::Sender::new(true),
            health: health::Health::default(),
            roles: member.roles().len(),
            membership: latest::Sender::new(None),
            candidates: latest::Sender::new(()),
            used_tokens: login::UsedTokens::default(),
            has_used_token: Notify::new(),
            chores_are_due: Notify::new(),
            logins: Semaphore::new(limits.max_concurrent_streams.div_ceil(4) as usize),
            backups: Arc::new(Semaphore::new(backup::MAX_BACKUPS)),
        })
    }

    /// Runs the background tasks, and never returns. `urls` are those at which clients reach this member.
    pub async fn run(&self, urls: Vec<String>, retention: Option<Retention>) {
        let once_ready = async {
            self.publish(urls).await;
            self.is_ready.send_replace(true);
            self.wait_until_joined().await;
            tracing::info!("ready for clients");
            crate::systemd::notify_ready();
            self.compact_automatically(retention).await;
        };
        tokio::join!(
            once_ready,
            self.follow_store(),
            self.pace_chores(),
            self.probe_quorum(),
            self.report_health(),
            self.renew_tokens(),
            self.sample_round_trips(),
            self.carry_out_plans(),
            self.follow_peers(),
            self.watch_places(),
            self.diagnose_peers(),
        );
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

    /// Returns the base of a command that adds data, and so must be refused in a full store.
    fn command_with_quota(&self) -> Command {
        Command { quota: self.limits.quota(), member: self.member_id, ..default() }
    }

    /// Announces the write of a call with this timeout. Fails if the member is so overloaded that the call should not
    /// even read it.
    pub fn expect_write(&self, timeout: Option<Duration>) -> Result<Ticket> {
        self.admission
            .expect(deadline::part_for_admission(timeout, self.request_timeout))
            .ok_or_else(|| {
                self.metrics.failed_proposals.add(1);
                self.refusal()
            })
    }

    pub fn has_waiting_writes(&self) -> bool {
        self.admission.has_queue()
    }

    /// Returns the error for a write that is not admitted.
    fn refusal(&self) -> Status {
        if *self.has_quorum.borrow() { TOO_MANY_REQUESTS } else { NO_LEADER }
    }

    /// Gets a command applied, and returns its reply with a header for the client. The store checks the caller's rights.
    async fn propose(&self, caller: &Caller, mut command: Command) -> Result<(Header, Reply)> {
        let length = command.encoded_len();
        let max_length = self.limits.max_request_bytes() + COMMAND_OVERHEAD;
        require(length <= max_length.min(synod::LARGEST_COMMAND), TOO_LARGE)?;
        if *caller != Caller::default() {
            command.caller = Some(caller.clone());
        }
        let bytes = (length + caller.encoded_len()).max(MIN_COMMAND_BYTES);
        let admission = if command.txn.is_some() { &self.admission } else { &self.upkeep };
        let mut pending = self.metrics.begin_proposal();
        let admitted =
            admission.admit(bytes, deadline::time_for_admission(self.request_timeout)).await;
        let permit = admitted.ok_or_else(|| self.refusal())?;
        let proposal = Proposal::submit(
            &self.client,
            &command,
            deadline::time_for_cluster(self.request_timeout),
        )?;
        let proposed = proposal.holding(permit).reply().await;
        pending.is_answered = proposed.is_ok();
        drop(pending);
        let (instance, reply) = proposed?;
        self.last_write.fetch_max(instance.0, Relaxed);
        let reply = reply.result()?;
        Ok((self.header(reply.revision, reply.term), reply))
    }

    /// Returns a view for a serializable read. It may be stale, but has the writes that went through this member. It
    /// needs no quorum.
    async fn local(&self) -> Result<View> {
        if !*self.is_ready.borrow() {
            let mut is_ready = self.is_ready.subscribe();
            timeout(self.request_timeout, is_ready.wait_for(|is_ready| *is_ready))
                .await
                .map_err(|_| NO_LEADER)?
                .map_err(|_| STOPPED)?;
        }
        self.wait_for_view(self.reader.after(self.last_write())).await
    }

    fn last_write(&self) -> Instance {
        Instance(self.last_write.load(Relaxed))
    }

    /// Returns a view for a linearizable read. It has each write that any member has answered.
    async fn current(&self) -> Result<View> {
        self.wait_for_view(self.reader.current()).await
    }

    /// Waits until this member's store meets the condition.
    async fn until(&self, condition: impl Fn(&Store) -> bool) -> Result<View> {
        let mut view = self.local().await?;
        while !condition(&view) {
            view = self.wait_for_view(self.reader.after(view.end())).await?;
        }
        Ok(view)
    }

    async fn wait_for_view(&self, look: Look<Store>) -> Result<View> {
        let view = timeout(self.request_timeout, look).await.map_err(|_| TIMEOUT)?;
        view.map_err(|why| if why == LookError::Differs { CORRUPT } else { STOPPED })
    }
}

impl Reply {
    /// Turns a reply that has an error into that error.
    pub fn result(self) -> Result<Reply> {
        if self.code == 0 { Ok(self) } else { Err(Status::new(self.code, self.error)) }
    }
}
