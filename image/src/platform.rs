//! Platforms, and the programs that each can run.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// Operating system and architecture, with Go's names: `linux/arm64/v8`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Platform {
    pub os: String,
    pub architecture: String,
    /// Instruction set level: `v7` of arm, `v3` of amd64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variant: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlatformError {
    #[error("invalid platform {0:?}: expected OS/ARCHITECTURE[/VARIANT], as in \"linux/arm64\"")]
    Invalid(String),
    #[error(
        "no matching manifest for {wanted} in the manifest list entries; available platforms: {}",
        list(.offered)
    )]
    NoMatch { wanted: Platform, offered: Vec<Platform> },
}

fn list(platforms: &[Platform]) -> String {
    let names: Vec<String> = platforms.iter().map(Platform::to_string).collect();
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

impl Platform {
    /// Returns the platform of this machine, with the highest variant that its processor supports.
    pub fn host() -> Platform {
        let (architecture, variant) = match std::env::consts::ARCH {
            "x86_64" => ("amd64", amd64_variant()),
            "aarch64" => ("arm64", Some("v8")),
            "arm" => ("arm", Some("v7")),
            "x86" => ("386", None),
            "powerpc64" => ("ppc64le", None),
            "loongarch64" => ("loong64", None),
            other => (other, None),
        };
        let variant = variant.map(str::to_owned);
        Platform { os: "linux".to_owned(), architecture: architecture.to_owned(), variant }
    }

    /// Whether the programs of an image for `other` need an emulator on this platform.
    pub fn needs_emulator(&self, other: &Platform) -> bool {
        let is_32_bit = matches!(
            (self.architecture.as_str(), other.architecture.as_str()),
            ("amd64", "386") | ("arm64", "arm")
        );
        self.os != other.os || (self.architecture != other.architecture && !is_32_bit)
    }

    /// Returns the variant level of `program`, if its programs run on this platform.
    pub(crate) fn runs(&self, program: &Platform) -> Option<u32> {
        let same = self.os == program.os && self.architecture == program.architecture;
        let level = program.level();
        (same && level <= self.level()).then_some(level)
    }

    fn level(&self) -> u32 {
        let variant = self.variant.as_deref().and_then(|v| v.strip_prefix('v')?.parse().ok());
        variant.unwrap_or(match self.architecture.as_str() {
            "arm64" => 8,
            "arm" => 7,
            _ => 1,
        })
    }
}

/// Returns the x86-64 ABI level of this processor; `None` for v1.
#[cfg(target_arch = "x86_64")]
fn amd64_variant() -> Option<&'static str> {
    let v2 = is_x86_feature_detected!("sse4.2")
        && is_x86_feature_detected!("popcnt")
        && is_x86_feature_detected!("cmpxchg16b");
    let v3 = is_x86_feature_detected!("avx2")
        && is_x86_feature_detected!("bmi2")
        && is_x86_feature_detected!("fma")
        && is_x86_feature_detected!("lzcnt")
        && is_x86_feature_detected!("movbe");
    let v4 = is_x86_feature_detected!("avx512f")
        && is_x86_feature_detected!("avx512bw")
        && is_x86_feature_detected!("avx512cd")
        && is_x86_feature_detected!("avx512dq")
        && is_x86_feature_detected!("avx512vl");
    match (v2, v3, v4) {
        (true, true, true) => Some("v4"),
        (true, true, false) => Some("v3"),
        (true, false, _) => Some("v2"),
        _ => None,
    }
}

#[cfg(not(target_arch = "x86_64"))]
fn amd64_variant() -> Option<&'static str> {
    None
}

impl FromStr for Platform {
    type Err = PlatformError;

    fn from_str(text: &str) -> Result<Platform, PlatformError> {
        let error = || PlatformError::Invalid(text.to_owned());
        let mut parts = text.split('/');
        let mut next = || match parts.next() {
            Some("") => Err(error()),
            part => Ok(part.map(str::to_ascii_lowercase)),
        };
        let (os, architecture, variant, more) = (next()?, next()?, next()?, next()?);
        match (os, architecture, more) {
            (Some(os), Some(architecture), None) => Ok(Platform { os, architecture, variant }),
            _ => Err(error()),
        }
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        self.variant.iter().try_for_each(|variant| write!(f, "/{variant}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::digest::Digest;
    use crate::manifest::Descriptor;
    use crate::manifest::Index;

    fn index(platforms: &[&str]) -> Index {
        let entries = platforms.iter().map(|platform| Descriptor {
            platform: platform.parse().ok(),
            ..Descriptor::new("x", Digest::of(platform.as_bytes()), 1)
        });
        Index { manifests: entries.collect(), ..Index::default() }
    }

    fn selected(wanted: &str, platforms: &[&str]) -> Option<Digest> {
        let wanted: Platform = wanted.parse().unwrap();
        index(platforms).select(&wanted).ok().map(|entry| entry.digest)
    }

    #[test]
    fn highest_supported_variant_is_selected() {
        let all = [
            "unknown/unknown",
            "windows/amd64",
            "linux/amd64",
            "linux/amd64/v3",
            "linux/amd64/v4",
            "linux/arm/v6",
            "linux/arm/v7",
            "linux/arm64/v8",
        ];
        for (wanted, expected) in [
            ("linux/amd64", "linux/amd64"),
            ("linux/amd64/v3", "linux/amd64/v3"),
            ("linux/arm/v6", "linux/arm/v6"),
            ("linux/arm", "linux/arm/v7"),
            ("linux/arm64", "linux/arm64/v8"),
        ] {
            assert_eq!(selected(wanted, &all), Some(Digest::of(expected.as_bytes())), "{wanted}");
        }
    }

    #[test]
    fn missing_platform_is_reported_with_the_available_ones() {
        let index = index(&["linux/arm64", "unknown/unknown"]);
        let error = index.select(&"linux/s390x".parse().unwrap()).unwrap_err();
        assert_eq!(
            error.to_string(),
            "no matching manifest for linux/s390x in the manifest list entries; available \
             platforms: linux/arm64"
        );
    }

    #[test]
    fn entry_without_platform_is_used_last() {
        assert_eq!(selected("linux/amd64", &["", "linux/arm64"]), Some(Digest::of(b"")));
        assert!(selected("linux/amd64", &["", "linux/amd64"]) != Some(Digest::of(b"")));
    }

    #[test]
    fn parse_and_format() {
        assert!(["linux", "linux/", "a/b/c/d", ""].iter().all(|t| t.parse::<Platform>().is_err()));
        assert_eq!("Linux/AMD64".parse::<Platform>().unwrap().to_string(), "linux/amd64");
        assert_eq!(Platform::host().os, "linux");
    }
}
