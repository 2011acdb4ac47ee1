//! The fault API. The called manager answers from its own state and its
//! [board](crate::fault_board), and needs the leader only to [`store`] a new fault. [`sync`] has the
//! calls between nodes.

mod add;
mod parties;
mod quorum;
mod store;
mod sync;

use std::{sync::Arc, time::Duration};

use tonic::{Request, Response, Status};
use weft_model::{
    NodeId, Rejected, State,
    fault::{Fault, FaultId, REMOVED},
};
use weft_proto::{
    convert::{
        fault,
        status::{invalid, refused},
        value,
    },
    v1::{self, fault_service_server::FaultService},
};

use super::{Answer, Api, pages::page};
use crate::{
    fault_board::{End, Heard},
    shared::{Core, parse_request_id},
};

/// Longest wait for nodes to confirm a change.
const CONFIRMATION: Duration = Duration::from_secs(5);
/// Longest wait for the newest counters.
const REFRESH: Duration = Duration::from_millis(500);

#[tonic::async_trait]
impl FaultService for Api {
    async fn add(&self, request: Request<v1::AddFaultRequest>) -> Answer<v1::AddFaultResponse> {
        add::add(&self.manager()?, request.into_inner()).await.map(Response::new)
    }

    async fn list(
        &self,
        request: Request<v1::ListFaultsRequest>,
    ) -> Answer<v1::ListFaultsResponse> {
        let (core, request) = (&self.manager()?.core, request.into_inner());
        let state = core.store.view();
        let faults = present(core, &state);
        refresh(core, &faults).await;
        let place = |fault: &Fault| format!("{:016x}", fault.id.0);
        let asked = (request.page_size, request.page_token.as_str());
        let (faults, next_page_token) =
            page(faults.iter(), place, asked, |it| shown(core, &state, it))?;
        Ok(Response::new(v1::ListFaultsResponse { faults, next_page_token }))
    }

    async fn get(&self, request: Request<v1::GetFaultRequest>) -> Answer<v1::GetFaultResponse> {
        let core = &self.manager()?.core;
        let state = core.store.view();
        let found = find(core, &state, &request.get_ref().fault)?;
        refresh(core, std::slice::from_ref(&found)).await;
        Ok(Response::new(v1::GetFaultResponse { fault: Some(shown(core, &state, &found)) }))
    }

    async fn renew(
        &self,
        request: Request<v1::RenewFaultRequest>,
    ) -> Answer<v1::RenewFaultResponse> {
        let (core, request) = (&self.manager()?.core, request.into_inner());
        parse_request_id(&request.request_id)?;
        let duration = fault::duration_of(request.duration.as_ref()).map_err(|it| invalid(&it))?;
        let state = core.store.view();
        let found = find(core, &state, &request.fault)?;
        // After a restart this manager may have missed ends that the nodes have.
        let applied = core.faults.heard(found.id).into_values().map(|heard| heard.report.serial);
        let known = applied.chain(end_of(core, &state, found.id).map(|end| end.serial));
        let newest = known.filter(|serial| (1..REMOVED - 1).contains(serial)).max();
        let serial = newest.ok_or_else(|| Status::unavailable("the fault has not begun"))? + 1;
        sync::announce(core, vec![(found.id, End::after(serial, duration))], "").await;
        refresh(core, std::slice::from_ref(&found)).await;
        Ok(Response::new(v1::RenewFaultResponse { fault: Some(shown(core, &state, &found)) }))
    }

    async fn remove(
        &self,
        request: Request<v1::RemoveFaultRequest>,
    ) -> Answer<v1::RemoveFaultResponse> {
        let (core, request) = (&self.manager()?.core, request.into_inner());
        parse_request_id(&request.request_id)?;
        let state = core.store.view();
        let mut ids = core.faults.removed_by(&request.request_id);
        if ids.is_empty() && request.all {
            ids.extend(present(core, &state).iter().map(|fault| fault.id));
        } else if ids.is_empty() {
            ids.push(find(core, &state, &request.fault)?.id);
        }
        let warnings = end_now(core, &ids, &request.request_id).await;
        let removed = ids.iter().map(ToString::to_string).collect();
        Ok(Response::new(v1::RemoveFaultResponse { removed, warnings }))
    }
}

/// Ends faults, and returns a warning for each node that may still apply one.
async fn end_now(core: &Core, ids: &[FaultId], request: &str) -> Vec<String> {
    let (state, mut changes) = (core.store.view(), core.store.watch());
    sync::announce(core, ids.iter().map(|id| (*id, End::removed())).collect(), request).await;
    let applying = || {
        let heard = ids.iter().flat_map(|id| core.faults.heard(*id));
        heard.filter(|(_, heard)| heard.report.active && heard.report.serial != REMOVED)
    };
    core.faults.wait(CONFIRMATION, || applying().all(|(_, heard)| !heard.is_current)).await;
    // A manager that was cut off has a leader again when it sees the deletion.
    let deleted = changes.wait_for(|_| ids.iter().all(|id| core.store.view().fault(*id).is_none()));
    let _ = tokio::time::timeout(CONFIRMATION, deleted).await;
    let warning = |(node, heard): (NodeId, Heard)| {
        let (name, id) = (hostname(&state, node), FaultId(heard.report.fault));
        format!(
            "{name} has not confirmed the end of {id}, which ends there when its daemon answers or its time is up"
        )
    };
    applying().map(warning).collect()
}

fn end_of(core: &Core, state: &State, id: FaultId) -> Option<End> {
    core.faults.end(state, id, core.clock.now())
}

/// Returns the faults that have not ended.
fn present(core: &Core, state: &State) -> Vec<Arc<Fault>> {
    let lasts = |id| end_of(core, state, id).is_none_or(|end| !end.has_passed());
    state.faults().filter(|fault| lasts(fault.id)).cloned().collect()
}

fn find(core: &Core, state: &State, text: &str) -> Result<Arc<Fault>, Status> {
    let found = present(core, state).into_iter().find(|fault| text.parse() == Ok(fault.id));
    found.ok_or_else(|| not_found(text))
}

fn not_found(name: &str) -> Status {
    refused(&Rejected::NotFound { kind: "fault".to_owned(), name: name.to_owned() })
}

fn hostname(state: &State, node: NodeId) -> String {
    state.node(node).map_or_else(|| node.short(), |node| node.description.hostname.clone())
}

/// Lets the nodes of these faults report again.
async fn refresh(core: &Core, faults: &[Arc<Fault>]) {
    let round = core.faults.next_round();
    let heard = || faults.iter().flat_map(|fault| core.faults.heard(fault.id).into_values());
    core.faults.wait(REFRESH, || heard().all(|it| it.round >= round || !it.is_current)).await;
}

fn shown(core: &Core, state: &State, fault: &Fault) -> v1::Fault {
    let mut heard = core.faults.heard(fault.id);
    let node = |id: NodeId| {
        let heard = heard.remove(&id);
        let (active, error) = match &heard {
            Some(Heard { report, is_current: true, .. }) => (report.active, report.error.clone()),
            Some(_) | None => (false, "no answer".to_owned()),
        };
        let counters = heard.and_then(|heard| heard.report.counters);
        v1::FaultNode {
            node_id: id.to_string(),
            hostname: hostname(state, id),
            active,
            error,
            counters,
        }
    };
    let mut nodes: Vec<_> = state.nodes_of_fault(&fault.spec).into_iter().map(node).collect();
    nodes.sort_by(|a, b| a.hostname.cmp(&b.hostname));
    v1::Fault {
        time_left: end_of(core, state, fault.id).map(|end| value::duration(end.left())),
        counters: Some(core.faults.counters(fault.id)),
        nodes,
        ..fault::fault(state, fault)
    }
}
