//! The settings that are refused to users with a grant.
//!
//! The specs are taken apart without `..`, so that a new field does not compile until it is judged.

use super::State;
use crate::{
    spec::{
        CgroupOptions, ContainerSpec, Driver, Mount, Namespace, NetworkSpec, OCI_LAYOUT,
        ServiceSpec,
    },
    team::{CONFINED, FOREIGN_NETWORKS, NODE_PORTS},
};

const DEFAULT_SHARES: u64 = 1_024;
const FILES_MAX: i64 = 1 << 20;

fn first(reasons: &[(bool, &'static str)]) -> Option<&'static str> {
    reasons.iter().find(|(applies, _)| *applies).map(|(_, what)| *what)
}

impl ContainerSpec {
    /// Returns what a container of this spec can do that only an administrator may.
    pub fn privilege(&self) -> Option<&'static str> {
        let Self {
            image,
            by_name,
            image_id,
            labels,
            mounts,
            cap_add,
            privileged,
            sysctls,
            seccomp_unconfined,
            seccomp_profile,
            apparmor_profile,
            system_paths_unconfined,
            host_network,
            network_of,
            pid,
            ipc,
            addresses,
            devices,
            oom_score_adj,
            ulimits,
            cgroup:
                CgroupOptions {
                    cpu_shares,
                    memory_swap,
                    memory_reservation,
                    cpuset_cpus: _,
                    cpu_quota: _,
                    cpu_period: _,
                },
            // `State::permit` judges these by the grant, or `State::confine` sets them.
            image_pin: _,
            secrets: _,
            gpus: _,
            limits,
            one_off: _,
            detached: _,
            hostname: _,
            hostname_template: _,
            no_new_privileges: _,
            // These act only inside the container.
            args: _,
            entrypoint: _,
            env: _,
            hosts: _,
            host_gateway: _,
            dns: _,
            dns_search: _,
            dns_options: _,
            stop_grace: _,
            stop_signal: _,
            workdir: _,
            user: _,
            groups: _,
            tty: _,
            open_stdin: _,
            cap_drop: _,
            read_only: _,
            init: _,
            init_declined: _,
            health: _,
            shm_size: _,
            log: _,
        } = self;
        let is_shared = |it: &Namespace| !matches!(it, Namespace::Own | Namespace::None);
        let is_raised = ulimits.iter().any(|it| {
            !["nofile", "nproc"].contains(&&*it.name) || !(0..=FILES_MAX).contains(&it.hard)
        });
        let has_more_memory = u64::try_from(*memory_swap)
            .map_or(true, |it| it > limits.memory.saturating_mul(2))
            || limits.memory > 0 && *memory_reservation > limits.memory;
        mounts.iter().find_map(of_mount).or(first(&[
            (*privileged, "run a privileged container"),
            (!cap_add.is_empty(), "add capabilities"),
            (!devices.is_empty(), "use devices"),
            (!sysctls.is_empty(), "set sysctls"),
            (
                *seccomp_unconfined
                    || *system_paths_unconfined
                    || !seccomp_profile.is_empty()
                    || !apparmor_profile.is_empty(),
                "change security profiles",
            ),
            (
                *host_network || !network_of.is_empty() || is_shared(pid) || is_shared(ipc),
                "share namespaces",
            ),
            (!addresses.is_empty(), "choose addresses"),
            (
                is_raised || has_more_memory || *oom_score_adj < 0 || *cpu_shares > DEFAULT_SHARES,
                "raise limits",
            ),
            (
                labels.keys().any(|key| {
                    key.starts_with("weft.")
                        && ![CONFINED, NODE_PORTS, FOREIGN_NETWORKS].contains(&key.as_str())
                }),
                "set container labels of Weft",
            ),
            (
                !by_name || image.starts_with(OCI_LAYOUT) || !image_id.is_empty(),
                "use an image from the host's files",
            ),
        ]))
    }

    pub fn is_confined(&self) -> bool {
        self.labels.contains_key(CONFINED)
    }

    /// Returns the values in a label, which commas separate.
    pub(crate) fn listed(&self, label: &str) -> impl Iterator<Item = &str> {
        self.labels.get(label).into_iter().flat_map(|list| list.split(','))
    }
}

fn of_mount(mount: &Mount) -> Option<&'static str> {
    match mount {
        Mount::Bind { .. } => Some("mount files of the host"),
        Mount::Tmpfs { options, target: _, size: _, mode: _ } => {
            first(&[(options.iter().any(|it| it == "dev" || it.contains("bind")), "use devices")])
        }
        Mount::Volume {
            options,
            driver,
            labels,
            name: _,
            target: _,
            access: _,
            nocopy: _,
            subpath: _,
            scope: _,
        } => first(&[(
            !options.is_empty() || !driver.is_empty() || labels.contains_key("weft.volume-driver"),
            "use drivers or options of volumes",
        )]),
    }
}

pub(super) fn of_network(spec: &NetworkSpec) -> Option<&'static str> {
    let NetworkSpec {
        driver,
        plugin,
        ingress,
        options,
        pools,
        ipam_driver,
        ipam_options,
        scope: _,
        name: _,
        labels: _,
        internal: _,
        attachable: _,
        ipv6: _,
    } = spec;
    first(&[
        (
            *driver != Driver::Overlay || plugin.is_some() || *ingress,
            "create networks other than overlays",
        ),
        (!pools.is_empty() || ipam_driver.is_some() || !ipam_options.is_empty(), "choose subnets"),
        (
            options.keys().any(|key| key != "encrypted" && !key.ends_with(".mtu")),
            "set options of networks",
        ),
    ])
}

impl State {
    /// Returns the present, previous and released specs of a stack.
    pub(super) fn stored_specs<'a>(
        &'a self,
        stack: &'a str,
    ) -> impl Iterator<Item = &'a ServiceSpec> {
        let own = self.stack_services(stack).flat_map(|it| it.previous.iter().chain([&it.spec]));
        own.chain(self.stack_history(stack).into_iter().flat_map(|it| &it.services)).map(|it| &**it)
    }
}
