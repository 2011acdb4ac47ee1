//! Waits for paths of the host, whose file systems may never answer.

use std::{collections::BTreeMap, fs, path::PathBuf, sync::Mutex, thread};

use tokio::sync::watch;
use weft_model::spec::Mount;
use weft_worker_runtime::volumes::Volumes;

use crate::{host::absent_mounts, mutex::lock};

/// A call of stat(2). It has the error, if any, once its sender is gone.
type Call = watch::Receiver<Option<String>>;

/// The calls that have not returned. A path that hangs costs one thread, however many wait for it.
static PENDING: Mutex<BTreeMap<String, Call>> = Mutex::new(BTreeMap::new());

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
    let mut call = {
        let mut pending = lock(&PENDING);
        pending.retain(|_, call| call.has_changed().is_ok());
        pending.entry(path.to_owned()).or_insert_with(|| ask(path.to_owned())).clone()
    };
    while call.changed().await.is_ok() {}
    call.borrow().clone()
}

/// Returns why a container would start on the empty directory beneath a disk.
pub(crate) async fn absent_disk(mounts: &[Mount], volumes: &Volumes) -> Option<String> {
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

fn ask(path: String) -> Call {
    let (result, call) = watch::channel(None);
    let spawned = thread::Builder::new().spawn(move || {
        result.send_replace(fs::metadata(path).err().map(|error| error.to_string()));
    });
    if let Err(error) = spawned {
        tracing::warn!(%error, "failed to start a thread to check a path");
    }
    call
}
