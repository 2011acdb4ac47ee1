//! Clusters with nodes of several releases.

use std::sync::Arc;

use weft_model::{
    Cluster, Command, Proposal, ServiceId, State, Time,
    command::{Force, NewNode},
    fixtures,
    schema::{LEVEL, Level, PREVIOUS, release},
    spec::{ContainerSpec, NodeSpec, Role, ServiceSpec},
};

use crate::support::{apply, cluster_of, node_id, proposal, running};

const OLDER: Level = PREVIOUS - 1;

/// Returns a cluster at `level`, with a manager and workers that run the releases of these levels.
fn with(level: Level, nodes: &[Level]) -> State {
    let (mut state, cluster) =
        (State::default(), Cluster { founded: level, ..fixtures::cluster() });
    for (number, level) in (1..).zip(nodes) {
        let role = if number == 1 { Role::Manager } else { Role::Worker };
        let node = NewNode {
            id: node_id(number),
            spec: NodeSpec { role, ..Default::default() },
            description: running(number, &release(*level)),
        };
        let command = match role {
            Role::Manager => Command::CreateCluster { cluster: cluster.clone().into(), node },
            Role::Worker => Command::AddNode { node, secret: cluster.tokens.worker },
        };
        apply(&mut state, command).unwrap();
    }
    state
}

fn describe(number: u8, level: Level) -> Command {
    let description = running(number, &release(level));
    Command::DescribeNode { id: node_id(number), description, raft_incarnation: None }
}

fn create() -> Proposal {
    let spec = ServiceSpec::replicated("web", 1, ContainerSpec::new("rootfs:/srv", &["sh"]));
    let id = ServiceId::from_bytes([1; 32]);
    let create = Command::CreateService { id, spec: Arc::new(spec), vips: Default::default() };
    proposal(Time(2), create)
}

#[test]
fn new_cluster_starts_at_the_newest_level() {
    let state = cluster_of([(node_id(1), fixtures::description(1))]);
    assert_eq!((state.level(), state.due_level_change()), (LEVEL, None));
}

#[test]
fn level_rises_as_far_as_the_nodes_allow() {
    let (raise, migrate) =
        (Command::RaiseLevel { level: PREVIOUS }, Command::Migrate { level: LEVEL });
    for (level, nodes, due) in [
        (0, [LEVEL, PREVIOUS], Some(&raise)),
        (0, [PREVIOUS, LEVEL], Some(&raise)),
        (0, [LEVEL, LEVEL], Some(&migrate)),
        (0, [LEVEL, OLDER], Some(&migrate)),
        (0, [OLDER, LEVEL], None),
        (0, [PREVIOUS, OLDER], None),
        (PREVIOUS, [LEVEL, PREVIOUS], None),
        (PREVIOUS, [PREVIOUS, LEVEL], None),
        (PREVIOUS, [LEVEL, LEVEL], Some(&migrate)),
    ] {
        let mut state = with(level, &nodes);
        assert_eq!(state.due_level_change().as_ref(), due, "{level} {nodes:?}");
        let is_migrated = apply(&mut state, migrate.clone()).is_ok();
        assert_eq!(is_migrated, due == Some(&migrate), "{level} {nodes:?}");
    }
}

#[test]
fn what_is_new_waits_for_the_last_node() {
    let state = with(PREVIOUS, &[LEVEL, PREVIOUS]);
    assert_eq!(state.check_understood(&create()), Ok(()));
    let new = proposal(Time(2), Command::Migrate { level: LEVEL });
    let (next, previous) = (release(LEVEL), release(PREVIOUS));
    assert_eq!(
        state.check_understood(&new).unwrap_err().to_string(),
        format!("Migrate needs Weft {next} on every node: n2 runs {previous}")
    );
}

#[test]
fn cluster_with_a_node_that_is_too_old_changes_only_its_members() {
    let mut state = with(0, &[LEVEL, PREVIOUS, OLDER]);
    let refused = state.check_understood(&create()).unwrap_err().to_string();
    assert!(refused.ends_with(&format!("on every node: n3 runs {}", release(OLDER))), "{refused}");
    assert!(state.check_takes_part(&running(3, &release(OLDER))).is_err());
    assert_eq!(state.check_takes_part(&running(2, &release(PREVIOUS))), Ok(()));

    let remove = Command::RemoveNode { id: node_id(3), force: Force::Yes };
    assert_eq!(state.check_understood(&proposal(Time(2), remove.clone())), Ok(()));
    apply(&mut state, remove).unwrap();
    assert_eq!(state.check_understood(&create()), Ok(()));
}

#[test]
fn migrated_cluster_takes_no_older_node_but_keeps_its_record() {
    let mut state = with(0, &[LEVEL, LEVEL, OLDER]);
    apply(&mut state, Command::Migrate { level: LEVEL }).unwrap();
    let refused = apply(&mut state, describe(2, PREVIOUS)).unwrap_err().to_string();
    assert!(refused.contains(&format!("it runs Weft {}", release(PREVIOUS))), "{refused}");
    assert!(state.check_takes_part(&running(3, &release(OLDER))).is_err());
    apply(&mut state, describe(3, OLDER)).unwrap();
    apply(&mut state, describe(3, LEVEL)).unwrap();
}

#[test]
fn a_transaction_applies_all_or_nothing() {
    let mut proposal = create();
    proposal.commands.insert(0, Command::Transaction);
    let (mut state, mut rejected) = (with(LEVEL, &[LEVEL]), proposal.clone());
    rejected.commands.push(Command::RemoveService { id: ServiceId::from_bytes([2; 32]) });
    assert!(state.apply(3, &rejected).results.iter().all(Result::is_err));
    assert_eq!(state.services().count(), 0);
    state.apply(4, &proposal).into_result().unwrap();
    assert_eq!(state.services().count(), 1);
}
