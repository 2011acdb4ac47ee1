//! Kernel interfaces of the engine: TAP queues, UDP sockets, polling, locks.

mod descriptor;
mod poller;
mod sockopt;
mod tap;
mod udp;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use descriptor::{receive_descriptor, send_descriptor};
pub use poller::{Poller, Wake};
pub use sockopt::limit_unsent;
pub use tap::{Tap, VNET_HEADER};
pub use udp::{Extra, Received, SEGMENTS, SEND_BYTES, Sending, Udp};

/// The data is valid after a panic of its holder: under these locks values are only replaced.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
