//! System calls without a safe wrapper.
#![allow(unsafe_code, reason = "system calls; each block says why it is sound")]

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};

use nix::errno::Errno;
use nix::sys::socket::{AddressFamily, NetlinkAddr, SockFlag, SockType, bind, getsockname, socket};

/// Opens and binds a netlink socket in the calling thread's network namespace; returns it and its port.
pub(crate) fn netlink_socket(protocol: i32) -> io::Result<(OwnedFd, u32)> {
    // SAFETY: plain integers in; a non-negative result is a new descriptor nobody else owns.
    let fd =
        unsafe { libc::socket(libc::AF_NETLINK, libc::SOCK_RAW | libc::SOCK_CLOEXEC, protocol) };
    // SAFETY: see above.
    let fd = unsafe { OwnedFd::from_raw_fd(Errno::result(fd)?) };
    bind(fd.as_raw_fd(), &NetlinkAddr::new(0, 0))?;
    let port = getsockname::<NetlinkAddr>(fd.as_raw_fd())?.pid();
    Ok((fd, port))
}

/// Opens a non-blocking socket for the Ethernet frames of one type on one device (packet(7)).
pub(crate) fn packet_socket(device: u32, ether_type: u16) -> io::Result<OwnedFd> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let fd = socket(AddressFamily::Packet, SockType::Raw, flags, None)?;
    // SAFETY: all-zero is a valid sockaddr_ll.
    let mut address: libc::sockaddr_ll = unsafe { std::mem::zeroed() };
    address.sll_family = libc::AF_PACKET as u16;
    address.sll_protocol = ether_type.to_be();
    address.sll_ifindex = device.cast_signed();
    let length = size_of::<libc::sockaddr_ll>() as libc::socklen_t;
    // SAFETY: `address` is a sockaddr_ll of `length` bytes that outlives the call.
    let result = unsafe { libc::bind(fd.as_raw_fd(), (&raw const address).cast(), length) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(fd) }
}

pub(crate) fn set_option(fd: &OwnedFd, level: i32, name: i32, value: i32) -> io::Result<()> {
    let length = size_of::<i32>() as libc::socklen_t;
    // SAFETY: the pointer is to `length` readable bytes.
    let result =
        unsafe { libc::setsockopt(fd.as_raw_fd(), level, name, (&raw const value).cast(), length) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

#[derive(Clone, Copy)]
pub(crate) enum Buffer {
    Receive,
    Send,
}

/// Sets the size of a buffer. In a user namespace, the sysctls `net.core.rmem_max` and `wmem_max`
/// limit it.
pub(crate) fn set_buffer(fd: &OwnedFd, buffer: Buffer, size: i32) -> io::Result<()> {
    let (forced, limited) = match buffer {
        Buffer::Receive => (libc::SO_RCVBUFFORCE, libc::SO_RCVBUF),
        Buffer::Send => (libc::SO_SNDBUFFORCE, libc::SO_SNDBUF),
    };
    let set = |name| set_option(fd, libc::SOL_SOCKET, name, size);
    set(forced).or_else(|_| set(limited))
}

/// Makes a socket drop the packets that a classic BPF program rejects (socket(7)).
pub(crate) fn attach_filter(fd: &OwnedFd, filter: &[libc::sock_filter]) -> io::Result<()> {
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_ptr().cast_mut() };
    let (value, length) = ((&raw const program).cast(), size_of_val(&program) as libc::socklen_t);
    // SAFETY: the kernel only reads `program` and its instructions, which outlive the call.
    let result = unsafe {
        libc::setsockopt(fd.as_raw_fd(), libc::SOL_SOCKET, libc::SO_ATTACH_FILTER, value, length)
    };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Receives one datagram of any length into `buffer`; returns its length, and the namespace ID that
/// the kernel attached.
pub(crate) fn receive(
    fd: &OwnedFd,
    buffer: &mut [u8],
    flags: i32,
) -> io::Result<(usize, Option<i32>)> {
    let mut control = [0u64; 8];
    let mut vector = libc::iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: buffer.len() };
    // SAFETY: all-zero is a valid msghdr.
    let mut header: libc::msghdr = unsafe { std::mem::zeroed() };
    header.msg_iov = &raw mut vector;
    header.msg_iovlen = 1;
    header.msg_control = control.as_mut_ptr().cast();
    header.msg_controllen = size_of_val(&control);
    // SAFETY: the header points to a buffer and a control area that live until after the call.
    let length = unsafe { libc::recvmsg(fd.as_raw_fd(), &raw mut header, flags) };
    let length = usize::try_from(length).map_err(|_| io::Error::last_os_error())?;
    let mut nsid = None;
    // SAFETY: the kernel filled the header; CMSG_FIRSTHDR checks that a whole message is there, and the
    // message of this type holds one i32.
    unsafe {
        let first = libc::CMSG_FIRSTHDR(&raw const header);
        if !first.is_null()
            && (*first).cmsg_level == super::uapi::SOL_NETLINK
            && (*first).cmsg_type == super::uapi::NETLINK_LISTEN_ALL_NSID
        {
            nsid = Some(libc::CMSG_DATA(first).cast::<i32>().read_unaligned());
        }
    }
    Ok((length, nsid))
}

/// Creates a TAP device with virtio-net headers and further `flags`, in the namespace that `fd`
/// (/dev/net/tun) was opened in. It is removed when `fd` is closed (tuntap.rst).
pub(crate) fn tap_create(fd: BorrowedFd<'_>, name: &str, flags: i32) -> io::Result<()> {
    let flags = libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_VNET_HDR | flags;
    // SAFETY: all-zero is a valid ifreq.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    // The last byte stays zero.
    let room = request.ifr_name.len() - 1;
    for (to, from) in request.ifr_name[..room].iter_mut().zip(name.bytes()) {
        *to = from as libc::c_char;
    }
    request.ifr_ifru.ifru_flags = flags as libc::c_short;
    // SAFETY: the request takes a pointer to an ifreq, which outlives the call.
    let result = unsafe { libc::ioctl(fd.as_raw_fd(), libc::TUNSETIFF as _, &raw mut request) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Restricts the device of `fd` to root. Any user may open a device without an owner.
pub(crate) fn tap_restrict(fd: BorrowedFd<'_>) -> io::Result<()> {
    // SAFETY: the request takes an integer.
    let result = unsafe { libc::ioctl(fd.as_raw_fd(), libc::TUNSETOWNER as _, 0) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Makes the device of `fd` persistent.
pub(crate) fn tap_persist(fd: BorrowedFd<'_>) -> io::Result<()> {
    // SAFETY: the request takes an integer.
    let result = unsafe { libc::ioctl(fd.as_raw_fd(), libc::TUNSETPERSIST as _, 1) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Returns the kind of a namespace file as a CLONE_NEW* flag (ioctl_ns(2)).
pub(crate) fn namespace_kind(fd: BorrowedFd<'_>) -> io::Result<i32> {
    /// `_IO(0xb7, 0x3)`.
    const NS_GET_NSTYPE: libc::c_ulong = 0xb703;
    // SAFETY: the request takes no argument.
    let kind = unsafe { libc::ioctl(fd.as_raw_fd(), NS_GET_NSTYPE as _) };
    if kind < 0 { Err(io::Error::last_os_error()) } else { Ok(kind) }
}

/// Opens the user namespace that owns a namespace (ioctl_ns(2)).
pub(crate) fn namespace_owner(fd: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    /// `_IO(0xb7, 0x1)`.
    const NS_GET_USERNS: libc::c_ulong = 0xb701;
    // SAFETY: the request takes no argument.
    let owner = unsafe { libc::ioctl(fd.as_raw_fd(), NS_GET_USERNS as _) };
    // SAFETY: the descriptor is new, and has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(Errno::result(owner)?) })
}
