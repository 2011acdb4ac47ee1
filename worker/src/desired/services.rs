//! Virtual addresses and DNS names of services. A network may have thousands of them, so they are
//! derived once and shared by all sandboxes and reconciliations until a service or backend changes.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use weft_dns::Names;
use weft_model::{
    NetworkId, ServiceId,
    assignments::{Item, Key},
    spec::EndpointMode,
};
use weft_overlay::Vips;

use super::{AssignmentIndex, services_in};

/// The services of all networks of a node.
#[derive(Debug, Default)]
pub struct ServiceTables {
    inputs: Inputs,
    networks: BTreeMap<NetworkId, Table>,
}

/// Everything that the tables are derived from.
#[derive(Debug, Default)]
struct Inputs {
    networks: BTreeMap<NetworkId, String>,
    services: Arc<BTreeMap<Key, Item>>,
    backends: BTreeMap<(ServiceId, NetworkId), Vec<IpAddr>>,
}

#[derive(Debug)]
struct Table {
    vips: Arc<Vips>,
    names: Arc<Names>,
}

impl ServiceTables {
    pub fn of(index: &AssignmentIndex<'_>) -> Self {
        let mut tables = Self::default();
        tables.update(index);
        tables
    }

    /// Derives the tables again if their inputs have changed.
    pub fn update(&mut self, index: &AssignmentIndex<'_>) {
        let inputs = Inputs {
            networks: index.networks.iter().map(|(id, it)| (*id, it.name.clone())).collect(),
            services: index.services.cloned().unwrap_or_default(),
            backends: index.visible.clone(),
        };
        if !inputs.is_same_as(&self.inputs) {
            let networks = inputs.networks.iter();
            self.networks = networks.map(|(id, name)| (*id, inputs.table(*id, name))).collect();
        }
        self.inputs = inputs;
    }

    /// Returns the VIPs of a sandbox on these networks.
    pub(super) fn vips(&self, networks: impl Iterator<Item = NetworkId>) -> Arc<Vips> {
        let all = networks.filter_map(|id| Some(&self.networks.get(&id)?.vips));
        match all.filter(|vips| !vips.is_empty()).collect::<Vec<_>>()[..] {
            [only] => Arc::clone(only),
            ref several => Arc::new(several.iter().flat_map(|vips| Vips::clone(vips)).collect()),
        }
    }

    pub(super) fn names(&self, network: NetworkId) -> Arc<Names> {
        self.networks.get(&network).map(|table| Arc::clone(&table.names)).unwrap_or_default()
    }
}

impl Inputs {
    fn is_same_as(&self, other: &Self) -> bool {
        (&self.networks, &self.backends) == (&other.networks, &other.backends)
            && (Arc::ptr_eq(&self.services, &other.services) || self.services == other.services)
    }

    fn table(&self, network: NetworkId, network_name: &str) -> Table {
        let (mut vips, mut names, mut reverse) = (Vec::new(), Vec::new(), Vec::new());
        for (id, service) in services_in(&self.services) {
            let Some(here) = service.networks.get(&network) else { continue };
            let tasks = self.backends.get(&(id, network)).map_or(&[][..], Vec::as_slice);
            let answer = match service.endpoint_mode {
                EndpointMode::Vip => &here.vips,
                EndpointMode::Dnsrr => tasks,
            };
            for name in std::iter::once(&service.name).chain(&here.aliases) {
                names.push((format!("tasks.{name}"), tasks.to_vec()));
                names.push((name.clone(), answer.to_vec()));
            }
            for vip in &here.vips {
                let backends = tasks.iter().filter(|task| task.is_ipv4() == vip.is_ipv4());
                vips.push((*vip, backends.copied().collect()));
                reverse.push((*vip, format!("{}.{network_name}", service.name)));
            }
        }
        Table {
            vips: Arc::new(vips.into_iter().collect()),
            names: Arc::new(Names::new(names, reverse)),
        }
    }
}

#[cfg(test)]
mod tests {
    use weft_model::{
        Assignments, AttachmentId, NodeId,
        assignments::{EndpointItem, NetworkItem, ServiceItem, ServiceNames, Visibility},
    };

    use super::*;

    const NETWORK: NetworkId = NetworkId::from_bytes([1; 32]);
    const SERVICE: ServiceId = ServiceId::from_bytes([2; 32]);

    fn address(host: u8) -> IpAddr {
        [10, 0, 0, host].into()
    }

    fn endpoint(host: u8, service: Option<ServiceId>) -> (Key, Item) {
        let item = EndpointItem {
            network: NETWORK,
            addresses: vec![address(host)],
            mac: [host; 6],
            node: NodeId::from_bytes([3; 32]),
            vtep: [192, 0, 2, 1].into(),
            service,
            names: Vec::new(),
            visible: Visibility::Shown,
            ports: Vec::new(),
            silent: false,
        };
        (Key::Endpoint(AttachmentId::from_bytes([host; 32])), Item::Endpoint(item))
    }

    #[test]
    fn tables_are_derived_again_for_a_new_backend_only() {
        let network = NetworkItem {
            name: "shop".into(),
            vni: Some(65536),
            subnets: Vec::new(),
            internal: false,
            mtu: None,
            segment: None,
            encrypted: false,
            ingress: None,
            policies: Vec::new(),
        };
        let names = ServiceNames { aliases: Vec::new(), vips: vec![address(2)] };
        let service = ServiceItem {
            name: "web".into(),
            endpoint_mode: EndpointMode::Vip,
            networks: [(NETWORK, names)].into(),
        };
        let mut assignments = Assignments::default();
        assignments.items.insert(Key::Network(NETWORK), Item::Network(network));
        assignments.items.insert(Key::Service(SERVICE), Item::Service(Arc::new(service)));
        let mut tables = ServiceTables::default();
        let mut vips_with = |item| {
            assignments.items.extend([item]);
            tables.update(&AssignmentIndex::new(&assignments));
            tables.vips([NETWORK].into_iter())
        };
        let first = vips_with(endpoint(3, Some(SERVICE)));
        assert!(Arc::ptr_eq(&first, &vips_with(endpoint(4, None))));
        assert_eq!(vips_with(endpoint(5, Some(SERVICE)))[&address(2)], [address(3), address(5)]);
    }
}
