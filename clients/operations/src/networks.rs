//! Creates and finds networks, which may belong to the node or to the cluster.

use tonic::{Code, Status};
use weft_client::{Client, request_id, retry, status::is_forbidden};
use weft_docker_types::json::{self as docker, SHORT_ID, Trunc};
use weft_proto::{
    convert::{network::is_for_managers, status::has_no_cluster},
    v1,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NetworkScope {
    /// On the connected node.
    Node,
    /// On the managers.
    Cluster,
}

impl NetworkScope {
    pub fn of(spec: &v1::NetworkSpec) -> Self {
        if docker::network::scope(spec) == "cluster" { Self::Cluster } else { Self::Node }
    }

    fn words(self) -> &'static str {
        match self {
            Self::Node => "this node",
            Self::Cluster => "the cluster",
        }
    }
}

/// Creates a network. Only the node knows whether a plugin has scope global.
pub async fn create_in(
    client: &Client,
    scope: NetworkScope,
    spec: v1::NetworkSpec,
) -> Result<v1::CreateNetworkResponse, Status> {
    let request = v1::CreateNetworkRequest { spec: Some(spec.clone()), request_id: request_id() };
    if scope == NetworkScope::Node {
        match retry!(client, local_networks.create(request.clone())).await {
            Err(status) if is_for_managers(&spec, &status) => {}
            answer => return answer,
        }
    }
    retry!(client, networks.create(request)).await
}

/// Searches for a network on the node and in the cluster.
pub async fn find(client: &Client, name: &str) -> Result<(NetworkScope, v1::Network), Status> {
    let request = v1::GetNetworkRequest { network: name.to_owned() };
    let own = client.local_networks().get(request.clone()).await;
    let own = own.map(|answer| answer.into_inner().network.unwrap_or_default());
    let shared = match &own {
        // The node's network is sufficient, so the cluster is asked only once, without retries.
        Ok(own) if is_unambiguous(own, name) => {
            client.networks().get(request).await.map(tonic::Response::into_inner)
        }
        Ok(_) | Err(_) => retry!(client, networks.get(request)).await,
    };
    resolve(name, own, shared.map(|answer| answer.network.unwrap_or_default()))
}

/// Exact names and IDs take precedence over ID prefixes.
fn resolve(
    name: &str,
    own: Result<v1::Network, Status>,
    shared: Result<v1::Network, Status>,
) -> Result<(NetworkScope, v1::Network), Status> {
    match (own, shared) {
        (Ok(own), Ok(shared)) => {
            match (is_exact_match(&own, name), is_exact_match(&shared, name)) {
                (true, false) => Ok((NetworkScope::Node, own)),
                (false, true) => Ok((NetworkScope::Cluster, shared)),
                (true, true) | (false, false) => Err(ambiguous(name, &own, &shared)),
            }
        }
        (Ok(own), Err(shared)) if is_exact_match(&own, name) || is_absent(&shared) => {
            Ok((NetworkScope::Node, own))
        }
        (Ok(own), Err(shared))
            if shared.code() == Code::Unavailable && is_unambiguous(&own, name) =>
        {
            Ok((NetworkScope::Node, own))
        }
        // A short prefix may be the name of a cluster network.
        (Ok(_), Err(shared)) => Err(shared),
        (Err(own), Ok(shared)) if is_exact_match(&shared, name) || is_absent(&own) => {
            Ok((NetworkScope::Cluster, shared))
        }
        (Err(own), Ok(_)) => Err(own),
        // The node has no such network and there is no cluster.
        (Err(own), Err(shared)) if own.code() == Code::NotFound && has_no_cluster(&shared) => {
            Err(own)
        }
        (Err(own), Err(shared)) if is_absent(&own) => Err(shared),
        (Err(own), Err(_)) => Err(own),
    }
}

/// Returns whether `name` is the exact name or ID of the network.
fn is_exact_match(network: &v1::Network, name: &str) -> bool {
    let own = network.spec.as_ref().map_or("", |spec| &spec.name);
    own == name || network.id.eq_ignore_ascii_case(name)
}

/// Returns whether the network can be identified without a manager: by its exact name, or by an ID
/// prefix as long as in lists, which is unlikely to be another network's name.
fn is_unambiguous(own: &v1::Network, name: &str) -> bool {
    is_exact_match(own, name) || name.len() >= SHORT_ID
}

/// Returns whether the network does not exist or is not available to this client.
fn is_absent(status: &Status) -> bool {
    status.code() == Code::NotFound || has_no_cluster(status) || is_forbidden(status)
}

fn ambiguous(name: &str, own: &v1::Network, shared: &v1::Network) -> Status {
    let show = |scope: NetworkScope, network: &v1::Network| {
        let id = Trunc::Yes.id(&network.id);
        format!("{id} of {}", scope.words())
    };
    let (own, shared) = (show(NetworkScope::Node, own), show(NetworkScope::Cluster, shared));
    Status::failed_precondition(format!("{name} is ambiguous: {own} or {shared}; use the ID"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &str = "ab00000000000000000000000000beef";
    const SHARED: &str = "ab11111111111111111111111111beef";

    fn network(name: &str, id: &str) -> v1::Network {
        let spec = v1::NetworkSpec { name: name.to_owned(), ..Default::default() };
        v1::Network { id: id.to_owned(), spec: Some(spec), ..Default::default() }
    }

    fn scope(
        name: &str,
        own: Result<v1::Network, Status>,
        shared: Result<v1::Network, Status>,
    ) -> Result<NetworkScope, Code> {
        resolve(name, own, shared).map(|(scope, _)| scope).map_err(|status| status.code())
    }

    #[test]
    fn exact_match_takes_precedence_over_id_prefix() {
        let own = || Ok(network("shop", OWN));
        let shared = |name: &str| Ok(network(name, SHARED));
        assert_eq!(scope("a", own(), shared("a")), Ok(NetworkScope::Cluster));
        assert_eq!(scope("ab", own(), shared("ab")), Ok(NetworkScope::Cluster));
        assert_eq!(scope("shop", own(), shared("shops")), Ok(NetworkScope::Node));
        assert_eq!(scope(OWN, own(), shared("other")), Ok(NetworkScope::Node));
        assert_eq!(scope(SHARED, own(), shared("other")), Ok(NetworkScope::Cluster));
    }

    #[test]
    fn matches_on_both_sides_are_ambiguous() {
        let (own, shared) = (|| Ok(network("shop", OWN)), || Ok(network("shop", SHARED)));
        assert_eq!(scope("shop", own(), shared()), Err(Code::FailedPrecondition));
        assert_eq!(scope("ab", own(), shared()), Err(Code::FailedPrecondition));
        // The prefix matches two networks on one side and one on the other.
        let two = || Err(Status::invalid_argument("ambiguous"));
        assert_eq!(scope("ab", own(), two()), Err(Code::InvalidArgument));
        assert_eq!(scope("ab", two(), shared()), Err(Code::InvalidArgument));
        assert_eq!(scope("shop", two(), shared()), Ok(NetworkScope::Cluster));
        assert_eq!(scope("shop", own(), two()), Ok(NetworkScope::Node));
    }

    #[test]
    fn short_prefix_requires_a_manager() {
        let own = || Ok(network("shop", OWN));
        let silent = || Err(Status::unavailable("no leader"));
        let alone = || Err(weft_proto::convert::status::no_cluster(""));
        assert_eq!(scope("ab", own(), silent()), Err(Code::Unavailable));
        assert_eq!(scope("ab", own(), alone()), Ok(NetworkScope::Node));
        assert_eq!(scope("ab", own(), Err(Status::not_found("none"))), Ok(NetworkScope::Node));
        for whole in ["shop", &OWN[..SHORT_ID]] {
            assert_eq!(scope(whole, own(), silent()), Ok(NetworkScope::Node));
        }
    }
}
