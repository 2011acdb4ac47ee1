//! Finds and announces public addresses: those by which other nodes know a machine behind address
//! translation.

mod clash;
mod interfaces;
mod name;
mod paths;
mod reflect;
mod service;

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use weft_identity::LiveIdentity;
use weft_model::NodeId;

use crate::node::{Joined, Node};

pub use clash::placeholder;
pub use name::PublicName;
pub use reflect::keeps_majority;
pub use service::AddressApi;

/// Timeout for a machine to answer at an address.
const ANSWER: Duration = Duration::from_secs(3);

/// Keeps the paths to other nodes and this node's public address up to date, while it is a member.
pub async fn run(node: Weak<Node>, joined: Arc<Joined>) {
    tokio::join!(
        clash::run(&node, &joined),
        interfaces::run(&node, &joined),
        paths::run(&node, &joined),
        reflect::run(&node, &joined),
        name::run(&node, &joined)
    );
}

/// Makes `address` the public one of this node, and tells the managers.
async fn announce(node: &Arc<Node>, joined: &Arc<Joined>, address: SocketAddr) -> io::Result<()> {
    let former = joined.member().announced().address;
    node.update_member(joined, |member| {
        member.public = member.public.at(address, member.local());
        member.manager_moved(former, address);
    })?;
    tracing::info!(%former, %address, "other nodes reach this host at another public address; announcing it");
    node.worker().manager_moved(former, address);
    node.refresh_description(joined).await;
    Ok(())
}

/// Returns whether a member answers at exactly this address.
async fn answers(identity: &LiveIdentity, address: SocketAddr, node: NodeId) -> bool {
    let config = weft_identity::member_client_config(identity, &node.to_string());
    tokio::time::timeout(ANSWER, weft_identity::answers(config, address, node))
        .await
        .unwrap_or(false)
}
