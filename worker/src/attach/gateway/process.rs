//! The daemon's end of the process `weft gateway`.

use std::{
    io,
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
};

use weft_overlay::wireguard::gateway::{Config, SOCKET, Statuses, configure};

use crate::helper::{Kind, Supervisor};

pub struct GatewayProcess {
    supervisor: Supervisor,
    run_dir: PathBuf,
    /// Tells the next process where the devices are.
    last: Statuses,
}

impl GatewayProcess {
    pub fn new(run_dir: &Path) -> Self {
        let supervisor = Supervisor::new(Kind::Gateway, run_dir);
        Self { supervisor, run_dir: run_dir.to_owned(), last: Statuses::new() }
    }

    /// Runs the process with a configuration, or stops it.
    pub async fn configure(&mut self, config: Option<Config>) -> io::Result<Statuses> {
        let Some(config) = config else {
            self.stop().await;
            return Ok(Statuses::new());
        };
        // Also a process that is about to be replaced is asked, for its statuses.
        if self.send(&config).await.is_err() || !self.supervisor.is_running() {
            self.supervisor
                .ensure(&[self.run_dir.clone().into()])
                .await
                .map_err(io::Error::other)?;
            self.send(&config).await?;
        }
        Ok(self.last.clone())
    }

    /// Ends the connections of all devices, and the process.
    pub async fn stop(&mut self) {
        let request = call(&self.run_dir, None, std::mem::take(&mut self.last));
        self.supervisor.stop_by(async { request.await.is_ok() }).await;
    }

    async fn send(&mut self, config: &Config) -> io::Result<()> {
        let answer = call(&self.run_dir, Some(config.clone()), self.last.clone()).await;
        if answer.is_err() {
            // It must not go on with what it was told last.
            self.supervisor.kill().await;
        }
        answer.map(|statuses| self.last = statuses)
    }
}

async fn call(run_dir: &Path, config: Option<Config>, last: Statuses) -> io::Result<Statuses> {
    let socket = run_dir.join(SOCKET);
    weft_proto::task::spawn_blocking(move || {
        configure(&UnixStream::connect(socket)?, config.as_ref(), &last)
    })
    .await?
}
