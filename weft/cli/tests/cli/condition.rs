//! The condition of a service, as `top`, `doctor` and `service ls` show it.

use jiff::Timestamp;
use weft_proto::{facts::task::runs, v1::*};

use crate::{
    converge::{ended, service, task},
    fake::{NOW, at},
};

/// Judges a service with one replica, `seconds` after `NOW`.
fn judge(update: &str, tasks: &[Task], seconds: i64) -> Option<(Severity, String, String)> {
    let status = UpdateStatus {
        state: update.into(),
        message: "rollback completed: web.1 failed: boom".into(),
        completed_at: at(0),
        ..Default::default()
    };
    let service = Service {
        desired_tasks: 1,
        running_tasks: tasks.iter().any(runs).into(),
        update_status: Some(status),
        ..service(1)
    };
    let now = Timestamp::from_second(NOW + seconds).unwrap();
    let found = weft_manager_health::service::judge(&service, &Vec::from_iter(tasks), now)
        .into_iter()
        .next()?;
    Some((found.severity, found.text.replace("service web: ", ""), found.hint))
}

/// The task `t0`, which ran for 5 s and ended at `NOW`.
fn crashed(attempt: u32) -> Task {
    Task { attempt, started_at: at(-5), ..ended("t0", 1, "boom", 0) }
}

fn running() -> Task {
    task("t1", 1, TaskState::Running, "", 1)
}

#[test]
fn failing_update_is_a_fault_although_the_old_task_serves() {
    let old = Task { spec_version: 0, ..running() };
    let (severity, text, hint) = judge("updating", &[old.clone(), crashed(5)], 900).unwrap();
    assert_eq!(severity, Severity::Warning);
    assert_eq!(
        (&*text, &*hint),
        ("update in progress, web.1 failed 6 times: boom", "weft logs t0")
    );
    let (severity, text, _) = judge("updating", &[old], 900).unwrap();
    assert_eq!((severity, &*text), (Severity::Note, "update in progress, 0 of 1 done"));
}

#[test]
fn crash_loop_is_a_fault_until_a_task_outlives_its_predecessor() {
    let tasks = [crashed(3), running()];
    assert_eq!(judge("", &tasks, 4).unwrap().1, "web.1 failed 4 times: boom");
    assert_eq!(judge("", &tasks, 11), None);
    assert_eq!(judge("", &[crashed(0), running()], 1), None);
    let after_days = Task { started_at: at(-300_000), ..crashed(3) };
    assert_eq!(judge("", &[after_days, running()], 1), None);
}

#[test]
fn failures_of_former_specs_and_slots_do_not_count() {
    assert_eq!(judge("", &[Task { spec_version: 0, ..crashed(3) }, running()], 1), None);
    assert_eq!(judge("", &[Task { slot: 2, ..crashed(3) }, running()], 1), None);
}

#[test]
fn automatic_rollback_is_reported_for_a_while() {
    let (severity, text, _) = judge("rollback_completed", &[running()], 60).unwrap();
    assert_eq!((severity, &*text), (Severity::Warning, "rolled back: web.1 failed: boom"));
    assert_eq!(judge("rollback_completed", &[running()], 3600), None);
}
