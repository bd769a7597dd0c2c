//! Mutants outside the protocol. Each mutant has one fault in a disk, the network, a clock, or the code around an
//! actor. Some of the mutants' faults once existed in this project, and the others are mistakes that are easy to make.
//! Only simulated members can have faults that lie outside the protocol.

use super::repeatable::Repeatable;
use crate::model::lab::chaos::plan::Mistake;

/// A fault that lies outside the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShellFault {
    /// The state machine trusts a length field inside a command without checking it.
    LengthBelieved,
    /// A journal writes entries that are too long for the journal to read back.
    EntryLimit,
    /// The other members do not notice this operator's mistake.
    Unnoticed(Mistake),
    /// The start of a member does not make its journals older.
    StartUnmarked,
    /// Votes without decrees also count for all earlier proposals.
    VotesForUnseen,
    /// The lock of a data directory does not prevent a second process from starting.
    StartedTwice,
    /// Clients derive their ids from a clock, so two clients may get the same id.
    WeakNames,
    /// Leaders do not learn about the campaigns of other leaders.
    SilentCandidates,
    /// An acceptor does not ask for log entries that it has missed.
    NoFillingUp,
    /// Members do not tell each other how slow their disks are.
    ConstantPatience,
    /// A member sends messages before it has synced the batch of records on which the messages depend. The journal
    /// saves each batch only together with the next batch.
    SentBeforeSync,
    WrongFileSynced,
    FailedSyncIgnored,
    FailedWriteIgnored,
    FolderNotSynced,
    /// The journal's reader drops the last entry.
    SegmentCut,
    /// A member sets no timers when it starts.
    TimerLost,
    WrongClient,
    UnboundedQueue,
    /// A leader does not tell clients that it cannot write a snapshot for a backup.
    FailureUntold,
    /// A snapshot cannot be read any more while another leader fetches it.
    FetchedRemoved,
    /// Leaders do not compare the panics of their state machines.
    PanicsUncompared,
    /// A leader applies all the commands that it knows in one step.
    UnboundedSteps,
    /// A role sends nothing while its turn is held up.
    NoKeepAlive,
    /// No probe is answered, so a cursor never goes back.
    ProbesLost,
    /// The host drops all messages of this kind.
    Withheld(Repeatable),
    /// At a port that both roles share, only the acceptor gets the frames that name no role.
    GossipUndivided,
    /// A member admits whoever has the key of some certificate.
    AnyCertificate,
    /// A member sends only to the address at which it expects a peer.
    CallsIgnored,
    /// The host repeats the replies that are on their way.
    #[cfg_attr(not(test), allow(dead_code))]
    RepeatsUnderway,
    /// A leader takes no turn while its reader visits the acceptor.
    #[cfg_attr(not(test), allow(dead_code))]
    HeldInVisit,
}

#[derive(Debug)]
pub struct ShellMutant {
    pub name: &'static str,
    pub words: &'static str,
    pub fault: ShellFault,
}

const fn mutant(name: &'static str, words: &'static str, fault: ShellFault) -> ShellMutant {
    ShellMutant { name, words, fault }
}

pub static SHELL_MUTANTS: &[ShellMutant] = &[
    mutant(
        "length-believed",
        "a state machine allocates what a command says, without comparing it with what is there",
        ShellFault::LengthBelieved,
    ),
    mutant(
        "entry-limit",
        "a journal writes, and acknowledges, entries that are too long to be read",
        ShellFault::EntryLimit,
    ),
    mutant(
        "members-reordered",
        "the order of the members is not part of a cluster's identity",
        ShellFault::Unnoticed(Mistake::Reordered),
    ),
    mutant(
        "members-added",
        "the number of the members is not part of a cluster's identity",
        ShellFault::Unnoticed(Mistake::Grown),
    ),
    mutant(
        "members-removed",
        "a member that is missing in the file is not missed",
        ShellFault::Unnoticed(Mistake::Shrunk),
    ),
    mutant(
        "quorums-changed",
        "the quorums are not part of a cluster's identity",
        ShellFault::Unnoticed(Mistake::OtherQuorums),
    ),
    mutant(
        "journal-gone-back",
        "an older copy of a disk takes part at once, without asking others",
        ShellFault::Unnoticed(Mistake::OlderCopy),
    ),
    mutant(
        "half-second-start",
        "a new journal takes part at once, without asking others if there was another",
        ShellFault::Unnoticed(Mistake::MadeAnew),
    ),
    mutant(
        "start-unmarked",
        "a start does not make a journal older, so a copy from before it passes for the journal",
        ShellFault::StartUnmarked,
    ),
    mutant(
        "votes-for-unseen",
        "a vote also counts for earlier blocks, which the acceptor has never seen",
        ShellFault::VotesForUnseen,
    ),
    mutant("started-twice", "two processes use one data directory", ShellFault::StartedTwice),
    mutant("weak-names", "two clients draw one name", ShellFault::WeakNames),
    mutant(
        "silent-candidates",
        "leaders do not hear of a candidate, and campaign against it",
        ShellFault::SilentCandidates,
    ),
    mutant(
        "no-filling-up",
        "an acceptor that was down does not ask for what it has missed",
        ShellFault::NoFillingUp,
    ),
    mutant(
        "constant-patience",
        "leaders wait as long for slow disks as for fast ones",
        ShellFault::ConstantPatience,
    ),
    mutant("send-before-sync", "a vote is told before it is on disk", ShellFault::SentBeforeSync),
    mutant(
        "wrong-file-synced",
        "a sync concerns another file than the one that was written",
        ShellFault::WrongFileSynced,
    ),
    mutant(
        "failed-sync-ignored",
        "a node goes on after a sync has failed",
        ShellFault::FailedSyncIgnored,
    ),
    mutant(
        "failed-write-ignored",
        "a node goes on after a write has failed",
        ShellFault::FailedWriteIgnored,
    ),
    mutant(
        "folder-not-synced",
        "a file is renamed, and its folder is not synced",
        ShellFault::FolderNotSynced,
    ),
    mutant(
        "segment-cut-too-early",
        "the last entries of a journal are taken for the rest of an unfinished batch",
        ShellFault::SegmentCut,
    ),
    mutant(
        "timer-lost-on-restart",
        "a leader that starts waits for no heartbeat",
        ShellFault::TimerLost,
    ),
    mutant("wrong-client", "a reply goes to another client", ShellFault::WrongClient),
    mutant(
        "unbounded-queue",
        "the queue between socket and actor grows for as long as the actor is slow",
        ShellFault::UnboundedQueue,
    ),
    mutant(
        "failure-untold",
        "a leader that cannot write a snapshot tells clients to wait for their backup",
        ShellFault::FailureUntold,
    ),
    mutant(
        "fetched-removed",
        "a snapshot is deleted while another leader fetches it",
        ShellFault::FetchedRemoved,
    ),
    mutant(
        "other-cluster",
        "the id of a cluster is not part of its identity",
        ShellFault::Unnoticed(Mistake::OtherCluster),
    ),
    mutant(
        "other-machine",
        "the name of the state machine is not compared",
        ShellFault::Unnoticed(Mistake::OtherMachine),
    ),
    mutant(
        "panics-uncompared",
        "a leader goes on serving although only its own state machine has panicked",
        ShellFault::PanicsUncompared,
    ),
    mutant(
        "unbounded-steps",
        "a leader applies all the commands that it knows, before it answers any",
        ShellFault::UnboundedSteps,
    ),
    mutant(
        "no-keep-alive",
        "a primary sends no heartbeats during a long command",
        ShellFault::NoKeepAlive,
    ),
    mutant(
        "probes-lost",
        "what the network has lost counts as on its way for ever, and is never repeated",
        ShellFault::ProbesLost,
    ),
    mutant(
        "questions-withheld",
        "a host drops its leader's requests to catch up",
        ShellFault::Withheld(Repeatable::Question),
    ),
    mutant(
        "gossip-undivided",
        "a leader that shares its acceptor's port gets no frame that names no role",
        ShellFault::GossipUndivided,
    ),
    mutant(
        "any-certificate",
        "a member admits a certificate that its authority has not issued",
        ShellFault::AnyCertificate,
    ),
    mutant(
        "calls-ignored",
        "a member that only can dial is not answered on the connection that it has opened",
        ShellFault::CallsIgnored,
    ),
];
