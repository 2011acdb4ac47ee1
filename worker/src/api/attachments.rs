//! Service for external network namespaces that are attached to cluster networks.

use std::{path::PathBuf, sync::Arc};

use tonic::{Code, Request, Response, Status};
use weft_overlay::{kernel::router::GUEST_LINK, names};
use weft_proto::{
    convert::status::{hinted, relayed},
    v1::{
        AttachRequest, AttachResponse, Attachment, AttachmentDevice, AttachmentState,
        DetachRequest, DetachResponse, ListAttachmentsRequest, ListAttachmentsResponse,
        attachment_service_server::AttachmentService,
    },
};

use super::{Reply, RetryCache, describe, internal};
use crate::attach::{
    AttachError, AttachmentManager, AttachmentRequest, Device, DeviceKind, Intent, Progress,
};
use crate::host::netns::{NetnsError, check_ifname};
use crate::{network::desired::AssignmentIndex, worker::Worker};

const OWNER_MAX: usize = 1024;
/// Kinds of devices in the API and in the data plane.
const DEVICES: [(AttachmentDevice, DeviceKind); 4] = [
    (AttachmentDevice::Tap, DeviceKind::Tap),
    (AttachmentDevice::Bridge, DeviceKind::Bridge),
    (AttachmentDevice::Veth, DeviceKind::Veth),
    (AttachmentDevice::Host, DeviceKind::Host),
];
const REQUEST_MAX: usize = 64;

pub struct AttachmentApi {
    manager: Arc<AttachmentManager>,
    retries: RetryCache,
}

impl AttachmentApi {
    pub fn new(worker: &Worker) -> Self {
        Self { manager: worker.attachments(), retries: RetryCache::default() }
    }
}

#[tonic::async_trait]
impl AttachmentService for AttachmentApi {
    async fn attach(&self, request: Request<AttachRequest>) -> Reply<AttachResponse> {
        let attachment_request = attachment_request(request.into_inner())?;
        let of = Arc::clone(&self.manager);
        // Continues if the caller disconnects, so that no attachment is left half done.
        let attached = weft_proto::task::spawn(async move { of.attach(attachment_request).await });
        let intent = attached.await.map_err(internal)?.map_err(status)?;
        Ok(Response::new(AttachResponse { attachment: Some(shown(&self.manager, &intent)) }))
    }

    async fn detach(&self, request: Request<DetachRequest>) -> Reply<DetachResponse> {
        let request = request.into_inner();
        let detach = async {
            let intent = self.manager.detach(&request.attachment).await.map_err(status)?;
            Ok(DetachResponse { attachment_id: intent.id.to_string() })
        };
        self.retries.once(&request.request_id, &request, detach).await.map(Response::new)
    }

    async fn list(
        &self,
        _request: Request<ListAttachmentsRequest>,
    ) -> Reply<ListAttachmentsResponse> {
        let manager = &self.manager;
        let attachments = manager.intents().iter().map(|intent| shown(manager, intent)).collect();
        Ok(Response::new(ListAttachmentsResponse { attachments }))
    }
}

fn attachment_request(request: AttachRequest) -> Result<AttachmentRequest, Status> {
    if request.request_id.len() > REQUEST_MAX {
        return Err(Status::invalid_argument(format!(
            "the request ID is longer than {REQUEST_MAX} characters"
        )));
    }
    if request.owner.len() > OWNER_MAX {
        return Err(Status::invalid_argument(format!(
            "the owner is longer than {OWNER_MAX} bytes"
        )));
    }
    Ok(AttachmentRequest {
        device: device(&request)?,
        owner: request.owner,
        netns: PathBuf::from(request.netns_path),
        network: request.network,
        name: request.name,
        aliases: request.aliases,
        service: request.service,
        addresses: request.addresses,
        ifname: request.interface,
        request: request.request_id,
    })
}

fn device(request: &AttachRequest) -> Result<Option<Device>, Status> {
    let found = DEVICES.into_iter().find(|(device, _)| *device == request.device());
    let Some((_, kind)) = found else { return Ok(None) };
    if !request.netns_path.is_empty() {
        return Err(Status::invalid_argument("specify either a namespace or a device"));
    }
    let name = request.interface.clone();
    // The kernel expands `%d`, and the reconciler removes unknown links with names like its own.
    let reserved = name.contains('%') || name == GUEST_LINK || names::is_derived(&name);
    if reserved || !(name.is_empty() || check_ifname(&name).is_ok()) {
        let message = format!("invalid device name {}", weft_model::spec::escape(&name, 64));
        let hint = "use up to 15 letters, digits and dashes, such as tap-db";
        return Err(hinted(Code::InvalidArgument, message, Some(hint)));
    }
    Ok(Some(Device { kind, name }))
}

fn shown(manager: &AttachmentManager, intent: &Intent) -> Attachment {
    let assigned = manager.assigned();
    let assignments = Arc::clone(&assigned.borrow().1);
    let indexed = AssignmentIndex::new(&assignments);
    let external = indexed.externals.get(&intent.id);
    let service = external.and_then(|external| external.service);
    let service = service.and_then(|service| indexed.service(service));
    let network = describe::network(0, intent.id, &indexed).map(|mut network| {
        network.interface.clone_from(&intent.ifname);
        if let Some(device) = &intent.device {
            network.interface.clone_from(&device.name);
            // A guest chooses its own.
            network.mac_address.clear();
        }
        if !manager.has_default_route(intent, &indexed) {
            network.gateways.clear();
        }
        network.aliases = external.map(|external| external.aliases.clone()).unwrap_or_default();
        network
    });
    let (status, state) = match intent.phase {
        Progress::Asking => ("attaching", AttachmentState::Attaching),
        Progress::Attached if external.is_some_and(|external| !external.ready) => {
            ("attaching", AttachmentState::Attaching)
        }
        Progress::Attached => ("attached", AttachmentState::Attached),
        Progress::Leaving => ("detaching", AttachmentState::Detaching),
    };
    let device = DEVICES.into_iter().find(|(_, kind)| Some(*kind) == intent.kind());
    Attachment {
        device: device.map(|(device, _)| device.into()).unwrap_or_default(),
        owner: intent.owner.clone(),
        dns_server: intent.dns_server().to_string(),
        id: intent.id.to_string(),
        name: intent.name.clone(),
        netns_path: intent.netns.display().to_string(),
        network,
        service_name: service.map(|service| service.name.clone()).unwrap_or_default(),
        status: status.to_owned(),
        state: state.into(),
    }
}

fn status(error: AttachError) -> Status {
    let (code, hint) = match &error {
        AttachError::Managers(status) => return relayed(status, status.message()),
        AttachError::Netns(NetnsError::Interface { .. }) => {
            (Code::FailedPrecondition, "choose another name with --ifname")
        }
        AttachError::Netns(NetnsError::Look { .. }) => (Code::Internal, ""),
        AttachError::Netns(
            NetnsError::Relative { .. }
            | NetnsError::Open { .. }
            | NetnsError::Other { .. }
            | NetnsError::Host { .. },
        ) => (
            Code::InvalidArgument,
            "specify the namespace's path, such as /run/netns/NAME or /proc/PID/ns/net",
        ),
        AttachError::Netns(NetnsError::BadName { .. }) => (Code::InvalidArgument, ""),
        AttachError::Twice { .. } => {
            (Code::AlreadyExists, "weft attach ls shows the networks and interfaces in use")
        }
        AttachError::DeviceExists { .. } => {
            (Code::AlreadyExists, "choose another name; Weft creates the device")
        }
        AttachError::Router { .. } => (Code::FailedPrecondition, ""),
        AttachError::Going { .. } => (Code::Aborted, "attach it again"),
        AttachError::Full | AttachError::Networks => {
            (Code::ResourceExhausted, "remove unused attachments with weft detach")
        }
        AttachError::Unknown { .. } => (Code::NotFound, ""),
        AttachError::Ambiguous { .. } => (Code::InvalidArgument, "specify more digits of the ID"),
        AttachError::AttachmentStore(_) => (Code::Internal, ""),
        AttachError::NotReady { .. } => (Code::DeadlineExceeded, ""),
        AttachError::NotGone { .. } => (Code::Unavailable, ""),
    };
    hinted(code, error.to_string(), Some(hint))
}
