//! Tests of the moves of volumes.

use std::{sync::Arc, time::Duration};

use weft_model::{
    Command, Proposal, TaskState,
    id::MoveId,
    object::{MoveStage, NodeState, VolumeMove},
    spec::{Availability, Mode, ServiceSpec},
};

use super::{volumes::volume, world::World};
use crate::{
    fixtures::node_id,
    ids::IdSource as _,
    moves::{self, Group},
};

fn mounting(names: &[&str]) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| spec.container.mounts = names.iter().map(|name| volume(name)).collect()
}

fn start(world: &mut World, name: &str, to: u8) -> Result<MoveId, String> {
    let binding = world.state.binding(name).unwrap();
    let group = Group::around(&world.state, binding.node, [&binding.name]);
    moves::check(&world.state, &group, node_id(to), &mut world.ids).map_err(|it| it.reason)?;
    let id = MoveId::from_bytes(world.ids.bytes());
    world.apply(Command::StartMove { id, spec: group.spec(node_id(to), false) });
    Ok(id)
}

/// Reports a step of a node, and returns the stage in which the move comes to rest.
fn reach(world: &mut World, id: MoveId, stage: MoveStage) -> MoveStage {
    world.apply(Command::AdvanceMove { id, stage });
    world.settle();
    world.state.volume_move(id).unwrap().stage
}

fn fail(world: &mut World, id: MoveId) {
    world.apply(Command::FailMove { id, error: "the disk is full".to_owned() });
    world.settle();
}

fn set(world: &mut World, number: u8, availability: Availability) -> Option<Arc<VolumeMove>> {
    world.change_node(number, |spec| spec.availability = availability);
    world.settle();
    world.state.move_of("data").cloned()
}

#[test]
fn volumes_and_services_that_are_tied_together_move_together() {
    let mut world = World::running(2, 1, mounting(&["data", "logs"]));
    world.other(1, 1, mounting(&["logs", "index"]));
    world.settle();
    let id = start(&mut world, "data", 2).unwrap();
    world.settle();
    assert_eq!(world.running_on(1), 2);
    assert_eq!(reach(&mut world, id, MoveStage::Copied), MoveStage::Finishing);
    assert_eq!([1, 2].map(|number| world.running_on(number)), [0, 0]);
    assert!(world.state.tasks().all(|task| task.drain.is_none()));
    reach(&mut world, id, MoveStage::Switched);
    assert_eq!(world.state.volumes_kept_by(node_id(2)), ["data", "index", "logs"]);
    assert_eq!(world.running_on(2), 2);
}

#[test]
fn moved_copy_is_newer_than_a_source_that_is_ahead_of_its_binding() {
    let mut world = World::running(2, 1, mounting(&["data"]));
    super::volumes::report_copy(&mut world, 1, "data", 5_000);
    world.settle();
    let id = start(&mut world, "data", 2).unwrap();
    assert!(world.state.volume_move(id).unwrap().generation > 5_000);
}

#[test]
fn target_needs_room_for_all_tasks_at_once() {
    let mut world = World::new(2, "10.0.0.0/24");
    world.describe(1, |node| node.memory = 4 << 30);
    world.describe(2, |node| node.memory = 3 << 30);
    for number in [1, 2] {
        world.other(number, 1, |spec| {
            (spec.container.mounts, spec.reservations.memory) = (vec![volume("data")], 2 << 30)
        });
    }
    world.settle();
    assert!(start(&mut world, "data", 2).unwrap_err().contains("insufficient resources"));
}

#[test]
fn task_returns_to_a_source_that_would_not_take_it_otherwise() {
    let excluded: fn(&mut World) = |world| {
        world.update(|spec| spec.placement.constraints.extend("node.hostname==n2".parse()));
    };
    let paused: fn(&mut World) = |world| drop(set(world, 1, Availability::Pause));
    let drained: fn(&mut World) = |world| drop(set(world, 1, Availability::Drain));
    for change in [excluded, paused, drained] {
        let mut world = World::running(2, 1, mounting(&["data"]));
        let id = start(&mut world, "data", 2).unwrap();
        change(&mut world);
        assert_eq!(reach(&mut world, id, MoveStage::Copied), MoveStage::Finishing);
        world.set_node(2, NodeState::Silent);
        world.settle();
        assert!(world.live().iter().any(|it| it.is_ready() && it.node == Some(node_id(1))));
    }
}

#[test]
fn late_report_does_not_switch_over() {
    let forget: fn(&mut World, MoveId) = |world, _| {
        super::volumes::unbind(world, "data", &[]);
    };
    let stall: fn(&mut World, MoveId) = |world, _| world.finish();
    for end in [fail, forget, stall] {
        let mut world = World::running(2, 1, mounting(&["data"]));
        let id = start(&mut world, "data", 2).unwrap();
        reach(&mut world, id, MoveStage::Copied);
        end(&mut world, id);
        let commands = vec![Command::AdvanceMove { id, stage: MoveStage::Switched }];
        assert!(
            world
                .state
                .attempt(&Proposal { request: None, now: world.now, commands, note: None })
                .is_err()
        );
    }
}

#[test]
fn drain_tries_each_node_then_waits_and_ends_with_the_availability() {
    let mut world = World::running(3, 1, mounting(&["data"]));
    let task = world.live();
    set(&mut world, 1, Availability::Drain);
    for target in [2, 3] {
        let found = world.state.move_of("data").cloned().unwrap();
        assert_eq!(found.spec.target, node_id(target));
        fail(&mut world, found.id);
    }
    assert!(world.state.move_of("data").is_none());
    assert!(world.wake_at > Some(world.now + Duration::from_secs(20)));
    world.finish();
    let again = world.state.move_of("data").unwrap().id;
    fail(&mut world, again);
    assert!(set(&mut world, 1, Availability::Drain).is_some(), "the operator asks again");
    assert!(set(&mut world, 1, Availability::Active).is_none());
    assert_eq!(world.live(), task);
}

#[test]
fn drain_keeps_to_the_placement_preferences() {
    let mut world = World::running(4, 2, |spec| {
        mounting(&["data{{.Task.Slot}}"])(spec);
        spec.placement.spread = vec!["zone".to_owned()];
    });
    assert_eq!(world.outline(), "1:new@n1 2:new@n2");
    for (number, zone) in [(1, "a"), (2, "b"), (3, "b"), (4, "a")] {
        world.change_node(number, |spec| _ = spec.labels.insert("zone".into(), zone.into()));
    }
    set(&mut world, 1, Availability::Drain);
    assert_eq!(world.state.move_of("data1").unwrap().spec.target, node_id(4));
}

#[test]
fn task_restarts_on_a_drained_node_that_its_volume_cannot_leave() {
    let mut world = World::running(1, 1, mounting(&["data"]));
    assert!(set(&mut world, 1, Availability::Drain).is_none());
    world.end(0, TaskState::Failed);
    world.finish();
    assert_eq!(world.outline(), "1:new@n1");
}

#[test]
fn replicas_with_a_volume_each_stop_one_at_a_time() {
    let mut world = World::running(3, 2, mounting(&["data{{.Task.Slot}}"]));
    let [first, second] = ["data1", "data2"].map(|name| start(&mut world, name, 3).unwrap());
    assert_eq!(reach(&mut world, first, MoveStage::Copied), MoveStage::Finishing);
    assert_eq!(reach(&mut world, second, MoveStage::Copied), MoveStage::Copied);
    world.apply(Command::AdvanceMove { id: first, stage: MoveStage::Switched });
    world.run_controllers();
    assert_eq!(world.outline(), "1:new@n3? 2:new@n2");
    world.settle();
    assert_eq!(world.outline(), "1:new@n3 2:new@-?");
}

#[test]
fn volume_of_a_task_that_cannot_follow_stays() {
    let mut world = World::running(2, 1, mounting(&["data"]));
    world.other(1, 1, |spec| {
        (spec.mode, spec.container.mounts) = (Mode::Global, vec![volume("data")])
    });
    world.settle();
    assert!(start(&mut world, "data", 2).unwrap_err().contains("does not follow"));
}
