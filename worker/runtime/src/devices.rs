//! Device files of the host that a container gets.

use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use libcontainer::oci_spec::runtime::{LinuxDevice, LinuxDeviceType};
use weft_model::spec::cdi_name;

use super::cgroup::{DeviceRule, Devices};
use super::{ContainerConfig, Error};

const DEV: &str = "/dev";
/// Paths below `/dev` that every container has of its own.
const OWN: [&str; 6] = ["console", "fd", "mqueue", "ptmx", "pts", "shm"];
/// Rights to a device without explicit ones: read, write, and create device files.
const RIGHTS: &str = "rwm";

#[derive(Clone, Debug)]
pub(super) struct Device {
    /// Path on the host.
    pub source: PathBuf,
    /// Path in the container.
    pub path: PathBuf,
    mode: u32,
    uid: u32,
    gid: u32,
    rule: DeviceRule,
}

impl Device {
    /// Whether the device must be given as a mount. Only /dev is sure to allow device files.
    /// In a user namespace nobody can create them, and the runtime library binds the host's file of
    /// the same path.
    pub(super) fn needs_mount(&self) -> bool {
        !self.path.starts_with(DEV)
            || (weft_image::user_namespace::is_inside() && self.source != self.path)
    }
}

/// Returns the devices in a container's configuration; a privileged container gets all.
pub(super) fn of(config: &ContainerConfig) -> Result<Vec<Device>, Error> {
    let mut found = Vec::new();
    if config.spec.privileged {
        walk(Path::new(DEV), Path::new(DEV), RIGHTS, &mut found);
    }
    let paths = config.spec.devices.iter().filter(|text| cdi_name(text).is_none());
    for text in paths.chain(&config.cdi.devices) {
        let mut parts = text.splitn(3, ':');
        let host = Path::new(parts.next().unwrap_or_default());
        let path = parts.next().map_or(host, Path::new);
        let rights = parts.next().unwrap_or(RIGHTS);
        let failed = |source| Error::Device { path: host.to_owned(), source };
        let before = found.len();
        if fs::metadata(host).map_err(failed)?.is_dir() {
            walk(host, path, rights, &mut found);
        } else {
            // Names such as /dev/disk/by-id/... are symlinks.
            let real = fs::canonicalize(host).map_err(failed)?;
            found.extend(device(&real, path, rights));
        }
        if found.len() == before {
            return Err(failed(io::Error::other("not a device node")));
        }
    }
    // The last entry of a path counts.
    let mut seen = std::collections::BTreeSet::new();
    found.reverse();
    found.retain(|device| seen.insert(device.path.clone()));
    found.reverse();
    Ok(found)
}

pub(super) fn rules(config: &ContainerConfig, devices: &[Device]) -> Devices {
    if config.allows_all_devices() {
        return Devices::All;
    }
    Devices::Only(devices.iter().map(|device| device.rule.clone()).collect())
}

/// Adds the devices below a directory. Unreadable ones are skipped, since devices may come and go.
fn walk(dir: &Path, target: &Path, rights: &str, found: &mut Vec<Device>) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let (path, target) = (entry.path(), target.join(entry.file_name()));
        // LXC keeps whole mounts of /proc and /sys in a hidden directory.
        let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        if is_hidden || OWN.iter().any(|own| path == Path::new(DEV).join(own)) {
            continue;
        }
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            walk(&path, &target, rights, found);
        } else {
            found.extend(device(&path, &target, rights));
        }
    }
}

/// Returns `None` for a path that is no device.
fn device(path: &Path, target: &Path, rights: &str) -> Option<Device> {
    let meta = fs::symlink_metadata(path).ok()?;
    let kind = meta.file_type();
    if !kind.is_char_device() && !kind.is_block_device() {
        return None;
    }
    let number = |number: u64| u32::try_from(number).ok();
    Some(Device {
        source: path.to_owned(),
        path: target.to_owned(),
        mode: meta.mode() & 0o7777,
        uid: meta.uid(),
        gid: meta.gid(),
        rule: DeviceRule {
            is_block: kind.is_block_device(),
            major: number(nix::sys::stat::major(meta.rdev()))?,
            minor: Some(number(nix::sys::stat::minor(meta.rdev()))?),
            rights: rights.to_owned(),
        },
    })
}

pub(super) fn entry(device: &Device) -> LinuxDevice {
    let mut entry = LinuxDevice::default();
    entry
        .set_path(device.path.clone())
        .set_typ(if device.rule.is_block { LinuxDeviceType::B } else { LinuxDeviceType::C })
        .set_major(device.rule.major.into())
        .set_minor(device.rule.minor.unwrap_or_default().into())
        .set_file_mode(Some(device.mode))
        .set_uid(Some(device.uid))
        .set_gid(Some(device.gid));
    entry
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ContainerId, Image};

    fn found(text: &str) -> Result<Vec<Device>, Error> {
        let id = ContainerId::new("c").unwrap();
        let mut config = ContainerConfig::new(id, Image::Rootfs("/".into()), Vec::new());
        config.spec.devices = vec![text.to_owned()];
        of(&config)
    }

    #[test]
    fn rights_and_path_are_optional() {
        for (text, path, rights) in [
            ("/dev/null", "/dev/null", "rwm"),
            ("/dev/null:/dev/x", "/dev/x", "rwm"),
            ("/dev/null:/dev/x:r", "/dev/x", "r"),
        ] {
            let [device] = &found(text).unwrap()[..] else { panic!("one device") };
            assert_eq!((device.path.to_str(), &device.rule.rights[..]), (Some(path), rights));
            assert_eq!((device.rule.major, device.rule.minor), (1, Some(3)));
        }
    }

    #[test]
    fn missing_device_and_plain_file_are_errors() {
        for text in ["/dev/nothing-here", "/etc/passwd"] {
            assert!(matches!(found(text), Err(Error::Device { .. })), "{text}");
        }
    }
}
