//! Keeps the cluster's networks from taking the names of the nodes' own. A node reports them a
//! moment later, so it is asked itself: in a large cluster, only if it may have the name.

use std::{collections::BTreeSet, pin::pin, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream};
use tonic::{Code, Status};
use weft_model::{Node, object::NodeDescription};
use weft_proto::{
    convert::status::hinted,
    v1::{self, local_network_service_client::LocalNetworkServiceClient},
};

use crate::{api::on_node, manager::Manager};

/// Time for all nodes together to answer. One that does not must not block the cluster.
const ANSWER: Duration = Duration::from_secs(2);
/// Maximum number of nodes that are asked at once.
const PARALLEL: usize = 32;

/// Refuses those of `names` that are new to the cluster and in use on a node.
pub(in crate::api) async fn refuse_local_names(
    manager: &Manager,
    names: &[&str],
) -> Result<(), Status> {
    let state = manager.view();
    let mut new = names.to_vec();
    new.retain(|name| !state.networks().any(|it| it.spec.name.eq_ignore_ascii_case(name)));
    if new.is_empty() {
        return Ok(());
    }
    let mut calls = Vec::new();
    let is_small = state.nodes().nth(PARALLEL).is_none();
    let is_asked = |node: &Node| is_small || may_have(&node.description.local_networks, &new);
    for node in state.nodes().filter(|it| it.in_touch() && is_asked(it)) {
        calls.push(networks_of(manager, node));
    }
    let answers = stream::iter(calls).buffer_unordered(PARALLEL);
    let mut answers = pin!(answers.take_until(tokio::time::sleep(ANSWER)));
    while let Some(answer) = answers.next().await {
        let Some((node, networks)) = answer else { continue };
        let mut taken = networks.into_iter().filter_map(|network| Some(network.spec?.name));
        if let Some(name) = taken.find(|it| new.iter().any(|name| name.eq_ignore_ascii_case(it))) {
            let host = &node.description.hostname;
            let message = format!("network with name {name} already exists on node {host}");
            let hint = format!("choose another name, or: weft --node {host} network rm {name}");
            return Err(hinted(Code::AlreadyExists, message, Some(&hint)));
        }
    }
    Ok(())
}

/// Every node has predefined networks, so one that names none has not told them yet.
fn may_have(known: &BTreeSet<String>, names: &[&str]) -> bool {
    !(1..NodeDescription::NETWORKS_MAX).contains(&known.len())
        || names.iter().any(|name| known.contains(&name.to_ascii_lowercase()))
}

async fn networks_of(manager: &Manager, node: &Arc<Node>) -> Option<(Arc<Node>, Vec<v1::Network>)> {
    let (line, request) = on_node::call(manager, node, v1::ListNetworksRequest::default())?;
    let answer = LocalNetworkServiceClient::new(line).list(request).await.ok()?;
    Some((Arc::clone(node), answer.into_inner().networks))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_asked_unless_its_whole_list_lacks_the_name() {
        let list = |count: usize| (0..count).map(|number| format!("net{number}")).collect();
        assert!(may_have(&list(3), &["other", "NET2"]));
        assert!(!may_have(&list(3), &["other"]));
        assert!(may_have(&list(0), &["other"]));
        assert!(may_have(&list(NodeDescription::NETWORKS_MAX), &["other"]));
    }
}
