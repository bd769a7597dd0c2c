//! Tests of the library through its internal interfaces: the journal, the host, clients, and whole clusters, most of
//! them simulated.

// So `crate::host` means the same here as in `src`.
use synod::internals::*;
use synod::*;

mod actors;
mod applications;
mod catch_up;
mod cluster;
mod configs;
mod cursors;
mod custom;
mod cuts;
mod delivery;
mod driver;
mod elections;
mod embedding;
mod fixtures;
mod flaky_disks;
mod fuzz;
mod health;
mod hosted;
mod hosts;
mod journal;
mod large_commands;
mod linear;
mod links;
mod members;
mod memory;
mod messages;
mod overload;
mod peers;
mod primary;
mod quiet;
mod recording;
mod recovery;
mod references;
mod returns;
mod script;
mod setups;
mod shares;
mod simulation;
mod slow_machines;
mod snapshots;
mod speed;
mod stalls;
mod stories;
mod synced;
mod unlike;
mod versions;
