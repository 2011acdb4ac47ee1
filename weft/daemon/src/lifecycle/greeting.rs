//! Checks before a node joins that it and the managers reach each other, and finds the public
//! addresses that this takes.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::{io::AsyncWriteExt as _, net::TcpListener};
use tonic::{Code, Status, transport::Channel};
use weft_identity::{HostPort, JoinToken};
use weft_model::NodeId;
use weft_proto::{
    convert::status::hinted,
    v1::{
        self, AdoptAddressRequest, GreetRequest, GreetResponse,
        address_service_client::AddressServiceClient,
    },
};

use super::deadline::with_deadline;
use crate::{
    addresses::{OwnAddresses, source_towards},
    membership::Closure,
    public::placeholder,
};

/// Pause after a connection could not be accepted.
const ACCEPT_AGAIN: Duration = Duration::from_millis(50);

/// A manager, before this node has a certificate.
pub(super) struct Contact<'a> {
    pub(super) channel: Channel,
    pub(super) remote: &'a HostPort,
    pub(super) token: &'a JoinToken,
}

impl Contact<'_> {
    /// Lets the manager try to reach this node.
    pub(super) async fn greet(
        &self,
        own: &OwnAddresses,
        listener: &TcpListener,
        machine: String,
    ) -> Result<GreetResponse, Status> {
        let nonce: [u8; 16] = rand::random();
        let request = GreetRequest {
            token: self.token.to_string(),
            nonce: nonce.to_vec(),
            addr: own.local.address.to_string(),
            public_addr: own.public.address.map(|it| it.to_string()).unwrap_or_default(),
            machine,
        };
        let mut client = AddressServiceClient::new(self.channel.clone());
        let greeted = tokio::select! {
            greeted = with_deadline(self.remote, client.greet(request)) => greeted,
            never = answer_with(listener, nonce) => match never {},
        };
        Ok(greeted?.into_inner())
    }

    /// Returns an address of a manager in the cluster's IP version, if `own` has the other one.
    pub(super) async fn in_cluster_family(
        &self,
        own: &OwnAddresses,
        greeting: &GreetResponse,
    ) -> Option<SocketAddr> {
        let announced =
            Vec::from_iter(greeting.managers.iter().filter_map(|it| path(it, &it.addr)));
        let is_other = |(_, at): &(NodeId, SocketAddr)| at.is_ipv4() != own.local.address.is_ipv4();
        if !announced.iter().all(is_other) {
            return None;
        }
        let all = [self.resolved(&greeting.managers).await, announced].concat();
        self.first_answer(all.into_iter().filter(is_other).collect()).await
    }

    /// Completes `own` with the public address that the manager has reached, and returns notes on
    /// what the node cannot do.
    ///
    /// # Errors
    /// If the node could not work in its role. The cluster then has no record of it.
    pub(super) async fn conclude(
        &self,
        own: &mut OwnAddresses,
        greeting: &GreetResponse,
    ) -> Result<Vec<String>, Status> {
        let mut notes = Vec::from_iter(settle(own, greeting)?);
        let is_ipv6 = own.local.data_path.is_ipv6();
        own.closure.other_family = greeting.data_path_ipv6 == Some(!is_ipv6);
        if own.closure.other_family {
            let [ours, theirs] = if is_ipv6 { ["IPv6", "IPv4"] } else { ["IPv4", "IPv6"] };
            let fact = format!("this node uses {ours}, and the cluster {theirs}");
            let mut managers = greeting.managers.iter().filter_map(|it| path(it, &it.addr));
            if greeting.role() == v1::Role::Manager
                && managers.any(|(_, at)| source_towards(&at).is_none())
            {
                let hint = format!("give this host an {theirs} address, or join it as a worker");
                return Err(hinted(
                    Code::FailedPrecondition,
                    format!("{fact}, which a manager needs"),
                    Some(&hint),
                ));
            }
            notes.push(format!("{fact}; services on unencrypted overlay networks get no tasks here: create networks with --opt encrypted"));
        }
        let port = self.remote.port();
        own.extra_port = (greeting.extra_port == u32::from(port)).then_some(port);
        self.reach_a_manager(&greeting.managers, own).await?;
        Ok(notes)
    }

    /// Pairs each manager with each address of what the user has given.
    async fn resolved(&self, managers: &[v1::ManagerPeer]) -> Vec<(NodeId, SocketAddr)> {
        let found = self.remote.resolve().await;
        let ids = managers.iter().filter_map(|peer| peer.node_id.parse::<NodeId>().ok());
        ids.flat_map(|id| found.iter().map(move |address| (id, *address))).collect()
    }

    /// Makes sure that a manager answers at an address that it announces. If none does, the address
    /// that the user gave becomes the public one of its manager.
    async fn reach_a_manager(
        &self,
        managers: &[v1::ManagerPeer],
        own: &OwnAddresses,
    ) -> Result<(), Status> {
        let mut announced: Vec<(NodeId, SocketAddr)> = Vec::new();
        for peer in managers {
            announced.extend(path(peer, &peer.addr).into_iter().chain(other_path(peer, own)));
        }
        if let Some(port) = own.extra_port {
            let extra = announced.iter().map(|(id, it)| (*id, SocketAddr::new(it.ip(), port)));
            announced.extend(extra.collect::<Vec<_>>());
        }
        // A cluster on the loopback interface refuses the node with a message of its own.
        let is_known = |(_, address): &(NodeId, SocketAddr)| {
            Some(*address) == self.remote.socket_addr() || address.ip().is_loopback()
        };
        if announced.iter().any(is_known) || self.first_answer(announced).await.is_some() {
            return Ok(());
        }
        let adopted = match self.first_answer(self.resolved(managers).await).await {
            Some(address) => self.adopt(address).await.map_err(|it| it.message().to_owned()),
            None => Err("it has stopped answering".to_owned()),
        };
        adopted.map_err(|why| {
            let list = Vec::from_iter(managers.iter().map(|peer| peer.addr.as_str())).join(", ");
            let message = format!(
                "this host cannot reach the managers at their addresses ({list}), and cannot keep \
                 using {}: {why}",
                self.remote
            );
            let hint = "open these addresses to this host, or let a manager advertise one that it can reach";
            hinted(Code::FailedPrecondition, message, Some(hint))
        })
    }

    async fn adopt(&self, address: SocketAddr) -> Result<(), Status> {
        let mut client = AddressServiceClient::new(weft_identity::bootstrap_channel(
            self.token,
            &address.into(),
        ));
        let request =
            AdoptAddressRequest { token: self.token.to_string(), addr: address.to_string() };
        with_deadline(self.remote, client.adopt(request)).await.map(drop)
    }

    /// Returns the first address at which the expected manager answers.
    async fn first_answer(&self, candidates: Vec<(NodeId, SocketAddr)>) -> Option<SocketAddr> {
        let mut attempts = FuturesUnordered::new();
        for (node, address) in candidates {
            let config = weft_identity::bootstrap_client_config(self.token.ca_digest);
            attempts.push(async move {
                weft_identity::answers(config, address, node).await.then_some(address)
            });
        }
        while let Some(answered) = attempts.next().await {
            if answered.is_some() {
                return answered;
            }
        }
        None
    }
}

fn path(peer: &v1::ManagerPeer, address: &str) -> Option<(NodeId, SocketAddr)> {
    peer.node_id.parse().ok().zip(address.parse().ok())
}

/// Returns the address that connections try before the one that a manager announces.
pub(super) fn other_path(
    peer: &v1::ManagerPeer,
    own: &OwnAddresses,
) -> Option<(NodeId, SocketAddr)> {
    let second =
        path(peer, &peer.second_addr).filter(|it| it.1.is_ipv4() == own.local.address.is_ipv4());
    second.or_else(|| path(peer, &peer.private_addr))
}

/// Writes `nonce` to each connection, by which the manager recognizes this machine.
async fn answer_with(listener: &TcpListener, nonce: [u8; 16]) -> ! {
    loop {
        match listener.accept().await {
            // The manager reports a connection that has failed.
            Ok((mut stream, _)) => drop(stream.write_all(&nonce).await),
            Err(_) => tokio::time::sleep(ACCEPT_AGAIN).await,
        }
    }
}

/// Decides on the public address, and returns a note if the node is closed.
fn settle(own: &mut OwnAddresses, greeting: &GreetResponse) -> Result<Option<String>, Status> {
    let (local, is_given) = (own.local.address, own.public.address.is_some());
    let seen = greeting.seen_from.parse::<IpAddr>().ok();
    let seen = seen.filter(|ip| !ip.is_loopback() && ip.is_ipv4() == local.is_ipv4());
    let translated = seen.filter(|ip| !crate::addresses::is_own(*ip).unwrap_or(true));
    let public = own.public.address.or(translated.map(|ip| SocketAddr::new(ip, local.port())));
    let at_local = greeting.addr_error.is_empty();
    let at_public = public.filter(|_| greeting.public_addr_error.is_empty());
    let is_shared = greeting.holder_connected || (greeting.addr_taken && translated.is_some());
    if !is_given {
        let chosen = at_public.filter(|_| !at_local || is_shared);
        if let Some(address) = chosen.or_else(|| is_shared.then(|| placeholder(local))) {
            own.public = own.public.at(address, own.local);
        }
    }
    // A manager in the same private network may be unable to reach the public address.
    let is_neighbour = at_local && (!is_given || translated.is_none());
    let is_announced = at_public.is_some() && at_public == own.public.address;
    if is_neighbour || is_announced {
        return Ok(None);
    }
    let cause = match (public, at_public) {
        (Some(public), None) => format!("at {public}: {}", greeting.public_addr_error),
        (Some(_), Some(_)) | (None, _) => format!("at {local}: {}", greeting.addr_error),
    };
    let message = format!("the manager cannot connect to this node {cause}");
    let port = public.unwrap_or(local).port();
    let mut remedy = format!("allow TCP port {port} to this host in all firewalls and routers");
    if let Some(seen) = translated.filter(|ip| Some(*ip) != public.map(|it| it.ip())) {
        remedy += &format!(", and check the address: the manager sees this host as {seen}");
    }
    if is_given || greeting.role() == v1::Role::Manager {
        return Err(hinted(Code::FailedPrecondition, message, Some(&remedy)));
    }
    // Plain overlay networks are tested once the node is a member.
    own.closure = Closure { closed: true, no_vxlan: true, ..own.closure };
    let (place, reach) = match translated {
        Some(seen) => (format!("behind NAT at {seen}"), ""),
        None => ("behind a firewall".to_owned(), ", unless their UDP port is open"),
    };
    Ok(Some(format!(
        "this node is {place}, and needs no open port; services on unencrypted overlay networks \
         get no tasks here{reach}: create networks with --opt encrypted"
    )))
}
