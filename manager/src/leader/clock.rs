//! Sets the state's time back when it is ahead of the leader's clock.

use std::{sync::Arc, time::Duration};

use super::control::write;
use crate::shared::Core;

const INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run(core: Arc<Core>) {
    loop {
        if core.store.view().rewind_to(core.clock.now()).is_some() {
            // A decision that was made before would bring the former time back.
            let _deciding = core.deciding.write().await;
            let (state, now) = (core.store.view(), core.clock.now());
            if let Some(rewind) = state.rewind_to(now) {
                let gap = state.now().since(now);
                tracing::warn!(?gap, "the cluster's time is ahead of this clock; setting it back");
                write(&core, now, vec![rewind]).await;
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
