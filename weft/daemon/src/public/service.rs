//! Tells other machines how this node sees them.

use std::{
    net::{IpAddr, SocketAddr},
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::{io::AsyncReadExt as _, net::TcpStream, time::timeout};
use tonic::{Code, Request, Response, Status};
use weft_manager::{
    api::join::{check_newcomer, manager_peers},
    gate::{Caller, Origin},
    manager::Manager,
};
use weft_proto::{
    convert::{
        node::role,
        status::{hinted, needs_manager},
    },
    v1::{
        AdoptAddressRequest, AdoptAddressResponse, GreetRequest, GreetResponse, ReflectRequest,
        ReflectResponse, address_service_server::AddressService,
    },
};

use super::{ANSWER, announce, answers};
use crate::{
    addresses, contacts,
    node::Node,
    refusal::{failed, not_a_member},
};

/// Maximum time for the leader to record this manager's public address.
const RECORDED_WITHIN: Duration = Duration::from_secs(8);
/// Length of a greeting's nonce in bytes.
const NONCE: usize = 16;

pub struct AddressApi(pub Weak<Node>);

impl AddressApi {
    fn node(&self) -> Result<Arc<Node>, Status> {
        self.0.upgrade().ok_or_else(|| Status::unavailable("the daemon is stopping"))
    }

    fn manager(&self) -> Result<Arc<Manager>, Status> {
        self.node()?.manager().ok_or_else(|| needs_manager(tonic::Code::Unavailable, None))
    }
}

#[tonic::async_trait]
impl AddressService for AddressApi {
    async fn greet(
        &self,
        request: Request<GreetRequest>,
    ) -> Result<Response<GreetResponse>, Status> {
        let (manager, source) = (self.manager()?, source_of(&request)?);
        let request = request.into_inner();
        let granted = check_newcomer(&manager, &request.token, source).await?;
        let nonce = <[u8; NONCE]>::try_from(request.nonce.as_slice())
            .map_err(|_| Status::invalid_argument(format!("the nonce must have {NONCE} bytes")))?;
        let own = target(&request.addr)?;
        let public = match request.public_addr.as_str() {
            "" => SocketAddr::new(source, own.port()),
            given => target(given)?,
        };
        let (at_own, at_public) = tokio::join!(call_back(own, nonce), call_back(public, nonce));
        let state = manager.view();
        let holder = state
            .nodes()
            .find(|node| node.description.data_path == own.ip() || node.description.address == own);
        let holder = holder.filter(|node| node.description.machine != request.machine);
        Ok(Response::new(GreetResponse {
            role: role(granted).into(),
            seen_from: source.to_string(),
            addr_error: at_own.err().unwrap_or_default(),
            public_addr_error: at_public.err().unwrap_or_default(),
            managers: manager_peers(&state),
            supports_public: true,
            addr_taken: holder.is_some() || state.removed_nodes().any(|node| node.address == own),
            extra_port: self.node()?.settings().extra_port.map_or(0, u32::from),
            data_path_ipv6: (state
                .manager_nodes()
                .filter(|it| !it.description.no_vxlan)
                .min_by_key(|it| it.number))
            .map(|it| it.description.data_path.is_ipv6()),
            holder_connected: holder.is_some_and(|node| node.in_touch()),
        }))
    }

    async fn adopt(
        &self,
        request: Request<AdoptAddressRequest>,
    ) -> Result<Response<AdoptAddressResponse>, Status> {
        let (node, manager, source) = (self.node()?, self.manager()?, source_of(&request)?);
        check_newcomer(&manager, &request.get_ref().token, source).await?;
        let mut address = target(&request.get_ref().addr)?;
        let joined = node.joined().ok_or_else(not_a_member)?;
        let member = joined.member();
        if Some(address.port()) == node.settings().extra_port {
            address.set_port(member.announced().address.port());
        }
        let obstacle = match member.public.address {
            Some(public) if public == address => None,
            Some(public) => Some(format!("the manager's public address is {public}")),
            None if address.is_ipv4() != member.address.is_ipv4() => {
                Some(format!("{} is of another IP version", address.ip()))
            }
            None if addresses::is_own(address.ip())? => {
                Some(format!("{} is on another interface of the manager", address.ip()))
            }
            None => None,
        };
        if let Some(obstacle) = obstacle {
            return Err(hinted(Code::FailedPrecondition, obstacle, None));
        }
        if member.public.address.is_none() {
            let announced = announce(&node, &joined, address).await;
            announced.map_err(|error| failed("the manager cannot save its address", &error))?;
        }
        let mut changes = manager.store().watch();
        let is_recorded =
            || manager.view().node(member.node).is_some_and(|it| it.description.address == address);
        let recorded = async { while !is_recorded() && changes.changed().await.is_ok() {} };
        if timeout(RECORDED_WITHIN, recorded).await.is_err() {
            return Err(Status::failed_precondition("the leader has not recorded the address yet"));
        }
        Ok(Response::new(AdoptAddressResponse {}))
    }

    async fn reflect(
        &self,
        request: Request<ReflectRequest>,
    ) -> Result<Response<ReflectResponse>, Status> {
        let caller = request.extensions().get::<Caller>().and_then(Caller::node);
        let caller = caller.ok_or_else(|| Status::permission_denied("the caller is not a node"))?;
        let joined = self.node()?.joined().ok_or_else(not_a_member)?;
        let (source, announced) = (source_of(&request)?, target(&request.get_ref().addr)?);
        let mut reply = ReflectResponse { seen_from: source.to_string(), ..Default::default() };
        if source != announced.ip() {
            (reply.answers_at_addr, reply.answers_at_source) = tokio::join!(
                answers(&joined.identity, announced, caller),
                answers(&joined.identity, SocketAddr::new(source, announced.port()), caller),
            );
        }
        if reply.answers_at_source && !reply.answers_at_addr {
            contacts::note_manager(
                &*self.node()?,
                &joined,
                caller,
                SocketAddr::new(source, announced.port()),
            );
        }
        Ok(Response::new(reply))
    }
}

fn source_of<T>(request: &Request<T>) -> Result<IpAddr, Status> {
    let source = request.extensions().get::<Origin>().and_then(|origin| origin.source);
    let missing = || Status::failed_precondition("the call has no source address");
    source.map(|ip| ip.to_canonical()).ok_or_else(missing)
}

/// Parses an address of the caller. Those that lead to this host or its link only are refused.
fn target(text: &str) -> Result<SocketAddr, Status> {
    let address: SocketAddr =
        text.parse().map_err(|_| Status::invalid_argument("an address must be IP:PORT"))?;
    addresses::reachable("address", address.ip().to_canonical())?;
    Ok(address)
}

/// Checks that the machine that has sent `nonce` answers at `address`. Nothing is sent to it.
async fn call_back(address: SocketAddr, nonce: [u8; NONCE]) -> Result<(), String> {
    let connected = timeout(ANSWER, TcpStream::connect(address)).await;
    let connected = connected.map_err(|_| "no answer".to_owned())?;
    let mut stream = connected.map_err(|error| error.kind().to_string())?;
    let mut heard = [0; NONCE];
    let read = timeout(ANSWER, stream.read_exact(&mut heard)).await;
    match matches!(read, Ok(Ok(_))) && heard == nonce {
        true => Ok(()),
        false => Err("another machine or program answers there".to_owned()),
    }
}
