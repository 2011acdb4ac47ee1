//! Bodies of `/services/create` and `/services/ID/update`.

use std::collections::BTreeSet;

use weft_docker_types::{lenient, text::escape::shown};
use weft_proto::v1::{
    self, EndpointMode, FailureAction, RestartCondition, UpdateOrder,
    service_mode::{self, Mode},
};

use super::task;
use crate::fields::Fields;

/// Replaces all settings that Docker's spec has; those that only Weft has stay. Returns whether the
/// client wants new tasks in any case.
pub fn read(body: &mut Fields<'_>, spec: &mut v1::ServiceSpec) -> bool {
    let name = body.text("Name");
    if !name.is_empty() {
        spec.name = name;
    }
    spec.labels = body.get("Labels");
    spec.mode = Some(v1::ServiceMode { mode: Some(body.within("Mode", mode)) });
    spec.update = body.object("UpdateConfig", update_config);
    spec.rollback = body.object("RollbackConfig", update_config);
    body.within("EndpointSpec", |endpoint| {
        let modes = [("vip", EndpointMode::Vip), ("dnsrr", EndpointMode::Dnsrr)];
        spec.endpoint_mode = endpoint.choice("Mode", &modes);
        let mut before = std::mem::take(&mut spec.ports);
        spec.ports = endpoint.list("Ports", |fields| port(fields, &mut before));
    });
    let force = body.within("TaskTemplate", |fields| template(fields, spec));
    // The place of the networks before version 1.25.
    let networks = body.list("Networks", network);
    if spec.networks.is_empty() {
        spec.networks = networks;
    }
    force
}

fn template(fields: &mut Fields<'_>, spec: &mut v1::ServiceSpec) -> bool {
    fields.only("Runtime", "container");
    let container = spec.container.get_or_insert_default();
    fields.within("ContainerSpec", |fields| task::container(fields, container));
    container.log = fields.object("LogDriver", log);
    fields.within("Resources", |resources| {
        container.limits = resources.object("Limits", |limits| v1::Limits {
            memory_bytes: limits.get("MemoryBytes"),
            nano_cpus: limits.get("NanoCPUs"),
            pids: limits.limit("Pids"),
        });
        spec.reservations = resources.object("Reservations", |reserved| v1::Reservations {
            memory_bytes: reserved.get("MemoryBytes"),
            nano_cpus: reserved.get("NanoCPUs"),
        });
    });
    spec.restart = fields.object("RestartPolicy", restart_policy);
    spec.placement = fields.object("Placement", placement);
    spec.networks = fields.list("Networks", network);
    // Clients add 1 to the counter, which is always shown as 0.
    fields.get::<u64>("ForceUpdate") > 0
}

fn log(fields: &mut Fields<'_>) -> v1::LogConfig {
    let mut log = v1::LogConfig { driver: fields.text("Name"), options: fields.get("Options") };
    for (option, why) in lenient::log(&mut log) {
        let key = option.map_or_else(|| "Name".into(), |key| format!("Options.{}", shown(&key)));
        fields.warn(&key, &why);
    }
    log
}

fn mode(modes: &mut Fields<'_>) -> Mode {
    let replicated = |replicas| Mode::Replicated(service_mode::Replicated { replicas });
    let given = [
        modes.object("Replicated", |mode| replicated(mode.optional("Replicas").unwrap_or(1))),
        modes.object("Global", |_| Mode::Global(service_mode::Global {})),
        modes.object("GlobalJob", |_| Mode::GlobalJob(service_mode::GlobalJob {})),
        modes.object("ReplicatedJob", |job| {
            let max_concurrent = job.optional("MaxConcurrent").unwrap_or(1);
            let total_completions = job.optional("TotalCompletions").unwrap_or(max_concurrent);
            Mode::ReplicatedJob(service_mode::ReplicatedJob { total_completions, max_concurrent })
        }),
    ];
    // A mode has a meaning even without fields.
    for other in modes.keys() {
        modes.refuse(&other, "not a mode");
    }
    if given.iter().flatten().count() > 1 {
        modes.refuse("*", "a service has only one mode");
    }
    given.into_iter().flatten().next().unwrap_or(replicated(1))
}

fn network(fields: &mut Fields<'_>) -> v1::NetworkAttachmentSpec {
    let mut aliases = fields.words("Aliases");
    // `docker stack deploy` appends the name of the service, even if the file has it.
    let mut seen = BTreeSet::new();
    aliases.retain(|alias| seen.insert(alias.clone()));
    v1::NetworkAttachmentSpec { network: fields.text("Target"), aliases }
}

fn restart_policy(fields: &mut Fields<'_>) -> v1::RestartPolicy {
    let conditions = [
        ("any", RestartCondition::Any),
        ("on-failure", RestartCondition::OnFailure),
        ("none", RestartCondition::None),
    ];
    v1::RestartPolicy {
        condition: fields.choice("Condition", &conditions),
        delay: fields.duration("Delay"),
        max_attempts: fields.get("MaxAttempts"),
        window: fields.nonzero_duration("Window"),
    }
}

fn placement(fields: &mut Fields<'_>) -> v1::Placement {
    // Clients copy these from the image, which the manager looks up itself.
    fields.skip(&["Platforms"]);
    v1::Placement {
        constraints: fields.words("Constraints"),
        max_replicas_per_node: fields.get("MaxReplicas"),
        preferences: fields.list("Preferences", preference).into_iter().flatten().collect(),
    }
}

fn preference(fields: &mut Fields<'_>) -> Option<String> {
    let descriptor = fields.within("Spread", |spread| spread.text("SpreadDescriptor"));
    lenient::spread(&descriptor).map_err(|why| fields.warn("Spread", &why)).ok()
}

fn update_config(fields: &mut Fields<'_>) -> v1::UpdateConfig {
    let orders = [("stop-first", UpdateOrder::StopFirst), ("start-first", UpdateOrder::StartFirst)];
    let actions = [
        ("pause", FailureAction::Pause),
        ("continue", FailureAction::Continue),
        ("rollback", FailureAction::Rollback),
    ];
    v1::UpdateConfig {
        parallelism: Some(fields.get("Parallelism")),
        delay: fields.duration("Delay"),
        order: fields.choice("Order", &orders),
        failure_action: fields.choice("FailureAction", &actions),
        monitor: fields.nonzero_duration("Monitor"),
        max_failure_ratio: fields.get("MaxFailureRatio"),
    }
}

/// Reads a port. It inherits Weft's own settings from its entry in `before`: a port that is bound to
/// one address must not become public.
fn port(fields: &mut Fields<'_>, before: &mut Vec<v1::ServicePort>) -> v1::ServicePort {
    let modes = [("ingress", v1::PublishMode::Ingress), ("host", v1::PublishMode::Host)];
    let protocol =
        fields.parsed("Protocol", |word| Ok(word.to_ascii_lowercase())).unwrap_or("tcp".into());
    let (target_port, published_port) = (fields.get("TargetPort"), fields.get("PublishedPort"));
    let same = before.iter().position(|old| {
        (&old.protocol, old.target_port, old.published_port)
            == (&protocol, target_port, published_port)
    });
    v1::ServicePort {
        protocol,
        target_port,
        published_port,
        mode: fields.choice("PublishMode", &modes),
        name: fields.text("Name"),
        ..same.map(|index| before.remove(index)).unwrap_or_default()
    }
}
