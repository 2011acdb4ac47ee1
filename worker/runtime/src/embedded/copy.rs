//! The daemon's side of `weft cp`; `helper/copy.rs` touches the files.

use std::{fs, io, os::fd::AsRawFd, process::Stdio};

use tokio::process::{Child, Command};
use tokio::sync::OwnedMutexGuard;

use super::{Embedded, events};
use crate::helper::copy::{CopyAction, EXIT_MISSING, Request};
use crate::{
    ContainerConfig, ContainerId, Error, layout::Layout, make, pid, rootfs::Layer, shared_layer,
};

/// A copy in progress. Dropping it ends the copy.
pub struct Copying {
    /// Helper process, with pipes as its standard input and output.
    pub helper: Child,
    runtime: Embedded,
    /// The container, if it ran at the start. Nothing keeps its files then.
    running: Option<Running>,
    _layer: Option<OwnedMutexGuard<()>>,
    _volumes: Box<dyn Send + Sync>,
}

struct Running {
    id: ContainerId,
    pid: i32,
    is_task: bool,
}

impl Copying {
    /// Closes the input, waits for the end, and returns the output that was not read.
    pub async fn finish(self) -> Result<Vec<u8>, Error> {
        let output =
            self.helper.wait_with_output().await.map_err(Error::os("the copy helper failed"))?;
        if let Some(running) = &self.running {
            self.runtime.check_files_stayed(running).await?;
        }
        let reason = String::from_utf8_lossy(&output.stderr).into_owned();
        match output.status.code() {
            Some(0) => Ok(output.stdout),
            Some(code) if code == i32::from(EXIT_MISSING) => Err(Error::NoSuchFile { reason }),
            Some(_) => Err(Error::NotCopied { reason }),
            None => Err(Error::NotCopied {
                reason: format!("the copy helper ended with {}", output.status),
            }),
        }
    }
}

impl Embedded {
    /// Starts an action on a path of a container, which need not have been started yet. `volumes`
    /// has the ID under which plugins have mounted its volumes, and is kept until the copy ends.
    pub async fn copy(
        &self,
        config: ContainerConfig,
        action: CopyAction,
        path: String,
        volumes: impl AsRef<ContainerId> + Send + Sync + 'static,
    ) -> Result<Copying, Error> {
        let guard = self.inner.layer_locks.lock(config.layer_id()).await;
        let layout = self.layout(&config.id);
        let pid = pid::running_pid(&layout);
        let running = pid.map(|pid| Running {
            id: config.id.clone(),
            pid,
            is_task: events::is_task(&config),
        });
        let Layout { run, state } = self
            .blocking(move |inner| {
                if let Some(reason) = shared_layer::obstacle(&layout)? {
                    return Err(Error::NotCopied { reason });
                }
                let staged = layout.staged();
                if !staged.config().exists() {
                    if layout.config().exists() {
                        return Ok(layout);
                    }
                    make::stage(config, &staged, &inner.protected)?;
                }
                Ok(staged)
            })
            .await?;
        let (borrower, protected) = (volumes.as_ref().clone(), self.inner.protected.clone());
        let request = Request { action, path, pid, borrower, run, state, protected };
        let helper =
            self.spawn_copy(&request).map_err(Error::os("failed to run the copy helper"))?;
        Ok(Copying {
            helper,
            runtime: self.clone(),
            running,
            _layer: pid.is_none().then_some(guard),
            _volumes: Box::new(volumes),
        })
    }

    /// Fails if the container was removed, or is a task that has ended. Its files may then be deleted, and
    /// its volumes moved, and the helper notices neither.
    async fn check_files_stayed(&self, running: &Running) -> Result<(), Error> {
        let Running { id, pid, is_task } = running;
        let layout = self.layout(id);
        if pid::running_pid(&layout) == Some(*pid) {
            return Ok(());
        }
        // Waits for a removal that is under way.
        let _guard = self.lock_changes(id).await;
        let event = match is_task {
            true => "the task has ended",
            false if layout.config().exists() => return Ok(()),
            false => "the container was removed",
        };
        Err(Error::NotCopied {
            reason: format!("{event} during the copy, which may be incomplete"),
        })
    }

    fn spawn_copy(&self, request: &Request) -> io::Result<Child> {
        Command::new(format!("/proc/self/fd/{}", self.inner.helper.as_raw_fd()))
            .arg0("weft")
            .args(&self.inner.helper_args)
            .arg(crate::verbs::COPY)
            .arg(serde_json::to_string(request)?)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .env_clear()
            .kill_on_drop(true)
            .spawn()
    }
}

/// Makes the files that were copied in before the first start the container's layer. May be repeated
/// after a crash.
pub(super) fn take_staged(layout: &Layout) -> Result<(), Error> {
    let staged = layout.staged();
    let (from, to) = (Layer::Disk.upper(&staged), Layer::Disk.upper(layout));
    if staged.config().exists() && from.exists() {
        make::remove_tree(&to)?;
        fs::rename(&from, to).map_err(Error::io("cannot move", from))?;
    }
    make::remove_tree(&staged.state)
}
