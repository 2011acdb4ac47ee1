//! A task as Docker's `Task`.

use weft_proto::{
    facts::{
        service::is_job,
        task::{reason, state, state_of},
    },
    v1,
};

use super::{desired, swarm_task_id};
use crate::{
    json::{
        container_spec::ContainerSpec,
        meta::{Meta, Version, View},
        port::PortConfig,
        service::Stuck,
        task_spec::TaskSpec,
    },
    object::Labels,
    objects,
    text::time::rfc3339,
};

objects! {
    pub struct Task {
        "ID" id: String,
        "" meta: Meta [flatten],
        "Name" name: String,
        "Labels" labels: Labels,
        "Spec" spec: TaskSpec,
        "ServiceID" service_id: String,
        "ServiceName" service_name: String,
        "Slot" slot: u32,
        "NodeID" node_id: String,
        "NodeHostname" node_hostname: String,
        "Status" status: TaskStatus,
        "DesiredState" desired_state: &'static str,
        "NetworksAttachments" attachments: Vec<Attachment>,
        "Stuck" stuck: Option<Stuck> [omitempty],
        "JobIteration" job_iteration: Option<Version> [omitempty],
    }

    pub struct TaskStatus {
        "Timestamp" timestamp: String,
        "State" state: &'static str,
        "Message" message: String,
        "Err" error: String,
        "PortStatus" ports: PortStatus,
        "ContainerStatus" container: Option<ContainerStatus> [omitempty],
    }

    pub struct PortStatus {
        "Ports" ports: Vec<PortConfig> [omitempty],
    }

    pub struct ContainerStatus {
        "ContainerID" id: String,
        "PID" pid: u32,
        "ExitCode" exit_code: i32,
    }

    pub struct Attachment {
        "ID" id: String,
        "Network" network: Network,
        "Addresses" addresses: Vec<String>,
        "MacAddress" mac_address: String,
        "Aliases" aliases: Vec<String>,
    }

    pub struct Network {
        "ID" id: String,
        "Spec" spec: NetworkSpec,
    }

    pub struct NetworkSpec {
        "Name" name: String,
        "Labels" labels: Option<Labels> [omitempty],
        "DriverConfiguration" driver: Option<NetworkDriver> [omitempty],
        "Scope" scope: Option<&'static str> [omitempty],
    }

    pub struct NetworkDriver {
        "Name" name: String,
    }
}

impl Task {
    /// Converts a task for `weft inspect`.
    pub fn new(task: &v1::Task) -> Self {
        let v1::Task {
            id,
            meta,
            name,
            container,
            service_id,
            service_name,
            slot,
            node_id,
            node_hostname,
            status,
            ports,
            desired_state: _,
            attachments,
            stuck,
            spec_version: _,
            container_name: _,
            node_down: _,
            node_paused: _,
            attempt: _,
            started_at: _,
        } = task.clone();
        let v1::TaskStatus {
            state: _,
            since,
            message,
            error: _,
            exit_code,
            pid,
            unready: _,
            primary: _,
        } = status.unwrap_or_default();
        let container = ContainerSpec::new(&container.unwrap_or_default(), View::Inspect);
        Self {
            id: id.clone(),
            meta: Meta::new(meta.as_ref()),
            name,
            labels: container.labels.clone(),
            spec: TaskSpec { container: Some(container), ..TaskSpec::default() },
            service_id,
            service_name,
            slot,
            node_id,
            node_hostname,
            status: TaskStatus {
                timestamp: rfc3339(since.as_ref()),
                state: state(state_of(task)),
                message,
                error: reason(task),
                ports: PortStatus { ports: PortConfig::all(&ports, View::Inspect) },
                container: Some(ContainerStatus { id, pid, exit_code: exit_code.unwrap_or(0) }),
            },
            desired_state: desired(task.desired_state()),
            attachments: attachments.into_iter().map(|it| Attachment::new(it, &[])).collect(),
            stuck: stuck.map(Stuck::new),
            job_iteration: None,
        }
    }

    /// Converts a task for the Engine API. Tasks outlive their service while they stop.
    pub fn for_api(task: &v1::Task, service: Option<&v1::Service>, all: &[v1::Network]) -> Self {
        let mut shown = Self {
            id: swarm_task_id(&task.id).into(),
            spec: TaskSpec::new(&spec_of(task, service, all), View::Api(all)),
            attachments: task
                .attachments
                .iter()
                .map(|it| Attachment::new(it.clone(), all))
                .collect(),
            ..Self::new(task)
        };
        if !task.status.as_ref().is_some_and(has_container) {
            shown.status.container = None;
        }
        if service.and_then(|service| service.spec.as_ref()).is_some_and(is_job) {
            shown.job_iteration = Some(Version { index: task.spec_version });
            // The docker command waits for the slots of a job from 0.
            shown.slot = task.slot.saturating_sub(1);
            if task.desired_state() == v1::DesiredState::Running {
                shown.desired_state = "complete";
            }
        }
        shown
    }
}

/// A task stores only its container and networks; the rest is known while it belongs to the current
/// spec of its service.
fn spec_of(task: &v1::Task, service: Option<&v1::Service>, all: &[v1::Network]) -> v1::ServiceSpec {
    let current = service.filter(|service| service.spec_version == task.spec_version);
    let mut spec = current.and_then(|service| service.spec.clone()).unwrap_or_else(|| {
        let is_ingress = |id: &str| network_spec(id, all).is_some_and(|spec| spec.ingress);
        let attached = task.attachments.iter().filter(|it| !is_ingress(&it.network_id));
        let networks = attached.map(|it| v1::NetworkAttachmentSpec {
            network: it.network_id.clone(),
            aliases: it.aliases.clone(),
        });
        v1::ServiceSpec { networks: networks.collect(), ..Default::default() }
    });
    spec.container.clone_from(&task.container);
    spec
}

fn network_spec<'a>(id: &str, all: &'a [v1::Network]) -> Option<&'a v1::NetworkSpec> {
    all.iter().find(|network| network.id == id)?.spec.as_ref()
}

fn has_container(status: &v1::TaskStatus) -> bool {
    matches!(status.state(), v1::TaskState::Starting | v1::TaskState::Running)
        || status.pid != 0
        || status.exit_code.is_some()
}

impl Attachment {
    fn new(attachment: v1::TaskAttachment, all: &[v1::Network]) -> Self {
        let v1::TaskAttachment { id, network_id, network_name, addresses, mac_address, aliases } =
            attachment;
        let known = network_spec(&network_id, all);
        let spec = NetworkSpec {
            name: network_name,
            labels: known.map(|spec| spec.labels.clone()),
            driver: known.map(|spec| NetworkDriver { name: spec.driver.clone() }),
            scope: known.map(|_| "swarm"),
        };
        Self { id, network: Network { id: network_id, spec }, addresses, mac_address, aliases }
    }
}
