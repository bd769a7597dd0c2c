//! A reference stands for decrees that its addressee has already.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use synod_paxos::{Ballot, Batch, Instance};

use super::{Framed, Kind};

/// A [`Batch`] without its decrees.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Reference {
    pub epoch: u32,
    pub ballot: Ballot,
    pub instances: Range<Instance>,
}

impl Reference {
    pub fn of(epoch: u32, batch: &Batch) -> Self {
        Reference { epoch, ballot: batch.ballot, instances: batch.instances() }
    }
}

impl Framed for Reference {
    const KIND: Kind = Kind::References;
}
