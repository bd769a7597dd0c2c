//! Tells a slow role from a dead one, so that a cluster has a primary soon, and keeps a good one.
//!
//! Safety rests on nothing here: the protocol is correct whenever a timer fires.
//!
//! | module | contents |
//! | --- | --- |
//! | [`timers`] | the running timers |
//! | [`campaigns`] | the election timeout |
//! | [`disk_latency`] | how long the disks of this member and of the acceptors take |
//! | [`time_slice`] | how long the state machine may work in one turn |
//! | [`keep_alive`] | speaks for a role whose turn is held up |
//! | [`late_heartbeats`] | lets an acceptor speak for a primary whose link is full |
//! | [`silence`] | which acceptors do not answer |
//! | [`handover`], [`packet_loss`], [`reachability`] | when a primary asks another leader to take over |

pub mod campaigns;
pub mod disk_latency;
pub mod handover;
pub mod keep_alive;
pub mod late_heartbeats;
pub mod packet_loss;
pub mod reachability;
pub mod silence;
pub mod time_slice;
pub mod timers;
