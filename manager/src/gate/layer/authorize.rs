//! Finds out who has sent a call, and whether they may.

use http::Request;
use tonic::{Status, body::Body};
use weft_identity::ConnectionInfo;
use weft_model::State;

use super::AuthorizationLayer;
use crate::{
    gate::{
        CallTarget, Caller, Credential, Holder, Origin, Rule, admit,
        caller::{Denied, judge},
        ending::EndSignal,
        forward::{parse_origin, take_origin},
        managers,
        rules::{FOLLOW, RAFT_CALL, REFLECT},
    },
    manager::Manager,
};

/// The sender of a request, not yet authorized.
pub(super) struct Sender {
    pub origin: Origin,
    /// The manager that forwarded the request.
    pub forwarder: Option<Credential>,
}

/// Returns the sender of a request. The origin header is used only if the connection has a
/// manager's certificate.
pub(super) fn sender_of(
    request: &mut Request<Body>,
    manager: Option<&Manager>,
) -> Result<Sender, Status> {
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

impl AuthorizationLayer {
    /// Checks that a manager that calls this node still is one, and returns the signal for the end
    /// of that. The state of this node's own manager may be as old as the caller's.
    pub(super) async fn check_manager(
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
            CallTarget::Node if rule.path == REFLECT => Ok(None),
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

    /// Authorizes a call that this manager answers, whoever leads.
    pub(super) fn by_own_manager(
        &self,
        rule: &Rule,
        sender: &Sender,
        manager: &Manager,
    ) -> Result<Caller, Status> {
        match self.by_state(rule, sender, manager) {
            // The state of the past may not have the leader that sends the rest of the log.
            // A demoted manager may be needed for the majority that removes its vote.
            Err(_)
                if rule.path == RAFT_CALL
                    && (is_replaying(manager)
                        || has_vote(manager, sender)
                        || self.is_assigned(sender)) =>
            {
                self.by_certificate(rule, sender, Some(manager))
            }
            judged => judged,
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
    pub(super) fn by_certificate(
        &self,
        rule: &Rule,
        sender: &Sender,
        manager: Option<&Manager>,
    ) -> Result<Caller, Status> {
        self.judge(rule, sender, manager, None)
    }

    pub(super) fn by_state(
        &self,
        rule: &Rule,
        sender: &Sender,
        manager: &Manager,
    ) -> Result<Caller, Status> {
        self.judge(rule, sender, Some(manager), Some(&manager.view()))
    }

    /// Authorizes on the leader. A new leader may not have applied everything yet, and must not
    /// refuse a member for that reason.
    pub(super) async fn by_leader(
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

    /// Refuses a connection whose certificate was signed by a root that was replaced since.
    pub(super) fn check_root(&self, credential: &Credential) -> Result<(), Denied> {
        let Credential::Certificate { holder, name, root, .. } = credential else { return Ok(()) };
        let identity = self.identity.as_ref().and_then(|identity| identity());
        match identity.is_some_and(|live| live.is_former_root(root)) {
            true => Err(Denied::FormerRoot { holder: *holder, name: name.clone() }),
            false => Ok(()),
        }
    }

    pub(super) fn cluster(&self, manager: Option<&Manager>) -> Option<String> {
        manager
            .map(|manager| manager.cluster().to_string())
            .or_else(|| (self.cluster_facts)().cluster)
    }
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
