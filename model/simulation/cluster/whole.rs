//! Carries whole frames, for clusters without QUIC.
//!
//! QUIC repairs most losses, and hides all repetitions. Here the links lose, repeat and reorder the frames themselves, as the
//! networks do with which the protocol is checked. It is also twice as fast.

use super::Cluster;
use super::agenda::Due;
use super::endpoint::{Carriage, Endpoint, Place, Sent};
use super::environment::Time;
use crate::net::quic::{Addressee, Class, Ticket};
use crate::wire::SMALL_FRAME;
use crate::wire::datagram::Datagram;
use crate::wire::keys::Key;

#[derive(Debug)]
pub(super) struct WholeFrame {
    frame: Datagram,
    /// The key of the sender. An answer needs none, because its question has had one.
    key: Option<Key>,
    is_answer: bool,
    /// A large frame has its ticket until it arrives.
    _ticket: Option<Ticket>,
}

impl Cluster {
    pub(super) fn send_whole(&mut self, from: Place, endpoint: &Endpoint, sent: Sent, at: Time) {
        let Sent { to, bytes, by: Carriage::Network(addressee, class), .. } = sent else { return };
        self.count_bytes(from, to, bytes.len());
        let ticket = match class {
            Class::Watched(ticket) if bytes.len() > SMALL_FRAME => Some(ticket),
            _ => None,
        };
        for delay in self.links.delays((self.machine_at(from), self.machine_at(to)), 0) {
            let mut bytes = bytes.clone();
            self.links.corrupt(&mut bytes);
            let frame = WholeFrame {
                frame: Datagram::new(self.address_of(from), bytes),
                key: endpoint.own_key(),
                is_answer: matches!(addressee, Addressee::Asker(_)),
                _ticket: ticket.clone(),
            };
            self.agenda.add(at + delay, Due::WholeFrame(to, Box::new(frame)));
        }
    }

    pub(super) fn deliver_whole(&mut self, place: Place, whole: WholeFrame) {
        let WholeFrame { frame, key, is_answer, .. } = whole;
        if !self.fits(place, &frame) {
            return;
        }
        // A frame begins with its checksum.
        self.count_arrival(
            place,
            frame.bytes.first_chunk().map_or(0, |crc| u32::from_le_bytes(*crc)),
        );
        let Some(endpoint) = self.endpoint_at(place) else { return };
        if let Some(frame) = if is_answer { Some(frame) } else { endpoint.admit_whole(frame, key) }
        {
            self.deliver_frame(place, frame);
        }
    }
}
