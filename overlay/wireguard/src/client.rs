//! Client of the engine, used by the daemon.

use std::{
    io,
    os::{fd::BorrowedFd, unix::net::UnixStream},
    path::Path,
    time::Duration,
};

use crate::{
    Config, Handover, Status,
    message::{self, Call, Request, Response, VERSION},
    server::SOCKET,
    sys::send_descriptor,
};

/// Timeout for an answer; the engine needs milliseconds.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection to the engine. It blocks, so asynchronous code has to use it on a separate thread.
#[derive(Debug)]
pub struct Client(UnixStream);

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("the userspace WireGuard engine is not reachable")]
    Unreachable(#[from] io::Error),
    #[error("the userspace WireGuard engine rejected the request: {0}")]
    Refused(String),
    #[error("unexpected response from the userspace WireGuard engine")]
    Confused,
}

impl Client {
    /// Connects to the engine of a run directory.
    pub fn connect(run_dir: &Path) -> Result<Self, ClientError> {
        let stream = UnixStream::connect(run_dir.join(SOCKET))?;
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        stream.set_write_timeout(Some(ANSWER_TIMEOUT))?;
        Ok(Self(stream))
    }

    /// Replaces the engine's configuration.
    ///
    /// # Errors
    /// Fails if the engine rejects it; the previous configuration stays in effect.
    pub fn set(&mut self, config: Config) -> Result<(), ClientError> {
        self.done(Call::Set(config))
    }

    /// Returns the engine's configuration, to be compared with [`Config::without_private_keys`].
    pub fn get(&mut self) -> Result<Config, ClientError> {
        match self.call(Call::Get)? {
            Response::Config(config) => Ok(config),
            Response::Done | Response::Status(_) | Response::Refused(_) => {
                Err(ClientError::Confused)
            }
        }
    }

    /// Returns the engine's status.
    pub fn status(&mut self) -> Result<Status, ClientError> {
        match self.call(Call::Status)? {
            Response::Status(status) => Ok(status),
            Response::Done | Response::Config(_) | Response::Refused(_) => {
                Err(ClientError::Confused)
            }
        }
    }

    /// Hands a TLS connection with another node to the engine, which keeps a copy of `socket`.
    pub fn adopt(&mut self, socket: BorrowedFd<'_>, handover: Handover) -> Result<(), ClientError> {
        self.done(Call::Adopt(handover))?;
        send_descriptor(&self.0, socket)?;
        self.response().map(drop)
    }

    /// Stops the engine. The TAP devices stay, because they belong to the daemon.
    pub fn stop(&mut self) -> Result<(), ClientError> {
        self.done(Call::Stop)
    }

    fn done(&mut self, call: Call) -> Result<(), ClientError> {
        match self.call(call)? {
            Response::Done => Ok(()),
            Response::Config(_) | Response::Status(_) | Response::Refused(_) => {
                Err(ClientError::Confused)
            }
        }
    }

    fn call(&mut self, call: Call) -> Result<Response, ClientError> {
        message::write(&mut self.0, &Request { version: VERSION, call })?;
        self.response()
    }

    fn response(&mut self) -> Result<Response, ClientError> {
        match message::read(&mut self.0)? {
            Response::Refused(reason) => Err(ClientError::Refused(reason)),
            response => Ok(response),
        }
    }
}
