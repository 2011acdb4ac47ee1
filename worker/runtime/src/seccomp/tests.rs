//! Tests that interpret the filters as the kernel does.

use libc::{ENOSYS, EPERM, sock_filter};

use super::*;

const ALLOW: u32 = libc::SECCOMP_RET_ALLOW;
const KILL: u32 = libc::SECCOMP_RET_KILL_PROCESS;
const X86_64: u32 = 0xc000_003e;
const I386: u32 = 0x4000_0003;
const X32: u32 = 0x4000_0000;
const AARCH64: u32 = 0xc000_00b7;
const ARM: u32 = 0x4000_0028;

fn errno(number: i32) -> u32 {
    libc::SECCOMP_RET_ERRNO | number as u32
}

/// Returns a filter's result for a call, interpreting the BPF instructions that `program.rs` uses.
fn run(program: &[sock_filter], architecture: u32, number: u32, first: u32) -> u32 {
    let (mut at, mut value) = (0, 0);
    loop {
        let sock_filter { code, jt, jf, k } = program[at];
        at += 1;
        let holds = match u32::from(code) {
            0x20 => {
                value = match k {
                    0 => number,
                    4 => architecture,
                    16 => first,
                    other => panic!("offset {other}"),
                };
                continue;
            }
            0x06 => return k,
            0x05 => {
                at += k as usize;
                continue;
            }
            0x15 => value == k,
            0x25 => value > k,
            0x35 => value >= k,
            0x45 => value & k != 0,
            other => panic!("instruction {other:#x}"),
        };
        at += usize::from(if holds { jt } else { jf });
    }
}

fn filter(abis: &[abi::Abi], capabilities: &[&str]) -> Program {
    compile_for(abis, &capabilities.iter().map(|name| (*name).to_owned()).collect())
}

#[test]
fn each_architecture_of_x86_has_its_own_numbers() {
    let plain = filter(&abi::x86(), &["CAP_SYS_CHROOT"]);
    let table = [
        ("read", X86_64, 0, ALLOW),
        ("read", I386, 3, ALLOW),
        ("read", X32, X32, ALLOW),
        ("ioctl of x32", X32, X32 | 514, ALLOW),
        ("its number without the bit", X86_64, 514, errno(ENOSYS)),
        ("socketcall", I386, 102, ALLOW),
        ("mount", X86_64, 165, errno(EPERM)),
        ("mount", I386, 21, errno(EPERM)),
        ("mount", X32, X32 | 165, errno(EPERM)),
        ("chroot", X86_64, 161, ALLOW),
        ("reboot", X86_64, 169, errno(EPERM)),
        ("clone3", X86_64, 435, errno(ENOSYS)),
        ("removexattrat", X86_64, 466, ALLOW),
        ("the next new call", X86_64, 467, errno(ENOSYS)),
        ("the next new call", I386, 467, errno(ENOSYS)),
        ("a number far away", X86_64, 0x3fff_ffff, errno(ENOSYS)),
        ("a number that was never used", X86_64, 400, errno(ENOSYS)),
        ("any call", ARM, 3, KILL),
    ];
    for (name, architecture, number, wanted) in table {
        let architecture = if architecture == X32 { X86_64 } else { architecture };
        assert_eq!(run(&plain, architecture, number, 0), wanted, "{name} {number}");
    }
}

#[test]
fn arm_programs_run_on_arm64() {
    let plain = filter(&abi::arm64(), &[]);
    let table = [
        ("read", AARCH64, 63, ALLOW),
        ("newfstatat", AARCH64, 79, ALLOW),
        ("read", ARM, 3, ALLOW),
        ("set_tls", ARM, 0xf_0005, ALLOW),
        ("usr26", ARM, 0xf_0003, errno(ENOSYS)),
        ("mount", AARCH64, 40, errno(EPERM)),
        ("mount", ARM, 21, errno(EPERM)),
        ("any call", X86_64, 0, KILL),
    ];
    for (name, architecture, number, wanted) in table {
        assert_eq!(run(&plain, architecture, number, 0), wanted, "{name} {number}");
    }
}

/// A profile that is written on x86-64 must mean the same on arm64.
#[test]
fn calls_of_arm64_have_the_names_of_x86() {
    let known: Vec<_> = abi::x86().into_iter().flat_map(|abi| abi.calls).map(|it| it.1).collect();
    let calls = abi::arm64().remove(0).calls;
    let own: Vec<_> = calls.iter().map(|it| it.1).filter(|name| !known.contains(name)).collect();
    assert_eq!(own, [""; 0]);
}

#[test]
fn some_calls_depend_on_their_first_argument() {
    let plain = filter(&abi::x86(), &[]);
    let (clone, socket, personality) = (56, 41, 135);
    let table = [
        (clone, libc::SIGCHLD as u32, ALLOW),
        (clone, libc::CLONE_NEWUSER as u32, errno(EPERM)),
        (clone, libc::CLONE_NEWNS as u32 | 17, errno(EPERM)),
        (socket, libc::AF_INET6 as u32, ALLOW),
        (socket, libc::AF_NETLINK as u32, ALLOW),
        (socket, libc::AF_VSOCK as u32, errno(EPERM)),
        (socket, libc::AF_ALG as u32, errno(EPERM)),
        (socket, 46, errno(EPERM)),
        (personality, 0, ALLOW),
        (personality, u32::MAX, ALLOW),
        (personality, libc::ADDR_NO_RANDOMIZE as u32, errno(EPERM)),
    ];
    for (number, first, wanted) in table {
        assert_eq!(run(&plain, X86_64, number, first), wanted, "{number} {first:#x}");
    }
}

#[test]
fn capabilities_allow_their_calls() {
    let admin = filter(&abi::x86(), &["CAP_SYS_ADMIN"]);
    for number in [165, 435, 272] {
        assert_eq!(run(&admin, X86_64, number, 0), ALLOW, "{number}");
    }
    assert_eq!(run(&admin, X86_64, 56, libc::CLONE_NEWNS as u32), ALLOW);
    assert_eq!(run(&admin, X86_64, 169, 0), errno(EPERM), "reboot needs CAP_SYS_BOOT");
}

#[test]
fn every_name_is_a_known_system_call() {
    let abis: Vec<_> = [abi::x86(), abi::arm64()].into_iter().flatten().collect();
    let known = |name: &str| abis.iter().any(|abi| abi.calls.iter().any(|(_, call)| *call == name));
    let all = caps::all().iter().map(ToString::to_string).collect();
    let named = profile::Profile::new(&all).0;
    let unknown: Vec<_> = named.into_iter().filter(|name| !known(name)).collect();
    assert_eq!(unknown, [""; 0]);
}

#[test]
fn kernel_accepts_the_filter() {
    let program = compile(&BTreeSet::new());
    // SAFETY: the child makes only system calls and ends without destructors.
    let child = unsafe { nix::unistd::fork() }.expect("fork");
    let nix::unistd::ForkResult::Parent { child } = child else {
        let done = nix::sys::prctl::set_no_new_privs().is_ok()
            && install(&program).is_ok()
            && nix::unistd::chroot("/") == Err(Errno::EPERM);
        // SAFETY: _exit takes a plain value.
        unsafe { libc::_exit(if done { 0 } else { 1 }) }
    };
    let status = nix::sys::wait::waitpid(child, None).expect("wait");
    assert_eq!(status, nix::sys::wait::WaitStatus::Exited(child, 0));
}
