//! Which node gets a task, which task is removed first, and when the first task may start.

use weft_model::{
    ServiceId,
    command::Force,
    spec::{ImagePin, PublishMode, ServicePort, ServiceSpec},
    stack::DEPENDS_ON,
};

use super::{replacing::release, volumes::volume, *};

#[test]
fn a_node_on_which_a_service_keeps_failing_is_avoided_for_five_minutes() {
    let mut world = World::running(2, 1, |spec| spec.restart.delay = Duration::ZERO);
    let (fails, stops) = (TaskState::Failed, TaskState::Shutdown);
    for (pause, end, next) in [
        (0, fails, "n1"),
        (0, fails, "n1"),
        (0, fails, "n2"),
        (290, stops, "n2"),
        (20, stops, "n1"),
    ] {
        world.pass(pause);
        world.end(0, end);
        world.settle();
        assert_eq!(world.outline(), format!("1:new@{next}"), "after {pause} s");
    }
}

#[test]
fn a_successor_stays_on_its_node_unless_both_tasks_would_exceed_the_maximum() {
    use UpdateOrder::{StartFirst, StopFirst};
    for (order, most, node) in
        [(StopFirst, 1, "n2"), (StartFirst, 0, "n2"), (StartFirst, 2, "n2"), (StartFirst, 1, "n1")]
    {
        let mut world = World::new(2, "10.0.0.0/24");
        world.set_node(1, NodeState::Down);
        world.web(1, |it| (it.update.order, it.placement.max_replicas_per_node) = (order, most));
        world.settle();
        world.set_node(1, NodeState::Ready);
        world.update(release);
        world.finish();
        assert_eq!(world.outline(), format!("1:new@{node}"), "{order:?} {most}");
    }
}

#[test]
fn a_lower_maximum_of_replicas_moves_only_the_tasks_above_it() {
    let mut world = World::new(2, "10.0.0.0/24");
    world.set_node(2, NodeState::Down);
    world.web(3, |_| {});
    world.settle();
    world.set_node(2, NodeState::Ready);
    let before = world.ids();
    world.update(|spec| spec.placement.max_replicas_per_node = 2);
    world.finish();
    assert_eq!((&world.ids()[..2], world.running_on(2)), (&before[..2], 1));
}

#[test]
fn tasks_leave_a_node_that_loses_the_label_of_their_constraint() {
    for mode in [Mode::Replicated { replicas: 1 }, Mode::Global] {
        let mut world = World::new(2, "10.0.0.0/24");
        let constraints = vec!["node.labels.disk==ssd".parse().unwrap()];
        world.web(1, |spec| (spec.mode, spec.placement.constraints) = (mode, constraints));
        for (first, second, expected) in [("ssd", "hdd", [1, 0]), ("hdd", "ssd", [0, 1])] {
            world.label(1, "disk", first);
            world.label(2, "disk", second);
            world.finish();
            let found = [1, 2].map(|number| world.running_on(number));
            assert_eq!((found, world.live().len()), (expected, 1), "{mode:?}");
        }
    }
}

#[test]
fn a_global_service_leaves_no_task_of_a_removed_node() {
    let mut world = World::running(2, 0, |spec| spec.mode = Mode::Global);
    world.apply(Command::RemoveNode { id: node_id(2), force: Force::Yes });
    world.settle();
    assert_eq!(world.state.tasks().count(), 1);
}

fn host_port(spec: &mut ServiceSpec) {
    let mode = PublishMode::Host;
    spec.ports = vec![ServicePort { target: 80, published: 8080, mode, ..Default::default() }];
}

#[test]
fn a_node_without_the_platform_or_the_driver_gets_no_task() {
    let arm: fn(&mut ServiceSpec) = |spec| {
        let digest = format!("sha256:{}", "0".repeat(64));
        let platforms = [("linux/arm64".to_owned(), digest.clone())].into();
        spec.container.image_pin = Some(ImagePin { digest, platforms });
    };
    let driver: fn(&mut ServiceSpec) = |spec| {
        let mut mount = volume("data");
        let weft_model::spec::Mount::Volume { driver, .. } = &mut mount else { unreachable!() };
        *driver = "acme".into();
        spec.container.mounts.push(mount);
    };
    World::running(1, 1, arm).assert_pending("unsupported platform on 1 node");
    World::running(1, 1, driver).assert_pending("missing plugin on 1 node: acme");
}

#[test]
fn a_port_in_host_mode_is_shared_only_with_the_successor() {
    let mut world = World::running(1, 1, host_port);
    world.update(release);
    world.finish();
    assert_eq!(world.outline(), "1:new@n1");
    world.scale(2);
    world.assert_pending("host-mode port 8080");
}

#[test]
fn the_first_published_port_creates_an_ingress_network_with_an_address_for_each_node() {
    let mut world = World::running(2, 1, |_| {});
    assert_eq!(world.state.ingress_networks().count(), 0);
    world.update(|spec| {
        spec.ports = vec![ServicePort { target: 80, published: 80, ..Default::default() }];
    });
    world.finish();
    world.apply(Command::RemoveNode { id: node_id(2), force: Force::Yes });
    world.settle();
    let ingress = world.state.ingress_networks().next().unwrap();
    assert_eq!(ingress.subnets[0].cidr.to_string(), "198.19.0.0/18");
    assert_eq!((ingress.has_ipv6(), ingress.gateway_nodes()), (true, [node_id(1)].into()));
}

#[test]
fn scaling_down_removes_a_task_that_does_not_serve_unless_slots_have_their_own_data() {
    let silent: fn(&mut World) = |world| world.set_node(1, NodeState::Silent);
    let drained: fn(&mut World) =
        |world| world.change_node(1, |spec| spec.availability = Availability::Drain);
    for (harm, name, expected) in [
        (silent, "data", "2:new@n2 3:new@n3"),
        (drained, "data", "2:new@n2 3:new@n3"),
        (silent, "data-{{.Service.Name}}", "2:new@n2 3:new@n3"),
        (silent, "data{{.Task.Slot}}", "1:new@n1 2:new@n2 3:new@n3"),
        (drained, "data{{.Task.Slot}}", "1:new@n1 2:new@n2"),
    ] {
        let mut world = World::running(3, 3, |spec| spec.container.mounts.push(volume(name)));
        harm(&mut world);
        world.scale(2);
        assert_eq!(world.outline(), expected, "{name}");
    }
}

#[test]
fn a_first_task_waits_until_its_dependency_meets_the_condition() {
    use TaskState::{Assigned, Complete, Running, Starting};
    for (condition, too_early, enough, goal) in [
        ("service_started", Starting, Running, "start"),
        ("service_started", Assigned, Complete, "start"),
        ("service_healthy", Starting, Running, "become healthy"),
        ("service_completed_successfully", Running, Complete, "complete"),
    ] {
        let mut world = World::new(1, "10.0.0.0/24");
        world.other(1, 1, |spec| spec.restart.condition = RestartCondition::OnFailure);
        // A service without tasks is ready.
        world.other(2, 0, |_| {});
        let dependencies = format!("s2:{condition},s1:{condition}");
        world.web(1, |spec| drop(spec.labels.insert(DEPENDS_ON.into(), dependencies)));
        world.run_controllers();
        let needed = world.state.tasks_of(ServiceId::from_bytes([1; 32])).next().unwrap().clone();
        world.report(node_id(1), &needed, too_early);
        world.run_controllers();
        world.assert_pending(&format!("waiting for service s1 to {goal}"));
        world.report(node_id(1), &needed, enough);
        world.run_controllers();
        assert_eq!(world.outline(), "1:new@n1?", "{condition}");

        // Later tasks do not wait.
        world.update(|spec| {
            spec.labels.insert(DEPENDS_ON.into(), "s3:service_completed_successfully".into());
        });
        world.other(3, 1, |_| {});
        world.scale(2);
        assert_eq!(world.outline(), "1:new@n1 2:new@n1", "{condition}");
    }
}
