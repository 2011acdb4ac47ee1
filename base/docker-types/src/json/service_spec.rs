//! The spec of a service: the body of `/services/create` and `/services/ID/update`.

use serde_json::{Map, Value};
use weft_proto::v1::{
    self, EndpointMode,
    service_mode::{self, Mode},
};

use super::{
    meta::{View, nanoseconds},
    port::PortConfig,
    rollout::UpdateConfig,
    schedule::Schedule,
    task_spec::{NetworkAttachment, TaskSpec},
};
use crate::{object::Labels, objects, report::Report};

objects! {
    pub struct ServiceSpec: Read {
        "Name" name: String,
        "Labels" labels: Labels,
        "TaskTemplate" template: TaskSpec,
        "Mode" mode: ServiceMode,
        "Schedule" schedule: Option<Schedule> [omitempty unsupported],
        "MaxErrorRatio" max_error_ratio: Option<f64> [omitempty unsupported],
        "JobTimeout" job_timeout: Option<u64> [omitempty unsupported],
        "Readiness" readiness: Option<bool> [omitempty unsupported],
        "MemberOf" member_of: Option<String> [omitempty unsupported],
        "PrimaryCheck" primary_check: Option<Vec<String>> [omitempty unsupported],
        "PrimaryAlias" primary_alias: Option<String> [omitempty unsupported],
        "Rules" rules: Option<Rules> [omitempty unsupported],
        "EndpointSpec" endpoint: EndpointSpec,
        "UpdateConfig" update: Option<UpdateConfig> [omitempty],
        "RollbackConfig" rollback: Option<UpdateConfig> [omitempty],
        /// The place of the networks before version 1.25.
        "Networks" networks: Vec<NetworkAttachment> [omitempty],
    }

    pub struct Rules: Read {
        "Accept" accept: Option<Vec<String>>,
        "Egress" egress: Option<Vec<String>>,
        "Audit" audit: bool,
    }

    pub struct ServiceMode: Read {
        "Replicated" replicated: Option<Replicated> [omitempty],
        "Global" global: Option<Global> [omitempty],
        "ReplicatedJob" replicated_job: Option<ReplicatedJob> [omitempty],
        "GlobalJob" global_job: Option<Global> [omitempty],
        /// An unknown mode has a meaning even without fields.
        "" others: Map<String, Value> [flatten],
    }

    pub struct Replicated: Read {
        "Replicas" replicas: Option<u32>,
    }

    pub struct Global: Read {}

    pub struct ReplicatedJob: Read {
        "MaxConcurrent" max_concurrent: Option<u32>,
        "TotalCompletions" total_completions: Option<u32>,
    }

    pub struct EndpointSpec: Read {
        "Mode" mode: String,
        "Ports" ports: Vec<PortConfig> [omitempty],
        "DrainTimeout" drain_timeout: Option<u64> [omitempty unsupported],
        "NamedPorts" named_ports: Vec<NamedPort> [omitempty unsupported],
        "PreferNear" prefer_near: String [omitempty unsupported],
    }

    pub struct NamedPort: Read {
        "Name" name: String,
        "Port" port: u32,
        "Protocol" protocol: String,
        "AllTasks" all_tasks: bool [omitempty],
    }
}

impl ServiceSpec {
    pub fn new(spec: &v1::ServiceSpec, view: View<'_>) -> Self {
        let v1::ServiceSpec {
            name,
            labels,
            mode,
            schedule,
            update,
            rollback,
            // These are in the `TaskSpec`.
            container: _,
            reservations: _,
            networks: _,
            restart: _,
            placement: _,
            host_lines: _,
            unsent: _,
            // These are in the `EndpointSpec`.
            endpoint_mode: _,
            ports: _,
            drain_timeout: _,
            named_ports: _,
            prefer_near: _,
            // `weft route inspect` shows these.
            routes: _,
            max_error_ratio,
            job_timeout,
            readiness,
            member_of,
            primary_check,
            primary_alias,
            in_project,
            rules,
            // These come in a header, and are never shown.
            registry_credentials: _,
        } = spec;
        Self {
            name: name.clone(),
            labels: labels.clone(),
            template: TaskSpec::new(spec, view),
            mode: ServiceMode::new(mode.and_then(|mode| mode.mode)),
            schedule: schedule.clone().and_then(|it| view.own(Schedule::new(it))),
            rules: rules.clone().and_then(|v1::NetworkRules { accept, egress, audit }| {
                view.own(Rules {
                    accept: accept.map(|it| it.rules),
                    egress: egress.map(|it| it.rules),
                    audit,
                })
            }),
            max_error_ratio: max_error_ratio.and_then(|it| view.own(it)),
            job_timeout: job_timeout.and_then(|span| view.own(nanoseconds(Some(span)))),
            readiness: view.own(true).filter(|_| readiness.unwrap_or(*in_project)),
            member_of: view.own(member_of.clone()).filter(|name| !name.is_empty()),
            primary_check: view.own(primary_check.clone()).filter(|words| !words.is_empty()),
            primary_alias: view.own(primary_alias.clone()).filter(|name| !name.is_empty()),
            endpoint: EndpointSpec::new(spec, view),
            update: update.filter(|_| !view.leaves_out(spec, "update")).map(UpdateConfig::new),
            rollback: rollback.map(UpdateConfig::new),
            networks: Vec::new(),
        }
    }

    /// Replaces all settings of `spec` that Docker has; those that only Weft has stay. Returns
    /// whether the client wants new tasks in any case.
    pub fn apply(self, spec: &mut v1::ServiceSpec, report: &mut Report) -> bool {
        let Self {
            name,
            labels,
            template,
            mode,
            endpoint,
            update,
            rollback,
            networks,
            schedule: _,
            max_error_ratio: _,
            job_timeout: _,
            readiness: _,
            member_of: _,
            primary_check: _,
            primary_alias: _,
            rules: _,
        } = self;
        if !name.is_empty() {
            spec.name = name;
        }
        spec.labels = labels;
        spec.unsent = Vec::from_iter(update.is_none().then(|| "update".to_owned()));
        spec.mode = Some(report.within("Mode", |report| mode.into_proto(report)));
        spec.update = report.object("UpdateConfig", update, UpdateConfig::into_proto);
        spec.rollback = report.object("RollbackConfig", rollback, UpdateConfig::into_proto);
        report.within("EndpointSpec", |report| endpoint.apply(spec, report));
        let force = report.within("TaskTemplate", |report| template.apply(spec, report));
        if spec.networks.is_empty() {
            spec.networks = networks.into_iter().map(NetworkAttachment::into_proto).collect();
        }
        force
    }
}

impl ServiceMode {
    /// Returns the name of the mode in filters and stack files.
    pub fn word(&self) -> &'static str {
        match (&self.global, &self.replicated_job, &self.global_job) {
            (Some(_), _, _) => "global",
            (_, Some(_), _) => "replicated-job",
            (_, _, Some(_)) => "global-job",
            _ => "replicated",
        }
    }

    fn new(mode: Option<Mode>) -> Self {
        let mut all = Self::default();
        match mode.unwrap_or(replicated(None)) {
            Mode::Replicated(service_mode::Replicated { replicas }) => {
                all.replicated = Some(Replicated { replicas: Some(replicas) });
            }
            Mode::ReplicatedJob(service_mode::ReplicatedJob {
                total_completions,
                max_concurrent,
            }) => {
                let most = if max_concurrent > 0 { max_concurrent } else { total_completions };
                let (max_concurrent, total_completions) = (Some(most), Some(total_completions));
                all.replicated_job = Some(ReplicatedJob { max_concurrent, total_completions });
            }
            Mode::Global(service_mode::Global {}) => all.global = Some(Global {}),
            Mode::GlobalJob(service_mode::GlobalJob {}) => all.global_job = Some(Global {}),
        }
        all
    }

    fn into_proto(self, report: &mut Report) -> v1::ServiceMode {
        let Self { replicated: plain, global, replicated_job, global_job, others } = self;
        let given = [
            plain.map(|Replicated { replicas }| replicated(replicas)),
            global.map(|Global {}| Mode::Global(service_mode::Global {})),
            global_job.map(|Global {}| Mode::GlobalJob(service_mode::GlobalJob {})),
            replicated_job.map(|ReplicatedJob { max_concurrent, total_completions }| {
                let max_concurrent = max_concurrent.unwrap_or(1);
                let total_completions = total_completions.unwrap_or(max_concurrent);
                Mode::ReplicatedJob(service_mode::ReplicatedJob {
                    total_completions,
                    max_concurrent,
                })
            }),
        ];
        for (other, settings) in others {
            report.refuse(&other, "not a mode");
            report.unsupported(&other, settings);
        }
        if given.iter().flatten().count() > 1 {
            report.refuse("*", "a service has only one mode");
        }
        v1::ServiceMode { mode: given.into_iter().flatten().next().or(Some(replicated(None))) }
    }
}

fn replicated(replicas: Option<u32>) -> Mode {
    Mode::Replicated(service_mode::Replicated { replicas: replicas.unwrap_or(1) })
}

impl EndpointSpec {
    pub(crate) fn new(spec: &v1::ServiceSpec, view: View<'_>) -> Self {
        let named = |port: &v1::NamedPort| {
            let v1::NamedPort { name, port, protocol, all_tasks } = port.clone();
            NamedPort { name, port, protocol, all_tasks }
        };
        Self {
            mode: endpoint_mode(spec.endpoint_mode()).into(),
            ports: PortConfig::all(&spec.ports, view),
            drain_timeout: spec.drain_timeout.and_then(|span| view.own(nanoseconds(Some(span)))),
            named_ports: view.own(spec.named_ports.iter().map(named).collect()).unwrap_or_default(),
            prefer_near: view.own(spec.prefer_near.clone()).unwrap_or_default(),
        }
    }

    fn apply(self, spec: &mut v1::ServiceSpec, report: &mut Report) {
        let Self { mode, ports, drain_timeout: _, named_ports: _, prefer_near: _ } = self;
        let modes = [EndpointMode::Vip, EndpointMode::Dnsrr].map(|it| (endpoint_mode(it), it));
        spec.set_endpoint_mode(report.choice("Mode", &mode, &modes));
        let before = std::mem::take(&mut spec.ports);
        spec.ports = report.list("Ports", ports, PortConfig::into_proto);
        super::port::inherit(&mut spec.ports, before);
    }
}

/// Returns the mode in Docker's terms.
pub fn endpoint_mode(mode: EndpointMode) -> &'static str {
    match mode {
        EndpointMode::Unspecified | EndpointMode::Vip => "vip",
        EndpointMode::Dnsrr => "dnsrr",
    }
}
