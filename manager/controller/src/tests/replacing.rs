//! Replacing, placing and removing tasks. The simulation of rollouts covers their combinations.

use weft_model::{
    TaskId,
    command::UpdateKind,
    spec::{FailureAction, ServiceSpec},
};

use super::*;

impl World {
    pub(super) fn ids(&self) -> Vec<TaskId> {
        self.live().iter().map(|task| task.id).collect()
    }

    pub(super) fn label(&mut self, number: u8, key: &str, value: &str) {
        self.change_node(number, |spec| drop(spec.labels.insert(key.into(), value.into())));
    }

    pub(super) fn scale(&mut self, replicas: u32) {
        self.update(|spec| spec.mode = Mode::Replicated { replicas });
        self.settle();
    }

    /// Returns the position of the live task with the newest spec.
    pub(super) fn newest(&self) -> usize {
        let live = self.live();
        (0..live.len()).max_by_key(|index| live[*index].spec_version).unwrap()
    }
}

pub(super) fn release(spec: &mut ServiceSpec) {
    spec.container.env.push("RELEASE=next".into());
}

#[test]
fn a_rollback_keeps_the_tasks_that_the_update_has_not_reached() {
    let mut world =
        World::running(2, 3, |spec| spec.update.failure_action = FailureAction::Rollback);
    let before = world.ids();
    world.update(release);
    world.settle();
    world.end(world.newest(), TaskState::Failed);
    world.finish();
    assert_eq!(world.update_state(), UpdateState::RollbackCompleted);
    assert_eq!(world.ids()[1..], before[1..]);
    assert!(world.live().iter().all(|task| task.container.env.is_empty()));
    world.scale(4);
    assert_eq!(world.state.service(WEB).unwrap().update, None, "scaling was not rolled back");
}

#[test]
fn a_change_of_placement_moves_only_the_tasks_that_break_it() {
    let mut world = World::running(3, 4, |_| {});
    let before = world.ids();
    world.update(|spec| spec.placement.constraints = vec!["node.hostname!=n3".parse().unwrap()]);
    world.finish();
    assert_eq!(world.running_on(3), 0);
    assert_eq!(world.ids().iter().filter(|id| before.contains(id)).count(), 3);

    let before = world.ids();
    world.update(|spec| {
        (spec.placement.constraints, spec.placement.max_replicas_per_node) = (vec![], 2)
    });
    world.finish();
    assert_eq!((world.ids(), world.update_state()), (before, UpdateState::Completed));
}

#[test]
fn a_constraint_that_no_node_meets_stops_nothing() {
    let mut world = World::running(2, 2, |_| {});
    world.update(|spec| spec.placement.constraints = vec!["node.labels.a==b".parse().unwrap()]);
    world.finish();
    assert_eq!(world.live().iter().filter(|task| task.is_ready()).count(), 2);
}

#[test]
fn a_global_update_passes_paused_and_down_nodes_and_catches_up() {
    let mut world = World::running(3, 0, |spec| spec.mode = Mode::Global);
    world.change_node(1, |spec| spec.availability = Availability::Pause);
    world.set_node(2, NodeState::Down);
    world.update(release);
    world.finish();
    let updated = |world: &World| -> Vec<_> {
        world.live().iter().map(|task| task.is_ready() && !task.container.env.is_empty()).collect()
    };
    assert_eq!(updated(&world), [false, false, true]);
    assert_eq!(world.update_state(), UpdateState::Completed);
    world.change_node(1, |spec| spec.availability = Availability::Active);
    world.set_node(2, NodeState::Ready);
    world.finish();
    assert_eq!(updated(&world), [true; 3]);
}

#[test]
fn an_update_goes_through_when_only_the_old_tasks_are_in_the_way() {
    let one_each = |spec: &mut ServiceSpec| spec.placement.max_replicas_per_node = 1;
    for (subnet, order) in [
        ("10.0.0.0/24", UpdateOrder::StartFirst),
        ("10.0.0.0/24", UpdateOrder::StopFirst),
        // No address is free.
        ("10.0.0.0/29", UpdateOrder::StopFirst),
    ] {
        let mut world = World::new(4, subnet);
        world.web(4, one_each);
        world.settle();
        world.update(|spec| (spec.force_update, spec.update.order) = (1, order));
        world.finish();
        assert_eq!(world.update_state(), UpdateState::Completed, "{subnet} {order:?}");
        assert_eq!([1, 2, 3, 4].map(|number| world.running_on(number)), [1; 4]);
    }
}

#[test]
fn a_paused_update_does_not_spread_and_can_be_resumed() {
    let mut world = World::running(1, 2, |spec| spec.restart.delay = Duration::ZERO);
    world.update(release);
    world.settle();
    world.end(0, TaskState::Failed);
    world.settle();
    world.end(1, TaskState::Failed);
    world.finish();
    let updated = |world: &World| -> Vec<_> {
        world.live().iter().map(|task| !task.container.env.is_empty()).collect()
    };
    assert_eq!((world.update_state(), updated(&world)), (UpdateState::Paused, vec![true, false]));

    let service = world.state.service(WEB).unwrap().clone();
    let (spec, vips, kind) = (service.spec.clone(), service.vips.clone(), UpdateKind::Resume);
    world.apply(Command::UpdateService { id: WEB, expect: None, spec, vips, kind });
    world.finish();
    assert_eq!((world.update_state(), updated(&world)), (UpdateState::Completed, vec![true; 2]));
    assert_eq!(world.state.service(WEB).unwrap().previous, service.previous);
}

#[test]
fn a_task_that_must_run_once_is_replaced_only_if_its_node_is_lost_before_it_ran() {
    for has_run in [true, false] {
        let mut world = World::new(2, "10.0.0.0/24");
        world.web(1, |spec| spec.restart.condition = RestartCondition::None);
        world.run_controllers();
        if has_run {
            world.settle();
        }
        world.set_node(1, NodeState::Down);
        world.finish();
        assert_eq!(world.running_on(2), usize::from(!has_run));
    }
}

#[test]
fn a_replacement_that_has_completed_is_not_followed_by_another() {
    let mut world =
        World::running(2, 1, |spec| spec.restart.condition = RestartCondition::OnFailure);
    world.set_node(1, NodeState::Down);
    world.settle();
    world.end(1, TaskState::Complete);
    world.finish();
    assert_eq!(world.running_on(2), 0);
    // The first task has not completed, so it needs a successor each time that its node is lost.
    for (state, running) in [(NodeState::Ready, 0), (NodeState::Down, 1)] {
        world.set_node(1, state);
        world.finish();
        assert_eq!(world.running_on(2), running);
    }
}

#[test]
fn each_level_of_preferences_is_balanced_within_the_one_above() {
    let mut world = World::new(3, "10.0.0.0/24");
    for (number, zone, rack) in [(1, "a", "1"), (2, "b", "1"), (3, "b", "2")] {
        world.label(number, "zone", zone);
        world.label(number, "rack", rack);
    }
    world.web(8, |spec| spec.placement.spread = vec!["zone".into(), "rack".into()]);
    world.settle();
    assert_eq!([1, 2, 3].map(|number| world.running_on(number)), [4, 2, 2]);
    world.scale(4);
    assert_eq!([1, 2, 3].map(|number| world.running_on(number)), [2, 1, 1]);
}

#[test]
fn scaling_down_keeps_the_first_slots_if_tasks_know_their_numbers() {
    for (hostname, expected) in [("", [1, 3]), ("db{{.Task.Slot}}", [1, 2])] {
        let mut world = World::new(2, "10.0.0.0/24");
        world.set_node(2, NodeState::Down);
        world.web(2, |spec| spec.container.hostname = hostname.into());
        world.settle();
        world.set_node(2, NodeState::Ready);
        world.scale(3);
        world.scale(2);
        let slots: Vec<_> = world.live().iter().map(|task| task.slot).collect();
        assert_eq!(slots, expected.map(Slot::Replica), "{hostname}");
    }
}
