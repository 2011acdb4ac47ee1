//! Finds the managers again by the names and addresses that the user has given.

use std::{
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::future::{join_all, try_join_all};
use tonic::{Code, Status};
use weft_identity::{HostPort, Proxy, client_config, who_answers};
use weft_model::NodeId;
use weft_proto::{
    convert::status::hinted,
    v1::{HttpProxy, ReconnectRequest},
};

use crate::{
    node::{Joined, Node},
    refusal::{failed, invalid, not_a_member},
};

const INTERVAL: Duration = Duration::from_secs(3);
/// Longer than an election, because a contact may be a former manager with a cluster of its own.
const LOST: Duration = Duration::from_secs(15);
/// Time for the managers to announce their addresses and to elect a leader.
const SESSION_WITHIN: Duration = Duration::from_secs(40);
/// Most contacts, and most addresses of each.
const MAX: usize = 16;

pub fn parse(text: &str) -> Result<HostPort, Status> {
    text.parse().map_err(|error| {
        invalid(
            format!("invalid address {text:?}: {error}"),
            "give a manager's address as HOST:2377",
        )
    })
}

/// Returns the proxy of the client's environment, or else that of the daemon's.
pub fn proxy(given: Option<&HttpProxy>, to: &HostPort) -> Result<Option<Proxy>, Status> {
    let given = given.map(|it| (it.addr.clone(), it.authorization.clone()));
    let found = given.or_else(|| weft_image::registry::tunnel_for(&to.to_string()));
    let Some((address, authorization)) = found else { return Ok(None) };
    match address.parse::<HostPort>() {
        Ok(_) => Ok(Some(Proxy { address, authorization })),
        Err(error) => Err(invalid(
            format!("invalid proxy {address:?}: {error}"),
            "set HTTPS_PROXY to http://HOST:PORT",
        )),
    }
}

/// Looks for managers whenever this member has no session.
pub async fn run(node: Weak<Node>, joined: Arc<Joined>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(node) = node.upgrade() else { return };
        joined.identity.update_moved(|all| {
            all.retain(|former, (id, _)| recorded(&node, *id).contains(former))
        });
        let lost = node.worker().session_status().borrow().lost;
        if lost.is_some_and(|since| since.elapsed() >= LOST) {
            let contacts = joined.member().contacts;
            let found = join_all(contacts.iter().map(|it| find(&joined, it))).await;
            note(&node, &joined, found.into_iter().flatten().flatten());
        }
    }
}

/// Replaces the contacts, and returns once the node has a session.
pub async fn reconnect(node: &Node, request: ReconnectRequest) -> Result<(), Status> {
    let (joined, contacts) = (node.joined().ok_or_else(not_a_member)?, request.remote_addrs);
    let first = contacts.first().filter(|_| contacts.len() <= MAX);
    let first = first.ok_or_else(|| {
        invalid(format!("1 to {MAX} addresses are needed"), "give each manager as HOST:2377")
    })?;
    let offered = proxy(request.proxy.as_ref(), &parse(first)?)?;
    let changing = node.changing.lock().await;
    let find_all = || try_join_all(contacts.iter().map(|it| find(&joined, it)));
    let mut found = find_all().await;
    if found.is_err() && offered.is_some() {
        Proxy::set(offered);
        found = find_all().await;
    }
    let found = found.and_then(|found| {
        let saved = node
            .update_member(&joined, |it| (it.contacts, it.proxy) = (contacts, Proxy::current()));
        saved.map(|()| found).map_err(|error| failed("failed to save the addresses", &error))
    });
    Proxy::set(joined.member().proxy);
    drop(changing);
    note(node, &joined, found?.into_iter().flatten());
    let mut session = node.worker().session_status();
    if tokio::time::timeout(SESSION_WITHIN, session.wait_for(|it| it.manager.is_some()))
        .await
        .is_ok()
    {
        return Ok(());
    }
    let message = format!(
        "the addresses are saved, but this node has no session yet: {}",
        session.borrow().error
    );
    let hint = "if several managers have moved, run this command on one of them, with the addresses of all";
    Err(hinted(Code::FailedPrecondition, message, Some(hint)))
}

/// Returns the managers that prove themselves at a contact; at least one.
async fn find(joined: &Joined, contact: &str) -> Result<Vec<(NodeId, SocketAddr)>, Status> {
    let addresses = parse(contact)?.resolve().await;
    let asked =
        addresses.iter().take(MAX).map(|at| who_answers(client_config(&joined.identity), *at));
    let (mut found, mut why) = (Vec::new(), "the name has no address".to_owned());
    for (answer, at) in join_all(asked).await.into_iter().zip(&addresses) {
        match answer {
            Ok(id) => found.extend(id.map(|id| (id, *at))),
            Err(error) => why = format!("{:#}", anyhow::Error::new(error)),
        }
    }
    let hint = Some("name only managers of this cluster whose daemons run");
    match found.is_empty() {
        true => Err(hinted(
            Code::FailedPrecondition,
            format!("no manager answers at {contact}: {why}"),
            hint,
        )),
        false => Ok(found),
    }
}

fn note(node: &Node, joined: &Joined, found: impl Iterator<Item = (NodeId, SocketAddr)>) {
    for (id, address) in found {
        note_manager(node, joined, id, address);
        node.worker().manager_found(address);
    }
}

/// Lets this manager reach another one at `address`. Without a quorum, nobody could record that.
pub fn note_manager(node: &Node, joined: &Joined, id: NodeId, address: SocketAddr) {
    for former in recorded(node, id).into_iter().filter(|it| *it != address) {
        joined.identity.update_moved(|all| _ = all.insert(former, (id, address)));
    }
}

/// Returns the addresses of a manager in the state and in the Raft membership.
fn recorded(node: &Node, id: NodeId) -> Vec<SocketAddr> {
    let Some((state, status)) = node.manager().map(|it| (it.view(), it.store().status())) else {
        return Vec::new();
    };
    let Some(other) = state.manager_nodes().find(|it| it.id == id) else { return Vec::new() };
    let votes = status.voters.iter().filter(|it| it.number == other.number);
    votes.filter_map(|it| it.address.parse().ok()).chain([other.description.address]).collect()
}
