//! The process that removes a lab when the command that owns it ends, even if that is killed.

use std::{
    io::{self, Read as _, Write as _},
    path::Path,
    process::{Child, Stdio},
};

use crate::{
    directory::Directory,
    error::{About as _, Result},
    namespaces::detach,
    process::{self, Helper},
};

/// The verb of the guardian, which the lab's directory follows.
pub const GUARD: &str = "guard";

/// The process. It removes the lab at the end of its input, unless it has read something.
#[derive(Debug)]
pub struct Guardian(Child);

impl Guardian {
    pub fn start(helper: &Helper, directory: &Directory) -> Result<Self> {
        let mut command = helper.command(GUARD);
        command.arg(directory.path()).current_dir("/").stdin(Stdio::piped());
        process::start("cannot start the lab's guardian", &mut command).map(Self)
    }

    /// Lets the guardian remove the lab, and waits for that.
    pub fn end(mut self) -> Result {
        self.0.wait().map(drop).about("the lab's guardian")
    }

    /// Ends the guardian. The lab stays, if it still exists.
    pub fn dismiss(mut self) -> Result {
        let told = self.0.stdin.take().map_or(Ok(()), |mut input| input.write_all(b"\n"));
        told.and_then(|()| self.0.wait()).map(drop).about("the lab's guardian")
    }
}

/// The preparation of the guardian.
pub(crate) fn prepare(dir: &Path) -> Result<Option<Directory>> {
    // A signal for the process group of its owner must not reach the guardian.
    detach()?;
    Directory::open(dir.to_owned())
}

pub(crate) fn guard(directory: Option<Directory>) -> Result {
    let is_dismissed = io::stdin().read_exact(&mut [0]).is_ok();
    directory.filter(|_| !is_dismissed).map_or(Ok(()), |directory| directory.remove())
}
