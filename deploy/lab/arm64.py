"""Debian's kernel and programs for arm64 VMs. They cannot run on this host, so they are only unpacked."""

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import packages
from failure import Failure
from packages import program, said

KERNEL = "linux-image-cloud-arm64"
# The programs of a VM, and the library that `weft` needs in addition.
PACKAGES = ("busybox-static", "dash", "bash", "iproute2", "nftables", "libgcc-s1")
# Default directory of the dynamic linker.
LIBRARIES = "lib/aarch64-linux-gnu"
LINKER = "ld-linux-aarch64.so.1"


def system(cache: Path) -> Path:
    """Returns a directory with the kernel, the programs and their libraries."""
    return packages.unpacked("debian-arm64", cache, fetch)


def fetch(_: str, into: Path) -> None:
    # Use this host's sources with separate package lists, as for a system on which nothing is installed.
    state = into / "apt"
    for directory in ("lists/partial", "archives/partial"):
        (state / directory).mkdir(parents=True)
    (state / "status").touch()
    settings = (f"Dir::State={state}", f"Dir::State::status={state}/status", f"Dir::Cache={state}",
                "APT::Architecture=arm64", "APT::Architectures=arm64", "Debug::NoLocking=true")
    options = [word for setting in settings for word in ("-o", setting)]
    packages.apt(*options, "update")
    packages.kernel_packages(KERNEL, into, options)
    planned = packages.apt(*options, "install", "--simulate", "--no-install-recommends", *PACKAGES)
    for package in re.findall(r"^Inst (\S+)", planned, re.MULTILINE):
        packages.download(package, into, options)
    shutil.rmtree(state)


def find(name: str, tree: Path, directories: tuple[str, ...] = ("bin", "sbin")) -> Path:
    for path in (tree / usr / directory / name for directory in directories for usr in ("", "usr")):
        # An absolute link leads to this host's files.
        if path.is_file() and path.resolve().is_relative_to(tree.resolve()):
            return path
    raise Failure(f"{name} is missing for arm64", f"remove {tree} and try again")


def libraries(source: Path, tree: Path) -> Iterator[tuple[str, Path]]:
    """Returns the path in the VM and the file of each shared library that a program needs."""
    yield f"lib/{LINKER}", find(LINKER, tree, (LIBRARIES,))
    wanted, seen = [source], {LINKER}
    while wanted:
        listing = said(program("readelf"), "--dynamic", wanted.pop())
        for name in set(re.findall(r"\(NEEDED\).*\[(.+)\]", listing)) - seen:
            seen.add(name)
            wanted.append(find(name, tree, (LIBRARIES,)))
            yield f"{LIBRARIES}/{name}", wanted[-1]
