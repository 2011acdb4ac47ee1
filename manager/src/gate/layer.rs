//! The tower layer, which takes each call through the steps of the gate.

mod authorize;
mod route;
mod standing;

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use futures::future::BoxFuture;
use http::{Request, Response};
use tokio::{sync::watch, time::Instant};
use tonic::{Status, body::Body};
use tower::{Layer, Service};
use weft_identity::LiveIdentity;
use weft_proto::convert::{environment::HideEnvironment, team::Limited};

use self::{authorize::sender_of, route::Own};
use super::{
    CallTarget, Caller, ClusterFactsSource, Credential, Holder, KnownManagers, Users,
    ending::{EndSignal, ending_response, first_of, with_end_signal},
    expected,
    person::{self, ACTOR, Call},
    reason::with_some_reason,
    rule_of, unlisted,
};
use crate::{
    audit::AuditLog,
    manager::{Manager, ManagerSlot},
    shared::Actor,
};

/// Callback that returns the identity with which a worker connects to managers.
pub type Identities = Arc<dyn Fn() -> Option<LiveIdentity> + Send + Sync>;

/// Authorizes and forwards calls. Must be in front of all routes of both listeners.
#[derive(Clone)]
pub struct AuthorizationLayer {
    slot: ManagerSlot,
    cluster_facts: ClusterFactsSource,
    identity: Option<Identities>,
    managers: Option<watch::Receiver<KnownManagers>>,
    audit: Option<Arc<AuditLog>>,
    started: Instant,
}

impl AuthorizationLayer {
    /// Creates a layer that looks up the manager in `slot` for each call.
    pub fn new(slot: ManagerSlot, cluster_facts: ClusterFactsSource) -> Self {
        Self {
            slot,
            cluster_facts,
            identity: None,
            managers: None,
            audit: None,
            started: Instant::now(),
        }
    }

    #[must_use]
    pub fn recording(mut self, audit: Arc<AuditLog>) -> Self {
        self.audit = Some(audit);
        self
    }

    /// Accepts the calls of managers to this node only from those in `managers`.
    #[must_use]
    pub fn obeying(mut self, managers: watch::Receiver<KnownManagers>) -> Self {
        self.managers = Some(managers);
        self
    }

    /// Lets a worker relay calls of its administrators to managers, where the rules allow it.
    #[must_use]
    pub fn asking_managers(mut self, identity: Identities) -> Self {
        self.identity = Some(identity);
        self
    }
}

impl<S> Layer<S> for AuthorizationLayer {
    type Service = AuthorizationService<S>;

    fn layer(&self, inner: S) -> AuthorizationService<S> {
        AuthorizationService { gate: self.clone(), inner }
    }
}

#[derive(Clone)]
pub struct AuthorizationService<S> {
    gate: AuthorizationLayer,
    inner: S,
}

impl<S> Service<Request<Body>> for AuthorizationService<S>
where
    S: Service<Request<Body>, Response = Response<Body>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Send,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        // Only the current service was polled for readiness, so it must take the call, not its
        // clone.
        let next = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, next);
        let gate = self.gate.clone();
        Box::pin(async move {
            let mut call = None;
            let response = match gate.pass(request, &mut call).await {
                Ok(Authorized { request, ending, actor }) => {
                    let mut response = ACTOR.scope(actor.clone(), inner.call(request)).await?;
                    if let Some(change) = actor.and_then(|actor| actor.access.load_full())
                        && let Some(manager) = gate.slot.load_full()
                    {
                        weft_proto::convert::access::attach(
                            response.headers_mut(),
                            &change,
                            manager.view().revision(),
                        );
                    }
                    ending_response(response, ending)
                }
                Err(response) => *response,
            };
            if let Some(call) = call {
                call.finish(
                    response.headers(),
                    gate.slot.load_full().map(|it| it.view()).as_deref(),
                );
            }
            Ok(with_some_reason(response))
        })
    }
}

struct Authorized {
    request: Request<Body>,
    ending: Option<EndSignal>,
    actor: Option<Arc<Actor>>,
}

/// The response to a call that no service of this node gets: a refusal, or another node's answer.
type Handled = Box<Response<Body>>;

fn answer(status: Status) -> Handled {
    Box::new(status.into_http())
}

impl AuthorizationLayer {
    async fn pass(
        &self,
        mut request: Request<Body>,
        call: &mut Option<Call>,
    ) -> Result<Authorized, Handled> {
        let Some(rule) = rule_of(request.uri().path()) else {
            return Err(answer(Status::unimplemented("unknown method")));
        };
        let manager = self.slot.load_full();
        let manager = manager.as_deref();
        expected::check(rule.path, request.headers(), || self.cluster(manager)).map_err(
            |status| {
                // A daemon that stops has let go of its cluster.
                let facts = (self.cluster_facts)();
                answer(if facts.stopping { facts.not_a_manager() } else { status })
            },
        )?;
        let mut sender = sender_of(&mut request, manager).map_err(answer)?;
        let person = person::name(&sender.origin, manager.map(Manager::view).as_deref());
        let is_user = matches!(
            sender.origin.credential,
            Credential::Certificate { holder: Holder::User, .. }
        );
        let is_on_task = is_user && matches!(rule.users, Users::OnTask(_) | Users::OnIds);
        let recorded = self
            .audit
            .clone()
            .zip(person.clone())
            .filter(|_| sender.forwarder.is_none() && !rule.only_looks());
        let is_read = is_on_task || recorded.is_some() && (is_user || rule.is_recorded());
        let subject = if is_read { person::subject(&mut request).await } else { String::new() };
        *call = recorded.map(|(log, user)| Call { log, user, rule, subject: subject.clone() });
        let demotion = self.check_manager(rule, &sender, manager).await.map_err(answer)?;
        let lapse = first_of(demotion, self.check_standing(rule, &sender).await.map_err(answer)?);
        if let Some(manager) = manager {
            unlisted::record(manager, &sender.origin.credential).await;
        }
        if is_user && sender.forwarder.is_none() && rule.place != CallTarget::Leader {
            let manager = manager.ok_or_else(|| answer((self.cluster_facts)().not_a_manager()))?;
            if let Some(grant) = self.by_state(rule, &sender, manager).map_err(answer)?.grant() {
                person::check_task(rule, grant, &manager.view(), &subject).map_err(answer)?;
                sender.origin.limited = true;
            }
        }
        let Own { caller, request } =
            self.route(rule, &sender, manager, lapse.as_ref(), request).await?;
        let (mut request, ending) =
            with_end_signal(rule, &sender.origin.credential, manager, lapse, request);
        if sender.origin.limited {
            request.extensions_mut().insert(Limited);
        }
        let permissions = person::permissions(request.headers()).map_err(answer)?;
        let batch = person::batch(request.headers()).map_err(answer)?;
        let actor = person.map(|name| {
            Arc::new(Actor { permissions, batch, ..Actor::new(name, caller.grant().cloned()) })
        });
        // These answers come from nodes, and not from the user's view of the state.
        let is_from_node = rule.path.ends_with("/Logs") || rule.path.contains("TaskContainer");
        if matches!(caller, Caller::Reader(_)) || caller.grant().is_some() && is_from_node {
            request.extensions_mut().insert(HideEnvironment);
        }
        // For the services of the worker, which do not know this crate's types.
        if let Some(node) = caller.node() {
            request.extensions_mut().insert(node);
        }
        request.extensions_mut().insert(sender.origin);
        request.extensions_mut().insert(caller);
        Ok(Authorized { request, ending, actor })
    }
}
