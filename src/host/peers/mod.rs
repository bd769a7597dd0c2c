//! Peers.

pub mod neighbour;
pub mod relays;
