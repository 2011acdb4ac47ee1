//! Local terminal: prompts and raw mode.

use std::{
    io::{self, BufRead},
    os::fd::AsFd,
};

use nix::sys::termios::{self, LocalFlags, SetArg, Termios};
use weft_proto::v1::exec_request::WindowSize;

use super::Context;
use crate::error::{CliError, Result};

/// Asks for confirmation on standard error. The default is no.
pub fn confirm(context: &mut Context<'_>, warning: &str) -> Result<bool> {
    Ok(ask(context.err, warning)?)
}

/// Asks whether a step may be made that the managers have refused, because nobody has asked for it.
pub fn allows(refusal: &tonic::Status) -> bool {
    let text = weft_docker_types::text::escape::one_line(refusal.message());
    ask(&mut io::stderr(), &format!("WARNING! {text}")).unwrap_or(false)
}

fn ask(err: &mut dyn io::Write, warning: &str) -> io::Result<bool> {
    write!(err, "{warning}\nAre you sure you want to continue? [y/N] ")?;
    err.flush()?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

/// Reads a line from standard input, after a prompt on standard error.
pub fn line(context: &mut Context<'_>, prompt: &str) -> Result<String> {
    write!(context.err, "{prompt}")?;
    context.err.flush()?;
    let mut line = String::new();
    io::stdin()
        .lock()
        .read_line(&mut line)
        .map_err(|source| CliError::io("standard input", source))?;
    Ok(line.trim().to_owned())
}

/// Reads a line from standard input, without echo on a terminal.
pub fn secret(context: &mut Context<'_>, prompt: &str) -> Result<String> {
    let input = io::stdin();
    let mut line = String::new();
    let silent = match termios::tcgetattr(input.as_fd()) {
        Ok(before) => {
            write!(context.err, "{prompt}")?;
            context.err.flush()?;
            let mut silent = before.clone();
            silent.local_flags.remove(LocalFlags::ECHO);
            set(&silent)?;
            Some(Raw { before })
        }
        // Not a terminal.
        Err(_) => None,
    };
    input.lock().read_line(&mut line).map_err(|source| CliError::io("standard input", source))?;
    if silent.is_some() {
        writeln!(context.err)?;
    }
    Ok(line.trim().to_owned())
}

fn set(terminal: &Termios) -> Result {
    let done = termios::tcsetattr(io::stdin().as_fd(), SetArg::TCSADRAIN, terminal);
    done.map_err(|source| CliError::io("cannot configure the terminal", source.into()))
}

/// A terminal in raw mode or with echo disabled. The previous settings are restored on drop.
pub struct Raw {
    before: Termios,
}

impl Raw {
    /// Switches the terminal on standard input to raw mode.
    pub fn enter() -> Result<Self> {
        let failed =
            |source: nix::Error| CliError::io("cannot configure the terminal", source.into());
        let input = io::stdin();
        let before = termios::tcgetattr(input.as_fd()).map_err(failed)?;
        let mut raw = before.clone();
        termios::cfmakeraw(&mut raw);
        set(&raw)?;
        Ok(Self { before })
    }
}

impl Drop for Raw {
    fn drop(&mut self) {
        // Fails if the terminal is gone, which cannot be reported.
        let _ = termios::tcsetattr(io::stdin().as_fd(), SetArg::TCSADRAIN, &self.before);
    }
}

/// Returns the size of the terminal on standard output; `None` if it is not a terminal.
pub fn size() -> Option<WindowSize> {
    let (columns, rows) = terminal_size::terminal_size()?;
    Some(WindowSize { rows: rows.0.into(), columns: columns.0.into() })
}
