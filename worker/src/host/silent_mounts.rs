//! Finds the file systems that have stopped answering while containers use them.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Mutex,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use nix::{errno::Errno, sys::statvfs::statvfs};

use crate::mutex::lock;

/// Time for a file system to answer. A busy file server may need some seconds.
const PATIENCE: Duration = Duration::from_secs(10);
/// Errors of a mount whose server is gone, if it does not hang.
const GONE: [Errno; 5] =
    [Errno::EIO, Errno::ENOTCONN, Errno::EHOSTDOWN, Errno::ESTALE, Errno::ETIMEDOUT];

static PROBES: Mutex<BTreeMap<PathBuf, Probe>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct Probe {
    has_failed: bool,
    /// Start of the call, and the thread that returns whether it has failed.
    call: Option<(Instant, JoinHandle<bool>)>,
}

impl Probe {
    /// Returns whether the path is silent, and asks it again unless a call is under way.
    fn advance(&mut self, path: &Path) -> bool {
        if let Some((_, done)) = self.call.take_if(|(_, thread)| thread.is_finished()) {
            self.has_failed = done.join().unwrap_or(false);
        }
        if let Some((began, _)) = &self.call {
            return self.has_failed || began.elapsed() > PATIENCE;
        }
        let path = path.to_owned();
        // Unlike stat(2), this call is never answered from a cache.
        let ask = move || statvfs(&path).is_err_and(|error| GONE.contains(&error));
        self.call = thread::Builder::new().spawn(ask).ok().map(|thread| (Instant::now(), thread));
        self.has_failed
    }
}

/// Returns the paths whose file systems have not answered since an earlier call. Never blocks.
pub fn among(mut paths: BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
    let mut probes = lock(&PROBES);
    probes.retain(|path, _| paths.contains(path));
    paths.retain(|path| probes.entry(path.clone()).or_default().advance(path));
    paths
}
