//! Tests of the container runtime with the real kernel. Every test has its own directories and IDs,
//! and cleans up even if it fails. Root file systems are made of /bin/busybox.

mod adopt;
mod ask;
mod attach;
mod confine;
mod crash;
mod exec;
mod files;
mod lab;
mod layers;
mod life;
mod old_kernel;
mod ports;
mod proc_mounts;
mod speed;
mod volumes;

/// The program that stands for `weft`.
const HELPER: &str = env!("CARGO_BIN_EXE_weft-container-helper");
