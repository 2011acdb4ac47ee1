//! Our bridges and the ports of the cluster in firewalld (firewalld.dbus(5)).
//!
//! A zone can only be created in the permanent configuration, and exists from the next reload on. A
//! reload would discard what other programs have added at runtime, so we never ask for one: until
//! then the bridges are in the stock zone `trusted`, which has the same target.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::IpAddr,
    time::Duration,
};

use futures::StreamExt as _;
use ipnet::IpNet;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{sync::watch, time::timeout};
use tokio_util::task::AbortOnDropHandle;
use zbus::{
    Connection, DynamicType, Message, MessageStream, OwnedObjectPath, OwnedVariant, Type, Variant,
    fdo, message,
};

use super::Ports;

const SERVICE: &str = "org.fedoraproject.FirewallD1";
/// Timeout of a call, that of the reference implementation.
const TIMEOUT: Duration = Duration::from_secs(25);
const BUS: Object<'static> =
    Object { path: "/org/freedesktop/DBus", interface: "org.freedesktop.DBus" };
const MAIN: Object<'static> = Object { path: "/org/fedoraproject/FirewallD1", interface: SERVICE };
const ZONES: Object<'static> = Object { interface: "org.fedoraproject.FirewallD1.zone", ..MAIN };
const CONFIG: Object<'static> = Object {
    path: "/org/fedoraproject/FirewallD1/config",
    interface: "org.fedoraproject.FirewallD1.config",
};
const ZONE: &str = "weft";
const POLICY: &str = "weft-forwarding";
const TRUSTED: &str = "trusted";
/// Start of our rich rules. The priority tells them from those of others, and puts them after the
/// administrator's.
const OUR_RULE: &str = "rule priority=\"9338\" ";

/// The receiver of a call.
#[derive(Clone, Copy, PartialEq)]
struct Object<'a> {
    path: &'a str,
    interface: &'a str,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// The connection is of no further use.
    #[error("D-Bus: {0}")]
    Connection(#[from] zbus::Error),
    #[error("{method}: {why}")]
    Refused { method: String, why: String },
}

/// A connection to the bus, on which firewalld may come and go.
pub(super) struct Firewalld {
    bus: Connection,
    /// The unique name of firewalld. A call to [`SERVICE`] would start one that was stopped.
    owner: String,
    signals: watch::Receiver<()>,
    _reader: AbortOnDropHandle<()>,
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
        let bus = zbus::connection::Builder::system().method_timeout(TIMEOUT).build();
        let bus =
            timeout(TIMEOUT, bus).await.unwrap_or_else(|it| Err(io::Error::from(it).into()))?;
        let (mut messages, (signal, signals)) = (MessageStream::from(&bus), watch::channel(()));
        // Signals that nobody reads would hold up the answers to calls.
        let _reader = AbortOnDropHandle::new(weft_proto::task::spawn(async move {
            while let Some(Ok(message)) = messages.next().await {
                signal.send_if_modified(|()| message.message_type() == message::Type::Signal);
            }
        }));
        let firewalld = Self { bus, owner: String::new(), signals, _reader };
        let starts =
            format!("sender='{}',member='NameOwnerChanged',arg0='{SERVICE}'", BUS.interface);
        for rule in [starts, format!("sender='{SERVICE}'")] {
            firewalld.call(BUS, "AddMatch", &format!("type='signal',{rule}")).await?;
        }
        Ok(firewalld)
    }

    /// Waits for a change; fails if the connection is lost. Cancel-safe.
    pub(super) async fn changed(&mut self) -> Result<(), watch::error::RecvError> {
        self.signals.changed().await
    }

    /// Returns whether firewalld runs in our network namespace. One in another namespace shares the
    /// bus, but guards another host.
    pub(super) async fn is_running(&mut self) -> Result<bool, Error> {
        self.owner = match self.get(BUS, "GetNameOwner", &SERVICE).await {
            Err(Error::Refused { .. }) => return Ok(false),
            owner => owner?,
        };
        let pid: u32 = self.get(BUS, "GetConnectionUnixProcessID", &self.owner).await?;
        let namespace = |process: &str| fs::read_link(format!("/proc/{process}/ns/net")).ok();
        Ok(namespace(&pid.to_string()).is_some_and(|its| Some(its) == namespace("self")))
    }

    async fn call(
        &self,
        object: Object<'_>,
        method: &str,
        arguments: &(impl Serialize + DynamicType),
    ) -> Result<Message, Error> {
        let to = if object == BUS { BUS.interface } else { &self.owner };
        match self
            .bus
            .call_method(Some(to), object.path, Some(object.interface), method, arguments)
            .await
        {
            Err(zbus::Error::MethodError(name, why, _)) => Err(Error::Refused {
                method: method.to_owned(),
                why: why.unwrap_or_else(|| name.to_string()),
            }),
            // These have a type of their own, and mean that firewalld is absent or older.
            Err(zbus::Error::FDO(error))
                if matches!(
                    *error,
                    fdo::Error::NameHasNoOwner(_) | fdo::Error::UnknownMethod(_)
                ) =>
            {
                Err(Error::Refused { method: method.to_owned(), why: error.to_string() })
            }
            answer => Ok(answer?),
        }
    }

    async fn get<T: DeserializeOwned + Type>(
        &self,
        object: Object<'_>,
        method: &str,
        arguments: &(impl Serialize + DynamicType),
    ) -> Result<T, Error> {
        Ok(self.call(object, method, arguments).await?.body().deserialize()?)
    }

    async fn names(
        &self,
        object: Object<'_>,
        method: &str,
        arguments: &(impl Serialize + DynamicType),
    ) -> Result<BTreeSet<String>, Error> {
        self.get::<Vec<String>>(object, method, arguments).await.map(BTreeSet::from_iter)
    }

    async fn bindings(&self) -> Result<Bindings, Error> {
        let mut found = Bindings::default();
        let active: BTreeMap<String, BTreeMap<String, Vec<String>>> =
            self.get(ZONES, "getActiveZones", &()).await?;
        for (zone, bound) in active {
            for (kind, names) in bound {
                for name in names {
                    if kind == "interfaces" {
                        found.interfaces.insert(name, zone.clone());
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
        let list = |name: &'static str| Variant::from(vec![name]);
        let settings = |description: &'static str, more: Vec<(&'static str, Variant<'static>)>| {
            let all = [("description", Variant::from(description)), ("target", "ACCEPT".into())];
            all.into_iter().chain(more).collect::<BTreeMap<_, _>>()
        };
        // Policies came with firewalld 0.9. Earlier versions go on with the stock zone.
        let policies = match self.names(CONFIG, "getPolicyNames", &()).await {
            Err(Error::Refused { .. }) => return Ok(()),
            names => names?,
        };
        if !self.names(CONFIG, "getZoneNames", &()).await?.contains(ZONE) {
            let zone = settings("Bridges of Weft, which filters their packets itself.", Vec::new());
            self.call(CONFIG, "addZone2", &(ZONE, zone)).await?;
        }
        if !policies.contains(POLICY) {
            let zones = vec![("ingress_zones", list("ANY")), ("egress_zones", list(ZONE))];
            let policy = settings("Leaves packets for containers to the rules of Weft.", zones);
            self.call(CONFIG, "addPolicy", &(POLICY, policy)).await?;
        }
        Ok(())
    }

    /// Removes our policy and zone from the permanent configuration.
    pub(super) async fn unregister(&mut self) -> Result<(), Error> {
        for (find, kind, name) in
            [("getPolicyByName", "policy", POLICY), ("getZoneByName", "zone", ZONE)]
        {
            let path: OwnedObjectPath = match self.get(CONFIG, find, &name).await {
                Err(Error::Refused { .. }) => continue,
                path => path?,
            };
            let interface = format!("{}.{kind}", CONFIG.interface);
            let object = Object { path: path.as_str(), interface: &interface };
            let properties = Object { interface: "org.freedesktop.DBus.Properties", ..object };
            let directory: OwnedVariant =
                self.get(properties, "Get", &(&interface, "path")).await?;
            let directory = String::try_from(directory)?;
            self.call(object, "remove", &()).await?;
            // firewalld keeps a copy of each file that it removes; one that stays has no effect.
            let _ = fs::remove_file(format!("{directory}/{name}.xml.old"));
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
                self.call(ZONES, "removeInterface", &(zone, bridge)).await?;
            }
        }
        let has_zone = self.names(ZONES, "getZones", &()).await?.contains(ZONE);
        let zone = if has_zone { ZONE } else { TRUSTED };
        let bound: BTreeSet<String> = bound.into_keys().collect();
        for bridge in wanted.difference(&bound) {
            self.call(ZONES, "addInterface", &(zone, bridge)).await?;
        }
        Ok(())
    }

    /// Returns the zones in which packets of other nodes arrive at these devices and addresses.
    pub(super) async fn zones_of(
        &mut self,
        devices: &[(String, IpAddr)],
    ) -> Result<BTreeSet<String>, Error> {
        let bound = self.bindings().await?;
        let default = self.get::<String>(MAIN, "getDefaultZone", &()).await?;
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
        all.insert(self.get::<String>(MAIN, "getDefaultZone", &()).await?);
        for zone in all.union(zones) {
            let wanted: BTreeSet<_> =
                ports.iter().filter(|_| zones.contains(zone)).map(rule).collect();
            let present = self.names(ZONES, "getRichRules", zone).await?;
            for rule in wanted.difference(&present) {
                let forever = 0_i32;
                self.call(ZONES, "addRichRule", &(zone, rule, forever)).await?;
            }
            let is_ours = |rule: &String| is_whole && rule.starts_with(OUR_RULE);
            let ours: BTreeSet<String> = present.into_iter().filter(is_ours).collect();
            for rule in ours.difference(&wanted) {
                self.call(ZONES, "removeRichRule", &(zone, rule)).await?;
            }
        }
        Ok(())
    }
}
