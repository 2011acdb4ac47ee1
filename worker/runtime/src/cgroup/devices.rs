//! Device access rules of a container: lines for the device controller of cgroup version 1, a BPF
//! program for version 2 (kernel documentation, cgroup-v2, "Device controller").

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::path::Path;

use nix::errno::Errno;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DeviceRule {
    /// A block device, or else a character device.
    pub is_block: bool,
    pub major: u32,
    /// `None`: all.
    pub minor: Option<u32>,
    /// Letters of `rwm`: read, write, create device files.
    pub rights: String,
}

/// Character devices that every container may use (Docker's list), as major and minor number: null,
/// zero, full, random, urandom, tty, console, ptmx, tun, pseudo terminals. Device files of any kind may
/// be created.
const OPEN: [(u32, Option<u32>); 10] = [
    (1, Some(3)),
    (1, Some(5)),
    (1, Some(7)),
    (1, Some(8)),
    (1, Some(9)),
    (5, Some(0)),
    (5, Some(1)),
    (5, Some(2)),
    (10, Some(200)),
    (136, None),
];

fn all(more: &[DeviceRule]) -> impl Iterator<Item = DeviceRule> {
    let open = OPEN.into_iter().map(|(major, minor)| DeviceRule {
        is_block: false,
        major,
        minor,
        rights: "rwm".to_owned(),
    });
    open.chain(more.iter().cloned())
}

/// Returns the lines for `devices.allow`, to be written after `a` was denied.
pub(super) fn lines(more: &[DeviceRule]) -> impl Iterator<Item = String> {
    let make = ["c *:* m", "b *:* m"].map(str::to_owned);
    make.into_iter().chain(all(more).map(|rule| {
        let DeviceRule { is_block, major, minor, rights } = rule;
        let kind = if is_block { 'b' } else { 'c' };
        let minor = minor.map_or_else(|| "*".to_owned(), |minor| minor.to_string());
        format!("{kind} {major}:{minor} {rights}")
    }))
}

/// Attaches the same rules to a cgroup of version 2, for the lifetime of the cgroup.
pub(super) fn attach(group: &Path, more: &[DeviceRule]) -> io::Result<()> {
    let group = std::fs::File::open(group)?;
    let program = load(&program(more))?;
    let request = Attach {
        target_fd: group.as_raw_fd() as u32,
        program_fd: program.as_raw_fd() as u32,
        attach_type: BPF_CGROUP_DEVICE,
        // Beside the programs of parent cgroups, all of which must allow the access.
        attach_flags: BPF_F_ALLOW_MULTI,
    };
    bpf(BPF_PROG_ATTACH, &request).map(drop)
}

// From the kernel's linux/bpf.h.
const BPF_PROG_LOAD: libc::c_int = 5;
const BPF_PROG_ATTACH: libc::c_int = 8;
const BPF_PROG_TYPE_CGROUP_DEVICE: u32 = 15;
const BPF_CGROUP_DEVICE: u32 = 6;
const BPF_F_ALLOW_MULTI: u32 = 2;
const BPF_DEVCG_ACC_MKNOD: i32 = 1;
const BPF_DEVCG_ACC_READ: i32 = 2;
const BPF_DEVCG_ACC_WRITE: i32 = 4;
const BPF_DEVCG_DEV_BLOCK: i32 = 1;
const BPF_DEVCG_DEV_CHAR: i32 = 2;

/// The part of `union bpf_attr` that loading needs. The kernel treats missing fields as zero.
#[repr(C)]
struct Load {
    program_type: u32,
    instructions: u32,
    first: u64,
    license: u64,
}

#[repr(C)]
struct Attach {
    target_fd: u32,
    program_fd: u32,
    attach_type: u32,
    attach_flags: u32,
}

/// One `struct bpf_insn`.
#[repr(C)]
struct Instruction {
    code: u8,
    /// Source register in the upper, destination in the lower four bits, on little-endian machines.
    registers: u8,
    offset: i16,
    immediate: i32,
}

/// Registers: the context is passed in 1, the result returned in 0 (1: allowed).
const ANSWER: u8 = 0;
const CONTEXT: u8 = 1;
const KIND: u8 = 2;
const ACCESS: u8 = 3;
const MAJOR: u8 = 4;
const MINOR: u8 = 5;
const SCRATCH: u8 = 6;

fn plain(code: u8, to: u8, immediate: i32) -> Instruction {
    Instruction { code, registers: to, offset: 0, immediate }
}

fn copy(to: u8, from: u8) -> Instruction {
    Instruction { code: 0xbf, registers: from << 4 | to, offset: 0, immediate: 0 }
}

fn and(to: u8, mask: i32) -> Instruction {
    plain(0x57, to, mask)
}

fn answer(value: i32) -> [Instruction; 2] {
    [plain(0xb7, ANSWER, value), plain(0x95, 0, 0)]
}

/// Builds the program, which reads `struct bpf_cgroup_dev_ctx` (type and access in one word, major,
/// minor).
fn program(more: &[DeviceRule]) -> Vec<Instruction> {
    let word = |to: u8, offset| Instruction {
        code: 0x61,
        registers: CONTEXT << 4 | to,
        offset,
        immediate: 0,
    };
    let shift_right = |to, bits| plain(0x77, to, bits);
    let mut out =
        vec![word(KIND, 0), copy(ACCESS, KIND), and(KIND, 0xffff), shift_right(ACCESS, 16)];
    out.extend([word(MAJOR, 4), word(MINOR, 8)]);
    out.extend(allow_if(vec![(Vec::new(), ACCESS, BPF_DEVCG_ACC_MKNOD)]));
    out.extend(all(more).flat_map(|rule| allow_if(conditions(&rule))));
    out.extend(answer(0));
    out
}

/// Instructions that prepare a register, the register, and its value for the next condition.
type Condition = (Vec<Instruction>, u8, i32);

fn conditions(rule: &DeviceRule) -> Vec<Condition> {
    let kind = if rule.is_block { BPF_DEVCG_DEV_BLOCK } else { BPF_DEVCG_DEV_CHAR };
    let rights = rule.rights.bytes().fold(0, |all, letter| {
        all | match letter {
            b'r' => BPF_DEVCG_ACC_READ,
            b'w' => BPF_DEVCG_ACC_WRITE,
            _ => BPF_DEVCG_ACC_MKNOD,
        }
    });
    // Device numbers have at most 20 bits.
    let number = |number: u32| number.cast_signed();
    let mut out = vec![
        (Vec::new(), KIND, kind),
        (vec![copy(SCRATCH, ACCESS), and(SCRATCH, !rights)], SCRATCH, 0),
        (Vec::new(), MAJOR, number(rule.major)),
    ];
    out.extend(rule.minor.map(|minor| (Vec::new(), MINOR, number(minor))));
    out
}

/// Returns instructions that allow the access if all registers have their values, and else continue
/// behind them.
fn allow_if(conditions: Vec<Condition>) -> Vec<Instruction> {
    let mut out = Vec::from(answer(1));
    for (mut before, register, value) in conditions.into_iter().rev() {
        let offset = out.len() as i16;
        let skip = Instruction { code: 0x55, registers: register, offset, immediate: value };
        before.push(skip);
        before.append(&mut out);
        out = before;
    }
    out
}

fn load(program: &[Instruction]) -> io::Result<OwnedFd> {
    let request = Load {
        program_type: BPF_PROG_TYPE_CGROUP_DEVICE,
        instructions: program.len() as u32,
        first: program.as_ptr() as u64,
        license: c"Apache-2.0".as_ptr() as u64,
    };
    let fd = bpf(BPF_PROG_LOAD, &request)?;
    // SAFETY: the kernel has just made this descriptor for us; nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

fn bpf<T>(command: libc::c_int, request: &T) -> io::Result<i32> {
    // SAFETY: the request has the size given and, with all it points to, outlives the call, which
    // only reads it.
    let done = unsafe {
        libc::syscall(libc::SYS_bpf, command, std::ptr::from_ref(request), std::mem::size_of::<T>())
    };
    Ok(Errno::result(done)? as i32)
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::process::Command;

    use super::*;

    /// A cgroup of version 2, removed when dropped.
    struct Group(PathBuf);

    impl Drop for Group {
        fn drop(&mut self) {
            super::super::remove(std::slice::from_ref(&self.0)).expect("removed");
        }
    }

    fn group() -> Group {
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").expect("mountinfo");
        let mount = mounts.lines().find(|l| l.contains(" - cgroup2 ")).expect("cgroup2 is mounted");
        let point = mount.split(' ').nth(4).expect("a mount point");
        let dir = Path::new(point).join(format!("weft-test-devices-{}", std::process::id()));
        std::fs::create_dir(&dir).expect("mkdir");
        Group(dir)
    }

    #[test]
    fn cgroup_v2_allows_only_listed_devices() {
        let group = group();
        let opens = |what: &str| {
            let join = format!("echo 0 >{}/cgroup.procs; : <{what}", group.0.display());
            Command::new("sh").args(["-c", &join]).output().expect("sh").status.success()
        };
        assert!(opens("/dev/null") && opens("/dev/kmsg"), "before there are rules");
        let kmsg = |rights: &str| DeviceRule {
            is_block: false,
            major: 1,
            minor: Some(11),
            rights: rights.to_owned(),
        };
        attach(&group.0, &[kmsg("w")]).expect("attach");
        for (open, device) in
            [(true, "/dev/null"), (true, "/dev/zero"), (true, "/dev/urandom"), (false, "/dev/kmsg")]
        {
            assert_eq!(opens(device), open, "{device}");
        }
        let disk = std::env::temp_dir().join(format!("weft-test-disk-{}", std::process::id()));
        let script = format!(
            "echo 0 >{0}/cgroup.procs; mknod {1} b 254 0 && ! cat {1} >/dev/null; r=$?; rm -f {1}; exit $r",
            group.0.display(),
            disk.display()
        );
        let output = Command::new("sh").args(["-c", &script]).output().expect("sh");
        assert!(output.status.success(), "created, but not readable: {output:?}");
    }

    #[test]
    fn cgroup_v1_rules_match_docker() {
        let disk = DeviceRule { is_block: true, major: 8, minor: Some(1), rights: "r".to_owned() };
        let all: Vec<String> = lines(&[disk]).collect();
        assert_eq!(all.len(), 13);
        assert_eq!(all[12], "b 8:1 r");
        assert!(all.contains(&"c 136:* rwm".to_owned()) && all.contains(&"c 1:3 rwm".to_owned()));
    }
}
