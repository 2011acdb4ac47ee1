//! Room for the helper under a small limit of processes.

use std::fs::File;
use std::io::Write;

use super::{Applied, Controller, Error};

/// More processes and threads than the creation of a container takes.
const NEEDED: u64 = 8;

/// A limit that is raised while a container is created. The file stays open, because the helper
/// hides the cgroups meanwhile.
pub(crate) struct Room {
    file: File,
    limit: u64,
}

impl Room {
    /// Returns `None` if there is enough room, or the container has no such cgroup.
    pub(crate) fn open(applied: &Applied, limit: u64) -> Option<Room> {
        let (dir, _) = applied.dir(Controller::Pids).filter(|_| (1..NEEDED).contains(&limit))?;
        let mut file = File::options().write(true).open(dir.join("pids.max")).ok()?;
        file.write_all(NEEDED.to_string().as_bytes()).ok()?;
        Some(Room { file, limit })
    }

    pub(crate) fn close(mut self) -> Result<(), Error> {
        let written = self.file.write_all(self.limit.to_string().as_bytes());
        written.map_err(Error::os("cannot set the limit of processes"))
    }
}
