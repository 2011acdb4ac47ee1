//! Waiting for a service: progress, success and all failures.

use crate::fake::{Daemon, NOW, Outcome};
use tokio::sync::mpsc::UnboundedSender;
use tonic::Status;
use weft_proto::v1::{watch_response::Object, *};
use weft_proto::well_known::Timestamp;

type Changes = UnboundedSender<Result<WatchResponse, Status>>;

const ID: &str = "5e";

pub(crate) fn service(replicas: u32) -> Service {
    let mode = service_mode::Mode::Replicated(service_mode::Replicated { replicas });
    Service {
        id: ID.into(),
        meta: Some(Meta { version: 7, ..Default::default() }),
        spec: Some(ServiceSpec {
            name: "web".into(),
            mode: Some(ServiceMode { mode: Some(mode) }),
            ..Default::default()
        }),
        spec_version: 1,
        ..Default::default()
    }
}

pub(crate) fn task(id: &str, slot: u32, state: TaskState, error: &str, since: i64) -> Task {
    Task {
        id: id.into(),
        name: format!("web.{slot}"),
        service_id: ID.into(),
        slot,
        spec_version: 1,
        desired_state: DesiredState::Running.into(),
        status: Some(TaskStatus {
            state: state.into(),
            since: Some(Timestamp { seconds: NOW + since, nanos: 0 }),
            error: error.into(),
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// A task that failed and was replaced.
pub(crate) fn ended(id: &str, slot: u32, error: &str, since: i64) -> Task {
    let mut task = task(id, slot, TaskState::Failed, error, since);
    task.desired_state = DesiredState::Shutdown.into();
    task
}

fn send(changes: &Changes, kind: WatchKind, object: Option<Object>, revision: u64) {
    changes.send(Ok(WatchResponse { revision, kind: kind.into(), object })).unwrap();
}

fn bookmark(changes: &Changes, revision: u64) {
    send(changes, WatchKind::Bookmark, None, revision);
}

/// A daemon with the service, which accepts its creation.
fn daemon(replicas: u32) -> (Daemon, Changes) {
    let daemon = Daemon::start();
    daemon.fake.state().services = vec![service(replicas)];
    let changes = daemon.fake.watch();
    send(&changes, WatchKind::Created, Some(Object::Service(service(replicas))), 10);
    (daemon, changes)
}

async fn create(daemon: &Daemon) -> Outcome {
    daemon.run("service create --name web --replicas 2 rootfs:/ sleep").await
}

#[tokio::test]
async fn progress_is_printed_for_each_change() {
    let (daemon, changes) = daemon(2);
    bookmark(&changes, 10);
    for (state, at) in [(TaskState::Pending, 0), (TaskState::Running, 1)] {
        for slot in [1, 2] {
            let task = task(&format!("t{slot}"), slot, state, "", at);
            send(&changes, WatchKind::Updated, Some(Object::Task(task)), 11);
        }
    }
    let found = create(&daemon).await;
    assert_eq!(found.code, 0, "{found:?}");
    assert_eq!(found.out, "5e\n");
    assert_eq!(
        found.err,
        "overall progress: 0 out of 2 tasks\nweb.1: pending\nweb.2: pending\n\
         overall progress: 1 out of 2 tasks\nweb.1: running\n\
         overall progress: 2 out of 2 tasks\nweb.2: running\nverify: Service converged\n"
    );
}

#[tokio::test]
async fn repeated_task_failures_end_the_wait() {
    let (daemon, changes) = daemon(1);
    bookmark(&changes, 10);
    for at in 0..3 {
        let ended = ended(&format!("t{at}"), 1, "exec: no such file", at);
        send(&changes, WatchKind::Updated, Some(Object::Task(ended)), 11);
    }
    let found = create(&daemon).await;
    assert_eq!(found.code, 1);
    assert_eq!(found.out, "5e\n");
    assert!(
        found.err.ends_with(
            "error: service web: web.1 failed 3 times: exec: no such file\n\
             hint: weft service ps web\n"
        ),
        "{}",
        found.err
    );
}

/// A daemon whose service has one slot, with tasks that ended in these states at these times.
fn job(condition: RestartCondition, ended: &[(TaskState, i64)]) -> (Daemon, Changes) {
    let daemon = Daemon::start();
    let mut job = service(1);
    if let Some(spec) = &mut job.spec {
        spec.restart = Some(RestartPolicy { condition: condition.into(), ..Default::default() });
    }
    daemon.fake.state().services = vec![job.clone()];
    let changes = daemon.fake.watch();
    send(&changes, WatchKind::Created, Some(Object::Service(job)), 10);
    bookmark(&changes, 10);
    for (state, at) in ended {
        let mut task = task(&format!("t{at}"), 1, *state, "", *at);
        task.desired_state = DesiredState::Shutdown.into();
        send(&changes, WatchKind::Updated, Some(Object::Task(task)), 11);
    }
    (daemon, changes)
}

#[tokio::test(start_paused = true)]
async fn jobs_converge_only_on_success() {
    use TaskState::{Complete, Failed};
    for condition in [RestartCondition::None, RestartCondition::OnFailure] {
        let (daemon, _changes) = job(condition, &[(Complete, 1)]);
        let found = create(&daemon).await;
        assert_eq!(found.code, 0, "{found:?}");
        assert!(found.err.contains("1 out of 1 tasks\nweb.1: complete\nverify:"), "{}", found.err);
    }
    let (daemon, _changes) = job(RestartCondition::None, &[(Failed, 1)]);
    let found = create(&daemon).await;
    assert_eq!(found.code, 1, "{found:?}");
    assert!(found.err.contains("error: service web: web.1 failed: "), "{}", found.err);
}

#[tokio::test(start_paused = true)]
async fn restarted_successful_command_is_reported() {
    let ended = [1, 2, 3].map(|at| (TaskState::Complete, at));
    let (daemon, _changes) = job(RestartCondition::Any, &ended);
    let found = create(&daemon).await;
    assert_eq!(found.code, 1, "{found:?}");
    assert!(found.err.contains("web.1 exited 3 times, last with exit code 0"), "{}", found.err);
    assert!(found.err.contains("--restart-condition on-failure web"), "{}", found.err);
}

#[tokio::test]
async fn task_running_after_one_failure_converges() {
    let (daemon, changes) = daemon(1);
    bookmark(&changes, 10);
    send(&changes, WatchKind::Updated, Some(Object::Task(ended("t0", 1, "boom", 0))), 11);
    let again = task("t1", 1, TaskState::Preparing, "", 1);
    send(&changes, WatchKind::Created, Some(Object::Task(again)), 12);
    let runs = task("t1", 1, TaskState::Running, "", 2);
    send(&changes, WatchKind::Updated, Some(Object::Task(runs)), 13);
    let found = create(&daemon).await;
    assert_eq!(found.code, 0, "{found:?}");
    assert!(found.err.contains("web.1: preparing (after: boom)\n"), "{}", found.err);
}

#[tokio::test(start_paused = true)]
async fn unschedulable_task_times_out_with_the_reason() {
    let (daemon, changes) = daemon(1);
    bookmark(&changes, 10);
    let mut stuck = task("t1", 1, TaskState::Pending, "", 0);
    stuck.stuck = Some(Stuck {
        reason: "no suitable node: 2 nodes drained".into(),
        hint: "weft node update --availability active NODE".into(),
        ..Default::default()
    });
    send(&changes, WatchKind::Created, Some(Object::Task(stuck)), 11);
    let found = create(&daemon).await;
    assert_eq!(found.code, 1);
    assert!(found.err.contains("web.1: pending (no suitable node: 2 nodes drained)\n"));
    assert!(
        found.err.ends_with(
            "error: service web: not converged, no progress for 5s: web.1: no suitable \
             node: 2 nodes drained\nhint: weft node update --availability active NODE\n"
        ),
        "{}",
        found.err
    );
}

#[tokio::test]
async fn task_exit_restarts_the_stability_period() {
    let (daemon, changes) = daemon(1);
    bookmark(&changes, 10);
    let runs = task("t1", 1, TaskState::Running, "", 0);
    send(&changes, WatchKind::Created, Some(Object::Task(runs)), 11);
    let test = async {
        // Wait until the first run was seen, then let it fail before it counts as stable.
        while daemon.fake.state().resumed.is_empty() {
            tokio::task::yield_now().await;
        }
        send(&changes, WatchKind::Updated, Some(Object::Task(ended("t1", 1, "boom", 1))), 12);
        let again = task("t2", 1, TaskState::Running, "", 2);
        send(&changes, WatchKind::Created, Some(Object::Task(again)), 13);
    };
    let (found, ()) = tokio::join!(create(&daemon), test);
    assert_eq!(found.code, 0, "{found:?}");
    let progress: Vec<&str> =
        found.err.lines().filter(|line| line.starts_with("overall")).collect();
    assert_eq!(
        progress,
        [
            "overall progress: 0 out of 1 tasks",
            "overall progress: 1 out of 1 tasks",
            "overall progress: 0 out of 1 tasks",
            "overall progress: 1 out of 1 tasks"
        ]
    );
}

#[tokio::test]
async fn broken_stream_resumes_and_compacted_one_restarts() {
    let (daemon, first) = daemon(1);
    let (second, third) = (daemon.fake.watch(), daemon.fake.watch());
    bookmark(&first, 10);
    let pending = task("t1", 1, TaskState::Pending, "", 0);
    send(&first, WatchKind::Created, Some(Object::Task(pending)), 11);
    first.send(Err(Status::unavailable("the manager stops"))).unwrap();
    second.send(Err(Status::out_of_range("compacted"))).unwrap();
    send(&third, WatchKind::Created, Some(Object::Service(service(1))), 20);
    let runs = task("t1", 1, TaskState::Running, "", 1);
    send(&third, WatchKind::Created, Some(Object::Task(runs)), 20);
    bookmark(&third, 20);
    let found = create(&daemon).await;
    assert_eq!(found.code, 0, "{found:?}");
    assert_eq!(daemon.fake.state().resumed, [0, 11, 0]);
}

#[tokio::test(start_paused = true)]
async fn lost_manager_leaves_the_result_unknown() {
    let (daemon, changes) = daemon(1);
    bookmark(&changes, 10);
    changes.send(Err(Status::unavailable("the manager stops"))).unwrap();
    for _ in 0..1000 {
        daemon.fake.watch().send(Err(Status::unavailable("the manager stops"))).unwrap();
    }
    let found = create(&daemon).await;
    assert_eq!(found.code, 1);
    assert!(found.err.contains("service web: its state is unknown"), "{}", found.err);
}

#[tokio::test]
async fn lagging_manager_does_not_end_the_wait() {
    let daemon = Daemon::start();
    daemon.fake.state().services = vec![service(1)];
    let changes = daemon.fake.watch();
    // The follower still has the service with one replica, before the write of version 7.
    let mut old = service(1);
    old.meta = Some(Meta { version: 6, ..Default::default() });
    send(&changes, WatchKind::Created, Some(Object::Service(old)), 9);
    let first = task("t1", 1, TaskState::Running, "", 0);
    send(&changes, WatchKind::Created, Some(Object::Task(first)), 9);
    bookmark(&changes, 9);
    send(&changes, WatchKind::Updated, Some(Object::Service(service(2))), 10);
    let second = task("t2", 2, TaskState::Running, "", 1);
    send(&changes, WatchKind::Created, Some(Object::Task(second)), 11);
    let found = daemon.run("service scale web=2").await;
    assert_eq!((found.code, found.out.as_str()), (0, "web scaled to 2\n"), "{found:?}");
    assert!(found.err.contains("overall progress: 2 out of 2 tasks"), "{}", found.err);
}

#[tokio::test]
async fn paused_or_rolled_back_update_fails() {
    for (state, words) in
        [("paused", "the update is paused: task t2 failed"), ("rollback_completed", "rolled back:")]
    {
        let (daemon, changes) = daemon(1);
        let mut after = service(1);
        after.update_status = Some(UpdateStatus {
            state: state.into(),
            started_at: Some(Timestamp { seconds: NOW, nanos: 0 }),
            message: "task t2 failed".into(),
            ..Default::default()
        });
        send(&changes, WatchKind::Updated, Some(Object::Service(after)), 11);
        bookmark(&changes, 11);
        let found = daemon.run("service update --image x web").await;
        assert_eq!(found.code, 1, "{found:?}");
        assert!(found.err.contains(words), "{}", found.err);
        assert_eq!(found.out, "web\n");
    }
}

#[tokio::test]
async fn global_service_without_eligible_node() {
    let daemon = Daemon::start();
    let mut global = service(1);
    if let Some(spec) = &mut global.spec {
        let mode = service_mode::Mode::Global(service_mode::Global {});
        spec.mode = Some(ServiceMode { mode: Some(mode) });
    }
    daemon.fake.state().services = vec![global.clone()];
    let changes = daemon.fake.watch();
    send(&changes, WatchKind::Created, Some(Object::Service(global)), 10);
    bookmark(&changes, 10);
    let found = daemon.run("service create --mode global rootfs:/").await;
    assert_eq!(found.code, 0, "{found:?}");
    assert!(found.err.contains("overall progress: 0 out of 0 tasks"), "{}", found.err);
    assert!(found.err.contains("warning: no node is suitable"), "{}", found.err);
}

#[tokio::test]
async fn global_service_update_waits_for_all_old_tasks() {
    let daemon = Daemon::start();
    let mut global = service(1);
    global.spec_version = 2;
    // Counted while old and new tasks were running, so higher than the number of nodes.
    global.desired_tasks = 4;
    if let Some(spec) = &mut global.spec {
        let mode = service_mode::Mode::Global(service_mode::Global {});
        spec.mode = Some(ServiceMode { mode: Some(mode) });
    }
    daemon.fake.state().services = vec![global.clone()];
    let changes = daemon.fake.watch();
    send(&changes, WatchKind::Created, Some(Object::Service(global)), 10);
    let on = |id: &str, node: &str, version: u64| {
        let mut task = task(id, 0, TaskState::Running, "", 0);
        (task.node_id, task.spec_version) = (node.to_owned(), version);
        task.name = format!("web.{node}");
        task
    };
    for task in [on("o1", "n1", 1), on("o2", "n2", 1), on("w1", "n1", 2)] {
        send(&changes, WatchKind::Created, Some(Object::Task(task)), 10);
    }
    bookmark(&changes, 10);
    for id in ["o1", "o2"] {
        let mut old = on(id, if id == "o1" { "n1" } else { "n2" }, 1);
        old.desired_state = DesiredState::Shutdown.into();
        if id == "o2" {
            send(&changes, WatchKind::Created, Some(Object::Task(on("w2", "n2", 2))), 11);
        }
        old.status.get_or_insert_default().set_state(TaskState::Shutdown);
        send(&changes, WatchKind::Updated, Some(Object::Task(old)), 11);
    }
    let found = daemon.run("service update --image x web").await;
    assert_eq!(found.code, 0, "{found:?}");
    let progress: Vec<&str> =
        found.err.lines().filter(|line| line.starts_with("overall")).collect();
    assert_eq!(
        progress,
        ["overall progress: 1 out of 2 tasks", "overall progress: 2 out of 2 tasks"]
    );
}

#[tokio::test]
async fn detach_does_not_wait() {
    let daemon = Daemon::start();
    daemon.fake.state().services = vec![service(1)];
    let found = daemon.run("service create -d rootfs:/").await;
    assert_eq!((found.code, found.out.as_str(), found.err.as_str()), (0, "5e\n", ""));
    assert!(daemon.fake.state().resumed.is_empty());
}

#[tokio::test]
async fn removed_service_ends_the_wait() {
    let (daemon, changes) = daemon(1);
    bookmark(&changes, 10);
    send(&changes, WatchKind::Removed, Some(Object::Service(service(1))), 11);
    let found = create(&daemon).await;
    assert_eq!(found.code, 1);
    assert!(found.err.contains("service web: the service was removed"), "{}", found.err);
}

/// Updates a service with two slots, whose second task stays behind as `left` makes it.
async fn update_that_leaves(first: TaskState, left: impl Fn(&mut Task)) -> Outcome {
    let (daemon, changes) = daemon(2);
    let status = UpdateStatus { state: "completed".into(), ..Default::default() };
    let after = Service { update_status: Some(status), ..service(2) };
    send(&changes, WatchKind::Updated, Some(Object::Service(after)), 11);
    let mut old = task("t2", 2, TaskState::Running, "", 0);
    (old.spec_version, old.node_id, old.node_hostname) = (0, "2".into(), "n2".into());
    left(&mut old);
    let new = Task { node_id: "1".into(), ..task("t1", 1, first, "", 0) };
    for task in [new, old, task("t3", 2, TaskState::Pending, "", 0)] {
        send(&changes, WatchKind::Created, Some(Object::Task(task)), 11);
    }
    bookmark(&changes, 11);
    daemon.run("service update --image x web").await
}

#[tokio::test(start_paused = true)]
async fn completed_update_names_the_nodes_that_it_left_out() {
    let down = |task: &mut Task| {
        task.node_down = true;
        task.set_desired_state(DesiredState::Shutdown);
    };
    for (found, node) in [
        (update_that_leaves(TaskState::Running, down).await, "n2 (down)"),
        (update_that_leaves(TaskState::Running, |it| it.node_paused = true).await, "n2 (paused)"),
    ] {
        assert_eq!(found.code, 0, "{found:?}");
        assert!(found.err.contains(&format!("warning: not updated on {node};")), "{found:?}");
    }
    assert_eq!(update_that_leaves(TaskState::Running, |_| {}).await.code, 1);
    assert_eq!(update_that_leaves(TaskState::Preparing, down).await.code, 1);
}

#[tokio::test(start_paused = true)]
async fn stopping_task_is_awaited_for_its_own_grace_period() {
    for (state, node_down, code, text) in [
        (TaskState::Running, false, 1, "no progress for 630s: web.1 has not stopped on n2"),
        (TaskState::Shutdown, false, 0, "web.1: stopping\nverify: Service converged"),
        (TaskState::Orphaned, true, 0, "web.1 may still run: its node n2 is down"),
    ] {
        let (daemon, changes) = daemon(0);
        let stop_grace_period = std::time::Duration::from_secs(600).try_into().ok();
        let removed = |state, node_down| {
            Some(Object::Task(Task {
                desired_state: DesiredState::Remove.into(),
                node_id: "02".into(),
                node_hostname: "n2".into(),
                node_down,
                container: Some(ContainerSpec { stop_grace_period, ..Default::default() }),
                ..task("t1", 1, state, "", 0)
            }))
        };
        send(&changes, WatchKind::Created, removed(TaskState::Running, false), 10);
        bookmark(&changes, 10);
        send(&changes, WatchKind::Updated, removed(state, node_down), 11);
        let found = create(&daemon).await;
        assert!(found.code == code && found.err.contains(text), "{found:?}");
    }
}
