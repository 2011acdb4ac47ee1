//! Last steps of a process before it becomes the container's command.

use std::convert::Infallible;
use std::ffi::{CStr, CString, OsStr};
use std::fs;
use std::os::fd::{BorrowedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::AtFlags;

use super::interpreter;
use crate::{Ulimit, ulimits};

/// Exit codes of a command that could not be run (as in POSIX shells and Docker).
pub(super) const NOT_FOUND: i32 = 127;
pub(super) const NOT_EXECUTABLE: i32 = 126;

/// Name that makes the shim's program run as an init process (`shim/src/init.rs`).
const INIT_NAME: &CStr = c"weft-init";

/// Reason why a command did not run.
#[derive(Debug)]
pub(super) struct Refused {
    pub code: i32,
    pub reason: String,
}

/// A command, prepared so that running it needs no memory and no files.
#[derive(Clone)]
pub(super) struct Command {
    args: Vec<CString>,
    env: Vec<CString>,
    /// Descriptor of the program that becomes the first process, with the command as its child.
    init: Option<RawFd>,
}

impl Command {
    pub(super) fn new(args: &[String], env: &[String]) -> Result<Self, Refused> {
        let words = |list: &[String]| -> Result<Vec<CString>, Refused> {
            let word = |w: &String| CString::new(w.as_str());
            list.iter()
                .map(word)
                .collect::<Result<_, _>>()
                .map_err(|e| failed(format!("NUL in text: {e}")))
        };
        Ok(Self { args: words(args)?, env: words(env)?, init: None })
    }

    /// Runs the command as the child of the program that is open as `program`.
    pub(super) fn under(self, program: RawFd) -> Self {
        Self { init: Some(program), ..self }
    }

    /// Finds the executable as a shell would. Must be called inside the container.
    pub(super) fn find(&self) -> Result<CString, Refused> {
        let name = self.args.first().map(|a| a.to_string_lossy().into_owned()).unwrap_or_default();
        let path = self.env.iter().find_map(|e| e.to_str().ok()?.strip_prefix("PATH="));
        let found = find_in(&name, path.unwrap_or_default())?;
        CString::new(found.into_os_string().into_encoded_bytes())
            .map_err(|e| failed(format!("NUL in path: {e}")))
    }

    /// Resets signals and calls exec. Returns only on failure.
    pub(super) fn run(&self, file: &CString) -> Result<Infallible, Refused> {
        reset_signals();
        let Err(errno) = match self.init {
            None => nix::unistd::execve(file, &self.args, &self.env),
            Some(program) => {
                let own = [INIT_NAME.to_owned(), file.clone()];
                let words: Vec<CString> =
                    own.into_iter().chain(self.args.iter().cloned()).collect();
                let flags = AtFlags::AT_EMPTY_PATH;
                // SAFETY: the shim has opened it for us, and it stays open until exec.
                let program = unsafe { BorrowedFd::borrow_raw(program) };
                nix::unistd::execveat(program, c"", &words, &self.env, flags)
            }
        };
        let code = if errno == Errno::ENOENT { NOT_FOUND } else { NOT_EXECUTABLE };
        let cause = interpreter::explain(Path::new(OsStr::from_bytes(file.as_bytes())), errno);
        let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
        Err(Refused { code, reason: format!("exec {file:?}: {}{cause}", errno.desc()) })
    }
}

fn failed(reason: String) -> Refused {
    Refused { code: crate::EXIT_NOT_STARTED, reason }
}

fn find_in(name: &str, path: &str) -> Result<PathBuf, Refused> {
    if name.contains('/') {
        return check_executable(Path::new(name)).map(|()| name.into());
    }
    let mut refused = Refused {
        code: NOT_FOUND,
        reason: format!("exec: {name:?}: executable file not found in $PATH"),
    };
    for dir in path.split(':').filter(|d| !d.is_empty()) {
        let file = Path::new(dir).join(name);
        match check_executable(&file) {
            Ok(()) => return Ok(file),
            // A file that cannot be executed is a better reason than a missing one.
            Err(why) if why.code == NOT_EXECUTABLE => refused = why,
            Err(_) => {}
        }
    }
    Err(refused)
}

fn check_executable(file: &Path) -> Result<(), Refused> {
    let reject = |code, why: &str| Err(Refused { code, reason: format!("exec: {file:?}: {why}") });
    match fs::metadata(file) {
        Ok(meta) if meta.is_dir() => reject(NOT_EXECUTABLE, "is a directory"),
        Ok(meta) if meta.permissions().mode() & 0o111 == 0 => {
            reject(NOT_EXECUTABLE, "permission denied")
        }
        Ok(_) => Ok(()),
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
            reject(NOT_EXECUTABLE, "permission denied")
        }
        Err(_) => reject(NOT_FOUND, "no such file or directory"),
    }
}

/// Resets signal handlers and the signal mask, which survive exec; the Rust runtime ignores
/// SIGPIPE. Uses the raw system call because the C library hides two signals that an ancestor may
/// have ignored.
fn reset_signals() {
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

/// Enters the working directory, which must be visible in the container, so that no open descriptor
/// leads out of it (CVE-2024-21626).
pub(super) fn enter_dir(cwd: &Path) -> Result<(), Refused> {
    let reject = |why: &str| Refused {
        code: NOT_FOUND,
        reason: format!("working directory {cwd:?}: {why}"),
    };
    nix::unistd::chdir(cwd).map_err(|e| reject(e.desc()))?;
    let real = nix::unistd::getcwd().map_err(|e| reject(e.desc()))?;
    if real.is_absolute() { Ok(()) } else { Err(reject("outside the container")) }
}

pub(super) fn set_limits(ulimits: &[Ulimit]) -> Result<(), Refused> {
    for ulimit in ulimits {
        let Some((resource, limit)) = ulimits::limit(ulimit) else { continue };
        // SAFETY: the limit outlives the call, which only reads it.
        let done = unsafe { libc::setrlimit(resource, &limit) };
        Errno::result(done).map_err(|e| failed(format!("ulimit {}: {}", ulimit.name, e.desc())))?;
    }
    Ok(())
}

/// Makes the kernel kill this process when its parent dies.
pub(super) fn die_with_parent() {
    let _ = nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL);
}
