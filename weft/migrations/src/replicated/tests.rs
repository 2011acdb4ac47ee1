//! Logs as the releases have written them.

use std::{sync::Arc, time::Duration};

use weft_model::{
    Cluster, Command, NetworkId, NodeId, Rejected, ServiceId, TaskId, Time,
    command::{NewNode, UpdateKind},
    fixtures,
    object::{ClusterSpec, ExtraToken, NodeDescription, NodeState, Slot, Subnet},
    schema::LEVEL,
    spec::{Access, ContainerSpec, Missing, Mount, NetworkSpec, NodeSpec, Role, ServiceSpec},
    stack,
};

use super::*;

fn write(state: &mut State, command: Command) -> Result<(), Rejected> {
    let now = state.now() + Duration::from_secs(1);
    let proposal = Proposal { now, commands: vec![command], ..Proposal::default() };
    apply(state, state.revision() + 1, &proposal).into_result().map(drop)
}

fn node_id(number: u8) -> NodeId {
    NodeId::from_bytes([number; 32])
}

fn manager(number: u8) -> NewNode {
    let spec = NodeSpec { role: Role::Manager, ..NodeSpec::default() };
    let description = NodeDescription { machine: "m".into(), ..fixtures::description(number) };
    NewNode { id: node_id(number), spec, description }
}

/// Returns a cluster of three managers that 0.5.0 has created, and that has reached `level`.
fn cluster(level: Level) -> State {
    let (mut state, cluster) = (State::default(), Cluster { founded: 4, ..fixtures::cluster() });
    let secret = cluster.tokens.manager;
    write(&mut state, Command::CreateCluster { cluster: cluster.into(), node: manager(1) })
        .unwrap();
    for number in [2, 3] {
        write(&mut state, Command::AddNode { node: manager(number), secret }).unwrap();
    }
    write(&mut state, Command::RaiseLevel { level }).unwrap();
    assert_eq!(state.level(), level);
    state
}

const DB: ServiceId = ServiceId::from_bytes([1; 32]);

fn database(image: &str) -> ServiceSpec {
    let mut spec = ServiceSpec::replicated("shop_db", 1, ContainerSpec::new(image, &["sh"]));
    spec.labels.insert(stack::NAMESPACE.into(), "shop".into());
    spec.container.mounts.push(Mount::Bind {
        source: "/srv/db".into(),
        target: "/db".into(),
        access: Access::ReadWrite,
        missing: Missing::Make,
        propagation: Default::default(),
        sharing: Default::default(),
    });
    spec
}

fn deploy(state: &mut State, spec: ServiceSpec) {
    let (id, spec, vips) = (DB, Arc::new(spec), Default::default());
    let command = match state.service(DB) {
        Some(_) => {
            Command::UpdateService { id, expect: None, spec, vips, kind: UpdateKind::Update }
        }
        None => Command::CreateService { id, spec, vips },
    };
    write(state, command).unwrap();
    let (stack, after_failure) = ("shop".into(), false);
    write(state, Command::RecordRelease { stack, after_failure, restores: None }).unwrap();
}

/// Returns the lowest level at which `holds` is true, and checks that it stays so.
fn first_with(holds: impl Fn(&mut State) -> bool) -> Level {
    let results = Vec::from_iter((0..=LEVEL).map(|level| holds(&mut cluster(level))));
    assert!(results.is_sorted(), "{results:?}");
    results.iter().position(|holds| *holds).unwrap() as Level
}

#[test]
fn entries_have_the_results_of_their_level() {
    let demotes_unreachable = |state: &mut State| {
        for id in [2, 3].map(node_id) {
            let (down, message) = (NodeState::Down, String::new());
            write(state, Command::SetNodeState { id, state: down, message }).unwrap();
        }
        let spec = NodeSpec::default();
        write(state, Command::UpdateNode { id: node_id(2), expect: None, spec }).is_ok()
    };
    assert_eq!(first_with(demotes_unreachable), 1);

    let task_has_force_update = |state: &mut State| {
        deploy(state, ServiceSpec { force_update: 7, ..database("rootfs:/a") });
        let id = TaskId::from_bytes([1; 32]);
        let create = Command::CreateTask {
            id,
            service: DB,
            slot: Slot::Replica(1),
            attempt: 0,
            start_at: Time(0),
            takes_over: false,
            held: false,
            like: None,
        };
        write(state, create).unwrap();
        state.task(id).unwrap().force_update == 7
    };
    assert_eq!(first_with(task_has_force_update), 2);

    let keeps_expired = |state: &mut State| {
        for number in [7, 8] {
            let (secret, expires) = ([number; 16], Some(state.now() + Duration::from_secs(2)));
            let token = ExtraToken { secret, role: Role::Worker, expires, uses: None };
            write(state, Command::MintToken { token }).unwrap();
        }
        state.cluster().unwrap().tokens.extra.len() == 2
    };
    assert_eq!(first_with(keeps_expired), 3);

    let moves_port_in_use = |state: &mut State| {
        let (mut spec, range) = (NetworkSpec::overlay("net"), "10.0.0.0/24".parse().unwrap());
        spec.options.insert("encrypted".into(), "true".into());
        let subnets = vec![Subnet {
            cidr: range,
            gateway: "10.0.0.1".parse().unwrap(),
            range,
            auxiliary: Default::default(),
            cursor: None,
            resting: Default::default(),
        }];
        let (id, vni) = (NetworkId::from_bytes([1; 32]), Some(65_536));
        write(state, Command::CreateNetwork { id, spec, vni, subnets }).unwrap();
        let spec = ClusterSpec { wireguard_port: 4500, ..ClusterSpec::default() };
        write(state, Command::UpdateCluster { expect: None, spec }).is_ok()
    };
    assert_eq!(first_with(moves_port_in_use), 3);

    let has_unique_versions = |state: &mut State| {
        deploy(state, database("rootfs:/a"));
        write(state, Command::RemoveService { id: DB }).unwrap();
        deploy(state, database("rootfs:/a"));
        state.service(DB).unwrap().meta.version > 1
    };
    assert_eq!(first_with(has_unique_versions), 4);
}

#[test]
fn only_a_cluster_of_this_release_starts_at_its_level() {
    let mut state = State::default();
    let cluster = fixtures::cluster().into();
    write(&mut state, Command::CreateCluster { cluster, node: manager(1) }).unwrap();
    assert_eq!((state.level(), self::cluster(0).level()), (LEVEL, 0));
}

/// Returns a spec as a client of 0.4.0 on `host` makes it.
fn of_0_4_0(image: &str, host: &str) -> ServiceSpec {
    let mut spec = database(image);
    spec.labels.insert("weft.compose.host".into(), host.into());
    spec.placement.constraints.push(format!("node.hostname=={host}").parse().unwrap());
    spec
}

#[test]
fn project_of_0_4_0_gets_a_binding_in_place_of_its_constraints() {
    let mut state = cluster(3);
    deploy(&mut state, of_0_4_0("rootfs:/a", "n2"));
    deploy(&mut state, of_0_4_0("rootfs:/b", "n2"));
    let before = state.service(DB).unwrap().clone();
    write(&mut state, Command::Migrate { level: LEVEL }).unwrap();

    let binding = state.host_binding("shop_db").unwrap();
    assert_eq!((binding.node, binding.is_active, binding.is_chosen), (node_id(2), true, false));
    assert_eq!(binding.paths, [("/srv/db".to_owned(), Access::ReadWrite)].into());
    let [first, second] = ["rootfs:/a", "rootfs:/b"]
        .map(|image| Arc::new(ServiceSpec { in_project: true, ..database(image) }));
    let service = state.service(DB).unwrap();
    assert_eq!((&service.spec, service.previous.as_ref()), (&second, Some(&first)));
    assert_eq!(Vec::from_iter(state.released_specs()), [&first, &second]);
    // Another version would replace its tasks.
    assert_eq!((service.meta, service.spec_version), (before.meta, before.spec_version));
    assert_eq!(state.check(), []);
}

#[test]
fn project_keeps_its_constraint_if_its_host_is_gone_or_it_is_newer_than_the_migration() {
    let mut state = cluster(3);
    deploy(&mut state, of_0_4_0("rootfs:/a", "gone"));
    write(&mut state, Command::Migrate { level: LEVEL }).unwrap();
    assert_eq!(*state.service(DB).unwrap().spec, of_0_4_0("rootfs:/a", "gone"));

    deploy(&mut state, of_0_4_0("rootfs:/a", "n2"));
    write(&mut state, Command::Migrate { level: LEVEL }).unwrap();
    assert_eq!(*state.service(DB).unwrap().spec, of_0_4_0("rootfs:/a", "n2"));
}
