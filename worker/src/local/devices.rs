//! Checks for the host devices that networks of this node use.

use std::collections::BTreeMap;

use ipnet::IpNet;
use weft_model::{
    Rejected,
    spec::{Driver, Field, Invalid, NetworkSpec},
};
use weft_overlay::kernel::{
    links::{HostLink, host_links},
    ovs,
};

/// Maximum number of devices that a hint lists.
const SHOWN: usize = 8;
/// Reason why a bridge cannot be used.
pub(super) struct Missing {
    pub why: String,
    pub hint: String,
}

/// Rejects a new network if its host device is missing, or its device name is in use.
pub(super) fn check_new(spec: &NetworkSpec) -> Result<(), Rejected> {
    // Open vSwitch may be started after its networks are created.
    if lacks_ovs(spec) {
        return Ok(());
    }
    // Without permission to list devices, the kernel reports problems later.
    let Ok(links) = host_links() else { return Ok(()) };
    check(spec, &links)?;
    let Some(name) = spec.bridge_name() else { return Ok(()) };
    match links.get(name) {
        Some(link) if !link.ours => {
            let hint = "choose an unused name, or start the daemon with --bridge NAME to use an existing bridge";
            let why = "this host already has a device of this name";
            Err(Invalid::new(Field::BridgeName, name, why).hint(hint).into())
        }
        Some(_) | None => Ok(()),
    }
}

/// Returns why a network is unusable now, if it needs a missing host device.
pub(super) fn missing(spec: &NetworkSpec) -> Option<String> {
    let theirs = spec.bridge_name().filter(|_| spec.is_predefined());
    theirs.or(spec.parent()).or(spec.ovs_bridge())?;
    if lacks_ovs(spec) {
        return Some(ovs::NOT_RUNNING.to_owned());
    }
    let links = host_links().ok()?;
    if spec.is_predefined() {
        let missing = missing_among(spec.bridge_name()?, &links)?;
        return Some(format!("{}; {}", missing.why, missing.hint));
    }
    check(spec, &links).err().map(|error| error.to_string())
}

/// Returns why the bridge of the daemon's `--bridge` cannot be used. `address` is its current
/// address.
pub(super) fn missing_bridge(name: &str, address: Option<IpNet>) -> Option<Missing> {
    let missing = host_links().ok().and_then(|links| missing_among(name, &links));
    missing.or_else(|| {
        address.is_none().then(|| Missing {
            why: format!("bridge {name} has no IPv4 address"),
            hint: format!("ip address add 192.168.5.1/24 dev {name}"),
        })
    })
}

fn missing_among(bridge: &str, links: &BTreeMap<String, HostLink>) -> Option<Missing> {
    match links.get(bridge) {
        None => Some(Missing {
            why: format!("this host has no bridge {bridge}"),
            hint: format!(
                "ip link add {bridge} type bridge; ip address add 192.168.5.1/24 dev {bridge}; \
                 ip link set {bridge} up"
            ),
        }),
        Some(link) if link.kind != "bridge" => Some(Missing {
            why: format!("device {bridge} is not a bridge"),
            hint: "set the daemon's --bridge to a bridge, or remove the option".to_owned(),
        }),
        Some(_) => None,
    }
}

fn check(spec: &NetworkSpec, links: &BTreeMap<String, HostLink>) -> Result<(), Invalid> {
    let no_device = |field: Field, name: &str| {
        let why = "this host has no such device";
        Invalid::new(field, name, why).hint(format!("available devices: {}", listed(links)))
    };
    match spec.driver {
        Driver::Macvlan | Driver::Ipvlan => match spec.parent() {
            Some(parent) if !links.contains_key(below_vlan(parent, links)) => {
                Err(no_device(Field::option("parent"), parent))
            }
            Some(_) | None => Ok(()),
        },
        Driver::Ovs => match spec.ovs_bridge() {
            Some(bridge) if !links.contains_key(bridge) => {
                let why = "Open vSwitch has no such bridge here";
                Err(Invalid::new(Field::option("bridge"), bridge, why)
                    .hint(format!("ovs-vsctl add-br {bridge}")))
            }
            Some(_) | None => Ok(()),
        },
        Driver::Bridge | Driver::Overlay | Driver::Host | Driver::Null | Driver::Plugin => Ok(()),
    }
}

/// Returns the device that must exist: for a name such as `eth0.10`, whose VLAN device is created
/// on demand, `eth0`.
fn below_vlan<'a>(parent: &'a str, links: &BTreeMap<String, HostLink>) -> &'a str {
    match parent.rsplit_once('.') {
        Some((device, tag)) if !links.contains_key(parent) && tag.parse::<u16>().is_ok() => device,
        Some(_) | None => parent,
    }
}

/// Whether a network needs Open vSwitch, which is not running.
fn lacks_ovs(spec: &NetworkSpec) -> bool {
    spec.driver == Driver::Ovs && !ovs::is_running()
}

/// Lists devices that a network could use: neither Weft's own nor those of other programs'
/// containers, which Docker, Podman and Kubernetes name `veth...`.
fn listed(links: &BTreeMap<String, HostLink>) -> String {
    let fits = |(name, link): &(&String, &HostLink)| {
        !link.ours && !name.starts_with("veth") && name.as_str() != "lo"
    };
    let mut names: Vec<&str> =
        links.iter().filter(fits).map(|(name, _)| name.as_str()).take(SHOWN + 1).collect();
    if names.len() > SHOWN {
        names[SHOWN] = "...";
    }
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host() -> BTreeMap<String, HostLink> {
        let link = |name: &str, kind: &str, ours| {
            (name.to_owned(), HostLink { kind: kind.to_owned(), ours })
        };
        [
            link("lo", "", false),
            link("eth0", "", false),
            link("br0", "bridge", false),
            link("veth1", "veth", false),
            link("weft0", "bridge", true),
        ]
        .into()
    }

    fn refusal(driver: Driver, option: &str, value: &str) -> Option<(String, String)> {
        let mut spec = NetworkSpec::new("n", driver);
        spec.options.insert(option.to_owned(), value.to_owned());
        let refused = check(&spec, &host()).err()?;
        Some((refused.to_string(), refused.hint.unwrap_or_default()))
    }

    #[test]
    fn parent_must_exist_or_be_a_vlan_of_an_existing_device() {
        for driver in [Driver::Macvlan, Driver::Ipvlan] {
            for good in ["eth0", "eth0.10", "br0"] {
                assert_eq!(refusal(driver, "parent", good), None, "{good}");
            }
            for bad in ["enp9s9", "enp9s9.10", "eth0.x"] {
                let (error, hint) = refusal(driver, "parent", bad).expect(bad);
                assert!(error.contains(bad) && error.contains("no such device"), "{error}");
                assert_eq!(hint, "available devices: br0, eth0");
            }
        }
    }

    #[test]
    fn configured_bridge_must_exist_and_be_a_bridge() {
        let why = |name| missing_among(name, &host()).map(|missing| missing.why);
        assert_eq!(why("br0"), None);
        assert_eq!(why("nobridge").as_deref(), Some("this host has no bridge nobridge"));
        assert_eq!(why("eth0").as_deref(), Some("device eth0 is not a bridge"));
    }
}
