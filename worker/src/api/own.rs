//! Helpers for this node's own containers and networks: lookup of names, descriptions, errors.

use std::path::Path;

use tonic::{Code, Status, metadata::MetadataValue};
use weft_model::{
    Container, ContainerId, NetworkId, Rejected, State,
    command::Named,
    id::RequestId,
    object::{Endpoint, LastRun, Wanted},
    spec::{Driver, NetworkMode, Scope},
};
use weft_overlay::Mac;
use weft_proto::{
    convert::{
        self,
        container::mount,
        run::{self, Names, Resolve},
        status::{refused, relayed},
        value,
    },
    v1,
};
use weft_worker_runtime::{EXIT_NOT_STARTED, Found};

use super::{describe, refusal};
use crate::containers::health::{Health, Probe};
use crate::local::live::{Activity, Live};
use crate::local::{CallError, LocalEngine, ProposeError, unpublished};
use crate::network::desired::AssignmentIndex;

/// Metadata key of the exit code for the command line.
const EXIT_CODE: &str = "weft-exit-code";

/// Parses a request ID; `None` if it is empty.
pub(super) fn named(text: &str) -> Result<Option<Named>, Status> {
    if text.is_empty() {
        return Ok(None);
    }
    let id = RequestId::new(text).ok_or_else(|| {
        let (least, most) = (RequestId::MIN, RequestId::MAX);
        let text = format!("invalid request ID: must have {least} to {most} printable characters");
        Status::invalid_argument(text)
    })?;
    Ok(Some(Named::from(id)))
}

/// Resolves names to IDs using the newest state.
pub(super) struct Resolver<'a>(pub &'a State);

impl Resolve for Resolver<'_> {
    type Error = Rejected;

    fn network(&self, text: &str) -> Result<(NetworkId, Scope), Rejected> {
        let own = self.0.network_named(text).map(|network| (network.id, Scope::Local));
        // A full ID that is unknown to this node may belong to the cluster.
        own.or_else(|error| text.parse().map(|id| (id, Scope::Cluster)).map_err(|_| error))
    }

    fn container(&self, text: &str) -> Result<ContainerId, Rejected> {
        self.0.container_named(text).map(|container| container.id)
    }
}

/// Resolves IDs to names using the node's state and the assignments.
pub(super) struct Namer<'a> {
    pub state: &'a State,
    pub indexed: &'a AssignmentIndex<'a>,
}

impl Names for Namer<'_> {
    fn network(&self, id: NetworkId) -> String {
        let own = self.state.network(id).map(|network| network.spec.name.clone());
        let cluster = || self.indexed.networks.get(&id).map(|network| network.name.clone());
        own.or_else(cluster).unwrap_or_else(|| id.to_string())
    }

    fn container(&self, id: ContainerId) -> String {
        self.state.container(id).map_or_else(|| id.to_string(), |c| c.spec.name.clone())
    }
}

pub(super) fn status(error: CallError) -> Status {
    match error {
        CallError::Propose(ProposeError::Rejected(rejected)) => refused(&rejected),
        CallError::Propose(ref error @ ProposeError::Log(ref cause)) => {
            Status::internal(format!("{error}: {cause}"))
        }
        CallError::Propose(ProposeError::Ending) => {
            Status::unavailable("the daemon is shutting down")
        }
        CallError::Start(failure) => Status::new(Code::FailedPrecondition, failure.message),
        CallError::Runtime(error) => refusal::status(error),
        CallError::Image(error) => refusal::image_status(error),
        error @ CallError::NotReady { .. } => Status::deadline_exceeded(error.to_string()),
        CallError::Managers(status) => relayed(&status, status.message()),
        CallError::GlobalDriver(name) => weft_proto::convert::network::global_driver(&name),
        error @ (CallError::Facts(_) | CallError::NotRemoved(_)) => {
            Status::internal(error.to_string())
        }
    }
}

/// Converts the error of a start to a status with the exit code for `weft run`.
pub(super) fn not_started(error: CallError) -> Status {
    let code = match &error {
        CallError::Start(failure) => failure.exit_code,
        _ => EXIT_NOT_STARTED,
    };
    let mut status = status(error);
    if let Ok(code) = MetadataValue::try_from(code.to_string()) {
        status.metadata_mut().insert(EXIT_CODE, code);
    }
    status
}

/// Describes a container of this node for the API. `found` is the container in the runtime.
pub(super) fn container(
    local: &LocalEngine,
    container: &Container,
    found: Option<&Found>,
    indexed: &AssignmentIndex<'_>,
    state_dir: &Path,
) -> v1::Container {
    let (state, live) = (local.state(), local.live(container.id));
    let spec = &container.spec.container;
    let namer = Namer { state: &state, indexed };
    let mut out = v1::Container {
        id: container.id.to_string(),
        name: container.spec.name.clone(),
        image: spec.image.clone(),
        image_id: spec.image_id.clone(),
        mounts: spec.mounts.iter().map(mount).collect(),
        args: spec.command(),
        env: spec.env.clone(),
        labels: spec.labels.clone().into_iter().collect(),
        hostname: match spec.hostname.as_str() {
            "" => container.id.short(),
            name => name.to_owned(),
        },
        spec: Some(convert::container::spec(spec)),
        user: spec.user.clone(),
        workdir: spec.workdir.clone(),
        limits: Some(v1::Limits {
            memory_bytes: spec.limits.memory,
            nano_cpus: spec.limits.nano_cpus,
            pids: spec.limits.pids,
        }),
        created_at: Some(value::timestamp(container.meta.created)),
        run: Some(run_spec(container, &namer)),
        networks: networks(container, &state, indexed),
        exposed: unpublished(container)
            .into_iter()
            .map(|(port, protocol)| format!("{port}/{protocol}"))
            .collect(),
        restart_count: live.restarts,
        health: live.health.as_ref().map(health),
        ..v1::Container::default()
    };
    if let Some(config) = found.and_then(|found| found.config.as_ref()) {
        // The runtime adds only these.
        let mut shown = spec.clone();
        shown.log.clone_from(&config.spec.log);
        shown.ulimits.clone_from(&config.spec.ulimits);
        shown.hostname.clone_from(&config.spec.hostname);
        out.spec = Some(convert::container::spec(&shown));
        out.apparmor_profile.clone_from(&config.apparmor);
    }
    local.describe_plugins(&mut out.networks);
    describe::add_paths(found, state_dir, &mut out);
    add_status(container, &live, found.is_some_and(|found| found.paused), &mut out);
    out
}

/// Returns the spec, with the settings of the networks that were connected later.
fn run_spec(container: &Container, names: &impl run::Names) -> v1::RunSpec {
    let mut spec = run::spec(&container.spec, names);
    for endpoint in &container.endpoints {
        let present = run::endpoint(&endpoint.spec, names);
        match spec.networks.iter_mut().find(|first| first.network == present.network) {
            Some(first) => *first = present,
            None => spec.networks.push(present),
        }
    }
    spec
}

fn add_status(container: &Container, live: &Live, paused: bool, out: &mut v1::Container) {
    if let Some(last) = &container.last {
        add_last(last, out);
    }
    let word = match live.phase {
        Activity::Up { pid, since } => {
            out.pid = u32::try_from(pid).unwrap_or(0);
            out.started_at = Some(since.into());
            out.finished_at = None;
            out.exit_code = None;
            (out.error, out.oom_killed) = (String::new(), false);
            out.ports = container.ports.iter().map(run::binding).collect();
            if paused { "paused" } else { "running" }
        }
        Activity::Restarting => "restarting",
        Activity::Removing => "removing",
        Activity::Starting => "created",
        Activity::Down if container.wanted == Wanted::Removed => "removing",
        Activity::Down => match &container.last {
            Some(last) if !never_ran(last) => "exited",
            Some(_) | None => "created",
        },
    };
    word.clone_into(&mut out.status);
    out.state = run::container_state(word).into();
}

fn add_last(last: &LastRun, out: &mut v1::Container) {
    out.exit_code = Some(last.exit_code);
    out.error.clone_from(&last.error);
    out.oom_killed = last.oom;
    if !never_ran(last) {
        out.started_at = Some(value::timestamp(last.started));
        out.finished_at = Some(value::timestamp(last.finished));
    }
    if out.health.is_none() {
        out.health = last.health.map(|state| run::health(state, 0));
    }
}

/// Whether the command could not be run. As in Docker, the status of such a container stays
/// "created".
fn never_ran(last: &LastRun) -> bool {
    !last.error.is_empty() && (EXIT_NOT_STARTED..=127).contains(&last.exit_code)
}

pub(super) fn health(health: &Health) -> v1::HealthStatus {
    let probe = |probe: &Probe| v1::HealthProbe {
        started_at: Some(probe.started.into()),
        finished_at: Some(probe.finished.into()),
        exit_code: probe.exit_code,
        output: probe.output.clone(),
    };
    let mut out = run::health(health.state, health.failing);
    out.log = health.probes.iter().map(probe).collect();
    out
}

/// Returns the networks in the order of the interfaces.
fn networks(
    container: &Container,
    state: &State,
    indexed: &AssignmentIndex<'_>,
) -> Vec<v1::ContainerNetwork> {
    let shown = |endpoint: &Endpoint| network(container, endpoint, state, indexed);
    let without_interface = state.networks().filter(|network| {
        let (mode, driver) = (container.spec.network, network.spec.driver);
        matches!(
            (mode, driver),
            (NetworkMode::Host, Driver::Host) | (NetworkMode::None, Driver::Null)
        )
    });
    let by_name = without_interface.map(|network| v1::ContainerNetwork {
        network_id: network.id.to_string(),
        network_name: network.spec.name.clone(),
        ..Default::default()
    });
    container.endpoints.iter().filter_map(shown).chain(by_name).collect()
}

/// Describes the connection of a container to a network.
pub(super) fn network(
    container: &Container,
    endpoint: &Endpoint,
    state: &State,
    indexed: &AssignmentIndex<'_>,
) -> Option<v1::ContainerNetwork> {
    if endpoint.is_on_cluster_network() {
        let mut shown = describe::network(0, endpoint.attachment, indexed)?;
        shown.interface.clone_from(&endpoint.ifname);
        return Some(shown);
    }
    let network = state.network(endpoint.spec.network)?;
    let attachment = state.attachment(endpoint.attachment)?;
    let subnets: Vec<_> = network.subnets.iter().map(|it| (it.cidr, it.gateway)).collect();
    let names = [container.spec.name.clone(), container.id.short()];
    let addresses = crate::network::desired::own::prefixed(&attachment.addresses, network);
    Some(v1::ContainerNetwork {
        network_id: network.id.to_string(),
        network_name: network.spec.name.clone(),
        addresses: addresses.iter().map(ToString::to_string).collect(),
        gateways: describe::gateways(&attachment.addresses, &subnets, network.spec.internal),
        mac_address: Mac(attachment.mac).to_string(),
        aliases: names.into_iter().chain(endpoint.spec.aliases.iter().cloned()).collect(),
        interface: endpoint.ifname.clone(),
        endpoint_id: endpoint.attachment.to_string(),
    })
}
