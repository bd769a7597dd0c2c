//! Lets a simulation take rare branches on purpose, as FoundationDB's `BUGGIFY` does.
//!
//! A simulated load is too light to fill a buffer of megabytes, and a simulated thread is never late. So the code
//! names the [`Site`]s at which it can do the unusual thing: use the tiny value of a [`Limit`], or take a rare branch
//! [now and then](super::Environment::happens). Each simulated run switches some sites on, for all members and clients.
//!
//! A site changes only what a correct cluster must tolerate, and must leave it able to serve.
//!
//! **Architecture invariant: no site is on where real members and clients run.** Only [`Buggify::of`] switches a site
//! on, and `tests/program/house.rs` allows that call only in the simulator and in tests.

use std::fmt;

/// Defines [`Site`] and [`Site::ALL`] from one list.
macro_rules! sites {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A place in the code that can take a rare branch on purpose.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Site {
            $($(#[$doc])* $name,)*
        }

        impl Site {
            pub const ALL: &[Site] = &[$(Site::$name,)*];
        }
    };
}

// Those of the protocol come first, up to `LogSlack`.
sites! {
    /// New and resent proposals go in short blocks.
    ShortBlocks,
    /// Promises and chosen decrees go in short pages, and a candidate asks for few at a time.
    ShortPages,
    /// A member that has missed decrees gets few at a time.
    ShortResends,
    /// An acceptor examines few votes at a heartbeat, and asks for few.
    ShortAudits,
    /// Few trimmed decrees are deleted in one step.
    ShortTrims,
    /// A primary refuses reads while a few are unanswered.
    FewReads,
    /// A primary answers one read in a step.
    OneReadPerStep,
    /// A follower remembers one local read.
    OneLocalRead,
    /// A leader keeps few decrees that lie beyond a gap.
    FewEarlyDecrees,
    /// A primary has few bytes of open proposals.
    FewOpenBytes,
    /// A leader refuses commands while a few large ones are unanswered.
    FewPendingBytes,
    /// A leader keeps little of the log before its last snapshot.
    ShortKeptLog,
    /// A short log counts as too long for the memory.
    LogSlack,

    /// A turn commits after a few messages.
    SmallOutbox,
    /// The state machine's time in a turn is over after a few commands.
    ShortSlices,
    /// A client may ask few questions in a turn.
    FewQuestions,
    /// Only one client gets wide frames.
    OneWideClient,
    /// The host passes on no more commands than the leader's window has instances, and few reads.
    NarrowWindow,
    /// The host's window in bytes begins small, and begins again often.
    SmallByteWindow,
    /// Few requests can wait at the host, and only briefly.
    ShortQueue,
    /// Clients state no timeouts, like older ones, and a waiting request soon counts as abandoned.
    EarlyAbandonment,
    /// A machine may open few sessions in a period.
    FewOpens,
    /// A follower waits for its own acceptor only until the next heartbeat.
    HastyFollowers,
    /// A primary remembers one range of votes for each acceptor.
    OneVoteRange,
    /// Few chosen bytes wait for their announcement.
    EarlyAnnouncements,
    /// Few proposed bytes wait for the slower acceptors.
    EarlyProposals,
    /// Few batches are joined.
    ShortJoins,
    /// A local read is repeated before its answer can have arrived, and abandoned orders are dropped often.
    HastyReaders,
    /// Few replies are delayed after a panic.
    FewDelayedReplies,
    /// Leaders compare their digests often.
    FrequentDigests,

    /// A background thread ends some turns late.
    LateThreads,
    /// A segment of a journal counts as full after a few batches.
    ShortSegments,
    /// The next segment is a hole after short batches too.
    SparseSegments,
    /// Every other segment is not prepared in advance.
    LateSegments,
    /// A segment is filled with zeros in several steps.
    SlowFilling,
    /// Each record gets an entry of its own.
    OneRecordPerEntry,
    /// Each entry gets a batch of its own.
    OneEntryPerBatch,
    /// A small state gets increments too.
    SmallIncrements,
    /// A short increment has several chunks.
    ShortChunks,
    /// A full snapshot follows an increment before it is due.
    EarlyCompactions,
    /// A checkpoint is not written.
    LostCheckpoints,
    /// A leader keeps the history of one change of members.
    OneHistory,
    /// A leader has one snapshot for backups.
    OneBackup,
    /// A snapshot is saved and read in short parts, and is synced in between.
    ShortSnapshotParts,
    /// A snapshot is copied in short pieces.
    ShortTransfers,
    /// Some compactions fail, and a snapshot that could not be written is soon tried again.
    EarlySnapshotRetries,
    /// The first attempt to restore a fetched snapshot fails.
    FailedRestores,
    /// A recording has short blocks and entries.
    ShortRecordings,

    /// A client retries before an answer can have arrived.
    HastyRetries,
    /// The system refuses to send a client's frame, or has no room for it.
    RefusedSends,
    /// An idle session gives up its lease at once.
    ShortIdleness,
}

const _: () = assert!(Site::ALL.len() <= u64::BITS as usize);

impl Site {
    /// Returns true if the site changes the [settings](synod_paxos::Setup) of the protocol. Recordings do not name
    /// these, so a replay would take other steps.
    pub fn is_of_protocol(self) -> bool {
        self as u8 <= Site::LogSlack as u8
    }

    /// Returns true if the site limits what one round trip or one sync achieves, or costs time for each byte of the
    /// state. With megabytes to move, a correct cluster would then seem to stand still.
    pub fn needs_light_load(self) -> bool {
        matches!(
            self,
            Site::ShortPages
                | Site::ShortResends
                | Site::ShortAudits
                | Site::ShortTrims
                | Site::FewOpenBytes
                | Site::FrequentDigests
                | Site::OneRecordPerEntry
                | Site::OneEntryPerBatch
                | Site::SmallOutbox
                | Site::ShortSnapshotParts
                | Site::ShortTransfers
        )
    }
}

/// A bound with a tiny value, which holds in place of the usual one while a site is on.
#[derive(Clone, Copy, Debug)]
pub struct Limit<T = usize> {
    pub usual: T,
    site: Site,
    tiny: T,
}

impl<T> Limit<T> {
    pub const fn new(usual: T, site: Site, tiny: T) -> Self {
        Limit { usual, site, tiny }
    }
}

/// The sites that are on. By default, none is.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Buggify {
    /// One bit for each site.
    sites: u64,
}

impl Buggify {
    pub const NONE: Buggify = Buggify { sites: 0 };

    /// Switches these sites on.
    pub fn of(sites: impl IntoIterator<Item = Site>) -> Self {
        Buggify { sites: sites.into_iter().fold(0, |bits, site| bits | 1 << site as u8) }
    }

    #[inline]
    pub fn has(self, site: Site) -> bool {
        self.sites & 1 << site as u8 != 0
    }

    /// Returns the value of a limit that holds under these sites.
    #[inline]
    pub fn limit<T>(self, limit: Limit<T>) -> T {
        if self.has(limit.site) { limit.tiny } else { limit.usual }
    }

    pub fn sites(self) -> impl Iterator<Item = Site> {
        Site::ALL.iter().copied().filter(move |site| self.has(*site))
    }
}

impl fmt::Debug for Buggify {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.sites()).finish()
    }
}
