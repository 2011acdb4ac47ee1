//! Services.

use weft_proto::{
    facts::service::{is_between_runs, is_job, replicas},
    v1::{self, service_mode::Mode},
};

use super::{
    Trunc, label_text,
    meta::{Meta, Version, View},
    port::{self, PortConfig},
    schedule::Runs,
    service_spec::{EndpointSpec, ServiceSpec},
};
use crate::{
    objects,
    row::{Columns, Row},
    text::time::rfc3339,
};

objects! {
    pub struct Service: Read {
        "ID" id: String,
        "" meta: Meta [flatten],
        "Spec" spec: ServiceSpec,
        "PreviousSpec" previous_spec: Option<ServiceSpec> [omitempty ignored],
        "Endpoint" endpoint: Endpoint [ignored],
        "UpdateStatus" update_status: Option<UpdateStatus> [omitempty ignored],
        "ServiceStatus" status: Option<ServiceStatus> [omitempty ignored],
        "JobStatus" job_status: Option<JobStatus> [omitempty ignored],
        "Runs" runs: Option<Runs> [omitempty ignored],
        "Warnings" warnings: Vec<String> [omitempty ignored],
        "Stuck" stuck: Option<Stuck> [omitempty ignored],
    }

    pub struct Endpoint {
        "Spec" spec: EndpointSpec,
        "Ports" ports: Vec<PortConfig> [omitempty],
        "VirtualIPs" virtual_ips: Vec<VirtualIp> [omitempty],
    }

    pub struct VirtualIp {
        "NetworkID" network_id: String,
        "Addr" addr: String,
    }

    pub struct UpdateStatus {
        "State" state: String,
        "StartedAt" started_at: String,
        "CompletedAt" completed_at: String,
        "Message" message: String,
    }

    pub struct ServiceStatus {
        "RunningTasks" running_tasks: u32,
        "DesiredTasks" desired_tasks: u32,
        "CompletedTasks" completed_tasks: Option<u32> [omitempty],
    }

    pub struct JobStatus {
        "JobIteration" iteration: Version,
    }

    /// The reason why a service or a task makes no progress. Only tasks show the times.
    pub struct Stuck {
        "Reason" reason: String,
        "Hint" hint: String,
        "Since" since: Option<String> [omitempty],
        "NextRetry" next_retry: Option<String> [omitempty],
    }
}

impl Service {
    pub fn new(service: &v1::Service, view: View<'_>) -> Self {
        let v1::Service {
            id,
            meta,
            spec,
            previous_spec,
            virtual_ips,
            ports,
            update_status,
            running_tasks,
            desired_tasks,
            completed_tasks,
            spec_version,
            warnings,
            stuck,
            runs,
            rebalancing: _,
            stopped,
            next_image: _,
            defaults: _,
            notices: _,
            hazards: _,
        } = service.clone();
        let spec = spec.unwrap_or_default();
        let virtual_ips =
            virtual_ips.into_iter().flat_map(|v1::VirtualIp { network_id, addresses }| {
                addresses
                    .into_iter()
                    .map(move |addr| VirtualIp { network_id: network_id.clone(), addr })
            });
        Self {
            id,
            meta: Meta::new(meta.as_ref()),
            spec: ServiceSpec::new(&spec, view),
            previous_spec: previous_spec.map(|spec| ServiceSpec::new(&spec, view)),
            // No client sends this part back.
            endpoint: Endpoint {
                spec: EndpointSpec::new(&spec, View::Inspect),
                ports: PortConfig::all(&ports, View::Inspect),
                virtual_ips: virtual_ips.collect(),
            },
            update_status: update_status.filter(|it| !it.state.is_empty()).map(UpdateStatus::new),
            status: Some(ServiceStatus {
                running_tasks,
                desired_tasks: replicas(&spec).filter(|_| !stopped).unwrap_or(desired_tasks),
                completed_tasks: is_job(&spec).then_some(completed_tasks),
            }),
            job_status: is_job(&spec)
                .then_some(JobStatus { iteration: Version { index: spec_version } }),
            runs: runs.as_ref().map(Runs::new),
            warnings,
            stuck: stuck.map(|it| Stuck { since: None, next_retry: None, ..Stuck::new(it) }),
        }
    }
}

impl UpdateStatus {
    fn new(status: v1::UpdateStatus) -> Self {
        let v1::UpdateStatus {
            state,
            started_at,
            completed_at,
            message,
            phase: _,
            pause_after: _,
            awaited_job: _,
            not_rolled_back: _,
        } = status;
        let [started_at, completed_at] = [started_at, completed_at].map(|at| rfc3339(at.as_ref()));
        Self { state, started_at, completed_at, message }
    }
}

impl Stuck {
    pub(crate) fn new(
        v1::Stuck { reason, hint, since, next_retry, awaits_service: _ }: v1::Stuck,
    ) -> Self {
        let [since, next_retry] = [since, next_retry].map(|at| Some(rfc3339(at.as_ref())));
        Self { reason, hint, since, next_retry }
    }
}

/// `weft service ls`
pub const COLUMNS: Columns = Columns {
    shown: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Mode", "MODE"),
        ("Replicas", "REPLICAS"),
        ("Image", "IMAGE"),
        ("Ports", "PORTS"),
    ],
    more: &[("Labels", "LABELS")],
    id: "ID",
};

/// Returns the mode in Docker's terms.
pub fn mode(spec: &v1::ServiceSpec) -> &'static str {
    match spec.mode.as_ref().and_then(|mode| mode.mode.as_ref()) {
        Some(Mode::Global(_)) => "global",
        Some(Mode::ReplicatedJob(_)) => "replicated job",
        Some(Mode::GlobalJob(_)) => "global job",
        Some(Mode::Replicated(_)) | None => "replicated",
    }
}

/// Returns the limit for the running tasks of a job, if it has one.
fn max_concurrent(spec: &v1::ServiceSpec) -> Option<u32> {
    match spec.mode?.mode? {
        Mode::ReplicatedJob(job) if job.max_concurrent > 0 => Some(job.max_concurrent),
        _ => None,
    }
}

pub fn replicas_text(service: &v1::Service, spec: &v1::ServiceSpec) -> String {
    let wanted = replicas(spec).unwrap_or(service.desired_tasks);
    let most = spec.placement.as_ref().map_or(0, |placement| placement.max_replicas_per_node);
    let running = service.running_tasks;
    if service.stopped {
        format!("{running}/0 (stopped)")
    } else if is_job(spec) {
        let completed = service.completed_tasks;
        let due = wanted.saturating_sub(completed).min(max_concurrent(spec).unwrap_or(wanted));
        let due = if is_between_runs(service) { 0 } else { due };
        format!("{running}/{due} ({completed}/{wanted} completed)")
    } else if most == 0 {
        format!("{running}/{wanted}")
    } else {
        format!("{running}/{wanted} (max {most} per node)")
    }
}

pub fn row(service: &v1::Service, trunc: Trunc) -> Row {
    let spec = service.spec.clone().unwrap_or_default();
    let mut row = Row::new([
        ("ID", trunc.id(&service.id)),
        ("Image", spec.container.clone().unwrap_or_default().image),
        ("Labels", label_text(&spec.labels)),
        ("Mode", mode(&spec).to_owned()),
        ("Name", spec.name.clone()),
        ("Ports", port::text(&service.ports)),
        ("Replicas", replicas_text(service, &spec)),
    ]);
    row.labels = spec.labels.clone();
    row
}
