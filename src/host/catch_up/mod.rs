//! Lets a lagging leader catch up as fast as its network link allows. A **leader** is the role that learns and applies
//! the log, whether it is the primary (Raft's leader) or a follower.
//!
//! In the protocol, the lagging leader asks a peer for the log entries that it lacks. It gets an **answer** of a few
//! **pages**, each of which is one message with consecutive entries. Only then does it ask for the rest. Without this
//! module, it would wait for a round trip after each answer.
//!
//! | module | runs on | contents |
//! | --- | --- | --- |
//! | [`answers`] | the peer | sends the next answers before they are asked for |
//! | [`early_pages`] | the lagging leader | holds the pages that arrive before the protocol can accept them |

pub mod answers;
pub mod early_pages;
