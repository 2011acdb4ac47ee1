//! Services that are deployed as a stack, and then as a project.

use weft_model::stack;
use weft_proto::{
    convert::level,
    v1::{
        self,
        service_mode::{Mode, Replicated},
    },
};

use crate::support::{Node, refused_for, wire};

#[tokio::test]
async fn client_before_the_previous_release_is_refused() {
    let node = Node::first().await;
    let request =
        wire!(DeployStackRequest { services: [database("v1")], schema_level: level::LEVEL - 2 });
    refused_for(node.stacks().deploy(request).await, tonic::Code::InvalidArgument, "is too old");
    assert_eq!(node.manager().view().services().count(), 0);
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

async fn deploy(node: &Node, spec: v1::ServiceSpec) {
    let request = wire!(DeployStackRequest { services: [spec], schema_level: level::LEVEL });
    node.stacks().deploy(request).await.unwrap();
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
async fn first_deployment_as_a_project_is_no_release_to_undo() {
    for what in [Rollback::Stack, Rollback::Service] {
        let node = Node::first().await;
        for release in ["v1", "v2"] {
            deploy(&node, database(release)).await;
        }
        up(&node, database("v2")).await;

        roll_back(&node, what).await;
        let spec = deployed(&node).await;
        assert!(spec.in_project, "{what:?}");
        assert_eq!(spec.container.unwrap().args, ["v1"], "{what:?}");
    }
}
