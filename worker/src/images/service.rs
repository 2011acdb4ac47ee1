//! Pulls for the tasks of services.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::Instant;
use weft_image::{
    config::ImageConfig,
    digest::Digest,
    name::ImageName,
    platform::Platform,
    pull::{self, LayerEvent, LayerState, PARALLEL_LAYERS, Pulled},
    store::{NewImage, Store},
};
use weft_model::Task;

use super::{
    Error, Images, PullHandle, pin,
    pull::{Reporter, Subject},
    sources::{Sources, Wanted},
};

/// Minimum progress in percent, and minimum time, between two reports. Each is an entry in the
/// managers' log.
const REPORT_STEP: u64 = 5;
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

impl Images {
    /// Pulls the image of a task. `report` receives status messages such as `pulling 40 %`.
    pub async fn pull_for_task(
        self: &Arc<Self>,
        task: &Task,
        report: impl Fn(&str) + Send + Sync,
    ) -> Result<Pulled, Error> {
        let report = &|percent: u64| report(&format!("pulling {percent} %"));
        report(0);
        if let Some(pinned) = &task.container.image_pin {
            let (images, task, id) = (Arc::clone(self), task.clone(), pin::own_id(pinned)?);
            let work =
                move |reporter| async move { images.pull_pinned(&task, id, &reporter).await };
            return follow(self.share(Subject::Id(id), work)?, report).await;
        }
        let name = &ImageName::parse(&task.container.image)?;
        let given = Sources::of(self, task).await.credentials;
        let pull = |credentials| async move {
            follow(self.pull(name, Platform::host(), credentials)?, report).await
        };
        self.with_credentials(name, given, pull).await
    }

    async fn pull_pinned(
        &self,
        task: &Task,
        id: Digest,
        reporter: &Reporter,
    ) -> Result<Pulled, Error> {
        let sources = Sources::of(self, task).await;
        let config = sources.config(id).await?;
        reporter.config(config.clone());
        let parsed: ImageConfig =
            weft_image::json::from_slice(&config).map_err(pull::Error::Config)?;
        let layers = parsed.rootfs.diff_ids;
        let _hold = self.store.hold(&layers);
        self.fetch_layers(&sources, id, layers, reporter).await?;
        // No tag: on this node it may belong to another image.
        // Nor a user's digest, which nobody has compared with the image.
        let name = sources.name.clone().filter(|_| !task.container.is_confined());
        let digest = name.as_ref().and_then(|name| name.digest).unwrap_or(id);
        let commit = move |store: &Store| {
            let image = NewImage { config: &config, manifest: None, names: name.as_slice() };
            Ok(store.commit_pulled(&image)?)
        };
        Ok(Pulled { id: self.blocking(commit).await?, digest, new: true })
    }

    async fn fetch_layers(
        &self,
        sources: &Sources<'_>,
        id: Digest,
        layers: Vec<Digest>,
        reporter: &Reporter,
    ) -> Result<(), Error> {
        let mut seen = BTreeSet::new();
        let mut missing: Vec<_> = layers.into_iter().enumerate().collect();
        missing.retain(|(_, layer)| !self.store.has_layer(layer) && seen.insert(*layer));
        let wanted = &Wanted::new(id, seen.into_iter().collect());
        let mut fetches = Vec::new();
        for (position, layer) in missing {
            let report = move |state| reporter.layer(LayerEvent { layer, state });
            report(LayerState::Waiting);
            fetches.push(async move {
                // The pull of another image may have brought it in the meantime.
                if !self.store.has_layer(&layer) {
                    sources.layer(wanted, (position, layer), &report).await?;
                }
                report(LayerState::PullComplete);
                Ok::<(), Error>(())
            });
        }
        stream::iter(fetches).buffer_unordered(PARALLEL_LAYERS).try_collect().await
    }
}

/// Waits for the end of a pull, and reports its progress.
async fn follow(mut pull: PullHandle, report: &(dyn Fn(u64) + Sync)) -> Result<Pulled, Error> {
    let (mut reported, mut at) = (0, Instant::now());
    loop {
        // The timeout reports the last step of a pull that has stalled.
        if let Ok((_, Some(result))) = tokio::time::timeout(REPORT_INTERVAL, pull.next()).await {
            return result;
        }
        let percent = pull.percent();
        if percent >= reported + REPORT_STEP && at.elapsed() >= REPORT_INTERVAL {
            (reported, at) = (percent, Instant::now());
            report(percent);
        }
    }
}
