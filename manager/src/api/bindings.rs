//! The API for the bindings of volumes.

use std::path::{Path, PathBuf};

use tonic::{Code, Request, Response, Status};
use weft_manager_controller::{
    ids::IdSource,
    volumes::{self, Obstacle, choices, forks, node_name},
};
use weft_model::{
    Command, Node, NodeId, State,
    object::{VolumeBinding, VolumeStage},
    spec::check_volume_name,
};
use weft_proto::{
    convert::status::{hinted, invalid},
    v1::{self, binding_service_server::BindingService},
};

use super::{Answer, Api, origin_of};
use crate::{api::calling_node, resolve, shared::named};

#[tonic::async_trait]
impl BindingService for Api {
    async fn list(&self, _: Request<v1::ListBindingsRequest>) -> Answer<v1::ListBindingsResponse> {
        let state = self.manager()?.current().await?;
        let (directories, bindings) =
            with_users(&state).into_iter().partition(|it| it.name.starts_with('/'));
        let forks = forks::all(&state).into_iter().map(|it| v1::VolumeFork {
            name: it.volume,
            node_id: it.node.to_string(),
            message: it.text,
            hint: it.hint,
        });
        Ok(Response::new(v1::ListBindingsResponse {
            bindings,
            directories,
            forks: forks.collect(),
        }))
    }

    async fn locate(
        &self,
        request: Request<v1::LocateVolumeRequest>,
    ) -> Answer<v1::LocateVolumeResponse> {
        let (state, name) = (self.manager()?.current().await?, &request.get_ref().name);
        let binding = state.binding(name).map(|binding| v1::VolumeBinding {
            services: volumes::users(&state)
                .remove(&(name.clone(), binding.node))
                .into_iter()
                .flatten()
                .collect(),
            ..shown(&state, binding)
        });
        let having = state.nodes().map(|node| &node.description).filter(|node| {
            node.volumes.filled.contains_key(name) || node.volumes.mounted.contains_key(name)
        });
        let mut nodes: Vec<_> = having.map(|node| node.hostname.clone()).collect();
        nodes.sort();
        Ok(Response::new(v1::LocateVolumeResponse {
            binding,
            nodes,
            ..located(&state, name, None)
        }))
    }

    async fn get(
        &self,
        request: Request<v1::LocateVolumeRequest>,
    ) -> Answer<v1::LocateVolumeResponse> {
        let (state, name) = (self.manager()?.current().await?, &request.get_ref().name);
        Ok(Response::new(located(&state, name, calling_node(&request).ok())))
    }

    async fn bind(
        &self,
        request: Request<v1::BindVolumeRequest>,
    ) -> Answer<v1::BindVolumeResponse> {
        let asked = origin_of(&request)?.asked;
        let request = request.into_inner();
        let name = &checked(&request.name)?;
        let choice = |state: &State, _: &mut dyn IdSource| {
            let node = resolve::node(state, &request.node, asked)?;
            let chosen = choices::bind(state, name, &request.service, &node, request.force)
                .map_err(|it| hinted(Code::FailedPrecondition, it.reason, Some(&it.hint)))?;
            let notices = chosen.given_up.iter().map(|it| left_behind(state, name, *it)).collect();
            let commands = if request.check_only { Vec::new() } else { chosen.commands };
            Ok((commands, v1::BindVolumeResponse { notices }))
        };
        let answer = self.manager()?.decide_all(named(&request)?, choice).await?;
        Ok(Response::new(answer.unwrap_or_default()))
    }

    async fn forget(
        &self,
        request: Request<v1::ForgetVolumeRequest>,
    ) -> Answer<v1::ForgetVolumeResponse> {
        let request = request.into_inner();
        let name = &checked(&request.name)?;
        let choice = |state: &State, _: &mut dyn IdSource| {
            let chosen = choices::forget(state, name, &request.service, request.force);
            let given_up = chosen.as_ref().map(|it| it.given_up.clone()).unwrap_or_default();
            // A project also stays on its host for the paths that it only reads.
            let of_projects = state.host_bindings().filter(|(service, binding)| {
                binding.paths.contains_key(name)
                    && (given_up.contains(&binding.node) || state.service_named(service).is_none())
            });
            let mut commands =
                Vec::from_iter(of_projects.map(|(service, _)| Command::BindHost {
                    service: service.clone(),
                    binding: None,
                }));
            match chosen {
                Ok(chosen) => commands.extend(chosen.commands),
                Err(_) if !commands.is_empty() && !state.is_bound(name) => {}
                Err(obstacle) => return Err(refusal(state, name, &obstacle)),
            }
            let next = format!(
                "the next task that mounts {name} may run on any node, and starts with an empty \
                 volume unless that node has one"
            );
            let left = given_up.iter().map(|node| match choices::returning(state, name, *node) {
                Some(service) => format!(
                    "{service} can run only on {}, and will use the data of {name} there again",
                    node_name(state, *node)
                ),
                None => left_behind(state, name, *node),
            });
            Ok((
                commands,
                v1::ForgetVolumeResponse { notices: [next].into_iter().chain(left).collect() },
            ))
        };
        let answer = self.manager()?.decide_all(named(&request)?, choice).await?;
        Ok(Response::new(answer.unwrap_or_default()))
    }

    async fn claim_stop(
        &self,
        request: Request<v1::ClaimStopRequest>,
    ) -> Answer<v1::ClaimStopResponse> {
        let node = calling_node(&request)?;
        let manager = self.manager()?;
        let choice = |state: &State, _: &mut dyn IdSource| {
            let named =
                request.get_ref().task_ids.iter().filter_map(|id| state.task(id.parse().ok()?));
            let own = named.filter(|task| task.node == Some(node));
            Ok(
                match weft_manager_controller::members::claim_stops(
                    state,
                    own,
                    manager.core.clock.now(),
                    Some(&manager.core.health.contacts.load()),
                ) {
                    Ok(commands) => (commands, None),
                    Err(wait) => (Vec::new(), Some(wait.obstacle)),
                },
            )
        };
        let obstacle = manager.decide_all(None, choice).await?.flatten();
        let wait = obstacle.map(|obstacle| v1::Stuck {
            reason: obstacle.reason,
            hint: obstacle.hint,
            ..Default::default()
        });
        Ok(Response::new(v1::ClaimStopResponse { wait }))
    }

    async fn release(
        &self,
        request: Request<v1::ReleaseVolumeRequest>,
    ) -> Answer<v1::ReleaseVolumeResponse> {
        let (node, name) = (calling_node(&request)?, &request.get_ref().name);
        let choice = |state: &State, _: &mut dyn IdSource| {
            let Some(id) = state.binding_on(name, node).map(|volume| volume.mark.id) else {
                return Ok((Vec::new(), ()));
            };
            // The node's description names the volume for a while longer.
            let forget =
                volumes::copies(state, name).into_iter().filter(|it| *it == node).collect();
            Ok((vec![Command::UnbindVolume { name: name.clone(), id, forget }], ()))
        };
        self.manager()?.decide_all(None, choice).await?;
        Ok(Response::new(v1::ReleaseVolumeResponse {}))
    }
}

/// Returns the name of a volume, or a path as it is stored.
fn checked(name: &str) -> Result<String, Status> {
    if name.starts_with('/') {
        return Ok(PathBuf::from_iter(Path::new(name).components()).display().to_string());
    }
    check_volume_name(name).map(|()| name.to_owned()).map_err(|error| invalid(&error))
}

pub(super) fn refusal(state: &State, name: &str, obstacle: &Obstacle) -> Status {
    let is_known = state.is_bound(name)
        || state.tasks().any(|task| {
            task.is_live()
                && state
                    .service(task.service)
                    .is_some_and(|it| volumes::mounts(state, it, task, name))
        });
    let code = if is_known { Code::FailedPrecondition } else { Code::NotFound };
    hinted(code, obstacle.reason.clone(), Some(&obstacle.hint))
}

fn left_behind(state: &State, name: &str, node: NodeId) -> String {
    let mut hostname = node_name(state, node);
    // After a reinstall, the name may come to mean the node that has the data in use.
    if resolve::node(state, &hostname, None).is_err() {
        hostname = node.short();
    }
    match state.node(node) {
        Some(_) if name.starts_with('/') => format!("the files of {name} stay on {hostname}"),
        Some(_) => format!(
            "the data of {name} on {hostname} is not used any more; to delete it: weft --node \
             {hostname} volume rm {name}"
        ),
        None => format!("the data of {name} on the removed node is not used any more"),
    }
}

/// Describes a volume for the node `caller`, without the lists of all its nodes and services.
fn located(state: &State, name: &str, caller: Option<NodeId>) -> v1::LocateVolumeResponse {
    let others = |has: &dyn Fn(&Node) -> bool| {
        let nodes = state.nodes().filter(|node| Some(node.id) != caller && has(node));
        nodes.map(|node| node.description.hostname.clone()).collect()
    };
    let binding = state.binding(name).or_else(|| state.binding_on(name, caller?));
    let ambiguity = choices::ambiguity(state, name).map(|obstacle| obstacle.reason);
    let is_lost = |volume: &VolumeBinding| state.node(volume.node).is_none_or(|it| !it.in_touch());
    let is_awaited = ambiguity.is_some() && state.volumes_named(name).any(|it| is_lost(it));
    let free = state.nodes().filter(|node| is_awaited && state.binding_on(name, node.id).is_none());
    let doubt = binding.and_then(|binding| forks::doubt(state, binding));
    v1::LocateVolumeResponse {
        binding: binding.map(|binding| shown(state, binding)),
        nodes: Vec::new(),
        doubt: doubt.map(|obstacle| obstacle.reason).unwrap_or_default(),
        ambiguity: ambiguity.unwrap_or_default(),
        awaited_on: free.map(|node| node.id.to_string()).collect(),
        mounted_on: others(&|node| {
            let volumes = &node.description.volumes;
            volumes.defined.contains(name) || volumes.global.contains_key(name)
        }),
        held_on: others(&|node| !node.left && node.description.volumes.held.contains(name)),
    }
}

fn shown(state: &State, binding: &VolumeBinding) -> v1::VolumeBinding {
    let node = state.node(binding.node);
    v1::VolumeBinding {
        name: binding.name.clone(),
        node_id: binding.node.to_string(),
        node_hostname: node.map_or(&binding.hostname, |it| &it.description.hostname).clone(),
        node_state: node.map_or("removed", |node| node.state.word()).to_owned(),
        generation: binding.mark.generation,
        created: binding.mark.stage != VolumeStage::Reserved,
        services: Vec::new(),
    }
}

/// Returns the volumes, without the directories of hosts.
pub(super) fn all(state: &State) -> Vec<v1::VolumeBinding> {
    with_users(state).into_iter().filter(|it| !it.name.starts_with('/')).collect()
}

fn with_users(state: &State) -> Vec<v1::VolumeBinding> {
    let mut users = volumes::users(state);
    let with_users = |binding: &VolumeBinding| v1::VolumeBinding {
        services: users
            .remove(&(binding.name.clone(), binding.node))
            .into_iter()
            .flatten()
            .collect(),
        ..shown(state, binding)
    };
    let mut all = Vec::from_iter(state.bindings().map(|binding| &**binding).map(with_users));
    all.sort_by(|one, other| one.name.cmp(&other.name));
    all
}
