//! Namespaces and volumes that a new container shares with existing ones.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use weft_model::{
    Rejected, State,
    spec::{Field, Invalid, Mount},
};
use weft_proto::{convert::container::mount, v1};

/// Replaces names of containers by IDs, and adds the mounts of `volumes_from`.
pub(super) fn resolve(wire: &mut v1::RunSpec, state: &State) -> Result<(), Rejected> {
    let Some(spec) = &mut wire.container else { return Ok(()) };
    for mode in [&mut spec.pid_mode, &mut spec.ipc_mode] {
        if let Some(name) = mode.strip_prefix("container:") {
            *mode = format!("container:{}", state.container_named(name)?.id);
        }
    }
    // On the same path, the container's own mount wins, and then the last one given. As in Docker, `-v PATH`
    // only asks for some volume, so it comes last.
    let is_bare = |own: &v1::Mount| {
        own.r#type == "volume" && own.source.is_empty() && !wire.long_mounts.contains(&own.target)
    };
    let given = spec.mounts.iter().filter(|own| !is_bare(own));
    let mut targets: BTreeSet<_> = given.map(|own| PathBuf::from(&own.target)).collect();
    for text in wire.volumes_from.iter().rev() {
        for shared in mounts_of(text, state)? {
            if targets.insert(PathBuf::from(&shared.target)) {
                spec.mounts.retain(|own| Path::new(&own.target) != Path::new(&shared.target));
                spec.mounts.push(shared);
            }
        }
    }
    Ok(())
}

fn mounts_of(text: &str, state: &State) -> Result<Vec<v1::Mount>, Rejected> {
    let (name, read_only) = match text.split_once(':') {
        None => (text, false),
        Some((name, "rw")) => (name, false),
        Some((name, "ro")) => (name, true),
        Some(_) => {
            return Err(Invalid::new(Field::VolumesFrom, text, "must be CONTAINER[:ro|rw]").into());
        }
    };
    let all = state.container_named(name)?.spec.container.mounts.iter();
    let shared = all.filter(|one| !matches!(one, Mount::Tmpfs { .. })).map(mount);
    Ok(shared.map(|one| v1::Mount { read_only: one.read_only || read_only, ..one }).collect())
}
