//! Services of a project stay with the paths of their hosts.

use weft_model::{
    spec::{Access, Mount, ServiceSpec},
    stack,
};

use super::*;
use crate::hosts::notices;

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
    assert_eq!(world.running_on(2), 0);
    world.assert_pending("stays on node n1, whose /srv/db it uses");
}

#[test]
fn constraint_that_names_a_node_moves_the_binding_with_a_warning() {
    let mut world = World::running(2, 1, mounting("/srv/db"));
    world.update(|spec| spec.placement.constraints.extend("node.hostname==n2".parse()));
    let warnings = notices::of_service(&world.state, world.state.service(WEB).unwrap());
    assert_eq!(warnings, ["web leaves /srv/db, whose data stays on n1"]);
    world.finish();
    assert_eq!(world.state.host_binding("web").unwrap().node, node_id(2));
}

#[test]
fn sockets_shared_paths_and_stacks_are_not_bound() {
    type Change = fn(&mut ServiceSpec);
    let cases: [(&str, Change); 3] = [
        ("/var/run/docker.sock", |_| {}),
        ("/nfs", |spec| _ = spec.labels.insert(stack::ANY_NODE.into(), "true".into())),
        ("/srv/db", |spec| spec.in_project = false),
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
fn service_that_has_moved_outside_of_its_project_restarts_where_it_is() {
    let mut world = World::running(2, 1, |spec| {
        mounting("/srv/db")(spec);
        super::volumes::with_data(spec);
    });
    world.update(|spec| spec.in_project = false);
    drain(&mut world);
    world.fewest_serving();
    world.update(|spec| {
        spec.in_project = true;
        spec.force_update += 1;
    });
    world.finish();
    assert_eq!(world.outline(), "1:new@n2");
}
