//! This node's report about its resources.

use std::{sync::Weak, time::Duration};

use weft_model::object::NodeHealth;
use weft_worker::{
    diagnostics::doctor::platform::Platform,
    host::{backups, resources},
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
        NodeHealth {
            start_error: self.start_error(),
            shortages: resources::shortages(
                &disks,
                &self.settings.run_dir,
                &reported.unwrap_or_default(),
            ),
            missing_controllers: Platform::read_missing_controllers()
                .into_iter()
                .map(str::to_owned)
                .collect(),
            backups: backups::read(state_dir),
        }
    }

    fn start_error(&self) -> String {
        let directories = [&self.settings.state_dir, &self.settings.run_dir];
        directories.into_iter().find_map(|path| resources::start_error(path)).unwrap_or_default()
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
