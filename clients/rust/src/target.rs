//! The cluster and the node that each call is meant for.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use tonic::{
    Code, GrpcMethod, Request, Status, metadata::AsciiMetadataValue, service::Interceptor,
};
use weft_proto::convert::{
    access::{ALLOW, BATCH},
    status::hinted,
};

/// The services whose objects belong to one node.
const OF_ONE_NODE: [&str; 11] = [
    "weft.v1.ContainerLayerService",
    "weft.v1.ContainerService",
    "weft.v1.EventService",
    "weft.v1.LocalNetworkService",
    "weft.v1.PluginService",
    "weft.v1.PortForwardService",
    "weft.v1.RuntimeService",
    "weft.v1.TraceService",
    "weft.v1.TrafficService",
    "weft.v1.VolumeBackupService",
    "weft.v1.VolumeService",
];

/// The host whose containers, volumes and local networks a call means if it names no node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Home {
    #[default]
    Connected,
    /// The node with this ID, for which the connected manager stands in.
    Node(String),
    /// A host that cannot be used, with the reason.
    Away(String),
}

/// Adds the cluster and the target node to calls.
#[derive(Debug, Clone, Default)]
pub struct TargetNode {
    pub(crate) node: Option<AsciiMetadataValue>,
    pub(crate) cluster: Option<AsciiMetadataValue>,
    pub(crate) home: Home,
    pub(crate) batch: Option<AsciiMetadataValue>,
    /// The words of what the calls ask for explicitly. Clones share them, so that an answer at the
    /// terminal reaches the repeated call.
    pub(crate) allowed: Arc<Mutex<BTreeSet<&'static str>>>,
}

impl Interceptor for TargetNode {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let method = request.extensions().get::<GrpcMethod<'_>>();
        let is_of_node = method.is_some_and(|method| OF_ONE_NODE.contains(&method.service()));
        let node = match (&self.node, &self.home) {
            (None, Home::Node(id)) if is_of_node => id.parse().ok(),
            // With this code, commands go on to the tasks and networks of the cluster.
            (None, Home::Away(why)) if is_of_node => {
                return Err(hinted(Code::PermissionDenied, why, Some("choose a node with --node")));
            }
            (node, _) => node.clone(),
        };
        if let Some(node) = node {
            request.metadata_mut().insert("weft-node", node);
        }
        if let Some(cluster) = &self.cluster {
            request.metadata_mut().insert("weft-cluster", cluster.clone());
        }
        if let Some(batch) = &self.batch {
            request.metadata_mut().insert(BATCH, batch.clone());
        }
        for word in self.allowed.lock().expect("lock is not poisoned").iter() {
            request.metadata_mut().append(ALLOW, AsciiMetadataValue::from_static(word));
        }
        Ok(request)
    }
}
