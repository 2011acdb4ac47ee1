//! Secrets and configs as files in a container.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{Field, Invalid, Mount};
use crate::id::SecretId;

/// Default permission bits of the file, as in Docker.
pub const DEFAULT_MODE: u32 = 0o444;
/// Maximum number of secrets and configs of one container.
const USES_MAX: usize = 256;
const TARGET_MAX: usize = 255;

/// The kinds differ in their size limit and default path, and in whether they can be read back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SecretKind {
    Secret,
    Config,
}

impl SecretKind {
    pub fn word(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Config => "config",
        }
    }

    /// Returns the field that gives one to a container.
    pub fn field(self) -> Field {
        match self {
            Self::Secret => Field::Secret,
            Self::Config => Field::Config,
        }
    }

    /// Returns the maximum size of the content, as in Docker.
    pub fn max_bytes(self) -> usize {
        match self {
            Self::Secret => 500 * 1024 - 1,
            Self::Config => 1000 * 1024 - 1,
        }
    }

    /// Returns the absolute path of a target in the container.
    pub fn path(self, target: &str) -> String {
        match self {
            _ if target.starts_with('/') => target.to_owned(),
            Self::Secret => format!("/run/secrets/{target}"),
            Self::Config => format!("/{target}"),
        }
    }

    /// Replaces a target that passes through `..` by the absolute path that it stands for. As in
    /// Docker, symbolic links are not considered, and the parent of the root is the root.
    pub fn resolve(self, target: &str) -> String {
        let directory = target.rsplit_once('/').filter(|(_, file)| *file != "..");
        if !directory.is_some_and(|(path, _)| path.split('/').any(|part| part == "..")) {
            return target.to_owned();
        }
        let path = self.path(target);
        let (directory, file) = path.rsplit_once('/').unwrap_or_default();
        let mut parts = vec![""];
        for part in directory.split('/').filter(|part| !matches!(*part, "" | ".")) {
            match part {
                ".." => parts.truncate((parts.len() - 1).max(1)),
                name => parts.push(name),
            }
        }
        parts.push(file);
        parts.join("/")
    }
}

/// Identifies one content of a secret, which never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SecretVersion {
    pub id: SecretId,
    pub number: u64,
}

/// A secret or config as a file in a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretUse {
    pub kind: SecretKind,
    /// Name of the secret.
    pub source: String,
    /// `None` for a container of `weft run`, which gets the newest content at each start.
    pub version: Option<SecretVersion>,
    /// See [`SecretKind::path`].
    pub target: String,
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
    /// Whether the content is unpacked: see [`crate::secret::ARCHIVE_LABEL`].
    #[serde(default, skip_serializing_if = "crate::schema::is_default")]
    pub archive: bool,
}

impl SecretUse {
    /// Returns the absolute path of the file in the container.
    pub fn path(&self) -> String {
        self.kind.path(&self.target)
    }

    fn check(&self) -> Result<(), Invalid> {
        let invalid =
            |value: String, reason: &str| Err(Invalid::new(self.kind.field(), value, reason));
        let target = &self.target;
        let unnamed = matches!(target.rsplit('/').next(), None | Some("" | "."));
        let leaves = target.split('/').any(|part| part == "..");
        if unnamed || leaves || target.contains(char::is_control) || target.len() > TARGET_MAX {
            let reason = format!("must be the path of a file, of at most {TARGET_MAX} bytes");
            return invalid(format!("target={target}"), &reason);
        }
        if self.mode > 0o777 {
            return invalid(format!("mode={:o}", self.mode), "must be from 0 to 0777, octal");
        }
        // chown(2) takes this value for "unchanged".
        if self.uid == u32::MAX || self.gid == u32::MAX {
            return invalid(u32::MAX.to_string(), "is not a user or group ID");
        }
        Ok(())
    }
}

/// Validates the files of a container with these mounts.
pub(super) fn check_uses(uses: &[SecretUse], mounts: &[Mount]) -> Result<(), Invalid> {
    if uses.len() > USES_MAX {
        let reason = format!("at most {USES_MAX} secrets and configs");
        return Err(Invalid::new(Field::Secret, uses.len(), reason));
    }
    uses.iter().try_for_each(SecretUse::check)?;
    let mounts = mounts.iter().map(|mount| mount.target().to_owned());
    let paths: Vec<_> = uses.iter().map(SecretUse::path).chain(mounts).collect();
    for (usage, path) in uses.iter().zip(&paths) {
        let covers = |other: &Path| {
            if usage.archive { other == Path::new(path) } else { other.starts_with(path) }
        };
        if paths.iter().filter(|other| covers(Path::new(other))).count() > 1 {
            let reason = "another secret, config or mount is at or below this path";
            return Err(Invalid::new(usage.kind.field(), format!("target={path}"), reason)
                .hint("choose another one: source=NAME,target=FILE"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parents_in_a_target_stay_inside_the_container() {
        for (target, path) in [
            ("a/b", "a/b"),
            ("../a", "/run/a"),
            ("a/./../b", "/run/secrets/b"),
            ("../../../../etc/a", "/etc/a"),
            ("/etc/../a", "/a"),
            // No files, which `SecretUse::check` rejects.
            ("../..", "../.."),
            ("../", "/run/"),
        ] {
            assert_eq!(SecretKind::Secret.resolve(target), path);
        }
    }
}
