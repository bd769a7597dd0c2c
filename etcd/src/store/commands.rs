//! What the log and snapshots contain. It is stored, so a field never gets another number or meaning.

use crate::api::*;

messages! {
    /// One of the fields from `txn` on is set.
    Command {
        /// The size above which the command is refused. Only commands that add something have it.
        quota: u64 = 1, uint64;
        /// The member that has proposed it.
        member: u64 = 2, uint64;
        /// A lease that must exist.
        needs_lease: i64 = 3, int64;
        txn: Option<TxnRequest> = 4, message optional;
        compact: Option<CompactionRequest> = 5, message optional;
        grant: Option<LeaseGrantRequest> = 6, message optional;
        revoke: Option<LeaseId> = 7, message optional;
        renew: Vec<i64> = 8, int64 repeated;
        /// Changes nothing, but needs the log's time.
        time_to_live: Option<LeaseId> = 9, message optional;
        alarm: Option<AlarmRequest> = 10, message optional;
        /// Tells the addresses of a member.
        publish: Option<Member> = 11, message optional;
        import: Option<Import> = 12, message optional;
        /// There is a new primary.
        elected: bool = 13, bool;
        /// The primary's time. Ends some of the leases whose time is over, and frees some of what is compacted. It is also
        /// the pulse of the [`LeaseClock`].
        tidies_at: u64 = 14, uint64;
    }
    /// One step of an import.
    Import {
        /// Tells imports apart. It is not zero.
        id: u64 = 1, uint64;
        /// Takes over from an import that has not ended.
        begins: bool = 2, bool;
        leases: Vec<LeaseGrantRequest> = 3, message repeated;
        keys: Vec<KeyValue> = 4, message repeated;
        /// If it is not zero, the import ends, and this is the store's revision.
        ends_at: i64 = 5, int64;
    }
    Reply {
        /// Not zero for an error.
        code: u32 = 1, uint32;
        error: String = 2, string;
        revision: i64 = 3, int64;
        term: u64 = 4, uint64;
        /// A transaction has its response, or a trace if that is large.
        txn: Option<TxnResponse> = 5, message optional;
        trace: Option<Trace> = 6, message optional;
        leases: Vec<LeaseResponse> = 7, message repeated;
        alarms: Vec<AlarmMember> = 8, message repeated;
    }
    /// The state before a transaction, and what it has done.
    Trace {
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
        /// The number of elections.
        term: u64 = 1, uint64;
        /// The time of the last command.
        time: u64 = 2, uint64;
        alarms: Vec<AlarmMember> = 3, message repeated;
        members: Vec<Member> = 4, message repeated;
        /// The id of the import that has begun and not ended.
        import: u64 = 5, uint64;
        /// A compaction, and the time from which it may be swept.
        sweeps_to: i64 = 6, int64;
        sweeps_at: u64 = 7, uint64;
        /// True from an election until the new primary has told its time.
        is_new_term: bool = 8, bool;
        /// It starts with the first pulse of version 1. Until then, leases age by the log's time.
        lease_clock: Option<LeaseClock> = 9, message optional;
    }
    LeaseClock {
        /// What the clock showed at the last pulse.
        time: u64 = 1, uint64;
        /// The log's time at the last pulse, and its instance.
        last_pulse: u64 = 2, uint64;
        instance: u64 = 3, uint64;
        /// Whether the last pulse has ended an outage.
        follows_outage: bool = 4, bool;
        /// Whether there has been an election since the last pulse.
        has_election: bool = 5, bool;
    }
    /// The first piece of a snapshot.
    Head {
        meta: Option<Meta> = 1, message optional;
        revision: i64 = 2, int64;
        compacted: i64 = 3, int64;
        kept: i64 = 4, int64;
        first: u64 = 5, uint64;
        all_renewed: u64 = 6, uint64;
    }
    /// One of its fields is set. A snapshot has them in this order.
    Record {
        head: Option<Head> = 1, message optional;
        lease: Option<SavedLease> = 2, message optional;
        /// A key before the first change that is not swept.
        key: Option<KeyValue> = 3, message optional;
        swept: Option<KeyValue> = 4, message optional;
        change: Option<KeyValue> = 5, message optional;
        /// The last record.
        end: bool = 6, bool;
    }
    SavedLease {
        id: i64 = 1, int64;
        ttl: i64 = 2, int64;
        renewed: u64 = 3, uint64;
    }
}
