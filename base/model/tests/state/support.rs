//! Objects for the tests, and the application of single commands.

use std::time::Duration;

use weft_model::{
    Command, NodeId, Proposal, Rejected, State, Subnet, Time,
    command::NewNode,
    fixtures,
    object::NodeDescription,
    spec::{NodeSpec, PoolSpec, Role},
};

pub fn proposal(now: Time, command: Command) -> Proposal {
    Proposal { request: None, now, commands: vec![command], note: None }
}

/// Applies a command as the next entry of the log, and checks the invariants.
pub fn apply_at(state: &mut State, now: Time, command: Command) -> Result<(), Rejected> {
    let proposal = proposal(now, command);
    let result = state.apply(state.revision() + 1, &proposal).into_result();
    assert_eq!(state.check(), vec![], "after {proposal:?}");
    result.map(drop)
}

/// Applies a command one second after the last one.
pub fn apply(state: &mut State, command: Command) -> Result<(), Rejected> {
    apply_at(state, state.now() + Duration::from_secs(1), command)
}

/// Returns a cluster of these nodes. The first is a manager, and the others are workers.
pub fn cluster_of(nodes: impl IntoIterator<Item = (NodeId, NodeDescription)>) -> State {
    let mut state = State::default();
    for (id, description) in nodes {
        let node =
            |role| NewNode { id, spec: NodeSpec { role, ..Default::default() }, description };
        let command = match state.cluster() {
            None => Command::CreateCluster {
                cluster: fixtures::cluster().into(),
                node: node(Role::Manager),
            },
            Some(cluster) => {
                Command::AddNode { node: node(Role::Worker), secret: cluster.tokens.worker }
            }
        };
        apply(&mut state, command).unwrap();
    }
    state
}

pub fn node_id(number: u8) -> NodeId {
    NodeId::from_bytes([number; 32])
}

/// Returns the description of a node that runs this release.
pub fn running(number: u8, version: &str) -> NodeDescription {
    NodeDescription { engine_version: version.into(), ..fixtures::description(number) }
}

/// Returns a subnet whose gateway is its first address.
pub fn subnet(cidr: &str) -> Subnet {
    Subnet::of(cidr.parse().unwrap(), &PoolSpec::default())
}
