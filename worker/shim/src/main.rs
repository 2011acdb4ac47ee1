//! `weft-shim`: the small process that owns one container, so that the container, its network
//! namespace, its DNS sockets and its exit code survive the daemon. It is single-threaded: one poll
//! loop, and no allocation that grows over time.
//!
//! Usage (only by the daemon): `weft-shim ID RUN-DIR STATE-DIR own|host|PATH|hold:PATH [LOG...]`. With
//! `hold:` it owns no container, only the DNS sockets in an external namespace. It forks, reports
//! `ok PID` or `error TEXT` on stdout once its socket is bound, and continues in the background in
//! its own session. Under the name `weft-init` it is an init process (`init.rs`). `serve.rs`
//! describes the socket's protocol, `status.rs` the file `STATE-DIR/status`, and `log.rs` the
//! format of `STATE-DIR/log`.

mod asked;
mod attach;
mod child;
mod epoll;
mod init;
mod journal;
mod json_log;
mod lines;
mod log;
mod net;
mod pipe;
mod proxy;
mod reactor;
mod rotating;
mod serve;
mod status;
mod sys;
mod tcp;
mod udp;

use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::process::ExitCode;

pub struct Args {
    pub id: String,
    pub run_dir: PathBuf,
    pub state_dir: PathBuf,
    pub net: String,
    pub log: log::Options,
}

fn main() -> ExitCode {
    if std::env::args_os().next().is_some_and(|name| name == init::NAME) {
        return init::main(std::env::args_os().skip(1));
    }
    let mut words = std::env::args().skip(1);
    let (Some(id), Some(run), Some(state), Some(net)) =
        (words.next(), words.next(), words.next(), words.next())
    else {
        eprintln!("usage: weft-shim ID RUN-DIR STATE-DIR own|host|PATH|hold:PATH");
        return ExitCode::from(2);
    };
    let args = Args {
        id,
        run_dir: run.into(),
        state_dir: state.into(),
        net,
        log: log::Options::parse(words),
    };
    match detach() {
        Ok(Side::Parent(report)) => relay(report),
        Ok(Side::Shim(report)) => match reactor::Shim::new(&args) {
            Ok(shim) => {
                let said = writeln!(std::fs::File::from(report), "ok {}", std::process::id());
                if said.is_err() || sys::quiet_stdio().is_err() {
                    return ExitCode::FAILURE;
                }
                shim.run()
            }
            Err(error) => {
                let _ = writeln!(std::fs::File::from(report), "error {error}");
                ExitCode::FAILURE
            }
        },
        Err(error) => {
            println!("error {error}");
            ExitCode::FAILURE
        }
    }
}

enum Side {
    Parent(OwnedFd),
    Shim(OwnedFd),
}

/// Detaches from the daemon: closes all inherited descriptors except stdio, starts a new session,
/// and changes the parent, so that the daemon need not reap the shim.
fn detach() -> Result<Side, String> {
    sys::close_from(3);
    let (read, write) = sys::pipe().map_err(|e| format!("pipe: {e}"))?;
    // SAFETY: this process has one thread, so the child may continue normally.
    match unsafe { libc::fork() } {
        -1 => Err(format!("fork: {}", std::io::Error::last_os_error())),
        0 => {
            drop(read);
            sys::become_owner().map_err(|e| format!("detach: {e}"))?;
            Ok(Side::Shim(write))
        }
        _ => {
            drop(write);
            Ok(Side::Parent(read))
        }
    }
}

/// Forwards the shim's one-line report to the daemon. An empty report means that the shim died
/// before.
fn relay(report: OwnedFd) -> ExitCode {
    let mut text = String::new();
    let read = std::fs::File::from(report).read_to_string(&mut text);
    if read.is_err() || text.is_empty() {
        text = "error the shim died while starting\n".into();
    }
    print!("{text}");
    if text.starts_with("ok ") { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
