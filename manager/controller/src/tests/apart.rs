//! Tests that two members with one volume name or host path never get the data of each other.

use std::sync::Arc;

use weft_model::{
    Command, NodeId, Service, ServiceId, TaskState,
    command::{Force, UpdateKind},
    object::{CopyStatus, NodeState},
    spec::{Access, Availability, Mode, Mount, ServiceSpec},
};

use super::{
    volumes::{report_copy, volume, world},
    world::World,
};
use crate::{
    fixtures::node_id,
    origin::Origin,
    standing::is_away,
    volumes::{apart, forks, has_started, own_copies, writers},
};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    /// The members are declared as such.
    Path,
    /// The members are deployed together, so that no copy is bound.
    Volume,
    /// This member is deployed first and alone, so that its copy is bound.
    BoundVolume(u8),
}

const KINDS: [Kind; 4] = [Kind::Path, Kind::Volume, Kind::BoundVolume(1), Kind::BoundVolume(2)];

fn id(member: u8) -> ServiceId {
    ServiceId::from_bytes([member; 32])
}

fn service(world: &World, member: u8) -> &Service {
    world.state.service(id(member)).unwrap()
}

/// Gives a node the label of a member, or takes it away.
fn toggle_label(world: &mut World, member: u8, node: u8) {
    world.change_node(node, |spec| {
        let key = format!("m{member}");
        if spec.labels.remove(&key).is_none() {
            spec.labels.insert(key, "y".to_owned());
        }
    });
}

fn constrain(spec: &mut ServiceSpec, member: u8) {
    spec.placement.constraints = vec![format!("node.labels.m{member}==y").parse().unwrap()];
}

fn create(world: &mut World, kind: Kind, member: u8) {
    let mount = match kind {
        Kind::Path => Mount::Bind {
            source: "/srv/data".to_owned(),
            target: "/data".to_owned(),
            access: Access::ReadWrite,
            missing: Default::default(),
            propagation: Default::default(),
        },
        Kind::Volume | Kind::BoundVolume(_) => volume("data"),
    };
    world.other(member, 1, |spec| {
        spec.container.args.push(format!("--server-id={member}"));
        spec.container.mounts = vec![mount];
        if kind == Kind::Path {
            spec.member_of = "db".to_owned();
        }
        constrain(spec, member);
    });
}

/// Returns a cluster of three nodes in which s1 has written on n1, and s2 on n2.
fn members(kind: Kind) -> World {
    let mut world = world(3);
    let order = if kind == Kind::BoundVolume(2) { [2, 1] } else { [1, 2] };
    for member in order {
        toggle_label(&mut world, member, member);
        create(&mut world, kind, member);
        if kind == Kind::BoundVolume(member) {
            world.finish();
        }
    }
    world.finish();
    for node in [1, 2].into_iter().filter(|_| kind != Kind::Path) {
        report_copy(&mut world, node, "data", 0);
    }
    assert_eq!(nodes(&world), [Some(node_id(1)), Some(node_id(2))]);
    world
}

/// Returns the node on which each member runs.
fn nodes(world: &World) -> [Option<NodeId>; 2] {
    [1, 2].map(|member| {
        let mut tasks = world.state.tasks_of(id(member));
        tasks.find(|task| task.is_live() && has_started(task) && !is_away(&world.state, task))?.node
    })
}

/// Stores a changed spec as the API does for a file that has both members.
fn update(world: &mut World, member: u8, change: impl FnOnce(&mut ServiceSpec)) -> bool {
    let mut spec = ServiceSpec::clone(&service(world, member).spec);
    change(&mut spec);
    let file = Origin::Written(world.state.services().map(|it| it.spec.name.clone()).collect());
    let is_accepted = writers::claim(&world.state, &spec, &file).is_ok();
    if is_accepted {
        writers::note_rivals(&world.state, &mut spec, &file);
        world.apply(Command::UpdateService {
            id: id(member),
            expect: None,
            spec: Arc::new(spec),
            vips: [].into(),
            kind: UpdateKind::Update,
        });
    }
    is_accepted
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Label {
        member: u8,
        node: u8,
    },
    Restart(u8),
    Crash(u8),
    /// The second member gets the constraint of the first.
    CopyConstraint,
    /// The second member gets another argument, and loses it again.
    ChangeCommand,
    DrainSecondNode,
    /// The second node is removed, and its copy is given up.
    LoseSecondNode,
    /// Both members are removed, and created again in this order.
    Recreate([u8; 2]),
}

const STEPS: [Step; 12] = [
    Step::Label { member: 1, node: 1 },
    Step::Label { member: 1, node: 2 },
    Step::Label { member: 2, node: 1 },
    Step::Label { member: 2, node: 2 },
    Step::Restart(2),
    Step::Crash(1),
    Step::CopyConstraint,
    Step::ChangeCommand,
    Step::DrainSecondNode,
    Step::LoseSecondNode,
    Step::Recreate([1, 2]),
    Step::Recreate([2, 1]),
];

fn play(world: &mut World, kind: Kind, step: Step) {
    let has_second_node = world.state.node(node_id(2)).is_some();
    match step {
        Step::Label { node: 2, .. } | Step::DrainSecondNode | Step::LoseSecondNode
            if !has_second_node => {}
        // The cluster has no trace of these data once the tasks are gone.
        Step::Recreate(_) if kind == Kind::Path || !has_second_node => {}
        Step::Label { member, node } => toggle_label(world, member, node),
        Step::Restart(member) => assert!(update(world, member, |spec| spec.force_update += 1)),
        Step::Crash(member) => {
            let running = world.state.tasks_of(id(member)).find(|task| task.is_ready()).cloned();
            if let Some(task) = running {
                world.report(task.node.unwrap(), &task, TaskState::Failed);
            }
        }
        Step::CopyConstraint => _ = update(world, 2, |spec| constrain(spec, 1)),
        Step::ChangeCommand => {
            if update(world, 2, |spec| spec.container.args.push("--verbose".to_owned())) {
                world.finish();
                update(world, 2, |spec| _ = spec.container.args.pop());
            }
        }
        Step::DrainSecondNode => {
            world.change_node(2, |spec| spec.availability = Availability::Drain);
        }
        Step::LoseSecondNode => {
            world.set_node(2, NodeState::Down);
            world.apply(Command::RemoveNode { id: node_id(2), force: Force::Yes });
            world.settle();
            world.apply(Command::UnbindVolume { name: "data".into(), forget: [node_id(2)].into() });
        }
        Step::Recreate(order) => {
            for member in order {
                assert!(update(world, member, |spec| spec.mode = Mode::Replicated { replicas: 0 }));
                world.settle();
            }
            order.iter().for_each(|member| world.apply(Command::RemoveService { id: id(*member) }));
            order.iter().for_each(|member| create(world, kind, *member));
        }
    }
    world.settle();
    world.now = world.now + std::time::Duration::from_secs(10);
    world.settle();
}

/// Returns a sequence of at most `depth` steps after which both members run on one node.
fn steps_that_join(world: &World, kind: Kind, depth: usize) -> Option<Vec<Step>> {
    if matches!(nodes(world), [Some(first), Some(second)] if first == second) {
        return Some(Vec::new());
    }
    let depth = depth.checked_sub(1)?;
    STEPS.into_iter().find_map(|step| {
        let mut next = world.fork();
        play(&mut next, kind, step);
        let mut steps = steps_that_join(&next, kind, depth)?;
        steps.insert(0, step);
        Some(steps)
    })
}

#[test]
fn no_two_steps_put_one_member_on_the_data_of_the_other() {
    for kind in KINDS {
        assert_eq!(steps_that_join(&members(kind), kind, 2), None, "{kind:?}");
    }
}

#[test]
#[ignore = "soak: takes minutes"]
fn no_three_steps_put_one_member_on_the_data_of_the_other() {
    for kind in KINDS {
        assert_eq!(steps_that_join(&members(kind), kind, 3), None, "{kind:?}");
    }
}

/// Gives s2 the constraint of s1 without the checks of the API, as a stored state may have it.
fn copy_constraint(world: &mut World) {
    store(world, 2, |spec| constrain(spec, 1));
}

fn store(world: &mut World, member: u8, change: impl FnOnce(&mut ServiceSpec)) {
    let mut spec = ServiceSpec::clone(&service(world, member).spec);
    change(&mut spec);
    let (id, spec, kind) = (id(member), Arc::new(spec), UpdateKind::Update);
    world.apply(Command::UpdateService { id, expect: None, spec, vips: [].into(), kind });
}

#[test]
fn the_search_finds_members_that_are_together() {
    for kind in KINDS {
        let mut world = members(kind);
        copy_constraint(&mut world);
        assert!(steps_that_join(&world, kind, 2).is_some(), "{kind:?}");
    }
}

fn move_second_label(world: &mut World, node: u8) {
    toggle_label(world, 2, node);
    toggle_label(world, 2, 2);
    world.finish();
}

#[test]
fn member_waits_with_a_reason_until_its_label_is_corrected() {
    let mut world = members(Kind::Path);
    move_second_label(&mut world, 1);
    world.assert_pending("/srv/data belongs to s1 on 1 node");
    toggle_label(&mut world, 2, 3);
    world.finish();
    assert_eq!(nodes(&world), [Some(node_id(1)), Some(node_id(3))]);
}

#[test]
fn recreated_member_finds_its_copy_although_it_may_run_beside_the_other() {
    for kind in KINDS.into_iter().filter(|kind| *kind != Kind::Path) {
        for order in [[1, 2], [2, 1]] {
            let mut world = members(kind);
            toggle_label(&mut world, 2, 1);
            play(&mut world, kind, Step::Recreate(order));
            assert_eq!(nodes(&world), [Some(node_id(1)), Some(node_id(2))], "{kind:?} {order:?}");
        }
    }
}

#[test]
fn new_member_avoids_the_path_that_the_other_needs() {
    let mut world = world(2);
    for (member, node) in [(1, 1), (1, 2), (2, 1)] {
        toggle_label(&mut world, member, node);
    }
    [1, 2].into_iter().for_each(|member| create(&mut world, Kind::Path, member));
    world.finish();
    assert_eq!(nodes(&world), [Some(node_id(2)), Some(node_id(1))]);
}

#[test]
fn services_that_began_on_one_node_stay_together() {
    for kind in KINDS {
        let mut world = world(2);
        for member in [1, 2] {
            toggle_label(&mut world, member, 1);
            create(&mut world, kind, member);
            world.finish();
        }
        for step in [Step::Crash(1), Step::Restart(2), Step::Crash(2)] {
            play(&mut world, kind, step);
            assert_eq!(nodes(&world), [Some(node_id(1)); 2], "{kind:?} {step:?}");
        }
        if kind == Kind::Path {
            for (member, node) in [(1, 2), (2, 2), (1, 1), (2, 1)] {
                toggle_label(&mut world, member, node);
            }
            world.finish();
            assert_eq!(nodes(&world), [Some(node_id(2)); 2]);
        }
        assert!(world.state.services().all(|own| apart::hazards(&world.state, own).is_empty()));
        assert!(update(&mut world, 2, |spec| constrain(spec, 1)), "{kind:?}");
    }
}

#[test]
fn member_without_replicas_cannot_take_the_constraint_of_the_other() {
    for kind in KINDS {
        let mut world = members(kind);
        assert!(update(&mut world, 2, |spec| spec.mode = Mode::Replicated { replicas: 0 }));
        world.finish();
        assert!(!update(&mut world, 2, |spec| constrain(spec, 1)), "{kind:?}");
        assert!(update(&mut world, 2, |spec| constrain(spec, 3)), "{kind:?}");
    }
}

#[test]
fn stored_copy_of_a_constraint_is_a_hazard() {
    let mut world = members(Kind::Path);
    assert!(apart::hazards(&world.state, service(&world, 2)).is_empty());
    copy_constraint(&mut world);
    world.finish();
    assert_eq!(apart::hazards(&world.state, service(&world, 2)).len(), 1);
}

#[test]
fn constraints_that_pin_nothing_make_no_members() {
    let mut world = world(2);
    for member in [1, 2] {
        create(&mut world, Kind::Path, member);
        let elsewhere = format!("node.hostname!=n{member}").parse().unwrap();
        assert!(update(&mut world, member, |spec| spec.placement.constraints = vec![elsewhere]));
    }
    world.finish();
    assert_eq!(nodes(&world), [Some(node_id(2)), Some(node_id(1))]);
    assert!(update(&mut world, 2, |spec| spec.placement.constraints.clear()));
}

fn spared(world: &World, target: Option<u8>) -> Vec<NodeId> {
    let known = [1, 2].map(node_id).into();
    let target = target.map(|number| &**world.state.node(node_id(number)).unwrap());
    own_copies::spared(&world.state, "data", &known, target).into_keys().collect()
}

#[test]
fn member_without_replicas_keeps_its_copy() {
    let mut world = members(Kind::BoundVolume(1));
    report_copy(&mut world, 2, "data", 1);
    assert!(update(&mut world, 2, |spec| spec.mode = Mode::Replicated { replicas: 0 }));
    world.finish();
    assert!(forks::all(&world.state).is_empty());
    assert_eq!(spared(&world, Some(1)), [node_id(2)]);

    world.apply(Command::UnbindVolume { name: "data".into(), forget: [node_id(2)].into() });
    let status =
        |world: &World| world.state.copies_on(world.state.node(node_id(2)).unwrap()).remove("data");
    assert_eq!(status(&world), Some(CopyStatus::Needed));
    world.apply(Command::RemoveService { id: id(2) });
    assert_eq!(status(&world), Some(CopyStatus::GivenUp(1)));
}

#[test]
fn only_the_copy_that_a_command_is_about_is_given_up() {
    let mut world = members(Kind::Volume);
    assert_eq!(spared(&world, None), []);
    world.set_node(2, NodeState::Down);
    assert_eq!(spared(&world, None), [node_id(1)]);
    world.apply(Command::RemoveNode { id: node_id(2), force: Force::Yes });
    assert_eq!(spared(&world, Some(1)), [node_id(2)], "the second member waits for its backup");
    world.set_node(1, NodeState::Silent);
    assert_eq!(spared(&world, None), [node_id(1)]);
    assert_eq!(spared(&world, Some(3)), [node_id(1), node_id(2)], "either may get the label of n3");
}

#[test]
fn later_copy_of_another_member_stops_no_task() {
    let mut world = members(Kind::BoundVolume(1));
    let generation = world.state.binding("data").unwrap().mark.generation;
    report_copy(&mut world, 2, "data", generation + 1);
    world.finish();
    assert_eq!(nodes(&world), [Some(node_id(1)), Some(node_id(2))]);
    assert!(forks::all(&world.state).is_empty());
    report_copy(&mut world, 3, "data", generation + 1);
    assert_eq!(forks::all(&world.state).len(), 1);
}

#[test]
fn services_that_a_label_has_parted_may_meet_again() {
    let mut world = world(2);
    for member in [1, 2] {
        toggle_label(&mut world, member, 1);
        create(&mut world, Kind::Path, member);
    }
    for node in [2, 1] {
        world.finish();
        toggle_label(&mut world, 2, 1);
        toggle_label(&mut world, 2, 2);
        world.finish();
        assert_eq!(nodes(&world), [Some(node_id(1)), Some(node_id(node))]);
    }
}

#[test]
fn member_may_get_other_constraints_that_keep_it_apart() {
    let mut world = members(Kind::Path);
    let elsewhere = "node.hostname!=n1".parse().unwrap();
    assert!(update(&mut world, 2, |spec| spec.placement.constraints = vec![elsewhere]));
}

#[test]
fn undeclared_services_may_meet_on_a_path_and_are_named_unless_it_is_marked() {
    let mut world = members(Kind::Path);
    assert!(!update(&mut world, 2, |spec| constrain(spec, 1)));
    assert!(update(&mut world, 2, |spec| spec.member_of.clear()));
    move_second_label(&mut world, 1);
    assert_eq!(nodes(&world), [Some(node_id(1)); 2]);
    assert_eq!(apart::hazards(&world.state, service(&world, 2)).len(), 1);
    assert!(update(&mut world, 2, |spec| {
        spec.labels.insert(weft_model::stack::ANY_NODE.to_owned(), "true".to_owned());
    }));
    assert!(apart::hazards(&world.state, service(&world, 2)).is_empty());
}

#[test]
fn member_that_crashes_on_its_own_node_may_get_another_command() {
    let mut world = members(Kind::Volume);
    toggle_label(&mut world, 2, 1);
    let running = world.state.tasks_of(id(2)).next().cloned().unwrap();
    world.report(node_id(2), &running, TaskState::Failed);
    world.run_controllers();
    assert_eq!(nodes(&world), [Some(node_id(1)), None]);
    assert!(update(&mut world, 2, |spec| spec.container.args.push("--repair".to_owned())));
}

#[test]
fn failover_between_nodes_that_both_may_use_is_no_hazard() {
    let mut world = members(Kind::Path);
    assert!(update(&mut world, 2, |spec| spec.member_of.clear()));
    toggle_label(&mut world, 1, 2);
    toggle_label(&mut world, 2, 1);
    world.set_node(2, NodeState::Down);
    world.finish();
    assert_eq!(nodes(&world), [Some(node_id(1)); 2]);
    assert!(apart::hazards(&world.state, service(&world, 2)).is_empty());
}

#[test]
fn services_with_other_data_of_their_own_are_no_members() {
    let mut world = members(Kind::Volume);
    for member in [1, 2] {
        let own = volume(&format!("tenant{member}"));
        assert!(update(&mut world, member, |spec| spec.container.mounts.push(own)));
        world.finish();
    }
    assert!(update(&mut world, 2, |spec| constrain(spec, 1)));
}

#[test]
fn copy_of_a_stopped_member_is_needed_until_its_new_node_has_one() {
    let mut world = members(Kind::BoundVolume(1));
    assert!(update(&mut world, 2, |spec| spec.mode = Mode::Replicated { replicas: 0 }));
    move_second_label(&mut world, 3);
    let status =
        |world: &World| world.state.copies_on(world.state.node(node_id(2)).unwrap()).remove("data");
    assert_eq!(status(&world), Some(CopyStatus::Needed));
    let before = world.state.clone();
    report_copy(&mut world, 3, "data", 0);
    assert_eq!(status(&world), None);
    assert!(before.concerned(&world.state).includes(node_id(2)));
}

#[test]
fn update_that_pins_a_member_can_be_rolled_back() {
    let mut world = members(Kind::Path);
    store(&mut world, 2, |spec| spec.placement.constraints.clear());
    world.finish();
    assert!(update(&mut world, 2, |spec| constrain(spec, 2)));
    assert!(update(&mut world, 2, |spec| spec.placement.constraints.clear()));
}

#[test]
fn path_that_differs_by_service_or_node_makes_no_members() {
    for template in ["/srv/{{.Service.Name}}", "/srv/{{.Node.Hostname}}"] {
        let mut world = members(Kind::Path);
        for member in [1, 2] {
            assert!(update(&mut world, member, |spec| {
                let [Mount::Bind { source, .. }] = &mut spec.container.mounts[..] else {
                    unreachable!()
                };
                *source = template.to_owned();
            }));
            world.finish();
        }
        move_second_label(&mut world, 1);
        assert_eq!(nodes(&world), [Some(node_id(1)); 2], "{template}");
    }
}
