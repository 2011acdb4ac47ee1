//! Remembers what each path of the host was when a container last had it, and which disk was beneath it.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use weft_model::object::NodeVolumes;
use weft_proto::file;

use super::{Volumes, summary::announce_change};

/// Beside the directory of the volumes.
pub const HOST_PATHS: &str = "host-paths";
/// File systems whose mount points come and go, and that hold no data of a disk.
const TRANSIENT: [&str; 5] = ["/dev", "/proc", "/run", "/sys", "/var/run"];

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PathRecord {
    path: String,
    /// Mount point of the file system that had the path; `/` for the root's.
    disk: PathBuf,
    /// Whether it was a directory on a disk of this host.
    is_local_directory: bool,
}

/// Returns the mount point and the type of the file system that has a path, by a table as in fstab(5).
fn file_system<'a>(table: &'a str, path: &Path) -> (PathBuf, &'a str) {
    let mounts = table.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        let point = PathBuf::from(fields.nth(1)?.replace("\\040", " ").replace("\\011", "\t"));
        Some((point, fields.next()?))
    });
    // Of equal points the last one counts.
    let above = mounts.filter(|(point, _)| path.starts_with(point));
    above.max_by_key(|(point, _)| point.components().count()).unwrap_or_else(|| ("/".into(), ""))
}

fn is_share(kind: &str) -> bool {
    // FUSE is how GlusterFS, CephFS, sshfs and object stores are mounted.
    const ON_FUSE: [&str; 7] =
        ["glusterfs", "ceph-fuse", "sshfs", "rclone", "s3fs", "juicefs", "seaweedfs"];
    NodeVolumes::is_remote(&[("type".to_owned(), kind.to_owned())].into())
        || kind.strip_prefix("fuse.").is_some_and(|kind| ON_FUSE.contains(&kind))
}

fn normalized(path: &str) -> String {
    PathBuf::from_iter(Path::new(path).components()).display().to_string()
}

impl Volumes {
    fn record_file(&self, path: &str) -> PathBuf {
        let digest = NodeVolumes::digest(&[(normalized(path), String::new())].into());
        self.directory.with_file_name(HOST_PATHS).join(format!("{digest:016x}.json"))
    }

    /// Records a path that a running container has. Blocks.
    pub fn record_host_path(&self, path: &str) -> io::Result<()> {
        if TRANSIENT.iter().any(|directory| Path::new(path).starts_with(directory)) {
            return Ok(());
        }
        let real = Path::new(path).canonicalize()?;
        let table = fs::read_to_string("/proc/self/mounts")?;
        let (disk, kind) = file_system(&table, &real);
        let record = PathRecord {
            path: normalized(path),
            disk,
            is_local_directory: real.is_dir() && !is_share(kind),
        };
        let file = self.record_file(path);
        // A container that has outlived its disk must not make the node forget that.
        if load(&file).is_some_and(|known| known == record || !is_mounted(&table, &known.disk)) {
            return Ok(());
        }
        fs::create_dir_all(self.directory.with_file_name(HOST_PATHS))?;
        file::replace(&file, &serde_json::to_vec(&record)?).inspect(|()| announce_change())
    }

    /// Returns why a container must not start on a path: the disk that it had is not mounted. Blocks.
    pub fn missing_disk(&self, path: &str) -> Option<String> {
        let file = self.record_file(path);
        let disk = load(&file)?.disk;
        (!is_mounted(&fs::read_to_string("/proc/self/mounts").ok()?, &disk)).then(|| {
            let (disk, file) = (disk.display(), file.display());
            format!("{disk} is not mounted, and had {path} at the last start (if it is gone for good: rm {file})")
        })
    }

    /// Returns the recorded paths that are no directories of this host's disks.
    pub(super) fn other_paths(&self) -> BTreeSet<String> {
        let files =
            fs::read_dir(self.directory.with_file_name(HOST_PATHS)).into_iter().flatten().flatten();
        let others =
            files.filter_map(|file| load(&file.path())).filter(|it| !it.is_local_directory);
        BTreeSet::from_iter(others.map(|record| record.path))
            .into_iter()
            .take(NodeVolumes::MAX)
            .collect()
    }
}

fn is_mounted(table: &str, point: &Path) -> bool {
    file_system(table, point).0 == point
}

fn load(file: &Path) -> Option<PathRecord> {
    serde_json::from_slice(&fs::read(file).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_is_on_the_innermost_and_latest_mount() {
        let table = "/dev/sda1 / ext4 rw 0 0\nsystemd-1 /mnt/my\\040nas autofs rw 0 0\n\
                     nas:/x /mnt/my\\040nas nfs4 rw 0 0\n/dev/sdb1 /srv ext4 rw 0 0\n";
        let of = |path| file_system(table, Path::new(path));
        assert_eq!(of("/mnt/my nas/photos"), ("/mnt/my nas".into(), "nfs4"));
        assert_eq!(of("/srv2/db"), ("/".into(), "ext4"));
        assert!(is_mounted(table, Path::new("/srv")) && !is_mounted(table, Path::new("/data")));
        assert!(is_share("nfs4") && is_share("fuse.glusterfs") && !is_share("fuse.mergerfs"));
    }
}
