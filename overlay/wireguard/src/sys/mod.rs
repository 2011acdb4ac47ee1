//! Kernel interfaces of the engine: TAP queues, UDP sockets, polling.

mod poller;
mod sockopt;
mod tap;
mod udp;

pub use poller::{Poller, Wake};
pub use tap::{Tap, VNET_HEADER};
pub use udp::{Received, Sending, Udp};
