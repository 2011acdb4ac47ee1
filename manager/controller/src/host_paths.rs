//! Compares the paths of their host that containers mount.

use std::{collections::BTreeMap, path::Path};

use weft_model::spec::Access;
pub(crate) use weft_model::spec::host_paths as paths;

pub(crate) type Paths = BTreeMap<String, Access>;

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
