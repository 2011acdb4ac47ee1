"""Installs Debian releases with systemd and the release's kernel into disk images, from the mirror that apt uses on
this host."""

import os
import shutil
from pathlib import Path

import initramfs
import packages
from failure import Failure
from packages import program, said

RELEASES = {"11": "bullseye", "12": "bookworm", "13": "trixie"}
# In addition to the essential packages.
PACKAGES = "apt systemd-sysv dbus udev kmod iproute2 procps nftables"
# In older releases, systemd-resolved is part of the package systemd.
RESOLVED = {"12": "systemd-resolved", "13": "systemd-resolved"}
# The image is sparse: only written blocks take space.
DISK_SIZE = "4G"
# Drivers that the VMs do not need; most of a kernel package.
UNUSED_MODULES = [
    "sound",
    "drivers/gpu",
    "drivers/media",
    "drivers/infiniband",
    "drivers/staging",
    "drivers/iio",
    "drivers/net/wireless",
    "drivers/net/ethernet",
    "drivers/scsi",
    "drivers/usb",
    "drivers/hwmon",
    "drivers/input",
    "drivers/isdn",
    "drivers/mtd",
]
SERVICES = ("systemd-networkd", "systemd-resolved")
# The lab uses the console, and the VMs have no network for updates.
MASKED = ("serial-getty@ttyS0.service", "apt-daily.timer", "apt-daily-upgrade.timer")


def installed(release: str, kernel: str, cache: Path, firewalld: bool) -> tuple[Path, Path, Path]:
    """Returns the kernel image, the directory of its modules, and the disk image of a Debian release."""
    # firewalld does not start without the names of protocols.
    more = ["firewalld", "netbase"] if firewalld else []
    tree = packages.unpacked(
        "-".join(["debian", release, kernel, *more]),
        cache,
        lambda _, into: install(release, kernel, more, into),
    )
    modules = next((tree / "modules").iterdir())
    return tree / "vmlinuz", modules, tree / "disk"


def install(release: str, kernel: str, more: list[str], into: Path) -> None:
    if os.geteuid() != 0:
        raise Failure(
            "installing Debian needs root",
            "run `sudo deploy/lab/vm fetch --debian 13` once",
        )
    root = into / "root"
    wanted = PACKAGES.split() + more + ([RESOLVED[release]] if release in RESOLVED else [])
    said(
        program("mmdebstrap"),
        "--quiet",
        "--mode=root",
        "--variant=essential",
        "--format=directory",
        f"--include={','.join(wanted)}",
        "--skip=cleanup/apt/lists",
        # Documentation is a third of the files.
        "--dpkgopt=path-exclude=/usr/share/man/*",
        "--dpkgopt=path-exclude=/usr/share/locale/*",
        "--dpkgopt=path-exclude=/usr/share/doc/*",
        RELEASES[release],
        root,
        mirror(),
    )
    add_kernel(kernel, root, into)
    said("chroot", root, "systemctl", "enable", *SERVICES)
    said("chroot", root, "systemctl", "mask", *MASKED)
    shutil.rmtree(root / "var/lib/apt/lists")
    # Tells systemd that caches, such as that of the dynamic linker, are up to date.
    for updated in ("etc/.updated", "var/.updated"):
        (root / updated).touch()
    disk = into / "disk"
    said(program("truncate"), "-s", DISK_SIZE, disk)
    said(program("mke2fs"), "-q", "-t", "ext4", "-d", root, disk)
    shutil.rmtree(root)


def add_kernel(name: str, root: Path, into: Path) -> None:
    """Stores the kernel image and modules next to the disk image, and the modules on the disk as well."""
    unpacked = into / "kernel"
    unpacked.mkdir()
    # Use the package lists of the release, and this host's configuration of the mirror.
    packages.kernel_packages(
        name,
        unpacked,
        (
            "-o",
            f"Dir::State={root}/var/lib/apt",
            "-o",
            f"Dir::Etc={root}/etc/apt",
            "-o",
            f"Dir::State::status={root}/var/lib/dpkg/status",
        ),
    )
    image, modules = packages.kernel_of(unpacked, name)
    for unused in UNUSED_MODULES:
        shutil.rmtree(modules / "kernel" / unused, ignore_errors=True)
    for path in list(modules.rglob("*.ko*")):
        content = initramfs.plain_module(path)
        path.unlink()
        path.with_name(f"{path.name.split('.ko')[0]}.ko").write_bytes(content)
    image.rename(into / "vmlinuz")
    (into / "modules").mkdir()
    modules = modules.rename(into / "modules" / modules.name)
    shutil.rmtree(unpacked)
    # /lib is a link to /usr/lib in releases with a merged /usr.
    shutil.copytree(modules, root / "lib/modules" / modules.name)
    said("chroot", root, "depmod", modules.name)


def mirror() -> str:
    """Returns the URL of the Debian archive in this host's apt sources."""
    lines = said(
        "apt-get",
        "indextargets",
        "--format",
        "$(ORIGIN) $(REPO_URI)",
        "Created-By: Packages",
    ).splitlines()
    found = [line.split()[1] for line in lines if line.startswith("Debian ")]
    # Security updates are in a separate archive.
    found = [address for address in found if "security" not in address]
    if not found:
        raise Failure("apt has no Debian archive among its sources", "run `apt-get update`")
    return found[0]
