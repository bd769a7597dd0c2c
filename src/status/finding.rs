//! What a role finds wrong with itself, or what its application reports.
//!
//! **Architecture invariant: a state in which a role refuses writes or makes no progress is a finding.** The log, `synod
//! status`, the page and the metric `synod_finding` all show the same list, so none of them needs to know the causes.

use serde::{Deserialize, Serialize};

/// The length of a finding's words, and that of its name, in bytes.
const MAX_WORDS: usize = 1000;
const MAX_NAME: usize = 64;

/// The possible states of a cluster, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HealthState {
    /// The cluster serves, all members answer and make progress, and all histories are equal.
    Healthy,
    /// The cluster serves clients, but an operator should look at it.
    Degraded,
    /// The cluster cannot serve clients now.
    Down,
    /// Members contradict each other, for example about the history or about the primary.
    Inconsistent,
}

impl HealthState {
    /// The name of the state, in one word.
    pub fn name(self) -> &'static str {
        match self {
            HealthState::Healthy => "healthy",
            HealthState::Degraded => "degraded",
            HealthState::Down => "down",
            HealthState::Inconsistent => "inconsistent",
        }
    }
}

/// The topics of findings. They travel as text, so that a client can show a finding of a later version.
pub mod topic {
    pub const APPLICATION: &str = "application";
    pub const BEHIND: &str = "behind";
    pub const PRIMARY: &str = "primary";
    pub const SNAPSHOTS: &str = "snapshots";
    pub const STATE: &str = "state";
    pub const STORE: &str = "store";
    pub const WAITS: &str = "waits";
    pub const WRITES: &str = "writes";

    /// Returns the topic with this name, or "member" for one that this version does not know.
    pub fn known(name: &str) -> &'static str {
        let all = [APPLICATION, BEHIND, PRIMARY, SNAPSHOTS, STATE, STORE, WAITS, WRITES];
        all.into_iter().find(|topic| *topic == name).unwrap_or("member")
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleFinding {
    /// A [`topic`].
    pub about: String,
    /// Tells the findings of one topic apart. Unlike the words, it stays the same while the finding lasts.
    pub name: String,
    /// The state that the cluster would have if this were the only finding.
    pub state: HealthState,
    /// What is wrong and what to do. The role's name goes before them.
    pub words: String,
}

impl RoleFinding {
    pub fn new(about: &str, name: &str, state: HealthState, words: String) -> Self {
        let name = one_line(name, MAX_NAME);
        RoleFinding { about: about.to_owned(), name, state, words: one_line(&words, MAX_WORDS) }
    }
}

/// Cuts a text to this length. It may quote a user's data, which must not forge lines of the log or steer a terminal.
fn one_line(text: &str, max_bytes: usize) -> String {
    let start = text.get(..text.floor_char_boundary(max_bytes)).unwrap_or_default();
    start.replace(char::is_control, " ")
}
