"""Builds the root file system of a VM: a cpio archive that the kernel unpacks into memory."""

import lzma
import os
import re
import stat
import subprocess
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import BinaryIO

import arm64
from failure import Failure
from packages import program, said

# Default directory of the dynamic linker.
LIBRARIES = "lib/x86_64-linux-gnu"
# Programs of a host. Shells are included because busybox's shell prefers its own `ip`.
PROGRAMS = ("dash", "bash", "ip", "bridge", "tc", "nft")
OVS_PROGRAMS = (
    "ovs-vsctl",
    "ovs-ofctl",
    "ovs-appctl",
    "ovsdb-tool",
    "ovsdb-server",
    "ovs-vswitchd",
)
OVS_SCHEMA = "usr/share/openvswitch/vswitch.ovsschema"
# Kernel modules, included with their dependencies; * matches any characters. The first ones are the VM's hardware.
MODULES = [
    "virtio_pci",
    "virtio_net",
    "virtio_console",
    "virtio_rng",
    "af_packet",
    "bridge",
    "br_netfilter",
    "veth",
    "vxlan",
    "8021q",
    "macvlan",
    "ipvlan",
    "dummy",
    "tun",
    "tap",
    "vrf",
    "bonding",
    "openvswitch",
    "vport-vxlan",
    "wireguard",
    "overlay",
    "nfsd",
    "nfsv4",
    "nsh",
    "nf_tables",
    "nf_conntrack",
    "nf_conntrack_netlink",
    "nf_conntrack_bridge",
    "nf_flow_table",
    "nf_flow_table_inet",
    "nf_nat",
    "nf_reject_ipv4",
    "nf_reject_ipv6",
    "nf_log_syslog",
    "nfnetlink_log",
    "nfnetlink_queue",
    "nft_*",
    "sch_netem",
    "sch_tbf",
    "sch_htb",
    "sch_ingress",
    "sch_fq",
    "sch_fq_codel",
    "cls_u32",
    "cls_flower",
    "cls_matchall",
    "act_mirred",
    "ifb",
    "inet_diag",
    "tcp_diag",
    "udp_diag",
    "unix_diag",
    "packet_diag",
    "netlink_diag",
    "nlmon",
    "crc32c_generic",
    "crc32c-intel",
    "libcrc32c",
    "chacha20poly1305",
    "libchacha20poly1305",
]
# Modules needed to mount the disk of an installed distribution.
DISK_MODULES = (
    "virtio_pci",
    "virtio_blk",
    "virtio_net",
    "ext4",
    "crc32c_generic",
    "crc32c-intel",
)
# Marker at the end of a signed module. Before it are 12 bytes, the last 4 of which are the signature's length.
SIGNED = b"~Module signature appended~\n"
DIRECTORIES = "dev proc sys run tmp root etc bin sbin lib lib64 usr usr/bin usr/lib usr/share var var/lib var/log lab mnt"


class Archive:
    """A cpio archive in the format "newc". If a path is added twice, the first content is kept."""

    def __init__(self, file: BinaryIO) -> None:
        self.file = file
        self.paths: set[str] = set()

    def add(self, path: str, mode: int, content: bytes = b"") -> None:
        path = str(path).strip("/")
        if path in self.paths:
            return
        self.parents(path)
        self.paths.add(path)
        self.entry(path, mode, content)

    def parents(self, path: str) -> None:
        parent = os.path.dirname(path)
        if parent and parent not in self.paths:
            self.add(parent, stat.S_IFDIR | 0o755)

    def entry(self, path: str, mode: int, content: bytes) -> None:
        name = path.encode() + b"\0"
        # ino mode uid gid nlink mtime size, device and special device as major and minor, name, check
        fields = (
            len(self.paths),
            mode,
            0,
            0,
            1,
            0,
            len(content),
            0,
            0,
            0,
            0,
            len(name),
            0,
        )
        header = b"070701" + b"".join(b"%08X" % field for field in fields)
        self.file.write(header + name + padding(len(header) + len(name)))
        self.file.write(content)
        self.file.write(padding(len(content)))

    def directory(self, path: str, mode: int = 0o755) -> None:
        self.add(path, stat.S_IFDIR | mode)

    def link(self, path: str, target: str) -> None:
        self.add(path, stat.S_IFLNK | 0o777, target.encode())

    def text(self, path: str, text: str, mode: int = 0o644) -> None:
        self.add(path, stat.S_IFREG | mode, text.encode())

    def copy(self, path: str, source: str | Path) -> None:
        mode = 0o755 if os.access(source, os.X_OK) else 0o644
        try:
            self.add(path, stat.S_IFREG | mode, Path(source).read_bytes())
        except OSError as error:
            raise Failure(f"{source}: {error.strerror}") from None

    def program(self, path: str, source: Path, trees: Sequence[Path] = ()) -> None:
        """Adds a program and its shared libraries, which are also searched below `trees`."""
        self.copy(path, source)
        for name, library in libraries(source, trees):
            # Programs refer to the dynamic linker by its absolute path.
            self.copy(
                library if name.startswith("/") else f"{LIBRARIES}/{name}", library
            )

    def end(self) -> None:
        self.entry("TRAILER!!!", 0, b"")
        self.file.flush()


def padding(length: int) -> bytes:
    return b"\0" * (-length % 4)


def libraries(source: Path, trees: Sequence[Path]) -> list[tuple[str, str]]:
    """Returns (name, path) of each shared library; nothing for a static program or a script."""
    below = [
        str(tree / place) for tree in trees for place in (f"usr/{LIBRARIES}", LIBRARIES)
    ]
    env = {**os.environ, "LD_LIBRARY_PATH": ":".join(below), "LC_ALL": "C"}
    done = subprocess.run(
        ["ldd", source], env=env, capture_output=True, text=True, check=False
    )
    if "not found" in done.stdout:
        lines = [
            line.strip() for line in done.stdout.splitlines() if "not found" in line
        ]
        raise Failure(f"{source}: {'; '.join(lines)}")
    named = re.findall(r"^\s*(\S+) => (/\S+)", done.stdout, re.MULTILINE)
    linker = re.findall(r"^\s*(/\S+) \(0x", done.stdout, re.MULTILINE)
    return named + [(path, path) for path in linker]


def add_modules(archive: Archive, modules: Path, patterns: Iterable[str]) -> None:
    """Adds the modules that match, their dependencies, and the index files for modprobe."""
    base = f"lib/modules/{modules.name}"
    files = {module_name(path): path for path in modules.rglob("*.ko*")}
    content: dict[str, bytes] = {}
    depends: dict[str, list[str]] = {}
    aliases: list[str] = []
    wanted = [name for pattern in patterns for name in matching(pattern, files)]
    while wanted:
        name = wanted.pop()
        # A module without a file is built in, or unknown to this kernel.
        if name in content or name not in files:
            continue
        content[name] = plain_module(files[name])
        facts = re.findall(rb"\0(depends|alias)=([^\0]*)(?=\0)", content[name])
        needs = [
            need
            for key, value in facts
            if key == b"depends"
            for need in value.decode().split(",")
        ]
        depends[name] = [module_name(Path(need)) for need in needs if need]
        aliases += [
            f"alias {value.decode()} {name}\n"
            for key, value in facts
            if key == b"alias"
        ]
        wanted += depends[name]
    for name, module in content.items():
        archive.add(f"{base}/{name}.ko", stat.S_IFREG | 0o644, module)
    lines = [
        f"{name}.ko: {' '.join(f'{need}.ko' for need in closure(name, depends))}\n"
        for name in content
    ]
    archive.text(f"{base}/modules.dep", "".join(lines))
    archive.text(f"{base}/modules.alias", "".join(aliases))
    for known in ("modules.builtin", "modules.order"):
        archive.copy(f"{base}/{known}", modules / known)


def module_name(path: Path) -> str:
    # The kernel treats - and _ in module names as equal.
    return path.name.split(".ko")[0].replace("-", "_")


def matching(pattern: str, names: Iterable[str]) -> list[str]:
    shape = re.compile(pattern.replace("-", "_").replace("*", ".*"))
    return [name for name in names if shape.fullmatch(name)]


def closure(name: str, depends: Mapping[str, list[str]]) -> list[str]:
    """Returns all dependencies of a module in the order of depmod: each before its own dependencies."""
    found = []
    for need in depends.get(name, []):
        found += [one for one in [need, *closure(need, depends)] if one in depends]
    return [one for i, one in enumerate(found) if one not in found[i + 1 :]]


def plain_module(path: Path) -> bytes:
    """Returns a module without compression and signature, which are slow to process on an emulated CPU."""
    content = decompressed(path)
    if not content.endswith(SIGNED):
        return content
    end = len(content) - len(SIGNED)
    signature = int.from_bytes(content[end - 4 : end], "big")
    return content[: end - 12 - signature]


def decompressed(path: Path) -> bytes:
    if path.suffix == ".xz":
        return lzma.decompress(path.read_bytes())
    if path.suffix == ".zst":
        return subprocess.run(
            [program("zstd"), "-dcq", path], capture_output=True, check=True
        ).stdout
    return path.read_bytes()


def add_busybox(archive: Archive, *roots: str, foreign: Path | None = None) -> None:
    """Adds busybox and its links below each of `roots`. /srv/busybox is the container image. `foreign` is the
    same release of the program for another architecture."""
    busybox = program("busybox")
    if libraries(busybox, ()):
        raise Failure(
            f"{busybox} is not statically linked", "apt-get install busybox-static"
        )
    for root in roots:
        archive.copy(f"{root}bin/busybox", foreign or busybox)
        for name in said(busybox, "--list").split():
            archive.link(f"{root}bin/{name}", "busybox")
        archive.text(f"{root}etc/passwd", "root:x:0:0:root:/root:/bin/sh\n")
        archive.text(f"{root}etc/nsswitch.conf", "hosts: files dns\n")
        for below in ("dev", "proc", "sys", "tmp", "root", "www"):
            archive.directory(f"{root}{below}")


def add_open_vswitch(archive: Archive, tree: Path) -> None:
    for name in OVS_PROGRAMS:
        archive.program(f"usr/bin/{name}", program(name, tree), [tree])
    schema = next(
        (
            root / OVS_SCHEMA
            for root in (tree, Path("/"))
            if (root / OVS_SCHEMA).exists()
        ),
        None,
    )
    if schema is None:
        raise Failure("the schema of Open vSwitch is missing", f"remove {tree} and try again")
    archive.copy(OVS_SCHEMA, schema)


def add_apparmor(archive: Archive, tree: Path) -> None:
    archive.program("usr/bin/apparmor_parser", program("apparmor_parser", tree))
    for abi in tree.glob("etc/apparmor.d/abi/*"):
        archive.copy(str(abi.relative_to(tree)), abi)


def make(
    file: BinaryIO,
    modules: Path,
    weft: Path,
    script: Path | None,
    guest: Path,
    more: Iterable[tuple[Path, str]],
    ovs: Path | None = None,
    apparmor: Path | None = None,
    arm: Path | None = None,
) -> None:
    """Writes the archive to `file`. `more` has pairs of a file on the host and its path in the VM. `ovs` and
    `apparmor` are directories with these packages. With `arm`, the programs come from that directory."""
    archive = Archive(file)
    archive.copy("init", guest / "init")
    add_guest(archive, "lab", guest, script)
    for path in DIRECTORIES.split():
        # The kernel runs /sbin/modprobe.
        archive.link("sbin", "bin") if path == "sbin" else archive.directory(path)
    archive.directory("tmp", 0o1777)
    archive.link("etc/mtab", "/proc/self/mounts")
    archive.link("bin/sh", "/usr/bin/dash")
    archive.link("bin/bash", "/usr/bin/bash")
    programs = {name: arm64.find(name, arm) if arm else program(name) for name in PROGRAMS}
    for source, path in more:
        archive.program(path, source)
    for name, source in {"weft": weft, **programs}.items():
        if arm:
            for path, file_on_host in [(f"usr/bin/{name}", source), *arm64.libraries(source, arm)]:
                archive.add(path, stat.S_IFREG | 0o755, file_on_host.read_bytes())
        else:
            archive.program(f"usr/bin/{name}", source)
    if ovs:
        add_open_vswitch(archive, ovs)
    if apparmor:
        add_apparmor(archive, apparmor)
    add_busybox(archive, "", "srv/busybox/", foreign=arm64.find("busybox", arm) if arm else None)
    add_modules(archive, modules, MODULES)
    archive.end()


def make_for_disk(
    file: BinaryIO,
    modules: Path,
    weft: Path,
    script: Path | None,
    guest: Path,
    more: Iterable[tuple[Path, str]],
) -> None:
    """The same for a VM with a disk, to which everything below `disk` is copied."""
    archive = Archive(file)
    archive.copy("init", guest / "init-disk")
    for path in ("dev", "proc", "sys", "mnt"):
        archive.directory(path)
    add_busybox(archive, "", "disk/srv/busybox/")
    add_modules(archive, modules, DISK_MODULES)
    add_guest(archive, "disk/lab", guest, script)
    archive.copy("disk/lab/weft", weft)
    archive.copy("disk/etc/systemd/system/lab.service", guest / "lab.service")
    archive.link(
        "disk/etc/systemd/system/multi-user.target.wants/lab.service", "../lab.service"
    )
    for source, path in more:
        archive.copy(f"disk{path}", source)
    archive.end()


def add_guest(archive: Archive, directory: str, guest: Path, script: Path | None) -> None:
    """Adds the lab's own files and the user's script."""
    for name in ("lab.sh", "run"):
        archive.copy(f"{directory}/{name}", guest / name)
    if script:
        archive.add(f"{directory}/script", stat.S_IFREG | 0o755, script.read_bytes())
