//! Threads with a low priority, started with the first work.

use std::io;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};

use super::Error;

/// Priority of the threads, as for nice(1).
const NICE: libc::c_int = 10;
/// How long an idle thread is kept.
const IDLE: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Background(Mutex<Option<Runtime>>);

impl Background {
    pub(super) fn handle(&self) -> Result<Handle, Error> {
        let mut runtime = self.0.lock();
        if let Some(runtime) = &*runtime {
            return Ok(runtime.handle().clone());
        }
        let new = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("weft-images")
            .thread_keep_alive(IDLE)
            .on_thread_start(lower_priority)
            .enable_all()
            .build()
            .map_err(Error::from)?;
        Ok(runtime.insert(new).handle().clone())
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.lock().take() {
            // Waiting is not possible on an asynchronous thread.
            runtime.shutdown_background();
        }
    }
}

/// Lowers the priority of the calling thread, and of those that it starts.
fn lower_priority() {
    // SAFETY: setpriority takes plain values. On Linux, 0 is the calling thread.
    let done = unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICE) };
    if done != 0 {
        let error = io::Error::last_os_error();
        tracing::debug!(%error, "failed to lower the priority of an image thread");
    }
}
