//! Containers that cannot start say why, and those with unusual mounts and limits start.

use std::{fs, os::unix::fs::PermissionsExt};

use weft_tests::Lab;

#[test]
fn errors_name_the_cause() {
    let lab = Lab::alone("start-errors", 1);
    let dir = lab.dir().join("programs");
    fs::create_dir(&dir).expect("the directory can be created");
    let mut foreign = fs::read("/bin/busybox").expect("busybox is installed");
    // The machine type of ELF: none.
    foreign[18..20].fill(0);
    for (name, content) in [
        ("orphan", &b"#! /bin/none -e\n"[..]),
        ("windows", b"#!/bin/sh\r\n"),
        ("plain", b"true\n"),
        ("foreign", &foreign),
    ] {
        fs::write(dir.join(name), content).expect("the file can be written");
        fs::set_permissions(dir.join(name), fs::Permissions::from_mode(0o755)).expect("it is ours");
    }
    for (flags, command, code, cause) in [
        ("-v DIR:/p", "/p/orphan", 127, "interpreter \"/bin/none\" is missing"),
        ("-v DIR:/p", "/p/windows", 127, "Windows line ends"),
        ("-v DIR:/p", "/p/plain", 126, "must begin with a line"),
        ("-v DIR:/p", "/p/foreign", 126, "another processor"),
        ("-v DIR:/proc/x", "true", 125, "cannot mount \"/proc/x\""),
        ("-v DIR:/sys/x", "true", 125, "cannot mount \"/sys/x\""),
        ("--device /dev/null:/etc/passwd/x", "true", 125, "cannot mount \"/etc/passwd/x\""),
        ("--device /dev/null:/dev/pts", "true", 125, "/dev/pts"),
        ("--sysctl kernel.shmmax=much", "true", 125, "kernel/shmmax"),
        ("--sysctl fs.mqueue.none=1", "true", 125, "fs/mqueue/none"),
    ] {
        let flags = format!("--rm {flags}").replace("DIR", &dir.display().to_string());
        lab.try_run(&Vec::from_iter(flags.split(' ')), &[command]).refused(code, &[cause]);
    }
}

#[test]
fn devices_can_be_covered_and_moved_and_one_process_is_enough() {
    let lab = Lab::alone("start-unusual", 1);
    let dir = lab.dir().join("net");
    fs::create_dir(&dir).expect("the directory can be created");
    let dev = lab.dir().join("dev").display().to_string();
    let script = format!(
        "mkdir -p {dev}/pts {dev}/shm; mknod {dev}/null c 1 3; mount -t tmpfs none {dev}/shm
         mount -t devpts -o newinstance none {dev}/pts"
    );
    lab.host(1).sh(&script).ok();
    let (with_terminal, read_only) = (format!("-t -v {dev}:/dev"), format!("-v {dev}:/dev:ro"));
    let limit =
        "cd /sys/fs/cgroup; read -r max 2>&- <pids.max || read -r max <pids/pids.max; echo $max";
    for (flags, script, expected) in [
        ("-v /dev/urandom:/dev/random", "stat -c %t,%T /dev/random", "1,9"),
        ("--device /dev/null:/dev/own/x -v DIR:/dev/own", "ls /dev/own | wc -l", "0"),
        ("--device /dev/zero:/elsewhere", "stat -c %t,%T /elsewhere", "1,5"),
        ("--cap-add NET_ADMIN", "mknod /dev/tun c 10 200 && : </dev/tun && echo open", "open"),
        (with_terminal.as_str(), "echo /dev/pts/*", "/dev/pts/0 /dev/pts/ptmx"),
        (read_only.as_str(), "touch /dev/shm/x 2>&- || echo /dev/pts/*", "/dev/pts/ptmx"),
        ("--pids-limit 1", limit, "1"),
        ("--privileged -t", "stat -c %F /dev/console", "character special file"),
    ] {
        let flags = format!("--rm {flags}").replace("DIR", &dir.display().to_string());
        let said = lab.try_run(&Vec::from_iter(flags.split(' ')), &["sh", "-c", script]);
        assert_eq!(said.ok(), expected, "{flags}");
    }
}
