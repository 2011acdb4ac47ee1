//! The paths of its host that a container mounts.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use weft_model::{
    spec::{Access, ContainerSpec, Mount, VolumeScope},
    stack,
};

/// Directories without data, however they are mounted.
const TRANSIENT: [&str; 5] = ["/dev", "/proc", "/run", "/sys", "/var/run"];

pub(crate) type Paths = BTreeMap<String, Access>;

/// Returns the paths of the host that a container mounts, also by way of a volume.
pub(crate) fn paths(container: &ContainerSpec) -> Paths {
    let mut all = Paths::new();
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

pub(crate) fn written(paths: &Paths) -> impl Iterator<Item = &String> {
    paths.iter().filter(|(_, access)| **access == Access::ReadWrite).map(|(path, _)| path)
}

/// Returns whether one of the paths contains `other`, or is a part of it.
pub(crate) fn overlaps(paths: &Paths, other: &str) -> bool {
    paths.keys().any(|own| Path::new(own).starts_with(other) || Path::new(other).starts_with(own))
}

/// Returns whether one side mounts what the other writes.
pub(crate) fn share_data(one: &Paths, other: &Paths) -> bool {
    written(one).any(|path| overlaps(other, path)) || written(other).any(|path| overlaps(one, path))
}
