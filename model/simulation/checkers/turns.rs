//! Checks that a role keeps its invariants and its bounds, and that it rests when it has nothing to do.

use std::collections::BTreeMap;

use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::endpoint::Place;
use crate::model::simulation::cluster::turn::Turn;
use crate::model::simulation::failure::{Failure, fail};

/// The maximum number of turns in a row that handle no datagram, and leave something due.
const MAX_SPINS: u32 = 1000;

/// With more datagrams in flight, each message would cause further ones, and the run would never end.
const MAX_IN_FLIGHT: usize = 50_000;

#[derive(Debug, Default)]
pub struct TurnChecker {
    spins: BTreeMap<Place, u32>,
    /// The highest number of datagrams that were in flight at the same time.
    pub peak_in_flight: usize,
}

impl TurnChecker {
    pub(super) fn check(&mut self, cluster: &Cluster, turn: &Turn) -> Result<(), Failure> {
        let role = cluster.role_at(turn.place);
        if turn.queued > cluster.settings.queue {
            fail!("{} datagrams wait, which is beyond the bound", turn.queued);
        }
        let replies = role.leader().map_or(0, |leader| leader.executor().sessions().reply_bytes());
        if replies > cluster.config.limits.reply_bytes {
            fail!("{} keeps {replies} bytes of replies, which is beyond the bound", role.party);
        }
        if !turn.has_spun {
            self.spins.remove(&turn.place);
        } else if *self.spins.entry(turn.place).and_modify(|spins| *spins += 1).or_default()
            > MAX_SPINS
        {
            fail!("{} takes turn after turn, and never rests", role.party);
        }
        self.peak_in_flight = self.peak_in_flight.max(cluster.in_flight());
        if self.peak_in_flight > MAX_IN_FLIGHT {
            fail!("{MAX_IN_FLIGHT} datagrams are under way: they are ever more");
        }
        turn.invariants.map_err(|words| Failure::new(format!("at {}, {words}", role.party)))
    }
}
