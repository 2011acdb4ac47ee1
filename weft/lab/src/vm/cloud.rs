//! VMs from a cloud image: their disk, and the data from which cloud-init makes them a node.

use std::{
    fs::{self, File},
    io::Read as _,
    os::unix::fs::MetadataExt as _,
    path::Path,
};

use serde_json::json;

use super::{
    cards::Card,
    lab_disk::{Guest, LABEL},
    qemu, tool,
};
use crate::error::{About as _, Error, Result};

/// The file in the node's directory with the size and time that the image had at first.
const STAMP: &str = "image.stamp";
const LEAST_BYTES: u64 = 16 << 30;
const SECTOR: usize = 512;
/// Exit codes of `qemu-img check`: no fault, only unused clusters, and a format without a check.
const USABLE: [i32; 3] = [0, 3, 63];

#[derive(Debug, PartialEq)]
pub(crate) struct Disk {
    format: &'static str,
    bytes: u64,
}

impl Disk {
    pub(crate) fn read(path: &Path) -> std::result::Result<Self, String> {
        let mut sector = [0; SECTOR];
        let length = File::open(path).and_then(|mut file| {
            file.read_exact(&mut sector)?;
            Ok(file.metadata()?.len())
        });
        let disk = match length {
            Ok(length) => Self::of(&sector, length),
            Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => None,
            Err(error) => return Err(format!("{}: {error}", path.display())),
        };
        disk.ok_or_else(|| {
            format!("{} is neither a qcow2 image nor a raw disk with partitions", path.display())
        })
    }

    fn of(sector: &[u8; SECTOR], length: u64) -> Option<Self> {
        if sector.starts_with(b"QFI\xfb") {
            return Some(Self {
                format: "qcow2",
                bytes: u64::from_be_bytes(*sector[24..].first_chunk()?),
            });
        }
        sector.ends_with(&[0x55, 0xaa]).then_some(Self { format: "raw", bytes: length })
    }
}

/// Refuses an image that is cut off or lacks its backing file. It would hang at some point of its boot.
pub(super) fn check_whole(node: &str, image: &Path) -> Result {
    let what = format!("node {node}");
    let output = tool::QEMU_IMG.command().args(["check", "-q"]).arg(image).output().about(&what)?;
    if output.status.code().is_some_and(|code| USABLE.contains(&code)) {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let why =
        format!("cannot use {}: {}", image.display(), said.lines().next().unwrap_or_default());
    Err(Error::new(what, why)
        .hint("the image must be complete and not in use; download or copy it again"))
}

/// Creates the node's disk, which stores only what differs from the image.
pub(super) fn create_disk(dir: &Path, image: &Path) -> Result {
    let failure = "cannot create the disk of a VM";
    let disk = Disk::read(image).map_err(|why| Error::new(failure, why))?;
    fs::write(dir.join(STAMP), stamp(image).unwrap_or_default()).about(failure)?;
    let mut create = tool::QEMU_IMG.command();
    create
        .args(["create", "-q", "-f", "qcow2", "-F", disk.format, "-b"])
        .arg(image)
        .current_dir(dir);
    create.args([qemu::DISK, &disk.bytes.max(LEAST_BYTES).to_string()]);
    tool::run(&mut create, failure).map(drop)
}

/// On top of another image, the node's disk would be corrupt.
pub(super) fn check_unchanged(dir: &Path, node: &str, image: &Path) -> Result {
    if is_unchanged(dir, image) {
        return Ok(());
    }
    let error = Error::new(
        format!("node {node}"),
        format!("its image {} has changed or is gone", image.display()),
    );
    Err(error.hint("put the former file back, with its modification time; or remove the lab, and create it again"))
}

pub(super) fn is_unchanged(dir: &Path, image: &Path) -> bool {
    stamp(image) == fs::read_to_string(dir.join(STAMP)).ok()
}

fn stamp(image: &Path) -> Option<String> {
    fs::metadata(image).ok().map(|file| format!("{} {}", file.len(), file.mtime()))
}

/// Writes the files of cloud-init's data source NoCloud. JSON is YAML too.
pub(super) fn write_seed(dir: &Path, guest: &Guest<'_>) -> Result {
    let seed = dir.join(qemu::SEED);
    fs::create_dir_all(&seed).about(seed.display())?;
    let user = json!({
        "manage_etc_hosts": false,
        "package_update": false,
        "package_upgrade": false,
        // RSA takes minutes in an emulator.
        "ssh_genkeytypes": ["ed25519"],
        "runcmd": [["sh", "-c", include_str!("guest/cloud.sh"), "sh", LABEL]],
    });
    let cards = Vec::from_iter(guest.cards.iter().map(Card::for_cloud_init));
    for (name, text) in [
        ("meta-data", json!({"instance-id": format!("weft-lab-{}", guest.name), "local-hostname": guest.name}).to_string()),
        ("network-config", json!({"version": 1, "config": cards}).to_string()),
        ("user-data", format!("#cloud-config\n{user}\n")),
    ] {
        fs::write(seed.join(name), text).about(seed.display())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_and_size_come_from_the_first_sector() {
        let mut sector = [0; SECTOR];
        assert_eq!(Disk::of(&sector, 4096), None);
        sector[510..].copy_from_slice(&[0x55, 0xaa]);
        assert_eq!(Disk::of(&sector, 4096), Some(Disk { format: "raw", bytes: 4096 }));
        sector[..4].copy_from_slice(b"QFI\xfb");
        sector[27] = 5;
        assert_eq!(Disk::of(&sector, 4096), Some(Disk { format: "qcow2", bytes: 20 << 30 }));
    }
}
