"""Downloads Debian packages for the VMs with apt and unpacks them into the cache, without installing them on this
host."""

import os
import re
import shutil
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path

from failure import Failure


def kernel(name: str, cache: Path) -> tuple[Path, Path]:
    """Returns the kernel image and the directory of its modules, for a kernel package or metapackage."""
    return kernel_of(unpacked(name, cache, kernel_packages), name)


def kernel_of(tree: Path, name: str) -> tuple[Path, Path]:
    images = sorted(tree.glob("boot/vmlinuz-*"))
    if not images:
        raise Failure(
            f"package {name} contains no kernel", "--kernel linux-image-cloud-amd64"
        )
    version = images[-1].name.removeprefix("vmlinuz-")
    for below in ("lib/modules", "usr/lib/modules"):
        if (tree / below / version).is_dir():
            return images[-1], tree / below / version
    raise Failure(
        f"package {name} contains no modules for {version}",
        "--kernel linux-image-cloud-amd64",
    )


def open_vswitch(cache: Path) -> Path:
    """Returns a directory with Open vSwitch and the libraries that are not installed on this host."""
    return unpacked("openvswitch-switch", cache, missing_packages)


def apparmor(cache: Path) -> Path:
    """Returns a directory with the tools of AppArmor."""
    return unpacked("apparmor", cache, missing_packages)


def unpacked(name: str, cache: Path, fetch: Callable[[str, Path], None]) -> Path:
    tree = cache / name
    if not tree.exists():
        print(f"downloading {name} to {cache}", flush=True)
        new = cache / f"{name}.new"
        shutil.rmtree(new, ignore_errors=True)
        new.mkdir(parents=True)
        try:
            fetch(name, new)
            # Rename only after a complete download.
            new.rename(tree)
        finally:
            shutil.rmtree(new, ignore_errors=True)
    return tree


def kernel_packages(name: str, into: Path, options: Sequence[str] = ()) -> None:
    """Downloads a kernel package with its dependencies: a metapackage depends on the kernel, which may depend on a
    package with its modules. `options` are passed to apt."""
    wanted, seen = [name], set()
    while wanted:
        package = wanted.pop()
        if package in seen:
            continue
        seen.add(package)
        fields = download(package, into, options)
        depends = re.findall(r"[a-z0-9][a-z0-9.+-]*(?= *[(,|]|$)", fields)
        wanted += [one for one in depends if re.match(r"linux-(image|modules)-", one)]


def missing_packages(name: str, into: Path) -> None:
    planned = apt("install", "--simulate", "--no-install-recommends", name)
    for package in re.findall(r"^Inst (\S+)", planned, re.MULTILINE) or [name]:
        download(package, into)


def download(package: str, into: Path, options: Sequence[str] = ()) -> str:
    """Downloads and unpacks one package, and returns the field Depends of its control file."""
    apt(*options, "download", package, cwd=into)
    file = next(into.glob("*.deb"))
    said("dpkg-deb", "-x", file, into)
    depends = said("dpkg-deb", "-f", file, "Depends")
    file.unlink()
    return depends.strip()


def apt(*words: str, cwd: Path | None = None) -> str:
    # The user _apt may not be allowed to write to the cache.
    command = ["apt-get", "-qq", "-o", "APT::Sandbox::User=root", *words]
    try:
        return said(*command, cwd=cwd)
    except Failure:
        # The package lists may be missing or outdated.
        if os.geteuid() == 0:
            said("apt-get", "-qq", "update")
        try:
            return said(*command, cwd=cwd)
        except Failure as failure:
            raise Failure(
                str(failure), "check the network connection and run `apt-get update`"
            ) from None


def said(*command: str | Path, cwd: Path | None = None) -> str:
    """Runs a command that must succeed, and returns its standard output."""
    words = [str(word) for word in command]
    try:
        done = subprocess.run(
            words, cwd=cwd, capture_output=True, text=True, check=False
        )
    except FileNotFoundError:
        raise Failure(
            f"{words[0]} is missing", "the lab needs Debian or Ubuntu"
        ) from None
    if done.returncode != 0:
        raise Failure(
            f"`{' '.join(words)}`: {done.stderr.strip() or done.stdout.strip()}"
        )
    return done.stdout


def program(name: str, tree: Path | None = None) -> Path:
    """Returns the path of a program on this host, or else in an unpacked package."""
    found = shutil.which(name, path=os.environ.get("PATH", "") + ":/usr/sbin:/sbin")
    if found:
        return Path(found)
    # Packages that use alternatives keep programs in other directories.
    for path in sorted(tree.rglob(name)) if tree else []:
        if path.is_file() and os.access(path, os.X_OK):
            return path
    raise Failure(f"{name} is missing", "deploy/setup.sh lab")
