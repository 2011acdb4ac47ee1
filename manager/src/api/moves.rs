//! The API for moves of volumes.

pub(super) mod show;

use std::time::Duration;

use tonic::{Code, Request, Response, Status};
use weft_manager_controller::{
    crowding, forecast,
    ids::IdSource,
    members::{self, absence},
    moves::{self, Group, Obstacle},
    volumes::{self, Home, node_name},
};
use weft_model::{
    Command, NodeId, Proposal, State, Task,
    id::MoveId,
    object::{MoveProgress, MoveStage, NodeState, VolumeMove, check_room},
    spec::{Availability, NodeSpec, check_volume_name},
};
use weft_proto::{
    convert::status::{hinted, invalid},
    v1::{
        self, volume_move_service_server::VolumeMoveService,
        volume_peer_service_client::VolumePeerServiceClient,
    },
};

use super::{Answer, Api, calling_node, origin_of};
use crate::{manager::Manager, resolve, shared::named};

/// Time for the nodes to measure the volumes of a plan, which has no sizes otherwise.
const MEASURE: Duration = Duration::from_secs(8);

/// Outcome of a request to move a volume.
enum Wish {
    Fulfilled,
    UnderWay(MoveId),
    New(Group, NodeId),
}

#[tonic::async_trait]
impl VolumeMoveService for Api {
    async fn start(&self, request: Request<v1::StartMoveRequest>) -> Answer<v1::StartMoveResponse> {
        let (manager, asked) = (self.manager()?, origin_of(&request)?.asked);
        let request = request.into_inner();
        check_volume_name(&request.volume).map_err(|error| invalid(&error))?;
        let mut notices = Vec::new();
        let choice = |state: &State, ids: &mut dyn IdSource| {
            let target = resolve::node(state, &request.node, asked)?.id;
            let wish = wish(state, &request, target, ids)?;
            if let Wish::New(group, _) = &wish {
                notices = Vec::from_iter(crowding::notices(state, &[(group, target)]));
                let waits = group
                    .holders(state)
                    .filter_map(|task| members::check_stop(state, task, state.now(), None).err());
                let lasting = waits.filter(|wait| request.plan && !wait.obstacle.hint.is_empty());
                notices.extend(
                    lasting.map(|wait| format!("the move waits: {}", wait.obstacle.reason)),
                );
            }
            Ok(match wish {
                Wish::New(group, target) if !request.plan => {
                    let (id, spec) = (MoveId::from_bytes(ids.bytes()), group.spec(target, false));
                    (vec![Command::StartMove { id, spec }], Wish::UnderWay(id))
                }
                other => (Vec::new(), other),
            })
        };
        let name = named(&request)?;
        let decided = manager.decide_all(name.clone(), choice).await?;
        manager.warn(notices);
        let state = manager.view();
        let first =
            || Some(Wish::UnderWay(state.repeated(&name?)?.into_result().ok()?.id.parse().ok()?));
        let volume_move = match decided.or_else(first) {
            Some(Wish::New(group, target)) => {
                measured(&manager, &state, vec![(group, Ok(target))]).await.pop()
            }
            Some(Wish::UnderWay(id)) => state.volume_move(id).map(|it| show::started(&state, it)),
            Some(Wish::Fulfilled) | None => None,
        };
        Ok(Response::new(v1::StartMoveResponse { volume_move }))
    }

    async fn cancel(
        &self,
        request: Request<v1::CancelMoveRequest>,
    ) -> Answer<v1::CancelMoveResponse> {
        let (request, manager) = (request.get_ref(), self.manager()?);
        let name = &request.volume;
        check_volume_name(name).map_err(|error| invalid(&error))?;
        let choice = |state: &State, _: &mut dyn IdSource| {
            let missing = || {
                hinted(
                    Code::NotFound,
                    format!("volume {name} is not moving"),
                    Some("weft volume moves"),
                )
            };
            let found = state.move_of(name).ok_or_else(missing)?;
            let source = state.node(found.spec.source);
            let drained = source.filter(|node| node.spec.availability == Availability::Drain);
            let notices = Vec::from_iter(drained.map(|node| &node.description.hostname).map(|host| {
                format!("{host} is drained, so another move follows; to keep {name} there: weft node \
                     update --availability active {host}")
            }));
            let error = "the move was cancelled".to_owned();
            Ok((
                vec![Command::FailMove { id: found.id, error }],
                v1::CancelMoveResponse { notices },
            ))
        };
        Ok(Response::new(manager.decide_all(named(request)?, choice).await?.unwrap_or_default()))
    }

    async fn list(&self, request: Request<v1::ListMovesRequest>) -> Answer<v1::ListMovesResponse> {
        let (state, id) = (self.manager()?.current().await?, &request.get_ref().id);
        let mut all: Vec<_> =
            state.moves().filter(|it| id.is_empty() || id.parse() == Ok(it.id)).collect();
        all.sort_by_key(|it| it.meta.created);
        let moves = all.into_iter().map(|it| show::started(&state, it)).collect();
        Ok(Response::new(v1::ListMovesResponse { moves }))
    }

    async fn plan_drain(
        &self,
        request: Request<v1::PlanDrainRequest>,
    ) -> Answer<v1::PlanDrainResponse> {
        let (manager, asked) = (self.manager()?, origin_of(&request)?.asked);
        let (state, request) = (manager.current().await?, request.into_inner());
        let (node, now) = (resolve::node(&state, &request.node, asked)?, manager.core.clock.now());
        let interruptions = absence::interruptions(&state, &node);
        if request.reboot {
            let contacts = manager.core.health.contacts.load_full();
            return Ok(Response::new(v1::PlanDrainResponse {
                tasks: show::names(absence::in_transit(&state, &node)),
                drained: node.spec.availability == Availability::Drain,
                waits: show::waits(absence::reboot_obstacles(&state, &node, now, Some(&contacts))),
                interruptions,
                ..Default::default()
            }));
        }
        let plan = manager.core.with_ids(|ids| moves::drain::plan(&state, node.id, now, ids));
        let crowded = crowding_by(&state, &plan);
        let moves = match request.measure {
            true => measured(&manager, &state, plan).await,
            false => {
                plan.into_iter().map(|(group, to)| show::planned(&state, &group, to)).collect()
            }
        };
        let left = || state.tasks_on(node.id).filter(|task| !task.status.state.is_final());
        let obstacles = match node.state {
            NodeState::Down => left()
                .map(|task| format!("{} may still run: the node is down", task.name()))
                .collect(),
            _ => left()
                .filter(|task| task.is_live())
                .filter_map(|task| why_it_stays(&state, task))
                .collect(),
        };
        let (tasks, drained) = (show::names(left()), node.spec.availability == Availability::Drain);
        let spec = NodeSpec { availability: Availability::Drain, ..node.spec.clone() };
        let commands = vec![Command::UpdateNode { id: node.id, expect: None, spec }];
        let after = state.attempt(&Proposal { request: None, now, commands, note: None });
        let mut notices =
            after.map(|(after, _)| forecast::evictions(&after, &node)).unwrap_or_default();
        notices.extend(crowded);
        let staying = volumes::unbound_data(&state, &node);
        Ok(Response::new(v1::PlanDrainResponse {
            waits: show::waits(absence::waits(&state, &node, now, None)),
            interruptions,
            staying,
            moves,
            tasks,
            obstacles,
            drained,
            notices,
        }))
    }

    async fn report(
        &self,
        request: Request<v1::ReportMoveRequest>,
    ) -> Answer<v1::ReportMoveResponse> {
        let (caller, report) = (calling_node(&request)?, request.get_ref());
        let choice = |state: &State, _: &mut dyn IdSource| {
            let found = report.id.parse().ok().and_then(|id| state.volume_move(id));
            Ok((found.map(|found| news(found, caller, report)).unwrap_or_default(), ()))
        };
        self.manager()?.decide_all(None, choice).await?;
        Ok(Response::new(v1::ReportMoveResponse {}))
    }
}

/// Returns warnings about the members that the moves of a drain bring together.
pub(super) fn crowding_by(
    state: &State,
    plan: &[(Group, Result<NodeId, Obstacle>)],
) -> Vec<String> {
    let moves = plan.iter().filter_map(|(group, target)| Some((group, *target.as_ref().ok()?)));
    Vec::from_iter(crowding::notices(state, &Vec::from_iter(moves)))
}

fn wish(
    state: &State,
    request: &v1::StartMoveRequest,
    target: NodeId,
    ids: &mut dyn IdSource,
) -> Result<Wish, Status> {
    let name = &request.volume;
    let binding = volumes::choices::to_move(state, name, &request.service)
        .map_err(|obstacle| super::bindings::refusal(state, name, &obstacle))?;
    match state.move_of(name).filter(|it| [it.spec.source, it.spec.target].contains(&binding.node))
    {
        Some(found) if found.spec.target == target => return Ok(Wish::UnderWay(found.id)),
        Some(found) => {
            let message =
                format!("volume {name} is moving to {}", node_name(state, found.spec.target));
            let hint = format!("wait for that, or: weft volume move --cancel {name}");
            return Err(hinted(Code::FailedPrecondition, message, Some(&hint)));
        }
        None if binding.node == target => return Ok(Wish::Fulfilled),
        None => {}
    }
    let group = Group::around(state, binding.node, [name]);
    moves::check(state, &group, target, ids).map_err(|Obstacle { reason, hint }| {
        let hint = if hint.is_empty() { "try again in a moment" } else { &hint };
        hinted(Code::FailedPrecondition, reason, Some(hint))
    })?;
    Ok(Wish::New(group, target))
}

/// Returns the commands for a report. A node can only take the steps that are its own.
fn news(found: &VolumeMove, caller: NodeId, report: &v1::ReportMoveRequest) -> Vec<Command> {
    let (id, mut commands) = (found.id, Vec::new());
    if caller == found.spec.target && found.stage.is_undecided() {
        if !report.error.is_empty() {
            return vec![Command::FailMove { id, error: report.error.clone() }];
        }
        commands.extend(report.progress.map(|v1::MoveProgress { size, copied, copied_last }| {
            Command::NoteMove { id, progress: MoveProgress { size, copied, copied_last } }
        }));
    }
    let is_own = |stage: &MoveStage| match stage {
        MoveStage::Copied | MoveStage::Switched | MoveStage::Arrived => caller == found.spec.target,
        MoveStage::Done => caller == found.spec.source,
        MoveStage::Copying | MoveStage::Stopping | MoveStage::Finishing | MoveStage::Failed => {
            false
        }
    };
    let next = found.stage.next().filter(|next| next.word() == report.state).filter(is_own);
    commands.extend(next.map(|stage| Command::AdvanceMove { id, stage }));
    commands
}

/// Returns why a drain does not get rid of a task that has no bound volume.
fn why_it_stays(state: &State, task: &Task) -> Option<String> {
    let name = task.name();
    match volumes::home(state, state.service(task.service)?, task.slot) {
        Home::Node { volume, node }
            if task.node == Some(node) && state.binding_on(&volume, node).is_none() =>
        {
            Some(format!("{name} stays with volume {volume}, which is not bound"))
        }
        Home::Node { .. } => None,
        Home::Nowhere { reason, hint } => {
            (!hint.is_empty()).then(|| format!("{name} stays: {reason}"))
        }
        Home::Anywhere => {
            let others =
                state.tasks_of(task.service).filter(|it| it.meta.created > task.meta.created);
            let mut failed = others
                .filter(|it| it.slot == task.slot && it.attempt > 1 && !it.status.error.is_empty());
            failed.next().map(|it| format!("the successors of {name} fail: {}", it.status.error))
        }
    }
}

/// Shows planned moves with their sizes, and with an error where those do not fit.
async fn measured(
    manager: &Manager,
    state: &State,
    plan: Vec<(Group, Result<NodeId, Obstacle>)>,
) -> Vec<v1::VolumeMove> {
    let deadline = tokio::time::Instant::now() + MEASURE;
    let ask = |node: NodeId, volumes: Vec<String>, paths| async move {
        let address = state.node(node)?.description.address.to_string();
        let mut client =
            VolumePeerServiceClient::new(manager.core.channels.node(&address, node).ok()?);
        let answer = client.measure(v1::MeasureVolumesRequest { volumes, paths });
        Some(tokio::time::timeout_at(deadline, answer).await.ok()?.map(Response::into_inner))
    };
    let mut all: Vec<v1::VolumeMove> = Vec::new();
    for (group, target) in plan {
        let mut shown = show::planned(state, &group, target.clone());
        if let Ok(target) = target {
            let paths = state.host_paths(&group.spec(target, false));
            let source = ask(group.node, shown.volumes.clone(), Default::default());
            match tokio::join!(source, ask(target, Vec::new(), paths)) {
                (Some(Ok(from)), Some(Ok(to))) => {
                    let earlier =
                        all.iter().filter(|it| it.target == shown.target && it.error.is_empty());
                    let taken: u64 = earlier.filter_map(|it| Some(it.progress?.size)).sum();
                    shown.progress =
                        Some(v1::MoveProgress { size: from.size, ..Default::default() });
                    if let Err(error) =
                        check_room(&shown.target, from.size, to.free.saturating_sub(taken))
                    {
                        (shown.error, shown.hint) =
                            (error, format!("weft --node {} system df", shown.target));
                    }
                }
                (Some(Err(status)), _) | (_, Some(Err(status)))
                    if status.code() == Code::FailedPrecondition =>
                {
                    shown.error = status.message().to_owned();
                }
                _ => {}
            }
        }
        all.push(shown);
    }
    all
}
