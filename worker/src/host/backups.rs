//! The times of the backups that this node has made.

use std::{collections::BTreeMap, fs, io, path::Path, time::SystemTime};

use parking_lot::Mutex;
use weft_model::{
    Time,
    object::{NodeHealth, NodeVolumes},
};
use weft_proto::convert::value;

const FILE: &str = "backups.json";
const DAY_MILLIS: u64 = 24 * 3600 * 1000;

static WRITING: Mutex<()> = Mutex::new(());

/// Returns [`NodeHealth::backups`].
pub fn read(state_dir: &Path) -> BTreeMap<String, Vec<Time>> {
    let json = fs::read(state_dir.join(FILE)).unwrap_or_default();
    serde_json::from_slice(&json).unwrap_or_default()
}

/// Records a backup, in place of an earlier one of the same day. A failure does not fail the backup.
pub fn record(state_dir: &Path, name: &str) {
    let _writing = WRITING.lock();
    let now = value::time(&SystemTime::now().into());
    let mut all = read(state_dir);
    let times = all.entry(name.to_owned()).or_default();
    times.retain(|time| time.0 / DAY_MILLIS < now.0 / DAY_MILLIS);
    times.push(now);
    times.drain(..times.len().saturating_sub(NodeHealth::BACKUPS_KEPT));
    if all.len() > NodeVolumes::MAX {
        let oldest = all.values().filter_map(|times| times.last().copied()).min();
        all.retain(|_, times| times.last().copied() > oldest);
    }
    let json = serde_json::to_vec(&all).map_err(io::Error::from);
    if let Err(error) =
        json.and_then(|json| weft_proto::file::replace(&state_dir.join(FILE), &json))
    {
        tracing::warn!(name, %error, "failed to record the time of a backup");
    }
}
