//! Packet processing of the encrypted link: splits a container's frame into the packets that are
//! encrypted, and turns decrypted packets into frames again.
//!
//! Everything here is a pure function of bytes, or a value that reuses its memory between batches.
//! No input may cause a panic: it was written by containers, or by nodes that may be compromised.

mod bytes;
pub mod checksum;
mod claims;
mod coalesce;
mod cut;
mod ecn;
mod flow;
mod frame;
mod hash;
mod outer;
mod segment;
mod tcp;
mod vnet;

pub use claims::{Claims, Destination, claims, destination};
pub use coalesce::{Coalescer, Output};
pub use ecn::{CongestionLost, Ecn, leave_tunnel};
pub use flow::Merging;
pub use frame::BadFrame;
pub use hash::flow_hash;
pub use outer::{NotVxlan, Outer, Received, receive};
pub use segment::Segments;
pub use vnet::{Gso, GsoKind, Partial, VnetHeader};
