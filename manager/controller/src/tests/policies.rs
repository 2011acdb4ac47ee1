//! Monitoring, failure ratios, rollbacks, restart windows, reservations and jobs.

use weft_model::{
    Desired, SecretId,
    secret::{SecretKind, SecretSpec, SecretUse},
    spec::{FailureAction, Reservations, Role, ServiceSpec, UpdateConfig},
};

use super::*;
use crate::{fixtures::new_node, forecast};

const SECRET: SecretId = SecretId::from_bytes([5; 32]);

impl World {
    pub(super) fn running(nodes: u8, replicas: u32, change: impl FnOnce(&mut ServiceSpec)) -> Self {
        let mut world = Self::new(nodes, "10.0.0.0/24");
        world.web(replicas, change);
        world.settle();
        world
    }

    pub(super) fn pass(&mut self, seconds: u64) {
        self.now = self.now + Duration::from_secs(seconds);
        self.settle();
    }

    /// Ends the n-th live task.
    pub(super) fn end(&mut self, index: usize, state: TaskState) {
        let task = self.live().remove(index);
        self.report(task.node.unwrap(), &task, state);
        self.run_controllers();
    }

    pub(super) fn update_state(&self) -> UpdateState {
        self.state.service(WEB).unwrap().update.as_ref().unwrap().state
    }
}

#[test]
fn only_a_failure_within_the_monitoring_period_counts() {
    for (after, expected) in [(9, UpdateState::Paused), (11, UpdateState::Updating)] {
        let mut world = World::running(1, 2, |spec| {
            spec.update.monitor = Some(Duration::from_secs(10));
            spec.update.delay = Duration::from_secs(60);
        });
        world.update(|spec| spec.force_update += 1);
        world.settle();
        world.pass(after);
        world.end(0, TaskState::Failed);
        assert_eq!(world.update_state(), expected, "after {after} s");
    }
}

#[test]
fn a_late_failure_is_rolled_back_with_the_rollback_settings() {
    let mut world =
        World::running(1, 3, |spec| spec.update.failure_action = FailureAction::Rollback);
    world.update(|spec| {
        spec.force_update += 1;
        spec.rollback = Some(UpdateConfig { parallelism: 0, ..UpdateConfig::default() });
    });
    world.settle();
    world.pass(5);
    world.pass(4);
    world.end(2, TaskState::Failed);
    let starting = world.live().iter().filter(|task| task.is_starting()).count();
    assert_eq!(starting, 3, "all are replaced at once");
    world.finish();
    let status = world.state.service(WEB).unwrap().update.clone().unwrap();
    assert!(status.message.starts_with("rollback completed: web.3 failed"), "{status:?}");

    world.update(|spec| spec.force_update += 1);
    world.settle();
    world.pass(5);
    assert_eq!(world.update_state(), UpdateState::Updating);
    world.pass(5);
    assert_eq!(world.update_state(), UpdateState::Completed);
}

#[test]
fn an_update_goes_on_until_the_failure_ratio_is_exceeded() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        for (failing, expected) in [(1, UpdateState::Completed), (2, UpdateState::Paused)] {
            let mut world = World::running(1, 4, |spec| {
                (spec.update.order, spec.update.max_failures_ppm) = (order, 250_000);
            });
            world.update(|spec| spec.force_update += 1);
            let fails = |task: &Arc<Task>| {
                task.status.state == TaskState::Assigned && task.slot <= Slot::Replica(failing)
            };
            for _ in 0..30 {
                world.run_controllers();
                while let Some(index) = world.live().iter().position(fails) {
                    world.end(index, TaskState::Failed);
                }
                world.run_workers();
                world.now = world.now + Duration::from_secs(1);
            }
            assert_eq!(world.update_state(), expected, "{order:?}");
            let last_is_new = world.live().last().unwrap().spec_version > 1;
            assert_eq!(last_is_new, expected == UpdateState::Completed);
        }
    }
}

#[test]
fn the_update_of_a_global_service_skips_a_drained_node() {
    let mut world = World::running(2, 0, |spec| spec.mode = Mode::Global);
    let spec = NodeSpec { availability: Availability::Drain, ..NodeSpec::default() };
    world.apply(Command::UpdateNode { id: node_id(2), expect: None, spec });
    world.settle();
    world.update(|spec| spec.force_update += 1);
    world.finish();
    assert_eq!(world.update_state(), UpdateState::Completed);
}

#[test]
fn only_restarts_within_the_window_count() {
    // More attempts than the history usually keeps.
    let mut world = World::running(1, 1, |spec| {
        spec.restart.delay = Duration::from_secs(1);
        (spec.restart.max_attempts, spec.restart.window) = (7, Duration::from_secs(30));
    });
    for pause in [31; 10].into_iter().chain([1; 7]) {
        world.end(0, TaskState::Failed);
        world.pass(pause);
        assert_eq!(world.running_on(1), 1);
    }
    world.end(0, TaskState::Failed);
    world.pass(100);
    assert_eq!(world.live().len(), 0);
}

#[test]
fn nodes_are_filled_only_up_to_their_resources() {
    let mut world = World::new(2, "10.0.0.0/24");
    for (number, memory, nano_cpus) in [(1, 25, 9), (2, 90, 1)] {
        world.describe(number, |it| (it.memory, it.nano_cpus) = (memory, nano_cpus));
    }
    world.web(4, |spec| spec.reservations = Reservations { memory: 10, nano_cpus: 1 });
    world.settle();
    assert_eq!([1, 2].map(|number| world.running_on(number)), [2, 1]);
    let reason =
        |world: &World| world.live().iter().find_map(|task| task.stuck.clone()).unwrap().reason;
    assert!(reason(&world).contains("1 node: CPUs; insufficient resources on 1 node: memory"));
    world.apply(Command::Stop { task: world.live()[0].id, desired: Desired::Shutdown });
    world.run_controllers();
    assert!(reason(&world).contains("waiting for tasks to stop on 1 node"));
    world.update(|spec| spec.mode = Mode::Replicated { replicas: 3 });
    world.settle();

    for (order, min_running, blocked) in
        [(UpdateOrder::StopFirst, 2, false), (UpdateOrder::StartFirst, 3, true)]
    {
        world
            .update(|spec| (spec.update.order, spec.force_update) = (order, spec.force_update + 1));
        let cost = forecast::of(&world.state, world.state.service(WEB).unwrap(), &mut world.ids);
        assert_eq!((cost.replaced, cost.batches, cost.min_running), (3, 3, min_running));
        assert_eq!(cost.pending.is_some(), blocked);
        let service = world.state.service(WEB).unwrap();
        assert_eq!(forecast::obstacle(&world.state, service, &mut world.ids).is_some(), blocked);
        world.finish();
        assert_eq!(world.update_state() == UpdateState::Updating, blocked);
    }
}

#[test]
fn a_job_retries_failures_within_its_concurrency_and_runs_again_when_forced() {
    let mut world = World::running(2, 0, |spec| {
        spec.mode = Mode::ReplicatedJob { completions: 3, max_concurrent: 2 };
    });
    for _ in 0..2 {
        assert_eq!(world.live().len(), 2);
        use TaskState::{Complete, Failed};
        for (end, left) in [(Failed, 2), (Complete, 2), (Complete, 1), (Complete, 0)] {
            world.end(0, end);
            world.pass(60);
            assert_eq!(world.live().len(), left);
        }
        world.update(|spec| spec.force_update += 1);
        world.settle();
    }
}

#[test]
fn a_new_run_of_a_job_stops_the_tasks_of_the_last_one() {
    let mode = Mode::ReplicatedJob { completions: 1, max_concurrent: 1 };
    let mut world = World::running(1, 0, |spec| spec.mode = mode);
    world.update(|spec| spec.force_update += 1);
    world.settle();
    assert_eq!(world.outline(), "1:new@n1");
}

#[test]
fn a_global_job_runs_once_on_each_node_including_new_ones() {
    let mut world = World::running(1, 0, |spec| spec.mode = Mode::GlobalJob);
    world.end(0, TaskState::Complete);
    world.apply(Command::AddNode {
        node: world::current(new_node(2, Role::Worker)),
        secret: [1; 16],
    });
    world.set_node(2, NodeState::Ready);
    world.pass(60);
    assert_eq!([1, 2].map(|number| world.running_on(number)), [0, 1]);
}

#[test]
fn a_secret_reaches_only_starting_tasks_and_keeps_only_versions_in_use() {
    let mut world = World::new(2, "10.0.0.0/24");
    let (kind, name) = (SecretKind::Secret, "db".to_owned());
    let spec = SecretSpec { kind, name: name.clone(), labels: [].into(), template: false };
    world.apply(Command::CreateSecret { id: SECRET, spec, data: vec![1].into() });
    let version = Some(world.state.secret(SECRET).unwrap().newest());
    let usage = SecretUse {
        kind,
        source: name.clone(),
        version,
        target: name,
        uid: 0,
        gid: 0,
        mode: 0,
        archive: false,
    };
    world.web(1, |spec| spec.container.secrets.push(usage));
    let told = |world: &World| {
        [1, 2].map(|number| {
            let mut assignments = world.state.assignments(node_id(number));
            let before = assignments.items.len();
            crate::secrets::add_contents(&mut assignments, &world.state);
            assignments.items.len() - before
        })
    };
    world.run_controllers();
    assert_eq!(told(&world), [1, 0]);
    world.settle();
    assert_eq!(told(&world), [0, 0]);
    for content in [2, 3, 3] {
        let (data, labels) = (Some(vec![content].into()), [].into());
        world.apply(Command::UpdateSecret {
            id: SECRET,
            expect: None,
            labels,
            data,
            services: vec![WEB],
        });
        world.finish();
    }
    let secret = world.state.secret(SECRET).unwrap();
    assert_eq!(
        [1, 2, 3, 4].map(|number| secret.content(number).is_some()),
        [false, true, true, false]
    );

    // A rollback to a removed secret is impossible.
    world.update(|spec| {
        spec.container.secrets.clear();
        spec.update.failure_action = FailureAction::Rollback;
    });
    world.apply(Command::RemoveSecret { id: SECRET });
    world.settle();
    world.end(0, TaskState::Failed);
    assert_eq!(world.update_state(), UpdateState::Paused);
}

#[test]
fn tasks_behind_a_vip_hand_over() {
    let mut world = World::new(1, "10.0.0.0/24");
    world.web(1, |_| {});
    world.settle();
    let first = world.live().remove(0);
    world.update(|spec| (spec.mode, spec.force_update) = (Mode::Replicated { replicas: 2 }, 1));
    world.finish();
    let takes_over: Vec<_> = world.live().iter().map(|task| task.takes_over).collect();
    assert_eq!((first.takes_over, takes_over), (false, vec![true, true]));
    assert!(world.state.task(first.id).unwrap().drain.is_some());
}
