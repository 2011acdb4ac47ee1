//! The paths of its host that a container mounts.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use super::{Access, ContainerSpec, Mount, VolumeScope};
use crate::stack;

/// Directories without data, however they are mounted.
const TRANSIENT: [&str; 5] = ["/dev", "/proc", "/run", "/sys", "/var/run"];

/// Returns the paths of the host that a container mounts, also by way of a volume.
pub fn host_paths(container: &ContainerSpec) -> BTreeMap<String, Access> {
    let mut all = BTreeMap::new();
    for (source, access) in container.mounts.iter().filter_map(host_path) {
        let path = PathBuf::from_iter(Path::new(source).components());
        if stack::ON_EVERY_HOST.iter().any(|common| path == Path::new(common)) {
            continue;
        }
        let is_transient = source.ends_with(".sock")
            || TRANSIENT.iter().any(|directory| path.starts_with(directory));
        let known = all.entry(path.display().to_string()).or_insert(Access::ReadOnly);
        if access == Access::ReadWrite && !is_transient {
            *known = access;
        }
    }
    all
}

fn host_path(mount: &Mount) -> Option<(&String, Access)> {
    match mount {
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
