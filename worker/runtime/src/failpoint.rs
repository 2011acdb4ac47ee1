//! Named points at which a test can kill the process, as a power failure would.
//!
//! In a debug build, [`failpoint!`](crate::failpoint) kills the process (SIGKILL) if the
//! environment variable `WEFT_FAILPOINT` has its name. It also appends the name to the file
//! `WEFT_FAILPOINT_LIST`, one per line, so that a test can collect all names in a normal run. In a
//! release build it does nothing. At a [`hold`], a test can make the process wait instead.

/// Kills the process here if a test requests it. The name is unique, with dotted words from general
/// to specific.
#[macro_export]
macro_rules! failpoint {
    ($name:literal) => {
        if $crate::failpoint::IS_DEBUG_BUILD {
            $crate::failpoint::passed($name);
        }
    };
}

/// Whether the hooks for tests are on. Most other crates have no debug assertions in any build.
pub const IS_DEBUG_BUILD: bool = cfg!(debug_assertions);

/// Environment variable with the name of the point at which to die.
pub const POINT: &str = "WEFT_FAILPOINT";
/// Environment variable with the file that receives the names of all points passed.
pub const LIST: &str = "WEFT_FAILPOINT_LIST";

/// Environment variable with the directory of the files that [`hold`] looks for.
pub const HOLDS: &str = "WEFT_HOLDS";

/// In a debug build, waits while a test keeps a file of this name, into which it writes `held`.
pub async fn hold(name: &str) {
    use std::io::Write;
    let Some(directory) = std::env::var_os(HOLDS).filter(|_| IS_DEBUG_BUILD) else {
        return;
    };
    let path = std::path::Path::new(&directory).join(name);
    while std::fs::OpenOptions::new()
        .write(true)
        .open(&path)
        .and_then(|mut it| it.write_all(b"held"))
        .is_ok()
    {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
}

/// Implements [`failpoint!`](crate::failpoint), which is the only caller.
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
fn append_name(name: &str, list: &std::path::Path) {
    use std::io::Write;
    let file = std::fs::OpenOptions::new().append(true).create(true).open(list);
    // The test that reads the list notices missing names.
    let _ = file.and_then(|mut file| file.write_all(format!("{name}\n").as_bytes()));
}
