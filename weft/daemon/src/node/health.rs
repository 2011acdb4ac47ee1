//! This node's report about its resources.

use std::{collections::BTreeMap, path::PathBuf, sync::Weak, time::Duration};

use weft_model::{
    Task, TaskId,
    object::NodeHealth,
    spec::{Access, Mount},
};
use weft_worker::{
    diagnostics::doctor::platform::Platform,
    host::{
        backups,
        faulty_mounts::{self, Mounted},
        mounted_disks, resources, silent_mounts,
    },
    network::desired::AssignmentIndex,
    runtime::ContainerId,
};

use super::Node;

/// Time between two checks of whether containers can start.
const INTERVAL: Duration = Duration::from_secs(2);

impl Node {
    /// Blocks while it reads the disks.
    pub(crate) fn health(&self) -> NodeHealth {
        let state_dir = &self.settings.state_dir;
        let reported =
            self.joined().map(|joined| joined.description.borrow().health.shortages.clone());
        let disks = [state_dir.as_path(), &state_dir.join("images"), &self.worker.volumes().disk()];
        let (_, assignments) = self.worker.assigned().borrow().clone();
        let tasks = Vec::from_iter(
            AssignmentIndex::new(&assignments).tasks.into_values().filter(|task| task.is_live()),
        );
        let written = tasks
            .iter()
            .flat_map(|task| &task.container.mounts)
            .filter_map(|mount| self.written_path(mount));
        let mounted = mounted_disks::fullest(&written.collect(), state_dir);
        let mut shortages = self
            .worker
            .traffic()
            .map(|traffic| traffic.overflows().shortages())
            .unwrap_or_default();
        shortages.extend(resources::shortages(
            &disks,
            &self.settings.run_dir,
            mounted,
            &reported.unwrap_or_default(),
        ));
        NodeHealth {
            start_error: self.start_error(),
            paused_tasks: tasks
                .iter()
                .filter(|task| self.is_paused(task))
                .map(|task| task.id)
                .collect(),
            silent_mounts: self.silent_mounts(&tasks),
            faulty_mounts: self.faulty_mounts(&tasks),
            shortages,
            missing_controllers: Platform::read_missing_controllers()
                .into_iter()
                .map(str::to_owned)
                .collect(),
            backups: backups::read(state_dir),
        }
    }

    fn written_path(&self, mount: &Mount) -> Option<PathBuf> {
        match mount {
            Mount::Bind { source, access: Access::ReadWrite, .. } => Some(source.into()),
            Mount::Volume { name, access: Access::ReadWrite, .. } => {
                let volume = self.worker.volumes().get(name).ok()?;
                Some(volume.options.get("device").map_or(volume.mountpoint, PathBuf::from))
                    .filter(|path| path.is_absolute())
            }
            _ => None,
        }
    }

    /// Returns the mounts of tasks that do not answer. They are probed through a container, because a
    /// network volume is mounted nowhere else. One container stands for all that mount the same source.
    fn silent_mounts(&self, tasks: &[&Task]) -> BTreeMap<TaskId, String> {
        let mut probed = BTreeMap::new();
        let mut users = Vec::new();
        for task in tasks {
            for mount in &task.container.mounts {
                let Some(source) = self.outside_source(mount) else { continue };
                let Some(root) = self.running_root(task) else { break };
                let inside = || root.join(mount.target().trim_start_matches('/'));
                users.push((task.id, mount, probed.entry(source).or_insert_with(inside).clone()));
            }
        }
        let silent = silent_mounts::among(&probed.into_values().collect());
        users.retain(|(_, _, path)| silent.contains(path));
        users.into_iter().map(|(task, mount, _)| (task, mount.target().to_owned())).collect()
    }

    /// Returns the faults of the mounts to which tasks write.
    fn faulty_mounts(&self, tasks: &[&Task]) -> BTreeMap<TaskId, String> {
        let mut users = BTreeMap::new();
        // Such a container may have mounted something at the target itself.
        let may_mount = |task: &Task| {
            let mut added = task.container.cap_add.iter();
            task.container.privileged
                || added.any(|name| name.ends_with("SYS_ADMIN") || name == "ALL")
        };
        for task in tasks.iter().filter(|task| !may_mount(task)) {
            for mount in &task.container.mounts {
                let Some((source, writable)) = self.local_source(mount) else { continue };
                let Some(root) = self.running_root(task) else { break };
                let target = mount.target().to_owned();
                users.insert(Mounted { root, target, source, writable }, task.id);
            }
        }
        let faults = faulty_mounts::among(&users.keys().cloned().collect());
        faults.into_iter().map(|(mount, fault)| (users[&mount], fault)).collect()
    }

    /// Returns the directory of the host that a mount writes, and for a volume the file of its record.
    fn local_source(&self, mount: &Mount) -> Option<(PathBuf, Option<PathBuf>)> {
        match mount {
            Mount::Bind { source, access: Access::ReadWrite, .. } => Some((source.into(), None)),
            Mount::Volume { name, access: Access::ReadWrite, .. } => {
                let volumes = self.worker.volumes();
                let volume = volumes.get(name).ok().filter(|own| own.check_local().is_ok())?;
                Some((volume.mountpoint, Some(volumes.record_path(name))))
            }
            _ => None,
        }
    }

    /// Returns the path or the name of what a mount shows, unless the state directory holds it.
    fn outside_source<'a>(&self, mount: &'a Mount) -> Option<&'a str> {
        match mount {
            Mount::Bind { source, .. } => Some(source),
            Mount::Volume { name, .. } => {
                let volume = self.worker.volumes().get(name).ok()?;
                (!volume.options.is_empty() || !volume.driver.is_empty()).then_some(name)
            }
            Mount::Tmpfs { .. } => None,
        }
    }

    fn running_root(&self, task: &Task) -> Option<PathBuf> {
        let id = ContainerId::new(task.id.to_string()).ok()?;
        self.worker.runtime().embedded()?.running_root(&id)
    }

    fn is_paused(&self, task: &Task) -> bool {
        let Ok(id) = ContainerId::new(task.id.to_string()) else { return false };
        self.worker.runtime().embedded().is_some_and(|runtime| runtime.is_paused(&id))
    }

    fn start_error(&self) -> String {
        let state_dir = &self.settings.state_dir;
        let is_stalled = resources::is_stalled(state_dir);
        if let Some(manager) = self.manager() {
            weft_manager::api::problems::note_stalled_disk(&manager, is_stalled);
        }
        if is_stalled {
            return format!("the disk of {} does not answer", state_dir.display());
        }
        [state_dir, &self.settings.run_dir]
            .into_iter()
            .find_map(|path| resources::start_error(path))
            .or_else(|| self.worker.names().error())
            .unwrap_or_default()
    }
}

/// Returns when [`NodeHealth::start_error`] is no longer the reported one.
pub(super) async fn start_error_changed(node: &Weak<Node>, reported: &str) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(node) = node.upgrade() else { return };
        let error = weft_proto::task::spawn_blocking(move || node.start_error()).await;
        if error.is_ok_and(|error| error != reported) {
            return;
        }
    }
}
