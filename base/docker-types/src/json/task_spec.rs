//! The `TaskTemplate` of a service, which is also the `Spec` of a task.

use std::collections::BTreeSet;

use serde_json::Value;
use weft_proto::v1::{self, RestartCondition};

use super::{
    container_spec::{ContainerSpec, stored_hosts},
    meta::{Driver, View, nanoseconds, nonzero_span, span},
};
use crate::{lenient, objects, report::Report, text::escape::shown, values::swap::swap_alone};

objects! {
    pub struct TaskSpec: Read {
        "ContainerSpec" container: Option<ContainerSpec>,
        "Resources" resources: Resources [omitempty],
        "Networks" networks: Option<Vec<NetworkAttachment>> [omitempty],
        "LogDriver" log: Option<Driver> [omitempty],
        "RestartPolicy" restart: Option<RestartPolicy> [omitempty],
        "Placement" placement: Option<Placement> [omitempty],
        /// Always shown as 0. Clients add 1 to get new tasks.
        "ForceUpdate" force_update: Option<u64> [omitempty],
        "Runtime" runtime: Value [omitempty],
    }

    pub struct Resources: Read {
        "Limits" limits: Option<Limits> [omitempty],
        "Reservations" reservations: Option<Reservations> [omitempty],
        "SwapBytes" swap_bytes: Option<i64> [omitempty unsupported],
    }

    pub struct Limits: Read {
        "NanoCPUs" nano_cpus: Option<u64> [omitempty],
        "MemoryBytes" memory_bytes: Option<u64> [omitempty],
        /// A negative number means unlimited, like 0.
        "Pids" pids: Option<i64> [omitempty],
    }

    pub struct Reservations: Read {
        "NanoCPUs" nano_cpus: Option<u64>,
        "MemoryBytes" memory_bytes: Option<u64>,
    }

    pub struct NetworkAttachment: Read {
        "Target" target: String,
        "Aliases" aliases: Vec<String>,
    }

    pub struct RestartPolicy: Read {
        "Condition" condition: String,
        "Delay" delay: Option<u64> [omitempty],
        "MaxAttempts" max_attempts: Option<u32>,
        "Window" window: Option<u64> [omitempty],
    }

    pub struct Placement: Read {
        "Constraints" constraints: Option<Vec<String>> [omitempty],
        "Preferences" preferences: Option<Vec<Preference>> [omitempty],
        "MaxReplicas" max_replicas: Option<u32> [omitempty],
        "Platforms" platforms: Vec<Platform> [omitempty],
    }

    pub struct Platform: Read {
        "Architecture" architecture: String [omitempty],
        "OS" os: String [omitempty],
        /// Clients copy whole platforms from the image.
        "Variant" variant: () [omitempty ignored],
        "os.version" os_version: () [omitempty ignored],
        "os.features" os_features: () [omitempty ignored],
    }

    pub struct Preference: Read {
        "Spread" spread: Spread,
    }

    pub struct Spread: Read {
        "SpreadDescriptor" descriptor: String,
    }
}

impl TaskSpec {
    pub(crate) fn new(spec: &v1::ServiceSpec, view: View<'_>) -> Self {
        let container = spec.container.clone().unwrap_or_default();
        let networks = spec.networks.iter().map(|it| NetworkAttachment::new(it.clone(), view));
        let mut shown = ContainerSpec::new(&container, view);
        // Another client may have changed the hosts since.
        if stored_hosts(&spec.host_lines) == shown.hosts {
            shown.hosts.clone_from(&spec.host_lines);
        }
        let is_sent = |path| !view.leaves_out(spec, path);
        shown.stop_grace_period.take_if(|_| !is_sent("container.stop_grace_period"));
        let mut resources = Resources::new(&container, spec.reservations, view);
        resources.limits.take_if(|_| !is_sent("container.limits"));
        let restart = spec.restart.filter(|_| is_sent("restart")).map(RestartPolicy::new);
        let restart = restart.map(|policy| RestartPolicy {
            delay: policy.delay.filter(|_| is_sent("restart.delay")),
            window: policy.window.filter(|_| is_sent("restart.window")),
            ..policy
        });
        let placement = spec.placement.clone().filter(|_| is_sent("placement"));
        Self {
            container: Some(shown),
            resources,
            networks: Some(networks.collect()),
            log: container
                .log
                .map(|v1::LogConfig { driver, options }| Driver { name: driver, options }),
            restart,
            placement: placement.map(|it| Placement::new(it, view)),
            force_update: view.is_api().then_some(0),
            runtime: view.is_api().then_some("container").into(),
        }
    }

    /// Replaces the settings of `spec` that this object has. Returns whether the client wants new
    /// tasks in any case.
    pub(crate) fn apply(self, spec: &mut v1::ServiceSpec, report: &mut Report) -> bool {
        let Self { container, resources, networks, log, restart, placement, force_update, runtime } =
            self;
        report.only("Runtime", &runtime, "container");
        let (new, old) = (container.unwrap_or_default(), spec.container.take().unwrap_or_default());
        let parts = [
            ("container.stop_grace_period", new.stop_grace_period.is_some()),
            ("container.limits", resources.limits.is_some()),
            ("restart", restart.is_some()),
            ("restart.delay", restart.iter().all(|policy| policy.delay.is_some())),
            ("restart.window", restart.iter().all(|policy| policy.window.is_some())),
            ("placement", placement.is_some()),
        ];
        spec.unsent.extend(
            parts.iter().filter(|(_, is_sent)| !is_sent).map(|(path, _)| (*path).to_owned()),
        );
        spec.host_lines =
            Some(new.hosts.clone()).filter(|it| *it != stored_hosts(it)).unwrap_or_default();
        let mut container = report.within("ContainerSpec", |report| new.into_proto(old, report));
        container.log = report.object("LogDriver", log, log_config);
        (container.limits, spec.reservations) = resources.into_proto();
        spec.container = Some(container);
        spec.restart = report.object("RestartPolicy", restart, RestartPolicy::into_proto);
        spec.placement = report.object("Placement", placement, Placement::into_proto);
        spec.networks = networks.into_iter().flatten().map(NetworkAttachment::into_proto).collect();
        force_update > Some(0)
    }
}

fn log_config(Driver { name, options }: Driver, report: &mut Report) -> v1::LogConfig {
    let mut log = v1::LogConfig { driver: name, options };
    for (option, why) in lenient::log(&mut log) {
        let key = option.map_or_else(|| "Name".into(), |key| format!("Options.{}", shown(&key)));
        report.warn(&key, &why);
    }
    log
}

impl Resources {
    fn new(spec: &v1::ContainerSpec, reserved: Option<v1::Reservations>, view: View<'_>) -> Self {
        let v1::Limits { nano_cpus, memory_bytes, pids } = spec.limits.unwrap_or_default();
        Self {
            limits: Some(Limits {
                nano_cpus: view.sparse(nano_cpus),
                memory_bytes: view.sparse(memory_bytes),
                pids: view.sparse(pids.try_into().unwrap_or(i64::MAX)),
            }),
            reservations: reserved.map(|v1::Reservations { nano_cpus, memory_bytes }| {
                Reservations { nano_cpus: Some(nano_cpus), memory_bytes: Some(memory_bytes) }
            }),
            swap_bytes: view.own(swap_alone(spec)).flatten(),
        }
    }

    fn into_proto(self) -> (Option<v1::Limits>, Option<v1::Reservations>) {
        let Self { limits, reservations, swap_bytes: _ } = self;
        let limits = limits.map(|Limits { nano_cpus, memory_bytes, pids }| v1::Limits {
            nano_cpus: nano_cpus.unwrap_or(0),
            memory_bytes: memory_bytes.unwrap_or(0),
            pids: pids.and_then(|pids| pids.try_into().ok()).unwrap_or(0),
        });
        let reserved =
            reservations.map(|Reservations { nano_cpus, memory_bytes }| v1::Reservations {
                nano_cpus: nano_cpus.unwrap_or(0),
                memory_bytes: memory_bytes.unwrap_or(0),
            });
        (limits, reserved)
    }
}

impl NetworkAttachment {
    fn new(attachment: v1::NetworkAttachmentSpec, view: View<'_>) -> Self {
        let v1::NetworkAttachmentSpec { network, aliases } = attachment;
        let View::Api(all) = view else { return Self { target: network, aliases } };
        let found = all.iter().find(|it| it.spec.as_ref().is_some_and(|it| it.name == network));
        Self { target: found.map_or(network, |it| it.id.clone()), aliases }
    }

    pub(crate) fn into_proto(self) -> v1::NetworkAttachmentSpec {
        let Self { target, mut aliases } = self;
        // `docker stack deploy` appends the name of the service, even if the file has it.
        let mut seen = BTreeSet::new();
        aliases.retain(|alias| seen.insert(alias.clone()));
        v1::NetworkAttachmentSpec { network: target, aliases }
    }
}

impl RestartPolicy {
    fn new(policy: v1::RestartPolicy) -> Self {
        let v1::RestartPolicy { condition: _, delay, max_attempts, window } = policy;
        Self {
            condition: condition(policy.condition()).into(),
            delay: Some(nanoseconds(delay)),
            max_attempts: Some(max_attempts),
            window: Some(nanoseconds(window)),
        }
    }

    fn into_proto(self, report: &mut Report) -> v1::RestartPolicy {
        let all = [RestartCondition::Any, RestartCondition::OnFailure, RestartCondition::None];
        let conditions = all.map(|it| (condition(it), it));
        let Self { condition, delay, max_attempts, window } = self;
        v1::RestartPolicy {
            condition: report.choice("Condition", &condition, &conditions).into(),
            delay: span(delay),
            max_attempts: max_attempts.unwrap_or(0),
            window: nonzero_span(window),
        }
    }
}

/// Returns the condition in Docker's terms.
pub fn condition(condition: RestartCondition) -> &'static str {
    match condition {
        RestartCondition::Unspecified | RestartCondition::Any => "any",
        RestartCondition::OnFailure => "on-failure",
        RestartCondition::None => "none",
    }
}

impl Placement {
    fn new(placement: v1::Placement, view: View<'_>) -> Self {
        let v1::Placement { constraints, preferences, max_replicas_per_node, platforms } =
            placement;
        let platforms = platforms.iter().map(|text| {
            let (os, architecture) = text.split_once('/').unwrap_or((text, ""));
            Platform { os: os.into(), architecture: architecture.into(), ..Default::default() }
        });
        let preferences = preferences.iter().map(|text| Preference {
            spread: Spread { descriptor: text.strip_prefix("spread=").unwrap_or(text).into() },
        });
        Self {
            constraints: view.sparse(constraints),
            preferences: view.sparse(preferences.collect()),
            max_replicas: view.sparse(max_replicas_per_node),
            platforms: platforms.collect(),
        }
    }

    fn into_proto(self, report: &mut Report) -> v1::Placement {
        let Self { constraints, preferences, max_replicas, platforms } = self;
        let preferences =
            report.list("Preferences", preferences.unwrap_or_default(), |it, report| {
                let Preference { spread: Spread { descriptor } } = it;
                lenient::spread(&descriptor).map_err(|why| report.warn("Spread", &why)).ok()
            });
        v1::Placement {
            constraints: constraints.unwrap_or_default(),
            preferences: preferences.into_iter().flatten().collect(),
            max_replicas_per_node: max_replicas.unwrap_or(0),
            platforms: platforms
                .iter()
                .map(|it| format!("{}/{}", it.os, it.architecture))
                .collect(),
        }
    }
}
