//! Pausing. The kernel has the only record of it, so it outlasts the daemon and ends with the cgroup.

use std::{
    fs, io,
    path::Path,
    time::{Duration, Instant},
};

use super::{Applied, Controller, has_line, limits::Version, tree};

const DEADLINE: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(2);

impl Applied {
    pub(crate) fn is_frozen(&self) -> bool {
        let (file, frozen) = match self.dir(Controller::Freezer) {
            Some((dir, Version::One)) => (dir.join("freezer.state"), "FROZEN"),
            Some((dir, Version::Two)) => (dir.join("cgroup.events"), "frozen 1"),
            None => return false,
        };
        has_line(&file, frozen)
    }

    /// Thaws the cgroups that the container has frozen itself. In version 1 their processes do not
    /// die, and the first process cannot end before them.
    pub(crate) fn thaw_children(&self) {
        let Some((top, version)) = self.dir(Controller::Freezer) else { return };
        for child in tree::children(top) {
            // Fails for a cgroup that was removed meanwhile.
            tree::for_each(&child, |dir| drop(request(dir, version, false)));
        }
    }

    /// Freezes or thaws all processes, and waits for it.
    pub(crate) fn freeze(&self, frozen: bool) -> io::Result<()> {
        let (dir, version) = self
            .dir(Controller::Freezer)
            .ok_or_else(|| io::Error::other("it has no freezer cgroup"))?;
        let until = Instant::now() + DEADLINE;
        while Instant::now() < until {
            // Repeated, because version 1 can miss processes that fork.
            request(dir, version, frozen)?;
            if self.is_frozen() == frozen {
                return Ok(());
            }
            std::thread::sleep(POLL);
        }
        request(dir, version, false)?;
        Err(io::ErrorKind::TimedOut.into())
    }
}

pub(super) fn request(dir: &Path, version: Version, frozen: bool) -> io::Result<()> {
    match version {
        Version::One => {
            fs::write(dir.join("freezer.state"), if frozen { "FROZEN" } else { "THAWED" })
        }
        Version::Two => fs::write(dir.join("cgroup.freeze"), if frozen { "1" } else { "0" }),
    }
}
