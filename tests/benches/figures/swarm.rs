//! Docker Swarm as the peer: an engine of Debian unstable's `docker.io` on each host of a lab.
//!
//! Services are reached by the addresses of their tasks, because virtual addresses need IPVS, which
//! the kernel may lack. Images are not looked up, because there is no registry.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use weft_tests::{Lab, eventually};

use crate::{
    cluster::{Cluster, PATIENCE, home, processes, spawn_logged},
    image,
};

/// Image name with an unreachable registry, so that nothing is ever pulled.
const IMAGE: &str = "127.0.0.1:1/bench:1";
/// Mount point of the cgroup hierarchies.
const CGROUPS: &str = "/sys/fs/cgroup";

/// Engines on the hosts of a lab.
pub struct Swarm {
    daemons: RefCell<BTreeMap<usize, Child>>,
    lab: Lab,
    // Dropped after the lab: the cgroups are empty only when the containers have ended.
    parents: Parents,
}

impl Swarm {
    /// Creates a swarm. Hosts 1 to `managers` are managers, the others workers.
    pub fn new(name: &str, managers: usize, workers: usize) -> Self {
        let swarm = Self::started(name, managers + workers);
        let first = swarm.lab.host(1).ip();
        swarm.cli(1, &["swarm", "init", "--advertise-addr", &first]).ok();
        for host in 2..=managers + workers {
            let role = if host <= managers { "manager" } else { "worker" };
            let token = swarm.cli(1, &["swarm", "join-token", "-q", role]).ok();
            let (own, target) = (swarm.lab.host(host).ip(), format!("{first}:2377"));
            let join = ["swarm", "join", "--advertise-addr", &own, "--token", &token, &target];
            swarm.cli(host, &join).ok();
        }
        swarm
    }

    /// Starts an engine on each host, without a swarm.
    pub fn started(name: &str, hosts: usize) -> Self {
        let lab = Lab::new(name, hosts);
        let root = image::make(&lab);
        let id = lab
            .dir()
            .file_name()
            .expect("the directory of the lab has a name")
            .to_string_lossy()
            .into_owned();
        let swarm = Self { daemons: RefCell::default(), lab, parents: Parents(id) };
        for host in 1..=hosts {
            // No server listens at this address, so that queries for names that do not exist yet
            // fail at once.
            swarm.lab.host(host).resolvers("nameserver 10.99.0.254\n");
            let child = swarm.engine(host);
            swarm.daemons.borrow_mut().insert(host, child);
        }
        for host in 1..=hosts {
            eventually("the engine responds", PATIENCE, || swarm.cli(host, &["info"]).text());
            swarm.import(host, &root);
        }
        swarm
    }

    fn socket(&self, host: usize) -> String {
        let home = home(&self.lab, self.lab.host(host));
        format!("unix://{}", home.join("sock").display())
    }

    fn engine(&self, number: usize) -> Child {
        let host = self.lab.host(number);
        let dir = home(&self.lab, host);
        let [data, exec, pid] =
            ["data", "exec", "pid"].map(|name| dir.join(name).display().to_string());
        let (socket, parent) = (self.socket(number), format!("/{}", self.parents.name(number)));
        let (programs, inherited) = (programs(), std::env::var("PATH").unwrap_or_default());
        let path = format!("PATH={programs}/sbin:{programs}/bin:{inherited}");
        let argv = [
            "env",
            &path,
            "dockerd",
            "--data-root",
            &data,
            "--exec-root",
            &exec,
            "--pidfile",
            &pid,
            "-H",
            &socket,
            "--cgroup-parent",
            &parent,
        ];
        spawn_logged(host, &argv)
    }

    fn import(&self, host: usize, root: &Path) {
        let mut tar = Command::new("tar")
            .args(["-C".as_ref(), root.as_os_str(), "-c".as_ref(), ".".as_ref()])
            .stdout(Stdio::piped())
            .spawn()
            .expect("tar runs");
        let words = self.cli_prefix(host);
        let mut argv: Vec<&str> = words.iter().map(String::as_str).collect();
        argv.extend(["import", "-", IMAGE]);
        let status = Command::new(argv[0])
            .args(&argv[1..])
            .stdin(tar.stdout.take().expect("stdout is piped"))
            .stdout(Stdio::null())
            .status()
            .expect("docker runs");
        assert!(
            status.success() && tar.wait().expect("tar is a child process").success(),
            "importing the image failed: {status}"
        );
    }
}

impl Cluster for Swarm {
    fn lab(&self) -> &Lab {
        &self.lab
    }

    fn cli_prefix(&self, host: usize) -> Vec<String> {
        vec![format!("{}/bin/docker", programs()), "-H".to_owned(), self.socket(host)]
    }

    fn image(&self) -> String {
        IMAGE.to_owned()
    }

    fn filter(&self, service: &str) -> String {
        format!("label=com.docker.swarm.service.name={service}")
    }

    fn extra_flags(&self) -> &[&str] {
        &["--no-resolve-image"]
    }

    fn kill9(&self, host: usize) {
        let mut child = self.daemons.borrow_mut().remove(&host).expect("the engine runs");
        child.kill().expect("the engine can be killed");
        child.wait().expect("the engine is a child process");
    }

    fn daemons(&self, host: usize) -> Vec<i32> {
        let home = home(&self.lab, self.lab.host(host)).display().to_string();
        let mut found = processes(&self.lab, "dockerd", &home);
        found.extend(processes(&self.lab, "containerd", &home));
        found
    }

    fn shims(&self) -> Vec<i32> {
        processes(&self.lab, "containerd-shim-runc-v2", "")
    }
}

/// Returns the place to which `deploy/bench.sh` unpacks the engine, its client and containerd.
fn programs() -> String {
    let path = image::built().with_file_name("peers").join("docker/usr");
    assert!(path.exists(), "{} is missing: use `make bench`", path.display());
    path.display().to_string()
}

/// Parent cgroups of the engines, which the engines do not remove.
struct Parents(String);

impl Parents {
    fn name(&self, host: usize) -> String {
        format!("{}.n{host}", self.0)
    }
}

impl Drop for Parents {
    fn drop(&mut self) {
        let prefix = format!("{}.n", self.0);
        let mut tops = vec![PathBuf::from(CGROUPS)];
        tops.extend(below(Path::new(CGROUPS)));
        for top in tops {
            let own = below(&top).into_iter().filter(|dir| {
                dir.file_name().is_some_and(|name| name.to_string_lossy().starts_with(&prefix))
            });
            own.for_each(|dir| clear(&dir));
        }
    }
}

fn below(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect()
}

/// Removes a cgroup and its children, except those in use.
fn clear(dir: &Path) {
    for inner in below(dir) {
        clear(&inner);
    }
    let _ = fs::remove_dir(dir);
}
