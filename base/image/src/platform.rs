//! Platforms, and the programs that each can run.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// Names that mean an architecture, and operating systems, if a platform has only one part.
const ARCHITECTURES: [&str; 11] = [
    "386", "amd64", "arm", "arm64", "loong64", "mips64", "mips64le", "ppc64", "ppc64le", "riscv64",
    "s390x",
];
const SYSTEMS: [&str; 4] = ["linux", "windows", "freebsd", "darwin"];

/// Operating system and architecture, with Go's names: `linux/arm64/v8`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Platform {
    #[serde(default)]
    pub os: String,
    #[serde(default)]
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

    /// Returns the platform in Go's spelling: `linux/amd64` for `Linux/x86_64`.
    #[must_use]
    pub fn normalized(self) -> Platform {
        let given = self.architecture.to_ascii_lowercase();
        let (architecture, implied) = match given.as_str() {
            "x86_64" | "x86-64" => ("amd64", None),
            "i386" | "i686" => ("386", None),
            "aarch64" => ("arm64", None),
            "armhf" | "armv7l" => ("arm", Some("v7")),
            "armel" | "armv6l" => ("arm", Some("v6")),
            other => (other, None),
        };
        let variant = self.variant.filter(|variant| !variant.is_empty()).map(|variant| {
            let is_number = variant.starts_with(|c: char| c.is_ascii_digit());
            if is_number { format!("v{variant}") } else { variant.to_ascii_lowercase() }
        });
        let variant = implied.map(str::to_owned).or(variant);
        let os = if self.os.is_empty() { "linux".to_owned() } else { self.os.to_ascii_lowercase() };
        Platform { os, architecture: architecture.to_owned(), variant }
    }

    /// Whether the programs of an image for `other` need an emulator on this platform.
    pub fn needs_emulator(&self, other: &Platform) -> bool {
        let other = other.clone().normalized();
        self.os != other.os || (self.architecture != other.architecture && !self.has_32_bit(&other))
    }

    /// Whether an image for `image` is what a user gets who asks for this platform. Configs often
    /// lack the variant that their entry in an index has.
    pub fn is_met_by(&self, image: &Platform) -> bool {
        let image = image.clone().normalized();
        let any_variant = self.variant.is_none() || image.variant.is_none();
        (&self.os, &self.architecture) == (&image.os, &image.architecture)
            && (any_variant || self.level() == image.level())
    }

    fn has_32_bit(&self, other: &Platform) -> bool {
        matches!(
            (self.architecture.as_str(), other.architecture.as_str()),
            ("amd64", "386") | ("arm64", "arm")
        )
    }

    /// Ranks `program` if its programs run on this platform: first by the native architecture, then
    /// by level, then by needing no extensions of the level, as `v8.2` does.
    pub(crate) fn runs(&self, program: &Platform) -> Option<(bool, u32, bool)> {
        let (is_native, level) = (self.architecture == program.architecture, program.level());
        let runs = if is_native { level <= self.level() } else { self.has_32_bit(program) };
        let is_plain = self.variant == program.variant
            || program.variant.as_ref().is_none_or(|variant| !variant.contains('.'));
        (runs && self.os == program.os).then_some((is_native, level, is_plain))
    }

    fn level(&self) -> u32 {
        let variant = self.variant.as_deref();
        let major = variant.and_then(|v| v.strip_prefix('v')?.split('.').next()?.parse().ok());
        major.unwrap_or(match self.architecture.as_str() {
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
        let platform = |os: &str, architecture: &str, variant: Option<&str>| {
            let (os, architecture) = (os.to_owned(), architecture.to_owned());
            Platform { os, architecture, variant: variant.map(str::to_owned) }.normalized()
        };
        let lower = text.to_ascii_lowercase();
        let parts: Vec<&str> = lower.split('/').collect();
        let parsed = match parts[..] {
            _ if parts.contains(&"") => None,
            [os] if SYSTEMS.contains(&os) => {
                Some(platform(os, &Platform::host().architecture, None))
            }
            [architecture] => Some(platform("linux", architecture, None))
                .filter(|found| ARCHITECTURES.contains(&found.architecture.as_str())),
            [os, architecture] => Some(platform(os, architecture, None)),
            [os, architecture, variant] => Some(platform(os, architecture, Some(variant))),
            _ => None,
        };
        parsed.ok_or_else(|| PlatformError::Invalid(text.to_owned()))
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

    fn selected<'a>(wanted: &str, platforms: &[&'a str]) -> &'a str {
        let digest = index(platforms).select(&wanted.parse().unwrap()).unwrap().digest;
        platforms.iter().find(|text| Digest::of(text.as_bytes()) == digest).unwrap()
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
            assert_eq!(selected(wanted, &all), expected, "{wanted}");
        }
    }

    #[test]
    fn programs_for_32_bits_and_for_extensions_are_a_second_choice() {
        assert_eq!(selected("linux/amd64", &["linux/386", "linux/amd64"]), "linux/amd64");
        assert_eq!(selected("linux/amd64", &["linux/arm64", "linux/386"]), "linux/386");
        assert_eq!(selected("linux/arm64", &["linux/arm/v6", "linux/arm/v7"]), "linux/arm/v7");
        let extended = ["linux/arm64/v9.1", "linux/arm64/v8.2", "linux/arm64"];
        assert_eq!(selected("linux/arm64", &extended), "linux/arm64");
    }

    #[test]
    fn image_without_a_variant_meets_any() {
        let meets = |wanted: &str, image: &str| {
            wanted.parse::<Platform>().unwrap().is_met_by(&image.parse().unwrap())
        };
        assert!(meets("linux/arm64/v8", "linux/arm64") && meets("linux/arm", "linux/arm/v6"));
        assert!(!meets("linux/arm/v7", "linux/arm/v6") && !meets("linux/amd64", "linux/386"));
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
        assert_eq!(selected("linux/amd64", &["", "linux/arm64"]), "");
        assert_eq!(selected("linux/amd64", &["", "linux/amd64"]), "linux/amd64");
    }

    #[test]
    fn platforms_are_normalised_and_unknown_ones_rejected() {
        assert!(["amd65", "linux/", "a/b/c/d", ""].iter().all(|t| t.parse::<Platform>().is_err()));
        let native = format!("linux/{}", Platform::host().architecture);
        for (text, expected) in [
            ("Linux/AMD64", "linux/amd64"),
            ("linux/x86_64", "linux/amd64"),
            ("linux/aarch64/8", "linux/arm64/v8"),
            ("linux/armhf", "linux/arm/v7"),
            ("linux/i386", "linux/386"),
            ("arm64", "linux/arm64"),
            ("x86-64", "linux/amd64"),
            ("linux", native.as_str()),
        ] {
            assert_eq!(text.parse::<Platform>().unwrap().to_string(), expected);
        }
        assert_eq!(Platform::host().os, "linux");
    }
}
