//! Network and mount namespaces, held by a sleeping process.
//!
//! `ip netns exec` is not used to enter them, because it mounts a new /sys, which hides the
//! cgroups.

use std::{
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
};

use super::{cgroup::Cgroups, command::Output};

/// Hides the plugins of this machine, which a daemon would activate.
const HIDE_PLUGINS: &str = "for dir in /run /etc /usr/lib; do dir=$dir/docker/plugins; \
    [ ! -d $dir ] || mount -t tmpfs none $dir || exit; done;";

/// A network namespace and a mount namespace.
pub struct Namespaces {
    holder: Child,
    cgroups: Cgroups,
    /// Whether they belong to a user namespace of their own.
    is_unprivileged: bool,
}

impl Namespaces {
    /// Creates the namespaces with a separate, empty `/etc/resolv.conf`, which is a file below
    /// `dir`.
    pub fn new(name: &str, dir: &Path, cgroups: Cgroups) -> Self {
        let resolv = dir.join(format!("{name}.resolv.conf"));
        std::fs::write(&resolv, "").expect("the lab's directory can be written");
        // `mount` follows a symbolic link, whose target may not exist on a machine without DHCP.
        let script = format!(
            "{} {HIDE_PLUGINS} mount --bind {} /etc/resolv.conf && ip link set lo up && echo ready && exec sleep infinity",
            cgroups.join_script(),
            resolv.display(),
        );
        let mut holder = Command::new("unshare")
            .args(["--net", "--mount", "--propagation", "private", "sh", "-c", &script])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .expect("unshare (util-linux) can be started");
        let mut line = String::new();
        let out = holder.stdout.take().expect("the output is a pipe");
        BufReader::new(out).read_line(&mut line).expect("the output can be read");
        assert_eq!(line.trim(), "ready", "cannot create namespaces: run the tests as root");
        Self { holder, cgroups, is_unprivileged: false }
    }

    /// Creates namespaces inside these, in a user namespace with a map of IDs such as
    /// `0 100000 65536`.
    pub fn unprivileged(&self, map: &str) -> Self {
        let script = "echo ready; exec sleep infinity";
        let mut holder =
            self.command(&["unshare", "--user", "--net", "--mount", "sh", "-c", script]);
        let mut holder = holder.stdout(Stdio::piped()).spawn().expect("unshare can be started");
        let out = holder.stdout.take().expect("the output is a pipe");
        BufReader::new(out).read_line(&mut String::new()).expect("the output can be read");
        let inner = Self { holder, cgroups: self.cgroups.clone(), is_unprivileged: true };
        for file in ["uid_map", "gid_map"] {
            std::fs::write(format!("/proc/{}/{file}", inner.pid()), map).expect("a user namespace");
        }
        inner.sh("ip link set lo up");
        inner
    }

    /// Returns the ID of the process that holds the namespaces.
    pub fn pid(&self) -> u32 {
        self.holder.id()
    }

    /// Returns a command that will run in these namespaces and cgroups.
    pub fn command(&self, argv: &[&str]) -> Command {
        let mut command = Command::new("sh");
        command
            .arg("-c")
            .arg(format!(
                "{} exec nsenter -t {} -n -m {} -- \"$@\"",
                self.cgroups.join_script(),
                self.pid(),
                if self.is_unprivileged { "-U" } else { "" }
            ))
            .arg("sh")
            .args(argv)
            .stdin(Stdio::null());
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
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}
