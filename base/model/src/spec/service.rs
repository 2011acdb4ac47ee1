//! Configuration of a service.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

use super::pin::oci_name;
use super::{
    Constraint, ContainerSpec, FailureAction, Field, Invalid, NamedPort, Near, ServicePort,
    UpdateConfig, check_label_count, check_name, named_port,
    port::check_ports,
    route::{Route, check_routes},
    rules::NetworkRules,
    update::check_delay,
};
use crate::{id::NetworkId, schema::is_default};

/// Maximum number of replicas of a service: a mistyped number must not fill the log.
const REPLICAS_MAX: u32 = 10_000;
const NETWORKS_MAX: usize = 64;
const ALIASES_MAX: usize = 64;
/// Default delay before a task is restarted, as in Docker.
pub const RESTART_DELAY: Duration = Duration::from_secs(5);
/// Default drain timeout of a service with published ports or a VIP.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of restarts within a window: their tasks stay in the history to be counted.
const WINDOW_ATTEMPTS_MAX: u32 = 1_000;

/// Number and distribution of tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// A fixed number of tasks, on any nodes.
    Replicated { replicas: u32 },
    /// One task on each node.
    Global,
    /// Tasks on any nodes, until `completions` of them have succeeded.
    ReplicatedJob {
        completions: u32,
        /// 0: all at once.
        max_concurrent: u32,
    },
    /// One successful task on each node.
    GlobalJob,
}

impl Mode {
    /// Returns the number of slots; `None` if there is one for each node.
    pub fn replicas(self) -> Option<u32> {
        match self {
            Self::Replicated { replicas } | Self::ReplicatedJob { completions: replicas, .. } => {
                Some(replicas)
            }
            Self::Global | Self::GlobalJob => None,
        }
    }

    /// Returns whether the tasks are meant to end.
    pub fn is_job(self) -> bool {
        matches!(self, Self::ReplicatedJob { .. } | Self::GlobalJob)
    }
}

/// How DNS queries for the service's name are answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum EndpointMode {
    /// With a virtual address that balances load over the tasks.
    #[default]
    Vip,
    /// With the addresses of all tasks.
    Dnsrr,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkUse {
    pub network: NetworkId,
    /// Additional names of the service on this network.
    pub aliases: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestartCondition {
    /// Always.
    #[default]
    Any,
    /// After an exit code other than 0.
    OnFailure,
    /// Never.
    None,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartPolicy {
    pub condition: RestartCondition,
    /// Delay before the restart; doubles with each attempt in a row, up to a limit.
    pub delay: Duration,
    /// Maximum restarts in a row; 0: unlimited.
    pub max_attempts: u32,
    /// Unless 0, `max_attempts` counts the restarts within this time.
    #[serde(default, skip_serializing_if = "is_default")]
    pub window: Duration,
}

impl RestartPolicy {
    /// Returns whether restarts are limited within a window.
    pub fn has_window(&self) -> bool {
        self.max_attempts > 0 && !self.window.is_zero()
    }

    fn check(&self) -> Result<(), Invalid> {
        if self.has_window() && self.max_attempts > WINDOW_ATTEMPTS_MAX {
            let reason = format!("at most {WINDOW_ATTEMPTS_MAX} with {}", Field::RestartWindow);
            return Err(Invalid::new(Field::RestartMaxAttempts, self.max_attempts, reason)
                .hint("0 is unlimited"));
        }
        check_delay(Field::RestartDelay, self.delay)
    }
}

impl Default for RestartPolicy {
    fn default() -> Self {
        Self {
            condition: RestartCondition::Any,
            delay: RESTART_DELAY,
            max_attempts: 0,
            window: Duration::ZERO,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// Constraints, which must all hold.
    pub constraints: Vec<Constraint>,
    /// 0: unlimited.
    pub max_replicas_per_node: u32,
    /// Node labels whose values the tasks are spread over, the most important first.
    pub spread: Vec<String>,
    /// `OS/ARCHITECTURE`, of which a node must match one. An empty part matches all.
    #[serde(default, skip_serializing_if = "is_default")]
    pub platforms: Vec<String>,
}

impl Placement {
    /// `platform` is an operating system and an architecture.
    pub fn allows_platform<'a>(&self, platform: impl IntoIterator<Item = &'a str> + Clone) -> bool {
        let matches = |wanted: &String| {
            let mut parts = wanted.split('/').zip(platform.clone()).take(2);
            parts.all(|(wanted, found)| {
                wanted.is_empty() || oci_name(wanted).eq_ignore_ascii_case(oci_name(found))
            })
        };
        self.platforms.is_empty() || self.platforms.iter().any(matches)
    }

    /// Returns the constraints on other services, with their names as written.
    pub fn affinities(&self) -> impl Iterator<Item = (super::Affinity, &str)> {
        self.constraints.iter().filter_map(Constraint::affinity)
    }
}

/// Resources that the scheduler sets aside for a task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservations {
    /// Bytes.
    pub memory: u64,
    /// Billionths of a CPU.
    pub nano_cpus: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceSpec {
    /// Unique, ignoring case; a DNS label.
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub container: ContainerSpec,
    /// Credentials for the image. They are not copied to tasks: a node asks for them when it pulls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub registry_auth: Option<super::RegistryAuth>,
    pub mode: Mode,
    /// The times at which a job runs; `None`: when it is created or changed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub schedule: Option<super::Schedule>,
    pub networks: Vec<NetworkUse>,
    pub endpoint_mode: EndpointMode,
    #[serde(default, skip_serializing_if = "is_default")]
    pub ports: Vec<ServicePort>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub routes: Vec<Route>,
    /// See [`Self::drains_for`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub drain_timeout: Option<Duration>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub named_ports: Vec<NamedPort>,
    /// The tasks that get the connections of a client, as long as one of them serves.
    #[serde(default, skip_serializing_if = "is_default")]
    pub prefer_near: Option<Near>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub rules: NetworkRules,
    pub restart: RestartPolicy,
    pub placement: Placement,
    #[serde(default, skip_serializing_if = "is_default")]
    pub reservations: Reservations,
    /// Settings for rollbacks; `None`: those of `update`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rollback: Option<UpdateConfig>,
    pub update: UpdateConfig,
    /// Share of answers with 5xx, in parts per million, by which new tasks may exceed the old ones.
    #[serde(default, skip_serializing_if = "is_default")]
    pub max_errors_ppm: Option<u32>,
    /// Time after which a task of a job is stopped, and has failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub job_timeout: Option<Duration>,
    /// Whether a task that fails its health check only loses its traffic, and keeps running.
    #[serde(default, skip_serializing_if = "is_default")]
    pub readiness: bool,
    /// Name of the database that the service forms with the others of its stack that give this name.
    #[serde(default, skip_serializing_if = "is_default")]
    pub member_of: String,
    /// Command that passes in the one task that should get the connections to the service.
    #[serde(default, skip_serializing_if = "is_default")]
    pub primary_check: Option<super::HealthTest>,
    /// The only name that follows the primary; empty if all names of the service do.
    #[serde(default, skip_serializing_if = "is_default")]
    pub primary_alias: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub default_network: DefaultNetwork,
    /// Whether the service belongs to a Compose project.
    #[serde(default, skip_serializing_if = "is_default")]
    pub in_project: bool,
    /// Incremented to replace all tasks although nothing else has changed.
    pub force_update: u64,
    /// Value of `force_update` when the files of a project's tasks were last discarded on request.
    #[serde(default, skip_serializing_if = "is_default")]
    pub recreated: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub unused_log: super::UnusedLog,
    /// The container's hosts as a client of Docker's API wrote them, which is how it compares them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub host_lines: Vec<String>,
    /// The objects that a client of Docker's API has left out, by their paths in its JSON.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unsent: Vec<String>,
    /// The services with which this one has a volume in common, but not on purpose. The managers set it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rivals: std::collections::BTreeSet<String>,
    /// For a service of a stack: the fields that were changed since its last deployment, by their
    /// paths in the API, with the values that the deployment gave them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub deployed: BTreeMap<String, Vec<String>>,
}

/// Whether tasks get the default network while their service has no other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DefaultNetwork {
    /// Tasks get no default network: the service has never been given one.
    #[default]
    Unset,
    Allowed,
    /// The service is on the network `none`.
    Declined,
}

impl ServiceSpec {
    /// Returns a service of `replicas` tasks with Docker's defaults.
    pub fn replicated(name: &str, replicas: u32, container: ContainerSpec) -> Self {
        Self {
            name: name.to_owned(),
            labels: BTreeMap::new(),
            container,
            registry_auth: None,
            mode: Mode::Replicated { replicas },
            schedule: None,
            networks: Vec::new(),
            endpoint_mode: EndpointMode::Vip,
            ports: Vec::new(),
            routes: Vec::new(),
            drain_timeout: None,
            named_ports: Vec::new(),
            prefer_near: None,
            rules: NetworkRules::default(),
            restart: RestartPolicy::default(),
            placement: Placement::default(),
            reservations: Reservations::default(),
            rollback: None,
            update: UpdateConfig::default(),
            max_errors_ppm: None,
            job_timeout: None,
            readiness: false,
            member_of: String::new(),
            primary_check: None,
            primary_alias: String::new(),
            default_network: DefaultNetwork::Unset,
            in_project: false,
            force_update: 0,
            recreated: 0,
            unused_log: super::UnusedLog::default(),
            host_lines: Vec::new(),
            unsent: Vec::new(),
            rivals: Default::default(),
            deployed: BTreeMap::new(),
        }
    }

    /// Returns whether `other` has the same settings, and another record of the last deployment.
    pub fn differs_only_in_deployed(&self, other: &Self) -> bool {
        self.deployed != other.deployed
            && *other == Self { deployed: other.deployed.clone(), ..self.clone() }
    }

    /// Returns whether a restarted task keeps its files. Each run of a schedule starts afresh.
    pub fn keeps_files(&self) -> bool {
        self.in_project && self.schedule.is_none()
    }

    /// Returns whether both specs lead to the same tasks.
    pub fn makes_same_tasks(&self, other: &Self) -> bool {
        let Self {
            container,
            networks,
            ports,
            placement: Placement { constraints, max_replicas_per_node, spread, platforms: _ },
            reservations,
            force_update,
            default_network: _,
            // The tasks stay, but the change is an update that may fail.
            primary_check,
            // A change of the rest replaces no task.
            name: _,
            labels: _,
            registry_auth: _,
            mode: _,
            schedule: _,
            endpoint_mode: _,
            routes: _,
            drain_timeout: _,
            named_ports: _,
            prefer_near: _,
            rules: _,
            restart: _,
            rollback: _,
            update: _,
            max_errors_ppm: _,
            job_timeout: _,
            readiness: _,
            member_of: _,
            primary_alias: _,
            in_project: _,
            recreated: _,
            unused_log: _,
            host_lines: _,
            unsent: _,
            rivals: _,
            deployed: _,
        } = self;
        *container == other.container
            && *networks == other.networks
            && *ports == other.ports
            && self.needs_ingress() == other.needs_ingress()
            && self.uses_default_network() == other.uses_default_network()
            && *constraints == other.placement.constraints
            && *max_replicas_per_node == other.placement.max_replicas_per_node
            && *spread == other.placement.spread
            && self.narrowing_platforms() == other.narrowing_platforms()
            && *reservations == other.reservations
            && *primary_check == other.primary_check
            && *force_update == other.force_update
    }

    /// Returns the platforms of the placement, unless they allow all of the image's. The docker
    /// command copies them from the image, and that must replace no task.
    fn narrowing_platforms(&self) -> &[String] {
        let allows_all = |pin: &super::ImagePin| {
            pin.platforms.keys().all(|it| self.placement.allows_platform(it.split('/')))
        };
        match self.container.image_pin.as_ref().is_some_and(allows_all) {
            true => &[],
            false => &self.placement.platforms,
        }
    }

    /// Returns the ports that DNS lists: the named ones, and published ones with a suitable name.
    pub fn listed_ports(&self) -> Vec<NamedPort> {
        named_port::listed(&self.named_ports, &self.ports)
    }

    /// Returns whether there are [listed ports](Self::listed_ports).
    pub fn lists_ports(&self) -> bool {
        !self.named_ports.is_empty()
            || self.ports.iter().any(|it| named_port::named_by(it).is_some())
    }

    /// Returns whether the tasks are on an ingress network.
    pub fn needs_ingress(&self) -> bool {
        self.is_exposed() && !self.container.host_network
    }

    /// Returns whether the service has published ports or routes.
    pub(crate) fn is_exposed(&self) -> bool {
        !self.ports.is_empty() || !self.routes.is_empty()
    }

    /// Returns the port of each route, by its name.
    pub(crate) fn routed_ports(&self) -> Arc<BTreeMap<String, u16>> {
        Arc::new(self.routes.iter().map(|route| (route.to_string(), route.port)).collect())
    }

    /// Returns the time for the connections of a stopping task to end; `None` if it stops at once.
    /// `for_vips` says whether the default also applies without published ports.
    pub fn drains_for(&self, for_vips: bool) -> Option<Duration> {
        let default = (for_vips || self.needs_ingress()).then_some(DRAIN_TIMEOUT);
        // No other task becomes the primary before this one has stopped.
        let timeout = self.drain_timeout.or(default.filter(|_| self.primary_check.is_none()));
        timeout.filter(|timeout| !timeout.is_zero() && !self.container.host_network)
    }

    /// Validates every field that can be checked without the cluster's state.
    pub fn check(&self) -> Result<(), Invalid> {
        check_name(Field::ServiceName, &self.name)?;
        // `web.1` is the name of a task, and `web.net` that of the service on a network.
        if self.name.contains('.') {
            return Err(Invalid::new(Field::ServiceName, &self.name, "may not contain a dot"));
        }
        check_label_count(&self.labels)?;
        self.container.check()?;
        self.container.pid.check_for_any_node(Field::Pid)?;
        self.container.ipc.check_for_any_node(Field::Ipc)?;
        self.registry_auth.iter().try_for_each(|auth| auth.check())?;
        if self.container.host_network {
            self.container.check_on_host()?;
        }
        if let Some(replicas) = self.mode.replicas().filter(|replicas| *replicas > REPLICAS_MAX) {
            return Err(Invalid::new(Field::Replicas, replicas, format!("at most {REPLICAS_MAX}")));
        }
        self.unused_log.check()?;
        self.restart.check()?;
        self.check_updates()?;
        self.check_schedule()?;
        self.check_membership()?;
        self.check_primary()?;
        self.placement
            .affinities()
            .try_for_each(|(_, name)| check_name(Field::Constraint, name))?;
        check_delay(Field::DrainTimeout, self.drain_timeout.unwrap_or_default())?;
        check_ports(&self.ports, self.container.host_network)?;
        let on_host = self.container.host_network.then_some("the service is on the network host");
        check_routes(
            &self.routes,
            on_host.or(self.mode.is_job().then_some("the service is a job")),
        )?;
        named_port::check_named_ports(&self.named_ports, self.container.host_network)?;
        self.check_rules()?;
        self.check_namespace()?;
        self.check_networks()
    }

    fn check_rules(&self) -> Result<(), Invalid> {
        let Some(field) = self.rules.field() else { return Ok(()) };
        let invalid = |reason: &str, hint: &str| Err(Invalid::new(field, "", reason).hint(hint));
        match &self.container.network_of {
            _ if self.container.host_network => invalid(
                "the network host cannot be filtered",
                "use an overlay network, and publish the ports",
            ),
            owner if owner.is_empty() => self.rules.check(&self.container.dns),
            owner => invalid(
                "the service has no network of its own",
                &format!("give the rules to {owner}"),
            ),
        }
    }

    fn check_namespace(&self) -> Result<(), Invalid> {
        if self.default_network == DefaultNetwork::Declined && !self.names_no_network() {
            return Err(Invalid::new(
                Field::Network,
                "none",
                "excludes other networks, ports and routes",
            )
            .hint("leave it out, or remove it with: weft service update --network-rm none"));
        }
        let ContainerSpec { addresses, network_of, host_network, .. } = &self.container;
        let is_single = self.mode.replicas().is_some_and(|replicas| replicas <= 1);
        if let Some(address) = addresses.first()
            && !(is_single && self.endpoint_mode == EndpointMode::Dnsrr)
        {
            return Err(Invalid::new(
                Field::Ip,
                address,
                "needs a single replica, and the endpoint mode dnsrr",
            )
            .hint("remove the address, and reach the service by its name"));
        }
        let reason =
            match self.placement.affinities().any(|it| it == (super::Affinity::Beside, network_of))
            {
                _ if network_of.is_empty() => return Ok(()),
                _ if !is_single => "needs a single replica",
                _ if *host_network || self.is_exposed() || !self.networks.is_empty() => {
                    "excludes networks, ports and routes; give them to that service"
                }
                false => "needs the constraint service==NAME",
                true => return Ok(()),
            };
        Err(Invalid::new(Field::Network, format!("service:{network_of}"), reason))
    }

    fn check_schedule(&self) -> Result<(), Invalid> {
        let Some(schedule) = &self.schedule else { return Ok(()) };
        if !self.mode.is_job() {
            return Err(Invalid::new(Field::Schedule, &schedule.cron, "only a job can have one")
                .hint("create the service with the mode replicated-job or global-job"));
        }
        schedule.check()
    }

    fn check_updates(&self) -> Result<(), Invalid> {
        self.update.check(Field::UpdateDelay, Field::UpdateMonitor)?;
        if self.job_timeout.is_some() && !self.mode.is_job() {
            return Err(Invalid::new(Field::JobTimeout, "", "applies only to a job")
                .hint("use the mode replicated-job or global-job"));
        }
        if self.max_errors_ppm.is_some() && self.mode.is_job() {
            return Err(Invalid::new(Field::MaxErrorRatio, "", "does not apply to a job")
                .hint("give it to the service that answers requests"));
        }
        let Some(rollback) = self.rollback else { return Ok(()) };
        if rollback.failure_action == FailureAction::Rollback {
            return Err(Invalid::new(
                Field::RollbackFailureAction,
                "rollback",
                "must be pause or continue",
            ));
        }
        rollback.check(Field::RollbackDelay, Field::RollbackMonitor)
    }

    fn check_networks(&self) -> Result<(), Invalid> {
        if self.networks.len() > NETWORKS_MAX {
            let reason = format!("at most {NETWORKS_MAX} networks");
            return Err(Invalid::new(Field::Network, self.networks.len(), reason));
        }
        for (index, usage) in self.networks.iter().enumerate() {
            if self.networks[..index].iter().any(|other| other.network == usage.network) {
                let id = usage.network.short();
                return Err(Invalid::new(Field::Network, id, "is given twice"));
            }
            if usage.aliases.len() > ALIASES_MAX {
                let reason = format!("at most {ALIASES_MAX} aliases");
                return Err(Invalid::new(Field::ServiceAlias, usage.aliases.len(), reason));
            }
            for alias in &usage.aliases {
                check_name(Field::ServiceAlias, alias)?;
            }
        }
        Ok(())
    }

    /// Takes the present credentials into an earlier spec, whose password may have been changed since.
    pub fn keep_registry_auth(&mut self, present: &Self) {
        let repository = |auth: &super::RegistryAuth| {
            auth.image.rsplit_once('/').map(|(path, _)| path.to_owned())
        };
        if let Some((old, new)) = self.registry_auth.as_ref().zip(present.registry_auth.as_ref())
            && repository(old) == repository(new)
        {
            self.registry_auth.clone_from(&present.registry_auth);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_spec_gets_the_present_password_of_the_same_registry() {
        let spec = |image: &str, password: &str| {
            let mut spec = ServiceSpec::replicated("web", 1, ContainerSpec::new(image, &[]));
            spec.registry_auth = Some(crate::spec::RegistryAuth {
                image: image.to_owned(),
                username: "ci".to_owned(),
                password: password.to_owned(),
                identity_token: String::new(),
                registry_token: String::new(),
            });
            spec
        };
        for (present, expected) in [("a.example/web:2", "new"), ("b.example/web:2", "old")] {
            let mut earlier = spec("a.example/web:1", "old");
            earlier.keep_registry_auth(&spec(present, "new"));
            assert_eq!(earlier.registry_auth.unwrap().password, expected);
        }
    }

    #[test]
    fn bad_values_are_named() {
        let good = || ServiceSpec::replicated("web", 3, ContainerSpec::new("rootfs:/x", &["sh"]));
        assert_eq!(good().check(), Ok(()));
        let network = NetworkId::from_bytes([1; 32]);
        let usage = NetworkUse { network, aliases: vec!["a b".into()] };
        type Spoil = Box<dyn Fn(&mut ServiceSpec)>;
        let cases: Vec<(Field, Spoil)> = vec![
            (Field::ServiceName, Box::new(|s| s.name = "a.b".into())),
            (Field::ServiceName, Box::new(|s| s.name = String::new())),
            (Field::Replicas, Box::new(|s| s.mode = Mode::Replicated { replicas: 10_001 })),
            (
                Field::Sysctl,
                Box::new(|s| {
                    s.container.host_network = true;
                    s.container.sysctls.insert("net.core.somaxconn".into(), "9".into());
                }),
            ),
            (Field::RestartDelay, Box::new(|s| s.restart.delay = Duration::from_secs(86_401))),
            (Field::ServiceAlias, Box::new(move |s| s.networks.push(usage.clone()))),
            (
                Field::Network,
                Box::new(move |s| {
                    s.networks = vec![NetworkUse { network, aliases: vec![] }; 2];
                }),
            ),
        ];
        for (field, spoil) in cases {
            let mut spec = good();
            spoil(&mut spec);
            assert_eq!(spec.check().unwrap_err().field, field);
        }
    }
}
