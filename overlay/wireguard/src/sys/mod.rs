//! Kernel interfaces of the engine: TAP queues, UDP sockets, polling, locks.

mod poller;
mod sockopt;
mod tap;
mod udp;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use poller::{Poller, Wake};
pub use tap::{Tap, VNET_HEADER};
pub use udp::{Received, Sending, Udp};

/// The data is valid after a panic of its holder: under these locks values are only replaced.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
