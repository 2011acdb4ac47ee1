//! Processes that hold DNS sockets in external network namespaces: shims without a container.
//! Queries wait in the sockets while no daemon runs. One more holds the published ports of services.

use std::{
    collections::BTreeSet,
    ffi::{OsStr, OsString},
    fs,
    os::{
        fd::OwnedFd,
        unix::fs::{DirBuilderExt as _, MetadataExt as _},
    },
    path::{Path, PathBuf},
    sync::Arc,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::{
    ContainerId, DnsSockets, Error, HostPort,
    cgroup::Parents,
    layout::Layout,
    pid, publish,
    shim::{self, Shim},
};

/// Prefix of a namespace path that tells the shim to only hold the namespace.
const HOLD: &str = "hold:";
/// The same for the namespace of a router.
const ROUTER: &str = "router:";
/// Directory of all holders, below the run directory and the state directory.
const DIRECTORY: &str = "attachments";

/// Starts, finds and stops the holders. Cheap to clone.
#[derive(Clone)]
pub struct Holders {
    run_dir: PathBuf,
    state_dir: PathBuf,
    program: Arc<OwnedFd>,
    cgroups: Parents,
}

impl Holders {
    /// Keeps sockets below `run_dir` and status files below `state_dir`.
    pub fn new(run_dir: &Path, state_dir: &Path) -> Result<Self, Error> {
        Ok(Self {
            run_dir: run_dir.join(DIRECTORY),
            state_dir: state_dir.join(DIRECTORY),
            program: Arc::new(shim::program()?),
            cgroups: Parents::detect(run_dir),
        })
    }

    fn layout(&self, id: &ContainerId) -> Layout {
        Layout { run: self.run_dir.join(id.as_str()), state: self.state_dir.join(id.as_str()) }
    }

    /// Returns the sockets of a running holder.
    pub async fn find(&self, id: &ContainerId) -> Result<DnsSockets, Error> {
        Shim::connect(id, &self.layout(id)).await?.dns().await
    }

    /// Returns the sockets in the namespace at `netns`, starting a holder if none runs.
    pub async fn ensure(&self, id: &ContainerId, netns: &Path) -> Result<DnsSockets, Error> {
        self.ensure_as(HOLD, id, netns).await
    }

    /// Like [`Self::ensure`], with sockets on port 53 of all addresses.
    pub async fn ensure_in_router(
        &self,
        id: &ContainerId,
        netns: &Path,
    ) -> Result<DnsSockets, Error> {
        self.ensure_as(ROUTER, id, netns).await
    }

    async fn ensure_as(
        &self,
        mode: &'static str,
        id: &ContainerId,
        netns: &Path,
    ) -> Result<DnsSockets, Error> {
        if let Ok(found) = self.find(id).await {
            return Ok(found);
        }
        let mut net = OsString::from(mode);
        net.push(netns);
        self.spawn(id, net).await?;
        self.find(id).await
    }

    /// Lets a holder in the host's namespace own these ports, and returns those that are in use.
    pub async fn publish(
        &self,
        id: &ContainerId,
        wanted: &[HostPort],
    ) -> Result<Vec<HostPort>, Error> {
        let layout = self.layout(id);
        if Shim::connect(id, &layout).await.is_err() {
            self.spawn(id, "host".into()).await?;
        }
        publish::publish_available(&mut Shim::connect(id, &layout).await?, wanted).await
    }

    /// Returns whether a holder has been started and not ended.
    pub fn exists(&self, id: &ContainerId) -> bool {
        self.layout(id).state.exists()
    }

    async fn spawn(&self, id: &ContainerId, net: OsString) -> Result<(), Error> {
        let (own, id) = (self.clone(), id.clone());
        let started = tokio::task::spawn_blocking(move || own.start(&id, &net)).await;
        started.map_err(|error| Error::Os {
            what: "blocking task failed",
            source: std::io::Error::other(error),
        })?
    }

    fn start(&self, id: &ContainerId, net: &OsStr) -> Result<(), Error> {
        // A holder whose daemon died during the start would keep the namespace alive.
        self.clear(id);
        let layout = self.layout(id);
        for directory in [&layout.run, &layout.state] {
            let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(directory);
            made.map_err(Error::io("cannot create directory", directory))?;
        }
        shim::start_in(&self.program, id, &layout, net, &[], &self.cgroups)
    }

    /// Stops a holder, if there is one, and removes its files.
    pub async fn end(&self, id: &ContainerId) {
        if let Ok(mut shim) = Shim::connect(id, &self.layout(id)).await {
            // A shim that does not answer is killed below.
            let _ = shim.shutdown().await;
        }
        let (own, id) = (self.clone(), id.clone());
        // Fails only after a panic; the files are then removed by the next start.
        let _ = tokio::task::spawn_blocking(move || own.clear(&id)).await;
    }

    /// Stops all holders of any daemon with these directories.
    pub async fn end_all(&self) {
        let names =
            [&self.run_dir, &self.state_dir].into_iter().filter_map(|dir| fs::read_dir(dir).ok());
        let names =
            names.flatten().flatten().map(|entry| entry.file_name().to_string_lossy().into_owned());
        let ids: BTreeSet<ContainerId> =
            names.filter_map(|name| ContainerId::new(name).ok()).collect();
        for id in &ids {
            self.end(id).await;
        }
    }

    fn clear(&self, id: &ContainerId) {
        let layout = self.layout(id);
        for pid in processes(id, &layout.run) {
            // It may have exited already.
            let _ = kill(pid, Signal::SIGKILL);
        }
        let report = pid::saved_status(&layout);
        // Missing directories are fine, and remaining ones are overwritten.
        let _ = fs::remove_dir_all(&layout.run);
        let _ = fs::remove_dir_all(&layout.state);
        self.cgroups.remove_unused(report.map(|report| report.status.shim_pid));
    }
}

/// Returns the shims with this ID and run directory, found by their command lines.
fn processes(id: &ContainerId, run: &Path) -> Vec<Pid> {
    let text = run.to_string_lossy();
    let words = [shim::NAME, id.as_str(), &text];
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    let pids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid: &i32| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let found = line.split(|byte| *byte == 0).take(words.len());
        found.eq(words.iter().map(|word| word.as_bytes())) && sees_the_same(*pid, run)
    })
    .map(Pid::from_raw)
    .collect()
}

/// Returns whether a path leads a process to the same place as this one. The shims of another
/// daemon may have the same path in another mount namespace.
fn sees_the_same(pid: i32, path: &Path) -> bool {
    let identity = |root: &str, path: &Path| {
        let metadata = fs::metadata(Path::new(root).join(path.strip_prefix("/").ok()?)).ok()?;
        Some((metadata.dev(), metadata.ino()))
    };
    let own = path.ancestors().find_map(|path| Some((path, identity("/", path)?)));
    own.is_none_or(|(path, own)| identity(&format!("/proc/{pid}/root"), path) == Some(own))
}
