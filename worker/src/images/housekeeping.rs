//! Syncs new images to the disk, and removes unused ones when the disk fills up.

use std::{error::Error, sync::Arc, time::Duration};

use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use weft_model::State;
use weft_worker_runtime::{Runtime, chain};

use super::Images;
use crate::cluster::Assigned;
use crate::usage::Usage;

/// Default use of the disk, in percent, above which images are removed.
pub const GC_THRESHOLD: u8 = 85;
/// Removal ends this many points below the threshold, so that it does not follow every pull.
const GC_MARGIN: u8 = 10;
const INTERVAL: Duration = Duration::from_secs(60);
/// Delay from a pull to the sync. The first container starts in it: its own small writes would
/// otherwise queue behind the image.
const SYNC_DELAY: Duration = Duration::from_secs(1);

pub(crate) struct Housekeeping {
    pub images: Arc<Images>,
    pub runtime: Arc<dyn Runtime>,
    pub assigned: watch::Receiver<Assigned>,
    /// The node's own state.
    pub own: Option<watch::Receiver<Arc<State>>>,
    pub gc_threshold: u8,
}

impl Housekeeping {
    pub(crate) async fn run(self) {
        let images = &self.images;
        loop {
            sleep(SYNC_DELAY).await;
            images.sync().await;
            if let Err(error) = self.collect().await {
                tracing::warn!(error = chain(&*error), "failed to remove unused images");
            }
            // Other programs fill the disk, too.
            let _ = timeout(INTERVAL, images.written.notified()).await;
        }
    }

    async fn collect(&self) -> Result<(), Box<dyn Error + Send + Sync>> {
        let images = &self.images;
        let store = &images.store;
        if store.disk_used()? <= self.gc_threshold.into() || store.layers()?.is_empty() {
            return Ok(());
        }
        let source = self.assigned.borrow().0;
        let needs = images.needs(source).await;
        if needs.is_unknown {
            return Err("no manager says which images the services need".into());
        }
        let removal = images.remove().await;
        let state = self.own.as_ref().map(|own| Arc::clone(&own.borrow()));
        let needed = needs.with(&Usage::collect(&*self.runtime, state.as_deref()).await?.images());
        let target = self.gc_threshold.saturating_sub(GC_MARGIN).into();
        for id in removal.run(needed, move |store, needed| Ok(store.evict(target, needed)?)).await?
        {
            tracing::info!(image = %id, "removed an unused image to free disk space");
        }
        Ok(())
    }
}

impl Images {
    pub(crate) async fn sync(&self) {
        if !self.store.unsynced().is_empty()
            && let Err(error) = self.blocking(|store| Ok(store.sync()?)).await
        {
            tracing::error!(error = chain(&error), "failed to sync new images to the disk");
        }
    }
}
