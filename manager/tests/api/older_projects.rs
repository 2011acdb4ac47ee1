//! Compose projects that a client of 0.4.0 and a current one deploy in turn.

use weft_model::{
    Command,
    object::{HostBinding, NodeDescription},
    schema,
    spec::Role,
    stack,
};
use weft_proto::{
    convert::level,
    v1::{
        self,
        service_mode::{Mode, Replicated},
    },
};

use crate::support::{Node, wire};

const LEVEL_OF_0_4: u32 = 3;

async fn manager() -> Node {
    let node = Node::first().await;
    upgrade(&node, &node).await;
    node
}

async fn upgrade(manager: &Node, node: &Node) {
    let engine_version = schema::VERSION.to_owned();
    let description = NodeDescription { engine_version, ..node.description.clone() };
    manager.write(Command::DescribeNode { id: node.id, description, raft_incarnation: None }).await;
}

/// Returns a service that writes to a path of its host.
fn database(release: &str) -> v1::ServiceSpec {
    let mut mount = wire!(Mount { source: "/srv/db", target: "/db" });
    mount.r#type = "bind".to_owned();
    let args = [release.to_owned()];
    let container = wire!(ContainerSpec { image: "rootfs:/srv/web", args, mounts: [mount] });
    let mode = wire!(ServiceMode { mode: Mode::Replicated(Replicated { replicas: 1 }) });
    let labels = [(stack::NAMESPACE.to_owned(), "shop".to_owned())];
    wire!(ServiceSpec { name: "shop_db", container, mode, labels })
}

fn constrained(mut spec: v1::ServiceSpec, host: &str) -> v1::ServiceSpec {
    spec.placement.get_or_insert_default().constraints.push(format!("node.hostname=={host}"));
    spec
}

/// Deploys as a client of 0.4.0 on `host` does, and returns the warnings.
async fn former_up(node: &Node, mut spec: v1::ServiceSpec, host: &str) -> String {
    spec.labels.insert(stack::HOST.to_owned(), host.to_owned());
    let services = [constrained(spec, host)];
    let request = wire!(DeployStackRequest { services, schema_level: LEVEL_OF_0_4 });
    let changes = node.stacks().deploy(request).await.unwrap().into_inner().changes;
    changes.into_iter().flat_map(|change| change.notices).collect()
}

async fn up(node: &Node, spec: v1::ServiceSpec) {
    let request = wire!(DeployStackRequest {
        services: [v1::ServiceSpec { in_project: true, ..spec }],
        schema_level: level::LEVEL,
        host_node_id: node.id.to_string(),
    });
    node.stacks().deploy(request).await.unwrap();
}

async fn deployed(node: &Node) -> v1::ServiceSpec {
    let answer = node.services().get(wire!(GetServiceRequest { service: "shop_db" })).await;
    answer.unwrap().into_inner().service.unwrap().spec.unwrap()
}

async fn constraints(node: &Node) -> Vec<String> {
    deployed(node).await.placement.unwrap_or_default().constraints
}

#[derive(Clone, Copy, Debug)]
enum Rollback {
    Stack,
    Service,
}

async fn roll_back(node: &Node, what: Rollback) {
    match what {
        Rollback::Stack => {
            node.stacks().rollback(wire!(RollbackStackRequest { stack: "shop" })).await.unwrap();
        }
        Rollback::Service => {
            let request = wire!(RollbackServiceRequest { service: "shop_db" });
            node.services().rollback(request).await.unwrap();
        }
    }
}

#[tokio::test]
async fn rollback_keeps_a_moved_service_on_its_new_node() {
    for what in [Rollback::Stack, Rollback::Service] {
        let node = manager().await;
        let other = node.join("other", Role::Worker).await;
        upgrade(&node, &other).await;
        former_up(&node, database("v1"), &node.description.hostname).await;
        up(&node, constrained(database("v2"), "other")).await;
        // The scheduler does this when it gives that node a task.
        let before = node.manager().view().host_binding("shop_db").unwrap().clone();
        let binding = Some(HostBinding { node: other.id, hostname: "other".to_owned(), ..before });
        node.write(Command::BindHost { service: "shop_db".to_owned(), binding }).await;

        roll_back(&node, what).await;
        assert_eq!(deployed(&node).await.container.unwrap().args, ["v1"], "{what:?}");
        assert_eq!(constraints(&node).await, ["node.hostname==other"], "{what:?}");
    }
}

#[tokio::test]
async fn first_deployment_of_a_current_client_is_no_release_to_undo() {
    for what in [Rollback::Stack, Rollback::Service] {
        let node = manager().await;
        for release in ["v1", "v2"] {
            former_up(&node, database(release), &node.description.hostname).await;
        }
        up(&node, database("v2")).await;

        roll_back(&node, what).await;
        let spec = deployed(&node).await;
        assert!(spec.in_project, "{what:?}");
        assert_eq!(spec.container.unwrap().args, ["v1"], "{what:?}");
    }
}

#[tokio::test]
async fn former_client_is_told_that_its_node_is_not_used() {
    let node = manager().await;
    let own = &node.description.hostname;
    up(&node, database("v1")).await;
    node.stacks().remove(wire!(RemoveStackRequest { stack: "shop" })).await.unwrap();

    let warnings = former_up(&node, database("v1"), "other").await;
    assert!(warnings.contains(&format!("runs on {own}, not on other")), "{warnings}");
    assert_eq!(constraints(&node).await, [format!("node.hostname=={own}")]);
}

#[tokio::test]
async fn former_client_does_not_pin_a_service_that_may_run_anywhere() {
    let node = manager().await;
    let mut spec = database("v1");
    spec.labels.insert(stack::ANY_NODE.to_owned(), "true".to_owned());
    former_up(&node, spec, &node.description.hostname).await;
    assert_eq!(constraints(&node).await, [""; 0]);
}

#[tokio::test]
async fn former_client_keeps_the_mount_of_a_directory_inside_another() {
    let directory = |name: &str, path: &str, target: &str| {
        let volume_labels = [(stack::DIRECTORY.to_owned(), path.to_owned())];
        let mount = wire!(Mount { source: name, target, volume_labels });
        v1::Mount { r#type: "volume".to_owned(), ..mount }
    };
    let with = |mounts: &[v1::Mount]| {
        let mut spec = database("v1");
        spec.container.as_mut().unwrap().mounts.extend_from_slice(mounts);
        spec
    };
    let mounts = [
        directory("shop_data", "./data", "/data"),
        directory("shop_cache", "./data/cache", "/cache"),
        directory("shop_cache", "./data/cache", "/data/cache"),
    ];
    let node = manager().await;
    let own = &node.description.hostname;
    let has_inner = async || {
        let mounts = deployed(&node).await.container.unwrap().mounts;
        mounts.iter().any(|mount| mount.target == "/data/cache")
    };
    up(&node, with(&mounts)).await;

    let warnings = former_up(&node, with(&mounts[..2]), own).await;
    assert!(has_inner().await && warnings.contains("/data/cache"), "{warnings}");
    former_up(&node, with(&mounts[..1]), own).await;
    assert!(!has_inner().await, "the file no longer has the directory");
}
