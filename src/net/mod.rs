//! Moves datagrams between sockets and a host.
//!
//! | module | contents |
//! | --- | --- |
//! | [`udp`] | sockets, and the addresses of actors |
//! | [`quic`] | encryption and congestion control on these sockets |
//! | [`pump`] | moves datagrams from the socket to the host, through a bounded queue |
//! | [`shares`], `floods` | queues and buffers that no single sender can fill |
//! | [`waiter`] | a client's wait for a datagram |
//! | [`local`] | the way between the roles and clients of one member |
//! | [`lossy`] | a bad network, for experiments |

mod floods;
pub mod local;
pub mod lossy;
pub mod pump;
pub mod quic;
pub mod shares;
pub mod udp;
pub mod waiter;
