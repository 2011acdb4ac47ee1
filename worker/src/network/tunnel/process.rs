//! The userspace WireGuard process, for kernels without WireGuard and for the paths of closed nodes.
//!
//! The reconciler starts it right before it configures it. The interfaces belong to the daemon and a
//! new process repeats the handshakes at once, so its replacement ends no connection.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::time::timeout;
use weft_overlay::wireguard::Client;

use crate::helper::{HelperError, Kind, Supervisor};

/// How long it may take to respond. This normally takes milliseconds, but may take seconds on an
/// overloaded host.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

pub struct Process {
    pub supervisor: Supervisor,
    run_dir: PathBuf,
}

impl Process {
    pub fn new(run_dir: &Path) -> Self {
        Self { supervisor: Supervisor::new(Kind::Wire, run_dir), run_dir: run_dir.to_owned() }
    }

    /// Starts the process unless it is running.
    pub async fn ensure(&mut self) -> Result<(), HelperError> {
        self.supervisor.ensure(&["--run-dir".into(), self.run_dir.clone().into()]).await
    }

    /// Kills the process if it hangs: it would block all callers, and may forward nothing.
    pub async fn end_if_hung(&mut self) {
        let run_dir = self.run_dir.clone();
        let answer = weft_proto::task::spawn_blocking(move || Client::connect(&run_dir)?.get());
        if timeout(ANSWER_WITHIN, answer).await.is_err() {
            self.supervisor.kill().await;
        }
    }
}
