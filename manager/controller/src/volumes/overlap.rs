//! Whether a task and its successor may run at once, as `start-first` asks.

use weft_model::{
    Service, State,
    object::Slot,
    spec::{Access, Mount, UpdateOrder, VolumeScope},
};

use super::{is_exclusive, kinds};
use crate::{
    host_paths::{paths, written},
    templates,
};

/// Returns whether the task of a slot must end before its successor starts.
pub(crate) fn is_refused(state: &State, service: &Service, slot: Slot) -> bool {
    is_exclusive(state, service, slot) || unbound_volume(state, service).is_some()
}

/// Returns whether the task of a slot and its successor could write the same files, although the service
/// has not asked for both to run.
pub(crate) fn endangers_data(state: &State, service: &Service, slot: Slot) -> bool {
    let container = &service.spec.container;
    let writes_volume = container.mounts.iter().any(|mount| {
        matches!(mount, Mount::Volume { name, access: Access::ReadWrite, .. } if !name.is_empty())
    });
    let writes = writes_volume || written(&paths(container)).next().is_some();
    is_refused(state, service, slot)
        || (writes && service.update_config().order == UpdateOrder::StopFirst)
}

/// Returns a notice if a service asks for `start-first`, and both tasks would write one volume.
pub(super) fn notice(state: &State, service: &Service) -> Option<String> {
    let mut configs = [Some(service.spec.update), service.spec.rollback].into_iter().flatten();
    configs.find(|config| config.order == UpdateOrder::StartFirst)?;
    let name = &service.spec.name;
    if is_refused(state, service, Slot::Replica(1)) {
        return Some(format!(
            "service {name} is updated stop-first, not start-first: two tasks would write the \
             same data; if they may, mark it as shared"
        ));
    }
    let volume = unbound_volume(state, service)?;
    Some(format!(
        "two tasks of {name} write volume {volume} during an update; use the order stop-first, \
         or mark the volume as shared"
    ))
}

/// Returns a volume that is never bound, but has one writer: that of a global service, a directory of
/// the host with `o: bind`, one that a node reports on its disk, or a replica's own on shared storage.
fn unbound_volume<'a>(state: &State, service: &'a Service) -> Option<&'a str> {
    service.spec.container.mounts.iter().find_map(|mount| {
        let Mount::Volume { name, access, scope, options, driver, .. } = mount else {
            return None;
        };
        let is_data = !name.is_empty()
            && *access == Access::ReadWrite
            && *scope == VolumeScope::Cluster
            && !mount.is_shared()
            && ![".Task.ID", ".Task.Name"].iter().any(|field| name.contains(field));
        let flags = options.get("o").map_or("", String::as_str);
        let is_reported = templates::in_slot(name, service, 1)
            .is_some_and(|first| kinds::is_on_disk(state, &first));
        let is_directory =
            is_reported || flags.split(',').any(|flag| ["bind", "rbind"].contains(&flag.trim()));
        let is_local = driver.is_empty() || is_reported;
        let is_remote = kinds::is_on_all_nodes(state, mount);
        let is_kept = (is_local && is_directory) || is_remote;
        let has_one_writer = match service.spec.mode.replicas() {
            None => is_local && !is_remote && (options.is_empty() || is_directory),
            Some(0 | 1) => is_kept,
            Some(_) => {
                let in_slot = |number| templates::in_slot(name, service, number);
                is_kept && in_slot(1) != in_slot(2)
            }
        };
        (is_data && has_one_writer).then_some(name.as_str())
    })
}
