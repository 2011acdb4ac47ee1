//! Checks of the hosts before any of them is changed.

use weft_client::Error;
use weft_model::{
    schema::{LEVEL, PREVIOUS, VERSION, level_of, release},
    tunnel::WIREGUARD_PORT,
};
use weft_proto::v1;

use crate::{Result, server::Server, source::Release};

const OLDEST_KERNEL: [u64; 2] = [5, 10];
/// Largest difference between clocks, in seconds. Certificates allow for five minutes.
const CLOCKS: i64 = 60;
/// Managers refuse changes with a quarter of this.
const STATE_ROOM: u64 = 256 << 20;
const CLUSTER_PORT: u16 = 2377;
const VXLAN_PORT: u16 = 4789;

/// Returns the leading numbers of a version such as `6.1.0-18-amd64`, for comparisons.
pub fn numbers(version: &str) -> Vec<u64> {
    version.split(|c: char| !c.is_ascii_digit()).map_while(|part| part.parse().ok()).collect()
}

/// Refuses a cluster with a node that cannot work beside this release.
pub fn upgradable(what: &str, nodes: &[v1::Node]) -> Result {
    let too_old = nodes.iter().filter(|node| level_of(&node.engine_version) < PREVIOUS);
    let runs = too_old.map(|node| format!("{} runs {}", node.hostname, node.engine_version));
    let runs = Vec::from_iter(runs).join(", ");
    // Managers of this release have left such a node behind already.
    let mut managers = nodes.iter().filter(|node| node.manager.is_some());
    if runs.is_empty() || managers.all(|node| level_of(&node.engine_version) == LEVEL) {
        return Ok(());
    }
    let previous = release(PREVIOUS);
    let why = format!("{runs}, and only nodes of {previous} or later can work beside {VERSION}");
    Err(Error::refused(what, why).or_hint(format!(
        "first run `weft cluster upgrade` of {previous}; or upgrade all hosts at once: stop all \
         daemons, install {VERSION}, and start them. Remove a node that no longer exists with \
         `weft node rm --force`"
    )))
}

/// Refuses two logins that lead to the same host.
pub fn distinct(servers: &[Server]) -> Result {
    for (index, server) in servers.iter().enumerate() {
        let is_same = |other: &&Server| other.facts.identity == server.facts.identity;
        if let Some(other) = servers[..index].iter().find(is_same) {
            let why = format!("it is the same host as {}", other.login());
            return Err(server.refused(why).or_hint("name each host once"));
        }
    }
    Ok(())
}

pub fn room(server: &Server, release: &Release) -> Result {
    // dpkg unpacks another copy.
    let needed = release.size() + release.package.as_ref().map_or(0, |_| release.program.size);
    enough(server, &server.facts.program, server.facts.program_room, needed)
}

fn enough(server: &Server, path: &str, free: u64, needed: u64) -> Result {
    if free >= needed {
        return Ok(());
    }
    let (free, needed) = (free >> 20, needed.div_ceil(1 << 20));
    let why = format!("{path} needs {needed} MiB, but only {free} MiB are free");
    Err(server.refused(why).or_hint("make room on that disk"))
}

/// Refuses a host that is in another cluster than the first host, or is locked.
pub fn membership(server: &Server, first: &Server) -> Result {
    if server.info.locked {
        let hint = format!("weft -H {} cluster unlock", server.uri());
        return Err(server.refused("this manager is locked").or_hint(hint));
    }
    if server.cluster().is_none() || server.cluster() == first.cluster() {
        return Ok(());
    }
    Err(server.refused(format!("it is in a cluster that {} is not in", first.name())).or_hint(
        "to add hosts to that cluster, name one of its managers first; or run `weft cluster leave` there",
    ))
}

/// Returns what keeps a host from becoming a node of the first host's cluster.
pub fn obstacles(server: &Server, first: &Server, interface: Option<&str>) -> Vec<Error> {
    let facts = &server.facts;
    let mut found = Vec::from_iter(membership(server, first).err());
    if server.cluster().is_some() {
        return found;
    }
    let mut refuse = |why: String, hint: &str| found.push(server.refused(why).or_hint(hint));
    if numbers(&facts.kernel)[..] < OLDEST_KERNEL[..] {
        let [major, minor] = OLDEST_KERNEL;
        let hint = format!("boot Linux {major}.{minor} or later");
        refuse(format!("Linux {} is too old", facts.kernel), &hint);
    }
    let apart = (facts.clock - first.facts.clock).abs();
    if apart > CLOCKS {
        let why = format!("its clock differs from that of {} by {apart} s", first.name());
        refuse(why, "set both clocks, for example with: timedatectl set-ntp true");
    }
    if let Some(name) = interface.filter(|name| facts.interfaces.iter().all(|it| it != name)) {
        let hint = format!("its interfaces: {}", facts.interfaces.join(", "));
        refuse(format!("it has no interface {name:?}"), &hint);
    }
    // A daemon that is installed may have other ports and directories, and checks them itself.
    if facts.is_installed {
        return found;
    }
    for (port, protocol) in ports(first).into_iter().filter(|it| facts.ports.contains(it)) {
        let hint = "stop the program that `ss -lntup` shows there, such as Docker Swarm or a VPN";
        refuse(format!("port {port}/{protocol} is in use"), hint);
    }
    found.extend(enough(server, "/var/lib/weft", facts.state_room, STATE_ROOM).err());
    found
}

fn ports(first: &Server) -> [(u16, &'static str); 4] {
    let (vxlan, wireguard) =
        first.info.cluster.as_ref().map_or((VXLAN_PORT, WIREGUARD_PORT), |it| {
            (it.data_path_port as u16, it.wireguard_port as u16)
        });
    [
        (CLUSTER_PORT, "tcp"),
        (vxlan, "udp"),
        (wireguard, "udp"),
        (wireguard.saturating_add(1), "udp"),
    ]
}

/// Returns what the user should know about the hosts that are to join.
pub fn warnings(servers: &[Server]) -> Vec<String> {
    let namesakes = |it: &Server| {
        servers.iter().filter(|other| other.facts.hostname == it.facts.hostname).count()
    };
    let checks: [(&dyn Fn(&Server) -> bool, &str); 4] = [
        (&|it| !it.facts.has_systemd, "no systemd; have the system run `weft daemon` at boot"),
        (
            &|it| !it.facts.has_authorities,
            "registries and Let's Encrypt cannot be verified; install the package ca-certificates",
        ),
        (
            &|it| [80, 443].iter().any(|port| it.facts.ports.contains(&(*port, "tcp"))),
            "port 80 or 443 is in use, so routes cannot be served there",
        ),
        (&|it| namesakes(it) > 1, "the host name is not unique, so commands need the node's ID"),
    ];
    let warning = |(applies, text): (&dyn Fn(&Server) -> bool, &str)| {
        let new = servers.iter().filter(|it| it.cluster().is_none() && applies(it));
        let names = Vec::from_iter(new.map(Server::name));
        (!names.is_empty()).then(|| format!("{}: {text}", names.join(", ")))
    };
    checks.into_iter().filter_map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first node is the manager.
    fn refusal(levels: &[u32]) -> Option<String> {
        let node = |(number, level): (u8, &u32)| v1::Node {
            hostname: format!("n{number}"),
            engine_version: release(*level),
            manager: (number == 1).then(v1::ManagerStatus::default),
            ..Default::default()
        };
        let nodes = Vec::from_iter((1..).zip(levels).map(node));
        upgradable("upgrade", &nodes).err().map(|error| error.to_string())
    }

    #[test]
    fn only_a_cluster_of_the_previous_release_is_upgraded_host_by_host() {
        assert_eq!(refusal(&[PREVIOUS, PREVIOUS, LEVEL]), None);
        assert_eq!(refusal(&[LEVEL, PREVIOUS - 1]), None);
        let refused = refusal(&[PREVIOUS, PREVIOUS - 1]).unwrap();
        assert!(refused.contains(&format!("n2 runs {}, and", release(PREVIOUS - 1))), "{refused}");
        assert!(refusal(&[0, LEVEL]).is_some());
    }
}
