//! A lab of `weft lab` that lives as long as a test.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use tempfile::TempDir;
use weft_tests::{Output, weft_binary};

pub struct Lab {
    /// The process of `weft lab run`, whose command ends with its input, and so with this process.
    run: Option<Child>,
    dir: TempDir,
}

impl Lab {
    pub fn new() -> Lab {
        // qemu takes a comma for the end of a path, and the path of a socket ends at 108 bytes.
        let prefix = format!("weft vm,{}", "x".repeat(100));
        Lab { run: None, dir: TempDir::with_prefix(prefix).expect("a directory") }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("the directory is writable");
    }

    /// Returns `weft lab ARGUMENTS`.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(weft_binary());
        command.arg("lab").args(arguments).current_dir(self.dir.path()).stdin(Stdio::null());
        command.env("WEFT_LAB_DIR", self.path("labs")).env_remove("WEFT_LAB");
        command.env("WEFT_LAB_CACHE", root().join("target/lab"));
        command
    }

    pub fn run(&self, arguments: &[&str]) -> Output {
        Output::of(&mut self.command(arguments), arguments)
    }

    /// Runs a shell command on a node.
    pub fn sh(&self, node: &str, script: &str) -> Output {
        self.run(&["exec", node, "--", "sh", "-ec", script])
    }

    /// Creates the lab of this file, and waits until it is ready.
    pub fn up(mut self, file: &str) -> Lab {
        self.write("lab.yml", file);
        let mut run = self.command(&["run", "--", "sh", "-c", "echo up; cat"]);
        let run = run.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("weft starts");
        let output = self.run.insert(run).stdout.as_mut().expect("a pipe");
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line).expect("the pipe can be read");
        assert_eq!(line, "up\n", "this lab did not start:\n{file}");
        self
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        let nodes = fs::read_dir(self.path("labs/lab/nodes")).into_iter().flatten().flatten();
        for node in nodes.filter(|_| std::thread::panicking()) {
            let log = fs::read(node.path().join("log")).unwrap_or_default();
            let end = String::from_utf8_lossy(&log[log.len().saturating_sub(3000)..]);
            eprintln!("--- end of the log of {}\n{end}", node.file_name().display());
        }
        // `wait` closes the input.
        let _ = self.run.as_mut().map(Child::wait);
    }
}

/// Returns the root of the workspace.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the tests are in a workspace")
}

/// Returns a minimal system on which the programs of this machine run.
pub fn minimal() -> String {
    let own = fs::read_to_string("/etc/debian_version").unwrap_or_default();
    let release = ["11", "12"].into_iter().find(|release| own.starts_with(release));
    format!("debian-{}-minimal", release.unwrap_or("13"))
}

/// Returns the value of `vm` for a variant of `cloud-image.sh`, and builds its image once.
pub fn cloud_image(variant: &str) -> String {
    let image = root().join(format!("target/lab/{variant}.qcow2"));
    let status = Command::new(root().join("tests/tests/vm/cloud-image.sh"))
        .arg(variant)
        .arg(&image)
        .status();
    assert!(status.expect("the script starts").success());
    format!("{{image: {image:?}}}")
}
