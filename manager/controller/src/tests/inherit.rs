//! The files that a task of a project passes to its successor.

use weft_model::spec::{FailureAction, ServiceSpec};

use super::{replacing::release, *};

/// Returns a project whose task is on the fuller of two nodes.
fn project() -> World {
    let mut world = World::running(2, 1, |spec| {
        spec.in_project = true;
        spec.update.order = UpdateOrder::StartFirst;
        spec.update.failure_action = FailureAction::Rollback;
    });
    world.other(1, 2, |spec| spec.placement.constraints.extend("node.hostname==n1".parse()));
    world.finish();
    world
}

fn web(world: &World) -> Arc<Task> {
    let live = world.state.tasks_of(WEB).filter(|task| task.is_live());
    live.max_by_key(|task| task.meta.created).unwrap().clone()
}

fn crash(world: &mut World) {
    let task = web(world);
    world.report(task.node.unwrap(), &task, TaskState::Failed);
    world.finish();
}

#[test]
fn crashes_and_restarts_keep_the_node_and_the_files() {
    let mut world = project();
    let first = web(&world);
    let mut spec = world.state.cluster().unwrap().spec.clone();
    spec.task_history_limit = 1;
    world.apply(Command::UpdateCluster { expect: None, spec });
    for _ in 0..5 {
        crash(&mut world);
    }
    world.update(|spec| spec.force_update += 1);
    world.run_controllers();
    assert!(web(&world).held, "two tasks would share one layer");
    world.finish();
    assert_eq!(web(&world).node, first.node);
    assert_eq!(web(&world).inherits, Some(first.id));
    assert_eq!(world.state.tasks_of(WEB).count(), 1);
}

#[test]
fn a_release_that_was_rolled_back_does_not_cost_the_files() {
    let mut world = project();
    let first = web(&world);
    world.update(release);
    world.settle();
    crash(&mut world);
    assert_eq!(web(&world).id, first.id);
    crash(&mut world);
    assert_eq!(web(&world).inherits, Some(first.id));
}

#[test]
fn other_settings_a_recreation_and_another_node_start_afresh() {
    let changes: [fn(&mut ServiceSpec); 4] = [
        release,
        |spec| spec.recreated = spec.force_update,
        |spec| spec.in_project = false,
        |spec| spec.placement.constraints.extend("node.hostname==n2".parse()),
    ];
    for change in changes {
        let mut world = project();
        crash(&mut world);
        assert!(web(&world).inherits.is_some());
        world.update(|spec| {
            spec.update.order = UpdateOrder::StopFirst;

            spec.force_update += 1;
            change(spec);
        });
        world.finish();
        assert_eq!(web(&world).inherits, None);
    }
}
