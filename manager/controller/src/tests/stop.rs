//! Stopping and starting the services of a project.

use weft_model::stack::DEPENDS_ON;

use super::*;

/// Returns a project in which `s1` depends on `web`.
fn project(dependency_of_web: &str) -> World {
    let mut world = World::running(2, 1, |spec| {
        spec.in_project = true;
        spec.labels.insert(DEPENDS_ON.into(), dependency_of_web.into());
    });
    world.other(1, 1, |spec| _ = spec.labels.insert(DEPENDS_ON.into(), "web".into()));
    world.finish();
    world
}

fn set_stopped(world: &mut World, stopped: bool) {
    for id in Vec::from_iter(world.state.services().map(|service| service.id)) {
        world.apply(Command::SetStopped { id, stopped });
    }
    world.run_controllers();
}

#[test]
fn dependency_stops_last_and_starts_first_with_its_files_on_a_paused_node() {
    let mut world = project("");
    let first = world.state.tasks_of(WEB).next().unwrap().id;
    set_stopped(&mut world, true);
    assert_eq!(Vec::from_iter(world.live().iter().map(|task| task.id)), [first]);
    world.change_node(1, |spec| spec.availability = Availability::Pause);
    world.run_controllers();
    world.finish();
    assert!(world.live().is_empty());
    set_stopped(&mut world, false);
    world.assert_pending("waiting for service web to start");
    world.finish();
    assert_eq!(world.live().iter().filter(|task| task.is_ready()).count(), 2);
    assert!(world.live().iter().any(|task| task.inherits == Some(first)));
}

#[test]
fn cycle_stops_at_once() {
    let mut world = project("s1");
    set_stopped(&mut world, true);
    assert!(world.live().is_empty());
}

#[test]
fn replica_that_a_reboot_has_ended_counts_as_exited() {
    let mut world = World::running(1, 1, |spec| {
        spec.in_project = true;
        spec.restart.condition = weft_model::spec::RestartCondition::None;
    });
    let has_exited =
        |world: &World| crate::stop::has_exited(&world.state, world.state.service(WEB).unwrap());
    assert!(!has_exited(&world));
    let report = TaskReport {
        task: world.live()[0].id,
        state: TaskState::Shutdown,
        message: String::new(),
        error: "the host has restarted".to_owned(),
        exit_code: None,
        pid: 0,
        released: true,
        unhealthy: false,
        prepared: false,
        unready: false,
        primary: false,
    };
    world.apply(Command::Report { node: node_id(1), reports: vec![report] });
    world.finish();
    assert!(has_exited(&world));
}
