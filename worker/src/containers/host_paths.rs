//! Waits for paths of the host, whose file systems may never answer.

use std::{fs, path::PathBuf};

use weft_model::spec::Mount;
use weft_worker_runtime::volumes::Volumes;

use crate::host::{absent_mounts, readings::Readings};

static ERRORS: Readings<String, String> = Readings::new();

/// Returns the paths of the host that the mounts name.
pub(crate) fn of(mounts: &[Mount]) -> impl Iterator<Item = &str> {
    let sources = mounts.iter().filter_map(|mount| match mount {
        Mount::Bind { source, .. } => Some(source.as_str()),
        Mount::Volume { options, .. } => options.get("device").map(String::as_str),
        Mount::Tmpfs { .. } => None,
    });
    sources.filter(|path| path.starts_with('/'))
}

/// Returns when the file system of a path has answered, with its error if any. Cancel-safe.
pub(crate) async fn answered(path: &str) -> Option<String> {
    ERRORS.wait(path.to_owned(), |path| fs::metadata(path).err().map(|it| it.to_string())).await
}

/// Records what the paths of a running container are, and the disks beneath them.
pub(crate) fn record(mounts: &[Mount], volumes: &Volumes) {
    for path in of(mounts).map(str::to_owned) {
        let volumes = volumes.clone();
        tokio::spawn(async move {
            // A share that hangs must not take a thread for each of its containers.
            answered(&path).await;
            let record = move || {
                if let Err(error) = volumes.record_host_path(&path) {
                    tracing::warn!(%error, path, "failed to record the disk of a host path");
                }
            };
            weft_proto::task::spawn_blocking(record).await
        });
    }
}

/// Returns why a container would start on the empty directory beneath a disk.
pub(crate) async fn absent_disk(mounts: &[Mount], volumes: &Volumes) -> Option<String> {
    let (own, known) = (Vec::from_iter(of(mounts).map(str::to_owned)), volumes.clone());
    if !own.is_empty() {
        let find = move || own.iter().find_map(|path| known.missing_disk(path));
        if let Ok(Some(why)) = weft_proto::task::spawn_blocking(find).await {
            return Some(why);
        }
    }
    let of_volume = |mount: &Mount| match mount {
        Mount::Volume { name, .. } => Some(volumes.data(name)),
        Mount::Bind { .. } | Mount::Tmpfs { .. } => None,
    };
    let paths = of(mounts).map(PathBuf::from).chain(mounts.iter().filter_map(of_volume));
    let paths = Some(Vec::from_iter(paths)).filter(|paths| !paths.is_empty())?;
    let find = move || paths.iter().find_map(|path| absent_mounts::above(path));
    // The task can only fail by a panic, which was logged.
    let point = weft_proto::task::spawn_blocking(find).await.ok()??;
    Some(format!("{} of /etc/fstab is not mounted", point.display()))
}
