//! Events of containers.

use super::{Embedded, saved_exit};
use crate::{ContainerConfig, ContainerId, Phase, events, labels};

/// Exit code of a container whose shim has died.
const EXIT_UNKNOWN: i32 = 255;

impl Embedded {
    /// Publishes an event of a container, unless it is gone.
    pub fn announce(&self, id: &ContainerId, action: &str, more: &[(&str, &str)]) {
        if let Ok(kept) = self.kept(id) {
            publish(&kept.config, action, more);
        }
    }

    pub(super) fn announce_task(&self, id: &ContainerId, action: &str) {
        if let Ok(kept) = self.kept(id)
            && is_task(&kept.config)
        {
            publish(&kept.config, action, &[]);
        }
    }

    pub(super) fn expect_end(&self, id: &ContainerId) {
        self.inner.running.lock().insert(id.clone());
    }

    /// Publishes the end of a run once, however many callers observe it.
    pub(super) fn announce_end(&self, id: &ContainerId) {
        // Held to the end, so that the other callers publish their events afterwards.
        let mut running = self.inner.running.lock();
        if !running.remove(id) {
            return;
        }
        let (code, oom) = match saved_exit(&self.layout(id)) {
            Some(Phase::Exited(exit)) => (exit.code, exit.oom),
            _ => (EXIT_UNKNOWN, false),
        };
        if oom {
            self.announce(id, "oom", &[]);
        }
        self.announce(id, "die", &[("exitCode", &code.to_string())]);
    }
}

/// Other containers exist before and after the runtime has them.
pub(super) fn is_task(config: &ContainerConfig) -> bool {
    config.spec.labels.contains_key(labels::TASK_NAME)
}

pub(super) fn publish(config: &ContainerConfig, action: &str, more: &[(&str, &str)]) {
    if config.plugin.is_none() {
        events::container(action, &config.id, &config.name, &config.spec, more);
    }
}
