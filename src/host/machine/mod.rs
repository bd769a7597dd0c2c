//! The services around a leader's state machine.
//!
//! | module | contents |
//! | --- | --- |
//! | [`snapshots`] | writes, fetches and serves snapshots |
//! | [`submitter`] | the commands that a primary proposes by itself |
//! | [`readers`] | gives views of the state to the program around the member |
//! | [`divergence`], [`digests`] | compare the panics and the states of the leaders |
//! | [`lag`] | how far the state is behind the primary's |

pub mod digests;
pub mod divergence;
pub mod lag;
pub mod readers;
pub mod snapshots;
pub mod submitter;
