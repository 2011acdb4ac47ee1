//! What a context has learned of its cluster and of the managers.

use serde::{Deserialize, Serialize};
use weft_client::Client;
use weft_proto::v1;

use super::logins;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Known {
    /// Empty until the context's host has been seen in a cluster.
    pub cluster: String,
    /// The addresses of the managers when `hosts` was made.
    pub addresses: Vec<String>,
    /// URIs of the managers.
    pub hosts: Vec<String>,
    /// The manager that has last answered in place of the context's host.
    pub stand_in: Option<StandIn>,
    /// Whether a command of this context has taken its host out of the cluster.
    pub has_left: bool,
    /// Whether the record may be that of a removed context with the same host.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unconfirmed: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct StandIn {
    pub host: String,
    pub since: jiff::Timestamp,
}

impl Known {
    /// Takes in what a daemon of the cluster has answered. `own` is the context's host.
    pub(super) async fn learn(&mut self, client: &Client, info: &v1::InfoResponse, own: &str) {
        self.cluster.clone_from(&info.cluster_id);
        if info.is_manager
            && info.managers != self.addresses
            && let Some(hosts) = reachable(client, own, &info.managers).await
        {
            self.hosts = hosts;
            self.addresses.clone_from(&info.managers);
        }
    }
}

/// Returns the URIs of the managers, in the scheme of `own`.
async fn reachable(client: &Client, own: &str, addresses: &[String]) -> Option<Vec<String>> {
    if own.starts_with("tcp://") {
        return Some(addresses.iter().map(|address| format!("tcp://{address}")).collect());
    }
    let place = own.strip_prefix("ssh://")?;
    let socket = place.find('/').map_or("", |at| &place[at..]);
    let nodes = client.nodes().list(v1::ListNodesRequest::default()).await.ok()?.into_inner().nodes;
    let logins = logins().ok()?;
    let managers = nodes.iter().filter(|node| node.manager.is_some());
    Some(managers.filter_map(|node| Some(format!("ssh://{}{socket}", logins.of(node)?))).collect())
}
