//! Tests of constraints on services.

use std::sync::Arc;

use weft_model::{
    Command, Proposal, ServiceId, TaskState,
    spec::{Availability, ContainerSpec, Mode, ServiceSpec, UpdateOrder},
    stack,
};

use super::{
    volumes::volume,
    world::{WEB, World},
};

pub(super) fn with(constraints: &str) -> impl FnOnce(&mut ServiceSpec) {
    |spec| {
        spec.placement.constraints = constraints.split(' ').map(|it| it.parse().unwrap()).collect()
    }
}

/// Lists the nodes of a service's live tasks, with `-` for none.
pub(super) fn nodes(world: &World, service: &str) -> String {
    let tasks = world.live().into_iter().filter(|task| task.service_name == service);
    let nodes = tasks.map(|task| task.node.and_then(|id| world.state.node(id)));
    let mut names: Vec<_> =
        nodes.map(|node| node.map_or("-", |it| &it.description.hostname)).collect();
    names.sort_unstable();
    names.join(" ")
}

#[test]
fn a_task_waits_for_its_partner_and_stays_when_that_is_gone() {
    let mut world = World::running(3, 2, with("service==S1"));
    world.assert_pending("service==S1: no such service");
    world.other(1, 1, with("node.labels.a==b"));
    world.settle();
    world.assert_pending("S1 has no task on 3 nodes");
    world.change_node(3, |node| node.labels = [("a".into(), "b".into())].into());
    world.settle();
    world.apply(Command::RemoveService { id: ServiceId::from_bytes([1; 32]) });
    world.finish();
    assert_eq!(nodes(&world, "web"), "n3 n3");
}

#[test]
fn a_stack_is_not_told_the_name_of_a_service_outside_of_it() {
    let mut world = World::running(2, 2, with("service!=s1"));
    world.other(1, 1, |spec| {
        spec.labels.insert(weft_model::stack::NAMESPACE.to_owned(), "shop".to_owned());
    });
    world.settle();
    world.assert_pending("excluded by a constraint of a service outside of its stack on 2 nodes");
}

#[test]
fn an_exclusion_holds_in_both_directions_until_the_task_has_ended() {
    let mut world = World::running(2, 2, with("service!=s1"));
    world.other(1, 1, |_| {});
    world.settle();
    world.assert_pending("excluded by a constraint of service web on 2 nodes");
    world.update(|spec| spec.mode = Mode::Replicated { replicas: 1 });
    world.run_controllers();
    world.assert_pending("waiting for tasks to stop");
    world.settle();
    world.update(|spec| spec.mode = Mode::Replicated { replicas: 3 });
    world.settle();
    assert_eq!([nodes(&world, "web"), nodes(&world, "s1")], ["n1 n1 n1", "n2"]);
}

#[test]
fn services_of_one_deployment_all_get_nodes_by_their_short_names() {
    let mut world = World::new(2, "10.0.0.0/24");
    world.other(1, 2, |spec| spec.name = "db".into());
    for (number, name, replicas, constraint) in
        [(2, "web", 2, "service!=db"), (3, "side", 2, "service==db"), (4, "db", 1, "node.id!=x")]
    {
        world.other(number, replicas, |spec| {
            spec.name = format!("app_{name}");
            spec.labels.insert(stack::NAMESPACE.into(), "app".into());
            with(constraint)(spec);
        });
    }
    world.settle();
    assert_eq!(
        ["app_db", "app_side", "app_web"].map(|it| nodes(&world, it)),
        ["n1", "n1 n1", "n2 n2"]
    );
}

#[test]
fn constraints_that_cannot_hold_are_refused() {
    let mut world = World::running(1, 1, with("service==s1"));
    world.other(1, 1, with("service==new"));
    world.other(2, 1, with("service!=new"));
    for (constraint, why) in [
        ("service==web", "cycle"),
        ("service==NEW", "itself"),
        ("service!=web", "together"),
        ("service==s2", "must not run beside"),
        ("service==a/b", "must match"),
    ] {
        let mut spec = ServiceSpec::replicated("new", 1, ContainerSpec::new("rootfs:/x", &["sh"]));
        with(constraint)(&mut spec);
        let (id, spec) = (ServiceId::from_bytes([3; 32]), Arc::new(spec));
        let commands = vec![Command::CreateService { id, spec, vips: [].into() }];
        let result =
            world.state.attempt(&Proposal { request: None, now: world.now, commands, note: None });
        let error = result.map(drop).unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn a_new_constraint_moves_only_the_tasks_that_break_it() {
    let mut world = World::running(2, 2, |_| {});
    world.other(1, 1, with("node.hostname==n1"));
    world.settle();
    world.update(with("service!=s1"));
    world.finish();
    assert_eq!(world.outline(), "1:new@n2 2:new@n2");
    assert_eq!(world.state.tasks_of(WEB).count(), 3);
}

#[test]
fn a_service_that_excludes_itself_is_updated_without_a_spare_node() {
    let mut world = World::running(2, 2, with("service!=web"));
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        world
            .update(|spec| (spec.update.order, spec.force_update) = (order, spec.force_update + 1));
        world.finish();
        assert_eq!(world.outline(), "1:new@n1 2:new@n2");
    }
    world.update(|spec| spec.mode = Mode::Replicated { replicas: 3 });
    world.settle();
    world.assert_pending("web is on 2 nodes");
}

#[test]
fn partners_stay_together_through_an_update_a_crash_and_a_drain() {
    let mut world = World::running(3, 1, |_| {});
    world.other(1, 1, with("service==web"));
    world.other(2, 0, |spec| {
        spec.mode = Mode::Global;
        with("service==web")(spec);
    });
    let all = |world: &mut World| {
        world.finish();
        ["web", "s1", "s2"].map(|it| nodes(world, it))
    };
    assert_eq!(all(&mut world), ["n1"; 3]);
    world.update(|spec| spec.force_update += 1);
    assert_eq!(all(&mut world), ["n1"; 3]);
    let web = world.live().iter().position(|task| task.service == WEB).unwrap();
    world.end(web, TaskState::Failed);
    assert_eq!(all(&mut world), ["n1"; 3]);
    world.change_node(1, |node| node.availability = Availability::Drain);
    assert_eq!(all(&mut world), ["n2"; 3]);
}

#[test]
fn a_task_with_a_volume_keeps_its_node_while_it_restarts() {
    let mut world = World::running(1, 1, |spec| spec.container.mounts.push(volume("data")));
    world.other(1, 1, with("service!=web"));
    world.settle();
    world.end(0, TaskState::Failed);
    world.finish();
    assert_eq!([nodes(&world, "web"), nodes(&world, "s1")], ["n1", "-"]);
}
