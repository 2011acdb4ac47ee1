//! The ports of the cluster in the host's firewall. They are opened in firewalld while the node is
//! a member; for other firewalls the user is given the command.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use tonic::Status;
use weft_model::{
    assignments::{Item, Key},
    spec::{HTTP_PORT, HTTPS_PORT},
    tunnel::{LANES_MAX, relay_port},
};
use weft_proto::convert::status::{hint_of, with_hint};
use weft_worker::network::firewall::{ClusterPorts, Ports, commands, published};

use super::{addresses, node::Node};

/// Maximum time for which a new member waits for its assignments.
const ASSIGNMENTS: Duration = Duration::from_secs(10);

/// Follows the membership and the cluster's settings.
pub async fn run(node: Arc<Node>) {
    let (mut joined, mut assigned) = (node.watch_joined(), node.worker().assigned());
    loop {
        open(&node, needed(&node)).await;
        tokio::select! {
            Ok(()) = joined.changed() => {}
            Ok(()) = assigned.changed() => {}
            else => return,
        }
    }
}

/// Returns the ports at which other nodes must reach this one.
pub fn needed(node: &Node) -> ClusterPorts {
    let Some(member) = node.joined().map(|joined| joined.member()) else {
        return ClusterPorts { is_whole: !node.is_locked(), ..ClusterPorts::default() };
    };
    if member.address.ip().is_loopback() {
        return ClusterPorts { is_whole: true, ..ClusterPorts::default() };
    }
    let mut needed = ClusterPorts {
        ports: vec![Ports::one("tcp", node.listen_address().port())],
        is_whole: false,
        addresses: [member.address.ip(), member.data_path].into(),
    };
    needed.ports.extend(node.settings().extra_port.map(|port| Ports::one("tcp", port)));
    let assignments = Arc::clone(&node.worker().assigned().borrow().1);
    if let Some(Item::Cluster(cluster)) = assignments.items.get(&Key::Cluster) {
        // Each lane has a port for the present key and one for the next.
        let count = 2 * node.worker().wireguard().lanes.clamp(1, LANES_MAX);
        let (first, last) =
            (cluster.wireguard_port, cluster.wireguard_port.saturating_add(count - 1));
        needed.ports.push(Ports::one("udp", cluster.data_path_port));
        needed.ports.push(Ports { protocol: "udp", first, last });
        if matches!(assignments.items.get(&Key::Node), Some(Item::Node(it)) if it.relaying.is_some())
        {
            needed.ports.push(Ports::one("udp", relay_port(cluster.wireguard_port)));
        }
        needed
            .ports
            .extend(assignments.devices().next().map(|it| Ports::one("udp", it.gateway.port)));
        // Published ports pass the firewall, but the edge listens on the host itself.
        let respects = node.settings().network.publish_respects_host_firewall == Some(true);
        if assignments.items.has_routes() && !respects {
            let more = [HTTP_PORT, HTTPS_PORT]
                .into_iter()
                .filter(|it| node.settings().extra_port != Some(*it));
            needed.ports.extend(more.map(|port| Ports::one("tcp", port)));
        }
        needed.is_whole = true;
    }
    needed
}

async fn open(node: &Node, mut wanted: ClusterPorts) {
    let network = &node.settings().network;
    if [network.nftables, network.open_cluster_ports].contains(&Some(false)) {
        (wanted.ports, wanted.is_whole) = (Vec::new(), true);
    }
    if let Some(firewalls) = node.worker().firewalls() {
        firewalls.open(wanted).await;
    }
}

/// Creates or joins a cluster with `enter`, and returns the warnings about the host's firewall.
/// `listen` is the text of `--listen-addr`; the manager connects to it before it admits the node.
pub async fn entering<T>(
    node: &Node,
    listen: &str,
    enter: impl Future<Output = Result<T, Status>>,
) -> Result<(T, Vec<String>), Status> {
    let listen = addresses::listen(listen, node.settings().listen).ok();
    let listen: Option<SocketAddr> = listen.map(|it| addresses::bound(it, node.settings().listen));
    let first = listen.filter(|_| node.joined().is_none() && !node.is_locked());
    let first: Vec<_> = first.map(|it| Ports::one("tcp", it.port())).into_iter().collect();
    if !first.is_empty() {
        open(node, ClusterPorts { ports: first.clone(), ..ClusterPorts::default() }).await;
    }
    let result = match enter.await {
        Ok(entered) => {
            learn_ports(node).await;
            Ok(entered)
        }
        Err(status) => Err(explained(node, &first, status).await),
    };
    let needed = needed(node);
    open(node, needed.clone()).await;
    let entered = result?;
    let mut warnings: Vec<_> = closed(node, &needed.ports).await.into_iter().collect();
    let status = node.worker().firewalls().map(|it| it.status()).unwrap_or_default();
    if !status.opened.is_empty() {
        let zones = Vec::from_iter(status.zones.iter().map(String::as_str)).join(", ");
        warnings.push(format!(
            "opened {} in firewalld (zone {zones}) while this node is a member; \
             open-cluster-ports = false in weft.toml prevents that",
            list(&status.opened)
        ));
    }
    Ok((entered, warnings))
}

/// Waits for the first assignments, which name the UDP ports, if the host has a firewall.
async fn learn_ports(node: &Node) {
    if weft_proto::task::spawn_blocking(published::input_chains)
        .await
        .is_ok_and(|it| !it.is_empty())
    {
        let mut assigned = node.worker().assigned();
        let known = async {
            assigned.wait_for(|(_, it)| it.items.get(&Key::Cluster).is_some()).await.is_ok()
        };
        // The ports are opened later in any case.
        let _ = tokio::time::timeout(ASSIGNMENTS, known).await;
    }
}

/// Adds the command that opens the cluster port to an error that a closed port may have caused.
async fn explained(node: &Node, ports: &[Ports], status: Status) -> Status {
    if status.code() != tonic::Code::FailedPrecondition {
        return status;
    }
    let Some(closed) = closed(node, ports).await else { return status };
    let hints: Vec<_> = hint_of(&status).into_iter().chain([closed]).collect();
    with_hint(status, &hints.join("; "))
}

/// Returns a text with the command that opens ports, if a firewall may keep them closed.
async fn closed(node: &Node, ports: &[Ports]) -> Option<String> {
    let status = node.worker().firewalls().filter(|_| !ports.is_empty())?.status();
    let chains = weft_proto::task::spawn_blocking(published::input_chains).await.ok()?;
    let chains = status.still_closed(&chains);
    let firewall = published::refusing(&chains)?;
    let command = commands::open_ports(&chains, &status.zones, ports, None);
    Some(format!(
        "other nodes need {} of this host, and {firewall} refuses what no rule allows: {command}",
        list(ports)
    ))
}

fn list(ports: &[Ports]) -> String {
    ports.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
