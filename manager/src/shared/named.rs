//! Request IDs of writes, with a digest of the request: reusing an ID for another request is a
//! mistake of the caller, who must not get the answer to the first one.

use sha2::{Digest as _, Sha256};
use tonic::Status;
use weft_model::{
    Digest, Named, RequestId,
    spec::{Field, Invalid},
};
use weft_proto::{Message, convert::status::invalid, v1};

/// A request whose write has a request ID.
pub(crate) trait Request: Message {
    /// Message type; two types can have the same encoding.
    const KIND: &str;

    /// The caller's request ID; empty if there is none.
    fn request_id(&self) -> &str;
}

macro_rules! requests {
    ($($request:ident),* $(,)?) => {$(
        impl Request for v1::$request {
            const KIND: &str = stringify!($request);

            fn request_id(&self) -> &str {
                &self.request_id
            }
        }
    )*};
}

requests!(
    AddAlertRequest,
    AddUserRequest,
    RemoveAlertRequest,
    RemoveUserRequest,
    RenewUserRequest,
    UpdateUserRequest,
    UserLoginRequest,
    AddDeviceRequest,
    AddFaultRequest,
    BindVolumeRequest,
    CancelMoveRequest,
    ClientCertificateRequest,
    CreateNetworkRequest,
    CreateSecretRequest,
    CreatePolicyRequest,
    CreateRouteRequest,
    CreateServiceRequest,
    DeployStackRequest,
    ForgetVolumeRequest,
    JoinTokenRequest,
    PruneNetworksRequest,
    PruneSecretsRequest,
    RemoveDeviceRequest,
    RebalanceServiceRequest,
    RemoveNetworkRequest,
    RemoveNodeRequest,
    RemoveSecretRequest,
    RemovePolicyRequest,
    RemoveRouteRequest,
    RemoveServiceRequest,
    RemoveStackRequest,
    StopServicesRequest,
    StartServicesRequest,
    SetNextImagesRequest,
    RevokeClientCertificateRequest,
    RollbackServiceRequest,
    RollbackStackRequest,
    RotateKeyRequest,
    RotateRootRequest,
    RunCommandRequest,
    RunServiceRequest,
    StartMoveRequest,
    UnlockKeyRequest,
    UpdateClusterRequest,
    UpdateDeviceRequest,
    UpdateNodeRequest,
    UpdateSecretRequest,
    UpdateServiceRequest,
);

/// Returns the request ID and digest of `request`; `None` if the caller sent no ID.
///
/// # Errors
/// `INVALID_ARGUMENT` for an ID that is too short, too long, or not printable.
pub(crate) fn named<R: Request>(request: &R) -> Result<Option<Named>, Status> {
    let id = parse_request_id(request.request_id())?;
    // Maps in our messages are sorted, so the same request always has the same bytes.
    Ok(id.map(|id| Named { id, digest: Some(digest(R::KIND, &request.encode_to_vec())) }))
}

pub(super) fn digest(kind: &str, bytes: &[u8]) -> Digest {
    let whole = Sha256::new().chain_update(kind).chain_update(b"\0").chain_update(bytes).finalize();
    let mut first = [0; 8];
    first.copy_from_slice(&whole[..8]);
    Digest(u64::from_be_bytes(first))
}

/// Parses the request ID of a write; `None` if the caller sent none.
pub(crate) fn parse_request_id(text: &str) -> Result<Option<RequestId>, Status> {
    if text.is_empty() {
        return Ok(None);
    }
    RequestId::new(text).map(Some).ok_or_else(|| {
        let reason =
            format!("must have {} to {} printable characters", RequestId::MIN, RequestId::MAX);
        invalid(&Invalid::new(Field::RequestId, text, reason))
    })
}

#[cfg(test)]
mod tests {
    use weft_proto::v1::{RemoveNetworkRequest, RemoveServiceRequest, UpdateNodeRequest};

    use super::*;

    #[test]
    fn only_the_same_request_has_the_same_digest() {
        let labels: Vec<_> = (0..20).map(|n| (n.to_string(), "x".to_owned())).collect();
        let request = |labels: Vec<(String, String)>| UpdateNodeRequest {
            node: "n1".to_owned(),
            label_add: labels.into_iter().collect(),
            request_id: "0123456789abcdef".to_owned(),
            ..Default::default()
        };
        let first = named(&request(labels.clone())).unwrap();
        let backwards = named(&request(labels.iter().rev().cloned().collect())).unwrap();
        assert_eq!(first, backwards);
        assert_ne!(first, named(&request(labels[1..].to_vec())).unwrap());
        let id = "0123456789abcdef".to_owned();
        let network = RemoveNetworkRequest {
            network: "a".to_owned(),
            as_prune: false,
            request_id: id.clone(),
        };
        let service = RemoveServiceRequest {
            service: "a".to_owned(),
            keep_routes: false,
            refuse_if_routed: false,
            request_id: id,
        };
        assert_eq!(network.encode_to_vec(), service.encode_to_vec());
        assert_ne!(named(&network).unwrap(), named(&service).unwrap());
        assert_eq!(named(&RemoveNetworkRequest::default()).unwrap(), None);
    }
}
