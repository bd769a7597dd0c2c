//! The reason why a run fails.

use std::fmt;
use std::time::Duration;

use synod_paxos::Instance;

/// A property that is violated, and a description of the violation.
pub type Broken = (&'static str, String);

/// The property that is reported for failures that no property of the model covers.
pub const WORKS: &str = "the cluster works";

#[derive(Clone, Debug)]
pub struct Failure {
    /// The virtual time at which the failure was found.
    pub at: Duration,
    pub what: String,
    pub broken: Vec<Broken>,
    pub instance: Option<Instance>,
}

impl Failure {
    pub fn new(what: impl fmt::Display) -> Self {
        let what = what.to_string();
        Failure { at: Duration::ZERO, broken: vec![(WORKS, what.clone())], what, instance: None }
    }

    /// Describes the violation of these properties at one instance.
    pub fn of(instance: Instance, broken: Vec<Broken>) -> Self {
        let first = broken.first().map(|(property, words)| format!("'{property}': {words}"));
        let what = format!("at instance {instance}, {}", first.unwrap_or_default());
        Failure { broken, instance: Some(instance), ..Failure::new(what) }
    }
}

/// Returns a [`Failure`] with this formatted text from the function.
macro_rules! fail {
    ($($words:tt)*) => {
        return Err($crate::model::simulation::failure::Failure::new(format_args!($($words)*)))
    };
}
pub(super) use fail;
