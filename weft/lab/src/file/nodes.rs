//! The key `nodes`.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::Path,
};

use nix::unistd::{AccessFlags, access};
use weft_compose::{
    Node, PAIRS, Result,
    Shape::{self, Boolean, Choice, File, List, Named, Object, Text},
};
use weft_docker_types::values;

use super::{FLAGS, Unchecked, flags, in_order, sites, value, vm};
use crate::{
    nat::Nat,
    plan::{Ip, NodePlan, Plan, Role, SitePlan},
};

pub(super) const NODE: Shape = Object(&[
    ("site address mtu second_card", Text),
    ("ip", Choice("v4 dual v6")),
    ("role", Choice("manager worker none")),
    ("program", File),
    ("labels", PAIRS),
    ("daemon", FLAGS),
    ("vm", vm::VM),
    ("memory cpus kernel", Text),
    ("arch", Choice("amd64 arm64 x86_64 aarch64")),
    ("kernel_file", File),
    ("packages", List(&Text)),
    ("files", Named(&File)),
    ("bare", Boolean),
]);
/// The site of nodes that name none.
const DEFAULT_SITE: &str = "default";
const CLUSTER_PORT: u16 = 2377;
const HTTPS: u16 = 443;
const LISTEN: &str = "--listen-addr=";

/// Reads the nodes, and adds the default site if one needs it.
pub(super) fn read(
    root: &Node,
    sites: &mut Vec<SitePlan>,
    unchecked: &mut Vec<Unchecked>,
) -> Result<Vec<NodePlan>> {
    let entries = in_order(root, "nodes")?;
    if entries.is_empty() {
        let place = root.get("nodes").unwrap_or(root);
        return Err(place.diagnostic("the lab has no nodes").hint("add `nodes: {n1: {}, n2: {}}`"));
    }
    let mut nodes: Vec<NodePlan> = Vec::new();
    for ((name, node), number) in entries.iter().zip(1..) {
        let taken = entries[..nodes.len()].iter().map(|(earlier, _)| *earlier);
        if let Some(other) =
            taken.chain(["localhost"]).find(|other| other.eq_ignore_ascii_case(name))
        {
            let error = node.diagnostic(format!("as a host name, it is the same as {other}"));
            return Err(error.hint("rename the node"));
        }
        let site = site_of(node, sites)?;
        let own = ["config", "state-dir", "run-dir", "node-name"];
        let daemon = flags(node, "daemon", "daemon", &own, unchecked)?;
        let listen = daemon.iter().find_map(|flag| flag.strip_prefix(LISTEN)?.parse().ok());
        let program = node.get("program").map(|it| it.parse(|path| check_program(path.as_ref())));
        program.transpose().map_err(|it| it.hint("a relative path starts at the lab file"))?;
        nodes.push(NodePlan {
            name: (*name).to_owned(),
            number,
            site,
            role: role(node),
            address: address(node, &sites[site], &nodes, site, &entries)?,
            ip: match node.text_of("ip") {
                "dual" => Ip::Dual,
                "v6" => Ip::V6,
                _ => Ip::V4,
            },
            mtu: None,
            second: None,
            port: listen.map_or(CLUSTER_PORT, |listen: SocketAddr| listen.port()),
            program: node.get("program").map(|path| path.text().into()),
            labels: labels(node)?,
            daemon,
            vm: vm::read(node)?,
        });
    }
    if let Some((_, node)) =
        entries.iter().find(|(name, _)| sites.iter().any(|it| it.name == *name))
    {
        let hint = "rename one of them: `weft lab cut` takes both sites and nodes";
        return Err(node.diagnostic("a site has the same name").hint(hint));
    }
    Ok(nodes)
}

/// Checks that a file can be the program of a node.
pub fn check_program(path: &Path) -> std::result::Result<(), String> {
    match path.is_file() && access(path, AccessFlags::X_OK).is_ok() {
        true => Ok(()),
        false => Err(format!("{} is not an executable file", path.display())),
    }
}

fn site_of(node: &Node, sites: &mut Vec<SitePlan>) -> Result<usize> {
    let name = node.get("site").map_or(DEFAULT_SITE, Node::text);
    if let Some(index) = sites.iter().position(|site| site.name == name) {
        return Ok(index);
    }
    if let Some(given) = node.get("site").filter(|_| name != DEFAULT_SITE) {
        let known = Vec::from_iter(sites.iter().map(|site| site.name.as_str())).join(", ");
        let hint = match known.is_empty() {
            true => "add it under `sites`".to_owned(),
            false => format!("add it under `sites`, or use one of {known}"),
        };
        return Err(given.diagnostic(format!("no such site: {name:.64}")).hint(hint));
    }
    sites.push(sites::plain(name, sites.last().map_or(1, |last| last.number + 1), Nat::Open));
    Ok(sites.len() - 1)
}

fn role(node: &Node) -> Role {
    match node.text_of("role") {
        "manager" => Role::Manager,
        "none" => Role::None,
        _ if node.flag("bare") => Role::None,
        _ => Role::Worker,
    }
}

fn labels(node: &Node) -> Result<Vec<String>> {
    if let Some(labels) = node.get("labels").filter(|_| role(node) == Role::None) {
        let hint = "use `daemon: {label: [KEY=VALUE]}` for the labels of the daemon";
        return Err(labels.diagnostic("only nodes of a cluster have labels").hint(hint));
    }
    let label = |(key, place): (&str, &Node)| {
        let text = format!("{key}={}", place.text());
        place.parse(|_| values::label(&text)).map(|_| text.clone())
    };
    node.entries_of("labels").map(label).collect()
}

/// Returns the node's own address, or else the first one that no node of its site has or asks for.
fn address(
    node: &Node,
    site: &SitePlan,
    earlier: &[NodePlan],
    index: usize,
    all: &[(&str, &Node)],
) -> Result<Ipv4Addr> {
    let (subnet, gateway) = (site.subnet, site.gateway().addr());
    let owner = |address| earlier.iter().find(|it| it.site == index && it.address == address);
    let parse = |text: &str| match text.parse::<Ipv4Addr>().map_err(|error| error.to_string())? {
        it if it <= subnet.network() || it >= gateway => {
            Err(format!("{it} is not an address for a node of site {}", site.name))
        }
        it => owner(it).map_or(Ok(it), |other| Err(format!("node {} has it too", other.name))),
    };
    let hint = format!("use a free address of {subnet}, in which the router has {gateway}");
    if let Some(given) = value(node, "address", parse, &hint)? {
        return Ok(given);
    }
    let neighbours = all.iter().filter(|(_, it)| it.text_of("site") == node.text_of("site"));
    let asked: Vec<Ipv4Addr> =
        neighbours.filter_map(|(_, it)| it.text_of("address").trim().parse().ok()).collect();
    let is_free = |it: &Ipv4Addr| *it != gateway && owner(*it).is_none() && !asked.contains(it);
    subnet.hosts().find(is_free).ok_or_else(|| {
        node.diagnostic(format!("{subnet} has no address left"))
            .hint("give the site a larger subnet")
    })
}

/// Chooses a manager if the file names none, and checks that every member can reach the managers.
pub(super) fn settle(root: &Node, plan: &mut Plan) -> Result<()> {
    let place =
        |node: &NodePlan| root.get("nodes").and_then(|all| all.get(&node.name)).unwrap_or(root);
    let first = plan.members().next().cloned();
    if let Some(first) = first.filter(|_| plan.founder().is_none()) {
        let free = plan.members().filter(|node| place(node).get("role").is_none());
        let Some(chosen) = free.min_by_key(|node| !plan.is_reachable(node)).map(|it| it.number)
        else {
            let error = place(&first).diagnostic("a worker needs a manager");
            return Err(error.hint("give a node `role: manager`"));
        };
        plan.nodes[usize::from(chosen) - 1].role = Role::Manager;
    }
    for index in 0..plan.nodes.len() {
        let node = &plan.nodes[index];
        let others = || plan.members().filter(|other| other.site != node.site);
        let Some(other) = others().next().filter(|_| node.role == Role::Manager) else { continue };
        if !plan.is_reachable(node) {
            let nat = plan.site_of(node).nat.name();
            let why = format!("node {} cannot reach a manager behind `nat: {nat}`", other.name);
            let hint =
                "put managers in sites with open or one-to-one, or first in one with forwarded";
            return Err(place(node).diagnostic(why).hint(hint));
        }
        let strict = others().find(|other| plan.site_of(other).nat == Nat::HttpsOnly);
        let Some(strict) = strict.filter(|_| node.port != HTTPS) else { continue };
        if node.daemon.iter().any(|flag| flag.starts_with(LISTEN)) {
            let why = format!("node {} can reach a manager only at port {HTTPS}", strict.name);
            return Err(place(node).diagnostic(why).hint("remove `listen-addr`"));
        }
        plan.nodes[index].port = HTTPS;
        plan.nodes[index].daemon.push(format!("{LISTEN}0.0.0.0:{HTTPS}"));
    }
    Ok(())
}
