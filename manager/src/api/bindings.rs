//! The API for the bindings of volumes.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use tonic::{Code, Request, Response, Status};
use weft_manager_controller::{
    ids::IdSource,
    volumes::{self, forks, node_name, own_copies},
};
use weft_model::{
    Command, Desired, Node, NodeId, Service, State, Task,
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
        let bindings = all(&state);
        let forks = forks::all(&state).into_iter().map(|it| v1::VolumeFork {
            name: it.volume,
            node_id: it.node.to_string(),
            message: it.text,
            hint: it.hint,
        });
        Ok(Response::new(v1::ListBindingsResponse { bindings, forks: forks.collect() }))
    }

    async fn locate(
        &self,
        request: Request<v1::LocateVolumeRequest>,
    ) -> Answer<v1::LocateVolumeResponse> {
        let (state, name) = (self.manager()?.current().await?, &request.get_ref().name);
        let binding = state.binding(name).map(|binding| v1::VolumeBinding {
            services: volumes::users(&state).remove(name).into_iter().flatten().collect(),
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
        let name = &request.name;
        check_volume_name(name).map_err(|error| invalid(&error))?;
        let choice = |state: &State, _: &mut dyn IdSource| {
            let node = resolve::node(state, &request.node, asked)?;
            if node.description.volumes.mounted.contains_key(name) {
                let message = format!("volume {name} mounts another file system");
                let hint = "to keep tasks on the node, use --constraint node.hostname==NODE";
                return Err(hinted(Code::FailedPrecondition, message, Some(hint)));
            }
            let mut others = known_copies(state, name);
            others.remove(&node.id);
            let spared = own_copies::spared(state, name, &others, Some(&node));
            others.retain(|other| !spared.contains_key(other));
            let owners = own_copies::all(state, name);
            let left = others.iter().map(|other| match owners.contains_key(other) {
                true => forgotten(state, name, *other),
                false => left_behind(state, name, *other),
            });
            let mut notices = Vec::from_iter(left.chain(kept(state, name, &spared)));
            // Backups follow the binding, so a service that runs on its copy keeps it.
            let stays = state.binding(name).filter(|bound| {
                let runs_there = |owner: &&Service| {
                    let mut tasks = state.tasks_of(owner.id);
                    tasks.any(|task| task.is_live() && task.node == Some(bound.node))
                };
                !request.force && spared.get(&bound.node).is_some_and(runs_there)
            });
            notices.extend(stays.map(|bound| {
                format!("volume {name} stays bound to {}", node_name(state, bound.node))
            }));
            let in_use = spared.into_keys().chain([node.id]).collect();
            let mut commands = stop_users(state, name, &in_use, request.force)?;
            if request.check_only {
                return Ok((Vec::new(), v1::BindVolumeResponse { notices }));
            }
            let (mark, markers) = (state.new_mark(name, VolumeStage::Adopted), BTreeSet::new());
            commands.push(Command::UnbindVolume { name: name.clone(), forget: others });
            commands.push(Command::BindVolume { name: name.clone(), node: node.id, mark, markers });
            // The command before this one lets a copy count that was given up.
            commands.extend(stays.map(|bound| bind_again(bound)));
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
        let name = &request.name;
        if name.starts_with('/') {
            let answer = self
                .manager()?
                .decide_all(named(&request)?, |state, _| forget_path(state, name))
                .await?;
            return Ok(Response::new(answer.unwrap_or_default()));
        }
        check_volume_name(name).map_err(|error| invalid(&error))?;
        let choice = |state: &State, _: &mut dyn IdSource| {
            let mut forget = known_copies(state, name);
            forget.extend(forks::unknown(state, name).map(|node| node.id));
            if forget.is_empty() {
                let message = format!("volume {name} is not bound to a node");
                return Err(hinted(Code::NotFound, message, Some("weft volume ls --cluster")));
            }
            let next = format!(
                "the next task that mounts {name} may run on any node, and starts with an empty \
                 volume unless that node has one"
            );
            let spared = own_copies::spared(state, name, &forget, None);
            forget.retain(|node| !spared.contains_key(node));
            let left = forget.iter().map(|node| forgotten(state, name, *node));
            let notices =
                [next].into_iter().chain(left).chain(kept(state, name, &spared)).collect();
            let in_use = spared.into_keys().collect();
            let mut commands = stop_users(state, name, &in_use, request.force)?;
            commands.push(Command::UnbindVolume { name: name.clone(), forget });
            let stays = state.binding(name).filter(|bound| in_use.contains(&bound.node));
            commands.extend(stays.map(|bound| bind_again(bound)));
            Ok((commands, v1::ForgetVolumeResponse { notices }))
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
            if state.binding(name).is_none_or(|binding| binding.node != node) {
                return Ok((Vec::new(), ()));
            }
            // The node's description names the volume for a while longer.
            let forget =
                volumes::copies(state, name).into_iter().filter(|it| *it == node).collect();
            Ok((vec![Command::UnbindVolume { name: name.clone(), forget }], ()))
        };
        self.manager()?.decide_all(None, choice).await?;
        Ok(Response::new(v1::ReleaseVolumeResponse {}))
    }
}

/// Ends the bindings of the removed services that have used a path of their host.
fn forget_path(
    state: &State,
    path: &str,
) -> Result<(Vec<Command>, v1::ForgetVolumeResponse), Status> {
    let mut commands = Vec::new();
    let mut notices = Vec::new();
    for (service, binding) in state.host_bindings() {
        if state.service_named(service).is_none()
            && binding.paths.keys().any(|own| Path::new(own) == Path::new(path))
        {
            notices.push(format!(
                "{service} is no longer bound to {}, where its files stay",
                binding.hostname
            ));
            commands.push(Command::BindHost { service: service.clone(), binding: None });
        }
    }
    if commands.is_empty() {
        let message = "no removed service is bound to this path";
        return Err(hinted(
            Code::NotFound,
            message,
            Some("remove the service first: weft compose down"),
        ));
    }
    Ok((commands, v1::ForgetVolumeResponse { notices }))
}

/// Returns the nodes that would attract the tasks that mount a volume.
fn known_copies(state: &State, name: &str) -> BTreeSet<NodeId> {
    let mut nodes = volumes::copies(state, name);
    nodes.extend(volumes::used_by_any_on(state, name));
    // Nobody has seen what these have, so it shows as a fork when they return.
    forks::unknown(state, name).for_each(|node| _ = nodes.remove(&node.id));
    nodes.extend(state.binding(name).map(|binding| binding.node));
    nodes
}

fn left_behind(state: &State, name: &str, node: NodeId) -> String {
    let mut hostname = node_name(state, node);
    // After a reinstall, the name may come to mean the node that has the data in use.
    if resolve::node(state, &hostname, None).is_err() {
        hostname = node.short();
    }
    match state.node(node) {
        Some(_) => format!(
            "the data of {name} on {hostname} is not used any more; to delete it: weft --node \
             {hostname} volume rm {name}"
        ),
        None => format!("the data of {name} on the removed node is not used any more"),
    }
}

/// Like [`left_behind`], but never advises deleting a copy that a service will use again.
fn forgotten(state: &State, name: &str, node: NodeId) -> String {
    let Some(service) = own_copies::pinned_writer(state, name, node) else {
        return left_behind(state, name, node);
    };
    format!(
        "{} can run only on {}, and will use the data of {name} there again",
        service.spec.name,
        node_name(state, node)
    )
}

fn bind_again(binding: &VolumeBinding) -> Command {
    Command::BindVolume {
        name: binding.name.clone(),
        node: binding.node,
        mark: binding.mark,
        markers: binding.markers.clone(),
    }
}

fn kept(state: &State, name: &str, spared: &BTreeMap<NodeId, &Service>) -> Vec<String> {
    let notice = |(node, owner): (&NodeId, &&Service)| {
        format!("{} keeps its own volume {name} on {}", owner.spec.name, node_name(state, *node))
    };
    spared.iter().map(notice).collect()
}

/// Returns the commands that stop the tasks that use a volume on other nodes than those of `except`.
fn stop_users(
    state: &State,
    name: &str,
    except: &BTreeSet<NodeId>,
    force: bool,
) -> Result<Vec<Command>, Status> {
    let mut users: Vec<&Task> = Vec::new();
    for service in volumes::candidates(state, name) {
        let tasks = state.tasks_of(service.id).map(|task| &**task);
        let assigned = tasks
            .filter(|task| task.is_live() && task.node.is_some_and(|node| !except.contains(&node)));
        users.extend(assigned.filter(|task| volumes::mounts(state, service, task, name)));
    }
    let runs_on = |task: &Task| {
        state.node(task.node?).filter(|node| node.in_touch() && volumes::has_started(task))
    };
    if let Some((task, node)) = users.iter().find_map(|task| Some((task, runs_on(task)?)))
        && !force
    {
        let message =
            format!("volume {name} is in use by {} on {}", task.name(), node.description.hostname);
        let hint = "use --force to stop the task and leave its data behind";
        return Err(hinted(Code::FailedPrecondition, message, Some(hint)));
    }
    Ok(users
        .iter()
        .map(|task| Command::Stop { task: task.id, desired: Desired::Shutdown })
        .collect())
}

/// Describes a volume for the node `caller`, without the lists of all its nodes and services.
fn located(state: &State, name: &str, caller: Option<NodeId>) -> v1::LocateVolumeResponse {
    let others = |has: &dyn Fn(&Node) -> bool| {
        let nodes = state.nodes().filter(|node| Some(node.id) != caller && has(node));
        nodes.map(|node| node.description.hostname.clone()).collect()
    };
    v1::LocateVolumeResponse {
        binding: state.binding(name).map(|binding| shown(state, binding)),
        nodes: Vec::new(),
        doubt: doubt(state, name),
        ambiguity: own_copies::ambiguity(state, name).unwrap_or_default(),
        awaited_on: Vec::from_iter(
            own_copies::awaited_on(state, name).into_iter().map(|node| node.id.to_string()),
        ),
        mounted_on: others(&|node| {
            let volumes = &node.description.volumes;
            volumes.defined.contains(name) || volumes.global.contains_key(name)
        }),
        held_on: others(&|node| !node.left && node.description.volumes.held.contains(name)),
    }
}

fn doubt(state: &State, name: &str) -> String {
    let doubt = state.binding(name).and_then(|binding| forks::doubt(state, binding));
    doubt.map(|it| it.reason).unwrap_or_default()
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

pub(super) fn all(state: &State) -> Vec<v1::VolumeBinding> {
    let mut users = volumes::users(state);
    let with_users = |binding: &VolumeBinding| v1::VolumeBinding {
        services: users.remove(&binding.name).into_iter().flatten().collect(),
        ..shown(state, binding)
    };
    state.bindings().map(|binding| &**binding).map(with_users).collect()
}
