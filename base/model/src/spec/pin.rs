//! The image that all tasks of a service run, and the credentials for its registry.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{Field, Invalid};

/// Maximum number of platforms of a pin, and maximum length of each.
const PLATFORMS_MAX: usize = 32;
/// Maximum size of credentials in bytes. The longest tokens of public registries have 3 KiB.
const CREDENTIALS_MAX: usize = 16 * 1024;

/// The image that a name referred to when a service was created or updated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImagePin {
    /// Digest in the registry; empty if the image is in none.
    pub digest: String,
    /// Image IDs by platform, such as `linux/arm64/v8`.
    pub platforms: BTreeMap<String, String>,
}

impl ImagePin {
    /// Returns the key with which a config or layer is searched. It does not reveal the digest, which
    /// is all that a node needs to read the blob.
    pub fn blob_key(digest: &str) -> String {
        let hex =
            String::from_iter(Sha256::digest(digest).iter().map(|byte| format!("{byte:02x}")));
        format!("sha256:{hex}")
    }

    pub(super) fn check(&self) -> Result<(), Invalid> {
        let count = self.platforms.len();
        if !(1..=PLATFORMS_MAX).contains(&count) {
            let reason = format!("must have 1 to {PLATFORMS_MAX} platforms");
            return Err(Invalid::new(Field::ImagePin, count, reason));
        }
        if let Some(platform) = self.platforms.keys().find(|platform| !is_platform(platform)) {
            return Err(Invalid::new(Field::ImagePin, platform, "must be a platform: linux/amd64"));
        }
        let digest = Some(&self.digest).filter(|digest| !digest.is_empty());
        match self.platforms.values().chain(digest).find(|digest| !is_digest(digest)) {
            Some(wrong) => Err(Invalid::new(Field::ImagePin, wrong, "must be a SHA-256 digest")),
            None => Ok(()),
        }
    }
}

/// Returns the name that images have for an architecture of the kernel.
pub(crate) fn oci_name(architecture: &str) -> &str {
    match architecture {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

fn is_platform(text: &str) -> bool {
    let plain = text.bytes().all(|byte| byte.is_ascii_graphic());
    plain && text.len() <= PLATFORMS_MAX && text.contains('/')
}

fn is_digest(text: &str) -> bool {
    let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    text.strip_prefix("sha256:").is_some_and(|hex| hex.len() == 64 && hex.bytes().all(is_digit))
}

/// Credentials for a registry. Their `Debug` output does not reveal them.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistryAuth {
    /// Image that they were given for. A later image of the service may be in another registry,
    /// which must not receive them.
    pub image: String,
    pub username: String,
    pub password: String,
    pub identity_token: String,
    pub registry_token: String,
}

impl RegistryAuth {
    pub(super) fn check(&self) -> Result<(), Invalid> {
        let fields = [&self.username, &self.password, &self.identity_token, &self.registry_token];
        let size: usize = fields.into_iter().map(String::len).sum();
        if size > CREDENTIALS_MAX {
            let reason = format!("credentials may have at most {CREDENTIALS_MAX} bytes");
            return Err(Invalid::new(Field::RegistryAuth, format!("{size} bytes"), reason));
        }
        Ok(())
    }
}

impl fmt::Debug for RegistryAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RegistryAuth({:?})", self.image)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_pins_are_rejected() {
        let id = format!("sha256:{}", "a".repeat(64));
        let pin = |digest: &str, platform: &str, id: &str| ImagePin {
            digest: digest.to_owned(),
            platforms: [(platform.to_owned(), id.to_owned())].into(),
        };
        assert_eq!(pin("", "linux/arm64/v8", &id).check(), Ok(()));
        assert!(pin("sha256:1", "linux/amd64", &id).check().is_err());
        assert!(pin(&id, "linux", &id).check().is_err());
        assert!(pin(&id, "linux/amd64", "").check().is_err());
        assert!(ImagePin { digest: id, platforms: BTreeMap::new() }.check().is_err());
    }
}
