//! Asks the Docker of this machine where the volumes of a project are.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use serde_json::Value;
use tokio::process::Command;

use crate::stack_file::compose_name;

const PROJECT: &str = "com.docker.compose.project";
/// An engine that hangs must not stop a deployment to the cluster.
const PATIENCE: Duration = Duration::from_secs(15);

/// The containers of a project, as `docker inspect` shows them.
pub(super) struct Containers {
    project: String,
    all: Vec<Value>,
}

impl Containers {
    /// Finds none on a machine without Docker.
    pub(super) async fn of(project: &str) -> Self {
        let all = containers(&["--all", &format!("--filter=label={PROJECT}={project}")]).await;
        Self { project: project.to_owned(), all }
    }

    /// Returns the directory of the volume that a replica of a service has at `target`.
    pub(super) fn unnamed_volume(&self, service: &str, slot: u32, target: &str) -> Option<PathBuf> {
        let container = self.all.iter().find(|container| {
            let label = |name| {
                container["Config"]["Labels"][format!("com.docker.compose.{name}")]
                    .as_str()
                    .unwrap_or_default()
            };
            compose_name(&self.project, label("service")) == service
                && label("container-number").parse() == Ok(slot)
                && label("oneoff") != "True"
        })?;
        let mut mounts = container["Mounts"].as_array()?.iter();
        let mount = mounts.find(|mount| {
            mount["Type"] == "volume" && mount["Destination"] == target.trim_end_matches('/')
        })?;
        mount["Source"].as_str().map(PathBuf::from)
    }
}

/// Returns the name of a running container that belongs to the project, or writes one of the paths.
pub(super) async fn writer(project: &str, paths: &[&Path]) -> Option<String> {
    let writes = |mount: &Value| {
        let source = Path::new(mount["Source"].as_str().unwrap_or_default());
        mount["RW"] == true && paths.iter().any(|path| source.starts_with(path))
    };
    let found = containers(&[]).await.into_iter().find(|container| {
        container["Config"]["Labels"][PROJECT] == project
            || container["Mounts"].as_array().is_some_and(|mounts| mounts.iter().any(writes))
    })?;
    Some(found["Name"].as_str()?.trim_start_matches('/').to_owned())
}

async fn containers(flags: &[&str]) -> Vec<Value> {
    let ids = ask(&[&["ps", "--quiet"], flags].concat()).await.unwrap_or_default();
    if ids.is_empty() {
        return Vec::new();
    }
    let shown = ask(&Vec::from_iter(["inspect"].into_iter().chain(ids.lines()))).await;
    shown.and_then(|json| serde_json::from_str(&json).ok()).unwrap_or_default()
}

/// Returns the directory of a volume, unless its files are there only while it is mounted.
pub(super) async fn named_volume(name: &str) -> Option<PathBuf> {
    let shown: Value =
        serde_json::from_str(&ask(&["volume", "inspect", "--", name]).await?).ok()?;
    let volume = &shown[0];
    let is_plain = volume["Driver"] == "local" && volume["Options"]["device"].is_null();
    volume["Mountpoint"].as_str().filter(|_| is_plain).map(PathBuf::from)
}

async fn ask(args: &[&str]) -> Option<String> {
    let output = Command::new("docker").args(args).stdin(Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(PATIENCE, output).await.ok()?.ok()?;
    String::from_utf8(output.stdout).ok().filter(|_| output.status.success())
}
