//! Tests of the systems, the mutants and the explorer.

mod explorer;
mod lessons;
mod links;
mod live;
mod model;
mod progress;
mod refinement;
