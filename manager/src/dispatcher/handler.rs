//! A single session.

use std::{
    net::{IpAddr, Ipv6Addr},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::mpsc::{self, error::TryRecvError},
    time::{Instant, sleep, sleep_until, timeout},
};
use weft_model::{
    Assignments, Change, Command, Node, NodeId, State, TunnelReport,
    command::TaskReport,
    object::{NodeDescription, NodeState},
    spec::Role,
};
use weft_proto::convert::session::{AssignmentsUpdate, Reports};

use super::{
    FromWorker, Hello, SessionEnd, Sessions, Start, ToWorker, Welcome, changes::Groups, pace::Pace,
    sessions::Registered, specs::Specs,
};
use crate::{
    admit::{Consent, admit_each},
    clock::Clock,
    config::ManagerTimings,
    dispatcher::StateStore,
    store::ProposeError,
};

const HELLO_WAIT: Duration = Duration::from_secs(10);
/// Pause before a write is repeated, while the majority is late.
const RETRY: Duration = Duration::from_millis(100);
/// Maximum time for which a worker may leave its messages unread.
const LAG_MAX: Duration = Duration::from_secs(10);
/// Time since a node's last change after which the Raft store that it reports is taken as its
/// current one. A node that was demoted closes its store within seconds, and then reports none or
/// another one.
const STORE_SETTLES: Duration = Duration::from_secs(15);
/// Maximum number of reports in one log entry; with truncated texts they stay far below its limit.
const REPORTS_MAX: usize = 100;
/// Maximum length of a report's texts in characters, as in the state.
const TEXT_MAX: usize = 1_000;

#[derive(Clone)]
pub struct SessionHandler<L> {
    pub(super) state_store: L,
    pub(super) sessions: Sessions,
    clock: Arc<dyn Clock>,
    pub(super) timings: ManagerTimings,
}

impl<L: StateStore> SessionHandler<L> {
    pub fn new(
        state_store: L,
        sessions: Sessions,
        clock: Arc<dyn Clock>,
        timings: ManagerTimings,
    ) -> Self {
        Self { state_store, sessions, clock, timings }
    }

    /// Runs the session of `node`, whose identity the caller has authenticated, until it ends.
    pub async fn serve(
        &self,
        node: NodeId,
        mut inbound: mpsc::Receiver<FromWorker>,
        outbound: mpsc::Sender<ToWorker>,
    ) -> SessionEnd {
        let hello = match timeout(HELLO_WAIT, inbound.recv()).await {
            Ok(Some(FromWorker::Hello(hello))) => *hello,
            Ok(Some(
                FromWorker::Heartbeat
                | FromWorker::Applied(_)
                | FromWorker::Reports(_)
                | FromWorker::Tunnel(_),
            ))
            | Err(_) => return SessionEnd::NoHello,
            Ok(None) => return SessionEnd::Closed,
        };
        let start = Start::of(&hello);
        if let Err(copy) = self.admit(node, &start).await {
            return copy;
        }
        let registered = self.sessions.open(node, start, Instant::now());
        let session = Session {
            handler: self,
            node,
            registered,
            sent: None,
            source: None,
            specs: Specs::default(),
            rejected: Vec::new(),
            compared: 0,
            needed: 0,
            taken: None,
            tunnel: None,
            store: None,
            description: hello.description.clone(),
            dirty_since: Some(Instant::now()),
        };
        let Err(end) = session.run(hello, inbound, outbound).await;
        end
    }

    fn member(&self, node: NodeId) -> Result<Role, SessionEnd> {
        let state = self.state_store.view();
        state.node(node).map(|node| node.spec.role).ok_or(SessionEnd::NotMember { node })
    }

    fn is_away(&self, node: NodeId) -> bool {
        self.state_store.view().node(node).is_some_and(|node| !node.in_touch())
    }
}

struct Session<'a, L> {
    handler: &'a SessionHandler<L>,
    node: NodeId,
    registered: Registered,
    sent: Option<(Assignments, Groups)>,
    /// A state that yields those, if they have the members of ingress networks.
    source: Option<Arc<State>>,
    specs: Specs,
    /// Reports about the tasks that were left out of them because they can never start.
    rejected: Vec<TaskReport>,
    /// Revision up to which the state was compared with them.
    compared: u64,
    /// Revision that the next update must include.
    needed: u64,
    /// Number of reports that are in the log but not acknowledged yet.
    taken: Option<u64>,
    /// Last report of the worker's keys for encrypted links.
    tunnel: Option<TunnelReport>,
    /// Incarnation of the worker's Raft store, if it has one.
    store: Option<String>,
    /// Description in the worker's last hello.
    description: NodeDescription,
    /// Time since which there may be something to send.
    dirty_since: Option<Instant>,
}

impl<L: StateStore> Session<'_, L> {
    async fn run(
        mut self,
        hello: Hello,
        mut inbound: mpsc::Receiver<FromWorker>,
        outbound: mpsc::Sender<ToWorker>,
    ) -> Result<std::convert::Infallible, SessionEnd> {
        if let Err(end) = self.describe(hello).await {
            self.registered.refuse(&end);
            return Err(end);
        }
        let mut changes = self.handler.state_store.watch();
        self.needed = self.handler.state_store.view().revision();
        let welcome = self.welcome()?;
        outbound.send(ToWorker::Welcome(welcome)).await.map_err(|_| SessionEnd::Closed)?;
        let mut pace = Pace::default();
        loop {
            let dirty = self.dirty_since;
            let pause = pace.pause;
            tokio::select! {
                end = self.registered.ended() => return Err(end),
                message = inbound.recv() => {
                    let message = message.ok_or(SessionEnd::Closed)?;
                    self.take(message, &mut inbound).await?;
                }
                changed = changes.changed(), if dirty.is_none() => {
                    changed.map_err(|_| SessionEnd::Stopped)?;
                    self.handler.member(self.node)?;
                    self.needed = self.handler.state_store.view().revision();
                    self.write_tunnel().await?;
                    let now = *self.dirty_since.insert(Instant::now());
                    pace.changed(now, self.handler.sessions.count(), self.handler.timings.debounce);
                }
                permit = ready(&outbound, dirty, pause), if dirty.is_some() || self.taken.is_some() => {
                    let permit = permit?;
                    if let Some(number) = self.taken.take() {
                        permit.send(ToWorker::ReportsTaken(number));
                    } else {
                        self.dirty_since = None;
                        // The update has the changes made during the pause. Waking for them again
                        // would look like a burst.
                        changes.mark_unchanged();
                        self.write_tunnel().await?;
                        if let Some(update) = self.update()? {
                            permit.send(ToWorker::Assignments(update));
                            let items = self.sent.as_ref().map_or(0, |(_, groups)| groups.item_count());
                            pace.sent(Instant::now(), items);
                        }
                        if self.compared < self.handler.state_store.view().revision() {
                            changes.mark_changed();
                        }
                        let rejected = std::mem::take(&mut self.rejected);
                        self.write_reports(rejected).await?;
                    }
                }
                () = outbound.closed() => return Err(SessionEnd::Closed),
            }
        }
    }

    /// The session reads no heartbeats during a write, so that time does not count against the node.
    async fn write(&self, commands: Vec<Command>) -> Result<(), SessionEnd> {
        let SessionHandler { state_store, clock, timings, .. } = self.handler;
        let proposal = admit_each(&state_store.view(), commands, clock.now(), &Consent::AUTOMATIC)
            .expect("no guard judges what a node reports");
        let mut written = pin!(async {
            let until = Instant::now() + timings.heartbeat;
            loop {
                match state_store.propose(proposal.clone()).await {
                    Err(ProposeError::NoQuorum) if Instant::now() < until => sleep(RETRY).await,
                    result => return result,
                }
            }
        });
        loop {
            let since = Instant::now();
            match timeout(timings.heartbeat, &mut written).await {
                Ok(result) => {
                    return result?.1.into_result().map(drop).map_err(SessionEnd::Refused);
                }
                Err(_) => self.registered.excuse(since.elapsed()),
            }
        }
    }

    /// Writes the worker's description, and that it is connected.
    async fn describe(&mut self, hello: Hello) -> Result<(), SessionEnd> {
        self.store.clone_from(&hello.raft_incarnation);
        self.description.clone_from(&hello.description);
        let (id, state) = (self.node, self.handler.state_store.view());
        let node = state.node(id).ok_or(SessionEnd::NotMember { node: id })?;
        state.check_takes_part(&hello.description).map_err(SessionEnd::Refused)?;
        // A worker that was just demoted may still report its old store. A store that the state has
        // is not written again, because a demotion that forgets it may be ahead in the log.
        let is_new = node.spec.role == Role::Manager && node.raft_incarnation != self.store;
        let raft_incarnation = hello.raft_incarnation.filter(|_| is_new);
        let message = "connected".to_owned();
        let mut commands = displacements(&state, id, &hello.description);
        let others = state.nodes_at(&hello.description).into_iter().filter(|other| other.id != id);
        if others.count() > commands.len() {
            state.check_addresses(id, &hello.description).map_err(SessionEnd::AddressTaken)?;
        }
        drop(state);
        commands.extend([
            Command::DescribeNode { id, description: hello.description, raft_incarnation },
            Command::SetNodeState { id, state: NodeState::Ready, message },
        ]);
        self.write(commands).await
    }

    fn welcome(&self) -> Result<Welcome, SessionEnd> {
        let role = self.handler.member(self.node)?;
        let state = self.handler.state_store.view();
        Ok(Welcome {
            heartbeat: self.handler.timings.heartbeat,
            managers: managers(&state),
            role,
            seen_from: None,
        })
    }

    async fn take(
        &mut self,
        message: FromWorker,
        inbound: &mut mpsc::Receiver<FromWorker>,
    ) -> Result<(), SessionEnd> {
        self.registered.heard(Instant::now(), || self.handler.is_away(self.node));
        match message {
            FromWorker::Hello(hello) => self.describe(*hello).await,
            FromWorker::Heartbeat => {
                self.write_description().await?;
                self.write_store().await
            }
            FromWorker::Applied(revision) => {
                self.registered.applied(revision);
                Ok(())
            }
            FromWorker::Tunnel(report) => {
                self.tunnel = Some(report);
                self.write_tunnel().await
            }
            FromWorker::Reports(first) => {
                let (reports, after) = gather(first, inbound);
                self.write_reports(reports.reports).await?;
                self.taken = Some(reports.number);
                match after {
                    Some(message) => Box::pin(self.take(message, inbound)).await,
                    None => Ok(()),
                }
            }
        }
    }

    /// Writes the reports that are new; a worker repeats reports after a broken session.
    async fn write_reports(&self, reports: Vec<TaskReport>) -> Result<(), SessionEnd> {
        let commands = report_commands(&self.handler.state_store.view(), self.node, reports);
        for command in commands {
            self.write(vec![command]).await?;
        }
        Ok(())
    }

    /// Writes the worker's keys for encrypted links if the state does not have them. Called at
    /// every change, because the state may start to need keys that the worker has already sent.
    async fn write_tunnel(&self) -> Result<(), SessionEnd> {
        let Some(report) = &self.tunnel else { return Ok(()) };
        if self.handler.state_store.view().knows_tunnel(self.node, report) {
            return Ok(());
        }
        let command = Command::ReportTunnel { id: self.node, report: report.clone() };
        self.write(vec![command]).await
    }

    /// Writes the description again if a late report about the stop of the previous daemon has
    /// replaced it.
    async fn write_description(&self) -> Result<(), SessionEnd> {
        let (id, state) = (self.node, self.handler.state_store.view());
        if state.node(id).is_none_or(|node| node.description == self.description) {
            return Ok(());
        }
        let description = self.description.clone();
        let command = Command::DescribeNode { id, description, raft_incarnation: None };
        self.write(vec![command]).await
    }

    /// Writes the Raft store of a manager that was demoted and promoted again before it noticed:
    /// the state no longer has it, and the node has no reason to report it again.
    async fn write_store(&self) -> Result<(), SessionEnd> {
        let state = self.handler.state_store.view();
        let (Some(node), Some(store)) = (state.node(self.node), &self.store) else { return Ok(()) };
        let forgotten = node.spec.role == Role::Manager && node.raft_incarnation.is_none();
        if !forgotten || self.handler.clock.now().since(node.meta.updated) < STORE_SETTLES {
            return Ok(());
        }
        let (description, raft_incarnation) = (node.description.clone(), Some(store.clone()));
        let id = self.node;
        self.write(vec![Command::DescribeNode { id, description, raft_incarnation }]).await
    }

    /// Returns the changes to send to the worker, if any.
    fn update(&mut self) -> Result<Option<AssignmentsUpdate>, SessionEnd> {
        let SessionHandler { sessions, state_store, .. } = self.handler;
        sessions.changes().follow(state_store.view(), self.needed, sessions.round());
        let since = self.sent.as_ref().map(|_| self.compared);
        let (state, groups) = sessions.changes().latest(self.node, since);
        state.node(self.node).ok_or(SessionEnd::NotMember { node: self.node })?;
        self.compared = state.revision();
        let Some(groups) = groups else {
            self.registered.level(state.revision());
            return Ok(None);
        };
        let earlier = self.source.as_deref().zip(self.sent.as_ref().map(|(sent, _)| sent));
        let mut next = state.own_assignments(self.node, earlier);
        self.source = state.active_ingress_networks().next().map(|_| Arc::clone(&state));
        self.rejected = self.specs.apply(&mut next, &state);
        weft_manager_controller::secrets::add_contents(&mut next, &state);
        let nothing = Default::default();
        let (sent, sent_groups) = self.sent.as_ref().unwrap_or(&nothing);
        let mut changes = sent.changes_to(&next);
        let (more, shared) = sent_groups.changes_to(&groups);
        changes.extend(more);
        // An item that has moved to another group is dropped and then set.
        changes.sort_by_key(|change| matches!(change, Change::Set(..)));
        let update = AssignmentsUpdate {
            complete: self.sent.is_none(),
            applies_to: sent.revision,
            results_in: next.revision,
            changes,
            shared,
        };
        if !update.complete && update.changes.is_empty() && update.shared.is_empty() {
            self.registered.level(next.revision);
            return Ok(None);
        }
        self.registered.sent(next.revision);
        self.sent = Some((next, groups));
        Ok(Some(update))
    }
}

/// Moves unreachable workers away from the addresses with which another node comes back. After a
/// power failure or with a new DHCP server, machines may have swapped addresses. The moved nodes
/// report their new address when they reconnect.
fn displacements(state: &State, id: NodeId, new: &NodeDescription) -> Vec<Command> {
    let displaced = state.nodes_at(new).into_iter().filter(|node| {
        let away = matches!(node.state, NodeState::Silent | NodeState::Down);
        node.id != id && node.spec.role == Role::Worker && away
    });
    displaced.map(move_aside).collect()
}

/// Moves workers on other machines that are down away from the address of a joining machine: they
/// may still run containers. A worker on the same machine is its former self, and is replaced once
/// the new one has joined; if it has left and comes back with another port, it is moved, too.
pub(crate) fn other_machines_at(state: &State, new: &NodeDescription) -> Vec<Command> {
    let others = state.nodes_at(new).into_iter().filter(|node| {
        let old = &node.description;
        // A machine may lack an ID.
        let is_other = !new.machine.is_empty() && old.machine != new.machine;
        let down = node.state == NodeState::Down && node.spec.role == Role::Worker;
        let has_moved = node.left && old.address != new.address;
        has_moved || (down && is_other)
    });
    others.map(move_aside).collect()
}

/// Gives a node an unreachable address until it reports its own.
pub(crate) fn move_aside(node: &Arc<Node>) -> Command {
    let ip = unreachable_address(node);
    let address = (ip, node.description.address.port()).into();
    let description = NodeDescription { address, data_path: ip, ..node.description.clone() };
    Command::DescribeNode { id: node.id, description, raft_incarnation: None }
}

/// Returns an address that no machine has, unique to the node: from the reserved block of IPv4 (RFC
/// 1112, section 4), or the discard-only block of IPv6 (RFC 6666).
fn unreachable_address(node: &Node) -> IpAddr {
    let bits = 0xf000_0000 | (node.number & 0x0fff_ffff) as u32;
    match node.description.data_path {
        IpAddr::V4(_) => IpAddr::V4(bits.into()),
        IpAddr::V6(_) => {
            Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, (bits >> 16) as u16, bits as u16).into()
        }
    }
}

/// Waits until `pause` has passed since the first change, and there is room for a message.
async fn ready<'a>(
    outbound: &'a mpsc::Sender<ToWorker>,
    dirty_since: Option<Instant>,
    pause: Duration,
) -> Result<mpsc::Permit<'a, ToWorker>, SessionEnd> {
    if let Some(since) = dirty_since {
        sleep_until(since + pause).await;
    }
    let until = dirty_since.map_or_else(Instant::now, |since| since + pause) + LAG_MAX;
    match tokio::time::timeout_at(until, outbound.reserve()).await {
        Ok(Ok(permit)) => Ok(permit),
        Ok(Err(_)) => Err(SessionEnd::Closed),
        Err(_) => Err(SessionEnd::Lagging { waited: LAG_MAX }),
    }
}

/// Collects the reports that are queued behind `first`, and returns them with the next other
/// message.
fn gather(
    mut first: Reports,
    inbound: &mut mpsc::Receiver<FromWorker>,
) -> (Reports, Option<FromWorker>) {
    while first.reports.len() < REPORTS_MAX {
        match inbound.try_recv() {
            Ok(FromWorker::Reports(next)) => {
                first.number = next.number;
                first.reports.extend(next.reports);
            }
            Ok(other) => return (first, Some(other)),
            Err(TryRecvError::Empty | TryRecvError::Disconnected) => break,
        }
    }
    (first, None)
}

/// Returns the commands that write the new reports, one for each log entry.
pub(crate) fn report_commands(
    state: &State,
    node: NodeId,
    reports: Vec<TaskReport>,
) -> Vec<Command> {
    let reports = reports.into_iter().map(|report| keep_end(state, report));
    let news = reports.filter(|report| is_new(state, report));
    let news: Vec<_> = news.map(cut).collect();
    news.chunks(REPORTS_MAX)
        .map(|batch| Command::Report { node, reports: batch.to_vec() })
        .collect()
}

/// Truncates the report's texts.
fn cut(report: TaskReport) -> TaskReport {
    let cut = |text: String| text.chars().take(TEXT_MAX).collect();
    TaskReport { message: cut(report.message), error: cut(report.error), ..report }
}

/// Keeps the first end of a task: a node that restarts may have forgotten its cause.
fn keep_end(state: &State, report: TaskReport) -> TaskReport {
    let ended = state.task(report.task).map(|task| task.status.state).filter(|it| it.is_final());
    TaskReport { state: ended.map_or(report.state, |end| end.min(report.state)), ..report }
}

fn is_new(state: &State, report: &TaskReport) -> bool {
    state.task(report.task).is_some_and(|task| {
        report.state > task.status.state
            || report.is_progress(task)
            || (report.released && !task.released)
            || (report.unhealthy && !task.status.unhealthy && !task.status.state.is_final())
    })
}

/// Returns the number, ID and address of all managers.
pub(crate) fn managers(state: &State) -> Vec<(u64, NodeId, String)> {
    state
        .manager_nodes()
        .map(|node| (node.number, node.id, node.description.address.to_string()))
        .collect()
}
