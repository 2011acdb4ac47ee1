//! The daemon's end of the control socket.

use std::{
    io,
    path::{Path, PathBuf},
};

use serde::de::DeserializeOwned;
use tokio::net::UnixStream;

use crate::{
    config::{Config, Status},
    counts::RouteCounts,
    journal::{Entry, Selection},
    message::{self, Call, SOCKET},
    probe::Probe,
};

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("the edge is not running")]
    NotRunning,
    #[error("failed to call the edge")]
    Io(#[source] io::Error),
}

#[derive(Clone, Debug)]
pub struct Client {
    socket: PathBuf,
}

impl Client {
    pub fn new(run_dir: &Path) -> Self {
        Self { socket: run_dir.join(SOCKET) }
    }

    /// Returns when the configuration is in force. Connections to tasks that it no longer lists are
    /// closed as soon as they are idle.
    pub async fn set(&self, config: &Config) -> Result<Status, ClientError> {
        self.call(&Call::Set(config.clone())).await
    }

    pub async fn status(&self) -> Result<Status, ClientError> {
        self.call(&Call::Status).await
    }

    /// Returns when the ports are free. The process ends within five seconds.
    pub async fn stop(&self) -> Result<(), ClientError> {
        self.call::<Status>(&Call::Stop).await.map(drop)
    }

    pub async fn counts(&self) -> Result<Vec<RouteCounts>, ClientError> {
        self.call(&Call::Counts).await
    }

    /// Returns the last requests, the newest first.
    pub async fn requests(&self, wanted: Selection) -> Result<Vec<Entry>, ClientError> {
        self.call(&Call::Requests(wanted)).await
    }

    pub async fn probe(&self, probe: Probe) -> Result<Vec<Entry>, ClientError> {
        self.call(&Call::Probe(probe)).await
    }

    async fn call<T: DeserializeOwned>(&self, call: &Call) -> Result<T, ClientError> {
        let attempt = || {
            message::in_time(async {
                let mut stream = UnixStream::connect(&self.socket).await?;
                message::write(&mut stream, call).await?;
                message::read(&mut stream).await
            })
        };
        let result = match attempt().await {
            Err(error) if message::is_cut_off(&error) => attempt().await,
            result => result,
        };
        result.map_err(|error| {
            if message::is_absent(&error) {
                ClientError::NotRunning
            } else {
                ClientError::Io(error)
            }
        })
    }
}
