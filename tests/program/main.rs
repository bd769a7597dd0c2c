//! Tests of the program from outside, with real processes, sockets and disks.

mod auth;
mod browser;
mod budget;
mod changes;
mod check;
mod cli;
mod common;
mod gateway;
mod house;
mod ignored;
mod inspect;
mod layers;
mod live;
mod members;
mod monitoring;
mod network;
mod node;
mod offspring;
mod page;
mod prove;
mod readme;
mod recovery;
mod refusals;
mod status;
mod store;
mod systems;
