//! The plugins of this node's own networks and containers: endpoints at network drivers, and
//! addresses from address management drivers.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use tokio::task::JoinSet;
use weft_model::{Command, ContainerId, NetworkId, Rejected, object::Holder};
use weft_overlay::Mac;
use weft_proto::{allocator::Allocator as _, v1, vital};

use super::{CallError, LocalEngine, ProposeError, leases::Leased, store::Done};
use crate::network::{desired::AssignmentIndex, drivers::PluginEndpoint};

/// Delay before a failed release is repeated.
const RETRY: Duration = Duration::from_secs(2);

/// The addresses that plugins have granted to a new member, and its MAC address, by network.
pub(super) type Granted = BTreeMap<NetworkId, (Vec<IpAddr>, [u8; 6])>;

impl LocalEngine {
    /// Joins and leaves networks of plugins until a running container is on those of its state.
    pub(super) async fn sync_plugins(&self, id: ContainerId) -> Result<(), Rejected> {
        let wanted = self.plugin_endpoints(id);
        self.driver(id).join_plugins(&wanted, self.state().revision()).await
    }

    fn plugin_endpoints(&self, id: ContainerId) -> Vec<PluginEndpoint> {
        let (state, assigned) = (self.state(), Arc::clone(&self.context.assigned.borrow().1));
        let Some(container) = state.container(id) else { return Vec::new() };
        let cluster = AssignmentIndex::new(&assigned);
        let endpoints = container.endpoints.iter().filter_map(|it| {
            PluginEndpoint::of_node(&state, it)
                .or_else(|| PluginEndpoint::of_cluster(&cluster, it.attachment, &it.ifname))
        });
        let mut endpoints: Vec<_> = endpoints.collect();
        let is_published = self.view(|view| view.networks.publish_target(container).is_some());
        if let Some(first) = endpoints.first_mut().filter(|_| !is_published) {
            first.ports.clone_from(&container.ports);
        }
        endpoints
    }

    /// Corrects the descriptions of connections by the choices of their drivers.
    pub(crate) fn describe_plugins(&self, networks: &mut [v1::ContainerNetwork]) {
        for shown in networks {
            self.context.drivers.describe(shown);
        }
    }

    /// Returns the address of a container on the bridge for networks without a gateway.
    pub(super) fn way_out(&self, id: ContainerId) -> Option<IpAddr> {
        self.context.drivers.way_out(Holder::Container(id)).map(IpAddr::from)
    }

    /// Requests addresses on those of `wanted` that have an address management driver. After a
    /// failure, `leased` is released too.
    pub(super) async fn request_addresses(
        &self,
        wanted: &[v1::EndpointSpec],
        leased: &Leased<'_>,
    ) -> Result<Granted, CallError> {
        let mut granted = Granted::new();
        for wire in wanted {
            let Ok(network) = self.state().network_named(&wire.network).cloned() else { continue };
            let Some(plugin) = &network.spec.ipam_driver else { continue };
            if granted.contains_key(&network.id) {
                continue;
            }
            // The change that follows reports invalid addresses.
            let given: Vec<_> = wire.addresses.iter().filter_map(|it| it.parse().ok()).collect();
            let mac = Mac::parse(&wire.mac_address).map_or_else(random_mac, |mac| mac.0);
            let request = async {
                // A removed container may have had the address.
                self.release_to(plugin).await?;
                let state = self.state();
                let addresses = self.context.drivers.addresses(&state, &network, &given, Some(mac));
                addresses.await.map_err(CallError::from)
            };
            match request.await {
                Ok(addresses) => granted.insert(network.id, (addresses, mac)),
                Err(error) => {
                    self.return_addresses(&granted).await;
                    self.release_leases(leased).await;
                    return Err(error);
                }
            };
        }
        Ok(granted)
    }

    /// Releases what a change has obtained, if it has failed.
    pub(super) async fn or_release(
        &self,
        done: Result<Done, ProposeError>,
        leased: &Leased<'_>,
        granted: &Granted,
    ) -> Result<Done, ProposeError> {
        if done.is_err() {
            self.release_leases(leased).await;
        }
        if matches!(done, Err(ProposeError::Rejected(_))) {
            self.return_addresses(granted).await;
        }
        done
    }

    async fn return_addresses(&self, granted: &Granted) {
        let state = self.state();
        for (network, (addresses, _)) in granted {
            let mut unused = addresses.clone();
            unused.retain(|address| !state.is_taken(*network, address));
            self.context.drivers.undo(&state.releases_of(*network, &unused)).await;
        }
    }

    /// Returns all unused resources to a plugin.
    pub(super) async fn release_to(&self, plugin: &str) -> Result<(), CallError> {
        let turn = self.releasing.of(plugin);
        let _turn = turn.lock().await;
        loop {
            let next = self.state().releases().find(|it| it.plugin == plugin).cloned();
            let Some(release) = next else { return Ok(()) };
            self.context.drivers.release(&release).await?;
            self.store.command(Command::Released { release }).await?;
        }
    }

    /// Replays the networks at their address management drivers, and then returns resources to them
    /// as they fall out of use.
    pub async fn follow_plugins(self: Arc<Self>) {
        let (mut changes, mut replays) = (self.store.watch(), JoinSet::new());
        let first = self.state();
        for network in first.networks() {
            let (local, state, network) =
                (Arc::clone(&self), Arc::clone(&first), Arc::clone(network));
            replays.spawn(async move {
                if let Err(error) = local.context.drivers.replay(&state, &network).await {
                    tracing::warn!(%error, "failed to replay a network at its plugin");
                }
            });
        }
        drop(first);
        let (mut jobs, mut busy) = (JoinSet::new(), BTreeSet::new());
        loop {
            let plugins: BTreeSet<_> =
                changes.borrow_and_update().releases().map(|it| it.plugin.clone()).collect();
            for plugin in plugins {
                if busy.insert(plugin.clone()) {
                    jobs.spawn(vital::finite(
                        "network plugins",
                        Arc::clone(&self).release_or_pause(plugin),
                    ));
                }
            }
            tokio::select! {
                Ok(()) = changes.changed() => {}
                Some(Ok(plugin)) = jobs.join_next() => {
                    busy.remove(&plugin);
                }
                else => return,
            }
        }
    }

    async fn release_or_pause(self: Arc<Self>, plugin: String) -> String {
        if let Err(error) = self.release_to(&plugin).await {
            tracing::debug!(%error, "failed to release an address or pool, trying again later");
            tokio::time::sleep(RETRY).await;
        }
        plugin
    }
}

/// Returns a local unicast address. A driver may need it before there is an IP address to derive
/// one from.
fn random_mac() -> [u8; 6] {
    let [a, b, c, d, e]: [u8; 5] = rand::random();
    [0x02, a, b, c, d, e]
}
