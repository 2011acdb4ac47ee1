//! Services and tasks as Docker's clients need them, where that differs from `weft inspect`.
//!
//! Clients update a service by sending back the spec that they have read, so it must show every
//! setting that [`crate::spec::service`] replaces.

use serde_json::{Value, json};
use weft_docker_types::json as docker;
use weft_proto::v1;

use crate::{fields::is_zero, reply::extend};

fn items<'a>(object: &'a mut Value, key: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    object.get_mut(key).and_then(Value::as_array_mut).into_iter().flatten()
}

/// Removes settings that this API cannot change, because clients would send them back.
pub fn hide(object: &mut Value, keys: &[&str]) {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|key, _| !keys.contains(&key.as_str()));
    }
}

/// Replaces the number of the stop signal by its name, which is what clients have usually sent.
pub fn name_stop_signal(container: &mut Value) {
    let number = container["StopSignal"].as_str().and_then(|text| text.parse().ok());
    if let Some(name) = number.and_then(docker::container::signal_name) {
        container["StopSignal"] = name.into();
    }
}

pub fn service(service: &v1::Service, networks: &[v1::Network]) -> Value {
    let mut value = docker::service::inspect(service);
    for (key, spec) in [("Spec", &service.spec), ("PreviousSpec", &service.previous_spec)] {
        let Some(spec) = spec else { continue };
        let endpoint = &mut value[key]["EndpointSpec"];
        hide(endpoint, &["DrainTimeout"]);
        items(endpoint, "Ports")
            .for_each(|port| hide(port, &["HostIP", "Local", "Affinity", "ProxyProtocol"]));
        let template = &mut value[key]["TaskTemplate"];
        complete_template(template, spec.container.as_ref());
        for attachment in items(template, "Networks") {
            let is_target = |spec: &v1::NetworkSpec| attachment["Target"] == spec.name;
            if let Some(network) =
                networks.iter().find(|one| one.spec.as_ref().is_some_and(is_target))
            {
                attachment["Target"] = network.id.clone().into();
            }
        }
    }

    value
}

fn is_job(service: &v1::Service) -> bool {
    service.spec.as_ref().is_some_and(docker::service::is_job)
}

fn complete_template(template: &mut Value, spec: Option<&v1::ContainerSpec>) {
    extend(template, json!({"ForceUpdate": 0, "Runtime": "container"}));
    for path in ["/Placement", "/Resources/Limits"] {
        if let Some(Value::Object(fields)) = template.pointer_mut(path) {
            fields.retain(|_, value| !is_zero(value));
        }
    }
    let Some(spec) = spec else { return };
    hide(&mut template["Resources"], &["SwapBytes"]);
    let container = &mut template["ContainerSpec"];
    // Without the digest of the pin: sent back, that would be another image name.
    extend(
        container,
        json!({"Image": spec.image, "OpenStdin": spec.open_stdin, "Isolation": "default"}),
    );
    if spec.init_declined {
        container["Init"] = false.into();
    }
    name_stop_signal(container);
    for key in ["Secrets", "Configs"] {
        items(container, key).for_each(|file| hide(file, &["ContentVersion"]));
    }
    if spec.no_new_privileges || spec.seccomp_unconfined {
        let mode = if spec.seccomp_unconfined { "unconfined" } else { "default" };
        container["Privileges"] =
            json!({"NoNewPrivileges": spec.no_new_privileges, "Seccomp": {"Mode": mode}});
    }
    if spec.apparmor_profile == "unconfined" {
        container["Privileges"]["AppArmor"] = json!({"Mode": "disabled"});
    }
    for (line, host) in items(container, "Hosts").zip(&spec.hosts) {
        let (name, address) = host.split_once(':').unwrap_or_default();
        *line = format!("{address} {name}").into();
    }
    for (value, mount) in items(container, "Mounts").zip(&spec.mounts) {
        docker::mount::complete_mount(value, mount);
    }
}

/// Returns the spec of a task. It stores only its container and networks; the rest is known while
/// it belongs to the current spec of its service.
fn task_spec(task: &v1::Task, service: Option<&v1::Service>, networks: &[v1::Network]) -> Value {
    let current = service.filter(|service| service.spec_version == task.spec_version);
    let mut spec = current.and_then(|service| service.spec.clone()).unwrap_or_else(|| {
        let is_ingress = |id: &str| {
            networks.iter().any(|it| it.id == id && it.spec.as_ref().is_some_and(|it| it.ingress))
        };
        let attached = task.attachments.iter().filter(|it| !is_ingress(&it.network_id));
        let networks = attached.map(|it| v1::NetworkAttachmentSpec {
            network: it.network_id.clone(),
            aliases: it.aliases.clone(),
        });
        v1::ServiceSpec { networks: networks.collect(), ..Default::default() }
    });
    spec.container.clone_from(&task.container);
    let alone = v1::Service { spec: Some(spec), ..Default::default() };
    self::service(&alone, networks)["Spec"]["TaskTemplate"].take()
}

fn has_container(status: &v1::TaskStatus) -> bool {
    matches!(status.state(), v1::TaskState::Starting | v1::TaskState::Running)
        || status.pid != 0
        || status.exit_code.is_some()
}

pub fn task(task: &v1::Task, service: Option<&v1::Service>, networks: &[v1::Network]) -> Value {
    let mut value = docker::task::inspect(task);
    value["ID"] = docker::task::swarm_task_id(&task.id).into();
    value["Spec"] = task_spec(task, service, networks);
    if !task.status.as_ref().is_some_and(has_container) {
        hide(&mut value["Status"], &["ContainerStatus"]);
    }
    if service.is_some_and(is_job) {
        value["JobIteration"] = json!({"Index": task.spec_version});
        // The docker command waits for the slots of a job from 0.
        value["Slot"] = task.slot.saturating_sub(1).into();
        if task.desired_state() == v1::DesiredState::Running {
            value["DesiredState"] = "complete".into();
        }
    }
    for attachment in items(&mut value, "NetworksAttachments") {
        let network = networks.iter().find(|network| attachment["Network"]["ID"] == network.id);
        if let Some(spec) = network.and_then(|network| network.spec.as_ref()) {
            extend(
                &mut attachment["Network"]["Spec"],
                json!({
                    "Labels": spec.labels,
                    "DriverConfiguration": {"Name": spec.driver},
                    "Scope": "swarm",
                }),
            );
        }
    }
    value
}
