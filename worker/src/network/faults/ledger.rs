//! The ends of this node's faults, in a file of the run directory, so that a restarted daemon neither
//! extends nor revives one. They are times since the boot, which no change of the clock moves. The
//! file exists from before the first table of a fault is created until the last one is removed.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};
use weft_model::{Time, fault::FaultId};

#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    /// See [`weft_model::assignments::FaultItem::created`].
    pub(super) created: Time,
    pub(super) serial: u64,
    pub(super) ends: Instant,
}

#[derive(Debug)]
pub(super) struct Ledger {
    file: PathBuf,
    entries: BTreeMap<FaultId, Entry>,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    boot: String,
    /// Number, creation, serial number and end of each fault.
    entries: Vec<(FaultId, Time, u64, Duration)>,
}

impl Ledger {
    /// Reads the file. Without a valid one, faults wait for the managers to name their ends again.
    pub(super) fn open(run_dir: &Path) -> Self {
        let file = run_dir.join("faults.json");
        Self { entries: read(&file).unwrap_or_default(), file }
    }

    pub(super) fn is_on_disk(&self) -> bool {
        self.file.exists()
    }

    pub(super) fn get(&self, id: FaultId, created: Time) -> Option<Entry> {
        self.entries.get(&id).copied().filter(|entry| entry.created == created)
    }

    /// Stores an end, unless a newer one is known.
    pub(super) fn set(&mut self, id: FaultId, entry: Entry) {
        if self.get(id, entry.created).is_none_or(|known| known.serial < entry.serial) {
            self.entries.insert(id, entry);
            self.save();
        }
    }

    pub(super) fn retain(&mut self, keep: impl Fn(FaultId, Time) -> bool) {
        let before = self.entries.len();
        self.entries.retain(|id, entry| keep(*id, entry.created));
        if self.entries.is_empty() {
            let _ = fs::remove_file(&self.file);
        } else if self.entries.len() < before {
            self.save();
        }
    }

    fn save(&self) {
        if let Err(error) = self.write() {
            tracing::warn!(%error, "failed to save the ends of faults");
        }
    }

    fn write(&self) -> io::Result<()> {
        let ((boot, uptime), now) = (boot()?, Instant::now());
        let entries = self.entries.iter();
        let entries = entries
            .map(|(id, it)| (*id, it.created, it.serial, uptime + it.ends.duration_since(now)));
        let stored = serde_json::to_vec(&Stored { boot, entries: entries.collect() })?;
        weft_proto::file::replace(&self.file, &stored)
    }
}

fn read(file: &Path) -> Option<BTreeMap<FaultId, Entry>> {
    let stored: Stored = serde_json::from_slice(&fs::read(file).ok()?).ok()?;
    let ((_, uptime), now) = (boot().ok().filter(|(id, _)| *id == stored.boot)?, Instant::now());
    let entries = stored.entries.into_iter().map(|(id, created, serial, ends)| {
        Some((id, Entry { created, serial, ends: now.checked_add(ends.saturating_sub(uptime))? }))
    });
    entries.collect()
}

/// Returns the ID of this boot, and the time since.
fn boot() -> io::Result<(String, Duration)> {
    let uptime = fs::read_to_string("/proc/uptime")?;
    let seconds = uptime.split(' ').next().and_then(|seconds| seconds.parse().ok());
    let uptime = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    Ok((id, uptime.ok_or(io::ErrorKind::InvalidData)?))
}
