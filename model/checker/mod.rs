//! A model checker for any Stateright actors. It knows nothing of Paxos.
//!
//! | module | contents |
//! | --- | --- |
//! | [`engine`] | explores the states of actors, one by one or with decision diagrams |
//! | [`actors`] | checks a user's own Stateright model |
//! | [`story`], [`page`] | a run as plain data, and the page that shows it |

pub mod actors;
pub mod engine;
pub mod page;
pub mod story;
