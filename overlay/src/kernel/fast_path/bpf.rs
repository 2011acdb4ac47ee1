//! The commands of bpf(2) that the fast path needs.
#![allow(unsafe_code, reason = "system calls; each block says why it is sound")]

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};

/// Length of the keys of a [`Map`].
pub(super) const KEY_BYTES: usize = 32;

// Numbers of linux/bpf.h.
const MAP_CREATE: i32 = 0;
const MAP_UPDATE_ELEM: i32 = 2;
const MAP_DELETE_ELEM: i32 = 3;
const PROG_LOAD: i32 = 5;
const LINK_CREATE: i32 = 28;
const MAP_TYPE_HASH: u32 = 1;
const F_NO_PREALLOC: u32 = 1;
const PROG_TYPE_SCHED_CLS: u32 = 3;
const TCX_INGRESS: u32 = 46;

/// Name of the programs in `bpftool`.
const NAME: [u8; 16] = *b"weft_fast_path\0\0";

/// `struct bpf_insn`.
#[derive(Clone, Copy)]
#[repr(C)]
pub(super) struct Instruction {
    pub(super) code: u8,
    pub(super) registers: u8,
    pub(super) offset: i16,
    pub(super) constant: i32,
}

/// A hash map from keys to 32-bit numbers.
pub(super) struct Map(pub(super) OwnedFd);

impl Map {
    pub(super) fn new(entries: u32) -> io::Result<Self> {
        let attributes = [MAP_TYPE_HASH, KEY_BYTES as u32, 4, entries, F_NO_PREALLOC];
        // SAFETY: the attributes have no pointers, and the command returns a descriptor.
        unsafe { open(MAP_CREATE, &attributes.map(u32::to_ne_bytes).concat()) }.map(Self)
    }

    pub(super) fn insert(&self, key: &[u8; KEY_BYTES], value: u32) -> io::Result<()> {
        let attributes = [self.descriptor(), address(key), address(&value)].concat();
        // SAFETY: key and value have the sizes of the map, and outlive the call.
        unsafe { call(MAP_UPDATE_ELEM, &attributes) }.map(drop)
    }

    pub(super) fn remove(&self, key: &[u8; KEY_BYTES]) -> io::Result<()> {
        // SAFETY: the key has the size of the map's keys, and outlives the call.
        unsafe { call(MAP_DELETE_ELEM, &[self.descriptor(), address(key)].concat()) }.map(drop)
    }

    fn descriptor(&self) -> [u8; 8] {
        pair(self.0.as_raw_fd().cast_unsigned(), 0)
    }
}

/// Loads a program for the ingress of devices.
pub(super) fn load(program: &[Instruction]) -> io::Result<OwnedFd> {
    let kind = pair(PROG_TYPE_SCHED_CLS, program.len() as u32);
    // The fields for the verifier's log, the kernel version and the flags are zero.
    let head = [kind, address(program), address(c"Apache-2.0"), [0; 8], [0; 8], [0; 8]].concat();
    // SAFETY: instructions and licence outlive the call, which returns a descriptor.
    unsafe { open(PROG_LOAD, &[&head[..], &NAME].concat()) }
}

/// Attaches a program to the ingress of a device, until the result is closed.
pub(super) fn attach(program: &OwnedFd, device: u32) -> io::Result<OwnedFd> {
    let attributes = [program.as_raw_fd().cast_unsigned(), device, TCX_INGRESS];
    // SAFETY: the attributes have no pointers, and the command returns a descriptor.
    unsafe { open(LINK_CREATE, &attributes.map(u32::to_ne_bytes).concat()) }
}

fn pair(first: u32, second: u32) -> [u8; 8] {
    let ([a, b, c, d], [e, f, g, h]) = (first.to_ne_bytes(), second.to_ne_bytes());
    [a, b, c, d, e, f, g, h]
}

fn address<T: ?Sized>(value: &T) -> [u8; 8] {
    (std::ptr::from_ref(value).expose_provenance() as u64).to_ne_bytes()
}

/// # Safety
/// The pointers in `attributes`, the first bytes of a `union bpf_attr`, must suit the command.
unsafe fn call(command: i32, attributes: &[u8]) -> io::Result<i32> {
    // SAFETY: the kernel reads no more than the given length, and takes the rest to be zero.
    let result =
        unsafe { libc::syscall(libc::SYS_bpf, command, attributes.as_ptr(), attributes.len()) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result as i32) }
}

/// # Safety
/// As for [`call`], and the command must return a new descriptor.
unsafe fn open(command: i32, attributes: &[u8]) -> io::Result<OwnedFd> {
    // SAFETY: guaranteed by the caller.
    unsafe { call(command, attributes).map(|fd| OwnedFd::from_raw_fd(fd)) }
}
