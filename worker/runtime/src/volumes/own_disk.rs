//! Notices when the disk of the volumes is not mounted. New volumes would be empty, and later hidden by it.

use std::fs;

use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

use super::{Error, Volumes, failed};

/// File in the state directory that says that the directory of the volumes has been a mount point.
pub const OWN_DISK: &str = "volumes.mounted";

impl Volumes {
    /// Records whether the volumes are on a disk of their own.
    ///
    /// # Errors
    /// `DiskAbsent` if they were, and their directory is now empty and no mount point.
    pub fn check_disk(&self) -> Result<(), Error> {
        let marker = self.directory.with_file_name(OWN_DISK);
        let is_mounted = statx(CWD, &self.directory, AtFlags::empty(), StatxFlags::empty())
            .is_ok_and(|file| file.stx_attributes.contains(StatxAttributes::MOUNT_ROOT));
        let is_empty = || fs::read_dir(&self.directory).into_iter().flatten().next().is_none();
        match (is_mounted, marker.exists()) {
            (true, false) => {
                // A full state directory must not keep a volume off another disk.
                if let Err(error) = fs::write(&marker, "") {
                    tracing::warn!(%error, "failed to record that the volumes have their own disk");
                }
                Ok(())
            }
            (false, true) if is_empty() => {
                Err(Error::DiskAbsent { path: self.directory.clone(), marker })
            }
            (false, true) => {
                tracing::info!("the volumes have moved to the disk of the state directory");
                fs::remove_file(&marker).map_err(failed("remove", &marker))
            }
            (true, true) | (false, false) => Ok(()),
        }
    }
}
