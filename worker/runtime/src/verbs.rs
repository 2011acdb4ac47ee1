//! First arguments of the helper, which select its work.

/// First argument of a helper that creates a container.
pub const CREATE: &str = "__container-create";
/// First argument of a helper that runs a command in a container.
pub const EXEC: &str = "__container-exec";
/// First argument of the hook that mounts file systems showing a container's namespaces.
pub const MOUNT: &str = "__container-mount";
/// First argument of a helper that reads or writes files of a container.
pub const COPY: &str = "__container-copy";
