//! The command line without the daemon, for machines that only manage a cluster.
#![forbid(unsafe_code)]

use std::process::ExitCode;

use weft_cli::{error::CliError, process};

fn main() -> ExitCode {
    weft_install::Source::exclude_own_program();
    let left = process::run(&Vec::from_iter(std::env::args_os()), |command| command);
    process::finish(left.and_then(|command| {
        match command {
            None => Ok(()),
            Some(_) => Err(CliError::refused("weft", "this program is only a client")
                .or_hint("run the command on a Linux host, or choose a context")),
        }
    }))
}
