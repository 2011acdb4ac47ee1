//! Waits of a task that must have a way out: for paths of the host, and for the end of a job.

use std::{
    pin::pin,
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use weft_model::{Task, spec::ROOTFS};
use weft_proto::convert::value;
use weft_worker_runtime::volumes::Volumes;

use crate::containers::{driver::Abort, host_paths};

/// Time after which a task says which path it waits for.
const SLOW: Duration = Duration::from_secs(3);
const DISK_POLL: Duration = Duration::from_secs(1);

/// Waits until the task's paths on the host answer and are mounted, or the task is given up. After a
/// failure it could move to another node.
pub(super) async fn for_paths(
    task: &Task,
    volumes: &Volumes,
    wanted: &mut watch::Receiver<Option<Arc<Task>>>,
    report: impl Fn(String),
) -> Result<(), Abort> {
    let is_given_up = |task: &Option<Arc<Task>>| !task.as_deref().is_some_and(Task::is_live);
    let root = task.container.image.strip_prefix(ROOTFS).filter(|path| path.starts_with('/'));
    for path in Vec::from_iter(host_paths::of(&task.container.mounts).chain(root)) {
        let mut answered = pin!(host_paths::answered(path));
        if timeout(SLOW, &mut answered).await.is_ok() {
            continue;
        }
        report(format!("waiting to mount {path}, whose file system does not answer"));
        tokio::select! {
            _ = answered => {}
            Ok(_) = wanted.wait_for(is_given_up) => return Err(Abort::Cancelled),
        }
    }
    let mut told = false;
    while let Some(why) = host_paths::absent_disk(&task.container.mounts, volumes).await {
        if !std::mem::replace(&mut told, true) {
            report(format!("waiting, because {why}"));
        }
        tokio::select! {
            () = sleep(DISK_POLL) => {}
            Ok(_) = wanted.wait_for(is_given_up) => return Err(Abort::Cancelled),
        }
    }
    Ok(())
}

/// The time for which the command of a task has run.
#[derive(Clone, Copy)]
pub(super) struct RunTime {
    supervised_since: Instant,
    /// The time under earlier daemons.
    earlier: Duration,
}

impl RunTime {
    pub(super) fn of(task: &Task) -> Self {
        let now = value::time(&SystemTime::now().into());
        Self { supervised_since: Instant::now(), earlier: now.since(task.ran_since.unwrap_or(now)) }
    }

    pub(super) fn left_of(self, limit: Duration) -> Duration {
        limit.saturating_sub(self.earlier + self.supervised_since.elapsed())
    }
}

/// Returns `None` at once if there is no limit, and otherwise when it is reached.
pub(super) async fn for_limit(run_time: Option<RunTime>, limit: Option<Duration>) -> Option<()> {
    sleep(run_time?.left_of(limit?)).await;
    Some(())
}
