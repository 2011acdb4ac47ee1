//! The network cards of a VM, and their settings for each kind of system.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Card {
    /// In the VM.
    pub name: String,
    pub tap: String,
    pub mac: String,
    pub mtu: u32,
    pub addresses: Vec<Address>,
    pub name_server: Option<Ipv4Addr>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Address {
    pub own: IpNet,
    /// Of the default route.
    pub gateway: Option<IpAddr>,
}

impl Card {
    /// Returns a file for systemd-networkd.
    pub(super) fn for_networkd(&self) -> String {
        let mut text = format!(
            "[Match]\nName={}\n[Link]\nMTUBytes={}\n[Network]\nIPv6AcceptRA=no\nIPv6DuplicateAddressDetection=0\n",
            self.name, self.mtu
        );
        for Address { own, gateway } in &self.addresses {
            text += &format!("Address={own}\n");
            text.extend(gateway.map(|gateway| format!("Gateway={gateway}\n")));
        }
        text.extend(self.name_server.map(|server| format!("DNS={server}\n")));
        text
    }

    /// Returns commands for `ip -batch`.
    pub(super) fn for_iproute(&self) -> String {
        let name = &self.name;
        let mut text = format!("link set {name} mtu {} up\n", self.mtu);
        for Address { own, gateway } in &self.addresses {
            let flag = if own.addr().is_ipv6() { " nodad" } else { "" };
            text += &format!("address add {own} dev {name}{flag}\n");
            text.extend(gateway.map(|gateway| format!("route add default via {gateway}\n")));
        }
        text
    }

    /// Returns an entry for version 1 of cloud-init's network configuration, which all distributions read.
    pub(super) fn for_cloud_init(&self) -> Value {
        let subnets = Vec::from_iter(self.addresses.iter().map(|Address { own, gateway }| {
            let kind = if own.addr().is_ipv6() { "static6" } else { "static" };
            let mut subnet = json!({"type": kind, "address": own});
            if let Some(gateway) = gateway {
                subnet["gateway"] = json!(gateway);
            }
            // Without any name server, netplan holds up each boot for two minutes. The router refuses queries at once.
            let server = self.name_server.map(IpAddr::from).or(*gateway);
            if let Some(server) = server.filter(|server| server.is_ipv4() == own.addr().is_ipv4()) {
                subnet["dns_nameservers"] = json!([server]);
            }
            subnet
        }));
        json!({"type": "physical", "name": self.name, "mac_address": self.mac, "mtu": self.mtu, "subnets": subnets})
    }
}
