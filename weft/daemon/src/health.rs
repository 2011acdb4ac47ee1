//! gRPC health service. Services that depend on managers are serving while there is a leader.

use std::{collections::BTreeMap, future::pending, sync::Weak};

use tonic_health::{ServingStatus, server::HealthReporter};
use weft_manager::gate::{CallTarget, RULES};

use super::node::Node;

/// Stands for the server as a whole.
const ALL: &str = "";

/// Returns the name of each service of Weft, and whether all its methods need a manager.
fn services() -> BTreeMap<&'static str, bool> {
    let mut services = BTreeMap::new();
    for rule in RULES {
        let name = rule.path.split('/').nth(1).filter(|name| name.starts_with("weft."));
        let Some(name) = name else { continue };
        let managed = matches!(rule.place, CallTarget::Manager | CallTarget::Leader);
        *services.entry(name).or_insert(true) &= managed;
    }
    services
}

/// Updates the health of all services until the node is dropped.
pub(super) async fn report(node: Weak<Node>, reporter: HealthReporter) {
    let services = services();
    loop {
        let Some(present) = node.upgrade() else { return };
        let (mut managers, mut joined) = (present.watch_managers(), present.watch_joined());
        let mut session_status = present.worker().session_status();
        let locked = present.is_locked();
        drop(present);
        let manager = managers.borrow_and_update().clone();
        let member = joined.borrow_and_update().is_some() || locked;
        let in_session = session_status.borrow_and_update().manager.is_some();
        let mut leadership = manager.map(|manager| manager.store().leadership());
        let led = match &mut leadership {
            Some(leadership) => leadership.borrow_and_update().leader.is_some(),
            None => in_session,
        };
        // A node outside a cluster is healthy.
        let status =
            |serves| if serves { ServingStatus::Serving } else { ServingStatus::NotServing };
        reporter.set_service_status(ALL, status(led || !member)).await;
        for (name, managed) in &services {
            reporter.set_service_status(name, status(!managed || (led && member))).await;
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
            changed = session_status.changed() => if changed.is_err() { return },
        }
    }
}
