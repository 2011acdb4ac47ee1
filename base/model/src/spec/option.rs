//! Options of network drivers: Docker's names, and shorter ones.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{Driver, Field, Invalid, NetworkSpec, Scope, check_device};

/// Largest VLAN number (IEEE 802.1Q; 0 and 4095 are reserved).
const VLAN_MAX: u16 = 4094;
/// Maximum edit distance for suggesting an option instead of a mistyped one.
const TYPOS_MAX: usize = 3;

const MTU: &[&str] = &["mtu", "com.docker.network.driver.mtu"];
const NAME: &[&str] = &["name", "com.docker.network.bridge.name"];
const ICC: &[&str] = &["icc", "com.docker.network.bridge.enable_icc"];
const MASQUERADE: &[&str] = &["masquerade", "com.docker.network.bridge.enable_ip_masquerade"];
const HOST_BINDING: &[&str] = &["host-binding", "com.docker.network.bridge.host_binding_ipv4"];
const PARENT: &[&str] = &["parent"];
const MACVLAN_MODE: &[&str] = &["mode", "macvlan_mode"];
const IPVLAN_MODE: &[&str] = &["mode", "ipvlan_mode"];
const BRIDGE: &[&str] = &["bridge"];
const ENCRYPTED: &[&str] = &["encrypted"];
const ROUTERS: &[&str] = &["routers"];

/// How macvlan devices on one parent reach each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MacvlanMode {
    /// Directly.
    #[default]
    Bridge,
    /// Not at all.
    Private,
    /// Through the switch that the parent is connected to.
    Vepa,
    /// A single device uses the parent exclusively.
    Passthru,
}

impl MacvlanMode {
    const ALL: [(&str, Self); 4] = [
        ("bridge", Self::Bridge),
        ("private", Self::Private),
        ("vepa", Self::Vepa),
        ("passthru", Self::Passthru),
    ];
}

/// Layer at which ipvlan devices receive packets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum IpvlanMode {
    /// Layer 2, with broadcast.
    #[default]
    L2,
    /// Layer 3, routed by the host.
    L3,
    /// Layer 3, with the host's connection tracking.
    L3s,
}

impl IpvlanMode {
    const ALL: [(&str, Self); 3] = [("l2", Self::L2), ("l3", Self::L3), ("l3s", Self::L3s)];
}

#[derive(Clone, Copy)]
enum Kind {
    Mtu,
    Device,
    Flag,
    /// A flag that may be given without a value.
    Presence,
    Address,
    Parent,
    MacvlanMode,
    IpvlanMode,
}

/// Returns the options of a driver: all names of each, and its type.
fn known(driver: Driver) -> &'static [(&'static [&'static str], Kind)] {
    match driver {
        Driver::Overlay => {
            &[(MTU, Kind::Mtu), (ENCRYPTED, Kind::Presence), (ROUTERS, Kind::Presence)]
        }
        Driver::Bridge => &[
            (NAME, Kind::Device),
            (ICC, Kind::Flag),
            (MASQUERADE, Kind::Flag),
            (HOST_BINDING, Kind::Address),
            (MTU, Kind::Mtu),
            (ROUTERS, Kind::Presence),
        ],
        Driver::Macvlan => {
            &[(PARENT, Kind::Parent), (MACVLAN_MODE, Kind::MacvlanMode), (MTU, Kind::Mtu)]
        }
        Driver::Ipvlan => {
            &[(PARENT, Kind::Parent), (IPVLAN_MODE, Kind::IpvlanMode), (MTU, Kind::Mtu)]
        }
        Driver::Ovs => &[(BRIDGE, Kind::Device), (MTU, Kind::Mtu)],
        Driver::Host | Driver::Null | Driver::Plugin => &[],
    }
}

impl NetworkSpec {
    pub fn mtu(&self) -> Option<u32> {
        self.option(MTU)?.parse().ok()
    }

    /// Returns whether an overlay is encrypted, if the option is given.
    pub fn encrypted(&self) -> Option<bool> {
        let said = self.option_of(Driver::Overlay, ENCRYPTED)?;
        if said.is_empty() { Some(true) } else { flag(said) }
    }

    /// Returns whether members with `NET_ADMIN` may use any address, if the option is given.
    pub fn routers(&self) -> Option<bool> {
        let said = self.option(ROUTERS).filter(|_| self.plugin.is_none())?;
        Some(flag(said).unwrap_or(said.is_empty()))
    }

    /// Returns the requested device name of a bridge network.
    pub fn bridge_name(&self) -> Option<&str> {
        self.option_of(Driver::Bridge, NAME)
    }

    /// Returns whether containers on a bridge network reach each other without a link.
    pub fn icc(&self) -> bool {
        self.option_of(Driver::Bridge, ICC).and_then(flag).unwrap_or(true)
    }

    /// Returns whether outgoing packets of a bridge network get the host's address.
    pub fn masquerade(&self) -> bool {
        self.option_of(Driver::Bridge, MASQUERADE).and_then(flag).unwrap_or(true)
    }

    /// Returns the default host address for published ports of a bridge network.
    pub fn host_binding(&self) -> Option<IpAddr> {
        self.option_of(Driver::Bridge, HOST_BINDING)?.parse().ok()
    }

    /// Returns the host's parent device of a macvlan or ipvlan network; `None` for an internal one.
    pub fn parent(&self) -> Option<&str> {
        self.option(PARENT)
    }

    /// Returns whether this is a cluster network on devices of the nodes: its members reach each
    /// other through the physical segment of these devices.
    pub fn on_segment(&self) -> bool {
        self.scope() == Scope::Cluster && matches!(self.driver, Driver::Macvlan | Driver::Ipvlan)
    }

    pub fn macvlan_mode(&self) -> MacvlanMode {
        let word = self.option_of(Driver::Macvlan, MACVLAN_MODE);
        word.and_then(|word| find(&MacvlanMode::ALL, word)).unwrap_or_default()
    }

    pub fn ipvlan_mode(&self) -> IpvlanMode {
        let word = self.option_of(Driver::Ipvlan, IPVLAN_MODE);
        word.and_then(|word| find(&IpvlanMode::ALL, word)).unwrap_or_default()
    }

    /// Returns the existing Open vSwitch bridge to use; `None`: Weft creates one.
    pub fn ovs_bridge(&self) -> Option<&str> {
        self.option_of(Driver::Ovs, BRIDGE)
    }

    fn option_of(&self, driver: Driver, names: &[&str]) -> Option<&str> {
        if self.driver == driver { self.option(names) } else { None }
    }

    /// Returns the value of the first of these options that is given.
    fn option(&self, names: &[&str]) -> Option<&str> {
        names.iter().find_map(|name| self.options.get(*name)).map(String::as_str)
    }
}

/// Validation.
impl NetworkSpec {
    pub(super) fn check_options(&self) -> Result<(), Invalid> {
        let known = known(self.driver);
        for (option, value) in &self.options {
            match known.iter().find(|(names, _)| names.contains(&option.as_str())) {
                Some((_, kind)) => self.check_option(option, value, *kind)?,
                None => return Err(self.unknown(option)),
            }
        }
        for (names, _) in known {
            let given: Vec<_> = names.iter().filter_map(|name| self.options.get(*name)).collect();
            if given.array_windows().any(|[first, second]| first != second) {
                let reason = format!("differs from that of {}", names[1]);
                return Err(Invalid::new(Field::option(names[0]), given[0], reason));
            }
        }
        self.check_needed()
    }

    fn check_needed(&self) -> Result<(), Invalid> {
        if self.on_segment() && self.parent().is_none() {
            let reason = "required for scope cluster: the network joins a physical segment";
            return Err(Invalid::new(Field::option("parent"), "", reason)
                .hint("name a device that the nodes have: -o parent=eth0"));
        }
        if self.macvlan_mode() == MacvlanMode::Passthru && self.parent().is_none() {
            return Err(Invalid::new(Field::option("mode"), "passthru", "needs a parent")
                .hint("name a device of the host: -o parent=eth0"));
        }
        Ok(())
    }

    fn check_option(&self, option: &str, value: &str, kind: Kind) -> Result<(), Invalid> {
        let field = || Field::option(option);
        let right = |right: bool, reason: &str| {
            if right { Ok(()) } else { Err(Invalid::new(field(), value, reason)) }
        };
        match kind {
            Kind::Mtu => self.check_mtu(value),
            Kind::Device => check_free_device(field(), value),
            Kind::Parent => check_parent(field(), value),
            Kind::Presence if value.is_empty() => Ok(()),
            Kind::Flag | Kind::Presence => right(flag(value).is_some(), "must be true or false"),
            Kind::Address if option.ends_with("ipv4") => {
                right(value.parse::<std::net::Ipv4Addr>().is_ok(), "must be an IPv4 address")
            }
            Kind::Address => right(value.parse::<IpAddr>().is_ok(), "must be an address"),
            Kind::MacvlanMode => {
                let reason = "must be bridge, private, vepa or passthru";
                right(find(&MacvlanMode::ALL, value).is_some(), reason)
            }
            Kind::IpvlanMode => {
                right(find(&IpvlanMode::ALL, value).is_some(), "must be l2, l3 or l3s")
            }
        }
    }

    fn unknown(&self, option: &str) -> Invalid {
        let reason = match option {
            // Docker accepts a list of VNIs here; Weft's leader chooses the VNI.
            "com.docker.network.driver.overlay.vxlanid_list" => {
                return Invalid::new(Field::OptionName, option, "the VNI is chosen by the cluster");
            }
            _ => format!("unknown for driver {}: ", self.driver.word()),
        };
        let names: Vec<_> = known(self.driver).iter().flat_map(|(names, _)| *names).collect();
        let list = names.iter().map(|name| **name).collect::<Vec<_>>().join(", ");
        let list =
            if list.is_empty() { "it has none".to_owned() } else { format!("must be {list}") };
        let invalid = Invalid::new(Field::OptionName, option, reason + &list);
        let nearest = names.into_iter().min_by_key(|name| distance(name, option));
        match nearest.filter(|name| distance(name, option) <= TYPOS_MAX) {
            Some(name) => invalid.hint(format!("did you mean {name}?")),
            None => invalid,
        }
    }
}

/// Parses a flag, with the values that Docker accepts.
fn flag(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "1" => Some(true),
        "false" | "f" | "0" => Some(false),
        _ => None,
    }
}

fn find<T: Copy>(words: &[(&str, T)], word: &str) -> Option<T> {
    words.iter().find(|(known, _)| *known == word).map(|(_, mode)| *mode)
}

/// Rejects names of devices that Weft creates.
fn check_free_device(field: Field, name: &str) -> Result<(), Invalid> {
    check_device(field.clone(), name)?;
    if is_ours(name) {
        return Err(Invalid::new(field, name, "is reserved for a device of Weft"));
    }
    Ok(())
}

/// Returns whether Weft could give a device this name: `weft0`, or a short prefix and hex digits.
fn is_ours(name: &str) -> bool {
    let shapes = [("br-", 12), ("wb", 6), ("wx", 6), ("wv", 13)];
    let hex = |text: &str| text.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b));
    let shaped = |(prefix, digits): (&str, usize)| {
        name.strip_prefix(prefix).is_some_and(|rest| rest.len() == digits && hex(rest))
    };
    name == "weft0" || shapes.into_iter().any(shaped)
}

/// Accepts `eth0`, or `eth0.10` for VLAN 10 on it.
fn check_parent(field: Field, name: &str) -> Result<(), Invalid> {
    check_free_device(field.clone(), name)?;
    let Some((device, vlan)) = name.rsplit_once('.') else { return Ok(()) };
    if vlan.is_empty() || !vlan.bytes().all(|byte| byte.is_ascii_digit()) {
        return Ok(());
    }
    let number = vlan.parse::<u16>().ok().filter(|number| (1..=VLAN_MAX).contains(number));
    if device.is_empty() || number.is_none() || vlan.starts_with('0') {
        let reason = format!("must be a device, or DEVICE.VLAN with a VLAN from 1 to {VLAN_MAX}");
        return Err(Invalid::new(field, name, reason));
    }
    Ok(())
}

/// Returns the edit distance: the number of letters to insert, delete or replace.
fn distance(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, letter) in a.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, other) in b.iter().enumerate() {
            let change = diagonal + usize::from(letter != *other);
            diagonal = row[j + 1];
            row[j + 1] = change.min(diagonal + 1).min(row[j] + 1);
        }
    }
    row[b.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(driver: Driver, options: &[(&str, &str)]) -> NetworkSpec {
        let mut spec = NetworkSpec::new("n", driver);
        spec.options = options.iter().map(|(k, v)| ((*k).into(), (*v).into())).collect();
        spec
    }

    #[test]
    fn valid_options_are_parsed() {
        let spec = with(
            Driver::Bridge,
            &[
                ("name", "lan0"),
                ("com.docker.network.bridge.enable_icc", "false"),
                ("masquerade", "0"),
                ("com.docker.network.bridge.host_binding_ipv4", "127.0.0.1"),
                ("com.docker.network.driver.mtu", "1400"),
            ],
        );
        assert_eq!(spec.check(), Ok(()));
        assert_eq!(
            (spec.bridge_name(), spec.icc(), spec.masquerade()),
            (Some("lan0"), false, false)
        );
        assert_eq!(spec.host_binding(), Some("127.0.0.1".parse().unwrap()));
        assert_eq!(spec.mtu(), Some(1400));
        let plain = with(Driver::Bridge, &[]);
        assert_eq!((plain.bridge_name(), plain.icc(), plain.masquerade()), (None, true, true));
        for (word, mode) in MacvlanMode::ALL {
            let spec = with(Driver::Macvlan, &[("parent", "eth0.4094"), ("macvlan_mode", word)]);
            assert_eq!((spec.check(), spec.macvlan_mode()), (Ok(()), mode));
        }
        for (word, mode) in IpvlanMode::ALL {
            let spec = with(Driver::Ipvlan, &[("parent", "eth0"), ("mode", word)]);
            assert_eq!((spec.check(), spec.ipvlan_mode()), (Ok(()), mode));
        }
        assert_eq!(with(Driver::Ovs, &[("bridge", "ovs0")]).ovs_bridge(), Some("ovs0"));
        assert_eq!(with(Driver::Macvlan, &[("parent", "lan.guest")]).check(), Ok(()));
    }

    #[test]
    fn bad_values_are_named() {
        let cases = [
            (Driver::Bridge, "name", "", "must be the name of a device"),
            (Driver::Bridge, "name", "a/b", "must be the name of a device"),
            (Driver::Bridge, "name", "a b", "must be the name of a device"),
            (Driver::Bridge, "name", "..", "must be the name of a device"),
            (Driver::Bridge, "name", "sixteen-letters-", "must be the name of a device"),
            (Driver::Bridge, "name", "weft0", "reserved for a device of Weft"),
            (Driver::Bridge, "name", "br-0123456789ab", "reserved for a device of Weft"),
            (Driver::Bridge, "name", "wb00ffff", "reserved for a device of Weft"),
            (Driver::Bridge, "icc", "maybe", "must be true or false"),
            (Driver::Bridge, "masquerade", "", "must be true or false"),
            (Driver::Bridge, "host-binding", "host", "must be an address"),
            (Driver::Bridge, "com.docker.network.bridge.host_binding_ipv4", "::1", "IPv4"),
            (Driver::Bridge, "mtu", "67", "must be a number from 576 to 65535"),
            (Driver::Bridge, "parent", "eth0", "unknown for driver bridge: must be name, com."),
            (Driver::Macvlan, "parent", "eth0.0", "from 1 to 4094"),
            (Driver::Macvlan, "parent", "eth0.4095", "from 1 to 4094"),
            (Driver::Macvlan, "parent", "eth0.010", "from 1 to 4094"),
            (Driver::Macvlan, "parent", ".10", "from 1 to 4094"),
            (Driver::Macvlan, "mode", "l2", "must be bridge, private, vepa or passthru"),
            (Driver::Macvlan, "mode", "passthru", "needs a parent"),
            (Driver::Ipvlan, "ipvlan_mode", "bridge", "must be l2, l3 or l3s"),
            (Driver::Ipvlan, "macvlan_mode", "bridge", "unknown for driver ipvlan"),
            (Driver::Overlay, "encrypted", "perhaps", "true or false"),
            (Driver::Overlay, "parent", "eth0", "unknown for driver overlay: must be mtu, com."),
        ];
        for (driver, option, value, reason) in cases {
            let error = with(driver, &[(option, value)]).check().unwrap_err().to_string();
            assert!(error.contains(reason), "{option}={value}: {error}");
        }
        let spec =
            with(Driver::Bridge, &[("mtu", "1400"), ("com.docker.network.driver.mtu", "1500")]);
        assert!(spec.check().unwrap_err().to_string().contains("differs"));
    }

    #[test]
    fn similar_option_is_suggested() {
        let guess = |option| with(Driver::Bridge, &[(option, "x")]).check().unwrap_err().hint;
        assert_eq!(guess("icp").unwrap(), "did you mean icc?");
        let hint = guess("com.docker.network.bridge.enable_ic").unwrap();
        assert_eq!(hint, "did you mean com.docker.network.bridge.enable_icc?");
        assert_eq!(guess("something-else-altogether"), None);
    }
}
