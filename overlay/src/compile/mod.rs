//! Compiles networks and sandboxes into the kernel objects that implement them. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::dataplane::{
    Dataplane, HostPolicy, IngressNetwork, Kind, Network, NetworkKey, OnDemand, Overlay,
    PointToPointLink, Sandbox, Subnet, Vips,
};
use crate::kernel::state::{Element, Field, KernelState, Netns, Object, Objects, Set, put};
use crate::mtu;

mod device;
mod egress;
mod focus;
mod forwarding;
mod host;
mod ingress;
mod narrow;
mod network;
mod parent;
mod point_to_point;
mod policy;
mod publish;
mod sandbox;
mod tunnel;
mod unrouted;
pub(crate) mod vip;

pub use crate::kernel::Facts;
pub(crate) use focus::Focus;

/// Desired kernel state, with the dependencies between links and sandboxes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wanted {
    pub state: KernelState,
    /// The inner end of each veth, by the name of its end in the host.
    pub pairs: BTreeMap<String, InnerEnd>,
    /// Both ends of each point-to-point link whose sandboxes are known; the end that is created
    /// comes first.
    pub point_to_point: Vec<(InnerEnd, InnerEnd)>,
    /// Host links that are created only if they are missing.
    pub if_missing: BTreeSet<String>,
    /// Sandboxes that cannot be attached as desired, with the reason.
    pub refused: BTreeMap<String, String>,
    /// Host links owned by others that our links are built on.
    pub borrowed: BTreeSet<String>,
    /// Sandboxes that depend on each host link, and on the encrypted link ([`TUNNEL_USERS`]).
    pub users: BTreeMap<String, BTreeSet<String>>,
}

/// Key in [`Wanted::users`] of the sandboxes on encrypted networks; no link has this name.
pub const TUNNEL_USERS: &str = "the tunnel";
/// The same for the sandboxes with rules.
pub const FILTER_USERS: &str = "the filters";

/// The end of a veth inside a sandbox.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct InnerEnd {
    pub sandbox: String,
    /// Interface name inside the sandbox.
    pub ifname: String,
}

/// Computes the kernel objects that implement `dataplane` on this node.
///
/// Attachments to networks that are not in `dataplane` are skipped: those networks are not known
/// yet.
pub fn compile(dataplane: &Dataplane, facts: Facts) -> Wanted {
    let mut wanted = outside(dataplane, facts, &Focus::everything());
    for (key, sandbox) in &dataplane.sandboxes {
        inside(&mut wanted, dataplane, key, &sandbox.vips, facts);
    }
    wanted
}

/// Computes the objects in the host's namespace, except those of members outside the focus; see
/// [`compile`].
pub(crate) fn outside(dataplane: &Dataplane, facts: Facts, focus: &Focus) -> Wanted {
    let mut wanted = Wanted::default();
    let mut host = Objects::new();
    if !dataplane.networks.is_empty() {
        host::compile(&mut host, dataplane, facts);
    }
    forwarding::compile(&mut host, dataplane, facts);
    unrouted::compile(&mut host, dataplane, facts);
    for (key, network) in &dataplane.networks {
        network::compile(&mut host, *key, network, dataplane, facts, focus);
        narrow::compile(&mut host, *key, network, dataplane, facts);
        wanted.borrowed.extend(device::borrowed(network));
        parent::compile(&mut host, &mut wanted, *key, network, dataplane);
    }
    let published =
        if facts.foreign_forward { publish::targets(dataplane) } else { BTreeSet::new() };
    let context = sandbox::PortContext { dataplane, facts, published };
    for (key, sandbox) in dataplane.sandboxes.iter().filter(|(key, it)| focus.has_sandbox(key, it))
    {
        sandbox::outside(&mut host, &mut wanted, key, sandbox, &context);
    }
    publish::compile(&mut host, dataplane, facts, focus);
    ingress::compile(&mut host, dataplane, focus);
    policy::elsewhere(&mut host, dataplane, focus);
    egress::compile(&mut host, dataplane, focus);
    wanted.users.insert(FILTER_USERS.to_owned(), dataplane.ruled.clone());
    let tunnel = tunnel::compile(&mut host, dataplane, facts);
    wanted.state.namespaces.extend(tunnel.map(|objects| (Netns::Tunnel, objects)));
    wanted.point_to_point = point_to_point::pairs(dataplane);
    if !dataplane.host.nftables {
        host.retain(|_, object| !is_filter(object));
        egress::disconnect(&mut host, &mut wanted, dataplane);
    }
    wanted.state.namespaces.insert(Netns::Host, host);
    wanted
}

/// Computes the objects inside one sandbox, with these of its VIPs; see [`compile`].
pub(crate) fn inside(
    wanted: &mut Wanted,
    dataplane: &Dataplane,
    key: &str,
    vips: &Vips,
    facts: Facts,
) {
    if let Some(sandbox) = dataplane.sandboxes.get(key) {
        let mut objects = sandbox::inside(key, sandbox, dataplane, facts);
        vip::compile(&mut objects, key, vips);
        point_to_point::compile(&mut objects, key, dataplane);
        wanted.state.namespaces.insert(Netns::Sandbox(key.to_owned()), objects);
    }
}

/// Returns whether an object belongs to an nftables table.
fn is_filter(object: &Object) -> bool {
    matches!(object, Object::Table(..) | Object::Element(_) | Object::ForwardAccept(..))
}

/// Inputs that the objects inside a sandbox are computed from: equal inputs give equal objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SandboxInputs {
    sandbox: Sandbox,
    networks: Vec<Option<(String, Vec<Subnet>, bool, [u32; 2], Option<Kind>)>>,
    ingress: Vec<Option<IngressNetwork>>,
    host: HostPolicy,
    pub(crate) draining: Vec<(IpAddr, IpAddr)>,
    on_demand: Option<OnDemand>,
    point_to_point: Vec<(String, PointToPointLink)>,
}

impl SandboxInputs {
    /// Returns whether the objects differ at most in the elements of VIPs and their backends.
    pub(crate) fn differs_only_in_vips(&self, mut other: Self) -> bool {
        let vips = std::mem::replace(&mut other.sandbox.vips, self.sandbox.vips.clone());
        other.draining.clone_from(&self.draining);
        // The table comes and goes with the VIPs.
        vips.is_empty() == self.sandbox.vips.is_empty() && *self == other
    }
}

pub(crate) fn sandbox_inputs(
    dataplane: &Dataplane,
    key: &str,
    facts: Facts,
) -> Option<SandboxInputs> {
    let sandbox = dataplane.sandboxes.get(key)?;
    let links = point_to_point::of(key, dataplane).map(|(name, link)| (name.clone(), link.clone()));
    let network = |key: &NetworkKey| {
        let network = dataplane.networks.get(key)?;
        let sizes = [network_mtu(dataplane, *key, facts), gso_max(network, facts)];
        let kind = inner_kind(network);
        Some((network.id.clone(), network.subnets.clone(), network.internal, sizes, kind))
    };
    let ingress = |on| dataplane.ingress.networks.get(on).cloned();
    Some(SandboxInputs {
        sandbox: sandbox.clone(),
        networks: sandbox.attachments.keys().map(network).collect(),
        ingress: sandbox.attachments.keys().map(ingress).collect(),
        host: dataplane.host,
        draining: vip::draining(sandbox, dataplane).collect(),
        on_demand: dataplane.on_demand.get(key).cloned(),
        point_to_point: links.collect(),
    })
}

/// Returns the kind of a network as far as sandboxes see it.
fn inner_kind(network: &Network) -> Option<Kind> {
    match &network.kind {
        Kind::Overlay(_) | Kind::Bridge(_) | Kind::Ovs(_) => None,
        kind @ (Kind::Macvlan(_) | Kind::Ipvlan(_)) => Some(kind.clone()),
    }
}

/// Returns the host links that may be desired and whose names are not derived.
pub(crate) fn host_links(dataplane: &Dataplane) -> BTreeSet<String> {
    let networks = dataplane.networks.iter();
    networks
        .flat_map(|(key, network)| {
            device::bridge(*key, network).into_iter().chain(parent::subinterface(network))
        })
        .collect()
}

/// Returns the sandboxes that are connected to a sandbox by a point-to-point link.
pub(crate) fn linked_to<'a>(
    key: &'a str,
    dataplane: &'a Dataplane,
) -> impl Iterator<Item = &'a String> {
    let ends = point_to_point::of(key, dataplane).flat_map(|(_, link)| &link.ends);
    ends.map(|end| &end.sandbox).filter(move |other| *other != key)
}

/// Returns the desired Open vSwitch bridges.
pub(crate) fn switches(dataplane: &Dataplane) -> BTreeSet<String> {
    let networks = dataplane.networks.values();
    networks.filter_map(|network| device::switch(network).map(|ovs| ovs.bridge.clone())).collect()
}

/// Handles a failed query of Open vSwitch: its objects are left unchanged, and the sandboxes on its
/// networks report the error.
pub(crate) fn without_switches(wanted: &mut Wanted, dataplane: &Dataplane, why: &str) {
    for (key, sandbox) in &dataplane.sandboxes {
        let networks = sandbox.attachments.keys().filter_map(|on| dataplane.networks.get(on));
        if networks.filter_map(device::switch).next().is_some() {
            wanted.refused.insert(key.clone(), why.to_owned());
        }
    }
    if let Some(host) = wanted.state.namespaces.get_mut(&Netns::Host) {
        host.retain(|_, object| !matches!(object, Object::Switch(_) | Object::SwitchPort(_)));
    }
}

/// Returns every sysctl that Weft may set on the host.
pub(crate) fn host_parameters(dataplane: &Dataplane) -> BTreeSet<String> {
    let mut host = Objects::new();
    if !dataplane.networks.is_empty() {
        host::compile(&mut host, dataplane, Facts::default());
    }
    forwarding::compile(&mut host, dataplane, Facts::default());
    unrouted::compile(&mut host, dataplane, Facts::default());
    for (key, network) in dataplane.networks.iter().filter(|(_, network)| network.has_ipv6()) {
        put_all(&mut host, device::bridge(*key, network).as_deref().map(network::enable_ipv6));
    }
    for network in dataplane.networks.values() {
        if let Kind::Bridge(bridge) = &network.kind {
            put(&mut host, network::ignore_unused_route(&bridge.device));
        }
    }
    put_all(&mut host, publish::source_checks(dataplane));
    crate::kernel::state::parameters(&host)
}

/// Returns the kernel parameters of the tunnel's namespace that may be desired.
pub(crate) fn tunnel_parameters(dataplane: &Dataplane) -> BTreeSet<String> {
    let inside = tunnel::compile(&mut Objects::new(), dataplane, Facts::default());
    inside.map(|objects| crate::kernel::state::parameters(&objects)).unwrap_or_default()
}

fn network_mtu(dataplane: &Dataplane, key: NetworkKey, facts: Facts) -> u32 {
    let Some(network) = dataplane.networks.get(&key) else { return mtu::ETHERNET };
    let vtep = dataplane.underlay.as_ref().map(|underlay| underlay.vtep);
    match &network.kind {
        Kind::Overlay(Overlay::Plain(_)) => {
            mtu::inner(facts.underlay_mtu, vtep, network.mtu_demand())
        }
        Kind::Overlay(Overlay::Encrypted(_)) => {
            let widest = dataplane.underlay.as_ref().map(|underlay| underlay.widest());
            mtu::encrypted(facts.underlay_mtu, widest, network.mtu_demand())
        }
        Kind::Bridge(_) | Kind::Ovs(_) => network.mtu.unwrap_or(mtu::ETHERNET),
        Kind::Macvlan(_) | Kind::Ipvlan(_) => network.mtu.unwrap_or(mtu::OF_THE_PARENT),
    }
}

fn gso_max(network: &Network, facts: Facts) -> u32 {
    if matches!(network.kind, Kind::Overlay(Overlay::Plain(_))) { facts.big_tcp.size() } else { 0 }
}

fn put_all(objects: &mut Objects, new: impl IntoIterator<Item = Object>) {
    new.into_iter().for_each(|object| put(objects, object));
}

fn element(set: Set, key: Vec<Field>) -> Object {
    entry(set, key, vec![])
}

fn entry(set: Set, key: Vec<Field>, value: Vec<Field>) -> Object {
    Object::Element(Element { set, key, value })
}

/// Returns the element for an address in the set of its family.
fn address_in(address: IpAddr, v4: Set, v6: Set) -> Object {
    element(by_family(address, v4, v6), vec![address.into()])
}

fn by_family(address: IpAddr, v4: Set, v6: Set) -> Set {
    if address.is_ipv4() { v4 } else { v6 }
}
