//! The volumes that a container has without a name.

use std::path::{Path, PathBuf};

use crate::v1;

/// Returns a path in a container as an absolute one without `.` and a final slash.
pub fn clean(path: &str) -> PathBuf {
    Path::new("/").join(path).components().collect()
}

/// Returns whether a container gets no volume at a path that its image declares. One in the files of a
/// config would hide them, or have no mount point.
pub fn is_covered(container: &v1::ContainerSpec, path: &Path) -> bool {
    path.parent().is_none()
        || container.mounts.iter().any(|mount| clean(&mount.target) == path)
        || container.configs.iter().any(|config| path.starts_with(&config.target))
}

/// Returns the paths whose files end with the container, if its image declares these volumes.
pub fn unnamed_targets(container: &v1::ContainerSpec, declared: &[String]) -> Vec<String> {
    // The files of a volume with options are elsewhere.
    let given = container.mounts.iter().filter(|mount| {
        mount.r#type == "volume" && mount.source.is_empty() && mount.volume_options.is_empty()
    });
    let added = declared.iter().map(|path| clean(path)).filter(|path| !is_covered(container, path));
    given
        .map(|mount| mount.target.clone())
        .chain(added.map(|it| it.display().to_string()))
        .collect()
}
