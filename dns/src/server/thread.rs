//! A thread with its own runtime, which ends with its owner.

use std::io;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// A running thread. Dropping it stops the thread and all tasks on it.
#[derive(Debug)]
pub(super) struct Thread {
    pub(super) runtime: Handle,
    /// Dropping the sender stops the thread.
    _alive: oneshot::Sender<()>,
}

impl Thread {
    /// Fails if the system has no threads left, or no descriptors for the runtime.
    pub(super) fn start() -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (alive, ended) = oneshot::channel::<()>();
        let run = move || {
            // Nothing is ever sent: this returns when the sender is dropped.
            let _ = runtime.block_on(ended);
        };
        std::thread::Builder::new().name("weft-names".to_owned()).spawn(run)?;
        Ok(Self { runtime: handle, _alive: alive })
    }
}
