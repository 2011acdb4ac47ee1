//! The authorization layer.

use std::{
    collections::BTreeSet,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, select},
};
use http::{HeaderMap, Request, Response};
use tokio::{sync::watch, time::Instant};
use tonic::{Code, Status, body::Body};
use tower::{Layer, Service};
use weft_identity::{ConnectionInfo, LiveIdentity};
use weft_model::{Node, State};
use weft_proto::convert::{
    details,
    environment::HideEnvironment,
    status::{self, RETRY, hinted, with_place},
    team::Limited,
};

use super::{
    CallTarget, Caller, Credential, Holder, KnownManagers, Origin, Rule, Shape, Users, admit,
    caller::{Denied, judge},
    ending::{EndSignal, end_signal, ending_request, ending_response},
    forward::{
        Leader, forward, intermediary, leader, leadership_moving, parse_origin, take_origin,
        to_node,
    },
    managers,
    person::{self, ACTOR, Call},
    relay, rule_of,
    rules::FOLLOW,
    unlisted,
};
use crate::{
    audit::AuditLog,
    manager::{Manager, ManagerSlot},
    resolve,
    shared::Actor,
};

/// Header that names the node for a call about one node's containers or networks.
const NODE: &str = "weft-node";
/// Name by which every node refers to itself.
const OWN: &str = "self";

/// Facts about the cluster that a node knows without a manager.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterFacts {
    /// Cluster ID, if the node belongs to one.
    pub cluster: Option<String>,
    /// Addresses of the known managers, as `HOST:PORT`.
    pub managers: Vec<String>,
    /// Whether the daemon is stopping. The node may still be a member, but answers no calls.
    pub stopping: bool,
    /// Serial numbers of revoked client certificates.
    pub revoked: BTreeSet<String>,
    /// Whether this node is a manager whose files are locked.
    pub locked: bool,
    /// Whether the node has had no session for longer than an election or a restart takes.
    pub adrift: bool,
    /// Whether the managers have told this node that it was removed.
    pub removed: bool,
}

/// Time after its start in which a node gets its first assignments, if the cluster has a leader.
const FIRST_SESSION: Duration = Duration::from_secs(10);

pub type ClusterFactsSource = Arc<dyn Fn() -> ClusterFacts + Send + Sync>;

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
            let response = match gate.authorize(request, &mut call).await {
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

/// The sender of a request, not yet authorized.
struct Sender {
    origin: Origin,
    /// The manager that forwarded the request.
    forwarder: Option<Credential>,
}

impl AuthorizationLayer {
    async fn authorize(
        &self,
        mut request: Request<Body>,
        call: &mut Option<Call>,
    ) -> Result<Authorized, Box<Response<Body>>> {
        let answer = |status: Status| Box::new(status.into_http());
        let Some(rule) = rule_of(request.uri().path()) else {
            return Err(answer(Status::unimplemented("unknown method")));
        };
        let manager = self.slot.load_full();
        let manager = manager.as_deref();
        super::expected::check(rule.path, request.headers(), || self.cluster(manager)).map_err(
            |status| {
                // A daemon that stops has let go of its cluster.
                answer(if (self.cluster_facts)().stopping { self.not_a_manager() } else { status })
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
        self.check_revocation(rule, &sender).await.map_err(answer)?;
        if let Some(manager) = manager {
            unlisted::record(manager, &sender.origin.credential).await;
        }
        if is_user && sender.forwarder.is_none() && rule.place != CallTarget::Leader {
            let manager = manager.ok_or_else(|| answer(self.not_a_manager()))?;
            // Without a leader, the state may lack the removal of the user.
            leader(&manager.core).await.map_err(answer)?;
            if let Some(grant) = self.by_state(rule, &sender, manager).map_err(answer)?.grant() {
                person::check_task(rule, grant, &manager.view(), &subject).map_err(answer)?;
                sender.origin.limited = true;
            }
        }
        let caller = match (rule.place, manager) {
            (CallTarget::Leader, Some(manager)) => {
                self.by_certificate(rule, &sender, Some(manager)).map_err(answer)?;
                let Sender { origin, forwarder } = &sender;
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
                self.by_leader(rule, &sender, manager).await.map_err(answer)?
            }
            (CallTarget::Named, Some(manager)) => {
                let caller = self.by_state(rule, &sender, manager).map_err(answer)?;
                let name =
                    take_node_header(request.headers_mut()).filter(|_| sender.forwarder.is_none());
                let node = name.map(|name| named(manager, &name)).transpose().map_err(answer)?;
                if let Some(node) = node.filter(|node| node.id != manager.node()) {
                    let (request, ending) =
                        with_end_signal(rule, &sender, Some(manager), demotion, request);
                    let response = to_node(&manager.core, &node, request, &sender.origin).await;
                    return Err(Box::new(ending_response(response, ending)));
                }
                caller
            }
            (CallTarget::Manager | CallTarget::Node, Some(manager)) => {
                match self.by_state(rule, &sender, manager) {
                    // The state of the past may not have the leader that sends the rest of the log.
                    // A demoted manager may be needed for the majority that removes its vote.
                    Err(_)
                        if rule.path == super::rules::RAFT_CALL
                            && (is_replaying(manager)
                                || has_vote(manager, &sender)
                                || self.is_assigned(&sender)) =>
                    {
                        self.by_certificate(rule, &sender, Some(manager))
                    }
                    judged => judged,
                }
                .map_err(answer)?
            }
            (_, None) => {
                let caller = self.by_certificate(rule, &sender, None).map_err(answer)?;
                let other = take_node_header(request.headers_mut()).is_some_and(|name| name != OWN);
                let here = match rule.place {
                    CallTarget::Node => true,
                    CallTarget::Named => {
                        sender.forwarder.is_some() || (caller == Caller::Local && !other)
                    }
                    CallTarget::Manager | CallTarget::Leader => false,
                };
                if !here {
                    return Err(Box::new(self.relay_or_refuse(rule, &caller, request).await));
                }
                caller
            }
        };
        let (mut request, ending) = with_end_signal(rule, &sender, manager, demotion, request);
        if sender.origin.limited {
            request.extensions_mut().insert(Limited);
        }
        let actor = person.map(|name| Arc::new(Actor::new(name, caller.grant().cloned())));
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

    /// Refuses a client certificate that was revoked while this node was off. Without a leader it passes
    /// after a while, because its holder may need this node to repair the cluster.
    async fn check_revocation(&self, rule: &Rule, sender: &Sender) -> Result<(), Status> {
        let Credential::Certificate {
            holder: Holder::Client | Holder::Reader, name, serial, ..
        } = &sender.origin.credential
        else {
            return Ok(());
        };
        let is_judged_here = sender.forwarder.is_none() && rule.place != CallTarget::Leader;
        let Some(mut known) = self.managers.clone().filter(|_| is_judged_here) else {
            return Ok(());
        };
        let confirmed = known.wait_for(|managers| managers.confirmed);
        let _ = tokio::time::timeout_at(self.started + FIRST_SESSION, confirmed).await;
        // The assignments may be newer than the state of this node's manager.
        match (self.cluster_facts)().revoked.contains(serial) {
            true => Err(Denied::Revoked { name: name.clone(), serial: serial.clone() }.into()),
            false => Ok(()),
        }
    }

    /// Checks that a manager that calls this node still is one, and returns the signal for the end
    /// of that. The state of this node's own manager may be as old as the caller's.
    async fn check_manager(
        &self,
        rule: &Rule,
        sender: &Sender,
        own: Option<&Manager>,
    ) -> Result<Option<EndSignal>, Status> {
        let peer = sender.forwarder.as_ref().unwrap_or(&sender.origin.credential).manager();
        let peer = peer.filter(|peer| Some(*peer) != own.map(Manager::node));
        let (Some(peer), Some(known)) = (peer, &self.managers) else { return Ok(None) };
        match rule.place {
            CallTarget::Manager | CallTarget::Leader => Ok(None),
            // Workers may call it, too, and a manager whose address has changed has no other way.
            CallTarget::Node if rule.path == super::rules::REFLECT => Ok(None),
            // A node that has lost its managers must be able to learn of new ones.
            CallTarget::Node if rule.path == FOLLOW => {
                let is_listed = known.borrow().lists(peer);
                match own.is_some() || is_listed || (self.cluster_facts)().adrift {
                    true => Ok(None),
                    false => Err(Denied::NotManager { node: peer.to_string() }.into()),
                }
            }
            CallTarget::Node | CallTarget::Named => {
                managers::check(known.clone(), peer).await.map(Some)
            }
        }
    }

    /// Returns whether this node's assignments name the sender as a manager. The date of a
    /// certificate may not show a promotion that the state lacks: it is in whole seconds.
    fn is_assigned(&self, sender: &Sender) -> bool {
        let both = self.managers.as_ref().zip(sender.origin.credential.manager());
        both.is_some_and(|(known, peer)| known.borrow().names(peer))
    }

    /// Authorizes by the certificate alone: on workers, and on a follower, before it forwards the
    /// call to the leader, whose state is newer.
    fn by_certificate(
        &self,
        rule: &Rule,
        sender: &Sender,
        manager: Option<&Manager>,
    ) -> Result<Caller, Status> {
        self.judge(rule, sender, manager, None)
    }

    fn by_state(&self, rule: &Rule, sender: &Sender, manager: &Manager) -> Result<Caller, Status> {
        self.judge(rule, sender, Some(manager), Some(&manager.view()))
    }

    /// Authorizes on the leader. A new leader may not have applied everything yet, and must not
    /// refuse a member for that reason.
    async fn by_leader(
        &self,
        rule: &Rule,
        sender: &Sender,
        manager: &Manager,
    ) -> Result<Caller, Status> {
        // No state is newer than the leader's. A certificate that seems so is from a wrong clock,
        // or from the time that a restore has dropped.
        let sender = &Sender {
            origin: Origin { credential: sender.origin.credential.undated(), ..sender.origin },
            forwarder: sender.forwarder.as_ref().map(Credential::undated),
        };
        if let Ok(caller) = self.by_state(rule, sender, manager) {
            return Ok(caller);
        }
        let state = manager.current().await?;
        self.judge(rule, sender, Some(manager), Some(&state))
    }

    fn judge(
        &self,
        rule: &Rule,
        sender: &Sender,
        manager: Option<&Manager>,
        state: Option<&State>,
    ) -> Result<Caller, Status> {
        let cluster = self.cluster(manager);
        if manager.is_none()
            && sender.forwarder.is_none()
            && let Credential::Certificate { name, serial, .. } = &sender.origin.credential
            && (self.cluster_facts)().revoked.contains(serial)
        {
            return Err(Denied::Revoked { name: name.clone(), serial: serial.clone() }.into());
        }
        if let Some(forwarder) = &sender.forwarder {
            self.check_root(forwarder)?;
            let origin = &sender.origin.credential;
            let is_own = *origin == Credential::Local || origin.manager() == forwarder.manager();
            let was_manager = forwarder.manager().is_some();
            let forwarder = judge(forwarder, cluster.as_deref(), state).map_err(|denied| {
                match denied {
                    // Another node would take this for its own removal, and stop its tasks.
                    Denied::NotMember { node } if !is_own => Denied::NotManager { node },
                    other => other,
                }
            })?;
            // The caller has done nothing wrong, and should turn to another manager.
            if was_manager && matches!(forwarder, Caller::Worker(_)) {
                return Err(Status::unavailable("this node is no longer a manager"));
            }
            if !matches!(forwarder, Caller::Manager(_)) {
                return Err(Status::permission_denied("only a manager can forward calls"));
            }
        }
        // The leader checks whether such a node is still a member.
        let is_former = matches!(sender.origin.credential, Credential::Former { .. });
        if is_former && rule.place == CallTarget::Leader && manager.is_some() && state.is_none() {
            return Ok(Caller::Anonymous);
        }
        self.check_root(&sender.origin.credential)?;
        Ok(admit(rule, &sender.origin.credential, cluster.as_deref(), state)?)
    }

    /// Refuses new calls over a connection whose certificate was signed by a root that was replaced
    /// since. Open streams continue.
    fn check_root(&self, credential: &Credential) -> Result<(), Denied> {
        let Credential::Certificate { holder, name, root, .. } = credential else { return Ok(()) };
        let identity = self.identity.as_ref().and_then(|identity| identity());
        match identity.is_some_and(|live| live.is_former_root(root)) {
            true => Err(Denied::FormerRoot { holder: *holder, name: name.clone() }),
            false => Ok(()),
        }
    }

    fn cluster(&self, manager: Option<&Manager>) -> Option<String> {
        manager
            .map(|manager| manager.cluster().to_string())
            .or_else(|| (self.cluster_facts)().cluster)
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
            (None, _) | (_, None) => self.not_a_manager().into_http(),
        }
    }

    fn not_a_manager(&self) -> Status {
        let ClusterFacts { cluster, managers, stopping, locked, .. } = (self.cluster_facts)();
        if stopping {
            return hinted(Code::Unavailable, "the daemon is stopping", Some(RETRY));
        }
        if locked {
            return status::locked();
        }
        let worker = |hint: &str| status::needs_manager(Code::FailedPrecondition, Some(hint));
        let status = match (cluster, managers.is_empty()) {
            (None, _) => status::no_cluster(
                "create a cluster with weft cluster init, or join one with weft cluster join",
            ),
            (Some(_), true) => worker("ask a manager of the cluster"),
            (Some(_), false) => {
                worker(&format!("ask one of the managers: {}", managers.join(", ")))
            }
        };
        match managers.first() {
            Some(address) => with_place(status, &format!("a manager ({address})")),
            None => status,
        }
    }
}

fn was_removed() -> Status {
    let hint =
        "this node was removed: ask a manager of the cluster, or run weft cluster leave --force";
    status::needs_manager(Code::FailedPrecondition, Some(hint))
}

/// Wraps the request if it is a stream that must end when the caller loses its permission.
fn with_end_signal(
    rule: &'static Rule,
    sender: &Sender,
    manager: Option<&Manager>,
    demotion: Option<EndSignal>,
    request: Request<Body>,
) -> (Request<Body>, Option<EndSignal>) {
    let credential = sender.origin.credential.clone();
    // An administrator's access to the node's own containers does not depend on the state.
    let of_cluster = matches!(credential, Credential::Certificate { .. });
    let of_node = matches!(rule.place, CallTarget::Node | CallTarget::Named);
    let by_state = manager
        .filter(|_| rule.shape == Shape::Stream && (!of_node || of_cluster))
        .map(|manager| end_signal(Arc::clone(&manager.core), credential, rule));
    let end_signal = match (by_state, demotion.filter(|_| rule.shape == Shape::Stream)) {
        (Some(one), Some(other)) => {
            select(one, other).map(|first| first.factor_first().0).boxed().shared()
        }
        (Some(signal), None) | (None, Some(signal)) => signal,
        (None, None) => return (request, None),
    };
    let of_request = end_signal.clone();
    (request.map(|body| ending_request(body, of_request)), Some(end_signal))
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

/// Adds the reason for its code to an error without details, and shortens its message to what a
/// header can take.
fn with_some_reason(mut response: Response<Body>) -> Response<Body> {
    let status = Status::from_header_map(response.headers());
    let bare = |status: &Status| status.code() != Code::Ok && status.details().is_empty();
    if let Some(status) = status.filter(bare) {
        // Libraries refuse details whose copy of the message differs.
        let explained = details::with_default_reason(hinted(status.code(), status.message(), None));
        let explained = explained.into_http::<Body>();
        for header in [details::HEADER, "grpc-message"] {
            if let Some(value) = explained.headers().get(header) {
                response.headers_mut().insert(header, value.clone());
            }
        }
    }
    response
}

/// Returns the sender of a request. The origin header is used only if the connection has a
/// manager's certificate.
fn sender_of(request: &mut Request<Body>, manager: Option<&Manager>) -> Result<Sender, Status> {
    let credential = Credential::of(request.extensions());
    let note = take_origin(request.headers_mut());
    let of_manager = matches!(credential, Credential::Certificate { holder: Holder::Manager, .. });
    if let Some(note) = note.filter(|_| of_manager) {
        return Ok(Sender { origin: parse_origin(&note)?, forwarder: Some(credential) });
    }
    let source = request.extensions().get::<ConnectionInfo>().map(|info| info.remote.ip());
    let asked = manager.map(Manager::node);
    let origin = Origin { credential, source, asked, detour: false, limited: false };
    Ok(Sender { origin, forwarder: None })
}

/// Returns whether the sender is a voter in this manager's log, whatever its role in the state.
fn has_vote(manager: &Manager, sender: &Sender) -> bool {
    let state = manager.view();
    let node = sender.origin.credential.manager().and_then(|id| state.node(id));
    node.is_some_and(|node| manager.store().voters().iter().any(|it| it.number == node.number))
}

/// Returns whether a new store has yet to receive the entry that added it.
fn is_replaying(manager: &Manager) -> bool {
    let status = manager.store().status();
    let mut members = status.voters.iter().chain(&status.learners);
    !members.any(|member| member.incarnation == status.boot.incarnation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_details_repeat_the_message() {
        let explained = with_some_reason(Status::unavailable("no way through").into_http());
        let status = Status::from_header_map(explained.headers()).expect("an error");
        assert_eq!(details::info(&status).reason, "UNAVAILABLE");
        assert_eq!(status.message(), "no way through");
        assert!(String::from_utf8_lossy(status.details()).contains("no way through"));
    }
}
