//! The service Maintenance, and what a member knows of the others.

use std::time::Duration;

use prost::Message as _;
use synod::{Change, ClusterConfig};
use tokio::time::sleep;

use super::Front;
use crate::api::*;
use crate::store::keys::Keys;
use crate::store::span::Span;
use crate::store::{Caller, Command, Published, id_of};

/// The pause before a member tries again to publish its URLs.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(250);

/// Returns the id that clients see. It stays the same when the member gets another disk or address.
pub fn member_id(config: &ClusterConfig, name: &str) -> u64 {
    id_of(format!("{name}/{}", config.id).as_bytes())
}

impl Front {
    /// Records a change of the members or of the primary.
    pub fn on_event(&self, event: synod::Event) {
        let primary = event.primary.clone();
        let before = self.membership.send_replace(Some(event));
        if primary.is_some() && primary != before.and_then(|event| event.primary) {
            self.metrics.leader_changes.add(1);
        }
    }

    pub(super) fn is_primary(&self) -> bool {
        self.primary() == self.member_id
    }

    /// Returns the id of the primary, or zero if there is none.
    pub(super) fn primary(&self) -> u64 {
        if !*self.has_quorum.borrow() {
            return 0;
        }
        let membership = self.membership.borrow();
        let name = membership.as_ref().and_then(|event| event.primary.as_ref());
        name.map_or(0, |name| member_id(&self.config, name))
    }

    pub fn is_learner(&self) -> bool {
        self.membership.borrow().as_ref().is_some_and(|event| event.learners.contains(&self.name))
    }

    /// Writes this member's URLs into the store. It tries until that works, and then the member has caught up.
    pub(super) async fn publish(&self, client_urls: Vec<String>) {
        let own_config = self.config.members.iter().filter(|member| member.name == self.name);
        let addresses = own_config.flat_map(|member| member.addresses());
        let peer_urls = addresses.map(|address| format!("udp://{address}")).collect();
        let mut member = Published { name: self.name.clone(), peer_urls, client_urls, ..default() };
        if let Some(peers) = &self.peers {
            member.peer_urls = peers.own_urls();
            member.etcd_name = peers.etcd_name.clone();
            member.key = peers.keys.as_ref().map(|keys| keys.own().to_owned()).unwrap_or_default();
        }
        let command = Command { publish: Some(member), ..default() };
        let caller = Caller::member();
        // The read fails at a member that waits to be added. It could propose, but must not invite clients yet.
        while self.current().await.is_err() || self.propose(&caller, command.clone()).await.is_err()
        {
            sleep(PUBLISH_INTERVAL).await;
        }
    }

    pub async fn status(&self) -> Result<StatusResponse> {
        let view = self.local().await?;
        let leader = self.primary();
        let mut errors = Vec::new();
        if leader == 0 {
            errors.push(NO_LEADER.to_string());
        }
        for alarm in &view.meta.alarms {
            errors.push(format!("memberID:{} alarm:NOSPACE ", alarm.member_id));
        }
        Ok(StatusResponse {
            header: self.header_of(&view),
            version: self.limits.advertise_version.to_string(),
            db_size: view.file_size().max(view.size()) as i64,
            db_size_in_use: view.size() as i64,
            leader,
            raft_index: view.end().0,
            raft_applied_index: view.end().0,
            raft_term: view.meta.term,
            errors,
            is_learner: self.is_learner(),
        })
    }

    pub async fn alarm(&self, caller: &Caller, request: AlarmRequest) -> Result<AlarmResponse> {
        if request.action == ACTIVATE && ![NO_ALARM, NOSPACE].contains(&request.alarm) {
            return Err(Status::new(
                UNIMPLEMENTED,
                "synod-etcd: the only alarm to raise is NOSPACE; `synod-etcd status` tells if members differ",
            ));
        }
        if let ACTIVATE | DEACTIVATE = request.action {
            let (header, reply) =
                self.propose(caller, Command { alarm: Some(request), ..default() }).await?;
            return Ok(AlarmResponse { header, alarms: reply.alarms });
        }
        // `etcdctl endpoint health` lists the alarms, which at etcd is a write.
        self.check_health().await?;
        let view = self.current().await?;
        let mut alarms = view.meta.alarms.clone();
        if self.metrics.state_differs() {
            alarms.push(AlarmMember { member_id: self.member_id, alarm: CORRUPT_ALARM });
        }
        if request.alarm != NO_ALARM {
            alarms.retain(|raised| raised.alarm == request.alarm);
        }
        Ok(AlarmResponse { header: self.header_of(&view), alarms })
    }

    pub async fn hash_kv(&self, request: HashKvRequest) -> Result<HashKvResponse> {
        let worker = self.workers.long.enter().await?;
        let view = self.local().await?;
        view.keys.check_revision(request.revision)?;
        let header = self.header_of(&view);
        let compact_revision = view.keys.compacted;
        let hash = worker.run(move || checksum(&view.keys, request.revision)).await?;
        Ok(HashKvResponse { header, hash, compact_revision })
    }

    pub async fn hash(&self) -> Result<HashKvResponse> {
        let response = self.hash_kv(HashKvRequest::default()).await?;
        Ok(HashKvResponse { compact_revision: 0, ..response })
    }

    pub async fn move_leader(&self, request: MoveLeaderRequest) -> Result<Acknowledgement> {
        require(self.is_primary(), NOT_LEADER)?;
        let header = self.header(0, self.local().await?.meta.term);
        let is_target = |name: &String| member_id(&self.config, name) == request.target_id;
        let name = self.voters().into_iter().find(is_target).ok_or(BAD_TRANSFEREE)?;
        if name == self.name {
            return Ok(default());
        }
        self.hand_over(name).await?;
        Ok(Acknowledgement { header })
    }

    /// Makes the member with this name the primary.
    pub(super) async fn hand_over(&self, name: String) -> Result<()> {
        let config = self.config.clone();
        let timeout = self.request_timeout;
        let hand_over = move || Change::hand_over(&name).apply(&config, timeout, |_| {});
        let result = self.workers.changes.enter().await?.run(hand_over).await?;
        result.map(drop).map_err(|why| Status::new(UNAVAILABLE, why))
    }
}

/// Returns a checksum of the keys at the compacted revision, and of all changes from there up to `revision`. Zero means
/// the newest revision.
fn checksum(keys: &Keys, revision: i64) -> u32 {
    let start = keys.point_after(keys.compacted);
    let end = if revision > 0 { keys.point_after(revision) } else { keys.end };
    let mut hasher = crc32fast::Hasher::new_with_initial(1);
    for found in keys.range(Span::ALL, start) {
        hasher.update(&keys.version(found.entry).encode_length_delimited_to_vec());
    }
    for (_, change) in keys.changes(start).take_while(|(point, _)| *point < end) {
        hasher.update(&keys.version_of(change).encode_length_delimited_to_vec());
    }
    hasher.finalize()
}
