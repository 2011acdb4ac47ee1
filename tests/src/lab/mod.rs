//! Lab of one test: its directory, switch and hosts.

mod alone;
pub mod command;
pub mod container;
mod disk;
pub mod docker;
mod faults;
mod firewall;
pub mod host;
mod laptop;
mod namespaces;
pub mod netns;
pub mod pebble;
mod plugin;
mod query;
pub mod registry;
pub(crate) mod request;
mod rootfs;
pub mod servers;
mod shop;
pub mod site;
pub mod snapshot;
mod switch;
pub mod teardown;
mod upstream;
mod vpn;
pub mod wait;
pub mod webhook;

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use host::Host;
use namespaces::{Namespaces, helper};
use weft_lab::{Cgroups, Directory, Guardian};

/// Timeout for the cluster to complete an operation on a busy machine. It is no guarantee of the
/// product: tests that check a time limit state their own.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// Stop timeout of tasks, in tests that do not check it.
const STOP_TIMEOUT: &str = "500ms";
/// Number of lines from each daemon's log that a failed test prints.
const LOG_LINES: usize = 40;
/// Parent of the lab's directory. `TMPDIR` is ignored, because the path of a Unix socket is limited
/// to 108 bytes.
const PARENT_DIR: &str = "/tmp";

/// Hosts of one test. Dropping the lab ends all their processes.
pub struct Lab {
    hosts: Vec<Host>,
    switch: Namespaces,
    name: String,
    dir: PathBuf,
    cgroups: Cgroups,
    directory: Directory,
    /// Removes the lab, also if the test is killed.
    guardian: Option<Guardian>,
}

impl Lab {
    /// Creates hosts 1 to `count` with the addresses 10.99.0.N and fd99::N, without starting their
    /// daemons.
    pub fn new(name: &str, count: usize) -> Self {
        let dir = tempfile::Builder::new()
            .prefix("wl.")
            .rand_bytes(6)
            .tempdir_in(PARENT_DIR)
            .expect("the lab's directory can be created")
            .keep();
        let directory = Directory::open(dir.clone()).ok().flatten().expect("an empty directory");
        let guardian = Some(Guardian::start(&helper(), &directory).expect("the helper is built"));
        let cgroups = directory.mark().and_then(Cgroups::create).expect("the tests run as root");
        let switch = Namespaces::new("switch", &dir, cgroups.child("switch"));
        switch::create(&switch).expect("the switch can be created");
        let hosts = (1..=count).map(|n| Host::new(n, &dir, &switch, &cgroups)).collect();
        Self { hosts, switch, name: name.to_owned(), dir, cgroups, directory, guardian }
    }

    /// Like [`Self::new`], and starts all daemons.
    pub fn started(name: &str, count: usize) -> Self {
        let lab = Self::new(name, count);
        lab.start_all();
        lab
    }

    /// Creates a cluster: hosts 1 to `managers` are managers, and the next `workers` hosts are
    /// workers.
    pub fn cluster(name: &str, managers: usize, workers: usize) -> Self {
        let lab = Self::started(name, managers + workers);
        lab.found(managers, workers);
        lab
    }

    /// Like [`Self::cluster`], for a test that depends on the timers of a release build.
    pub fn cluster_with_real_timers(name: &str, managers: usize, workers: usize) -> Self {
        let lab = Self::new(name, managers + workers);
        lab.hosts().for_each(Host::use_real_timers);
        lab.start_all();
        lab.found(managers, workers);
        lab
    }

    fn start_all(&self) {
        self.hosts().for_each(|host| host.start_with(&[]));
        self.hosts().for_each(Host::wait_until_ready);
    }

    /// Creates a cluster of hosts whose daemons are running.
    pub fn found(&self, managers: usize, workers: usize) {
        self.host(1).weft(&["cluster", "init", "--advertise-addr", &self.host(1).ip()]).ok();
        for n in 2..=managers {
            self.join(n, "manager");
            let inspect = ["node", "inspect", "--format", "{{.ManagerStatus.Voter}}"];
            let voter = self.host(1).weft(&[&inspect[..], &[&self.host(n).name()]].concat()).ok();
            assert_eq!(voter, "true", "manager {n} has no vote after joining");
        }
        for n in managers + 1..=managers + workers {
            self.join(n, "worker");
        }
        self.nodes_ready(managers + workers);
    }

    /// Joins host `n` to the cluster of host 1, with the join token of `role`.
    pub fn join(&self, n: usize, role: &str) {
        let token = self.token(role);
        self.host(n)
            .weft(&["cluster", "join", "--token", &token, &format!("{}:2377", self.host(1).ip())])
            .ok();
    }

    /// Returns the join token of a role from host 1.
    pub fn token(&self, role: &str) -> String {
        self.host(1).weft(&["cluster", "join-token", "-q", role]).ok()
    }

    /// Waits until host 1 reports `count` ready nodes.
    pub fn nodes_ready(&self, count: usize) {
        wait::eventually("all nodes are ready", TIMEOUT, || {
            let list = self.host(1).weft(&["node", "ls", "--format", "{{.Status}}"]);
            let text = list.text()?;
            let ready = text.lines().filter(|line| line.eq_ignore_ascii_case("ready")).count();
            if ready == count {
                Ok(())
            } else {
                Err(format!("{ready} of {count} nodes are ready: {text}"))
            }
        });
    }

    /// Creates more hosts on the same switch, numbered from `first`, without starting their
    /// daemons.
    pub fn more_hosts(&self, first: usize, count: usize) -> Vec<Host> {
        let numbers = first..first + count;
        numbers.map(|n| Host::new(n, &self.dir, &self.switch, &self.cgroups)).collect()
    }

    /// Creates host `n` in a user namespace with a map of IDs such as `0 100000 65536`, without
    /// starting its daemon.
    pub fn unprivileged_host(&self, n: usize, map: &str) -> Host {
        Host::unprivileged(n, &self.dir, &self.switch, &self.cgroups, map)
    }

    /// Returns host `n`, counted from 1.
    pub fn host(&self, n: usize) -> &Host {
        &self.hosts[n - 1]
    }

    pub fn hosts(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter()
    }

    /// Runs a shell command in the namespace of the switch, which represents the external network.
    pub fn outside(&self, script: &str) -> command::Output {
        self.switch.run(&["sh", "-c", script], &[])
    }

    /// Returns the ID of the process that holds the namespaces of the switch.
    pub fn outside_pid(&self) -> u32 {
        self.switch.pid()
    }

    /// Returns the image of the lab, which contains busybox, `peer` and `canary`.
    pub fn image(&self) -> String {
        format!("rootfs:{}", rootfs::make(&self.dir).display())
    }

    /// Adds a program of this machine to the lab's image, and returns the image's directory.
    pub fn add_program(&self, path: &str, name: &str) -> PathBuf {
        let root = rootfs::make(&self.dir);
        rootfs::install(path.as_ref(), &root, name);
        root
    }

    /// Creates an overlay network with this subnet, on host 1.
    pub fn network(&self, name: &str, subnet: &str) {
        self.host(1).weft(&["network", "create", "-d", "overlay", "--subnet", subnet, name]).ok();
    }

    /// Returns the number of the leader's host, as reported by host `from`.
    pub fn leader(&self, from: usize) -> Result<usize, String> {
        let list = self
            .host(from)
            .weft(&["node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}"])
            .text()?;
        let line = list.lines().find(|line| line.ends_with("Leader")).ok_or(list.clone())?;
        let name = line.split(' ').next().unwrap_or_default();
        name.trim_start_matches('n').parse().map_err(|_| list)
    }

    /// Creates a service of `peer serve 80` on host 1 and waits until it runs. `flags` precede the
    /// image.
    pub fn serve(&self, name: &str, flags: &[&str]) {
        self.service(name, flags, &["peer", "serve", "80"]);
    }

    /// Creates a service on host 1 and waits until it runs.
    pub fn service(&self, name: &str, flags: &[&str], command: &[&str]) {
        let image = self.image();
        // The first process of a container ignores signals without a handler, including SIGTERM.
        let mut args =
            vec!["service", "create", "--name", name, "--stop-grace-period", STOP_TIMEOUT];
        args.extend(flags);
        args.push(&image);
        args.extend(command);
        let output = self.host(1).weft(&args);
        assert!(
            output.stderr.contains("verify: Service converged")
                || output.stdout.contains("verify: Service converged"),
            "{output}"
        );
        output.ok();
    }

    /// Creates a global service as a source of requests, and returns its containers in the order of
    /// the hosts.
    pub fn clients(&self, network: &str) -> Vec<container::Container<'_>> {
        let name = format!("clients-{network}");
        self.service(&name, &["--mode", "global", "--network", network], &["sleep", "1000000"]);
        self.hosts().map(|host| host.container(&name)).collect()
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    fn print_logs(&self) {
        eprintln!("lab {}: last lines of the daemon logs:", self.name);
        for host in &self.hosts {
            let text = fs::read_to_string(host.log()).unwrap_or_default();
            let lines: Vec<&str> = text.lines().collect();
            eprintln!("--- {} ({} lines)", host.name(), lines.len());
            for line in &lines[lines.len().saturating_sub(LOG_LINES)..] {
                eprintln!("{line}");
            }
        }
        self.keep_logs();
    }

    /// Copies the logs of the daemons to the directory that `WEFT_LAB_LOGS` names, if it is set.
    pub fn keep_logs(&self) {
        if let Some(kept) = std::env::var_os("WEFT_LAB_LOGS") {
            let kept = PathBuf::from(kept).join(&self.name);
            let _ = fs::create_dir_all(&kept);
            for host in &self.hosts {
                let _ = fs::copy(host.log(), kept.join(format!("{}.log", host.name())));
            }
        }
    }

    fn panics(&self) -> Vec<String> {
        let mut found = Vec::new();
        for host in &self.hosts {
            let text = fs::read_to_string(host.log()).unwrap_or_default();
            found.extend(
                text.lines()
                    .filter(|line| line.contains("panicked at"))
                    .map(|line| format!("{}: {line}", host.name())),
            );
        }
        found
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        let failing = std::thread::panicking();
        let panics = self.panics();
        if failing || !panics.is_empty() {
            self.print_logs();
        }
        let ended = self.guardian.take().map_or(Ok(()), Guardian::end);
        // If the guardian has failed, a second attempt tells why.
        let removed = ended.and_then(|()| self.directory.remove());
        if !failing {
            assert!(panics.is_empty(), "panics of daemons: {panics:#?}");
            assert!(removed.is_ok(), "lab not cleaned up: {removed:?}");
        }
    }
}
