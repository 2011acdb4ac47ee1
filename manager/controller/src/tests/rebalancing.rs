//! Tests of rebalancing.

use std::time::Duration;

use weft_model::{
    Command, ServiceId, TaskState,
    object::UpdateState,
    spec::{Availability, FailureAction, ServiceSpec},
};

use super::{
    affinity::{nodes, with},
    volumes::volume,
    world::{WEB, World},
};
use crate::rebalance::{self, Plan};

/// Returns a cluster in which `web` runs on the first `used` nodes only.
fn uneven(all: u8, used: u8, replicas: u32, change: impl FnOnce(&mut ServiceSpec)) -> World {
    let mut world = World::new(all, "10.0.0.0/24");
    let set = |world: &mut World, to| {
        (used + 1..=all).for_each(|n| world.change_node(n, |node| node.availability = to))
    };
    world.describe(1, |node| node.memory = 100);
    set(&mut world, Availability::Pause);
    world.web(replicas, change);
    world.settle();
    set(&mut world, Availability::Active);
    world.pass(60);
    world
}

fn plan(world: &World) -> Plan {
    rebalance::plan(&world.state, world.state.service(WEB).unwrap()).unwrap()
}

/// Returns the number of moves.
fn begin(world: &mut World) -> usize {
    let moves = plan(world).moves;
    world.apply(Command::Rebalance { id: WEB, moves: moves.clone() });
    moves.len()
}

#[test]
fn the_fewest_tasks_move_and_go_where_the_plan_says() {
    for (all, used, replicas, fewest) in
        [(3, 1, 6, 4), (4, 3, 9, 2), (5, 2, 7, 3), (3, 2, 2, 0), (5, 1, 3, 2)]
    {
        let mut world = uneven(all, used, replicas, |_| {});
        let moves = plan(&world).moves;
        let planned: Vec<_> =
            world.live().iter().map(|it| moves.get(&it.id).copied().or(it.node)).collect();
        assert_eq!(begin(&mut world), fewest);
        world.finish();
        assert_eq!(Vec::from_iter(world.live().iter().map(|task| task.node)), planned);
        assert_eq!(world.state.tasks().count(), replicas as usize + fewest);
        let counts = || (1..=all).map(|node| world.running_on(node));
        assert!(counts().max().unwrap() - counts().min().unwrap() <= 1);
        assert_eq!((world.update_state(), plan(&world).moves.len()), (UpdateState::Completed, 0));
    }
}

#[test]
fn moves_keep_the_pace_of_updates() {
    let mut world = uneven(3, 1, 6, |spec| {
        (spec.update.parallelism, spec.update.delay) = (2, Duration::from_secs(60))
    });
    begin(&mut world);
    for (seconds, left) in [(0, 4), (58, 4), (3, 2)] {
        world.pass(seconds);
        assert_eq!((world.running_on(1), plan(&world).moves.len()), (left, left - 2));
    }
}

#[test]
fn the_plan_respects_volumes_room_and_preferences() {
    let bound =
        plan(&uneven(2, 1, 4, |spec| spec.container.mounts.push(volume("d{{.Task.Slot}}"))));
    assert_eq!((bound.moves.len(), bound.bound), (0, 4));

    let mut world = uneven(2, 1, 8, |spec| spec.reservations.memory = 10);
    world.describe(2, |node| node.memory = 25);
    assert_eq!(plan(&world).moves.len(), 2);

    let mut world = uneven(3, 1, 8, |spec| spec.placement.spread.push("zone".into()));
    world.change_node(3, |node| node.labels = [("zone".into(), "b".into())].into());
    begin(&mut world);
    world.finish();
    assert_eq!([1, 2, 3].map(|node| world.running_on(node)), [2, 2, 4]);
}

#[test]
fn a_failure_pauses_and_never_restores_an_earlier_spec() {
    let mut world = uneven(2, 2, 4, |spec| {
        spec.update.failure_action = FailureAction::Rollback;
        with("node.hostname==n1")(spec);
    });
    world.update(|spec| spec.placement.constraints.clear());
    world.finish();
    let before = world.live();
    begin(&mut world);
    world.run_controllers();
    world.end(world.live().iter().position(|task| task.held).unwrap(), TaskState::Rejected);
    world.finish();
    assert_eq!((world.update_state(), world.live()), (UpdateState::Paused, before));
    begin(&mut world);
    world.finish();
    assert_eq!(nodes(&world, "web"), "n1 n1 n2 n2");
}

#[test]
fn an_update_takes_over_from_a_rebalance_and_admits_no_other() {
    let mut world = uneven(2, 1, 4, |_| {});
    begin(&mut world);
    world.run_controllers();
    world.update(|spec| spec.force_update += 1);
    assert!(rebalance::plan(&world.state, world.state.service(WEB).unwrap()).is_err());
    world.finish();
    assert_eq!(world.outline().matches("new").count(), 4);
}

#[test]
fn a_task_rejoins_its_partner() {
    let mut world = World::running(2, 1, with("service==s1"));
    world.other(1, 1, with("node.hostname==n1"));
    world.settle();
    world.apply(Command::RemoveService { id: ServiceId::from_bytes([1; 32]) });
    world.settle();
    world.other(1, 1, with("node.hostname==n2"));
    world.settle();
    assert_eq!(begin(&mut world), 1);
    world.finish();
    assert_eq!(world.outline(), "1:new@n2");
}
