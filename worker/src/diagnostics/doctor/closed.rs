//! Findings about UDP ports of overlay networks that are blocked between two nodes.

use std::collections::BTreeMap;

use super::{
    Finding,
    facts::{Member, Path, Port, PortOwner, PortUse},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lost {
    All,
    Large,
}

/// Returns a finding for each node, direction and type of network whose packets are lost.
pub(super) fn examine(ports: &[Port], paths: &[Path]) -> Vec<Finding> {
    let mut groups: BTreeMap<_, Vec<&Port>> = BTreeMap::new();
    for port in ports {
        if let Some(lost) = lost(port, paths) {
            let key = (port.address, port.end, port.carries, lost);
            groups.entry(key).or_default().push(port);
        }
    }
    groups.into_iter().map(|((_, _, _, lost), ports)| finding(lost, &ports)).collect()
}

/// Returns a finding for each node that answers pings, but has not taken part in the test.
pub(super) fn untested(member: &Member) -> impl Iterator<Item = Finding> {
    let is_left_out = move |path: &&Path| {
        member.asked.contains(&path.address)
            && member.ports.iter().all(|port| port.address != path.address)
    };
    member.paths.iter().filter(|path| path.answers && !path.down).filter(is_left_out).map(|path| {
        let name = path.hostname.clone().unwrap_or_else(|| path.address.to_string());
        Finding::warning(
            "underlay",
            format!("the UDP ports of node {name} were not tested"),
            "the managers could not call it, as they must for logs and exec",
            format!("on {name}: weft doctor"),
        )
    })
}

fn lost(port: &Port, paths: &[Path]) -> Option<Lost> {
    if !port.small {
        return Some(Lost::All);
    }
    // The ping check has already reported a path that is too narrow.
    let known = paths
        .iter()
        .any(|path| path.address == port.address && path.large.is_some_and(|large| !large.whole));
    (port.large == Some(false) && !known).then_some(Lost::Large)
}

/// Describes the lost packets. `ports` belong to one node and are not empty.
fn finding(lost: Lost, ports: &[&Port]) -> Finding {
    let Port { hostname, address, end, carries, .. } = ports[0];
    let numbers: Vec<_> = ports.iter().map(|port| port.number.to_string()).collect();
    let numbers = numbers.join(", ");
    let other = format!("node {hostname} ({address})");
    let (to, from) = match end {
        PortOwner::Own => ("this node", other.as_str()),
        PortOwner::Other => (other.as_str(), "this node"),
    };
    let what = match lost {
        Lost::All => "packets",
        Lost::Large => "large packets",
    };
    let text = format!("{what} from {from} do not reach UDP port {numbers} of {to}");
    let why = match carries {
        PortUse::Vxlan => {
            "it is used for overlay networks: their containers on the two nodes cannot reach each other"
        }
        PortUse::Wireguard => {
            "encrypted networks will use it after the next key rotation: their containers on the two nodes \
             then cannot reach each other"
        }
    };
    Finding::problem("underlay", text, why, fix(lost, ports))
}

fn fix(lost: Lost, ports: &[&Port]) -> String {
    let Port { hostname, address, end, .. } = ports[0];
    if lost == Lost::Large {
        return format!(
            "set the same MTU on all devices of the path (ip link set DEV mtu N); tracepath -n {address} shows them"
        );
    }
    let commands: Vec<&str> = ports.iter().map(|port| port.fix.as_str()).collect();
    let commands = commands.join("; ");
    match end {
        _ if ports.iter().any(|port| port.fix.is_empty()) => {
            "allow it in the firewall of the network between the hosts (in a cloud: the security group)"
                .to_owned()
        }
        PortOwner::Own => commands,
        PortOwner::Other => format!("on {hostname}: {commands}"),
    }
}
