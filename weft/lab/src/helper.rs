//! The entry of a lab's own processes. They change their namespaces, and must therefore start
//! before any thread.

use std::{
    ffi::OsString,
    io::{self, ErrorKind, Write as _},
    path::Path,
    process::ExitCode,
};

use crate::{
    error::{Error, Result},
    guardian,
    line::{self, LINE},
    namespaces::{self, ENTER, HOLD},
    process::READY,
    vm,
};
pub use crate::{guardian::GUARD, process::VERB};

/// Runs a helper with the arguments after [`VERB`]. The exit codes are those of `weft exec`.
pub fn main(arguments: &[OsString]) -> ExitCode {
    run(arguments).unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::from(125)
    })
}

fn run(arguments: &[OsString]) -> Result<ExitCode> {
    let invalid = || Error::new(VERB, "this command is for Weft's own use");
    let [verb, first, rest @ ..] = arguments else { return Err(invalid()) };
    let text = first.to_string_lossy();
    match (verb.to_str(), rest) {
        (Some(HOLD), []) => {
            report(namespaces::hold(&text))?;
            stay()
        }
        (Some(LINE), []) => {
            let _directions = report(line::open(&text))?;
            stay()
        }
        (Some(ENTER), [program, rest @ ..]) => {
            let error = namespaces::enter(&text, program, rest)?;
            eprintln!("error: cannot run {program:?}: {error}");
            Ok(ExitCode::from(if error.kind() == ErrorKind::NotFound { 127 } else { 126 }))
        }
        (Some(GUARD), []) => {
            guardian::guard(report(guardian::prepare(Path::new(first)))?)?;
            Ok(ExitCode::SUCCESS)
        }
        (Some(vm::SUPERVISE), [machine, socket]) => {
            vm::supervise(first.as_ref(), &machine.to_string_lossy(), socket.as_ref())?;
            Ok(ExitCode::SUCCESS)
        }
        (Some(vm::EXEC), command) => vm::exec(first.as_ref(), command),
        (Some(vm::AGENT), []) => vm::agent(first.as_ref()).map(|()| ExitCode::SUCCESS),
        _ => Err(invalid()),
    }
}

fn stay() -> ! {
    loop {
        std::thread::park();
    }
}

/// Tells the starter how the preparation went.
fn report<T>(prepared: Result<T>) -> Result<T> {
    let line = prepared.as_ref().map_or_else(Error::to_string, |_| READY.to_owned());
    // The starter may have been killed.
    let _ = writeln!(io::stdout(), "{line}");
    prepared
}
