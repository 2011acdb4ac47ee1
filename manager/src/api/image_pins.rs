//! Finds the image that a name refers to. Workers have the registry client and the images, so the
//! manager asks them, starting with that of its own host.

use std::sync::Arc;

use tonic::{Code, Request, Response, Status};
use weft_model::{
    Node, State,
    spec::{ContainerSpec, OCI_LAYOUT, Role},
};
use weft_proto::{
    convert::{
        pin,
        status::{hinted, invalid},
    },
    v1::{self, service_image_service_server::ServiceImageService},
};

use super::{
    Answer, Api,
    image_directory::{Client, ask_nodes, client},
};
use crate::manager::Manager;

#[tonic::async_trait]
impl ServiceImageService for Api {
    async fn resolve(
        &self,
        request: Request<v1::ResolveImageRequest>,
    ) -> Answer<v1::ResolveImageResponse> {
        let (manager, request) = (self.manager()?, request.into_inner());
        let spec = ContainerSpec::new(&request.image, &[]);
        if !spec.by_name || spec.image.starts_with(OCI_LAYOUT) {
            return Ok(Response::new(v1::ResolveImageResponse::default()));
        }
        spec.check().map_err(|error| invalid(&error))?;
        // The build of a user moves no tag, so the nodes have an older image under that name, or none.
        let state = manager.view();
        let present = state.service_named(&request.service).map(|service| &service.spec);
        let built = present
            .filter(|present| {
                present.container.is_confined() && present.container.image == spec.image
            })
            .and_then(|present| {
                Some((
                    pin::pin(&present.container)?,
                    format!("using the image of service {}", present.name),
                ))
            });
        let service = request.service.clone();
        let (pin, warning, missing) = match in_registry(&manager, request).await {
            Ok(pin) => (Some(pin), String::new(), false),
            Err(status) if status.code() == Code::InvalidArgument => return Err(status),
            Err(status) => {
                let (pin, instead, is_on_a_node) = match built {
                    Some((pin, instead)) => (Some(pin), instead, true),
                    None => in_cluster(&manager, &spec.image, &service).await?,
                };
                let missing = status.code() == Code::NotFound && !is_on_a_node;
                (pin, format!("image {}: {}; {instead}", spec.image, status.message()), missing)
            }
        };
        Ok(Response::new(v1::ResolveImageResponse { pin, warning, missing }))
    }

    async fn list_volumes(
        &self,
        request: Request<v1::ImageVolumesRequest>,
    ) -> Answer<v1::ImageVolumesResponse> {
        let (manager, mut request) = (self.manager()?, request.into_inner());
        if manager.grant().is_some()
            && request.pin.as_ref().is_none_or(|pin| pin.platforms.is_empty())
        {
            return Err(Status::permission_denied(
                "a user names an image by its pin, and not by a node's tag",
            ));
        }
        for is_own in [true, false] {
            let list = |mut client: Client| {
                let request = request.clone();
                async move { client.list_volumes(request).await }
            };
            let selected = |node: &Node| (node.id == manager.node()) == is_own;
            if let Some((_, found)) = ask_nodes(&manager, selected, list).await.pop() {
                return Ok(Response::new(found));
            }
            // Other nodes get no credentials, and look only at their own images.
            request.credentials = None;
            request.pin.iter_mut().for_each(|pin| pin.digest.clear());
        }
        Err(Status::not_found("no node has the image"))
    }
}

async fn in_registry(
    manager: &Manager,
    request: v1::ResolveImageRequest,
) -> Result<v1::ImagePin, Status> {
    let own = manager.view().node(manager.node()).and_then(|own| client(manager, own));
    let mut own = own.ok_or_else(|| Status::unavailable("this manager is still joining"))?;
    Ok(own.resolve_remote(request).await?.into_inner())
}

/// Returns the pin to use without the registry, a text that says where it is from, and whether a
/// node or a service has the image.
async fn in_cluster(
    manager: &Manager,
    image: &str,
    service: &str,
) -> Result<(Option<v1::ImagePin>, String, bool), Status> {
    let (state, own) = (manager.view(), manager.node());
    let lookup = |mut client: Client| {
        let request = v1::ResolveImageRequest { image: image.to_owned(), ..Default::default() };
        async move { client.resolve_local(request).await }
    };
    let mut found = ask_nodes(manager, |_| manager.grant().is_none(), lookup).await;
    let earlier = of_service(&state, image, service);
    let exists = !found.is_empty() || earlier.is_some();
    // A registry's earlier answer outweighs a tag that was pulled at an unknown time, and the word
    // of a worker. So does a digest in the name.
    let from_registry = earlier.as_ref().is_some_and(|(pin, _)| !pin.digest.is_empty());
    found.retain(|(node, pin)| match node.spec.role {
        Role::Manager => !from_registry || pin.digest.is_empty(),
        Role::Worker => !from_registry && !image.contains('@'),
    });
    let rank = |node: &Node| (node.id != own, node.spec.role != Role::Manager);
    let best = found.iter().map(|(node, _)| rank(node)).min();
    found.retain(|(node, _)| Some(rank(node)) == best);
    Ok(match agreed(image, &found)?.or(earlier) {
        Some((pin, origin)) => (Some(pin), format!("using the image of {origin}"), exists),
        None => (
            None,
            "each node looks it up by itself, and may get another version".to_owned(),
            exists,
        ),
    })
}

/// Returns the pin that the service `own` has for this image, or else the most recently changed service.
fn of_service(state: &State, image: &str, own: &str) -> Option<(v1::ImagePin, String)> {
    let pinned = |spec: &ContainerSpec| {
        spec.image == image
            && spec.image_pin.is_some()
            && (state.grant().is_some() || !spec.is_confined())
    };
    let services = state.services().filter(|service| pinned(&service.spec.container));
    let spec =
        &services.max_by_key(|service| (service.spec.name == own, service.meta.updated))?.spec;
    Some((pin::pin(&spec.container)?, format!("service {}", spec.name)))
}

/// Returns the pin of the nodes, if they all have the same image under the name.
fn agreed(
    image: &str,
    found: &[(Arc<Node>, v1::ImagePin)],
) -> Result<Option<(v1::ImagePin, String)>, Status> {
    let Some((node, pin)) = found.first() else { return Ok(None) };
    let name = &node.description.hostname;
    if let Some((other, _)) = found.iter().find(|(_, other)| other.platforms != pin.platforms) {
        let other = &other.description.hostname;
        let message = format!("nodes {name} and {other} have different images named {image}");
        let hint = "load the right one on this node, or use --no-resolve-image";
        return Err(hinted(Code::FailedPrecondition, message, Some(hint)));
    }
    Ok(Some((pin.clone(), format!("node {name}"))))
}
