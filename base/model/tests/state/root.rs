//! Rotation of the root certificate.

use std::time::Duration;

use weft_model::{
    Command, State, Time,
    assignments::{Item, Key},
    command::{Force, NewNode},
    object::{ClientCertificate, ClientRole, ExtraToken, NodeDescription, NodeState},
    root::{FormerRoot, RootRotation, RootsItem},
    schema::VERSION,
    spec::{NodeSpec, Role},
};

use crate::support::{apply, node_id, running};

/// Returns a cluster of three nodes, the first a manager, with certificates of the first root.
fn cluster() -> State {
    let mut state = State::default();
    let mut cluster = weft_model::fixtures::cluster();
    cluster.root_certificate = "root 0".into();
    let secret = cluster.tokens.worker;
    let (id, description) = (node_id(1), running(1, VERSION));
    let node =
        NewNode { id, spec: NodeSpec { role: Role::Manager, ..Default::default() }, description };
    let create = Command::CreateCluster { cluster: Box::new(cluster), node };
    apply(&mut state, create).unwrap();
    for number in [2, 3] {
        let (id, description) = (node_id(number), running(number, VERSION));
        let node = NewNode { id, spec: Default::default(), description };
        apply(&mut state, Command::AddNode { node, secret }).unwrap();
    }
    for number in 1..=3 {
        has_certificate_of(&mut state, number, "0");
    }
    state
}

/// Records that a node has a certificate of this root.
fn has_certificate_of(state: &mut State, number: u8, root: &str) {
    let id = node_id(number);
    let description = NodeDescription {
        certificate_root: root.into(),
        ..state.node(id).unwrap().description.clone()
    };
    apply(state, Command::DescribeNode { id, description, raft_incarnation: None }).unwrap();
}

fn to_root(next: &str, from: &str) -> RootRotation {
    RootRotation {
        id: next.into(),
        certificate: format!("root {next}"),
        key: format!("key {next}"),
        former: FormerRoot {
            id: from.into(),
            certificate: format!("root {from}"),
            successor: format!("{next} by {from}"),
        },
        worker_token: [7; 16],
        manager_token: [8; 16],
        keep_clients: false,
        abandoned: Vec::new(),
    }
}

fn rotate(rotation: RootRotation) -> Command {
    Command::RotateRoot { rotation: Box::new(rotation), certificate_expiry: None }
}

fn finish(id: &str) -> Command {
    Command::FinishRootRotation { id: id.into() }
}

fn roots_of(state: &State) -> Option<RootsItem> {
    match state.assignments(node_id(1)).items.remove(&Key::Cluster) {
        Some(Item::Cluster(cluster)) => cluster.roots,
        other => panic!("{other:?}"),
    }
}

fn waits_for(state: &State, root: &str) -> Vec<String> {
    let nodes = state.nodes_without_certificate_of(root);
    nodes.map(|node| node.description.hostname.clone()).collect()
}

#[test]
fn rotation_waits_for_all_nodes() {
    let mut state = cluster();
    assert_eq!(roots_of(&state), None);
    let token = ExtraToken { secret: [9; 16], role: Role::Worker, expires: None, uses: None };
    apply(&mut state, Command::MintToken { token }).unwrap();
    let expiry = Duration::from_secs(7200);
    let rotation = Box::new(to_root("1", "0"));
    apply(&mut state, Command::RotateRoot { rotation, certificate_expiry: Some(expiry) }).unwrap();
    assert_eq!(state.cluster().unwrap().spec.certificate_expiry, expiry);
    let roots = roots_of(&state).unwrap();
    assert_eq!((roots.certificate.as_str(), roots.next.as_str()), ("root 0", "root 1"));
    for number in [1, 3] {
        has_certificate_of(&mut state, number, "1");
    }
    assert_eq!(waits_for(&state, "1"), ["n2"]);
    assert!(apply(&mut state, finish("1")).is_err());
    assert_eq!(state.cluster().unwrap().tokens.worker, [1; 16]);

    has_certificate_of(&mut state, 2, "1");
    assert!(state.may_finish_root_rotation());
    apply(&mut state, finish("1")).unwrap();
    let cluster = state.cluster().unwrap();
    assert_eq!((cluster.root_certificate.as_str(), cluster.root_key.as_str()), ("root 1", "key 1"));
    assert_eq!((cluster.tokens.worker, cluster.tokens.manager), ([7; 16], [8; 16]));
    assert_eq!(cluster.tokens.extra, []);
    let roots = roots_of(&state).unwrap();
    assert_eq!((roots.certificate.as_str(), roots.next.as_str()), ("root 1", ""));
    assert_eq!(roots.former, ["root 0"]);
    assert!(!state.may_finish_root_rotation());
    // A leader that missed the end must not certify the next root with the former one.
    assert!(apply(&mut state, rotate(to_root("2", "0"))).is_err());
}

#[test]
fn rotation_waits_for_unreachable_nodes_but_not_for_those_that_left() {
    let mut state = cluster();
    apply(&mut state, Command::NodeCleared { id: node_id(3) }).unwrap();
    apply(&mut state, rotate(to_root("1", "0"))).unwrap();
    has_certificate_of(&mut state, 1, "1");
    let (id, message) = (node_id(2), String::new());
    apply(&mut state, Command::SetNodeState { id, state: NodeState::Down, message }).unwrap();
    assert_eq!(waits_for(&state, "1"), ["n2"]);
    apply(&mut state, Command::RemoveNode { id, force: Force::No }).unwrap();
    assert!(state.may_finish_root_rotation());
}

#[test]
fn new_rotation_replaces_the_previous_one() {
    let mut state = cluster();
    apply(&mut state, rotate(to_root("1", "0"))).unwrap();
    (1..=3).for_each(|number| has_certificate_of(&mut state, number, "1"));
    apply(&mut state, rotate(to_root("2", "0"))).unwrap();
    assert_eq!(waits_for(&state, "2").len(), 3);
    let refused = apply(&mut state, finish("1")).unwrap_err().to_string();
    assert!(refused.contains("another rotation has replaced it"), "{refused}");
    let rotation = state.cluster().unwrap().root_rotation.clone().unwrap();
    assert_eq!(rotation.abandoned, ["root 1"]);
    (1..=3).for_each(|number| has_certificate_of(&mut state, number, "2"));
    apply(&mut state, finish("2")).unwrap();
    assert_eq!(state.cluster().unwrap().root_certificate, "root 2");
}

#[test]
fn rotation_revokes_old_client_certificates_and_can_wait_for_clients() {
    let mut state = cluster();
    let note = |serial: &str, name: &str| Command::NoteClient {
        certificate: ClientCertificate {
            serial: serial.into(),
            name: name.into(),
            issued: Time(1),
            expires: Time(1_000_000),
            revoked: None,
            former_root: false,
            client_role: ClientRole::Admin,
        },
    };
    apply(&mut state, note("a", "ci")).unwrap();
    apply(&mut state, note("b", "graphs")).unwrap();
    apply(&mut state, rotate(RootRotation { keep_clients: true, ..to_root("1", "0") })).unwrap();
    (1..=3).for_each(|number| has_certificate_of(&mut state, number, "1"));
    let names = |state: &State| {
        let clients = state.clients_of_former_root();
        clients.map(|client| client.name.clone()).collect::<Vec<_>>()
    };
    assert_eq!(names(&state), ["ci", "graphs"]);
    assert!(!state.may_finish_root_rotation());
    apply(&mut state, note("c", "ci")).unwrap();
    apply(&mut state, Command::RevokeClient { serials: vec!["b".into()] }).unwrap();
    assert_eq!(names(&state), [""; 0]);
    apply(&mut state, finish("1")).unwrap();
    let revoked = |serial| state.client(serial).unwrap().revoked.is_some();
    assert_eq!(["a", "b", "c"].map(revoked), [true, true, false]);
}
