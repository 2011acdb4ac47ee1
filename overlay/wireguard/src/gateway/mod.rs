//! The gateway for devices: WireGuard around plain IP, as stock clients speak it.
//!
//! It is a process of its own, `weft gateway`, which outlives the daemon and exits with its last
//! device. Each device has a TUN interface in the namespace of its router. The filter is part of
//! this process, so it does not depend on the host's nftables.
//!
//! Reading order: `config` is what the daemon sends and gets, `ip` reads packets, `filter` judges
//! them, `limits` bounds the work for handshakes, `peers` is WireGuard, `socket` and `tun` are the
//! kernel's ends, and `process` connects them.

mod config;
mod filter;
#[doc(hidden)]
pub mod fuzzing;
mod ip;
mod limits;
mod peers;
mod process;
mod socket;
mod tun;

pub use config::{Config, Device, DeviceStatus, Grants, SOCKET, Statuses, configure};
pub use process::{VERB, main};
