//! Mounts of parts of volumes.
//!
//! Another container may replace any directory of a volume by a link. So the part is opened once,
//! without leaving the volume, and bound to a place that no container can change.

use std::{
    fs::{self, File},
    io,
    os::fd::{AsRawFd, OwnedFd},
    path::{Path, PathBuf},
};

use weft_model::stack;

use super::volumes::{bind, may_change, set_first_owner};
use crate::{
    Access, Error, Mount,
    layout::Layout,
    mount_points::{open, open_or_create},
    volumes::Volumes,
};

/// Binds each part to its [`Layout::subpath`], in the caller's own mount namespace.
pub(super) fn provide(mounts: &[Mount], layout: &Layout) -> Result<(), Error> {
    let volumes = Volumes::new(layout.node_state());
    for (position, mount) in mounts.iter().enumerate() {
        let Mount::Volume { name, subpath, labels, target, access, .. } = mount else { continue };
        let failed = |error| Error::io("cannot mount", Path::new(name).join(subpath))(error);
        let mut source = volumes.data(name);
        if !subpath.is_empty() {
            let part = match may_change(mount) {
                true => open_or_create(&source, Path::new(subpath), None),
                false => open(&source, Path::new(subpath)),
            };
            source = layout.subpath(position);
            bind_part(&part.map_err(failed)?, &source).map_err(failed)?;
            set_first_owner(&source, mount).map_err(failed)?;
        }
        // In a project's directory, the mount points of the data inside it would exist.
        if *access == Access::ReadOnly && labels.contains_key(stack::DIRECTORY) && may_change(mount)
        {
            let others = mounts
                .iter()
                .filter(|other| matches!(other, Mount::Volume { .. }) && *other != mount);
            for inner in
                others.filter_map(|other| Path::new(other.target()).strip_prefix(target).ok())
            {
                open_or_create(&source, inner, None).map_err(failed)?;
            }
        }
    }
    Ok(())
}

fn bind_part(part: &OwnedFd, place: &Path) -> io::Result<()> {
    let source = PathBuf::from(format!("/proc/self/fd/{}", part.as_raw_fd()));
    if source.is_dir() {
        fs::create_dir_all(place)?;
    } else {
        File::create(place)?;
    }
    bind(&source, place)
}
