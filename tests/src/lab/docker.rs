//! A Docker engine on a host of the lab.

use std::{fs::File, path::PathBuf};

use super::{TIMEOUT, command::Output, host::Host, upstream::ExternalProcess, wait::eventually};

/// The engine of the distribution's `docker.io`. It runs until it is dropped.
pub struct Docker<'a> {
    host: &'a Host,
    dir: PathBuf,
    daemon: ExternalProcess,
}

impl<'a> Docker<'a> {
    /// Starts the engine for images only, without a network for containers, and waits until it
    /// answers. It may use the lab's registries.
    pub fn start(host: &'a Host) -> Self {
        Self::start_with(host, "--bridge none --iptables=false")
    }

    /// Starts an engine that can run containers and join a swarm.
    pub fn start_with_network(host: &'a Host) -> Self {
        // With a relative parent, containers stay in the cgroups of the lab.
        Self::start_with(host, "--cgroup-parent docker")
    }

    fn start_with(host: &'a Host, flags: &str) -> Self {
        let dir = Self::dir(host);
        // The mounts hide the containerd and the settings of this machine's own Docker.
        let script = format!(
            "mount -t tmpfs none /run; [ ! -d /etc/docker ] || mount -t tmpfs none /etc/docker
             hostname {1}; mkdir -p {0}; exec /usr/sbin/dockerd --data-root {0}/data \
             -H unix://{0}/sock --insecure-registry 10.99.0.0/24 {flags}",
            dir.display(),
            host.name()
        );
        let log = File::create(dir.with_extension("log")).expect("the log can be written");
        let daemon = host.command(&["unshare", "-mu", "sh", "-ec", &script]).stderr(log).spawn();
        let docker = Self { host, dir, daemon: ExternalProcess(daemon.expect("unshare runs")) };
        eventually("Docker answers", 2 * TIMEOUT, || docker.run(&["version"]).text());
        docker
    }

    pub fn dir(host: &Host) -> PathBuf {
        host.state_dir().with_file_name("docker")
    }

    /// Returns the value of `DOCKER_HOST` for this engine.
    pub fn socket(&self) -> String {
        format!("unix://{}/sock", self.dir.display())
    }

    /// Runs `docker ARGS`.
    pub fn run(&self, args: &[&str]) -> Output {
        let (dir, socket) = (self.dir.display().to_string(), self.socket());
        self.host.run(&[&["/usr/bin/docker", "--config", &dir, "-H", &socket], args].concat())
    }

    pub fn pid(&self) -> u32 {
        self.daemon.0.id()
    }
}
