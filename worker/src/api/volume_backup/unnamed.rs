//! The data that a backup misses, because the users of its volume keep it in volumes without a name.

use std::{collections::BTreeSet, fs, path::Path};

use tonic::{Code, Status};
use weft_proto::{convert::status::hinted, v1::BackupMode};
use weft_worker_runtime::{
    Mount,
    volumes::{ANONYMOUS, Volumes},
};

use super::users::User;

/// Returns the warnings for a backup, or refuses one that would delete what it is meant to save.
pub(super) fn check(
    volumes: &Volumes,
    saved: &str,
    users: &[User],
    mode: BackupMode,
) -> Result<BTreeSet<String>, Status> {
    let mut warnings = BTreeSet::new();
    for user in users {
        let deletes = mode == BackupMode::Stop && user.writes && user.service.is_some();
        for mount in &user.mounts {
            let Mount::Volume { name, target, labels, .. } = mount else { continue };
            if name == saved || !labels.contains_key(ANONYMOUS) {
                continue;
            }
            let is_inside = user.mounts.iter().any(|outer| {
                matches!(outer, Mount::Volume { name, .. } if name == saved)
                    && Path::new(target).starts_with(outer.target())
            });
            let files = volumes.get(name).ok().and_then(|it| fs::read_dir(it.mountpoint).ok());
            let has_files = files.is_none_or(|mut files| files.next().is_some());
            let text = format!(
                "{} keeps {target} in a volume without a name, which is not in the backup{}",
                user.name,
                if deletes { ", and which --stop deletes" } else { "" }
            );
            if deletes && is_inside && has_files {
                let hint = format!(
                    "leave out --stop; to save that volume, on its node: weft volume backup {name} -o FILE"
                );
                return Err(hinted(Code::FailedPrecondition, text, Some(&hint)));
            }
            warnings.extend((is_inside || has_files).then_some(text));
        }
    }
    Ok(warnings)
}
