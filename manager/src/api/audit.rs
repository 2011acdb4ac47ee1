//! `AuditService`, which workers serve too.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tonic::{Request, Response, Status};
use weft_model::{Node, team::Right};
use weft_proto::{
    convert::{port::short_list, value::time},
    v1::{self, audit_service_client::AuditServiceClient, audit_service_server::AuditService},
};

use super::{Answer, Api, origin_of};
use crate::{audit::AuditLog, gate::Credential};

const PATIENCE: Duration = Duration::from_secs(10);
const TAIL_MAX: u32 = 10_000;

pub struct AuditApi(pub Api, pub Arc<AuditLog>);

#[tonic::async_trait]
impl AuditService for AuditApi {
    async fn list(&self, request: Request<v1::AuditRequest>) -> Answer<v1::AuditResponse> {
        let (manager, mut request) = (self.0.manager()?, request.into_inner());
        request.tail = if request.tail == 0 { TAIL_MAX } else { request.tail.min(TAIL_MAX) };
        if let Some(grant) = manager.grant() {
            request.stacks = grant
                .stacks(Right::Read)
                .filter(|it| request.stacks.is_empty() || request.stacks.contains(it))
                .cloned()
                .collect();
            if request.stacks.is_empty() {
                return Ok(Response::new(v1::AuditResponse::default()));
            }
        }
        let call = |_: &Node, channel| {
            let request = request.clone();
            async {
                AuditServiceClient::new(channel)
                    .max_decoding_message_size(16 << 20)
                    .read(request)
                    .await
            }
        };
        let (answers, mut all) =
            (manager.core.ask_nodes(PATIENCE, |_| true, call).await, v1::AuditResponse::default());
        if !answers.missing.is_empty() {
            all.notices.push(format!(
                "the calls at {} are missing: no answer",
                short_list(&answers.missing)
            ));
        }
        // All managers have a change, and one that has replayed its log has it twice.
        let mut changes = BTreeSet::new();
        let mut removed = BTreeSet::new();
        for (node, answer) in answers.given {
            removed.extend(answer.removed_nodes);
            let node = &node.description.hostname;
            all.notices.extend(answer.notices.iter().map(|it| format!("node {node} {it}")));
            for mut it in answer.records.into_iter().rev() {
                if it.revision == 0
                    || changes.insert((
                        it.revision,
                        it.time.as_ref().map(time),
                        it.action.clone(),
                        it.object.clone(),
                    ))
                {
                    if it.user == "root" {
                        it.user = format!("root@{node}");
                    }
                    // It may quote the request of another user.
                    it.detail.retain(|_| !it.refused || manager.grant().is_none());
                    all.records.push(it);
                }
            }
        }
        if !removed.is_empty() {
            all.notices.push(format!(
                "the calls at {} are missing: removed from the cluster",
                short_list(&removed)
            ));
        }
        all.removed_nodes.extend(removed);
        if request.tail == TAIL_MAX && all.records.len() >= TAIL_MAX as usize {
            all.notices.push(format!(
                "only the last {TAIL_MAX} records are shown; select others with --user or --stack"
            ));
        }
        all.records.sort_by_key(|it| (it.time.as_ref().map(time), it.revision));
        all.records.drain(..all.records.len().saturating_sub(request.tail as usize));
        Ok(Response::new(all))
    }

    async fn read(&self, request: Request<v1::AuditRequest>) -> Answer<v1::AuditResponse> {
        let Credential::Certificate { cluster, .. } = origin_of(&request)?.credential.clone()
        else {
            return Err(Status::permission_denied("only a manager may read the record of a node"));
        };
        let log = Arc::clone(&self.1);
        let read =
            weft_proto::task::spawn_blocking(move || log.read(&cluster, request.get_ref())).await;
        read.map(Response::new).map_err(|error| Status::internal(error.to_string()))
    }
}
