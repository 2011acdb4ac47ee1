//! Configuration of a network.

use std::{collections::BTreeMap, fmt};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use weft_ipam::overlaps;

use super::{Field, Invalid, PoolSpec, check_label_count, check_name};

/// Minimum MTU of a network with IPv4 (RFC 791 requires every link to carry 68 bytes; hosts expect
/// 576).
const MTU_MIN: u32 = 576;
/// Minimum MTU of a network with IPv6 (RFC 8200 section 5).
const MTU_MIN_IPV6: u32 = 1280;
/// Maximum MTU of a veth device.
const MTU_MAX: u32 = 65_535;
const SUBNETS_MAX: usize = 1_024;
const PREDEFINED: [&str; 5] = ["bridge", "host", "none", "ingress", "default"];
/// Predefined networks of every node.
const PREDEFINED_LOCAL: [(&str, Driver); 3] =
    [("bridge", Driver::Bridge), ("host", Driver::Host), ("none", Driver::Null)];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Driver {
    /// VXLAN between nodes.
    Overlay,
    /// A bridge on one node.
    Bridge,
    /// The host's network namespace; only for the predefined `host`.
    Host,
    /// Loopback only; only for the predefined `none`.
    Null,
    /// Members have their own MAC addresses on a device of the host.
    Macvlan,
    /// Members have their own IP addresses on a device of the host, and share its MAC address.
    Ipvlan,
    /// Ports of an Open vSwitch bridge.
    Ovs,
    /// A Docker network plugin, named by [`NetworkSpec::plugin`].
    Plugin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Scope {
    /// One node.
    Local,
    /// The whole cluster.
    Cluster,
}

impl Scope {
    /// Returns "local" or "cluster".
    pub fn word(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Cluster => "cluster",
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

impl Driver {
    pub fn word(self) -> &'static str {
        match self {
            Self::Overlay => "overlay",
            Self::Bridge => "bridge",
            Self::Host => "host",
            Self::Null => "null",
            Self::Macvlan => "macvlan",
            Self::Ipvlan => "ipvlan",
            Self::Ovs => "ovs",
            Self::Plugin => "plugin",
        }
    }

    pub fn scope(self) -> Scope {
        match self {
            Self::Overlay => Scope::Cluster,
            Self::Bridge
            | Self::Host
            | Self::Null
            | Self::Macvlan
            | Self::Ipvlan
            | Self::Ovs
            | Self::Plugin => Scope::Local,
        }
    }

    /// Checks that the driver supports this scope.
    pub fn check_scope(self, scope: Scope) -> Result<(), Invalid> {
        let either = matches!(self, Self::Macvlan | Self::Ipvlan | Self::Plugin);
        if either || scope == self.scope() {
            return Ok(());
        }
        let reason = format!("driver {} only supports scope {}", self.word(), self.scope());
        let hint = match scope {
            Scope::Local => "use -d bridge, macvlan, ipvlan or ovs",
            Scope::Cluster => "use -d overlay, macvlan or ipvlan",
        };
        Err(Invalid::new(Field::Scope, scope, reason).hint(hint))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkSpec {
    /// Unique, ignoring case.
    pub name: String,
    pub driver: Driver,
    pub labels: BTreeMap<String, String>,
    pub options: BTreeMap<String, String>,
    /// Whether external access is disabled.
    pub internal: bool,
    /// Whether containers outside of services may join.
    pub attachable: bool,
    /// Whether the network carries the published ports of services.
    #[serde(default, skip_serializing_if = "crate::schema::is_default")]
    pub ingress: bool,
    /// Whether members get IPv6 addresses, from an automatic subnet if none is given.
    pub ipv6: bool,
    /// Requested subnets.
    pub pools: Vec<PoolSpec>,
    /// Name of the plugin that assigns the subnets and addresses.
    #[serde(default, skip_serializing_if = "crate::schema::is_default")]
    pub ipam_driver: Option<String>,
    /// Options of that plugin; without one they have no effect.
    #[serde(default, skip_serializing_if = "crate::schema::is_default")]
    pub ipam_options: BTreeMap<String, String>,
    /// Scope, if it is not the default of the driver.
    #[serde(default)]
    pub scope: Option<Scope>,
    /// Name of the plugin, with [`Driver::Plugin`].
    #[serde(default, skip_serializing_if = "crate::schema::is_default")]
    pub plugin: Option<String>,
}

impl NetworkSpec {
    /// Returns an overlay with defaults for everything else.
    pub fn overlay(name: &str) -> Self {
        Self::new(name, Driver::Overlay)
    }

    /// Returns a network with defaults for everything else.
    pub fn new(name: &str, driver: Driver) -> Self {
        Self {
            name: name.to_owned(),
            driver,
            labels: BTreeMap::new(),
            options: BTreeMap::new(),
            internal: false,
            attachable: false,
            ingress: false,
            ipv6: false,
            pools: Vec::new(),
            ipam_driver: None,
            ipam_options: BTreeMap::new(),
            scope: None,
            plugin: None,
        }
    }

    pub fn scope(&self) -> Scope {
        self.scope.unwrap_or(self.driver.scope())
    }

    /// Returns whether this is a predefined network, which can be neither created nor removed.
    pub fn is_predefined(&self) -> bool {
        PREDEFINED_LOCAL.iter().any(|(name, driver)| self.name == *name && self.driver == *driver)
    }

    /// Returns the predefined network of a driver, with defaults for everything else.
    pub fn predefined(driver: Driver) -> Option<Self> {
        let (name, driver) = PREDEFINED_LOCAL.iter().find(|(_, other)| *other == driver)?;
        Some(Self::new(name, *driver))
    }

    /// Validates every field.
    pub fn check(&self) -> Result<(), Invalid> {
        check_name(Field::NetworkName, &self.name)?;
        if self.ingress && (self.driver != Driver::Overlay || self.internal || self.attachable) {
            let reason = "needs an overlay that is neither internal nor attachable";
            return Err(Invalid::new(Field::Ingress, "true", reason));
        }
        let allowed = self.ingress && self.name == "ingress";
        if !allowed && PREDEFINED.iter().any(|name| name.eq_ignore_ascii_case(&self.name)) {
            return Err(Invalid::new(Field::NetworkName, &self.name, "the name is predefined"));
        }
        if matches!(self.driver, Driver::Host | Driver::Null) {
            let reason = "there is only the predefined one";
            return Err(Invalid::new(Field::Driver, self.driver.word(), reason));
        }
        if self.pools.len() > SUBNETS_MAX {
            let reason = format!("at most {SUBNETS_MAX} subnets");
            return Err(Invalid::new(Field::Subnet, self.pools.len(), reason));
        }
        self.check_body()?;
        self.bridge_name().map_or(Ok(()), |name| super::check_new_device(Field::BridgeName, name))
    }

    /// Validates every field of a predefined network.
    pub fn check_predefined(&self) -> Result<(), Invalid> {
        if !self.is_predefined() {
            return Err(Invalid::new(Field::NetworkName, &self.name, "the name is not predefined"));
        }
        if self.driver != Driver::Bridge && !self.pools.is_empty() {
            let reason = "it has no subnets";
            return Err(Invalid::new(Field::PredefinedNetwork, &self.name, reason));
        }
        self.check_body()
    }

    fn check_body(&self) -> Result<(), Invalid> {
        check_label_count(&self.labels)?;
        check_label_count(&self.ipam_options)
            .map_err(|invalid| Invalid { field: Field::IpamOpt, ..invalid })?;
        self.driver.check_scope(self.scope())?;
        self.check_plugins()?;
        // A plugin checks its options itself.
        if self.plugin.is_none() {
            self.check_options()?;
        }
        self.pools.iter().try_for_each(PoolSpec::check)?;
        for (index, pool) in self.pools.iter().enumerate() {
            let Some(subnet) = pool.subnet else { continue };
            let earlier = self.pools[..index].iter().filter_map(|pool| pool.subnet);
            if let Some(other) = earlier.into_iter().find(|other| overlaps(*other, subnet)) {
                let reason = format!("overlaps {other} of the same network");
                return Err(Invalid::new(Field::Subnet, subnet, reason));
            }
        }
        if self.on_segment() { self.check_segment() } else { Ok(()) }
    }

    /// Requires the prefixes of a physical segment: its routers define them, so none can be chosen.
    fn check_segment(&self) -> Result<(), Invalid> {
        let given = |v6: bool| {
            let mut subnets = self.pools.iter().filter_map(|pool| pool.subnet);
            subnets.any(|subnet| subnet.addr().is_ipv6() == v6)
        };
        let why = if self.pools.iter().any(|pool| pool.subnet.is_none()) || self.pools.is_empty() {
            "a network on devices of the nodes has the prefix of their segment".to_owned()
        } else if self.ipv6 && !given(true) {
            format!("{} needs the IPv6 prefix of the segment", Field::Ipv6)
        } else {
            return Ok(());
        };
        let hint = "give the prefix of the segment, and a range that nothing else assigns: \
                    --subnet CIDR --gateway IP --ip-range CIDR";
        Err(Invalid::new(Field::Subnet, "", why).hint(hint))
    }

    /// Returns whether the members get IPv6 addresses.
    pub fn wants_ipv6(&self) -> bool {
        self.ipv6 || self.pools.iter().any(|p| matches!(p.subnet, Some(IpNet::V6(_))))
    }

    pub(super) fn check_mtu(&self, value: &str) -> Result<(), Invalid> {
        let least = if self.wants_ipv6() { MTU_MIN_IPV6 } else { MTU_MIN };
        match value.parse::<u32>() {
            Ok(mtu) if (least..=MTU_MAX).contains(&mtu) => Ok(()),
            Ok(_) | Err(_) => {
                let reason = format!("must be a number from {least} to {MTU_MAX}");
                Err(Invalid::new(Field::option("mtu"), value, reason))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool(subnet: &str) -> PoolSpec {
        PoolSpec::of(subnet.parse().unwrap())
    }

    fn refused(spec: &NetworkSpec) -> String {
        spec.check().unwrap_err().to_string()
    }

    #[test]
    fn bad_subnets_each_have_their_own_message() {
        let cases = [
            ("10.0.0.5/24", "has host bits set"),
            ("0.0.0.0/0", "is the whole address space"),
            ("127.0.0.0/16", "overlaps 127.0.0.0/8 (loopback)"),
            ("169.254.0.0/16", "link-local"),
            ("224.0.0.0/24", "multicast"),
            ("240.0.0.0/8", "reserved"),
            ("::/0", "is the whole address space"),
            ("fe80::/64", "link-local"),
            ("ff02::/64", "multicast"),
            ("::ffff:0:0/97", "IPv4-mapped"),
            ("10.0.0.0/31", "too small"),
            ("10.0.0.1/32", "too small"),
            ("fd00::/127", "too small"),
        ];
        for (subnet, reason) in cases {
            let mut spec = NetworkSpec::overlay("n");
            spec.pools.push(pool(subnet));
            let error = refused(&spec);
            assert!(error.contains(reason), "{subnet}: {error}");
        }
        let mut spec = NetworkSpec::overlay("n");
        spec.pools.push(pool("10.0.0.5/24"));
        assert_eq!(spec.check().unwrap_err().hint.unwrap(), "did you mean --subnet 10.0.0.0/24?");
    }

    #[test]
    fn addresses_must_lie_inside() {
        let cases: &[(&str, fn(&mut PoolSpec))] = &[
            ("invalid --gateway \"10.1.0.1\": is not inside", |p| {
                p.gateway = Some("10.1.0.1".parse().unwrap());
            }),
            ("is the network address", |p| p.gateway = Some("10.0.0.0".parse().unwrap())),
            ("is the broadcast address", |p| p.gateway = Some("10.0.0.255".parse().unwrap())),
            ("is not inside", |p| p.gateway = Some("fd00::1".parse().unwrap())),
            ("--ip-range", |p| p.range = Some("10.0.1.0/25".parse().unwrap())),
            ("is given twice", |p| {
                p.gateway = Some("10.0.0.9".parse().unwrap());
                p.auxiliary.insert("a".into(), "10.0.0.9".parse().unwrap());
            }),
            ("needs a --subnet", |p| {
                p.subnet = None;
                p.gateway = Some("10.0.0.9".parse().unwrap());
            }),
        ];
        for (reason, spoil) in cases {
            let mut spec = NetworkSpec::overlay("n");
            let mut pool = pool("10.0.0.0/24");
            spoil(&mut pool);
            spec.pools.push(pool);
            assert!(refused(&spec).contains(reason), "{}", refused(&spec));
        }
    }

    #[test]
    fn segment_network_requires_parent_and_prefix() {
        let mut spec = NetworkSpec::new("lan", Driver::Macvlan);
        assert_eq!((spec.scope(), spec.check()), (Scope::Local, Ok(())));
        spec.scope = Some(Scope::Cluster);
        assert!(refused(&spec).contains("option parent"), "{}", refused(&spec));
        spec.options.insert("parent".into(), "eth0".into());
        assert!(refused(&spec).contains("has the prefix of their segment"));
        spec.pools.push(pool("10.99.0.0/24"));
        assert_eq!(spec.check(), Ok(()));
        spec.ipv6 = true;
        assert!(refused(&spec).contains("--ipv6 needs"));
        spec.pools.push(pool("fd00::/64"));
        assert_eq!(spec.check(), Ok(()));
        spec.pools.push(PoolSpec::default());
        assert!(refused(&spec).contains("--subnet"));
    }

    #[test]
    fn unsupported_scope_is_an_error() {
        let check = |driver: Driver, scope| {
            let spec = NetworkSpec { scope: Some(scope), ..NetworkSpec::new("n", driver) };
            spec.check().unwrap_err()
        };
        let error = check(Driver::Bridge, Scope::Cluster);
        let reason = "invalid --scope \"cluster\": driver bridge only supports scope local";
        assert_eq!(error.to_string(), reason);
        assert_eq!(error.hint.unwrap(), "use -d overlay, macvlan or ipvlan");
        assert_eq!(check(Driver::Ovs, Scope::Cluster).field, Field::Scope);
        assert_eq!(check(Driver::Overlay, Scope::Local).field, Field::Scope);
    }

    #[test]
    fn predefined_names_and_invalid_options_are_rejected() {
        for name in ["host", "None", "INGRESS", "bridge"] {
            assert!(refused(&NetworkSpec::overlay(name)).contains("predefined"));
        }
        for (option, value) in
            [("mtu", "10"), ("mtu", "x"), ("com.docker.network.driver.mtu", "65536"), ("foo", "1")]
        {
            let mut spec = NetworkSpec::overlay("n");
            spec.options.insert(option.into(), value.into());
            assert!(spec.check().is_err(), "{option}={value}");
        }
        let mut spec = NetworkSpec::overlay("n");
        spec.options.insert("mtu".into(), "1400".into());
        assert_eq!((spec.check(), spec.mtu()), (Ok(()), Some(1400)));
        spec.options.insert("mtu".into(), "1000".into());
        spec.ipv6 = true;
        assert!(refused(&spec).contains("from 1280"));
    }
}
