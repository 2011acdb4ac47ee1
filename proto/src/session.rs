//! Messages of the session between a worker and a manager, and their encoding.

use std::{net::IpAddr, time::Duration};

use tonic::Status;
use weft_model::{NodeId, TunnelReport, object::NodeDescription, spec::Role};

use crate::{
    convert::{
        node::{description, description_of, role, role_of},
        session::{AssignmentsUpdate, Reports, tunnel_from_wire, tunnel_to_wire},
        status::invalid,
    },
    v1::{ManagerPeer, SessionRequest, SessionResponse, session_request, session_response},
};

const BOOT_ID_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq)]
pub enum FromWorker {
    /// First message, sent again whenever the description changes. Boxed, because the queue of each
    /// session has room for dozens of messages.
    Hello(Box<Hello>),
    Heartbeat,
    /// The node's data plane matches the assignments of this revision.
    Applied(u64),
    /// Status of the node's tasks.
    Reports(Reports),
    /// Keys of the node for encrypted links.
    Tunnel(TunnelReport),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    pub description: NodeDescription,
    /// Random for each start of the daemon.
    pub boot_id: String,
    /// Incarnation of the Raft store, on managers.
    pub raft_incarnation: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum ToWorker {
    /// First message.
    Welcome(Welcome),
    Assignments(AssignmentsUpdate),
    /// The reports up to this number are in the log.
    ReportsTaken(u64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Welcome {
    pub heartbeat: Duration,
    /// Number, ID and address of all managers, to reconnect if this one fails.
    pub managers: Vec<(u64, NodeId, String)>,
    pub role: Role,
    /// Source address of the node's connection, if the transport knows it.
    pub seen_from: Option<IpAddr>,
}

impl FromWorker {
    pub fn to_wire(&self) -> SessionRequest {
        use session_request::{Applied, Heartbeat, Request as Wire};
        let request = match self {
            Self::Hello(hello) => Wire::Hello(session_request::Hello {
                description: Some(description(&hello.description)),
                boot_id: hello.boot_id.clone(),
                raft_incarnation: hello.raft_incarnation.clone().unwrap_or_default(),
            }),
            Self::Heartbeat => Wire::Heartbeat(Heartbeat {}),
            Self::Applied(revision) => Wire::Applied(Applied { revision: *revision }),
            Self::Reports(reports) => Wire::Reports(reports.to_wire()),
            Self::Tunnel(report) => Wire::Tunnel(tunnel_to_wire(report)),
        };
        SessionRequest { request: Some(request) }
    }

    pub fn from_wire(request: &SessionRequest) -> Result<Self, Status> {
        use session_request::Request as Wire;
        match &request.request {
            Some(Wire::Hello(hello)) => Ok(Self::Hello(Box::new(hello_of(hello)?))),
            Some(Wire::Heartbeat(_)) => Ok(Self::Heartbeat),
            Some(Wire::Applied(applied)) => Ok(Self::Applied(applied.revision)),
            Some(Wire::Reports(bytes)) => Reports::from_wire(bytes)
                .map(Self::Reports)
                .map_err(|error| Status::invalid_argument(format!("{error}: {}", error.source))),
            Some(Wire::Tunnel(bytes)) => tunnel_from_wire(bytes)
                .map(Self::Tunnel)
                .map_err(|error| Status::invalid_argument(format!("{error}: {}", error.source))),
            None => {
                Err(Status::invalid_argument("this version does not support this type of message"))
            }
        }
    }
}

fn hello_of(hello: &session_request::Hello) -> Result<Hello, Status> {
    let missing = || Status::invalid_argument("the hello has no node description");
    let description = hello.description.as_ref().ok_or_else(missing)?;
    if hello.boot_id.is_empty() || hello.boot_id.len() > BOOT_ID_MAX {
        let message = format!("the boot ID must have 1 to {BOOT_ID_MAX} characters");
        return Err(Status::invalid_argument(message));
    }
    let incarnation = Some(hello.raft_incarnation.clone()).filter(|text| !text.is_empty());
    Ok(Hello {
        description: description_of(description).map_err(|error| invalid(&error))?,
        boot_id: hello.boot_id.clone(),
        raft_incarnation: incarnation,
    })
}

impl ToWorker {
    pub fn to_wire(&self) -> SessionResponse {
        use session_response::Response as Wire;
        let response = match self {
            Self::Welcome(welcome) => Wire::Welcome(session_response::Welcome {
                heartbeat_ms: u32::try_from(welcome.heartbeat.as_millis()).unwrap_or(u32::MAX),
                managers: welcome.managers.iter().map(manager_peer).collect(),
                role: role(welcome.role).into(),
                seen_from: welcome
                    .seen_from
                    .map(|ip| ip.to_canonical().to_string())
                    .unwrap_or_default(),
            }),
            Self::Assignments(update) => Wire::Assignments(update.to_wire()),
            Self::ReportsTaken(number) => Wire::ReportsTaken(*number),
        };
        SessionResponse { response: Some(response) }
    }

    /// Decodes a message. Assignments of a later release are logged and skipped.
    pub fn from_wire(message: SessionResponse) -> Result<Self, String> {
        use session_response::Response as Wire;
        let manager =
            |peer: ManagerPeer| Some((peer.number, peer.node_id.parse().ok()?, peer.addr));
        Ok(match message.response.ok_or("received an empty message")? {
            Wire::Welcome(welcome) => Self::Welcome(Welcome {
                heartbeat: Duration::from_millis(u64::from(welcome.heartbeat_ms.max(1))),
                managers: welcome.managers.into_iter().filter_map(manager).collect(),
                role: role_of(welcome.role).ok().flatten().unwrap_or(Role::Worker),
                seen_from: welcome.seen_from.parse().ok(),
            }),
            Wire::Assignments(wire) => {
                let understood =
                    AssignmentsUpdate::from_wire(&wire).map_err(|error| error.to_string())?;
                for error in understood.unreadable {
                    tracing::warn!(%error, "ignored an assignment of a later release; upgrade Weft on this node");
                }
                Self::Assignments(understood.update)
            }
            Wire::ReportsTaken(number) => Self::ReportsTaken(number),
        })
    }
}

/// Converts a manager's number, ID and address for nodes.
pub fn manager_peer((number, node, address): &(u64, NodeId, String)) -> ManagerPeer {
    let (node_id, addr) = (node.to_string(), address.clone());
    ManagerPeer { number: *number, node_id, addr, ..ManagerPeer::default() }
}
