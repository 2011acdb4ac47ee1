//! Chooses free subnets, addresses, ports and VXLAN network identifiers.
//!
//! All functions are pure: they take what is in use, and return a choice or an error. Nothing is
//! remembered between calls.
#![forbid(unsafe_code)]

pub mod address;
pub mod local;
pub mod port;
pub mod route;
pub mod subnet;
pub mod vni;

pub use address::{Pool, Use, choose_address};
pub use local::{AddressPool, choose_local, choose_unique_local, default_pools};
pub use port::choose_port;
pub use route::is_default_route;
pub use subnet::{choose_subnet, overlaps, unique_local};
pub use vni::choose_vni;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{pool} is exhausted: {used} of {size} in use")]
pub struct Exhausted {
    /// Name of the pool for users: a CIDR, or "VNI".
    pub pool: String,
    /// Number in use, including recently released ones.
    pub used: u128,
    /// Total number.
    pub size: u128,
}
