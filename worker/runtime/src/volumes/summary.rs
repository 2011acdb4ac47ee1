//! Summary of this node's volumes, with which the managers place tasks.

use std::{collections::BTreeSet, fs, time::Duration};

use tokio::sync::broadcast::error::RecvError;
use weft_model::{object::NodeVolumes, spec::check_volume_name};

use super::{Volumes, fill::is_empty};

/// Minimum time between two readings of all volumes.
const PAUSE: Duration = Duration::from_millis(500);

impl Volumes {
    /// Returns the named volumes that have files or options. Those of plugins may have files.
    pub fn summary(&self) -> NodeVolumes {
        let mut summary = NodeVolumes::default();
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let names: BTreeSet<_> =
            entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        for name in names.into_iter().filter(|name| check_volume_name(name).is_ok()) {
            match self.get(&name) {
                Ok(volume) if volume.is_anonymous() => {}
                Ok(volume) if volume.global || !volume.options.is_empty() => {
                    if summary.mounted.len() < NodeVolumes::MAX {
                        summary.mounted.insert(name, NodeVolumes::digest(&volume.options));
                    }
                }
                // The files count even if their record is damaged.
                volume => {
                    if summary.filled.len() < NodeVolumes::MAX
                        && (volume.as_ref().is_ok_and(|volume| !volume.driver.is_empty())
                            || is_empty(&self.data(&name)).is_ok_and(|empty| !empty))
                    {
                        summary.filled.insert(name, volume.map_or(0, |it| it.generation));
                    }
                }
            }
        }
        summary
    }

    /// Returns when a volume or the end of a container has made the summary differ from `known`.
    /// Files that are written to an empty volume cause no event.
    pub async fn summary_changed(&self, known: &NodeVolumes) {
        let (_, mut events) = crate::events::subscribe();
        loop {
            match events.recv().await {
                Ok(event) if event.r#type != "volume" && event.action != "die" => continue,
                Ok(_) | Err(RecvError::Lagged(_)) => events = events.resubscribe(),
                Err(RecvError::Closed) => std::future::pending().await,
            }
            let volumes = self.clone();
            let now = tokio::task::spawn_blocking(move || volumes.summary()).await;
            if now.is_ok_and(|now| now != *known) {
                return;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}
