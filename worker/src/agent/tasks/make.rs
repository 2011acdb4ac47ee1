//! Configuration of a task's container.

use std::collections::BTreeMap;

use weft_dns::files::{HostEntry, Ipv6, Overrides, hosts};
use weft_model::{Assignments, AttachmentId, Task, TaskId, assignments::EndpointItem};
use weft_worker_runtime::{ContainerConfig, ContainerId, Image, NetNamespace, labels};

use crate::{
    host::etc_files, host::resolv_conf::HostConf, network::desired::AssignmentIndex,
    network::drivers::PluginEndpoint,
};

pub fn attachments_label(labels: &BTreeMap<String, String>) -> Vec<AttachmentId> {
    let list = labels.get(labels::ATTACHMENTS).map_or("", String::as_str);
    list.split(',').filter_map(|id| id.parse().ok()).collect()
}

pub(super) fn container_id(task: TaskId) -> ContainerId {
    ContainerId::new(task.to_string()).expect("64 hex digits are an ID")
}

/// Returns the configuration of a task's container. The task's spec is merged with `image`;
/// `endpoints` are its attachments, in order.
pub(super) fn config(
    task: &Task,
    image: Image,
    endpoints: &[&EndpointItem],
    assigned: &Assignments,
    host: &HostConf,
) -> ContainerConfig {
    let extra = extra_hosts(task, assigned);
    let mut config = ContainerConfig::of_spec(container_id(task.id), &task.container, image);
    config.name = task.container_name();
    // A task never runs twice, and its environment may contain passwords.
    config.env_in_run_dir = true;
    config.volatile = !task.keeps_files;
    config.inherits = task.inherits.map(container_id);
    if task.container.host_network {
        config.network = NetNamespace::Host;
        if config.spec.hostname.is_empty() {
            config.spec.hostname = etc_files::hostname();
        }
        config.resolv_conf = etc_files::resolv_conf(host, &overrides(task));
        config.hosts = etc_files::hosts(&extra);
    } else {
        config.resolv_conf = host.with(&overrides(task)).text();
        config.hosts = hosts_text(&extra, config.effective_hostname(), endpoints);
    }
    config.spec.labels = container_labels(task);
    config
}

/// Returns the interfaces of a task that network plugins provide.
pub(super) fn plugin_endpoints(task: &Task, assigned: &Assignments) -> Vec<PluginEndpoint> {
    let cluster = AssignmentIndex::new(assigned);
    let of = |(index, id): (usize, &AttachmentId)| {
        PluginEndpoint::of_cluster(&cluster, *id, &format!("eth{index}"))
    };
    task.attachments.iter().enumerate().filter_map(of).collect()
}

/// Returns the user's DNS settings for a task.
pub(super) fn overrides(task: &Task) -> Overrides {
    Overrides {
        nameservers: task.container.dns.clone(),
        search: task.container.dns_search.clone(),
        options: task.container.dns_options.clone(),
    }
}

fn extra_hosts(task: &Task, assigned: &Assignments) -> Vec<HostEntry> {
    let (fixed, names) = (task.container.hosts.iter().cloned(), &task.container.host_gateway);
    let node = names.first().and_then(|_| AssignmentIndex::new(assigned).host_gateway(task));
    let of_node = names.iter().filter_map(|name| Some((name.clone(), node?)));
    fixed.chain(of_node).map(|(name, address)| HostEntry { address, names: vec![name] }).collect()
}

fn hosts_text(extra: &[HostEntry], hostname: &str, endpoints: &[&EndpointItem]) -> String {
    // Other tasks cannot reach an address on the ingress network, which has no names.
    let own: Vec<_> = endpoints
        .iter()
        .filter(|endpoint| !endpoint.names.is_empty() || endpoints.len() == 1)
        .flat_map(|endpoint| endpoint.addresses.iter())
        .map(|address| HostEntry { address: *address, names: vec![hostname.to_owned()] })
        .collect();
    let v6 = own.iter().any(|entry| entry.address.is_ipv6());
    hosts(extra, &own, if v6 { Ipv6::Enabled } else { Ipv6::Disabled })
}

fn container_labels(task: &Task) -> BTreeMap<String, String> {
    let mut labels = task.container.labels.clone();
    let attachments: Vec<_> = task.attachments.iter().map(ToString::to_string).collect();
    labels.extend([
        (labels::SERVICE_ID.to_owned(), task.service.to_string()),
        (labels::SERVICE_NAME.to_owned(), task.service_name.clone()),
        (labels::TASK_NAME.to_owned(), task.name()),
        (labels::ATTACHMENTS.to_owned(), attachments.join(",")),
    ]);
    labels.extend(task.node.map(|node| (labels::NODE_ID.to_owned(), node.to_string())));
    labels
}
