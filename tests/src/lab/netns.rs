//! Sockets in the network namespaces of other processes.

use std::{fs::File, thread};

use nix::sched::{CloneFlags, setns};

/// Moves this thread to the network namespace of a process.
pub fn enter(pid: u32) {
    let namespace = File::open(format!("/proc/{pid}/ns/net")).expect("the process runs");
    setns(namespace, CloneFlags::CLONE_NEWNET).expect("the test runs as root");
}

/// Runs `work` in the network namespace of a process.
pub fn inside<T: Send>(pid: u32, work: impl FnOnce() -> T + Send) -> T {
    try_inside(pid, work).expect("the process runs")
}

/// Like [`inside`], for a process that may have ended.
pub fn try_inside<T: Send>(pid: u32, work: impl FnOnce() -> T + Send) -> Option<T> {
    let namespace = File::open(format!("/proc/{pid}/ns/net")).ok()?;
    let entered = || {
        setns(namespace, CloneFlags::CLONE_NEWNET).expect("the test runs as root");
        work()
    };
    Some(thread::scope(|scope| scope.spawn(entered).join().expect("the work does not panic")))
}
