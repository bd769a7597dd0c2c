//! The services Cluster and Maintenance, and what a member knows of the others.

use std::time::Duration;

use prost::Message as _;
use synod::{Change, ClusterConfig, StateMachine};
use tokio::time::{sleep, timeout};

use super::{Front, PATIENCE};
use crate::api::*;
use crate::store::keys::Keys;
use crate::store::span::Span;
use crate::store::{Command, id_of};

/// A member without an answer from a quorum for this long has no leader, for clients that require one.
const CUT_OFF: Duration = Duration::from_secs(3);
/// The pause between two such questions.
const PROBE: Duration = Duration::from_millis(250);

/// It stays the same when the member gets another disk or address.
pub fn member_id(config: &ClusterConfig, name: &str) -> u64 {
    id_of(format!("{name}/{}", config.id).as_bytes())
}

impl Front {
    pub fn on_event(&self, event: synod::Event) {
        self.members.send_replace(Some(event));
    }

    pub(super) fn is_primary(&self) -> bool {
        self.primary() == self.member_id
    }

    /// Zero if there is none.
    fn primary(&self) -> u64 {
        let members = self.members.borrow();
        let name = members
            .as_ref()
            .and_then(|it| it.primary.as_ref())
            .filter(|_| *self.has_quorum.borrow());
        name.map_or(0, |name| member_id(&self.config, name))
    }

    pub(super) async fn publish(&self, client_urls: Vec<String>) {
        let own = self
            .config
            .members
            .iter()
            .filter(|it| it.name == self.name)
            .flat_map(|it| it.addresses());
        let peer_urls = own.map(|address| format!("udp://{address}")).collect();
        let member = Member { name: self.name.clone(), peer_urls, client_urls, ..default() };
        // A member that waits to be added must not tell clients to come yet.
        while self.current().await.is_err()
            || self.propose(Command { publish: Some(member.clone()), ..default() }).await.is_err()
        {
            sleep(PROBE).await;
        }
    }

    pub(super) async fn probe(&self) {
        loop {
            let mut look = self.reader.current();
            let seen = timeout(CUT_OFF, &mut look).await;
            let has_quorum = matches!(seen, Ok(Ok(_)));
            self.has_quorum.send_if_modified(|it| std::mem::replace(it, has_quorum) != has_quorum);
            if seen.is_ok() {
                drop(seen);
                sleep(PROBE).await;
            }
        }
    }

    /// The reason why this member cannot serve, if it cannot.
    pub async fn health(&self, is_local: bool, with_alarms: bool) -> Option<&'static str> {
        if !is_local && !*self.has_quorum.borrow() {
            return Some("RAFT NO LEADER");
        }
        match if is_local { self.local().await } else { self.current().await } {
            Ok(view) if view.meta.import != 0 => Some("IMPORT NOT FINISHED"),
            Ok(view) => (with_alarms && !view.meta.alarms.is_empty()).then_some("ALARM NOSPACE"),
            Err(why) if why == CORRUPT => Some("ALARM CORRUPT"),
            Err(_) => Some("RAFT NO LEADER"),
        }
    }

    pub async fn member_list(&self, request: MemberListRequest) -> Result<MemberListResponse> {
        let view = if request.linearizable { self.current().await? } else { self.local().await? };
        let event = self.members.borrow().clone().ok_or(NO_LEADER)?;
        let member = |name: &String| Member {
            id: member_id(&self.config, name),
            name: name.clone(),
            is_learner: event.learners.contains(name),
            ..view.meta.members.iter().find(|it| it.name == *name).cloned().unwrap_or_default()
        };
        Ok(MemberListResponse {
            header: self.header(0, view.meta.term),
            members: event.members.iter().map(member).collect(),
        })
    }

    pub async fn status(&self) -> Result<StatusResponse> {
        let (view, leader) = (self.local().await?, self.primary());
        let alarms =
            view.meta.alarms.iter().map(|it| format!("memberID:{} alarm:NOSPACE ", it.member_id));
        Ok(StatusResponse {
            header: self.header_of(&view),
            version: self.limits.advertise_version.to_string(),
            db_size: view.size() as i64,
            db_size_in_use: view.size() as i64,
            leader,
            raft_index: view.end().0,
            raft_applied_index: view.end().0,
            raft_term: view.meta.term,
            errors: (leader == 0)
                .then(|| NO_LEADER.to_string())
                .into_iter()
                .chain(alarms)
                .collect(),
            is_learner: self
                .members
                .borrow()
                .as_ref()
                .is_some_and(|it| it.learners.contains(&self.name)),
        })
    }

    pub async fn alarm(&self, request: AlarmRequest) -> Result<AlarmResponse> {
        if request.action == ACTIVATE && ![0, NOSPACE].contains(&request.alarm) {
            return Err(Status::new(
                UNIMPLEMENTED,
                "synod-etcd: the only alarm is NOSPACE; `synod-etcd status` tells if members differ",
            ));
        } else if let ACTIVATE | DEACTIVATE = request.action {
            let (header, reply) =
                self.propose(Command { alarm: Some(request), ..default() }).await?;
            return Ok(AlarmResponse { header, alarms: reply.alarms });
        }
        let view = self.current().await?;
        let alarms = view.meta.alarms.iter().filter(|it| [0, it.alarm].contains(&request.alarm));
        Ok(AlarmResponse { header: self.header_of(&view), alarms: alarms.cloned().collect() })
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
        let MemberListResponse { header, members } = self.member_list(default()).await?;
        let target = members.into_iter().find(|it| it.id == request.target_id && !it.is_learner);
        let (name, config) = (target.ok_or(BAD_TRANSFEREE)?.name, self.config.clone());
        if name == self.name {
            return Ok(default());
        }
        let hand_over = move || match Change::hand_over(&name).apply(&config, PATIENCE, |_| {}) {
            Ok(_) => Ok(Acknowledgement { header }),
            Err(why) => Err(Status::new(UNAVAILABLE, why)),
        };
        self.workers.handover.enter().await?.run(hand_over).await?
    }
}

/// Returns a checksum of the keys at the compacted revision, and of all changes from there up to `revision`. Zero means
/// the newest revision.
fn checksum(keys: &Keys, revision: i64) -> u32 {
    let start = keys.point_after(keys.compacted);
    let end = if revision > 0 { keys.point_after(revision) } else { keys.end };
    let mut hasher = crc32fast::Hasher::new_with_initial(1);
    for version in keys.range(Span::ALL, start) {
        hasher.update(&version.encode_length_delimited_to_vec());
    }
    for (_, change) in keys.changes(start).take_while(|(point, _)| *point < end) {
        hasher.update(&change.to_version().encode_length_delimited_to_vec());
    }
    hasher.finalize()
}
