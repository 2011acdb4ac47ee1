//! Paths of a container. The run directory is lost on reboot, the state directory is kept.

use std::path::{Path, PathBuf};

use super::ContainerId;

/// The two directories of a container.
#[derive(Clone, Debug)]
pub struct Layout {
    /// `RUN/containers/ID`: the shim's socket, the bundle, the runtime library's files.
    pub run: PathBuf,
    /// `STATE/containers/ID`: configuration, status, log, writable layer, files for /etc.
    pub state: PathBuf,
}

impl Layout {
    pub fn new(run_root: &Path, state_root: &Path, id: &ContainerId) -> Self {
        Self {
            run: containers(run_root).join(id.as_str()),
            state: containers(state_root).join(id.as_str()),
        }
    }

    pub fn node_state(&self) -> &Path {
        // `new` has added two components.
        self.state.parent().and_then(Path::parent).unwrap_or(&self.state)
    }

    /// Returns the directories of another container of this node.
    pub fn sibling(&self, id: &str) -> Self {
        Self { run: self.run.with_file_name(id), state: self.state.with_file_name(id) }
    }

    /// Returns the directories for files that are copied into a container before its first start.
    pub fn staged(&self) -> Self {
        let id = self.state.file_name().unwrap_or_default();
        Self { run: self.run.clone(), state: self.node_state().join("staged").join(id) }
    }

    /// Mount point of another container's /dev/shm, in the helper's namespace.
    pub fn shm(&self) -> PathBuf {
        self.run.join("shm")
    }

    pub fn bundle(&self) -> PathBuf {
        self.run.join("bundle")
    }

    /// Mounts that the helper creates itself: see [`super::mounts`].
    pub fn mounts(&self) -> PathBuf {
        self.bundle().join("mounts.json")
    }

    /// Files of the runtime library. The shim uses the same name.
    pub fn library(&self) -> PathBuf {
        self.run.join("lc")
    }

    /// Mount point of the overlay, in the container's own mount namespace.
    pub fn root(&self) -> PathBuf {
        self.run.join("root")
    }

    /// Mount point of the part of a volume that the container's mount at `position` shows.
    pub fn subpath(&self, position: usize) -> PathBuf {
        self.run.join(format!("subpath-{position}"))
    }

    /// Bind mount of one of the container's cgroups of version 1. Not named after the controller
    /// alone: the library would mistake such a mount point for the whole hierarchy.
    pub fn cgroup(&self, controller: &str) -> PathBuf {
        self.run.join("cgroups").join(format!("{controller}.group"))
    }

    pub fn config(&self) -> PathBuf {
        self.state.join("config.json")
    }

    /// The environment, if it must not be in the state directory.
    pub fn env(&self) -> PathBuf {
        self.run.join("env.json")
    }

    /// Exists once a start has prepared the volumes.
    pub fn ran(&self) -> PathBuf {
        self.state.join("ran")
    }

    /// Exists while Weft itself keeps the container frozen.
    pub fn suspended(&self) -> PathBuf {
        self.run.join("suspended")
    }

    /// Exists if a user has paused the container in this run, also after its thaw.
    pub fn was_paused(&self) -> PathBuf {
        self.run.join("was-paused")
    }

    /// Its time is that of the last thaw.
    pub fn thawed(&self) -> PathBuf {
        self.run.join("thawed")
    }

    /// Exists if a task was stopped for a backup.
    pub fn interrupted(&self) -> PathBuf {
        self.run.join("interrupted")
    }

    pub fn status(&self) -> PathBuf {
        self.state.join("status")
    }

    pub fn log(&self) -> PathBuf {
        self.state.join("log")
    }

    /// The writable layer on disk, unless the container shares one.
    pub fn upper(&self) -> PathBuf {
        self.state.join("upper")
    }

    /// Mount point of a writable layer in memory, in the helper's namespace.
    pub fn memory(&self) -> PathBuf {
        self.run.join("memory")
    }

    /// Source of the bind mounts for /etc/resolv.conf, /etc/hosts and /etc/hostname.
    pub fn etc(&self, file: &str) -> PathBuf {
        self.state.join("etc").join(file)
    }
}

/// Directory of all containers below a root.
pub fn containers(root: &Path) -> PathBuf {
    root.join("containers")
}
