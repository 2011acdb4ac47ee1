//! Tasks that fail a readiness check.

use weft_model::{spec::FailureAction, stack};

use super::{replacing::release, *};

impl World {
    /// Reports the result of the readiness check of the n-th live task.
    pub(super) fn check(&mut self, index: usize, passes: bool) {
        let task = self.live().remove(index);
        let has_served = passes || task.ran_since.is_some();
        let report = TaskReport {
            task: task.id,
            state: if has_served { TaskState::Running } else { TaskState::Starting },
            message: String::new(),
            error: if passes { "" } else { "not ready" }.to_owned(),
            exit_code: None,
            pid: 1,
            released: false,
            unhealthy: false,
            prepared: false,
            unready: !passes,
            primary: false,
        };
        self.apply(Command::Report { node: task.node.unwrap(), reports: vec![report] });
        self.run_controllers();
    }
}

#[test]
fn a_task_stays_while_it_is_not_ready_and_serves_again() {
    let mut world = World::running(1, 1, |_| {});
    let before = world.ids();
    world.update(|spec| spec.readiness = true);
    assert!(world.live()[0].readiness);
    world.check(0, false);
    world.pass(600);
    assert_eq!(world.outline(), "1:new@n1?");
    world.check(0, true);
    assert_eq!(world.outline(), "1:new@n1");
    assert_eq!(world.live()[0].status.error, "");
    assert_eq!(world.ids(), before);
}

#[test]
fn a_release_that_is_not_ready_gets_no_further_than_its_first_batch() {
    for (action, expected) in [
        (FailureAction::Pause, UpdateState::Paused),
        (FailureAction::Rollback, UpdateState::RollbackCompleted),
    ] {
        let mut world = World::running(1, 3, |spec| {
            spec.readiness = true;
            spec.update.failure_action = action;
        });
        let before = world.ids();
        world.update(release);
        world.settle();
        world.check(world.newest(), false);
        world.finish();
        assert_eq!(world.update_state(), expected);
        assert_eq!(world.ids()[1..], before[1..]);
    }
}

#[test]
fn an_update_waits_for_its_last_task() {
    let mut world = World::running(1, 1, |spec| spec.readiness = true);
    world.update(release);
    world.settle();
    world.check(0, false);
    world.pass(600);
    assert_eq!(world.update_state(), UpdateState::Updating);
    world.check(0, true);
    world.finish();
    assert_eq!(world.update_state(), UpdateState::Completed);
}

#[test]
fn a_dependant_waits_until_the_task_is_ready_again() {
    let mut world = World::running(1, 1, |spec| spec.readiness = true);
    world.check(0, false);
    world.other(1, 1, |spec| {
        spec.labels.insert(stack::DEPENDS_ON.into(), "web:service_healthy".into());
    });
    world.settle();
    world.assert_pending("to become healthy");
    world.check(0, true);
    assert_eq!(world.running_on(1), 2);
}

#[test]
fn a_slot_keeps_one_of_two_tasks_that_are_not_ready() {
    let mut world = World::running(2, 1, |spec| spec.readiness = true);
    world.set_node(1, NodeState::Down);
    world.settle();
    world.check(1, false);
    world.set_node(1, NodeState::Ready);
    world.check(0, false);
    assert_eq!(world.outline(), "1:new@n1?");
}
