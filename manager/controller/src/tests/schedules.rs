//! Tests of scheduled jobs.

use std::{collections::BTreeSet, time::Duration};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use weft_model::{
    Command, Proposal, SecretId, TaskState, Time,
    object::{JobResult, JobRuns, SkipReason},
    secret::{SecretKind, SecretSpec, SecretUse},
    spec::{Availability, Mode, RestartCondition, Schedule, ServiceSpec},
    stack,
};

use super::world::{WEB, World};
use crate::step;

const HOUR: u64 = 3600;

fn scheduled(cron: &str) -> impl FnOnce(&mut ServiceSpec) {
    |spec| {
        spec.mode = Mode::ReplicatedJob { completions: 1, max_concurrent: 0 };
        spec.schedule = Some(Schedule::new(cron, "America/New_York"));
    }
}

fn hourly() -> World {
    World::running(2, 0, scheduled("@hourly"))
}

fn runs(world: &World) -> JobRuns {
    world.state.service(WEB).unwrap().runs.unwrap()
}

#[test]
fn run_of_a_release_waits_for_its_migration() {
    for (end, expected) in [(TaskState::Complete, "new"), (TaskState::Failed, "old")] {
        let mut world = World::new(1, "10.0.0.0/24");
        let in_stack = |spec: &mut ServiceSpec| {
            spec.labels.insert(stack::NAMESPACE.into(), "shop".into());
            spec.container.env = vec!["old".into()];
        };
        world.other(77, 1, |migration| {
            in_stack(migration);
            migration.mode = Mode::ReplicatedJob { completions: 1, max_concurrent: 0 };
            migration.restart.condition = RestartCondition::None;
        });
        world.web(0, |job| {
            in_stack(job);
            scheduled("* * * * *")(job);
            job.labels
                .insert(stack::DEPENDS_ON.into(), "s77:service_completed_successfully".into());
        });
        let record =
            Command::RecordRelease { stack: "shop".into(), after_failure: false, restores: None };
        world.apply(record.clone());
        world.release("new");
        world.apply(record);
        world.settle();
        world.now = world.now + Duration::from_secs(120);
        world.settle();
        assert_eq!(world.state.tasks_of(WEB).count(), 0);

        let migration = world.live().remove(0);
        world.report(migration.node.unwrap(), &migration, end);
        world.settle();
        let run = Vec::from_iter(world.state.tasks_of(WEB).flat_map(|task| &task.container.env));
        assert_eq!(run, [expected]);
    }
}

#[test]
fn each_of_1000_times_runs_once_whoever_leads() {
    let mut world = World::new(2, "10.0.0.0/24");
    // From 2026-10-28, across the end of summer time.
    let start = Time(1_793_145_600_000);
    world.now = start;
    world.web(0, scheduled("*/10 * * * *"));
    let (mut random, mut tasks) = (StdRng::seed_from_u64(1), BTreeSet::new());
    for count in 1..=1000 {
        let due = start + Duration::from_secs(600 * count);
        world.run_controllers();
        assert_eq!(world.wake_at, Some(due));
        // Each leader has a clock of its own, and falls with any part of its decisions written.
        for _ in 0..4 {
            world.now =
                due - Duration::from_secs(30) + Duration::from_secs(random.random_range(0..90));
            let mut commands = step(&world.state, world.now, &mut world.ids).commands;
            commands.truncate(random.random_range(0..=commands.len()));
            commands.into_iter().for_each(|command| world.apply(command));
            for task in world.live().iter().filter(|_| random.random()) {
                task.node.inspect(|node| world.report(*node, task, TaskState::Complete));
            }
        }
        world.now = due + Duration::from_secs(60);
        world.settle();
        if !world.live().is_empty() {
            world.end(0, TaskState::Complete);
        }
        tasks.extend(world.state.tasks().map(|task| task.id));
        assert_eq!(tasks.len() as u64, count);
        let last = runs(&world).last.unwrap();
        assert!(last.started >= due && last.result == Some(JobResult::Complete), "{last:?}");
        let commands = vec![Command::RunJob { id: WEB, due: Some(due) }];
        assert!(
            world
                .state
                .attempt(&Proposal { request: None, now: due, commands, note: None })
                .is_err()
        );
    }
    assert!(world.state.tasks().count() <= 5);
}

#[test]
fn a_schedule_goes_on_after_the_clock_was_wrong() {
    let year = Duration::from_secs(365 * 24 * HOUR);
    let mut world = hourly();
    world.pass(2 * year.as_secs());
    world.end(0, TaskState::Complete);
    let right = world.now;
    let set_clock = |world: &mut World, now| {
        world.now = now;
        world.state.rewind_to(now).into_iter().for_each(|rewind| world.apply(rewind));
        world.settle();
    };
    for now in [right - year, right] {
        set_clock(&mut world, now);
        assert_eq!(world.outline(), "", "the last run is not repeated");
    }
    set_clock(&mut world, right + year);
    world.end(0, TaskState::Complete);
    let by_age = |world: &World| {
        let tasks = BTreeSet::from_iter(world.state.tasks().map(|it| (it.meta.created, it.id)));
        Vec::from_iter(tasks.into_iter().map(|(_, id)| id))
    };
    let before = by_age(&world);
    set_clock(&mut world, right);
    assert_eq!(by_age(&world), before);
    world.pass(HOUR);
    assert_eq!(world.live().len(), 1);
}

#[test]
fn a_run_that_must_not_begin_twice_outlasts_a_drain() {
    let mut world = World::running(2, 0, |spec| {
        scheduled("@hourly")(spec);
        spec.restart.condition = RestartCondition::None;
    });
    world.pass(HOUR);
    let run = world.live();
    let id = run[0].node.unwrap();
    let mut spec = world.state.node(id).unwrap().spec.clone();
    spec.availability = Availability::Drain;
    world.apply(Command::UpdateNode { id, expect: None, spec });
    world.pass(60);
    assert_eq!(world.live(), run);
    world.end(0, TaskState::Complete);
    assert_eq!(runs(&world).last.unwrap().result, Some(JobResult::Complete));
}

#[test]
fn a_time_is_skipped_while_a_task_runs() {
    let mut world = hourly();
    world.pass(HOUR);
    let first = world.live();
    world.pass(HOUR);
    assert_eq!(world.live(), first);
    world.end(0, TaskState::Complete);
    assert_eq!(world.outline(), "");
    assert_eq!(runs(&world).skipped, Some((Time(2000 * HOUR), SkipReason::Busy)));
}

#[test]
fn after_an_outage_only_a_recent_time_runs_and_only_once() {
    for (cron, expected) in [("* * * * *", 1), ("0 19 * * *", 1), ("0 18 * * *", 0)] {
        let mut world = World::running(1, 0, scheduled(cron));
        world.pass(365 * 24 * HOUR);
        match expected {
            0 => assert_eq!(runs(&world).skipped.unwrap().1, SkipReason::Late),
            _ => world.end(0, TaskState::Complete),
        }
        assert_eq!(world.state.tasks().count(), expected, "{cron}");
        world.now = world.wake_at.unwrap();
        world.settle();
        assert_eq!(world.outline(), "1:new@n1");
    }
}

#[test]
fn only_a_forced_update_starts_or_stops_a_run() {
    let mut world = hourly();
    world.pass(HOUR);
    let first = world.live();
    world.update(|spec| spec.container.env.push("A=1".into()));
    world.pass(1200);
    assert_eq!(world.live(), first);
    world.end(0, TaskState::Complete);
    let changes: [fn(&mut ServiceSpec); 4] = [
        // This minute lies between the last run and now.
        |spec| scheduled("30 * * * *")(spec),
        |spec| spec.container.env.push("B=1".into()),
        |spec| spec.mode = Mode::ReplicatedJob { completions: 2, max_concurrent: 0 },
        |spec| spec.schedule = None,
    ];
    for change in changes {
        world.update(change);
        world.settle();
        assert_eq!(world.outline(), "");
    }
    assert_eq!(world.wake_at, None);
    world.update(scheduled("@daily"));
    world.update(|spec| spec.force_update += 1);
    world.settle();
    assert_eq!(world.live()[0].container.env, ["A=1", "B=1"]);
}

#[test]
fn a_run_that_fails_does_not_hold_up_the_next() {
    for (condition, result) in
        [(RestartCondition::None, Some(JobResult::Failed)), (RestartCondition::Any, None)]
    {
        let mut world = hourly();
        world.update(|spec| {
            spec.restart.condition = condition;
            spec.restart.delay = Duration::from_secs(5 * HOUR);
        });
        world.pass(HOUR);
        world.end(0, TaskState::Failed);
        assert_eq!(runs(&world).last.unwrap().result, result);
        world.pass(HOUR);
        assert_eq!(world.outline(), "1:new@n1");
    }
}

#[test]
fn a_node_that_comes_after_the_run_of_a_global_job_waits_for_the_next() {
    let mut world = World::running(2, 0, |spec| {
        scheduled("@hourly")(spec);
        spec.mode = Mode::GlobalJob;
    });
    world.change_node(2, |node| node.availability = Availability::Drain);
    world.pass(HOUR);
    world.end(0, TaskState::Complete);
    world.change_node(2, |node| node.availability = Availability::Active);
    world.settle();
    assert_eq!(world.outline(), "");
    world.pass(HOUR);
    assert_eq!(world.live().len(), 2);
}

#[test]
fn a_run_takes_the_newest_secrets() {
    let (mut world, id) = (hourly(), SecretId::from_bytes([5; 32]));
    let (kind, name) = (SecretKind::Secret, "db".to_owned());
    let spec = SecretSpec { kind, name: name.clone(), labels: [].into(), template: false };
    world.apply(Command::CreateSecret { id, spec, data: vec![1].into() });
    let version = Some(world.state.secret(id).unwrap().newest());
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
    world.update(|spec| spec.container.secrets.push(usage));
    let (data, labels) = (Some(vec![2].into()), [].into());
    world.apply(Command::UpdateSecret { id, expect: None, labels, data, services: vec![] });
    world.pass(HOUR);
    assert_eq!(world.live()[0].container.secrets[0].version.unwrap().number, 2);
}
