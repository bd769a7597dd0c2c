//! The sockets of clients. The cluster carries their datagrams, and tells its owner when it is a client's turn.

use super::agenda::Due;
use super::endpoint::{Arrival, Endpoint, Place};
use super::environment::{Disks, Time, VirtualClock, environment};
use super::keys::Holder;
use super::{Cluster, Event};
use crate::client::net::Net;
use crate::config::ClusterConfig;
use crate::env::Environment;
use crate::model::simulation::mutants::ShellFault;

/// A client's socket, with the clock of its machine.
#[derive(Clone, Debug)]
pub struct Socket {
    pub place: Place,
    pub endpoint: Endpoint,
    pub clock: VirtualClock,
    pub environment: Environment,
}

impl Socket {
    /// Returns the product's side of this socket, for a client with this file.
    pub fn net(&self, config: &ClusterConfig) -> Net {
        Net::over(Box::new(self.endpoint.clone()), config, self.environment.clone())
    }
}

#[derive(Debug)]
pub(super) struct Slot {
    pub(super) socket: Socket,
    holder: Holder,
    wakes_at: Option<Time>,
}

impl Cluster {
    /// Opens a socket for a client, whose first turn is now.
    pub fn connect(&mut self, holder: Holder) -> Socket {
        let clock = VirtualClock::default();
        clock.set(self.now);
        let endpoint = match holder {
            Holder::Administrator => Endpoint::new(&clock, &self.topology.with_aliases(), holder),
            _ => Endpoint::new(&clock, &self.topology, holder),
        };
        let is_weak = self.variant.fault == Some(ShellFault::WeakNames);
        let seed = if is_weak { 0 } else { self.random.u64(..) };
        let environment =
            environment(&clock, seed, &Disks::default()).under_test(self.settings.buggify);
        let place = self.roles.len() + self.clients.len();
        let socket = Socket { place, endpoint, clock, environment };
        self.clients.push(Slot { socket: socket.clone(), holder, wakes_at: None });
        self.wake_client(place, self.now);
        socket
    }

    /// Returns true if the members accept the key or the certificate of the client at this place.
    pub(super) fn accepts_client(&self, place: Place) -> bool {
        self.clients[place - self.roles.len()].holder.may_read()
    }

    /// Plans a turn of a client, unless an earlier one is planned.
    pub fn wake_client(&mut self, place: Place, at: Time) {
        let slot = &mut self.clients[place - self.roles.len()];
        if slot.wakes_at.is_none_or(|planned| at < planned) {
            slot.wakes_at = Some(at);
            self.agenda.add(at, Due::Turn(place));
        }
    }

    pub(super) fn deliver_to_client(&mut self, place: Place, arrival: Arrival) {
        // A mutant sends answers to places at which there is nobody.
        if let Some(slot) = self.clients.get(place - self.roles.len()) {
            slot.socket.endpoint.bring(arrival);
            self.wake_client(place, self.now);
        }
    }

    pub(super) fn begin_client_turn(&mut self, place: Place) {
        let slot = &mut self.clients[place - self.roles.len()];
        if slot.wakes_at.take_if(|at| *at == self.now).is_some() {
            slot.socket.clock.set(self.now);
            self.events.push_back(Event::Client(place));
        }
    }

    /// Sends what a client has sent in its turn. Its next turn is at `next`, or when a datagram arrives.
    pub fn end_client_turn(&mut self, place: Place, next: Option<Time>) {
        let endpoint = self.clients[place - self.roles.len()].socket.endpoint.clone();
        self.carry(place, &endpoint, self.now, endpoint.take_sent());
        if let Some(next) = next {
            // Time must pass, or a client that is due again would stop the run.
            self.wake_client(place, next.max(self.now + Time::from_nanos(1)));
        }
    }
}
