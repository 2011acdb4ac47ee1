//! A single writer gets no second one, unless the user asks for that.

use weft_model::{
    Rejected, Service,
    object::Slot,
    spec::{Mount, ServiceSpec, data_paths},
    stack,
};

use super::{Change, Origin, Permission, Refusal};
use crate::{
    templates,
    volumes::{self, claims, kinds, writers},
};

pub(super) fn check(change: &Change<'_>) -> Result<(), Box<Refusal>> {
    for pair in change.before.changed_services(change.after) {
        let Some(new) = pair.new.filter(|it| !it.spec.container.mounts.is_empty()) else {
            continue;
        };
        let refusal = |rejected| Refusal::of_service(&new.spec.name, rejected);
        let lacking = |rejected| refusal(rejected).lacking(Permission::ShareVolumes);
        if new.spec.container.one_off.is_some() {
            if pair.old.is_none() {
                check_command(change, new).map_err(lacking)?;
            }
        } else if pair.old.is_none_or(|old| !writes_alike(&old.spec, &new.spec)) {
            let others = change.after.without_change(change.before, &pair);
            writers::check(&others, &new.spec, &change.consent.origin).map_err(refusal)?;
            check_replicas(change, pair.old.map(|old| &**old), new).map_err(refusal)?;
        }
    }
    Ok(())
}

fn writes_alike(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    old.container.mounts == new.container.mounts && old.mode == new.mode
}

/// Returns the volumes and held directories that a slot writes, and that are not marked as shared.
fn exclusive(change: &Change<'_>, service: &Service, slot: u32) -> Vec<String> {
    let spec = &service.spec;
    let is_data = |name: &&str| !spec.container.mounts.iter().any(|it| kinds::is_tmpfs(it, name));
    let named = spec.exclusive_volumes().filter(is_data);
    let named = named.filter_map(|name| templates::in_slot(name, service, slot));
    let mut paths = volumes::uses(change.after, service, &spec.container, Slot::Replica(slot));
    paths.retain(|usage| {
        let mut held = change.after.volumes_named(&usage.name);
        usage.is_path() && !usage.is_shared && held.any(|it| it.is_claimed_by(&spec.name))
    });
    named.chain(paths.into_iter().map(|usage| usage.name)).collect()
}

/// Refuses a one-off command on data that only the first slot of its service writes.
fn check_command(change: &Change<'_>, command: &Service) -> Result<(), Rejected> {
    let Some(of) = command.spec.container.one_off.and_then(|id| change.after.service(id)) else {
        return Ok(());
    };
    let runs = of.spec.mode.replicas() > Some(0) && !of.spec.mode.is_job() && !of.stopped;
    if !runs || command.spec.in_project || change.consent.allows(Permission::ShareVolumes) {
        return Ok(());
    }
    let container = &command.spec.container;
    let is_mounted = |data: &String| {
        data_paths(container).contains_key(data)
            || container
                .mounts
                .iter()
                .any(|it| matches!(it, Mount::Volume { name, .. } if name == data))
    };
    let mut own = exclusive(change, of, 1);
    if of.spec.mode.replicas() > Some(1) {
        let second = exclusive(change, of, 2);
        own.retain(|data| !second.contains(data));
    }
    let Some(data) = own.into_iter().find(is_mounted) else { return Ok(()) };
    let name = &of.spec.name;
    Err(Rejected::Forbidden {
        what: format!("the command would write {} beside {name}", volumes::title(&data)),
        why: "it has one writer".to_owned(),
        hint: format!(
            "run it in the task: weft exec {name} COMMAND; if both may write, add --share-volumes"
        ),
    })
}

/// Refuses replicas on one volume, unless the service has had them before.
fn check_replicas(
    change: &Change<'_>,
    old: Option<&Service>,
    new: &Service,
) -> Result<(), Rejected> {
    let Change { before, after, consent } = change;
    let has_replicas = |spec: &ServiceSpec| spec.mode.replicas() > Some(1) && !spec.mode.is_job();
    let spec = &new.spec;
    if !has_replicas(spec) {
        return Ok(());
    }
    let history = before.stack_history(stack::name(&spec.labels).unwrap_or_default());
    let released = history.iter().filter_map(|release| release.service(&spec.name));
    let own = old.into_iter().flat_map(|old| old.previous.iter().chain([&old.spec]));
    let earlier = Vec::from_iter(own.chain(released).filter(|it| has_replicas(it)));
    let is_in_file = matches!(&consent.origin, Origin::Written(file) if file.contains(&spec.name));
    let second = exclusive(change, new, 2);
    for data in exclusive(change, new, 1).into_iter().filter(|data| second.contains(data)) {
        let mount = |spec: &'_ ServiceSpec| {
            let mut mounts = spec.container.mounts.iter();
            mounts
                .find(|mount| volumes::source_of(mount, new).is_some_and(|it| it == data))
                .cloned()
        };
        // Replicas find the same files on shared storage, and their node's own in a directory.
        let has_one_reading =
            data.starts_with('/') || mount(spec).is_some_and(|it| !kinds::is_local(after, &it));
        let was_single = old.is_some_and(|old| mount(&old.spec).is_some());
        let is_bound = claims::claimed(after, new, Slot::Replica(1), &data).is_some();
        if earlier.iter().any(|spec| mount(spec).is_some())
            || (has_one_reading && (!was_single || is_in_file))
            || ((has_one_reading || is_bound) && consent.allows(Permission::ShareVolumes))
        {
            continue;
        }
        return Err(Rejected::Forbidden {
            what: format!(
                "the replicas of {} would all write {}",
                spec.name,
                volumes::title(&data)
            ),
            why: if was_single { "it has had one writer" } else { "each node would have its own" }
                .to_owned(),
            hint: choices(&data, spec, was_single && (has_one_reading || is_bound)),
        });
    }
    Ok(())
}

fn choices(data: &str, spec: &ServiceSpec, can_ask: bool) -> String {
    let (shared, cache) = match stack::name(&spec.labels) {
        Some(_) => (
            "`x-weft-shared: true` (for Docker's client, the label weft.shared=true)",
            "`x-weft-scope: node`",
        ),
        None => ("shared=true (for Docker's client, volume-label=weft.shared=true)", "scope=node"),
    };
    let flag = if can_ask { ", or scale with --share-volumes" } else { "" };
    format!(
        "if they may share it, give the mount {shared}{flag}; for one each, name it \
         {data}{{{{.Task.Slot}}}}; for a cache on each node, give it {cache}"
    )
}
