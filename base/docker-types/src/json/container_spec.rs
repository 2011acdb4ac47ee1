//! The `ContainerSpec` of a service.

use serde_json::Value;
use weft_proto::v1;

use super::{
    meta::{View, nanoseconds, span},
    mount::Mount,
    process::{HealthConfig, Ulimit, signal_name},
    secret::{ConfigReference, SecretReference},
};
use crate::{object::Labels, objects, report::Report, values};

objects! {
    pub struct ContainerSpec: Read {
        "Image" image: String,
        "Command" entrypoint: Vec<String> [omitempty],
        "Args" args: Vec<String> [omitempty],
        "Env" env: Vec<String> [omitempty],
        "Groups" groups: Vec<String> [omitempty],
        "Hosts" hosts: Vec<String> [omitempty],
        "Hostname" hostname: String [omitempty],
        "Dir" workdir: String [omitempty],
        "User" user: String [omitempty],
        "Labels" labels: Labels [omitempty],
        "Mounts" mounts: Vec<Mount> [omitempty],
        "StopGracePeriod" stop_grace_period: Option<u64> [omitempty],
        "DNSConfig" dns: DnsConfig [omitempty],
        "Secrets" secrets: Vec<SecretReference> [omitempty],
        "Configs" configs: Vec<ConfigReference> [omitempty],
        "CapabilityAdd" cap_add: Vec<String> [omitempty],
        "CapabilityDrop" cap_drop: Vec<String> [omitempty],
        "Init" init: Option<bool> [omitempty],
        "TTY" tty: bool [omitempty],
        "ReadOnly" read_only: bool [omitempty],
        "OomScoreAdj" oom_score_adj: Option<i32> [omitempty],
        "StopSignal" stop_signal: String [omitempty],
        "Sysctls" sysctls: Labels [omitempty],
        "Ulimits" ulimits: Vec<Ulimit> [omitempty],
        "Healthcheck" health: HealthConfig [omitempty],
        "OpenStdin" open_stdin: Option<bool> [omitempty],
        "Isolation" isolation: Value [omitempty],
        /// The place where `"Init": false` is written. It is read into `init`.
        "Init" declined_init: Option<bool> [omitempty ignored],
        "Privileges" privileges: Privileges [omitempty],
    }

    pub struct DnsConfig: Read {
        "Nameservers" nameservers: Vec<String>,
        "Search" search: Vec<String>,
        "Options" options: Vec<String>,
    }

    pub struct Privileges: Read {
        "NoNewPrivileges" no_new_privileges: Option<bool> [omitempty],
        "Seccomp" seccomp: Option<Confinement> [omitempty],
        "AppArmor" apparmor: Option<Confinement> [omitempty],
        "SELinuxContext" selinux: SelinuxContext [omitempty],
    }

    pub struct Confinement: Read {
        "Mode" mode: String,
    }

    pub struct SelinuxContext: Read {
        "Disable" disable: Value,
    }
}

impl ContainerSpec {
    pub fn new(container: &v1::ContainerSpec, view: View<'_>) -> Self {
        let v1::ContainerSpec {
            image,
            image_pin: _,
            entrypoint,
            args,
            env,
            groups,
            hosts,
            hostname,
            workdir,
            user,
            labels,
            mounts,
            stop_grace_period,
            dns,
            dns_search,
            dns_options,
            secrets,
            configs,
            cap_add,
            cap_drop,
            init,
            init_declined,
            addresses: _,
            network_of: _,
            one_off: _,
            tty,
            read_only,
            oom_score_adj,
            stop_signal,
            sysctls,
            ulimits,
            health,
            open_stdin,
            no_new_privileges,
            seccomp_unconfined,
            apparmor_profile,
            // These are in the `TaskSpec`.
            limits: _,
            cgroup: _,
            log: _,
            // Docker's services do not have these.
            privileged: _,
            shm_size: _,
            devices: _,
            gpus: _,
            image_id: _,
            pid_mode: _,
            ipc_mode: _,
            system_paths_unconfined: _,
            seccomp_profile: _,
        } = container.clone();
        let is_api = view.is_api();
        let privileges = Privileges::new(no_new_privileges, seccomp_unconfined, &apparmor_profile);
        Self {
            // Sent back with the digest of the pin, the image would have another name.
            image: if is_api { image } else { pinned_image(container) },
            entrypoint,
            args,
            env,
            groups,
            hosts: if is_api { hosts.iter().map(|host| hosts_line(host)).collect() } else { hosts },
            hostname,
            workdir,
            user,
            labels,
            mounts: mounts.iter().map(if is_api { Mount::complete } else { Mount::new }).collect(),
            stop_grace_period: stop_grace_period.map(|span| nanoseconds(Some(span))),
            dns: DnsConfig { nameservers: dns, search: dns_search, options: dns_options },
            secrets: secrets.into_iter().map(|it| SecretReference::new(it, view)).collect(),
            configs: configs.into_iter().map(|it| ConfigReference::new(it, view)).collect(),
            cap_add,
            cap_drop,
            init: init.then_some(true),
            tty,
            read_only,
            oom_score_adj: (oom_score_adj != 0).then_some(oom_score_adj),
            stop_signal: signal_text(stop_signal, view),
            sysctls,
            ulimits: ulimits.iter().map(Ulimit::new).collect(),
            health: health.as_ref().map(HealthConfig::new).unwrap_or_default(),
            open_stdin: is_api.then_some(open_stdin),
            isolation: is_api.then_some("default").into(),
            declined_init: (is_api && init_declined).then_some(false),
            privileges: if is_api { privileges } else { Privileges::default() },
        }
    }

    /// Replaces all settings of `old` that this object has.
    pub fn into_proto(self, old: v1::ContainerSpec, report: &mut Report) -> v1::ContainerSpec {
        let Self {
            image,
            entrypoint,
            args,
            env,
            groups,
            hosts,
            hostname,
            workdir,
            user,
            labels,
            mounts,
            stop_grace_period,
            dns: DnsConfig { nameservers, search, options },
            secrets,
            configs,
            cap_add,
            cap_drop,
            init,
            tty,
            read_only,
            oom_score_adj,
            stop_signal,
            sysctls,
            ulimits,
            health,
            open_stdin,
            isolation,
            declined_init: _,
            privileges: Privileges { no_new_privileges, seccomp, apparmor, selinux },
        } = self;
        report.only("Isolation", &isolation, "default");
        // Containers have no SELinux label.
        report.only("Privileges.SELinuxContext.Disable", &selinux.disable, true);
        // A change between false and null alone must not replace the tasks of an existing service.
        let sets_init = old.image.is_empty() || old.init || init == Some(true);
        v1::ContainerSpec {
            image,
            entrypoint,
            args,
            env,
            groups,
            hostname,
            workdir,
            user,
            labels,
            stop_signal: report.parsed("StopSignal", &stop_signal, values::signal).unwrap_or(0),
            stop_grace_period: span(stop_grace_period),
            mounts: report.list("Mounts", mounts, Mount::into_proto),
            hosts: report.each("Hosts", &hosts, host_entries).concat(),
            dns: nameservers,
            dns_search: search,
            dns_options: options,
            secrets: report.list("Secrets", secrets, |it, at| it.into_proto(&old.secrets, at)),
            configs: report.list("Configs", configs, |it, at| it.into_proto(&old.configs, at)),
            cap_add,
            cap_drop,
            init: init == Some(true),
            init_declined: if sets_init { init == Some(false) } else { old.init_declined },
            addresses: old.addresses.clone(),
            network_of: old.network_of.clone(),
            one_off: String::new(),
            tty,
            read_only,
            oom_score_adj: oom_score_adj.unwrap_or(0),
            sysctls,
            ulimits: ulimits.into_iter().map(Ulimit::into_proto).collect(),
            health: health.into_proto(),
            open_stdin: open_stdin.unwrap_or(false),
            // Clients before version 1.44 do not know these, so missing ones keep their values.
            no_new_privileges: no_new_privileges.unwrap_or(old.no_new_privileges),
            apparmor_profile: apparmor.map_or(old.apparmor_profile, |it| {
                let modes = [("default", ""), ("disabled", "unconfined")];
                report.choice("Privileges.AppArmor.Mode", &it.mode, &modes).to_owned()
            }),
            seccomp_unconfined: seccomp.map_or(old.seccomp_unconfined, |it| {
                let modes = [("default", false), ("unconfined", true)];
                report.choice("Privileges.Seccomp.Mode", &it.mode, &modes)
            }),
            image_pin: old.image_pin,
            limits: old.limits,
            cgroup: old.cgroup,
            log: old.log,
            privileged: old.privileged,
            shm_size: old.shm_size,
            devices: old.devices,
            gpus: old.gpus,
            image_id: old.image_id,
            pid_mode: old.pid_mode,
            ipc_mode: old.ipc_mode,
            system_paths_unconfined: old.system_paths_unconfined,
            seccomp_profile: old.seccomp_profile,
        }
    }
}

impl Privileges {
    fn new(no_new_privileges: bool, seccomp_unconfined: bool, apparmor_profile: &str) -> Self {
        let mode = |mode: &str| Confinement { mode: mode.to_owned() };
        let is_set = no_new_privileges || seccomp_unconfined;
        let seccomp = if seccomp_unconfined { "unconfined" } else { "default" };
        Self {
            no_new_privileges: is_set.then_some(no_new_privileges),
            seccomp: is_set.then(|| mode(seccomp)),
            apparmor: (apparmor_profile == "unconfined").then(|| mode("disabled")),
            selinux: SelinuxContext::default(),
        }
    }
}

/// Returns the name of the image with its digest, as Docker stores it.
pub fn pinned_image(container: &v1::ContainerSpec) -> String {
    match &container.image_pin {
        Some(pin) if !pin.digest.is_empty() && !container.image.contains('@') => {
            format!("{}@{}", container.image, pin.digest)
        }
        _ => container.image.clone(),
    }
}

/// Clients of the Engine API get the name of the signal, which is what they have usually sent.
fn signal_text(number: u32, view: View<'_>) -> String {
    match number.try_into().ok().and_then(signal_name) {
        _ if number == 0 => String::new(),
        Some(name) if view.is_api() => name.to_owned(),
        _ => number.to_string(),
    }
}

/// Converts `NAME:ADDRESS` to a line of hosts(5).
fn hosts_line(entry: &str) -> String {
    let (name, address) = entry.split_once(':').unwrap_or_default();
    format!("{address} {name}")
}

/// Returns lines of hosts(5) as they come back from the managers: one for each name, and those for
/// the node last.
pub(super) fn stored_hosts(lines: &[String]) -> Vec<String> {
    let (mut fixed, mut of_node) = (Vec::new(), Vec::new());
    for entry in lines.iter().flat_map(|line| host_entries(line)).flatten() {
        let (name, address) = entry.split_once(':').unwrap_or_default();
        match address.parse::<std::net::IpAddr>() {
            Ok(address) => fixed.push(format!("{address} {name}")),
            Err(_) => of_node.push(hosts_line(&entry)),
        }
    }
    [fixed, of_node].concat()
}

/// Converts a line of hosts(5) to `NAME:ADDRESS` for each name.
pub fn host_entries(line: &str) -> Result<Vec<String>, String> {
    match line.split_whitespace().collect::<Vec<_>>().split_first() {
        Some((address, names @ [_, ..])) => {
            Ok(names.iter().map(|name| format!("{name}:{address}")).collect())
        }
        _ => Err("expected an address and names".into()),
    }
}
