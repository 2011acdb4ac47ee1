//! Services of a project stay with the paths of their hosts.

use weft_model::{
    spec::{Access, Mount, ServiceSpec},
    stack,
};

use super::*;
use crate::volumes::choices;

fn mounting(source: &str) -> impl Fn(&mut ServiceSpec) {
    move |spec| {
        spec.in_project = true;
        spec.labels.insert(stack::NAMESPACE.into(), "shop".into());
        spec.placement.constraints.extend("node.hostname!=none".parse());
        spec.container.mounts.push(Mount::Bind {
            source: source.into(),
            target: "/data".into(),
            access: Access::ReadWrite,
            missing: Default::default(),
            propagation: Default::default(),
            sharing: Default::default(),
        });
    }
}

fn drain(world: &mut World) {
    world.change_node(1, |spec| spec.availability = Availability::Drain);
    world.settle();
}

#[test]
fn binding_outlasts_the_service_and_attracts_overlapping_paths() {
    let mut world = World::running(2, 1, mounting("/srv/db"));
    world.apply(Command::RemoveService { id: WEB });
    world.other(1, 1, mounting("/srv/"));
    world.settle();
    world.other(2, 1, mounting("/srv/db/wal"));
    world.settle();
    assert_eq!(world.running_on(1), 2);
    drain(&mut world);
    world.web(1, mounting("/srv/db"));
    world.settle();
    assert_eq!(world.outline(), "1:new@n1");
}

#[test]
fn only_a_command_parts_a_service_from_its_directory() {
    let mut world = World::running(2, 1, mounting("/srv/db"));
    world.update(|spec| spec.placement.constraints.extend("node.hostname==n2".parse()));
    world.finish();
    world.assert_pending("/srv/db is on n1, which does not satisfy");
    let target = world.state.node(node_id(2)).unwrap();
    let choice = choices::bind(&world.state, "/srv/db", "", target, true).unwrap();
    choice.commands.into_iter().for_each(|command| world.apply(command));
    world.finish();
    assert_eq!(world.outline(), "1:new@n2");
    assert_eq!(world.state.host_binding("web").unwrap().node, node_id(2));
}

#[test]
fn sockets_shares_and_caches_hold_nothing() {
    type Change = fn(&mut ServiceSpec);
    let cases: [(&str, Change); 3] = [
        ("/var/run/docker.sock", |_| {}),
        ("/nfs", |spec| _ = spec.labels.insert(stack::ANY_NODE.into(), "true".into())),
        ("/var/log", |spec| {
            let Mount::Bind { sharing, .. } = &mut spec.container.mounts[0] else { unreachable!() };
            *sharing = weft_model::spec::PathSharing::PerNode;
        }),
    ];
    for (source, change) in cases {
        let mut world = World::running(2, 1, |spec| {
            mounting(source)(spec);
            change(spec);
        });
        drain(&mut world);
        assert_eq!(world.running_on(2), 1, "{source}");
    }
}

#[test]
fn path_holds_a_task_until_its_node_finds_it_to_be_a_share() {
    let mut world = World::running(2, 1, |spec| {
        spec.container.mounts.push(Mount::bind("/mnt/nas/", "/data", Access::ReadWrite));
    });
    drain(&mut world);
    assert_eq!(world.outline(), "1:new@n1");
    world.describe(1, |node| node.volumes.other_paths = ["/mnt/nas".to_owned()].into());
    world.finish();
    assert_eq!(world.outline(), "1:new@n2");
}

#[test]
fn members_share_a_directory_only_if_they_have_their_data_elsewhere() {
    let running = |change: fn(&mut ServiceSpec)| {
        let mut world = World::running(1, 1, |spec| {
            spec.container.mounts.push(Mount::bind("/srv/common", "/common", Access::ReadWrite));
            change(spec);
        });
        world.update(|spec| spec.mode = Mode::Replicated { replicas: 2 });
        world.finish();
        world.running_on(1)
    };
    assert_eq!(running(|spec| spec.member_of = "db".into()), 1);
    let by_slot = |spec: &mut ServiceSpec| {
        spec.container.mounts.push(Mount::bind("/srv/{{.Task.Slot}}", "/data", Access::ReadWrite));
    };
    assert_eq!(running(by_slot), 2);
}

#[test]
fn server_with_the_name_of_a_removed_node_does_not_get_its_directory() {
    for (machine, expected) in [("other", "1:new@-?"), ("same", "1:new@n2")] {
        let mut world = World::new(2, "10.0.0.0/24");
        world.describe(2, |node| node.machine = "same".to_owned());
        world.change_node(1, |spec| spec.availability = Availability::Pause);
        world.web(1, mounting("/srv/db"));
        world.settle();
        world.apply(Command::RemoveNode { id: node_id(2), force: Force::Yes });
        let mut node = crate::fixtures::new_node(2, weft_model::spec::Role::Worker);
        node.id = node_id(3);
        node.description.machine = machine.to_owned();
        world.apply(Command::AddNode { node, secret: [1; 16] });
        world.set_node(3, NodeState::Ready);
        world.finish();
        assert_eq!(world.outline(), expected);
    }
}
