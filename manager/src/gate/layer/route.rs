//! Sends a call to the node that answers it. Each place has its own way to authorize it first.

use std::sync::Arc;

use http::{HeaderMap, Request, Response};
use tonic::{Status, body::Body};
use weft_model::Node;

use super::{AuthorizationLayer, Handled, answer, authorize::Sender};
use crate::{
    gate::{
        CallTarget, Caller, ClusterFacts, Origin, Rule,
        ending::{EndSignal, ending_response, with_end_signal},
        facts::was_removed,
        forward::{Leader, forward, intermediary, leader, leadership_moving, to_node},
        relay,
    },
    manager::Manager,
    resolve,
};

/// Header that names the node for a call about one node's containers or networks.
const NODE: &str = "weft-node";
/// Name by which every node refers to itself.
const OWN: &str = "self";

/// An authorized call that this node answers.
pub(super) struct Own {
    pub caller: Caller,
    pub request: Request<Body>,
}

impl AuthorizationLayer {
    pub(super) async fn route(
        &self,
        rule: &'static Rule,
        sender: &Sender,
        manager: Option<&Manager>,
        lapse: Option<&EndSignal>,
        request: Request<Body>,
    ) -> Result<Own, Handled> {
        match (rule.place, manager) {
            (CallTarget::Leader, Some(manager)) => {
                self.route_to_leader(rule, sender, manager, request).await
            }
            (CallTarget::Named, Some(manager)) => {
                self.route_by_name(rule, sender, manager, lapse, request).await
            }
            (CallTarget::Manager | CallTarget::Node, Some(manager)) => {
                let caller = self.by_own_manager(rule, sender, manager).map_err(answer)?;
                Ok(Own { caller, request })
            }
            (_, None) => self.route_on_worker(rule, sender, request).await,
        }
    }

    async fn route_to_leader(
        &self,
        rule: &Rule,
        sender: &Sender,
        manager: &Manager,
        request: Request<Body>,
    ) -> Result<Own, Handled> {
        self.by_certificate(rule, sender, Some(manager)).map_err(answer)?;
        let Sender { origin, forwarder } = sender;
        let (to, detour) = match leader(&manager.core).await {
            Ok(Leader::Own) => (None, false),
            Ok(Leader::Other(_)) if forwarder.is_some() && !origin.detour => {
                return Err(answer(leadership_moving()));
            }
            Ok(Leader::Other(leader)) => (Some(leader), false),
            Err(status) if forwarder.is_some() => return Err(answer(status)),
            // Its own store still lists it, and would blame the others.
            Err(_) if (self.cluster_facts)().removed => return Err(answer(was_removed())),
            Err(status) => match intermediary(&manager.core) {
                Some(peer) => (Some(peer), true),
                None => return Err(answer(status)),
            },
        };
        if let Some(peer) = to {
            let origin = Origin { detour, ..origin.clone() };
            return Err(Box::new(forward(&manager.core, peer, request, &origin).await));
        }
        let caller = self.by_leader(rule, sender, manager).await.map_err(answer)?;
        Ok(Own { caller, request })
    }

    async fn route_by_name(
        &self,
        rule: &'static Rule,
        sender: &Sender,
        manager: &Manager,
        lapse: Option<&EndSignal>,
        mut request: Request<Body>,
    ) -> Result<Own, Handled> {
        let caller = self.by_state(rule, sender, manager).map_err(answer)?;
        let name = take_node_header(request.headers_mut()).filter(|_| sender.forwarder.is_none());
        let node = name.map(|name| named(manager, &name)).transpose().map_err(answer)?;
        if let Some(node) = node.filter(|node| node.id != manager.node()) {
            let (request, ending) = with_end_signal(
                rule,
                &sender.origin.credential,
                Some(manager),
                lapse.cloned(),
                request,
            );
            let response = to_node(&manager.core, &node, request, &sender.origin).await;
            return Err(Box::new(ending_response(response, ending)));
        }
        Ok(Own { caller, request })
    }

    async fn route_on_worker(
        &self,
        rule: &Rule,
        sender: &Sender,
        mut request: Request<Body>,
    ) -> Result<Own, Handled> {
        let caller = self.by_certificate(rule, sender, None).map_err(answer)?;
        let other = take_node_header(request.headers_mut()).is_some_and(|name| name != OWN);
        let here = match rule.place {
            CallTarget::Node => true,
            CallTarget::Named => sender.forwarder.is_some() || (caller == Caller::Local && !other),
            CallTarget::Manager | CallTarget::Leader => false,
        };
        if !here {
            return Err(Box::new(self.relay_or_refuse(rule, &caller, request).await));
        }
        Ok(Own { caller, request })
    }

    /// Answers a call that needs a manager on a worker: relays it to a manager, or names the
    /// managers.
    async fn relay_or_refuse(
        &self,
        rule: &Rule,
        caller: &Caller,
        request: Request<Body>,
    ) -> Response<Body> {
        let ClusterFacts { managers, .. } = (self.cluster_facts)();
        let method = rule.from_worker.filter(|_| *caller == Caller::Local && !managers.is_empty());
        let identity = self.identity.as_ref().and_then(|identity| identity());
        match (method, identity) {
            (Some(method), Some(identity)) => {
                relay::ask(&identity, &managers, method, request).await
            }
            (None, _) | (_, None) => (self.cluster_facts)().not_a_manager().into_http(),
        }
    }
}

/// Removes and returns the header that names a node.
fn take_node_header(headers: &mut HeaderMap) -> Option<String> {
    let name = headers.remove(NODE)?;
    Some(String::from_utf8_lossy(name.as_bytes()).into_owned())
}

/// Finds a node by name in this manager's state, so that containers can be reached without a
/// leader.
fn named(manager: &Manager, name: &str) -> Result<Arc<Node>, Status> {
    resolve::node(&manager.view(), name, Some(manager.node()))
}
