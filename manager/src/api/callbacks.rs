//! The lines of closed nodes, and the connections that nodes open to answer a ticket or to reach
//! each other.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    io::{AsyncWriteExt as _, copy, split},
    sync::mpsc,
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use weft_identity::{ConnectionInfo, Opening, Pipe, answers, connect_tcp, member_client_config};
use weft_model::{NodeId, object::closed_recheck};
use weft_proto::v1::{
    ListenRequest, ListenResponse, callback_service_server::CallbackService, listen_response,
};

use super::{Answer, Api, calling_node};
use crate::{
    gate::{Credential, judge},
    manager::Manager,
    shared::{Core, Line},
};

/// Maximum number of tickets that a node has not read yet.
const TICKETS_MAX: usize = 64;
/// Pause between the two attempts that a node must miss to count as closed.
const SECOND_ATTEMPT: Duration = Duration::from_millis(500);
/// Timeout for an open node at each of its addresses, and for the end of a connection.
const PATIENCE: Duration = Duration::from_secs(2);
/// Bytes in each direction between a node's connection and its user.
const BUFFER: usize = 64 << 10;

#[tonic::async_trait]
impl CallbackService for Api {
    type ListenStream = ReceiverStream<Result<ListenResponse, Status>>;

    async fn listen(&self, request: Request<ListenRequest>) -> Answer<Self::ListenStream> {
        let (manager, node) = (self.manager()?, calling_node(&request)?);
        if manager.view().node(node).is_none() {
            return Err(Status::unavailable("this manager does not know the node yet"));
        }
        let (line, messages) = mpsc::channel(TICKETS_MAX);
        let core = Arc::clone(&manager.core);
        core.channels.callbacks().add_line(node, line.clone());
        manager.spawn(async move {
            tokio::select! {
                () = line.closed() => {}
                () = watch_closed(&core, node, &line) => {}
            }
            core.channels.callbacks().remove_line(node, &line);
        });
        Ok(Response::new(ReceiverStream::new(messages)))
    }
}

/// Tells a node whether it is closed, until it is not or has a newer line.
async fn watch_closed(core: &Core, node: NodeId, line: &Line) {
    while core.channels.callbacks().line(node).is_some_and(|it| it.same_channel(line)) {
        let mut closed = !connects(core, node).await;
        if closed {
            sleep(SECOND_ATTEMPT).await;
            closed = !connects(core, node).await;
        }
        let response = Some(listen_response::Response::Closed(closed));
        if line.send(Ok(ListenResponse { response })).await.is_err() || !closed {
            return;
        }
        let nodes = core.store.view().nodes().count();
        sleep(closed_recheck(nodes)).await;
    }
}

/// Returns whether the node answers at one of its addresses.
async fn connects(core: &Core, node: NodeId) -> bool {
    let config = member_client_config(&core.identity, &node.to_string());
    let attempts = FuturesUnordered::new();
    for address in addresses(core, node) {
        attempts.push(answers(Arc::clone(&config), address, node));
    }
    attempts.any(std::future::ready).await
}

/// Returns the announced address of a member, and its private one if it has one.
fn addresses(core: &Core, node: NodeId) -> Vec<SocketAddr> {
    let state = core.store.view();
    let all = state.node(node).into_iter().flat_map(|node| node.description.addresses());
    all.map(|it| it.address).collect()
}

/// Serves a connection for [`weft_identity::Purpose::Callback`], or drops it if it is not from a
/// member.
pub fn accept(manager: &Manager, info: &ConnectionInfo, connection: Pipe) {
    let core = Arc::clone(&manager.core);
    let Some(peer) = info.peer.as_ref().filter(|_| !info.signer.former) else { return };
    let (credential, cluster) = (Credential::of_peer(peer, &info.signer.root), core.cluster);
    let caller = judge(&credential, Some(&cluster.to_string()), Some(&core.store.view()));
    let Some(node) = caller.ok().and_then(|caller| caller.node()) else { return };
    manager.spawn(async move {
        tokio::select! {
            biased;
            () = removal(&core, node) => {}
            served = serve(&core, node, connection) => if let Err(error) = served {
                tracing::debug!(node = %node.short(), %error, "a connection to a closed node has failed");
            },
        }
    });
}

async fn serve(core: &Core, caller: NodeId, mut connection: Pipe) -> io::Result<()> {
    let callbacks = core.channels.callbacks();
    match Opening::read(&mut connection).await? {
        Opening::Answer(ticket) => {
            // The connection stays with this task, which ends when the node is removed.
            let (near, far) = tokio::io::duplex(BUFFER);
            match callbacks.answer(caller, ticket, Box::new(far)) {
                true => splice(connection, Box::new(near)).await,
                false => Ok(()),
            }
        }
        Opening::Reach(node) => {
            let _room = callbacks.reserve_splice(node).ok_or(io::ErrorKind::QuotaExceeded)?;
            let reached = async { splice(connection, reach(core, node).await?).await };
            tokio::select! {
                biased;
                () = removal(core, node) => Ok(()),
                reached = reached => reached,
            }
        }
    }
}

/// Opens a connection to the cluster port of a node, or lets the node open it.
async fn reach(core: &Core, node: NodeId) -> io::Result<Pipe> {
    let callbacks = core.channels.callbacks();
    if callbacks.line(node).is_some() {
        return callbacks.clone().request(node).await;
    }
    let config = member_client_config(&core.identity, &node.to_string());
    let address = match addresses(core, node)[..] {
        [announced] => announced,
        // Any machine may have the private address.
        [announced, private] => match timeout(PATIENCE, answers(config, private, node)).await {
            Ok(true) => private,
            Ok(false) | Err(_) => announced,
        },
        _ => return Err(io::ErrorKind::NotFound.into()),
    };
    Ok(Box::new(timeout(PATIENCE, connect_tcp(address)).await??))
}

/// Copies bytes in both directions until one ends. HTTP/2 has no use for half a connection, and the
/// other end may be gone without a trace.
async fn splice(one: Pipe, other: Pipe) -> io::Result<()> {
    let ((mut from_one, mut to_one), (mut from_other, mut to_other)) = (split(one), split(other));
    let copied = tokio::select! {
        copied = copy(&mut from_one, &mut to_other) => copied,
        copied = copy(&mut from_other, &mut to_one) => copied,
    };
    // Dropping the connections closes them in any case.
    let _ = timeout(PATIENCE, async { tokio::join!(to_one.shutdown(), to_other.shutdown()) }).await;
    copied.map(drop)
}

/// Waits until `node` is not a member.
async fn removal(core: &Core, node: NodeId) {
    let mut changes = core.restrictions.subscribe();
    while core.store.view().node(node).is_some() && changes.changed().await.is_ok() {}
}
