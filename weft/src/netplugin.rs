//! `weft network plugin ...`

use weft_cli::{
    args::plugin::{DockerArgs, InstallFlag, NetavarkArgs, PluginCommand},
    error::CliError,
};
use weft_client::Connection;
use weft_netplugin::{cni, docker, netavark, program};

pub async fn run(connection: &Connection, command: PluginCommand) -> Result<(), CliError> {
    let answer = match command {
        PluginCommand::Cni(InstallFlag { install: Some(directory) }) => {
            return Ok(program::install(&directory, "cni", connection)?);
        }
        PluginCommand::Cni(_) => cni::run(connection).await,
        PluginCommand::Netavark(NetavarkArgs { flag, operation, netns }) => match flag.install {
            Some(directory) => return Ok(program::install(&directory, "netavark", connection)?),
            None => netavark::run(connection, &operation, netns.as_deref()).await,
        },
        PluginCommand::Docker(DockerArgs { socket, docker_socket, state_dir }) => {
            let paths = docker::Paths { socket, docker_socket, state_dir };
            return Ok(docker::serve(connection, &paths).await?);
        }
    };
    program::print(&answer)?;
    answer.map(drop).map_err(|_| CliError::Reported)
}
