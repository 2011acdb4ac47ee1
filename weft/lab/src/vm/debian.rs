//! Installs a release of Debian into a directory, from the archive that apt uses on this host.

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use super::{
    spec::{Kernel, Recipe, Release},
    tool::{self, APT, DPKG_DEB, MMDEBSTRAP, UNSHARE},
};
use crate::error::{About as _, Result};

const ARCHIVE: &str = "http://deb.debian.org/debian";
const COMMON: &[&str] = &["busybox-static", "iproute2", "nftables"];
/// The shell of busybox would prefer its own `ip`. Rust programs need libgcc.
const MINIMAL: &[&str] = &["dash", "bash", "libgcc-s1"];
const INSTALLED: &[&str] = &["apt", "systemd-sysv", "dbus", "udev", "kmod", "procps"];
/// The console is a file, and a lab has no network for updates.
const MASKED: &[&str] = &["serial-getty@.service", "apt-daily.timer", "apt-daily-upgrade.timer"];

/// Returns the packages of an image, sorted, without the essential ones of an installed system.
pub(super) fn packages(recipe: &Recipe) -> Vec<&str> {
    let system = recipe.system;
    let own = if system.minimal { MINIMAL } else { INSTALLED };
    let mut all: BTreeSet<&str> = COMMON.iter().chain(own).copied().collect();
    // Bullseye has the resolver in the package systemd.
    if !system.minimal && system.release != Release::Bullseye {
        all.insert("systemd-resolved");
    }
    all.extend(recipe.packages.iter().map(String::as_str));
    all.into_iter().collect()
}

pub(super) fn install(recipe: &Recipe, root: &Path) -> Result {
    // The mounts and processes of the installation end with these namespaces.
    let mut command = UNSHARE.command();
    command.args(["--mount-proc", "--pid", "--fork", "--kill-child"]).arg(MMDEBSTRAP.path());
    command.args(["--mode=root", "--format=directory", "--skip=cleanup/apt/lists"]);
    command.arg(format!("--architectures={}", recipe.arch.name()));
    command.arg(format!("--include={}", packages(recipe).join(",")));
    if recipe.system.minimal {
        command.arg("--variant=extract");
    } else {
        command.arg("--variant=essential");
        // Documentation is a third of the files.
        let unused = ["man", "locale", "doc"];
        command.args(unused.map(|it| format!("--dpkgopt=path-exclude=/usr/share/{it}/*")));
        let enable = "chroot \"$1\" systemctl enable systemd-networkd systemd-resolved";
        command.arg(format!("--customize-hook={enable}"));
    }
    command.arg(recipe.system.release.suite()).arg(root).arg(archive());
    let installed = tool::run(&mut command, &format!("cannot install {}", recipe.system));
    let hint = "check the names in `packages`, and that apt reaches a Debian archive; \
                Ubuntu needs the package debian-archive-keyring";
    installed.map(drop).map_err(|error| error.hint(hint))
}

/// Returns the URL of Debian's archive in this host's sources, or else the official one.
fn archive() -> String {
    let mut apt = APT.command();
    apt.args(["indextargets", "--format", "$(LABEL) $(REPO_URI)", "Created-By: Packages"]);
    let sources = tool::run(&mut apt, "apt-get").unwrap_or_default();
    let mut urls = sources.lines().filter_map(|line| line.strip_prefix("Debian "));
    urls.find(|url| !url.contains(' ')).unwrap_or(ARCHIVE).to_owned()
}

/// Unpacks the kernel's packages, without the tools that they depend on.
pub(super) fn unpack_kernel(recipe: &Recipe, root: &Path, into: &Path) -> Result {
    let mut wanted = match &recipe.kernel {
        Kernel::File(file) => return unpack(file, into),
        Kernel::Package(name) => vec![name.clone()],
    };
    // A metapackage depends on the kernel, which may depend on a package with its modules.
    let mut seen = BTreeSet::new();
    while let Some(name) = wanted.pop() {
        if !seen.insert(name.clone()) {
            continue;
        }
        let file = download(&name, recipe, root, &into.join(&name))?;
        unpack(&file, into)?;
        let depends = tool::run(DPKG_DEB.command().arg("-f").arg(&file).arg("Depends"), &name)?;
        let parts = ["linux-image-", "linux-binary-", "linux-modules-"];
        let names = depends.split(',').filter_map(|one| one.split_whitespace().next());
        let names = names.filter(|name| parts.iter().any(|part| name.starts_with(part)));
        wanted.extend(names.map(str::to_owned));
    }
    Ok(())
}

/// Downloads a package with the lists of the system at `root`, and this host's proxy settings.
fn download(name: &str, recipe: &Recipe, root: &Path, into: &Path) -> Result<PathBuf> {
    let failed = format!("cannot write to {}", into.display());
    fs::create_dir(into).about(&failed)?;
    let (root, arch) = (root.display(), recipe.arch.name());
    let mut apt = APT.command();
    for setting in [
        format!("Dir::Etc={root}/etc/apt"),
        format!("Dir::Cache={root}/var/cache/apt"),
        format!("Dir::State={root}/var/lib/apt"),
        format!("Dir::State::status={root}/var/lib/dpkg/status"),
        format!("APT::Architecture={arch}"),
        format!("APT::Architectures={arch}"),
        "APT::Sandbox::User=root".into(),
    ] {
        apt.args(["-o", &setting]);
    }
    apt.args(["-qq", "download", name]).current_dir(into);
    tool::run(&mut apt, &format!("cannot download the kernel {name} of {}", recipe.system))?;
    let file = fs::read_dir(into).about(&failed)?.next();
    Ok(file.unwrap_or(Err(io::ErrorKind::NotFound.into())).about(&failed)?.path())
}

fn unpack(package: &Path, into: &Path) -> Result {
    let failure = format!("cannot unpack {}", package.display());
    tool::run(DPKG_DEB.command().arg("-x").arg(package).arg(into), &failure).map(drop)
}

/// Prepares the system for its first boot.
pub(super) fn finish(recipe: &Recipe, root: &Path) -> io::Result<()> {
    fs::create_dir(root.join(".lab"))?;
    for unused in ["var/lib/apt/lists", "var/cache/apt"] {
        fs::remove_dir_all(root.join(unused))?;
        fs::create_dir(root.join(unused))?;
    }
    if !recipe.system.minimal {
        for unit in MASKED {
            symlink("/dev/null", root.join("etc/systemd/system").join(unit))?;
        }
        // Tells systemd that caches, such as that of the dynamic linker, are up to date.
        fs::write(root.join("etc/.updated"), "")?;
        fs::write(root.join("var/.updated"), "")?;
    }
    Ok(())
}
