//! Allocation of networks, subnets and addresses at plugins, for this node and for its manager.

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;
use weft_ipam::overlaps;
use weft_model::{
    Network, NetworkId, Rejected, State, Subnet,
    assignments::PluginItem,
    object::{Allocation, DriverState, PluginPool, PluginResource, Release},
    spec::{NetworkSpec, PoolSpec, Scope},
};
use weft_overlay::Mac;
use weft_proto::allocator::Allocator;

use super::{
    NetworkDrivers, PluginNetwork, notify,
    replies::{AddressSpaces, AllocatedNetwork, GrantedAddress, GrantedPool, IpamCapabilities},
    requests::{AddressOptions, NetworkOptions, Request},
};
use crate::plugins::{Error, Kind, Plugin};

/// Key of a pool's gateway, and the type of the request for one.
const GATEWAY: &str = "com.docker.network.gateway";
const FOR_GATEWAY: AddressOptions<'_> =
    AddressOptions { given: None, mac: None, kind: Some(GATEWAY) };
/// Maximum number of pools that a driver may offer before one overlaps nothing.
const POOLS_TRIED: usize = 64;
/// Maximum number of addresses that a driver may offer before one is free.
const ADDRESSES_TRIED: usize = 256;

#[tonic::async_trait]
impl Allocator for NetworkDrivers {
    async fn allocate(
        &self,
        id: NetworkId,
        spec: &NetworkSpec,
        mut subnets: Vec<Subnet>,
        used: &[IpNet],
    ) -> Result<(Vec<Subnet>, Allocation), Rejected> {
        let mut allocation = Allocation::default();
        match self.allocate_into(&mut allocation, id, spec, &mut subnets, used).await {
            Ok(()) => Ok((subnets, allocation)),
            Err(error) => {
                self.undo(&allocation.releases(id)).await;
                Err(error.into())
            }
        }
    }

    async fn addresses(
        &self,
        state: &State,
        network: &Network,
        given: &[IpAddr],
        mac: Option<[u8; 6]>,
    ) -> Result<Vec<IpAddr>, Rejected> {
        for address in given {
            let reason = match network.subnets.iter().any(|it| it.can_request(address)) {
                true if state.is_taken(network.id, address) => "is taken",
                true => continue,
                false => "cannot be assigned",
            };
            let (network, reason) = (network.spec.name.clone(), reason.to_owned());
            return Err(Rejected::Address { address: *address, network, reason });
        }
        self.replay(state, network).await?;
        let Some(name) = &network.spec.ipam_driver else { return Ok(given.to_vec()) };
        let ipam = Ipam(self.plugins.get(name, Kind::Ipam).await?, &network.spec);
        let mut options = ipam.options();
        if let Some(mac) = mac
            && ipam.capabilities().await?.requires_mac
        {
            options.mac = Some(Mac(mac).to_string());
        }
        let mut granted = Vec::new();
        for v6 in [false, true] {
            let given = given.iter().copied().find(|it| it.is_ipv6() == v6);
            match ipam.member_address(state, network, v6, given, &options).await {
                Ok(address) => granted.extend(address),
                Err(error) => {
                    self.undo(&state.releases_of(network.id, &granted)).await;
                    return Err(error.into());
                }
            }
        }
        Ok(granted)
    }

    async fn replay(&self, state: &State, network: &Network) -> Result<(), Rejected> {
        let Some(name) = &network.spec.ipam_driver else { return Ok(()) };
        let replayed = self.replayed.of(name);
        let mut replayed = replayed.lock().await;
        if !replayed.contains(&network.id) {
            let ipam = Ipam(self.plugins.get(name, Kind::Ipam).await?, &network.spec);
            if ipam.capabilities().await?.requires_replay {
                ipam.replay(state, network).await?;
            }
            replayed.insert(network.id);
        }
        Ok(())
    }

    async fn release(&self, release: &Release) -> Result<(), Rejected> {
        let (kind, method, request) = match &release.resource {
            PluginResource::Network => (
                Kind::Network,
                "FreeNetwork",
                Request::RemoveNetwork { id: release.network.to_string() },
            ),
            PluginResource::Address { pool, address } => {
                (Kind::Ipam, "ReleaseAddress", Request::Release { pool, address: Some(*address) })
            }
            PluginResource::Pool { pool } => {
                (Kind::Ipam, "ReleasePool", Request::Release { pool, address: None })
            }
        };
        Ok(notify(&self.plugins.get(&release.plugin, kind).await?, method, &request).await?)
    }
}

impl NetworkDrivers {
    /// Adds each resource to `allocation` as soon as its plugin has granted it.
    async fn allocate_into(
        &self,
        allocation: &mut Allocation,
        id: NetworkId,
        spec: &NetworkSpec,
        subnets: &mut [Subnet],
        used: &[IpNet],
    ) -> Result<(), Error> {
        let mut global = None;
        if let Some(name) = &spec.plugin
            && self.is_global(name).await?
        {
            global = Some(name);
        }
        if let Some(name) = &spec.ipam_driver {
            let ipam = Ipam(self.plugins.get(name, Kind::Ipam).await?, spec);
            let space = ipam.space().await?;
            for subnet in subnets.iter_mut() {
                *subnet = ipam.subnet(&mut allocation.pools, &space, subnet.cidr, used).await?;
            }
            self.replayed.of(name).lock().await.insert(id);
        }
        let Some(name) = global else { return Ok(()) };
        let network = PluginNetwork {
            id,
            name: spec.name.clone(),
            driver: PluginItem {
                name: name.clone(),
                global: true,
                options: BTreeMap::new(),
                space: allocation.pools.first().map(|pool| pool.space.clone()),
                auxiliary: subnets.iter().flat_map(|it| it.auxiliary.clone()).collect(),
            },
            subnets: subnets.iter().map(|it| (it.cidr, it.gateway)).collect(),
            internal: spec.internal,
            is_local: false,
        };
        let plugin = self.driver(name).await?;
        let request = network.request(NetworkOptions::Allocate(&spec.options));
        let reply = plugin.call("AllocateNetwork", &request).await?;
        let driver = DriverState { plugin: name.clone(), options: BTreeMap::new() };
        let driver = allocation.driver.insert(driver);
        driver.options = plugin.parse::<AllocatedNetwork>(reply)?.options;
        Ok(())
    }
}

/// An address management driver, called for one network.
struct Ipam<'a>(Plugin, &'a NetworkSpec);

impl Ipam<'_> {
    fn options(&self) -> AddressOptions<'_> {
        AddressOptions { given: Some(&self.1.ipam_options), mac: None, kind: None }
    }

    /// A driver need not have the method.
    async fn capabilities(&self) -> Result<IpamCapabilities, Error> {
        match self.0.call("GetCapabilities", &()).await {
            Ok(reply) => self.0.parse(reply),
            Err(Error::Unimplemented { .. } | Error::Refused { .. }) => {
                Ok(IpamCapabilities::default())
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the address space for the scope of the network.
    async fn space(&self) -> Result<String, Error> {
        let is_local = match self.1.scope() {
            Scope::Local => true,
            Scope::Cluster if self.capabilities().await?.requires_mac => {
                let why = "it requires MAC addresses, which members of cluster networks derive from \
                           their IP addresses";
                return Err(self.0.error(why));
            }
            Scope::Cluster => false,
        };
        let reply = self.0.call("GetDefaultAddressSpaces", &()).await?;
        let spaces: AddressSpaces = self.0.parse(reply)?;
        Ok(if is_local { spaces.local } else { spaces.global })
    }

    fn pool_request<'a>(
        &'a self,
        address_space: &'a str,
        spec: &PoolSpec,
        v6: bool,
    ) -> Request<'a> {
        let text = |prefix: Option<IpNet>| prefix.map(|it| it.to_string()).unwrap_or_default();
        let (pool, sub_pool) = (text(spec.subnet), text(spec.range));
        Request::Pool { address_space, pool, sub_pool, options: &self.1.ipam_options, v6 }
    }

    /// Requests the subnet in place of `like`, with its gateway and auxiliary addresses.
    async fn subnet(
        &self,
        pools: &mut Vec<PluginPool>,
        space: &str,
        like: IpNet,
        used: &[IpNet],
    ) -> Result<Subnet, Error> {
        let given = self.1.pools.iter().find(|pool| pool.subnet == Some(like));
        let mut spec = given.cloned().unwrap_or_default();
        let (id, cidr, offered) = self.pool(space, &spec, like.addr().is_ipv6(), used).await?;
        let (plugin, at) = (self.1.ipam_driver.clone().unwrap_or_default(), pools.len());
        pools.push(PluginPool { plugin, space: space.to_owned(), id, cidr, reserved: Vec::new() });
        let pool = &mut pools[at];
        // Drivers without a use for a gateway, such as Weave's, offer the network address.
        let offered = offered.filter(|it| cidr.contains(it) && *it != cidr.network());
        spec.gateway = match (spec.gateway, offered) {
            (None, Some(offered)) => Some(offered),
            (asked, _) => {
                let gateway = self.address(pool, asked, &FOR_GATEWAY).await?;
                pool.reserved.push(gateway);
                Some(gateway)
            }
        };
        // As in Docker, the driver does not hear of addresses outside of its range.
        let range = spec.range.unwrap_or(cidr);
        for address in spec.auxiliary.values().copied() {
            if range.contains(&address) {
                let granted = self.address(pool, Some(address), &AddressOptions::default()).await?;
                pool.reserved.push(granted);
            }
        }
        spec.subnet = Some(cidr);
        let whole = NetworkSpec { pools: vec![spec.clone()], ..NetworkSpec::overlay("offered") };
        whole.check().map_err(|invalid| self.0.error(format!("RequestPool: {invalid}")))?;
        Ok(Subnet::of(cidr, &spec))
    }

    /// Requests a pool, and returns its ID, prefix and gateway. Offers that overlap `used` are held
    /// until the end, so that the driver makes other ones.
    async fn pool(
        &self,
        space: &str,
        spec: &PoolSpec,
        v6: bool,
        used: &[IpNet],
    ) -> Result<(String, IpNet, Option<IpAddr>), Error> {
        let (request, mut declined) = (self.pool_request(space, spec, v6), Vec::new());
        let result = loop {
            let reply = self.0.call("RequestPool", &request).await;
            let GrantedPool { id, pool, data } = match reply.and_then(|it| self.0.parse(it)) {
                Ok(reply) => reply,
                Err(error) => break Err(error),
            };
            let cidr = pool.parse::<IpNet>().ok().map(|it| it.trunc());
            let fits =
                |it: &IpNet| it.addr().is_ipv6() == v6 && spec.subnet.is_none_or(|own| own == *it);
            let Some(cidr) = cidr.filter(fits) else {
                declined.push(id);
                break Err(self.0.error("RequestPool: the reply is not a pool as requested"));
            };
            if spec.subnet.is_some() || !used.iter().any(|it| overlaps(*it, cidr)) {
                break Ok((id, cidr, data.get(GATEWAY).and_then(|it| address_in(it))));
            }
            let is_repeated = declined.contains(&id);
            declined.push(id);
            if is_repeated || declined.len() == POOLS_TRIED {
                break Err(self
                    .0
                    .error(format!("RequestPool: {cidr} overlaps a network or route")));
            }
        };
        for id in declined {
            let request = Request::Release { pool: &id, address: None };
            if notify(&self.0, "ReleasePool", &request).await.is_err() {
                break;
            }
        }
        result
    }

    async fn address(
        &self,
        pool: &PluginPool,
        asked: Option<IpAddr>,
        options: &AddressOptions<'_>,
    ) -> Result<IpAddr, Error> {
        let reply = self.0.call("RequestAddress", &address_request(pool, asked, options)).await?;
        let Some(address) = address_in(&self.0.parse::<GrantedAddress>(reply)?.address) else {
            return Err(self.0.error("RequestAddress: the reply has no address"));
        };
        if pool.cidr.contains(&address) && asked.is_none_or(|it| it == address) {
            return Ok(address);
        }
        let request = Request::Release { pool: &pool.id, address: Some(address) };
        notify(&self.0, "ReleaseAddress", &request).await?;
        let wanted = asked.map_or_else(|| format!("in {}", pool.cidr), |it| it.to_string());
        Err(self.0.error(format!("RequestAddress: {address} is not {wanted}")))
    }

    /// Requests an address of one IP family from the first pool that has one. Returns `None` if the
    /// network lacks the family.
    async fn member_address(
        &self,
        state: &State,
        network: &Network,
        v6: bool,
        given: Option<IpAddr>,
        options: &AddressOptions<'_>,
    ) -> Result<Option<IpAddr>, Error> {
        let mut result = Ok(None);
        for (pool, subnet) in pools(network) {
            if pool.cidr.addr().is_ipv6() != v6 || given.is_some_and(|it| !pool.cidr.contains(&it))
            {
                continue;
            }
            result = Err(self.0.error("RequestAddress: all offered addresses are in use"));
            // A driver that has lost its state offers addresses in use, and so learns of them.
            for _ in 0..ADDRESSES_TRIED {
                match self.address(pool, given, options).await {
                    Ok(it) if state.is_taken(network.id, &it) || !subnet.can_request(&it) => {}
                    Ok(address) => return Ok(Some(address)),
                    Err(error @ Error::Refused { .. }) => {
                        result = Err(error);
                        break;
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        result
    }

    /// Requests the pools and addresses of a network again. A driver that has them may refuse.
    async fn replay(&self, state: &State, network: &Network) -> Result<(), Error> {
        let held = held(state, network.id);
        for (pool, subnet) in pools(network) {
            let range = Some(subnet.range).filter(|range| *range != pool.cidr);
            let spec = PoolSpec { range, ..PoolSpec::of(pool.cidr) };
            let request = self.pool_request(&pool.space, &spec, pool.cidr.addr().is_ipv6());
            notify(&self.0, "RequestPool", &request).await?;
            for address in pool.reserved.iter().chain(&held).copied() {
                let options = if address == subnet.gateway { FOR_GATEWAY } else { self.options() };
                if pool.cidr.contains(&address) {
                    let request = address_request(pool, Some(address), &options);
                    notify(&self.0, "RequestAddress", &request).await?;
                }
            }
        }
        Ok(())
    }
}

fn pools(network: &Network) -> Vec<(&PluginPool, &Subnet)> {
    network.allocation.iter().flat_map(|it| &it.pools).zip(&network.subnets).collect()
}

/// Returns the addresses of a network's members and services.
fn held(state: &State, network: NetworkId) -> Vec<IpAddr> {
    let members = state.attachments().filter(|it| it.network == network).map(|it| &it.addresses);
    let vips = state.services().filter_map(|service| service.vips.get(&network));
    members.chain(vips).flatten().copied().collect()
}

fn address_request<'a>(
    pool: &'a PluginPool,
    asked: Option<IpAddr>,
    options: &'a AddressOptions<'a>,
) -> Request<'a> {
    let address = asked.map(|it| it.to_string()).unwrap_or_default();
    Request::Address { pool: &pool.id, address, options }
}

/// Parses an address with or without a prefix length.
fn address_in(text: &str) -> Option<IpAddr> {
    text.split('/').next()?.parse().ok()
}
