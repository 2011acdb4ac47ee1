"""Shuts the file system at DIRECTORY down without a flush, if it is the loop device of IMAGE."""

import fcntl
import os
import struct
import sys
from pathlib import Path

LOOP_MAJOR = 7
EXT4_IOC_SHUTDOWN = 0x8004587D
NO_LOG_FLUSH = 2

directory, image = (Path(word).resolve() for word in sys.argv[1:])
descriptor = os.open(directory, os.O_RDONLY)
device = os.fstat(descriptor).st_dev
# On a file system of the machine itself, the call would stop the machine.
if os.major(device) != LOOP_MAJOR or device in (os.stat("/").st_dev, directory.parent.stat().st_dev):
    sys.exit(f"{directory} is not a loop device of its own")
backing = Path(f"/sys/dev/block/{LOOP_MAJOR}:{os.minor(device)}/loop/backing_file")
if backing.read_text().strip() != str(image):
    sys.exit(f"{directory} is not a disk of this lab")
fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
