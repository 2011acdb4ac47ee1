//! The protocol of the control socket. A connection carries one call. A message is a length of four
//! bytes in network order, then JSON.

use std::{io, time::Duration};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UnixStream,
};

use crate::{config::Config, journal::Selection, probe::Probe};

/// Name of the control socket in the run directory.
pub const SOCKET: &str = "edge.sock";
const MAX_MESSAGE: u32 = 64 << 20;

/// The answer is a `Status`, unless the variant says otherwise.
#[derive(Serialize, Deserialize)]
pub enum Call {
    Set(Config),
    Status,
    Stop,
    /// The answer is a list of `RouteCounts`.
    Counts,
    /// The answer is a list of `Entry`.
    Requests(Selection),
    /// The answer is a list of `Entry`.
    Probe(Probe),
    /// The answers are the listening sockets and an `Option<Config>`. The successor sends one byte
    /// when it serves, and keeps the connection open as long as it runs.
    Succeed,
}

pub async fn write(to: &mut UnixStream, message: &impl Serialize) -> io::Result<()> {
    let body = serde_json::to_vec(message)?;
    to.write_u32(checked(u32::try_from(body.len()).unwrap_or(u32::MAX))?).await?;
    to.write_all(&body).await
}

pub async fn read<T: DeserializeOwned>(from: &mut UnixStream) -> io::Result<T> {
    let mut body = vec![0; checked(from.read_u32().await?)? as usize];
    from.read_exact(&mut body).await?;
    Ok(serde_json::from_slice(&body)?)
}

fn checked(length: u32) -> io::Result<u32> {
    if length > MAX_MESSAGE {
        return Err(io::Error::other("the message is longer than 64 MiB"));
    }
    Ok(length)
}

/// Fails if the other process hangs.
pub async fn in_time<T>(exchange: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(Duration::from_secs(10), exchange).await?
}

/// Returns whether no process listens.
pub fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused)
}

/// Returns whether the process ended or was replaced during the call.
pub fn is_cut_off(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof)
}
