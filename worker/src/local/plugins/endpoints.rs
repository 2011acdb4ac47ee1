//! Endpoints of running containers at their plugins. Each is recorded before the plugin learns of
//! it, so that it can be removed after a crash or reboot.

use std::{
    fs, io,
    net::IpAddr,
    path::{Path, PathBuf},
};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::task::spawn_blocking;
use weft_model::{
    AttachmentId, ContainerId, Network, NetworkId, Rejected,
    object::{Endpoint, Holder},
};
use weft_overlay::{
    Mac, NetnsRef,
    kernel::moved::{self, Interface},
};

use super::Plugin;
use crate::{
    attach::{self, Identity},
    desired::local::prefixed,
    local::Local,
};

/// An endpoint that a plugin may know.
#[derive(Serialize, Deserialize)]
struct Record {
    plugin: String,
    network: NetworkId,
    endpoint: AttachmentId,
    netns: PathBuf,
    identity: Identity,
    ifname: String,
    /// The plugin's name of the interface, once it has joined.
    source: Option<String>,
}

impl Record {
    fn request(&self) -> Value {
        json!({ "NetworkID": self.network.to_string(), "EndpointID": self.endpoint.to_string() })
    }

    fn file(&self, directory: &Path) -> PathBuf {
        directory.join(self.endpoint.to_string())
    }

    fn save(&self, directory: &Path) -> io::Result<()> {
        fs::create_dir_all(directory)?;
        weft_proto::file::replace(&self.file(directory), &serde_json::to_vec(self)?)
    }

    fn all(directory: &Path) -> Vec<Self> {
        let files = fs::read_dir(directory).into_iter().flatten().flatten();
        files.filter_map(|file| serde_json::from_slice(&fs::read(file.path()).ok()?).ok()).collect()
    }

    fn is_joined(&self) -> bool {
        self.source.is_some() && attach::is_there(&self.netns, &self.identity)
    }

    async fn join(
        &mut self,
        directory: &Path,
        mut interface: Interface,
        internal: bool,
    ) -> Result<(), Rejected> {
        let plugin = Plugin(&self.plugin);
        self.save(directory).map_err(|error| plugin.error(error))?;
        let address = |v6: bool| {
            let found = interface.addresses.iter().find(|net| net.addr().is_ipv6() == v6);
            found.map(ToString::to_string).unwrap_or_default()
        };
        let mut request = self.request();
        request["Options"] = json!({});
        let mut create = request.clone();
        create["Interface"] = json!({
            "Address": address(false),
            "AddressIPv6": address(true),
            "MacAddress": interface.mac.to_string(),
        });
        plugin.call("CreateEndpoint", &create).await?;
        request["SandboxKey"] = json!(self.netns);
        let reply = plugin.call("Join", &request).await?;
        let source = reply["InterfaceName"]["SrcName"].as_str().unwrap_or_default().to_owned();
        interface.routes = routes(&reply, internal)
            .ok_or_else(|| plugin.error("Join: invalid route or gateway"))?;
        self.source = Some(source.clone());
        let netns = NetnsRef(self.netns.clone());
        let done = spawn_blocking(move || moved::move_in(&source, &netns, &interface)).await;
        done.map_err(|error| plugin.error(error))?.map_err(|error| plugin.error(error))?;
        self.save(directory).map_err(|error| plugin.error(error))
    }

    async fn leave(self, directory: &Path) {
        if let Some(source) = self.source.clone().filter(|_| self.is_joined()) {
            let (netns, name) = (NetnsRef(self.netns.clone()), self.ifname.clone());
            // Fails if the interface is gone.
            let _ = spawn_blocking(move || moved::move_out(&source, &netns, &name)).await;
        }
        for method in ["Leave", "DeleteEndpoint"] {
            Plugin(&self.plugin).notify(method, &self.request()).await;
        }
        // The directory stays while it has other records.
        let _ = fs::remove_file(self.file(directory)).and_then(|()| fs::remove_dir(directory));
    }
}

/// Parses the routes in the reply to Join.
fn routes(reply: &Value, internal: bool) -> Option<Vec<(IpNet, Option<IpAddr>)>> {
    let hop = |value: &Value| {
        value.as_str().filter(|text| !text.is_empty()).map(str::parse::<IpAddr>).transpose().ok()
    };
    let mut routes = Vec::new();
    for route in reply["StaticRoutes"].as_array().into_iter().flatten() {
        routes.push((route["Destination"].as_str()?.parse().ok()?, hop(&route["NextHop"])?));
    }
    for key in ["Gateway", "GatewayIPv6"] {
        let gateway = hop(&reply[key])?.filter(|_| !internal);
        routes.extend(gateway.map(|via| (IpNet::new_assert(via, 0).trunc(), Some(via))));
    }
    // A next hop may only be reachable by one of the direct routes.
    routes.sort_by_key(|(_, via)| via.is_some());
    Some(routes)
}

impl Local {
    fn plugin_records(&self, id: ContainerId) -> PathBuf {
        self.directory.join("plugins").join(id.to_string())
    }

    fn plugin_endpoints(&self, id: ContainerId) -> Vec<(Endpoint, Network)> {
        let state = self.state();
        let endpoints = state.container(id).into_iter().flat_map(|container| &container.endpoints);
        let with_network = endpoints.filter_map(|endpoint| {
            let network = state.network(endpoint.spec.network)?;
            network.spec.plugin.is_some().then(|| (endpoint.clone(), Network::clone(network)))
        });
        with_network.collect()
    }

    /// Removes all endpoints of a container from their plugins.
    pub(in crate::local) async fn leave_plugins(&self, id: ContainerId) {
        let directory = self.plugin_records(id);
        if directory.exists() {
            let _changing = self.plugin_lock.lock().await;
            for record in Record::all(&directory) {
                record.leave(&directory).await;
            }
        }
    }

    /// Joins and leaves networks of plugins until a running container is on those of its state.
    pub(in crate::local) async fn sync_plugins(&self, id: ContainerId) -> Result<(), Rejected> {
        let directory = self.plugin_records(id);
        // Other containers must not wait for a slow plugin.
        if self.plugin_endpoints(id).is_empty() && !directory.exists() {
            return Ok(());
        }
        let _changing = self.plugin_lock.lock().await;
        let mut missing = self.plugin_endpoints(id);
        for record in Record::all(&directory) {
            match missing.iter().position(|(endpoint, _)| endpoint.attachment == record.endpoint) {
                Some(at) if record.is_joined() => drop(missing.remove(at)),
                _ => record.leave(&directory).await,
            }
        }
        for (endpoint, network) in missing {
            self.join_plugin(id, endpoint, &network).await?;
        }
        Ok(())
    }

    async fn join_plugin(
        &self,
        id: ContainerId,
        endpoint: Endpoint,
        network: &Network,
    ) -> Result<(), Rejected> {
        let netns = self.context.reconciler.netns_of(Holder::Container(id));
        let attachment = self.state().attachment(endpoint.attachment).cloned();
        let (Some(plugin), Some(netns), Some(attachment)) =
            (network.spec.plugin.clone(), netns, attachment)
        else {
            return Ok(());
        };
        let (identity, _) =
            self.backend.inspect(&netns, None).map_err(|error| Plugin(&plugin).error(error))?;
        let interface = Interface {
            name: endpoint.ifname.clone(),
            mac: Mac(attachment.mac),
            addresses: prefixed(&attachment.addresses, network),
            routes: Vec::new(),
        };
        let mut record = Record {
            plugin,
            network: network.id,
            endpoint: attachment.id,
            netns,
            identity,
            ifname: endpoint.ifname,
            source: None,
        };
        let directory = self.plugin_records(id);
        let joined = record.join(&directory, interface, network.spec.internal).await;
        if joined.is_err() {
            record.leave(&directory).await;
        }
        joined
    }
}
