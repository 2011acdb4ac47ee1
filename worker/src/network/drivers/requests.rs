//! Requests to network and address management drivers. Lists and maps are sent even if they are
//! empty, since drivers rely on Docker sending them.

use std::{collections::BTreeMap, net::IpAddr, path::Path};

use ipnet::IpNet;
use serde::Serialize;

type Pairs = BTreeMap<String, String>;

/// A request, named after its methods.
#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "PascalCase")]
pub(super) enum Request<'a> {
    /// `CreateNetwork` and `AllocateNetwork`.
    Network {
        #[serde(rename = "NetworkID")]
        id: String,
        options: NetworkOptions<'a>,
        #[serde(rename = "IPv4Data")]
        ipv4: Vec<Pool<'a>>,
        #[serde(rename = "IPv6Data")]
        ipv6: Vec<Pool<'a>>,
    },
    /// `DeleteNetwork` and `FreeNetwork`.
    RemoveNetwork {
        #[serde(rename = "NetworkID")]
        id: String,
    },
    /// All methods for an endpoint.
    Endpoint {
        #[serde(flatten)]
        step: Option<Step<'a>>,
        #[serde(rename = "NetworkID")]
        network: String,
        #[serde(rename = "EndpointID")]
        endpoint: String,
    },
    /// `DiscoverNew` and `DiscoverDelete`.
    Discover { discovery_type: u8, discovery_data: Node },
    /// `RequestPool`
    Pool { address_space: &'a str, pool: String, sub_pool: String, options: &'a Pairs, v6: bool },
    /// `RequestAddress`
    Address {
        #[serde(rename = "PoolID")]
        pool: &'a str,
        address: String,
        options: &'a AddressOptions<'a>,
    },
    /// `ReleaseAddress`, and `ReleasePool` without an address.
    Release {
        #[serde(rename = "PoolID")]
        pool: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        address: Option<IpAddr>,
    },
}

#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum NetworkOptions<'a> {
    Allocate(&'a Pairs),
    Create {
        #[serde(rename = "com.docker.network.generic")]
        generic: &'a Pairs,
        #[serde(rename = "com.docker.network.enable_ipv4")]
        ipv4: bool,
        #[serde(rename = "com.docker.network.enable_ipv6")]
        ipv6: bool,
        #[serde(
            rename = "com.docker.network.internal",
            skip_serializing_if = "std::ops::Not::not"
        )]
        internal: bool,
    },
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Pool<'a> {
    pub address_space: &'a str,
    pub pool: IpNet,
    pub gateway: String,
    pub aux_addresses: BTreeMap<&'a String, String>,
}

/// The arguments of a method that sets up an endpoint.
#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "PascalCase")]
pub(super) enum Step<'a> {
    Create { options: Ports, interface: Addresses },
    Join { options: Ports, sandbox_key: &'a Path },
    Program { options: Ports },
}

#[derive(Serialize)]
pub(super) struct Ports {
    #[serde(rename = "com.docker.network.portmap")]
    pub mapped: Vec<MappedPort>,
    #[serde(rename = "com.docker.network.endpoint.exposedports")]
    pub exposed: Vec<ExposedPort>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct MappedPort {
    pub proto: i32,
    #[serde(rename = "IP")]
    pub ip: &'static str,
    pub port: u16,
    #[serde(rename = "HostIP")]
    pub host_ip: IpAddr,
    pub host_port: u16,
    pub host_port_end: u16,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ExposedPort {
    pub proto: i32,
    pub port: u16,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Addresses {
    pub address: String,
    #[serde(rename = "AddressIPv6")]
    pub address_ipv6: String,
    pub mac_address: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Node {
    pub address: IpAddr,
    pub bind_address: String,
    #[serde(rename = "Self")]
    pub is_own: bool,
}

#[derive(Default, Serialize)]
pub(super) struct AddressOptions<'a> {
    /// The user's options for the driver.
    #[serde(flatten)]
    pub given: Option<&'a Pairs>,
    #[serde(rename = "com.docker.network.endpoint.macaddress")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mac: Option<String>,
    #[serde(rename = "RequestAddressType", skip_serializing_if = "Option::is_none")]
    pub kind: Option<&'static str>,
}
