"""A VM: a qemu process, connected to the lab by unix socket pairs. It has no other network connection and writes no
files, so nothing is left when the lab ends."""

import os
import signal
import socket
import subprocess
from argparse import Namespace
from collections import deque
from pathlib import Path
from typing import NamedTuple

from packages import program

# Maximum number of frames queued for a slow VM; older ones are dropped.
WAITING_FRAMES = 1024
# Maximum size of the stored kernel messages.
CONSOLE_BYTES = 64 * 1024
# Buffer size of the network sockets in bytes: several hundred full frames.
FRAME_BUFFER = 1024 * 1024


class Boot(NamedTuple):
    """What a VM boots from. `disk` is a read-only disk image, or None."""

    kernel: Path
    initrd: int
    disk: Path | None
    arm64: bool = False


class Machine:
    """VM `number` of `options.vms`. With `terminal`, its console is this terminal."""

    def __init__(self, number: int, options: Namespace, boot: Boot, terminal: bool = False) -> None:
        self.number = number
        # Exit code of the script; None while it runs.
        self.code: int | None = None
        self.frames: deque[bytes] = deque(maxlen=WAITING_FRAMES)
        self.console_text = b""
        self.line = b""
        self.told = b""
        self.net, net = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.output, output = socket.socketpair()
        self.control, control = socket.socketpair()
        self.console, console = socket.socketpair()
        for end in (self.net, net):
            end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, FRAME_BUFFER)
        for end in (self.net, self.output, self.control, self.console):
            end.setblocking(False)
        theirs = {"net": net, "output": output, "control": control, "console": console}
        fds = {name: end.fileno() for name, end in theirs.items()}
        self.qemu = subprocess.Popen(
            arguments(number, options, boot, fds, terminal),
            pass_fds=[*fds.values(), boot.initrd],
            stdin=None if terminal else subprocess.DEVNULL,
            stdout=None if terminal else subprocess.DEVNULL,
            stderr=subprocess.PIPE,
        )
        for end in theirs.values():
            end.close()

    @property
    def name(self) -> str:
        return f"vm{self.number}"

    def send(self, frame: bytes) -> None:
        """Sends a frame to the VM, or queues it."""
        self.frames.append(frame)
        self.flush()

    def flush(self) -> None:
        try:
            while self.frames:
                self.net.send(self.frames[0])
                self.frames.popleft()
        except (BlockingIOError, ConnectionError):
            pass

    def keep_console(self, data: bytes) -> None:
        self.console_text = (self.console_text + data)[-CONSOLE_BYTES:]

    def end(self) -> str:
        """Kills the VM and returns the error output of qemu."""
        self.qemu.kill()
        assert self.qemu.stderr is not None  # It is a pipe.
        said = self.qemu.stderr.read().decode(errors="replace").strip()
        self.qemu.wait()
        for end in (self.net, self.output, self.control, self.console):
            end.close()
        return said


def arguments(number: int, options: Namespace, boot: Boot, fds: dict[str, int], terminal: bool) -> list[str | Path]:
    console = "stdio,signal=off" if terminal else f"socket,fd={fds['console']}"
    size = os.get_terminal_size() if terminal else os.terminal_size((80, 24))
    # The kernel passes unknown parameters to init as environment variables.
    line = [
        "console=ttyAMA0" if boot.arm64 else "console=ttyS0",
        "quiet nokaslr mitigations=off no_timer_check audit=0",
        # At fixed addresses, the emulator reuses its translation of a program for the next start.
        "norandmaps init_on_alloc=0 cryptomgr.notests",
        # A VM with a disk may reboot, but not after a panic: the messages would be lost.
        "net.ifnames=0 panic=0" if boot.disk else "panic=-1",
        f"VM={number} VMS={options.vms} TASK={options.task}",
        f"ROWS={size.lines or 24} COLUMNS={size.columns or 80}",
    ]
    return [
        # Kill the VM if the lab dies.
        *(
            program("setpriv"),
            "--pdeathsig",
            signal.SIGKILL.name.removeprefix("SIG"),
            "--",
        ),
        *computer(boot, options.accel),
        *("-nodefaults", "-no-user-config", "-display", "none"),
        *disk(boot.disk),
        *("-m", str(options.memory)),
        *(
            "-kernel",
            boot.kernel,
            "-initrd",
            f"/proc/self/fd/{boot.initrd}",
            "-append",
            " ".join(line),
        ),
        *("-netdev", f"socket,id=net,fd={fds['net']}"),
        *(
            "-device",
            f"virtio-net-pci,netdev=net,romfile=,mac=52:54:00:99:00:{number:02x}",
        ),
        *("-device", "virtio-rng-pci"),
        *("-chardev", f"{console},id=console", "-serial", "chardev:console"),
        *("-device", "virtio-serial-pci"),
        *("-chardev", f"socket,id=output,fd={fds['output']}"),
        *("-device", "virtserialport,chardev=output,nr=1"),
        *("-chardev", f"socket,id=control,fd={fds['control']}"),
        *("-device", "virtserialport,chardev=control,nr=2"),
    ]


def computer(boot: Boot, accel: str) -> list[str | Path]:
    if boot.arm64:
        # The processor of a Raspberry Pi 4 has the oldest instruction set of arm64.
        return [program("qemu-system-aarch64"), "-machine", "virt,accel=tcg", "-cpu", "cortex-a72"]
    # A fifth level of page tables would only slow the emulator down.
    cpu = "host" if accel == "kvm" else "max,la57=off"
    return [program("qemu-system-x86_64"), "-machine", f"pc,accel={accel},usb=off", "-cpu", cpu]


def disk(image: Path | None) -> list[str]:
    if not image:
        return ["-no-reboot"]
    # With snapshot=on, writes go to a temporary file that is deleted with the VM.
    # There is one processor: with two emulated ones, Linux can panic while it patches its own code.
    return [
        "-drive",
        f"file={image},format=raw,if=none,id=disk,snapshot=on,cache=unsafe",
        "-device",
        "virtio-blk-pci,drive=disk",
    ]
