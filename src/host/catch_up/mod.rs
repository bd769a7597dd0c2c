//! Lets a leader that lags catch up at the rate of its link.
//!
//! In the protocol, the leader asks a peer for the log, gets an **answer** of a few pages, and then asks for the rest. So
//! it would wait for a round trip after each answer.
//!
//! | module | side | contents |
//! | --- | --- | --- |
//! | [`answers`] | the peer | sends the next answers before they are asked for |
//! | [`early_pages`] | the leader that lags | holds the pages that the protocol cannot take yet |

pub mod answers;
pub mod early_pages;
