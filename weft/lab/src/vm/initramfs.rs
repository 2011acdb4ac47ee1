//! The initramfs of an image: busybox, and the modules for the VM's devices and disks.

use std::{fs, io, path::Path};

pub(super) const INIT: &str = include_str!("guest/init.sh");
/// ext4 needs a checksum without depending on its module.
const MODULES: &[&str] = &[
    "virtio_pci",
    "virtio_blk",
    "virtio_net",
    "virtio_console",
    "virtio-rng",
    "crc32c_generic",
    "ext4",
];
const DIRECTORY: usize = 0o040_755;
const PROGRAM: usize = 0o100_755;

pub(super) fn write(file: &Path, root: &Path, modules: &Path) -> io::Result<()> {
    let mut archive = Vec::new();
    for directory in ["bin", "dev", "mnt", "modules"] {
        append(&mut archive, directory, DIRECTORY, b"");
    }
    append(&mut archive, "init", PROGRAM, INIT.as_bytes());
    append(&mut archive, "bin/busybox", PROGRAM, &fs::read(root.join("bin/busybox"))?);
    let dependencies = fs::read_to_string(modules.join("modules.dep"))?;
    for (number, path) in in_order(&dependencies).into_iter().enumerate() {
        let name = format!("modules/{number:02}-{}", path.rsplit('/').next().unwrap_or(path));
        append(&mut archive, &name, PROGRAM, &fs::read(modules.join(path))?);
    }
    append(&mut archive, "TRAILER!!!", 0, b"");
    fs::write(file, archive)
}

/// Returns the files of `MODULES` in the order of loading. A module that is built in has none.
fn in_order(modules_dep: &str) -> Vec<&str> {
    let mut order = Vec::new();
    for name in MODULES {
        let mut lines = modules_dep.lines().filter_map(|line| line.split_once(':'));
        let file = format!("/{name}.ko");
        let Some((path, needs)) = lines.find(|(path, _)| path.ends_with(&file)) else { continue };
        for path in needs.split_whitespace().rev().chain([path]) {
            if !order.contains(&path) {
                order.push(path);
            }
        }
    }
    order
}

/// Appends an entry in the cpio format "newc".
fn append(archive: &mut Vec<u8>, name: &str, mode: usize, content: &[u8]) {
    // Inode, mode, owner, group, links, time, size, four device numbers, size of the name, checksum.
    let fields = [archive.len(), mode, 0, 0, 1, 0, content.len(), 0, 0, 0, 0, name.len() + 1, 0];
    let header = fields.map(|field| format!("{field:08X}")).concat();
    for part in [format!("070701{header}{name}\0").as_bytes(), content] {
        archive.extend(part);
        archive.resize(archive.len().next_multiple_of(4), 0);
    }
}
