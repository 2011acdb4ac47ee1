//! Tests of user scenarios on clusters and hosts in network namespaces.
//!
//! All are in one program, because linking takes long.
#![forbid(unsafe_code)]

mod attach;
mod autolock;
mod bad_input;
mod certificates;
mod cluster;
mod containers;
mod demo;
mod disk;
mod docker_api;
mod doctor;
mod encrypted;
mod encrypted_traffic;
mod exercises;
mod grpc;
mod guests;
mod health;
mod images;
mod interop;
mod lab;
mod latency;
mod leave;
mod macvlan;
mod managers;
mod metrics;
mod mtu;
mod names;
mod networks;
mod observe;
mod overlay;
mod partitions;
mod plugins;
mod policies;
mod publish;
mod recovery;
mod removal;
mod restart;
mod root_rotation;
mod run;
mod run_bad_input;
mod run_commands;
mod run_faults;
mod run_files;
mod run_inside;
mod run_options;
mod run_ports;
mod secrets;
mod services;
mod stacks;
mod status;
mod stored;
mod updates;
mod upgrade;
mod vip;
