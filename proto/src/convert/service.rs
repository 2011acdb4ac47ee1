//! Conversion of services.

use std::collections::BTreeSet;

use prost_types::FieldMask;
use weft_model::{
    NetworkId, Service, State,
    spec::{
        DefaultNetwork, EndpointMode, Field, Invalid, Limits, Mode, NetworkUse, Placement,
        Reservations, RestartCondition, RestartPolicy, STOP_GRACE, ServiceSpec, UpdateConfig,
    },
};

use super::update::{ROLLBACK, UPDATE, ppm, update, update_of, update_status};
pub use super::update::{parallelism, ratio};
use super::{container, network, port, schedule, seen, unused_log, value};
use crate::v1;

/// Name of the node's own network.
const HOST: &str = "host";
/// Name that stands for no network at all.
const NONE: &str = "none";
/// Prefix of the only supported placement preference.
const SPREAD: &str = "spread=node.labels.";

/// Converts a spec to its message, with the IDs of its networks.
pub fn spec(spec: &ServiceSpec) -> v1::ServiceSpec {
    let ServiceSpec {
        name,
        labels,
        container,
        mode,
        schedule,
        networks,
        endpoint_mode,
        ports,
        routes,
        drain_timeout,
        named_ports,
        prefer_near,
        rules,
        restart,
        placement,
        reservations,
        rollback,
        update,
        max_errors_ppm,
        job_timeout,
        primary_check,
        primary_alias,
        member_of,
        readiness,
        in_project,
        default_network,
        unused_log,
        host_lines,
        unsent,
        rivals: _,
        // Credentials are never returned.
        registry_auth: _,
        // Only the managers use these.
        force_update: _,
        recreated: _,
        deployed: _,
    } = spec;
    let only = |name: &str| {
        vec![v1::NetworkAttachmentSpec { network: name.to_owned(), aliases: Vec::new() }]
    };
    v1::ServiceSpec {
        name: name.clone(),
        labels: labels.clone(),
        container: Some(unused_log::with(container::spec(container), unused_log)),
        registry_credentials: None,
        mode: Some(self::mode(*mode)),
        schedule: schedule.clone().map(schedule::spec),
        networks: match container.host_network {
            true => only(HOST),
            false if *default_network == DefaultNetwork::Declined => only(NONE),
            false => networks.iter().map(usage).collect(),
        },
        endpoint_mode: self::endpoint_mode(*endpoint_mode).into(),
        ports: ports.iter().map(port::spec).collect(),
        routes: routes.iter().map(super::route::spec).collect(),
        drain_timeout: drain_timeout.map(value::duration),
        named_ports: named_ports.iter().map(port::named).collect(),
        prefer_near: prefer_near.as_ref().map(ToString::to_string).unwrap_or_default(),
        host_lines: host_lines.clone(),
        unsent: unsent.clone(),
        restart: Some(self::restart(restart)),
        placement: Some(self::placement(placement)),
        reservations: self::reservations(*reservations),
        rollback: rollback.as_ref().map(self::update),
        update: Some(self::update(update)),
        rules: super::rules::rules(rules),
        max_error_ratio: max_errors_ppm.map(ratio),
        job_timeout: job_timeout.map(value::duration),
        primary_check: primary_check.iter().flat_map(|test| test.words()).collect(),
        primary_alias: primary_alias.clone(),
        member_of: member_of.clone(),
        readiness: (readiness != in_project).then_some(*readiness),
        in_project: *in_project,
    }
}

/// Returns those of the paths in [`ServiceSpec::unsent`] whose fields have their default values.
pub fn still_unsent(spec: &ServiceSpec, paths: &[String]) -> Vec<String> {
    let (mut all, restart) = (defaults(spec).paths, RestartPolicy::default());
    all.extend((spec.restart.delay == restart.delay).then(|| "restart.delay".to_owned()));
    all.extend((spec.restart.window == restart.window).then(|| "restart.window".to_owned()));
    all.retain(|path| paths.contains(path));
    all
}

/// Returns the paths of the fields of [`spec`] that have their default values.
fn defaults(spec: &ServiceSpec) -> FieldMask {
    let container = &spec.container;
    let fields = [
        ("endpoint_mode", spec.endpoint_mode == EndpointMode::default()),
        ("restart", spec.restart == RestartPolicy::default()),
        ("placement", spec.placement == Placement::default()),
        ("update", spec.update == UpdateConfig::default()),
        ("container.stop_grace_period", container.stop_grace == STOP_GRACE),
        ("container.limits", container.limits == Limits::default()),
    ];
    let paths = fields.into_iter().filter(|(_, is_default)| *is_default);
    FieldMask { paths: paths.map(|(path, _)| path.to_owned()).collect() }
}

/// Parses a spec from its message. `resolve` finds a network by name, ID or prefix.
///
/// # Errors
/// The first field that cannot be parsed, or the error of `resolve`.
pub fn spec_of<E: From<Invalid>>(
    wire: &v1::ServiceSpec,
    mut resolve: impl FnMut(&str) -> Result<NetworkId, E>,
) -> Result<ServiceSpec, E> {
    let v1::ServiceSpec {
        name,
        labels,
        container,
        mode,
        schedule,
        networks: attachments,
        endpoint_mode,
        ports,
        routes,
        drain_timeout,
        named_ports,
        prefer_near,
        rules,
        restart,
        placement,
        reservations,
        rollback,
        update,
        host_lines,
        unsent,
        max_error_ratio,
        job_timeout,
        primary_check,
        primary_alias,
        member_of,
        readiness,
        in_project,
        // `auth_of` reads these.
        registry_credentials: _,
    } = wire;
    let container = container.as_ref();
    let container =
        container.ok_or_else(|| Invalid::new(Field::Image, "", "an image is required"))?;
    let mut container = container::spec_of(&unused_log::without(container))?;
    container.image_pin = super::pin::pin_of(wire).filter(|_| container.by_name);
    if container.hostname.contains("{{") {
        container.hostname_template = std::mem::take(&mut container.hostname);
    }
    container.host_network = is_on_host(attachments)?;
    if let Some(given) = &wire.container {
        let parse = |text: &String| {
            text.parse().map_err(|_| Invalid::new(Field::Ip, text, "is no IP address"))
        };
        container.addresses = given.addresses.iter().map(parse).collect::<Result<_, _>>()?;
        container.network_of.clone_from(&given.network_of);
    }
    let mut networks = Vec::new();
    let mut default_network = DefaultNetwork::Unset;
    for v1::NetworkAttachmentSpec { network, aliases } in attachments {
        if network == NONE {
            default_network = DefaultNetwork::Declined;
        } else if network != HOST {
            networks.push(NetworkUse { network: resolve(network)?, aliases: aliases.clone() });
        }
    }
    Ok(ServiceSpec {
        name: name.clone(),
        labels: labels.clone(),
        registry_auth: super::pin::auth_of(wire),
        container,
        mode: mode_of(mode.as_ref()),
        schedule: schedule.as_ref().map(schedule::spec_of),
        networks,
        endpoint_mode: endpoint_mode_of(*endpoint_mode)?,
        ports: ports.iter().map(port::spec_of).collect::<Result<_, _>>()?,
        routes: super::route::specs_of(routes)?,
        drain_timeout: value::span(Field::DrainTimeout, drain_timeout.as_ref())?,
        named_ports: named_ports.iter().map(port::named_of).collect::<Result<_, _>>()?,
        prefer_near: (!prefer_near.is_empty()).then(|| prefer_near.parse()).transpose()?,
        restart: restart_of(restart.as_ref())?,
        placement: placement_of(placement.as_ref())?,
        reservations: reservations_of(reservations.unwrap_or_default()),
        rollback: rollback.map(|wire| update_of(ROLLBACK, Some(&wire))).transpose()?,
        update: update_of(UPDATE, update.as_ref())?,
        rules: super::rules::rules_of(rules.as_ref())?,
        max_errors_ppm: max_error_ratio.map(|it| ppm(Field::MaxErrorRatio, it)).transpose()?,
        job_timeout: value::span(Field::JobTimeout, job_timeout.as_ref())?
            .filter(|span| !span.is_zero()),
        readiness: readiness.unwrap_or(*in_project),
        primary_check: container::primary_check_of(primary_check)?,
        primary_alias: primary_alias.clone(),
        member_of: member_of.clone(),
        in_project: *in_project,
        default_network,
        force_update: 0,
        recreated: 0,
        unused_log: unused_log::of(wire),
        host_lines: host_lines.clone(),
        unsent: unsent.clone(),
        rivals: Default::default(),
        deployed: Default::default(),
    })
}

/// Returns whether the tasks use the network namespace of their nodes.
fn is_on_host(networks: &[v1::NetworkAttachmentSpec]) -> Result<bool, Invalid> {
    let Some(host) = networks.iter().find(|usage| usage.network == HOST) else { return Ok(false) };
    if networks.len() > 1 {
        let reason = "cannot be combined with another network";
        return Err(Invalid::new(Field::Network, HOST, reason));
    }
    if let Some(alias) = host.aliases.first() {
        return Err(Invalid::new(Field::ServiceAlias, alias, "the host's network has no names"));
    }
    Ok(true)
}

fn usage(NetworkUse { network, aliases }: &NetworkUse) -> v1::NetworkAttachmentSpec {
    v1::NetworkAttachmentSpec { network: network.to_string(), aliases: aliases.clone() }
}

fn mode(mode: Mode) -> v1::ServiceMode {
    use v1::service_mode::{Global, GlobalJob, Mode as Wire, Replicated, ReplicatedJob};
    let mode = match mode {
        Mode::Replicated { replicas } => Wire::Replicated(Replicated { replicas }),
        Mode::Global => Wire::Global(Global {}),
        Mode::ReplicatedJob { completions, max_concurrent } => {
            Wire::ReplicatedJob(ReplicatedJob { total_completions: completions, max_concurrent })
        }
        Mode::GlobalJob => Wire::GlobalJob(GlobalJob {}),
    };
    v1::ServiceMode { mode: Some(mode) }
}

/// Parses the mode; the default is one replica, as in Docker.
fn mode_of(wire: Option<&v1::ServiceMode>) -> Mode {
    use v1::service_mode::Mode as Wire;
    match wire.and_then(|wire| wire.mode.as_ref()) {
        Some(Wire::Replicated(replicated)) => Mode::Replicated { replicas: replicated.replicas },
        Some(Wire::Global(_)) => Mode::Global,
        Some(Wire::ReplicatedJob(job)) => Mode::ReplicatedJob {
            completions: job.total_completions,
            max_concurrent: job.max_concurrent,
        },
        Some(Wire::GlobalJob(_)) => Mode::GlobalJob,
        None => Mode::Replicated { replicas: 1 },
    }
}

fn endpoint_mode(mode: EndpointMode) -> v1::EndpointMode {
    match mode {
        EndpointMode::Vip => v1::EndpointMode::Vip,
        EndpointMode::Dnsrr => v1::EndpointMode::Dnsrr,
    }
}

fn endpoint_mode_of(wire: i32) -> Result<EndpointMode, Invalid> {
    match v1::EndpointMode::try_from(wire) {
        Ok(v1::EndpointMode::Unspecified | v1::EndpointMode::Vip) => Ok(EndpointMode::Vip),
        Ok(v1::EndpointMode::Dnsrr) => Ok(EndpointMode::Dnsrr),
        Err(_) => Err(Invalid::new(Field::EndpointMode, wire, "must be vip or dnsrr")),
    }
}

fn restart(policy: &RestartPolicy) -> v1::RestartPolicy {
    let RestartPolicy { condition, delay, max_attempts, window } = *policy;
    let condition = match condition {
        RestartCondition::Any => v1::RestartCondition::Any,
        RestartCondition::OnFailure => v1::RestartCondition::OnFailure,
        RestartCondition::None => v1::RestartCondition::None,
    };
    v1::RestartPolicy {
        condition: condition.into(),
        delay: Some(value::duration(delay)),
        max_attempts,
        window: (!window.is_zero()).then(|| value::duration(window)),
    }
}

fn restart_of(wire: Option<&v1::RestartPolicy>) -> Result<RestartPolicy, Invalid> {
    let default = RestartPolicy::default();
    let Some(wire) = wire else { return Ok(default) };
    let v1::RestartPolicy { condition, delay, max_attempts, window } = *wire;
    let window = value::span(Field::RestartWindow, window.as_ref())?.unwrap_or_default();
    let condition = match v1::RestartCondition::try_from(condition) {
        Ok(v1::RestartCondition::Unspecified) => default.condition,
        Ok(v1::RestartCondition::Any) => RestartCondition::Any,
        Ok(v1::RestartCondition::OnFailure) => RestartCondition::OnFailure,
        Ok(v1::RestartCondition::None) => RestartCondition::None,
        Err(_) => {
            let reason = "must be any, on-failure or none";
            return Err(Invalid::new(Field::RestartCondition, condition, reason));
        }
    };
    let delay = value::span(Field::RestartDelay, delay.as_ref())?.unwrap_or(default.delay);
    Ok(RestartPolicy { condition, delay, max_attempts, window })
}

fn reservations(reserved: Reservations) -> Option<v1::Reservations> {
    let Reservations { memory, nano_cpus } = reserved;
    let wire = v1::Reservations { memory_bytes: memory, nano_cpus };
    (reserved != Reservations::default()).then_some(wire)
}

fn reservations_of(wire: v1::Reservations) -> Reservations {
    let v1::Reservations { memory_bytes, nano_cpus } = wire;
    Reservations { memory: memory_bytes, nano_cpus }
}

fn placement(placement: &Placement) -> v1::Placement {
    let Placement { constraints, max_replicas_per_node, spread, platforms } = placement.clone();
    v1::Placement {
        constraints: constraints.iter().map(ToString::to_string).collect(),
        max_replicas_per_node,
        platforms,
        preferences: spread.iter().map(|label| format!("{SPREAD}{label}")).collect(),
    }
}

fn placement_of(wire: Option<&v1::Placement>) -> Result<Placement, Invalid> {
    let Some(wire) = wire else { return Ok(Placement::default()) };
    let v1::Placement { constraints, max_replicas_per_node, preferences, platforms } = wire.clone();
    let constraints = constraints.iter().map(|text| text.parse());
    let spread = preferences.iter().map(|text| {
        let label = text.strip_prefix(SPREAD).filter(|label| !label.is_empty());
        label.map(str::to_owned).ok_or_else(|| {
            Invalid::new(Field::PlacementPref, text, "must be spread=node.labels.KEY")
        })
    });
    Ok(Placement {
        constraints: constraints.collect::<Result<_, _>>()?,
        max_replicas_per_node,
        platforms,
        spread: spread.collect::<Result<_, _>>()?,
    })
}

/// Converts a service to its message, with the number of its running tasks.
pub fn service(state: &State, service: &Service) -> v1::Service {
    let running = seen::serving_slots(state, service);
    let tasks = || state.tasks_of(service.id);
    let completed = tasks().filter(|task| service.is_completed_by(task)).count();
    let desired = match service.spec.mode {
        _ if service.stopped => 0,
        Mode::Replicated { replicas } | Mode::ReplicatedJob { completions: replicas, .. } => {
            replicas as usize
        }
        Mode::Global => seen::global_slots(state, service),
        Mode::GlobalJob => {
            let current = tasks().filter(|task| task.spec_version == service.spec_version);
            current.map(|task| task.slot).collect::<BTreeSet<_>>().len()
        }
    };
    let vips = service.vips.iter().map(|(id, addresses)| v1::VirtualIp {
        network_id: id.to_string(),
        addresses: state
            .network(*id)
            .map(|network| network::with_prefixes(network, addresses))
            .unwrap_or_default(),
    });
    v1::Service {
        id: service.id.to_string(),
        meta: Some(value::meta(&service.meta)),
        spec: Some(spec(&service.spec)),
        previous_spec: service.rollback_target().map(spec),
        virtual_ips: vips.collect(),
        ports: service.spec.ports.iter().map(port::port).collect(),
        update_status: service.update.as_ref().map(update_status),
        running_tasks: u32::try_from(running).unwrap_or(u32::MAX),
        desired_tasks: u32::try_from(desired).unwrap_or(u32::MAX),
        completed_tasks: u32::try_from(completed).unwrap_or(u32::MAX),
        runs: schedule::runs(service),
        rebalancing: !service.rebalance.is_empty(),
        stopped: service.stopped,
        next_image: service.next_image.clone().map(|pin| v1::ImagePin {
            image: service.spec.container.image.clone(),
            digest: pin.digest,
            platforms: pin.platforms,
        }),
        spec_version: service.spec_version,
        stuck: None,
        hazards: state
            .hazards(service)
            .into_iter()
            .map(|(reason, hint)| v1::Stuck { reason, hint, ..Default::default() })
            .collect(),
        warnings: port::conflicts(&service.spec.ports, state.nodes().map(|node| &**node)),
        notices: Vec::new(),
        defaults: Some(defaults(&service.spec)),
    }
}

#[cfg(test)]
mod tests {
    use super::{super::mask::merge, *};
    use proptest::prelude::*;
    use std::time::Duration;
    use weft_model::spec::ContainerSpec;

    fn any_use() -> impl Strategy<Value = NetworkUse> {
        (any::<[u8; 32]>(), prop::collection::vec("[a-z]{1,8}", 0..3))
            .prop_map(|(id, aliases)| NetworkUse { network: NetworkId::from_bytes(id), aliases })
    }

    fn any_update() -> impl Strategy<Value = UpdateConfig> {
        use weft_model::spec::{FailureAction as F, UpdateOrder as O};
        (
            any::<u32>(),
            0..10_u64.pow(12),
            prop::sample::select(vec![O::StopFirst, O::StartFirst]),
            prop::sample::select(vec![F::Pause, F::Continue, F::Rollback]),
        )
            .prop_map(|(parallelism, nanos, order, failure_action)| UpdateConfig {
                parallelism,
                delay: Duration::from_nanos(nanos),
                order,
                failure_action,
                pause_is_stated: false,
                monitor: Some(Duration::from_nanos(nanos + 1)),
                max_failures_ppm: parallelism % UpdateConfig::ALL_SLOTS,
            })
    }

    fn any_restart() -> impl Strategy<Value = RestartPolicy> {
        use RestartCondition as C;
        (prop::sample::select(vec![C::Any, C::OnFailure, C::None]), 0..10_u64.pow(12), any::<u32>())
            .prop_map(|(condition, nanos, max_attempts)| RestartPolicy {
                condition,
                delay: Duration::from_nanos(nanos),
                max_attempts,
                window: Duration::from_nanos(nanos / 2),
            })
    }

    fn any_placement() -> impl Strategy<Value = Placement> {
        let constraints = vec!["node.role==manager", "node.labels.Zone!=b", "node.ip==10.0.0.0/8"];
        (
            prop::sample::subsequence(constraints, 0..3),
            any::<u32>(),
            prop::collection::vec("[a-z]{1,8}", 0..3),
        )
            .prop_map(|(constraints, max_replicas_per_node, spread)| Placement {
                constraints: constraints.iter().map(|text| text.parse().unwrap()).collect(),
                max_replicas_per_node,
                spread,
                platforms: vec!["linux/".into()],
            })
    }

    proptest! {
        #[test]
        fn spec_is_preserved(
            mode in prop_oneof![
                any::<u32>().prop_map(|replicas| Mode::Replicated { replicas }),
                Just(Mode::Global),
                Just(Mode::ReplicatedJob { completions: 5, max_concurrent: 2 }),
                Just(Mode::GlobalJob),
            ],
            dnsrr in any::<bool>(),
            networks in prop::collection::vec(any_use(), 0..3),
            restart in any_restart(),
            placement in any_placement(),
            update in any_update(),
        ) {
            let endpoint_mode = if dnsrr { EndpointMode::Dnsrr } else { EndpointMode::Vip };
            let given = ServiceSpec {
                mode, networks, endpoint_mode, restart, placement, update,
                rollback: dnsrr.then_some(update),
                reservations: Reservations { memory: 1, nano_cpus: 2 },
                ..ServiceSpec::replicated("web", 1, ContainerSpec::new("app", &[]))
            };
            let parse = |text: &str| {
                text.parse().map_err(|_| Invalid::new(Field::Network, text, "not an ID"))
            };
            prop_assert_eq!(spec_of(&spec(&given), parse), Ok(given));
        }
    }

    #[test]
    fn clearing_the_defaults_restores_the_given_spec() {
        let container = Some(v1::ContainerSpec { image: "i".into(), ..Default::default() });
        let mut given = v1::ServiceSpec { name: "w".into(), container, ..Default::default() };
        let none = |text: &str| Err(Invalid::new(Field::Network, text, "not an ID"));
        let read = spec_of(&given, none).unwrap();
        let shown = spec(&read);
        assert_eq!(shown.update.unwrap().parallelism, Some(1));
        let cleared = merge("ServiceSpec", &shown, &v1::ServiceSpec::default(), &defaults(&read));
        given.mode = Some(mode(Mode::Replicated { replicas: 1 }));
        assert_eq!(cleared.unwrap(), given);

        let mut read = |update: v1::UpdateConfig| {
            given.update = Some(update);
            spec_of(&given, none).unwrap().update.parallelism
        };
        let delay = Some(value::duration(Duration::from_secs(5)));
        let only_delay = v1::UpdateConfig { delay, ..Default::default() };
        let with_both = v1::UpdateConfig { order: 1, failure_action: 1, ..only_delay };
        let explicit = v1::UpdateConfig { parallelism: Some(0), ..only_delay };
        assert_eq!([only_delay, with_both, explicit].map(&mut read), [1, 0, 0]);
    }

    #[test]
    fn host_network_and_hostname_template_are_preserved() {
        let mut wire = spec(&ServiceSpec::replicated("w", 1, ContainerSpec::new("i", &[])));
        wire.networks =
            vec![v1::NetworkAttachmentSpec { network: "host".into(), ..Default::default() }];
        wire.container.as_mut().unwrap().hostname = "{{.Node.Hostname}}".into();
        let none = |text: &str| Err(Invalid::new(Field::Network, text, "not an ID"));
        let read = spec_of(&wire, none).unwrap();
        assert!(read.container.host_network && read.networks.is_empty());
        assert_eq!(read.container.hostname, "");
        assert_eq!(spec(&read), wire);
    }

    #[test]
    fn parse_error_names_the_field() {
        let network = |name: &str, alias: &str| v1::NetworkAttachmentSpec {
            network: name.to_owned(),
            aliases: (!alias.is_empty()).then(|| alias.to_owned()).into_iter().collect(),
        };
        for (networks, field) in [
            (vec![network("host", ""), network("shop", "")], Field::Network),
            (vec![network("host", "www")], Field::ServiceAlias),
        ] {
            let mut wire = spec(&ServiceSpec::replicated("w", 1, ContainerSpec::new("i", &[])));
            wire.networks = networks;
            let none = |_: &str| Err(Invalid::new(Field::Network, "", ""));
            assert_eq!(spec_of(&wire, none).unwrap_err().field, field);
        }
        let cases: [(Field, fn(&mut v1::ServiceSpec)); 6] = [
            (Field::Image, |s| s.container = None),
            (Field::EndpointMode, |s| s.endpoint_mode = 7),
            (Field::RestartCondition, |s| s.restart.get_or_insert_default().condition = 9),
            (Field::UpdateOrder, |s| s.update.get_or_insert_default().order = 9),
            (Field::PlacementPref, |s| {
                s.placement.get_or_insert_default().preferences = vec!["spread=node.id".into()];
            }),
            (Field::Constraint, |s| {
                s.placement.get_or_insert_default().constraints = vec!["x".into()]
            }),
        ];
        for (field, spoil) in cases {
            let mut wire = spec(&ServiceSpec::replicated("w", 1, ContainerSpec::new("i", &[])));
            spoil(&mut wire);
            let none = |_: &str| Err(Invalid::new(Field::Network, "", ""));
            assert_eq!(spec_of(&wire, none).unwrap_err().field, field);
        }
    }
}
