//! The paths of its host that a container mounts.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use super::{Access, ContainerSpec, Mount, PathSharing, VolumeScope};
use crate::stack;

/// Directories without data, however they are mounted.
const TRANSIENT: [&str; 5] = ["/dev", "/proc", "/run", "/sys", "/var/run"];

/// Returns the paths of the host that a container mounts, also by way of a volume.
pub fn host_paths(container: &ContainerSpec) -> BTreeMap<String, Access> {
    let mut all = BTreeMap::new();
    for (path, access) in container.mounts.iter().filter_map(path_of) {
        let known = all.entry(path).or_insert(Access::ReadOnly);
        if access == Access::ReadWrite {
            *known = access;
        }
    }
    all
}

/// Returns the paths in which a container may keep data, each with whether it is marked as shared.
pub fn data_paths(container: &ContainerSpec) -> BTreeMap<String, bool> {
    let written = container.mounts.iter().filter_map(|mount| {
        let (path, access) = path_of(mount)?;
        (access == Access::ReadWrite).then(|| (path, mount.is_shared()))
    });
    written.collect()
}

/// Returns the path of the host that a mount depends on. One that cannot hold data counts as read-only.
pub fn path_of(mount: &Mount) -> Option<(String, Access)> {
    let (source, access) = host_path(mount)?;
    let path = PathBuf::from_iter(Path::new(source).components());
    if stack::ON_EVERY_HOST.iter().any(|common| path == Path::new(common)) {
        return None;
    }
    let is_transient =
        source.ends_with(".sock") || TRANSIENT.iter().any(|directory| path.starts_with(directory));
    Some((path.display().to_string(), if is_transient { Access::ReadOnly } else { access }))
}

fn host_path(mount: &Mount) -> Option<(&String, Access)> {
    match mount {
        Mount::Bind { sharing: PathSharing::PerNode, .. } => None,
        Mount::Bind { source, access, .. } => Some((source, *access)),
        Mount::Volume { options, access, driver, scope: VolumeScope::Cluster, .. }
            if driver.is_empty() =>
        {
            options.get("o")?.split(',').find(|option| matches!(*option, "bind" | "rbind"))?;
            Some((options.get("device")?, *access))
        }
        Mount::Volume { .. } | Mount::Tmpfs { .. } => None,
    }
}
