//! The userspace WireGuard engine, for kernels without WireGuard: a separate process that is always
//! given a complete configuration.

use std::fmt;
use std::path::{Path, PathBuf};

use weft_wireguard::{Client, ClientError, Config, Status};

use super::KernelError;

/// Userspace engine of encrypted networks: the process, or the [fake](crate::fake).
pub trait WireEngine: fmt::Debug + Send {
    /// Returns the last configuration, with each private key replaced by its public key. The
    /// default, if none was set.
    fn config(&mut self) -> Result<Config, KernelError>;

    /// Replaces the configuration.
    fn configure(&mut self, config: &Config) -> Result<(), KernelError>;

    fn status(&mut self) -> Result<Status, KernelError>;
}

/// Engine process that listens in a run directory. Each call opens its own connection, because the
/// process may have been replaced since the last.
#[derive(Debug)]
pub(crate) struct Process {
    run_dir: PathBuf,
}

impl Process {
    pub(crate) fn of(run_dir: &Path) -> Self {
        Self { run_dir: run_dir.to_owned() }
    }

    fn ask<T>(
        &self,
        question: impl FnOnce(&mut Client) -> Result<T, ClientError>,
    ) -> Result<T, KernelError> {
        let answer = Client::connect(&self.run_dir).and_then(|mut client| question(&mut client));
        answer.map_err(|error| KernelError::Engine { message: weft_model::error::chain(&error) })
    }
}

impl WireEngine for Process {
    fn config(&mut self) -> Result<Config, KernelError> {
        self.ask(Client::get)
    }

    fn configure(&mut self, config: &Config) -> Result<(), KernelError> {
        self.ask(|client| client.set(config.clone()))
    }

    fn status(&mut self) -> Result<Status, KernelError> {
        self.ask(Client::status)
    }
}
