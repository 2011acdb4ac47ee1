//! Calls that start tasks without a change of the spec: a run of a job, the start of a task that has
//! ended, and a rebalance.

use tonic::{Code, Status};
use weft_manager_controller::{
    crowding, fill,
    ids::{IdSource, SeededIds},
    rebalance::{self, Plan},
    runs,
    volumes::node_name,
};
use weft_model::{Command, NodeId, State, id::MoveId};
use weft_proto::{
    convert::{
        service::service as to_wire,
        status::{hinted, refused},
    },
    v1::{self, rebalance_service_response::Move},
};

use super::{Api, moves::show};
use crate::{manager::Manager, resolve, shared::named};

pub(super) async fn run(
    api: &Api,
    request: &v1::RunServiceRequest,
) -> Result<v1::RunServiceResponse, Status> {
    let choice = |state: &State, _: &mut dyn IdSource| {
        let job = resolve::service(state, &request.service)?;
        let (name, mode) = (&job.spec.name, job.spec.mode);
        let (message, hint) = match runs::busy_task(state, &job) {
            _ if job.stopped => {
                ("the service is stopped".to_owned(), "weft compose start".to_owned())
            }
            Some(task) if mode.is_job() => (
                format!("{} of the last run has not ended", task.name()),
                format!("to stop it and start again: weft service update --force {name}"),
            ),
            None if mode.is_job() && mode.replicas() == Some(0) => {
                ("the job is scaled to 0".to_owned(), format!("weft service scale {name}=1"))
            }
            Some(_) | None => return Ok(Command::RunJob { id: job.id, due: None }),
        };
        Err(hinted(Code::FailedPrecondition, message, Some(&hint)))
    };
    let (id, state) = api.manager()?.decide(named(request)?, choice).await?;
    let job = resolve::service(&state, &id)?;
    Ok(v1::RunServiceResponse { service: Some(to_wire(&state, &job)) })
}

pub(super) async fn start_task(manager: &Manager, node: NodeId, id: &str) -> Result<(), Status> {
    let choice = |state: &State, ids: &mut dyn IdSource| {
        let task = id.parse().ok().and_then(|id| state.task(id)).filter(|it| it.node == Some(node));
        let both = task.and_then(|task| Some((task, state.service(task.service)?)));
        let (task, service) = both.ok_or_else(|| Status::not_found("the task has been removed"))?;
        let name = &service.spec.name;
        tracing::debug!(task = task.name(), "a node asks for the successor of a task");
        let (message, hint) = match service.spec.mode {
            _ if service.stopped => ("the service is stopped", "weft compose start".to_owned()),
            mode if mode.is_job() => ("the task is of a job", format!("weft service run {name}")),
            // The node repeats the call until its report has arrived.
            _ if !task.status.state.is_final() => {
                return Err(Status::unavailable("the task has not ended yet"));
            }
            _ => {
                return Ok((
                    fill::start_again(state, service, task, manager.core.clock.now(), ids),
                    (),
                ));
            }
        };
        Err(hinted(Code::FailedPrecondition, message, Some(&hint)))
    };
    manager.decide_all(None, choice).await.map(drop)
}

pub(super) async fn rebalance(
    api: &Api,
    request: &v1::RebalanceServiceRequest,
) -> Result<v1::RebalanceServiceResponse, Status> {
    let manager = api.manager()?;
    let choice = |state: &State, ids: &mut dyn IdSource| {
        let service = resolve::service(state, &request.service)?;
        let plan = rebalance::plan(state, &service).map_err(|error| refused(&error))?;
        let mut answer = describe(state, &plan);
        // A paused rebalance has to be ended even if nothing is left to move.
        let is_news = service.is_paused()
            || (service.update_in_progress().is_none() && !plan.moves.is_empty());
        let command = Command::Rebalance { id: service.id, moves: plan.moves };
        let mut commands = Vec::from_iter(is_news.then_some(command));
        if request.volumes {
            let moves = crowding::plan(state, &service, ids).map_err(|obstacle| {
                let hint = Some(obstacle.hint.as_str()).filter(|hint| !hint.is_empty());
                hinted(Code::FailedPrecondition, obstacle.reason, hint)
            })?;
            for (group, target) in moves {
                let id = MoveId::from_bytes(ids.bytes());
                let shown_id = if request.plan { String::new() } else { id.to_string() };
                answer.volume_moves.push(v1::VolumeMove {
                    id: shown_id,
                    ..show::planned(state, &group, Ok(target))
                });
                commands.push(Command::StartMove { id, spec: group.spec(target, false) });
            }
        }
        Ok::<_, Status>((commands, answer))
    };
    let answer = match request.plan {
        true => Some(choice(&*manager.current().await?, &mut SeededIds::new(rand::random()))?.1),
        false => manager.decide_all(named(request)?, choice).await?,
    };
    let state = manager.view();
    let service = resolve::service(&state, &request.service)?;
    manager.warn(Vec::from_iter(crowding::notice(&state, &service).filter(|_| !request.volumes)));
    let repeated = || describe(&state, &Plan { moves: service.rebalance.clone(), bound: 0 });
    let answer = answer.unwrap_or_else(repeated);
    Ok(v1::RebalanceServiceResponse { service: Some(to_wire(&state, &service)), ..answer })
}

fn describe(state: &State, plan: &Plan) -> v1::RebalanceServiceResponse {
    let mut moves: Vec<_> =
        plan.moves.iter().filter_map(|(task, to)| Some((state.task(*task)?, *to))).collect();
    moves.sort_by_key(|(task, _)| task.slot);
    let moves = moves.into_iter().map(|(task, to)| Move {
        task_name: task.name(),
        from_hostname: task.node.map(|node| node_name(state, node)).unwrap_or_default(),
        to_hostname: node_name(state, to),
    });
    let bound_tasks = u32::try_from(plan.bound).unwrap_or(u32::MAX);
    v1::RebalanceServiceResponse {
        service: None,
        moves: moves.collect(),
        bound_tasks,
        volume_moves: Vec::new(),
    }
}
