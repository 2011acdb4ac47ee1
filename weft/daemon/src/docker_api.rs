//! The sockets for Docker's clients.

use std::{
    fs,
    os::unix::fs::{FileTypeExt as _, chown},
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use nix::unistd::Group;
use tokio::{net::UnixListener, task::JoinSet};
use weft_docker_api::Access;
use weft_identity::bind_unix;
use weft_proto::vital;

use super::Settings;

/// Bound sockets. Clients wait until they are served.
pub struct Sockets {
    listeners: Vec<(UnixListener, Access)>,
    paths: Vec<PathBuf>,
    api: PathBuf,
}

impl Sockets {
    /// Creates the configured sockets. Must precede the start of containers, which may mount them.
    pub fn bind(settings: &Settings) -> anyhow::Result<Self> {
        let args = &settings.docker;
        let wanted = [
            ("--docker-socket", &args.docker_socket, &args.docker_group, Access::Full),
            (
                "--docker-read-socket",
                &args.docker_read_socket,
                &args.docker_read_group,
                Access::Read,
            ),
        ];
        let (mut listeners, mut paths) = (Vec::new(), Vec::new());
        for (flag, path, group, access) in wanted {
            let Some(path) = path else {
                anyhow::ensure!(group.is_none(), "a group for {flag} is set, but not its path");
                continue;
            };
            let path = path.strip_prefix("unix://").unwrap_or(path);
            let listener = bind(Path::new(path), group.as_deref(), &settings.run_dir);
            listeners.push((listener.with_context(|| format!("{flag} {path}"))?, access));
            paths.push(path.into());
        }
        Ok(Self { listeners, paths, api: settings.socket() })
    }

    /// Returns the paths of these sockets and of Weft's own.
    pub fn paths(&self) -> Vec<PathBuf> {
        self.paths.iter().chain([&self.api]).cloned().collect()
    }

    /// Serves the sockets until the result is dropped.
    pub fn serve(self) -> JoinSet<()> {
        let serve = |(listener, access)| weft_docker_api::serve(listener, self.api.clone(), access);
        self.listeners.into_iter().map(serve).map(|it| vital::endless("Docker API", it)).collect()
    }
}

fn bind(path: &Path, group: Option<&str>, run_dir: &Path) -> anyhow::Result<UnixListener> {
    anyhow::ensure!(path.is_absolute(), "expected an absolute path");
    let gid = group.map(group_id).transpose()?;
    // A container that has mounted the missing socket leaves an empty directory.
    if path.ends_with("docker.sock") && fs::remove_dir(path).is_ok() {
        tracing::info!(path = %path.display(), "removed an empty directory in place of the Docker socket");
    }
    let is_other = fs::symlink_metadata(path).is_ok_and(|found| !found.file_type().is_socket());
    anyhow::ensure!(!is_other, "the path exists and is not a socket");
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent).context("cannot create the directory")?;
    }
    let listener = bind_unix(path)?;
    chown(path, None, gid).context("cannot set the group")?;
    if gid.is_some() && path.starts_with(run_dir) {
        tracing::warn!(path = %path.display(), "Docker socket is in a directory that its group cannot enter");
    }
    Ok(listener)
}

fn group_id(name: &str) -> anyhow::Result<u32> {
    match Group::from_name(name) {
        Ok(Some(group)) => Ok(group.gid.as_raw()),
        _ => {
            name.parse().ok().with_context(|| format!("no group {name:?}: create it with groupadd"))
        }
    }
}
