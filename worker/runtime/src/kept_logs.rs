//! The output of removed tasks: a directory for each, with the files of its log and its name.

use std::{
    cmp::Reverse,
    fs, io,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use serde::{Deserialize, Serialize};

use crate::{
    config::ContainerConfig,
    id::ContainerId,
    labels,
    layout::Layout,
    logs::{self, LogQuery, LogStream},
};

const DIRECTORY: &str = "logs";
const ABOUT: &str = "task.json";
const AGE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
const BYTES_MAX: u64 = 512 << 20;
/// The least size that a log counts for, which limits their number.
const BYTES_MIN: u64 = 64 << 10;

#[derive(Serialize, Deserialize)]
pub struct KeptLog {
    pub task_id: String,
    pub task_name: String,
    pub service_id: String,
    pub begins: SystemTime,
    pub ends: SystemTime,
    bytes: u64,
}

#[derive(Clone)]
pub struct KeptLogs(PathBuf);

impl KeptLogs {
    pub fn new(state_dir: &Path) -> Self {
        Self(state_dir.join(DIRECTORY))
    }

    /// Links the files of a log, so that they outlast the container.
    pub(crate) fn keep(&self, layout: &Layout, task: &ContainerConfig) -> io::Result<()> {
        let paths = (0..).map(|number| logs::numbered(&layout.log(), number));
        let files = Vec::from_iter(paths.map_while(|path| Some((path.metadata().ok()?, path))));
        let Some((newest, _)) = files.iter().find(|(file, _)| file.len() > 0) else {
            return Ok(());
        };
        let label = |key| task.spec.labels.get(key).cloned().unwrap_or_default();
        let about = KeptLog {
            task_id: task.id.to_string(),
            task_name: label(labels::TASK_NAME),
            service_id: label(labels::SERVICE_ID),
            begins: layout.config().metadata()?.modified()?,
            ends: newest.modified()?,
            bytes: files.iter().map(|(file, _)| file.blocks() * 512).sum(),
        };
        let directory = self.0.join(&about.task_id);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        fs::write(directory.join(ABOUT), serde_json::to_vec(&about)?)?;
        let mut numbered = files.iter().enumerate();
        numbered.try_for_each(|(number, (_, path))| {
            fs::hard_link(path, logs::numbered(&directory.join("log"), number))
        })
    }

    pub fn read(&self, task: &ContainerId, query: LogQuery) -> Option<LogStream> {
        let log = self.0.join(task.as_str()).join("log");
        log.exists().then(|| logs::stream(log, query, Default::default(), async {}))
    }

    pub fn list(&self) -> Vec<KeptLog> {
        self.directories().filter_map(|it| about(&it)).collect()
    }

    fn directories(&self) -> impl Iterator<Item = PathBuf> {
        fs::read_dir(&self.0).into_iter().flatten().flatten().map(|entry| entry.path())
    }

    pub async fn prune_forever(self) {
        loop {
            let logs = self.clone();
            if let Ok(Err(error)) = tokio::task::spawn_blocking(move || logs.prune()).await {
                tracing::warn!(%error, "failed to remove old logs");
            }
            tokio::time::sleep(Duration::from_secs(60)).await;
        }
    }

    /// Removes the logs beyond the limits. They take at most a tenth of the space that would be free.
    fn prune(&self) -> io::Result<()> {
        let Ok(disk) = rustix::fs::statvfs(&self.0) else { return Ok(()) };
        let (all, now) = (self.list(), SystemTime::now());
        let room = disk.f_bavail * disk.f_frsize + all.iter().map(|it| it.bytes).sum::<u64>();
        let surplus =
            surplus(all, BYTES_MAX.min(room / 10), now).into_iter().map(|id| self.0.join(id));
        // A power cut may have emptied the description.
        let is_old = |path: &PathBuf| {
            path.metadata().and_then(|it| it.modified()).is_ok_and(|at| at + AGE_MAX < now)
        };
        surplus.chain(self.directories().filter(is_old)).try_for_each(fs::remove_dir_all)
    }
}

fn about(directory: &Path) -> Option<KeptLog> {
    serde_json::from_slice(&fs::read(directory.join(ABOUT)).ok()?).ok()
}

/// Returns the tasks whose logs must go. The service with the most gives way first, so that a loop of
/// crashes erases nothing of the others.
fn surplus(mut all: Vec<KeptLog>, room: u64, now: SystemTime) -> Vec<String> {
    all.sort_by_key(|log| Reverse(log.ends));
    let mut sums = std::collections::BTreeMap::<&str, u64>::new();
    let mut ranked = Vec::from_iter(all.iter().map(|log| {
        let sum = sums.entry(&log.service_id).or_default();
        *sum += log.bytes.max(BYTES_MIN);
        (*sum, log)
    }));
    ranked.sort_by_key(|(sum, _)| *sum);
    let mut total = 0;
    ranked.retain(|(_, log)| {
        log.ends + AGE_MAX < now || {
            total += log.bytes.max(BYTES_MIN);
            total > room
        }
    });
    ranked.into_iter().map(|(_, log)| log.task_id.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_logs_and_those_of_the_loudest_service_go() {
        let now = SystemTime::now();
        let log = |(service, days): (&str, u32)| KeptLog {
            task_id: format!("{service}{days}"),
            task_name: String::new(),
            service_id: service.to_owned(),
            begins: now,
            ends: now - AGE_MAX / 7 * days,
            bytes: 1,
        };
        let all = [("loud", 1), ("loud", 2), ("loud", 3), ("quiet", 6), ("old", 8)].map(log);
        assert_eq!(surplus(all.into(), 3 * BYTES_MIN, now), ["old8", "loud3"]);
    }
}
