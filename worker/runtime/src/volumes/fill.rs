//! The first contents of a volume, copied from an image.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::{Error, Locked, copy};

/// Complete copy of the image's files.
pub(super) const FILL: &str = "fill";
/// Incomplete copy.
pub(super) const NEW_FILL: &str = "fill.new";
/// Directory for both inside of a volume that is a file system of its own.
const INSIDE: &str = ".weft";
const LOCK: &str = "lock";

impl Locked {
    /// Copies a directory of the image to an empty volume, with the directory's owner and mode. After
    /// a crash the next call continues.
    pub fn fill(&self, source: &Path) -> Result<(), Error> {
        let data = self.data();
        let fill = || -> io::Result<()> {
            if self.options().is_empty()
                && self.volume.driver.is_empty()
                && fs::metadata(data)?.dev() == fs::metadata(&self.path)?.dev()
            {
                return fill(source, &self.path, data);
            }
            // In this order: the copy exists until its last entry has been moved.
            if !is_empty(data)? && !data.join(INSIDE).join(FILL).exists() {
                return Ok(());
            }
            // Spares a remote file system the lock and the renames.
            if !self.volume.driver.is_empty()
                && fs::read_dir(source)?.next().is_none()
                && is_empty(data)?
            {
                return copy::attributes(source, data);
            }
            let shared = SharedLock::take(data.join(INSIDE))?;
            fill(source, &shared.directory, data)
        };
        fill().map_err(|source| Error::Fill { path: data.to_owned(), source })
    }
}

/// Fills `data` by way of a copy in `beside`, which is on the same file system.
fn fill(source: &Path, beside: &Path, data: &Path) -> io::Result<()> {
    let (new, done) = (beside.join(NEW_FILL), beside.join(FILL));
    copy::remove(&new)?;
    if !done.exists() {
        if !is_empty(data)? {
            return Ok(());
        }
        let copied = copy::tree(source, &new).and_then(|entries| {
            if entries > 0 {
                nix::unistd::syncfs(File::open(&new)?)?;
            }
            fs::rename(&new, &done)
        });
        if let Err(error) = copied {
            // The partial copy may have filled the disk.
            copy::remove(&new)?;
            return Err(error);
        }
    }
    // The entries are moved, not the directory: another container may have it mounted.
    for entry in fs::read_dir(&done)? {
        let entry = entry?;
        fs::rename(entry.path(), data.join(entry.file_name()))?;
    }
    copy::attributes(&done, data)?;
    fs::remove_dir(&done)
}

pub(super) fn is_empty(data: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(data)? {
        if entry?.file_name() != INSIDE {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A lock inside of a volume, which other nodes may have mounted too. It is a file, because NFS
/// cannot lock directories for other hosts.
struct SharedLock {
    directory: PathBuf,
    file: Option<File>,
}

impl SharedLock {
    fn take(directory: PathBuf) -> io::Result<Self> {
        loop {
            match Self::try_take(&directory) {
                Ok(Some(file)) => return Ok(Self { directory, file: Some(file) }),
                // The previous holder has removed the file or its directory.
                Ok(None) => {}
                Err(error) if is_gone(&error) && directory.parent().is_some_and(Path::is_dir) => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn try_take(directory: &Path) -> io::Result<Option<File>> {
        match fs::create_dir(directory) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            // A container could have left a link.
            _ if !fs::symlink_metadata(directory)?.is_dir() => {
                return Err(ErrorKind::NotADirectory.into());
            }
            _ => {}
        }
        let path = directory.join(LOCK);
        let mut options = File::options();
        options.write(true).create(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK);
        let file = options.open(&path)?;
        // Some file systems, such as rclone's, store a file when a descriptor is closed after a
        // write. The last close would otherwise bring back the removed file. Others need neither.
        let _ = file.try_clone().and_then(|mut copy| copy.write_all(b"\n"));
        match file.lock() {
            // A server without locks is no reason to leave the volume empty.
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENOLCK | libc::ENOTSUP)) => {}
            locked => locked?,
        }
        Ok((file.metadata()?.ino() == fs::symlink_metadata(&path)?.ino()).then_some(file))
    }
}

fn is_gone(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::StaleNetworkFileHandle)
}

impl Drop for SharedLock {
    fn drop(&mut self) {
        // Whatever is left belongs to the next holder.
        let _ = fs::remove_file(self.directory.join(LOCK));
        // NFS keeps a removed file under another name until it is closed.
        self.file = None;
        let _ = fs::remove_dir(&self.directory);
    }
}
