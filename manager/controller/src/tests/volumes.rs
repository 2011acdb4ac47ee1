//! Tests of the bindings of volumes.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use weft_model::{
    Command, TaskState, Time,
    command::{Force, TaskReport},
    object::{NodeState, Slot, VolumeStage},
    spec::{Access, Availability, Mode, Mount, Role, ServiceSpec, UpdateOrder, VolumeScope},
};

use super::world::World;
use crate::fixtures::node_id;

pub(super) fn world(nodes: u8) -> World {
    World::new(nodes, "10.0.0.0/24")
}

pub(super) fn volume(name: &str) -> Mount {
    Mount::Volume {
        name: name.to_owned(),
        target: format!("/{name}"),
        access: Access::ReadWrite,
        nocopy: false,
        subpath: String::new(),
        options: [].into(),
        labels: [].into(),
        driver: String::new(),
        scope: VolumeScope::Cluster,
    }
}

pub(super) fn with_access(access: Access) -> Mount {
    let mut mount = volume("data");
    let Mount::Volume { access: own, .. } = &mut mount else { unreachable!() };
    *own = access;
    mount
}

pub(super) fn with_data(spec: &mut ServiceSpec) {
    spec.container.mounts.push(volume("data"));
}

pub(super) fn on(number: u8) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        spec.placement.constraints = vec![format!("node.hostname==n{number}").parse().unwrap()]
    }
}

pub(super) fn report_copy(world: &mut World, number: u8, name: &str, generation: u64) {
    world.describe(number, |node| {
        node.volumes.filled.insert(name.to_owned(), generation);
    });
}

pub(super) fn unbind(world: &mut World, name: &str, forget: &[u8]) {
    let id = world.state.binding(name).map(|volume| volume.mark.id).unwrap_or_default();
    let forget = forget.iter().copied().map(node_id).collect();
    world.apply(Command::UnbindVolume { name: name.to_owned(), id, forget });
}

pub(super) fn bindings(world: &World) -> Vec<String> {
    world.state.bindings().map(|it| format!("{} {}", it.name, it.hostname)).collect()
}

#[test]
fn only_volumes_with_one_place_for_their_data_are_bound() {
    type Change = fn(&mut Mount);
    let keep: Change = |_| {};
    let cache: Change = |mount| {
        let Mount::Volume { scope, .. } = mount else { unreachable!() };
        *scope = VolumeScope::Node;
    };
    let nfs: Change = |mount| {
        let Mount::Volume { options, .. } = mount else { unreachable!() };
        options.insert("type".into(), "nfs".into());
    };
    let replicas = |replicas| Mode::Replicated { replicas };
    for (name, mode, change, expected) in [
        ("data", replicas(1), keep, &["data n1"][..]),
        ("{{.Service.Name}}-data", replicas(1), keep, &["web-data n1"]),
        ("data{{.Task.Slot}}", replicas(2), keep, &["data1 n1", "data2 n2"]),
        ("data", replicas(2), keep, &[]),
        ("data", Mode::Global, keep, &[]),
        ("data-{{.Node.Hostname}}", replicas(1), keep, &[]),
        ("{{.Task.Name}}", replicas(1), keep, &[]),
        ("", replicas(1), keep, &[]),
        ("data", replicas(1), cache, &[]),
        ("data", replicas(1), nfs, &[]),
    ] {
        let (mut world, mut mount) = (world(2), volume(name));
        change(&mut mount);
        world.web(1, |spec| (spec.mode, spec.container.mounts) = (mode, vec![mount]));
        world.settle();
        assert_eq!(bindings(&world), expected, "{name} {mode:?}");
        assert!(world.state.bindings().all(|it| it.mark.stage == VolumeStage::Marked));
    }
}

#[test]
fn services_that_share_a_volume_run_on_its_node() {
    let mut world = world(3);
    // The replicas are placed first, before the volume has a binding.
    world.other(1, 3, with_data);
    world.web(1, with_data);
    world.settle();
    world.update(|spec| spec.mode = Mode::Replicated { replicas: 2 });
    world.settle();
    assert_eq!([1, 2, 3].map(|number| world.running_on(number)), [5, 0, 0]);
}

pub(super) fn with_data_on(number: u8) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        with_data(spec);
        on(number)(spec);
    }
}

#[test]
fn services_that_constraints_keep_apart_have_a_volume_each() {
    for one_by_one in [false, true] {
        let mut world = world(3);
        for number in [1, 2] {
            world.other(number, 1, with_data_on(number));
            if one_by_one {
                world.settle();
                report_copy(&mut world, number, "data", 0);
            }
        }
        world.web(1, with_data_on(3));
        world.settle();
        world.update(|spec| spec.force_update += 1);
        world.finish();
        assert_eq!([1, 2, 3].map(|number| world.running_on(number)), [1, 1, 1]);
        assert_eq!((bindings(&world).len(), world.live().len()), (3, 3));
        // Neither a removal nor a dropped constraint gives a service the data of another.
        world.apply(Command::RemoveService { id: weft_model::ServiceId::from_bytes([1; 32]) });
        world.update(|spec| (spec.placement.constraints, spec.force_update) = (Vec::new(), 2));
        world.finish();
        assert_eq!(world.outline(), "1:new@n3");
    }
}

#[test]
fn new_constraint_does_not_part_a_service_from_a_shared_volume() {
    let mut world = world(2);
    world.other(1, 1, with_data_on(1));
    world.web(1, with_data_on(1));
    world.settle();
    world.update(on(2));
    world.finish();
    assert_eq!((bindings(&world), world.running_on(2)), (vec!["data n1".to_owned()], 0));
}

#[test]
fn shared_volume_is_bound_where_all_its_services_may_run() {
    let mut world = world(3);
    world.other(1, 1, with_data);
    world.other(2, 1, with_data_on(3));
    world.settle();
    assert_eq!((bindings(&world), world.running_on(3)), (vec!["data n3".to_owned()], 2));
}

#[test]
fn task_that_never_created_its_volume_pins_nothing() {
    for node_dies in [true, false] {
        let mut world = world(2);
        world.change_node(2, |spec| spec.role = Role::Manager);
        world.change_node(1, |spec| spec.role = Role::Worker);
        world.web(1, with_data);
        world.run_controllers();
        assert_eq!(bindings(&world), ["data n1"]);
        if node_dies {
            // Silence does not show that the task has not started.
            world.set_node(1, NodeState::Down);
            world.finish();
            world.assert_pending("volume data is on n1, which is down");
            world.apply(Command::RemoveNode { id: node_id(1), force: Force::Yes });
        } else {
            let task = world.live()[0].id;
            let report = TaskReport {
                task,
                state: TaskState::Failed,
                message: String::new(),
                error: "no such image".into(),
                exit_code: None,
                pid: 0,
                released: true,
                unhealthy: false,
                prepared: false,
                unready: false,
                primary: false,
            };
            world.apply(Command::Report { node: node_id(1), reports: vec![report] });
            world.update(on(2));
        }
        world.finish();
        assert_eq!((bindings(&world), world.running_on(2)), (vec!["data n2".to_owned()], 1));
        assert!(world.live().iter().all(|task| task.is_ready() && task.node == Some(node_id(2))));
    }
}

#[test]
fn task_goes_to_the_only_copy_and_waits_among_several() {
    let mut world = world(3);
    report_copy(&mut world, 3, "data", 0);
    world.web(1, with_data);
    world.settle();
    assert_eq!(bindings(&world), ["data n3"]);

    let mut world = self::world(3);
    [2, 3].into_iter().for_each(|number| report_copy(&mut world, number, "data", 0));
    world.web(1, with_data);
    world.settle();
    world.assert_pending("volume data has data on several nodes: n2, n3");
    world.update(on(2));
    world.finish();
    assert_eq!(bindings(&world), ["data n2"]);
}

#[test]
fn readers_and_replicas_of_several_services_need_no_particular_copy() {
    let mut world = world(2);
    [1, 2].into_iter().for_each(|number| report_copy(&mut world, number, "data", 0));
    world.other(1, 2, with_data);
    world.other(2, 2, with_data);
    world.settle();
    assert_eq!([1, 2].map(|number| world.running_on(number)), [2, 2]);
    world.web(1, |spec| spec.container.mounts.push(with_access(Access::ReadOnly)));
    world.settle();
    assert_eq!(world.outline(), "1:new@n1");
}

#[test]
fn volume_that_a_plugin_has_on_all_nodes_is_not_bound() {
    let mut world = world(2);
    world.web(1, with_data);
    world.settle();
    world.describe(1, |node| node.volumes.mounted = [("data".to_owned(), 1)].into());
    world.settle();
    world.set_node(1, NodeState::Down);
    world.settle();
    assert_eq!((bindings(&world).len(), world.running_on(2)), (0, 1));
}

#[test]
fn volume_without_a_binding_is_bound_where_its_task_has_run() {
    let mut world = world(2);
    world.change_node(1, |spec| spec.availability = Availability::Pause);
    world.web(1, with_data);
    world.settle();
    world.change_node(1, |spec| spec.availability = Availability::Active);
    unbind(&mut world, "data", &[]);
    report_copy(&mut world, 1, "data", 0);
    world.settle();
    assert_eq!(bindings(&world), ["data n2"]);
    let stage = |world: &World| world.state.binding("data").unwrap().mark.stage;
    assert_eq!(stage(&world), VolumeStage::Adopted);
    world.update(|spec| spec.force_update += 1);
    world.finish();
    assert_eq!((stage(&world), world.running_on(2)), (VolumeStage::Marked, 1));
}

#[test]
fn services_keep_the_copies_that_they_have_used_without_a_binding() {
    let mut world = world(2);
    world.other(1, 1, with_data);
    world.web(1, |spec| {
        with_data(spec);
        spec.networks.clear();
    });
    let services = Vec::from_iter(world.state.services().map(|service| service.id));
    for (number, service) in (1..).zip(services) {
        let (task, node) = (weft_model::TaskId::from_bytes([number; 32]), node_id(number));
        world.apply(Command::CreateTask {
            id: task,
            service,
            slot: Slot::Replica(1),
            attempt: 0,
            start_at: Time(0),
            takes_over: false,
            held: false,
            like: None,
        });
        world.apply(Command::Attach { task, attachments: Vec::new() });
        world.apply(Command::Assign { task, node });
    }
    world.run_workers();
    world.settle();
    let before = world.live();
    assert_ne!(before[0].node, before[1].node);
    world.update(|spec| spec.force_update += 1);
    world.finish();
    let places = |tasks: Vec<Arc<weft_model::Task>>| {
        tasks.iter().map(|task| (task.service, task.node)).collect::<BTreeSet<_>>()
    };
    assert_eq!((bindings(&world).len(), places(world.live())), (2, places(before)));
}

#[test]
fn binding_follows_its_volume_to_a_node_that_has_joined_again() {
    let mut world = world(3);
    report_copy(&mut world, 2, "data", 0);
    world.web(1, with_data);
    world.settle();
    let generation = world.state.binding("data").unwrap().mark.generation;
    world.apply(Command::RemoveNode { id: node_id(2), force: Force::Yes });
    report_copy(&mut world, 1, "data", generation - 1);
    world.settle();
    world.assert_pending("volume data is on n2, which was removed");
    report_copy(&mut world, 3, "data", generation);
    world.settle();
    assert_eq!((bindings(&world), world.running_on(3)), (vec!["data n3".to_owned()], 1));
}

#[test]
fn binding_from_a_backup_yields_to_a_newer_copy() {
    let mut world = world(2);
    world.web(1, with_data);
    world.settle();
    let generation = world.state.binding("data").unwrap().mark.generation;
    for (newer, running) in [(0, 1), (1, 0)] {
        report_copy(&mut world, 2, "data", generation + newer);
        world.end(0, TaskState::Failed);
        world.finish();
        assert_eq!(world.running_on(1), running);
    }
    world.assert_pending("volume data is bound to n1, but n2 has a newer copy");
}

#[test]
fn volumes_on_different_nodes_keep_a_task_pending() {
    let mut world = world(2);
    report_copy(&mut world, 1, "data", 0);
    report_copy(&mut world, 2, "logs", 0);
    world.web(1, |spec| spec.container.mounts = vec![volume("data"), volume("logs")]);
    world.settle();
    world.assert_pending("volume data is on n1, but logs is on n2");
    unbind(&mut world, "logs", &[2]);
    world.settle();
    assert_eq!(bindings(&world), ["data n1", "logs n1"]);
}

#[test]
fn task_starts_elsewhere_once_the_volume_of_a_removed_node_is_forgotten() {
    let mut world = world(2);
    report_copy(&mut world, 2, "data", 0);
    world.web(1, with_data);
    world.settle();
    world.apply(Command::RemoveNode { id: node_id(2), force: Force::Yes });
    world.settle();
    unbind(&mut world, "data", &[2]);
    world.finish();
    assert_eq!((bindings(&world), world.running_on(1)), (vec!["data n1".to_owned()], 1));
}

#[test]
fn two_tasks_never_write_to_one_volume() {
    for (access, expected) in
        [(Access::ReadWrite, "1:new@n1?"), (Access::ReadOnly, "1:old@n1 1:new@n1")]
    {
        let mut world = world(1);
        world.web(1, |spec| spec.container.mounts.push(with_access(access)));
        world.settle();
        world.update(|spec| (spec.update.order, spec.force_update) = (UpdateOrder::StartFirst, 1));
        world.run_controllers();
        world.run_workers();
        world.run_controllers();
        assert_eq!(world.outline(), expected, "{access:?}");
    }
}

#[test]
fn task_stays_with_its_volume_and_its_successor_says_why_it_waits() {
    let down: fn(&mut World) = |world| world.set_node(1, NodeState::Down);
    let excluded: fn(&mut World) = |world| world.update(on(2));
    for (change, why) in [(down, "is down"), (excluded, "does not satisfy node.hostname")] {
        let mut world = World::running(2, 1, with_data);
        change(&mut world);
        world.finish();
        world.assert_pending(&format!("volume data is on n1, which {why}"));
        assert_eq!([1, 2].map(|number| world.running_on(number)), [1, 0], "{why}");
    }
}

#[test]
fn volume_stays_bound_once_a_command_has_run_on_it() {
    let mut world = world(2);
    world.web(1, |spec| {
        (spec.container.mounts, spec.restart.delay) = (vec![volume("data")], Duration::ZERO)
    });
    world.run_controllers();
    // The command ends before the node has reported that it runs.
    world.end(0, TaskState::Failed);
    world.set_node(1, NodeState::Down);
    world.finish();
    assert_eq!((bindings(&world), world.running_on(2)), (vec!["data n1".to_owned()], 0));
}

#[test]
fn task_that_returns_stops_if_its_volume_was_given_up() {
    let mut world = World::running(2, 1, with_data);
    world.set_node(1, NodeState::Down);
    unbind(&mut world, "data", &[1]);
    world.finish();
    world.set_node(1, NodeState::Ready);
    world.finish();
    assert_eq!(world.outline(), "1:new@n2");
}
