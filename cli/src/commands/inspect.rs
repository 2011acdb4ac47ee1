//! `weft inspect`, which finds objects of any type by name.

use serde_json::Value;
use tonic::{Code, Status};
use weft_client::Client;
use weft_docker_types::{
    json as docker,
    text::escape::{shown, what},
};
use weft_model::secret::SecretKind;
use weft_operations::containers::container_value;
use weft_operations::volumes;
use weft_proto::v1;

use super::{
    Context,
    details::print,
    network::network_value,
    reach::{Side, is_task_elsewhere, preferred_side, task_elsewhere},
};
use crate::{
    args::container::{ContainerInspectArgs, InspectArgs, ObjectKind},
    error::CliError,
};

/// Order in which object types are searched.
const KINDS: [ObjectKind; 9] = [
    ObjectKind::Container,
    ObjectKind::Image,
    ObjectKind::Network,
    ObjectKind::Volume,
    ObjectKind::Service,
    ObjectKind::Node,
    ObjectKind::Task,
    ObjectKind::Secret,
    ObjectKind::Config,
];

/// `weft inspect NAME...`
pub async fn any(
    client: &Client,
    args: &InspectArgs,
    context: &mut Context<'_>,
) -> Result<(), CliError> {
    print(&args.objects, args.format.as_deref(), context, async |name| {
        find(client, name, args.kind).await
    })
    .await
}

/// `weft container inspect NAME...`
pub async fn containers(
    client: &Client,
    args: &ContainerInspectArgs,
    context: &mut Context<'_>,
) -> Result<(), CliError> {
    print(&args.containers, args.format.as_deref(), context, async |name| {
        find(client, name, Some(ObjectKind::Container)).await
    })
    .await
}

/// Returns the first object with this exact name or ID, otherwise the first one whose ID starts
/// with it.
async fn find(client: &Client, name: &str, kind: Option<ObjectKind>) -> Result<Value, CliError> {
    if kind == Some(ObjectKind::Container) {
        let container = super::containers::get(client, name).await;
        let container = container.map_err(|status| client.refused(&what("inspect", name), &status));
        return Ok(container_value(client, &container?).await);
    }
    let kinds = kind.as_ref().map_or(&KINDS[..], std::slice::from_ref);
    let (mut begins, mut other): (Option<Value>, Option<Status>) = (None, None);
    for kind in kinds {
        // Each further call to the managers would wait for a leader again.
        let needs_leader = !matches!(
            kind,
            ObjectKind::Image | ObjectKind::Network | ObjectKind::Volume | ObjectKind::Task
        );
        if needs_leader && other.as_ref().is_some_and(weft_proto::convert::status::is_no_quorum) {
            continue;
        }
        let found = match kind {
            // For a task, its container has the most details.
            ObjectKind::Task if kinds.len() > 1 => task_container(client, name).await,
            kind => get(client, name, *kind).await,
        };
        match found {
            Ok(value) if is_exact_match(&value, name) => return Ok(value),
            Ok(value) => begins = begins.or(Some(value)),
            Err(status) if is_not_found(&status) => {}
            Err(status) if is_task_elsewhere(&status) => {
                return Err(client.refused(&what("inspect", name), &status).into());
            }
            // Nodes outside a cluster have no such objects; keep searching.
            Err(status) => other = other.or(Some(status)),
        }
    }
    match (begins, other) {
        (Some(value), _) => Ok(value),
        (None, Some(status)) if kind.is_some() || status.code() == Code::Unavailable => {
            Err(client.refused(&what("inspect", name), &status).into())
        }
        (None, other) => {
            let error =
                weft_client::Error::refused("inspect", format!("no such object: {}", shown(name)));
            // Workers cannot look up services and nodes.
            Err(match other.and_then(|status| client.hint_elsewhere(&status)) {
                Some(hint) => error.with_hint(hint).into(),
                None => error.into(),
            })
        }
    }
}

/// Returns whether the object matches by exact name or ID, not by an ID prefix. Other names
/// (`self`, task names) count as exact.
fn is_exact_match(object: &Value, name: &str) -> bool {
    let text = |path: &&str| object.pointer(path)?.as_str();
    // An image also has its names.
    let tags = object.pointer("/RepoTags").and_then(Value::as_array);
    if tags.is_some_and(|tags| tags.iter().any(|tag| is_tag(tag, name))) {
        return true;
    }
    let ids = ["/Id", "/ID"];
    let names = ["/Name", "/Spec/Name", "/Description/Hostname"];
    let begins = |id: &str| {
        let id = id.strip_prefix("sha256:").unwrap_or(id);
        id.starts_with(name) && id != name
    };
    // Docker prefixes container names with a slash.
    let named = names.iter().filter_map(text).any(|known| known.trim_start_matches('/') == name);
    named || !ids.iter().filter_map(text).any(begins)
}

/// Returns whether the tag of an image is this name, which may lack `:latest`.
fn is_tag(tag: &Value, name: &str) -> bool {
    let tag = tag.as_str().unwrap_or_default();
    tag == name || tag.strip_suffix(":latest") == Some(name)
}

fn is_not_found(status: &Status) -> bool {
    matches!(status.code(), Code::NotFound | Code::Unimplemented)
}

async fn get(client: &Client, name: &str, kind: ObjectKind) -> Result<Value, Status> {
    let name = name.to_owned();
    match kind {
        ObjectKind::Container => {
            let request = v1::GetContainerRequest { container: name.clone() };
            let answer = match preferred_side(client, &name).await {
                Side::Node => client.containers().get(request).await?,
                Side::Cluster => client.task_containers().get(request).await?,
            };
            let container = answer.into_inner().container.unwrap_or_default();
            Ok(container_value(client, &container).await)
        }
        ObjectKind::Image => {
            let request = v1::GetImageRequest { image: name };
            let answer = client.images().get(request).await?.into_inner();
            Ok(docker::image::inspect(&answer.image.unwrap_or_default(), &answer.config))
        }
        ObjectKind::Volume => {
            let volume = volumes::get(client, &name).await?;
            Ok(docker::volume::inspect(&volume))
        }
        ObjectKind::Plugin => {
            Ok(docker::plugin::inspect(&super::plugin::get(client, &name).await?))
        }
        ObjectKind::Network => network_value(client, &name, false).await.map(|(_, value)| value),
        ObjectKind::Service => {
            let request = v1::GetServiceRequest { service: name };
            let answer = client.services().get(request).await?.into_inner();
            Ok(docker::service::Service::new(
                &answer.service.unwrap_or_default(),
                docker::meta::View::Inspect,
            )
            .into())
        }
        ObjectKind::Secret => Ok(docker::secret::Secret::new(
            &super::secret::get(client, SecretKind::Secret, &name).await?,
        )
        .into()),
        ObjectKind::Config => Ok(docker::secret::Secret::new(
            &super::secret::get(client, SecretKind::Config, &name).await?,
        )
        .into()),
        ObjectKind::Node => {
            let request = v1::GetNodeRequest { node: name };
            let answer = client.nodes().get(request).await?.into_inner();
            let node = answer.node.unwrap_or_default();
            // Links are optional here.
            let links = super::node::links(client, &node).await.unwrap_or_default();
            Ok(docker::node::Node::new(&node, links.as_ref()).into())
        }
        ObjectKind::Task => {
            let request = v1::GetTaskRequest { task: name };
            let answer = client.tasks().get(request).await?.into_inner();
            let task = answer.task.unwrap_or_default();
            // Workers only learn where a task runs.
            if task.container.is_none() {
                return Err(task_elsewhere(client, &task).await);
            }
            Ok(docker::task::Task::new(&task).into())
        }
    }
}

/// Returns the container of a task on another node, or the task if the node does not answer.
async fn task_container(client: &Client, name: &str) -> Result<Value, Status> {
    let task = get(client, name, ObjectKind::Task).await?;
    let request = v1::GetContainerRequest { container: name.to_owned() };
    let answer = client.task_containers().get(request).await;
    let container = answer.ok().and_then(|answer| answer.into_inner().container);
    Ok(container.map_or(task, |container| docker::container::inspect(&container)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::is_exact_match;

    #[test]
    fn exact_names_and_ids_differ_from_prefixes() {
        let objects = [
            json!({"Id": "ab12", "Name": "/web"}),
            json!({"Id": "ab12", "Name": "web"}),
            json!({"ID": "ab12", "Spec": {"Name": "web"}}),
            json!({"ID": "ab12", "Description": {"Hostname": "web"}}),
        ];
        for object in &objects {
            for name in ["web", "ab12"] {
                assert!(is_exact_match(object, name), "{name}: {object}");
            }
            for name in ["a", "ab1"] {
                assert!(!is_exact_match(object, name), "{name}: {object}");
            }
        }
        assert!(is_exact_match(&json!({"Id": "ab12", "Name": "/ab1"}), "ab1"));
        assert!(is_exact_match(&json!({"Id": "ab12", "Name": "/web.1.ab12"}), "web.1"));
    }
}
