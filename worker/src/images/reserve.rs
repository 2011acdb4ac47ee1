//! Space on the disk of the state directory that images may not take.

use std::{os::unix::fs::MetadataExt as _, path::Path, sync::Arc, time::Duration};

use parking_lot::Mutex;
use weft_image::store::Store;

use super::{Cluster, Error};

/// Room for assignments, the node's log and the state of containers.
const OF_NODE: u64 = 8 << 20;
/// A manager refuses all changes below 64 MiB, and its log grows in chunks of 16 MiB.
const OF_MANAGER: u64 = 80 << 20;

/// Returns the reserve for the node's role at the time of each call.
pub(super) fn of(
    state_dir: &Path,
    images: &Path,
    cluster: Arc<Mutex<Option<Arc<Cluster>>>>,
) -> impl Fn() -> u64 + use<> {
    let device = |path: &Path| path.metadata().ok().map(|meta| meta.dev());
    let is_shared = device(state_dir) == device(images);
    move || match &*cluster.lock() {
        _ if !is_shared => 0,
        Some(cluster) if cluster.is_manager() => OF_MANAGER,
        Some(_) | None => OF_NODE,
    }
}

/// Removes the layers of an image that did not fit. Kept for the next attempt, they would leave no
/// room for other images.
pub(super) async fn give_back(store: &Arc<Store>, failure: Option<Error>) {
    if !failure.is_some_and(|error| error.is_disk_full()) {
        return;
    }
    let store = Arc::clone(store);
    let remove = move || store.remove_abandoned_layers(Duration::ZERO);
    if let Ok(Err(error)) = weft_proto::task::spawn_blocking(remove).await {
        tracing::warn!(%error, "failed to remove the layers of an image that does not fit");
    }
}
