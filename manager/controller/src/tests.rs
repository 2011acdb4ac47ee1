//! Tests of the controllers on a small cluster with simulated workers.

mod affinity;
mod closed;
mod copies;
mod default_network;
mod first_batch;
mod handover;
mod hosts;
mod inherit;
mod members;
mod moves;
mod overlap;
mod placing;
mod plugins;
mod policies;
mod readiness;
mod rebalancing;
mod releases;
mod replacing;
mod schedules;
mod stop;
mod volumes;
mod world;

use std::{sync::Arc, time::Duration};

use weft_model::{
    Command, Node, Task, TaskState,
    command::{Force, TaskReport},
    object::{NodeDescription, NodeState, Slot, UpdateState},
    spec::{Availability, Mode, NodeSpec, RestartCondition, UpdateOrder},
};

use crate::fixtures::node_id;
use crate::step;
use world::{NET, WEB, World};

#[test]
fn replicas_are_made_in_one_step_and_spread() {
    let mut world = World::new(3, "10.0.0.0/24");
    world.web(30, |_| {});
    let step = step(&world.state, world.now, &mut world.ids);
    let assigned = step.commands.iter().filter(|c| matches!(c, Command::Assign { .. })).count();
    assert_eq!(assigned, 30, "one entry of the log holds all that 30 tasks need");
    world.settle();
    assert_eq!([1, 2, 3].map(|number| world.running_on(number)), [10, 10, 10]);
    assert!(world.live().iter().all(|task| task.status.state == TaskState::Running));
}

#[test]
fn a_step_has_a_limited_size_and_a_full_one_counts_no_service_as_checked() {
    let mut world = World::new(1, "10.0.0.0/24");
    let mut controllers = super::Incremental::default();
    world.other(1, 2001, |_| {});
    let first = controllers.step(&world.state, world.now, &mut world.ids);
    assert_eq!((first.commands.len(), controllers.checked.is_none()), (2000, true));
}

#[test]
fn a_service_is_not_checked_again_while_only_others_change() {
    let mut world = World::new(1, "10.0.0.0/24");
    let mut controllers = super::Incremental::default();
    for number in 1..=3 {
        let id = weft_model::ServiceId::from_bytes([number; 32]);
        world.other(number, 1, |_| {});
        let step = controllers.step(&world.state, world.now, &mut world.ids);
        step.commands.into_iter().for_each(|command| world.apply(command));
        assert_eq!(controllers.checked.as_ref().unwrap().1, [id].into());
    }
}

#[test]
fn a_new_network_concerns_no_service_and_no_node() {
    use weft_model::{NetworkId, object::Subnet, spec::NetworkSpec};
    let mut world = World::running(2, 2, |_| {});
    let before = world.state.clone();
    let (id, spec) = (NetworkId::from_bytes([8; 32]), NetworkSpec::overlay("new"));
    let subnets = vec![Subnet::of("10.1.0.0/24".parse().unwrap(), &Default::default())];
    world.apply(Command::CreateNetwork { id, spec, vni: Some(65_537), subnets });
    assert_eq!(super::changed_services(&before, &world.state), Some([].into()));
    assert!(!before.nodes().any(|node| before.concerned(&world.state).includes(node.id)));
}

#[test]
fn a_full_subnet_explains_the_pending_task() {
    let mut world = World::new(2, "10.0.0.0/29");
    world.web(5, |_| {});
    world.settle();
    let live = world.live();
    let running = live.iter().filter(|task| task.status.state == TaskState::Running).count();
    assert_eq!(running, 4);
    let stuck = live.iter().find_map(|task| task.stuck.clone()).unwrap();
    assert_eq!(
        stuck.reason,
        "network net is exhausted: 10.0.0.0/29 has 5 addresses: 4 held by tasks, 1 by VIPs"
    );
    assert!(stuck.hint.contains("dnsrr"));
    world.update(|spec| spec.mode = Mode::Replicated { replicas: 4 });
    world.settle();
    assert_eq!(world.live().len(), 4);
    assert!(world.live().iter().all(|task| task.stuck.is_none()));
}

#[test]
fn scaling_down_an_even_spread_removes_the_highest_slots() {
    let mut world = World::new(2, "10.0.0.0/24");
    world.web(5, |_| {});
    world.settle();
    world.update(|spec| spec.mode = Mode::Replicated { replicas: 2 });
    world.settle();
    let slots: Vec<_> = world.live().iter().map(|task| task.slot).collect();
    assert_eq!(slots, [Slot::Replica(1), Slot::Replica(2)]);
    assert_eq!(world.state.tasks().count(), 2, "what was removed is forgotten");
}

#[test]
fn a_task_that_ends_is_restarted_with_back_off() {
    let mut world = World::new(1, "10.0.0.0/24");
    world.web(1, |spec| spec.restart.delay = Duration::from_secs(1));
    world.settle();
    for (attempt, delay) in [(1, 1), (2, 2), (3, 4)] {
        let task = world.live().remove(0);
        world.report(node_id(1), &task, TaskState::Failed);
        let failed_at = world.now;
        world.run_controllers();
        let next = world.live().remove(0);
        assert_eq!((next.attempt, next.node), (attempt, None));
        assert_eq!(world.wake_at, Some(failed_at + Duration::from_secs(delay)));
        world.now = failed_at + Duration::from_secs(delay);
        world.settle();
        assert_eq!(world.live()[0].status.state, TaskState::Running);
    }
    assert!(world.state.tasks_of(WEB).count() <= 5, "the history is bounded");
}

/// Time in a long-running health check does not count as healthy.
#[test]
fn only_a_long_run_resets_the_failure_count() {
    let mut world = World::new(1, "10.0.0.0/24");
    world.web(1, |_| {});
    let minutes = Duration::from_secs(120);
    for failures in 1..=3 {
        world.run_controllers();
        let task = world.live().remove(0);
        world.report(node_id(1), &task, TaskState::Starting);
        world.now = world.now + minutes;
        world.report(node_id(1), &task, TaskState::Failed);
        world.run_controllers();
        let next = world.live().remove(0);
        assert_eq!(next.attempt, failures);
        world.now = next.start_at;
    }
    world.settle();
    world.now = world.now + minutes;
    let task = world.live().remove(0);
    world.report(node_id(1), &task, TaskState::Failed);
    world.run_controllers();
    assert_eq!(world.live().remove(0).attempt, 1);
}

#[test]
fn a_completed_task_is_not_restarted_on_failure_only() {
    let mut world = World::new(1, "10.0.0.0/24");
    world.web(1, |spec| spec.restart.condition = RestartCondition::OnFailure);
    world.settle();
    let task = world.live().remove(0);
    world.report(node_id(1), &task, TaskState::Complete);
    world.settle();
    assert_eq!((world.live().len(), world.state.tasks_of(WEB).count()), (0, 1));
}

#[test]
fn attempts_are_counted_to_the_limit() {
    let mut world = World::new(1, "10.0.0.0/24");
    world.web(1, |spec| {
        spec.restart.delay = Duration::ZERO;
        spec.restart.max_attempts = 2;
    });
    world.settle();
    for _ in 0..3 {
        let task = world.live().remove(0);
        world.report(node_id(1), &task, TaskState::Failed);
        world.settle();
    }
    assert_eq!(world.live().len(), 0, "two restarts after the first failure, and no more");
}

#[test]
fn an_unhealthy_task_is_hidden_and_replaced_once_it_has_ended() {
    let mut world = World::new(1, "10.0.0.0/24");
    world.web(1, |spec| spec.restart.delay = Duration::ZERO);
    world.settle();
    let task = world.live().remove(0);
    let visible = |world: &World| world.state.is_visible(weft_model::object::Holder::Task(task.id));
    assert!(visible(&world));
    let report = TaskReport {
        task: task.id,
        state: TaskState::Running,
        message: String::new(),
        error: String::new(),
        exit_code: None,
        pid: 1,
        released: false,
        unhealthy: true,
        prepared: false,
        unready: false,
        primary: false,
    };
    world.apply(Command::Report { node: node_id(1), reports: vec![report] });
    world.settle();
    assert!(!visible(&world), "nobody finds it");
    assert_eq!(world.live(), [world.state.task(task.id).unwrap().clone()], "it still runs");
    world.report(node_id(1), &task, TaskState::Failed);
    world.settle();
    let live = world.live();
    assert!(live.len() == 1 && live[0].id != task.id, "{live:?}");
}

#[test]
fn the_last_tasks_of_a_service_are_visible_until_their_nodes_are_down() {
    use NodeState::{Down, Ready, Silent};
    let mut world = World::new(2, "10.0.0.0/24");
    world.web(2, |_| {});
    world.settle();
    let tasks = [1, 2].map(|number| world.state.tasks_on(node_id(number)).next().unwrap().id);
    for (states, expected) in [
        ([Ready, Silent], [true, false]),
        ([Silent, Silent], [true, true]),
        ([Down, Silent], [false, true]),
        ([Down, Down], [false, false]),
    ] {
        (1..).zip(states).for_each(|(number, state)| world.set_node(number, state));
        let visible = tasks.map(|id| world.state.is_visible(weft_model::object::Holder::Task(id)));
        assert_eq!(visible, expected, "{states:?}");
    }
}

#[test]
fn a_node_that_returns_keeps_its_tasks_and_addresses() {
    let mut world = World::new(3, "10.0.0.0/24");
    world.web(3, |_| {});
    world.settle();
    let before = world.live();
    world.set_node(2, NodeState::Silent);
    world.settle();
    assert_eq!(world.live().len(), 3, "a silent node's tasks are hidden, not replaced");
    assert!(before.iter().any(|task| {
        task.node == Some(node_id(2))
            && !world.state.is_visible(weft_model::object::Holder::Task(task.id))
    }));
    world.set_node(2, NodeState::Down);
    world.settle();
    assert_eq!(world.live().len(), 4, "the replacement runs, the original is not given up");
    world.set_node(2, NodeState::Ready);
    world.settle();
    let ids = |tasks: &[Arc<Task>]| tasks.iter().map(|task| task.id).collect::<Vec<_>>();
    assert_eq!(ids(&world.live()), ids(&before));
}

#[test]
fn a_node_that_returns_after_an_update_stops_its_old_tasks() {
    let mut world = World::new(2, "10.0.0.0/24");
    world.web(2, |_| {});
    world.settle();
    world.set_node(2, NodeState::Down);
    world.settle();
    world.update(|spec| spec.container.env.push("A=1".into()));
    world.finish();
    world.set_node(2, NodeState::Ready);
    world.settle();
    let live = world.live();
    assert_eq!(live.len(), 2);
    assert!(live.iter().all(|task| task.container.env == ["A=1"]));
}

#[test]
fn a_replacement_waits_for_addresses_that_a_silent_node_holds() {
    let mut world = World::new(2, "10.0.0.0/29");
    world.web(4, |_| {});
    world.settle();
    world.set_node(2, NodeState::Down);
    world.settle();
    let stuck: Vec<_> = world.live().iter().filter_map(|task| task.stuck.clone()).collect();
    assert_eq!(stuck.len(), 2);
    assert!(stuck[0].reason.contains("2 on unreachable nodes"), "{}", stuck[0].reason);
    world.apply(Command::RemoveNode { id: node_id(2), force: Force::Yes });
    world.settle();
    assert_eq!(world.running_on(1), 4, "removal by force frees them");
}

#[test]
fn draining_stops_tasks_and_explains_pending_ones() {
    let mut world = World::new(2, "10.0.0.0/24");
    world.web(4, |_| {});
    world.settle();
    for number in [2, 1] {
        let node: &Node = world.state.node(node_id(number)).unwrap();
        let spec = NodeSpec { availability: Availability::Drain, ..node.spec.clone() };
        world.apply(Command::UpdateNode { id: node_id(number), expect: None, spec });
        world.finish();
        assert_eq!(world.running_on(number), 0);
    }
    let stuck = world.live()[0].stuck.clone().unwrap();
    assert_eq!(stuck.reason, "no suitable node (2 nodes drained)");
    assert_eq!(stuck.hint, "weft node update --availability active NODE");
}

#[test]
fn a_network_with_ipv6_keeps_tasks_off_nodes_without_it() {
    let mut world = World::new(2, "fd00::/64");
    let node: &Node = world.state.node(node_id(2)).unwrap();
    let description = NodeDescription { no_ipv6: true, ..node.description.clone() };
    world.apply(Command::DescribeNode { id: node_id(2), description, raft_incarnation: None });
    world.web(4, |_| {});
    world.settle();
    assert_eq!([1, 2].map(|number| world.running_on(number)), [4, 0]);
}

#[test]
fn constraints_are_honoured_and_explained() {
    let mut world = World::new(2, "10.0.0.0/24");
    let role = "node.role==worker".parse().unwrap();
    world.web(2, |spec| spec.placement.constraints = vec![role]);
    world.settle();
    assert_eq!(world.running_on(2), 2);
    let label = "node.labels.disk==ssd".parse().unwrap();
    world.update(|spec| spec.placement.constraints = vec![label]);
    world.settle();
    let stuck = world.live().iter().find_map(|task| task.stuck.clone()).unwrap();
    let reason =
        "no suitable node (scheduling constraint node.labels.disk==ssd not satisfied on 2 nodes)";
    assert_eq!(stuck.reason, reason);
}

#[test]
fn platforms_of_the_placement_are_honoured() {
    for (platform, running) in [("linux/", 1), ("linux/amd64", 1), ("linux/mips", 0)] {
        let mut world = World::new(1, "10.0.0.0/24");
        world.web(1, |spec| spec.placement.platforms = vec!["windows/".into(), platform.into()]);
        world.settle();
        assert_eq!(world.running_on(1), running, "{platform}");
    }
}

#[test]
fn a_global_service_has_one_task_on_each_node() {
    let mut world = World::new(3, "10.0.0.0/24");
    world.web(0, |spec| spec.mode = Mode::Global);
    world.settle();
    assert_eq!([1, 2, 3].map(|number| world.running_on(number)), [1, 1, 1]);
    let node: &Node = world.state.node(node_id(3)).unwrap();
    let spec = NodeSpec { availability: Availability::Drain, ..node.spec.clone() };
    world.apply(Command::UpdateNode { id: node_id(3), expect: None, spec });
    world.settle();
    assert_eq!([1, 2, 3].map(|number| world.running_on(number)), [1, 1, 0]);
}

#[test]
fn an_update_replaces_one_task_at_a_time() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let mut world = World::new(2, "10.0.0.0/24");
        world.web(3, |spec| spec.update.order = order);
        world.settle();
        let mut least = 3;
        // The second update finds tasks of two former specs.
        for value in ["A=1", "A=2"] {
            world.update(|spec| spec.container.env = vec![value.into()]);
            for _ in 0..30 {
                world.run_controllers();
                let running =
                    world.live().iter().filter(|t| t.status.state == TaskState::Running).count();
                least = least.min(running);
                world.run_workers();
                world.now = world.now + Duration::from_secs(1);
            }
            let status = world.state.service(WEB).unwrap().update.clone().unwrap();
            assert_eq!(status.state, UpdateState::Completed, "{order:?} {value}");
            assert!(world.live().iter().all(|task| task.container.env == [value]));
            assert_eq!(world.live().len(), 3);
        }
        let allowed = match order {
            UpdateOrder::StopFirst => 2,
            UpdateOrder::StartFirst => 3,
        };
        assert_eq!(least, allowed, "{order:?}");
    }
}

/// The node reconnects with a task that was replaced, while the next one is already waiting for one
/// of the network's five addresses.
#[test]
fn a_start_first_update_completes_with_two_tasks_in_a_slot() {
    let mut world = World::new(4, "10.0.0.0/29");
    world.web(3, |spec| spec.update.order = UpdateOrder::StartFirst);
    world.settle();
    let away = world.live()[0].node.unwrap();
    let set = |world: &mut World, state| {
        world.apply(Command::SetNodeState { id: away, state, message: String::new() });
    };
    set(&mut world, NodeState::Down);
    world.settle();
    world.update(|spec| spec.container.env = vec!["A=1".into()]);
    world.run_controllers();
    set(&mut world, NodeState::Ready);
    world.finish();
    let update = world.state.service(WEB).unwrap().update.clone().unwrap();
    assert_eq!(update.state, UpdateState::Completed);
    assert_eq!(world.live().len(), 3);
}

#[test]
fn an_update_pauses_when_a_task_fails() {
    let mut world = World::new(1, "10.0.0.0/24");
    world.web(3, |_| {});
    world.settle();
    world.update(|spec| spec.container.args = vec!["false".into()]);
    for _ in 0..5 {
        world.run_controllers();
        let starting: Vec<_> = world.live().into_iter().filter(|t| t.spec_version > 1).collect();
        for task in starting.iter().filter(|t| t.status.state == TaskState::Assigned) {
            world.report(node_id(1), task, TaskState::Failed);
        }
        world.run_workers();
        world.now = world.now + Duration::from_millis(10);
    }
    let status = world.state.service(WEB).unwrap().update.clone().unwrap();
    assert_eq!(status.state, UpdateState::Paused);
    let old = world.live().iter().filter(|task| task.spec_version == 1).count();
    assert_eq!(old, 3, "the successor has failed before its predecessor was stopped");
}

#[test]
fn a_removed_service_leaves_nothing() {
    let mut world = World::new(2, "10.0.0.0/24");
    world.web(4, |_| {});
    world.settle();
    world.apply(Command::RemoveService { id: WEB });
    assert!(world.state.network_users(NET).len() == 4, "until the tasks have ended");
    world.settle();
    assert_eq!((world.state.tasks().count(), world.state.attachments().count()), (0, 0));
    world.apply(Command::RemoveNetwork { id: NET });
}
