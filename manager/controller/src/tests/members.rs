//! Members of databases that replicate themselves.

use weft_model::{
    ServiceId, command::UpdateKind, id::MoveId, object::MoveStage, spec::ServiceSpec,
};

use super::{volumes::volume, *};
use crate::{crowding, ids::IdSource as _};

fn by_slot(spec: &mut ServiceSpec) {
    spec.container.mounts = vec![volume("data{{.Task.Slot}}")];
    spec.readiness = true;
}

fn renew(spec: &mut ServiceSpec) {
    spec.container.env.push("RELEASE=next".to_owned());
}

/// Returns a cluster with the members `s1` to `s3`, each a service of its own.
fn with_fellows() -> World {
    let mut world = World::new(3, "10.0.0.0/24");
    for number in 1..=3 {
        world.other(number, 1, |spec| {
            spec.member_of = "db".to_owned();
            spec.container.mounts = vec![volume(&format!("data{number}"))];
            spec.primary_check = Some(weft_model::spec::HealthTest::Shell("leads".to_owned()));
        });
    }
    world.finish();
    world
}

impl World {
    fn serving(&self) -> usize {
        self.state.tasks().filter(|task| crate::slots::serves(&self.state, task)).count()
    }

    /// Reports that the task of a service passes its primary check, and returns it.
    fn promote(&mut self, service: &str) -> Arc<Task> {
        let task = self.live().into_iter().find(|task| task.service_name == service).unwrap();
        let report = TaskReport {
            task: task.id,
            state: TaskState::Running,
            message: String::new(),
            error: String::new(),
            exit_code: None,
            pid: 1,
            released: false,
            unhealthy: false,
            prepared: false,
            unready: false,
            primary: true,
        };
        self.apply(Command::Report { node: task.node.unwrap(), reports: vec![report] });
        task
    }

    fn change_fellows(&mut self, change: fn(&mut ServiceSpec)) {
        for id in (1..=3).map(|number| ServiceId::from_bytes([number; 32])) {
            let mut spec = Arc::clone(&self.state.service(id).unwrap().spec);
            change(Arc::make_mut(&mut spec));
            let kind = UpdateKind::Update;
            self.apply(Command::UpdateService { id, expect: None, spec, vips: [].into(), kind });
        }
    }

    /// Lets a minute pass in which copies succeed, and returns the fewest tasks that served.
    pub(super) fn fewest_serving(&mut self) -> usize {
        let mut fewest = usize::MAX;
        for _ in 0..60 {
            self.run_controllers();
            fewest = fewest.min(self.serving());
            self.run_workers();
            for found in self.state.clone().moves() {
                let is_of_node = |stage: &MoveStage| !stage.excludes_tasks();
                if let Some(stage) = found.stage.next().filter(is_of_node) {
                    self.apply(Command::AdvanceMove { id: found.id, stage });
                }
            }
            self.now = self.now + Duration::from_secs(1);
        }
        fewest
    }
}

#[test]
fn no_command_stops_a_second_member_and_each_goes_on_when_the_first_is_back() {
    type Order = fn(&mut World);
    let orders: [(Order, &str); 3] = [
        (|world| world.update(renew), "1:new@n1 2:new@n2 3:new@n3"),
        (
            |world| world.update(|spec| spec.mode = Mode::Replicated { replicas: 2 }),
            "1:new@n1 2:new@n2",
        ),
        (
            |world| world.change_node(3, |spec| spec.availability = Availability::Drain),
            "1:new@n1 2:new@n2 3:new@n4",
        ),
    ];
    for (order, expected) in orders {
        for absence in [NodeState::Down, NodeState::Silent] {
            let mut world = World::running(4, 3, by_slot);
            world.set_node(2, absence);
            order(&mut world);
            assert_eq!(world.fewest_serving(), 2);
            world.assert_pending("is not stopped while web.2 is on n2");
            world.set_node(2, NodeState::Ready);
            assert_eq!(world.fewest_serving(), 2);
            assert_eq!(world.outline(), expected);
            assert!(world.state.tasks().all(|task| task.stuck.is_none()));
        }
    }
}

#[test]
fn parallelism_overrides_the_wait() {
    let mut world = World::running(5, 5, by_slot);
    world.set_node(5, NodeState::Down);
    world.update(renew);
    assert_eq!(world.fewest_serving(), 4);
    world.update(|spec| spec.update.parallelism = 2);
    assert_eq!(world.fewest_serving(), 3);
    assert!(world.outline().starts_with("1:new@n1 2:new@n2 3:new@n3 4:new@n4 "));
}

#[test]
fn members_that_do_not_serve_are_replaced_together() {
    let mut world = World::running(3, 3, by_slot);
    world.check(1, false);
    world.check(2, false);
    world.update(renew);
    world.run_controllers();
    assert_eq!(world.outline(), "1:old@n1 2:old@n2? 2:new@n2? 3:old@n3? 3:new@n3?");
}

#[test]
fn update_and_drains_share_one_budget() {
    let mut world = World::running(5, 3, by_slot);
    world.update(renew);
    for number in [2, 3] {
        world.change_node(number, |spec| spec.availability = Availability::Drain);
    }
    assert_eq!(world.fewest_serving(), 2);
    assert_eq!(world.outline(), "1:new@n1 2:new@n4 3:new@n5");
}

#[test]
fn services_of_one_database_are_updated_in_turn_with_the_primary_last() {
    let mut world = with_fellows();
    world.promote("s1");
    world.change_fellows(renew);
    assert_eq!(world.fewest_serving(), 2);
    assert!(world.live().iter().all(|task| task.is_ready() && task.spec_version == 2));
    assert_eq!(world.live().iter().max_by_key(|task| task.ran_since).unwrap().name(), "s1.1");
}

#[test]
fn first_primary_stays_until_its_node_is_silent_and_another_passes() {
    let mut world = with_fellows();
    let first = world.promote("s2");
    world.set_node(2, NodeState::Silent);
    assert_eq!(world.state.is_primary(&first), Some(true));
    world.set_node(2, NodeState::Ready);
    world.pass(1);
    let second = world.promote("s1");
    assert_eq!(world.state.is_primary(&second), Some(false));
    world.set_node(2, NodeState::Silent);
    assert_eq!(world.state.is_primary(&second), Some(true));
}

#[test]
fn release_that_crashes_one_service_does_not_reach_its_fellows() {
    let mut world = with_fellows();
    world.change_fellows(renew);
    world.settle();
    let first =
        world.live().into_iter().find(|task| task.is_ready() && task.spec_version == 2).unwrap();
    world.report(first.node.unwrap(), &first, TaskState::Failed);
    assert_eq!(world.fewest_serving(), 2);
    for task in world.live() {
        world.report(task.node.unwrap(), &task, TaskState::Failed);
    }
    world.fewest_serving();
    let renewed = world.live().into_iter().filter(|task| !task.container.env.is_empty());
    assert_eq!(Vec::from_iter(renewed.map(|task| task.name())), ["s1.1"]);
}

#[test]
fn update_that_ends_the_membership_still_stops_the_services_in_turn() {
    let mut world = with_fellows();
    world.change_fellows(|spec| {
        renew(spec);
        spec.member_of.clear();
        spec.primary_check = None;
    });
    assert_eq!(world.fewest_serving(), 2);
    assert!(world.live().iter().all(|task| task.spec_version == 2));
}

fn reboot_obstacles(world: &World, number: u8) -> Vec<String> {
    let node = world.state.node(node_id(number)).unwrap();
    let obstacles = crate::members::absence::reboot_obstacles(&world.state, node, world.now, None);
    obstacles.into_iter().map(|obstacle| obstacle.reason).collect()
}

#[test]
fn node_that_reboots_keeps_its_data_and_has_the_only_member_that_may_stop() {
    let mut world = World::running(4, 3, by_slot);
    world.change_node(2, |spec| {
        spec.availability = Availability::Drain;
        spec.labels.insert(Node::REBOOT_LABEL.to_owned(), Node::KEEP_DATA.to_owned());
    });
    assert_eq!(world.fewest_serving(), 3);
    assert_eq!(world.state.moves().count(), 0);
    assert!(reboot_obstacles(&world, 2).is_empty());
    assert_eq!(
        reboot_obstacles(&world, 3),
        ["web.3 is not stopped while web.2 is on n2, which reboots"]
    );
}

fn by_host_path(spec: &mut ServiceSpec) {
    spec.container.mounts = vec![weft_model::spec::Mount::Bind {
        source: "/srv/db{{.Task.Slot}}".to_owned(),
        target: "/data".to_owned(),
        access: weft_model::spec::Access::ReadWrite,
        missing: Default::default(),
        propagation: Default::default(),
        sharing: Default::default(),
    }];
}

/// Reboots a node as `cluster reboot` does.
fn reboot(world: &mut World, number: u8) {
    world.change_node(number, |spec| {
        spec.availability = Availability::Drain;
        spec.labels.insert(Node::REBOOT_LABEL.to_owned(), Node::KEEP_DATA.to_owned());
    });
    world.pass(60);
    crash(world, number);
    world.change_node(number, |spec| {
        spec.availability = Availability::Active;
        spec.labels.remove(Node::REBOOT_LABEL);
    });
}

fn crash(world: &mut World, number: u8) {
    for task in world.live().iter().filter(|task| task.node == Some(node_id(number))) {
        world.report(node_id(number), task, TaskState::Failed);
    }
    world.pass(60);
}

#[test]
fn no_routine_event_parts_a_member_from_its_data() {
    type Data = fn(&mut ServiceSpec);
    type Event = fn(&mut World);
    let kinds: [(&str, Data); 2] = [("volume", by_slot), ("host path", by_host_path)];
    let events: [(&str, Event); 4] = [
        ("reboot", |world| reboot(world, 1)),
        ("crash", |world| crash(world, 1)),
        ("update", |world| world.update(renew)),
        ("rebalance", |world| {
            let plan = crate::rebalance::plan(&world.state, world.state.service(WEB).unwrap());
            assert_eq!(plan.unwrap().bound, 3);
        }),
    ];
    for ((kind, data), (name, event)) in
        kinds.into_iter().flat_map(|kind| events.map(|event| (kind, event)))
    {
        // The members share a node, so that each other one would spread them better.
        let mut world = World::new(3, "10.0.0.0/24");
        let others = |world: &mut World, availability| {
            for number in [2, 3] {
                world.change_node(number, |spec| spec.availability = availability);
            }
        };
        others(&mut world, Availability::Pause);
        world.web(3, data);
        world.finish();
        others(&mut world, Availability::Active);
        event(&mut world);
        world.pass(60);
        world.finish();
        assert_eq!(world.running_on(1), 3, "{kind}, {name}: {}", world.outline());
    }
}

#[test]
fn members_leave_one_at_a_time() {
    let mut world = World::running(5, 5, by_host_path);
    world.update(|spec| spec.mode = Mode::Replicated { replicas: 3 });
    for left in [4, 3] {
        world.run_controllers();
        assert_eq!(world.live().last().unwrap().slot, Slot::Replica(left));
        world.run_workers();
    }
}

#[test]
fn drain_leaves_a_member_with_its_host_path() {
    let mut world = World::running(4, 3, by_host_path);
    world.change_node(3, |spec| spec.availability = Availability::Drain);
    world.finish();
    assert_eq!([1, 2, 3, 4].map(|number| world.running_on(number)), [1, 1, 1, 0]);
}

#[test]
fn node_with_half_of_the_members_may_not_reboot() {
    for (members, expected) in [(4, &["n1 has 2 of the 4 members of web"][..]), (5, &[])] {
        let mut world = World::running(3, members, by_slot);
        world.pass(60);
        assert_eq!(reboot_obstacles(&world, 1), expected);
    }
}

#[test]
fn services_of_one_database_avoid_each_other_even_for_a_busy_node() {
    let mut world = World::running(2, 5, super::volumes::on(1));
    for number in [1, 2] {
        world.other(number, 1, |spec| spec.member_of = "db".to_owned());
    }
    world.settle();
    assert_eq!(world.running_on(2), 1);
}

#[test]
fn members_on_one_node_are_named_and_parted_in_turn() {
    let mut world = World::running(3, 3, |spec| {
        by_slot(spec);
        super::volumes::on(1)(spec);
    });
    let problem =
        |world: &World| crowding::problem(&world.state, world.state.service(WEB).unwrap());
    assert_eq!(problem(&world), None);
    world.update(|spec| spec.placement.constraints.clear());
    world.finish();
    assert_eq!(
        problem(&world).unwrap().reason,
        "web.1 and web.2 and web.3 share n1, while n2 has no member"
    );
    let plan = crowding::plan(&world.state, world.state.service(WEB).unwrap(), &mut world.ids);
    for (group, target) in plan.unwrap() {
        let id = MoveId::from_bytes(world.ids.bytes());
        world.apply(Command::StartMove { id, spec: group.spec(target, false) });
    }
    assert_eq!(world.fewest_serving(), 2);
    assert_eq!([1, 2, 3].map(|number| world.running_on(number)), [1, 1, 1]);
    assert_eq!(problem(&world), None);
}

#[test]
fn members_keep_their_addresses() {
    let addresses = |world: &World| {
        let of_task = |task: &Arc<Task>| {
            world.state.attachment(task.attachments[0]).unwrap().addresses.clone()
        };
        Vec::from_iter(world.live().iter().map(of_task))
    };
    let crash: fn(&mut World) = |world| {
        for task in world.live().iter().filter(|task| task.node.is_some()) {
            world.report(task.node.unwrap(), task, TaskState::Failed);
        }
    };
    let events: [&dyn Fn(&mut World); 5] = [
        &|world| world.update(renew),
        &crash,
        &|world| {
            (1..=3).for_each(|number| world.set_node(number, NodeState::Down));
            world.settle();
            (1..=3).for_each(|number| world.set_node(number, NodeState::Ready));
            crash(world);
        },
        &|world| world.change_node(1, |spec| spec.availability = Availability::Drain),
        &|world| {
            world.update(|spec| spec.mode = Mode::Replicated { replicas: 0 });
            world.finish();
            world.update(|spec| spec.mode = Mode::Replicated { replicas: 3 });
        },
    ];
    let mut world = World::running(3, 3, by_slot);
    let first = addresses(&world);
    for (index, event) in events.iter().enumerate() {
        let tasks = world.ids();
        event(&mut world);
        world.fewest_serving();
        assert_ne!(world.ids(), tasks, "event {index}");
        assert_eq!(addresses(&world), first, "event {index}");
    }
}

#[test]
fn stop_that_a_node_has_claimed_holds_up_others_until_it_expires() {
    let mut world = World::running(3, 3, by_slot);
    let claim = |world: &World, index: usize| {
        crate::members::claim_stops(
            &world.state,
            world.live().get(index).into_iter(),
            world.now,
            None,
        )
    };
    claim(&world, 2).unwrap().into_iter().for_each(|command| world.apply(command));
    assert!(claim(&world, 1).is_err());
    world.update(renew);
    world.settle();
    world.assert_pending("web.3 stops for a backup");
    world.finish();
    assert_eq!(world.outline(), "1:new@n1 2:new@n2 3:new@n3");
}

#[test]
fn new_leader_stops_no_member_before_it_has_heard_of_the_others() {
    let mut world = World::running(3, 3, by_slot);
    world.update(renew);
    let replaces = |heard: &[u8], seconds: u64| {
        let contacts = heard.iter().map(|number| (node_id(*number), world.now));
        let mut leader = crate::Incremental {
            contacts: Some(Arc::new(contacts.collect())),
            ..Default::default()
        };
        let now = world.now + Duration::from_secs(seconds);
        let step = leader.step(&world.state, now, &mut world.ids.clone());
        let replaces = step.commands.iter().any(|it| matches!(it, Command::CreateTask { .. }));
        assert!(replaces || step.wake_at.is_some());
        replaces
    };
    assert!(!replaces(&[1], 60));
    assert!(!replaces(&[1, 2, 3], 0));
    assert!(replaces(&[1, 2, 3], 1));
}

#[test]
fn release_that_leaves_no_primary_fails() {
    let check = |spec: &mut ServiceSpec| {
        spec.primary_check = Some(weft_model::spec::HealthTest::Shell("leads".to_owned()))
    };
    let outcome = |world: &mut World| {
        world.finish();
        world.state.service(WEB).unwrap().update.as_ref().unwrap().state
    };
    let mut world = World::running(3, 3, by_slot);
    let tasks = world.ids();
    world.update(check);
    assert_eq!(outcome(&mut world), UpdateState::RollbackCompleted);
    world.update(check);
    world.promote("web");
    assert_eq!(outcome(&mut world), UpdateState::Completed);
    assert_eq!(world.ids(), tasks);
    world.update(renew);
    assert_eq!(outcome(&mut world), UpdateState::Paused);
}

#[test]
fn member_that_crashes_before_its_turn_returns_with_its_release() {
    let mut world = World::running(3, 3, by_slot);
    world.set_node(3, NodeState::Down);
    world.update(renew);
    world.fewest_serving();
    world.report(node_id(1), &world.live()[0], TaskState::Failed);
    world.fewest_serving();
    assert!(world.outline().starts_with("1:old@n1 2:old@n2 "), "{}", world.outline());
    world.set_node(3, NodeState::Ready);
    assert_eq!(world.fewest_serving(), 2);
    assert_eq!(world.outline(), "1:new@n1 2:new@n2 3:new@n3");
}

#[test]
fn members_that_lose_power_before_their_turn_return_with_their_release() {
    let mut world = World::running(3, 3, by_slot);
    world.set_node(3, NodeState::Down);
    world.pass(1);
    world.update(renew);
    world.fewest_serving();
    let before = world.live();
    for number in [1, 2] {
        world.set_node(number, NodeState::Down);
    }
    world.fewest_serving();
    for (number, task) in [1, 2].into_iter().zip(&before) {
        world.set_node(number, NodeState::Ready);
        world.run_controllers();
        world.report(node_id(number), task, TaskState::Failed);
    }
    world.fewest_serving();
    assert!(world.outline().starts_with("1:old@n1 2:old@n2 "), "{}", world.outline());
    world.set_node(3, NodeState::Ready);
    assert_eq!(world.fewest_serving(), 2);
    assert_eq!(world.outline(), "1:new@n1 2:new@n2 3:new@n3");
}
