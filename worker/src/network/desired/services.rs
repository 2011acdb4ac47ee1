//! Virtual addresses and DNS names of services, and the names of ready members. A network may have
//! thousands, so all sandboxes and reconciliations share them, and only changed ones are derived again.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use itertools::{EitherOrBoth::Both, Itertools as _};
use parking_lot::Mutex;
use weft_dns::{NameHolder, SharedNames};
use weft_model::{
    AttachmentId, Change, NetworkId, ServiceId,
    assignments::{EndpointItem, Item, Key, ServiceItem, ServiceItems, Visibility},
    spec::EndpointMode,
};
use weft_overlay::Vips;

use super::{
    AssignmentIndex,
    names::{canonical_name, keys_of},
    near::{AllBackends, Backends},
    ports::{port_names, service_keys},
    services_in,
};

#[derive(Debug, Default)]
pub struct ServiceTables {
    inputs: Inputs,
    networks: BTreeMap<NetworkId, Table>,
    /// The VIPs of sandboxes that are on several networks, by these networks.
    merged: Mutex<BTreeMap<BTreeSet<NetworkId>, Arc<Vips>>>,
}

/// Everything that the tables are derived from.
#[derive(Debug, Default)]
struct Inputs {
    networks: BTreeMap<NetworkId, String>,
    services: ServiceItems,
    backends: Arc<AllBackends>,
    /// The members that are shown, in the order of their IDs.
    members: Vec<(AttachmentId, Arc<EndpointItem>)>,
}

#[derive(Debug, Default, PartialEq)]
struct Table {
    vips: Arc<Vips>,
    names: SharedNames,
}

/// The names and addresses of one service on one network.
struct Records<'a> {
    names: Vec<(String, &'a [IpAddr])>,
    vips: &'a [IpAddr],
    /// Name in the reverse records of the VIPs.
    canonical: String,
    /// The tasks that get new connections.
    tasks: &'a [IpAddr],
}

impl ServiceTables {
    pub fn of(index: &AssignmentIndex<'_>) -> Self {
        let mut tables = Self::default();
        tables.update(index);
        tables
    }

    /// Applies the changes since the last call.
    pub fn update(&mut self, index: &AssignmentIndex<'_>) {
        let shown = index.shared.iter().filter(|(_, it)| it.visible == Visibility::Shown);
        let new = Inputs {
            networks: index.networks.iter().map(|(id, it)| (*id, it.name.clone())).collect(),
            services: index.services.cloned().unwrap_or_default(),
            backends: Arc::clone(index.backends()),
            members: shown.map(|(id, it)| (*id, Arc::clone(it))).collect(),
        };
        let old = std::mem::replace(&mut self.inputs, new);
        let (new, edited) = (&self.inputs, old.edited_services(&self.inputs));
        let changed =
            BTreeSet::from_iter(old.rebalanced_services(new).chain(edited.iter().copied()));
        if !changed.is_empty() || old.networks != new.networks {
            self.merged = Mutex::default();
        }
        self.networks.retain(|id, _| old.networks.get(id) == new.networks.get(id));
        let is_edited =
            |member: &EndpointItem| member.service.is_some_and(|id| edited.contains(&id));
        let pairs = old.members.iter().merge_join_by(&new.members, |a, b| a.0.cmp(&b.0));
        for pair in
            pairs.filter(|pair| !matches!(pair, Both(a, b) if a.1 == b.1 && !is_edited(&a.1)))
        {
            let (before, after) = pair.left_and_right();
            for (inputs, member, holds) in [(&old, before, false), (new, after, true)] {
                if let Some((_, member)) = member
                    && let Some(table) = self.networks.get_mut(&member.network)
                {
                    table.set_member(inputs, member, holds);
                }
            }
        }
        for &network in new.networks.keys() {
            if let Some(table) = self.networks.get_mut(&network) {
                // An address may have moved to another service, so all are removed first.
                for it in changed.iter().filter_map(|id| old.records(*id, network)) {
                    table.set_service(&it, false);
                }
                for it in changed.iter().filter_map(|id| new.records(*id, network)) {
                    table.set_service(&it, true);
                }
            } else {
                let table = self.networks.entry(network).or_default();
                let all = services_in(&new.services).filter_map(|(id, _)| new.records(id, network));
                all.for_each(|it| table.set_service(&it, true));
                let members = new.members.iter().filter(|(_, it)| it.network == network);
                members.for_each(|(_, it)| table.set_member(new, it, true));
            }
        }
    }

    /// Returns the VIPs of a sandbox on these networks.
    pub(super) fn vips(&self, networks: impl Iterator<Item = NetworkId>) -> Arc<Vips> {
        let all = networks.filter_map(|id| Some((id, &self.networks.get(&id)?.vips)));
        match &all.filter(|(_, vips)| !vips.is_empty()).collect::<Vec<_>>()[..] {
            [(_, only)] => Arc::clone(only),
            several => {
                let merge =
                    || Arc::new(several.iter().flat_map(|(_, vips)| Vips::clone(vips)).collect());
                let mut merged = self.merged.lock();
                Arc::clone(
                    merged.entry(several.iter().map(|(id, _)| *id).collect()).or_insert_with(merge),
                )
            }
        }
    }

    pub(super) fn names(&self, network: NetworkId) -> SharedNames {
        self.networks.get(&network).map(|table| table.names.clone()).unwrap_or_default()
    }
}

impl Inputs {
    /// Returns the services whose item differs in `next`.
    fn edited_services(&self, next: &Self) -> BTreeSet<ServiceId> {
        let items =
            self.services.changes_to(&next.services).into_iter().filter_map(
                |change| match change {
                    Change::Set(Key::Service(id), _) | Change::Drop(Key::Service(id)) => Some(id),
                    _ => None,
                },
            );
        items.collect()
    }

    /// Returns the services whose backends differ in `next`.
    fn rebalanced_services(&self, next: &Self) -> impl Iterator<Item = ServiceId> {
        let pairs = self.backends.iter().merge_join_by(next.backends.iter(), |a, b| a.0.cmp(b.0));
        pairs
            .filter(|pair| !matches!(pair, Both(a, b) if a.1 == b.1))
            .map(|pair| pair.into_left().0.0)
    }

    fn service(&self, id: ServiceId) -> Option<&ServiceItem> {
        let Item::Service(service) = self.services.get(id)? else { return None };
        Some(service)
    }

    fn records(&self, id: ServiceId, network: NetworkId) -> Option<Records<'_>> {
        let service = self.service(id)?;
        let here = service.networks.get(&network)?;
        let backends = self.backends.get(&(id, network));
        let all = backends.map_or(&[][..], |it| &it.all);
        let tasks = backends.map_or(&[][..], Backends::preferred);
        let answer = |name: &str| match &service.primary_alias {
            Some(alias) if alias.name.eq_ignore_ascii_case(name) => {
                if alias.is_shared && tasks.is_empty() { &[][..] } else { &here.vips }
            }
            None if service.endpoint_mode == EndpointMode::Vip => &here.vips,
            Some(_) | None => backends.map_or(&[][..], Backends::named),
        };
        let both = |name: &String| [(format!("tasks.{name}"), all), (name.clone(), answer(name))];
        let ports = port_names(service, network).into_iter().map(|name| (name, &[][..]));
        let keyed =
            here.aliases.iter().flat_map(both).chain(ports).flat_map(|(name, addresses)| {
                service_keys(service, network, &name).into_iter().map(move |key| (key, addresses))
            });
        let names = both(&service.name).into_iter().chain(keyed);
        let canonical = format!("{}.{}", service.name, self.networks.get(&network)?);
        Some(Records { names: names.collect(), vips: &here.vips, canonical, tasks })
    }
}

impl Table {
    fn set_service(&mut self, records: &Records<'_>, holds: bool) {
        for (name, addresses) in &records.names {
            self.names.set(NameHolder::Service, name, addresses, holds);
        }
        for vip in records.vips {
            let backends = records.tasks.iter().filter(|task| task.is_ipv4() == vip.is_ipv4());
            let vips = Arc::make_mut(&mut self.vips);
            match holds {
                true => vips.insert(*vip, backends.copied().collect()),
                false => vips.remove(vip),
            };
            self.names.set_reverse(*vip, &records.canonical, holds);
        }
    }

    fn set_member(&mut self, inputs: &Inputs, member: &EndpointItem, holds: bool) {
        for name in keys_of(member, member.service.and_then(|id| inputs.service(id))) {
            self.names.set(NameHolder::Member, &name, &member.addresses, holds);
        }
        if let Some(name) =
            inputs.networks.get(&member.network).and_then(|it| canonical_name(member, it))
        {
            member.addresses.iter().for_each(|it| self.names.set_reverse(*it, &name, holds));
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;
    use weft_model::{
        Assignments, NodeId,
        assignments::{NetworkItem, ServiceNames},
        spec::{NamedPort, Protocol},
    };

    use super::*;

    pub const VNI: u32 = 4096;
    pub const NETWORK: NetworkId = NetworkId::from_bytes([1; 32]);
    const SERVICE: ServiceId = ServiceId::from_bytes([2; 32]);

    fn address(host: u8) -> IpAddr {
        [10, 0, 0, host].into()
    }

    pub fn endpoint(host: u8) -> EndpointItem {
        EndpointItem {
            network: NETWORK,
            addresses: vec![address(host)],
            mac: [host; 6],
            node: NodeId::from_bytes([3; 32]),
            vtep: [192, 0, 2, 1].into(),
            service: None,
            names: Vec::new(),
            visible: Visibility::Shown,
            ports: Vec::new(),
            silent: false,
            starting: false,
            expected: false,
            site: None,
            other_subnets: Vec::new(),
            has_node_name: false,
            is_fallback: false,
            primary: None,
            hostname: String::new(),
            rules: Default::default(),
        }
    }

    fn task(host: u8, service: Option<ServiceId>) -> (Key, Item) {
        // Tasks share names with services, and addresses with each other.
        let names = vec![format!("t{host}"), "1.s1".to_owned(), "db".to_owned()];
        let item =
            EndpointItem { service, names, hostname: "box".into(), ..endpoint(host.min(12)) };
        (Key::Endpoint(AttachmentId::from_bytes([host; 32])), Item::Endpoint(item.into()))
    }

    pub fn network(name: &str, encrypted: bool) -> Item {
        Item::Network(NetworkItem {
            routers: false,
            name: name.into(),
            vni: Some(VNI),
            subnets: Vec::new(),
            internal: false,
            mtu: None,
            segment: None,
            encrypted,
            ingress: None,
            policies: Vec::new(),
        })
    }

    /// Services that share aliases, and that exchange their VIPs and tasks from case to case.
    fn assignments() -> impl Strategy<Value = Assignments> {
        let id = |number: u8| ServiceId::from_bytes([number; 32]);
        let aliases = prop::collection::vec("db|DB|s1|tasks\\.s1", 0..3);
        let services = prop::collection::btree_map(0..4u8, (aliases, any::<bool>()), 0..4);
        let tasks = prop::collection::btree_map(10..14u8, 0..4u8, 0..4);
        (services, tasks, "shop|store").prop_map(move |(services, tasks, name)| {
            let services = (2..).zip(services).map(|(host, (number, (aliases, dnsrr)))| {
                let item = ServiceItem {
                    name: format!("s{number}"),
                    stack: (host % 2 == 0).then(|| "shop".to_owned()),
                    endpoint_mode: if dnsrr { EndpointMode::Dnsrr } else { EndpointMode::Vip },
                    networks: [(
                        NETWORK,
                        ServiceNames { aliases, vips: vec![address(host)], ..Default::default() },
                    )]
                    .into(),
                    ports: Vec::from_iter(dnsrr.then(|| NamedPort {
                        name: "peer".into(),
                        protocol: Protocol::Tcp,
                        port: 1,
                        all_tasks: false,
                    })),
                    prefer_near: None,
                    one_off: None,
                    primary_alias: None,
                };
                (Key::Service(id(number)), Item::Service(Arc::new(item)))
            });
            let tasks = tasks.into_iter().map(|(host, number)| task(host, Some(id(number))));
            let network = (Key::Network(NETWORK), network(&name, false));
            Assignments { revision: 1, items: services.chain(tasks).chain([network]).collect() }
        })
    }

    proptest! {
        #[test]
        fn updated_tables_equal_new_ones(steps in prop::collection::vec(assignments(), 2..5)) {
            let mut tables = ServiceTables::default();
            for assignments in &steps {
                let index = AssignmentIndex::new(assignments);
                tables.update(&index);
                prop_assert_eq!(&tables.networks, &ServiceTables::of(&index).networks);
            }
        }
    }

    #[test]
    fn tables_are_derived_again_for_a_new_backend_only() {
        let names = ServiceNames { vips: vec![address(2)], ..Default::default() };
        let service = ServiceItem {
            name: "web".into(),
            stack: None,
            endpoint_mode: EndpointMode::Vip,
            networks: [(NETWORK, names)].into(),
            ports: Vec::new(),
            prefer_near: None,
            one_off: None,
            primary_alias: None,
        };
        let mut assignments = Assignments::default();
        assignments.items.insert(Key::Network(NETWORK), network("shop", false));
        assignments.items.insert(Key::Service(SERVICE), Item::Service(Arc::new(service)));
        let mut tables = ServiceTables::default();
        let mut vips_with = |item| {
            assignments.items.extend([item]);
            tables.update(&AssignmentIndex::new(&assignments));
            tables.vips([NETWORK].into_iter())
        };
        let first = vips_with(task(3, Some(SERVICE)));
        assert!(Arc::ptr_eq(&first, &vips_with(task(4, None))));
        assert_eq!(vips_with(task(5, Some(SERVICE)))[&address(2)], [address(3), address(5)]);
    }
}
