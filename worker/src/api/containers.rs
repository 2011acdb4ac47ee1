//! Service for the containers of this node.

use std::{collections::BTreeMap, sync::Arc};

use tonic::{Request, Response, Status, Streaming};
use weft_image::platform::Platform;
use weft_model::{PointToPointEnd, State, command::Force, spec::Field};
use weft_proto::{
    convert::{environment::shown_to, run, status::invalid, value},
    v1::{
        self, ContainerLogsRequest, ExecRequest, GetContainerRequest, GetContainerResponse,
        KillContainerRequest, KillContainerResponse, ListContainersRequest, ListContainersResponse,
        StopContainerRequest, StopContainerResponse, container_service_server::ContainerService,
    },
};
use weft_worker_runtime::{Found, events};

use super::actions::{self, Actions, has_ended};
use super::exec::{self, Answers};
use super::logs::{self, Records};
use super::own::{self, Resolver, named};
use super::{Reply, RetryCache, Sources, attach, internal};
use crate::containers::clients::Clients;
use crate::{
    local::CallError, local::live::StopOptions, network::desired::AssignmentIndex, worker::Worker,
};

/// Statuses of this node's containers that `ps` shows without `-a`.
const IS_UP: [&str; 4] = ["running", "paused", "restarting", "removing"];

pub struct ContainerApi {
    sources: Sources,
    actions: Actions,
    retries: RetryCache,
    clients: Clients,
}

impl ContainerApi {
    pub fn new(worker: &Worker) -> Self {
        Self { clients: worker.clients(), ..Self::over(worker.into()) }
    }

    pub fn over(sources: Sources) -> Self {
        let (actions, retries) = (Actions::new(sources.clone()), RetryCache::default());
        Self { actions, retries, sources, clients: Clients::default() }
    }
}

/// Returns Docker's warning if an image is for another kind of machine.
fn platform_warning(image: &Platform) -> Option<String> {
    let host = Platform::host();
    host.needs_emulator(image).then(|| {
        format!(
            "The requested image's platform ({image}) does not match the detected host platform \
             ({host}) and no specific platform was requested"
        )
    })
}

/// Returns a warning if a container has asked for a MAC address on a cluster network.
fn mac_warning(container: &weft_model::Container) -> Option<String> {
    let mut shared = container.endpoints.iter().filter(|it| it.is_on_cluster_network());
    shared.any(|it| it.spec.mac.is_some()).then(|| {
        "--mac-address is ignored on cluster networks, which assign MAC addresses".to_owned()
    })
}

#[tonic::async_trait]
impl ContainerService for ContainerApi {
    type LogsStream = Records;
    type ExecStream = Answers;
    type AttachStream = attach::Attached;

    async fn list(&self, request: Request<ListContainersRequest>) -> Reply<ListContainersResponse> {
        let all = request.get_ref().all;
        let found = self.sources.all().await?;
        let (_, assignments) = self.sources.assigned.borrow().clone();
        let indexed = AssignmentIndex::new(&assignments);
        let mut containers = Vec::new();
        let mut runtime: BTreeMap<&str, &Found> =
            found.iter().map(|found| (found.id.as_str(), found)).collect();
        if let Some(local) = &self.sources.local {
            for container in local.state().containers() {
                let found = runtime.remove(container.id.to_string().as_str());
                let shown =
                    own::container(local, container, found, &indexed, &self.actions.state_dir);
                if all || IS_UP.contains(&shown.status.as_str()) {
                    containers.push(shown);
                }
            }
        }
        let others = found.iter().filter(|found| runtime.contains_key(found.id.as_str()));
        let shown = others.filter(|found| all || !has_ended(found));
        containers.extend(shown.map(|found| self.actions.describe(found, &indexed)));
        let containers = shown_to(request.extensions(), containers);
        Ok(Response::new(ListContainersResponse { containers }))
    }

    async fn get(&self, request: Request<GetContainerRequest>) -> Reply<GetContainerResponse> {
        let (_, caller, request) = request.into_parts();
        let text = request.container;
        let (_, assignments) = self.sources.assigned.borrow().clone();
        let indexed = AssignmentIndex::new(&assignments);
        if let (Some(local), Some(own)) = (&self.sources.local, self.sources.own(&text)?) {
            let found = self.sources.find_container(&own.id.to_string()).await.ok();
            let shown =
                own::container(local, &own, found.as_ref(), &indexed, &self.actions.state_dir);
            let container = Some(shown_to(&caller, shown));
            return Ok(Response::new(GetContainerResponse { container }));
        }
        let found = self.sources.find_container(&text).await?;
        let container = Some(shown_to(&caller, self.actions.describe(&found, &indexed)));
        Ok(Response::new(GetContainerResponse { container }))
    }

    async fn logs(&self, request: Request<ContainerLogsRequest>) -> Reply<Self::LogsStream> {
        let (_, caller, request) = request.into_parts();
        let query = logs::query(&request)?;
        let found = self.sources.find_container(&request.container).await?;
        logs::read(&self.sources, &found.id, query, caller).await.map(Response::new)
    }

    async fn stop(&self, request: Request<StopContainerRequest>) -> Reply<StopContainerResponse> {
        let request = request.into_inner();
        let stop = async {
            let grace = value::span(Field::Grace, request.grace.as_ref())
                .map_err(|error| invalid(&error))?;
            if let Some(own) = self.sources.own(&request.container)? {
                let (local, id) = (Arc::clone(self.sources.local()?), own.id);
                let options = StopOptions { grace, ..StopOptions::default() };
                run_detached(async move { local.stop(id, options).await }).await?;
                return Ok(StopContainerResponse { container_id: id.to_string() });
            }
            let found = self.sources.find_container(&request.container).await?;
            self.actions.stop(&found, grace).await?;
            Ok(StopContainerResponse { container_id: found.id.to_string() })
        };
        self.retries.once(&request.request_id, &request, stop).await.map(Response::new)
    }

    async fn kill(&self, request: Request<KillContainerRequest>) -> Reply<KillContainerResponse> {
        let request = request.into_inner();
        let kill = async {
            let signal = actions::kill_signal(request.signal)?;
            if let Some(own) = self.sources.own(&request.container)? {
                self.sources.local()?.kill(own.id, signal).await.map_err(own::status)?;
                return Ok(KillContainerResponse { container_id: own.id.to_string() });
            }
            let found = self.sources.find_container(&request.container).await?;
            self.actions.kill(&found, signal).await?;
            Ok(KillContainerResponse { container_id: found.id.to_string() })
        };
        self.retries.once(&request.request_id, &request, kill).await.map(Response::new)
    }

    async fn exec(&self, request: Request<Streaming<ExecRequest>>) -> Reply<Self::ExecStream> {
        let mut requests = request.into_inner();
        let start = exec::first(&mut requests).await?;
        let config = exec::config(&start)?;
        let found = self.sources.find_container(&start.container).await?;
        let run = self.actions.exec(&found, config, &start, requests);
        exec::once(&self.retries, &start, run).await.map(Response::new)
    }

    async fn create(
        &self,
        request: Request<v1::CreateContainerRequest>,
    ) -> Reply<v1::CreateContainerResponse> {
        let v1::CreateContainerRequest { spec, starts_next, platform_chosen, request_id } =
            request.into_inner();
        let (local, request) = (Arc::clone(self.sources.local()?), named(&request_id)?);
        let spec = spec.unwrap_or_default();
        let mut warnings = super::volumes::ignored_options(&self.sources, &spec).await;
        warnings.extend(super::volume_homes::of_container(&self.sources, &spec).await);
        let read = |spec: &v1::RunSpec, state: &State| run::spec_of(spec, &Resolver(state));
        let create = async move {
            let made = local.create(request, spec, read).await?;
            local.provide_volumes(made.id, starts_next).await?;
            Ok::<_, CallError>(made)
        };
        let made = run_detached(create).await?;
        let (container_id, name) = (made.id.to_string(), made.name);
        let platform = made.platform.filter(|_| !platform_chosen);
        warnings.extend(platform.iter().filter_map(platform_warning));
        let state = self.sources.local()?.state();
        warnings
            .extend(state.container(made.id).and_then(|made| limit_warning(&made.spec.container)));
        warnings.extend(state.container(made.id).and_then(|it| mac_warning(it)));
        warnings.extend(self.sources.local()?.firewall_warning(made.id).await);
        Ok(Response::new(v1::CreateContainerResponse { container_id, name, warnings }))
    }

    async fn start(
        &self,
        request: Request<v1::StartContainerRequest>,
    ) -> Reply<v1::StartContainerResponse> {
        let v1::StartContainerRequest { container, request_id } = request.into_inner();
        let Some(own) = self.sources.own(&container)? else {
            let found = self.sources.find_container(&container).await?;
            if has_ended(&found) {
                self.actions.start(&found).await?;
            }
            let container_id = found.id.to_string();
            return Ok(Response::new(v1::StartContainerResponse { container_id }));
        };
        let started = self.sources.local()?.start(named(&request_id)?, own.id).await;
        started.map_err(own::not_started)?;
        Ok(Response::new(v1::StartContainerResponse { container_id: own.id.to_string() }))
    }

    async fn restart(
        &self,
        request: Request<v1::RestartContainerRequest>,
    ) -> Reply<v1::RestartContainerResponse> {
        let v1::RestartContainerRequest { container, grace, request_id } = request.into_inner();
        let grace = value::span(Field::Grace, grace.as_ref()).map_err(|error| invalid(&error))?;
        let Some(own) = self.sources.own(&container)? else {
            let found = self.sources.find_container(&container).await?;
            self.actions.stop(&found, grace).await?;
            self.actions.start(&found).await?;
            let container_id = found.id.to_string();
            return Ok(Response::new(v1::RestartContainerResponse { container_id }));
        };
        let restarted = self.sources.local()?.restart(named(&request_id)?, own.id, grace).await;
        restarted.map_err(own::not_started)?;
        events::container("restart", own.id, &own.spec.name, &own.spec.container, &[]);
        Ok(Response::new(v1::RestartContainerResponse { container_id: own.id.to_string() }))
    }

    async fn remove(
        &self,
        request: Request<v1::RemoveContainerRequest>,
    ) -> Reply<v1::RemoveContainerResponse> {
        let request = request.into_inner();
        let remove = async {
            let force = if request.force { Force::Yes } else { Force::No };
            if let Some(own) = self.sources.own(&request.container)? {
                let (local, named) = (self.sources.local()?, named(&request.request_id)?);
                local.remove(named, own.id, force).await.map_err(own::status)?;
                return Ok(v1::RemoveContainerResponse { container_id: own.id.to_string() });
            }
            let found = self.sources.find_container(&request.container).await?;
            self.actions.remove(&found, force).await?;
            Ok(v1::RemoveContainerResponse { container_id: found.id.to_string() })
        };
        self.retries.once(&request.request_id, &request, remove).await.map(Response::new)
    }

    async fn wait(
        &self,
        request: Request<v1::WaitContainerRequest>,
    ) -> Reply<v1::WaitContainerResponse> {
        let (local, own) = self.sources.require_own(&request.get_ref().container).await?;
        let (exit_code, error) = local.wait(own.id).await.map_err(own::status)?;
        Ok(Response::new(v1::WaitContainerResponse { exit_code, error }))
    }

    async fn attach(
        &self,
        request: Request<Streaming<v1::AttachContainerRequest>>,
    ) -> Reply<Self::AttachStream> {
        let mut requests = request.into_inner();
        let start = attach::first(&mut requests).await?;
        if let Some(task) = start.container.parse().ok().filter(|it| self.clients.is_invited(*it)) {
            let (runtime, clients) = (self.sources.runtime.clone(), self.clients.clone());
            return attach::serve_one_off(runtime, clients, task, &start, requests)
                .await
                .map(Response::new);
        }
        let (local, own) = self.sources.require_own(&start.container).await?;
        let attachment = local.attach(own.id, attach::config(&start)).await.map_err(own::status)?;
        Ok(Response::new(attach::serve(local, own.id, attachment, requests)))
    }

    async fn prune(
        &self,
        request: Request<v1::PruneContainersRequest>,
    ) -> Reply<v1::PruneContainersResponse> {
        let request = request.into_inner();
        let local = Arc::clone(self.sources.local()?);
        let prune = async {
            let removed = run_detached(async move { local.prune().await }).await?;
            let removed = removed.iter().map(ToString::to_string).collect();
            Ok(v1::PruneContainersResponse { removed })
        };
        self.retries.once(&request.request_id, &request, prune).await.map(Response::new)
    }

    async fn connect_pair(
        &self,
        request: Request<v1::ConnectPairRequest>,
    ) -> Reply<v1::ConnectPairResponse> {
        let v1::ConnectPairRequest { containers, subnet, request_id } = request.into_inner();
        let pair: [String; 2] = containers
            .try_into()
            .map_err(|_| Status::invalid_argument("containers: exactly two are required"))?;
        let no_cidr = |_| Status::invalid_argument(format!("subnet {subnet}: must be a CIDR"));
        let subnet = (!subnet.is_empty()).then(|| subnet.parse()).transpose().map_err(no_cidr)?;
        let (local, request) = (Arc::clone(self.sources.local()?), named(&request_id)?);
        let connecting = Arc::clone(&local);
        let link =
            run_detached(async move { connecting.connect_pair(request, pair, subnet).await })
                .await?;
        let end = |end: &PointToPointEnd| v1::PairEnd {
            container_id: end.container.to_string(),
            container_name: local.name_of(end.container),
            interface: end.ifname.clone(),
            address: end.address.to_string(),
        };
        Ok(Response::new(v1::ConnectPairResponse { ends: link.ends.iter().map(end).collect() }))
    }
}

/// Runs `work` to its end, whether or not its caller waits.
pub(super) async fn run_detached<T: Send + 'static>(
    work: impl Future<Output = Result<T, CallError>> + Send + 'static,
) -> Result<T, Status> {
    let done = weft_proto::task::spawn(work).await;
    done.map_err(internal)?.map_err(own::status)
}

fn limit_warning(container: &weft_model::spec::ContainerSpec) -> Option<String> {
    if container.limits == Default::default() {
        return None;
    }
    let missing = crate::diagnostics::doctor::platform::Platform::read_missing_controllers();
    let health = weft_model::object::NodeHealth {
        missing_controllers: missing.into_iter().map(str::to_owned).collect(),
        ..Default::default()
    };
    let controller = health.ignored_limit(container)?;
    Some(format!("the {controller} limit is not applied: the kernel lacks that cgroup controller"))
}
