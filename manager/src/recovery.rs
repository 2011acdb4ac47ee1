//! Recovery of a cluster with a single manager: the changes to its state, and notifying the nodes.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures::future::join_all;
use weft_model::{
    Command, NodeId, State,
    object::NodeState,
    spec::{NodeSpec, Role},
};
use weft_proto::{
    session::Hello,
    v1::{FollowRequest, FollowResponse, recovery_service_client::RecoveryServiceClient},
};

use crate::{
    dispatcher::{managers, move_aside},
    shared::Core,
};

/// Interval between calls to the nodes without a session.
const INTERVAL: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the commands that make `own` the only manager, with the address `address`.
pub(crate) fn single_manager_commands(
    state: &State,
    own: NodeId,
    address: SocketAddr,
) -> Vec<Command> {
    let set =
        |id, state, message: &str| Command::SetNodeState { id, state, message: message.to_owned() };
    let mut commands = vec![set(own, NodeState::Unknown, "recovering the cluster")];
    // The other managers may have been lost during the demotion of this one.
    if let Some(node) = state.node(own).filter(|node| node.spec.role == Role::Worker) {
        let spec = NodeSpec { role: Role::Manager, ..node.spec.clone() };
        commands.push(Command::UpdateNode { id: own, expect: None, spec });
    }
    // Demotions come last: one is refused while most of the other managers count as unreachable.
    let mut demotions = Vec::new();
    for node in state.nodes().filter(|node| node.id != own) {
        if node.description.address.ip() == address.ip()
            || node.description.data_path == address.ip()
        {
            commands.push(move_aside(node));
        }
        if node.spec.role == Role::Manager {
            // Former managers are marked in the state.
            let message = "was a manager before the cluster was recovered";
            commands.push(set(node.id, NodeState::Unknown, message));
            let spec = NodeSpec { role: Role::Worker, ..node.spec.clone() };
            demotions.push(Command::UpdateNode { id: node.id, expect: None, spec });
        }
    }
    commands.extend(demotions);
    commands.extend(state.faults().map(|fault| Command::RemoveFault { id: fault.id }));
    commands
}

/// Returns the commands after which the volumes of the nodes are unknown, until they report them.
/// The user has declared the nodes in `lost` gone, so nothing waits for those.
pub(crate) fn doubt_volumes(state: &State, lost: &[NodeId]) -> Vec<Command> {
    let moves = state.moves().filter(|it| it.stage.is_undecided());
    let error = "the cluster was recovered";
    let failed = moves.map(|it| Command::FailMove { id: it.id, error: error.to_owned() });
    let latest = state.bindings().map(|it| it.mark.generation).fold(state.revision(), u64::max);
    let nodes = state.nodes().filter(|node| !lost.contains(&node.id));
    let described = nodes.map(|node| {
        let mut description = node.description.clone();
        description.volumes.unknown_after = Some(latest);
        Command::DescribeNode { id: node.id, description, raft_incarnation: None }
    });
    failed.chain(described).collect()
}

/// Returns the commands that prepare the state of a backup for the manager `own`. That node runs this
/// release now, so that it does not hold back the migration of the state.
pub(crate) fn restore_commands(state: &State, own: NodeId) -> Vec<Command> {
    let mut commands = doubt_volumes(state, &[]);
    for command in &mut commands {
        if let Command::DescribeNode { id, description, .. } = command
            && *id == own
        {
            weft_model::schema::VERSION.clone_into(&mut description.engine_version);
        }
    }
    commands
}

/// While this manager leads, sends the managers' addresses to nodes without a session. They may
/// still use old addresses, or have a session with managers that were dropped by the recovery.
pub(crate) async fn notify_nodes(core: Arc<Core>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if !core.store.leadership().borrow().is_leader() {
            continue;
        }
        let state = core.store.view();
        let away = state.nodes().filter(|node| node.id != core.node && !node.in_touch());
        // Nodes that do not answer are called again.
        join_all(away.map(|node| notify(&core, node.id, node.description.address))).await;
    }
}

/// Removes a store from `hello` that belongs to the managers before a recovery. Once the state has
/// it, the store that replaces it would be rejected as wiped.
pub(crate) async fn drop_superseded_store(core: &Core, node: NodeId, hello: &mut Hello) {
    let Some(shown) = &hello.raft_incarnation else { return };
    let recovered = core.store.group() != core.cluster.to_string();
    let state = core.store.view();
    let known = state.node(node).and_then(|node| node.raft_incarnation.as_ref());
    if !recovered || known == Some(shown) {
        return;
    }
    let answer = notify(core, node, hello.description.address).await;
    if answer.is_some_and(|answer| answer.raft_incarnation != *shown) {
        hello.raft_incarnation = None;
    }
}

/// Sends the managers' addresses and their group to a node.
async fn notify(core: &Core, node: NodeId, address: SocketAddr) -> Option<FollowResponse> {
    let request = FollowRequest {
        managers: managers(&core.store.view()).into_iter().map(|(_, _, address)| address).collect(),
        group: core.store.group(),
    };
    let mut client =
        RecoveryServiceClient::new(core.channels.node(&address.to_string(), node).ok()?);
    let answer = tokio::time::timeout(TIMEOUT, client.follow(request)).await;
    Some(answer.ok()?.ok()?.into_inner())
}

#[cfg(test)]
mod tests {
    use weft_model::{Proposal, Time};

    use super::*;
    use weft_manager_controller::fixtures::{cluster, new_node, node_id};

    #[test]
    fn managers_are_demoted_although_one_was_down_before() {
        let (mut state, now) = (State::default(), Time(1));
        let mut apply = |commands: &dyn Fn(&State) -> Vec<Command>| {
            let proposal = Proposal { request: None, now, commands: commands(&state), note: None };
            state.apply(1, &proposal).into_result().unwrap();
        };
        let node = |number| new_node(number, Role::Manager);
        let founded = cluster(Default::default(), now);
        let (id, secret) = (node_id(3), founded.tokens.manager);
        apply(&|_| {
            vec![
                Command::CreateCluster { cluster: Box::new(founded.clone()), node: node(1) },
                Command::AddNode { node: node(2), secret },
                Command::AddNode { node: node(3), secret },
                Command::SetNodeState { id, state: NodeState::Down, message: String::new() },
            ]
        });
        apply(&|state| single_manager_commands(state, node_id(2), node(2).description.address));
        let managers = state.manager_nodes();
        assert_eq!(managers.map(|node| node.id).collect::<Vec<_>>(), [node_id(2)]);

        let commands = single_manager_commands(&state, node_id(1), node(1).description.address);
        state
            .apply(2, &Proposal { request: None, now, commands, note: None })
            .into_result()
            .unwrap();
        let managers = Vec::from_iter(state.manager_nodes().map(|node| node.id));
        assert_eq!(managers, [node_id(1)], "a demoted manager can recover the cluster");
    }
}
