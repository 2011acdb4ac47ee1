//! Tells which services of a planned deployment would not start.

use std::{collections::BTreeMap, sync::Arc};

use weft_manager_controller::{self as controller, ids::SeededIds};
use weft_model::{Command, Proposal, Service, State, command::UpdateKind, stack};
use weft_proto::{convert::value, v1};

/// Maximum number of runs of the controllers; each decides as much as fits in a log entry.
const RUNS: usize = 4;

/// Runs the controllers on the state after a deployment, and adds to each changed service why a task
/// of it would wait for the user. Returns the state in which the tasks have their nodes.
pub(super) fn add(mut state: State, changes: &mut [v1::StackChange]) -> State {
    let unordered = state.services().filter_map(|service| without_start_order(service)).collect();
    state = after(&state, unordered).unwrap_or(state);
    for _ in 0..RUNS {
        let commands =
            controller::step(&state, state.now(), &mut SeededIds::new(rand::random())).commands;
        let Some(next) = after(&state, commands) else { break };
        state = next;
    }
    for change in changes.iter_mut().filter(|change| change.kind == "service") {
        let service = change.id.parse().ok().and_then(|id| state.service(id));
        change.stuck = service.and_then(|service| obstacle(&state, service));
    }
    state
}

/// Returns the ID of the node of each volume of the services, in the state that [`add`] returns.
pub(super) fn volume_nodes(state: &State, specs: &[v1::ServiceSpec]) -> BTreeMap<String, String> {
    let mut nodes = BTreeMap::new();
    for service in specs.iter().filter_map(|spec| state.service_named(&spec.name)) {
        // A task that shares a network gets its node only when the owner has started.
        let owner = state.service_named(&service.spec.container.network_of);
        let node_of_owner = owner.and_then(|owner| {
            state.tasks_of(owner.id).filter(|task| task.is_live()).find_map(|task| task.node)
        });
        for (slot, usage) in
            controller::volumes::all_uses(state, service).filter(|it| !it.1.is_path())
        {
            let volume = controller::volumes::claims::volume_of(state, service, slot, &usage);
            let node = volume.map(|volume| volume.node).or(node_of_owner);
            nodes.extend(node.map(|node| (usage.name.clone(), node.to_string())));
        }
    }
    nodes
}

fn after(state: &State, commands: Vec<Command>) -> Option<State> {
    if commands.is_empty() {
        return None;
    }
    let proposal = Proposal { request: None, now: state.now(), commands, note: None };
    state.attempt(&proposal).ok().map(|(next, _)| next)
}

/// A service that waits for another one does not look for a node yet.
fn without_start_order(service: &Service) -> Option<Command> {
    let mut spec = Arc::clone(&service.spec);
    spec.labels.get(stack::DEPENDS_ON)?;
    Arc::make_mut(&mut spec).labels.remove(stack::DEPENDS_ON);
    let (id, vips) = (service.id, service.vips.clone());
    Some(Command::UpdateService { id, expect: None, spec, vips, kind: UpdateKind::Update })
}

fn obstacle(state: &State, service: &Service) -> Option<v1::Stuck> {
    // No task starts in a plan, so none has a network to share.
    if service.is_between_runs() || !service.spec.container.network_of.is_empty() {
        return None;
    }
    if service.spec.mode.replicas().is_none() && state.tasks_of(service.id).next().is_none() {
        let hint = "check its constraints against weft node inspect NODE".to_owned();
        return Some(v1::Stuck {
            reason: "no node is suitable".into(),
            hint,
            ..Default::default()
        });
    }
    let new = state.tasks_of(service.id).filter(|task| task.spec_version == service.spec_version);
    let pending = new
        .filter(|task| task.node.is_none())
        .filter_map(|task| task.stuck.as_ref())
        .find(|it| !it.hint.is_empty());
    pending.map(|pending| value::stuck(pending, None))
}
