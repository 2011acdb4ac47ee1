//! Tests of the replicated store with several managers in one process over an in-memory network.

mod cluster;
mod compaction;
mod damage;
mod disk_space;
mod distance;
mod fencing;
mod limits;
mod members;
mod model;
mod partition;
mod recovery;
mod simulation;
mod slowness;
mod support;
