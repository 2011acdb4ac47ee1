//! Finds out whether this node is closed, and then opens the connections that the managers cannot.

mod vxlan;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::{
    sync::{mpsc, watch},
    task::{AbortHandle, JoinSet},
};
use tonic::Status;
use weft_identity::{Opening, channel};
use weft_model::{Backoff, object::closed_recheck, spec::Role};
use weft_proto::{
    v1::{
        ListenRequest, callback_service_client::CallbackServiceClient, listen_response::Response,
    },
    vital,
};
use weft_worker::{cluster::SessionStatus, network::desired::AssignmentIndex};

use crate::{
    membership::Closure,
    node::{Joined, Node},
};

/// Minimum and maximum delay before a lost line is opened again.
const BACK_OFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));
/// Maximum number of connections that are being opened for one manager.
const OPENING_MAX: usize = 64;

/// A manager, and whether it finds this node closed; `None` if it cannot be asked.
type Verdict = (SocketAddr, Option<bool>);

/// Keeps the node's [`Closure`] up to date, and its lines open, while it is a member.
pub async fn run(node: Weak<Node>, joined: Arc<Joined>) {
    let Some(mut session) = node.upgrade().map(|node| node.worker().session_status()) else {
        return;
    };
    // A clone of another node gets no session, and must not take that node's calls.
    if session.wait_for(|status| status.manager.is_some()).await.is_err() {
        return;
    }
    let (closed, watched) = watch::channel(joined.member().closure.closed);
    tokio::join!(keep_lines(&node, &joined, session, closed), vxlan::run(&node, &joined, watched));
}

async fn keep_lines(
    node: &Weak<Node>,
    joined: &Arc<Joined>,
    mut session: watch::Receiver<SessionStatus>,
    closed: watch::Sender<bool>,
) {
    let (sender, mut received) = mpsc::channel::<Verdict>(1);
    let mut lines = BTreeMap::<SocketAddr, AbortHandle>::new();
    let (mut tasks, mut verdicts) = (JoinSet::new(), BTreeMap::new());
    loop {
        let status = session.borrow_and_update().clone();
        // Managers must reach each other directly.
        let is_manager = status.role == Some(Role::Manager);
        let is_wanted = !(is_manager || status.removed || status.copy);
        let managers: BTreeSet<_> = status.managers.into_iter().filter(|_| is_wanted).collect();
        lines.iter().filter(|(at, _)| !managers.contains(at)).for_each(|(_, line)| line.abort());
        lines.retain(|manager, _| managers.contains(manager));
        verdicts.retain(|manager, _| managers.contains(manager));
        for manager in &managers {
            let line = || keep_line(node.clone(), Arc::clone(joined), *manager, sender.clone());
            lines
                .entry(*manager)
                .or_insert_with(|| tasks.spawn(vital::endless("callbacks", line())));
        }
        let found = if is_manager { Some(false) } else { is_closed(&verdicts, managers.len()) };
        let before = *closed.borrow();
        if let Some(found) = found.filter(|found| *found != before) {
            tracing::info!(closed = found, "managers have tried to connect to this node");
            save(node, joined, |it| Closure {
                closed: found,
                no_vxlan: false,
                was_open: found,
                ..it
            })
            .await;
            closed.send_replace(found);
        }
        tokio::select! {
            changed = session.changed() => if changed.is_err() {
                return;
            },
            Some((manager, verdict)) = received.recv() => {
                // A manager that is away has not changed its mind.
                let known: &mut Option<bool> = verdicts.entry(manager).or_default();
                *known = verdict.or(*known);
            }
            Some(_) = tasks.join_next() => {}
        }
    }
}

/// Returns whether one of `count` managers cannot connect to this node, once that is known.
fn is_closed(verdicts: &BTreeMap<SocketAddr, Option<bool>>, count: usize) -> Option<bool> {
    let closed = verdicts.values().copied().max().flatten()?;
    (closed || verdicts.len() == count).then_some(closed)
}

async fn save(node: &Weak<Node>, joined: &Arc<Joined>, change: impl FnOnce(Closure) -> Closure) {
    let Some(node) = node.upgrade() else { return };
    match node.update_member(joined, |member| member.closure = change(member.closure)) {
        Ok(()) => node.refresh_description(joined).await,
        Err(error) => tracing::warn!(%error, "failed to save whether this node is closed"),
    }
}

/// Returns the interval between tests of this node.
fn recheck(node: &Weak<Node>) -> Duration {
    let assignments = node.upgrade().map(|node| Arc::clone(&node.worker().assigned().borrow().1));
    let count = |it: Arc<_>| AssignmentIndex::new(&it).cluster.map(|it| it.members.len());
    closed_recheck(assignments.and_then(count).unwrap_or(0))
}

async fn keep_line(
    node: Weak<Node>,
    joined: Arc<Joined>,
    manager: SocketAddr,
    verdicts: mpsc::Sender<Verdict>,
) {
    let mut backoff = Backoff::new(BACK_OFF.0, BACK_OFF.1);
    let mut opening = JoinSet::new();
    loop {
        let pause = match listen(&joined, manager, &verdicts, &mut opening, &mut backoff).await {
            Ok(()) => recheck(&node),
            Err(status) => {
                tracing::debug!(%manager, error = status.message(), "no line to the manager");
                // The receiver outlives this task.
                let _ = verdicts.send((manager, None)).await;
                backoff.next_delay()
            }
        };
        tokio::time::sleep(pause.mul_f64(rand::random_range(0.5..1.0))).await;
    }
}

/// Answers the tickets of a manager, until that has connected to this node itself.
async fn listen(
    joined: &Arc<Joined>,
    manager: SocketAddr,
    verdicts: &mpsc::Sender<Verdict>,
    opening: &mut JoinSet<()>,
    backoff: &mut Backoff,
) -> Result<(), Status> {
    let mut client = CallbackServiceClient::new(channel(&joined.identity, &manager.into()));
    let mut messages = client.listen(ListenRequest {}).await?.into_inner();
    while let Some(message) = messages.message().await? {
        while opening.try_join_next().is_some() {}
        match message.response {
            Some(Response::Ticket(ticket)) if opening.len() < OPENING_MAX => {
                opening.spawn(call_back(Arc::clone(joined), manager, ticket));
            }
            Some(Response::Closed(closed)) => {
                backoff.reset();
                let _ = verdicts.send((manager, Some(closed))).await;
                if !closed {
                    return Ok(());
                }
            }
            Some(Response::Ticket(_)) | None => {}
        }
    }
    Err(Status::unavailable("the manager has closed the line"))
}

async fn call_back(joined: Arc<Joined>, manager: SocketAddr, ticket: String) {
    match Opening::Answer(ticket).send(&joined.identity, &manager.into()).await {
        Ok(pipe) => joined.accept(pipe, manager).await,
        Err(error) => tracing::debug!(%manager, %error, "failed to call the manager back"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_manager_closes_a_node_and_all_that_it_reaches_open_it() {
        let (open, closed) = (Some(false), Some(true));
        for (verdicts, wanted) in [
            (vec![], None),
            (vec![None, None], None),
            (vec![open], None),
            (vec![closed], closed),
            (vec![open, closed], closed),
            (vec![open, None], open),
        ] {
            let managers = (1..).map(|port| SocketAddr::from(([192, 0, 2, 1], port)));
            assert_eq!(is_closed(&managers.zip(verdicts).collect(), 2), wanted);
        }
    }
}
