//! Tests of the data plane on the real kernel, in temporary network namespaces. They need root.
#![allow(clippy::unwrap_used, reason = "what cannot be built or asked is a failed test")]

mod bridge;
mod cost;
mod egress;
mod encrypted;
mod lab;
mod life;
mod on_demand;
mod ovs;
mod parent;
mod publish;
mod reach;
mod silent;
#[path = "../../wireguard/tests/link/space.rs"]
mod space;
mod underlay;
mod vip;
