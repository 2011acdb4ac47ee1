//! Safe functions for the few system calls that std lacks.

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};

/// Makes the out-of-memory killer prefer the container over its shim (containerd's value).
const SHIM_OOM_SCORE_ADJ: &str = "-999";

/// Converts a result of -1 to the error.
pub fn check(value: libc::c_int) -> io::Result<libc::c_int> {
    if value == -1 { Err(io::Error::last_os_error()) } else { Ok(value) }
}

/// Takes ownership of a descriptor returned by a system call.
pub fn owned(value: libc::c_int) -> io::Result<OwnedFd> {
    // SAFETY: `check` returned a new descriptor, which nothing else owns.
    check(value).map(|fd| unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Returns two connected sockets with close-on-exec.
pub fn socket_pair() -> io::Result<(OwnedFd, OwnedFd)> {
    let mut fds = [0; 2];
    let kind = libc::SOCK_STREAM | libc::SOCK_CLOEXEC;
    // SAFETY: `fds` has room for the two descriptors the kernel writes.
    check(unsafe { libc::socketpair(libc::AF_UNIX, kind, 0, fds.as_mut_ptr()) })?;
    Ok((owned(fds[0])?, owned(fds[1])?))
}

/// Makes a TCP socket send a reset when it is closed.
pub fn reset_on_close(fd: RawFd) -> io::Result<()> {
    let linger = libc::linger { l_onoff: 1, l_linger: 0 };
    let (value, length) = ((&raw const linger).cast(), size_of_val(&linger) as libc::socklen_t);
    // SAFETY: `value` points to `length` readable bytes.
    check(unsafe { libc::setsockopt(fd, libc::SOL_SOCKET, libc::SO_LINGER, value, length) })
        .map(drop)
}

/// Sends two parts as one packet.
pub fn send_parts(fd: RawFd, first: &[u8], second: &[u8]) -> io::Result<()> {
    let part = |data: &[u8]| libc::iovec {
        iov_base: data.as_ptr() as *mut libc::c_void,
        iov_len: data.len(),
    };
    let mut parts = [part(first), part(second)];
    // SAFETY: all-zero bytes are a valid msghdr; the parts outlive the call, which only reads them.
    let sent = unsafe {
        let mut message: libc::msghdr = std::mem::zeroed();
        message.msg_iov = parts.as_mut_ptr();
        message.msg_iovlen = parts.len() as _;
        libc::sendmsg(fd, &message, libc::MSG_NOSIGNAL | libc::MSG_DONTWAIT)
    };
    if sent < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Sets the size of a socket's send buffer. In a user namespace, net.core.wmem_max limits it.
pub fn enlarge_send_buffer(socket: &OwnedFd, bytes: libc::c_int) {
    let (value, length) = ((&raw const bytes).cast(), size_of_val(&bytes) as libc::socklen_t);
    for option in [libc::SO_SNDBUF, libc::SO_SNDBUFFORCE] {
        // SAFETY: the value is an int that outlives the call.
        unsafe { libc::setsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, option, value, length) };
    }
}

/// Prevents the socket's other side from sending.
pub fn shut_reading(socket: &OwnedFd) {
    // SAFETY: shutdown takes a descriptor we own and a plain value.
    unsafe { libc::shutdown(socket.as_raw_fd(), libc::SHUT_RD) };
}

/// Sets the rows and columns of a terminal (TIOCSWINSZ, ioctl_tty(2)).
pub fn set_window_size(terminal: &OwnedFd, (rows, columns): (u16, u16)) {
    let size = libc::winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: TIOCSWINSZ reads one winsize, which outlives the call. It fails only if the
    // descriptor is not a terminal.
    unsafe { libc::ioctl(terminal.as_raw_fd(), libc::TIOCSWINSZ, &size) };
}

/// Raises the limit of open files to the maximum, for published ports and their connections.
/// Returns the previous limit, which the container gets.
pub fn raise_files() -> libc::rlimit {
    // SAFETY: `limit` has room for the answer, and the second call only reads it.
    unsafe {
        let mut limit: libc::rlimit = std::mem::zeroed();
        libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit);
        let raised = libc::rlimit { rlim_cur: limit.rlim_max, ..limit };
        libc::setrlimit(libc::RLIMIT_NOFILE, &raised);
        limit
    }
}

/// Whether to repeat a call when the descriptor is ready again.
pub fn is_retryable(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}

/// Writes as much as is accepted now; returns `None` if nothing is.
pub fn write_some(fd: RawFd, data: &[u8]) -> io::Result<Option<usize>> {
    // SAFETY: the data is valid for its own length.
    let n = unsafe { libc::write(fd, data.as_ptr().cast(), data.len()) };
    if n >= 0 {
        return Ok(Some(n as usize));
    }
    let error = io::Error::last_os_error();
    if is_retryable(&error) { Ok(None) } else { Err(error) }
}

/// Returns the read and write end of a pipe with close-on-exec.
pub fn pipe() -> io::Result<(OwnedFd, OwnedFd)> {
    let mut fds = [0; 2];
    // SAFETY: `fds` has room for the two descriptors the kernel writes.
    check(unsafe { libc::pipe2(fds.as_mut_ptr(), libc::O_CLOEXEC) })?;
    Ok((owned(fds[0])?, owned(fds[1])?))
}

pub fn set_nonblocking(fd: &OwnedFd) -> io::Result<()> {
    // SAFETY: plain fcntl on a descriptor we own.
    let flags = check(unsafe { libc::fcntl(fd.as_raw_fd(), libc::F_GETFL) })?;
    // SAFETY: as above.
    check(unsafe { libc::fcntl(fd.as_raw_fd(), libc::F_SETFL, flags | libc::O_NONBLOCK) })?;
    Ok(())
}

/// Closes all descriptors from `first` on, so that those leaked by the daemon do not stay open.
pub fn close_from(first: libc::c_uint) {
    // SAFETY: called before this process owns any descriptor from `first` on.
    unsafe { libc::syscall(libc::SYS_close_range, first, libc::c_uint::MAX, 0) };
}

/// Starts a session, makes this process the reaper of orphans, ignores signals from a terminal or
/// service manager, and lowers its out-of-memory score.
pub fn become_owner() -> io::Result<()> {
    // SAFETY: setsid, prctl and signal take plain values; the name is a NUL-terminated literal.
    unsafe {
        check(libc::setsid())?;
        check(libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0))?;
        check(libc::prctl(libc::PR_SET_NAME, c"weft-shim".as_ptr()))?;
        for signal in [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT, libc::SIGTERM, libc::SIGPIPE] {
            libc::signal(signal, libc::SIG_IGN);
        }
        libc::umask(0o077);
    }
    std::env::set_current_dir("/")?;
    // Lowering the score needs a capability that a nested daemon may lack, and is optional.
    let _ = std::fs::write("/proc/self/oom_score_adj", SHIM_OOM_SCORE_ADJ);
    Ok(())
}

/// Closes the daemon's pipes, so that it sees their end.
pub fn quiet_stdio() -> io::Result<()> {
    let null = std::fs::OpenOptions::new().read(true).write(true).open("/dev/null")?;
    for fd in 0..3 {
        // SAFETY: dup2 onto the standard descriptors, which std does not own exclusively.
        check(unsafe { libc::dup2(null.as_raw_fd(), fd) })?;
    }
    Ok(())
}

/// Returns a descriptor that becomes readable when a child exits.
pub fn child_signals() -> io::Result<OwnedFd> {
    // SAFETY: the set is initialised by sigemptyset before use.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&mut set);
        libc::sigaddset(&mut set, libc::SIGCHLD);
        check(libc::sigprocmask(libc::SIG_BLOCK, &set, std::ptr::null_mut()))?;
        owned(libc::signalfd(-1, &set, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK))
    }
}

/// Resets all signal handlers and the signal mask, which survive exec. Uses the raw system call
/// because the C library hides two signals that an ancestor may have ignored.
pub fn default_signals() {
    const SIGNALS: libc::c_int = 64;
    /// Bytes of the kernel's signal set.
    const SET: usize = 8;
    let default = [0u64; 4];
    let none = [0u64; 1];
    let no_old = std::ptr::null_mut::<u64>();
    // SAFETY: all-zero words are the kernel's sigaction for the default, and an empty set; both
    // outlive the calls. The kernel rejects changes of KILL and STOP, which always have the
    // default.
    unsafe {
        for signal in 1..=SIGNALS {
            libc::syscall(libc::SYS_rt_sigaction, signal, default.as_ptr(), no_old, SET);
        }
        libc::syscall(libc::SYS_rt_sigprocmask, libc::SIG_SETMASK, none.as_ptr(), no_old, SET);
    }
}

/// Returns the time in nanoseconds since 1970.
pub fn now_ns() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.map_or(0, |d| d.as_nanos() as u64)
}

/// Returns the start time of a process in clock ticks since boot, which together with the pid
/// identifies it (proc_pid_stat(5), field 22).
pub fn start_ticks(pid: i32) -> u64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let after_name = stat.rsplit(')').next().unwrap_or_default();
    after_name.split_whitespace().nth(19).and_then(|f| f.parse().ok()).unwrap_or(0)
}

/// Reads the available data; returns `None` if there is none now.
pub fn read_some(fd: RawFd, buffer: &mut [u8]) -> io::Result<Option<usize>> {
    // SAFETY: the buffer is valid for its own length.
    let n = unsafe { libc::read(fd, buffer.as_mut_ptr().cast(), buffer.len()) };
    if n >= 0 {
        return Ok(Some(n as usize));
    }
    let error = io::Error::last_os_error();
    if is_retryable(&error) { Ok(None) } else { Err(error) }
}
