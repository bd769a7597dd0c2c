//! All checks and experiments. They use the product's own code, and each folder imports only those before it.
//!
//! | folder | contents |
//! | --- | --- |
//! | `checker` | a model checker for any Stateright actors |
//! | `paxos` | the systems, properties and mutants of the protocol |
//! | `explorer` | shows runs as pictures, and continues them step by step |
//! | `lab` | chaos experiments and benchmarks, with real processes |
//! | `simulation` | whole clusters in virtual time |
//! | `commands` | the command line of all this |

#[cfg(feature = "check")]
pub mod checker;
#[cfg(feature = "full")]
pub mod commands;
#[cfg(feature = "check")]
pub mod explorer;
#[cfg(feature = "lab")]
pub mod lab;
#[cfg(feature = "check")]
pub mod paxos;
#[cfg(feature = "full")]
pub mod simulation;
