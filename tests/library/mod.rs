//! Tests of the library that use its internal interfaces: the protocol, the checks, the proof, the journal, the host,
//! clusters and clients.

mod actors;
mod applications;
mod cluster;
pub(crate) mod common;
mod config;
mod custom;
mod cuts;
mod driver;
mod elections;
mod engine;
mod explorer;
mod fuzz;
mod health;
mod host;
pub(crate) mod hosted;
mod journal;
mod lessons;
mod linear;
mod members;
mod memory;
mod model;
mod paper;
mod primary;
mod proof;
mod recording;
mod recovery;
mod refinement;
mod script;
mod shares;
mod simulation;
mod snapshots;
mod speed;
mod stalls;
mod unlike;
mod versions;
