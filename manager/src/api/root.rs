//! Rotation of the root certificate.

use tonic::{Code, Status};
use tracing::info;
use weft_identity::root_id;
use weft_manager_controller::ids::IdSource;
use weft_model::{
    Command, Node, State,
    credential::Kind,
    spec::{Field, Invalid},
};
use weft_proto::{
    convert::{
        node::state as node_state,
        status::{hinted, invalid},
        team,
        value::span,
    },
    v1::{RootRotation, RootRotationNode, RotateRootRequest, RotateRootResponse},
};

use super::networks::cluster;
use crate::{
    ca::{ExternalRoot, RotationError, next_root},
    clock::system_time,
    manager::Manager,
    shared::named,
};

pub async fn rotate(
    manager: &Manager,
    request: RotateRootRequest,
) -> Result<RotateRootResponse, Status> {
    let given = given(&request).map_err(|error| invalid(&error))?;
    let expiry =
        span(Field::CertExpiry, request.cert_expiry.as_ref()).map_err(|error| invalid(&error))?;
    let choice = |state: &State, _: &mut dyn IdSource| {
        let now = manager.core.clock.now();
        let cluster = cluster(state)?;
        let renewed = state.credentials_of_next_root(now);
        let mut rotation = match cluster.root_rotation.as_deref() {
            // Another root would end at once what has been renewed.
            Some(open) if request.keep_clients && !renewed.is_empty() => {
                check_same_root(open, given)?;
                info!(root = open.id, "the rotation in progress continues");
                if open.keep_clients && expiry.is_none() {
                    return Ok((Vec::new(), Vec::new()));
                }
                open.clone()
            }
            _ => next_root(&cluster, given, system_time(now)).map_err(|error| refused(&error))?,
        };
        rotation.keep_clients = request.keep_clients;
        info!(root = rotation.id, "root certificate rotation started");
        let rotation = Box::new(rotation);
        let mut commands = vec![Command::RotateRoot { rotation, certificate_expiry: expiry }];
        if request.keep_clients {
            return Ok((commands, Vec::new()));
        }
        // The key of a device does not depend on the root, and whoever had that could add one.
        let devices = state.devices().filter(|(device, _)| device.wanted_device().is_some());
        commands.extend(devices.map(|(device, _)| Command::RemoveDevice { id: device.id }));
        let devices = state.credentials(now).into_iter().filter(|it| it.kind == Kind::Device);
        Ok((commands, renewed.into_iter().chain(devices).collect()))
    };
    let ended = manager.decide_all(named(&request)?, choice).await?.unwrap_or_default();
    let mut root_rotation = progress(&*manager.current().await?);
    if let Some(rotation) = &mut root_rotation {
        // The state lists client certificates as ending, but the others as gone.
        let of_users = ended.iter().filter(|credential| credential.kind != Kind::Certificate);
        rotation.ending.extend(of_users.map(team::credential));
    }
    Ok(RotateRootResponse { root_rotation })
}

fn check_same_root(
    open: &weft_model::root::RootRotation,
    given: Option<ExternalRoot<'_>>,
) -> Result<(), Status> {
    if given.is_none_or(|root| root_id(root.certificate).is_ok_and(|id| id == open.id)) {
        return Ok(());
    }
    let message = "a rotation to another root is in progress, and clients already depend on it";
    let hint = "finish it first: weft cluster ca --rotate --keep-clients; without --keep-clients, \
                those clients are refused at once";
    Err(hinted(Code::FailedPrecondition, message, Some(hint)))
}

fn given(request: &RotateRootRequest) -> Result<Option<ExternalRoot<'_>>, Invalid> {
    let (certificate, key) = (request.ca_certificate.as_str(), request.ca_key.as_str());
    match (certificate.is_empty(), key.is_empty()) {
        (true, true) => Ok(None),
        (false, false) => Ok(Some(ExternalRoot { certificate, key })),
        (false, true) => {
            let reason = "requires its private key, with which the managers sign certificates";
            Err(Invalid::new(Field::CaCert, "", reason).hint("add --ca-key FILE"))
        }
        (true, false) => {
            let reason = "requires the root certificate that it belongs to";
            Err(Invalid::new(Field::CaKey, "", reason).hint("add --ca-cert FILE"))
        }
    }
}

fn refused(error: &RotationError) -> Status {
    let (field, hint) = match error {
        RotationError::Key(_) => (
            Field::CaKey,
            "if it is encrypted, convert it: openssl pkcs8 -topk8 -nocrypt -in KEY -out NEW-KEY",
        ),
        RotationError::Certificate
        | RotationError::NotAuthority
        | RotationError::Validity
        | RotationError::Name => {
            (Field::CaCert, "omit --ca-cert and --ca-key to generate a new root")
        }
        RotationError::Present | RotationError::Former => (
            Field::CaCert,
            "use another one, or omit --ca-cert and --ca-key to generate a new root",
        ),
        RotationError::Issue(_) | RotationError::Identity(_) => (
            Field::CaCert,
            "use an ECDSA P-256 or P-384 key, Ed25519, or RSA with 2048 bits or more",
        ),
        RotationError::Authority(_) | RotationError::Root(_) | RotationError::Sign(_) => {
            return Status::internal(format!("failed to create a root certificate: {error}"));
        }
    };
    invalid(&Invalid::new(field, "", error.to_string()).hint(hint))
}

/// Returns the progress of the rotation; `None` once all connected nodes trust only the current
/// root.
pub(super) fn progress(state: &State) -> Option<RootRotation> {
    let cluster = state.cluster()?;
    let nodes = u32::try_from(state.nodes().filter(|node| !node.left).count()).unwrap_or(u32::MAX);
    if let Some(rotation) = &cluster.root_rotation {
        let mut clients: Vec<_> =
            state.clients_of_former_root().map(|client| client.name.clone()).collect();
        clients.sort();
        clients.dedup();
        return Some(RootRotation {
            root_certificate: rotation.certificate.clone(),
            nodes,
            without_certificate: state
                .nodes_without_certificate_of(&rotation.id)
                .map(|node| waiting(node))
                .collect(),
            without_trust: Vec::new(),
            clients,
            keep_clients: rotation.keep_clients,
            ending: state.ending_credentials(state.now()).iter().map(team::credential).collect(),
        });
    }
    if cluster.former_roots.is_empty() {
        return None;
    }
    let root = root_id(&cluster.root_certificate).unwrap_or_default();
    // Unreachable nodes are updated when they reconnect.
    let behind =
        state.nodes().filter(|node| node.in_touch() && node.description.trusted_root != root);
    let without_trust: Vec<_> = behind.map(|node| waiting(node)).collect();
    (!without_trust.is_empty()).then(|| RootRotation {
        root_certificate: cluster.root_certificate.clone(),
        nodes,
        without_trust,
        ..RootRotation::default()
    })
}

fn waiting(node: &Node) -> RootRotationNode {
    RootRotationNode {
        id: node.id.to_string(),
        hostname: node.description.hostname.clone(),
        state: node_state(node.state).into(),
    }
}

/// Removes what workers may not see: the list of nodes.
pub(crate) fn for_worker(rotation: RootRotation) -> RootRotation {
    RootRotation {
        root_certificate: rotation.root_certificate,
        nodes: rotation.nodes,
        ..RootRotation::default()
    }
}
