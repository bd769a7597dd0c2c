//! A client that sends what only a member may send. It has the key of a writer, if there are keys. Some forgers also
//! send frames that have a correct checksum, and cannot be decoded.
//!
//! It checks nothing itself. If a role takes one of its messages, the checkers of messages and of steps fail.

use std::sync::Arc;

use fastrand::Rng;
use synod_paxos::{
    Ballot, Batch, ClientId, Command, Decree, Instance, LeaderId, Message, RequestId, Vote,
};

use crate::membership::party::Party;
use crate::model::simulation::cluster::Cluster;
use crate::model::simulation::cluster::environment::Time;
use crate::model::simulation::cluster::keys::Holder;
use crate::model::simulation::cluster::sockets::Socket;
use crate::model::simulation::failure::Failure;
use crate::model::simulation::random::{millis, one_of};
use crate::wire::me::Me;
use crate::wire::{HEADER, Header, Kind, encode_one, seal};

/// A ballot above all that a run reaches.
const BALLOT: Ballot = Ballot { round: 1 << 20, leader: LeaderId(0) };

#[derive(Debug)]
pub struct Forger {
    pub(super) socket: Socket,
    garbles: bool,
    random: Rng,
    sends_at: Time,
}

impl Forger {
    pub(super) fn new(cluster: &mut Cluster, garbles: bool, random: Rng) -> Self {
        // Whoever has an issued certificate may do all that a member may.
        let holder =
            if cluster.settings.has_certificates { Holder::Forger } else { Holder::Writer };
        Forger { socket: cluster.connect(holder), garbles, random, sends_at: Time::ZERO }
    }

    /// Sends a message if that is due, and returns the time of the next turn. `end` is the end of the log.
    pub(super) fn take_turn(&mut self, cluster: &Cluster, end: Instance) -> Result<Time, Failure> {
        self.socket.endpoint.discard_arrived();
        if cluster.now() < self.sends_at {
            return Ok(self.sends_at);
        }
        self.sends_at = cluster.now() + millis(&mut self.random, 20, 500);
        let roles: Vec<_> = cluster.roles().collect();
        let role = one_of(&mut self.random, &roles);
        let Some(addressee) = role.me() else { return Ok(self.sends_at) };

        // Without keys, nobody can tell a client from the member whose name it takes.
        let poses = cluster.settings.has_keys && self.random.bool();
        let party = if poses { Party::Leader(BALLOT.leader) } else { Party::Client };
        let me = Me::new(party, Arc::new(cluster.config.identity()));
        let message = self.draw(addressee.membership().epoch.number, end);
        let header = me.header(addressee.party(), 0);
        let mut frame = encode_one(header, &message).map_err(Failure::new)?;
        if self.garbles && self.random.bool() {
            frame = self.garble(header, frame);
        }
        self.socket.endpoint.send_to(role.place, &frame);
        Ok(self.sends_at)
    }

    /// Cuts the message of a frame short, and gives the frame any kind.
    fn garble(&mut self, header: Header, mut frame: Vec<u8>) -> Vec<u8> {
        frame.truncate(self.random.usize(HEADER + 1..frame.len()));
        seal(one_of(&mut self.random, &Kind::ALL), header, frame).unwrap_or_default()
    }

    fn draw(&mut self, epoch: u32, end: Instance) -> Message {
        // Some messages need several datagrams.
        let payload = vec![0; one_of(&mut self.random, &[1, 3_000])].into();
        let id = RequestId { client: ClientId::original(u128::MAX), sequence: 0 };
        let decree = Decree::Command(Command { id, acknowledged: 0, payload });
        let message = match self.random.u8(..6) {
            0 => return Message::Request(Command::tick(u64::MAX / 2, end)),
            1 => Message::Prepare { ballot: BALLOT, from: end, pages: 1 },
            2 => Message::Heartbeat { ballot: BALLOT, chosen: end },
            3 => Message::Trimmed { until: end.plus(1_000) },
            4 => Message::Accept(Batch::of(Vote { instance: end, ballot: BALLOT, decree })),
            _ => Message::Chosen {
                first: end,
                decrees: [decree].into_iter().collect(),
                until: end.next(),
            },
        };
        message.in_epoch(epoch)
    }
}
