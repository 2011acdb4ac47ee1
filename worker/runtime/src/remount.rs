//! The daemon's sockets in containers that have outlived an earlier daemon.
//!
//! A bind mount refers to a file, not to its path, and nothing can listen on the file of a socket
//! again once it was closed.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::{FileTypeExt as _, MetadataExt as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use nix::{
    mount::{MntFlags, MsFlags, mount, umount2},
    sched::{CloneFlags, setns, unshare},
};

use super::{Access, Found, Mount, Runtime, namespaces};

/// Mounts the new `sockets` in the running containers that have earlier ones of the same paths.
pub async fn remount_sockets(runtime: Arc<dyn Runtime>, sockets: Vec<PathBuf>) {
    let found = match runtime.list().await {
        Ok(found) => found,
        Err(error) => return tracing::warn!(%error, "failed to list the containers"),
    };
    let remount = move || {
        let sockets = Vec::from_iter(sockets.iter().flat_map(fs::canonicalize));
        found.iter().for_each(|found| remount_in(found, &sockets));
    };
    // Fails only after a panic, which is logged.
    let _ = tokio::task::spawn_blocking(remount).await;
}

fn remount_in(found: &Found, sockets: &[PathBuf]) {
    let (Some(config), Some(pid)) = (&found.config, found.status.pid) else { return };
    for mount in &config.spec.mounts {
        if let Mount::Bind { source, target, access, .. } = mount
            && let Ok(source) = fs::canonicalize(source)
            && sockets.contains(&source)
            && let Err(error) = replace(pid, &source, Path::new(target), access)
        {
            tracing::warn!(container = %found.id, target, %error, "failed to mount the new socket; restart the container");
        }
    }
}

fn replace(pid: i32, source: &Path, target: &Path, access: &Access) -> io::Result<()> {
    let socket = namespaces::clone_mount(std::process::id().cast_signed(), source)?;
    let new = socket.metadata()?;
    namespaces::on_own_thread(|| {
        unshare(CloneFlags::CLONE_FS)?;
        setns(File::open(format!("/proc/{pid}/ns/mnt"))?, CloneFlags::CLONE_NEWNS)?;
        let target = fs::canonicalize(target)?;
        let old = fs::metadata(&target)?;
        if !old.file_type().is_socket() || (old.dev(), old.ino()) == (new.dev(), new.ino()) {
            return Ok(());
        }
        // The kernel mounts nothing over a file that was deleted.
        umount2(&target, MntFlags::MNT_DETACH)?;
        namespaces::attach_over(&socket, &target)?;
        let change = |flags| mount(None::<&str>, &target, None::<&str>, flags, None::<&str>);
        change(MsFlags::MS_PRIVATE)?;
        if *access == Access::ReadOnly {
            change(MsFlags::MS_BIND | MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY)?;
        }
        Ok(())
    })
}
