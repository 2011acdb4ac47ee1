//! The intended differences from Docker: rows of the table in docs/reference/containers.md.

use nix::libc;

pub struct Difference {
    /// First cell of the row.
    pub row: &'static str,
    /// Whether the row explains a key with Docker's value and Weft's. A missing value is empty.
    pub explains: fn(&str, &str, &str) -> bool,
}

const ETC: [&str; 3] = ["mount /etc/hosts", "mount /etc/hostname", "mount /etc/resolv.conf"];
/// Controllers whose directories must be the same.
const LIMITING: [&str; 4] = ["/memory", "/cpuset", "/pids", "/devices"];

fn is_call(key: &str, calls: &[libc::c_long]) -> bool {
    calls.iter().any(|number| key == format!("call {number}"))
}

pub const DIFFERENCES: &[Difference] = &[
    Difference {
        row: "`localhost` without an IPv6 network",
        explains: |key, docker, weft| match key {
            "text /etc/hosts" => {
                let is_ipv4 = |line: &&str| !line.contains("::");
                docker.split(';').filter(is_ipv4).eq(weft.split(';'))
            }
            _ => key == "sysctl net/ipv6/conf/lo/disable_ipv6" && weft == "0;",
        },
    },
    Difference {
        row: "mode of a tmpfs over a directory of the image",
        explains: |key, _, weft| {
            ["file /run", "file /work"].contains(&key) && weft.starts_with("drwxrwxrwt")
        },
    },
    Difference {
        row: "`--init`",
        explains: |key, _, weft| {
            ["file /sbin", "mount /sbin/docker-init"].contains(&key) && weft.is_empty()
        },
    },
    Difference {
        row: "`/proc/self/cgroup` with cgroup v1",
        explains: |key, docker, weft| {
            key.starts_with("membership ") && docker.contains("path") && weft.contains("root")
        },
    },
    Difference {
        row: "`/sys/fs/cgroup` with cgroup v1",
        explains: |key, _, _| {
            let below = key.split_once(" /sys/fs/cgroup").map(|(_, below)| below);
            below.is_some_and(|below| !LIMITING.contains(&below))
        },
    },
    Difference {
        row: "flags of mounts",
        explains: |key, docker, weft| match ETC.contains(&key) {
            true => weft.replace("nosuid,nodev,", "") == docker.replace("nosuid,nodev,", ""),
            false => key.starts_with("mount ") && docker.replace("master", "-") == weft,
        },
    },
    Difference {
        row: "hidden files and system calls",
        explains: |key, docker, _| {
            let allowed_since = [
                libc::SYS_name_to_handle_at,
                libc::SYS_process_vm_readv,
                libc::SYS_process_vm_writev,
                libc::SYS_pkey_mprotect,
                libc::SYS_pkey_alloc,
                libc::SYS_pkey_free,
            ];
            let refused_since =
                [libc::SYS_io_uring_setup, libc::SYS_io_uring_enter, libc::SYS_io_uring_register];
            match docker {
                "" => key == "mount /proc/interrupts" || is_call(key, &refused_since),
                _ => is_call(key, &allowed_since),
            }
        },
    },
];
