//! Service for managers: a node's task containers, their output, and the state of its encrypted
//! links. Administrators call it on their own node for `weft doctor`.

use std::net::SocketAddr;

use futures::future::BoxFuture;
use tonic::{Request, Response, Status, Streaming};
use weft_model::{TaskId, spec::Field};
use weft_proto::{
    convert::{status::invalid, value},
    v1::{
        self, AgentLinksRequest, AgentLogsRequest, ContainerLogsRequest, DoctorFinding,
        DoctorRequest, DoctorResponse, DoctorSeverity, ExecRequest, GetContainerRequest,
        GetContainerResponse, KillContainerRequest, KillContainerResponse, LinkPath,
        NodeLinksResponse, ProbeRequest, ProbeResponse, StopContainerRequest,
        StopContainerResponse, TunnelPeer, agent_service_server::AgentService,
    },
};
use weft_worker_runtime::{ContainerId, Found};

use super::actions::{self, Actions};
use super::exec::{self, Answers};
use super::logs::{self, Records};
use super::{Reply, RetryCache, Sources, blocking, edge, refusal, simulated};
use crate::diagnostics::doctor::{Facts, Finding, Severity, examine, ping, ports};
use crate::{network::desired::AssignmentIndex, worker::Worker};

/// Collects the facts of this node, including those of the cluster.
pub type Gather = Box<dyn Fn() -> BoxFuture<'static, Result<Facts, Status>> + Send + Sync>;

pub struct AgentApi {
    sources: Sources,
    actions: Actions,
    retries: RetryCache,
    gather: Option<Gather>,
    edge: Option<weft_edge::Client>,
}

impl AgentApi {
    pub fn new(worker: &Worker) -> Self {
        Self::over(worker.into())
    }

    /// Adds the source of `weft doctor`.
    #[must_use]
    pub fn with_doctor(mut self, gather: Gather) -> Self {
        self.gather = Some(gather);
        self
    }

    #[must_use]
    pub fn with_edge(self, run_dir: &std::path::Path) -> Self {
        Self { edge: Some(weft_edge::Client::new(run_dir)), ..self }
    }

    pub fn over(sources: Sources) -> Self {
        let (actions, retries) = (Actions::new(sources.clone()), RetryCache::default());
        Self { actions, retries, sources, gather: None, edge: None }
    }

    /// Finds the container of a task. Containers of `weft run` are not visible to managers.
    async fn of_task(&self, id: &str) -> Result<Found, Status> {
        let task = task_id(id)?;
        let own = self.sources.local.as_ref().map(|local| local.state());
        let is_own =
            own.is_some_and(|state| state.containers().any(|own| own.id.to_string() == id));
        let found = self.sources.all().await?.into_iter().find(|found| found.id.as_str() == id);
        found.filter(|_| !is_own).ok_or_else(|| no_container(&task.to_string()))
    }
}

fn task_id(text: &str) -> Result<TaskId, Status> {
    text.parse().map_err(|error| Status::invalid_argument(format!("task ID: {error}")))
}

fn no_container(task: &str) -> Status {
    Status::not_found(format!("no container of task {task} on this node"))
}

pub fn doctor_finding(finding: &Finding) -> DoctorFinding {
    let severity = match finding.severity {
        Severity::Ok => DoctorSeverity::Ok,
        Severity::Warning => DoctorSeverity::Warning,
        Severity::Problem => DoctorSeverity::Problem,
    };
    DoctorFinding {
        severity: severity.into(),
        check: finding.check.to_owned(),
        text: finding.text.clone(),
        why: finding.why.clone(),
        fix: finding.fix.clone(),
    }
}

#[tonic::async_trait]
impl AgentService for AgentApi {
    type LogsStream = Records;
    type ExecStream = Answers;

    async fn logs(&self, request: Request<AgentLogsRequest>) -> Reply<Self::LogsStream> {
        let AgentLogsRequest { task_id, follow, tail, since } = request.into_inner();
        let id = ContainerId::new(self::task_id(&task_id)?.to_string())
            .map_err(|error| refusal::status(error.into()))?;
        let query = ContainerLogsRequest { container: task_id, follow, tail, since };
        let query = logs::query(&query)?;
        // The manager hides what its own caller may not see.
        match logs::read(&self.sources, &id, query, tonic::Extensions::new()).await {
            Err(status) if status.code() == tonic::Code::NotFound => Err(no_container(id.as_str())),
            other => other.map(Response::new),
        }
    }

    async fn kept_logs(
        &self,
        request: Request<v1::KeptLogsRequest>,
    ) -> Reply<v1::KeptLogsResponse> {
        let state_dir = self.sources.state_dir.clone();
        blocking(move || logs::kept(&state_dir, request.get_ref())).await.map(Response::new)
    }

    async fn get_container(
        &self,
        request: Request<GetContainerRequest>,
    ) -> Reply<GetContainerResponse> {
        let found = self.of_task(&request.get_ref().container).await?;
        let (_, assignments) = self.sources.assigned.borrow().clone();
        let container = Some(self.actions.describe(&found, &AssignmentIndex::new(&assignments)));
        Ok(Response::new(GetContainerResponse { container }))
    }

    async fn stop_container(
        &self,
        request: Request<StopContainerRequest>,
    ) -> Reply<StopContainerResponse> {
        let request = request.into_inner();
        let stop = async {
            let StopContainerRequest { container, grace, .. } = request.clone();
            let grace =
                value::span(Field::Grace, grace.as_ref()).map_err(|error| invalid(&error))?;
            let found = self.of_task(&container).await?;
            self.actions.stop(&found, grace).await?;
            Ok(StopContainerResponse { container_id: container })
        };
        self.retries.once(&request.request_id, &request, stop).await.map(Response::new)
    }

    async fn kill_container(
        &self,
        request: Request<KillContainerRequest>,
    ) -> Reply<KillContainerResponse> {
        let request = request.into_inner();
        let kill = async {
            let KillContainerRequest { container, signal, .. } = request.clone();
            let signal = actions::kill_signal(signal)?;
            let found = self.of_task(&container).await?;
            self.actions.kill(&found, signal).await?;
            Ok(KillContainerResponse { container_id: container })
        };
        self.retries.once(&request.request_id, &request, kill).await.map(Response::new)
    }

    async fn exec(&self, request: Request<Streaming<ExecRequest>>) -> Reply<Self::ExecStream> {
        let mut requests = request.into_inner();
        let start = exec::first(&mut requests).await?;
        let config = exec::config(&start)?;
        let found = self.of_task(&start.container).await?;
        let run = self.actions.exec(&found, config, &start, requests);
        exec::once(&self.retries, &start, run).await.map(Response::new)
    }

    async fn edge_stats(&self, _: Request<v1::EdgeStatsRequest>) -> Reply<v1::EdgeStatsResponse> {
        edge::stats(self.edge.as_ref().ok_or_else(simulated)?).await.map(Response::new)
    }

    async fn edge_logs(
        &self,
        request: Request<v1::RouteLogsRequest>,
    ) -> Reply<v1::RouteLogsResponse> {
        edge::logs(self.edge.as_ref().ok_or_else(simulated)?, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn edge_probe(
        &self,
        request: Request<v1::EdgeProbeRequest>,
    ) -> Reply<v1::RouteLogsResponse> {
        edge::probe(self.edge.as_ref().ok_or_else(simulated)?, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn links(&self, request: Request<AgentLinksRequest>) -> Reply<NodeLinksResponse> {
        let Some(links) = &self.sources.links else {
            return Ok(Response::new(NodeLinksResponse::default()));
        };
        let mut links = links.look().await?;
        if request.get_ref().measure {
            measure(&mut links.peers).await;
        }
        Ok(Response::new(links))
    }

    async fn probe(&self, request: Request<ProbeRequest>) -> Reply<ProbeResponse> {
        let (_, assignments) = self.sources.assigned.borrow().clone();
        let own = AssignmentIndex::new(&assignments).node.map(|node| node.data_path);
        let own = own.ok_or_else(|| {
            Status::unavailable("the data path address of this node is not known yet")
        })?;
        let mtu = self.sources.reconcile_status.borrow().underlay_mtu;
        let mut request = request.into_inner();
        if let Ok(asker) = request.address.parse() {
            request.address = assignments.path_to(asker).to_string();
        }
        let zones = self.sources.firewalls.as_ref().map(|it| it.status().zones).unwrap_or_default();
        let own_ports = blocking(move || ports::answer(own, mtu, zones, &request)).await??;
        Ok(Response::new(ProbeResponse { own_ports }))
    }

    async fn doctor(&self, _request: Request<DoctorRequest>) -> Reply<DoctorResponse> {
        let facts = (self.gather.as_ref().ok_or_else(simulated)?)().await?;
        let findings = examine(&facts).iter().map(doctor_finding).collect();
        Ok(Response::new(DoctorResponse { findings }))
    }
}

/// Adds the round trips of the direct links that have no probes, if their nodes answer ICMP.
async fn measure(peers: &mut [TunnelPeer]) {
    let address = |peer: &TunnelPeer| {
        let endpoint = peer.endpoint.parse::<SocketAddr>().ok();
        Some(
            endpoint.filter(|_| peer.round_trip.is_none() && peer.path() == LinkPath::Direct)?.ip(),
        )
    };
    let addresses = Vec::from_iter(peers.iter().filter_map(address));
    let times = weft_proto::task::spawn_blocking(move || ping::round_trips(&addresses)).await;
    let times = times.unwrap_or_default();
    for peer in peers {
        let time = address(peer).and_then(|address| times.get(&address));
        peer.round_trip = time.copied().map(value::duration).or(peer.round_trip);
    }
}
