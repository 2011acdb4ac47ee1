//! Tests that a volume has one writer, and one copy that counts.

use weft_model::{
    Command, ServiceId, TaskState,
    object::{CopyStatus, NodeState, VolumeBinding, VolumeMark, VolumeStage},
    spec::{Access, Availability, Mode, Mount, ServiceSpec},
};

use super::{
    volumes::{bindings, on, report_copy, volume, with_access, with_data, with_data_on, world},
    world::{WEB, World},
};
use crate::{
    fixtures::node_id,
    volumes::{forks, notices},
};

/// Returns a cluster whose service has written `data` on n1, and the generation of that copy.
fn bound(nodes: u8) -> (World, u64) {
    let mut world = World::running(nodes, 1, with_data);
    let generation = world.state.binding("data").unwrap().mark.generation;
    report_copy(&mut world, 1, "data", generation);
    (world, generation)
}

fn bind(world: &mut World, number: u8, forget: &[u8]) -> u64 {
    let mut volume = VolumeBinding::clone(world.state.binding("data").unwrap());
    let id = volume.mark.id;
    let mark = VolumeMark { id, ..world.state.new_mark("data", VolumeStage::Adopted) };
    let forget = forget.iter().copied().map(node_id).collect();
    world.apply(Command::UnbindVolume { name: "data".to_owned(), id, forget });
    volume.node = node_id(number);
    world.apply(Command::bind(VolumeBinding { mark, ..volume }));
    world.finish();
    mark.generation
}

fn restore(world: &mut World, number: u8) {
    let revision = world.state.revision();
    world.describe(number, |node| node.volumes.unknown_after = Some(revision));
}

fn forks(world: &World) -> Vec<String> {
    forks::all(&world.state).into_iter().map(|fork| fork.text).collect()
}

fn status(world: &World, number: u8, name: &str) -> Option<CopyStatus> {
    world.state.copies_on(world.state.node(node_id(number)).unwrap()).remove(name)
}

fn with_share(spec: &mut ServiceSpec) {
    with_data(spec);
    let [Mount::Volume { options, .. }] = &mut spec.container.mounts[..] else { unreachable!() };
    options.insert("type".into(), "nfs".into());
}

#[test]
fn service_waits_for_the_writer_that_it_takes_a_volume_from() {
    let removed: fn(&mut World) = |world| world.apply(Command::RemoveService { id: WEB });
    let scaled: fn(&mut World) =
        |world| world.update(|spec| spec.mode = Mode::Replicated { replicas: 0 });
    let unmounted: fn(&mut World) = |world| world.update(|spec| spec.container.mounts.clear());
    for mount in [with_data, with_share] {
        for change in [removed, scaled, unmounted] {
            let mut world = World::running(2, 1, mount);
            change(&mut world);
            world.other(1, 1, mount);
            world.run_controllers();
            world.assert_pending("waiting for web.1 to release volume data");
            world.finish();
            assert!(world.live().iter().all(|task| task.is_ready()));
        }
    }
}

#[test]
fn service_does_not_wait_for_one_that_it_has_run_beside() {
    let mut world = World::running(1, 1, with_data);
    world.other(1, 1, with_data);
    world.settle();
    world.apply(Command::RemoveService { id: ServiceId::from_bytes([1; 32]) });
    world.update(|spec| spec.force_update += 1);
    world.run_controllers();
    assert_eq!(world.outline(), "1:old@n1 1:new@n1?");
}

#[test]
fn services_exchange_their_volumes() {
    let (mut world, id) = (World::running(1, 1, with_data), ServiceId::from_bytes([1; 32]));
    world.other(1, 1, |spec| spec.container.mounts = vec![volume("logs")]);
    world.settle();
    world.update(|spec| spec.container.mounts = vec![volume("logs")]);
    let mut spec = ServiceSpec::clone(&world.state.service(id).unwrap().spec);
    spec.container.mounts = vec![volume("data")];
    let kind = weft_model::command::UpdateKind::Update;
    world.apply(Command::UpdateService {
        id,
        expect: None,
        spec: spec.into(),
        vips: [].into(),
        kind,
    });
    world.finish();
    assert_eq!((world.outline().as_str(), world.live().len()), ("1:new@n1", 2));
}

#[test]
fn reader_that_cannot_reach_a_volume_waits_and_leaves_it_bound() {
    for one_by_one in [false, true] {
        let mut world = world(2);
        world.web(1, with_data_on(2));
        if one_by_one {
            world.settle();
        }
        world.other(1, 1, |spec| {
            spec.container.mounts.push(with_access(Access::ReadOnly));
            on(1)(spec);
        });
        world.settle();
        world.assert_pending("volume data is on n2, which does not satisfy");
        assert_eq!(bindings(&world), ["data n2"]);
    }
}

#[test]
fn task_runs_only_where_its_volume_has_the_same_definition() {
    let mut world = world(4);
    let define = |world: &mut World, number, digest| {
        world.describe(number, |node| {
            node.volumes.mounted.insert("data".into(), digest);
            node.volumes.defined.insert("data".into());
        });
        world.finish();
    };
    define(&mut world, 2, 7);
    world.web(1, with_data);
    world.settle();
    world.set_node(2, NodeState::Down);
    define(&mut world, 3, 8);
    world.assert_pending("volume data is on n2, which is down");
    define(&mut world, 4, 7);
    assert_eq!([1, 3, 4].map(|number| world.running_on(number)), [0, 0, 1]);
}

#[test]
fn task_restarts_with_its_data_on_a_node_that_takes_no_new_ones() {
    let paused: fn(&mut World) =
        |world| world.change_node(1, |spec| spec.availability = Availability::Pause);
    let excluded: fn(&mut World) = |world| world.update(on(2));
    for change in [paused, excluded] {
        let (mut world, _) = bound(2);
        change(&mut world);
        world.finish();
        world.end(0, TaskState::Failed);
        world.finish();
        assert!(world.live().iter().any(|it| it.is_ready() && it.node == Some(node_id(1))));
    }
}

#[test]
fn node_that_has_not_reported_since_a_restore_may_have_the_latest_copy() {
    let (mut world, generation) = bound(2);
    restore(&mut world, 2);
    world.finish();
    assert_eq!(world.outline(), "1:new@n1", "silence stops nothing");
    world.end(0, TaskState::Failed);
    world.finish();
    world.assert_pending("n2 has not reported");
    bind(&mut world, 1, &[]);
    assert_eq!(world.outline(), "1:new@n1");

    world.other(1, 1, |spec| spec.container.mounts = vec![volume("orders")]);
    world.settle();
    world.assert_pending("may have the latest copy of volume orders");
    report_copy(&mut world, 2, "orders", 1 << 40);
    report_copy(&mut world, 2, "data", generation + 1);
    world.describe(2, |node| node.volumes.unknown_after = None);
    world.settle();
    assert_eq!(bindings(&world), ["data n1", "orders n2"]);
    assert!(world.state.binding("orders").unwrap().mark.generation > 1 << 40);
    assert_eq!(
        forks(&world),
        ["volume data is bound to n1, but n2 has a copy that was not given up"]
    );
}

#[test]
fn newer_copy_stops_the_task_although_the_backup_has_it_as_forgotten() {
    let (mut world, _) = bound(2);
    let generation = bind(&mut world, 1, &[2]);
    restore(&mut world, 2);
    report_copy(&mut world, 2, "data", generation + 1_000);
    world.describe(2, |node| node.volumes.unknown_after = None);
    world.finish();
    assert_eq!((world.running_on(1), status(&world, 2, "data")), (0, None));
    assert_eq!(forks(&world), ["volume data is bound to n1, but n2 has a newer copy"]);
    bind(&mut world, 2, &[1]);
    assert_eq!((world.outline().as_str(), forks(&world).len()), ("1:new@n2", 0));
}

#[test]
fn copy_is_given_up_only_while_its_successor_is_seen() {
    let (mut world, old) = bound(2);
    let new = bind(&mut world, 2, &[1]);
    report_copy(&mut world, 1, "data.moved-1", old);
    let both = |world: &World| ["data", "data.moved-1"].map(|name| status(world, 1, name));
    assert_eq!(both(&world), [Some(CopyStatus::Needed); 2]);
    let before = world.state.clone();
    report_copy(&mut world, 2, "data", new);
    assert_eq!(both(&world), [Some(CopyStatus::GivenUp(old)), None]);
    assert!(before.concerned(&world.state).includes(node_id(1)));
    world.set_node(2, NodeState::Down);
    assert_eq!(both(&world), [Some(CopyStatus::Needed); 2]);
}

#[test]
fn global_service_is_told_that_it_does_not_follow_a_binding() {
    let ((mut world, _), id) = (bound(2), ServiceId::from_bytes([1; 32]));
    world.other(1, 1, |spec| {
        (spec.mode, spec.container.mounts) = (Mode::Global, vec![volume("data")])
    });
    let notices = notices::of_service(&world.state, world.state.service(id).unwrap());
    assert!(matches!(&notices[..], [it] if it.contains("get another volume")), "{notices:?}");
    report_copy(&mut world, 2, "data", 0);
    assert_eq!(status(&world, 2, "data"), Some(CopyStatus::Needed));
}
