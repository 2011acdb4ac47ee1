//! Whether nodes and the links between them work.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;
use weft_client::{Client, Error, once, pages};
use weft_model::tunnel::tunnel_ports;
use weft_proto::v1::{self, DoctorFinding, DoctorSeverity};

use crate::{Result, server::Server};

pub use crate::wait::wait;

/// Attempts of a test with packets, which a busy host or a node that has just joined may fail.
const TRIES: usize = 4;
const PAUSE: Duration = Duration::from_secs(1);
/// Checks of `weft doctor` whose problems do not keep a node from working.
const HARMLESS: [&str; 4] = ["tasks", "containers", "clock", "nodes"];

pub async fn nodes(manager: &Client) -> Result<Vec<v1::Node>> {
    pages!(manager, "cannot list the nodes", nodes, v1::ListNodesRequest::default())
}

pub fn is_manager(node: &v1::Node) -> bool {
    node.spec.as_ref().is_some_and(|spec| spec.role() == v1::Role::Manager)
}

pub fn node_of<'a>(server: &Server, nodes: &'a [v1::Node]) -> Result<&'a v1::Node> {
    let found = nodes.iter().find(|node| node.id == server.info.node_id);
    if found.is_none() && server.info.locked {
        return Err(server
            .refused("this manager is locked")
            .or_hint("run `weft cluster unlock` there"));
    }
    found.ok_or_else(|| server.refused("it is not a node of the cluster").or_hint("weft node ls"))
}

/// Fails unless a node is ready, and votes if it is a manager.
pub fn ready(node: &v1::Node) -> Result {
    let votes =
        |it: &v1::ManagerStatus| it.voter && it.reachability() == v1::Reachability::Reachable;
    let why = if node.state() != v1::NodeState::Ready {
        "it is not ready"
    } else if is_manager(node) && !node.manager.as_ref().is_some_and(votes) {
        "this manager does not vote"
    } else {
        return Ok(());
    };
    Err(Error::refused(format!("node {}", node.hostname), why).or_hint("run `weft doctor` there"))
}

pub async fn findings(server: &Server) -> Result<Vec<DoctorFinding>> {
    let client = server.client()?;
    Ok(once!(client, server.name(), agent.doctor(v1::DoctorRequest {}))?.findings)
}

pub fn is_serious(finding: &DoctorFinding) -> bool {
    finding.severity() == DoctorSeverity::Problem && !HARMLESS.contains(&finding.check.as_str())
}

pub fn error(server: &Server, finding: &DoctorFinding) -> Error {
    server.refused(&finding.text).or_hint(&finding.fix)
}

/// Returns the findings of `weft doctor`, with serious ones only if they last.
pub async fn doctor(server: &Server) -> Result<Vec<DoctorFinding>> {
    for _ in 1..TRIES {
        let found = findings(server).await?;
        if !found.iter().any(is_serious) {
            return Ok(found);
        }
        sleep(PAUSE).await;
    }
    findings(server).await
}

/// The result of [`links`].
#[derive(Default)]
pub struct Links {
    pub broken: Vec<Error>,
    /// Number of pairs of nodes.
    pub untested: usize,
}

/// One end of the links to test.
struct End<'a> {
    server: &'a Server,
    address: &'a str,
    lanes: u16,
    /// The generations of keys whose ports are tested.
    generations: Vec<u64>,
}

/// Sends packets to the ports of WireGuard from `base` on, in both directions between all hosts.
/// `weft doctor` does so only once they share an encrypted network.
pub async fn links(servers: &[Server], nodes: &[v1::Node], base: u16) -> Result<Links> {
    let mut ends = Vec::new();
    for server in servers {
        let node = node_of(server, nodes)?;
        let Some(tunnel) = node.tunnel.as_ref().filter(|_| !node.closed) else { continue };
        // A tunnel that listens would report the packets as those of a stranger.
        let is_free = |generation: &u64| {
            let ports = tunnel_ports(base, 1, *generation);
            ports.iter().all(|port| !server.facts.ports.contains(&(*port, "udp")))
        };
        let generations = (0..2).filter(is_free).collect();
        let lanes = tunnel.lanes.max(1) as u16;
        ends.push(End { server, address: &node.data_path_addr, lanes, generations });
    }
    let untested = nodes.len() * nodes.len().saturating_sub(1) / 2;
    let mut links = Links { broken: Vec::new(), untested };
    for distance in 1..ends.len() {
        let pairs = ends.iter().zip(&ends[distance..]);
        let results = join_all(pairs.map(|(one, other)| link(one, other, base))).await;
        for broken in results.into_iter().flatten() {
            links.untested = links.untested.saturating_sub(1);
            links.broken.extend(broken);
        }
    }
    Ok(links)
}

/// Returns an error for each direction that is closed; `None` if a daemon cannot run the test.
async fn link(one: &End<'_>, other: &End<'_>, base: u16) -> Option<Vec<Error>> {
    let ports = |end: &End<'_>| {
        let of = |generation: &u64| tunnel_ports(base, one.lanes.min(other.lanes), *generation);
        Vec::from_iter(end.generations.iter().flat_map(of).map(u32::from))
    };
    let receive = async |to: &End<'_>, from: &End<'_>, token: [u8; 8]| {
        let request = v1::ProbeRequest {
            token: token.into(),
            address: from.address.to_owned(),
            ports: ports(from),
            own_ports: ports(to),
            size: 0,
        };
        let answer = to.server.client().ok()?.agent().probe(request).await.ok()?.into_inner();
        (!answer.own_ports.is_empty()).then(|| closed(to.server, from.server, &answer.own_ports))
    };
    let mut broken = Vec::new();
    for _ in 0..TRIES {
        let token = rand::random();
        let (here, there) = tokio::join!(receive(one, other, token), receive(other, one, token));
        broken = here?.into_iter().chain(there?).collect();
        if broken.is_empty() {
            break;
        }
    }
    Some(broken)
}

fn closed(to: &Server, from: &Server, ports: &[v1::ProbedPort]) -> Option<Error> {
    let lost = || ports.iter().filter(|port| !port.small);
    let hint = match lost().next()?.fix.is_empty() {
        true => {
            "allow it in the firewall between the hosts (in a cloud: the security group)".into()
        }
        false => Vec::from_iter(lost().map(|port| port.fix.as_str())).join("; "),
    };
    let numbers = Vec::from_iter(lost().map(|port| port.port.to_string())).join(", ");
    let why = format!(
        "packets from {} do not reach UDP port {numbers}, which encrypted networks need",
        from.name()
    );
    Some(to.refused(why).or_hint(hint))
}
