//! Description of a container, from the runtime, which needs no manager, and the assignments, which
//! have its networks.

use std::{net::IpAddr, path::Path};

use ipnet::IpNet;
use weft_model::{AttachmentId, TaskId, spec::PublishMode};
use weft_overlay::Mac;
use weft_proto::{
    convert::{self, container::mount, run},
    v1,
};
use weft_worker_runtime::{ContainerConfig, Found, Image, Phase, labels};

use crate::agent::tasks::attachments_label;
use crate::network::desired::{AssignmentIndex, with_prefixes};

/// Describes a container for the API. `state_dir` is the absolute path of the runtime's state, and
/// `default_ip` the daemon's address for published ports.
pub(super) fn container(
    found: &Found,
    indexed: &AssignmentIndex<'_>,
    state_dir: &Path,
    default_ip: Option<IpAddr>,
) -> v1::Container {
    let mut out = v1::Container {
        id: found.id.to_string(),
        name: found.id.to_string(),
        ..v1::Container::default()
    };
    add_status(found, &mut out);
    add_paths(Some(found), state_dir, &mut out);
    match &found.config {
        Some(config) => {
            add_config(config, &mut out);
            let attachments = attachments_label(&config.spec.labels);
            out.networks = networks(&attachments, indexed);
            if config.spec.host_network {
                let network_name = "host".to_owned();
                out.networks.push(v1::ContainerNetwork { network_name, ..Default::default() });
            }
            out.ports = host_ports(&attachments, indexed, default_ip);
        }
        None => add_task(found, indexed, &mut out),
    }
    // A container may not have stored its node.
    let task = found.id.as_str().parse().ok().and_then(|id: TaskId| indexed.tasks.get(&id));
    if let Some(node) = task.and_then(|task| task.node) {
        out.labels.insert(labels::NODE_ID.to_owned(), node.to_string());
    }
    out
}

/// Returns the ports of a task in host mode. Those in ingress mode belong to its service.
fn host_ports(
    attachments: &[AttachmentId],
    indexed: &AssignmentIndex<'_>,
    default_ip: Option<IpAddr>,
) -> Vec<v1::PortBinding> {
    let endpoints = attachments.iter().filter_map(|id| indexed.endpoints.get(id));
    let ports = endpoints.flat_map(|it| &it.ports).filter(|port| port.mode == PublishMode::Host);
    let bindings = ports.map(|port| v1::PortBinding {
        host_ip: port.address.or(default_ip).unwrap_or(IpAddr::from([0_u8; 4])).to_string(),
        host_port: port.published.into(),
        container_port: port.target.into(),
        protocol: port.protocol.to_string(),
    });
    bindings.collect()
}

fn add_status(found: &Found, out: &mut v1::Container) {
    let status = &found.status;
    out.pid = status.pid.and_then(|pid| u32::try_from(pid).ok()).unwrap_or(0);
    out.created_at = status.created.map(Into::into);
    out.started_at = status.started.map(Into::into);
    let word = match &status.phase {
        Phase::Created | Phase::Starting => "created",
        Phase::Running if found.paused => "paused",
        Phase::Running => "running",
        Phase::Exited(exit) => {
            out.exit_code = Some(exit.code);
            out.oom_killed = exit.oom;
            out.error = exit.error.clone().unwrap_or_default();
            out.finished_at = Some(exit.finished.into());
            "exited"
        }
        Phase::Failed { reason } => {
            out.error.clone_from(reason);
            "dead"
        }
    };
    word.clone_into(&mut out.status);
    out.state = run::container_state(word).into();
}

/// Adds the paths of the container's files, as in the runtime's `layout.rs`.
pub(super) fn add_paths(found: Option<&Found>, state_dir: &Path, out: &mut v1::Container) {
    let own = state_dir.join("containers").join(&out.id);
    let path = |name: &str| own.join(name).to_string_lossy().into_owned();
    let driver = found.and_then(|found| found.config.as_ref()?.spec.log.driver);
    let is_json = driver == Some(weft_model::spec::LogDriver::JsonFile);
    out.log_path = path(if is_json { "json.log" } else { "log" });
    out.hosts_path = path("etc/hosts");
    out.resolv_conf_path = path("etc/resolv.conf");
    out.hostname_path = path("etc/hostname");
    let netns = found.and_then(Found::netns);
    out.netns_path = netns.map_or_else(String::new, |path| path.display().to_string());
}

fn add_config(config: &ContainerConfig, out: &mut v1::Container) {
    let label = |key: &str| config.spec.labels.get(key).cloned().unwrap_or_default();
    out.name.clone_from(&config.name);
    out.task_name = label(labels::TASK_NAME);
    out.service_id = label(labels::SERVICE_ID);
    out.service_name = label(labels::SERVICE_NAME);
    match &config.image {
        Image::Rootfs(directory) => out.image = format!("rootfs:{}", directory.display()),
        Image::Layers { name, id, .. } => {
            (out.image, out.image_id) = (name.clone(), id.clone());
        }
    }
    out.mounts = config.spec.mounts.iter().map(mount).collect();
    out.args = config.spec.command();
    out.env.clone_from(&config.spec.env);
    out.labels = labels::shown(&out.id, &config.name, &config.spec.labels);
    config.effective_hostname().clone_into(&mut out.hostname);
    out.apparmor_profile.clone_from(&config.apparmor);
    out.user.clone_from(&config.spec.user);
    out.workdir.clone_from(&config.spec.workdir);
    out.limits = out.spec.insert(convert::container::spec(&config.spec)).limits;
}

/// Adds what the managers know of the task of a container whose configuration is lost.
fn add_task(found: &Found, indexed: &AssignmentIndex<'_>, out: &mut v1::Container) {
    let id: Option<TaskId> = found.id.as_str().parse().ok();
    let Some(task) = id.and_then(|id| indexed.tasks.get(&id)) else { return };
    out.name = task.container_name();
    out.task_name = task.name();
    out.service_id = task.service.to_string();
    out.service_name.clone_from(&task.service_name);
    out.image.clone_from(&task.container.image);
    out.args.clone_from(&task.container.args);
    out.networks = networks(&task.attachments, indexed);
}

/// Returns the networks in the order of the interfaces. Attachments of a container that has ended
/// may be gone.
fn networks(
    attachments: &[AttachmentId],
    indexed: &AssignmentIndex<'_>,
) -> Vec<v1::ContainerNetwork> {
    let numbered = attachments.iter().enumerate();
    numbered.filter_map(|(index, id)| network(index, *id, indexed)).collect()
}

pub(super) fn network(
    index: usize,
    id: AttachmentId,
    indexed: &AssignmentIndex<'_>,
) -> Option<v1::ContainerNetwork> {
    let endpoint = indexed.endpoints.get(&id)?;
    let network = indexed.networks.get(&endpoint.network)?;
    let service = endpoint.service.and_then(|id| indexed.service(id));
    let names = service.and_then(|service| service.networks.get(&endpoint.network));
    let aliases = names.into_iter().flat_map(|names| names.aliases.iter());
    Some(v1::ContainerNetwork {
        network_id: endpoint.network.to_string(),
        network_name: network.name.clone(),
        addresses: with_prefixes(&endpoint.addresses, network)
            .iter()
            .map(ToString::to_string)
            .collect(),
        gateways: gateways(&endpoint.addresses, &network.subnets, network.internal),
        mac_address: Mac(endpoint.mac).to_string(),
        aliases: endpoint.names.iter().chain(aliases).cloned().collect(),
        interface: format!("eth{index}"),
        endpoint_id: id.to_string(),
    })
}

/// Returns the gateways of the container's subnets. An internal network has none.
pub(super) fn gateways(
    addresses: &[IpAddr],
    subnets: &[(IpNet, IpAddr)],
    internal: bool,
) -> Vec<String> {
    let subnet =
        |address: &IpAddr| subnets.iter().find(|(cidr, _)| !internal && cidr.contains(address));
    addresses.iter().filter_map(subnet).map(|(_, gateway)| gateway.to_string()).collect()
}
