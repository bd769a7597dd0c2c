//! The messages of etcd's API, with its field numbers. The cases of a `oneof` are separate fields here.

use bytes::Bytes;

use super::{SharedKv, default};

/// The header of a response. Responses inside a `TxnResponse` have only its revision.
pub type Header = Option<ResponseHeader>;

/// The types of an [`Event`].
pub const PUT: i32 = 0;
pub const DELETE: i32 = 1;
/// A [`WatchCreateRequest`]'s filters.
pub const NO_PUT: i32 = 0;
pub const NO_DELETE: i32 = 1;
/// A [`RangeRequest`]'s orders.
pub const UNSORTED: i32 = 0;
pub const ASCEND: i32 = 1;
pub const DESCEND: i32 = 2;
/// A [`RangeRequest`]'s targets for sorting.
pub const BY_KEY: i32 = 0;
pub const BY_VERSION: i32 = 1;
pub const BY_CREATION: i32 = 2;
pub const BY_MODIFICATION: i32 = 3;
pub const BY_VALUE: i32 = 4;
/// A [`Compare`]'s targets.
pub const VERSION: i32 = 0;
pub const CREATION: i32 = 1;
pub const MODIFICATION: i32 = 2;
pub const VALUE: i32 = 3;
pub const LEASE: i32 = 4;
/// A [`Compare`]'s results.
pub const EQUAL: i32 = 0;
pub const GREATER: i32 = 1;
pub const LESS: i32 = 2;
pub const NOT_EQUAL: i32 = 3;
/// An [`AlarmRequest`]'s actions.
pub const ACTIVATE: i32 = 1;
pub const DEACTIVATE: i32 = 2;
/// The types of alarms. In a request for the list, `NO_ALARM` means all types.
pub const NO_ALARM: i32 = 0;
pub const NOSPACE: i32 = 1;
pub const CORRUPT_ALARM: i32 = 2;

super::messages! {
    ResponseHeader {
        cluster_id: u64 = 1, uint64;
        member_id: u64 = 2, uint64;
        revision: i64 = 3, int64;
        raft_term: u64 = 4, uint64;
    }
    /// Stands for each request that has no fields.
    Empty {}
    /// Stands for each response that has only a header.
    Acknowledgement { header: Header = 1, message optional; }

    /// A version of a key. That of a deletion has only `key` and `mod_revision`.
    KeyValue {
        key: Bytes = 1, bytes;
        create_revision: i64 = 2, int64;
        mod_revision: i64 = 3, int64;
        version: i64 = 4, int64;
        value: Bytes = 5, bytes;
        lease: i64 = 6, int64;
    }
    RangeRequest {
        key: Bytes = 1, bytes;
        range_end: Bytes = 2, bytes;
        limit: i64 = 3, int64;
        revision: i64 = 4, int64;
        sort_order: i32 = 5, int32 ["NONE", "ASCEND", "DESCEND"];
        sort_target: i32 = 6, int32 ["KEY", "VERSION", "CREATE", "MOD", "VALUE"];
        serializable: bool = 7, bool;
        keys_only: bool = 8, bool;
        count_only: bool = 9, bool;
        min_mod_revision: i64 = 10, int64;
        max_mod_revision: i64 = 11, int64;
        min_create_revision: i64 = 12, int64;
        max_create_revision: i64 = 13, int64;
    }
    RangeResponse {
        header: Header = 1, message optional;
        kvs: Vec<SharedKv> = 2, message repeated;
        more: bool = 3, bool;
        count: i64 = 4, int64;
    }
    RangeStreamResponse { range_response: Option<RangeResponse> = 1, message optional; }
    PutRequest {
        key: Bytes = 1, bytes;
        value: Bytes = 2, bytes;
        lease: i64 = 3, int64;
        prev_kv: bool = 4, bool;
        ignore_value: bool = 5, bool;
        ignore_lease: bool = 6, bool;
    }
    PutResponse {
        header: Header = 1, message optional;
        prev_kv: Option<SharedKv> = 2, message optional;
    }
    DeleteRangeRequest {
        key: Bytes = 1, bytes;
        range_end: Bytes = 2, bytes;
        prev_kv: bool = 3, bool;
    }
    DeleteRangeResponse {
        header: Header = 1, message optional;
        deleted: i64 = 2, int64;
        prev_kvs: Vec<SharedKv> = 3, message repeated;
    }
    RequestOp {
        request_range: Option<RangeRequest> = 1, message optional;
        request_put: Option<PutRequest> = 2, message optional;
        request_delete_range: Option<DeleteRangeRequest> = 3, message optional;
        request_txn: Option<TxnRequest> = 4, message optional;
    }
    ResponseOp {
        response_range: Option<RangeResponse> = 1, message optional;
        response_put: Option<PutResponse> = 2, message optional;
        response_delete_range: Option<DeleteRangeResponse> = 3, message optional;
        response_txn: Option<TxnResponse> = 4, message optional;
    }
    Compare {
        result: i32 = 1, int32 ["EQUAL", "GREATER", "LESS", "NOT_EQUAL"];
        target: i32 = 2, int32 ["VERSION", "CREATE", "MOD", "VALUE", "LEASE"];
        key: Bytes = 3, bytes;
        version: i64 = 4, int64;
        create_revision: i64 = 5, int64;
        mod_revision: i64 = 6, int64;
        value: Bytes = 7, bytes;
        lease: i64 = 8, int64;
        range_end: Bytes = 64, bytes;
    }
    TxnRequest {
        compare: Vec<Compare> = 1, message repeated;
        success: Vec<RequestOp> = 2, message repeated;
        failure: Vec<RequestOp> = 3, message repeated;
    }
    TxnResponse {
        header: Header = 1, message optional;
        succeeded: bool = 2, bool;
        responses: Vec<ResponseOp> = 3, message repeated;
    }
    CompactionRequest {
        revision: i64 = 1, int64;
        physical: bool = 2, bool;
    }

    WatchRequest {
        create_request: Option<WatchCreateRequest> = 1, message optional;
        cancel_request: Option<WatchCancelRequest> = 2, message optional;
        progress_request: Option<Empty> = 3, message optional;
    }
    WatchCreateRequest {
        key: Bytes = 1, bytes;
        range_end: Bytes = 2, bytes;
        start_revision: i64 = 3, int64;
        progress_notify: bool = 4, bool;
        filters: Vec<i32> = 5, int32 repeated ["NOPUT", "NODELETE"];
        prev_kv: bool = 6, bool;
        watch_id: i64 = 7, int64;
        fragment: bool = 8, bool;
    }
    WatchCancelRequest { watch_id: i64 = 1, int64; }
    WatchResponse {
        header: Header = 1, message optional;
        watch_id: i64 = 2, int64;
        created: bool = 3, bool;
        canceled: bool = 4, bool;
        compact_revision: i64 = 5, int64;
        cancel_reason: String = 6, string;
        fragment: bool = 7, bool;
        events: Vec<Event> = 11, message repeated;
    }
    Event {
        kind as "type": i32 = 1, int32 ["PUT", "DELETE"];
        kv: Option<SharedKv> = 2, message optional;
        prev_kv: Option<SharedKv> = 3, message optional;
    }

    LeaseGrantRequest {
        ttl as "TTL": i64 = 1, int64;
        id as "ID": i64 = 2, int64;
    }
    /// The request of `LeaseRevoke` and of `LeaseKeepAlive`, and an entry of the list of leases.
    LeaseId { id as "ID": i64 = 1, int64; }
    LeaseTimeToLiveRequest {
        id as "ID": i64 = 1, int64;
        keys: bool = 2, bool;
    }
    /// The response of `LeaseTimeToLive`. `LeaseGrant` and `LeaseKeepAlive` have its first three fields.
    LeaseResponse {
        header: Header = 1, message optional;
        id as "ID": i64 = 2, int64;
        ttl as "TTL": i64 = 3, int64;
        granted_ttl as "grantedTTL": i64 = 4, int64;
        keys: Vec<Bytes> = 5, bytes = "bytes" repeated;
    }
    LeaseLeasesResponse {
        header: Header = 1, message optional;
        leases: Vec<LeaseId> = 2, message repeated;
    }

    /// The request of `Campaign`. `Lock` has its first two fields, and `Leader` and `Observe` the first.
    CampaignRequest {
        name: Bytes = 1, bytes;
        lease: i64 = 2, int64;
        value: Bytes = 3, bytes;
    }
    LockResponse {
        header: Header = 1, message optional;
        key: Bytes = 2, bytes;
    }
    UnlockRequest { key: Bytes = 1, bytes; }
    LeaderKey {
        name: Bytes = 1, bytes;
        key: Bytes = 2, bytes;
        rev: i64 = 3, int64;
        lease: i64 = 4, int64;
    }
    CampaignResponse {
        header: Header = 1, message optional;
        leader: Option<LeaderKey> = 2, message optional;
    }
    /// The request of `Proclaim`. `Resign` has its first field.
    ProclaimRequest {
        leader: Option<LeaderKey> = 1, message optional;
        value: Bytes = 2, bytes;
    }
    LeaderResponse {
        header: Header = 1, message optional;
        kv: Option<KeyValue> = 2, message optional;
    }

    Member {
        id as "ID": u64 = 1, uint64;
        name: String = 2, string;
        peer_urls as "peerURLs": Vec<String> = 3, string repeated;
        client_urls as "clientURLs": Vec<String> = 4, string repeated;
        is_learner as "isLearner": bool = 5, bool;
    }
    MemberListRequest { linearizable: bool = 1, bool; }
    MemberListResponse {
        header: Header = 1, message optional;
        members: Vec<Member> = 2, message repeated;
    }
    MemberAddRequest {
        peer_urls as "peerURLs": Vec<String> = 1, string repeated;
        is_learner as "isLearner": bool = 2, bool;
    }
    MemberAddResponse {
        header: Header = 1, message optional;
        member: Option<Member> = 2, message optional;
        members: Vec<Member> = 3, message repeated;
    }
    /// Stands for the requests to remove and to promote a member. Their responses, and that of an update, are lists.
    MemberId { id as "ID": u64 = 1, uint64; }
    MemberUpdateRequest {
        id as "ID": u64 = 1, uint64;
        peer_urls as "peerURLs": Vec<String> = 2, string repeated;
    }
    MoveLeaderRequest { target_id as "targetID": u64 = 1, uint64; }
    AlarmRequest {
        action: i32 = 1, int32 ["GET", "ACTIVATE", "DEACTIVATE"];
        member_id as "memberID": u64 = 2, uint64;
        alarm: i32 = 3, int32 ["NONE", "NOSPACE", "CORRUPT"];
    }
    AlarmMember {
        member_id as "memberID": u64 = 1, uint64;
        alarm: i32 = 2, int32 ["NONE", "NOSPACE", "CORRUPT"];
    }
    AlarmResponse {
        header: Header = 1, message optional;
        alarms: Vec<AlarmMember> = 2, message repeated;
    }
    HashKvRequest { revision: i64 = 1, int64; }
    HashKvResponse {
        header: Header = 1, message optional;
        hash: u32 = 2, uint32;
        compact_revision: i64 = 3, int64;
    }
    SnapshotResponse {
        header: Header = 1, message optional;
        remaining_bytes: u64 = 2, uint64;
        blob: Bytes = 3, bytes;
    }
    StatusResponse {
        header: Header = 1, message optional;
        version: String = 2, string;
        db_size as "dbSize": i64 = 3, int64;
        leader: u64 = 4, uint64;
        raft_index as "raftIndex": u64 = 5, uint64;
        raft_term as "raftTerm": u64 = 6, uint64;
        raft_applied_index as "raftAppliedIndex": u64 = 7, uint64;
        errors: Vec<String> = 8, string repeated;
        db_size_in_use as "dbSizeInUse": i64 = 9, int64;
        is_learner as "isLearner": bool = 10, bool;
    }
}

/// The operation that a [`RequestOp`] holds.
#[derive(Clone, Copy, Debug)]
pub enum Op<'a> {
    Range(&'a RangeRequest),
    Put(&'a PutRequest),
    Delete(&'a DeleteRangeRequest),
    Txn(&'a TxnRequest),
}

impl RequestOp {
    pub fn op(&self) -> Option<Op<'_>> {
        if let Some(txn) = &self.request_txn {
            Some(Op::Txn(txn))
        } else if let Some(delete) = &self.request_delete_range {
            Some(Op::Delete(delete))
        } else if let Some(put) = &self.request_put {
            Some(Op::Put(put))
        } else {
            self.request_range.as_ref().map(Op::Range)
        }
    }
}

macro_rules! operations {
    ($($type:ty: $field:ident),*) => {$(
        impl From<$type> for RequestOp {
            fn from(request: $type) -> Self {
                RequestOp { $field: Some(request), ..default() }
            }
        }
    )*};
}
operations!(RangeRequest: request_range, PutRequest: request_put, DeleteRangeRequest: request_delete_range, TxnRequest: request_txn);

impl TxnRequest {
    /// Returns the transaction that has only this operation.
    pub fn of(op: impl Into<RequestOp>) -> Self {
        TxnRequest { success: vec![op.into()], ..default() }
    }

    /// Returns the operations of both branches.
    pub fn ops(&self) -> impl Iterator<Item = Op<'_>> {
        self.success.iter().chain(&self.failure).filter_map(RequestOp::op)
    }

    /// Returns the operations that run if the comparisons hold, or those that run if they do not.
    pub fn branch(&self, succeeded: bool) -> impl Iterator<Item = Op<'_>> {
        let ops = if succeeded { &self.success } else { &self.failure };
        ops.iter().filter_map(RequestOp::op)
    }

    /// Returns true if any branch has a put.
    pub fn puts(&self) -> bool {
        self.ops().any(|op| match op {
            Op::Put(_) => true,
            Op::Txn(nested) => nested.puts(),
            Op::Range(_) | Op::Delete(_) => false,
        })
    }
}

impl RangeResponse {
    /// Divides the response into the messages of `RangeStream`. Only the last one has `header`, `more` and `count`.
    pub fn into_stream(mut self) -> impl Iterator<Item = RangeStreamResponse> {
        /// A message ends with the key that takes it beyond this size. Clients of gRPC take 4 MiB by default.
        const MESSAGE_BYTES: usize = 1 << 20;

        let mut rest = std::mem::take(&mut self.kvs).into_iter();
        let mut last = Some(self);
        std::iter::from_fn(move || {
            let mut kvs = Vec::new();
            let mut bytes = 0;
            while bytes < MESSAGE_BYTES
                && let Some(kv) = rest.next()
            {
                bytes += prost::Message::encoded_len(&kv);
                kvs.push(kv);
            }
            let others = if rest.len() == 0 { last.take()? } else { default() };
            Some(RangeStreamResponse { range_response: Some(RangeResponse { kvs, ..others }) })
        })
    }
}

impl From<Header> for Acknowledgement {
    fn from(header: Header) -> Self {
        Acknowledgement { header }
    }
}

impl KeyValue {
    pub fn is_deletion(&self) -> bool {
        self.version == 0
    }
}
