//! Tests of updates that wait for a job, or pause on request.

use std::{collections::BTreeSet, sync::Arc};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use weft_model::{
    Command, ServiceId, TaskState,
    command::UpdateKind,
    object::UpdateState,
    spec::{Availability, FailureAction, Mode, ServiceSpec, UpdateOrder},
    stack,
};

use super::world::{WEB, World};

impl World {
    fn with_job(change: impl FnOnce(&mut ServiceSpec)) -> Self {
        let mut world = Self::new(3, "10.0.0.0/24");
        world.other(77, 1, |job| {
            job.mode = Mode::ReplicatedJob { completions: 1, max_concurrent: 0 }
        });
        world.web(4, |web| {
            web.labels
                .insert(stack::DEPENDS_ON.into(), "s77:service_completed_successfully".into());
            change(web);
        });
        world.end_job(TaskState::Complete);
        world
    }

    fn job_id(&self) -> ServiceId {
        self.state.service_named("s77").unwrap().id
    }

    pub(super) fn release(&mut self, name: &str) {
        let (id, mut spec) =
            (self.job_id(), Arc::clone(&self.state.service_named("s77").unwrap().spec));
        Arc::make_mut(&mut spec).container.env = vec![name.into()];
        self.apply(Command::UpdateService {
            id,
            expect: None,
            spec,
            vips: [].into(),
            kind: UpdateKind::Update,
        });
        self.update(|web| web.container.env = vec![name.into()]);
    }

    fn end_job(&mut self, end: TaskState) {
        self.finish();
        let task = self.live().into_iter().find(|it| it.service == self.job_id()).unwrap();
        self.report(task.node.unwrap(), &task, end);
        self.finish();
    }

    fn slots_of_release(&self) -> usize {
        let new =
            self.state.tasks_of(WEB).filter(|it| it.is_live() && !it.container.env.is_empty());
        BTreeSet::from_iter(new.map(|it| it.slot)).len()
    }

    /// Crashes, drains and scales, and checks that at most so many slots get the release.
    fn disturb(&mut self, random: &mut StdRng, most: usize) {
        for _ in 0..12 {
            match random.random_range(0..4) {
                0 => self.update(|web| {
                    web.mode = Mode::Replicated { replicas: random.random_range(4..7) }
                }),
                1 => self.change_node(random.random_range(1..3), |node| {
                    node.availability =
                        [Availability::Drain, Availability::Active][random.random_range(0..2)]
                }),
                2 => {
                    let mut old = self
                        .live()
                        .into_iter()
                        .filter(|it| it.is_ready() && it.container.env.is_empty());
                    old.nth(random.random_range(0..4))
                        .inspect(|it| self.report(it.node.unwrap(), it, TaskState::Failed));
                }
                _ => self.run_workers(),
            }
            self.run_controllers();
            assert!(self.slots_of_release() <= most, "{}", self.outline());
        }
        self.finish();
        let replicas = self.state.service(WEB).unwrap().spec.mode.replicas().unwrap() as usize;
        assert_eq!(
            self.state.tasks_of(WEB).filter(|it| it.is_ready()).count(),
            replicas,
            "{}",
            self.outline()
        );
        assert_eq!(self.slots_of_release(), most, "{}", self.outline());
    }
}

#[test]
fn repairs_go_on_with_the_old_spec_during_a_job_and_a_canary() {
    for seed in 0..40 {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut world = World::with_job(|web| {
            web.update.parallelism = random.random_range(0..3);
            web.update.order =
                [UpdateOrder::StopFirst, UpdateOrder::StartFirst][random.random_range(0..2)];
        });
        world.release("V=2");
        world.apply(Command::PauseAfter { id: WEB, slots: 2 });
        world.disturb(random, 0);
        let job = world.live().into_iter().find(|it| it.service != WEB).unwrap();
        world.report(job.node.unwrap(), &job, TaskState::Complete);
        world.disturb(random, 2);
        assert_eq!(world.update_state(), UpdateState::Paused, "seed {seed}");
    }
}

#[test]
fn third_failure_of_the_job_fails_the_update_but_no_later_restart() {
    let mut world = World::with_job(|web| web.update.failure_action = FailureAction::Rollback);
    let tasks = |world: &World| Vec::from_iter(world.state.tasks_of(WEB).map(|it| it.id));
    let before = tasks(&world);
    world.release("V=2");
    for state in [UpdateState::Updating, UpdateState::Updating, UpdateState::RollbackCompleted] {
        world.end_job(TaskState::Failed);
        assert_eq!((world.update_state(), tasks(&world)), (state, before.clone()));
    }
    world.update(|web| web.force_update += 1);
    world.finish();
    assert_eq!(world.update_state(), UpdateState::Completed);
}

#[test]
fn second_release_lets_the_job_finish_and_waits_for_its_own() {
    let mut world = World::with_job(|_| {});
    world.release("V=2");
    world.finish();
    world.release("V=3");
    world.end_job(TaskState::Complete);
    assert_eq!(world.slots_of_release(), 0);
    world.end_job(TaskState::Complete);
    assert_eq!(world.slots_of_release(), 4);
}
