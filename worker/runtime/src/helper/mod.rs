//! The short-lived, single-threaded process for work that is unsafe in a process with threads: the
//! `weft` binary run as `__container-create` (by the shim), or as `__container-exec` or
//! `__container-copy` (by the daemon).

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use nix::sys::stat::{Mode, umask};

use crate::mounts;
use crate::verbs::{COPY, CREATE, EXEC, MOUNT};

mod confine;
pub(super) mod copy;
mod create;
mod diagnosis;
mod exec;
mod interpreter;
mod process;
mod subpaths;
mod supervise;
mod terminal;
mod tmpfs;
mod user;
pub(super) mod volumes;

/// Runs a helper. `args` are the arguments after the program's name, starting with `CREATE` or
/// `EXEC`. Must be called first in `main`, before any thread is started.
pub fn main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    // Docker's umask for every process in a container, whatever that of the daemon.
    umask(Mode::from_bits_truncate(0o022));
    let mut args = args.into_iter();
    let verb = args.next().map(|v| v.into_vec()).unwrap_or_default();
    match verb.as_slice() {
        verb if verb == CREATE.as_bytes() => {
            let (Some(run), Some(state)) = (args.next(), args.next()) else {
                return ExitCode::FAILURE;
            };
            create::main(PathBuf::from(run), PathBuf::from(state), args.next().map(PathBuf::from))
        }
        verb if verb == EXEC.as_bytes() => exec::main(),
        verb if verb == COPY.as_bytes() => copy::main(&args.next().unwrap_or_default()),
        verb if verb == MOUNT.as_bytes() => {
            let (Some(root), Some(mounts)) = (args.next(), args.next()) else {
                return ExitCode::FAILURE;
            };
            match mounts::hook(Path::new(&root), &mounts.to_string_lossy()) {
                Ok(()) => ExitCode::SUCCESS,
                Err(why) => {
                    eprintln!("{why}");
                    ExitCode::FAILURE
                }
            }
        }
        _ => ExitCode::FAILURE,
    }
}
