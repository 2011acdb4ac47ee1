//! Tests of a container's isolation.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use weft_worker_runtime::{Limits, NetNamespace, Runtime};

use crate::lab::Lab;

/// Docker's default capabilities as a mask.
const DOCKER_CAPS: u64 = 0xa804_25fb;
const CAP_MKNOD: u64 = 1 << 27;

#[test]
fn container_has_its_own_namespaces() {
    Lab::test("ns", async |lab| {
        let mut config = lab.shell(
            "a",
            "echo $$; hostname; cat /etc/hostname; ls /proc/self/ns >/dev/null; sleep 1000",
        );
        config.spec.hostname = "web".into();
        let (id, pid) = lab.started(config).await;
        let created = lab.embedded.status(&id).await.expect("status");
        let ns = |pid: i32, kind: &str| {
            std::fs::read_link(format!("/proc/{pid}/ns/{kind}")).expect("ns")
        };
        for kind in ["pid", "mnt", "uts", "ipc", "net", "cgroup"] {
            assert_ne!(ns(pid, kind), ns(std::process::id() as i32, kind), "{kind}");
        }
        assert_eq!(ns(pid, "net"), ns(created.shim_pid, "net"));
        while lab.output(&id).await.0.lines().count() < 3 {
            tokio::task::yield_now().await;
        }
        assert_eq!(lab.output(&id).await.0, "1\nweb\nweb\n");
    });
}

#[test]
fn network_namespace_has_loopback_and_dns_sockets() {
    Lab::test("dns", async |lab| {
        let config = lab.shell("a", "ifconfig lo; cat /proc/net/udp /proc/net/tcp");
        let id = config.id.clone();
        let created = lab.embedded.create(config).await.expect("create");
        assert!(created.netns.exists());
        let dns = created.dns.expect("sockets");
        assert_eq!(
            dns.udp.local_addr().expect("addr").to_string(),
            format!("127.0.0.11:{}", dns.port)
        );
        assert_eq!(dns.tcp.local_addr().expect("addr"), dns.udp.local_addr().expect("addr"));
        assert!(dns.port > 1024);
        let (_, out, _) = lab.finish(&id).await;
        assert!(out.contains("127.0.0.1"), "{out}");
        let socket = format!("0B00007F:{:04X}", dns.port);
        assert_eq!(out.matches(&socket).count(), 2, "{out}");
        // A container with the host's network shares this namespace and has no sockets.
        let mut host = lab.shell("host", "readlink /proc/self/ns/net");
        host.network = NetNamespace::Host;
        let (_, out, _) = lab.run(host).await;
        let ours = std::fs::read_link("/proc/self/ns/net").expect("ns");
        assert_eq!(out.trim(), ours.to_string_lossy());
        assert!(lab.embedded.dns_sockets(&lab.id("host")).await.is_err());
        // A joined container shares another one's namespace.
        let mut joined = lab.shell("joined", "readlink /proc/self/ns/net");
        joined.network = NetNamespace::Join(created.netns.clone());
        let (_, out, _) = lab.run(joined).await;
        assert_eq!(out.trim(), std::fs::read_link(created.netns).expect("ns").to_string_lossy());
    });
}

#[test]
fn capabilities_and_system_call_filter_match_docker() {
    Lab::test("caps", async |lab| {
        let script = "grep -E '^(Cap|NoNewPrivs|Seccomp:|SigIgn|SigBlk)' /proc/self/status; mount -t tmpfs x /tmp; \
                      echo mount $?; unshare -U true; echo unshare $?; mkdir /tmp/r; chroot / true; echo chroot $?";
        let created = lab.embedded.create(lab.shell("a", script)).await.expect("create");
        let id = lab.id("a");
        let (_, out, err) = lab.finish(&id).await;
        let field = |name: &str| -> u64 {
            let line = out.lines().find(|l| l.starts_with(name)).expect(name);
            u64::from_str_radix(line.rsplit('\t').next().expect("value"), 16).expect("hex")
        };
        let guarded = !created.missing.iter().any(|m| m.contains("CAP_MKNOD"));
        let want = if guarded { DOCKER_CAPS } else { DOCKER_CAPS & !CAP_MKNOD };
        assert_eq!(
            (field("CapEff"), field("CapPrm"), field("CapBnd")),
            (want, want, want),
            "{out}"
        );
        assert_eq!((field("CapInh"), field("CapAmb")), (0, 0));
        assert_eq!((field("NoNewPrivs:"), field("Seccomp:")), (0, 2), "{out}");
        // The signal settings of the Rust runtime and the shim are not inherited.
        assert_eq!((field("SigIgn"), field("SigBlk")), (0, 0), "{out}");
        assert!(out.contains("mount 1") && out.contains("unshare 1"), "{out} {err}");
        assert!(err.contains("not permitted"), "{err}");
        assert!(out.contains("chroot 0"), "{out} {err}");
    });
}

#[test]
fn setuid_works_unless_no_new_privileges_is_set() {
    Lab::test("setuid", async |lab| {
        let su = lab.rootfs().join("bin/su");
        fs::copy("/bin/busybox", &su).expect("copy");
        fs::set_permissions(&su, fs::Permissions::from_mode(0o4755)).expect("chmod");
        let passwd = "root::0:0::/root:/bin/sh\nwww:x:1000:1000::/tmp:/bin/sh\n";
        fs::write(lab.rootfs().join("etc/passwd"), passwd).expect("write");
        for (forbidden, wanted) in [(false, "0\na80425fb\n"), (true, "")] {
            let script = "id -u; grep CapEff /proc/self/status | tail -c 9";
            let mut config = lab.config(&forbidden.to_string(), &["su", "-c", script, "root"]);
            config.spec.user = "www".into();
            config.spec.no_new_privileges = forbidden;
            let (_, out, err) = lab.run(config).await;
            assert_eq!(out, wanted, "{err}");
        }
        let mut config = lab.shell("free", "grep -E '^(NoNewPrivs|Seccomp):' /proc/self/status");
        config.spec.seccomp_unconfined = true;
        assert_eq!(lab.run(config).await.1, "NoNewPrivs:\t0\nSeccomp:\t0\n");
    });
}

/// Returns the smallest i386 program, which exits with 42.
#[cfg(target_arch = "x86_64")]
fn program_of_i386() -> Vec<u8> {
    const BASE: u32 = 0x0804_8000;
    // mov eax, 1 (exit); mov ebx, 42; int 0x80
    let code = [0xb8, 1, 0, 0, 0, 0xbb, 42, 0, 0, 0, 0xcd, 0x80];
    let size = 84 + code.len() as u32;
    let words = |list: &[u32]| list.iter().flat_map(|word| word.to_le_bytes()).collect::<Vec<_>>();
    let mut elf = b"\x7fELF\x01\x01\x01".to_vec();
    elf.resize(16, 0);
    // Executable, for i386, version 1; entry, program header, no sections, no flags.
    elf.extend(words(&[3 << 16 | 2, 1, BASE + 84, 52, 0, 0]));
    // Sizes and numbers of headers.
    elf.extend(words(&[32 << 16 | 52, 1, 0]));
    // One segment, readable and executable.
    elf.extend(words(&[1, 0, BASE, BASE, size, size, 5, 0x1000]));
    elf.extend(code);
    elf
}

#[cfg(target_arch = "x86_64")]
#[test]
fn programs_of_i386_run() {
    Lab::test("i386", async |lab| {
        let program = lab.rootfs().join("bin/small");
        fs::write(&program, program_of_i386()).expect("write");
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).expect("chmod");
        let code = lab.run(lab.config("a", &["small"])).await.0.code;
        assert_eq!(code, 42, "the kernel needs CONFIG_IA32_EMULATION for this test");
    });
}

#[test]
fn host_devices_cannot_be_opened() {
    Lab::test("devices", async |lab| {
        // The usual number of a virtual disk. mknod works without one.
        let script = "for d in /dev /tmp; do mknod $d/disk b 254 0; cat $d/disk >/dev/null 2>&1 && echo open $d; done; \
                      echo x >/dev/null && head -c 1 /dev/zero | wc -c; \
                      mknod /tmp/zero c 1 5 && head -c 2 /tmp/zero | wc -c; ls /dev";
        let (_, out, err) = lab.run(lab.shell("a", script)).await;
        assert!(!out.contains("open"), "{out} {err}");
        // Devices on the default list can be opened wherever their file is.
        assert!(out.starts_with("1\n2\n"), "{out} {err}");
        for name in [
            "console", "full", "null", "ptmx", "random", "tty", "urandom", "zero", "pts", "shm",
            "mqueue",
        ] {
            assert!(name == "console" || out.lines().any(|l| l == name), "{name}: {out}");
        }
    });
}

#[test]
fn kernel_files_are_masked_or_read_only() {
    Lab::test("masked", async |lab| {
        let script = "cat /proc/kcore | wc -c; ls /sys/firmware | wc -l; echo 1 >/proc/sys/kernel/domainname; echo sys $?; \
                      echo b >/proc/sysrq-trigger; echo sysrq $?; mkdir /sys/x; echo sysfs $?; \
                      ls /sys/class/net; echo done";
        let (_, out, err) = lab.run(lab.shell("a", script)).await;
        assert_eq!(out, "0\n0\nsys 1\nsysrq 1\nsysfs 1\nlo\ndone\n", "{err}");
    });
}

#[test]
fn helper_program_is_not_writable_from_the_container() {
    Lab::test("self", async |lab| {
        // The image's program is a link to the helper itself (CVE-2019-5736).
        std::os::unix::fs::symlink("/proc/self/exe", lab.rootfs().join("bin/me")).expect("symlink");
        let before = std::fs::metadata(crate::lab::helper()).expect("helper");
        let id = lab.created(lab.config("a", &["/bin/me", "__container-create"])).await;
        // The program fails, because its loader is missing from the image or it rejects its
        // arguments.
        if lab.embedded.start(&id).await.is_ok() {
            assert_ne!(lab.embedded.wait(&id).await.expect("wait").code, 0);
        }
        let after = std::fs::metadata(crate::lab::helper()).expect("helper");
        assert_eq!(before.modified().expect("time"), after.modified().expect("time"));
        // The shim passes its program to helpers on a read-only mount.
        let (id, _) = lab.started(lab.config("b", &["sleep", "1000"])).await;
        let status = lab.embedded.status(&id).await.expect("status");
        let exe = std::fs::read_link(format!("/proc/{}/exe", status.shim_pid)).expect("link");
        assert!(exe.to_string_lossy().contains("memfd:weft-shim"), "{exe:?}");
    });
}

#[test]
fn limits_are_applied_or_reported_missing() {
    Lab::test("limits", async |lab| {
        let mut config =
            lab.shell("mem", "dd if=/dev/zero of=/dev/null bs=60M count=1; echo dd $?");
        config.spec.limits = Limits { memory: 16 << 20, nano_cpus: 500_000_000, pids: 20 };
        let id = config.id.clone();
        let created = lab.embedded.create(config).await.expect("create");
        let (exit, out, _) = lab.finish(&id).await;
        if created.missing.iter().any(|m| m.contains("memory")) {
            assert!(out.contains("dd 0"), "{out}");
        } else {
            assert!(out.contains("dd 137") && exit.oom, "{out} {exit:?}");
        }
        let mut config =
            lab.shell("pids", "for i in 1 2 3 4 5 6 7 8 9; do sleep 1000 & done; echo all");
        config.spec.limits.pids = 5;
        let id = config.id.clone();
        let created = lab.embedded.create(config).await.expect("create");
        lab.embedded.start(&id).await.expect("start");
        lab.embedded.wait(&id).await.expect("wait");
        let missing = created.missing.iter().any(|m| m.contains("processes"));
        assert_eq!(lab.output(&id).await.0.contains("all"), missing);
        let found = lab.embedded.list().await.expect("list");
        let kept = found.iter().find(|f| f.id == id).expect("listed");
        assert_eq!(kept.missing, created.missing, "the missing limits are saved");
        for found in found {
            lab.embedded.remove(&found.id).await.expect("remove");
        }
        lab.assert_nothing_left();
    });
}

#[test]
fn no_descriptors_are_inherited() {
    Lab::test("fds", async |lab| {
        let (_, pid) = lab.sleeper().await;
        let open = std::fs::read_dir(format!("/proc/{pid}/fd")).expect("fd").flatten();
        let mut open: Vec<String> =
            open.map(|e| e.file_name().to_string_lossy().into_owned()).collect();
        open.sort();
        assert_eq!(open, ["0", "1", "2"]);
    });
}

#[test]
fn own_cgroups_are_visible_but_read_only() {
    Lab::test("cgroups", async |lab| {
        let mut config = lab.shell(
            "a",
            "cat /sys/fs/cgroup/memory/memory.limit_in_bytes /sys/fs/cgroup/memory.max; \
             for f in /sys/fs/cgroup/*/cgroup.procs /sys/fs/cgroup/cgroup.procs; do \
             test -e $f && grep -q '^1$' $f && echo in; echo 0 2>/dev/null >$f && echo writable; done; \
             mkdir /sys/fs/cgroup/memory/x /sys/fs/cgroup/x 2>/dev/null && echo made; echo done",
        );
        config.spec.limits.memory = 64 << 20;
        let id = config.id.clone();
        let created = lab.embedded.create(config).await.expect("create");
        let (_, out, err) = lab.finish(&id).await;
        assert!(
            out.ends_with("done\n") && !out.contains("writable") && !out.contains("made"),
            "{out}"
        );
        if created.missing.is_empty() {
            assert!(out.starts_with("67108864\n") && out.contains("in\n"), "{out} {err}");
        }
    });
}
