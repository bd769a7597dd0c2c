//! The parties that send and receive datagrams.

use std::fmt;

use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use synod_paxos::epoch::actor_id::{id_of, number_of};
use synod_paxos::{AcceptorId, LeaderId};

/// The kind of a role: leader or acceptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleKind {
    /// The role proposes commands, and applies the chosen commands.
    Leader,
    /// The role votes for proposals.
    Acceptor,
}

impl RoleKind {
    /// The name of the role, "leader" or "acceptor", which is also the name of its folder.
    pub fn name(self) -> &'static str {
        match self {
            RoleKind::Leader => "leader",
            RoleKind::Acceptor => "acceptor",
        }
    }

    /// The role with this index among all roles of the same kind.
    pub fn party(self, place: usize) -> Party {
        match self {
            RoleKind::Leader => Party::Leader(LeaderId(place as u16)),
            RoleKind::Acceptor => Party::Acceptor(AcceptorId(place as u8)),
        }
    }
}

pub const ROLE_KINDS: [RoleKind; 2] = [RoleKind::Leader, RoleKind::Acceptor];

/// The sender or addressee of a datagram.
///
/// A role of a member is identified by its place: a founder has its index in the configuration file, and a later
/// member gets the first free place. The address of a role does not matter, so a
/// member may move, and a stranger at the old address is not mistaken for the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[doc(alias = "node id")]
pub enum Party {
    /// A client, or any other sender of status requests. Requests contain ids that distinguish clients, and each answer
    /// goes to the address that sent the request.
    Client,
    /// A leader, by its index among the leaders.
    Leader(LeaderId),
    /// An acceptor, by its index among the acceptors.
    Acceptor(AcceptorId),
}

/// The size of a party in a header, in bytes. A party consists of its role and its index (u16, little-endian).
pub(crate) const PARTY: usize = 3;

/// The bit that is set in the actor ids of members. The ids of IPv4 addresses have only 48 bits, and the ids of IPv6
/// addresses have bit 63 set.
const MEMBER: u64 = 1 << 62;

/// The highest [channel](crate::net::local). The actor id of a client has its channel in the bits from 48 on.
pub const MAX_CHANNEL: u16 = (1 << 14) - 1;
const CHANNEL_SHIFT: u32 = 48;

/// Returns the actor id of the client that has this channel at this address.
pub fn on_channel(address: Id, channel: u16) -> Id {
    id_of(number_of(address) | u64::from(channel & MAX_CHANNEL) << CHANNEL_SHIFT)
}

pub fn channel_of(id: Id) -> u16 {
    (number_of(id) >> CHANNEL_SHIFT) as u16 & MAX_CHANNEL
}

pub fn without_channel(id: Id) -> Id {
    id_of(number_of(id) & !(u64::from(MAX_CHANNEL) << CHANNEL_SHIFT))
}

impl Party {
    /// The actor id for a member's role, which is the same at every node. Returns `None` for clients, because their
    /// actor ids contain their addresses.
    pub fn id(self) -> Option<Id> {
        let [role, low, high] = self.encode();
        let place = u64::from(u16::from_le_bytes([low, high]));
        (self != Party::Client).then(|| id_of(MEMBER | u64::from(role) << 16 | place))
    }

    /// The place among the roles of the same kind.
    pub fn place(self) -> u16 {
        let [_, low, high] = self.encode();
        u16::from_le_bytes([low, high])
    }

    pub fn of(id: Id) -> Self {
        let bits = number_of(id);
        if bits >> 62 != 1 {
            return Party::Client;
        }
        let [low, high, role, ..] = bits.to_le_bytes();
        Party::decode([role, low, high]).unwrap_or(Party::Client)
    }

    pub(crate) fn encode(self) -> [u8; PARTY] {
        let (role, place) = match self {
            Party::Client => (0, 0),
            Party::Leader(leader) => (1, leader.0),
            Party::Acceptor(acceptor) => (2, u16::from(acceptor.0)),
        };
        let [low, high] = place.to_le_bytes();
        [role, low, high]
    }

    pub(crate) fn decode([role, low, high]: [u8; PARTY]) -> Option<Self> {
        let place = u16::from_le_bytes([low, high]);
        match role {
            0 if place == 0 => Some(Party::Client),
            1 => Some(Party::Leader(LeaderId(place))),
            2 => Some(Party::Acceptor(AcceptorId(place.try_into().ok()?))),
            _ => None,
        }
    }
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Party::Client => f.write_str("a client"),
            Party::Leader(leader) => leader.fmt(f),
            Party::Acceptor(acceptor) => acceptor.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddrV4;

    use super::*;

    #[test]
    fn ids_and_bytes_identify_a_party() {
        let leaders = (0..=u16::MAX).map(|place| Party::Leader(LeaderId(place)));
        let acceptors = (0..=u8::MAX).map(|place| Party::Acceptor(AcceptorId(place)));
        for party in leaders.chain(acceptors) {
            assert_eq!(Party::decode(party.encode()), Some(party));
            assert_eq!(Party::of(party.id().unwrap()), party);
        }
        assert_eq!((Party::Client.id(), Party::decode([0, 0, 0])), (None, Some(Party::Client)));
    }

    #[test]
    fn invalid_parties_are_refused_and_no_address_is_a_member() {
        for bytes in [[0, 1, 0], [2, 0, 1], [3, 0, 0], [255, 255, 255]] {
            assert_eq!(Party::decode(bytes), None);
        }
        let last = Id::from(SocketAddrV4::new([255; 4].into(), u16::MAX));
        for id in [last, Id::from(0), id_of(1 << 63), id_of(u64::MAX)] {
            assert_eq!(Party::of(id), Party::Client);
        }
    }
}
