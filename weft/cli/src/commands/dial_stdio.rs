//! `weft system dial-stdio`: the far end of a connection through ssh.

use std::{
    fs::File,
    io::{self, Read, Write},
    net::Shutdown,
    os::{
        fd::AsFd as _,
        unix::{net::UnixStream, process::CommandExt as _},
    },
    process::Command,
};

use weft_client::Error;

use crate::error::{CliError, Result};

pub fn dial_stdio(uri: &str) -> Result {
    let path = uri
        .strip_prefix("unix://")
        .ok_or_else(|| CliError::usage("--host", "expected unix:///PATH"))?;
    let socket = UnixStream::connect(path).map_err(|error| {
        // Many servers allow no login as root. If sudo is missing, the first error says more.
        if error.kind() == io::ErrorKind::PermissionDenied
            && !nix::unistd::geteuid().is_root()
            && let Ok(program) = std::env::current_exe()
        {
            let words = ["--host", uri, "system", "dial-stdio"];
            let _ = Command::new("sudo").args(["-n", "-u", "#0"]).arg(program).args(words).exec();
        }
        Error::unreachable(uri, error)
    })?;
    let sending = socket.try_clone()?;
    std::thread::spawn(move || relay(io::stdin(), &sending).and(sending.shutdown(Shutdown::Both)));
    // Standard output itself waits for the end of a line.
    Ok(relay(socket, File::from(io::stdout().as_fd().try_clone_to_owned()?))?)
}

/// Unlike `io::copy`, does not splice, which would lock a pipe while it waits for the socket.
fn relay(mut from: impl Read, mut to: impl Write) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    loop {
        match from.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(count) => to.write_all(&buffer[..count])?,
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return Ok(()),
            Err(error) => return Err(error),
        }
    }
}
