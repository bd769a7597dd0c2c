//! Tells the holder of a member's key what the cluster is. It needs to know only one address.

use serde::{Deserialize, Serialize};

use super::{Framed, Kind};

/// The member that the asker wants to run. The default is that of a client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Asker {
    pub member: String,
    /// The ids of the founder's journals that it has, and that have never taken part.
    pub journals: Vec<u128>,
}

/// Its frames have the header of [nobody](super::Header::NOBODYS), because the asker does not know the cluster's identity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Introduction {
    Ask(Asker),
    Answer {
        /// The cluster's file, with the current members and without any secret.
        config: String,
        /// True if that member is one of several founders, and has had no other journals, for all that the sender knows. This only
        /// spares the asker a start that would be refused: the admission of its disk decides.
        may_found: bool,
    },
}

impl Framed for Introduction {
    const KIND: Kind = Kind::Introduction;
}
