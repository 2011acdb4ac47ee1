//! Files of a container's secrets and configs. Their contents reach no file system of the host: the
//! daemon offers them in a memfd, and the helper copies them to a tmpfs in its own mount namespace,
//! which disappears with the container.

use std::fs::{self, File, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{PermissionsExt as _, chown, symlink};
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount};
use nix::sys::memfd::{MFdFlags, memfd_create};
use weft_model::secret::{ARCHIVE_ROOT, CONTAINER_BYTES_MAX, SecretData, SecretUse};

use super::Error;
use super::layout::Layout;

/// Mount point of the tmpfs, in the run directory.
const DIRECTORY: &str = "secrets";
/// Symbolic link to the daemon's memfd, in the run directory.
const LINK: &str = "secrets.link";

/// Returns the source of the bind mount for the container's n-th secret.
pub(super) fn source(layout: &Layout, index: usize) -> PathBuf {
    layout.run.join(DIRECTORY).join(index.to_string())
}

/// Contents that the helper can read until this is dropped.
pub(super) struct Offer {
    link: PathBuf,
    _memory: File,
}

impl Offer {
    pub(super) fn new(layout: &Layout, contents: &[SecretData]) -> Result<Self, Error> {
        let link = layout.run.join(LINK);
        let write = || -> io::Result<File> {
            let mut memory = File::from(memfd_create("weft-secrets", MFdFlags::MFD_CLOEXEC)?);
            memory.write_all(&rmp_serde::to_vec(contents).map_err(io::Error::other)?)?;
            symlink(format!("/proc/{}/fd/{}", std::process::id(), memory.as_raw_fd()), &link)?;
            Ok(memory)
        };
        let memory = write().map_err(Error::io("cannot pass the secrets through", &link))?;
        Ok(Self { link, _memory: memory })
    }
}

impl Drop for Offer {
    fn drop(&mut self) {
        // Fails if the container was removed meanwhile.
        let _ = fs::remove_file(&self.link);
    }
}

/// Writes the offered contents to their files. The caller must have its own mount namespace.
pub(super) fn provide(uses: &[SecretUse], layout: &Layout) -> Result<(), Error> {
    if uses.is_empty() {
        return Ok(());
    }
    let directory = layout.run.join(DIRECTORY);
    let write = || -> io::Result<()> {
        let offered = fs::read(layout.run.join(LINK))?;
        let contents: Vec<SecretData> =
            rmp_serde::from_slice(&offered).map_err(io::Error::other)?;
        fs::create_dir_all(&directory)?;
        let flags = MsFlags::MS_NODEV | MsFlags::MS_NOSUID;
        mount(Some("tmpfs"), &directory, Some("tmpfs"), flags, Some("mode=700"))?;
        for (index, (usage, data)) in uses.iter().zip(&contents).enumerate() {
            let path = source(layout, index);
            if usage.archive {
                unpack(data, &path)?;
                continue;
            }
            fs::write(&path, data.bytes())?;
            chown(&path, Some(usage.uid), Some(usage.gid))?;
            fs::set_permissions(&path, Permissions::from_mode(usage.mode))?;
        }
        Ok(())
    };
    write().map_err(Error::io("cannot write the secrets to", &directory))
}

/// Puts the file or directory of an archive at `path`.
fn unpack(data: &SecretData, path: &Path) -> io::Result<()> {
    let (mut bytes, directory) = (Vec::new(), path.with_extension("archive"));
    zstd::Decoder::new(data.bytes())?
        .take(CONTAINER_BYTES_MAX as u64 + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() > CONTAINER_BYTES_MAX {
        return Err(io::Error::other(format!(
            "an archive has more than {CONTAINER_BYTES_MAX} bytes"
        )));
    }
    let mut archive = tar::Archive::new(&bytes[..]);
    archive.set_preserve_ownerships(true);
    // Web servers tell versions of a file by its time, which the archive leaves out.
    archive.set_preserve_mtime(false);
    archive.unpack(&directory)?;
    fs::rename(directory.join(ARCHIVE_ROOT), path)?;
    // The bind mount would follow a link to the host's files.
    if path.is_symlink() { Err(io::Error::other("an archive is a symbolic link")) } else { Ok(()) }
}
