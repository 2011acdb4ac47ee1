//! Start and end of a task's traffic: it gets connections once it listens, and keeps them for a
//! while when it has to stop.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use weft_model::{
    Task, TaskState,
    spec::{Protocol, PublishMode},
};
use weft_worker_runtime::Runtime;

use super::sockets::{self, Sockets};
use crate::{containers::health, network::reconciler::DataplaneReconciler};

/// Interval between two looks at a task's sockets.
const POLL: Duration = Duration::from_millis(100);
/// Longest wait for a new task to listen on a published port.
const LISTEN_DEADLINE: Duration = Duration::from_secs(5);
/// Longest wait for a later task to listen on any port. Short, because many programs never do.
const TAKE_OVER_DEADLINE: Duration = Duration::from_secs(2);
/// Longest wait for the other nodes to stop sending new connections. It covers an election.
const WITHDRAWAL_DEADLINE: Duration = Duration::from_secs(10);

/// Returns why one of the task's ports in host mode is not published on this node.
pub(super) fn unavailable_port(reconciler: &DataplaneReconciler, task: &Task) -> Option<String> {
    let status = reconciler.status();
    let unavailable = &status.borrow().unavailable_ports;
    let mut ports = task.ports.iter().filter(|port| port.mode == PublishMode::Host);
    ports.find_map(|port| unavailable.get(&port.key()).cloned())
}

/// Waits until a new task without a health check listens on a published or routed TCP port. Without
/// such ports it waits for any port, unless it is one of the first tasks of its service. The caller
/// watches for the end of the process.
pub(super) async fn wait_listening(runtime: &dyn Runtime, task: &Task, pid: i32) {
    let tcp = task.ports.iter().filter(|port| port.protocol == Protocol::Tcp);
    let targets: Vec<u16> =
        tcp.map(|port| port.target).chain(task.routes.values().copied()).collect();
    let checked = health::command(task.container.health.as_ref()).is_some();
    let deadline = match (targets.is_empty(), task.takes_over) {
        _ if checked || task.status.state == TaskState::Running => return,
        (false, _) => LISTEN_DEADLINE,
        (true, true) => TAKE_OVER_DEADLINE,
        (true, false) => return,
    };
    let counts = |port: &u16| targets.is_empty() || targets.contains(port);
    let listens = |sockets: Sockets| sockets.listening.iter().any(counts);
    let listening = async {
        while !Sockets::of(runtime, pid).await.is_some_and(listens) {
            sleep(POLL).await;
        }
    };
    let _ = timeout(deadline, listening).await;
}

/// Waits until a task that has to stop gets no new connections, and its open ones have ended.
pub(super) async fn drain(
    runtime: &dyn Runtime,
    wanted: &mut watch::Receiver<Option<Arc<Task>>>,
    pid: i32,
) {
    let drain_of = |task: &Option<Arc<Task>>| task.as_ref().and_then(|task| task.drain);
    let Some(drain) = drain_of(&wanted.borrow()) else { return };
    if !sockets::serves(runtime, pid).await {
        return;
    }
    let withdrawn = wanted.wait_for(|task| drain_of(task).is_none_or(|drain| drain.withdrawn));
    if timeout(WITHDRAWAL_DEADLINE, withdrawn).await.is_err() {
        tracing::warn!(pid, "not all nodes have confirmed that a task is draining");
    }
    let cancelled = async { wanted.wait_for(|task| drain_of(task).is_none()).await.is_ok() };
    tokio::select! {
        true = cancelled => {}
        () = wait_idle(runtime, pid) => {}
        () = sleep(drain.timeout) => {
            tracing::info!(pid, timeout = ?drain.timeout, "stopping a task with open connections");
        }
    }
}

/// Waits for two looks in a row without clients: a first packet may still be on its way, and a
/// listing can miss a socket while others close.
pub(crate) async fn wait_idle(runtime: &dyn Runtime, pid: i32) {
    let mut was_idle = false;
    while let Some(sockets) = Sockets::of(runtime, pid).await {
        if was_idle && !sockets.has_clients() {
            return;
        }
        was_idle = !sockets.has_clients();
        sleep(POLL).await;
    }
}
