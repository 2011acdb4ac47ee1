//! Summary of this node's volumes, with which the managers place tasks.

use std::{collections::BTreeSet, fs, time::Duration};

use tokio::sync::{Notify, broadcast::error::RecvError};
use weft_model::{object::NodeVolumes, spec::check_volume_name};

use super::{Volume, Volumes, fill::is_empty};

/// Minimum time between two readings of all volumes.
const PAUSE: Duration = Duration::from_millis(500);

/// Signals the changes of records, which are no events for users.
static RECORD_CHANGED: Notify = Notify::const_new();

pub(super) fn announce_change() {
    RECORD_CHANGED.notify_one();
}

impl Volumes {
    /// Returns the named volumes that have files, options or a generation. Those of plugins may have
    /// files.
    pub fn summary(&self) -> NodeVolumes {
        let mut summary = NodeVolumes { other_paths: self.other_paths(), ..NodeVolumes::default() };
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let names: BTreeSet<_> =
            entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        let names = names.into_iter().filter(|name| check_volume_name(name).is_ok());
        let mut all: Vec<_> = names.map(|name| (self.get(&name), name)).collect();
        // The data of services must not fall beyond the limit.
        all.sort_by_key(|(volume, _)| volume.as_ref().is_ok_and(|it| it.generation == 0));
        for (volume, name) in all {
            match volume {
                Ok(volume) if volume.is_anonymous() => {}
                Ok(volume) if volume.global || !volume.options.is_empty() => {
                    if summary.mounted.len() < NodeVolumes::MAX {
                        self.classify(&volume, &mut summary);
                        summary.mounted.insert(name, NodeVolumes::digest(&volume.options));
                    }
                }
                // The files count even if their record is damaged.
                volume => {
                    let has_files = volume.as_ref().is_ok_and(|volume| !volume.driver.is_empty())
                        || is_empty(&self.data(&name)).is_ok_and(|empty| !empty);
                    let owner = volume
                        .as_ref()
                        .ok()
                        .and_then(|volume| weft_model::stack::name(&volume.labels));
                    let owner = owner.unwrap_or_default().to_owned();
                    let stamp = volume.map(|it| it.stamp()).unwrap_or_default();
                    let kind = if has_files { &mut summary.filled } else { &mut summary.empty };
                    if (has_files || stamp.generation > 0) && kind.len() < NodeVolumes::MAX {
                        kind.insert(name.clone(), stamp.generation);
                        summary.note_stamp(&name, stamp);
                        summary.owners.insert(name, owner);
                    }
                }
            }
        }
        summary
    }

    /// Enters a volume that mounts another file system into the sets of its kind.
    fn classify(&self, volume: &Volume, summary: &mut NodeVolumes) {
        let name = &volume.name;
        if volume.global {
            summary.global.insert(name.clone(), volume.driver.clone());
            if fs::read_dir(self.mounts_of(name)).is_ok_and(|mut mounts| mounts.next().is_some()) {
                summary.held.insert(name.clone());
            }
        } else if !volume.is_tmpfs() {
            summary.defined.insert(name.clone());
            let is_remote = volume.driver.is_empty() && NodeVolumes::is_remote(&volume.options);
            let kind = if is_remote { &mut summary.remote } else { &mut summary.on_disk };
            kind.insert(name.clone());
        }
    }

    /// Returns when a volume or the end of a container has made the summary differ from `known`.
    /// Files that are written to an empty volume cause no event.
    pub async fn summary_changed(&self, known: &NodeVolumes) {
        let (_, mut events) = crate::events::subscribe();
        loop {
            tokio::select! {
                () = RECORD_CHANGED.notified() => {}
                event = events.recv() => match event {
                    Ok(event) if event.r#type != "volume" && event.action != "die" => continue,
                    Ok(_) | Err(RecvError::Lagged(_)) => events = events.resubscribe(),
                    Err(RecvError::Closed) => std::future::pending().await,
                }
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
