//! Connections to closed nodes. Such a node keeps a line open to this manager, gets a ticket on it
//! for each connection that is needed, and connects with that ticket.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tonic::Status;
use weft_identity::Pipe;
use weft_model::NodeId;
use weft_proto::v1::{ListenResponse, listen_response::Response};

/// Timeout for a node to call back, in which it can also replace a broken line.
const ANSWER: Duration = Duration::from_secs(5);
/// Interval at which a request looks for a new line.
const LOOK: Duration = Duration::from_millis(50);
/// Maximum number of connections from other nodes to one node. They count among the 64 that this
/// manager accepts from a closed node, which also needs its session and this manager's calls.
const SPLICES_MAX: usize = 24;

pub(crate) type Line = mpsc::Sender<Result<ListenResponse, Status>>;

/// The lines and the requests on them, by the nodes in the certificates. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Callbacks(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    lines: BTreeMap<NodeId, Line>,
    waiting: BTreeMap<(NodeId, String), oneshot::Sender<Pipe>>,
    splices: BTreeMap<NodeId, Arc<Semaphore>>,
}

impl Callbacks {
    /// Makes `line` the one of `node`, in place of an older one.
    pub(crate) fn add_line(&self, node: NodeId, line: Line) {
        self.0.lock().lines.insert(node, line);
    }

    pub(crate) fn remove_line(&self, node: NodeId, line: &Line) {
        let mut table = self.0.lock();
        if table.lines.get(&node).is_some_and(|present| present.same_channel(line)) {
            table.lines.remove(&node);
        }
    }

    pub(crate) fn line(&self, node: NodeId) -> Option<Line> {
        self.0.lock().lines.get(&node).cloned()
    }

    /// Asks a node for a connection, and waits for it.
    pub(crate) async fn request(self, node: NodeId) -> io::Result<Pipe> {
        let ticket = format!("{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>());
        let (sender, mut answer) = oneshot::channel();
        {
            let mut table = self.0.lock();
            table.waiting.retain(|_, waiting| !waiting.is_closed());
            table.waiting.insert((node, ticket.clone()), sender);
        }
        let message = ListenResponse { response: Some(Response::Ticket(ticket)) };
        let asking = async {
            let mut used: Option<Line> = None;
            loop {
                // A router may have forgotten the line on which the ticket was sent.
                let is_new = |line: &Line| !used.as_ref().is_some_and(|it| it.same_channel(line));
                if let Some(line) = self.line(node).filter(is_new)
                    && line.try_send(Ok(message.clone())).is_ok()
                {
                    used = Some(line);
                }
                if let Ok(pipe) = tokio::time::timeout(LOOK, &mut answer).await {
                    return pipe.map_err(io::Error::other);
                }
            }
        };
        tokio::time::timeout(ANSWER, asking).await?
    }

    /// Hands a connection to the request with this ticket, if that was made to `node`.
    pub(crate) fn answer(&self, node: NodeId, ticket: String, pipe: Pipe) -> bool {
        let waiting = self.0.lock().waiting.remove(&(node, ticket));
        waiting.is_some_and(|waiting| waiting.send(pipe).is_ok())
    }

    /// Reserves a connection from another node to `node`, unless it has too many.
    pub(crate) fn reserve_splice(&self, node: NodeId) -> Option<OwnedSemaphorePermit> {
        let mut table = self.0.lock();
        table.splices.retain(|_, room| room.available_permits() < SPLICES_MAX);
        let room = table.splices.entry(node).or_insert_with(|| Semaphore::new(SPLICES_MAX).into());
        Arc::clone(room).try_acquire_owned().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId::from_bytes([1; 32]);
    const OTHER: NodeId = NodeId::from_bytes([2; 32]);

    async fn ticket_on_new_line(callbacks: &Callbacks) -> String {
        let (line, mut messages) = mpsc::channel(1);
        callbacks.add_line(NODE, line);
        match messages.recv().await.unwrap().unwrap().response {
            Some(Response::Ticket(ticket)) => ticket,
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn ticket_follows_the_line_and_is_good_once_for_its_node() {
        let callbacks = Callbacks::default();
        let pipe = || -> Pipe { Box::new(tokio::io::empty()) };
        let request = tokio::spawn(callbacks.clone().request(NODE));
        let ticket = ticket_on_new_line(&callbacks).await;
        assert_eq!(ticket_on_new_line(&callbacks).await, ticket);
        assert!(!callbacks.answer(OTHER, ticket.clone(), pipe()));
        assert!(callbacks.answer(NODE, ticket.clone(), pipe()));
        assert!(!callbacks.answer(NODE, ticket, pipe()));
        assert!(request.await.unwrap().is_ok());
        assert!(callbacks.request(OTHER).await.is_err());
    }

    #[test]
    fn splices_are_limited_for_each_node() {
        let callbacks = Callbacks::default();
        let mut held: Vec<_> = (0..99).map_while(|_| callbacks.reserve_splice(NODE)).collect();
        assert_eq!(held.len(), SPLICES_MAX);
        assert!(callbacks.reserve_splice(OTHER).is_some());
        held.pop();
        assert!(callbacks.reserve_splice(NODE).is_some());
    }
}
