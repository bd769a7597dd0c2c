//! The messages in the log and in snapshots. They are stored, so a field never gets another number or meaning.

use bytes::Bytes;

use crate::api::*;

messages! {
    /// An entry of the log. One of the fields from `txn` to `auth` is set, or `plan`.
    Command {
        /// The size of the store above which the command is refused. Only commands that add data have it. It travels
        /// with the command, so that members with different options still decide alike.
        quota: u64 = 1, uint64;
        /// The id of the member that has proposed the command, for the alarm NOSPACE.
        member: u64 = 2, uint64;
        /// The command fails unless this lease exists. Zero is no lease.
        needs_lease: i64 = 3, int64;
        txn: Option<TxnRequest> = 4, message optional;
        compact: Option<CompactionRequest> = 5, message optional;
        grant: Option<LeaseGrantRequest> = 6, message optional;
        revoke: Option<LeaseId> = 7, message optional;
        /// The ids of the leases to renew.
        renew: Vec<i64> = 8, int64 repeated;
        /// It changes nothing, but goes through the log because it needs the log's time.
        time_to_live: Option<LeaseId> = 9, message optional;
        alarm: Option<AlarmRequest> = 10, message optional;
        /// Records the URLs of a member, for `MemberList`.
        publish: Option<Published> = 11, message optional;
        import: Option<Import> = 12, message optional;
        /// True in the command that each new primary proposes.
        elected: bool = 13, bool;
        /// Makes the command a tick, which ends leases, sweeps and drives the [`LeaseClock`]. It is the primary's
        /// time, in milliseconds since 1970.
        tick_time: u64 = 14, uint64;
        auth: Option<AuthChange> = 15, message optional;
        /// The command of an anonymous client has none.
        caller: Option<Caller> = 16, message optional;
        plan: Option<Plan> = 17, message optional;
    }
    /// What a member says of itself. Its first five fields are those of a [`Member`], and `name` is synod's.
    Published {
        id: u64 = 1, uint64;
        name: String = 2, string;
        peer_urls: Vec<String> = 3, string repeated;
        client_urls: Vec<String> = 4, string repeated;
        is_learner: bool = 5, bool;
        /// The value of `--name`. Only a member with options for peers has it.
        etcd_name: String = 6, string;
        /// The fingerprint of its [key](crate::peers::keys), if it has one.
        key: String = 7, string;
    }
    /// See [`plans`](super::plans).
    Plan {
        /// synod's name for the member.
        name: String = 1, string;
        stage: i32 = 2, int32;
        peer_urls: Vec<String> = 3, string repeated;
        is_learner: bool = 4, bool;
        etcd_name: String = 5, string;
    }
    /// Who has made a request. A caller without any field is anonymous.
    Caller {
        /// The digest of the token that the request has shown.
        token: Bytes = 1, bytes;
        /// The common name of the client's certificate, or the user whose token a lasting call has shown at its start.
        user: String = 2, string;
        /// For such a lasting call, the user's `password_revision` at that time.
        password_revision: Option<u64> = 3, uint64 optional;
        is_member: bool = 4, bool;
    }
    /// A change of users, roles or tokens. One field is set.
    AuthChange {
        enable: bool = 1, bool;
        disable: bool = 2, bool;
        add_user: Option<User> = 3, message optional;
        delete_user: Option<NameRequest> = 4, message optional;
        /// It has only `name` and `password`.
        set_password: Option<User> = 5, message optional;
        grant_role: Option<GrantRoleRequest> = 6, message optional;
        revoke_role: Option<RevokeRoleRequest> = 7, message optional;
        add_role: Option<NameRequest> = 8, message optional;
        delete_role: Option<RoleRequest> = 9, message optional;
        grant_permission: Option<GrantPermissionRequest> = 10, message optional;
        revoke_permission: Option<RevokePermissionRequest> = 11, message optional;
        /// The store sets its `expires`.
        log_in: Option<Token> = 12, message optional;
        /// The digests of the tokens to renew.
        renew_tokens: Vec<Bytes> = 13, bytes = "bytes" repeated;
    }
    /// Its first four fields are those of a user in etcd's database.
    User {
        name: String = 1, string;
        /// A hash of bcrypt. It is empty if no password works.
        password: Bytes = 2, bytes;
        /// Sorted.
        roles: Vec<String> = 3, string repeated;
        options: Option<UserOptions> = 4, message optional;
        /// The `authRevision` at which the password was set. It tells logins with earlier passwords apart, also those of
        /// a deleted user with the same name.
        password_revision: u64 = 5, uint64;
    }
    /// It is the same in etcd's database.
    Role {
        name: String = 1, string;
        /// Sorted by key.
        permissions: Vec<Permission> = 2, message repeated;
    }
    Token {
        /// The SHA-256 of the text that the client has.
        digest: Bytes = 1, bytes;
        user: String = 2, string;
        password_revision: u64 = 3, uint64;
        /// In milliseconds.
        ttl: u64 = 4, uint64;
        /// In milliseconds since 1970.
        expires: u64 = 5, uint64;
    }
    /// One step of an import.
    Import {
        /// Tells imports apart. It is not zero.
        id: u64 = 1, uint64;
        /// True in the first step, which discards an earlier import that has not ended.
        begins: bool = 2, bool;
        leases: Vec<LeaseGrantRequest> = 3, message repeated;
        keys: Vec<KeyValue> = 4, message repeated;
        /// If it is not zero, the import ends, and this is the store's revision.
        ends_at: i64 = 5, int64;
    }
    /// The result of a [`Command`].
    Reply {
        /// The code of gRPC. It is not zero for an error.
        code: u32 = 1, uint32;
        error: String = 2, string;
        revision: i64 = 3, int64;
        term: u64 = 4, uint64;
        /// The response of a transaction. If that is large, the reply has `trace` instead.
        txn: Option<TxnResponse> = 5, message optional;
        trace: Option<Trace> = 6, message optional;
        leases: Vec<LeaseResponse> = 7, message repeated;
        alarms: Vec<AlarmMember> = 8, message repeated;
    }
    /// What is needed to build the response of a transaction later.
    Trace {
        /// The store's next change, its revision and its compacted revision, all before the transaction.
        point: u64 = 1, uint64;
        revision: i64 = 2, int64;
        compacted: i64 = 3, int64;
        /// Whether the comparisons held, for the transaction and each nested one that was reached.
        branches: Vec<bool> = 4, bool repeated;
        /// The number of keys of each deletion.
        deleted: Vec<u64> = 5, uint64 repeated;
    }

    /// The small parts of the state.
    Meta {
        /// The number of elections, which clients get as `raft_term`.
        term: u64 = 1, uint64;
        /// The time of the last command, in milliseconds since 1970.
        time: u64 = 2, uint64;
        alarms: Vec<AlarmMember> = 3, message repeated;
        members: Vec<Published> = 4, message repeated;
        /// The id of the import that has begun and not ended.
        import: u64 = 5, uint64;
        /// A compacted revision, and the time from which the history before it may be freed.
        sweeps_to: i64 = 6, int64;
        sweeps_at: u64 = 7, uint64;
        /// True from an election until the first tick of the new primary.
        is_new_term: bool = 8, bool;
        /// It starts with the first tick of version 1. Until then, leases age by the log's time.
        lease_clock: Option<LeaseClock> = 9, message optional;
        plans: Vec<Plan> = 10, message repeated;
    }
    /// The clock by which leases age. It stands still during an outage.
    LeaseClock {
        /// What the clock showed at the last tick.
        time: u64 = 1, uint64;
        /// The log's time at the last tick, and that tick's position in the log.
        last_tick: u64 = 2, uint64;
        instance: u64 = 3, uint64;
        /// Whether the last tick has ended an outage.
        follows_outage: bool = 4, bool;
        /// Whether there has been an election since the last tick.
        has_election: bool = 5, bool;
    }
    /// The first record of a snapshot.
    Head {
        meta: Option<Meta> = 1, message optional;
        revision: i64 = 2, int64;
        compacted: i64 = 3, int64;
        kept: i64 = 4, int64;
        first: u64 = 5, uint64;
        all_renewed: u64 = 6, uint64;
        /// The position in the log after the last command. Snapshots of 0.1 lack it.
        applied: u64 = 7, uint64;
    }
    /// An item of a snapshot. One field is set, and the records are in the order of the fields.
    Record {
        head: Option<Head> = 1, message optional;
        lease: Option<SavedLease> = 2, message optional;
        /// A key of the oldest state that can still be read.
        key: Option<KeyValue> = 3, message optional;
        /// A change that is part of that state already, and is only kept for watchers.
        swept: Option<KeyValue> = 4, message optional;
        /// A change after that state.
        change: Option<KeyValue> = 5, message optional;
        /// A store that has never had a user or a role lacks this record.
        auth: Option<AuthHead> = 7, message optional;
        user: Option<User> = 8, message optional;
        role: Option<Role> = 9, message optional;
        token: Option<Token> = 10, message optional;
        /// The last record.
        end: bool = 6, bool;
    }
    AuthHead {
        is_enabled: bool = 1, bool;
        changes: u64 = 2, uint64;
    }
    SavedLease {
        id: i64 = 1, int64;
        ttl: i64 = 2, int64;
        renewed: u64 = 3, uint64;
    }
}
