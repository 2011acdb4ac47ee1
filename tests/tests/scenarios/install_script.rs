//! `deploy/install.sh` against a web server in a network namespace of its own.

use std::process::Command;

use tempfile::TempDir;
use weft_tests::Output;

/// A release of small programs that print their own names, and a `uname` that reads `SYSTEM` and `MACHINE`.
const SETUP: &str = r#"
mkdir release tools
printf '#!/bin/sh\n[ $1 = -s ] && echo ${SYSTEM:-Linux} || echo ${MACHINE:-x86_64}\n' >tools/uname
chmod +x tools/uname
cd release
cp "$SCRIPT" .
for name in x86_64 aarch64 amd64.deb macos-arm64; do printf '#!/bin/sh\necho %s\n' $name >weft-$name; done
sha256sum weft-* >SHA256SUMS"#;
const SERVE: &str = r#"
ip link set lo up
busybox httpd
DOWNLOADS=http://127.0.0.1/release
get() { curl -fsSL "$DOWNLOADS/install.sh" | sh -s -- --prefix 'my home' "$@"; }"#;

struct Machine(TempDir);

impl Machine {
    fn new() -> Self {
        let machine = Self(tempfile::tempdir().expect("a temporary directory"));
        machine.sh(SETUP).ok();
        machine
    }

    fn sh(&self, script: &str) -> Output {
        let mut command = Command::new("unshare");
        command.args([
            "--net",
            "--pid",
            "--kill-child",
            "bash",
            "-ec",
            &format!("{SERVE}\n{script}"),
        ]);
        command.current_dir(&self.0).env_clear();
        command.env(
            "PATH",
            format!("{}/tools:/usr/sbin:/usr/bin:/sbin:/bin", self.0.path().display()),
        );
        command.env("SCRIPT", concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/install.sh"));
        Output::of(&mut command, &[script])
    }
}

#[test]
fn each_machine_gets_its_program() {
    let machine = Machine::new();
    let installed = |line| {
        machine.sh(&format!("{line} >&2; cd my*; echo $(bin/weft; ls -A bin; ls lib/weft)")).ok()
    };
    assert_eq!(installed("get $DOWNLOADS"), "x86_64 weft");
    machine.sh(r"sed -i 's/^\S*/\U&/; s/  / */; s/$/\r/' release/SHA256SUMS").ok();
    assert_eq!(
        installed("MACHINE=aarch64 get $DOWNLOADS/ --all"),
        "aarch64 weft SHA256SUMS weft-aarch64 weft-amd64.deb weft-x86_64"
    );
    machine.sh("sed -i /deb/d release/SHA256SUMS").ok();
    assert_eq!(
        installed("SYSTEM=Darwin MACHINE=arm64 get $DOWNLOADS"),
        "macos-arm64 weft SHA256SUMS weft-aarch64 weft-macos-arm64 weft-x86_64"
    );
}

#[test]
fn busybox_alone_is_enough() {
    let script = "mkdir box; busybox --install -s box; PATH=$PWD/box sh release/install.sh --prefix=home $DOWNLOADS; home/bin/weft";
    assert_eq!(Machine::new().sh(script).ok().lines().last(), Some(std::env::consts::ARCH));
}

#[test]
fn failures_leave_the_former_program() {
    let machine = Machine::new();
    machine.sh("MACHINE=aarch64 get $DOWNLOADS").ok();
    let files = || machine.sh("find my* -type f -exec sha256sum {} +").ok();
    let before = files();
    for (script, error) in [
        ("get", "the address of the downloads is missing"),
        ("get $DOWNLOADS --prefix", "needs a directory"),
        ("get release", "not a URL"),
        ("get $DOWNLOADS/v2", "cannot download"),
        ("MACHINE=armv7l get $DOWNLOADS", "no binary for Linux armv7l"),
        ("SYSTEM=Darwin get $DOWNLOADS", "does not list weft-macos-x86_64"),
        ("echo >>release/weft-amd64.deb; get --all $DOWNLOADS", "the checksum of weft-amd64.deb"),
        ("echo false >>release/weft-x86_64; get $DOWNLOADS", "the checksum of weft-x86_64"),
        ("(cd release; sha256sum weft-* >SHA256SUMS); get $DOWNLOADS", "does not run here"),
        ("mkdir 'my home/bin/.weft-install'; get $DOWNLOADS", "weft cluster upgrade"),
    ] {
        let output = machine.sh(script);
        assert!(
            output.text().is_err() && output.stderr.contains(error),
            "{script}: {}",
            output.stderr
        );
        assert_eq!(files(), before, "{script}");
    }
}
