"""Stands in for a hypervisor: connects a TAP device of the host to one in a namespace.

Usage: hypervisor.py TAP NETNS INTERFACE
"""

import ctypes
import fcntl
import os
import select
import struct
import sys
from contextlib import suppress

TUNSETIFF = 0x400454CA
TAP_WITHOUT_PACKET_INFO = 0x1002


def tap(name):
    fd = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(fd, TUNSETIFF, struct.pack("16sH22x", name.encode(), TAP_WITHOUT_PACKET_INFO))
    return fd


outer = tap(sys.argv[1])
if ctypes.CDLL(None).setns(os.open(sys.argv[2], os.O_RDONLY), 0) != 0:
    sys.exit("cannot enter the namespace")
inner = tap(sys.argv[3])
while True:
    for ready in select.select([outer, inner], [], [])[0]:
        frame = os.read(ready, 65536)
        with suppress(OSError):  # The other device is down.
            os.write(inner if ready == outer else outer, frame)
