//! Requests to `peer serve` that start no program.

use std::{
    io::{self, BufRead as _, BufReader},
    net::TcpStream,
    time::Duration,
};

use super::netns::inside;

/// Shorter than the second after which TCP tries again, perhaps with another task.
const PATIENCE: Duration = Duration::from_millis(900);

/// Connects `count` times from the network namespace of a process, and returns the greetings.
pub fn requests(pid: u32, address: &str, count: usize) -> Result<Vec<String>, String> {
    let to = address.parse().expect("IP:PORT");
    let greeting = |_| {
        let stream = TcpStream::connect_timeout(&to, PATIENCE)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        BufReader::new(stream).lines().next().ok_or(io::ErrorKind::UnexpectedEof)?
    };
    inside(pid, || (0..count).map(greeting).collect::<io::Result<_>>())
        .map_err(|error| format!("{address}: {error}"))
}
