//! The namespaces of `weft_lab` for tests: failures panic, and the namespaces end with the value.

use std::{
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use weft_lab::{Cgroups, Helper, Mount, Setup};

use super::command::{Output, built};

/// The plugins of this machine, which a daemon would activate.
const PLUGINS: [&str; 3] =
    ["/run/docker/plugins", "/etc/docker/plugins", "/usr/lib/docker/plugins"];

pub(super) fn helper() -> Helper {
    Helper(built("weft-lab-helper"))
}

pub struct Namespaces {
    outer: weft_lab::Namespaces,
    holder: Child,
    /// The holder of namespaces inside these that belong to a user namespace.
    unprivileged: Option<Child>,
    /// Takes the contexts and keys that commands save.
    home: PathBuf,
}

impl Namespaces {
    /// Creates the namespaces with a separate, empty `/etc/resolv.conf`, which is a file below
    /// `dir`.
    pub fn new(name: &str, dir: &Path, cgroups: Cgroups) -> Self {
        let from = dir.join(format!("{name}.resolv.conf"));
        std::fs::write(&from, "").expect("the lab's directory can be written");
        let mut mounts = Vec::from(PLUGINS.map(|dir| Mount::Empty(dir.into())));
        mounts.push(Mount::Bind { from, to: "/etc/resolv.conf".into() });
        let (setup, cgroups) = (Setup { mounts, ..Setup::default() }, cgroups.create());
        let made = cgroups.and_then(|it| weft_lab::Namespaces::create(&helper(), it, &setup));
        let (outer, holder) = made.expect("the tests run as root");
        Self { outer, holder, unprivileged: None, home: dir.to_owned() }
    }

    /// Moves to new namespaces inside these, in a user namespace with a map of IDs such as
    /// `0 100000 65536`.
    pub fn unprivileged(mut self, map: &str) -> Self {
        let script = "echo ready; exec sleep infinity";
        let mut holder =
            self.command(&["unshare", "--user", "--net", "--mount", "sh", "-c", script]);
        let mut holder = holder.stdout(Stdio::piped()).spawn().expect("unshare can be started");
        let out = holder.stdout.take().expect("the output is a pipe");
        BufReader::new(out).read_line(&mut String::new()).expect("the output can be read");
        self.unprivileged = Some(holder);
        for file in ["uid_map", "gid_map"] {
            std::fs::write(format!("/proc/{}/{file}", self.pid()), map).expect("a user namespace");
        }
        self.sh("ip link set lo up");
        self
    }

    /// Returns the ID of the process that holds the namespaces.
    pub fn pid(&self) -> u32 {
        self.unprivileged.as_ref().unwrap_or(&self.holder).id()
    }

    /// Returns a command that will run in these namespaces and cgroups.
    pub fn command(&self, argv: &[&str]) -> Command {
        let pid = self.pid().to_string();
        let inner = ["nsenter", "-t", &pid, "-n", "-m", "-U", "--"];
        let first: &[&str] = if self.unprivileged.is_some() { &inner } else { &[] };
        let mut command = self.outer.command(Path::new("/"), &[first, argv].concat());
        command.stdin(Stdio::null()).env("HOME", &self.home).env_remove("XDG_CONFIG_HOME");
        command
    }

    pub fn run(&self, argv: &[&str], env: &[(&str, &str)]) -> Output {
        Output::of(self.command(argv).envs(env.iter().copied()), argv)
    }

    /// Runs a shell script in the namespaces, which must succeed, and returns its output.
    pub fn sh(&self, script: &str) -> String {
        self.run(&["sh", "-ec", script], &[]).ok()
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        for holder in self.unprivileged.iter_mut().chain([&mut self.holder]) {
            let _ = holder.kill();
            let _ = holder.wait();
        }
    }
}
