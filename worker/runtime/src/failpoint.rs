//! Named points at which a test can kill the process, as a power failure would.
//!
//! In a debug build, [`failpoint!`](crate::failpoint) kills the process (SIGKILL) if the
//! environment variable `WEFT_FAILPOINT` has its name. It also appends the name to the file
//! `WEFT_FAILPOINT_LIST`, one per line, so that a test can collect all names in a normal run. In a
//! release build it does nothing.

/// Kills the process here if a test requests it. The name is unique, with dotted words from general
/// to specific.
#[macro_export]
macro_rules! failpoint {
    ($name:literal) => {
        #[cfg(debug_assertions)]
        $crate::failpoint::passed($name);
    };
}

/// Environment variable with the name of the point at which to die.
pub const POINT: &str = "WEFT_FAILPOINT";
/// Environment variable with the file that receives the names of all points passed.
pub const LIST: &str = "WEFT_FAILPOINT_LIST";

/// Implements [`failpoint!`](crate::failpoint), which is the only caller.
#[cfg(debug_assertions)]
pub fn passed(name: &str) {
    if let Some(list) = std::env::var_os(LIST) {
        append_name(name, list.as_ref());
    }
    if std::env::var_os(POINT).is_some_and(|point| point == name) {
        // Nothing after this runs: a process cannot survive its own SIGKILL.
        let _ = nix::sys::signal::kill(nix::unistd::getpid(), nix::sys::signal::SIGKILL);
        loop {
            std::thread::park();
        }
    }
}

/// Writes each name with one call, so that several threads and processes can share the file.
#[cfg(debug_assertions)]
fn append_name(name: &str, list: &std::path::Path) {
    use std::io::Write;
    let file = std::fs::OpenOptions::new().append(true).create(true).open(list);
    // The test that reads the list notices missing names.
    let _ = file.and_then(|mut file| file.write_all(format!("{name}\n").as_bytes()));
}
