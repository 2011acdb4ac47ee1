//! Classifies volumes with options or plugins by the reports of the nodes, because a mount that has only
//! a name does not show the volume's kind.

use std::sync::Arc;

use weft_model::{
    Node, State,
    object::NodeVolumes,
    spec::{ContainerSpec, Mount},
};

fn reports(state: &State) -> impl Iterator<Item = &NodeVolumes> {
    state.nodes().map(|node| &node.description.volumes)
}

/// Returns whether the tasks on all nodes find the same files in a mount.
pub(super) fn is_on_all_nodes(state: &State, mount: &Mount) -> bool {
    let Mount::Volume { name, options, driver, .. } = mount else { return false };
    (driver.is_empty() && NodeVolumes::is_remote(options))
        || reports(state).any(|node| node.global.contains_key(name) || node.remote.contains(name))
}

/// Returns whether a mount is known to be a plain volume on the disk of its node.
pub(crate) fn is_local(state: &State, mount: &Mount) -> bool {
    let Mount::Volume { name, options, driver, .. } = mount else { return false };
    options.is_empty()
        && driver.is_empty()
        && !reports(state).any(|it| it.mounted.contains_key(name))
}

/// Returns whether a mount keeps the volume with this name in memory.
pub(crate) fn is_tmpfs(mount: &Mount, volume: &str) -> bool {
    matches!(mount, Mount::Volume { name, options, .. }
        if name == volume && options.get("type").is_some_and(|kind| kind == "tmpfs"))
}

/// Returns whether a volume mounts a directory or device of some node.
pub(super) fn is_on_disk(state: &State, name: &str) -> bool {
    reports(state).any(|node| node.on_disk.contains(name))
}

/// Returns the plugin that has the volume of a mount by name alone, unless the node has one of that name.
pub(crate) fn plugin_of<'a>(state: &'a State, mount: &Mount, node: &Node) -> Option<&'a str> {
    let Mount::Volume { name, options, driver, .. } = mount else { return None };
    let own = &node.description.volumes;
    let has_own = own.generation(name).is_some() || own.mounted.contains_key(name);
    if has_own || !driver.is_empty() || !options.is_empty() || state.is_bound(name) {
        return None;
    }
    reports(state).find_map(|other| other.global.get(name)).map(String::as_str)
}

/// Sets the driver of each mount that [`plugin_of`] finds one for. Without it, a node whose plugin does
/// not answer would create a local volume.
pub fn name_plugins(state: &State, container: &mut Arc<ContainerSpec>, node: &Node) {
    for index in 0..container.mounts.len() {
        if let Some(plugin) = plugin_of(state, &container.mounts[index], node)
            && let Mount::Volume { driver, .. } = &mut Arc::make_mut(container).mounts[index]
        {
            plugin.clone_into(driver);
        }
    }
}
