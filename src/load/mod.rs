//! Puts load on a running cluster: many clients put values, and the latencies are measured.

#[cfg(feature = "operator")]
mod open_loop;
#[cfg(feature = "operator")]
mod run;

use std::time::Duration;

use synod_machine::kv::TooLong;
use thiserror::Error;

#[cfg(feature = "operator")]
pub use self::open_loop::run_open_loop;
#[cfg(feature = "operator")]
pub use self::run::*;
use crate::client::driver::ClientError;

#[derive(Debug, Error)]
pub enum LoadError {
    /// A client could not be created, or its socket has failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    TooLong(#[from] TooLong),
    #[error("cannot measure latencies: {0}")]
    Histogram(#[from] hdrhistogram::CreationError),
    #[error(
        "no primary has answered within {0:?}, so nothing was asked for; synod status says who is up"
    )]
    NoPrimary(Duration),
    #[error("a client has panicked, which is a fault of synod")]
    Panicked,
}
