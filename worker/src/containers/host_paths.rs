//! Waits for paths of the host, whose file systems may never answer.

use std::{collections::BTreeMap, fs, sync::Mutex, thread};

use tokio::sync::watch;

use crate::mutex::lock;

/// The calls that have not returned. A path that hangs costs one thread, however many wait for it.
static PENDING: Mutex<BTreeMap<String, watch::Receiver<()>>> = Mutex::new(BTreeMap::new());

/// Returns when the file system of a path has answered, whatever the answer. Cancel-safe.
pub(crate) async fn answered(path: &str) {
    let mut call = {
        let mut pending = lock(&PENDING);
        pending.retain(|_, call| call.has_changed().is_ok());
        pending.entry(path.to_owned()).or_insert_with(|| ask(path.to_owned())).clone()
    };
    // The thread sends nothing, so this returns when it ends.
    let _ = call.changed().await;
}

fn ask(path: String) -> watch::Receiver<()> {
    let (running, call) = watch::channel(());
    let spawned = thread::Builder::new().spawn(move || {
        let _running = running;
        fs::metadata(path)
    });
    if let Err(error) = spawned {
        tracing::warn!(%error, "failed to start a thread to check a path");
    }
    call
}
