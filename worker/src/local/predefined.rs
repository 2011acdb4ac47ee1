//! The predefined networks `bridge`, `host` and `none`, created according to the daemon's settings.
//!
//! A setting that conflicts with the host or a running container never prevents the daemon from
//! starting. The previous value stays in effect, and the setting is tried again until it can be
//! applied.

use std::{sync::Arc, time::Duration};

use ipnet::{IpNet, Ipv4Net};
use weft_model::{
    Command, Container, Network, NetworkId, Rejected, State, Subnet,
    command::Readdressed,
    object::{Holder, Wanted},
    spec::{Driver, NetworkSpec, PoolSpec},
};
use weft_overlay::mac_for;
use weft_proto::v1;

use super::networks::{UsedPrefixes, choose};
use super::{
    LocalEngine, LocalStore, ProposeError, StartError, devices, error::CallError, live::Activity,
};
use crate::host::facts;
use crate::network::defaults::{DEFAULT_BRIDGE, Defaults};

/// Delay between attempts to apply a setting.
const RETRY: Duration = Duration::from_secs(3);

const NO_BRIDGE_HINT: &str = "set one with the daemon's option --bip, such as --bip 172.30.0.1/24, or --default-address-pool";

/// A daemon setting that is not in effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pending {
    /// As on the command line: `--bip 10.7.0.1/24`.
    pub setting: String,
    pub why: String,
    /// Command or setting that resolves it.
    pub hint: String,
}

impl Pending {
    fn new(setting: &str, why: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { setting: setting.to_owned(), why: why.into(), hint: hint.into() }
    }

    pub fn log(&self) {
        let Self { setting, why, hint } = self;
        tracing::warn!(setting, why, hint, "setting is not in effect");
    }
}

/// Returns whether a container runs and must keep its addresses.
pub(super) type Runs = Arc<dyn Fn(&Container) -> bool + Send + Sync>;

/// Creates or updates the networks and returns the settings that are not in effect.
pub(super) fn configure(
    store: &LocalStore,
    defaults: &Defaults,
    runs: &Runs,
) -> Result<Vec<Pending>, StartError> {
    for driver in [Driver::Host, Driver::Null] {
        let Some(spec) = NetworkSpec::predefined(driver) else { continue };
        store.change_now(move |state| {
            let there = state.networks().any(|network| network.spec == spec);
            Ok(if there { Vec::new() } else { vec![set(state, spec, Vec::new(), Vec::new())] })
        })?;
    }
    let mut pending = Vec::new();
    let config = BridgeConfig::new(defaults, &store.state(), &mut pending);
    let mut is_applied = |setting: &str, result| match result {
        Err(StartError::Networks(ProposeError::Rejected(why))) => {
            pending.push(pending_because(setting, &why));
            Ok(false)
        }
        other => other.map(|()| true),
    };
    if !is_applied(&config.setting, config.apply(store, defaults, runs))?
        && bridge(&store.state()).is_none()
    {
        is_applied("the default network", make_plain_bridge(store, defaults, runs))?;
    }
    Ok(pending)
}

/// Creates the default bridge without the settings that request a certain bridge or subnet.
fn make_plain_bridge(
    store: &LocalStore,
    defaults: &Defaults,
    runs: &Runs,
) -> Result<(), StartError> {
    let plain = Defaults { bridge: None, bip: None, fixed_cidr: None, ..defaults.clone() };
    BridgeConfig::new(&plain, &store.state(), &mut Vec::new()).apply(store, &plain, runs)
}

fn pending_because(setting: &str, why: &Rejected) -> Pending {
    let hint = match why {
        Rejected::InUse { users, .. } => {
            let names: Vec<_> =
                users.iter().map(|user| user.trim_start_matches("container ")).collect();
            format!("to apply it, stop its containers: weft stop {}", names.join(" "))
        }
        Rejected::Exhausted { .. } => NO_BRIDGE_HINT.to_owned(),
        Rejected::Overlap { .. } => "choose a subnet that this host does not use".to_owned(),
        other => other.hint().unwrap_or_default(),
    };
    Pending::new(setting, why.to_string(), hint)
}

fn bridge(state: &State) -> Option<&Arc<Network>> {
    state.networks().find(|n| n.spec.is_predefined() && n.spec.driver == Driver::Bridge)
}

fn set(
    state: &State,
    spec: NetworkSpec,
    subnets: Vec<Subnet>,
    readdressed: Vec<Readdressed>,
) -> Command {
    let present = state.networks().find(|network| network.spec.name == spec.name);
    let id = present.map_or_else(|| NetworkId::from_bytes(rand::random()), |network| network.id);
    Command::SetPredefined { id, spec, subnets, readdressed }
}

/// The default bridge according to the settings.
struct BridgeConfig {
    spec: NetworkSpec,
    /// Setting that determines its addresses.
    setting: String,
}

impl BridgeConfig {
    fn new(defaults: &Defaults, state: &State, pending: &mut Vec<Pending>) -> Self {
        let mut spec = NetworkSpec::predefined(Driver::Bridge)
            .unwrap_or_else(|| NetworkSpec::new("bridge", Driver::Bridge));
        let mut option = |name: &str, value: String| spec.options.insert(name.to_owned(), value);
        if let Some(bridge) = &defaults.bridge {
            option("name", bridge.clone());
        }
        if let Some(mtu) = defaults.mtu {
            option("mtu", mtu.to_string());
        }
        if !defaults.icc {
            option("icc", "false".to_owned());
        }
        let (setting, address) = match (&defaults.bridge, defaults.bip) {
            (Some(bridge), _) => {
                let setting = format!("--bridge {bridge}");
                let address = address_of(bridge);
                if let Some(why) = devices::missing_bridge(bridge, address) {
                    pending.push(Pending::new(&setting, why.why, why.hint));
                }
                (setting, address)
            }
            (None, Some(bip)) => (format!("--bip {bip}"), Some(bip)),
            (None, None) => {
                let part = defaults.fixed_cidr.map(|part| format!("--fixed-cidr {part}"));
                (part.unwrap_or_else(|| "the default network".to_owned()), None)
            }
        };
        let part = defaults.fixed_cidr;
        let pool = match address {
            Some(address) => {
                let subnet = address.trunc();
                let range = part.filter(|part| subnet.contains(part));
                if let (Some(part), None) = (part, range) {
                    let device = defaults.bridge.as_deref().unwrap_or(DEFAULT_BRIDGE);
                    pending.push(Pending::new(
                        &format!("--fixed-cidr {part}"),
                        format!("it is outside {subnet}, the subnet of {device}"),
                        format!("choose a part of {subnet}"),
                    ));
                }
                Some(PoolSpec { gateway: Some(address.addr()), range, ..PoolSpec::of(subnet) })
            }
            None => part.map(|part| pool_around(part, bridge(state), &spec)),
        };
        spec.pools.extend(pool);
        Self { spec, setting }
    }

    /// Creates or updates the bridge. Addresses chosen earlier are kept while the settings allow
    /// it.
    fn apply(
        &self,
        store: &LocalStore,
        defaults: &Defaults,
        runs: &Runs,
    ) -> Result<(), StartError> {
        let used = UsedPrefixes::by_host()?;
        let (spec, defaults, runs) = (self.spec.clone(), defaults.clone(), Arc::clone(runs));
        store.change_now(move |state| {
            let present = bridge(state);
            if present.is_some_and(|network| network.spec == spec) {
                return Ok(Vec::new());
            }
            let subnets = subnets(state, &spec, &defaults, &used)?;
            let readdressed = match present {
                Some(network) => readdressed(state, network, &subnets, &runs)?,
                None => Vec::new(),
            };
            Ok(vec![set(state, spec, subnets, readdressed)])
        })?;
        Ok(())
    }
}

/// Returns the pool for `--fixed-cidr`, as in Docker: a range of the bridge's current subnet if it
/// is inside, otherwise a subnet of its own.
fn pool_around(part: IpNet, present: Option<&Arc<Network>>, spec: &NetworkSpec) -> PoolSpec {
    let same = present.filter(|network| network.spec.bridge_name() == spec.bridge_name());
    let mut subnets = same.into_iter().flat_map(|network| &network.subnets);
    match subnets.find(|subnet| subnet.cidr != part && subnet.cidr.contains(&part)) {
        Some(subnet) => PoolSpec {
            gateway: Some(subnet.gateway),
            range: Some(part),
            ..PoolSpec::of(subnet.cidr)
        },
        None => PoolSpec::of(part),
    }
}

fn subnets(
    state: &State,
    spec: &NetworkSpec,
    defaults: &Defaults,
    used: &UsedPrefixes,
) -> Result<Vec<Subnet>, Rejected> {
    let same_device = |n: &&Arc<Network>| n.spec.bridge_name() == spec.bridge_name();
    match bridge(state).filter(same_device) {
        Some(network) if network.spec.pools == spec.pools => Ok(network.subnets.clone()),
        Some(network) if spec.pools.is_empty() => {
            let whole = |subnet: &Subnet| Subnet { range: subnet.cidr, ..subnet.clone() };
            Ok(network.subnets.iter().map(whole).collect())
        }
        // An existing bridge keeps its subnet, which may be that of the LAN.
        _ if defaults.bridge.is_some() => choose(state, spec, defaults, &UsedPrefixes::default()),
        _ if defaults.bip.is_some() => {
            // The bridge may have the subnet already, and the host's DNS server may listen there.
            let own = facts::by_route(DEFAULT_BRIDGE);
            let gateway = defaults.bip.map(|bip| IpNet::from(bip.addr()));
            let mut used = used.clone();
            used.by.retain(|(prefix, user)| *user != own && Some(*prefix) != gateway);
            choose(state, spec, defaults, &used)
        }
        _ => {
            let own = |prefix: &IpNet| {
                state.networks().flat_map(|n| &n.subnets).any(|subnet| subnet.cidr == *prefix)
            };
            let mut used = used.clone();
            used.by.retain(|(prefix, _)| !own(prefix));
            choose(state, spec, defaults, &used)
        }
    }
}

/// Chooses new addresses for the containers whose addresses are not in these subnets.
fn readdressed(
    state: &State,
    network: &Network,
    subnets: &[Subnet],
    runs: &Runs,
) -> Result<Vec<Readdressed>, Rejected> {
    let (mut chosen, mut users) = (Vec::new(), Vec::new());
    for (old, addresses) in state.choose_readdressed(network.id, subnets)? {
        let Holder::Container(id) = old.holder else { continue };
        let Some(container) = state.container(id) else { continue };
        if runs(container) {
            users.push(format!("container {}", container.spec.name));
        }
        let asked = container.endpoint_on(network.id).and_then(|endpoint| endpoint.spec.mac);
        let mac = asked.unwrap_or_else(|| mac_for(addresses.iter().copied()).0);
        chosen.push(Readdressed { attachment: old.id, addresses, mac });
    }
    if users.is_empty() {
        return Ok(chosen);
    }
    Err(Rejected::InUse { kind: "network".to_owned(), name: network.spec.name.clone(), users })
}

/// Returns the IPv4 address of an existing bridge, which is the gateway of its containers.
fn address_of(bridge: &str) -> Option<IpNet> {
    let list = nix::ifaddrs::getifaddrs().ok()?;
    list.filter(|entry| entry.interface_name == bridge).find_map(|entry| {
        let address = entry.address?.as_sockaddr_in()?.ip();
        let mask = entry.netmask?.as_sockaddr_in()?.ip();
        Some(IpNet::V4(Ipv4Net::with_netmask(address, mask).ok()?))
    })
}

impl LocalEngine {
    /// Returns the daemon settings that are not in effect.
    pub fn pending(&self) -> Vec<Pending> {
        self.pending.borrow().clone()
    }

    /// Creates the default bridge if a container needs it and the daemon has not found a subnet for
    /// it yet. `mode` is the container's network mode, empty for one on networks.
    pub(super) async fn ensure_default_bridge(
        &self,
        mode: &str,
        wanted: &[v1::EndpointSpec],
    ) -> Result<(), CallError> {
        let name = Driver::Bridge.word();
        let by_default = mode.is_empty() && wanted.is_empty();
        let asked = by_default || wanted.iter().any(|endpoint| endpoint.network == name);
        if !asked || bridge(&self.state()).is_some() {
            return Ok(());
        }
        let (store, defaults) = (self.store.clone(), Arc::clone(&self.defaults));
        // A missing bridge has no containers with addresses.
        let runs: Runs = Arc::new(|_| false);
        let made =
            weft_proto::task::spawn_blocking(move || make_plain_bridge(&store, &defaults, &runs));
        match made.await {
            Ok(Err(StartError::Networks(ProposeError::Rejected(mut why)))) => {
                if let Rejected::Exhausted { hint, .. } = &mut why {
                    NO_BRIDGE_HINT.clone_into(hint);
                }
                Err(why.into())
            }
            // Other errors are reported when the network is not found.
            _ => Ok(()),
        }
    }

    /// Retries the settings that are not in effect until all are.
    pub async fn apply_pending(self: Arc<Self>) {
        while !self.pending.borrow().is_empty() {
            tokio::time::sleep(RETRY).await;
            let local = Arc::clone(&self);
            let runs: Runs = Arc::new(move |container| {
                let down = matches!(local.table.live(container.id).phase, Activity::Down);
                container.wanted == Wanted::Running || !down
            });
            let (store, defaults) = (self.store.clone(), Arc::clone(&self.defaults));
            let tried =
                weft_proto::task::spawn_blocking(move || configure(&store, &defaults, &runs));
            match tried.await {
                Ok(Ok(pending)) => self.note_pending(pending),
                Ok(Err(error)) => tracing::debug!(%error, "failed to retry the pending settings"),
                // The task panicked, and would again.
                Err(_) => return,
            }
        }
    }

    fn note_pending(&self, now: Vec<Pending>) {
        let before = self.pending.send_replace(now.clone());
        now.iter().filter(|pending| !before.contains(pending)).for_each(Pending::log);
        for Pending { setting, .. } in
            before.iter().filter(|old| now.iter().all(|it| it.setting != old.setting))
        {
            tracing::info!(setting, "setting is in effect");
        }
    }
}
