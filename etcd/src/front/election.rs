//! The services Lock and Election.
//!
//! They use the same keys as the package `concurrency` of etcd's client, so both can be mixed. Each candidate has a key
//! `NAME/LEASE`, and the oldest key wins.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use super::{Front, WatchStream};
use crate::api::*;
use crate::store::Caller;

/// The time to live of the lease for a candidate that names none, in seconds.
const SESSION_TTL: i64 = 60;

/// Returns the request for the oldest key of this name, which is the leader's.
fn oldest_candidate(name: &[u8]) -> RangeRequest {
    RangeRequest {
        key: [name, b"/"].concat().into(),
        // In ASCII, `0` follows `/`.
        range_end: [name, b"0"].concat().into(),
        limit: 1,
        sort_target: BY_CREATION,
        sort_order: ASCEND,
        ..default()
    }
}

/// Returns the request for the key that is next ahead of the one that was created at this revision.
fn candidate_before(name: &[u8], revision: i64) -> RangeRequest {
    RangeRequest {
        sort_order: DESCEND,
        max_create_revision: revision - 1,
        ..oldest_candidate(name)
    }
}

/// The lease is in hexadecimal with a sign, as Go prints it.
fn candidate_key(name: &[u8], lease: i64) -> Bytes {
    let sign = if lease < 0 { "-" } else { "" };
    [name, format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat().into()
}

/// Returns a transaction that runs the operation only if the key has not been deleted since this revision.
fn if_created_at(key: &Bytes, create_revision: i64, op: impl Into<RequestOp>) -> TxnRequest {
    let compare = Compare { key: key.clone(), target: CREATION, create_revision, ..default() };
    TxnRequest { compare: vec![compare], ..TxnRequest::of(op) }
}

/// As at etcd, the errors of these two services lose their code, unless they tell the client to try again.
fn without_code(why: Status) -> Status {
    if why.code == UNAVAILABLE { why } else { Status { code: UNKNOWN, ..why } }
}

fn deletion(key: &Bytes) -> DeleteRangeRequest {
    DeleteRangeRequest { key: key.clone(), ..default() }
}

/// Returns the first key that the last operation of a transaction has read.
fn first_key(response: &TxnResponse) -> Option<&KeyValue> {
    let range = response.responses.last()?.response_range.as_ref()?;
    range.kvs.first().map(|version| &**version)
}

/// A candidate that waits. If its call ends before it has won, dropping it deletes its key. Otherwise the key would win
/// later, unknown to its client, and block all others until its lease ends.
struct Candidate {
    front: Arc<Front>,
    create_revision: i64,
    /// `None` once the candidate has won.
    withdrawal: Option<TxnRequest>,
    /// Makes a member that stops wait for the withdrawal.
    registration: tokio::sync::watch::Receiver<()>,
}

impl Drop for Candidate {
    fn drop(&mut self) {
        let Some(withdrawal) = self.withdrawal.take() else { return };
        let front = Arc::clone(&self.front);
        let registration = self.registration.clone();
        tokio::spawn(async move {
            // The client may have lost its permission meanwhile.
            let _ = front.election_txn(&Caller::member(), withdrawal).await;
            drop(registration);
        });
    }
}

/// Returns the transaction that deletes a candidate's key. Calls with the same lease share a key, so it leaves the key
/// alone if another of them may have won.
fn withdrawal(name: &[u8], own: &KeyValue) -> TxnRequest {
    let mut txn = TxnRequest::of(deletion(&own.key));
    if own.version > 1 {
        // An earlier call has put the key too. That call has won if no other key is older.
        let all = oldest_candidate(name);
        let none_is_older = Compare {
            key: all.key,
            range_end: all.range_end,
            target: CREATION,
            result: GREATER,
            create_revision: own.create_revision - 1,
            ..default()
        };
        let unless_won =
            TxnRequest { compare: vec![none_is_older], failure: txn.success, ..default() };
        txn = TxnRequest::of(unless_won);
    }
    // If a later call has put the key again, it is that call's to withdraw.
    txn.compare.push(Compare {
        key: own.key.clone(),
        target: MODIFICATION,
        mod_revision: own.mod_revision,
        ..default()
    });
    txn
}

impl Front {
    /// Runs a transaction for one of these two services.
    async fn election_txn(&self, caller: &Caller, txn: TxnRequest) -> Result<TxnResponse> {
        self.txn(caller, txn, &mut self.response_memory.reservation()).await.map_err(without_code)
    }

    /// Waits until each candidate of this member has won or is withdrawn.
    pub async fn wait_for_candidates(&self) {
        self.candidates.closed().await;
    }

    pub async fn lock(
        self: &Arc<Self>,
        caller: &Caller,
        request: CampaignRequest,
    ) -> Result<LockResponse> {
        let CampaignResponse { header, leader } =
            self.campaign(caller, CampaignRequest { value: Bytes::new(), ..request }).await?;
        Ok(LockResponse { header, key: leader.unwrap_or_default().key })
    }

    pub async fn unlock(
        &self,
        caller: &Caller,
        UnlockRequest { key }: UnlockRequest,
    ) -> Result<Acknowledgement> {
        Ok(self.election_txn(caller, TxnRequest::of(deletion(&key))).await?.header.into())
    }

    pub async fn campaign(
        self: &Arc<Self>,
        caller: &Caller,
        request: CampaignRequest,
    ) -> Result<CampaignResponse> {
        let CampaignRequest { name, mut lease, value } = request;
        if lease == 0 {
            lease = self.grant(caller, LeaseGrantRequest { ttl: SESSION_TTL, id: 0 }).await?.id;
        }
        let key = candidate_key(&name, lease);
        let put = PutRequest { key: key.clone(), value, lease, ..default() };
        let mut candidate = self.nominate(caller.clone(), name.clone(), put).await?;
        let rev = candidate.create_revision;
        loop {
            let check = if_created_at(&key, rev, candidate_before(&name, rev));
            let response = self.election_txn(caller, check).await?;
            require(response.succeeded, SESSION_EXPIRED)?;
            let Some(ahead) = first_key(&response) else {
                // A winner that may only read could not unlock.
                self.check_write(caller, &key).await.map_err(without_code)?;
                candidate.withdrawal = None;
                let leader = Some(LeaderKey { name, key, rev, lease });
                return Ok(CampaignResponse { header: response.header, leader });
            };
            let checked_at = response.header.as_ref().map_or(0, |header| header.revision);
            // The candidate's own key is deleted if its lease ends.
            self.wait_for_deletion(caller, [&ahead.key, &key], checked_at + 1).await?;
        }
    }

    /// Puts the key of a candidate.
    async fn nominate(
        self: &Arc<Self>,
        caller: Caller,
        name: Bytes,
        put: PutRequest,
    ) -> Result<Candidate> {
        let read_back = RangeRequest { key: put.key.clone(), ..default() };
        let txn = TxnRequest { success: vec![put.into(), read_back.into()], ..default() };
        let front = Arc::clone(self);
        let registration = self.candidates.subscribe();
        // A task of its own, so that the key is withdrawn even if the client leaves while the put is under way.
        let task = tokio::spawn(async move {
            let response = front.election_txn(&caller, txn).await?;
            let own = first_key(&response).ok_or(RESPONSE_LOST)?;
            let withdrawal = Some(withdrawal(&name, own));
            Ok(Candidate { front, create_revision: own.create_revision, withdrawal, registration })
        });
        task.await.map_err(|_| STOPPED)?
    }

    /// Waits until one of the keys is deleted at this revision or later, or until a compaction or a change of
    /// permissions ends the watch.
    async fn wait_for_deletion(
        &self,
        caller: &Caller,
        keys: [&Bytes; 2],
        start_revision: i64,
    ) -> Result<()> {
        let mut stream = WatchStream::open(self, caller).await?;
        for key in keys {
            let watch = WatchCreateRequest {
                key: key.clone(),
                start_revision,
                filters: vec![NO_PUT],
                ..default()
            };
            require(!stream.create(&watch).await?.canceled, TOO_MANY_REQUESTS)?;
        }
        stream.next(&mut self.response_memory.reservation()).await?;
        Ok(())
    }

    pub async fn proclaim(
        &self,
        caller: &Caller,
        request: ProclaimRequest,
    ) -> Result<Acknowledgement> {
        let LeaderKey { key, rev, lease, .. } = request.leader.ok_or(NO_LEADER_KEY)?;
        let put = PutRequest { key: key.clone(), value: request.value, lease, ..default() };
        let response = self.election_txn(caller, if_created_at(&key, rev, put)).await?;
        require(response.succeeded, NOT_ELECTED)?;
        Ok(response.header.into())
    }

    pub async fn resign(
        &self,
        caller: &Caller,
        request: ProclaimRequest,
    ) -> Result<Acknowledgement> {
        let LeaderKey { key, rev, .. } = request.leader.ok_or(NO_LEADER_KEY)?;
        Ok(self.election_txn(caller, if_created_at(&key, rev, deletion(&key))).await?.header.into())
    }

    pub async fn leader(
        &self,
        caller: &Caller,
        request: CampaignRequest,
    ) -> Result<LeaderResponse> {
        let response =
            self.election_txn(caller, TxnRequest::of(oldest_candidate(&request.name))).await?;
        let kv = first_key(&response).cloned().ok_or(NOBODY_ELECTED)?;
        Ok(LeaderResponse { header: response.header, kv: Some(kv) })
    }
}

/// The call `Observe`: yields each leader of an election, and each value that it proclaims.
pub struct Observer<'a> {
    front: &'a Front,
    caller: &'a Caller,
    /// Watches the keys of all candidates.
    stream: WatchStream<'a>,
    leader_request: RangeRequest,
    /// The revisions in which the leader may have changed. Each is read, so that no brief leader is missed.
    unread_revisions: VecDeque<i64>,
    last_sent: Option<KeyValue>,
}

impl<'a> Observer<'a> {
    pub async fn open(front: &'a Front, caller: &'a Caller, name: &[u8]) -> Result<Self> {
        let leader_request = oldest_candidate(name);
        let header =
            front.election_txn(caller, TxnRequest::of(leader_request.clone())).await?.header;
        let revision = header.map_or(0, |header| header.revision);
        let watch = WatchCreateRequest {
            key: leader_request.key.clone(),
            range_end: leader_request.range_end.clone(),
            start_revision: revision + 1,
            ..default()
        };
        let mut stream = WatchStream::open(front, caller).await?;
        require(!stream.create(&watch).await?.canceled, TOO_MANY_REQUESTS)?;
        let unread_revisions = VecDeque::from([revision]);
        Ok(Observer { front, caller, stream, leader_request, unread_revisions, last_sent: None })
    }

    pub async fn next(&mut self) -> Result<LeaderResponse> {
        loop {
            while let Some(revision) = self.unread_revisions.pop_front() {
                let request =
                    RangeRequest { revision, serializable: true, ..self.leader_request.clone() };
                let response =
                    self.front.election_txn(self.caller, TxnRequest::of(request)).await?;
                let leader = first_key(&response).cloned();
                if leader.is_some() && leader != self.last_sent {
                    self.last_sent = leader.clone();
                    let header =
                        response.header.map(|header| ResponseHeader { revision, ..header });
                    return Ok(LeaderResponse { header, kv: leader });
                }
            }
            let response = self.stream.next(&mut self.front.response_memory.reservation()).await?;
            require(response.compact_revision == 0, COMPACTED)?;
            require(!response.canceled, Status::new(UNKNOWN, response.cancel_reason))?;
            let versions = response.events.iter().flat_map(|event| &event.kv);
            self.unread_revisions.extend(versions.map(|version| version.mod_revision));
        }
    }
}
