//! Conversion of networks.

use std::{net::IpAddr, sync::Arc};

use ipnet::IpNet;
use tonic::{Code, Status};
use weft_model::{
    Attachment, Container, Network, State, Subnet,
    object::{Holder, Wanted},
    spec::{Driver, Field, Invalid, NetworkMode, NetworkSpec, PoolSpec, Scope},
};

use super::{details, reason::Reason, status::hinted, value};
use crate::v1;

/// Returns the error of a node that is asked for a network whose driver has scope global.
pub fn global_driver(plugin: &str) -> Status {
    let message =
        format!("driver {plugin} has scope global, so its networks belong to the cluster");
    let status = hinted(Code::InvalidArgument, message, Some("give --scope cluster"));
    details::with_reason(status, Reason::GlobalDriver)
}

/// Returns whether a node has left the creation of a network without a scope to the managers.
pub fn is_for_managers(spec: &v1::NetworkSpec, status: &Status) -> bool {
    spec.scope.is_empty() && details::reason_of(status) == Some(Reason::GlobalDriver)
}

pub fn spec(spec: &NetworkSpec) -> v1::NetworkSpec {
    let NetworkSpec {
        name,
        driver,
        plugin,
        labels,
        options,
        internal,
        attachable,
        ingress,
        ipv6,
        pools,
        ipam_driver,
        ipam_options,
        scope,
    } = spec.clone();
    v1::NetworkSpec {
        name,
        driver: plugin.as_deref().unwrap_or(driver.word()).to_owned(),
        labels,
        options,
        internal,
        attachable,
        ipv6,
        ipam: pools.iter().map(pool).collect(),
        ipam_driver: ipam_driver.unwrap_or_default(),
        ipam_options,
        scope: scope.unwrap_or(driver.scope()).word().to_owned(),
        ingress,
    }
}

/// Parses a spec from its message.
///
/// # Errors
/// The first field that cannot be parsed. The model checks the combination of fields.
pub fn spec_of(wire: &v1::NetworkSpec) -> Result<NetworkSpec, Invalid> {
    let driver = match wire.driver.as_str() {
        "" | "overlay" => Driver::Overlay,
        "macvlan" => Driver::Macvlan,
        "ipvlan" => Driver::Ipvlan,
        other @ ("bridge" | "host" | "null" | "none" | "ovs") => {
            let reason = "a cluster network needs driver overlay, macvlan or ipvlan, or a plugin";
            return Err(Invalid::new(Field::Driver, other, reason).hint("use -d overlay"));
        }
        _ => Driver::Plugin,
    };
    spec_with(wire, driver, Scope::Cluster)
}

/// Parses the spec of a node-local network from its message.
pub fn local_spec_of(wire: &v1::NetworkSpec) -> Result<NetworkSpec, Invalid> {
    let driver = match wire.driver.as_str() {
        "" | "bridge" => Driver::Bridge,
        "host" => Driver::Host,
        "null" | "none" => Driver::Null,
        "macvlan" => Driver::Macvlan,
        "ipvlan" => Driver::Ipvlan,
        "ovs" => Driver::Ovs,
        "overlay" => {
            let reason = "a node-local network cannot be an overlay";
            let hint = "create or join a cluster first: weft cluster init, or weft cluster join";
            return Err(Invalid::new(Field::Driver, "overlay", reason).hint(hint));
        }
        _ => Driver::Plugin,
    };
    spec_with(wire, driver, Scope::Local)
}

/// Parses a spec. `place` is the scope of the networks that the receiver manages.
fn spec_with(wire: &v1::NetworkSpec, driver: Driver, place: Scope) -> Result<NetworkSpec, Invalid> {
    let v1::NetworkSpec {
        name,
        driver: word,
        labels,
        options,
        internal,
        attachable,
        ingress,
        ipv6,
        ipam,
        ipam_driver,
        ipam_options,
        scope,
    } = wire.clone();
    let scope = match scope.as_str() {
        "" if driver == Driver::Plugin => place,
        "" => driver.scope(),
        "local" => Scope::Local,
        // Docker's name for this scope.
        "cluster" | "swarm" => Scope::Cluster,
        other => return Err(Invalid::new(Field::Scope, other, "must be local or cluster")),
    };
    driver.check_scope(scope)?;
    if scope != place {
        let reason = format!("this API only manages networks of scope {place}");
        let hint = format!("give --scope {place}");
        return Err(Invalid::new(Field::Scope, scope, reason).hint(hint));
    }
    Ok(NetworkSpec {
        name,
        driver,
        plugin: (driver == Driver::Plugin).then_some(word),
        labels,
        options,
        internal,
        attachable,
        ingress,
        ipv6,
        pools: ipam.iter().map(pool_of).collect::<Result<_, _>>()?,
        ipam_driver: Some(ipam_driver).filter(|it| !it.is_empty() && it != "default"),
        ipam_options,
        scope: Some(scope).filter(|scope| *scope != driver.scope()),
    })
}

fn pool(pool: &PoolSpec) -> v1::IpamConfig {
    let PoolSpec { subnet, gateway, range, auxiliary } = pool;
    let text = |value: Option<String>| value.unwrap_or_default();
    v1::IpamConfig {
        subnet: text(subnet.map(|subnet| subnet.to_string())),
        ip_range: text(range.map(|range| range.to_string())),
        gateway: text(gateway.map(|gateway| gateway.to_string())),
        aux_addresses: auxiliary.iter().map(|(n, a)| (n.clone(), a.to_string())).collect(),
    }
}

fn pool_of(wire: &v1::IpamConfig) -> Result<PoolSpec, Invalid> {
    let v1::IpamConfig { subnet, gateway, ip_range, aux_addresses } = wire.clone();
    let auxiliary = aux_addresses.iter();
    Ok(PoolSpec {
        subnet: value::optional(&subnet, |text| value::prefix(Field::Subnet, text))?,
        gateway: value::optional(&gateway, |text| value::address(Field::Gateway, text))?,
        range: value::optional(&ip_range, |text| value::prefix(Field::IpRange, text))?,
        auxiliary: auxiliary
            .map(|(name, text)| Ok((name.clone(), value::address(Field::AuxAddress, text)?)))
            .collect::<Result<_, _>>()?,
    })
}

/// Converts a network to its message, with its members and address usage.
pub fn network(state: &State, network: &Network) -> v1::Network {
    let attached = state.attachments_to(network.id);
    let attached = attached.map(|attached| endpoint(state, network, attached));
    let uses = network.subnets.iter().map(|subnet| pool_use(state, network, subnet));
    v1::Network {
        id: network.id.to_string(),
        meta: Some(value::meta(&network.meta)),
        spec: Some(spec(&network.spec)),
        vni: network.vni.unwrap_or_default(),
        ipam: network.subnets.iter().map(decided).collect(),
        endpoints: attached.chain(unattached(state, network)).collect(),
        vips: vips(state, network),
        r#use: uses.collect(),
        encrypted: network.encrypted,
        members_omitted: false,
    }
}

fn decided(subnet: &Subnet) -> v1::IpamConfig {
    pool(&PoolSpec {
        subnet: Some(subnet.cidr),
        gateway: Some(subnet.gateway),
        range: Some(subnet.range).filter(|range| *range != subnet.cidr),
        auxiliary: subnet.auxiliary.clone(),
    })
}

/// Returns the containers without addresses, which use the host's namespace or no network.
fn unattached<'a>(
    state: &'a State,
    network: &Network,
) -> impl Iterator<Item = v1::Endpoint> + use<'a> {
    let mode = match network.spec.driver {
        Driver::Host => Some(NetworkMode::Host),
        Driver::Null => Some(NetworkMode::None),
        Driver::Bridge
        | Driver::Macvlan
        | Driver::Ipvlan
        | Driver::Ovs
        | Driver::Overlay
        | Driver::Plugin => None,
    };
    let on = move |container: &&Arc<Container>| {
        container.wanted == Wanted::Running && Some(container.spec.network) == mode
    };
    state.containers().filter(on).map(|container| v1::Endpoint {
        name: container.spec.name.clone(),
        container_id: container.id.to_string(),
        visible: true,
        ..v1::Endpoint::default()
    })
}

fn endpoint(state: &State, network: &Network, attached: &Attachment) -> v1::Endpoint {
    let node = attached.node.and_then(|node| state.node(node));
    let common = v1::Endpoint {
        attachment_id: attached.id.to_string(),
        node_id: attached.node.map(|node| node.to_string()).unwrap_or_default(),
        addresses: with_prefixes(network, &attached.addresses),
        mac_address: mac(attached.mac),
        visible: state.is_visible(attached.holder),
        node_hostname: node.map(|node| node.description.hostname.clone()).unwrap_or_default(),
        data_path_addr: node.map(|node| node.description.data_path.to_string()).unwrap_or_default(),
        ..v1::Endpoint::default()
    };
    match attached.holder {
        Holder::Task(task) => {
            let task = state.task(task);
            let usage =
                task.and_then(|task| task.networks.iter().find(|u| u.network == network.id));
            v1::Endpoint {
                name: task.map(|task| task.container_name()).unwrap_or_default(),
                task_id: task.map(|task| task.id.to_string()).unwrap_or_default(),
                container_id: task.map(|task| task.id.to_string()).unwrap_or_default(),
                service_id: task.map(|task| task.service.to_string()).unwrap_or_default(),
                aliases: usage.map(|usage| usage.aliases.clone()).unwrap_or_default(),
                ..common
            }
        }
        Holder::External(id) => {
            let external = state.external(id);
            let service = external.and_then(|external| external.service);
            v1::Endpoint {
                name: external.map(|external| external.name.clone()).unwrap_or_default(),
                service_id: service.map(|service| service.to_string()).unwrap_or_default(),
                aliases: external.map(|external| external.aliases.clone()).unwrap_or_default(),
                ..common
            }
        }
        Holder::Container(id) => {
            let container = state.container(id);
            let on = container.and_then(|container| container.endpoint_on(network.id));
            v1::Endpoint {
                name: container.map(|c| c.spec.name.clone()).unwrap_or_default(),
                container_id: id.to_string(),
                aliases: on.map(|endpoint| endpoint.spec.aliases.clone()).unwrap_or_default(),
                ..common
            }
        }
    }
}

fn vips(state: &State, network: &Network) -> Vec<v1::ServiceVip> {
    let services = state.services();
    services
        .filter_map(|service| {
            let addresses = service.vips.get(&network.id)?;
            Some(v1::ServiceVip {
                service_id: service.id.to_string(),
                service_name: service.spec.name.clone(),
                addresses: with_prefixes(network, addresses),
            })
        })
        .collect()
}

fn pool_use(state: &State, network: &Network, subnet: &Subnet) -> v1::PoolUse {
    let usage = state.address_use(network, subnet);
    // A /64 has more addresses than 64 bits can count, so the value is capped.
    let cut = |count: u128| u64::try_from(count).unwrap_or(u64::MAX);
    v1::PoolUse {
        subnet: subnet.cidr.to_string(),
        size: cut(usage.size),
        // On a node-local network, containers are counted as tasks.
        tasks: (usage.tasks + usage.containers) as u64,
        vips: usage.vips as u64,
        attachments: usage.external as u64,
        resting: usage.resting as u64,
        free: cut(usage.free()),
    }
}

/// Returns the addresses with the prefix lengths of their subnets.
pub(super) fn with_prefixes(network: &Network, addresses: &[IpAddr]) -> Vec<String> {
    addresses.iter().map(|address| with_prefix(network, *address)).collect()
}

fn with_prefix(network: &Network, address: IpAddr) -> String {
    let subnet = network.subnets.iter().find(|subnet| subnet.cidr.contains(&address));
    let host = IpNet::from(address);
    let length = subnet.map_or(host.prefix_len(), |subnet| subnet.cidr.prefix_len());
    format!("{address}/{length}")
}

/// Returns a MAC address in the usual notation.
pub(super) fn mac(bytes: [u8; 6]) -> String {
    bytes.map(|byte| format!("{byte:02x}")).join(":")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn any_pool() -> impl Strategy<Value = PoolSpec> {
        let subnet = (0_u8..=255, 8_u8..=29).prop_map(|(b, length)| {
            IpNet::new(IpAddr::from([10, b, 0, 0]), length).unwrap().trunc()
        });
        let address = any::<[u8; 16]>().prop_map(IpAddr::from);
        (
            prop::option::of(subnet.clone()),
            prop::option::of(address.clone()),
            prop::option::of(subnet),
            prop::collection::btree_map("[a-z]{1,8}", address, 0..3),
        )
            .prop_map(|(subnet, gateway, range, auxiliary)| PoolSpec {
                subnet,
                gateway,
                range,
                auxiliary,
            })
    }

    proptest! {
        #[test]
        fn spec_is_preserved(
            name in "[a-z]{1,20}",
            labels in prop::collection::btree_map("[a-z]{1,8}", ".{0,8}", 0..4),
            options in prop::collection::btree_map("[a-z]{1,8}", ".{0,8}", 0..4),
            flags in any::<[bool; 3]>(),
            shared in any::<bool>(),
            driver in prop::sample::select(vec![Driver::Macvlan, Driver::Ipvlan, Driver::Overlay]),
            pools in prop::collection::vec(any_pool(), 0..3),
        ) {
            let [internal, attachable, ipv6] = flags;
            let overlay = driver == Driver::Overlay;
            let scope = (shared && !overlay).then_some(Scope::Cluster);
            let given = NetworkSpec {
                ipam_options: options.clone(),
                name, driver, labels, options, internal, attachable, ipv6, pools, scope,
                plugin: None,
                ipam_driver: internal.then(|| "acme/ipam".to_owned()),
                ingress: overlay && shared,
            };
            let (here, other) = match given.scope() {
                Scope::Cluster => (spec_of(&spec(&given)), local_spec_of(&spec(&given))),
                Scope::Local => (local_spec_of(&spec(&given)), spec_of(&spec(&given))),
            };
            prop_assert_eq!(here, Ok(given));
            let field = if overlay { Field::Driver } else { Field::Scope };
            prop_assert_eq!(other.unwrap_err().field, field);
        }
    }

    #[test]
    fn parse_error_names_the_field() {
        let cases: [(Field, fn(&mut v1::NetworkSpec)); 5] = [
            (Field::Driver, |s| s.driver = "bridge".into()),
            (Field::Scope, |s| s.scope = "local".into()),
            (Field::Subnet, |s| s.ipam[0].subnet = "10.0.0.0/33".into()),
            (Field::Gateway, |s| s.ipam[0].gateway = "x".into()),
            (Field::IpRange, |s| s.ipam[0].ip_range = "010.0.0.0/8".into()),
        ];
        for (field, spoil) in cases {
            let mut wire = spec(&NetworkSpec::overlay("n"));
            wire.ipam.push(v1::IpamConfig::default());
            spoil(&mut wire);
            assert_eq!(spec_of(&wire).unwrap_err().field, field);
        }
    }
}
