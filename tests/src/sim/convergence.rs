//! Checks of the converged cluster, and checks of the kernels that must hold at any time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use weft_model::{
    State, TaskState,
    object::Holder,
    spec::{Mode, Role},
};
use weft_overlay::{Completeness, KernelReconciler, Netns, Object, Scope};
use weft_worker::network::desired::{
    AssignmentIndex, LocalSandbox, LocalSandboxes, NetworkView, ServiceTables,
};
use weft_worker::network::tunnel::{Choice, LocalTunnel};
use weft_worker::{
    agent::keys::KeyStore, agent::tasks, attach::Progress, cluster::Source,
    host::netns::RouteOwner, runtime,
};

use super::{expected::Entries, host::Host, ids::host_name};

/// Returns the addresses that more than one sandbox of a network has.
pub(super) fn duplicate_addresses(hosts: &[Host]) -> Vec<String> {
    let (mut holders, mut found) = (BTreeMap::new(), Vec::new());
    for host in hosts {
        let inner = host.site.machine.lock();
        for (place, objects) in &inner.kernel.state.namespaces {
            let Netns::Sandbox(key) = place else { continue };
            for object in objects.values() {
                let Object::Address(name, net) = object else { continue };
                let link = objects.values().find_map(|object| match object {
                    Object::Link(other, link) if other == name => Some(link),
                    _ => None,
                });
                // The alias of a link identifies its network.
                let Some(network) = link.map(|link| link.alias.clone()) else { continue };
                let holder = format!("{key} on n{}", host.id());
                if let Some(other) = holders.insert((network, net.addr()), holder.clone()) {
                    found.push(format!("address {} is on {other} and {holder}", net.addr()));
                }
            }
        }
    }
    found
}

/// Returns the tasks whose addresses are free although their network namespace still exists.
pub(super) fn released_early(hosts: &[Host], state: &State) -> Vec<String> {
    let mut found = Vec::new();
    for host in hosts {
        for (id, _) in host.site.machine.lock().containers.iter().filter(|(_, it)| it.shim != 0) {
            if id.as_str().parse().ok().and_then(|id| state.task(id)).is_some_and(|it| it.released)
            {
                found.push(format!(
                    "task {id} is released, but its namespace exists on n{}",
                    host.id()
                ));
            }
        }
    }
    found
}

/// Returns the tasks whose containers run on more than one machine.
pub(super) fn duplicate_tasks(hosts: &[Host]) -> Vec<String> {
    let (mut places, mut found) = (BTreeMap::new(), Vec::new());
    for host in hosts {
        for (id, container) in &host.site.machine.lock().containers {
            if container.phase == runtime::Phase::Running
                && let Some(other) = places.insert(id.clone(), host.id())
            {
                found.push(format!("task {id} runs on n{other} and n{}", host.id()));
            }
        }
    }
    found
}

pub(super) fn nodes(hosts: &[Host], state: &State, entries: &Entries) -> Vec<String> {
    let mut found = Vec::new();
    for host in hosts {
        let (name, entry) = (host_name(host.id()), entries.nodes[&host.id()]);
        let Some(node) = state.node(entry.node).filter(|node| host.site.disk.is(node.id)) else {
            found.push(format!("{name} has an unexpected node ID"));
            continue;
        };
        let (role, availability) = (node.spec.role, node.spec.availability);
        if (role, availability) != (entry.role, entry.availability) {
            found.push(format!("{name} has {role:?} and {availability:?}, expected {entry:?}"));
        }
        let manages = host.slots.manager.load().is_some();
        if manages != (role == Role::Manager) {
            found.push(format!("{name} has role {role:?}, manager running: {manages}"));
        }
    }
    if state.nodes().count() != hosts.len() {
        found.push(format!("{} nodes for {} machines", state.nodes().count(), hosts.len()));
    }
    found
}

/// Returns attachments that are missing, and attachments that must not exist.
pub(super) fn attachments(hosts: &[Host], state: &State, entries: &Entries) -> Vec<String> {
    let mut found = Vec::new();
    let mut wanted = BTreeSet::new();
    for (name, entry) in &entries.attachments {
        let host = hosts.iter().find(|host| host.id() == entry.host);
        let there =
            host.is_some_and(|host| host.site.machine.lock().namespaces.contains_key(&entry.path));
        // The end of a namespace also removes its attachment.
        if there {
            wanted.insert(name.clone());
        }
    }
    let present: BTreeSet<_> = state.externals().map(|external| external.name.clone()).collect();
    for name in wanted.symmetric_difference(&present) {
        let what = if wanted.contains(name) { "is missing" } else { "must not exist" };
        found.push(format!("attachment {name} {what}"));
    }
    found
}

/// Returns the services that differ from their specs, and tasks without a service.
pub(super) fn services(state: &State) -> Vec<String> {
    let mut found = Vec::new();
    for service in state.services() {
        let Mode::Replicated { replicas } = service.spec.mode else { continue };
        let name = &service.spec.name;
        let live: Vec<_> = state.tasks_of(service.id).filter(|task| task.is_live()).collect();
        let running = live.iter().filter(|task| task.status.state == TaskState::Running).count();
        let old = live.iter().filter(|task| task.spec_version != service.spec_version).count();
        if live.len() != replicas as usize || running != live.len() || old > 0 {
            let live = live.len();
            let change = service.update.as_ref();
            let change = change.map_or("no update".to_owned(), |update| format!("{update:?}"));
            found.push(format!(
                "service {name}: {replicas} replicas, {live} live, {running} running, \
                 {old} outdated; {change}"
            ));
        }
    }
    let known: BTreeSet<_> = state.services().map(|service| service.id).collect();
    for task in state.tasks().filter(|task| !known.contains(&task.service)) {
        found.push(format!("task {} without a service: {}", task.name(), task.status.state));
    }
    found
}

/// Returns the differences between a host and its assignments.
pub(super) fn worker(host: &Host, state: &State) -> Vec<String> {
    let name = host_name(host.id());
    let mut found = differences(host, state);
    found.iter_mut().for_each(|what| *what = format!("{name}: {what}"));
    found
}

/// Returns the local end of a machine's encrypted links, with the keys on its disk.
fn local_tunnel(host: &Host, state: &State) -> Option<Arc<LocalTunnel>> {
    let tunnel = state.node(host.site.disk.member()?.node)?.tunnel.clone()?;
    let (engine, reason, lanes) = (tunnel.engine, tunnel.reason, tunnel.lanes);
    let keys = KeyStore::open(
        host.site.dir.path(),
        weft_identity::Cipher::default(),
        Choice { engine, reason, lanes },
    )
    .ok()?;
    Some(keys.end().borrow().clone())
}

fn differences(host: &Host, state: &State) -> Vec<String> {
    let Some(worker) = host.slots.worker.load_full() else {
        return vec!["worker not running".to_owned()];
    };
    let Some(node) = host.site.disk.member().map(|member| member.node) else {
        return vec!["not a member".to_owned()];
    };
    if !state.node(node).is_some_and(|node| node.in_touch()) {
        return vec!["not connected".to_owned()];
    }
    let wanted = state.assignments(node);
    let (source, assigned) = worker.assigned().borrow().clone();
    if source != Source::Managers || assigned.items != wanted.items {
        return vec!["assignments differ from the state".to_owned()];
    }
    let mut found = Vec::new();
    let assignments = AssignmentIndex::new(&wanted);
    let services = ServiceTables::of(&assignments);
    if *worker.names().zones() != NetworkView::of(&assignments).zones(&services, Default::default())
    {
        found.push("DNS names differ from the state".to_owned());
    }
    let containers = host.site.machine.lock().found();
    let running: BTreeMap<_, _> = containers
        .iter()
        .filter(|container| container.status.phase == runtime::Phase::Running)
        .map(|container| (container.id.to_string(), container))
        .collect();
    let live: BTreeSet<_> = assignments
        .tasks
        .values()
        .filter(|task| task.is_live())
        .map(|task| task.id.to_string())
        .collect();
    for id in running.keys().filter(|id| !live.contains(*id)) {
        found.push(format!("container {id} runs without a task"));
    }
    for id in live.iter().filter(|id| !running.contains_key(*id)) {
        found.push(format!("task {id} has no running container"));
    }
    for container in containers
        .iter()
        .filter(|c| !assignments.tasks.keys().any(|t| t.to_string() == c.id.as_str()))
    {
        found.push(format!("container {} has no assignment", container.id));
    }
    let (leftovers, _) = tasks::sort_found(containers);
    let attached = worker.attachments().intents();
    let intents: BTreeSet<_> = attached.iter().map(|intent| intent.id).collect();
    let assigned: BTreeSet<_> = assignments.externals.keys().copied().collect();
    if intents != assigned || attached.iter().any(|intent| intent.phase != Progress::Attached) {
        found.push(format!("attachments are {attached:?}, expected {assigned:?}"));
    }
    for external in assignments.externals.values().filter(|external| !external.ready) {
        found.push(format!("attachment {} is not ready", external.name));
    }
    let attached = attached.into_iter().map(|intent| {
        let local = LocalSandbox {
            netns: intent.netns,
            dns_port: None,
            attachments: vec![intent.id],
            ifnames: vec![intent.ifname],
            default_gateway: intent.way_out == RouteOwner::Ours,
            way_out: None,
        };
        (Holder::External(intent.id), local)
    });
    let local: LocalSandboxes = tasks::adopted(&leftovers, &wanted)
        .into_iter()
        .map(|(task, sandbox)| (task, sandbox.local))
        .chain(attached)
        .collect();
    let kernel = host.site.machine.lock().kernel.clone();
    found.extend(host.site.machine.lock().missed.iter().cloned());
    let mut driver = KernelReconciler::new(kernel);
    let mut wanted =
        NetworkView { sandboxes: &local, ..NetworkView::of(&assignments) }.dataplane(&services);
    wanted.tunnel = local_tunnel(host, state).and_then(|tunnel| assignments.tunnel(&tunnel));
    wanted.paths = local_tunnel(host, state).and_then(|tunnel| assignments.paths(&tunnel));
    let report = driver.reconcile(&wanted, Completeness::Complete, &Scope::Full);
    found.extend(report.executed.iter().map(|op| format!("missing in the kernel: {op}")));
    found
}
