//! The services Lock and Election. They use the keys that etcd's clients use for the same, so both can be mixed: each
//! candidate has a key `NAME/LEASE`, and the oldest key wins.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use super::{Front, WatchStream};
use crate::api::*;

/// The time to live of the lease for a candidate that names none.
const SESSION: i64 = 60;

/// The oldest key of this name, or with `before` the newest one that is older than that revision.
fn candidates(name: &[u8], before: Option<i64>) -> RangeRequest {
    RangeRequest {
        key: [name, b"/"].concat().into(),
        range_end: [name, b"0"].concat().into(),
        limit: 1,
        sort_target: BY_CREATION,
        sort_order: if before.is_some() { DESCEND } else { ASCEND },
        max_create_revision: before.map_or(0, |it| it - 1),
        ..default()
    }
}

fn if_created_at(key: &Bytes, create_revision: i64, then: impl Into<RequestOp>) -> TxnRequest {
    let compare = Compare { key: key.clone(), target: CREATION, create_revision, ..default() };
    TxnRequest { compare: vec![compare], ..TxnRequest::of(then) }
}

fn deletion(key: &Bytes) -> DeleteRangeRequest {
    DeleteRangeRequest { key: key.clone(), ..default() }
}

fn first_of(response: &TxnResponse) -> Option<&KeyValue> {
    response.responses.last()?.response_range.as_ref()?.kvs.first().map(|kv| &**kv)
}

fn revision_of(header: &Header) -> i64 {
    header.as_ref().map_or(0, |it| it.revision)
}

/// Withdraws a candidate whose client has stopped waiting.
struct Waiting {
    front: Arc<Front>,
    /// `None` once the candidate has won.
    withdrawal: Option<TxnRequest>,
    /// Makes a member that stops wait for the withdrawal.
    candidacy: Candidacy,
}

/// Exists from before a candidate's key is put until it has won or is withdrawn.
type Candidacy = tokio::sync::watch::Receiver<()>;

impl Drop for Waiting {
    fn drop(&mut self) {
        let Some(withdrawal) = self.withdrawal.take() else { return };
        let front = Arc::clone(&self.front);
        let candidacy = self.candidacy.clone();
        tokio::spawn(async move {
            let _ = front.own_txn(withdrawal).await;
            drop(candidacy);
        });
    }
}

/// Deletes the key, unless another call with the same lease may have got the lock: a later one, or an earlier one if no
/// candidate is ahead.
fn withdrawal(name: &[u8], own: &KeyValue) -> TxnRequest {
    let mut txn = TxnRequest::of(deletion(&own.key));
    if own.version > 1 {
        let RangeRequest { key, range_end, .. } = candidates(name, None);
        let (result, create_revision) = (GREATER, own.create_revision - 1);
        let compare =
            Compare { key, range_end, target: CREATION, result, create_revision, ..default() };
        txn = TxnRequest::of(TxnRequest {
            compare: vec![compare],
            failure: txn.success,
            ..default()
        });
    }
    let (key, mod_revision) = (own.key.clone(), own.mod_revision);
    txn.compare.push(Compare { key, target: MODIFICATION, mod_revision, ..default() });
    txn
}

impl Front {
    /// In these two services, etcd's errors lose their code.
    async fn own_txn(&self, txn: TxnRequest) -> Result<TxnResponse> {
        let code = |code| if code == UNAVAILABLE { code } else { UNKNOWN };
        let done = self.txn(txn, &mut self.response_memory.reservation()).await;
        done.map_err(|why| Status { code: code(why.code), ..why })
    }

    /// Waits until each candidate of this member has won or is withdrawn.
    pub async fn without_candidates(&self) {
        self.candidates.closed().await;
    }

    pub async fn lock(self: &Arc<Self>, request: CampaignRequest) -> Result<LockResponse> {
        let CampaignResponse { header, leader } =
            self.campaign(CampaignRequest { value: Bytes::new(), ..request }).await?;
        Ok(LockResponse { header, key: leader.unwrap_or_default().key })
    }

    pub async fn unlock(&self, UnlockRequest { key }: UnlockRequest) -> Result<Acknowledgement> {
        Ok(self.own_txn(TxnRequest::of(deletion(&key))).await?.header.into())
    }

    pub async fn campaign(self: &Arc<Self>, request: CampaignRequest) -> Result<CampaignResponse> {
        let CampaignRequest { name, mut lease, value } = request;
        if lease == 0 {
            lease = self.grant(LeaseGrantRequest { ttl: SESSION, id: 0 }).await?.id;
        }
        let sign = if lease < 0 { "-" } else { "" };
        let key: Bytes =
            [&name, format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat().into();
        let put = PutRequest { key: key.clone(), value, lease, ..default() };
        let success = vec![put.into(), RangeRequest { key: key.clone(), ..default() }.into()];
        let (front, own_name) = (Arc::clone(self), name.clone());
        let candidacy = self.candidates.subscribe();
        // A task of its own, so that the key is withdrawn even if the client leaves before it is known.
        let enter = tokio::spawn(async move {
            let entered = front.own_txn(TxnRequest { success, ..default() }).await?;
            let own = first_of(&entered).ok_or(RESPONSE_LOST)?;
            let waiting =
                Waiting { front, withdrawal: Some(withdrawal(&own_name, own)), candidacy };
            Ok::<_, Status>((own.create_revision, waiting))
        });
        let (rev, mut waiting) = enter.await.map_err(|_| STOPPED)??;
        loop {
            let look = if_created_at(&key, rev, candidates(&name, Some(rev)));
            let seen = self.own_txn(look).await?;
            require(seen.succeeded, SESSION_EXPIRED)?;
            let Some(ahead) = first_of(&seen) else {
                waiting.withdrawal = None;
                let leader = Some(LeaderKey { name, key, rev, lease });
                return Ok(CampaignResponse { header: seen.header, leader });
            };
            let (mut stream, start_revision) =
                (WatchStream::open(self).await?, revision_of(&seen.header) + 1);
            for key in [ahead.key.clone(), key.clone()] {
                let watch =
                    WatchCreateRequest { key, start_revision, filters: vec![NO_PUT], ..default() };
                require(!stream.create(&watch).await?.canceled, TOO_MANY_REQUESTS)?;
            }
            stream.next(&mut self.response_memory.reservation()).await?;
        }
    }

    pub async fn proclaim(&self, request: ProclaimRequest) -> Result<Acknowledgement> {
        let LeaderKey { key, rev, lease, .. } = request.leader.ok_or(NO_LEADER_KEY)?;
        let put = PutRequest { key: key.clone(), value: request.value, lease, ..default() };
        let response = self.own_txn(if_created_at(&key, rev, put)).await?;
        require(response.succeeded, NOT_ELECTED).map(|()| response.header.into())
    }

    pub async fn resign(&self, request: ProclaimRequest) -> Result<Acknowledgement> {
        let LeaderKey { key, rev, .. } = request.leader.ok_or(NO_LEADER_KEY)?;
        Ok(self.own_txn(if_created_at(&key, rev, deletion(&key))).await?.header.into())
    }

    pub async fn leader(&self, request: CampaignRequest) -> Result<LeaderResponse> {
        let response = self.own_txn(TxnRequest::of(candidates(&request.name, None))).await?;
        let kv = first_of(&response).cloned().ok_or(NOBODY_ELECTED)?;
        Ok(LeaderResponse { header: response.header, kv: Some(kv) })
    }
}

/// Yields each leader of an election, and each value that it proclaims.
pub struct Observer<'a> {
    front: &'a Front,
    stream: WatchStream<'a>,
    oldest: RangeRequest,
    /// The revisions in which the leader may have changed.
    revisions: VecDeque<i64>,
    last: Option<KeyValue>,
}

impl<'a> Observer<'a> {
    pub async fn open(front: &'a Front, name: &[u8]) -> Result<Self> {
        let (oldest, revision) = (candidates(name, None), front.current().await?.keys.revision);
        let (key, range_end) = (oldest.key.clone(), oldest.range_end.clone());
        let watch =
            WatchCreateRequest { key, range_end, start_revision: revision + 1, ..default() };
        let mut stream = WatchStream::open(front).await?;
        require(!stream.create(&watch).await?.canceled, TOO_MANY_REQUESTS)?;
        Ok(Observer { front, stream, oldest, revisions: [revision].into(), last: None })
    }

    pub async fn next(&mut self) -> Result<LeaderResponse> {
        loop {
            while let Some(revision) = self.revisions.pop_front() {
                let at = RangeRequest { revision, serializable: true, ..self.oldest.clone() };
                let response = self.front.own_txn(TxnRequest::of(at)).await?;
                if let Some(kv) = first_of(&response).filter(|it| self.last.as_ref() != Some(it)) {
                    self.last = Some(kv.clone());
                    return Ok(LeaderResponse {
                        header: response.header.map(|it| ResponseHeader { revision, ..it }),
                        kv: self.last.clone(),
                    });
                }
            }
            let changes = self.stream.next(&mut self.front.response_memory.reservation()).await?;
            require(!changes.canceled, COMPACTED)?;
            self.revisions
                .extend(changes.events.iter().flat_map(|it| &it.kv).map(|it| it.mod_revision));
        }
    }
}
