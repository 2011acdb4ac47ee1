//! Tasks and published ports in a cluster with a node that plain overlay networks do not reach.

use weft_model::spec::{PublishMode, ServicePort, ServiceSpec};

use super::{replacing::release, *};
use crate::plain::notice;

/// Returns a cluster whose second node is closed.
fn world() -> World {
    let mut world = World::new(2, "10.0.0.0/24");
    close(&mut world);
    world
}

fn close(world: &mut World) {
    world.describe(2, |it| (it.closed, it.no_vxlan) = (true, true));
}

fn only_published(spec: &mut ServiceSpec) {
    spec.networks.clear();
    spec.ports = vec![ServicePort { target: 80, published: 80, ..Default::default() }];
}

fn has_encrypted_ingress(world: &World) -> Vec<bool> {
    let encrypted =
        |task: &Arc<Task>| world.state.network(task.networks[0].network).unwrap().encrypted;
    world.live().iter().map(encrypted).collect()
}

#[test]
fn tasks_of_a_plain_network_wait_until_it_reaches_the_node() {
    let mut world = world();
    world.web(2, |spec| spec.placement.max_replicas_per_node = 1);
    world.settle();
    assert_eq!(world.outline(), "1:new@n1 2:new@-?");
    world.assert_pending("unencrypted network net does not reach 1 node");
    world.describe(2, |it| it.no_vxlan = false);
    world.settle();
    assert_eq!(world.outline(), "1:new@n1 2:new@n2");
}

#[test]
fn global_service_leaves_the_node_out_with_a_notice() {
    let mut world = world();
    world.web(0, |spec| spec.mode = Mode::Global);
    world.settle();
    assert_eq!((world.live().len(), world.running_on(1)), (1, 1));
    let notice = notice(&world.state, world.state.service(WEB).unwrap()).unwrap();
    assert!(notice.contains("closed node n2") && notice.contains("--opt encrypted"), "{notice}");
}

#[test]
fn tasks_that_ran_before_stay_and_are_replaced_in_place() {
    let mut world = World::running(2, 2, |_| {});
    let before = world.live();
    close(&mut world);
    world.settle();
    assert_eq!(world.live(), before);
    world.update(release);
    world.finish();
    assert_eq!(world.outline(), "1:new@n1 2:new@n2");
}

#[test]
fn new_and_waiting_tasks_get_the_encrypted_ingress_network() {
    let mut world = World::new(2, "10.0.0.0/24");
    world.set_node(2, NodeState::Down);
    world.web(2, |spec| {
        only_published(spec);
        spec.placement.max_replicas_per_node = 1;
    });
    world.settle();
    close(&mut world);
    world.set_node(2, NodeState::Ready);
    world.settle();
    assert_eq!(world.outline(), "1:new@n1 2:new@n2");
    assert_eq!(has_encrypted_ingress(&world), [false, true]);
}

#[test]
fn ports_stay_plain_in_host_mode() {
    let mut world = world();
    world.web(2, |spec| {
        only_published(spec);
        spec.ports[0].mode = PublishMode::Host;
    });
    world.settle();
    assert_eq!(world.outline(), "1:new@n1 2:new@n2");
    assert_eq!(has_encrypted_ingress(&world), [false, false]);
}
