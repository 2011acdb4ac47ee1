//! Writable layers that several containers use, one after the other.
//!
//! Such a layer is `STATE/shared-layers/ID`, with the ID of its first container. Each of its containers
//! has a link to it, and it is removed with the last one. Links are created before the layer is moved
//! there and removed after it has left, so a crash neither loses a layer nor leaves one behind.

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt as _, symlink},
    path::{Path, PathBuf},
};

use parking_lot::Mutex;

use crate::{
    ContainerId, Error,
    layout::{Layout, containers},
    pid,
};

const DIRECTORY: &str = "shared-layers";
const LINK: &str = "shared-layer";

/// Keeps two containers that are removed at once from leaving the layer to each other.
static LINKS: Mutex<()> = Mutex::new(());

/// Returns the layer of a container, if it is shared.
pub(crate) fn path(layout: &Layout) -> Option<PathBuf> {
    let target = fs::read_link(layout.state.join(LINK)).ok()?;
    Some(layout.node_state().join(DIRECTORY).join(target.file_name()?))
        .filter(|layer| layer.exists())
}

/// Gives a new container the layer of `first`, which may still be mounted.
pub(crate) fn join(layout: &Layout, first: &ContainerId) -> Result<(), Error> {
    let _links = LINKS.lock();
    let directory = layout.node_state().join(DIRECTORY);
    let layer = directory.join(first.as_str());
    let join = || {
        link(layout, first)?;
        if layer.try_exists()? {
            return Ok(());
        }
        let mut owner = layout.sibling(first.as_str());
        if !owner.upper().try_exists()? {
            tracing::warn!(container = %first, "the container was removed, so its successor starts without its files");
            owner = layout.clone();
        }
        link(&owner, first)?;
        DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        fs::rename(owner.upper(), &layer)?;
        File::open(&directory)?.sync_all()
    };
    join().map_err(Error::io("cannot share the writable layer", &layer))
}

fn link(layout: &Layout, first: &ContainerId) -> io::Result<()> {
    let link = layout.state.join(LINK);
    if !link.is_symlink() {
        symlink(Path::new("../..").join(DIRECTORY).join(first.as_str()), link)?;
    }
    File::open(&layout.state)?.sync_all()
}

/// Ends the use by a container that is being removed. The last one takes the layer into its directory.
pub(crate) fn leave(layout: &Layout) -> Result<(), Error> {
    let _links = LINKS.lock();
    let Some(layer) = path(layout) else { return Ok(()) };
    if other_users(layout)?.is_empty() {
        fs::rename(&layer, layout.state.join("unused-layer"))
            .map_err(Error::io("cannot move", &layer))?;
    }
    let link = layout.state.join(LINK);
    fs::remove_file(&link).map_err(Error::io("cannot remove", &link))
}

/// Returns why the container's layer cannot be mounted now: two mounts of one layer damage it.
pub(crate) fn obstacle(layout: &Layout) -> Result<Option<String>, Error> {
    let running =
        other_users(layout)?.into_iter().find(|id| pid::running_pid(&layout.sibling(id)).is_some());
    Ok(running.map(|id| format!("its files are in use by container {id:.12}")))
}

fn other_users(layout: &Layout) -> Result<Vec<String>, Error> {
    let mut users = Vec::new();
    let Some(layer) = path(layout) else { return Ok(users) };
    let all = containers(layout.node_state());
    for entry in fs::read_dir(&all).map_err(Error::io("cannot list", &all))? {
        let entry = entry.map_err(Error::io("cannot list", &all))?;
        let id = entry.file_name().to_string_lossy().into_owned();
        let other = layout.sibling(&id);
        if other.state != layout.state && path(&other).as_ref() == Some(&layer) {
            users.push(id);
        }
    }
    Ok(users)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(name: &str) -> ContainerId {
        ContainerId::new(name).unwrap()
    }

    /// Returns a container whose own layer has its name in a file.
    fn container(root: &Path, name: &str) -> Layout {
        let layout = Layout::new(root, root, &id(name));
        let upper = layout.upper();
        fs::create_dir_all(&upper).unwrap();
        fs::write(upper.join("mark"), name).unwrap();
        layout
    }

    fn mark(layout: &Layout) -> String {
        fs::read_to_string(path(layout).unwrap().join("mark")).unwrap()
    }

    fn remove(layout: &Layout) {
        leave(layout).unwrap();
        fs::remove_dir_all(&layout.state).unwrap();
    }

    #[test]
    fn layer_lasts_until_its_last_container_is_removed() {
        let root = tempfile::tempdir().unwrap();
        let [first, failed, last] = ["a", "b", "c"].map(|name| container(root.path(), name));
        join(&failed, &id("a")).unwrap();
        remove(&failed);
        assert_eq!(mark(&first), "a");
        join(&last, &id("a")).unwrap();
        remove(&first);
        assert_eq!(mark(&last), "a");
        remove(&last);
        assert_eq!(fs::read_dir(root.path().join(DIRECTORY)).unwrap().count(), 0);
    }

    #[test]
    fn successor_of_a_removed_container_passes_on_its_own_files() {
        let root = tempfile::tempdir().unwrap();
        let [second, third] = ["b", "c"].map(|name| container(root.path(), name));
        join(&second, &id("a")).unwrap();
        join(&third, &id("a")).unwrap();
        assert_eq!(mark(&third), "b");
    }
}
