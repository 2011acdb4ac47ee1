//! The use of the file systems to which tasks write. Any of them may never answer.

use std::{
    collections::{BTreeMap, BTreeSet},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Mutex,
    thread::{self, JoinHandle},
};

use nix::sys::statvfs::{FsFlags, statvfs};
use weft_proto::disk::DiskUse;

use crate::mutex::lock;

static READINGS: Mutex<BTreeMap<PathBuf, Reading>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct Reading {
    percent: Option<u64>,
    next: Option<JoinHandle<Option<u64>>>,
}

/// Returns the highest use in percent with its path, as of the last call. The disk of `except` does not count.
pub fn fullest(paths: BTreeSet<PathBuf>, except: &Path) -> Option<(u64, PathBuf)> {
    let except = except.metadata().ok()?.dev();
    let mut readings = lock(&READINGS);
    readings.retain(|path, _| paths.contains(path));
    for path in paths {
        let reading = readings.entry(path.clone()).or_default();
        if let Some(done) = reading.next.take_if(|thread| thread.is_finished()) {
            reading.percent = done.join().ok().flatten();
        }
        if reading.next.is_none() {
            reading.next = thread::Builder::new().spawn(move || measure(&path, except)).ok();
        }
    }
    readings.iter().filter_map(|(path, reading)| Some((reading.percent?, path.clone()))).max()
}

fn measure(path: &Path, except: u64) -> Option<u64> {
    path.metadata().ok().filter(|file| file.dev() != except)?;
    let disk = statvfs(path).ok().filter(|disk| !disk.flags().contains(FsFlags::ST_RDONLY))?;
    Some(DiskUse::of(&disk).percent())
}
