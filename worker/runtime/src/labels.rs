//! Labels that identify the owner of a container.

use std::collections::BTreeMap;

use weft_model::id::swarm_task_id;

/// Marks the containers of `weft run`.
pub const RUN: &str = "weft.run";
pub const SERVICE_ID: &str = "weft.service.id";
pub const SERVICE_NAME: &str = "weft.service.name";
/// Name of the task, such as `web.1`.
pub const TASK_NAME: &str = "weft.task.name";
/// Comma-separated IDs of the attachments, in the order of the interfaces.
pub const ATTACHMENTS: &str = "weft.attachments";
/// ID of the node, under Swarm's name.
pub const NODE_ID: &str = "com.docker.swarm.node.id";

/// Returns the labels of a container. That of a task also gets those by which Swarm's tools
/// recognize it; they are derived from the stored ones.
pub fn shown(id: &str, name: &str, stored: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut labels = stored.clone();
    if let Some((service, service_name)) = stored.get(SERVICE_ID).zip(stored.get(SERVICE_NAME)) {
        let swarm = [
            ("service.id", service.as_str()),
            ("service.name", service_name),
            ("task", ""),
            ("task.id", swarm_task_id(id)),
            ("task.name", name),
        ];
        labels.extend(swarm.map(|(key, value)| (format!("com.docker.swarm.{key}"), value.into())));
    }
    labels
}
