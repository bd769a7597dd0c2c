//! Limits on sizes and counts. Every buffer and every message has a limit.

/// The maximum size of a UDP datagram over IPv4, in bytes.
pub const MAX_DATAGRAM: usize = 65_507;

/// The maximum size of a read, and of a command unless its state machine takes larger ones, in bytes.
pub const MAX_COMMAND: usize = 32 * 1024;

/// The maximum size of a command for any state machine: 10 MiB.
pub const LARGEST_COMMAND: usize = 10 << 20;

/// The maximum size of a message with its header, in bytes. Only one with a large command exceeds a datagram.
pub const MAX_FRAME: usize = LARGEST_COMMAND + MAX_DATAGRAM;

/// The maximum size of a state machine's reply, in bytes.
pub const MAX_REPLY: usize = 32 * 1024;

/// The maximum memory that a leader uses for each command that it remembers, in bytes. It covers
/// the client's session, the answer without its reply, and the entry in the queue of recent
/// requests.
pub const REMEMBERED: usize = 640;

/// A page of votes or of chosen decrees ends once it has this many bytes.
pub const PAGE: usize = 16 * 1024;

/// The maximum number of trimmed decrees or votes that are deleted in one step, so that no step
/// takes long. Members trim once for each heartbeat, and must keep up with the fastest primary.
pub const TRIMMED: usize = 64 * 1024;

/// A leader that lacks earlier decrees keeps this many bytes of later decrees, and [`Limits::under_way`] bytes more
/// of those that lie below them. It requests the rest again once it has filled the gap.
/// A leader also asks for no more decrees while its backlog has this size.
pub const BEYOND: usize = 8 << 20;

/// The maximum number of answers, of [`Limits::resend`] bytes each, that are on their way to a leader that catches up.
/// With the default size, they fill a link of 350 Mbit/s at a round trip of 80 ms.
const ANSWERS_UNDER_WAY: usize = 16;

/// A leader takes no more commands while its unanswered ones have this many bytes.
pub const PENDING_BYTES: usize = 32 << 20;

/// The number of unanswered reads at which a primary refuses those of a sender that has one among them.
pub const MOST_READS: usize = 4096;

/// A primary proposes no more decrees while its open proposals have this many bytes.
pub const WINDOW_BYTES: usize = 8 << 20;

/// A leader keeps at most this many bytes of the decrees that its last snapshot covers, to serve
/// other leaders.
pub const KEPT_BYTES: u64 = 8 << 20;

/// A leader whose state machine is its own snapshot keeps so many times as much, because it has no increments.
pub const KEPT_FACTOR: u64 = 4;

/// While a primary writes a snapshot, its log may reach a quarter of the size of a full state machine,
/// plus this many bytes. If the state machine is its own snapshot, the log may reach one and a half times this many.
pub const LOG_SLACK: u64 = 64 << 20;

/// The maximum size of a message without its decrees and payloads, in bytes.
const OVERHEAD: usize = 256;

/// The last decree of a page may exceed the page's limit, by at most its own size.
const _: () = assert!(PAGE + MAX_COMMAND + OVERHEAD <= MAX_DATAGRAM);
const _: () = assert!(PAGE + LARGEST_COMMAND + OVERHEAD <= MAX_FRAME);
const _: () = assert!(MAX_REPLY + OVERHEAD <= MAX_DATAGRAM);

/// The limits that no configuration changes. Only simulations have other values than the default, so that a light load
/// reaches them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Capacities {
    /// See [`BEYOND`].
    pub beyond_bytes: usize,
    /// See [`PENDING_BYTES`].
    pub pending_bytes: usize,
    /// See [`WINDOW_BYTES`].
    pub open_bytes: usize,
    /// See [`KEPT_BYTES`].
    pub kept_bytes: u64,
    /// See [`LOG_SLACK`].
    pub log_slack: u64,
    /// A member has one local read at a time, for all its readers together. Beyond this number, or beyond
    /// [`Setup::reads`](super::Setup::reads), a follower loses the oldest one.
    pub local_reads: usize,
    /// A primary that gathers requests goes on in its next step once the answered reads weigh this much, so that
    /// heartbeats are sent in between.
    pub read_weight: usize,
    /// The maximum number of votes that an acceptor examines at each heartbeat, to find the instances that it has
    /// missed.
    pub scanned_votes: usize,
    /// The maximum number of decided instances that an acceptor audits at a heartbeat.
    pub audited_instances: u64,
}

impl Default for Capacities {
    fn default() -> Self {
        Capacities {
            beyond_bytes: BEYOND,
            pending_bytes: PENDING_BYTES,
            open_bytes: WINDOW_BYTES,
            kept_bytes: KEPT_BYTES,
            log_slack: LOG_SLACK,
            local_reads: 4,
            read_weight: 1 << 20,
            scanned_votes: 4096,
            audited_instances: 512,
        }
    }
}

/// The limits of a running node. A request that exceeds a limit is refused with an error that gives
/// the reason.
///
/// Models use small limits, so that they have a finite number of states.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The highest round that a leader may use.
    pub rounds: u32,
    /// The maximum number of instances in the log.
    pub instances: u64,
    /// The maximum number of instances that a primary has open at a time. An instance is open while
    /// its decree is proposed but not yet known to be chosen.
    pub window: u64,
    /// The maximum number of commands that wait for room in the window.
    pub waiting: usize,
    /// The maximum number of unanswered requests of one client.
    pub client_window: u64,
    /// The number of instances for which leaders remember a client. Leaders remember a client for
    /// this many instances after its last command, and an answer for this many instances after the
    /// answered command. A fast cluster remembers both for 30 seconds, if this is longer.
    ///
    /// The lease also bounds the number of clients, and the number of answers of
    /// all clients together. It decides which commands are applied, so it must be the same at every
    /// leader and must never change.
    pub lease: u64,
    /// The maximum size of all replies that leaders remember for repeated requests, in bytes. If
    /// the replies exceed the limit, the oldest replies are dropped first. The limit must be at
    /// least 32 KiB, the maximum size of one reply, so that a waiting client gets its reply. It
    /// decides which replies clients get, so it must be the same at every leader and must never
    /// change.
    pub reply_bytes: u64,
    /// A leader makes a snapshot after this many bytes of decrees. Between two snapshots, members
    /// keep up to twice this many bytes of the log in memory, and acceptors also keep them on disk.
    pub snapshot: u64,
    /// A page of votes or of chosen decrees ends once it has this many bytes.
    pub page: usize,
    /// The maximum size of the decrees that are proposed in one message, in bytes. A longer decree
    /// gets a message of its own.
    #[doc(alias = "batch")]
    pub run: usize,
    /// The maximum number of pages of votes that a candidate requests from an acceptor at a time.
    pub pages: u32,
    /// The maximum size of the decrees that are resent at a time to a member that has missed them,
    /// in bytes. With the last of these decrees, the total size may exceed the limit.
    pub resend: usize,
    /// The maximum number of spans of missed instances that an acceptor asks for at a heartbeat.
    /// The answer to each span has up to [`resend`](Self::resend) bytes.
    pub missed: usize,
    /// The number of consecutive resend timeouts without progress after which a leader steps down,
    /// because it is evidently not reaching a quorum. For a primary, progress means that its oldest
    /// proposal is decided. For a candidate, progress means a new page of votes.
    pub patience: u32,
    /// The maximum number of times that the longest election timeout is doubled. Each consecutive
    /// failed campaign doubles the timeout once.
    pub backoff: u32,
}

impl Limits {
    /// The maximum size of the decrees that are on their way to a member that catches up, in bytes.
    #[doc(hidden)]
    pub fn under_way(&self) -> usize {
        self.resend.max(1).saturating_mul(ANSWERS_UNDER_WAY)
    }

    /// The maximum memory for the sessions of all clients, in bytes: 640 times
    /// [`lease`](Self::lease), plus [`reply_bytes`](Self::reply_bytes).
    pub fn session_bytes(&self) -> u64 {
        self.lease.saturating_mul(REMEMBERED as u64).saturating_add(self.reply_bytes)
    }
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            rounds: u32::MAX,
            instances: u64::MAX,
            window: 4096,
            waiting: 8192,
            client_window: 4096,
            lease: 1 << 18,
            reply_bytes: 32 << 20,
            snapshot: 8 << 20,
            page: PAGE,
            run: PAGE,
            pages: 64,
            resend: 256 * 1024,
            missed: 4,
            patience: 10,
            backoff: 6,
        }
    }
}
