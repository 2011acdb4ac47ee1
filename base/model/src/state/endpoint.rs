//! Connections of containers to networks.

use std::sync::Arc;

use super::{State, container::forbidden, not_found};

use crate::{
    command::NewEndpoint,
    id::{ContainerId, NetworkId},
    object::{Attachment, Container, Endpoint, Holder, Network},
    rejected::Rejected,
    spec::{Driver, EndpointSpec, Field, Invalid, Scope},
};

impl State {
    /// Connects a container to a network.
    pub(super) fn join(
        &mut self,
        id: ContainerId,
        asked: &EndpointSpec,
        new: &NewEndpoint,
    ) -> Result<(), Rejected> {
        let container = self.container(id).ok_or_else(|| not_found("container", id))?.clone();
        self.check_endpoint(&container, asked, new)?;
        match asked.scope {
            Scope::Local => self.attach_container(id, asked, new)?,
            // The managers assign the addresses on cluster networks.
            Scope::Cluster if new.addresses.is_empty() => {}
            Scope::Cluster => {
                let why = "the cluster assigns the addresses on its networks";
                return Err(forbidden(&container, "be connected", why));
            }
        }
        let endpoint = Endpoint {
            spec: asked.clone(),
            attachment: new.attachment,
            ifname: new.ifname.clone(),
        };
        self.change_container(id, |container| container.endpoints.push(endpoint));
        Ok(())
    }

    fn check_endpoint(
        &self,
        container: &Container,
        asked: &EndpointSpec,
        new: &NewEndpoint,
    ) -> Result<(), Rejected> {
        if container.endpoint_on(asked.network).is_some() {
            let name = self.network_label(asked.network);
            let why = format!("it is on network {name} already");
            return Err(forbidden(container, "be connected", &why));
        }
        crate::spec::check_device(Field::Interface, &new.ifname)?;
        if self.has_interface(container, &new.ifname) {
            return Err(Invalid::new(Field::Interface, &new.ifname, "is given twice").into());
        }
        let known = self.attachments.contains_key(&new.attachment)
            || self.containers().any(|other| {
                other.endpoints.iter().any(|endpoint| endpoint.attachment == new.attachment)
            });
        if known {
            let (kind, id) = ("attachment".to_owned(), new.attachment.short());
            return Err(Rejected::Exists { kind, name: id.clone(), id });
        }
        for link in &asked.links {
            self.check_link(container, asked, link.target, &link.name)?;
        }
        Ok(())
    }

    /// Checks a link. The default bridge has no DNS: a link there is an entry in a hosts file, and
    /// needs an address.
    fn check_link(
        &self,
        container: &Container,
        asked: &EndpointSpec,
        target: ContainerId,
        name: &str,
    ) -> Result<(), Rejected> {
        let found = self.container(target).ok_or_else(|| not_found("container", name))?;
        let what = format!("be linked to {name}");
        if found.id == container.id {
            return Err(forbidden(container, &what, "it cannot be linked to itself"));
        }
        let default = self.network(asked.network).filter(|network| is_default_bridge(network));
        if default.is_some() && found.endpoint_on(asked.network).is_none() {
            let why = format!("{name} is not on the default bridge network");
            return Err(forbidden(container, &what, &why));
        }
        Ok(())
    }

    fn attach_container(
        &mut self,
        id: ContainerId,
        asked: &EndpointSpec,
        new: &NewEndpoint,
    ) -> Result<(), Rejected> {
        let network = self.network(asked.network);
        let network = network.ok_or_else(|| not_found("network", asked.network.short()))?.clone();
        check_endpoint_request(&network, asked, new)?;
        // Before the MAC address: one that is derived from a taken address is taken, too.
        self.take_addresses(network.id, &new.addresses)?;
        if self.attachments_to(network.id).any(|other| other.mac == new.mac) {
            let reason = format!("is in use on network {}", network.spec.name);
            return Err(Invalid::new(Field::MacAddress, mac_text(new.mac), reason).into());
        }
        let attachment = Attachment {
            id: new.attachment,
            network: network.id,
            holder: Holder::Container(id),
            addresses: new.addresses.clone(),
            mac: new.mac,
            node: None,
        };
        self.attachments.insert_mut(new.attachment, Arc::new(attachment));
        Ok(())
    }

    /// Returns the name of a network, or its ID if it is not a network of this node.
    pub(super) fn network_label(&self, id: NetworkId) -> String {
        self.network(id).map_or_else(|| id.short(), |network| network.spec.name.clone())
    }
}

/// Checks that the network supports what was requested, and that the decisions match the request.
fn check_endpoint_request(
    network: &Network,
    asked: &EndpointSpec,
    new: &NewEndpoint,
) -> Result<(), Rejected> {
    let name = &network.spec.name;
    let refused = |why: &str, hint: &str| Rejected::Forbidden {
        what: format!("a container cannot join network {name}"),
        why: why.to_owned(),
        hint: hint.to_owned(),
    };
    let hint = "create a user-defined network: weft network create NAME";
    match network.spec.driver {
        Driver::Host => {
            return Err(refused("it is the host's network", "use --network host alone"));
        }
        Driver::Null => return Err(refused("it connects to nothing", "use --network none alone")),
        Driver::Bridge
        | Driver::Macvlan
        | Driver::Ipvlan
        | Driver::Ovs
        | Driver::Overlay
        | Driver::Plugin => {}
    }
    if is_default_bridge(network) && !asked.addresses.is_empty() {
        let why = "addresses can be requested on user-defined networks only";
        return Err(refused(why, hint));
    }
    if is_default_bridge(network) && !asked.aliases.is_empty() {
        let why = "aliases are for user-defined networks only";
        return Err(refused(why, hint));
    }
    let kept = asked.addresses.iter().all(|address| new.addresses.contains(address))
        && asked.mac.is_none_or(|mac| mac == new.mac);
    if kept {
        Ok(())
    } else {
        Err(refused("the assigned addresses differ from the requested ones", ""))
    }
}

fn is_default_bridge(network: &Network) -> bool {
    network.spec.is_predefined() && network.spec.driver == Driver::Bridge
}

fn mac_text(mac: [u8; 6]) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}
