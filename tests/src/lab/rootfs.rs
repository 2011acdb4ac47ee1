//! Root file system of the containers: busybox with a link for each of its commands, and `peer` and
//! `canary` (`weft-lab-peer.rs` and `weft-lab-canary.rs`) with their shared libraries.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
    sync::{Mutex, PoisonError},
};

use super::command::built;

const BUSYBOX: &str = "/bin/busybox";

/// Creates the root file system below `dir`, unless it exists.
pub fn make(dir: &Path) -> PathBuf {
    // Threads of a test share its lab, and none may see the directory before it is complete.
    static MAKING: Mutex<()> = Mutex::new(());
    let _only_maker = MAKING.lock().unwrap_or_else(PoisonError::into_inner);
    let root = dir.join("rootfs");
    if root.exists() {
        return root;
    }
    for below in ["bin", "etc", "tmp", "proc", "sys", "dev", "root", "www"] {
        fs::create_dir_all(root.join(below)).expect("the lab's directory can be written");
    }
    copy(Path::new(BUSYBOX), &root.join("bin/busybox"));
    for name in output_of(BUSYBOX, "--list").lines().filter(|name| *name != "busybox") {
        symlink("busybox", root.join("bin").join(name)).expect("a link can be created");
    }
    for name in ["peer", "canary"] {
        install(&built(&format!("weft-lab-{name}")), &root, name);
    }
    let file =
        |name: &str, text: &str| fs::write(root.join(name), text).expect("a file can be written");
    file("etc/passwd", "root:x:0:0:root:/root:/bin/sh\n");
    file("etc/nsswitch.conf", "hosts: files dns\n");
    root
}

/// Copies a program and its shared libraries.
pub(super) fn install(program: &Path, root: &Path, name: &str) {
    copy(program, &root.join("bin").join(name));
    let libraries = output_of("ldd", &program.display().to_string());
    for library in libraries.split_whitespace().filter(|word| word.starts_with('/')) {
        let to = root.join(library.trim_start_matches('/'));
        fs::create_dir_all(to.parent().expect("a library is in a directory"))
            .expect("a directory can be created");
        copy(Path::new(library), &to);
    }
}

fn copy(from: &Path, to: &Path) {
    fs::copy(from, to).unwrap_or_else(|error| panic!("{}: {error}", from.display()));
}

fn output_of(program: &str, argument: &str) -> String {
    let output = Command::new(program).arg(argument).output();
    let output = output.unwrap_or_else(|error| panic!("{program}: {error}"));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
