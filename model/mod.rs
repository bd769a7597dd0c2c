//! The checks and experiments that need the runtime. Each folder imports only those before it.
//!
//! | folder | contents |
//! | --- | --- |
//! | `lab` | chaos experiments and benchmarks, with real processes |
//! | `simulation` | whole clusters in virtual time |
//! | `commands` | the command line of all checks |
//!
//! The model checker in `checker`, and the systems of the protocol in `paxos`, are crates of their own.

#[cfg(feature = "full")]
pub mod commands;
pub mod lab;
#[cfg(feature = "simulator")]
pub mod simulation;
