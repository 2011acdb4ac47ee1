//! Tests of the order of updates with data that is never bound to a node.

use weft_model::spec::{Access, Mount, SHARED_LABEL, VolumeScope};

use super::{volumes::volume, *};
use crate::volumes::notices;

/// Returns the number of tasks that run at once in an update, and the notices about that.
fn update(mut world: World, mode: Mode, mount: Mount) -> (usize, String) {
    world.web(1, |spec| {
        spec.mode = mode;
        spec.update.order = UpdateOrder::StartFirst;
        spec.container.mounts.push(mount);
    });
    world.settle();
    world.update(|spec| spec.force_update += 1);
    let notices = notices::of_service(&world.state, world.state.service(WEB).unwrap());
    world.run_controllers();
    world.run_workers();
    let running = world.live().iter().filter(|task| task.is_ready()).count();
    world.finish();
    assert_eq!(world.update_state(), UpdateState::Completed);
    (running, notices.join("\n"))
}

fn with(setting: &str) -> Mount {
    let mut mount = volume("data");
    let Mount::Volume { name, options, labels, scope, .. } = &mut mount else { unreachable!() };
    match setting {
        "plain" => {}
        "shared" => *labels = [(SHARED_LABEL.to_owned(), "true".to_owned())].into(),
        "cache" => *scope = VolumeScope::Node,
        "private" => *name = "data{{.Task.ID}}".to_owned(),
        "nfs" | "tmpfs" => {
            let pairs = [("type", setting), ("device", ":/data"), ("o", "addr=10.0.0.9")];
            *options = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        }
        flags => {
            let pairs = [("type", "none"), ("device", "/srv/data"), ("o", flags)];
            *options = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        }
    }
    mount
}

#[test]
fn task_ends_before_its_successor_writes_its_files() {
    let single = Mode::Replicated { replicas: 1 };
    for (mode, setting, at_once) in [
        (Mode::Global, "plain", 1),
        (Mode::Global, "bind", 1),
        (single, "rw,bind", 1),
        (Mode::Global, "shared", 2),
        (Mode::Global, "cache", 2),
        (Mode::Global, "private", 2),
        (single, "nfs", 1),
        (Mode::Global, "nfs", 2),
        (single, "tmpfs", 2),
    ] {
        let (running, notices) = update(World::new(1, "10.0.0.0/24"), mode, with(setting));
        assert_eq!(running, at_once, "{mode:?} {setting}");
        assert_eq!(notices.contains("stop-first"), at_once == 1, "{mode:?} {setting}: {notices}");
    }
}

#[test]
fn update_while_the_node_is_down_stays_stop_first() {
    let path = Mount::Bind {
        source: "/srv/db".into(),
        target: "/data".into(),
        access: Access::ReadWrite,
        missing: Default::default(),
        propagation: Default::default(),
        sharing: Default::default(),
    };
    for mount in [path, with("bind"), with("nfs"), with("cache"), with("plain")] {
        let mut world = World::running(1, 1, |spec| spec.container.mounts.push(mount.clone()));
        world.set_node(1, NodeState::Down);
        world.settle();
        world.update(|spec| spec.force_update += 1);
        world.settle();
        world.set_node(1, NodeState::Ready);
        for _ in 0..10 {
            world.run_controllers();
            world.run_workers();
            let running = world.state.tasks().filter(|it| it.status.state == TaskState::Running);
            assert!(running.count() <= 1, "{mount:?}: {}", world.outline());
        }
        world.finish();
        assert_eq!(world.outline(), "1:new@n1", "{mount:?}");
    }
}

#[test]
fn held_successor_starts_on_another_node_while_the_first_is_down() {
    let mut world = World::running(2, 1, |spec| spec.container.mounts.push(with("nfs")));
    world.set_node(1, NodeState::Down);
    world.settle();
    assert!(world.live().iter().any(|task| task.node == Some(node_id(2)) && task.is_ready()));
}
