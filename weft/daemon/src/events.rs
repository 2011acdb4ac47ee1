//! Events of the cluster's objects, while this node is a manager.

use std::time::{Instant, SystemTime};

use tokio::sync::watch;
use weft_manager::manager::Manager;
use weft_proto::convert::value;

pub(super) async fn run(mut managers: watch::Receiver<Option<Manager>>) {
    loop {
        let manager = managers.borrow_and_update().clone();
        let following = async {
            if let Some(manager) = manager {
                follow(&manager).await;
            }
            std::future::pending().await
        };
        let changed = tokio::select! {
            changed = managers.changed() => changed,
            never = following => never,
        };
        if changed.is_err() {
            return;
        }
    }
}

async fn follow(manager: &Manager) {
    let (started, mut began) = (Instant::now(), value::time(&SystemTime::now().into()));
    let (mut revisions, mut before) = (manager.store().watch(), manager.view());
    while revisions.changed().await.is_ok() {
        let after = manager.view();
        // The clock may have been set back.
        began = began.min(value::time(&SystemTime::now().into()) - started.elapsed());
        // A manager that replays its log or gets its first snapshot sees changes of the past.
        if after.now() >= began && before.cluster().is_some() {
            weft_worker::events::cluster_changed(&before, &after);
        }
        before = after;
    }
}
