//! `weft inspect`, which finds objects of any type by name.

use serde_json::Value;
use tonic::{Code, Status};
use weft_client::Client;
use weft_docker_types::{
    json::{
        container::details::Container, image::Image, meta::View, node::Node, plugin::Plugin,
        secret::Secret, service::Service, task::Task, volume::Volume,
    },
    text::escape::{shown, what},
};
use weft_model::secret::SecretKind;
use weft_operations::{containers::details, volumes};
use weft_proto::v1;

use super::{
    Context,
    details::print,
    network::network_value,
    reach::{Side, is_task_elsewhere, preferred_side, task_elsewhere},
};
use crate::{
    args::container::{ContainerInspectArgs, InspectArgs, ObjectKind},
    error::Result,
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
pub async fn any(client: &Client, args: &InspectArgs, context: &mut Context<'_>) -> Result {
    print(&args.objects, args.format.as_deref(), context, async |name| {
        find(client, name, args.kind).await
    })
    .await
}

pub async fn containers(
    client: &Client,
    args: &ContainerInspectArgs,
    context: &mut Context<'_>,
) -> Result {
    print(&args.containers, args.format.as_deref(), context, async |name| {
        find(client, name, Some(ObjectKind::Container)).await
    })
    .await
}

/// Returns the first object with this exact name or ID, otherwise the first one whose ID starts
/// with it.
async fn find(client: &Client, name: &str, kind: Option<ObjectKind>) -> Result<Value> {
    if kind == Some(ObjectKind::Container) {
        let container = super::containers::get(client, name).await;
        let container = container.map_err(|status| client.refused(&what("inspect", name), &status));
        return Ok(details(client, &container?).await.into());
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
            Ok(found) if found.is_exact_match(name) => return Ok(found.value),
            Ok(found) => begins = begins.or(Some(found.value)),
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

/// An object, with the ID and the names by which it is known.
struct Found {
    id: String,
    names: Vec<String>,
    value: Value,
}

impl Found {
    fn new(id: String, name: String, object: impl Into<Value>) -> Self {
        Self { id, names: vec![name], value: object.into() }
    }

    /// Returns whether the object matches by exact name or ID, not by an ID prefix. Other names
    /// (`self`, task names) count as exact.
    fn is_exact_match(&self, name: &str) -> bool {
        let id = self.id.strip_prefix("sha256:").unwrap_or(&self.id);
        self.names.iter().any(|known| known == name) || id == name || !id.starts_with(name)
    }
}

fn is_not_found(status: &Status) -> bool {
    matches!(status.code(), Code::NotFound | Code::Unimplemented)
}

async fn get(client: &Client, name: &str, kind: ObjectKind) -> Result<Found, Status> {
    let name = name.to_owned();
    Ok(match kind {
        ObjectKind::Container => {
            let request = v1::GetContainerRequest { container: name.clone() };
            let answer = match preferred_side(client, &name).await {
                Side::Node => client.containers().get(request).await?,
                Side::Cluster => client.task_containers().get(request).await?,
            };
            let container = answer.into_inner().container.unwrap_or_default();
            let shown = details(client, &container).await;
            Found::new(container.id, container.name, shown)
        }
        ObjectKind::Image => {
            let request = v1::GetImageRequest { image: name };
            let answer = client.images().get(request).await?.into_inner();
            let image = Image::new(answer.image.unwrap_or_default(), &answer.config);
            let short = image.tags.iter().filter_map(|tag| tag.strip_suffix(":latest"));
            let names = short.map(String::from).chain(image.tags.clone()).collect();
            Found { id: image.id.clone(), names, value: image.into() }
        }
        ObjectKind::Volume => {
            let volume = Volume::new(volumes::get(client, &name).await?);
            Found::new(String::new(), name, volume)
        }
        ObjectKind::Plugin => {
            let plugin = Plugin::new(super::plugin::get(client, &name).await?);
            Found::new(plugin.id.clone(), plugin.name.clone(), plugin)
        }
        ObjectKind::Network => {
            let (network, value) = network_value(client, &name, false).await?;
            Found::new(network.id, network.spec.unwrap_or_default().name, value)
        }
        ObjectKind::Service => {
            let request = v1::GetServiceRequest { service: name };
            let answer = client.services().get(request).await?.into_inner();
            let service = Service::new(&answer.service.unwrap_or_default(), View::Inspect);
            Found::new(service.id.clone(), service.spec.name.clone(), service)
        }
        ObjectKind::Secret | ObjectKind::Config => {
            let kind =
                if kind == ObjectKind::Secret { SecretKind::Secret } else { SecretKind::Config };
            let secret = Secret::new(&super::secret::get(client, kind, &name).await?);
            Found::new(secret.id.clone(), secret.spec.name.clone(), secret)
        }
        ObjectKind::Node => {
            let request = v1::GetNodeRequest { node: name };
            let answer = client.nodes().get(request).await?.into_inner();
            let node = answer.node.unwrap_or_default();
            // Links are optional here.
            let links = super::node::links(client, &node).await.unwrap_or_default();
            let shown = Node::new(&node, links.as_ref());
            Found::new(node.id, node.hostname, shown)
        }
        ObjectKind::Task => {
            let request = v1::GetTaskRequest { task: name };
            let answer = client.tasks().get(request).await?.into_inner();
            let task = answer.task.unwrap_or_default();
            // Workers only learn where a task runs.
            if task.container.is_none() {
                return Err(task_elsewhere(client, &task).await);
            }
            let shown = Task::new(&task);
            Found::new(task.id, task.name, shown)
        }
    })
}

/// Returns the container of a task on another node, or the task if the node does not answer.
async fn task_container(client: &Client, name: &str) -> Result<Found, Status> {
    let task = get(client, name, ObjectKind::Task).await?;
    let request = v1::GetContainerRequest { container: name.to_owned() };
    let answer = client.task_containers().get(request).await;
    let container = answer.ok().and_then(|answer| answer.into_inner().container);
    Ok(container.map_or(task, |it| Found::new(it.id.clone(), it.name.clone(), Container::new(&it))))
}

#[cfg(test)]
mod tests {
    use super::Found;

    #[test]
    fn exact_names_and_ids_differ_from_prefixes() {
        let is_exact =
            |id: &str, own: &str, name| Found::new(id.into(), own.into(), ()).is_exact_match(name);
        for id in ["ab12", "sha256:ab12"] {
            for (name, expected) in [("web", true), ("ab12", true), ("a", false), ("ab1", false)] {
                assert_eq!(is_exact(id, "web", name), expected, "{id}: {name}");
            }
        }
        assert!(is_exact("ab12", "ab1", "ab1"));
        assert!(is_exact("ab12", "web.1.ab12", "web.1"));
    }
}
