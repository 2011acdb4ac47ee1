//! The keys under `deploy`.

use weft_compose::{Node, Result};
use weft_docker_types::{lenient, values};
use weft_proto::v1::{self, service_mode};

use super::{Converter, container, duration, number};

impl Converter<'_> {
    pub(super) fn deploy_key(
        &mut self,
        spec: &mut v1::ServiceSpec,
        key: &str,
        node: &Node,
    ) -> Result<()> {
        match key {
            "mode" | "replicas" | "labels" | "resources" => {}
            "endpoint_mode" => spec.set_endpoint_mode(word(
                node.text(),
                "ENDPOINT_MODE",
                v1::EndpointMode::from_str_name,
            )),
            "placement" => spec.placement = Some(self.placement(node)?),
            "restart_policy" => spec.restart = Some(restart_policy(node)?),
            "update_config" => spec.update = Some(update_config(node)?),
            "rollback_config" => spec.rollback = Some(update_config(node)?),
            _ => return Err(node.diagnostic("not supported")),
        }
        Ok(())
    }

    fn placement(&mut self, node: &Node) -> Result<v1::Placement> {
        let mut preferences = Vec::new();
        for preference in node.items_of("preferences") {
            match lenient::spread(preference.require("spread")?.text()) {
                Ok(spread) => preferences.push(spread),
                Err(why) => self.ignore(preference, why),
            }
        }
        let constraints = node.get("constraints").map(|all| all.parse_items(values::constraint));
        Ok(v1::Placement {
            constraints: constraints.transpose()?.unwrap_or_default(),
            max_replicas_per_node: node.parse_key("max_replicas_per_node", number)?.unwrap_or(0),
            preferences,
            platforms: Vec::new(),
        })
    }
}

/// Converts a word that the schema has checked, or none, to a value of an enum of the API.
fn word<T: Default>(text: &str, prefix: &str, from_name: fn(&str) -> Option<T>) -> T {
    from_name(&format!("{prefix}_{}", text.to_uppercase().replace('-', "_"))).unwrap_or_default()
}

pub(super) fn mode(deploy: &Node, count: Option<&Node>) -> Result<v1::ServiceMode> {
    use service_mode::{Global, GlobalJob, Mode, Replicated, ReplicatedJob};
    let replicas = count.map_or(Ok(1), |count| count.parse(values::replicas))?;
    let mode = match (deploy.text_of("mode"), count) {
        ("global" | "global-job", Some(count)) => {
            return Err(count.diagnostic("a global service has one task on each node"));
        }
        ("global", None) => Mode::Global(Global {}),
        ("global-job", None) => Mode::GlobalJob(GlobalJob {}),
        ("replicated-job", _) => {
            Mode::ReplicatedJob(ReplicatedJob { total_completions: replicas, max_concurrent: 0 })
        }
        _ => Mode::Replicated(Replicated { replicas }),
    };
    Ok(v1::ServiceMode { mode: Some(mode) })
}

pub(super) fn max_concurrent(spec: &mut v1::ServiceSpec, node: &Node) -> Result<()> {
    let Some(service_mode::Mode::ReplicatedJob(job)) =
        spec.mode.as_mut().and_then(|it| it.mode.as_mut())
    else {
        return Err(node.diagnostic("requires `mode: replicated-job` under `deploy`"));
    };
    job.max_concurrent = node.parse(values::replicas)?;
    Ok(())
}

pub(super) fn resources(spec: &mut v1::ServiceSpec, node: &Node) -> Result<()> {
    let container = spec.container.get_or_insert_default();
    for (key, limit) in node.entries_of("limits") {
        container::limit(container.limits.get_or_insert_default(), key, limit)?;
    }
    if let Some(node) = node.get("reservations") {
        spec.reservations = Some(v1::Reservations {
            memory_bytes: node.parse_key("memory", values::bytes)?.unwrap_or(0),
            nano_cpus: node.parse_key("cpus", values::nano_cpus)?.unwrap_or(0),
        });
        container.gpus.extend(container::gpus(node.items_of("devices"))?);
    }
    Ok(())
}

/// Converts the `restart` of a container, which `restart_policy` replaces.
pub(super) fn restart(node: &Node) -> Result<v1::RestartPolicy> {
    let text = node.parse(values::run::restart)?;
    let (when, attempts) = text.split_once(':').unwrap_or((&text, ""));
    let condition = match when {
        "no" => v1::RestartCondition::None,
        "on-failure" => v1::RestartCondition::OnFailure,
        _ => v1::RestartCondition::Any,
    };
    let max_attempts = attempts.parse().unwrap_or(0);
    Ok(v1::RestartPolicy { condition: condition.into(), max_attempts, ..Default::default() })
}

fn restart_policy(node: &Node) -> Result<v1::RestartPolicy> {
    let condition = node.text_of("condition");
    Ok(v1::RestartPolicy {
        condition: word(condition, "RESTART_CONDITION", v1::RestartCondition::from_str_name).into(),
        delay: node.parse_key("delay", duration)?,
        max_attempts: node.parse_key("max_attempts", number)?.unwrap_or(0),
        window: node.parse_key("window", duration)?,
    })
}

fn update_config(node: &Node) -> Result<v1::UpdateConfig> {
    let (order, action) = (node.text_of("order"), node.text_of("failure_action"));
    Ok(v1::UpdateConfig {
        parallelism: node.parse_key("parallelism", number)?.or(Some(1)),
        delay: node.parse_key("delay", duration)?,
        order: word(order, "UPDATE_ORDER", v1::UpdateOrder::from_str_name).into(),
        failure_action: word(action, "FAILURE_ACTION", v1::FailureAction::from_str_name).into(),
        monitor: node.parse_key("monitor", duration)?,
        max_failure_ratio: node.parse_key("max_failure_ratio", number)?.unwrap_or(0.0),
    })
}
