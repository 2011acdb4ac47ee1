//! The system call filter of containers: Docker's default profile, compiled to BPF.
//!
//! The same profile filters programs of the processor's second architecture (i386 and x32 on
//! x86-64, arm on arm64). A forbidden call fails with EPERM. An unknown one, because it is newer
//! than the profile, fails with ENOSYS, so that C libraries fall back to an older call.

use std::collections::BTreeSet;
use std::io;

use nix::errno::Errno;
use weft_model::spec::{Field, Invalid};

use program::{Action, Program};

mod abi;
pub(crate) mod custom;
mod profile;
mod program;

/// Compiles the filter for a process with these capabilities (`CAP_X`).
pub(crate) fn compile(capabilities: &BTreeSet<String>) -> Program {
    compile_for(&abi::native(), capabilities)
}

/// Checks a user's profile, if there is one.
pub(crate) fn check(profile: &str) -> Result<(), Invalid> {
    if profile.is_empty() {
        return Ok(());
    }
    let compiled = custom::compile(profile, &BTreeSet::new());
    compiled.map(drop).map_err(|why| Invalid::new(Field::SecurityOpt, "seccomp", why))
}

fn compile_for(abis: &[abi::Abi], capabilities: &BTreeSet<String>) -> Program {
    let profile = profile::Profile::new(capabilities);
    let tables = abis.iter().map(|abi| {
        (abi.audit, abi.table(|name| profile.action(name), &Action::Errno(libc::ENOSYS)))
    });
    program::filter(tables)
}

/// Installs the filter for the calling process and its descendants. Needs CAP_SYS_ADMIN or
/// `no_new_privs`.
pub(crate) fn install(program: &Program) -> io::Result<()> {
    let length = u16::try_from(program.len()).map_err(io::Error::other)?;
    let filter = libc::sock_fprog { len: length, filter: program.as_ptr().cast_mut() };
    // Older kernels slow down all filtered processes without this flag, which runc sets, too.
    let flags = libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    // SAFETY: the kernel only reads the program, which outlives the call.
    let done =
        unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &filter) };
    Errno::result(done).map(drop).map_err(io::Error::from)
}

#[cfg(test)]
mod tests;
