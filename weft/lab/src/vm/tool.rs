//! The programs of the host that build and run VMs.

use std::{
    env,
    ffi::OsStr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use super::spec::Arch;
use crate::error::{About as _, Error, Result};

/// The image is sparse, so only the blocks in use take space.
const DISK_SIZE: &str = "16G";

#[derive(Clone, Copy, PartialEq)]
pub(super) struct Tool {
    name: &'static str,
    package: &'static str,
}

pub(super) const APT: Tool = Tool { name: "apt-get", package: "apt" };
pub(super) const DEPMOD: Tool = Tool { name: "depmod", package: "kmod" };
pub(super) const DPKG_DEB: Tool = Tool { name: "dpkg-deb", package: "dpkg" };
pub(super) const LDD: Tool = Tool { name: "ldd", package: "libc-bin" };
pub(super) const MKE2FS: Tool = Tool { name: "mke2fs", package: "e2fsprogs" };
pub(super) const MMDEBSTRAP: Tool = Tool { name: "mmdebstrap", package: "mmdebstrap" };
pub(super) const QEMU_IMG: Tool = Tool { name: "qemu-img", package: "qemu-utils" };
pub(super) const SETPRIV: Tool = Tool { name: "setpriv", package: "util-linux" };
pub(super) const UNSHARE: Tool = Tool { name: "unshare", package: "util-linux" };
pub(super) const CP: Tool = Tool { name: "cp", package: "coreutils" };

impl Tool {
    pub fn qemu(arch: Arch) -> Tool {
        match arch {
            Arch::Amd64 => Tool { name: "qemu-system-x86_64", package: "qemu-system-x86" },
            Arch::Arm64 => Tool { name: "qemu-system-aarch64", package: "qemu-system-arm" },
        }
    }

    fn find(self) -> Option<PathBuf> {
        let path = env::var_os("PATH").unwrap_or_default();
        let directories = env::split_paths(&path).chain(["/usr/sbin".into(), "/sbin".into()]);
        directories.map(|directory| directory.join(self.name)).find(|file| file.is_file())
    }

    pub fn path(self) -> PathBuf {
        self.find().unwrap_or_else(|| self.name.into())
    }

    /// Returns a command that is killed when the calling thread ends.
    pub fn command(self) -> Command {
        let mut command = Command::new(SETPRIV.path());
        command.args(["--pdeathsig", "KILL", "--"]).arg(self.path());
        command.env("LC_ALL", "C").stdin(Stdio::null());
        command
    }
}

/// Names all of the tools that are missing.
pub(super) fn require(tools: &[Tool]) -> Result {
    let (mut names, mut packages) = (Vec::new(), Vec::new());
    for tool in tools.iter().filter(|tool| tool.find().is_none()) {
        names.extend((!names.contains(&tool.name)).then_some(tool.name));
        packages.extend((!packages.contains(&tool.package)).then_some(tool.package));
    }
    if names.is_empty() {
        return Ok(());
    }
    let error = Error::new("programs for VMs are missing", names.join(", "));
    Err(error.hint(format!("apt-get install {}", packages.join(" "))))
}

/// Runs a command that must succeed, and returns its standard output.
pub(super) fn run(command: &mut Command, failure: &str) -> Result<String> {
    let output = command.output().about(failure)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    // The first error of apt is the cause of all that follow.
    let first = said.lines().find_map(|line| line.strip_prefix("E: "));
    let why = first.or(said.trim().lines().last());
    Err(Error::new(failure, why.map_or_else(|| output.status.to_string(), str::to_owned)))
}

/// Writes an ext4 image with the files of a directory.
pub(super) fn make_disk(files: &Path, disk: &Path, options: &[&str]) -> Result {
    let mut mke2fs = MKE2FS.command();
    mke2fs.args(["-q", "-t", "ext4", "-b", "4096", "-E", "lazy_journal_init=1"]).args(options);
    mke2fs.args([OsStr::new("-d"), files.as_ref(), disk.as_ref(), DISK_SIZE.as_ref()]);
    run(&mut mke2fs, &format!("cannot create {}", disk.display())).map(drop)
}
