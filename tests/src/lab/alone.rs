//! Hosts without a cluster, for containers of `weft run`, and checks for what these containers
//! leave behind.

use std::{fs, path::Path};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::{Lab, TIMEOUT, command::Output, container::Container, host::Host, wait::eventually};

/// Process name of the program that owns a container.
const HOLDER: &str = "weft-shim";

impl Lab {
    /// Creates a lab of `count` hosts without a cluster, and starts the daemon of host 1.
    pub fn alone(name: &str, count: usize) -> Self {
        let lab = Self::new(name, count);
        lab.host(1).start();
        lab
    }

    /// Runs `weft run -d --name NAME FLAGS IMAGE COMMAND` on host 1, which must succeed.
    #[track_caller]
    pub fn run(&self, name: &str, flags: &[&str], command: &[&str]) -> Container<'_> {
        let first = ["-d", "--name", name, "-h", name, "--stop-timeout", "1"];
        self.try_run(&[&first, flags].concat(), command).ok();
        self.host(1).container_named(name)
    }

    /// Runs a container in the network namespace of another one, whose host name it shares.
    #[track_caller]
    pub fn run_joined(&self, name: &str, other: &str, command: &[&str]) -> Container<'_> {
        let network = format!("container:{other}");
        self.try_run(&["-d", "--name", name, "--network", &network], command).ok();
        self.host(1).container_named(name)
    }

    /// Runs `weft run FLAGS IMAGE COMMAND` on host 1.
    pub fn try_run(&self, flags: &[&str], command: &[&str]) -> Output {
        let image = self.image();
        self.host(1).weft(&[&["run"], flags, &[&image], command].concat())
    }
}

impl Host {
    /// Returns the status of a container in `weft ps -a`, or an empty string if there is none.
    pub fn status(&self, name: &str) -> Result<String, String> {
        let list = self.weft(&["ps", "-a", "--format", "{{.Names}} {{.Status}}"]).text()?;
        let line = list.lines().find_map(|line| line.strip_prefix(&format!("{name} ")));
        Ok(line.unwrap_or_default().to_owned())
    }

    /// Waits until the status of a container starts with `status`.
    #[track_caller]
    pub fn comes_to(&self, name: &str, status: &str) {
        eventually(&format!("{name} is {status}"), TIMEOUT, || {
            let now = self.status(name)?;
            if now.starts_with(status) { Ok(()) } else { Err(format!("status {now:?}")) }
        });
    }

    /// Returns the processes, cgroups, mounts and files of containers. Without containers the list
    /// is empty. Network objects are not included.
    pub fn left_of_containers(&self) -> Vec<String> {
        let mut left = self.container_cgroups();
        for below in ["containers", "shared-layers", "staged", "local/etc", "local/netns"] {
            left.extend(entries(&self.state_dir().join(below)));
        }
        left.extend(entries(&self.run_dir().join("containers")));
        let command = |pid: &i32| fs::read_to_string(format!("/proc/{pid}/comm"));
        let holders = self.processes().into_iter();
        let holders = holders.filter(|pid| command(pid).is_ok_and(|comm| comm.trim() == HOLDER));
        left.extend(holders.map(|pid| format!("process {pid}")));
        let own = format!("/proc/{}/mountinfo", self.holder());
        let mounts = fs::read_to_string(own).unwrap_or_default();
        let ours = [self.run_dir(), self.state_dir()].map(|dir| dir.display().to_string());
        let ours = |line: &&str| ours.iter().any(|dir| line.contains(dir));
        left.extend(mounts.lines().filter(ours).map(|line| format!("mount {line}")));
        left
    }

    /// Waits until containers have left nothing behind.
    #[track_caller]
    pub fn has_nothing_left(&self, after: &str) {
        eventually(&format!("containers leave nothing behind after {after}"), TIMEOUT, || {
            let left = self.left_of_containers();
            if left.is_empty() { Ok(()) } else { Err(format!("{left:#?}")) }
        });
    }

    /// Simulates a power failure: kills all processes, and removes the run directory, network
    /// devices and firewall rules. The state directory stays.
    pub fn lose_power(&self) {
        if !self.has_died() {
            self.kill9();
        }
        eventually("all processes have ended", TIMEOUT, || {
            let holder = self.holder().cast_signed();
            let left: Vec<i32> =
                self.processes().into_iter().filter(|pid| *pid != holder).collect();
            for pid in &left {
                // The process may have ended by itself.
                let _ = kill(Pid::from_raw(*pid), Signal::SIGKILL);
            }
            if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
        });
        // An orderly shutdown has removed it already.
        if self.run_dir().exists() {
            fs::remove_dir_all(self.run_dir()).expect("the run directory can be removed");
        }
        self.sh("for link in $(ls /sys/class/net); do \
               case $link in lo|eth0) ;; *) ip link del $link 2>/dev/null || true;; esac; \
             done; nft flush ruleset")
            .ok();
    }
}

fn entries(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path().display().to_string()).collect()
}
