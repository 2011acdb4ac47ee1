//! Creation and removal of networks.

use std::sync::Arc;

use weft_ipam::{overlaps, vni};

use super::{State, not_found};
use crate::{
    command::Applied,
    id::NetworkId,
    object::{Holder, Meta, Network, Subnet},
    rejected::Rejected,
    spec::{Driver, Field, Invalid, NetworkSpec, Scope, ServiceSpec},
};

impl State {
    pub(super) fn create_network(
        &mut self,
        id: NetworkId,
        spec: &NetworkSpec,
        vni: Option<u32>,
        subnets: &[Subnet],
    ) -> Result<Applied, Rejected> {
        match spec.scope() {
            Scope::Cluster => {
                self.require_cluster()?;
            }
            Scope::Local => self.require_no_cluster(spec)?,
        }
        self.refuse_taken(id, spec)?;
        self.check_vni(spec, vni)?;
        self.check_devices(id, spec)?;
        self.check_parent(id, spec)?;
        require_subnet(subnets)?;
        self.check_subnets(id, subnets)?;
        let meta = Meta::new(self.now);
        let encrypted = self.is_encrypted(spec);
        let network = Network {
            id,
            meta,
            spec: spec.clone(),
            vni,
            subnets: subnets.to_vec(),
            encrypted,
            policies: Vec::new(),
            allocation: None,
        };
        if spec.ingress {
            self.check_ingress(&network)?;
        }
        self.networks.insert_mut(id, Arc::new(network));
        if vni.is_some() {
            self.change_cluster(|cluster| cluster.last_vni = vni)?;
        }
        Ok(Applied::of(id))
    }

    /// Rejects a network whose name or ID is taken.
    ///
    /// # Errors
    /// [`Rejected::Exists`], or [`Rejected::OtherEncryption`] if the two differ in encryption.
    pub fn refuse_taken(&self, id: NetworkId, spec: &NetworkSpec) -> Result<(), Rejected> {
        let same = |other: &str| other.eq_ignore_ascii_case(&spec.name);
        let Some(other) = self.networks().find(|n| n.id == id || same(&n.spec.name)) else {
            return Ok(());
        };
        let (name, id) = (spec.name.clone(), other.id.short());
        let overlays = spec.driver == Driver::Overlay && other.spec.driver == Driver::Overlay;
        let encrypted = other.encrypted;
        Err(if overlays && encrypted != self.is_encrypted(spec) {
            Rejected::OtherEncryption { name, id, encrypted }
        } else {
            Rejected::Exists { kind: "network".to_owned(), name, id }
        })
    }

    /// Returns whether the network is encrypted, by its own option or the cluster's default.
    fn is_encrypted(&self, spec: &NetworkSpec) -> bool {
        let default = self.cluster.as_ref().is_some_and(|cluster| cluster.spec.encrypt_overlays);
        spec.driver == Driver::Overlay && spec.encrypted().unwrap_or(default)
    }

    pub(super) fn require_no_cluster(&self, spec: &NetworkSpec) -> Result<(), Rejected> {
        if self.cluster().is_none() {
            return Ok(());
        }
        Err(Rejected::Forbidden {
            what: format!("network {} cannot be created in the cluster", spec.name),
            why: format!("driver {} only supports scope local", spec.driver.word()),
            hint: "use -d overlay, or macvlan or ipvlan with --scope cluster".to_owned(),
        })
    }

    /// Checks that an overlay has an unused VNI, and that no other network has one.
    fn check_vni(&self, spec: &NetworkSpec, vni: Option<u32>) -> Result<(), Rejected> {
        let refused = |what: String, why: &str| {
            let (why, hint) = (why.to_owned(), String::new());
            Err(Rejected::Forbidden { what, why, hint })
        };
        let Some(vni) = vni else {
            return match spec.driver {
                Driver::Overlay => refused("the overlay has no VNI".to_owned(), "none was chosen"),
                Driver::Bridge
                | Driver::Host
                | Driver::Null
                | Driver::Macvlan
                | Driver::Ipvlan
                | Driver::Ovs
                | Driver::Plugin => Ok(()),
            };
        };
        if spec.driver != Driver::Overlay {
            let why = "the network is not an overlay";
            return refused(format!("VNI {vni} cannot be used"), why);
        }
        let in_range = (vni::FIRST..=vni::LAST).contains(&vni);
        if !in_range || self.networks().any(|network| network.vni == Some(vni)) {
            return refused(format!("VNI {vni} cannot be used"), "it is taken or out of range");
        }
        Ok(())
    }

    /// Rejects a bridge device that another network uses.
    pub(super) fn check_devices(&self, id: NetworkId, spec: &NetworkSpec) -> Result<(), Rejected> {
        let Some(device) = spec.bridge_name() else { return Ok(()) };
        let twin = |other: &&Arc<Network>| {
            other.id != id && other.spec.bridge_name().is_some_and(|name| name == device)
        };
        match self.networks().find(twin) {
            Some(other) => {
                let reason = format!("is the device of network {}", other.spec.name);
                Err(Invalid::new(Field::BridgeName, device, reason).into())
            }
            None => Ok(()),
        }
    }

    /// Rejects different ipvlan modes on one parent: its devices share one mode, and creating a
    /// device with another mode changes that of all (`ipvlan_set_port_mode`).
    fn check_parent(&self, id: NetworkId, spec: &NetworkSpec) -> Result<(), Rejected> {
        let on = |spec: &NetworkSpec| match spec.driver {
            Driver::Ipvlan => spec.parent().map(ToOwned::to_owned),
            _ => None,
        };
        let Some(parent) = on(spec) else { return Ok(()) };
        let differs = |other: &&Arc<Network>| {
            let same = other.id != id && on(&other.spec).as_ref() == Some(&parent);
            same && other.spec.ipvlan_mode() != spec.ipvlan_mode()
        };
        match self.networks().find(differs) {
            Some(other) => {
                let reason = format!("network {} uses it in another ipvlan mode", other.spec.name);
                let hint = "use the same -o mode, or another -o parent";
                Err(Invalid::new(Field::option("parent"), parent, reason).hint(hint).into())
            }
            None => Ok(()),
        }
    }

    /// Checks that the subnets contain their gateways and ranges, and overlap neither each other
    /// nor those of networks other than `id`.
    pub(super) fn check_subnets(&self, id: NetworkId, subnets: &[Subnet]) -> Result<(), Rejected> {
        for (index, subnet) in subnets.iter().enumerate() {
            let inside =
                subnet.cidr.contains(&subnet.gateway) && subnet.cidr.contains(&subnet.range);
            if !inside {
                return Err(Rejected::Address {
                    address: subnet.gateway,
                    network: subnet.cidr.to_string(),
                    reason: "gateway or range is outside of the subnet".to_owned(),
                });
            }
            let earlier = subnets[..index].iter().map(|s| (s.cidr, "the same network".to_owned()));
            let others = self.networks().filter(|network| network.id != id).flat_map(|network| {
                let owner = format!("network {}", network.spec.name);
                network.subnets.iter().map(move |s| (s.cidr, owner.clone()))
            });
            if let Some((other, owner)) =
                earlier.chain(others).find(|(other, _)| overlaps(*other, subnet.cidr))
            {
                return Err(Rejected::Overlap { subnet: subnet.cidr, other, owner });
            }
        }
        Ok(())
    }

    pub(super) fn remove_network(&mut self, id: NetworkId) -> Result<Applied, Rejected> {
        let network = self.network(id).ok_or_else(|| not_found("network", id))?;
        if network.spec.is_predefined() {
            return Err(Rejected::Forbidden {
                what: format!("network {} cannot be removed", network.spec.name),
                why: "it is a pre-defined network".to_owned(),
                hint: String::new(),
            });
        }
        let users = self.network_users(id);
        if !users.is_empty() {
            return Err(in_use(network, users));
        }
        let releases = network.allocation.iter().flat_map(|it| it.releases(id)).collect();
        self.add_releases(releases);
        self.networks.remove_mut(&id);
        Ok(Applied::of(id))
    }

    /// Returns the users of a network: services, tasks whose service no longer uses it, external
    /// namespaces and containers.
    pub fn network_users(&self, id: NetworkId) -> Vec<String> {
        let is_default = self.default_network().is_some_and(|default| default.id == id);
        let uses = |spec: &ServiceSpec| {
            spec.networks.iter().any(|usage| usage.network == id)
                || self.enters_by(spec, id)
                || (is_default && spec.uses_default_network())
        };
        let services = self
            .services()
            .filter(|service| uses(&service.spec))
            .map(|service| format!("service {}", service.spec.name));
        let tasks = self.attachments_to(id).filter_map(|attachment| match attachment.holder {
            Holder::Task(task) => {
                let task = self.task(task)?;
                let orphan = self.service(task.service).is_none_or(|it| !uses(&it.spec));
                orphan.then(|| format!("task {}", task.name()))
            }
            Holder::External(id) => {
                self.external(id).map(|external| format!("{} {}", external.word(), external.name))
            }
            Holder::Container(id) => {
                self.container(id).map(|container| format!("container {}", container.spec.name))
            }
        });
        services.chain(tasks).collect()
    }
}

pub(super) fn require_subnet(subnets: &[Subnet]) -> Result<(), Rejected> {
    if !subnets.is_empty() {
        return Ok(());
    }
    Err(Rejected::Forbidden {
        what: "the network has no subnet".to_owned(),
        why: "none was chosen".to_owned(),
        hint: String::new(),
    })
}

pub(super) fn in_use(network: &Network, users: Vec<String>) -> Rejected {
    Rejected::InUse { kind: "network".to_owned(), name: network.spec.name.clone(), users }
}
