//! A thread with its own runtime, which ends with its owner.

use std::io;
use std::panic::AssertUnwindSafe;

use futures::FutureExt as _;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use crate::limits::ACCEPT_PAUSE;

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

/// Runs a task of the thread again after each panic, so that one query cannot end a sandbox's names.
pub(super) async fn keep_serving<F: Future>(serve: impl Fn() -> F) {
    while AssertUnwindSafe(serve()).catch_unwind().await.is_err() {
        tokio::time::sleep(ACCEPT_PAUSE).await;
    }
}
