//! Decides which disks take part, and spreads who the members are.
//!
//! | module | contents |
//! | --- | --- |
//! | [`admission`], [`handshake`] | a role takes part only once its peers have confirmed its journal |
//! | [`gossip`] | spreads the latest epoch |

pub mod admission;
pub mod gossip;
pub mod handshake;
