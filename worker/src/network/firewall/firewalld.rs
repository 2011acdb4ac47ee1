//! Our bridges and the ports of the cluster in firewalld (firewalld.dbus(5)).
//!
//! A zone can only be created in the permanent configuration, and exists from the next reload on. A
//! reload would discard what other programs have added at runtime, so we never ask for one: until
//! then the bridges are in the stock zone `trusted`, which has the same target.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::IpAddr,
};

use ipnet::IpNet;

use super::{
    Ports,
    dbus::{BUS, Bus, Error, Object, Value},
};

const SERVICE: &str = "org.fedoraproject.FirewallD1";
const MAIN: Object<'static> =
    Object { service: SERVICE, path: "/org/fedoraproject/FirewallD1", interface: SERVICE };
const ZONES: Object<'static> = Object { interface: "org.fedoraproject.FirewallD1.zone", ..MAIN };
const CONFIG: Object<'static> = Object {
    path: "/org/fedoraproject/FirewallD1/config",
    interface: "org.fedoraproject.FirewallD1.config",
    ..MAIN
};
const ZONE: &str = "weft";
const POLICY: &str = "weft-forwarding";
const TRUSTED: &str = "trusted";
/// Start of our rich rules. The priority tells them from those of others, and puts them after the
/// administrator's.
const OUR_RULE: &str = "rule priority=\"9338\" ";

/// A connection to the bus, on which firewalld may come and go.
pub(super) struct Firewalld {
    bus: Bus,
}

/// Interfaces and sources of the zones that have any.
#[derive(Default)]
struct Bindings {
    interfaces: BTreeMap<String, String>,
    sources: Vec<(IpNet, String)>,
    zones: BTreeSet<String>,
}

impl Firewalld {
    /// Connects to the bus, and subscribes to the starts and changes of firewalld.
    pub(super) async fn connect() -> Result<Self, Error> {
        let mut bus = Bus::connect().await?;
        let starts = format!("sender='{}',member='NameOwnerChanged',arg0='{SERVICE}'", BUS.service);
        for rule in [starts, format!("sender='{SERVICE}'")] {
            bus.call(BUS, "AddMatch", &[Value::Text(format!("type='signal',{rule}"))]).await?;
        }
        Ok(Self { bus })
    }

    /// Waits for a change; fails if the connection is lost. Cancel-safe.
    pub(super) async fn changed(&mut self) -> std::io::Result<()> {
        self.bus.signal().await
    }

    /// Returns whether firewalld runs in our network namespace. One in another namespace shares the
    /// bus, but guards another host.
    pub(super) async fn is_running(&mut self) -> Result<bool, Error> {
        let pid = match self.bus.call(BUS, "GetConnectionUnixProcessID", &[SERVICE.into()]).await {
            Err(Error::Refused { .. }) => return Ok(false),
            answer => answer?.number().unwrap_or(0),
        };
        let namespace = |process: &str| fs::read_link(format!("/proc/{process}/ns/net")).ok();
        Ok(namespace(&pid.to_string()).is_some_and(|its| Some(its) == namespace("self")))
    }

    async fn names(
        &mut self,
        object: Object<'_>,
        method: &str,
        arguments: &[Value],
    ) -> Result<BTreeSet<String>, Error> {
        let names = self.bus.call(object, method, arguments).await?;
        Ok(names.items().iter().map(|name| name.text().to_owned()).collect())
    }

    async fn bindings(&mut self) -> Result<Bindings, Error> {
        let mut found = Bindings::default();
        for (zone, bound) in self.bus.call(ZONES, "getActiveZones", &[]).await?.entries() {
            let zone = zone.text().to_owned();
            for (kind, names) in bound.entries() {
                for name in names.items().iter().map(Value::text) {
                    if kind.text() == "interfaces" {
                        found.interfaces.insert(name.to_owned(), zone.clone());
                    } else if let Ok(source) = name.parse() {
                        found.sources.push((source, zone.clone()));
                    }
                }
            }
            found.zones.insert(zone);
        }
        Ok(found)
    }

    /// Adds our zone and policy to the permanent configuration.
    pub(super) async fn register(&mut self) -> Result<(), Error> {
        let list = |name: &str| Value::Array("s".to_owned(), vec![name.into()]);
        let settings = |description: &str, more: Vec<(&str, Value)>| {
            let all = [("description", Value::from(description)), ("target", "ACCEPT".into())];
            let entry =
                |(key, it): (&str, Value)| Value::Fields(vec![key.into(), Value::variant(it)]);
            Value::Array("{sv}".to_owned(), all.into_iter().chain(more).map(entry).collect())
        };
        // Policies came with firewalld 0.9. Earlier versions go on with the stock zone.
        let policies = match self.names(CONFIG, "getPolicyNames", &[]).await {
            Err(Error::Refused { .. }) => return Ok(()),
            names => names?,
        };
        if !self.names(CONFIG, "getZoneNames", &[]).await?.contains(ZONE) {
            let zone = settings("Bridges of Weft, which filters their packets itself.", Vec::new());
            self.bus.call(CONFIG, "addZone2", &[ZONE.into(), zone]).await?;
        }
        if !policies.contains(POLICY) {
            let zones = vec![("ingress_zones", list("ANY")), ("egress_zones", list(ZONE))];
            let policy = settings("Leaves packets for containers to the rules of Weft.", zones);
            self.bus.call(CONFIG, "addPolicy", &[POLICY.into(), policy]).await?;
        }
        Ok(())
    }

    /// Removes our policy and zone from the permanent configuration.
    pub(super) async fn unregister(&mut self) -> Result<(), Error> {
        for (find, kind, name) in
            [("getPolicyByName", "policy", POLICY), ("getZoneByName", "zone", ZONE)]
        {
            let path = match self.bus.call(CONFIG, find, &[name.into()]).await {
                Err(Error::Refused { .. }) => continue,
                path => path?,
            };
            let interface = format!("{}.{kind}", CONFIG.interface);
            let object = Object { service: SERVICE, path: path.text(), interface: &interface };
            let properties = Object { interface: "org.freedesktop.DBus.Properties", ..object };
            let arguments = [interface.as_str().into(), "path".into()];
            let directory = self.bus.call(properties, "Get", &arguments).await?;
            self.bus.call(object, "remove", &[]).await?;
            // firewalld keeps a copy of each file that it removes; one that stays has no effect.
            let _ = fs::remove_file(format!("{}/{name}.xml.old", directory.text()));
        }
        Ok(())
    }

    /// Binds the `wanted` bridges that have no zone, and releases the `former` ones. A bridge in a
    /// zone of the administrator's choice stays there.
    pub(super) async fn bind(
        &mut self,
        wanted: &BTreeSet<String>,
        former: &BTreeSet<String>,
    ) -> Result<(), Error> {
        let bound = self.bindings().await?.interfaces;
        for (bridge, zone) in &bound {
            if former.contains(bridge) && [ZONE, TRUSTED].contains(&zone.as_str()) {
                let arguments = [zone.as_str().into(), bridge.as_str().into()];
                self.bus.call(ZONES, "removeInterface", &arguments).await?;
            }
        }
        let has_zone = self.names(ZONES, "getZones", &[]).await?.contains(ZONE);
        let zone = if has_zone { ZONE } else { TRUSTED };
        let bound: BTreeSet<String> = bound.into_keys().collect();
        for bridge in wanted.difference(&bound) {
            self.bus.call(ZONES, "addInterface", &[zone.into(), bridge.as_str().into()]).await?;
        }
        Ok(())
    }

    /// Returns the zones in which packets of other nodes arrive at these devices and addresses.
    pub(super) async fn zones_of(
        &mut self,
        devices: &[(String, IpAddr)],
    ) -> Result<BTreeSet<String>, Error> {
        let bound = self.bindings().await?;
        let default = self.bus.call(MAIN, "getDefaultZone", &[]).await?.text().to_owned();
        let by_device =
            devices.iter().map(|(name, _)| bound.interfaces.get(name).unwrap_or(&default));
        let near = bound.sources.iter().filter(|(source, zone)| {
            !["drop", "block"].contains(&zone.as_str())
                && devices.iter().any(|(_, address)| source.contains(address))
        });
        let all = by_device.chain(near.map(|(_, zone)| zone));
        Ok(all.filter(|zone| ![ZONE, TRUSTED].contains(&zone.as_str())).cloned().collect())
    }

    /// Opens `ports` in `zones`. If the list `is_whole`, closes all others that we have opened.
    pub(super) async fn open(
        &mut self,
        zones: &BTreeSet<String>,
        ports: &[Ports],
        is_whole: bool,
    ) -> Result<(), Error> {
        let rule = |ports: &Ports| {
            let (numbers, protocol) = (ports.numbers('-'), ports.protocol);
            format!("{OUR_RULE}port port=\"{numbers}\" protocol=\"{protocol}\" accept")
        };
        let mut all = self.bindings().await?.zones;
        all.insert(self.bus.call(MAIN, "getDefaultZone", &[]).await?.text().to_owned());
        for zone in all.union(zones) {
            let wanted: BTreeSet<_> =
                ports.iter().filter(|_| zones.contains(zone)).map(rule).collect();
            let present = self.names(ZONES, "getRichRules", &[zone.as_str().into()]).await?;
            for rule in wanted.difference(&present) {
                let forever = Value::Signed(0);
                let arguments = [zone.as_str().into(), rule.as_str().into(), forever];
                self.bus.call(ZONES, "addRichRule", &arguments).await?;
            }
            let is_ours = |rule: &String| is_whole && rule.starts_with(OUR_RULE);
            let ours: BTreeSet<String> = present.into_iter().filter(is_ours).collect();
            for rule in ours.difference(&wanted) {
                let arguments = [zone.as_str().into(), rule.as_str().into()];
                self.bus.call(ZONES, "removeRichRule", &arguments).await?;
            }
        }
        Ok(())
    }
}
