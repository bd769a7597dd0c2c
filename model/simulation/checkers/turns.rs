//! Checks that a role keeps its invariants and its bounds, and that it rests when it has nothing to do.

use std::collections::BTreeMap;

use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::endpoint::{Carriage, Place, Sent};
use crate::model::simulation::cluster::turn::Turn;
use crate::model::simulation::failure::{Failure, fail};

/// The maximum number of turns in a row that handle no datagram, and leave something due.
const MAX_SPINS: u32 = 1000;

/// With more datagrams in flight, each message would cause further ones, and the run would never end.
const MAX_IN_FLIGHT: usize = 50_000;

/// The same if commands take several datagrams. An acceptor that is behind then gets its votes again with each
/// heartbeat, until all fragments of one arrive.
const MAX_FRAGMENTS_IN_FLIGHT: usize = 4 * MAX_IN_FLIGHT;

#[derive(Debug)]
pub struct TurnChecker {
    spins: BTreeMap<Place, u32>,
    has_fragments: bool,
    /// The highest number of datagrams that were in flight at the same time.
    pub peak_in_flight: usize,
}

impl TurnChecker {
    pub(super) fn new(cluster: &Cluster, largest_command: usize) -> Self {
        let has_fragments = largest_command > cluster.settings.network.mtu;
        TurnChecker { spins: BTreeMap::new(), has_fragments, peak_in_flight: 0 }
    }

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
        // A turn may wait only for its own disk.
        if let Some(running) = &role.running
            && !running.endpoint.waited().is_zero()
        {
            fail!("a turn has waited {:?} to send", running.endpoint.waited());
        }
        let is_readable = |sent: &Sent| matches!(sent.by, Carriage::Plain);
        if cluster.settings.encrypted_from == Some(0) && cluster.sending().iter().any(is_readable) {
            fail!("{} sends a readable datagram, although all keys are encrypted", role.party);
        }
        let is_to_role = |sent: &&Sent| cluster.listed_roles().any(|role| role.place == sent.to);
        if cluster.settings.begins_with_quic()
            && cluster.sending().iter().filter(is_to_role).any(is_readable)
        {
            fail!("{} sends a readable datagram to a member, in version 8", role.party);
        }
        self.peak_in_flight = self.peak_in_flight.max(cluster.in_flight());
        let max = if self.has_fragments { MAX_FRAGMENTS_IN_FLIGHT } else { MAX_IN_FLIGHT };
        if self.peak_in_flight > max {
            fail!("{max} datagrams are under way: they are ever more");
        }
        turn.invariants.map_err(|words| Failure::new(format!("at {}, {words}", role.party)))
    }
}
