//! Guarantees of a rollout between its steps: when an old task stops, and how many are missing.

use weft_model::{
    NetworkId, Subnet,
    spec::{EndpointMode, FailureAction, NetworkSpec, NetworkUse, PoolSpec, ServiceSpec},
};

use super::{replacing::release, *};

fn start_first(spec: &mut ServiceSpec) {
    spec.update.order = UpdateOrder::StartFirst;
}

#[test]
fn a_held_successor_starts_only_after_its_predecessor_has_ended() {
    let mut world = World::running(1, 1, |_| {});
    world.update(release);
    world.run_controllers();
    assert_eq!(world.outline(), "1:old@n1 1:new@n1?");
    for is_held in [true, false] {
        world.run_workers();
        world.run_controllers();
        assert_eq!((world.outline(), world.live()[0].held), ("1:new@n1?".into(), is_held));
    }
}

#[test]
fn the_first_old_task_stays_until_its_successor_has_run_for_a_while() {
    let mut world = World::running(1, 2, start_first);
    world.update(release);
    world.pass(0);
    world.pass(4);
    assert_eq!(world.outline(), "1:old@n1 1:new@n1 2:old@n1");
    world.pass(1);
    assert_eq!(world.outline(), "1:new@n1 2:new@n1");
}

#[test]
fn the_next_batch_waits_for_the_delay() {
    let mut world = World::running(1, 2, |spec| spec.update.delay = Duration::from_secs(60));
    world.update(release);
    for (seconds, second) in [(0, "old"), (59, "old"), (1, "new")] {
        world.pass(seconds);
        assert_eq!(world.outline(), format!("1:new@n1 2:{second}@n1"));
    }
}

#[test]
fn a_silent_node_holds_up_no_other_slot_and_the_parallelism_holds_when_it_returns() {
    let mut world = World::running(2, 2, |_| {});
    world.update(release);
    world.run_controllers();
    world.set_node(1, NodeState::Silent);
    world.run_controllers();
    assert_eq!(world.outline(), "1:old@n1 1:new@n1? 2:old@n2 2:new@n2?");
    world.set_node(1, NodeState::Ready);
    world.run_workers();
    world.run_controllers();
    assert_eq!(world.outline(), "1:new@n1? 2:old@n2 2:new@n2?");

    let mut world = World::running(2, 2, |_| {});
    world.set_node(1, NodeState::Silent);
    world.update(release);
    world.finish();
    assert_eq!(world.outline(), "1:old@n1 2:new@n2");
}

#[test]
fn an_outdated_successor_is_stopped_and_ends_before_the_next_is_created() {
    let mut world = World::running(1, 1, start_first);
    for expected in ["1:old@n1 1:new@n1?", "1:old@n1"] {
        world.update(|spec| spec.force_update += 1);
        world.run_controllers();
        assert_eq!(world.outline(), expected);
    }
    world.finish();
    assert_eq!(world.outline(), "1:new@n1");
}

#[test]
fn an_exit_with_0_fails_an_update_unless_the_program_is_meant_to_end() {
    use RestartCondition::{Any, OnFailure};
    use UpdateOrder::{StartFirst, StopFirst};
    for (condition, order, old_has_ended, is_paused) in [
        (Any, StopFirst, true, true),
        (OnFailure, StopFirst, false, true),
        (OnFailure, StartFirst, false, true),
        (OnFailure, StopFirst, true, false),
    ] {
        let mut world = World::running(1, 1, |spec| {
            (spec.restart.condition, spec.update.order) = (condition, order);
        });
        if old_has_ended {
            world.end(0, TaskState::Complete);
        }
        world.update(release);
        world.settle();
        world.end(world.newest(), TaskState::Complete);
        let state = world.update_state();
        assert_eq!(state == UpdateState::Paused, is_paused, "{condition:?} {order:?}: {state:?}");
    }
}

#[test]
fn a_failed_rollback_pauses_and_names_the_task() {
    let mut world =
        World::running(1, 1, |spec| spec.update.failure_action = FailureAction::Rollback);
    world.update(|spec| {
        release(spec);
        spec.rollback = Some(spec.update);
    });
    world.settle();
    world.end(0, TaskState::Failed);
    world.settle();
    let task = world.live()[0].id.short();
    world.end(0, TaskState::Failed);
    let status = world.state.service(WEB).unwrap().update.clone().unwrap();
    let message = "rollback paused due to failure or early termination of task";
    assert_eq!(status.state, UpdateState::RollbackPaused);
    assert_eq!(status.message, format!("{message} {task}: Failed"));
}

#[test]
fn an_update_that_tolerates_failures_passes_a_slot_whose_task_keeps_failing() {
    let mut world = World::running(1, 2, |spec| {
        spec.update.failure_action = FailureAction::Continue;
        (spec.update.delay, spec.restart.delay) = (Duration::from_secs(1), Duration::from_secs(60));
    });
    world.update(release);
    world.settle();
    world.end(0, TaskState::Failed);
    world.pass(2);
    assert_eq!(world.outline(), "1:new@-? 2:new@n1");
    assert!(world.state.service(WEB).unwrap().update.as_ref().unwrap().completed.is_some());
}

#[test]
fn an_old_task_is_not_stopped_for_a_successor_that_would_still_lack_an_address() {
    let mut world = World::new(1, "10.0.0.0/29");
    world.web(4, start_first);
    world.settle();
    world.update(release);
    world.finish();
    assert_eq!(world.outline(), "1:old@n1 1:new@-? 2:old@n1 3:old@n1 4:old@n1");

    // The only free address of this network becomes the VIP.
    let mut world = World::running(1, 1, |_| {});
    let (id, spec) = (NetworkId::from_bytes([8; 32]), NetworkSpec::overlay("full"));
    let subnets = vec![Subnet::of("10.1.0.0/30".parse().unwrap(), &PoolSpec::default())];
    world.apply(Command::CreateNetwork { id, spec, vni: Some(65_537), subnets });
    world.update(|spec| spec.networks.push(NetworkUse { network: id, aliases: Vec::new() }));
    world.finish();
    assert_eq!(world.outline(), "1:old@n1 1:new@-?");
}

#[test]
fn an_update_stops_no_further_task_after_another_service_has_taken_the_freed_address() {
    let mut world = World::new(1, "10.0.0.0/29");
    world.web(4, |_| {});
    world.settle();
    world.other(1, 4, |spec| {
        spec.endpoint_mode = EndpointMode::Dnsrr;
        spec.networks.push(NetworkUse { network: NET, aliases: Vec::new() });
    });
    world.settle();
    world.update(release);
    world.finish();
    assert_eq!(world.outline(), "1:new@-? 2:old@n1 3:old@n1 4:old@n1");
}

#[test]
fn a_drain_stops_no_further_task_while_the_first_successor_keeps_crashing() {
    let mut world = World::running(2, 3, |spec| spec.restart.delay = Duration::ZERO);
    world.pass(10);
    world.change_node(1, |spec| spec.availability = Availability::Drain);
    // More crashes than the history keeps.
    for _ in 0..8 {
        world.settle();
        assert_eq!(world.outline(), "1:new@n2 2:new@n2 3:new@n1");
        world.end(0, TaskState::Failed);
    }
    let history = |world: &World| world.state.tasks().filter(|it| !it.is_live()).count();
    assert_eq!(history(&world), 5, "four crashes, and the task that was replaced");
    world.finish();
    assert_eq!(world.running_on(1), 0);
}

#[test]
fn a_drain_does_not_wait_for_a_slot_that_crashed_before_it() {
    let mut world = World::running(2, 2, |spec| spec.restart.delay = Duration::from_secs(60));
    world.end(1, TaskState::Failed);
    world.change_node(1, |spec| spec.availability = Availability::Drain);
    world.settle();
    assert_eq!(world.outline(), "1:new@n2 2:new@-?");
}

#[test]
fn a_drained_task_serves_while_its_only_other_node_may_return() {
    let mut world = World::running(2, 1, |_| {});
    world.change_node(1, |spec| spec.availability = Availability::Drain);
    for (state, left) in [(NodeState::Silent, 1), (NodeState::Down, 0)] {
        world.set_node(2, state);
        world.finish();
        assert_eq!(world.running_on(1), left, "{state:?}");
    }
}

#[test]
fn a_replacement_stays_until_the_node_that_returns_has_confirmed_its_task() {
    let (runs, failed) = ((TaskState::Running, "1:new@n1"), (TaskState::Failed, "1:new@n2"));
    for (has_started, (report, kept)) in [(false, runs), (false, failed), (true, failed)] {
        let mut world = World::running(2, 1, |_| {});
        world.set_node(1, NodeState::Down);
        world.run_controllers();
        if has_started {
            world.settle();
        }
        world.set_node(1, NodeState::Ready);
        world.run_controllers();
        assert_eq!([1, 2].map(|number| world.running_on(number)), [1, 1], "{has_started}");
        world.end(0, report);
        assert_eq!(world.outline().trim_end_matches('?'), kept);
    }
}

#[test]
fn a_held_successor_on_a_node_that_is_down_is_replaced() {
    let mut world = World::running(3, 1, |_| {});
    world.change_node(1, |spec| spec.availability = Availability::Drain);
    world.run_controllers();
    world.set_node(2, NodeState::Down);
    world.finish();
    assert_eq!(world.outline(), "1:new@n3");
}
