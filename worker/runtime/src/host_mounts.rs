//! Mounts that managed plugins share with the host.
//!
//! The runtime library cuts all propagation from a container to the host. A mount that must keep it
//! is therefore copied while the helper is still in the host's mount namespace, and attached after
//! the library has done its work.

use std::{
    fs::{self, File},
    io,
    sync::Arc,
};

use nix::mount::{MsFlags, mount};

use super::{ContainerConfig, Error, HostMount, namespaces};

/// Copies of the host's mounts that are not attached yet.
#[derive(Clone)]
pub(super) struct Trees(Arc<Vec<(HostMount, File)>>);

impl Trees {
    /// The calling process must be in the host's mount namespace.
    pub(super) fn open(config: &ContainerConfig) -> Result<Self, Error> {
        let mut trees = Vec::new();
        for wanted in config.plugin.iter().flat_map(|access| &access.mounts) {
            let tree = namespaces::open_tree(&wanted.source, libc::AT_RECURSIVE.cast_unsigned())
                .map_err(Error::io("cannot mount", &wanted.source))?;
            trees.push((wanted.clone(), tree));
        }
        Ok(Self(Arc::new(trees)))
    }

    /// The calling process must be in the container's root.
    pub(super) fn attach(&self) -> Result<(), Error> {
        for (wanted, tree) in &*self.0 {
            attach(wanted, tree).map_err(Error::io("cannot mount", &wanted.target))?;
        }
        Ok(())
    }
}

fn attach(wanted: &HostMount, tree: &File) -> io::Result<()> {
    let target = wanted.target.as_path();
    if tree.metadata()?.is_dir() {
        fs::create_dir_all(target)?;
    } else if !target.exists() {
        fs::create_dir_all(target.parent().unwrap_or(target))?;
        File::create(target)?;
    }
    // The kernel does not follow a link at the end of the target, such as /var/run.
    let target = fs::canonicalize(target)?;
    namespaces::attach_over(tree, &target)?;
    if !wanted.shared {
        let flags = MsFlags::MS_REC | MsFlags::MS_SLAVE;
        mount(None::<&str>, &target, None::<&str>, flags, None::<&str>)?;
    }
    Ok(())
}
