//! Reports the faults to every manager, and fetches their ends, on connections that faults let pass.
//! Without a fault there is no such connection.

use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::{join_all, select_ok};
use tokio::time::{sleep, timeout};
use weft_identity::{LiveIdentity, spared_channel};
use weft_model::fault::{FaultId, REMOVED};
use weft_proto::{
    convert::fault::time_left,
    v1::{self, fault_sync_service_client::FaultSyncServiceClient},
};

use super::{Contacts, Faults, LocalFault};

/// Timeout of a call, which a manager answers within a second.
const CALL: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(500);
/// Longest time for which faults hold up the start of a task.
const COVER_WAIT: Duration = Duration::from_secs(3);

impl Faults {
    pub async fn run(self: Arc<Self>) {
        let mut contacts = self.contacts.subscribe();
        loop {
            let Contacts { identity, managers } = contacts.borrow_and_update().clone();
            let asking = identity.iter().flat_map(|own| managers.iter().map(move |at| (own, *at)));
            let asking =
                Vec::from_iter(asking.map(|(own, manager)| self.keep_asking(own, manager)));
            tokio::select! {
                _ = join_all(asking), if identity.is_some() && !managers.is_empty() => {}
                _ = contacts.changed() => {}
            }
        }
    }

    /// Waits until the faults are in force for a task whose sandbox is configured: on this node, and
    /// on the others, which must know its addresses before it sends.
    pub async fn cover_new_task(&self) {
        let mut faults = self.faults.subscribe();
        let Contacts { identity, managers } = self.contacts.borrow().clone();
        let Some(identity) =
            identity.filter(|_| !faults.borrow().is_empty() && !managers.is_empty())
        else {
            return;
        };
        let request = v1::AwaitAppliedRequest { revision: *self.revision.borrow() };
        let elsewhere = select_ok(Vec::from_iter(managers.iter().map(|manager| {
            let mut client = FaultSyncServiceClient::new(spared_channel(&identity, *manager));
            Box::pin(async move { client.await_applied(request).await })
        })));
        let covered = async {
            let _ = elsewhere.await;
            let _ = faults.wait_for(|all| all.iter().all(|fault| fault.serial > 0)).await;
        };
        if timeout(COVER_WAIT, covered).await.is_err() {
            tracing::warn!("a task starts before all nodes have confirmed its faults");
        }
    }

    async fn keep_asking(&self, identity: &LiveIdentity, manager: SocketAddr) {
        let mut faults = self.faults.subscribe();
        while faults.wait_for(|all| !all.is_empty()).await.is_ok() {
            self.ask(identity, manager).await;
        }
    }

    /// Asks one manager again and again, until it was told that no fault is left.
    async fn ask(&self, identity: &LiveIdentity, manager: SocketAddr) {
        let mut client = FaultSyncServiceClient::new(spared_channel(identity, manager));
        let (mut faults, mut answer) = (self.faults.subscribe(), v1::SyncFaultsResponse::default());
        loop {
            let (ends, now) = (std::mem::take(&mut answer.ends), Instant::now());
            let applied = self.change(move |applier| {
                for end in &ends {
                    applier.set_end(FaultId(end.fault), end.serial, now + time_left(end));
                }
            });
            let (reported, reports): (Vec<_>, Vec<_>) =
                applied.await.into_iter().map(report).unzip();
            let call =
                timeout(CALL, client.sync(v1::SyncFaultsRequest { reports, round: answer.round }));
            let changed = async { faults.wait_for(|all| *all != reported).await.is_ok() };
            let answered = tokio::select! {
                answered = call => answered.ok().and_then(Result::ok),
                _ = changed => continue,
            };
            match answered {
                _ if reported.is_empty() => return,
                Some(answered) => answer = answered.into_inner(),
                None => sleep(PAUSE).await,
            }
        }
    }
}

fn report((fault, counters): (LocalFault, v1::FaultCounters)) -> (LocalFault, v1::FaultReport) {
    let report = v1::FaultReport {
        fault: fault.id.0,
        serial: fault.serial,
        active: fault.error.is_empty() && !fault.time_left().is_zero(),
        error: if fault.serial == REMOVED {
            "removed there with --local".to_owned()
        } else {
            fault.error.clone()
        },
        counters: Some(counters),
    };
    (fault, report)
}
