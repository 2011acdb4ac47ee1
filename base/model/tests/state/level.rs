//! Clusters with nodes of several releases.

use std::sync::Arc;

use weft_model::{
    Command, Proposal, ServiceId, State, Time,
    object::{ClusterSpec, NodeDescription, SecretKey},
    schema::{self, LEVEL, VERSION, level_of, release},
    spec::{ContainerSpec, ServiceSpec},
};

use crate::support::{apply, cluster_of, node_id, proposal, running};

/// Returns a cluster of two nodes, the second of which runs `version`.
fn with(version: &str) -> State {
    cluster_of([(node_id(1), running(1, VERSION)), (node_id(2), running(2, version))])
}

fn create(change: impl FnOnce(&mut ContainerSpec)) -> Proposal {
    let mut spec = ServiceSpec::replicated("web", 1, ContainerSpec::new("rootfs:/srv", &["sh"]));
    change(&mut spec.container);
    let id = ServiceId::from_bytes([1; 32]);
    let create = Command::CreateService { id, spec: Arc::new(spec), vips: Default::default() };
    proposal(Time(2), create)
}

#[test]
fn versions_have_levels() {
    assert_eq!([level_of("0.1.0"), level_of(VERSION), level_of("99.0.0")], [0, LEVEL, LEVEL]);
    assert_eq!([level_of(""), level_of("0.1"), level_of("0.1.7-rc1")], [0, 0, 0]);
    assert_eq!([release(0), release(LEVEL)], ["0.1.0", VERSION]);
}

#[test]
fn feature_requires_support_on_all_nodes_and_then_excludes_older_ones() {
    let old = with("0.1.0");
    // Features of 0.1.0 are encoded as in that release, and require nothing.
    assert_eq!(schema::needs(&create(|_| {})), None);
    assert_eq!(old.raise_for(&create(|_| {})), Ok(None));
    let refused = old.raise_for(&create(|spec| spec.host_network = true)).unwrap_err().to_string();
    assert_eq!(refused, "host network needs Weft 0.2.0 on every node: n2 runs 0.1.0");

    let mut state = with(VERSION);
    let raise = state.raise_for(&create(|spec| spec.host_network = true)).unwrap();
    assert_eq!(raise, Some(Command::RaiseLevel { level: 1 }));
    apply(&mut state, raise.unwrap()).unwrap();
    assert_eq!(state.raise_for(&create(|spec| spec.host_network = true)), Ok(None));
    let description = running(2, "0.1.0");
    let back = Command::DescribeNode { id: node_id(2), description, raft_incarnation: None };
    let refused = apply(&mut state, back).unwrap_err().to_string();
    assert!(refused.contains("it runs Weft 0.1.0"), "{refused}");
}

#[test]
fn autolock_requires_support_on_all_nodes() {
    let spec = ClusterSpec { autolock: Some(SecretKey([7; 32])), ..ClusterSpec::default() };
    let update = Command::UpdateCluster { expect: None, spec };
    let proposal = proposal(Time(2), update);
    let refused = with("0.1.0").raise_for(&proposal).unwrap_err().to_string();
    assert_eq!(refused, "autolock needs Weft 0.2.0 on every node: n2 runs 0.1.0");
    assert_eq!(with(VERSION).raise_for(&proposal), Ok(Some(Command::RaiseLevel { level: 1 })));
}

#[test]
fn grant_of_a_port_of_the_nodes_requires_support_on_all_nodes() {
    use weft_model::team::{Grant, User};

    let put = |name: &str| {
        let grant = Grant { uses: [name.to_owned()].into(), ..Grant::default() };
        let user = User {
            id: "1".to_owned(),
            name: "ci".to_owned(),
            created: Time(1),
            grant: Some(Arc::new(grant)),
            token: None,
            login: None,
        };
        proposal(Time(2), Command::PutUser { user: Arc::new(user) })
    };
    assert!(with("0.4.0").raise_for(&put("network/web")).is_ok());
    let refused = with("0.4.0").raise_for(&put("host/443")).unwrap_err().to_string();
    assert!(refused.starts_with("a grant of a port of the nodes needs Weft 0.5.0"), "{refused}");
}

#[test]
fn constraint_on_engine_labels_requires_support_on_all_nodes() {
    let mut proposal = create(|_| {});
    let Command::CreateService { spec, .. } = &mut proposal.commands[0] else { unreachable!() };
    Arc::make_mut(spec).placement.constraints.push("engine.labels.disk==ssd".parse().unwrap());
    let refused = with("0.2.0").raise_for(&proposal).unwrap_err().to_string();
    assert!(refused.starts_with("a constraint on engine.labels needs Weft 0.3.0"), "{refused}");
    assert_eq!(with(VERSION).raise_for(&proposal), Ok(Some(Command::RaiseLevel { level: 2 })));
}

#[test]
fn affinity_and_schedules_require_support_on_all_nodes() {
    for what in ["a constraint on a service", "schedule"] {
        let mut proposal = create(|_| {});
        let Command::CreateService { spec, .. } = &mut proposal.commands[0] else { unreachable!() };
        let spec = Arc::make_mut(spec);
        match what {
            "schedule" => spec.schedule = Some(weft_model::spec::Schedule::new("@daily", "")),
            _ => spec.placement.constraints.push("service!=db".parse().unwrap()),
        }
        let refused = with("0.2.0").raise_for(&proposal).unwrap_err().to_string();
        assert!(refused.starts_with(&format!("{what} needs Weft 0.3.0")), "{refused}");
    }
}

#[test]
fn new_fields_in_a_node_description_require_no_level() {
    let state = with("0.1.0");
    let description =
        NodeDescription { machine: "m".to_owned(), no_ipv6: true, ..running(1, VERSION) };
    let describe = Command::DescribeNode { id: node_id(1), description, raft_incarnation: None };
    let proposal = proposal(Time(2), describe);
    assert_eq!(state.raise_for(&proposal), Ok(None));
}

#[test]
fn a_transaction_needs_the_new_level_and_applies_all_or_nothing() {
    let mut proposal = create(|_| {});
    proposal.commands.insert(0, Command::Transaction);
    assert!(with("0.1.0").raise_for(&proposal).is_err());
    let (mut state, mut rejected) = (with(VERSION), proposal.clone());
    rejected.commands.push(Command::RemoveService { id: ServiceId::from_bytes([2; 32]) });
    assert!(state.apply(3, &rejected).results.iter().all(Result::is_err));
    assert_eq!(state.services().count(), 0);
    state.apply(4, &proposal).into_result().unwrap();
    assert_eq!(state.services().count(), 1);
}

#[test]
fn secret_does_not_hide_a_newer_feature_in_the_same_proposal() {
    use weft_model::secret::{SecretKind, SecretSpec};
    let spec = SecretSpec {
        kind: SecretKind::Secret,
        name: "key".into(),
        labels: [].into(),
        template: false,
    };
    let id = weft_model::SecretId::from_bytes([1; 32]);
    let commands = vec![
        Command::CreateSecret { id, spec, data: vec![1].into() },
        Command::UnbindVolume { name: "data".into(), forget: [].into() },
    ];
    assert!(with("0.2.0").raise_for(&Proposal { commands, ..Proposal::default() }).is_err());
}

#[test]
fn public_address_needs_all_nodes_although_descriptions_do_not() {
    let plain = running(1, VERSION);
    let private = Some(running(9, VERSION).announced());
    let describe = |description| {
        let id = node_id(1);
        proposal(Time(2), Command::DescribeNode { id, description, raft_incarnation: None })
    };
    let public = describe(NodeDescription { private, ..plain.clone() });
    assert!(matches!(with("0.2.0").raise_for(&describe(plain)), Ok(None)));
    let refused = with("0.2.0").raise_for(&public).unwrap_err().to_string();
    assert!(refused.contains("a public address needs Weft"), "{refused}");
    assert!(matches!(with(VERSION).raise_for(&public), Ok(Some(Command::RaiseLevel { level: 2 }))));
}
