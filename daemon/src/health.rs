//! gRPC health service. Services that depend on managers are serving while there is a leader.

use std::{future::pending, sync::Weak};

use tonic_health::{ServingStatus, server::HealthReporter};
use weft_proto::v1::{
    attachment_service_server, cluster_service_server, container_service_server,
    local_network_service_server, network_service_server, node_service_server,
    policy_service_server, secret_service_server, service_service_server, stack_service_server,
    task_container_service_server, task_service_server, watch_service_server,
};

use super::node::Node;

/// Stands for the server as a whole.
const ALL: &str = "";
/// Services that every node provides.
const OF_NODE: [&str; 4] = [
    attachment_service_server::SERVICE_NAME,
    cluster_service_server::SERVICE_NAME,
    container_service_server::SERVICE_NAME,
    local_network_service_server::SERVICE_NAME,
];
/// Services that depend on a manager.
const OF_CLUSTER: [&str; 9] = [
    network_service_server::SERVICE_NAME,
    node_service_server::SERVICE_NAME,
    secret_service_server::SERVICE_NAME,
    policy_service_server::SERVICE_NAME,
    service_service_server::SERVICE_NAME,
    stack_service_server::SERVICE_NAME,
    task_container_service_server::SERVICE_NAME,
    task_service_server::SERVICE_NAME,
    watch_service_server::SERVICE_NAME,
];

/// Updates the health of all services until the node is dropped.
pub(super) async fn report(node: Weak<Node>, reporter: HealthReporter) {
    for name in OF_NODE {
        reporter.set_service_status(name, ServingStatus::Serving).await;
    }
    loop {
        let Some(present) = node.upgrade() else { return };
        let (mut managers, mut joined) = (present.watch_managers(), present.watch_joined());
        let mut contact = present.worker().contact();
        let locked = present.is_locked();
        drop(present);
        let manager = managers.borrow_and_update().clone();
        let member = joined.borrow_and_update().is_some() || locked;
        let in_session = contact.borrow_and_update().manager.is_some();
        let mut leadership = manager.map(|manager| manager.store().leadership());
        let led = match &mut leadership {
            Some(leadership) => leadership.borrow_and_update().leader.is_some(),
            None => in_session,
        };
        // A node outside a cluster is healthy.
        let status =
            |serves| if serves { ServingStatus::Serving } else { ServingStatus::NotServing };
        reporter.set_service_status(ALL, status(led || !member)).await;
        for name in OF_CLUSTER {
            reporter.set_service_status(name, status(led && member)).await;
        }
        let elected = async {
            match &mut leadership {
                // `managers` changes when the manager stops.
                Some(leadership) => match leadership.changed().await {
                    Ok(()) => {}
                    Err(_) => pending().await,
                },
                None => pending().await,
            }
        };
        tokio::select! {
            () = elected => {}
            changed = managers.changed() => if changed.is_err() { return },
            changed = joined.changed() => if changed.is_err() { return },
            changed = contact.changed() => if changed.is_err() { return },
        }
    }
}
