//! Starting helper processes, and waiting for work and conditions.

use std::{
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use crate::error::{About as _, Error, Result};

/// First argument of all helper processes.
pub const VERB: &str = "__lab";
/// The line that a helper prints when it has done its preparation. Any other is an error.
pub(crate) const READY: &str = "ready";
const POLL: Duration = Duration::from_millis(10);

/// A program that passes the arguments after [`VERB`] to [`crate::helper::main`].
#[derive(Clone, Debug)]
pub struct Helper(pub PathBuf);

impl Helper {
    /// Returns the running program.
    pub fn own() -> Result<Self> {
        std::env::current_exe().map(Self).about("the path of this program")
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    pub(crate) fn command(&self, verb: &str) -> Command {
        let mut command = Command::new(&self.0);
        command.args([VERB, verb]);
        command
    }
}

/// Starts a helper, and waits until it prints [`READY`].
pub(crate) fn start(what: &str, command: &mut Command) -> Result<Child> {
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().about(what)?;
    let mut line = String::new();
    if let Some(out) = child.stdout.take() {
        BufReader::new(out).read_line(&mut line).about(what)?;
    }
    if line.trim() == READY {
        return Ok(child);
    }
    let status = child.wait().about(what)?;
    Err(if line.is_empty() { Error::new(what, status) } else { Error::new(what, line.trim()) })
}

/// Runs a command of the client, and returns its output, or its error and hint.
pub(crate) fn output(what: &str, command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output().about(what)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let text = String::from_utf8_lossy(&output.stderr);
    let after = |word| text.lines().rev().find_map(|line| line.strip_prefix(word));
    let why = after("error: ").map_or_else(|| output.status.to_string(), str::to_owned);
    Err(Error { hint: after("hint: ").map(str::to_owned), ..Error::new(what, why) })
}

/// Runs `work` for all items at the same time, and returns the first error.
pub(crate) fn each<T: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> Result + Sync,
) -> Result {
    thread::scope(|scope| {
        let work = &work;
        let threads = Vec::from_iter(items.into_iter().map(|item| scope.spawn(move || work(item))));
        let mut results = threads.into_iter().map(thread::ScopedJoinHandle::join);
        results.try_for_each(|result| result.unwrap_or_else(|it| std::panic::resume_unwind(it)))
    })
}

/// Returns whether a condition becomes true within `limit`.
pub(crate) fn wait_for(limit: Duration, mut is_true: impl FnMut() -> bool) -> bool {
    let until = Instant::now() + limit;
    while !is_true() {
        if Instant::now() > until {
            return false;
        }
        thread::sleep(POLL);
    }
    true
}
