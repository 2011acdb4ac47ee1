//! Finds the file systems of /etc/fstab that a container needs, and that are not mounted yet.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// Returns the mount point that would give an empty or missing directory its files. A directory
/// with files is in use as it is, and its line in /etc/fstab may be a leftover.
pub(crate) fn above(path: &Path) -> Option<PathBuf> {
    let listed = fs::read_to_string("/etc/fstab").ok()?;
    let mut expected = expected_points(&listed).peekable();
    expected.peek()?;
    let resolved = resolve(path);
    let point = expected
        .filter(|point| path.starts_with(point) || resolved.starts_with(point))
        .max_by_key(|point| point.components().count())?;
    let is_empty = fs::read_dir(path).map_or_else(|_| !path.exists(), |mut it| it.next().is_none());
    let mounted = fs::read_to_string("/proc/self/mounts").ok()?;
    let real = resolve(&point);
    let is_mounted = entries(&mounted).any(|entry| entry.point == real);
    (is_empty && !is_mounted).then_some(point)
}

/// Follows the links in the part of a path that exists.
fn resolve(path: &Path) -> PathBuf {
    let resolved = path.ancestors().find_map(|existing| {
        Some(existing.canonicalize().ok()?.join(path.strip_prefix(existing).ok()?))
    });
    resolved.unwrap_or_else(|| path.to_owned())
}

struct Entry<'a> {
    point: PathBuf,
    options: &'a str,
}

/// Parses the format of fstab(5).
fn entries(table: &str) -> impl Iterator<Item = Entry<'_>> {
    let lines = table.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.filter_map(|line| {
        let mut fields = line.split_whitespace();
        let point = fields.nth(1)?.replace("\\040", " ").replace("\\011", "\t");
        Some(Entry { point: point.into(), options: fields.nth(1).unwrap_or_default() })
    })
}

/// Returns the mount points that the host mounts when it boots.
fn expected_points(fstab: &str) -> impl Iterator<Item = PathBuf> {
    entries(fstab)
        .filter(|entry| entry.options.split(',').all(|option| option != "noauto"))
        .map(|entry| entry.point)
        .filter(|point| point.is_absolute() && point.parent().is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_file_systems_of_the_boot_are_expected() {
        let fstab = "# <file system> <mount point>\r
UUID=1 / ext4 defaults 0 1
/dev/sda2 none swap sw 0 0
  #/dev/sdb1 /old ext4 defaults 0 2
/dev/sdc1\t/srv/data/\text4\tnofail\r
/dev/sr0 /media/cdrom iso9660 user,noauto 0 0
nas:/photos /mnt/my\\040photos nfs
";
        let found = Vec::from_iter(expected_points(fstab));
        assert_eq!(found, ["/srv/data", "/mnt/my photos"].map(PathBuf::from));
    }
}
