//! Persistent TAP devices, which are created by ioctl, not by netlink
//! (Documentation/networking/tuntap.rst).

use std::fs::{File, OpenOptions};
use std::os::fd::AsFd;

use super::{KernelError, sys};

/// A new TAP device, removed with this value unless it was [kept](Self::keep).
#[derive(Debug)]
pub(crate) struct NewTap {
    file: File,
}

/// Creates a device of this name in the calling thread's network namespace.
pub(crate) fn make(name: &str) -> Result<NewTap, KernelError> {
    create(name, libc::IFF_MULTI_QUEUE)
}

/// Like [`make`], with the single queue that hypervisors expect by default.
pub(crate) fn make_for_hypervisor(name: &str) -> Result<NewTap, KernelError> {
    create(name, libc::IFF_TUN_EXCL)
}

fn create(name: &str, flags: i32) -> Result<NewTap, KernelError> {
    let file = OpenOptions::new().read(true).write(true).open("/dev/net/tun");
    let file = file.map_err(|error| KernelError::io("opening /dev/net/tun", &error))?;
    let made =
        sys::tap_create(file.as_fd(), name, flags).and_then(|()| sys::tap_restrict(file.as_fd()));
    made.map_err(|error| KernelError::io(format!("creating the TAP device {name}"), &error))?;
    Ok(NewTap { file })
}

impl NewTap {
    /// Makes the device persistent. It has to be marked as ours before, so that a killed process
    /// leaves no unknown device.
    pub(crate) fn keep(self) -> Result<(), KernelError> {
        sys::tap_persist(self.file.as_fd())
            .map_err(|error| KernelError::io("making a TAP device persistent", &error))
    }
}
