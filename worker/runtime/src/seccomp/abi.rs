//! System call numbers of the architectures that one processor runs.

use syscalls::{aarch64, arm, x86, x86_64};

use super::program::{Action, Table};

/// Upper bound of the numbers in all tables, except for arm's private calls.
const NUMBERS: usize = 1024;
/// Newest call in the profile, `removexattrat`. Since 424, new calls have the same number on all
/// architectures.
const NEWEST: u32 = 466;

/// Machine numbers of elf.h with the flags of linux/audit.h: 64 bits, little-endian.
const AUDIT_X86_64: u32 = 62 | 0xc000_0000;
const AUDIT_I386: u32 = 3 | 0x4000_0000;
const AUDIT_AARCH64: u32 = 183 | 0xc000_0000;
const AUDIT_ARM: u32 = 40 | 0x4000_0000;

/// Calls of x32 are those of x86-64 with this bit...
const X32: u32 = 0x4000_0000;
/// ...except for these, which are numbered from 512 on (arch/x86/entry/syscalls/syscall_64.tbl).
const X32_OWN: [&str; 36] = [
    "rt_sigaction",
    "rt_sigreturn",
    "ioctl",
    "readv",
    "writev",
    "recvfrom",
    "sendmsg",
    "recvmsg",
    "execve",
    "ptrace",
    "rt_sigpending",
    "rt_sigtimedwait",
    "rt_sigqueueinfo",
    "sigaltstack",
    "timer_create",
    "mq_notify",
    "kexec_load",
    "waitid",
    "set_robust_list",
    "get_robust_list",
    "vmsplice",
    "move_pages",
    "preadv",
    "pwritev",
    "rt_tgsigqueueinfo",
    "recvmmsg",
    "sendmmsg",
    "process_vm_readv",
    "process_vm_writev",
    "setsockopt",
    "getsockopt",
    "io_setup",
    "io_submit",
    "execveat",
    "preadv2",
    "pwritev2",
];
const X32_OWN_FIRST: u32 = 512;
/// Calls that only arm has (arch/arm/include/uapi/asm/unistd.h).
const ARM_PRIVATE: [(u32, &str); 3] =
    [(0xf_0001, "breakpoint"), (0xf_0002, "cacheflush"), (0xf_0005, "set_tls")];

/// An architecture of the filter.
pub(super) struct Abi {
    /// Number in linux/audit.h.
    pub audit: u32,
    /// System calls, sorted by number.
    pub calls: Vec<(u32, &'static str)>,
}

impl Abi {
    /// Returns the action for each system call number.
    pub(super) fn table(&self, action: impl Fn(&str) -> Action, unknown: &Action) -> Table {
        let mut table: Table = vec![(0, unknown.clone())];
        let mut next = 0;
        for (number, name) in &self.calls {
            if *number != next {
                add(&mut table, next, unknown.clone());
            }
            add(&mut table, *number, action(name));
            next = number + 1;
        }
        add(&mut table, next, unknown.clone());
        table
    }
}

/// Appends an action, merging it with an equal previous one.
fn add(table: &mut Table, number: u32, action: Action) {
    match table.last_mut() {
        Some((first, last)) if *first == number => *last = action,
        Some((_, last)) if *last == action => {}
        Some(_) | None => table.push((number, action)),
    }
}

/// Returns the architectures of the build target's processor.
pub(super) fn native() -> Vec<Abi> {
    if cfg!(target_arch = "aarch64") { arm64() } else { x86() }
}

pub(super) fn x86() -> Vec<Abi> {
    let mut wide = named(|number| Some(x86_64::Sysno::new(number)?.name()));
    let x32: Vec<_> = wide.iter().map(|(number, name)| (x32(*number, name), *name)).collect();
    wide.extend(x32);
    wide.sort_unstable();
    let narrow = named(|number| Some(x86::Sysno::new(number)?.name()));
    vec![Abi { audit: AUDIT_X86_64, calls: wide }, Abi { audit: AUDIT_I386, calls: narrow }]
}

pub(super) fn arm64() -> Vec<Abi> {
    let wide = named(|number| match aarch64::Sysno::new(number)? {
        // The library has its own name for this call.
        aarch64::Sysno::fstatat => Some("newfstatat"),
        call => Some(call.name()),
    });
    let mut narrow = named(|number| Some(arm::Sysno::new(number)?.name()));
    narrow.extend(ARM_PRIVATE);
    vec![Abi { audit: AUDIT_AARCH64, calls: wide }, Abi { audit: AUDIT_ARM, calls: narrow }]
}

fn x32(number: u32, name: &str) -> u32 {
    let own = X32_OWN.iter().position(|own| *own == name);
    X32 | own.map_or(number, |at| X32_OWN_FIRST + at as u32)
}

fn named(name: impl Fn(usize) -> Option<&'static str>) -> Vec<(u32, &'static str)> {
    let calls = (0..NUMBERS).filter_map(|number| Some((number as u32, name(number)?)));
    calls.filter(|(number, _)| *number <= NEWEST).collect()
}
