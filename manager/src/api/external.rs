//! Attachments of external network namespaces, requested by nodes.

use std::net::IpAddr;

use tonic::{Code, Status};
use weft_model::{
    AttachmentId, Command, Named, NodeId, State,
    command::NewExternalAttachment,
    spec::{Field, HOSTNAME_MAX, Invalid, check_name},
};
use weft_proto::{
    convert::status::{hinted, invalid, refused},
    v1::AttachForeignRequest,
};

use crate::{
    gate::Caller,
    manager::Manager,
    resolve,
    shared::{Granted, parse_request_id},
};

/// Chooses the addresses and writes the attachment. Its ID is also the request ID, so that a retry
/// gets the first answer.
///
/// # Errors
/// A field is invalid, the state rejects the attachment, or `caller` may not answer for a service:
/// access to a worker's socket gives no rights over the cluster's services.
pub(crate) async fn attach(
    manager: &Manager,
    caller: &Caller,
    node: NodeId,
    request: &AttachForeignRequest,
) -> Result<(), Status> {
    let id = id_of(&request.id)?;
    if !request.service.is_empty() && !matches!(caller, Caller::Manager(_)) {
        return Err(hinted(
            Code::PermissionDenied,
            format!("a {} cannot attach an endpoint to service {}", caller.word(), request.service),
            Some("attach it on a manager, or without --service"),
        ));
    }
    check_name(Field::Name, &request.name).map_err(|error| invalid(&error))?;
    let given = addresses(&request.addresses)?;
    let choice = |state: &State, granted: &Granted| -> Result<Command, Status> {
        let network = resolve::network(state, &request.network)?;
        let service = match request.service.as_str() {
            "" => None,
            name => Some(resolve::service(state, name)?.id),
        };
        let mut external = NewExternalAttachment {
            id,
            network: network.id,
            node,
            name: request.name.clone(),
            aliases: request.aliases.clone(),
            hostname: hostname(request),
            service,
            addresses: given.clone(),
        };
        // Report a network that is not attachable before one that is full.
        if network.spec.attachable {
            let chosen = state
                .choose_addresses_beside(network.id, granted.get(&network.id).unwrap_or(&given));
            external.addresses = chosen.map_err(|error| refused(&error))?;
        }
        Ok(Command::AttachExternal { external })
    };
    let name = parse_request_id(&request.id)?.map(Named::from);
    let state = manager.view();
    let network = resolve::network(&state, &request.network).ok();
    let network = network.filter(|it| it.spec.attachable && state.external(id).is_none());
    let networks = Vec::from_iter(network.map(|it| it.id));
    let choice = &choice;
    let decide = |granted: Granted| async move {
        manager.decide(name, |state, _| choice(state, &granted)).await.map(drop)
    };
    manager.core.with_addresses(&networks, &given, decide).await
}

/// Returns the host name to store. One that DNS would not use is left out.
fn hostname(request: &AttachForeignRequest) -> String {
    let name = &request.hostname;
    let is_known =
        request.aliases.iter().chain([&request.name]).any(|it| it.eq_ignore_ascii_case(name));
    let is_label = (1..=HOSTNAME_MAX).contains(&name.len()) && !name.contains('.');
    if is_label && !is_known { name.clone() } else { String::new() }
}

pub(crate) fn id_of(text: &str) -> Result<AttachmentId, Status> {
    text.parse().map_err(|error| Status::invalid_argument(format!("attachment: {error}")))
}

fn addresses(texts: &[String]) -> Result<Vec<IpAddr>, Status> {
    let parsed = texts.iter().map(|text| {
        text.parse().map_err(|_| invalid(&Invalid::new(Field::Ip, text, "is not an IP address")))
    });
    parsed.collect()
}
