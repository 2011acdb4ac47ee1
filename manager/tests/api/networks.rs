//! Tests of networks: address allocation, validation and retries.

use std::collections::BTreeSet;

use tonic::Code;
use weft_model::object::ClusterSpec;
use weft_proto::v1::{IpamConfig, Network, NetworkSpec, PruneNetworksRequest};

use crate::support::{Node, refused, refused_for, wire};

fn named(name: &str) -> NetworkSpec {
    wire!(NetworkSpec { name })
}

fn with_subnets(name: &str, subnets: &[&str]) -> NetworkSpec {
    let ipam = subnets.iter().map(|subnet| wire!(IpamConfig { subnet: *subnet }));
    NetworkSpec { ipam: ipam.collect(), ..named(name) }
}

pub(crate) async fn list(node: &Node) -> Vec<Network> {
    node.networks().list(wire!(ListNetworksRequest {})).await.unwrap().into_inner().networks
}

fn subnets(network: &Network) -> Vec<(&str, &str)> {
    network.ipam.iter().map(|ipam| (ipam.subnet.as_str(), ipam.gateway.as_str())).collect()
}

#[tokio::test]
async fn subnets_and_vnis_are_allocated() {
    let node = Node::first().await;
    let first = node.add_network("one").await;
    let second = node.add_network("two").await;
    assert_eq!(subnets(&first), [("10.0.0.0/24", "10.0.0.1")]);
    assert_eq!(subnets(&second), [("10.0.1.0/24", "10.0.1.1")]);
    assert!(second.vni > first.vni && first.vni >= 65_536);
    let six = node.create_network(with_subnets("six", &["fd12:3456::/64"]), "").await.unwrap();
    assert_eq!(subnets(&six), [("fd12:3456::/64", "fd12:3456::1")]);
    let both = node.create_network(NetworkSpec { ipv6: true, ..named("both") }, "").await.unwrap();
    let [(four, _), (unique_local, _)] = subnets(&both)[..] else { panic!("{both:?}") };
    assert_eq!(four, "10.0.2.0/24");
    assert!(unique_local.starts_with("fd") && unique_local.ends_with("/64"));
    let list = list(&node).await;
    assert_eq!(list.len(), 4);
    let use_of_first = &list.iter().find(|network| network.id == first.id).unwrap().r#use[0];
    // All addresses but network, broadcast and gateway.
    assert_eq!((use_of_first.size, use_of_first.free), (253, 253));
}

#[tokio::test]
async fn given_subnets_are_kept_or_refused_with_their_owner() {
    let node = Node::first().await;
    let given = IpamConfig {
        subnet: "10.7.0.0/16".into(),
        ip_range: "10.7.5.0/24".into(),
        gateway: "10.7.255.254".into(),
        aux_addresses: [("router".to_owned(), "10.7.5.1".to_owned())].into(),
    };
    let spec = NetworkSpec { ipam: vec![given.clone()], ..named("given") };
    assert_eq!(node.create_network(spec, "").await.unwrap().ipam, [given]);
    let inside = with_subnets("inside", &["10.7.9.0/24"]);
    let answer = node.create_network(inside, "").await;
    let hint =
        refused_for(answer, Code::FailedPrecondition, "overlaps 10.7.0.0/16 of network given");
    assert!(hint.contains("--subnet"), "{hint}");
    let answer = node.create_network(named("GIVEN"), "").await;
    refused_for(answer, Code::AlreadyExists, "already exists");
    let bad = with_subnets("bad", &["10.0.0.5/24"]);
    let hint = refused_for(node.create_network(bad, "").await, Code::InvalidArgument, "host bits");
    assert_eq!(hint, "did you mean --subnet 10.0.0.0/24?");
    assert_eq!(node.manager().view().networks().count(), 1, "a refusal has changed something");
}

#[tokio::test]
async fn subnets_avoid_the_routes_of_nodes() {
    let mut node = Node::first().await;
    node.description.used_prefixes =
        ["10.0.0.0/23", "0.0.0.0/0"].map(|p| p.parse().unwrap()).into();
    let _session = node.session(&node).await.unwrap();
    let chosen = node.add_network("chosen").await;
    assert_eq!(subnets(&chosen), [("10.0.2.0/24", "10.0.2.1")]);
    let over = with_subnets("over", &["10.0.1.0/24"]);
    let answer = node.create_network(over, "").await;
    refused_for(
        answer,
        Code::FailedPrecondition,
        "10.0.0.0/23 of the routes or resolvers of node n1",
    );
}

#[tokio::test]
async fn subnets_avoid_the_network_around_the_nodes() {
    let custom = ClusterSpec { pools: vec!["10.0.0.0/23".parse().unwrap()], ..Default::default() };
    for (cluster, wide_routes, expected) in [
        (ClusterSpec::default(), &[][..], "10.1.0.0/24"),
        (ClusterSpec::default(), &["10.0.0.0/8"], "198.18.0.0/24"),
        (custom, &["10.0.0.0/8"], "10.0.1.0/24"),
    ] {
        let mut node = Node::first_of(cluster).await;
        node.description.data_path = "10.0.0.2".parse().unwrap();
        node.description.wide_routes = wide_routes.iter().map(|it| it.parse().unwrap()).collect();
        let _session = node.session(&node).await.unwrap();
        let chosen = node.add_network("chosen").await;
        assert_eq!(subnets(&chosen)[0].0, expected);
        let over = with_subnets("over", &["10.0.0.0/24"]);
        let answer = node.create_network(over, "").await;
        refused_for(answer, Code::FailedPrecondition, "10.0.0.2/32 of the addresses of node n1");
    }
}

#[tokio::test]
async fn a_retry_gets_the_first_answer() {
    let node = Node::first().await;
    let id = "0123456789abcdef";
    let first = node.create_network(named("one"), id).await.unwrap();
    let again = node.create_network(named("one"), id).await.unwrap();
    assert_eq!(first.id, again.id);
    assert_eq!(node.manager().view().networks().count(), 1);
    let answer = node.create_network(named("two"), "short").await;
    refused_for(answer, Code::InvalidArgument, "16 to 64");
    // A refused request has changed nothing, so its retry is processed again.
    let other = "fedcba9876543210";
    refused(node.create_network(named("one"), other).await, Code::AlreadyExists);
    let remove = wire!(RemoveNetworkRequest { network: "one" });
    assert_eq!(node.networks().remove(remove).await.unwrap().into_inner().network_id, first.id);
    assert_ne!(node.create_network(named("one"), other).await.unwrap().id, first.id);
}

#[tokio::test]
async fn a_full_pool_names_its_users() {
    let pools = vec!["10.9.0.0/24".parse().unwrap()];
    let node = Node::first_of(ClusterSpec { pools, subnet_size: 25, ..Default::default() }).await;
    node.add_network("one").await;
    node.add_network("two").await;
    let answer = node.create_network(named("three"), "").await;
    let hint = refused_for(
        answer,
        Code::ResourceExhausted,
        "10.9.0.0/24 is exhausted: no free /25: 2 networks",
    );
    assert!(hint.contains("weft network prune"), "{hint}");
    let removed =
        node.networks().prune(PruneNetworksRequest::default()).await.unwrap().into_inner().removed;
    assert_eq!(BTreeSet::from_iter(removed), ["one".to_owned(), "two".to_owned()].into());
    node.add_network("three").await;
}

#[tokio::test]
async fn a_network_on_the_nodes_segment_may_overlap_their_routes() {
    let mut node = Node::first().await;
    node.description.used_prefixes = [("10.99.0.0/24").parse().unwrap()].into();
    let _session = node.session(&node).await.unwrap();
    let lan = |scope: &str, subnets: &[&str]| NetworkSpec {
        driver: "macvlan".into(),
        scope: scope.into(),
        options: [("parent".to_owned(), "eth0".to_owned())].into(),
        ..with_subnets("lan", subnets)
    };
    let refusal = async |spec| refused(node.create_network(spec, "").await, Code::InvalidArgument);
    let (what, hint) = refusal(lan("cluster", &[])).await;
    assert!(what.contains("the prefix of their segment") && hint.contains("--gateway"), "{what}");
    let (what, hint) = refusal(lan("", &["10.99.0.0/24"])).await;
    assert!(what.contains("of scope cluster") && hint == "give --scope cluster", "{what} {hint}");
    let bridge = NetworkSpec { driver: "bridge".into(), ..lan("cluster", &["10.99.0.0/24"]) };
    let (what, _) = refusal(bridge).await;
    assert!(what.contains("overlay, macvlan or ipvlan"), "{what}");
    let made = node.create_network(lan("cluster", &["10.99.0.0/24"]), "").await.unwrap();
    assert_eq!((made.vni, made.spec.unwrap().scope.as_str()), (0, "cluster"));
    let over = with_subnets("over", &["10.99.0.128/25"]);
    refused(node.create_network(over, "").await, Code::FailedPrecondition);
}

#[tokio::test]
async fn concurrent_networks_do_not_collide_and_are_found_by_prefix() {
    // More than there are hex digits, so that two IDs start with the same one.
    const MANY: usize = 17;
    let node = Node::first().await;
    let create = async |number| node.add_network(&format!("n{number}")).await;
    let made = futures::future::join_all((0..MANY).map(create)).await;
    let distinct = |key: &dyn Fn(&Network) -> String| made.iter().map(key).collect::<BTreeSet<_>>();
    assert_eq!(distinct(&|network| network.vni.to_string()).len(), MANY);
    assert_eq!(distinct(&|network| network.ipam[0].subnet.clone()).len(), MANY);

    let get = async |text: &str| {
        let request = wire!(GetNetworkRequest { network: text });
        node.networks().get(request).await.map(|answer| answer.into_inner().network.unwrap().id)
    };
    for network in &made {
        assert_eq!(get(&network.id).await.unwrap(), network.id);
        assert_eq!(get(&network.id[..20]).await.unwrap(), network.id);
        assert_eq!(get(&network.spec.as_ref().unwrap().name).await.unwrap(), network.id);
    }
    let mut ids: Vec<_> = made.iter().map(|network| network.id.clone()).collect();
    ids.sort();
    let pair = ids.windows(2).find(|pair| pair[0][..1] == pair[1][..1]).unwrap();
    let (what, _) = refused(get(&pair[0][..1]).await, Code::InvalidArgument);
    assert!(what.contains("is ambiguous") && what.contains(&pair[0][..12]), "{what}");
    for missing in ["", "zz", "nothing\u{1b}[2J"] {
        let (what, hint) = refused(get(missing).await, Code::NotFound);
        assert!(what.starts_with("no such network: ") && !what.contains('\u{1b}'), "{what}");
        assert_eq!(hint, "weft network ls");
    }
}

#[tokio::test]
async fn a_request_id_cannot_be_reused_for_another_request() {
    let node = Node::first().await;
    let id = "the-first-request";
    let labels = (0..20).map(|n| (n.to_string(), String::new())).collect();
    let spec = NetworkSpec { labels, ..named("one") };
    let first = node.create_network(spec.clone(), id).await.unwrap();
    assert_eq!(node.create_network(spec, id).await.unwrap().id, first.id);
    let reused = |result| refused(result, Code::InvalidArgument);
    let (message, hint) = reused(node.create_network(named("one"), id).await.map(drop));
    assert_eq!(message, "request id reused with a different request");
    assert!(!hint.is_empty());
    let remove = wire!(RemoveNetworkRequest { network: "one", request_id: id });
    reused(node.networks().remove(remove).await.map(drop));
    assert_eq!(list(&node).await.len(), 1);
}

#[tokio::test]
async fn a_retried_prune_removes_no_newer_networks() {
    let node = Node::first().await;
    let first = node.add_network("one").await;
    let prune = wire!(PruneNetworksRequest { request_id: "prune-once-and-once-only" });
    let removed = node.networks().prune(prune.clone()).await.unwrap().into_inner().removed;
    assert_eq!(removed, ["one"]);
    node.add_network("two").await;
    let again = node.networks().prune(prune).await.unwrap().into_inner().removed;
    assert_eq!(again, [first.id]);
    assert_eq!(list(&node).await.len(), 1);
}
