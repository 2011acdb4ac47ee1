//! `weft network plugin ...`

use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum PluginCommand {
    /// Act as a CNI plugin, for containerd, Nomad and others
    Cni(InstallFlag),
    /// Act as a netavark plugin, for Podman
    Netavark(NetavarkArgs),
    /// Serve a network driver for Docker
    Docker(DockerArgs),
}

#[derive(Debug, Args)]
pub struct InstallFlag {
    /// Install the plugin, under the name weft, in the runtime's plugin directory
    #[arg(long, value_name = "DIR")]
    pub install: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct NetavarkArgs {
    #[command(flatten)]
    pub flag: InstallFlag,
    /// Operation: info, create, setup or teardown
    #[arg(default_value = "info")]
    pub operation: String,
    /// Network namespace of the container
    pub netns: Option<String>,
}

#[derive(Debug, Args)]
pub struct DockerArgs {
    /// Socket to listen on; Docker names the driver after it
    #[arg(long, value_name = "PATH", default_value = "/run/docker/plugins/weft.sock")]
    pub socket: PathBuf,
    /// Socket of Docker's API, to look up the names of containers
    #[arg(long, value_name = "PATH", default_value = "/run/docker.sock")]
    pub docker_socket: PathBuf,
    /// Directory for the options of Docker's networks
    #[arg(long, value_name = "DIR", default_value = "/var/lib/weft-docker-plugin")]
    pub state_dir: PathBuf,
}
