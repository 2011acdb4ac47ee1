//! Test program: a managed volume plugin that has no volumes.
#![forbid(unsafe_code)]

use std::{
    io::{self, Read as _, Write as _},
    os::unix::net::{UnixListener, UnixStream},
};

fn main() -> io::Result<()> {
    for caller in UnixListener::bind("/run/docker/plugins/empty.sock")?.incoming().flatten() {
        std::thread::spawn(|| refuse(caller));
    }
    Ok(())
}

fn refuse(mut caller: UnixStream) -> io::Result<u64> {
    let body = r#"{"Err":"no such volume"}"#;
    caller.read_exact(&mut [0])?;
    let head = format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}", body.len());
    write!(caller, "{head}\r\n\r\n{body}")?;
    io::copy(&mut caller, &mut io::sink())
}
