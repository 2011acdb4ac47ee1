//! Mounts of containers and services.

use serde_json::Value;
use weft_model::spec::SCOPE_LABEL;
use weft_proto::v1;

use super::meta::Driver;
use crate::{object::Labels, objects, report::Report, values};

objects! {
    pub struct Mount: Read {
        "Type" kind: String,
        "Source" source: String,
        "Target" target: String,
        "ReadOnly" read_only: bool,
        "Consistency" consistency: Value [omitempty],
        "VolumeOptions" volume: VolumeOptions [omitempty],
        "BindOptions" bind: BindOptions [omitempty],
        "TmpfsOptions" tmpfs: TmpfsOptions [omitempty],
    }

    pub struct VolumeOptions: Read {
        "NoCopy" no_copy: bool,
        "Labels" labels: Labels,
        "DriverConfig" driver: Driver,
        "Subpath" subpath: String [omitempty],
    }

    pub struct BindOptions: Read {
        "CreateMountpoint" create_mountpoint: bool [omitempty],
        "Propagation" propagation: String [omitempty],
    }

    pub struct TmpfsOptions: Read {
        "SizeBytes" size_bytes: Option<u64>,
        "Mode" mode: Option<u32>,
        /// Each option is a name, or a name and a value.
        "Options" options: Vec<Vec<String>>,
    }
}

impl Mount {
    /// Converts a mount without the options of a bind mount or a tmpfs.
    pub fn new(mount: &v1::Mount) -> Self {
        Self { bind: Default::default(), tmpfs: Default::default(), ..Self::complete(mount) }
    }

    /// Converts a mount with all that a client needs to create it again.
    pub fn complete(mount: &v1::Mount) -> Self {
        let v1::Mount {
            r#type: kind,
            source,
            target,
            read_only,
            make_source: create_mountpoint,
            propagation,
            tmpfs_size,
            tmpfs_mode,
            tmpfs_options,
            volume_nocopy: no_copy,
            volume_subpath: subpath,
            volume_labels: mut labels,
            volume_driver,
            volume_options: options,
            volume_scope,
        } = mount.clone();
        let volume = (kind == "volume").then(|| {
            if !volume_scope.is_empty() {
                labels.insert(SCOPE_LABEL.to_owned(), volume_scope);
            }
            let name = if volume_driver.is_empty() { "local".into() } else { volume_driver };
            let driver = Driver { name, options };
            VolumeOptions { no_copy, labels, driver, subpath }
        });
        let split = |option: &String| option.splitn(2, '=').map(String::from).collect();
        let tmpfs = (kind == "tmpfs").then(|| TmpfsOptions {
            size_bytes: Some(tmpfs_size),
            mode: Some(tmpfs_mode),
            options: tmpfs_options.iter().map(split).collect(),
        });
        let (volume, tmpfs) = (volume.unwrap_or_default(), tmpfs.unwrap_or_default());
        let bind = BindOptions { create_mountpoint, propagation };
        Self { kind, source, target, read_only, consistency: Value::Null, volume, bind, tmpfs }
    }

    pub fn into_proto(self, report: &mut Report) -> v1::Mount {
        // Mounts are always consistent on Linux.
        let Self { kind, source, target, read_only, consistency: _, volume, bind, tmpfs } = self;
        let kind = if kind.is_empty() { "bind".into() } else { kind.to_ascii_lowercase() };
        if !matches!(kind.as_str(), "bind" | "volume" | "tmpfs") {
            report.refuse("Type", "expected bind, volume or tmpfs");
        }
        let bind = options_of(kind == "bind", "BindOptions", bind, report);
        let volume = options_of(kind == "volume", "VolumeOptions", volume, report);
        let tmpfs = options_of(kind == "tmpfs", "TmpfsOptions", tmpfs, report);
        let BindOptions { create_mountpoint, propagation } = bind;
        let VolumeOptions { no_copy, labels, driver: Driver { name, options }, subpath } = volume;
        let TmpfsOptions { size_bytes, mode, options: tmpfs_options } = tmpfs;
        let driver = report.parsed("VolumeOptions.DriverConfig.Name", &name, values::mount::plugin);
        v1::Mount {
            r#type: kind,
            source,
            target,
            read_only,
            make_source: create_mountpoint,
            propagation,
            tmpfs_size: size_bytes.unwrap_or(0),
            tmpfs_mode: mode.unwrap_or(0),
            tmpfs_options: tmpfs_options.iter().map(|option| option.join("=")).collect(),
            volume_nocopy: no_copy,
            volume_subpath: subpath,
            volume_labels: labels,
            volume_driver: driver.unwrap_or_default(),
            volume_options: options,
            // The scope stays among the labels.
            volume_scope: String::new(),
        }
    }
}

/// Returns the options of the mount's own type, and refuses those of another.
fn options_of<T: Default + Into<Value>>(
    own: bool,
    key: &str,
    options: T,
    report: &mut Report,
) -> T {
    if own {
        return options;
    }
    report.unsupported(key, options);
    T::default()
}
