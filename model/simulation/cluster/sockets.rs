//! The sockets of clients. The cluster carries their datagrams, and tells its owner when it is a client's turn.

use super::agenda::Due;
use super::endpoint::{Endpoint, Place, Sent};
use super::environment::{Disks, Time, VirtualClock, environment};
use super::keys::Holder;
use super::{Cluster, Event};
use crate::client::net::Net;
use crate::config::ClusterConfig;
use crate::env::Environment;
use crate::model::simulation::mutants::ShellFault;
use crate::net::local;
use crate::wire::datagram::Datagram;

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
    /// The leader whose process has this client.
    own_leader: Option<Place>,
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
        self.clients.push(Slot {
            socket: socket.clone(),
            holder,
            own_leader: None,
            wakes_at: None,
        });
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

    pub(super) fn deliver_to_client(&mut self, place: Place, frame: Datagram) {
        // A mutant sends answers to places at which there is nobody.
        if let Some(slot) = self.clients.get(place - self.roles.len()) {
            slot.socket.endpoint.bring(frame);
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

    /// Lets a client use the socket of this leader while that runs. It must have a channel of the leader's local link.
    pub fn embed_client(&mut self, client: Place, leader: Place) {
        self.clients[client - self.roles.len()].own_leader = Some(leader);
    }

    /// Lets the clients in a member's process look for their answers.
    pub(super) fn wake_clients_of(&mut self, member: usize) {
        for index in 0..self.clients.len() {
            if self.clients[index].own_leader.is_some_and(|leader| self.member_at(leader) == member)
            {
                self.wake_client(self.roles.len() + index, self.now);
            }
        }
    }

    /// Sends the frames of a client in the process of this leader.
    fn carry_through(&mut self, leader: Place, all: Vec<Sent>) {
        let Some(endpoint) = self.endpoint_at(leader) else { return };
        let (to_own, to_others): (Vec<Sent>, Vec<Sent>) =
            all.into_iter().partition(|sent| sent.to == self.topology.socket_of(leader));
        for sent in to_own {
            let role = self.role_at(leader);
            // To the client, a frame that is refused is lost.
            let _ =
                role.local_link.send(local::CLIENTS, local::address_of([role.kind]), &sent.bytes);
            self.wake(leader);
        }
        self.carry(leader, &endpoint, self.now, to_others);
    }

    /// Sends what a client has sent in its turn. Its next turn is at `next`, or when a datagram arrives.
    pub fn end_client_turn(&mut self, place: Place, next: Option<Time>) {
        let Slot { socket, own_leader, .. } = &self.clients[place - self.roles.len()];
        let endpoint = socket.endpoint.clone();
        match own_leader
            .filter(|leader| self.role_at(*leader).running.is_some() && !self.is_paused_at(*leader))
        {
            Some(leader) => self.carry_through(leader, endpoint.take_sent()),
            None => self.carry(place, &endpoint, self.now, endpoint.take_sent()),
        }
        if let Some(next) = next {
            // Time must pass, or a client that is due again would stop the run.
            self.wake_client(place, next.max(self.now + Time::from_nanos(1)));
        }
    }
}
