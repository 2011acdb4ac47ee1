//! Request fields behind the names that the command line uses for them.

/// Flags and names of the command line, with their request fields. All others have the same name.
const FIELDS: &[(&str, &str)] = &[
    ("service name", "spec.name"),
    ("network name", "spec.name"),
    ("container name", "spec.name"),
    ("--name", "spec.name"),
    ("label", "spec.labels"),
    ("labels", "spec.labels"),
    // Containers
    ("image", "spec.container.image"),
    ("command", "spec.container.args"),
    ("argument", "spec.container.args"),
    ("arguments and environment", "spec.container.args"),
    ("--env", "spec.container.env"),
    ("--hostname", "spec.container.hostname"),
    ("--mount", "spec.container.mounts"),
    ("--mount type", "spec.container.mounts.type"),
    ("--mount source", "spec.container.mounts.source"),
    ("--mount target", "spec.container.mounts.target"),
    ("--mount tmpfs-size", "spec.container.mounts.tmpfs_size"),
    ("--mount tmpfs-mode", "spec.container.mounts.tmpfs_mode"),
    ("--host", "spec.container.hosts"),
    ("--add-host", "spec.container.hosts"),
    ("--dns", "spec.container.dns"),
    ("--dns-search", "spec.container.dns_search"),
    ("--dns-opt", "spec.container.dns_options"),
    ("--stop-grace-period", "spec.container.stop_grace_period"),
    ("--stop-timeout", "spec.container.stop_grace_period"),
    ("--stop-signal", "spec.container.stop_signal"),
    ("--limit-memory", "spec.container.limits.memory_bytes"),
    ("--memory", "spec.container.limits.memory_bytes"),
    ("--cpu-shares", "spec.container.cgroup.cpu_shares"),
    ("--cpu-quota", "spec.container.cgroup.cpu_quota"),
    ("--cpu-period", "spec.container.cgroup.cpu_period"),
    ("--cpuset-cpus", "spec.container.cgroup.cpuset_cpus"),
    ("--memory-swap", "spec.container.cgroup.memory_swap"),
    ("--memory-reservation", "spec.container.cgroup.memory_reservation"),
    ("--log-driver", "spec.container.log.driver"),
    ("--log-opt", "spec.container.log.options"),
    ("--pid", "spec.container.pid_mode"),
    ("--ipc", "spec.container.ipc_mode"),
    ("--workdir", "spec.container.workdir"),
    ("--user", "spec.container.user"),
    ("--cap-add", "spec.container.cap_add"),
    ("--cap-drop", "spec.container.cap_drop"),
    ("--sysctl", "spec.container.sysctls"),
    ("--health-cmd", "spec.container.health.test"),
    ("--health-interval", "spec.container.health.interval"),
    ("--health-timeout", "spec.container.health.timeout"),
    ("--health-start-period", "spec.container.health.start_period"),
    ("--health-start-interval", "spec.container.health.start_interval"),
    // Services
    ("--mode", "spec.mode"),
    ("--replicas", "spec.mode.replicated.replicas"),
    ("--network", "spec.networks"),
    ("--network alias", "spec.networks.aliases"),
    ("published port", "spec.ports"),
    ("number of published ports", "spec.ports"),
    ("--drain-timeout", "spec.drain_timeout"),
    ("--endpoint-mode", "spec.endpoint_mode"),
    ("--restart-condition", "spec.restart.condition"),
    ("--restart-delay", "spec.restart.delay"),
    ("--restart-window", "spec.restart.window"),
    ("constraint", "spec.placement.constraints"),
    ("--placement-pref", "spec.placement.preferences"),
    ("--update-delay", "spec.update.delay"),
    ("--update-order", "spec.update.order"),
    ("--update-failure-action", "spec.update.failure_action"),
    ("--update-monitor", "spec.update.monitor"),
    ("--update-max-failure-ratio", "spec.update.max_failure_ratio"),
    ("--rollback-delay", "spec.rollback.delay"),
    ("--rollback-order", "spec.rollback.order"),
    ("--rollback-failure-action", "spec.rollback.failure_action"),
    ("--rollback-monitor", "spec.rollback.monitor"),
    ("--rollback-max-failure-ratio", "spec.rollback.max_failure_ratio"),
    ("--restart-max-attempts", "spec.restart.max_attempts"),
    // Secrets and configs
    ("secret name", "spec.name"),
    ("config name", "spec.name"),
    ("content size", "spec.data"),
    ("template", "spec.data"),
    ("--secret", "spec.container.secrets"),
    ("--config", "spec.container.configs"),
    // Networks
    ("--driver", "spec.driver"),
    ("--scope", "spec.scope"),
    ("--ingress", "spec.ingress"),
    ("--subnet", "spec.ipam.subnet"),
    ("--ip-range", "spec.ipam.ip_range"),
    ("--gateway", "spec.ipam.gateway"),
    ("--aux-address", "spec.ipam.aux_addresses"),
    // Containers of one node
    ("--network-alias", "spec.networks.aliases"),
    ("--ip", "spec.networks.addresses"),
    ("--ip6", "spec.networks.addresses"),
    ("--mac-address", "spec.networks.mac_address"),
    ("--link", "spec.links"),
    ("--link alias", "spec.links"),
    ("--publish", "spec.publish"),
    ("--expose", "spec.expose"),
    ("--restart", "spec.restart"),
    // The cluster
    ("--default-addr-pool", "default_addr_pools"),
];

/// Returns the path of a field in its request.
pub(super) fn path(word: &str) -> String {
    let known = FIELDS.iter().find(|(known, _)| *known == word);
    match known {
        Some((_, path)) => (*path).to_owned(),
        None if word.starts_with("option") => "spec.options".to_owned(),
        None => word.trim_start_matches('-').replace(['-', ' '], "_"),
    }
}

#[cfg(test)]
mod tests {
    use prost_reflect::MessageDescriptor;

    use super::{super::mask::POOL, *};

    fn leads(message: &MessageDescriptor, path: &str) -> bool {
        let (name, rest) = path.split_once('.').unwrap_or((path, ""));
        let Some(field) = message.get_field_by_name(name) else { return false };
        rest.is_empty() || field.kind().as_message().is_some_and(|inner| leads(inner, rest))
    }

    #[test]
    fn every_path_is_a_field_of_a_request() {
        let requests = || POOL.all_messages().filter(|message| message.name().ends_with("Request"));
        let same = ["--cert-expiry", "--ttl", "--availability", "role", "page_token", "request id"];
        let words = FIELDS.iter().map(|(word, _)| *word).chain(same).chain(["option mtu"]);
        for word in words {
            let path = path(word);
            assert!(requests().any(|request| leads(&request, &path)), "{word}: {path}");
        }
    }
}
