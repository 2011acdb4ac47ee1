//! The running containers that mount a volume, and how they are kept from writing.

use std::{sync::Arc, time::Duration};

use tokio::task::JoinHandle;
use tonic::{Code, Status};
use weft_model::assignments::{Assignments, Item, Key};
use weft_proto::convert::status::hinted;
use weft_proto::v1::{self, binding_service_client::BindingServiceClient};
use weft_worker_runtime::{Access, ContainerId, Found, Mount, Phase, labels};

use crate::api::{Sources, internal, own, refusal};
use crate::containers::host_paths;

const POLL: Duration = Duration::from_millis(20);
/// Time for the managers to answer. It covers an election.
const MANAGERS_WITHIN: Duration = Duration::from_secs(10);
/// Time for a path of the host to answer.
const PATH_WITHIN: Duration = Duration::from_secs(10);

pub(super) struct User {
    pub id: ContainerId,
    /// Of its task, if it has one.
    pub name: String,
    pub service: Option<String>,
    pub writes: bool,
    pub paused: bool,
    pub mounts: Vec<Mount>,
}

/// Returns them in the order of their IDs.
pub(super) async fn of(sources: &Sources, volume: &str) -> Result<Vec<User>, Status> {
    let user = |found: Found| {
        let config = found.config.filter(|_| is_running(&found.status.phase))?;
        let writes = config.spec.mounts.iter().filter_map(|mount| match mount {
            Mount::Volume { name, access, .. } if name == volume => {
                Some(*access == Access::ReadWrite)
            }
            _ => None,
        });
        Some(User {
            writes: writes.max()?,
            id: found.id,
            name: config.spec.labels.get(labels::TASK_NAME).unwrap_or(&config.name).clone(),
            service: config.spec.labels.get(labels::SERVICE_NAME).cloned(),
            paused: found.paused,
            mounts: config.spec.mounts.clone(),
        })
    };
    let mut users: Vec<User> = sources.all().await?.into_iter().filter_map(user).collect();
    users.sort_by(|a, b| a.id.cmp(&b.id));
    Ok(users)
}

/// Asks the managers whether the tasks that write a volume may stop, and returns why not.
pub(super) async fn claim_stop(
    sources: &Sources,
    volume: &str,
) -> Result<Option<v1::Stuck>, Status> {
    let tasks =
        of(sources, volume).await?.into_iter().filter(|user| user.writes && user.service.is_some());
    let request =
        &v1::ClaimStopRequest { task_ids: tasks.map(|user| user.id.to_string()).collect() };
    let leader = sources.local.as_ref().and_then(|local| local.backend.leader());
    let Some(leader) = leader.filter(|_| !request.task_ids.is_empty()) else { return Ok(None) };
    let claim = |channel| async move {
        BindingServiceClient::new(channel).claim_stop(request.clone()).await
    };
    let answer = tokio::time::timeout(MANAGERS_WITHIN, leader.call_any(claim)).await;
    Ok(answer.map_err(|_| Status::deadline_exceeded("no answer"))??.into_inner().wait)
}

/// Returns a writer of the volume that is a member of a database, by the last assignments.
pub(super) async fn member(sources: &Sources, volume: &str) -> Result<Option<User>, Status> {
    let users = of(sources, volume).await?;
    let assigned = sources.assigned.borrow();
    Ok(users.into_iter().find(|user| user.writes && is_member(&assigned.1, user)))
}

fn is_member(assignments: &Assignments, user: &User) -> bool {
    let Ok(id) = user.id.as_str().parse() else { return false };
    let Some(Item::Task(task)) = assignments.items.get(&Key::Task(id)) else { return false };
    matches!(assignments.items.get(&Key::Node), Some(Item::Node(node)) if node.databases.contains(&task.service))
}

/// Refuses if a writer of the volume could not start again, because a path of the host does not answer.
pub(super) async fn check_restarts(sources: &Sources, volume: &str) -> Result<(), Status> {
    for user in of(sources, volume).await?.into_iter().filter(|user| user.writes) {
        // A container that has been removed meanwhile needs no start.
        let mounts = sources.embedded()?.mounts(&user.id).unwrap_or_default();
        for path in Vec::from_iter(host_paths::of(&mounts)) {
            if tokio::time::timeout(PATH_WITHIN, host_paths::answered(path)).await.is_err() {
                let text = format!(
                    "{} would not start again: the file system of {path} does not answer",
                    user.name
                );
                return Err(hinted(Code::FailedPrecondition, text, Some("leave out --stop")));
            }
        }
    }
    Ok(())
}

pub(super) type Restart = JoinHandle<Result<(), Status>>;

/// Stops a container whose starts are held. Its next start is requested first, so that no failure
/// leaves it stopped. Returns that start, except for a task, which the managers replace.
pub(super) async fn stop(sources: &Sources, user: &User) -> Result<Option<Restart>, Status> {
    let Some(container) = sources.own(user.id.as_str())? else {
        return sources
            .embedded()?
            .interrupt(&user.id)
            .await
            .map(|()| None)
            .map_err(refusal::status);
    };
    let local = Arc::clone(sources.local()?);
    let restart = async move { local.restart(None, container.id, None).await.map_err(own::status) };
    let restart = weft_proto::task::spawn(restart);
    while is_running(&sources.runtime.status(&user.id).await.map_err(refusal::status)?.phase) {
        if restart.is_finished() {
            restart.await.map_err(internal)??;
            return Err(Status::aborted(format!("{} has not stopped", user.name)));
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(Some(restart))
}

fn is_running(phase: &Phase) -> bool {
    matches!(phase, Phase::Starting | Phase::Running)
}
