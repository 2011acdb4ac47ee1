//! Mounts of parts of volumes.
//!
//! Another container may replace any directory of a volume by a link. So the part is opened once,
//! without leaving the volume, and bound to a place that no container can change.

use std::{
    fs::{self, File},
    io,
    os::fd::AsRawFd,
    path::{Path, PathBuf},
};

use super::volumes::{bind, set_first_owner};
use crate::{Error, Mount, layout::Layout, mount_points::open_or_create, volumes::Volumes};

/// Binds each part to its [`Layout::subpath`], in the caller's own mount namespace.
pub(super) fn provide(mounts: &[Mount], layout: &Layout) -> Result<(), Error> {
    let volumes = Volumes::new(layout.node_state());
    for (position, mount) in mounts.iter().enumerate() {
        let Mount::Volume { name, subpath, labels, .. } = mount else { continue };
        if subpath.is_empty() {
            continue;
        }
        let place = layout.subpath(position);
        bind_part(&volumes.data(name), Path::new(subpath), &place)
            .and_then(|()| set_first_owner(&place, labels))
            .map_err(Error::io("cannot mount the subpath", Path::new(name).join(subpath)))?;
    }
    Ok(())
}

fn bind_part(volume: &Path, subpath: &Path, place: &Path) -> io::Result<()> {
    let part = open_or_create(volume, subpath, None)?;
    let source = PathBuf::from(format!("/proc/self/fd/{}", part.as_raw_fd()));
    if source.is_dir() {
        fs::create_dir_all(place)?;
    } else {
        File::create(place)?;
    }
    bind(&source, place)
}
