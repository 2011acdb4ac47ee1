//! The description of a VM, as the lab file gives it.

use std::{fmt, path::PathBuf};

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Vm {
    pub image: Image,
    pub memory_mib: u64,
    pub cpus: u32,
    /// Paths in the VM, each with the file or directory of the host that is copied there.
    pub files: Vec<(String, PathBuf)>,
    /// Without a daemon, the VM only has the program.
    pub has_daemon: bool,
}

/// Without a tag, because a stored plan has a bare recipe.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Image {
    Debian(Recipe),
    Cloud(CloudImage),
}

/// A disk of the user with a boot loader, systemd and cloud-init.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CloudImage {
    pub file: PathBuf,
    pub arch: Arch,
    /// Takes the place of qemu's BIOS.
    pub firmware: Option<PathBuf>,
}

/// Everything that an image is built from. VMs with the same recipe share one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Recipe {
    pub system: System,
    pub arch: Arch,
    pub kernel: Kernel,
    pub packages: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct System {
    pub release: Release,
    /// Packages are unpacked and not installed, and busybox takes the place of systemd.
    pub minimal: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Release {
    Bullseye = 11,
    Bookworm = 12,
    Trixie = 13,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Arch {
    Amd64,
    Arm64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Kernel {
    /// A package or metapackage of the release.
    Package(String),
    /// A Debian package on the host, as `make bindeb-pkg` builds it.
    File(PathBuf),
}

impl Image {
    pub fn arch(&self) -> Arch {
        match self {
            Image::Debian(recipe) => recipe.arch,
            Image::Cloud(image) => image.arch,
        }
    }

    pub fn recipe(&self) -> Option<&Recipe> {
        match self {
            Image::Debian(recipe) => Some(recipe),
            Image::Cloud(_) => None,
        }
    }
}

impl System {
    pub fn all() -> impl Iterator<Item = System> {
        let releases = [Release::Trixie, Release::Bookworm, Release::Bullseye];
        [false, true]
            .into_iter()
            .flat_map(move |minimal| releases.map(|release| System { release, minimal }))
    }
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "debian-{}{}", self.release as u8, if self.minimal { "-minimal" } else { "" })
    }
}

impl Release {
    pub fn suite(self) -> &'static str {
        match self {
            Release::Bullseye => "bullseye",
            Release::Bookworm => "bookworm",
            Release::Trixie => "trixie",
        }
    }

    /// Returns N of the release's glibc 2.N.
    pub fn glibc(self) -> u32 {
        match self {
            Release::Bullseye => 31,
            Release::Bookworm => 36,
            Release::Trixie => 41,
        }
    }
}

impl Arch {
    pub const HOST: Arch = if cfg!(target_arch = "aarch64") { Arch::Arm64 } else { Arch::Amd64 };

    /// Returns Debian's name.
    pub fn name(self) -> &'static str {
        match self {
            Arch::Amd64 => "amd64",
            Arch::Arm64 => "arm64",
        }
    }

    pub fn default_kernel(self) -> Kernel {
        Kernel::Package(format!("linux-image-cloud-{}", self.name()))
    }
}
