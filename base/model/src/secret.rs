//! Secrets and configs: named files with numbered versions of their content.

use std::{collections::BTreeMap, fmt, sync::Arc};

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

pub use crate::spec::secret::{DEFAULT_MODE, SecretKind, SecretUse, SecretVersion};
use crate::{
    id::SecretId,
    object::Meta,
    spec::{Field, Invalid, ServiceSpec, check_label_count},
};

/// Maximum size of all secrets and configs of one container.
pub const CONTAINER_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Label of a config whose content is a tar archive in zstd. Tasks get its entry [`ARCHIVE_ROOT`], a file
/// or a directory, of at most [`CONTAINER_BYTES_MAX`].
pub const ARCHIVE_LABEL: &str = "weft.archive";
pub const ARCHIVE_ROOT: &str = "content";
/// Label of a config whose content of this number was stored for a one-off command, or by another
/// deployment that leaves the services as they are.
pub const UNDEPLOYED_LABEL: &str = "weft.undeployed";
/// Label of a stack's secret whose content is from a command, and not from a deployment.
pub const BY_HAND_LABEL: &str = "weft.changed-by-hand";
/// Maximum length of a name, as in Docker.
const NAME_MAX: usize = 64;

/// The beginnings of hashes in the format of crypt(3), and of its relatives.
pub const PASSWORD_HASHES: [&str; 12] = [
    "$1$", "$2a$", "$2b$", "$2y$", "$5$", "$6$", "$7$", "$y$", "$apr1$", "$argon2", "$pbkdf2",
    "$scrypt$",
];

/// Content of a secret. Clones share it, and its `Debug` output does not reveal it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretData(Arc<ByteBuf>);

impl SecretData {
    /// Returns the lines of `USER:PASSWORD`, or what is wrong with them.
    pub fn logins(&self) -> Result<Vec<String>, String> {
        let is_hash = |word: &str| {
            ["$apr1$", "$2a$", "$2b$", "$2y$", "$5$", "$6$", "{SHA}"]
                .iter()
                .any(|it| word.starts_with(it))
        };
        let logins = self.login_lines().map(|(line, number)| {
            let line = line.ok_or_else(|| format!("is not UTF-8 in line {number}"))?;
            match line.split_once(':') {
                None | Some(("", _) | (_, "")) => {
                    Err(format!("has no USER:PASSWORD in line {number}"))
                }
                Some((_, word)) if is_hash(word) => {
                    Err(format!("has a hash instead of the password in line {number}"))
                }
                Some(_) => Ok(line),
            }
        });
        logins.collect()
    }

    /// Says what in the logins was probably not meant as a part of a name or password.
    pub fn doubtful_login(&self) -> Option<String> {
        self.login_lines().find_map(|(line, number)| {
            let line = line?;
            let (user, password) = line.split_once(':')?;
            let is_quoted =
                |text: &str| text.starts_with(['"', '\'']) && text.ends_with(['"', '\'']);
            let what = if user != user.trim() || password != password.trim() {
                "a space around the name or password, which visitors must type too"
            } else if [&*line, user, password].into_iter().any(is_quoted) {
                "quotes, which visitors must type too"
            } else if PASSWORD_HASHES
                .iter()
                .any(|scheme| password.replace("$$", "$").starts_with(scheme))
            {
                "what looks like a hash, which counts as the password itself"
            } else {
                return None;
            };
            Some(format!("line {number} has {what}"))
        })
    }

    /// Returns the lines that are neither empty nor comments, with their numbers. `None` stands for
    /// one that is not UTF-8.
    fn login_lines(&self) -> impl Iterator<Item = (Option<String>, usize)> {
        self.0.split_inclusive(|byte| *byte == b'\n').zip(1..).filter_map(|(bytes, number)| {
            let start = bytes.utf8_chunks().next()?;
            // Nobody can type a byte order mark. `cat` leaves one before a name or a password.
            let text = start.valid().replace('\u{feff}', "");
            match text.lines().next().unwrap_or_default() {
                line if line.starts_with('#') => None,
                line if line.contains('\0') || !start.invalid().is_empty() => Some((None, number)),
                line if line.trim().is_empty() => None,
                line => Some((Some(line.to_owned()), number)),
            }
        })
    }

    pub fn bytes(&self) -> &[u8] {
        &self.0
    }
}

impl From<Vec<u8>> for SecretData {
    fn from(bytes: Vec<u8>) -> Self {
        Self(Arc::new(ByteBuf::from(bytes)))
    }
}

impl fmt::Debug for SecretData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretData(..)")
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretSpec {
    pub kind: SecretKind,
    /// Unique within the kind, ignoring case.
    pub name: String,
    pub labels: BTreeMap<String, String>,
    /// Whether the content is a Go template, which is expanded for each task.
    pub template: bool,
}

impl SecretSpec {
    /// Validates the settings, and the content if it is given.
    pub fn check(&self, data: Option<&SecretData>) -> Result<(), Invalid> {
        let (word, most) = (self.kind.word(), self.kind.max_bytes());
        let plain = |c: char| c.is_ascii_alphanumeric();
        let clean = self.name.chars().all(|c| plain(c) || "_.-".contains(c));
        let ends = self.name.starts_with(plain) && self.name.ends_with(plain);
        if !clean || !ends || self.name.len() > NAME_MAX {
            let reason = format!(
                "must be 1 to {NAME_MAX} letters, digits, \"_\", \".\" and \"-\", and begin and end \
                 with a letter or digit"
            );
            let field = match self.kind {
                SecretKind::Secret => Field::SecretName,
                SecretKind::Config => Field::ConfigName,
            };
            return Err(Invalid::new(field, &self.name, reason));
        }
        check_label_count(&self.labels)?;
        match data.map(|data| data.bytes().len()) {
            Some(size) if !(1..=most).contains(&size) => Err(Invalid::new(
                Field::ContentSize,
                size,
                format!("a {word} has 1 to {most} bytes"),
            )),
            Some(_) | None => Ok(()),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret {
    pub id: SecretId,
    pub meta: Meta,
    pub spec: SecretSpec,
    /// Number of the newest content, from 1.
    pub number: u64,
    /// The newest content.
    pub data: SecretData,
    /// Earlier contents that a service, its previous spec or a task that may start refers to.
    pub earlier: BTreeMap<u64, SecretData>,
}

impl Secret {
    pub fn newest(&self) -> SecretVersion {
        SecretVersion { id: self.id, number: self.number }
    }

    /// Returns whether the newest content has the [`UNDEPLOYED_LABEL`].
    pub fn is_undeployed(&self) -> bool {
        self.spec
            .labels
            .get(UNDEPLOYED_LABEL)
            .is_some_and(|number| number.parse() == Ok(self.number))
    }

    /// Returns whether a route of the service uses this secret.
    pub fn is_used_by_routes(&self, service: &ServiceSpec) -> bool {
        service.routes.iter().any(|route| self.is_used_by_route(route))
    }

    pub fn is_used_by_route(&self, route: &crate::spec::Route) -> bool {
        self.spec.kind == SecretKind::Secret
            && (route.uses_secret(&self.spec.name)
                || route.basic_auth.eq_ignore_ascii_case(&self.spec.name))
    }

    pub fn is_used_by(&self, service: &ServiceSpec) -> bool {
        service.container.secret_versions().any(|used| used.id == self.id)
            || self.is_used_by_routes(service)
    }

    /// Returns the content with this number, if it is still stored.
    pub fn content(&self, number: u64) -> Option<&SecretData> {
        if number == self.number { Some(&self.data) } else { self.earlier.get(&number) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logins(bytes: &[u8]) -> Result<Vec<String>, String> {
        SecretData::from(bytes.to_vec()).logins()
    }

    #[test]
    fn logins_of_joined_files_are_those_of_a_clean_one() {
        for bytes in [
            "ann:ä\nbob:b".as_bytes(),
            "\u{feff}ann:ä\r\n\u{feff}# staff\r\n\u{feff}\r\n\u{feff}bob:b\r\n".as_bytes(),
            "ann:\u{feff}ä\nbob:b\u{feff}".as_bytes(),
            b"# M\xfcller\nann:\xc3\xa4\nbob:b\n",
        ] {
            assert_eq!(logins(bytes).unwrap(), ["ann:ä", "bob:b"], "{bytes:?}");
        }
    }

    #[test]
    fn login_in_another_encoding_is_refused() {
        assert_eq!(logins(b"ann:a\nbob:\xe4\n").unwrap_err(), "is not UTF-8 in line 2");
        for utf16 in [&b"\xff\xfea\0:\0b\0"[..], b"a\0:\0b\0"] {
            assert_eq!(logins(utf16).unwrap_err(), "is not UTF-8 in line 1");
        }
    }
}
