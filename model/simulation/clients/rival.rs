//! A second administrator, whose change competes with one of the first.
//!
//! The rival moves a founder to the addresses that it has already. That closes an epoch, and needs no other machine.

use std::time::Duration;

use crate::client::census::Census;
use crate::client::change::{Change, Changing};
use crate::config::MemberConfig;
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::keys::Holder;
use crate::model::simulation::cluster::sockets::Socket;
use crate::model::simulation::failure::Failure;

const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct Rival {
    pub(super) socket: Socket,
    changing: Changing,
}

impl Rival {
    pub(super) fn new(cluster: &mut Cluster, founder: &MemberConfig) -> Result<Self, Failure> {
        let socket = cluster.connect(Holder::Administrator);
        let config = &cluster.current_config;
        let census = Census::new(config, socket.net(config)).map_err(Failure::new)?;
        Ok(Rival { socket, changing: Changing::new(Change::move_to(founder), census, TIMEOUT) })
    }

    /// Returns the time of the next turn; `None` once the rival has sent its Close, or has given up.
    pub(super) fn take_turn(&mut self) -> Option<Time> {
        loop {
            let result = self.changing.turn(&mut |_| {});
            if !matches!(result, Ok(None)) || self.changing.may_have_begun() {
                return None;
            }
            if !self.socket.endpoint.has_news() {
                return Some(self.socket.clock.until(self.changing.census.sends_at));
            }
        }
    }
}
