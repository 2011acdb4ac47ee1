//! `/nodes`

use weft_docker_types::{
    filter::lists,
    json::node::{Node, NodeSpec, TlsInfo},
};
use weft_proto::{
    v1::{self, Role},
    well_known::FieldMask,
};

use crate::{Call, Error, Reply, reply};

fn format(node: &v1::Node, answer: &v1::InspectClusterResponse) -> Node {
    let mut node = Node::new(node, None);
    // `docker swarm ca --rotate` waits until all nodes show the root of the cluster.
    if let (Some(cluster), None) = (&answer.cluster, &answer.root_rotation) {
        node.description.tls = Some(TlsInfo { trust_root: cluster.root_certificate.clone() });
    }
    node
}

pub async fn list(call: &Call) -> Reply {
    let mut nodes = rpc!(call, nodes.list(ListNodesRequest {})).await?.nodes;
    nodes.retain(lists::nodes(&call.query.filters()?)?);
    let cluster = rpc!(call, cluster.inspect(InspectClusterRequest {})).await?;
    reply::json(Vec::from_iter(nodes.iter().map(|node| format(node, &cluster))))
}

pub async fn inspect(call: &Call, name: &str) -> Reply {
    let node = rpc!(call, nodes.get(GetNodeRequest { node: name.into() })).await?.node;
    let cluster = rpc!(call, cluster.inspect(InspectClusterRequest {})).await?;
    reply::json(format(&node.unwrap_or_default(), &cluster))
}

pub async fn update(call: &Call, name: &str) -> Reply {
    let spec = call.body(NodeSpec::into_proto).await?;
    let demotes = spec.role() == Role::Worker;
    let paths = ["role", "availability", "labels"].map(String::from).into();
    change!(
        call,
        nodes.update(UpdateNodeRequest {
            node: name.into(),
            version: call.query.object_version()?,
            spec: Some(spec),
            update_mask: Some(FieldMask { paths }),
        })
    )
    .await
    .map_err(|status| match Error::from(status) {
        error if demotes && error.is_precondition() => {
            error.begin_with("this would result in a loss of quorum")
        }
        error => error,
    })?;
    reply::ok()
}

pub async fn remove(call: &Call, name: &str) -> Reply {
    let force = call.query.consent("force")?;
    change!(call, nodes.remove(RemoveNodeRequest { node: name.into(), force })).await?;
    reply::ok()
}
