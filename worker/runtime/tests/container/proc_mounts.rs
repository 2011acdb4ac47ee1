//! Mounts of the user in a container's /proc.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use weft_worker_runtime::{Access, Missing};

use crate::lab::{Lab, bind};

#[test]
fn first_process_sees_a_mounted_file_by_every_way_into_proc() {
    Lab::test("inproc", async |lab| {
        let source = lab.rootfs().join("mine");
        fs::write(&source, "mine\n").expect("write");
        symlink("/proc/sys", lab.rootfs().join("settings")).expect("link");
        let targets = [
            "/proc/version",
            "/proc/self/cgroup",
            "/proc/thread-self/comm",
            "/etc/mtab",
            "/settings/kernel/ostype",
        ];
        for (number, target) in targets.into_iter().enumerate() {
            let mut config = lab.config(&number.to_string(), &["cat", target]);
            config.spec.mounts = vec![bind(&source, target, Access::ReadOnly, Missing::Refuse)];
            let (exit, out, err) = lab.run(config).await;
            assert_eq!(out, "mine\n", "{target}: {exit:?} {err}");
        }
    });
}

#[test]
fn mount_in_proc_keeps_the_restrictions_of_its_source() {
    Lab::test("procflags", async |lab| {
        let source = lab.rootfs().join("restricted");
        fs::create_dir(&source).expect("mkdir");
        let flags =
            MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
        mount(Some("tmpfs"), &source, Some("tmpfs"), flags, None::<&str>).expect("mount");
        let _mounted = Mounted(source.clone());
        let mut config = lab.shell("a", "grep ' /proc/driver ' /proc/self/mountinfo");
        config.spec.mounts =
            vec![bind(&source, "/proc/driver", Access::ReadWrite, Missing::Refuse)];
        let (exit, out, err) = lab.run(config).await;
        assert!(out.contains(" /proc/driver ro,nosuid,nodev,noexec"), "{out} {exit:?} {err}");
    });
}

struct Mounted(PathBuf);

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = umount2(&self.0, MntFlags::MNT_DETACH);
    }
}
