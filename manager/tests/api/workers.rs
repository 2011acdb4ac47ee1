//! Tests of the workers' read access to the cluster.

use tokio::net::TcpListener;
use tonic::{Code, Status, service::Routes};
use weft_identity::{AcceptLimits, serve};
use weft_model::spec::Role;
use weft_proto::{
    convert::status::place_of,
    v1::{
        GetTaskRequest, ListNetworksRequest, ListNodesRequest, ListTasksRequest,
        network_service_client::NetworkServiceClient,
    },
};

use crate::support::{Node, refused, wire};

#[track_caller]
fn names_manager(status: &Status, manager: &Node) {
    let place = place_of(status).unwrap_or_else(|| panic!("no place: {status:?}"));
    assert!(place.contains(&manager.address.to_string()), "{place}");
}

#[tokio::test]
async fn a_worker_sees_its_own_objects_and_an_outline_of_the_rest() {
    let node = Node::first().await;
    node.add_network("shop").await;
    node.add_network("back").await;
    let first = node.join("w1", Role::Worker).await;
    let session = first.session(&node).await.unwrap();
    let workers = [first];
    node.runs_on_all("web", &workers, &["shop"]).await;
    let [first] = &workers;
    // This node joins too late to get a task, so it is on neither network.
    let second = node.join("w2", Role::Worker).await;

    let list = async |node: &Node| {
        let mut networks = crate::networks::list(node).await;
        networks.sort_by_key(|network| network.spec.as_ref().map(|spec| spec.name.clone()));
        networks
    };
    for (worker, takes_part) in [(first, true), (&second, false)] {
        let [back, shop] = &list(worker).await[..] else { panic!("two networks") };
        assert!(!back.members_omitted && back.endpoints.is_empty());
        assert_eq!(shop.members_omitted, !takes_part);
        assert_eq!(!shop.endpoints.is_empty(), takes_part, "{shop:?}");
        assert_eq!(!shop.vips.is_empty(), takes_part, "{shop:?}");
        assert_eq!(shop.ipam.len(), 1);
    }

    let mut tasks = first.tasks();
    let request = wire!(ListTasksRequest { node: first.id.to_string() });
    let own = tasks.list(request).await.unwrap().into_inner().tasks;
    assert!(own.len() == 1 && own[0].container.as_ref().unwrap().env.len() == 1, "{own:?}");
    let mut elsewhere = second.tasks();
    for word in [&own[0].name, &own[0].id, &own[0].id[..12]] {
        let request = wire!(GetTaskRequest { task: word });
        let task = elsewhere.get(request).await.unwrap().into_inner().task.unwrap();
        assert_eq!(task.node_hostname, "w1");
        assert!(task.container.is_none() && task.attachments.is_empty(), "{task:?}");
        assert!(!format!("{task:?}").contains("tulip"));
    }
    // Short ID prefixes would allow listing all tasks.
    let few = GetTaskRequest { task: own[0].id[..2].to_owned() };
    refused(elsewhere.get(few).await, Code::NotFound);

    let mut nodes = second.nodes();
    let itself = nodes.get(wire!(GetNodeRequest { node: "self" })).await.unwrap().into_inner();
    assert_eq!(itself.node.unwrap().hostname, "w2");
    for refusal in [
        nodes.get(wire!(GetNodeRequest { node: "w1" })).await.map(drop).unwrap_err(),
        nodes.list(ListNodesRequest::default()).await.map(drop).unwrap_err(),
        elsewhere.list(ListTasksRequest::default()).await.map(drop).unwrap_err(),
    ] {
        names_manager(&refusal, &node);
    }
    // A worker's certificate alone gives no access to the API.
    let mut direct = NetworkServiceClient::new(second.channel_to(&node));
    refused(direct.list(ListNetworksRequest::default()).await, Code::PermissionDenied);
    drop(session);
}

#[tokio::test]
async fn unreachable_and_outdated_managers_are_named() {
    let node = Node::first().await;
    let worker = node.join("w1", Role::Worker).await;
    let mut networks = worker.networks();
    // A server without any of the methods.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let old = listener.local_addr().unwrap();
    let incoming = weft_identity::incoming(listener, &node.live, AcceptLimits::default());
    let server = serve::server().add_routes(Routes::default()).serve_with_incoming(incoming);
    let serving = tokio::spawn(server);
    // An address without a listener.
    let gone = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();

    let mut ask = async |managers: &[_]| {
        *worker.managers.lock().unwrap() = managers.to_vec();
        networks.get(wire!(GetNetworkRequest { network: "shop" })).await
    };
    let (why, _) = refused(ask(&[gone]).await, Code::Unavailable);
    assert!(why.contains(&gone.to_string()), "{why}");
    let (why, hint) = refused(ask(&[gone, old]).await, Code::FailedPrecondition);
    assert!(why.contains(&old.to_string()) && hint.contains(&old.to_string()), "{why}: {hint}");
    // The next manager answers.
    refused(ask(&[gone, old, node.address]).await, Code::NotFound);
    serving.abort();
}
