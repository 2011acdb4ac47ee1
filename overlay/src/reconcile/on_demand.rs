//! Loads VIPs on demand. Namespaces cannot share nftables sets, so a sandbox with very many VIPs
//! gets only those that it uses: its start, its memory and each change then cost the same on a
//! network of any size.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Bound;
use std::sync::Arc;

use crate::compile::vip;
use crate::dataplane::{Dataplane, NetnsRef, OnDemand, Sandbox, Vips};
use crate::kernel::state::{Integrity, KernelState, Key, Netns, Object, Objects, Op, Set, Table};
use crate::kernel::{Kernel, Look, SandboxLook};

/// Most nftables elements that a sandbox gets in advance; they take about 40 ms. Only beyond this
/// does the first packet to an address depend on the daemon.
const PRELOADED_MAX: usize = 4096;
/// Bits of an address within its block, as in sandbox.nft.
const IN_BLOCK: u8 = 0xff;

/// The addresses that each sandbox with on-demand VIPs has used.
#[derive(Debug, Default)]
pub(super) struct UsedAddresses {
    sandboxes: BTreeMap<String, Usage>,
    /// Sandboxes whose rules have just changed, so that their queues may have packets that now pass.
    changed: BTreeSet<String>,
}

#[derive(Debug)]
struct Usage {
    netns: NetnsRef,
    addresses: BTreeSet<IpAddr>,
    /// Addresses whose load has failed, so that the kernel may lack them.
    failed: BTreeSet<IpAddr>,
    /// Kept until the addresses or the desired VIPs change.
    narrowed: Option<Narrowed>,
}

#[derive(Debug)]
struct Narrowed {
    all: Arc<Vips>,
    used: Arc<Vips>,
    on_demand: OnDemand,
}

impl Usage {
    /// Records an address, and returns whether it is new.
    fn insert(&mut self, address: IpAddr) -> bool {
        let is_new = self.addresses.insert(address);
        self.narrowed.take_if(|_| is_new);
        is_new
    }

    fn narrow(&mut self, all: &Arc<Vips>) -> &Narrowed {
        self.narrowed.take_if(|narrowed| !Arc::ptr_eq(&narrowed.all, all));
        self.narrowed.get_or_insert_with(|| {
            let (used, direct) = split(&self.addresses, all);
            let on_demand = OnDemand { blocks: blocks(all), direct };
            Narrowed { all: Arc::clone(all), used: Arc::new(used), on_demand }
        })
    }
}

impl UsedAddresses {
    /// Returns `desired` without the VIPs that are left to be loaded on demand.
    pub(super) fn narrow(
        &mut self,
        desired: &Arc<Dataplane>,
        kernel: &mut impl Kernel,
    ) -> Arc<Dataplane> {
        let mut before = std::mem::take(&mut self.sandboxes);
        let mut result = Arc::clone(desired);
        for (key, sandbox) in &desired.sandboxes {
            if desired.preload_vips
                || !is_large(&sandbox.vips)
                || !kernel.open_queue(key, &sandbox.netns)
            {
                continue;
            }
            let known = before.remove(key).filter(|usage| usage.netns == sandbox.netns);
            let Some(mut usage) = known.or_else(|| adopt(kernel, key, sandbox)) else { continue };
            for address in own_addresses(sandbox, desired) {
                usage.insert(address);
            }
            let narrowed = usage.narrow(&sandbox.vips);
            let Dataplane { sandboxes, on_demand, .. } = Arc::make_mut(&mut result);
            sandboxes.insert(
                key.clone(),
                Sandbox { vips: Arc::clone(&narrowed.used), ..sandbox.clone() },
            );
            on_demand.insert(key.clone(), narrowed.on_demand.clone());
            self.sandboxes.insert(key.clone(), usage);
        }
        self.changed.extend(before.into_keys());
        self.changed.retain(|key| desired.sandboxes.contains_key(key));
        result
    }

    /// Records the destinations of held packets, and returns the operations that let them pass.
    /// Returns `None` if the packets must be dropped.
    pub(super) fn load(
        &mut self,
        key: &str,
        sandbox: &Sandbox,
        destinations: &BTreeSet<IpAddr>,
    ) -> Option<Vec<Op>> {
        let mut new = BTreeSet::new();
        if let Some(usage) = self.sandboxes.get_mut(key) {
            let ours = destinations.iter().copied().filter(|it| is_in_a_block(*it, &sandbox.vips));
            new.extend(ours.filter(|it| usage.insert(*it) || usage.failed.remove(it)));
        }
        // Packets to a known address may have been queued while it was being loaded. Later ones
        // come from rules that are not ours, and would return forever.
        if !new.is_empty() {
            self.changed.insert(key.to_owned());
        } else if !self.changed.remove(key) {
            return None;
        }
        let ((vips, direct), mut objects) = (split(&new, &sandbox.vips), Objects::new());
        vip::compile(&mut objects, key, &vips);
        vip::on_demand(&mut objects, &OnDemand { blocks: BTreeSet::new(), direct });
        let add = |object| Op::add(Netns::Sandbox(key.to_owned()), object);
        Some(objects.into_values().map(add).collect())
    }

    /// Makes the next packets to these destinations load them again.
    pub(super) fn failed(&mut self, key: &str, destinations: &BTreeSet<IpAddr>) {
        if let Some(Usage { addresses, failed, .. }) = self.sandboxes.get_mut(key) {
            failed.extend(destinations.intersection(addresses));
        }
    }
}

/// Returns the removal of the blocks of sandboxes that have all their VIPs. A plan for an incomplete
/// state removes nothing, so packets would go to a queue that nobody reads.
pub(super) fn stale_blocks(desired: &Dataplane, seen: &KernelState) -> Vec<Op> {
    let has_all = |netns: &Netns| match netns {
        Netns::Sandbox(key) => {
            !desired.on_demand.contains_key(key)
                && desired.sandboxes.get(key).is_some_and(|it| !it.vips.is_empty())
        }
        Netns::Host | Netns::Tunnel => false,
    };
    let is_block = |object: &&Object| matches!(object, Object::Element(it) if matches!(it.set, Set::Blocks4 | Set::Blocks6));
    let namespaces = seen.namespaces.iter().filter(|(netns, _)| has_all(netns));
    let removals = namespaces.flat_map(|(netns, objects)| {
        objects.values().filter(is_block).map(|block| Op::remove(netns.clone(), block.clone()))
    });
    removals.collect()
}

fn is_large(vips: &Vips) -> bool {
    let mut elements = 0;
    vips.values().any(|backends| {
        elements += vip::element_count(backends);
        elements > PRELOADED_MAX
    })
}

/// Reads the addresses that a sandbox already has. They stay, because they may have connections.
fn adopt(kernel: &mut impl Kernel, key: &str, sandbox: &Sandbox) -> Option<Usage> {
    let (netns, links, sysctls) = (sandbox.netns.clone(), BTreeSet::new(), BTreeSet::new());
    let look = SandboxLook { netns: Some(netns.clone()), links, sysctls, known_sets: &[] };
    let mut seen = kernel.observe(&Look { host: None, sandboxes: [(key.to_owned(), look)].into() });
    let objects = seen.state.namespaces.remove(&Netns::Sandbox(key.to_owned()))?;
    let address = |key: &Key| match key {
        Key::Element(Set::Vips4 | Set::Vips6 | Set::Direct4 | Set::Direct6, fields) => {
            fields.first()?.address()
        }
        _ => None,
    };
    let addresses = match objects.get(&Key::Table(Table::Sandbox)) {
        // The elements of an earlier version are not read, so any VIP may be in use.
        Some(Object::Table(_, Integrity::Damaged)) => sandbox.vips.keys().copied().collect(),
        _ => objects.keys().filter_map(address).collect(),
    };
    Some(Usage { netns, addresses, failed: BTreeSet::new(), narrowed: None })
}

/// Returns the addresses of a sandbox and of its gateways, which never wait.
fn own_addresses(sandbox: &Sandbox, desired: &Dataplane) -> impl Iterator<Item = IpAddr> {
    let networks = sandbox.attachments.keys().filter_map(|on| desired.networks.get(on));
    let gateways = networks.flat_map(|network| &network.subnets).map(|subnet| subnet.gateway);
    let own = sandbox.attachments.values().flat_map(|port| &port.addresses);
    own.map(|net| net.addr()).chain(gateways)
}

/// Divides addresses into VIPs and others.
fn split(addresses: &BTreeSet<IpAddr>, all: &Vips) -> (Vips, BTreeSet<IpAddr>) {
    let vips = addresses.iter().filter_map(|address| Some((*address, all.get(address)?.clone())));
    let others = addresses.iter().filter(|address| !all.contains_key(address));
    (vips.collect(), others.copied().collect())
}

/// Returns the first address of each block with a VIP, in one step for each block.
fn blocks(vips: &Vips) -> BTreeSet<IpAddr> {
    let next = |(_, last): &(IpAddr, IpAddr)| {
        vips.range((Bound::Excluded(last), Bound::Unbounded)).next().map(|(vip, _)| block(*vip))
    };
    let blocks = std::iter::successors(vips.keys().next().copied().map(block), next);
    blocks.map(|(first, _)| first).collect()
}

fn is_in_a_block(address: IpAddr, vips: &Vips) -> bool {
    let (first, last) = block(address);
    vips.range(first..=last).next().is_some()
}

/// Returns the first and the last address of the block of an address.
fn block(address: IpAddr) -> (IpAddr, IpAddr) {
    match address {
        IpAddr::V4(v4) => {
            let mask = Ipv4Addr::from_bits(IN_BLOCK.into());
            ((v4 & !mask).into(), (v4 | mask).into())
        }
        IpAddr::V6(v6) => {
            let mask = Ipv6Addr::from_bits(IN_BLOCK.into());
            ((v6 & !mask).into(), (v6 | mask).into())
        }
    }
}
