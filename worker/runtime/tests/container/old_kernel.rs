//! Tests of containers on kernels without mount_setattr(2), simulated by a seccomp filter.

use std::os::unix::net::UnixListener;

use weft_worker_runtime::{Access, Missing};

use crate::lab::{Lab, bind, block_on, tmpfs};

/// Makes mount_setattr(2) fail with ENOSYS in this thread and its children.
fn lose_mount_setattr() {
    let filter = |code: u32, jt, jf, k| libc::sock_filter { code: code as u16, jt, jf, k };
    let number = libc::SYS_mount_setattr as u32;
    let missing = libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32;
    let mut program = [
        filter(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0, 0),
        filter(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 0, 1, number),
        filter(libc::BPF_RET | libc::BPF_K, 0, 0, missing),
        filter(libc::BPF_RET | libc::BPF_K, 0, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let program = libc::sock_fprog { len: program.len() as u16, filter: program.as_mut_ptr() };
    // SAFETY: the program outlives the call, which copies it.
    let done = unsafe { libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &program) };
    assert_eq!(done, 0, "{}", std::io::Error::last_os_error());
}

/// Returns the container's mounts: target, options, file system, file system options.
fn mounts_in(lab: &Lab, name: &str) -> Vec<String> {
    let script = "cat /proc/self/mountinfo; ls -la /dev /app; cat /app/file /etc/hosts; echo x >/app/file; \
                  echo x >/data/file; echo /proc/[0-9]*; wc -l </proc/self/cgroup";
    let bind =
        |source, target, access| bind(lab.rootfs().join(source), target, access, Missing::Refuse);
    std::fs::write(lab.rootfs().join("plain"), "text\n").expect("write");
    let mut config = lab.shell(name, script);
    config.spec.mounts = vec![
        bind("tmp", "/app", Access::ReadWrite),
        bind("plain", "/app/file", Access::ReadOnly),
        bind("root", "/new/place", Access::ReadOnly),
        bind("tmp/socket", "/run/socket", Access::ReadWrite),
        tmpfs("/data"),
    ];
    let mut found = Vec::new();
    block_on(async {
        let (exit, out, err) = lab.run(config).await;
        assert_eq!(exit.error, None);
        assert!(err.contains("/app/file: Read-only file system"), "{err}");
        // Leaves out mount and device numbers, and times.
        for line in out.lines() {
            let words: Vec<&str> = line.split_whitespace().collect();
            match (words.iter().position(|word| *word == "-"), words.len()) {
                (Some(at), _) => {
                    found.push(format!("{:?}", [&words[4..6], &words[at + 1..]].concat()))
                }
                (None, 9..) => found.push(format!("{} {}", words[0], words[words.len() - 1])),
                (None, _) => found.push(line.to_owned()),
            }
        }
    });
    found
}

#[test]
fn mounts_are_the_same_without_mount_setattr() {
    let lab = Lab::new("oldkernel");
    let _listener = UnixListener::bind(lab.rootfs().join("tmp/socket")).expect("bind");
    let usual = mounts_in(&lab, "new");
    assert!(usual.len() > 30, "{usual:#?}");
    lose_mount_setattr();
    let old = mounts_in(&lab, "old");
    let id = |text: &String| text.replace("-new", "-ID").replace("-old", "-ID");
    assert_same(usual.iter().map(id).collect(), old.iter().map(id).collect());
}

fn assert_same(usual: Vec<String>, old: Vec<String>) {
    let missing: Vec<_> = usual.iter().filter(|line| !old.contains(line)).collect();
    let more: Vec<_> = old.iter().filter(|line| !usual.contains(line)).collect();
    assert!(missing.is_empty() && more.is_empty(), "missing: {missing:#?}\nmore: {more:#?}");
}
