//! A Docker engine on a host of the lab, for images only: it has no network for containers.

use std::{fs::File, path::PathBuf};

use super::{TIMEOUT, command::Output, host::Host, upstream::ExternalProcess, wait::eventually};

/// The engine of the distribution's `docker.io`. It runs until it is dropped.
pub struct Docker<'a> {
    host: &'a Host,
    dir: PathBuf,
    daemon: ExternalProcess,
}

impl<'a> Docker<'a> {
    /// Starts the engine, and waits until it answers. It may use the lab's registries.
    pub fn start(host: &'a Host) -> Self {
        let dir = Self::dir(host);
        // The mounts hide the containerd and the settings of this machine's own Docker.
        let script = format!(
            "mount -t tmpfs none /run; [ ! -d /etc/docker ] || mount -t tmpfs none /etc/docker
             mkdir -p {0}; exec /usr/sbin/dockerd --data-root {0}/data -H unix://{0}/sock \
             --bridge none --iptables=false --insecure-registry 10.99.0.0/24",
            dir.display()
        );
        let log = File::create(dir.with_extension("log")).expect("the log can be written");
        let daemon = host.command(&["unshare", "-m", "sh", "-ec", &script]).stderr(log).spawn();
        let docker = Self { host, dir, daemon: ExternalProcess(daemon.expect("unshare runs")) };
        eventually("Docker answers", 2 * TIMEOUT, || docker.run(&["version"]).text());
        docker
    }

    /// Returns the directory of a host's engine.
    pub fn dir(host: &Host) -> PathBuf {
        host.state_dir().with_file_name("docker")
    }

    /// Runs `docker ARGS`.
    pub fn run(&self, args: &[&str]) -> Output {
        let dir = self.dir.display().to_string();
        let socket = format!("unix://{dir}/sock");
        self.host.run(&[&["/usr/bin/docker", "--config", &dir, "-H", &socket], args].concat())
    }

    /// Returns the process ID of the engine.
    pub fn pid(&self) -> u32 {
        self.daemon.0.id()
    }
}
