//! Creation and removal of a container's files and cgroups. All functions block for some
//! milliseconds and must run off the async threads.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::layout::{Layout, containers};
use super::rootfs::Layer;
use super::stored::StoredContainer;
use super::{
    ContainerConfig, ContainerId, Error, Missing, Mount, capabilities, devices, mounts, namespaces,
    rootfs, shared_layer, spec,
};
use super::{
    cgroup::{self, Parents},
    pid::{boot_id, saved_status, start_ticks},
};
use crate::volumes::Volumes;

/// Prefix of a state directory that is being removed. No container ID starts like this.
const REMOVING: &str = ".removing-";

/// Prepares the two directories and the cgroups, up to the start of the shim. The configuration is
/// saved before anything that is removed according to it.
pub(super) fn prepare(
    config: &ContainerConfig,
    layout: &Layout,
    parents: &Parents,
    protected: &[PathBuf],
) -> Result<StoredContainer, Error> {
    let image = rootfs::image_dirs(&config.image, layout, protected)?;
    devices::of(config)?;
    capabilities::of(config, capabilities::DeviceGuard::Cgroup)?;
    check_bind_sources(config)?;
    crate::failpoint!("container.create.checked");
    new_dir(&layout.state).map_err(|error| already_exists(error, &config.id, &layout.state))?;
    crate::failpoint!("container.create.directory");
    let layer = Layer::on(&layout.state)?;
    let applied =
        cgroup::Applied { dirs: parents.planned(&config.id), ..cgroup::Applied::default() };
    let mut kept = StoredContainer { config: config.clone(), applied, image, layer };
    kept.save(layout)?;
    crate::failpoint!("container.create.config");
    write_etc(config, layout)?;
    crate::failpoint!("container.create.etc");
    layer.create_on_disk(&kept.image, layout)?;
    if let (Layer::Disk, Some(first)) = (layer, &config.inherits) {
        shared_layer::join(layout, first)?;
    }
    crate::failpoint!("container.create.layer");
    create_volumes(config, layout)?;
    create_run_dir(&mut kept, layout, parents, protected)?;
    Ok(kept)
}

/// Prepares the files of a container that has never run, so that they can be mounted.
pub(super) fn stage(
    config: ContainerConfig,
    staged: &Layout,
    protected: &[PathBuf],
) -> Result<(), Error> {
    let image = rootfs::image_dirs(&config.image, staged, protected)?;
    check_bind_sources(&config)?;
    create_volumes(&config, staged)?;
    remove_tree(&staged.state)?;
    fs::create_dir_all(&staged.state)
        .map_err(Error::io("cannot create directory", &staged.state))?;
    let layer = Layer::on(&staged.state)?;
    layer.create_on_disk(&image, staged)?;
    write_etc(&config, staged)?;
    StoredContainer { config, applied: cgroup::Applied::default(), image, layer }.save(staged)
}

/// Prepares a container that has ended for another run. Recreates everything except the state
/// directory with its layer, its log, and the files in /etc that the owner writes.
pub(super) fn renew(
    mut kept: StoredContainer,
    layout: &Layout,
    parents: &Parents,
    protected: &[PathBuf],
) -> Result<StoredContainer, Error> {
    let id = &kept.config.id;
    kept.image = rootfs::image_dirs(&kept.config.image, layout, protected)?;
    devices::of(&kept.config)?;
    check_volumes_exist(&kept.config, layout)?;
    check_bind_sources(&kept.config)?;
    kill_leftovers(layout)?;
    crate::failpoint!("container.renew.killed");
    cgroup::remove(&kept.applied.dirs)?;
    crate::failpoint!("container.renew.cgroups");
    remove_tree(&layout.run)?;
    crate::failpoint!("container.renew.run");
    kept.applied = cgroup::Applied { dirs: parents.planned(id), ..cgroup::Applied::default() };
    kept.save(layout)?;
    write_hostname(layout, &kept.config)?;
    create_volumes(&kept.config, layout)?;
    create_run_dir(&mut kept, layout, parents, protected)?;
    Ok(kept)
}

/// A volume cannot be removed while a container has it, so a missing one is on a disk that is away.
fn check_volumes_exist(config: &ContainerConfig, layout: &Layout) -> Result<(), Error> {
    let volumes = Volumes::new(layout.node_state());
    for mount in &config.spec.mounts {
        if let Mount::Volume { name, driver, .. } = mount
            && driver.is_empty()
        {
            volumes.get(name).map_err(Error::volume(name))?;
        }
    }
    Ok(())
}

/// Creates missing volumes. The saved configuration protects them from removal.
pub(super) fn create_volumes(config: &ContainerConfig, layout: &Layout) -> Result<(), Error> {
    let volumes = Volumes::new(layout.node_state());
    for mount in &config.spec.mounts {
        if let Mount::Volume { name, options, labels, driver, .. } = mount
            && driver.is_empty()
        {
            volumes.create(name, labels, options).map_err(Error::volume(name))?;
            if config.spec.is_confined() && !labels.contains_key(weft_model::team::GRANTED) {
                volumes
                    .check_owner(name, &config.spec.labels, labels)
                    .map_err(Error::volume(name))?;
            }
        }
    }
    Ok(())
}

/// Creates the run directory and the cgroups, whose paths are already saved.
fn create_run_dir(
    kept: &mut StoredContainer,
    layout: &Layout,
    parents: &Parents,
    protected: &[PathBuf],
) -> Result<(), Error> {
    let id = &kept.config.id;
    new_dir(&layout.run).map_err(|error| already_exists(error, id, &layout.run))?;
    for dir in [layout.bundle(), layout.library(), layout.root()] {
        new_dir(&dir).map_err(Error::io("cannot create directory", dir))?;
    }
    kept.layer.create_mount_point(layout)?;
    crate::failpoint!("container.place.directories");
    let devices = devices::of(&kept.config)?;
    let rules = devices::rules(&kept.config, &devices);
    let applied = parents.create(id, &kept.config.spec, &rules);
    crate::failpoint!("container.place.cgroups");
    save_applied(kept, applied, layout)?;
    crate::failpoint!("container.place.applied");
    for controller in kept.applied.v1.keys() {
        let dir = layout.cgroup(controller.name());
        fs::create_dir_all(&dir).map_err(Error::io("cannot create directory", dir))?;
    }
    write_bundle(kept, layout, protected, &devices)
}

fn save_applied(
    kept: &mut StoredContainer,
    applied: cgroup::Applied,
    layout: &Layout,
) -> Result<(), Error> {
    kept.applied = applied;
    if kept.layer == Layer::Memory {
        let what = "writable layer is in memory, not on disk: the state directory is on an overlay";
        kept.applied.missing.push(what.to_owned());
    }
    kept.save(layout)
}

/// Restores the limits of a container that an earlier daemon started.
pub(super) fn adopt(layout: &Layout, parents: &Parents) -> Result<(), Error> {
    let Some(kept) = StoredContainer::load(layout)? else { return Ok(()) };
    let ContainerConfig { id, spec, .. } = &kept.config;
    for missing in parents.restore_limits(&kept.applied, spec) {
        tracing::warn!(container = %id, missing, "failed to restore a resource limit");
    }
    Ok(())
}

/// Checks the sources of bind mounts, and creates missing ones if requested.
fn check_bind_sources(config: &ContainerConfig) -> Result<(), Error> {
    for mount in &config.spec.mounts {
        let Mount::Bind { source, missing, .. } = mount else { continue };
        let source = Path::new(source);
        match (fs::metadata(source), missing) {
            (Err(error), Missing::Make) if error.kind() == io::ErrorKind::NotFound => {
                create_source(source)?;
            }
            (Err(error), Missing::Refuse) if error.kind() == io::ErrorKind::NotFound => {
                return Err(Error::BindSourceMissing { path: source.to_owned() });
            }
            (Err(error), _) => return Err(Error::io("cannot access", source)(error)),
            (Ok(_), _) => {}
        }
    }
    Ok(())
}

/// Creates a directory with the mode that Docker uses, whatever the umask of this process.
fn create_source(path: &Path) -> Result<(), Error> {
    if let Some(parent) = path.parent().filter(|parent| !parent.exists()) {
        create_source(parent)?;
    }
    match fs::create_dir(path) {
        Ok(()) => rootfs::set_mode(path, 0o755),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(Error::io("cannot create directory", path)(error)),
    }
}

fn write_etc(config: &ContainerConfig, layout: &Layout) -> Result<(), Error> {
    let dir = layout.state.join("etc");
    new_dir(&dir).map_err(Error::io("cannot create directory", dir))?;
    write_etc_file(layout, "resolv.conf", &config.resolv_conf)?;
    write_etc_file(layout, "hosts", &config.hosts)?;
    write_hostname(layout, config)
}

fn write_hostname(layout: &Layout, config: &ContainerConfig) -> Result<(), Error> {
    write_etc_file(layout, "hostname", &format!("{}\n", config.effective_hostname()))
}

fn write_etc_file(layout: &Layout, name: &str, text: &str) -> Result<(), Error> {
    let path = layout.etc(name);
    fs::write(&path, text).map_err(Error::io("cannot write", &path))?;
    rootfs::set_mode(&path, 0o644)
}

fn write_bundle(
    kept: &StoredContainer,
    layout: &Layout,
    protected: &[PathBuf],
    devices: &[devices::Device],
) -> Result<(), Error> {
    let hidden: Vec<PathBuf> =
        kept.image.iter().flat_map(|image| rootfs::hidden(image, protected)).collect();
    let namespaces = namespaces::entries(&kept.config.spec, layout)?;
    let mut spec = spec::spec(&kept.config, layout, &kept.applied, &hidden, devices, namespaces);
    mounts::take_over(&mut spec, layout)?;
    let path = layout.bundle().join("config.json");
    let write = || {
        let mut spec = serde_json::to_value(spec)?;
        kept.config.cdi.add_hooks(&mut spec);
        fs::write(&path, spec.to_string())
    };
    write().map_err(Error::io("cannot write", &path))
}

fn new_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

fn already_exists(error: io::Error, id: &ContainerId, path: &Path) -> Error {
    match error.kind() {
        io::ErrorKind::AlreadyExists => Error::Exists { id: id.clone() },
        _ => Error::io("cannot create directory", path)(error),
    }
}

/// Returns the IDs that have a directory of either kind. Finishes removals that a crash has
/// interrupted.
pub(super) fn ids(run_root: &Path, state_root: &Path) -> Result<Vec<ContainerId>, Error> {
    let mut ids = std::collections::BTreeSet::new();
    for dir in [containers(run_root), containers(state_root)] {
        for entry in fs::read_dir(&dir).map_err(Error::io("cannot list", &dir))? {
            let entry = entry.map_err(Error::io("cannot list", &dir))?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with(REMOVING) {
                // A mount point or an immutable file must not hide the other containers.
                if let Err(error) = remove_tree(&entry.path()) {
                    let error = crate::chain(&error);
                    tracing::warn!(%error, "failed to delete the files of a removed container");
                }
            } else if let Ok(id) = ContainerId::new(name)
                && !is_foreign(&Layout::new(run_root, state_root, &id), &id)
            {
                ids.insert(id);
            }
        }
    }
    Ok(ids.into_iter().collect())
}

/// Returns whether a directory belongs to another program. The state directory may be shared, as /srv is.
fn is_foreign(layout: &Layout, id: &ContainerId) -> bool {
    // A creation that was interrupted leaves nothing but a part of the configuration.
    let is_unfinished = |file: fs::DirEntry| {
        file.path() == layout.config().with_extension("json.new")
            || (file.path() == layout.config()
                && fs::read(file.path()).is_ok_and(|text| text.starts_with(b"{\"config\":")))
    };
    let is_begun =
        fs::read_dir(&layout.state).is_ok_and(|files| files.flatten().all(is_unfinished));
    !(crate::id::is_random(id.as_str())
        || is_begun
        || layout.run.exists()
        || matches!(StoredContainer::load(layout), Ok(Some(_))))
}

/// Kills what a shim that has exited left running: the first process, if its start time still
/// matches, and everything in the container's cgroups.
pub(super) fn kill_leftovers(layout: &Layout) -> Result<(), Error> {
    if StoredContainer::is_copied(layout)? {
        return Ok(());
    }
    if let Some(report) = saved_status(layout) {
        for (pid, start) in
            [(report.status.shim_pid, report.shim_start), (report.pid, report.pid_start)]
        {
            if pid > 0 && report.boot == boot_id() && start != 0 && start_ticks(pid) == Some(start)
            {
                // Fails if the process has exited meanwhile.
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
        }
    }
    if let Some(kept) = StoredContainer::load(layout)? {
        cgroup::kill(&kept.applied.dirs);
    }
    Ok(())
}

/// Removes cgroups and directories. The configuration is removed last, in one step.
pub(super) fn clean(layout: &Layout, parents: &Parents) -> Result<(), Error> {
    unload(layout, parents)?;
    shared_layer::leave(layout)?;
    crate::failpoint!("container.remove.run");
    let Some(name) = layout.state.file_name() else { return Ok(()) };
    let going = layout.state.with_file_name(format!("{REMOVING}{}", name.to_string_lossy()));
    remove_tree(&going)?;
    match fs::rename(&layout.state, &going) {
        Ok(()) => {
            crate::failpoint!("container.remove.renamed");
            remove_tree(&going)
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(Error::io("cannot remove", &layout.state)(error)),
    }
}

/// Removes everything except the state directory, as a reboot would.
pub(super) fn unload(layout: &Layout, parents: &Parents) -> Result<(), Error> {
    kill_leftovers(layout)?;
    crate::failpoint!("container.remove.killed");
    if let Some(kept) = StoredContainer::load(layout)? {
        cgroup::remove(&kept.applied.dirs)?;
    }
    parents.remove_unused(saved_status(layout).map(|report| report.status.shim_pid));
    crate::failpoint!("container.remove.cgroups");
    remove_tree(&layout.run)
}

/// Attempts to remove a directory that is still being written to, for example by a shim that is
/// just starting.
const REMOVE_ATTEMPTS: usize = 5;

pub(super) fn remove_tree(path: &Path) -> Result<(), Error> {
    let mut last = Ok(());
    for _ in 0..REMOVE_ATTEMPTS {
        match fs::remove_dir_all(path) {
            Ok(()) => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) => last = Err(Error::io("cannot remove", path)(error)),
        }
    }
    last
}
