//! File systems and devices of a container.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Field, Invalid};
use crate::schema::is_default;

/// All permission bits of a directory.
const MODE_MAX: u32 = 0o7777;
const VOLUME_NAME_MAX: usize = 255;
/// Label of a volume that stands for the [`VolumeScope`] of its mount, which Docker's API lacks.
pub const SCOPE_LABEL: &str = "weft.scope";
/// Label of a volume that several tasks may write at once, with the value `true`.
pub const SHARED_LABEL: &str = "weft.shared";

/// The way in which the tasks of a service share a written directory of a host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PathSharing {
    /// The data of one slot, which holds it on its node.
    #[default]
    Exclusive,
    /// Like that, but several tasks may write it at once.
    Shared,
    /// Whatever each node has there, such as logs.
    PerNode,
}

impl Mount {
    /// Returns a bind mount with the default options.
    pub fn bind(source: &str, target: &str, access: Access) -> Self {
        Self::Bind {
            source: source.to_owned(),
            target: target.to_owned(),
            access,
            missing: Missing::default(),
            propagation: Propagation::default(),
            sharing: PathSharing::default(),
        }
    }

    /// Returns whether the user lets several tasks write it at once.
    pub fn is_shared(&self) -> bool {
        match self {
            Self::Volume { labels, .. } => labels.get(SHARED_LABEL).is_some_and(|it| it == "true"),
            Self::Bind { sharing, .. } => *sharing == PathSharing::Shared,
            Self::Tmpfs { .. } => false,
        }
    }
}

/// Resources of setrlimit(2), as Docker names them.
pub const ULIMITS: [&str; 15] = [
    "core",
    "cpu",
    "data",
    "fsize",
    "locks",
    "memlock",
    "msgqueue",
    "nice",
    "nofile",
    "nproc",
    "rss",
    "rtprio",
    "rttime",
    "sigpending",
    "stack",
];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mount {
    /// A path of the host.
    Bind {
        /// Absolute path on the host.
        source: String,
        /// Absolute path in the container.
        target: String,
        access: Access,
        /// Action if the source does not exist.
        #[serde(default)]
        missing: Missing,
        #[serde(default, skip_serializing_if = "is_default")]
        propagation: Propagation,
        #[serde(default, skip_serializing_if = "is_default")]
        sharing: PathSharing,
    },
    /// A file system in memory.
    Tmpfs {
        /// Absolute path in the container.
        target: String,
        /// Size limit in bytes; `None`: unlimited.
        #[serde(default)]
        size: Option<u64>,
        /// Permission bits; `None`: 1777.
        #[serde(default)]
        mode: Option<u32>,
        /// Further options of mount(8).
        #[serde(default, skip_serializing_if = "is_default")]
        options: Vec<String>,
    },
    /// A volume of the node.
    Volume {
        /// Name of the volume; empty: a new one that is removed with the container.
        name: String,
        /// Absolute path in the container.
        target: String,
        access: Access,
        /// Do not copy the image's files into an empty volume.
        #[serde(default, skip_serializing_if = "is_default")]
        nocopy: bool,
        /// Part of the volume to mount, as a relative path; empty: all of it.
        #[serde(default, skip_serializing_if = "is_default")]
        subpath: String,
        /// Options of mount(8) for a volume that does not exist yet: `type`, `device`, `o`.
        #[serde(default, skip_serializing_if = "is_default")]
        options: BTreeMap<String, String>,
        /// Labels of a volume that does not exist yet.
        #[serde(default, skip_serializing_if = "is_default")]
        labels: BTreeMap<String, String>,
        /// Name of a plugin; empty: `local`.
        #[serde(default, skip_serializing_if = "is_default")]
        driver: String,
        #[serde(default, skip_serializing_if = "is_default")]
        scope: VolumeScope,
    },
}

/// Meaning of a volume's name for the tasks of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeScope {
    /// The same data wherever possible: tasks run on the node that the volume is bound to.
    #[default]
    Cluster,
    /// Whatever the node of the task has under that name, as for a cache.
    Node,
}

/// Limit of each process, see setrlimit(2); -1: unlimited.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ulimit {
    /// Name of the resource without `RLIMIT_`, in lower case.
    pub name: String,
    pub soft: i64,
    pub hard: i64,
}

/// Handling of a bind mount whose source does not exist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Missing {
    /// Reject the container.
    #[default]
    Refuse,
    /// Create a directory.
    Make,
}

/// Whether later mounts of the host below a bind mount appear in the container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Propagation {
    #[default]
    Private,
    Slave,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Access {
    ReadWrite,
    ReadOnly,
}

impl Mount {
    /// Returns the mount point in the container.
    pub fn target(&self) -> &str {
        match self {
            Self::Bind { target, .. }
            | Self::Tmpfs { target, .. }
            | Self::Volume { target, .. } => target,
        }
    }

    /// Returns the plugin of a volume.
    pub fn volume_driver(&self) -> Option<&str> {
        match self {
            Self::Volume { driver, .. } if !driver.is_empty() => Some(driver),
            Self::Volume { .. } | Self::Bind { .. } | Self::Tmpfs { .. } => None,
        }
    }

    pub(super) fn check(&self) -> Result<(), Invalid> {
        let bad = |path: &str| !path.starts_with('/') || path.contains(['\0', '\n']);
        let target = self.target();
        if bad(target) || target == "/" {
            return Err(Invalid::new(
                Field::MountTarget,
                target,
                "must be an absolute path below /",
            ));
        }
        self.volume_driver().map_or(Ok(()), check_volume_driver)?;
        match self {
            Self::Bind { source, .. } if bad(source) => {
                Err(Invalid::new(Field::MountSource, source, "must be an absolute path"))
            }
            Self::Tmpfs { size: Some(0), .. } => {
                Err(Invalid::new(Field::TmpfsSize, 0, "must be more than 0"))
            }
            Self::Tmpfs { mode: Some(mode), .. } if *mode == 0 || *mode > MODE_MAX => {
                let reason = format!("must be from 1 to {MODE_MAX:o}, octal");
                Err(Invalid::new(Field::TmpfsMode, format!("{mode:o}"), reason))
            }
            Self::Volume { subpath, .. }
                if subpath.starts_with('/')
                    || subpath.contains('\0')
                    || subpath.split('/').any(|part| part == "..") =>
            {
                Err(Invalid::new(
                    Field::MountSubpath,
                    subpath,
                    "must be a relative path inside the volume",
                ))
            }
            // Templates are expanded for each task; the node checks the result.
            Self::Volume { name, .. } if !name.is_empty() && !name.contains("{{") => {
                check_volume_name(name)
            }
            Self::Tmpfs { options, .. } => options.iter().try_for_each(|one| check_tmpfs(one)),
            Self::Bind { .. } | Self::Volume { .. } => Ok(()),
        }
    }
}

/// Returns the warning for a volume without a name in the tasks of a service.
pub fn unnamed_volume_warning(service: &str, target: &str) -> String {
    format!(
        "the volume of {service} at {target} has no name, so its data is deleted with each task; \
         only a named volume at exactly that path keeps data"
    )
}

/// Accepts the volume names that Docker accepts.
pub fn check_volume_name(name: &str) -> Result<(), Invalid> {
    let clean = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
    let first = name.bytes().next().is_some_and(|byte| byte.is_ascii_alphanumeric());
    if first && clean && (2..=VOLUME_NAME_MAX).contains(&name.len()) {
        return Ok(());
    }
    let reason = "must be 2 to 255 letters, digits, \"_\", \".\" and \"-\", and begin with a letter or digit";
    Err(Invalid::new(Field::VolumeName, name, reason)
        .hint("use an absolute path to mount a directory"))
}

pub fn check_volume_driver(name: &str) -> Result<(), Invalid> {
    if name.len() <= VOLUME_NAME_MAX && name.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(());
    }
    Err(Invalid::new(
        Field::VolumeDriver,
        name,
        "must be at most 255 ASCII characters, without spaces",
    ))
}

impl Ulimit {
    /// # Errors
    /// If the name is unknown, or the soft limit exceeds the hard one.
    pub fn check(&self) -> Result<(), Invalid> {
        let shown = format!("{}={}:{}", self.name, self.soft, self.hard);
        if !ULIMITS.contains(&self.name.as_str()) {
            let reason = format!("must be one of {}", ULIMITS.join(", "));
            return Err(Invalid::new(Field::Ulimit, shown, reason));
        }
        let unlimited = |value: i64| if value == -1 { i64::MAX } else { value };
        if self.soft < -1 || self.hard < -1 || unlimited(self.soft) > unlimited(self.hard) {
            let reason = "the soft limit must be from 0 to the hard limit, or -1";
            return Err(Invalid::new(Field::Ulimit, shown, reason));
        }
        Ok(())
    }
}

/// Accepts `HOST[:CONTAINER[:rwm]]`.
pub(super) fn check_host_device(text: &str) -> Result<(), Invalid> {
    let mut parts = text.split(':');
    let path =
        |part: Option<&str>| part.is_none_or(|path| path.starts_with('/') && !path.contains('\0'));
    let good = path(parts.next())
        && path(parts.next())
        && parts.next().is_none_or(|rights| {
            !rights.is_empty() && rights.bytes().all(|right| b"rwm".contains(&right))
        })
        && parts.next().is_none();
    if good || cdi_name(text).is_some() {
        return Ok(());
    }
    Err(Invalid::new(Field::Device, text, "must be HOST[:CONTAINER[:rwm]] with absolute paths"))
}

/// Splits `vendor.com/class=name` of the Container Device Interface into kind and name.
pub fn cdi_name(text: &str) -> Option<(&str, &str)> {
    let (kind, name) = text.split_once('=')?;
    let (vendor, class) = kind.split_once('/')?;
    [vendor, class, name]
        .iter()
        .all(|part| part.starts_with(char::is_alphanumeric))
        .then_some((kind, name))
}

fn check_tmpfs(option: &str) -> Result<(), Invalid> {
    match option.split_once('=') {
        Some(("uid" | "gid" | "nr_inodes", number)) if number.parse::<u32>().is_ok() => Ok(()),
        None if matches!(option, "ro" | "exec" | "suid" | "dev" | "noatime") => Ok(()),
        _ => {
            let reason = "must be ro, exec, suid, dev, noatime, uid=N, gid=N or nr_inodes=N";
            Err(Invalid::new(Field::TmpfsOption, option, reason))
        }
    }
}
