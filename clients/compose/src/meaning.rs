//! Rewrites the keys that only Compose has into those of a stack with the same meaning.

use std::collections::BTreeSet;

use crate::node::{Diagnostic, Node, Result, Value};

pub(crate) fn rewrite(root: &mut Node, warnings: &mut Vec<Diagnostic>) -> Result<()> {
    let (file, steps) = (root.clone(), steps(root));
    for network in root.get_mut("networks").map(Node::children_mut).unwrap_or_default() {
        leave_bridge(network);
    }
    for (key, _) in file.entries_of("services") {
        let service = descend(root, &["services", key]);
        keep_last_mounts(service);
        restart(service, steps.contains(key));
        network_mode(root, key, warnings)?;
    }
    for (key, service) in file.entries_of("services") {
        warn_of_leniency(&file, key, service, warnings);
        service.get("container_name").inspect(|name| add_alias(root, key, name));
        for link in service.items_of("links") {
            let (other, alias) = link.text().split_once(':').unwrap_or((link.text(), link.text()));
            require_service(&file, other, link)?;
            add_alias(root, other, &link.with_text(alias));
            descend(root, &["services", key, "depends_on", other]);
        }
        let service = descend(root, &["services", key]);
        service.remove("container_name");
        service.remove("links");
    }
    Ok(())
}

/// Warns of settings that Compose refuses, and that work here.
fn warn_of_leniency(file: &Node, key: &str, service: &Node, warnings: &mut Vec<Diagnostic>) {
    if let Some(name) = service.get("container_name")
        && let Some((other, _)) = file
            .entries_of("services")
            .find(|(other, node)| *other < key && node.text_of("container_name") == name.text())
    {
        warnings.push(name.diagnostic(format!("is also that of {other}, and leads to both")));
    }
    let check = service.get("healthcheck").filter(|check| check.get("start_period").is_none());
    warnings.extend(
        check
            .and_then(|check| check.get("start_interval"))
            .map(|node| node.diagnostic("applies only within a `start_period`")),
    );
    for (other, node) in service.entries_of("depends_on") {
        let is_unchecked = file
            .get("services")
            .and_then(|all| all.get(other))
            .is_some_and(|other| other.get("healthcheck").is_none());
        if is_unchecked && node.text_of("condition") == "service_healthy" {
            warnings.push(node.diagnostic(format!(
                "{other} counts as healthy once it runs, unless its image has a health check"
            )));
        }
    }
}

/// Warns of the services of a stack that Compose would run once.
pub(crate) fn warn_of_steps(root: &Node, warnings: &mut Vec<Diagnostic>) {
    for step in steps(root).iter().filter_map(|key| root.get("services")?.get(key)) {
        let deploy = step.get("deploy");
        let condition = deploy.and_then(|it| it.get("restart_policy")?.get("condition"));
        let ends =
            condition.or(step.get("restart")).is_some_and(|it| it.text().starts_with(['n', 'o']));
        if !ends && deploy.is_none_or(|it| !it.text_of("mode").ends_with("job")) {
            warnings.push(step.diagnostic("others wait for it to complete, but it is restarted when it has; write `deploy: {mode: replicated-job}`"));
        }
    }
}

/// Returns the services whose completion others wait for.
fn steps(root: &Node) -> BTreeSet<String> {
    let all = root.entries_of("services").flat_map(|(_, service)| service.entries_of("depends_on"));
    let steps = all.filter(|(_, it)| it.text_of("condition") == "service_completed_successfully");
    steps.map(|(key, _)| key.to_owned()).collect()
}

/// Returns the mapping at a path, and creates what is missing of it.
fn descend<'a>(node: &'a mut Node, path: &[&str]) -> &'a mut Node {
    path.iter().fold(node, |node, key| {
        if node.get(key).is_none() {
            node.insert(key, node.with(Value::Map(Default::default())));
        }
        node.get_mut(key).expect("the key was inserted")
    })
}

fn set_default(node: &mut Node, key: &str, text: &str) {
    if node.get(key).is_none() {
        node.insert(key, node.with_text(text));
    }
}

fn require_service(root: &Node, key: &str, place: &Node) -> Result<()> {
    let found = root.get("services").and_then(|all| all.get(key));
    found.map(drop).ok_or_else(|| place.diagnostic(format!("no such service: {key}")))
}

/// On a cluster, an overlay does what a bridge does on one host.
fn leave_bridge(network: &mut Node) {
    if matches!(network.text_of("driver"), "" | "bridge" | "default") {
        network.remove("driver");
        if let Some(options) = network.get_mut("driver_opts").and_then(Node::map_mut) {
            options.retain(|key, _| key != "com.docker.network.bridge.name");
        }
    }
}

fn keep_last_mounts(service: &mut Node) {
    if let Some(Value::List(mounts)) = service.get_mut("volumes").map(|it| &mut it.value) {
        let mut seen = BTreeSet::new();
        mounts.reverse();
        mounts.retain(|it| seen.insert(it.text_of("target").trim_end_matches('/').to_owned()));
        mounts.reverse();
    }
}

fn restart(service: &mut Node, is_step: bool) {
    if is_step {
        set_default(descend(service, &["deploy"]), "mode", "replicated-job");
    }
    // Compose restarts nothing by default, but a server must return after the loss of its node.
    set_default(service, "restart", if is_step { "no" } else { "on-failure" });
}

fn network_mode(root: &mut Node, key: &str, warnings: &mut Vec<Diagnostic>) -> Result<()> {
    let service = descend(root, &["services", key]);
    let Some(mode) = service.remove("network_mode").filter(|it| !it.text().is_empty()) else {
        return Ok(());
    };
    if service.entries_of("networks").next().is_some() {
        return Err(mode.diagnostic("cannot be used with `networks`"));
    }
    let owner = match mode.text().split_once(':').unwrap_or((mode.text(), "")) {
        ("bridge" | "default", "") => return Ok(()),
        ("host", "") => {
            warnings.extend(
                service.remove("ports").map(|it| it.ignored("the service is on the network host")),
            );
            service.insert("network_mode", mode);
            return Ok(());
        }
        (name, "") => {
            let (name, kind) = if name == "none" {
                (format!("{key}-none"), "internal")
            } else {
                (name.to_owned(), "external")
            };
            descend(service, &["networks", &name]);
            set_default(descend(root, &["networks", &name]), kind, "true");
            return Ok(());
        }
        ("service", owner) => owner.to_owned(),
        (_, name) => {
            let found =
                root.entries_of("services").find(|(_, it)| it.text_of("container_name") == name);
            let missing =
                || mode.diagnostic("names no container of this project").hint("write service:NAME");
            found.ok_or_else(missing)?.0.to_owned()
        }
    };
    require_service(root, &owner, &mode)?;
    let service = descend(root, &["services", key]);
    descend(service, &["depends_on", &owner]);
    service.insert("network_mode", mode.with_text(format!("service:{owner}")));
    Ok(())
}

fn add_alias(root: &mut Node, key: &str, alias: &Node) {
    let service = descend(root, &["services", key]);
    if service.get("network_mode").is_some() || [key, ""].contains(&alias.text()) {
        return;
    }
    if service.entries_of("networks").next().is_none() {
        descend(service, &["networks", "default"]);
    }
    for network in descend(service, &["networks"]).children_mut() {
        let mut aliases = network.items_of("aliases").to_vec();
        aliases.retain(|it| it.text() != alias.text());
        aliases.push(alias.clone());
        network.insert("aliases", alias.with(Value::List(aliases)));
    }
}
