//! Labels that identify the owner of a container.

/// Marks the containers of `weft run`.
pub const RUN: &str = "weft.run";
pub const SERVICE_ID: &str = "weft.service.id";
pub const SERVICE_NAME: &str = "weft.service.name";
/// Name of the task, such as `web.1`.
pub const TASK_NAME: &str = "weft.task.name";
/// Comma-separated IDs of the attachments, in the order of the interfaces.
pub const ATTACHMENTS: &str = "weft.attachments";
